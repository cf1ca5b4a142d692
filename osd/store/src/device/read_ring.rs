//! Reads side by side through io_uring, and one thread for all of them: whoever asks does not wait, and the device sees many
//! at once without as many threads that the kernel would have to change between.
//!
//! Owns: the thread, and the reads that wait for room in its queue. Does not know: what is read.

use std::{
    collections::VecDeque,
    io::{PipeReader, PipeWriter, Result, Write, pipe},
    os::{
        fd::{AsRawFd, RawFd},
        unix::fs::FileExt,
    },
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    thread::{self, JoinHandle},
};

use io_uring::{IoUring, opcode, types::Fd};

use super::{
    read_queue::{IN_FLIGHT_MAX, ReadQueue, Request},
    ring::{enter, new_ring},
};

/// Completions handled before what they led to is given to the device, so that it works meanwhile.
const ENDED_AT_ONCE_MAX: usize = 4;
/// Marks the completion of the bell; all others carry the place of their read.
const BELL: u64 = u64::MAX;

#[derive(Default)]
struct Queue {
    waiting: VecDeque<Request>,
    /// The thread waits for completions and must be rung to look here.
    asleep: bool,
    closing: bool,
}

struct Shared {
    queue: Mutex<Queue>,
    bell: PipeWriter,
}

impl Shared {
    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn ring_if(&self, asleep: bool) {
        // One byte in an empty pipe: this neither waits nor fails while the thread lives.
        if asleep && let Err(error) = (&self.bell).write_all(&[1]) {
            tracing::error!(%error, "the thread that reads from the device could not be woken");
        }
    }
}

/// The ring and its thread.
pub(super) struct ReadRing {
    shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
}

impl ReadRing {
    /// Fails where the kernel has no io_uring, or forbids it.
    pub fn new() -> Result<Self> {
        let (listener, bell) = pipe()?;
        let shared = Arc::new(Shared { queue: Mutex::default(), bell });
        // The ring is made by its thread, since the kernel lets only one thread use one of this kind.
        let (made, is_made) = std::sync::mpsc::sync_channel(1);
        let theirs = Arc::clone(&shared);
        let thread =
            thread::Builder::new().name("store-read".to_owned()).spawn(move || match new_ring(IN_FLIGHT_MAX + 1) {
                Ok(ring) => {
                    drop(made.send(Ok(())));
                    Reader::new(ring, &theirs, listener).run();
                }
                Err(error) => drop(made.send(Err(error))),
            })?;
        is_made.recv().unwrap_or_else(|_| Err(std::io::Error::other("the thread for reads ended at once")))?;
        Ok(Self { shared, thread: Some(thread) })
    }

    /// Begins a read, or lets it wait for room.
    pub fn begin(&self, request: Request) {
        let mut queue = self.shared.queue();
        queue.waiting.push_back(request);
        let asleep = std::mem::take(&mut queue.asleep);
        drop(queue);
        self.shared.ring_if(asleep);
    }
}

impl Drop for ReadRing {
    /// Waits until all reads have ended, unless one of them is what drops the ring.
    fn drop(&mut self) {
        let asleep = {
            let mut queue = self.shared.queue();
            queue.closing = true;
            std::mem::take(&mut queue.asleep)
        };
        self.shared.ring_if(asleep);
        if let Some(thread) = self.thread.take()
            && thread.thread().id() != thread::current().id()
            && thread.join().is_err()
        {
            tracing::error!("the thread that reads from the device has panicked");
        }
    }
}

/// What the thread works with.
struct Reader<'a> {
    reads: ReadQueue,
    shared: &'a Shared,
    listener: PipeReader,
    /// The bell's byte; boxed, since the kernel writes to it while the reader may move.
    rung: Box<[u8; 1]>,
    listens: bool,
}

impl<'a> Reader<'a> {
    fn new(ring: IoUring, shared: &'a Shared, listener: PipeReader) -> Self {
        Self { reads: ReadQueue::on(ring), shared, listener, rung: Box::new([0]), listens: false }
    }

