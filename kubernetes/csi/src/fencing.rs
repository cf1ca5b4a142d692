//! Finds the clients of a node that hold no exclusive lock: those of file volumes and shared disks (decision 0390).
//!
//! A node registers a client and then checks its attachment. A detachment revokes the attachment and then fences the
//! registered clients. In either order of the two, no client is both admitted and missed.
//!
//! The object `clients.TOKEN` beside the catalog has one omap key for each client: its id in decimal.
//!
//! Fencing a file volume takes up to the session timeout of the MDS. On the fenced node, I/O fails and the volume's
//! condition is abnormal until the node has unstaged the volume.

use std::time::Duration;

use bytes::Bytes;
use client::{Error, Object, OpBuilder};
use filesystem::Admission;
use tonic::Code;

use crate::{
    catalog::{Attachment, Catalog, Table},
    fault::{Fault, Result, if_found},
    ids::VolumeId,
    mounter::protocol::Staging,
};

const PAGE_KEYS: u32 = 1000;
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// The clients of one attachment.
pub(crate) struct Clients(Object);

impl Clients {
    pub fn of(catalog: &Catalog, token: &str) -> Self {
        Self(catalog.sibling(format!("clients.{token}")))
    }

    pub async fn list(&self) -> Result<Vec<u64>> {
        let (mut clients, mut after) = (Vec::new(), Vec::new());
        while let Some(page) = if_found(self.0.omap_page(&after, "", PAGE_KEYS).await)? {
            for (key, _) in page.entries {
                let text = String::from_utf8_lossy(&key);
                let invalid = |_| Fault::new(Code::Internal, format!("invalid client `{text}`: expected a number"));
                clients.push(text.parse().map_err(invalid)?);
                after = key;
            }
            if !page.more {
                break;
            }
        }
        Ok(clients)
    }

    /// Forgets a client that has ended or is fenced.
    pub async fn remove(&self, client: u64) -> Result<()> {
        if_found(self.change(OpBuilder::new().assert_exists().omap_remove([client.to_string()])).await).map(drop)
    }

    pub async fn clear(&self) -> Result<()> {
        if_found(self.change(OpBuilder::new().remove()).await).map(drop)
    }

    async fn change(&self, operation: OpBuilder) -> Result<()> {
        self.0.operate(operation.use_reserve().full_try()).await.map(drop).map_err(|failure| failure.error.into())
    }
}

/// Fails with `NotFound` once the attachment has been revoked.
pub(crate) async fn check_attachment(catalog: &Catalog, staging: &Staging) -> Result<Attachment> {
    let Staging { volume, node, token, .. } = staging;
    let entry = catalog.get(Table::of(&VolumeId::parse(volume)?), volume).await?;
    entry
        .and_then(|mut entry| entry.record.attachments.remove(node))
        .filter(|attachment| attachment.token.as_ref() == Some(token))
        .ok_or_else(|| Fault::not_found(format!("volume `{volume}` has been detached from node `{node}`")))
}

/// Registers a client, which may write once this has succeeded.
pub(crate) async fn register(catalog: &Catalog, staging: &Staging, client: u64) -> Result<()> {
    // A node that was detached long ago leaves no object behind.
    check_attachment(catalog, staging).await?;
    let key = [(client.to_string().into_bytes(), Bytes::new())];
    Clients::of(catalog, &staging.token).change(OpBuilder::new().create().omap_set(key.into())).await?;
    check_attachment(catalog, staging).await.map(drop)
}

/// Admits the sessions of a mount. Only `NotFound` ends the mount; `check` is repeated after any other error.
pub(crate) fn admission<F>(check: impl Fn(u64) -> F + Clone + Send + Sync + 'static) -> Admission
where
    F: Future<Output = Result<()>> + Send + 'static,
{
    Admission::new(move |client| {
        let check = check.clone();
        async move {
            loop {
                match check(client).await {
                    Ok(()) => return Ok(()),
                    Err(fault) if fault.code == Code::NotFound => return Err(Error::not_found(fault.message)),
                    Err(error) => tracing::warn!(client, %error, "cannot admit a session yet"),
                }
                platform::pause(RETRY_PAUSE).await;
            }
        }
    })
}
