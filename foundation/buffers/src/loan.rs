//! Bytes whose very pages the kernel is given, to send them without a copy (decision 0146).
//!
//! The kernel reads such pages whenever it needs them, and does not say when it has done so for the last time.
//!
//! Invariants
//! 1. Lent memory goes to another user of this crate only when each of its loans was settled.
//! 2. Otherwise, and before the allocator gets it in any case, the process lets go of its pages: whoever still has them finds what
//!    was lent for as long as he keeps them (`free.rs`).
//! 3. Loans keep at most [`LENT_BYTES_MAX`] of memory.

use std::sync::{
    LazyLock,
    atomic::{AtomicUsize, Ordering::Relaxed},
};

use bytes::Bytes;
use nix::unistd::{SysconfVar, sysconf};

use crate::{
    aligned::ALIGNMENT,
    remembered::{Lent, note_lent},
};

/// Bytes from which on a loan costs less than a copy: it needs a pipe, and a word from the receiver.
const LOAN_BYTES_MIN: usize = 1 << 20;
/// Memory that loans keep together: 16 objects of the common size, each on its way to two others.
const LENT_BYTES_MAX: usize = 128 << 20;

static LENT_BYTES: AtomicUsize = AtomicUsize::new(0);

/// Where pages are larger, a buffer shares some with its neighbours.
static BUFFERS_ARE_WHOLE_PAGES: LazyLock<bool> =
    LazyLock::new(|| sysconf(SysconfVar::PAGE_SIZE).is_ok_and(|bytes| bytes == ALIGNMENT.try_into().ok()));

/// The permission to give the kernel the pages of some bytes. Dropping it is always safe, and costs their buffer its pages.
#[derive(Debug)]
pub struct Loan {
    bytes: Bytes,
    /// Of the whole buffer.
    kept_bytes: usize,
    is_settled: bool,
}

impl Loan {
    /// `None` when the bytes are few, when they do not lie in a buffer with known checksums, or when much is lent already.
    pub fn of(bytes: &Bytes) -> Option<Self> {
        if bytes.len() < LOAN_BYTES_MIN || !*BUFFERS_ARE_WHOLE_PAGES {
            return None;
        }
        let kept_bytes = note_lent(bytes, Lent::Once)?;
        let with_this = |lent| Some(lent + kept_bytes).filter(|lent| *lent <= LENT_BYTES_MAX);
        LENT_BYTES.try_update(Relaxed, Relaxed, with_this).ok()?;
        Some(Self { bytes: bytes.clone(), kept_bytes, is_settled: false })
    }

    /// Nobody reads the pages any more.
    pub fn settle(mut self) {
        self.is_settled = true;
    }
}

impl Drop for Loan {
    fn drop(&mut self) {
        if !self.is_settled {
            note_lent(&self.bytes, Lent::ForGood);
        }
        LENT_BYTES.fetch_sub(self.kept_bytes, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use std::io::{IoSlice, Read, pipe};

    use nix::fcntl::{SpliceFFlags, vmsplice};

    use super::*;
    use crate::AlignedBuffer;

    /// One test, since all share the bound; and lengths that no other test uses, since they share what is free.
    #[test]
    fn loans_are_bounded_and_their_memory_is_used_again_only_when_all_are_settled() {
        const LENGTH: usize = 3 << 20;
        let filled = |byte| {
            let mut buffer = AlignedBuffer::recycled(LENGTH);
            buffer.fill(byte);
            buffer.freeze_with(Vec::new())
        };
        // What a pipe that was lent a page has in it, when later buffers have been filled with twos.
        let seen_after = |end: fn([Loan; 2])| {
            let bytes = filled(1);
            let loans = [&bytes, &bytes.slice(LENGTH / 2..)].map(|part| Loan::of(part).expect("large enough"));
            let (mut reader, writer) = pipe().expect("a pipe");
            // SAFETY: the kernel only reads the page. That the pipe shows a later change is what this test observes.
            let lent = unsafe { vmsplice(&writer, &[IoSlice::new(&bytes[..1])], SpliceFFlags::empty()) };
            assert_eq!(lent, Ok(1));
            drop(bytes);
            end(loans);
            let _later = [filled(2), filled(2)];
            let mut seen = [0];
            reader.read_exact(&mut seen).expect("it is in the pipe");
            seen[0]
        };
        assert_eq!(seen_after(|loans| loans.into_iter().for_each(Loan::settle)), 2, "the same pages");
        assert_eq!(seen_after(|[first, _]| first.settle()), 1);
        assert_eq!(seen_after(|[_, second]| second.settle()), 1);

        let bytes = filled(1);
        assert!(Loan::of(&bytes.slice(..LOAN_BYTES_MIN - 1)).is_none());
        assert!(Loan::of(&vec![1; LENGTH].into()).is_none(), "not this crate's memory");
        let loans: Vec<Loan> = std::iter::from_fn(|| Loan::of(&bytes.slice(..LOAN_BYTES_MIN))).collect();
        assert_eq!(loans.len(), LENT_BYTES_MAX / LENGTH, "a part counts as all that it keeps");
        drop(loans);
        assert_eq!(LENT_BYTES.load(Relaxed), 0);
    }
}
