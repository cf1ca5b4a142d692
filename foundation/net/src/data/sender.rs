//! The way out: bounded queues, and the task that writes what is queued, as many frames at once as there are.
//!
//! Invariants
//! 1. Each class has its own bound in bytes and waits only for itself: clients' operations, answers to them, and all
//!    that OSDs say to each other. Pings go before everything else.
//! 2. Bytes count until they are written to the socket, so a peer that does not read stops its senders.
//! 3. Frames have consecutive sequences in the order in which they are written; a failed write closes the session.

use std::{
    collections::VecDeque,
    fmt,
    io::IoSlice,
    panic::RefUnwindSafe,
    sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError},
    time::Duration,
};

use buffers::Loan;
use bytes::{Buf, Bytes};
use smallvec::SmallVec;
use tokio::{
    io::AsyncWriteExt,
    sync::Notify,
    time::{Instant, sleep_until},
};
use types::{Error, RequestId, limits};
use wire::{EncodedMessage, Message, PgBody, encode_padded_message};

use super::{
    admission::SessionPermits,
    frame::{
        FLAG_PARTS, FLAG_RECEIPT, HEADER_BYTES, KIND_GOODBYE, KIND_KEEP_ALIVE, KIND_PART, KIND_RECEIPT, put_frame,
    },
    lending::{Loans, lend},
    offload::Offload,
    parts::{Flow, PART_BYTES, Parts, passing},
    receiver::OWN_BUFFER_BYTES_MIN,
    slow_link::{DISTANT_ROUND_TRIP, NOTICE_DELAYED, NOTICE_DISTANT, NOTICE_SLOW, Transfers},
    stream::WriteStream,
};

/// Something is written at least so often. The peer waits five seconds, so a keep-alive may be three seconds late.
const KEEP_ALIVE: Duration = Duration::from_secs(2);
/// How long a closing session may take to write what is queued.
const CLOSING_TIMEOUT: Duration = Duration::from_secs(5);
/// Bytes of clients' operations that wait to be written: two of the largest.
const REQUEST_BYTES_MAX: usize = 2 * limits::OPERATION_PAYLOAD_BYTES_MAX;
/// Bytes of answers that wait to be written. Permits bound them to less; beyond it the client asked for more than it
/// said, and is closed.
const REPLY_BYTES_MAX: usize = 256 << 20;
/// Bytes of all else that waits to be written: replication of four of the largest operations.
const PEER_BYTES_MAX: usize = 4 * limits::OPERATION_PAYLOAD_BYTES_MAX;
/// Frames in one write: beyond some tens the kernel's work per byte rules.
const BATCH_FRAMES_MAX: usize = 64;
/// Bytes in one write, so that what is written is freed in steps.
const BATCH_BYTES_MAX: usize = 1 << 20;
/// Pieces in one batch: payloads may consist of many.
const BATCH_PIECES_MAX: usize = 1024;
/// Pieces that one system call writes: a frame as a rule has a head and at most one payload.
const PIECES_PER_WRITE: usize = 2 * BATCH_FRAMES_MAX;
/// Pieces of a write whose list takes no memory of its own.
const PIECES_USUAL: usize = 32;
/// Bytes of a batch's headers and bodies for which memory is kept between two batches.
const HEADS_KEPT_BYTES_MAX: usize = 64 << 10;
/// How long the writer treats the link as slow after the peer has said so. Transfers often pause for some seconds.
const SLOW_FOR: Duration = Duration::from_secs(30);
/// The bytes that may wait in the kernel while the link is slow: a tenth of a second at 10 Mbit/s.
const SLOW_UNSENT_BYTES_MAX: u32 = 128 << 10;
/// Bytes of a reason to close.
const GOODBYE_BYTES_MAX: usize = 512;

/// Why a message was not taken.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SendError {
    /// The queue of its class is full.
    Full,
    /// The session is closed.
    Closed,
    /// It does not fit a frame.
    TooLarge(String),
}

