//! The operations on a mirror, as sequences of actions that can be interrupted anywhere.

use std::cmp::Ordering;

use types::{Error, ErrorCode, Result};

use crate::{Checkpoint, Replica, history::DEMOTED_SUFFIX, key};

/// What an operator or a job requests for the local replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Operation {
    /// Copies everything that was written before to the peer. The shell holds the peer's lock.
    Sync {
        /// Discards the peer's writes that the local replica never received.
        resync: bool,
    },
    /// Stops writes to a primary and takes its last snapshot.
    Demote,
    /// Makes a secondary writable. The shell holds its lock.
    Promote {
        /// Does not require the last content of a demoted primary.
        force: bool,
    },
    /// Lets the next sync discard the writes that the primary never received.
    RequestResync,
    /// Removes the mirror's keys and snapshots. The shell holds the lock of a secondary.
    Disable {
        /// Allows it for a secondary.
        force: bool,
    },
}

/// A change of one replica.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Sets a key.
    Set(&'static str, String),
    /// Removes a key, if it exists.
    Unset(String),
    /// Allows or stops the writes of clients.
    SetWritable(bool),
    /// Sets [`key::CHANGED`] if the content differs from the newest snapshot. Replicas that refuse writes skip this.
    Inspect,
    /// Takes a mirror snapshot.
    TakeSnapshot(String),
    /// Removes a mirror snapshot.
    RemoveSnapshot(String),
    /// Undoes an unfinished copy: restores the newest snapshot, and then removes [`key::PROGRESS`].
    RollBack,
}

/// What a shell must do.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// Changes the local replica.
    Local(Step),
    /// Changes the peer.
    Peer(Step),
    /// Finishes the peer's interrupted copy, if the local replica still has its snapshot.
    Resume {
        /// The sync discards writes of the peer.
        has_diverged: bool,
    },
    /// Sets the peer's [`key::PROGRESS`], gives it the content and then the name of a snapshot, and removes the key.
    /// Does nothing if the peer has the snapshot and not the key.
    Copy(String),
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Phase {
    Begin,
    HandOver,
    Resume,
    Copy,
    Record(String),
    Snapshot,
    Decide,
    Clear,
    End(Result<()>),
}

/// One run of an operation.
#[derive(Debug, Clone)]
pub struct Machine {
    operation: Operation,
    random: u64,
    phase: Phase,
    /// The demotion that a sync delivers.
    demotion: Option<String>,
    /// The target's [`key::SYNCED`] when the sync accepted the target.
    accepted: Option<String>,
}

type Transition = Result<(Vec<Action>, Phase)>;

const DONE: Phase = Phase::End(Ok(()));

fn unset(key: &str) -> Step {
    Step::Unset(key.to_owned())
}

fn unset_present(replica: &Replica, keys: &[&str]) -> Vec<Step> {
    keys.iter().filter(|key| replica.has(key)).map(|key| unset(key)).collect()
}

fn locally(steps: impl IntoIterator<Item = Step>) -> Vec<Action> {
    steps.into_iter().map(Action::Local).collect()
}

/// An unfinished copy cannot be told from the writes of clients.
fn inspect(replica: &Replica) -> Option<Step> {
    (!replica.has(key::PROGRESS) && !replica.has(key::CHANGED)).then_some(Step::Inspect)
}

impl Machine {
    /// `random` must differ from that of every other run.
    pub fn new(operation: Operation, random: u64) -> Self {
        Self { operation, random, phase: Phase::Begin, demotion: None, accepted: None }
    }

    /// Returns whether the operation has anything to do, or why it is refused. A shell calls this before it takes a lock.
    pub fn check(operation: Operation, local: &Replica, peer: Option<&Replica>) -> Result<bool> {
        Ok(!Self::new(operation, 0).handle(local, peer, 0)?.is_empty())
    }

    /// Returns the next actions, and none at the end. Only a sync has a `peer`.
    ///
    /// # Errors
    /// `NotFound` if the replica is not mirrored, and `Exists` if the replicas' state does not allow the operation.
    pub fn handle(&mut self, local: &Replica, peer: Option<&Replica>, now_ms: u64) -> Result<Vec<Action>> {
        loop {
            if let Phase::End(result) = &self.phase {
                return result.clone().map(|()| Vec::new());
            }
            let actions;
            (actions, self.phase) = match (self.operation, peer) {
                (Operation::Sync { resync }, Some(peer)) => self.sync(local, peer, resync, now_ms)?,
                (Operation::Sync { .. }, None) => return Err(Error::internal("a sync needs a peer")),
                (Operation::Demote, _) => self.demote(local, now_ms)?,
                (Operation::Promote { force }, _) => self.promote(local, force)?,
                (Operation::RequestResync, _) => request_resync(local)?,
                (Operation::Disable { force }, _) => self.disable(local, force)?,
            };
            self.assert_invariants();
            if !actions.is_empty() {
                return Ok(actions);
            }
        }
    }

