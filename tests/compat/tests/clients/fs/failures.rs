//! Daemons and clients fail while programs use the file system.

use std::{
    io::{BufRead, BufReader, Lines},
    path::Path,
    process::{ChildStdout, Stdio},
};

use anyhow::{Context, Result, ensure};
use nix::sys::signal::Signal;
use tests_compat::run;

use super::fixture::{Process, Site, can_mount, python, start_cluster, wait_until};

/// `fs_load.py`: writes, syncs and renames numbered files, prints each number, and fails on any error.
struct Load {
    process: Process,
    lines: Lines<BufReader<ChildStdout>>,
    synced: u64,
}

impl Load {
    fn start(directory: &Path) -> Result<Self> {
        let mut command = python("fs_load.py");
        let mut child = command.arg("write").arg(directory).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let lines = BufReader::new(child.stdout.take().context("stdout is a pipe")?).lines();
        Ok(Self { process: Process(child), lines, synced: 0 })
    }

    /// Waits until several files have been synced that were begun after this call.
    fn advance(&mut self) -> Result<()> {
        use std::io::Write;
        self.process.0.stdin.as_mut().context("stdin is a pipe")?.write_all(b"?")?;
        self.synced = self.lines.next().context("the load has failed")??.parse()?;
        Ok(())
    }

    fn stop(mut self) -> Result<u64> {
        self.advance()?;
        drop(self.process.0.stdin.take());
        ensure!(self.process.0.wait()?.success(), "the load has failed");
        Ok(self.synced)
    }
}

fn verify(directory: &Path, synced: u64) -> Result<()> {
    run(python("fs_load.py").arg("verify").arg(directory).arg(synced.to_string())).map(drop)
}

#[tokio::test]
async fn programs_see_no_error_when_the_mds_and_osds_are_killed() -> Result<()> {
    if !can_mount() {
        return Ok(());
    }
    let cluster = start_cluster().await?;
    let (site, active) = Site::new(&cluster)?;
    let mount = site.mount("home", "mnt")?;
    let standby = site.mds("b")?;
    let mut load = Load::start(mount.path())?;
    load.advance()?;
    let killed = tokio::time::Instant::now();
    drop(active);
    load.advance()?;
    println!("five files were synced {:.1?} after the MDS was killed", killed.elapsed());
    ensure!(site.volume("/")?["mds"] == "b");

    cluster.kill("osd.1").await?;
    load.advance()?;
    cluster.start_daemon("osd.1")?;
    // A frozen MDS is fenced, and is a standby when it resumes.
    let _restarted = site.mds("a")?;
    standby.freeze().await?;
    load.advance()?;
    standby.signal(Signal::SIGCONT)?;
    wait_until("mds.b is a standby", || Ok(site.json("mds stat")?["fsmap"]["up:standby"] == 1)).await?;
    site.ika("mds fail a")?;
    let synced = load.stop()?;

    // Neither the client nor the cluster gets to shut down.
    drop(mount);
    cluster.kill_all().await?;
    cluster.up().await?;
    let mount = site.mount("home --timeout 120s", "mnt")?;
    verify(mount.path(), synced)?;
    mount.unmount()?;
    site.ika("fs check home").map(drop)
}

#[tokio::test]
async fn a_frozen_client_is_fenced_and_the_others_go_on() -> Result<()> {
    if !can_mount() {
        return Ok(());
    }
    let cluster = start_cluster().await?;
    let (site, mut mds) = Site::new(&cluster)?;
    mds.stop()?;
    let _mds = site.mds_with("a", "--session-timeout 6s")?;
    let (frozen, other) = (site.mount("home", "frozen")?, site.mount("home", "other")?);
    let mut command = python("fs_load.py");
    run(command.arg("freeze").arg(frozen.path()).arg(other.path()).arg(frozen.process.0.id().to_string()))?;
    ensure!(site.json("osd blocklist ls")?.as_array().is_some_and(|entries| !entries.is_empty()));
    drop(frozen);
    other.unmount()?;
    site.ika("fs check home").map(drop)
}

#[tokio::test]
async fn a_mount_survives_kills_of_its_process() -> Result<()> {
    if !can_mount() {
        return Ok(());
    }
    let release = std::fs::read_to_string("/proc/sys/kernel/osrelease")?;
    if release.split('.').map_while(|number| number.parse::<u32>().ok()).lt([6, 9]) {
        tests_kit::skip("a standby process needs Linux 6.9");
        return Ok(());
    }
    let cluster = start_cluster().await?;
    let (site, _mds) = Site::new(&cluster)?;
    let (killed, other) = (site.mount("home", "killed")?, site.mount("home", "other")?);
    run(python("fs_load.py").arg("crash").arg(killed.path()).arg(other.path()).arg(killed.process.0.id().to_string()))?;
    drop(killed);
    other.unmount()?;
    wait_until("the last process has left", || Ok(site.json("fs client ls home")? == serde_json::json!([]))).await?;
    site.finish()
}

#[tokio::test]
async fn two_active_servers_divide_the_volumes_and_replace_each_other() -> Result<()> {
    if !can_mount() {
        return Ok(());
    }
    let cluster = start_cluster().await?;
    let (site, _first) = Site::new(&cluster)?;
    let root = site.mount("home", "root")?;
    let second = site.mds("b")?;
    wait_until("mds.b is a standby", || Ok(site.json("mds stat")?["fsmap"]["up:standby"] == 1)).await?;
    site.ika("fs set home max_mds 2")?;
    site.ika("fs subvolume create home alice")?;
    let alice = site.mount("home:/volumes/alice", "alice")?;
    ensure!(site.volume("/")?["mds"] == "a" && site.volume("/volumes/alice")?["mds"] == "b");
    let mut load = Load::start(alice.path())?;
    load.advance()?;
    drop(second);
    let synced = load.stop()?;
    ensure!(site.volume("/volumes/alice")?["mds"] == "a");
    verify(&root.path().join("volumes/alice"), synced)?;
    alice.unmount()?;
    root.unmount()?;
    site.ika("fs check home").map(drop)
}
