//! `ika init` and `ika join` on a managed host. Repeating either completes it, adds disks and starts stopped daemons.

use std::{
    collections::BTreeSet,
    net::{IpAddr, SocketAddr},
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context, Result, bail, ensure};
use client::{
    Cluster, ClusterKey, Config, ErrorKind, PublishedMap,
    records::{HOST_ASSIGNMENT, HOST_REQUEST, HOST_STATUS, MANAGED_CLUSTER},
};
use platform::random_bytes;
use protection::Level;
use telemetry::clock::boot_clock_now;
use types::{
    ClusterId, Release, Uuid,
    error_text::{Feature, lacks},
};

use super::role_changes::{give_up_other_roles, obtain_roles};
use crate::{
    agent::cluster_key,
    cluster::{
        allowed_roles::check_token,
        records::{Assignment, HostStatus, Request, monitor_at},
    },
    daemons::{
        keys::{connect_as_host, enroll_host, has_host_key},
        launch::{Launched, Launcher, Progress, READY_TIMEOUT, Report},
        stop::running_daemons,
        systemd::{self, SYSTEM_DIRECTORY},
        volumes::{StorageOptions, adopt, is_adoptable, plan_layouts},
    },
    directory::{
        added_osds::{Medium, WantedOsds, check_new_device},
        folder::{DEFAULT_ROLES, Folder, Topology, managed, when_unlocked},
        mode::{HostRole, HostState, Managed, Mode},
        plan::{Daemon, service},
    },
    startup::{
        bootstrap::FIRST_MONITOR,
        join::{
            JoinOptions, JoinPlan, check_host, connect_with_token, create_member, host_config, local_address_towards,
            plan_files,
        },
        sequence::start_monitors,
    },
    system::{
        devices::{Survey, distinct},
        monitor_commands::{REPLY_TIMEOUT, connect, is_transient, query},
        port::check_free,
        space::check_osd_size,
    },
};

pub(crate) const MONITOR_PORT: u16 = 3300;
pub(crate) const S3_PORT: u16 = 7480;
pub(crate) const DASHBOARD_PORT: u16 = 8080;
/// Keeps the path of an admin socket, which has the host's name, below the kernel's limit.
const HOST_BYTES_MAX: usize = 63;

/// What starts and restarts the daemons.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Supervisor {
    /// systemd units, as the user `ika`.
    Systemd,
    /// The agent's own children, as the agent's user.
    Agent,
}

/// The options that `ika init` and `ika join` have for a managed host.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct HostOptions {
    /// The name from `--host`, which an existing host ignores with a warning. A new host gets [`JoinOptions::host`].
    pub given_host: Option<String>,
    /// The roles besides OSDs. `None` keeps the previous choice, which on a new host is automatic placement.
    pub roles: Option<BTreeSet<HostRole>>,
    /// Returns a host to automatic placement.
    pub automatic_roles: bool,
    /// By default systemd, if it is running and the directory is [`SYSTEM_DIRECTORY`].
    pub supervisor: Option<Supervisor>,
    /// The port of a monitor on a new host; 3300 by default.
    pub monitor_port: Option<u16>,
    /// The port of a gateway on a new host; 7480 by default.
    pub s3_port: Option<u16>,
    /// The port of a dashboard on a new host; 8080 by default.
    pub dashboard_port: Option<u16>,
    /// How the disks of new OSDs are set up.
    pub storage: StorageOptions,
    /// The CRUSH buckets above a new host, such as `room=a,rack=r1`. By default they are those of the token, if any.
    pub location: Option<String>,
    /// Creates the buckets of `location` that do not exist. `ika init` always does.
    pub create_location: bool,
    /// Runs the checks and changes nothing.
    pub dry_run: bool,
}

/// The result of [`init`] and [`join`].
#[derive(Debug)]
#[non_exhaustive]
pub struct SetUp {
    /// The host's name.
    pub host: String,
    /// The cluster directory.
    pub directory: PathBuf,
    /// The monitors' addresses.
    pub monitors: Vec<SocketAddr>,
    /// The running daemons.
    pub daemons: Vec<String>,
    /// The address of the host's gateway, if it runs one.
    pub s3: Option<SocketAddr>,
    /// The address of the host's dashboard, if it runs a manager.
    pub dashboard: Option<SocketAddr>,
    /// A token that admits hosts with monitors. Only `ika init` creates one.
    pub token: Option<String>,
    /// The failures, if any.
    pub report: Report,
}

