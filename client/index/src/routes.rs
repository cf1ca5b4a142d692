//! A client's cache of the routing table. Any entry may be stale.

use std::{
    collections::BTreeMap,
    ops::Bound,
    sync::{Mutex, MutexGuard, PoisonError},
};

use client::classes::index::{LeafId, Route};

/// The cache starts over when it has this many routes.
const ROUTES_MAX: usize = 65_536;

/// Routes by lower bound.
#[derive(Debug, Default)]
pub(crate) struct RouteCache(Mutex<BTreeMap<Vec<u8>, Route>>);

impl RouteCache {
    pub fn find(&self, key: &[u8]) -> Option<LeafId> {
        let routes = self.lock();
        let (_, route) = routes.range::<[u8], _>((Bound::Unbounded, Bound::Included(key))).next_back()?;
        route.high.as_deref().is_none_or(|high| key < high).then_some(route.leaf)
    }

    /// Replaces the routes that begin within the new ones.
    pub fn learn(&self, fresh: Vec<Route>) {
        let mut routes = self.lock();
        if routes.len() >= ROUTES_MAX {
            routes.clear();
        }
        for route in fresh {
            let following = routes.range(route.low.clone()..).map(|(low, _)| low);
            let covered = following.take_while(|&low| route.high.as_ref().is_none_or(|high| low < high));
            for low in covered.cloned().collect::<Vec<_>>() {
                routes.remove(&low);
            }
            routes.insert(route.low.clone(), route);
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<Vec<u8>, Route>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
