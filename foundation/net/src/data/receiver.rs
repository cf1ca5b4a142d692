//! The way in: frames out of a stream, checked, decoded, and admitted.
//!
//! Small frames are cut out of one large buffer; a large payload is read straight into a buffer of its own. All
//! state is in the receiver, so a dropped `next` loses nothing.

use std::{
    io,
    pin::Pin,
    sync::{Arc, LazyLock},
    time::Duration,
};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use tokio::{
    io::AsyncReadExt,
    time::{Instant, Sleep, sleep_until, timeout_at},
};
use types::{Error, ErrorKind, Result, limits};
use wire::{ClientOp, Message, decode_message};

use super::{
    admission::{ReceivePermit, Stall},
    frame::{
        FLAG_PARTS, FLAG_RECEIPT, HEADER_BYTES, Header, KIND_GOODBYE, KIND_KEEP_ALIVE, KIND_PART, KIND_RECEIPT,
        KIND_SESSION_FIRST,
    },
    offload::Job,
    payload::IncomingPayload,
    sender::Outgoing,
    slow_link::Meter,
    stream::ReadStream,
};
use crate::Visitors;

/// Silence after which a peer counts as gone.
const DEAD_AFTER: Duration = Duration::from_secs(5);
/// Another thread returns an incomplete payload after this long, so that only the receiver detects a dead peer or a slow
/// link.
const OFFLOAD_TIME_MAX: Duration = Duration::from_millis(500);
/// Bytes that one read may bring.
const READ_BYTES: usize = 256 << 10;
/// The size of a new session's buffer. It doubles up to [`READ_BYTES`] whenever a read brings half of it.
const READ_BYTES_FIRST: usize = 32 << 10;
/// The frame kind of [`Message::ClientOp`].
pub(super) const KIND_CLIENT_OP: u16 = 1;
/// Room below which the buffer is made larger: less would cost a read for few bytes.
const READ_BYTES_MIN: usize = 16 << 10;
/// Frames behind a large payload among which another one is expected. Of that no more than [`READ_BYTES_MIN`] come with its header:
/// they must be copied once more.
const FRAMES_BETWEEN_LARGE: u64 = 4;
/// Payloads from here on get a buffer of their own.
pub(super) const OWN_BUFFER_BYTES_MIN: usize = 128 << 10;

/// A frame whose large payload is still coming.
#[derive(Debug)]
struct Pending {
    header: Header,
    body: BytesMut,
    payload: IncomingPayload,
}

/// What another thread owns while it reads a payload.
#[derive(Debug)]
struct Offloaded {
    incoming: Box<dyn ReadStream>,
    pending: Pending,
}

impl Offloaded {
    /// Reads until the payload is complete, the stream ends, or the time is over.
    async fn read(mut self) -> io::Result<Self> {
        self.incoming.follow_runtime()?;
        let payload = &mut self.pending.payload;
        let deadline = Instant::now() + OFFLOAD_TIME_MAX;
        while !payload.is_whole() {
            match timeout_at(deadline, self.incoming.read(payload.target())).await {
                Ok(Ok(0)) | Err(_) => break,
                Ok(bytes) => payload.advance(bytes?),
            }
        }
        Ok(self)
    }
}

fn read_error(error: &io::Error) -> Error {
    if error.kind() == io::ErrorKind::InvalidData {
        // An encrypted stream was changed in transit.
        Error::invalid(format!("cannot decrypt received data: {error}"))
    } else {
        Error::closed(format!("the connection broke: {error}"))
    }
}

/// What has been found in the bytes read so far.
enum Found {
    Message(Message),
    /// With the notices of `slow_link.rs`.
    KeepAlive(u8),
    /// The header or a part of a payload that is not complete yet.
    Part,
    /// The peer has read the frames up to this one.
    Receipt(u64),
    /// The peer closes the session, because.
    Goodbye(String),
    /// Not a whole frame; so many bytes are missing at least.
    Missing(usize),
    /// A client's operation whose payload needs a [`ReceivePermit`]. Its header and body are still in the buffer.
    LargePayload(Header),
    /// Another thread is reading a payload.
    Offloaded,
}

