//! A model of the kernel's mapped pages on each host, and programs that store into the same pages.
//!
//! Each actor owns one byte of each page and locks only that byte. It moves from host to host, and never syncs.

use std::{num::NonZeroU64, ops::Range, sync::Arc};

use filesystem::{
    Errno, FileKind, FileSystem, Handle, InodeId, Lock, LockKind, Result, SetAttr,
    kernel::{KernelCache, Route},
};
use futures::{
    FutureExt,
    future::{BoxFuture, ok, try_join_all},
};
use tests_kit::{count, for_each_seed_in_parallel};
use tokio::sync::{Mutex, RwLock};
use types::{Seed, SeededRandom};

use super::{
    ACTORS,
    actor::{Verdict, below},
    faults, mount, run,
    scripted::script,
    world::{HOSTS, World, pause},
};
use crate::harness::{ROOT, create, stat};

const PAGE_BYTES: u32 = 4;
/// Two pages form a run, and the third lies in a hole.
const OFFSETS: [u64; 3] = [0, PAGE_BYTES as u64, 2 * filesystem::OBJECT_BYTES];
const FILE_BYTES: u64 = OFFSETS[2] + PAGE_BYTES as u64;

struct Page {
    bytes: Vec<u8>,
    is_dirty: bool,
}

#[derive(Clone)]
struct Kernel {
    fs: FileSystem,
    id: InodeId,
    handle: Handle,
    pages: Arc<[Mutex<Option<Page>>; OFFSETS.len()]>,
    /// Writes, syncs and truncations exclude each other.
    inode_lock: Arc<Mutex<()>>,
    /// A truncation holds back the dirty pages.
    write_back_lock: Arc<RwLock<()>>,
    /// Whether the front end knows that an invalidation does not wait for [`Self::write_copy_back`].
    knows_of_copies: bool,
}

impl KernelCache for Kernel {
    fn page_bytes(&self) -> u64 {
        PAGE_BYTES.into()
    }

    fn drop_attributes(&self, _: InodeId) -> BoxFuture<'static, bool> {
        async { true }.boxed()
    }

    fn drop_pages(&self, _: InodeId, range: Range<u64>) -> BoxFuture<'static, ()> {
        let kernel = self.clone();
        let drop_all = async move {
            for number in (0..OFFSETS.len()).filter(|&number| range.contains(&OFFSETS[number])) {
                pause(3).await;
                let mut page = kernel.pages[number].lock().await;
                kernel.write_back(number, &mut page).await;
                *page = None;
            }
        };
        tokio::spawn(drop_all).map(drop).boxed()
    }

    /// The file always covers the pages.
    fn raise_size(&self, _: InodeId, _: NonZeroU64) -> BoxFuture<'static, ()> {
        async {}.boxed()
    }

    fn expire_names(&self, _: InodeId, _: Vec<Vec<u8>>) -> BoxFuture<'static, ()> {
        async {}.boxed()
    }

    /// The copies that a truncation has held back arrive meanwhile.
    fn await_all_threads(&self, _: InodeId) -> BoxFuture<'static, ()> {
        pause(1).boxed()
    }

    fn copies_dirty_pages(&self) -> bool {
        self.knows_of_copies
    }
}

impl Kernel {
    async fn attach(fs: FileSystem) -> Result<Self> {
        Self::attach_with(fs, false).await
    }

    async fn attach_with(fs: FileSystem, knows_of_copies: bool) -> Result<Self> {
        let handle = create(&fs, "/f", 0).await?;
        fs.fallocate(handle, 0, 0, FILE_BYTES).await?;
        let id = stat(&fs, "/f").await?.id;
        fs.remember(id, FileKind::File);
        let (pages, inode_lock, write_back_lock) = Default::default();
        let kernel = Self { fs, id, handle, pages, inode_lock, write_back_lock, knows_of_copies };
        kernel.fs.attach_kernel(Arc::new(kernel.clone()))?;
        Ok(kernel)
    }

    /// The next `fsync` reports a failure.
    async fn write_back(&self, number: usize, page: &mut Option<Page>) {
        let Some(page) = page.as_mut().filter(|page| page.is_dirty) else { return };
        page.is_dirty = false;
        let _lock = self.write_back_lock.read().await;
        let data = page.bytes.clone().into();
        drop(self.fs.prepare_and_write(self.handle, (OFFSETS[number], false), &data, Route::WriteBack, ok(())).await);
    }

