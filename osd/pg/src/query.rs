//! Everything that tells where a placement group stands, as JSON for operators; field names are those of Ceph's `pg query`
//! where it has them.

use bytes::Bytes;
use serde_json::{Value, json};
use types::{Cursor, Error, OsdId, Result};
use wire::PgInfo;

use crate::{peering::Stage, pg::Pg};

fn cursor(cursor: &Cursor) -> String {
    match cursor {
        Cursor::Start => "MIN".to_owned(),
        Cursor::Before(object) => object.to_string(),
        Cursor::End => "MAX".to_owned(),
    }
}

fn set(osds: &[Option<OsdId>]) -> Vec<Option<u32>> {
    osds.iter().map(|osd| osd.map(|osd| osd.0)).collect()
}

fn numbers<'a>(osds: impl IntoIterator<Item = &'a OsdId>) -> Vec<u32> {
    osds.into_iter().map(|osd| osd.0).collect()
}

fn info(info: &PgInfo) -> Value {
    let history = &info.history;
    json!({
        "pgid": info.pg,
        "last_update": info.last_update.to_string(),
        "last_complete": info.last_complete.to_string(),
        "log_tail": info.log_tail.to_string(),
        "last_user_version": info.last_user_version,
        "last_backfill": cursor(&info.backfill),
        "history": {
            "epoch_created": history.epoch_created.0,
            "last_epoch_started": history.last_epoch_started.0,
            "last_interval_started": history.last_interval_started.0,
            "last_epoch_clean": history.last_epoch_clean.0,
            "last_interval_clean": history.last_interval_clean.0,
            "same_up_since": history.same_up_since.0,
            "same_interval_since": history.same_interval_since.0,
            "same_primary_since": history.same_primary_since.0,
        },
        "stats": { "stat_sum": { "num_objects": info.objects, "num_bytes": info.bytes } },
    })
}

impl Pg {
    /// The answer to a query.
    pub fn query(&self) -> Result<Bytes> {
        let statistics = self.statistics();
        let record = &self.scrub.record;
        let peers: Vec<Value> = self
            .peers
            .iter()
            .map(|(osd, peer)| {
                let mut value = info(&peer.info);
                value["peer"] = json!(osd.osd.0);
                if let Some(position) = osd.shard.position() {
                    value["shard"] = json!(position);
                }
                value["num_missing"] = json!(peer.missing.len());
                value
            })
            .collect();
        let past: Vec<Value> = self
            .past
            .list()
            .iter()
            .map(|past| {
                json!({
                    "first": past.first.0, "last": past.last.0, "up": set(&past.up), "acting": set(&past.acting),
                    "primary": past.primary.map(|osd| osd.0), "maybe_went_rw": past.maybe_wrote,
                })
            })
            .collect();
        let mut value = json!({
            "state": statistics.state.to_string(),
            "epoch": self.map.epoch().0,
            "up": set(&self.interval.up),
            "acting": set(&self.interval.acting),
            "info": info(&self.info),
            "peer_info": peers,
            "recovery_state": [{
                "name": format!("{:?}", self.peering.stage),
                "comment": self.stage_sentence(),
                "probing_osds": numbers(self.peering.queried.keys().map(|peer| &peer.osd)),
                "blocked_by": numbers(&self.peering.blocked_by),
                "past_intervals": past,
                "might_have_unfound": numbers(&self.absent_witnesses()),
            }],
            "num_missing": self.missing.len(),
            "num_unfound": statistics.unfound_objects,
            "scrub": {
                "last_scrub": record.scrub_version.to_string(),
                "last_scrub_stamp_ms": record.scrub_stamp_ms,
                "last_deep_scrub": record.deep_version.to_string(),
                "last_deep_scrub_stamp_ms": record.deep_stamp_ms,
                "next_scrub_ms": record.scrub_due_ms,
                "next_deep_scrub_ms": record.deep_due_ms,
                "num_scrub_errors": record.errors,
                "num_objects_repaired": record.repaired,
            },
        });
        if let Some(counters) = self.shard_counters() {
            value["erasure"] = json!({
                "shard": self.me.shard.position(),
                "commit_floor": self.info.commit_floor.unwrap_or_default().to_string(),
                "shard_reads": counters.shard_reads,
                "shard_read_bytes": counters.shard_read_bytes,
                "decoded_reads": counters.decoded_reads,
                "shard_writes": counters.shard_writes,
                "shard_write_bytes": counters.shard_write_bytes,
                "rolled_back_entries": counters.rolled_back_entries,
            });
        }
        serde_json::to_vec(&value)
            .map(Bytes::from)
            .map_err(|error| Error::internal(format!("encode the query result: {error}")))
    }

    /// What the PG waits for, in a sentence.
    pub(crate) fn stage_sentence(&self) -> String {
        let osds = |osds: Vec<u32>| {
            let names: Vec<String> = osds.iter().map(|osd| format!("osd.{osd}")).collect();
            names.join(", ")
        };
        match self.peering.stage {
            Stage::Waiting | Stage::Replica => "this OSD is not the primary".to_owned(),
            Stage::GetInfo => {
                format!("waiting for PG info from {}", osds(numbers(self.peering.queried.keys().map(|peer| &peer.osd))))
            }
            Stage::Down if self.peering.blocked_by.is_empty() => {
                "no running OSD knows the past intervals of this placement group".to_owned()
            }
            Stage::Down => format!(
                "writes may exist only on {}: start one of them, or mark them lost",
                osds(numbers(&self.peering.blocked_by))
            ),
            Stage::Incomplete if self.interval.shards.is_some() => {
                "the running OSDs have too few complete shards with the newest history".to_owned()
            }
            Stage::Incomplete => "no running OSD has a complete replica with the newest history".to_owned(),
            Stage::WaitActing => "waiting for a map with the new acting set".to_owned(),
            Stage::GetLog => "waiting for the authoritative log".to_owned(),
            Stage::WaitProof => "waiting for up_thru and for the previous primary's read lease to expire".to_owned(),
            Stage::Activating => "waiting for every acting OSD to commit the log".to_owned(),
            Stage::Active if self.interval.is_read_only() => {
                "serves reads; writes wait because the acting set is smaller than min_size".to_owned()
            }
            Stage::Active => "serves".to_owned(),
            Stage::Peered => "the acting set is smaller than min_size".to_owned(),
        }
    }
}
