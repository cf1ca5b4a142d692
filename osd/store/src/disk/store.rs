//! [`DiskStore`]: an engine, its threads, and the ways to make, open, look at and end it.

use std::{
    fs::File,
    io::Read,
    num::NonZeroU32,
    os::unix::fs::FileTypeExt,
    path::Path,
    sync::{Arc, Condvar, Mutex, MutexGuard},
    thread::JoinHandle,
    time::Duration,
};

use bytes::Bytes;
use types::{
    Cursor, Error, ObjectId, Release, Result, StoreCounts, StoreRead, StoreReadResult, StoreUsage, Transaction,
};

use super::{
    backlog::REPLAY_UNITS_MAX,
    checkpoint::Scope,
    engine::Engine,
    external_journal,
    fsck::{self, FsckDepth, FsckReport, HearProgress, Problem, RepairMode},
    replay::{self, EngineMemory},
    state::{Change, State},
    superblock::{Identity, Layout, SUPERBLOCK_BYTES, SUPERBLOCK_OFFSETS, Superblock},
    warm::warm_reads,
};
use crate::{
    clock::now,
    device::{AlignedBuffer, BlockDevice, DEVICE_ALIGNMENT, DeviceProfile, open_device},
    key_value::{KeyValue, KeyValueUsage, MetadataDamage, RocksKeyValue},
    object_store::{CommitCallback, ConfigChanges, ObjectStore, SpaceSample, TryRead},
    turn::Then,
};

/// How long an idle store waits before it makes its journal's end certain. Long enough that a client's next write
/// does it instead, short enough that a power failure right after a write is the only case left. Up to twice as long
/// where callers write groups themselves.
const IDLE_BEFORE_CERTAIN: Duration = Duration::from_millis(200);
/// Time without new object data after which the journal has what waits brought to its place, and gives its memory back. The kernel
/// clears whatever is taken anew, which holds up the next write for milliseconds on some machines, so a pause of a moment is no
/// reason.
const IDLE_BEFORE_REST: Duration = Duration::from_secs(10);
/// Time for which a process with a store keeps the memory of large payloads that nobody uses. Large writes come in bursts, and in a
/// virtual machine each huge page that is taken anew may cost milliseconds (docs/internals/tuning.md#payload-buffers).
const PAYLOAD_MEMORY_KEPT_FOR: Duration = Duration::from_secs(600);

/// How long a durable record waits for others before it is carried out; until then it is answered from memory. A batch costs
/// the database less than as many batches, and of the changes to one key only the last one counts.
const BEFORE_APPLY: Duration = Duration::from_secs(1);

/// Lookups that the disk gets at once for transactions that wait. RocksDB needs a thread for each.
const PREFETCH_THREADS: usize = 8;

/// Memory of one OSD's store unless told otherwise.
const MEMORY_BYTES_DEFAULT: usize = 1 << 30;
/// The least that works at all.
const MEMORY_BYTES_MIN: usize = 16 << 20;

/// How a store is made and run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StoreOptions {
    /// Bytes of memory for everything: three eighths for the database, a quarter each for headers and segments with their filter, and
    /// for units that wait to be written back, an eighth for data that was read. The allocation map takes its memory
    /// from the caches.
    pub memory_bytes: usize,
    /// Bytes of the journal ring, when a store is made; without a number a sixteenth of the device, at most 256 MiB.
    pub journal_bytes: Option<u64>,
}

impl Default for StoreOptions {
    fn default() -> Self {
        Self { memory_bytes: MEMORY_BYTES_DEFAULT, journal_bytes: None }
    }
}

impl StoreOptions {
    /// Refuses options with which a store cannot run.
    pub fn checked(&self) -> Result<Self> {
        if self.memory_bytes < MEMORY_BYTES_MIN {
            return Err(Error::invalid(format!(
                "a store needs at least {MEMORY_BYTES_MIN} bytes of memory; {} are given",
                self.memory_bytes
            )));
        }
        Ok(*self)
    }

    pub(super) fn database_memory_bytes(&self) -> usize {
        self.memory_bytes / 8 * 3
    }