    fn run(mut self) {
        while self.begin_waiting() {
            let wanted = usize::from(self.reads.ring.completion().is_empty());
            enter(&self.reads.ring, wanted);
            self.shared.queue().asleep = false;
            self.end_completed();
        }
    }

    /// Gives the kernel what waits, as far as there are places. `false` when the ring has closed and nothing is left.
    fn begin_waiting(&mut self) -> bool {
        let mut queue = self.shared.queue();
        while self.reads.has_room()
            && let Some(request) = queue.waiting.pop_front()
        {
            self.reads.push(request);
        }
        if !self.listens {
            let listener: RawFd = self.listener.as_raw_fd();
            let read = opcode::Read::new(Fd(listener), self.rung.as_mut_ptr(), 1);
            // SAFETY: the byte is boxed and lives until the ring, which is dropped first, is gone.
            unsafe { self.reads.ring.submission().push(&read.build().user_data(BELL)) }
                .expect("a place in the ring for the bell");
            self.listens = true;
        }
        queue.asleep = queue.waiting.is_empty();
        !queue.closing || !queue.waiting.is_empty() || !self.reads.is_idle()
    }

    fn end_completed(&mut self) {
        for _ in 0..ENDED_AT_ONCE_MAX {
            let Some(completion) = self.reads.ring.completion().next() else { return };
            let Some((Request { file, offset, mut buffer, done }, filled)) = self.reads.take(&completion) else {
                self.listens = false;
                continue;
            };
            // The kernel may read less than asked, or fail for the moment; the plain way says what is wrong.
            let filled = filled.or_else(|_| file.read_exact_at(&mut buffer, offset));
            done(filled.map(|()| buffer));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{fs::File, sync::mpsc::sync_channel};

    use super::*;
    use crate::device::{AlignedBuffer, read_queue::Filled};

    fn request(file: &Arc<File>, unit: u64, done: Filled) -> Request {
        Request { file: Arc::clone(file), offset: unit * 4096, buffer: AlignedBuffer::recycled(4096), done }
    }

    fn ring_on(units: u64) -> Option<(ReadRing, Arc<File>)> {
        let file = tempfile::tempfile().expect("a file");
        for unit in 0..units {
            file.write_all_at(&[unit.to_le_bytes()[0]; 4096], unit * 4096).expect("write");
        }
        let ring = ReadRing::new().inspect_err(|error| tests_kit::skip(format!("io_uring is unavailable: {error}")));
        Some((ring.ok()?, Arc::new(file)))
    }

    #[test]
    fn more_reads_than_places_all_end_with_their_bytes() {
        let Some((ring, file)) = ring_on(200) else { return };
        let (ended, ends) = sync_channel(200);
        for round in 0..5 {
            for unit in 0..200u64 {
                let ended = ended.clone();
                let done = move |filled: Result<AlignedBuffer>| {
                    let buffer = filled.expect("read");
                    ended
                        .send((unit, buffer.iter().all(|byte| *byte == unit.to_le_bytes()[0])))
                        .expect("somebody hears");
                };
                ring.begin(request(&file, unit, Box::new(done)));
            }
            let mut seen: Vec<(u64, bool)> = ends.iter().take(200).collect();
            seen.sort_unstable();
            assert_eq!(seen, (0..200).map(|unit| (unit, true)).collect::<Vec<_>>(), "round {round}");
        }
    }

    #[test]
    fn what_cannot_be_read_is_told_and_what_is_under_way_ends_before_the_ring() {
        let Some((ring, file)) = ring_on(2) else { return };
        let (ended, ends) = sync_channel(200);
        for unit in [1, 2] {
            let ended = ended.clone();
            let done = move |filled: Result<AlignedBuffer>| ended.send((unit, filled.is_ok())).expect("somebody hears");
            ring.begin(request(&file, unit, Box::new(done)));
        }
        drop((ring, ended));
        let mut seen: Vec<_> = ends.iter().collect();
        seen.sort_unstable();
        assert_eq!(seen, [(1, true), (2, false)]);
    }
}
