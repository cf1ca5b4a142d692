//! The subvolumes that the mirror of a file system's root volume does not send.

use client::{Cluster, Result, mds::FsMap};

use crate::{Mirror, Resource, volume::Record};

/// The writable subvolumes of `resource` that have no mirror of their own. Empty unless it is a root volume.
pub(crate) async fn omitted(cluster: &Cluster, resource: &Resource) -> Result<Vec<Resource>> {
    let Resource::Volume(file_system, None) = resource else { return Ok(Vec::new()) };
    let mirrors = Mirror::list(cluster).await?;
    let map = FsMap::of(cluster.refresh_map().await?.map())?;
    let mut omitted = Vec::new();
    for volume in map.volumes_of(file_system).filter(|volume| !volume.is_removed && volume.subvolume.is_some()) {
        let subvolume = Resource::Volume(file_system.clone(), volume.subvolume.clone());
        if mirrors.iter().all(|mirror| mirror.spec.source != subvolume) {
            let replica = Record::of(cluster, volume.clone()).await?.replica().await;
            omitted.extend(replica.map_or(true, |replica| replica.is_writable).then_some(subvolume));
        }
    }
    Ok(omitted)
}

/// A warning if `resource` is a root volume whose file system has subvolumes without a mirror.
pub async fn subvolume_warning(cluster: &Cluster, resource: &Resource) -> Result<Option<String>> {
    let names: Vec<String> = omitted(cluster, resource).await?.into_iter().map(String::from).collect();
    Ok((!names.is_empty()).then(|| {
        format!("{resource} does not include its subvolumes; also mirror {}, or fs:FS instead", names.join(" "))
    }))
}
