//! The leader's decisions when one of the two networks fails.

use std::time::Duration;

use types::{BootNonce, EntityName, Epoch, OsdId, StoreUsage};
use wire::{ClusterListener, ControlReply, ControlRequest, FailureEvidence, OsdFailure};

use super::rig::{Rig, boot};

const NONCE: BootNonce = BootNonce(1);

fn started() -> Rig {
    let mut rig = Rig::new();
    rig.command("config set global cluster_network 10.1.0.0/24");
    for osd in 0..3 {
        rig.ask(EntityName::osd(OsdId(osd)), boot(osd, &format!("h{osd}"), NONCE.0, osd.into(), 1 << 40));
        listen(&mut rig, osd, true);
    }
    assert_eq!(active(&rig), [0, 1, 2]);
    rig
}

fn listen(rig: &mut Rig, osd: u32, is_connected: bool) {
    let address = Some(format!("10.1.0.{osd}:7000").parse().unwrap());
    let listener = ClusterListener { osd: OsdId(osd), nonce: NONCE, address, is_connected };
    rig.ask(EntityName::osd(listener.osd), ControlRequest::ClusterListener(listener));
}

fn report(rig: &mut Rig, target: u32) {
    for reporter in (0..3).filter(|osd| *osd != target).map(OsdId) {
        let evidence = FailureEvidence::Silent(Duration::from_secs(5));
        let failure = OsdFailure { reporter, target: OsdId(target), nonce: NONCE, evidence };
        rig.ask(EntityName::osd(reporter), ControlRequest::Failure(failure));
    }
}

/// Lets time pass while the first `senders` OSDs send beacons.
fn pass(rig: &mut Rig, seconds: u32, senders: u32) {
    for _ in 0..seconds {
        rig.wait(Duration::from_secs(1));
        for osd in (0..senders).map(OsdId) {
            let (epoch, usage) = (rig.map().epoch, StoreUsage::default());
            rig.ask(
                EntityName::osd(osd),
                ControlRequest::Beacon { osd, nonce: NONCE, epoch, lowest_needed: Epoch(1), usage },
            );
        }
    }
}

fn active(rig: &Rig) -> Vec<u32> {
    rig.map().cluster_addresses().iter().filter(|(_, entry)| entry.is_active).map(|(osd, _)| osd.0).collect()
}

#[test]
fn a_failed_cluster_network_marks_no_osd_down_and_is_retried_less_and_less_often() {
    let mut rig = started();
    for hold in [10, 20] {
        report(&mut rig, 2);
        assert_eq!((active(&rig), rig.map().up_osds().count()), (vec![1], 3));
        pass(&mut rig, hold - 1, 3);
        listen(&mut rig, 0, true);
        assert_eq!(active(&rig), [1]);
        pass(&mut rig, 1, 3);
        listen(&mut rig, 0, true);
        listen(&mut rig, 2, false);
        assert_eq!(active(&rig), [0, 1]);
        listen(&mut rig, 2, true);
    }
}

#[test]
fn replies_show_the_cluster_address_only_while_it_is_active() {
    let mut rig = started();
    report(&mut rig, 2);
    let [metadata, dump] = ["osd metadata", "osd dump"].map(|line| {
        let ControlReply::Answer(answer) = rig.command(line) else { panic!("`{line}` failed") };
        serde_json::from_slice::<serde_json::Value>(&answer.output).unwrap()
    });
    for (osd, expected) in ["127.0.0.1:6801", "10.1.0.1:7000"].into_iter().enumerate() {
        assert_eq!(metadata[osd]["back_addr"], expected);
        assert_eq!(dump["osds"][osd]["cluster_addr"], format!("{expected}/1"));
    }
    assert_eq!(metadata[1]["front_addr"], "127.0.0.1:6811");
}

#[test]
fn a_dead_osd_is_marked_down_at_once_and_a_hung_one_after_the_switch() {
    let mut rig = started();
    pass(&mut rig, 4, 2);
    report(&mut rig, 2);
    assert_eq!((active(&rig), rig.map().up_osds().count()), (vec![0, 1], 2));

    let mut rig = started();
    report(&mut rig, 2);
    pass(&mut rig, 5, 3);
    report(&mut rig, 2);
    assert!(!rig.map().osds[&OsdId(2)].up);
}

#[test]
fn a_closed_port_leaves_the_reporter_on_the_cluster_network() {
    let mut rig = started();
    let failure = OsdFailure { reporter: OsdId(0), target: OsdId(2), nonce: NONCE, evidence: FailureEvidence::Closed };
    rig.ask(EntityName::osd(failure.reporter), ControlRequest::Failure(failure));
    assert_eq!((active(&rig), rig.map().up_osds().count()), (vec![0, 1], 3));
}

#[test]
fn missing_beacons_move_heartbeats_to_the_public_network() {
    let mut rig = started();
    pass(&mut rig, 7, 2);
    assert_eq!((active(&rig), rig.map().up_osds().count()), (vec![0, 1], 3));
}

#[test]
fn the_option_is_checked_and_its_removal_clears_the_addresses() {
    let refuses = |rig: &mut Rig, line| matches!(rig.command(line), ControlReply::Failed(_));
    assert!(refuses(&mut Rig::of_first_release(), "config set global cluster_network 10.1.0.0/24"));
    let mut rig = started();
    assert!(refuses(&mut rig, "config set osd.1 cluster_network 10.2.0.0/24"));
    assert!(refuses(&mut rig, "config set global cluster_network 10.2.0.0"));
    let reply = rig.command("config get osd.1 cluster-network");
    assert!(matches!(reply, ControlReply::Answer(answer) if answer.status == "10.1.0.0/24"));
    rig.command("config rm global cluster_network");
    assert!(rig.map().extensions.is_empty());
}
