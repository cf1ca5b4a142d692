//! A store in a file that grows and shrinks. `crash.rs` runs its crashes on such a file too.

use std::sync::{
    Arc, OnceLock,
    atomic::{AtomicBool, AtomicU64, Ordering},
    mpsc::sync_channel,
};

use types::{DeviceCounts, Error, ErrorKind, Result, StoreOp, Transaction};

use super::{
    super::{
        checkpoint::Scope,
        engine::Engine,
        fsck::FsckDepth,
        replay,
        state::Urgency,
        superblock::{Layout, SUPERBLOCK_OFFSETS, Superblock},
    },
    RING_BYTES,
    device_full::{outcome, write},
    identity, small_memory,
    workload::{compare, object},
};
use crate::{
    device::{AlignedBuffer, BlockDevice, DEVICE_ALIGNMENT, MemoryDevice},
    key_value::MemoryKeyValue,
    memory::MemoryStore,
    object_store::UNIT_BYTES,
};

const MIB: u64 = 1 << 20;
/// The allocation unit of the file system.
const EXTENT_BYTES: u64 = 64 << 10;
/// What the store leaves to the file system.
const KEPT_BYTES: u64 = 640 * MIB;

/// A sparse file on a device in memory. It panics when the store writes to a hole.
///
/// The last block of the device holds the file's length and a bit for each allocated extent, all in one sector. A crash
/// therefore loses unflushed reservations and punches as it loses unflushed writes.
pub(super) struct SparseFile {
    disk: Arc<MemoryDevice>,
    /// The bytes that the file system has for this file.
    room: AtomicU64,
    can_punch: AtomicBool,
    /// Called before and after a reservation, and before a flush.
    observer: OnceLock<Box<dyn Fn() + Send + Sync>>,
}

impl SparseFile {
    pub fn on(disk: &Arc<MemoryDevice>) -> Self {
        let (room, can_punch) = (AtomicU64::new(2 * KEPT_BYTES), AtomicBool::new(true));
        Self { disk: Arc::clone(disk), room, can_punch, observer: OnceLock::new() }
    }

    fn observe(&self) {
        if let Some(observer) = self.observer.get() {
            observer();
        }
    }

    fn inode_offset(&self) -> u64 {
        self.disk.size_bytes() - DEVICE_ALIGNMENT as u64
    }

    fn inode(&self) -> AlignedBuffer {
        let mut inode = AlignedBuffer::zeroed(DEVICE_ALIGNMENT);
        self.disk.read(self.inode_offset(), &mut inode).expect("memory can be read");
        inode
    }

    /// The byte of the inode and the bit in it, for each extent of a range.
    fn bits(offset: u64, length: u64) -> impl Iterator<Item = (usize, u8)> {
        let extents = offset / EXTENT_BYTES..(offset + length).div_ceil(EXTENT_BYTES);
        extents.map(|extent| (8 + extent as usize / 8, 1 << (extent % 8)))
    }

    fn allocated_bytes(&self) -> u64 {
        self.inode()[8..].iter().map(|byte| u64::from(byte.count_ones()) * EXTENT_BYTES).sum()
    }
}

impl BlockDevice for SparseFile {
    fn name(&self) -> String {
        "sparse".to_owned()
    }

    fn size_bytes(&self) -> u64 {
        u64::from_le_bytes(self.inode()[..8].try_into().expect("eight bytes"))
    }

    fn read(&self, offset: u64, buffer: &mut [u8]) -> Result<()> {
        assert!(offset + buffer.len() as u64 <= self.size_bytes(), "a read at {offset} is within the file");
        self.disk.read(offset, buffer)
    }

    fn write(&self, offset: u64, buffer: &[u8]) -> Result<()> {
        let inode = self.inode();
        let is_allocated = Self::bits(offset, buffer.len() as u64).all(|(byte, bit)| inode[byte] & bit != 0);
        assert!(is_allocated, "a write at {offset} is not into a hole");
        self.disk.write(offset, buffer)
    }

    fn flush(&self) -> Result<()> {
        self.observe();
        self.disk.flush()
    }

