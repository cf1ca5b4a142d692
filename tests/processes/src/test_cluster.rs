//! A cluster of real processes for one test.

use std::{
    net::Ipv4Addr,
    path::{Path, PathBuf},
    process::{Command, Output},
};

use anyhow::{Context, Result, bail, ensure};
use client::Cluster;
use local::{Folder, MoreOptions, PortChoice, RunningProcess, StopOrder, Topology, UpOptions};
use nix::sys::signal::Signal;
use serde_json::Value;
use tempfile::TempDir;

use crate::{eventually, evidence, freeze, temporary_folder};

/// Names another binary for the tests to run, by its whole path: a release, for one.
const PROGRAM_VARIABLE: &str = "IKA_PROGRAM";
/// These OSDs have no Unix socket, on which a session would skip the cipher. Every cluster thus has TLS sessions over
/// TCP, as between hosts, and most also have local ones.
const TCP_OSDS: [&str; 3] = ["osd.0", "osd.2", "osd.4"];

fn more_options() -> MoreOptions {
    let mut more = MoreOptions::default();
    more.daemon_options = TCP_OSDS.map(|osd| (osd.to_owned(), vec!["--no-local-socket".to_owned()])).into();
    more
}

/// The binary that the tests run: the one that `IKA_PROGRAM` names, or else the one built beside them.
pub fn program() -> Result<PathBuf> {
    let Some(named) = std::env::var_os(PROGRAM_VARIABLE).map(PathBuf::from) else { return built_program() };
    if !named.is_absolute() || !named.exists() {
        bail!("{PROGRAM_VARIABLE} is `{}`; it must be the whole path of an `ika`", named.display());
    }
    Ok(named)
}

/// The binary that is built beside the tests, with the simulator. `./dev test` builds it first.
pub fn built_program() -> Result<PathBuf> {
    let program = tests_kit::profile_directory()?.join("ika");
    if !program.exists() {
        bail!("{} is not built; `./dev test` builds it, or `cargo build -p ika`", program.display());
    }
    Ok(program)
}

/// A cluster of `ika up`, with daemon keys and encrypted data sessions as in production. Nothing restarts a daemon. Its
/// processes end with it, whatever became of the test.
#[derive(Debug)]
pub struct TestCluster {
    /// In front of the folder, which must outlive them.
    _processes: Processes,
    folder: TempDir,
    options: UpOptions,
}

impl TestCluster {
    /// A healthy cluster with an empty pool `test`. The OSDs' files grow with the data, so their capacity and their CRUSH
    /// weights depend on the machine.
    pub async fn start(mons: u32, osds: u32) -> Result<Self> {
        Self::start_with(mons, osds, None, None).await
    }

    /// A healthy cluster with an empty pool `test`, whose OSDs reserve a fixed size. OSDs of 1 GiB start fastest: their
    /// journals, which are written in full, have half the size of a growing file's.
    pub async fn start_sized(mons: u32, osds: u32, osd_size_bytes: u64) -> Result<Self> {
        Self::start_with(mons, osds, Some(osd_size_bytes), None).await
    }

    /// A healthy cluster with an S3 gateway, `s3.a`, and a dashboard. Without a size, the OSDs' files grow with the data.
    pub async fn start_with_s3(mons: u32, osds: u32, osd_size_bytes: impl Into<Option<u64>>) -> Result<Self> {
        Self::start_with(mons, osds, osd_size_bytes.into(), Some(PortChoice::Any)).await
    }

    /// A healthy cluster of one monitor and so many OSDs of 1 GiB, which CRUSH knows to be on one host.
    pub async fn start_on_one_host(osds: u32) -> Result<Self> {
        Self::start_as(|options| {
            options.mons = Some(1);
            options.osds = Some(osds);
            options.hosts = Some(1);
            options.osd_size_bytes = Some(1 << 30);
        })
        .await
    }

    /// A healthy cluster of one monitor and so many OSDs of 1 GiB, whose pool `test` has an erasure code such as `4+2`.
    pub async fn start_erasure_coded(code: &str, osds: u32) -> Result<Self> {
        let cluster = Self::prepare(|options| {
            (options.mons, options.osds, options.osd_size_bytes) = (Some(1), Some(osds), Some(1 << 30));
        })?;
        let mut more = more_options();
        more.erasure = Some(code.parse()?);
        local::launch_with(&cluster.options, &more, |_| {}).await?.report.check()?;
        Ok(cluster)
    }

    /// A healthy cluster with a gateway and OSDs of 1 GiB, as releases 1 to 4 set it up: its daemons share the cluster
    /// key, and its data sessions are not encrypted.
    pub async fn start_with_shared_key(mons: u32, osds: u32) -> Result<Self> {
        let cluster = Self::prepare(|options| options.s3 = Some(PortChoice::Any))?;
        let listen = Ipv4Addr::LOCALHOST.into();
        let topology =
            Topology { mons, osds, hosts: osds, osd_size_bytes: 1 << 30, listen, s3: None, dashboard: None, nbd: None };
        let file = Folder::open_or_make(cluster.path(), &topology)?.0.config_path();
        std::fs::write(&file, std::fs::read_to_string(&file)?.replace("daemon_keys = true\n", ""))?;
        cluster.up().await?;
        Ok(cluster)
    }

