//! Objects that clients watch and tell each other of.
//!
//! Some watches last longer than any run: they may end only when their client ends them, whatever becomes of primaries.
//! Others are brief and may end whenever nobody was heard of them. What the answer to a notification must say:
//!
//! 1. Every lasting watch that stood all the while has acknowledged it or is named as one that has not.
//! 2. Nobody is named who was not watching at any moment of it.
//! 3. Who is said to have acknowledged it has heard it, and what is said of him is what he answered.
//!
//! In the end, when everybody has said that he is there, one notification reaches all.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use types::{ErrorKind, ObjectName, Time};
use wire::{Notification, SubOp, SubOpResult};

use super::{Draw, Kind, Operation, Outcome, refused, unknown};

const OBJECTS: u32 = 2;
/// Time-outs by cookie: a watch that lasts and one that is brief.
const TIMEOUTS_MS: [u32; 2] = [3_600_000, 1_500];
const LASTING: u64 = 0;

/// An object's watch: of which client, with which cookie.
type Watch = (u64, u64);

/// How sure it is that somebody watches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Standing {
    /// It was registered and not ended.
    Certain,
    /// Something that changes it is under way, or its client may have been silent for too long.
    Perhaps,
}

#[derive(Debug, Clone)]
enum Doing {
    Watch(Watch),
    Ping(Watch),
    End(Watch),
    /// Who certainly watches all the while, and who may have at some moment.
    List {
        certain: BTreeSet<Watch>,
        possible: BTreeSet<Watch>,
    },
    Notify {
        certain: BTreeSet<Watch>,
        possible: BTreeSet<Watch>,
        reaches_all: bool,
    },
    Acknowledge,
}

pub(super) struct Watches {
    standing: [BTreeMap<Watch, Standing>; OBJECTS as usize],
    /// What clients have heard: the notification's text and who heard it.
    heard: BTreeSet<(Bytes, Watch)>,
    doing: BTreeMap<u64, (usize, Doing)>,
}

impl Watches {
    pub fn new() -> Self {
        Self { standing: Default::default(), heard: BTreeSet::new(), doing: BTreeMap::new() }
    }

    fn submit(&mut self, number: u64, object: usize, doing: Doing, ops: Vec<SubOp>) -> Operation {
        self.doing.insert(number, (object, doing));
        Operation::on(name(object), ops)
    }

    /// A watch is no longer certain: neither for those who look now nor for those who are being answered.
    fn doubt(&mut self, object: usize, watch: Watch) {
        self.standing[object].insert(watch, Standing::Perhaps);
        for (_, doing) in self.doing.values_mut().filter(|(other, _)| *other == object) {
            if let Doing::List { certain, possible } | Doing::Notify { certain, possible, .. } = doing {
                certain.remove(&watch);
                possible.insert(watch);
            }
        }
    }

    fn certain_and_possible(&self, object: usize) -> (BTreeSet<Watch>, BTreeSet<Watch>) {
        let standing = &self.standing[object];
        let certain = standing.iter().filter(|(_, standing)| **standing == Standing::Certain);
        (certain.map(|(watch, _)| *watch).collect(), standing.keys().copied().collect())
    }

    fn notify(&mut self, draw: &Draw<'_>, object: usize, timeout_ms: u32, reaches_all: bool) -> Operation {
        let (certain, possible) = self.certain_and_possible(object);
        let payload = Bytes::from(format!("notification {}", draw.number));
        let doing = Doing::Notify { certain, possible, reaches_all };
        self.submit(draw.number, object, doing, vec![SubOp::Notify { timeout_ms, payload }])
    }

    fn is_under_way(&self, object: usize, watch: Watch) -> bool {
        let is_same = |doing: &Doing| matches!(doing, Doing::Watch(other) | Doing::End(other) if *other == watch);
        self.doing.values().any(|(other, doing)| *other == object && is_same(doing))
    }

