//! Snapshots of a pool: what all its objects were when one was made.
//!
//! A pool has snapshots of one of two kinds, and the first one decides. Named ones are made by operators, of the whole pool;
//! every write preserves them, whoever writes. Self-managed ones are numbers that writers hand out among themselves, as
//! block devices do for their images: a write preserves those that its context names, and no others.
//!
//! Owns: asking the monitors, and that an operation that names a snapshot leaves with a map that has it. Does not know: how
//! placement groups keep what was.

use map::{ClusterMap, PoolFlags};
use replies::pool::SnapshotChange;
use types::{Epoch, Error, Result, SnapshotId, limits};
use wire::{CloneRecord, SubOp, SubOpResult};

use crate::{CommandArguments, Object, Pool, object::unexpected};

/// A named snapshot of a pool.
///
/// ```
/// # testing::run(async |pool| {
/// let monday = pool.snapshots().create("monday").await?;
/// assert_eq!(pool.snapshots().find("monday").await?, monday);
/// # Ok(())
/// # });
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Snapshot {
    /// The snapshot ID, greater than that of every earlier snapshot of the pool.
    pub id: SnapshotId,
    /// The snapshot's name.
    pub name: String,
}

/// The snapshots that a write must preserve in a pool with self-managed snapshots. The context also records the highest
/// snapshot ID ever added, even after that snapshot is removed.
///
/// ```
/// use client::{SnapshotContext, SnapshotId};
///
/// let mut context = SnapshotContext::default();
/// context.add(SnapshotId(3))?;
/// context.add(SnapshotId(7))?;
/// context.remove(SnapshotId(7));
/// assert_eq!(context.snapshots(), [SnapshotId(3)]);
/// assert_eq!(context.newest(), SnapshotId(7));
/// # Ok::<(), client::Error>(())
/// ```
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SnapshotContext(wire::SnapshotContext);

impl SnapshotContext {
    /// Restores a context from the highest snapshot ID and the existing snapshots, in any order.
    ///
    /// # Errors
    /// `Invalid` if an ID is zero, is repeated or exceeds `newest`, or if there are more than 4,096 snapshots.
    pub fn new(newest: SnapshotId, snapshots: impl IntoIterator<Item = SnapshotId>) -> Result<Self> {
        let mut snapshots: Vec<SnapshotId> = snapshots.into_iter().collect();
        snapshots.sort_unstable_by(|one, other| other.cmp(one));
        let is_distinct = snapshots.is_sorted_by(|newer, older| newer > older);
        let is_within = snapshots.first().is_none_or(|first| *first <= newest) && newest < SnapshotId::HEAD;
        if !is_distinct || !is_within || snapshots.last() == Some(&SnapshotId(0)) {
            return Err(Error::invalid(
                "invalid snapshot context: expected distinct snapshot IDs between 1 and the newest ID",
            ));
        }
        check_count(snapshots.len())?;
        Ok(Self(wire::SnapshotContext { sequence: newest.0, snapshots }))
    }

    /// Adds a new snapshot to the context.
    ///
    /// # Errors
    /// `Invalid` unless the snapshot is newer than all earlier ones, or if the context already holds 4,096 snapshots.
    pub fn add(&mut self, snapshot: SnapshotId) -> Result<()> {
        if snapshot.0 <= self.0.sequence || snapshot >= SnapshotId::HEAD {
            return Err(Error::invalid(format!(
                "invalid snapshot {snapshot}: expected an ID above {}, the newest in the snapshot context",
                self.0.sequence
            )));
        }
        check_count(self.0.snapshots.len() + 1)?;
        self.0.sequence = snapshot.0;
        self.0.snapshots.insert(0, snapshot);
        Ok(())
    }

    /// Removes a snapshot from the context. [`newest`](Self::newest) does not change.
    pub fn remove(&mut self, snapshot: SnapshotId) {
        self.0.snapshots.retain(|kept| *kept != snapshot);
    }

