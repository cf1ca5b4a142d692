//! Profiles: what kinds of misfortune a world meets. What exactly happens in it, the seed says (`scenario.rs`).

use std::time::Duration;

/// One kind of misfortune.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    /// An OSD's process dies, and of what was not flushed a prefix survives; sometimes its host dies with it.
    KillOsd,
    /// The same happens to an OSD while it is being filled: what it has when it comes back is a part.
    KillFilled,
    /// A monitor's process dies.
    KillMonitor,
    /// Everything dies at once.
    PowerFailure,
    /// Everything dies just after the next write was acknowledged: the moment at which a promise is tested hardest.
    PowerFailureAtReply,
    /// One or both directions between two nodes are cut.
    CutLink,
    /// Some nodes are cut off from all others, in one or both directions.
    Partition,
    /// What one host sends to another is lost until faults end, once in a world; everything else works.
    OneWayLoss,
    /// An OSD's process stands still, its clock goes on.
    Freeze,
    /// An OSD's disk takes up to seconds for what takes milliseconds.
    SlowDisk,
    /// An OSD's disk is filled by something else, until that goes away.
    FullDisk,
    /// An OSD that everybody can do without loses its disk and comes back with an empty one.
    WipeDisk,
    /// A block of an object on one disk no longer has its checksum.
    RotBlock,
    /// An operator changes weights, states, rules, flags, exceptions, or pools.
    Operator,
    /// An operator changes how many placement groups the clients' pool has.
    Resize,
    /// An OSD stops, and returns to a device with little free space. A write that does not fit fails the run.
    SmallDevice,
    /// Two groups of hosts cannot reach each other until faults end. Monitors and clients reach both.
    TwoRooms,
    /// A monitor's wall clock steps by a year, or returns.
    ClockStep,
    /// The writer of an object is blocklisted and keeps sending, while a successor takes over.
    Fence,
    /// An OSD's device completes no flush for a minute. A world has at most one gray failure.
    HungWrites,
    /// An OSD's device completes no read for a minute.
    HungReads,
    /// The links between one OSD and the others lose large packets for a minute.
    SmallMtu,
    /// The links between one OSD and the others lose a tenth of their packets for a minute, and TCP repeats them.
    LossyLinks,
    /// Every OSD's disk is slow for a minute.
    AllDisksSlow,
    /// Every OSD waits for a CPU again and again, for a minute.
    BusyCpus,
    /// All acting OSDs of a PG stop and are marked out, and the map changes many times.
    Outage,
    /// All OSDs lose power. One returns first, from an older copy of its disk.
    RollBackDisk,
    /// Blocks of objects that are never overwritten rot, also during failures and recovery.
    RotArchives,
    /// All links of the data plane have a low rate and a delay for a minute, except between the OSDs of one room. No
    /// payload may be sent twice.
    FullLinks,
}

impl Fault {
    /// All kinds.
    pub const ALL: [Self; 29] = [
        Self::KillOsd,
        Self::KillFilled,
        Self::KillMonitor,
        Self::PowerFailure,
        Self::PowerFailureAtReply,
        Self::CutLink,
        Self::Partition,
        Self::OneWayLoss,
        Self::Freeze,
        Self::SlowDisk,
        Self::FullDisk,
        Self::WipeDisk,
        Self::RotBlock,
        Self::Operator,
        Self::Resize,
        Self::SmallDevice,
        Self::TwoRooms,
        Self::ClockStep,
        Self::Fence,
        Self::HungWrites,
        Self::HungReads,
        Self::SmallMtu,
        Self::LossyLinks,
        Self::AllDisksSlow,
        Self::BusyCpus,
        Self::Outage,
        Self::RollBackDisk,
        Self::RotArchives,
        Self::FullLinks,
    ];

    /// Whether the cluster only becomes slow, so that no OSD may go down or out, or lose its primary affinity.
    pub fn must_be_endured(self) -> bool {
        matches!(self, Self::LossyLinks | Self::AllDisksSlow | Self::BusyCpus | Self::FullLinks)
    }
}

/// What the network does to messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Links {
    /// Sessions that deliver everything within half a millisecond.
    Healthy,
    /// Sessions that are slow and break.
    Flaky,
    /// The same, and between OSDs messages are lost, doubled and overtaken.
    Datagrams,
}

/// How the clocks of hosts run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Clocks {
    /// All alike.
    Exact,
    /// Each from an origin of its own, up to three per cent too fast or too slow, wall clocks minutes apart.
    Skewed,
}

