//! What differs when an erasure-coded pool is created, changed or removed.

use std::sync::Arc;

use crush::{CrushMap, Step};
use map::{Change, ClusterMap, Pool};
use types::{Error, Result};

use super::{Arguments, Draft, pool::rule_by_name, table::CONFIRM};
use crate::{
    model::{availability, draft::preview},
    planning::{
        erasure_profiles::{self, Profile},
        failure_domain,
        pools::own_rule_names,
    },
};

/// Ceph's switches for features that every erasure-coded pool has here.
pub(super) const ALWAYS_ON: [&str; 2] = ["allow_ec_overwrites", "allow_ec_optimizations"];
pub(super) const PROFILE: &str = "erasure_code_profile";

/// Gives a new pool the code of its profile and a rule.
pub(super) fn prepare(draft: &mut Draft, pool: Pool, arguments: &Arguments) -> Result<Pool> {
    erasure_profiles::check_gate(draft.map())?;
    let name = arguments.text_if(PROFILE).unwrap_or(erasure_profiles::DEFAULT);
    let profile = Profile::by_name(draft.map(), name)?;
    let mut pool = pool.with_erasure(profile.layout()?, name);
    if let Some(size) = arguments.small_integer_if("size").filter(|size| *size != pool.size) {
        return Err(Error::invalid(format!(
            "invalid size `{size}`: expected k+m of profile `{name}`, which is {}",
            pool.size
        )));
    }
    pool.crush_rule = match arguments.text_if("rule") {
        Some(rule) => positional_rule(draft.map(), rule)?,
        None => {
            provide_rule(draft, &profile, &pool).map_err(|error| error.context(format!("place profile `{name}`")))?
        }
    };
    // From now on the built-in default must not follow the number of hosts.
    erasure_profiles::store(draft, name, Some(profile))?;
    Ok(pool)
}

/// Refuses a pool, just added to `map`, whose rule cannot place every shard. Returns the notes for the operator.
pub(super) fn review(map: &ClusterMap, pool: &Pool, arguments: &Arguments) -> Result<String> {
    let (k, m) = (pool.data_shards(), pool.size - pool.data_shards());
    if let Some(cause) = availability::shortage(&*preview(map)?, pool, pool.size, [])
        && !arguments.is_confirmed(CONFIRM.name)
    {
        return Err(Error::invalid(format!(
            "the cluster cannot place the {} shards of a {k}+{m} pool: {cause}; add OSDs, or use a profile with a \
             smaller k+m or crush-failure-domain",
            pool.size
        )));
    }
    let domain = failure_domain::of_rule(map, pool).unwrap_or_default();
    let mut notes = format!(" with erasure code {k}+{m} and failure domain {domain}");
    if m == 1 {
        notes += &format!(
            "; with m=1, writes stop while any one shard is unavailable, unless you lower min_size to {k} and accept \
             writes without redundancy"
        );
    }
    Ok(notes)
}

fn provide_rule(draft: &mut Draft, profile: &Profile, pool: &Pool) -> Result<u32> {
    let mut crush = CrushMap::clone(&draft.map().crush);
    let [name, fallback] = own_rule_names(pool);
    let mut create =
        |name| profile.create_rule(&mut crush, name, crate::model::hierarchy::new_msr_version(draft.map()));
    let rule = create(&name).or_else(|_| create(&fallback))?;
    draft.change(Change::Crush(Arc::new(crush)))?;
    Ok(rule)
}

/// A rule by name, if it keeps each OSD at its position when another one fails.
pub(super) fn positional_rule(map: &ClusterMap, name: &str) -> Result<u32> {
    let id = rule_by_name(map, name)?;
    let mut steps = map.crush.rule(id).into_iter().flat_map(|rule| &rule.steps);
    if steps.any(|step| matches!(step, Step::ChooseFirstN { .. } | Step::ChooseLeafFirstN { .. })) {
        return Err(Error::invalid(format!(
            "CRUSH rule `{name}` uses `firstn`, but an erasure-coded pool needs `indep`; create a rule with \
             `osd crush rule create-erasure`"
        )));
    }
    Ok(id)
}

/// The refusal of a setting that is fixed in an erasure-coded pool.
pub(super) fn fixed(pool: &Pool, setting: &str) -> Error {
    let remedy = match setting {
        failure_domain::OPTION => "create a rule with `osd crush rule create-erasure` and set crush_rule",
        _ if ALWAYS_ON.contains(&setting) => "it is always true",
        _ => "the code is fixed at creation",
    };
    Error::invalid(format!("cannot change {setting} of erasure-coded pool '{}': {remedy}", pool.name))
}
