//! `ika pg scrub`, `pg repair`, `pg force-recovery`, `pg query`, `object list-inconsistent-obj` and their like: words for a
//! placement group's primary.

use client::{
    Cluster, Error, InconsistencyFlags, InconsistentObject, InconsistentObjects, RecoveryRequest, Result, ScrubRequest,
    UnfoundAction,
};
use futures::{StreamExt, TryStreamExt, stream};
use serde_json::{Value, json};
use types::{ObjectId, OsdId, PgId, SnapshotId};

use crate::{affected::causes, console::Console};

/// Placement groups that are asked at once.
const GROUPS_AT_ONCE: usize = 8;

/// What can be asked, as help shows it: the words, what stands behind them, what it does.
pub const COMMANDS: &[(&str, &str, &str)] = &[
    ("pg query", "pgid", "Show the detailed state of a PG, as reported by its primary"),
    ("pg scrub", "pgid", "Scrub a PG: compare the metadata of all replicas"),
    ("pg deep-scrub", "pgid", "Deep-scrub a PG: compare the data of all replicas"),
    ("pg repair", "pgid", "Deep-scrub a PG and repair damaged replicas"),
    ("pg force-recovery", "pgid", "Recover a PG before other PGs"),
    ("pg force-backfill", "pgid", "Backfill a PG before other PGs"),
    ("pg cancel-force-recovery", "pgid", "Restore the normal recovery priority of a PG"),
    ("pg cancel-force-backfill", "pgid", "Restore the normal backfill priority of a PG"),
    (
        "pg mark_unfound_lost",
        "pgid action",
        "Mark the unfound objects of a PG as lost: `revert` them to an older version, or `delete` them",
    ),
    ("osd scrub", "osd", "Scrub every PG whose primary is the OSD"),
    ("osd deep-scrub", "osd", "Deep-scrub every PG whose primary is the OSD"),
    ("osd repair", "osd", "Deep-scrub and repair every PG whose primary is the OSD"),
    ("object list-inconsistent-pg", "pool", "List the PGs of a pool in which scrubbing found inconsistencies"),
    ("object list-inconsistent-obj", "pgid", "List the inconsistent objects of a PG"),
];

/// What the words ask for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum PgCommand {
    /// `pg scrub PGID`, `pg deep-scrub PGID`, `pg repair PGID`.
    Scrub(PgId, ScrubRequest),
    /// `osd scrub OSD` and its like: every group that the OSD leads.
    ScrubOsd(OsdId, ScrubRequest),
    /// `pg force-recovery PGID…`, `pg force-backfill PGID…`, and with `cancel-` in front what takes it back.
    Recover(Vec<PgId>, RecoveryRequest),
    /// `pg query PGID`, or as Ceph has it `pg PGID query`.
    Query(PgId),
    /// `object list-inconsistent-obj PGID`.
    ListInconsistent(PgId),
    /// `object list-inconsistent-pg POOL`.
    ListInconsistentGroups(String),
    /// `pg PGID mark_unfound_lost revert`.
    MarkUnfoundLost(PgId, UnfoundAction),
}

