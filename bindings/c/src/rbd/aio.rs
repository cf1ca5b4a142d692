//! Completions, asynchronous I/O, and the notification of completions through a file descriptor.

use std::{
    collections::VecDeque,
    ffi::c_int,
    fs::File,
    io::{ErrorKind, Write},
    os::fd::{FromRawFd, OwnedFd},
    sync::{Arc, Mutex, Weak},
};

use libc::iovec;

use super::{
    open::{OpenImage, Rbd},
    request::{Buffers, Request},
};
use crate::{
    callbacks::lock,
    completion::{Attachment, Callback, Completion, Outcome, State},
    errno::{Errno, Result, fit},
    executor::Admission,
    export::explain,
    pointers::{Array, Buffer, Handle, Input, Opaque, Out},
};

/// `rbd_completion_t`.
pub(super) type RbdAio = Handle<Completion>;
/// `rbd_callback_t`.
type RbdCallback = Callback;

const EVENT_TYPE_PIPE: c_int = 1;
const EVENT_TYPE_EVENTFD: c_int = 2;

/// The completions that `rbd_poll_io_events` has yet to return.
pub(super) struct Events {
    /// A duplicate, because programs close their descriptor before they close the image.
    descriptor: File,
    signal: Vec<u8>,
    completed: Mutex<VecDeque<Weak<Completion>>>,
}

impl Events {
    fn push(&self, completion: &Arc<Completion>) {
        let mut completed = lock(&self.completed);
        // A program may release its completions without polling for them.
        while completed.front().is_some_and(|oldest| oldest.strong_count() == 0) {
            completed.pop_front();
        }
        completed.push_back(Arc::downgrade(completion));
        drop(completed);
        match (&self.descriptor).write_all(&self.signal) {
            // A full descriptor is readable already.
            Err(error) if error.kind() != ErrorKind::WouldBlock => explain(format!("cannot signal an event: {error}")),
            _ => {}
        }
    }
}

impl OpenImage {
    /// Starts a request. It uses the handle until its callback has returned, and is then an event if the program has
    /// asked for events.
    pub fn start(
        self: &Arc<Self>,
        completion: Arc<Completion>,
        admission: Admission,
        call: impl Future<Output = Outcome> + Send + 'static,
    ) -> Result<c_int> {
        let mut attachment = Attachment::new(self, Some(self.uses.begin()));
        if let Some(events) = self.events.get().cloned() {
            attachment.listener = Some(Box::new(move |completion| events.push(completion)));
        }
        self.connection.start(Some((completion, attachment)), admission, call)
    }
}

