//! Tells the versions that the source has deleted from those that it may have lost (decision 0791).
//!
//! A source that returns to a snapshot of its machine loses exactly its newest versions. If it still has a version, the
//! older ones that it lacks were therefore deleted. A pass finds the newest such version before it copies anything,
//! because a version that was written after the return would prove nothing.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use client::{Error, classes::s3_index::encode};
use s3_store::objects::{
    Store, Version,
    migrated::{RETAINED_SETTING, Retained},
};
use types::Release;

use super::{
    Outcome, Run, SourceBucket,
    listing::{Keys, SourceKeys, StoredKeys},
    omission,
    plan::{CLOCK_SKEW_MS_MAX, Step, is_copy, plan},
    versions::Silent,
};

const RETAINED: &str = "the source lacks it and every later version, so the source may have returned to an earlier state; \
                        the copy stays, so delete it if the version was deleted on purpose";

/// What one pass over a bucket may remove.
#[derive(Default)]
pub(super) struct Removals {
    /// The newest copy whose version the source had when the pass began, with its key.
    survivor: Option<(String, Version)>,
    retained: Option<Retained>,
    has_retained: AtomicBool,
}

async fn is_on_source(source: &SourceBucket, (key, copy): &(String, Version)) -> Outcome<bool> {
    let listed = SourceKeys::new(&source.remote, key).next().await?.filter(|(first, _)| first == key);
    let (history, stored) = (listed.map(|(_, history)| history).unwrap_or_default(), [copy.clone()]);
    Ok(plan(&history, &stored).iter().any(|step| matches!(step, Step::Keep(..))))
}

fn keep_newer(newest: &mut Option<(String, Version)>, key: &str, copy: &Version) {
    if newest.as_ref().is_none_or(|(_, newest)| newest.modified_ms < copy.modified_ms) {
        *newest = Some((key.to_owned(), copy.clone()));
    }
}

async fn newest_copy(store: &Store) -> Outcome<Option<(String, Version)>> {
    let (mut stored, mut newest) = (StoredKeys::new(Some(store)), None);
    while let Some(key) = stored.peek().await?.map(str::to_owned) {
        for copy in stored.take(&key).await?.iter().filter(|version| is_copy(version)) {
            keep_newer(&mut newest, &key, copy);
        }
    }
    Ok(newest)
}

fn joined(known: Option<Retained>, new: Retained) -> Retained {
    let known = known.unwrap_or(new);
    Retained { first_ms: known.first_ms.min(new.first_ms), last_ms: known.last_ms.max(new.last_ms) }
}

/// The newest copy that the source still has, and the times of the missing ones after it if they exceed a clock's error.
async fn compare(source: &SourceBucket, store: &Store) -> Outcome<(Option<(String, Version)>, Option<Retained>)> {
    let (mut keys, mut survivor, mut missing) = (Keys::new(&source.remote, Some(store)), None, None);
    while let Some(((key, history, stored), rest)) = keys.next().await? {
        for step in plan(&history, &stored) {
            match step {
                Step::Keep(_, copy) => keep_newer(&mut survivor, &key, copy),
                Step::Remove(copy) => {
                    missing = Some(joined(missing, Retained { first_ms: copy.modified_ms, last_ms: copy.modified_ms }));
                }
                Step::Copy { .. } | Step::Refuse(..) => {}
            }
        }
        keys = rest;
    }
    let first_ms = survivor.as_ref().map(|(_, survivor)| survivor.modified_ms);
    let lost = missing.map(|missing| Retained { first_ms: first_ms.unwrap_or(missing.first_ms), ..missing });
    Ok((survivor, lost.filter(|lost| lost.last_ms > lost.first_ms + CLOCK_SKEW_MS_MAX)))
}

impl Removals {
    /// Must precede the copies of the pass.
    pub async fn examine(run: &Run<'_>, source: &SourceBucket, store: &Store) -> Outcome<Self> {
        let known = store.bucket.decoded(RETAINED_SETTING)?;
        let (survivor, lost) = match newest_copy(store).await? {
            Some(newest) if !is_on_source(source, &newest).await? => compare(source, store).await?,
            newest => (newest, None),
        };
        let retained = lost.map(|lost| joined(known, lost)).or(known);
        if retained != known && !run.options.dry_run {
            if !run.storage().cluster.map().daemons_support(Release::SEVENTH) {
                return Err(Error::exists(
                    "the source lacks the newest copies, so it may have returned to an earlier state; delete those \
                     copies, or keep them by raising `require_osd_release` to 7",
                )
                .into());
            }
            run.storage().set_setting(&store.bucket, RETAINED_SETTING, retained.as_ref().map(encode), &Silent).await?;
        }
        Ok(Self { survivor, retained, has_retained: AtomicBool::new(false) })
    }

    /// Whether a copy whose version the source has just lacked may go. It is an omission if the copy must stay.
    pub async fn allow(&self, source: &SourceBucket, copy: &Version) -> Outcome<bool> {
        if self.retained.is_some_and(|retained| (retained.first_ms..=retained.last_ms).contains(&copy.modified_ms)) {
            self.has_retained.store(true, Relaxed);
            return omission(RETAINED);
        }
        // The source may have returned during this pass.
        match &self.survivor {
            Some(survivor) => is_on_source(source, survivor).await,
            None => Ok(true),
        }
    }

    /// Ends the retention if a pass without failures has found no copy that it protects.
    pub async fn finish(&self, run: &Run<'_>, store: &Store) -> Outcome {
        let is_complete = run.report().failed == 0 && !run.options.dry_run;
        if is_complete && self.retained.is_some() && !self.has_retained.load(Relaxed) {
            run.storage().set_setting(&store.bucket, RETAINED_SETTING, None, &Silent).await?;
        }
        Ok(())
    }
}
