//! A host with nothing but the binary joins a cluster that runs elsewhere: `ika join`.
//!
//! First a plan, which asks and checks but changes nothing; then the plan is carried out. A token is needed whenever something
//! new comes to the cluster, not to start again what belongs to it.

use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket},
    path::PathBuf,
    time::Duration,
};

use anyhow::{Context, Result, bail};
use client::{Cluster, Config, ErrorKind, JoinToken, Options};
use telemetry::clock::boot_clock_now;
use types::EntityName;

use crate::{
    Folder, Role, Started, Topology, WantedOsds,
    added_osds::{AddedOsd, Medium, check_unused, plan_additions, provide_numbers},
    ready::wait_for_osds,
    start::{OSD_SIZE_BYTES_DEFAULT, READY_DEADLINE, check_osd_size, check_room, create_osds, start_daemons},
};

/// How long monitors may take to answer: an election and some more.
const ANSWER_DEADLINE: Duration = Duration::from_secs(10);
/// Bytes of a host's name; as many as the monitors take.
const HOST_BYTES_MAX: usize = 255;

/// What an operator says about a host that is to join.
#[derive(Debug, Clone)]
pub struct JoinOptions {
    /// The folder.
    pub data: PathBuf,
    /// The binary that the OSDs run.
    pub program: PathBuf,
    /// Monitors of the cluster.
    pub monitors: Vec<SocketAddr>,
    /// What an administrator gave this host.
    pub token: Option<JoinToken>,
    /// This host's name.
    pub host: String,
    /// Where its OSDs listen; by default where it reaches the monitors from.
    pub listen: Option<IpAddr>,
    /// OSDs that it shall have.
    pub osds: WantedOsds,
    /// Bytes of each new OSD that lives in a file; 10 GiB.
    pub osd_size_bytes: Option<u64>,
}

/// What is to be done so that a host belongs to its cluster. Making it changed nothing.
#[derive(Debug)]
pub struct JoinPlan {
    options: JoinOptions,
    listen: IpAddr,
    folder: Option<Folder>,
    additions: Vec<Medium>,
    /// The cluster, as the token's holder sees it; where nothing new comes nobody is asked.
    cluster: Option<Cluster>,
}

impl JoinPlan {
    /// Looks at this host and asks the cluster.
    pub async fn make(options: JoinOptions) -> Result<Self> {
        let size_bytes = options.osd_size_bytes.unwrap_or(OSD_SIZE_BYTES_DEFAULT);
        check_osd_size(size_bytes)?;
        let folder = Folder::open_if_made(&options.data)?;
        if let Some(folder) = &folder {
            check_belongs(folder, &options)?;
        }
        let known = folder.as_ref().map_or(&[][..], Folder::added_osds);
        let additions = plan_additions(known, &options.osds, size_bytes)?;
        for medium in &additions {
            if let Medium::Device(device) = medium {
                check_unused(device)?;
            }
        }
        let file_bytes = |medium: &Medium| if let Medium::SizeBytes(bytes) = medium { *bytes } else { 0 };
        check_room(&options.data, additions.iter().map(file_bytes).sum())?;
        let is_complete = folder.is_some() && additions.is_empty() && known.iter().all(|osd| osd.id.is_some());
        let cluster = if is_complete { None } else { Some(ask_in(&options).await?) };
        let listen = match (&folder, options.listen, options.monitors.first()) {
            (Some(folder), ..) => folder.topology().listen,
            (None, Some(listen), _) => listen,
            (None, None, Some(monitor)) => own_address_towards(*monitor)?,
            (None, None, None) => bail!("--mon is missing: the address of a monitor"),
        };
        if let (None, Some(cluster)) = (&folder, &cluster) {
            check_host(cluster, &options.host, listen)?;
        }
        Ok(Self { options, listen, folder, additions, cluster })
    }

    /// What would be done, a line each.
    pub fn describe(&self) -> Vec<String> {
        let mut lines = Vec::new();
        if self.folder.is_none() {
            lines.push(format!("add host {}, whose OSDs listen on {}", self.options.host, self.listen));
        }
        lines.extend(self.additions.iter().map(|medium| match medium {
            Medium::Device(device) => format!("make an OSD on {}, whose begin is empty", device.display()),
            Medium::SizeBytes(bytes) => {
                format!("make an OSD in a file of {} MiB in {}", bytes >> 20, self.options.data.display())
            }
        }));
        lines.push("start every OSD of this host that does not run".to_owned());
        lines
    }

