//! A model of how the kernel keeps the size and the pages of one file, and programs that must read no zeros.
//!
//! As in Linux, a thread acts on a reply some time after it was woken, and a reader compares the size with its page
//! only then. The kernel ignores a size or a short read that an invalidation, another size or a write has
//! overtaken. A thread that applies a new size then zeroes the rest of the last page. A reader may be descheduled
//! before it has made any request, and the front end before and after it has chosen the size for a reply.

use std::{
    collections::BTreeSet,
    num::NonZeroU64,
    ops::Range,
    sync::{Arc, Mutex, MutexGuard},
};

use filesystem::{
    Attr, Errno, FileKind, FileSystem, Handle, InodeId, LockKind, Result, SetAttr,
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
    actor::{Verdict, below},
    mount, run,
    scripted::script,
    world::{World, pause},
};
use crate::harness::{READ_WRITE, ROOT, TRUNCATE, create, stat};

/// The file that is appended to never outgrows its first page.
const PAGE_BYTES: u32 = 256;
/// The most pages of the file that is rewritten.
const PAGES: usize = 3;

fn offset_of(page: usize) -> u64 {
    page as u64 * u64::from(PAGE_BYTES)
}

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
    /// It does not wait for a thread that waits for the page that it is going to zero.
    Zeroing,
    /// It waits only for the threads that have made a request.
    Search,
}

struct Inode {
    size: u64,
    version: u64,
    is_truncating: bool,
    /// The threads that have a reply and have not acted on it.
    woken: BTreeSet<u64>,
    /// The threads that have applied a new size and have not zeroed the last page.
    zeroing: BTreeSet<u64>,
    /// The threads that wait for a CPU and have not made a request.
    preempted: BTreeSet<u64>,
    /// Whether a new size zeroes the last page. That is harmful if both hosts change the size at once.
    zeroes_tail: bool,
    /// A program appends on this host. Its writes wait only for the readers that make requests.
    has_writer: bool,
    /// The milliseconds that the front end waits for threads that it cannot see.
    unseen_wait: Option<u64>,
    random: SeededRandom,
}

#[derive(Clone)]
struct Kernel {
    fs: FileSystem,
    id: InodeId,
    handle: Handle,
    omitted: Option<Omitted>,
    inode: Arc<Mutex<Inode>>,
    pages: Arc<[sync::Mutex<Option<Vec<u8>>>; PAGES]>,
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
        let pages = Arc::clone(&self.pages);
        tokio::spawn(async move {
            for number in (0..PAGES).filter(|&number| range.contains(&offset_of(number))) {
                pages[number].lock().await.take();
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
        let unseen_wait = self.inode().unseen_wait;
        unseen_wait
            .map_or_else(|| self.await_threads(Omitted::Wakeups, |inode| &inode.woken), |wait| pause(wait).boxed())
    }

    fn await_attributes(&self, id: InodeId) -> BoxFuture<'static, ()> {
        let kernel = self.clone();
        self.await_replies(id).then(move |()| kernel.await_threads(Omitted::Zeroing, |inode| &inode.zeroing)).boxed()
    }

    fn await_all_threads(&self, id: InodeId) -> BoxFuture<'static, ()> {
        let kernel = self.clone();
        self.await_replies(id).then(move |()| kernel.await_threads(Omitted::Search, |inode| &inode.preempted)).boxed()
    }
}

