//! Objects that placement groups here copy from others: the OSD reads them like a client of its pool, wherever they are.
//!
//! Owns: the questions for each copy, and who was asked. Does not know: what becomes of the copy, what is in an object.
//!
//! First a copy looks how large its source is and which version it has; then it reads everything, in parts that must all be of
//! that version. If the source is written meanwhile it begins anew. Reading changes nothing, so a question may be asked twice.
//!
//! Invariants
//! 1. At most `PLACES_MAX` copies wait for an answer with bytes, each for `SILENCE` at most; only they take memory here. A copy
//!    whose source is not served waits without a place.
//! 2. A question that got no answer is asked again under its own number, so that its primary keeps it once.

use std::{collections::BTreeMap, time::Duration};

use map::{Placement, PublishedMap};
use osd_pg::{CopiedObject, CopySource, Ticket};
use types::{ClientId, Error, ErrorCode, ErrorKind, Extent, OsdId, PgId, RequestId, ShardedPgId, Time, limits};
use wire::{
    ClientOp, ClientReply, OpFailure, OpFlags, OpSuccess, OpTarget, SnapshotContext, StepSet, SubOp, SubOpResult,
};

/// Copies that read bytes at once: 128 MiB at worst, and enough to keep a network of 10 Gbit/s busy.
const PLACES_MAX: usize = 4;
/// Keys in one part of an omap.
const PAGE_KEYS: u32 = 1000;
const _: () = assert!(PAGE_KEYS as usize == limits::PAGE_KEYS_MAX, "a part is as large as it may be");
/// How long an answer may take before the question is asked again.
const SILENCE: Duration = Duration::from_secs(5);
/// How long a refused question waits.
const PAUSE: Duration = Duration::from_millis(100);
/// How often a source may be written while it is read before the copy is given up.
const RESTARTS_MAX: u32 = 100;

/// How far a copy is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// Which version is there, and how large is it?
    Looking,
    /// Everything of this version.
    Reading(u64),
}

#[derive(Debug)]
struct Copy {
    pg: ShardedPgId,
    ticket: Ticket,
    source: CopySource,
    stage: Stage,
    copied: Box<CopiedObject>,
    has_place: bool,
    /// The number of the question, and whether its answer is awaited.
    question: u64,
    is_open: bool,
    /// Who was asked it; nobody when nobody leads the source's group.
    asked: Option<OsdId>,
    /// Who acted for the source's group then: a question does not outlive that.
    acting: Vec<Option<OsdId>>,
    /// When the open question was sent.
    asked_at: Time,
    /// When it is asked, or asked again.
    due: Time,
    restarts: u32,
}

impl Copy {
    fn steps(&self) -> Vec<SubOp> {
        let Stage::Reading(version) = self.stage else { return vec![SubOp::Stat] };
        let page = |after| SubOp::OmapGet { after, prefix: Vec::new(), keys_max: PAGE_KEYS };
        let last = self.copied.omap.last().and_then(|page| page.last_key_value());
        if let Some((last, _)) = last {
            return vec![SubOp::AssertVersion(version), page(last.clone())];
        }
        vec![
            SubOp::AssertVersion(version),
            SubOp::SparseRead(Extent { offset: 0, length: self.copied.size }),
            SubOp::GetXattrs,
            SubOp::OmapGetHeader,
            page(Vec::new()),
        ]
    }

    /// Begins with the first question, under a new number.
    fn begin_anew(&mut self, question: u64, due: Time) {
        self.stage = Stage::Looking;
        *self.copied = CopiedObject::default();
        self.has_place = false;
        self.question = question;
        self.is_open = false;
        self.due = due;
    }

    /// Takes an answer. Says whether everything is there.
    fn take(&mut self, success: OpSuccess) -> Result<bool, Error> {
        let too_large = |bytes: u64| {
            let limit = limits::OPERATION_PAYLOAD_BYTES_MAX;
            Error::coded(
                ErrorCode::TooLarge,
                format!("the source has {bytes} bytes; one operation copies at most {limit}, so copy it in parts"),
            )
        };
        if self.stage == Stage::Looking {
            let [SubOpResult::Stat { size, .. }] = success.results[..] else { return Err(misfit()) };
            if let Some(version) = self.source.version
                && version != success.user_version
            {
                return Err(osd_pg::version_mismatch(success.user_version, version));
            }
            if size > limits::OPERATION_PAYLOAD_BYTES_MAX as u64 {
                return Err(too_large(size));
            }
            self.copied.size = size;
            self.stage = Stage::Reading(success.user_version);
            return Ok(false);
        }
        let mut more = false;
        for result in success.results {
            match result {
                SubOpResult::Done => {}
                SubOpResult::Sparse { extents, mut data } => {
                    for extent in extents {
                        let length = usize::try_from(extent.length).unwrap_or(usize::MAX).min(data.len());
                        self.copied.data.push((extent.offset, data.split_to(length)));
                    }
                }
                SubOpResult::Xattrs(xattrs) => self.copied.xattrs = xattrs,
                SubOpResult::Data(header) => self.copied.omap_header = header,
                SubOpResult::Omap(page) => {
                    more = page.more;
                    self.copied.omap.push(page.entries.into_iter().collect());
                }
                _ => return Err(misfit()),
            }
        }
        let bytes = self.copied.bytes();
        if bytes > limits::OPERATION_PAYLOAD_BYTES_MAX { Err(too_large(bytes as u64)) } else { Ok(!more) }
    }
}

