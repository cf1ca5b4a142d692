//! The twelve hosts of docs/operating/machine-room.md, built with the page's file and its cloud-init line.

use std::{fs, path::Path, process::Command};

use anyhow::{Context, Result, ensure};
use client::{Cluster, Config};
use serde_json::{Value, json};
use tests_daemons::{PATIENCE, test_in_own_network};

use super::{Fleet, eventually, stdout};

const PAGE: &str = include_str!("../../../../../docs/operating/machine-room.md");
/// The order of the joins. Two racks have two hosts each before the third has one.
const NAMES: [&str; 12] = ["a1", "a2", "b1", "b2", "c1", "a3", "a4", "b3", "b4", "c2", "c3", "c4"];

/// The first block of a language.
fn block(language: &str) -> Result<&'static str> {
    let rest = PAGE.split_once(&format!("```{language}\n")).with_context(|| format!("no {language} block"))?.1;
    Ok(rest.split_once("```").context("the block does not end")?.0)
}

/// Replaces the page's address and paths. Each host has its own directory `own`.
fn adapt(fleet: &Fleet, text: &str) -> String {
    let base = fleet.directory.path().display();
    text.replace("192.0.2.1", &fleet.hosts.address(0).to_string())
        .replace("/dev/", &format!("{base}/own/"))
        .replace("/run/", &format!("{base}/"))
}

/// Runs an `ika init` or `ika join` line under the host's name, and with its disks.
fn set_up(fleet: &Fleet, host: usize, name: &str, line: &str) -> Result<String> {
    let base = fleet.directory.path();
    for directory in ["own", name] {
        fs::create_dir_all(base.join(directory))?;
    }
    for disk in ["sdb", "sdc"].map(|disk| base.join(name).join(disk)).iter().filter(|disk| !disk.exists()) {
        fs::File::create(disk)?.set_len(2 << 30)?;
    }
    let data = fleet.processes[host].folder.display();
    let script = format!("hostname {name} && mount --bind {name} own && exec ./{} --data {data}", adapt(fleet, line));
    let mut command = fleet.hosts.command(host, Path::new("unshare"));
    stdout(command.args(["--uts", "--mount", "sh", "-c", &script]).current_dir(base).output()?)
}

/// Runs a line on the first host's configuration.
fn administer(fleet: &Fleet, line: &str) -> Result<String> {
    let mut command = Command::new(fleet.program());
    command.args(line.split(' ').skip(1)).env("IKA_CONFIG", fleet.config(0)).current_dir(fleet.directory.path());
    stdout(command.output()?).with_context(|| line.to_owned())
}

fn apply(fleet: &Fleet, file: &str) -> Result<Value> {
    fs::write(fleet.directory.path().join("next.toml"), file)?;
    Ok(serde_json::from_str(&administer(fleet, "ika cluster apply next.toml --format json")?)?)
}

#[test]
#[ignore = "takes minutes: ./dev test --long"]
fn twelve_hosts_are_built_from_one_file_and_serve_without_a_rack() -> Result<()> {
    let name = "managed_hosts::machine_room::twelve_hosts_are_built_from_one_file_and_serve_without_a_rack";
    test_in_own_network(name, 2, async {
        let (fleet, user_data) = (Fleet::with_hosts(12)?, block("yaml")?);
        let file = adapt(&fleet, block("toml")?);
        fs::write(fleet.directory.path().join("cluster.toml"), &file)?;
        let [init, first_apply, new_token] = block("sh")?.lines().collect::<Vec<_>>()[..] else {
            anyhow::bail!("expected three commands");
        };
        set_up(&fleet, 0, NAMES[0], init)?;
        println!("{}", administer(&fleet, first_apply)?);
        let value_after = |key: &str| user_data.split_once(key).and_then(|(_, rest)| rest.lines().next());
        let (token_file, join) = value_after("- path: ").zip(value_after("runcmd:\n  - ")).context("user data")?;
        fs::write(adapt(&fleet, token_file), administer(&fleet, new_token)?)?;

        let unlisted = set_up(&fleet, 1, "a9", join);
        ensure!(unlisted.is_err_and(|error| error.to_string().contains("does not list host a9")));
        for (host, name) in NAMES.iter().enumerate().skip(1) {
            set_up(&fleet, host, name, join)?;
        }
        eventually("the cluster matches the file", || {
            let preview = administer(&fleet, "ika cluster apply cluster.toml --dry-run")?;
            ensure!(preview.trim() == "nothing to change", "{preview}");
            Ok(())
        })
        .await?;
        fleet.wait_until_redundant().await?;
        eventually("the loss of a rack stops nothing", || {
            let protection = fleet.ika("protection")?;
            ensure!(protection["levels"]["rack"]["verdict"] == "keeps_serving", "{protection}");
            Ok(())
        })
        .await?;
        ensure!(fleet.ika("osd crush class ls-osd ssd")? == json!([0, 2, 4]));
        ensure!(fleet.ika("osd pool get databases crush_rule")?["crush_rule"] == "replicated_rack_ssd");
        for (host, name) in NAMES.iter().enumerate() {
            ensure!(Config::load(&fleet.config(host))?.key.is_some() == name.ends_with('1'), "the key of {name}");
        }
        let exported = administer(&fleet, "ika cluster export")?;
        println!("{exported}");
        ensure!(apply(&fleet, &exported)?["changes"] == json!([]));

        let second_disk = adapt(&fleet, "\"c4\"]\ndevices = [\"/dev/sdb\", \"/dev/sdc\"]");
        let report = apply(&fleet, &file.replace("\"c4\"]", &second_disk))?;
        ensure!(report["waiting"].as_array().map(Vec::len) == Some(3), "{report}");
        for (line, osds) in [("ika join", 12), (join, 13), (join, 13)] {
            set_up(&fleet, 11, "c4", line)?;
            ensure!(fleet.ika("osd ls")?.as_array().map(Vec::len) == Some(osds), "after {line}");
        }
        fleet.wait_until_redundant().await?;

        let cluster = Cluster::connect(&Config::load(&fleet.config(2))?).await?;
        let pools = [cluster.pool("images").await?, cluster.pool("databases").await?];
        let objects = || pools.iter().flat_map(|pool| (0..32).map(|number| pool.object(format!("{number}"))));
        for object in objects() {
            object.write_full(&b"before"[..]).await?;
        }
        for (host, _) in NAMES.iter().enumerate().filter(|(_, name)| name.starts_with('a')) {
            fleet.hosts.cut_off(host)?;
        }
        let without_rack = async {
            for object in objects() {
                ensure!(object.read_all().await? == b"before"[..]);
                object.write_full(&b"after"[..]).await?;
            }
            Ok(())
        };
        tokio::time::timeout(PATIENCE, without_rack).await.context("the objects are available without rack a")?
    })
}
