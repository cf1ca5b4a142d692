//! `ika s3 trace` against a gateway process.

use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use serde_json::Value;
use tests_compat::get_text;
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    process::Command,
};

use crate::gateway::Gateway;

#[tokio::test]
async fn a_trace_shows_a_denial_and_ends_successfully_on_sigint() -> Result<()> {
    let gateway = Gateway::start_unreplicated().await?;
    let mut trace = Command::new(gateway.cluster.program());
    trace.args(["s3", "trace", "--errors", "--format", "json", "--config"]);
    trace.arg(gateway.cluster.path().join("ika.toml")).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut trace = trace.kill_on_drop(true).spawn().context("start the trace")?;
    let mut requests = BufReader::new(trace.stdout.take().context("its output is a pipe")?).lines();
    let mut remarks = BufReader::new(trace.stderr.take().context("its errors are a pipe")?).lines();
    while !remarks.next_line().await?.context("a gateway joins")?.starts_with("following s3.") {}

    let refused = get_text(&format!("{}/", gateway.export("AWS_ENDPOINT_URL")?)).await;
    ensure!(refused.is_err_and(|error| error.to_string().contains("403")), "an unsigned request was served");
    let request: Value = serde_json::from_str(&requests.next_line().await?.context("the request is shown")?)?;
    ensure!(request["reason"] == "implicit deny of s3:ListAllMyBuckets: the request is not signed", "{request}");

    kill(Pid::from_raw(trace.id().context("the trace runs")?.cast_signed()), Signal::SIGINT)?;
    let summary = remarks.next_line().await?;
    ensure!(summary.as_deref() == Some("showed 1 requests; 0 were dropped"), "{summary:?}");
    ensure!(trace.wait().await?.success());
    let meta = gateway.cluster.connect().await?.pool(".s3.meta").await?;
    ensure!(meta.object("trace").watchers().await?.is_empty(), "the trace has left its watch");
    gateway.assert_no_errors()
}
