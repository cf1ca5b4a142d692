//! A cluster of its own for a measurement: three monitors, OSDs, a manager and a gateway.
//!
//! Owns: its end. It is stopped and removed when the measurement is over, has failed, or was interrupted (SIGINT, SIGTERM);
//! only a killed measurement leaves one behind, in a folder `bench-…` beside the program.

use std::{
    env, fs, mem,
    os::unix::{
        fs::{FileExt, OpenOptionsExt},
        process::CommandExt,
    },
    path::{Path, PathBuf},
    process::{self, Command},
    sync::{Arc, Mutex, PoisonError},
    thread,
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use nix::fcntl::{OFlag, PosixFadviseAdvice, posix_fadvise};
use serde_json::Value;
use telemetry::clock::boot_clock_now;
use tokio::signal::unix::{SignalKind, signal};

use crate::{
    device::{SETTLING_MAX, settle},
    program::output_of,
};

/// How its processes reach the OSDs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Transport {
    /// As between hosts, and as Ceph does.
    Tcp,
    /// As they do within one host when nobody says otherwise (decision 0136).
    LocalSockets,
}

/// The files that its OSDs live in. They take their space at once.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Devices {
    /// One for each OSD.
    pub count: u32,
    /// Of each.
    pub mib: u32,
}

impl Devices {
    pub const fn of_gib(count: u32, gib: u32) -> Self {
        Self { count, mib: gib << 10 }
    }

    /// The data that fills each of ika's journals once, if every OSD stores all of it.
    pub fn journal_mib(self) -> u32 {
        (self.mib / 16).min(256)
    }

    /// The size of one device.
    pub fn bytes(self) -> u64 {
        u64::from(self.mib) << 20
    }
}

/// Room for some seconds of the largest objects.
pub(crate) const DEVICES_DEFAULT: Devices = Devices::of_gib(3, 6);

/// Bytes of a device file that are read and written at once.
const PIECE_BYTES: usize = 4 << 20;

/// A cluster that runs. Dropping it ends it too.
pub(crate) struct OwnCluster {
    daemons: Arc<Daemons>,
    transport: Transport,
}

/// What whoever comes first has to end.
struct Daemons {
    program: PathBuf,
    data: PathBuf,
    /// Otherwise `data` is removed at the end.
    is_kept: bool,
    is_over: Mutex<bool>,
}

impl OwnCluster {
    /// Starts three OSDs.
    pub fn start(transport: Transport) -> Result<Self> {
        Self::start_with(DEVICES_DEFAULT, None, transport, &[])
    }

    /// Starts a cluster with these devices and further options of `ika up`. The directory `kept` outlives the cluster.
    pub fn start_with(devices: Devices, kept: Option<&Path>, transport: Transport, options: &[&str]) -> Result<Self> {
        match kept {
            Some(data) => Self::launch(data.to_owned(), true, devices, transport, options),
            None => Self::start_in(&program_directory()?, devices, transport, options),
        }
    }

    /// Starts a cluster in a new directory below `parent`, which is removed with the cluster.
    pub fn start_in(parent: &Path, devices: Devices, transport: Transport, options: &[&str]) -> Result<Self> {
        let data = tempfile::Builder::new().prefix("bench-").tempdir_in(parent);
        let data = data.with_context(|| format!("create a directory in {}", parent.display()))?;
        Self::launch(data.keep(), false, devices, transport, options)
    }

    fn launch(data: PathBuf, is_kept: bool, devices: Devices, transport: Transport, options: &[&str]) -> Result<Self> {
        let daemons = Daemons { program: measured_program()?, data, is_kept, is_over: Mutex::new(false) };
        let cluster = Self { daemons: Arc::new(daemons), transport };
        end_when_interrupted(Arc::clone(&cluster.daemons))?;
        let (osds, size) = (devices.count.to_string(), format!("{}M", devices.mib));
        let data = cluster.daemons.data.to_string_lossy();
        // When something does not start, what did is ended with the cluster.
        cluster.ika(&[&["up", "--detach", "--osds", &osds, "--osd-size", &size, "--data", &data], options].concat())?;
        // A measurement that wants encryption asks for it. A session that is encrypted stays so until a restart.
        for name in ["ms_service_mode", "ms_cluster_mode"] {
            cluster.ika(&["config", "set", "global", name, "crc"])?;
        }
        cluster.stop()?;
        cluster.resume()?;
        Ok(cluster)
    }

