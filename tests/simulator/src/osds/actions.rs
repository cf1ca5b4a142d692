//! Carries out the actions of one OSD's state machine on the simulated network and store.

use std::{collections::VecDeque, time::Duration};

use osd_pg::SessionId;
use osd_state::{Action, Event, heartbeat_padding_bytes};
use types::{BootNonce, Epoch, StoreRead};
use wire::{ControlRequest, Message};

use super::{Asked, Done, OsdNode, epoch_of};
use crate::{
    Crossing,
    promises::{self, Promise},
    unchecked,
    world::{Happening, Letter, Node, Stage},
};

impl OsdNode {
    /// Hears events and carries out actions until nothing follows at once.
    pub(super) fn carry_out(
        &mut self,
        stage: &mut Stage,
        mut actions: Vec<Action>,
        mut ready: VecDeque<Event>,
    ) -> Done {
        let mut done = Done::default();
        let mut machine = self.machine.take().expect("only a living OSD hears anything");
        let clock = stage.clock_of(Node::Osd(self.id));
        let now = clock.local(stage.now());
        loop {
            for action in actions.drain(..) {
                self.carry_out_one(stage, action, &mut ready, &mut done);
            }
            let Some(event) = ready.pop_front() else { break };
            let (before, paced) = (epoch_of(&machine), machine.paced_operations());
            if matches!(event, Event::Tick) {
                for (osd, moved) in stage.full_links.seen_by(stage.now(), Node::Osd(self.id)) {
                    machine.note_slow_link(osd, clock.local(moved));
                }
            }
            machine.handle(now, event, &mut actions);
            machine.assert_invariants();
            if machine.paced_operations() > paced {
                stage.count(Crossing::WritePaced);
            }
            if before > Epoch::ZERO
                && epoch_of(&machine) > before
                && promises::judge_steps(self.id, before, epoch_of(&machine), &actions, self.maps_kept_max)
            {
                stage.count(Crossing::MapsSkipped);
            }
            stage.hear_visits();
        }
        if let Some(wake) = self.wake.take() {
            stage.queue.cancel(wake);
        }
        if let Some(deadline) = machine.deadline() {
            let wake = Happening::Wake { node: Node::Osd(self.id), life: self.life };
            self.wake = Some(stage.queue.schedule_at(clock.global(deadline), wake));
        }
        self.machine = Some(machine);
        done
    }