/// How often clients read data shards or replicas directly.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DirectReads {
    /// Never.
    Off,
    /// In most runs, where the usual workload allows it.
    Usual,
    /// The pool is always erasure-coded, and busy clients mostly read and overwrite data.
    Many,
    /// As [`Self::Many`], but the pool is always replicated, and each client runs on the host of an OSD.
    Near,
    /// As [`Self::Usual`], with the planted bug of `stale_reads.rs`.
    Stale,
}

/// A kind of world.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Profile {
    /// Its name, for `--profile`.
    pub name: &'static str,
    /// The network.
    pub links: Links,
    /// The clocks.
    pub clocks: Clocks,
    /// How likely each fault is, relative to the others.
    pub faults: &'static [(Fault, u64)],
    /// Mean time between two faults.
    pub fault_every: Duration,
    /// The shortest and the longest time for which something stays broken.
    pub fault_lasts: (Duration, Duration),
    /// For how many seconds there are faults, at least and at most.
    pub faults_for_s: (u64, u64),
    /// Whether replicated objects span many blocks, most of them holes. Erasure-coded objects always do.
    pub is_thin: bool,
    /// How often clients read data shards or replicas directly.
    pub direct_reads: DirectReads,
    /// Whether OSDs compute the placement of each map in a job, as in a large cluster.
    pub has_placement_jobs: bool,
    /// Whether the even and the odd hosts are two CRUSH rooms. The pool is then replicated, and its writes use relays.
    pub has_rooms: bool,
}

/// See [`Profile::fault_lasts`].
const USUAL_FAULT: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(12));

const fn profile(name: &'static str, links: Links, faults: &'static [(Fault, u64)], every_ms: u64) -> Profile {
    let fault_every = Duration::from_millis(every_ms);
    let clocks = Clocks::Exact;
    Profile {
        name,
        links,
        clocks,
        faults,
        fault_every,
        fault_lasts: USUAL_FAULT,
        faults_for_s: (10, 39),
        is_thin: false,
        direct_reads: DirectReads::Usual,
        has_placement_jobs: false,
        has_rooms: false,
    }
}

/// All profiles. A seed without a profile gets the one of its number, modulo their count.
pub const PROFILES: [Profile; 10] = [
    profile("quiet", Links::Healthy, &[], 1_000),
    profile("flaky", Links::Flaky, &[(Fault::CutLink, 1)], 4_000),
    profile(
        "crashes",
        Links::Flaky,
        &[
            (Fault::KillOsd, 6),
            (Fault::KillMonitor, 1),
            (Fault::PowerFailure, 1),
            (Fault::PowerFailureAtReply, 2),
            (Fault::Freeze, 1),
        ],
        2_000,
    ),
    profile(
        "partitions",
        Links::Healthy,
        &[(Fault::CutLink, 3), (Fault::Partition, 4), (Fault::Freeze, 2), (Fault::KillOsd, 1)],
        2_000,
    ),
    profile(
        "slow-disks",
        Links::Healthy,
        &[
            (Fault::SlowDisk, 4),
            (Fault::KillOsd, 2),
            (Fault::PowerFailureAtReply, 2),
            (Fault::Freeze, 1),
            (Fault::CutLink, 1),
        ],
        1_500,
    ),
    profile("wiped-disks", Links::Healthy, &[(Fault::WipeDisk, 3), (Fault::KillOsd, 1)], 3_000),
    profile("full-disks", Links::Healthy, &[(Fault::FullDisk, 4), (Fault::KillOsd, 1)], 2_000),
    profile("churn", Links::Flaky, &[(Fault::Operator, 8), (Fault::KillOsd, 2), (Fault::CutLink, 1)], 1_000),
    Profile {
        clocks: Clocks::Skewed,
        ..profile(
            "clocks",
            Links::Flaky,
            &[(Fault::Partition, 3), (Fault::Freeze, 3), (Fault::KillOsd, 3), (Fault::CutLink, 2)],
            2_000,
        )
    },
    Profile {
        clocks: Clocks::Skewed,
        ..profile(
            "everything",
            Links::Flaky,
            &[
                (Fault::KillOsd, 6),
                (Fault::KillMonitor, 1),
                (Fault::PowerFailure, 1),
                (Fault::PowerFailureAtReply, 1),
                (Fault::CutLink, 3),
                (Fault::Partition, 2),
                (Fault::Freeze, 2),
                (Fault::SlowDisk, 2),
                (Fault::FullDisk, 1),
                (Fault::WipeDisk, 1),
                (Fault::Operator, 4),
            ],
            1_500,
        )
    },
];

