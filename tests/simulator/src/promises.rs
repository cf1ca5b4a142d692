//! What is promised, judged at the moment it is: by what disks hold, not by what machines say.
//!
//! A promise that is given too early costs nothing unless power fails within a millisecond, and a lease that lasts too long
//! nothing unless somebody reads just then. Whoever looks into every store and at every clock need not wait for that.
//!
//! 1. A write is acknowledged when every member that serves with the primary has it on disk.
//! 2. While it is acknowledged, no earlier primary may answer reads.
//! 3. When a primary answers for the first time in an interval, every member has its beginning on disk.
//! 4. When a group calls itself clean, every member has on disk whatever all are said to have.
//! 5. While a read is answered, nobody has answered anything in a later interval.
//! 6. When a primary answers for the first time in an interval, it knows the answer to each write that was acknowledged and
//!    whose client may not have heard it.
//! 7. Who gives an account of an interval has its beginning on disk.
//! 8. Who is to be proven to have served in an interval has all groups on disk that it leads then.
//! 9. Nobody speaks for a group while the map shows an earlier life of his process.
//! 10. What is given as a version of an object is that version.
//! 11. Who says for how long others may still read by what he has granted says no less than they believe.
//! 12. Who says that he has a group's log knows the answers of 6, too: he may lead next.
//! 13. Who calls his copy whole up to a version has every write up to there that was acknowledged, or knows that he lacks it.
//! 14. What was said before an interval began changes nothing in it.
//! 15. Who has a map hears of every later one, as long as the monitors can tell.
//! 16. A primary knows the past intervals of its PG, unless an OSD has skipped maps.

use std::time::Duration;

use osd_pg::{OBJECT_INFO_XATTR, Pg};
use osd_state::{Action, is_step};
use store::{MemoryStore, ObjectStore};
use types::{
    Cursor, Epoch, LogVersion, ObjectId, OsdId, PgId, PgRange, RequestId, ShardId, ShardedPgId, StoreRead,
    StoreReadResult,
};
use wire::{PgBody, PgMessage, decode_object_info};

use crate::{
    Crossing,
    osds::Osds,
    workload,
    world::{Node, Stage},
};

/// What an OSD has just promised.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Promise {
    /// To a client: the object is written at this version.
    Written { pg: PgId, request: RequestId, object: ObjectId, version: LogVersion },
    /// To a client: this is what the object holds.
    Read { pg: PgId },
    /// To the first client of an interval: everybody knows by now what this primary says.
    Begun { pg: PgId },
    /// To the members: all copies are whole.
    Clean { pg: ShardedPgId },
    /// To a primary: this is what I have, as of the interval that began then.
    Account { pg: ShardedPgId, since: Epoch },
    /// To a primary: nobody reads for longer than this by what I have granted.
    Unread { pg: ShardedPgId, after: Duration },
    /// To the primary of that interval: I have the log on disk.
    Joined { pg: ShardedPgId, interval: Epoch },
    /// To whoever it concerns: I am who the map shows.
    Spoken { pg: ShardedPgId },
    /// To the monitors: I can testify later of what I serve from this epoch on.
    Proven { epoch: Epoch },
}

/// What a message of a placement group promises. Panics when it contradicts itself.
pub(crate) fn of_message(message: &PgMessage) -> Vec<Promise> {
    let pg = ShardedPgId { pg: message.pg, shard: message.from_shard };
    match &message.body {
        PgBody::Info { info, lease_remaining, .. } => {
            let unread = Promise::Unread { pg, after: *lease_remaining };
            // Whoever has nothing may say so at any time.
            if info.history.epoch_created == Epoch::ZERO {
                return vec![unread];
            }
            let account = Promise::Account { pg, since: info.history.same_interval_since };
            vec![Promise::Spoken { pg }, account, unread]
        }
        PgBody::Activated { .. } => {
            vec![Promise::Spoken { pg }, Promise::Joined { pg, interval: message.interval }]
        }
        PgBody::Clean { .. } => vec![Promise::Spoken { pg }, Promise::Clean { pg }],
        PgBody::Push(part) => {
            let is = part.info.as_ref().map_or(part.version, |info| info.version);
            assert_eq!(is, part.version, "promise.version: {} is given as another version than it is", part.object);
            vec![Promise::Spoken { pg }]
        }
        _ => vec![Promise::Spoken { pg }],
    }
}

