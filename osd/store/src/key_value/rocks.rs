//! RocksDB as the key-value half. Only this module knows it.
//!
//! It runs without its own log (the store's journal is its log) and with one column family, so that one flush puts
//! a prefix of all batches into files named by a synced MANIFEST: the contract of [`super::KeyValue`].

mod cut_manifest;
mod upkeep;

use std::{
    cell::Cell,
    fs,
    ops::ControlFlow,
    path::Path,
    sync::{
        Mutex, MutexGuard,
        atomic::{AtomicBool, Ordering},
    },
};

use bytes::Bytes;
use rocksdb::{
    BlockBasedIndexType, BlockBasedOptions, Cache, DB, DBCompressionType, FlushOptions, LogLevel, LruCacheOptions,
    Options, PerfContext, PerfMetric, ReadOptions, SnapshotWithThreadMode, WriteBatch, WriteOptions,
    statistics::{StatsLevel, Ticker},
};
use types::{CacheCounts, Error, KeyValueCounts, Result};

use self::upkeep::{DeletedRanges, Upkeep, names_of};
use super::{
    KeyChange, KeyValue, KeyValueUsage, KeyValueView, Lookup, MetadataDamage, ReadTier, ScanEnd,
    credit::Credit,
    deletions::{SlowScans, separate_ranges},
    log_check::check_logs,
    pages::PageReader,
    protection::{MANIFEST_RUN_BYTES, Protection},
};

/// A share of the memory budget: cached blocks get three quarters, write buffers one.
const WRITE_BUFFER_SHARE: usize = 4;
/// Of a write buffer, for its bloom filter: some eight bits for each entry of 150 bytes.
const MEMTABLE_BLOOM_RATIO: f64 = 0.01;
/// Range tombstones at which a write buffer is flushed. Overlapping ones cost a read the square of their number.
const RANGE_TOMBSTONES_MAX: u32 = 256;
/// The largest base level, in write buffers: about the size of a full level 0, whose compaction rewrites all of it.
const BASE_LEVEL_BUFFERS: u64 = 2;
/// RocksDB's smallest write buffer.
const BASE_LEVEL_BYTES_MIN: u64 = 64 << 10;
/// The limit for large write buffers, which checkpoints flush before they are full.
const BASE_LEVEL_BYTES_MAX: u64 = 256 << 20;
/// The bytes of the deepest level in one step of a whole compaction. Beside writes, even the smallest step rewrites
/// about this much, because a table of the level above overlaps some ten tables.
const PART_BYTES: u64 = KeyValueUsage::COMPACTION_BYTES / 2;

/// RocksDB in a folder.
pub struct RocksKeyValue {
    db: DB,
    folder: std::path::PathBuf,
    write_options: WriteOptions,
    /// For single keys; made once, since each new object means a lookup.
    get_in_memory: ReadOptions,
    get_from_disk: ReadOptions,
    credit: Credit,
    /// Holds the statistics.
    options: Options,
    protection: Protection,
    keeps_parity: AtomicBool,
    /// Held during a write, so that a range does not change between its listing and its deletion.
    deleted_ranges: Mutex<DeletedRanges>,
    slow_scans: Mutex<SlowScans>,
    upkeep: Mutex<Upkeep>,
}

/// A snapshot whose reads repair the files in which they meet damage.
struct View<'a> {
    snapshot: SnapshotWithThreadMode<'a, DB>,
    keys: &'a RocksKeyValue,
}

/// Whether the folder must or must not hold a database already.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Existing {
    Required,
    Refused,
}

impl RocksKeyValue {
    /// Makes a new database; the folder must not hold one.
    pub fn create(folder: &Path, memory_bytes: usize) -> Result<Self> {
        Self::open_with(folder, memory_bytes, Existing::Refused, Protection::open(folder)?)
    }

    /// Opens the database in the folder.
    pub fn open(folder: &Path, memory_bytes: usize) -> Result<Self> {
        Self::open_checked(folder, memory_bytes, &|_| Ok(false))
    }

