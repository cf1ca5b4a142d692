//! A model of how the kernel keeps the size and the last page of one file, and programs that must read no zeros.
//!
//! As in Linux, a thread acts on a reply some time after it was woken, and a reader compares the size with its page
//! only then. The kernel ignores a size or a short read that an invalidation, another size or a write has
//! overtaken. The front end may be descheduled before and after it has chosen the size for a reply.

use std::{
    collections::BTreeSet,
    num::NonZeroU64,
    ops::Range,
    sync::{Arc, Mutex, MutexGuard},
};

use filesystem::{
    Attr, Errno, FileKind, FileSystem, Handle, InodeId, Result, SetAttr,
    kernel::{KernelCache, Route, SentSize},
};
use futures::{
    FutureExt,
    future::{BoxFuture, ok, try_join_all},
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
    /// It sends the size that it has read, although the file has changed since.
    CurrentSize,
    /// It counts a reply as sent before it is.
    Sending,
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
    /// Writes and changes of attributes exclude each other.
    inode_lock: Arc<sync::Mutex<()>>,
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

    /// The time for which a thread waits for a CPU.
    async fn lag(&self) {
        let delay = {
            let random = &mut self.inode().random;
            let most = if random.chance(1, 4) { 80 } else { 3 };
            random.below(most)
        };
        pause(delay).await;
    }

    /// Sends a reply, and returns when the woken thread runs.
    async fn wake(&self, reply: impl Send) {
        let thread = self.inode().random.draw();
        self.inode().woken.insert(thread);
        drop(reply);
        self.lag().await;
        self.inode().woken.remove(&thread);
    }

    /// The front end's work between the library's result and the reply.
    async fn encode(&self, sent: SentSize) -> Option<SentSize> {
        let kept = (self.omitted != Some(Omitted::Sending)).then_some(sent);
        self.lag().await;
        kept
    }

    /// Returns the size in a reply with these attributes.
    async fn describe(&self, attr: Attr) -> (u64, Option<SentSize>) {
        self.lag().await;
        if self.omitted == Some(Omitted::Sizes) {
            return (attr.size, None);
        }
        let (current, sent) = self.fs.sent_attributes(attr);
        let size = if self.omitted == Some(Omitted::CurrentSize) { attr.size } else { current.size };
        (size, self.encode(sent).await)
    }

    /// The request that precedes a `read`.
    async fn update_size(&self) -> Result<()> {
        let version = self.inode().version;
        let attr = self.fs.getattr_for_kernel(self.id).await?;
        self.fs.cache_attributes(&attr);
        let (size, sent) = self.describe(attr).await;
        self.wake(sent).await;
        if self.inode().version == version && !self.inode().is_truncating {
            self.set_size(size);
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

    /// Writes at the start or at the end of the file, and bypasses the page cache. The kernel takes an append to begin
    /// at its own size.
    async fn write(&self, appends: bool) -> Result<()> {
        let _lock = self.inode_lock.lock().await;
        let offset = if appends { self.inode().size } else { 0 };
        self.page.lock().await.take();
        let sent =
            self.fs.write_for_kernel(self.handle, (offset, appends), &vec![1; 3].into(), Route::Direct, ok(())).await?;
        self.wake(self.encode(sent).await).await;
        let size = self.inode().size.max(offset + 3);
        self.set_size(size);
        Ok(())
    }

    /// Changes the size, or else the mode. The kernel takes the size from the reply in either case.
    async fn set_attributes(&self, size: Option<u64>) -> Result<()> {
        let _lock = self.inode_lock.lock().await;
        self.inode().is_truncating = size.is_some();
        let is_announced = size.is_some() && self.omitted != Some(Omitted::Truncations);
        let truncation = is_announced.then(|| self.fs.start_truncation(self.id));
        let changes = SetAttr { size, mode: size.is_none().then_some(0o600), ..SetAttr::default() };
        let attr = self.fs.setattr(self.id, &changes, None, ROOT).await?;
        let (size, sent) = self.describe(attr).await;
        self.wake((sent, truncation.map(|truncation| truncation.finish(Vec::new().into(), size)))).await;
        let has_changed = self.inode().size != size;
        self.set_size(size);
        if has_changed {
            self.page.lock().await.take();
        }
        self.inode().is_truncating = false;
        Ok(())
    }
}

/// One program appends to a file and shortens it. Programs on both hosts read it meanwhile, and in half of the runs the
/// second host writes it too.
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
        let kernel =
            Kernel { fs: fs.clone(), id, handle, omitted, inode, page: Arc::default(), inode_lock: Arc::default() };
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
    let mut other_random = random.fork();
    let has_other_writer = random.chance(1, 2);
    let write_other = async {
        loop {
            pause(20 + other_random.below(200)).await;
            let changed = match other_random.below(4) {
                _ if !has_other_writer => Ok(()),
                0 => kernels[1].set_attributes(None).await,
                step => kernels[1].write(step > 1).await,
            };
            if let Err(errno) = changed {
                return errno.to_string();
            }
        }
    };
    let write = async {
        for _ in 0..12 {
            for _ in 0..=random.below(4) {
                kernels[0].write(true).await?;
                pause(random.below(30)).await;
            }
            kernels[0].set_attributes(Some(random.below(3))).await?;
        }
        Ok::<_, Errno>(())
    };
    tokio::select! {
        biased;
        read = readers => read.map(drop),
        error = write_other => Err(error),
        written = write => written.map_err(|errno| errno.to_string()),
    }
}

fn simulate(seed: Seed, omitted: Option<Omitted>) -> Verdict<u64> {
    run(seed, None, async |world, random| scenario(world, random, omitted).await)
}

#[test]
fn readers_get_no_zeros_while_a_file_grows_and_shrinks() {
    for_each_seed_in_parallel(0..count(60, 6000), |seed| {
        simulate(seed, None).unwrap_or_else(|violation| panic!("{violation}"));
    });
}

#[test]
fn finds_zeros_after_each_omission() {
    for omitted in [Omitted::Wakeups, Omitted::Truncations, Omitted::Sizes, Omitted::CurrentSize, Omitted::Sending] {
        let is_found = |&seed: &u64| simulate(Seed(seed), Some(omitted)).is_err_and(|found| found.contains("zeros"));
        let seed = (0..500).find(is_found).unwrap_or_else(|| panic!("no seed finds {omitted:?}"));
        println!("seed {seed} finds {omitted:?}");
    }
}
