//! A monitor's life: started, serving, stopped.
//!
//! Owns: the order in which the parts begin and end. What a crash leaves behind: see `data_folder` and `consensus`.

use std::{
    collections::BTreeMap,
    future::Future,
    net::{IpAddr, SocketAddr},
    path::PathBuf,
    pin::Pin,
    sync::Arc,
};

use anyhow::{Context, Result};
use auth::SecretSource;
use map::{ClusterMap, ConfigOption, ConfigSubject, MonitorEntry};
use mon_state::{Founding, Roster, Secrets};
use net::{
    ClientAccess, ClusterKey, Identity, KeyFile,
    control::{ControlClient, ControlServer},
};
use platform::{aligned_interval, random_bytes, random_number};
use telemetry::{
    admin::AdminDesk,
    clock::{boot_clock_now, wall_clock_milliseconds},
};
use tokio::sync::{mpsc, watch};
use types::{BootNonce, ClusterId, EntityKind, EntityName, ErrorKind, MonGroup, MonId, MonUuid, Release};

use crate::{
    Member, MonSettings, admin,
    backups::{Backups, check_not_older},
    calls::Calls,
    consensus::{Alone, Consensus, RaftConsensus, RaftSettings, SharedState, open_store},
    data_folder::{DataFolder, Owner, Seat, random_uuid},
    desk::{Desk, INQUIRIES_MAX},
    generation::{find_successor, superseded},
    host::{Host, ThisHost},
    join::{Departure, check_unfounded, departure, join},
    relocation::follow_addresses,
    service::Service,
    space::{FreeBytes, free_bytes, has_run_out, runs_out, wait_for_room},
};

/// The file in a monitor's data directory that holds the cluster key once it has been rotated.
pub const KEYRING_FILE: &str = "keyring";
/// How often a monitor compares its keyring with the replicated state.
const KEYRING_INTERVAL: std::time::Duration = std::time::Duration::from_millis(500);

/// Runs a monitor until `shutdown` resolves. `serving` is told once where it serves.
///
/// Starting again on the same folder goes on where it ended. One that was made to join waits until the others let it. While
/// its disk is full it takes no part, says so to whoever asks, and goes on when there is room.
///
/// # Errors
/// A folder that cannot be used or belongs to somebody else, an address that is taken, a store that is damaged, a
/// consensus that had to stop, a monitor that was taken out of the quorum.
pub async fn run(
    settings: MonSettings,
    serving: impl FnOnce(SocketAddr),
    shutdown: impl Future<Output = ()>,
) -> Result<()> {
    run_with_backups(settings, Vec::new(), serving, shutdown).await
}

/// Like [`run`], and keeps a current backup named `monitors` in each of these existing directories.
///
/// # Errors
/// Those of [`run`], and the store of a lone monitor that is older than one of the backups.
pub async fn run_with_backups(
    settings: MonSettings,
    backup_directories: Vec<PathBuf>,
    serving: impl FnOnce(SocketAddr),
    shutdown: impl Future<Output = ()>,
) -> Result<()> {
    run_on(settings, backup_directories, serving, shutdown, Arc::new(free_bytes)).await
}

