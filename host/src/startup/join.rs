//! `ika join`: adds a host to a running cluster, or starts the OSDs of a host that has joined.
//!
//! Planning checks everything and changes nothing. A token admits a new host. Later it is needed only to add OSDs to
//! a host that has no key of its own.

use std::{
    fs,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket},
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, bail};
use client::{Cluster, Config, ErrorKind, JoinToken, PublishedMap};
use types::OsdId;

use super::sequence::{Quorum, start_agent, start_osds};
use crate::{
    daemons::{
        keys::{connect_as_host, enroll_host, has_host_key, requires_daemon_keys},
        launch::{Failure, Launched, Launcher, READY_TIMEOUT, Report},
        osds::{Location, Locations, is_in_map, locate_all},
        volumes::{Layout, StorageOptions, plan_layouts},
    },
    directory::{
        added_osds::{AddedOsd, GROWING, Medium, WantedOsds, check_new_device, count_missing},
        folder::{Folder, Topology, when_unlocked},
        mode::{Keys, Mode},
    },
    system::{
        devices::{Content, Survey, canonical, distinct},
        monitor_commands::{REPLY_TIMEOUT, command, connect},
        space::{check_osd_size, check_room},
    },
};

/// The longest host name that the monitors accept.
const HOST_BYTES_MAX: usize = 255;

/// The options of `ika join`.
#[derive(Debug, Clone)]
pub struct JoinOptions {
    /// The cluster directory of this host.
    pub data: PathBuf,
    /// The executable that the OSDs run.
    pub program: PathBuf,
    /// Monitor addresses.
    pub monitors: Vec<SocketAddr>,
    /// A token from `ika auth join-token`.
    pub token: Option<JoinToken>,
    /// The CRUSH name of this host.
    pub host: String,
    /// The address that the OSDs listen on; by default the local address on the route to the monitors.
    pub listen: Option<IpAddr>,
    /// The OSDs that the host should have.
    pub osds: WantedOsds,
    /// Size of each new backing file. By default it is that of the first `ika join`, or the files grow with the data.
    pub osd_size_bytes: Option<u64>,
}

impl JoinOptions {
    pub(crate) fn devices(&self) -> &[PathBuf] {
        if let WantedOsds::Devices(devices) = &self.osds { devices } else { &[] }
    }

    pub(crate) fn osd_size_bytes(&self) -> u64 {
        self.osd_size_bytes.unwrap_or(GROWING)
    }
}

/// What `ika join` is going to do.
#[derive(Debug)]
pub struct JoinPlan {
    options: JoinOptions,
    host: Host,
    additions: Vec<(Medium, Layout)>,
}

#[derive(Debug)]
enum Host {
    New { listen: IpAddr, cluster: Cluster },
    Member(Box<Member>),
}

/// A host that has joined before. Its OSDs start even if some additions are refused.
#[derive(Debug)]
struct Member {
    folder: Folder,
    locations: Locations,
    /// OSDs that have lost their device and have been purged.
    purged: Vec<OsdId>,
    /// A connection that may add OSDs, if there is anything to add.
    cluster: Option<Cluster>,
    refused: Vec<Failure>,
}

impl Member {
    /// Reports the devices that already have an OSD without encryption, so that `--encrypt` is never ignored.
    async fn refuse_unencrypted(&mut self, devices: &[PathBuf], new: &[Medium], survey: &mut Survey) {
        for device in distinct(devices) {
            let content = survey.content(&device).await;
            let is_plain = |osd: &AddedOsd| {
                (content.holds(osd.uuid) || osd.medium.device().map(canonical) == Some(canonical(&device)))
                    && !self.folder.volumes_by_uuid(osd.uuid).is_some_and(|volumes| volumes.encrypted)
            };
            if !new.contains(&Medium::Device(device.clone())) && self.folder.added_osds().iter().any(is_plain) {
                let cause = "its OSD is not encrypted; `ika disk replace --encrypt` moves the data to one that is";
                self.refused.push(Failure::new(device.display(), cause));
            }
        }
    }

    /// Reports the devices that already have another number of OSDs, so that `--osds-per-device` is never ignored.
    async fn refuse_other_division(&mut self, devices: &[PathBuf], count: u32, survey: &mut Survey) {
        for device in distinct(devices) {
            let content = survey.content(&device).await;
            let Some(osd) = self.folder.added_osds().iter().find(|osd| content.holds(osd.uuid)) else { continue };
            // An interrupted join has planned OSDs that have no partitions yet.
            let has = match (&content, self.folder.shared_device(osd.uuid)) {
                (Content::Partitioned(osds), None) => osds.len(),
                _ => self.folder.sharing_osds(osd.uuid).len() + 1,
            };
            if has != count as usize {
                let has = if has == 1 { "one OSD".to_owned() } else { format!("{has} OSDs") };
                let cause = format!("it already has {has}; run `ika disk retire` for each before you divide it again");
                self.refused.push(Failure::new(device.display(), cause));
            }
        }
    }

