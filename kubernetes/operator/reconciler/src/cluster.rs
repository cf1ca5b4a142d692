//! An `IkaCluster`: its record, and its daemons in the order in which they start and are updated.

use crate::{
    Action, Kind, Observed, Plan, Storage,
    context::{Context, Stage},
    csi, dashboard, disruption, drains, job_worker, monitors,
    observed::Osd,
    osds, pods, quorum_recovery,
    reconcile::parse_spec,
    record::Record,
    secret_name,
    spec::ClusterSpec,
};

/// Reads the cluster's record. If there is none yet, plans its creation.
pub(crate) fn open<'a>(observed: &'a Observed, plan: &mut Plan) -> Option<Context<'a>> {
    let spec: ClusterSpec = parse_spec(plan)?;
    let name = secret_name(&observed.cluster);
    let known = plan.resource.text("/status/fsid").to_owned();
    match observed.get(Kind::Secret, &name).map(Record::decode) {
        Some(Ok(record)) if known.is_empty() || known == record.fsid => {
            return Some(Context { observed, spec, record });
        }
        Some(Ok(record)) => {
            plan.wait("InvalidRecord", format!("Secret {name} is of cluster {}, not {known}", record.fsid))
        }
        Some(Err(message)) => plan.wait("InvalidRecord", message),
        None if known.is_empty() => plan_creation(observed, &spec, plan),
        None => plan.wait("InvalidRecord", format!("Secret {name} of cluster {known} is missing; restore it")),
    }
    None
}

fn plan_creation(observed: &Observed, spec: &ClusterSpec, plan: &mut Plan) {
    let mut record = Record::new(observed.random.first_chunk().expect("an observation has enough random bytes"));
    match (0..spec.monitors.daemon.count).try_for_each(|_| monitors::add(observed, spec, &mut record)) {
        Ok(()) => {
            plan.announce("Created", format!("created cluster {}", record.fsid), vec![record.save(observed)]);
            plan.wait("WaitingForMonitors", "creating the monitors");
        }
        Err(message) => plan.wait("TooFewNodes", message),
    }
}

/// Plans the cluster's daemons. Returns the stage of the services that run on the cluster.
pub(crate) fn plan(context: &Context<'_>, plan: &mut Plan) -> Stage {
    if quorum_recovery::plan(context, plan) {
        drains::plan_monitor_budget(context, plan, false);
        plan.add(drains::close_osd_budget(context, plan));
        return Stage::Held;
    }
    let has_monitors = monitors::plan(context, plan);
    drains::plan_monitor_budget(context, plan, has_monitors);
    let storage = match &context.observed.storage {
        Ok(storage) => storage,
        Err(cause) => {
            plan.add(drains::close_osd_budget(context, plan));
            plan.status["health"] = "Unknown".into();
            plan.wait("NoQuorum", format!("the monitors do not reply: {cause}"));
            return Stage::Held;
        }
    };
    let health = &storage.status.health;
    plan.status["health"] = health.status.as_str().into();
    plan.status["healthChecks"] = health.checks.keys().cloned().collect();
    plan.status["fsid"] = context.record.fsid.as_str().into();
    plan_record(context, storage, plan);
    // No data is stored while mon.a could still bootstrap a second, empty cluster with the same ID.
    if !context.record.is_bootstrapped {
        return Stage::Held;
    }
    plan_config(context, plan);
    csi::plan(context, storage, plan);
    let stage = Stage::Open.next(has_monitors);
    let stage = stage.next(dashboard::plan(context, storage, plan, stage));
    let daemons = osds::plan(context, storage, plan, stage);
    let has_osds = disruption::plan(context, storage, plan, &daemons, stage);
    let is_updated = |(osd, _): &(&Osd, _)| {
        let name = pods::set_name(context, "osd", &osd.id.to_string());
        context.image_for(Kind::StatefulSet, &name, Stage::Held) == context.image()
    };
    let stage = stage.next(has_osds && daemons.iter().all(is_updated));
    if stage == Stage::Open {
        plan.status["image"] = context.image().into();
    }
    job_worker::plan(context, storage, plan, stage);
    if !storage.status.mgrmap.available {
        plan.wait("WaitingForPods", "no manager is active");
    }
    if health.status == "HEALTH_ERR" {
        plan.wait("Unhealthy", "the cluster reports HEALTH_ERR; run `ika why`");
    }
    stage
}

fn plan_record(context: &Context<'_>, storage: &Storage, plan: &mut Plan) {
    let mut record = context.record.clone();
    record.is_bootstrapped = true;
    osds::update_record(context, storage, &mut record);
    if record != context.record {
        let is_new = record.is_hardened && !context.record.is_bootstrapped;
        let require = is_new.then(|| Action::run(&["auth", "require-daemon-keys"]));
        plan.add(require.into_iter().chain([record.save(context.observed)]));
        plan.wait("WaitingForOsds", "adding OSDs");
    }
}

/// Sets the options of the spec, and removes those that an earlier spec set.
fn plan_config(context: &Context<'_>, plan: &mut Plan) {
    let mut wanted = context.spec.config.clone();
    // S3 keys are stored as objects, so they would otherwise cross the network in clear.
    for name in ["ms_cluster_mode", "ms_service_mode"].into_iter().filter(|_| context.record.is_hardened) {
        wanted.entry("global".to_owned()).or_default().entry(name.to_owned()).or_insert_with(|| "secure".to_owned());
    }
    let (wanted, applied) = (&wanted, &context.record.config);
    if wanted == applied {
        return;
    }
    plan.wait("Configuring", "applying spec.config");
    let mut actions = Vec::new();
    for (section, options) in applied {
        let is_dropped = |name: &&String| wanted.get(section).is_none_or(|options| !options.contains_key(*name));
        actions
            .extend(options.keys().filter(is_dropped).map(|name| Action::run(&["config", "rm", "--", section, name])));
    }
    for (section, options) in wanted {
        actions.extend(options.iter().map(|(name, value)| Action::run(&["config", "set", "--", section, name, value])));
    }
    let mut record = context.record.clone();
    record.config = wanted.clone();
    actions.push(record.save(context.observed));
    plan.announce("Configured", "applied spec.config".to_owned(), actions);
}
