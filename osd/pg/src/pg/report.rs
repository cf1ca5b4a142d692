//! What a PG reports to operators: statistics, state flags and `pg query`. Names follow Ceph where it has them.

use std::collections::BTreeSet;

use bytes::Bytes;
use serde_json::{Value, json};
use types::{Cursor, Error, OsdId, Result, Time};
use wire::{PgInfo, PgStateFlags, PgStatistics, ScrubDepth, ScrubOrder};

use crate::{Pg, peering::Stage};

impl Pg {
    /// Bytes brought to other members or fetched from them, since the process started.
    pub fn recovered_bytes(&self) -> u64 {
        self.recovery.counters(self.writes.counters()).recovered_bytes
    }

    /// The lines that this PG adds to the OSD's report about rolled-back disks.
    pub fn rollback_evidence(&self, now: Time) -> impl Iterator<Item = String> {
        self.rollback_evidence.lines(self.view.pg, now)
    }

    /// State flags and counts, as the primary sees them.
    pub fn statistics(&self) -> PgStatistics {
        let objects = self.meta.info().objects;
        let lacking: usize =
            self.peers.values().map(|peer| peer.missing.len()).sum::<usize>() + self.meta.missing().len();
        let acting = self.view.interval.acting_peers().count() as u64;
        let absent = u64::from(self.view.interval.size).saturating_sub(acting);
        let scans = self.recovery.backfill_count() as u64;
        let is_degraded_scan = absent > 0;
        PgStatistics {
            pg: self.view.pg,
            state: self.state_flags(),
            epoch: self.view.map.epoch(),
            last_update: self.meta.log().head(),
            up: self.reported(&self.view.interval.up),
            acting: self.reported(&self.view.interval.acting),
            objects,
            bytes: self.meta.info().bytes,
            degraded_copies: lacking as u64 + objects * absent,
            misplaced_copies: if is_degraded_scan { 0 } else { objects * scans },
            unfound_objects: if self.peering.stage().is_serving() { self.availability().unfound() as u64 } else { 0 },
            last_epoch_clean: self.meta.info().history.last_epoch_clean,
            io: self.recovery.counters(self.writes.counters()),
            left_bytes: self.availability().left_bytes(),
            scrub: (self.meta.scrub_record().number > 0).then(|| self.meta.scrub_record().clone()),
        }
    }

    /// An up or acting set for reports. In an erasure-coded pool the positions are shards, so holes stay.
    pub(super) fn reported(&self, set: &[Option<OsdId>]) -> Vec<OsdId> {
        let hole = self.view.interval.shards.map(|_| map::HOLE);
        set.iter().filter_map(|osd| osd.or(hole)).collect()
    }

    fn state_flags(&self) -> PgStateFlags {
        let mut flags = self.stage_flags();
        let mut set = |flag, holds: bool| {
            if holds {
                flags = flags.with(flag);
            }
        };
        let size = usize::try_from(self.view.interval.size).unwrap_or(usize::MAX);
        let acting = self.view.interval.acting_peers().count();
        set(PgStateFlags::CREATING, self.view.is_creating());
        set(PgStateFlags::REMAPPED, !self.view.interval.up_peers().eq(self.view.interval.acting_peers()));
        set(PgStateFlags::UNDERSIZED, acting < size);
        if self.peering.stage().is_serving() {
            let lacking = !self.meta.missing().is_empty() || self.peers.values().any(|peer| !peer.missing.is_empty());
            set(PgStateFlags::DEGRADED, lacking || acting < size);
            set(self.availability().recovery_flags(), true);
            let is_clean = self.availability().is_clean();
            set(PgStateFlags::CLEAN, is_clean);
            let is_trimming = self.trim.is_removing(self.writes.committed_to());
            set(PgStateFlags::SNAPTRIM, is_clean && is_trimming);
            set(PgStateFlags::SNAPTRIM_WAIT, is_clean && !is_trimming && self.trim.has_more());
            if let Some((depth, order)) = self.scrub.active_run() {
                set(PgStateFlags::SCRUBBING, true);
                set(PgStateFlags::DEEP, depth == ScrubDepth::Data);
                set(PgStateFlags::REPAIR, order == Some(ScrubOrder::Repair));
            }
        }
        set(PgStateFlags::DIVERGED, !self.diverged_osds().is_empty());
        set(PgStateFlags::INCONSISTENT, self.meta.scrub_record().errors > 0);
        flags
    }

    fn diverged_osds(&self) -> BTreeSet<OsdId> {
        self.peering.diverged_osds(&self.view, &self.meta, &self.peers)
    }

    fn stage_flags(&self) -> PgStateFlags {
        match self.peering.stage() {
            Stage::Waiting | Stage::Replica => PgStateFlags::default(),
            Stage::GetInfo | Stage::GetLog | Stage::WaitActing | Stage::Activating => PgStateFlags::PEERING,
            Stage::WaitProof if self.peering.is_deferred() => PgStateFlags::ACTIVE.with(PgStateFlags::DEGRADED),
            Stage::WaitProof => PgStateFlags::PEERING.with(PgStateFlags::WAIT),
            Stage::Down => PgStateFlags::PEERING.with(PgStateFlags::DOWN),
            Stage::Incomplete | Stage::Diverged => PgStateFlags::PEERING.with(PgStateFlags::INCOMPLETE),
            // Reads are served, but operators and health checks must see that writes wait.
            Stage::Active if self.view.interval.is_read_only() => PgStateFlags::PEERED,
            Stage::Active => PgStateFlags::ACTIVE,
            Stage::Peered => PgStateFlags::PEERED,
        }
    }