    /// Opens the database in the folder to look at it: no content changes, and writes are refused.
    pub fn open_read_only(folder: &Path, memory_bytes: usize) -> Result<Self> {
        Self::inspect(folder, Self::options(memory_bytes, Existing::Required), Protection::read_only(folder))
    }

    /// Opens the database read-only even if tables are missing or unreadable. Reads of their ranges then fail.
    pub(crate) fn open_damaged(folder: &Path, memory_bytes: usize) -> Result<Self> {
        let mut options = Self::options(memory_bytes, Existing::Required);
        options.set_paranoid_checks(false);
        Self::inspect(folder, options, Protection::read_only(folder))
    }

    /// Opens the tables of `directory` read-only, through links and a new MANIFEST in the empty directory `scratch`.
    pub(crate) fn open_without_manifest(directory: &Path, scratch: &Path, memory_bytes: usize) -> Result<Self> {
        let tables = Protection::live_tables(directory)?;
        let keys = Self::open_tables(directory, &tables, scratch, memory_bytes)?;
        if keys.tables()?.len() != tables.len() {
            return Err(Error::damaged("cannot rebuild the MANIFEST: a table is unreadable; replace this OSD"));
        }
        Ok(keys)
    }

    /// Opens the readable tables alone, through the empty directory `scratch`. Their entries may be outdated.
    pub(crate) fn open_readable_tables(
        &self,
        unreadable: &[String],
        scratch: &Path,
        memory_bytes: usize,
    ) -> Result<Self> {
        let mut tables = names_of(&self.tables()?);
        tables.retain(|name| !unreadable.contains(name));
        Self::open_tables(&self.folder, &tables, scratch, memory_bytes)
    }

    /// RocksDB omits a table that it cannot read.
    fn open_tables(directory: &Path, tables: &[String], scratch: &Path, memory_bytes: usize) -> Result<Self> {
        for name in tables {
            fs::hard_link(directory.join(name), scratch.join(name))
                .map_err(|error| Error::closed(format!("link {name} into {}: {error}", scratch.display())))?;
        }
        DB::repair(&Self::options(memory_bytes, Existing::Required), scratch)
            .map_err(|error| failed("rebuild the MANIFEST", &error))?;
        Self::open_read_only(scratch, memory_bytes)
    }

    /// Repairs the files of a closed database from their parity, and returns the names of those that needed it.
    pub(crate) fn repair_files(folder: &Path, memory_bytes: usize) -> Result<Vec<String>> {
        let protection = Protection::open(folder)?;
        protection.repair(&names_of(&Self::open_damaged(folder, memory_bytes)?.tables()?));
        Ok(protection.take_damage().repaired)
    }

    /// The tables that are missing or return I/O errors. Unlike wrong bytes, that may be temporary.
    pub(crate) fn unreadable_tables(&self) -> Result<Vec<String>> {
        let mut names = names_of(&self.tables()?);
        names.retain(|name| {
            let path = self.folder.join(name);
            !PageReader::open(&path).and_then(|reader| reader.read_around_damage()).is_ok_and(|(_, bad)| bad.is_empty())
        });
        Ok(names)
    }

    fn inspect(folder: &Path, options: Options, protection: Protection) -> Result<Self> {
        let db = protection.with_repair(|| {
            check_logs(folder)?;
            DB::open_for_read_only(&options, folder, false)
                .map_err(|error| failed(&format!("open {} read-only", folder.display()), &error))
        })?;
        Ok(Self::of(db, folder, options, protection))
    }

    fn open_with(folder: &Path, memory_bytes: usize, existing: Existing, protection: Protection) -> Result<Self> {
        let options = Self::options(memory_bytes, existing);
        let open = || DB::open(&options, folder).map_err(|error| failed(&format!("open {}", folder.display()), &error));
        let keys = Self::of(protection.with_repair(open)?, folder, options, protection);
        keys.protection.retain(&names_of(&keys.tables()?))?;
        Ok(keys)
    }

