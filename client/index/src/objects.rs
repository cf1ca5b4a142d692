//! The objects of one index: their names, and typed calls of the class on them.

use std::time::Duration;

use bytes::Bytes;
use client::classes::index::{Leaf, LeafId, LeafRead, LeafWrite, Reply, RootRead, RootWrite, decode, encode};
use types::{Error, ErrorKind, Result};

use crate::single_flight::SingleFlight;

/// Bytes in the name of an index.
pub const NAME_BYTES_MAX: usize = 1024;

/// One call of a method of the `index` class.
#[derive(Debug, Clone)]
pub struct Request {
    /// The name of the object.
    pub object: String,
    /// The name of the method.
    pub method: &'static str,
    /// The encoded input.
    pub input: Bytes,
    /// The call must work on a full cluster.
    pub use_reserve: bool,
}

/// Runs class methods. `client::Pool` implements it.
pub trait Transport {
    /// Runs the method at most once and returns its output. After an error the method may have run, or may still run.
    /// A missing object is a `NotFound` error without a code.
    fn call(&self, request: Request) -> impl Future<Output = Result<Bytes>>;

    /// Waits between two reads of the progress of another client's split, and limits a read's wait for earlier reads.
    /// The default returns `false` at once, which makes this client join the split, and send each read at once. That
    /// suits an index with one writing process.
    fn back_off(&self, _duration: Duration) -> impl Future<Output = bool> {
        std::future::ready(false)
    }
}

#[derive(Debug)]
pub(crate) struct Objects<T> {
    pub transport: T,
    pub changes: SingleFlight,
    pub name: String,
    pub instance: u64,
    /// Whether leaves have counters, which must outlive them.
    pub is_extended: bool,
}

impl<T: Transport> Objects<T> {
    pub fn new(transport: T, name: &str, instance: u64) -> Result<Self> {
        if !(1..=NAME_BYTES_MAX).contains(&name.len()) {
            let length = name.len();
            return Err(Error::invalid(format!(
                "invalid index name of {length} bytes: expected 1 to {NAME_BYTES_MAX}"
            )));
        }
        Ok(Self { transport, changes: SingleFlight::default(), name: name.to_owned(), instance, is_extended: false })
    }

    pub async fn read_root(&self, request: &RootRead) -> Result<Reply> {
        self.call(self.root_name(), "root_read", encode(request), false).await
    }

    pub async fn write_root(&self, request: RootWrite) -> Result<Reply> {
        let use_reserve = !matches!(request, RootWrite::Create(_) | RootWrite::Allocate { .. });
        self.call(self.root_name(), "root_write", encode(&(self.instance, request)), use_reserve).await
    }

    /// Returns `None` if the leaf does not exist.
    pub async fn read_leaf(&self, leaf: LeafId, request: &LeafRead) -> Result<Option<Reply>> {
        unless_missing(self.call(self.leaf_name(leaf), "leaf_read", encode(request), false).await)
    }

    /// Returns `None` if the leaf does not exist.
    pub async fn write_leaf(&self, leaf: LeafId, request: &LeafWrite) -> Result<Option<Reply>> {
        let use_reserve = match request {
            LeafWrite::Apply(batch) => batch.is_deletion(),
            LeafWrite::Import(transfer) => transfer.records.iter().all(|(_, value)| value.is_none()),
            LeafWrite::Create { .. } => false,
            _ => true,
        };
        unless_missing(self.call(self.leaf_name(leaf), "leaf_write", encode(request), use_reserve).await)
    }

    pub async fn stat(&self, leaf: LeafId) -> Result<Option<Leaf>> {
        match self.read_leaf(leaf, &LeafRead::Stat).await? {
            Some(Reply::Leaf(header)) => Ok(Some(header)),
            Some(_) => Err(unexpected_reply()),
            None => Ok(None),
        }
    }

    pub fn root_name(&self) -> String {
        format!("{}.root", self.name)
    }

    pub fn leaf_name(&self, leaf: LeafId) -> String {
        format!("{}.{:016x}.{leaf:x}", self.name, self.instance)
    }

    pub async fn call(&self, object: String, method: &'static str, input: Bytes, use_reserve: bool) -> Result<Reply> {
        decode(&self.call_raw(object, method, input, use_reserve).await?).map_err(|error| self.in_context(error))
    }

    pub async fn call_raw(
        &self,
        object: String,
        method: &'static str,
        input: Bytes,
        use_reserve: bool,
    ) -> Result<Bytes> {
        self.transport
            .call(Request { object, method, input, use_reserve })
            .await
            .map_err(|error| self.in_context(error))
    }

    fn in_context(&self, error: Error) -> Error {
        error.context(format_args!("index `{}`", self.name))
    }
}

/// A missing pool or snapshot has a code, and stays an error.
pub(crate) fn unless_missing<V>(result: Result<V>) -> Result<Option<V>> {
    match result {
        Err(error) if error.kind == ErrorKind::NotFound && error.code().is_none() => Ok(None),
        result => result.map(Some),
    }
}

pub(crate) fn unexpected_reply() -> Error {
    Error::internal("the `index` class returned a reply of the wrong kind")
}
