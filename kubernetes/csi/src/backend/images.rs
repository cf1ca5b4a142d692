//! Block volumes: one image each. A volume with a source is a copy-on-write clone.

use block::{CreateOptions, Image, ImageSpec, Images, OpenOptions};
use client::{Cluster, ErrorCode};
use tonic::Code;
use types::ClientId;

use super::{Backend, Blueprint, Usage};
use crate::{
    fault::{Fault, Result, if_found},
    ids::{SnapshotId, VolumeId},
};

pub(super) struct ImageBackend(pub Cluster);

pub(crate) fn spec(volume: &VolumeId) -> ImageSpec {
    ImageSpec { pool: volume.location.clone(), namespace: String::new(), image: volume.name.clone(), snapshot: None }
}

pub(crate) async fn open(cluster: &Cluster, volume: &VolumeId) -> Result<Image> {
    Ok(Image::open(cluster, &spec(volume), &OpenOptions::default()).await?)
}

/// Closes the image before returning `outcome`, so that the next call does not find it in use.
pub(crate) async fn close<T>(image: Image, outcome: Result<T>) -> Result<T> {
    let closed = image.close().await;
    outcome.and_then(|value| Ok(closed.map(|()| value)?))
}

pub(crate) fn is_shared(image: &Image) -> bool {
    !image.features().contains(&"exclusive-lock")
}

/// Fails unless several nodes can write to the image.
pub(crate) async fn check_shared(cluster: &Cluster, volume: &VolumeId) -> Result<()> {
    let image = open(cluster, volume).await?;
    let checked = is_shared(&image).then_some(()).ok_or_else(|| {
        Fault::precondition(format!(
            "ReadWriteMany needs a shared image; run `ika image feature disable {volume} exclusive-lock object-map`"
        ))
    });
    close(image, checked).await
}

/// Fails if the driver's key does not reach the pool. The key of the nodes covers the same pools.
pub(crate) async fn check_access(cluster: &Cluster, pool: &str) -> Result<()> {
    match if_found(async { cluster.pool(pool).await?.object("rbd_directory").stat().await }.await) {
        Err(fault) if fault.code == Code::PermissionDenied => Err(Fault::precondition(format!(
            "the CSI keys do not cover pool `{pool}`; run `ika osd pool application enable {pool} rbd`, or extend the \
             keys if no operator maintains them: {fault}"
        ))),
        checked => checked.map(drop),
    }
}

async fn complete(image: &Image, blueprint: Blueprint<'_>) -> Result<()> {
    if blueprint.source.is_some() && !blueprint.may_share {
        image.flatten(&|_, _| {}).await?;
    }
    if image.size() < blueprint.bytes {
        image.resize(blueprint.bytes, false, &|_, _| {}).await?;
    }
    if is_shared(image) != blueprint.shared_disk {
        image.update_features(&["exclusive-lock", "object-map"], !blueprint.shared_disk).await?;
    }
    for (key, value) in blueprint.labels {
        image.metadata_set(key, value).await?;
    }
    Ok(())
}

#[async_trait::async_trait]
impl Backend for ImageBackend {
    fn locations(&self) -> Result<Vec<String>> {
        Ok(self.0.map().pools.values().map(|pool| pool.name.clone()).collect())
    }

    async fn create(&self, volume: &VolumeId, blueprint: Blueprint<'_>) -> Result<()> {
        let object_size = blueprint.parameters.get("objectSize").map(|size| types::parse_size(size)).transpose()?;
        let options = CreateOptions { object_size, data_pool: blueprint.parameters.get("dataPool").cloned() };
        let images = Images::new(&self.0, &volume.location, "").await?;
        if let Some(source) = blueprint.source {
            let parent = ImageSpec { snapshot: Some(source.name.clone()), ..spec(&source.volume) };
            images.create_clone(&parent, &volume.name, &options).await?;
        } else {
            images.create(&volume.name, blueprint.bytes, &options).await?;
        }
        let image = open(&self.0, volume).await?;
        let completed = complete(&image, blueprint).await;
        close(image, completed).await
    }

    async fn fence(&self, volume: &VolumeId, clients: &[u64]) -> Result<()> {
        let image = open(&self.0, volume).await?;
        let fences = clients.iter().map(|client| image.fence_shared_writer(ClientId(*client)));
        let fenced = futures::future::try_join_all(fences).await;
        close(image, fenced.map(drop).map_err(Fault::from)).await
    }

    async fn grow(&self, volume: &VolumeId, bytes: u64) -> Result<()> {
        let image = open(&self.0, volume).await?;
        let grown = if image.size() < bytes { image.resize(bytes, false, &|_, _| {}).await } else { Ok(()) };
        close(image, grown.map_err(Fault::from)).await
    }

    async fn usage(&self, volume: &VolumeId) -> Result<Usage> {
        let image = open(&self.0, volume).await?;
        let usage = async {
            let client = image.watchers().await?.first().map(|watcher| watcher.client.0);
            Ok(Usage { client, snapshots: image.snapshots().await?.into_iter().map(|found| found.name).collect() })
        };
        let usage = usage.await;
        close(image, usage).await
    }

    async fn remove(&self, volume: &VolumeId) -> Result<bool> {
        match Images::new(&self.0, &volume.location, "").await?.remove(&volume.name, &|_, _| {}).await {
            Err(error) if error.code() == Some(ErrorCode::NotEmpty) => Ok(false),
            removed => if_found(removed).map(|_| true),
        }
    }

    async fn create_snapshot(&self, snapshot: &SnapshotId) -> Result<u64> {
        let image = open(&self.0, &snapshot.volume).await?;
        let size = async {
            image.snapshot_create(&snapshot.name).await?;
            Ok(image.at_snapshot(&snapshot.name).await?.size())
        };
        let size = size.await;
        close(image, size).await
    }

    async fn remove_snapshot(&self, snapshot: &SnapshotId) -> Result<()> {
        let Some(image) = if_found(open(&self.0, &snapshot.volume).await)? else { return Ok(()) };
        let removed = if_found(image.snapshot_remove(&snapshot.name).await);
        close(image, removed.map(drop)).await
    }
}
