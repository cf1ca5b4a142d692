//! SIGHUP reopens logs and ends nothing. SIGTERM ends `ika up` even while it waits.

use std::{
    fs,
    io::{BufRead, BufReader},
    path::Path,
    process::{Child, Command, Stdio},
};

use anyhow::{Context, Result, ensure};
use local::running_daemons;
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use tests_daemons::{Processes, TestCluster, program, temporary_folder, wait_until};

use crate::new_host::{expect, text};

fn signal(child: &Child, signal: Signal) -> Result<()> {
    Ok(kill(Pid::from_raw(child.id().cast_signed()), signal)?)
}

fn has_logged(data: &Path, daemon: &str, words: &str) -> bool {
    fs::read_to_string(data.join(format!("log/{daemon}.log"))).is_ok_and(|log| log.contains(words))
}

#[tokio::test]
async fn sighup_reopens_every_log() -> Result<()> {
    let directory = temporary_folder()?;
    let processes = Processes { folder: directory.path().join("cluster") };
    let data = &processes.folder;
    let arguments = ["up", "--mons", "1", "--osds", "1", "--osd-size", "1G", "--data", text(data)];
    let mut up = Command::new(program()?).args(arguments).stdout(Stdio::piped()).spawn()?;
    let mut lines = BufReader::new(up.stdout.take().context("piped")?).lines().map_while(Result::ok);
    ensure!(lines.any(|line| line.contains("Ctrl-C stops")), "the cluster started");
    let daemons = running_daemons(data);
    ensure!(Vec::from_iter(daemons.keys()) == ["mds.a", "mgr.x", "mon.a", "nbd.a", "osd.0", "s3.a"], "{daemons:?}");

    fs::rename(data.join("log"), data.join("rotated"))?;
    fs::create_dir(data.join("log"))?;
    signal(&up, Signal::SIGHUP)?;
    for (name, process) in &daemons {
        wait_until(&format!("{name} reopens its log"), || Ok(has_logged(data, name, "reopened the log"))).await?;
        let stderr = fs::read_link(format!("/proc/{}/fd/2", process.pid))?;
        ensure!(stderr.ends_with(format!("log/{name}.log")), "standard error of {name} is {}", stderr.display());
    }
    ensure!(running_daemons(data) == daemons && up.try_wait()?.is_none());

    let osd = daemons["osd.0"];
    let watcher = fs::read_to_string(format!("/proc/{0}/task/{0}/children", osd.pid))?;
    kill(Pid::from_raw(watcher.trim().parse().context("the OSD has one child")?), Signal::SIGHUP)?;
    osd.signal(Signal::SIGKILL)?;
    wait_until("the exit watcher reports", || Ok(has_logged(data, "osd.0", "its exit watcher is reporting"))).await?;

    expect(&Command::new(program()?).args(["down", "--data", text(data)]).output()?, 0, "stopped 5 daemons")?;
    ensure!(up.wait()?.success(), "a foreground `up` exits after `ika down`");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sigterm_ends_a_start_that_waits_and_stops_only_what_it_started() -> Result<()> {
    let cluster = TestCluster::start_sized(1, 1, 1 << 30).await?;
    // The gateway cannot become ready while client I/O is paused.
    expect(&cluster.ika(&["osd", "pause"])?, 0, "")?;
    let before = running_daemons(cluster.path());
    let mut up = Command::new(cluster.program());
    let mut up = up.args(["up", "--detach", "--data", text(cluster.path())]).stderr(Stdio::piped()).spawn()?;
    let mut lines = BufReader::new(up.stderr.take().context("piped")?).lines().map_while(Result::ok);
    wait_until("the gateway is starting", || Ok(has_logged(cluster.path(), "s3.a", "daemon starting"))).await?;
    signal(&up, Signal::SIGTERM)?;
    ensure!(lines.any(|line| line.contains("interrupted; repeating")) && up.wait()?.code() == Some(1));
    ensure!(running_daemons(cluster.path()) == before);
    Ok(())
}
