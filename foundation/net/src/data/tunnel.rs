//! The two directions of a TLS connection after its handshake.
//!
//! The writer copies each byte once, into the record that it encrypts. The reader receives records into its caller's
//! buffer and decrypts them there.

use std::{
    fmt,
    io::{self, IoSlice},
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    task::{Context, Poll, ready},
};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::{
    record::{CONTENT_BYTES_MAX, Opened, RECORD_BYTES_MAX, TrafficKey, invalid, record_bytes},
    stream::{ReadStream, Stream, WriteStream},
};

/// Records per system call of the writer.
const RECORDS_PER_WRITE: usize = 8;

/// Continues a TLS connection at a record boundary in both directions.
pub(super) fn over(
    (incoming, opening): (Box<dyn ReadStream>, TrafficKey),
    (outgoing, sealing): (Box<dyn WriteStream>, TrafficKey),
) -> Stream {
    let reader = Reader::new(incoming, opening);
    let owes_key_update = reader.records.owes_key_update.clone();
    let writer = Writer { stream: outgoing, key: sealing, records: Vec::new(), written: 0, owes_key_update };
    Stream { incoming: Box::new(reader), outgoing: Box::new(writer), is_encrypted: true }
}

/// Reads into buffers that have room for the largest record.
struct RecordReader {
    stream: Box<dyn ReadStream>,
    key: TrafficKey,
    /// The start of the next record; never all of it.
    partial: Vec<u8>,
    owes_key_update: Arc<AtomicBool>,
    /// Returned by every read after the data that preceded it.
    failure: Option<io::Error>,
}

impl RecordReader {
    fn poll_read(&mut self, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        loop {
            if let Some(failure) = &self.failure {
                return Poll::Ready(Err(io::Error::new(failure.kind(), failure.to_string())));
            }
            // A read of full records then ends at a record boundary, and leaves nothing to copy.
            let room_bytes = buffer.remaining() / RECORD_BYTES_MAX * RECORD_BYTES_MAX;
            // SAFETY: only initialized bytes are written there.
            let room = unsafe { &mut buffer.unfilled_mut()[..room_bytes] };
            let (head, tail) = room.split_at_mut(self.partial.len());
            let mut tail = ReadBuf::uninit(tail);
            ready!(Pin::new(&mut self.stream).poll_read(context, &mut tail))?;
            if tail.filled().is_empty() {
                // The end of the socket is not authenticated, so it is never a proper end.
                return Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into()));
            }
            let received = self.partial.len() + tail.filled().len();
            if received < record_bytes(&self.partial) {
                self.partial.extend_from_slice(tail.filled());
                continue;
            }
            ReadBuf::uninit(head).put_slice(&self.partial);
            self.partial.clear();
            // SAFETY: `head` and the filled part of `tail` are the first `received` unfilled bytes.
            unsafe { buffer.assume_init(received) };
            let mut length = 0;
            self.failure = self.open_all(buffer.initialize_unfilled_to(received), &mut length).err();
            if length > 0 {
                buffer.advance(length);
                return Poll::Ready(Ok(()));
            }
        }
    }

    /// Replaces the records in `memory` by their data, which ends at `length`, and keeps an incomplete last record.
    fn open_all(&mut self, memory: &mut [u8], length: &mut usize) -> io::Result<()> {
        let mut start = 0;
        loop {
            let bytes = record_bytes(&memory[start..]);
            if bytes > RECORD_BYTES_MAX {
                return Err(invalid(format!("a TLS record has {bytes} bytes: expected at most {RECORD_BYTES_MAX}")));
            }
            if start + bytes > memory.len() {
                self.partial.extend_from_slice(&memory[start..]);
                return Ok(());
            }
            let gap = start - *length;
            match self.key.open(&mut memory[*length..], gap..gap + bytes)? {
                Opened::Data(bytes) => *length += bytes,
                Opened::KeyUpdate { is_reply_requested } => {
                    self.owes_key_update.fetch_or(is_reply_requested, Relaxed);
                }
            }
            start += bytes;
        }
    }
}

