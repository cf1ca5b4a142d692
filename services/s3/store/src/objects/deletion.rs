//! Deletions of one key or version, and of many with shared index calls.
//!
//! A batch takes no key locks. It reads, decides and writes once, and each deletion that meets a conflict starts over
//! alone. All reads precede all writes, because a read waits for the earlier commits of its leaf.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use client::{ErrorKind, Result, classes::s3_index::KEY_BYTES_MAX};
use futures::{
    StreamExt,
    future::{BoxFuture, join_all},
    stream,
};
use index::{BATCH_ITEMS_MAX, Condition, LeafId, Update, Updated};

use super::{
    Actor, Backend, Conflicts, Deletion, Edit, Indexed, MarkerQuota, Precondition, Scope, Store, Version, VersionId,
    indexed, records,
};
use crate::{StoreResult, admission::Ticket, buckets::Versioning, outbox::Message, replication::state::Origin};

/// Deletions that are read and decided together.
pub const BATCH_DELETIONS: usize = 256;
const CALLS_AT_ONCE: usize = 32;
/// Keys that are more records apart than this, on average, are read one by one.
const DISTANCE_MAX: usize = 8;
/// Bytes of a shared update. With the dirty marks of a split, it still fits the reserve of a full cluster.
const UPDATE_BYTES_MAX: usize = 64 << 10;

/// The removed version or the new delete marker, or `None` if there was nothing to do.
type Outcome = StoreResult<Option<Version>>;

/// The newest versions of one key, each with its stored value.
#[derive(Default)]
struct Scanned {
    versions: Vec<(Version, Vec<u8>)>,
    is_complete: bool,
}

/// The change that a deletion has decided on. The fields are those of [`Edit`].
#[derive(Default)]
struct Plan {
    current: Option<Option<Version>>,
    is_guess: bool,
    old: Option<Version>,
    marker: Option<Version>,
    is_oldest: bool,
    events: Vec<Vec<u8>>,
    changes: Vec<Message>,
}

impl Plan {
    fn edit(&self) -> Edit<'_> {
        Edit {
            current: self.current.as_ref().map(Option::as_ref),
            is_guess: self.is_guess,
            old: self.old.as_ref(),
            new: self.marker.as_ref(),
            is_oldest: self.is_oldest,
            events: self.events.clone(),
            changes: self.changes.clone(),
            ..Edit::default()
        }
    }

    fn into_result(self) -> Option<Version> {
        self.marker.or(self.old)
    }

    /// Conditions on whole records that can replace the edit's expectations, which confine an update to one key. A
    /// version is noncurrent while a newer one exists. `None` if the plan needs a range to stay empty.
    fn conditions(&self, key: &str, scanned: Option<&Scanned>) -> Option<Vec<(Vec<u8>, Condition)>> {
        let scanned = scanned.filter(|_| self.marker.is_none() && !self.is_oldest)?;
        let unchanged = |version: &Version| {
            let (_, value) = scanned.versions.iter().find(|(other, _)| other.guard == version.guard)?;
            Some((records::version_key(key, version.position), Condition::Equals(value.clone())))
        };
        self.old.iter().chain(self.current.iter().flatten()).map(unchanged).collect()
    }
}

/// One index update, and the plans that it carries out, each with its position in the batch.
struct Write {
    update: Update,
    bytes: usize,
    plans: Vec<(usize, Plan)>,
}

impl Write {
    fn new(update: Update, at: usize, plan: Plan) -> Self {
        let compared = update.batch.conditions.iter().map(|(key, condition)| match condition {
            Condition::Equals(value) => key.len() + value.len(),
            Condition::Absent | Condition::Present => key.len(),
        });
        let changed = update.batch.changes.iter().map(|(key, value)| key.len() + value.as_ref().map_or(0, Vec::len));
        let bytes = compared.chain(changed).chain(update.messages.iter().map(Vec::len)).sum();
        Self { update, bytes, plans: vec![(at, plan)] }
    }

    fn has_room_for(&self, other: &Self) -> bool {
        let items = |write: &Self| write.update.batch.conditions.len() + write.update.batch.changes.len();
        items(self) + items(other) <= BATCH_ITEMS_MAX
            && self.update.messages.len() + other.update.messages.len() <= BATCH_ITEMS_MAX
            && self.bytes + other.bytes <= UPDATE_BYTES_MAX
    }

