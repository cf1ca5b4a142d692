//! The requests and replies of the `index` class.

#![allow(missing_docs, reason = "the fields of a variant are described with the variant")]

use serde::{Deserialize, Serialize};
use types::{Error, Result};

use super::format::{
    BATCH_BYTES_MAX, BATCH_ITEMS_MAX, Leaf, LeafId, Root, Route, Settings, Spare, Usage, VALUE_BYTES_MAX, check_key,
    check_size,
};

/// What a batch requires of one key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Condition {
    /// The key does not exist.
    Absent,
    /// The key exists.
    Present,
    /// The key has exactly this value.
    Equals(Vec<u8>),
}

/// Changes that are applied together, and only if all conditions hold.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Batch {
    /// Checked against the state before the batch.
    pub conditions: Vec<(Vec<u8>, Condition)>,
    /// Applied in order. A value of `None` deletes the key.
    pub changes: Vec<(Vec<u8>, Option<Vec<u8>>)>,
    /// Makes a retry of this batch harmless. The token is stored with the batch's lowest key.
    pub token: Option<[u8; 16]>,
    /// The batch is part of a deletion although it stores values, and must work on a full cluster.
    pub use_reserve: bool,
}

impl Batch {
    /// Adds a condition.
    #[must_use]
    pub fn require(mut self, key: impl Into<Vec<u8>>, condition: Condition) -> Self {
        self.conditions.push((key.into(), condition));
        self
    }

    /// Sets a key.
    #[must_use]
    pub fn put(mut self, key: impl Into<Vec<u8>>, value: impl Into<Vec<u8>>) -> Self {
        self.changes.push((key.into(), Some(value.into())));
        self
    }

    /// Deletes a key if it exists.
    #[must_use]
    pub fn delete(mut self, key: impl Into<Vec<u8>>) -> Self {
        self.changes.push((key.into(), None));
        self
    }

    /// Whether the batch may use the deletion reserve: it only deletes, or it asks for the reserve.
    pub fn is_deletion(&self) -> bool {
        self.use_reserve || self.changes.iter().all(|(_, value)| value.is_none())
    }

    /// Checks the batch against the limits, and returns its lowest and its highest key.
    pub fn check(&self) -> Result<(&[u8], &[u8])> {
        check_size("conditions and changes", self.conditions.len() + self.changes.len(), BATCH_ITEMS_MAX)?;
        let compared = self.conditions.iter().map(|(key, condition)| match condition {
            Condition::Equals(value) => (key, value.len()),
            Condition::Absent | Condition::Present => (key, 0),
        });
        let items = compared.chain(self.changes.iter().map(|(key, value)| (key, value.as_ref().map_or(0, Vec::len))));
        let mut bytes = 0;
        for (key, value_bytes) in items.clone() {
            check_key(key)?;
            check_size("value bytes", value_bytes, VALUE_BYTES_MAX)?;
            bytes += key.len() + value_bytes;
        }
        check_size("batch bytes", bytes, BATCH_BYTES_MAX)?;
        let keys = items.map(|(key, _)| key.as_slice());
        keys.clone().min().zip(keys.max()).ok_or_else(|| Error::invalid("invalid batch: expected at least one key"))
    }
}

/// Omap records on their way from a splitting leaf to its target, as they were at one version.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transfer {
    /// The source's version.
    pub version: u64,
    /// The target's upper bound.
    pub high: Option<Vec<u8>>,
    /// The target's size once it has every record of this version.
    pub usage: Usage,
    /// Omap keys with their values; `None` for a deleted record.
    #[serde(with = "super::byte_strings")]
    pub records: Vec<(Vec<u8>, Option<Vec<u8>>)>,
    /// Where the first pass continues after these records; `None` when it is complete.
    pub cursor: Option<Vec<u8>>,
}

/// The input of `leaf_read`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum LeafRead {
    /// Returns the header.
    Stat,
    /// Returns the value of a key.
    Get(Vec<u8>),
    /// Returns up to `limit` entries that begin with `prefix`, starting at `from` inclusive.
    Scan { from: Vec<u8>, prefix: Vec<u8>, limit: u32 },
    /// Returns the next transfer of the split with this target.
    Export(LeafId),
}

