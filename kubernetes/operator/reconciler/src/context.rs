//! What every planner needs to know about its cluster, and how a wanted object becomes an action.

use serde_json::Value;

use crate::{
    Action, CLUSTER_LABEL, Kind, Object, Observed, Plan,
    object::{DIGEST, digest},
    record::{OsdRecord, Record},
    spec::ClusterSpec,
};

pub(crate) struct Context<'a> {
    pub observed: &'a Observed,
    pub spec: ClusterSpec,
    pub record: Record,
}

/// Whether all daemons of the earlier stages of an upgrade run the wanted image.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stage {
    Open,
    Held,
}

impl Stage {
    /// The stage after this one.
    pub fn next(self, is_finished: bool) -> Self {
        if is_finished { self } else { Self::Held }
    }
}

impl Context<'_> {
    pub fn name(&self) -> &str {
        &self.observed.cluster
    }

    pub fn image(&self) -> &str {
        self.spec.image.as_deref().unwrap_or(&self.observed.default_image)
    }

    /// The image for a workload. An existing workload keeps its image while its stage is held.
    pub fn image_for(&self, kind: Kind, name: &str, stage: Stage) -> &str {
        let held = self.observed.get(kind, name).filter(|_| stage == Stage::Held);
        held.map_or(self.image(), |workload| workload.text("/spec/template/spec/containers/0/image"))
    }

    pub fn is_retired(&self, name: &str) -> bool {
        self.spec.retire.iter().any(|retired| retired == name)
    }

    /// Saves a changed record. Only the first change of a pass succeeds; the next pass plans the others again.
    pub fn save(&self, change: impl FnOnce(&mut Record)) -> Option<Action> {
        let mut record = self.record.clone();
        change(&mut record);
        (record != self.record).then(|| record.save(self.observed))
    }

    /// Saves a change to the records of the OSDs with these IDs.
    pub fn save_osds(&self, ids: &[u32], change: fn(&mut OsdRecord)) -> Option<Action> {
        self.save(|record| {
            record.osds.iter_mut().filter(|entry| entry.id.is_some_and(|id| ids.contains(&id))).for_each(change)
        })
    }

    /// The address on which an HTTP server listens. It includes the pod's loopback, for `kubectl port-forward`, but
    /// never all interfaces of a node.
    pub fn http_address(&self) -> &'static str {
        match self.record.monitors.iter().any(|monitor| monitor.address.is_ipv6()) {
            _ if self.spec.host_network => "$(POD_IP)",
            true => "::",
            false => "0.0.0.0",
        }
    }

    /// Completes an object with its type, its name and the cluster's label.
    pub fn object(&self, kind: Kind, name: &str, mut body: Value) -> Value {
        body["metadata"]["name"] = name.into();
        body["metadata"]["labels"][CLUSTER_LABEL] = self.name().into();
        kind.typed(body)
    }

    /// Creates or updates an object that belongs to the plan's resource. An edit by hand stays until the wanted object
    /// changes, so that an administrator can scale a daemon to zero for maintenance.
    pub fn ensure(&self, owner: &Plan, kind: Kind, name: &str, body: Value) -> Option<Action> {
        let mut wanted = self.object(kind, name, body);
        wanted["metadata"]["ownerReferences"] = owner.resource.as_owner(owner.kind);
        let digest = digest(&wanted);
        let old = self.observed.get(kind, name);
        if old.is_some_and(|old| old.annotation(DIGEST) == digest) {
            return None;
        }
        wanted["metadata"]["annotations"][DIGEST] = digest.into();
        let Some(Object(old)) = old else { return Some(Action::Create(kind, wanted)) };
        let mut metadata = old["metadata"].clone();
        metadata["ownerReferences"] = wanted["metadata"]["ownerReferences"].take();
        for table in ["labels", "annotations"] {
            for (key, value) in wanted["metadata"][table].as_object().into_iter().flatten() {
                metadata[table][key] = value.clone();
            }
        }
        wanted["metadata"] = metadata;
        Some(Action::Replace(kind, wanted))
    }
}
