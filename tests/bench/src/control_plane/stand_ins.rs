//! Stand-ins for OSDs and for the agents of their hosts.
//!
//! A stand-in has its own key, and sends what an idle daemon sends. It stores nothing, and neither peers nor exchanges
//! heartbeats: it reports its PGs by the newest map, which the stand-ins of a process share. It also sends the polls for
//! keys and for `ika tell` on its other connections, so it has three where an OSD has six.

use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    net::SocketAddr,
    path::Path,
    process::Stdio,
    sync::Arc,
    time::Duration,
};

use anyhow::{Context, Result, bail, ensure};
use client::{Cluster, Config};
use futures::{
    FutureExt, StreamExt,
    stream::{self, FuturesUnordered},
};
use map::{Mapping, PublishedMap, ReportPacer};
use net::{Credential, Identity, control::ControlClient};
use platform::pause;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use telemetry::clock::{boot_clock_now, wall_clock_milliseconds};
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    process::{Child, Command},
    sync::watch,
    task::JoinSet,
};
use types::{ErrorKind, LogVersion, OsdId, StoreUsage, Time, TimeReading};
use wire::{
    CommandId, CommandRequest, ControlMessage, ControlReply, ControlRequest, IoCounters, MessageReply, OsdStatistics,
    PgSpace, PgStateFlags, PgStatistics, RecordRequest, SpaceReport, StatisticsReport,
};

use super::{CALL_TIMEOUT, NONCE, OSD_BYTES, PGS_PER_OSD, RACKS, call, call_until_done, host_of, osds_of};

/// OSDs that make their handshakes at the same time.
const STARTS_AT_ONCE: usize = 50;
/// As in the agent of a large cluster, this many watches without a change share one query.
const QUIET_WATCHES: u64 = 5;
const SECOND: Duration = Duration::from_secs(1);

/// An enrolled host.
#[derive(Serialize, Deserialize)]
pub(super) struct Host {
    pub number: u32,
    pub agent_key: String,
    pub osd_keys: Vec<String>,
}

/// A client of all monitors, or only of `monitor`.
pub(super) fn connect(config: &Config, entity: &str, key: &str, monitor: Option<SocketAddr>) -> Result<ControlClient> {
    let credential = Credential::Entity(key.parse()?);
    let identity = Identity { cluster: config.cluster, entity: entity.parse()?, nonce: NONCE, credential };
    Ok(ControlClient::new(identity, monitor.map_or_else(|| config.monitors.clone(), |monitor| vec![monitor])))
}

/// The newest map, and by it the PGs of each primary and the replicas of each OSD.
type Placed = Arc<(Arc<PublishedMap>, BTreeMap<OsdId, (Vec<PgStatistics>, SpaceReport)>)>;

fn place(mapping: &Mapping, own: &BTreeSet<OsdId>) -> Placed {
    let (map, mut by_osd) = (mapping.map(), BTreeMap::<_, (Vec<_>, SpaceReport)>::new());
    for (pg, placement) in mapping.places() {
        let acting: Vec<OsdId> = placement.acting_osds().collect();
        let lacking = u64::from(map.pools[&pg.pool].size) - acting.len() as u64;
        let state =
            if lacking == 0 { PgStateFlags::CLEAN } else { PgStateFlags::UNDERSIZED.with(PgStateFlags::DEGRADED) };
        for osd in acting.iter().filter(|osd| own.contains(osd)) {
            by_osd.entry(*osd).or_default().1.pgs.push(PgSpace::new(pg.into()));
        }
        let Some(primary) = placement.acting_primary.filter(|osd| own.contains(osd)) else { continue };
        by_osd.entry(primary).or_default().0.push(PgStatistics {
            pg,
            state: state.with(PgStateFlags::ACTIVE),
            epoch: map.epoch(),
            last_update: LogVersion::ZERO,
            up: placement.up_osds().collect(),
            acting,
            objects: 1000,
            bytes: 1 << 30,
            degraded_copies: 1000 * lacking,
            misplaced_copies: 0,
            unfound_objects: 0,
            last_epoch_clean: map.epoch(),
            io: IoCounters::default(),
            left_bytes: 0,
            scrub: None,
        });
    }
    Arc::new((Arc::clone(map), by_osd))
}

