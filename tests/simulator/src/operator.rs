//! The operator: founds the pool, and in some worlds changes things while they are under way.
//!
//! Commands go out one after the other, each repeated under its own number until it is answered, as `ika` does.

use std::{
    collections::{BTreeSet, VecDeque},
    time::Duration,
};

use bytes::Bytes;
use map::ErasureLayout;
use types::OsdId;
use wire::{CommandId, CommandRequest, ControlReply, ControlRequest};

use crate::{
    Scenario,
    world::{Happening, Node, Stage},
};

/// How long the operator waits for an answer before the command goes to another monitor.
const PATIENCE: Duration = Duration::from_millis(500);
/// The pool that clients use.
pub(crate) const POOL: &str = "p";
/// More placement groups than a pool of any scenario ever has.
const PG_NUM_MAX: usize = 16;
/// The operator's number for command ids.
const ASKER: u64 = 1;

#[derive(Debug, Clone)]
struct Command {
    line: String,
    /// Whether the world cannot go on without it.
    must_succeed: bool,
}

/// The operator.
#[derive(Debug, Default)]
pub(crate) struct Operator {
    queue: VecDeque<Command>,
    pub sequence: u64,
    asked: bool,
    /// The output of the last command that succeeded.
    pub output: Bytes,
    /// Pools beside the clients' that must exist in the end.
    pools: BTreeSet<String>,
    pools_made: u32,
    /// What must be taken back when faults end.
    flags: BTreeSet<&'static str>,
}

/// Overrides the monitors' availability guard: the simulation must also cover changes that make PGs inactive for a while.
fn confirmed(line: &str) -> String {
    const GUARDED: [&str; 9] = [
        "osd out ",
        "osd in ",
        "osd reweight ",
        "osd crush ",
        "osd pool create ",
        "osd pool set ",
        "osd pg-upmap ",
        "osd pg-upmap-items ",
        "osd rm-pg-upmap-items ",
    ];
    let flag = if GUARDED.iter().any(|command| line.starts_with(command)) { " --yes-i-really-mean-it" } else { "" };
    format!("{line}{flag}")
}

/// The command that creates a rule for the kind of the clients' pool.
fn create_rule(scenario: &Scenario, name: &str, domain: &str) -> String {
    match scenario.erasure {
        Some(_) => format!("osd crush rule create-simple {name} default {domain} indep"),
        None => format!("osd crush rule create-replicated {name} default {domain}"),
    }
}

impl Operator {
    /// Everything that makes the pool.
    pub fn found(&mut self, scenario: &Scenario) {
        let mut lines = Vec::new();
        if scenario.has_racks {
            let racks: BTreeSet<u32> = scenario.osds.values().map(|place| place.rack).collect();
            lines.extend(racks.iter().map(|rack| format!("osd crush add-bucket rack{rack} rack root=default")));
            let hosts: BTreeSet<(u32, u32)> = scenario.osds.values().map(|place| (place.host, place.rack)).collect();
            let moves =
                hosts.iter().map(|(host, rack)| format!("osd crush move host{host} rack=rack{rack} root=default"));
            lines.extend(moves);
        }
        if scenario.profile.has_rooms {
            lines.extend((0..2).map(|room| format!("osd crush add-bucket room{room} room root=default")));
            let hosts: BTreeSet<(u32, u32)> = scenario.osds.values().map(|place| (place.host, place.room())).collect();
            lines.extend(hosts.iter().map(|(host, room)| format!("osd crush move host{host} room=room{room}")));
        }
        lines.push(create_rule(scenario, "apart", scenario.domain));
        let (pg_num, size) = (scenario.pg_num, scenario.size);
        lines.extend(scenario.erasure.map(|ErasureLayout { data_shards, parity_shards, stripe_unit }| {
            format!("osd erasure-code-profile set code k={data_shards} m={parity_shards} stripe_unit={stripe_unit}")
        }));
        let kind = if scenario.erasure.is_some() { "erasure code" } else { "replicated" };
        lines.push(format!("osd pool create {POOL} {pg_num} {pg_num} {kind} --rule apart --size {size}"));
        self.queue = lines.into_iter().map(|line| Command { line, must_succeed: true }).collect();
    }

