//! Large payloads that go to the socket without a copy: the kernel is lent their pages until the peer's receipt (decision 0146).
//!
//! Invariants
//! 1. Only a peer that may read every object is lent to. One that gave a receipt too early, or kept the pages on this host, would see
//!    what the memory is used for next.
//! 2. Whatever keeps the kernel from taking pages, the rest is copied; nothing but the cost differs.
//! 3. Nobody waits for a receipt.

use std::{
    collections::VecDeque,
    future::poll_fn,
    io::{self, IoSlice, pipe},
    os::fd::BorrowedFd,
};

use auth::OsdCapabilities;
use buffers::Loan;
use nix::fcntl::{FcntlArg, SpliceFFlags, fcntl, splice, vmsplice};
use types::EntityKind;

use super::stream::Socket;
use crate::{Identity, Peer};

/// Bytes on their way with one pair of system calls: the most that the kernel allows everybody. With 64 KiB little is gained.
const PIPE_BYTES: i32 = 1 << 20;

/// Whether this side may lend to the peer. Only OSDs do: the calls raise SIGPIPE when the peer is gone, which ends a program that has
/// not turned that off.
pub(super) fn may_lend(own: &Identity, peer: &Peer) -> bool {
    let may_read_everything = |text: &str| text.parse().is_ok_and(|held: OsdCapabilities| held.may_read_everything());
    own.entity.kind == EntityKind::Osd
        && peer.rights.as_ref().is_none_or(|rights| may_read_everything(&rights.capabilities))
}

/// What was lent with the frames that have no receipt yet, by their sequences. `buffers` bounds it.
#[derive(Debug, Default)]
pub(super) struct Loans(VecDeque<(u64, Loan)>);

impl Loans {
    pub fn add(&mut self, sequence: u64, loan: Loan) {
        self.0.push_back((sequence, loan));
    }

    /// The peer has read the frames up to this one.
    pub fn settle_through(&mut self, sequence: u64) {
        while let Some((_, loan)) = self.0.pop_front_if(|(frame, _)| *frame <= sequence) {
            loan.settle();
        }
    }
}

/// Sends bytes of which there is a [`Loan`], and says how many of them went. A broken connection shows when the rest is written.
pub(super) async fn lend(socket: &mut dyn Socket, bytes: &[u8]) -> usize {
    let mut rest = bytes;
    if let Err(error) = pass_pages(socket, &mut rest).await {
        tracing::debug!(%error, "the kernel takes no more pages of a payload");
    }
    bytes.len() - rest.len()
}

async fn pass_pages(socket: &mut dyn Socket, rest: &mut &[u8]) -> io::Result<()> {
    // One for each payload: pipes count against a small allowance of the user, which idle sessions must not use up.
    let (reader, writer) = pipe()?;
    fcntl(&writer, FcntlArg::F_SETPIPE_SZ(PIPE_BYTES))?;
    let mut piped = 0;
    while !rest.is_empty() {
        if piped == 0 {
            // SAFETY: the kernel only reads these pages, and their `Loan` keeps them unchanged until the peer's receipt.
            piped = unsafe { vmsplice(&writer, &[IoSlice::new(rest)], SpliceFFlags::SPLICE_F_NONBLOCK) }?;
        }
        let send = |to: BorrowedFd<'_>| Ok(splice(&reader, None, to, None, piped, SpliceFFlags::SPLICE_F_NONBLOCK)?);
        let sent = poll_fn(|context| socket.poll_send(context, &send)).await?;
        if sent == 0 {
            return Err(io::ErrorKind::WriteZero.into());
        }
        piped -= sent;
        *rest = &rest[sent..];
    }
    Ok(())
}
