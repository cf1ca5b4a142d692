//! A session and what its two ends share.

use std::sync::Arc;

use super::{
    admission::{Admission, SessionPermits},
    handshake::Proved,
    offload::Offload,
    receiver::SessionReceiver,
    sender::{Outgoing, SessionSender, write_frames},
    stream::Stream,
};
use crate::{Peer, Visitors, slots::Slot};

/// A proved connection to a peer. Taking it apart is how it is used: the halves go to different places.
#[derive(Debug)]
pub struct Session {
    /// Who is at the other end.
    pub peer: Peer,
    /// A number for logs that both ends have.
    pub id: u64,
    /// Whether it runs inside TLS.
    pub is_encrypted: bool,
    /// Whether an OSD that has opened it hears another on it. Older ones only speak there.
    pub is_two_way: bool,
    /// Where messages go out.
    pub sender: SessionSender,
    /// Where messages come in. Dropping it closes the session.
    pub receiver: SessionReceiver,
}

impl Session {
    /// The session over a stream whose handshake is done. One task writes; whoever owns the receiver reads. What the peer forges is
    /// counted with `visitors`.
    pub(super) fn over(
        stream: Stream,
        proved: Proved,
        admission: Arc<Admission>,
        visitors: Visitors,
        slot: Option<Slot>,
    ) -> Self {
        let Stream { incoming, outgoing: writing, is_encrypted } = stream;
        let Proved { peer, key, may_lend, is_two_way, is_local, .. } = proved;
        let outgoing = Arc::new(Outgoing::new(SessionPermits::new(admission)));
        let writer = write_frames(outgoing.clone(), writing, may_lend);
        tokio::spawn(async move {
            writer.await;
            // The writer is the last user of the socket: it may outlive the receiver while the peer does not read.
            drop(slot);
        });
        Self {
            peer,
            id: key.session_id(),
            is_encrypted,
            is_two_way,
            sender: SessionSender::new(outgoing.clone()),
            receiver: SessionReceiver::new(incoming, outgoing, visitors, is_local),
        }
    }

    /// Transfers large frames in both directions on other threads from now on. Only the first call has an effect.
    pub fn offload_to(&self, offload: &Offload) {
        self.sender.outgoing.offload.get_or_init(|| offload.clone());
    }

    /// Whether the session satisfies a requirement of encryption: it is encrypted, or it never leaves the kernel.
    pub fn is_confidential(&self) -> bool {
        self.is_encrypted || self.receiver.is_local()
    }
}
