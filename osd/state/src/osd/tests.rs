//! What an OSD with an empty store makes of the maps that it gets.

use map::{
    Change, ClusterFlags, ClusterMap, ConfigOption, ConfigTarget, Increment, ManagerEntry, Managers, encode_increment,
    encode_map,
};
use osd_pg::PgConfig;
use types::{ClusterId, Error, OsdUuid, Uuid};
use wire::{MapShare, Pong};

use super::*;
use crate::{copies, device_time::SHARE_FULL};

/// `osd.0` in the life of this nonce, which has been given its first map.
pub(crate) fn started(nonce: BootNonce, map: &ClusterMap, now: Time, actions: &mut Vec<Action>) -> Osd {
    let (whoami, uuid) = (OsdId(0), OsdUuid(Uuid([1; 16])));
    let address = SocketAddr::from(([127, 0, 0, 1], 6800));
    let config = OsdConfig::new(whoami, uuid, nonce, "a".to_owned(), address, 1 << 30, PgConfig::new(whoami));
    let mut osd = Osd::open(config, StoredOsd::default(), now, actions).unwrap();
    osd.handle(now, Event::Maps(whole(map)), actions);
    osd
}

pub(crate) fn lineage(osd: &Osd) -> &Lineage {
    &osd.lineage
}

fn whole(map: &ClusterMap) -> MapShare {
    MapShare { newest: map.epoch, full: Some((map.epoch, encode_map(map))), increments: Vec::new() }
}

/// The story: an OSD on a replaced device made copies of what the device before it had held, since the map still showed that
/// one. They counted as witnesses, and what the others had was undone.
#[test]
fn a_life_that_the_map_does_not_show_makes_no_groups() {
    let map = copies::tests::map();
    let groups_of =
        |nonce| started(BootNonce(nonce), map.map(), Time::from_milliseconds(1000), &mut Vec::new()).pgs().count();
    assert_eq!((groups_of(1), groups_of(2)), (8, 0));
}

/// The story: monitors had been asked when there was no map yet, and their answer came after maps from peers.
#[test]
fn a_whole_map_that_comes_late_is_not_jumped_to_unless_the_monitors_have_no_steps() {
    let now = Time::from_milliseconds(1000);
    let mut actions = Vec::new();
    let first = copies::tests::map();
    let mut osd = started(BootNonce(1), first.map(), now, &mut actions);
    let mut newest = first.map().clone();
    for flags in [ClusterFlags::NOOUT, ClusterFlags::default()] {
        newest = newest.apply(&Increment::new(&newest, 1, vec![Change::Flags(flags)]).unwrap()).unwrap();
    }
    actions.clear();
    osd.handle(now, Event::Maps(whole(&newest)), &mut actions);
    assert_eq!(osd.gate.epoch(), first.epoch());
    let question = ControlRequest::GetMaps { have: first.epoch() };
    let asks = |action: &Action| matches!(action, Action::AskMonitors(request) if **request == question);
    assert!(actions.iter().any(asks), "{actions:?}");
    osd.handle(now, Event::RequestedMaps { have: first.epoch(), share: whole(&newest) }, &mut actions);
    assert_eq!(osd.gate.epoch(), newest.epoch);
}

#[test]
fn an_osd_that_skips_maps_while_it_is_up_asks_to_be_marked_down_until_it_is() {
    let reports_itself = |osd: &mut Osd, milliseconds: u64| {
        let mut actions = Vec::new();
        osd.handle(Time::from_milliseconds(milliseconds), Event::Tick, &mut actions);
        let is_own = |request: &ControlRequest| matches!(request, ControlRequest::Failure(it) if it.target == OsdId(0));
        actions.iter().any(|action| matches!(action, Action::AskMonitors(request) if is_own(request)))
    };
    let first = copies::tests::map();
    let (second, _) = changed(first.map(), vec![Change::Flags(ClusterFlags::NOOUT)]);
    let (third, _) = changed(&second, vec![Change::Flags(ClusterFlags::default())]);
    let (_, down) = changed(&third, vec![Change::OsdDown { osd: OsdId(0), dead: map::Death::Possible }]);
    // The map shows the first process as up.
    for (nonce, is_up) in [(1, true), (2, false)] {
        let mut osd = started(BootNonce(nonce), first.map(), at(0), &mut Vec::new());
        assert!(!reports_itself(&mut osd, 0));
        osd.handle(at(0), Event::RequestedMaps { have: first.epoch(), share: whole(&third) }, &mut Vec::new());
        assert_eq!([1, 5000].map(|now| reports_itself(&mut osd, now)), [is_up; 2]);
        osd.handle(Time::from_milliseconds(5000), Event::Maps(down.clone()), &mut Vec::new());
        assert!(!reports_itself(&mut osd, 10_000));
    }
}

