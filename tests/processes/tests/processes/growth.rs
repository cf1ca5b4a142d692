//! A cluster that grows by a host: `ika join` with a token, again and again, and with tokens that are good no more.

use std::{fs, os::unix::fs::PermissionsExt, path::Path, process::Output};

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tests_daemons::TestCluster;

use crate::new_host::{NewHost, new_token, wait_for};

fn groups_on(osd: &str, output: &Output) -> usize {
    let answer: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
    let on =
        |pg: &&Value| pg["acting"].as_array().is_some_and(|acting| acting.contains(&json!(osd.parse::<u64>().ok())));
    answer["pg_stats"].as_array().into_iter().flatten().filter(on).count()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tokens_that_are_good_no_more_let_nobody_in() -> Result<()> {
    let cluster = TestCluster::start(1, 3).await?;
    let host = NewHost::of(&cluster, "other")?;
    host.must_not_join(&[], "a join token is required")?;
    let (token, entity) = new_token(&cluster, "1h")?;
    host.must_not_join(&["--token", &token[..token.len() - 1]], "truncated join token")?;
    let unreachable = ["--mon", "127.0.0.1:1", "--token", &token, "--dry-run"];
    let output = host.ika("join", &unreachable)?;
    ensure!(String::from_utf8_lossy(&output.stderr).contains("no monitor can be reached"), "{output:?}");
    ensure!(cluster.ika(&["auth", "rm", &entity])?.status.success());
    host.must_not_join(&["--token", &token], "it has expired, was revoked")?;

    let (token, entity) = new_token(&cluster, "1s")?;
    wait_for(&cluster, &["auth", "get", &entity], |output| !output.status.success()).await?;
    host.must_not_join(&["--token", &token], "it has expired, was revoked")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_host_joins_with_one_command_and_takes_its_share() -> Result<()> {
    // A new OSD's share depends on the weights of the others.
    let cluster = TestCluster::start_sized(1, 3, 1 << 30).await?;
    let pool = cluster.connect().await?.pool("test").await?;
    pool.object("before").write_full("written before").await?;
    let host = NewHost::of(&cluster, "other")?;
    let (token, entity) = new_token(&cluster, "1h")?;
    let file = cluster.scratch().join("token");
    fs::write(&file, format!("{token}\n"))?;
    let file = file.to_str().context("temporary folders have plain names")?;
    let wanted = ["--token-file", file, "--osds", "2", "--osd-size", "1G"];

    let planned = host.must_join(&[&wanted[..], &["--dry-run"]].concat())?;
    ensure!(planned.contains("add host other") && !host.data().exists(), "{planned}");
    let said = host.must_join(&wanted)?;
    ensure!(said.contains("with osd.3, osd.4"), "{said}");
    let mode = fs::metadata(host.data().join("ika.toml"))?.permissions().mode();
    ensure!(mode & 0o777 == 0o600, "only its owner may read the cluster's file: {mode:o}");
    let tree = cluster.ika_json(&["osd", "tree"])?;
    let nodes = tree["nodes"].as_array().context("the tree has nodes")?;
    let other = nodes.iter().find(|node| node["name"] == "other").context("the host has a place")?;
    let mut below: Vec<u64> = other["children"].as_array().into_iter().flatten().filter_map(Value::as_u64).collect();
    below.sort_unstable();
    ensure!((&other["type"], below) == (&json!("host"), vec![3, 4]), "{tree}");

    let groups = ["pg", "ls-by-osd", "3", "--format", "json"];
    wait_for(&cluster, &groups, |output| groups_on("3", output) > 0).await?;
    pool.object("after").write_full("written after").await?;
    ensure!(pool.object("before").read_all().await? == "written before");

    // Again: nothing new, so no token either; what was killed is started.
    ensure!(cluster.ika(&["auth", "rm", &entity])?.status.success());
    local::stop_daemon(host.data(), "osd.4", local::StopOrder::AtOnce).await?;
    let said = host.must_join(&["--osds", "2"])?;
    ensure!(said.contains("already up   osd.3\n"), "{said}");
    ensure!(cluster.ika_json(&["osd", "ls"])? == json!([0, 1, 2, 3, 4]), "nothing was made twice");

    // The first host takes the next free number for its next OSD, not the fourth of its own.
    let data = cluster.path().to_str().context("temporary folders have plain names")?;
    let grown = cluster.ika(&["up", "--detach", "--data", data, "--osds", "4"])?;
    ensure!(grown.status.success(), "{}", String::from_utf8_lossy(&grown.stderr));
    ensure!(cluster.path().join("osd.5").exists() && !cluster.path().join("osd.3").exists());
    ensure!(pool.object("after").read_all().await? == "written after");

    // The host's own key adds OSDs. The host never gets the cluster key.
    let said = host.must_join(&["--osds", "3"])?;
    ensure!(said.contains("with osd.3, osd.4, osd.6"), "{said}");
    ensure!(client::Config::load(&host.data().join("ika.toml"))?.key.is_none());

    let key = toml_line(&cluster.path().join("ika.toml"), "key")?;
    for folder in [cluster.path(), host.data()] {
        for log in fs::read_dir(folder.join("log"))? {
            let text = fs::read_to_string(log?.path())?;
            ensure!(!text.contains(&key) && !text.contains(&token), "a secret is in a log of {}", folder.display());
        }
    }
    let down = host.ika("down", &[])?;
    ensure!(String::from_utf8_lossy(&down.stdout).contains("stopped 3 daemons"), "{down:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn copies_go_to_different_hosts_when_there_are_enough() -> Result<()> {
    let cluster = TestCluster::start_on_one_host(3).await?;
    let pool = cluster.connect().await?.pool("test").await?;
    pool.object("kept").write_full("on one host first").await?;
    let setting =
        |name: &str| Ok::<_, anyhow::Error>(cluster.ika_json(&["osd", "pool", "get", "test", name])?[name].take());
    ensure!(setting("crush_rule")? == "replicated_osd", "copies on one host are on different OSDs");
    let (token, _) = new_token(&cluster, "1h")?;
    let hosts = [NewHost::of(&cluster, "second")?, NewHost::of(&cluster, "third")?];
    for host in &hosts {
        host.must_join(&["--token", &token, "--osd-size", "1G"])?;
    }
    let could =
        |output: &Output| String::from_utf8_lossy(&output.stdout).contains("could use host as the failure domain");
    wait_for(&cluster, &["health", "detail"], could).await?;
    ensure!(cluster.ika(&["config", "set", "mon", "mon_failure_domain_widens_after", "1s"])?.status.success());
    let is_wide = |output: &Output| String::from_utf8_lossy(&output.stdout).contains("replicated_rule");
    wait_for(&cluster, &["osd", "pool", "get", "test", "crush_rule"], is_wide).await?;
    ensure!(pool.object("kept").read_all().await? == "on one host first");
    ensure!(cluster.ika(&["osd", "pool", "set", "test", "failure_domain", "osd"])?.status.success());
    ensure!(setting("crush_rule")? == "replicated_osd", "one command undoes it");
    Ok(())
}

/// The value of `NAME = "…"`.
fn toml_line(path: &Path, name: &str) -> Result<String> {
    let text = fs::read_to_string(path)?;
    let value = text.lines().find_map(|line| line.strip_prefix(name)?.trim_start().strip_prefix('='));
    Ok(value.with_context(|| format!("the file has `{name}`"))?.trim().trim_matches('"').to_owned())
}
