//! The life of an OSD process: open the store, read what it holds, serve, say farewell.

use std::{net::SocketAddr, rc::Rc, sync::Arc};

use anyhow::{Context, Result, anyhow, bail};
use auth::Service;
use net::{
    ClientAccess, Identity, ServiceTickets,
    control::ControlClient,
    data::{AdmissionLimits, Listener, Offload},
};
use osd_pg::{PgConfig, ScrubConfig};
use osd_state::{Osd, OsdConfig};
use platform::random_number;
use store::{DiskStore, ObjectStore};
use telemetry::clock::boot_clock_now;
use tokio::sync::{mpsc, oneshot};
use types::{BootNonce, EntityName, OsdUuid};
use wire::ControlRequest;

use crate::{
    admin::{self, Window},
    boot_hold::BootHold,
    cluster_network::ClusterPort,
    file_system::{count_sharers, follow_sharers},
    last_floors::wait_for_floors,
    monitors::Monitors,
    network_stack,
    peers::Peers,
    ports::bind_first_free,
    run_settings::RunSettings,
    salvage::replicas::prepare_start,
    sessions::Sessions,
    settings::{DeviceSettings, FreeSpace, device_path, metadata_path},
    space::report_space,
    stored::read_stored,
    transfer_threads::TransferThreads,
    worker::{Door, EVENTS_MAX, Worker, WorkerEvent},
};

/// A number that tells this life of an OSD's process from all others.
pub fn draw_nonce() -> Result<BootNonce> {
    Ok(BootNonce(random_number()?))
}

impl RunSettings {
    /// Runs an OSD until `shutdown` ends, then notifies the monitors and closes the store. Returns early, with the reason,
    /// when going on would be unsafe. `serving` is called once, with the address, when sessions are accepted. Must run on
    /// a [`tokio::runtime::LocalRuntime`]: the worker owns everything on one thread.
    pub async fn run(
        self,
        device: DeviceSettings,
        serving: impl FnOnce(SocketAddr),
        shutdown: impl Future<Output = ()>,
    ) -> Result<()> {
        let path = device_path(&device.data);
        // The database opens files by their paths, and a link to the directory may be on a disk that fails.
        let resolved = device.data.canonicalize().unwrap_or_else(|_| device.data.clone());
        let (store, found) = DiskStore::open(&path, &metadata_path(&resolved), &device.store)
            .with_context(|| format!("open {}", path.display()))?;
        if found.osd != self.id || found.cluster != self.cluster {
            bail!(
                "{} belongs to osd.{} of cluster {}, not to osd.{} of cluster {}",
                path.display(),
                found.osd,
                found.cluster,
                self.id,
                self.cluster
            );
        }
        // Each transaction of a placement group builds on the one before: one that were left out would leave a hole.
        store.stop_at_refusal();
        store.defragment_on_read();
        if device.free_space == FreeSpace::Discarded {
            store.discard_free_space();
        }
        store.share_file_system(count_sharers(&device.data));
        let store = Arc::new(store);
        let admission = AdmissionLimits::within(device.store.memory_bytes / 2);
        let hold = BootHold::of(&device.data);
        let threads = TransferThreads::start()?;
        let network = NetworkOptions { admission, offload: threads.offload() };
        tokio::select! {
            ended = serve(self, (store.clone(), hold), found.osd_uuid, network, serving, shutdown) => ended,
            never = follow_sharers(device.data, store) => match never {},
        }
    }
}

/// Like [`RunSettings::run`], over an open store that holds what this OSD left in it, on any current-thread runtime.
/// A future that is dropped is a process that was killed.
pub async fn run_over(
    settings: impl Into<RunSettings>,
    store: Arc<dyn ObjectStore>,
    uuid: OsdUuid,
    serving: impl FnOnce(SocketAddr),
    shutdown: impl Future<Output = ()>,
) -> Result<()> {
    tokio::task::LocalSet::new()
        .run_until(serve(
            settings.into(),
            (store, BootHold::default()),
            uuid,
            NetworkOptions::default(),
            serving,
            shutdown,
        ))
        .await
}

#[derive(Default)]
struct NetworkOptions {
    admission: AdmissionLimits,
    offload: Option<Offload>,
}

