//! The PGs of one OSD, by id.
//!
//! Owns: the PGs, their timers, the messages that wait for their commits, and which primaries are still peering. Does
//! not know: which PGs the map assigns to the OSD, and what their actions mean.
//!
//! Invariants
//! 1. A PG is kept under its own id, and `ids` has exactly those ids.
//! 2. The timers are exactly the deadlines of the entries.

use std::collections::BTreeSet;

use osd_pg::{AfterCommit, Background, Pg, Ticket, TicketMap};
use rustc_hash::FxHashMap;
use types::{Epoch, PgId, ShardId, ShardedPgId, Time};
use wire::PgBody;

/// The PGs of one OSD.
#[derive(Debug, Default)]
pub(crate) struct PgTable {
    /// Each event looks its PG up several times, so this is a hash table.
    entries: FxHashMap<ShardedPgId, Box<Entry>>,
    ids: BTreeSet<ShardedPgId>,
    timers: BTreeSet<(Time, ShardedPgId)>,
    /// The primaries that are not active yet.
    peering: BTreeSet<ShardedPgId>,
    /// Bytes recovered by PGs that have since left this OSD or were merged.
    recovered_by_removed: u64,
}

#[derive(Debug)]
struct Entry {
    pg: Pg,
    deadline: Option<Time>,
    after_commit: TicketMap<Vec<AfterCommit>>,
}

impl PgTable {
    pub fn get(&self, id: ShardedPgId) -> Option<&Pg> {
        self.entries.get(&id).map(|entry| &entry.pg)
    }

    /// The caller must call [`Self::refresh`] after the PG has handled an event.
    pub fn get_mut(&mut self, id: ShardedPgId) -> Option<&mut Pg> {
        self.entries.get_mut(&id).map(|entry| &mut entry.pg)
    }

    /// Changes no PG's deadline, so it needs no [`Self::refresh`].
    pub fn note_slow_link(&mut self, osd: types::OsdId, moved: Time) {
        self.entries.values_mut().for_each(|entry| entry.pg.note_slow_link(osd, moved));
    }

    pub fn contains(&self, id: ShardedPgId) -> bool {
        self.entries.contains_key(&id)
    }

    pub fn count(&self) -> usize {
        self.entries.len()
    }

    pub fn iter(&self) -> impl Iterator<Item = &Pg> {
        self.ids.iter().map(|id| &self.entries[id].pg)
    }

    pub fn ids(&self) -> impl Iterator<Item = ShardedPgId> {
        self.ids.iter().copied()
    }

    /// The PGs that have not received the map of this epoch.
    pub fn behind(&self, epoch: Epoch) -> Vec<ShardedPgId> {
        self.iter().filter(|pg| pg.epoch() < epoch).map(Pg::sharded_id).collect()
    }

    /// This OSD's replica of a PG, or its shards.
    pub fn shards_of(&self, pg: PgId) -> impl Iterator<Item = &Pg> {
        let last = ShardedPgId { pg, shard: ShardId(i8::MAX) };
        let replica = self.get(pg.into());
        let shards = replica.is_none().then(|| self.ids.range(ShardedPgId::from(pg)..=last)).into_iter().flatten();
        replica.into_iter().chain(shards.map(|id| &self.entries[id].pg))
    }

    /// The replica or shard that is the PG's primary, if it is on this OSD.
    pub fn primary_shard(&self, pg: PgId) -> Option<ShardedPgId> {
        self.shards_of(pg).find(|shard| shard.is_primary()).map(Pg::sharded_id)
    }

    /// Bytes recovered since the process started. The count never decreases, because rates are derived from it.
    pub fn recovered_bytes(&self) -> u64 {
        self.recovered_by_removed + self.iter().map(Pg::recovered_bytes).sum::<u64>()
    }

    pub fn insert(&mut self, pg: Pg) {
        self.ids.insert(pg.sharded_id());
        self.entries
            .insert(pg.sharded_id(), Box::new(Entry { pg, deadline: None, after_commit: TicketMap::default() }));
    }

    /// Returns the PG, and whether it was the last primary here that was peering.
    pub fn remove(&mut self, id: ShardedPgId) -> Option<(Pg, bool)> {
        let Entry { pg, deadline, .. } = *self.entries.remove(&id)?;
        self.ids.remove(&id);
        self.recovered_by_removed += pg.recovered_bytes();
        if let Some(at) = deadline {
            self.timers.remove(&(at, id));
        }
        Some((pg, self.end_peering(id)))
    }

    /// Keeps messages until the commit of this ticket is durable.
    pub fn defer(&mut self, id: ShardedPgId, ticket: Ticket, messages: Vec<AfterCommit>) {
        if !messages.is_empty() {
            let entry = self.entries.get_mut(&id).expect("the PG that commits is in the table");
            entry.after_commit.insert(ticket, messages);
        }
    }

    /// The messages that waited for a commit; `None` if the PG is gone.
    ///
    /// `is_durable` says which later commits are durable too. An acknowledgement covers all earlier writes, so it is
    /// left out if the PG's next one is about to follow.
    pub fn take_deferred(
        &mut self,
        id: ShardedPgId,
        ticket: Ticket,
        is_durable: impl FnOnce(Ticket) -> bool,
    ) -> Option<Vec<AfterCommit>> {
        let deferred = &mut self.entries.get_mut(&id)?.after_commit;
        let messages = deferred.remove(ticket).unwrap_or_default();
        let is_covered = deferred.first().is_some_and(|(next, later)| covers(later, &messages) && is_durable(next));
        Some(if is_covered { Vec::new() } else { messages })
    }

