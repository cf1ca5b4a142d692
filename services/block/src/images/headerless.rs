//! Frees the data of an image whose header is lost. The header named the data pool and the snapshots, so the objects
//! are found by listing, and the snapshots in the objects' clones.

use std::collections::BTreeSet;

use client::{ErrorKind, OpBuilder, Pool, Result, SnapshotId};
use futures::TryStreamExt;

use super::{dependents::other_pools, removal::remove_objects};
use crate::{
    Progress,
    location::{Location, if_exists, loss_of, pool_by_id},
    tasks::for_each,
};

/// Removes the data objects and snapshots of an image without a header. Does nothing after an interrupted creation or
/// removal, which leaves no data.
pub(super) async fn remove_data(location: &Location, progress: Progress<'_>) -> Result<()> {
    // The object map is created after the header, and removed before it.
    let has_map = if_exists(location.map().operate(OpBuilder::new().stat()).await)?.is_some();
    if !has_map && loss_of(&location.header()).is_none() {
        return Ok(());
    }
    let Some((data, objects)) = find_data(location).await? else { return Ok(()) };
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

/// The first pool that has data objects of the image, and their indexes.
async fn find_data(location: &Location) -> Result<Option<(Pool, Vec<u64>)>> {
    let mut pools = vec![location.image.pool];
    pools.extend(other_pools(location.cluster(), location.image.pool).into_iter().map(|(id, _)| id));
    for id in pools {
        let pool = pool_by_id(location.cluster(), id).await?.namespace(&location.image.namespace);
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
    while let Some(object) = names.try_next().await? {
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
