//! An OSD that meets monitors with another history.

use std::sync::Arc;

use bytes::Bytes;
use map::{Change, ClusterFlags, ClusterMap, Increment, encode_increment, encode_map};
use osd_pg::SessionId;
use types::{BootNonce, ClientId, EntityName, OsdId, PoolId, Release, Time};
use wire::{CommandAnswer, ControlReply, MapShare, Message};

use super::*;
use crate::{
    Action, Event, Osd, Peer, copies,
    osd::tests::{lineage, started},
};

/// Monitors, as their maps and increments.
#[derive(Clone)]
struct History {
    map: ClusterMap,
    increments: Vec<(Epoch, Bytes)>,
}

impl History {
    fn new() -> Self {
        Self { map: copies::tests::map().map().clone(), increments: Vec::new() }
    }

    fn with(&self, changes: impl IntoIterator<Item = Change>) -> Self {
        let mut next = self.clone();
        for change in changes {
            let increment = Increment::new(&next.map, 1, vec![change]).unwrap();
            next.map = next.map.apply(&increment).unwrap();
            next.increments.push((increment.epoch, encode_increment(&increment)));
        }
        next
    }

    fn with_pool(&self) -> Self {
        let pool = map::Pool { id: PoolId(2), name: "later".to_owned(), ..(*self.map.pools[&PoolId(1)]).clone() };
        self.with([Change::PoolSet(Arc::new(pool))])
    }

    fn counted_on(&self) -> Self {
        self.with((1..=3).map(|step| Change::ClientNext(ClientId(self.map.client_next.0 + step))))
    }

    fn rebuilt(&self) -> Self {
        self.counted_on().with([Change::ClientNext(ClientId(1 << 32))])
    }

    fn trimmed(&self) -> Self {
        Self { increments: Vec::new(), ..self.clone() }
    }

    fn share(&self, have: Epoch) -> MapShare {
        let increments: Vec<_> = self.increments.iter().filter(|(epoch, _)| *epoch > have).cloned().collect();
        let newest = self.map.epoch;
        match increments.first() {
            Some((first, _)) if *first == have.next() => MapShare { newest, full: None, increments },
            _ => MapShare { newest, full: Some((newest, encode_map(&self.map))), increments: Vec::new() },
        }
    }

    fn osd(&self) -> Osd {
        started(BootNonce(1), &self.map, Time::ZERO, &mut Vec::new())
    }

    /// Gives the OSD an event, and replies to its requests for maps. Returns its other actions.
    fn serve(&self, osd: &mut Osd, event: Event) -> Vec<Action> {
        let mut actions = Vec::new();
        osd.handle(Time::ZERO, event, &mut actions);
        let reply = |action: Action| match &action {
            Action::AskMonitors(request) if let ControlRequest::GetMaps { have } = **request => {
                self.serve(osd, Event::RequestedMaps { have, share: self.share(have) })
            }
            _ => vec![action],
        };
        actions.into_iter().flat_map(reply).collect()
    }

    fn publish(&self, osd: &mut Osd) -> Vec<Action> {
        let share = self.share(osd.map().unwrap().epoch());
        self.serve(osd, Event::Maps(share))
    }

    fn is_followed_by(&self, osd: &Osd) -> bool {
        osd.map().unwrap().map() == &self.map
    }
}

fn requests_at_tick(osd: &mut Osd) -> Vec<ControlRequest> {
    let mut actions = Vec::new();
    osd.handle(Time::from_milliseconds(5000), Event::Tick, &mut actions);
    let request = |action| if let Action::AskMonitors(request) = action { Some(*request) } else { None };
    actions.into_iter().filter_map(request).collect()
}

#[test]
fn monitors_that_have_counted_past_the_osd_change_nothing_on_it() {
    let own = History::new().with_pool();
    let older = History::new().counted_on();
    for other in [older.clone(), older.trimmed(), older.with_pool(), older.rebuilt()] {
        let mut osd = own.osd();
        let actions = other.publish(&mut osd);
        assert!(actions.is_empty() && own.is_followed_by(&osd), "{actions:?}");
        let report = presentation(osd.map().unwrap(), Some("it lacks pool `later`"));
        assert_eq!(requests_at_tick(&mut osd), [report], "it neither boots nor sends a beacon");
    }
}

#[test]
fn a_fork_without_new_pools_is_followed_only_after_a_rebuild() {
    let own = History::new().with([Change::Flags(ClusterFlags::NOOUT)]);
    let other = History::new().counted_on();
    let mut osd = own.osd();
    other.publish(&mut osd);
    assert!(own.is_followed_by(&osd) && lineage(&osd).has_refused());
    other.rebuilt().publish(&mut osd);
    assert!(other.rebuilt().is_followed_by(&osd) && !lineage(&osd).is_in_doubt());
}

#[test]
fn a_pool_that_was_deleted_in_trimmed_epochs_is_deleted() {
    let own = History::new().with_pool();
    let later = own.with([Change::PoolRemove(PoolId(2))]).counted_on().trimmed();
    let mut osd = own.osd();
    later.publish(&mut osd);
    assert!(later.is_followed_by(&osd));
}

#[test]
fn the_refusal_ends_when_the_right_monitors_return() {
    let own = History::new().with_pool();
    let mut osd = own.osd();
    History::new().counted_on().publish(&mut osd);
    own.serve(&mut osd, Event::MonitorsAnswered(Box::new(ControlReply::Answer(CommandAnswer::default()))));
    assert!(requests_at_tick(&mut osd).iter().any(|request| matches!(request, ControlRequest::Beacon { .. })));
}

#[test]
fn a_peer_of_another_history_causes_no_doubt() {
    let own = History::new().with_pool();
    let mut osd = own.osd();
    let session = SessionId(1);
    let entity = EntityName::osd(OsdId(1));
    let peer = Peer { entity, nonce: BootNonce(7), capabilities: None, client: None, release: Release::CURRENT };
    own.serve(&mut osd, Event::SessionOpened { session, peer });
    let message = Message::MapShare(History::new().counted_on().share(own.map.epoch));
    own.serve(&mut osd, Event::Message { session, message });
    assert!(own.is_followed_by(&osd) && !lineage(&osd).is_in_doubt());
}

#[test]
fn the_maps_before_an_increment_that_fails_take_effect() {
    let next = History::new().with_pool();
    let mut share = next.share(History::new().map.epoch);
    share.increments.extend(History::new().counted_on().share(next.map.epoch).increments);
    let mut osd = History::new().osd();
    osd.handle(Time::ZERO, Event::Maps(share), &mut Vec::new());
    assert!(next.is_followed_by(&osd) && osd.pgs().all(|pg| pg.epoch() == next.map.epoch));
    assert_eq!(osd.pgs().count(), 16);
}
