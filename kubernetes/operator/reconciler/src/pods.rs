//! The pods of the daemons, and the workloads that run them.
//!
//! A monitor or an OSD is a StatefulSet of one pod with the update strategy `OnDelete`: Kubernetes never runs two
//! copies, and only the operator decides when a change restarts the pod. Other daemons are Deployments.
//!
//! A pod may run an earlier image than the operator. A new setting is therefore a variable, which that image ignores.
//!
//! A daemon has a system priority class, and is restarted after 16 minutes without a reply. By default it requests 0.1
//! CPU and 256 MiB, plus an OSD's cache.
//!
//! Monitors and OSDs run as root without capabilities, except that an OSD on a node's device is privileged.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::{
    Action, CLUSTER_LABEL, CONFIG_FILE, Kind, Object, Plan, Storage,
    context::{Context, Stage},
    job_worker, keys,
    object::digest,
    secret_name,
    spec::{DaemonSpec, RemoteAccess},
};

pub(crate) const ROLE_LABEL: &str = "ika.io/role";
pub(crate) const ID_LABEL: &str = "ika.io/id";
pub(crate) const WORKLOAD_LABEL: &str = "ika.io/workload";
/// The digest of the fields of a pod whose change needs a restart.
const REVISION: &str = "ika.io/revision";
/// The digest of the fields that only the scheduler reads.
const PLACEMENT: &str = "ika.io/placement";
/// Where a pod finds its volume `data`.
pub(crate) const DATA_PATH: &str = "/var/lib/ika";
const CONFIG_PATH: &str = "/etc/ika";
/// The position of the volume `config`, and of its mount.
pub(crate) const CONFIG_VOLUME: usize = 1;
/// What a daemon requests unless its spec has resources. An OSD requests its cache on top.
const MEMORY_REQUEST_MIB: u64 = 256;
/// How long a daemon without local state waits for a node that is unreachable. Kubernetes would wait five minutes.
const UNREACHABLE_SECONDS: u32 = 30;
/// Workers run jobs, gateways replicate buckets, and administrators run commands in the pods of managers.
const ROLES_WITH_REMOTES: [&str; 3] = [job_worker::ROLE, "s3", "mgr"];
const UNPRIVILEGED_USER: u32 = 65532;
const HOST_KEY: &str = "kubernetes.io/hostname";
pub(crate) const ZONE_KEY: &str = "topology.kubernetes.io/zone";

/// The spec of an unprivileged pod that runs the daemon of a role, with an empty volume `data`.
pub(crate) fn pod(context: &Context<'_>, role: &str, image: &str, arguments: &[&str], resources: &Value) -> Value {
    let field = |name: &str, path: &str| json!({ "name": name, "valueFrom": { "fieldRef": { "fieldPath": path } } });
    let memory = MEMORY_REQUEST_MIB + if role == "osd" { context.spec.osds.memory_mib() } else { 0 };
    let requests = json!({ "requests": { "cpu": "100m", "memory": format!("{memory}Mi") } });
    let resources = if resources.is_null() { &requests } else { resources };
    let priority = if ["mon", "osd"].contains(&role) { "system-node-critical" } else { "system-cluster-critical" };
    let verb = if role == job_worker::ROLE { "worker" } else { "run" };
    json!({
        "automountServiceAccountToken": false,
        "enableServiceLinks": false,
        "hostNetwork": context.spec.host_network,
        "imagePullSecrets": context.spec.image_pull_secrets,
        "priorityClassName": context.spec.priority_class_name.as_deref().unwrap_or(priority),
        "tolerations": context.spec.tolerations,
        "terminationGracePeriodSeconds": 60,
        "securityContext": {
            "runAsUser": UNPRIVILEGED_USER,
            "runAsGroup": UNPRIVILEGED_USER,
            "seccompProfile": { "type": "RuntimeDefault" },
        },
        "containers": [{
            "name": role,
            "image": image,
            "command": ["ika", role, verb],
            "args": arguments,
            "env": [
                { "name": "IKA_CONFIG", "value": format!("{CONFIG_PATH}/{CONFIG_FILE}") },
                field("POD_NAME", "metadata.name"),
                field("POD_IP", "status.podIP"),
                field("NODE_NAME", "spec.nodeName"),
            ],
            "resources": resources,
            "terminationMessagePolicy": "FallbackToLogsOnError",
            "securityContext": {
                "allowPrivilegeEscalation": false,
                "capabilities": { "drop": ["ALL"] },
                "readOnlyRootFilesystem": true,
            },
            "volumeMounts": [
                { "name": "data", "mountPath": DATA_PATH },
                { "name": "config", "mountPath": CONFIG_PATH, "readOnly": true },
                { "name": "run", "mountPath": "/run" },
            ],
        }],
        "volumes": [
            { "name": "data", "emptyDir": {} },
            { "name": "config", "secret": { "secretName": secret_name(context.name()) } },
            { "name": "run", "emptyDir": {} },
        ],
    })
}

