//! CRUSH locations from the topology labels of nodes.

use replies::osd::TreeNode;

use crate::{
    Action, Kind, Object, Plan, Storage,
    context::Context,
    observed::Osd,
    pods::{self, ZONE_KEY},
    record::{OsdRecord, Source},
};

/// CRUSH bucket types with the node labels that name their buckets.
const LABELS: [(&str, &str); 3] =
    [("rack", "topology.ika.io/rack"), ("zone", ZONE_KEY), ("region", "topology.kubernetes.io/region")];
const ROOT: &str = "root=default";

/// Bucket names are unique in the whole hierarchy and labels are not, so a name includes its type and its parent, as in
/// `zone_a.rack_r1`. No node name has an underscore. A bucket with the plain label is used if it has the right parent.
fn labelled_location(storage: &Storage, node: &Object) -> Vec<String> {
    let (mut location, mut path, mut parent) = (Vec::new(), Vec::new(), "default".to_owned());
    let labels = LABELS.iter().rev().map(|(kind, key)| (*kind, node.label(key)));
    for (kind, label) in labels.filter(|(_, label)| !label.is_empty()) {
        path.push(format!("{kind}_{}", label.replace('_', "__")));
        let is_plain = |bucket: &TreeNode| {
            bucket.name == label
                && bucket.kind == kind
                && storage.ancestors(bucket.id).next().is_some_and(|above| above.name == parent)
        };
        parent = if storage.tree.nodes.iter().any(is_plain) { label.to_owned() } else { path.join(".") };
        location.insert(0, format!("{kind}={parent}"));
    }
    location
}

fn with_location(command: &[&str], location: &[String]) -> Action {
    let words = command.iter().copied().chain(location.iter().map(String::as_str)).chain([ROOT]);
    Action::run(&words.collect::<Vec<_>>())
}

/// Places the OSD's host in the hierarchy, and moves an OSD that has booted on another node. Returns false
/// while the node is known and has no CRUSH host.
///
/// A host is placed only while it is missing or directly below the root, so a changed label moves no data.
pub(crate) fn plan_location(
    context: &Context<'_>,
    storage: &Storage,
    plan: &mut Plan,
    entry: &OsdRecord,
    osd: &Osd,
) -> bool {
    let observed = context.observed;
    let pod = observed.get(Kind::Pod, &format!("{}-0", pods::set_name(context, "osd", &osd.id.to_string())));
    let name = match &entry.source {
        Source::Device { node, .. } => Some(node.as_str()),
        Source::VolumeSet { .. } => pod.map(|pod| pod.text("/spec/nodeName")),
    };
    let Some(node) = name.and_then(|name| observed.get(Kind::Node, name)) else { return true };
    let (host, location) = (node.name(), labelled_location(storage, node));
    let bucket = storage.tree.nodes.iter().find(|bucket| bucket.name == host);
    if let Some(other) = bucket.filter(|bucket| bucket.kind != "host") {
        plan.wait("InvalidLocation", format!("node {host} has the name of a CRUSH {}", other.kind));
        return false;
    }
    let is_unplaced = |id| storage.ancestors(id).next().is_some_and(|parent| parent.name == "default");
    let place = match bucket {
        None => Some(with_location(&["osd", "crush", "add-bucket", host, "host"], &location)),
        Some(bucket) if !location.is_empty() && is_unplaced(bucket.id) => {
            Some(with_location(&["osd", "crush", "move", host], &location))
        }
        Some(_) => None,
    };
    if let Some(place) = place {
        if !plan.steps.iter().any(|step| step.actions.contains(&place)) {
            plan.add([place]);
        }
    } else if storage.host_of(osd.id) == Some(host) && entry.node.as_deref() != Some(host) {
        let mut record = context.record.clone();
        for moved in record.osds.iter_mut().filter(|other| *other == entry) {
            moved.node = Some(host.to_owned());
        }
        let name = format!("osd.{}", osd.id);
        let actions =
            vec![Action::run(&["osd", "crush", "move", &name, &format!("host={host}")]), record.save(observed)];
        plan.announce("OsdMoved", format!("moved {name} to host {host}"), actions);
    }
    bucket.is_some()
}