/// Blocks rot and scrubs follow each other within seconds; at the end every byte was read again and is right. Not one of
/// [`PROFILES`], since a world of scrubs is another world for every seed.
pub const ROTTING: Profile =
    profile("rotting", Links::Flaky, &[(Fault::RotBlock, 5), (Fault::KillOsd, 2), (Fault::KillMonitor, 1)], 700);

/// One host does not hear another for as long as it takes: clients' operations must end all the same. Few worlds are enough,
/// so it is not one of [`PROFILES`].
pub const SEPARATED: Profile = profile("separated", Links::Healthy, &[(Fault::OneWayLoss, 1)], 1_000);

/// Short faults follow each other several times a second, so that two or three meet within a lease, a peering or a recovery:
/// what needs such a coincidence shows here in tens of worlds instead of thousands. Not one of [`PROFILES`]: no cluster lives so.
pub const HASTY: Profile = Profile {
    fault_lasts: (Duration::from_millis(20), Duration::from_millis(1_500)),
    ..profile(
        "hasty",
        Links::Datagrams,
        &[
            (Fault::KillOsd, 8),
            (Fault::PowerFailure, 1),
            (Fault::PowerFailureAtReply, 2),
            (Fault::CutLink, 5),
            (Fault::Partition, 2),
            (Fault::Freeze, 5),
            (Fault::SlowDisk, 2),
            (Fault::FullDisk, 1),
            (Fault::WipeDisk, 1),
            (Fault::Operator, 6),
        ],
        300,
    )
};

/// OSDs are away for up to a minute, while others take their place and the pool gets more and fewer placement groups: what they
/// come back with is of another time. Not one of [`PROFILES`]: each world takes several times as long.
pub const ABSENCES: Profile = Profile {
    fault_lasts: (Duration::from_secs(1), Duration::from_secs(60)),
    faults_for_s: (60, 120),
    ..profile(
        "absences",
        Links::Flaky,
        &[(Fault::KillOsd, 3), (Fault::KillFilled, 3), (Fault::Resize, 3), (Fault::Operator, 1)],
        5_000,
    )
};

/// Sparse objects with snapshots move between OSDs, some of which are full.
pub const THIN: Profile = Profile {
    is_thin: true,
    ..profile(
        "thin",
        Links::Flaky,
        &[(Fault::KillOsd, 4), (Fault::FullDisk, 4), (Fault::WipeDisk, 1), (Fault::Operator, 2)],
        1_000,
    )
};

/// Direct reads meet writes, and shards that return with old versions and recover slowly.
const DIRECT_READS: Profile = Profile {
    direct_reads: DirectReads::Many,
    fault_lasts: (Duration::from_millis(200), Duration::from_secs(3)),
    faults_for_s: (10, 15),
    ..profile(
        "direct-reads",
        Links::Flaky,
        &[(Fault::KillOsd, 4), (Fault::SlowDisk, 6), (Fault::Freeze, 1), (Fault::Partition, 1), (Fault::Operator, 1)],
        700,
    )
};

/// Reads from the nearest replica meet peering, recovery, backfill and deletions.
const NEAR_READS: Profile = Profile {
    name: "near-reads",
    direct_reads: DirectReads::Near,
    faults: &[
        (Fault::KillOsd, 4),
        (Fault::SlowDisk, 4),
        (Fault::Partition, 2),
        (Fault::WipeDisk, 1),
        (Fault::Operator, 2),
    ],
    ..DIRECT_READS
};

/// Relayed and direct writes meet every common fault, reordered messages, and a full link between the rooms.
const RELAYS: [Profile; 3] = [
    Profile { name: "relays", has_rooms: true, ..PROFILES[9] },
    Profile { name: "hasty-relays", has_rooms: true, ..HASTY },
    Profile {
        has_rooms: true,
        is_thin: true,
        faults_for_s: (65, 70),
        ..profile("slow-relays", Links::Healthy, &[(Fault::FullLinks, 1)], 1_000)
    },
];

