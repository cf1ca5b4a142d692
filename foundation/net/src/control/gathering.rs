//! Sends the frames of a call in one packet.
//!
//! The RPC library queues a call's headers and its body from different tasks, and would write each at once. The second
//! packet costs more than a small call's own bytes, and wakes the server again. So a write first lets the other ready
//! tasks run, and the library adds their frames to its buffer.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll},
};

use futures::{FutureExt, TryFutureExt};
use hyper_util::{client::legacy::connect::HttpConnector, rt::TokioIo};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpStream,
};
use tonic::codegen::{BoxFuture, Service, http::Uri};

/// Makes [`Gathering`] connections.
pub(super) struct Connector(pub HttpConnector);

impl Service<Uri> for Connector {
    type Response = TokioIo<Gathering>;
    type Error = <HttpConnector as Service<Uri>>::Error;
    type Future = BoxFuture<Self::Response, Self::Error>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.0.poll_ready(context)
    }

    fn call(&mut self, address: Uri) -> Self::Future {
        let gather = |stream: TokioIo<TcpStream>| Gathering { stream: stream.into_inner(), has_yielded: false };
        Box::pin(self.0.call(address).map_ok(gather).map_ok(TokioIo::new))
    }
}

/// A connection whose task yields once between a flush and the next write.
pub(super) struct Gathering {
    stream: TcpStream,
    has_yielded: bool,
}

impl AsyncRead for Gathering {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl AsyncWrite for Gathering {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[io::IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        // The first poll of `yield_now` hands the waker to the scheduler, so the future need not be kept.
        if !std::mem::replace(&mut self.has_yielded, true)
            && std::pin::pin!(tokio::task::yield_now()).poll_unpin(context).is_pending()
        {
            return Poll::Pending;
        }
        Pin::new(&mut self.stream).poll_write_vectored(context, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.has_yielded = false;
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
