//! Attaches volumes to nodes, and fences a node when its volume is detached.
//!
//! A detachment revokes the attachment's token, then blocklists the owner of the image's lock, and then removes the
//! attachment. A mounter takes the lock and then checks its token. In either order of the two, the node cannot write
//! once the attachment is gone. `fencing` does the same for clients without that lock.
//!
//! Except for a shared disk, a writable block volume is attached to one node at a time.

use block::Image;

use super::{Controller, Session};
use crate::{
    Kind,
    backend::images,
    capability::Access,
    catalog::{Attachment, Catalog, Entry, Record, State, Table},
    fault::{Fault, Result, if_found, require},
    fencing::Clients,
    ids::{NODE_PREFIX, VolumeId, random_hex},
    messages::{ControllerPublishVolumeRequest, ControllerPublishVolumeResponse, ControllerUnpublishVolumeRequest},
};

/// The keys of the publish context.
pub(crate) const NODE_KEY: &str = "node";
pub(crate) const TOKEN_KEY: &str = "attachment";
/// Nodes that can use one volume; this bounds the size of its record.
const ATTACHMENTS_MAX: usize = 512;

impl Controller {
    pub(super) async fn attach(
        &self,
        request: ControllerPublishVolumeRequest,
    ) -> Result<ControllerPublishVolumeResponse> {
        let (id, node) = (require("volume_id", &request.volume_id)?, require("node_id", &request.node_id)?);
        let access = Access::parse(self.driver.kind, request.volume_capability.as_ref())?;
        let (read_only, shared) = (access.is_read_only || request.readonly, access.is_shared);
        let volume = VolumeId::parse(id)?;
        if !node.starts_with(NODE_PREFIX) || node.len() > crate::node::NODE_ID_BYTES_MAX {
            return Err(Fault::not_found(format!("node `{node:.256}` does not exist: expected an id of this driver")));
        }
        let _lock = self.locks.acquire(id).await?;
        let session = self.session().await?;
        let catalog = session.catalog(&volume.location).await?;
        let shared_disk = shared && session.kind == Kind::Block;
        if shared_disk {
            images::check_shared(&session.cluster, &volume).await?;
        }
        let entry = session.attachable(&catalog, &volume).await?;
        let attachments = &entry.record.attachments;
        let token = match attachments.get(node) {
            Some(Attachment { token: None, .. }) => {
                return Err(Fault::precondition(format!("volume `{id}` is still being detached from node `{node}`")));
            }
            Some(found) if (found.read_only, found.shared) != (read_only, shared) => {
                return Err(Fault::exists(format!("volume `{id}` is attached to node `{node}` in another mode")));
            }
            Some(Attachment { token: Some(token), .. }) => token.clone(),
            None => {
                // Only a file volume stays consistent for a reader that does not expect writers.
                let tolerates_writers =
                    |shared: bool, read_only: bool| shared || (read_only && session.kind == Kind::File);
                let is_compatible = |other: &Attachment| {
                    (read_only && other.read_only)
                        || (tolerates_writers(shared, read_only) && tolerates_writers(other.shared, other.read_only))
                };
                if let Some((other, _)) = attachments.iter().find(|(_, other)| !is_compatible(other)) {
                    return Err(Fault::precondition(format!("volume `{id}` is attached to node `{other}`")));
                }
                if attachments.len() >= ATTACHMENTS_MAX {
                    return Err(Fault::precondition(format!(
                        "volume `{id}` has the maximum of {ATTACHMENTS_MAX} nodes"
                    )));
                }
                let (token, mut record) = (random_hex()?, entry.record.clone());
                record.attachments.insert(
                    node.to_owned(),
                    Attachment { token: Some(token.clone()), revoked: None, read_only, shared },
                );
                record.shared_disk |= shared_disk;
                catalog.update(&entry, record).await?;
                tracing::info!(%volume, node, read_only, "attached a volume");
                token
            }
        };
        let publish_context = [(NODE_KEY.to_owned(), node.to_owned()), (TOKEN_KEY.to_owned(), token)].into();
        Ok(ControllerPublishVolumeResponse { publish_context })
    }

    pub(super) async fn detach(&self, request: ControllerUnpublishVolumeRequest) -> Result<()> {
        let id = require("volume_id", &request.volume_id)?;
        let Ok(volume) = VolumeId::parse(id) else { return Ok(()) };
        let _lock = self.locks.acquire(id).await?;
        let session = self.session().await?;
        let Some(catalog) = if_found(session.catalog(&volume.location).await)? else { return Ok(()) };
        let Some(entry) = catalog.get(Table::of(&volume), id).await? else { return Ok(()) };
        let (mut record, mut has_writer) = (entry.record.clone(), false);
        for (node, attachment) in &mut record.attachments {
            // Without a node id, the call applies to all nodes.
            if request.node_id.is_empty() || *node == request.node_id {
                attachment.revoked = attachment.token.take().or(attachment.revoked.take());
            }
            has_writer |= attachment.token.is_none() && !attachment.read_only;
        }
        if record.attachments.values().all(|attachment| attachment.token.is_some()) {
            return Ok(());
        }
        let entry = catalog.update(&entry, record.clone()).await?;
        for token in record.attachments.values().filter_map(|attachment| attachment.revoked.as_ref()) {
            let registered = Clients::of(&catalog, token);
            let clients = registered.list().await?;
            if !clients.is_empty() {
                if_found(session.backend.fence(&volume, &clients).await)?;
            }
            registered.clear().await?;
        }
        if has_writer
            && session.kind == Kind::Block
            && let Some(image) = if_found(images::open(&session.cluster, &volume).await)?
        {
            let fenced = fence(&image, &catalog, &entry).await;
            images::close(image, fenced).await?;
        }
        record.attachments.retain(|_, attachment| attachment.token.is_some());
        if volume.is_static() && record.attachments.is_empty() {
            catalog.remove(&entry).await?;
        } else {
            catalog.update(&entry, record).await?;
        }
        tracing::info!(%volume, node = request.node_id, "detached a volume");
        Ok(())
    }
}

impl Session {
    /// The record that holds a volume's attachments. A static volume gets one if it exists.
    async fn attachable(&self, catalog: &Catalog, volume: &VolumeId) -> Result<Entry> {
        let id = volume.to_string();
        if !volume.is_static() {
            return catalog.ready(Table::Volumes, &id).await;
        }
        if let Some(entry) = catalog.get(Table::Static, &id).await? {
            return Ok(entry);
        }
        self.backend.usage(volume).await?;
        let record = Record { name: id.clone(), state: State::Ready, ..Record::default() };
        catalog.insert(Table::Static, id, record, None).await
    }
}

/// Blocklists the owner of the image's lock. After a clean unstage, there is none.
async fn fence(image: &Image, catalog: &Catalog, revoked: &Entry) -> Result<()> {
    // The lock of a shared disk belongs to a snapshot or a resize, which another node may be running.
    if revoked.record.shared_disk && images::is_shared(image) {
        return Ok(());
    }
    let Some(owner) = image.lock_owner().await? else { return Ok(()) };
    // If another controller has finished this detachment, the owner may be the next node.
    catalog.update(revoked, revoked.record.clone()).await?;
    tracing::warn!(volume = revoked.id, client = %owner.client, "fencing the node that still has the volume mapped");
    // `NotFound`: the owner has just released the lock.
    if_found(image.lock_break(owner.client).await).map(drop)
}
