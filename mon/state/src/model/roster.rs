//! Which monitors belong to the quorum, and which folder stands behind each number.
//!
//! A monitor promises votes and log entries by what its folder holds. One whose folder was lost has forgotten what it
//! promised, so it must never speak under its old number again: each folder draws a uuid when it is made, and gets a
//! number of its own, once, when it joins (decision 0110).
//!
//! Owns: numbers and folders, and the next step from the quorum that there is to the one that the map wants. Does not
//! know: how the consensus library takes a step.
//!
//! Invariants
//! 1. A number belongs to one folder for ever, and is never given again.
//! 2. A newcomer votes only after it has caught up; a majority of those who vote next answers when a step begins.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
};

use bytes::Bytes;
use map::ClusterMap;
use serde::{Deserialize, Serialize};
use types::{Error, MonGroup, MonId, MonUuid, Result};

use super::{
    entry::encode_json,
    state::{State, reserved::ROSTER_KEY},
};

/// What a cluster is founded with.
#[derive(Debug, Clone, PartialEq)]
pub struct Founding {
    /// The first map; it lists every monitor that may join at once.
    pub map: ClusterMap,
    /// Who agrees.
    pub roster: Roster,
}

/// Numbers and folders of monitors. Part of the replicated state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Roster {
    /// The line of monitors. Words of another line are not listened to.
    pub group: MonGroup,
    /// The next number to give.
    next: MonId,
    /// The folders that have come, by number; only of monitors that the map lists.
    folders: BTreeMap<MonId, MonUuid>,
}

impl Roster {
    /// The roster of a new line. The map lists monitors that may come; these have.
    pub fn new(group: MonGroup, map: &ClusterMap, folders: BTreeMap<MonId, MonUuid>) -> Self {
        let next = map.monitors.keys().next_back().map_or(1, |last| last.0 + 1);
        Self { group, next: MonId(next), folders }
    }

    pub(crate) fn of(state: &State) -> Result<Self> {
        state
            .keys()
            .get(ROSTER_KEY)
            .map_or_else(|| Err(Error::internal("the monitor state has no monitor roster")), Self::decode)
    }

    pub(crate) fn decode(stored: &Bytes) -> Result<Self> {
        serde_json::from_slice(stored)
            .map_err(|error| Error::damaged(format!("cannot read the monitor roster: {error}")))
    }

    pub(crate) fn encode(&self) -> (String, Option<Bytes>) {
        (ROSTER_KEY.to_owned(), Some(encode_json(self)))
    }

    /// A number that was never given.
    pub(crate) fn take_number(&mut self) -> MonId {
        let id = self.next;
        self.next = MonId(id.0 + 1);
        id
    }

    /// The folder behind a number, once it has come.
    pub(crate) fn folder(&self, id: MonId) -> Option<MonUuid> {
        self.folders.get(&id).copied()
    }

    pub(crate) fn arrive(&mut self, id: MonId, folder: MonUuid) {
        self.folders.insert(id, folder);
    }

    pub(crate) fn leave(&mut self, id: MonId) {
        self.folders.remove(&id);
    }
}

/// How far a member is that does not vote yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Learner {
    /// It answers and lacks entries.
    Behind,
    /// It has nearly all entries, and answers.
    CaughtUp,
    /// It does not answer.
    Silent,
}

/// The quorum as the consensus library has it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Members {
    /// Who votes.
    pub voters: BTreeSet<MonId>,
    /// Who only listens.
    pub learners: BTreeMap<MonId, Learner>,
    /// Who answers the leader, itself included.
    pub answering: BTreeSet<MonId>,
    /// A change of voters was begun and not ended: old and new voters must both agree until it is.
    pub is_changing: bool,
}

/// A step towards the quorum that the map wants.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MembershipStep {
    /// This one begins to listen.
    Admit(MonId, SocketAddr),
    /// From now on exactly these vote, and who voted before leaves.
    Vote(BTreeSet<MonId>),
    /// This one, who only listened, leaves.
    Dismiss(MonId),
}

impl State {
    /// The generation of monitors that this state belongs to; `None` before the cluster is bootstrapped.
    pub fn monitor_group(&self) -> Option<MonGroup> {
        Roster::of(self).ok().map(|roster| roster.group)
    }

