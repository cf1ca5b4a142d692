//! An object's bytes as a file, for whatever takes tokio's traits.
//!
//! Owns: a position, what was read ahead, what waits to be written. Does not know: whether the bytes are one object's or
//! those of one that is striped over many.
//!
//! Invariants
//! 1. At most one write is under way, and it ends before anything is read and before the position moves elsewhere: one reads
//!    what one wrote.
//! 2. What was read ahead is forgotten when the position moves otherwise than by reading.

use std::{
    fmt, io,
    io::SeekFrom,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use bytes::{Buf, Bytes, BytesMut};
use futures::{
    FutureExt, StreamExt, TryStreamExt,
    future::BoxFuture,
    stream::{self, BoxStream},
};
use tokio::io::{AsyncRead, AsyncSeek, AsyncWrite, ReadBuf};
use types::{Error, ErrorKind, Result};

use crate::{Object, Striper};

/// Bytes of one read or write of an object; a file holds at most twice as many.
const OBJECT_BYTES: usize = 4 << 20;
/// The same of a striped one: several pieces at once.
const STRIPED_BYTES: usize = 16 << 20;

/// A plain or striped object as a file: implements tokio's `AsyncRead`, `AsyncWrite` and `AsyncSeek`.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let (_cluster, pool) = testing::Cluster::with_pool("demo").await?;
/// use std::io::SeekFrom;
/// use tokio::io::{AsyncReadExt, AsyncSeekExt, AsyncWriteExt};
///
/// let mut file = pool.object("report").file();
/// file.write_all(b"first line\nsecond line\n").await?;
/// file.seek(SeekFrom::Start(6)).await?;
/// let mut text = String::new();
/// file.read_to_string(&mut text).await?;
/// assert_eq!(text, "line\nsecond line\n");
///
/// // A striped file can grow as large as the pool.
/// let mut log = pool.striper(client::StripeLayout::default()).file("log");
/// tokio::io::copy(&mut &b"a long story"[..], &mut log).await?;
/// log.flush().await?;
/// # Ok(())
/// # }
/// ```
///
/// Writes are durable once `flush` returns. Unflushed data is lost when the file is dropped. Each request to the
/// cluster is atomic for other readers, but the file as a whole is not: use [`Object::write_full`] or
/// [`Striper::writer`] to replace the content atomically.
pub struct ObjectFile {
    source: Source,
    position: u64,
    /// Bytes behind `position`.
    ahead: Bytes,
    /// What follows them.
    reading: Option<BoxStream<'static, Result<Bytes>>>,
    /// Bytes before `position` that were not sent yet.
    unsent: BytesMut,
    writing: Option<BoxFuture<'static, Result<()>>>,
    seek: Option<SeekFrom>,
    size: Option<BoxFuture<'static, Result<u64>>>,
}

/// Where the bytes are.
#[derive(Debug, Clone)]
enum Source {
    Object(Object),
    Striped(Striper, Arc<[u8]>),
}

impl Source {
    fn part_bytes(&self) -> usize {
        match self {
            Self::Object(_) => OBJECT_BYTES,
            Self::Striped(..) => STRIPED_BYTES,
        }
    }

    /// Bytes from here to the end.
    fn read(self, from: u64) -> BoxStream<'static, Result<Bytes>> {
        match self {
            Self::Object(object) => stream::try_unfold(Some(from), move |at| {
                let object = object.clone();
                async move {
                    let Some(at) = at else { return Ok(None) };
                    let end = at.saturating_add(OBJECT_BYTES as u64);
                    let part = object.read(at..end).await?;
                    let next = (part.len() == OBJECT_BYTES).then_some(end);
                    Ok(Some((part, next)))
                }
            })
            .boxed(),
            Self::Striped(striper, name) => {
                stream::once(async move { striper.stream(&name, from..u64::MAX).await }).try_flatten().boxed()
            }
        }
    }

    async fn write(self, at: u64, data: Bytes) -> Result<()> {
        match self {
            Self::Object(object) => object.write(at, data).await,
            Self::Striped(striper, name) => striper.write_at(&name, at, data).await,
        }
    }

    /// Zero for what does not exist: a write would make it.
    async fn size(self) -> Result<u64> {
        let size = match self {
            Self::Object(object) => object.stat().await.map(|stat| stat.size),
            Self::Striped(striper, name) => striper.stat(&name).await.map(|stat| stat.size),
        };
        size.or_else(|error| if error.kind == ErrorKind::NotFound { Ok(0) } else { Err(error) })
    }
}

impl Object {
    /// Returns a file positioned at the start of the object. This sends no request; the first write creates the object
    /// if necessary.
    pub fn file(&self) -> ObjectFile {
        ObjectFile::new(Source::Object(self.clone()))
    }
}

impl Striper {
    /// Returns a file positioned at the start of a striped object. See [`Object::file`].
    pub fn file(&self, name: impl AsRef<[u8]>) -> ObjectFile {
        ObjectFile::new(Source::Striped(self.clone(), name.as_ref().into()))
    }
}

