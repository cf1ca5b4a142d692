//! Runs the commands of backups for the dashboard, as child processes of the manager (decision 0850).
//!
//! Invariants
//! 1. A command has only the key that an administrator has stored for it. The manager's own key cannot read remotes.
//! 2. No secret is in an argument or on a disk, and no text of a user becomes an option.

use std::{
    fs::{File, Permissions},
    io::{self, Write},
    os::{fd::AsRawFd, unix::fs::PermissionsExt},
    process::Stdio,
    time::Duration,
};

use client::{Cluster, Config, Error, ErrorKind, Record, Result, records::OTHER_DASHBOARD};
use jobs::Progress;
use nix::sys::memfd::{MFdFlags, memfd_create};
use serde::Deserialize;
use serde_json::Value;
use tokio::{
    io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, BufReader},
    process::{ChildStdout, Command},
    sync::Semaphore,
    time::timeout,
};

/// The entity whose keyring the record holds.
const ENTITY: &str = "client.dashboard";
/// A command continues after its caller has left, because a killed one leaves its lock in the repository.
const RUN_TIME_MAX: Duration = Duration::from_mins(5);
/// The commands that run at once, apart from restores. Each may hold the index of a repository.
static RUNNING: Semaphore = Semaphore::const_new(3);
/// The variables that a command inherits. They say where caches and certificate authorities are.
const INHERITED: &[&str] = &["HOME", "TMPDIR", "XDG_CACHE_HOME", "SSL_CERT_FILE", "SSL_CERT_DIR"];

fn keyring_of(cluster: &Cluster) -> Record<'_> {
    cluster.record(OTHER_DASHBOARD.of("backup-keyring"))
}

pub(super) async fn has_key(cluster: &Cluster) -> Result<bool> {
    Ok(keyring_of(cluster).text().await?.is_some())
}

/// A command line of `ika`.
pub(super) struct Invocation {
    options: Vec<String>,
    operands: Vec<String>,
    pub environment: Vec<(&'static str, String)>,
    pub passphrase: Option<String>,
    /// Receives each report of a command with `--report-progress`.
    pub on_progress: fn(Progress),
}

/// What a command has printed.
pub(super) struct Printed<T = Value> {
    pub result: T,
    /// Warnings and notes.
    pub remarks: Vec<String>,
}

/// A line of standard error.
#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum Remark {
    Error { kind: ErrorKind, message: String },
    Warning(String),
    Progress(Progress),
}

fn cannot_run(error: io::Error) -> Error {
    Error::internal(format!("cannot run the backup command: {error}"))
}

/// Adds a file that child processes inherit, and returns its path in them.
fn share(files: &mut Vec<File>, text: &str) -> io::Result<String> {
    let mut file = File::from(memfd_create("ika-dashboard", MFdFlags::empty())?);
    file.set_permissions(Permissions::from_mode(0o600))?;
    file.write_all(text.as_bytes())?;
    let path = format!("/proc/self/fd/{}", file.as_raw_fd());
    files.push(file);
    Ok(path)
}

pub(super) async fn read_json(mut output: ChildStdout) -> Result<Value> {
    let mut text = Vec::new();
    output.read_to_end(&mut text).await.map_err(cannot_run)?;
    serde_json::from_slice(&text).map_err(|error| Error::internal(format!("the command printed no JSON: {error}")))
}

impl Invocation {
    pub fn new(words: [&str; 2], operands: &[&str]) -> Self {
        let operands = operands.iter().map(|&operand| operand.to_owned()).collect();
        Self {
            options: words.map(str::to_owned).into(),
            operands,
            environment: Vec::new(),
            passphrase: None,
            on_progress: drop,
        }
    }

    pub fn option(mut self, name: &str, value: Option<&str>) -> Self {
        self.options.extend(value.map(|value| format!("--{name}={value}")));
        self
    }

    pub fn flag(mut self, name: &str, is_set: bool) -> Self {
        self.options.extend(is_set.then(|| format!("--{name}")));
        self
    }

    /// Runs a command that ends soon.
    pub async fn run(self, cluster: &Cluster) -> Result<Printed> {
        self.run_with(cluster, read_json).await?.succeeded()
    }

    /// Runs a listing. Damage that has not prevented the listing becomes a remark.
    pub async fn run_despite_damage(self, cluster: &Cluster) -> Result<Printed> {
        let mut ended = self.run_with(cluster, read_json).await?;
        let damage = ended.failure.take_if(|error| error.kind == ErrorKind::Damaged && ended.result.is_ok());
        ended.remarks.extend(damage.map(|error| error.message));
        ended.succeeded()
    }

    /// Runs a command that ends soon, or when `read` closes its output.
    pub async fn run_with<T: Send + 'static, Reading: Future<Output = Result<T>> + Send + 'static>(
        self,
        cluster: &Cluster,
        read: impl FnOnce(ChildStdout) -> Reading + Send + 'static,
    ) -> Result<Ended<T>> {
        let permit = RUNNING.acquire().await.expect("the semaphore is never closed");
        let running = self.start(cluster, read).await?;
        let task = tokio::spawn(async move {
            let _permit = permit;
            timeout(RUN_TIME_MAX, running).await.map_err(|_| Error::retry("the backup command did not end in time"))?
        });
        task.await.map_err(|error| Error::internal(format!("the backup command's task has failed: {error}")))?
    }

