//! No command lets a PG have two copies on OSDs that share a device.

use std::collections::BTreeSet;

use types::{EntityName, OsdId};
use wire::{ControlReply, ControlRequest};

use super::rig::{Rig, boot, uuid};

const HOSTS: [&str; 3] = ["a", "b", "c"];

fn accept(rig: &mut Rig, line: &str) -> String {
    match rig.command(line) {
        ControlReply::Answer(answer) => answer.status,
        reply => panic!("{line}: {reply:?}"),
    }
}

fn refuse(rig: &mut Rig, line: &str, cause: &str) {
    let before = rig.map().clone();
    let reply = rig.command(line);
    assert!(matches!(&reply, ControlReply::Failed(error) if error.message.contains(cause)), "{line}: {reply:?}");
    assert_eq!(*rig.map(), before, "{line}");
}

/// OSDs 2n and 2n+1 share the device of host n.
fn new_osd(osd: u32) -> String {
    let device = osd / 2;
    format!("osd new {} --device {} --host {}", uuid(osd.into()), uuid((100 + device).into()), HOSTS[device as usize])
}

fn cluster() -> Rig {
    let mut rig = Rig::new();
    for osd in 0..6 {
        accept(&mut rig, &new_osd(osd));
        rig.ask(EntityName::osd(OsdId(osd)), boot(osd, HOSTS[osd as usize / 2], 1, osd.into(), 1 << 40));
    }
    accept(&mut rig, "osd pool create demo 32");
    rig
}

#[test]
fn every_way_to_two_copies_on_one_device_is_refused() {
    let cases: &[(&[&str], &str)] = &[
        (&[], "osd pool set demo failure_domain osd"),
        (&[], "osd pool create wide 8 --size 4"),
        (&["osd crush rule create-replicated any default osd"], "osd pool set demo crush_rule any"),
        (
            &[
                "osd crush rule create-replicated any default osd",
                "osd pool create one 8 --size 1 --rule any --yes-i-really-mean-it",
            ],
            "osd pool set one size 2",
        ),
        (&[], "osd crush move osd.1 host=b"),
        (&[], "osd pg-upmap 1.0 0 1 2"),
        (&[], "osd pg-temp 1.0 0 1 2"),
        (
            &["osd erasure-code-profile set flat k=2 m=1 crush-failure-domain=osd"],
            "osd pool create flat 8 erasure flat",
        ),
        (
            &[
                "osd erasure-code-profile set pairs k=4 m=2 crush-failure-domain=host crush-osds-per-failure-domain=2 crush-num-failure-domains=3",
            ],
            "osd pool create pairs 8 erasure pairs",
        ),
        (
            &[
                "osd crush set-device-class ssd 0 2 4",
                "osd crush rule create-replicated fast default osd ssd",
                "osd pool set demo crush_rule fast",
            ],
            "osd crush set-device-class ssd 1",
        ),
    ];
    for (setup, line) in cases {
        let mut rig = cluster();
        for line in *setup {
            accept(&mut rig, line);
        }
        for flag in ["", " --dry-run", " --yes-i-really-mean-it"] {
            refuse(&mut rig, &format!("{line}{flag}"), "on one device");
        }
    }
}

#[test]
fn an_upmap_may_move_a_copy_within_its_device_only() {
    let mut rig = cluster();
    let (map, pg) = (map::PublishedMap::new(rig.map().clone()).unwrap(), "1.0".parse().unwrap());
    let up: Vec<u32> = map.place(pg).up_osds().map(|osd| osd.0).collect();
    assert_eq!(up.iter().map(|osd| osd / 2).collect::<BTreeSet<_>>().len(), 3);
    refuse(&mut rig, &format!("osd pg-upmap-items 1.0 {} {}", up[0], up[1] ^ 1), "on one device");
    accept(&mut rig, &format!("osd pg-upmap-items 1.0 {} {}", up[0], up[0] ^ 1));
}

#[test]
fn a_device_is_not_shared_while_a_pool_chooses_osds() {
    let mut rig = Rig::new();
    accept(&mut rig, "osd ok-to-share-device a");
    accept(&mut rig, "osd pool create demo 8");
    accept(&mut rig, "osd pool set demo failure_domain osd --yes-i-really-mean-it");
    refuse(&mut rig, "osd ok-to-share-device a", "pool `demo`");
    accept(&mut rig, &new_osd(0));
    refuse(&mut rig, &new_osd(1), "pool `demo`");
    accept(&mut rig, "osd pool set demo failure_domain host --yes-i-really-mean-it");
    accept(&mut rig, &new_osd(1));
    accept(&mut rig, &new_osd(1));
    assert_eq!(accept(&mut rig, "osd shared-devices"), "a: osd.0, osd.1");
    // The OSDs have not booted, so they are not in the CRUSH hierarchy yet.
    refuse(&mut rig, "osd pool set demo failure_domain osd --yes-i-really-mean-it", "on one device");

    let record = &rig.states[0].keys()[&format!("osd/shared-device/v1/{}", uuid(100))];
    assert_eq!(record, format!(r#"{{"host":"a","osds":["{}","{}"]}}"#, uuid(0), uuid(1)).as_bytes());
    accept(&mut rig, "osd purge 1 --force --yes-i-really-mean-it");
    accept(&mut rig, "osd pool set demo failure_domain osd --yes-i-really-mean-it");
}

#[test]
fn sharing_waits_for_the_upgrade_gate() {
    let mut rig = Rig::of_first_release();
    refuse(&mut rig, "osd ok-to-share-device a", "require_osd_release 4");
    refuse(&mut rig, &new_osd(0), "require_osd_release 4");
    refuse(&mut rig, &format!("osd new {} --host a", uuid(0)), "--device");
}

#[test]
fn a_former_osd_that_serves_beside_another_of_its_device_is_reported() {
    let mut rig = cluster();
    let (map, pg) = (map::PublishedMap::new(rig.map().clone()).unwrap(), "1.0".parse().unwrap());
    let up: Vec<OsdId> = map.place(pg).up_osds().collect();
    for (third, is_reported) in [(OsdId(up[2].0 ^ 1), false), (OsdId(up[1].0 ^ 1), true), (up[2], false)] {
        let (osd, sets) = (up[0], vec![(pg, vec![up[0], up[1], third])]);
        rig.ask(EntityName::osd(osd), ControlRequest::PgTemp { osd, epoch: rig.map().epoch, sets });
        let health = format!("{:?}", rig.command("health detail"));
        assert_eq!(health.contains("pg 1.0 has two copies on one device"), is_reported, "{health}");
    }
}