    fn discard(&self, offset: u64, length: u64) -> Result<()> {
        if !self.can_punch.load(Ordering::Relaxed) || offset + length > self.size_bytes() {
            return Err(Error::closed("cannot punch"));
        }
        let mut inode = self.inode();
        Self::bits(offset, length).for_each(|(byte, bit)| inode[byte] &= !bit);
        self.disk.write(self.inode_offset(), &inode)?;
        self.disk.discard(offset, length)
    }

    fn reserve(&self, offset: u64, length: u64) -> Result<()> {
        self.observe();
        let mut inode = self.inode();
        let new = Self::bits(offset, length).filter(|(byte, bit)| inode[*byte] & bit == 0).count() as u64;
        if offset + length > self.inode_offset() || new * EXTENT_BYTES > self.available_bytes()? {
            return Err(Error::full("no space"));
        }
        Self::bits(offset, length).for_each(|(byte, bit)| inode[byte] |= bit);
        inode[..8].copy_from_slice(&self.size_bytes().max(offset + length).to_le_bytes());
        self.disk.write(self.inode_offset(), &inode).map(|()| self.observe())
    }

    fn available_bytes(&self) -> Result<u64> {
        Ok(self.room.load(Ordering::Relaxed).saturating_sub(self.allocated_bytes()))
    }

    fn counts(&self) -> DeviceCounts {
        self.disk.counts()
    }
}

/// A disk of this size with a growing store in a [`SparseFile`].
pub(super) fn formatted(disk_bytes: usize) -> (MemoryDevice, MemoryKeyValue) {
    let (disk, keys) = (Arc::new(MemoryDevice::new(disk_bytes)), MemoryKeyValue::new());
    let file = SparseFile::on(&disk);
    let layout = replay::reserve_growing(&file, Some(RING_BYTES)).expect("reserve");
    replay::format_layout(&file, &keys, identity(), layout).expect("format");
    (MemoryDevice::with_content(disk.content()), keys)
}

struct Rig {
    file: Arc<SparseFile>,
    keys: Arc<MemoryKeyValue>,
    engine: Engine,
    model: MemoryStore,
}

impl Rig {
    fn new() -> Self {
        let (disk, keys) = formatted(24 << 20);
        let (file, keys) = (Arc::new(SparseFile::on(&Arc::new(disk))), Arc::new(keys));
        let engine = replay::open(Arc::clone(&file) as _, Arc::clone(&keys) as _, small_memory()).expect("open");
        Self { file, keys, engine, model: MemoryStore::new() }
    }

    fn reopen(&mut self) {
        let (file, keys) = (Arc::clone(&self.file), Arc::clone(&self.keys));
        self.engine = replay::open(file, keys, small_memory()).expect("open again");
    }

    /// Commits a transaction, and then does the work of the checkpoint thread.
    fn commit(&self, transaction: Transaction) -> Result<()> {
        outcome(&self.engine, transaction.clone())?;
        self.model.apply(&transaction).expect("the model is large enough");
        let scope = self.engine.checkpoint_scope(&self.engine.state());
        scope.into_iter().for_each(|scope| self.engine.step_checkpoint(scope));
        self.engine.step_resize();
        assert!(!self.engine.state().wants_resize(), "the checkpoint thread can sleep");
        Ok(())
    }

    fn put(&self, numbers: impl IntoIterator<Item = u64>) {
        numbers.into_iter().for_each(|number| self.commit(write(number, 0, 1 << 20)).expect("write"));
    }

    fn remove(&self, numbers: impl IntoIterator<Item = u64>) {
        for number in numbers {
            self.commit(Transaction::of(vec![StoreOp::Remove { object: object(number) }])).expect("remove");
        }
        self.engine.step_checkpoint(Scope::Trim);
        self.engine.step_resize();
    }

    /// The file has its journal, `objects` MiB of data, and at most four times the spare.
    fn check(&self, objects: u64) {
        let allocated = self.file.allocated_bytes();
        assert!(((objects + 1) * MIB..(objects + objects / 4 + 3) * MIB).contains(&allocated), "{allocated}");
        assert_eq!(self.engine.usage().expect("usage").used_bytes / MIB, objects);
        compare(&|read| self.engine.read(read), &self.model, "growing");
        assert_eq!(self.engine.fsck(FsckDepth::Data).expect("fsck").problems, []);
    }
}

