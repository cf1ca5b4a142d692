//! An entry while it is being planned: the changes so far, and the map as it would be with them.
//!
//! Owns: the working copy of the map. Does not know: why anything changes.
//!
//! Invariants
//! 1. The working copy is the published map with exactly the listed changes applied in order.
//! 2. A finished entry's increment leads to a map that passes the map crate's checks.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use crush::{CompiledMap, CrushMap};
use map::{Change, ClusterMap, Increment, OsdState, PublishedMap};
use types::{ClusterTime, Epoch, Error, OsdId, Result};
use wire::{CommandAnswer, CommandId};

use super::{
    credentials::Secrets,
    entry::{Entry, LogLevel, LogLine, MapStep},
    hierarchy::from_crush,
    state::{LOG_LINE_BYTES_MAX, State},
};

fn begin(base: &PublishedMap) -> ClusterMap {
    let mut working = base.map().clone();
    working.epoch = base.epoch().next();
    working
}

/// A draft's working map as it would be published, so that PGs can be mapped with it.
pub(crate) fn preview(working: &ClusterMap) -> Result<Arc<PublishedMap>> {
    // An increment carries the CRUSH map as bytes, and decoding them normalizes it, for example after a device is removed.
    let crush = CrushMap::decode(&working.crush.encode()).map_err(from_crush)?;
    PublishedMap::new(ClusterMap { crush: Arc::new(crush), ..working.clone() })
}

/// Where a draft stood.
pub(crate) struct Checkpoint {
    changes: usize,
    answers: usize,
    log: usize,
    keys: BTreeMap<String, Option<Bytes>>,
}

/// The plan of one entry.
pub(crate) struct Draft {
    base: Arc<PublishedMap>,
    working: ClusterMap,
    /// Whether the last change was applied in whole.
    is_whole: bool,
    changes: Vec<Change>,
    sequence: u64,
    pub time: ClusterTime,
    /// Whether the operator has confirmed the step in `time`.
    pub confirms_time: bool,
    pub answers: Vec<(CommandId, CommandAnswer)>,
    keys: BTreeMap<String, Option<Bytes>>,
    log: Vec<LogLine>,
    pub forget_through: Option<Epoch>,
    /// What new keys are made from; of this plan alone.
    pub secrets: Secrets,
}

impl Draft {
    pub fn new(state: &State, base: Arc<PublishedMap>, time: ClusterTime, secrets: Secrets) -> Self {
        Self {
            working: begin(&base),
            is_whole: true,
            base,
            changes: Vec::new(),
            sequence: state.sequence() + 1,
            time,
            confirms_time: false,
            answers: Vec::new(),
            keys: BTreeMap::new(),
            log: Vec::new(),
            forget_through: None,
            secrets,
        }
    }

    /// The published map that this is planned on.
    pub fn base(&self) -> &Arc<PublishedMap> {
        &self.base
    }

    /// The map with all changes so far.
    pub fn map(&self) -> &ClusterMap {
        &self.working
    }

    /// Adds a change. On an error the draft may be changed in part: roll back.
    pub fn change(&mut self, change: Change) -> Result<()> {
        if let Change::Crush(crush) = &change {
            CompiledMap::new(crush).map_err(from_crush)?;
        }
        self.is_whole = false;
        self.working.apply_change(&change)?;
        self.is_whole = true;
        self.changes.push(change);
        Ok(())
    }

    /// Where the draft stands now.
    pub fn checkpoint(&self) -> Checkpoint {
        Checkpoint {
            changes: self.changes.len(),
            answers: self.answers.len(),
            log: self.log.len(),
            keys: self.keys.clone(),
        }
    }

    /// The map changes that were added after the checkpoint.
    pub fn changes_since(&self, checkpoint: &Checkpoint) -> &[Change] {
        &self.changes[checkpoint.changes..]
    }

    /// Forgets all that came after the checkpoint.
    pub fn roll_back(&mut self, checkpoint: Checkpoint) {
        self.answers.truncate(checkpoint.answers);
        self.log.truncate(checkpoint.log);
        self.keys = checkpoint.keys;
        if self.changes.len() == checkpoint.changes && self.is_whole {
            return;
        }
        self.changes.truncate(checkpoint.changes);
        self.working = begin(&self.base);
        for change in &self.changes {
            self.working.apply_change(change).expect("the same changes applied to the same map before");
        }
        self.is_whole = true;
    }

    /// A value of the key/value store as it would be.
    pub fn key<'a>(&'a self, state: &'a State, key: &str) -> Option<&'a Bytes> {
        match self.keys.get(key) {
            Some(planned) => planned.as_ref(),
            None => state.keys().get(key),
        }
    }

    pub fn set_key(&mut self, key: String, value: Option<Bytes>) {
        self.keys.insert(key, value);
    }

    /// Keys that this entry sets or removes.
    pub fn planned_keys(&self) -> &BTreeMap<String, Option<Bytes>> {
        &self.keys
    }

    /// Adds a line to the cluster log, cut at the bound. Control characters become spaces, so a name cannot forge a line.
    pub fn log(&mut self, level: LogLevel, text: impl Into<String>) {
        let mut text = text.into().replace(char::is_control, " ");
        if text.len() > LOG_LINE_BYTES_MAX {
            let cut = (0..=LOG_LINE_BYTES_MAX).rev().find(|at| text.is_char_boundary(*at)).unwrap_or(0);
            text.truncate(cut);
        }
        self.log.push(LogLine { time_ms: self.time.now_ms(), level, text });
    }

    pub fn is_empty(&self) -> bool {
        self.changes.is_empty() && self.answers.is_empty() && self.keys.is_empty() && self.log.is_empty()
    }

    /// The entry.
    ///
    /// # Errors
    /// When the changes together do not make a map that may be published.
    pub fn finish(mut self) -> Result<Entry> {
        drop_interim_hierarchies(&mut self.changes);
        let map = if self.changes.is_empty() {
            MapStep::Keep
        } else {
            let increment = Increment::new(self.base.map(), self.time.confirmed_ms(), self.changes)?;
            map::check(&self.working)?;
            MapStep::Increment(increment)
        };
        Ok(Entry {
            sequence: self.sequence,
            base: self.base.epoch(),
            time_ms: self.time.confirmed_ms(),
            map,
            answers: self.answers,
            keys: self.keys.into_iter().collect(),
            log: self.log,
            forget_through: self.forget_through,
        })
    }
}

/// Keeps only the last CRUSH map of a round of boots. Every daemon and client would decode each of the others.
fn drop_interim_hierarchies(changes: &mut Vec<Change>) {
    let is_crush = |change: &Change| matches!(change, Change::Crush(_));
    let is_boot =
        |change: &Change| matches!(change, Change::OsdCreate { .. } | Change::OsdUp { .. } | Change::OsdWeight { .. });
    if changes.iter().all(|change| is_crush(change) || is_boot(change)) {
        let last = changes.iter().rfind(|change| is_crush(change)).cloned();
        changes.retain(is_boot);
        changes.extend(last);
    }
}

pub(crate) fn osd_state(draft: &Draft, osd: OsdId) -> Result<&OsdState> {
    draft
        .map()
        .osds
        .get(&osd)
        .ok_or_else(|| Error::not_found(format!("osd.{osd} does not exist; `osd ls` lists the OSDs")))
}
