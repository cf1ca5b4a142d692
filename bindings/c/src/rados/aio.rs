//! Completions, and asynchronous calls on one object.

use std::ffi::c_int;

use client::SubOp;
use libc::{time_t, timespec};

use super::{
    entries::XattrIterator,
    ioctx::Io,
    step::{Sink, Step},
};
use crate::{
    completion::{Callback, Completion, Outcome, State},
    errno::Result,
    executor::Admission,
    pointers::{Buffer, Handle, Input, Opaque, Out, Text},
};

/// `rados_completion_t`.
pub(crate) type Aio = Handle<Completion>;

fn create(argument: Opaque, callbacks: [Callback; 2], completion: Out<Aio>) -> Result<c_int> {
    completion.required()?.set(Handle::new(Completion::new(argument, callbacks)));
    Ok(0)
}

fn wait(completion: Aio, condition: fn(&State) -> bool) -> Result<c_int> {
    completion.get()?.wait_until(condition);
    Ok(0)
}

fn test(completion: Aio, condition: fn(&State) -> bool) -> Result<c_int> {
    Ok(condition(&completion.get()?.state()).into())
}

export!(
    /// Creates a completion. When its call is complete, `complete` and then `safe` run on the cluster handle's callback
    /// thread. Either callback may be NULL.
    fn rados_aio_create_completion(
        argument: Opaque,
        complete: Callback,
        safe: Callback,
        completion: Out<Aio>,
    ) -> c_int {
        create(argument, [complete, safe], completion)
    }

    /// Creates a completion with one callback, which may be NULL.
    fn rados_aio_create_completion2(argument: Opaque, complete: Callback, completion: Out<Aio>) -> c_int {
        create(argument, [complete, None], completion)
    }

    /// Releases a completion. A call in flight continues, and its callbacks still run.
    fn rados_aio_release(completion: Aio) {
        completion.release().map(drop)
    }

    /// Waits until the call is complete. A write that succeeded is then durable.
    fn rados_aio_wait_for_complete(completion: Aio) -> c_int {
        wait(completion, State::is_complete)
    }

    /// Waits until the call is complete and its callbacks have returned.
    fn rados_aio_wait_for_complete_and_cb(completion: Aio) -> c_int {
        wait(completion, State::has_called_back)
    }

    /// Returns 1 if the call is complete, and 0 otherwise.
    fn rados_aio_is_complete(completion: Aio) -> c_int {
        test(completion, State::is_complete)
    }

    /// Returns 1 if the call is complete and its callbacks have returned, and 0 otherwise.
    fn rados_aio_is_complete_and_cb(completion: Aio) -> c_int {
        test(completion, State::has_called_back)
    }

    /// An older name of `rados_aio_wait_for_complete`.
    fn rados_aio_wait_for_safe(completion: Aio) -> c_int {
        wait(completion, State::is_complete)
    }

    /// An older name of `rados_aio_wait_for_complete_and_cb`.
    fn rados_aio_wait_for_safe_and_cb(completion: Aio) -> c_int {
        wait(completion, State::has_called_back)
    }

    /// An older name of `rados_aio_is_complete`.
    fn rados_aio_is_safe(completion: Aio) -> c_int {
        test(completion, State::is_complete)
    }

    /// An older name of `rados_aio_is_complete_and_cb`.
    fn rados_aio_is_safe_and_cb(completion: Aio) -> c_int {
        test(completion, State::has_called_back)
    }

    /// Returns what the blocking form of the call would have returned. Valid once the call is complete.
    fn rados_aio_get_return_value(completion: Aio) -> c_int {
        Ok(completion.get()?.state().outcome.unwrap_or_default().value)
    }

    /// Returns the version of the object that the call read or wrote.
    fn rados_aio_get_version(completion: Aio) -> u64 {
        Ok(completion.get()?.state().outcome.and_then(|outcome| outcome.version).unwrap_or(0))
    }

    /// Completes a call with -ECANCELED, unless it is already complete. The library no longer touches the call's
    /// buffers once this function returns. A canceled write may still take effect.
    fn rados_aio_cancel(io: Io, completion: Aio) -> c_int {
        io.get()?.connection.executor.cancel(&completion.get()?);
        Ok(0)
    }

    /// Waits for the context's asynchronous writes and, unless it is called from a callback, for their callbacks. The
    /// result of each write is in its own completion.
    fn rados_aio_flush(io: Io) -> c_int {
        let io = io.get()?;
        let (executor, called_back) = (&io.connection.executor, io.writes.earlier_ended());
        io.connection.block_on(executor.flush(io.number))?;
        if !executor.callbacks.is_current_thread() {
            io.connection.block_on(called_back)?;
        }
        Ok(0)
    }

    /// Completes `completion` when the context's earlier asynchronous writes are complete.
    fn rados_aio_flush_async(io: Io, completion: Aio) -> c_int {
        let io = io.get()?;
        let flushed = io.connection.executor.flush(io.number);
        io.start(completion.get()?, Admission::default(), async move {
            flushed.await;
            Outcome::default()
        })
    }

    /// Starts `rados_write`. Like every asynchronous call, it copies its input before it returns.
    fn rados_aio_write(io: Io, object: Text, completion: Aio, data: Input, length: usize, offset: u64) -> c_int {
        io.start(object, completion, Step::write(data, length, offset)?)
    }

    /// Starts `rados_write_full`.
    fn rados_aio_write_full(io: Io, object: Text, completion: Aio, data: Input, length: usize) -> c_int {
        io.start(object, completion, Step::write_full(data, length)?)
    }

    /// Starts `rados_writesame`.
    fn rados_aio_writesame(
        io: Io,
        object: Text,
        completion: Aio,
        data: Input,
        data_length: usize,
        length: usize,
        offset: u64,
    ) -> c_int {
        io.start(object, completion, Step::write_same(data, data_length, length, offset)?)
    }

    /// Starts `rados_append`.
    fn rados_aio_append(io: Io, object: Text, completion: Aio, data: Input, length: usize) -> c_int {
        io.start(object, completion, Step::append(data, length)?)
    }

    /// Starts `rados_remove`.
    fn rados_aio_remove(io: Io, object: Text, completion: Aio) -> c_int {
        io.start(object, completion, SubOp::Remove)
    }

    /// Starts `rados_read`. Like every output argument, the buffer must stay valid until the call is complete.
    fn rados_aio_read(io: Io, object: Text, completion: Aio, buffer: Buffer, length: usize, offset: u64) -> c_int {
        io.start(object, completion, Step::read(buffer, length, offset, Out::NULL)?)
    }

    /// Starts `rados_stat`.
    fn rados_aio_stat(io: Io, object: Text, completion: Aio, size: Out<u64>, modified: Out<time_t>) -> c_int {
        io.start(object, completion, Step::stat(size, modified, Out::NULL)?)
    }

    /// Starts `rados_stat2`.
    fn rados_aio_stat2(io: Io, object: Text, completion: Aio, size: Out<u64>, modified: Out<timespec>) -> c_int {
        io.start(object, completion, Step::stat(size, Out::NULL, modified)?)
    }

    /// Starts `rados_cmpext`.
    fn rados_aio_cmpext(io: Io, object: Text, completion: Aio, data: Input, length: usize, offset: u64) -> c_int {
        io.start(object, completion, Step::compare_extent(data, length, offset)?)
    }

    /// Starts `rados_exec`.
    fn rados_aio_exec(
        io: Io,
        object: Text,
        completion: Aio,
        class_name: Text,
        method: Text,
        input: Input,
        input_length: usize,
        output: Buffer,
        output_length: usize,
    ) -> c_int {
        let sink = if output.is_null() { Sink::None } else { Sink::buffer(output, output_length, Out::NULL)? };
        io.start(object, completion, Step::call(class_name, method, input, input_length)?.into_sink(sink))
    }

    /// Starts `rados_getxattr`.
    fn rados_aio_getxattr(io: Io, object: Text, completion: Aio, name: Text, buffer: Buffer, length: usize) -> c_int {
        io.start(object, completion, Step::get_xattr(name, buffer, length)?)
    }

    /// Starts `rados_getxattrs`.
    fn rados_aio_getxattrs(io: Io, object: Text, completion: Aio, iterator: Out<XattrIterator>) -> c_int {
        io.start(object, completion, Step::get_xattrs(iterator)?)
    }

    /// Starts `rados_setxattr`.
    fn rados_aio_setxattr(io: Io, object: Text, completion: Aio, name: Text, value: Input, length: usize) -> c_int {
        io.start(object, completion, Step::set_xattr(name, value, length)?)
    }

    /// Starts `rados_rmxattr`.
    fn rados_aio_rmxattr(io: Io, object: Text, completion: Aio, name: Text) -> c_int {
        io.start(object, completion, Step::remove_xattr(name)?)
    }
);