    fn keeps_parity(&self) -> bool {
        self.keeps_parity.load(Ordering::Relaxed)
    }

    fn deleted_ranges(&self) -> MutexGuard<'_, DeletedRanges> {
        self.deleted_ranges.lock().expect("no holder of this lock panics")
    }

    fn slow_scans(&self) -> MutexGuard<'_, SlowScans> {
        self.slow_scans.lock().expect("no holder of this lock panics")
    }

    /// A thread that must not wait leaves a failed read, and so its repair, to one that may: it gets `deferred`.
    fn read<T>(&self, tier: ReadTier, deferred: T, mut attempt: impl FnMut() -> Result<T>) -> Result<T> {
        match tier {
            ReadTier::Memory => Ok(attempt().unwrap_or(deferred)),
            ReadTier::Disk => self.protection.with_repair(attempt),
        }
    }

    fn of(db: DB, folder: &Path, options: Options, protection: Protection) -> Self {
        let mut write_options = WriteOptions::new();
        write_options.disable_wal(true);
        Self {
            db,
            folder: folder.to_owned(),
            write_options,
            get_in_memory: read_options(ReadTier::Memory),
            get_from_disk: read_options(ReadTier::Disk),
            credit: Credit::default(),
            options,
            keeps_parity: AtomicBool::new(protection.is_in_use()),
            protection,
            deleted_ranges: Mutex::default(),
            slow_scans: Mutex::default(),
            upkeep: Mutex::default(),
        }
    }

    fn options(memory_bytes: usize, existing: Existing) -> Options {
        let write_buffers = memory_bytes / WRITE_BUFFER_SHARE;
        let mut table = BlockBasedOptions::default();
        let mut cache = LruCacheOptions::default();
        cache.set_capacity(memory_bytes - write_buffers);
        // Four shards instead of 64: few threads read, and older files have whole filters of megabytes, which must fit one shard.
        cache.set_num_shard_bits(2);
        table.set_block_cache(&Cache::new_lru_cache_opts(&cache));
        // Headers and segments have 100 to 500 bytes: 8 KiB blocks hold some twenty, half the index of 4 KiB ones.
        table.set_block_size(8 << 10);
        // New objects look up names that do not exist; ten bits per key answer 99 % of that without the disk.
        table.set_bloom_filter(10.0, false);
        // Index and filters are charged to the cache, so that the budget holds with 10 million objects too.
        table.set_cache_index_and_filter_blocks(true);
        table.set_pin_l0_filter_and_index_blocks_in_cache(true);
        // In partitions, or a lookup that misses its file's filter reads all of it
        // (docs/internals/tuning.md#large-metadata).
        table.set_index_type(BlockBasedIndexType::TwoLevelIndexSearch);
        table.set_partition_filters(true);
        table.set_metadata_block_size(16 << 10);
        table.set_pin_top_level_index_and_filter(true);
        table.set_format_version(5);

        // The `rocksdb` crate has no setter for this option.
        let mut options = Options::default()
            .get_options_from_string(format!("memtable_max_range_deletions={RANGE_TOMBSTONES_MAX}"))
            .expect("RocksDB knows this option");
        options.set_max_compaction_bytes(KeyValueUsage::COMPACTION_BYTES);
        options.set_max_manifest_file_size(MANIFEST_RUN_BYTES);
        options.create_if_missing(existing == Existing::Refused);
        options.set_error_if_exists(existing == Existing::Refused);
        // One family needs no atomic flush; it is set so that a second family later cannot break rule 1 by omission.
        options.set_atomic_flush(true);
        options.set_paranoid_checks(true);
        // The same for what lies in the write buffers, where such a look costs a walk through the whole list otherwise.
        options.set_memtable_whole_key_filtering(true);
        options.set_memtable_prefix_bloom_ratio(MEMTABLE_BLOOM_RATIO);
        // Two buffers: one fills while the other is flushed. The store forces a flush at half a ring anyway.
        options.set_write_buffer_size(write_buffers / 2);
        options.set_max_write_buffer_number(2);
        options.set_block_based_table_factory(&table);
        // Metadata compresses to about half; LZ4 costs less than the I/O it saves.
        options.set_compression_type(DBCompressionType::Lz4);
        options.set_level_compaction_dynamic_level_bytes(true);
        options.set_max_bytes_for_level_base(
            (write_buffers as u64 / 2 * BASE_LEVEL_BUFFERS).clamp(BASE_LEVEL_BYTES_MIN, BASE_LEVEL_BYTES_MAX),
        );
        // One flush and one compaction at a time: several OSDs share a host's cores.
        options.set_max_background_jobs(2);
        // What the journal makes the database flush is small, and each merge writes the level below anew: half as many of
        // them for twice as many files to ask, whose filters answer.
        options.set_level_zero_file_num_compaction_trigger(8);
        // Compactions write in steps instead of one burst that would delay the journal's flushes.
        options.set_bytes_per_sync(1 << 20);
        // Deleting obsolete files happens in the background, not in the thread that ends a scan.
        options.set_avoid_unnecessary_blocking_io(true);
        // A bound on open files per OSD; index blocks of closed tables are read again through the cache.
        options.set_max_open_files(512);
        options.set_keep_log_file_num(2);
        options.set_max_log_file_size(4 << 20);
        options.set_log_level(LogLevel::Warn);
        options.set_stats_dump_period_sec(0);
        // Counters only: hit rates and bytes written cost an addition each, clocks and histograms would cost more.
        options.enable_statistics();
        options.set_statistics_level(StatsLevel::ExceptHistogramOrTimers);
        options
    }

    fn scan_with(
        &self,
        snapshot: &SnapshotWithThreadMode<'_, DB>,
        begin: &[u8],
        end: &[u8],
        tier: ReadTier,
        visit: &mut dyn FnMut(&[u8], &[u8]) -> bool,
    ) -> Result<ScanEnd> {
        if begin >= end {
            return Ok(ScanEnd::Done);
        }
        let mut options = read_options(tier);
        options.set_iterate_upper_bound(end.to_vec());
        let mut iterator = snapshot.raw_iterator_opt(options);
        let (before, mut entries) = (unclaimed_tombstones(), 0);
        iterator.seek(begin);
        let mut flow = ControlFlow::Continue(());
        while flow.is_continue()
            && let Some((key, value)) = iterator.item()
        {
            entries += 1;
            if visit(key, value) {
                iterator.next();
            } else {
                flow = ControlFlow::Break(());
            }
        }
        let tombstones = unclaimed_tombstones() - before;
        CLAIMED_TOMBSTONES.set(CLAIMED_TOMBSTONES.get() + tombstones);
        if SlowScans::is_slow(tombstones, entries) && iterator.status().is_ok() {
            self.slow_scans().add((begin, iterator.key().unwrap_or(end)), tombstones);
        }
        match iterator.status() {
            Ok(()) => Ok(ScanEnd::Done),
            Err(error) if error.kind() == rocksdb::ErrorKind::Incomplete => Ok(ScanEnd::NotInMemory),
            Err(error) => Err(failed("scan", &error)),
        }
    }
}

