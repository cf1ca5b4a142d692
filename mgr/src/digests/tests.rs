//! What a digest says after a change of the map, and how much of it is sent.

use std::future::ready;

use map::{Change, ClusterMap, Increment, Pool, PublishedMap};
use tests_maps::{MapBuilder, replicated_pool};
use types::{Epoch, Error, OsdId, OsdUuid, PgId, PoolId, Time, Uuid};
use wire::{PgStateFlags, StatisticsReport};

use super::*;
use crate::{Collector, sample};

const NOW: Time = Time::ZERO;

/// Six hosts with one OSD each.
fn cluster(pgs: u32) -> Arc<PublishedMap> {
    let mut map = MapBuilder::new(&["a"]).unwrap();
    (0..6).for_each(|osd| map.add_osd(osd, &format!("host{osd}"), 1).unwrap());
    map.add_pool(Pool { size: 2, min_size: 1, ..replicated_pool(PoolId(1), "p", pgs) });
    map.build().unwrap()
}

fn changed(map: &PublishedMap, change: Change) -> Arc<PublishedMap> {
    map.apply(&Increment::new(map.map(), map.modified_ms + 1, vec![change]).unwrap()).unwrap()
}

/// Each primary reports its PGs in the state that `state_of` gives, and those with `None` not at all.
fn report(collector: &mut Collector, map: &PublishedMap, state_of: impl Fn(PgId) -> Option<PgStateFlags>) {
    let mut reports: Vec<StatisticsReport> = (0..6).map(|osd| sample::report(OsdId(osd), map, 0)).collect();
    let rows = reports.iter_mut().map(|report| std::mem::take(&mut report.pgs)).reduce(|first, _| first).unwrap();
    for mut row in rows {
        let (place, Some(state)) = (map.place(row.pg), state_of(row.pg)) else { continue };
        (row.state, row.up, row.acting) = (state, place.up_osds().collect(), place.acting_osds().collect());
        reports[place.acting_primary.unwrap().0 as usize].pgs.push(row);
    }
    reports.into_iter().for_each(|report| _ = collector.note(NOW, report));
}

fn clean(_: PgId) -> Option<PgStateFlags> {
    Some(PgStateFlags::ACTIVE.with(PgStateFlags::CLEAN))
}

fn all_clean(map: &PublishedMap) -> Collector {
    let mut collector = Collector::default();
    report(&mut collector, map, clean);
    assert_eq!(scope(&mut collector, map), (map.epoch(), Vec::new()));
    collector
}

fn scope(collector: &mut Collector, map: &PublishedMap) -> (Epoch, Vec<PgId>) {
    let (figures, scope) = collector.scoped_figures(NOW, map);
    assert!(figures.digest.pgs_not_clean.iter().map(|row| &row.pg).eq(&scope.outdated_pgs));
    (scope.epoch, scope.outdated_pgs)
}

#[test]
fn a_change_outdates_only_the_pgs_that_it_concerns() {
    let before = cluster(64);
    let mut collector = all_clean(&before);
    let after = changed(&before, Change::OsdDown { osd: OsdId(2), dead: map::Death::Possible });
    let concerned = before.pgs().filter(|pg| before.place(*pg).acting_osds().any(|osd| osd == OsdId(2)));
    assert_eq!(scope(&mut collector, &after), (after.epoch(), concerned.collect()));
    report(&mut collector, &before, clean);
    assert!(!scope(&mut collector, &after).1.is_empty(), "a late report is still from the earlier interval");
    report(&mut collector, &after, clean);
    assert_eq!(scope(&mut collector, &after), (after.epoch(), Vec::new()));
}

#[test]
fn a_late_report_of_the_former_primary_does_not_replace_that_of_the_present_one() {
    let before = cluster(64);
    let mut collector = all_clean(&before);
    let after = changed(&before, Change::OsdDown { osd: OsdId(2), dead: map::Death::Possible });
    report(&mut collector, &after, clean);
    let mut late = sample::report(OsdId(2), &before, 0);
    late.pgs.retain(|row| before.place(row.pg).acting_primary == Some(OsdId(2)));
    assert!(!late.pgs.is_empty());
    collector.note(NOW, late);
    assert_eq!(collector.figures(NOW, &after).digest.pgs_not_clean, []);
}