    pub(crate) fn engine_memory(&self) -> EngineMemory {
        let filter_bytes = self.memory_bytes / 32;
        EngineMemory {
            cache_bytes: self.memory_bytes / 4 - filter_bytes,
            filter_bytes,
            data_bytes: self.memory_bytes / 8,
            write_back_bytes: self.memory_bytes / 4,
            apply_batch_bytes: self.memory_bytes / 128,
            replay_units_max: REPLAY_UNITS_MAX,
        }
    }
}

/// The choices that are fixed when a store is formatted. By default, it takes its whole device and has its journal there.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct StoreKind {
    is_growing: bool,
    has_external_journal: bool,
}

impl StoreKind {
    /// Lets an existing file grow and shrink with the data. The journal then has 128 MiB by default.
    #[must_use]
    pub fn growing(self, is_growing: bool) -> Self {
        Self { is_growing, ..self }
    }

    /// Keeps the journal beside the database, on a faster device than the data. A growing store needs release 6 for that.
    #[must_use]
    pub fn external_journal(self, has_external_journal: bool) -> Self {
        Self { has_external_journal, ..self }
    }

    /// Whether the store's file grows.
    pub fn is_growing(self) -> bool {
        self.is_growing
    }
}

/// What a superblock tells of a store, without opening it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StoreInfo {
    /// Whose it is.
    pub identity: Identity,
    /// How often it was opened.
    pub generation: u64,
    /// Bytes of the device when it was formatted.
    pub device_bytes: u64,
    /// What the system says of the device now.
    pub profile: DeviceProfile,
    /// Bytes of the journal ring.
    pub journal_bytes: u64,
    /// Bytes of the data area.
    pub data_bytes: u64,
    /// The first record the journal still has to tell.
    pub journal_sequence: u64,
}

/// The store on a device with a database folder beside it.
pub struct DiskStore {
    engine: Arc<Engine>,
    threads: Mutex<Vec<JoinHandle<()>>>,
}

impl DiskStore {
    /// Makes an empty store. Refuses a device that holds one, and a directory that holds a database.
    pub fn format_as(
        device: &Path,
        db: &Path,
        identity: Identity,
        options: &StoreOptions,
        kind: StoreKind,
    ) -> Result<()> {
        if kind.is_growing && !device.is_file() {
            return Err(Error::invalid(format!("invalid device {}: expected a regular file", device.display())));
        }
        let (device, keys) = Self::open_unformatted(device, db, options)?;
        let layout = match kind.is_growing {
            true => replay::reserve_growing(&*device, options.journal_bytes)?,
            false => Layout::plan(device.size_bytes(), options.journal_bytes)?,
        };
        if !kind.has_external_journal {
            return replay::format_layout(&*device, &keys, identity, layout);
        }
        external_journal::format(&*device, &*external_journal::create_file(db, &layout)?, &keys, identity, layout)
    }

    /// Calls [`Self::format_as`] with the default kind.
    pub fn format(device: &Path, db: &Path, identity: Identity, options: &StoreOptions) -> Result<()> {
        Self::format_as(device, db, identity, options, StoreKind::default())
    }

    /// Calls [`Self::format_as`] with [`StoreKind::external_journal`].
    pub fn format_with_external_journal(
        device: &Path,
        db: &Path,
        identity: Identity,
        options: &StoreOptions,
    ) -> Result<()> {
        Self::format_as(device, db, identity, options, StoreKind::default().external_journal(true))
    }

    /// Calls [`Self::format_as`] with [`StoreKind::growing`].
    pub fn format_growing(file: &Path, db: &Path, identity: Identity, options: &StoreOptions) -> Result<()> {
        Self::format_as(file, db, identity, options, StoreKind::default().growing(true))
    }

