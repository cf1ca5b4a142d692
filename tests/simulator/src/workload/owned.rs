//! Objects that one client alone changes, in every way: so the exact answer to each operation is known beforehand.
//!
//! Operations of one client on one object take effect in the order sent, so the model runs ahead of the cluster, and
//! an operation that is carried out twice, or not at all, or out of order shows in the next answer. Their steps are drawn at
//! random (`owned/draw.rs`), and what they must answer says a reference (`owned/model.rs`).
//!
//! A read leaves no trace, so one whose answer was lost is carried out again, and may then see what the client changed
//! while it waited. Until it is answered, each such change adds to what it may say (decision 0063).
//!
//! An object also becomes a copy of the client's other one, as it is or was at a snapshot. No change of the other one is under
//! way then, because operations on two objects have no order; and nobody changes what is copied until that is answered.
//!
//! Each client also makes snapshots, looks at them, goes back to them and removes them. In some worlds the pool has named
//! snapshots: then nothing of the client's is under way while one is made, because it may hold that or not.

mod draw;
mod model;

use std::collections::BTreeMap;

use client_ops::Target;
use types::{ErrorKind, ObjectName, SnapshotId, Time};
use wire::{CloneRecord, CommandAnswer, SnapshotContext, StepSet, SubOp, SubOpResult};

use self::model::{Content, Expected, Moment, carry_out, is_right};
use super::{Draw, Kind, Operation, Outcome, unknown};
use crate::{operator::POOL, scenario::Snapshots};

/// What the names of these objects begin with.
pub(super) const PREFIX: &str = "object-";
/// Objects of each client.
const OBJECTS: usize = 2;
/// Snapshots that a client keeps at once.
const SNAPSHOTS_MAX: usize = 4;

/// An object as its client knows it, ahead of the cluster.
#[derive(Debug, Clone, Default)]
struct Object {
    content: Option<Content>,
    /// Its version as users see it, while the client knows that: nothing was sent since the answer that said it.
    version: Option<u64>,
    last_write: u64,
}

/// A snapshot that a client made.
#[derive(Debug, Clone)]
struct Snapshot {
    name: String,
    contents: Vec<Option<Content>>,
}

#[derive(Debug, Clone)]
enum Asked {
    Making { name: String },
    Removing,
}

#[derive(Debug, Default)]
struct Owner {
    objects: [Object; OBJECTS],
    kept: BTreeMap<SnapshotId, Snapshot>,
    /// The newest snapshot that the client ever made.
    sequence: u64,
    /// What it asks the monitors for.
    asked: Option<(u64, Asked)>,
}

/// An operation that has no reply yet.
#[derive(Debug)]
struct Open {
    client: u64,
    object: usize,
    ops: Vec<SubOp>,
    at: SnapshotId,
    /// A read has as many right answers as there were changes since.
    may_be: Vec<Expected>,
    /// Whether the snapshot that it reads is being removed.
    may_be_gone: bool,
    /// The client's newest snapshot when it began: of later ones its answer need not tell.
    newest: Option<SnapshotId>,
}

impl Open {
    fn writes(&self) -> bool {
        self.ops.iter().any(SubOp::is_write)
    }

    /// Whether it makes the object what something was at this snapshot.
    fn needs(&self, snapshot: SnapshotId) -> bool {
        self.ops.iter().any(|step| match step {
            SubOp::Rollback(needed) | SubOp::CopyFrom { snapshot: needed, .. } => *needed == snapshot,
            _ => false,
        })
    }
}

pub(super) struct Owned {
    snapshots: Snapshots,
    /// Whether every read is one that can be a direct read.
    reads_data: bool,
    owners: Vec<Owner>,
    open: BTreeMap<u64, Open>,
}

impl Owned {
    pub fn new(clients: u32, snapshots: Snapshots, reads_data: bool) -> Self {
        Self { snapshots, reads_data, owners: (0..clients).map(|_| Owner::default()).collect(), open: BTreeMap::new() }
    }

    fn draw_read(&self, draw: &mut Draw<'_>, content: Option<&Content>) -> Vec<SubOp> {
        if self.reads_data { draw::data_read(draw) } else { draw::looks(draw, content) }
    }

