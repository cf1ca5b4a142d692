//! How a PG's store requests, recovery traffic and stored maps grow with its history.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeSet,
    rc::Rc,
    time::Duration,
};

use osd_pg::{Checks, WorkClass};
use store::ObjectStore;
use tests_machines::Script;
use types::{Cursor, Extent, Seed, SeededRandom, SnapshotId, StoreRead, StoreReadResult};
use wire::{PgBody, ShardReply, SnapshotContext, SubOp};

use super::{
    recovery_space::{BLOCK, blocks},
    single::Single,
};

fn write(single: &mut Single, client: u64) {
    single.one(client, SubOp::WriteFull("data".into())).expect("the write succeeds");
}

fn requests(single: &mut Single, work: impl FnOnce(&mut Single)) -> usize {
    let before = single.store_requests;
    work(single);
    single.store_requests - before
}

fn remove(single: &mut Single, snapshots: impl IntoIterator<Item = u64>) {
    let ids = snapshots.into_iter().map(SnapshotId);
    single.monitor.change_pool(|pool| ids.for_each(|id| _ = pool.removed_snapshots.insert(id)));
}

/// An object with a clone for each even snapshot. The odd snapshots are removed, which the PG does not know yet.
fn thinned(kept: u64) -> Single {
    let mut single = Single::with(Checks::Never);
    write(&mut single, 1);
    for sequence in (1..=kept).map(|number| 2 * number) {
        single.context = SnapshotContext { sequence, snapshots: vec![SnapshotId(sequence)] };
        write(&mut single, 1);
    }
    remove(&mut single, (0..kept).map(|number| 2 * number + 1));
    single
}

fn clones(single: &Single) -> Vec<u64> {
    let list = StoreRead::List { begin: Cursor::Start, end: Cursor::End, objects_max: 1000 };
    let Ok(StoreReadResult::List { objects, .. }) = single.store.read(&list) else { panic!("the store lists") };
    objects.iter().filter(|object| object.is_clone()).map(|object| object.snapshot.0).collect()
}

/// The log holds 2,100 entries, and the PG remembers 3,000 further requests and 10,000 clients.
#[test]
fn a_write_costs_the_same_after_any_number_of_writes_and_clients() {
    let [young, old] = [1_200, 12_000].map(|clients| {
        let mut single = Single::with(Checks::Never);
        (1..=clients).for_each(|client| write(&mut single, client));
        requests(&mut single, |single| (0..500).for_each(|_| write(single, 1)))
    });
    assert!(old <= young * 3 / 2, "{young} requests became {old}");
}

#[test]
fn cloning_reading_and_trimming_cost_the_same_beside_any_number_of_kept_snapshots() {
    let [few, many] = [12, 120].map(|kept| {
        let mut single = thinned(kept);
        single.take_map();
        remove(&mut single, [2, kept]);
        let trim = requests(&mut single, Single::take_map);
        assert_eq!(clones(&single).len() as u64, kept - 2);
        single.context = SnapshotContext { sequence: 999, snapshots: vec![SnapshotId(999)] };
        let clone = requests(&mut single, |single| write(single, 1));
        single.snapshot = SnapshotId(4);
        let read = SubOp::Read(Extent { offset: 0, length: 4 });
        let read = requests(&mut single, |single| assert!(single.one(1, read).is_ok()));
        // A periodic full walk retries the trims that have failed.
        single.now = single.now + Duration::from_secs(6 * 3600);
        remove(&mut single, [6]);
        assert!(requests(&mut single, Single::take_map) as u64 >= kept - 3);
        [trim, clone, read]
    });
    assert!(few.iter().zip(many).all(|(few, many)| many <= few * 3 / 2), "{few:?} requests became {many:?}");
}

#[test]
fn removals_that_interrupt_a_walk_are_all_trimmed() {
    tests_kit::for_each_seed(0..20, |Seed(seed)| {
        let (mut single, mut random) = (thinned(60), SeededRandom::new(Seed(seed)));
        let mut kept = clones(&single);
        for _ in 0..30 {
            single.permits = random.below(24) >> random.below(4);
            single.take_map();
            let index = usize::try_from(random.below(kept.len() as u64)).expect("an index");
            remove(&mut single, [kept.remove(index)]);
        }
        single.permits = u64::MAX;
        single.take_map();
        assert_eq!(clones(&single), kept, "seed {seed}");
    });
}

fn count_sent_bytes(script: &mut Script) -> Rc<Cell<usize>> {
    let sent = Rc::new(Cell::new(0));
    let counter = Rc::clone(&sent);
    script.drop_messages(move |_, body| {
        match body {
            PgBody::Push(part) => counter.update(|sum| sum + part.data.len()),
            PgBody::PushChanges(changed) => counter.update(|sum| sum + changed.part.data.len()),
            PgBody::ShardReply { reply: ShardReply::Data(data), .. } => counter.update(|sum| sum + data.len()),
            _ => {}
        }
        false
    });
    sent
}

