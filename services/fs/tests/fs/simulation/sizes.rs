//! A model of how the kernel keeps the size and the last page of one file, and programs that must read no zeros.
//!
//! As in Linux, a thread acts on a reply some time after it was woken, and a reader compares the size with its page
//! only then. The kernel ignores a size or a short read that an invalidation or another size has overtaken.

use std::{
    collections::BTreeSet,
    num::NonZeroU64,
    ops::Range,
    sync::{Arc, Mutex, MutexGuard},
};

use filesystem::{
    Attr, Errno, FileKind, FileSystem, Handle, InodeId, Result, SetAttr,
    kernel::{KernelCache, Route},
};
use futures::{
    FutureExt,
    future::{BoxFuture, try_join_all},
};
use tests_kit::{count, for_each_seed_in_parallel};
use tokio::sync;
use types::{Seed, SeededRandom};

use super::{
    actor::Verdict,
    mount, run,
    world::{World, pause},
};
use crate::harness::{ROOT, create, stat};

/// The file never outgrows its first page.
const PAGE_BYTES: u32 = 256;

/// The planted bugs: what the front end leaves out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Omitted {
    /// It does not wait for the threads that replies have woken.
    Wakeups,
    /// It does not announce its truncations.
    Truncations,
    /// It does not record the sizes in its replies.
    Sizes,
}

struct Inode {
    size: u64,
    version: u64,
    is_truncating: bool,
    /// The threads that have a reply and have not acted on it.
    woken: BTreeSet<u64>,
    random: SeededRandom,
}

#[derive(Clone)]
struct Kernel {
    fs: FileSystem,
    id: InodeId,
    handle: Handle,
    omitted: Option<Omitted>,
    inode: Arc<Mutex<Inode>>,
    page: Arc<sync::Mutex<Option<Vec<u8>>>>,
}

impl KernelCache for Kernel {
    fn page_bytes(&self) -> u64 {
        PAGE_BYTES.into()
    }

    fn drop_attributes(&self, _: InodeId) -> BoxFuture<'static, bool> {
        self.inode().version += 1;
        async { true }.boxed()
    }

    fn drop_pages(&self, _: InodeId, range: Range<u64>) -> BoxFuture<'static, ()> {
        self.inode().version += 1;
        let page = Arc::clone(&self.page);
        tokio::spawn(async move {
            if range.start == 0 {
                page.lock().await.take();
            }
        })
        .map(drop)
        .boxed()
    }

    fn raise_size(&self, _: InodeId, size: NonZeroU64) -> BoxFuture<'static, ()> {
        if size.get() > self.inode().size {
            self.set_size(size.get());
        }
        async {}.boxed()
    }

    fn expire_names(&self, _: InodeId, _: Vec<Vec<u8>>) -> BoxFuture<'static, ()> {
        async {}.boxed()
    }

    fn await_replies(&self, _: InodeId) -> BoxFuture<'static, ()> {
        let kernel = self.clone();
        let woken = self.inode().woken.clone();
        async move {
            while kernel.omitted != Some(Omitted::Wakeups) && !kernel.inode().woken.is_disjoint(&woken) {
                pause(1).await;
            }
        }
        .boxed()
    }
}

