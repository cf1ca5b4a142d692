//! The one task that owns the leader's machine.
//!
//! Owns: the machine while this monitor leads, and whom each answer goes to. Does not know: what a request means, or
//! where it came from. It hears requests, outcomes and time, and carries out actions; it decides nothing.
//!
//! Invariants
//! 1. The machine exists only after this monitor confirmed its lead and applied all that earlier leaders had agreed on,
//!    and never longer than its term.
//! 2. Each inquiry is answered once or its sender is dropped, which means: ask the next leader.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use mon_state::{
    Action, Applied, Census, Checks, Event, Founding, Leader, Quorum, Secrets, Sender, Token, Vitals, encode_entry,
};
use tokio::{
    sync::{mpsc, oneshot},
    time,
};
use types::{EntityKind, EntityName, Error, ErrorKind, MonId, Release, Result};
use wire::{ControlCall, ControlReply, ControlRequest};

use crate::{
    consensus::{Consensus, SharedState, Standing},
    host::{Host, instant_of},
};

/// Inquiries on their way to the desk. The machine has its own, larger queue; this only decouples the tasks.
pub(crate) const INQUIRIES_MAX: usize = 1024;
/// Askers that wait for an answer. Twice what the machine queues; the rest waits for a confirmation of the lead.
const WAITING_MAX: usize = 2 * mon_state::QUEUE_MAX;
/// Outcomes on their way back: one proposal, one confirmation, one beginning and one change of members at a time, of at
/// most two terms.
const OUTCOMES_MAX: usize = 16;

/// Before the lead is tried to be confirmed once more; less than a heartbeat.
const BEGIN_PAUSE: Duration = Duration::from_millis(100);

/// How long a new leader waits for the clocks of a minority. A dead host delays each election by this much.
const FIRST_VITALS_GRACE: Duration = Duration::from_millis(50);

/// How often members say how their clocks and disks are.
const ASK_HOSTS_EVERY: Duration = Duration::from_secs(10);

/// A request for the leader. When the sender of the answer is dropped, this monitor does not lead (any more).
pub(crate) struct Inquiry {
    pub asker: EntityName,
    /// `None` if a monitor of the first release forwarded the request.
    pub release: Option<Release>,
    /// A census that was taken for this request.
    pub census: Option<Census>,
    pub request: ControlCall,
    pub answer: oneshot::Sender<ControlReply>,
}

impl Inquiry {
    /// Whether a daemon repeats this query for as long as it runs. Nobody waits for such a reply, so the next heartbeat
    /// confirms it. A confirmation of its own would cost a call to each follower (decision 0823).
    fn is_poll(&self) -> bool {
        let ControlCall::Request(ControlRequest::Command(command)) = &self.request else { return false };
        match command.prefix.as_str() {
            "auth own-pending-key" => true,
            "status" | "fs status" => self.asker.kind == EntityKind::Mgr,
            prefix => prefix.starts_with("mon watch"),
        }
    }
}

/// The asker of an inquiry that has no answer yet.
struct Waiting {
    answer: oneshot::Sender<ControlReply>,
    is_poll: bool,
}

/// Which machine a task works for. One term may see several: a leader that was cut off for a while begins anew, and what
/// its former machine proposed must not be taken for the new one's.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Reign(u64);

/// What a task that the desk started comes to.
enum Outcome {
    /// The lead of this term is confirmed, and these members have reported their clocks.
    Begun(u64, BTreeMap<MonId, Vitals>),
    /// The lead of this term could not be confirmed yet.
    NotBegun(u64),
    /// The proposal of this machine.
    Proposed(Reign, Result<Applied>),
    /// A quorum confirmed this machine's lead, or not.
    Confirmed(Reign, Result<()>),
    /// What members say of their hosts.
    Vitals(Reign, BTreeMap<MonId, Vitals>),
    /// A step to another membership, taken or not.
    MembersChanged(Reign, Result<()>),
}

type Answers = Vec<(oneshot::Sender<ControlReply>, ControlReply)>;

/// What exists while this monitor leads.
struct Leading {
    reign: Reign,
    term: u64,
    machine: Leader,
    waiting: BTreeMap<Token, Waiting>,
    /// Answers for the next confirmation, and those of the one under way.
    unconfirmed: Answers,
    confirming: Option<Answers>,
    /// A step to another membership is under way.
    is_changing_members: bool,
    /// When members are asked for their hosts again; not while they are being asked.
    ask_hosts_at: Option<time::Instant>,
    quorum: BTreeSet<MonId>,
}

