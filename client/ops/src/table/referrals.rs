//! The table's part in direct reads: it offers them, follows referrals, and falls back to the primary.
//!
//! An operation stays `Sent` while its shards are read. Whatever makes the table repeat it also ends the direct read.

use std::net::IpAddr;

use types::{Epoch, RequestId, Time};
use wire::{ClientOp, ClientReply, OpFlags, OpSuccess, SnapshotContext, StepSet, SubOp};

use super::Table;
use crate::{
    Action, DirectRead, DirectReadCounts,
    direct::{Key, Progress},
    operation::{Operation, Stage},
    target::Interval,
};

impl Table {
    /// Lets reads of at least `bytes_min` bytes go to the data shards of erasure-coded pools. With `None`, the default,
    /// the primary serves all reads. A shell that enables direct reads calls [`Self::next_direct_read`] after each event.
    pub fn set_direct_reads(&mut self, bytes_min: Option<u64>) {
        self.direct.set_bytes_min(bytes_min);
    }

    /// Also lets direct reads use a replica that is nearer to this address than the primary is.
    #[doc(hidden)]
    pub fn set_own_address(&mut self, address: IpAddr) {
        self.direct.set_own_address(address);
    }

    /// A direct read that is complete, with its caller's handle. Such a read gets no [`Action::Complete`].
    pub fn next_direct_read(&mut self) -> Option<(u64, Box<DirectRead>)> {
        self.direct.next_complete()
    }

    /// How the direct reads of this table have ended.
    pub fn direct_read_counts(&self) -> DirectReadCounts {
        self.direct.counts()
    }

    /// The flags that a sending of the operation gets on account of direct reads.
    pub(super) fn direct_flags(&mut self, now: Time, sequence: u64, interval: &Interval) -> OpFlags {
        let operation = self.operations.get(sequence).expect("only open operations are sent");
        let key = (operation.lane, sequence);
        if operation.was_sent() {
            return if self.direct.repeat(key) { OpFlags::FALLBACK } else { OpFlags::default() };
        }
        // A write may wait for space indefinitely. A direct read behind it would hold back the rest of the lane.
        let follows_write = || {
            let mut earlier = self.operations.lane(key.0).take_while(|(other, _)| *other < sequence);
            earlier.any(|(_, other)| other.is_write)
        };
        let suits =
            self.placements.map().is_some_and(|map| self.direct.suits(now, map, interval, &operation.submission));
        if !suits || follows_write() {
            return OpFlags::default();
        }
        self.direct.offer(key);
        OpFlags::MAY_REFER
    }

    pub(super) fn handle_referral(&mut self, now: Time, sequence: u64, referral: OpSuccess, actions: &mut Vec<Action>) {
        let Some(Operation { lane, stage: Stage::Sent { .. }, interval: Some(interval), .. }) =
            self.operations.get(sequence)
        else {
            // The operation is about to be repeated.
            return;
        };
        let key = (*lane, sequence);
        // The primary may have merged a repeat with the first sending. Then no other reply follows this one.
        let map = self.placements.map().filter(|_| self.direct.is_offered(key));
        let Some(shards) = map.and_then(|map| self.direct.sources(now, map, interval)) else {
            return self.fall_back(now, key, actions);
        };
        let operation = self.operations.get(sequence).expect("found above");
        let submission = &operation.submission;
        let Ok((interval, target)) = self.placements.locate(submission.pool, &submission.target) else {
            return self.fall_back(now, key, actions);
        };
        let mut next_sequence = self.operations.next_sequence();
        let requests = self.direct.fetch(now, key, (referral, submission), shards, || {
            next_sequence += 1;
            next_sequence - 1
        });
        if requests.is_empty() {
            return self.fall_back(now, key, actions);
        }
        let checks = OpFlags(submission.flags.0 & OpFlags::READER_CHECKS.0);
        for request in requests {
            let op = ClientOp {
                request: RequestId { client: operation.client, sequence: request.sequence },
                lowest_open: self.lowest_open(),
                epoch: self.placements.epoch(),
                pg: interval.pg,
                target: target.clone(),
                snapshot: submission.snapshot,
                snapshot_context: SnapshotContext::default(),
                flags: OpFlags::for_shard(request.position).with(checks),
                may_fail: StepSet::default(),
                modified_ms: 0,
                ops: vec![SubOp::Read(request.extent)],
            };
            actions.push(Action::Send { to: request.to, op: Box::new(op) });
        }
        self.operations.skip_to(next_sequence);
        self.set_wake(sequence, None);
    }

    /// Handles a reply whose request id belongs to no operation.
    pub(super) fn handle_shard_reply(&mut self, now: Time, reply: ClientReply, actions: &mut Vec<Action>) {
        match self.direct.receive(reply.request.sequence, reply.outcome) {
            None | Some((_, Progress::Waiting)) => {}
            Some((key, Progress::Failed)) => self.fall_back(now, key, actions),
            Some(((lane, sequence), Progress::Complete(read))) => {
                let operation = self.take(sequence);
                self.direct.complete(operation.submission.handle, read);
                self.pump_if_blocked(now, lane, actions);
            }
        }
    }

    fn fall_back(&mut self, now: Time, key: Key, actions: &mut Vec<Action>) {
        self.fail_direct_read(now, key);
        self.pump_lane(now, key.0, actions);
    }

    /// Makes the operation wait for its repeat. The caller pumps the lane.
    pub(super) fn fail_direct_read(&mut self, now: Time, key: Key) {
        self.direct.fail(key);
        let operation = self.operations.get_mut(key.1).expect("a direct read belongs to an open operation");
        if operation.sending().is_some() {
            operation.stage = Stage::Waiting { not_before: now, wants: Epoch::ZERO };
        }
    }
}
