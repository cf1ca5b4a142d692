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

use std::{collections::BTreeSet, sync::Arc};

use map::ClusterMap;
use osd_erasure::Layout;
use types::{LogVersion, ObjectId, PoolId, Release, ShardId, StoreRead, Transaction};
use wire::{ClientOp, LogEntry, PgInfo, PgLogSlice, Undo};

use crate::{
    ClassCalls, PeerId,
    erasure::{self, Change, Erasure, ShardWrite},
    metadata::Metadata,
    outbox::{Outbox, Pending},
    peering::{Choice, choose_among_replicas, choose_among_shards},
    scrub::{Copy, Verdict, compare_replicas, compare_shards},
    stored::Changes,
    view::View,
    write::{Existing, Loaded},
};

/// How a pool stores its objects. The variant never changes.
#[derive(Debug)]
pub(crate) enum Backend {
    Replicated,
    Erasure(Box<Erasure>),
}

/// What a digest must know about the replica or shard that it reads.
#[derive(Debug, Clone, Copy)]
pub struct Digester(pub(crate) Option<(Layout, usize)>);

impl Backend {
    /// A pool that no longer exists counts as replicated: its PGs only remove themselves.
    pub fn of(map: &ClusterMap, pool: PoolId) -> Self {
        let Some(code) = map.pools.get(&pool).and_then(|pool| pool.erasure()) else { return Self::Replicated };
        let layout = Layout::new(code.data_shards, code.parity_shards, code.stripe_unit);
        Self::Erasure(Box::new(Erasure::new(layout.expect("the monitors accept only layouts that the codec supports"))))
    }

    /// The layout and the position of a shard; `None` for a replica.
    pub fn shard(&self, shard: ShardId) -> Option<(Layout, usize)> {
        match self {
            Self::Replicated => None,
            Self::Erasure(erasure) => Some((erasure.layout(), shard.position()?)),
        }
    }

    /// Whether this replica or shard stores the omaps of objects.
    pub fn holds_omap(&self, shard: ShardId) -> bool {
        self.shard(shard).is_none_or(|(layout, position)| erasure::holds_omap(layout, position))
    }

    /// How many bytes of an object of this size the replica or shard stores.
    pub fn stored_bytes(&self, size: u64, shard: ShardId) -> u64 {
        self.shard(shard).map_or(size, |(layout, position)| layout.shard_size(size, position))
    }

    /// Whether recovery may copy only the changed bytes. The log has logical ranges, which do not apply to a shard.
    pub fn recovers_changes(&self) -> bool {
        matches!(self, Self::Replicated)
    }

    /// Whose log is authoritative.
    pub fn choose_log(&self, infos: &[(PeerId, &PgInfo)], own: PeerId) -> Choice {
        match self {
            Self::Replicated => choose_among_replicas(infos, own),
            Self::Erasure(_) => choose_among_shards(infos, own),
        }
    }

    /// Compares the replicas or shards of one object. `parity` gives a member's parity digest.
    pub fn compare<'d>(
        &self,
        object: &ObjectId,
        newest: Option<&LogEntry>,
        copies: &[Copy<'_>],
        parity: impl Fn(PeerId) -> Option<&'d [u8]>,
    ) -> Option<Verdict> {
        match self {
            Self::Replicated => compare_replicas(object, newest, copies),
            Self::Erasure(erasure) => compare_shards(erasure.layout(), object, newest, copies, parity),
        }
    }

    pub fn erasure(&self) -> Option<&Erasure> {
        match self {
            Self::Replicated => None,
            Self::Erasure(erasure) => Some(erasure),
        }
    }

    pub fn erasure_mut(&mut self) -> Option<&mut Erasure> {
        match self {
            Self::Replicated => None,
            Self::Erasure(erasure) => Some(erasure),
        }
    }

    pub fn digester(&self, shard: ShardId) -> Digester {
        Digester(self.shard(shard))
    }

