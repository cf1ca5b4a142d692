//! One round of planning: everything that waits, and everything that time and reports call for, becomes one entry.
//!
//! Owns: the order, and what happens when a part of the plan is refused. Does not know: what was in flight before.
//!
//! Invariants
//! 1. A refused request leaves no trace in the entry.
//! 2. The entry leads to a map that passes the map crate's checks. When all requests together do not, they are planned
//!    again one by one, each checked, and the culprit is refused with the reason.

use std::{collections::BTreeSet, sync::Arc};

use map::PublishedMap;
use types::{EntityKind, EntityName, Error, ErrorKind, Result, Time};
use wire::{CommandId, ControlReply, ControlRequest, MessageReply, encode_message_reply};

use super::{Owed, Work, command_id};
use crate::{
    commands::{self, Executed},
    health::changes,
    model::{
        answers::{ANSWER_BYTES_MAX, Known},
        credentials::Secrets,
        draft::Draft,
        entry::{Entry, LogLevel},
        settings::Settings,
        state::State,
    },
    planning::{
        autoscale,
        boot::{self, BootOutcome},
        choose_tries, clients, cluster_network, credentials, drain, failure, history, managers, mds,
        memory::{ClientBlock, Memory},
        out, placement_requests, planner, primary_location, protection, quotas, resizing, s3_pools, slow, time,
        view::View,
    },
    reports::releases::check_release,
};

/// What a round begins with.
pub(super) struct Input<'a> {
    pub now: Time,
    pub state: &'a State,
    pub settings: &'a Settings,
    pub memory: &'a Memory,
    /// For this round alone.
    pub secrets: Secrets,
    pub batch: Vec<Work>,
}

/// What a round comes to.
pub(super) struct Planned {
    /// The leader's memory afterwards.
    pub memory: Memory,
    /// What must be agreed on; nothing when nothing changes.
    pub entry: Option<Entry>,
    /// What is owed once the entry has taken effect, or at once when there is none.
    pub owed: Vec<(super::Token, Owed)>,
    /// Requests for the next round.
    pub again: Vec<Work>,
    /// Client numbers that the entry reserves.
    pub clients: Option<ClientBlock>,
}

/// Whether each part is checked by itself.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Care {
    AllAtOnce,
    OneByOne,
}

struct Round<'a> {
    input: &'a Input<'a>,
    map: &'a Arc<PublishedMap>,
    memory: Memory,
    draft: Draft,
    care: Care,
    owed: Vec<(super::Token, Owed)>,
    again: Vec<Work>,
    clients: Option<ClientBlock>,
    commands: BTreeSet<CommandId>,
}

pub(super) fn plan_round(input: Input<'_>) -> Planned {
    let map = input.state.map().expect("the leader plans rounds only after the cluster was founded");
    match Round::begin(&input, map, Care::AllAtOnce).run() {
        Ok(planned) => planned,
        Err(together) => Round::begin(&input, map, Care::OneByOne).run().unwrap_or_else(|error| {
            // Each part passed alone and all of them together as well, by construction; so this is a fault of ours.
            tracing::error!(%error, %together, "cannot build a proposal from the queued requests; refusing all of them");
            refuse_all(&input, &error)
        }),
    }
}

fn refuse_all(input: &Input<'_>, error: &Error) -> Planned {
    let refused = |work: &Work| (work.token, Owed::Reply(ControlReply::Failed(error.clone())));
    Planned {
        memory: input.memory.clone(),
        entry: None,
        owed: input.batch.iter().map(refused).collect(),
        again: Vec::new(),
        clients: None,
    }
}

impl<'a> Round<'a> {
    fn begin(input: &'a Input<'a>, map: &'a Arc<PublishedMap>, care: Care) -> Self {
        Self {
            input,
            map,
            memory: input.memory.clone(),
            draft: Draft::new(input.state, Arc::clone(map), input.memory.clock.at(input.now), input.secrets.clone()),
            care,
            owed: Vec::new(),
            again: Vec::new(),
            clients: None,
            commands: BTreeSet::new(),
        }
    }

