//! The life of an OSD: UUID, ID, volume claims and pod.
//!
//! Removing a device or a volume set from the spec stops nothing. Only `spec.retire` removes an OSD that has run.
//!
//! Removing the UUID from `spec.retire` before the purge cancels the removal. An OSD on claims stays on its first node
//! until that node is deleted. Claims are never resized or deleted.

use std::collections::BTreeMap;

use serde_json::json;

use crate::{
    Action, Kind, Plan, Storage,
    context::{Context, Stage},
    keys,
    observed::Osd,
    pods::{self, DATA_PATH, PodState},
    record::{OsdRecord, Record, Source, uuid},
    retirement,
    spec::VolumeSet,
    stores::{self, DEVICE_PATH},
    topology,
};

/// The entries of the spec, each with whether a new OSD for it is encrypted.
fn sources<'a>(context: &'a Context<'_>) -> impl Iterator<Item = (Source, bool)> + 'a {
    let spec = &context.spec.osds;
    let devices = spec.nodes.iter().flat_map(|node| {
        node.devices.iter().map(|path| (Source::Device { node: node.name.clone(), path: path.clone() }, node.encrypted))
    });
    let volumes = spec.volume_sets.iter();
    devices.chain(
        volumes
            .flat_map(|set| (0..set.count).map(|index| (Source::VolumeSet { name: set.name.clone(), index }, false))),
    )
}

/// An OSD that never ran goes with its entry, and so does the replacement in a cancelled retirement.
fn is_abandoned(context: &Context<'_>, storage: &Storage, entry: &OsdRecord) -> bool {
    let has_run = entry.node.is_some() || storage.osd(&entry.uuid).is_some_and(Osd::has_run);
    let mut earlier = context.record.osds.iter().take_while(|other| other.uuid != entry.uuid);
    !has_run
        && (sources(context).all(|(source, _)| source != entry.source)
            || earlier.any(|other| other.source == entry.source && !context.is_retired(&other.uuid)))
}

/// Whether a retired OSD is running on the device. One that is down may have had its disk swapped, and its PGs may need
/// the new OSD; `ika osd prepare` refuses the old disk.
fn is_occupied(context: &Context<'_>, storage: &Storage, entry: &OsdRecord) -> bool {
    let runs = |other: &OsdRecord| storage.osd(&other.uuid).is_some_and(Osd::is_up);
    context.record.osds.iter().any(|other| retirement::share_device(entry, other) && runs(other))
}

/// Brings the record's OSDs up to date with the spec and with the map.
pub(crate) fn update_record(context: &Context<'_>, storage: &Storage, record: &mut Record) {
    for entry in &mut record.osds {
        if let Some(osd) = storage.osd(&entry.uuid) {
            entry.id = Some(osd.id);
            entry.node = entry.node.take().or_else(|| storage.host_of(osd.id).map(str::to_owned));
        }
    }
    let mut random = context.observed.random.iter().skip(1);
    for (source, is_encrypted) in sources(context) {
        for unregistered in record.osds.iter_mut().filter(|entry| entry.source == source && entry.id.is_none()) {
            unregistered.is_encrypted = is_encrypted;
        }
        if !record.osds.iter().any(|entry| entry.source == source && !context.is_retired(&entry.uuid))
            && let Some(bytes) = random.next()
        {
            record.osds.push(OsdRecord::new(uuid(bytes), source, is_encrypted));
        }
    }
}

