//! The words of the text sessions in `tests/text`.

use std::{collections::BTreeSet, time::Duration};

use map::ClusterFlags;
use serde_json::Value;
use tests_kit::{Command, run_text_tests};
use types::{BootNonce, EntityKind, EntityName, Epoch, MonId, OsdId, PgId, PoolId, Release, StoreUsage};
use wire::{
    ClusterDigest, CommandId, ControlReply, ControlRequest, CopyProgress, FailureEvidence, OsdFailure, OsdStatistics,
    PgStateFlags, PgStatistics, SlowOsd,
};

use super::rig::{Rig, address, admin, boot, monitor_uuid, quorum};
use crate::{
    Event, Vitals,
    commands::{all, parse},
};

#[test]
fn every_command_has_its_session() {
    let mut said = BTreeSet::new();
    run_text_tests("tests/text", Rig::new, |rig, command| {
        let understood = command.input.lines().filter_map(|line| parse(&rig.command_request(line)).ok());
        said.extend(understood.map(|(spec, _)| spec.prefix));
        run(rig, command)
    });
    let unsaid: Vec<&str> = all().map(|spec| spec.prefix).filter(|prefix| !said.contains(prefix)).collect();
    assert!(unsaid.is_empty(), "no session in tests/text says {unsaid:?}");
}

