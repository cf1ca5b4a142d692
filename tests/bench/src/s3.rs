//! Load on any S3 service. A request lasts until the last byte of its response.
//!
//! Requests are presigned with Signature Version 4 and an unsigned payload, so all services verify the same signature.

use std::{env, time::Duration};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::{Method, Request, client::conn::http1};
use hyper_util::rt::TokioIo;
use s3_http::{
    head::encode_component,
    signature::sigv4,
    times::{format_amz_date, seconds},
};
use telemetry::clock::{boot_clock_now, wall_clock_milliseconds};
use tokio::net::TcpStream;

use crate::{
    figures::Figures,
    load::{Limit, block_on, keep_busy, pick},
    own_cluster::OwnCluster,
};

pub(crate) const BUCKET: &str = "bench";
/// Seconds for which addresses are valid: longer than any measurement.
const VALID_SECONDS: &str = "86400";
/// The limit of an error document or a page of a listing. Object data is counted and dropped.
const TEXT_BYTES_MAX: usize = 4 << 20;

/// A service and a key for it.
#[derive(Debug, Clone)]
pub(crate) struct Service {
    /// `HOST:PORT`.
    pub host: String,
    pub region: String,
    pub access: String,
    pub secret: String,
}

impl Service {
    /// A service at an endpoint like `http://127.0.0.1:7480`.
    pub fn new(endpoint: &str, access: &str, secret: &str) -> Result<Self> {
        let host = endpoint.strip_prefix("http://").context("invalid endpoint: expected http://HOST:PORT")?;
        let [host, region, access, secret] =
            [host.trim_end_matches('/'), "us-east-1", access, secret].map(str::to_owned);
        Ok(Self { host, region, access, secret })
    }

    /// The gateway of a cluster.
    pub fn of(cluster: &OwnCluster) -> Result<Self> {
        let exports = cluster.ika_json(&["s3", "env"])?;
        let word = |name: &str| exports[name].as_str().with_context(|| format!("`ika s3 env` did not print {name}"));
        let service = Self::new(word("AWS_ENDPOINT_URL")?, word("AWS_ACCESS_KEY_ID")?, word("AWS_SECRET_ACCESS_KEY")?)?;
        Ok(Self { region: word("AWS_DEFAULT_REGION")?.to_owned(), ..service })
    }

    /// The service that the variables `PEER_…` name.
    pub fn peer() -> Result<Self> {
        let word = |name: &str| env::var(name).with_context(|| format!("{name} is not set; see `./dev bench --help`"));
        Self::new(&word("PEER_ENDPOINT_URL")?, &word("PEER_ACCESS_KEY_ID")?, &word("PEER_SECRET_ACCESS_KEY")?)
    }

    /// Creates the bucket unless it exists.
    pub fn make_bucket(&self) -> Result<()> {
        block_on(async {
            let reply = Connection::open(self).await?.send(&Method::PUT, "", &[], Bytes::new()).await?;
            ensure!(matches!(reply.status, 200 | 409), "cannot create a bucket ({}): {}", reply.status, reply.text);
            Ok(())
        })
    }

    /// A signed path and query for a key, or for the bucket if the key is empty.
    fn presign(&self, method: &Method, key: &str, query: &[(&str, &str)]) -> String {
        let timestamp = format_amz_date(seconds(wall_clock_milliseconds())).unwrap_or_default();
        let scope = format!("{timestamp:.8}/{}/s3/aws4_request", self.region);
        let path = if key.is_empty() { format!("/{BUCKET}") } else { format!("/{BUCKET}/{key}") };
        let credential = format!("{}/{scope}", self.access);
        let mut pairs = vec![
            ("X-Amz-Algorithm", sigv4::ALGORITHM),
            ("X-Amz-Credential", &credential),
            ("X-Amz-Date", &timestamp),
            ("X-Amz-Expires", VALID_SECONDS),
            ("X-Amz-SignedHeaders", "host"),
        ];
        pairs.extend(query);
        pairs.sort_unstable();
        let pairs: Vec<_> = pairs.iter().map(|(name, value)| format!("{name}={}", encode_component(value))).collect();
        let query = pairs.join("&");
        let request = format!("{method}\n{path}\n{query}\nhost:{}\n\nhost\nUNSIGNED-PAYLOAD", self.host);
        format!("{path}?{query}&X-Amz-Signature={}", sigv4::signature(&self.secret, &scope, &timestamp, &request))
    }
}

/// Numbered objects of one size.
#[derive(Debug, Clone)]
pub(crate) struct Objects {
    pub prefix: String,
    pub bytes: usize,
    pub connections: u32,
}

impl Objects {
    /// Sends requests with one method. `key` maps the number of a request to that of its object.
    pub fn send(&self, service: &Service, method: &Method, limit: Limit, key: impl Fn(u32) -> u32) -> Result<Figures> {
        self.run(service, limit, |_, _, number| (method.clone(), key(number)))
    }

    /// 45 % GET and 30 % HEAD of the first `stored` objects, and 15 % PUT and 10 % DELETE of further ones.
    pub fn mix(&self, service: &Service, limit: Limit, stored: u32) -> Result<Figures> {
        self.run(service, limit, |connection, sent, number| match sent % 20 {
            slot @ (2 | 6 | 10) => (Method::PUT, stored + connection * 20 + slot),
            slot @ (14 | 18) => (Method::DELETE, stored + connection * 20 + slot - 12),
            0 | 4 | 8 | 12 | 16 | 19 => (Method::HEAD, pick(number.into(), stored)),
            _ => (Method::GET, pick(number.into(), stored)),
        })
    }

