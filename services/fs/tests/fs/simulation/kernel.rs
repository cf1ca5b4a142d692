//! A model of the kernel's caches on each host, with its page and directory locks, and a workload that uses them.
//!
//! Each actor owns one page of a shared file and one name, and moves from host to host, so it knows every result.

use std::{
    collections::BTreeMap,
    num::NonZeroU64,
    ops::Range,
    sync::{Arc, Mutex},
};

use filesystem::{
    Errno, FileKind, FileSystem, Handle, InodeId, Result, SetAttr,
    kernel::{KernelCache, Route},
};
use futures::{
    FutureExt,
    future::{BoxFuture, ok, try_join_all},
};
use tokio::{sync, time::Instant};
use types::SeededRandom;

use super::{
    ACTORS, STEPS,
    actor::{Verdict, below},
    faults, mount,
    scripted::script,
    world::{HOSTS, World, pause},
};
use crate::harness::{ROOT, create, mkdir, stat};

/// Each page is in an object of its own, so that write-backs meet holes.
const STRIDE: u64 = 2 * filesystem::OBJECT_BYTES;
const PAGE_BYTES: u32 = 4;

/// The planted bug: an invalidation that never reaches the kernel.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Missed {
    Attributes,
    Names,
    Pages,
}

/// The first byte of a page, and whether the page is dirty.
type Page = Option<(u8, bool)>;
/// Values with the end of their validity.
type Expiring<K, V> = Arc<Mutex<BTreeMap<K, (V, Instant)>>>;

fn valid<K: Ord, V: Copy>(cache: &Expiring<K, V>, key: &K) -> Option<V> {
    cache.lock().unwrap().get(key).filter(|entry| Instant::now() < entry.1).map(|entry| entry.0)
}

#[derive(Clone)]
struct Kernel {
    fs: FileSystem,
    handle: Handle,
    missed: Option<Missed>,
    pages: Arc<[sync::Mutex<Page>; ACTORS]>,
    modes: Expiring<InodeId, u32>,
    names: Expiring<InodeId, Option<InodeId>>,
    /// One lock stands for those of all directories.
    directory_lock: Arc<sync::Mutex<()>>,
    /// A truncation excludes the writes and holds back the dirty pages.
    file_lock: Arc<sync::RwLock<()>>,
    write_back_lock: Arc<sync::RwLock<()>>,
    /// Shared by the threads that have received a name and have not stored it.
    woken: Arc<sync::RwLock<()>>,
}

impl KernelCache for Kernel {
    fn page_bytes(&self) -> u64 {
        PAGE_BYTES.into()
    }

    fn drop_attributes(&self, id: InodeId) -> BoxFuture<'static, bool> {
        let modes = Arc::clone(&self.modes);
        self.notice(Missed::Attributes, async move { modes.lock().unwrap().remove(&id) }).map(|()| true).boxed()
    }

    fn drop_pages(&self, _: InodeId, range: Range<u64>) -> BoxFuture<'static, ()> {
        let kernel = self.clone();
        self.notice(Missed::Pages, async move {
            for number in (0..ACTORS).filter(|&number| range.contains(&(number as u64 * STRIDE))) {
                kernel.drop_page(number).await.unwrap();
            }
        })
    }

    /// The file always covers the actors' pages, so only the delay of this notice matters.
    fn raise_size(&self, _: InodeId, _: NonZeroU64) -> BoxFuture<'static, ()> {
        pause(15).boxed()
    }

    fn expire_names(&self, directory: InodeId, _: Vec<Vec<u8>>) -> BoxFuture<'static, ()> {
        let kernel = self.clone();
        self.notice(Missed::Names, async move {
            let _lock = kernel.directory_lock.lock().await;
            kernel.names.lock().unwrap().remove(&directory)
        })
    }

    fn await_replies(&self, _: InodeId) -> BoxFuture<'static, ()> {
        Arc::clone(&self.woken).write_owned().map(drop).boxed()
    }
}

impl Kernel {
    async fn attach(fs: FileSystem, missed: Option<Missed>) -> Result<Self> {
        let handle = create(&fs, "/file", 0).await?;
        fs.write(handle, ACTORS as u64 * STRIDE, &[0]).await?;
        fs.remember(stat(&fs, "/file").await?.id, FileKind::File);
        let (pages, modes, names, directory_lock, file_lock, write_back_lock, woken) = Default::default();
        let kernel =
            Self { fs, handle, missed, pages, modes, names, directory_lock, file_lock, write_back_lock, woken };
        kernel.fs.attach_kernel(Arc::new(kernel.clone()))?;
        Ok(kernel)
    }