fn misfit() -> Error {
    Error::internal("the source's primary sent an unexpected reply")
}

/// A copy that is over.
pub(crate) struct Finished {
    pub pg: ShardedPgId,
    pub ticket: Ticket,
    pub copied: types::Result<Box<CopiedObject>>,
}

/// All copies.
#[derive(Debug)]
pub(crate) struct Copies {
    client: ClientId,
    /// By the number that each had first. Bounded by the permits of the clients whose operations copy.
    open: BTreeMap<u64, Copy>,
    question_next: u64,
    /// Answers of placement groups of this very OSD.
    own_answers: Vec<ClientReply>,
}

impl Copies {
    pub fn new(client: ClientId) -> Self {
        Self { client, open: BTreeMap::new(), question_next: 1, own_answers: Vec::new() }
    }

    /// Keeps the reply of a PG of this OSD for the next [`Self::poll`].
    pub fn note_own_reply(&mut self, reply: ClientReply) {
        self.own_answers.push(reply);
    }

    /// The reads that are due, each with its primary, and the copies that have finished.
    pub fn poll(&mut self, now: Time, map: Option<&PublishedMap>) -> (Vec<(OsdId, ClientOp)>, Vec<Finished>) {
        let replies = std::mem::take(&mut self.own_answers);
        let mut finished: Vec<Finished> = replies.into_iter().filter_map(|reply| self.hear(now, reply)).collect();
        let Some(map) = map.filter(|_| self.deadline() <= now) else { return (Vec::new(), finished) };
        let (reads, failed) = self.round(now, map);
        finished.extend(failed);
        (reads, finished)
    }

    /// Whether [`Self::poll`] can have nothing to do, which is the usual case after an event.
    pub fn is_idle(&self) -> bool {
        self.open.is_empty() && self.own_answers.is_empty()
    }

    fn next_question(&mut self) -> u64 {
        self.question_next += 1;
        self.question_next - 1
    }

    /// A placement group wants an object.
    pub fn begin(&mut self, now: Time, pg: ShardedPgId, ticket: Ticket, source: CopySource) {
        let question = self.next_question();
        let copy = Copy {
            pg,
            ticket,
            source,
            stage: Stage::Looking,
            copied: Box::default(),
            has_place: false,
            question,
            is_open: false,
            asked: None,
            acting: Vec::new(),
            asked_at: now,
            due: now,
            restarts: 0,
        };
        self.open.insert(question, copy);
    }

    /// The placement group no longer waits for any.
    pub fn forget_pg(&mut self, pg: ShardedPgId) {
        self.open.retain(|_, copy| copy.pg != pg);
    }

    /// What was asked of this OSD may be lost.
    pub fn forget_answers_of(&mut self, now: Time, osd: OsdId) {
        for copy in self.open.values_mut().filter(|copy| copy.asked == Some(osd)) {
            copy.due = copy.due.min(now + PAUSE);
        }
    }

    /// The silence of this OSD counts from `moved`, when its bytes last moved over a slow link.
    pub fn note_slow_link(&mut self, osd: OsdId, moved: Time) {
        // A question whose session has ended is due sooner than after a silence, and stays so.
        let is_waiting = |copy: &Copy| copy.is_open && copy.due >= copy.asked_at + SILENCE;
        for copy in self.open.values_mut().filter(|copy| copy.asked == Some(osd) && is_waiting(copy)) {
            copy.due = copy.due.max(moved.min(copy.asked_at + limits::SLOW_LINK_PATIENCE) + SILENCE);
        }
    }

    /// Where others act for a source's group now, the question is asked anew.
    pub fn note_map(&mut self, now: Time, map: &PublishedMap) {
        for copy in self.open.values_mut().filter(|copy| copy.is_open) {
            if located(map, copy).ok().is_none_or(|(placement, ..)| placement.acting != copy.acting) {
                copy.due = now;
            }
        }
    }

