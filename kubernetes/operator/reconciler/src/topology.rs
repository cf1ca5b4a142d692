//! CRUSH locations from the topology labels of nodes.

use crate::{
    Action, Kind, Object, Plan, Storage,
    context::Context,
    observed::Osd,
    pods::{self, ZONE_KEY},
    record::OsdRecord,
};

/// CRUSH bucket types with the node labels that name their buckets.
const LABELS: [(&str, &str); 3] =
    [("rack", "topology.ika.io/rack"), ("zone", ZONE_KEY), ("region", "topology.kubernetes.io/region")];
const ROOT: &str = "root=default";

fn labelled_location(node: &Object) -> Vec<String> {
    let labelled = LABELS.iter().filter(|(_, label)| !node.label(label).is_empty());
    labelled.map(|(kind, label)| format!("{kind}={}", node.label(label))).collect()
}

fn with_location(command: &[&str], location: &[String]) -> Action {
    let words = command.iter().copied().chain(location.iter().map(String::as_str)).chain([ROOT]);
    Action::run(&words.collect::<Vec<_>>())
}

/// Places the OSD's host in the hierarchy, and moves an OSD that has booted on another node.
///
/// A host is placed only while it is missing or directly below the root, so a changed label moves no data.
pub(crate) fn plan_location(context: &Context<'_>, storage: &Storage, plan: &mut Plan, entry: &OsdRecord, osd: &Osd) {
    let observed = context.observed;
    let pod = observed.get(Kind::Pod, &format!("{}-0", pods::set_name(context, "osd", &osd.id.to_string())));
    let Some(node) = pod.and_then(|pod| observed.get(Kind::Node, pod.text("/spec/nodeName"))) else { return };
    let (host, location) = (node.name(), labelled_location(node));
    let bucket = storage.tree.nodes.iter().find(|bucket| bucket.name == host);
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
}