/// Reads into buffers of any size.
pub(super) struct Reader {
    records: RecordReader,
    /// Data that was decrypted for a buffer too small for a record.
    plaintext: Vec<u8>,
    consumed: usize,
}

impl Reader {
    pub fn new(stream: Box<dyn ReadStream>, key: TrafficKey) -> Self {
        let records = RecordReader { stream, key, partial: Vec::new(), owes_key_update: Arc::default(), failure: None };
        Self { records, plaintext: Vec::new(), consumed: 0 }
    }
}

impl fmt::Debug for Reader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Tls({:?})", self.records.stream)
    }
}

impl ReadStream for Reader {
    fn follow_runtime(&mut self) -> io::Result<()> {
        self.records.stream.follow_runtime()
    }
}

impl AsyncRead for Reader {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let Self { records, plaintext, consumed } = self.get_mut();
        if *consumed == plaintext.len() {
            if buffer.remaining() >= RECORD_BYTES_MAX {
                return records.poll_read(context, buffer);
            }
            plaintext.clear();
            *consumed = 0;
            plaintext.reserve_exact(RECORD_BYTES_MAX);
            let mut own = ReadBuf::uninit(plaintext.spare_capacity_mut());
            ready!(records.poll_read(context, &mut own))?;
            let length = own.filled().len();
            // SAFETY: the read has filled this many bytes of the empty vector.
            unsafe { plaintext.set_len(length) };
        }
        let length = buffer.remaining().min(plaintext.len() - *consumed);
        buffer.put_slice(&plaintext[*consumed..][..length]);
        *consumed += length;
        Poll::Ready(Ok(()))
    }
}

/// Sends the records of a write with the next write or flush.
struct Writer {
    stream: Box<dyn WriteStream>,
    key: TrafficKey,
    records: Vec<u8>,
    /// Bytes of `records` that the socket has taken.
    written: usize,
    owes_key_update: Arc<AtomicBool>,
}

impl fmt::Debug for Writer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Tls({:?})", self.stream)
    }
}

impl Writer {
    fn poll_drain(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while self.written < self.records.len() {
            match ready!(Pin::new(&mut self.stream).poll_write(context, &self.records[self.written..]))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                bytes => self.written += bytes,
            }
        }
        self.records.clear();
        self.written = 0;
        Poll::Ready(Ok(()))
    }

    /// Returns how many bytes of the slices it has put into records.
    fn seal(&mut self, slices: &[IoSlice<'_>]) -> usize {
        if self.owes_key_update.swap(false, Relaxed) {
            self.key.seal_key_update(&mut self.records);
        }
        let total = slices.iter().map(|slice| slice.len()).sum::<usize>().min(RECORDS_PER_WRITE * CONTENT_BYTES_MAX);
        self.records.reserve(total + RECORDS_PER_WRITE * (RECORD_BYTES_MAX - CONTENT_BYTES_MAX));
        let mut slices = slices.iter();
        let mut slice: &[u8] = &[];
        for start in (0..total).step_by(CONTENT_BYTES_MAX) {
            self.key.seal(&mut self.records, |output| {
                let end = output.len() + CONTENT_BYTES_MAX.min(total - start);
                while output.len() < end {
                    if slice.is_empty() {
                        slice = slices.next().expect("the slices hold `total` bytes");
                    }
                    let (taken, rest) = slice.split_at(slice.len().min(end - output.len()));
                    output.extend_from_slice(taken);
                    slice = rest;
                }
            });
        }
        total
    }
}

impl AsyncWrite for Writer {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_drain(context))?;
        Poll::Ready(Ok(self.seal(slices)))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_drain(context))?;
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_drain(context))?;
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

impl WriteStream for Writer {
    fn end(&self) -> io::Result<()> {
        self.stream.end()
    }

    fn limit_unsent(&self, bytes: Option<u32>) -> io::Result<()> {
        self.stream.limit_unsent(bytes)
    }

    fn shortest_round_trip(&self) -> Option<std::time::Duration> {
        self.stream.shortest_round_trip()
    }
}

#[cfg(test)]
mod tests {
    use std::{ops::Range, sync::Mutex};

    use tokio::io::AsyncReadExt;

    use super::*;