    fn open_unformatted(
        device: &Path,
        db: &Path,
        options: &StoreOptions,
    ) -> Result<(Arc<dyn BlockDevice>, RocksKeyValue)> {
        let options = options.checked()?;
        let (device, _) = open_device(device)?;
        match Superblock::read(&*device) {
            Err(error) if error.kind == types::ErrorKind::NotFound => {}
            Ok(found) => {
                return Err(Error::exists(format!(
                    "device {} holds the store of osd.{} of cluster {}; wipe it first if its data is not needed",
                    device.name(),
                    found.identity.osd,
                    found.identity.cluster
                )));
            }
            Err(error) => return Err(error),
        }
        Ok((device, RocksKeyValue::create(db, options.database_memory_bytes())?))
    }

    /// Makes an empty store on these halves, whatever they hold.
    pub fn format_parts(
        device: &dyn BlockDevice,
        keys: &dyn KeyValue,
        identity: Identity,
        options: &StoreOptions,
    ) -> Result<()> {
        replay::format(device, keys, identity, options.checked()?.journal_bytes)
    }

    /// Makes a device hold no store any more. Its data is as lost as the store's.
    pub fn wipe(device: &Path) -> Result<()> {
        let (device, _) = open_device(device)?;
        let zeroes = AlignedBuffer::zeroed(DEVICE_ALIGNMENT);
        for offset in SUPERBLOCK_OFFSETS {
            device.write(offset, &zeroes)?;
        }
        device.flush()
    }

    /// The identity and generation in a device's superblock, or `None` if the device holds no store. It opens the device
    /// read-only and takes no lock, so the store may be open elsewhere.
    pub fn label(device: &Path) -> Result<Option<(Identity, u64)>> {
        let failed = |error: std::io::Error| Error::closed(format!("read device {}: {error}", device.display()));
        let kind = std::fs::metadata(device).map_err(failed)?.file_type();
        if !kind.is_file() && !kind.is_block_device() {
            return Err(Error::invalid(format!("{} is neither a block device nor a file", device.display())));
        }
        let mut start = Vec::new();
        let length = SUPERBLOCK_OFFSETS[1] + SUPERBLOCK_BYTES as u64;
        File::open(device).and_then(|file| file.take(length).read_to_end(&mut start)).map_err(failed)?;
        let mut copies = Vec::new();
        for offset in SUPERBLOCK_OFFSETS {
            let bytes = usize::try_from(offset).ok().and_then(|offset| start.get(offset..));
            copies.extend(Superblock::decode(bytes.unwrap_or_default())?);
        }
        Ok(copies.into_iter().max_by_key(|copy| copy.writes).map(|newest| (newest.identity, newest.generation)))
    }

    /// What the device says of the store on it. Locks the device: the store must not be open.
    pub fn info(device: &Path) -> Result<StoreInfo> {
        let (device, profile) = open_device(device)?;
        let superblock = Superblock::read(&*device)?;
        Ok(StoreInfo {
            profile,
            identity: superblock.identity,
            generation: superblock.generation,
            device_bytes: superblock.layout.device_bytes,
            journal_bytes: superblock.layout.ring_bytes,
            data_bytes: superblock.layout.data_units * crate::object_store::UNIT_BYTES,
            journal_sequence: superblock.tail_sequence,
        })
    }

    /// Opens a store, replaying its journal. From then on the process keeps the memory of large payloads for minutes.
    pub fn open(device: &Path, db: &Path, options: &StoreOptions) -> Result<(Self, Identity)> {
        let options = options.checked()?;
        let (device, DeviceProfile { block_bytes, write_cache }) = open_device(device)?;
        tracing::info!(device = device.name(), block_bytes, %write_cache, "the store's device");
        super::replacement::settle(db)?;
        // The device first: it says in words what is wrong when the two do not belong together.
        let device = external_journal::attach_file(device, db)?;
        buffers::keep_unused_for(PAYLOAD_MEMORY_KEPT_FOR);
        let open_keys = || open_database(&*device, db, &options).map(Arc::new);
        let keys = open_keys()?;
        match Self::start(Arc::clone(&device), Arc::clone(&keys) as _, &options) {
            // A compaction that meets damage during the replay fails the database until it is reopened.
            Err(error) if !keys.take_damage().repaired.is_empty() => {
                tracing::warn!(%error, "opening the repaired database again");
                drop(keys);
                Self::start(Arc::clone(&device), open_keys()?, &options)
            }
            started => started,
        }
    }

