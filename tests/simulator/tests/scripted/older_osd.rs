//! An OSD that returns from an older copy of its disk, and boots first after all OSDs have died.

use std::time::Duration;

use tests_machines::Script;
use types::OsdId;
use wire::PgStateFlags;

/// Restores the OSD at this position of the acting set. `meanwhile` runs between the copy and the last writes, and
/// gets another acting OSD.
fn restore_and_boot_first(position: usize, meanwhile: impl Fn(&mut Script, OsdId)) {
    let mut script = Script::replicated(3);
    script.command("osd pool set p min_size 2");
    script.wait_until_healed();
    let acting = script.acting();
    let (restored, other) = (acting[position], acting[(position + 1) % acting.len()]);
    script.write("kept", "old");
    script.write("overwritten", "old");
    let copy = script.copy_osd(restored);
    let copied = script.stored_info(restored).expect("the OSD has a replica");

    script.write("early", "new");
    meanwhile(&mut script, other);
    script.write("overwritten", "new");
    script.write("late", "new");
    let newest = script.stored_info(other).expect("the OSD has a replica");
    script.kill_all();
    script.restore_osd(restored, &copy);

    script.restart(restored);
    script.wait_for(PgStateFlags::PEERED);
    script.pass(Duration::from_secs(3));
    assert_eq!(script.acting(), [restored]);
    assert!(script.state().contains(PgStateFlags::PEERED) && !script.state().contains(PgStateFlags::ACTIVE));
    let alone = script.stored_info(restored).expect("the OSD has a replica");
    assert_eq!(alone.last_epoch_started, copied.last_epoch_started, "its older log must not become final");
    assert!(alone.last_update == copied.last_update && alone.last_update < newest.last_update);

    let stopped: Vec<OsdId> = script.map().osds.keys().copied().filter(|osd| *osd != restored).collect();
    stopped.iter().for_each(|osd| script.start(*osd));
    script.wait_until(|script| stopped.iter().all(|osd| script.map().is_up(*osd)));
    script.wait_until_healed();
    for (name, data) in [("kept", "old"), ("early", "new"), ("overwritten", "new"), ("late", "new")] {
        assert_eq!(script.read(name), Ok(data.into()), "{name} after osd.{restored} was restored");
    }
}

#[test]
fn acknowledged_writes_survive_a_restored_osd_that_peers_alone() {
    for position in 0..3 {
        restore_and_boot_first(position, |_, _| {});
    }
}

#[test]
fn acknowledged_writes_survive_a_restored_osd_whose_copy_is_of_an_earlier_interval() {
    for position in 0..3 {
        restore_and_boot_first(position, |script, other| {
            script.kill(other);
            script.wait_for(PgStateFlags::ACTIVE);
            script.restart(other);
            script.wait_until_healed();
        });
    }
}

/// Otherwise the PG would wait for that interval again, once new disks have taken the ids of the lost OSDs.
#[test]
fn a_lone_osd_records_that_it_has_passed_an_interval_of_lost_osds() {
    let mut script = Script::replicated(3);
    script.command("osd pool set p min_size 2");
    script.wait_until_healed();
    let acting = script.acting();
    script.kill(acting[0]);
    script.pass(Duration::from_secs(10));
    script.wait_for(PgStateFlags::ACTIVE);
    let missed = script.stored_info(acting[1]).expect("the OSD has a replica").last_epoch_started;
    script.kill_all();
    script.restart(acting[0]);
    script.wait_for(PgStateFlags::DOWN);
    acting[1..].iter().for_each(|osd| script.mark_lost(*osd));
    script.wait_for(PgStateFlags::PEERED);
    script.pass(Duration::from_secs(3));
    assert!(script.stored_info(acting[0]).expect("the OSD has a replica").last_epoch_started > missed);
}
