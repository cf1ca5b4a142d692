//! What happens to a request at once: refused, answered from memory, noted, or queued for the next plan.
//!
//! Owns: that choice. Invariant: only what changes the replicated state is queued.

use std::time::Duration;

use auth::{CommandAccess, Service};
use types::{EntityKind, EntityName, Epoch, Error, Result, Time, TimeReading};
use wire::{CommandRequest, ControlReply, ControlRequest};

use super::{Action, Leader, QUEUE_MAX, Token, Work};
use crate::{
    commands::{self, Handler, history, mon::WATCH, pool_users::ANNOUNCE},
    health::{self, old_routes},
    model::{
        answers::Known,
        credentials::{cluster_key, ticket, ticket_keys},
        gateways,
        settings::Settings,
        state::State,
    },
    planning::{
        failure, managers,
        memory::{Heard, Said},
        resizing,
        view::View,
    },
    reports::{
        releases::{ServiceKind, check_release},
        rollbacks,
    },
};

/// A failed rack brings thousands of reports. In a large cluster, those of this time share one round and one epoch.
const FAILURES_GATHERED_FOR: Duration = Duration::from_millis(100);

/// What a request comes to without a plan.
enum Verdict {
    /// Answer at once.
    Now(ControlReply),
    /// Answer when leadership is confirmed.
    IfLeading(ControlReply),
    /// It needs a plan.
    Queue,
}

impl Leader {
    pub(super) fn handle_request(&mut self, now: Time, state: &State, work: Work, actions: &mut Vec<Action>) {
        let token = work.token;
        match self.judge(now, state, &work) {
            Ok(Verdict::Now(reply)) => actions.push(Action::Answer { token, reply }),
            Ok(Verdict::IfLeading(reply)) => actions.push(Action::AnswerIfLeading { token, reply }),
            Ok(Verdict::Queue) if self.queue.len() >= QUEUE_MAX => {
                refuse(
                    token,
                    Error::retry(format!("the monitor's queue is full ({QUEUE_MAX} requests); try again")),
                    actions,
                );
            }
            Ok(Verdict::Queue) => self.queue.push_back(work),
            Err(error) => refuse(token, error, actions),
        }
    }

