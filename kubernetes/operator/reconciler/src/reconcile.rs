//! The entry point: one plan for a cluster and for each resource that names it, and the deletion of those resources.

use serde::{Deserialize, de::DeserializeOwned};
use serde_json::Value;

use crate::{
    Action, Kind, Object, Observed, Plan, buckets, cluster,
    context::{Context, Stage},
    file_systems, object_stores, pools,
    spec::DeletionPolicy,
};

/// Keeps a resource with `deletionPolicy: Delete` until its data is removed.
const FINALIZER: &str = "ika.io/delete-data";

/// The name of the cluster that a custom resource belongs to.
pub fn cluster_name(kind: Kind, resource: &Object) -> &str {
    if kind == Kind::IkaCluster { resource.name() } else { resource.text("/spec/cluster") }
}

/// Decides what to do for one cluster and its resources.
pub fn reconcile(observed: &Observed) -> Vec<Plan> {
    let resource = observed.get(Kind::IkaCluster, &observed.cluster).filter(|cluster| !cluster.is_deleting());
    let mut plans: Vec<Plan> = resource.map(|resource| Plan::new(Kind::IkaCluster, resource)).into_iter().collect();
    let opened = plans.first_mut().and_then(|plan| {
        let context = cluster::open(observed, plan)?;
        let stage = cluster::plan(&context, plan);
        Some((context, stage))
    });
    let opened = opened.filter(|(context, _)| context.record.is_bootstrapped);
    for kind in Kind::RESOURCES.into_iter().filter(|kind| *kind != Kind::IkaCluster) {
        for child in observed.all(kind) {
            let mut plan = Plan::new(kind, child);
            let is_destructive = DeletionPolicy::deserialize(&child.0["spec"]["deletionPolicy"])
                .is_ok_and(|policy| policy == DeletionPolicy::Delete);
            // Without its cluster, a resource is released and its data stays.
            plan_child(opened.as_ref(), &mut plan, is_destructive && resource.is_some());
            plans.push(plan);
        }
    }
    plans
}

fn with_finalizer(plan: &Plan, is_wanted: bool) -> Action {
    let others = plan.resource.list("/metadata/finalizers").iter().filter(|name| *name != FINALIZER).cloned();
    let mut changed = plan.resource.0.clone();
    changed["metadata"]["finalizers"] = others.chain(is_wanted.then(|| Value::from(FINALIZER))).collect();
    Action::Replace(plan.kind, changed)
}

fn plan_child(cluster: Option<&(Context<'_>, Stage)>, plan: &mut Plan, needs_finalizer: bool) {
    let has_finalizer = plan.resource.list("/metadata/finalizers").iter().any(|name| name == FINALIZER);
    let is_deleting = plan.resource.is_deleting();
    if is_deleting {
        plan.wait("Deleting", "the resource is being deleted");
        if !has_finalizer {
            return;
        }
    }
    if has_finalizer != needs_finalizer {
        plan.wait("Pending", "applying the deletion policy");
        return plan.add([with_finalizer(plan, needs_finalizer)]);
    }
    let available =
        cluster.and_then(|(context, stage)| Some((context, context.observed.storage.as_ref().ok()?, *stage)));
    let Some((context, storage, stage)) = available else {
        let name = plan.resource.text("/spec/cluster");
        return plan.wait("WaitingForCluster", format!("IkaCluster {name} does not exist or has no quorum"));
    };
    if is_deleting {
        let actions = match plan.kind {
            Kind::IkaPool => Some(pools::deletion(storage, plan.resource.name())),
            Kind::IkaFileSystem => Some(file_systems::deletion(storage, plan.resource.name())),
            Kind::IkaBucket => buckets::deletion(context, plan),
            _ => Some(Vec::new()),
        };
        if let Some(mut actions) = actions {
            actions.push(with_finalizer(plan, false));
            plan.announce("DataDeleted", "deleted the data, as deletionPolicy says".to_owned(), actions);
        }
        return;
    }
    match plan.kind {
        Kind::IkaPool => pools::plan(context, storage, plan),
        Kind::IkaFileSystem => file_systems::plan(context, storage, plan, stage),
        Kind::IkaObjectStore => object_stores::plan(context, storage, plan, stage),
        _ => buckets::plan(context, plan),
    }
}

/// Parses the spec of the plan's resource. An invalid spec is reported in the plan.
pub(crate) fn parse_spec<T: DeserializeOwned>(plan: &mut Plan) -> Option<T> {
    let parsed = T::deserialize(&plan.resource.0["spec"]);
    parsed.map_err(|error| plan.wait("InvalidSpec", format!("invalid spec: {error}; are the CRDs up to date?"))).ok()
}