impl Kernel {
    /// Waits until the threads that are in a set now have left it.
    fn await_threads(&self, wait: Omitted, set: fn(&Inode) -> &BTreeSet<u64>) -> BoxFuture<'static, ()> {
        let kernel = self.clone();
        let threads = set(&self.inode()).clone();
        async move {
            while kernel.omitted != Some(wait) && !set(&kernel.inode()).is_disjoint(&threads) {
                pause(1).await;
            }
        }
        .boxed()
    }

    async fn attach(fs: FileSystem, random: SeededRandom, omitted: Option<Omitted>) -> Result<Self> {
        let handle = create(&fs, "/f", 0).await?;
        let id = stat(&fs, "/f").await?.id;
        fs.remember(id, FileKind::File);
        fs.note_cached_reader(id);
        let inode = Inode {
            size: 0,
            version: 0,
            is_truncating: false,
            woken: BTreeSet::new(),
            zeroing: BTreeSet::new(),
            preempted: BTreeSet::new(),
            zeroes_tail: true,
            has_writer: false,
            unseen_wait: None,
            random,
        };
        let inode = Arc::new(Mutex::new(inode));
        let kernel = Self { fs, id, handle, omitted, inode, pages: Arc::default(), inode_lock: Arc::default() };
        kernel.fs.attach_kernel(Arc::new(kernel.clone()))?;
        Ok(kernel)
    }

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

    /// Deschedules a thread that the front end does not know of.
    async fn preempt(&self) {
        let thread = self.inode().random.draw();
        self.inode().preempted.insert(thread);
        self.lag().await;
        self.inode().preempted.remove(&thread);
    }

    /// Zeroes the last page from a new size on, and drops the pages some time later.
    async fn zero_tail(&self, size: u64) {
        let thread = self.inode().random.draw();
        self.inode().zeroing.insert(thread);
        self.lag().await;
        let size = usize::try_from(size).unwrap();
        if let Some(page) = self.pages.get(size / PAGE_BYTES as usize) {
            let mut page = page.lock().await;
            match size % PAGE_BYTES as usize {
                0 => *page = None,
                end => page.iter_mut().for_each(|bytes| bytes[end..].fill(0)),
            }
        }
        self.inode().zeroing.remove(&thread);
        self.lag().await;
        for page in self.pages.iter() {
            page.lock().await.take();
        }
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
        let (attr, kept) = self.fs.getattr_and_keep_size(self.id).await?;
        self.fs.cache_attributes(&attr);
        let (size, sent) = self.describe(attr).await;
        self.wake((sent, kept)).await;
        if self.inode().version == version && !self.inode().is_truncating {
            let is_new = self.inode().size != size;
            self.set_size(size);
            if is_new && self.inode().zeroes_tail {
                self.zero_tail(size).await;
            }
        }
        Ok(())
    }

    /// Returns the content for a locked page, and applies the size of a short reply unless that was overtaken.
    async fn fill(&self, number: usize) -> Result<Vec<u8>> {
        let version = self.inode().version;
        self.preempt().await;
        let reply = self.fs.read_for_kernel(self.handle, offset_of(number), PAGE_BYTES, Route::Cached).await?;
        let mut bytes = reply.to_vec();
        let end = offset_of(number) + bytes.len() as u64;
        let is_current = self.inode().version == version && !self.inode().is_truncating;
        if is_current && end < offset_of(number + 1).min(self.inode().size) {
            self.set_size(end);
        }
        bytes.resize(PAGE_BYTES as usize, 0);
        Ok(bytes)
    }

    /// Reads from the start of a page through the page cache, as `splice` does. A reader takes the following pages
    /// too, and keeps all of them while it waits for one that is locked.
    async fn splice(&self, first: usize) -> Result<Vec<u8>> {
        if self.inode().size <= offset_of(first) {
            return Ok(Vec::new());
        }
        let mut page = self.pages[first].lock().await;
        let is_cached = page.is_some();
        if !is_cached {
            *page = Some(self.fill(first).await?);
        }
        let mut found = page.clone().unwrap();
        let locked = self.pages.get(first + 1).filter(|next| next.try_lock().is_err());
        match locked {
            Some(next) => {
                drop(page);
                found.extend(next.lock().await.iter().flatten());
            }
            None if is_cached && !self.inode().has_writer => {
                drop(page);
                self.preempt().await;
            }
            None => self.wake(page).await,
        }
        found.truncate(self.inode().size.saturating_sub(offset_of(first)).try_into().unwrap());
        Ok(found)
    }

    /// Reads from a page on until it gets zeros.
    async fn keep_reading(&self, first: usize, mut random: SeededRandom) -> Verdict<()> {
        loop {
            pause(1 + random.below(20)).await;
            if random.chance(1, 2) {
                self.update_size().await.map_err(|errno| errno.to_string())?;
            }
            match self.splice(first).await {
                Ok(bytes) if bytes.contains(&0) => return Err(format!("a reader got zeros: {bytes:?}")),
                Ok(_) | Err(Errno::EINTR) => {}
                Err(errno) => return Err(errno.to_string()),
            }
        }
    }

    /// Writes at the start or at the end of the file, and bypasses the page cache. The kernel takes an append to begin
    /// at its own size.
    async fn write(&self, appends: bool) -> Result<()> {
        let _lock = self.inode_lock.lock().await;
        let offset = if appends { self.inode().size } else { 0 };
        self.pages[0].lock().await.take();
        let sent = self
            .fs
            .prepare_and_write(self.handle, (offset, appends), &vec![1; 3].into(), Route::Direct, ok(()))
            .await?;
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
            self.pages[0].lock().await.take();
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
        kernels.push(Kernel::attach(mount(world, host, false).await, random.fork(), omitted).await.unwrap());
    }
    let readers = try_join_all([0, 0, 1, 1].map(|host| kernels[host].keep_reading(0, random.fork())));
    let mut other_random = random.fork();
    let has_other_writer = random.chance(1, 2);
    kernels.iter().for_each(|kernel| kernel.inode().zeroes_tail = !has_other_writer);
    kernels[0].inode().has_writer = true;
    kernels[1].inode().has_writer = has_other_writer;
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

