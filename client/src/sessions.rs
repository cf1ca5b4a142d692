//! Sessions with OSDs: opened on demand, one for each OSD and [`Path`], dropped when they break.
//!
//! Owns: a task and a queue for each session. Does not know: what messages say; whether anything must be sent again.
//!
//! Invariants
//! 1. Messages of one session leave in the order given, until the session breaks; then all that was not answered may be
//!    lost, and [`Listener::hear_end`] says so exactly once.
//! 2. Giving a message never waits. A queue that is full ends its session: the OSD does not read.
//!
//! Messages go to the session at once. Only while it is being opened, or has no room, they wait in a queue for its task.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, OnceLock, Weak,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use net::{
    PeerAddress, RefusalReason,
    data::{self, ConnectError},
};
use tokio::{
    runtime::Handle,
    sync::{Semaphore, mpsc},
    task::JoinHandle,
};
use types::{BootNonce, EntityName, Error, ErrorKind, OsdId};
use wire::{ClientReply, Message, OpFailure, SubOp};

use crate::tickets::Tickets;

/// Messages that may wait for one session, for each operation in flight: the operation and its retries.
const MESSAGES_PER_OPERATION: usize = 4;
/// The lowest limit of a session's queue.
const QUEUE_LIMIT_MIN: usize = 4096;

/// An OSD stops reading a session whose next operation has no permit, so pings need a session of their own.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Path {
    Data,
    Liveness,
}

impl Path {
    fn of(message: &Message) -> Self {
        match message {
            Message::ClientOp(op) if SubOp::is_liveness(&op.ops) => Self::Liveness,
            _ => Self::Data,
        }
    }
}

/// Who hears what comes out of sessions. Neither may wait.
pub(crate) trait Listener: Send + Sync {
    fn hear(&self, osd: OsdId, message: Message);
    fn hear_end(&self, osd: OsdId, session: u64, reason: &str);
}

/// Where an OSD is to be found.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Place {
    pub address: std::net::SocketAddr,
    pub nonce: BootNonce,
}

/// What an open session's task and its owner know of each other.
#[derive(Debug, Default)]
struct Line {
    /// The session, once it is open.
    sender: OnceLock<data::SessionSender>,
    /// Messages in the queue, and the one that its task has taken and not yet passed on. Only [`Sessions`] adds any.
    queued: AtomicUsize,
}

impl Line {
    /// Gives the message to the session, unless others must go before it or there is no room.
    fn pass(&self, message: &Message) -> bool {
        let is_next = self.queued.load(Ordering::Acquire) == 0;
        is_next && self.sender.get().is_some_and(|sender| sender.try_send(message).is_ok())
    }
}

#[derive(Debug)]
struct Open {
    number: u64,
    place: Place,
    line: Arc<Line>,
    queue: mpsc::Sender<Message>,
    task: JoinHandle<()>,
}

impl Drop for Open {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Why a message was not queued.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct QueueFull;

/// All sessions of one client.
pub(crate) struct Sessions {
    tickets: Arc<Tickets>,
    listener: Weak<dyn Listener>,
    open: BTreeMap<(OsdId, Path), Open>,
    queue_limit: usize,
    next_number: u64,
    /// Whoever sends may be outside of any.
    runtime: Handle,
}

impl Sessions {
    /// Must be called within the runtime in which sessions shall run.
    pub fn new(tickets: Arc<Tickets>, listener: Weak<dyn Listener>) -> Self {
        Self {
            tickets,
            listener,
            open: BTreeMap::new(),
            queue_limit: QUEUE_LIMIT_MIN,
            next_number: 1,
            runtime: Handle::current(),
        }
    }

    /// Sizes the queues for this many operations. The number grows with the client's children.
    pub fn note_in_flight(&mut self, operations: usize) {
        self.queue_limit = QUEUE_LIMIT_MIN.max(operations * MESSAGES_PER_OPERATION);
    }

    /// Sends a message; opens the session at this place when there is none.
    pub fn send(&mut self, osd: OsdId, place: impl FnOnce() -> Place, message: Message) -> Result<(), QueueFull> {
        let key = (osd, Path::of(&message));
        let open = self.open.entry(key).or_insert_with(|| {
            let (number, place) = (self.next_number, place());
            self.next_number += 1;
            // `queue_limit` bounds the queue.
            let (queue, messages) = mpsc::channel(Semaphore::MAX_PERMITS);
            let peer =
                PeerAddress { entity: Some(EntityName::osd(osd)), address: place.address, nonce: Some(place.nonce) };
            let line = Arc::new(Line::default());
            let session = Task { osd, session: number, line: Arc::clone(&line), listener: Weak::clone(&self.listener) };
            let task = self.runtime.spawn(session.run(Arc::clone(&self.tickets), peer, messages));
            Open { number, place, line, queue, task }
        });
        if open.line.pass(&message) {
            return Ok(());
        }
        if open.line.queued.fetch_add(1, Ordering::Relaxed) >= self.queue_limit {
            self.open.remove(&key);
            return Err(QueueFull);
        }
        // If the task has ended, the listener is told and sends the message again.
        drop(open.queue.try_send(message));
        Ok(())
    }

