//! Advisory byte-range locks: conflicts, splitting and merging.

use serde::{Deserialize, Serialize};

/// What a lock request asks for. The order of the variants is part of the stored format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum LockKind {
    /// A shared lock.
    Read,
    /// An exclusive lock.
    Write,
    /// The removal of the owner's locks in the range.
    Unlock,
}

/// A lock, or a request for one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lock {
    /// Shared, exclusive, or a removal.
    pub kind: LockKind,
    /// The first byte.
    pub start: u64,
    /// The last byte, inclusive.
    pub end: u64,
    /// Identifies the process or open file within its client. Locks of one owner never conflict.
    pub owner: u64,
    /// The process id that `F_GETLK` reports.
    pub pid: u32,
}

impl Lock {
    /// The `fcntl` lock by which the MDS records that a client decides on all locks of a file (decision 0530).
    #[doc(hidden)]
    pub const DELEGATION: Self =
        Self { kind: LockKind::Write, start: 0, end: u64::MAX, owner: u64::MAX, pid: u32::MAX };

    pub(crate) fn is_whole_file(&self) -> bool {
        self.start == 0 && self.end >= i64::MAX.cast_unsigned()
    }

    /// Whether two different owners cannot hold both locks.
    #[doc(hidden)]
    pub fn conflicts_with(&self, other: &Self) -> bool {
        self.start <= other.end
            && other.start <= self.end
            && matches!(
                (self.kind, other.kind),
                (LockKind::Write, LockKind::Read | LockKind::Write) | (LockKind::Read, LockKind::Write)
            )
    }

    /// The locks of one client after this request.
    #[doc(hidden)]
    pub fn applied_to(mut self, held: &[Self]) -> Vec<Self> {
        let mut locks = Vec::new();
        let (start, end) = (self.start, self.end);
        for &old in held {
            if old.owner != self.owner || old.end.saturating_add(1) < start || end.saturating_add(1) < old.start {
                locks.push(old);
            } else if old.kind == self.kind {
                (self.start, self.end) = (self.start.min(old.start), self.end.max(old.end));
            } else {
                locks.extend((old.start < start).then(|| Self { end: old.end.min(start - 1), ..old }));
                locks.extend((old.end > end).then(|| Self { start: old.start.max(end + 1), ..old }));
            }
        }
        locks.extend((self.kind != LockKind::Unlock).then_some(self));
        locks.sort_by_key(|lock| (lock.start, lock.owner));
        locks
    }
}

#[cfg(test)]
mod tests {
    use types::SeededRandom;

    use super::*;

    #[test]
    fn ranges_agree_with_a_table_of_bytes_and_stay_merged() {
        tests_kit::for_each_seed(1..2, |seed| {
            let mut random = SeededRandom::new(seed);
            let (mut held, mut bytes) = (Vec::new(), [LockKind::Unlock; 12]);
            for _ in 0..2000 {
                let mut below = |bound: usize| usize::try_from(random.below(bound as u64)).unwrap();
                let (kind, start) = ([LockKind::Read, LockKind::Write, LockKind::Unlock][below(3)], below(12));
                let end = start + below(12 - start);
                held = Lock { kind, start: start as u64, end: end as u64, owner: 1, pid: 1 }.applied_to(&held);
                bytes[start..=end].fill(kind);
                let (mut expected, mut start) = (Vec::new(), 0);
                for run in bytes.chunk_by(|a, b| a == b) {
                    let end = start + run.len() as u64 - 1;
                    expected.extend((run[0] != LockKind::Unlock).then_some(Lock {
                        kind: run[0],
                        start,
                        end,
                        owner: 1,
                        pid: 1,
                    }));
                    start = end + 1;
                }
                assert_eq!(held, expected);
            }
        });
    }
}