/// The input of `leaf_write`. Only `Create` creates an object.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum LeafWrite {
    /// Applies a batch.
    Apply(Batch),
    /// Creates a hidden leaf for a split of `source`, or the first leaf if there is no source.
    Create { settings: Settings, source: Option<LeafId> },
    /// Begins a split into `target` if the leaf is still at `epoch`. `hint` is the key whose write filled the leaf.
    Begin { target: LeafId, epoch: u64, hint: Option<Vec<u8>> },
    /// Ensures that no split begins at this epoch any more.
    Fence(u64),
    /// Stores a transfer in a hidden leaf, unless the leaf has a newer one.
    Import(Transfer),
    /// Records that `target` has stored a transfer, and commits the split if nothing is outstanding.
    Acknowledge { target: LeafId, version: u64, records: Vec<Vec<u8>>, cursor: Option<Vec<u8>> },
    /// Makes a hidden leaf live. The root must list it.
    Activate,
    /// Drops the link to this right neighbour, which must be live.
    Finish(LeafId),
    /// Drops expired tokens of a leaf without entries, and freezes the leaf if no token remains.
    Freeze,
    /// Removes a hidden leaf that has received no import.
    Discard,
    /// Removes the leaf in any state. The root must have unlinked it, or be closed.
    Remove,
}

/// The input of `root_read`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RootRead {
    /// Returns the header.
    Stat,
    /// Returns the route of `key` and some of the following routes.
    Lookup { instance: u64, key: Vec<u8> },
    /// Returns the root's records that follow the omap key `after`.
    Inventory { instance: u64, after: Vec<u8> },
}

/// The input of `root_write`, which pairs it with the instance of the index.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RootWrite {
    /// Creates the root with one route, to the first leaf.
    Create(Settings),
    /// Allocates and records a spare leaf for a split of `source` at `epoch`.
    Allocate { source: LeafId, epoch: u64 },
    /// Routes the keys from `at` to `high` to the spare leaf `right`. Takes effect once.
    Publish { right: LeafId, at: Vec<u8>, high: Option<Vec<u8>> },
    /// Gives the range of a frozen leaf, which ends at `high`, to its right neighbour, and records the leaf as garbage.
    Unlink { leaf: LeafId, high: Vec<u8> },
    /// Drops the record of a spare leaf.
    ForgetSpare(LeafId),
    /// Drops the record of an unlinked leaf.
    ForgetGarbage(LeafId),
    /// Stops all lookups and structural changes.
    Close,
    /// Removes a closed root.
    Remove,
}

/// A page of the root's records.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Inventory {
    /// Leaves that have a route, in key order.
    pub routed: Vec<LeafId>,
    /// Leaves that were allocated for splits.
    pub spares: Vec<Spare>,
    /// Unlinked leaves whose objects may still exist.
    pub garbage: Vec<LeafId>,
    /// The `after` of the next page.
    pub next: Option<Vec<u8>>,
}

/// The structural change that a leaf needs after a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Advice {
    /// The leaf needs nothing.
    None,
    /// The leaf has reached a limit.
    Split,
    /// The leaf has become empty.
    Remove,
}

/// The output of every method. Replies to writes hold no keys, because a writing method returns at most 1 KiB.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reply {
    /// The step is done.
    Done,
    /// The step does not fit the object's state: another client was faster.
    Refused,
    /// The step made progress and must be repeated.
    Again,
    /// The key is above the leaf's range. The right neighbour is named while the root may not list it.
    Moved(Option<LeafId>),
    /// The leaf is frozen. Its range is empty for as long as the root routes to it.
    Frozen,
    /// The batch must wait for a split: of the named leaf, or else of this leaf.
    Blocked(Option<LeafId>),
    /// The batch was applied.
    Applied(Advice),
    /// A batch with this token was applied before.
    Duplicate,
    /// The condition at this position does not hold.
    ConditionFailed(usize),
    /// The batch's highest key is in another leaf than its lowest.
    SpansLeaves,
    /// The value of a key.
    Value(Option<Vec<u8>>),
    /// Entries in key order, whether the leaf may have more that match, and the leaf's upper bound.
    Entries { entries: Vec<(Vec<u8>, Vec<u8>)>, more: bool, high: Option<Vec<u8>> },
    /// A leaf's header.
    Leaf(Leaf),
    /// The next transfer of a split.
    Transfer(Transfer),
    /// The root's header.
    Root(Root),
    /// Consecutive routes.
    Routes(Vec<Route>),
    /// A page of the root's records.
    Inventory(Inventory),
    /// The id of a new spare leaf.
    Allocated(LeafId),
}
