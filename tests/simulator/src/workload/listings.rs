//! Listings of the pool, page by page, while objects come and go: what exists all the while is named once, and what does
//! not exist at any moment of it never.

use std::collections::{BTreeMap, BTreeSet};

use client_ops::Target;
use map::Merge;
use types::{Cursor, ErrorKind, ObjectName, PgId, Time};
use wire::{SubOp, SubOpResult};

use super::{Draw, Kind, Operation, Outcome, refused, unknown};

/// Objects of each client that come and go.
const OBJECTS: u64 = 5;
/// What the names of these objects begin with.
pub(super) const PREFIX: &str = "listed-";

/// What must and what may be named.
#[derive(Debug, Clone, Default)]
struct Bounds {
    /// What existed all the while.
    certain: BTreeSet<ObjectName>,
    /// What existed at some moment.
    possible: BTreeSet<ObjectName>,
}

impl Bounds {
    fn judge(&self, names: &[ObjectName]) -> Result<(), String> {
        let once: BTreeSet<ObjectName> = names.iter().cloned().collect();
        if once.len() == names.len() && self.certain.is_subset(&once) && once.is_subset(&self.possible) {
            return Ok(());
        }
        Err(format!(
            "a listing returned {names:?}; expected at least {:?} and at most {:?}",
            self.certain, self.possible
        ))
    }
}

/// A client's listing: of which placement group the next page is, and where it begins.
#[derive(Debug)]
struct Walk {
    pg_num: u32,
    last_merge: Option<Merge>,
    seed: u32,
    cursor: Cursor,
    is_asked: bool,
    names: Vec<ObjectName>,
    bounds: Bounds,
}

#[derive(Debug, Clone)]
enum Doing {
    Make(ObjectName),
    Remove(ObjectName),
    Page { client: u64 },
    Last,
}

pub(super) struct Listings {
    /// By name whether it is certain that it exists. What is not here certainly does not.
    existing: BTreeMap<ObjectName, bool>,
    walks: BTreeMap<u64, Walk>,
    doing: BTreeMap<u64, Doing>,
    /// All that there was in the end.
    last: Vec<ObjectName>,
    /// What was wrong with the first listing that was.
    wrong: Option<String>,
}

impl Listings {
    pub fn new() -> Self {
        let (existing, walks, doing) = (BTreeMap::new(), BTreeMap::new(), BTreeMap::new());
        Self { existing, walks, doing, last: Vec::new(), wrong: None }
    }

    fn bounds(&self) -> Bounds {
        let certain = self.existing.iter().filter(|(_, is_certain)| **is_certain);
        Bounds {
            certain: certain.map(|(name, _)| name.clone()).collect(),
            possible: self.existing.keys().cloned().collect(),
        }
    }

    /// An object comes or goes: no listing need name it, and every one may.
    fn doubt(&mut self, name: &ObjectName) {
        self.existing.insert(name.clone(), false);
        for walk in self.walks.values_mut() {
            walk.bounds.certain.remove(name);
            walk.bounds.possible.insert(name.clone());
        }
    }

    /// Its last change has been answered, unless another is under way.
    fn settle(&mut self, name: ObjectName, exists: bool) {
        let touches = |doing: &Doing| matches!(doing, Doing::Make(other) | Doing::Remove(other) if *other == name);
        if self.doing.values().any(touches) {
            return;
        }
        if exists {
            self.existing.insert(name, true);
        } else {
            self.existing.remove(&name);
        }
    }

