//! What a monitor answers its operator without any other monitor: `ika daemon mon.a …`. Field names are those of Ceph's
//! `mon_status` where it has them.

use std::sync::{Arc, Weak};

use map::ConfigSubject;
use net::Visitors;
use serde_json::{Value, json};
use telemetry::admin::{AdminDesk, Question};
use tokio::sync::watch;
use types::{EntityKind, EntityName, Error, MonId, Result};

use crate::consensus::{SharedState, Standing};

/// What is looked at. It holds on to nothing: a monitor that steps aside for a while must be able to close its store.
#[derive(Clone)]
struct Window {
    id: MonId,
    name: String,
    standing: watch::Receiver<Standing>,
    shared: Weak<SharedState>,
}

/// Declares the answers of a monitor that takes part from now on.
pub(crate) fn declare(
    desk: &AdminDesk,
    (id, name): (MonId, &str),
    standing: watch::Receiver<Standing>,
    shared: &Arc<SharedState>,
    visitors: Visitors,
) {
    let window = Window { id, name: name.to_owned(), standing, shared: Arc::downgrade(shared) };
    let declare = |words, also, help, answer: fn(&Window, &SharedState) -> Value| {
        let window = window.clone();
        desk.declare(Question { words, also, argument: "", help }, move |_| window.look(answer));
    };
    declare("status", &["mon_status"], "Show this monitor's role, the leader and the monitor map", status);
    declare("config show", &[], "Show the settings in effect on this monitor", config);
    let through = window.clone();
    let question =
        Question { words: "perf dump", also: &["perf"], argument: "", help: "Show store and connection counters" };
    desk.declare(question, move |_| {
        let mut figures = through.look(performance)?;
        figures["connections"] = json!(visitors.counts().figures());
        Ok(figures)
    });
}

impl Window {
    fn look(&self, answer: fn(&Self, &SharedState) -> Value) -> Result<Value> {
        let aside =
            || Error::closed(format!("mon.{} is not serving at the moment; see its log for the cause", self.name));
        Ok(answer(self, self.shared.upgrade().ok_or_else(aside)?.as_ref()))
    }
}

fn status(window: &Window, shared: &SharedState) -> Value {
    let standing = *window.standing.borrow();
    let map = shared.read().map().cloned();
    let monitors = map.iter().flat_map(|map| &map.map().monitors);
    let mons: Vec<Value> = monitors
        .map(|(id, monitor)| json!({ "rank": id.0, "name": monitor.name, "addr": monitor.address.to_string() }))
        .collect();
    let leader =
        standing.leader.and_then(|leader| map.as_ref()?.map().monitors.get(&leader).map(|leader| &leader.name));
    let state = match standing.leader {
        _ if standing.has_stopped => "stopped",
        Some(leader) if leader == window.id => "leader",
        Some(_) => "peon",
        None => "electing",
    };
    json!({
        "name": window.name,
        "rank": window.id.0,
        "state": state,
        "election_epoch": standing.term,
        "quorum_leader_name": leader,
        "newest_map": map.as_ref().map_or(0, |map| map.epoch().0),
        "monmap": { "mons": mons },
    })
}

fn config(window: &Window, shared: &SharedState) -> Value {
    let subject = ConfigSubject::new(EntityName::new(EntityKind::Mon, window.name.clone()));
    let effective = shared.read().map().map(|map| map.map().configuration.effective(&subject)).unwrap_or_default();
    Value::Object(effective.texts().map(|(name, text)| (name.to_owned(), text.into())).collect())
}

fn performance(_: &Window, shared: &SharedState) -> Value {
    let state = shared.read();
    json!({
        "mon": {
            "entries": state.sequence(),
            "map_epoch": state.epoch().0,
            "map_epoch_oldest": state.history_base().0,
            "stored_keys": state.keys().len(),
            "stored_bytes": state.keys_bytes(),
        },
    })
}