    fn judge_notified(
        &self,
        number: u64,
        (certain, possible): (&BTreeSet<Watch>, &BTreeSet<Watch>),
        reaches_all: bool,
        outcome: Outcome,
    ) -> Result<(), String> {
        let success = match outcome {
            Ok(success) => success,
            // Nobody has made the object for his watch.
            Err(failure) if failure.error.kind == ErrorKind::NotFound && certain.is_empty() => return Ok(()),
            Err(failure) => return Err(refused("a notification", &failure)),
        };
        let [SubOpResult::Notified { answers, missed }] = &success.results[..] else {
            return Err(format!("a notification returned {:?}", success.results));
        };
        let text = Bytes::from(format!("notification {number}"));
        let mut named: BTreeSet<Watch> = missed.iter().map(|(client, cookie)| (client.0, *cookie)).collect();
        for answer in answers {
            let watch = (answer.client.0, answer.cookie);
            if answer.payload != answer_to(&text, watch) || !self.heard.contains(&(text.clone(), watch)) {
                return Err(format!("{watch:?} reportedly replied {:?} to {text:?}", answer.payload));
            }
            named.insert(watch);
        }
        let unreached = missed.iter().find(|(_, cookie)| *cookie == LASTING);
        if !certain.is_subset(&named) || !named.is_subset(possible) || reaches_all && unreached.is_some() {
            return Err(format!(
                "{text:?} was acknowledged by {answers:?} and missed by {missed:?}; expected at least \
                     {certain:?} and at most {possible:?}"
            ));
        }
        Ok(())
    }
}

impl Kind for Watches {
    fn begin(&mut self, draw: &mut Draw<'_>) -> Operation {
        let object = draw.below(OBJECTS) as usize;
        let cookie = u64::from(draw.below(2));
        // The client's number in the cluster, as it stands with the object.
        let watch = (draw.client + 1, cookie);
        let stands = self.standing[object].contains_key(&watch);
        match draw.below(10) {
            0..5 if stands && !self.is_under_way(object, watch) => {
                if draw.below(6) == 0 {
                    self.doubt(object, watch);
                    return self.submit(draw.number, object, Doing::End(watch), vec![SubOp::Unwatch { cookie }]);
                }
                self.submit(draw.number, object, Doing::Ping(watch), vec![SubOp::WatchPing { cookie }])
            }
            0..7 if !self.is_under_way(object, watch) => {
                self.doubt(object, watch);
                let timeout_ms = TIMEOUTS_MS[usize::try_from(cookie).expect("two cookies")];
                let ops = vec![SubOp::Create { exclusive: false }, SubOp::Watch { cookie, timeout_ms }];
                self.submit(draw.number, object, Doing::Watch(watch), ops)
            }
            7 => {
                let (certain, possible) = self.certain_and_possible(object);
                self.submit(draw.number, object, Doing::List { certain, possible }, vec![SubOp::ListWatchers])
            }
            _ => {
                let timeout_ms = 100 + draw.below(4_000);
                self.notify(draw, object, timeout_ms, false)
            }
        }
    }

    /// Everybody who watches for long says where he is.
    fn begin_last(&mut self, draw: &mut Draw<'_>, turn: usize) -> Option<Operation> {
        let lasting = |(object, standing): (usize, &BTreeMap<Watch, Standing>)| {
            let watches: Vec<Watch> = standing.keys().copied().filter(|(_, cookie)| *cookie == LASTING).collect();
            watches.into_iter().map(move |watch| (object, watch))
        };
        let (object, watch) = self.standing.iter().enumerate().flat_map(lasting).nth(turn)?;
        let ping = self.submit(draw.number, object, Doing::Ping(watch), vec![SubOp::WatchPing { cookie: watch.1 }]);
        Some(Operation { client: u32::try_from(watch.0 - 1).ok(), ..ping })
    }

