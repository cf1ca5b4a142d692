//! `ika-bench control-plane`: real monitors and a real manager, with stand-ins for the OSDs and the hosts' agents.
//!
//! A stand-in has its own key and connections, and sends what an idle daemon sends. It stores nothing and never peers:
//! it reports its PGs by the newest map, which all stand-ins share.

use std::{collections::BTreeMap, fs, net::SocketAddr, sync::Arc, time::Duration};

use anyhow::{Context, Result, ensure};
use clap::Parser;
use client::{Cluster, Config};
use futures::{StreamExt, TryStreamExt, stream};
use map::{Mapping, PublishedMap};
use net::{Credential, Identity, control::ControlClient};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use platform::pause;
use serde_json::{Value, json};
use telemetry::{
    ProcessStatistics,
    clock::{boot_clock_now, wall_clock_milliseconds},
};
use tests_daemons::TestCluster;
use tokio::{sync::watch, task::JoinSet};
use types::{BootNonce, Epoch, ErrorKind, LogVersion, OsdId, OsdUuid, StoreUsage, Time, Uuid};
use wire::{
    CommandId, CommandRequest, ControlMessage, ControlReply, ControlRequest, FailureEvidence, IoCounters, MessageReply,
    OsdBoot, OsdFailure, OsdStatistics, PgSpace, PgStateFlags, PgStatistics, RecordRequest, SpaceReport,
    StatisticsReport,
};

const OSDS_PER_HOST: u32 = 10;
const RACKS: u32 = 10;
/// With three replicas, each OSD has about 100 PGs.
const PGS_PER_OSD: u32 = 32;
const OSD_BYTES: u64 = 4 << 40;
const NONCE: BootNonce = BootNonce(1);
const CALL_TIMEOUT: Duration = Duration::from_secs(30);
const WAIT_MAX: Duration = Duration::from_secs(300);
const REQUESTS_AT_ONCE: usize = 200;
/// The monitors keep only the last replies of each client.
const COMMANDS_AT_ONCE: usize = 16;

#[derive(Debug, Clone, Parser)]
pub(crate) struct Arguments {
    /// Hosts with ten OSDs each, in ten racks. Each host takes 21 file descriptors of this process
    #[arg(default_value_t = 100, value_parser = clap::value_parser!(u32).range(i64::from(RACKS)..=9000))]
    hosts: u32,
    /// Measure the idle cluster for this many seconds
    #[arg(default_value_t = 60)]
    seconds: u64,
    /// Let idle stand-ins send so many times less often than OSDs do, if this machine cannot carry the real rate
    #[arg(default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..=3))]
    pace: u64,
}

/// The newest map, and by it the PGs of each primary and the replicas of each OSD.
type Placed = Arc<(Arc<PublishedMap>, BTreeMap<OsdId, (Vec<PgStatistics>, SpaceReport)>)>;

