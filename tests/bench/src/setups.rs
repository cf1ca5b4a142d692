//! Starts the systems of each suite. ika comes first, and the peers follow with `--compare`.

use std::{
    env, fs,
    net::{IpAddr, Ipv4Addr},
    path::Path,
    process::Command,
    rc::Rc,
    thread,
    time::Duration,
};

use anyhow::{Context, Result};
use nix::sys::signal::Signal;

use crate::{
    ceph_cluster::{CephCluster, Daemon, free_port, new_uuid, wait_until},
    disk::{Disk, Medium},
    files::{self, Mount},
    link::Link,
    objects,
    options::Options,
    own_cluster::{DEVICES_DEFAULT, Devices, OwnCluster, Transport, measured_program, program_directory},
    program::Packaged,
    s3::Service,
    system::{Kind, System},
    workloads::{CEPH, IKA, MINIO, SMALLER},
};

pub(crate) const MINIO_PROGRAM: Packaged = Packaged { program: "minio", package: "minio-server (from conda-forge)" };
/// One OSD is lost in the first measurement. The other six hold the 4+2 pools.
pub(crate) const SEVEN_OSDS: Devices = Devices { count: 7, mib: 1280 };
pub(crate) const ONE_OSD: Devices = Devices { count: 1, ..SEVEN_OSDS };
const ALONE: [&str; 4] = ["--mons", "1", "--mds", "0"];
const USER: &str = "bench";
/// A server's start is a second client of the OSD, which then limits the gateway's writes to a slow disk for this long.
const PACED_AFTER_START: Duration = Duration::from_secs(30);

fn start(devices: Devices, is_encrypted: bool, arguments: &[&str]) -> Result<Rc<OwnCluster>> {
    let cluster = OwnCluster::start_with(devices, None, Transport::Tcp, arguments)?;
    if is_encrypted {
        cluster.encrypt_traffic()?;
    }
    Ok(Rc::new(cluster))
}

fn start_ceph(host: &Rc<OwnCluster>, devices: Devices, is_encrypted: bool) -> Result<CephCluster> {
    let mut ceph = CephCluster::create(&host.folder().join("ceph"), devices, Medium::Ssd)?;
    if is_encrypted {
        ceph.encrypt_traffic()?;
    }
    ceph.start().map(|_| ceph)
}

/// A command that runs here, or beyond the link.
fn command_at(link: Option<&Link>, program: &Path) -> (Command, IpAddr) {
    match link {
        Some(link) => (Daemon::quiet(link.hosts.command(0, program)), link.hosts.address(0)),
        None => (Daemon::command(program), Ipv4Addr::LOCALHOST.into()),
    }
}

fn serving(system: System, host: &str, secret: &str) -> Result<System> {
    let service = Service::new(&format!("http://{host}"), USER, secret)?;
    wait_until(&format!("{} serves", system.name), || service.make_bucket())?;
    Ok(System { service: service.into(), ..system })
}

/// MinIO on one drive, or with `{1...6}` as `drives` on a 4+2 erasure set.
fn minio(parent: &Path, drives: &str, link: Option<&Link>) -> Result<System> {
    let (mut command, address) = command_at(link, MINIO_PROGRAM.program.as_ref());
    let (host, secret, directory) = (format!("{address}:{}", free_port()?), new_uuid()?, parent.join("minio"));
    command.args(["server", "--address", &host]).arg(directory.join(drives));
    command.envs(drives.contains("...").then_some(("MINIO_STORAGE_CLASS_STANDARD", "EC:2")));
    // MINIO_CI_CD allows drives on the root file system.
    command.envs([("MINIO_ROOT_USER", USER), ("MINIO_ROOT_PASSWORD", secret.as_str()), ("MINIO_CI_CD", "1")]);
    command.envs(["MINIO_UPDATE", "MINIO_BROWSER", "MINIO_CALLHOME_ENABLE"].map(|name| (name, "off")));
    let daemon = Daemon::spawn("minio", &mut command)?;
    let system = System::new(MINIO, Kind::Other(vec![daemon.id()]), directory);
    serving(System { daemon: Some(daemon), ..system }, &host, &secret)
}

pub(crate) fn cluster(options: &Options) -> Result<Vec<System>> {
    let cluster = start(SEVEN_OSDS, !options.unencrypted, &["--erasure", "4+2"])?;
    cluster.write_devices_once()?;
    let mut systems = vec![System::of(IKA, &cluster, 1)];
    if options.compare {
        systems.push(System::ceph(&cluster, start_ceph(&cluster, SEVEN_OSDS, !options.unencrypted)?));
        systems.push(System { host: Some(Rc::clone(&cluster)), ..minio(cluster.folder(), "{1...6}", None)? });
    }
    Ok(systems)
}

