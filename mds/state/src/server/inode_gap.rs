//! Keeps the numbers of inodes and snapshots from being issued twice after the cluster has returned to an earlier state
//! (decision 0751).
//!
//! Mounts and NFS clients name a file by these numbers alone. An MDS cannot tell such a return from a restart, so it
//! skips a random count of numbers before the first inode, and before each snapshot of a volume that NFS serves.

use super::Server;
use crate::{INO_BITS, Ino, Timestamp, protocol::Claim};

/// The longest gap. If 1,000 numbers were issued in the lost history, one in 8,000 gaps ends among them.
const GAP_MAX: u64 = 1 << 24;
/// Gaps use only the lower half of the numbers, which lasts for 65,000 of them.
const GAPS_END: Ino = 1 << (INO_BITS - 1);
/// The gap before a snapshot's number is below 2 to this power.
const SNAPSHOT_GAP_BITS: u32 = 20;

#[derive(Debug)]
pub(super) struct InodeGap {
    length: u64,
    pub is_due: bool,
}

impl InodeGap {
    pub fn new(is_due: bool) -> Self {
        Self { length: 0, is_due }
    }
}

impl Server {
    /// Takes the length of the gaps between inode numbers from a random number. Without this call, neither inode
    /// numbers nor snapshot numbers have gaps.
    pub fn skip_inode_numbers_by(&mut self, random: u64) {
        self.inode_gap.length = random % GAP_MAX;
    }

    /// The lowest number that a new inode may get.
    pub(super) fn unused_ino(&self) -> Ino {
        let next = self.volume.next_ino;
        if self.inode_gap.is_due && next < GAPS_END { next + self.inode_gap.length } else { next }
    }

    /// The number of the next snapshot. Its gap depends on the time, which differs even after a return with the memory.
    pub(super) fn unused_snapshot_number(&self) -> u64 {
        // Only a file server, whose locks wait for a successor, gives out handles that outlast its session.
        if self.inode_gap.length == 0 || !self.sessions.iter().any(|(_, session)| session.retains_locks()) {
            return self.volume.newest_snapshot + 1;
        }
        // Fibonacci hashing: the highest bits of the product depend on all bits of the input.
        let mixed = (self.wall_bits() ^ self.inode_gap.length).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        self.volume.newest_snapshot + 1 + (mixed >> (u64::BITS - SNAPSHOT_GAP_BITS))
    }

    /// The wall clock's time as one number.
    pub(super) fn wall_bits(&self) -> u64 {
        let Timestamp { seconds, nanoseconds } = self.now.wall;
        (seconds.cast_unsigned() << u32::BITS) ^ u64::from(nanoseconds)
    }

    /// Records that the numbers below `end` are in use.
    pub(super) fn use_inos_below(&mut self, end: Ino) {
        if end > self.volume.next_ino {
            (self.volume.next_ino, self.inode_gap.is_due) = (end, false);
        }
    }

    /// Whether a client claims an inode that this history has never had. Even an MDS that returned together with its
    /// memory then leaves a gap.
    pub(super) fn note_lost_history(&mut self, claims: &[Claim]) -> bool {
        let is_ahead = claims.iter().any(|claim| (self.volume.next_ino..1 << INO_BITS).contains(&claim.ino));
        self.inode_gap.is_due |= is_ahead;
        is_ahead
    }
}