/// Panics when the promise does not hold, as machines do whose invariants are broken.
pub(crate) fn judge(osds: &Osds, stage: &Stage, primary: OsdId, promise: &Promise) {
    let group = match promise {
        Promise::Written { pg, .. } | Promise::Read { pg } | Promise::Begun { pg } => osds.serving(primary, *pg),
        Promise::Clean { pg } | Promise::Account { pg, .. } | Promise::Joined { pg, .. } | Promise::Spoken { pg } => {
            osds.group(primary, *pg)
        }
        Promise::Unread { pg, after } => return judge_grants(osds, stage, primary, *pg, *after),
        Promise::Proven { epoch } => return judge_testimony(osds, primary, *epoch),
    };
    let Some(group) = group else { return };
    let pg = group.sharded_id();
    match promise {
        Promise::Proven { .. } | Promise::Unread { .. } => {}
        Promise::Read { .. } => {
            for other in osds.ids() {
                let later = osds.served(other, group.id()).filter(|served| *served > group.interval());
                assert!(
                    later.is_none(),
                    "promise.alone: osd.{primary} serves a read of {pg} in interval {}, but osd.{other} has \
                         served {later:?}",
                    group.interval()
                );
            }
        }
        Promise::Account { since, .. } => {
            let stored = osds.committed_info(primary, pg).map(|info| info.history.same_interval_since);
            assert!(
                group.is_being_removed() || stored.is_some_and(|stored| stored >= *since),
                "promise.account: osd.{primary} reports {pg} since {since}, but its disk has {stored:?}"
            );
            judge_wholeness(osds, primary, group);
        }
        Promise::Joined { interval, .. } => {
            judge_memory(osds, primary, group, *interval);
            judge_wholeness(osds, primary, group);
        }
        Promise::Spoken { .. } => assert!(
            !osds.is_taken_for_earlier_life(primary),
            "promise.life: osd.{primary} acts for {pg}, but the map shows an earlier incarnation of the OSD"
        ),
        Promise::Written { object, version, .. } => {
            judge_readers(osds, stage, group, object);
            if workload::is_never_removed(&object.name) {
                for member in members(osds, group) {
                    judge_copy(osds, member, object, *version, &format!("acknowledged by osd.{primary}"));
                }
            }
        }
        Promise::Begun { .. } => {
            assert!(
                !group.has_peered_across_map_gap() || stage.crossings.contains_key(&Crossing::MapsSkipped),
                "promise.past: osd.{primary} lacks past intervals of {pg}, but no OSD has skipped a map"
            );
            for (member, shard) in members(osds, group) {
                let begun =
                    osds.committed_info(member, ShardedPgId { shard, ..pg }).map(|info| info.last_interval_started);
                assert!(
                    begun.is_some_and(|begun| begun >= group.info().last_interval_started),
                    "promise.begun: osd.{primary} serves {pg}, but the last active interval on the disk of \
                         osd.{member} is {begun:?}"
                );
            }
            judge_memory(osds, primary, group, group.interval());
        }
        Promise::Clean { .. } => {
            let own = osds.committed(primary);
            // Clones go with their snapshots, at each member when it comes to that.
            let lasts = |object: &ObjectId| !object.is_clone() && workload::is_never_removed(&object.name);
            for object in objects_of(&own, group) {
                let version = version_of(&own, &object, pg.shard).unwrap_or_default();
                if version > group.committed_to() || !lasts(&object) {
                    continue;
                }
                for member in members(osds, group) {
                    judge_copy(osds, member, &object, version, &format!("clean on osd.{primary}"));
                }
            }
        }
    }
}

fn judge_memory(osds: &Osds, osd: OsdId, group: &Pg, until: Epoch) {
    for (request, object) in osds.acknowledged(until).filter(|(_, object)| group.range().contains(object)) {
        assert!(
            group.remembers(request) || group.has_forgotten(request),
            "promise.remembered: {request} on {object} was acknowledged, but osd.{osd} has no record of it"
        );
    }
}

fn judge_wholeness(osds: &Osds, osd: OsdId, group: &Pg) {
    if group.is_being_removed() || !group.info().is_whole() {
        return;
    }
    let (store, head) = (osds.content(osd), group.info().last_update);
    let mine = |(object, version): &(&ObjectId, LogVersion)| *version <= head && group.range().contains(object);
    for (object, version) in osds.written().filter(mine).filter(|(object, _)| !group.is_missing(object)) {
        let there = version_of(&store, object, group.shard());
        assert!(
            there.is_some_and(|there| there >= version),
            "promise.whole: osd.{osd} claims that {} is complete up to {head}, but has {there:?} for {object} \
                 at {version}",
            group.sharded_id()
        );
    }
}

/// Whoever may answer reads by what this OSD has granted, in whatever group the objects were then.
fn judge_grants(osds: &Osds, stage: &Stage, osd: OsdId, pg: ShardedPgId, after: Duration) {
    let clock = stage.clock_of(Node::Osd(osd));
    let end = clock.global(clock.local(stage.now()) + after);
    let Some(range) = osds.range_of(osd, pg.pg) else { return };
    for other in osds.ids().into_iter().filter(|other| *other != osd) {
        let clock = stage.clock_of(Node::Osd(other));
        let reads_by_grant = |copy: &&Pg| {
            copy.range().overlaps(&range)
                && copy.acting_shards().any(|member| member == (osd, pg.shard))
                && copy.serves_reads(clock.local(stage.now()))
        };
        for copy in osds.groups(other).filter(reads_by_grant) {
            let believed = clock.global(copy.leased_until());
            assert!(
                believed <= end,
                "promise.granted: the leases that osd.{osd} granted for {pg} end at {end}, but osd.{other} \
                     holds one until {believed}"
            );
        }
    }
}

