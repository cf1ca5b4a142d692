//! Stores the pools of S3, because buckets outlive their gateways (decision 0341).
//!
//! An operator who starts the gateways by hand can create `.s3.data` beforehand, also as an erasure-coded pool, with
//! the application `rgw`. Lowering the `pg_num` of a pool of S3 ends its growth until `pg_autoscale_mode` is `unset`.

use std::collections::BTreeSet;

use types::{Error, PoolId, Release, Result};

use super::view::View;
use crate::model::{draft::Draft, entry::encode_json, gateways::s3_metadata_pool, state::reserved::S3_POOLS_KEY};

/// The pools that any gateway has announced, as far as they exist.
pub(crate) fn s3_pools(view: &View<'_>) -> Result<BTreeSet<PoolId>> {
    let stored = view.state.keys().get(S3_POOLS_KEY).map(|stored| serde_json::from_slice(stored)).transpose();
    let mut pools: BTreeSet<PoolId> =
        stored.map_err(|error| Error::damaged(format!("cannot read the pools of S3: {error}")))?.unwrap_or_default();
    pools.extend(view.memory.announcements.gateways.values().flat_map(|gateway| &gateway.pools));
    let has_s3 = s3_metadata_pool(view.map).is_some();
    pools.retain(|pool| has_s3 && view.map.pools.contains_key(pool));
    Ok(pools)
}

/// Stores the pools of S3 for later leaders.
pub(crate) fn plan_s3_pools(view: &View<'_>, draft: &mut Draft) -> Result<()> {
    let pools = s3_pools(view)?;
    let value = (!pools.is_empty()).then(|| encode_json(&pools));
    if view.map.daemons_support(Release::FOURTH) && view.state.keys().get(S3_POOLS_KEY) != value.as_ref() {
        draft.set_key(S3_POOLS_KEY.to_owned(), value);
    }
    Ok(())
}