    /// The answer to a query.
    pub fn query(&self) -> Result<Bytes> {
        let statistics = self.statistics();
        let record = self.meta.scrub_record();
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
            .meta
            .past()
            .list()
            .iter()
            .map(|past| {
                json!({
                    "first": past.first.0, "last": past.last.0, "up": set(&past.up), "acting": set(&past.acting),
                    "primary": past.primary.map(|osd| osd.0), "maybe_went_rw": past.maybe_wrote,
                })
            })
            .collect();
        let awaited: BTreeSet<OsdId> =
            self.meta.awaited_peers(&self.view, &self.peers).iter().map(|peer| peer.osd).collect();
        let mut value = json!({
            "state": statistics.state.to_string(),
            "epoch": self.view.map.epoch().0,
            "up": set(&self.view.interval.up),
            "acting": set(&self.view.interval.acting),
            "info": info(self.meta.info()),
            "peer_info": peers,
            "recovery_state": [{
                "name": format!("{:?}", self.peering.stage()),
                "comment": self.peering.stage_sentence(&self.view),
                "probing_osds": numbers(self.peering.queried().map(|peer| &peer.osd)),
                "blocked_by": numbers(self.peering.blocked_by()),
                "past_intervals": past,
                "might_have_unfound": numbers(&awaited),
            }],
            "num_missing": self.meta.missing().len(),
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
        if statistics.state.contains(PgStateFlags::DIVERGED) {
            value["diverged_osds"] = json!(numbers(&self.diverged_osds()));
        }
        if statistics.unfound_objects > 0 {
            let text = |bytes: &[u8]| bytes.escape_ascii().to_string();
            let listed = self.availability().unfound_objects().take(types::limits::INCONSISTENT_OBJECTS_MAX);
            value["unfound"] = listed
                .map(|object| json!({ "name": text(&object.name.name), "nspace": text(&object.name.namespace) }))
                .collect();
        }
        if let Some(counters) = self.shard_counters() {
            value["erasure"] = json!({
                "shard": self.view.me.shard.position(),
                "commit_floor": self.meta.info().commit_floor.unwrap_or_default().to_string(),
                "shard_reads": counters.shard_reads,
                "shard_read_bytes": counters.shard_read_bytes,
                "decoded_reads": counters.decoded_reads,
                "direct_reads": counters.direct_reads,
                "direct_read_bytes": counters.direct_read_bytes,
                "direct_read_fallbacks": counters.direct_read_fallbacks,
                "shard_writes": counters.shard_writes,
                "shard_write_bytes": counters.shard_write_bytes,
                "rolled_back_entries": counters.rolled_back_entries,
            });
        }
        serde_json::to_vec(&value)
            .map(Bytes::from)
            .map_err(|error| Error::internal(format!("encode the query result: {error}")))
    }

    /// Everything that tells where the PG stands, as text for a human.
    pub fn dump(&self) -> String {
        use std::fmt::Write as _;
        let mut text = String::new();

        let mut line = |what: &str, value: String| {
            // Writing into a string cannot fail.
            let _ = writeln!(text, "{what}: {value}");
        };
        line("pg", self.view.pg.to_string());
        line("epoch", self.view.map.epoch().to_string());
        line(
            "interval",
            format!(
                "since {}, up {:?}, acting {:?}",
                self.view.interval.since, self.view.interval.up, self.view.interval.acting
            ),
        );
        line("primary", format!("{:?}", self.view.interval.primary));
        line("stage", format!("{:?}", self.peering.stage()));
        line("blocked by", format!("{:?}", self.peering.blocked_by()));
        line(
            "log",
            format!("({}, {}], {} entries", self.meta.log().tail(), self.meta.log().head(), self.meta.log().len()),
        );

        line("copy", cursor(&self.meta.info().backfill));
        line("missing", self.meta.missing().len().to_string());
        line("last epoch started", self.meta.info().last_epoch_started.to_string());
        line("history", format!("{:?}", self.meta.info().history));
        for past in self.meta.past().list() {
            let wrote = if past.maybe_wrote { "may have written" } else { "did not write" };
            line("past interval", format!("{} to {}, acting {:?}, {wrote}", past.first, past.last, past.acting));
        }
        for (osd, peer) in &self.peers {
            let missing = peer.missing.len();
            let at =
                format!("{} of log, copy to {}, {missing} missing", peer.info.last_update, cursor(&peer.info.backfill));
            line("peer", format!("osd.{osd}: {at}, committed {}, activated {}", peer.committed, peer.activated));
        }
        line("recovery", self.recovery.describe());
        line("scrub", format!("{:?}, {:?}", self.meta.scrub_record(), self.scrub));
        line("operations", self.writes.describe());
        text
    }
}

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