/// The desk.
pub(crate) struct Desk {
    id: MonId,
    founding: Option<Founding>,
    secrets: Secrets,
    host: Arc<dyn Host>,
    consensus: Arc<dyn Consensus>,
    shared: Arc<SharedState>,
    inquiries: mpsc::Receiver<Inquiry>,
    outcomes: mpsc::Receiver<Outcome>,
    outcome_sender: mpsc::Sender<Outcome>,
    leading: Option<Leading>,
    /// The term whose lead is being confirmed.
    beginning: Option<u64>,
    token_next: u64,
    reign_next: u64,
}

impl Desk {
    pub fn new(
        id: MonId,
        founding: Option<Founding>,
        secrets: Secrets,
        host: Arc<dyn Host>,
        consensus: Arc<dyn Consensus>,
        shared: Arc<SharedState>,
        inquiries: mpsc::Receiver<Inquiry>,
    ) -> Self {
        let (outcome_sender, outcomes) = mpsc::channel(OUTCOMES_MAX);
        Self {
            id,
            founding,
            secrets,
            host,
            consensus,
            shared,
            inquiries,
            outcomes,
            outcome_sender,
            leading: None,
            beginning: None,
            token_next: 0,
            reign_next: 0,
        }
    }

    /// Works until nobody can ask any more.
    pub async fn run(mut self) {
        let mut standing = self.consensus.standing();
        loop {
            let known = *standing.borrow_and_update();
            self.follow_standing(known);
            let deadline = self.leading.as_ref().map(|leading| instant_of(&*self.host, leading.machine.deadline()));
            let tick = async {
                match deadline {
                    Some(deadline) => time::sleep_until(deadline).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                // Inquiries come last: of everything else there is only so much until the next inquiry or the next tick.
                biased;
                changed = standing.changed() => {
                    if changed.is_err() {
                        return;
                    }
                }
                Some(outcome) = self.outcomes.recv() => self.hear_outcome(outcome),
                () = tick => {
                    self.hear_tick();
                    // The next tick may be due already. Beacons that waited for it as well would seem to be missing.
                    for _ in 0..self.inquiries.len() {
                        let Ok(inquiry) = self.inquiries.try_recv() else { break };
                        self.hear_inquiry(inquiry);
                    }
                }
                inquiry = self.inquiries.recv() => match inquiry {
                    Some(inquiry) => self.hear_inquiry(inquiry),
                    None => return,
                },
            }
        }
    }

    /// Begins or ends to lead.
    fn follow_standing(&mut self, standing: Standing) {
        let leads = standing.leader == Some(self.id);
        if let Some(leading) = self.leading.take_if(|leading| !leads || leading.term != standing.term) {
            tracing::info!(term = leading.term, "this monitor is no longer the leader");
            // Dropping the senders tells everybody who waits to ask the next leader.
        }
        if leads && self.leading.is_none() && self.beginning != Some(standing.term) {
            self.begin(standing.term);
        }
    }

    fn begin(&mut self, term: u64) {
        self.beginning = Some(term);
        let (consensus, outcomes) = (Arc::clone(&self.consensus), self.outcome_sender.clone());
        tokio::spawn(async move {
            let vitals = consensus.vitals(FIRST_VITALS_GRACE).await;
            let outcome = match consensus.read_index().await {
                Ok(()) => Outcome::Begun(term, vitals),
                Err(error) => {
                    tracing::debug!(%error, term, "the lead is not confirmed yet");
                    platform::pause(BEGIN_PAUSE).await;
                    Outcome::NotBegun(term)
                }
            };
            // The desk may be gone at shutdown; then nobody waits for this.
            let _ = outcomes.send(outcome).await;
        });
    }

    fn hear_inquiry(&mut self, inquiry: Inquiry) {
        let Some(leading) = &mut self.leading else { return };
        let confirming = leading.confirming.as_ref().map_or(0, Vec::len);
        if leading.waiting.len() + leading.unconfirmed.len() + confirming >= WAITING_MAX {
            let busy = Error::retry(format!("the monitor is busy with {WAITING_MAX} requests; try again"));
            let _ = inquiry.answer.send(ControlReply::Failed(busy));
            return;
        }
        self.token_next += 1;
        let token = Token(self.token_next);
        leading.waiting.insert(token, Waiting { is_poll: inquiry.is_poll(), answer: inquiry.answer });
        if let Some(census) = inquiry.census {
            self.hear(Event::Census(census));
        }
        let Inquiry { asker, release, request, .. } = inquiry;
        match request {
            ControlCall::Request(request) => self.hear(Event::Request { token, asker, release, request }),
            ControlCall::Message(message) => {
                let Some(leading) = &mut self.leading else { return };
                let (now, wall_ms, mut actions) = (self.host.now(), self.host.wall_ms(), Vec::new());
                let sender = Sender { token, asker, release };
                leading.machine.handle_message(now, wall_ms, &self.shared.read(), sender, message, &mut actions);
                self.carry_out(actions, false);
            }
        }
    }

    fn hear_tick(&mut self) {
        self.follow_quorum();
        self.hear(Event::Tick);
        self.follow_members();
        self.ask_hosts();
    }

    /// Tells the machine of a change of the voters that reply.
    fn follow_quorum(&mut self) {
        let Some(leading) = &mut self.leading else { return };
        let known = self.consensus.members();
        let mut members: BTreeSet<MonId> = known.voters.intersection(&known.answering).copied().collect();
        // The followers count a removed voter until they have the entry that the leader already applies to itself.
        if leading.is_changing_members {
            members.extend(leading.quorum.difference(&known.voters));
        }
        if leading.quorum != members {
            leading.quorum.clone_from(&members);
            let quorum = Quorum { leader: Some(self.id), members, term: leading.term };
            self.hear(Event::Quorum(quorum));
        }
    }

    fn ask_hosts(&mut self) {
        let Some(leading) = &mut self.leading else { return };
        if leading.ask_hosts_at.take_if(|at| *at <= time::Instant::now()).is_none() {
            return;
        }
        let (consensus, outcomes, reign) = (Arc::clone(&self.consensus), self.outcome_sender.clone(), leading.reign);
        tokio::spawn(async move {
            let outcome = Outcome::Vitals(reign, consensus.vitals(ASK_HOSTS_EVERY).await);
            let _ = outcomes.send(outcome).await;
        });
    }

    /// Takes the next step towards the monitors that the map lists, if there is one.
    fn follow_members(&mut self) {
        let Some(leading) = self.leading.as_mut().filter(|leading| !leading.is_changing_members) else { return };
        let step = self.shared.read().membership_step(&self.consensus.members());
        let Some(step) = step else { return };
        tracing::info!(?step, "changing the quorum membership");
        leading.is_changing_members = true;
        let (consensus, outcomes, reign) = (Arc::clone(&self.consensus), self.outcome_sender.clone(), leading.reign);
        tokio::spawn(async move {
            let outcome = Outcome::MembersChanged(reign, consensus.change_members(step).await);
            let _ = outcomes.send(outcome).await;
        });
    }

    fn hear_members_changed(&mut self, outcome: Result<()>) {
        if let Some(leading) = &mut self.leading {
            leading.is_changing_members = false;
        }
        match outcome {
            Ok(()) => {
                self.follow_quorum();
                self.follow_members();
            }
            // The next tick looks again what is missing.
            Err(error) => tracing::info!(%error, "the membership change was not confirmed; retrying"),
        }
    }

    fn hear_outcome(&mut self, outcome: Outcome) {
        let reigns = |reign: Reign, leading: &Option<Leading>| leading.as_ref().is_some_and(|now| now.reign == reign);
        match outcome {
            Outcome::NotBegun(term) => {
                // The next look at the standing begins again, if this monitor still leads.
                self.beginning.take_if(|beginning| *beginning == term);
            }
            Outcome::Begun(term, vitals) => {
                if self.beginning.take_if(|beginning| *beginning == term).is_some() {
                    self.lead(term, vitals);
                }
            }
            Outcome::Proposed(reign, outcome) if reigns(reign, &self.leading) => match outcome {
                Ok(applied) => self.hear(Event::Applied(applied)),
                Err(error) => {
                    tracing::warn!(%error, "a proposal was not confirmed");
                    self.hear(Event::ProposalLost);
                }
            },
            Outcome::Confirmed(reign, outcome) if reigns(reign, &self.leading) => self.answer_confirmed(outcome),
            Outcome::MembersChanged(reign, outcome) if reigns(reign, &self.leading) => {
                self.hear_members_changed(outcome)
            }
            Outcome::Vitals(reign, vitals) if reigns(reign, &self.leading) => {
                if let Some(leading) = &mut self.leading {
                    leading.ask_hosts_at = Some(time::Instant::now() + ASK_HOSTS_EVERY);
                }
                self.hear(Event::Vitals(vitals));
            }
            Outcome::Vitals(..) | Outcome::Proposed(..) | Outcome::Confirmed(..) | Outcome::MembersChanged(..) => {}
        }
    }

    fn lead(&mut self, term: u64, vitals: BTreeMap<MonId, Vitals>) {
        tracing::info!(term, "this monitor is now the leader");
        let machine =
            Leader::new(self.host.now(), self.founding.clone(), self.secrets.fork(), Checks::Off).with_vitals(vitals);
        self.reign_next += 1;
        self.leading = Some(Leading {
            reign: Reign(self.reign_next),
            term,
            machine,
            waiting: BTreeMap::new(),
            unconfirmed: Vec::new(),
            confirming: None,
            is_changing_members: false,
            ask_hosts_at: Some(time::Instant::now()),
            quorum: BTreeSet::new(),
        });
        self.hear_tick();
    }

    /// Tells the machine and does what it says.
    fn hear(&mut self, event: Event) {
        let Some(leading) = &mut self.leading else { return };
        let lost = match &event {
            Event::ProposalLost => true,
            Event::Applied(applied) => applied.outcome == mon_state::Outcome::Retry,
            _ => false,
        };
        let mut actions = Vec::new();
        let state = self.shared.read();
        leading.machine.handle(self.host.now(), self.host.wall_ms(), &state, event, &mut actions);
        drop(state);
        self.carry_out(actions, lost);
    }

    /// `lost` says that the actions follow from a lost proposal.
    fn carry_out(&mut self, actions: Vec<Action>, lost: bool) {
        let Some(leading) = &mut self.leading else { return };
        for action in actions {
            match action {
                Action::Propose(entry) => {
                    let (consensus, outcomes) = (Arc::clone(&self.consensus), self.outcome_sender.clone());
                    let (reign, bytes) = (leading.reign, encode_entry(&entry));
                    tokio::spawn(async move {
                        let outcome = Outcome::Proposed(reign, consensus.propose(bytes).await);
                        let _ = outcomes.send(outcome).await;
                    });
                }
                Action::Answer { token, reply } => {
                    let waiting = leading.waiting.remove(&token);
                    // What was lost with the lead is asked again of the next leader: the sender is dropped.
                    let ask_again = lost && is_retry(&reply);
                    if let Some(waiting) = waiting.filter(|_| !ask_again) {
                        // Whoever asked may have given up; then nobody needs the answer.
                        let _ = waiting.answer.send(reply);
                    }
                }
                Action::AnswerIfLeading { token, reply } => match leading.waiting.remove(&token) {
                    Some(Waiting { answer, is_poll: true }) => {
                        let (consensus, term) = (Arc::clone(&self.consensus), leading.term);
                        tokio::spawn(async move {
                            if consensus.await_heartbeat(term).await.is_ok() {
                                let _ = answer.send(reply);
                            }
                        });
                    }
                    waiting => leading.unconfirmed.extend(waiting.map(|waiting| (waiting.answer, reply))),
                },
            }
        }
        self.confirm();
    }

    /// Has the lead confirmed for the answers that wait for it; many share one confirmation.
    fn confirm(&mut self) {
        let Some(leading) = &mut self.leading else { return };
        if leading.confirming.is_some() || leading.unconfirmed.is_empty() {
            return;
        }
        leading.confirming = Some(std::mem::take(&mut leading.unconfirmed));
        let (consensus, outcomes, reign) = (Arc::clone(&self.consensus), self.outcome_sender.clone(), leading.reign);
        tokio::spawn(async move {
            let outcome = Outcome::Confirmed(reign, consensus.read_index().await);
            let _ = outcomes.send(outcome).await;
        });
    }

    fn answer_confirmed(&mut self, outcome: Result<()>) {
        let Some(leading) = &mut self.leading else { return };
        let answers = leading.confirming.take().unwrap_or_default();
        if outcome.is_ok() {
            for (waiting, reply) in answers {
                let _ = waiting.send(reply);
            }
        }
        self.confirm();
    }
}

fn is_retry(reply: &ControlReply) -> bool {
    matches!(reply, ControlReply::Failed(error) if error.kind == ErrorKind::Retry)
}