    /// Queues a command whose failure fails the run.
    pub fn require(&mut self, stage: &mut Stage, line: &str) {
        self.queue.push_back(Command { line: line.to_owned(), must_succeed: true });
        self.ask_if_idle(stage);
    }

    /// Nothing is under way.
    pub fn is_idle(&self) -> bool {
        self.queue.is_empty()
    }

    /// Draws a change. Nothing here may make data unreachable for good.
    pub fn meddle(&mut self, stage: &mut Stage, scenario: &Scenario) {
        let osds: Vec<OsdId> = scenario.osds.keys().copied().collect();
        let draw =
            |stage: &mut Stage, bound: usize| usize::try_from(stage.random.below(bound as u64)).expect("a small bound");
        let osd = osds[draw(stage, osds.len())];
        let line = match draw(stage, 19) {
            0 | 1 => format!("osd out {osd}"),
            2 | 3 => format!("osd in {osd}"),
            4 => format!("osd reweight {osd} 0.{}", 1 + draw(stage, 9)),
            5 => format!("osd crush reweight osd.{osd} {}.5", draw(stage, 3)),
            6 => format!("osd primary-affinity {osd} 0.{}", draw(stage, 10)),
            7 => format!("osd down {osd}"),
            8 => {
                self.pools_made += 1;
                let name = format!("extra-{}", self.pools_made);
                let create = format!("osd pool create {name} {}", 1 + draw(stage, 4));
                if stage.random.chance(1, 2) {
                    // At once removed again: a late repeat of the creation must not bring it back.
                    self.push(stage, create);
                    format!("osd pool rm {name} {name} --yes-i-really-really-mean-it")
                } else {
                    self.pools.insert(name);
                    create
                }
            }
            9 => match self.pools.pop_first() {
                Some(name) => format!("osd pool rm {name} {name} --yes-i-really-really-mean-it"),
                None => return,
            },
            10 if scenario.erasure.is_some() => {
                // Shuffles the shards of a PG, so that OSDs hold other shards than they serve.
                let mut order = osds.clone();
                (1..order.len()).for_each(|last| order.swap(last, draw(stage, last + 1)));
                let order: Vec<String> = order.iter().take(scenario.size as usize).map(OsdId::to_string).collect();
                format!("osd pg-upmap 1.{:x} {}", draw(stage, scenario.pg_num as usize), order.join(" "))
            }
            10 => format!("osd pool set {POOL} size {}", 2 + draw(stage, osds.len().min(3))),
            11 => {
                let least = scenario.erasure.map_or(1, |layout| layout.data_shards as usize);
                format!("osd pool set {POOL} min_size {}", least + draw(stage, 2))
            }
            12 => {
                let flag = ["noout", "norecover", "nobackfill", "norebalance", "noin", "pause"][draw(stage, 6)];
                if self.flags.remove(flag) {
                    format!("osd unset {flag}")
                } else {
                    self.flags.insert(flag);
                    format!("osd set {flag}")
                }
            }
            13 => {
                let domain = ["osd", "host"][draw(stage, 2)];
                self.push(stage, create_rule(scenario, &format!("by-{domain}"), domain));
                format!("osd pool set {POOL} crush_rule by-{domain}")
            }
            14 => {
                let pg = draw(stage, PG_NUM_MAX);
                let other = osds[draw(stage, osds.len())];
                format!("osd pg-upmap-items 1.{pg:x} {osd} {other}")
            }
            15 => format!("osd rm-pg-upmap-items 1.{:x}", draw(stage, PG_NUM_MAX)),
            16 => format!("osd pool set {POOL} pgp_num {}", 1 + draw(stage, PG_NUM_MAX)),
            _ => return self.resize(stage),
        };
        self.push(stage, line);
    }