/// An OSD has gone from one map to another: the steps between them are on the way to its disk, unless they are more than
/// the monitors can keep. Returns whether the OSD has skipped maps.
pub(crate) fn judge_steps(osd: OsdId, before: Epoch, after: Epoch, actions: &[Action], kept_max: usize) -> bool {
    let stored = actions.iter().filter_map(|action| match action {
        Action::StoreConfig(changes) => Some(changes),
        _ => None,
    });
    let steps = stored.flatten().filter(|(key, value)| value.is_some() && is_step(key)).count();
    let distance = usize::try_from(after.0 - before.0).unwrap_or(usize::MAX);
    assert!(
        steps == distance || distance > kept_max,
        "promise.informed: osd.{osd} advances from epoch {before} to {after}, but has {steps} of the maps in \
             between"
    );
    steps < distance
}

/// What an OSD has heard of a message of an interval that had ended for it: `before` and `after` are what it believed.
pub(crate) fn judge_hearsay(osd: OsdId, pg: ShardedPgId, before: &str, after: &str) {
    assert!(
        before == after,
        "promise.over: osd.{osd} accepted a stale message for {pg}: its state went from {before} to {after}"
    );
}

fn judge_testimony(osds: &Osds, osd: OsdId, epoch: Epoch) {
    for group in osds.groups(osd).filter(|group| group.is_primary() && group.interval() <= epoch) {
        // A group that has just split off is part of another one on disk, and splits off again after a crash.
        let is_within = |whole: PgId| {
            let stored = osds
                .committed_info(osd, group.sharded_id().with_pg(whole))
                .map(|info| info.history.same_interval_since);
            stored.is_some_and(|since| since < group.interval())
        };
        let mut wholes = (1..=group.id().seed).map(|pg_num| group.id().merged_into(pg_num));
        assert!(
            osds.committed_info(osd, group.sharded_id()).is_some() || wholes.any(is_within),
            "promise.testimony: osd.{osd} requests proof of epoch {epoch}, but {} is not on its disk",
            group.id()
        );
    }
}

/// Those that serve in the same interval. Others have begun to forget it, or their disk was replaced.
fn members(osds: &Osds, group: &Pg) -> Vec<(OsdId, ShardId)> {
    let serves_with_it = |(osd, shard): &(OsdId, ShardId)| {
        let copy = osds.group(*osd, ShardedPgId { pg: group.id(), shard: *shard });
        copy.is_some_and(|copy| copy.interval() == group.interval())
    };
    group.acting_shards().filter(serves_with_it).collect()
}

fn judge_copy(osds: &Osds, (member, shard): (OsdId, ShardId), object: &ObjectId, version: LogVersion, what: &str) {
    let there = version_of(&osds.committed(member), object, shard);
    assert!(
        there.is_some_and(|there| there >= version),
        "promise.kept: {object} at {version} is {what}, but the disk of osd.{member} has {there:?}"
    );
}

/// Whoever led the object's group before, also when it was another group by then.
fn judge_readers(osds: &Osds, stage: &Stage, group: &Pg, object: &ObjectId) {
    for other in osds.ids() {
        let now = stage.clock_of(Node::Osd(other)).local(stage.now());
        let is_earlier = |copy: &&Pg| copy.interval() < group.interval() && copy.range().contains(object);
        for earlier in osds.groups(other).filter(is_earlier) {
            assert!(
                !earlier.serves_reads(now),
                "promise.alone: osd.{other} may serve reads of {} in interval {} while {} accepts writes in {}",
                earlier.id(),
                earlier.interval(),
                group.id(),
                group.interval()
            );
        }
    }
}

pub(crate) fn version_of(store: &MemoryStore, object: &ObjectId, shard: ShardId) -> Option<LogVersion> {
    let object = ObjectId { pool: object.pool.of_shard(shard), ..object.clone() };
    let Ok(StoreReadResult::Meta(meta)) = store.read(&StoreRead::Meta { object }) else {
        panic!("a question for what an object is has an answer")
    };
    let info = decode_object_info(&meta?.xattrs[OBJECT_INFO_XATTR]).expect("what a group wrote can be read");
    Some(info.version)
}

fn objects_of(store: &MemoryStore, group: &Pg) -> Vec<ObjectId> {
    let range = PgRange { pool: group.sharded_id().stored().pool, ..group.range() };
    let everything = StoreRead::List { begin: range.begin(), end: range.end(), objects_max: usize::MAX };
    let Ok(StoreReadResult::List { objects, next }) = store.read(&everything) else { panic!("a listing lists") };
    assert!(next >= range.end() || next == Cursor::End, "the listing is whole");
    let is_whole = |object: &ObjectId| !object.is_pg_meta() && object.generation == types::GENERATION_NONE;
    objects.into_iter().filter(is_whole).map(|object| ObjectId { pool: group.id().pool, ..object }).collect()
}