    /// Opens a store on these halves.
    pub fn open_parts(
        device: Arc<dyn BlockDevice>,
        keys: Arc<dyn KeyValue>,
        options: &StoreOptions,
    ) -> Result<(Self, Identity)> {
        if Superblock::read(&*device)?.layout.has_external_journal {
            return Err(Error::invalid(format!(
                "the store on {} has an external journal; open it by its paths",
                device.name()
            )));
        }
        Self::start(device, keys, options)
    }

    fn start(
        device: Arc<dyn BlockDevice>,
        keys: Arc<dyn KeyValue>,
        options: &StoreOptions,
    ) -> Result<(Self, Identity)> {
        let engine = Arc::new(replay::open(device, keys, options.checked()?.engine_memory())?);
        let identity = engine.identity;
        let store = Self { engine: Arc::clone(&engine), threads: Mutex::new(Vec::new()) };
        let bodies = [
            ("store-prepare", run_prepare as ThreadBody),
            ("store-journal", run_journal),
            ("store-apply", run_apply),
            ("store-trim", run_checkpoint),
        ];
        let prefetchers = [("store-prefetch", run_prefetch as ThreadBody); PREFETCH_THREADS];
        for (name, body) in bodies.into_iter().chain(prefetchers) {
            let engine = Arc::clone(&engine);
            let thread = std::thread::Builder::new()
                .name(name.to_owned())
                .spawn(move || body(&engine))
                .map_err(|error| Error::internal(format!("start the thread {name}: {error}")))?;
            store.threads().push(thread);
        }
        Ok((store, identity))
    }

    /// From now on the first transaction that is refused, for whatever reason, stops the store: everything behind it is
    /// refused with kind `Closed`, so that what is stored is a prefix of what was submitted. For users whose
    /// transactions build on each other; they must know by [`ObjectStore::usage`] in time that there is no room. In
    /// return data may use what is otherwise kept back from it.
    pub fn stop_at_refusal(&self) {
        self.engine.stop_at_refusal();
    }

    /// From now on the device is told which space is free (discard, trim), in batches with each checkpoint. For flash
    /// and thin devices; a file gives the space back to its file system, which may then be short of it later. A growing
    /// store returns its free space anyway.
    pub fn discard_free_space(&self) {
        self.engine.state().space.set_discards(!self.engine.layout.is_growing);
    }

    /// From now on a [`StoreRead::Stored`], such as that of a deep scrub, rewrites the fragmented ranges that it reads.
    pub fn defragment_on_scrub(&self) {
        self.engine.state().defragmentation.is_enabled = true;
    }

    /// Enables [`Self::defragment_on_scrub`], and extends it to each read of a head object that takes many device reads.
    pub fn defragment_on_read(&self) {
        self.defragment_on_scrub();
        self.engine.state().defragmentation.is_for_clients = true;
    }

    /// Makes a growing store count only its share of the file system's free space as capacity. `stores` includes it.
    pub fn share_file_system(&self, stores: NonZeroU32) {
        self.engine.state().space.set_sharers(stores);
    }

    /// Checks the store against itself. Nothing should be submitted meanwhile.
    pub fn fsck(&self, depth: FsckDepth) -> Result<FsckReport> {
        self.engine.fsck(depth)
    }