/// The command, if these words are one; a wrong one is a sentence.
pub(crate) fn understand(words: &[&str]) -> Option<std::result::Result<PgCommand, String>> {
    let parsed = match words {
        ["pg", "query", pg] | ["pg", pg, "query"] => group(pg).map(PgCommand::Query),
        ["pg", word, pgs @ ..] if recovery_order(word).is_some() => {
            let order = recovery_order(word)?;
            if pgs.is_empty() {
                return Some(Err(format!("missing argument for `pg {word}`: expected PG IDs such as 3.1f")));
            }
            pgs.iter()
                .map(|pg| group(pg))
                .collect::<std::result::Result<_, _>>()
                .map(|pgs| PgCommand::Recover(pgs, order))
        }
        ["pg", word, pg] => {
            let order = order(word)?;
            group(pg).map(|pg| PgCommand::Scrub(pg, order))
        }
        ["osd", word, osd] => {
            let order = order(word)?;
            let number = osd.strip_prefix("osd.").unwrap_or(osd).parse();
            let number = number.map_err(|_| format!("invalid OSD `{osd}`: expected an ID such as 3 or osd.3"));
            number.map(|osd| PgCommand::ScrubOsd(OsdId(osd), order))
        }
        // Clones are listed with the objects.
        ["object", "list-inconsistent" | "list-inconsistent-obj" | "list-inconsistent-snapset", pg] => {
            group(pg).map(PgCommand::ListInconsistent)
        }
        ["object", "list-inconsistent-pg", pool] => Ok(PgCommand::ListInconsistentGroups((*pool).to_owned())),
        ["pg", pg, "mark_unfound_lost" | "mark-unfound-lost", fate]
        | ["pg", "mark_unfound_lost" | "mark-unfound-lost", pg, fate] => {
            let fate = match *fate {
                "revert" => Ok(UnfoundAction::Revert),
                "delete" => Ok(UnfoundAction::Delete),
                other => Err(format!("invalid action `{other}`: expected revert or delete")),
            };
            group(pg).and_then(|pg| Ok(PgCommand::MarkUnfoundLost(pg, fate?)))
        }
        ["object", word, ..] if word.starts_with("list-inconsistent") => {
            Err("invalid arguments: expected `list-inconsistent-obj PGID` or `list-inconsistent-pg POOL`".into())
        }
        _ => return None,
    };
    Some(parsed)
}

fn order(word: &str) -> Option<ScrubRequest> {
    match word {
        "scrub" => Some(ScrubRequest::Scrub),
        "deep-scrub" => Some(ScrubRequest::DeepScrub),
        "repair" => Some(ScrubRequest::Repair),
        _ => None,
    }
}

fn recovery_order(word: &str) -> Option<RecoveryRequest> {
    match word {
        "force-recovery" => Some(RecoveryRequest::ForceRecovery),
        "force-backfill" => Some(RecoveryRequest::ForceBackfill),
        "cancel-force-recovery" => Some(RecoveryRequest::CancelForceRecovery),
        "cancel-force-backfill" => Some(RecoveryRequest::CancelForceBackfill),
        _ => None,
    }
}

fn name_of(order: ScrubRequest) -> &'static str {
    match order {
        ScrubRequest::Scrub => "scrub",
        ScrubRequest::DeepScrub => "deep-scrub",
        ScrubRequest::Repair => "repair",
    }
}

fn group(text: &str) -> std::result::Result<PgId, String> {
    text.parse().map_err(|error: Error| error.message)
}

