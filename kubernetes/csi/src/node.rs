//! The Node service. It keeps no state: the mounter and the kernel's mount table say what is staged and published.
//!
//! `e2fsck -p` runs before each writable ext4 mount, and the mount is refused if errors remain.

use std::{
    fs,
    io::ErrorKind,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use futures::FutureExt;
use nix::errno::Errno;
use tokio::time::{Instant, interval};
use tokio_util::sync::CancellationToken;
use tonic::Code;

use crate::{
    Client, Driver, Kind, Socket,
    capability::{Access, Capacities, signed},
    controller::{NODE_KEY, TOKEN_KEY},
    fault::{Fault, Result, if_found, missing, require},
    ids::{NODE_PREFIX, VolumeId, random_hex},
    keeper,
    locks::Locks,
    messages::{
        CapabilitiesResponse, NodeExpandVolumeRequest, NodeExpandVolumeResponse, NodeGetInfoResponse,
        NodeGetVolumeStatsResponse, NodePublishVolumeRequest, NodeRpc, NodeStageVolumeRequest, VolumeCondition,
        VolumePathRequest, VolumeUsage,
    },
    mount_group,
    mount_table::{self, MountEntry},
    mounter::protocol::{self, Report, Staging, share_source},
    programs,
    rpc::{Handler, decode, encode},
};

/// The limit of the CSI specification.
pub(crate) const NODE_ID_BYTES_MAX: usize = 256;
/// What both drivers can do.
const CAPABILITIES: [NodeRpc; 4] =
    [NodeRpc::StageUnstageVolume, NodeRpc::GetVolumeStats, NodeRpc::VolumeCondition, NodeRpc::SingleNodeMultiWriter];
/// How long a device may take to follow the size of its image, and how often it is checked.
const RESIZE_TIMEOUT: Duration = Duration::from_secs(30);
const RESIZE_POLL: Duration = Duration::from_millis(100);

/// Stages and publishes volumes on one host.
#[derive(Debug)]
pub struct Node {
    driver: Driver,
    id: String,
    mounter: Client,
    keeper: PathBuf,
    applies_groups: bool,
    locks: Locks,
}

/// A volume that the mounter knows.
struct Staged {
    volume: VolumeId,
    report: Report,
}

impl Staged {
    fn is_shown_by(&self, mount: &MountEntry) -> bool {
        let device = &self.report.device;
        mount.source == Path::new(&share_source(&self.volume))
            || (!device.is_empty() && (mount.source == Path::new(device) || mount.is_device_file(device)))
    }

    /// The mount on `path`, if it shows this volume.
    fn mount_on(&self, path: &Path) -> Result<Option<MountEntry>> {
        Ok(mount_table::find(path)?.filter(|mount| self.is_shown_by(mount)))
    }

    /// A mount of the volume other than its staging mount.
    fn publication(&self) -> Result<Option<PathBuf>> {
        let staging = Path::new(&self.report.staging.path);
        let found = mount_table::read()?.into_iter().find(|mount| self.is_shown_by(mount) && mount.point != staging);
        Ok(found.map(|mount| mount.point))
    }

    /// Mounts a block volume on its staging path, unless it is mounted there.
    async fn mount_file_system(&self) -> Result<()> {
        let Report { staging, device, is_read_only, .. } = &self.report;
        let (path, is_read_only) = (Path::new(&staging.path), *is_read_only || staging.is_recovery);
        if self.mount_on(path)?.is_some() {
            return Ok(());
        }
        if staging.file_system == "ext4" && !is_read_only {
            programs::check_ext4(device).await?;
        }
        // A clone has the UUID of its source, which XFS would refuse on the same host.
        let mut options = vec![if staging.file_system == "xfs" { "nouuid" } else { "defaults" }.to_owned()];
        options.extend(staging.options.iter().cloned().chain(is_read_only.then(|| "ro".to_owned())));
        fs::create_dir_all(path).map_err(Fault::io(format!("create {}", path.display())))?;
        programs::mount(&staging.file_system, device, path, &options).await
    }

    fn device_bytes(&self) -> Result<u64> {
        let path = format!("/sys/block/{}/size", self.report.device.trim_start_matches("/dev/"));
        let sectors =
            fs::read_to_string(&path).and_then(|text| text.trim().parse::<u64>().map_err(std::io::Error::other));
        Ok(sectors.map_err(Fault::io(format!("read {path}")))? * 512)
    }
}

impl Node {
    /// `name` identifies the host, and `state_directory` is that of its [`Mounter`](crate::Mounter).
    pub fn new(driver: Driver, name: &str, state_directory: &Path) -> Result<Self> {
        let (id, bytes_max) = (format!("{NODE_PREFIX}{name}"), NODE_ID_BYTES_MAX - NODE_PREFIX.len());
        if !(1..=bytes_max).contains(&name.len()) {
            return Err(Fault::invalid(format!("invalid node id `{name}`: expected 1 to {bytes_max} bytes")));
        }
        let (mounter, keeper) =
            (Client::new(state_directory.join(protocol::SOCKET)), state_directory.join(keeper::SOCKET));
        Ok(Self { applies_groups: driver.kind == Kind::File, driver, id, mounter, keeper, locks: Locks::default() })
    }

    /// Leaves a pod's `fsGroup` to the kubelet, which follows the driver's `fsGroupPolicy`.
    #[must_use]
    pub fn without_mount_group(self) -> Self {
        Self { applies_groups: false, ..self }
    }

    /// Serves the Identity and Node services until `shutdown` completes. Mounts and devices stay.
    pub async fn serve(self, socket: Socket, shutdown: impl Future<Output = ()>) -> Result<()> {
        if self.driver.kind == Kind::Block {
            return socket.serve(Arc::new(self), shutdown).await;
        }
        let (keeper, stopped) = (Socket::bind(&self.keeper.to_string_lossy())?, CancellationToken::new());
        // The keeper must not confirm a deposit while the last requests drain: its worker would then exit.
        let shutdown = shutdown.inspect(|()| stopped.cancel());
        let served = socket.serve(Arc::new(self), shutdown).inspect(|_| stopped.cancel());
        tokio::join!(served, keeper::serve(keeper, &stopped)).0
    }

    /// Fails with `NotFound` if the volume is not staged.
    async fn staged(&self, id: &str) -> Result<Staged> {
        let volume = VolumeId::parse(id)?;
        Ok(Staged { volume, report: self.mounter.call(protocol::INSPECT, &id.to_owned()).await? })
    }

    /// Fails with `NotFound` unless the volume is staged or published at `path`.
    async fn mounted(&self, id: &str, path: &str) -> Result<(Staged, Option<MountEntry>)> {
        let (id, path) = (require("volume_id", id)?, require("volume_path", path)?);
        let (staged, absent) =
            (self.staged(id).await?, || Fault::not_found(format!("`{id}` is not mounted on {path}")));
        let path = mount_table::resolve(path).map_err(|_| absent())?;
        match staged.mount_on(&path)? {
            None if path != Path::new(&staged.report.staging.path) => Err(absent()),
            mount => Ok((staged, mount)),
        }
    }

    async fn stage(&self, request: NodeStageVolumeRequest) -> Result<()> {
        let (id, kind) = (require("volume_id", &request.volume_id)?, self.driver.kind);
        let path = mount_table::resolve(require("staging_target_path", &request.staging_target_path)?)?;
        let access = Access::parse(kind, request.volume_capability.as_ref())?;
        let volume = VolumeId::parse(id)?;
        let mut staging = Staging {
            volume: id.to_owned(),
            path: path.to_str().ok_or_else(|| Fault::invalid("the staging path is not UTF-8"))?.to_owned(),
            is_block: kind == Kind::Block,
            file_system: access.file_system.unwrap_or_default().to_owned(),
            options: access.mount_options,
            ..Staging::default()
        };
        staging.options.extend(access.is_read_only.then(|| "ro".to_owned()));
        // The CSIDriver of an earlier chart does not attach file volumes.
        if kind == Kind::Block || !request.publish_context.is_empty() {
            staging.token = request.publish_context.get(TOKEN_KEY).ok_or_else(|| missing("publish_context"))?.clone();
            staging.node.clone_from(&self.id);
            if request.publish_context.get(NODE_KEY) != Some(&self.id) {
                return Err(Fault::precondition(format!(
                    "volume `{id}` was attached to another node than `{}`",
                    self.id
                )));
            }
        }
        let _lock = self.locks.acquire(id).await?;
        if let Some(earlier) = if_found(self.staged(id).await)? {
            let known = &earlier.report.staging;
            if known.is_recovery {
                self.release(&earlier).await?;
            } else if kind == Kind::File && known.token.is_empty() && earlier.mount_on(&path)?.is_some() {
                // The volume was staged before the driver required attachments.
                staging = Staging { path: staging.path, options: staging.options, ..known.clone() };
            }
        }
        let mut staged = self.start(&volume, &staging).await?;
        if access.file_system.is_none() {
            return Ok(());
        }
        if let Err(error) = staged.mount_file_system().await {
            if !staged.report.is_read_only {
                return Err(error);
            }
            // `noload` would hide the changes that are only in the journal, including synced ones.
            tracing::info!(%volume, %error, "cannot mount the read-only device; replaying its journal");
            self.release(&staged).await?;
            let writable = self.start(&volume, &Staging { is_recovery: true, ..staging.clone() }).await?;
            writable.mount_file_system().await.and(self.release(&writable).await)?;
            staged = self.start(&volume, &staging).await?;
            staged.mount_file_system().await?;
        }
        // The volume may be larger than the snapshot that it was made from.
        match staged.mount_on(&path)? {
            Some(mount) if !mount.is_read_only() => programs::grow(&mount).await,
            _ => Ok(()),
        }
    }

    async fn unstage(&self, request: VolumePathRequest) -> Result<()> {
        let id = require("volume_id", &request.volume_id)?;
        let path = mount_table::resolve(require("staging_target_path", &request.path)?)?;
        let _lock = self.locks.acquire(id).await?;
        let staged = if_found(self.staged(id).await)?;
        let Some(staged) = staged.filter(|staged| path == Path::new(&staged.report.staging.path)) else {
            return Ok(());
        };
        self.release(&staged).await
    }

    async fn start(&self, volume: &VolumeId, staging: &Staging) -> Result<Staged> {
        Ok(Staged { volume: volume.clone(), report: self.mounter.call(protocol::START, staging).await? })
    }

    async fn release(&self, staged: &Staged) -> Result<()> {
        let (id, path) = (&staged.report.staging.volume, PathBuf::from(&staged.report.staging.path));
        if let Some(target) = staged.publication()? {
            return Err(Fault::precondition(format!("volume `{id}` is still published at {}", target.display())));
        }
        if let Some(mount) = staged.mount_on(&path)? {
            if mount.is_on_loop_device() {
                // Without a worker, `umount` would wait for as long as the keeper holds the device.
                let label = keeper::Label { mount: mount.device, ..keeper::Label::default() };
                let dropped = keeper::exchange(self.keeper.clone(), label, None).await;
                dropped.map_err(Fault::io("drop the descriptors of the mount"))?;
            }
            programs::unmount(&path, false).await?;
        }
        self.mounter.call(protocol::STOP, id).await
    }

    async fn publish(&self, request: NodePublishVolumeRequest, group: Option<u32>) -> Result<()> {
        let id = require("volume_id", &request.volume_id)?;
        let target = mount_table::resolve(require("target_path", &request.target_path)?)?;
        let access = Access::parse(self.driver.kind, request.volume_capability.as_ref())?;
        VolumeId::parse(id)?;
        let _lock = self.locks.acquire(id).await?;
        let unstaged = || Fault::precondition(format!("volume `{id}` is not staged for this access type"));
        let staged = if_found(self.staged(id).await)?
            .filter(|staged| !staged.report.staging.is_recovery)
            .ok_or_else(unstaged)?;
        let Report { staging, device, failure, .. } = &staged.report;
        if !failure.is_empty() {
            return Err(Fault::precondition(format!("volume `{id}` is not served: {failure}")));
        }
        if !staging.token.is_empty()
            && request.publish_context.get(TOKEN_KEY).is_some_and(|token| *token != staging.token)
        {
            return Err(protocol::stale_attachment(id));
        }
        let staging_mount = staged.mount_on(Path::new(&staging.path))?;
        let (source, flags) = match &staging_mount {
            None if access.is_raw && staging.file_system.is_empty() => (Path::new(device), "rw"),
            Some(mount) if !access.is_raw => (mount.point.as_path(), mount.options.as_str()),
            _ => return Err(unstaged()),
        };
        let is_read_only =
            request.readonly || access.is_read_only || staged.report.is_read_only || flags.starts_with("ro");
        if access.is_raw && is_read_only && !staged.report.is_read_only {
            // A read-only mount of a device file does not prevent writes to the device.
            return Err(Fault::precondition(format!("raw volume `{id}` is attached writable; attach it read-only")));
        }
        match mount_table::find(&target)? {
            Some(found) if !staged.is_shown_by(&found) || found.is_read_only() != is_read_only => {
                return Err(Fault::exists(format!("{} already has another mount", target.display())));
            }
            // This mount died with an earlier mounter.
            Some(found) if staging_mount.as_ref().is_some_and(|mount| mount.device != found.device) => {
                programs::unmount(&target, true).await?;
            }
            Some(_) => return Ok(()),
            None => {}
        }
        if access.is_single_writer
            && let Some(other) = staged.publication()?
        {
            return Err(Fault::precondition(format!("volume `{id}` is already published at {}", other.display())));
        }
        if let Some(group) = group.filter(|_| self.applies_groups && !is_read_only) {
            let root = source.to_owned();
            let applied = tokio::task::spawn_blocking(move || mount_group::apply(&root, group)).await?;
            applied.map_err(Fault::io(format!("give volume `{id}` to group {group}")))?;
        }
        create_mount_point(&target, access.is_raw)?;
        if is_read_only {
            bind_read_only(source, &target, flags, access.is_raw).await?;
        } else {
            programs::bind(source, &target, "rw").await?;
        }
        if staged.mount_on(&target)?.is_none() {
            // A workload must never write to the bare staging directory.
            programs::unmount(&target, false).await?;
            return Err(Fault::new(Code::Aborted, format!("volume `{id}` was unmounted while it was being published")));
        }
        tracing::info!(volume = id, target = %target.display(), is_read_only, "published a volume");
        Ok(())
    }

    async fn unpublish(&self, request: VolumePathRequest) -> Result<()> {
        let id = require("volume_id", &request.volume_id)?;
        let target = mount_table::resolve(require("target_path", &request.path)?)?;
        let _lock = self.locks.acquire(id).await?;
        remove_mount_point(&target).await
    }

    async fn statistics(&self, request: VolumePathRequest) -> Result<NodeGetVolumeStatsResponse> {
        // A stalled file system occupies one thread, however often it is queried.
        let _lock = self.locks.acquire(&format!("statistics of {}", request.volume_id)).await?;
        let (staged, mount) = self.mounted(&request.volume_id, &request.path).await?;
        let usage = match mount.filter(|mount| !mount.is_device_file(&staged.report.device)) {
            _ if !staged.report.failure.is_empty() => Err(staged.report.failure),
            Some(mount) => tokio::task::spawn_blocking(move || file_system_usage(&mount.point)).await?,
            None if staged.report.device.is_empty() => Err("the staging mount is gone".to_owned()),
            None => {
                let total = signed(staged.device_bytes()?);
                Ok(vec![VolumeUsage { total, unit: VolumeUsage::BYTES, ..VolumeUsage::default() }])
            }
        };
        let message = usage.as_ref().err().cloned().unwrap_or_else(|| "the volume is healthy".to_owned());
        let volume_condition = Some(VolumeCondition { abnormal: usage.is_err(), message });
        Ok(NodeGetVolumeStatsResponse { usage: usage.unwrap_or_default(), volume_condition })
    }

    async fn expand(&self, request: NodeExpandVolumeRequest) -> Result<NodeExpandVolumeResponse> {
        let required = Capacities::parse(request.capacity_range.as_ref())?.required;
        let _lock = self.locks.acquire(&request.volume_id).await?;
        let (staged, _) = self.mounted(&request.volume_id, &request.volume_path).await?;
        let (deadline, mut poll) = (Instant::now() + RESIZE_TIMEOUT, interval(RESIZE_POLL));
        while staged.device_bytes()? < required {
            if poll.tick().await > deadline {
                let message = format!("{} has not grown to {required} bytes", staged.report.device);
                return Err(Fault::new(Code::Unavailable, message));
            }
        }
        // The staging mount is writable even if the workload's mount is not.
        if let Some(mount) = staged.mount_on(Path::new(&staged.report.staging.path))? {
            programs::grow(&mount).await?;
        }
        Ok(NodeExpandVolumeResponse { capacity_bytes: signed(staged.device_bytes()?) })
    }
}

fn create_mount_point(path: &Path, is_file: bool) -> Result<()> {
    let created = if is_file {
        fs::OpenOptions::new().create(true).append(true).open(path).map(drop)
    } else {
        fs::create_dir_all(path)
    };
    created.map_err(Fault::io(format!("create {}", path.display())))
}

async fn remove_mount_point(path: &Path) -> Result<()> {
    programs::unmount(path, false).await?;
    // Neither call removes data: a directory must be empty, and so must a file.
    let removed = match fs::symlink_metadata(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        Ok(found) if found.is_file() && found.len() == 0 => fs::remove_file(path),
        _ => fs::remove_dir(path),
    };
    removed.map_err(Fault::io(format!("remove {}", path.display())))
}

/// A change of flags does not propagate out of this container, so the target is bound from a mount that has them.
async fn bind_read_only(source: &Path, target: &Path, flags: &str, is_file: bool) -> Result<()> {
    let scratch = mount_table::resolve(&format!("{}/ika-csi-{}", std::env::temp_dir().display(), random_hex()?))?;
    create_mount_point(&scratch, is_file)?;
    // Making a bind mount read-only clears the flags that are not repeated, such as nosuid.
    let options = format!("{flags},ro");
    let bound = async {
        programs::bind(source, &scratch, &options).await?;
        programs::bind(&scratch, target, &options).await
    };
    bound.await.and(remove_mount_point(&scratch).await)
}

fn file_system_usage(point: &Path) -> Result<Vec<VolumeUsage>, String> {
    let found = nix::sys::statvfs::statvfs(point).map_err(|errno| match errno {
        Errno::ENOTCONN => "the mount has ended, because no process held it; recreate the pod".to_owned(),
        errno => format!("statvfs failed: {}", errno.desc()),
    })?;
    let usage = |unit, scale: u64, total: u64, free: u64, available: u64| {
        let [available, total, used] =
            [available, total, total.saturating_sub(free)].map(|count| signed(count.saturating_mul(scale)));
        VolumeUsage { available, total, used, unit }
    };
    Ok(vec![
        usage(VolumeUsage::BYTES, found.fragment_size(), found.blocks(), found.blocks_free(), found.blocks_available()),
        usage(VolumeUsage::INODES, 1, found.files(), found.files_free(), found.files_free()),
    ])
}

#[async_trait::async_trait]
impl Handler for Node {
    async fn handle(&self, method: &str, request: Bytes) -> Result<Bytes> {
        let is_block = self.driver.kind == Kind::Block;
        match method.strip_prefix("/csi.v1.Node/").unwrap_or_default() {
            "NodeGetCapabilities" => {
                let groups = self.applies_groups.then_some(NodeRpc::VolumeMountGroup);
                let more = if is_block { Some(NodeRpc::ExpandVolume) } else { groups };
                encode(Ok(CapabilitiesResponse::of(CAPABILITIES.into_iter().chain(more))))
            }
            "NodeGetInfo" => encode(Ok(NodeGetInfoResponse { node_id: self.id.clone() })),
            "NodeStageVolume" => encode(self.stage(decode(request)?).await),
            "NodeUnstageVolume" => encode(self.unstage(decode(request)?).await),
            "NodePublishVolume" => {
                encode(self.publish(decode(request.clone())?, mount_group::requested(request)?).await)
            }
            "NodeUnpublishVolume" => encode(self.unpublish(decode(request)?).await),
            "NodeGetVolumeStats" => encode(self.statistics(decode(request)?).await),
            "NodeExpandVolume" if is_block => encode(self.expand(decode(request)?).await),
            _ => self.driver.identify(method),
        }
    }
}