/// The same on a disk of which `free` tells how much is free.
pub(crate) async fn run_on(
    settings: MonSettings,
    backup_directories: Vec<PathBuf>,
    serving: impl FnOnce(SocketAddr),
    shutdown: impl Future<Output = ()>,
    free: FreeBytes,
) -> Result<()> {
    settings.check()?;
    let mut folder = DataFolder::open(&settings)?;
    check_not_older(&settings, &backup_directories, &folder.store())?;
    let own = folder.owner().clone();
    let entity = EntityName::new(EntityKind::Mon, own.name.clone());
    let keys = KeyFile::open(&settings.data.join(KEYRING_FILE), entity.clone(), Some(settings.key.clone().into()))?;
    let identity = Identity { cluster: settings.cluster, entity, nonce: boot_nonce()?, credential: keys.credential() };
    tokio::pin!(shutdown);
    let mut seat = match own.seat {
        Some(seat) => seat,
        None => {
            tracing::info!(name = own.name, "joining the quorum");
            let client = ControlClient::new(identity.clone(), others(&settings, &own));
            let seat = tokio::select! {
                seat = join(&client, &own) => seat?,
                () = &mut shutdown => return Ok(()),
            };
            folder.take_seat(seat)?;
            seat
        }
    };
    let mut serving = Some(serving);
    loop {
        let is_full = has_run_out(&settings.data, &free);
        if !is_full {
            let tell = |address| serving.take().into_iter().for_each(|serving| serving(address));
            let part = Part {
                settings: &settings,
                folder: &mut folder,
                own: &own,
                seat,
                identity: &identity,
                keys: &keys,
                backup_directories: &backup_directories,
            };
            match part.take(tell, shutdown.as_mut(), &free).await? {
                Ended::Asked => return Ok(()),
                Ended::DiskFull => {}
                Ended::Undecided => continue,
                Ended::Retired(reason) => {
                    let error = folder.must_be_replaced(&reason);
                    folder.retire(reason)?;
                    return Err(error.into());
                }
                Ended::Renumbered(next) => {
                    tracing::info!(number = next.id.0, "the monitor was assigned a new rank");
                    folder.take_seat(next)?;
                    seat = next;
                    continue;
                }
            }
        }
        tokio::select! {
            waited = wait_for_room(&settings.data, &free, own.address, &identity) => waited?,
            () = &mut shutdown => return Ok(()),
        }
    }
}

/// Where the others are, by the cluster's file.
fn others(settings: &MonSettings, own: &Owner) -> Vec<SocketAddr> {
    settings.monitors.iter().copied().filter(|address| *address != own.address).collect()
}

/// Why a monitor took part no longer.
enum Ended {
    /// It was told to end.
    Asked,
    /// There is no room on its disk.
    DiskFull,
    /// It goes on under another number.
    Renumbered(Seat),
    /// It takes part again, since nobody can say that it left.
    Undecided,
    /// It must never run as this member again, for this reason.
    Retired(String),
}

/// What a monitor takes part with.
struct Part<'a> {
    settings: &'a MonSettings,
    folder: &'a mut DataFolder,
    own: &'a Owner,
    seat: Seat,
    identity: &'a Identity,
    keys: &'a Arc<KeyFile>,
    backup_directories: &'a [PathBuf],
}