    /// Whether the end of this session is news: not when it was closed from here.
    pub fn ended(&mut self, osd: OsdId, session: u64) -> bool {
        let mut keys = [(osd, Path::Data), (osd, Path::Liveness)].into_iter();
        let key = keys.find(|key| self.open.get(key).is_some_and(|open| open.number == session));
        key.and_then(|key| self.open.remove(&key)).is_some()
    }

    /// The OSDs whose sessions a slow link has delayed, each with the time since it last did.
    pub fn delayed(&self) -> impl Iterator<Item = (OsdId, Duration)> {
        self.open.iter().filter_map(|((osd, _), open)| Some((*osd, open.line.sender.get()?.since_delayed()?)))
    }

    /// Ends sessions with OSDs that are elsewhere now, or nowhere.
    pub fn keep_only(&mut self, place_of: impl Fn(OsdId) -> Option<Place>) {
        self.open.retain(|(osd, _), open| place_of(*osd).as_ref() == Some(&open.place));
    }
}

/// The task of one session.
struct Task {
    osd: OsdId,
    session: u64,
    line: Arc<Line>,
    listener: Weak<dyn Listener>,
}

impl Task {
    async fn run(self, tickets: Arc<Tickets>, peer: PeerAddress, mut messages: mpsc::Receiver<Message>) {
        let reason = match tickets.identity().await {
            Ok(identity) => match data::connect(&identity, &peer).await {
                Ok(session) => self.exchange(session, messages).await,
                Err(error) => {
                    if let ConnectError::Mismatch(refusal) = &error
                        && matches!(
                            refusal.reason,
                            RefusalReason::ExpiredTicket | RefusalReason::WrongKey | RefusalReason::Method
                        )
                    {
                        tickets.forget(&identity.credential).await;
                    }
                    error.to_string()
                }
            },
            Err(error) => {
                // The monitors give no ticket: whoever waits hears why, instead of waiting for ever.
                while error.kind == ErrorKind::Denied
                    && let Ok(message) = messages.try_recv()
                {
                    self.refuse(&message, &error);
                }
                error.to_string()
            }
        };
        tracing::debug!(osd = %self.osd, reason, "the session with an OSD ended");
        if let Some(listener) = self.listener.upgrade() {
            listener.hear_end(self.osd, self.session, &reason);
        }
    }

    /// Answers an operation in the OSD's place.
    fn refuse(&self, message: &Message, error: &Error) {
        let Message::ClientOp(op) = message else { return };
        let outcome = Err(OpFailure { error: error.clone(), step: None });
        let reply = ClientReply { request: op.request, epoch: op.epoch, outcome };
        self.hear(Message::ClientReply(Box::new(reply)));
    }

    fn hear(&self, message: Message) {
        // Who closed the connection wants to hear nothing, and ends this task.
        if let Some(listener) = self.listener.upgrade() {
            listener.hear(self.osd, message);
        }
    }

    /// Carries messages both ways until one way ends. Answers why.
    async fn exchange(&self, session: data::Session, mut messages: mpsc::Receiver<Message>) -> String {
        let data::Session { sender, mut receiver, .. } = session;
        let sender = self.line.sender.get_or_init(|| sender);
        let outgoing = async {
            while let Some(message) = messages.recv().await {
                match sender.send(&message).await {
                    Ok(()) => {}
                    Err(data::SendError::TooLarge(reason)) => {
                        let error = Error::invalid(format!("the operation does not fit a message: {reason}"));
                        self.refuse(&message, &error);
                    }
                    Err(data::SendError::Full | data::SendError::Closed) => return "the session closed".to_owned(),
                }
                self.line.queued.fetch_sub(1, Ordering::Release);
            }
            "the client closed it".to_owned()
        };
        let incoming = async {
            loop {
                match receiver.next().await {
                    Some(Ok(message)) => self.hear(message),
                    Some(Err(error)) => return error.to_string(),
                    None => return "the OSD closed it".to_owned(),
                }
            }
        };
        tokio::select! {
            reason = outgoing => reason,
            reason = incoming => reason,
        }
    }
}