    async fn plan_layouts(&self, media: &[Medium], storage: &StorageOptions) -> Result<Vec<(Medium, Layout)>> {
        let layouts = plan_layouts(media, storage, self.folder.managed().is_some()).await?;
        if let Some(cluster) = self.cluster.as_ref().filter(|_| storage.shares_devices() && !layouts.is_empty()) {
            let has = self.folder.osd_count().saturating_sub(u32::try_from(self.purged.len())?);
            count_missing(has, has + u32::try_from(layouts.len())?)?;
            let host = self.folder.host_name();
            command(cluster, "osd ok-to-share-device", &[("host", host)]).await?;
        }
        Ok(layouts)
    }
}

impl JoinPlan {
    /// Inspects this host and queries the cluster.
    pub async fn make(options: JoinOptions) -> Result<Self> {
        Self::make_with(options, &StorageOptions::default()).await
    }

    pub(crate) async fn make_with(options: JoinOptions, storage: &StorageOptions) -> Result<Self> {
        options.osd_size_bytes.map_or(Ok(()), check_osd_size)?;
        let mut survey = Survey::new(&options.program);
        survey.probe(options.devices()).await;
        let (mut host, media) = match when_unlocked(&options.data, || Folder::open_if_made(&options.data)).await? {
            Some(folder) => plan_member(folder, &options, &mut survey).await?,
            None => plan_new_host(&options, &mut survey).await?,
        };
        let additions = match &mut host {
            Host::New { .. } => plan_layouts(&media, storage, false).await?,
            Host::Member(member) => {
                if storage.encrypt {
                    member.refuse_unencrypted(options.devices(), &media, &mut survey).await;
                }
                if let Some(count) = storage.osds_per_device {
                    member.refuse_other_division(options.devices(), count, &mut survey).await;
                }
                member.plan_layouts(&media, storage).await.unwrap_or_else(|error| {
                    member.refused.push(Failure::new("new OSD", error));
                    Vec::new()
                })
            }
        };
        Ok(Self { options, host, additions })
    }

    /// The steps, one per line.
    pub fn describe(&self) -> Vec<String> {
        let mut lines = Vec::new();
        match &self.host {
            Host::New { listen, .. } => lines.push(format!("add host {}, listening on {listen}", self.options.host)),
            Host::Member(member) => {
                lines.extend(member.purged.iter().map(|osd| format!("forget osd.{osd}, which has been purged")));
                for (osd, location) in &member.locations {
                    if let Location::Moved(device) = location {
                        lines.push(format!("use {} for osd.{osd}, whose label it carries", device.display()));
                    }
                }
            }
        }
        lines.extend(
            self.additions.iter().map(|(medium, layout)| format!("create an OSD on {}", layout.describe(medium))),
        );
        lines.push("start every OSD of this host that is not running".to_owned());
        lines
    }

    /// Fails if the plan already shows that a device or an OSD will fail.
    pub fn check(&self) -> Result<()> {
        let Host::Member(member) = &self.host else { return Ok(()) };
        let mut failed = member.refused.clone();
        for (osd, location) in member.locations.iter().filter(|(osd, _)| !member.purged.contains(osd)) {
            if let Location::Missing(cause) = location {
                failed.push(Failure::new(format!("osd.{osd}"), cause));
            }
        }
        Report { failed, ..Report::default() }.check()
    }

    /// Creates what is missing, starts every OSD that can start, waits until those are up, and starts the agent.
    pub async fn launch(self, mut progress: impl FnMut(&str) + Send) -> Result<Launched> {
        let Self { options, host, additions } = self;
        let mut launcher = Launcher::new(&options.program, &mut progress);
        let Member { mut folder, locations, cluster, refused, .. } = match host {
            Host::Member(member) => *member,
            Host::New { listen, cluster } => {
                launcher.say("the monitors accepted the token");
                let config = host_config(&cluster).await?;
                let keys = if requires_daemon_keys(&cluster).await? { Keys::PerDaemon } else { Keys::Shared };
                let mode = Mode::Joined { host: options.host.clone(), keys };
                let topology = Topology::of_host(listen, options.osd_size_bytes());
                let folder = create_member(&options.data, config, mode, topology, &cluster).await?;
                let (locations, purged, refused) = Default::default();
                Member { folder, locations, purged, cluster: Some(cluster), refused }
            }
        };
        // An earlier join was interrupted before the host had its key.
        if let Some(cluster) = cluster.as_ref().filter(|_| lacks_host_key(&folder)) {
            enroll_host(&folder, cluster).await?;
        }
        launcher.report.failed = refused;
        let mut records = Vec::new();
        for (medium, layout) in additions {
            if !matches!(layout, Layout::Directory) {
                launcher.say(&format!("using {}", layout.describe(&medium)));
            }
            records.push((AddedOsd::new(medium)?, layout.volumes()));
        }
        if !records.is_empty() {
            folder.put_osds(records)?;
        }
        start_osds(&mut folder, &mut launcher, &locations, Quorum::Required(cluster)).await?;
        start_agent(&folder, &mut launcher).await?;
        Ok(Launched { report: launcher.report, folder, warnings: Vec::new() })
    }
}

