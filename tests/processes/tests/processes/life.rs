//! A cluster's life as an operator sees it: started, stopped, started again, interrupted, and asked for the impossible.

use std::{
    fs,
    io::{BufRead, BufReader, Write},
    net::TcpListener,
    path::Path,
    process::{Command, Output, Stdio},
};

use anyhow::{Context, Result, ensure};
use local::RunningProcess;
use nix::sys::signal::Signal;
use tests_daemons::{TestCluster, eventually, program, temporary_folder, wait_until};

fn ika(arguments: &[&str]) -> Result<Output> {
    Command::new(program()?).args(arguments).output().context("run ika")
}

fn text(path: &Path) -> &str {
    path.to_str().expect("temporary folders have plain names")
}

/// Asks for what cannot be, and expects exit code 1 and one sentence with these words.
fn expect_refusal(arguments: &[&str], words: &str) -> Result<()> {
    let output = ika(arguments)?;
    let said = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.code() == Some(1), "ika {arguments:?} ended with {}: {said}", output.status);
    ensure!(said.contains(words), "ika {arguments:?} said {said:?}, not a word of {words:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_keeps_its_data_from_start_to_start() -> Result<()> {
    let cluster = TestCluster::start(1, 3).await?;
    let data = cluster.path().to_owned();
    let object = cluster.connect().await?.pool("test").await?.object("kept");
    object.write_full("from one life to the next").await?;

    let again = ika(&["up", "--detach", "--data", text(&data)])?;
    ensure!(again.status.success(), "a second `up` ends well: {}", String::from_utf8_lossy(&again.stderr));
    ensure!(String::from_utf8_lossy(&again.stdout).contains("already up"), "and says that everything ran before");

    let down = ika(&["down", "--data", text(&data)])?;
    ensure!(String::from_utf8_lossy(&down.stdout).contains("stopped 8 daemons"), "{down:?}");
    ensure!(fs::read_dir(data.join("run"))?.next().is_none(), "no process is written down any more");

    let monitor = client::Config::load(&data.join("ika.toml"))?.monitors[0];
    let listed = ika(&["host", "ls", "--timeout", "1s", "--config", text(&data.join("ika.toml"))])?;
    let names_cause = String::from_utf8_lossy(&listed.stderr).contains("waiting for the monitors");
    ensure!(listed.status.code() == Some(7) && names_cause, "{listed:?}");
    let taken = TcpListener::bind(monitor).context("take the monitor's port")?;
    expect_refusal(&["up", "--detach", "--data", text(&data)], "mon.a: cannot listen on")?;
    drop(taken);

    cluster.up().await.context("start again")?;
    let object = cluster.connect().await?.pool("test").await?.object("kept");
    ensure!(object.read_all().await? == "from one life to the next");
    let errors = cluster.error_lines()?;
    ensure!(errors.is_empty(), "unexpected ERROR lines:\n{}", errors.join("\n"));
    Ok(())
}

