//! One world's size, shape and numbers, drawn from a seed within a profile.

use std::{collections::BTreeMap, time::Duration};

use map::ErasureLayout;
use osd_state::PacingLimits;
use tests_kit::{HostClock, Link};
use types::{OsdId, Seed, SeededRandom};

use crate::{
    profile::{Clocks, DirectReads, Fault, Links, Profile},
    world::Node,
};

/// How far wall clocks are apart at most, in milliseconds.
const WALL_SKEW_MS_MAX: u64 = 300_000;
/// How much clocks gain or lose at most, in millionths: two such clocks stay within the lease's margin of ten per cent.
const DRIFT_PPM_MAX: u64 = 30_000;

/// Every seed from this one on has an erasure-coded pool, so that a campaign can cover those alone.
pub const ERASURE_SEEDS_FROM: u64 = 1_000_000;

/// The stripe unit of erasure-coded pools: the smallest, so that small objects span several stripes.
pub(crate) const STRIPE_UNIT: u32 = 4096;

/// The product's bounds on the increments that the monitors keep.
pub(crate) const MAPS_KEPT: (usize, usize) = (mon_state::INCREMENTS_KEPT_MIN, mon_state::INCREMENTS_KEPT_MAX);

/// Where an OSD stands.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Place {
    /// Its host's number.
    pub host: u32,
    /// Its rack's number.
    pub rack: u32,
}

impl Place {
    /// Its room's number, in a world with two rooms.
    pub fn room(&self) -> u32 {
        self.host % 2
    }
}

/// What snapshots the clients' pool has; a pool has one kind for good.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Snapshots {
    /// Clients make numbered ones and say with each write which of them it preserves.
    Numbered,
    /// They have names and are of all objects.
    Named,
}

/// A world before anything has happened.
#[derive(Debug, Clone)]
pub struct Scenario {
    /// The profile that it was drawn for.
    pub profile: Profile,
    /// Monitors.
    pub mons: usize,
    /// OSDs and where they stand.
    pub osds: BTreeMap<OsdId, Place>,
    /// What keeps two copies apart: `osd`, `host` or `rack`.
    pub domain: &'static str,
    /// Whether the racks are made in the hierarchy.
    pub has_racks: bool,
    /// Placement groups of the pool.
    pub pg_num: u32,
    /// Replicas, or shards.
    pub size: u32,
    /// The code of the clients' pool; `None` if it is replicated.
    pub erasure: Option<ErasureLayout>,
    /// The smallest read that clients offer as a direct read; `None` if they offer none.
    pub direct_read_bytes_min: Option<u64>,
    /// The smallest write that uses a relay.
    pub relay_bytes_min: u64,
    /// For how long a primary uses no relay after one has failed.
    pub relay_pause: Duration,
    /// Clients.
    pub clients: u32,
    /// Operations of each client.
    pub operations: u32,
    /// Operations of one client in flight: with more of them several are on one object, and their order can be lost.
    pub in_flight: usize,
    /// The network.
    pub link: Link,
    /// The network between OSDs, where it is another one.
    pub osd_link: Option<Link>,
    /// How long faults go on.
    pub faults_for: Duration,
    /// How long after the last fault everything must be clean and every operation answered.
    pub converge_within: Duration,
    /// Entries that a log keeps: few, so that short runs need recovery by log and by scan.
    pub log_entries_max: usize,
    /// With zero, leases expire in the pauses of a run.
    pub lease_kept_for: Duration,
    /// Bytes above which a log is trimmed.
    pub log_bytes_max: usize,
    /// The increments that the monitors keep, at least and at most.
    pub maps_kept: (usize, usize),
    /// How OSDs pace large writes.
    pub pacing: PacingLimits,
    /// Answers remembered beyond the log.
    pub requests_remembered_max: usize,
    /// Bytes of one part of a copied object.
    pub recovery_chunk_bytes: u64,
    /// Objects of one page of a scan.
    pub scan_page_objects: usize,
    /// Placement groups that may recover on an OSD at once.
    pub reservations_max: usize,
    /// After how long an OSD that is down is out, in milliseconds.
    pub down_out_ms: u64,
    /// Clocks that are not exact.
    pub clocks: BTreeMap<Node, HostClock>,
    /// How far each monitor's wall clock is ahead, in milliseconds.
    pub wall_skew_ms: Vec<u64>,
    /// The pool's snapshots.
    pub snapshots: Snapshots,
}