/// Whether a cluster directory is that of `ika server`, `ika init` or their `ika join`.
pub fn is_managed(data: &Path) -> Result<bool> {
    Ok(Folder::snapshot(data)?.managed().is_some())
}

/// Whether `ika join` concerns a cluster that `ika init` created.
pub async fn is_managed_join(options: &JoinOptions) -> Result<bool> {
    if options.data.join("ika.toml").exists() {
        return is_managed(&options.data);
    }
    let cluster = connect_with_token(options).await?;
    match cluster.record(MANAGED_CLUSTER).exists().await {
        // Monitors of earlier releases refuse the command to a token.
        Err(error) if error.kind == ErrorKind::Denied => Ok(false),
        exists => exists.context("ask the monitors how the cluster is managed"),
    }
}

/// Creates a cluster with this host as its first. Returns `None` after a dry run.
pub async fn init(options: JoinOptions, more: &HostOptions, progress: Progress<'_>) -> Result<Option<SetUp>> {
    let mut launcher = Launcher::new(&options.program, progress);
    more.location.as_deref().map_or(Ok(()), check_location)?;
    let mut folder = match open_existing(&options, more, &mut launcher).await? {
        Some(folder) => folder,
        None if more.dry_run && options.data.join("ika.toml").exists() => return Ok(None),
        None => {
            let listen = options.listen.context("--listen is required: name the address that other hosts will use")?;
            let has_core = |roles: &BTreeSet<_>| roles.contains(&HostRole::Mon) && roles.contains(&HostRole::Mgr);
            ensure!(more.roles.as_ref().is_none_or(has_core), "invalid --role: the first host needs mon and mgr");
            let cluster = ClusterId(Uuid::from_random(random_bytes()?));
            let (topology, managed) = check_new_host(&options, more, listen, cluster, None, &mut launcher).await?;
            if more.dry_run {
                return Ok(None);
            }
            let address = SocketAddr::new(listen, managed.monitor_port);
            let config = Config::new(cluster, ClusterKey(random_bytes()?), vec![address]);
            let mode = Mode::new_managed(&options.host, managed);
            Folder::make_host(&options.data, config, mode, topology, Some((FIRST_MONITOR, address)))?
        }
    };
    let mut osds = 0;
    if !folder.is_founded() {
        osds = u32::try_from(new_media(&options)?.len())?;
        if more.storage.shares_devices() {
            launcher.say(
                "OSDs share a device, so each host gets one replica; there is no redundancy until more hosts join",
            );
            osds = 1;
        }
    }
    let admin = match start_monitors(&mut folder, &mut launcher, osds).await? {
        Some(admin) => admin,
        None => connect(&folder.config(), READY_TIMEOUT).await.context("connect to the monitors")?,
    };
    if more.location.is_some() {
        let more = HostOptions { create_location: true, ..more.clone() };
        locate(&admin, folder.host_name(), &more, true, &mut launcher).await?;
    }
    let mut set_up = start_host(folder, options.clone(), &more.storage, &mut launcher).await?;
    let reply: replies::auth::JoinToken = query(&admin, "auth join-token", &[("monitor", "true")]).await?;
    set_up.token = Some(reply.token);
    Ok(Some(set_up))
}

