//! The life of an OSD: UUID, ID, volume claims, pod and retirement.
//!
//! Removing a device or a volume set from the spec stops nothing. Only `spec.retire` removes an OSD.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::{
    Action, Kind, Object, Plan, Storage,
    context::{Context, Stage},
    observed::Osd,
    pods::{self, DATA_PATH, PodState},
    record::{OsdRecord, Record, Source, uuid},
    spec::VolumeSet,
    topology,
};

/// Where the pod finds the OSD's device. A privileged container's `/dev` is the runtime's, so the path is outside it.
const DEVICE_PATH: &str = "/mnt/block";

/// Brings the record's OSDs up to date with the spec and with the map.
pub(crate) fn update_record(context: &Context<'_>, storage: &Storage, record: &mut Record) {
    for entry in &mut record.osds {
        if let Some(osd) = storage.osd(&entry.uuid) {
            entry.id = Some(osd.id);
            entry.node = entry.node.take().or_else(|| storage.host_of(osd.id).map(str::to_owned));
        }
    }
    let spec = &context.spec.osds;
    let devices = spec.nodes.iter().flat_map(|node| {
        node.devices.iter().map(|path| Source::Device { node: node.name.clone(), path: path.clone() })
    });
    let volumes = spec.volume_sets.iter();
    let volumes =
        volumes.flat_map(|set| (0..set.count).map(|index| Source::VolumeSet { name: set.name.clone(), index }));
    let mut random = context.observed.random.iter();
    for source in devices.chain(volumes) {
        if !record.osds.iter().any(|entry| entry.source == source && !context.is_retired(&entry.uuid))
            && let Some(bytes) = random.next()
        {
            record.osds.push(OsdRecord { uuid: uuid(bytes), source, id: None, node: None });
        }
    }
}

/// Plans all OSDs. Returns those that are in the map and not retired, with the states of their pods.
pub(crate) fn plan<'a>(
    context: &Context<'a>,
    storage: &'a Storage,
    plan: &mut Plan,
    stage: Stage,
) -> Vec<(&'a Osd, PodState<'a>)> {
    let mut daemons = Vec::new();
    for entry in &context.record.osds {
        match (storage.osd(&entry.uuid), entry.id) {
            (osd, _) if context.is_retired(&entry.uuid) => plan_retirement(context, plan, entry, osd),
            (Some(osd), _) => {
                topology::plan_location(context, storage, plan, entry, osd);
                daemons.push((osd, plan_daemon(context, plan, entry, osd, stage)));
            }
            (None, None) => {
                let allocate = Action::run(&["osd", "new", &entry.uuid]);
                plan.announce("OsdAdded", format!("added OSD {}", entry.uuid), vec![allocate]);
                plan.wait("WaitingForOsds", "adding OSDs");
            }
            (None, Some(id)) => {
                plan.wait("OsdMissing", format!("osd.{id} is no longer in the map; add {} to spec.retire", entry.uuid));
            }
        }
    }
    let describe = |entry: &OsdRecord| {
        let is_up = storage.osd(&entry.uuid).is_some_and(Osd::is_up);
        let mut row = json!({ "uuid": entry.uuid, "up": is_up });
        if let Some(id) = entry.id {
            row["id"] = id.into();
        }
        if let Some(node) = &entry.node {
            row["node"] = node.as_str().into();
        }
        row
    };
    plan.status["osds"] = context.record.osds.iter().map(describe).collect();
    daemons
}

fn plan_retirement(context: &Context<'_>, plan: &mut Plan, entry: &OsdRecord, osd: Option<&Osd>) {
    let observed = context.observed;
    let id = osd.map(|osd| osd.id).or(entry.id).map(|id| id.to_string()).unwrap_or_default();
    // After a purge by hand, the ID and the StatefulSet may belong to another OSD.
    let is_own = |set: &&Object| {
        set.list("/spec/template/spec/initContainers/0/args").iter().any(|argument| *argument == entry.uuid)
    };
    let set = observed.get(Kind::StatefulSet, &pods::set_name(context, "osd", &id)).filter(is_own);
    let delete = set.map(|set| Action::delete(Kind::StatefulSet, set));
    plan.wait("RetiringOsd", format!("retiring OSD {}", entry.uuid));
    let Some(osd) = osd else {
        let mut record = context.record.clone();
        record.osds.retain(|other| other != entry);
        return plan.add(delete.into_iter().chain([record.save(observed)]));
    };
    let is_safe = Action::require("osd safe-to-destroy", [&id]);
    if osd.is_in() {
        plan.announce("OsdRetiring", format!("marked osd.{id} out"), vec![Action::run(&["osd", "out", &id])]);
    } else if let Some(delete) = delete {
        plan.add([is_safe, delete]);
    } else if !osd.is_up() {
        let purge = Action::run(&["osd", "purge", &id, "--yes-i-really-mean-it"]);
        plan.announce("OsdRetired", format!("purged osd.{id}; its volumes are kept"), vec![is_safe, purge]);
    }
}