impl ObjectFile {
    fn new(source: Source) -> Self {
        Self {
            source,
            position: 0,
            ahead: Bytes::new(),
            reading: None,
            unsent: BytesMut::new(),
            writing: None,
            seek: None,
            size: None,
        }
    }

    fn forget_ahead(&mut self) {
        (self.ahead, self.reading) = (Bytes::new(), None);
    }

    /// Waits for the write that is under way, if there is one.
    fn poll_written(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Some(writing) = &mut self.writing else { return Poll::Ready(Ok(())) };
        let outcome = ready!(writing.poll_unpin(context));
        self.writing = None;
        Poll::Ready(outcome.map_err(to_io))
    }

    /// Begins to write what was not sent. Nothing else is being written.
    fn send(&mut self) {
        let data = self.unsent.split().freeze();
        let at = self.position - data.len() as u64;
        self.writing = Some(self.source.clone().write(at, data).boxed());
    }

    fn poll_sent(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_written(context))?;
        if self.unsent.is_empty() {
            return Poll::Ready(Ok(()));
        }
        self.send();
        self.poll_written(context)
    }
}

impl AsyncRead for ObjectFile {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, target: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        ready!(this.poll_sent(context))?;
        while this.ahead.is_empty() {
            let reading = this.reading.get_or_insert_with(|| this.source.clone().read(this.position));
            match ready!(reading.poll_next_unpin(context)) {
                Some(Ok(part)) => this.ahead = part,
                Some(Err(error)) => {
                    this.reading = None;
                    return Poll::Ready(Err(to_io(error)));
                }
                None => {
                    this.reading = None;
                    return Poll::Ready(Ok(()));
                }
            }
        }
        let length = this.ahead.len().min(target.remaining());
        target.put_slice(&this.ahead[..length]);
        this.ahead.advance(length);
        this.position += length as u64;
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for ObjectFile {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        this.forget_ahead();
        let part_bytes = this.source.part_bytes();
        if this.unsent.len() == part_bytes {
            ready!(this.poll_written(context))?;
            this.send();
            // It leaves now; whether it was written is seen when the next one is full.
            if let Poll::Ready(outcome) = this.poll_written(context) {
                outcome?;
            }
        }
        let length = data.len().min(part_bytes - this.unsent.len());
        this.unsent.extend_from_slice(&data[..length]);
        this.position += length as u64;
        Poll::Ready(Ok(length))
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().poll_sent(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll_flush(context)
    }
}

impl AsyncSeek for ObjectFile {
    fn start_seek(self: Pin<&mut Self>, to: SeekFrom) -> io::Result<()> {
        let this = self.get_mut();
        if this.seek.is_some() {
            return Err(io::Error::other("another seek is in progress"));
        }
        this.seek = Some(to);
        Ok(())
    }

    fn poll_complete(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<u64>> {
        let this = self.get_mut();
        let Some(to) = this.seek else { return Poll::Ready(Ok(this.position)) };
        ready!(this.poll_sent(context)).inspect_err(|_| this.seek = None)?;
        let place = match to {
            SeekFrom::Start(place) => Some(place),
            SeekFrom::Current(distance) => this.position.checked_add_signed(distance),
            SeekFrom::End(distance) => {
                let size = this.size.get_or_insert_with(|| this.source.clone().size().boxed());
                let size = ready!(size.poll_unpin(context));
                this.size = None;
                size.map_err(to_io).inspect_err(|_| this.seek = None)?.checked_add_signed(distance)
            }
        };
        this.seek = None;
        let place = place.ok_or_else(|| {
            io::Error::new(io::ErrorKind::InvalidInput, "invalid seek to a negative or overflowing position")
        })?;
        if place != this.position {
            this.forget_ahead();
            this.position = place;
        }
        Poll::Ready(Ok(place))
    }
}

impl fmt::Debug for ObjectFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { source, position, .. } = self;
        f.debug_struct("ObjectFile").field("source", source).field("position", position).finish_non_exhaustive()
    }
}

/// The nearest kind that the standard library has, around the error itself.
fn to_io(error: Error) -> io::Error {
    let kind = match error.kind {
        ErrorKind::Retry | ErrorKind::RefreshMap => io::ErrorKind::TimedOut,
        ErrorKind::Invalid => io::ErrorKind::InvalidInput,
        ErrorKind::Denied => io::ErrorKind::PermissionDenied,
        ErrorKind::NotFound => io::ErrorKind::NotFound,
        ErrorKind::Exists => io::ErrorKind::AlreadyExists,
        ErrorKind::Full => io::ErrorKind::StorageFull,
        ErrorKind::Damaged => io::ErrorKind::InvalidData,
        ErrorKind::Closed => io::ErrorKind::NotConnected,
        ErrorKind::Internal => io::ErrorKind::Other,
    };
    io::Error::new(kind, error)
}
