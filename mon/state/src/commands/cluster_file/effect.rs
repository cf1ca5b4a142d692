//! What a new map does to the stored data: how much moves, whether it fits, and what the cluster then survives.
//!
//! The figures assume that the PGs of a pool have equal sizes. They omit what the balancer and a new `pg_num` move
//! later.

use std::{collections::BTreeMap, sync::Arc};

use map::{Mapping, PublishedMap, Volume, movement};
use protection::{Survival, describe_briefly};
use serde::Serialize;
use types::{OsdId, PoolId, Result, format_size};

use super::{View, names, pools::is_internal};
use crate::{
    commands::protection::outlook,
    model::spread::Spread,
    planning::{failure_domain::is_whole, movement::bytes_per_group, topology::survey, usage::usages},
};

#[derive(Serialize)]
pub(super) struct Effect {
    /// Whether all PGs have reported their sizes. Otherwise the bytes are too low.
    sizes_known: bool,
    moved: Volume,
    /// The least that the new rules, or the new weights, require.
    minimum: Volume,
    /// Whether no OSD that receives data becomes nearly full.
    fits: bool,
    /// The fullest of those OSDs.
    fullest: Option<Fill>,
    /// How much more each pool can store, if the others do not grow.
    usable: BTreeMap<String, Usable>,
    /// Whether all PGs are active and have all replicas, as the two verdicts assume.
    is_healthy: bool,
    survives_meanwhile: String,
    survives_afterwards: String,
}

#[derive(Serialize)]
struct Fill {
    osd: OsdId,
    permille: u64,
}

#[derive(Serialize)]
struct Usable {
    /// `None` for a new pool.
    before: Option<u64>,
    after: u64,
}

/// The replicas and shards that need a new OSD, because the new rules do not allow all of their present ones.
fn forced(old: &Mapping, new: &Mapping, bytes: &BTreeMap<PoolId, u64>) -> Volume {
    let mut volume = Volume::default();
    for pool in new.map().pools.values() {
        let (Some(was), Some(spread)) = (old.map().pools.get(&pool.id), Spread::of(new.map(), pool)) else { continue };
        for pg in was.pgs() {
            let mut kept = Vec::new();
            for osd in old.place(pg).up_osds() {
                kept.push(Some(osd));
                if !spread.allows(&kept) {
                    kept.pop();
                }
            }
            let missing = new.place(pg).up_osds().count().saturating_sub(kept.len()) as u64;
            volume.copies += missing;
            volume.bytes += missing * bytes.get(&pool.id).copied().unwrap_or(0);
        }
    }
    volume
}

/// Each PG is on its old OSDs until its new ones are complete.
fn worse_of(mut old: Survival, new: &Survival) -> Survival {
    for (level, finding) in &mut old {
        if let Some(other) = new.get(level).filter(|other| other.verdict < finding.verdict) {
            finding.clone_from(other);
        }
    }
    old
}

impl Effect {
    pub fn of(view: &View<'_>, before: &Arc<PublishedMap>, after: &Arc<PublishedMap>) -> Result<Self> {
        let (old, bytes) = (Mapping::of(before), bytes_per_group(view));
        let mut new = old.clone();
        new.follow(after);
        let found = movement(&old, &new, |pg| bytes.get(&pg.pool).copied().unwrap_or(0));

        let present = usages(view);
        let (mut expected, mut fills) = (present.clone(), Vec::new());
        for (osd, moved) in &found.osds {
            let Some(usage) = expected.get_mut(osd).filter(|usage| usage.total_bytes > 0) else { continue };
            usage.used_bytes =
                usage.used_bytes.saturating_add(moved.arriving.bytes).saturating_sub(moved.leaving.bytes);
            let permille = usage.used_bytes.saturating_mul(1000) / usage.total_bytes;
            fills.extend((moved.arriving.bytes > moved.leaving.bytes).then_some(Fill { osd: *osd, permille }));
        }
        let fullest = fills.into_iter().max_by_key(|fill| fill.permille);
        let usable = after.pools.values().map(|pool| {
            let former = before.pools.get(&pool.id).map(|was| before.available_bytes(was, &present));
            (pool.name.clone(), Usable { before: former, after: after.available_bytes(pool, &expected) })
        });

        let topology = survey(&View { map: after, ..*view })?.topology;
        let ([unmoved, _], [moved, _]) = (outlook(before, &topology), outlook(after, &topology));
        let minimum = [forced(&old, &new, &bytes), found.lower_bound].into_iter().max_by_key(|volume| volume.copies);
        Ok(Self {
            sizes_known: view.knows_pool_sizes(),
            moved: found.moved,
            minimum: minimum.unwrap_or_default(),
            fits: fullest.as_ref().is_none_or(|fill| fill.permille <= after.full_ratios.nearfull_permille.into()),
            fullest,
            usable: usable.take(super::POOLS_MAX).collect(),
            is_healthy: is_whole(view),
            survives_meanwhile: describe_briefly(&worse_of(unmoved, &moved), &topology),
            survives_afterwards: describe_briefly(&moved, &topology),
        })
    }

    /// Why the change needs the operator's confirmation.
    pub fn risk(&self) -> Option<String> {
        if self.moved.copies > 0 && !self.sizes_known {
            return Some("data would move, and its size is not known until a manager reports all PGs".to_owned());
        }
        let Fill { osd, permille } = self.fullest.as_ref().filter(|_| !self.fits)?;
        Some(format!("the data does not fit: osd.{osd} would be {} % full", permille / 10))
    }

    /// The labels and lines of plain output.
    pub fn rows(&self, awaits_hosts: bool) -> Vec<(&'static str, String)> {
        let volume = |volume: Volume| format!("{} in {} PG replicas", format_size(volume.bytes), volume.copies);
        let moves = match self.moved.copies {
            0 => "no data".to_owned(),
            _ => format!("{}; the minimum is {}", volume(self.moved), volume(self.minimum)),
        };
        let mut rows = vec![("moves", moves)];
        if awaits_hosts {
            let later = "each host that joins later then receives its share; there is no figure for that, because the file \
                         does not give the sizes of disks";
            rows.push(("moves", later.to_owned()));
        }
        rows.extend(self.fullest.iter().map(|Fill { osd, permille }| {
            let answer = if self.fits { "yes" } else { "NO" };
            ("fits", format!("{answer}; the fullest OSD that gains data, osd.{osd}, ends at {} %", permille / 10))
        }));
        let has_own = self.usable.keys().any(|pool| !is_internal(pool));
        let pools = self.usable.iter().filter(|(pool, _)| !has_own || !is_internal(pool)).map(|(pool, usable)| {
            let before = usable.before.filter(|before| *before != usable.after).map(format_size);
            let now = before.map(|before| format!(" (now {before})")).unwrap_or_default();
            format!("{} in '{pool}'{now}", format_size(usable.after))
        });
        rows.extend(names(pools).map(|pools| ("usable", pools)));
        let condition = if self.is_healthy { "" } else { "once all PGs have recovered, " };
        rows.push(("survives", format!("{condition}{}", self.survives_afterwards)));
        if self.survives_meanwhile != self.survives_afterwards {
            rows.push(("survives", format!("until the data has moved, {}", self.survives_meanwhile)));
        }
        rows
    }
}
