//! Fits the pools that were created before the first host's OSDs, for example by a script that polls `ika s3 env`.
//!
//! Such a pool has three replicas on different hosts, and would never become active. It gets what a later pool gets.

use std::sync::Arc;

use map::Pool;
use protection::{FULL_SIZE, Goal};
use records::MANAGED_CLUSTER;
use types::{PoolId, Release, Result};

use super::{domains::assign, is_default_size_reduced};
use crate::{
    model::{draft::Draft, entry::LogLevel, hierarchy::contains_osd},
    planning::{
        failure_domain::{Domain, Wish, of_new_pool},
        pools,
        protection::Record,
        view::View,
    },
};

/// Acts only if the draft boots an OSD for the first time, and all OSDs are on one managed host.
pub(super) fn fit_pools(view: &View<'_>, draft: &mut Draft) -> Result<()> {
    let (base, map) = (Arc::clone(draft.base()), draft.map());
    if Arc::ptr_eq(&base.crush, &map.crush)
        || !map.daemons_support(Release::SEVENTH)
        || !view.state.keys().contains_key(MANAGED_CLUSTER.pattern)
    {
        return Ok(());
    }
    let Some((_, new)) = map.up_osds().find(|(osd, _)| !base.is_up(*osd) && !contains_osd(&base.crush, *osd)) else {
        return Ok(());
    };
    let record = Record::of(view.state)?;
    if map.osds.values().any(|osd| !osd.host.is_empty() && osd.host != new.host) || record.goal >= Goal::Host {
        return Ok(());
    }
    let has_default_rule = |pool: &&Arc<Pool>| {
        map.crush.rule_name(pool.crush_rule) == Some(Domain::Host.rule_name()) && Wish::of(&pool.options).is_none()
    };
    let early: Vec<Arc<Pool>> = map.pools.values().filter(has_default_rule).cloned().collect();
    if is_default_size_reduced(view) && !base.osds.keys().any(|osd| contains_osd(&base.crush, *osd)) {
        let size = view.settings.pool_default_size();
        for pool in early.iter().filter(|pool| pool.size == FULL_SIZE && pools::check_size_may_change(pool).is_ok()) {
            draft
                .log(LogLevel::Info, format!("pool '{}' was created before the OSDs, and gets size {size}", pool.name));
            pools::resize(view, draft, Pool::clone(pool), size)?;
        }
    }
    let lacks_hosts = |id: &PoolId| of_new_pool(draft.map(), draft.map().pools[id].size) == Domain::Osd;
    let lacking: Vec<PoolId> = early.iter().map(|pool| pool.id).filter(lacks_hosts).collect();
    for name in assign(draft, lacking, Domain::Osd)? {
        draft.log(LogLevel::Info, format!("pool '{name}' places its replicas on different OSDs of the only host"));
    }
    Ok(())
}
