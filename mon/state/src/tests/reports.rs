//! Reports of daemons for health checks: their typed route, their store, and the commands of release 6.

use std::time::Duration;

use serde_json::Value;
use types::{BootNonce, EntityKind, EntityName, ErrorKind, OsdId};
use wire::{ConditionReport, ControlReply, ControlRequest, SpaceReport, is_unknown_message};

use super::rig::{Rig, address, admin, boot};
use crate::reports::conditions::{REPORTS_MAX, TEXT_BYTES_MAX};

const TASKS: &str = "BACKGROUND_TASK_FAILING";

fn osd(id: u32) -> EntityName {
    EntityName::osd(OsdId(id))
}

/// Two OSDs on host h, and the pools of S3 and of images.
fn cluster() -> Rig {
    let mut rig = Rig::new();
    for id in 0..2 {
        rig.ask(osd(id), boot(id, "h", 1, id.into(), 1 << 40));
    }
    for line in ["osd pool create .s3.meta 1", "osd pool create vms 1"] {
        assert!(matches!(rig.command(line), ControlReply::Answer(_)), "{line}");
    }
    rig
}

fn check(rig: &mut Rig, code: &str) -> Value {
    let ControlReply::Answer(health) = rig.command("health detail") else { panic!("no health") };
    serde_json::from_slice::<Value>(&health.output).unwrap()["checks"][code].take()
}

#[test]
fn a_report_and_its_command_for_older_monitors_raise_the_same_check() {
    for (sender, code, subject, detail) in [
        (osd(0), "HOST_CLOCK_SKEW", "h", "-9000"),
        (osd(0), "HOST_DISK_FULL", "", "5242880"),
        (admin(), "NBD_REQUESTS_FAILING", "vms/space/a@snap", "trouble"),
        (admin(), "S3_REQUESTS_FAILING", "s3.a", "trouble"),
    ] {
        let (mut typed, mut old, report) = (cluster(), cluster(), ConditionReport::new(code, subject, detail));
        assert!(matches!(old.ask(sender.clone(), report.to_command().unwrap()), ControlReply::Answer(_)), "{code}");
        assert_eq!(typed.report(&sender, report), ControlReply::Done);
        assert_eq!(check(&mut typed, code)["summary"]["count"], 1, "{code}");
        assert_eq!(check(&mut typed, code), check(&mut old, code));
    }
}

#[test]
fn damage_raises_the_same_check_from_a_report_and_from_the_space_report_of_an_older_osd() {
    let (mut typed, mut old, mut space) = (cluster(), cluster(), SpaceReport::default());
    space.damaged_objects = vec![(OsdId(0), 11), (OsdId(1), 10)];
    space.damaged_databases = vec![(OsdId(0), "000012.sst".to_owned())];
    let manager = EntityName::new(EntityKind::Mgr, "x");
    let beacon = ControlRequest::ManagerBeacon {
        name: "x".to_owned(),
        address: address(7000),
        nonce: BootNonce(1),
        digest: None,
    };
    old.ask(manager.clone(), beacon);
    old.wait(Duration::from_secs(1));
    assert_eq!(old.ask(manager, space.to_request()), ControlReply::Done);

    for (code, detail) in [("OSD_TOO_MANY_REPAIRS", "11"), ("OSD_METADATA_DAMAGED", "000012.sst")] {
        assert_eq!(typed.report(&osd(0), ConditionReport::new(code, "", detail)), ControlReply::Done);
        assert_eq!(check(&mut typed, code)["summary"]["count"], 1, "{code}");
        assert_eq!(check(&mut typed, code), check(&mut old, code));
        // Just after an upgrade of the monitors, both routes have the damage.
        assert_eq!(old.report(&osd(0), ConditionReport::new(code, "", detail)), ControlReply::Done);
        assert_eq!(check(&mut typed, code), check(&mut old, code));
    }
    let ControlReply::Answer(why) = typed.command("why OSD_TOO_MANY_REPAIRS") else { panic!("no explanation") };
    let findings: Value = serde_json::from_slice(&why.output).unwrap();
    assert_eq!(findings[0]["next"], "ika osd out 0");
    assert!(findings[2]["says"].as_str().unwrap().contains("`ika tell osd.0 clear_shards_repaired`"), "{findings}");
}

