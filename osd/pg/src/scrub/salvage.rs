//! Repair of an object that has no intact replica, or fewer than k intact shards. Each block may still be intact
//! somewhere.
//!
//! In a replicated pool the primary marks only its own replica, which `recovery/salvage.rs` repairs. In an erasure-coded
//! pool it first decodes the whole object, because a marked shard that cannot be rebuilt would make the object unfound.

use std::collections::BTreeSet;

use types::{Extent, LogVersion, Release, limits};
use wire::InconsistentObject;

use super::{Chunk, Marking, ScrubHandler, Step, compare::intact};
use crate::{blocks::span, outbox::FollowUp, view::View};

/// The members to mark and the object's size, if damaged blocks are all that prevents a repair.
pub(super) fn plan_salvage(view: &View, chunk: &Chunk, found: &InconsistentObject) -> Option<(Marking, u64)> {
    let own = chunk.own.as_ref()?.objects.get(&found.object)?;
    let theirs = || {
        chunk
            .theirs
            .iter()
            .map(|(peer, digests)| (*peer, digests.as_ref().and_then(|digests| digests.objects.get(&found.object))))
    };
    let newest = theirs().filter_map(|(_, digest)| Some(digest?.version)).max()?;
    let is_current = own.version == newest && newest >= found.version && newest > LogVersion::ZERO;
    if !is_current || !found.errors.is_empty() || !view.map.daemons_support(Release::FOURTH) {
        return None;
    }
    let bad = theirs().filter(|(_, digest)| view.interval.shards.is_some() && intact(*digest).is_none());
    let marking = Marking {
        object: found.object.clone(),
        version: own.version,
        deleted: false,
        own: own.damage.is_some(),
        awaited: bad.map(|(peer, _)| peer).collect(),
        taken: BTreeSet::new(),
    };
    Some((marking, own.size))
}

impl ScrubHandler<'_> {
    pub(super) fn begin_salvage(&mut self, mut chunk: Chunk, marking: Marking, size: u64) {
        let Some(run) = &mut self.scrub.run else { return };
        let (number, probed) = (chunk.number, if self.view.interval.shards.is_some() { size } else { 0 });
        chunk.step = Step::Probing(marking, span(0, probed));
        run.chunk = Some(chunk);
        self.continue_probe(number, true);
    }

    /// Probes the next range, or ends the probe. Afterwards the scrub compares the object again.
    pub(crate) fn continue_probe(&mut self, number: u64, is_decodable: bool) {
        let Some(run) = &mut self.scrub.run else { return };
        let Some(mut chunk) = run.chunk.take_if(|chunk| chunk.number == number) else { return };
        let Step::Probing(marking, rest) = chunk.step else { unreachable!("a chunk has one probe at a time") };
        let object = marking.object.clone();
        if is_decodable && rest.length > 0 {
            let next = Extent { length: rest.length.min(limits::RECOVERY_CHUNK_BYTES), ..rest };
            chunk.step = Step::Probing(marking, span(next.end(), rest.end()));
            run.chunk = Some(chunk);
            return self.out.follow_up(FollowUp::Probe(number, object, next));
        }
        run.salvaged.insert(object.clone());
        run.targets.push_front(object.clone());
        if !is_decodable {
            return self.out.follow_up(FollowUp::ResumeAll);
        }
        if self.view.interval.shards.is_some() {
            run.attempted.insert(object);
        }
        chunk.step = Step::Marking(marking);
        self.send_marks(chunk);
    }
}
