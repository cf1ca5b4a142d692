//! Notices that the source or the destination of a stream has returned to an earlier state (decision 0710).
//!
//! While it sends versions, the source keeps replacing a random token that both sides store. A side that has returned
//! has an older token than the other.
//!
//! ```text
//! replication.STREAM  c          Continuity         at the source
//! replication         c BUCKET   [(source, token)]  at the destination, the most recent source first
//! ```

use client::{
    Error, Result,
    classes::s3_index::{Tag, encode},
};
use serde::{Deserialize, Serialize};
use types::ClusterId;

use super::{
    Configuration,
    backlog::{Backlogs, CONFLICTS_MAX, Stream, one},
    short_hash,
};
use crate::{
    pools::provide_object,
    table::{Change, apply_to},
};

const KEY: &[u8] = b"c";
/// The sources of one destination bucket. A further one makes the least recent one count as diverged.
const SOURCES_MAX: usize = 1024;

/// What a source knows about its destination's token.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Continuity {
    /// Of the configuration to which the other fields apply. A later resync makes the sides equal again.
    pub resync_ms: u64,
    pub confirmed: Option<u64>,
    /// A token that the destination may have received.
    pub offered: Option<u64>,
    pub has_diverged: bool,
}

/// Replaces the token of one source at the destination. It may be repeated.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Succession {
    /// A hash of the source's cluster and bucket.
    pub source: u64,
    /// `None` replaces any token.
    pub old: Option<u64>,
    pub new: u64,
}

impl Continuity {
    /// What applies under these rules.
    #[must_use]
    pub fn under(self, rules: &Configuration) -> Self {
        if rules.resync_ms > self.resync_ms { Self { resync_ms: rules.resync_ms, ..Self::default() } } else { self }
    }
}

impl Succession {
    pub fn new(cluster: ClusterId, stream: &Stream, old: Option<u64>, new: u64) -> Self {
        Self { source: short_hash(&format!("{cluster} {} {}", stream.bucket_id, stream.destination)), old, new }
    }
}

impl Backlogs {
    pub async fn continuity(&self, stream: &Stream) -> Result<Option<Continuity>> {
        one(self.backlog(stream), KEY.to_vec()).await
    }

    /// Returns `false` if the stored value is not `old`.
    pub async fn swap_continuity(&self, stream: &Stream, old: Option<Continuity>, new: Continuity) -> Result<bool> {
        let change = Change::default().if_equal(KEY, old.as_ref().map(encode)).set([(KEY.to_vec(), encode(&new))]);
        if old.is_none() {
            provide_object(&self.backlog(stream)).await?;
        }
        apply_to(&self.backlog(stream), &change.use_reserve()).await
    }

    /// At the destination. Returns `false`, and changes nothing, if the bucket has neither of the two tokens.
    pub async fn succeed(&self, bucket: Tag, Succession { source, old, new }: Succession) -> Result<bool> {
        let key = [KEY, &bucket.to_bytes()[..]].concat();
        for _ in 0..CONFLICTS_MAX {
            let stored: Option<Vec<(u64, u64)>> = one(self.streams(), key.clone()).await?;
            let tokens = || stored.iter().flatten().copied();
            let own = tokens().find(|(other, _)| *other == source).map(|(_, token)| token);
            if own == Some(new) || (old.is_some() && own != old) {
                return Ok(own == Some(new));
            }
            if stored.is_none() {
                provide_object(&self.streams()).await?;
            }
            let others = tokens().filter(|(other, _)| *other != source).take(SOURCES_MAX - 1);
            let value = encode(&Vec::from_iter([(source, new)].into_iter().chain(others)));
            let change = Change::default().if_equal(key.clone(), stored.as_ref().map(encode));
            if apply_to(&self.streams(), &change.set([(key.clone(), value)]).use_reserve()).await? {
                return Ok(true);
            }
        }
        Err(Error::retry("the replication tokens of the bucket are being changed concurrently"))
    }
}
