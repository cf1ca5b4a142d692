//! Tells the versions that the source has deleted from those that it may have lost (decision 0791).
//!
//! A source that returns to a snapshot of its machine loses exactly its newest versions. If it still has a version, the
//! older ones that it lacks were therefore deleted. A pass finds the newest such version before it copies anything,
//! because a version that was written after the return would prove nothing.

use std::sync::{
    Mutex, MutexGuard, PoisonError,
    atomic::{AtomicBool, Ordering::Relaxed},
};

use client::{Error, Result, classes::s3_index::encode};
use futures::future::BoxFuture;
use s3_store::objects::{
    Store, Version,
    migrated::{RETAINED_SETTING, Retained},
};
use types::Release;

use super::{
    Outcome, Run, SourceBucket,
    listing::{Keys, Listed, NULL, SourceKeys, StoredKeys},
    omission,
    plan::{Step, is_copy, plan},
    versions::Silent,
};
use crate::import::source::Remote;

/// How much older than the newest surviving version a lost one can look. A version can have the time at which its upload
/// began, and the clocks of a source's servers differ.
const DISORDER_MS_MAX: u64 = 60_000;
const RETAINED: &str = "the source lacks it and the newest versions, so the source may have returned to an earlier state; \
                        the copy stays, so delete it if the version was deleted on purpose";

/// A version that the source has listed. While the source has it, the source has lost no older version.
#[derive(Clone)]
struct Evidence {
    key: String,
    listed: Listed,
}

impl Evidence {
    async fn is_on(&self, remote: &Remote) -> Result<bool> {
        let Listed { id, etag, modified_ms, .. } = &self.listed;
        let is_same = |other: &Listed| {
            (&other.id, &other.etag) == (id, etag) && (id != NULL || other.modified_ms == *modified_ms)
        };
        Ok(SourceKeys::history(remote, &self.key).await?.iter().any(is_same))
    }

    fn keep_newer(newest: &mut Option<Self>, key: &str, listed: &Listed) {
        if newest.as_ref().is_none_or(|newest| newest.listed.modified_ms < listed.modified_ms) {
            *newest = Some(Self { key: key.to_owned(), listed: listed.clone() });
        }
    }
}

/// Keeps a pass from copying a version that the source has stored after a return during that pass. Such a copy would
/// hide the return from the next pass.
#[derive(Default)]
pub(super) struct Horizon {
    /// The newest version that the pass has seen on the source.
    newest: Mutex<Option<Evidence>>,
    /// The source no longer has `newest`, which then stays as it is.
    is_fixed: AtomicBool,
}

impl Horizon {
    fn newest(&self) -> MutexGuard<'_, Option<Evidence>> {
        self.newest.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Accepts a page of the listing if the source has lost nothing that the pass had seen before the page.
    pub fn advance<'a>(&'a self, remote: &'a Remote, page: &'a [(String, Listed)]) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let newest = self.newest().clone();
            // A page without a later version can hide nothing.
            if self.is_fixed.load(Relaxed) || page.iter().all(|(_, listed)| self.includes(listed)) {
                return Ok(());
            }
            match newest {
                Some(newest) if !newest.is_on(remote).await? => self.is_fixed.store(true, Relaxed),
                _ => page.iter().for_each(|(key, listed)| Evidence::keep_newer(&mut self.newest(), key, listed)),
            }
            Ok(())
        })
    }

    /// Whether this pass may copy the version. The next pass copies a later one.
    pub fn includes(&self, listed: &Listed) -> bool {
        self.newest().as_ref().is_some_and(|newest| listed.modified_ms <= newest.listed.modified_ms)
    }
}

/// What one pass over a bucket may remove.
#[derive(Default)]
pub(super) struct Removals {
    /// The newest version that both sides had when the pass began.
    survivor: Option<Evidence>,
    retained: Option<Retained>,
    has_retained: AtomicBool,
    pub horizon: Horizon,
}

struct NewestCopy {
    key: String,
    copy: Version,
    /// Another copy has the same time, and may be the later one.
    is_tied: bool,
}

