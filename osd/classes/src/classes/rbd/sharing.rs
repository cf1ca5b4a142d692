//! Disabled features, and the shared lock of an image without the feature `exclusive-lock` (decision 0331).
//!
//! Both are in the header's omap. A shared image has header format 4, which clients that do not know the shared lock
//! refuse to open.

use std::collections::BTreeSet;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use types::{ClientId, Epoch, Error, ErrorCode, Result};

use super::{
    FORMAT, Header,
    header::{load, store},
};
use crate::{Call, encode_json};

/// Prefix of the omap keys that name a holder of the shared lock by its decimal client id.
pub const SHARER_PREFIX: &str = "sharer/";
/// The omap key whose value is the JSON list of the disabled features.
pub const DISABLED_FEATURES_KEY: &str = "disabled_features";
/// The feature that a shared image lacks.
pub const EXCLUSIVE_LOCK: &str = "exclusive-lock";
/// The header format of a shared image, numbered after its release. The fields are those of format 1.
pub(super) const SHARED_FORMAT: u8 = 4;

/// The input of `sharing_change`, a method of release 4.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
#[non_exhaustive]
pub enum SharingChange {
    /// Replaces the disabled features. Needs the exclusive lock.
    Disable(BTreeSet<String>),
    /// Takes the shared lock. Fails with `LockBusy` unless [`Header::admits_sharers`] and the exclusive lock is free.
    Join,
    /// Releases the shared and the exclusive lock, if the caller holds them.
    Leave,
    /// Releases the shared lock of a fenced client.
    Evict {
        /// The fenced client.
        client: ClientId,
        /// An epoch whose map blocklists the client.
        barrier: Epoch,
    },
}

impl Header {
    /// Whether several clients may write at once.
    pub fn is_shared(&self) -> bool {
        self.format == SHARED_FORMAT
    }

    /// Whether the image is shared and has no pending work, which needs the exclusive lock.
    pub fn admits_sharers(&self) -> bool {
        self.is_shared() && self.pending.is_none()
    }
}

pub(super) fn change(call: &mut Call<'_, '_>, change: SharingChange) -> Result<()> {
    let (mut header, caller) = (load(call)?, call.circumstances().request.client);
    let key = |client: ClientId| format!("{SHARER_PREFIX}{client}").into_bytes();
    let other_owner = header.lock.filter(|lock| lock.client != caller);
    match change {
        SharingChange::Disable(features) => {
            if header.owner() != Some(caller) {
                return Err(Error::coded(
                    ErrorCode::LockBusy,
                    format!("client.{caller} does not own the image's lock"),
                ));
            }
            header.format = if features.contains(EXCLUSIVE_LOCK) { SHARED_FORMAT } else { FORMAT };
            call.omap_set_one(DISABLED_FEATURES_KEY.as_bytes().to_vec(), encode_json(&features))?;
        }
        SharingChange::Join => {
            header.check_ready()?;
            if other_owner.is_some() || !header.admits_sharers() {
                return Err(Error::coded(ErrorCode::LockBusy, "the image's lock cannot be shared now"));
            }
            (header.lock, header.modified_ms) = (None, call.circumstances().now_ms);
            call.omap_set_one(key(caller), Bytes::new())?;
        }
        SharingChange::Leave => {
            header.lock = other_owner;
            call.omap_remove(vec![key(caller)])?;
        }
        SharingChange::Evict { client, barrier } => {
            header.barrier = header.barrier.max(barrier);
            call.omap_remove(vec![key(client)])?;
        }
    }
    store(call, header)
}