thread_local! {
    /// The tombstones that this thread's finished scans have passed. A visitor may scan too, which must count once.
    static CLAIMED_TOMBSTONES: Cell<u64> = const { Cell::new(0) };
}

/// The tombstones that this thread has passed outside its finished scans.
fn unclaimed_tombstones() -> u64 {
    PerfContext::default().metric(PerfMetric::InternalDeleteSkippedCount) - CLAIMED_TOMBSTONES.get()
}

fn read_options(tier: ReadTier) -> ReadOptions {
    let mut options = ReadOptions::default();
    if tier == ReadTier::Memory {
        options.set_read_tier(rocksdb::ReadTier::BlockCache);
    }
    options
}

fn looked_up<V: AsRef<[u8]>>(found: std::result::Result<Option<V>, rocksdb::Error>) -> Result<Lookup> {
    match found {
        Ok(Some(value)) => Ok(Lookup::Found(Bytes::copy_from_slice(value.as_ref()))),
        Ok(None) => Ok(Lookup::Absent),
        Err(error) if error.kind() == rocksdb::ErrorKind::Incomplete => Ok(Lookup::NotInMemory),
        Err(error) => Err(failed("read a key", &error)),
    }
}

/// The changes in an order that has the same effect, and in which each finds its place in a write buffer along the way of the one
/// before, which the processor still has in its cache.
fn in_key_order<'a>(changes: &'a [KeyChange<&'a [u8]>]) -> impl Iterator<Item = &'a KeyChange<&'a [u8]>> {
    let with_key = |change: &'a KeyChange<&'a [u8]>| {
        let (KeyChange::Put { key, .. } | KeyChange::Delete { key } | KeyChange::DeleteRange { begin: key, .. }) =
            *change;
        // Most comparisons end with this number, without a look at the key's own memory.
        let mut first = [0; size_of::<u128>()];
        first.iter_mut().zip(key).for_each(|(to, byte)| *to = *byte);
        ((u128::from_be_bytes(first), key), change)
    };
    let mut all: Vec<_> = changes.iter().map(with_key).collect();
    // Nothing passes the removal of a range, and the sort is stable: changes of one key stay in their order.
    for between in all.split_mut(|(_, change)| matches!(change, KeyChange::DeleteRange { .. })) {
        between.sort_by_key(|(key, _)| *key);
    }
    all.into_iter().map(|(_, change)| change)
}

