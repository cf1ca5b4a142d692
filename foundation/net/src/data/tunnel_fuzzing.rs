//! Feeds arbitrary bytes to the reader of TLS records, for the fuzz target.

use std::{
    io::{self, Cursor},
    pin::Pin,
    task::{Context, Poll, Waker},
};

use tokio::io::{AsyncRead, ReadBuf};

use super::{
    record::{CONTENT_BYTES_MAX, TrafficKey},
    stream::ReadStream,
    tunnel::Reader,
};

/// Delivers at most `step` bytes per read.
#[derive(Debug)]
struct Segments {
    bytes: Cursor<Vec<u8>>,
    step: usize,
}

impl ReadStream for Segments {}

impl AsyncRead for Segments {
    fn poll_read(mut self: Pin<&mut Self>, _: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let room = buffer.initialize_unfilled_to(self.step.min(buffer.remaining()));
        Poll::Ready(io::Read::read(&mut self.bytes, room).map(|length| buffer.advance(length)))
    }
}

/// Reads a connection that has one authentic record for each content type and content, and then `tail` as it is.
/// The socket delivers `step` bytes at a time into a buffer of `room` bytes. Returns the data before the first error.
pub fn read_tls_records(records: &[(u8, &[u8])], tail: &[u8], step: usize, room: usize) -> Vec<u8> {
    let (mut key, mut bytes) = (TrafficKey::for_tests(0), Vec::new());
    for &(content_type, content) in records {
        key.seal_as(content_type, &mut bytes, |output| output.extend(content.iter().take(CONTENT_BYTES_MAX)));
    }
    bytes.extend_from_slice(tail);
    let mut reader = Reader::new(Box::new(Segments { bytes: Cursor::new(bytes), step }), TrafficKey::for_tests(0));
    let (mut data, mut memory) = (Vec::new(), vec![0; room.max(1)]);
    loop {
        let mut buffer = ReadBuf::new(&mut memory);
        match Pin::new(&mut reader).poll_read(&mut Context::from_waker(Waker::noop()), &mut buffer) {
            Poll::Ready(Ok(())) => data.extend_from_slice(buffer.filled()),
            _ => return data,
        }
    }
}