async fn follow_maps(
    operator: Cluster,
    mut mapping: Mapping,
    own: BTreeSet<OsdId>,
    placed: watch::Sender<Placed>,
) -> Result<()> {
    loop {
        let next = operator.wait_for(|map| map.epoch != mapping.map().epoch()).await?;
        tokio::task::block_in_place(|| {
            mapping.follow(&next);
            placed.send_replace(place(&mapping, &own));
        });
    }
}

/// The connections and the map of one OSD.
struct Osd {
    id: OsdId,
    monitors: ControlClient,
    /// The client for maps and beacons. In a large cluster it knows only one monitor.
    home: ControlClient,
    managers: ControlClient,
    placed: watch::Receiver<Placed>,
}

impl Osd {
    fn map(&self) -> Arc<PublishedMap> {
        Arc::clone(&self.placed.borrow().0)
    }

    fn usage() -> StoreUsage {
        StoreUsage { total_bytes: OSD_BYTES, ..StoreUsage::default() }
    }

    fn beacon(&self) -> ControlRequest {
        let epoch = self.map().epoch();
        ControlRequest::Beacon { osd: self.id, nonce: NONCE, epoch, lowest_needed: epoch, usage: Self::usage() }
    }

    async fn call_manager(&self, request: ControlRequest, timeout: Duration) -> Result<ControlReply> {
        let manager = self.map().managers.active.as_ref().context("no manager is active")?.address;
        match self.managers.poll_at(manager, request, timeout).await? {
            ControlReply::Failed(error) => Err(error.into()),
            reply => Ok(reply),
        }
    }

    async fn report_statistics(&self) -> Result<ControlReply> {
        let pgs = self.placed.borrow().1.get(&self.id).map(|(pgs, _)| pgs.clone()).unwrap_or_default();
        let osd = OsdStatistics {
            osd: self.id,
            usage: Self::usage(),
            pgs: 3 * PGS_PER_OSD,
            commit_latency_microseconds: 0,
            device_cost_microseconds: 0,
            slow_ops: 0,
            recovered_bytes: 0,
            refused_connections: 0,
        };
        let report = ControlRequest::Statistics(Box::new(StatisticsReport { osd, pgs, store: None }));
        self.call_manager(report, CALL_TIMEOUT).await
    }

    async fn report_space(&self) -> Result<ControlReply> {
        let space = self.placed.borrow().1.get(&self.id).map(|(_, space)| space.clone()).unwrap_or_default();
        self.call_manager(space.to_request(), CALL_TIMEOUT).await
    }

    async fn poll(&self, command: &str) -> Result<ControlReply> {
        call(&self.monitors, CommandId::UNRECORDED.request(command, &[], "")).await
    }

    /// Makes all handshakes, and sends the first reports.
    async fn introduce(&self) -> Result<()> {
        call_until_done(&self.home, self.beacon()).await?;
        call_until_done(&self.monitors, ControlRequest::GetManagerTicket).await?;
        let deadline = boot_clock_now() + super::WAIT_MAX;
        while let Err(error) = self.report_statistics().await.and(self.report_space().await) {
            ensure!(boot_clock_now() < deadline, "the manager does not take the reports: {error}");
            pause(SECOND).await;
        }
        Ok(())
    }

    /// Sends a request once in each `interval`, and with `follows_maps` after each new map. An OSD checks in each
    /// `period` whether a request is due, and leaves a failed one to the next. This sleeps through the needless checks.
    async fn repeat<F: Future<Output = Result<ControlReply>>>(
        &self,
        (period, interval): (Duration, Duration),
        follows_maps: bool,
        send: impl Fn() -> F,
    ) -> Infallible {
        let (mut pacer, mut placed) = (ReportPacer::new(self.id.0), self.placed.clone());
        pacer.note_delivered(boot_clock_now(), follows_maps.then(|| self.map().epoch()));
        // The OSDs of a host share their clock.
        let phase = period * (host_of(self.id) * 37 % 100) / 100;
        loop {
            let host_time = boot_clock_now() + phase;
            pause(host_time.earlier_by(period / 2).next_beat(period).since(host_time)).await;
            let (now, epoch) = (boot_clock_now(), follows_maps.then_some(placed.borrow_and_update().0.epoch()));
            if pacer.take_due(now, interval, &epoch) {
                let Ok(_) = send().await else { continue };
                pacer.note_delivered(now, epoch);
            }
            tokio::select! {
                () = pause((now + pacer.time_to_repeat(now, interval)).since(boot_clock_now())) => {}
                _ = placed.changed(), if follows_maps => {}
            }
        }
    }