    /// The next step from these members to the monitors that the map lists; nothing when all is as it shall be, or when
    /// a step has to wait.
    pub fn membership_step(&self, members: &Members) -> Option<MembershipStep> {
        let wanted = &self.map()?.map().monitors;
        let roster = Roster::of(self).ok()?;
        let is_member = |id: &MonId| members.voters.contains(id) || members.learners.contains_key(id);
        let newcomer = wanted.iter().find(|(id, _)| roster.folder(**id).is_some() && !is_member(id));
        if let Some((id, monitor)) = newcomer {
            return Some(MembershipStep::Admit(*id, monitor.address));
        }
        let learners = members.learners.iter().filter(|(id, _)| wanted.contains_key(id));
        let (mut next, mut is_awaited) = (members.voters.clone(), false);
        for (id, learner) in learners {
            match learner {
                Learner::CaughtUp => drop(next.insert(*id)),
                Learner::Behind => is_awaited = true,
                Learner::Silent => {}
            }
        }
        // Who leaves makes the quorum smaller; a newcomer who is on the way and may take the place is waited for.
        if !is_awaited {
            next.retain(|id| wanted.contains_key(id));
        }
        let is_safe = next.intersection(&members.answering).count() * 2 > next.len();
        if is_safe && (next != members.voters || members.is_changing) {
            return Some(MembershipStep::Vote(next));
        }
        members.learners.keys().find(|id| !wanted.contains_key(id)).map(|id| MembershipStep::Dismiss(*id))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{founded, monitor_uuid};

    fn ids(ids: &[u64]) -> BTreeSet<MonId> {
        ids.iter().copied().map(MonId).collect()
    }

    fn members(voters: &[u64], learners: &[(u64, Learner)], answering: &[u64]) -> Members {
        let learners = learners.iter().map(|(id, learner)| (MonId(*id), *learner)).collect();
        Members { voters: ids(voters), learners, answering: ids(answering), is_changing: false }
    }

    /// A newcomer listens first, then votes; who left the map leaves the quorum when nobody is on the way.
    #[test]
    fn steps_lead_from_the_quorum_that_is_to_the_one_that_the_map_wants() {
        let state = founded(&[1, 2, 3], &[1, 2, 3]);
        let address = |id| state.map().unwrap().map().monitors[&MonId(id)].address;
        let step = |voters: &[u64], learners: &[(u64, Learner)], answering: &[u64]| {
            state.membership_step(&members(voters, learners, answering))
        };
        assert_eq!(step(&[1, 2, 3], &[], &[1, 2, 3]), None);
        assert_eq!(step(&[1, 2], &[], &[1, 2]), Some(MembershipStep::Admit(MonId(3), address(3))));
        assert_eq!(step(&[1, 2], &[(3, Learner::Behind)], &[1, 2, 3]), None);
        assert_eq!(step(&[1, 2], &[(3, Learner::Silent)], &[1, 2]), None);
        assert_eq!(step(&[1, 2], &[(3, Learner::CaughtUp)], &[1, 2, 3]), Some(MembershipStep::Vote(ids(&[1, 2, 3]))));
        // 9 was replaced by 3: they change places in one step.
        assert_eq!(step(&[1, 2, 9], &[(3, Learner::Behind)], &[1, 2, 3]), None);
        assert_eq!(
            step(&[1, 2, 9], &[(3, Learner::CaughtUp)], &[1, 2, 3]),
            Some(MembershipStep::Vote(ids(&[1, 2, 3])))
        );
        assert_eq!(step(&[1, 2, 3, 9], &[], &[1, 2, 9]), Some(MembershipStep::Vote(ids(&[1, 2, 3]))));
        assert_eq!(step(&[1, 2, 3, 9], &[], &[1, 9]), None, "two of the three who would vote do not answer");
        assert_eq!(step(&[1, 2, 3], &[(9, Learner::Silent)], &[1, 2, 3]), Some(MembershipStep::Dismiss(MonId(9))));
        let unfinished = Members { is_changing: true, ..members(&[1, 2, 3], &[], &[1, 2]) };
        assert_eq!(state.membership_step(&unfinished), Some(MembershipStep::Vote(ids(&[1, 2, 3]))));
    }

    #[test]
    fn who_never_came_is_not_waited_for_and_numbers_are_not_given_twice() {
        let state = founded(&[1, 2, 3], &[1]);
        assert_eq!(state.membership_step(&members(&[1], &[], &[1])), None);
        let mut roster = Roster::of(&state).unwrap();
        assert_eq!(roster.take_number(), MonId(4));
        roster.arrive(MonId(4), monitor_uuid(4));
        roster.leave(MonId(4));
        assert_eq!(roster.take_number(), MonId(5));
    }
}