impl fmt::Display for SendError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Full => "the session's queue is full",
            Self::Closed => "the session is closed",
            Self::TooLarge(message) => message,
        })
    }
}

impl std::error::Error for SendError {}

impl From<SendError> for Error {
    fn from(error: SendError) -> Self {
        let message = error.to_string();
        match error {
            SendError::Full => Self::retry(message),
            SendError::Closed => Self::closed(message),
            SendError::TooLarge(_) => Self::invalid(message),
        }
    }
}

/// Whose bytes are counted together.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Class {
    Request,
    Reply,
    Peer,
}

impl Class {
    const COUNT: usize = 3;

    fn of(message: &Message) -> Self {
        match message {
            Message::ClientOp(_) => Self::Request,
            Message::ClientReply(_) => Self::Reply,
            _ => Self::Peer,
        }
    }

    fn index(self) -> usize {
        match self {
            Self::Request => 0,
            Self::Reply => 1,
            Self::Peer => 2,
        }
    }

    fn bytes_max(self) -> usize {
        match self {
            Self::Request => REQUEST_BYTES_MAX,
            Self::Reply => REPLY_BYTES_MAX,
            Self::Peer => PEER_BYTES_MAX,
        }
    }
}

#[derive(Debug)]
struct Queued {
    message: EncodedMessage,
    class: Class,
    bytes: usize,
    answers: Option<RequestId>,
    flow: Flow,
}

impl Queued {
    fn is_large(&self) -> bool {
        self.message.payload_bytes() >= OWN_BUFFER_BYTES_MIN
    }
}

/// Which messages a message may pass in the queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Priority {
    Ordinary,
    /// Passes all others on a slow link.
    Lease,
    /// Passes all others.
    Heartbeat,
}

impl Priority {
    fn of(message: &Message) -> Self {
        match message {
            Message::Ping(_) | Message::Pong(_) => Self::Heartbeat,
            Message::Pg(message) if matches!(message.body, PgBody::LeaseRequest { .. } | PgBody::LeaseGrant { .. }) => {
                Self::Lease
            }
            _ => Self::Ordinary,
        }
    }
}

#[derive(Debug, Default, PartialEq, Eq)]
enum State {
    #[default]
    Open,
    /// What is queued is written, then the reason, then the socket is closed.
    Closing(String),
    Closed,
}

#[derive(Debug, Default)]
struct Queue {
    urgent: VecDeque<Queued>,
    ordinary: VecDeque<Queued>,
    /// Queued or being written, by class.
    bytes: [usize; Class::COUNT],
    /// The newest frame of the peer's that waits for its receipt.
    receipt_owed: Option<u64>,
    /// The notices for the next keep-alive, which is then due at once.
    notices_owed: u8,
    /// When either end last saw that a slow link delays the session.
    delayed_at: Option<Instant>,
    /// Until when the link towards the peer counts as slow.
    slow_until: Option<Instant>,
    /// Present once the peer has said that it is distant.
    distant: Option<Transfers>,
    state: State,
}

impl Queue {
    /// Moves the messages that go before the next part to `taken`. `in_parts` is the flow of the payload in progress.
    fn take_for_slow_link(&mut self, in_parts: Option<Flow>, taken: &mut Vec<Queued>) {
        taken.extend(self.urgent.drain(..));
        if let Some(flow) = in_parts {
            let sizes = self.ordinary.iter().map(|queued| (queued.flow, (!queued.is_large()).then_some(queued.bytes)));
            for (removed, position) in passing(flow, sizes).into_iter().enumerate() {
                taken.extend(self.ordinary.remove(position - removed));
            }
            return;
        }
        let mut bytes = 0;
        while let Some(queued) = self.ordinary.pop_front_if(|queued| bytes < PART_BYTES && !queued.is_large()) {
            bytes += queued.bytes;
            taken.push(queued);
        }
    }
}

/// What senders, writer and receiver of one session share.
#[derive(Debug)]
pub(super) struct Outgoing {
    queue: Mutex<Queue>,
    /// Wakes the writer.
    ready: Notify,
    /// Wakes senders that wait for room.
    room: Notify,
    loans: Mutex<Loans>,
    pub(super) permits: SessionPermits,
    pub(super) offload: OnceLock<Offload>,
}

