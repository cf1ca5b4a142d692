//! What operators see of clients' operations: what one without an answer waits for, and when each of them reached which
//! phase.
//!
//! Owns: the stamps of time that an operation collects on its way, and what phases are called; Ceph's word where Ceph has
//! the phase. A stamp is a time that the state machine already has; text is formatted on request.

use std::time::Duration;

use types::{RequestId, Time};
use wire::{ClientOp, OpTarget, SubOp};

use super::{CopyStage, ObjectQueue, OpenOp, Writes, writes};
use crate::{PeerId, SessionId, peering::Stage, recovery::Availability, view::View};

/// When an operation reached its phases; `Time::ZERO` where it has not.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Stamps {
    /// It came to this primary.
    pub arrived: Time,
    /// Its turn came among the operations on its object.
    pub begun: Time,
    /// The store answered a read; a write left for the disks of all members.
    pub prepared: Time,
    /// A write is on this OSD's own disk.
    pub stored: Time,
}

/// The state of an operation that was answered.
pub const DONE: &str = "done";

/// An operation as operators see it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OperationView {
    /// Whose, and the client's count.
    pub request: RequestId,
    /// What is asked, of which object.
    pub description: String,
    /// When it came.
    pub arrived: Time,
    /// What it reached, in order, with the time.
    pub phases: Vec<(&'static str, Time)>,
    /// What it waits for; [`DONE`] once it was answered.
    pub state: String,
}

impl OpenOp {
    /// The operation with what it waits for.
    pub fn view(&self, state: String) -> OperationView {
        let (prepared, stamps) = (if writes(&self.op) { "waiting for subops" } else { "read" }, &self.stamps);
        let phases = [
            ("initiated", stamps.arrived),
            ("reached_pg", self.since),
            ("started", stamps.begun),
            (prepared, stamps.prepared),
            ("op_commit", stamps.stored),
        ];
        OperationView {
            request: self.op.request,
            description: describe(&self.op),
            arrived: stamps.arrived,
            phases: phases.into_iter().filter(|(_, at)| *at > Time::ZERO).collect(),
            state,
        }
    }
}

impl Writes {
    /// Clients' operations that have no answer yet, each with what it waits for.
    pub(crate) fn operations(&self, availability: Availability<'_>) -> Vec<OperationView> {
        let Availability { view, peering, peers, .. } = availability;
        let unserved =
            self.waiting.iter().map(|open| open.view(format!("{}: {}", view.pg, peering.stage_sentence(view))));
        let queued = self.objects.iter().flat_map(|(object, queue)| {
            let is_missing = !availability.is_writable(object);
            queue.ahead.iter().chain(&queue.waiting).enumerate().map(move |(place, open)| {
                let state =
                    if place == 0 { front_waits_for(view, peering.stage(), queue, is_missing) } else { BEHIND_OTHERS };
                open.view(state.to_owned())
            })
        });
        let in_flight = self.in_flight.iter().map(|write| {
            let version = write.replicate.version;
            let lacks = |osd: &PeerId| peers.get(osd).is_none_or(|peer| peer.committed < version);
            let own = (self.own_committed < version).then_some(view.me);
            let lacking = own.into_iter().chain(view.write_members().into_iter().filter(lacks));
            let names: Vec<String> = lacking.map(|osd| osd.to_string()).collect();
            write.open.view(format!("waiting for subops from {}", names.join(",")))
        });
        let answer = |has_answer: bool| if has_answer { "waiting for a read lease" } else { "waiting for the store" };
        let reads = self.reads.values().map(|read| (&read.open, read.outcome.is_some()));
        let lists = self.lists.values().map(|list| (&list.open, list.outcome.is_some()));
        let looking = reads.chain(lists).map(|(open, has_answer)| open.view(answer(has_answer).to_owned()));

        unserved.chain(queued).chain(in_flight).chain(looking).collect()
    }

    /// How many of clients' operations have waited for an answer for so long. Those that wait for watchers do not count.
    pub(crate) fn count_waiting(&self, now: Time, for_at_least: Duration) -> usize {
        let queued = self.objects.unordered().flat_map(|queue| queue.ahead.iter().chain(&queue.waiting));
        let active = self.in_flight.iter().map(|write| &write.open);
        let looking = self.reads.values().map(|read| &read.open).chain(self.lists.values().map(|list| &list.open));
        let all = self.waiting.iter().chain(queued).chain(active).chain(looking);
        let is_slow = |open: &&OpenOp| now.since(open.stamps.arrived) >= for_at_least;
        all.filter(|open| open.session != SessionId::OWN).filter(is_slow).count()
    }
}

