//! The transmission phase of one connection: requests run concurrently and are answered as they finish.
//!
//! When a client goes without `NBD_CMD_DISC`, its requests that have not begun are dropped. Those that have begun keep
//! the image's lock until they end, and the later changes of other connections wait for them.
//!
//! A connection may have 256 requests and 32 MiB unanswered. The server cannot tell a frozen client from a running one,
//! so requests beyond these limits can still arrive late.

use std::{io, pin::pin, sync::Arc};

use block::DiffOptions;
use bytes::{BufMut, Bytes, BytesMut};
use telemetry::clock::boot_clock_now;
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader, BufWriter},
    sync::{Notify, mpsc},
    task::JoinSet,
};

use crate::{
    connection::Connection,
    exports::Export,
    listener::Probe,
    memory::{ConnectionBudget, Permit, REQUESTS_MAX, SharedBudget},
    metrics::Metrics,
    reply::{EXTENTS_MAX, Outcome, Reply},
    request::{Agreement, Command, Failure, REQUEST_HEADER_BYTES, Request},
};

/// Bytes of the socket buffers, which batch small requests and replies into one system call.
const BUFFER_BYTES: usize = 64 << 10;

/// A reply, with the part of the budget that is freed once the reply is sent.
type Pending = (Reply, Permit);

/// Serves requests until the client disconnects or `stop` completes, then answers the requests in flight.
pub(crate) async fn serve(
    connection: Connection,
    probe: Probe,
    budget: &SharedBudget,
    metrics: &Arc<Metrics>,
    stop: impl Future,
) -> io::Result<()> {
    let Connection { stream, export, agreement } = connection;
    let (reader, writer) = tokio::io::split(stream);
    let (replies, pending) = mpsc::channel(REQUESTS_MAX as usize);
    // This client may replace one whose death has not been noticed yet.
    export.image.order_changes();
    let (budget, mut requests) = (budget.for_connection(), JoinSet::new());
    let outdated = Arc::new(Notify::new());
    let receiving = async {
        let replies = replies;
        tokio::select! {
            end = receive(reader, &export, agreement, &budget, metrics, (&replies, &outdated), &mut requests) => end,
            () = outdated.notified() => {
                Err(probe.error().unwrap_or_else(|| io::Error::other("the image was used while this server was silent")))
            }
            error = probe.broken() => Err(error),
            () = replies.closed() => Err(io::ErrorKind::BrokenPipe.into()),
            _ = stop => Ok(()),
        }
        .inspect_err(|_| {
            requests.abort_all();
            export.image.order_changes();
        })
    };
    let (received, sent) = tokio::select! {
        ended = async { tokio::join!(receiving, send(writer, pending)) } => ended,
        never = export.guard.tick() => match never {},
    };
    requests.detach_all();
    // The export stays shared meanwhile, so that the reads and flushes of a new connection cover the cached writes.
    export.image.flush_cache().await.map_err(io::Error::other)?;
    sent.and(received)
}

