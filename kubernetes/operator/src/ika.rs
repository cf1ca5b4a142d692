//! Runs the `ika` program, which is on the PATH of the operator's image.

use std::{fmt, io::Write, path::Path, process::Output, time::Duration};

use anyhow::{Context, Result};
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::process::Command;

/// How long `ika` waits for the cluster.
const TIMEOUT_SECONDS: &str = "15";
/// When a command that ignores its timeout is killed.
const KILL_AFTER: Duration = Duration::from_secs(60);
/// The smallest buffer of a pipe.
const INPUT_BYTES_MAX: usize = 4096;

/// A command that ran and failed.
#[derive(Debug)]
pub struct Failure {
    pub code: Option<i32>,
    message: String,
}

impl Failure {
    /// The exit codes with which a yes/no command says no: EAGAIN and EBUSY.
    pub const NO: [i32; 2] = [11, 16];

    /// The exit code, if the error is a failed command.
    pub fn code_of(error: &anyhow::Error) -> Option<i32> {
        error.downcast_ref::<Self>()?.code
    }

    fn of(output: &Output) -> Self {
        let errors = String::from_utf8_lossy(&output.stderr);
        let last = errors.lines().last().unwrap_or_default();
        let reply: Value = serde_json::from_str(last).unwrap_or_default();
        let message = reply["error"]["message"].as_str().unwrap_or(last);
        let message = if message.is_empty() { output.status.to_string() } else { message.to_owned() };
        Self { code: output.status.code(), message }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for Failure {}

/// Runs `ika ARGUMENTS` without a time limit, and returns its standard output.
pub async fn run(config: &Path, arguments: &[&str], input: &str) -> Result<Vec<u8>> {
    anyhow::ensure!(input.len() < INPUT_BYTES_MAX, "the input is too long: expected under {INPUT_BYTES_MAX} bytes");
    let (reader, mut writer) = std::io::pipe().context("create a pipe")?;
    writeln!(writer, "{input}").context("write to a pipe")?;
    drop(writer);
    let mut command = Command::new("ika");
    command.args(arguments).env("IKA_CONFIG", config).stdin(reader).kill_on_drop(true);
    let output = command.output().await.context("start the program ika")?;
    if output.status.success() { Ok(output.stdout) } else { Err(Failure::of(&output).into()) }
}

/// Sends a command to the cluster, and returns its JSON output. Empty output is `null`.
pub async fn command(config: &Path, words: &[impl AsRef<str>]) -> Result<Value> {
    command_with_input(config, words, "").await
}

/// Sends a command to the cluster, and parses its output.
pub async fn query<T: DeserializeOwned>(config: &Path, words: &[&str]) -> Result<T> {
    serde_json::from_value(command(config, words).await?)
        .with_context(|| format!("unexpected output of ika {}", words.join(" ")))
}

pub async fn command_with_input(config: &Path, words: &[impl AsRef<str>], input: &str) -> Result<Value> {
    let words: Vec<&str> = words.iter().map(AsRef::as_ref).collect();
    let arguments = [&["--format", "json", "--timeout", TIMEOUT_SECONDS], &words[..]].concat();
    let reply = async {
        let output = tokio::time::timeout(KILL_AFTER, run(config, &arguments, input)).await.context("no reply")??;
        if output.trim_ascii().is_empty() {
            return Ok(Value::Null);
        }
        serde_json::from_slice(&output).context("parse the output")
    };
    reply.await.with_context(|| format!("ika {}", words.join(" ")))
}