/// One host empties and rewrites a file without a pause, and programs on another host read each of its pages.
async fn rewrite(world: &Arc<World>, mut random: SeededRandom) -> Verdict<()> {
    world.start_mds();
    let kernel = Kernel::attach(mount(world, 0, false).await, random.fork(), None).await.unwrap();
    let writer = mount(world, 1, false).await;
    let readers = try_join_all((0..2 * PAGES).map(|reader| kernel.keep_reading(reader % PAGES, random.fork())));
    let write = async {
        for _ in 0..20 {
            let file = writer.open(kernel.id, READ_WRITE | TRUNCATE, ROOT).await?;
            writer.write(file, 0, &vec![1; 1 + below(&mut random, PAGES * PAGE_BYTES as usize)]).await?;
            writer.close(file).await?;
        }
        Ok::<_, Errno>(())
    };
    tokio::select! {
        biased;
        read = readers => read.map(drop),
        written = write => written.map_err(|errno| errno.to_string()),
    }
}

#[test]
fn readers_of_several_pages_get_no_zeros_while_a_file_is_rewritten() {
    for_each_seed_in_parallel(0..count(60, 6000), |seed| {
        run(seed, None, async |world, random| rewrite(world, random).await).unwrap();
    });
}

#[test]
fn a_read_that_a_reply_from_beyond_the_end_may_have_overtaken_is_repeated() {
    script(false, async |_, one, other| {
        let kernel = Kernel::attach(one, SeededRandom::new(Seed(0)), None).await?;
        other.write(create(&other, "/f", 0).await?, 0, &[1; PAGES * PAGE_BYTES as usize]).await?;
        kernel.update_size().await?;
        other.setattr(kernel.id, &SetAttr { size: Some(0), ..SetAttr::default() }, None, ROOT).await?;
        pause(500).await;
        kernel.fill(1).await?;
        assert_eq!(kernel.inode().size, offset_of(1));
        assert_eq!(kernel.splice(0).await, Err(Errno::EINTR));
        assert_eq!(kernel.splice(0).await, Ok(Vec::new()));
        Ok(())
    });
}

