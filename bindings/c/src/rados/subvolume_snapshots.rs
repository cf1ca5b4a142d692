//! The commands `fs subvolume snapshot …`. Ceph's manager serves them; here the client sends them to the volume's MDS.

use client::{Cluster, CommandReply, Error, ErrorKind, Result, mds::subvolume_name};
use filesystem::VolumeAdmin;
use serde_json::{Value, json};

use super::command_json::Request;

const PREFIX: &str = "fs subvolume snapshot ";

/// The verbs with the arguments that they take besides `vol_name`, `sub_name` and `group_name`.
const VERBS: [(&str, &[&str]); 4] =
    [("create", &["snap_name"]), ("info", &["snap_name"]), ("ls", &[]), ("rm", &["snap_name", "force"])];

/// `None` if the request is another command.
pub(super) async fn execute(cluster: &Cluster, request: &Request) -> Option<Result<CommandReply>> {
    let (verb, names) = VERBS.into_iter().find(|(verb, _)| request.prefix.strip_prefix(PREFIX) == Some(verb))?;
    let is_known = |name: &str| matches!(name, "vol_name" | "sub_name" | "group_name") || names.contains(&name);
    if let Some(name) = request.arguments.keys().find(|name| !is_known(name)) {
        return Some(Err(Error::invalid(format!("`{}` has no argument `{name}`", request.prefix))));
    }
    let output = |value: Option<Value>| value.map(|value| value.to_string().into()).unwrap_or_default();
    Some(
        run(cluster, verb, request)
            .await
            .map(|value| CommandReply { output: output(value), ..CommandReply::default() }),
    )
}

async fn run(cluster: &Cluster, verb: &str, request: &Request) -> Result<Option<Value>> {
    let given = |name: &str| request.arguments.get(name).map(String::as_str);
    let needed = |name: &str| given(name).ok_or_else(|| Error::invalid(format!("missing argument `{name}`")));
    let (file_system, subvolume) = (needed("vol_name")?, subvolume_name(given("group_name"), needed("sub_name")?));
    let name = if verb == "ls" { "" } else { needed("snap_name")? };
    let admin = VolumeAdmin::open(cluster, file_system, Some(&subvolume)).await?;
    let work = async {
        let changed = match verb {
            "create" => admin.create_snapshot(name).await.map(drop),
            "rm" => admin.remove_snapshot(name).await,
            "ls" => return Ok(Some(admin.snapshots().await?.iter().map(|it| json!({ "name": it.name })).collect())),
            _ => {
                let found = admin.snapshots().await?.into_iter().find(|snapshot| snapshot.name == name);
                let found = found.ok_or_else(|| Error::not_found(format!("snapshot `{name}` does not exist")))?;
                let created_at = cli_text::figures::time(found.created.milliseconds());
                return Ok(Some(json!({ "created_at": created_at, "has_pending_clones": "no" })));
            }
        };
        match changed {
            Err(error) if error.kind == ErrorKind::NotFound && given("force") == Some("true") => Ok(None),
            Err(error) => Err(error),
            // Without the report, the change is durable all the same, and only a removal may be refused for a while.
            Ok(()) => {
                admin.await_report(cluster, file_system, &subvolume).await;
                Ok(None)
            }
        }
    };
    let outcome = work.await;
    admin.close().await;
    outcome
}