    async fn receive_maps(&self) -> Infallible {
        // The monitors end the stream of a subscriber that falls behind.
        loop {
            if let Ok(mut maps) = self.home.subscribe(self.map().epoch()).await {
                while maps.next().await.is_some() {}
            }
            pause(SECOND).await;
        }
    }

    async fn await_tells(&self) -> Infallible {
        pause(self.map().idle_interval() * (self.id.0 % 97) / 97).await;
        let mut offer = String::new();
        loop {
            let poll = CommandId::UNRECORDED.request("tell poll", &[("seconds", &offer)], "");
            match self.call_manager(poll, 3 * CALL_TIMEOUT).await {
                Ok(ControlReply::Answer(reply)) => offer = reply.status,
                _ => pause(SECOND).await,
            }
        }
    }

    async fn run(self) -> Result<()> {
        let map = self.map();
        let (idle, ticket_keys) = (map.idle_interval(), || call(&self.monitors, ControlRequest::GetTicketKeys));
        // Unlike `select!`, this set polls only the duty that was woken.
        let mut duties = FuturesUnordered::from_iter([
            self.repeat((SECOND, map.idle_beacon_interval()), false, || call(&self.home, self.beacon())).boxed(),
            self.repeat((2 * SECOND, idle), true, || self.report_statistics()).boxed(),
            self.repeat((10 * SECOND, map.idle_space_interval()), false, || self.report_space()).boxed(),
            self.repeat((TimeReading::INTERVAL, idle), false, || self.poll(TimeReading::COMMAND)).boxed(),
            self.repeat((5 * SECOND, idle), false, || self.poll("auth own-pending-key")).boxed(),
            self.repeat((SECOND, 60 * SECOND), false, ticket_keys).boxed(),
            self.receive_maps().boxed(),
            self.await_tells().boxed(),
        ]);
        match duties.next().await.context("the OSD has no duties")? {}
    }
}

/// Watches the host's request, and stores its status once a minute.
async fn run_agent(monitors: ControlClient, host: u32, is_paced: bool) -> Result<()> {
    let osds = || osds_of(host).map(|osd| format!("osd.{osd}"));
    let disks: Vec<Value> = osds().map(|osd| json!({ "path": format!("/dev/{osd}"), "daemons": [osd] })).collect();
    let daemons: BTreeMap<String, Value> = osds().map(|osd| (osd, json!({ "pid": 7 }))).collect();
    let (mut seen, mut due) = (0, Time::ZERO);
    for sequence in 1.. {
        let id = CommandId { asker: 1 + u64::from(host), sequence };
        let command = |prefix: &str, arguments: &[(&str, &str)], input: String| {
            let arguments = arguments.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
            let request = CommandRequest { id, prefix: prefix.to_owned(), arguments, input: input.into() };
            call_until_done(&monitors, ControlRequest::Command(request))
        };
        if boot_clock_now() >= due {
            let status = json!({
                "address": "127.0.0.1:1", "has_cluster_key": false, "roles": ["osd"],
                "reported_ms": wall_clock_milliseconds(), "daemons": daemons, "disks": disks,
            });
            command("config-key set", &[("key", &format!("host/host{host}/status"))], status.to_string()).await?;
            due = boot_clock_now() + Duration::from_secs(if sequence == 1 { u64::from(host % 60) } else { 60 });
            continue;
        }
        let (patterns, wait) = (vec![format!("host/host{host}/request")], Duration::from_secs(3));
        let watch = ControlMessage::Record { id, request: RecordRequest::Watch { patterns, seen, wait } };
        match monitors.send(&watch.into(), CALL_TIMEOUT).await.and_then(MessageReply::try_from) {
            Ok(MessageReply::Digest(digest)) if digest == seen && is_paced && sequence % QUIET_WATCHES != 0 => continue,
            Ok(MessageReply::Digest(digest)) => seen = digest,
            // As for a real agent, the next command shows whether any monitor replies.
            Err(error) if [ErrorKind::Retry, ErrorKind::Closed].contains(&error.kind) => {}
            other => bail!("the watch of host{host} has ended with {other:?}"),
        }
        command("mon watch", &[("kind", "agent"), ("id", &format!("host{host}"))], String::new()).await?;
    }
    Ok(())
}