fn run(rig: &mut Rig, command: &Command) -> String {
    rig.release = Some(command.optional("release").unwrap_or(Release::CURRENT));
    match command.name.as_str() {
        "first-release" => {
            *rig = Rig::of_first_release();
            String::new()
        }
        "census" => {
            let releases = command.values("of").unwrap_or_default().iter().map(|release| release.parse().unwrap());
            rig.census(&releases.collect::<Vec<_>>(), command.optional("old_clients").unwrap_or(0));
            String::new()
        }
        "ask" => command.input.lines().map(|line| ask(rig, line, command)).collect::<Vec<_>>().join("\n"),
        "repeat" => {
            let request = rig.command_request(&command.input);
            let first = rig.ask(admin(), ControlRequest::Command(request.clone()));
            let again = rig.ask(admin(), ControlRequest::Command(request));
            format!("{}\nagain: {}", show(&first, command), show(&again, command))
        }
        "boot" => {
            let osd = command.required("osd");
            let nonce = command.optional("nonce").unwrap_or(1);
            let uuid = command.optional("uuid").unwrap_or(u64::from(osd));
            let host = command.optional("host").unwrap_or_else(|| "a".to_owned());
            let bytes = command.optional("gib").unwrap_or(1024u64) << 30;
            osd_asks(rig, osd, boot(osd, &host, nonce, uuid, bytes), command)
        }
        "beacon" => {
            let osd = command.required("osd");
            let usage = StoreUsage {
                total_bytes: 1 << 40,
                used_bytes: command.optional::<u64>("used_gib").unwrap_or(1) << 30,
                metadata_bytes: 1 << 20,
                ..StoreUsage::default()
            };
            let request = beacon(rig, osd, command.optional("nonce").unwrap_or(1), usage);
            osd_asks(rig, osd, request, command)
        }
        "failure" => {
            let reporter = command.required("from");
            let evidence = match command.optional::<String>("evidence").as_deref() {
                Some("refused") => FailureEvidence::Refused,
                Some("closed") => FailureEvidence::Closed,
                Some("recovered") => FailureEvidence::Recovered,
                _ => FailureEvidence::Silent(Duration::from_millis(command.optional("silent_ms").unwrap_or(5000))),
            };
            let request = ControlRequest::Failure(OsdFailure {
                reporter: OsdId(reporter),
                target: OsdId(command.required("on")),
                nonce: BootNonce(command.optional("nonce").unwrap_or(1)),
                evidence,
            });
            osd_asks(rig, reporter, request, command)
        }
        "farewell" | "died" => {
            let osd = command.required("osd");
            let (id, nonce) = (OsdId(osd), BootNonce(command.optional("nonce").unwrap_or(1)));
            let request = match command.name.as_str() {
                "died" => ControlRequest::Died { osd: id, nonce },
                _ => ControlRequest::Farewell { osd: id, nonce },
            };
            osd_asks(rig, osd, request, command)
        }
        "up-thru" => {
            let osd = command.required("osd");
            let nonce = BootNonce(command.optional("nonce").unwrap_or(1));
            let epoch = Epoch(command.required("epoch"));
            osd_asks(rig, osd, ControlRequest::UpThru { osd: OsdId(osd), nonce, epoch }, command)
        }
        "pg-temp" => {
            let osd = command.required("osd");
            let members = command.values("set").unwrap_or_default();
            let members: Vec<OsdId> = members.iter().map(|id| OsdId(id.parse().unwrap())).collect();
            let sets = vec![(command.required("pg"), members)];
            let epoch = rig.states[0].epoch();
            osd_asks(rig, osd, ControlRequest::PgTemp { osd: OsdId(osd), epoch, sets }, command)
        }
        "pg-created" => {
            let pgs: Vec<PgId> = rig.map().creating_pgs.iter().copied().collect();
            let reply = osd_asks(rig, 0, ControlRequest::PgCreated { pgs }, command);
            format!("{reply}, {} left", rig.map().creating_pgs.len())
        }
        "manager" => manager(rig, command),
        "mds" => mds(rig, command),
        "client" => {
            let reply = rig.ask(admin(), ControlRequest::NewClient(CommandId { asker: 9, sequence: 1 }));
            show(&reply, command)
        }
        "wait" => wait(rig, command),
        "suspend" => {
            rig.wait(Duration::from_millis(command.required("ms")));
            String::new()
        }
        "step-clock" => {
            rig.wall_ms = rig.wall_ms.saturating_add_signed(command.required::<i64>("days") * 86_400_000);
            rig.wait(Duration::from_secs(1));
            String::new()
        }
        "elect" => {
            rig.elect();
            String::new()
        }
        "quorum" => {
            let members: Vec<u64> =
                command.values("of").unwrap_or_default().iter().map(|id| id.parse().unwrap()).collect();
            rig.hear(Event::Quorum(quorum(&members)));
            String::new()
        }
        "join" => {
            let (name, uuid): (String, u64) = (command.required("name"), command.required("uuid"));
            let port = 3300 + u16::from(name.as_bytes()[0] - b'a' + 1);
            let line = format!("mon join {name} {} {}", address(port), monitor_uuid(uuid));
            let request = ControlRequest::Command(rig.command_request(&line));
            let reply = rig.ask(EntityName::new(EntityKind::Mon, name), request);
            show(&reply, command)
        }
        "host" => {
            let vitals = Vitals {
                clock: rig.reading(rig.wall_ms + command.optional("ahead_ms").unwrap_or(0)),
                free_bytes: command.optional("free_mib").unwrap_or(10_000u64) << 20,
            };
            rig.hear(Event::Vitals([(MonId(command.required("mon")), vitals)].into()));
            String::new()
        }
        "osds" => osds(rig),
        "crash" => {
            let of: String = command.required("of");
            let report = serde_json::json!({
                "entity_name": of,
                "timestamp_ms": command.required::<u64>("at_ms"),
                "utsname_hostname": "a",
                "assert_msg": "an invariant broke",
            });
            let request = rig.command_request("crash post");
            let request = wire::CommandRequest { input: report.to_string().into(), ..request };
            let asker = of.parse().unwrap_or_else(|_| admin());
            show(&rig.ask(asker, ControlRequest::Command(request)), command)
        }
        "log" => {
            let wanted = command.optional("last").unwrap_or(5);
            let mut lines: Vec<String> = rig.states[0]
                .log()
                .rev()
                .take(wanted)
                .map(|line| format!("[{}] {}", line.level.name(), line.text))
                .collect();
            lines.reverse();
            lines.join("\n")
        }
        other => panic!("{}: unknown word `{other}`", command.position),
    }
}

