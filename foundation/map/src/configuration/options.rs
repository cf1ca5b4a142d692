//! The table of options: every one that exists, declared once.
//!
//! At most 60 may ever stand here. A new one must argue why no value fits everybody; it names its unit, its range, its
//! default with the reason, the first release that knows it, and what it does in one line.
//!
//! [`DeclaredOption`] covers the whole table. [`ConfigOption`] names the numeric options that can differ between daemons.

use types::{EntityKind, Error, Release, Result, limits, parse_size};

use super::{ConfigTarget, Unit};
use crate::{CLUSTER_NETWORK, IDLE_DISK_SLEEP, Subnets, scrub_window};

/// When a new value counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Takes {
    /// As soon as the daemon has the map.
    AtOnce,
    /// When the daemon starts the next time.
    AfterRestart,
}

/// One declared option.
#[derive(Debug)]
pub struct OptionSpec {
    /// What it is called; Ceph's name where Ceph has such an option.
    pub name: &'static str,
    /// Its kind and range.
    pub unit: Unit,
    /// What counts when nobody set it, in the unit's own number.
    pub default: u64,
    /// When a change counts.
    pub takes: Takes,
    /// The release that first knew it.
    pub since: &'static str,
    /// What it does, in one line.
    pub effect: &'static str,
}

macro_rules! options {
    ($($(#[$meta:meta])* $variant:ident = $spec:expr;)*) => {
        /// An option by its place in the table.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum ConfigOption {
            $($(#[$meta])* $variant,)*
        }

        impl ConfigOption {
            /// Every option, in the order of the table.
            pub const ALL: &[Self] = &[$(Self::$variant,)*];

            /// The declaration.
            pub fn spec(self) -> &'static OptionSpec {
                match self {
                    $(Self::$variant => {
                        const SPEC: OptionSpec = $spec;
                        &SPEC
                    })*
                }
            }
        }
    };
}

impl ConfigOption {
    /// The option of this name.
    pub fn by_name(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|option| option.spec().name == name)
    }

    /// The daemon types that read the option and that a target can name. An MDS reads only `global` values.
    pub fn readers(self) -> &'static [EntityKind] {
        use EntityKind::{Mgr, Mon, Osd};
        match self {
            Self::LogLevel => &[Mon, Mgr, Osd],
            Self::OsdHeartbeatGrace => &[Mon, Osd],
            Self::OsdDownOutInterval | Self::TargetMaxMisplacedRatio => &[Mon, Mgr],
            Self::OsdScrubInterval | Self::OsdDeepScrubInterval => &[Osd, Mgr],
            Self::OsdMaxBackfills
            | Self::OsdRecoveryMaxActive
            | Self::RecoveryClientP99
            | Self::RecoveryFinishWithin
            | Self::OsdMaxScrubs
            | Self::OsdScrubAutoRepairErrors
            | Self::ServiceMode
            | Self::ClusterMode => &[Osd],
            Self::OsdReportTimeout
            | Self::OsdMinDownReporters
            | Self::OsdFailureReportLifetime
            | Self::OsdMinInRatio
            | Self::MgrBeaconGrace
            | Self::ServiceTicketTtl
            | Self::StatisticsStaleAfter
            | Self::PoolDefaultSize
            | Self::PoolDefaultPgNum
            | Self::PgsPerOsdMax
            | Self::PgsPerOsdWanted
            | Self::FailureDomainWidensAfter
            | Self::PoolRemovalAllowed => &[Mon],
        }
    }
}

/// What an option applies to, and where its value is stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum OptionScope {
    /// The map has a value for each target.
    Daemon(ConfigOption),
    /// The map has one value. Setting it requires this release on all daemons.
    Cluster(Release),
    /// The S3 meta pool has one value. The monitors cannot access it.
    Gateways,
}

