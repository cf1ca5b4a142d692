//! Structural changes: splits, removal of empty leaves, cleanup and destruction.
//!
//! A leaf's header says which step is next, and every step checks that it still applies. So any number of clients can
//! drive the same change, and any of them can stop at any point. To avoid repeated work, the tasks of a handle share
//! one change per leaf, and a handle joins the copy of another client only after it has stalled (decision 0600).

use std::time::Duration;

use client::classes::index::{
    Inventory, Leaf, LeafId, LeafRead, LeafWrite, Reply, RootRead, RootWrite, Spare, Split, State,
};
use types::{Backoff, Error, Result};

use crate::{
    Transport,
    objects::{Objects, unexpected_reply, unless_missing},
};

/// Rounds after which a loop that other clients keep invalidating gives up.
pub(crate) const ATTEMPTS_MAX: usize = 4096;
/// The pauses between reads of the progress of another client's copy.
const POLLING: Backoff = Backoff::new(Duration::from_millis(5), Duration::from_millis(200));
/// Reads without progress after which a copy has stalled. Their pauses take 2.1 s. The reads queue at the OSD with the
/// steps of the copy, so a busy OSD extends that time.
const STALL_READS: u32 = 15;

pub(crate) fn contended(name: &str) -> Error {
    Error::retry(format!("index `{name}`: the operation did not finish in {ATTEMPTS_MAX} attempts"))
}

/// Whether the leaf has a pending change, or can be removed.
fn is_unsettled(header: &Leaf) -> bool {
    header.state != State::Live || (header.usage.keys == 0 && header.high.is_some())
}

impl<T: Transport> Objects<T> {
    /// Splits the leaf that a write of `key` has filled, or waits for this handle's running change of the leaf.
    pub async fn split(&self, leaf: LeafId, key: &[u8]) -> Result<()> {
        self.changes.run(leaf, self.settle_and_split(leaf, key, Some(key))).await.map(drop)
    }

    /// Returns when a write of `key` that the leaf has blocked is worth another attempt.
    pub async fn make_room(&self, leaf: LeafId, key: &[u8]) -> Result<()> {
        self.changes.run(leaf, self.settle_and_split(leaf, key, None)).await.map(drop)
    }

    /// Returns when a write that needs the end of the leaf's pending change is worth another attempt.
    pub async fn finish_change(&self, leaf: LeafId) -> Result<()> {
        self.changes.run(leaf, async { self.settle(leaf, None).await.map(drop) }).await.map(drop)
    }

    /// Finishes the leaf's pending change, and then splits the leaf if it is at a limit and still owns `key`.
    async fn settle_and_split(&self, leaf: LeafId, key: &[u8], hint: Option<&[u8]>) -> Result<()> {
        let Some(Leaf { settings, usage, epoch, high, .. }) = self.settle(leaf, None).await? else { return Ok(()) };
        // Another split has moved the key. After ascending writes it leaves this leaf full, on purpose.
        let has_moved = high.is_some_and(|high| key >= high.as_slice());
        if has_moved || !usage.reaches(&settings, 1) {
            return Ok(());
        }
        let Reply::Allocated(target) = self.write_root(RootWrite::Allocate { source: leaf, epoch }).await? else {
            return Err(unexpected_reply());
        };
        // Only this client creates the target, and before any other client can learn of the split.
        self.write_leaf(target, &LeafWrite::Create { settings, source: Some(leaf) }).await?;
        let begin = LeafWrite::Begin { target, epoch, hint: hint.map(<[u8]>::to_vec) };
        match self.write_leaf(leaf, &begin).await? {
            Some(Reply::Done) => self.settle(leaf, Some(target)).await.map(drop),
            // A retry is refused for the effect of its own first attempt, if the OSD has dropped that result.
            _ if self.is_splitting_into(leaf, target).await? => self.settle(leaf, Some(target)).await.map(drop),
            _ => self.discard(target).await,
        }
    }

    /// Drives the leaf's pending change to its end. Returns the live leaf's header, or `None` if the leaf is gone.
    /// `own` is the target of the split that this task has begun.
    async fn settle(&self, leaf: LeafId, mut own: Option<LeafId>) -> Result<Option<Leaf>> {
        for _ in 0..ATTEMPTS_MAX {
            let Some(header) = self.stat(leaf).await? else { return Ok(None) };
            match (&header.state, &header.high) {
                (State::Live, _) => return Ok(Some(header)),
                // The callers reach a hidden leaf only by a route, so only the activation is outstanding.
                (State::Hidden(_), _) => drop(self.write_leaf(leaf, &LeafWrite::Activate).await?),
                (State::Copying(split), _) => {
                    if own == Some(split.target) || self.stalls(leaf, split.clone()).await? {
                        own = Some(split.target);
                        self.transfer(leaf, split.target).await?;
                    }
                }
                (&State::Linked { right, ref right_high }, Some(at)) => {
                    self.write_root(RootWrite::Publish { right, at: at.clone(), high: right_high.clone() }).await?;
                    self.write_leaf(right, &LeafWrite::Activate).await?;
                    self.write_leaf(leaf, &LeafWrite::Finish(right)).await?;
                }
                (State::Frozen, Some(high)) => {
                    if self.is_extended {
                        self.retire(leaf, high.clone()).await?;
                    } else {
                        self.write_root(RootWrite::Unlink { leaf, high: high.clone() }).await?;
                    }
                    return self.collect(leaf).await.map(|()| None);
                }
                (State::Linked { .. } | State::Frozen, None) => {
                    return Err(Error::damaged(format!("index leaf `{}` has no upper bound", self.leaf_name(leaf))));
                }
            }
        }
        Err(contended(&self.name))
    }

