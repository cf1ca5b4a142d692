//! Attaches block volumes to nodes, and fences a node when its volume is detached.
//!
//! A detachment revokes the attachment's token, then blocklists the owner of the image's lock, and then removes the
//! attachment. A mounter takes the lock and then checks its token. In either order of the two, the node cannot write
//! once the attachment is gone.

use block::Image;

use super::Controller;
use crate::{
    Kind,
    backend::images,
    capability::Access,
    catalog::{Attachment, Catalog, Entry, Table},
    fault::{Fault, Result, if_found, require},
    ids::{NODE_PREFIX, VolumeId, random_hex},
    messages::{ControllerPublishVolumeRequest, ControllerPublishVolumeResponse, ControllerUnpublishVolumeRequest},
};

/// The keys of the publish context.
pub(crate) const NODE_KEY: &str = "node";
pub(crate) const TOKEN_KEY: &str = "attachment";
/// Nodes that can read one volume; this bounds the size of its record.
const ATTACHMENTS_MAX: usize = 512;

impl Controller {
    pub(super) async fn attach(
        &self,
        request: ControllerPublishVolumeRequest,
    ) -> Result<ControllerPublishVolumeResponse> {
        let (id, node) = (require("volume_id", &request.volume_id)?, require("node_id", &request.node_id)?);
        let read_only =
            Access::parse(Kind::Block, request.volume_capability.as_ref())?.is_read_only || request.readonly;
        let volume = VolumeId::parse(id)?;
        if !node.starts_with(NODE_PREFIX) || node.len() > crate::node::NODE_ID_BYTES_MAX {
            return Err(Fault::not_found(format!("node `{node:.256}` does not exist: expected an id of this driver")));
        }
        let _lock = self.locks.acquire(id).await?;
        let catalog = self.session().await?.catalog(&volume.location).await?;
        let entry = catalog.ready(Table::Volumes, id).await?;
        let attachments = &entry.record.attachments;
        let token = match attachments.get(node) {
            Some(Attachment { token: None, .. }) => {
                return Err(Fault::precondition(format!("volume `{id}` is still being detached from node `{node}`")));
            }
            Some(found) if found.read_only != read_only => {
                return Err(Fault::exists(format!("volume `{id}` is attached to node `{node}` in another mode")));
            }
            Some(Attachment { token: Some(token), .. }) => token.clone(),
            None => {
                if let Some((other, _)) = attachments.iter().find(|(_, other)| !(read_only && other.read_only)) {
                    return Err(Fault::precondition(format!("volume `{id}` is attached to node `{other}`")));
                }
                if attachments.len() >= ATTACHMENTS_MAX {
                    return Err(Fault::precondition(format!(
                        "volume `{id}` has the maximum of {ATTACHMENTS_MAX} nodes"
                    )));
                }
                let (token, mut record) = (random_hex()?, entry.record.clone());
                record.attachments.insert(node.to_owned(), Attachment { token: Some(token.clone()), read_only });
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
        let Some(entry) = catalog.get(Table::Volumes, id).await? else { return Ok(()) };
        let (mut record, mut has_writer) = (entry.record.clone(), false);
        for (node, attachment) in &mut record.attachments {
            // Without a node id, the call applies to all nodes.
            if request.node_id.is_empty() || *node == request.node_id {
                attachment.token = None;
            }
            has_writer |= attachment.token.is_none() && !attachment.read_only;
        }
        if record.attachments.values().all(|attachment| attachment.token.is_some()) {
            return Ok(());
        }
        let entry = catalog.update(&entry, record.clone()).await?;
        if has_writer && let Some(image) = if_found(images::open(&session.cluster, &volume).await)? {
            let fenced = fence(&image, &catalog, &entry).await;
            images::close(image, fenced).await?;
        }
        record.attachments.retain(|_, attachment| attachment.token.is_some());
        catalog.update(&entry, record).await?;
        tracing::info!(%volume, node = request.node_id, "detached a volume");
        Ok(())
    }
}

/// Blocklists the owner of the image's lock. After a clean unstage, there is none.
async fn fence(image: &Image, catalog: &Catalog, revoked: &Entry) -> Result<()> {
    let Some(owner) = image.lock_owner().await? else { return Ok(()) };
    // If another controller has finished this detachment, the owner may be the next node.
    catalog.update(revoked, revoked.record.clone()).await?;
    tracing::warn!(volume = revoked.id, client = %owner.client, "fencing the node that still has the volume mapped");
    // `NotFound`: the owner has just released the lock.
    if_found(image.lock_break(owner.client).await).map(drop)
}
