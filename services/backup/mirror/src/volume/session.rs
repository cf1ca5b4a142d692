//! An open volume: its sessions with the MDS, its lock, and its mirror snapshots.

use std::{
    cell::RefCell,
    rc::Rc,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use client::{ClientId, Error, ErrorKind, Pool, Result};
use filesystem::{
    Admission, FileSystem, InodeId, MIRROR_SESSION, MountOptions, SessionInfo, SnapshotInfo, VolumeAdmin,
};
use mirror_state::{Replica, SNAPSHOT_PREFIX, key};
use tokio::time::Instant;

use super::{Record, tree::Tree};
use crate::job::poll_pause;

/// How long a command lets the holder of the lock finish before it fences the holder.
const PATIENCE: Duration = Duration::from_secs(5);

pub(super) struct Volume {
    pub record: Record,
    pub admin: VolumeAdmin,
    pub mount: FileSystem,
    /// The volume's namespace in its data pool.
    pub objects: Pool,
    is_locked: Arc<AtomicBool>,
    /// The snapshot that was scanned last, by its number.
    scanned: RefCell<Option<(u64, Rc<Tree>)>>,
}

impl Volume {
    /// Opens the volume for `work`. The lock is released only if all writes have ended.
    pub async fn with<T>(record: Record, work: impl AsyncFnOnce(&Self) -> Result<T>) -> Result<T> {
        let (cluster, entry, objects) = (record.cluster().clone(), &record.entry, record.data_pool().await?);
        let admin = VolumeAdmin::open_for_mirror(&cluster, &entry.file_system, entry.subvolume.as_deref()).await?;
        let mut options = MountOptions::default();
        (options.path, options.session_name) = (entry.path(), MIRROR_SESSION.to_owned());
        // The MDS does not read the blocklist, so a fenced holder must not open a new session. Nor may one that has
        // released the lock, and has then returned with a snapshot of its machine's memory.
        let is_locked = Arc::new(AtomicBool::new(false));
        let shared = (record.clone(), Arc::clone(&is_locked));
        options.admission = Some(Admission::new(move |client| {
            let (record, is_locked) = shared.clone();
            async move {
                let cluster = record.cluster();
                let is_fenced = cluster.refresh_map().await?.is_blocklisted(ClientId(client))
                    || (is_locked.load(Relaxed) && record.holder().await? != Some(cluster.client_id()));
                if is_fenced { Err(Error::denied("another client has taken the mirror over")) } else { Ok(()) }
            }
        }));
        let mount = FileSystem::mount(record.cluster(), &entry.file_system, options).await?;
        let volume = Self { record, admin, mount, objects, is_locked, scanned: RefCell::default() };
        let outcome = Box::pin(work(&volume)).await;
        let mut closed = volume.mount.unmount().await.map_err(Error::from);
        if closed.is_ok() && volume.is_locked.load(Relaxed) {
            closed = volume.record.release().await;
        }
        volume.admin.close().await;
        outcome.and_then(|value| closed.map(|()| value))
    }

    async fn sessions(&self, is_wanted: impl Fn(ClientId) -> bool) -> Result<Vec<SessionInfo>> {
        let sessions = self.admin.status().await?.sessions.into_iter();
        Ok(sessions.filter(|session| is_wanted(ClientId(session.client).root())).collect())
    }

    /// Takes the lock. A command `preempts` a holder that is alive, and a sync does not.
    pub async fn lock(&self, preempts: bool) -> Result<()> {
        let (cluster, deadline) = (self.record.cluster(), Instant::now() + PATIENCE);
        loop {
            let holder = self.record.holder().await?;
            if let Some(holder) = holder.filter(|holder| *holder != cluster.client_id()) {
                let is_connected = self.sessions(|client| client == holder).await?.iter().any(|it| it.is_connected);
                if is_connected && !cluster.refresh_map().await?.is_blocklisted(holder) {
                    if Instant::now() < deadline {
                        poll_pause().await;
                        continue;
                    }
                    if !preempts {
                        return Err(Error::retry(format!("client.{holder} is changing the mirror of {}", self.record)));
                    }
                }
                self.fence(holder).await?;
            }
            match self.record.replace_holder(holder).await {
                Err(error) if error.kind == ErrorKind::Exists => {}
                outcome => return outcome.map(|()| self.is_locked.store(true, Relaxed)),
            }
        }
    }

    /// The eviction of a client that does not reply takes the session timeout.
    async fn fence(&self, holder: ClientId) -> Result<()> {
        self.record.cluster().blocklist(holder).await?;
        let evict = async |session: SessionInfo| match self.admin.evict(session.client).await {
            Err(error) if error.kind == ErrorKind::NotFound => Ok(()),
            outcome => outcome,
        };
        let sessions = self.sessions(|client| client == holder).await?;
        futures::future::try_join_all(sessions.into_iter().map(evict)).await.map(drop)
    }

    /// Fails while a client other than the mirror's job is connected. The job's sessions are short or hold the lock.
    pub async fn check_unmounted(&self) -> Result<()> {
        let (own, deadline) = (self.record.cluster().client_id(), Instant::now() + PATIENCE);
        loop {
            let holder = self.record.holder().await?;
            let others = self.sessions(|client| client != own && Some(client) != holder).await?;
            let Some(SessionInfo { client, entity, .. }) = others.iter().find(|session| session.is_connected) else {
                return Ok(());
            };
            if Instant::now() >= deadline {
                let record = &self.record;
                return Err(Error::exists(format!(
                    "{entity} has {record} mounted as client {client}; unmount it first"
                )));
            }
            poll_pause().await;
        }
    }

    /// The mirror snapshots, oldest first.
    pub async fn snapshots(&self) -> Result<Vec<SnapshotInfo>> {
        let all = self.admin.snapshots().await?.into_iter();
        Ok(all.filter(|snapshot| snapshot.name.starts_with(SNAPSHOT_PREFIX)).collect())
    }

    pub async fn replica(&self) -> Result<Replica> {
        let mut replica = self.record.replica().await?;
        replica.snapshots = self.snapshots().await?.into_iter().map(|snapshot| snapshot.name).collect();
        Ok(replica)
    }

    async fn scan_at(&self, snapshot: u64) -> Result<Tree> {
        let root = InodeId { snapshot, ..self.mount.root() };
        let tree = Tree::scan(&self.mount, root, self.record.entry.subvolume.is_none()).await;
        tree.map_err(|error| error.context(format!("scan {}", self.record)))
    }

    pub async fn scan_live(&self) -> Result<Tree> {
        self.scan_at(InodeId::LIVE).await
    }

    pub async fn scan(&self, snapshot: &SnapshotInfo) -> Result<Rc<Tree>> {
        let known = self.scanned.take().filter(|(number, _)| *number == snapshot.number);
        let tree = match known {
            Some((_, tree)) => tree,
            None => {
                let _preloaded = self.mount.preload(InodeId { snapshot: snapshot.number, ..self.mount.root() }).await?;
                Rc::new(self.scan_at(snapshot.number).await?)
            }
        };
        self.scanned.replace(Some((snapshot.number, Rc::clone(&tree))));
        Ok(tree)
    }

    pub async fn is_empty(&self) -> Result<bool> {
        Ok(self.admin.status().await?.files <= 1)
    }

    /// Compares the files with the newest snapshot. Records and returns whether a client has changed them.
    pub async fn inspect(&self, live: &Tree) -> Result<bool> {
        let is_changed = match self.snapshots().await?.last() {
            Some(newest) => !self.scan(newest).await?.is_same_version(live),
            None => !live.root().entries.is_empty(),
        };
        if is_changed {
            self.record.set(key::CHANGED, "").await?;
        }
        Ok(is_changed)
    }
}
