//! A directory that is far larger than the cache of the MDS.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use anyhow::{Result, ensure};
use filesystem::{Credentials, FileSystem, MountOptions};
use futures::{StreamExt, TryStreamExt, stream};
use tests_daemons::{TestCluster, anonymous_bytes};
use tokio::time::Instant;

use super::fixture::{Process, Site, wait_until};

const CACHE_MIB: u64 = 64;
/// What a daemon may need besides its cache: its connections, and memory that the allocator keeps.
const OVERHEAD_MIB: u64 = 32;
/// The changes between two measurements of the memory.
const SAMPLE_INTERVAL: u64 = 100;
/// Requests in flight.
const PARALLEL: usize = 48;

/// The active MDS.
struct Server<'c> {
    site: Site<'c>,
    process: Process,
    failovers: u32,
}

impl Server<'_> {
    fn check_memory(&self, when: &str) -> Result<u64> {
        let used = anonymous_bytes(self.process.0.id().into())? >> 20;
        ensure!(used <= CACHE_MIB + OVERHEAD_MIB, "the MDS uses {used} MiB while {when}");
        Ok(used)
    }

    /// Makes one change for each entry, and watches the memory meanwhile.
    async fn change_all(&self, what: &str, entries: u64, change: impl AsyncFn(u64) -> Result<()>) -> Result<()> {
        let (begun, peak, change) = (Instant::now(), &AtomicU64::new(0), &change);
        let step = |number: u64| async move {
            if number.is_multiple_of(SAMPLE_INTERVAL) {
                peak.fetch_max(self.check_memory(what)?, Relaxed);
            }
            change(number).await
        };
        stream::iter(0..entries).map(Ok).try_for_each_concurrent(PARALLEL, step).await?;
        println!("{what} {entries} entries: {:.1?}, with at most {} MiB", begun.elapsed(), peak.load(Relaxed));
        Ok(())
    }

    /// Kills the MDS once a standby is ready, and waits until the standby has made a change.
    async fn fail_over(&mut self, fs: &FileSystem, when: &str) -> Result<()> {
        self.failovers += 1;
        let name = format!("standby{}", self.failovers);
        let standby = self.site.mds_with(&name, &format!("--cache-size {CACHE_MIB}M"))?;
        wait_until("a standby is ready", || Ok(self.site.json("mds stat")?["fsmap"]["up:standby"] == 1)).await?;
        let begun = Instant::now();
        self.process = standby;
        fs.mkdir(fs.root(), name.as_bytes(), 0o755, 0, &Credentials::root()).await?;
        println!("failover {when}: {:.1?}", begun.elapsed());
        Ok(())
    }
}

fn name(number: u64) -> Vec<u8> {
    format!("entry-{number:09}").into_bytes()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes minutes"]
async fn a_directory_of_a_million_entries_stays_within_the_memory_budget() -> Result<()> {
    let cluster = TestCluster::start_sized(1, 1, 2 << 30).await?;
    let (site, process) = Site::new(&cluster)?;
    let fs = FileSystem::mount(&cluster.connect().await?, "home", MountOptions::default()).await?;
    let (fs, root, entries) = (&fs, &Credentials::root(), tests_kit::count(50_000, 1_000_000));
    let mut server = Server { site, process, failovers: 0 };
    server.fail_over(fs, "of an empty volume").await?;
    let directory = fs.mkdir(fs.root(), b"large", 0o755, 0, root).await?.id;

    let create = async |number| Ok(fs.mknod(directory, &name(number), 0o644, 0, 0, root).await.map(drop)?);
    server.change_all("creating", entries, create).await?;
    server.fail_over(fs, "with all entries").await?;

    let (begun, mut names, mut position) = (Instant::now(), Vec::new(), 2);
    while let page = fs.read_dir(directory, position, root).await?
        && let Some(last) = page.last()
    {
        server.check_memory("listing")?;
        position = last.next;
        names.extend(page.into_iter().map(|entry| entry.name));
    }
    println!("listing them: {:.1?}", begun.elapsed());
    names.sort();
    ensure!(names.into_iter().eq((0..entries).map(name)), "the listing has other names");

    let remove = async |number| Ok(fs.unlink(directory, &name(number), root).await?);
    server.change_all("removing", entries, remove).await?;
    fs.rmdir(fs.root(), b"large", root).await?;
    server.check_memory("removing")?;
    server.fail_over(fs, "after the removal").await?;
    fs.unmount().await?;
    site.finish()
}