    /// Starts the command. Dropping the returned future kills it.
    pub async fn start<T, Reading, Read>(
        self,
        cluster: &Cluster,
        read: Read,
    ) -> Result<impl Future<Output = Result<Ended<T>>> + use<T, Reading, Read>>
    where
        Reading: Future<Output = Result<T>>,
        Read: FnOnce(ChildStdout) -> Reading,
    {
        let keyring = keyring_of(cluster).text().await?.ok_or_else(|| {
            Error::not_found("the dashboard has no key for backups; its page Backups shows the command that stores one")
        })?;
        if self.options.iter().chain(&self.operands).any(|text| text.contains('\0')) {
            return Err(Error::invalid("invalid parameter: expected text without a NUL character"));
        }
        let map = cluster.map();
        let config = Config {
            cluster: map.cluster,
            key: None,
            name: ENTITY.parse()?,
            keyring: None,
            sockets: None,
            monitors: map.monitors.values().map(|monitor| monitor.address).collect(),
            secret: None,
            folder: "".into(),
        };
        let on_progress = self.on_progress;
        let mut child = self.spawn(&config, &keyring).map_err(cannot_run)?;
        let reading = read(child.stdout.take().expect("standard output is a pipe"));
        let remarks = read_remarks(child.stderr.take().expect("standard error is a pipe"), on_progress);
        Ok(async move {
            let (result, remarks, status) = tokio::join!(reading, remarks, child.wait());
            let (status, (remarks, mut failure)) = (status.map_err(cannot_run)?, remarks.map_err(cannot_run)?);
            if !status.success() && failure.is_none() {
                // The parser of the command line exits with 2.
                let kind = if status.code() == Some(2) { ErrorKind::Invalid } else { ErrorKind::Internal };
                let cause = remarks.iter().find_map(|line| line.strip_prefix("error: ")).map(str::to_owned);
                let ended = || format!("the backup command ended with {status}: {}", remarks.join("; "));
                failure = Some(Error { kind, message: cause.unwrap_or_else(ended) });
            }
            Ok(Ended { result, remarks, failure })
        })
    }

    fn spawn(self, config: &Config, keyring: &str) -> io::Result<tokio::process::Child> {
        let (mut command, mut files) = (Command::new("/proc/self/exe"), Vec::new());
        command.arg0("ika").args(self.options).arg("--format=json");
        command.arg("--config").arg(share(&mut files, &config.to_toml())?);
        command.arg("--keyring").arg(share(&mut files, keyring)?);
        if let Some(passphrase) = &self.passphrase {
            command.arg("--passphrase-file").arg(share(&mut files, passphrase)?);
        }
        command.arg("--").args(self.operands);
        let inherited = INHERITED.iter().filter_map(|name| Some((name, std::env::var_os(name)?)));
        command.env_clear().envs(inherited).envs(self.environment);
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true).spawn()
    }
}

/// Returns the remarks and the error of a command's standard error.
async fn read_remarks(
    errors: impl AsyncRead + Unpin,
    on_progress: fn(Progress),
) -> io::Result<(Vec<String>, Option<Error>)> {
    let (mut lines, mut remarks, mut failure) = (BufReader::new(errors).split(b'\n'), Vec::new(), None);
    while let Some(line) = lines.next_segment().await? {
        match serde_json::from_slice(&line) {
            Ok(Remark::Error { kind, message }) => failure = Some(Error { kind, message }),
            Ok(Remark::Warning(warning)) => remarks.push(format!("warning: {warning}")),
            Ok(Remark::Progress(progress)) => on_progress(progress),
            Err(_) if line.is_empty() => {}
            Err(_) => remarks.push(String::from_utf8_lossy(&line).into_owned()),
        }
    }
    Ok((remarks, failure))
}

/// A command that has ended.
pub(super) struct Ended<T> {
    result: Result<T>,
    remarks: Vec<String>,
    failure: Option<Error>,
}

impl<T> Ended<T> {
    pub fn succeeded(self) -> Result<Printed<T>> {
        self.failure.map_or(self.result, Err).map(|result| Printed { result, remarks: self.remarks })
    }
}

#[cfg(test)]
#[tokio::test]
async fn standard_error_has_an_error_and_remarks() {
    let text = "{\"warning\":\"same disk\"}\nnote: locked\n{\"progress\":{\"done\":1,\"total\":2}}\n\
                {\"error\":{\"kind\":\"not_found\",\"message\":\"no remote\",\"code\":\"x\"}}\n";
    let (remarks, failure) = read_remarks(text.as_bytes(), |progress| assert_eq!(progress.total, 2)).await.unwrap();
    assert_eq!(remarks, ["warning: same disk", "note: locked"]);
    assert_eq!(failure.map(|error| (error.kind, error.message)), Some((ErrorKind::NotFound, "no remote".to_owned())));
}
