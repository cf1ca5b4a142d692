//! The parts of a description that need hosts which have not joined. The leader carries them out when it can.
//!
//! Invariants
//! 1. Each part is carried out once. The leader never undoes a later command of the operator.

use std::collections::BTreeMap;

use protection::Goal;
use records::{
    CLUSTER_FILE,
    cluster_file::{Description, Pool},
};
use serde::{Deserialize, Serialize};
use types::{Error, Result};

use super::{Draft, Report, View, goal, hosts, names, pools};
use crate::{
    model::{
        entry::{LogLevel, encode_json},
        state::KEY_VALUE_BYTES_MAX,
    },
    planning::{
        failure_domain::is_whole,
        protection::Record,
        shared_devices,
        view::{check_room, pool_by_name},
    },
};

/// The record [`CLUSTER_FILE`].
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Awaited {
    /// The goal whose layout the pools still need. The planner alone never chooses that of two domains.
    #[serde(skip_serializing_if = "Option::is_none")]
    goal: Option<Goal>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub pools: BTreeMap<String, Pool>,
    /// The pools about which the cluster log has a warning.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    reported: Vec<String>,
}

impl Awaited {
    pub fn decode(stored: Option<&bytes::Bytes>) -> Result<Self> {
        let key = CLUSTER_FILE.pattern;
        let damaged = |error| Error::damaged(format!("cannot read the config-key {key}: {error}; remove it"));
        Ok(stored.map(|stored| serde_json::from_slice(stored)).transpose().map_err(damaged)?.unwrap_or_default())
    }

    fn store(&self, view: &View<'_>, draft: &mut Draft) -> Result<()> {
        let (key, value) = (CLUSTER_FILE.pattern, encode_json(self));
        if value.len() > KEY_VALUE_BYTES_MAX {
            let bytes = value.len();
            return Err(Error::invalid(format!(
                "the waiting pools need {bytes} bytes; the limit is {KEY_VALUE_BYTES_MAX}"
            )));
        }
        if draft.key(view.state, key) != Some(&value) {
            check_room(view, draft, key, value.len())?;
            draft.set_key(key.to_owned(), Some(value));
        }
        Ok(())
    }

    /// Replaces the parts that a description has.
    pub fn store_remainder(
        view: &View<'_>,
        draft: &mut Draft,
        wanted: &Description,
        pools: BTreeMap<String, Pool>,
        report: &mut Report,
    ) -> Result<()> {
        let (mut awaited, record) =
            (Self::decode(draft.key(view.state, CLUSTER_FILE.pattern))?, Record::planned(view.state, draft)?);
        if wanted.goal.is_some() {
            awaited.goal = record.awaits_move.then_some(record.goal);
        }
        if !wanted.pools.is_empty() && awaited.pools != pools {
            let new = pools.iter().filter(|(name, pool)| awaited.pools.get(*name) != Some(pool)).map(|(name, _)| name);
            report.changes.extend(names(new).map(|pools| format!("schedule the creation of pool {pools}")));
            let omitted = names(awaited.pools.keys().filter(|name| !wanted.pools.contains_key(*name)));
            report.changes.extend(omitted.map(|pools| format!("cancel the creation of pool {pools}")));
            (awaited.pools, awaited.reported) = (pools, Vec::new());
        }
        awaited.store(view, draft)
    }

    fn plan_layout(&mut self, view: &View<'_>, draft: &mut Draft, has_pending: bool) -> Result<()> {
        let record = Record::planned(view.state, draft)?;
        self.goal =
            self.goal.filter(|own| record.awaits_move && *own == record.goal && !goal::has_erasure(draft.map()));
        let Some(Goal::Above(level)) = self.goal else { return Ok(()) };
        if has_pending || !is_whole(view) || !goal::has_final_layout(draft.map(), level) {
            return Ok(());
        }
        let checkpoint = draft.checkpoint();
        let lines = goal::set(view, draft, self.goal)?;
        if Record::planned(view.state, draft)?.awaits_move {
            draft.roll_back(checkpoint);
        } else {
            lines.into_iter().for_each(|line| draft.log(LogLevel::Info, line));
            self.goal = None;
        }
        Ok(())
    }

    fn plan_pools(&mut self, view: &View<'_>, draft: &mut Draft, has_pending: bool) -> Result<()> {
        self.pools.retain(|name, _| pool_by_name(draft.map(), name).is_err());
        for (name, wanted) in self.pools.clone() {
            if pools::must_wait(view, draft, &wanted, has_pending)? {
                continue;
            }
            let checkpoint = draft.checkpoint();
            let created = pools::create_placed(view, draft, &name, &wanted);
            match created.and_then(|()| shared_devices::check_changes(view, draft, &checkpoint)) {
                Ok(()) => {
                    draft.log(LogLevel::Info, format!("created pool '{name}' of the cluster file"));
                    self.pools.remove(&name);
                }
                Err(error) => {
                    draft.roll_back(checkpoint);
                    if !has_pending && !self.reported.contains(&name) {
                        let line = format!("cannot create pool '{name}' of the cluster file yet: {}", error.message);
                        draft.log(LogLevel::Warning, line);
                        self.reported.push(name);
                    }
                }
            }
        }
        self.reported.retain(|name| self.pools.contains_key(name));
        Ok(())
    }
}

/// Carries out the parts that have become possible. Like the planner, it needs a round that has changed nothing else.
pub(crate) fn plan_awaited(view: &View<'_>, draft: &mut Draft) -> Result<()> {
    let mut awaited = Awaited::decode(view.state.keys().get(CLUSTER_FILE.pattern))?;
    if awaited == Awaited::default() || !draft.is_empty() {
        return Ok(());
    }
    let has_pending = !hosts::pending(view, draft).is_empty();
    awaited.plan_layout(view, draft, has_pending)?;
    if draft.is_empty() {
        awaited.plan_pools(view, draft, has_pending)?;
    }
    awaited.store(view, draft)
}
