//! The chart grants the CSI controllers exactly the rights that its pinned sidecars request.
//!
//! Each sidecar's repository lists them below `deploy/kubernetes/`. The table omits the rights for storage capacity
//! tracking and group snapshots, which the chart does not enable. To update a sidecar, read that list at its new tag.

use std::collections::BTreeSet;

const VALUES: &str = include_str!("../../../kubernetes/chart/values.yaml");
const TEMPLATE: &str = include_str!("../../../kubernetes/chart/templates/csi-controller.yaml");

/// Every sidecar elects a leader.
const LEASES: &str = "leases: get list watch create update delete";
const EVENTS: &str = "events: list watch create update patch";

/// Each image with its rights, as `RESOURCE: VERB...`.
const SIDECARS: [(&str, &[&str]); 5] = [
    (
        "csi-attacher:v4.9.0",
        &[
            LEASES,
            "csinodes: get list watch",
            "persistentvolumes: get list watch patch",
            "volumeattachments: get list watch patch",
            "volumeattachments/status: patch",
        ],
    ),
    (
        "csi-provisioner:v5.3.0",
        &[
            LEASES,
            EVENTS,
            "csinodes: get list watch",
            "nodes: get list watch",
            "persistentvolumeclaims: get list watch update",
            "persistentvolumes: get list watch create patch delete",
            "storageclasses: get list watch",
            "volumeattachments: get list watch",
            "volumesnapshotcontents: get list",
            "volumesnapshots: get list",
        ],
    ),
    ("csi-node-driver-registrar:v2.14.0", &[]),
    (
        "csi-resizer:v1.14.0",
        &[
            LEASES,
            EVENTS,
            "persistentvolumeclaims: get list watch",
            "persistentvolumeclaims/status: patch",
            "persistentvolumes: get list watch patch",
            "pods: get list watch",
            "volumeattributesclasses: get list watch",
        ],
    ),
    (
        "csi-snapshotter:v8.3.0",
        &[
            LEASES,
            EVENTS,
            "volumesnapshotclasses: get list watch",
            "volumesnapshotcontents: get list watch update patch",
            "volumesnapshotcontents/status: update patch",
        ],
    ),
];

/// The items of `KEY: [a, b]` in a line of the template.
fn list(line: &'static str, key: &str) -> Vec<&'static str> {
    let items = line.split_once(&format!("{key}: [")).and_then(|(_, rest)| rest.split_once(']'));
    items.map(|(items, _)| items.split(", ").collect()).unwrap_or_default()
}

#[test]
fn the_chart_grants_the_rights_of_its_pinned_sidecars() {
    let pinned: Vec<&str> = VALUES.lines().filter_map(|line| Some(line.split_once("/sig-storage/")?.1)).collect();
    assert_eq!(pinned, SIDECARS.map(|(image, _)| image), "compare the rights of the new version with the table");

    let mut requested = BTreeSet::new();
    for rule in SIDECARS.iter().flat_map(|(_, rules)| *rules) {
        let (resource, verbs) = rule.split_once(": ").unwrap();
        requested.extend(verbs.split(' ').map(|verb| (resource, verb)));
    }
    let mut granted = BTreeSet::new();
    for line in TEMPLATE.lines() {
        for resource in list(line, "resources") {
            granted.extend(list(line, "verbs").into_iter().map(|verb| (resource, verb)));
        }
    }
    assert_eq!(granted, requested);
}