#[test]
fn the_reply_to_an_outdated_request_skips_no_epochs() {
    let first = copies::tests::map();
    let (second, _) = changed(first.map(), vec![Change::Flags(ClusterFlags::NOOUT)]);
    let (third, _) = changed(&second, vec![Change::Flags(ClusterFlags::default())]);
    for have in [Epoch::ZERO, first.epoch().previous()] {
        let mut osd = started(BootNonce(1), first.map(), at(0), &mut Vec::new());
        let mut actions = Vec::new();
        osd.handle(at(1), Event::RequestedMaps { have, share: whole(&third) }, &mut actions);
        assert_eq!(osd.gate.epoch(), first.epoch());
        let request = ControlRequest::GetMaps { have: first.epoch() };
        assert!(actions.iter().any(|action| matches!(action, Action::AskMonitors(sent) if **sent == request)));
    }
}

#[test]
fn a_reply_that_became_outdated_behind_a_job_skips_no_epochs() {
    let first = large_map(100, 4096);
    let mut osd = started(BootNonce(1), &first, at(0), &mut Vec::new());
    let (second, crush_share) = crush_change(&first);
    let (third, _) = changed(&second, vec![Change::Flags(ClusterFlags::NOOUT)]);
    let (fourth, _) = changed(&third, vec![Change::Flags(ClusterFlags::default())]);
    let mut job = job_after(&mut osd, Event::Maps(crush_share));
    assert!(job_after(&mut osd, Event::RequestedMaps { have: first.epoch, share: whole(&fourth) }).is_none());
    while let Some(running) = job {
        job = job_after(&mut osd, Event::Placed(Box::new(running.run())));
    }
    assert_eq!(osd.gate.epoch(), second.epoch);
}

/// The story: whoever waited for a cluster that started waited for the next of the OSDs' reports, which are two seconds apart.
#[test]
fn a_new_manager_hears_of_the_osd_at_once() {
    let now = Time::from_milliseconds(1000);
    let mut actions = Vec::new();
    let first = copies::tests::map();
    let mut osd = started(BootNonce(1), first.map(), now, &mut actions);
    osd.handle(now, Event::Tick, &mut actions);
    let reports = |action: &Action| matches!(action, Action::Report { .. });
    assert!(!actions.iter().any(reports), "there is no manager");
    let address = SocketAddr::from(([127, 0, 0, 1], 7000));
    let active = Some(ManagerEntry { name: "x".to_owned(), address, nonce: BootNonce(9) });
    let change = Change::Managers(Managers { active, ..Managers::default() });
    let next = first.map().apply(&Increment::new(first.map(), 1, vec![change]).unwrap()).unwrap();
    osd.handle(now, Event::RequestedMaps { have: first.epoch(), share: whole(&next) }, &mut actions);
    assert!(osd.deadline() <= Some(now));
    osd.handle(now, Event::Tick, &mut actions);
    assert!(actions.iter().any(reports));
}

/// The error with which the OSD refuses a request that names one client id on a session that proves another, or none.
fn refusal(map: &ClusterMap, proven: Option<u64>, named: ClientId) -> Option<Error> {
    refusal_of(types::Release::CURRENT, map, proven, named)
}