    fn append(&mut self, Self { update, bytes, plans }: Self) {
        self.update.batch.conditions.extend(update.batch.conditions);
        self.update.batch.changes.extend(update.batch.changes);
        self.update.messages.extend(update.messages);
        indexed::add(&mut self.update, 1, update.deltas);
        self.bytes += bytes;
        self.plans.extend(plans);
    }

    /// Returns the outcomes, or none if nothing was changed and each deletion must start over.
    async fn send(self, index: &Indexed, actor: &dyn Actor) -> Vec<(usize, Outcome)> {
        if actor.check_waiting().is_err() {
            return Vec::new();
        }
        match index.0.update(self.update).await {
            Ok(Updated::Applied(_)) => self.plans.into_iter().map(|(at, plan)| (at, Ok(plan.into_result()))).collect(),
            Ok(Updated::Conflict | Updated::Sealed(..)) => Vec::new(),
            // A split has separated the keys, or the bucket is gone. Any other cause recurs, and is reported then.
            Err(error) if matches!(error.kind, ErrorKind::Invalid | ErrorKind::NotFound) => Vec::new(),
            Err(error) => self.plans.into_iter().map(|(at, _)| (at, Err(error.clone().into()))).collect(),
        }
    }
}

/// The positions of the deletions that no earlier one affects. Those of one key must name different versions.
fn independent(deletions: &[(&str, Deletion)]) -> Vec<usize> {
    let (mut ids, mut positions) = (HashMap::<&str, Vec<Option<VersionId>>>::new(), Vec::new());
    for (at, (key, Deletion { id, .. })) in deletions.iter().enumerate() {
        let earlier = ids.entry(key).or_default();
        if key.len() <= KEY_BYTES_MAX && earlier.iter().all(|other| other.is_some() && id.is_some() && other != id) {
            positions.push(at);
        }
        earlier.push(*id);
    }
    positions
}

/// Reads the versions of `keys` in pages of `limit` records, for as long as the keys are close together.
async fn scan<'a>(index: &Indexed, mut keys: BTreeSet<&'a str>, limit: u32) -> Result<HashMap<&'a str, Scanned>> {
    let mut found = HashMap::new();
    while let Some((first, last)) = keys.first().zip(keys.last()) {
        let (from, last, before) = (records::versions_prefix(first), records::versions_prefix(last), keys.len());
        let shared = from.iter().zip(&last).take_while(|(low, high)| low == high).count();
        let page = index.0.scan(&from[..shared], &from, limit).await?;
        while let Some(&key) = keys.first() {
            let (start, end) = (records::versions_prefix(key), records::versions_end(key));
            let skipped = page.entries.partition_point(|(record, _)| *record < start);
            let mut versions = Vec::new();
            for (record, value) in page.entries[skipped..].iter().take_while(|(record, _)| *record < end) {
                versions.push((Version::of_record(record, value)?, value.clone()));
            }
            let is_complete = page.next.as_ref().is_none_or(|next| *next >= end);
            found.insert(key, Scanned { versions, is_complete });
            if !is_complete {
                break;
            }
            keys.pop_first();
        }
        if (before - keys.len()) * DISTANCE_MAX < limit as usize {
            break;
        }
    }
    Ok(found)
}

impl Store {
    /// Deletes a version, or a key as the bucket's versioning prescribes. Returns the removed version or the new delete
    /// marker, or `None` if there was nothing to do.
    pub fn delete<'a>(&'a self, key: &'a str, deletion: &'a Deletion, actor: &'a dyn Actor) -> BoxFuture<'a, Outcome> {
        Box::pin(async move {
            let _exclusive = self.storage.key_locks.lock((self.bucket.id, key.to_owned())).await;
            let mut conflicts = Conflicts::default();
            loop {
                let plan = match Box::pin(self.plan_unread(key, deletion, actor)).await {
                    None => self.plan(key, deletion, actor, None).await?,
                    guessed => guessed,
                };
                let Some(plan) = plan else { return Ok(None) };
                if self.apply(actor, key, plan.edit()).await? {
                    return Ok(plan.into_result());
                } else if plan.is_oldest {
                    return Ok(None);
                }
                conflicts.note().await?;
            }
        })
    }