    /// Reads an object as a client sees it, and runs the operation's class methods.
    pub fn load(
        &mut self,
        object: &ObjectId,
        reads: Vec<StoreRead>,
        calls: Option<Box<ClassCalls>>,
        pending: Pending,
        out: &mut Outbox,
    ) {
        match self {
            Self::Replicated => out.read_and_call(reads, calls, pending),
            Self::Erasure(erasure) => erasure.load_from_shards(object, reads, calls, pending, out),
        }
    }

    /// Reads a part of an object as the target must store it.
    pub fn load_part(
        &mut self,
        object: &ObjectId,
        target: PeerId,
        reads: Vec<StoreRead>,
        pending: Pending,
        out: &mut Outbox,
    ) {
        match self.erasure_mut().zip(target.shard.position()) {
            // A push can be cancelled, and its object written, while the store still reads.
            None => out.read_unchanged(reads, pending),
            Some((erasure, position)) => erasure.load_shard(object, position, reads, pending, out),
        }
    }

    /// Returns `loaded` if the write can run now. Otherwise starts to read the old content that the write needs.
    pub fn prepare_write(
        &mut self,
        object: &ObjectId,
        op: &ClientOp,
        loaded: Loaded,
        out: &mut Outbox,
    ) -> Option<Loaded> {
        match self {
            Self::Erasure(erasure) if loaded.old.is_none() => erasure.load_old_content(object, op, loaded, out),
            Self::Erasure(_) | Self::Replicated => Some(loaded),
        }
    }

    /// The transaction of each shard, by position; empty if every member commits the planned transaction itself.
    /// `before` is the object of the last entry, as it was.
    pub fn shard_writes(
        &mut self,
        view: &View,
        (entries, transaction): (&[Arc<LogEntry>], &Transaction),
        before: Option<&Existing>,
        loaded: &Loaded,
    ) -> Vec<ShardWrite> {
        let Self::Erasure(erasure) = self else { return Vec::new() };
        let layout = erasure.layout();
        let memory = view.config.shard_memory;
        erasure.encode(&Change { layout, memory, pg: view.pg, entries, transaction, before, loaded })
    }

    /// The object is about to change.
    pub fn cancel_loads(&mut self, object: &ObjectId) {
        if let Self::Erasure(erasure) = self {
            erasure.cancel_loads(object);
        }
    }

    /// Keeps the undo records of a write. The deletion of a missing object has none: it would restore stale content.
    pub fn add_undo(&mut self, records: &[Undo], meta: &mut Metadata) {
        let Self::Erasure(erasure) = self else { return };
        for undo in records {
            if !meta.missing().contains(&undo.object) {
                erasure.undo_mut().add(undo, meta.changes());
            } else if let Some(stash) = &undo.stash {
                meta.changes().remove_object(stash.clone());
            }
        }
    }

    /// Discards all undo records.
    pub fn clear_undo(&mut self, changes: &mut Changes) {
        if let Self::Erasure(erasure) = self {
            erasure.undo_mut().clear(changes);
        }
    }

    /// All members have committed the entries up to this version.
    pub fn raise_commit_floor(&mut self, view: &View, meta: &mut Metadata, committed: LogVersion) {
        if let Self::Erasure(erasure) = self {
            return erasure.raise_commit_floor(meta, committed);
        }
        let floor = committed.min(meta.log().head());
        // Later peering may overrule an interval below `min_size`. A pool of size 1 has no replica to overrule.
        if floor > meta.info().commit_floor.unwrap_or_default()
            && view.interval.size > 1
            && view.interval.may_serve()
            && view.map.daemons_support(Release::SIXTH)
        {
            // While writes continue, their commits carry the floor.
            meta.raise_commit_floor(floor, floor == meta.log().head());
        }
    }

    /// Reverses divergent entries from undo records. Returns the transaction and the objects that it restores.
    pub fn roll_back(&mut self, meta: &mut Metadata, authoritative: &PgLogSlice) -> (Transaction, BTreeSet<ObjectId>) {
        self.erasure_mut().map(|erasure| erasure.roll_back(meta, authoritative)).unwrap_or_default()
    }
}
