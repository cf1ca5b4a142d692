//! Changes that would take PGs below `min_size` need a confirmation. `tests/text/availability.txt` has the messages.

use types::{EntityName, OsdId};
use wire::{CommandRequest, ControlReply, ControlRequest};

use super::rig::{Rig, admin, boot};

const CONFIRM: &str = "--yes-i-really-mean-it";

fn accept(rig: &mut Rig, line: &str) {
    let reply = rig.command(line);
    assert!(matches!(reply, ControlReply::Answer(_)), "{line}: {reply:?}");
}

/// One OSD on each of the hosts.
fn cluster(hosts: &[&str]) -> Rig {
    let mut rig = Rig::new();
    for (osd, host) in (0..).zip(hosts) {
        rig.ask(EntityName::osd(OsdId(osd)), boot(osd, host, 1, u64::from(osd), 1 << 40));
    }
    rig
}

fn is_guarded(reply: &ControlReply) -> bool {
    matches!(reply, ControlReply::Failed(error) if error.message.contains("min_size") && error.message.contains(CONFIRM))
}

#[test]
fn every_kind_of_placement_change_is_refused_until_confirmed() {
    let on_ssd = [
        "osd crush set-device-class ssd 0 1 2",
        "osd crush rule create-replicated fast default host ssd",
        "osd pool set demo crush_rule fast",
    ];
    let cases: &[(&[&str], &str)] = &[
        (&[], "osd out 0 1"),
        (&["osd out 0"], "osd out 1"),
        (&["osd out 0"], "osd reweight 1 0"),
        (&["osd down 0"], "osd out 1"),
        (&["osd down 0"], "osd pool set demo min_size 3"),
        (&["osd out 0"], "osd crush reweight osd.1 0"),
        (&["osd out 0"], "osd crush rm osd.1"),
        (&["osd out 0"], "osd crush rm osd.2"),
        (&["osd out 0"], "osd crush move osd.1 host=c"),
        (&["osd out 0"], "osd crush set osd.1 0 host=b"),
        (&["osd out 0"], "osd crush unlink b"),
        (&["osd out 0", "osd crush add-bucket other root"], "osd crush move b root=other"),
        (&[], "osd crush reweight-subtree default 0"),
        (&[], "osd pool set demo size 8"),
        (&[], "osd pool create big 8 --size 8"),
        (&["osd crush rule create-replicated racks default rack"], "osd pool set demo crush_rule racks"),
        (&["osd crush rule create-replicated racks default rack"], "osd pool create new 8 --rule racks"),
        (&on_ssd, "osd crush rm-device-class 0 1"),
        (&[], "osd pg-temp 1.0 2"),
        (&["osd out 0 1 --yes-i-really-mean-it"], "osd out 2"),
    ];
    for (setup, line) in cases {
        let mut rig = cluster(&["a", "b", "c"]);
        accept(&mut rig, "osd pool create demo 8");
        setup.iter().for_each(|line| accept(&mut rig, line));
        let before = rig.map().clone();
        let reply = rig.command(line);
        assert!(is_guarded(&reply), "{line}: {reply:?}");
        let ControlReply::Answer(tried) = rig.command(&format!("{line} --dry-run")) else { panic!("{line} --dry-run") };
        assert!(tried.status.contains("client I/O would block"), "{line}: {}", tried.status);
        assert_eq!(*rig.map(), before, "{line}");
        accept(&mut rig, &format!("{line} {CONFIRM}"));
        assert_ne!(rig.map().epoch, before.epoch, "{line}");
    }
}

#[test]
fn a_crush_map_that_cannot_place_a_pool_is_refused() {
    let mut rig = cluster(&["a", "b", "c"]);
    accept(&mut rig, "osd pool create demo 8");
    let mut set = |line: &str, crush: Vec<u8>| {
        let request = CommandRequest { input: crush.into(), ..rig.command_request(line) };
        rig.ask(admin(), ControlRequest::Command(request))
    };
    let one_host = cluster(&["a", "a", "a"]).map().crush.encode();
    assert!(is_guarded(&set("osd setcrushmap", one_host.clone())));
    let two_hosts = cluster(&["a", "a", "b"]).map().crush.encode();
    assert!(matches!(set("osd setcrushmap", two_hosts), ControlReply::Answer(_)));
    assert!(matches!(set(&format!("osd setcrushmap {CONFIRM}"), one_host), ControlReply::Answer(_)));
}

#[test]
fn changes_that_do_no_further_harm_need_no_confirmation() {
    let mut rig = cluster(&["a", "b", "c"]);
    for line in [
        "osd pool create demo 8",
        "osd down 0 1",
        // The pool is unavailable now. Nothing below makes that worse.
        "osd out 0",
        "osd in 0",
        "osd crush add-bucket r1 rack root=default",
        "osd pool create new 8",
        "osd pool set demo nodelete true",
        "osd pool set demo min_size 1",
    ] {
        accept(&mut rig, line);
    }
}

#[test]
fn a_cluster_that_is_still_being_built_gets_its_pools() {
    for hosts in [&[][..], &["a"], &["a", "a"], &["a", "b"], &["a", "a", "a"]] {
        let mut rig = cluster(hosts);
        accept(&mut rig, "osd pool create default 8");
        accept(&mut rig, "osd pool create three 8 --size 3");
        accept(&mut rig, "osd pool create one 8 --size 1");
    }
    let mut rig = cluster(&["a"]);
    accept(&mut rig, "osd crush rule create-replicated racks default rack");
    assert!(is_guarded(&rig.command("osd pool create demo 8 --rule racks")));
}
