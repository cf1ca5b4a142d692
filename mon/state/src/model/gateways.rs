//! Which keys count as those of S3 gateways.

use std::sync::Arc;

use auth::{OsdCapabilities, Permissions, Service};
use map::{ClusterMap, Pool};
use types::{EntityName, Error, Result};

use super::state::State;

/// Gateways find these pools by name. The first holds the buckets and users.
pub(crate) const S3_POOLS: [&str; 3] = [".s3.meta", ".s3.index", ".s3.data"];

pub(crate) fn s3_metadata_pool(map: &ClusterMap) -> Option<&Arc<Pool>> {
    map.pools.values().find(|pool| pool.name == S3_POOLS[0])
}

/// Whether the entity can write the buckets and users of S3, and so already controls all of S3.
pub(crate) fn is_gateway(state: &State, entity: &EntityName) -> Result<bool> {
    let Some(pool) = state.map().and_then(|map| s3_metadata_pool(map)) else { return Ok(false) };
    let on_osds: OsdCapabilities = state.capabilities(entity, Service::Osd)?.parse()?;
    Ok(on_osds.in_pool(&pool.name, &pool.applications).may(b"", b"", Permissions::WRITE).is_ok())
}

pub(crate) fn check_gateway(state: &State, entity: &EntityName) -> Result<()> {
    let refusal = || Error::denied(format!("{entity} is not a gateway: it cannot write pool '.s3.meta'"));
    is_gateway(state, entity)?.then_some(()).ok_or_else(refusal)
}

/// Whether an entity is the own key of one gateway. Such a gateway polls the manager for `ika tell`.
pub(crate) fn is_gateway_daemon(state: &State, entity: &EntityName) -> Result<bool> {
    Ok(entity.id.starts_with("s3.") && is_gateway(state, entity)?)
}
