//! The manager, as far as the monitors' decisions need one: it tells them what primaries say of their placement groups.
//!
//! A pool's `pgp_num` follows these figures. Only worlds with an operator or with overload have a manager.

use std::{collections::BTreeMap, time::Duration};

use types::{BootNonce, PoolId};
use wire::{ClusterDigest, ControlRequest, PgStateFlags};

use crate::{
    osds::Osds,
    world::{Happening, Letter, Node, Stage},
};

/// The manager's name.
pub(crate) const NAME: &str = "x";
/// How often it speaks.
const REPORT_EVERY: Duration = Duration::from_secs(1);

/// The PGs whose states the manager reports. The monitors assume that the others are unavailable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ReportedStates {
    All,
    /// For random runs. The monitors then end each hold-down after seconds, so OSDs return as often as they can.
    Diverged,
}

/// Sends one beacon and plans the next.
pub(crate) fn report(stage: &mut Stage, osds: &Osds, states: ReportedStates) {
    let request = ControlRequest::ManagerBeacon {
        name: NAME.to_owned(),
        address: ([127, 0, 0, 1], 7000).into(),
        nonce: BootNonce(1),
        digest: Some(Box::new(digest(osds, states))),
    };
    let mon = stage.some_monitor();
    stage.send(Node::Manager, Node::Mon(mon), Letter::Ask { asker: Node::Manager, request: Box::new(request) });
    stage.queue.schedule_after(REPORT_EVERY, Happening::ManagerReports(states));
}

fn digest(osds: &Osds, states: ReportedStates) -> ClusterDigest {
    let mut digest = ClusterDigest::default();
    let mut pools: BTreeMap<PoolId, (u64, u64)> = BTreeMap::new();
    for report in osds.statistics() {
        digest.osds.push(report.osd);
        for group in report.pgs {
            let (objects, bytes) = pools.entry(group.pg.pool).or_default();
            *objects += group.objects;
            *bytes += group.bytes;
            digest.copies += group.objects * group.up.len() as u64;
            digest.misplaced_copies += group.misplaced_copies;
            let is_reported = states == ReportedStates::All || group.state.contains(PgStateFlags::DIVERGED);
            digest.pg_states.extend(is_reported.then_some((group.state, 1)));
            if !group.state.contains(PgStateFlags::CLEAN) {
                digest.pgs_not_clean.push(group);
            }
        }
    }
    digest.pools = pools.into_iter().map(|(pool, (objects, bytes))| (pool, objects, bytes)).collect();
    digest
}