/// Creates the directory of a host that joins a cluster, and fetches the host's key with the token's connection.
pub(crate) async fn create_member(
    data: &Path,
    config: Config,
    mode: Mode,
    topology: Topology,
    cluster: &Cluster,
) -> Result<Folder> {
    let folder = Folder::make_host(data, config, mode, topology, None)?;
    if lacks_host_key(&folder)
        && let Err(error) = enroll_host(&folder, cluster).await
    {
        // The name may belong to another host, and the next attempt must be able to choose a new one.
        fs::remove_file(folder.config_path()).context("remove ika.toml")?;
        return Err(error);
    }
    Ok(folder)
}

fn lacks_host_key(folder: &Folder) -> bool {
    folder.keys() == Keys::PerDaemon && !has_host_key(folder)
}

/// A new host joins with all its devices or not at all.
async fn plan_new_host(options: &JoinOptions, survey: &mut Survey) -> Result<(Host, Vec<Medium>)> {
    let cluster = connect_with_token(options).await?;
    let map = cluster.map();
    let additions = match options.osds {
        WantedOsds::AsBefore => plan_files(options, options.osd_size_bytes(), 0, 1)?,
        WantedOsds::Count(count) => plan_files(options, options.osd_size_bytes(), 0, count)?,
        WantedOsds::Devices(_) => distinct(options.devices()).into_iter().map(Medium::Device).collect(),
    };
    count_missing(0, u32::try_from(additions.len()).unwrap_or(u32::MAX))?;
    for device in additions.iter().filter_map(Medium::device) {
        check_new_device(device, &survey.content(device).await, map.cluster, Some(&map))?;
    }
    let listen = options.listen.map_or_else(|| local_address_towards(&cluster, &options.monitors), Ok)?;
    check_host(&map, &options.host, listen)?;
    Ok((Host::New { listen, cluster }, additions))
}

async fn plan_member(folder: Folder, options: &JoinOptions, survey: &mut Survey) -> Result<(Host, Vec<Medium>)> {
    check_belongs(&folder, options)?;
    let locations = locate_all(&folder, survey, options.devices()).await?;
    let missing = locations.iter().filter(|(_, location)| matches!(location, Location::Missing(_)));
    let missing: Vec<OsdId> = missing.map(|(osd, _)| *osd).collect();
    let mut unknown = Vec::new();
    for device in distinct(options.devices()) {
        let content = survey.content(&device).await;
        if !folder.added_osds().iter().any(|osd| content.holds(osd.uuid)) {
            unknown.push((device, content));
        }
    }
    // Without a reply from the leader, nothing counts as purged.
    let is_routine = missing.is_empty() && unknown.is_empty();
    let confirm = async || connect_as_host(&folder, REPLY_TIMEOUT).await.ok()?.confirmed_map().await.ok();
    let map = if is_routine { None } else { confirm().await };
    let map = map.as_deref();
    let is_purged = |osd: &OsdId| map.is_some_and(|map| !is_in_map(&folder, map, *osd));
    let purged: Vec<OsdId> = missing.into_iter().filter(is_purged).collect();

    // A path stays reserved for its OSD until that OSD is purged, or is found on another device.
    let is_released = |osd: OsdId| purged.contains(&osd) || matches!(locations.get(&osd), Some(Location::Moved(_)));
    let reserving = folder.added_osds().iter().filter(|record| !record.id.is_some_and(is_released));
    let reserved: Vec<PathBuf> = reserving.filter_map(|record| record.medium.device()).map(canonical).collect();
    let (mut additions, mut refused) = (Vec::new(), Vec::new());
    for (device, content) in unknown.into_iter().filter(|(device, _)| !reserved.contains(&canonical(device))) {
        match check_new_device(&device, &content, folder.config().cluster, map) {
            Ok(()) => additions.push(Medium::Device(device)),
            Err(error) => refused.push(Failure::new("new OSD", error)),
        }
    }
    let has = folder.osd_count().saturating_sub(u32::try_from(purged.len())?);
    if let WantedOsds::Count(count) = options.osds {
        let size_bytes = options.osd_size_bytes.unwrap_or(folder.topology().osd_size_bytes);
        additions = plan_files(options, size_bytes, has, count)?;
    } else if !additions.is_empty() {
        count_missing(has, has + u32::try_from(additions.len())?)?;
    }
    let mut cluster = None;
    if !additions.is_empty() || lacks_host_key(&folder) || folder.added_osds().iter().any(|record| record.id.is_none())
    {
        let connected = match has_host_key(&folder) {
            true => connect_as_host(&folder, READY_TIMEOUT).await.context("connect to the monitors"),
            false => connect_with_token(options).await,
        };
        match connected {
            Ok(connected) => cluster = Some(connected),
            Err(error) => {
                additions.clear();
                refused.push(Failure::new("new OSD", error));
            }
        }
    }
    Ok((Host::Member(Box::new(Member { folder, locations, purged, cluster, refused })), additions))
}

