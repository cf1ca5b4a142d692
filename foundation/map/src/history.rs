//! A map with the steps that led to it, as daemons keep it.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use types::Epoch;

use crate::PublishedMap;

/// The newest map that somebody has, and the encoded increments that led to it, as far back as he kept them.
#[derive(Debug, Clone)]
pub struct MapHistory {
    /// The map.
    pub newest: Arc<PublishedMap>,
    /// The steps; there may be gaps.
    pub increments: BTreeMap<Epoch, Bytes>,
}

impl MapHistory {
    /// The increments without a gap that end at the newest map, oldest first. `others` fill in what this one has not
    /// kept; where two differ, this one is right.
    pub fn steps<'a>(&'a self, others: &'a [Self]) -> Vec<(Epoch, Bytes)> {
        let step = |epoch: &Epoch| {
            std::iter::once(self).chain(others).find_map(|history| history.increments.get(epoch)).cloned()
        };
        let epochs = std::iter::successors(Some(self.newest.epoch()), |epoch| Some(epoch.previous()));
        let back = epochs.take_while(|epoch| *epoch > Epoch(1)).map_while(|epoch| Some((epoch, step(&epoch)?)));
        let mut steps: Vec<_> = back.collect();
        steps.reverse();
        steps
    }
}
