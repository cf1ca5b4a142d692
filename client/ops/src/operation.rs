//! One operation in the table.

use std::sync::Arc;

use types::{ClientId, Epoch, OsdId, PoolId, Time};
use wire::SubOp;

use crate::{Budget, Settings, Submission, Target, settings::doubled, target::Interval};

/// Operations that must take effect in the order submitted share a lane: all of one object. A listing has its own.
///
/// A lane is a fingerprint, which is quick to compare and to copy. Two objects that happen to have the same one wait for each
/// other where one would do, which harms neither.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Lane(u64);

impl Lane {
    pub fn of(pool: PoolId, target: &Target, sequence: u64) -> Self {
        Self(match target {
            Target::Object(name) => {
                let words: [&[u8]; 4] = [&pool.0.to_le_bytes(), &name.namespace, b"\0", &name.name];
                words.into_iter().fold(FNV_BASIS, fingerprint)
            }
            Target::Pg(_) => sequence,
        })
    }
}

const FNV_BASIS: u64 = 0xcbf2_9ce4_8422_2325;

/// FNV-1a (Fowler, Noll, Vo) in 64 bits.
fn fingerprint(hash: u64, bytes: &[u8]) -> u64 {
    bytes.iter().fold(hash, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3))
}

/// Where an operation is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stage {
    /// It shall be sent: not before this time, not before the map has this epoch, and when there is a primary.
    Waiting { not_before: Time, wants: Epoch },
    /// It is on its way to this OSD, chosen by the map of this epoch. `sending` counts what the table has sent.
    Sent { to: OsdId, epoch: Epoch, at: Time, sending: u64 },
    /// Its caller gave up. It is never sent again; its id stays open until then at most.
    Abandoned { until: Time },
}

/// One operation that is open.
#[derive(Debug)]
pub(crate) struct Operation {
    pub lane: Lane,
    pub client: ClientId,
    /// In the box that it came in: tables move what they hold.
    pub submission: Box<Submission>,
    pub is_write: bool,
    /// Payload bytes, as counted against the bound.
    pub bytes: usize,
    pub submitted: Time,
    pub stage: Stage,
    /// The interval it was last sent in; `None` when it never was.
    pub interval: Option<Arc<Interval>>,
    /// The epoch in which it was first sent under its present id.
    pub first_sent: Option<Epoch>,
    /// Whether it is a write that was sent more than once under its present id.
    pub is_retried: bool,
    /// How often it was sent in a row without an answer of any kind.
    pub silences: u32,
    /// How often it was refused in a row.
    pub refusals: u32,
    pub warnings: u32,
    pub warn_at: Time,
    /// When the table looks at it again.
    pub wake: Time,
}

impl Operation {
    pub fn budget(&self) -> Budget {
        Budget::of(self.client, &self.submission.ops)
    }

    pub fn is_abandoned(&self) -> bool {
        matches!(self.stage, Stage::Abandoned { .. })
    }

    /// Whether a copy of it may exist outside.
    pub fn was_sent(&self) -> bool {
        self.interval.is_some()
    }

    /// Which sending of the table its last one was, while it is on its way.
    pub fn sending(&self) -> Option<u64> {
        match self.stage {
            Stage::Sent { sending, .. } => Some(sending),
            Stage::Waiting { .. } | Stage::Abandoned { .. } => None,
        }
    }

    /// When it has been silent for too long, if it was sent.
    pub fn silence_end(&self, settings: &Settings) -> Option<Time> {
        let Stage::Sent { at, .. } = self.stage else { return None };
        Some(at + doubled(settings.silence_min, self.silences, settings.silence_max))
    }

    pub fn writes(ops: &[SubOp]) -> bool {
        ops.iter().any(SubOp::is_write)
    }
}