    fn judge(&mut self, now: Time, state: &State, work: &Work) -> Result<Verdict> {
        check_identity(&work.asker, &work.request)?;
        let Some(map) = state.map() else {
            return Err(Error::retry("the cluster is still bootstrapping; try again in a moment"));
        };
        let newest = self.newest_possible_epoch(state);
        let memory = &mut self.memory;
        let admitted = check_release(map, &work.asker, work.release);
        match work.release.filter(|_| work.asker.kind != EntityKind::Client) {
            Some(release) if admitted.is_err() => memory.releases.note_refused(now, &work.asker, release),
            Some(_) => memory.releases.note_admitted(&work.asker),
            None => {}
        }
        admitted?;
        match &work.request {
            ControlRequest::Command(command) if command.prefix == wire::SpaceReport::COMMAND => {
                let active =
                    map.managers.active.as_ref().map(|active| EntityName::new(EntityKind::Mgr, active.name.clone()));
                if active.as_ref() != Some(&work.asker) {
                    return Err(Error::denied(format!("{} is not the active manager", work.asker)));
                }
                memory.space = wire::decode_space_report(&command.input)?.into();
                Ok(Verdict::Now(ControlReply::Done))
            }
            ControlRequest::Command(command) if command.prefix == wire::FaultReport::COMMAND => {
                memory.symptoms.note(now, map.map(), &work.asker, &command.input)?;
                Ok(Verdict::Now(ControlReply::Done))
            }
            ControlRequest::Command(command) if command.prefix == rollbacks::REPORT => {
                memory.rollbacks.note(map.map(), &work.asker, &command.input)?;
                Ok(Verdict::Now(ControlReply::Done))
            }
            ControlRequest::Command(command) => self.judge_command(now, state, work, command),
            ControlRequest::NewClient(_) => {
                state.check_map_access(&work.asker)?;
                Ok(match memory.clients.take() {
                    Some(id) => Verdict::Now(self.secrets.issue_client(state, &work.asker, id)),
                    None => Verdict::Queue,
                })
            }
            ControlRequest::GetMaps { have } => Ok(Verdict::IfLeading(ControlReply::Maps(state.share(*have)))),
            ControlRequest::Beacon { osd, nonce, epoch, lowest_needed, usage } => {
                // A follower may publish an entry that this leader has given up on.
                memory.lineage.note_epoch(now, *osd, *epoch, state.epoch().next());
                let known = map.map().osds.get(osd).filter(|known| known.up && known.nonce == *nonce);
                if known.is_none() {
                    return Err(Error::refresh_map(format!(
                        "this instance of osd.{osd} is not up in epoch {}",
                        map.epoch()
                    )));
                }
                let said = Some(Said { lowest_needed: *lowest_needed, usage: *usage });
                memory.osds.insert(*osd, Heard { at: now, nonce: *nonce, said });
                memory.releases.note_osd(*osd, *nonce, work.release);
                Ok(Verdict::Now(ControlReply::Done))
            }
            ControlRequest::Failure(report) if failure::is_about_skipped_maps(report) => Ok(Verdict::Queue),
            ControlRequest::Failure(report) => {
                failure::note_report(now, memory, map.map(), report);
                if map.paces_reports() {
                    self.next_tick = self.next_tick.min(now + FAILURES_GATHERED_FOR);
                } else {
                    self.attention = true;
                }
                Ok(Verdict::Now(ControlReply::Done))
            }
            ControlRequest::ClusterListener(listener) => {
                self.attention |= memory.cluster_network.note_listener(now, map.map(), listener);
                Ok(Verdict::Now(ControlReply::Done))
            }
            ControlRequest::MergeReady { osd: _, pgs } => {
                resizing::note_ready(memory, map.map(), pgs);
                self.attention = true;
                Ok(Verdict::Now(ControlReply::Done))
            }
            ControlRequest::ManagerBeacon { name, address, nonce, digest } => {
                let active = map.map().managers.active.as_ref();
                managers::note_beacon(now, memory, active, (name.clone(), *address, *nonce), digest.clone())?;
                if let Some(digest) = digest {
                    memory.symptoms.note_work(now, digest);
                    memory.digest_map = state.map().cloned();
                }
                memory.releases.note_manager(name, *nonce, work.release, |name| memory.managers.contains_key(name));
                let heard = memory.managers.get(name).map(|heard| &heard.entry);
                let published = active.filter(|active| active.name == *name);
                if published.or_else(|| map.map().managers.standbys.get(name)) != heard {
                    self.attention = true;
                }
                Ok(Verdict::Now(ControlReply::Done))
            }
            ControlRequest::MdsBeacon(beacon) => {
                self.attention |= memory.mds.note(now, map, beacon)?;
                let daemon = (ServiceKind::Mds, beacon.name.clone());
                memory.releases.note_service(now, daemon, work.release, beacon.is_stopping);
                Ok(Verdict::Now(ControlReply::Done))
            }
            ControlRequest::GetTicket(claim) => {
                let settings = Settings::of(map, self.memory.quorum.leader);
                let reply = ticket(state, &settings, &mut self.secrets, &work.asker, Service::Osd, claim.as_ref());
                Ok(Verdict::IfLeading(reply.unwrap_or_else(ControlReply::Failed)))
            }
            ControlRequest::GetMdsTicket(claim) => {
                let settings = Settings::of(map, self.memory.quorum.leader);
                let reply = ticket(state, &settings, &mut self.secrets, &work.asker, Service::Mds, Some(claim));
                Ok(Verdict::IfLeading(reply.unwrap_or_else(ControlReply::Failed)))
            }
            ControlRequest::GetManagerTicket => {
                let settings = Settings::of(map, self.memory.quorum.leader);
                let reply = ticket(state, &settings, &mut self.secrets, &work.asker, Service::Mgr, None);
                Ok(Verdict::IfLeading(reply.unwrap_or_else(ControlReply::Failed)))
            }
            ControlRequest::GetTicketKeys => {
                let settings = Settings::of(map, self.memory.quorum.leader);
                let reply = ticket_keys(state, &settings, &work.asker);
                Ok(Verdict::IfLeading(reply.unwrap_or_else(ControlReply::Failed)))
            }
            ControlRequest::GetClusterKey => {
                let reply = cluster_key(state, &self.secrets, &work.asker);
                Ok(Verdict::IfLeading(reply.unwrap_or_else(ControlReply::Failed)))
            }
            ControlRequest::Boot(boot) => {
                memory.lineage.note_epoch(now, boot.osd, boot.newest_map, newest);
                Ok(match memory.lineage.check_osd(now, boot.osd) {
                    Ok(()) => Verdict::Queue,
                    Err(error) => Verdict::IfLeading(ControlReply::Failed(error)),
                })
            }
            ControlRequest::Farewell { .. }
            | ControlRequest::Died { .. }
            | ControlRequest::UpThru { .. }
            | ControlRequest::PgTemp { .. }
            | ControlRequest::PgCreated { .. } => Ok(Verdict::Queue),
            ControlRequest::Statistics(_) => Err(Error::invalid("statistics must be sent to the active manager")),
            ControlRequest::Consensus { .. } | ControlRequest::Forwarded { .. } => {
                Err(Error::invalid("only monitors may send this request"))
            }
        }
    }

