//! Reads under way in one io_uring, for the one thread that begins them and hears their ends.
//!
//! Owns: their buffers, for as long as the kernel may write to them. Does not know: what is read, and when its thread looks.

use std::{
    fs::File,
    io::{Error, ErrorKind, Result},
    os::fd::{AsRawFd, RawFd},
    sync::Arc,
};

use io_uring::{IoUring, opcode, types::Fd};

use super::{AlignedBuffer, ring::enter};

/// Reads that the device sees at once from one queue. NVMe disks are busy with fewer.
pub(super) const IN_FLIGHT_MAX: u32 = 128;
/// Reads that wait for each other at most, to share a system call.
const BATCH_MAX: usize = 12;

/// Hears how a read ended: with the filled buffer, or why it could not be filled.
pub(super) type Filled = Box<dyn FnOnce(Result<AlignedBuffer>) + Send>;

/// A buffer to be filled from an offset of a file.
pub(super) struct Request {
    pub file: Arc<File>,
    pub offset: u64,
    pub buffer: AlignedBuffer,
    pub done: Filled,
}

/// Lets a thread with an event loop read from devices without waking another one
/// (docs/internals/tuning.md#inline-reads). Its descriptor is readable while reads have ended. Dropping it waits for
/// those under way.
pub struct ReadQueue {
    pub(super) ring: IoUring,
    reads: Vec<Option<Request>>,
    free: Vec<usize>,
}

impl ReadQueue {
    /// Fails where the kernel has no io_uring, or forbids it.
    pub fn new() -> Result<Self> {
        // Ends are noted when the thread enters the kernel anyway; before Linux 5.19 they interrupt it.
        let ring = IoUring::builder().setup_coop_taskrun().build(IN_FLIGHT_MAX);
        ring.or_else(|_| IoUring::new(IN_FLIGHT_MAX)).map(Self::on)
    }

    /// On a ring with at least [`IN_FLIGHT_MAX`] entries.
    pub(super) fn on(ring: IoUring) -> Self {
        let places = IN_FLIGHT_MAX as usize;
        Self { ring, reads: std::iter::repeat_with(|| None).take(places).collect(), free: (0..places).collect() }
    }

    pub(crate) fn has_room(&self) -> bool {
        !self.free.is_empty()
    }

    /// Whether every read that was begun has been told its end.
    pub fn is_idle(&self) -> bool {
        self.free.len() == self.reads.len()
    }

    /// Adds a read; there must be room.
    pub(super) fn push(&mut self, mut request: Request) {
        let place = self.free.pop().expect("callers ask for room first");
        let length = u32::try_from(request.buffer.len()).expect("objects, and so reads, are far smaller than 4 GiB");
        let read = opcode::Read::new(Fd(request.file.as_raw_fd()), request.buffer.as_mut_ptr(), length);
        let read = read.offset(request.offset).build().user_data(place as u64);
        // SAFETY: file and buffer stay where they are and belong to `reads` until the completion was seen; `drop` waits for that.
        unsafe { self.ring.submission().push(&read) }.expect("a place in the ring for each read");
        self.reads[place] = Some(request);
    }

    /// The same for a thread that goes on with other work, during which the device shall not rest.
    pub(super) fn begin(&mut self, request: Request) {
        self.push(request);
        if self.ring.submission().len() >= BATCH_MAX {
            self.submit();
        }
    }

    /// Gives the kernel all reads that were begun since the last call. Until then the last ones do not move.
    pub fn submit(&mut self) {
        while !self.ring.submission().is_empty() {
            enter(&self.ring, 0);
        }
    }

    /// The read of a completion, and whether its buffer is full; `None` for what somebody else has put into the ring.
    pub(super) fn take(&mut self, completion: &io_uring::cqueue::Entry) -> Option<(Request, Result<()>)> {
        let place = usize::try_from(completion.user_data()).ok()?;
        let request = self.reads.get_mut(place)?.take().expect("each read ends once");
        self.free.push(place);
        let filled = match usize::try_from(completion.result()) {
            Ok(bytes) if bytes == request.buffer.len() => Ok(()),
            Ok(_) => Err(ErrorKind::UnexpectedEof.into()),
            Err(_) => Err(Error::from_raw_os_error(-completion.result())),
        };
        Some((request, filled))
    }

    /// Calls back for all reads that have ended. Nothing is tried again here.
    pub fn end_completed(&mut self) {
        loop {
            let Some(completion) = self.ring.completion().next() else { return };
            if let Some((Request { buffer, done, .. }, filled)) = self.take(&completion) {
                done(filled.map(|()| buffer));
            }
        }
    }

    /// Waits for all reads, and calls back for them.
    pub(crate) fn finish(&mut self) {
        while !self.is_idle() {
            enter(&self.ring, 1);
            self.end_completed();
        }
    }
}

impl AsRawFd for ReadQueue {
    fn as_raw_fd(&self) -> RawFd {
        self.ring.as_raw_fd()
    }
}

impl Drop for ReadQueue {
    fn drop(&mut self) {
        if std::thread::panicking() {
            // The ring may be what has failed.
            return std::mem::forget(std::mem::take(&mut self.reads));
        }
        self.finish();
    }
}
