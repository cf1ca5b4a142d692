//! The pools of S3 on clusters of many OSDs.

use std::{collections::BTreeSet, time::Duration};

use map::Pool;
use types::{BootNonce, EntityKind, EntityName, OsdId, Release, StoreUsage};
use wire::{ClusterDigest, ControlReply, ControlRequest, OsdStatistics, PgStateFlags};

use super::rig::{Rig, address, boot, founding};

const OSD_BYTES: u64 = 1 << 40;

struct Site {
    rig: Rig,
    /// What the pool `disks` stores.
    stored_bytes: u64,
}

impl Site {
    /// A cluster with the pools of a gateway, and one of an operator.
    fn new(osds: u32, gate: Release) -> Self {
        let mut founding = founding(&[1, 2, 3], &[1, 2, 3]);
        founding.map.require_osd_release = gate.0;
        let mut site = Self { rig: Rig::with(founding), stored_bytes: 0 };
        site.command("config set global mon_osd_report_timeout 1h");
        site.rig.held = true;
        for osd in 0..osds {
            site.rig.send(EntityName::osd(OsdId(osd)), boot(osd, &format!("h{}", osd % 20), 1, osd.into(), OSD_BYTES));
        }
        site.rig.held = false;
        site.rig.agree();
        assert_eq!(site.rig.map().up_osds().count(), osds as usize);
        for pool in [".s3.meta 4", ".s3.index 16", ".s3.data 32", "disks 8"] {
            site.command(&format!("osd pool create {pool}"));
        }
        let pgs = site.rig.map().creating_pgs.iter().copied().collect();
        site.rig.ask(EntityName::osd(OsdId(0)), ControlRequest::PgCreated { pgs });
        site
    }

    fn command(&mut self, line: &str) -> String {
        match self.rig.command(line) {
            ControlReply::Answer(answer) => String::from_utf8_lossy(&answer.output).into_owned(),
            other => panic!("{line}: {other:?}"),
        }
    }

    fn pool(&self, name: &str) -> &Pool {
        self.rig.map().pools.values().find(|pool| pool.name == name).unwrap()
    }

    /// Lets time pass while a manager reports all PGs as clean.
    fn run(&mut self, seconds: u32) {
        for _ in 0..seconds {
            let map = self.rig.map();
            let mut digest = ClusterDigest::default();
            let pgs: u32 = map.pools.values().map(|pool| pool.pg_num).sum();
            digest.pg_states.push((PgStateFlags::ACTIVE.with(PgStateFlags::CLEAN), pgs));
            let stored = |pool: &Pool| if pool.name == "disks" { self.stored_bytes } else { 0 };
            digest.pools = map.pools.values().map(|pool| (pool.id, stored(pool) >> 22, stored(pool))).collect();
            digest.osds.extend(map.osds.keys().map(|osd| OsdStatistics {
                osd: *osd,
                usage: StoreUsage { total_bytes: OSD_BYTES, ..StoreUsage::default() },
                pgs: 0,
                commit_latency_microseconds: 900,
                device_cost_microseconds: 300,
                slow_ops: 0,
                recovered_bytes: 0,
                refused_connections: 0,
            }));
            let digest = Some(Box::new(digest));
            let beacon =
                ControlRequest::ManagerBeacon { name: "x".into(), address: address(7000), nonce: BootNonce(1), digest };
            self.rig.ask(EntityName::new(EntityKind::Mgr, "x"), beacon);
            self.rig.wait(Duration::from_secs(1));
        }
    }

    fn osds_with_s3_data(&self) -> usize {
        let map = self.rig.states[0].map().unwrap();
        let mut placer = map.placer();
        let mut osds = BTreeSet::new();
        for pg in self.pool(".s3.data").pgs() {
            osds.extend(placer.place(pg).up_osds());
        }
        osds.len()
    }

    fn targets(&self) -> [u32; 4] {
        [".s3.meta", ".s3.index", ".s3.data", "disks"].map(|name| self.pool(name).pg_num_target())
    }
}

#[test]
fn each_of_200_osds_gets_s3_data() {
    let mut site = Site::new(200, Release::FIFTH);
    assert!(site.osds_with_s3_data() <= 96);
    site.run(3);
    assert!(!site.command("health").contains("POOL_TOO_FEW_PGS"), "the monitors are about to act");
    for _ in 0..200 {
        if site.pool(".s3.data").pgp_num < 2048 {
            site.run(1);
        }
    }
    assert_eq!(site.targets(), [4, 256, 2048, 8]);
    assert_eq!(site.osds_with_s3_data(), 200);
}

#[test]
fn before_the_gate_health_warns_and_nothing_moves() {
    let mut site = Site::new(40, Release::FOURTH);
    site.run(90);
    assert_eq!(site.targets(), [4, 16, 32, 8]);
    let health = site.command("health");
    assert!(health.contains("pool '.s3.data' has 32 placement groups, should have 256"), "{health}");
    assert!(!health.contains("pool 'disks' has 8"), "an empty pool needs no more: {health}");

    site.stored_bytes = 4 * OSD_BYTES;
    site.command("osd pool set .s3.data pg_autoscale_mode off");
    site.run(3);
    let health = site.command("health");
    assert!(
        health.contains("pool 'disks' has 8 placement groups") && !health.contains("'.s3.data' has 32"),
        "{health}"
    );
}

#[test]
fn small_clusters_and_the_choices_of_operators_stay() {
    let mut site = Site::new(10, Release::FIFTH);
    site.run(90);
    assert_eq!(site.targets(), [4, 16, 32, 8]);
    assert!(site.command("osd pool get .s3.data pg_autoscale_mode").contains("auto\""));

    let mut site = Site::new(40, Release::FIFTH);
    site.command("osd pool set .s3.data pg_num 16");
    site.command("osd pool set .s3.index pg_num 512");
    assert!(site.command("osd pool get .s3.data pg_autoscale_mode").contains("off\""));
    assert!(site.command("osd pool get .s3.index pg_autoscale_mode").contains("auto\""));
    site.run(120);
    assert_eq!(site.targets(), [4, 512, 16, 8]);
}

#[test]
fn listings_show_the_mode_in_force() {
    let mut site = Site::new(10, Release::FIFTH);
    site.command("osd pool set .s3.data pg_autoscale_mode warn");
    site.command("osd pool set .s3.data pg_autoscale_mode unset");
    site.command("osd pool set .s3.index pg_autoscale_mode warn");
    let mut reply = |line| serde_json::from_str::<serde_json::Value>(&site.command(line)).unwrap();
    for pools in [reply("osd pool ls detail"), reply("osd dump")["pools"].clone()] {
        let modes: Vec<_> = pools.as_array().unwrap().iter().map(|pool| &pool["pg_autoscale_mode"]).collect();
        assert_eq!(modes, ["off", "warn", "auto", "off"]);
    }
}

#[test]
fn a_pool_with_nopgchange_keeps_its_pgs() {
    let mut site = Site::new(200, Release::SEVENTH);
    site.command("osd pool set .s3.data nopgchange true");
    site.run(100);
    assert_eq!(site.targets(), [4, 256, 32, 8]);
}
