//! The keys of a pool's snapshot times and snapshot owners, which are removed with the pool.

use std::collections::BTreeSet;

use bytes::Bytes;
use types::PoolId;

use super::view::View;
use crate::model::{draft::Draft, state::State};

pub(crate) fn times_key(pool: PoolId) -> String {
    format!("monitors/snapshot-times/{pool}")
}

pub(super) fn forget_times(view: &View<'_>, draft: &mut Draft, pool: PoolId) {
    if draft.key(view.state, &times_key(pool)).is_some() {
        draft.set_key(times_key(pool), None);
    }
}

const PREFIX: &str = "monitors/snapshot-owners/";

pub(crate) fn pool_prefix(pool: PoolId) -> String {
    format!("{PREFIX}{pool}/")
}

pub(crate) fn stored_in(state: &State, pool: PoolId) -> impl Iterator<Item = (&String, &Bytes)> {
    let prefix = pool_prefix(pool);
    state.keys().range(prefix.clone()..).take_while(move |(key, _)| key.starts_with(&prefix))
}

pub(crate) fn forget_owners(view: &View<'_>, draft: &mut Draft, pool: PoolId) {
    let planned = draft.planned_keys().keys().filter(|key| key.starts_with(&pool_prefix(pool)));
    let keys: BTreeSet<String> = stored_in(view.state, pool).map(|(key, _)| key).chain(planned).cloned().collect();
    keys.into_iter().for_each(|key| draft.set_key(key, None));
}
