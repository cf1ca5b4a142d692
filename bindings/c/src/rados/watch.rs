//! Watches and notifications.

use std::{
    collections::BTreeMap,
    ffi::c_int,
    sync::{
        Arc, Mutex, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use bytes::{Buf, BufMut, Bytes};
use client::{NotifyOutcome, Object, OpBuilder, SubOp, Watch};
use tokio::{sync::watch, task::AbortHandle, time::Instant};
use types::limits;

use super::{aio::Aio, cluster::Rados, ioctx::Io};
use crate::{
    callbacks::lock,
    completion::{Attachment, Outcome},
    connection::Connection,
    errno::{Errno, Result, fit},
    executor::Admission,
    pointers::{Buffer, Input, Opaque, Out, Text},
};

/// `rados_watchcb_t`.
pub(crate) type SimpleWatchCallback = Option<extern "C" fn(u8, u64, Opaque)>;
/// `rados_watchcb2_t`.
pub(crate) type WatchCallback = Option<extern "C" fn(Opaque, u64, u64, u64, Buffer, usize)>;
/// `rados_watcherrcb_t`.
pub(crate) type WatchErrorCallback = Option<extern "C" fn(Opaque, u64, c_int)>;

const TIMEOUT_DEFAULT_SECONDS: u32 = 30;
/// The event that a `rados_watchcb_t` receives for a notification.
const EVENT_NOTIFY: u8 = 1;

#[derive(Clone, Copy)]
enum Listener {
    /// The library acknowledges each notification.
    Simple(SimpleWatchCallback, Opaque),
    Full(WatchCallback, WatchErrorCallback, Opaque),
}

/// The watches of a cluster handle, by cookie.
#[derive(Default)]
pub(crate) struct Watches(Mutex<BTreeMap<u64, Registration>>);

impl Watches {
    pub fn clear(&self) {
        lock(&self.0).clear();
    }
}

#[derive(Default)]
struct Status {
    /// Set when the program ends the watch. Callbacks that have not started are then skipped.
    is_ended: AtomicBool,
    failure: OnceLock<Errno>,
}

struct Registration {
    object: Object,
    confirmations: watch::Receiver<Instant>,
    status: Arc<Status>,
    receiver: AbortHandle,
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.status.is_ended.store(true, Ordering::SeqCst);
        self.receiver.abort();
    }
}

/// Passes notifications to the program, one at a time.
async fn receive(connection: Arc<Connection>, mut watch: Watch, listener: Listener, status: Arc<Status>) {
    let (cookie, callbacks) = (watch.cookie(), &connection.executor.callbacks);
    loop {
        let (event, status) = (watch.next().await, Arc::clone(&status));
        let notification = match event {
            Ok(notification) => notification,
            Err(error) => {
                let errno = Some(Errno::from(error)).filter(|errno| *errno != Errno::NOT_FOUND);
                let errno = *status.failure.get_or_init(|| errno.unwrap_or(Errno::NOT_CONNECTED));
                callbacks.push(move || match listener {
                    Listener::Full(_, Some(callback), argument) if !status.is_ended.load(Ordering::SeqCst) => {
                        callback(argument, cookie, -errno.0);
                    }
                    _ => {}
                });
                return;
            }
        };
        let (id, notifier, payload) = (notification.id(), notification.notifier().0, notification.payload().to_vec());
        let called = callbacks.run(move || match listener {
            _ if status.is_ended.load(Ordering::SeqCst) => {}
            Listener::Simple(Some(callback), argument) => callback(EVENT_NOTIFY, 0, argument),
            Listener::Full(Some(callback), _, argument) => {
                let data = if payload.is_empty() { Buffer::NULL } else { Buffer::lend(&payload) };
                callback(argument, id, cookie, notifier, data, payload.len());
            }
            _ => {}
        });
        called.await;
        if matches!(listener, Listener::Simple(..)) {
            // The notifier learns of a failed acknowledgment through its timeout.
            drop(notification.acknowledge(Bytes::new()).await);
        }
    }
}

/// Gives the program the cookie now, and returns the future that registers the watch.
fn register(
    io: Io,
    object: Text,
    cookie_out: Out<u64>,
    listener: Listener,
    seconds: u32,
) -> Result<impl Future<Output = Outcome> + Send + use<>> {
    if matches!(listener, Listener::Simple(None, _) | Listener::Full(None, ..)) {
        return Err(Errno::INVALID);
    }
    let io = io.get()?;
    let object = live_object(&io, object)?;
    let seconds = if seconds == 0 { TIMEOUT_DEFAULT_SECONDS } else { seconds };
    let (cookie, registering) = object.start_watch(Duration::from_secs(seconds.into()));
    cookie_out.required()?.set(cookie);
    Ok(async move {
        let registered = io.connection.osd_request(registering).await.map(|watch| {
            let (confirmations, status) = (watch.confirmations(), Arc::<Status>::default());
            // Locked first, so that the first callback can already find the watch.
            let mut watches = lock(&io.client.watches.0);
            let receiver =
                io.connection.spawn(receive(Arc::clone(&io.connection), watch, listener, Arc::clone(&status)));
            watches.insert(cookie, Registration { object, confirmations, status, receiver });
            0
        });
        registered.map_err(Errno::from).into()
    })
}

/// Watches belong to the live object, whatever snapshots the context has.
fn live_object(io: &super::ioctx::IoContext, name: Text) -> Result<Object> {
    Ok(io.view().object(name)?.at(client::SnapshotId::HEAD))
}

fn run_one(connection: &Connection, object: Object, op: SubOp) -> impl Future<Output = Outcome> + Send + use<> {
    let operation = connection.timed(OpBuilder::new().sub_op(op));
    async move { object.operate(operation).await.map(|_| 0).map_err(|failure| failure.error.into()).into() }
}

fn unregister(io: Io, cookie: u64) -> Result<impl Future<Output = Outcome> + Send + use<>> {
    let io = io.get()?;
    let registration = lock(&io.client.watches.0).remove(&cookie).ok_or(Errno::NOT_CONNECTED)?;
    Ok(run_one(&io.connection, registration.object.clone(), SubOp::Unwatch { cookie }))
}

/// A null pointer is an empty message, whatever the length: python3-rados passes an uninitialized length with it.
fn message(data: Input, length: c_int) -> Result<Bytes> {
    if data.is_null() { Ok(Bytes::new()) } else { data.payload(fit(length)?) }
}

fn notify(
    io: Io,
    object: Text,
    payload: Bytes,
    timeout_ms: u64,
    (reply, reply_length): (Out<Buffer>, Out<usize>),
) -> Result<impl Future<Output = Outcome> + Send + use<>> {
    reply.set_allocated(reply_length, &[])?;
    let io = io.get()?;
    let object = live_object(&io, object)?;
    let timeout = if timeout_ms == 0 { io.connection.notify_timeout } else { Duration::from_millis(timeout_ms) };
    let timeout = timeout.min(Duration::from_millis(limits::NOTIFY_TIMEOUT_MS_MAX.into()));
    let notifying = async move {
        let outcome = io.connection.osd_request(object.notify(payload, timeout)).await?;
        reply.set_allocated(reply_length, &encode(&outcome)?)?;
        if outcome.missed.is_empty() { Ok(0) } else { Err(Errno::TIMED_OUT) }
    };
    Ok(async move { notifying.await.into() })
}

fn wait(io: Io, call: impl Future<Output = Outcome>) -> Result<c_int> {
    Ok(io.get()?.connection.block_on(call)?.value)
}

fn start(io: Io, completion: Aio, call: impl Future<Output = Outcome> + Send + 'static) -> Result<c_int> {
    io.get()?.start(completion.get()?, Admission::default(), call)
}

/// Ceph's encoding: a counted list of (client, cookie, counted payload), then a counted list of (client, cookie).
fn encode(outcome: &NotifyOutcome) -> Result<Vec<u8>> {
    let mut bytes = Vec::new();
    bytes.put_u32_le(fit(outcome.answers.len())?);
    for reply in &outcome.answers {
        bytes.put_u64_le(reply.client.0);
        bytes.put_u64_le(reply.cookie);
        bytes.put_u32_le(fit(reply.payload.len())?);
        bytes.put_slice(&reply.payload);
    }
    bytes.put_u32_le(fit(outcome.missed.len())?);
    for (client, cookie) in &outcome.missed {
        bytes.put_u64_le(client.0);
        bytes.put_u64_le(*cookie);
    }
    Ok(bytes)
}

/// `struct notify_ack_t`.
#[repr(C)]
#[derive(Clone, Copy)]
pub(crate) struct NotifyAck {
    watcher: NotifyTimeout,
    payload: Buffer,
    payload_len: u64,
}

/// `struct notify_timeout_t`.
#[repr(C)]
#[derive(Clone, Copy)]
pub(crate) struct NotifyTimeout {
    notifier_id: u64,
    cookie: u64,
}

type Decoded<'a> = (Vec<(NotifyTimeout, &'a [u8])>, Vec<NotifyTimeout>);