fn refusal_of(release: types::Release, map: &ClusterMap, proven: Option<u64>, named: ClientId) -> Option<Error> {
    let (now, session, mut actions) = (Time::from_milliseconds(1000), SessionId(1), Vec::new());
    let mut osd = started(BootNonce(1), map, now, &mut actions);
    let (entity, capabilities) = ("client.vm".parse().unwrap(), Some("allow *".parse().unwrap()));
    let peer = crate::Peer { entity, nonce: BootNonce(7), capabilities, client: proven.map(ClientId), release };
    osd.handle(now, Event::SessionOpened { session, peer }, &mut actions);
    let op = wire::ClientOp {
        request: types::RequestId { client: named, sequence: 1 },
        lowest_open: 1,
        epoch: map.epoch,
        pg: osd.pgs().next().unwrap().id(),
        target: wire::OpTarget::Pg,
        snapshot: types::SnapshotId::HEAD,
        snapshot_context: wire::SnapshotContext::default(),
        flags: wire::OpFlags::default(),
        modified_ms: 0,
        ops: vec![wire::SubOp::QueryPg],
        may_fail: wire::StepSet::default(),
    };
    osd.handle(now, Event::Message { session, message: Message::ClientOp(Box::new(op)) }, &mut actions);
    actions.into_iter().find_map(|action| match action {
        Action::Reply { message: Message::ClientReply(reply), .. } => reply.outcome.err().map(|failure| failure.error),
        _ => None,
    })
}

#[test]
fn an_older_client_is_refused_on_erasure_coded_pools_only() {
    let mut map = copies::tests::map().map().clone();
    let refusal = |release, map: &ClusterMap| refusal_of(release, map, Some(6), ClientId(6));
    assert_eq!(refusal(types::Release::SECOND, &map), None);
    let layout = map::ErasureLayout { data_shards: 2, parity_shards: 1, stripe_unit: 4096 };
    map.pools.values_mut().for_each(|pool| *pool = map::Pool::clone(pool).with_erasure(layout, "code").into());
    let error = refusal(types::Release::SECOND, &map).unwrap();
    assert!(error.kind == types::ErrorKind::Denied && error.message.contains("release 3"), "{error}");
    assert_eq!(refusal(types::Release::THIRD, &map), None);
}

#[test]
fn an_older_client_is_refused_on_pools_with_cephs_multi_step_retry_only() {
    let mut map = copies::tests::map().map().clone();
    let id = map.pools.values().next().unwrap().crush_rule;
    let take = crush::Step::Take { item: map.crush.item_by_name("default").unwrap() };
    let steps = vec![take, crush::Step::ChooseMsr { count: 0, type_id: 0 }, crush::Step::Emit];
    let mut rule = crush::Rule { steps, rule_type: crush::RuleType::MSR_FIRSTN, ..map.crush.rule(id).unwrap().clone() };
    let mut refusal = |version, release| {
        rule.set_msr_version(version);
        Arc::make_mut(&mut map.crush).replace_rule(id, rule.clone()).unwrap();
        refusal_of(release, &map, Some(6), ClientId(6))
    };
    assert_eq!(refusal(crush::MsrVersion::Legacy, types::Release::SIXTH), None);
    assert_eq!(refusal(crush::MsrVersion::Ceph, types::Release::SEVENTH), None);
    let error = refusal(crush::MsrVersion::Ceph, types::Release::SIXTH).unwrap();
    assert!(error.kind == types::ErrorKind::Denied && error.message.contains("release 7"), "{error}");
}

#[test]
fn a_session_may_use_only_the_client_id_that_it_proved() {
    let mut map = copies::tests::map().map().clone();
    map.blocklist.insert(map::BlocklistEntry::Client(ClientId(5)), u64::MAX);
    let kind = |map: &ClusterMap, proven, named| refusal(map, proven, named).map(|error| error.kind);
    let denied = Some(types::ErrorKind::Denied);
    assert_eq!(refusal(&map, Some(5), ClientId(5)).unwrap().code(), Some(types::ErrorCode::Blocklisted));
    assert_eq!(kind(&map, Some(5), ClientId(6)), denied, "a fenced client cannot take another id");
    assert_eq!(kind(&map, Some(6), ClientId(6)), None);
    assert_eq!(kind(&map, None, ClientId(6)), None, "a client of the first release is admitted");
    assert_eq!(kind(&map, None, ClientId::of_osd(OsdId(1), BootNonce(1))), denied);

    map.apply_change(&Change::require_min_compat_client(types::Release::SECOND)).unwrap();
    assert_eq!(kind(&map, None, ClientId(6)), denied);
    assert_eq!(kind(&map, Some(6), ClientId(7).child(1).unwrap()), denied, "the child of another client");
    assert_eq!(ClientId(7).child(2), Some(ClientId(0x0200_0000_0007)));
    assert!(
        ClientId(7).child((1 << 23) - 1).is_some_and(|last| !last.is_osd()) && ClientId(7).child(1 << 23).is_none()
    );
    assert_eq!(kind(&map, Some(6), ClientId(6)), None);
}