impl Scenario {
    /// Draws the world of a seed.
    pub fn draw(profile: &Profile, seed: Seed) -> Self {
        // The world's own events are drawn from the seed itself; its shape from a part of it.
        let mut random = SeededRandom::new(seed).fork().fork();
        let pick = |random: &mut SeededRandom, choices: &[u64]| {
            choices[usize::try_from(random.below(choices.len() as u64)).expect("few choices")]
        };
        let few = |value: u64| u32::try_from(value).expect("a small number");
        let osd_count = match random.below(20) {
            0..11 => 3 + random.below(3),
            11..18 => 6 + random.below(7),
            _ => 13 + random.below(18),
        };
        let hosts = if random.chance(1, 2) { osd_count } else { 3.max(osd_count.div_ceil(1 + random.below(3))) };
        let racks = 1 + random.below(hosts.min(5));
        let osds: BTreeMap<OsdId, Place> = (0..osd_count)
            .map(|osd| (OsdId(few(osd)), Place { host: few(osd % hosts), rack: few(osd % hosts % racks) }))
            .collect();
        let size = pick(&mut random, &[2, 3, 3, 3, 3, 4]).min(osd_count);
        let domain = match random.below(3) {
            0 if racks >= size => "rack",
            0 | 1 if hosts >= size => "host",
            _ if hosts < osd_count => "osd",
            _ => "host",
        };
        let link = match profile.links {
            Links::Healthy => Link::healthy(),
            Links::Flaky | Links::Datagrams => Link::rough(),
        };
        let clients = few(2 + random.below(3));
        let (shortest, longest) = profile.faults_for_s;
        let mut scenario = Self {
            profile: *profile,
            mons: usize::try_from(pick(&mut random, &[1, 2, 3, 3, 3, 3, 4, 5])).expect("few monitors"),
            osds,
            domain,
            has_racks: racks > 1,
            pg_num: few(pick(&mut random, &[1, 2, 4, 4, 8])),
            size: few(size),
            erasure: None,
            direct_read_bytes_min: None,
            relay_bytes_min: map::ROOM_DETOUR_BYTES_MIN,
            relay_pause: osd_pg::PgConfig::new(OsdId(0)).relay_pause,
            clients,
            operations: few(if profile.is_overload() { 160 } else { 30 } + random.below(60)),
            in_flight: usize::try_from(pick(&mut random, &[2, 2, 3, 6])).expect("a small number"),
            link,
            osd_link: None,
            faults_for: Duration::from_secs(shortest + random.below(longest + 1 - shortest)),
            converge_within: Duration::from_secs(400),
            log_entries_max: usize::try_from(pick(&mut random, &[6, 12, 40, 3000])).expect("a small number"),
            log_bytes_max: types::limits::PG_LOG_BYTES_MAX,
            lease_kept_for: if seed.0 % 3 == 2 { Duration::ZERO } else { Duration::from_secs(300) },
            maps_kept: MAPS_KEPT,
            pacing: PacingLimits::default(),
            requests_remembered_max: 3000,
            recovery_chunk_bytes: pick(&mut random, &[24, 100, 1 << 20]),
            scan_page_objects: usize::try_from(pick(&mut random, &[1, 3, 30])).expect("a small number"),
            reservations_max: usize::try_from(pick(&mut random, &[1, 4])).expect("a small number"),
            down_out_ms: pick(&mut random, &[8_000, 600_000, 600_000]),
            clocks: BTreeMap::new(),
            wall_skew_ms: Vec::new(),
            snapshots: if random.chance(2, 3) { Snapshots::Numbered } else { Snapshots::Named },
        };
        if profile.is_thin {
            scenario.recovery_chunk_bytes = pick(&mut random, &[10_000, 16_384, 1 << 20]);
        }
        if profile.has_rooms {
            scenario.use_rooms(&mut random);
        } else if is_erasure_seed(seed) && profile.direct_reads != DirectReads::Near
            || profile.direct_reads == DirectReads::Many
        {
            scenario.use_erasure_code(&mut random);
        }
        if profile.links == Links::Datagrams || profile.links == Links::Flaky && random.chance(1, 5) {
            scenario.osd_link = Some(link.unordered());
        }
        if profile.has_absences() {
            scenario.down_out_ms = 3_000;
        }
        if profile.clocks == Clocks::Skewed {
            scenario.skew_clocks(&mut random);
        }
        match profile.direct_reads {
            DirectReads::Off => {}
            DirectReads::Usual | DirectReads::Stale => {
                scenario.direct_read_bytes_min = random.chance(4, 5).then(|| pick(&mut random, &[1, 1, 1, 5_000]));
            }
            DirectReads::Many | DirectReads::Near => {
                (scenario.direct_read_bytes_min, scenario.operations) = (Some(1), 250)
            }
        }
        scenario.shrink_limits(&mut random);
        scenario
    }