impl Outgoing {
    pub(super) fn new(permits: SessionPermits) -> Self {
        Self {
            queue: Mutex::default(),
            ready: Notify::new(),
            room: Notify::new(),
            loans: Mutex::default(),
            permits,
            offload: OnceLock::new(),
        }
    }

    /// Where a transfer of this size runs, unless the session's own task performs it.
    pub(super) fn offload_for(&self, bytes: usize) -> Option<&Offload> {
        self.offload.get().filter(|offload| offload.takes(bytes))
    }

    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn loans(&self) -> MutexGuard<'_, Loans> {
        self.loans.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// This frame of the peer's wants a receipt, and has been read.
    pub(super) fn owe_receipt(&self, sequence: u64) {
        self.queue().receipt_owed = Some(sequence);
        self.ready.notify_one();
    }

    /// The peer's frames arrive slowly.
    pub(super) fn note_slow_arrival(&self, now: Instant) {
        self.queue().delayed_at = Some(now);
        self.owe_notice(NOTICE_SLOW);
    }

    fn owe_notice(&self, notice: u8) {
        self.queue().notices_owed |= notice;
        self.ready.notify_one();
    }

    /// Handles the notices of a keep-alive.
    pub(super) fn receive_notices(&self, now: Instant, notices: u8) {
        let mut queue = self.queue();
        if notices & (NOTICE_SLOW | NOTICE_DELAYED) != 0 {
            queue.delayed_at = Some(now);
        }
        if notices & NOTICE_SLOW != 0 {
            queue.slow_until = Some(now + SLOW_FOR);
        }
        if notices & NOTICE_DISTANT != 0 {
            queue.distant.get_or_insert_default();
        }
    }

    /// The peer has read the frames up to this one.
    pub(super) fn hear_receipt(&self, sequence: u64) {
        self.loans().settle_through(sequence);
    }

    /// Ends the session; what is queued is still written unless the connection is broken.
    pub(super) fn close(&self, reason: &str) {
        let mut queue = self.queue();
        if queue.state == State::Open {
            let end = reason.floor_char_boundary(GOODBYE_BYTES_MAX);
            queue.state = State::Closing(reason[..end].to_owned());
        }
        drop(queue);
        self.ready.notify_one();
        self.room.notify_waiters();
    }

    /// The connection is gone.
    pub(super) fn break_off(&self) {
        let mut queue = self.queue();
        queue.state = State::Closed;
        queue.urgent.clear();
        queue.ordinary.clear();
        drop(queue);
        *self.loans() = Loans::default();
        self.ready.notify_one();
        self.room.notify_waiters();
    }

    pub(super) fn is_open(&self) -> bool {
        self.queue().state == State::Open
    }

    /// Returns when the session does not take messages any more.
    pub(super) async fn closed(&self) {
        loop {
            let room = self.room.notified();
            tokio::pin!(room);
            room.as_mut().enable();
            if !self.is_open() {
                return;
            }
            room.await;
        }
    }

    fn enqueue(&self, queued: &mut Option<Queued>, priority: Priority) -> Result<(), SendError> {
        let Some(entry) = queued.as_ref() else { return Ok(()) };
        let mut queue = self.queue();
        if queue.state != State::Open {
            return Err(SendError::Closed);
        }
        let used = queue.bytes[entry.class.index()];
        if used > 0 && used + entry.bytes > entry.class.bytes_max() {
            return Err(SendError::Full);
        }
        queue.bytes[entry.class.index()] += entry.bytes;
        if let Some(transfers) = queue.distant.as_mut().filter(|_| entry.is_large()) {
            let until = transfers.note_payload(Instant::now());
            queue.slow_until = queue.slow_until.max(until);
        }
        let is_urgent = priority == Priority::Heartbeat || priority == Priority::Lease && queue.slow_until.is_some();
        let list = if is_urgent { &mut queue.urgent } else { &mut queue.ordinary };
        if let Some(queued) = queued.take() {
            list.push_back(queued);
        }
        drop(queue);
        self.ready.notify_one();
        Ok(())
    }
}