    /// Delivers at most `step` bytes per read, and records the addresses that it writes to.
    #[derive(Debug)]
    struct Wire {
        bytes: bytes::Bytes,
        step: usize,
        targets: Arc<Mutex<Vec<Range<usize>>>>,
    }

    impl ReadStream for Wire {}

    impl AsyncRead for Wire {
        fn poll_read(mut self: Pin<&mut Self>, _: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
            let length = self.step.min(self.bytes.len()).min(buffer.remaining());
            let start = buffer.filled().as_ptr_range().end.addr();
            self.targets.lock().expect("no panic").push(start..start + length);
            buffer.put_slice(&self.bytes.split_to(length));
            Poll::Ready(Ok(()))
        }
    }

    fn pattern(length: usize) -> Vec<u8> {
        (0..251).cycle().take(length).collect()
    }

    fn sealed(data: &[u8], content_bytes: usize) -> Vec<u8> {
        let mut key = TrafficKey::for_tests(0);
        let mut records = Vec::new();
        for content in data.chunks(content_bytes) {
            key.seal(&mut records, |output| output.extend_from_slice(content));
        }
        records
    }

    fn reader(records: Vec<u8>, step: usize, targets: Arc<Mutex<Vec<Range<usize>>>>) -> Reader {
        Reader::new(Box::new(Wire { bytes: records.into(), step, targets }), TrafficKey::for_tests(0))
    }

    #[tokio::test]
    async fn a_large_payload_is_decrypted_in_its_own_buffer() {
        let data = pattern(4 << 20);
        let targets = Arc::<Mutex<Vec<_>>>::default();
        let mut reader = reader(sealed(&data, CONTENT_BYTES_MAX), usize::MAX, targets.clone());
        let mut payload = vec![0; data.len()];
        let mut filled = 0;
        while filled < payload.len() {
            let end = data.len().min(filled + (256 << 10));
            filled += reader.read(&mut payload[filled..end]).await.expect("authentic");
            assert!(reader.records.partial.is_empty());
        }
        assert!(payload == data);
        let own = payload.as_ptr().addr()..payload.as_ptr_range().end.addr();
        let targets = targets.lock().expect("no panic");
        let copied: usize = targets.iter().filter(|target| !own.contains(&target.start)).map(Range::len).sum();
        assert_eq!(copied, RECORD_BYTES_MAX, "only the last record has no room for its tag");
    }

    #[tokio::test]
    async fn data_arrives_whole_at_all_boundaries_of_records_reads_and_buffers() {
        let data = pattern(50_000);
        for content_bytes in [100, CONTENT_BYTES_MAX - 1, CONTENT_BYTES_MAX] {
            for step in [1, 3, 1400, RECORD_BYTES_MAX + 2, usize::MAX] {
                for room in [7, RECORD_BYTES_MAX - 1, RECORD_BYTES_MAX, 100_000] {
                    let mut reader = reader(sealed(&data, content_bytes), step, Arc::default());
                    let mut received = Vec::new();
                    let mut buffer = vec![0; room];
                    let end = loop {
                        match reader.read(&mut buffer).await {
                            Ok(length) => received.extend_from_slice(&buffer[..length]),
                            Err(error) => break error.kind(),
                        }
                    };
                    assert!(received == data && end == io::ErrorKind::UnexpectedEof, "{content_bytes} {step} {room}");
                }
            }
        }
    }

    #[tokio::test]
    async fn nothing_is_delivered_from_a_damaged_record_on() {
        let data = pattern(300);
        let records = sealed(&data, 100);
        let second = record_bytes(&records);
        // The length's high byte, and the content.
        for at in [second + 3, second + 50] {
            let mut damaged = records.clone();
            damaged[at] ^= 0x80;
            let mut reader = reader(damaged, usize::MAX, Arc::default());
            let mut buffer = vec![0; 100_000];
            let length = reader.read(&mut buffer).await.expect("the first record");
            assert_eq!(buffer[..length], data[..100]);
            for _ in 0..2 {
                assert_eq!(reader.read(&mut buffer).await.expect_err("damaged").kind(), io::ErrorKind::InvalidData);
            }
        }
    }
}