    /// The highest snapshot ID ever added, or zero if there was none.
    pub fn newest(&self) -> SnapshotId {
        SnapshotId(self.0.sequence)
    }

    /// The snapshots in the context, newest first.
    pub fn snapshots(&self) -> &[SnapshotId] {
        &self.0.snapshots
    }

    pub(crate) fn to_wire(&self) -> wire::SnapshotContext {
        self.0.clone()
    }
}

fn check_count(count: usize) -> Result<()> {
    if count > limits::SNAPSHOTS_IN_CONTEXT_MAX {
        return Err(Error::invalid(format!(
            "invalid snapshot context: expected at most {} snapshots, got {count}",
            limits::SNAPSHOTS_IN_CONTEXT_MAX
        )));
    }
    Ok(())
}

/// The named snapshots of a pool.
///
/// ```
/// # testing::run(async |pool| {
/// let snapshots = pool.snapshots();
/// snapshots.create("monday").await?;
/// snapshots.create("tuesday").await?;
/// snapshots.remove("monday").await?;
/// assert_eq!(snapshots.list().await?[0].name, "tuesday");
/// # Ok(())
/// # });
/// ```
#[derive(Debug, Clone)]
pub struct PoolSnapshots {
    pool: Pool,
}

impl PoolSnapshots {
    /// Lists the snapshots in the latest cluster map, oldest first.
    pub async fn list(&self) -> Result<Vec<Snapshot>> {
        let map = self.pool.cluster().refresh_map().await?;
        let snapshots = self.pool.in_map(map.map())?.snapshots.iter();
        Ok(snapshots.map(|(id, name)| Snapshot { id: SnapshotId(*id), name: name.clone() }).collect())
    }

    /// Looks up a snapshot by name. Fails with `NotFound` if there is none.
    pub async fn find(&self, name: &str) -> Result<Snapshot> {
        let found = self.list().await?.into_iter().find(|snapshot| snapshot.name == name);
        found.ok_or_else(|| Error::not_found(format!("pool `{}` has no snapshot `{name}`", self.pool.name())))
    }

    /// Creates a snapshot of the whole pool. Later writes by this client do not change the snapshot. Concurrent writes
    /// by other clients may or may not be included.
    ///
    /// # Errors
    /// `Exists` if the name is in use; `Invalid` in a pool with self-managed snapshots.
    pub async fn create(&self, name: &str) -> Result<Snapshot> {
        let id = self.pool.change_snapshots("osd pool mksnap", Some(("snap", name.to_owned()))).await?;
        Ok(Snapshot { id, name: name.to_owned() })
    }

    /// Removes a snapshot. Its space is reclaimed in the background.
    ///
    /// # Errors
    /// `NotFound` if there is no snapshot with this name.
    pub async fn remove(&self, name: &str) -> Result<()> {
        self.pool.change_snapshots("osd pool rmsnap", Some(("snap", name.to_owned()))).await.map(drop)
    }
}

/// The self-managed snapshots of a pool, which writers track in a [`SnapshotContext`].
///
/// ```
/// # testing::run(async |pool| {
/// let snapshots = pool.self_managed_snapshots();
/// let first = snapshots.create().await?;
/// assert!(snapshots.create().await? > first);
/// snapshots.remove(first).await?;
/// # Ok(())
/// # });
/// ```
#[derive(Debug, Clone)]
pub struct SelfManagedSnapshots {
    pool: Pool,
}

impl SelfManagedSnapshots {
    /// Allocates a snapshot ID. The ID alone preserves nothing: every writer of the affected objects must add it to its
    /// snapshot context.
    ///
    /// # Errors
    /// `Invalid` in a pool with named snapshots.
    pub async fn create(&self) -> Result<SnapshotId> {
        self.pool.change_snapshots("osd pool self-managed-snap create", None).await
    }