#[test]
fn a_report_lasts_until_its_own_sender_withdraws_it_or_it_expires() {
    let mut rig = cluster();
    let report = |detail| ConditionReport::new(TASKS, "on host h cannot work", detail);
    for (sender, detail, count) in [(0, "a", 1), (1, "", 1), (1, "b", 2), (1, "c", 2), (0, "", 1)] {
        assert_eq!(rig.report(&osd(sender), report(detail)), ControlReply::Done);
        assert_eq!(check(&mut rig, TASKS)["summary"]["count"], count);
    }
    rig.wait(Duration::from_millis(24_999));
    assert_eq!(check(&mut rig, TASKS)["detail"][0]["message"], "osd.1 on host h cannot work: c");
    rig.wait(Duration::from_millis(1));
    assert_eq!(check(&mut rig, TASKS), Value::Null);
}

#[test]
fn the_osds_of_a_host_share_one_line_and_cannot_name_another_host() {
    let mut rig = cluster();
    for id in 0..2 {
        rig.report(&osd(id), ConditionReport::new("HOST_DISK_FULL", "other", "0"));
    }
    let summary = &check(&mut rig, "HOST_DISK_FULL")["summary"];
    assert_eq!((&summary["message"], &summary["count"]), (&"the system disk is full on h".into(), &1.into()));
}

#[test]
fn reports_are_single_lines_of_bounded_length_and_number() {
    let mut rig = cluster();
    let mut send = |code, subject: usize| {
        rig.report(&admin(), ConditionReport::new(code, subject.to_string(), "\né".repeat(TEXT_BYTES_MAX)))
    };
    (0..REPORTS_MAX).for_each(|subject| assert_eq!(send(TASKS, subject), ControlReply::Done));
    assert!(matches!(send(TASKS, REPORTS_MAX), ControlReply::Failed(error) if error.kind == ErrorKind::Full));
    assert_eq!([send(TASKS, 0), send("S3_VAULT_TOKEN", 0)], [ControlReply::Done, ControlReply::Done]);
    let line = format!("the token of 0 {} ", " é".repeat(TEXT_BYTES_MAX / 3));
    assert_eq!(check(&mut rig, "S3_VAULT_TOKEN")["detail"][0]["message"], line);
}

#[test]
fn a_computed_or_unknown_check_cannot_be_reported() {
    for code in ["OSD_DOWN", "OF_A_LATER_RELEASE"] {
        let reply = cluster().report(&admin(), ConditionReport::new(code, "a", "b"));
        assert!(matches!(&reply, ControlReply::Failed(error) if is_unknown_message(error)), "{reply:?}");
    }
}

#[test]
fn a_report_names_the_host_as_ika_knows_it_and_not_by_its_hostname() {
    let mut rig = cluster();
    rig.store("host/h/status", "{}");
    for line in ["auth enroll mgr.x h", "auth get-or-create client.job.h mon 'allow *'"] {
        assert!(matches!(rig.command(line), ControlReply::Answer(_)), "{line}");
    }
    for (sender, host) in [("mgr.x", "h"), ("client.job.h", "h"), ("client.admin", "kernel")] {
        for report in ConditionReport::of_process("kernel", Some(9000), vec![("work".into(), "broken".into())]) {
            assert_eq!(rig.report(&sender.parse().unwrap(), report), ControlReply::Done);
        }
        let (task, clock) = (check(&mut rig, TASKS), check(&mut rig, "HOST_CLOCK_SKEW"));
        assert_eq!(task["detail"][0]["message"], format!("{sender} on host {host} cannot work: broken"));
        assert_eq!(clock["summary"]["message"], format!("clock skew detected on host {host}"));
        rig.elect();
    }
}
