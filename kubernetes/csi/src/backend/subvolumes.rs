//! File volumes: one subvolume each, whose quota is the capacity. A volume with a source is a full copy.

use client::{Cluster, CommandArguments, mds::FsMap};
use filesystem::{Admission, FileSystem, MountOptions, VolumeAdmin};

use super::{Backend, Blueprint, Usage, copy::copy_tree};
use crate::{
    fault::{Fault, Result, if_found},
    ids::{SnapshotId, VolumeId},
};

pub(super) struct SubvolumeBackend(pub Cluster);

impl SubvolumeBackend {
    async fn command(&self, verb: &str, volume: &VolumeId, more: Vec<(&str, String)>) -> Result<()> {
        let names = [("vol_name", volume.location.clone()), ("sub_name", volume.name.clone())];
        let arguments: CommandArguments =
            names.into_iter().chain(more).map(|(name, value)| (name.to_owned(), value)).collect();
        self.0.command(format!("fs subvolume {verb}"), arguments, "").await?;
        Ok(())
    }

    async fn admin(&self, volume: &VolumeId) -> Result<VolumeAdmin> {
        Ok(VolumeAdmin::open(&self.0, &volume.location, Some(&volume.name)).await?)
    }

    /// Zero if the subvolume has no quota.
    async fn quota(&self, volume: &VolumeId) -> Result<u64> {
        let map = self.0.refresh_map().await?;
        Ok(FsMap::of(&map)?.subvolume(&volume.location, &volume.name)?.quota_bytes)
    }

    async fn mount(&self, volume: &VolumeId, snapshot: Option<&str>, admission: &Admission) -> Result<FileSystem> {
        let mut options = MountOptions::default();
        options.admission = Some(admission.clone());
        let below = snapshot.map(|name| format!("/.snap/{name}")).unwrap_or_default();
        options.path = format!("/volumes/{}{below}", volume.name);
        Ok(FileSystem::mount(&self.0, &volume.location, options).await?)
    }

    async fn copy(&self, source: &SnapshotId, volume: &VolumeId, admission: &Admission) -> Result<()> {
        // The controller that began the copy may still be running.
        let admin = self.admin(volume).await?;
        let status = admin.status().await;
        admin.close().await;
        let earlier: Vec<u64> = status?.sessions.iter().map(|session| session.client).collect();
        let to = self.mount(volume, None, admission).await?;
        self.fence(volume, &earlier).await?;
        let from = self.mount(&source.volume, Some(&source.name), admission).await?;
        let copied = copy_tree(&from, &to).await.and(to.unmount().await).and(from.unmount().await);
        copied.map_err(|errno| Fault::from(client::Error::from(errno).context(format!("copy `{source}`"))))
    }
}

#[async_trait::async_trait]
impl Backend for SubvolumeBackend {
    fn locations(&self) -> Result<Vec<String>> {
        let roots = FsMap::of(&self.0.map())?.volumes.into_values().filter(|volume| volume.subvolume.is_none());
        Ok(roots.map(|volume| volume.file_system).collect())
    }

    async fn create(&self, volume: &VolumeId, blueprint: Blueprint<'_>) -> Result<()> {
        let given = |name, parameter: &str| Some((name, blueprint.parameters.get(parameter)?.clone()));
        // A copy gets its quota at the end, because its source may exceed its own quota.
        let size = blueprint.source.is_none().then(|| ("size", blueprint.bytes.to_string()));
        let arguments = [size, given("pool_layout", "pool"), given("mode", "mode"), given("nowsync", "nowsync")];
        if if_found(self.quota(volume).await)?.is_none() {
            self.command("create", volume, arguments.into_iter().flatten().collect()).await?;
        }
        let Some(source) = blueprint.source else { return Ok(()) };
        self.copy(source, volume, blueprint.admission).await?;
        self.grow(volume, blueprint.bytes).await
    }

    async fn fence(&self, volume: &VolumeId, clients: &[u64]) -> Result<()> {
        let admin = self.admin(volume).await?;
        let evictions = futures::future::join_all(clients.iter().map(|client| admin.evict(*client))).await;
        admin.close().await;
        // `NotFound`: the session has ended.
        evictions.into_iter().try_for_each(|evicted| if_found(evicted).map(drop))
    }

    async fn grow(&self, volume: &VolumeId, bytes: u64) -> Result<()> {
        if self.quota(volume).await? >= bytes {
            return Ok(());
        }
        self.command("resize", volume, vec![("new_size", bytes.to_string())]).await
    }

    async fn usage(&self, volume: &VolumeId) -> Result<Usage> {
        let admin = self.admin(volume).await?;
        let (status, snapshots) = (admin.status().await, admin.snapshots().await);
        admin.close().await;
        let client = status?.sessions.iter().find(|session| session.is_connected).map(|session| session.client);
        Ok(Usage { client, snapshots: snapshots?.into_iter().map(|snapshot| snapshot.name).collect() })
    }

    async fn remove(&self, volume: &VolumeId) -> Result<bool> {
        if if_found(self.usage(volume).await)?.is_some_and(|usage| !usage.snapshots.is_empty()) {
            return Ok(false);
        }
        // The monitors' count of the snapshots may be older than the one just read from the MDS.
        let flags = ["force", "yes_i_really_mean_it"].map(|flag| (flag, "true".to_owned()));
        self.command("rm", volume, flags.into()).await.map(|()| true)
    }

    async fn create_snapshot(&self, snapshot: &SnapshotId) -> Result<u64> {
        let admin = self.admin(&snapshot.volume).await?;
        let created = admin.create_snapshot(&snapshot.name).await;
        admin.close().await;
        created?;
        self.quota(&snapshot.volume).await
    }

    async fn remove_snapshot(&self, snapshot: &SnapshotId) -> Result<()> {
        let Some(admin) = if_found(self.admin(&snapshot.volume).await)? else { return Ok(()) };
        let removed = admin.remove_snapshot(&snapshot.name).await;
        admin.close().await;
        if_found(removed).map(drop)
    }
}