/// Starts requests until the client sends `NBD_CMD_DISC` and waits for the replies. Any other end is an error.
async fn receive(
    reader: impl AsyncRead + Unpin,
    export: &Arc<Export>,
    agreement: Agreement,
    budget: &ConnectionBudget,
    metrics: &Arc<Metrics>,
    (replies, outdated): (&mpsc::Sender<Pending>, &Arc<Notify>),
    requests: &mut JoinSet<()>,
) -> io::Result<()> {
    let mut reader = BufReader::with_capacity(BUFFER_BYTES, reader);
    let (opened, mut has_flushed) = (export.guard.now(), false);
    loop {
        let mut header = [0; REQUEST_HEADER_BYTES];
        reader.read_exact(&mut header).await?;
        let mut request = Request::decode(&header).map_err(io::Error::other)?;
        if request.is_disconnect() {
            // The kernel fails the unanswered requests of a mapped device, and does not wait for them.
            return if export.device.is_some() { Err(io::ErrorKind::BrokenPipe.into()) } else { Ok(()) };
        }
        // Connections share the open image, and this one's client may never flush.
        has_flushed |= request.is_flush();
        if !has_flushed && request.payload_bytes() > 0 {
            request.force_unit_access();
        }
        let permit = budget.acquire(request.buffer_bytes()).await;
        let payload = read_payload(&mut reader, request.payload_bytes() as usize).await?;
        let (export, metrics, replies) = (Arc::clone(export), Arc::clone(metrics), replies.clone());
        while let Some(ended) = requests.try_join_next() {
            ended.map_err(io::Error::other)?;
        }
        let outdated = Arc::clone(outdated);
        requests.spawn(async move {
            let result = match request.command(&agreement) {
                Ok(command) => {
                    let work = pin!(execute_counted(&export, &request, command, payload, &metrics));
                    let is_change = matches!(command, Command::Write | Command::Trim | Command::WriteZeroes { .. });
                    let result = if is_change {
                        export.guard.run(opened, export.unless_unmapped(work)).await.flatten()
                    } else {
                        Some(work.await)
                    };
                    match result {
                        None => return outdated.notify_one(),
                        Some(Err(error)) if export.is_superseded(&error) => return outdated.notify_one(),
                        Some(result) => result.map_err(Failure::from),
                    }
                }
                Err(failure) => Err(failure),
            };
            if result.is_err() {
                metrics.errors.increment();
            }
            if replies.send((Reply::new(&request, result, &agreement), permit)).await.is_err() {
                tracing::debug!("the connection closed before a reply");
            }
        });
    }
}

async fn read_payload(reader: &mut (impl AsyncRead + Unpin), length: usize) -> io::Result<Bytes> {
    let mut payload = BytesMut::with_capacity(length).limit(length);
    while payload.has_remaining_mut() {
        if reader.read_buf(&mut payload).await? == 0 {
            return Err(io::Error::other("the connection closed inside a write request, which was not applied"));
        }
    }
    Ok(payload.into_inner().freeze())
}

async fn send(writer: impl AsyncWrite + Unpin, mut pending: mpsc::Receiver<Pending>) -> io::Result<()> {
    let mut writer = BufWriter::with_capacity(BUFFER_BYTES, writer);
    while let Some((reply, _permit)) = pending.recv().await {
        writer.write_all(&reply.head).await?;
        writer.write_all(&reply.data).await?;
        if pending.is_empty() {
            writer.flush().await?;
        }
    }
    writer.shutdown().await
}

async fn execute_counted(
    export: &Export,
    request: &Request,
    command: Command,
    payload: Bytes,
    metrics: &Metrics,
) -> client::Result<Outcome> {
    let (begun, _running) = (boot_clock_now(), export.health.begin());
    let result = execute(export, request, command, payload).await;
    metrics.requests.with(command.name()).increment();
    metrics.latency.observe(boot_clock_now().since(begun).as_secs_f64());
    match (&result, command) {
        (Ok(_), Command::Read) => metrics.read.add(request.length.into()),
        (Ok(_), Command::Write) => metrics.written.add(request.length.into()),
        (Ok(_), _) => {}
        (Err(error), _) => {
            export.health.note_error(error);
            tracing::warn!(image = %export.image.spec(), offset = request.offset, %error, "{} failed", command.name());
        }
    }
    result
}

async fn execute(export: &Export, request: &Request, command: Command, payload: Bytes) -> client::Result<Outcome> {
    let (image, offset, length) = (&export.image, request.offset, u64::from(request.length));
    match command {
        Command::Read => return image.read(offset, request.length as usize).await.map(Outcome::Data),
        Command::BlockStatus { only_first } => {
            let options = DiffOptions { whole_object: true, ..DiffOptions::default() };
            let allocated = image.diff(offset..offset + length, &options).await?;
            let allocated = allocated.iter().map(|extent| extent.offset..extent.offset + extent.length);
            let extents_max = if only_first { 1 } else { EXTENTS_MAX };
            return Ok(Outcome::block_status(offset..offset + length, allocated, extents_max));
        }
        Command::Write if request.forces_unit_access() => image.write(offset, payload).await?,
        Command::Write => image.write_cached(offset, payload).await?,
        Command::Flush => image.flush().await?,
        Command::Trim => image.discard(offset, length).await?,
        Command::WriteZeroes { keeps_allocation } => image.write_zeroes(offset, length, !keeps_allocation).await?,
    }
    Ok(Outcome::Done)
}