    /// Starts the cluster that a tar archive holds in its directory `cluster`. The cluster keeps its stored ports.
    pub async fn start_from_archive(archive: &Path) -> Result<Self> {
        let folder = temporary_folder()?;
        crate::samples::unpack(archive, folder.path())?;
        let options = UpOptions::new(folder.path().join("cluster"), program()?);
        let cluster = Self { _processes: Processes { folder: options.data.clone() }, folder, options };
        cluster.up().await?;
        Ok(cluster)
    }

    async fn start_with(mons: u32, osds: u32, osd_size_bytes: Option<u64>, s3: Option<PortChoice>) -> Result<Self> {
        Self::start_as(|options| {
            options.mons = Some(mons);
            options.osds = Some(osds);
            options.osd_size_bytes = osd_size_bytes;
            options.s3 = s3;
            // As `ika up` does it: both faces or, in tests of the daemons alone, none.
            options.dashboard = s3;
        })
        .await
    }

    async fn start_as(choose: impl FnOnce(&mut UpOptions)) -> Result<Self> {
        let cluster = Self::prepare(choose)?;
        cluster.up().await?;
        Ok(cluster)
    }

    fn prepare(choose: impl FnOnce(&mut UpOptions)) -> Result<Self> {
        let folder = temporary_folder()?;
        let mut options = UpOptions::new(folder.path().join("cluster"), program()?);
        options.pool = Some("test".to_owned());
        choose(&mut options);
        Ok(Self { _processes: Processes { folder: options.data.clone() }, folder, options })
    }

    /// Starts what does not run, and waits until the cluster is healthy.
    pub async fn up(&self) -> Result<()> {
        let mut options = self.options.clone();
        if self.path().join("ika.toml").exists() {
            (options.mons, options.osds) = (None, None);
        }
        local::launch_with(&options, &more_options(), |_| {}).await?.report.check()
    }

    /// The cluster's folder.
    pub fn path(&self) -> &Path {
        &self.options.data
    }

    /// The temporary folder around it, for files of the test.
    pub fn scratch(&self) -> &Path {
        self.folder.path()
    }

    /// The dashboard's password.
    pub fn dashboard_password(&self) -> Result<String> {
        let path = self.path().join("dashboard-password");
        let text = std::fs::read_to_string(&path).with_context(|| format!("read {}", path.display()))?;
        Ok(text.trim_end().to_owned())
    }

    /// The binary that its daemons run.
    pub fn program(&self) -> &Path {
        &self.options.program
    }

    /// A client of its own.
    pub async fn connect(&self) -> Result<Cluster> {
        let config = client::Config::load(&self.path().join("ika.toml"))?;
        Cluster::connect(&config).await.context("connect")
    }

    /// Ends a daemon as a crash would.
    pub async fn kill(&self, daemon: &str) -> Result<()> {
        local::stop_daemon(self.path(), daemon, StopOrder::AtOnce).await
    }

    /// Ends a daemon as an operator would, and waits until it has ended.
    pub async fn stop(&self, daemon: &str) -> Result<()> {
        local::stop_daemon(self.path(), daemon, StopOrder::Politely).await
    }

    /// Makes a daemon stand still, sockets and all, as a hung host would.
    pub async fn freeze(&self, daemon: &str) -> Result<()> {
        freeze(self.process(daemon)?.pid).await
    }

    /// Lets a frozen daemon go on.
    pub fn thaw(&self, daemon: &str) -> Result<()> {
        self.process(daemon)?.signal(Signal::SIGCONT)
    }

    fn process(&self, daemon: &str) -> Result<RunningProcess> {
        let process = RunningProcess::find(&self.path().join("run").join(daemon))?;
        process.with_context(|| format!("{daemon} does not run"))
    }

    /// Gives an OSD that does not run a new, empty device.
    pub fn replace_device(&self, osd: u32) -> Result<()> {
        let data = self.path().join(format!("osd.{osd}"));
        std::fs::remove_dir_all(&data).with_context(|| format!("remove {}", data.display()))?;
        let (config, data) = (self.path().join("ika.toml"), data.display().to_string());
        let (config, id) = (config.display().to_string(), osd.to_string());
        let size = self.options.osd_size_bytes.map_or_else(|| "--growing".to_owned(), |size| format!("--size={size}"));
        let words = ["osd", "create", "--config", &config, "--id", &id, "--data", &data, &size];
        let output = self.ika(&words)?;
        if !output.status.success() {
            bail!("ika {} failed: {}", words.join(" "), String::from_utf8_lossy(&output.stderr));
        }
        Ok(())
    }