fn beacon(rig: &Rig, osd: u32, nonce: u64, usage: StoreUsage) -> ControlRequest {
    let epoch = rig.states[0].epoch();
    ControlRequest::Beacon { osd: OsdId(osd), nonce: BootNonce(nonce), epoch, lowest_needed: epoch, usage }
}

fn ask(rig: &mut Rig, line: &str, command: &Command) -> String {
    let request = ControlRequest::Command(rig.command_request(line));
    let reply = rig.ask(command.optional("as").unwrap_or_else(admin), request);
    show(&reply, command)
}

fn osd_asks(rig: &mut Rig, osd: u32, request: ControlRequest, command: &Command) -> String {
    let reply = rig.ask(EntityName::osd(OsdId(osd)), request);
    show(&reply, command)
}

/// The sentence and the JSON; with `pick=(a.b, c)` only those parts of the JSON, with `quiet` none of it.
fn show(reply: &ControlReply, command: &Command) -> String {
    match reply {
        ControlReply::Done => "done".to_owned(),
        ControlReply::Client(id, _) => format!("client.{id}"),
        ControlReply::Failed(error) => format!("{}: {}", error.kind, error.message),
        ControlReply::Answer(answer) => {
            let mut lines = Vec::new();
            if !answer.status.is_empty() {
                lines.push(answer.status.clone());
            }
            if !answer.output.is_empty() && !command.has("quiet") {
                lines.push(show_output(&answer.output, command));
            }
            lines.join("\n")
        }
        other => format!("{other:?}"),
    }
}

fn show_output(output: &[u8], command: &Command) -> String {
    let Ok(value) = serde_json::from_slice::<Value>(output) else {
        return String::from_utf8_lossy(output).into_owned();
    };
    let Some(picks) = command.values("pick") else { return format!("{value:#}") };
    let picked = picks.iter().map(|path| {
        let found = path.split('.').try_fold(&value, |at, step| match step.parse::<usize>() {
            Ok(index) => at.get(index),
            Err(_) => at.get(step),
        });
        format!("{path} = {}", found.map_or("nothing".to_owned(), Value::to_string))
    });
    picked.collect::<Vec<_>>().join("\n")
}

/// `wait ms=5000 beacons=(0,1) reports=(0-1)`: time passes in seconds, with beacons of these OSDs and of manager `x`, and
/// with reports of one OSD on another, in each.
fn wait(rig: &mut Rig, command: &Command) -> String {
    let mut left = command.required::<u64>("ms");
    let alive: Vec<u32> =
        command.values("beacons").unwrap_or_default().iter().map(|osd| osd.parse().unwrap()).collect();
    while left > 0 {
        let step = left.min(1000);
        left -= step;
        rig.wait(Duration::from_millis(step));
        for osd in &alive {
            let nonce = rig.map().osds[&OsdId(*osd)].nonce.0;
            let usage = StoreUsage {
                total_bytes: 1 << 40,
                used_bytes: 1 << 30,
                metadata_bytes: 1 << 20,
                ..StoreUsage::default()
            };
            let request = beacon(rig, *osd, nonce, usage);
            rig.ask(EntityName::osd(OsdId(*osd)), request);
        }
        for report in command.values("reports").unwrap_or_default() {
            let (reporter, target) = report.split_once('-').expect("`REPORTER-TARGET`");
            let (reporter, target) = (OsdId(reporter.parse().unwrap()), OsdId(target.parse().unwrap()));
            let nonce = rig.map().osds[&target].nonce;
            let evidence = FailureEvidence::Silent(Duration::from_secs(5));
            let request = ControlRequest::Failure(OsdFailure { reporter, target, nonce, evidence });
            rig.ask(EntityName::osd(reporter), request);
        }
        if command.has("manager") {
            rig.ask(EntityName::new(EntityKind::Mgr, "x"), manager_beacon("x", 1, None));
        }
    }
    String::new()
}