const PEER: OsdId = OsdId(9);

/// A map in which osd.0 is down and [`PEER`] is up.
fn map_with_down(dead: map::Death) -> ClusterMap {
    let map = copies::tests::map().map().clone();
    let uuid = OsdUuid(Uuid([9; 16]));
    let address = SocketAddr::from(([127, 0, 0, 9], 7000));
    let changes = vec![
        Change::OsdCreate { osd: PEER, uuid },
        Change::OsdUp { osd: PEER, uuid, address, nonce: BootNonce(9), host: "far".to_owned() },
        Change::OsdDown { osd: OsdId(0), dead },
    ];
    map.apply(&Increment::new(&map, 1, changes).unwrap()).unwrap()
}

fn at(second: u64) -> Time {
    Time::from_milliseconds(second * 1000)
}

/// Whether the tick at this second sends a boot request.
fn boots(osd: &mut Osd, second: u64) -> bool {
    let mut actions = Vec::new();
    osd.handle(at(second), Event::Tick, &mut actions);
    assert!(!actions.iter().any(|action| matches!(action, Action::Send { .. })), "every heartbeat is padded");
    actions
        .iter()
        .any(|action| matches!(action, Action::AskMonitors(sent) if matches!(**sent, ControlRequest::Boot(_))))
}

fn receive_pong(osd: &mut Osd, second: u64, sent: Time) {
    let pong = Pong {
        epoch: osd.gate.epoch(),
        sent_nanoseconds: sent.as_nanoseconds(),
        progress_age: Duration::ZERO,
        background_share: SHARE_FULL,
        network_stack: wire::NetworkStack::default(),
    };
    osd.handle_pong(at(second), PEER, BootNonce(9), &pong, &mut Vec::new());
}

#[test]
fn an_osd_that_was_marked_down_boots_only_when_its_peers_reply() {
    let mut osd = started(BootNonce(1), &map_with_down(map::Death::Possible), at(10), &mut Vec::new());
    assert!((10..60).all(|second| !boots(&mut osd, second)));
    receive_pong(&mut osd, 59, at(9));
    assert!(!boots(&mut osd, 60), "that heartbeat left before the OSD was marked down, without padding");
    receive_pong(&mut osd, 60, at(60));
    assert!(boots(&mut osd, 61));
}

#[test]
fn a_new_process_proves_its_links_only_if_its_predecessor_was_marked_down_while_it_ran() {
    for (dead, must_wait) in [(map::Death::Possible, true), (map::Death::Proven, false)] {
        let map = map_with_down(dead);
        let mut osd = started(BootNonce(2), &map, at(0), &mut Vec::new());
        assert!(boots(&mut osd, 0), "the predecessor did not store the map that marked it down");
        osd.boot = Boot::new(at(0), &osd.config, Some(&map));
        assert_eq!(boots(&mut osd, 1), !must_wait);
        receive_pong(&mut osd, 1, at(1));
        assert!(boots(&mut osd, 2));
    }
}

/// The next map, in which an option was set or forgotten for everybody.
fn configured(map: &ClusterMap, option: ConfigOption, value: Option<&str>) -> (ClusterMap, Event) {
    let (option, value) = (option.spec().name.to_owned(), value.map(str::to_owned));
    let change = Change::Configuration { option, target: ConfigTarget::GLOBAL, value };
    let increment = Increment::new(map, map.modified_ms, vec![change]).unwrap();
    let next = map.apply(&increment).unwrap();
    let increments = vec![(next.epoch, encode_increment(&increment))];
    (next.clone(), Event::Maps(MapShare { newest: next.epoch, full: None, increments }))
}

