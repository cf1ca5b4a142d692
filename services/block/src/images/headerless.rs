//! Frees the data of an image whose header is lost. The header named the data pool and the snapshots, so the objects
//! are found by listing, and the snapshots in the objects' clones.
//!
//! The search lists the pool of the image, and then the other pools that may have images. A snapshot stays allocated if
//! no remaining object has changed after it. The removal is refused while the image has a clone, or a pool cannot be
//! searched for clones. Such a clone works only until it is closed, and its removal also removes its snapshots.

use std::collections::BTreeSet;

use client::{Error, ErrorCode, ErrorKind, OpBuilder, Pool, PublishedMap, Result, SnapshotId, classes::rbd::Header};
use futures::TryStreamExt;
use types::PoolId;

use super::{
    dependents::{in_time, other_pools, search},
    removal::remove_objects,
};
use crate::{
    Progress,
    location::{Location, if_exists, loss_of, pool_by_id},
    tasks::for_each,
};

/// An interrupted creation or removal leaves neither data nor an object map without a header.
pub(super) async fn may_have_data(location: &Location) -> Result<bool> {
    let has_map = if_exists(location.map().operate(OpBuilder::new().stat()).await)?.is_some();
    Ok(has_map || loss_of(&location.header()).is_some())
}

/// Removes the data objects and snapshots of an image without a header. Fails while the image may have a clone.
pub(super) async fn remove_data(location: &Location, progress: Progress<'_>) -> Result<()> {
    if !may_have_data(location).await? {
        return Ok(());
    }
    let map = location.cluster().confirmed_map().await?;
    let pools = [vec![location.image.pool], other_pools(&map, location.image.pool)].concat();
    let Some((data, objects)) = find_data(location, &pools).await? else { return Ok(()) };
    check_no_clones(location, &map, &pools).await?;
    // The snapshots go first, because a listing omits an object that has only clones.
    for snapshot in find_snapshots(location, &data, &objects).await? {
        match data.self_managed_snapshots().remove(snapshot).await {
            // The pool has named snapshots, which do not belong to the image.
            Err(error) if error.kind == ErrorKind::Invalid => break,
            outcome => outcome?,
        }
    }
    remove_objects(location, &data, objects, progress).await
}

/// An open clone still reads the image's objects, and would take a removed one for zeros.
async fn check_no_clones(location: &Location, map: &PublishedMap, pools: &[PoolId]) -> Result<()> {
    let is_clone = |header: &Header| {
        header.live_parent().filter(|parent| parent.image == location.image).map(|_| "which is its clone")
    };
    let found = search(location.cluster(), map, pools, &location.data_prefix(), &is_clone).await;
    if let Some(clone) = found.image {
        let remedy = "copy the clone's data while it is still open, and remove the clone";
        return Err(Error::coded(ErrorCode::NotEmpty, format!("the image is in use by {clone}; {remedy}")));
    }
    found.warnings.into_iter().next().map_or(Ok(()), |warning| Err(Error::retry(warning)))
}

/// The first of `pools` that has data objects of the image, and their indexes.
async fn find_data(location: &Location, pools: &[PoolId]) -> Result<Option<(Pool, Vec<u64>)>> {
    for id in pools {
        let pool = pool_by_id(location.cluster(), *id).await?.namespace(&location.image.namespace);
        match list_data(location, &pool).await {
            Ok(objects) if objects.is_empty() => {}
            Ok(objects) => return Ok(Some((pool, objects))),
            // A key that may use an image may also read its data pool.
            Err(error) if error.kind == ErrorKind::Denied && error.code().is_none() => {}
            Err(error) => return Err(error.context(format!("search pool `{}` for the image's data", pool.name()))),
        }
    }
    Ok(None)
}

async fn list_data(location: &Location, pool: &Pool) -> Result<Vec<u64>> {
    let prefix = format!("{}.", location.data_prefix());
    let (mut names, mut objects) = (pool.objects(), Vec::new());
    while let Some(object) = in_time(names.try_next()).await? {
        let digits = object.name.strip_prefix(prefix.as_bytes()).and_then(|digits| str::from_utf8(digits).ok());
        objects.extend(digits.and_then(|digits| u64::from_str_radix(digits, 16).ok()));
    }
    Ok(objects)
}

async fn find_snapshots(location: &Location, data: &Pool, objects: &[u64]) -> Result<BTreeSet<SnapshotId>> {
    /// Objects whose clones are in memory at a time.
    const BATCH_OBJECTS: usize = 1024;
    let read = |index| async move {
        match location.data_object(data, index).clones().await {
            // A concurrent removal has deleted the object.
            Err(error) if error.kind == ErrorKind::NotFound && error.code().is_none() => Ok(Vec::new()),
            outcome => outcome,
        }
    };
    let mut snapshots = BTreeSet::new();
    for batch in objects.chunks(BATCH_OBJECTS) {
        for clone in for_each(batch.to_vec(), read).await?.into_iter().flatten() {
            snapshots.extend(clone.snapshots);
        }
    }
    Ok(snapshots)
}