    fn assert_invariants(&self) {
        let is_sync = matches!(self.operation, Operation::Sync { .. });
        assert!(is_sync || self.demotion.is_none(), "only a sync delivers a demotion");
        if let (Phase::Record(copied), Some(demotion)) = (&self.phase, &self.demotion) {
            assert_eq!(copied, demotion, "the sync of a demoted primary ends with its last snapshot");
        }
    }

    /// Returns the snapshot's name and the steps that take it. A mirror without a generation begins its first.
    fn plan_snapshot(&self, replica: &Replica, now_ms: u64, suffix: &str) -> Result<(String, Vec<Step>)> {
        let (mut history, own) = (replica.history()?, replica.own_generation()?);
        let generation = own.clone().unwrap_or_else(|| history.begin(&replica.id, replica.newest(), self.random));
        let name = generation.snapshot_name(now_ms, self.random, suffix);
        let begin = own.is_none().then(|| Step::Set(key::HISTORY, history.encode()));
        Ok((name.clone(), begin.into_iter().chain([Step::TakeSnapshot(name)]).collect()))
    }

    /// The record follows the snapshot. A source that returns to the moment between them must not have only the record.
    fn plan_snapshot_for(&self, source: &Replica, target: &Replica, now_ms: u64) -> Result<(String, Vec<Step>)> {
        let (sent, found) = (source.sent(), target.newest());
        let (name, mut steps) =
            self.plan_snapshot(source, now_ms, &format!("-{}", sent.next_number(&target.id, found)))?;
        steps.push(Step::Set(key::SENT, sent.with(&target.id, &name, found)));
        Ok((name, steps))
    }

    fn demote(&self, replica: &Replica, now_ms: u64) -> Transition {
        replica.mirror_id()?;
        if self.phase == Phase::Begin && replica.is_writable {
            let mut steps = unset_present(replica, &[key::PROMOTING, key::RESYNC, key::CHANGED]);
            steps.extend([Step::Set(key::DEMOTING, String::new()), Step::SetWritable(false)]);
            return Ok((locally(steps), Phase::Snapshot));
        }
        if !replica.has(key::DEMOTING) {
            return Ok((Vec::new(), DONE));
        }
        let (_, steps) = self.plan_snapshot(replica, now_ms, DEMOTED_SUFFIX)?;
        Ok((locally(steps.into_iter().chain([unset(key::DEMOTING)])), DONE))
    }

    fn promote(&self, replica: &Replica, force: bool) -> Transition {
        replica.mirror_id()?;
        if replica.is_writable {
            return Ok((Vec::new(), DONE));
        }
        let allowed = check_promotion(replica, force);
        if self.phase == Phase::Begin {
            // A refusal must still remove the key of an interrupted promotion.
            if !replica.has(key::PROMOTING) {
                allowed?;
            }
            let inspect = inspect(replica).filter(|_| !force);
            return Ok((locally([Step::Set(key::PROMOTING, String::new())].into_iter().chain(inspect)), Phase::Decide));
        }
        if allowed.is_err() {
            return Ok((locally([unset(key::PROMOTING)]), Phase::End(allowed)));
        }
        let mut history = replica.history()?;
        history.begin(&replica.id, replica.newest(), self.random);
        let mut steps = Vec::from_iter(replica.has(key::PROGRESS).then_some(Step::RollBack));
        steps.extend([Step::SetWritable(true), Step::Set(key::HISTORY, history.encode())]);
        let obsolete = [key::RESYNC, key::CHANGED, key::DIVERGED, key::FAILED_SYNCS, key::PROMOTING];
        steps.extend(unset_present(replica, &obsolete));
        Ok((locally(steps), DONE))
    }

    fn disable(&self, replica: &Replica, force: bool) -> Transition {
        replica.mirror_id()?;
        if self.phase == Phase::Begin && !replica.is_writable {
            if !force {
                return Err(Error::exists(format!("{replica} is not the primary; use --force")));
            }
            let roll_back = replica.has(key::PROGRESS).then_some(Step::RollBack);
            return Ok((locally(roll_back.into_iter().chain([Step::SetWritable(true)])), Phase::Clear));
        }
        let snapshots = replica.snapshots.iter().cloned().map(Step::RemoveSnapshot);
        let keys = replica.keys.keys().filter(|name| *name != key::ID).map(|name| unset(name));
        Ok((locally(snapshots.chain(keys).chain([unset(key::ID)])), DONE))
    }

