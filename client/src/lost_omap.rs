//! Objects that have lost omap entries in the salvage of their only replica (decision 0720).

use std::collections::BTreeMap;

use bytes::Bytes;
use types::{Error, ErrorCode, ErrorKind, Result};
use wire::SubOpResult;

use crate::{Object, OpBuilder};

/// The xattr that marks an object with lost omap entries. Reads of its omap and class methods fail with `Damaged`,
/// unless the operation reads or removes this xattr.
pub const LOST_OMAP_XATTR: &str = wire::LOST_OMAP_XATTR;

const PAGE_KEYS: u32 = 1000;

impl Object {
    /// Whether the object exists, and has the mark [`LOST_OMAP_XATTR`].
    pub async fn has_lost_omap(&self) -> Result<bool> {
        match self.operate(OpBuilder::new().get_xattr(LOST_OMAP_XATTR)).await {
            Ok(_) => Ok(true),
            Err(failure) if failure.error.code() == Some(ErrorCode::NoAttribute) => Ok(false),
            Err(failure) if failure.error.kind == ErrorKind::NotFound && failure.step.is_some() => Ok(false),
            Err(failure) => Err(failure.error),
        }
    }

    /// The omap entries that are left. Fails unless the object has the mark [`LOST_OMAP_XATTR`].
    pub async fn remaining_omap(&self) -> Result<BTreeMap<Vec<u8>, Bytes>> {
        let mut entries = BTreeMap::<Vec<u8>, Bytes>::new();
        loop {
            let after = entries.keys().next_back().cloned().unwrap_or_default();
            let read = OpBuilder::new().get_xattr(LOST_OMAP_XATTR).omap_get(after, [], PAGE_KEYS);
            let Some(SubOpResult::Omap(page)) = self.operate(read).await?.results.pop() else {
                return Err(Error::internal(format!("the OSD returned no omap of `{}`", self.name())));
            };
            entries.extend(page.entries);
            if !page.more {
                return Ok(entries);
            }
        }
    }

    /// Removes the mark [`LOST_OMAP_XATTR`], so that the lost entries read as absent. Works on a full cluster.
    pub async fn accept_lost_omap(&self) -> Result<()> {
        Ok(self.operate(OpBuilder::new().remove_xattr(LOST_OMAP_XATTR).use_reserve().full_try()).await.map(drop)?)
    }
}
