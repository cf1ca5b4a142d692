//! The keys of the CSI drivers: one for the nodes and one for the controllers. They reach only block pools, the data of
//! file systems, and the drivers' own records.
//!
//! The capabilities of a key have room for about 30 block pools.

use crate::{Action, Kind, Plan, Storage, context::Context, keys, observed::Pool};

/// What earlier operators granted to `client.csi` on OSDs.
const UNRESTRICTED: &str = "profile rbd";

fn capabilities(pools: &[&str], is_node: bool) -> [(&'static str, String); 3] {
    let records = if is_node { "namespace=csi object_prefix clients." } else { "namespace=csi" };
    let mut grants: Vec<String> = is_node.then(|| "allow r namespace=csi".to_owned()).into_iter().collect();
    grants.push(format!("allow rw namespace=fs.* tag cephfs data=*, allow rw {records} tag cephfs metadata=*"));
    grants.extend(
        pools.iter().map(|pool| format!(r#"profile rbd pool={pool} namespace="", allow rw pool={pool} {records}"#)),
    );
    let (mon, mds) = if is_node {
        // In release 3, the profile lacks the `df` that statfs needs.
        ("profile rbd, allow service df r", "allow rw path=/volumes")
    } else {
        ("profile rbd, allow service fs rw", "allow rws")
    };
    [("mds", mds.to_owned()), ("mon", mon.to_owned()), ("osd", grants.join(", "))]
}

pub(crate) fn plan(context: &Context<'_>, storage: &Storage, plan: &mut Plan) {
    let has = |pool: &Pool, application: &str| pool.application_metadata.contains_key(application);
    if storage.entity("client.csi").and_then(|known| known.caps.get("osd")).is_some_and(|held| held == UNRESTRICTED) {
        let others =
            storage.map.pools.iter().filter(|pool| !["rbd", "cephfs", "rgw"].iter().any(|name| has(pool, name)));
        let names = others.map(|pool| pool.pool_name.clone()).collect();
        if let Some(save) = context.save(|record| record.csi_pools = names) {
            return plan.add([save]);
        }
    }
    let pools =
        storage.map.pools.iter().filter(|pool| has(pool, "rbd") || context.record.csi_pools.contains(&pool.pool_name));
    // Any other character could begin another grant.
    let is_plain = |name: &&str| name.chars().all(|letter| letter.is_alphanumeric() || "-_.".contains(letter));
    let pools: Vec<&str> = pools.map(|pool| pool.pool_name.as_str()).filter(is_plain).collect();
    for id in ["csi-controller", "csi"] {
        let (name, wanted) = (format!("client.{id}"), capabilities(&pools, id == "csi"));
        let known = storage.entity(&name);
        if !known.is_some_and(|known| wanted.iter().all(|(service, grants)| known.caps.get(*service) == Some(grants))) {
            let mut words = vec!["auth", if known.is_some() { "caps" } else { "get-or-create" }, &name];
            words.extend(wanted.iter().flat_map(|(service, grants)| [*service, grants.as_str()]));
            plan.add([Action::run(&words)]);
            plan.wait("Configuring", "updating the keys of the CSI drivers");
        }
        if let Some(known) = known {
            plan.add(context.ensure(
                plan,
                Kind::Secret,
                &format!("{}-{id}", context.name()),
                keys::secret(context, &[known], ""),
            ));
        }
    }
}
