//! The keys of daemons. Only monitors get the cluster key (decision 0391).
//!
//! Each workload is enrolled like a managed host, and has a Secret with its keys. The host's key prepares an OSD or
//! enrolls a pod, and only the init container sees it.

use replies::auth::Entity;
use serde_json::{Value, json};

use crate::{Action, CONFIG_FILE, Kind, Plan, Storage, context::Context, job_worker, object::secret_data, pods};

/// Where the init container leaves the key of a daemon that is named after its pod.
const POD_KEYRING: &str = "/run/keyring";
/// `ika` warns of a keyring that all users can read.
const KEY_MODE: u32 = 0o440;

/// A Secret with keyrings, and a configuration file that names the first entity.
pub(crate) fn secret(context: &Context<'_>, entities: &[&Entity], more: &str) -> Value {
    let config = format!("{}name = {}\n{more}", context.record.client_config(), json!(entities[0].entity));
    let files: Vec<String> = entities.iter().map(|known| format!("{}.keyring", known.entity)).collect();
    let keyrings = entities.iter().map(|known| format!("[{}]\n\tkey = {}\n", known.entity, known.key));
    json!({ "data": secret_data(files.iter().map(String::as_str).zip(keyrings).chain([(CONFIG_FILE, config)])) })
}

fn secret_name(host: &str) -> String {
    format!("{host}-keys")
}

fn host_entity(host: &str) -> String {
    format!("client.host.{host}")
}

/// A job worker needs an administrator's rights, which no enrolled key has.
fn creation(role: &str, entity: &str, host: &str) -> Action {
    if role != job_worker::ROLE {
        return Action::run(&["auth", "enroll", entity, host]);
    }
    let all = "allow *";
    Action::run(&["auth", "get-or-create", entity, "mon", all, "mgr", all, "osd", all, "mds", all])
}

/// Plans a workload's keys, and gives them to its pod in place of the cluster key. Returns whether the keys exist.
pub(crate) fn provide(
    context: &Context<'_>,
    storage: &Storage,
    plan: &mut Plan,
    host: &str,
    osd: Option<u32>,
    pod: &mut Value,
) -> bool {
    let role = pod["containers"][0]["name"].as_str().unwrap_or_default().to_owned();
    let (setup, own) = match role.as_str() {
        // The pods of managers also run the commands of `kubectl exec`.
        "mgr" => (None, Some("client.admin".to_owned())),
        "s3" => (None, Some(format!("client.s3.{host}"))),
        job_worker::ROLE => (None, Some(format!("client.job.{host}"))),
        _ => (Some(host_entity(host)), osd.map(|id| format!("osd.{id}"))),
    };
    let names = || setup.iter().chain(&own);
    let Some(entities) = names().map(|name| storage.entity(name)).collect::<Option<Vec<_>>>() else {
        plan.add(names().map(|name| creation(&role, name, host)));
        return false;
    };
    let name = secret_name(host);
    plan.add(context.ensure(plan, Kind::Secret, &name, secret(context, &entities, "sockets = \"/run/ika\"\n")));
    if ["mgr", "mds"].contains(&role.as_str()) {
        let entity = format!("{role}.$(POD_NAME)");
        pods::run_first(pod, &["ika"], &["auth", "enroll", &entity, host, "-o", POD_KEYRING]);
        pods::push(&mut pod["containers"][0]["args"], format!("--keyring={POD_KEYRING}").into());
        remove_former_pods(context, storage, plan, &role, host);
    }
    let files = own.iter().map(|name| format!("{name}.keyring")).chain([CONFIG_FILE.to_owned()]);
    let items: Value = files.map(|file| json!({ "key": file, "path": file })).collect();
    pod["volumes"][pods::CONFIG_VOLUME]["secret"] =
        json!({ "secretName": name, "items": items, "defaultMode": KEY_MODE });
    if pod["securityContext"]["runAsUser"] != 0 {
        pod["securityContext"]["fsGroup"] = pod["securityContext"]["runAsGroup"].clone();
    }
    if setup.is_some() {
        pods::push(
            &mut pod["volumes"],
            json!({ "name": "setup", "secret": { "secretName": name, "defaultMode": KEY_MODE } }),
        );
        pod["initContainers"][0]["volumeMounts"][pods::CONFIG_VOLUME]["name"] = "setup".into();
    }
    context.observed.get(Kind::Secret, &name).is_some()
}

/// Pods are listed after keys, so the key of a new pod is never taken for that of a former one.
fn remove_former_pods(context: &Context<'_>, storage: &Storage, plan: &mut Plan, role: &str, workload: &str) {
    let prefix = format!("{role}.{workload}-");
    let is_former = |known: &&Entity| {
        known.entity.starts_with(&prefix) && context.observed.get(Kind::Pod, &known.entity[role.len() + 1..]).is_none()
    };
    plan.add(storage.auth.auth_dump.iter().filter(is_former).map(|known| Action::run(&["auth", "rm", &known.entity])));
}

/// Removes what a purge leaves of an OSD's keys.
pub(crate) fn removal(context: &Context<'_>, storage: &Storage, host: &str) -> impl Iterator<Item = Action> + use<> {
    let entity = storage.entity(&host_entity(host)).map(|known| Action::run(&["auth", "rm", &known.entity]));
    let secret = context.observed.get(Kind::Secret, &secret_name(host));
    entity.into_iter().chain(secret.map(|secret| Action::delete(Kind::Secret, secret)))
}