#[derive(Debug, Clone, Copy)]
enum Values {
    Number { unit: Unit, default: u64 },
    Text { kind: &'static str, accepts: &'static str, default: &'static str, canonical: fn(&str) -> Result<String> },
}

/// An option of any type and scope, with its values as text.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct DeclaredOption {
    /// The name in the `config` commands.
    pub name: &'static str,
    /// What the option applies to.
    pub scope: OptionScope,
    /// When a change takes effect.
    pub takes: Takes,
    /// The first release with the option.
    pub since: &'static str,
    /// A description in one line.
    pub effect: &'static str,
    values: Values,
}

impl DeclaredOption {
    /// Every option, in the order of the table.
    pub fn all() -> impl Iterator<Item = Self> {
        let of_daemons = ConfigOption::ALL.iter().map(|option| {
            let OptionSpec { name, unit, default, takes, since, effect } = *option.spec();
            let values = Values::Number { unit, default };
            Self { name, scope: OptionScope::Daemon(*option), takes, since, effect, values }
        });
        of_daemons.chain(GLOBAL_OPTIONS.iter().copied())
    }

    /// Finds an option. As in Ceph, a dash or a space stands for an underscore.
    pub fn by_name(name: &str) -> Option<Self> {
        let name = name.replace(['-', ' '], "_");
        Self::all().find(|option| option.name == name)
    }

    /// The name of the value's type, such as `duration`.
    pub fn kind(&self) -> &'static str {
        match self.values {
            Values::Number { unit, .. } => unit.name(),
            Values::Text { kind, .. } => kind,
        }
    }

    /// The valid values, as the object of "expected …".
    pub fn expectation(&self) -> String {
        match self.values {
            Values::Number { unit, .. } => unit.expectation(),
            Values::Text { accepts, .. } => accepts.to_owned(),
        }
    }

    /// The default in canonical form. It is empty if the option has none.
    pub fn default_text(&self) -> String {
        match self.values {
            Values::Number { unit, default } => unit.text(default),
            Values::Text { default, .. } => default.to_owned(),
        }
    }

    /// The target under which a value for `target` is stored. An option with one value for all OSDs also accepts `osd`.
    pub fn stored_target(&self, target: ConfigTarget) -> ConfigTarget {
        let is_for_all_osds = matches!(self.scope, OptionScope::Cluster(_)) && self.name.starts_with("osd_");
        if is_for_all_osds && target.to_string() == "osd" { ConfigTarget::GLOBAL } else { target }
    }

    /// Checks that the option can be set for `target`.
    ///
    /// # Errors
    /// `Invalid` if the option has one value for the cluster and the target is not `global`.
    pub fn check_target(&self, target: &ConfigTarget) -> Result<()> {
        if matches!(self.scope, OptionScope::Daemon(_)) || *target == ConfigTarget::GLOBAL {
            return Ok(());
        }
        Err(Error::invalid(format!("invalid target `{target}` for {}: expected global", self.name)))
    }

    /// Validates a value and returns its canonical form.
    ///
    /// # Errors
    /// `Invalid`, with the expected values.
    pub fn canonical(&self, text: &str) -> Result<String> {
        match self.values {
            Values::Number { unit, .. } => Ok(unit.text(unit.parse(text).map_err(|error| error.context(self.name))?)),
            Values::Text { canonical, .. } => canonical(text),
        }
    }
}

const SECOND: u64 = 1000;
const MINUTE: u64 = 60 * SECOND;
const DAY: u64 = 24 * 60 * MINUTE;

/// How data passes between two parties, in Ceph's words; the second is more.
const TRAFFIC: Unit = Unit::Choice(&["crc", "secure"]);

const fn live(name: &'static str, unit: Unit, default: u64, effect: &'static str) -> OptionSpec {
    OptionSpec { name, unit, default, takes: Takes::AtOnce, since: "0.1", effect }
}