    fn sync(&mut self, source: &Replica, target: &Replica, resync: bool, now_ms: u64) -> Transition {
        check_pair(source, target)?;
        match &self.phase {
            Phase::Begin => {
                check_divergence(source, target, resync)?;
                let source = inspect(source).filter(|_| !source.is_writable).map(Action::Local);
                Ok((inspect(target).map(Action::Peer).into_iter().chain(source).collect(), Phase::HandOver))
            }
            Phase::HandOver => {
                check_divergence(source, target, resync)?;
                self.demotion = source.demotion().map(str::to_owned);
                self.accepted = target.get(key::SYNCED).map(str::to_owned);
                Ok((locally(plan_hand_over(source, target)?), Phase::Resume))
            }
            // The lock does not stop a process that has returned with a snapshot of its machine's memory.
            _ if target.get(key::SYNCED) != self.accepted.as_deref() => {
                Err(Error::retry(format!("another sync has changed the peer's {target} meanwhile")))
            }
            // A promotion sets its key before it reads the hand-over, and removes it only when the replica is writable.
            _ if source.demotion() != self.demotion.as_deref() && !matches!(self.phase, Phase::Record(_)) => {
                Err(Error::retry(format!("the role of {source} has changed during the sync")))
            }
            Phase::Resume if self.demotion.is_some() && source.has(key::PROMOTING) => {
                Err(Error::exists(format!("{source} is being promoted; if that was interrupted, repeat it")))
            }
            Phase::Resume => {
                let has_diverged = check_divergence(source, target, resync)?;
                let discard = [Step::Set(key::PROGRESS, Checkpoint::default().encode()), unset(key::CHANGED)];
                let discard = discard.into_iter().filter(|_| target.has(key::CHANGED)).map(Action::Peer);
                Ok((discard.chain([Action::Resume { has_diverged }]).collect(), Phase::Copy))
            }
            // The keys are read before the rest. In the last observation, a new demotion that had not yet taken its
            // snapshot may therefore have looked like an earlier one that a promotion has cancelled.
            Phase::Copy if self.demotion.is_some() && source.has(key::DEMOTING) => {
                Err(Error::retry(format!("{source} was demoted again during the sync")))
            }
            Phase::Copy => {
                let (name, mut steps) = match &self.demotion {
                    Some(demotion) => (demotion.clone(), Vec::new()),
                    None if source.is_writable => self.plan_snapshot_for(source, target, now_ms)?,
                    None => return Err(Error::retry(format!("{source} was demoted during the sync"))),
                };
                // A sync that keeps failing must not pile up snapshots.
                let undelivered = source.snapshots.iter().filter(|old| source.is_writable && !target.holds(old));
                steps.extend(undelivered.cloned().map(Step::RemoveSnapshot));
                Ok((locally(steps).into_iter().chain([Action::Copy(name.clone())]).collect(), Phase::Record(name)))
            }
            Phase::Record(name) => Ok((plan_record(source, target, name)?, DONE)),
            phase => Err(Error::internal(format!("a sync has no phase {phase:?}"))),
        }
    }
}

fn request_resync(replica: &Replica) -> Transition {
    replica.mirror_id()?;
    if replica.is_writable || replica.has(key::DEMOTING) {
        return Err(Error::exists(format!("{replica} is a primary; demote it first")));
    }
    Ok((locally([Step::Set(key::RESYNC, replica.newest().unwrap_or_default().to_owned())]), DONE))
}

fn check_promotion(replica: &Replica, force: bool) -> Result<()> {
    let defect = match replica.demotion() {
        _ if replica.newest().is_none() => "has no mirror snapshot; its first sync has not finished",
        _ if force => return Ok(()),
        Some(demotion) if replica.successor(demotion).is_some() => {
            "has handed its role over to its peer; promote the peer, or demote it and sync back; --force loses the \
             peer's writes"
        }
        _ if replica.has(key::CHANGED) && replica.own_generation()?.is_none() => {
            "was changed by a client although it is a secondary; resync it, or keep the changes with --force"
        }
        Some(_) if !replica.has(key::PROGRESS) => return Ok(()),
        _ => {
            "does not have the last content of the primary; demote the primary and sync, or use --force to lose its \
             writes since the last sync"
        }
    };
    Err(Error::exists(format!("{replica} {defect}")))
}