fn decode(mut bytes: &[u8]) -> Option<Decoded<'_>> {
    let watcher = |bytes: &mut &[u8]| {
        Some(NotifyTimeout { notifier_id: bytes.try_get_u64_le().ok()?, cookie: bytes.try_get_u64_le().ok()? })
    };
    let mut replies = Vec::new();
    for _ in 0..bytes.try_get_u32_le().ok()? {
        let (watcher, length) = (watcher(&mut bytes)?, bytes.try_get_u32_le().ok()?);
        replies.push((watcher, bytes.split_off(..usize::try_from(length).ok()?)?));
    }
    let missed = (0..bytes.try_get_u32_le().ok()?).map(|_| watcher(&mut bytes)).collect::<Option<_>>()?;
    Some((replies, missed))
}

export!(
    /// Watches an existing object. `callback` must acknowledge each notification with `rados_notify_ack`. If the watch
    /// is lost, `error_callback` runs once; the program then ends the watch and registers a new one. `timeout` is the
    /// number of seconds that the watch survives without contact, from 1 to 3600, or 0 for 30.
    fn rados_watch3(
        io: Io,
        object: Text,
        cookie: Out<u64>,
        callback: WatchCallback,
        error_callback: WatchErrorCallback,
        timeout: u32,
        argument: Opaque,
    ) -> c_int {
        wait(io, register(io, object, cookie, Listener::Full(callback, error_callback, argument), timeout)?)
    }

    /// Calls `rados_watch3` with the default timeout.
    fn rados_watch2(
        io: Io,
        object: Text,
        cookie: Out<u64>,
        callback: WatchCallback,
        error_callback: WatchErrorCallback,
        argument: Opaque,
    ) -> c_int {
        wait(io, register(io, object, cookie, Listener::Full(callback, error_callback, argument), 0)?)
    }

    /// An older form of watch, which acknowledges by itself and does not report its loss.
    fn rados_watch(
        io: Io,
        object: Text,
        _version: u64,
        cookie: Out<u64>,
        callback: SimpleWatchCallback,
        argument: Opaque,
    ) -> c_int {
        wait(io, register(io, object, cookie, Listener::Simple(callback, argument), 0)?)
    }

    /// Starts `rados_watch2`. The cookie is set before the function returns.
    fn rados_aio_watch(
        io: Io,
        object: Text,
        completion: Aio,
        cookie: Out<u64>,
        callback: WatchCallback,
        error_callback: WatchErrorCallback,
        argument: Opaque,
    ) -> c_int {
        start(io, completion, register(io, object, cookie, Listener::Full(callback, error_callback, argument), 0)?)
    }

    /// Starts `rados_watch3`. The cookie is set before the function returns.
    fn rados_aio_watch2(
        io: Io,
        object: Text,
        completion: Aio,
        cookie: Out<u64>,
        callback: WatchCallback,
        error_callback: WatchErrorCallback,
        timeout: u32,
        argument: Opaque,
    ) -> c_int {
        let listener = Listener::Full(callback, error_callback, argument);
        start(io, completion, register(io, object, cookie, listener, timeout)?)
    }

    /// Returns 1 plus the milliseconds since the OSD last confirmed the watch, or the error that ended the watch.
    fn rados_watch_check(io: Io, cookie: u64) -> c_int {
        let io = io.get()?;
        let watches = lock(&io.client.watches.0);
        let registration = watches.get(&cookie).ok_or(Errno::NOT_CONNECTED)?;
        let age = registration.confirmations.borrow().elapsed();
        registration
            .status
            .failure
            .get()
            .map_or(Ok(fit(age.as_millis() + 1).unwrap_or(c_int::MAX)), |errno| Err(*errno))
    }

    /// Ends a watch. A callback that has already started may still be running; `rados_watch_flush` waits for it.
    fn rados_unwatch2(io: Io, cookie: u64) -> c_int {
        wait(io, unregister(io, cookie)?)
    }

    /// An older form of `rados_unwatch2`.
    fn rados_unwatch(io: Io, _object: Text, cookie: u64) -> c_int {
        wait(io, unregister(io, cookie)?)
    }

    /// Starts `rados_unwatch2`.
    fn rados_aio_unwatch(io: Io, cookie: u64, completion: Aio) -> c_int {
        completion.get()?;
        start(io, completion, unregister(io, cookie)?)
    }

    /// Waits for the callbacks that are queued or running. In a callback, it returns immediately.
    fn rados_watch_flush(cluster: Rados) -> c_int {
        cluster.connection()?.executor.callbacks.flush();
        Ok(0)
    }

    /// Completes `completion` when the callbacks that are queued or running have returned.
    fn rados_aio_watch_flush(cluster: Rados, completion: Aio) -> c_int {
        let connection = cluster.connection()?;
        let flushed = connection.executor.callbacks.run(|| ());
        connection.start(Some((completion.get()?, Attachment::default())), Admission::default(), async move {
            flushed.await;
            Outcome::default()
        })
    }

    /// Notifies an object's watchers and waits for their acknowledgments. Returns -ETIMEDOUT if any is missing after
    /// `timeout_ms`; 0 means `client_notify_timeout`. In both cases, `reply` is set to a buffer for
    /// `rados_decode_notify_response`. Free it with `rados_buffer_free`.
    fn rados_notify2(
        io: Io,
        object: Text,
        data: Input,
        length: c_int,
        timeout_ms: u64,
        reply: Out<Buffer>,
        reply_length: Out<usize>,
    ) -> c_int {
        wait(io, notify(io, object, message(data, length)?, timeout_ms, (reply, reply_length))?)
    }

    /// An older form of `rados_notify2`, which discards the replies.
    fn rados_notify(io: Io, object: Text, _version: u64, data: Input, length: c_int) -> c_int {
        wait(io, notify(io, object, message(data, length)?, 0, (Out::NULL, Out::NULL))?)
    }

    /// Starts `rados_notify2`.
    fn rados_aio_notify(
        io: Io,
        object: Text,
        completion: Aio,
        data: Input,
        length: c_int,
        timeout_ms: u64,
        reply: Out<Buffer>,
        reply_length: Out<usize>,
    ) -> c_int {
        start(io, completion, notify(io, object, message(data, length)?, timeout_ms, (reply, reply_length))?)
    }

    /// Submits the acknowledgment of a notification, with a reply of at most 4 KiB, and returns without waiting.
    fn rados_notify_ack(io: Io, object: Text, notify_id: u64, cookie: u64, data: Input, length: c_int) -> c_int {
        let (io, payload) = (io.get()?, message(data, length)?);
        if payload.len() > limits::NOTIFY_ANSWER_BYTES_MAX {
            return Err(Errno::TOO_BIG);
        }
        let acknowledge = SubOp::NotifyAcknowledge { notify: notify_id, cookie, payload };
        io.connection.start(None, Admission::default(), run_one(&io.connection, live_object(&io, object)?, acknowledge))
    }

    /// Decodes the reply of `rados_notify2` into two arrays. Free them with `rados_free_notify_response`.
    fn rados_decode_notify_response(
        reply: Buffer,
        reply_length: usize,
        acks: Out<Out<NotifyAck>>,
        ack_count: Out<usize>,
        timeouts: Out<Out<NotifyTimeout>>,
        timeout_count: Out<usize>,
    ) -> c_int {
        let (acks, timeouts) = (acks.required()?, timeouts.required()?);
        let (replies, missed) = decode(reply.slice(reply_length)?).ok_or(Errno::INVALID)?;
        let replies = replies.into_iter().map(|(watcher, payload)| {
            Ok(NotifyAck { watcher, payload: Buffer::allocate(payload)?, payload_len: payload.len() as u64 })
        });
        let replies = replies.collect::<Result<Vec<_>>>()?;
        acks.set(Out::allocate(&replies)?);
        ack_count.set(replies.len());
        timeouts.set(Out::allocate(&missed)?);
        timeout_count.set(missed.len());
        Ok(0)
    }

    /// Frees the arrays from `rados_decode_notify_response`.
    fn rados_free_notify_response(acks: Out<NotifyAck>, ack_count: usize, timeouts: Out<NotifyTimeout>) {
        acks.slice(ack_count)?.iter().for_each(|ack| ack.payload.free());
        acks.free();
        timeouts.free();
        Ok(())
    }
);
