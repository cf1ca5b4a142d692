//! Applies lifecycle rules in the background.
//!
//! Each configuration has one task in the catalog's lifecycle queue, which is stored together with it. The task lists
//! the prefixes that the rules cover, a page at a time, and then waits for the next day. It ends when its configuration
//! has been replaced.
//!
//! An action applies only to the very version that was examined. An object that is replaced or retagged meanwhile is
//! left for the next pass.
//!
//! When the rules are changed or removed, a running batch of up to 256 deletions still finishes.
//!
//! Gateways share the buckets, and another gateway continues the pass of a dead one within a minute.
//!
//! An action that fails is logged, and tried again in the next pass.

use std::sync::Arc;

use bytes::Bytes;
use client::{
    Error, Result,
    classes::s3_index::{decode, encode},
};
use futures::{StreamExt, stream};
use s3_store::{
    Storage, StoreError, StoreResult,
    attributes::STANDARD,
    lifecycle::{
        Configuration, Pass,
        rules::{self, Action, Clock, Standing},
    },
    objects::{Actor, BATCH_DELETIONS, Deletion, Item, Precondition, Query, Scope, Store, Version, VersionsAfter},
    options::DAY_MS,
    queue::Next,
};
use telemetry::CounterBy;

use crate::relocation::relocate;

const PAGE_ITEMS: u32 = 1000;
const TRANSITIONS_AT_ONCE: usize = 8;

/// Runs one step of a pass.
pub(crate) async fn run(
    storage: &Arc<Storage>,
    actor: &dyn Actor,
    actions: &CounterBy,
    payload: Bytes,
) -> Result<Next> {
    let pass: Pass = decode(&payload)?;
    let Some(bucket) = storage.buckets.look(&pass.bucket).await?.filter(|bucket| bucket.id == pass.id) else {
        return Ok(Next::Done);
    };
    let Some(rules) = bucket.lifecycle()?.filter(|rules| rules.generation == pass.generation) else {
        return Ok(Next::Done);
    };
    let clock =
        Clock { now_ms: storage.clock.now().earliest_ms(), day_ms: storage.options.recent().await?.lifecycle_day_ms };
    let outcome = async {
        let step = Step { storage, actor, actions, store: storage.store(&bucket).await?, rules, clock };
        match step.apply_to_versions(&pass.after).await? {
            None => step.abort_uploads().await.map(|()| None),
            more => Ok(more),
        }
    };
    let (after, due_ms): (String, u64) = match outcome.await {
        Ok(Some(after)) => (after, 0),
        Ok(None) if clock.day_ms == DAY_MS => {
            // The buckets are spread over the first hour of the day.
            (String::new(), clock.after_days(clock.now_ms + 1, 0) + pass.generation % 3_600_000)
        }
        Ok(None) => (String::new(), clock.now_ms + clock.day_ms / 4),
        Err(StoreError::NoSuchBucket) => return Ok(Next::Done),
        Err(error) => return Err(Error::from(error).context(format_args!("lifecycle of `{}`", pass.bucket))),
    };
    // During an unconfirmed step of the cluster time, the queue's time differs from that of the rules.
    let now = storage.clock.now();
    let due_ms = now.confirmed_ms() + due_ms.saturating_sub(now.earliest_ms());
    Ok(Next::Again { due_ms, payload: encode(&Pass { after, ..pass }) })
}

struct Step<'a> {
    storage: &'a Arc<Storage>,
    actor: &'a dyn Actor,
    actions: &'a CounterBy,
    store: Store,
    rules: &'a Configuration,
    clock: Clock,
}

