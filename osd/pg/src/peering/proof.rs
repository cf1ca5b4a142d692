//! What a primary waits for once the logs agree: the map's proof that it may serve, and the end of reads by
//! earlier primaries.

use types::{
    Time,
    simulation::{Bug, planted},
};
use wire::PastInterval;

use super::{PeeringHandler, Stage};
use crate::{Action, PeerId};

impl PeeringHandler<'_> {
    /// Asked early, so that the answer comes while logs are exchanged; but only with the interval on disk, so that a
    /// primary whose `up_thru` proves that it may have served can testify after a crash.
    pub(super) fn want_up_thru(&mut self) {
        if !self.view.is_proven() && self.peering.interval_stored {
            self.out.act(Action::WantUpThru(self.view.interval.since));
        }
    }

    /// Runs when the logs agree, and on each newer map. Earlier evidence of this interval stays valid.
    pub(super) fn begin_proof(&mut self) {
        if self.stop_if_member_diverged() {
            return;
        }
        let after = self.earlier_reads_end(self.out.now);
        let known = self.peering.readable_after.unwrap_or(Time::FAR_FUTURE);
        self.peering.readable_after = Some(after.min(known));
        self.peering.stage = Stage::WaitProof;
    }

    /// When no earlier primary can still serve a read, on this OSD's clock.
    fn earlier_reads_end(&self, now: Time) -> Time {
        if self.view.is_creating() || planted(Bug::PriorLeaseIgnored) {
            return now;
        }
        if self.peering.has_map_gap {
            return self.view.interval_began + self.view.config.prior_lease;
        }
        let started = self.last_epoch_started();
        self.meta.past().that_matter(started).map(|past| self.reads_of_interval_end(past)).max().unwrap_or(now)
    }

    /// docs/internals/invariants.md#read-lease: no wait for a primary that is this OSD, that has seen the interval end,
    /// that came up again since, or that is proven dead. Otherwise the grant of any one acting member bounds what it
    /// may read by.
    fn reads_of_interval_end(&self, past: &PastInterval) -> Time {
        let Some(primary) = past.primary.filter(|osd| *osd != self.view.me.osd) else { return Time::ZERO };
        if let Some(state) = self.view.map.osds.get(&primary) {
            let has_seen_the_end =
                state.up && (self.peers.keys().any(|peer| peer.osd == primary) || state.up_from > past.last);
            if has_seen_the_end || state.dead_epoch > past.last {
                return Time::ZERO;
            }
        }
        let grant_end = |osd: PeerId| {
            if osd == self.view.me {
                Some(self.leases.granted_until())
            } else {
                self.peers.get(&osd).map(|peer| peer.earlier_grants_end)
            }
        };
        let ends = self.view.interval.acting_in(past).filter(|peer| peer.osd != primary).filter_map(grant_end);
        ends.min().unwrap_or(self.view.interval_began + self.view.config.prior_lease)
    }

    pub(super) fn progress_proof(&mut self) {
        let earlier_reads_ended = self.peering.readable_after.is_some_and(|after| self.out.now >= after);
        let is_ready = self.view.is_proven() && earlier_reads_ended;
        self.peering.is_deferred = is_ready && self.may_defer_activation();
        if is_ready && !self.peering.is_deferred {
            self.activate();
        }
    }
}