    /// Makes what is missing, starts what does not run, and waits until all OSDs of this host are up.
    pub async fn carry_out(self, mut tell: impl FnMut(&str)) -> Result<Started> {
        let Self { options, listen, folder, additions, cluster } = self;
        let mut folder = match (folder, &cluster) {
            (Some(folder), _) => folder,
            (None, Some(cluster)) => {
                tell("the monitors accept the token");
                let config = cluster.host_config().await.context("get what the daemons of this host need")?;
                let osd_size_bytes = options.osd_size_bytes.unwrap_or(OSD_SIZE_BYTES_DEFAULT);
                let topology =
                    Topology { mons: 0, osds: 0, hosts: 1, osd_size_bytes, listen, s3: None, dashboard: None };
                Folder::make_joined(&options.data, config, &options.host, topology)?
            }
            (None, None) => bail!("a new host joins by asking the cluster, which was left out"),
        };
        folder.add_osds(additions.into_iter().map(AddedOsd::new).collect::<Result<_>>()?)?;
        if let Some(cluster) = &cluster {
            provide_numbers(&mut folder, cluster).await?;
        }
        create_osds(&folder, &options.program, &mut tell)?;
        let (started, running) =
            start_daemons(&folder, &options.program, |daemon| daemon.role == Role::Osd, &mut tell).await?;
        tell("waiting until the OSDs of this host are up");
        let deadline = boot_clock_now() + READY_DEADLINE;
        let osds: BTreeSet<_> = folder.osds().into_iter().collect();
        // As one of its own daemons: the token may have ended.
        let name = EntityName::osd(*osds.first().context("this host has no OSD")?);
        let cluster = Cluster::connect(&Config { name, ..folder.config() }).await.context("connect to the monitors")?;
        wait_for_osds(&cluster, &osds, deadline).await?;
        Ok(Started { folder, started, running, cluster })
    }
}

/// Refuses a folder that holds something else than what is asked for.
fn check_belongs(folder: &Folder, options: &JoinOptions) -> Result<()> {
    let path = folder.path().display();
    if folder.joined_as().is_none() {
        bail!(
            "{path} holds a cluster that began here; `ika up` adds OSDs to it, and a host that joins needs another --data"
        );
    }
    let cluster = folder.config().cluster;
    if let Some(token) = options.token.as_ref().filter(|token| token.cluster != cluster) {
        bail!("{path} belongs to cluster {cluster}, and the token is for {}; give another --data", token.cluster);
    }
    Ok(())
}

/// Connects by the token, which proves it.
async fn ask_in(options: &JoinOptions) -> Result<Cluster> {
    let Some(token) = &options.token else {
        bail!("a token is missing: `ika auth join-token` makes one where the cluster runs, --token - reads it");
    };
    if options.monitors.is_empty() {
        bail!("--mon is missing: the address of a monitor; `ika mon dump` lists them where the cluster runs");
    }
    let config = Config::from_token(token, options.monitors.clone());
    let patience = Options { timeout: Some(ANSWER_DEADLINE), ..Options::default() };
    Cluster::connect_with(&config, patience).await.map_err(|error| {
        let advice = match error.kind {
            ErrorKind::Denied => {
                "the monitors refuse the token: it has ended, was taken back, or is another cluster's; \
                 `ika auth join-token` makes a new one"
            }
            _ => "no monitor can be reached; are the addresses of --mon right, and does a firewall let this host pass?",
        };
        anyhow::Error::new(error).context(advice)
    })
}

/// The address from which packets to the monitor leave. Nothing is sent.
fn own_address_towards(monitor: SocketAddr) -> Result<IpAddr> {
    let any: IpAddr = if monitor.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let find = || {
        let socket = UdpSocket::bind((any, 0))?;
        socket.connect(monitor)?;
        socket.local_addr()
    };
    let own = find()
        .with_context(|| format!("find the address from which this host reaches {monitor}; --listen names it"))?;
    Ok(own.ip())
}

/// Copies on two hosts of one name would count as copies on one host; and a name that is no name keeps OSDs from coming up.
fn check_host(cluster: &Cluster, host: &str, listen: IpAddr) -> Result<()> {
    let fits = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.');
    if host.is_empty() || host.len() > HOST_BYTES_MAX || !host.bytes().all(fits) {
        bail!("`{host}` is no name for a host; --host gives one of letters, digits, `-`, `_` and `.`");
    }
    let map = cluster.map();
    let other =
        map.osds.values().filter(|osd| osd.host == host).filter_map(|osd| osd.address).find(|at| at.ip() != listen);
    if let Some(other) = other {
        bail!("there is a host {host} already, at {}; --host gives this one another name", other.ip());
    }
    Ok(())
}
