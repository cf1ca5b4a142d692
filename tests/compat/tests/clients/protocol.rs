//! The gateway under unusual requests, slow clients, TLS and a full cluster. The checks are in `python/`.

use std::{
    fs,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use anyhow::{Context, Result, ensure};
use telemetry::ProcessStatistics;
use tests_compat::{Tool, Tools, assert_equal_trees, make_tree, run};
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    process::Child,
};
use types::Seed;

use crate::gateway::Gateway;

/// Both memory budgets, half a MiB for each of a thousand connections, and 128 MiB for the rest.
const MEMORY_BYTES_MAX: u64 = (2 * 192 + 500 + 128) << 20;

/// A further gateway of the cluster, with options of its own.
pub(crate) struct Extra {
    process: Child,
    pub address: String,
    log: PathBuf,
}

impl Extra {
    pub async fn start(gateway: &Gateway, id: &str, options: &[&str]) -> Result<Self> {
        let log = gateway.cluster.path().join(format!("log/s3.{id}.log"));
        let mut command = tokio::process::Command::new(gateway.cluster.program());
        command.args(["s3", "run", "--id", id, "--port", "0"]).args(options).arg("--log").arg(&log);
        command.arg("--config").arg(gateway.cluster.path().join("ika.toml")).current_dir(gateway.cluster.scratch());
        let mut process = command.stdout(Stdio::piped()).kill_on_drop(true).spawn().context("start a gateway")?;
        let mut line = String::new();
        BufReader::new(process.stdout.take().context("the output is a pipe")?).read_line(&mut line).await?;
        let address = line.split_whitespace().last().context("the gateway did not start")?.to_owned();
        Ok(Self { process, address, log })
    }

    fn check(&self, gateway: &Gateway, python: &Path, scheme: &str, name: &str) -> Result<()> {
        let mut command = script(gateway, python, "operation.py");
        command.env("AWS_ENDPOINT_URL", format!("{scheme}://{}", self.address)).env("GATEWAY_LOG", &self.log);
        run(command.arg(name)).map(drop)
    }
}

pub(crate) fn script(gateway: &Gateway, python: &Path, name: &str) -> Command {
    let mut command = gateway.command(python);
    command.arg("-B").arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("python").join(name));
    command.current_dir(gateway.cluster.scratch());
    command
}

#[tokio::test]
async fn requests_are_implemented_or_refused() -> Result<()> {
    let Some(python) = Tools::new()?.find(Tool::Boto3) else { return Ok(()) };
    let gateway = Gateway::start_unreplicated().await?;
    run(&mut script(&gateway, &python, "protocol.py"))?;
    gateway.assert_no_errors()
}

#[tokio::test]
async fn stalled_clients_block_no_others_and_time_out() -> Result<()> {
    let Some(python) = Tools::new()?.find(Tool::Boto3) else { return Ok(()) };
    let gateway = Gateway::start_small().await?;
    let patient = Extra::start(&gateway, "patient", &["--idle-timeout", "1h"]).await?;
    patient.check(&gateway, &python, "http", "stalled_clients")?;
    let process = patient.process.id().context("the gateway is running")?;
    let peak = ProcessStatistics::of_process(process).context("read the gateway's statistics")?.resident_bytes_peak;
    eprintln!("peak memory with a thousand stalled clients: {} MiB", peak >> 20);
    ensure!(peak < MEMORY_BYTES_MAX, "the gateway used {peak} bytes");
    let strict = Extra::start(&gateway, "strict", &["--idle-timeout", "3s", "--max-connections", "1"]).await?;
    strict.check(&gateway, &python, "http", "idle_timeout")?;
    gateway.assert_no_errors()
}