/// Six OSDs that use the Unix sockets of one host, and MinIO on six drives. Neither has prewritten files.
pub(crate) fn erasure_host(options: &Options) -> Result<Vec<System>> {
    let arguments = [&ALONE[..], &["--erasure", "4+2"]].concat();
    let cluster = Rc::new(OwnCluster::start_with(Devices::of_gib(6, 1), None, Transport::LocalSockets, &arguments)?);
    let mut systems = vec![System::of(IKA, &cluster, 1)];
    if options.compare {
        systems.push(System { host: Some(Rc::clone(&cluster)), ..minio(cluster.folder(), "{1...6}", None)? });
    }
    Ok(systems)
}

/// `ika server` on one directory, with its defaults, and MinIO on one drive.
pub(crate) fn server(options: &Options, link: Option<Link>) -> Result<Vec<System>> {
    let scratch = Rc::new(tempfile::Builder::new().prefix("bench-").tempdir_in(program_directory()?)?);
    let mut systems = vec![own_server(scratch.path(), link.as_ref())?];
    if options.compare {
        systems.push(minio(scratch.path(), "1", link.as_ref())?);
    }
    let link = link.map(Rc::new);
    let housed = |system| System { scratch: Some(Rc::clone(&scratch)), link: link.clone(), ..system };
    Ok(systems.into_iter().map(housed).collect())
}

fn own_server(parent: &Path, link: Option<&Link>) -> Result<System> {
    let (mut command, address) = command_at(link, &measured_program()?);
    let (port, secret, directory) = (free_port()?, new_uuid()?, parent.join("ika"));
    command.arg("server").arg(&directory).arg(format!("--listen={address}"));
    command.args([format!("--s3-port={port}"), format!("--dashboard-port={}", free_port()?)]);
    command.env("IKA_ROOT_USER", USER).env("IKA_ROOT_PASSWORD", &secret);
    let daemon = Some(Daemon::spawn_stopped_by(Signal::SIGTERM, "ika server", &mut command)?);
    let own = System { daemon, ..System::new(IKA, Kind::Server, directory) };
    serving(own, &format!("{address}:{port}"), &secret)
}

fn on_disk(medium: Medium, start: impl FnOnce(&Path) -> Result<System>) -> Result<System> {
    let disk = Disk::start(medium)?;
    let system = start(&disk.directory)?;
    Ok(System { disk: Some(disk), ..system })
}

/// `ika server` and MinIO, each on a disk model of its own.
pub(crate) fn server_on(options: &Options, medium: Medium) -> Result<Vec<System>> {
    let own = on_disk(medium, |parent| own_server(parent, None))?;
    let peer = options.compare.then(|| on_disk(medium, |parent| minio(parent, "1", None))).transpose()?;
    if medium == Medium::Hdd {
        #[expect(clippy::disallowed_methods, reason = "an OSD does not report the end of its pacing")]
        thread::sleep(PACED_AFTER_START);
    }
    Ok([own].into_iter().chain(peer).collect())
}

/// One OSD of each system, on a disk model of its own. Ceph's start is left to [`restart`].
pub(crate) fn osd_on(options: &Options, medium: Medium) -> Result<Vec<System>> {
    let own = |parent: &Path| {
        Ok(System::of(IKA, &Rc::new(OwnCluster::start_in(parent, ONE_OSD, Transport::Tcp, &ALONE)?), 1))
    };
    let ceph = |parent: &Path| {
        let directory = parent.join("ceph");
        Ok(System::new(CEPH, Kind::Ceph(CephCluster::create(&directory, ONE_OSD, medium)?.into()), directory))
    };
    Ok([on_disk(medium, own)?].into_iter().chain(options.compare.then(|| on_disk(medium, ceph)).transpose()?).collect())
}

pub(crate) fn gateway(options: &Options) -> Result<Vec<System>> {
    let peer = || {
        let processes = env::var("PEER_PROCESSES").unwrap_or_default();
        let parse = |id: &str| id.parse().with_context(|| format!("invalid process ID `{id}` in PEER_PROCESSES"));
        let kind = Kind::Other(processes.split_whitespace().map(parse).collect::<Result<_>>()?);
        let name = env::var("PEER_NAME").ok().filter(|name| name != IKA).unwrap_or_else(|| "peer".to_owned());
        let service = Service::peer()?;
        service.make_bucket()?;
        anyhow::Ok(System { service: service.into(), ..System::new(&name, kind, Default::default()) })
    };
    let peer = options.compare.then(peer).transpose()?;
    Ok([System::of(IKA, &start(DEVICES_DEFAULT, false, &[])?, 1)].into_iter().chain(peer).collect())
}

/// Three OSDs each. Ceph is created, but its start is left to [`restart`].
pub(crate) fn three_osds(options: &Options) -> Result<Vec<System>> {
    let cluster =
        Rc::new(OwnCluster::start(if options.local_sockets { Transport::LocalSockets } else { Transport::Tcp })?);
    let ceph =
        options.compare.then(|| CephCluster::create(&cluster.folder().join("ceph"), DEVICES_DEFAULT, Medium::Ssd));
    let ceph = ceph.transpose()?.map(|ceph| System::ceph(&cluster, ceph));
    Ok([System::of(IKA, &cluster, 1)].into_iter().chain(ceph).collect())
}

