//! A cluster of Debian's Ceph to measure beside: a monitor, a manager, OSDs with BlueStore on files, and a gateway.
//!
//! Owns: its processes, which end when it is dropped or this program is killed. Does not own: its folder.

use std::{
    ffi::OsStr,
    fs::{self, File},
    net::{Ipv4Addr, TcpListener, TcpStream},
    os::unix::process::CommandExt,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    thread,
    time::Duration,
};

use anyhow::{Context, Result, bail, ensure};
use nix::{
    sys::{
        prctl::set_pdeathsig,
        signal::{Signal, kill},
        wait::{Id, WaitPidFlag, WaitStatus, waitid},
    },
    unistd::Pid,
};
use serde_json::Value;
use telemetry::clock::boot_clock_now;

use crate::{
    disk::Medium,
    own_cluster::{Devices, write_once},
    program::{Packaged, output_of},
    s3::Service,
};

/// What a cluster needs.
pub(crate) const PROGRAMS: [Packaged; 3] = [
    Packaged { program: "ceph-mon", package: "ceph" },
    Packaged { program: "ceph-mgr", package: "ceph" },
    Packaged { program: "ceph-osd", package: "ceph" },
];
pub(crate) const RBD: Packaged = Packaged { program: "rbd", package: "ceph-common" };
/// What [`CephCluster::start_gateway`] needs.
pub(crate) const GATEWAY: Packaged = Packaged { program: "radosgw", package: "radosgw" };
/// What [`CephCluster::start_file_system`] and [`CephCluster::mount`] need.
pub(crate) const FILE_SYSTEM: [Packaged; 2] =
    [Packaged { program: "ceph-mds", package: "ceph-mds" }, Packaged { program: "ceph-fuse", package: "ceph-fuse" }];

/// Several times what a start takes on two cores.
const WAIT_MAX: Duration = Duration::from_secs(300);
/// Between two looks; each costs Ceph's command line about as much.
const LOOK_EVERY: Duration = Duration::from_millis(200);
/// The lines of a daemon's log that an error quotes.
const LOG_LINES: usize = 20;

pub(crate) struct CephCluster {
    folder: PathBuf,
    devices: Devices,
    daemons: Vec<Daemon>,
}

/// Ends when it is dropped.
pub(crate) struct Daemon {
    name: String,
    process: Child,
    stop: Signal,
}

impl Daemon {
    /// A command without standard streams.
    pub fn command(program: impl AsRef<OsStr>) -> Command {
        Self::quiet(Command::new(program))
    }

    pub fn quiet(mut command: Command) -> Command {
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        command
    }

    pub fn id(&self) -> u32 {
        self.process.id()
    }

    /// Leaves the exit status to `drop`, so that the process ID is not reused before.
    fn has_exited(&self) -> bool {
        let flags = WaitPidFlag::WEXITED | WaitPidFlag::WNOHANG | WaitPidFlag::WNOWAIT;
        waitid(Id::Pid(Pid::from_raw(self.id().cast_signed())), flags) != Ok(WaitStatus::StillAlive)
    }

    pub fn spawn(name: &str, command: &mut Command) -> Result<Self> {
        Self::spawn_stopped_by(Signal::SIGKILL, name, command)
    }

    pub fn spawn_stopped_by(stop: Signal, name: &str, command: &mut Command) -> Result<Self> {
        // SAFETY: one system call, which neither allocates nor takes a lock.
        unsafe { command.pre_exec(move || Ok(set_pdeathsig(stop)?)) };
        Ok(Self { name: name.to_owned(), process: command.spawn().with_context(|| format!("start {name}"))?, stop })
    }
}

impl Drop for Daemon {
    fn drop(&mut self) {
        let sent = kill(Pid::from_raw(self.process.id().cast_signed()), self.stop);
        if let Err(error) = sent.map_err(Into::into).and_then(|()| self.process.wait()) {
            eprintln!("bench: cannot stop {}: {error}", self.name);
        }
    }
}