impl Part<'_> {
    /// Takes part until told to end, or until it cannot any more.
    async fn take(
        self,
        serving: impl FnOnce(SocketAddr),
        shutdown: Pin<&mut impl Future<Output = ()>>,
        free: &FreeBytes,
    ) -> Result<Ended> {
        let Self { settings, folder, own, seat, identity, keys, backup_directories } = self;
        let others = others(settings, own);
        // Words of the consensus have a client of their own: they never wait behind a request that is passed on.
        let client: Arc<dyn Calls> = Arc::new(ControlClient::new(identity.clone(), others.clone()));
        let store = open_store(&folder.store()).await.map_err(|error| match error.kind {
            ErrorKind::Damaged => folder.must_be_replaced(&error.message),
            _ => error,
        })?;
        if !own.founds.is_empty() && store.is_empty()? {
            check_unfounded(&*client, own.address, &others).await?;
        }
        let host: Arc<dyn Host> = Arc::new(ThisHost { store: folder.store(), free: Arc::clone(free) });
        let (consensus, shared) = RaftConsensus::start(RaftSettings {
            seat,
            founds_at: (!own.founds.is_empty()).then_some(own.address),
            timing: settings.timing,
            entries_per_snapshot: settings.entries_per_snapshot,
            store,
            host: Arc::clone(&host),
            client: Arc::clone(&client),
        })
        .await?;
        let raft = Arc::new(consensus);
        let consensus: Arc<dyn Consensus> = raft.clone();
        if let Some(reason) = find_successor(&client, &shared, own.address, &others).await {
            consensus.stop().await;
            return Ok(Ended::Retired(reason));
        }
        let until = {
            let (consensus, shared) = (Arc::clone(&consensus), Arc::clone(&shared));
            let (itself, others) = (ControlClient::new(identity.clone(), vec![own.address]), others.clone());
            async move {
                tokio::select! {
                    never = follow_addresses(&raft, &shared, &itself, (seat.id, own), &others) => match never {},
                    () = shutdown => Ok(Ended::Asked),
                    () = runs_out(&settings.data, free) => Ok(Ended::DiskFull),
                    () = consensus.lost_entries() => {
                        Ok(Ended::Retired("its store no longer has log entries that it acknowledged".to_owned()))
                    }
                    reason = superseded(&client, &*consensus, &shared, own.address) => Ok(Ended::Retired(reason)),
                    error = follow_cluster_keys(&shared, keys) => Err(error.into()),
                    Err(error) = follow_gate(&shared, folder) => Err(error.into()),
                    departure = departure(Arc::clone(&consensus), Arc::clone(&client), own, seat) => match departure {
                        Departure::Renumbered(seat) => Ok(Ended::Renumbered(seat)),
                        Departure::Undecided => Ok(Ended::Undecided),
                        Departure::TakenOut => Err(anyhow::anyhow!(
                            "mon.{} was removed from the quorum or replaced; its directory {} can be deleted",
                            own.name,
                            settings.data.display()
                        )),
                    },
                }
            }
        };
        let (identity, key) = (identity.clone(), settings.key.clone());
        let admin = settings.admin.clone();
        let monitor = Monitor {
            id: seat.id,
            address: own.address,
            identity,
            key,
            keys: Some(Arc::clone(keys)),
            others,
            host,
            admin,
            backups: Backups::new(backup_directories, &settings.data),
        };
        let found = |_| founding(own.cluster, seat, own.uuid, &own.founds, wall_clock_milliseconds());
        let ended = serve(monitor, found, consensus, shared, serving, until).await;
        // The disk may have filled faster than anybody looked, and the consensus have stopped for it.
        if ended.is_err() && has_run_out(&settings.data, free) { Ok(Ended::DiskFull) } else { ended }
    }
}

/// Stores rotated cluster keys in the monitor's keyring, until that fails. The state alone is not enough: after a restart it
/// may be outdated until a quorum exists, and a quorum needs the current key.
async fn follow_cluster_keys(shared: &SharedState, keys: &KeyFile) -> types::Error {
    let mut interval = aligned_interval(boot_clock_now(), KEYRING_INTERVAL);
    loop {
        interval.tick().await;
        let agreed = shared.read().cluster_keys();
        if let Err(error) = agreed.and_then(|agreed| keys.adopt_cluster_keys(&agreed)) {
            return error;
        }
    }
}

/// Waits until the upgrade gate is raised, and then locks the first release out of the data directory.
async fn follow_gate(shared: &SharedState, folder: &mut DataFolder) -> types::Result<()> {
    let mut epochs = shared.epoch();
    while !shared.read().map().is_some_and(|map| map.daemons_support(Release::SECOND)) {
        if epochs.changed().await.is_err() {
            return Ok(());
        }
    }
    folder.exclude_first_release()
}

/// Runs the only monitor of a cluster that ends with this call: nothing is kept on any disk. The kernel chooses the port
/// on `listen`. For clusters within one process, which tests make.
///
/// # Errors
/// An address at which it cannot listen.
pub async fn run_in_memory(
    cluster: ClusterId,
    key: ClusterKey,
    listen: IpAddr,
    serving: impl FnOnce(SocketAddr),
    shutdown: impl Future<Output = ()>,
) -> Result<()> {
    run_on_memory(Memory::new(listen)?, cluster, key, serving, shutdown).await
}