/// Adds this host to a cluster that `ika init` created. Returns `None` after a dry run.
pub async fn join(options: JoinOptions, more: &HostOptions, progress: Progress<'_>) -> Result<Option<SetUp>> {
    let mut launcher = Launcher::new(&options.program, progress);
    let was_member = options.data.join("ika.toml").exists();
    let mut folder = match open_existing(&options, more, &mut launcher).await? {
        Some(folder) => folder,
        None if more.dry_run && options.data.join("ika.toml").exists() => return Ok(None),
        None => {
            let cluster = connect_with_token(&options).await?;
            let listen = options.listen.map_or_else(|| local_address_towards(&cluster, &options.monitors), Ok)?;
            check_host(&cluster.map(), &options.host, listen)?;
            let (topology, managed) =
                check_new_host(&options, more, listen, cluster.map().cluster, Some(&cluster.map()), &mut launcher)
                    .await?;
            let config = config_for_roles(&cluster, more.roles.as_ref()).await?;
            check_token(&cluster, &more.roles.clone().unwrap_or_default()).await?;
            if config.key.is_none()
                && let Some(name) = monitor_at(&cluster, SocketAddr::new(listen, managed.monitor_port))
                && more.roles.is_none()
            {
                bail!(client::Error::denied(format!("this host ran mon.{name}, so its token needs --monitor")));
            }
            // Before the directory exists: a repeated join no longer uses the token, which may carry the location.
            locate(&cluster, &options.host, more, false, &mut launcher).await?;
            if more.dry_run {
                return Ok(None);
            }
            let mode = Mode::new_managed(&options.host, managed);
            let folder = create_member(&options.data, config, mode, topology, &cluster).await?;
            if let Some(key) = folder.config().key {
                cluster_key::provide_admin_keyring(&folder, key).await?;
            }
            folder
        }
    };
    ensure!(folder.is_founded(), "`ika init` was interrupted in {}; repeat it", folder.path().display());
    if !has_host_key(&folder) {
        enroll_host(&folder, &connect_with_token(&options).await?).await?;
    }
    if more.roles.as_ref().is_some_and(|roles| roles.contains(&HostRole::Mon)) {
        let has_key = folder.config().key.is_some();
        let fetch = async { config_for_roles(&connect_with_token(&options).await?, more.roles.as_ref()).await };
        if !has_key || options.token.is_some() {
            match fetch.await {
                Ok(config) => cluster_key::store(&mut folder, config.cluster_key()?).await?,
                // The first command may be repeated after its token has expired, and without a quorum.
                Err(error) if has_key => launcher.say(&format!("keeping the stored cluster key: {error:#}")),
                Err(error) => return Err(error),
            }
        }
    }
    start_monitors(&mut folder, &mut launcher, 0).await?;
    if was_member && more.location.is_some() {
        // The host's OSDs start without a quorum.
        match connect_as_host(&folder, REPLY_TIMEOUT).await {
            Ok(cluster) => locate(&cluster, folder.host_name(), more, true, &mut launcher).await?,
            Err(error) => launcher.say(&format!("warning: cannot check --location: {error}")),
        }
    }
    let set_up = start_host(folder, options.clone(), &more.storage, &mut launcher).await?;
    if (more.roles.is_some() || more.automatic_roles)
        && let Err(error) = give_up_other_roles(&Folder::snapshot(&set_up.directory)?).await
    {
        launcher.say(&format!("warning: host {} may still run its former roles: {error:#}", set_up.host));
    }
    Ok(Some(set_up))
}

/// Refuses a location that a new cluster's monitors would refuse, before that cluster is created.
fn check_location(location: &str) -> Result<()> {
    let (mut types, mut names) = (BTreeSet::new(), BTreeSet::new());
    let is_valid = |(kind, name)| {
        Level::by_name(kind) > Some(Level::Host)
            && check_host_name(name).is_ok()
            && types.insert(kind)
            && names.insert(name)
    };
    let pairs: Option<Vec<_>> = location.split(',').map(|pair| pair.trim().split_once('=')).collect();
    ensure!(
        pairs.is_some_and(|pairs| pairs.into_iter().all(is_valid)),
        "invalid --location `{location}`: expected TYPE=NAME pairs of distinct types above host, such as room=a,rack=r1"
    );
    Ok(())
}

/// Gives a host its location before its OSDs start, and shows the monitors' warning if it needs one and has none.
async fn locate(
    cluster: &Cluster,
    host: &str,
    more: &HostOptions,
    is_member: bool,
    launcher: &mut Launcher<'_>,
) -> Result<()> {
    if more.location.is_none() && !cluster.map().daemons_support(Release::SEVENTH) {
        return Ok(());
    }
    let mut words = vec!["osd", "crush", "add-host", host];
    words.extend(more.location.as_deref());
    words.extend(more.create_location.then_some("--create-location"));
    words.extend(more.dry_run.then_some("--preview"));
    match cluster.command_line(&words, Vec::new()).await {
        Ok(reply) if reply.status.is_empty() => {}
        Ok(reply) => launcher.say(&reply.status),
        // A repeated command must start the daemons, also after the operator has moved the host.
        Err(error) if is_member && error.kind == ErrorKind::Exists => launcher.say(&format!("warning: {error}")),
        // Monitors that lack the command issue no token with a location.
        Err(error) if more.location.is_none() && lacks(&error, Feature::Command) => {}
        Err(error) => return Err(error).context("set the host's location"),
    }
    Ok(())
}