    /// A notice is slower than a round trip to the MDS, so a lease that does not wait for it is found.
    fn notice(&self, kind: Missed, effect: impl Future + Send + 'static) -> BoxFuture<'static, ()> {
        let is_delivered = self.missed != Some(kind);
        let deliver = async move {
            pause(15).await;
            if is_delivered {
                effect.await;
            }
        };
        tokio::spawn(deliver).map(drop).boxed()
    }

    async fn drop_page(&self, number: usize) -> Result<()> {
        let mut page = self.pages[number].lock().await;
        let Some((value, true)) = page.take() else { return Ok(()) };
        let _lock = self.write_back_lock.read().await;
        self.fs
            .prepare_and_write(
                self.handle,
                (number as u64 * STRIDE, false),
                &vec![value].into(),
                Route::WriteBack,
                ok(()),
            )
            .await
            .map(drop)
    }

    /// A page fault, which does not check the attributes.
    async fn fault(&self, number: usize, stored: Option<u8>) -> Result<u8> {
        let mut page = self.pages[number].lock().await;
        let before = match *page {
            Some(before) => before,
            None => (
                self.fs.read_for_kernel(self.handle, number as u64 * STRIDE, PAGE_BYTES, Route::Cached).await?[0],
                false,
            ),
        };
        *page = Some(stored.map_or(before, |value| (value, true)));
        Ok(before.0)
    }

    /// A page without content stays locked during a partial write.
    async fn write(&self, number: usize, value: u8) -> Result<()> {
        let _lock = self.file_lock.read().await;
        let mut page = self.pages[number].lock().await;
        *page = page.map(|(_, is_dirty)| (value, is_dirty));
        let locked = page.is_none().then_some(page);
        self.fs
            .prepare_and_write(self.handle, (number as u64 * STRIDE, false), &vec![value].into(), Route::Cached, ok(()))
            .await?;
        drop(locked);
        Ok(())
    }

    /// Changes the size beyond the last actor's page.
    async fn truncate(&self, extra: u64) -> Result<()> {
        let id = stat(&self.fs, "/file").await?.id;
        let _locks = (self.file_lock.write().await, self.write_back_lock.write().await);
        let changes = SetAttr { size: Some(ACTORS as u64 * STRIDE + extra), ..SetAttr::default() };
        self.fs.setattr(id, &changes, None, ROOT).await.map(drop)
    }

    /// The mode of the only file in a directory.
    async fn stat(&self, directory: InodeId) -> Result<Option<u32>> {
        let found = match valid(&self.names, &directory) {
            Some(found) => found,
            None => {
                let found = match self.fs.lookup_for_kernel(directory, b"f", ROOT).await {
                    Err(Errno::ENOENT) => None,
                    found => Some(found?.id),
                };
                let until = Instant::now() + self.fs.cache_name(directory, b"f", found);
                self.names.lock().unwrap().insert(directory, (found, until));
                found
            }
        };
        let Some(id) = found else { return Ok(None) };
        if let Some(mode) = valid(&self.modes, &id) {
            return Ok(Some(mode));
        }
        let attr = self.fs.getattr_for_kernel(id).await?;
        let until = Instant::now() + self.fs.cache_attributes(&attr);
        self.modes.lock().unwrap().insert(id, (attr.mode, until));
        Ok(Some(attr.mode))
    }

    /// Creates, changes or removes the file in a directory.
    async fn set_mode(&self, directory: InodeId, mode: Option<u32>) -> Result<()> {
        let _lock = self.directory_lock.lock().await;
        self.names.lock().unwrap().remove(&directory);
        match (self.fs.lookup(directory, b"f", ROOT).await, mode) {
            (Err(Errno::ENOENT), None) => Ok(()),
            (Err(Errno::ENOENT), Some(mode)) => self.fs.mknod(directory, b"f", mode, 0, 0, ROOT).await.map(drop),
            (_, None) => self.fs.unlink(directory, b"f", ROOT).await,
            (attr, _) => {
                self.modes.lock().unwrap().remove(&attr?.id);
                self.fs.setattr(attr?.id, &SetAttr { mode, ..SetAttr::default() }, None, ROOT).await.map(drop)
            }
        }
    }
}

async fn act(kernels: &[Kernel], number: usize, mut random: SeededRandom) -> Verdict<()> {
    let failed = |errno: Errno| format!("actor {number} got {errno:?}");
    let directory = mkdir(&kernels[0].fs, &format!("/{number}")).await.map_err(failed)?;
    let (mut byte, mut mode) = (0, None);
    for value in (1..).take(STEPS) {
        let [one, other] = [(); 2].map(|()| &kernels[below(&mut random, HOSTS)]);
        let (step, neighbour) = (random.below(6), below(&mut random, ACTORS));
        if step < 3 {
            byte = value
        } else if step < 5 {
            mode = (step == 3).then_some(value.into())
        }
        let work = async {
            match step {
                0 => one.write(number, value).await?,
                // A store into a mapping must not overwrite a later write.
                1 => {
                    one.fault(number, Some(u8::MAX)).await?;
                    // Only one actor truncates: of two truncations at once, one has to give up its lease.
                    let truncation = async { if number == 0 { one.truncate(neighbour as u64).await } else { Ok(()) } };
                    futures::try_join!(truncation, other.write(number, value))?;
                    // Without this `msync`, the next store could change this byte on two hosts, and either may win.
                    one.drop_page(number).await?;
                }
                2 => one
                    .fault(number, Some(value))
                    .await
                    .and(one.drop_page(number).await)
                    .and(one.fs.fsync(one.handle).await)?,
                3 | 4 => one.set_mode(directory, mode).await?,
                _ => drop(one.fault(neighbour, None).await?),
            }
            try_join_all(
                kernels
                    .iter()
                    .map(async |kernel| futures::try_join!(kernel.fault(number, None), kernel.stat(directory))),
            )
            .await
        };
        let seen = work.await.map_err(failed)?;
        if seen != [(byte, mode); HOSTS] {
            return Err(format!(
                "after step {step} of actor {number}, the hosts see {seen:?}: expected {byte} and {mode:?}"
            ));
        }
        pause(random.below(300)).await;
    }
    Ok(())
}

pub async fn scenario(world: &Arc<World>, mut random: SeededRandom, missed: Option<Missed>) -> Verdict<()> {
    world.start_mds();
    let mut kernels = Vec::new();
    for host in 0..HOSTS {
        let fs = mount(world, host, random.chance(1, 3)).await;
        kernels.push(Kernel::attach(fs, missed).await.unwrap());
    }
    if random.chance(1, 2) {
        tokio::spawn(faults::inject(Arc::clone(world), random.fork(), false));
    }
    try_join_all((0..ACTORS).map(|number| act(&kernels, number, random.fork()))).await.map(drop)
}

#[test]
fn a_name_that_its_thread_stores_late_is_invalidated() {
    // The name is created before the thread runs, or after the name would have expired without that delay.
    for created_at in [50, 1400] {
        script(false, async |_, one, other| {
            let kernel = Kernel::attach(one, None).await?;
            let directory = mkdir(&other, "/d").await?;
            assert_eq!(kernel.fs.lookup_for_kernel(directory, b"f", ROOT).await, Err(Errno::ENOENT));
            let validity = kernel.fs.cache_name(directory, b"f", None);
            assert!(!validity.is_zero());
            let store = async {
                let _woken = kernel.woken.read().await;
                pause(900).await;
                kernel.names.lock().unwrap().insert(directory, (None, Instant::now() + validity));
                Ok(())
            };
            let create = pause(created_at).then(|()| other.mknod(directory, b"f", 0o600, 0, 0, ROOT));
            futures::try_join!(store, create)?;
            assert_eq!(kernel.stat(directory).await?, Some(0o600));
            Ok(())
        });
    }
}

#[test]
fn a_page_that_is_filled_during_a_direct_write_is_dropped_before_the_write_returns() {
    script(false, async |_, one, _| {
        let kernel = Kernel::attach(one, None).await?;
        for (value, delay) in (1..).zip([0, 1, 5, 20]) {
            // The kernel drops the page before it sends an asynchronous write, and not afterwards.
            kernel.drop_page(0).await?;
            let data = vec![value].into();
            let write =
                pause(delay).then(|()| kernel.fs.write_for_kernel(kernel.handle, (0, false), &data, Route::Direct));
            futures::try_join!(kernel.fault(0, None), write)?;
            assert_eq!(kernel.fault(0, None).await?, value);
        }
        Ok(())
    });
}
