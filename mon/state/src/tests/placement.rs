//! Rules with several shards on each host, and the space that a rule leaves to a pool.

use std::collections::BTreeMap;

use types::{EntityName, OsdId, PoolId, StoreUsage};
use wire::ControlReply;

use super::rig::{Rig, boot};

const GIB: u64 = 1 << 30;
const PROFILE: &str = "osd erasure-code-profile set p k=4 m=2";

/// One OSD of 1,000 GiB for each letter, which names its host.
fn cluster(hosts: &str, commands: &[&str]) -> Rig {
    let mut rig = Rig::new();
    for (osd, host) in (0..).zip(hosts.chars()) {
        rig.ask(EntityName::osd(OsdId(osd)), boot(osd, &host.to_string(), 1, osd.into(), 1000 * GIB));
    }
    for line in commands {
        let reply = rig.command(line);
        assert!(matches!(reply, ControlReply::Answer(_)), "{line}: {reply:?}");
    }
    rig
}

/// MAX AVAIL of the first pool in GiB, if only osd.0 has data.
fn available(rig: &Rig, used_gib: u64) -> u64 {
    let usage = |osd: &OsdId| {
        let used_bytes = if osd.0 == 0 { used_gib * GIB } else { 0 };
        (*osd, StoreUsage { total_bytes: 1000 * GIB, used_bytes, ..StoreUsage::default() })
    };
    let map = rig.map();
    (map::available_bytes(map, &map.pools[&PoolId(1)], &map.osds.keys().map(usage).collect()) + GIB / 2) / GIB
}

#[test]
fn available_space_follows_the_rule_the_fullest_osd_and_the_full_ratio() {
    let even = cluster("abcdef", &["osd pool create p 8"]);
    assert_eq!([0, 450, 960].map(|used| available(&even, used)), [1900, 1000, 0]);
    assert_eq!(available(&cluster("aaaabc", &["osd pool create p 8"]), 0), 950, "each host has a whole replica");
    let on_class = [
        "osd crush set-device-class fast 1 2 3",
        "osd erasure-code-profile set p k=2 m=1 crush-device-class=fast",
        "osd pool create p 8 8 erasure p",
    ];
    assert_eq!(available(&cluster("abcdef", &on_class), 900), 1900);
}

#[test]
fn a_profile_places_two_shards_on_each_of_three_hosts() {
    let profile = format!("{PROFILE} crush-num-failure-domains=3 crush-osds-per-failure-domain=2");
    for (hosts, last) in [("aabbcc", "osd stat"), ("aabbccdd", "osd out 0 1")] {
        let rig = cluster(hosts, &[&profile, "osd pool create p 32 32 erasure p", last]);
        let map = rig.states[0].map().unwrap();
        for pg in map.pgs() {
            let mut shards = BTreeMap::<&str, u32>::new();
            map.place(pg).up_osds().for_each(|osd| *shards.entry(&map.osds[&osd].host).or_default() += 1);
            assert_eq!(Vec::from_iter(shards.into_values()), [2, 2, 2], "{pg}");
        }
        assert_eq!(available(&rig, 0), 3800);
    }
}

#[test]
fn a_grouping_that_does_not_fit_the_code_is_refused() {
    let mut rig = cluster("aabbcc", &[]);
    for (domains, each) in [("2", "3"), ("2", "2"), ("4", "2"), ("0", "2"), ("3", "0"), ("3", "2x")] {
        let line = format!("{PROFILE} crush-num-failure-domains={domains} crush-osds-per-failure-domain={each}");
        assert!(matches!(rig.command(&line), ControlReply::Failed(_)), "{line}");
    }
}