/// Only a host that may run a monitor fetches the cluster key.
async fn config_for_roles(cluster: &Cluster, roles: Option<&BTreeSet<HostRole>>) -> Result<Config> {
    if roles.is_some_and(|roles| !roles.contains(&HostRole::Mon)) {
        return Ok(cluster.host_config_without_key());
    }
    let config = host_config(cluster).await?;
    if roles.is_some() && config.key.is_none() {
        bail!(client::Error::denied("--role mon needs a token from `ika auth join-token --monitor`"));
    }
    Ok(config)
}

/// Opens a host that was set up before, and applies `--role`. Returns `None` for a new host and after a dry run.
async fn open_existing(
    options: &JoinOptions,
    more: &HostOptions,
    launcher: &mut Launcher<'_>,
) -> Result<Option<Folder>> {
    if !options.data.join("ika.toml").exists() {
        return Ok(None);
    }
    let seen = Folder::snapshot(&options.data)?;
    let (before, host) = (managed(&seen)?, seen.host_name());
    match before.state {
        HostState::Removed => bail!("host {host} has been removed; move {} aside to join again", seen.path().display()),
        HostState::Maintenance => bail!("host {host} is in maintenance; run `ika host maintenance exit {host}`"),
        _ => {}
    }
    if let Some(listen) = options.listen.filter(|listen| *listen != seen.topology().listen) {
        bail!(
            "invalid --listen {listen}: host {host} listens on {}; see `ika host set-address`",
            seen.topology().listen
        );
    }
    if before.systemd {
        systemd::check(&options.data, &options.program)?;
    }
    for option in ignored_options(more, host, &before, &seen.topology()) {
        launcher.say(&format!("warning: {option} applies only to a new host; host {host} keeps its present value"));
    }
    if more.roles.is_some() || more.automatic_roles {
        obtain_roles(&seen, options, more.roles.as_ref(), more.dry_run, launcher).await?;
    }
    if more.dry_run {
        let plan = JoinPlan::make_with(options.clone(), &more.storage).await?;
        plan.describe().iter().for_each(|line| launcher.say(line));
        return plan.check().map(|()| None);
    }
    let mut folder = when_unlocked(&options.data, || Folder::open(&options.data)).await?;
    if more.roles.is_some() || more.automatic_roles {
        let marker = folder.path().join(DEFAULT_ROLES);
        if marker.exists() {
            std::fs::remove_file(&marker).with_context(|| format!("remove {}", marker.display()))?;
        }
        folder.set_managed(Managed { roles: more.roles.clone(), ..managed(&folder)? })?;
    }
    Ok(Some(folder))
}

/// The options that differ from what an existing host has stored, and cannot change it.
fn ignored_options(given: &HostOptions, host: &str, managed: &Managed, topology: &Topology) -> Vec<&'static str> {
    let differs = |given: Option<u16>, stored: Option<SocketAddr>| {
        given.is_some_and(|port| stored.is_none_or(|stored| stored.port() != port))
    };
    let options = [
        ("--host", given.given_host.as_deref().is_some_and(|name| name != host)),
        ("--mon-port", given.monitor_port.is_some_and(|port| port != managed.monitor_port)),
        ("--s3-port", differs(given.s3_port, topology.s3)),
        ("--dashboard-port", differs(given.dashboard_port, topology.dashboard)),
        ("--supervisor", given.supervisor.is_some_and(|kind| (kind == Supervisor::Systemd) != managed.systemd)),
    ];
    options.into_iter().filter_map(|(name, is_ignored)| is_ignored.then_some(name)).collect()
}

fn new_media(options: &JoinOptions) -> Result<Vec<Medium>> {
    match options.osds {
        WantedOsds::Count(count) => plan_files(options, options.osd_size_bytes(), 0, count),
        _ => Ok(distinct(options.devices()).into_iter().map(Medium::Device).collect()),
    }
}

pub(crate) fn check_host_name(host: &str) -> Result<()> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    ensure!(
        host.starts_with(|first: char| first.is_ascii_alphanumeric())
            && host.len() <= HOST_BYTES_MAX
            && host.bytes().all(is_allowed),
        "invalid host name `{host}`: expected up to {HOST_BYTES_MAX} letters, digits, `-`, `_` and `.`; use --host"
    );
    Ok(())
}