// Programs may use a `SessionSender` in `catch_unwind`. The trait is not inferred for all of tokio's types.
impl RefUnwindSafe for Outgoing {}

/// The sending end of a session; clones share its queue.
#[derive(Debug, Clone)]
pub struct SessionSender {
    pub(super) outgoing: Arc<Outgoing>,
}

impl SessionSender {
    pub(super) fn new(outgoing: Arc<Outgoing>) -> Self {
        Self { outgoing }
    }

    fn to_queue(message: &Message, encoded: EncodedMessage) -> Result<Queued, SendError> {
        let class = Class::of(message);
        let answers = match message {
            Message::ClientReply(reply) => Some(reply.request),
            _ => None,
        };
        let (body, payload) = (encoded.body.len(), encoded.payload_bytes());
        if body > limits::FRAME_BODY_BYTES_MAX || payload > limits::FRAME_PAYLOAD_BYTES_MAX {
            let text = format!("a message of {body} and {payload} bytes does not fit a frame");
            return Err(SendError::TooLarge(text));
        }
        Ok(Queued { message: encoded, class, bytes: HEADER_BYTES + body + payload, answers, flow: Flow::of(message) })
    }

    /// Queues the message if there is room for it now. It arrives whole and in order, or the session ends.
    pub fn try_send(&self, message: &Message) -> Result<(), SendError> {
        self.try_send_padded(message, 0)
    }

    /// Like [`Self::try_send`], with padding that the receiver skips. A padded heartbeat tests the path's MTU.
    pub fn try_send_padded(&self, message: &Message, padding_bytes: usize) -> Result<(), SendError> {
        self.try_send_encoded(message, encode_padded_message(message, padding_bytes))
    }

    /// Queues `encoded`, which must be the encoding of `message`. A message for several peers is thus encoded once.
    pub fn try_send_encoded(&self, message: &Message, encoded: EncodedMessage) -> Result<(), SendError> {
        self.outgoing.enqueue(&mut Some(Self::to_queue(message, encoded)?), Priority::of(message))
    }

    /// Queues the message as soon as there is room for it.
    pub async fn send(&self, message: &Message) -> Result<(), SendError> {
        let mut queued = Some(Self::to_queue(message, encode_padded_message(message, 0))?);
        loop {
            let room = self.outgoing.room.notified();
            tokio::pin!(room);
            room.as_mut().enable();
            match self.outgoing.enqueue(&mut queued, Priority::of(message)) {
                Err(SendError::Full) => room.await,
                outcome => return outcome,
            }
        }
    }

    /// Gives back the permit of an operation that will not be answered on this session.
    pub fn release(&self, request: RequestId) {
        self.outgoing.permits.release(&[request]);
    }

    /// Ends the session after what is queued; the peer hears the reason.
    pub fn close(&self, reason: &str) {
        self.outgoing.close(reason);
    }

    /// Whether messages are still taken.
    pub fn is_open(&self) -> bool {
        self.outgoing.is_open()
    }

    /// How long ago bytes of the session last moved over a slow link, in either direction. While they do, the peer is
    /// alive, and a late reply is no reason to repeat a request.
    #[doc(hidden)]
    pub fn since_delayed(&self) -> Option<Duration> {
        self.outgoing.queue().delayed_at.map(|at| at.elapsed())
    }

    /// Tells the peer that its replies wait for a slow link to another host.
    #[doc(hidden)]
    pub fn announce_delay(&self) {
        self.outgoing.owe_notice(NOTICE_DELAYED);
    }

    /// Whether it is the same session.
    pub fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.outgoing, &other.outgoing)
    }
}

/// What is left of a piece of a payload.
#[derive(Debug)]
struct Piece {
    /// The end of the heads that go before it.
    heads_end: usize,
    bytes: Bytes,
    is_to_lend: bool,
}