/// What a monitor in memory has instead of a disk. Clones share the state.
#[doc(hidden)]
#[derive(Clone)]
pub struct Memory {
    seat: Seat,
    folder: MonUuid,
    address: SocketAddr,
    consensus: Arc<Alone>,
    shared: Arc<SharedState>,
    /// The upgrade gate of the first map.
    pub gate: Release,
}

impl std::fmt::Debug for Memory {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Memory")
    }
}

impl Memory {
    /// The memory of a monitor that has not run yet.
    ///
    /// # Errors
    /// When the kernel has no random bytes.
    pub fn new(listen: IpAddr) -> Result<Self> {
        let (seat, folder) = (Seat { id: MonId(1), group: MonGroup(random_uuid()?) }, MonUuid(random_uuid()?));
        let (consensus, shared) = Alone::start(seat.id);
        let address = SocketAddr::new(listen, 0);
        Ok(Self { seat, folder, address, consensus: Arc::new(consensus), shared, gate: Release::CURRENT })
    }

    /// An independent copy of the present state, for a monitor that listens on `address`.
    #[must_use]
    pub fn copy(&self, address: SocketAddr) -> Self {
        let (consensus, shared) = Alone::resume(self.seat.id, self.shared.read().clone());
        Self { address, consensus: Arc::new(consensus), shared, ..*self }
    }
}

/// [`run_in_memory`] on a state that the caller can copy.
///
/// # Errors
/// An address at which it cannot listen.
#[doc(hidden)]
pub async fn run_on_memory(
    Memory { seat, folder, address, consensus, shared, gate }: Memory,
    cluster: ClusterId,
    key: ClusterKey,
    serving: impl FnOnce(SocketAddr),
    shutdown: impl Future<Output = ()>,
) -> Result<()> {
    let name = "a".to_owned();
    let credential = key.clone().into();
    let identity =
        Identity { cluster, entity: EntityName::new(EntityKind::Mon, name.clone()), nonce: boot_nonce()?, credential };
    let (others, admin) = (Vec::new(), AdminDesk::default());
    // Nothing is kept on its disk, so nobody asks how full that is.
    let host = Arc::new(ThisHost { store: PathBuf::from("/"), free: Arc::new(free_bytes) });
    let monitor =
        Monitor { id: seat.id, address, identity, key, keys: None, others, host, admin, backups: Backups::default() };
    let found = |address| {
        let mut first = founding(cluster, seat, folder, &[Member { name, address }], wall_clock_milliseconds())?;
        first.iter_mut().for_each(|first| first.map.require_osd_release = gate.0);
        Ok(first)
    };
    let until = async {
        shutdown.await;
        Ok(Ended::Asked)
    };
    serve(monitor, found, consensus, shared, serving, until).await.map(drop)
}

/// A monitor as everything above the consensus sees it.
struct Monitor {
    id: MonId,
    /// Where it shall listen.
    address: SocketAddr,
    identity: Identity,
    /// From which the first key of `client.admin` follows, and which hosts get that join.
    key: ClusterKey,
    /// The rotated cluster keys; a monitor in memory has none.
    keys: Option<Arc<KeyFile>>,
    /// Where others were when the cluster's file was written.
    others: Vec<SocketAddr>,
    host: Arc<dyn Host>,
    /// Where it declares what it answers its operator.
    admin: AdminDesk,
    backups: Backups,
}