pub(crate) fn push(list: &mut Value, item: Value) {
    match list {
        Value::Array(items) => items.push(item),
        _ => *list = json!([item]),
    }
}

/// Adds a volume, and mounts it in the pod's first container.
pub(crate) fn mount(pod: &mut Value, name: &str, mut volume: Value, path: &str) {
    volume["name"] = name.into();
    push(&mut pod["volumes"], volume);
    push(&mut pod["containers"][0]["volumeMounts"], json!({ "name": name, "mountPath": path }));
}

pub(crate) fn set_variable(container: &mut Value, name: &str, value: &str) {
    push(&mut container["env"], json!({ "name": name, "value": value }));
}

/// Replaces the volume `data` with a durable one.
pub(crate) fn make_stateful(pod: &mut Value, mut volume: Value) {
    if volume["hostPath"].is_object() {
        // SELinux denies ordinary containers the directories of the host.
        pod["securityContext"]["seLinuxOptions"] = json!({ "type": "spc_t" });
    }
    volume["name"] = "data".into();
    pod["volumes"][0] = volume;
    // Host directories and devices belong to root.
    pod["securityContext"]["runAsUser"] = 0.into();
    pod["securityContext"]["runAsGroup"] = 0.into();
}

/// Runs a command before the daemon, in a copy of its container.
pub(crate) fn run_first(pod: &mut Value, command: &[&str], arguments: &[&str]) {
    let mut prepare = pod["containers"][0].clone();
    prepare["name"] = "prepare".into();
    prepare["command"] = json!(command);
    prepare["args"] = json!(arguments);
    pod["initContainers"] = json!([prepare]);
}

/// Restarts a daemon whose admin socket has not replied for 16 minutes. The reply does not depend on the cluster. The
/// limits are long because an overloaded node is slow to start the probe, and a restart does not help there.
pub(crate) fn add_liveness_probe(pod: &mut Value, daemon: &str) {
    pod["containers"][0]["livenessProbe"] = json!({
        "exec": { "command": ["/bin/sh", "-c", format!("exec ika daemon {daemon} version")] },
        "periodSeconds": 120,
        "timeoutSeconds": 60,
        "failureThreshold": 8,
    });
}

/// A Service for the pods of a workload, with the name and number of its port.
pub(crate) fn service(context: &Context<'_>, role: &str, workload: &str, (name, port): (&str, u16)) -> Value {
    let (labels, ports) = (pod_labels(context, role, workload), json!([{ "name": name, "port": port }]));
    json!({ "metadata": { "labels": labels }, "spec": { "selector": labels, "ports": ports } })
}

/// A disruption budget.
pub(crate) fn budget(selector: &Value, unavailable: u8) -> Value {
    let spec =
        json!({ "selector": selector, "maxUnavailable": unavailable, "unhealthyPodEvictionPolicy": "AlwaysAllow" });
    json!({ "spec": spec })
}

/// A daemon's directory on its node.
pub(crate) fn host_directory(context: &Context<'_>, name: &str) -> Value {
    let path = format!("{}/{}/{name}", context.spec.data_dir_host_path.trim_end_matches('/'), context.record.fsid);
    json!({ "hostPath": { "path": path, "type": "DirectoryOrCreate" } })
}

