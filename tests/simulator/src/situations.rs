//! Lasting faults whose rule is checked on the cluster map: a partition between two rooms, and wrong wall clocks.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use types::{ClientId, OsdId, Time};

use crate::world::{Node, World};

/// After this long, a partition marks no OSD up or down any more.
const SETTLED_AFTER: Duration = Duration::from_secs(60);
const YEAR_MS: i64 = 365 * 86_400_000;
/// The lifetime of the blocklist entries that show whether expiry works.
const PROBE_LIFETIME: Duration = Duration::from_secs(70);
/// The monitors follow a step of this size without confirmation.
const CLOCK_TOLERANCE: Duration = Duration::from_secs(60);
const FIRST_PROBE: u64 = 9000;

#[derive(Default)]
pub(crate) struct Situations {
    separated_at: Option<Time>,
    up: BTreeSet<OsdId>,
    probe_count: u64,
    /// The blocklist entries that must still expire, with the time at which the map first had each.
    probes: BTreeMap<ClientId, Option<Time>>,
}

impl Situations {
    pub fn awaited_expiries(&self) -> usize {
        self.probes.len()
    }
}

impl World {
    pub(crate) fn separate_rooms(&mut self) {
        if self.situations.separated_at.is_some() {
            return;
        }
        self.situations.separated_at = Some(self.stage.now());
        self.stage.note("even and odd hosts are separated");
        for (from, one) in &self.scenario.osds {
            for (to, _) in self.scenario.osds.iter().filter(|(_, other)| other.room() != one.room()) {
                let packets = self.stage.network.cut(self.stage.now(), &Node::Osd(*from), &Node::Osd(*to));
                self.stage.put_on_the_way(packets);
            }
        }
    }

    pub(crate) fn step_clock(&mut self) {
        let mon = self.stage.some_monitor();
        if self.monitors.wall_steps_ms.remove(&mon).is_none() {
            self.monitors.wall_steps_ms.insert(mon, if self.stage.random.chance(2, 3) { YEAR_MS } else { -YEAR_MS });
        }
        self.stage.note(format_args!("the monitors' clocks are off by {:?} ms", self.monitors.wall_steps_ms));
        self.situations.probe_count += 1;
        let client = ClientId(FIRST_PROBE + self.situations.probe_count);
        self.situations.probes.insert(client, None);
        self.operator.require(&mut self.stage, &format!("osd blocklist add {} {}", client.0, PROBE_LIFETIME.as_secs()));
    }

    /// Checks the newest map.
    pub(crate) fn check_situations(&mut self) -> Result<(), String> {
        let (Some(map), now) = (self.monitors.newest_map(), self.stage.now()) else { return Ok(()) };
        if let Some(since) = self.situations.separated_at.filter(|_| self.faults_go_on()) {
            let up: BTreeSet<OsdId> = map.osds.keys().copied().filter(|osd| map.is_up(*osd)).collect();
            if up != self.situations.up && now.since(since) > SETTLED_AFTER {
                return Err(format!(
                    "the map does not settle: OSDs go up or down {:?} after a partition",
                    now.since(since)
                ));
            }
            self.situations.up = up;
        }
        for (client, added) in std::mem::take(&mut self.situations.probes) {
            match (added, map.is_blocklisted(client)) {
                (Some(added), false) if now.since(added) + CLOCK_TOLERANCE < PROBE_LIFETIME => {
                    return Err(format!(
                        "a blocklist entry for {PROBE_LIFETIME:?} expired after {:?}",
                        now.since(added)
                    ));
                }
                (Some(_), false) => {}
                (_, is_listed) => {
                    self.situations.probes.insert(client, added.or(is_listed.then_some(now)));
                }
            }
        }
        Ok(())
    }
}