/// Starts a cluster on prewritten devices, and returns the milliseconds until it is healthy.
pub(crate) fn restart(system: &System) -> Result<f64> {
    let time = match &system.kind {
        Kind::Ceph(cluster) => cluster.borrow_mut().start()?,
        _ => system.cluster()?.write_devices_once()?,
    };
    Ok(time.as_secs_f64() * 1e3)
}

pub(crate) fn client(name: &str, transport: Transport) -> Result<Vec<System>> {
    let system = System::of(name, &Rc::new(OwnCluster::start(transport)?), 1);
    restart(&system).map(|_| vec![system])
}

/// Two stopped clusters that `fill` has filled. `point` multiplies the sizes.
pub(crate) fn growth(options: &Options, fill: fn(&System, &Options) -> Result<()>) -> Result<Vec<System>> {
    let filled = |(name, factor): (&str, u32)| {
        eprintln!("bench: filling the cluster of size {factor}×");
        // From 4 GiB on, the journal has its full size.
        let data_mib = factor * (options.image_mib + options.keys / 256);
        let devices = Devices::of_gib(3, (data_mib * 5 / 4 + 512).div_ceil(1024).max(4));
        let cluster = start(devices, !options.unencrypted, &["--mons", "1"])?;
        let system = System::of(name, &cluster, factor);
        fill(&system, options)?;
        cluster.settle()?;
        cluster.stop().map(|()| system)
    };
    [(IKA, 10), (SMALLER, 1)].into_iter().map(filled).collect()
}

/// The local file system, and each mount on a file system of its own. Cluster traffic is encrypted.
pub(crate) fn mounts(options: &Options) -> Result<Vec<System>> {
    let count = options.files.unwrap_or(1000);
    let bytes = u64::from(count) * u64::from(options.file_bytes).next_multiple_of(4096);
    let devices = Devices::of_gib(3, 1 + u32::try_from(bytes >> 29)?);
    let cluster = start(devices, true, &["--mons", "1"])?;
    files::archive_tree(cluster.folder(), count, options.file_bytes)?;
    let system = |name: &str, kind, directory: &str| {
        let directory = cluster.folder().join(directory);
        fs::create_dir(&directory)?;
        anyhow::Ok(System { host: Some(Rc::clone(&cluster)), ..System::new(name, kind, directory) })
    };
    let mut systems = vec![system("local", Kind::Other(Vec::new()), "local")?];
    for (index, mount_options) in options.mount.iter().enumerate() {
        let volume = format!("files{index}");
        cluster.ika(&["fs", "volume", "create", &volume])?;
        let daemons = Kind::Other([cluster.processes("mds.")?, cluster.processes("osd.")?].concat());
        let system = system(&format!("ika `{mount_options}`"), daemons, &volume)?;
        systems
            .push(System { mount: Some(Mount::own(&cluster, &volume, mount_options, &system.directory)?), ..system });
    }
    if options.compare {
        let mut ceph = start_ceph(&cluster, devices, true)?;
        ceph.start_file_system()?;
        let system = system("ceph-fuse", Kind::Other(Vec::new()), "cephfs")?;
        systems.push(System {
            mount: Some(Mount::ceph(&ceph, &system.directory)?),
            kind: Kind::Ceph(ceph.into()),
            ..system
        });
    }
    Ok(systems)
}

/// One OSD in memory, as one system per queue depth.
pub(crate) fn saturation(options: &Options) -> Result<Vec<System>> {
    // From 4 GiB on, the journal has its full size.
    let cluster = Rc::new(OwnCluster::start_in(&options.directory, Devices::of_gib(1, 4), Transport::Tcp, &ALONE)?);
    cluster.ika(&["osd", "pool", "create", objects::POOL, "32"])?;
    objects::in_pool(&cluster, objects::POOL, async |pool| objects::fill(pool, objects::SATURATION_OBJECTS).await)?;
    Ok(options.depths.iter().map(|depth| System::of(&format!("depth {depth}"), &cluster, *depth)).collect())
}

/// One OSD with `point` objects.
pub(crate) fn many_objects(options: &Options) -> Result<Vec<System>> {
    let count = match options.objects[..] {
        [] => 10_000_000,
        [count] if count >= 50_000 => count,
        _ => anyhow::bail!("invalid --objects: expected one count of at least 50000"),
    };
    let cluster = OwnCluster::start_with(Devices::of_gib(1, 7), options.data.as_deref(), Transport::Tcp, &ALONE)?;
    if !cluster.has_pool(objects::POOL)? {
        cluster.ika(&["osd", "pool", "create", objects::POOL, "32"])?;
    }
    objects::in_pool(&cluster, objects::POOL, async |pool| objects::fill(pool, count).await)?;
    cluster.settle()?;
    Ok(vec![System::of(&format!("{count} objects"), &Rc::new(cluster), count)])
}
