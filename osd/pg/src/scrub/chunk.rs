//! One chunk: a range whose writes wait while all members digest it.

use std::collections::{BTreeMap, BTreeSet};

use types::{Cursor, ErrorKind, ObjectId, Result, StoreRead, StoreReadResult, Time};
use wire::{PgBody, ScrubDepth};

use super::{
    Chunk, Digests, Phase, Scrub, ScrubHandler, Step,
    compare::{Copy, Verdict},
    digest::are_small,
    name_range, past_name,
};
use crate::{
    PeerId, Throttle,
    outbox::{FollowUp, Pending},
    view::View,
};

impl Scrub {
    /// A client wants to write what a chunk holds. Says whether it may go on at once; after a number of times it waits for
    /// the rest of the chunk instead, so that a busy object is scrubbed too.
    pub(super) fn preempt_scrub(&mut self, view: &View, now: Time) -> bool {
        let (retry, preemptions_max) = (view.config.retry, view.config.scrub.preemptions_max);
        let Some(run) = &mut self.run else { return true };
        let Some(chunk) = &run.chunk else { return true };
        if chunk.is_marking() || run.preemptions >= preemptions_max {
            return false;
        }
        if run.phase == Phase::Confirm
            && let Cursor::Before(first) = &chunk.begin
        {
            run.targets.push_front(first.clone());
        }
        run.preemptions += 1;
        run.chunk = None;
        // A long chunk shrinks to a short one at once, so that a write never waits for a long chunk.
        let short = view.config.scrub.chunk_objects_max(run.depth, Throttle::Tight);
        run.chunk_objects = (run.chunk_objects.min(short) / 2).max(1);
        run.pause_until = now + retry / 10;
        self.job = None;
        true
    }

    fn chunk(&mut self) -> Option<&mut Chunk> {
        self.run.as_mut()?.chunk.as_mut()
    }
}