/// What is written next: headers and bodies in one memory, payloads where they are.
#[derive(Debug, Default)]
struct Batch {
    /// Used again for the next batch.
    heads: Vec<u8>,
    /// Bytes of `heads` that are written.
    heads_written: usize,
    payloads: VecDeque<Piece>,
    freed: [usize; Class::COUNT],
    answered: Vec<RequestId>,
}

impl Batch {
    /// Adds a frame. `lends` says of each piece of its payload whether there is a loan of it now.
    fn put(
        &mut self,
        kind: u16,
        sequence: u64,
        body: &[u8],
        payload: Vec<Bytes>,
        mut lends: impl FnMut(&Bytes) -> bool,
    ) {
        let lent: Vec<usize> = (0..payload.len()).filter(|index| lends(&payload[*index])).collect();
        let flags = if lent.is_empty() { 0 } else { FLAG_RECEIPT };
        put_frame(&mut self.heads, kind, flags, sequence, body, &payload);
        let heads_end = self.heads.len();
        for (index, bytes) in payload.into_iter().enumerate() {
            self.payloads.push_back(Piece { heads_end, bytes, is_to_lend: lent.binary_search(&index).is_ok() });
        }
    }

    /// What is not written, in order, up to the first piece that is to be lent.
    fn to_copy(&self) -> impl Iterator<Item = &[u8]> {
        let mut begin = self.heads_written;
        let last = self.payloads.back().map_or(begin, |piece| piece.heads_end);
        let with_payload = self.payloads.iter().flat_map(move |Piece { heads_end, bytes, is_to_lend }| {
            let head = &self.heads[std::mem::replace(&mut begin, *heads_end)..*heads_end];
            [Some(head), (!is_to_lend).then_some(&bytes[..])]
        });
        with_payload.chain([Some(&self.heads[last..])]).map_while(|piece| piece).filter(|piece| !piece.is_empty())
    }

    /// The piece that comes next, if it is to be lent. What is left of it afterwards is copied.
    fn take_to_lend(&mut self) -> Option<&[u8]> {
        let piece = self.payloads.front_mut().filter(|piece| piece.heads_end == self.heads_written)?;
        std::mem::take(&mut piece.is_to_lend).then_some(&piece.bytes)
    }

    /// So many bytes more are written. A payload is let go as soon as it is.
    fn advance(&mut self, mut written: usize) {
        while let Some(Piece { heads_end, bytes, .. }) = self.payloads.front_mut() {
            let head = written.min(*heads_end - self.heads_written);
            self.heads_written += head;
            written -= head;
            if written < bytes.len() {
                return bytes.advance(written);
            }
            written -= bytes.len();
            self.payloads.pop_front();
        }
        self.heads_written += written;
    }

    fn is_written(&self) -> bool {
        self.payloads.is_empty() && self.heads_written == self.heads.len()
    }

    /// Empty, with its memory unless a large body has made it large.
    fn clear(&mut self) {
        self.heads.clear();
        self.heads.shrink_to(HEADS_KEPT_BYTES_MAX);
        self.heads_written = 0;
        self.freed = Default::default();
        self.answered.clear();
    }
}

struct Writer {
    outgoing: Arc<Outgoing>,
    stream: Box<dyn WriteStream>,
    /// Whether the peer may be lent large payloads.
    may_lend: bool,
    sequence: u64,
    batch: Batch,
    /// Taken from the queue on the way to the batch.
    taken: Vec<Queued>,
    /// The message whose payload is being sent in parts.
    in_parts: Option<(Queued, Parts)>,
    /// Whether the socket is set up for a slow link.
    is_slow: bool,
    /// When something was written last.
    written_at: Instant,
}

/// What the writer does next.
enum Step {
    Write,
    /// The messages in `taken` are large, and not yet in the batch.
    Offload(Offload),
    Wait,
    Close(String),
    Stop,
}