    /// Writes a page back as Linux does before 6.16: the page is clean and unlocked while its copy is on the way.
    async fn write_copy_back(&self, number: usize) {
        let mut copy = self.pages[number]
            .lock()
            .await
            .as_mut()
            .map(|page| Page { bytes: page.bytes.clone(), is_dirty: std::mem::take(&mut page.is_dirty) });
        self.write_back(number, &mut copy).await;
    }

    /// Returns a byte of a mapped page, and then stores into it.
    async fn access(&self, number: usize, byte: usize, stored: Option<u8>) -> Result<u8> {
        let mut slot = self.pages[number].lock().await;
        if slot.is_none() {
            let bytes = self.fs.read_for_kernel(self.handle, OFFSETS[number], PAGE_BYTES, Route::Cached).await?;
            *slot = Some(Page { bytes: bytes.to_vec(), is_dirty: false });
        }
        let page = slot.as_mut().unwrap();
        let before = page.bytes[byte];
        page.bytes[byte] = stored.unwrap_or(before);
        page.is_dirty |= stored.is_some();
        Ok(before)
    }

    /// A page without content stays locked during a partial write.
    async fn write(&self, number: usize, byte: usize, value: u8) -> Result<()> {
        let _lock = self.inode_lock.lock().await;
        let mut page = self.pages[number].lock().await;
        page.iter_mut().for_each(|page| page.bytes[byte] = value);
        let _locked = page.is_none().then_some(page);
        let offset = OFFSETS[number] + byte as u64;
        self.fs
            .prepare_and_write(self.handle, (offset, false), &vec![value].into(), Route::Cached, ok(()))
            .await
            .map(drop)
    }

    async fn msync(&self) -> Result<()> {
        let _lock = self.inode_lock.lock().await;
        for number in 0..OFFSETS.len() {
            self.write_back(number, &mut *self.pages[number].lock().await).await;
        }
        self.fs.fsync(self.handle).await
    }

    /// Sets each size in turn while the dirty pages are held back.
    async fn resize(&self, sizes: &[u64]) -> Result<()> {
        let _locks = (self.inode_lock.lock().await, self.write_back_lock.write().await);
        let _truncation = self.fs.start_truncation(self.id);
        for &size in sizes {
            self.fs.setattr(self.id, &SetAttr { size: Some(size), ..SetAttr::default() }, None, ROOT).await?;
        }
        Ok(())
    }

    /// Changes the size beyond the last page. The kernel then drops its pages.
    async fn truncate(&self, extra: u64) -> Result<()> {
        self.resize(&[FILE_BYTES + extra]).await?;
        self.drop_pages(self.id, 0..FILE_BYTES).await;
        Ok(())
    }
}

/// A kernel, and the open file through which its programs lock.
type Host = (Kernel, FileSystem, Handle);

/// Returns the actor's last value in each page.
async fn act(hosts: &[Host], actor: usize, mut random: SeededRandom) -> Verdict<[u8; OFFSETS.len()]> {
    let failed = |errno: Errno| format!("actor {actor} got {errno:?}");
    let lock = |kind| Lock { kind, start: actor as u64, end: actor as u64, owner: actor as u64, pid: 0 };
    let mut values = [0; OFFSETS.len()];
    for value in 1..=12 {
        let (kernel, locking, file) = &hosts[below(&mut random, HOSTS)];
        locking.set_lock(*file, lock(LockKind::Write), true).await.map_err(failed)?;
        for (number, expected) in values.iter_mut().enumerate() {
            let stored = random.chance(2, 3).then_some(value);
            let found = kernel.access(number, actor, stored).await.map_err(failed)?;
            if found != *expected {
                return Err(format!("actor {actor} has lost a store: page {number} has {found}, not {expected}"));
            }
            *expected = stored.unwrap_or(found);
        }
        pause(random.below(100)).await;
        match random.below(8) {
            0 => kernel.msync().await.map_err(failed)?,
            1 => {
                let number = below(&mut random, OFFSETS.len());
                values[number] = u8::MAX - value;
                kernel.write(number, actor, values[number]).await.map_err(failed)?;
            }
            2..=4 if actor == 0 => kernel.truncate(random.below(4)).await.map_err(failed)?,
            _ => {}
        }
        locking.set_lock(*file, lock(LockKind::Unlock), false).await.map_err(failed)?;
    }
    Ok(values)
}