    fn carry_out_one(&mut self, stage: &mut Stage, action: Action, ready: &mut VecDeque<Event>, done: &mut Done) {
        let me = Node::Osd(self.id);
        match action {
            Action::Reply { session, message } => {
                let success = match &message {
                    Message::ClientReply(reply) => reply.outcome.as_ref().ok().map(|success| (reply.request, success)),
                    _ => None,
                };
                if let Some((request, success)) = success
                    && let Some((pg, asked)) = self.asked.remove(&request)
                {
                    let version = success.version;
                    match asked {
                        Asked::Write(object) => done.promises.push(Promise::Written { pg, request, object, version }),
                        Asked::Read => done.promises.push(Promise::Read { pg }),
                        Asked::Other => {}
                    }
                    done.answered.insert(pg);
                }
                if success.is_some() && std::mem::take(&mut stage.is_trapped) {
                    // Long enough for the answer to arrive, short enough for disks to be behind.
                    let delay = stage.delay(300, 1_500);
                    stage.queue.schedule_after(delay, Happening::PowerFails);
                }
                self.reply(stage, session, message, 0);
            }
            Action::PaddedPong { session, pong } => {
                self.reply(stage, session, Message::Pong(pong), heartbeat_padding_bytes());
            }
            Action::PaddedPing { to, nonce, ping, .. } => {
                done.sent_to.push((to, nonce));
                self.send(stage, Node::Osd(to), Some(nonce), Message::Ping(ping), heartbeat_padding_bytes());
            }
            Action::Send { to, nonce, message, .. } => {
                done.sent_to.push((to, nonce));
                if let Message::Pg(message) = &message {
                    done.promises.extend(promises::of_message(message));
                }
                self.send(stage, Node::Osd(to), Some(nonce), message, 0);
            }
            Action::Disconnect(other) => {
                stage.mtu.end_session(self.id, other);
                let packets = stage.network.reset(stage.now(), &me, &Node::Osd(other));
                stage.put_on_the_way(packets);
            }
            Action::Commit { owner, ticket, transaction } => {
                self.space.assert_fits(&self.store, stage.now(), &transaction);
                let number = self.store.submit_numbered(transaction).expect("a machine's transaction is taken");
                self.commits.insert(number, Some((owner, ticket)));
                self.schedule_flush(stage);
            }
            Action::StoreConfig(changes) => {
                let number = self.store.submit_config_numbered(changes).expect("the OSD's own values are taken");
                self.commits.insert(number, None);
                self.schedule_flush(stage);
            }
            Action::Read { owner, ticket, reads } => {
                let results: Vec<_> = reads.iter().map(|read| unchecked::read(&self.store, read)).collect();
                if let Some(crossing) = Crossing::of_reads(&reads, &results) {
                    stage.count(crossing);
                }
                let is_slow = stage.now() < self.slow_until;
                let hang = self.sick.delay_read(stage.now());
                if !is_slow && hang.is_zero() && stage.random.chance(3, 4) {
                    ready.push_back(Event::ReadDone { owner, ticket, results });
                    return;
                }
                let delay = if is_slow { stage.delay(10_000, 400_000) } else { stage.delay(50, 3_000) };
                let (osd, life) = (self.id, self.life);
                // Each part goes its own way, and may see commits that are asked for after it. The delay's bits are chance enough.
                let is_early = (0..5).cycle().map(|bit| delay.as_micros() >> bit & 1 == 0);
                let answers = results.into_iter().zip(is_early).map(|(result, is_early)| is_early.then_some(result));
                let parts = reads.into_iter().zip(answers).collect();
                stage.queue.schedule_after(hang + delay, Happening::ReadDone { osd, life, owner, ticket, parts });
            }
            Action::Call { pg, ticket, reads, calls } => {
                // A class may read several times; a slow disk shows in the answer as a whole.
                let ask = |read: &StoreRead| unchecked::read(&self.store, read);
                let results: Vec<_> = reads.iter().map(ask).collect();
                let outcomes = calls.run(stage.wall_ms(), &ask);
                let event = Event::Called { pg, ticket, results, outcomes };
                let hang = self.sick.delay_read(stage.now());
                if stage.now() >= self.slow_until && hang.is_zero() && stage.random.chance(3, 4) {
                    ready.push_back(event);
                    return;
                }
                let delay = hang + stage.delay(50, 3_000);
                let (osd, life, event) = (self.id, self.life, Box::new(event));
                stage.queue.schedule_after(delay, Happening::Told { osd, life, event });
            }
            Action::Place(job) => {
                let most = if stage.random.chance(1, 4) { 1_500_000 } else { 10_000 };
                let delay = stage.delay(1_000, most);
                let event = Box::new(Event::Placed(Box::new(job.run())));
                stage.queue.schedule_after(delay, Happening::Told { osd: self.id, life: self.life, event });
            }
            Action::AskMonitors(request) => {
                if let ControlRequest::UpThru { epoch, .. } = &*request {
                    done.promises.push(Promise::Proven { epoch: *epoch });
                }
                self.ask(stage, request);
            }
            Action::Report { .. } | Action::Settings(_) => {}
            Action::MeasureUsage => ready.push_back(Event::Usage(self.space.usage(&self.store, stage.now()))),
            Action::Stop { reason } => {
                stage.note(format_args!("osd.{} stops: {reason}", self.id));
                let (osd, life) = (self.id, self.life);
                stage.queue.schedule_after(Duration::ZERO, Happening::Stopped { osd, life });
            }
        }
    }

    fn reply(&self, stage: &mut Stage, session: SessionId, message: Message, padding_bytes: usize) {
        if let Some((to, _)) = self.sessions.iter().find(|(_, known)| **known == session) {
            self.send(stage, *to, None, message, padding_bytes);
        }
    }

    fn send(&self, stage: &mut Stage, to: Node, nonce: Option<BootNonce>, message: Message, padding_bytes: usize) {
        if stage.mtu.carries(self.id, to, &message, padding_bytes) {
            stage.send(Node::Osd(self.id), to, Letter::Data { nonce, message });
        }
    }

    fn ask(&mut self, stage: &mut Stage, request: Box<ControlRequest>) {
        let mon = stage.some_monitor();
        let me = Node::Osd(self.id);
        stage.send(me, Node::Mon(mon), Letter::Ask { asker: me, request });
    }

    pub(super) fn schedule_flush(&mut self, stage: &mut Stage) {
        if self.flush_scheduled {
            return;
        }
        self.flush_scheduled = true;
        let delay = if stage.now() < self.slow_until {
            stage.delay(50_000, 2_500_000)
        } else if stage.random.chance(1, 50) {
            stage.delay(50_000, 1_000_000)
        } else {
            stage.delay(200, 4_000)
        };
        let delay = delay + self.sick.delay_flush(stage.now());
        stage.queue.schedule_after(delay, Happening::Flush { osd: self.id, life: self.life });
    }
}
