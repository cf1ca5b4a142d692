//! Which file systems, S3 gateways and open images use a pool, and the guard that follows from it (decision 0341).
//!
//! Until a new leader knows the open images, the commands wait if the pool has the application `rbd`, and do not guard
//! the images of other pools. The pool of a storage class is guarded once a gateway has run with that class.
//!
//! The guard covers `osd pool rm`, `osd pool mksnap`, `object purge` and `object cleanup --prefix`. The pools of S3 are
//! guarded for as long as `.s3.meta` exists. An application tag alone guards nothing, and the image of a dead client
//! counts as open for 25 s more. The dashboard and `rados_pool_delete` cannot force the command.

use std::time::Duration;

use map::{ClusterMap, Pool, fs::FsMap};
use replies::pool::PoolUse;
use types::{Error, ErrorCode, JOBS_POOL, Result};

use super::{Arguments, CommandAnswer, View, answer_json, answer_status, table::FORCE};
use crate::{
    model::gateways::{S3_POOLS, s3_metadata_pool},
    planning::{s3_pools::s3_pools, view::pool_by_name},
};

pub(crate) const ANNOUNCE: &str = "mon announce";
/// How long a new leader waits for the announcements of images: their interval, and the deadline of one request.
const LEARNING: Duration = Duration::from_secs(15);

/// The reply to `mon announce`, after the leader has noted it.
pub(crate) fn announced(_: &View<'_>, _: &Arguments) -> Result<CommandAnswer> {
    Ok(answer_status("noted"))
}

/// Whether gateways find this pool by its name.
pub(super) fn has_s3_name(map: &ClusterMap, pool: &Pool) -> bool {
    S3_POOLS.contains(&pool.name.as_str()) && s3_metadata_pool(map).is_some()
}

fn user(view: &View<'_>, map: &ClusterMap, pool: &Pool) -> Result<Option<String>> {
    if let Some(file_system) = FsMap::of(map)?.user_of(pool.id) {
        return Ok(Some(format!("file system '{}'", file_system.name)));
    }
    if has_s3_name(map, pool) || s3_pools(view)?.contains(&pool.id) {
        return Ok(Some("the buckets of S3".to_owned()));
    }
    if pool.name == JOBS_POOL {
        return Ok(Some("the cluster's jobs".to_owned()));
    }
    let image = view.memory.announcements.images.iter().find(|(_, image)| image.pools.contains(&pool.id));
    if image.is_none() && may_have_unknown_images(view, pool) {
        return Err(Error::retry(format!(
            "a new leader is still learning which images of pool '{}' are open",
            pool.name
        )));
    }
    Ok(image.map(|((sender, _), image)| format!("image '{}', which {sender} has open", image.name)))
}

/// Whether an image may have been announced only to an earlier leader.
fn may_have_unknown_images(view: &View<'_>, pool: &Pool) -> bool {
    // Images can also be created in a pool that was never initialized for them.
    (pool.applications.is_empty() || pool.applications.contains_key("rbd"))
        && view.memory.announcements.first_new_pool.is_some_and(|first| pool.id < first)
        && view.memory.begun.is_some_and(|begun| view.now.since(begun) < LEARNING)
}

/// The reply to `osd pool in-use`.
pub(super) fn show_use(view: &View<'_>, arguments: &Arguments) -> Result<CommandAnswer> {
    let map = view.map.map();
    let user = user(view, map, pool_by_name(map, arguments.text("pool"))?)?;
    Ok(answer_json(&PoolUse { in_use: user.is_some(), user }))
}

/// Refuses to `verb` a pool that is in use, unless the command has `--force`.
pub(super) fn check_unused(
    view: &View<'_>,
    map: &ClusterMap,
    pool: &Pool,
    arguments: &Arguments,
    verb: &str,
) -> Result<()> {
    if arguments.is_confirmed(FORCE.name) {
        return Ok(());
    }
    let Some(user) = user(view, map, pool)? else { return Ok(()) };
    Err(Error::coded(
        ErrorCode::Busy,
        format!("pool '{}' is in use by {user}; add --force to {verb} it anyway", pool.name),
    ))
}
