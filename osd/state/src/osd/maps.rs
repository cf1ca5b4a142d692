//! What an OSD does with a new map: storing it, and passing it to the PGs, the peers and the settings.

use std::{collections::BTreeMap, net::SocketAddr, sync::Arc};

use map::{ConfigOption, EffectiveSettings, PublishedMap};
use osd_pg::Event as PgEvent;
use types::{
    BootNonce, Epoch, Error, OsdId, PgId, Time,
    simulation::{Bug, planted},
};
use wire::{ControlRequest, MapShare};

use crate::{
    Action, Osd, RecoveryGoals,
    heartbeat::select_peers,
    lineage::Lineage,
    placement::{MapSource, Next, Placed},
};

impl Osd {
    pub(super) fn receive_maps(
        &mut self,
        now: Time,
        source: MapSource,
        mut share: MapShare,
        actions: &mut Vec<Action>,
    ) {
        self.drop_needless_jump(source, &mut share);
        if self.placements.push(source, share) {
            // The dropped share may have been the reply to a request.
            self.map_wanted = self.map_wanted.min(self.gate.epoch());
        }
        self.take_waiting_maps(now, actions);
    }

    /// A jump hides the intervals of the skipped epochs (decision 0064). A full map therefore stays in a share only if it
    /// is the first, or the monitors' reply to a request that is still current.
    fn drop_needless_jump(&mut self, source: MapSource, share: &mut MapShare) {
        let own = self.gate.epoch();
        let is_current = |have: Epoch| have == own || (have == Epoch::ZERO && self.lineage.awaits_full_map());
        let may_jump = own == Epoch::ZERO || matches!(source, MapSource::Reply { have } if is_current(have));
        if !may_jump && !planted(Bug::MapsJumped) && share.full.take().is_some() {
            // The share may have been the reply to the request for this epoch.
            self.map_wanted = self.map_wanted.min(own);
        }
    }

    pub(super) fn handle_placed(&mut self, now: Time, placed: Placed, actions: &mut Vec<Action>) {
        let (source, share) = self.placements.finish_job(placed);
        self.take_share(now, source, share, actions);
        self.take_waiting_maps(now, actions);
    }

    fn take_waiting_maps(&mut self, now: Time, actions: &mut Vec<Action>) {
        while let Some(next) = self.placements.next_step(self.gate.newest()) {
            match next {
                Next::Take(source, share) => self.take_share(now, source, share, actions),
                Next::Run(job) => actions.push(Action::Place(job)),
            }
        }
    }

    fn take_share(&mut self, now: Time, source: MapSource, mut share: MapShare, actions: &mut Vec<Action>) {
        // The OSD may have advanced while the share waited for a placement job.
        self.drop_needless_jump(source, &mut share);
        let Some(error) = self.take_maps(now, &share, actions) else { return };
        match source {
            // The monitors' full map shows whether they were rebuilt, or have another history.
            MapSource::Subscription | MapSource::Reply { .. } => {
                actions.push(Action::AskMonitors(Box::new(self.lineage.note_broken(&error))));
            }
            // The peer may have diverged, so its increment proves nothing about this OSD.
            MapSource::Peer => {
                tracing::debug!(%error, "cannot apply a peer's map; requesting it from the monitors");
                self.ask_for_next_maps(actions);
            }
        }
    }

    pub(super) fn ask_for_next_maps(&self, actions: &mut Vec<Action>) {
        actions.push(Action::AskMonitors(Box::new(ControlRequest::GetMaps { have: self.gate.epoch() })));
    }

    /// Returns the error of a map that could not be applied. The maps before it have taken effect.
    fn take_maps(&mut self, now: Time, share: &MapShare, actions: &mut Vec<Action>) -> Option<Error> {
        let (lowest_needed, last) = (self.lowest_needed(), self.gate.newest().cloned());
        let taken = self.gate.take(share, lowest_needed, &mut self.lineage);
        if let Some((last, next)) = last.zip(taken.maps.first())
            && next.epoch() > last.epoch().next()
        {
            self.requests.note_skipped_maps(&self.config, &last);
        }
        if !taken.maps.is_empty() {
            self.lineage = Lineage::default();
        } else if taken.failure.is_none() && share.newest > self.gate.epoch() && self.map_wanted < share.newest {
            self.map_wanted = share.newest;
            self.ask_for_next_maps(actions);
        }
        if !taken.changes.is_empty() && !planted(Bug::MapsNotStored) {
            actions.push(Action::StoreConfig(taken.changes));
        }
        let skipped = if planted(Bug::MapsSkipped) { taken.maps.len().saturating_sub(1) } else { 0 };
        for map in &taken.maps[skipped..] {
            self.set_peers(map, actions);
            self.advance_groups(now, map, actions);
        }
        if let Some(newest) = taken.maps.last() {
            self.note_map(now, newest, actions);
            self.stop_if_replaced(newest, actions);
            for (session, message) in self.gate.release() {
                self.receive(now, session, message, actions);
            }
        }
        taken.failure
    }