    /// The clients' pool gets another number of placement groups.
    pub fn resize(&mut self, stage: &mut Stage) {
        let pg_num = 1 + stage.random.below(PG_NUM_MAX as u64);
        self.push(stage, format!("osd pool set {POOL} pg_num {pg_num}"));
    }

    /// Takes back what would keep the cluster from healing.
    pub fn settle(&mut self, stage: &mut Stage, scenario: &Scenario) {
        for flag in std::mem::take(&mut self.flags) {
            self.push(stage, format!("osd unset {flag}"));
        }
        if scenario.profile.has_operator() {
            for osd in scenario.osds.keys() {
                self.push(stage, format!("osd in {osd}"));
                self.push(stage, format!("osd reweight {osd} 1"));
                self.push(stage, format!("osd crush reweight osd.{osd} 1"));
            }
            for seed in 0..PG_NUM_MAX {
                self.push(stage, format!("osd rm-pg-upmap-items 1.{seed:x}"));
            }
            self.push(stage, format!("osd pool set {POOL} crush_rule apart"));
            if scenario.erasure.is_none() {
                self.push(stage, format!("osd pool set {POOL} size {}", scenario.size));
            }
        }
    }

    fn push(&mut self, stage: &mut Stage, line: String) {
        self.queue.push_back(Command { line, must_succeed: false });
        self.ask_if_idle(stage);
    }

    /// Sends the command in front, unless it is on its way.
    pub fn ask_if_idle(&mut self, stage: &mut Stage) {
        if !self.asked && !self.queue.is_empty() {
            self.sequence += 1;
            self.ask(stage);
        }
    }

    /// Sends the command in front once more, if it is still this one.
    pub fn ask_again(&mut self, stage: &mut Stage, sequence: u64) {
        if self.asked && self.sequence == sequence {
            self.ask(stage);
        }
    }

    fn ask(&mut self, stage: &mut Stage) {
        let Some(command) = self.queue.front() else { return };
        self.asked = true;
        let request = ControlRequest::Command(CommandRequest {
            id: CommandId { asker: ASKER, sequence: self.sequence },
            prefix: confirmed(&command.line),
            arguments: std::collections::BTreeMap::new(),
            input: Bytes::new(),
        });
        stage.note(format_args!("operator: {}", command.line));
        stage.command(Node::Operator, Box::new(request));
        stage.queue.schedule_after(PATIENCE, Happening::OperatorWaits { sequence: self.sequence });
    }

    /// Hears an answer. Answers to repeats of earlier commands come late; they carry no number, so a command counts
    /// as answered only when its own effect is due: the founding ones are judged by the map, the others by nobody.
    pub fn hear(&mut self, stage: &mut Stage, sequence: u64, reply: &ControlReply) -> Result<(), String> {
        if !self.asked || sequence != self.sequence {
            return Ok(());
        }
        let Some(command) = self.queue.front() else { return Ok(()) };
        if let ControlReply::Failed(error) = reply {
            if error.kind == types::ErrorKind::Retry {
                return Ok(());
            }
            if command.must_succeed {
                return Err(format!("`{}` was refused: {error}", command.line));
            }
            stage.note(format_args!("operator was refused: {error}"));
            if let Some(name) = command.line.strip_prefix("osd pool create ") {
                self.pools.remove(name.split(' ').next().unwrap_or_default());
            }
        }
        if let ControlReply::Answer(answer) = reply {
            self.output = answer.output.clone();
        }
        self.queue.pop_front();
        self.asked = false;
        self.ask_if_idle(stage);
        Ok(())
    }

    /// Every pool that was made and not removed is there, and no other.
    pub fn judge(&self, pools: impl Iterator<Item = String>) -> Result<(), String> {
        let there: BTreeSet<String> = pools.filter(|name| name != POOL).collect();
        if there == self.pools {
            return Ok(());
        }
        Err(format!("the existing pools are {there:?}; expected {:?}", self.pools))
    }
}