/// The planted bug is `locks_apart`: locks use another session than the pages, so an unlock writes nothing back.
async fn scenario(world: &Arc<World>, mut random: SeededRandom, locks_apart: bool) -> Verdict<()> {
    world.start_mds();
    let mut hosts = Vec::new();
    for host in 0..HOSTS {
        let kernel = Kernel::attach(mount(world, host, false).await).await.unwrap();
        let locking = if locks_apart { mount(world, host, false).await } else { kernel.fs.clone() };
        let file = create(&locking, "/f", 0).await.unwrap();
        hosts.push((kernel, locking, file));
    }
    if random.chance(1, 2) {
        tokio::spawn(faults::inject(Arc::clone(world), random.fork(), false));
    }
    let expected = try_join_all((0..ACTORS).map(|actor| act(&hosts, actor, random.fork()))).await?;
    try_join_all(hosts.iter().map(|(kernel, ..)| kernel.msync())).await.map_err(|errno| errno.to_string())?;
    let (kernel, ..) = &hosts[0];
    for (number, offset) in OFFSETS.into_iter().enumerate() {
        let stored = kernel.fs.read(kernel.handle, offset, ACTORS).await.map_err(|errno| errno.to_string())?;
        if !stored.iter().eq(expected.iter().map(|values| &values[number])) {
            return Err(format!("page {number} has lost a store: it has {:?} of {expected:?}", &stored[..]));
        }
    }
    Ok(())
}

#[test]
fn hosts_that_store_into_the_same_pages_lose_no_store() {
    for_each_seed_in_parallel(0..count(30, 3000), |seed| {
        run(seed, None, async |world, random| scenario(world, random, false).await).unwrap();
    });
}

#[test]
fn finds_an_unlock_that_writes_nothing_back() {
    let simulate = |seed| run(Seed(seed), None, async |world, random| scenario(world, random, true).await);
    assert!((0..10).any(|seed| simulate(seed).is_err_and(|violation| violation.contains("lost a store"))));
}

#[test]
fn the_lock_of_another_file_passes_on_stores() {
    for closes in [false, true] {
        script(false, async |_, one, other| {
            let kernels = [Kernel::attach(one).await?, Kernel::attach(other).await?];
            kernels[1].access(0, 0, None).await?;
            for count in 0..6 {
                let kernel = &kernels[usize::from(count % 2)];
                let file = create(&kernel.fs, "/lock", 0).await?;
                kernel.fs.flock(file, LockKind::Write, 1, true).await?;
                assert_eq!(kernel.access(0, 0, Some(count + 1)).await?, count);
                match closes {
                    true => kernel.fs.close(file).await?,
                    false => kernel.fs.flock(file, LockKind::Unlock, 1, false).await?,
                }
                pause(200).await;
            }
            Ok(())
        });
    }
}

#[test]
fn the_lock_files_of_a_sole_client_drop_its_pages_only_at_the_limit() {
    script(false, async |_, one, _| {
        let kernel = Kernel::attach(one).await?;
        kernel.access(0, 0, Some(1)).await?;
        for number in 0..=128 {
            assert!(kernel.pages[0].lock().await.is_some(), "{number}");
            let file = create(&kernel.fs, &format!("/lock{number}"), 0).await?;
            kernel.fs.flock(file, LockKind::Write, 1, false).await?;
            kernel.fs.close(file).await?;
            pause(100).await;
        }
        pause(1000).await;
        assert!(kernel.pages[0].lock().await.is_none());
        Ok(())
    });
}

#[test]
fn the_second_of_two_truncations_reports_that_its_dirty_pages_are_lost() {
    script(false, async |_, one, other| {
        let kernels = [Kernel::attach(one).await?, Kernel::attach(other).await?];
        for (byte, kernel) in kernels.iter().enumerate() {
            kernel.access(0, byte, Some(1)).await?;
        }
        futures::try_join!(kernels[0].resize(&[FILE_BYTES + 1]), kernels[1].resize(&[FILE_BYTES + 2]))?;
        let synced = [kernels[0].msync().await, kernels[1].msync().await];
        let stored = kernels[0].fs.read(kernels[0].handle, 0, 2).await?;
        let outcomes = [([Ok(()), Err(Errno::EIO)], [1, 0]), ([Err(Errno::EIO), Ok(())], [0, 1])];
        assert!(outcomes.contains(&(synced, [stored[0], stored[1]])), "{synced:?} {stored:?}");
        Ok(())
    });
}

