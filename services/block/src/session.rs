//! The shared state of one open image: its own client, the cached header, and the changes in flight.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex, atomic::AtomicBool},
    time::Duration,
};

use client::{
    Announcement, ClientId, Error, ErrorCode, ErrorKind, Pool, Result, SnapshotContext, SnapshotId,
    classes::rbd::{Change, Header, HeaderChange},
};
use tokio::{
    runtime::Handle,
    sync::{RwLock, watch},
    task::JoinHandle,
};

use crate::{
    Defaults, OpenOptions,
    cache::WriteCache,
    cache_options,
    features::Disabled,
    gateways::Gateways,
    location::{Location, check_not_lost},
    lock::Event,
    object_locks::ObjectLocks,
    object_map::ObjectMap,
    ownership::Ownership,
    peers::{self, Delegated},
    pool_settings,
    presence::presence_timeout,
    reverts::RecentWrites,
    tasks::locked,
    throttle::Throttle,
    view::View,
    writer::Writer,
};

/// Attempts to load a chain of parents that concurrent flattens keep shortening.
const LOAD_ATTEMPTS: usize = 3;

/// One revision of the header, and what is derived from it.
#[derive(Debug)]
pub(crate) struct State {
    pub header: Header,
    /// The data pool with the image's snapshot context.
    pub data: Pool,
    /// The live image.
    pub head: Arc<View>,
    pub throttle: Arc<Throttle>,
    pub disabled_features: Disabled,
    /// Zero if writes are not cached.
    pub cache_bytes_max: u64,
    /// The registered gateways, without this client.
    pub other_gateways: Vec<ClientId>,
}

#[derive(Debug)]
pub(crate) struct Session {
    pub location: Location,
    /// The image as the holder of its advisory locks sees it: the client that opened the image, provided that a fence of
    /// that client covers this session. Otherwise the session's own client.
    pub locker: Location,
    pub overrides_protection: bool,
    pub is_read_only: bool,
    pub watch_timeout: Duration,
    /// The timeout of the watch on the header.
    pub header_timeout: Duration,
    /// The client's configuration.
    pub defaults: Defaults,
    /// Keeps the monitors from deleting the pools of the image and its ancestors.
    pub announcement: Announcement,
    pub runtime: Handle,
    pub states: watch::Sender<Arc<State>>,
    /// Why the image can no longer be used.
    pub ended: watch::Sender<Option<Error>>,
    pub ownership: Mutex<Ownership>,
    /// Valid while this client owns the lock.
    pub object_map: Mutex<ObjectMap>,
    pub object_locks: ObjectLocks,
    pub recent_writes: RecentWrites,
    pub gateways: Gateways,
    /// Shared by data changes, and held exclusively by changes of the size, the snapshot context or the parent.
    pub quiesce: Arc<RwLock<()>>,
    pub delegated: Mutex<Delegated>,
    pub cache: watch::Sender<WriteCache<Arc<Writer>>>,
    /// Whether the client has shown that it sends flushes.
    pub has_flushed: AtomicBool,
    in_flight: watch::Sender<Changes>,
    /// Serializes refreshes, so that the cached revision never decreases.
    refreshing: tokio::sync::Mutex<()>,
    /// Tells the listener to remove the watch and end.
    pub stop_listening: watch::Sender<bool>,
    listener: tokio::sync::Mutex<Option<JoinHandle<()>>>,
}

#[derive(Debug, Default)]
struct Changes {
    next: u64,
    open: BTreeSet<u64>,
    /// New changes wait for those below this number.
    barrier: u64,
}

/// Marks a change as in flight, for `flush`.
pub(crate) struct InFlight {
    session: Arc<Session>,
    number: u64,
    /// The changes below this number must end first.
    pub barrier: Option<u64>,
}

impl Drop for InFlight {
    fn drop(&mut self) {
        self.session.in_flight.send_if_modified(|changes| changes.open.remove(&self.number));
    }
}

