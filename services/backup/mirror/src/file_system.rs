//! The mirror of a whole file system: each of its volumes is mirrored by itself, by one job.
//!
//! The copy of a removed subvolume stays. A subvolume that was never synced blocks a demotion.

use client::{Cluster, Error, Result, mds::FsMap};
use jobs::Meter;
use mirror_state::{Operation, key};

use crate::{
    Resource,
    roles::is_forced,
    volume::{self, Record},
};

/// The root volume and all subvolumes that exist now.
pub(crate) async fn volumes(cluster: &Cluster, file_system: &str) -> Result<Vec<Record>> {
    let map = FsMap::of(cluster.refresh_map().await?.map())?;
    map.file_system(file_system)?;
    let mut records = Vec::new();
    for volume in map.volumes_of(file_system).filter(|volume| !volume.is_removed) {
        records.push(Record::of(cluster, volume.clone()).await?);
    }
    Ok(records)
}

/// Returns the number of volumes that it has synced. A volume that fails does not hold up the others.
pub(crate) async fn sync(
    (cluster, file_system): (&Cluster, &str),
    (peer, peer_file_system): (&Cluster, &str),
    (data_pool, meter): (Option<&str>, &Meter),
    failures: &mut Vec<(Resource, Error)>,
) -> Result<usize> {
    let mut synced = 0;
    for record in volumes(cluster, file_system).await? {
        let name = record.entry.subvolume.clone();
        match Box::pin(volume::sync(record, (peer, peer_file_system, name.as_deref()), data_pool, meter)).await {
            Ok(has_synced) => synced += usize::from(has_synced),
            Err(error) => failures.push((Resource::Volume(file_system.to_owned(), name), error)),
        }
    }
    let lost = Box::pin(volume::find_lost((cluster, file_system), (peer, peer_file_system))).await;
    for (name, error) in lost.map_err(|error| error.context("look for lost subvolumes"))? {
        // It explains why a new subvolume with the same name is refused.
        failures.insert(0, (Resource::Volume(file_system.to_owned(), name), error));
    }
    Ok(synced)
}

/// The volumes to which an operation applies. Fails if one of them refuses it, unless it is forced.
pub(crate) async fn select(cluster: &Cluster, file_system: &str, operation: Operation) -> Result<Vec<Record>> {
    let mut selected = Vec::new();
    for record in volumes(cluster, file_system).await? {
        let is_concerned = async {
            let replica = record.replica().await?;
            match operation {
                Operation::Demote if !replica.has(key::ID) => {
                    Err(Error::exists(format!("the peer would lack {record}; let the mirror's job run first")))
                }
                Operation::RequestResync if replica.is_writable => Ok(false),
                _ if !replica.has(key::ID) => Ok(false),
                _ => {
                    volume::check_role(Record::of(cluster, record.entry.clone()).await?, operation).await.map(|()| true)
                }
            }
        };
        match Box::pin(is_concerned).await {
            Ok(false) => {}
            Err(error) if !is_forced(operation) => return Err(error),
            // The failure is reported after the other volumes are changed.
            Ok(true) | Err(_) => selected.push(record),
        }
    }
    Ok(selected)
}