export!(
    /// Creates a completion. `callback`, which may be NULL, runs on the cluster handle's callback thread.
    fn rbd_aio_create_completion(argument: Opaque, callback: RbdCallback, completion: Out<RbdAio>) -> c_int {
        completion.required()?.set(Handle::new(Completion::new(argument, [callback, None])));
        Ok(0)
    }

    /// Releases a completion. A call in flight continues, and its callback still runs.
    fn rbd_aio_release(completion: RbdAio) {
        completion.release().map(|completion| completion.note_released())
    }

    /// Returns 1 if the call is complete, and 0 otherwise.
    fn rbd_aio_is_complete(completion: RbdAio) -> c_int {
        Ok(completion.get()?.state().is_complete().into())
    }

    /// Waits until the call is complete and its callback has returned.
    fn rbd_aio_wait_for_complete(completion: RbdAio) -> c_int {
        completion.get()?.wait_until(State::has_called_back);
        Ok(0)
    }

    /// Returns the number of bytes for a read, 0 for any other call that succeeded, or a negative errno value.
    fn rbd_aio_get_return_value(completion: RbdAio) -> isize {
        fit(completion.get()?.state().outcome.unwrap_or_default().value)
    }

    /// Returns the argument that the completion was created with.
    fn rbd_aio_get_arg(completion: RbdAio) -> Opaque {
        Ok(completion.get()?.argument())
    }

    /// Signals `descriptor` after each asynchronous request and its callback. `kind` is `EVENT_TYPE_PIPE` or
    /// `EVENT_TYPE_EVENTFD`. An image takes one descriptor.
    fn rbd_set_image_notification(image: Rbd, descriptor: c_int, kind: c_int) -> c_int {
        let signal = match kind {
            EVENT_TYPE_PIPE => b"i".to_vec(),
            EVENT_TYPE_EVENTFD => 1u64.to_ne_bytes().to_vec(),
            _ => return Err(Errno::INVALID),
        };
        // SAFETY: the call fails cleanly on a descriptor that is not open.
        let duplicate = unsafe { libc::fcntl(descriptor, libc::F_DUPFD_CLOEXEC, 0) };
        if duplicate < 0 {
            return Err(Errno(nix::errno::Errno::last_raw()));
        }
        // SAFETY: the descriptor is new and has no other owner.
        let descriptor = unsafe { OwnedFd::from_raw_fd(duplicate) }.into();
        let events = Arc::new(Events { descriptor, signal, completed: Mutex::default() });
        image.get()?.events.set(events).map(|()| 0).map_err(|_| Errno::INVALID)
    }

    /// Stores up to `count` signaled completions without waiting, and returns their number.
    fn rbd_poll_io_events(image: Rbd, completions: Out<RbdAio>, count: c_int) -> c_int {
        let (image, count) = (image.get()?, fit::<usize>(count)?);
        completions.required()?;
        let Some(events) = image.events.get() else { return Ok(0) };
        let mut completed = lock(&events.completed);
        let existing = std::iter::from_fn(|| completed.pop_front()).filter_map(|completion| completion.upgrade());
        let unreleased = existing.filter(|completion| !completion.state().is_released);
        let mut stored = 0;
        for completion in unreleased.take(count) {
            completions.at(stored).set(Handle::existing(&completion));
            stored += 1;
        }
        fit(stored)
    }

    /// Starts `rbd_read`. The buffer must stay valid until the call is complete. Requests that are in flight together
    /// take effect in any order.
    fn rbd_aio_read(image: Rbd, offset: u64, length: usize, buffer: Buffer, completion: RbdAio) -> c_int {
        image.start(completion, Request::read(offset, Buffers::one(buffer, length)?))
    }

    /// Starts `rbd_read2`.
    fn rbd_aio_read2(
        image: Rbd,
        offset: u64,
        length: usize,
        buffer: Buffer,
        completion: RbdAio,
        _hints: c_int,
    ) -> c_int {
        image.start(completion, Request::read(offset, Buffers::one(buffer, length)?))
    }

    /// Starts a read into several buffers.
    fn rbd_aio_readv(image: Rbd, buffers: Array<iovec>, count: c_int, offset: u64, completion: RbdAio) -> c_int {
        image.start(completion, Request::read(offset, Buffers::vector(buffers, count)?))
    }

    /// Starts `rbd_write`. Like every asynchronous call, it copies its input before it returns.
    fn rbd_aio_write(image: Rbd, offset: u64, length: usize, data: Input, completion: RbdAio) -> c_int {
        image.start(completion, Request::write(offset, &Buffers::one(data, length)?, 0)?)
    }

    /// Starts `rbd_write2`.
    fn rbd_aio_write2(image: Rbd, offset: u64, length: usize, data: Input, completion: RbdAio, hints: c_int) -> c_int {
        image.start(completion, Request::write(offset, &Buffers::one(data, length)?, hints)?)
    }

    /// Starts a write from several buffers.
    fn rbd_aio_writev(image: Rbd, buffers: Array<iovec>, count: c_int, offset: u64, completion: RbdAio) -> c_int {
        image.start(completion, Request::write(offset, &Buffers::vector(buffers, count)?, 0)?)
    }

    /// Starts `rbd_discard`, with any length.
    fn rbd_aio_discard(image: Rbd, offset: u64, length: u64, completion: RbdAio) -> c_int {
        image.start(completion, Request::discard(offset, length))
    }

    /// Starts `rbd_writesame`.
    fn rbd_aio_writesame(
        image: Rbd,
        offset: u64,
        length: usize,
        pattern: Input,
        pattern_length: usize,
        completion: RbdAio,
        _hints: c_int,
    ) -> c_int {
        image.start(completion, Request::write_same(image, offset, length, pattern, pattern_length)?)
    }

    /// Starts `rbd_write_zeroes`.
    fn rbd_aio_write_zeroes(
        image: Rbd,
        offset: u64,
        length: usize,
        completion: RbdAio,
        flags: c_int,
        _hints: c_int,
    ) -> c_int {
        image.start(completion, Request::write_zeroes(offset, length, flags)?)
    }

    /// Starts `rbd_compare_and_write`.
    fn rbd_aio_compare_and_write(
        image: Rbd,
        offset: u64,
        length: usize,
        expected: Input,
        data: Input,
        completion: RbdAio,
        mismatch: Out<u64>,
        _hints: c_int,
    ) -> isize {
        let (expected, data) = (Buffers::one(expected, length)?, Buffers::one(data, length)?);
        fit(image.start(completion, Request::compare_and_write(offset, &expected, &data, mismatch)?)?)
    }

    /// Starts a compare-and-write from several buffers.
    fn rbd_aio_compare_and_writev(
        image: Rbd,
        offset: u64,
        expected: Array<iovec>,
        expected_count: c_int,
        data: Array<iovec>,
        data_count: c_int,
        completion: RbdAio,
        mismatch: Out<u64>,
        _hints: c_int,
    ) -> isize {
        let (expected, data) = (Buffers::vector(expected, expected_count)?, Buffers::vector(data, data_count)?);
        fit(image.start(completion, Request::compare_and_write(offset, &expected, &data, mismatch)?)?)
    }

    /// Completes `completion` when the earlier requests are complete and durable.
    fn rbd_aio_flush(image: Rbd, completion: RbdAio) -> c_int {
        let (image, completion) = (image.get()?, completion.get()?);
        let (flushed, live) = (image.connection.executor.flush(image.number), image.live.clone());
        image.start(completion, Admission::default(), async move {
            flushed.await;
            live.flush_cache().await.map(|()| 0).map_err(Errno::from).into()
        })
    }
);