/// At most: its kind, and each part with its length.
fn bytes_in_batch(change: &KeyChange<&[u8]>) -> usize {
    16 + match change {
        KeyChange::Put { key: one, value: other } | KeyChange::DeleteRange { begin: one, end: other } => {
            one.len() + other.len()
        }
        KeyChange::Delete { key } => key.len(),
    }
}

fn failed(doing: &str, error: &rocksdb::Error) -> Error {
    let message = format!("{doing} in the store's database: {error}");
    // RocksDB's C API has no errno. A bad sector or a missing table is damage, unlike a shortage of some resource.
    let text = error.to_string();
    let is_unreadable = text.contains(".sst") && (platform::names_bad_sector(&text) || text.contains("No such file"));
    if error.kind() == rocksdb::ErrorKind::Corruption || is_unreadable {
        Error::damaged(message)
    } else {
        Error::closed(message)
    }
}

impl KeyValue for RocksKeyValue {
    fn get(&self, key: &[u8], tier: ReadTier) -> Result<Lookup> {
        self.read(tier, Lookup::NotInMemory, || {
            if tier == ReadTier::Memory {
                let cached = looked_up(self.db.get_pinned_opt(key, &self.get_in_memory))?;
                if cached != Lookup::NotInMemory || !self.credit.is_left() {
                    return Ok(cached);
                }
            }
            self.credit.meter(|| looked_up(self.db.get_pinned_opt(key, &self.get_from_disk)))
        })
    }

