//! The commands of the admin socket: `ika daemon mds.NAME …`.

use serde_json::{Map, Value, json};
use telemetry::admin::{AdminDesk, Question};

use crate::daemon::Volumes;

pub(crate) fn declare(desk: &AdminDesk, name: &str, volumes: &Volumes) {
    let question = Question { words: "status", also: &[], argument: "", help: "Show the volumes that this MDS serves" };
    let (name, served) = (name.to_owned(), volumes.clone());
    desk.declare(question, move |_| {
        let describe = |handle: &crate::volume::VolumeHandle| {
            let (volume, status) = (handle.volume(), handle.status());
            let state = format!("{:?}", status.state).to_lowercase();
            json!({ "file_system": volume.file_system, "path": volume.path(), "state": state, "message": status.message })
        };
        let volumes: Vec<Value> = served.lock().values().map(describe).collect();
        Ok(json!({ "name": name, "state": if volumes.is_empty() { "standby" } else { "active" }, "volumes": volumes }))
    });

    let help = "Show the requests, leases, cache and journal of each volume";
    let served = volumes.clone();
    desk.declare(Question { words: "perf dump", also: &["perf", "metrics"], argument: "", help }, move |_| {
        let mut counters = Map::new();
        for handle in served.lock().values() {
            let volume = handle.volume();
            counters.insert(format!("{}:{}", volume.file_system, volume.path()), json!(handle.status().statistics));
        }
        Ok(Value::Object(counters))
    });
}