fn place(mapping: &Mapping) -> Placed {
    let (map, mut by_osd) = (mapping.map(), BTreeMap::<_, (Vec<_>, SpaceReport)>::new());
    for (pg, placement) in mapping.places() {
        let acting: Vec<OsdId> = placement.acting_osds().collect();
        let lacking = u64::from(map.pools[&pg.pool].size) - acting.len() as u64;
        let state =
            if lacking == 0 { PgStateFlags::CLEAN } else { PgStateFlags::UNDERSIZED.with(PgStateFlags::DEGRADED) };
        for osd in &acting {
            by_osd.entry(*osd).or_default().1.pgs.push(PgSpace::new(pg.into()));
        }
        let Some(primary) = placement.acting_primary else { continue };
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

async fn follow_maps(operator: Cluster, placed: watch::Sender<Placed>) -> Result<()> {
    let mut mapping = Mapping::of(&Arc::clone(&placed.borrow().0));
    loop {
        let next = operator.wait_for(|map| map.epoch != mapping.map().epoch()).await?;
        tokio::task::block_in_place(|| {
            mapping.follow(&next);
            placed.send_replace(place(&mapping));
        });
    }
}

async fn command(operator: &Cluster, line: &str) -> Result<Value> {
    let reply = operator.command_line(&Vec::from_iter(line.split(' ')), "").await.with_context(|| line.to_owned())?;
    Ok(if reply.output.is_empty() { Value::Null } else { serde_json::from_slice(&reply.output)? })
}

async fn call(monitors: &ControlClient, request: ControlRequest) -> Result<ControlReply> {
    match monitors.call(request, CALL_TIMEOUT).await? {
        ControlReply::Failed(error) => Err(error.into()),
        reply => Ok(reply),
    }
}

/// Repeats a request while the monitors are busy, as a daemon does.
async fn call_until_done(monitors: &ControlClient, request: ControlRequest) -> Result<()> {
    let deadline = boot_clock_now() + WAIT_MAX;
    while let Err(error) = call(monitors, request.clone()).await {
        let kind = error.downcast_ref::<types::Error>().map(|error| error.kind);
        if kind != Some(ErrorKind::Retry) || boot_clock_now() >= deadline {
            return Err(error);
        }
        pause(Duration::from_secs(1)).await;
    }
    Ok(())
}

async fn enroll(operator: &Cluster, config: &Config, entity: &str, host: u32) -> Result<ControlClient> {
    let reply = command(operator, &format!("auth enroll {entity} host{host}")).await?;
    let credential = Credential::Entity(reply[0]["key"].as_str().context("the reply has no key")?.parse()?);
    let identity = Identity { cluster: config.cluster, entity: entity.parse()?, nonce: NONCE, credential };
    Ok(ControlClient::new(identity, config.monitors.clone()))
}

fn host_of(osd: OsdId) -> u32 {
    osd.0 / OSDS_PER_HOST
}

async fn boot(monitors: &ControlClient, osd: OsdId) -> Result<()> {
    let mut bits = [1; 16];
    bits[12..].copy_from_slice(&osd.0.to_be_bytes());
    call_until_done(
        monitors,
        ControlRequest::Boot(OsdBoot {
            osd,
            uuid: OsdUuid(Uuid::from_random(bits)),
            nonce: NONCE,
            // No daemon connects to a stand-in.
            address: SocketAddr::from(([127, 0, 0, 1], 1 + u16::try_from(osd.0 % OSDS_PER_HOST)?)),
            host: format!("host{}", host_of(osd)),
            total_bytes: OSD_BYTES,
            newest_map: Epoch::ZERO,
        }),
    )
    .await
}

/// A beacon each second, and statistics every other second. Like an OSD, it leaves a failed request to the next one.
async fn run_osd(monitors: ControlClient, osd: OsdId, placed: watch::Receiver<Placed>, pace: u64) -> Result<()> {
    let (managers, usage) = (monitors.for_managers(), StoreUsage { total_bytes: OSD_BYTES, ..StoreUsage::default() });
    // The monitors end the stream of a subscriber that falls behind.
    let receive_maps = async {
        loop {
            let have = placed.borrow().0.epoch();
            if let Ok(mut maps) = monitors.subscribe(have).await {
                while maps.next().await.is_some() {}
            }
            pause(Duration::from_secs(1)).await;
        }
    };
    pause(Duration::from_millis(u64::from(host_of(osd)) * 37 % 2000)).await;
    let mut seconds = tokio::time::interval(Duration::from_secs(1));
    seconds.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Skip);
    let beacons = async {
        let mut reported = Epoch::ZERO;
        for second in u64::from(osd.0).. {
            seconds.tick().await;
            let (map, by_osd) = &*Arc::clone(&placed.borrow());
            let epoch = map.epoch();
            if second.is_multiple_of(pace) {
                let beacon = ControlRequest::Beacon { osd, nonce: NONCE, epoch, lowest_needed: epoch, usage };
                drop(call(&monitors, beacon).await);
            }
            let is_due = second.is_multiple_of(if epoch == reported { 2 * pace } else { 2 });
            let Some(manager) = map.managers.active.as_ref().filter(|_| is_due) else { continue };
            reported = epoch;
            let (pgs, space) = by_osd.get(&osd).cloned().unwrap_or_default();
            let own = OsdStatistics {
                osd,
                usage,
                pgs: 3 * PGS_PER_OSD,
                commit_latency_microseconds: 0,
                device_cost_microseconds: 0,
                slow_ops: 0,
                recovered_bytes: 0,
                refused_connections: 0,
            };
            let report = ControlRequest::Statistics(Box::new(StatisticsReport { osd: own, pgs, store: None }));
            drop(managers.poll_at(manager.address, report, CALL_TIMEOUT).await);
            drop(managers.poll_at(manager.address, space.to_request(), CALL_TIMEOUT).await);
        }
    };
    tokio::select! {
        () = beacons => Ok(()),
        never = receive_maps => never,
    }
}

/// Watches the host's request, and stores its status once a minute.
async fn run_agent(monitors: ControlClient, host: u32) -> Result<()> {
    let osds = || (host * OSDS_PER_HOST..).take(OSDS_PER_HOST as usize).map(|osd| format!("osd.{osd}"));
    let disks: Vec<Value> = osds().map(|osd| json!({ "path": format!("/dev/{osd}"), "daemons": [osd] })).collect();
    let daemons: BTreeMap<String, Value> = osds().map(|osd| (osd, json!({ "pid": 7 }))).collect();
    let (mut seen, mut due) = (0, Time::ZERO);
    for sequence in 1.. {
        let id = CommandId { asker: 1 + u64::from(host), sequence };
        let command = |prefix: &str, arguments: &[(&str, &str)], input: String| {
            let arguments = arguments.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
            let request = CommandRequest { id, prefix: prefix.to_owned(), arguments, input: input.into() };
            call(&monitors, ControlRequest::Command(request))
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
        if let MessageReply::Digest(digest) = monitors.send(&watch.into(), CALL_TIMEOUT).await?.try_into()? {
            seen = digest;
        }
        command("mon watch", &[("kind", "agent"), ("id", &format!("host{host}"))], String::new()).await?;
    }
    Ok(())
}

/// Waits until the loss of a rack has this verdict in every pool.
async fn wait_for_verdict(operator: &Cluster, expected: &str) -> Result<()> {
    let deadline = boot_clock_now() + WAIT_MAX;
    loop {
        let pools = command(operator, "protection").await?["pools"].take();
        let mut all = pools.as_object().context("the reply has no pools")?.values();
        if all.all(|pool| pool["levels"]["rack"]["verdict"] == expected) {
            return Ok(());
        }
        ensure!(boot_clock_now() < deadline, "the verdict has not become `{expected}`: {pools}");
        let (map, share) = (operator.map(), RACKS as usize);
        let down = map.osds.len() - map.up_osds().count();
        ensure!(down * share < 2 * map.osds.len(), "{down} OSDs are down: this machine is too slow for the size");
        pause(Duration::from_millis(500)).await;
    }
}

/// The daemons' CPU time in percent of a core, and their resident memory.
async fn measure_idle(cluster: &TestCluster, leader: &str, duration: Duration) -> Result<()> {
    let look = || -> Result<BTreeMap<String, ProcessStatistics>> {
        let mut found = BTreeMap::new();
        for entry in fs::read_dir(cluster.path().join("run"))? {
            let (path, name) = entry.map(|entry| (entry.path(), entry.file_name().to_string_lossy().into_owned()))?;
            if name.starts_with("mon.") || name.starts_with("mgr.") {
                let id = fs::read_to_string(path)?.split_whitespace().next().context("no process ID")?.parse()?;
                found.insert(name, ProcessStatistics::of_process(id)?);
            }
        }
        Ok(found)
    };
    let before = look()?;
    pause(duration).await;
    println!("| daemon | % of a core | MiB resident |\n| --- | ---: | ---: |");
    for (name, now) in look()? {
        let cpu = now.cpu_time().saturating_sub(before[&name].cpu_time()).as_secs_f64() / duration.as_secs_f64();
        let role = if name.strip_prefix("mon.") == Some(leader) { " (leader)" } else { "" };
        println!("| {name}{role} | {:.1} | {} |", cpu * 100.0, now.resident_bytes >> 20);
    }
    Ok(())
}

pub(crate) async fn run(Arguments { hosts, seconds, pace }: Arguments) -> Result<()> {
    let (_, files_max) = getrlimit(Resource::RLIMIT_NOFILE)?;
    setrlimit(Resource::RLIMIT_NOFILE, files_max, files_max)?;
    let cluster = TestCluster::start_sized(3, 1, 1 << 30).await?;
    let (config, operator) = (&Config::load(&cluster.path().join("ika.toml"))?, &cluster.connect().await?);
    cluster.stop("osd.0").await?;
    for line in [
        "config set global mon_allow_pool_delete true",
        "osd pool rm test test --yes-i-really-really-mean-it",
        "osd purge 0 --yes-i-really-mean-it",
        "balancer off",
        // The stand-ins are silent during the setup, whose epochs would otherwise go to each of them.
        "osd set nodown",
    ] {
        command(operator, line).await?;
    }

    let enroll_osd =
        async |osd| enroll(operator, config, &format!("osd.{osd}"), host_of(osd)).await.map(|client| (osd, client));
    let mut osds = Vec::new();
    // The monitors' limit of keys grows with the OSDs that have booted.
    for ids in Vec::from_iter((0..hosts * OSDS_PER_HOST).map(OsdId)).chunks(REQUESTS_AT_ONCE) {
        let enrollments = stream::iter(ids.iter().copied()).map(enroll_osd).buffered(COMMANDS_AT_ONCE);
        let new: Vec<_> = enrollments.try_collect().await?;
        futures::future::try_join_all(new.iter().map(|(osd, monitors)| boot(monitors, *osd))).await?;
        osds.extend(new);
    }
    let enroll_agent = async |host| enroll(operator, config, &format!("client.host.host{host}"), host).await;
    let agents: Vec<_> = stream::iter(0..hosts).map(enroll_agent).buffered(COMMANDS_AT_ONCE).try_collect().await?;
    for rack in 0..RACKS {
        command(operator, &format!("osd crush add-bucket rack{rack} rack root=default")).await?;
    }
    let put = async |host| command(operator, &format!("osd crush move host{host} rack=rack{}", host % RACKS)).await;
    stream::iter(0..hosts).map(put).buffered(COMMANDS_AT_ONCE).try_collect::<Vec<_>>().await?;
    command(operator, "osd crush rule create-replicated racks default rack").await?;
    let pgs = hosts * OSDS_PER_HOST * PGS_PER_OSD;
    let pools = pgs.div_ceil(types::limits::POOL_PG_NUM_MAX);
    for pool in 0..pools {
        let line = format!("osd pool create pool{pool} {} --rule racks --size 3 --autoscale_mode off", pgs / pools);
        command(operator, &line).await?;
    }

    let (_, by_osd) = Arc::unwrap_or_clone(place(&Mapping::of(&operator.refresh_map().await?)));
    let create = async |(osd, monitors): &(OsdId, ControlClient)| {
        let pgs = by_osd.get(osd).into_iter().flat_map(|(pgs, _)| pgs).map(|row| row.pg).collect();
        call_until_done(monitors, ControlRequest::PgCreated { pgs }).await
    };
    stream::iter(&osds).map(create).buffer_unordered(REQUESTS_AT_ONCE).try_collect::<Vec<_>>().await?;

    let (sender, placed) = watch::channel(place(&Mapping::of(&operator.refresh_map().await?)));
    eprintln!("starting the stand-ins");
    // The stand-ins of the first rack, which fails, and all others.
    let (mut doomed, mut tasks) = (JoinSet::new(), JoinSet::new());
    tasks.spawn(follow_maps(operator.clone(), sender));
    for ((host, agent), own) in (0..hosts).zip(agents).zip(osds.chunks(OSDS_PER_HOST as usize)) {
        let owner = if host.is_multiple_of(RACKS) { &mut doomed } else { &mut tasks };
        owner.spawn(run_agent(agent, host));
        for (osd, monitors) in own {
            owner.spawn(run_osd(monitors.clone(), *osd, placed.clone(), pace));
        }
        // This spreads the handshakes with the manager.
        pause(Duration::from_millis(20)).await;
    }
    wait_for_verdict(operator, "keeps_serving").await?;
    command(operator, "osd unset nodown").await?;

    println!("{hosts} hosts, {} OSDs, {pgs} PGs", osds.len());
    let leader = command(operator, "mon stat").await?["leader"].take();
    measure_idle(&cluster, leader.as_str().context("no leader")?, Duration::from_secs(seconds)).await?;
    if let Some(ended) = tasks.try_join_next().or_else(|| doomed.try_join_next()) {
        ended?.context("a stand-in has failed")?;
    }
    ensure!(operator.map().up_osds().count() == osds.len(), "OSDs went down: this machine is too slow for the size");

    // The time runs from the peers' reports, which real OSDs send after the heartbeat grace.
    doomed.shutdown().await;
    pause(Duration::from_secs(3)).await;
    let (lost, begun) =
        (Vec::from_iter(osds.iter().filter(|(osd, _)| host_of(*osd).is_multiple_of(RACKS))), boot_clock_now());
    let reports = lost.iter().flat_map(|(target, _)| [1, 2, 3].map(|step| (*target, target.0 + step * OSDS_PER_HOST)));
    let report = async |(target, reporter): (OsdId, u32)| {
        let (reporter, monitors) = &osds[reporter as usize % osds.len()];
        let evidence = FailureEvidence::Silent(Duration::from_secs(30));
        call_until_done(
            monitors,
            ControlRequest::Failure(OsdFailure { reporter: *reporter, target, nonce: NONCE, evidence }),
        )
        .await
    };
    stream::iter(reports).map(report).buffer_unordered(REQUESTS_AT_ONCE).try_collect::<Vec<_>>().await?;
    let is_published = operator.wait_for(|map| lost.iter().all(|(osd, _)| !map.is_up(*osd)));
    tokio::time::timeout(WAIT_MAX, is_published).await.context("the rack is still up")??;
    let published = boot_clock_now().since(begun).as_secs_f64();
    wait_for_verdict(operator, "loses_nothing").await?;
    let known = boot_clock_now().since(begun).as_secs_f64();
    println!("a rack of {} OSDs: published after {published:.1} s, verdict known after {known:.1} s", lost.len());
    Ok(())
}

#[cfg(test)]
#[tokio::test(flavor = "multi_thread")]
#[ignore = "starts a cluster with 200 stand-ins; `BENCH_ARGUMENTS` sets another size"]
async fn the_verdict_follows_a_failed_rack_with_thousands_of_pgs() -> Result<()> {
    let arguments = std::env::var("BENCH_ARGUMENTS").unwrap_or_else(|_| "20 5".to_owned());
    run(Arguments::try_parse_from(["control-plane"].into_iter().chain(arguments.split(' ')))?).await
}
