//! A directory that is far larger than the cache of the MDS.

use std::fs;

use anyhow::{Context, Result, ensure};
use filesystem::{Credentials, FileSystem, MountOptions};
use futures::{StreamExt, TryStreamExt, stream};
use tests_daemons::TestCluster;
use tokio::time::Instant;

use super::fixture::{Process, Site, wait_until};

const CACHE_MIB: u64 = 64;
/// What a daemon may need besides its cache: the program, its connections, and memory that the allocator keeps.
const OVERHEAD_MIB: u64 = 64;
/// Requests in flight.
const PARALLEL: usize = 48;

/// The active MDS.
struct Server<'c> {
    site: Site<'c>,
    process: Process,
    failovers: u32,
}

impl Server<'_> {
    fn check_memory(&self, when: &str) -> Result<()> {
        let status = fs::read_to_string(format!("/proc/{}/status", self.process.0.id()))?;
        let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).context("the status has a peak")?;
        let peak = peak.trim_end_matches("kB").trim().parse::<u64>()? >> 10;
        println!("peak memory of the MDS {when}: {peak} MiB");
        ensure!(peak <= CACHE_MIB + OVERHEAD_MIB, "the MDS has used {peak} MiB {when}");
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
    server.check_memory("with an empty volume")?;
    let directory = fs.mkdir(fs.root(), b"large", 0o755, 0, root).await?.id;
    let numbers = || stream::iter(0..entries).map(Ok);

    let begun = Instant::now();
    let create = |number| async move { fs.mknod(directory, &name(number), 0o644, 0, 0, root).await.map(drop) };
    numbers().try_for_each_concurrent(PARALLEL, create).await?;
    println!("creating {entries} entries: {:.1?}", begun.elapsed());
    server.check_memory("after the creation")?;
    server.fail_over(fs, "with all entries").await?;

    let (begun, mut names, mut position) = (Instant::now(), Vec::new(), 2);
    while let page = fs.read_dir(directory, position, root).await?
        && let Some(last) = page.last()
    {
        position = last.next;
        names.extend(page.into_iter().map(|entry| entry.name));
    }
    println!("listing them: {:.1?}", begun.elapsed());
    names.sort();
    ensure!(names.into_iter().eq((0..entries).map(name)), "the listing has other names");

    let begun = Instant::now();
    let remove = |number| async move { fs.unlink(directory, &name(number), root).await };
    numbers().try_for_each_concurrent(PARALLEL, remove).await?;
    fs.rmdir(fs.root(), b"large", root).await?;
    println!("removing them: {:.1?}", begun.elapsed());
    server.check_memory("after the removal")?;
    server.fail_over(fs, "after the removal").await?;
    fs.unmount().await?;
    site.finish()
}