    /// A follower may publish the proposal in flight before this leader has applied it.
    fn newest_possible_epoch(&self, state: &State) -> Epoch {
        if self.in_flight.is_some() { state.epoch().next() } else { state.epoch() }
    }

    fn judge_command(&mut self, now: Time, state: &State, work: &Work, command: &CommandRequest) -> Result<Verdict> {
        let map =
            state.map().ok_or_else(|| Error::retry("the cluster is still bootstrapping; try again in a moment"))?;
        let (spec, arguments) = commands::parse(command)?;
        let argument = |name: &str| arguments.given(name).map(str::to_owned);
        let access = CommandAccess {
            service: Service::Mon,
            family: spec.permission.service,
            prefix: spec.prefix,
            argument: &argument,
            needs: commands::required_permissions(state, &work.asker, spec, &arguments)?,
        };
        let is_for_every_client = [
            TimeReading::COMMAND,
            ANNOUNCE,
            WATCH,
            old_routes::FULL_DISK,
            old_routes::S3_REQUESTS,
            old_routes::NBD_REQUESTS,
            history::PRESENT,
        ]
        .contains(&spec.prefix);
        if !(is_for_every_client && state.check_map_access(&work.asker).is_ok())
            && let Err(error) = state.check_access(&work.asker, &access)
            && !crate::model::daemon_keys::is_own_rotation(state, &work.asker, spec.prefix, arguments.given("entity"))
            && !commands::host_roles::is_for_enrolling_key(state, &work.asker, spec.prefix, &arguments)
            && !(matches!(spec.prefix, "mgr dump" | "features") && gateways::is_gateway_daemon(state, &work.asker)?)
        {
            return Ok(Verdict::IfLeading(ControlReply::Failed(error)));
        }
        if let Err(error) = commands::check_host_access(state, &access, &work.asker) {
            return Ok(Verdict::IfLeading(ControlReply::Failed(error)));
        }
        let text = |name: &str| arguments.given(name).unwrap_or_default();
        match spec.prefix {
            _ if let Some(report) = old_routes::report_in(spec.prefix, text)? => {
                let noted = health::note_report(&mut self.memory.reports, now, state, &work.asker, &report);
                // Every client gets the time, also if its report does not count.
                if spec.prefix != TimeReading::COMMAND {
                    noted?;
                }
            }
            commands::service_map::BEACON => self.memory.service_map.note(now, &work.asker, text)?,
            history::PRESENT if work.asker.kind != EntityKind::Osd => {
                let known = (state, self.newest_possible_epoch(state));
                let reply = history::judge_client(now, &self.memory.lineage, known, map.map(), &arguments);
                return Ok(Verdict::IfLeading(reply.map_or_else(ControlReply::Failed, ControlReply::Answer)));
            }
            history::PRESENT => {
                let newest = self.newest_possible_epoch(state);
                history::note(now, &mut self.memory.lineage, (state, newest), &work.asker, &arguments)?;
            }
            WATCH if crate::model::daemon_keys::may_report_as_daemon(state, &work.asker) => {
                let kind = if arguments.text("kind") == "job" { ServiceKind::JobWorker } else { ServiceKind::Agent };
                let daemon = (kind, format!("{} {}", work.asker, arguments.text("id")));
                self.memory.releases.note_service(now, daemon, work.release, false);
            }
            ANNOUNCE => {
                self.memory.announcements.note(now, state, &work.asker, text, arguments.words("pool_ids"))?;
                if arguments.text("kind") != "image" {
                    let daemon = (ServiceKind::Gateway, format!("{} {}", work.asker, arguments.text("id")));
                    self.memory.releases.note_service(
                        now,
                        daemon,
                        work.release,
                        arguments.words("pool_ids").is_empty(),
                    );
                }
            }
            _ => {}
        }
        match state.known(self.secrets.command_key(state, &work.asker, command.id)) {
            Known::New => {}
            Known::Answered(answer) => return Ok(Verdict::IfLeading(ControlReply::Answer(answer))),
            Known::Forgotten => {
                // Clients take `Invalid` for proof that the command had no effect, and repeat it after `Retry`.
                return Err(Error::internal(format!(
                    "command {} of this client is older than all stored replies, so its outcome is unknown",
                    command.id.sequence
                )));
            }
        }
        let Handler::Query(query) = spec.handler else { return Ok(Verdict::Queue) };
        let settings = Settings::of(map, self.memory.quorum.leader);
        let view = View { now, asker: &work.asker, state, map, memory: &self.memory, settings: &settings };
        // A refusal speaks of the state, too, and so is only true while this monitor leads.
        Ok(Verdict::IfLeading(match query(&view, &arguments) {
            Ok(answer) => ControlReply::Answer(answer),
            Err(error) => ControlReply::Failed(error),
        }))
    }
}