    fn begin_after_last(&mut self, draw: &mut Draw<'_>, turn: usize) -> Option<Operation> {
        (turn < OBJECTS as usize).then(|| self.notify(draw, turn, 60_000, true))
    }

    /// The library says again that it watches when a session breaks: it may have been the one by which it was told.
    fn renew(&mut self, number: u64, client: u32, turn: usize) -> Option<Operation> {
        let watch = (u64::from(client) + 1, LASTING);
        let object = (0..OBJECTS as usize).filter(|object| self.standing[*object].contains_key(&watch)).nth(turn)?;
        Some(self.submit(number, object, Doing::Ping(watch), vec![SubOp::WatchPing { cookie: LASTING }]))
    }

    fn hear(&mut self, number: u64, client: u32, notification: &Notification) -> Option<Operation> {
        let Notification { object, cookie, notify, payload, .. } = notification;
        let object = (0..OBJECTS as usize).find(|index| name(*index) == *object)?;
        let watch = (u64::from(client) + 1, *cookie);
        self.heard.insert((payload.clone(), watch));
        let payload = answer_to(payload, watch);
        let acknowledge = SubOp::NotifyAcknowledge { notify: *notify, cookie: *cookie, payload };
        Some(self.submit(number, object, Doing::Acknowledge, vec![acknowledge]))
    }

    fn finish(&mut self, _: Time, number: u64, outcome: Outcome) -> Result<(), String> {
        let (object, doing) = self.doing.remove(&number).ok_or_else(|| unknown(number))?;
        let is_gone = matches!(&outcome, Err(failure) if failure.error.kind == ErrorKind::NotFound);
        match doing {
            Doing::Watch(watch) => {
                outcome.map_err(|failure| refused("a watch", &failure))?;
                if watch.1 == LASTING {
                    self.standing[object].insert(watch, Standing::Certain);
                }
            }
            Doing::Ping(watch) if is_gone => {
                // Whoever ended it meanwhile, or was silent, need not be told that he watches.
                if self.standing[object].get(&watch) == Some(&Standing::Certain) {
                    return Err(format!("watch {watch:?} of {} ended unexpectedly", name(object)));
                }
            }
            Doing::Ping(_) | Doing::Acknowledge => {
                outcome.map_err(|failure| refused("a watcher's request", &failure))?;
            }
            Doing::End(watch) => {
                outcome.map_err(|failure| refused("the end of a watch", &failure))?;
                self.standing[object].remove(&watch);
            }
            Doing::List { certain, possible } => {
                let listed: BTreeSet<Watch> = match outcome {
                    Ok(success) => match &success.results[..] {
                        [SubOpResult::Watchers(all)] => all.iter().map(|one| (one.client.0, one.cookie)).collect(),
                        other => return Err(format!("a listing of watchers returned {other:?}")),
                    },
                    Err(_) if is_gone && certain.is_empty() => BTreeSet::new(),
                    Err(failure) => return Err(refused("a listing of watchers", &failure)),
                };
                if !certain.is_subset(&listed) || !listed.is_subset(&possible) {
                    return Err(format!(
                        "{listed:?} watch {}; expected at least {certain:?} and at most {possible:?}",
                        name(object)
                    ));
                }
            }
            Doing::Notify { certain, possible, reaches_all } => {
                return self.judge_notified(number, (&certain, &possible), reaches_all, outcome);
            }
        }
        Ok(())
    }

    fn judge(&self) -> Result<(), String> {
        if self.doing.is_empty() { Ok(()) } else { Err(format!("watches without a reply: {:?}", self.doing)) }
    }
}

/// What a watcher answers: nobody else can say it for him.
fn answer_to(payload: &Bytes, watch: Watch) -> Bytes {
    Bytes::from(format!("{watch:?} received {}", payload.escape_ascii()))
}

fn name(object: usize) -> ObjectName {
    ObjectName::new(format!("watched-{object}"))
}