    /// Writes each device file over with what it holds, while the cluster is stopped. A file system does more for the first write
    /// to a place than for every later one, which a block device knows nothing of. Says how long it took then from the start of the
    /// daemons until the cluster was healthy.
    pub fn write_devices_once(&self) -> Result<Duration> {
        let data = self.daemons.data.to_string_lossy();
        self.stop()?;
        for osd in fs::read_dir(&self.daemons.data).with_context(|| format!("read {data}"))? {
            let device = osd?.path().join("block");
            if device.exists() {
                write_once(&device).with_context(|| format!("overwrite {}", device.display()))?;
            }
        }
        let begun = boot_clock_now();
        self.resume()?;
        Ok(boot_clock_now().since(begun))
    }

    /// Encrypts the cluster's traffic, as `ika init` does. Open sessions follow within seconds.
    pub fn encrypt_traffic(&self) -> Result<()> {
        let set = |name| self.ika(&["config", "set", "global", name, "secure"]).map(drop);
        ["ms_service_mode", "ms_cluster_mode"].into_iter().try_for_each(set)
    }

    /// Devices bypass the page cache, but the OSDs' databases do not.
    pub fn evict_from_page_cache(&self) -> Result<()> {
        evict(self.folder())
    }

    /// Stops the daemons and keeps their data.
    pub fn stop(&self) -> Result<()> {
        self.ika(&["down", "--data", &self.folder().to_string_lossy()]).map(drop)
    }

    /// Starts the daemons of a stopped cluster, and waits until it is healthy.
    pub fn resume(&self) -> Result<()> {
        // An interrupt waits for the start, because `ika down` refuses a cluster that is starting.
        let is_over = self.daemons.is_over.lock().unwrap_or_else(PoisonError::into_inner);
        ensure!(!*is_over, "the cluster was ended by an interrupt");
        self.ika(&["up", "--detach", "--data", &self.folder().to_string_lossy()]).map(drop)
    }

    /// Has the OSDs write all that they had put off, and waits for it. Or the second write of small blocks would be in no figure,
    /// and reads would find them in memory.
    pub fn settle(&self) -> Result<()> {
        let osds = self.processes("osd.")?;
        for osd in 0..osds.len() {
            self.ika(&["daemon", &format!("osd.{osd}"), "flush", "journal"])?;
        }
        settle(&osds, SETTLING_MAX)
    }

    /// Where it lives. What else is put there goes with it.
    pub fn folder(&self) -> &Path {
        &self.daemons.data
    }

    /// What its clients read.
    pub fn config_path(&self) -> PathBuf {
        self.daemons.data.join("ika.toml")
    }

    pub fn processes(&self, prefix: &str) -> Result<Vec<u32>> {
        processes_in(self.folder(), prefix)
    }

    pub fn has_pool(&self, name: &str) -> Result<bool> {
        Ok(self.ika(&["osd", "pool", "ls"])?.lines().any(|pool| pool == name))
    }

    /// Runs one command on it and gives back what it printed.
    pub fn ika(&self, arguments: &[&str]) -> Result<String> {
        output_of(&mut self.command(arguments))
    }

    /// An `ika` command for this cluster.
    pub fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(&self.daemons.program);
        command.args(arguments).env("IKA_CONFIG", self.config_path());
        command.env("IKA_NO_LOCAL_SOCKET", (self.transport == Transport::Tcp).to_string());
        command
    }

    /// The same for a command that prints JSON.
    pub fn ika_json(&self, arguments: &[&str]) -> Result<Value> {
        let text = self.ika(&[&["--format", "json"], arguments].concat())?;
        serde_json::from_str(&text).with_context(|| format!("parse the output of `ika {}`", arguments.join(" ")))
    }
}

impl Drop for OwnCluster {
    fn drop(&mut self) {
        if let Err(error) = self.daemons.end() {
            eprintln!("bench: {error:#}");
        }
    }
}

impl Daemons {
    /// Does nothing the second time. Who comes while another one does it waits.
    fn end(&self) -> Result<()> {
        let mut is_over = self.is_over.lock().unwrap_or_else(PoisonError::into_inner);
        if mem::replace(&mut *is_over, true) {
            return Ok(());
        }
        let arguments = ["down", "--data", &self.data.to_string_lossy()];
        let mut command = Command::new(&self.program);
        // In a process group of its own, so that a second Ctrl-C does not leave half a cluster.
        command.args(arguments).process_group(0);
        output_of(&mut command)?;
        if !self.is_kept {
            fs::remove_dir_all(&self.data).with_context(|| format!("remove {}", self.data.display()))?;
        }
        Ok(())
    }
}