#[test]
fn the_file_follows_the_data_and_reuses_its_holes() {
    let mut rig = Rig::new();
    rig.check(0);
    let capacity = rig.engine.usage().expect("usage").total_bytes / MIB;
    rig.put(0..16);
    rig.check(16);
    assert_eq!(rig.engine.usage().expect("usage").total_bytes / MIB, capacity);
    let length = rig.file.size_bytes();
    for offset in SUPERBLOCK_OFFSETS {
        let copy = Superblock::read_copy(&*rig.file, offset).expect("read").expect("valid");
        assert_eq!(copy.layout.device_bytes, length);
    }
    rig.remove((0..16).filter(|number| number % 4 != 0));
    rig.check(4);
    rig.reopen();
    rig.check(4);
    rig.put(20..28);
    assert_eq!(rig.file.size_bytes(), length);
    rig.engine.step_checkpoint(Scope::Trim);
    rig.engine.save_allocation().expect("a clean shutdown");
    rig.reopen();
    rig.check(12);
}

/// A store on a file system with ample room.
fn roomy(is_slow: bool) -> Rig {
    let rig = Rig::new();
    rig.file.room.store(1 << 40, Ordering::Relaxed);
    rig.engine.usage().expect("usage");
    rig.engine.state().pacing.set_slow(is_slow);
    rig
}

#[test]
fn a_slow_device_grows_rarely_and_returns_its_advance_when_space_is_scarce() {
    let (rig, reserved) = (roomy(true), roomy(true));
    assert!(reserved.engine.grow(12 * MIB / UNIT_BYTES, Urgency::Write, u64::MAX));
    let [flushes, least] = [&rig, &reserved].map(|rig| {
        let before = rig.file.counts().flushes;
        rig.put(0..12);
        rig.file.counts().flushes - before
    });
    assert!(flushes <= least + 3 * 3, "{flushes} flushes, and {least} without growth");
    rig.remove(1..12);
    assert!(rig.file.allocated_bytes() > 6 * MIB);
    rig.engine.state().space.note_database_space(400 * MIB);
    rig.engine.step_resize();
    rig.check(1);
}

#[test]
fn a_refused_advance_does_not_make_the_store_full() {
    let [fast, slow] = [false, true].map(|is_slow| {
        let rig = roomy(is_slow);
        let leaves_room = |number: &u64| {
            rig.commit(write(*number, 0, 1 << 20)).is_ok() && rig.engine.usage().expect("usage").total_bytes > 24 * MIB
        };
        (0..30).take_while(leaves_room).count()
    });
    assert!(slow >= fast, "{slow} objects instead of {fast}");
}

#[test]
fn overwrites_do_not_inflate_the_file() {
    let rig = Rig::new();
    rig.put([0; 40]);
    assert!(rig.file.size_bytes() < 8 * MIB, "{}", rig.file.size_bytes());
}

#[test]
fn a_full_file_system_is_a_full_store_and_removals_free_it() {
    let mut rig = Rig::new();
    rig.file.room.store(KEPT_BYTES + 6 * MIB, Ordering::Relaxed);
    rig.put(0..6);
    let usage = rig.engine.usage().expect("usage");
    assert_eq!(usage.used_bytes, usage.total_bytes, "admitted writes fit beyond the capacity");

    rig.file.room.store(0, Ordering::Relaxed);
    assert_eq!(rig.commit(write(6, 0, 2 << 20)).expect_err("no room").kind, ErrorKind::Full);
    rig.reopen();
    rig.remove(0..4);
    rig.file.room.store(KEPT_BYTES + 6 * MIB, Ordering::Relaxed);
    rig.put([6]);
    rig.check(3);
    let usage = rig.engine.usage().expect("usage");
    assert!(usage.used_bytes + MIB < usage.total_bytes, "{usage:?}");
}

#[test]
fn a_store_that_has_lost_capacity_still_admits_the_writes_of_deletions() {
    let rig = Rig::new();
    rig.engine.state().space.set_full_permille(950);
    rig.put(0..6);
    // As on btrfs, where overwriting the journal takes further space.
    rig.file.room.store(KEPT_BYTES - 100 * MIB, Ordering::Relaxed);
    let usage = rig.engine.usage().expect("usage");
    assert_eq!((usage.used_bytes, usage.used_bytes * 1000 / usage.total_bytes), (6 * MIB, 951));
}

