//! What an OSD answers its operator without any monitor: `ika daemon osd.0 …`.
//!
//! The machine belongs to the worker's thread. Who asks waits for a moment of it; when there is none for seconds, that is
//! the answer. Field names are those of Ceph's admin socket where it has them.

use std::{
    sync::{Arc, mpsc::sync_channel},
    time::Duration,
};

use net::Visitors;
use osd_pg::{DONE, OperationView};
use osd_state::{AnsweredOperation, Osd};
use serde_json::{Value, json};
use store::ObjectStore;
use telemetry::{
    admin::{AdminDesk, Question},
    clock::{boot_clock_now, wall_clock_milliseconds},
};
use types::{CacheCounts, ClusterId, Error, OsdUuid, PgId, Result, StoreCounts, Time};

use crate::{
    completions::{Completion, Completions, Look},
    monitors::ReportSequence,
};

/// How long the worker's thread may let an operator wait. It takes events in turns of milliseconds.
const LOOK_TIMEOUT: Duration = Duration::from_secs(5);
/// Operations that one answer lists; the oldest first, which tell most.
const LISTED_MAX: usize = 1000;

/// Through which the machine is looked at from another thread.
#[derive(Debug, Clone)]
pub(crate) struct Window(Completions);

impl Window {
    pub fn new(completions: Completions) -> Self {
        Self(completions)
    }

    /// Runs `at` between two batches of the worker's events, without blocking. `None` if the worker has ended.
    pub async fn inspect<T: Send + 'static>(&self, at: fn(&Osd) -> T) -> Option<T> {
        let (sender, receiver) = tokio::sync::oneshot::channel();
        self.0.push(Completion::Look(Look(Box::new(move |osd| drop(sender.send(at(osd)))))));
        receiver.await.ok()
    }

    fn look<T: Send + 'static>(&self, at: impl FnOnce(&Osd) -> T + Send + 'static) -> Result<T> {
        let (tell, told) = sync_channel(1);
        // Whoever asked may have given up.
        let look = move |osd: &Osd| drop(tell.send(at(osd)));
        self.0.push(Completion::Look(Look(Box::new(look))));
        told.recv_timeout(LOOK_TIMEOUT).map_err(|_| {
            let seconds = LOOK_TIMEOUT.as_secs();
            Error::retry(format!("the thread that serves clients has not responded for {seconds} seconds"))
        })
    }
}

/// Declares the answers.
pub(crate) fn declare(
    desk: &AdminDesk,
    window: Window,
    (visitors, store, reports): (Visitors, Arc<dyn ObjectStore>, Arc<ReportSequence>),
    cluster: ClusterId,
    uuid: OsdUuid,
) {
    let declare = |words, also, help, answer: fn(&Osd) -> Value| {
        let window = window.clone();
        desk.declare(Question { words, also, argument: "", help }, move |_| window.look(answer));
    };
    declare("config show", &[], "Show the settings in effect", config);
    declare("ops", &["ops in-flight", "dump_ops_in_flight"], "List operations in flight, oldest first", ops);
    declare(
        "ops historic",
        &["dump_historic_ops"],
        "List recently completed operations with their phases, at most one per 50 ms",
        |osd| answered(osd.answered_operations().latest()),
    );
    declare(
        "ops slowest",
        &["dump_historic_ops_by_duration", "dump_historic_slow_ops"],
        "List the slowest operations of the last ten minutes with their phases",
        |osd| answered(osd.answered_operations().slowest()),
    );
    declare("dump pgs", &[], "List the placement groups that have a replica on this OSD", pgs);
    let through = window.clone();
    let question = Question {
        words: "status",
        also: &[],
        argument: "",
        help: "Show this OSD's identity and whether the map marks it up",
    };
    desk.declare(question, move |_| through.look(move |osd| status(osd, cluster, uuid)));
    let question = Question {
        words: "flush journal",
        also: &["flush_journal"],
        argument: "",
        help: "Checkpoint the journal now; only for benchmarks, since journaled data is already durable",
    };
    let flushed = Arc::clone(&store);
    desk.declare(question, move |_| flushed.settle().map(|()| json!({ "flushed": true })));
    let question = Question {
        words: "clear_shards_repaired",
        also: &[],
        argument: "",
        help: "Reset the count of damaged objects behind OSD_TOO_MANY_REPAIRS",
    };
    let cleared = Arc::clone(&store);
    desk.declare(question, move |_| crate::damage::clear(&*cleared).map(|()| json!({ "cleared": true })));
    let through = window.clone();
    let question = Question {
        words: "perf dump",
        also: &["perf"],
        argument: "",
        help: "Show counters since the start: operations, device, connections",
    };
    desk.declare(question, move |_| {
        let mut figures = through.look(performance)?;
        figures["connections"] = json!(visitors.counts().figures());
        figures["reports"] = json!({ "sent": reports.sent(), "acknowledged": reports.acknowledged() });
        add_store_figures(&mut figures["store"], &store.counts());
        Ok(figures)
    });
    let question = Question {
        words: "dump pg",
        also: &["pg query"],
        argument: "PGID",
        help: "Show a placement group's state on this OSD",
    };
    desk.declare(question, move |pg| {
        let pg: PgId = pg.parse()?;
        window.look(move |osd| pg_state(osd, pg))?
    });
}

fn status(osd: &Osd, cluster: ClusterId, uuid: OsdUuid) -> Value {
    json!({
        "cluster_fsid": cluster.to_string(),
        "osd_fsid": uuid.to_string(),
        "whoami": osd.statistics().osd.osd.0,
        "state": if osd.is_booted() { "active" } else { "booting" },
        "newest_map": osd.map().map_or(0, |map| map.epoch().0),
        "num_pgs": osd.pgs().count(),
    })
}

