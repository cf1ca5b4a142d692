//! The first election of a monitor that starts.
//!
//! Who lost a leader waits for a while, lest he depose one who is only slow. Who starts has lost nobody: he asks the others. Once a
//! majority has heard of no leader since it started, nobody can be leading, and one of them stands for election at once.
//!
//! Owns: who of them stands, and when the library's own patience begins to count. Does not know: votes. Whoever stands needs those of a
//! majority, so a mistake here costs time and nothing else.
//!
//! Invariants
//! 1. While somebody who answers is led by another, nobody stands here.
//! 2. Of those who reach each other one stands: whose log says most, and of equals the one with the highest number.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use serde::{Deserialize, Serialize};
use tokio::{
    sync::Notify,
    task::JoinSet,
    time::{Instant, timeout_at},
};

use super::{network::Connection, raft::LogId};

/// For the others to answer. One that is down must not hold up those that are there.
const ANSWER_WITHIN: Duration = Duration::from_millis(500);
/// Before they are asked again: monitors that start together open their doors some moments apart.
const PAUSE: Duration = Duration::from_millis(50);

/// What a monitor would stand with. The greatest gets the votes of all others.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Claim {
    /// The end of its log.
    pub last: Option<LogId>,
    pub member: u64,
}

/// What a monitor says to one that starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Prospect {
    /// There is a leader.
    Led,
    /// There was a leader or a candidate since it started, who may be gone: patience decides.
    Unsettled,
    /// It started, too, and has heard of nobody.
    Waiting(Claim),
}

/// How the first election goes on after a round of questions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Next {
    Stand,
    Ask,
    /// The library's patience decides.
    Leave,
}

/// The first election, as one monitor sees it.
#[derive(Debug)]
pub(super) struct FirstElection {
    own: Claim,
    progress: Mutex<Progress>,
    /// Somebody asked who leaves it to this monitor to stand, or the election is over.
    news: Notify,
}

#[derive(Debug)]
struct Progress {
    is_over: bool,
    /// The greatest claim of all who asked.
    greatest: Claim,
}

impl FirstElection {
    pub fn new(own: Claim) -> Self {
        Self { own, progress: Mutex::new(Progress { is_over: false, greatest: own }), news: Notify::new() }
    }

    fn progress(&self) -> MutexGuard<'_, Progress> {
        self.progress.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Answers another monitor that starts. From now on this one leaves it to him if he has the greater claim.
    pub fn answer(&self, asker: Claim) -> Prospect {
        let mut progress = self.progress();
        if progress.is_over {
            return Prospect::Unsettled;
        }
        progress.greatest = progress.greatest.max(asker);
        if asker < self.own {
            self.news.notify_one();
        }
        Prospect::Waiting(self.own)
    }

    pub fn is_over(&self) -> bool {
        self.progress().is_over
    }

    /// A leader or a candidate was heard, or this monitor is one.
    pub fn end(&self) {
        self.progress().is_over = true;
        self.news.notify_one();
    }

    /// Waits until this monitor knows whether it shall stand for election at once. It ends without when a leader or a candidate
    /// is heard, and when for so long nobody said that there is a leader.
    pub async fn shall_stand(
        &self,
        others: &BTreeMap<u64, Connection>,
        voters: &[BTreeSet<u64>],
        patience: Duration,
    ) -> bool {
        let mut until = Instant::now() + patience;
        while Instant::now() < until {
            let answers = self.ask(others).await;
            if answers.values().any(|answer| *answer == Prospect::Led) {
                until = Instant::now() + patience;
            }
            match self.decide(&answers, voters) {
                Next::Stand => return true,
                Next::Leave => return false,
                Next::Ask => {}
            }
            // Asked again either way.
            let _ = timeout_at(until.min(Instant::now() + PAUSE), self.news.notified()).await;
        }
        false
    }

    async fn ask(&self, others: &BTreeMap<u64, Connection>) -> BTreeMap<u64, Prospect> {
        let mut questions = JoinSet::new();
        for (id, connection) in others {
            let (id, connection, own) = (*id, connection.clone(), self.own);
            questions.spawn(async move { (id, connection.prospect(own, ANSWER_WITHIN).await) });
        }
        let mut answers = BTreeMap::new();
        while let Some(answered) = questions.join_next().await {
            if let Ok((id, Ok(answer))) = answered {
                answers.insert(id, answer);
            }
        }
        answers
    }

    /// Who decides to stand here has said so to everybody who asks later, and has heard everybody who asked before.
    fn decide(&self, answers: &BTreeMap<u64, Prospect>, voters: &[BTreeSet<u64>]) -> Next {
        let mut progress = self.progress();
        if progress.is_over {
            return Next::Leave;
        }
        if answers.values().any(|answer| *answer == Prospect::Led) {
            return Next::Ask;
        }
        let mut greatest = progress.greatest;
        let mut waiting = BTreeSet::from([self.own.member]);
        for (id, answer) in answers {
            let Prospect::Waiting(claim) = answer else { return Next::Leave };
            greatest = greatest.max(*claim);
            waiting.insert(*id);
        }
        let is_majority = |voters: &BTreeSet<u64>| voters.intersection(&waiting).count() * 2 > voters.len();
        if greatest > self.own || !voters.iter().all(is_majority) {
            return Next::Ask;
        }
        progress.is_over = true;
        Next::Stand
    }
}