/// Both sides name the same replica to demote: the one that was promoted earlier.
fn split_brain(source: &Replica, target: &Replica) -> Result<Error> {
    let remedy = match source.generation()?.cmp(&target.generation()?) {
        Ordering::Less => "the peer was promoted later, so run `ika mirror demote` here",
        Ordering::Greater => "this side was promoted later, so run `ika mirror demote` on the peer",
        Ordering::Equal => "run `ika mirror demote` on the side whose writes you can give up",
    };
    Ok(Error::exists(format!("split brain: {remedy}; the peer's {target} is a primary too")))
}

fn check_pair(source: &Replica, target: &Replica) -> Result<()> {
    if source.is_split_from(target) {
        return Err(split_brain(source, target)?);
    }
    let defect = if !target.has(key::ID) || target.get(key::ID) != source.get(key::ID) {
        "exists and is not a mirror of the source"
    } else if target.is_writable {
        "is a primary; demote it first, or mirror in the other direction"
    } else if target.has(key::DEMOTING) {
        "has an unfinished demotion; demote it again"
    } else {
        return Ok(());
    };
    Err(Error::exists(format!("the peer's {target} {defect}")))
}

/// Returns whether the sync discards writes of the target.
fn check_divergence(source: &Replica, target: &Replica, resync: bool) -> Result<bool> {
    if !source.is_writable && (source.demotion().is_none() || source.has(key::DEMOTING)) {
        return Err(Error::exists(format!("{source} is neither a primary nor fully demoted")));
    }
    if !source.is_writable && source.has(key::PROGRESS) {
        return Err(Error::exists(format!("{source} is the target of an unfinished sync; finish that sync first")));
    }
    if !source.is_writable && source.has(key::CHANGED) {
        let advice = "promote it, stop its clients and demote it again";
        return Err(Error::exists(format!("{source} was changed after its demotion; {advice}")));
    }
    let is_ancestor = target.newest().map_or(Ok(true), |newest| source.descends_from(target, newest))?;
    if is_ancestor && !target.has(key::CHANGED) {
        return Ok(false);
    }
    let advice = if !is_ancestor && source.demotion().is_some_and(|demotion| target.holds(demotion)) {
        "mirror in the other direction, or promote the source with --force"
    } else if resync || target.get(key::RESYNC) == Some(target.newest().unwrap_or_default()) {
        return Ok(true);
    } else if source.is_reverted_for(target)? {
        return Err(Error::coded(
            ErrorCode::Diverged,
            format!(
                "{source} has returned to an earlier state, and the peer has later writes; on the peer, keep them with \
                 `ika mirror promote RESOURCE --force`, or discard them with `ika mirror resync RESOURCE`"
            ),
        ));
    } else {
        "discard them with `ika mirror resync` on the peer, or keep them by mirroring in the other direction"
    };
    Err(Error::exists(format!("the peer's {target} has changes that the source lacks; {advice}")))
}

/// Passes the right to be promoted to the target, before the target receives the demotion's snapshot.
fn plan_hand_over(source: &Replica, target: &Replica) -> Result<Option<Step>> {
    // A sync may also run backwards, toward the replica that was demoted.
    let Some(demotion) = source.demotion().filter(|demotion| target.successor(demotion).is_none()) else {
        return Ok(None);
    };
    match source.successor(demotion) {
        None => Ok(Some(Step::Set(key::HANDOVER, format!("{demotion} {}", target.id)))),
        Some(id) if id == target.id => Ok(None),
        Some(id) => Err(Error::exists(format!("{source} has handed its role over to the replica with id `{id}`"))),
    }
}

/// Records a complete sync on both replicas, and removes their older snapshots.
fn plan_record(source: &Replica, target: &Replica, snapshot: &str) -> Result<Vec<Action>> {
    let record = |replica: &Replica, removes: bool| {
        let older = &replica.snapshots[..replica.snapshots.iter().position(|own| own == snapshot).unwrap_or(0)];
        let older = older.iter().filter(|_| removes).cloned().map(Step::RemoveSnapshot);
        let cleared = unset_present(replica, &[key::DIVERGED]);
        Vec::from_iter([Step::Set(key::SYNCED, snapshot.to_owned())].into_iter().chain(cleared).chain(older))
    };
    let history = source.history()?.leading_to(Some(snapshot));
    let is_news = history.last().is_some() && history != target.history()?;
    let mut steps = Vec::from_iter(is_news.then(|| Step::Set(key::HISTORY, history.encode())));
    steps.extend(unset_present(target, &[key::RESYNC]).into_iter().chain(record(target, true)));
    // A demoted primary is cleaned up when it is next synced as a secondary.
    Ok(steps.into_iter().map(Action::Peer).chain(locally(record(source, source.is_writable))).collect())
}
