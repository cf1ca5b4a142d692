//! Daemon keys: those of a new cluster, migration under load, the rights of an OSD's key, rotation and revocation.

use std::{
    fs,
    process::{Output, Stdio},
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use client::{Cluster, Config, ErrorKind};
use tests_daemons::{Load, TestCluster, eventually_within};
use types::Seed;

use crate::{new_host::text, operator::wait_for};

const PATIENCE: Duration = Duration::from_secs(60);

fn succeed(output: Output) -> Result<()> {
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}

async fn is_refused(config: &Config) -> bool {
    Cluster::connect(config).await.is_err_and(|error| error.kind == ErrorKind::Denied)
}

/// Each monitor applies a revocation on its own, shortly after the command has committed it.
async fn becomes_refused(config: &Config) -> bool {
    let refused = async || is_refused(config).await.then_some(()).context("it is admitted");
    eventually_within("the key is refused", Duration::from_secs(10), refused).await.is_ok()
}

fn encrypted_sessions(cluster: &TestCluster, osd: &str) -> Result<u64> {
    cluster.ika_json(&["daemon", osd, "perf", "dump"])?["connections"]["encrypted"].as_u64().context("a counter")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ika_up_gives_each_daemon_a_key_and_encrypts_sessions() -> Result<()> {
    let cluster = TestCluster::start_with_s3(1, 2, 1 << 30).await?;
    let shared = Config::load(&cluster.path().join("ika.toml"))?;
    ensure!(is_refused(&Config { name: "osd.0".parse()?, ..shared }).await, "an OSD may use the cluster key");
    for (daemon, entity) in [("osd.0", "client.admin"), ("mgr.x", "client.admin"), ("s3.a", "client.s3.a")] {
        let own = Config::load(&cluster.path().join("etc").join(daemon).join("ika.toml"))?;
        ensure!(own.key.is_none() && own.name.to_string() == entity, "{daemon} has {own:?}");
    }
    ensure!(encrypted_sessions(&cluster, "osd.0")? > 0 && encrypted_sessions(&cluster, "osd.1")? == 0);

    // A daemon that is started by hand gets a key too.
    let mut standby = tokio::process::Command::new(cluster.program());
    standby.args(["mgr", "run", "--id", "y", "--data", text(&cluster.scratch().join("mgr.y")), "--config"]);
    let _standby = standby.arg(cluster.path().join("ika.toml")).stdout(Stdio::null()).kill_on_drop(true).spawn()?;
    let client = cluster.connect().await?;
    tokio::time::timeout(PATIENCE, client.wait_for(|map| map.managers.standbys.contains_key("y"))).await??;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ika_up_replaces_the_keys_that_a_rebuilt_monitor_lacks() -> Result<()> {
    let cluster = TestCluster::start_sized(1, 1, 1 << 30).await?;
    cluster.connect().await?.pool("test").await?.object("kept").write_full("before the loss").await?;
    cluster.kill_all().await?;
    let [monitor, osd] = ["mon.a", "osd.0"].map(|name| cluster.path().join(name));
    fs::remove_dir_all(&monitor)?;
    succeed(cluster.ika(&["mon", "rebuild", "--id", "a", "--data", text(&monitor), "--from-osds", text(&osd)])?)?;
    cluster.up().await?;
    ensure!(cluster.ika_json(&["auth", "status"])?["daemon_keys_required"] == true);
    ensure!(cluster.connect().await?.pool("test").await?.object("kept").read_all().await? == "before the loss");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn daemons_get_their_own_keys_under_load() -> Result<()> {
    let cluster = TestCluster::start_with_shared_key(3, 3).await?;
    // A start changes neither the keys nor the encryption of an existing cluster.
    cluster.up().await?;
    ensure!(cluster.ika_json(&["auth", "status"])?["daemon_keys_required"] == false);
    ensure!(encrypted_sessions(&cluster, "osd.0")? == 0 && !cluster.path().join("etc").exists());
    let shared = Config::load(&cluster.path().join("ika.toml"))?;
    let client = cluster.connect().await?;
    let mut load = Load::start(&client, "test", 2, Seed(51)).await?;
    load.wait_for_more(10, PATIENCE).await?;
    succeed(cluster.ika(&["auth", "migrate"])?)?;
    load.wait_for_more(20, PATIENCE).await?;

    // Without the keyrings, only the old cluster key and the administrator's key derived from it are left.
    for name in ["osd.0", "mon.a", "client.admin"] {
        let old = Config { name: name.parse()?, folder: cluster.scratch().to_owned(), ..shared.clone() };
        ensure!(becomes_refused(&old).await, "{name} is admitted with the old cluster key");
    }
    let osd = Config { name: "osd.0".parse()?, key: None, ..shared.clone() };
    let as_osd = Cluster::connect(&osd).await?;
    for line in ["auth ls", "osd set noout", "config-key get a", "mon backup", "auth commit-pending osd.1"] {
        let reply = as_osd.command(line, Default::default(), "").await;
        ensure!(reply.is_err_and(|error| error.kind == ErrorKind::Denied), "an OSD may run `{line}`");
    }
    ensure!(as_osd.host_config().await.is_err_and(|error| error.kind == ErrorKind::Denied));
    let keyring = fs::read_to_string(cluster.path().join("osd.0.keyring"))?;
    for name in ["mon.a", "client.admin", "osd.1"] {
        let path = cluster.scratch().join("renamed.keyring");
        fs::write(&path, keyring.replace("osd.0", name))?;
        ensure!(is_refused(&Config { name: name.parse()?, keyring: Some(path), ..osd.clone() }).await, "{name}");
    }

    succeed(cluster.ika(&["auth", "get-or-create-pending", "osd.0"])?)?;
    for daemon in ["osd.1", "mon.b"] {
        cluster.kill(daemon).await?;
        cluster.start_daemon(daemon)?;
    }
    wait_for(&cluster, &["auth", "status"], |status| status["pending"].as_array().is_some_and(Vec::is_empty)).await?;
    ensure!(fs::read_to_string(cluster.path().join("osd.0.keyring"))? != keyring, "the key was not rotated");
    wait_for(&cluster, &["osd", "stat"], |status| status["num_up_osds"] == 3).await?;
    for daemon in ["osd.1", "mon.b"] {
        crate::new_host::wait_for(&cluster, &["tell", daemon, "perf", "dump"], |output| output.status.success())
            .await?;
    }

    let token = cluster.ika_json(&["auth", "join-token"])?["token"].as_str().context("a token")?.parse()?;
    let joining = Cluster::connect(&Config::from_token(&token, shared.monitors.clone())).await?;
    ensure!(joining.host_config().await.is_err_and(|error| error.kind == ErrorKind::Denied));
    let taken = joining.enroll(&osd.name, "new", cluster.scratch()).await;
    ensure!(taken.is_err_and(|error| error.kind == ErrorKind::Denied));
    let mut enrolled = Vec::new();
    for name in ["mds.new", "client.s3.new", "client.host.new"] {
        let config = Config { name: name.parse()?, folder: cluster.scratch().to_owned(), ..osd.clone() };
        joining.enroll(&config.name, "new", cluster.scratch()).await?;
        Cluster::connect(&config).await.with_context(|| format!("connect as {name}"))?;
        enrolled.push(config);
    }
    succeed(cluster.ika(&["auth", "rm-host", "new"])?)?;
    load.wait_for_more(20, PATIENCE).await?;
    for config in &enrolled {
        ensure!(becomes_refused(config).await, "{} is still admitted", config.name);
    }
    load.finish().await?;
    let errors = cluster.error_lines()?;
    ensure!(errors.is_empty(), "{errors:?}");
    Ok(())
}