    /// Who is up, and where, by this map. Sessions to those that are gone, or that are another process now, end.
    pub(super) fn set_peers(&mut self, map: &PublishedMap, actions: &mut Vec<Action>) {
        self.routes.follow(map, self.config.whoami, self.config.nonce);
        let draining = map.up_osds().filter(|(_, state)| !state.is_in() && state.primary_affinity == map::Weight::ZERO);
        self.draining = draining.map(|(osd, _)| osd).collect();
        let before = std::mem::replace(&mut self.peers, up_addresses(map, self.config.whoami));
        let gone = before.iter().filter(|(osd, place)| self.peers.get(osd) != Some(place));
        actions.extend(gone.map(|(osd, _)| Action::Disconnect(*osd)));
    }

    pub(super) fn note_map(&mut self, now: Time, map: &Arc<PublishedMap>, actions: &mut Vec<Action>) {
        self.copies.note_map(now, map);
        let whoami = self.config.whoami;
        let leads = |pg: PgId| self.pgs.primary_shard(pg).is_some();
        self.requests.note_map(map.map(), whoami, leads);
        let watch = select_peers(whoami, self.partners(map), &self.peers, map.osds.len());
        self.heartbeats.watch(now, &watch);
        self.follow_settings(now, map, actions);
        // An OSD that went down tests its links at once. Before release 4, peers reply only once it is up again.
        if self.boot.note_map(now, &self.config, map) {
            self.heartbeats.hasten(now);
        }
        // A new manager knows nothing.
        let manager = map.managers.active.as_ref().map(|manager| manager.nonce);
        if manager != std::mem::replace(&mut self.manager, manager) {
            self.statistics_next = now;
        }
        self.note_fullness(now, actions);
    }

    /// Only by a map that has just come: an old one from the store says who was up then, and an OSD on a new device that
    /// believed it would stop at every start, before it could hear that the old device is down.
    fn stop_if_replaced(&self, map: &PublishedMap, actions: &mut Vec<Action>) {
        let whoami = self.config.whoami;
        if let Some(state) = map.osds.get(&whoami)
            && state.up
            && state.uuid != self.config.uuid
        {
            let reason = format!(
                "osd.{whoami} is up on another device (uuid {}); this one has {}",
                state.uuid, self.config.uuid
            );
            actions.push(Action::Stop { reason });
        }
    }

    /// What operators chose for this OSD, by the newest map.
    pub fn settings_in_force(&self) -> &EffectiveSettings {
        self.settings.effective()
    }

    /// Applies the settings of this map to the OSD's parts.
    fn follow_settings(&mut self, now: Time, map: &Arc<PublishedMap>, actions: &mut Vec<Action>) {
        let Some(effective) = self.settings.follow(map, self.config.whoami) else { return };
        self.config.grace = effective.duration(ConfigOption::OsdHeartbeatGrace);
        self.config.reservations_max = effective.places(ConfigOption::OsdMaxBackfills);
        self.config.scrubs_max = effective.places(ConfigOption::OsdMaxScrubs);
        self.scrub_places.set_places(self.config.scrubs_max);
        self.config.pg.follow(&effective);
        self.heartbeats.set_grace(self.config.grace);
        self.reservations.set_places(self.config.reservations_max);
        self.config.recovery = RecoveryGoals::chosen(&effective);
        self.device_time.set_goals(self.config.recovery);
        let effective = Arc::new(effective);
        self.broadcast(now, || PgEvent::Settings(effective.clone()), actions);
        actions.push(Action::Settings(effective));
    }
}

fn up_addresses(map: &PublishedMap, whoami: OsdId) -> BTreeMap<OsdId, (SocketAddr, BootNonce)> {
    let up = map.osds.iter().filter(|(osd, state)| state.up && **osd != whoami);
    up.filter_map(|(osd, state)| Some((*osd, (state.address?, state.nonce)))).collect()
}
