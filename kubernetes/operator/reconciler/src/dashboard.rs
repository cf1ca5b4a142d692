//! The managers, the Service that follows the active one, and the first user of the dashboard.

use serde_json::json;

use crate::{
    Action, Kind, Plan, Storage,
    context::{Context, Stage},
    object::secret_data,
    pods::{self, DATA_PATH, Stateless, WORKLOAD_LABEL},
    record::hex,
};

const PORT: u16 = 8080;
const ACTIVE_LABEL: &str = "ika.io/active";
const USER: &str = "admin";

/// Returns whether all managers are up to date and one is active.
pub(crate) fn plan(context: &Context<'_>, storage: &Storage, plan: &mut Plan, stage: Stage) -> bool {
    let (name, managers) = (&format!("{}-mgr", context.name()), &storage.status.mgrmap);
    for pod in context.observed.all(Kind::Pod).filter(|pod| pod.label(WORKLOAD_LABEL) == name) {
        let is_active = (managers.active_name.as_deref() == Some(pod.name())).to_string();
        if pod.label(ACTIVE_LABEL) != is_active {
            let mut changed = Kind::Pod.typed(pod.0.clone());
            changed["metadata"]["labels"][ACTIVE_LABEL] = is_active.into();
            plan.add([Action::Replace(Kind::Pod, changed)]);
        }
    }
    let mut active = pods::service(context, "mgr", name, ("http", PORT));
    active["spec"]["selector"][ACTIVE_LABEL] = "true".into();
    plan.add(context.ensure(plan, Kind::Service, name, active));
    // A standby also reports a lost quorum.
    let all = pods::service(context, "mgr", name, ("metrics", PORT));
    plan.add(context.ensure(plan, Kind::Service, &format!("{name}-metrics"), all));
    if storage.dashboard_users.is_empty() {
        plan_user(context, plan);
    }
    let daemon = Stateless {
        name,
        role: "mgr",
        spec: &context.spec.managers,
        arguments: &["--listen", "$(POD_IP)", "--data", DATA_PATH, "--dashboard-port", &PORT.to_string()],
        variables: &[("IKA_DASHBOARD_LISTEN", context.http_address())],
        http: Some((PORT, "/metrics")),
    };
    pods::plan_stateless(context, storage, plan, &daemon, stage) && managers.available
}

/// The Secret has no owner, because the user outlives the `IkaCluster`.
fn plan_user(context: &Context<'_>, plan: &mut Plan) {
    let name = format!("{}-dashboard", context.name());
    match context.observed.get(Kind::Secret, &name).map(|secret| secret.secret_text("password")) {
        Some(Some(password)) => {
            let words = ["dashboard", "user", "create", USER, "--role", "admin", "--stdin"];
            plan.add([Action::RunWithInput(words.map(str::to_owned).into(), password)]);
        }
        Some(None) => plan.wait("InvalidSecret", format!("Secret {name} has no password; delete it")),
        None => {
            let data = secret_data([("username", USER.to_owned()), ("password", hex(&context.observed.random[0]))]);
            plan.add([Action::Create(Kind::Secret, context.object(Kind::Secret, &name, json!({ "data": data })))]);
        }
    }
}
