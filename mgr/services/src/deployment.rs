//! What the dashboard adapts its pages to: whether the cluster is a single server, its services, and the caller's S3 user.

use client::{Result, records::ROOT_USER};
use local::hosts::{self, HostRole};
use mgr::api::{Access::View, Call, Endpoint, Reply, Verb::Get};
use s3::Administration;
use serde_json::json;

use crate::{
    api::{data, function},
    hosts::error_of,
};

/// The S3 user that `ika server` creates.
const ROOT_S3_USER: &str = "root";

pub(crate) const ENDPOINTS: &[Endpoint] = &[Endpoint::new(
    (Get, "/deployment"),
    &[],
    View,
    "Show whether the cluster is a single server, and which services it has",
    function!(show),
)];

/// The S3 user that stands for a dashboard user: the one with the same name, or else the root user of a server.
pub(crate) async fn s3_user_of(call: &Call) -> Result<Option<String>> {
    let Some(s3) = Administration::open_existing(call.cluster.clone()).await? else { return Ok(None) };
    let root_name = call.cluster.record(ROOT_USER).text().await?;
    let users = s3.users().list().await?;
    let existing = |name: &str| users.iter().any(|user| user.name == name).then(|| name.to_owned());
    let namesake = existing(&call.account.name).filter(|name| root_name.as_ref() != Some(name));
    Ok(namesake.or_else(|| root_name.and_then(|_| existing(ROOT_S3_USER))))
}

/// Reads no pool, so that the dashboard opens while the OSDs are down.
async fn show(call: Call) -> Result<Reply> {
    let hosts = hosts::list_hosts(&call.cluster).await.map_err(error_of)?;
    let is_server = hosts.len() == 1 && call.cluster.record(ROOT_USER).text().await?.is_some();
    let map = call.cluster.map();
    let has_pool = |application: &str| map.pools.values().any(|pool| pool.applications.contains_key(application));
    let has_role = |role: HostRole| hosts.iter().any(|host| host.assignment.roles.contains(&role));
    data(json!({
        "is_server": is_server,
        "has_s3": has_role(HostRole::S3) || map.pools.values().any(|pool| pool.name.starts_with(".s3.")),
        "has_images": has_role(HostRole::Nbd) || has_pool("rbd"),
        "has_file_systems": has_role(HostRole::Mds) || has_pool("cephfs"),
    }))
}