fn config(osd: &Osd) -> Value {
    let texts = osd.settings_in_force().texts();
    Value::Object(texts.map(|(name, text)| (name.to_owned(), text.into())).collect())
}

fn performance(osd: &Osd) -> Value {
    let report = osd.statistics();
    let (own, usage) = (&report.osd, &report.osd.usage);
    let sum = |of: fn(&wire::IoCounters) -> u64| report.pgs.iter().map(|pg| of(&pg.io)).sum::<u64>();
    json!({
        "osd": {
            "op_wip": osd.pgs().map(|pg| pg.count_waiting(boot_clock_now(), Duration::ZERO)).sum::<usize>(),
            "slow_ops": own.slow_ops,
            "op_r": sum(|io| io.read_ops),
            "op_r_out_bytes": sum(|io| io.read_bytes),
            "op_w": sum(|io| io.write_ops),
            "op_w_in_bytes": sum(|io| io.write_bytes),
            "recovery_ops": sum(|io| io.recovered_objects),
            "recovery_bytes": own.recovered_bytes,
            "numpg": own.pgs,
            "numpg_primary": report.pgs.len(),
        },
        "store": {
            "stat_bytes": usage.total_bytes,
            "stat_bytes_used": usage.used_bytes,
            "metadata_bytes": usage.metadata_bytes,
            "compressed_bytes": usage.compressed_bytes,
            "compressed_original_bytes": usage.compressed_from_bytes,
            "commit_latency_us": own.commit_latency_microseconds,
            "device_cost_us": own.device_cost_microseconds,
        },
    })
}

fn add_store_figures(figures: &mut Value, counts: &StoreCounts) {
    let StoreCounts { device, key_value, headers, segments, data, groups, records } = counts;
    let lookups = |cache: &CacheCounts| json!({ "hits": cache.hits, "misses": cache.misses });
    figures["transactions"] = json!(records);
    figures["journal_groups"] = json!(groups);
    figures["device"] = json!({
        "reads": device.reads,
        "read_bytes": device.read_bytes,
        "writes": device.writes,
        "written_bytes": device.written_bytes,
        "flushes": device.flushes,
    });
    figures["database"] = json!({ "written_bytes": key_value.written_bytes, "memory_bytes": key_value.memory_bytes });
    figures["caches"] = json!({
        "headers": lookups(headers),
        "segments": lookups(segments),
        "data": lookups(data),
        "database": lookups(&key_value.cache),
    });
}

fn pgs(osd: &Osd) -> Value {
    let row = |pg: &osd_pg::Pg| {
        let (statistics, info) = (pg.statistics(), pg.info());
        let version = |version: types::LogVersion| json!({ "epoch": version.epoch.0, "number": version.number });
        let numbers = |osds: &[types::OsdId]| osds.iter().map(|osd| osd.0).collect::<Vec<_>>();
        json!({
            "pgid": statistics.pg.to_string(),
            // Only the primary knows where the group as a whole stands.
            "state": if pg.is_primary() { statistics.state.to_string() } else { "replica".to_owned() },
            "up": numbers(&statistics.up),
            "acting": numbers(&statistics.acting),
            "num_objects": statistics.objects,
            "num_bytes": statistics.bytes,
            "shard": pg.shard().position(),
            "last_epoch_started": info.last_epoch_started.0,
            "log_head": version(info.last_update),
            "commit_floor": version(info.commit_floor.unwrap_or_default()),
        })
    };
    osd.pgs().map(row).collect()
}

fn pg_state(osd: &Osd, wanted: PgId) -> Result<Value> {
    let pg = osd.pgs().filter(|pg| pg.id() == wanted).max_by_key(|pg| pg.is_primary());
    let pg = pg.ok_or_else(|| Error::not_found(format!("placement group {wanted} has no replica on this OSD")))?;
    serde_json::from_slice(&pg.query()?)
        .map_err(|error| Error::internal(format!("decode the state of {wanted}: {error}")))
}

fn ops(osd: &Osd) -> Value {
    let mut views: Vec<OperationView> = osd.pgs().flat_map(osd_pg::Pg::operations).collect();
    views.sort_by_key(|view| view.arrived);
    let now = boot_clock_now();
    let shown: Vec<Value> = views.iter().take(LISTED_MAX).map(|view| operation(view, now, now)).collect();
    json!({ "num_ops": views.len(), "ops": shown })
}

fn answered<'a>(operations: impl Iterator<Item = &'a AnsweredOperation>) -> Value {
    let now = boot_clock_now();
    let shown: Vec<Value> = operations.map(|one| operation(&one.view, one.answered, now)).collect();
    json!({ "num_ops": shown.len(), "ops": shown })
}

/// An operation that had its answer, or has none yet, at `end`. Durations are in seconds; that of an event is the time
/// since the one before.
fn operation(view: &OperationView, end: Time, now: Time) -> Value {
    let age = now.since(view.arrived);
    let began_ms = wall_clock_milliseconds().saturating_sub(u64::try_from(age.as_millis()).unwrap_or(u64::MAX));
    let last = (view.state == DONE).then_some((DONE, end));
    let mut before = view.arrived;
    let events = view.phases.iter().copied().chain(last).map(|(event, at)| {
        let took = at.since(std::mem::replace(&mut before, at));
        json!({ "event": event, "duration": took.as_secs_f64() })
    });
    let events: Vec<Value> = events.collect();
    json!({
        "description": view.description,
        "initiated_at_ms": began_ms,
        "age": age.as_secs_f64(),
        "duration": end.since(view.arrived).as_secs_f64(),
        "type_data": {
            "flag_point": view.state,
            "client_info": { "client": format!("client.{}", view.request.client), "tid": view.request.sequence },
            "events": events,
        },
    })
}
