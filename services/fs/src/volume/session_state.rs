//! The state of the session with the MDS: its connection, its lease, and the requests in flight. It does no I/O.

use std::{collections::BTreeMap, mem, sync::Arc, time::Duration};

use mds_state::{
    Credentials, Errno,
    protocol::{Claim, ClientMessage, Hello, Identity, Operation, Position, Reply, Request, SLOTS},
};
use tokio::sync::{OwnedSemaphorePermit, oneshot};
use types::{Error, Time};

use super::Response;
use crate::{
    Result,
    backend::{Attachment, Sender},
};

/// Renewals per session timeout.
const RENEWALS: u32 = 10;

/// A request that waits for its reply.
pub(super) struct Pending {
    pub request: Box<Request>,
    pub reply: oneshot::Sender<Result<Response>>,
    _slot: OwnedSemaphorePermit,
}

/// What an operation on data objects needs from the session.
pub(super) struct Access {
    pub attachment: Arc<dyn Attachment>,
    pub barrier: u32,
    pub generation: u64,
}

#[derive(Default)]
pub(super) struct Session {
    /// Counts the sessions that were lost. Leases of an earlier generation are void.
    generation: u64,
    attachment: Option<Arc<dyn Attachment>>,
    /// The connection, from its `Hello` on.
    sender: Option<Sender>,
    is_welcomed: bool,
    /// The number from the first `Welcome`.
    number: Option<u64>,
    /// A session that was in use has ended.
    has_lost_session: bool,
    /// The session began under release 4, and sends `Identify`.
    is_identified: bool,
    /// The MDS that sent the last `Welcome` has the protocol extensions.
    has_extensions: bool,
    /// That MDS also applies deferred renames and xattrs.
    has_more_changes: bool,
    /// How often this connection has received `Extensions`.
    announcements: u8,
    /// The session ends with `Retire`.
    keeps_locks: bool,
    timeout: Duration,
    may_write: bool,
    valid_until: Option<Time>,
    /// Why the volume can no longer be used.
    failure: Option<(Errno, Error)>,
    /// The newest position of the journal that an MDS has sent, also in an earlier session.
    position: Option<Position>,
    barrier: u32,
    sequence: u64,
    pending: BTreeMap<u8, Pending>,
}

impl Session {
    pub fn generation(&self) -> u64 {
        self.generation
    }

    /// Fails with `EIO` if the session of this generation is lost.
    pub fn check_generation(&self, generation: u64) -> Result<()> {
        if self.generation == generation { Ok(()) } else { Err(Errno::EIO) }
    }

    pub fn check_usable(&self) -> Result<()> {
        self.failure.as_ref().map_or(Ok(()), |(errno, _)| Err(*errno))
    }

    pub fn failure(&self) -> Option<&Error> {
        self.failure.as_ref().map(|(_, error)| error)
    }

    /// Whether the MDS cannot have evicted this client by that time.
    pub fn is_valid_at(&self, time: Time) -> bool {
        self.valid_until > Some(time)
    }

    /// Whether an MDS has accepted the session.
    pub fn has_begun(&self) -> bool {
        self.number.is_some()
    }

    pub fn is_connected(&self) -> bool {
        self.sender.is_some()
    }

    pub fn is_welcomed(&self) -> bool {
        self.is_welcomed
    }

    pub fn is_identified(&self) -> bool {
        self.is_identified
    }

    pub fn has_extensions(&self) -> bool {
        self.has_extensions
    }

    pub fn has_more_changes(&self) -> bool {
        self.has_more_changes
    }

    pub fn has_release_4(&self) -> bool {
        self.is_identified || self.attachment.as_ref().is_some_and(|attachment| attachment.has_release_4())
    }

    pub fn has_release_5(&self) -> bool {
        self.has_extensions && self.attachment.as_ref().is_some_and(|attachment| attachment.has_release_5())
    }

    pub fn may_write(&self) -> bool {
        self.may_write
    }

    pub fn allow_writes(&mut self) {
        self.may_write = true;
    }

    pub fn attachment(&self) -> Option<Arc<dyn Attachment>> {
        self.attachment.clone()
    }

    /// Does nothing if the session of this generation is lost.
    pub fn attach(&mut self, generation: u64, attachment: &Arc<dyn Attachment>) {
        if self.generation == generation {
            self.attachment = Some(Arc::clone(attachment));
        }
    }

    pub fn access(&self) -> Result<Access> {
        let attachment = self.attachment().ok_or(Errno::EIO)?;
        Ok(Access { attachment, barrier: self.barrier, generation: self.generation })
    }

    pub fn raise_barrier(&mut self, barrier: u32) {
        self.barrier = self.barrier.max(barrier);
    }

    /// Drops the message if there is no connection.
    pub fn send(&self, message: &ClientMessage) {
        if let Some(sender) = &self.sender {
            sender(message);
        }
    }