/// Carries the command out.
pub(crate) async fn carry_out(cluster: &Cluster, command: PgCommand, console: Console) -> Result<()> {
    match command {
        PgCommand::Scrub(pg, order) => {
            cluster.request_scrub(pg, order).await?;
            console.remark(&format!("instructing pg {pg} to {}", name_of(order)));
            Ok(())
        }
        PgCommand::ScrubOsd(osd, order) => {
            let groups = cluster.pgs_with_primary(osd).await?;
            for pg in &groups {
                cluster.request_scrub(*pg, order).await?;
            }
            console.remark(&format!(
                "instructed the {} pgs whose primary is osd.{osd} to {}",
                groups.len(),
                name_of(order)
            ));
            Ok(())
        }
        PgCommand::Recover(pgs, order) => {
            for pg in &pgs {
                cluster.request_recovery(*pg, order).await?;
            }
            let what = match order {
                RecoveryRequest::ForceRecovery => "recover before others",
                RecoveryRequest::ForceBackfill => "backfill before others",
                RecoveryRequest::CancelForceRecovery => "recover at normal priority",
                RecoveryRequest::CancelForceBackfill => "backfill at normal priority",
            };
            console.remark(&format!("instructed {} pgs to {what}", pgs.len()));
            Ok(())
        }
        PgCommand::Query(pg) => {
            let answer = cluster.query_pg(pg).await?;
            let value: Value = serde_json::from_slice(&answer)
                .map_err(|error| Error::internal(format!("invalid reply to the PG query: {error}")))?;
            console.json(&value)
        }
        PgCommand::ListInconsistent(pg) => {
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
        PgCommand::ListInconsistentGroups(pool) => {
            let pool = cluster.pool(&pool).await?.id();
            let map = cluster.map();
            let groups: Vec<PgId> = map.map().pgs().filter(|pg| pg.pool == pool).collect();
            let asked = stream::iter(groups)
                .map(|pg| async move { cluster.inconsistent_objects(pg).await.map(|found| (pg, found)) });
            let found: Vec<(PgId, InconsistentObjects)> = asked.buffered(GROUPS_AT_ONCE).try_collect().await?;
            let names = found.iter().filter(|(_, found)| found.total > 0).map(|(pg, _)| pg.to_string());
            // Ceph: a list in JSON, whatever the format.
            console.json(&json!(names.collect::<Vec<String>>()))
        }
        PgCommand::MarkUnfoundLost(pg, fate) => {
            let unfound = causes::query(cluster, pg).await?.unfound;
            let count = cluster.mark_unfound_lost(pg, fate).await?;
            if let Err(error) = causes::record_lost(cluster, pg, &unfound).await {
                console.remark(&format!("cannot record the lost objects for `ika affected`: {error}"));
            } else if count > unfound.len() as u64 {
                console.remark(&format!(
                    "only {} names were recorded; `ika affected --pg {pg}` covers the others",
                    unfound.len()
                ));
            }
            let what = match fate {
                UnfoundAction::Revert => "were reverted to an older version, or removed if none existed",
                UnfoundAction::Delete => "were removed",
            };
            console.remark(&format!("pg {pg}: {count} unfound objects {what}"));
            Ok(())
        }
    }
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
    fn words_for_placement_groups_are_understood_or_refused() {
        let good = [
            (vec!["pg", "scrub", "3.1f"], PgCommand::Scrub(PG, ScrubRequest::Scrub)),
            (vec!["pg", "deep-scrub", "3.1f"], PgCommand::Scrub(PG, ScrubRequest::DeepScrub)),
            (vec!["pg", "repair", "3.1f"], PgCommand::Scrub(PG, ScrubRequest::Repair)),
            (vec!["osd", "repair", "osd.4"], PgCommand::ScrubOsd(OsdId(4), ScrubRequest::Repair)),
            (vec!["pg", "force-recovery", "3.1f"], PgCommand::Recover(vec![PG], RecoveryRequest::ForceRecovery)),
            (
                vec!["pg", "cancel-force-backfill", "3.1f", "3.1f"],
                PgCommand::Recover(vec![PG, PG], RecoveryRequest::CancelForceBackfill),
            ),
            (vec!["pg", "3.1f", "query"], PgCommand::Query(PG)),
            (vec!["object", "list-inconsistent", "3.1f"], PgCommand::ListInconsistent(PG)),
            (vec!["pg", "3.1f", "mark_unfound_lost", "revert"], PgCommand::MarkUnfoundLost(PG, UnfoundAction::Revert)),
        ];
        for (words, command) in good {
            assert_eq!(understand(&words), Some(Ok(command)), "{words:?}");
        }
        for others in [vec!["pg", "stat"], vec!["pg", "map", "3.1f"], vec!["osd", "out", "3"], vec!["status"]] {
            assert_eq!(understand(&others), None, "{others:?}");
        }
        let refused = understand(&["pg", "scrub", "three"]).unwrap().unwrap_err();
        assert!(refused.contains("3.1f"), "{refused}");
        assert!(understand(&["pg", "3.1f", "mark_unfound_lost", "forget"]).unwrap().unwrap_err().contains("revert"));
    }

    #[test]
    fn what_help_shows_is_understood() {
        let example = |argument: &str| match argument {
            "pgid" => "3.1f",
            "osd" => "4",
            "pool" => "films",
            "action" => "revert",
            other => panic!("{other} has no example"),
        };
        for (words, arguments, _) in COMMANDS {
            let words: Vec<&str> = words.split(' ').chain(arguments.split(' ').map(example)).collect();
            assert!(matches!(understand(&words), Some(Ok(_))), "{words:?}");
        }
    }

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
