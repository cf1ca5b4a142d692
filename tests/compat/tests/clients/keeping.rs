//! What buckets keep, seen through two gateways and with small index leaves. The checks are in `python/`.

use std::{
    fs,
    net::TcpListener,
    path::Path,
    process::{Command, Stdio},
};

use anyhow::{Context, Result, bail, ensure};
use tests_compat::{Tool, Tools, run};
use tests_daemons::wait_until;
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    process::Child,
};

use crate::{gateway::Gateway, is_long};

/// Acknowledged PUTs between two kills. With leaves of eight keys, about every fifth PUT splits a leaf.
const WRITES_BETWEEN: usize = 60;

struct Pair {
    first: Gateway,
    second: Child,
    second_port: u16,
}

async fn start_second(first: &Gateway, port: u16) -> Result<Child> {
    let mut command = tokio::process::Command::new(first.cluster.program());
    command.args(["s3", "run", "--id", "b", "--port", &port.to_string()]);
    command.arg("--log").arg(first.cluster.path().join("log/s3.b.log"));
    command.arg("--config").arg(first.cluster.path().join("ika.toml"));
    let mut process = command.stdout(Stdio::piped()).kill_on_drop(true).spawn().context("start a gateway")?;
    let mut line = String::new();
    BufReader::new(process.stdout.take().context("the output is a pipe")?).read_line(&mut line).await?;
    ensure!(line.contains("serves on"), "the second gateway did not start");
    Ok(process)
}

impl Pair {
    async fn start() -> Result<Self> {
        let first = Gateway::start_small().await?;
        first.cluster.ika_json(&["s3", "option", "set", "index_leaf_keys", "8"])?;
        let second_port = TcpListener::bind("127.0.0.1:0")?.local_addr()?.port();
        Ok(Self { second: start_second(&first, second_port).await?, first, second_port })
    }

    fn script(&self, python: &Path, name: &str) -> Command {
        let mut command = self.first.command(python);
        command.arg("-B").arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("python").join(name));
        command.env("IKA", self.first.cluster.program()).env("IKA_CONFIG", self.first.cluster.path().join("ika.toml"));
        command.env("SECOND_ENDPOINT", format!("http://127.0.0.1:{}", self.second_port));
        command
    }
}

#[tokio::test]
async fn buckets_keep_versions_locks_lifecycles_and_encrypted_objects() -> Result<()> {
    let Some(python) = Tools::new()?.find(Tool::Boto3) else { return Ok(()) };
    let pair = Pair::start().await?;
    run(&mut pair.script(&python, "keeping.py"))?;
    pair.first.assert_no_errors()
}

#[tokio::test]
async fn kills_during_index_splits_lose_no_object_and_disturb_no_listing() -> Result<()> {
    let Some(python) = Tools::new()?.find(Tool::Boto3) else { return Ok(()) };
    let mut pair = Pair::start().await?;
    let journal = pair.first.cluster.scratch().join("acknowledged");
    let mut load = tokio::process::Command::from(pair.script(&python, "splits.py"));
    let mut load = load.arg(&journal).stdout(Stdio::piped()).kill_on_drop(true).spawn().context("start the load")?;
    let victims = ["s3.a", "s3.b", "osd.1", "s3.b", "s3.a", "osd.0"].into_iter().cycle();
    for victim in victims.take(if is_long() { 60 } else { 6 }) {
        wait_for_writes(&journal, &mut load).await?;
        if victim == "s3.b" {
            pair.second.kill().await?;
            pair.second = start_second(&pair.first, pair.second_port).await?;
        } else {
            pair.first.cluster.kill(victim).await?;
            pair.first.cluster.start_daemon(victim)?;
        }
    }
    wait_for_writes(&journal, &mut load).await?;
    fs::write(journal.with_extension("stop"), "")?;
    let output = load.wait_with_output().await?;
    ensure!(output.status.success(), "the load ended with {}", output.status);
    let output = String::from_utf8(output.stdout)?;
    let listed: u64 = output.lines().last().context("the load prints its number of keys")?.parse()?;
    let usage = &pair.first.cluster.ika_json(&["s3", "bucket", "ls"])?[0]["usage"];
    ensure!(usage["num_objects"] == listed && usage["size"] == listed * 10, "{usage} for {listed} keys");
    pair.first.assert_no_errors()
}

async fn wait_for_writes(journal: &Path, load: &mut Child) -> Result<()> {
    let count = || fs::read_to_string(journal).map_or(0, |text| text.lines().count());
    let wanted = count() + WRITES_BETWEEN;
    wait_until("more writes are acknowledged", || match load.try_wait()? {
        Some(status) => bail!("the load ended early with {status}"),
        None => Ok(count() >= wanted),
    })
    .await
}
