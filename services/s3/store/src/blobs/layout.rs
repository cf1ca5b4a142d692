//! The objects in which a part is stored.

use client::{Object, Result};

use super::{Blobs, piece, striped};
use crate::objects::Part;

impl Blobs {
    /// The stripe objects of a part. There are none if its data is in the index, or if its pool was deleted.
    pub async fn stripe_objects(&self, part: &Part) -> Result<Vec<Object>> {
        let Some(blob) = striped(part.data) else { return Ok(Vec::new()) };
        let Some(pool) = self.pool(part.placement.pool).await? else { return Ok(Vec::new()) };
        Ok((0..blob.size.div_ceil(blob.piece_bytes.into())).map(|number| piece(&pool, blob.tag, number)).collect())
    }
}
