//! Serves one file volume as a FUSE mount on its staging path, normally as a process of its own.
//!
//! The mounter sends an [`Assignment`] and then single-byte commands. The worker replies to each command with a
//! [`Reply`].

use std::{
    fs,
    io::{self, ErrorKind},
    os::fd::AsFd,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use filesystem::{Errno, FileSystem, MountOptions};
use nix::sys::{prctl, signal::Signal};
use prost::Message;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::UnixStream,
    time::{Instant, timeout},
};
use tonic::Code;

use super::protocol::{Staging, share_source};
use crate::{
    ConfigSource, Kind,
    capability::fuse_options,
    catalog::Catalog,
    driver::connect,
    fault::{Fault, Result},
    fencing::{admission, check_attachment, register},
    ids::{VolumeId, random_hex},
    keeper::{self, Descriptors, HANDOVER_POLL, HANDOVER_TIMEOUT, Label},
    mount_table::{self, MountEntry},
    programs,
};

/// The first command. After a failure, the worker keeps an inherited mount and waits for this command again.
pub(super) const MOUNT: u8 = b'm';
/// Writes the buffered data.
pub(super) const SYNC: u8 = b's';
/// Writes the buffered data and ends the worker.
pub(super) const SUSPEND: u8 = b'q';
const MOUNT_TIMEOUT: Duration = Duration::from_secs(60);
/// How soon a restarted node service has the mount's descriptors again.
const DEPOSIT_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Message)]
pub(super) struct Assignment {
    #[prost(message, required, tag = "1")]
    pub staging: Staging,
    /// The keeper's socket. Only a mount that has its own process can be continued.
    #[prost(string, optional, tag = "2")]
    pub keeper: Option<String>,
}

#[derive(Message)]
pub(super) struct Reply {
    #[prost(int32, tag = "1")]
    pub code: i32,
    #[prost(string, tag = "2")]
    pub message: String,
}

pub(super) async fn send(channel: &mut UnixStream, message: &impl Message) -> io::Result<()> {
    channel.write_u16(message.encoded_len().try_into().map_err(io::Error::other)?).await?;
    channel.write_all(&message.encode_to_vec()).await
}

pub(super) async fn receive<M: Message + Default>(channel: &mut UnixStream) -> io::Result<M> {
    let mut bytes = vec![0; channel.read_u16().await?.into()];
    channel.read_exact(&mut bytes).await?;
    M::decode(&*bytes).map_err(io::Error::other)
}

async fn reply(channel: &mut UnixStream, outcome: Result<()>) -> Result<()> {
    let Fault { code, message } = outcome.err().unwrap_or_else(|| Fault::new(Code::Ok, ""));
    send(channel, &Reply { code: code.into(), message }).await.map_err(Fault::io("reply to the mounter"))
}

/// The volume's mount on its staging path, whether or not a process serves it.
pub(super) fn staging_mount(staging: &Staging) -> Result<Option<MountEntry>> {
    let source = share_source(&VolumeId::parse(&staging.volume)?);
    Ok(mount_table::find(Path::new(&staging.path))?.filter(|mount| mount.source == Path::new(&source)))
}

fn write_back_failed(errno: Errno) -> Fault {
    Fault::new(Code::Internal, format!("cannot write the buffered data: {errno}"))
}

/// Runs the process that [`Mounter::with_workers`](crate::Mounter::with_workers) starts for each file volume. The
/// process must exit when this returns.
pub async fn serve_file_volume(config: ConfigSource) -> Result<()> {
    let open = || {
        // The next mounter starts a worker of its own.
        prctl::set_pdeathsig(Signal::SIGKILL).and_then(|()| prctl::set_name(c"ika"))?;
        let channel = std::os::unix::net::UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
        channel.peer_addr().and_then(|_| channel.set_nonblocking(true))?;
        UnixStream::from_std(channel)
    };
    serve(config, open().map_err(Fault::io("use standard input as the mounter's socket"))?).await
}

