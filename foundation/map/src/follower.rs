//! Applies consecutive increments without copying the map, by double buffering (decision 0275).
//!
//! Owns: the map before the newest. Does not know: where increments come from.
//!
//! Invariant: a map is modified only after every other reference to it was dropped.

use std::sync::{Arc, Weak};

use types::Result;

use crate::{Change, ClusterMap, FULL_CHECK_EVERY, Increment, PublishedMap};

/// Keeps the previous map, and reuses its memory for the next one.
#[derive(Debug, Clone, Default)]
pub struct MapFollower {
    last: Option<Step>,
}

#[derive(Debug, Clone)]
struct Step {
    base: Arc<PublishedMap>,
    increment: Increment,
    result: Weak<PublishedMap>,
}

impl MapFollower {
    /// Returns what [`PublishedMap::apply`] returns. The map is not copied if `current` is the result of the last call
    /// and the map before `current` is no longer in use.
    ///
    /// # Errors
    /// Those of [`PublishedMap::apply`].
    pub fn apply(&mut self, current: &Arc<PublishedMap>, increment: Increment) -> Result<Arc<PublishedMap>> {
        // A full check starts from a new copy, so that it covers both buffers.
        let last = self.last.take().filter(|_| !increment.epoch.0.is_multiple_of(FULL_CHECK_EVERY));
        let copy = last.and_then(|last| last.replay(current)).unwrap_or_else(|| Ok(current.map().clone()))?;
        let next = current.apply_to_copy(copy, &increment)?;
        self.last = Some(Step { base: Arc::clone(current), increment, result: Arc::downgrade(&next) });
        Ok(next)
    }
}

impl Step {
    /// Turns the base into a copy of `current`. `None` if the base is in use or did not lead to `current`.
    fn replay(mut self, current: &Arc<PublishedMap>) -> Option<Result<ClusterMap>> {
        if self.result.as_ptr() != Arc::as_ptr(current) {
            return None;
        }
        let mut map = Arc::into_inner(self.base)?.into_map();
        // No other change reads the CRUSH map, so it is shared instead of decoded again.
        self.increment.changes.retain(|change| !matches!(change, Change::Crush(_) | Change::CrushDifference(_)));
        map.crush = Arc::clone(&current.crush);
        Some(map.into_changed(&self.increment))
    }
}