options! {
    /// Lines of a daemon's log.
    LogLevel = live(
        "log_level",
        Unit::Choice(&["error", "warn", "info", "debug", "trace"]),
        2,
        "Minimum level of the lines that a daemon logs",
    );
    /// The last net for silent OSDs. Other OSDs notice a death within `osd_heartbeat_grace`, long before.
    OsdReportTimeout = live(
        "mon_osd_report_timeout",
        Unit::Duration { min: SECOND, max: DAY },
        30 * SECOND,
        "Time without a beacon after which the monitors mark an OSD down",
    );
    /// Ceph's default, ten minutes: longer than a restart of the host, shorter than anybody wants to wait for copies.
    OsdDownOutInterval = live(
        "mon_osd_down_out_interval",
        Unit::Duration { min: 0, max: 365 * DAY },
        10 * MINUTE,
        "Time after which a down OSD is marked out and its data is re-replicated",
    );
    /// Four seconds, as long as a read lease: whoever is silent for longer could not serve anyhow
    /// (docs/internals/invariants.md#heartbeats).
    OsdHeartbeatGrace = live(
        "osd_heartbeat_grace",
        Unit::Duration { min: 4 * SECOND, max: 10 * MINUTE },
        4 * SECOND,
        "Time without a heartbeat after which an OSD reports its peer as failed",
    );
    /// Four: enough to use the devices of a small cluster, few enough to leave them to clients.
    OsdMaxBackfills = live(
        "osd_max_backfills",
        Unit::Count { min: 1, max: 256 },
        4,
        "Maximum number of PGs that recover or backfill at once on an OSD, as primary or target",
    );
    /// Eight: enough to hide the latency of one.
    OsdRecoveryMaxActive = live(
        "osd_recovery_max_active",
        Unit::Count { min: 1, max: 256 },
        8,
        "Maximum number of objects, or batches of small objects, that a PG recovers at once",
    );
    /// What people call slow begins beyond it, and disks with a usual load stay below.
    RecoveryClientP99 = live(
        "recovery.client_p99_ms",
        Unit::Count { min: 1, max: 600_000 },
        100,
        "Client p99 latency (ms) above which recovery, scrubs and snapshot trims are throttled",
    );
    /// A day: a disk of 8 TB at its speed, and long before a second one usually fails.
    RecoveryFinishWithin = live(
        "recovery.finish_within_h",
        Unit::Count { min: 1, max: 8760 },
        24,
        "Estimated recovery time (hours) above which recovery gets more device time despite client latency",
    );
    /// Two: one reporter alone may itself be the one that is cut off.
    OsdMinDownReporters = live(
        "mon_osd_min_down_reporters",
        Unit::Count { min: 1, max: 100 },
        2,
        "Number of OSDs that must report a peer before it is marked down",
    );
    /// A day, as Ceph has it: metadata is little, and a copy that went missing should not stay so for long.
    OsdScrubInterval = live(
        "osd_scrub_min_interval",
        Unit::Duration { min: MINUTE, max: 365 * DAY },
        DAY,
        "Interval within which a scrub compares the metadata of all replicas",
    );
    /// Fourteen days: rot that sits for longer may meet a second one, and reading a device once in that time costs it little.
    OsdDeepScrubInterval = live(
        "osd_deep_scrub_interval",
        Unit::Duration { min: MINUTE, max: 365 * DAY },
        14 * DAY,
        "Interval within which a deep scrub reads all stored data",
    );
    /// Two: one as primary and one for another primary.
    OsdMaxScrubs = live(
        "osd_max_scrubs",
        Unit::Count { min: 1, max: 64 },
        2,
        "Maximum number of PGs that scrub at once on an OSD, as primary or replica",
    );
    /// Five, as Ceph has it: more is not rot but a disaster, which a person should see first.
    OsdScrubAutoRepairErrors = live(
        "osd_scrub_auto_repair_num_errors",
        Unit::Count { min: 0, max: 1000 },
        5,
        "Maximum number of inconsistent objects that a scrub repairs automatically",
    );
    /// Reporters send theirs again while what they saw holds.
    OsdFailureReportLifetime = live(
        "mon_osd_failure_report_lifetime",
        Unit::Duration { min: SECOND, max: DAY },
        30 * SECOND,
        "Time for which a failure report remains valid",
    );
    /// Beyond a quarter of all OSDs it is more likely that the network is broken than that the devices are.
    OsdMinInRatio = live(
        "mon_osd_min_in_ratio",
        Unit::Share,
        750,
        "Minimum ratio of OSDs that stay in when down OSDs are marked out automatically",
    );
    /// Managers send a beacon every second or two.
    MgrBeaconGrace = live(
        "mon_mgr_beacon_grace",
        Unit::Duration { min: SECOND, max: DAY },
        10 * SECOND,
        "Time without a beacon after which the active manager is replaced",
    );
    /// An hour, as Ceph has it: rights that were taken away end within two of them, and clients ask twice in one.
    ServiceTicketTtl = live(
        "auth_service_ticket_ttl",
        Unit::Duration { min: SECOND, max: 30 * DAY },
        60 * MINUTE,
        "Ticket key rotation interval; a ticket expires after at most twice this time",
    );
    /// Not encrypted: most clusters have a network of their own, and encryption costs processors on both sides.
    ServiceMode = live(
        "ms_service_mode",
        TRAFFIC,
        0,
        "Connection mode between clients and OSDs: crc (checksums) or secure (encryption)",
    );
    /// Not encrypted: replication usually stays on a private network, and encryption costs CPU time for each replica.
    ClusterMode = live(
        "ms_cluster_mode",
        TRAFFIC,
        0,
        "Connection mode between OSDs: crc (checksums) or secure (encryption)",
    );
    /// Several report intervals.
    StatisticsStaleAfter = live(
        "mon_statistics_stale_after",
        Unit::Duration { min: SECOND, max: DAY },
        30 * SECOND,
        "Age after which statistics are shown as stale and PG states as unknown",
    );
    /// Three copies: one may be lost while another one is being made again.
    PoolDefaultSize = live(
        "osd_pool_default_size",
        Unit::Count { min: 1, max: limits::POOL_SIZE_MAX as u64 },
        3,
        "Number of replicas in a new pool",
    );
    /// Ceph's default.
    PoolDefaultPgNum = live(
        "osd_pool_default_pg_num",
        Unit::Count { min: 1, max: limits::POOL_PG_NUM_MAX as u64 },
        32,
        "Number of PGs in a new pool",
    );
    /// Ceph's default: each placement group costs memory and messages on each of its OSDs.
    PgsPerOsdMax = live(
        "mon_max_pg_per_osd",
        Unit::Count { min: 1, max: 100_000 },
        250,
        "Maximum number of PG replicas per OSD; limits new pools",
    );
    /// Ceph's default: enough to spread data evenly, and far enough from what is too many.
    PgsPerOsdWanted = live(
        "mon_target_pg_per_osd",
        Unit::Count { min: 1, max: 100_000 },
        100,
        "Number of PG replicas per OSD that the autoscaler aims for",
    );
    /// Ceph's default: so little moves at once that clients hardly notice it.
    TargetMaxMisplacedRatio = live(
        "target_max_misplaced_ratio",
        Unit::Share,
        50,
        "Maximum ratio of replicas that a pgp_num change leaves misplaced at a time",
    );
    /// Ten minutes: hosts come one after another, and an operator who wants something else sees it in time.
    FailureDomainWidensAfter = live(
        "mon_failure_domain_widens_after",
        Unit::Duration { min: 0, max: 365 * DAY },
        10 * MINUTE,
        "Time with enough hosts after which a pool's failure domain changes to host; 0 disables this",
    );
    /// On, unlike Ceph: removal asks for the name twice and for a confirmation in any case.
    PoolRemovalAllowed = live(
        "mon_allow_pool_delete",
        Unit::Switch,
        1,
        "Whether pools may be deleted",
    );
}