    fn owner(&mut self, client: u64) -> &mut Owner {
        &mut self.owners[usize::try_from(client).expect("few clients")]
    }

    /// Puts an operation on its way: the model is what it will have made.
    fn submit(&mut self, draw: &Draw<'_>, key: (u64, usize), at: SnapshotId, ops: Vec<SubOp>) -> Operation {
        self.submit_with(draw, key, at, ops, StepSet::default())
    }

    fn submit_with(
        &mut self,
        draw: &Draw<'_>,
        (client, index): (u64, usize),
        at: SnapshotId,
        ops: Vec<SubOp>,
        may_fail: StepSet,
    ) -> Operation {
        let owner = &self.owners[usize::try_from(client).expect("few clients")];
        let contents_of = |index: usize, snapshot: SnapshotId| match snapshot {
            SnapshotId::HEAD => owner.objects[index].content.clone(),
            _ => owner.kept.get(&snapshot).and_then(|kept| kept.contents[index].clone()),
        };
        let contents = |snapshot| contents_of(index, snapshot);
        let source = |snapshot| contents_of(other(index), snapshot);
        let (modified_ms, user_version) = (draw.at.modified_ms, owner.objects[index].version);
        let moment = Moment { modified_ms, user_version, at: &contents, source: &source, may_fail };
        let before = contents(at);
        let is_listing = matches!(ops[..], [SubOp::ListSnapshots { .. }]);
        let (expected, after) =
            if is_listing { (Ok(Vec::new()), None) } else { carry_out(before.as_ref(), &ops, &moment) };
        let newest = self.owners[usize::try_from(client).expect("few clients")].kept.keys().next_back().copied();
        let may_be = vec![expected];
        let open = Open { client, object: index, ops: ops.clone(), at, may_be, may_be_gone: false, newest };
        let mut context = SnapshotContext::default();
        if open.writes() {
            if self.snapshots == Snapshots::Numbered {
                context.sequence = owner.sequence;
                context.snapshots = owner.kept.keys().rev().copied().collect();
            }
            // Reads that are under way may be carried out again behind this.
            for read in self.open.values_mut() {
                let is_met = (read.client, read.object, read.at) == (client, index, SnapshotId::HEAD);
                if is_met && !read.writes() && !matches!(read.ops[..], [SubOp::ListSnapshots { .. }]) {
                    let moment = Moment { may_fail: StepSet::default(), ..moment };
                    let (expected, _) = carry_out(after.as_ref(), &read.ops, &moment);
                    read.may_be.push(expected);
                }
            }
            let object = &mut self.owner(client).objects[index];
            *object = Object { content: after, version: None, last_write: draw.number };
        }
        self.open.insert(draw.number, open);
        let target = Target::Object(name(client, index).into());
        Operation { target, ops, may_fail, snapshot: at, context, client: None }
    }

    /// A snapshot of the client's, if it has any.
    fn any_snapshot(&self, draw: &mut Draw<'_>, client: u64) -> Option<SnapshotId> {
        let kept = &self.owners[usize::try_from(client).expect("few clients")].kept;
        let count = u32::try_from(kept.len()).expect("few snapshots");
        kept.keys().nth(draw.below(count.max(1)) as usize).copied()
    }

    fn has_open_writes(&self, client: u64) -> bool {
        self.open.values().any(|open| open.client == client && open.writes())
    }

    /// Whether a write of the object has no reply yet.
    fn is_written(&self, key: (u64, usize)) -> bool {
        self.open.values().any(|open| (open.client, open.object) == key && open.writes())
    }

