//! A replica or shard replies to the primary's reads of ranges. Strays reply too, and so does a member whose object a
//! scrub has marked as missing: either may hold the last intact copy of a block.
//!
//! The version is read first and the data afterwards. The parts of one store read can see different moments, so
//! reading both together could pair the new version of an object with its old data.

use types::{
    Result, StoreRead, StoreReadResult,
    simulation::{Bug, planted},
};
use wire::{PgBody, ShardRead, ShardReply};

use crate::{
    PeerId,
    outbox::{FollowUp, Outbox, Pending},
    view::View,
    write::ObjectState,
};

pub(crate) struct RangeServer<'a> {
    pub view: &'a View,
    pub out: &'a mut Outbox,
}

impl RangeServer<'_> {
    pub(crate) fn handle_shard_read(&mut self, from: PeerId, read: ShardRead) {
        let meta = StoreRead::Meta { object: read.object.clone() };
        self.out.read(vec![meta], Pending::ShardVersion(from, Box::new(read)));
    }

    pub(crate) fn check_shard_version(&mut self, to: PeerId, read: ShardRead, results: Vec<Result<StoreReadResult>>) {
        let version = match results.into_iter().next() {
            Some(Ok(StoreReadResult::Meta(meta))) => {
                ObjectState::new(meta).map(|state| state.existing.map(|existing| existing.info.version))
            }
            Some(Err(error)) => Err(error),
            _ => Err(types::Error::internal("the store returned an unexpected result")),
        };
        match version {
            Ok(Some(version)) if version == read.version || planted(Bug::ShardVersionIgnored) => {
                self.read_shard(to, read);
            }
            Ok(_) => self.reply_to_shard_read(to, read.number, ShardReply::Absent),
            Err(error) => self.reply_damaged(to, &read, &error),
        }
    }

    /// Reads the range. The caller has established that the object has the requested version.
    pub(crate) fn read_shard(&mut self, to: PeerId, read: ShardRead) {
        let (object, extent) = (read.object.clone(), read.extent);
        let range =
            if read.extents_only { StoreRead::Extents { object, extent } } else { StoreRead::Data { object, extent } };
        self.out.read(vec![range], Pending::ShardRange(to, Box::new(read)));
    }

    pub(crate) fn finish_shard_read(&mut self, to: PeerId, read: &ShardRead, results: Vec<Result<StoreReadResult>>) {
        let reply = match results.into_iter().next() {
            Some(Ok(StoreReadResult::Data(data))) => ShardReply::Data(data),
            Some(Ok(StoreReadResult::Extents(extents))) => ShardReply::Extents(extents),
            Some(Err(error)) => return self.reply_damaged(to, read, &error),
            _ => ShardReply::Absent,
        };
        self.reply_to_shard_read(to, read.number, reply);
    }

    fn reply_damaged(&mut self, to: PeerId, read: &ShardRead, error: &types::Error) {
        tracing::warn!(pg = %self.view.sharded_id(), object = %read.object, %error, "cannot read a shard");
        self.reply_to_shard_read(to, read.number, ShardReply::Damaged);
    }

    fn reply_to_shard_read(&mut self, to: PeerId, number: u64, reply: ShardReply) {
        if to == self.view.me {
            self.out.follow_up(FollowUp::OwnRange(number, reply));
        } else {
            self.out.send(self.view, to, PgBody::ShardReply { number, reply });
        }
    }
}