#[test]
fn a_truncation_removes_capabilities_and_keeps_the_dirty_pages_of_both_hosts() {
    const NAME: &[u8] = b"security.capability";
    script(false, async |_, one, other| {
        let truncating = Kernel::attach(one).await?;
        let storing = Kernel::attach(other).await?;
        storing.fs.set_xattr(storing.id, NAME, b"capabilities", 0, ROOT).await?;
        truncating.access(0, 0, Some(1)).await?;
        storing.access(0, 1, Some(2)).await?;
        truncating.resize(&[FILE_BYTES + 1]).await?;
        futures::try_join!(truncating.msync(), storing.msync())?;
        assert_eq!(storing.fs.read(storing.handle, 0, 2).await?, [1, 2][..]);
        assert_eq!(storing.fs.get_xattr(storing.id, NAME, ROOT).await, Err(Errno::ENODATA));
        Ok(())
    });
}

#[test]
fn the_copy_of_a_page_that_a_truncation_holds_back_overwrites_no_store() {
    for (knows_of_copies, synced, stored) in [(true, Ok(()), [1, 2]), (false, Err(Errno::EIO), [0, 2])] {
        script(false, async |_, one, other| {
            let truncating = Kernel::attach_with(one, knows_of_copies).await?;
            let storing = Kernel::attach(other).await?;
            truncating.access(0, 0, Some(1)).await?;
            storing.access(0, 1, Some(2)).await?;
            futures::try_join!(truncating.resize(&[FILE_BYTES + 1]), truncating.write_copy_back(0).map(Ok))?;
            assert_eq!((truncating.msync().await, storing.msync().await), (synced, Ok(())));
            assert_eq!(storing.fs.read(storing.handle, 0, 2).await?, stored[..]);
            Ok(())
        });
    }
}

#[test]
fn a_page_that_arrives_after_its_lease_is_written_if_no_other_host_has_written() {
    script(false, async |_, one, other| {
        let kernel = Kernel::attach(one).await?;
        kernel.access(0, 0, Some(1)).await?;
        let held_back = kernel.write_back_lock.write().await;
        let recall = async {
            other.setattr(kernel.id, &SetAttr { mode: Some(0o600), ..SetAttr::default() }, None, ROOT).await?;
            drop(held_back);
            Ok::<_, Errno>(())
        };
        futures::try_join!(kernel.write_copy_back(0).map(Ok), recall)?;
        kernel.msync().await?;
        assert_eq!(kernel.fs.read(kernel.handle, 0, 1).await?, [1][..]);
        Ok(())
    });
}

/// The front end syncs an `O_DSYNC` write before it replies.
#[test]
fn a_synchronous_direct_write_reports_a_failed_flush() {
    script(false, async |world, one, _| {
        let kernel = Kernel::attach_with(one, true).await?;
        kernel.access(0, 0, None).await?;
        let _sent =
            kernel.fs.prepare_and_write(kernel.handle, (0, false), &vec![1].into(), Route::Direct, ok(())).await?;
        world.lock().is_full = true;
        assert_eq!(kernel.fs.fsync(kernel.handle).await, Err(Errno::ENOSPC));
        Ok(())
    });
}

#[test]
fn a_store_beyond_a_truncation_stays_lost_when_the_file_grows_again() {
    script(false, async |_, one, other| {
        let (truncating, storing) = (Kernel::attach(one).await?, Kernel::attach(other).await?);
        truncating.access(0, 0, Some(1)).await?;
        storing.access(0, 1, Some(2)).await?;
        storing.access(2, 0, Some(3)).await?;
        truncating.resize(&[OFFSETS[1], FILE_BYTES]).await?;
        storing.msync().await?;
        assert_eq!((storing.access(0, 1, None).await?, storing.access(2, 0, None).await?), (2, 0));
        Ok(())
    });
}

#[test]
fn an_unmount_waits_for_collected_stores() {
    script(false, async |world, one, other| {
        let (leaving, slow) = (Kernel::attach(one).await?, Kernel::attach(other).await?);
        let third = mount(world, 2, false).await;
        leaving.access(0, 0, Some(1)).await?;
        slow.access(0, 1, Some(2)).await?;
        let held_back = slow.write_back_lock.write().await;
        let changes = SetAttr { mode: Some(0o600), ..SetAttr::default() };
        let recall = third.setattr(slow.id, &changes, None, ROOT);
        let unmount = async {
            pause(500).await;
            leaving.fs.unmount().await
        };
        let resume = async {
            pause(1000).await;
            drop(held_back);
            Ok(())
        };
        futures::try_join!(recall, unmount, resume)?;
        assert_eq!(slow.fs.read(slow.handle, 0, 2).await?, [1, 2][..]);
        Ok(())
    });
}