impl Step<'_> {
    /// The prefixes of the rules that concern versions, in order and without those that others cover.
    fn prefixes(&self) -> Vec<&str> {
        let concerns_versions = |rule: &&rules::Rule| {
            rule.expiration.is_some()
                || rule.removes_markers == Some(true)
                || rule.noncurrent_expiration.is_some()
                || rule.transitions.len() + rule.noncurrent_transitions.len() > 0
        };
        let rules = self.rules.enabled().filter(concerns_versions);
        let mut prefixes: Vec<&str> = rules.map(|rule| rule.filter.prefix.as_deref().unwrap_or_default()).collect();
        prefixes.sort_unstable();
        prefixes.dedup_by(|longer, shorter| longer.starts_with(*shorter));
        prefixes
    }

    /// Examines about a page of whole keys above `after`. Returns the last key if more follow.
    async fn apply_to_versions(&self, after: &str) -> StoreResult<Option<String>> {
        for prefix in self.prefixes().into_iter().filter(|prefix| after <= *prefix || after.starts_with(prefix)) {
            let mut query =
                Query { prefix: prefix.into(), delimiter: Vec::new(), after: after.into(), items_max: PAGE_ITEMS };
            let mut resume = VersionsAfter::Key;
            // The key of the previous version, and the standing of the next older version of that key.
            let mut previous: Option<(String, Standing)> = None;
            loop {
                let page = self.store.list(&query, Some(resume)).await?;
                let mut versions: Vec<(String, Version)> = (page.items.into_iter())
                    .filter_map(
                        |item| if let Item::Entry { key, value, .. } = item { Some((key, value)) } else { None },
                    )
                    .collect();
                // A step ends between keys. Only a key that fills a whole page continues within the step.
                let last_key = versions.last().map(|(key, _)| key.clone()).filter(|_| page.more);
                let whole = versions.iter().rposition(|(key, _)| Some(key) != last_key.as_ref()).map(|at| at + 1);
                versions.truncate(whole.unwrap_or(versions.len()));
                let (mut expired, mut transitions) = (Vec::new(), Vec::new());
                for (at, (key, version)) in versions.iter().enumerate() {
                    let is_sole = versions.get(at + 1).is_none_or(|(next, _)| next != key);
                    let standing =
                        previous.take().filter(|(previous, _)| previous == key).map(|(_, standing)| standing);
                    let standing = standing.unwrap_or(Standing::Current { is_sole });
                    let newer_versions = match standing {
                        Standing::Current { .. } => 0,
                        Standing::Noncurrent { newer_versions, .. } => newer_versions.saturating_add(1),
                    };
                    previous =
                        Some((key.clone(), Standing::Noncurrent { since_ms: version.modified_ms, newer_versions }));
                    match self.rules.action(key, version, standing, self.clock) {
                        Some(Action::Transition(class)) => transitions.push(async move {
                            self.count(key, "transition", self.transition(key, version, class).await);
                        }),
                        Some(Action::Expire) => expired.push((key.as_str(), version, Scope::Any)),
                        Some(Action::Remove) if version.lock.check_removal(false, self.clock.now_ms).is_ok() => {
                            let is_current = matches!(standing, Standing::Current { .. });
                            expired.push((
                                key.as_str(),
                                version,
                                if is_current { Scope::Sole } else { Scope::Noncurrent },
                            ));
                        }
                        Some(Action::Remove) | None => {}
                    }
                }
                for batch in expired.chunks(BATCH_DELETIONS) {
                    self.delete(batch).await?;
                }
                stream::iter(transitions).for_each_concurrent(TRANSITIONS_AT_ONCE, |transition| transition).await;
                match (versions.pop().filter(|_| page.more), whole) {
                    (None, _) => break,
                    (Some((key, _)), Some(_)) => return Ok(Some(key)),
                    (Some((key, version)), None) => {
                        // The position names the version even if it is the null version and has just been removed.
                        let id = s3_store::objects::VersionId::Unique { position: version.position, nonce: 0 };
                        (query.after, resume) = (key.into(), VersionsAfter::Version(id));
                    }
                }
            }
        }
        Ok(None)
    }

    /// Whether the rules have not been replaced meanwhile.
    async fn is_in_force(&self) -> StoreResult<bool> {
        let bucket = self.storage.bucket_again(&self.store.bucket).await?;
        Ok(bucket.lifecycle()?.is_some_and(|rules| rules.generation == self.rules.generation))
    }

    async fn may_change(&self, key: &str, version: &Version) -> StoreResult<bool> {
        let bucket = self.storage.bucket_again(&self.store.bucket).await?;
        Ok(self.is_in_force().await? && !version.awaits_replication(key, bucket.replication()?))
    }

    /// Deletes the key for `Scope::Any`, and otherwise the version. Nothing happens to a version that has changed.
    async fn delete(&self, expired: &[(&str, &Version, Scope)]) -> StoreResult<()> {
        let mut deletions = Vec::new();
        for &(key, version, scope) in expired {
            if self.may_change(key, version).await? {
                let condition = Precondition { unchanged: Some(version.guard.clone()), ..Precondition::default() };
                let id = (scope != Scope::Any).then_some(version.id);
                deletions.push((key, Deletion { id, condition, scope, ..Deletion::default() }));
            }
        }
        let outcomes = self.store.delete_many(&deletions, self.actor).await;
        for ((key, deletion), outcome) in deletions.iter().zip(outcomes) {
            let action = if deletion.id.is_some() { "remove" } else { "expire" };
            self.count(key, action, outcome.map(|version| version.is_some()));
        }
        Ok(())
    }

    /// A failure is logged, and the next pass tries again.
    fn count(&self, key: &str, action: &'static str, has_acted: StoreResult<bool>) {
        match has_acted {
            Ok(true) => self.actions.with(action).increment(),
            Ok(false) => {}
            Err(error) => {
                self.actions.with("failed").increment();
                tracing::warn!(
                    bucket = self.store.bucket.name,
                    key,
                    %error,
                    "a lifecycle action failed"
                );
            }
        }
    }

    /// An interrupted transition continues in the next pass.
    async fn transition(&self, key: &str, version: &Version, class: &str) -> StoreResult<bool> {
        if !self.may_change(key, version).await? {
            return Ok(false);
        }
        let (pool, mut moved) = (self.storage.pool_of(Some(class)).await?, version.clone());
        moved.attributes.storage_class = (class != STANDARD).then(|| class.to_owned());
        relocate(&self.store, key, (version, moved), pool, (self.actor, Some("LifecycleTransition"))).await
    }

    async fn abort_uploads(&self) -> StoreResult<()> {
        let (mut query, mut after) = (Query { items_max: PAGE_ITEMS, ..Query::default() }, None);
        while self.rules.enabled().any(|rule| rule.abort_after_days.is_some()) {
            let page = self.store.uploads(&query, after).await?;
            for item in page.items {
                let Item::Entry { key, value: upload, .. } = item else { continue };
                let time = self.rules.abortion(&key, upload.started_ms, self.clock);
                if time.is_some_and(|(time, _)| time <= self.clock.now_ms) && self.is_in_force().await? {
                    match self.store.abort(&key, upload.id, self.actor).await {
                        Ok(()) => self.actions.with("abort").increment(),
                        Err(StoreError::NoSuchUpload) => {}
                        Err(error) => return Err(error),
                    }
                }
                (query.after, after) = (key.into(), Some(upload.id));
            }
            if !page.more {
                break;
            }
        }
        Ok(())
    }
}