    /// The next page of the client's listing, or the first of a new one.
    fn page(&mut self, draw: &mut Draw<'_>) -> Operation {
        let bounds = self.bounds();
        let (seed, cursor, is_asked, names) = (0, Cursor::Start, false, Vec::new());
        let (pg_num, last_merge) = (draw.at.pg_num, draw.at.last_merge);
        let first = Walk { pg_num, last_merge, seed, cursor, is_asked, names, bounds };
        let mut walk = self.walks.remove(&draw.client).unwrap_or(first);
        // Placement groups that are divided or joined end a listing; it begins anew.
        if (walk.pg_num, walk.last_merge) != (pg_num, last_merge) {
            return self.page(draw);
        }
        if walk.seed == walk.pg_num {
            self.wrong = self.wrong.take().or(walk.bounds.judge(&walk.names).err());
            return self.page(draw);
        }
        walk.is_asked = true;
        let pg = PgId { pool: draw.at.pool, seed: walk.seed };
        let operation = list(pg, walk.cursor.clone(), 1 + draw.below(10));
        self.walks.insert(draw.client, walk);
        self.doing.insert(draw.number, Doing::Page { client: draw.client });
        operation
    }
}

fn list(pg: PgId, begin: Cursor, objects_max: u32) -> Operation {
    let step = SubOp::ListObjects { begin, namespace: Some(Vec::new()), objects_max };
    Operation::of(Target::Pg(pg), vec![step])
}

impl Kind for Listings {
    fn begin(&mut self, draw: &mut Draw<'_>) -> Operation {
        let is_asked = self.walks.get(&draw.client).is_some_and(|walk| walk.is_asked);
        if draw.below(3) > 0 && !is_asked {
            return self.page(draw);
        }
        let name = ObjectName::new(format!("{PREFIX}{}-of-client-{}", draw.random.below(OBJECTS), draw.client));
        let is_removed = self.existing.contains_key(&name) && draw.below(2) == 0;
        self.doubt(&name);
        let (doing, step) = if is_removed {
            (Doing::Remove(name.clone()), SubOp::Remove)
        } else {
            (Doing::Make(name.clone()), SubOp::Create { exclusive: false })
        };
        self.doing.insert(draw.number, doing);
        Operation::on(name, vec![step])
    }

    fn begin_last(&mut self, draw: &mut Draw<'_>, turn: usize) -> Option<Operation> {
        let seed = u32::try_from(turn).ok().filter(|seed| *seed < draw.at.pg_num)?;
        self.doing.insert(draw.number, Doing::Last);
        Some(list(PgId { pool: draw.at.pool, seed }, Cursor::Start, 1000))
    }

    fn finish(&mut self, _: Time, number: u64, outcome: Outcome) -> Result<(), String> {
        let doing = self.doing.remove(&number).ok_or_else(|| unknown(number))?;
        let is_not_found = matches!(&outcome, Err(failure) if failure.error.kind == ErrorKind::NotFound);
        let results = match outcome {
            Ok(success) => success.results,
            // A removed object, or a placement group that was joined with another.
            Err(_) if is_not_found && !matches!(doing, Doing::Make(_) | Doing::Last) => Vec::new(),
            Err(failure) => return Err(refused("a listing, or a write to a listed object,", &failure)),
        };
        match (doing, results.into_iter().next()) {
            (Doing::Make(name), _) => self.settle(name, true),
            (Doing::Remove(name), _) => self.settle(name, false),
            (Doing::Page { client }, None) => drop(self.walks.remove(&client)),
            (Doing::Page { client }, Some(SubOpResult::List { names, next })) => {
                let walk = self.walks.get_mut(&client).ok_or_else(|| unknown(number))?;
                walk.names.extend(names.into_iter().filter(is_ours));
                walk.is_asked = false;
                walk.seed += u32::from(next.is_none());
                walk.cursor = next.unwrap_or(Cursor::Start);
            }
            (Doing::Last, Some(SubOpResult::List { names, next: None })) => {
                self.last.extend(names.into_iter().filter(is_ours));
            }
            (_, result) => return Err(format!("a listing returned {result:?}")),
        }
        Ok(())
    }

    fn judge(&self) -> Result<(), String> {
        if !self.doing.is_empty() {
            return Err(format!("listings without a reply: {:?}", self.doing));
        }
        self.wrong.clone().map_or_else(|| self.bounds().judge(&self.last), Err)
    }
}

/// Other kinds of workload have objects in the pool too.
fn is_ours(name: &ObjectName) -> bool {
    name.name.starts_with(PREFIX.as_bytes())
}
