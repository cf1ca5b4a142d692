//! Replies about the mount point while the cluster does not respond, so that `df` and a listing of the parent directory
//! do not hang (decision 0831). All other requests wait.
//!
//! Invariants
//! 1. A last known value is used only while a request for the volume's status has been unanswered for [`SILENCE`].
//! 2. The kernel does not cache such attributes.
//! 3. Only the superuser and the owner get them, because the kernel checks permissions against them.

use std::{
    pin::pin,
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use bytes::Bytes;
use filesystem::{Attr, Credentials, Errno, FileSystem, Result, kernel::SentSize};
use futures::FutureExt;
use tokio::{
    sync::{Notify, watch},
    time::timeout,
};

use crate::{
    nodes::ROOT,
    protocol::{Call, Header},
    replies::{self, Described},
};

/// How long a request waits before the mount tests whether the cluster responds.
const PATIENCE: Duration = Duration::from_secs(1);
/// Longer than the takeover by a standby MDS.
const SILENCE: Duration = Duration::from_secs(5);

/// A request that a last known value can serve.
pub(super) enum Query {
    Space,
    Attributes,
    Xattr(Bytes),
    XattrNames { capacity: u32 },
}

impl Query {
    pub fn of(header: &Header, call: &Call) -> Option<Self> {
        match call {
            _ if header.node != ROOT => None,
            Call::StatFs => Some(Self::Space),
            Call::GetAttr => Some(Self::Attributes),
            Call::GetXattr { name, .. } if !name.starts_with(b"ceph.") => Some(Self::Xattr(name.clone())),
            Call::ListXattrs { capacity } => Some(Self::XattrNames { capacity: *capacity }),
            _ => None,
        }
    }
}

#[derive(Default)]
struct LastKnown {
    /// The reply to STATFS.
    space: Option<Bytes>,
    attr: Option<Attr>,
    /// The names of the xattrs at the change time in `attr`.
    xattrs: Option<Vec<Vec<u8>>>,
}

impl LastKnown {
    fn reply(&self, query: &Query, uid: u32) -> Option<Result<Bytes>> {
        let attr = || self.attr.filter(|attr| uid == 0 || uid == attr.uid);
        let xattrs = || attr().and(self.xattrs.as_ref());
        match query {
            Query::Space => self.space.clone().map(Ok),
            Query::Attributes => attr().map(|attr| {
                let (validity, sent) = (Duration::ZERO, SentSize::default());
                Ok(replies::attributes(&Described { node: ROOT, number: ROOT, attr, validity, sent }).into())
            }),
            Query::Xattr(name) => xattrs()?.iter().all(|known| known != name).then_some(Err(Errno::ENODATA)),
            Query::XattrNames { capacity } => xattrs()?.is_empty().then(|| replies::sized(*capacity, Vec::new())),
        }
    }
}

#[derive(Default)]
pub(super) struct MountPoint {
    last: Mutex<LastKnown>,
    /// A request has waited for [`PATIENCE`].
    suspicion: Notify,
    is_silent: watch::Sender<bool>,
}

impl MountPoint {
    fn last(&self) -> MutexGuard<'_, LastKnown> {
        self.last.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes the attributes from the library's cache, if that has them.
    fn note_attributes(&self, fs: &FileSystem) {
        let Some(Ok(attr)) = fs.getattr(fs.root()).now_or_never() else { return };
        let xattrs = fs.list_xattrs(fs.root(), &Credentials::root()).now_or_never().and_then(Result::ok);
        let mut last = self.last();
        (last.attr, last.xattrs) = (Some(attr), xattrs);
    }

    /// Learns the first values, and then tests the cluster whenever a request is late. Never resolves.
    pub async fn watch(&self, fs: &FileSystem) {
        if let Ok(attr) = fs.getattr(fs.root()).await {
            self.last().attr = Some(attr);
            self.note_attributes(fs);
        }
        loop {
            let mut probe = pin!(fs.statfs_with_unused(fs.root()));
            let outcome = match timeout(SILENCE, &mut probe).await {
                Ok(outcome) => outcome,
                Err(_) => {
                    tracing::warn!(
                        "the cluster does not respond; calls wait, except for `stat` and `df` of the mount point"
                    );
                    self.is_silent.send_replace(true);
                    probe.await
                }
            };
            self.is_silent.send_replace(false);
            // An error is a reply too. The requests of programs report it.
            if let Ok((space, unused)) = outcome {
                self.last().space = Some(replies::space(&space, unused));
            }
            self.suspicion.notified().await;
        }
    }

    /// Resolves once the cluster is silent and a last known value serves the request.
    async fn substitute(&self, query: &Query, uid: u32) -> Result<Bytes> {
        let mut is_silent = self.is_silent.subscribe();
        loop {
            if timeout(PATIENCE, is_silent.wait_for(|is_silent| *is_silent)).await.is_err() {
                self.suspicion.notify_one();
                continue;
            }
            if let Some(reply) = self.last().reply(query, uid) {
                return reply;
            }
            platform::pause(PATIENCE).await;
        }
    }

    /// The result of `work`, which serves the request, or else a last known value.
    pub async fn serve(
        &self,
        fs: &FileSystem,
        (query, uid): (Query, u32),
        work: impl Future<Output = Result<Bytes>>,
    ) -> Result<Bytes> {
        let reply = tokio::select! {
            biased;
            reply = work => reply?,
            reply = self.substitute(&query, uid) => return reply,
        };
        match query {
            Query::Space => self.last().space = Some(reply.clone()),
            Query::Attributes => self.note_attributes(fs),
            Query::Xattr(_) | Query::XattrNames { .. } => {}
        }
        Ok(reply)
    }
}
