//! Maintenance, key rotation and recovery on hosts that run only monitors and managers.

use std::{fs, os::unix::fs::PermissionsExt};

use anyhow::{Context, Result, ensure};
use serde_json::json;
use tests_daemons::test_in_own_network;

use super::{Fleet, eventually, stdout};

impl Fleet {
    /// Runs a command on a host, with that host's configuration.
    fn on_host(&self, host: usize, line: &str) -> Result<String> {
        let mut command = self.hosts.command(host, &self.program());
        stdout(command.args(line.split(' ')).env("IKA_CONFIG", self.config(host)).output()?)
            .with_context(|| format!("ika {line}"))
    }

    fn add_diskless(&self, host: usize, roles: &str) -> Result<()> {
        let (first, data) = (self.hosts.address(0), self.processes[host].folder.display());
        let verb = match host {
            0 => format!("init --listen {first}"),
            _ => format!("join --mon {first} --token {}", self.on_host(0, "auth join-token --monitor")?.trim()),
        };
        self.on_host(host, &format!("{verb} --host h{host} --data {data} --role {roles}")).map(drop)
    }

    async fn wait_for_quorum(&self, size: usize) -> Result<()> {
        eventually(&format!("{size} monitors have a quorum"), || {
            let status = self.ika("quorum_status")?;
            ensure!(status["quorum_names"].as_array().map(Vec::len) == Some(size), "{status}");
            Ok(())
        })
        .await
    }
}

#[test]
fn maintenance_keeps_the_quorum_and_ends_without_one() -> Result<()> {
    test_in_own_network("managed_hosts::failures::maintenance_keeps_the_quorum_and_ends_without_one", 2, async {
        let fleet = &Fleet::empty()?;
        (0..3).try_for_each(|host| fleet.add_diskless(host, "mon,mgr"))?;
        fleet.wait_for_quorum(3).await?;
        eventually("a monitor may stop", || fleet.ika("mon ok-to-stop a").map(drop)).await?;
        let outcomes = std::thread::scope(|scope| {
            let enter = |host| scope.spawn(move || fleet.ika(&format!("host maintenance enter h{host}")));
            [1, 2].map(enter).map(|thread| thread.join().expect("the command does not panic"))
        });
        let (stopped, other, refusal) = match outcomes {
            [Ok(_), Err(refusal)] => (1, 2, refusal),
            [Err(refusal), Ok(_)] => (2, 1, refusal),
            outcomes => anyhow::bail!("exactly one host must stop: {outcomes:?}"),
        };
        ensure!(format!("{refusal:#}").contains("cannot stop"), "{refusal:#}");

        fleet.hosts.cut_off(other)?;
        fleet.on_host(stopped, &format!("--timeout 120 host maintenance exit h{stopped}"))?;
        ensure!(fleet.ika("host ls")?[stopped]["status"]["state"] == "active");
        Ok(())
    })
}

#[test]
fn hosts_keep_working_when_keys_are_rotated() -> Result<()> {
    test_in_own_network("managed_hosts::failures::hosts_keep_working_when_keys_are_rotated", 2, async {
        let fleet = Fleet::empty()?;
        fleet.add_diskless(0, "mon,mgr")?;
        fleet.add_diskless(1, "auto")?;
        let store = fs::metadata(fleet.processes[0].folder.join("mon.a"))?;
        ensure!(store.permissions().mode() & 0o777 == 0o700, "other users can read the monitor's store");

        // The second host has the old cluster key when it gets a monitor. The third never had that key.
        fleet.on_host(0, "auth rotate-cluster-key")?;
        fleet.add_diskless(2, "auto")?;
        fleet.wait_for_quorum(3).await?;

        let entities = ["client.host.h1", "client.s3.h1"];
        let keys = || entities.map(|entity| fleet.on_host(2, &format!("auth get-key {entity}")));
        let before = keys();
        for entity in entities {
            fleet.ika(&format!("auth get-or-create-pending {entity}"))?;
        }
        eventually("the agent and the gateway have committed their keys", || {
            let status = fleet.ika("auth status")?;
            ensure!(status["pending"] == json!([]), "{status}");
            Ok(())
        })
        .await?;
        for (before, after) in before.into_iter().zip(keys()) {
            ensure!(before? != after?);
        }

        let rotate = |file: &str| {
            fleet.on_host(2, &format!("auth rotate client.admin -o {}", fleet.processes[2].folder.join(file).display()))
        };
        ensure!(rotate("missing/keyring").is_err());
        fleet.on_host(0, "status").context("the old key is valid until the new one is stored")?;
        rotate("client.admin.keyring")?;
        eventually("the old key is refused", || fleet.on_host(0, "status").err().map(drop).context("accepted")).await?;

        // The leading host has an outdated administrator key now, and still assigns roles.
        fleet.ika("host drain h1")?;
        fleet.wait_for_quorum(2).await
    })
}

#[test]
fn a_host_runs_only_the_roles_that_it_was_given() -> Result<()> {
    test_in_own_network("managed_hosts::failures::a_host_runs_only_the_roles_that_it_was_given", 2, async {
        let fleet = Fleet::empty()?;
        fleet.add_diskless(0, "mon,mgr")?;
        let (first, data) = (fleet.hosts.address(0), fleet.processes[1].folder.display());
        let token =
            |options| fleet.on_host(0, &format!("auth join-token {options}")).map(|text| text.trim().to_owned());
        let join = |options: &str| fleet.on_host(1, &format!("join --host h1 --data {data} {options}"));
        let as_host = |line| fleet.on_host(1, &format!("--name client.host.h1 {line}"));
        let refused = |outcome: Result<String>, cause: &str| {
            let error = outcome.err().with_context(|| format!("no refusal with `{cause}`"))?;
            ensure!(format!("{error:#}").contains(cause), "{error:#}");
            Ok(())
        };
        let narrow = format!("--mon {first} --token {}", token("--role osd")?);
        refused(join(&format!("{narrow} --role mgr --dry-run")), "--role mgr needs a token")?;
        join(&format!("--mon {first} --token {} --role osd", token("1h")?))?;
        refused(as_host("auth enroll mgr.h1 h1"), "lacks the role mgr")?;
        refused(join("--role mgr"), "may run only osd")?;

        join("--role auto")?;
        eventually("health names the host that may not run the second manager", || {
            ensure!(fleet.on_host(0, "health detail --format json").is_ok_and(|text| text.contains("not run it: h1")));
            Ok(())
        })
        .await?;
        ensure!(join(&format!("--token {} --role mgr", token("--role mgr")?))?.contains("mgr.h1"));
        join("--role osd")?;
        refused(fleet.on_host(0, "auth get mgr.h1"), "does not exist")?;
        let hosts: serde_json::Value = serde_json::from_str(&fleet.on_host(0, "host ls --format json")?)?;
        ensure!(hosts[1]["allowed_roles"] == json!([]), "{hosts}");
        Ok(())
    })
}
