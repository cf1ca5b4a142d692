//! Pools: those of an `IkaPool`, and those that file systems and object stores need.

use crate::{
    Action, Plan, Storage,
    context::Context,
    reconcile::parse_spec,
    spec::{ErasureCode, Layout, PoolSpec},
};

/// The initial number of placement groups of a pool for metadata. The autoscaler raises it as the pool grows.
pub(crate) const METADATA_PGS: Option<u32> = Some(8);

/// A pool that should exist.
pub(crate) struct Wanted<'a> {
    pub name: &'a str,
    pub layout: &'a Layout,
    pub application: &'a str,
    /// The initial number of placement groups, if it is not the cluster's default.
    pub pg_num: Option<u32>,
}

pub(crate) fn plan(context: &Context<'_>, storage: &Storage, plan: &mut Plan) {
    let Some(PoolSpec { layout, application }) = parse_spec(plan) else { return };
    let name = plan.resource.name().to_owned();
    plan_pool(
        context,
        storage,
        plan,
        &Wanted { name: &name, layout: &layout, application: &application, pg_num: None },
    );
}

/// The monitors refuse this while `mon_allow_pool_delete` is false.
pub(crate) fn deletion(storage: &Storage, name: &str) -> Vec<Action> {
    let remove = Action::run(&["osd", "pool", "rm", name, name, "--yes-i-really-really-mean-it"]);
    let check = Action::require_no_volumes(&["image", "ls", name]);
    if storage.pool(name).is_some() { vec![check, remove] } else { Vec::new() }
}

/// Creates a pool or changes its settings. Returns whether the pool exists as wanted.
pub(crate) fn plan_pool(context: &Context<'_>, storage: &Storage, plan: &mut Plan, wanted: &Wanted<'_>) -> bool {
    let &Wanted { name, layout, application, pg_num } = wanted;
    let domain = layout.failure_domain.as_deref().unwrap_or(&context.spec.failure_domain);
    let class = layout.device_class.as_deref();
    let rule = ["ika", domain].into_iter().chain(class).collect::<Vec<_>>().join("-");
    let rule_id = storage.rules.iter().find(|known| known.rule_name.as_ref() == Some(&rule)).map(|known| known.rule_id);
    let create_rule = ["osd", "crush", "rule", "create-replicated", &rule, "default", domain];
    let create_rule = rule_id.is_none().then(|| Action::run(&[&create_rule[..], class.as_slice()].concat()));
    let Some(pool) = storage.pool(name) else {
        if !storage.map.osds.iter().any(|osd| osd.is_up()) {
            plan.wait("WaitingForOsds", "no OSD is up");
            return false;
        }
        let mut create = ["osd", "pool", "create", name].map(str::to_owned).to_vec();
        create.extend(pg_num.map(|count| format!("--pg_num={count}")));
        let prepare = if let Some(ErasureCode { k, m }) = layout.erasure_code {
            let profile = format!("{rule}-{k}-{m}");
            create.extend(["--pool_type=erasure".to_owned(), format!("--erasure_code_profile={profile}")]);
            let mut set = ["osd", "erasure-code-profile", "set", &profile].map(str::to_owned).to_vec();
            set.extend([format!("k={k}"), format!("m={m}"), format!("crush-failure-domain={domain}")]);
            set.extend(class.map(|class| format!("crush-device-class={class}")));
            Some(Action::Run(set))
        } else {
            create.extend([format!("--rule={rule}"), format!("--size={}", layout.replicas)]);
            create_rule
        };
        plan.announce(
            "PoolCreated",
            format!("created pool {name}"),
            prepare.into_iter().chain([Action::Run(create)]).collect(),
        );
        plan.wait("CreatingPools", format!("creating pool {name}"));
        return false;
    };
    if pool.ec_data_shard_count.zip(pool.ec_coding_shard_count) != layout.erasure_code.map(|code| (code.k, code.m)) {
        plan.wait("PoolMismatch", format!("pool {name} exists with another erasure code, which cannot be changed"));
        return false;
    }
    let set = |option: &str, value: &str| Action::run(&["osd", "pool", "set", name, option, value]);
    let mut actions = Vec::new();
    if !pool.application_metadata.contains_key(application) {
        actions.push(Action::run(&["osd", "pool", "application", "enable", name, application]));
    }
    if layout.erasure_code.is_none() {
        if rule_id != Some(pool.crush_rule) {
            actions.extend(create_rule.into_iter().chain([set("crush_rule", &rule)]));
        }
        actions.extend((pool.size != layout.replicas).then(|| set("size", &layout.replicas.to_string())));
    }
    if let Some(mode) = layout.compression.as_ref().filter(|mode| pool.options.get("compression_mode") != Some(mode)) {
        actions.push(set("compression_mode", mode));
    }
    if let Some(bytes) = layout.quota_bytes.filter(|bytes| *bytes != pool.quota_max_bytes) {
        actions.push(Action::run(&["osd", "pool", "set-quota", name, "max_bytes", &bytes.to_string()]));
    }
    let is_complete = actions.is_empty();
    if !is_complete {
        plan.announce("PoolChanged", format!("changed the settings of pool {name}"), actions);
        plan.wait("ChangingPools", format!("changing pool {name}"));
    }
    is_complete
}