impl CephCluster {
    /// Makes one in a new folder, with device files that were written once. Nothing of it runs afterwards.
    pub fn create(folder: &Path, devices: Devices, medium: Medium) -> Result<Self> {
        fs::create_dir_all(folder.join("mgr.a")).with_context(|| format!("create {}", folder.display()))?;
        let (id, monitor) = (new_uuid()?, format!("v2:{}:{}", Ipv4Addr::LOCALHOST, free_port()?));
        let settings = include_str!("ceph.conf")
            .replace("@MEDIUM@", if medium == Medium::Hdd { "hdd" } else { "ssd" })
            .replace("@REPLICAS@", &devices.count.min(3).to_string())
            .replace("@FSID@", &id)
            .replace("@ARCH@", std::env::consts::ARCH)
            .replace("@MONITOR@", &monitor)
            .replace("@DEVICE_BYTES@", &devices.bytes().to_string())
            .replace("@FOLDER@", &folder.to_string_lossy());
        fs::write(folder.join("ceph.conf"), settings).context("write Ceph's configuration")?;
        let cluster = Self { folder: folder.to_owned(), devices, daemons: Vec::new() };
        cluster.run("ceph-authtool --create-keyring keyring")?;
        let osds = (0..devices.count).map(|id| format!("osd.{id}"));
        for name in ["mon.", "mgr.a", "mds.a", "client.admin", "client.rgw"].map(str::to_owned).into_iter().chain(osds)
        {
            let rights = ["mon", "mgr", "osd", "mds"].into_iter().flat_map(|service| ["--cap", service, "allow *"]);
            output_of(cluster.command(&format!("ceph-authtool keyring --gen-key --name {name}")).args(rights))?;
        }
        cluster.run(&format!("monmaptool --create --fsid {id} --addv a {monitor} monmap"))?;
        cluster.run("ceph-mon --mkfs --id a --monmap monmap")?;
        let _monitor = cluster.launch("ceph-mon", "mon.a", &[])?;
        (0..devices.count).try_for_each(|id| cluster.create_osd(id))?;
        Ok(cluster)
    }

    fn create_osd(&self, id: u32) -> Result<()> {
        let data = self.folder.join(format!("osd.{id}"));
        let device = data.join("block");
        let made = fs::create_dir(&data).and_then(|()| File::create(&device)?.set_len(self.devices.bytes()));
        made.and_then(|()| write_once(&device)).with_context(|| format!("create {}", device.display()))?;
        let uuid = new_uuid()?;
        self.run(&format!("ceph osd new {uuid} {id}"))?;
        self.run(&format!("ceph-osd --mkfs --id {id} --osd-uuid {uuid}")).map(drop)
    }

    /// Requires secure mode from the next start on.
    pub fn encrypt_traffic(&self) -> Result<()> {
        let path = self.folder.join("ceph.conf");
        let modes = ["cluster", "service", "client"].map(|role| format!("ms_{role}_mode = secure\n")).concat();
        let settings = fs::read_to_string(&path)?.replacen("[global]\n", &format!("[global]\n{modes}"), 1);
        fs::write(path, settings).context("write Ceph's configuration")
    }

    /// Says how long it took from the start of the daemons until the cluster was healthy.
    pub fn start(&mut self) -> Result<Duration> {
        let begun = boot_clock_now();
        self.daemons = vec![self.launch("ceph-mon", "mon.a", &[])?, self.launch("ceph-mgr", "mgr.a", &[])?];
        (0..self.devices.count).try_for_each(|id| self.start_osd(id))?;
        self.wait_healthy(1)?;
        Ok(boot_clock_now().since(begun))
    }

    pub fn start_osd(&mut self, id: u32) -> Result<()> {
        self.daemons.push(self.launch("ceph-osd", &format!("osd.{id}"), &[])?);
        Ok(())
    }

    pub fn directory(&self) -> &Path {
        &self.folder
    }

    /// Kills a daemon, such as `osd.2`.
    pub fn kill(&mut self, name: &str) {
        self.daemons.retain(|daemon| daemon.name != name);
    }

    /// Until it has at least so many placement groups, and all are clean.
    pub fn wait_healthy(&self, pgs_min: u64) -> Result<()> {
        wait_until("Ceph is healthy", || {
            if self.daemons.iter().any(Daemon::has_exited) {
                return Ok(());
            }
            let status: Value = serde_json::from_str(&self.run("ceph status --format json")?)?;
            let (pgs, commonest) = (&status["pgmap"]["num_pgs"], &status["pgmap"]["pgs_by_state"][0]);
            let is_clean = commonest["state_name"] == "active+clean" && commonest["count"] == *pgs;
            let is_healthy = status["health"]["status"] == "HEALTH_OK";
            ensure!(is_healthy && is_clean && pgs.as_u64() >= Some(pgs_min), "its status is {status}");
            Ok(())
        })?;
        let Some(Daemon { name, .. }) = self.daemons.iter().find(|daemon| daemon.has_exited()) else { return Ok(()) };
        // The directory is removed after a failure. A monitor exits if less than 2 % of its file system is free.
        let log = fs::read_to_string(self.folder.join(format!("{name}.log"))).context("read Ceph's log")?;
        let last: Vec<&str> = log.lines().skip(log.lines().count().saturating_sub(LOG_LINES)).collect();
        bail!("Ceph's {name} has exited; its log ends with:\n{}", last.join("\n"))
    }