#[test]
fn what_operators_choose_is_in_force_with_the_map_that_brings_it_and_gone_with_the_one_that_takes_it_back() {
    let now = Time::from_milliseconds(1000);
    let mut actions = Vec::new();
    let map = ClusterMap::first(ClusterId(Uuid([2; 16])), BTreeMap::new(), 1).unwrap();
    let mut osd = started(BootNonce(7), &map, now, &mut actions);
    assert_eq!(osd.config.grace, Duration::from_secs(4));

    let announced =
        |actions: &mut Vec<Action>| actions.drain(..).filter(|action| matches!(action, Action::Settings(_))).count();
    assert_eq!(announced(&mut actions), 0, "nothing was chosen yet");
    let (map, event) = configured(&map, ConfigOption::OsdHeartbeatGrace, Some("20s"));
    osd.handle(now, event, &mut actions);
    assert_eq!((osd.config.grace, announced(&mut actions)), (Duration::from_secs(20), 1));
    let (map, event) = configured(&map, ConfigOption::OsdMaxBackfills, Some("9"));
    osd.handle(now, event, &mut actions);
    assert_eq!((osd.config.reservations_max, announced(&mut actions)), (9, 1));
    let (map, event) = configured(&map, ConfigOption::OsdHeartbeatGrace, None);
    osd.handle(now, event, &mut actions);
    let (_, event) = configured(&map, ConfigOption::OsdMaxBackfills, None);
    osd.handle(now, event, &mut actions);
    assert_eq!((osd.config.grace, osd.config.reservations_max), (Duration::from_secs(4), 4));
    assert_eq!(announced(&mut actions), 2);
}

/// The map after these changes, and the share that leads to it.
fn changed(map: &ClusterMap, changes: Vec<Change>) -> (ClusterMap, MapShare) {
    let increment = Increment::new(map, 1, changes).unwrap();
    let next = map.apply(&increment).unwrap();
    let share =
        MapShare { newest: next.epoch, full: None, increments: vec![(next.epoch, encode_increment(&increment))] };
    (next, share)
}

/// A cluster of 20 OSDs per host and 25 hosts per rack. Its one pool has one replica.
fn large_map(osds: u32, pg_num: u32) -> ClusterMap {
    let first = copies::tests::map();
    let mut crush = crush::CrushMap::clone(&first.crush);
    let mut created = Vec::new();
    let mut booted = Vec::new();
    for osd in (1..osds).map(OsdId) {
        let host = format!("h{}", osd.0 / 20);
        let rack = format!("r{}", osd.0 / 500);
        let location = [("host", host.as_str()), ("rack", rack.as_str()), ("root", "default")];
        crush.add_osd(osd.0.try_into().unwrap(), 0x10000, &location).unwrap();
        let uuid = OsdUuid(Uuid(u128::from(osd.0).to_be_bytes()));
        let address = SocketAddr::from(([127, 0, 0, 2], u16::try_from(osd.0).unwrap()));
        created.push(Change::OsdCreate { osd, uuid });
        booted.push(Change::OsdUp { osd, uuid, address, nonce: BootNonce(1), host });
        booted.push(Change::OsdWeight { osd, weight: map::Weight::ONE, weight_before_out: None });
    }
    created.push(Change::Crush(Arc::new(crush)));
    let template = first.pools.values().next().unwrap();
    let pool =
        map::Pool { id: types::PoolId(2), name: "large".to_owned(), pg_num, pgp_num: pg_num, ..(**template).clone() };
    let steps = [created, booted, vec![Change::PoolSet(Arc::new(pool))]];
    steps.into_iter().fold(first.map().clone(), |map, changes| changed(&map, changes).0)
}

/// Adds an OSD that is out, in a new host.
fn crush_change(map: &ClusterMap) -> (ClusterMap, MapShare) {
    let osd = OsdId(u32::try_from(map.osds.len()).unwrap());
    let mut crush = crush::CrushMap::clone(&map.crush);
    crush.add_osd(osd.0.try_into().unwrap(), 0x40_0000, &[("host", "new"), ("root", "default")]).unwrap();
    changed(map, vec![Change::OsdCreate { osd, uuid: OsdUuid(Uuid([9; 16])) }, Change::Crush(Arc::new(crush))])
}