    fn view(&self) -> Box<dyn KeyValueView + '_> {
        Box::new(View { snapshot: self.db.snapshot(), keys: self })
    }

    fn write(&self, changes: &[KeyChange<&[u8]>]) -> Result<()> {
        // Growing would copy megabytes several times, each time to memory that the kernel must clear.
        let mut batch = WriteBatch::with_capacity_bytes(changes.iter().map(bytes_in_batch).sum());
        let mut deleted_ranges = self.deleted_ranges();
        let has_range = changes.iter().any(|change| matches!(change, KeyChange::DeleteRange { .. }));
        let separated = has_range.then(|| separate_ranges(changes));
        if let Some((ranges, _)) = &separated {
            self.delete_ranges(ranges, &mut batch, &mut deleted_ranges);
        }
        for change in in_key_order(separated.as_ref().map_or(changes, |(_, keys)| keys)) {
            match change {
                KeyChange::Put { key, value } => batch.put(key, value),
                KeyChange::Delete { key } => batch.delete(key),
                KeyChange::DeleteRange { begin, end } => batch.delete_range(begin, end),
            }
        }
        self.db
            .write_opt(batch, &self.write_options)
            .map_err(|error| self.protection.repair_for_restart(failed("write a batch", &error)))
    }

    fn flush(&self) -> Result<()> {
        let mut options = FlushOptions::default();
        options.set_wait(true);
        self.db.flush_opt(&options).map_err(|error| self.protection.repair_for_restart(failed("flush", &error)))
    }

    fn compact(&self, from: &[u8]) -> Result<Option<Vec<u8>>> {
        self.compact_part(from, PART_BYTES)
    }

    fn enable_parity(&self) {
        self.keeps_parity.store(true, Ordering::Relaxed);
    }

    fn maintain(&self, sharers: u32) -> Result<()> {
        self.maintain_at(crate::clock::now(), sharers)
    }

    fn take_damage(&self) -> MetadataDamage {
        self.protection.take_damage()
    }

    fn shut_down(&self) {
        self.db.cancel_all_background_work(true);
        if let Err(error) = self.update_parity() {
            tracing::warn!(%error, "the newest files of the database have no parity until the next start");
        }
    }

    fn usage(&self) -> Result<KeyValueUsage> {
        let used_bytes = self.property("rocksdb.total-sst-files-size")?;
        let space = nix::sys::statvfs::statvfs(&self.folder)
            .map_err(|error| Error::closed(format!("measure {}: {error}", self.folder.display())))?;
        Ok(KeyValueUsage { used_bytes, free_bytes: space.blocks_available().saturating_mul(space.fragment_size()) })
    }

    fn counts(&self) -> KeyValueCounts {
        let ticker = |ticker| self.options.get_ticker_count(ticker);
        let property = |name| self.db.property_int_value(name).ok().flatten().unwrap_or(0);
        KeyValueCounts {
            written_bytes: ticker(Ticker::FlushWriteBytes) + ticker(Ticker::CompactWriteBytes),
            cache: CacheCounts { hits: ticker(Ticker::BlockCacheHit), misses: ticker(Ticker::BlockCacheMiss) },
            memory_bytes: property("rocksdb.block-cache-usage") + property("rocksdb.cur-size-all-mem-tables"),
        }
    }
}