/// What a frame says whose header and body have been checked.
fn read_frame(header: &Header, body: &[u8], payload: Bytes) -> Result<Found> {
    let is_payload_right = buffers::checksum_of([&payload[..]]) == header.payload_crc;
    let mut found = match header.kind {
        KIND_KEEP_ALIVE => Found::KeepAlive(body.first().copied().unwrap_or(0)),
        KIND_RECEIPT => {
            let sequence = body.try_into().map_err(|_| Error::invalid("invalid receipt: expected eight bytes"))?;
            Found::Receipt(u64::from_le_bytes(sequence))
        }
        KIND_GOODBYE => Found::Goodbye(String::from_utf8_lossy(body).into_owned()),
        kind if kind >= KIND_SESSION_FIRST => {
            return Err(Error::invalid(format!("unknown frame kind {kind:#x}")));
        }
        kind => Found::Message(decode_message(kind, body, payload)?),
    };
    match &mut found {
        Found::Message(Message::ClientReply(reply)) if reply.has_unchecked() => {
            reply.check(|data, checksum| is_payload_right && buffers::checksum_of([data]) == checksum);
            if reply.outcome.is_err() {
                tracing::warn!(request = %reply.request, "data read from an OSD failed its checksum");
            }
        }
        _ if is_payload_right => {}
        _ => return Err(Error::invalid("a frame's payload fails its checksum")),
    }
    Ok(found)
}

/// A client's operation with zeros for its payload. `None` if its fields are in the payload, or if it is invalid, which
/// the decoding of the whole frame reports.
pub(super) fn preview(body: &[u8], payload_bytes: usize) -> Option<Box<ClientOp>> {
    /// Never written, so it takes only address space.
    static ZEROS: LazyLock<Vec<u8>> = LazyLock::new(|| vec![0; limits::FRAME_PAYLOAD_BYTES_MAX]);
    match decode_message(KIND_CLIENT_OP, body, Bytes::from_static(ZEROS.get(..payload_bytes)?)) {
        Ok(Message::ClientOp(op)) => Some(op),
        _ => None,
    }
}

/// Never ends without a permit.
async fn drop_when_expired(permit: &mut Option<ReceivePermit>) {
    let Some(held) = permit else { return std::future::pending().await };
    sleep_until(held.expires).await;
    *permit = None;
}

/// The receiving end of a session. Dropping it closes the session.
#[derive(Debug)]
pub struct SessionReceiver {
    incoming: Box<dyn ReadStream>,
    outgoing: Arc<Outgoing>,
    buffer: BytesMut,
    buffer_bytes: usize,
    pending: Option<Pending>,
    /// A frame whose payload arrives in parts, between other frames.
    in_parts: Option<Pending>,
    meter: Meter,
    /// Owns the values of `incoming` and `pending` while it runs.
    job: Option<Job<io::Result<Offloaded>>>,
    /// For the payload of `pending`, `job` or `waiting`.
    receive_permit: Option<ReceivePermit>,
    stall: Option<Stall>,
    /// An operation that waits for its permit.
    waiting: Option<Box<ClientOp>>,
    sequence: u64,
    /// Before this frame large payloads are expected.
    large_until: u64,
    heard: Instant,
    /// Fires at `DEAD_AFTER` after some time at which something was heard, not always the last.
    alarm: Pin<Box<Sleep>>,
    is_finished: bool,
    /// Where frames are counted that nobody can have sent like that.
    visitors: Visitors,
    is_local: bool,
}

impl SessionReceiver {
    pub(super) fn new(
        incoming: Box<dyn ReadStream>,
        outgoing: Arc<Outgoing>,
        visitors: Visitors,
        is_local: bool,
    ) -> Self {
        let heard = Instant::now();
        Self {
            incoming,
            outgoing,
            buffer: BytesMut::new(),
            buffer_bytes: READ_BYTES_FIRST,
            pending: None,
            in_parts: None,
            meter: Meter::new(heard),
            job: None,
            receive_permit: None,
            stall: None,
            waiting: None,
            sequence: 0,
            large_until: 0,
            heard,
            alarm: Box::pin(sleep_until(heard + DEAD_AFTER)),
            is_finished: false,
            visitors,
            is_local,
        }
    }

    /// Whether both sides have proved that their end is a local socket.
    pub(super) fn is_local(&self) -> bool {
        self.is_local
    }

    /// The next message. An error ends the session; then, and after a proper end, comes `None`.
    ///
    /// A client's operation comes out when it has its permit. Dropping the future loses nothing.
    pub async fn next(&mut self) -> Option<Result<Message>> {
        if self.is_finished {
            return None;
        }
        let received = self.receive().await;
        (self.receive_permit, self.stall) = (None, None);
        match received {
            Ok(Some(message)) => Some(Ok(message)),
            Ok(None) => {
                self.is_finished = true;
                self.outgoing.close("the peer closed");
                None
            }
            Err(error) => {
                self.is_finished = true;
                if error.kind != ErrorKind::Closed {
                    self.visitors.note_forged();
                }
                self.outgoing.close(&error.message);
                Some(Err(error))
            }
        }
    }

