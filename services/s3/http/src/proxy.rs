//! Connections to a server, directly or through the HTTP proxy that the environment names.
//!
//! The variables are `HTTPS_PROXY`, `HTTP_PROXY` and `ALL_PROXY`, and do not apply to the local host or to `NO_PROXY`.
//! The proxy's own URL must begin with `http://`.

use std::{
    io::{self, IoSlice},
    net::IpAddr,
    pin::Pin,
    task::{Context, Poll},
};

use futures::future::BoxFuture;
use hyper::{
    Uri,
    header::HeaderValue,
    http::uri::Scheme,
    rt::{Read, ReadBufCursor, Write},
};
use hyper_util::{
    client::{
        legacy::connect::{Connected, Connection, HttpConnector, proxy::Tunnel},
        proxy::matcher::{Intercept, Matcher},
    },
    rt::TokioIo,
};
use tokio::net::TcpStream;
use tower_service::Service;
use types::{Error, Result};

use crate::outbound::Url;

/// The way to one server.
#[derive(Debug, Clone)]
pub(crate) struct Route {
    tcp: HttpConnector,
    proxy: Option<Intercept>,
}

impl Route {
    pub fn direct() -> Self {
        let mut tcp = HttpConnector::new();
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        Self { tcp, proxy: None }
    }

    /// Like restic, this reaches the local host without a proxy.
    pub fn to(url: &Url, proxies: &Matcher) -> Result<Self> {
        let address = url.host.trim_matches(['[', ']']).parse::<IpAddr>();
        let is_local = url.host == "localhost" || address.is_ok_and(|address| address.is_loopback());
        let proxy = url.origin().parse().ok().filter(|_| !is_local).and_then(|server| proxies.intercept(&server));
        match &proxy {
            Some(proxy) if proxy.uri().scheme() != Some(&Scheme::HTTP) => Err(Error::invalid(format!(
                "invalid proxy `{}`: expected http://[USER:PASSWORD@]HOST[:PORT]",
                proxy.uri()
            ))),
            _ => Ok(Self { proxy, ..Self::direct() }),
        }
    }

    /// The proxy's address, without its credentials.
    pub fn proxy(&self) -> Option<&Uri> {
        self.proxy.as_ref().map(Intercept::uri)
    }

    /// The value of `Proxy-Authorization`.
    pub fn authorization(&self) -> Option<&HeaderValue> {
        self.proxy.as_ref()?.basic_auth()
    }
}

impl Service<Uri> for Route {
    type Response = Stream;
    type Error = Box<dyn std::error::Error + Send + Sync>;
    type Future = BoxFuture<'static, Result<Stream, Self::Error>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.tcp.poll_ready(context).map_err(Into::into)
    }

    /// Proxies usually allow `CONNECT` only for HTTPS, so they forward plain requests themselves.
    fn call(&mut self, server: Uri) -> Self::Future {
        let Self { mut tcp, proxy } = self.clone();
        Box::pin(async move {
            let Some(proxy) = proxy else { return Ok(Stream { socket: tcp.call(server).await?, is_forwarded: false }) };
            if server.scheme() != Some(&Scheme::HTTPS) {
                return Ok(Stream { socket: tcp.call(proxy.uri().clone()).await?, is_forwarded: true });
            }
            let mut tunnel = Tunnel::new(proxy.uri().clone(), tcp);
            if let Some(authorization) = proxy.basic_auth() {
                tunnel = tunnel.with_auth(authorization.clone());
            }
            Ok(Stream { socket: tunnel.call(server).await?, is_forwarded: false })
        })
    }
}

/// A socket that tells hyper whether its requests need absolute URLs.
pub(crate) struct Stream {
    socket: TokioIo<TcpStream>,
    is_forwarded: bool,
}

impl Connection for Stream {
    fn connected(&self) -> Connected {
        self.socket.connected().proxy(self.is_forwarded)
    }
}

impl Read for Stream {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, into: ReadBufCursor<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_read(context, into)
    }
}

impl Write for Stream {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use hyper::Request;
    use tokio::{
        io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
        net::TcpListener,
    };

    use super::*;
    use crate::outbound::Client;

    #[test]
    fn the_local_host_and_the_exceptions_need_no_proxy() {
        let proxies =
            Matcher::builder().all("http://proxy.test:3128").no("inside.test,10.0.0.0/8").build_strict().unwrap();
        let proxy_of = |url| Route::to(&Url::parse(url).unwrap(), &proxies).unwrap().proxy().map(Uri::to_string);
        for url in
            ["http://localhost:1", "http://127.0.0.2", "https://[::1]", "https://s3.inside.test", "http://10.1.2.3"]
        {
            assert_eq!(proxy_of(url), None, "{url}");
        }
        assert_eq!(proxy_of("https://outside.test").unwrap(), "http://proxy.test:3128/");

        let socks = Matcher::builder().all("socks5://ada:secret@proxy.test").build_strict().unwrap();
        let error = Route::to(&Url::parse("https://outside.test").unwrap(), &socks).unwrap_err();
        assert!(error.message.contains("socks5://proxy.test") && !error.message.contains("secret"), "{error}");
    }

    /// Returns the head of the request that a proxy receives, and whether the client has got the proxy's refusal as a reply.
    async fn ask_proxy(url: &str) -> (String, bool) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let proxies = Matcher::builder()
            .all(format!("http://ada:secret@{}", listener.local_addr().unwrap()))
            .build_strict()
            .unwrap();
        let url = Url::parse(url).unwrap();
        let client =
            Client::on_route(&url, crate::outbound::Trust::none().unwrap(), Route::to(&url, &proxies).unwrap());
        let serve = async {
            let mut connection = BufReader::new(listener.accept().await.unwrap().0);
            let mut head = String::new();
            while connection.read_line(&mut head).await.unwrap() > 2 {}
            connection.write_all(b"HTTP/1.1 403 Forbidden\r\ncontent-length: 0\r\n\r\n").await.unwrap();
            head.to_lowercase()
        };
        let (head, reply) = tokio::join!(serve, client.send(Request::get("/bucket?a=b"), Bytes::new()));
        (head, reply.inspect_err(|error| assert!(error.message.contains("through the proxy"), "{error}")).is_ok())
    }

    #[tokio::test]
    async fn plain_requests_are_forwarded_and_secure_ones_are_tunnelled() {
        for (url, line, is_reply) in [
            ("http://outside.test:9000", "get http://outside.test:9000/bucket?a=b http/1.1", true),
            ("https://outside.test", "connect outside.test:443 http/1.1", false),
        ] {
            let (head, has_reply) = ask_proxy(url).await;
            assert!(head.starts_with(line) && head.contains("proxy-authorization: basic ywrhonnly3jlda=="), "{head}");
            assert_eq!(has_reply, is_reply);
        }
    }
}