    /// Removes a snapshot. Removing it again succeeds. Its space is reclaimed in the background, even if a context
    /// still lists it.
    ///
    /// # Errors
    /// `NotFound` if the ID was never allocated.
    pub async fn remove(&self, snapshot: SnapshotId) -> Result<()> {
        let argument = Some(("snapid", snapshot.to_string()));
        self.pool.change_snapshots("osd pool self-managed-snap rm", argument).await.map(drop)
    }
}

impl Pool {
    /// The pool's named snapshots.
    ///
    /// ```
    /// # testing::run(async |pool| {
    /// let note = pool.object("note");
    /// note.write_full("first").await?;
    /// let monday = pool.snapshots().create("monday").await?;
    /// note.write_full("second").await?;
    /// assert_eq!(note.at(monday.id).read_all().await?, "first");
    /// note.rollback(monday.id).await?;
    /// assert_eq!(note.read_all().await?, "first");
    /// pool.snapshots().remove("monday").await?;
    /// # Ok(())
    /// # });
    /// ```
    pub fn snapshots(&self) -> PoolSnapshots {
        PoolSnapshots { pool: self.clone() }
    }

    /// The pool's self-managed snapshots.
    ///
    /// ```
    /// # testing::run(async |pool| {
    /// use client::SnapshotContext;
    ///
    /// let disk = pool.object("disk");
    /// disk.write_full("first").await?;
    /// let snapshot = pool.self_managed_snapshots().create().await?;
    /// let mut context = SnapshotContext::default();
    /// context.add(snapshot)?;
    /// pool.with_snapshot_context(&context).object("disk").write_full("second").await?;
    /// assert_eq!(disk.at(snapshot).read_all().await?, "first");
    /// # Ok(())
    /// # });
    /// ```
    pub fn self_managed_snapshots(&self) -> SelfManagedSnapshots {
        SelfManagedSnapshots { pool: self.clone() }
    }

    /// Asks for a change, and waits for the map that shows it: what this client sends from now on goes to nobody who has an
    /// older one.
    async fn change_snapshots(&self, prefix: &str, argument: Option<(&str, String)>) -> Result<SnapshotId> {
        let name = self.in_map(self.map().map())?.name.clone();
        let mut arguments = CommandArguments::from([("pool".to_owned(), name)]);
        arguments.extend(argument.map(|(name, value)| (name.to_owned(), value)));
        let changed: SnapshotChange = self.cluster().command_as(prefix, arguments).await?;
        self.cluster().reach_epoch(Epoch(changed.epoch)).await?;
        Ok(SnapshotId(changed.snapid))
    }

    /// The pool as a map has it, whatever it is called there.
    pub(crate) fn in_map<'m>(&self, map: &'m ClusterMap) -> Result<&'m map::Pool> {
        let pool = map.pools.get(&self.id()).map(AsRef::as_ref);
        pool.ok_or_else(|| Error::coded(types::ErrorCode::NoPool, format!("pool `{}` no longer exists", self.name())))
    }

    /// Makes sure that this client's map has the snapshot: an OSD that the operation reaches then has it too.
    ///
    /// # Errors
    /// `NotFound` if the ID was never allocated.
    pub(crate) async fn know_snapshot(&self, snapshot: SnapshotId) -> Result<()> {
        let is_given = |map: &ClusterMap| self.in_map(map).map(|pool| snapshot.0 <= pool.snapshot_sequence);
        let fetch = || self.cluster().map_with(|map| is_given(map.map()).unwrap_or(true));
        // In a box, since it is rare: every operation's future would have room for it, and futures are moved.
        if is_given(self.map().map())? || is_given(Box::pin(fetch()).await?.map())? {
            return Ok(());
        }
        Err(Error::coded(
            types::ErrorCode::NoSnapshot,
            format!("pool `{}` never had a snapshot {snapshot}", self.name()),
        ))
    }

    /// The same for all snapshots of a write's context, in a pool where contexts count.
    pub(crate) async fn know_context(&self, context: &wire::SnapshotContext) -> Result<()> {
        if context.sequence == 0 {
            return Ok(());
        }
        self.know_snapshot(SnapshotId(context.sequence)).await?;
        if self.in_map(self.map().map())?.flags.contains(PoolFlags::POOL_SNAPSHOTS) {
            return Err(Error::invalid(format!(
                "cannot use a snapshot context in pool `{}`: the pool has named snapshots, which every write \
                     preserves",
                self.name()
            )));
        }
        Ok(())
    }
}