impl KeyValueView for View<'_> {
    fn get(&self, key: &[u8], tier: ReadTier) -> Result<Lookup> {
        self.keys.read(tier, Lookup::NotInMemory, || looked_up(self.snapshot.get_pinned_opt(key, read_options(tier))))
    }

    fn scan(
        &self,
        begin: &[u8],
        end: &[u8],
        tier: ReadTier,
        visit: &mut dyn FnMut(&[u8], &[u8]) -> bool,
    ) -> Result<ScanEnd> {
        let mut visited = 0_u64;
        self.keys.read(tier, ScanEnd::NotInMemory, || {
            // After a repair, the snapshot yields the same entries again.
            let mut repeated = 0..visited;
            self.keys.scan_with(&self.snapshot, begin, end, tier, &mut |key, value| {
                if repeated.next().is_some() {
                    return true;
                }
                visited += 1;
                visit(key, value)
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use types::{Seed, SeededRandom};

    use super::*;
    use crate::key_value::{MemoryKeyValue, batch_of};

    #[test]
    fn a_batch_in_key_order_has_the_same_effect() {
        let key = |number: u64| Bytes::from(format!("{}{:16}{number}", number / 4, ""));
        let effect = |changes: &[KeyChange]| {
            let model = MemoryKeyValue::new();
            model.apply(changes);
            model.content()
        };
        tests_kit::for_each_seed(0..200, |Seed(seed)| {
            let mut random = SeededRandom::new(Seed(seed));
            let change = |count: u32| match (random.below(40), random.below(8)) {
                (0, number) => KeyChange::DeleteRange { begin: key(number), end: key(number + 2) },
                (1..10, number) => KeyChange::Delete { key: key(number) },
                (_, number) => KeyChange::Put { key: key(number), value: count.to_string().into() },
            };
            let changes: Vec<KeyChange> = (0..100).map(change).collect();
            let sorted: Vec<KeyChange> = in_key_order(&batch_of(&changes)).map(KeyChange::copied).collect();
            assert_ne!(sorted, changes);
            assert_eq!(effect(&sorted), effect(&changes), "seed {seed}");
        });
    }

    #[test]
    fn compacting_range_by_range_returns_the_space_of_removed_values_and_keeps_the_others() {
        let folder = tempfile::tempdir().unwrap();
        let keys = RocksKeyValue::create(folder.path(), 64 << 20).unwrap();
        let mut random = SeededRandom::new(Seed(1));
        let mut value = || -> Bytes { (0..512).flat_map(|_| random.draw().to_le_bytes()).collect() };
        let values: Vec<(Bytes, Bytes)> = (0..300).map(|number| (format!("{number:03}").into(), value())).collect();
        let write = |changes: Vec<KeyChange>| keys.write(&batch_of(&changes)).unwrap();
        // Each third becomes a file of the deepest level.
        for third in values.chunks(100) {
            write(third.iter().cloned().map(|(key, value)| KeyChange::Put { key, value }).collect());
            keys.db.compact_range::<&[u8], &[u8]>(None, None);
        }
        let (kept, removed): (Vec<_>, Vec<_>) = values.into_iter().partition(|(key, _)| key.ends_with(b"0"));
        for third in removed.chunks(90) {
            write(third.iter().map(|(key, _)| KeyChange::Delete { key: key.clone() }).collect());
            keys.flush().unwrap();
        }
        let before = keys.usage().unwrap().used_bytes;

        let steps =
            std::iter::successors(Some(Vec::new()), |from| keys.compact_part(from, 1).unwrap()).take(10).count();
        assert_eq!(steps, 3);
        let after = keys.usage().unwrap().used_bytes;
        assert!(after < before / 5, "{before} bytes became {after}");
        for (key, value) in kept {
            assert_eq!(keys.get(&key, ReadTier::Disk), Ok(Lookup::Found(value)));
        }
        assert!(removed.iter().all(|(key, _)| keys.get(key, ReadTier::Disk) == Ok(Lookup::Absent)));
    }

    /// Whole filters drove each other out of their shard of the cache: at 9.7 million objects an OSD fell to an eighth of its rate.
    #[test]
    fn a_file_whose_filter_is_larger_than_the_cache_is_not_read_again_and_again() {
        let folder = tempfile::tempdir().expect("a folder");
        let keys = RocksKeyValue::create(folder.path(), 1 << 30).expect("create");
        let put = |number: u32| KeyChange::Put { key: number.to_be_bytes().to_vec().into(), value: Bytes::new() };
        keys.write(&batch_of(&(0..500_000).map(put).collect::<Vec<_>>())).expect("write");
        // Out of level 0, whose filters are pinned.
        keys.db.compact_range::<&[u8], &[u8]>(None, None);
        drop(keys);
        let keys = RocksKeyValue::open(folder.path(), 512 << 10).expect("open");
        let misses = [(); 2].map(|()| {
            assert_eq!(keys.get(&1234u32.to_be_bytes(), ReadTier::Disk), Ok(Lookup::Found(Bytes::new())));
            keys.counts().cache.misses
        });
        assert_eq!(misses[0], misses[1]);
    }
}