#[test]
fn a_pg_that_left_its_osds_and_returned_needs_a_new_report() {
    let (first, pg) = (cluster(8), PgId { pool: PoolId(1), seed: 3 });
    let others = (0..6).map(OsdId).filter(|osd| first.place(pg).up_osds().all(|own| own != *osd)).take(2);
    let away = changed(&first, Change::PgUpmap(pg, Some(others.collect())));
    let back = changed(&away, Change::PgUpmap(pg, None));

    let mut follower = all_clean(&first);
    scope(&mut follower, &away);
    assert_eq!(scope(&mut follower, &back), (back.epoch(), vec![pg]));

    // A manager that has skipped an epoch, or is new, cannot tell which PGs have changed.
    let mut new = Collector::default();
    report(&mut new, &first, clean);
    for mut collector in [all_clean(&first), new] {
        assert_eq!(scope(&mut collector, &back), (first.epoch(), Vec::new()));
        report(&mut collector, &back, clean);
        assert_eq!(scope(&mut collector, &back), (back.epoch(), Vec::new()));
    }
}

#[test]
fn a_beacon_keeps_the_pgs_that_do_not_serve() {
    let (map, mut collector) = (cluster(1024), Collector::default());
    report(&mut collector, &map, |pg| (pg.seed < 1023).then_some(PgStateFlags::ACTIVE));
    let listed = shortened(&collector.figures(NOW, &map).digest).pgs_not_clean;
    assert_eq!((listed.len(), listed.last().unwrap().pg.seed), (PGS_LISTED_MAX, 1023));
}

#[tokio::test]
async fn only_changes_are_sent_unless_the_leader_may_lack_their_base() {
    let (map, mut collector, mut updates) = (cluster(32_768), Collector::default(), Updates::new(BootNonce(1)));
    let mut received = ClusterDigest::default();
    let (done, differs, lost) = (Ok(MessageReply::Done), Ok(MessageReply::Differs), Err(Error::retry("lost")));
    // The unclean PGs, the first reply, and the PG rows and removals of each update.
    for (unclean, first_reply, expected) in [
        (30_000, &done, &[20_000, 10_000][..]),
        (30_000, &done, &[0]),
        (30_002, &done, &[2]),
        (5, &done, &[29_997]),
        (6, &differs, &[1, 6]),
        (7, &lost, &[1]),
        (7, &done, &[7]),
    ] {
        report(&mut collector, &map, |pg| if pg.seed < unclean { Some(PgStateFlags::ACTIVE) } else { clean(pg) });
        let (figures, scope) = collector.scoped_figures(NOW, &map);
        let (figures, mut sizes) = (Arc::new(figures), Vec::new());
        let call = |message| {
            let ControlMessage::Statistics(update) = message else { unreachable!() };
            sizes.push(update.digest.pgs_not_clean.len() + update.removed_pgs.len());
            assert_eq!(update.scope.is_some(), !(update.is_first && unclean > 20_000));
            received = update.apply(std::mem::take(&mut received));
            ready(if sizes.len() == 1 { first_reply.clone() } else { done.clone() })
        };
        assert_eq!(updates.send(&figures, &scope, call).await.is_ok(), first_reply.is_ok());
        assert_eq!(sizes, expected);
        assert!(received == figures.digest);
    }
}

#[test]
fn a_large_cluster_keeps_an_idle_osds_pgs_while_other_osds_report() {
    let mut map = MapBuilder::after(ClusterMap::clone(&cluster(1)));
    for osd in 6..600 {
        map.add(Change::OsdCreate { osd: OsdId(osd), uuid: OsdUuid(Uuid((u128::from(osd) << 64).to_be_bytes())) });
    }
    let (map, at) = (map.build().unwrap(), |seconds: u64| Time::from_milliseconds(seconds * 1000));
    assert_eq!(map.idle_interval().as_secs(), 20);
    let degraded = PgStateFlags::ACTIVE.with(PgStateFlags::DEGRADED);
    // The PG's state, the last report of another OSD, the time of the digest, and whether the PG is stale.
    for (state, other, now, expected) in
        [(None, 30, 30, false), (None, 31, 31, true), (None, 0, 11, true), (Some(degraded), 30, 30, false)]
    {
        let mut collector = Collector::default();
        report(&mut collector, &map, |pg| state.or(clean(pg)));
        collector.note(at(other), StatisticsReport { pgs: Vec::new(), ..sample::report(OsdId(7), &map, 0) });
        let found = collector.figures(at(now), &map).pools[&PoolId(1)].states[0];
        assert_eq!(found.contains(PgStateFlags::STALE), expected, "{state:?}, {other}, {now}");
    }
}

#[test]
fn a_pg_that_is_reported_before_the_managers_map_has_it_is_kept() {
    let before = cluster(4);
    let pool = Pool { size: 2, min_size: 1, ..replicated_pool(PoolId(2), "q", 4) };
    let mut after = MapBuilder::after(ClusterMap::clone(&before));
    after.add_pool(pool);
    let (after, mut collector) = (after.build().unwrap(), Collector::default());
    report(&mut collector, &after, clean);
    collector.figures(NOW, &before);
    assert_eq!(collector.figures(NOW, &after).digest.pgs_not_clean, []);
}