pub(super) async fn serve(config: ConfigSource, mut channel: UnixStream) -> Result<()> {
    let Assignment { staging, keeper } = receive(&mut channel).await.map_err(Fault::io("read from the mounter"))?;
    let program = fs::metadata("/proc/self/exe").map_err(Fault::io("inspect this program"))?;
    let label = Label {
        mount: String::new(),
        build: format!("{} {}", env!("CARGO_PKG_VERSION"), program.len()),
        session: format!("csi-{}", if staging.token.is_empty() { random_hex()? } else { staging.token.clone() }),
    };
    let mut worker = Worker { config, staging, keeper: keeper.map(PathBuf::from), label, descriptors: None };
    let (file_system, mount) = loop {
        if !matches!(worker.keep_during(channel.read_u8()).await, Ok(MOUNT)) {
            // This worker may have deposited the descriptors again after an unstage, whose `umount` waits for them.
            if worker.descriptors.is_some() && !worker.is_staged()? {
                worker.withdraw().await;
            }
            return Ok(());
        }
        match worker.mount().await {
            Ok(mounted) => break mounted,
            Err(fault) => reply(&mut channel, Err(fault)).await?,
        }
    };
    worker.descriptors = mount.descriptors().map_err(Fault::io("duplicate the mount's descriptors"))?.map(Arc::new);
    // A successor would let `fsync` succeed for deferred changes that died with this process.
    let withheld = worker.descriptors.take_if(|_| file_system.defers_metadata());
    worker.deposit().await;
    reply(&mut channel, Ok(())).await?;
    let mut served = std::pin::pin!(mount.serve(std::future::pending()));
    let mut is_supervised = true;
    loop {
        tokio::select! {
            served = &mut served => {
                let unmounted = file_system.unmount().await.map_err(write_back_failed);
                return served.map_err(Fault::io("serve the mount")).and(unmounted);
            }
            command = channel.read_u8(), if is_supervised => match command {
                Ok(SUSPEND) => break,
                Ok(_) => reply(&mut channel, file_system.sync().await.map_err(write_back_failed)).await?,
                // A killed mounter's sockets close before its workers get their signal.
                Err(_) if worker.is_staged()? => return file_system.sync().await.map_err(write_back_failed),
                // The volume is unstaged, but another namespace still has a copy of the mount.
                Err(_) => {
                    is_supervised = false;
                    worker.withdraw().await;
                }
            },
            () = platform::pause(DEPOSIT_INTERVAL), if is_supervised => {
                worker.deposit().await;
            }
        }
    }
    let mut settled = Ok(());
    if withheld.is_some() {
        file_system.inherit_deferral(false);
        settled = file_system.sync().await;
        worker.descriptors = withheld.filter(|_| settled.is_ok());
    }
    // The first sync does not wait for the keeper, because this process may be killed meanwhile.
    let (synced, is_kept) = tokio::join!(file_system.sync(), worker.hand_over());
    // Ending the session would fail the requests that the next worker can serve.
    let written = if is_kept { file_system.sync().await } else { file_system.unmount().await };
    reply(&mut channel, settled.and(synced).and(written).map_err(write_back_failed)).await
}

struct Worker {
    config: ConfigSource,
    staging: Staging,
    keeper: Option<PathBuf>,
    label: Label,
    /// Those of the mount that this process serves, or has inherited and does not serve yet.
    descriptors: Option<Arc<Descriptors>>,
}