    /// Each snapshot that the client keeps is held by one clone or by the live object, if there was an object then.
    fn judge_listing(&self, open: &Open, outcome: &Outcome) -> Result<(), String> {
        let owner = &self.owners[usize::try_from(open.client).expect("few clients")];
        let none = (0, Vec::new());
        let (sequence, clones): (u64, Vec<CloneRecord>) = match outcome {
            Ok(success) => match &success.results[..] {
                [SubOpResult::Snapshots { sequence, clones, .. }] => (*sequence, clones.clone()),
                other => return Err(format!("a listing of snapshots returned {other:?}")),
            },
            Err(failure) if failure.error.kind == ErrorKind::NotFound => none,
            Err(failure) => return Err(super::refused("a listing of snapshots", failure)),
        };
        let is_live = clones.last().is_some_and(|last| last.clone == SnapshotId::HEAD);
        for (snapshot, kept) in owner.kept.iter().filter(|(snapshot, _)| Some(**snapshot) <= open.newest) {
            let holders: Vec<&CloneRecord> = clones.iter().filter(|clone| clone.snapshots.contains(snapshot)).collect();
            let count = holders.len() + usize::from(is_live && sequence < snapshot.0);
            let content = &kept.contents[open.object];
            let sizes_fit = holders
                .iter()
                .all(|holder| content.as_ref().is_some_and(|content| content.bytes.len() as u64 == holder.size));
            if count != usize::from(content.is_some()) || !sizes_fit {
                return Err(format!("snapshot {snapshot} is kept {count} times in {clones:?} for {content:?}"));
            }
        }
        Ok(())
    }
}

fn name(client: u64, index: usize) -> ObjectName {
    ObjectName::new(format!("{PREFIX}{index}-of-client-{client}"))
}

/// The client's other object.
fn other(index: usize) -> usize {
    const _: () = assert!(OBJECTS == 2, "there is one other");
    1 - index
}

impl Kind for Owned {
    /// Makes a snapshot, or removes one.
    fn command(&mut self, draw: &mut Draw<'_>) -> Option<String> {
        let (client, snapshots) = (draw.client, self.snapshots);
        if self.owner(client).asked.is_some() || draw.below(8) > 0 {
            return None;
        }
        let removed = if self.owner(client).kept.len() >= SNAPSHOTS_MAX || draw.below(3) == 0 {
            self.any_snapshot(draw, client)
        } else {
            None
        };
        if let Some(snapshot) = removed {
            if self.open.values().any(|open| open.client == client && open.needs(snapshot)) {
                return None;
            }
            for read in self.open.values_mut().filter(|open| open.client == client && open.at == snapshot) {
                read.may_be_gone = true;
            }
            let owner = self.owner(client);
            owner.asked = Some((draw.number, Asked::Removing));
            let Snapshot { name, .. } = owner.kept.remove(&snapshot)?;
            return Some(match snapshots {
                Snapshots::Numbered => format!("osd pool self-managed-snap rm {POOL} {snapshot}"),
                Snapshots::Named => format!("osd pool rmsnap {POOL} {name}"),
            });
        }
        if snapshots == Snapshots::Named && self.has_open_writes(client) {
            return None;
        }
        let name = format!("snapshot-{}-of-client-{client}", draw.number);
        self.owner(client).asked = Some((draw.number, Asked::Making { name: name.clone() }));
        Some(match snapshots {
            Snapshots::Numbered => format!("osd pool self-managed-snap create {POOL}"),
            Snapshots::Named => format!("osd pool mksnap {POOL} {name}"),
        })
    }

    fn finish_command(&mut self, number: u64, answer: types::Result<CommandAnswer>) -> Result<(), String> {
        let asked = |owner: &&mut Owner| owner.asked.as_ref().is_some_and(|(asked, _)| *asked == number);
        let owner = self.owners.iter_mut().find(asked).ok_or_else(|| unknown(number))?;
        let answer = answer.map_err(|error| format!("a change of snapshots was refused: {error}"))?;
        if let Some((_, Asked::Making { name })) = owner.asked.take() {
            let output: serde_json::Value =
                serde_json::from_slice(&answer.output).map_err(|error| error.to_string())?;
            let id = output["snapid"].as_u64().ok_or_else(|| format!("no snapshot in {output}"))?;
            if id <= owner.sequence {
                return Err(format!("snapshot {id} was created after {}", owner.sequence));
            }
            owner.sequence = id;
            let contents = owner.objects.iter().map(|object| object.content.clone()).collect();
            owner.kept.insert(SnapshotId(id), Snapshot { name, contents });
        }
        Ok(())
    }