/// Plans all OSDs. Returns those that are in the map and should run, with the states of their pods.
pub(crate) fn plan<'a>(
    context: &Context<'a>,
    storage: &'a Storage,
    plan: &mut Plan,
    stage: Stage,
) -> Vec<(&'a Osd, PodState<'a>)> {
    let mut daemons = Vec::new();
    for entry in &context.record.osds {
        match (storage.osd(&entry.uuid), entry.id) {
            (osd, _) if context.is_retired(&entry.uuid) || is_abandoned(context, storage, entry) => {
                retirement::plan(context, storage, plan, entry, osd);
                // An OSD whose data cannot move may stay for long, and needs its pod and the updates meanwhile.
                if let Some(osd) = osd.filter(|osd| osd.is_in() && osd.has_run()) {
                    daemons.push((osd, plan_daemon(context, storage, plan, entry, osd, stage)));
                }
            }
            (Some(osd), _) => {
                retirement::plan_return(context, plan, entry, osd);
                let may_start = topology::plan_location(context, storage, plan, entry, osd) || osd.has_run();
                daemons.push((
                    osd,
                    if may_start { plan_daemon(context, storage, plan, entry, osd, stage) } else { PodState::Changing },
                ));
            }
            (None, None) if is_occupied(context, storage, entry) => {}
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
    for (source, _) in sources(context).filter(|(_, is_encrypted)| *is_encrypted) {
        let is_plain =
            |entry: &&OsdRecord| entry.source == source && !entry.is_encrypted && !context.is_retired(&entry.uuid);
        if let Some(entry) = context.record.osds.iter().find(is_plain) {
            plan.wait("OsdNotEncrypted", format!("OSD {} is not encrypted; retire it to replace it", entry.uuid));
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

/// Creates the claims of a new OSD. They have no owner, so that no deletion of another object removes them.
fn plan_claims(context: &Context<'_>, plan: &mut Plan, entry: &OsdRecord, set: &VolumeSet) {
    for (part, claim, mode) in [("data", &set.data, "Block"), ("metadata", &set.metadata, "Filesystem")] {
        let (kind, name) = (Kind::PersistentVolumeClaim, format!("{}-{part}", stores::name(context.name(), entry)));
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

fn plan_daemon<'a>(
    context: &Context<'a>,
    storage: &Storage,
    plan: &mut Plan,
    entry: &OsdRecord,
    osd: &Osd,
    stage: Stage,
) -> PodState<'a> {
    let (spec, id) = (&context.spec.osds, osd.id.to_string());
    let image = context.image_for(Kind::StatefulSet, &pods::set_name(context, "osd", &id), stage);
    let identity = ["--id", &id, "--data", DATA_PATH];
    let options = ["--listen", "$(POD_IP)", "--host", "$(NODE_NAME)", "--memory", spec.memory.trim_end_matches('i')];
    let mut pod = pods::pod(context, "osd", image, &[&identity[..], &options].concat(), &spec.resources);
    let data = stores::attach(context, entry, &mut pod);
    pods::make_stateful(&mut pod, data);
    let placement = match &entry.source {
        Source::Device { node, .. } => pods::on_node(node),
        Source::VolumeSet { name, .. } => {
            let set = spec.volume_sets.iter().find(|set| set.name == *name);
            if let Some(set) = set.filter(|_| osd.up_from == 0) {
                plan_claims(context, plan, entry, set);
            }
            // The node is the OSD's CRUSH host, so the OSD stays there as long as the node exists.
            match entry.node.as_ref().filter(|node| context.observed.get(Kind::Node, node).is_some()) {
                Some(node) => pods::on_node(node),
                None => {
                    let selector = set.map_or_else(BTreeMap::new, |set| set.node_selector.clone());
                    pods::spread(&pods::role_labels(context, "osd"), &selector)
                }
            }
        }
    };
    let host = stores::key_host(context.name(), entry);
    let mut prepare = [&["prepare-osd", "--uuid", &entry.uuid, "--device", DEVICE_PATH], &identity[..]].concat();
    if let Some(mount) = stores::mount_command(entry, DATA_PATH) {
        prepare.extend(["--encrypt-for", &host]);
        pod["containers"][0]["command"] = json!(["/bin/sh", "-ec", format!(r#"{mount}; exec ika osd run "$@""#), "sh"]);
    }
    pods::run_first(&mut pod, &["ika-operator"], &prepare);
    if let Some(former) = &entry.replaces {
        pods::set_variable(&mut pod["initContainers"][0], "IKA_OSD_REPLACES", former);
    }
    if !keys::provide(context, storage, plan, &host, Some(osd.id), &mut pod) {
        return PodState::Changing;
    }
    // The OSD replies once its store is open. The probe allows at least a day for that.
    pod["containers"][0]["startupProbe"] = json!({
        "exec": { "command": ["ika", "daemon", format!("osd.{id}"), "status"] },
        "periodSeconds": 5,
        "timeoutSeconds": 60,
        "failureThreshold": 17280,
    });
    pods::plan_stateful(context, plan, ("osd", &id), pod, &placement)
}
