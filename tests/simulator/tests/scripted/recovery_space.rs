//! The space that recovered data takes, and recovery on a device that is too small.

use std::time::Duration;

use bytes::Bytes;
use tests_machines::Script;
use types::{ErrorKind, Extent, OsdId, Seed, SeededRandom, SnapshotId};
use wire::{PgStateFlags, ScrubOrder, SubOp};

pub const BLOCK: u64 = 4096;

/// Data without zeroes in which no two blocks are equal.
pub fn blocks(tag: u64, count: u64) -> Bytes {
    (0..count).map(|block| format!("{tag:4}{block:4}").repeat(512)).collect::<String>().into()
}

fn pools() -> [Script; 2] {
    [Script::replicated(2), Script::erasure(2, 2)]
}

/// An object with a large hole, and snapshots that differ by one block each.
fn write_thin_snapshots(script: &mut Script) {
    script.run("thin", SubOp::Write { offset: 100 * BLOCK, data: blocks(99, 40) }).expect("there is space");
    for snapshot in 0..6 {
        script.command(&format!("osd pool mksnap p s{snapshot}"));
        script
            .run("thin", SubOp::Write { offset: (100 + snapshot) * BLOCK, data: blocks(snapshot, 1) })
            .expect("there is space");
    }
}

fn used(script: &Script) -> Vec<u64> {
    script.acting().into_iter().map(|osd| script.used_bytes(osd)).collect()
}

#[test]
fn backfill_keeps_holes_and_shared_blocks() {
    for mut script in pools() {
        write_thin_snapshots(&mut script);
        script.wait_until_healed();
        let before = used(&script);
        script.command(&format!("osd out {}", script.acting()[1]));
        script.wait_until_healed();
        assert_eq!(used(&script), before);
    }
}

#[test]
fn pulls_and_pushes_keep_holes_and_shared_blocks() {
    for position in [0, 1] {
        for mut script in pools() {
            script.write("thin", blocks(98, 2));
            let absent = script.acting()[position];
            script.kill(absent);
            write_thin_snapshots(&mut script);
            script.restart(absent);
            script.wait_until_healed();
            assert_eq!(used(&script)[0], used(&script)[1]);
        }
    }
}

/// Each snapshot rewrites `rewritten` of 40 blocks, and every other one begins with a rollback: to the first snapshot,
/// and at last to one in the middle.
fn write_rollbacks(script: &mut Script, rewritten: u64) {
    script.write("thin", blocks(99, 40));
    for snapshot in 0..40 {
        script.command(&format!("osd pool mksnap p s{snapshot}"));
        if snapshot % 2 == 1 {
            script
                .run("thin", SubOp::Rollback(SnapshotId(if snapshot < 39 { 1 } else { 20 })))
                .expect("the snapshot exists");
        } else {
            script.run("thin", SubOp::Write { offset: 0, data: blocks(snapshot, rewritten) }).expect("there is space");
        }
    }
}

#[test]
fn backfill_keeps_the_blocks_that_a_rollback_has_shared() {
    for rewritten in [4, 40] {
        for mut script in pools() {
            write_rollbacks(&mut script, rewritten);
            script.wait_until_healed();
            let before = used(&script);
            script.command(&format!("osd out {}", script.acting()[1]));
            script.wait_until_healed();
            assert_eq!(used(&script), before);
        }
    }
}

#[test]
fn pulls_and_pushes_keep_the_blocks_that_a_rollback_has_shared() {
    for position in [0, 1] {
        for mut script in pools() {
            script.write("thin", blocks(98, 2));
            let absent = script.acting()[position];
            script.kill(absent);
            write_rollbacks(&mut script, 40);
            script.restart(absent);
            script.wait_until_healed();
            assert_eq!(used(&script)[0], used(&script)[1]);
        }
    }
}

#[test]
fn repair_keeps_holes_and_shared_blocks() {
    let mut script = Script::replicated(2);
    write_thin_snapshots(&mut script);
    let before = used(&script);
    script.damage(1, "thin", 105 * BLOCK);
    script.send_to_pg(SubOp::ScrubPg(ScrubOrder::Repair));
    script.wait_until(|script| !script.has_damage());
    script.wait_until_healed();
    assert_eq!(used(&script), before);
}