#[test]
fn requests_for_the_size_do_not_keep_a_mount_from_passing_on_a_lock() {
    script(false, async |_, one, other| {
        let kernel = Kernel::attach(one, SeededRandom::new(Seed(0)), None).await?;
        kernel.write(true).await?;
        kernel.splice(0).await?;
        let lock = create(&kernel.fs, "/lock", 0).await?;
        kernel.fs.flock(lock, LockKind::Write, 1, false).await?;
        let poll = async |_| {
            for _ in 0..1000 {
                kernel.update_size().await?;
            }
            Ok::<_, Errno>(())
        };
        let pass_on = async {
            pause(100).await;
            kernel.fs.flock(lock, LockKind::Unlock, 1, false).await?;
            other.flock(create(&other, "/lock", 0).await?, LockKind::Write, 1, true).await
        };
        tokio::select! {
            biased;
            polled = try_join_all((0..8).map(poll)) => panic!("the lock has waited for the readers: {polled:?}"),
            passed = pass_on => passed,
        }
    });
}

/// The next append recalls the lease while the request for the size waits, so the kernel ignores many replies.
#[test]
fn a_request_for_the_size_gives_the_kernel_all_appends_that_have_returned() {
    for_each_seed_in_parallel(0..count(10, 1000), |seed| {
        let scenario = async |world: &Arc<World>, mut random: SeededRandom| {
            world.start_mds();
            let reader = Kernel::attach(mount(world, 0, false).await, random.fork(), None).await.unwrap();
            let writer = Kernel::attach(mount(world, 1, false).await, random.fork(), None).await.unwrap();
            let append = async {
                for _ in 0..30 {
                    writer.write(true).await.map_err(|errno| errno.to_string())?;
                }
                Ok(())
            };
            let poll = async |_| {
                loop {
                    let returned = writer.inode().size;
                    reader.update_size().await.map_err(|errno| errno.to_string())?;
                    let size = reader.inode().size;
                    if size < returned {
                        return Verdict::<()>::Err(format!("the kernel has {size} of {returned} bytes"));
                    }
                    pause(1).await;
                }
            };
            tokio::select! {
                biased;
                polled = try_join_all((0..2).map(poll)) => polled.map(drop),
                appended = append => appended,
            }
        };
        run(seed, None, scenario).unwrap_or_else(|violation| panic!("{violation}"));
    });
}

#[test]
fn changes_of_attributes_do_not_keep_another_host_from_writing() {
    script(false, async |_, one, other| {
        let kernel = Kernel::attach(one, SeededRandom::new(Seed(0)), None).await?;
        kernel.write(true).await?;
        kernel.splice(0).await?;
        // Each wait lasts until the next reply has been sent.
        kernel.inode().unseen_wait = Some(400);
        let change = async {
            for _ in 0..300 {
                kernel.set_attributes(None).await?;
            }
            Ok::<_, Errno>(())
        };
        let write = async {
            pause(100).await;
            let file = other.open(kernel.id, READ_WRITE, ROOT).await?;
            other.write(file, 0, &[2]).await?;
            other.close(file).await
        };
        tokio::select! {
            biased;
            changed = change => panic!("the write has waited for the changes: {changed:?}"),
            written = write => written,
        }
    });
}

#[test]
fn finds_zeros_after_each_omission() {
    for omitted in [
        Omitted::Wakeups,
        Omitted::Truncations,
        Omitted::Sizes,
        Omitted::CurrentSize,
        Omitted::Sending,
        Omitted::Zeroing,
        Omitted::Search,
    ] {
        let is_found = |&seed: &u64| simulate(Seed(seed), Some(omitted)).is_err_and(|found| found.contains("zeros"));
        let seed = (0..500).find(is_found).unwrap_or_else(|| panic!("no seed finds {omitted:?}"));
        println!("seed {seed} finds {omitted:?}");
    }
}