/// `up` once took a process that the kernel was still ending for one that runs, and called the cluster healthy without it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_daemon_that_was_killed_a_moment_ago_is_started() -> Result<()> {
    let cluster = TestCluster::start(1, 3).await?;
    for daemon in ["osd.0", "osd.1", "osd.2"] {
        let find = || RunningProcess::find(&cluster.path().join("run").join(daemon));
        let killed = find()?.context("it runs")?;
        killed.signal(Signal::SIGKILL)?;
        // Not by the program: an idle daemon has ended before that has begun.
        cluster.up().await?;
        ensure!(find()?.is_some_and(|process| process != killed), "{daemon} was not started anew");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_agent_restarts_nothing_and_ends_with_the_daemons() -> Result<()> {
    let cluster = TestCluster::start_sized(1, 1, 1 << 30).await?;
    let find_agent = || RunningProcess::find(&cluster.path().join("agent/host.agent"))?.context("no agent runs");
    let agent = find_agent()?;
    wait_until("the agent has backed up the monitor", || Ok(cluster.path().join("backups/monitors").exists())).await?;
    let manager = local::running_daemons(cluster.path())["mgr.x"];
    manager.signal(Signal::SIGKILL)?;
    wait_until("the manager has ended", || Ok(!manager.is_running())).await?;

    let mut worker = Command::new(cluster.program());
    worker.args(["job", "worker", "--id", "one"]).env("IKA_CONFIG", cluster.path().join("ika.toml"));
    let mut worker = worker.stdout(Stdio::null()).spawn()?;
    let counted = eventually("`ika versions` counts the agent and the worker", || {
        let versions = cluster.ika_json(&["versions"])?;
        let has_one = |kind: &str| versions[kind].as_object().is_some_and(|counts| counts.values().eq([&1]));
        ensure!(has_one("agent") && has_one("job"), "{versions}");
        Ok(())
    })
    .await;
    worker.kill().and_then(|()| worker.wait())?;
    counted?;
    ensure!(cluster.ika_json(&["host", "ls"])? == serde_json::json!([]));
    let (keyring, grants) = (cluster.scratch().join("keyring"), "allow service config-key rx, allow service osd r");
    fs::write(&keyring, cluster.ika(&["auth", "get-or-create", "client.lister", "mon", grants])?.stdout)?;
    let listed = cluster.ika(&["host", "ls", "--name", "client.lister", "--keyring", text(&keyring)])?;
    let has_notice = String::from_utf8_lossy(&listed.stderr).contains("cannot check the monitors");
    ensure!(listed.status.success() && listed.stdout.starts_with(b"HOST") && has_notice, "{listed:?}");
    let daemons = local::running_daemons(cluster.path());
    ensure!(daemons.keys().eq(["mon.a", "osd.0"]), "{daemons:?}");

    daemons.values().try_for_each(|process| process.signal(Signal::SIGKILL))?;
    wait_until("the agent has ended", || Ok(!agent.is_running())).await?;
    ensure!(local::running_daemons(cluster.path()).is_empty());
    cluster.up().await?;
    let agent = find_agent()?;
    ensure!(local::down(cluster.path()).await? == 3 && !agent.is_running());
    Ok(())
}

#[test]
fn an_interrupted_start_is_completed_by_the_next() -> Result<()> {
    let place = temporary_folder()?;
    let data = place.path().join("cluster");
    let arguments = ["up", "--mons", "1", "--osds", "3", "--osd-size", "1G", "--data", text(&data)];
    let mut first = Command::new(program()?).args(arguments).stdout(Stdio::null()).stderr(Stdio::piped()).spawn()?;
    let said = first.stderr.take().context("its words are piped")?;
    let second_osd =
        BufReader::new(said).lines().map_while(|line| line.ok()).find(|line| line.contains("creating osd.1"));
    ensure!(second_osd.is_some(), "it said that it was creating osd.1");
    first.kill()?;
    first.wait()?;

    // In the foreground this time; SIGINT, as Ctrl-C sends it, stops everything.
    let mut second =
        Command::new(program()?).args(arguments).stdout(Stdio::piped()).stderr(Stdio::inherit()).spawn()?;
    let words = second.stdout.take().context("its words are piped")?;
    let healthy = BufReader::new(words).lines().map_while(|line| line.ok()).find(|line| line.contains("Ctrl-C stops"));
    let interrupt = Command::new("kill").args(["-INT", &second.id().to_string()]).status()?;
    let ended = second.wait()?;
    ensure!(healthy.is_some(), "the cluster became healthy");
    ensure!(interrupt.success() && ended.success(), "Ctrl-C ends it well: {ended}");
    ensure!(fs::read_dir(data.join("run"))?.next().is_none(), "no process is left");
    Ok(())
}

#[test]
fn what_cannot_be_is_refused_with_a_sentence() -> Result<()> {
    let place = temporary_folder()?;
    let file = place.path().join("a-file");
    fs::File::create(&file)?.write_all(b"not a folder")?;
    let inside_a_file = file.join("cluster");
    expect_refusal(&["up", "--detach", "--data", text(&inside_a_file)], "create directory")?;
    let fresh = place.path().join("fresh");
    expect_refusal(&["up", "--detach", "--data", text(&fresh), "--osd-size", "100000T"], "use a smaller --osd-size")?;
    // The folder that the attempt left is no hindrance to a better one: this one fails only at its number of hosts.
    expect_refusal(&["up", "--detach", "--data", text(&fresh), "--osd-size", "1G", "--hosts", "4"], "expected 1 to 3")?;
    expect_refusal(&["up", "--detach", "--data", text(place.path())], "but no ika.toml")?;
    expect_refusal(&["up", "--detach", "--data", text(&fresh), "--mons", "9"], "1 to 7 monitors")?;
    expect_refusal(&["down", "--data", text(&file)], "holds no cluster")?;
    ensure!(fs::read(&file)? == b"not a folder", "what was there is untouched");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_repeated_upgrade_starts_only_the_daemon_that_it_has_left_stopped() -> Result<()> {
    let cluster = TestCluster::start_sized(1, 1, 1 << 30).await?;
    cluster.stop("osd.0").await?;
    let running = || local::running_daemons(cluster.path()).into_keys().collect::<Vec<_>>();
    // A program that cannot start leaves the same state as a kill between the stop and the start.
    let client = cluster.connect().await?;
    let failed =
        local::hosts::upgrade_directory(&client, cluster.path(), Path::new("/bin/false"), true, &mut |_| {}).await;
    ensure!(failed.is_err() && running() == ["mgr.x"], "{failed:?} {:?}", running());
    cluster.ika_json(&["upgrade", "start", "--timeout", "60", "--data", text(cluster.path())])?;
    ensure!(running() == ["mgr.x", "mon.a"], "{:?}", running());
    ensure!(fs::read_dir(cluster.path().join("restarting"))?.next().is_none());
    Ok(())
}

#[tokio::test]
async fn a_program_starts_uses_and_stops_a_cluster() -> Result<()> {
    let cluster = TestCluster::start_sized(1, 1, 1 << 30).await?;
    cluster.stop("osd.0").await?;
    let started = local::up(&local::UpOptions::new(cluster.path(), cluster.program()), |_| {}).await?;
    ensure!(started.started == ["osd.0"] && started.running.len() == 2, "{started:?}");
    started.cluster.pool("test").await?.object("written").write_full("by the returned client").await?;
    ensure!(started.stop().await? == 3);
    Ok(())
}