    async fn receive(&mut self) -> Result<Option<Message>> {
        loop {
            if let Some(op) = self.waiting.take_if(|op| self.outgoing.permits.try_admit(op)) {
                return Ok(Some(Message::ClientOp(op)));
            }
            if let Some(op) = &self.waiting {
                tokio::select! {
                    biased;
                    () = self.outgoing.permits.admit(op) => {}
                    () = self.outgoing.closed() => return Ok(None),
                    () = drop_when_expired(&mut self.receive_permit) => {
                        self.stall = Some(self.outgoing.permits.begin_stall());
                        self.heard = Instant::now();
                        continue;
                    }
                }
                // Waiting for permits is this side's doing; the peer's silence counts from now.
                self.heard = Instant::now();
                return Ok(self.waiting.take().map(Message::ClientOp));
            }
            match self.find_frame()? {
                Found::Message(Message::ClientOp(op)) => self.waiting = Some(op),
                Found::Message(message) => return Ok(Some(message)),
                Found::KeepAlive(0) | Found::Part => {}
                Found::KeepAlive(notices) => self.outgoing.receive_notices(self.heard, notices),
                Found::Receipt(sequence) => self.outgoing.hear_receipt(sequence),
                // The peer's farewell after one's own says nothing new.
                Found::Goodbye(_) if !self.outgoing.is_open() => return Ok(None),
                Found::Goodbye(reason) => {
                    return Err(Error::closed(format!("the peer closed the session: {reason}")));
                }
                Found::LargePayload(header) => {
                    let (body, bytes) = (&self.buffer[HEADER_BYTES..][..header.body_bytes], header.payload_bytes);
                    self.receive_permit = tokio::select! {
                        biased;
                        permit = self.outgoing.permits.permit_payload(bytes, || preview(body, bytes)) => Some(permit),
                        () = self.outgoing.closed() => return Ok(None),
                    };
                    self.heard = Instant::now();
                }
                Found::Offloaded => match self.finish_job().await {
                    Ok(()) => {}
                    Err(_) if !self.outgoing.is_open() => return Ok(None),
                    Err(error) => return Err(read_error(&error)),
                },
                Found::Missing(bytes) => {
                    if self.read(bytes).await? == 0 {
                        return self.end();
                    }
                }
            }
        }
    }

    /// Takes the stream and the payload back from the other thread.
    async fn finish_job(&mut self) -> io::Result<()> {
        while let Some(job) = &mut self.job {
            let ended = tokio::select! {
                biased;
                ended = job => ended,
                () = drop_when_expired(&mut self.receive_permit) => continue,
            };
            self.job = None;
            let Offloaded { incoming, pending } = ended??;
            (self.incoming, self.pending, self.heard) = (incoming, Some(pending), Instant::now());
        }
        self.incoming.follow_runtime()
    }

    fn is_between_frames(&self) -> bool {
        self.buffer.is_empty() && self.pending.is_none() && self.in_parts.is_none()
    }

    /// The stream ended: properly between two frames, or by this side.
    fn end(&self) -> Result<Option<Message>> {
        let is_between = self.is_between_frames();
        if is_between || !self.outgoing.is_open() {
            return Ok(None);
        }
        Err(Error::closed("the connection ended inside a frame"))
    }

    async fn read(&mut self, missing: usize) -> Result<usize> {
        let is_measured = !self.is_local && !self.is_between_frames();
        loop {
            let outcome = if let Some(pending) = &mut self.pending {
                let outcome = tokio::select! {
                    biased;
                    outcome = self.incoming.read(pending.payload.target()) => Some(outcome),
                    () = &mut self.alarm => None,
                    () = drop_when_expired(&mut self.receive_permit) => continue,
                };
                if let Some(Ok(bytes)) = &outcome {
                    pending.payload.advance(*bytes);
                }
                outcome
            } else {
                if self.buffer.is_empty() {
                    // Back to its beginning, which the processor still has, unless payloads lie there.
                    _ = self.buffer.try_reclaim(self.buffer_bytes);
                }
                if self.buffer.capacity() - self.buffer.len() < missing.max(READ_BYTES_MIN) {
                    self.buffer.reserve(missing.max(self.buffer_bytes));
                }
                let bytes_max = if self.sequence < self.large_until { missing.max(READ_BYTES_MIN) } else { usize::MAX };
                let mut room = (&mut self.buffer).limit(bytes_max);
                tokio::select! {
                    biased;
                    outcome = self.incoming.read_buf(&mut room) => Some(outcome),
                    () = &mut self.alarm => None,
                }
            };
            match outcome {
                Some(Ok(bytes)) => {
                    if self.pending.is_none() && bytes > self.buffer_bytes / 2 {
                        self.buffer_bytes = READ_BYTES.min(self.buffer_bytes * 2);
                    }
                    let before = std::mem::replace(&mut self.heard, Instant::now());
                    if is_measured && self.meter.note(before, self.heard, bytes) {
                        self.outgoing.note_slow_arrival(self.heard);
                    }
                    return Ok(bytes);
                }
                Some(Err(_)) if !self.outgoing.is_open() => return Ok(0),
                Some(Err(error)) => return Err(read_error(&error)),
                None => {
                    let deadline = self.heard + DEAD_AFTER;
                    if Instant::now() >= deadline {
                        let seconds = DEAD_AFTER.as_secs();
                        return Err(Error::closed(format!("the peer sent nothing for {seconds} seconds")));
                    }
                    self.alarm.as_mut().reset(deadline);
                }
            }
        }
    }