/// Healing compares the replicas, and the parity with the data.
#[test]
fn clones_are_recovered_exactly_after_any_change_between_them() {
    tests_kit::for_each_seed(0..24, |Seed(seed)| {
        let mut random = SeededRandom::new(Seed(seed));
        let mut script = if seed % 3 == 0 { Script::replicated(2) } else { Script::erasure(3, 2) };
        script.write("image", blocks(99, 40));
        let acting = script.acting();
        let absent = acting[usize::try_from(seed / 2).unwrap() % acting.len()];
        for snapshot in 0..10 {
            if snapshot == 3 {
                script.kill(absent);
            }
            script.command(&format!("osd pool mksnap p s{snapshot}"));
            let offset = random.below(48) * BLOCK + random.below(2) * random.below(BLOCK);
            let change = match random.below(12) {
                0..3 => SubOp::Truncate(offset),
                3..5 => SubOp::Zero(Extent { offset, length: random.below(20 * BLOCK) }),
                5 => SubOp::Rollback(SnapshotId(1)),
                6 => SubOp::OmapSet([(b"key".to_vec(), "value".into())].into()),
                _ => SubOp::Write { offset, data: blocks(snapshot, 1 + random.below(16)) },
            };
            script.run("image", change).unwrap();
        }
        script.command(&format!("osd pool rmsnap p s{}", random.below(10)));
        script.restart(absent);
        script.wait_until_healed();
        script.command(&format!("osd out {absent}"));
        script.wait_until_healed();
    });
}

/// The receiver refuses the parts that build on a clone, as an older OSD does, and gets the whole object.
#[test]
fn a_repair_does_not_share_the_damaged_block_of_a_clone() {
    for position in [0, 1] {
        for mut script in pools() {
            script.write("image", blocks(99, 40));
            script.damage(position, "image", 10 * BLOCK);
            for snapshot in 0..3 {
                script.command(&format!("osd pool mksnap p s{snapshot}"));
                script.run("image", SubOp::Write { offset: 0, data: blocks(snapshot, 2) }).unwrap();
            }
            script.send_to_pg(SubOp::ScrubPg(ScrubOrder::Repair));
            script.wait_until(|script| !script.has_damage());
            script.wait_until_healed();
        }
    }
}

/// Gives a stopped OSD a small device. Without `noout`, the monitors would move its PG to a spare OSD.
fn shrink(script: &mut Script, osd: OsdId, bytes: u64) {
    script.command("osd set noout");
    script.set_capacity(osd, bytes);
}

/// The OSD at this position returns, and its device holds two thirds of what it has missed.
fn overfill(script: &mut Script, position: usize, object_blocks: u64) -> OsdId {
    script.write("first", "first");
    let small = script.acting()[position];
    script.kill(small);
    shrink(script, small, 8 * 64 * BLOCK);
    (0..12).for_each(|number| script.write(&format!("object-{number}"), blocks(number, object_blocks)));
    script.restart(small);
    script.wait_for(PgStateFlags::ACTIVE.with(PgStateFlags::RECOVERY_TOOFULL));
    script.pass(Duration::from_secs(15));
    small
}

#[test]
fn recovery_waits_at_a_full_osd_and_deletions_let_it_finish() {
    for position in [0, 1] {
        for (mut script, object_blocks) in pools().into_iter().zip([64, 128]) {
            let small = overfill(&mut script, position, object_blocks);
            script.kill(small);
            script.restart(small);
            script.wait_for(PgStateFlags::ACTIVE.with(PgStateFlags::RECOVERY_TOOFULL));
            script.pass(Duration::from_secs(15));
            for number in 0..6 {
                script.run(&format!("object-{number}"), SubOp::Remove).unwrap();
            }
            script.wait_until_healed();
            for number in 0..12 {
                let expected = if number < 6 { Err(ErrorKind::NotFound) } else { Ok(blocks(number, object_blocks)) };
                assert!(script.read(&format!("object-{number}")) == expected);
            }
            assert_eq!(script.primary().unwrap().statistics().bytes, 5 + 6 * object_blocks * BLOCK);
        }
    }
}

#[test]
fn a_full_primary_lets_a_complete_peer_serve_reads() {
    for (mut script, size) in pools().into_iter().zip([64, 128]) {
        overfill(&mut script, 0, size);
        let epoch = script.map().epoch();
        (0..12).for_each(|number| assert!(script.read(&format!("object-{number}")) == Ok(blocks(number, size))));
        script.pass(Duration::from_secs(15));
        assert_eq!(script.map().epoch(), epoch, "the map has settled");
    }
}

#[test]
fn removing_a_snapshot_frees_the_space_that_recovery_waits_for() {
    let mut script = Script::replicated(2);
    script.write("object-old", blocks(1, 400));
    script.write("changed", "old");
    script.command("osd pool mksnap p s");
    script.run("object-old", SubOp::Remove).unwrap();
    let small = script.acting()[1];
    script.kill(small);
    shrink(&mut script, small, 512 * BLOCK);
    script.write("changed", blocks(2, 200));
    script.restart(small);
    script.wait_for(PgStateFlags::RECOVERY_TOOFULL);
    script.pass(Duration::from_secs(5));
    script.command("osd pool rmsnap p s");
    script.wait_until_healed();
    assert_eq!(used(&script), [200 * BLOCK; 2]);
}