#[tokio::test]
async fn a_full_cluster_serves_reads_and_deletions() -> Result<()> {
    let Some(python) = Tools::new()?.find(Tool::Boto3) else { return Ok(()) };
    let gateway = Gateway::start_small().await?;
    run(script(&gateway, &python, "operation.py").arg("before_full"))?;
    for (command, ratio) in
        [("set-nearfull-ratio", "0.005"), ("set-backfillfull-ratio", "0.007"), ("set-full-ratio", "0.01")]
    {
        run(Command::new(gateway.cluster.program())
            .args(["osd", command, ratio])
            .env("IKA_CONFIG", gateway.cluster.path().join("ika.toml")))?;
    }
    run(script(&gateway, &python, "operation.py").arg("until_full"))?;
    gateway.cluster.kill("s3.a").await?;
    gateway.cluster.start_daemon("s3.a")?;
    run(script(&gateway, &python, "operation.py").arg("when_full"))?;
    gateway.cluster.ika_json(&["s3", "env", "--user", "tester"])?;
    let collected = gateway.cluster.ika_json(&["s3", "gc"])?;
    ensure!(collected["garbage"]["bytes"].as_u64() >= Some(27 << 20), "{collected}");
    Ok(())
}

#[tokio::test]
async fn the_gateway_serves_tls_and_works_behind_a_proxy() -> Result<()> {
    let tools = Tools::new()?;
    let (Some(python), Some(openssl)) = (tools.find(Tool::Boto3), tools.find(Tool::Openssl)) else { return Ok(()) };
    let gateway = Gateway::start_unreplicated().await?;
    for name in ["first", "second"] {
        let arguments = format!(
            "req -x509 -newkey rsa:2048 -nodes -days 2 -subj /CN={name} -addext subjectAltName=IP:127.0.0.1 \
             -keyout {name}.key -out {name}.crt"
        );
        run(Command::new(&openssl).args(arguments.split_whitespace()).current_dir(gateway.cluster.scratch()))?;
    }
    let mismatched =
        Extra::start(&gateway, "mismatched", &["--tls-cert", "first.crt", "--tls-key", "second.key"]).await;
    ensure!(mismatched.is_err(), "a gateway started with the key of another certificate");
    let secure = Extra::start(&gateway, "secure", &["--tls-cert", "first.crt", "--tls-key", "first.key"]).await?;
    secure.check(&gateway, &python, "https", "tls")?;
    let proxied = Extra::start(&gateway, "proxied", &["--behind-proxy", "--domain", "s3.test"]).await?;
    proxied.check(&gateway, &python, "http", "proxy")
}

/// s3cmd signs with the region `US` unless told otherwise. The user has keys from another server.
#[tokio::test]
async fn s3cmd_works_with_its_default_region_and_given_keys() -> Result<()> {
    let Some(s3cmd) = Tools::new()?.find(Tool::S3cmd) else { return Ok(()) };
    let gateway = Gateway::start_unreplicated().await?;
    let scratch = gateway.cluster.scratch();
    let secret = scratch.join("secret");
    fs::write(&secret, "\u{feff}old/secret+key\r\n")?;
    let secret = secret.to_str().context("the path is text")?;
    gateway.cluster.ika_json(&[
        "s3",
        "user",
        "create",
        "moved",
        "--access-key",
        "OLDKEY",
        "--secret-key-file",
        secret,
    ])?;
    make_tree(&scratch.join("here"), 20, 200 << 10, Seed(10))?;
    fs::create_dir(scratch.join("back"))?;
    let host = gateway.export("AWS_ENDPOINT_URL")?.trim_start_matches("http://");
    let settings =
        format!("access_key = OLDKEY\nsecret_key = old/secret+key\nhost_base = {host}\nhost_bucket = {host}");
    fs::write(scratch.join(".s3cfg"), format!("[default]\n{settings}\nuse_https = False\n"))?;
    for arguments in
        ["mb s3://tree", "sync here/ s3://tree/", "sync s3://tree/ back/", "rb --recursive --force s3://tree"]
    {
        let mut command = Command::new(&s3cmd);
        command.env_clear().env("LANG", "C.UTF-8").env("HOME", scratch).env("AWS_EC2_METADATA_DISABLED", "true");
        run(command.args(arguments.split(' ')).current_dir(scratch))?;
    }
    assert_equal_trees(&scratch.join("here"), &scratch.join("back"))?;
    gateway.assert_no_errors()
}