fn refuse(token: Token, error: Error, actions: &mut Vec<Action>) {
    actions.push(Action::Answer { token, reply: ControlReply::Failed(error) });
}

/// A daemon speaks for itself alone.
fn check_identity(asker: &EntityName, request: &ControlRequest) -> Result<()> {
    let speaker = match request {
        ControlRequest::Boot(boot) => EntityName::osd(boot.osd),
        ControlRequest::ClusterListener(listener) => EntityName::osd(listener.osd),
        ControlRequest::Failure(failure) => EntityName::osd(failure.reporter),
        ControlRequest::Beacon { osd, .. }
        | ControlRequest::Farewell { osd, .. }
        | ControlRequest::Died { osd, .. }
        | ControlRequest::UpThru { osd, .. }
        | ControlRequest::PgTemp { osd, .. }
        | ControlRequest::MergeReady { osd, .. } => EntityName::osd(*osd),
        ControlRequest::ManagerBeacon { name, .. } => EntityName::new(EntityKind::Mgr, name.clone()),
        ControlRequest::MdsBeacon(beacon) => EntityName::new(EntityKind::Mds, beacon.name.clone()),
        ControlRequest::PgCreated { .. } if asker.kind != EntityKind::Osd => {
            return Err(Error::denied(format!("{asker} is not an OSD and cannot report PGs")));
        }
        _ => return Ok(()),
    };
    if *asker == speaker {
        return Ok(());
    }
    Err(Error::denied(format!("{asker} may not send requests on behalf of {speaker}")))
}
