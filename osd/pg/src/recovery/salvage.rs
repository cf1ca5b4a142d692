//! Repairs the primary's replica block by block, when every replica of an object is damaged somewhere.
//!
//! The primary finds its damaged blocks by bisection and reads each from the first peer that has it intact. A deep scrub
//! then repairs the other replicas from the primary's.
//!
//! Invariants
//! 1. The object is in the missing set throughout, so no write changes it.
//! 2. A block is replaced only by the same block of the same version. A crash therefore leaves a valid replica.

use std::collections::{BTreeMap, BTreeSet};

use types::{
    Epoch, Extent, LogVersion, ObjectId, Release, Result, StoreOp, StoreRead, StoreReadResult, Time, Transaction,
    limits,
};
use wire::{PgBody, ShardRead, ShardReply};

use super::RecoveryHandler;
use crate::{
    Fullness, PeerId,
    blocks::{middle, span},
    outbox::{FollowUp, Pending},
    write::ObjectState,
};

#[derive(Debug, Default)]
pub(super) struct Salvages {
    /// By the number of the request that each one waits for.
    open: BTreeMap<u64, Salvage>,
    requests: u64,
}

#[derive(Debug)]
struct Salvage {
    object: ObjectId,
    version: LogVersion,
    /// The ranges to check, the current one last.
    ranges: Vec<Extent>,
    /// The members that cannot read the current range.
    failed: BTreeSet<PeerId>,
    /// When a peer was asked; `None` during a local read.
    sent_at: Option<Time>,
    repaired_blocks: u64,
    lost_blocks: u64,
}

impl Salvages {
    pub fn contains(&self, object: &ObjectId) -> bool {
        self.open.values().any(|salvage| salvage.object == *object)
    }

    fn wait(&mut self, salvage: Salvage) -> u64 {
        self.requests += 1;
        self.open.insert(self.requests, salvage);
        self.requests
    }
}

impl Salvage {
    fn next_range(&mut self) {
        self.ranges.pop();
        self.failed.clear();
    }

    /// Replaces the current range by its halves. Returns `false` for a single block.
    fn bisect(&mut self, range: Extent) -> bool {
        let Some(middle) = middle(range) else { return false };
        self.next_range();
        self.ranges.extend([span(middle, range.end()), span(range.offset, middle)]);
        true
    }
}