async fn serve(
    settings: RunSettings,
    (store, hold): (Arc<dyn ObjectStore>, BootHold),
    uuid: OsdUuid,
    NetworkOptions { admission, offload }: NetworkOptions,
    serving: impl FnOnce(SocketAddr),
    shutdown: impl Future<Output = ()>,
) -> Result<()> {
    let (nonce, credential, ports) = (settings.nonce, settings.credential, settings.ports);
    let identity = Identity { cluster: settings.cluster, entity: EntityName::osd(settings.id), nonce, credential };
    let tickets = ServiceTickets::new(Service::Osd);
    let access = ClientAccess::Tickets(tickets.clone());
    let mut listener = bind_first_free(settings.listen, &ports, |address| {
        Listener::bind_with(address, identity.clone(), access.clone(), admission)
    })?;
    if settings.local_socket
        && let Err(error) = listener.listen_beside()
    {
        tracing::warn!(%error, "cannot listen on the local socket; local peers will use TCP");
    }
    let (address, visitors) = (listener.local_address(), listener.visitors());
    let door = Door { visitors: visitors.clone(), encryption: listener.encryption() };
    let total_bytes = store.usage()?.total_bytes;
    let mut pg = PgConfig { shard_memory: crate::shard_memory::POOLED, ..PgConfig::new(settings.id) };
    if let Some(max) = settings.results_max {
        (pg.log_entries_max, pg.log_entries_min, pg.requests_remembered_max) = (max, max.div_ceil(2), max);
    }
    let mut config = OsdConfig::new(
        settings.id,
        uuid,
        nonce,
        settings.host.clone(),
        address,
        total_bytes,
        PgConfig { scrub: ScrubConfig { wall_ms_at_zero: wall_ms_at_zero(), ..ScrubConfig::default() }, ..pg },
    );
    config.network_stack = network_stack::own();
    let control = ControlClient::new(identity.clone(), settings.monitors.clone());
    prepare_start(store.as_ref(), &control).await?;
    let stored = read_stored(store.as_ref())?;
    let mut actions = Vec::new();
    let machine = Osd::open(config, stored, boot_clock_now(), &mut actions)?;
    tracing::info!(osd = %settings.id, %address, pgs = machine.pgs().count(), "serving");

    let (events, inbox) = mpsc::channel(EVENTS_MAX);
    let monitors = Monitors::new(control, identity.clone(), events.clone(), hold);
    let sessions = Sessions::new(identity.credential.clone(), tickets.clone(), listener.encryption(), events.clone())
        .with_offload(offload);
    sessions.activity.declare(&settings.admin);
    let peers = Peers::new(Rc::new(identity.towards_osds(tickets.clone())), sessions.clone());
    let cluster_port = ClusterPort::new(listener.template(), ports, sessions.clone());
    let cluster_port = tokio::task::spawn_local(cluster_port.run(settings.id, nonce, monitors.clone()));
    let accepting = tokio::task::spawn_local(sessions.accept(listener));
    let worker = Worker::new(machine, actions, store.clone(), peers, monitors.clone(), events, door);
    if let Some(map) = worker.machine.map() {
        monitors.note_map(map);
    }
    admin::declare(
        &settings.admin,
        Window::new(worker.completions.clone()),
        (visitors, store.clone(), Arc::clone(&monitors.reports)),
        settings.cluster,
        uuid,
    );
    serving(address);
    let subscribing = tokio::task::spawn_local(monitors.clone().subscribe());
    let renewing = tokio::task::spawn_local(monitors.clone().renew_ticket_keys(tickets));
    let clock =
        tokio::task::spawn_local(monitors.clock.clone().follow(settings.id, settings.host.clone(), monitors.maps()));
    let window = Window::new(worker.completions.clone());
    let measuring = tokio::task::spawn_local(report_space(settings.id, store.clone(), window, monitors.clone()));
    let window = Window::new(worker.completions.clone());
    let shutdown = async {
        shutdown.await;
        monitors.note_stopping();
        wait_for_floors(&window).await;
    };
    let (worker, outcome) = run_as_task(worker, inbox, shutdown).await;
    measuring.abort();
    accepting.abort();
    if outcome.is_ok() && worker.machine.is_booted() {
        monitors.farewell(ControlRequest::Farewell { osd: settings.id, nonce }).await;
    }
    cluster_port.abort();
    subscribing.abort();
    renewing.abort();
    clock.abort();
    let closed = tokio::task::spawn_blocking(move || store.close()).await.map_err(|error| anyhow!("close: {error}"))?;
    outcome?;
    closed.map_err(|error| anyhow!("close the store: {error}"))
}

/// Runs the worker beside the tasks of its sessions. Outside of them it would get their messages only after another system call that
/// looks at all sockets.
async fn run_as_task(
    mut worker: Worker,
    inbox: mpsc::Receiver<WorkerEvent>,
    shutdown: impl Future<Output = ()>,
) -> (Worker, Result<()>) {
    let (stop, stopped) = oneshot::channel::<()>();
    let mut running = tokio::task::spawn_local(async move {
        let outcome = worker.run(inbox, async { _ = stopped.await }).await;
        (worker, outcome)
    });
    let ended = tokio::select! {
        ended = &mut running => ended,
        () = shutdown => {
            drop(stop);
            running.await
        }
    };
    // Nobody aborts it.
    ended.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()))
}

/// What the wall clock showed when the machine's clock was at zero.
fn wall_ms_at_zero() -> u64 {
    let since_zero = boot_clock_now().as_nanoseconds() / 1_000_000;
    telemetry::clock::wall_clock_milliseconds().saturating_sub(since_zero)
}