    /// Checks a store that is not open, and puts right what `mode` says. Without a repair nothing is written.
    pub fn fsck_offline(
        device: &Path,
        db: &Path,
        options: &StoreOptions,
        (depth, mode): (FsckDepth, RepairMode),
        hear: &mut HearProgress<'_>,
    ) -> Result<FsckReport> {
        let options = options.checked()?;
        let device_path = device;
        let (device, _) = open_device(device)?;
        if mode == RepairMode::Apply {
            super::replacement::settle(db)?;
        }
        let device = external_journal::attach_file(device, db)?;
        let keys = match mode {
            RepairMode::Apply => open_database(&*device, db, &options)?,
            RepairMode::Never | RepairMode::DryRun => {
                RocksKeyValue::open_read_only(db, options.database_memory_bytes())?
            }
        };
        let mut report = fsck::repair(&*device, &keys, depth, mode, hear)?;
        if mode == RepairMode::Apply {
            // The opening has written a new MANIFEST, which needs its parity.
            keys.shut_down();
        }
        drop((device, keys));
        let spoiled = |problem: &Problem| matches!(problem, Problem::Superblock { .. });
        if mode == RepairMode::Apply
            && report.problems.iter().any(spoiled)
            && !report.problems.iter().any(|problem| matches!(problem, Problem::Unreadable(_)))
        {
            // Opening writes both superblocks.
            Self::open(device_path, db, &options)?.0.close()?;
            report.repairs.push("rewrote both superblocks".to_owned());
            report.problems.retain(|problem| !spoiled(problem));
            report.problem_count -= 1;
        }
        Ok(report)
    }

    fn sharers(&self) -> u32 {
        self.engine.state().space.sharers()
    }

    fn threads(&self) -> MutexGuard<'_, Vec<JoinHandle<()>>> {
        self.threads.lock().expect("no holder of this lock panics")
    }

    /// Makes the threads end; what is not durable is told so.
    fn stop(&self, reason: Error) {
        let waiting = {
            let mut state = self.engine.state();
            let refusal = state.refusal.get_or_insert(reason).clone();
            self.engine.notify_all();
            (state.take_waiting(), refusal)
        };
        for done in waiting.0 {
            done(Err(waiting.1.clone()));
        }
        for thread in std::mem::take(&mut *self.threads()) {
            if thread.join().is_err() {
                tracing::error!("a thread of the store has panicked");
            }
        }
    }
}

fn open_database(device: &dyn BlockDevice, db: &Path, options: &StoreOptions) -> Result<RocksKeyValue> {
    let superblock = Superblock::read(device)?;
    RocksKeyValue::open_checked(db, options.database_memory_bytes(), &|keys| replay::is_outdated(&superblock, keys))
}

impl Drop for DiskStore {
    /// Without `close` this is like a crash of the process: what is durable stays, the journal is replayed later.
    fn drop(&mut self) {
        self.stop(Error::closed("the store was dropped"));
    }
}

impl ObjectStore for DiskStore {
    fn submit(&self, transaction: Transaction, done: CommitCallback) {
        self.engine.submit(Change::Objects(transaction), done);
    }

    fn submit_together(&self, transactions: Vec<(Transaction, CommitCallback)>, then: Then) {
        self.engine.submit_together(transactions, then);
    }

    fn read(&self, read: &StoreRead) -> Result<StoreReadResult> {
        self.engine.read(read)
    }

    fn read_in_disk_order(&self, reads: &[StoreRead]) -> Vec<Result<StoreReadResult>> {
        self.engine.read_in_disk_order(reads)
    }

    fn try_read(&self, read: &StoreRead) -> TryRead {
        self.engine.try_read(read)
    }

    fn expect_reads(&self, reads: &mut dyn Iterator<Item = &StoreRead>) {
        warm_reads(&self.engine.state(), reads);
    }

    fn usage(&self) -> Result<StoreUsage> {
        self.engine.check_open()?;
        self.engine.usage()
    }

    fn measure(&self, begin: &Cursor, end: &Cursor) -> Result<Option<SpaceSample>> {
        self.engine.check_open()?;
        super::space::measure(&*self.engine.keys.view(), begin, end).map(Some)
    }

    fn compact(&self, from: &[u8]) -> Result<Option<Vec<u8>>> {
        self.engine.check_open()?;
        let KeyValueUsage { used_bytes, free_bytes } = self.engine.keys.usage()?;
        let needed = KeyValueUsage::needed_to_compact(used_bytes, self.sharers());
        if free_bytes < needed {
            return Err(Error::full(format!("its file system has {free_bytes} bytes free: expected {needed}")));
        }
        self.engine.keys.compact(from)
    }