/// The scheduling fields of a pod that must run on this node.
pub(crate) fn on_node(node: &str) -> Value {
    let term = json!({ "matchFields": [{ "key": "metadata.name", "operator": "In", "values": [node] }] });
    let required = json!({ "nodeSelectorTerms": [term] });
    json!({ "affinity": { "nodeAffinity": { "requiredDuringSchedulingIgnoredDuringExecution": required } } })
}

/// The scheduling fields that spread the pods with these labels over hosts and zones. This is only a preference:
/// local volumes may exist only on nodes that already have more such pods than others.
pub(crate) fn spread(labels: &Value, node_selector: &BTreeMap<String, String>) -> Value {
    let constraints = [HOST_KEY, ZONE_KEY].map(|key| {
        json!({
            "maxSkew": 1,
            "topologyKey": key,
            "whenUnsatisfiable": "ScheduleAnyway",
            "nodeTaintsPolicy": "Honor",
            "labelSelector": { "matchLabels": labels },
        })
    });
    json!({ "nodeSelector": node_selector, "topologySpreadConstraints": constraints })
}

fn place(pod: &mut Value, placement: &Value) {
    for (field, value) in placement.as_object().into_iter().flatten() {
        pod[field] = value.clone();
    }
}

pub(crate) fn role_labels(context: &Context<'_>, role: &str) -> Value {
    json!({ CLUSTER_LABEL: context.name(), ROLE_LABEL: role })
}

fn pod_labels(context: &Context<'_>, role: &str, workload: &str) -> Value {
    let mut labels = role_labels(context, role);
    labels[WORKLOAD_LABEL] = workload.into();
    labels
}

/// The name of the StatefulSet of a monitor or an OSD.
pub(crate) fn set_name(context: &Context<'_>, role: &str, id: &str) -> String {
    format!("{}-{role}-{id}", context.name())
}

/// The state of the pod of a monitor or an OSD.
#[derive(Debug, Clone, Copy)]
pub(crate) enum PodState<'a> {
    /// The pod is missing, terminating or not yet settled, or its StatefulSet is being changed.
    Changing,
    /// The pod must be deleted for its StatefulSet's template to take effect.
    Outdated(&'a Object),
    /// The pod is up to date, and has been ready for a while.
    Settled,
}

/// Plans the StatefulSet of a monitor or an OSD.
pub(crate) fn plan_stateful<'a>(
    context: &Context<'a>,
    plan: &mut Plan,
    (role, id): (&str, &str),
    mut pod: Value,
    placement: &Value,
) -> PodState<'a> {
    let name = set_name(context, role, id);
    add_liveness_probe(&mut pod, &format!("{role}.{id}"));
    let (revision, placed) = (digest(&pod), digest(placement));
    place(&mut pod, placement);
    let mut labels = pod_labels(context, role, &name);
    labels[ID_LABEL] = id.into();
    let metadata = json!({ "labels": labels, "annotations": { REVISION: revision, PLACEMENT: placed } });
    let spec = json!({
        "replicas": 1,
        "podManagementPolicy": "Parallel",
        "updateStrategy": { "type": "OnDelete" },
        "selector": { "matchLabels": labels },
        "template": { "metadata": metadata, "spec": pod },
    });
    let observed = context.observed;
    let change = context.ensure(plan, Kind::StatefulSet, &name, json!({ "spec": spec }));
    let is_applied = change.is_none() && observed.get(Kind::StatefulSet, &name).is_some_and(Object::is_observed);
    plan.add(change);
    let pod = observed.get(Kind::Pod, &format!("{name}-0")).filter(|pod| is_applied && !pod.is_deleting());
    let Some(pod) = pod else { return PodState::Changing };
    if pod.text("/spec/nodeName").is_empty() && pod.annotation(PLACEMENT) != placed {
        plan.add([Action::delete(Kind::Pod, pod)]);
        return PodState::Changing;
    }
    if pod.annotation(REVISION) != revision {
        return PodState::Outdated(pod);
    }
    let since = pod.condition("Ready").and_then(|ready| ready["lastTransitionTime"].as_str());
    let is_settled = pod.is_ready() && since.is_some_and(|since| since <= observed.settled_before.as_str());
    if is_settled { PodState::Settled } else { PodState::Changing }
}

