//! `ika protection set`: the monitors prepare the pools, and a job then moves the S3 data between them.

use backup::{MoveJob, MoveSpec};
use client::{Cluster, Error, Result};
use jobs::Jobs;
use protection::{S3_DATA_POOL, Stage};
use types::Release;

use crate::{call::Call, monitor, s3_move};

/// Sets the goal, and completes the move that the monitors then record.
pub(crate) async fn set(call: &Call<'_>) -> Result<()> {
    let cluster = call.cluster().await?;
    check(cluster, &call.words).await?;
    provide_job_pool(cluster, &call.words).await?;
    let reply = monitor::send(call).await?;
    let printed = monitor::print(call, &reply).await;
    // Only a dry run has output.
    if reply.output.is_empty()
        && let Some(spec) = MoveSpec::of_goal(cluster).await?
    {
        s3_move::run(cluster, &spec, call.console).await?;
    }
    printed
}

/// Refuses `--erasure` for S3 data that the operator has placed, before the monitors change anything.
async fn check(cluster: &Cluster, words: &[&str]) -> Result<()> {
    if !words.iter().any(|word| word.starts_with("--erasure")) {
        return Ok(());
    }
    let Some(pool) = MoveJob::operators_pool(cluster).await? else { return Ok(()) };
    Err(Error::invalid(format!(
        "the operator has put the S3 data in pool {pool}, which ika does not change; see `ika s3 storage-class move`"
    )))
}

/// Creates the pool of the jobs if the command may need it, so that the goal's rule also applies to that pool.
async fn provide_job_pool(cluster: &Cluster, words: &[&str]) -> Result<()> {
    let (map, has) = (cluster.map(), |option: &str| words.iter().any(|word| word.starts_with(option)));
    let mut pools = map.pools.values();
    let may_move = pools.any(|pool| Stage::of(pool).is_some() || (pool.name == S3_DATA_POOL && has("--erasure")));
    if !may_move || has("--dry") || !map.daemons_support(Release::SIXTH) {
        return Ok(());
    }
    match Jobs::new(cluster).provide_object("jobs").await {
        // The move then says why it has no job.
        Err(error) if s3_move::forbids_job(&error) => Ok(()),
        provided => provided.map(drop),
    }
}