    fn run(mut self) -> Result<Planned> {
        let (now, state) = (self.input.now, self.input.state);
        let behind = self.memory.lineage.check_monitors(now, self.map).err();
        if behind.is_none() {
            self.run_service("deadlines", |memory, draft| time::plan_deadlines(now, &memory.clock, state, draft));
            self.run_service("exceptions", placement_requests::plan_stale_exceptions);
        }
        for work in &self.input.batch {
            let checkpoint = self.draft.checkpoint();
            let outcome = match &behind {
                // Without a client id, the operator could not even ask for the cluster's health.
                Some(error) if !matches!(work.request, ControlRequest::NewClient(_)) => Err(error.clone()),
                _ => self.plan_work(work).and_then(|owed| self.check_part().map(|()| owed)),
            };
            match outcome {
                Ok(Some(owed)) => self.owed.push((work.token, owed)),
                Ok(None) => self.again.push(work.clone()),
                Err(error) => {
                    self.draft.roll_back(checkpoint);
                    self.owed.push((work.token, Owed::Reply(ControlReply::Failed(error))));
                }
            }
        }
        if behind.is_none() {
            self.run_services();
            self.run_service("pins", |_, draft| crate::planning::pins::plan_new_osds(draft));
            let base = self.map;
            self.run_service("upmaps", |_, draft| crate::planning::pins::plan_broken_upmaps(draft, base));
            history::plan_forget(self.input.state, &self.memory, &mut self.draft);
            time::plan_record(now, &self.memory, &mut self.draft);
        }
        if self.draft.confirms_time {
            // The next round moves the deadlines and stores the result, as it does after any other step.
            self.memory.clock.confirm(now, self.draft.time.wall_ms());
        }
        let entry = if self.draft.is_empty() { None } else { Some(self.draft.finish()?) };
        Ok(Planned { memory: self.memory, entry, owed: self.owed, again: self.again, clients: self.clients })
    }

    fn check_part(&self) -> Result<()> {
        match self.care {
            Care::AllAtOnce => Ok(()),
            Care::OneByOne => map::check(self.draft.map()),
        }
    }

    /// What one request comes to; nothing when it must wait for the next round.
    fn plan_work(&mut self, work: &Work) -> Result<Option<Owed>> {
        if let Some(id) = command_id(&work.request)
            && !self.commands.insert(id)
        {
            // The same command twice in one batch: the second finds the first one's answer in the next round.
            return Ok(None);
        }
        let (draft, memory) = (&mut self.draft, &mut self.memory);
        // An earlier request of this round may have raised the gate.
        check_release(draft.map(), &work.asker, work.release)?;
        let done = Some(Owed::Reply(ControlReply::Done));
        match &work.request {
            ControlRequest::Command(command) => {
                let key = draft.secrets.command_key(self.input.state, &work.asker, command.id);
                if let Known::Answered(answer) = self.input.state.known(key) {
                    return Ok(Some(Owed::Reply(ControlReply::Answer(answer))));
                }
                self.plan_command(work, command, key)
            }
            ControlRequest::NewClient(_) => {
                if self.clients.is_none() {
                    self.clients = Some(clients::plan_client_block(draft)?);
                }
                Ok(Some(Owed::ClientNumber(work.asker.clone())))
            }
            ControlRequest::Boot(boot) => {
                match boot::plan_boot(self.input.now, self.input.state, self.input.settings, memory, draft, boot)? {
                    BootOutcome::Up => {
                        memory.releases.note_osd(boot.osd, boot.nonce, work.release);
                        Ok(done)
                    }
                    BootOutcome::Again => Ok(None),
                }
            }
            ControlRequest::Farewell { osd, nonce } => {
                failure::plan_farewell(memory, draft, *osd, *nonce).map(|()| done)
            }
            ControlRequest::Died { osd, nonce } => failure::plan_death(memory, draft, *osd, *nonce).map(|()| done),
            ControlRequest::Failure(report) if failure::is_about_skipped_maps(report) => {
                failure::plan_skipped_maps(memory, draft, report.target, report.nonce).map(|()| done)
            }
            ControlRequest::UpThru { osd, nonce, epoch } => {
                placement_requests::plan_up_thru(draft, *osd, *nonce, *epoch).map(|()| done)
            }
            ControlRequest::PgTemp { osd, epoch: _, sets } => {
                placement_requests::plan_pg_temp(draft, *osd, sets).map(|()| done)
            }
            ControlRequest::PgCreated { pgs } => placement_requests::plan_pgs_created(draft, pgs).map(|()| done),
            other => Err(Error::internal(format!("this request should not have been queued: {other:?}"))),
        }
    }

    fn plan_command(&mut self, work: &Work, command: &wire::CommandRequest, key: CommandId) -> Result<Option<Owed>> {
        let (spec, mut arguments) = commands::parse(command)?;
        arguments.sender_release = work.release;
        let present = || self.draft.key(self.input.state, arguments.text("key"));
        if work.expected.as_ref().is_some_and(|expected| expected.as_ref() != present()) {
            return Ok(Some(Owed::Reply(MessageReply::Differs.into())));
        }
        let view = View {
            now: self.input.now,
            asker: &work.asker,
            state: self.input.state,
            map: self.map,
            memory: &self.memory,
            settings: self.input.settings,
        };
        let mut answer = match commands::execute(spec, &view, &mut self.draft, &arguments)? {
            Executed::Applied(answer) => answer,
            Executed::DryRun(answer) => return Ok(Some(Owed::Reply(ControlReply::Answer(answer)))),
        };
        if work.expected.is_some() {
            answer.output = encode_message_reply(&MessageReply::Swapped);
        }
        let bytes = answer.status.len() + answer.output.len();
        if bytes > ANSWER_BYTES_MAX {
            return Err(Error::internal(format!("the reply has {bytes} bytes; the limit is {ANSWER_BYTES_MAX}")));
        }
        if !commands::is_routine(spec, &work.asker, &arguments) {
            self.draft.log(LogLevel::Info, format!("{}: {}: {}", work.asker, spec.prefix, answer.status));
        }
        self.draft.answers.push((key, answer.clone()));
        Ok(Some(Owed::Reply(ControlReply::Answer(answer))))
    }

