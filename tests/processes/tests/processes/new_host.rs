//! A second host for a test cluster, and waits for what commands report.

use std::{
    path::Path,
    process::{Command, Output},
};

use anyhow::{Context, Result, ensure};
use tests_daemons::{Processes, TestCluster, eventually};

/// A machine that has nothing but the binary.
pub struct NewHost<'c> {
    cluster: &'c TestCluster,
    name: &'static str,
    processes: Processes,
    monitor: String,
}

impl<'c> NewHost<'c> {
    pub fn of(cluster: &'c TestCluster, name: &'static str) -> Result<Self> {
        let monitor = client::Config::load(&cluster.path().join("ika.toml"))?.monitors[0].to_string();
        Ok(Self { cluster, name, processes: Processes { folder: cluster.scratch().join(name) }, monitor })
    }

    pub fn data(&self) -> &Path {
        &self.processes.folder
    }

    pub fn ika(&self, command: &str, arguments: &[&str]) -> Result<Output> {
        let mut ika = Command::new(self.cluster.program());
        ika.args(command.split(' ')).arg("--data").arg(self.data()).args(arguments);
        ika.output().with_context(|| format!("run ika {command}"))
    }

    pub fn join(&self, arguments: &[&str]) -> Result<Output> {
        self.ika("join", &[&["--detach", "--host", self.name, "--mon", &self.monitor], arguments].concat())
    }

    /// Joins, and says what was printed.
    pub fn must_join(&self, arguments: &[&str]) -> Result<String> {
        let output = self.join(arguments)?;
        ensure!(output.status.success(), "ika join {arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    pub fn must_not_join(&self, arguments: &[&str], words: &str) -> Result<()> {
        let output = self.join(arguments)?;
        let said = String::from_utf8_lossy(&output.stderr);
        ensure!(!output.status.success() && said.contains(words), "not a word of {words:?}: {said}");
        ensure!(!self.data().exists(), "nothing is made for a host that may not join");
        Ok(())
    }
}

/// A token, and as whom its holder speaks.
pub fn new_token(cluster: &TestCluster, ttl: &str) -> Result<(String, String)> {
    let made = cluster.ika_json(&["auth", "join-token", "--ttl", ttl])?;
    let text = |field: &str| made[field].as_str().map(str::to_owned).with_context(|| format!("{field} is there"));
    Ok((text("token")?, text("entity")?))
}

pub async fn wait_for(cluster: &TestCluster, words: &[&str], is_wanted: impl Fn(&Output) -> bool) -> Result<()> {
    eventually(&format!("`ika {}` prints what is expected", words.join(" ")), || {
        let output = cluster.ika(words)?;
        ensure!(is_wanted(&output), "{}", String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()));
        Ok(())
    })
    .await
}

/// Requires this exit code and this text on standard output or standard error.
pub fn expect(output: &Output, code: i32, text: &str) -> Result<()> {
    let printed = format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    ensure!(
        output.status.code() == Some(code) && printed.contains(text),
        "expected exit code {code} and {text:?}, got {}:\n{printed}",
        output.status
    );
    Ok(())
}

/// A temporary path as a command-line argument.
pub fn text(path: &Path) -> &str {
    path.to_str().expect("temporary paths are UTF-8")
}
