//! A data shard's or a replica's side of a direct read (decisions 0490 and 0820).
//!
//! The shard replies with whatever version it has. It needs no lease and no state of peering, because the client
//! accepts only the version that the primary has named.
//!
//! Invariant: the version and the data of a reply belong together.

use types::{Error, Extent, ObjectId, Result, SnapshotId, StoreRead, StoreReadResult, simulation::SituationBug};
use wire::{ClientOp, OpFailure, OpFlags, OpSuccess, OpTarget, SubOp, SubOpResult};

use crate::{
    OpenOp, SessionId,
    backend::Backend,
    metadata::Metadata,
    outbox::{Outbox, Pending},
    snapshots::{check_snapshots, listed_of_name},
    view::View,
    write::{ObjectState, candidates_read},
};

/// A client's read of a range of this shard.
#[derive(Debug)]
pub(crate) struct ShardRequest {
    open: OpenOp,
    object: ObjectId,
    extent: Extent,
}

pub(crate) struct DirectServer<'a> {
    pub view: &'a View,
    pub meta: &'a Metadata,
    pub backend: &'a Backend,
    pub out: &'a mut Outbox,
}

impl DirectServer<'_> {
    pub(crate) fn begin(&mut self, session: SessionId, op: Box<ClientOp>) {
        // The read has no place in the order of the PG's operations.
        let open = OpenOp::new(0, self.out.now, session, op);
        let request = match self.check(&open.op) {
            Ok((object, extent)) => Box::new(ShardRequest { open, object, extent }),
            Err(error) => return self.reply(open, Err(error)),
        };
        match request.open.op.snapshot {
            SnapshotId::HEAD => self.read(request),
            snapshot => self.out.read(vec![candidates_read(&request.object, snapshot)], Pending::DirectFind(request)),
        }
    }

    fn check(&self, op: &ClientOp) -> Result<(ObjectId, Extent)> {
        let (OpTarget::Object { name, hash }, [SubOp::Read(extent)]) = (&op.target, op.ops.as_slice()) else {
            return Err(Error::invalid("invalid shard read: expected one read of one object"));
        };
        check_snapshots(op)?;
        let shard = self.backend.shard(self.view.me.shard);
        if shard.is_some_and(|(layout, position)| position >= layout.data_shards()) {
            return Err(Error::invalid(format!("{} is not a data shard", self.view.sharded_id())));
        }
        Ok((ObjectId::head(self.view.pg.pool, *hash, name.clone()), *extent))
    }

    /// The store has listed the objects that may hold the snapshot. A wrong choice has another version.
    pub(crate) fn continue_find(&mut self, mut request: Box<ShardRequest>, results: Vec<Result<StoreReadResult>>) {
        match listed_of_name(&request.object, results).map(|listed| listed.into_iter().next()) {
            Ok(Some(object)) => {
                request.object = object;
                self.read(request);
            }
            Ok(None) => self.reply(request.open, Err(absent())),
            Err(error) => self.reply(request.open, Err(error)),
        }
    }

    fn read(&mut self, request: Box<ShardRequest>) {
        let ShardRequest { open, object, extent } = &*request;
        let is_missing = self.meta.missing().contains(object) && !is_stale_read_planted();
        if is_missing || self.view.is_removing {
            return self.reply(request.open, Err(absent()));
        }
        let data = if open.op.flags.contains(OpFlags::READER_CHECKS) {
            StoreRead::Unchecked { object: object.clone(), extent: *extent }
        } else {
            StoreRead::Data { object: object.clone(), extent: *extent }
        };
        let reads = vec![StoreRead::Meta { object: object.clone() }, data];
        // Nothing locks the object here, and the two reads can see different moments.
        if SituationBug::ChangedShardRead.is_planted() {
            self.out.read(reads, Pending::DirectRange(request));
        } else {
            self.out.read_unchanged(reads, Pending::DirectRange(request));
        }
    }

    pub(crate) fn finish(&mut self, request: ShardRequest, results: Vec<Result<StoreReadResult>>) {
        self.reply(request.open, part_of(results));
    }

    fn reply(&mut self, open: OpenOp, outcome: Result<OpSuccess>) {
        self.out.reply(self.view, open, outcome.map_err(|error| OpFailure { error, step: None }));
    }
}

pub(crate) fn is_stale_read_planted() -> bool {
    SituationBug::StaleShardRead.is_planted() || SituationBug::StaleReplicaRead.is_planted()
}

fn absent() -> Error {
    Error::retry("this shard does not have the object")
}

fn part_of(results: Vec<Result<StoreReadResult>>) -> Result<OpSuccess> {
    let unexpected = || Error::internal("the store returned an unexpected result");
    let [meta, data] = <[_; 2]>::try_from(results).map_err(|_| unexpected())?;
    let StoreReadResult::Meta(meta) = meta? else { return Err(unexpected()) };
    let info = ObjectState::new(meta)?.existing.ok_or_else(absent)?.info;
    let data = match data? {
        StoreReadResult::Data(data) => SubOpResult::Data(data),
        StoreReadResult::Unchecked { data, checksum } => SubOpResult::Unchecked { data, checksum },
        _ => return Err(unexpected()),
    };
    let stat = SubOpResult::Stat { size: info.size, modified_ms: info.modified_ms };
    Ok(OpSuccess { version: info.version, user_version: info.user_version, results: vec![stat, data] })
}