impl State {
    async fn load(
        location: &Location,
        defaults: &Defaults,
        previous: Option<&Self>,
        reuse_parents: bool,
    ) -> Result<Self> {
        let mut attempts = 0;
        loop {
            let (header, stored) = location.read().await?;
            let pool_options = pool_settings::options(&location.pool);
            let limits = defaults.limits.overridden_by(&pool_options).overridden_by(&stored.options);
            // The other writers of a shared image must see a write as soon as it is acknowledged.
            let requested = if header.is_shared() { Some(0) } else { defaults.cache_bytes };
            header.check_ready()?;
            let known = previous.and_then(|previous| previous.head.parent.clone()).filter(|_| reuse_parents);
            let parent = match header.live_parent() {
                None => None,
                Some(_) if known.is_some() => known,
                Some(link) => match View::of_parent(location.cluster(), link, 1).await {
                    Ok(parent) => Some(parent),
                    Err(error) if error.kind == ErrorKind::NotFound && attempts < LOAD_ATTEMPTS => {
                        attempts += 1;
                        continue;
                    }
                    Err(error) => return Err(error.context("open the parent image")),
                },
            };
            let snapshots = header.snapshots.iter().map(|snapshot| snapshot.id);
            let context = SnapshotContext::new(SnapshotId(header.sequence), snapshots)?;
            let data = location.data_pool(&header).await?;
            let head = Arc::new(View::new(location, &header, &data, parent, SnapshotId::HEAD)?);
            let throttle = match previous {
                Some(previous) if previous.throttle.limits == limits => Arc::clone(&previous.throttle),
                _ => Arc::new(Throttle::new(limits)),
            };
            return Ok(Self {
                header,
                data: data.with_snapshot_context(&context),
                head,
                throttle,
                disabled_features: stored.disabled_features,
                cache_bytes_max: cache_options::limit(requested, &pool_options, &stored.options),
                other_gateways: stored
                    .gateways
                    .into_iter()
                    .filter(|id| *id != location.cluster().client_id())
                    .collect(),
            });
        }
    }

    /// The live image for `HEAD`, or else a snapshot.
    pub fn view(&self, at: SnapshotId) -> Result<Arc<View>> {
        if at == SnapshotId::HEAD {
            return Ok(Arc::clone(&self.head));
        }
        let data = self.data.with_snapshot_context(&SnapshotContext::default());
        View::new(&self.head.location, &self.header, &data, self.head.parent.clone(), at).map(Arc::new)
    }
}

impl Session {
    /// Opens an image with a new client id.
    pub async fn open(image: &Location, name: &str, options: &OpenOptions, defaults: &Defaults) -> Result<Arc<Self>> {
        let location = Location::find(&image.cluster().child().await?, &image.image).await?;
        let (is_read_only, long_timeout) =
            (options.read_only || options.snapshot.is_some(), presence_timeout(options.watch_timeout));
        let header_timeout = if is_read_only { long_timeout } else { options.watch_timeout };
        // The watch comes first, so that no change after the read goes unnoticed.
        let watch = match location.header().watch_with_timeout(header_timeout).await {
            Ok(watch) => watch,
            Err(error) if error.kind == ErrorKind::NotFound => return Err(location.missing()),
            Err(error) => return Err(error),
        };
        let load = async {
            let state = State::load(&location, defaults, None, false).await?;
            if !is_read_only {
                check_not_lost(&location.map()).await?;
            }
            Ok((state, if is_read_only { None } else { Some(location.map().watch_with_timeout(long_timeout).await?) }))
        };
        let (state, presence) = match load.await {
            Ok(loaded) => loaded,
            Err(error) => {
                peers::unwatch(watch).await;
                return Err(error);
            }
        };
        let is_child = location.cluster().client_id().root() == image.cluster().client_id();
        let session = Arc::new(Self {
            locker: if is_child { image.clone() } else { location.clone() },
            announcement: location.cluster().announce_image(name, state.head.pools()),
            location,
            watch_timeout: options.watch_timeout,
            defaults: defaults.clone(),
            cache: watch::Sender::new(WriteCache::new(state.head.layout)),
            has_flushed: AtomicBool::new(false),
            is_read_only,
            header_timeout,
            overrides_protection: options.override_write_protection,
            runtime: Handle::current(),
            states: watch::Sender::new(Arc::new(state)),
            ended: watch::Sender::new(None),
            ownership: Mutex::default(),
            object_map: Mutex::default(),
            object_locks: ObjectLocks::default(),
            recent_writes: RecentWrites::default(),
            gateways: Gateways::new(header_timeout),
            quiesce: Arc::default(),
            delegated: Mutex::default(),
            in_flight: watch::Sender::default(),
            refreshing: tokio::sync::Mutex::default(),
            stop_listening: watch::Sender::new(false),
            listener: tokio::sync::Mutex::default(),
        });
        let mut listener = session.listener.lock().await;
        *listener = Some(tokio::spawn(Arc::clone(&session).listen(watch, presence)));
        drop(listener);
        Ok(session)
    }

    /// The cached state.
    pub fn state(&self) -> Arc<State> {
        Arc::clone(&self.states.borrow())
    }

    pub fn check_open(&self) -> Result<()> {
        self.ended.borrow().clone().map_or(Ok(()), Err)
    }

    /// Waits until the image can no longer be used, and returns the reason.
    pub async fn end(&self) -> Error {
        let mut ended = self.ended.subscribe();
        let reason = ended.wait_for(Option::is_some).await.ok().and_then(|reason| reason.clone());
        reason.unwrap_or_else(closed)
    }

    /// Reads the header again.
    pub async fn refresh(&self) -> Result<Arc<State>> {
        self.reload(true).await
    }

