//! Demotion, promotion, resync requests and the end of a mirror, for a pool, an image or a volume.

use std::time::Duration;

use block::{Image, ImageSpec, Images};
use block_transfer::mirror;
use client::{Cluster, Error, ErrorCode, ErrorKind, Result};
use jobs::Jobs;
use mirror_state::{Machine, Operation, Replica, key};
use tokio::time::Instant;

use crate::{
    Mirror, Resource, file_system,
    job::poll_pause,
    pool::{all_members, with_image},
    volume::{self, Record},
};

/// How long a planned promotion waits for the end of the sync that has delivered the demotion.
const LOCK_WAIT_MAX: Duration = Duration::from_secs(60);

/// Applies an operation other than a sync, and returns the number of images or volumes that it concerns.
///
/// If an image of a pool or a volume of a file system refuses it, none is changed, unless the operation is forced.
/// Disabling removes the job.
pub async fn change_role(cluster: &Cluster, resource: &Resource, operation: Operation) -> Result<usize> {
    let job = Mirror::of(cluster, resource).await?;
    let cancelled = job.as_ref().filter(|_| matches!(operation, Operation::Disable { .. }));
    let cancel_job = async || match cancelled {
        Some(job) if job.spec.source == *resource => Jobs::new(cluster).cancel(&job.name).await,
        Some(job) => Err(Error::exists(format!("the job {} mirrors all of {}", job.name, job.spec.source))),
        None => Ok(()),
    };
    match resource {
        Resource::Image(spec) => {
            cancel_job().await?;
            change_image(cluster, spec, operation, job.is_some()).await.map(|()| 1)
        }
        Resource::Volume(file_system, name) => {
            let record = Record::find(cluster, file_system, name.as_deref()).await?;
            if cancelled.is_some() {
                let replica = record.replica().await?;
                // The job has not run yet.
                if !replica.has(key::ID) {
                    return cancel_job().await.map(|()| 0);
                }
                Machine::check(operation, &replica, None)?;
                cancel_job().await?;
            }
            Box::pin(volume::change_role(record, operation)).await.map(|()| 1)
        }
        Resource::FileSystem(name) => {
            let is_part = |other: &Mirror| other.spec.source != *resource && resource.contains(&other.spec.source);
            if matches!(operation, Operation::Demote | Operation::Disable { .. })
                && let Some(Mirror { name, spec, .. }) = Mirror::list(cluster).await?.into_iter().find(is_part)
            {
                return Err(Error::exists(format!("the job {name} mirrors only {}; name that volume", spec.source)));
            }
            let records = file_system::select(cluster, name, operation).await?;
            if records.is_empty() && cancelled.is_none() {
                return Err(Error::not_found(format!("{resource} has no mirrored volume to which this applies")));
            }
            cancel_job().await?;
            let (count, mut failures) = (records.len(), Vec::new());
            for record in records {
                failures.extend(Box::pin(volume::change_role(record, operation)).await.err());
            }
            let summary = format!("{} of {count} volumes failed", failures.len());
            failures.into_iter().next().map_or(Ok(count), |error| Err(error.context(summary)))
        }
        Resource::Pool(pool) => {
            let images = select_images(cluster, pool, operation, job.is_some()).await?;
            let concerns_job = job.is_some() && matches!(operation, Operation::Demote | Operation::Disable { .. });
            if images.is_empty() && !concerns_job {
                return Err(Error::not_found(format!("pool `{pool}` has no mirrored image to which this applies")));
            }
            cancel_job().await?;
            let mut failures = Vec::new();
            for spec in &images {
                failures.extend(change_image(cluster, spec, operation, job.is_some()).await.err());
            }
            let summary = format!("{} of {} images failed", failures.len(), images.len());
            failures.into_iter().next().map_or(Ok(images.len()), |error| Err(error.context(summary)))
        }
    }
}

pub(crate) fn is_forced(operation: Operation) -> bool {
    matches!(operation, Operation::Promote { force: true } | Operation::Disable { force: true })
}

async fn select_images(cluster: &Cluster, pool: &str, operation: Operation, has_job: bool) -> Result<Vec<ImageSpec>> {
    let is_concerned = |replica: &Replica| match operation {
        // The job has not seen the newest images yet.
        Operation::Demote if has_job && replica.is_writable => Ok(true),
        Operation::RequestResync if replica.is_writable => Ok(false),
        _ if !replica.has(key::ID) => Ok(false),
        _ => Machine::check(operation, replica, None).map(|_| true),
    };
    let mut images = Vec::new();
    for member in all_members(cluster, pool).await? {
        if let Some(exclusion) = member.exclusion {
            if operation == Operation::Demote && has_job {
                return Err(Error::exists(format!(
                    "the peer would lack {}: {}",
                    member.resource(),
                    exclusion.reason()
                )));
            }
            continue;
        }
        match member.replica.and_then(|replica| is_concerned(&replica)) {
            Ok(false) => {}
            Err(error) if !is_forced(operation) => return Err(error),
            // The failure is reported after the other images are changed.
            Ok(true) | Err(_) => images.push(member.spec),
        }
    }
    Ok(images)
}

async fn change_image(cluster: &Cluster, spec: &ImageSpec, operation: Operation, has_job: bool) -> Result<()> {
    let images = Images::new(cluster, &spec.pool, &spec.namespace).await?;
    let attempt = async |image: &Image| match operation {
        Operation::Demote => {
            if has_job && !image.is_write_protected() {
                mirror::enable(image).await?;
            }
            mirror::demote(image).await
        }
        Operation::Promote { force } => mirror::promote(image, force).await,
        Operation::RequestResync => mirror::request_resync(image).await,
        Operation::Disable { force } => mirror::disable(image, force).await,
        _ => Err(Error::invalid("only a job syncs")),
    };
    with_image(mirror::open(&images, &spec.image).await, async |image| {
        let deadline = Instant::now() + LOCK_WAIT_MAX;
        loop {
            match attempt(image).await {
                Err(error) if error.code() == Some(ErrorCode::LockBusy) && Instant::now() < deadline => {}
                outcome => return outcome,
            }
            // A sync whose source has failed may wait for ever, with the lock.
            match image.lock_owner().await?.filter(|_| is_forced(operation) && image.is_write_protected()) {
                Some(owner) => match image.lock_break(owner.client).await {
                    Err(error) if error.kind == ErrorKind::NotFound => {}
                    outcome => outcome?,
                },
                None => poll_pause().await,
            }
        }
    })
    .await
}
