//! `ika-bench control-plane`: real monitors and a real manager, with stand-ins for the OSDs and the hosts' agents.

mod stand_ins;

use std::{collections::BTreeMap, fs, net::SocketAddr, path::PathBuf, time::Duration};

use anyhow::{Context, Result, anyhow, ensure};
use clap::Parser;
use client::{Cluster, Config};
use futures::{StreamExt, TryStreamExt, future::try_join_all, stream};
use net::{Identity, control::ControlClient};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use platform::{pause, random_number};
use serde_json::Value;
use telemetry::{ProcessStatistics, clock::boot_clock_now};
use tests_daemons::TestCluster;
use types::{BootNonce, Epoch, ErrorKind, OsdId, OsdUuid, Uuid};
use wire::{CommandId, ControlReply, ControlRequest, FailureEvidence, OsdBoot, OsdFailure};

use self::stand_ins::{Host, StandIns};

const OSDS_PER_HOST: u32 = 10;
const RACKS: u32 = 10;
/// With three replicas, each OSD has about 100 PGs.
const PGS_PER_OSD: u32 = 32;
const OSD_BYTES: u64 = 4 << 40;
const NONCE: BootNonce = BootNonce(1);
const CALL_TIMEOUT: Duration = Duration::from_secs(30);
const WAIT_MAX: Duration = Duration::from_secs(300);
const REQUESTS_AT_ONCE: usize = 200;
/// The hosts of one process. Each takes 31 file descriptors, and many machines allow 20,000.
const PROCESS_HOSTS_MAX: usize = 400;