/// Everything above the consensus. `found` makes what the cluster is founded with, if this monitor does that, from where
/// it listens.
async fn serve(
    monitor: Monitor,
    found: impl FnOnce(SocketAddr) -> Result<Option<Founding>>,
    consensus: Arc<dyn Consensus>,
    shared: Arc<SharedState>,
    serving: impl FnOnce(SocketAddr),
    until: impl Future<Output = Result<Ended>>,
) -> Result<Ended> {
    let Monitor { id, address, identity, key, keys, others, host, admin, backups } = monitor;
    let (name, cluster) = (identity.entity.id.clone(), identity.cluster);
    let (inquiries, heard) = mpsc::channel(INQUIRIES_MAX);
    let client = Arc::new(ControlClient::new(identity.clone(), others));
    let service = Service::new(id, Arc::clone(&consensus), Arc::clone(&shared), inquiries, client);
    let tickets = ControlClient::new(identity.clone(), Vec::new());
    let service = service.with_keys(keys, Arc::new(tickets.for_managers())).with_backups(backups.clone());
    let (stop, stopping) = watch::channel(false);
    let stopped = async move {
        let mut stopping = stopping;
        // The sender is dropped at the latest when this function ends, which is a stop as well.
        let _ = stopping.wait_for(|stop| *stop).await;
    };
    let access = ClientAccess::EntityKeys(Arc::<SharedState>::clone(&shared));
    let server = ControlServer::start(address, identity, access, Arc::new(service), stopped)
        .with_context(|| format!("cannot start mon.{name}"))?;
    tickets.follow([server.local_address()]);
    admin::declare(&admin, (id, name.as_str()), consensus.standing(), &shared, server.visitors());
    let founding = found(server.local_address())?;
    let source = SecretSource::new(random_bytes()?);
    let secrets = Secrets { cluster: key.as_secret(), admin: key.admin_key(), source };
    let desk =
        tokio::spawn(Desk::new(id, founding, secrets, host, Arc::clone(&consensus), Arc::clone(&shared), heard).run());
    let _backup_writers = backups.spawn_writers(&shared);
    let level = tokio::spawn(follow_log_level(shared, name.clone()));
    tracing::info!(
        name,
        number = id.0,
        %cluster,
        address = %server.local_address(),
        version = env!("CARGO_PKG_VERSION"),
        release = Release::CURRENT.0,
        "the monitor is serving"
    );
    serving(server.local_address());
    let mut standing = consensus.standing();
    let ended = tokio::select! {
        ended = until => ended,
        _ = standing.wait_for(|known| known.has_stopped) => {
            Err(anyhow::anyhow!("the consensus of mon.{name} failed; see its log for the cause"))
        }
    };
    stop.send_replace(true);
    consensus.stop().await;
    server.stopped().await?;
    desk.abort();
    level.abort();
    tracing::info!(name, "the monitor stopped serving");
    ended
}

/// Logs as much as the cluster's settings say, now and later.
async fn follow_log_level(shared: Arc<SharedState>, name: String) {
    let subject = ConfigSubject::new(EntityName::new(EntityKind::Mon, name));
    let mut epochs = shared.epoch();
    loop {
        epochs.borrow_and_update();
        let settings = shared.read().map().map(|map| map.map().configuration.effective(&subject)).unwrap_or_default();
        telemetry::logging::follow_level(settings.word(ConfigOption::LogLevel));
        if epochs.changed().await.is_err() {
            return;
        }
    }
}

/// A number for this life of the process.
fn boot_nonce() -> Result<BootNonce> {
    // Zero would mean "any process".
    Ok(BootNonce(random_number()?.max(1)))
}

/// What the monitor with this seat and folder founds the cluster with; nothing when it founds none.
pub(crate) fn founding(
    cluster: ClusterId,
    seat: Seat,
    folder: MonUuid,
    members: &[Member],
    wall_ms: u64,
) -> Result<Option<Founding>> {
    if members.is_empty() {
        return Ok(None);
    }
    let entry = |member: &Member| MonitorEntry { name: member.name.clone(), address: member.address };
    let monitors: BTreeMap<_, _> = (1..).map(MonId).zip(members.iter().map(entry)).collect();
    let map = ClusterMap::first(cluster, monitors, wall_ms)?;
    let roster = Roster::new(seat.group, &map, BTreeMap::from([(seat.id, folder)]));
    Ok(Some(Founding { map, roster }))
}