    fn begin(&mut self, draw: &mut Draw<'_>) -> Operation {
        let key = (draw.client, draw.below(2) as usize);
        let object = self.owner(key.0).objects[key.1].clone();
        let is_being_made = matches!(self.owner(key.0).asked, Some((_, Asked::Making { .. })));
        let is_copied = self
            .open
            .values()
            .any(|open| (open.client, open.object) == (key.0, other(key.1)) && open.needs(SnapshotId::HEAD));
        let only_looks = is_copied || self.snapshots == Snapshots::Named && is_being_made;
        let snapshot = self.any_snapshot(draw, key.0);
        match (draw.below(100), snapshot) {
            (0..10, Some(snapshot)) => {
                let content = self.owner(key.0).kept[&snapshot].contents[key.1].clone();
                let ops = self.draw_read(draw, content.as_ref());
                self.submit(draw, key, snapshot, ops)
            }
            (10..14, Some(_)) => {
                self.submit(draw, key, SnapshotId::HEAD, vec![SubOp::ListSnapshots { after: SnapshotId(0) }])
            }
            (14..20, Some(snapshot)) if !only_looks => {
                let ops = draw::way_back(draw, snapshot);
                self.submit(draw, key, SnapshotId::HEAD, ops)
            }
            (20..23, Some(snapshot)) if !only_looks && !self.is_written((key.0, other(key.1))) => {
                let ops = draw::copy(draw, name(key.0, other(key.1)), snapshot);
                self.submit(draw, key, SnapshotId::HEAD, ops)
            }
            (23..30, _) if !only_looks && !self.is_written((key.0, other(key.1))) => {
                let ops = draw::copy(draw, name(key.0, other(key.1)), SnapshotId::HEAD);
                self.submit(draw, key, SnapshotId::HEAD, ops)
            }
            (40.., _) if !only_looks => {
                let ops = draw::changes(draw, object.content.as_ref(), object.version);
                let may_fail = draw::leave_to_fail(draw, ops.len());
                self.submit_with(draw, key, SnapshotId::HEAD, ops, may_fail)
            }
            _ => {
                let ops = self.draw_read(draw, object.content.as_ref());
                self.submit(draw, key, SnapshotId::HEAD, ops)
            }
        }
    }

    /// Each object as it is, and as it was at each snapshot.
    fn begin_last(&mut self, draw: &mut Draw<'_>, turn: usize) -> Option<Operation> {
        let of_owner = |(client, owner): (u64, &Owner)| {
            let places: Vec<SnapshotId> = owner.kept.keys().copied().chain([SnapshotId::HEAD]).collect();
            (0..OBJECTS).flat_map(move |object| places.clone().into_iter().map(move |at| ((client, object), at)))
        };
        let (key, at) = (0..).zip(&self.owners).flat_map(of_owner).nth(turn)?;
        Some(self.submit(draw, key, at, draw::look_at_all()))
    }

    fn finish(&mut self, _: Time, number: u64, outcome: Outcome) -> Result<(), String> {
        let open = self.open.remove(&number).ok_or_else(|| unknown(number))?;
        if matches!(open.ops[..], [SubOp::ListSnapshots { .. }]) {
            return self.judge_listing(&open, &outcome);
        }
        let is_gone = matches!(&outcome, Err(failure) if failure.error.kind == ErrorKind::NotFound);
        let is_fine = open.may_be.iter().any(|expected| is_right(expected, &open.ops, &outcome));
        if !(is_fine || open.may_be_gone && is_gone) {
            let Open { client, object, ops, at, may_be, .. } = open;
            return Err(format!(
                "operation {number} on object-{object}-of-client-{client} at {at}, {ops:?}, returned {outcome:?} \
                 instead of {may_be:?}"
            ));
        }
        let object = &mut self.owner(open.client).objects[open.object];
        if let Ok(success) = &outcome
            && object.last_write == number
        {
            object.version = Some(if object.content.is_some() { success.user_version } else { 0 });
        }
        Ok(())
    }

    fn judge(&self) -> Result<(), String> {
        match self.open.first_key_value() {
            None => Ok(()),
            Some((number, open)) => Err(format!("operation {number} has no reply: {open:?}")),
        }
    }
}