/// Checks everything that can be checked before the first change.
async fn check_new_host(
    options: &JoinOptions,
    more: &HostOptions,
    listen: IpAddr,
    cluster: ClusterId,
    map: Option<&PublishedMap>,
    launcher: &mut Launcher<'_>,
) -> Result<(Topology, Managed)> {
    let host = &options.host;
    check_host_name(host)?;
    ensure!(!listen.is_unspecified(), "invalid --listen {listen}: expected an address that other hosts can reach");
    let is_systemd_usual = systemd::is_booted() && options.data == Path::new(SYSTEM_DIRECTORY);
    let systemd = more.supervisor.map_or(is_systemd_usual, |supervisor| supervisor == Supervisor::Systemd);
    if systemd {
        systemd::check(&options.data, &options.program)?;
    }
    let address = |port: Option<u16>, default| SocketAddr::new(listen, port.unwrap_or(default));
    let (monitor, s3, dashboard) = (
        address(more.monitor_port, MONITOR_PORT),
        address(more.s3_port, S3_PORT),
        address(more.dashboard_port, DASHBOARD_PORT),
    );
    for (role, address) in [(HostRole::Mon, monitor), (HostRole::S3, s3), (HostRole::Mgr, dashboard)] {
        if more.roles.as_ref().is_none_or(|roles| roles.contains(&role)) {
            check_free(address)?;
        }
    }
    let osd_size_bytes = options.osd_size_bytes();
    options.osd_size_bytes.map_or(Ok(()), check_osd_size)?;
    let (mut media, mut survey) = (Vec::new(), Survey::new(&options.program));
    for medium in new_media(options)? {
        if let Some(device) = medium.device() {
            let content = survey.content(device).await;
            if map.is_some_and(|map| is_adoptable(&content, map, host)) {
                launcher.say(&format!("{} holds an OSD of host {host}, and keeps its data", device.display()));
                continue;
            }
            check_new_device(device, &content, cluster, map)?;
        }
        media.push(medium);
    }
    let layouts = plan_layouts(&media, &more.storage, true).await?;
    if more.dry_run {
        launcher.say(&format!("add host {host}, listening on {listen}, in {}", options.data.display()));
        for (medium, layout) in &layouts {
            launcher.say(&format!("create an OSD on {}", layout.describe(medium)));
        }
    }
    let topology = Topology { s3: Some(s3), dashboard: Some(dashboard), ..Topology::of_host(listen, osd_size_bytes) };
    Ok((topology, Managed::new(systemd, monitor.port(), more.roles.clone())))
}

/// Creates and starts the OSDs, starts the agent, and waits for the daemons that the planner assigns.
async fn start_host(
    mut folder: Folder,
    options: JoinOptions,
    storage: &StorageOptions,
    launcher: &mut Launcher<'_>,
) -> Result<SetUp> {
    let given = [options.devices(), storage.db_device.as_slice()].concat();
    match connect_as_host(&folder, REPLY_TIMEOUT).await {
        Ok(cluster) => adopt(launcher, &mut folder, &cluster, &given).await,
        // The recorded OSDs start without a quorum.
        Err(error) => launcher.say(&format!("cannot ask the monitors for OSDs of an earlier installation: {error}")),
    }
    drop(folder);
    let Launched { folder, report, .. } =
        JoinPlan::make_with(options, storage).await?.launch(|line| launcher.say(line)).await?;
    launcher.report.failed.extend(report.failed);
    launcher.report.started.extend(report.started);
    launcher.report.running.extend(report.running);
    let directory = folder.path().to_owned();
    drop(folder);
    if launcher.report.failed.is_empty() {
        launcher.say("waiting for the host's roles");
        match wait_for_roles(&Folder::snapshot(&directory)?, launcher).await {
            // The host has joined, and its agent starts the roles when the busy monitors have assigned them.
            Err(error) if is_transient(&error) && running_daemons(&directory).contains_key(&Daemon::agent().name) => {
                launcher.say(&format!("warning: {error:#}; `ika host ls` shows when the host's roles have started"));
            }
            Err(error) => launcher.fail(Daemon::agent().name, error),
            Ok(()) => {}
        }
    }
    let folder = Folder::snapshot(&directory)?;
    let services = managed(&folder)?.services;
    Ok(SetUp {
        host: folder.host_name().to_owned(),
        monitors: folder.config().monitors,
        daemons: running_daemons(&directory).into_keys().collect(),
        s3: folder.topology().s3.filter(|_| services.contains(&HostRole::S3)),
        dashboard: folder.topology().dashboard.filter(|_| services.contains(&HostRole::Mgr)),
        token: None,
        directory,
        report: launcher.report.clone(),
    })
}