impl Worker {
    /// Returns `None` if the keeper has no descriptors or is not running.
    async fn exchange(&self, label: Label, given: Option<Arc<Descriptors>>) -> Result<Option<(Label, Descriptors)>> {
        let Some(socket) = self.keeper.clone().filter(|_| !label.mount.is_empty()) else { return Ok(None) };
        match keeper::exchange(socket, label, given).await {
            Ok((label, descriptors)) => Ok(Some(label).zip(descriptors)),
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::ConnectionRefused) => Ok(None),
            Err(error) => Err(Fault::io("exchange descriptors with the node service")(error)),
        }
    }

    /// Returns whether the mount would outlive this process.
    async fn deposit(&self) -> bool {
        let Some(descriptors) = &self.descriptors else { return false };
        let kept = self.exchange(self.label.clone(), Some(Arc::clone(descriptors))).await;
        kept.inspect_err(|error| tracing::warn!(%error, "a crash may end the mount")).is_ok_and(|kept| kept.is_some())
    }

    /// Repeats the deposit until `work` completes, because the node service may restart.
    async fn keep_during<T>(&self, work: impl Future<Output = T>) -> T {
        let mut work = std::pin::pin!(work);
        loop {
            match timeout(DEPOSIT_INTERVAL, &mut work).await {
                Ok(output) => return output,
                Err(_) => self.deposit().await,
            };
        }
    }

    /// Waits for a node service that is restarting. Returns whether the mount will outlive this process.
    async fn hand_over(&self) -> bool {
        // Without the socket, no node service with a keeper has run on this host.
        let has_keeper = self.keeper.as_deref().is_some_and(Path::exists);
        let deadline = Instant::now() + HANDOVER_TIMEOUT;
        while has_keeper && self.descriptors.as_deref().is_some_and(keeper::is_mounted) {
            if self.deposit().await {
                return true;
            }
            if Instant::now() > deadline {
                let volume = &self.staging.volume;
                tracing::error!(volume, "no node service has taken the mount; recreate the pods that use it");
                break;
            }
            platform::pause(HANDOVER_POLL).await;
        }
        false
    }

    fn is_staged(&self) -> Result<bool> {
        Ok(staging_mount(&self.staging)?.is_some_and(|mount| mount.device == self.label.mount))
    }

    /// Lets the mount's requests fail after this process has ended, instead of waiting for another.
    async fn withdraw(&mut self) {
        self.descriptors = None;
        if let Err(error) = self.exchange(Label { build: String::new(), ..self.label.clone() }, None).await {
            tracing::error!(%error, "the users of an abandoned mount wait until the node service restarts");
        }
    }

    /// Takes the mount of an earlier worker from the keeper, unless an earlier attempt has done so.
    async fn inherit(&mut self) -> Result<Option<fuse::Standby>> {
        let mount = staging_mount(&self.staging)?.map(|mount| mount.device).unwrap_or_default();
        // The `umount` of a `fuseblk` mount waits until a worker replies or no process holds the device.
        if mount != self.label.mount && self.descriptors.as_deref().is_some_and(keeper::is_mounted) {
            self.withdraw().await;
        }
        self.label.mount = mount;
        self.descriptors.take_if(|held| self.label.mount.is_empty() || !keeper::is_mounted(held));
        if self.descriptors.is_none()
            && let Some((label, descriptors)) = self.exchange(self.label.clone(), None).await?
        {
            (self.label, self.descriptors) = (label, Some(Arc::new(descriptors)));
        }
        let standby = |[device, records]: &Descriptors| {
            fuse::Standby::from_descriptors([device.try_clone()?, records.try_clone()?])
        };
        self.descriptors.as_deref().map(standby).transpose().map_err(Fault::io("inherit the mount"))
    }

    /// Continues the mount of an earlier worker, or else replaces it.
    async fn mount(&mut self) -> Result<(FileSystem, fuse::Mount)> {
        let (volume, path) = (VolumeId::parse(&self.staging.volume)?, PathBuf::from(&self.staging.path));
        let standby = self.inherit().await?;
        if let Some(standby) = &standby {
            standby.await_caches().await;
        }
        let late = |_| Fault::new(Code::Unavailable, format!("the file system has not replied in {MOUNT_TIMEOUT:?}"));
        let opened = self.keep_during(timeout(MOUNT_TIMEOUT, self.open(&volume))).await.map_err(late)?;
        if opened.as_ref().is_err_and(|fault| fault.code == Code::NotFound) {
            self.withdraw().await;
        }
        let (file_system, options) = opened?;
        if let Some(standby) = standby {
            match self.keep_during(standby.take_over(&file_system, &path)).await {
                Ok(mount) => return Ok((file_system, mount)),
                Err(error) => {
                    self.withdraw().await;
                    return Err(Fault::io("continue the mount")(error));
                }
            }
        }
        if !self.label.mount.is_empty() {
            tracing::warn!(%volume, "the earlier mount has ended; recreate the pods that use it");
            programs::unmount(&path, true).await?;
        }
        let (served, source) = (file_system.clone(), share_source(&volume));
        let mount =
            move || fs::create_dir_all(&path).and_then(|()| fuse::Mount::new(&served, &source, &path, &options));
        let mount = tokio::task::spawn_blocking(mount).await?;
        let mount = mount.map_err(Fault::io(format!("mount on {}", self.staging.path)))?;
        self.label.mount = staging_mount(&self.staging)?.map(|mount| mount.device).unwrap_or_default();
        Ok((file_system, mount))
    }

    async fn open(&self, volume: &VolumeId) -> Result<(FileSystem, fuse::Options)> {
        let (cluster, staging) = (connect(&self.config, None).await?, self.staging.clone());
        let (mut wanted, mut flags) = (MountOptions::default(), staging.options.clone());
        if !staging.token.is_empty() {
            let catalog = Catalog::open(&cluster, Kind::File, &volume.location).await?;
            flags.extend(check_attachment(&catalog, &staging).await?.read_only.then(|| "ro".to_owned()));
            wanted.admission = Some(admission(move |client| {
                let (catalog, staging) = (catalog.clone(), staging.clone());
                async move { register(&catalog, &staging, client).await }
            }));
        }
        let options = fuse_options(&flags)?;
        (wanted.path, wanted.read_only) = (format!("/volumes/{}", volume.name), options.is_read_only());
        (wanted.session_name, wanted.predecessor) = (self.label.session.clone(), self.label.session.clone());
        Ok((FileSystem::mount(&cluster, &volume.location, wanted).await?, options))
    }
}