/// The program that `./dev bench` names in `IKA_PROGRAM`, or else the `ika` beside this one.
pub(crate) fn measured_program() -> Result<PathBuf> {
    env::var_os("IKA_PROGRAM").map_or_else(|| Ok(program_directory()?.join("ika")), |path| Ok(path.into()))
}

/// The running daemons of a cluster directory whose names begin with `prefix`, such as `osd.` or `s3.a`.
pub(crate) fn processes_in(directory: &Path, prefix: &str) -> Result<Vec<u32>> {
    let folder = directory.join("run");
    let mut ids = Vec::new();
    for entry in fs::read_dir(&folder).with_context(|| format!("read {}", folder.display()))? {
        let path = entry?.path();
        if path.file_name().is_some_and(|name| name.to_string_lossy().starts_with(prefix)) {
            let text = fs::read_to_string(&path).with_context(|| format!("read {}", path.display()))?;
            let id = text.split_whitespace().next().and_then(|word| word.parse().ok());
            ids.push(id.with_context(|| format!("{} does not contain a process ID", path.display()))?);
        }
    }
    ensure!(!ids.is_empty(), "no daemon whose name starts with {prefix} is running in {}", folder.display());
    Ok(ids)
}

/// Removes a tree's files from the page cache. A running server may delete files meanwhile.
pub(crate) fn evict(path: &Path) -> Result<()> {
    nix::unistd::syncfs(fs::File::open(path)?)?;
    evict_clean(path)
}

fn evict_clean(path: &Path) -> Result<()> {
    let evict_entry = || {
        let kind = fs::symlink_metadata(path)?.file_type();
        if kind.is_dir() {
            fs::read_dir(path)?.try_for_each(|entry| evict_clean(&entry?.path()))?;
        } else if kind.is_file() {
            let file = fs::File::open(path)?;
            posix_fadvise(&file, 0, 0, PosixFadviseAdvice::POSIX_FADV_DONTNEED)?;
        }
        anyhow::Ok(())
    };
    evict_entry()
        .or_else(|error| if path.exists() { Err(error.context(format!("evict {}", path.display()))) } else { Ok(()) })
}

/// The directory of this program, below which clusters are created.
pub(crate) fn program_directory() -> Result<PathBuf> {
    let own = env::current_exe().context("find the target directory")?;
    Ok(own.parent().context("the program has no parent directory")?.to_owned())
}

/// Writes a file over with what it holds.
pub(crate) fn write_once(path: &Path) -> std::io::Result<()> {
    let file = fs::File::options().read(true).write(true).custom_flags(OFlag::O_DIRECT.bits()).open(path)?;
    let mut buffer = vec![0_u8; PIECE_BYTES + 4096];
    let start = buffer.as_ptr().align_offset(4096);
    let piece = &mut buffer[start..start + PIECE_BYTES];
    let mut offset = 0;
    loop {
        let length = file.read_at(piece, offset)?;
        if length == 0 {
            return file.sync_all();
        }
        file.write_all_at(&piece[..length], offset)?;
        offset += length as u64;
    }
}

/// Without this an interrupted measurement would leave its daemons running.
fn end_when_interrupted(daemons: Arc<Daemons>) -> Result<()> {
    // One thread ends all clusters, so that the process exits only after the last one.
    static CLUSTERS: Mutex<Vec<Arc<Daemons>>> = Mutex::new(Vec::new());
    let mut clusters = CLUSTERS.lock().unwrap_or_else(PoisonError::into_inner);
    clusters.push(daemons);
    if clusters.len() > 1 {
        return Ok(());
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().context("start a runtime")?;
    let listening = runtime.enter();
    let mut terminate = signal(SignalKind::terminate()).context("listen for SIGTERM")?;
    let mut interrupt = signal(SignalKind::interrupt()).context("listen for SIGINT")?;
    drop(listening);
    thread::spawn(move || {
        runtime.block_on(async {
            tokio::select! {
                _ = terminate.recv() => {}
                _ = interrupt.recv() => {}
            }
        });
        eprintln!("bench: interrupted; stopping the cluster");
        let clusters = CLUSTERS.lock().unwrap_or_else(PoisonError::into_inner);
        for error in clusters.iter().filter_map(|daemons| daemons.end().err()) {
            eprintln!("bench: {error:#}");
        }
        process::exit(1);
    });
    Ok(())
}