    /// Starts radosgw, with a user.
    pub fn start_gateway(&mut self) -> Result<Service> {
        let (host, secret) = (format!("{}:{}", Ipv4Addr::LOCALHOST, free_port()?), new_uuid()?);
        // Without `tcp_nodelay` each small GET waits for a delayed acknowledgement.
        let gateway = self.launch(
            "radosgw",
            "client.rgw",
            &["--rgw-frontends", &format!("beast endpoint={host} tcp_nodelay=1")],
        )?;
        wait_until("radosgw listens", || Ok(TcpStream::connect(&host).map(drop)?))?;
        self.run(&format!("radosgw-admin user create --uid b --display-name b --access-key b --secret-key {secret}"))?;
        self.daemons.push(gateway);
        Service::new(&format!("http://{host}"), "b", &secret)
    }

    /// Creates a file system and starts its metadata server.
    pub fn start_file_system(&mut self) -> Result<()> {
        self.run("ceph osd pool create meta 8")?;
        self.run("ceph osd pool create data 32")?;
        self.run("ceph fs new bench meta data")?;
        self.daemons.push(self.launch("ceph-mds", "mds.a", &[])?);
        self.wait_healthy(40)
    }

    /// Mounts the file system with ceph-fuse, which exits after the unmount.
    pub fn mount(&self, directory: &Path) -> Result<()> {
        // The background process keeps its standard streams, so they must not be pipes.
        let status = Daemon::quiet(self.command("ceph-fuse")).arg(directory).status()?;
        ensure!(status.success(), "ceph-fuse failed ({status}); see the logs in {}", self.folder.display());
        Ok(())
    }

    /// The ids of the processes of daemons whose names begin like this.
    pub fn processes(&self, beginning: &str) -> Vec<u32> {
        let named = self.daemons.iter().filter(|daemon| daemon.name.starts_with(beginning));
        named.map(|daemon| daemon.process.id()).collect()
    }

    /// Runs one of Ceph's programs on it, given as words with spaces between them, and gives back what it printed.
    pub fn run(&self, line: &str) -> Result<String> {
        output_of(&mut self.command(line))
    }

    fn command(&self, line: &str) -> Command {
        let (program, arguments) = line.split_once(' ').unwrap_or((line, ""));
        let mut command = Command::new(program);
        command.args(arguments.split_whitespace()).current_dir(&self.folder);
        // Nothing of the caller's may lead to another cluster.
        command.env("CEPH_CONF", self.folder.join("ceph.conf")).env_remove("CEPH_ARGS").env_remove("CEPH_KEYRING");
        command
    }

    fn launch(&self, program: &str, name: &str, arguments: &[&str]) -> Result<Daemon> {
        Daemon::spawn(name, Daemon::quiet(self.command(&format!("{program} -f --name {name}"))).args(arguments))
    }
}

#[expect(clippy::disallowed_methods, reason = "Ceph's daemons tell nobody when they are ready")]
pub(crate) fn wait_until(what: &str, look: impl Fn() -> Result<()>) -> Result<()> {
    let deadline = boot_clock_now() + WAIT_MAX;
    while let Err(error) = look() {
        if boot_clock_now() > deadline {
            bail!("timed out after {} s waiting until {what}: {error:#}", WAIT_MAX.as_secs());
        }
        thread::sleep(LOOK_EVERY);
    }
    Ok(())
}

pub(crate) fn free_port() -> Result<u16> {
    Ok(TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).context("find a free port")?.local_addr()?.port())
}

pub(crate) fn new_uuid() -> Result<String> {
    Ok(fs::read_to_string("/proc/sys/kernel/random/uuid").context("generate a UUID")?.trim().to_owned())
}