    async fn reload(&self, reuse_parents: bool) -> Result<Arc<State>> {
        let _refreshing = self.refreshing.lock().await;
        let state = Arc::new(State::load(&self.location, &self.defaults, Some(&self.state()), reuse_parents).await?);
        // The fence normally reports this first, but an operator can remove a blocklist entry.
        if state.header.owner() != Some(self.location.cluster().client_id())
            && locked(&self.ownership).is_exclusive_owner()
        {
            return Err(Error::coded(ErrorCode::Blocklisted, "another client has broken the image's lock"));
        }
        if state.header.revision < self.state().header.revision {
            // Snapshot ids are issued again, so the cached ones may belong to other snapshots now.
            return Err(Error::not_found("the cluster has returned to an earlier state of the image"));
        }
        self.announcement.set_pools(state.head.pools());
        self.states.send_replace(Arc::clone(&state));
        Ok(state)
    }

    /// Makes a header change that needs no lock, and waits until the other clients have seen it.
    pub async fn change(&self, change: Change) -> Result<Arc<State>> {
        let change = HeaderChange { change, overrides_protection: self.overrides_protection };
        self.location.submit(&change, Some(&self.state().header)).await?;
        self.publish().await
    }

    /// Brings this client and the other clients up to date after a header change.
    pub async fn publish(&self) -> Result<Arc<State>> {
        let state = self.refresh().await?;
        self.location.announce().await;
        Ok(state)
    }

    /// Runs a read of a view. If a snapshot that the read needs has been freed by a concurrent flatten or rollback,
    /// reads again from a fresh view.
    pub async fn with_view<T, F>(&self, at: SnapshotId, read: impl Fn(Arc<View>) -> F) -> Result<T>
    where
        F: Future<Output = Result<T>>,
    {
        let mut view = self.state().view(at)?;
        loop {
            let error = match read(Arc::clone(&view)).await {
                Err(error) if error.kind == ErrorKind::NotFound => error,
                outcome => return outcome,
            };
            let fresh = Box::pin(self.reload(false)).await?.view(at)?;
            if (fresh.at, fresh.ancestors()) == (view.at, view.ancestors()) {
                return Err(error);
            }
            view = fresh;
        }
    }

    pub fn begin_change(self: &Arc<Self>) -> InFlight {
        let (mut number, mut barrier) = (0, None);
        self.in_flight.send_if_modified(|changes| {
            number = changes.next;
            barrier = changes.open.first().filter(|oldest| **oldest < changes.barrier).map(|_| changes.barrier);
            changes.next += 1;
            changes.open.insert(number);
            false
        });
        InFlight { session: Arc::clone(self), number, barrier }
    }

    /// Makes later changes wait for those that are in flight now.
    pub fn set_barrier(&self) {
        self.in_flight.send_modify(|changes| changes.barrier = changes.next);
    }

    /// Waits for the changes that are in flight now.
    pub async fn flush(&self) {
        let next = self.in_flight.borrow().next;
        self.flush_below(next).await;
    }

    pub async fn flush_below(&self, next: u64) {
        let mut changes = self.in_flight.subscribe();
        drop(changes.wait_for(|changes| changes.open.first().is_none_or(|oldest| *oldest >= next)).await);
    }

    /// Passes on the outcome of a write, and abandons the image if this client is fenced or the outcome is unknown.
    pub fn check_write<T>(self: &Arc<Self>, outcome: Result<T>) -> Result<T> {
        if let Err(error) = &outcome
            && (matches!(error.kind, ErrorKind::Retry | ErrorKind::Closed)
                || error.code() == Some(ErrorCode::Blocklisted))
        {
            self.abandon(error);
        }
        outcome
    }

    /// Ends the use of the image without releasing the lock. The watch goes, so that the next owner fences this client.
    pub fn abandon(self: &Arc<Self>, cause: &Error) {
        let error = cause.clone().context("the image must be opened again");
        if self.set_ended(error.clone()) {
            tracing::warn!(image = self.location.image.id, error = %cause, "the open image can no longer be used");
        }
        self.lock_event(Event::Abandon(error));
        self.stop_listening.send_replace(true);
    }

    fn set_ended(&self, reason: Error) -> bool {
        self.ended.send_if_modified(|ended| ended.is_none() && ended.replace(reason).is_none())
    }

    pub async fn close(self: Arc<Self>) -> Result<()> {
        self.set_ended(closed());
        self.flush().await;
        let released = match self.lock_request(Event::Close).await {
            Ok(_) => self.unregister_gateway().await,
            Err(error) => Err(error),
        };
        self.stop_listening.send_replace(true);
        let mut listener = self.listener.lock().await;
        if let Some(listener) = listener.take() {
            listener.await.map_err(|error| Error::internal(format!("the image's listener failed: {error}")))?;
        }
        *locked(&self.delegated) = Delegated::default();
        released
    }
}

fn closed() -> Error {
    Error::closed("the image is closed")
}
