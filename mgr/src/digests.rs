//! Sends the digests to the monitors: as changes from gate 7 on, and otherwise shortened, in the beacon (decision 0761).

use std::sync::Arc;

use types::{BootNonce, Result};
use wire::{ClusterDigest, ControlMessage, DigestScope, DigestUpdate, MessageReply};

use crate::collector::{Figures, is_serving};

/// The unclean PGs that a beacon lists. The others are only counted.
const PGS_LISTED_MAX: usize = 1000;

/// The digest for a beacon.
pub(crate) fn shortened(digest: &ClusterDigest) -> ClusterDigest {
    let mut digest = digest.clone();
    // The commands for a PG that does not serve need its row.
    digest.pgs_not_clean.sort_by_key(|row| is_serving(row.state));
    digest.pgs_not_clean.truncate(PGS_LISTED_MAX);
    digest.pgs_not_clean.sort_by_key(|row| row.pg);
    digest
}

/// The updates of one manager process.
pub(crate) struct Updates {
    nonce: BootNonce,
    sequence: u64,
    /// What the leader has, if its last reply said so.
    accepted: Option<Arc<Figures>>,
}

impl Updates {
    pub fn new(nonce: BootNonce) -> Self {
        Self { nonce, sequence: 0, accepted: None }
    }

    /// Sends what has changed. A leader that lacks the earlier updates, as after an election, gets all rows at once.
    pub async fn send<F: Future<Output = Result<MessageReply>>>(
        &mut self,
        figures: &Arc<Figures>,
        scope: &DigestScope,
        mut call: impl FnMut(ControlMessage) -> F,
    ) -> Result<()> {
        'bases: for base in self.accepted.take().map(Some).into_iter().chain([None]) {
            let (old, new) = (base.as_ref().map(|base| &base.digest), (&figures.digest, scope.clone()));
            for update in DigestUpdate::between(old, new, (self.nonce, self.sequence)) {
                self.sequence = update.sequence;
                if call(ControlMessage::Statistics(Box::new(update))).await? != MessageReply::Done {
                    continue 'bases;
                }
            }
            self.accepted = Some(Arc::clone(figures));
            return Ok(());
        }
        Err(types::Error::retry("the leader of the monitors changed while it received the PG statistics"))
    }
}

#[cfg(test)]
mod tests;
