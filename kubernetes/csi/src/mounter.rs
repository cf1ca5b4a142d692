//! The process that serves a host's NBD devices and FUSE mounts, so that a restart of the node service does not affect
//! them.
//!
//! Each volume has a file in the state directory from before it is served until after it is released. A new mounter
//! resumes those volumes: devices and mounts continue where they paused.
//!
//! While the mounter restarts, I/O on block volumes waits for up to a day. Each file volume has its own worker process,
//! so a crash spares the other volumes.
//!
//! A mount does not survive the restart if the node service is gone at the same time, the new mounter is another build,
//! or Linux is older than 6.9. A mount that defers metadata does not survive a crash either, because a new worker would
//! not know which changes were lost. After an orderly restart, it makes each change durable on return until the volume
//! is staged again.

mod device;
pub(crate) mod protocol;
mod share;
mod worker;

use std::{
    collections::HashMap,
    ffi::OsString,
    fs,
    io::ErrorKind,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use bytes::Bytes;
use platform::durable::Replacement;
use prost::Message;
use tokio::{task::JoinSet, time::MissedTickBehavior};
use tonic::Code;

pub use self::worker::serve_file_volume;
use self::{
    device::Device,
    protocol::{Report, Staging},
    share::{Processes, Share},
};
use crate::{
    ConfigSource, Socket,
    fault::{Fault, Result},
    ids::VolumeId,
    keeper,
    locks::Locks,
    rpc::{Handler, PROBE, decode, encode, unknown_method},
};

/// The extension of a state file, which is also its format version.
const STATE_EXTENSION: &str = "staging-1";
/// The pause between attempts to resume a volume.
const RESUME_INTERVAL: Duration = Duration::from_secs(5);
/// How often the workers of file volumes are checked.
const WORKER_POLL: Duration = Duration::from_millis(500);
/// Time for all volumes to hand over their mounts and write back their data at shutdown.
const SHUTDOWN_TIMEOUT: Duration = keeper::HANDOVER_TIMEOUT.saturating_add(Duration::from_secs(25));

#[derive(Clone)]
enum Server {
    Device(Arc<Device>),
    Share(Arc<Share>),
}

#[derive(Clone)]
struct Slot {
    staging: Staging,
    /// The error says why the volume is not served.
    server: Result<Server>,
    /// A worker that cannot serve the volume yet. It may be the only holder of the mount.
    waiting: Option<Arc<Share>>,
}

/// Serves the volumes that are staged on this host.
pub struct Mounter {
    config: ConfigSource,
    directory: PathBuf,
    processes: Option<Processes>,
    /// By volume id.
    slots: Mutex<HashMap<String, Slot>>,
    locks: Locks,
}

impl Mounter {
    /// Listens in the state directory and reads it. Fails if another mounter uses the directory.
    pub fn open(directory: &Path, config: ConfigSource) -> Result<(Self, Socket)> {
        let socket = Socket::bind(&directory.join(protocol::SOCKET).to_string_lossy())?;
        let mut slots = HashMap::new();
        for entry in fs::read_dir(directory).map_err(Fault::io("list the state directory"))? {
            let path = entry.map_err(Fault::io("list the state directory"))?.path();
            if path.extension().is_none_or(|extension| extension != STATE_EXTENSION) {
                continue;
            }
            match fs::read(&path).map_err(Fault::io("read it")).and_then(|bytes| decode::<Staging>(bytes.into())) {
                Ok(staging) => {
                    let server = Err(Fault::new(Code::Unavailable, "the mounter has restarted and is resuming it"));
                    slots.insert(staging.volume.clone(), Slot { staging, server, waiting: None });
                }
                Err(error) => tracing::error!(file = %path.display(), %error, "cannot resume a volume"),
            }
        }
        Ok((
            Self {
                config,
                directory: directory.to_owned(),
                processes: None,
                slots: Mutex::new(slots),
                locks: Locks::default(),
            },
            socket,
        ))
    }

    /// Serves each file volume from its own process, whose mount survives a crash. This executable must call
    /// [`serve_file_volume`] when it gets `arguments`.
    #[must_use]
    pub fn with_workers(self, arguments: Vec<OsString>) -> Self {
        Self { processes: Some(Processes { arguments, keeper: self.directory.join(keeper::SOCKET) }), ..self }
    }

    /// Serves until `shutdown` completes, and then writes back all data. Devices stay and wait for the next mounter.
    pub async fn serve(self, socket: Socket, shutdown: impl Future<Output = ()>) -> Result<()> {
        let (mounter, mut resuming) = (Arc::new(self), JoinSet::new());
        for id in mounter.slots().keys() {
            resuming.spawn(Arc::clone(&mounter).resume(id.clone()));
        }
        let served = tokio::select! {
            served = socket.serve(mounter.clone(), shutdown) => served,
            never = mounter.replace_crashed_workers(&mut resuming) => match never {},
        };
        resuming.shutdown().await;
        let servers: Vec<_> = mounter.slots().values().filter_map(|slot| slot.server.clone().ok()).collect();
        let suspended = futures::future::join_all(servers.into_iter().map(|server| async move {
            match server {
                Server::Device(device) => device.suspend().await,
                Server::Share(share) => share.suspend().await,
            }
        }));
        let late = |_| Fault::new(Code::Unavailable, "stopped before all volumes had written back their data");
        tokio::time::timeout(SHUTDOWN_TIMEOUT, suspended).await.map_err(late)?.into_iter().chain([served]).collect()
    }

    async fn replace_crashed_workers(self: &Arc<Self>, resuming: &mut JoinSet<()>) -> std::convert::Infallible {
        let mut poll = tokio::time::interval(WORKER_POLL);
        loop {
            poll.tick().await;
            while resuming.try_join_next().is_some() {}
            for (id, slot) in self.slots().iter_mut() {
                if matches!(&slot.server, Ok(Server::Share(share)) if share.has_crashed()) {
                    tracing::warn!(volume = id, "the worker has ended; starting another");
                    slot.server = Err(Fault::new(Code::Unavailable, "its worker is restarting"));
                    resuming.spawn(Arc::clone(self).resume(id.clone()));
                }
            }
        }
    }

    fn slots(&self) -> MutexGuard<'_, HashMap<String, Slot>> {
        self.slots.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn slot(&self, id: &str) -> Option<Slot> {
        self.slots().get(id).cloned()
    }

    fn state_file(&self, volume: &VolumeId) -> PathBuf {
        let name = if volume.is_static() { hex::encode(volume.to_string()) } else { volume.name.clone() };
        self.directory.join(name).with_extension(STATE_EXTENSION)
    }

    /// Retries until the volume is served, is unstaged, or is found to be detached or deleted.
    async fn resume(self: Arc<Self>, id: String) {
        let mut attempts = tokio::time::interval(RESUME_INTERVAL);
        attempts.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            attempts.tick().await;
            let Ok(_lock) = self.locks.acquire(&id).await else { continue };
            let Some(slot) = self.slot(&id).filter(|slot| slot.server.is_err()) else { return };
            match self.launch(slot.staging).await {
                Ok(_) => return,
                Err(error) if error.code == Code::NotFound => {
                    return tracing::error!(volume = id, %error, "cannot resume a volume; stop its workloads");
                }
                Err(error) => tracing::warn!(volume = id, %error, "cannot resume a volume yet"),
            }
        }
    }

    async fn launch(&self, staging: Staging) -> Result<Server> {
        let mut waiting = None;
        let server = if staging.is_block {
            Device::start(self.config.clone(), staging.clone()).await.map(|device| Server::Device(Arc::new(device)))
        } else {
            let mounted = async {
                let share = self.worker(&staging).await?;
                let mounted = share.mount().await;
                if mounted.as_ref().is_err_and(|fault| fault.code != Code::NotFound) && share.is_mounted() != Ok(false)
                {
                    waiting = Some(Arc::clone(&share));
                }
                mounted.map(|()| Server::Share(share))
            };
            mounted.await
        };
        if server.is_ok() {
            tracing::info!(volume = staging.volume, "serving a volume");
        }
        self.slots().insert(staging.volume.clone(), Slot { staging, server: server.clone(), waiting });
        server
    }

    /// The waiting worker of a file volume, or else a new one.
    async fn worker(&self, staging: &Staging) -> Result<Arc<Share>> {
        match self.slot(&staging.volume).and_then(|slot| slot.waiting).filter(|share| share.is_for(staging)) {
            Some(share) => Ok(share),
            None => Share::start(self.config.clone(), self.processes.as_ref(), staging.clone()).await.map(Arc::new),
        }
    }

    async fn start(&self, staging: Staging) -> Result<Report> {
        let (id, volume) = (staging.volume.clone(), VolumeId::parse(&staging.volume)?);
        let _lock = self.locks.acquire(&id).await?;
        let slot = self.slot(&id);
        let is_mapped = if staging.is_block {
            device::mapping(&volume)?.is_some()
        } else {
            slot.is_some() && worker::staging_mount(&staging)?.is_some()
        };
        match &slot {
            Some(slot) if slot.staging == staging => {}
            // The kernel may cache what the device held before another node changed it.
            _ if is_mapped && slot.as_ref().is_none_or(|slot| slot.staging.token != staging.token) => {
                return Err(protocol::stale_attachment(&id));
            }
            Some(slot) if is_mapped || slot.server.is_ok() => {
                return Err(Fault::exists(format!("volume `{id}` is staged with another path or other options")));
            }
            _ => {
                let (file, bytes) = (self.state_file(&volume), staging.encode_to_vec());
                let write = move || {
                    let written = Replacement::of(&file).through(file.with_extension("part")).write(bytes);
                    written.map_err(Fault::io(format!("write {}", file.display())))
                };
                tokio::task::spawn_blocking(write).await??;
            }
        }
        let server = match slot.map(|slot| slot.server) {
            Some(Ok(Server::Share(share))) if !share.is_mounted()? => self.launch(staging.clone()).await?,
            Some(Ok(server)) => server,
            _ => self.launch(staging.clone()).await?,
        };
        if let Server::Device(device) = server
            && !staging.is_recovery
        {
            device.prepare(&staging.file_system).await?;
        }
        self.inspect(&id)
    }

    fn inspect(&self, id: &str) -> Result<Report> {
        let slot =
            self.slot(id).ok_or_else(|| Fault::not_found(format!("volume `{id}` is not staged on this node")))?;
        let mapping = if slot.staging.is_block { device::mapping(&VolumeId::parse(id)?)? } else { None };
        let failure = match slot.server {
            Ok(Server::Device(device)) => device.check().err(),
            Ok(Server::Share(_)) => None,
            Err(fault) => Some(fault),
        };
        Ok(Report {
            staging: slot.staging,
            device: mapping.as_ref().map(nbd::kernel::Mapping::device).unwrap_or_default(),
            is_read_only: mapping.is_some_and(|mapping| mapping.is_read_only()),
            failure: failure.map(|fault| fault.message).unwrap_or_default(),
        })
    }

    async fn stop(&self, id: String) -> Result<()> {
        let volume = VolumeId::parse(&id)?;
        let _lock = self.locks.acquire(&id).await?;
        let Some(slot) = self.slot(&id) else { return Ok(()) };
        match slot.server {
            Ok(Server::Device(device)) => device.stop().await?,
            Ok(Server::Share(share)) => share.stop().await?,
            // The kernel may hold data that the device can still write once it is resumed.
            Err(fault)
                if slot.staging.is_block && fault.code != Code::NotFound && device::mapping(&volume)?.is_some() =>
            {
                return Err(fault);
            }
            Err(_) => {}
        }
        match fs::remove_file(self.state_file(&volume)) {
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            removed => removed.map_err(Fault::io("remove the volume's state file"))?,
        }
        self.slots().remove(&id);
        tracing::info!(volume = id, "released a volume");
        Ok(())
    }
}

#[async_trait::async_trait]
impl Handler for Mounter {
    async fn handle(&self, method: &str, request: Bytes) -> Result<Bytes> {
        match method {
            PROBE => encode(Ok(())),
            protocol::START => encode(self.start(decode(request)?).await),
            protocol::INSPECT => encode(self.inspect(&decode::<String>(request)?)),
            protocol::STOP => encode(self.stop(decode(request)?).await),
            _ => Err(unknown_method(method)),
        }
    }
}