    /// `request` gets the numbers of the connection, of the request on it, and of the request among all.
    fn run(
        &self,
        service: &Service,
        limit: Limit,
        request: impl Fn(u32, u32, u32) -> (Method, u32),
    ) -> Result<Figures> {
        let period: Vec<u8> = (0..251_u32).map(|at| (at * 31 % 251).to_le_bytes()[0]).collect();
        let data = Bytes::from(period.repeat(self.bytes.div_ceil(period.len()))).slice(..self.bytes);
        block_on(async {
            let mut workers = Vec::new();
            for index in 0..self.connections {
                workers.push((Connection::open(service).await?, index, 0));
            }
            let figures = keep_busy(workers, limit, async |(connection, index, sent), number| {
                let (method, key) = request(*index, *sent, number);
                *sent += 1;
                let key = format!("{}{key:08}", self.prefix);
                let body = if method == Method::PUT { data.clone() } else { Bytes::new() };
                let Reply { status, bytes, text } = connection.send(&method, &key, &[], body).await?;
                let is_right =
                    matches!(status, 200 | 204) && bytes == if method == Method::GET { self.bytes } else { 0 };
                ensure!(is_right, "{method} {key} returned {status} and {bytes} bytes: {text}");
                Ok(())
            });
            figures.await
        })
    }

    /// Reads the first object on one connection until `is_over`, with a pause of 10 ms after each request.
    pub fn read_lightly(&self, service: &Service, is_over: impl Fn() -> bool) -> Result<Figures> {
        block_on(async {
            let (mut connection, mut latencies, begun) =
                (Connection::open(service).await?, Vec::new(), boot_clock_now());
            while !is_over() {
                let sent = boot_clock_now();
                let reply =
                    connection.send(&Method::GET, &format!("{}{:08}", self.prefix, 0), &[], Bytes::new()).await?;
                ensure!(reply.status == 200, "a light user's GET returned {}: {}", reply.status, reply.text);
                latencies.push(boot_clock_now().since(sent));
                platform::pause(Duration::from_millis(10)).await;
            }
            Ok(Figures::timed(latencies, boot_clock_now().since(begun)))
        })
    }

    /// Lists all `stored` objects repeatedly, on one connection and in pages of a thousand. A listing is one operation.
    pub fn list(&self, service: &Service, limit: Limit, stored: u32) -> Result<Figures> {
        block_on(async {
            let listings = keep_busy([Connection::open(service).await?], limit, async |connection, _| {
                let mut marker = String::new();
                let mut found = 0;
                loop {
                    let query = [("marker", marker.as_str()), ("max-keys", "1000"), ("prefix", self.prefix.as_str())];
                    let page = connection.send(&Method::GET, "", &query, Bytes::new()).await?;
                    ensure!(page.status == 200, "a listing returned {}: {}", page.status, page.text);
                    found += page.text.matches("<Key>").count();
                    let last = page.text.rsplit("<Key>").next().and_then(|rest| rest.split("</Key>").next());
                    last.unwrap_or_default().clone_into(&mut marker);
                    if !page.text.contains("<IsTruncated>true</IsTruncated>") {
                        ensure!(found == stored as usize, "a listing shows {found} of {stored} keys");
                        return Ok(());
                    }
                }
            });
            listings.await
        })
    }
}

/// A response that was received to its end.
struct Reply {
    status: u16,
    bytes: usize,
    /// The body, if it is XML.
    text: String,
}

struct Connection<'a> {
    service: &'a Service,
    sender: http1::SendRequest<Full<Bytes>>,
}

impl<'a> Connection<'a> {
    async fn open(service: &'a Service) -> Result<Self> {
        let stream = TcpStream::connect(&service.host).await.with_context(|| format!("connect to {}", service.host))?;
        stream.set_nodelay(true).context("set TCP_NODELAY")?;
        let (sender, connection) = http1::handshake(TokioIo::new(stream)).await.context("HTTP handshake")?;
        tokio::spawn(connection);
        Ok(Self { service, sender })
    }

    async fn send(&mut self, method: &Method, key: &str, query: &[(&str, &str)], body: Bytes) -> Result<Reply> {
        self.sender.ready().await.context("the service closed the connection")?;
        let request = Request::builder().method(method).uri(self.service.presign(method, key, query));
        let request = request.header("host", &self.service.host).body(Full::new(body))?;
        let response = self.sender.send_request(request).await.context("send a request")?;
        let status = response.status().as_u16();
        let kind = response.headers().get("content-type").and_then(|kind| kind.to_str().ok()).unwrap_or_default();
        let is_text = kind.contains("xml");
        let (mut bytes, mut text, mut body) = (0, Vec::new(), response.into_body());
        while let Some(frame) = body.frame().await {
            let Ok(data) = frame.context("receive a response")?.into_data() else { continue };
            bytes += data.len();
            if is_text {
                ensure!(text.len() + data.len() <= TEXT_BYTES_MAX, "unterminated element in an XML response");
                text.extend_from_slice(&data);
            }
        }
        Ok(Reply { status, bytes, text: String::from_utf8_lossy(&text).into_owned() })
    }
}