#[derive(Debug, Clone, Parser)]
pub(crate) struct Arguments {
    /// Hosts with ten OSDs each, in ten racks
    #[arg(default_value_t = 100, value_parser = clap::value_parser!(u32).range(i64::from(RACKS)..=1000))]
    hosts: u32,
    /// Measure the idle cluster for this many seconds
    #[arg(default_value_t = 60)]
    seconds: u64,
    /// Only run the stand-ins that standard input lists, for the cluster with this configuration
    #[arg(hide = true)]
    config: Option<PathBuf>,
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
async fn call_until_done(monitors: &ControlClient, request: ControlRequest) -> Result<ControlReply> {
    let deadline = boot_clock_now() + WAIT_MAX;
    let is_busy = |error: &anyhow::Error| {
        error
            .downcast_ref::<types::Error>()
            .is_some_and(|error| [ErrorKind::Retry, ErrorKind::Closed].contains(&error.kind))
    };
    loop {
        match call(monitors, request.clone()).await {
            Err(error) if is_busy(&error) && boot_clock_now() < deadline => pause(Duration::from_secs(1)).await,
            outcome => return outcome,
        }
    }
}

/// Runs a command as a client of its own, because the monitors keep only the last replies of each client.
async fn run_command(admin: &ControlClient, prefix: &str, arguments: &[(&str, &str)]) -> Result<Value> {
    let id = CommandId { asker: random_number()?, sequence: 1 };
    let output = call_until_done(admin, id.request(prefix, arguments, "")).await?.into_answer()?.output;
    Ok(if output.is_empty() { Value::Null } else { serde_json::from_slice(&output)? })
}

/// Returns the new key.
async fn enroll(admin: &ControlClient, entity: &str, host: u32) -> Result<String> {
    let reply = run_command(admin, "auth enroll", &[("entity", entity), ("host", &format!("host{host}"))]).await?;
    Ok(reply[0]["key"].as_str().context("the reply has no key")?.to_owned())
}

/// Enrolls a host's agent and OSDs, and boots the OSDs.
async fn add_host(admin: &ControlClient, config: &Config, number: u32) -> Result<Host> {
    let add_osd = async |osd: OsdId| {
        let key = enroll(admin, &format!("osd.{osd}"), number).await?;
        boot(&stand_ins::connect(config, &format!("osd.{osd}"), &key, None)?, osd).await?;
        anyhow::Ok(key)
    };
    let osd_keys = try_join_all(osds_of(number).map(add_osd)).await?;
    Ok(Host { number, agent_key: enroll(admin, &format!("client.host.host{number}"), number).await?, osd_keys })
}

/// Places all OSDs before they boot, which spares the monitors a new CRUSH map for each.
async fn set_hierarchy(operator: &Cluster, hosts: u32) -> Result<()> {
    let map = operator.refresh_map().await?;
    // The host of the cluster's real OSD.
    let host_type = map.crush.type_by_name("host");
    for bucket in map.crush.buckets().filter(|bucket| map.crush.item_type(bucket.id()) == host_type) {
        command(operator, &format!("osd crush rm {}", map.crush.name(bucket.id()).context("a host has no name")?))
            .await?;
    }
    let mut crush = crush::CrushMap::clone(&operator.refresh_map().await?.crush);
    for osd in (0..hosts).flat_map(osds_of) {
        let (host, rack) = (format!("host{}", host_of(osd)), format!("rack{}", host_of(osd) % RACKS));
        let location = [("host", host.as_str()), ("rack", rack.as_str()), ("root", "default")];
        crush.add_osd(osd.0.cast_signed(), 4 * crush::WEIGHT_ONE, &location).map_err(|error| anyhow!("{error}"))?;
    }
    operator.command_line(&["osd", "setcrushmap"], crush.encode()).await?;
    Ok(())
}

fn osds_of(host: u32) -> impl Iterator<Item = OsdId> {
    (host * OSDS_PER_HOST..(host + 1) * OSDS_PER_HOST).map(OsdId)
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
    .map(drop)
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

/// Real OSDs have their own machines, so the stand-ins leave the cores to the daemons. Later threads inherit the priority.
fn lower_own_priority() -> Result<()> {
    let mut renice = std::process::Command::new("renice");
    renice.args(["10", "-p"]);
    for thread in fs::read_dir("/proc/self/task")? {
        renice.arg(thread?.file_name());
    }
    let output = renice.output().context("run renice")?;
    // A thread may have ended meanwhile.
    if !output.status.success() {
        eprintln!("some stand-ins keep their priority: {}", String::from_utf8_lossy(&output.stderr).trim());
    }
    Ok(())
}

pub(crate) async fn run(Arguments { hosts, seconds, config }: Arguments) -> Result<()> {
    let (_, files_max) = getrlimit(Resource::RLIMIT_NOFILE)?;
    setrlimit(Resource::RLIMIT_NOFILE, files_max, files_max)?;
    if let Some(path) = config {
        return stand_ins::serve_parent(&Config::load(&path)?).await;
    }
    let cluster = TestCluster::start_sized(3, 1, 1 << 30).await?;
    let path = cluster.path().join("ika.toml");
    let (config, operator) = (&Config::load(&path)?, &cluster.connect().await?);
    cluster.stop("osd.0").await?;
    for line in [
        "config set global mon_allow_pool_delete true",
        "osd pool rm test test --yes-i-really-really-mean-it",
        "osd purge 0 --yes-i-really-mean-it",
        "balancer off",
        // The stand-ins are silent during the setup, whose epochs would otherwise go to each of them.
        "osd set nodown",
        // Stand-ins send no beacon while their process places the PGs of a new map, and they share the daemons' cores.
        "config set global mon_osd_report_timeout 10min",
    ] {
        command(operator, line).await?;
    }

    let (entity, credential) = (config.name.clone(), config.credential()?);
    let admin = &ControlClient::new(
        Identity { cluster: config.cluster, entity, nonce: NONCE, credential },
        config.monitors.clone(),
    );
    set_hierarchy(operator, hosts).await?;
    let mut members = Vec::new();
    // The monitors' limit of keys grows with the OSDs that have booted.
    for numbers in Vec::from_iter(0..hosts).chunks(REQUESTS_AT_ONCE / OSDS_PER_HOST as usize) {
        members.extend(try_join_all(numbers.iter().map(|host| add_host(admin, config, *host))).await?);
    }
    command(operator, "osd crush rule create-replicated racks default rack").await?;
    let pgs = hosts * OSDS_PER_HOST * PGS_PER_OSD;
    let pools = pgs.div_ceil(types::limits::POOL_PG_NUM_MAX);
    for pool in 0..pools {
        let line = format!("osd pool create pool{pool} {} --rule racks --size 3 --autoscale_mode off", pgs / pools);
        command(operator, &line).await?;
    }

    let first = stand_ins::connect(config, "osd.0", &members[0].osd_keys[0], None)?;
    for pool in operator.refresh_map().await?.pools.values() {
        call_until_done(&first, ControlRequest::PgCreated { pgs: pool.pgs().collect() }).await?;
    }

    // This process runs the first rack, which fails, and at least the three that report its failure.
    eprintln!("starting the stand-ins");
    lower_own_priority()?;
    members.sort_by_key(|host| host.number % RACKS);
    let mut children = Vec::new();
    for share in members.chunks(PROCESS_HOSTS_MAX).skip(1) {
        children.push(stand_ins::start_child(&path, share).await?);
    }
    members.truncate(PROCESS_HOSTS_MAX);
    let mut stand_ins = StandIns::start(operator, config, &members).await?;
    eprintln!("waiting for the first verdict");
    wait_for_verdict(operator, "keeps_serving").await?;
    command(operator, "osd unset nodown").await?;

    let osds = hosts * OSDS_PER_HOST;
    // The daemons return to their idle pace, and the manager makes its first forecast.
    pause(2 * operator.map().idle_scan_interval()).await;
    println!("{hosts} hosts, {osds} OSDs, {pgs} PGs");
    let leader = command(operator, "mon stat").await?["leader"].take();
    measure_idle(&cluster, leader.as_str().context("no leader")?, Duration::from_secs(seconds)).await?;
    stand_ins.check()?;
    for child in &mut children {
        ensure!(child.try_wait()?.is_none(), "a process of stand-ins has ended");
    }
    ensure!(operator.map().up_osds().count() == osds as usize, "OSDs went down: this machine is too slow for the size");

    // The time runs from the peers' reports, which real OSDs send after the heartbeat grace.
    stand_ins.stop_first_rack().await;
    pause(Duration::from_secs(3)).await;
    let (lost, begun) = (Vec::from_iter((0..hosts).step_by(RACKS as usize).flat_map(osds_of)), boot_clock_now());
    let reports = lost.iter().flat_map(|target| [1, 2, 3].map(|step| (*target, target.0 + step * OSDS_PER_HOST)));
    let report = async |(target, reporter): (OsdId, u32)| {
        let (reporter, evidence) = (OsdId(reporter % osds), FailureEvidence::Silent(Duration::from_secs(30)));
        let failure = ControlRequest::Failure(OsdFailure { reporter, target, nonce: NONCE, evidence });
        call_until_done(stand_ins.client_of(reporter)?, failure).await
    };
    stream::iter(reports).map(report).buffer_unordered(REQUESTS_AT_ONCE).try_collect::<Vec<_>>().await?;
    let is_published = operator.wait_for(|map| lost.iter().all(|osd| !map.is_up(*osd)));
    tokio::time::timeout(WAIT_MAX, is_published).await.context("the rack is still up")??;
    let published = boot_clock_now().since(begun).as_secs_f64();
    wait_for_verdict(operator, "loses_nothing").await?;
    let known = boot_clock_now().since(begun).as_secs_f64();
    println!("a rack of {} OSDs: published after {published:.1} s, verdict known after {known:.1} s", lost.len());
    Ok(())
}

#[cfg(test)]
#[tokio::test(flavor = "multi_thread")]
#[ignore = "starts a cluster with 200 stand-ins; `BENCH_ARGUMENTS` sets another size of up to 400 hosts"]
async fn the_verdict_follows_a_failed_rack_with_thousands_of_pgs() -> Result<()> {
    let arguments = std::env::var("BENCH_ARGUMENTS").unwrap_or_else(|_| "20 5".to_owned());
    run(Arguments::try_parse_from(["control-plane"].into_iter().chain(arguments.split(' ')))?).await
}