/// The stand-ins of this process.
pub(super) struct StandIns {
    first_rack: JoinSet<Result<()>>,
    others: JoinSet<Result<()>>,
    clients: BTreeMap<OsdId, ControlClient>,
}

impl StandIns {
    /// Returns once every OSD has reported.
    pub async fn start(operator: &Cluster, config: &Config, hosts: &[Host]) -> Result<Self> {
        let mut started = Self { first_rack: JoinSet::new(), others: JoinSet::new(), clients: BTreeMap::new() };
        let (map, own) = (operator.refresh_map().await?, hosts.iter().flat_map(|host| osds_of(host.number)).collect());
        let mapping = Mapping::of(&map);
        let (sender, placed) = watch::channel(place(&mapping, &own));
        started.others.spawn(follow_maps(operator.clone(), mapping, own, sender));
        let introduce = async |(id, key): (OsdId, &String)| {
            let (name, home) = (format!("osd.{id}"), map.monitor_addresses().nth(id.0 as usize % map.monitors.len()));
            let monitors = connect(config, &name, key, None)?;
            let home = if map.paces_reports() { connect(config, &name, key, home)? } else { monitors.clone() };
            let osd = Osd { id, home, managers: monitors.for_managers(), monitors, placed: placed.clone() };
            osd.introduce().await.map(|()| osd)
        };
        let keys = hosts.iter().flat_map(|host| osds_of(host.number).zip(&host.osd_keys));
        let mut osds = stream::iter(keys).map(introduce).buffer_unordered(STARTS_AT_ONCE);
        while let Some(osd) = osds.next().await.transpose()? {
            started.clients.insert(osd.id, osd.monitors.clone());
            started.tasks_of(host_of(osd.id)).spawn(osd.run());
        }
        for Host { number, agent_key, .. } in hosts {
            let agent = connect(config, &format!("client.host.host{number}"), agent_key, None)?;
            started.tasks_of(*number).spawn(run_agent(agent, *number, map.paces_reports()));
            pause(SECOND / 100).await;
        }
        Ok(started)
    }

    fn tasks_of(&mut self, host: u32) -> &mut JoinSet<Result<()>> {
        if host.is_multiple_of(RACKS) { &mut self.first_rack } else { &mut self.others }
    }

    /// Fails if a stand-in has failed.
    pub fn check(&mut self) -> Result<()> {
        let ended = self.others.try_join_next().or_else(|| self.first_rack.try_join_next());
        ended.map_or(Ok(()), |ended| ended?.context("a stand-in has failed"))
    }

    pub async fn stop_first_rack(&mut self) {
        self.first_rack.shutdown().await;
    }

    pub fn client_of(&self, osd: OsdId) -> Result<&ControlClient> {
        self.clients.get(&osd).with_context(|| format!("osd.{osd} runs in another process"))
    }
}

/// Runs stand-ins in another process until the result is dropped. Returns once they have started.
pub(super) async fn start_child(config: &Path, hosts: &[Host]) -> Result<Child> {
    let mut command = Command::new(std::env::current_exe()?);
    command.args(["control-plane", "10", "0"]).arg(config).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut child = command.kill_on_drop(true).spawn()?;
    let line = serde_json::to_string(hosts)? + "\n";
    child.stdin.as_mut().context("no standard input")?.write_all(line.as_bytes()).await?;
    let started = BufReader::new(child.stdout.take().context("no standard output")?).lines().next_line().await?;
    ensure!(started.as_deref() == Some("started"), "a process of stand-ins has not started");
    Ok(child)
}

/// The other end of [`start_child`].
pub(super) async fn serve_parent(config: &Config) -> Result<()> {
    let mut input = BufReader::new(tokio::io::stdin()).lines();
    let hosts: Vec<Host> = serde_json::from_str(&input.next_line().await?.context("standard input lists no hosts")?)?;
    let mut stand_ins = StandIns::start(&Cluster::connect(config).await?, config, &hosts).await?;
    println!("started");
    tokio::select! {
        end = input.next_line() => Ok(end.map(drop)?),
        Some(ended) = stand_ins.others.join_next() => {
            // A read of standard input would keep the runtime, and so this process, from ending.
            eprintln!("ika-bench: a stand-in has ended: {ended:?}");
            std::process::exit(1)
        }
    }
}