/// Why the operation in front of an object's queue has not begun, or not gone on.
fn front_waits_for(view: &View, stage: Stage, queue: &ObjectQueue, is_missing: bool) -> &'static str {
    if stage != Stage::Active {
        "waiting for the placement group to become active"
    } else if view.map.flags.contains(map::ClusterFlags::PAUSE) {
        "the cluster is paused"
    } else if matches!(queue.copy, CopyStage::Awaited) {
        "waiting for the copy source"
    } else if queue.loading {
        "waiting for the store"
    } else if view.interval.is_read_only() && queue.waiting.front().is_some_and(|open| writes(&open.op)) {
        "waiting for the acting set to reach min_size"
    } else if is_missing {
        "waiting for missing object"
    } else if queue.in_flight > 0 || queue.reads > 0 {
        BEHIND_OTHERS
    } else {
        "waiting for space, or for a scrub of the object"
    }
}

const BEHIND_OTHERS: &str = "waiting for earlier operations on the object";

/// What is asked, the way Ceph's tools say it.
fn describe(op: &ClientOp) -> String {
    let steps: Vec<String> = op.ops.iter().map(describe_step).collect();
    let target = match &op.target {
        OpTarget::Object { name, .. } => format!("{}:{name}", op.pg),
        OpTarget::Pg => op.pg.to_string(),
    };
    format!("osd_op(client.{} {target} [{}])", op.request, steps.join(","))
}

fn describe_step(step: &SubOp) -> String {
    let bytes = |word: &str, offset: u64, length: u64| format!("{word} {offset}~{length}");
    let word = match step {
        SubOp::Read(extent) => return bytes("read", extent.offset, extent.length),
        SubOp::SparseRead(extent) => return bytes("sparse-read", extent.offset, extent.length),
        SubOp::MapExtents(extent) => return bytes("mapext", extent.offset, extent.length),
        SubOp::Checksum { extent, .. } => return bytes("checksum", extent.offset, extent.length),
        SubOp::CompareExtent { offset, data } => return bytes("cmpext", *offset, data.len() as u64),
        SubOp::Write { offset, data } => return bytes("write", *offset, data.len() as u64),
        SubOp::WriteSame { extent, .. } => return bytes("writesame", extent.offset, extent.length),
        SubOp::WriteFull(data) => return bytes("writefull", 0, data.len() as u64),
        SubOp::Append(data) => return format!("append {}", data.len()),
        SubOp::Zero(extent) => return bytes("zero", extent.offset, extent.length),
        SubOp::Truncate(size) => return format!("truncate {size}"),
        SubOp::Call { class, method, .. } => return format!("call {class}.{method}"),
        SubOp::Stat => "stat",
        SubOp::GetXattr(_) => "getxattr",
        SubOp::GetXattrs => "getxattrs",
        SubOp::OmapGet { .. } | SubOp::OmapGetRange { .. } => "omap-get-vals",
        SubOp::OmapGetKeys(_) => "omap-get-vals-by-keys",
        SubOp::OmapGetNames { .. } => "omap-get-keys",
        SubOp::OmapGetHeader => "omap-get-header",
        SubOp::AssertExists => "assert-exists",
        SubOp::AssertVersion(_) => "assert-version",
        SubOp::CompareXattr { .. } | SubOp::CompareXattrNumber { .. } => "cmpxattr",
        SubOp::CompareOmap { .. } => "omap-cmp",
        SubOp::Create { .. } => "create",
        SubOp::Remove => "delete",
        SubOp::SetXattr { .. } => "setxattr",
        SubOp::RemoveXattr(_) => "rmxattr",
        SubOp::ClearXattrs => "resetxattrs",
        SubOp::SetAllocationHint(_) => "set-alloc-hint",
        SubOp::OmapSet(_) => "omap-set-vals",
        SubOp::OmapRemoveKeys(_) => "omap-rm-keys",
        SubOp::OmapRemoveRange(..) => "omap-rm-key-range",
        SubOp::OmapClear => "omap-clear",
        SubOp::OmapSetHeader(_) => "omap-set-header",
        SubOp::Watch { .. } => "watch",
        SubOp::Unwatch { .. } => "unwatch",
        SubOp::WatchPing { .. } => "watch-ping",
        SubOp::ListWatchers => "list-watchers",
        SubOp::Notify { .. } => "notify",
        SubOp::NotifyAcknowledge { .. } => "notify-ack",
        SubOp::Rollback(_) => "rollback",
        SubOp::CopyFrom { .. } => "copy-from",
        SubOp::ListSnapshots { .. } => "list-snaps",
        SubOp::TrimClone { .. } => "trim",
        SubOp::ListObjects { .. } => "pgls",
        SubOp::ScrubPg(_) => "scrub",
        SubOp::ListInconsistent { .. } => "list-inconsistent",
        SubOp::QueryPg => "query",
        SubOp::MarkUnfoundLost(_) => "mark-unfound-lost",
        SubOp::OrderRecovery(_) => "order-recovery",
    };
    word.to_owned()
}