#[test]
fn a_store_returns_its_spare_when_its_database_needs_the_space() {
    let rig = Rig::new();
    rig.put(0..18);
    let allocated = rig.file.allocated_bytes();
    rig.engine.state().space.note_database_space(400 * MIB);
    rig.engine.step_resize();
    assert!(rig.file.allocated_bytes() < allocated && !rig.engine.state().wants_resize());
    rig.check(18);
}

#[test]
fn a_file_that_cannot_get_longer_makes_the_store_full() {
    let rig = Rig::new();
    let stored = (0..30).take_while(|number| rig.commit(write(*number, 0, 1 << 20)).is_ok()).count() as u64;
    let usage = rig.engine.usage().expect("usage");
    assert!((20..23).contains(&stored) && usage.total_bytes < 23 * MIB, "{stored} objects, {usage:?}");
    rig.check(stored);
}

#[test]
fn stores_on_one_file_system_share_its_capacity() {
    let rig = Rig::new();
    let alone = rig.engine.usage().expect("usage").total_bytes;
    rig.engine.state().space.set_sharers(4.try_into().expect("not zero"));
    assert!(rig.engine.usage().expect("usage").total_bytes.abs_diff(alone / 4) < MIB);
}

#[test]
fn a_store_keeps_its_capacity_during_a_growth() {
    for sharers in [1, 2] {
        let Rig { file, engine, .. } = Rig::new();
        engine.state().space.set_sharers(sharers.try_into().expect("not zero"));
        let capacity = |engine: &Engine| engine.usage().expect("usage").total_bytes;
        let (before, engine, (sender, during)) = (capacity(&engine), Arc::new(engine), sync_channel(100));
        let observed = Arc::downgrade(&engine);
        let observer = move || sender.try_send(capacity(&observed.upgrade().expect("it is open"))).expect("has room");
        assert!(file.observer.set(Box::new(observer)).is_ok());

        let free = engine.state().space.free_units();
        assert!(engine.grow(8 * MIB / UNIT_BYTES, Urgency::Write, free));
        // The other store of two loses what this one gains.
        let after = before + 8 * MIB - 8 * MIB / u64::from(sharers);
        assert_eq!(during.try_iter().take(3).collect::<Vec<_>>(), [before, before, after]);
        assert!(during.try_iter().chain([capacity(&engine)]).all(|bytes| bytes == after));

        assert!(!engine.grow(32 * MIB / UNIT_BYTES, Urgency::Write, u64::MAX), "the disk is smaller");
        assert!(capacity(&engine) < 16 * MIB, "a refused reservation is no capacity");
    }
}

#[test]
fn without_hole_punching_freed_space_is_reused() {
    let mut rig = Rig::new();
    rig.file.can_punch.store(false, Ordering::Relaxed);
    rig.put(0..8);
    let allocated = rig.file.allocated_bytes();
    rig.remove(0..8);
    rig.file.room.store(0, Ordering::Relaxed);
    rig.reopen();
    rig.put(0..8);
    assert_eq!(rig.file.allocated_bytes(), allocated);
    rig.check(8);
}

#[test]
fn a_growing_store_requires_feature_bit_3() {
    let layout = Layout::plan_growing(Some(RING_BYTES)).expect("a layout").grown_to(2 * MIB);
    let (generation, writes, tail_position, tail_sequence, flushed_through) = (5, 6, 8192, 9, 8);
    let superblock =
        Superblock { identity: identity(), layout, generation, writes, tail_position, tail_sequence, flushed_through };
    let bytes = superblock.encode();
    let word = |at: usize| u64::from_le_bytes(bytes[at..at + 8].try_into().expect("eight bytes"));
    // The required features, and the layout with the three whole granules that fit.
    assert_eq!([16, 104, 112, 120, 128, 136].map(word), [0b1011, 0x1e_0000, 0x2_0000, 0x10_0000, 0x12_0000, 192]);
    assert_eq!(Superblock::decode(&bytes), Ok(Some(superblock)));
}
