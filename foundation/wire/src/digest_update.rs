//! The manager's statistics as a stream of changes (decision 0761). A digest's rows are in the order of their keys.

use types::{BootNonce, Epoch, OsdId, PgId};

use crate::ClusterDigest;

/// PG rows in one update, which then has a few megabytes.
const ROWS_MAX: usize = 20_000;

/// Which placement a digest describes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct DigestScope {
    /// Each PG's report is from the interval that the PG has in this epoch, unless the PG is stale or outdated.
    pub epoch: Epoch,
    /// The PGs whose primary has not reported yet on the present interval, in ascending order. Each has a row.
    pub outdated_pgs: Vec<PgId>,
}

/// The difference between two digests of one manager process, or a part of it.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct DigestUpdate {
    /// The manager's process.
    pub nonce: BootNonce,
    /// Grows by one with each update of that process.
    pub sequence: u64,
    /// Whether the update starts from an empty digest, and not from the previous update.
    pub is_first: bool,
    /// All sums, and the rows of `osds` and `pgs_not_clean` that are new or have changed.
    pub digest: ClusterDigest,
    /// OSDs that no longer have a row, in ascending order.
    pub removed_osds: Vec<OsdId>,
    /// PGs that no longer have a row, in ascending order.
    pub removed_pgs: Vec<PgId>,
    /// `None` if more rows follow. The digest must not be used before it has them all.
    pub scope: Option<DigestScope>,
}

/// The rows that are new or have changed, and the keys of the rows that are gone.
fn difference<T: Clone + PartialEq, K: Ord>(old: &[T], new: &[T], key: fn(&T) -> K) -> (Vec<T>, Vec<K>) {
    let find = |rows: &[T], row: &T| rows.binary_search_by_key(&key(row), key).ok();
    let changed = new.iter().filter(|row| find(old, row).is_none_or(|index| old[index] != **row));
    (changed.cloned().collect(), old.iter().filter(|row| find(new, row).is_none()).map(key).collect())
}

/// The inverse of [`difference`].
fn merge<T, K: Ord>(changed: &mut Vec<T>, old: Vec<T>, removed: &[K], key: fn(&T) -> K) {
    changed.extend(old.into_iter().filter(|row| removed.binary_search(&key(row)).is_err()));
    // The sort is stable, so the changed row of a key comes first and stays.
    changed.sort_by_key(key);
    changed.dedup_by_key(|row| key(row));
}

impl DigestUpdate {
    /// The updates that lead from `old` to `new`. Their numbers follow `sequence`. There is at least one.
    pub fn between(
        old: Option<&ClusterDigest>,
        (new, scope): (&ClusterDigest, DigestScope),
        (nonce, sequence): (BootNonce, u64),
    ) -> Vec<Self> {
        let (empty, mut sums) = (ClusterDigest::default(), new.clone());
        (sums.osds, sums.pgs_not_clean) = Default::default();
        let base = old.unwrap_or(&empty);
        let (osds, removed_osds) = difference(&base.osds, &new.osds, |row| row.osd);
        let (pgs, removed_pgs) = difference(&base.pgs_not_clean, &new.pgs_not_clean, |row| row.pg);
        let (count, mut pgs) = (pgs.len().div_ceil(ROWS_MAX).max(1), pgs.into_iter());
        let part = |index: usize| Self {
            nonce,
            sequence: sequence + 1 + index as u64,
            is_first: old.is_none() && index == 0,
            digest: ClusterDigest { pgs_not_clean: pgs.by_ref().take(ROWS_MAX).collect(), ..sums.clone() },
            removed_osds: Vec::new(),
            removed_pgs: Vec::new(),
            scope: None,
        };
        let mut updates: Vec<Self> = (0..count).map(part).collect();
        let last = &mut updates[count - 1];
        (last.digest.osds, last.removed_osds, last.removed_pgs) = (osds, removed_osds, removed_pgs);
        last.scope = Some(scope);
        updates
    }

    /// The digest after this update.
    pub fn apply(self, old: ClusterDigest) -> ClusterDigest {
        let (old, mut new) = (if self.is_first { ClusterDigest::default() } else { old }, self.digest);
        merge(&mut new.osds, old.osds, &self.removed_osds, |row| row.osd);
        merge(&mut new.pgs_not_clean, old.pgs_not_clean, &self.removed_pgs, |row| row.pg);
        new
    }
}