async fn wait_for_roles(folder: &Folder, launcher: &mut Launcher<'_>) -> Result<()> {
    let (cluster, host) = (connect_as_host(folder, READY_TIMEOUT).await?, folder.host_name());
    // The host was reinstalled during its maintenance.
    let request: Option<Request> = cluster.record(HOST_REQUEST.of(host)).get().await?;
    if request.is_some_and(|request| request.state == HostState::Maintenance) {
        launcher.say(&format!("the agent stops the daemons until `ika host maintenance exit {host}`"));
        return Ok(());
    }
    // The stored assignment of a running host may predate the `--role` of this command.
    let Managed { roles, state, .. } = managed(folder)?;
    let is_due =
        |role: &HostRole| state == HostState::Active && (*role != HostRole::Mon || folder.config().key.is_some());
    let stated: BTreeSet<HostRole> = roles.into_iter().flatten().filter(is_due).collect();
    let (deadline, mut poll) = (boot_clock_now() + READY_TIMEOUT, tokio::time::interval(Duration::from_millis(200)));
    loop {
        poll.tick().await;
        let assignment: Option<Assignment> = cluster.record(HOST_ASSIGNMENT.of(host)).get().await?;
        let status: Option<HostStatus> = cluster.record(HOST_STATUS.of(host)).get().await?;
        let running = running_daemons(folder.path());
        let runs = |role: &HostRole| match service(*role, host) {
            Some(daemon) => running.contains_key(&daemon.name),
            None => running.keys().any(|name| name.starts_with("mon.")),
        };
        let missing = assignment
            .map(|assignment| assignment.roles.union(&stated).copied().filter(|role| !runs(role)).collect::<Vec<_>>());
        if status.is_some() && missing.as_ref().is_some_and(Vec::is_empty) {
            return Ok(());
        }
        if boot_clock_now() >= deadline {
            let log = match managed(folder)?.systemd {
                true => "`journalctl -u ika-host`".to_owned(),
                false => folder.log_path(&Daemon::agent().name).display().to_string(),
            };
            let Some(missing) = missing else {
                let cause = "no roles were assigned yet (the agent on the leading monitor's host assigns them)";
                bail!(client::Error::retry(cause))
            };
            ensure!(!missing.is_empty(), client::Error::retry(format!("the agent has not reported yet (see {log})")));
            bail!(
                "did not start {}; see {log}",
                missing.iter().map(HostRole::to_string).collect::<Vec<_>>().join(", ")
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_location_of_a_first_host_is_checked_before_the_cluster_exists() {
        assert!(check_location("rack=r1").is_ok() && check_location("room=a, rack=r1").is_ok());
        for invalid in ["", "r1", "rack=", "shelf=s", "host=a", "rack=a,rack=b", "room=a,rack=a", "rack=r 1"] {
            assert!(check_location(invalid).is_err(), "{invalid}");
        }
    }

    #[test]
    fn only_options_that_differ_from_the_stored_ones_are_reported() {
        let s3: SocketAddr = "192.0.2.1:7480".parse().unwrap();
        let topology = Topology { s3: Some(s3), ..Topology::of_host(s3.ip(), 0) };
        let ignored = |host: Option<&str>, monitor_port, s3_port, supervisor| {
            let given_host = host.map(str::to_owned);
            let given = HostOptions { given_host, monitor_port, s3_port, supervisor, ..HostOptions::default() };
            ignored_options(&given, "a", &Managed::new(false, 3300, None), &topology)
        };
        assert!(ignored(None, None, None, None).is_empty());
        assert!(ignored(Some("a"), Some(3300), Some(7480), Some(Supervisor::Agent)).is_empty());
        assert_eq!(
            ignored(Some("b"), Some(1), Some(2), Some(Supervisor::Systemd)),
            ["--host", "--mon-port", "--s3-port", "--supervisor"]
        );
    }
}
