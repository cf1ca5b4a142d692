//! An `IkaObjectStore`: the S3 pools and the gateways.

use crate::{
    Kind, Object, Observed, Plan, Storage,
    context::{Context, Stage},
    pods::{self, Stateless, WORKLOAD_LABEL},
    pools::{self, METADATA_PGS, Wanted},
    reconcile::parse_spec,
    spec::ObjectStoreSpec,
};

const PORT: u16 = 7480;

/// The cluster's object store. All gateways of a cluster share their pools, so only the oldest resource counts.
fn active(observed: &Observed) -> Option<&Object> {
    observed.all(Kind::IkaObjectStore).min_by_key(|store| store.text("/metadata/creationTimestamp"))
}

fn workload(store: &Object) -> String {
    format!("{}-s3", store.name())
}

fn url(observed: &Observed, store: &Object) -> String {
    format!("http://{}.{}.svc:{PORT}", workload(store), observed.namespace)
}

/// The URL of the object store, if one of its gateways is ready.
pub(crate) fn ready_url(observed: &Observed) -> Option<String> {
    let store = active(observed)?;
    let is_ready = observed.all(Kind::Pod).any(|pod| pod.label(WORKLOAD_LABEL) == workload(store) && pod.is_ready());
    is_ready.then(|| url(observed, store))
}

pub(crate) fn plan(context: &Context<'_>, storage: &Storage, plan: &mut Plan, stage: Stage) {
    let Some(ObjectStoreSpec { metadata_pool, data_pool, gateways }) = parse_spec(plan) else { return };
    let observed = context.observed;
    if let Some(other) = active(observed).filter(|store| store.name() != plan.resource.name()) {
        return plan
            .wait("Duplicate", format!("cluster {} already has the object store {}", context.name(), other.name()));
    }
    let pools = [
        (".s3.meta", &metadata_pool, METADATA_PGS),
        (".s3.index", &metadata_pool, METADATA_PGS),
        (".s3.data", &data_pool, None),
    ];
    let are_ready = pools.map(|(name, layout, pg_num)| {
        pools::plan_pool(context, storage, plan, &Wanted { name, layout, application: "rgw", pg_num })
    });
    let (name, url) = (&workload(&plan.resource), url(observed, &plan.resource));
    // A gateway creates missing pools with the default layout.
    if are_ready == [true; 3] || observed.get(Kind::Deployment, name).is_some() {
        let arguments = &["--listen", context.http_address(), "--port", &PORT.to_string(), "--endpoint", &url];
        let gateways =
            Stateless { name, role: "s3", spec: &gateways, arguments, variables: &[], http: Some((PORT, "/-/health")) };
        pods::plan_stateless(context, storage, plan, &gateways, stage);
        plan.add(context.ensure(plan, Kind::Service, name, pods::service(context, "s3", name, ("http", PORT))));
        plan.status["endpoint"] = url.into();
    }
}