/// A daemon without local state.
pub(crate) struct Stateless<'a> {
    pub name: &'a str,
    pub role: &'a str,
    pub spec: &'a DaemonSpec,
    /// The arguments besides `--id`.
    pub arguments: &'a [&'a str],
    pub variables: &'a [(&'a str, &'a str)],
    /// The HTTP port, and the path of the readiness probe.
    pub http: Option<(u16, &'a str)>,
}

/// Plans a Deployment and its budget. Returns whether all its pods are available and run the wanted image.
pub(crate) fn plan_stateless(
    context: &Context<'_>,
    storage: &Storage,
    plan: &mut Plan,
    daemon: &Stateless<'_>,
    stage: Stage,
) -> bool {
    let &Stateless { name, role, spec, arguments, variables, http } = daemon;
    let image = context.image_for(Kind::Deployment, name, stage);
    let arguments = [&["--id", "$(POD_NAME)"], arguments].concat();
    let mut pod = pod(context, role, image, &arguments, &spec.resources);
    if !keys::provide(context, storage, plan, name, None, &mut pod) {
        plan.wait("WaitingForPods", format!("creating the keys of Deployment {name}"));
        return false;
    }
    variables.iter().for_each(|(name, value)| set_variable(&mut pod["containers"][0], name, value));
    if ROLES_WITH_REMOTES.contains(&role) {
        let RemoteAccess { service_account_name, env } = &context.spec.remote_access;
        env.iter().for_each(|variable| push(&mut pod["containers"][0]["env"], variable.clone()));
        if let Some(account) = service_account_name {
            pod["serviceAccountName"] = account.as_str().into();
        }
    }
    if role == job_worker::ROLE {
        // Backups keep their cache and their index there, and the root file system is read-only.
        mount(&mut pod, "scratch", json!({ "emptyDir": {} }), "/var/tmp");
    }
    add_liveness_probe(&mut pod, &format!("{role}.$POD_NAME"));
    let mut unreachable =
        json!({ "key": "node.kubernetes.io/unreachable", "operator": "Exists", "effect": "NoExecute" });
    unreachable["tolerationSeconds"] = UNREACHABLE_SECONDS.into();
    push(&mut pod["tolerations"], unreachable);
    let labels = pod_labels(context, role, name);
    place(&mut pod, &spread(&labels, &spec.node_selector));
    if let Some((port, path)) = http {
        let container = &mut pod["containers"][0];
        container["ports"] = json!([{ "name": "http", "containerPort": port }]);
        container["readinessProbe"] = json!({ "httpGet": { "path": path, "port": port }, "timeoutSeconds": 5 });
    }
    plan.add(context.ensure(plan, Kind::PodDisruptionBudget, name, budget(&json!({ "matchLabels": labels }), 1)));
    // On the host's network, a new pod may need the port of the pod that it replaces.
    let surge = u8::from(!context.spec.host_network);
    let deployment = json!({ "spec": {
        "replicas": spec.count,
        "minReadySeconds": 5,
        "strategy": { "rollingUpdate": { "maxSurge": surge, "maxUnavailable": 1 - surge } },
        "selector": { "matchLabels": labels },
        "template": { "metadata": { "labels": labels }, "spec": pod },
    } });
    let change = context.ensure(plan, Kind::Deployment, name, deployment);
    let is_complete = |deployment: &Object| {
        let counts = ["replicas", "updatedReplicas", "availableReplicas"];
        deployment.is_observed() && counts.iter().all(|count| deployment.0["status"][count] == spec.count)
    };
    let is_complete = change.is_none() && context.observed.get(Kind::Deployment, name).is_some_and(is_complete);
    plan.add(change);
    if image != context.image() {
        plan.wait("Updating", format!("Deployment {name} is updated after the daemons that it depends on"));
    } else if !is_complete {
        plan.wait("WaitingForPods", format!("the pods of Deployment {name} are not all up to date and available"));
    }
    is_complete && image == context.image()
}
