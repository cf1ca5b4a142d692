//! The seam between a PG and the way its pool stores objects: as replicas or as erasure-coded shards.
//!
//! The backend answers five questions. The rest of the PG asks them here and does not match on the pool kind.
//!
//! | question | functions |
//! | --- | --- |
//! | how a planned write becomes one transaction per shard | `prepare_write`, `shard_writes` |
//! | how a logical range is read | `load` |
//! | which peers suffice to serve and to recover | `choose_log`, `wanted_acting`, `interval::ShardQuorum` |
//! | how a shard of an object is rebuilt | `load_part`, `complete_pulled`, [`Backend::stored_bytes`] |
//! | how shards are verified against each other | [`Digester`], [`Backend::compare`] |

use std::sync::Arc;

use bytes::Bytes;
use map::ClusterMap;
use osd_erasure::Layout;
use types::{ObjectId, OsdId, PoolId, ShardId, StoreRead, Transaction};
use wire::{LogEntry, PgInfo};

use crate::{
    ClassCalls, PeerId,
    erasure::{self, Change, ShardWrite},
    peering::{Choice, Wish, choose_among_replicas, choose_among_shards},
    pg::{Pending, Pg},
    recovery::Arrival,
    scrub::{Copy, Verdict, compare_replicas, compare_shards},
    turn::Turn,
    write::{Existing, Loaded},
};

/// How a pool stores its objects. It never changes.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Backend {
    Replicated,
    Erasure(Layout),
}

/// What a digest must know about the replica or shard that it reads.
#[derive(Debug, Clone, Copy)]
pub struct Digester(pub(crate) Option<(Layout, usize)>);

impl Backend {
    /// A pool that no longer exists counts as replicated: its PGs only remove themselves.
    pub fn of(map: &ClusterMap, pool: PoolId) -> Self {
        let Some(code) = map.pools.get(&pool).and_then(|pool| pool.erasure()) else { return Self::Replicated };
        let layout = Layout::new(code.data_shards, code.parity_shards, code.stripe_unit);
        Self::Erasure(layout.expect("the monitors accept only layouts that the codec supports"))
    }

    /// The layout and the position of a shard; `None` for a replica.
    pub fn shard(self, shard: ShardId) -> Option<(Layout, usize)> {
        match self {
            Self::Replicated => None,
            Self::Erasure(layout) => Some((layout, shard.position()?)),
        }
    }

    /// Whether this replica or shard stores the omaps of objects.
    pub fn holds_omap(self, shard: ShardId) -> bool {
        self.shard(shard).is_none_or(|(layout, position)| erasure::holds_omap(layout, position))
    }

    /// How many bytes of an object of this size the replica or shard stores.
    pub fn stored_bytes(self, size: u64, shard: ShardId) -> u64 {
        self.shard(shard).map_or(size, |(layout, position)| layout.shard_size(size, position))
    }

    /// The writes that store recovered bytes. Decoding turns holes into zeroes, so a shard skips blocks of zeroes.
    pub fn recovered_writes(self, offset: u64, data: Bytes) -> Vec<(u64, Bytes)> {
        match self {
            Self::Replicated => vec![(offset, data)],
            Self::Erasure(_) => osd_erasure::data_runs(offset, &data),
        }
    }

    /// Whether recovery may copy only the changed bytes. The log has logical ranges, which do not apply to a shard.
    pub fn recovers_changes(self) -> bool {
        matches!(self, Self::Replicated)
    }

    /// Whose log is authoritative.
    pub fn choose_log(self, infos: &[(PeerId, &PgInfo)], own: PeerId) -> Choice {
        match self {
            Self::Replicated => choose_among_replicas(infos, own),
            Self::Erasure(_) => choose_among_shards(infos, own),
        }
    }

    /// Compares the replicas or shards of one object. `parity` gives a member's parity digest.
    pub fn compare<'d>(
        self,
        object: &ObjectId,
        newest: Option<&LogEntry>,
        copies: &[Copy<'_>],
        parity: impl Fn(PeerId) -> Option<&'d [u8]>,
    ) -> Option<Verdict> {
        match self {
            Self::Replicated => compare_replicas(object, newest, copies),
            Self::Erasure(layout) => compare_shards(layout, object, newest, copies, parity),
        }
    }
}

impl Pg {
    /// For digests of what this member stores.
    pub fn digester(&self) -> Digester {
        Digester(self.backend.shard(self.me.shard))
    }

    /// The acting set that can serve with the authority's log.
    pub(crate) fn wanted_acting(&self, authority: PeerId) -> Wish {
        match self.backend {
            Backend::Replicated => self.wanted_replicas(authority),
            Backend::Erasure(layout) => self.wanted_shards(layout, authority),
        }
    }

    /// Reads an object as a client sees it, and runs the operation's class methods.
    pub(crate) fn load(
        &mut self,
        object: &ObjectId,
        reads: Vec<StoreRead>,
        calls: Option<Box<ClassCalls>>,
        pending: Pending,
        turn: &mut Turn<'_>,
    ) {
        match self.backend {
            Backend::Replicated => self.read_and_call(reads, calls, pending, turn),
            Backend::Erasure(_) => self.load_from_shards(object, reads, calls, pending, turn),
        }
    }

    /// Reads a part of an object as the target must store it.
    pub(crate) fn load_part(&mut self, object: &ObjectId, target: PeerId, reads: Vec<StoreRead>, turn: &mut Turn<'_>) {
        let pending = Pending::PushLoad(object.clone(), target);
        match self.backend.shard(target.shard) {
            None => self.read(reads, pending, turn),
            Some((_, position)) => self.load_shard(object, position, reads, pending, turn),
        }
    }

    /// Handles a part that the primary pulled. Another shard sends no data, so the primary decodes its own first.
    pub(crate) fn complete_pulled(&mut self, from: PeerId, arrival: Arrival, turn: &mut Turn<'_>) {
        match self.backend.shard(self.me.shard) {
            None => self.receive_pulled(from, &arrival, turn),
            Some((layout, position)) => self.decode_pulled(layout, position, from, arrival.into_chunk(), turn),
        }
    }

    /// Returns `loaded` if the first write in the object's queue can run now. Otherwise starts to read the old content
    /// that the write needs; `resume_write` follows.
    pub(crate) fn prepare_write(&mut self, object: &ObjectId, loaded: Loaded, turn: &mut Turn<'_>) -> Option<Loaded> {
        match self.backend {
            Backend::Erasure(layout) if loaded.old.is_none() => self.load_old_content(layout, object, loaded, turn),
            Backend::Erasure(_) | Backend::Replicated => Some(loaded),
        }
    }

    /// The transaction of each shard, by position; empty if every member commits the planned transaction itself.
    /// `before` is the object of the last entry, as it was.
    pub(crate) fn shard_writes(
        &mut self,
        (entries, transaction): (&[Arc<LogEntry>], &Transaction),
        before: Option<&Existing>,
        loaded: &Loaded,
    ) -> Vec<ShardWrite> {
        let Backend::Erasure(layout) = self.backend else { return Vec::new() };
        let writes = Change { layout, pg: self.pg, entries, transaction, before, loaded }.encode();
        self.erasure.counters.note_writes(&writes);
        writes
    }

    /// The pg_temp that `Wish` asks for, if any.
    pub(crate) fn acting_wish(&self, authority: PeerId) -> Option<Vec<OsdId>> {
        match self.wanted_acting(authority) {
            Wish::Change(osds) => Some(osds),
            Wish::Keep | Wish::Impossible => None,
        }
    }
}