    /// Starts a connection with its `Hello`, to which this adds the session's number.
    pub fn greet(&mut self, sender: Sender, mut hello: Hello, identity: &Identity) {
        self.sender = Some(sender);
        self.announcements = 0;
        hello.session = self.number;
        hello.claims.extend(self.has_release_4().then_some(Claim::EXTENSIONS));
        let has_release_5 = self.attachment.as_ref().is_some_and(|attachment| attachment.has_release_5());
        hello.claims.extend((self.has_release_4() && has_release_5).then_some(Claim::MORE_CHANGES));
        hello.claims.extend(has_release_5.then_some(Claim::PACKED_HOLES));
        hello.claims.extend(has_release_5.then_some(Claim::POSITIONS));
        hello.claims.extend(self.position.into_iter().flat_map(Position::to_claims));
        self.send(&ClientMessage::Hello(hello));
        self.is_identified |= !self.has_begun() && self.has_release_4();
        if self.is_identified {
            // A client that was replaced must not replace its successor in turn.
            let predecessor = if self.has_lost_session { String::new() } else { identity.predecessor.clone() };
            self.send(&ClientMessage::Identify(Identity { predecessor, ..identity.clone() }));
        }
    }

    pub fn note_position(&mut self, position: Position) {
        self.position = Some(position);
    }

    /// Whether an MDS would notice that the volume has lost changes of this client.
    pub fn has_position(&self) -> bool {
        self.position.is_some()
    }

    pub fn note_extensions(&mut self) {
        self.announcements = self.announcements.saturating_add(1);
    }

    /// Adopts what this connection's MDS has announced, and drops the requests that it would not understand. Returns
    /// whether it has the extensions.
    pub fn settle_extensions(&mut self) -> bool {
        self.has_extensions = self.announcements >= 1;
        self.has_more_changes = self.announcements >= 2;
        if !self.has_extensions {
            self.pending.retain(|_, pending| !pending.request.operation.is_extension());
        }
        self.has_extensions
    }

    /// Takes in a `Welcome`: renews the session, and resends the requests.
    pub fn welcome(&mut self, number: u64, timeout: Duration, may_write: bool, now: Time) {
        self.number = Some(number);
        self.timeout = timeout;
        self.may_write = may_write;
        self.is_welcomed = true;
        self.send(&ClientMessage::Renew(now.as_nanoseconds()));
        self.pending.values().for_each(|pending| self.send(&ClientMessage::Request(pending.request.clone())));
    }

    /// Sends a renewal if the `previous` one is old enough. Returns whether it did.
    pub fn renew(&self, previous: Time, now: Time) -> bool {
        let is_due = self.is_welcomed && now.since(previous) >= self.timeout / RENEWALS;
        if is_due {
            self.send(&ClientMessage::Renew(now.as_nanoseconds()));
        }
        is_due
    }

    pub fn note_renewed(&mut self, sent: Time) {
        // The margin covers the difference between the rates of the two clocks.
        self.valid_until = self.valid_until.max(Some(sent + (self.timeout - self.timeout / 8)));
    }

    /// Stops sending requests on this connection. Returns whether the MDS had accepted the connection.
    pub fn stop_requests(&mut self) -> bool {
        mem::take(&mut self.is_welcomed)
    }

    pub fn disconnect(&mut self) {
        self.sender = None;
    }

    /// Makes the end of the session keep its locks for a successor.
    pub fn keep_locks(&mut self) {
        self.keeps_locks = self.is_identified;
    }

    /// The message that ends the session.
    pub fn last_message(&self) -> ClientMessage {
        if self.keeps_locks { ClientMessage::Retire } else { ClientMessage::Goodbye }
    }

    /// Starts the next generation, and fails the requests in flight.
    pub fn lose(&mut self) {
        self.generation += 1;
        self.has_lost_session |= self.number.take().is_some();
        self.attachment = None;
        self.valid_until = None;
        self.pending.clear();
    }

    /// Makes every later call fail. Returns false if an earlier failure has done so.
    pub fn fail(&mut self, errno: Errno, cause: Error) -> bool {
        let is_first = self.failure.is_none();
        self.failure.get_or_insert((errno, cause));
        is_first
    }

    /// Sends a request now or after the next `Welcome`. The permit stands for a free slot.
    pub fn start_request(
        &mut self,
        permit: OwnedSemaphorePermit,
        snapshot: u64,
        caller: Credentials,
        operation: Operation,
    ) -> Result<oneshot::Receiver<Result<Response>>> {
        if operation.is_extension() && !self.has_extensions {
            return Err(Errno::EOPNOTSUPP);
        }
        let slot = (0..SLOTS).find(|slot| !self.pending.contains_key(slot)).ok_or(Errno::EIO)?;
        self.sequence += 1;
        let request = Box::new(Request { slot, sequence: self.sequence, snapshot, caller, operation });
        if self.is_welcomed {
            self.send(&ClientMessage::Request(request.clone()));
        }
        let (reply, receiver) = oneshot::channel();
        self.pending.insert(slot, Pending { request, reply, _slot: permit });
        Ok(receiver)
    }

    /// Returns the request of a reply, unless the reply is a duplicate.
    pub fn finish_request(&mut self, reply: &Reply) -> Option<Pending> {
        self.pending.get(&reply.slot).filter(|sent| sent.request.sequence == reply.sequence)?;
        self.pending.remove(&reply.slot)
    }

    /// The operations in flight. They outlive a call that is dropped.
    pub fn operations(&self) -> impl Iterator<Item = &Operation> {
        self.pending.values().map(|pending| &pending.request.operation)
    }
}