impl ScrubHandler<'_> {
    fn new_chunk(&mut self, begin: Cursor, end: Cursor, depth: ScrubDepth, step: Step, now: Time) -> u64 {
        self.scrub.chunks += 1;
        let number = self.scrub.chunks;
        let chunk = Chunk { number, begin, end, depth, step, own: None, theirs: BTreeMap::new(), asked_at: now };
        if let Some(run) = &mut self.scrub.run {
            run.chunk = Some(chunk);
        }
        number
    }

    /// The search goes on: which objects come next?
    pub(super) fn begin_chunk_listing(&mut self) {
        let range = self.view.range();
        let Some(run) = &mut self.scrub.run else { return };
        let limit = self.view.config.scrub.chunk_objects_max(run.depth, self.scrub.throttle);
        run.chunk_objects = run.chunk_objects.min(limit);
        let begin = run.position.clone().max(range.begin());
        let (depth, objects_max) = (run.depth, run.chunk_objects);
        let number = self.new_chunk(begin.clone(), range.end(), depth, Step::Listing, self.out.now);
        let read = StoreRead::List { begin, end: range.end(), objects_max };
        self.out.read(vec![read], Pending::ScrubList(number));
    }

    /// The store has answered. A chunk ends behind all of a name, because a write of an object may change its snapshots.
    pub(crate) fn continue_chunk_listing(&mut self, number: u64, results: Vec<Result<StoreReadResult>>) {
        let pause = self.view.config.retry;
        let Some(run) = &mut self.scrub.run else { return };
        let Some(chunk) = run.chunk.as_mut().filter(|chunk| chunk.number == number) else { return };
        match results.into_iter().next() {
            Some(Ok(StoreReadResult::List { objects, next })) => {
                if next < chunk.end
                    && let Some(last) = objects.last()
                {
                    chunk.end = past_name(last).max(next).min(chunk.end.clone());
                }
                chunk.step = Step::Quieting;
            }
            Some(Err(error)) if error.kind == ErrorKind::Damaged => self.abandon_scrub(self.view.me),
            other => {
                tracing::warn!(pg = %self.view.pg, ?other, "cannot list the objects of a scrub");
                run.chunk = None;
                run.pause_until = self.out.now + pause;
            }
        }
    }

    /// One object with its snapshots is looked at again.
    pub(super) fn begin_target_chunk(&mut self, object: &ObjectId) {
        let (begin, end) = name_range(object);
        self.new_chunk(begin, end, ScrubDepth::Data, Step::Quieting, self.out.now);
    }

    pub(super) fn step_chunk(&mut self) -> bool {
        let Some(chunk) = self.scrub.chunk() else { return false };
        match &chunk.step {
            Step::Listing | Step::Probing(..) => false,
            Step::Quieting => self.ask_digests(),
            Step::Comparing => self.compare_chunk(),
            Step::Marking(_) => self.finish_marking(),
        }
    }

    /// Whether every member has committed all writes in the chunk, and no write is about to begin.
    fn is_quiet(&self) -> bool {
        let Some(chunk) = self.scrub.run.as_ref().and_then(|run| run.chunk.as_ref()) else { return false };
        !self.writes.objects_being_written().any(|object| chunk.contains(object))
    }

    fn ask_digests(&mut self) -> bool {
        if !self.is_quiet() {
            return false;
        }
        let members = self.view.write_members();
        let Some(chunk) = self.scrub.chunk() else { return false };
        chunk.step = Step::Comparing;
        chunk.asked_at = self.out.now;
        chunk.theirs = members.iter().map(|osd| (*osd, None)).collect();
        let (number, begin, end, depth) = (chunk.number, chunk.begin.clone(), chunk.end.clone(), chunk.depth);
        for osd in members {
            let body = PgBody::ScrubChunk { number, begin: begin.clone(), end: end.clone(), depth };
            self.out.send(self.view, osd, body);
        }
        self.begin_digests(number, None, &begin, &end, depth);
        false
    }

    pub(super) fn take_own_digests(&mut self, number: u64, digests: Digests) {
        if let Some(chunk) = self.scrub.chunk().filter(|chunk| chunk.number == number) {
            chunk.own = Some(digests);
        }
    }

    /// A member's digests. They end at [`Cursor::Start`] if its metadata is damaged.
    pub(crate) fn handle_scrub_digests(&mut self, from: PeerId, number: u64, digests: Digests) {
        if let Some(chunk) = self.scrub.chunk().filter(|chunk| chunk.number == number)
            && let Some(slot) = chunk.theirs.get_mut(&from)
            && slot.is_none()
        {
            if digests.end == Cursor::Start {
                return self.abandon_scrub(from);
            }
            *slot = Some(digests);
        }
    }

    fn compare_chunk(&mut self) -> bool {
        let Some((verdicts, bound)) = self.judge_chunk() else { return false };
        let Some(run) = &mut self.scrub.run else { return false };
        let Some(chunk) = run.chunk.take() else { return false };
        if run.phase == Phase::Confirm {
            self.take_verdicts(chunk, verdicts);
            return true;
        }
        run.position = bound;
        run.preemptions = 0;
        // Small objects cost a seek each, and the seeks are the shorter the more of them are read together.
        let usual = self.view.config.scrub.chunk_objects(run.depth);
        let is_small = chunk.own.is_some_and(|own| are_small(own.objects.values(), usual));
        let doubled = run.chunk_objects * 2;
        run.chunk_objects = if is_small { doubled } else { doubled.min(usual) };
        for verdict in verdicts {
            self.suspect(verdict.found.object);
        }
        self.save_cursor(self.out.now);
        self.out.follow_up(FollowUp::ResumeAll);
        true
    }

    /// Compares the replies, up to the position that all of them reach.
    fn judge_chunk(&self) -> Option<(Vec<Verdict>, Cursor)> {
        let chunk = self.scrub.run.as_ref()?.chunk.as_ref()?;
        let own = chunk.own.as_ref()?;
        let mut answers = vec![(self.view.me, own)];
        for (osd, digests) in &chunk.theirs {
            answers.push((*osd, digests.as_ref()?));
        }
        let bound = answers.iter().map(|(_, digests)| &digests.end).min()?.clone();
        // Every range but the last name's ends where the group's does.
        let bound = if bound >= self.view.range().end().min(chunk.end.clone()) { chunk.end.clone() } else { bound };
        let objects: BTreeSet<&ObjectId> = answers.iter().flat_map(|(_, digests)| digests.objects.keys()).collect();
        let within = objects.into_iter().filter(|object| bound.is_past(object));
        let verdicts = within.filter_map(|object| {
            let copies: Vec<Copy<'_>> =
                answers.iter().map(|(osd, digests)| (*osd, digests.objects.get(object))).collect();
            let parity = |peer| {
                let (_, digests) = answers.iter().find(|(from, _)| *from == peer)?;
                digests.parity.get(object).map(Vec::as_slice)
            };
            self.backend.compare(object, self.meta.log().newest_of(object), &copies, parity)
        });
        Some((verdicts.collect(), bound))
    }

    /// The chunk is given up; its objects may be written.
    pub(super) fn drop_chunk(&mut self) {
        let Some(run) = &mut self.scrub.run else { return };
        let Some(chunk) = run.chunk.take() else { return };
        if run.phase == Phase::Confirm {
            // Its only name is looked at again.
            if let Cursor::Before(first) = &chunk.begin {
                run.targets.push_front(first.clone());
            }
        }
        self.scrub.job = None;
        self.out.follow_up(FollowUp::ResumeAll);
    }

    pub(super) fn resend_chunk(&mut self, of: Option<PeerId>, asked_before: Time) {
        let Some(chunk) = self.scrub.chunk().filter(|chunk| chunk.asked_at <= asked_before) else { return };
        chunk.asked_at = self.out.now;
        let is_meant = |osd: &PeerId| of.is_none_or(|of| of == *osd);
        let (osds, body): (Vec<PeerId>, PgBody) = match &chunk.step {
            Step::Listing | Step::Quieting | Step::Probing(..) => return,
            Step::Comparing => {
                let silent = chunk.theirs.iter().filter(|(_, digests)| digests.is_none()).map(|(osd, _)| *osd);
                let (begin, end) = (chunk.begin.clone(), chunk.end.clone());
                let body = PgBody::ScrubChunk { number: chunk.number, begin, end, depth: chunk.depth };
                (silent.filter(is_meant).collect(), body)
            }
            Step::Marking(marking) => (marking.awaited.iter().copied().filter(is_meant).collect(), marking.order()),
        };
        let retell_own = matches!(chunk.step, Step::Comparing) && chunk.own.is_none();
        let (number, begin, end, depth) = (chunk.number, chunk.begin.clone(), chunk.end.clone(), chunk.depth);
        for osd in osds {
            self.out.send(self.view, osd, body.clone());
        }
        // The store could not list: it is asked again.
        if retell_own && self.scrub.job.is_none() {
            self.begin_digests(number, None, &begin, &end, depth);
        }
    }
}