const fn global(name: &'static str, scope: OptionScope, values: Values, effect: &'static str) -> DeclaredOption {
    DeclaredOption { name, scope, takes: Takes::AtOnce, since: "0.1", effect, values }
}

const fn scrub_bound(name: &'static str, max: u64, effect: &'static str) -> DeclaredOption {
    let values = Values::Number { unit: Unit::Count { min: 0, max }, default: 0 };
    global(name, OptionScope::Cluster(Release::SIXTH), values, effect)
}

/// The options with one value for the whole cluster.
const GLOBAL_OPTIONS: &[DeclaredOption] = &[
    global(
        CLUSTER_NETWORK,
        OptionScope::Cluster(Release::SECOND),
        Values::Text {
            kind: "subnets",
            accepts: "subnets such as 10.1.0.0/16 or fd00::/64, separated by commas",
            default: "",
            canonical: |text| Ok(text.parse::<Subnets>()?.to_string()),
        },
        "Network for replication, recovery and heartbeats between OSDs",
    ),
    scrub_bound(scrub_window::HOURS[0], 23, "First hour (UTC) in which scheduled scrubs start"),
    scrub_bound(scrub_window::HOURS[1], 23, "Hour (UTC) from which no scheduled scrub starts; equal hours allow all"),
    scrub_bound(scrub_window::WEEKDAYS[0], 6, "First weekday on which scheduled scrubs start; Sunday is 0"),
    scrub_bound(scrub_window::WEEKDAYS[1], 6, "Weekday from which no scheduled scrub starts; equal days allow all"),
    // Off, because a stopped agent is then noticed later. A new `ika server` turns it on.
    global(
        IDLE_DISK_SLEEP,
        OptionScope::Cluster(Release::SIXTH),
        Values::Number { unit: Unit::Switch, default: 0 },
        "Whether a sole gateway and a sole host agent stop their periodic writes while idle",
    ),
    global(
        "s3_index_leaf_keys",
        OptionScope::Gateways,
        Values::Number { unit: Unit::Count { min: 2, max: 100_000 }, default: 32_000 },
        "Entries at which a leaf of a new bucket's index splits",
    ),
    global(
        "s3_inline_object_bytes",
        OptionScope::Gateways,
        Values::Number { unit: Unit::Bytes { min: 0, max: 16 << 10 }, default: 4 << 10 },
        "Size up to which a new object is stored in its bucket's index",
    ),
    global(
        "s3_inline_pool_bytes",
        OptionScope::Gateways,
        Values::Text {
            kind: "size",
            accepts: "a size such as 1Gi, or auto",
            default: "auto",
            canonical: |text| match text {
                "auto" => Ok(text.to_owned()),
                _ => Ok(Unit::Bytes { min: 0, max: u64::MAX }.text(parse_size(text)?)),
            },
        },
        "Size of the index pool from which it takes no new object above 256 bytes; with 0, it takes none",
    ),
    global(
        "s3_lifecycle_day",
        OptionScope::Gateways,
        Values::Number { unit: Unit::Duration { min: SECOND, max: DAY }, default: DAY },
        "Length of a day in lifecycle rules, for tests",
    ),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_is_small_its_names_are_unique_and_its_defaults_are_in_range() {
        assert!(DeclaredOption::all().count() <= 60, "at most 60 options");
        for option in DeclaredOption::all() {
            let (name, default) = (option.name, option.default_text());
            assert_eq!(DeclaredOption::all().filter(|other| other.name == name).count(), 1, "{name}");
            assert!(default.is_empty() || option.canonical(&default).unwrap() == default, "{name}");
            assert!(!option.effect.ends_with('.') && option.effect.len() < 100, "{name}");
        }
        for option in ConfigOption::ALL {
            let spec = option.spec();
            assert_eq!(ConfigOption::by_name(spec.name), Some(*option), "{}", spec.name);
            let text = spec.unit.text(spec.default);
            assert_eq!(spec.unit.parse(&text).unwrap(), spec.default, "{}", spec.name);
        }
    }

    #[test]
    fn text_options_are_validated_and_global() {
        for (name, given, canonical) in
            [("cluster-network", "10.1.2.3/16", "10.1.0.0/16"), ("s3 inline pool bytes", "1024M", "1Gi")]
        {
            let option = DeclaredOption::by_name(name).unwrap();
            assert_eq!(option.canonical(given).unwrap(), canonical);
            assert!(option.canonical("many").is_err());
            assert!(option.check_target(&ConfigTarget::GLOBAL).is_ok());
            assert!(option.check_target(&"osd".parse().unwrap()).is_err());
        }
    }
}
