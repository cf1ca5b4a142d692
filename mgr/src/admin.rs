//! What a manager answers its operator without any monitor: `ika daemon mgr.x …`.

use std::sync::Arc;

use client::Cluster;
use map::ConfigSubject;
use net::Visitors;
use serde_json::{Value, json};
use telemetry::admin::{AdminDesk, Question};
use types::{EntityKind, EntityName};

use crate::board::{Board, Role};

/// Declares what can be answered before a monitor was found.
pub(crate) fn declare(desk: &AdminDesk, name: &str, board: &Arc<Board>, visitors: Visitors) {
    let (name, known) = (name.to_owned(), Arc::clone(board));
    let question =
        Question { words: "status", also: &[], argument: "", help: "Show whether this manager is active or standby" };
    desk.declare(question, move |_| {
        let state = if known.role() == Role::Active { "active" } else { "standby" };
        Ok(json!({ "name": name, "state": state }))
    });
    let question =
        Question { words: "perf dump", also: &["perf"], argument: "", help: "Show connection counters since startup" };
    let known = Arc::clone(board);
    desk.declare(question, move |_| {
        let pages = json!({ "broken": known.broken_connections.value() });
        let reports = json!({ "acknowledged": known.acknowledged_digests.value() });
        Ok(json!({ "connections": visitors.counts().figures(), "dashboard": pages, "reports": reports }))
    });
}

/// Declares what is known from the cluster's map.
pub(crate) fn declare_settings(desk: &AdminDesk, name: &str, cluster: &Cluster) {
    let (subject, cluster) = (ConfigSubject::new(EntityName::new(EntityKind::Mgr, name)), cluster.clone());
    let question =
        Question { words: "config show", also: &[], argument: "", help: "Show this daemon's effective settings" };
    desk.declare(question, move |_| {
        let effective = cluster.map().map().configuration.effective(&subject);
        Ok(Value::Object(effective.texts().map(|(name, text)| (name.to_owned(), text.into())).collect()))
    });
}