impl Writer {
    fn new(outgoing: Arc<Outgoing>, stream: Box<dyn WriteStream>, may_lend: bool) -> Self {
        let (batch, taken) = (Batch::default(), Vec::new());
        Self {
            outgoing,
            stream,
            may_lend,
            sequence: 0,
            batch,
            taken,
            in_parts: None,
            is_slow: false,
            written_at: Instant::now(),
        }
    }

    fn put(&mut self, kind: u16, body: &[u8], payload: Vec<Bytes>) {
        self.sequence += 1;
        let lends = |piece: &Bytes| {
            let may_lend = self.may_lend && self.stream.socket().is_some();
            let loan = may_lend.then(|| Loan::of(piece)).flatten();
            loan.map(|loan| self.outgoing.loans().add(self.sequence, loan)).is_some()
        };
        self.batch.put(kind, self.sequence, body, payload, lends);
    }

    fn next_step(&mut self) -> Step {
        let mut queue = self.outgoing.queue();
        queue.slow_until.take_if(|until| *until < self.written_at);
        let is_slow = queue.slow_until.is_some() || self.in_parts.is_some();
        let mut large = None;
        if is_slow {
            queue.take_for_slow_link(self.in_parts.as_ref().map(|(queued, _)| queued.flow), &mut self.taken);
            large = queue.ordinary.pop_front_if(|queued| self.in_parts.is_none() && queued.is_large());
        }
        let (mut bytes, mut pieces) = (0, 0);
        while !is_slow && self.taken.len() < BATCH_FRAMES_MAX && bytes < BATCH_BYTES_MAX && pieces < BATCH_PIECES_MAX {
            let Some(queued) = queue.urgent.pop_front().or_else(|| queue.ordinary.pop_front()) else { break };
            bytes += queued.bytes;
            pieces += queued.message.payload.len() + 1;
            self.taken.push(queued);
        }
        let receipt = queue.receipt_owed.take();
        let notices = std::mem::take(&mut queue.notices_owed);
        if self.taken.is_empty() && receipt.is_none() && notices == 0 && large.is_none() && self.in_parts.is_none() {
            return match std::mem::take(&mut queue.state) {
                State::Open => Step::Wait,
                State::Closing(reason) => {
                    queue.state = State::Closed;
                    Step::Close(reason)
                }
                State::Closed => {
                    queue.state = State::Closed;
                    Step::Stop
                }
            };
        }
        drop(queue);
        if let Some(sequence) = receipt {
            self.put(KIND_RECEIPT, &sequence.to_le_bytes(), Vec::new());
        }
        if notices != 0 {
            self.put(KIND_KEEP_ALIVE, &[notices], Vec::new());
        }
        if std::mem::replace(&mut self.is_slow, is_slow) != is_slow
            && let Err(error) = self.stream.limit_unsent(is_slow.then_some(SLOW_UNSENT_BYTES_MAX))
        {
            tracing::debug!(%error, "cannot limit the unsent bytes of a socket");
        }
        if let Some(offload) = self.outgoing.offload_for(bytes).filter(|_| !is_slow) {
            return Step::Offload(offload.clone());
        }
        self.put_taken();
        if is_slow {
            self.put_part(large);
        }
        Step::Write
    }

    /// Adds the next part of the payload in progress. `large` is a message whose payload begins now.
    fn put_part(&mut self, large: Option<Queued>) {
        if let Some(mut queued) = large {
            let EncodedMessage { kind, body, payload } = &mut queued.message;
            self.sequence += 1;
            put_frame(&mut self.batch.heads, *kind, FLAG_PARTS, self.sequence, body, payload);
            let parts = Parts::new(std::mem::take(payload));
            self.in_parts = Some((queued, parts));
        }
        let Some(part) = self.in_parts.as_mut().map(|(_, parts)| parts.take()) else { return };
        self.put(KIND_PART, &part, Vec::new());
        if let Some((queued, _)) = self.in_parts.take_if(|(_, parts)| parts.is_empty()) {
            self.batch.freed[queued.class.index()] += queued.bytes;
            self.batch.answered.extend(queued.answers);
        }
    }

