//! `ika pg scrub`, `pg repair`, `pg force-recovery`, `pg query`, `object list-inconsistent-obj` and their like: words for a
//! placement group's primary.

use client::{
    Cluster, Error, InconsistencyFlags, InconsistentObject, InconsistentObjects, RecoveryRequest, Result, ScrubRequest,
    UnfoundAction,
};
use futures::{StreamExt, TryStreamExt, stream};
use serde_json::{Value, json};
use types::{ObjectId, OsdId, PgId, SnapshotId};

use crate::{Console, affected::causes, call::Call};

/// Placement groups that are asked at once.
const GROUPS_AT_ONCE: usize = 8;
pub(crate) const LIST_PGS: &str = "List the PGs of a pool in which scrubbing found inconsistencies";
pub(crate) const LIST_OBJECTS: &str = "List the inconsistent objects of a PG";

fn name_of(order: ScrubRequest) -> &'static str {
    match order {
        ScrubRequest::Scrub => "scrub",
        ScrubRequest::DeepScrub => "deep-scrub",
        ScrubRequest::Repair => "repair",
    }
}

pub(crate) async fn scrub(call: &Call<'_>, kind: ScrubRequest) -> Result<()> {
    let pg = only_pg(call)?;
    call.cluster().await?.request_scrub(pg, kind).await?;
    call.console.remark(&format!("instructing pg {pg} to {}", name_of(kind)));
    Ok(())
}

fn only_pg(call: &Call<'_>) -> Result<PgId> {
    call.arguments().and_then(|[pg]| pg.parse())
}

pub(crate) async fn scrub_osd(call: &Call<'_>, kind: ScrubRequest) -> Result<()> {
    let [osd] = call.arguments()?;
    let invalid = |_| Error::invalid(format!("invalid OSD `{osd}`: expected an ID such as 3 or osd.3"));
    let osd = OsdId(osd.strip_prefix("osd.").unwrap_or(osd).parse().map_err(invalid)?);
    let cluster = call.cluster().await?;
    let pgs = cluster.pgs_with_primary(osd).await?;
    for pg in &pgs {
        cluster.request_scrub(*pg, kind).await?;
    }
    call.console.remark(&format!("instructed the {} pgs whose primary is osd.{osd} to {}", pgs.len(), name_of(kind)));
    Ok(())
}

/// Takes one PG or more.
pub(crate) async fn prioritize(call: &Call<'_>, request: RecoveryRequest) -> Result<()> {
    let pgs = match &call.words[2..] {
        [] | [_] => vec![only_pg(call)?],
        several => several.iter().map(|pg| pg.parse()).collect::<Result<_>>()?,
    };
    for pg in &pgs {
        call.cluster().await?.request_recovery(*pg, request).await?;
    }
    let what = match request {
        RecoveryRequest::ForceRecovery => "recover before others",
        RecoveryRequest::ForceBackfill => "backfill before others",
        RecoveryRequest::CancelForceRecovery => "recover at normal priority",
        RecoveryRequest::CancelForceBackfill => "backfill at normal priority",
    };
    call.console.remark(&format!("instructed {} pgs to {what}", pgs.len()));
    Ok(())
}

pub(crate) async fn query(call: &Call<'_>) -> Result<()> {
    let pg = only_pg(call)?;
    let reply = serde_json::from_slice(&call.cluster().await?.query_pg(pg).await?);
    call.console.json(&reply.map_err(|error| Error::internal(format!("invalid reply to the PG query: {error}")))?)
}

/// Clones are listed with the objects.
pub(crate) async fn list_inconsistent(cluster: &Cluster, pg: PgId, console: Console) -> Result<()> {
    let found = cluster.inconsistent_objects(pg).await?;
    if found.stamp_ms == 0 {
        return Err(Error::not_found(format!("pg {pg} has never been scrubbed; run `ika pg deep-scrub {pg}`")));
    }
    if found.objects.is_empty() && found.total > 0 {
        return Err(Error::retry(format!(
            "pg {pg} has {} inconsistent objects, but a previous primary holds the list; rebuild it \
             with `ika pg deep-scrub {pg}`",
            found.total
        )));
    }
    console.json(&listed(pg, &found))
}

pub(crate) async fn list_inconsistent_pgs(cluster: &Cluster, pool: &str, console: Console) -> Result<()> {
    let pool = cluster.pool(pool).await?.id();
    let pgs: Vec<PgId> = cluster.map().pgs().filter(|pg| pg.pool == pool).collect();
    let asked =
        stream::iter(pgs).map(|pg| async move { cluster.inconsistent_objects(pg).await.map(|found| (pg, found)) });
    let found: Vec<(PgId, InconsistentObjects)> = asked.buffered(GROUPS_AT_ONCE).try_collect().await?;
    let names = found.iter().filter(|(_, found)| found.total > 0).map(|(pg, _)| pg.to_string());
    // Ceph: a list in JSON, whatever the format.
    console.json(&json!(names.collect::<Vec<String>>()))
}

