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
}

fn may_run_twice(operation: &Operation) -> bool {
    let is_of_a_watch = |step: &SubOp| matches!(step, SubOp::Watch { .. } | SubOp::Unwatch { .. });
    !operation.is_write
        || !operation.was_sent()
        || operation.submission.flags.contains(OpFlags::REPEAT_FORGOTTEN)
        || operation.submission.ops.iter().all(is_of_a_watch)
}