    /// What time and reports call for. A service that fails is logged and leaves no trace; the others go on.
    fn run_services(&mut self) {
        let (now, settings) = (self.input.now, self.input.settings);
        self.run_service("lineage", |memory, draft| failure::plan_conflicts(now, memory, draft));
        self.run_service("failure", |memory, draft| failure::plan_failures(now, settings, memory, draft));
        self.run_service("cluster network", |memory, draft| cluster_network::plan_addresses(now, memory, draft));
        self.run_service("out", |memory, draft| out::plan_out(now, settings, memory, draft));
        let map = self.map;
        self.run_service("managers", |memory, draft| managers::plan_managers(now, settings, memory, map, draft));
        self.run_service("mds", |memory, draft| mds::plan_mds(now, &mut memory.mds, draft));
        self.run_service("resizing", |memory, draft| resizing::plan_resizing(now, settings, memory, draft));
        let state = self.input.state;
        self.run_service("credentials", |_, draft| credentials::plan_credentials(settings, state, draft));
        self.run_service("ends", |_, draft| credentials::plan_ends(state, draft));
        self.run_service("rollbacks", |memory, draft| memory.rollbacks.plan(state, draft));
        self.run_service("blocklist", |_, draft| clients::plan_blocklist(draft));
        let asker = &EntityName::new(EntityKind::Mon, "");
        self.run_service("quotas", |memory, draft| {
            quotas::plan_quotas(&View { now, asker, state, map, memory, settings }, draft)
        });
        self.run_service("S3 pools", |memory, draft| {
            s3_pools::plan_s3_pools(&View { now, asker, state, map, memory, settings }, draft)
        });
        self.run_service("slow", |memory, draft| {
            let mut good_since = std::mem::take(&mut memory.good_since);
            let view = View { now, asker, state, map, memory, settings };
            let planned = slow::plan_slow(now, &mut good_since, &view, draft);
            memory.good_since = good_since;
            planned
        });
        self.run_service("primaries", |_, draft| primary_location::plan_primary_location(state, draft));
        self.run_service("drain", |memory, draft| {
            let mut drains = std::mem::take(&mut memory.drains);
            let planned = drain::plan_drain(&mut drains, &View { now, asker, state, map, memory, settings }, draft);
            memory.drains = drains;
            planned
        });
        self.memory.assessor.follow(now, map);
        self.run_service("planner", |memory, draft| {
            let mut timers = std::mem::take(&mut memory.planner);
            let view = View { now, asker, state, map, memory, settings };
            let planned = planner::plan(&view, draft, planner::Request::Round(&mut timers));
            memory.planner = timers;
            planned.map(drop)
        });
        self.run_service("protection", |memory, draft| {
            let mut assessor = std::mem::take(&mut memory.assessor);
            let view = View { now, asker, state, map, memory, settings };
            let planned = protection::plan_protection(&mut assessor, &view, draft);
            memory.assessor = assessor;
            planned
        });
        let has_figures = View { now, asker, state, map, memory: &self.memory, settings }.settled_digest().is_some();
        if has_figures && self.memory.autoscale_next.is_none_or(|next| now >= next) {
            self.memory.autoscale_next = Some(autoscale::next_look(now));
            self.run_service("autoscale", |memory, draft| {
                autoscale::plan_autoscaling(&View { now, asker, state, map, memory, settings }, draft)
            });
        }
        if self.memory.health_next.is_none_or(|next| now >= next) {
            self.memory.health_next = Some(changes::next_look(now).max(now + map.idle_scan_interval()));
            self.run_service("cluster file", |memory, draft| {
                commands::cluster_file::plan_awaited(&View { now, asker, state, map, memory, settings }, draft)
            });
            self.run_service("CRUSH tries", |_, draft| choose_tries::plan(draft));
            self.run_service("health", |memory, draft| {
                changes::plan_health(&View { now, asker, state, map, memory, settings }, draft)
            });
        }
    }

    fn run_service(&mut self, name: &str, plan: impl FnOnce(&mut Memory, &mut Draft) -> Result<()>) {
        let checkpoint = self.draft.checkpoint();
        let outcome = plan(&mut self.memory, &mut self.draft).and_then(|()| self.check_part());
        if let Err(error) = outcome {
            self.draft.roll_back(checkpoint);
            let level_is_error = error.kind == ErrorKind::Internal;
            tracing::warn!(service = name, %error, level_is_error, "a monitor service failed; its changes were discarded");
        }
    }
}