    /// When there is something to ask. A copy that waits for a place is woken by the one that gives it back.
    pub fn deadline(&self) -> Time {
        let free = self.has_free_place();
        let wakes = self.open.values().filter(|copy| copy.stage == Stage::Looking || copy.has_place || free);
        wakes.map(|copy| copy.due).min().unwrap_or(Time::FAR_FUTURE)
    }

    fn has_free_place(&self) -> bool {
        self.open.values().filter(|copy| copy.has_place).count() < PLACES_MAX
    }

    /// Questions whose time has come, and copies that cannot be.
    fn round(&mut self, now: Time, map: &PublishedMap) -> (Vec<(OsdId, ClientOp)>, Vec<Finished>) {
        let (mut questions, mut finished) = (Vec::new(), Vec::new());
        let due: Vec<u64> = self.open.iter().filter(|(_, copy)| copy.due <= now).map(|(number, _)| *number).collect();
        for number in due {
            // A place is not kept for somebody who does not answer.
            if self.open.get(&number).is_some_and(|copy| copy.has_place && copy.is_open) {
                let question = self.next_question();
                self.open.get_mut(&number).expect("seen above").begin_anew(question, now);
            }
            let free = self.has_free_place();
            let Some(copy) = self.open.get_mut(&number) else { continue };
            if copy.stage != Stage::Looking {
                if !copy.has_place && !free {
                    continue;
                }
                copy.has_place = true;
            }
            match located(map, copy) {
                Ok((Placement { acting_primary: primary, acting, .. }, pg, hash)) => {
                    (copy.asked, copy.acting) = (primary, acting);
                    (copy.asked_at, copy.due) = (now, now + SILENCE);
                    copy.is_open = true;
                    questions.extend(primary.map(|primary| (primary, question(self.client, copy, map, pg, hash))));
                }
                Err(error) => finished.extend(self.finish(number, Err(error))),
            }
        }
        (questions, finished)
    }

    fn finish(&mut self, number: u64, outcome: types::Result<()>) -> Option<Finished> {
        let Copy { pg, ticket, source, copied, .. } = self.open.remove(&number)?;
        let outcome = outcome.map_err(|error| error.context(format!("copy from {}", source.name)));
        Some(Finished { pg, ticket, copied: outcome.map(|()| copied) })
    }

    /// An answer. Says when a copy is over by it.
    pub fn hear(&mut self, now: Time, reply: ClientReply) -> Option<Finished> {
        let is_asked = |copy: &Copy| copy.question == reply.request.sequence && reply.request.client == self.client;
        let number = *self.open.iter().find(|(_, copy)| is_asked(copy))?.0;
        let next = self.next_question();
        let copy = self.open.get_mut(&number)?;
        let outcome = match reply.outcome {
            Ok(success) => copy.take(success),
            Err(OpFailure { error, .. })
                if matches!(error.kind, ErrorKind::Retry | ErrorKind::RefreshMap | ErrorKind::Closed) =>
            {
                copy.begin_anew(next, now + PAUSE);
                return None;
            }
            // Somebody wrote the source since its version was seen.
            Err(OpFailure { step: Some(0), .. })
                if copy.stage != Stage::Looking && copy.source.version.is_none() && copy.restarts < RESTARTS_MAX =>
            {
                copy.restarts += 1;
                copy.begin_anew(next, now);
                return None;
            }
            Err(failure) => Err(failure.error),
        };
        match outcome {
            Ok(false) => {
                copy.question = next;
                copy.is_open = false;
                copy.due = now;
                None
            }
            Ok(true) => self.finish(number, Ok(())),
            Err(error) => self.finish(number, Err(error)),
        }
    }
}

/// Who serves the source's placement group, which that is, and the name's hash.
fn located(map: &PublishedMap, copy: &Copy) -> types::Result<(Placement, PgId, u32)> {
    let (pg, hash) = map.object_pg(copy.pg.pg.pool, &copy.source.name)?;
    Ok((map.place(pg), pg, hash))
}

fn question(client: ClientId, copy: &Copy, map: &PublishedMap, pg: PgId, hash: u32) -> ClientOp {
    ClientOp {
        request: RequestId { client, sequence: copy.question },
        lowest_open: 0,
        epoch: map.epoch(),
        pg,
        target: OpTarget::Object { name: copy.source.name.clone().into(), hash },
        snapshot: copy.source.snapshot,
        snapshot_context: SnapshotContext::default(),
        flags: OpFlags::default(),
        modified_ms: 0,
        ops: copy.steps(),
        may_fail: StepSet::default(),
    }
}

#[cfg(test)]
pub(crate) mod tests;