impl RecoveryHandler<'_> {
    pub(super) fn begin_salvage(&mut self, object: &ObjectId, version: LogVersion) {
        let salvage = Salvage {
            object: object.clone(),
            version,
            ranges: Vec::new(),
            failed: BTreeSet::new(),
            sent_at: None,
            repaired_blocks: 0,
            lost_blocks: 0,
        };
        let number = self.recovery.salvages.wait(salvage);
        self.out.read(vec![StoreRead::Meta { object: object.clone() }], Pending::Salvage(number));
    }

    /// Handles a local read: first of the metadata, then of the current range.
    pub(crate) fn continue_salvage(&mut self, number: u64, mut results: Vec<Result<StoreReadResult>>) {
        let Some(mut salvage) = self.recovery.salvages.open.remove(&number) else { return };
        match (salvage.ranges.last().copied(), results.pop()) {
            (None, Some(Ok(StoreReadResult::Meta(meta)))) => match ObjectState::new(meta).map(|state| state.existing) {
                Ok(Some(existing)) if existing.info.version == salvage.version => {
                    salvage.ranges.push(span(0, existing.meta.size))
                }
                _ => return self.keep_damaged(&salvage.object),
            },
            (None, _) => return self.keep_damaged(&salvage.object),
            (Some(_), Some(Ok(_))) => salvage.next_range(),
            (Some(range), _) => {
                if !salvage.bisect(range) {
                    salvage.failed.insert(self.view.me);
                }
            }
        }
        self.advance_salvage(salvage);
    }

    /// Handles a peer's reply for the current block.
    pub(crate) fn handle_block(&mut self, from: PeerId, number: u64, reply: ShardReply) {
        let Some(mut salvage) = self.recovery.salvages.open.remove(&number) else { return };
        if self.view.fullness == Fullness::Exhausted {
            // A block that cannot be stored is not lost. The object stays missing, and its repair restarts later.
            self.recovery.failed_sources.remove(&salvage.object);
            return;
        }
        match (salvage.ranges.last().copied(), reply) {
            (Some(extent), ShardReply::Data(data)) if data.len() as u64 == extent.length => {
                let object = salvage.object.clone();
                // A write alone would leave the object's last, partial block damaged.
                let ops = vec![
                    StoreOp::Zero { object: object.clone(), extent },
                    StoreOp::Write { object, offset: extent.offset, data },
                ];
                self.meta.commit(self.out, Transaction::of(ops), Pending::Logged(self.meta.log().head()), Vec::new());
                salvage.repaired_blocks += 1;
                salvage.next_range();
            }
            _ => {
                salvage.failed.insert(from);
            }
        }
        self.advance_salvage(salvage);
    }

    pub(super) fn resend_salvages(&mut self, sent_before: Time) {
        let late = self
            .recovery
            .salvages
            .open
            .extract_if(.., |_, salvage| salvage.sent_at.is_some_and(|at| at <= sent_before));
        for (number, salvage) in late.collect::<Vec<_>>() {
            let Some((peer, extent)) = self.salvage_source(&salvage).zip(salvage.ranges.last().copied()) else {
                self.advance_salvage(salvage);
                continue;
            };
            // The number stays, so that a slow disk's reply to the earlier request still counts.
            let (object, version) = (salvage.object.clone(), salvage.version);
            self.recovery.salvages.open.insert(number, Salvage { sent_at: Some(self.out.now), ..salvage });
            let read = ShardRead { number, object, version, extent, extents_only: false };
            self.out.send(self.view, peer, PgBody::ShardRead(read));
        }
    }

    /// The next peer to ask for the current block. Only a replica of release 3 or later replies.
    fn salvage_source(&self, salvage: &Salvage) -> Option<PeerId> {
        let with_copy = self.peers.iter().filter(|(_, peer)| peer.info.history.epoch_created > Epoch::ZERO);
        let source = with_copy.map(|(id, _)| *id).find(|id| !salvage.failed.contains(id));
        source.filter(|_| self.view.map.daemons_support(Release::THIRD))
    }

    fn advance_salvage(&mut self, mut salvage: Salvage) {
        let (object, version) = (salvage.object.clone(), salvage.version);
        while let Some(extent) = salvage.ranges.last().copied() {
            if extent.length > limits::RECOVERY_CHUNK_BYTES && salvage.bisect(extent) {
                continue;
            }
            if salvage.failed.is_empty() {
                let number = self.recovery.salvages.wait(Salvage { sent_at: None, ..salvage });
                return self.out.read(vec![StoreRead::Stored { object, extent }], Pending::Salvage(number));
            }
            if let Some(peer) = self.salvage_source(&salvage) {
                let number = self.recovery.salvages.wait(Salvage { sent_at: Some(self.out.now), ..salvage });
                let read = ShardRead { number, object, version, extent, extents_only: false };
                return self.out.send(self.view, peer, PgBody::ShardRead(read));
            }
            salvage.lost_blocks += 1;
            salvage.next_range();
        }
        // Without a damaged block, the damage is in the omap.
        if salvage.lost_blocks > 0 || salvage.repaired_blocks == 0 {
            return self.note_salvage_failed(&object, version);
        }
        tracing::warn!(pg = %self.view.pg, %object, blocks = salvage.repaired_blocks, "repaired blocks from damaged replicas");
        self.meta.remove_missing(&object);
        self.note_fetched(&object);
        self.recovery.forget_object(&object, self.meta.changes());
        self.recovery.note_scanned_find(&object, version);
        self.out.follow_up(FollowUp::ShardDamaged(object.clone()));
        self.out.follow_up(FollowUp::Resume(object));
    }
}