    /// Returns the outcome of [`Self::delete`] for each deletion. Adjacent keys share their index calls.
    pub fn delete_many<'a>(
        &'a self,
        deletions: &'a [(&'a str, Deletion)],
        actor: &'a dyn Actor,
    ) -> BoxFuture<'a, Vec<Outcome>> {
        Box::pin(async move {
            let (ticket, mut all) = (Ticket::current(), Vec::new());
            for batch in deletions.chunks(BATCH_DELETIONS) {
                let mut outcomes = BTreeMap::new();
                if let Backend::Indexed(index) = self.backend()
                    && batch.len() > 1
                {
                    match self.delete_together(&index, batch, actor).await {
                        Ok(finished) => outcomes = finished,
                        // The keys that the error concerns report it below.
                        Err(error) => tracing::debug!(%error, "cannot prepare a batch of deletions"),
                    }
                }
                let left: Vec<usize> = (0..batch.len()).filter(|at| !outcomes.contains_key(at)).collect();
                for positions in left.chunks(CALLS_AT_ONCE) {
                    let mut steps = Vec::new();
                    for &at in positions {
                        steps.push(ticket.run_step(self.delete(batch[at].0, &batch[at].1, actor)));
                    }
                    let finished = join_all(steps).await;
                    outcomes.extend(positions.iter().copied().zip(finished));
                }
                all.extend(outcomes.into_values());
            }
            all
        })
    }

    /// Returns the outcomes of the deletions that one attempt finishes, by position. An error precedes all writes.
    async fn delete_together(
        &self,
        index: &Indexed,
        batch: &[(&str, Deletion)],
        actor: &dyn Actor,
    ) -> Result<BTreeMap<usize, Outcome>> {
        let (ticket, positions) = (Ticket::current(), independent(batch));
        let keys = positions.iter().map(|at| batch[*at].0).collect();
        // One more record shows that the last key has no further version.
        let limit = u32::try_from(batch.len() + 1).unwrap_or(u32::MAX);
        let scanned = ticket.run_step(scan(index, keys, limit)).await?;
        let mut steps: Vec<BoxFuture<'_, _>> = Vec::new();
        for &at in &positions {
            let (key, deletion) = &batch[at];
            steps.push(Box::pin(ticket.run_step(self.plan(key, deletion, actor, scanned.get(key)))));
        }
        let plans = run_all(steps).await;

        let (mut outcomes, mut writes) = (BTreeMap::new(), Vec::new());
        let mut shared = BTreeMap::<LeafId, Write>::new();
        for (at, planned) in positions.into_iter().zip(plans) {
            let Ok(Some(plan)) = planned else {
                outcomes.insert(at, planned.map(|_| None));
                continue;
            };
            let (key, edit) = (batch[at].0, plan.edit());
            index.0.recent_versions.forget(key);
            // A marker in the place of an inline version must also remove the attachment.
            if edit.attachment()?.is_some() {
                continue;
            }
            edit.assert_invariants(|tag| self.storage.intents.is_open(tag));
            let mut update = index.update_for(key, &edit)?;
            let Some(conditions) = plan.conditions(key, scanned.get(key)) else {
                writes.push(Write::new(update, at, plan));
                continue;
            };
            (update.batch.conditions, update.expectations) = (conditions, Vec::new());
            let leaf = index.0.leaf_of(&records::versions_prefix(key)).await?;
            let write = Write::new(update, at, plan);
            match shared.get_mut(&leaf).filter(|open| open.has_room_for(&write)) {
                Some(open) => open.append(write),
                None => writes.extend(shared.insert(leaf, write)),
            }
        }
        let mut steps: Vec<BoxFuture<'_, _>> = Vec::new();
        for write in writes.into_iter().chain(shared.into_values()) {
            steps.push(Box::pin(ticket.run_step(write.send(index, actor))));
        }
        outcomes.extend(run_all(steps).await.into_iter().flatten());
        Ok(outcomes)
    }

    /// Looks a version up as [`Self::version`] does, without a call if the scan has the result.
    async fn scanned_version(&self, key: &str, id: Option<VersionId>, scanned: Option<&Scanned>) -> Outcome {
        if let Some(Scanned { versions, is_complete }) = scanned {
            let found = versions.iter().find(|(version, _)| id.is_none_or(|id| version.id == id));
            if found.is_some() || *is_complete {
                return Ok(found.map(|(version, _)| version.clone()));
            }
        }
        self.version(key, id).await
    }

    /// Plans a deletion without a read. `None` if only the stored version can decide, as for every refusal.
    async fn plan_unread(&self, key: &str, deletion: &Deletion, actor: &dyn Actor) -> Option<Plan> {
        let guess = self.take_guess(key)?;
        let current = guess.as_ref().map(|(version, _)| version.clone());
        let is_current = |id| current.as_ref().is_some_and(|current| current.id == id);
        if deletion.scope != Scope::Any || !deletion.id.is_none_or(is_current) {
            return None;
        }
        let scanned = Scanned { is_complete: guess.is_none(), versions: Vec::from_iter(guess) };
        let plan = self.plan(key, deletion, actor, Some(&scanned)).await.ok()??;
        Some(Plan { current: Some(current), is_guess: true, ..plan })
    }

    /// `None` if there is nothing to do.
    async fn plan(
        &self,
        key: &str,
        deletion: &Deletion,
        actor: &dyn Actor,
        scanned: Option<&Scanned>,
    ) -> StoreResult<Option<Plan>> {
        let Deletion { id, condition, bypasses_governance, scope, marker: quota } = deletion;
        let [removed, marked] = match actor.is_client() {
            true => ["ObjectRemoved:Delete", "ObjectRemoved:DeleteMarkerCreated"],
            false => ["LifecycleExpiration:Delete", "LifecycleExpiration:DeleteMarkerCreated"],
        };
        let bucket = self.storage.bucket_again(&self.bucket).await?;
        let found = self.scanned_version(key, *id, scanned).await?;
        if condition.is_outdated(found.as_ref()) {
            return Ok(None);
        }
        // A conditional deletion of nothing succeeds, so that it can be repeated.
        match &found {
            Some(found) => condition.check(Some(found))?,
            None if *condition != Precondition::default() => return Ok(None),
            None => {}
        }
        let is_null = found.as_ref().is_none_or(|found| found.id == VersionId::Null);
        if id.is_some() || (bucket.versioning() == Versioning::Never && is_null) {
            let Some(old) = found else { return Ok(None) };
            old.lock.check_removal(*bypasses_governance, self.storage.clock.now().earliest_ms())?;
            let newest = if *scope == Scope::Any { None } else { self.scanned_version(key, None, scanned).await? };
            // The scan may be older than the read of `old`.
            let is_newest = newest.as_ref().is_none_or(|newest| newest.position <= old.position);
            if *scope != Scope::Any && is_newest != (*scope == Scope::Sole) {
                return Ok(None);
            }
            let (current, is_oldest) = (newest.map(Some), *scope == Scope::Sole);
            let events = self.events(&bucket, actor, removed, key, &old);
            return Ok(Some(Plan { current, old: Some(old), is_oldest, events, ..Plan::default() }));
        }
        if *quota == MarkerQuota::Exhausted && found.as_ref().is_none_or(|found| found.is_marker) {
            return Ok(None);
        }
        let is_counted = *quota != MarkerQuota::Unlimited;
        let (access, modified_ms) = (actor.marker_access(), self.storage.clock.now().now_ms());
        let mut marker = Version { is_marker: true, is_counted, modified_ms, access, ..Version::default() };
        let old = self.place(key, &mut marker, found.as_ref(), &bucket).await?;
        let mut changes = Vec::new();
        if actor.is_client() {
            changes = self.track_creation(&bucket, key, &mut marker)?;
        } else if bucket.replication()?.is_some() {
            marker.replication.origin = Origin::Lifecycle;
        }
        let events = self.events(&bucket, actor, marked, key, &marker);
        Ok(Some(Plan { current: Some(found), old, marker: Some(marker), events, changes, ..Plan::default() }))
    }
}

/// Returns the results in the order of the steps.
fn run_all<'a, T: Send + 'a>(steps: Vec<BoxFuture<'a, T>>) -> BoxFuture<'a, Vec<T>> {
    Box::pin(stream::iter(steps).buffered(CALLS_AT_ONCE).collect())
}
