//! What becomes of a write whose result its PG may have dropped (decision 0700).

use types::{Epoch, OsdId, Time};
use wire::{OpFailure, OpFlags, SubOp};

use super::Table;
use crate::{
    Action,
    operation::{Operation, Stage},
};

impl Table {
    /// Ends the write with `unknown`, or submits it again under a new id if it may take effect twice.
    pub(super) fn handle_forgotten(
        &mut self,
        now: Time,
        from: OsdId,
        sequence: u64,
        unknown: OpFailure,
        actions: &mut Vec<Action>,
    ) {
        let operation = self.operations.get(sequence).expect("the caller has found it");
        // A former primary cannot know whether a newer attempt will still run.
        if !matches!(operation.stage, Stage::Sent { to, .. } if to == from) {
            return;
        }
        let lane = operation.lane;
        // Later writes of the object may have run. The second run would overwrite them, so they must follow it again.
        let from_here = || self.operations.lane(lane).skip_while(|(earlier, _)| *earlier < sequence);
        if from_here().all(|(_, operation)| may_run_twice(operation)) {
            for sequence in from_here().map(|(sequence, _)| sequence).collect::<Vec<_>>() {
                let stage = Stage::Waiting { not_before: now, wants: Epoch::ZERO };
                let operation = Operation { stage, first_sent: None, ..self.take(sequence) };
                self.usage.add(operation.budget(), operation.bytes);
                self.operations.insert(operation);
            }
        } else {
            self.finish(sequence, Err(unknown), actions);
        }
        self.pump_lane(now, lane, actions);
    }

    /// Whether a result from this OSD may end the operation. Once a write has ended, it cannot follow a second run of
    /// an earlier write, which would overwrite it.
    pub(super) fn accept_result(&mut self, from: OsdId, sequence: u64) -> bool {
        let operation = self.operations.get(sequence).expect("the caller has found it");
        let earlier = self.operations.lane(operation.lane).take_while(|(earlier, _)| *earlier < sequence);
        let may_repeat = |earlier: &Operation| earlier.is_write && repeats_if_forgotten(earlier);
        let overtaken = earlier.filter(|(_, earlier)| operation.is_write && may_repeat(earlier));
        let overtaken: Vec<u64> = overtaken.map(|(earlier, _)| earlier).collect();
        // The write is sent again behind the earlier ones, so another result will arrive.
        if !overtaken.is_empty() && !matches!(operation.stage, Stage::Sent { to, .. } if to == from) {
            return false;
        }
        for earlier in overtaken {
            let flags = &mut self.operations.get_mut(earlier).expect("lanes hold open operations").submission.flags;
            *flags = flags.without(OpFlags::REPEAT_FORGOTTEN);
        }
        true
    }
}

fn repeats_if_forgotten(operation: &Operation) -> bool {
    operation.submission.flags.contains(OpFlags::REPEAT_FORGOTTEN)
}

fn may_run_twice(operation: &Operation) -> bool {
    let is_of_a_watch = |step: &SubOp| matches!(step, SubOp::Watch { .. } | SubOp::Unwatch { .. });
    !operation.is_write
        || !operation.was_sent()
        || repeats_if_forgotten(operation)
        || operation.submission.ops.iter().all(is_of_a_watch)
}