fn manager_beacon(name: &str, nonce: u64, digest: Option<Box<ClusterDigest>>) -> ControlRequest {
    ControlRequest::ManagerBeacon { name: name.to_owned(), address: address(7000), nonce: BootNonce(nonce), digest }
}

/// `mds name=a client=7 port=1 stopping active=(1,2) snapshots=1`: a beacon with reports on volumes, by state.
fn mds(rig: &mut Rig, command: &Command) -> String {
    use wire::VolumeState::{Active, Damaged, Purged};
    let name: String = command.required("name");
    let reports = [Active, Damaged, Purged].into_iter().flat_map(|state| {
        command.values(state.name()).unwrap_or_default().iter().map(move |id| wire::VolumeReport {
            volume: map::fs::VolumeId(id.parse().unwrap()),
            state,
            clients: 1,
            inodes: 10,
            used_bytes: 4096,
            snapshots: command.optional("snapshots").unwrap_or(0),
            requests: 100,
            message: if state == Damaged {
                "the journal is unreadable".to_owned()
            } else if let Some(overdue) = command.optional::<String>("overdue") {
                format!("\n{overdue}")
            } else {
                command.optional("late").unwrap_or_default()
            },
        })
    });
    let beacon = wire::MdsBeacon {
        name: name.clone(),
        address: address(command.optional("port").unwrap_or(6900)),
        client: types::ClientId(command.required("client")),
        is_stopping: command.has("stopping"),
        volumes: reports.collect(),
    };
    let reply = rig.ask(EntityName::new(EntityKind::Mds, name), ControlRequest::MdsBeacon(beacon));
    show(&reply, command)
}

/// A placement group that nobody can lead.
pub(crate) fn lost_pg(pg: PgId) -> PgStatistics {
    PgStatistics {
        pg,
        state: PgStateFlags::PEERING.with(PgStateFlags::DOWN),
        epoch: Epoch(1),
        last_update: types::LogVersion::ZERO,
        up: Vec::new(),
        acting: Vec::new(),
        objects: 12,
        bytes: 3456,
        degraded_copies: 0,
        misplaced_copies: 0,
        unfound_objects: 0,
        last_epoch_clean: Epoch(1),
        io: wire::IoCounters::default(),
        left_bytes: 0,
        scrub: None,
    }
}

