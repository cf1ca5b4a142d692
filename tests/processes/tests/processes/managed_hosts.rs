//! Hosts that are set up with the commands of docs/operating/install.md, each in its own network namespace.

use std::{
    fs,
    io::{BufRead, BufReader, Read, Write},
    net::{SocketAddr, TcpStream},
    path::PathBuf,
    process::{Command, Output, Stdio},
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use client::{Cluster, Config};
use serde_json::Value;
use tempfile::TempDir;
use tests_daemons::{Hosts, PATIENCE, Processes, eventually, program, temporary_folder, test_in_own_network};

mod failures;
mod machine_room;
mod networks;
mod racks;
mod rooms;

struct Fleet {
    /// Declared first, so that the daemons end before their directories and namespaces.
    processes: Vec<Processes>,
    hosts: Hosts,
    directory: TempDir,
    token: String,
}

impl Fleet {
    /// Runs `ika init` on the first host and `ika join` on the next two. A fourth host stays empty.
    async fn start() -> Result<Self> {
        let mut fleet = Self::empty()?;
        fleet.init(&["--listen", &fleet.hosts.address(0).to_string()])?;
        fleet.join(1)?;
        fleet.join(2)?;
        fleet.wait_until_redundant().await?;
        Ok(fleet)
    }

    /// Four hosts that have only the program.
    fn empty() -> Result<Self> {
        Self::with_hosts(4)
    }

    fn with_hosts(count: u8) -> Result<Self> {
        let directory = temporary_folder()?;
        let processes =
            (0..count).map(|host| Processes { folder: directory.path().join(format!("h{host}")) }).collect();
        let fleet = Self { processes, hosts: Hosts::start(count)?, directory, token: String::new() };
        fleet.install().map(|()| fleet)
    }

    fn init(&mut self, options: &[&str]) -> Result<()> {
        let text = self.set_up(0, &[&["init"], options].concat())?;
        let token = text.split_whitespace().find(|word| word.starts_with("ika-join-"));
        self.token = token.context("`ika init` prints a token")?.to_owned();
        Ok(())
    }

    fn program(&self) -> PathBuf {
        self.directory.path().join("ika")
    }

    /// Replaces the program as a package manager does.
    fn install(&self) -> Result<()> {
        let new = self.directory.path().join("ika.new");
        fs::copy(program()?, &new)?;
        Ok(fs::rename(new, self.program())?)
    }

    fn set_up(&self, host: usize, words: &[&str]) -> Result<String> {
        let device = self.directory.path().join(format!("disk{host}"));
        fs::File::create(&device)?.set_len(2 << 30)?;
        let mut command = self.hosts.command(host, &self.program());
        command.args(words).args(["--host", &format!("h{host}"), "--device"]).arg(device);
        stdout(command.arg("--data").arg(&self.processes[host].folder).output()?)
    }

    fn join(&self, host: usize) -> Result<()> {
        self.set_up(host, &["join", "--mon", &self.hosts.address(0).to_string(), "--token", &self.token]).map(drop)
    }

    fn config(&self, host: usize) -> PathBuf {
        self.processes[host].folder.join("ika.toml")
    }

    /// Runs a command outside the hosts, with the third host's configuration.
    fn run(&self, line: &str) -> Result<Output> {
        let mut command = Command::new(self.program());
        command.args(line.split(' ')).args(["--format", "json", "--timeout", "600"]);
        Ok(command.env("IKA_CONFIG", self.config(2)).output()?)
    }

    fn ika(&self, line: &str) -> Result<Value> {
        let text = stdout(self.run(line)?).with_context(|| format!("ika {line}"))?;
        if text.is_empty() { Ok(Value::Null) } else { Ok(serde_json::from_str(&text)?) }
    }

    fn refuses(&self, line: &str, cause: &str) -> Result<()> {
        let error = self.ika(line).err().with_context(|| format!("`ika {line}` succeeded"))?;
        ensure!(format!("{error:#}").contains(cause), "{error:#}");
        Ok(())
    }

    async fn wait_until_redundant(&self) -> Result<()> {
        eventually("every pool has three clean replicas", || {
            let (health, pools) = (self.ika("health detail")?, self.ika("osd pool ls detail")?);
            let pools = pools.as_array().context("a list of pools")?;
            ensure!(!pools.is_empty() && pools.iter().all(|pool| pool["size"] == 3), "{pools:?}");
            let states = self.ika("pg stat")?["pg_summary"]["num_pg_by_state"].take();
            ensure!(
                states.as_array().is_some_and(|states| states.len() == 1) && states[0]["name"] == "active+clean",
                "{states}"
            );
            ensure!(health["status"] == "HEALTH_OK", "{health}");
            Ok(())
        })
        .await
    }

    /// Sends a signed S3 request to a host's gateway.
    fn s3(&self, host: usize, key: &Value, arguments: &[&str], path: &str) -> Result<String> {
        let text = |name: &str| key[name].as_str().with_context(|| format!("no {name} in the reply of `ika s3 env`"));
        let user = format!("{}:{}", text("AWS_ACCESS_KEY_ID")?, text("AWS_SECRET_ACCESS_KEY")?);
        let mut curl = Command::new("curl");
        curl.args(["-sS", "--fail-with-body", "--noproxy", "*", "--max-time", "30", "--user", &user]);
        curl.args(["--aws-sigv4", "aws:amz:us-east-1:s3", "-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD"]);
        stdout(curl.args(arguments).arg(format!("http://{}:7480/{path}", self.hosts.address(host))).output()?)
    }

    /// Whether the host's manager serves the dashboard itself, rather than a redirect.
    fn serves_dashboard(&self, host: usize) -> Result<()> {
        let mut stream =
            TcpStream::connect_timeout(&SocketAddr::new(self.hosts.address(host), 8080), Duration::from_secs(2))?;
        stream.set_read_timeout(Some(Duration::from_secs(10)))?;
        stream.write_all(format!("GET / HTTP/1.1\r\nHost: {}:8080\r\n\r\n", self.hosts.address(host)).as_bytes())?;
        let mut status = [0; 12];
        stream.read_exact(&mut status)?;
        ensure!(&status == b"HTTP/1.1 200", "{}", String::from_utf8_lossy(&status));
        Ok(())
    }
}

fn stdout(output: Output) -> Result<String> {
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    ensure!(output.status.success(), "{}: {text}{}", output.status, String::from_utf8_lossy(&output.stderr));
    Ok(text)
}

#[test]
fn three_hosts_serve_without_any_one() -> Result<()> {
    if Command::new("curl").arg("--version").output().is_err() {
        tests_kit::skip("curl is not installed");
        return Ok(());
    }
    test_in_own_network("managed_hosts::three_hosts_serve_without_any_one", 2, async {
        let fleet = Fleet::start().await?;
        fleet.ika("osd pool create test")?;
        fleet.ika("osd pool application enable test test")?;
        let key = fleet.ika("s3 env")?;
        fleet.s3(0, &key, &["-X", "PUT"], "bucket")?;
        for lost in 0..3 {
            fleet.wait_until_redundant().await?;
            fleet.hosts.cut_off(lost)?;
            let others = [(lost + 1) % 3, (lost + 2) % 3];
            let objects = async {
                let pool = Cluster::connect(&Config::load(&fleet.config(others[0]))?).await?.pool("test").await?;
                pool.object(format!("without-{lost}")).write_full(&b"object"[..]).await?;
                for earlier in 0..=lost {
                    ensure!(pool.object(format!("without-{earlier}")).read_all().await? == b"object"[..]);
                }
                anyhow::Ok(())
            };
            tokio::time::timeout(PATIENCE, objects).await.context("objects are available")??;
            eventually("S3 is available", || {
                fleet.s3(others[0], &key, &["-X", "PUT", "--data-binary", "s3"], &format!("bucket/without-{lost}"))?;
                for earlier in 0..=lost {
                    ensure!(fleet.s3(others[1], &key, &[], &format!("bucket/without-{earlier}"))? == "s3");
                }
                Ok(())
            })
            .await?;
            let dashboard = || fleet.serves_dashboard(others[0]).or_else(|_| fleet.serves_dashboard(others[1]));
            eventually("the dashboard is available", dashboard).await?;
            eventually("`host ls` marks only the OSD and the monitor of the lost host", || {
                let mut list = Command::new(fleet.program());
                let list = stdout(list.args(["host", "ls"]).env("IKA_CONFIG", fleet.config(others[0])).output()?)?;
                let marked = list.lines().filter(|line| line.contains("(down)")).map(|line| line.split(' ').next());
                ensure!(marked.eq([Some(format!("h{lost}").as_str())]), "{list}");
                ensure!(list.contains(&format!("osd.{lost} (down)")), "{list}");
                let is_down_monitor = |daemon: &str| daemon.contains("mon.") && daemon.ends_with("(down)");
                ensure!(list.split([',', '\n']).filter(|daemon| is_down_monitor(daemon)).count() == 1, "{list}");
                let is_noted = |line: &&str| line.contains("(all OSDs down)") || line.contains("(no report for");
                let noted = list.lines().filter(is_noted).map(|line| line.split(' ').next());
                ensure!(noted.eq([Some(format!("h{lost}").as_str())]), "{list}");
                Ok(())
            })
            .await?;
            fleet.hosts.join(lost)?;
        }
        Ok(())
    })
}

#[test]
#[ignore = "takes minutes: ./dev test --long"]
fn hosts_are_upgraded_maintained_and_replaced_under_load() -> Result<()> {
    test_in_own_network("managed_hosts::hosts_are_upgraded_maintained_and_replaced_under_load", 2, async {
        let fleet = Fleet::start().await?;
        fleet.ika("osd pool create test")?;
        fleet.ika("osd pool application enable test test")?;
        fleet.wait_until_redundant().await?;
        let pool = Cluster::connect(&Config::load(&fleet.config(2))?).await?.pool("test").await?;
        let (stop, stopped) = tokio::sync::watch::channel(false);
        let load = tokio::spawn(async move {
            let (mut written, mut pace) = (0, tokio::time::interval(Duration::from_millis(200)));
            while !*stopped.borrow() {
                pace.tick().await;
                pool.object(format!("{written}")).write_full(format!("value {written}")).await?;
                written += 1;
            }
            for number in 0..written {
                ensure!(pool.object(format!("{number}")).read_all().await? == format!("value {number}"));
            }
            Ok(written)
        });

        let running = |host: usize| local::running_daemons(&fleet.processes[host].folder);
        let killed = running(1)["osd.1"];
        killed.signal(nix::sys::signal::Signal::SIGKILL)?;
        let restarted =
            || running(1).get("osd.1").filter(|process| **process != killed).map(drop).context("no new process");
        eventually("the agent has restarted osd.1", restarted).await?;

        fleet.install()?;
        fleet.ika("upgrade pause")?;
        let mut paused = Command::new(fleet.program());
        paused.args(["upgrade", "start", "--timeout", "180"]).env("IKA_CONFIG", fleet.config(2));
        let mut paused = paused.stderr(Stdio::piped()).spawn()?;
        let progress = BufReader::new(paused.stderr.take().context("standard error is piped")?);
        let has_paused = progress.lines().map_while(Result::ok).any(|line| line.contains("is paused"));
        paused.kill().and_then(|()| paused.wait())?;
        ensure!(has_paused, "the upgrade did not pause");
        fleet.ika("upgrade resume")?;
        // Three monitors, OSDs and gateways, two managers and two metadata servers.
        ensure!(fleet.ika("upgrade start")?["restarted"] == 13);
        ensure!(fleet.ika("upgrade status")?["steps"] == Value::Array(Vec::new()));

        fleet.wait_until_redundant().await?;
        fleet.ika("host maintenance enter h1")?;
        ensure!(running(1).into_keys().eq(["host.agent"]));
        fleet.refuses("host maintenance enter h0", "cannot stop")?;
        fleet.ika("host maintenance exit h1")?;
        fleet.wait_until_redundant().await?;

        fleet.refuses("host rm h0", "not drained")?;
        fleet.refuses("host drain h0", "add a host first")?;
        fleet.join(3)?;
        ensure!(fleet.ika("device ls h3")?[0]["osd"] == 3);
        fleet.ika("host drain h0")?;
        fleet.ika("host undrain h0")?;
        ensure!(fleet.ika("osd df")?["nodes"][0]["crush_weight"].as_f64() > Some(0.0));
        let is_in = || anyhow::Ok(fleet.ika("osd dump")?["osds"][0]["in"] == 1);
        ensure!(is_in()?);
        for line in ["osd reweight 0 0.75", "host drain h0", "host undrain h0"] {
            fleet.ika(line)?;
        }
        ensure!(fleet.ika("osd dump")?["osds"][0]["weight"] == 0.75, "the undrain has not restored the reweight");
        for line in ["osd out 0", "host drain h0", "host undrain h0"] {
            fleet.ika(line)?;
        }
        ensure!(!is_in()?, "the undrain has marked in an OSD that was out before the drain");
        fleet.ika("host drain h0")?;
        let as_first_host = format!("status --name client.host.h0 --config {}", fleet.config(0).display());
        fleet.ika(&as_first_host)?;
        fleet.ika("host rm h0")?;
        fleet.refuses(&as_first_host, "denied")?;
        ensure!(fleet.ika("host ls")?.as_array().map(Vec::len) == Some(3));
        ensure!(fleet.ika("quorum_status")?["quorum_names"].as_array().map(Vec::len) == Some(3));
        fleet.wait_until_redundant().await?;
        stop.send(true)?;
        ensure!(load.await?? > 0);
        Ok(())
    })
}