    fn put_taken(&mut self) {
        let mut taken = std::mem::take(&mut self.taken);
        for Queued { message: EncodedMessage { kind, body, payload }, class, bytes, answers, .. } in taken.drain(..) {
            self.put(kind, &body, payload);
            self.batch.freed[class.index()] += bytes;
            self.batch.answered.extend(answers);
        }
        self.taken = taken;
    }

    async fn write(&mut self) -> std::io::Result<()> {
        while !self.batch.is_written() {
            if let Some(piece) = self.batch.take_to_lend()
                && let Some(socket) = self.stream.socket()
            {
                let lent = lend(socket, piece).await;
                self.batch.advance(lent);
                continue;
            }
            let written = {
                let pieces = self.batch.to_copy().take(PIECES_PER_WRITE);
                let slices: SmallVec<IoSlice<'_>, PIECES_USUAL> = pieces.map(IoSlice::new).collect();
                self.stream.write_vectored(&slices).await?
            };
            if written == 0 {
                return Err(std::io::ErrorKind::WriteZero.into());
            }
            self.batch.advance(written);
        }
        self.stream.flush().await
    }

    /// The batch is written: its room is free, and so are the permits of what it answers.
    fn account(&mut self) {
        let mut queue = self.outgoing.queue();
        for (used, freed) in queue.bytes.iter_mut().zip(self.batch.freed) {
            *used -= freed;
        }
        drop(queue);
        self.outgoing.permits.release(&self.batch.answered);
        self.outgoing.room.notify_waiters();
        self.batch.clear();
        self.written_at = Instant::now();
    }

    /// Writes the batch, but once the session closes no longer than `CLOSING_TIMEOUT`: a peer that does not read must
    /// not keep a closing session and its memory for ever.
    async fn write_or_give_up(&mut self) -> std::io::Result<()> {
        let outgoing = self.outgoing.clone();
        let give_up = async {
            outgoing.closed().await;
            platform::pause(CLOSING_TIMEOUT).await;
        };
        tokio::select! {
            biased;
            outcome = self.write() => outcome?,
            () = give_up => return Err(std::io::ErrorKind::TimedOut.into()),
        }
        self.account();
        Ok(())
    }

    /// Writes until the session ends, or until a batch must be written elsewhere.
    async fn run(&mut self) -> std::io::Result<Option<Offload>> {
        // Rings at `KEEP_ALIVE` after some write, not always the last: setting it anew for each would cost more than that.
        let mut alarm = std::pin::pin!(sleep_until(self.written_at + KEEP_ALIVE));
        loop {
            match self.next_step() {
                Step::Write => self.write_or_give_up().await?,
                Step::Offload(offload) => return Ok(Some(offload)),
                Step::Wait => {
                    let is_ready = tokio::select! {
                        biased;
                        () = self.outgoing.ready.notified() => true,
                        () = &mut alarm => false,
                    };
                    if !is_ready {
                        // The process has time now, and perhaps nobody else who looks after its free memory.
                        buffers::rest();
                        if Instant::now() >= self.written_at + KEEP_ALIVE {
                            self.write_own(KIND_KEEP_ALIVE, &[]).await?;
                        }
                        alarm.as_mut().reset(self.written_at + KEEP_ALIVE);
                    }
                }
                Step::Close(reason) => return self.write_own(KIND_GOODBYE, reason.as_bytes()).await.map(|()| None),
                Step::Stop => return Ok(None),
            }
        }
    }

    /// Writes a frame that is no message.
    async fn write_own(&mut self, kind: u16, body: &[u8]) -> std::io::Result<()> {
        self.put(kind, body, Vec::new());
        self.write_or_give_up().await
    }
}

