//! What operators ask of placement groups while everything is under way: scrubs and repairs, whose recovery goes first, what was
//! found, where a group stands, and to give up what cannot be found.
//!
//! Nothing may be given up in any world: whatever is missing for a while is still somewhere.

use std::collections::BTreeMap;

use client_ops::Target;
use types::{ErrorKind, PgId, Time, limits};
use wire::{RecoveryOrder, ScrubOrder, SubOp, SubOpResult, UnfoundFate};

use super::{Draw, Kind, Operation, Outcome, refused, unknown};
use crate::Scenario;

pub(super) struct Questions {
    /// Whether copies rot: then scrubs find some.
    rots: bool,
    /// Erasure-coded pools cannot revert an unfound object.
    fate: UnfoundFate,
    asked: BTreeMap<u64, SubOp>,
}

impl Questions {
    pub fn new(scenario: &Scenario) -> Self {
        let fate = if scenario.erasure.is_some() { UnfoundFate::Delete } else { UnfoundFate::Revert };
        Self { rots: scenario.profile.rots(), fate, asked: BTreeMap::new() }
    }
}

impl Kind for Questions {
    fn begin(&mut self, draw: &mut Draw<'_>) -> Operation {
        let objects_max = u32::try_from(limits::INCONSISTENT_PAGE_OBJECTS).expect("a page is small");
        let step = match draw.below(10) {
            0 => SubOp::ScrubPg(ScrubOrder::Scrub),
            1 => SubOp::ScrubPg(ScrubOrder::DeepScrub),
            2 => SubOp::ScrubPg(ScrubOrder::Repair),
            3 => SubOp::OrderRecovery(RecoveryOrder::ForceRecovery),
            4 => SubOp::OrderRecovery(RecoveryOrder::ForceBackfill),
            5 => SubOp::OrderRecovery(RecoveryOrder::CancelForceRecovery),
            6 => SubOp::QueryPg,
            7 => SubOp::MarkUnfoundLost(self.fate),
            _ => SubOp::ListInconsistent { skip: 0, objects_max },
        };
        self.asked.insert(draw.number, step.clone());
        let seed = draw.below(draw.at.pg_num);
        Operation::of(Target::Pg(PgId { pool: draw.at.pool, seed }), vec![step])
    }

    fn begin_last(&mut self, _: &mut Draw<'_>, _: usize) -> Option<Operation> {
        None
    }

    fn finish(&mut self, _: Time, number: u64, outcome: Outcome) -> Result<(), String> {
        let asked = self.asked.remove(&number).ok_or_else(|| unknown(number))?;
        let result = match outcome {
            Ok(success) => success.results.into_iter().next(),
            // The group was joined with another meanwhile.
            Err(failure) if failure.error.kind == ErrorKind::NotFound => return Ok(()),
            // Somebody who may have what is missing is not there.
            Err(failure) if failure.error.kind == ErrorKind::Invalid && matches!(asked, SubOp::MarkUnfoundLost(_)) => {
                return Ok(());
            }
            Err(failure) => return Err(refused(&format!("{asked:?}"), &failure)),
        };
        let is_right = match (&asked, &result) {
            (SubOp::ScrubPg(_) | SubOp::OrderRecovery(_), Some(SubOpResult::Done)) => true,
            (SubOp::QueryPg, Some(SubOpResult::Data(data))) => {
                serde_json::from_slice::<serde_json::Value>(data).is_ok_and(|state| state.is_object())
            }
            (SubOp::MarkUnfoundLost(_), Some(SubOpResult::Data(count))) => count == "0",
            (SubOp::ListInconsistent { .. }, Some(SubOpResult::Inconsistents { total, .. })) => {
                self.rots || *total == 0
            }
            _ => false,
        };
        if is_right { Ok(()) } else { Err(format!("{asked:?} returned {result:?}")) }
    }

    fn judge(&self) -> Result<(), String> {
        match self.asked.first_key_value() {
            None => Ok(()),
            Some((number, asked)) => Err(format!("request {number} has no reply: {asked:?}")),
        }
    }
}