    /// The earliest timer.
    pub fn deadline(&self) -> Time {
        self.timers.first().map_or(Time::FAR_FUTURE, |(at, _)| *at)
    }

    /// The PGs whose timers have expired, earliest first.
    pub fn due(&self, now: Time) -> Vec<ShardedPgId> {
        self.timers.iter().take_while(|(at, _)| *at <= now).map(|(_, id)| *id).collect()
    }

    /// Updates the PG's timer and peering state after an event. Returns its background work, and whether it was the last
    /// primary here to finish peering.
    pub fn refresh(&mut self, now: Time, id: ShardedPgId) -> Option<(Background, bool)> {
        let entry = self.entries.get_mut(&id)?;
        let deadline = entry.pg.deadline().map(|deadline| deadline.max(now));
        if deadline != entry.deadline {
            if let Some(old) = std::mem::replace(&mut entry.deadline, deadline) {
                self.timers.remove(&(old, id));
            }
            self.timers.extend(deadline.map(|new| (new, id)));
        }
        let background = entry.pg.background();
        if entry.pg.is_peering() {
            self.peering.insert(id);
            return Some((background, false));
        }
        Some((background, self.end_peering(id)))
    }

    fn end_peering(&mut self, id: ShardedPgId) -> bool {
        !self.peering.is_empty() && self.peering.remove(&id) && self.peering.is_empty()
    }

    pub fn assert_invariants(&self) {
        assert_eq!(self.ids.len(), self.entries.len(), "each PG has its id in the order");
        for (id, entry) in self.ids.iter().map(|id| (id, &self.entries[id])) {
            assert_eq!(*id, entry.pg.sharded_id(), "a PG is kept under its own id");
            assert!(entry.deadline.is_none_or(|at| self.timers.contains(&(at, *id))), "a deadline has a timer");
        }
    }
}

/// Whether both are acknowledgements of writes to the same primary in the same interval, and `later` includes `earlier`.
fn covers(later: &[AfterCommit], earlier: &[AfterCommit]) -> bool {
    let acknowledgement = |messages: &[AfterCommit]| match messages {
        [AfterCommit::Send { to, message }] if let PgBody::Replicated { version } = message.body => {
            Some(((*to, message.to_shard, message.interval), version))
        }
        _ => None,
    };
    let both = acknowledgement(later).zip(acknowledgement(earlier));
    both.is_some_and(|((later_to, later), (earlier_to, earlier))| later_to == earlier_to && later >= earlier)
}

#[cfg(test)]
mod tests {
    use osd_pg::PgConfig;
    use types::{LogVersion, OsdId};
    use wire::PgMessage;

    use super::*;

    /// The numbers of the messages that leave when the first `durable` commits end in one event.
    fn sent(deferred: &[(OsdId, Epoch, PgBody)], durable: u64) -> Vec<u64> {
        let map = crate::copies::tests::map();
        let pg = PgId { pool: *map.pools.keys().next().unwrap(), seed: 0 };
        let id = ShardedPgId::from(pg);
        let mut table = PgTable::default();
        table.insert(Pg::create(PgConfig::new(OsdId(0)), id, map, Epoch::ZERO, Time::ZERO, &mut Vec::new()));
        for (number, (to, interval, body)) in (0..).zip(deferred.iter().cloned()) {
            let (from_shard, to_shard) = (ShardId::WHOLE, ShardId::WHOLE);
            let message = Box::new(PgMessage { pg, epoch: interval, interval, body, from_shard, to_shard });
            table.defer(id, Ticket(number), vec![AfterCommit::Send { to, message }]);
        }
        let is_durable = |next: Ticket| next.0 < durable;
        (0..durable)
            .filter(|number| !table.take_deferred(id, Ticket(*number), is_durable).unwrap().is_empty())
            .collect()
    }

    fn acknowledgement(to: u32, interval: u32, number: u64) -> (OsdId, Epoch, PgBody) {
        (OsdId(to), Epoch(interval), PgBody::Replicated { version: LogVersion::new(Epoch(1), number) })
    }

    #[test]
    fn writes_that_become_durable_together_get_the_acknowledgement_of_the_last_durable_one() {
        let writes = [1, 2, 3].map(|number| acknowledgement(1, 5, number));
        assert_eq!([1, 2, 3].map(|durable| sent(&writes, durable)), [[0], [1], [2]]);
    }

    #[test]
    fn an_acknowledgement_covers_none_for_another_primary_or_interval_and_no_other_message() {
        let other = (OsdId(1), Epoch(5), PgBody::ReservationGrant);
        for next in [acknowledgement(2, 5, 3), acknowledgement(1, 6, 3), acknowledgement(1, 5, 1), other.clone()] {
            assert_eq!(sent(&[acknowledgement(1, 5, 2), next], 2), [0, 1]);
        }
        assert_eq!(sent(&[other, acknowledgement(1, 5, 2)], 2), [0, 1]);
    }
}