/// The simulated part has 16 KiB, so a small object has at most 1 KiB.
#[test]
fn backfill_copies_sixteen_small_objects_with_one_permit() {
    for (is_coded, size, expected) in
        [(false, 1024, (2, 32)), (true, 1024, (2, 32)), (false, 1025, (8, 8)), (false, 0, (8, 8))]
    {
        let mut script = if is_coded { Script::erasure(2, 2) } else { Script::replicated(2) }.scanning(256);
        script.command("osd set noscrub");
        (0..80).for_each(|number| script.write(&number.to_string(), vec![number; size]));
        let pushed = Rc::new(RefCell::new(BTreeSet::new()));
        let seen = Rc::clone(&pushed);
        script.drop_messages(move |_, body| {
            let PgBody::Pushed { object, .. } = body else { return false };
            seen.borrow_mut().insert(object.clone());
            true
        });
        let spare = *script.map().osds.keys().find(|osd| !script.acting().contains(osd)).unwrap();
        script.command(&format!("osd pg-upmap-items 1.0 {} {spare}", script.acting()[1]));
        script.pass(Duration::from_secs(20));
        let items = script.primary().unwrap().background().running[WorkClass::Backfill as usize];
        assert_eq!((items, pushed.borrow().len()), expected, "{size} bytes");

        script.drop_messages(|_, _| false);
        script.wait_until_healed();
        script.kill(script.acting()[0]);
        for number in 0..80 {
            assert_eq!(script.read(&number.to_string()), Ok(vec![number; size].into()));
        }
    }
}

/// A shard is decoded from two others, so twice its bytes cross the network. Position 0 pulls, and 3 has parity.
#[test]
fn backfill_and_shard_recovery_send_shared_blocks_once() {
    for (shards, position, is_backfill) in [(1, 1, true), (2, 1, true), (2, 3, true), (2, 0, false), (2, 3, false)] {
        // The log reaches over ten snapshots.
        for snapshots in [2, if is_backfill { 24 } else { 10 }] {
            let mut script = if shards == 1 { Script::replicated(2) } else { Script::erasure(2, 2) };
            script.command("osd set noscrub");
            script.write("image", blocks(99, 64));
            let absent = script.acting()[position];
            let spare = *script.map().osds.keys().find(|osd| !script.acting().contains(osd)).unwrap();
            script.kill(absent);
            for snapshot in 0..snapshots {
                script.command(&format!("osd pool mksnap p s{snapshot}"));
                let offset = snapshot * 7 % 64 * BLOCK;
                script.run("image", SubOp::Write { offset, data: blocks(snapshot, 1) }).unwrap();
            }
            let sent = count_sent_bytes(&mut script);
            if is_backfill {
                script.command(&format!("osd pg-upmap-items 1.0 {absent} {spare}"))
            } else {
                script.restart(absent)
            }
            script.wait_until_healed();
            let (sent, used) = (sent.get() as u64, script.used_bytes(script.acting()[position]));
            assert!(used <= (64 / shards + snapshots) * BLOCK, "position {position} uses {used} bytes");
            assert!(sent <= shards * used, "position {position}, {snapshots} snapshots: {sent} bytes for {used}");
        }
    }
}

/// Position 0 returns as the primary and pulls, and position 1 gets pushes.
#[test]
fn log_based_recovery_of_clones_sends_the_same_bytes_at_any_object_size() {
    for (position, size) in [(0, 20), (0, 200), (1, 20), (1, 200)] {
        let mut script = Script::replicated(2);
        script.write("image", blocks(99, size));
        let acting = script.acting();
        script.kill(acting[position]);
        for snapshot in 0..3 {
            script.command(&format!("osd pool mksnap p s{snapshot}"));
            script.run("image", SubOp::Write { offset: 0, data: blocks(snapshot, 1) }).unwrap();
        }
        let sent = count_sent_bytes(&mut script);
        script.restart(acting[position]);
        script.wait_until_healed();
        assert_eq!(sent.get() as u64, 3 * BLOCK, "position {position}, {size} blocks");
        assert_eq!(script.used_bytes(acting[0]), script.used_bytes(acting[1]));
    }
}

/// A clean PG keeps 500 maps, and an OSD trims at a full map, which every 32nd epoch has.
#[test]
fn the_maps_that_an_osd_stores_do_not_grow_with_the_epochs() {
    let mut script = Script::replicated(2).keeping_maps(4, 5000);
    script.write("object", "data");
    let acting = script.acting();
    let stored = |script: &Script, osd| script.copy_osd(osd).list_config(osd_state::map_key_range()).unwrap().len();
    for epochs in [600, 400] {
        script.publish_maps(epochs);
        for osd in &acting {
            assert!((500..=555).contains(&stored(&script, *osd)), "{} maps", stored(&script, *osd));
        }
    }
    // The simulator fails if the monitors have trimmed a map that a returning OSD needs.
    script.kill_all();
    acting.iter().for_each(|osd| script.command(&format!("osd out {osd}")));
    script.map().osds.keys().filter(|osd| !acting.contains(osd)).for_each(|osd| script.restart(*osd));
    script.publish_maps(600);
    acting.iter().for_each(|osd| script.restart(*osd));
    script.wait_until_healed();
    assert_eq!(script.read("object"), Ok("data".into()));
}