/// Gives the OSD an event, and returns the job that it starts.
fn job_after(osd: &mut Osd, event: Event) -> Option<Box<crate::PlacementJob>> {
    let mut actions = Vec::new();
    osd.handle(at(1), event, &mut actions);
    actions.into_iter().find_map(|action| if let Action::Place(job) = action { Some(job) } else { None })
}

fn assert_has_its_pgs(osd: &Osd) {
    let map = osd.map().unwrap();
    assert!(!osd.placements.was_computed_inline(map));
    let mut assigned = map.pgs().filter(|pg| map.place(*pg).acting_osds().any(|acting| acting == OsdId(0)));
    assert!(assigned.all(|pg| osd.pgs.get(pg.into()).is_some_and(|pg| pg.epoch() == map.epoch())));
}

#[test]
fn the_maps_of_a_large_cluster_wait_for_their_placement_and_keep_their_order() {
    let first = large_map(100, 4096);
    let mut osd = started(BootNonce(1), &first, at(0), &mut Vec::new());
    let pgs_before = osd.pgs().count();
    let (second, crush_share) = crush_change(&first);
    let (third, flag_share) = changed(&second, vec![Change::Flags(ClusterFlags::NOOUT)]);
    let job = job_after(&mut osd, Event::Maps(crush_share.clone())).unwrap();
    assert!([crush_share, flag_share].into_iter().all(|share| job_after(&mut osd, Event::Maps(share)).is_none()));
    assert_eq!(osd.gate.epoch(), first.epoch);

    let job = job_after(&mut osd, Event::Placed(Box::new(job.run()))).unwrap();
    assert_eq!(osd.gate.epoch(), second.epoch);
    assert!(job_after(&mut osd, Event::Placed(Box::new(job.run()))).is_none());
    assert_eq!(osd.gate.epoch(), third.epoch);
    assert!(osd.pgs().count() > pgs_before, "the change assigns new PGs to the OSD");
    assert_has_its_pgs(&osd);
}

#[test]
fn maps_that_overflow_the_queue_behind_a_job_are_requested_again() {
    let first = large_map(100, 4096);
    let mut osd = started(BootNonce(1), &first, at(0), &mut Vec::new());
    let (mut map, share) = crush_change(&first);
    let job = job_after(&mut osd, Event::Maps(share)).unwrap();
    for _ in 0..65 {
        let (next, share) = changed(&map, vec![Change::ClientNext(ClientId(map.client_next.0 + 1))]);
        assert!(job_after(&mut osd, Event::Maps(share)).is_none());
        map = next;
    }
    let mut actions = Vec::new();
    osd.handle(at(1), Event::Placed(Box::new(job.run())), &mut actions);
    let request = ControlRequest::GetMaps { have: first.epoch.next() };
    assert!(actions.iter().any(|action| matches!(action, Action::AskMonitors(sent) if **sent == request)));
}

#[test]
fn the_shares_of_peers_do_not_displace_a_waiting_map_of_the_monitors() {
    let first = large_map(100, 4096);
    let mut osd = started(BootNonce(1), &first, at(0), &mut Vec::new());
    let (second, crush_share) = crush_change(&first);
    let (third, flag_share) = changed(&second, vec![Change::Flags(ClusterFlags::NOOUT)]);
    let job = job_after(&mut osd, Event::Maps(crush_share.clone())).unwrap();
    assert!(job_after(&mut osd, Event::Maps(flag_share)).is_none());
    for _ in 0..100 {
        osd.receive_maps(at(1), MapSource::Peer, crush_share.clone(), &mut Vec::new());
    }
    let job = job_after(&mut osd, Event::Placed(Box::new(job.run()))).unwrap();
    assert!(job_after(&mut osd, Event::Placed(Box::new(job.run()))).is_none());
    assert_eq!(osd.gate.epoch(), third.epoch);
}
