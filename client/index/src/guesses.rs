//! Updates that guess an entry instead of reading it (decision 0825).
//!
//! A leaf may refuse such an update without a commit, from a state that is outdated or never becomes durable. A refusal
//! therefore proves only that the update had no effect. In particular, its links to other leaves are not followed.

use bytes::Bytes;
use client::classes::index::{Attachment, GuessedWrite, Reply, Update, encode};
use types::{ErrorCode, Result};

use crate::{ExtendedIndex, FullLeaf, Transport, Updated, objects::unless_missing};

pub(crate) const GUESS_METHOD: &str = "guessed_write";

/// The result of [`ExtendedIndex::submit_guess`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Guessed {
    /// A conflict does not prove that an expectation was wrong at any time.
    pub updated: Updated,
    /// The leaf that the caller should split.
    pub full: Option<FullLeaf>,
    /// After a conflict, possibly a better guess: the key and the value of the range's first entry, or that the range
    /// is empty. It is no result of a read.
    pub correction: Option<Option<(Vec<u8>, Vec<u8>)>>,
}

impl Guessed {
    fn of((updated, full): (Updated, Option<FullLeaf>)) -> Self {
        Self { updated, full, correction: None }
    }
}

impl<T: Transport> ExtendedIndex<T> {
    /// Acts as [`Self::submit`] for an update whose first expectation is a guess. With OSDs of release 7, a wrong guess
    /// takes as long as a read. An update with a token gains nothing, because its retry must be recognized.
    pub async fn submit_guess(&self, update: Update, attachment: Option<(Vec<u8>, Bytes)>) -> Result<Guessed> {
        if update.batch.token.is_some() {
            return self.submit(update, attachment).await.map(Guessed::of);
        }
        let (lowest, highest) = update.batch.check().map(|(lowest, highest)| (lowest.to_vec(), highest.to_vec()))?;
        let use_reserve = update.batch.is_deletion() && attachment.iter().all(|(_, bytes)| bytes.is_empty());
        let attached = attachment.clone().map(|(key, bytes)| (key, Attachment(bytes)));
        let input = encode(&GuessedWrite::Update(update.clone(), attached));
        let mut leaf = self.leaf_of(&lowest).await?;
        for is_route_fresh in [false, true] {
            self.reads.close(leaf);
            let reply = self.objects.call(self.objects.leaf_name(leaf), GUESS_METHOD, input.clone(), use_reserve).await;
            match unless_missing(reply) {
                Ok(Some(Reply::Applied(advice))) => {
                    let full = self.follow_unless_full(advice, leaf, highest).await;
                    return Ok(Guessed::of((Updated::Applied(leaf), full)));
                }
                Ok(Some(Reply::Entries { mut entries, .. })) => {
                    return Ok(Guessed { updated: Updated::Conflict, full: None, correction: Some(entries.pop()) });
                }
                Ok(Some(Reply::ConditionFailed(_))) => return Ok(Guessed::of((Updated::Conflict, None))),
                Ok(None | Some(Reply::Moved(_))) if !is_route_fresh => leaf = self.look_up(&lowest).await?.leaf,
                Err(error) if error.code() != Some(ErrorCode::Unsupported) => return Err(error),
                // The leaf is sealed, is being split or removed, or is on an OSD that lacks the method.
                _ => break,
            }
        }
        self.submit(update, attachment).await.map(Guessed::of)
    }
}