    fn maintain(&self, release: Release) -> Result<()> {
        self.engine.check_open()?;
        {
            let mut state = self.engine.state();
            state.shares_segments = release >= Release::SIXTH;
            state.caches.expire_clones(now());
            state.fit_caches();
        }
        if release >= Release::SIXTH {
            self.engine.device.allow_further_files();
            self.engine.keys.enable_parity();
            self.engine.begin_allocation_log()?;
        }
        self.engine.keys.maintain(self.sharers())
    }

    fn take_metadata_damage(&self) -> MetadataDamage {
        self.engine.keys.take_damage()
    }

    fn set_full_ratio(&self, permille: u32) {
        self.engine.state().space.set_full_permille(permille);
    }

    fn take_damaged(&self) -> Vec<ObjectId> {
        std::mem::take(&mut self.engine.state().damaged)
    }

    fn counts(&self) -> StoreCounts {
        self.engine.counts()
    }

    fn submit_config(&self, changes: ConfigChanges, done: CommitCallback) {
        self.engine.submit_config(changes, done);
    }

    fn read_config(&self, key: &[u8]) -> Result<Option<Bytes>> {
        self.engine.read_config(key)
    }

    fn list_config(&self, prefix: &[u8]) -> Result<Vec<(Vec<u8>, Bytes)>> {
        self.engine.list_config(prefix)
    }

    fn settle(&self) -> Result<()> {
        self.engine.settle()
    }

    fn close(&self) -> Result<()> {
        let engine = &self.engine;
        {
            let mut state = engine.state();
            if let Some(refusal) = &state.refusal {
                return Err(refusal.clone());
            }
            state.intake.close();
        }
        drop(engine.wait_prepared());
        while engine.step_journal() {}
        engine.step_checkpoint(Scope::Trim);
        engine.step_resize();
        let result = engine.check_open().and_then(|()| engine.save_allocation());
        self.stop(Error::closed("the store is closed; open it again"));
        engine.keys.shut_down();
        result
    }
}

/// What a thread of the store does until the store refuses everything.
type ThreadBody = fn(&Engine);

/// Runs `step` whenever there is work, until the store refuses everything.
fn run(engine: &Engine, signal: &Condvar, has_work: impl Fn(&mut State) -> bool, mut step: impl FnMut()) {
    loop {
        {
            let mut state = engine.state();
            while state.refusal.is_none() && !has_work(&mut state) {
                state = signal.wait(state).expect("a panic under the state's lock is a broken invariant");
            }
            if state.refusal.is_some() {
                return;
            }
        }
        step();
    }
}

fn run_prepare(engine: &Engine) {
    let has_work = |state: &mut State| state.intake.has_work();
    run(engine, &engine.signals.prepare, has_work, || {
        engine.step_prepare();
    });
}

fn run_prefetch(engine: &Engine) {
    let has_work = |state: &mut State| state.intake.has_prefetches();
    run(engine, &engine.signals.prefetch, has_work, || {
        engine.step_prefetch();
    });
}

/// A batch is carried out when it is large, or when its oldest record has waited for a moment.
fn run_apply(engine: &Engine) {
    let is_enough = |state: &State| state.refusal.is_some() || state.journal.apply_bytes() >= engine.apply_batch_bytes;
    run(
        engine,
        &engine.signals.apply,
        |state| state.journal.has_records_to_apply(),
        || {
            let waited =
                engine.signals.apply.wait_timeout_while(engine.state(), BEFORE_APPLY, |state| !is_enough(state));
            drop(waited.expect("a panic under the state's lock is a broken invariant"));
            engine.step_apply();
        },
    );
}

fn run_checkpoint(engine: &Engine) {
    run(
        engine,
        &engine.signals.checkpoint,
        |state| {
            state.write_back.set_thread_woken(false);
            engine.wants_checkpoint(state)
        },
        || {
            let scope = engine.checkpoint_scope(&engine.state());
            if let Some(scope) = scope {
                engine.step_checkpoint(scope);
            }
            engine.step_resize();
        },
    );
}

