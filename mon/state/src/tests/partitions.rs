//! Two groups of hosts report each other, and both reach the monitors.

use std::time::Duration;

use types::{BootNonce, EntityName, Epoch, OsdId, Seed, SeededRandom, StoreUsage};
use wire::{ControlRequest, FailureEvidence, OsdFailure};

use super::rig::{Rig, boot};

const SILENT: FailureEvidence = FailureEvidence::Silent(Duration::from_secs(5));

fn start(rig: &mut Rig, osd: u32, nonce: u64) {
    rig.ask(EntityName::osd(OsdId(osd)), boot(osd, &format!("h{osd}"), nonce, osd.into(), 1 << 40));
}

/// Cuts the OSDs below `cut` off from the others. Each OSD notices at its own time. Returns the OSDs that stay up.
fn partition(rig: &mut Rig, cut: u32, evidence: FailureEvidence, random: &mut SeededRandom) -> Vec<u32> {
    let osds: Vec<_> = rig.map().osds.iter().map(|(id, osd)| (*id, osd.nonce, 4 + random.below(7))).collect();
    let mut settled = None;
    for quarter in 0..64 {
        rig.wait(Duration::from_millis(250));
        for &(osd, nonce, first) in osds.iter().filter(|(.., first)| first % 4 == quarter % 4) {
            let (epoch, usage) = (rig.map().epoch, StoreUsage::default());
            rig.ask(EntityName::osd(osd), ControlRequest::Beacon { osd, nonce, epoch, lowest_needed: epoch, usage });
            for &(target, nonce, _) in
                osds.iter().filter(|(far, ..)| quarter >= first && (far.0 < cut) != (osd.0 < cut))
            {
                rig.ask(
                    EntityName::osd(osd),
                    ControlRequest::Failure(OsdFailure { reporter: osd, target, nonce, evidence }),
                );
            }
        }
        assert!(quarter < 20 || *settled.get_or_insert(rig.map().epoch) == rig.map().epoch, "the map has settled");
    }
    rig.map().up_osds().map(|(osd, _)| osd.0).collect()
}

#[test]
fn the_larger_side_stays_up_whichever_reports_first() {
    tests_kit::for_each_seed(0..6, |Seed(seed)| {
        let evidence = if seed % 2 == 0 { SILENT } else { FailureEvidence::Closed };
        for (count, cut, expected) in [(4, 2, 0..2), (6, 3, 0..3), (5, 2, 2..5), (6, 4, 0..4)] {
            let mut rig = Rig::new();
            (0..count).for_each(|osd| start(&mut rig, osd, 1));
            assert_eq!(
                partition(&mut rig, cut, evidence, &mut SeededRandom::new(Seed(seed))),
                Vec::from_iter(expected),
                "seed {seed}"
            );
        }
    });
}

#[test]
fn an_osd_that_has_skipped_maps_goes_down_at_its_own_request_and_can_boot_again() {
    let (mut rig, osd) = (Rig::new(), OsdId(0));
    (0..3).for_each(|osd| start(&mut rig, osd, 1));
    for (nonce, stays_up) in [(2, true), (1, false)] {
        let (nonce, evidence) = (BootNonce(nonce), FailureEvidence::Closed);
        let failure = OsdFailure { reporter: osd, target: osd, nonce, evidence };
        rig.ask(EntityName::osd(osd), ControlRequest::Failure(failure));
        assert_eq!(rig.map().is_up(osd), stays_up);
    }
    assert_eq!(rig.map().osds[&osd].dead_epoch, Epoch::ZERO, "peers must wait for its read leases");
    start(&mut rig, 0, 1);
    assert!(rig.map().is_up(osd));
}

#[test]
fn a_side_that_restarts_does_not_displace_the_side_that_kept_serving() {
    let mut rig = Rig::new();
    (0..5).for_each(|osd| start(&mut rig, osd, 1));
    (0..3).for_each(|osd| start(&mut rig, osd, 2));
    assert_eq!(partition(&mut rig, 3, SILENT, &mut SeededRandom::new(Seed(0))), [3, 4]);
}