    /// All bytes of the frame have left the socket.
    fn note_read(&self, header: &Header) {
        if header.flags & FLAG_RECEIPT != 0 {
            self.outgoing.owe_receipt(header.sequence);
        }
    }

    /// Takes the part that ends at `end` in the buffer.
    fn take_part(&mut self, end: usize) -> Result<Found> {
        let part = &self.buffer[HEADER_BYTES..end];
        if self.in_parts.as_mut().is_none_or(|pending| pending.payload.fill_from(part) < part.len()) {
            return Err(Error::invalid("a part exceeds the payload that was announced"));
        }
        self.buffer.advance(end);
        match self.in_parts.take_if(|pending| pending.payload.is_whole()) {
            Some(whole) => read_frame(&whole.header, &whole.body, whole.payload.freeze()),
            None => Ok(Found::Part),
        }
    }

    fn find_frame(&mut self) -> Result<Found> {
        if self.job.is_some() {
            return Ok(Found::Offloaded);
        }
        if let Some(pending) = self.pending.take_if(|pending| pending.payload.is_whole()) {
            self.note_read(&pending.header);
            return read_frame(&pending.header, &pending.body, pending.payload.freeze());
        }
        if self.pending.is_some() {
            return Ok(Found::Missing(0));
        }
        let Some(head) = self.buffer.first_chunk::<HEADER_BYTES>() else {
            return Ok(Found::Missing(HEADER_BYTES - self.buffer.len()));
        };
        let header = Header::decode(head)?;
        let head_bytes = HEADER_BYTES + header.body_bytes;
        let has_own_buffer = header.payload_bytes >= OWN_BUFFER_BYTES_MIN;
        let has_parts = header.flags & FLAG_PARTS != 0;
        if has_parts && (!has_own_buffer || self.in_parts.is_some()) {
            return Err(Error::invalid("a frame announces parts that are not expected"));
        }
        let needed = if has_own_buffer { head_bytes } else { head_bytes + header.payload_bytes };
        if self.buffer.len() < needed {
            return Ok(Found::Missing(needed - self.buffer.len()));
        }
        if crc32fast::hash(&self.buffer[4..head_bytes]) != header.crc {
            return Err(Error::invalid("a frame's header or body fails its checksum"));
        }
        if has_own_buffer && header.kind == KIND_CLIENT_OP && self.receive_permit.is_none() {
            return Ok(Found::LargePayload(header));
        }
        self.sequence += 1;
        if header.sequence != self.sequence {
            let (found, expected) = (header.sequence, self.sequence);
            return Err(Error::invalid(format!("received frame {found}, expected frame {expected}")));
        }
        if has_parts {
            let body = self.buffer.split_to(head_bytes).split_off(HEADER_BYTES);
            self.in_parts = Some(Pending { header, body, payload: IncomingPayload::new(header.payload_bytes) });
            // The payload arrives slowly, and a slow sender holds no permit.
            self.receive_permit = None;
            return Ok(Found::Part);
        }
        if header.kind == KIND_PART && header.payload_bytes == 0 {
            return self.take_part(head_bytes);
        }
        if has_own_buffer {
            self.large_until = self.sequence + FRAMES_BETWEEN_LARGE;
            let body = self.buffer.split_to(head_bytes).split_off(HEADER_BYTES);
            let mut payload = IncomingPayload::new(header.payload_bytes);
            let taken = payload.fill_from(&self.buffer);
            self.buffer.advance(taken);
            let pending = Pending { header, body, payload };
            if let Some(offload) = self.outgoing.offload_for(header.payload_bytes) {
                let incoming = std::mem::replace(&mut self.incoming, Box::new(tokio::io::empty()));
                self.job = Some(offload.start(Offloaded { incoming, pending }.read()));
            } else {
                self.pending = Some(pending);
            }
            return self.find_frame();
        }
        self.note_read(&header);
        if header.payload_bytes == 0 {
            // Whatever the body holds is copied out of it, so the buffer need not be shared.
            let found = read_frame(&header, &self.buffer[HEADER_BYTES..head_bytes], Bytes::new());
            self.buffer.advance(head_bytes);
            return found;
        }
        let frame = self.buffer.split_to(needed).freeze();
        read_frame(&header, &frame[HEADER_BYTES..head_bytes], frame.slice(head_bytes..))
    }
}

impl Drop for SessionReceiver {
    fn drop(&mut self) {
        self.outgoing.close("the receiver is gone");
    }
}