fn run_journal(engine: &Engine) {
    // Waits for a group to grow are shorter than the 50 microseconds by which the kernel rounds timers up.
    if let Err(error) = nix::sys::prctl::set_timerslack(1) {
        tracing::debug!(%error, "timers of the journal stay coarse");
    }
    let mut is_at_rest = false;
    while let Some(work) = next_journal_work(engine, is_at_rest) {
        is_at_rest = match work {
            JournalWork::Group => {
                engine.step_journal();
                engine.pace_commits();
                false
            }
            JournalWork::Certain => {
                engine.step_certain();
                false
            }
            JournalWork::Rest => engine.step_rest(),
        };
    }
}

/// What the journal's thread does next.
enum JournalWork {
    Group,
    Certain,
    Rest,
}

/// Waits for a group: as long as its pace says for those that are likely to come, and without an end for the first.
fn next_journal_work(engine: &Engine, is_at_rest: bool) -> Option<JournalWork> {
    let mut state = engine.state();
    let pace = state.pacing.take_pace();
    if pace.records > 1 {
        state = sleep_until_queued(engine, state, pace.records, pace.patience);
    }
    loop {
        if state.refusal.is_some() {
            return None;
        }
        if state.journal.ready_count() > 0 {
            return Some(JournalWork::Group);
        }
        let groups = state.journal.group_count();
        let (wait, otherwise) = if !state.journal.is_certain() {
            (IDLE_BEFORE_CERTAIN, Some(JournalWork::Certain))
        } else {
            state.pacing.begin_rest();
            let quiet = state.pacing.quiet_time();
            if is_at_rest {
                (Duration::MAX, None)
            } else {
                // Bringing it there takes a while, too.
                (IDLE_BEFORE_REST.saturating_sub(quiet).max(IDLE_BEFORE_CERTAIN), Some(JournalWork::Rest))
            }
        };
        state = sleep_until_queued(engine, state, 1, wait);
        // Others may have written groups meanwhile, on threads of their own.
        let is_idle = state.journal.queued().is_empty() && state.journal.group_count() == groups;
        if otherwise.is_some() && is_idle && state.refusal.is_none() {
            return otherwise;
        }
    }
}

/// Sleeps until so many records are queued, at most for so long, or until a group ends its rest.
fn sleep_until_queued<'a>(
    engine: &'a Engine,
    state: MutexGuard<'a, State>,
    records: usize,
    wait: Duration,
) -> MutexGuard<'a, State> {
    let rests = state.pacing.rests();
    let too_few = |state: &mut State| {
        // Anew after each wake-up: another thread may have written the records that it was for.
        state.pacing.sleep_until(records);
        state.refusal.is_none() && state.journal.ready_count() < records && state.pacing.rests() == rests
    };
    let (mut state, _) = engine
        .signals
        .journal
        .wait_timeout_while(state, wait, too_few)
        .expect("a panic under the state's lock is a broken invariant");
    state.pacing.note_awake();
    state
}

#[cfg(test)]
mod tests {
    use super::{
        super::tests::{formatted, open},
        *,
    };

    /// The thread went back to sleep without asking to be woken, so the next commit waited until its timer rang.
    #[test]
    fn the_journal_is_woken_again_when_another_thread_has_written_its_group() {
        let (device, keys) = formatted(8 << 20);
        let engine = open(&Arc::new(device), &Arc::new(keys)).expect("open");
        let end = now() + Duration::from_secs(10);
        let falls_asleep = || {
            while !engine.state().pacing.is_asleep() && now() < end {
                std::thread::yield_now();
            }
            now() < end
        };
        std::thread::scope(|scope| {
            scope.spawn(|| drop(sleep_until_queued(&engine, engine.state(), 1, Duration::from_secs(10))));
            assert!(falls_asleep());
            assert!(engine.state().pacing.take_wake_up(1));
            engine.signals.journal.notify_one();
            assert!(falls_asleep(), "it asks to be woken");
            engine.submit_config(Vec::new(), Box::new(drop));
        });
    }
}
