//! The worker for backups, snapshot schedules, mirrors and migrations.

use serde_json::Value;

use crate::{
    Plan, Storage,
    context::{Context, Stage},
    pods::{self, Stateless},
    spec::DaemonSpec,
};

pub(crate) const ROLE: &str = "job";
/// The first job creates this pool.
const JOBS_POOL: &str = ".jobs";

/// Plans one worker on the managers' nodes, once the cluster has had a job.
pub(crate) fn plan(context: &Context<'_>, storage: &Storage, plan: &mut Plan, stage: Stage) {
    if !storage.map.pools.iter().any(|pool| pool.pool_name == JOBS_POOL) {
        return;
    }
    let name = &format!("{}-{ROLE}", context.name());
    let node_selector = context.spec.managers.node_selector.clone();
    let spec = &DaemonSpec { count: 1, node_selector, resources: Value::Null };
    let worker = Stateless { name, role: ROLE, spec, arguments: &[], variables: &[], http: None };
    pods::plan_stateless(context, storage, plan, &worker, stage);
}