pub(crate) fn plan_files(options: &JoinOptions, size_bytes: u64, has: u32, wanted: u32) -> Result<Vec<Medium>> {
    let missing = count_missing(has, wanted)?;
    check_room(&options.data, Medium::SizeBytes(size_bytes).file_bytes().saturating_mul(missing.into()))?;
    Ok((0..missing).map(|_| Medium::SizeBytes(size_bytes)).collect())
}

fn check_belongs(folder: &Folder, options: &JoinOptions) -> Result<()> {
    let path = folder.path().display();
    if folder.joined_as().is_none() {
        bail!("{path} holds a cluster created by `ika up`, which also adds OSDs to it; to join, use another --data");
    }
    let cluster = folder.config().cluster;
    if let Some(token) = options.token.as_ref().filter(|token| token.cluster != cluster) {
        bail!("{path} belongs to cluster {cluster}, but the token is for {}; use another --data", token.cluster);
    }
    Ok(())
}

/// The configuration of a new host. It has the cluster key only if the token may fetch that key.
pub(crate) async fn host_config(cluster: &Cluster) -> Result<Config> {
    match cluster.host_config().await {
        Err(error) if error.kind == ErrorKind::Denied => Ok(cluster.host_config_without_key()),
        config => config.context("get the cluster configuration"),
    }
}

pub(crate) async fn connect_with_token(options: &JoinOptions) -> Result<Cluster> {
    let Some(token) = &options.token else {
        bail!("a join token is required: create one with `ika auth join-token`, and pass it with --token-file");
    };
    let monitors = match options.monitors.is_empty() {
        false => options.monitors.clone(),
        true if options.data.join("ika.toml").exists() => Folder::snapshot(&options.data)?.config().monitors,
        true => bail!("--mon is required: `ika mon dump` lists the monitor addresses"),
    };
    connect(&Config::from_token(token, monitors), REPLY_TIMEOUT).await.map_err(|error| {
        let advice = match error.kind {
            ErrorKind::Denied => {
                "the monitors rejected the token: it has expired, was revoked, or belongs to another cluster; \
                 `ika auth join-token` creates a new one"
            }
            _ => "no monitor can be reached; check the addresses in --mon and the firewall",
        };
        anyhow::Error::new(error).context(advice)
    })
}

/// The source address of packets to the monitors. Nothing is sent.
pub(crate) fn local_address_towards(cluster: &Cluster, named: &[SocketAddr]) -> Result<IpAddr> {
    // A DNS name can also have addresses, even of the other IP version, on which no monitor listens.
    let monitor = cluster.map().monitor_addresses().find(|address| named.contains(address)).unwrap_or(named[0]);
    let any: IpAddr = if monitor.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let find = || {
        let socket = UdpSocket::bind((any, 0))?;
        socket.connect(monitor)?;
        socket.local_addr()
    };
    Ok(find().with_context(|| format!("find the local address towards {monitor}; specify it with --listen"))?.ip())
}

/// Two hosts of one name would count as one failure domain, and the monitors refuse OSDs with an invalid host name.
pub(crate) fn check_host(map: &PublishedMap, host: &str, listen: IpAddr) -> Result<()> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.');
    if host.is_empty() || host.len() > HOST_BYTES_MAX || !host.bytes().all(is_allowed) {
        bail!("invalid host name `{host}`: expected letters, digits, `-`, `_` and `.`; specify one with --host");
    }
    let mut addresses = map.osds.values().filter(|osd| osd.host == host).filter_map(|osd| osd.address);
    if let Some(other) = addresses.find(|address| address.ip() != listen) {
        bail!("host {host} already exists at {}; specify another name with --host", other.ip());
    }
    Ok(())
}