/// Writes what is queued until the session ends.
pub(super) async fn write_frames(outgoing: Arc<Outgoing>, stream: Box<dyn WriteStream>, may_lend: bool) {
    if stream.shortest_round_trip().is_some_and(|time| time >= DISTANT_ROUND_TRIP) {
        outgoing.owe_notice(NOTICE_DISTANT);
    }
    let mut writer = Writer::new(Arc::clone(&outgoing), stream, may_lend);
    let mut outcome = writer.run().await;
    while let Ok(Some(offload)) = outcome {
        let job = offload.start(async move {
            writer.put_taken();
            (writer.write_or_give_up().await, writer)
        });
        let Ok((written, returned)) = job.await else { return outgoing.break_off() };
        writer = returned;
        outcome = match written {
            Ok(()) => writer.run().await,
            Err(error) => Err(error),
        };
    }
    if let Err(error) = outcome {
        tracing::debug!(%error, "a session's connection broke while writing");
    }
    outgoing.break_off();
    // Both directions, so that the receiver wakes too.
    if let Err(error) = writer.stream.end() {
        tracing::debug!(%error, "the connection was closed already");
    }
}

#[cfg(test)]
mod tests {
    use std::{
        io::{self, Read},
        net::Shutdown,
        os::{fd::AsFd, unix::net::UnixStream},
        task::{Context, Poll},
    };

    use buffers::AlignedBuffer;

    use super::*;
    use crate::data::{
        admission::{Admission, AdmissionLimits},
        stream::{PlainWriter, SendCall, Socket},
    };

    #[tokio::test(start_paused = true)]
    async fn a_distant_link_counts_as_slow_for_the_first_second_of_each_transfer() {
        let outgoing = Arc::new(Outgoing::new(SessionPermits::new(Admission::new(AdmissionLimits::default()))));
        let sender = SessionSender::new(outgoing.clone());
        let slow_ms_after = |bytes| {
            sender.try_send(&Message::Mds(vec![0; bytes].into())).unwrap();
            outgoing.queue().slow_until.map_or(0, |until| until.duration_since(Instant::now()).as_millis())
        };
        assert_eq!(slow_ms_after(1 << 20), 0, "the peer may be unable to read parts");
        outgoing.receive_notices(Instant::now(), NOTICE_DISTANT);
        assert_eq!((slow_ms_after(100), sender.since_delayed()), (0, None));
        for (pause_ms, slow_ms) in [(0, 1000), (600, 400), (600, 0), (1000, 1000)] {
            tokio::time::advance(Duration::from_millis(pause_ms)).await;
            assert_eq!(slow_ms_after(1 << 20), slow_ms);
        }
    }

    /// Refuses the call with this number, counted from one.
    #[derive(Debug)]
    struct Refusing(UnixStream, i32);

    impl Socket for Refusing {
        fn poll_send(&mut self, _: &mut Context<'_>, send: &SendCall<'_>) -> Poll<io::Result<usize>> {
            self.1 -= 1;
            Poll::Ready(if self.1 == 0 { Err(io::ErrorKind::Unsupported.into()) } else { send(self.0.as_fd()) })
        }

        fn shut_down(&self, how: Shutdown) -> io::Result<()> {
            self.0.shutdown(how)
        }
    }

    #[tokio::test]
    async fn what_the_kernel_does_not_take_of_a_loan_is_copied() {
        let mut buffer = AlignedBuffer::zeroed(5 << 19);
        buffer.chunks_mut(1000).zip((0..=u8::MAX).cycle()).for_each(|(part, byte)| part.fill(byte));
        let payload = buffer.freeze_with(Vec::new());
        // The first call sends the head.
        for refused in [2, 3] {
            let (near, mut far) = UnixStream::pair().expect("sockets");
            let reader = std::thread::spawn(move || {
                let mut bytes = Vec::new();
                far.read_to_end(&mut bytes).map(|_| bytes)
            });
            let outgoing = Outgoing::new(SessionPermits::new(Admission::new(AdmissionLimits::default())));
            let mut writer = Writer::new(outgoing.into(), Box::new(PlainWriter(Refusing(near, refused))), true);
            writer.put(1, b"", vec![payload.clone()]);
            writer.write().await.expect("written");
            drop(writer);
            assert!(reader.join().expect("no panic").expect("read")[HEADER_BYTES..] == payload, "{refused}");
        }
    }
}