    /// Replaces limits that no run would reach by tiny ones, for some seeds.
    fn shrink_limits(&mut self, random: &mut SeededRandom) {
        if random.chance(1, 8) {
            self.log_bytes_max = 2_000;
        }
        if random.chance(1, 4) || self.profile.has(Fault::Outage) {
            self.maps_kept = (10, if random.chance(2, 3) { 10 } else { 40 });
        }
        if random.chance(1, 3) {
            self.pacing = PacingLimits { write_bytes_min: 1, window_bytes: 1 };
        }
        if self.profile.has(Fault::RollBackDisk) {
            // A restored OSD needs maps that it has released before.
            self.maps_kept.1 = self.maps_kept.0;
            // With a backfill target, the restored OSD would activate before the others return.
            self.down_out_ms = 600_000;
        }
    }

    /// Replaces the racks by two rooms, and makes the limits of relays so small that direct and relayed writes mix.
    fn use_rooms(&mut self, random: &mut SeededRandom) {
        self.has_racks = false;
        if self.domain == "rack" {
            self.domain = "host";
        }
        // Most PGs then have several replicas in the far room.
        let hosts = self.osds.values().map(|place| place.host + 1).max();
        let domains = if self.domain == "host" { hosts } else { self.osds.keys().map(|osd| osd.0 + 1).max() };
        self.size = (self.size + 2).min(5).min(domains.expect("a world has OSDs"));
        self.operations = self.operations.max(150);
        self.relay_bytes_min = 1 + random.below(12) * u64::from(self.scale());
        self.relay_pause = Duration::from_millis(100 << random.below(6));
    }

    /// Replaces the pool by an erasure-coded one, and the topology by one that can place its shards.
    fn use_erasure_code(&mut self, random: &mut SeededRandom) {
        const CODES: [(u32, u32); 10] =
            [(2, 1), (2, 1), (2, 1), (3, 1), (2, 2), (2, 2), (3, 2), (4, 2), (4, 2), (4, 3)];
        let mut below = |bound: u32| u32::try_from(random.below(bound.into())).expect("a small number");
        let (data_shards, mut parity_shards) = CODES[below(10) as usize];
        // With one parity shard, writes rightly stop for as long as a host is unreachable.
        // Likewise, a shard misses no write while its OSD is down.
        if self.profile.outlasts_clients() || self.profile.direct_reads == DirectReads::Many {
            parity_shards = parity_shards.max(2);
        }
        self.erasure = Some(ErasureLayout { data_shards, parity_shards, stripe_unit: STRIPE_UNIT });
        self.size = data_shards + parity_shards;
        // Few spare OSDs make remaps move shards between OSDs that hold other shards of the same PG.
        let osds = self.size + [0, 1, 1, 2, 3, self.size][below(6) as usize];
        let hosts = [osds, osds, self.size, 3][below(4) as usize];
        let racks = [1, 2, hosts][below(3) as usize];
        self.osds = (0..osds).map(|osd| (OsdId(osd), Place { host: osd % hosts, rack: osd % hosts % racks })).collect();
        self.has_racks = racks > 1;
        self.domain = match below(2) {
            0 if racks >= self.size => "rack",
            _ if hosts >= self.size => "host",
            _ => "osd",
        };
        self.recovery_chunk_bytes = [4096, 12_288, 1 << 20][below(3) as usize];
    }

    /// The factor for the sizes and offsets of the workload, which makes erasure-coded objects span a few stripes.
    pub fn scale(&self) -> u32 {
        self.erasure.map_or(if self.profile.is_thin { 257 } else { 1 }, |layout| 32 * layout.data_shards + 1)
    }

    fn skew_clocks(&mut self, random: &mut SeededRandom) {
        let mons = (0..self.mons).map(Node::Mon);
        let osds = self.osds.keys().copied().map(Node::Osd);
        for node in mons.chain(osds).chain((0..self.clients).map(Node::Client)) {
            let drift = i32::try_from(random.below(2 * DRIFT_PPM_MAX + 1)).expect("small");
            let drift = drift - i32::try_from(DRIFT_PPM_MAX).expect("small");
            self.clocks.insert(node, HostClock::new(Duration::from_secs(random.below(1_000_000)), drift));
        }
        self.wall_skew_ms = (0..self.mons).map(|_| random.below(WALL_SKEW_MS_MAX)).collect();
    }
}

/// Seven shares no factor with the number of profiles, so every profile gets erasure-coded pools.
fn is_erasure_seed(seed: Seed) -> bool {
    seed.0 >= ERASURE_SEEDS_FROM || matches!(seed.0 % 7, 1 | 4)
}