impl Object {
    /// Returns a read-only handle to the object as it was at a snapshot. Writes fail with `Invalid`. Reads fail with
    /// `NotFound` if the object did not exist then or the snapshot was removed.
    #[must_use]
    pub fn at(&self, snapshot: SnapshotId) -> Self {
        self.pool().at(snapshot).object_named(self.name().clone())
    }

    /// Rolls the object's data, xattrs and omap back to a snapshot, or removes the object if it did not exist then.
    /// Like any write, this preserves the current state for newer snapshots.
    pub async fn rollback(&self, snapshot: SnapshotId) -> Result<()> {
        self.run_one(SubOp::Rollback(snapshot)).await.map(drop)
    }

    /// Lists the object's clones, oldest first, followed by the live object if it exists. Fails with `NotFound` if
    /// there is neither.
    pub async fn clones(&self) -> Result<Vec<CloneRecord>> {
        let (mut records, mut after) = (Vec::new(), SnapshotId(0));
        loop {
            match self.run_one(SubOp::ListSnapshots { after }).await? {
                SubOpResult::Snapshots { clones, next, .. } => {
                    records.extend(clones);
                    match next {
                        Some(next) => after = next,
                        None => return Ok(records),
                    }
                }
                _ => return Err(unexpected(self.name())),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use types::ErrorKind;

    use super::*;

    fn refused(outcome: Result<SnapshotContext>) -> bool {
        outcome.is_err_and(|error| error.kind == ErrorKind::Invalid)
    }

    #[test]
    fn contexts_are_ordered_and_bounded() {
        let ids = |ids: &[u64]| ids.iter().copied().map(SnapshotId).collect::<Vec<_>>();
        let context = SnapshotContext::new(SnapshotId(9), ids(&[2, 7, 5])).expect("is in order");
        assert_eq!(context.snapshots(), ids(&[7, 5, 2]));
        assert_eq!(context.to_wire().sequence, 9);
        for wrong in [&[10_u64][..], &[2, 2], &[0]] {
            assert!(refused(SnapshotContext::new(SnapshotId(9), ids(wrong))), "{wrong:?}");
        }
        assert!(refused(SnapshotContext::new(SnapshotId::HEAD, [])));
        let many = limits::SNAPSHOTS_IN_CONTEXT_MAX as u64;
        let mut full = SnapshotContext::new(SnapshotId(many), (1..=many).map(SnapshotId)).expect("just within");
        assert!(refused(SnapshotContext::new(SnapshotId(many + 1), (1..=many + 1).map(SnapshotId))));
        assert!(full.add(SnapshotId(many + 1)).is_err(), "one too many");
        full.remove(SnapshotId(1));
        full.add(SnapshotId(many + 1)).expect("there is a place again");
    }

    #[test]
    fn a_contexts_newest_number_never_goes_back() {
        let mut context = SnapshotContext::default();
        context.add(SnapshotId(4)).expect("newer");
        context.remove(SnapshotId(4));
        assert_eq!((context.newest(), context.snapshots()), (SnapshotId(4), &[][..]));
        assert!(context.add(SnapshotId(4)).is_err(), "what was removed does not come back");
        assert!(context.add(SnapshotId(3)).is_err());
        assert!(context.add(SnapshotId::HEAD).is_err());
    }
}