async fn newest_copy(store: &Store) -> Outcome<Option<NewestCopy>> {
    let (mut stored, mut newest) = (StoredKeys::new(Some(store)), None::<NewestCopy>);
    while let Some(key) = stored.peek().await?.map(str::to_owned) {
        for copy in stored.take(&key).await?.into_iter().filter(is_copy) {
            match &mut newest {
                Some(newest) if newest.copy.modified_ms >= copy.modified_ms => {
                    newest.is_tied |= newest.copy.modified_ms == copy.modified_ms;
                }
                _ => newest = Some(NewestCopy { key: key.clone(), copy, is_tied: false }),
            }
        }
    }
    Ok(newest)
}

async fn find_original(source: &SourceBucket, NewestCopy { key, copy, .. }: NewestCopy) -> Outcome<Option<Evidence>> {
    let (history, stored) = (SourceKeys::history(&source.remote, &key).await?, [copy]);
    Ok(plan(&history, &stored).into_iter().find_map(|step| match step {
        Step::Keep(listed, _) => Some(Evidence { key: key.clone(), listed: listed.clone() }),
        _ => None,
    }))
}

fn joined(known: Option<Retained>, new: Retained) -> Retained {
    let known = known.unwrap_or(new);
    Retained { first_ms: known.first_ms.min(new.first_ms), last_ms: known.last_ms.max(new.last_ms) }
}

/// The newest copy that the source still has, and the times of the copies to keep if a missing one is no older.
async fn compare(source: &SourceBucket, store: &Store) -> Outcome<(Option<Evidence>, Option<Retained>)> {
    let (mut keys, mut survivor, mut missing) = (Keys::new(&source.remote, Some(store), None), None, None);
    while let Some(((key, history, stored), rest)) = keys.next().await? {
        for step in plan(&history, &stored) {
            match step {
                Step::Keep(listed, _) => Evidence::keep_newer(&mut survivor, &key, listed),
                Step::Remove(copy) => {
                    missing = Some(joined(missing, Retained { first_ms: copy.modified_ms, last_ms: copy.modified_ms }));
                }
                Step::Copy { .. } | Step::Refuse(..) => {}
            }
        }
        keys = rest;
    }
    // The bucket may have been empty at the time of the snapshot.
    let Some(survivor_ms) = survivor.as_ref().map(|survivor| survivor.listed.modified_ms) else {
        return Ok((None, missing));
    };
    let lost = missing.filter(|missing| missing.last_ms >= survivor_ms);
    Ok((survivor, lost.map(|lost| Retained { first_ms: survivor_ms.saturating_sub(DISORDER_MS_MAX), ..lost })))
}

impl Removals {
    /// Must precede the copies of the pass.
    pub async fn examine(run: &Run<'_>, source: &SourceBucket, store: &Store) -> Outcome<Self> {
        let known = store.bucket.decoded(RETAINED_SETTING)?;
        let (survivor, lost) = match newest_copy(store).await? {
            Some(newest) if newest.is_tied => compare(source, store).await?,
            Some(newest) => match find_original(source, newest).await? {
                None => compare(source, store).await?,
                survivor => (survivor, None),
            },
            None => (None, None),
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
        let horizon = Horizon { newest: Mutex::new(survivor.clone()), ..Horizon::default() };
        Ok(Self { survivor, retained, has_retained: AtomicBool::new(false), horizon })
    }

    /// Whether a copy whose version the source has just lacked may go. It is an omission if the copy must stay.
    pub async fn allow(&self, source: &SourceBucket, copy: &Version) -> Outcome<bool> {
        if self.retained.is_some_and(|retained| (retained.first_ms..=retained.last_ms).contains(&copy.modified_ms)) {
            self.has_retained.store(true, Relaxed);
            return omission(RETAINED);
        }
        // The source may have returned during this pass.
        match &self.survivor {
            Some(survivor) if copy.modified_ms < survivor.listed.modified_ms => {
                Ok(survivor.is_on(&source.remote).await?)
            }
            _ => Ok(false),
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