fn claim_name(context: &Context<'_>, entry: &OsdRecord, part: &str) -> String {
    format!("{}-osd-{}-{part}", context.name(), entry.uuid)
}

/// Creates the claims of a new OSD. They have no owner, so that no deletion of another object removes them.
fn plan_claims(context: &Context<'_>, plan: &mut Plan, entry: &OsdRecord, set: &VolumeSet) {
    for (part, claim, mode) in [("data", &set.data, "Block"), ("metadata", &set.metadata, "Filesystem")] {
        let (kind, name) = (Kind::PersistentVolumeClaim, claim_name(context, entry, part));
        if context.observed.get(kind, &name).is_none() {
            let spec = json!({
                "accessModes": ["ReadWriteOnce"],
                "volumeMode": mode,
                "storageClassName": claim.storage_class_name,
                "resources": { "requests": { "storage": claim.size } },
            });
            plan.add([Action::Create(kind, context.object(kind, &name, json!({ "spec": spec })))]);
        }
    }
}

fn plan_daemon<'a>(context: &Context<'a>, plan: &mut Plan, entry: &OsdRecord, osd: &Osd, stage: Stage) -> PodState<'a> {
    let (spec, id) = (&context.spec.osds, osd.id.to_string());
    let image = context.image_for(Kind::StatefulSet, &pods::set_name(context, "osd", &id), stage);
    let identity = ["--id", &id, "--data", DATA_PATH];
    let options = ["--listen", "$(POD_IP)", "--host", "$(NODE_NAME)", "--memory", spec.memory.trim_end_matches('i')];
    let mut pod = pods::pod(context, "osd", image, &[&identity[..], &options].concat(), &spec.resources);
    let claim = |part| json!({ "persistentVolumeClaim": { "claimName": claim_name(context, entry, part) } });
    let container = &mut pod["containers"][0];
    let (data, mut device, placement): (Value, Value, Value) = match &entry.source {
        Source::Device { node, path } => {
            // Only a privileged container may open a device of the host.
            container["securityContext"] = json!({ "privileged": true, "readOnlyRootFilesystem": true });
            pods::push(&mut container["volumeMounts"], json!({ "name": "device", "mountPath": DEVICE_PATH }));
            let device = json!({ "hostPath": { "path": path, "type": "BlockDevice" } });
            (pods::host_directory(context, &format!("osd.{}", entry.uuid)), device, pods::on_node(node))
        }
        Source::VolumeSet { name, .. } => {
            container["volumeDevices"] = json!([{ "name": "device", "devicePath": DEVICE_PATH }]);
            let set = spec.volume_sets.iter().find(|set| set.name == *name);
            if let Some(set) = set.filter(|_| osd.up_from == 0) {
                plan_claims(context, plan, entry, set);
            }
            // The node is the OSD's CRUSH host, so the OSD stays there as long as the node exists.
            let placement = match entry.node.as_ref().filter(|node| context.observed.get(Kind::Node, node).is_some()) {
                Some(node) => pods::on_node(node),
                None => {
                    let selector = set.map_or_else(BTreeMap::new, |set| set.node_selector.clone());
                    pods::spread(&pods::role_labels(context, "osd"), &selector)
                }
            };
            (claim("metadata"), claim("data"), placement)
        }
    };
    device["name"] = "device".into();
    pods::push(&mut pod["volumes"], device);
    let prepare = ["prepare-osd", "--uuid", &entry.uuid, "--device", DEVICE_PATH];
    pods::make_stateful(&mut pod, data, &[&prepare[..], &identity].concat());
    // The OSD replies once its store is open. The probe allows a day for that.
    pod["containers"][0]["startupProbe"] = json!({
        "exec": { "command": ["ika", "daemon", format!("osd.{id}"), "status"] },
        "periodSeconds": 5,
        "timeoutSeconds": 5,
        "failureThreshold": 17280,
    });
    pods::plan_stateful(context, plan, ("osd", &id), pod, &placement)
}
