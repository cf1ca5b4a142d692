//! Scripts for the planted bugs that random runs rarely reach. Each panics with its bug, and is a test without it.

use std::time::Duration;

use types::ErrorKind;
use wire::{OpFlags, SubOp, SubOpResult};

use crate::Script;

/// The primary changes and changes back between two requests that a client has sent by one map.
pub fn a_request_of_an_earlier_interval_does_not_overtake_a_refused_one() {
    let mut script = Script::replicated(2);
    let acting = script.acting();
    let append = |data: &'static str| vec![SubOp::Append(data.into())];
    script.client_map = Some(script.map());
    for (primary, replica, data) in [(acting[1], acting[0], "first"), (acting[0], acting[1], " second")] {
        script.command(&format!("osd pg-upmap 1.0 {primary} {replica}"));
        script.wait_until_healed();
        script.send("log", append(data));
    }
    script.client_map = None;
    script.sequence -= 2;
    for data in ["first", " second"] {
        let request = script.send("log", append(data));
        assert_eq!(script.reply(request), Ok(SubOpResult::Done));
    }
    assert_eq!(script.read("log"), Ok("first second".into()), "the appends are out of order");
}

/// The OSD leaves the checksum of a read to the client.
pub fn a_client_rejects_corrupt_bytes_that_it_has_offered_to_check() {
    let mut script = Script::replicated(2);
    let data = bytes::Bytes::from(vec![7; 256 << 10]);
    script.write("object", data.clone());
    script.damage(0, "object", 0);
    let read = script.send_with("object", vec![Script::READ], OpFlags::READER_CHECKS);
    assert_eq!(script.reply(read).err().map(|error| error.kind), Some(ErrorKind::Retry), "corrupt bytes were accepted");
    assert!(script.read("object") == Ok(data));
}

/// The simulator fails a run in which an OSD skips maps that the monitors had room for.
pub fn the_monitors_keep_the_maps_of_osds_that_are_out() {
    for script in [Script::replicated(2), Script::erasure(2, 1)] {
        let mut script = script.keeping_maps(4, 1000);
        script.write("object", "data");
        let away = script.acting();
        away.iter().for_each(|osd| script.kill(*osd));
        script.publish_maps(2);
        away.iter().for_each(|osd| script.command(&format!("osd out {osd}")));
        script.pass(Duration::from_secs(3));
        script.publish_maps(20);
        for osd in away {
            script.restart(osd);
            script.command(&format!("osd in {osd}"));
        }
        script.wait_until_healed();
        assert_eq!(script.read("object"), Ok("data".into()));
    }
}

/// A rolled-back disk has served a read alone, so it has the newest activation. Its peer has one newer write, or more
/// than its log keeps.
pub fn a_commit_floor_overrules_the_activation_of_a_rolled_back_disk() {
    for (position, writes) in [(0, 1), (1, 1), (0, 40), (1, 40)] {
        let mut script = Script::replicated(2);
        let (restored, intact) = (script.acting()[position], script.acting()[1 - position]);
        script.write("old", "old");
        let copy = script.copy_osd(restored);
        (0..writes).for_each(|number| script.write(&format!("new-{number}"), "new"));
        script.pass(Duration::from_secs(3));
        script.kill_all();
        script.restore_osd(restored, &copy);
        script.restart(restored);
        script.lowest_open = script.sequence + 1;
        assert_eq!(script.read("old"), Ok("old".into()));

        script.restart(intact);
        script.wait_until_healed();
        for number in 0..writes {
            assert_eq!(script.read(&format!("new-{number}")), Ok("new".into()), "an acknowledged write is lost");
        }
    }
}