    /// Starts a daemon that does not run.
    pub fn start_daemon(&self, daemon: &str) -> Result<()> {
        local::start_daemon(self.path(), &self.options.program, daemon)
    }

    /// Ends every daemon at once, as a power cut would.
    pub async fn kill_all(&self) -> Result<()> {
        local::kill(self.path()).await
    }

    /// Runs a command of the binary on this cluster.
    pub fn ika(&self, arguments: &[&str]) -> Result<Output> {
        let output = Command::new(&self.options.program)
            .args(arguments)
            .env("IKA_CONFIG", self.path().join("ika.toml"))
            .output()
            .with_context(|| format!("run ika {}", arguments.join(" ")))?;
        Ok(output)
    }

    /// Runs a command that must succeed, and understands the JSON that it prints.
    pub fn ika_json(&self, arguments: &[&str]) -> Result<Value> {
        let mut all = vec!["--format", "json"];
        all.extend(arguments);
        let output = self.ika(&all)?;
        if !output.status.success() {
            bail!("ika {} failed: {}", arguments.join(" "), String::from_utf8_lossy(&output.stderr));
        }
        serde_json::from_slice(&output.stdout)
            .with_context(|| format!("ika {} printed {}", arguments.join(" "), String::from_utf8_lossy(&output.stdout)))
    }

    /// Waits until the monitors and the manager have statistics that every running OSD of this directory took after this
    /// call began, like `flush_pg_stats` in Ceph's tests. All those OSDs must be up.
    ///
    /// The OSDs measure allocated space in the background, so a test must still wait for the `used` values that it expects.
    pub async fn flush_pg_stats(&self) -> Result<()> {
        let osds = local::running_daemons(self.path()).into_keys().filter(|name| name.starts_with("osd."));
        let sent: Result<Vec<_>> = osds.map(|osd| Ok((self.report_counter(&osd, "sent")?, osd))).collect();
        for (sent, osd) in sent? {
            self.wait_for_report_counter(&osd, "acknowledged", sent + 1).await?;
        }
        // The manager may have composed the digest in flight before the last report arrived.
        let manager = format!("mgr.{}", self.ika_json(&["mgr", "stat"])?["active_name"].as_str().unwrap_or_default());
        let acknowledged = self.report_counter(&manager, "acknowledged")?;
        self.wait_for_report_counter(&manager, "acknowledged", acknowledged + 2).await
    }

    fn report_counter(&self, daemon: &str, counter: &str) -> Result<u64> {
        let counters = self.ika_json(&["daemon", daemon, "perf", "dump"])?;
        counters["reports"][counter].as_u64().with_context(|| format!("{daemon} has no counter reports.{counter}"))
    }

    async fn wait_for_report_counter(&self, daemon: &str, counter: &str, wanted: u64) -> Result<()> {
        eventually(&format!("the statistics of {daemon} have arrived"), || {
            let value = self.report_counter(daemon, counter)?;
            ensure!(value >= wanted, "reports.{counter} is {value}, expected {wanted}");
            Ok(())
        })
        .await
    }

    /// ERROR lines in any daemon's log: a human would have to look, and in a test nobody expects them.
    pub fn error_lines(&self) -> Result<Vec<String>> {
        log_lines(&self.path().join("log"), "ERROR")
    }

    /// WARN lines in any daemon's log: nothing that a run without faults has.
    pub fn warning_lines(&self) -> Result<Vec<String>> {
        log_lines(&self.path().join("log"), "WARN")
    }
}

/// Lines of this level in any log of a folder, each with the name of its file.
pub(crate) fn log_lines(folder: &Path, level: &str) -> Result<Vec<String>> {
    let word = format!(" {level} ");
    let mut found = Vec::new();
    for entry in std::fs::read_dir(folder).context("list the logs")? {
        let path = entry.context("list the logs")?.path();
        let text = std::fs::read(&path).with_context(|| format!("read {}", path.display()))?;
        let text = String::from_utf8_lossy(&text);
        let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        found.extend(text.lines().filter(|line| line.contains(&word)).map(|line| format!("{name}: {line}")));
    }
    Ok(found)
}

/// Whatever runs by a folder's word; it ends with this value. A test that fails half-way must not leave processes behind.
#[derive(Debug)]
pub struct Processes {
    /// The folder of `ika up` or `ika join`.
    pub folder: PathBuf,
}

impl Drop for Processes {
    fn drop(&mut self) {
        let path = self.folder.clone();
        if !path.join("ika.toml").exists() {
            return;
        }
        if !local::running_daemons(&path).is_empty() {
            evidence::save_report(&path);
        }
        let stopper = std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            runtime.map(|runtime| runtime.block_on(local::kill(&path)))
        });
        // There is nobody left to tell of trouble but whoever reads the test's words.
        if let Ok(Ok(Err(error))) = stopper.join() {
            eprintln!("could not end the processes of {}: {error:#}", self.folder.display());
        }
        evidence::save_mounted_logs(&self.folder);
    }
}