impl Kernel {
    fn inode(&self) -> MutexGuard<'_, Inode> {
        self.inode.lock().unwrap()
    }

    fn set_size(&self, size: u64) {
        let mut inode = self.inode();
        inode.size = size;
        inode.version += 1;
    }

    /// Sends a reply, and returns when the woken thread runs.
    async fn wake(&self, reply: impl Send) {
        let (thread, delay) = {
            let mut inode = self.inode();
            let thread = inode.random.draw();
            inode.woken.insert(thread);
            let most = if inode.random.chance(1, 4) { 80 } else { 3 };
            (thread, inode.random.below(most))
        };
        drop(reply);
        pause(delay).await;
        self.inode().woken.remove(&thread);
    }

    fn describe(&self, attr: &Attr) {
        if self.omitted != Some(Omitted::Sizes) {
            self.fs.note_attributes(attr);
        }
    }

    /// The request that precedes a `read`.
    async fn update_size(&self) -> Result<()> {
        let version = self.inode().version;
        let attr = self.fs.getattr_for_kernel(self.id).await?;
        self.describe(&attr);
        self.fs.cache_attributes(&attr);
        self.wake(()).await;
        if self.inode().version == version && !self.inode().is_truncating {
            self.set_size(attr.size);
        }
        Ok(())
    }

    /// Returns the whole file from the page cache, as `splice` does.
    async fn splice(&self) -> Result<Vec<u8>> {
        if self.inode().size == 0 {
            return Ok(Vec::new());
        }
        let mut page = self.page.lock().await;
        if page.is_none() {
            let version = self.inode().version;
            let reply = self.fs.read_for_kernel(self.handle, 0, PAGE_BYTES, Route::Cached).await?;
            let mut bytes = reply.to_vec();
            let is_current = self.inode().version == version && !self.inode().is_truncating;
            if is_current && (bytes.len() as u64) < self.inode().size {
                self.set_size(bytes.len() as u64);
            }
            bytes.resize(PAGE_BYTES as usize, 0);
            *page = Some(bytes);
        }
        let mut found = page.clone().unwrap();
        self.wake(page).await;
        found.truncate(self.inode().size.try_into().unwrap());
        Ok(found)
    }

    /// An append bypasses the page cache.
    async fn append(&self) -> Result<()> {
        let end = self.inode().size;
        self.fs.write_for_kernel(self.handle, (end, true), &vec![1; 3].into(), Route::Direct).await?;
        self.page.lock().await.take();
        let size = self.inode().size.max(end + 3);
        self.set_size(size);
        Ok(())
    }

    async fn truncate(&self, size: u64) -> Result<()> {
        self.inode().is_truncating = true;
        let truncation = (self.omitted != Some(Omitted::Truncations)).then(|| self.fs.start_truncation(self.id));
        let attr = self.fs.setattr(self.id, &SetAttr { size: Some(size), ..SetAttr::default() }, None, ROOT).await?;
        self.describe(&attr);
        self.wake(truncation.map(|truncation| truncation.finish(Vec::new().into(), size))).await;
        self.set_size(size);
        self.page.lock().await.take();
        self.inode().is_truncating = false;
        Ok(())
    }
}

/// One program appends to a file and shortens it. Programs on both hosts read it meanwhile.
async fn scenario(world: &Arc<World>, mut random: SeededRandom, omitted: Option<Omitted>) -> Verdict<()> {
    world.start_mds();
    let mut kernels = Vec::new();
    for host in 0..2 {
        let fs = mount(world, host, false).await;
        let handle = create(&fs, "/f", 0).await.unwrap();
        let id = stat(&fs, "/f").await.unwrap().id;
        fs.remember(id, FileKind::File);
        let inode = Inode { size: 0, version: 0, is_truncating: false, woken: BTreeSet::new(), random: random.fork() };
        let inode = Arc::new(Mutex::new(inode));
        let kernel = Kernel { fs: fs.clone(), id, handle, omitted, inode, page: Arc::default() };
        fs.attach_kernel(Arc::new(kernel.clone())).unwrap();
        kernels.push(kernel);
    }
    let read = async |kernel: &Kernel, mut random: SeededRandom| -> Verdict<()> {
        loop {
            pause(1 + random.below(20)).await;
            if random.chance(1, 2) {
                kernel.update_size().await.map_err(|errno| errno.to_string())?;
            }
            match kernel.splice().await {
                Ok(bytes) if bytes.contains(&0) => return Err(format!("a reader got zeros: {bytes:?}")),
                Ok(_) | Err(Errno::EINTR) => {}
                Err(errno) => return Err(errno.to_string()),
            }
        }
    };
    let readers = try_join_all([0, 0, 1, 1].map(|host| read(&kernels[host], random.fork())));
    let write = async {
        for _ in 0..12 {
            for _ in 0..=random.below(4) {
                kernels[0].append().await?;
                pause(random.below(30)).await;
            }
            kernels[0].truncate(random.below(3)).await?;
        }
        Ok::<_, Errno>(())
    };
    tokio::select! {
        biased;
        read = readers => read.map(drop),
        written = write => written.map_err(|errno| errno.to_string()),
    }
}

fn simulate(seed: Seed, omitted: Option<Omitted>) -> Verdict<u64> {
    run(seed, None, async |world, random| scenario(world, random, omitted).await)
}

#[test]
fn readers_get_no_zeros_while_a_file_grows_and_shrinks() {
    for_each_seed_in_parallel(0..count(60, 3000), |seed| {
        simulate(seed, None).unwrap_or_else(|violation| panic!("{violation}"));
    });
}

#[test]
fn finds_zeros_after_each_omission() {
    for omitted in [Omitted::Wakeups, Omitted::Truncations, Omitted::Sizes] {
        let is_found = |seed| simulate(Seed(seed), Some(omitted)).is_err_and(|violation| violation.contains("zeros"));
        assert!((0..60).any(is_found), "{omitted:?}");
    }
}