/// The profiles of `ageing.rs`, `situations.rs`, `fencing.rs`, `device.rs` and `gray.rs`.
const SITUATIONS: [Profile; 11] = [
    profile("outages", Links::Flaky, &[(Fault::Outage, 4), (Fault::KillOsd, 2), (Fault::Resize, 1)], 6_000),
    profile("older-disks", Links::Healthy, &[(Fault::RollBackDisk, 1)], 2_000),
    Profile {
        is_thin: true,
        fault_lasts: (Duration::from_millis(500), Duration::from_secs(6)),
        ..profile(
            "rot-and-crashes",
            Links::Flaky,
            &[(Fault::RotArchives, 16), (Fault::KillOsd, 6), (Fault::PowerFailure, 1), (Fault::Operator, 6)],
            700,
        )
    },
    Profile {
        faults_for_s: (65, 70),
        ..profile(
            "overload",
            Links::Healthy,
            &[(Fault::AllDisksSlow, 2), (Fault::BusyCpus, 2), (Fault::LossyLinks, 1)],
            4_000,
        )
    },
    Profile {
        has_placement_jobs: true,
        ..profile(
            "placement-jobs",
            Links::Flaky,
            &[(Fault::Operator, 4), (Fault::Resize, 2), (Fault::KillOsd, 2)],
            2_000,
        )
    },
    Profile {
        is_thin: true,
        ..profile("gray", Links::Healthy, &[(Fault::HungWrites, 1), (Fault::HungReads, 1), (Fault::SmallMtu, 1)], 2_000)
    },
    Profile {
        is_thin: true,
        ..profile("small-devices", Links::Healthy, &[(Fault::SmallDevice, 4), (Fault::KillOsd, 1)], 6_000)
    },
    Profile {
        is_thin: true,
        faults_for_s: (65, 70),
        ..profile("full-links", Links::Healthy, &[(Fault::FullLinks, 1)], 1_000)
    },
    Profile { faults_for_s: (90, 100), ..profile("two-rooms", Links::Healthy, &[(Fault::TwoRooms, 1)], 2_000) },
    profile("clock-steps", Links::Healthy, &[(Fault::ClockStep, 4), (Fault::KillMonitor, 1), (Fault::Fence, 1)], 3_000),
    profile(
        "fencing",
        Links::Flaky,
        &[(Fault::Fence, 5), (Fault::FullDisk, 2), (Fault::Freeze, 1), (Fault::KillOsd, 1), (Fault::CutLink, 1)],
        1_000,
    ),
];

/// Those in which planted bugs are looked for: all kinds of world but those that are about one thing.
pub const SEARCHED: [&Profile; 12] = {
    let [a, b, c, d, e, f, g, h, i, j] = &PROFILES;
    [a, b, c, d, e, f, g, h, i, j, &HASTY, &ABSENCES]
};

impl Profile {
    /// Whether an operator changes things while they are under way.
    pub fn has_operator(&self) -> bool {
        self.faults.iter().any(|(fault, _)| matches!(fault, Fault::Operator | Fault::Resize))
    }

    /// Whether the cluster is only slow, under clients that keep it busy.
    pub fn is_overload(&self) -> bool {
        self.faults.iter().any(|(fault, _)| fault.must_be_endured())
    }

    /// Whether OSDs are away for so long that others must take their place.
    pub fn has_absences(&self) -> bool {
        self.fault_lasts.1 > USUAL_FAULT.1
    }

    /// Whether faults go on until clients have had all their answers.
    pub fn outlasts_clients(&self) -> bool {
        self.faults.iter().any(|(fault, _)| *fault == Fault::OneWayLoss)
    }

    /// Whether blocks rot.
    pub fn rots(&self) -> bool {
        self.has(Fault::RotBlock) || self.has(Fault::RotArchives)
    }

    /// Whether the profile makes this fault.
    pub fn has(&self, wanted: Fault) -> bool {
        self.faults.iter().any(|(fault, _)| *fault == wanted)
    }

    /// The profile of this name.
    pub fn named(name: &str) -> Option<&'static Self> {
        Self::all().find(|profile| profile.name == name)
    }

    /// The default profiles, and those that run only on request.
    pub fn all() -> impl Iterator<Item = &'static Self> {
        PROFILES
            .iter()
            .chain([&ROTTING, &SEPARATED, &HASTY, &ABSENCES, &THIN, &DIRECT_READS, &NEAR_READS])
            .chain(&RELAYS)
            .chain(&SITUATIONS)
    }

    /// The profile that a seed gets when nobody asks for one.
    pub fn of_seed(seed: u64) -> &'static Self {
        let count = PROFILES.len() as u64;
        &PROFILES[usize::try_from(seed % count).expect("few profiles")]
    }

    /// The profile in which a seed looks for a planted bug when nobody asks for one.
    pub fn searched_by(seed: u64) -> &'static Self {
        let count = SEARCHED.len() as u64;
        SEARCHED[usize::try_from(seed % count).expect("few profiles")]
    }
}