pub(crate) async fn mark_unfound_lost(call: &Call<'_>) -> Result<()> {
    let (pg, action, what) = match call.arguments()? {
        [pg, "revert"] => (pg, UnfoundAction::Revert, "were reverted to an older version, or removed if none existed"),
        [pg, "delete"] => (pg, UnfoundAction::Delete, "were removed"),
        [_, other] => return Err(Error::invalid(format!("invalid action `{other}`: expected revert or delete"))),
    };
    let (pg, cluster, console) = (pg.parse()?, call.cluster().await?, call.console);
    let unfound = causes::query(cluster, pg).await?.unfound;
    let count = cluster.mark_unfound_lost(pg, action).await?;
    if let Err(error) = causes::record_lost(cluster, pg, &unfound).await {
        console.remark(&format!("cannot record the lost objects for `ika affected`: {error}"));
    } else if count > unfound.len() as u64 {
        let recorded = unfound.len();
        console.remark(&format!("only {recorded} names were recorded; `ika affected --pg {pg}` covers the others"));
    }
    console.remark(&format!("pg {pg}: {count} unfound objects {what}"));
    Ok(())
}

/// Ceph: the answer of `rados list-inconsistent-obj`.
fn listed(pg: PgId, found: &InconsistentObjects) -> Value {
    json!({
        "pgid": pg,
        "scrub_stamp_ms": found.stamp_ms,
        "num_inconsistent": found.total,
        "inconsistents": found.objects.iter().map(inconsistent).collect::<Vec<_>>(),
    })
}

fn names(flags: InconsistencyFlags) -> Vec<&'static str> {
    flags.names().collect()
}

fn object_json(object: &ObjectId, version: u64) -> Value {
    let snapshot = if object.snapshot == SnapshotId::HEAD { json!("head") } else { json!(object.snapshot.0) };
    json!({
        "name": object.name.name.escape_ascii().to_string(),
        "nspace": object.name.namespace.escape_ascii().to_string(),
        "locator": object.name.key.escape_ascii().to_string(),
        "snap": snapshot,
        "version": version,
    })
}

fn inconsistent(found: &InconsistentObject) -> Value {
    let mut union = InconsistencyFlags::default();
    let shards: Vec<Value> = found
        .copies
        .iter()
        .enumerate()
        .map(|(index, copy)| {
            union = union.with(copy.errors);
            let mut shard = json!({ "osd": copy.osd.0, "primary": index == 0, "errors": names(copy.errors) });
            if let Some(digest) = &copy.digest {
                shard["size"] = json!(digest.size);
                shard["version"] = json!(digest.version.to_string());
                shard["data_digest"] = json!(format!("0x{:08x}", digest.data_crc));
                shard["omap_digest"] = json!(format!("0x{:08x}", digest.omap_crc));
                shard["damage"] = json!(digest.damage);
            }
            shard
        })
        .collect();
    json!({
        "object": object_json(&found.object, found.version.number),
        "errors": names(found.errors),
        "union_shard_errors": names(union),
        "proven_by": found.proven.map(|osd| osd.0),
        "shards": shards,
    })
}

#[cfg(test)]
mod tests {
    use client::InconsistentReplica;
    use types::{Epoch, LogVersion, ObjectName, PoolId};

    use super::*;

    const PG: PgId = PgId { pool: PoolId(3), seed: 0x1f };

    #[test]
    fn an_inconsistent_object_is_shown_with_cephs_names() {
        let copy = |osd, errors| InconsistentReplica { osd: OsdId(osd), errors, digest: None };
        let found = InconsistentObjects {
            stamp_ms: 5,
            total: 1,
            objects: vec![InconsistentObject {
                object: ObjectId::head(PoolId(3), 7, ObjectName::new("o")),
                version: LogVersion::new(Epoch(2), 9),
                errors: InconsistencyFlags::SIZE_MISMATCH,
                proven: Some(OsdId(1)),
                copies: vec![copy(0, InconsistencyFlags::MISSING), copy(1, InconsistencyFlags::default())],
            }],
        };
        let shown = listed(PG, &found);
        let first = &shown["inconsistents"][0];
        assert_eq!(first["object"]["name"], "o");
        assert_eq!(first["object"]["snap"], "head");
        assert_eq!(first["errors"][0], "size_mismatch");
        assert_eq!(first["union_shard_errors"][0], "missing");
        assert_eq!(first["shards"][0]["primary"], true);
        assert_eq!(first["proven_by"], 1);
    }
}