/// `manager name=x clean=32 degraded=0 inactive=0 objects=1000 stored_mib=4 lost=1.3`: a beacon, with a digest when there are figures.
fn manager(rig: &mut Rig, command: &Command) -> String {
    let name: String = command.optional("name").unwrap_or_else(|| "x".to_owned());
    let clean: u32 = command.optional("clean").unwrap_or(0);
    let degraded: u32 = command.optional("degraded").unwrap_or(0);
    let mut digest = ClusterDigest::default();
    let clean_state = PgStateFlags::ACTIVE.with(PgStateFlags::CLEAN);
    let degraded_state = PgStateFlags::ACTIVE.with(PgStateFlags::UNDERSIZED).with(PgStateFlags::DEGRADED);
    let inactive: u32 = command.optional("inactive").unwrap_or(0);
    let inactive_state = PgStateFlags::PEERING;
    for (state, count) in [(clean_state, clean), (degraded_state, degraded), (inactive_state, inactive)] {
        if count > 0 {
            digest.pg_states.push((state, count));
        }
    }
    let stored_mib: u64 = command.optional("stored_mib").unwrap_or(4);
    digest.pools = vec![(PoolId(1), command.optional("objects").unwrap_or(1000), stored_mib << 20)];
    digest.copies = 3000;
    digest.degraded_copies = if degraded > 0 { 1000 } else { 0 };
    digest.unfound_objects = command.optional("unfound").unwrap_or(0);
    digest.rates.write_ops = 17;
    let epoch = command.optional("in_epoch").map_or(rig.map().epoch, Epoch);
    digest.pgs_not_clean.extend(command.optional("lost").map(|pg| PgStatistics { epoch, ..lost_pg(pg) }));
    let stale = PgStateFlags::STALE.with(PgStateFlags::ACTIVE);
    for (option, state) in [
        ("diverged", PgStateFlags::INCOMPLETE.with(PgStateFlags::DIVERGED)),
        ("stale", stale),
        ("stale_degraded", stale.with(PgStateFlags::DEGRADED)),
    ] {
        digest.pgs_not_clean.extend(command.optional(option).map(|pg| PgStatistics { epoch, state, ..lost_pg(pg) }));
    }
    let unreported = |pg| PgStatistics { epoch, state: PgStateFlags::default(), objects: 0, bytes: 0, ..lost_pg(pg) };
    digest.pgs_not_clean.extend(command.optional("unreported").map(unreported));
    digest.rates.recovered_bytes = command.optional("copied_per_second").unwrap_or(0);
    if let Some(left_bytes) = command.optional("left") {
        digest.copying = Some(CopyProgress { left_bytes, copied_bytes: 1 << 20, seconds: 10 });
    }
    let slow = |osd: &String| SlowOsd {
        osd: OsdId(osd.parse().unwrap()),
        cost_microseconds: 91_234,
        usual_microseconds: 1_100,
    };
    digest.slow_osds = command.values("slow_devices").unwrap_or_default().iter().map(slow).collect();
    digest.osds = vec![OsdStatistics {
        osd: OsdId(0),
        usage: StoreUsage { total_bytes: 1 << 40, used_bytes: 1 << 30, metadata_bytes: 0, ..StoreUsage::default() },
        pgs: clean + degraded,
        commit_latency_microseconds: 900,
        device_cost_microseconds: 300,
        slow_ops: command.optional("slow").unwrap_or(0),
        recovered_bytes: 0,
        refused_connections: 0,
    }];
    if let Some(pg) = command.optional::<PgId>("not_scrubbed") {
        digest.not_scrubbed = wire::OverduePgs { count: 3, listed: vec![(pg, 1_700_000_000_000)] };
        digest.not_deep_scrubbed = wire::OverduePgs { count: 1, listed: vec![(pg, 0)] };
    }
    if let Some(pg) = command.optional::<PgId>("no_space") {
        let state = PgStateFlags::ACTIVE.with(PgStateFlags::RECOVERY_WAIT).with(PgStateFlags::BACKFILL_TOOFULL);
        digest.pg_states.push((state, 1));
        digest.pgs_not_clean.push(PgStatistics { state, acting: vec![OsdId(1)], ..lost_pg(pg) });
    }
    let has_figures = clean + degraded > 0;
    let request = manager_beacon(&name, command.optional("nonce").unwrap_or(1), has_figures.then(|| Box::new(digest)));
    let reply = rig.ask(EntityName::new(EntityKind::Mgr, name), request);
    show(&reply, command)
}

fn osds(rig: &Rig) -> String {
    let lines = rig.map().osds.iter().map(|(id, osd)| {
        let mut line = format!(
            "osd.{id} {} {} host {} nonce {} up_from {} up_thru {} down_at {}",
            if osd.up { "up" } else { "down" },
            if osd.is_in() { "in" } else { "out" },
            osd.host,
            osd.nonce,
            osd.up_from,
            osd.up_thru,
            osd.down_at
        );
        if osd.dead_epoch > Epoch::ZERO {
            line += &format!(" dead since {}", osd.dead_epoch);
        }
        if osd.primary_affinity != map::Weight::ONE {
            line += &format!(" affinity {}", osd.primary_affinity.0);
        }
        if osd.flags != ClusterFlags::default() {
            line += " flags";
        }
        line
    });
    std::iter::once(format!("epoch {}", rig.states[0].epoch())).chain(lines).collect::<Vec<_>>().join("\n")
}