    /// Waits while another client advances a copy. Returns `false` when the copy has ended.
    async fn stalls(&self, leaf: LeafId, mut seen: Split) -> Result<bool> {
        let (mut pauses, mut unchanged) = (POLLING, 0);
        while unchanged < STALL_READS && self.transport.back_off(pauses.next_pause()).await {
            match self.state(leaf).await? {
                Some(State::Copying(split)) if split.target == seen.target => {
                    let has_advanced = split.cursor != seen.cursor || split.rounds != seen.rounds;
                    (seen, unchanged) = (split, if has_advanced { 0 } else { unchanged + 1 });
                }
                _ => return Ok(false),
            }
        }
        Ok(true)
    }

    /// Copies one page of records to the target of a split.
    async fn transfer(&self, leaf: LeafId, target: LeafId) -> Result<()> {
        let Some(Reply::Transfer(transfer)) = self.read_leaf(leaf, &LeafRead::Export(target)).await? else {
            return Ok(());
        };
        let records = transfer.records.iter().map(|(record, _)| record.clone()).collect();
        let acknowledge =
            LeafWrite::Acknowledge { target, version: transfer.version, records, cursor: transfer.cursor.clone() };
        match self.write_leaf(target, &LeafWrite::Import(transfer)).await? {
            Some(Reply::Done) => drop(self.write_leaf(leaf, &acknowledge).await?),
            // After the commit, the target may have been emptied and removed. Before it, the target must exist.
            None if matches!(self.state(leaf).await?, Some(State::Copying(split)) if split.target == target) => {
                return Err(Error::damaged(format!("index leaf `{}` is missing", self.leaf_name(target))));
            }
            _ => {}
        }
        Ok(())
    }

    pub async fn remove_if_empty(&self, leaf: LeafId) -> Result<()> {
        if self.stat(leaf).await?.is_some_and(|header| header.usage.keys == 0 && is_unsettled(&header)) {
            self.tidy(leaf).await?;
        }
        Ok(())
    }

    /// Finishes the leaf's pending change, and then removes the leaf if it is empty.
    async fn tidy(&self, leaf: LeafId) -> Result<()> {
        while !self.changes.run(leaf, self.settle_and_remove(leaf)).await? {}
        Ok(())
    }

    async fn settle_and_remove(&self, leaf: LeafId) -> Result<()> {
        if !self.settle(leaf, None).await?.is_some_and(|header| is_unsettled(&header)) {
            return Ok(());
        }
        loop {
            match self.write_leaf(leaf, &LeafWrite::Freeze).await? {
                Some(Reply::Again) => {}
                Some(Reply::Done) => return self.settle(leaf, None).await.map(drop),
                _ => return Ok(()),
            }
        }
    }

    pub async fn maintain(&self) -> Result<()> {
        let mut next = Some(Vec::new());
        while let Some(after) = next {
            let page = self.inventory(after).await?;
            for leaf in page.garbage {
                self.collect(leaf).await?;
            }
            for leaf in page.routed {
                if self.stat(leaf).await?.is_some_and(|header| is_unsettled(&header)) {
                    self.tidy(leaf).await?;
                }
            }
            for Spare { leaf, source, epoch } in page.spares {
                self.write_leaf(source, &LeafWrite::Fence(epoch)).await?;
                if !self.is_splitting_into(source, leaf).await? {
                    self.discard(leaf).await?;
                }
            }
            next = page.next;
        }
        Ok(())
    }

    pub async fn destroy(&self) -> Result<()> {
        if unless_missing(self.write_root(RootWrite::Close).await)?.is_none() {
            return Ok(());
        }
        let mut next = Some(Vec::new());
        while let Some(after) = next {
            let Some(page) = unless_missing(self.inventory(after).await)? else { return Ok(()) };
            let mut leaves = [page.routed, page.garbage].concat();
            leaves.extend(page.spares.iter().map(|spare| spare.leaf));
            for leaf in leaves {
                self.write_leaf(leaf, &LeafWrite::Remove).await?;
            }
            next = page.next;
        }
        unless_missing(self.write_root(RootWrite::Remove).await).map(drop)
    }

    async fn state(&self, leaf: LeafId) -> Result<Option<State>> {
        Ok(self.stat(leaf).await?.map(|header| header.state))
    }

    async fn is_splitting_into(&self, leaf: LeafId, target: LeafId) -> Result<bool> {
        Ok(match self.state(leaf).await? {
            Some(State::Copying(split)) => split.target == target,
            Some(State::Linked { right, .. }) => right == target,
            _ => false,
        })
    }

    /// Removes a spare leaf whose split can no longer begin. Does nothing if the split has finished.
    async fn discard(&self, leaf: LeafId) -> Result<()> {
        self.write_leaf(leaf, &LeafWrite::Discard).await?;
        self.write_root(RootWrite::ForgetSpare(leaf)).await.map(drop)
    }

    /// Removes a leaf that the root has unlinked.
    async fn collect(&self, leaf: LeafId) -> Result<()> {
        self.write_leaf(leaf, &LeafWrite::Remove).await?;
        self.write_root(RootWrite::ForgetGarbage(leaf)).await.map(drop)
    }

    pub async fn inventory(&self, after: Vec<u8>) -> Result<Inventory> {
        match self.read_root(&RootRead::Inventory { instance: self.instance, after }).await? {
            Reply::Inventory(page) => Ok(page),
            _ => Err(unexpected_reply()),
        }
    }
}
