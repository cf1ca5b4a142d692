//! The table of all kinds, and the keys that follow from it.
//!
//! A key has the kind of the first row that matches it. In a pattern, `*` stands for one segment, and a final `**` for
//! any number of segments.

use std::{fmt::Display, ops::Deref};

use Access::{DiskKey, Gateways, Guarded, Hidden, Instruction, Open, Reserved, Restore, RoleKey, Secret};
use types::config_keys;

/// What a key must have, beyond the capability for the `config-key` command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    /// Nothing.
    Open,
    /// Nothing, but a host's own key may only read the record.
    Instruction,
    /// An `Instruction` that grants access to secrets, so a change needs `x`.
    Guarded,
    /// The permission `x`.
    Secret,
    /// A `Secret` that a host may store for its own OSDs.
    DiskKey,
    /// A `Secret` that a host may read while it may run this role.
    RoleKey(&'static str),
    /// A `Secret`, but not for S3 gateways. Their keys that were made by hand have never needed `x`.
    Gateways,
    /// A `Secret` that managers may read, to hold back alerts. The problems of a restore name users' objects.
    Restore,
    /// Only the monitors change the record. The text is the command to use instead.
    Reserved(&'static str),
    /// Only the monitors read or change the record.
    Hidden,
}

/// A kind of record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Kind {
    /// The keys of this kind.
    pub pattern: &'static str,
    /// Who may read and change them.
    pub access: Access,
    /// Whether the audit log names each write. Frequent writes would push out the other entries.
    pub is_audited: bool,
    /// Whether a backup of the source `all` has the records, for a cluster on other hosts and disks.
    pub is_backed_up: bool,
}

const AUDITED: bool = true;
const UNAUDITED: bool = false;
const BACKED_UP: bool = true;
const NO_BACKUP: bool = false;

macro_rules! kinds {
    ($($name:ident = $pattern:expr, $access:expr, $is_audited:expr, $is_backed_up:expr;)*) => {
        $(#[doc = concat!("`", stringify!($pattern), "`")]
        pub const $name: Kind =
            Kind { pattern: $pattern, access: $access, is_audited: $is_audited, is_backed_up: $is_backed_up };)*
        /// The kinds in the order in which they are matched.
        pub const ALL: &[Kind] = &[$($name),*];
    };
}

kinds! {
    HOST_STATUS = "host/*/status", Open, UNAUDITED, NO_BACKUP;
    HOST_REQUEST = "host/*/request", Open, AUDITED, NO_BACKUP;
    HOST_ASSIGNMENT = "host/*/assignment", Instruction, AUDITED, NO_BACKUP;
    ALLOWED_ROLES = "host/*/allowed-roles", Guarded, AUDITED, NO_BACKUP;
    DISK_REQUEST = "host/*/disk-request", Instruction, AUDITED, NO_BACKUP;
    DISK_OPERATIONS = "host/*/disk-operations", Open, AUDITED, NO_BACKUP;
    DISK_KEYS = "host/*/dm-crypt/**", DiskKey, AUDITED, NO_BACKUP;
    NBD_KEY = "host/*/nbd-key/**", RoleKey("nbd"), AUDITED, NO_BACKUP;
    NFS_KEY = "host/*/nfs-key/**", RoleKey("nfs"), AUDITED, NO_BACKUP;
    FLOATING_ADDRESS = "hosts/floating-address", Open, AUDITED, NO_BACKUP;
    HOST_ENTRY = "hosts/entry/*", Guarded, AUDITED, NO_BACKUP;
    CLUSTER_FILE = "hosts/cluster-file", Guarded, AUDITED, NO_BACKUP;
    MANAGED_CLUSTER = "host-planner/cluster", Open, AUDITED, NO_BACKUP;
    HOSTS_SUMMARY = "host-planner/summary", Open, AUDITED, NO_BACKUP;
    DISRUPTION_CLAIM = "host-planner/claim/**", Open, AUDITED, NO_BACKUP;
    UPGRADE_PAUSED = "host-planner/upgrade_paused", Open, AUDITED, NO_BACKUP;
    REDUCED_POOL_SIZE = "host-planner/reduced_pool_size", Open, AUDITED, NO_BACKUP;
    ROOT_USER = "server/root_user", Secret, AUDITED, BACKED_UP;
    OTHER_SERVER = "server/**", Open, AUDITED, BACKED_UP;
    DASHBOARD_URL = config_keys::DASHBOARD_URL, Open, AUDITED, NO_BACKUP;
    DASHBOARD_PASSWORD = "mgr/dashboard/password/**", Secret, AUDITED, BACKED_UP;
    DASHBOARD_ROLE = "mgr/dashboard/role/**", Secret, AUDITED, BACKED_UP;
    DASHBOARD_OIDC = "mgr/dashboard/oidc", Secret, AUDITED, BACKED_UP;
    SIGN_OUTS = "mgr/dashboard/signed_out/*", Secret, UNAUDITED, NO_BACKUP;
    OTHER_DASHBOARD = "mgr/dashboard/**", Secret, AUDITED, NO_BACKUP;
    ALERT_DESTINATION = "mgr/alerts/destination/**", Secret, AUDITED, BACKED_UP;
    ALERT_DELIVERY = "mgr/alerts/delivery/*", Open, AUDITED, NO_BACKUP;
    ALERT_TEST = "mgr/alerts/test/*", Open, AUDITED, NO_BACKUP;
    BALANCER = "mgr/balancer/**", Open, AUDITED, BACKED_UP;
    USAGE_HISTORY = "mgr/history", Open, UNAUDITED, NO_BACKUP;
    REMOTE = "remote/**", Secret, AUDITED, BACKED_UP;
    JOB_DEADLINES = "jobs/deadlines", Open, AUDITED, NO_BACKUP;
    JOB_APPROVALS = "jobs/approved/**", Guarded, AUDITED, NO_BACKUP;
    JOBS_ADOPTED = "jobs/adopted/**", Guarded, AUDITED, NO_BACKUP;
    BACKUP_STATUS = "backup/status", Open, AUDITED, NO_BACKUP;
    BACKUP_MISSING = "backup/missing", Open, AUDITED, NO_BACKUP;
    BACKUP_DAMAGED = "backup/damaged/*", Open, AUDITED, NO_BACKUP;
    BACKUP_BASE = "backup/base/**", Open, AUDITED, NO_BACKUP;
    RESTORE = "backup/restore", Restore, AUDITED, NO_BACKUP;
    MIRROR_CLIENT = "backup/mirror-client/**", Open, AUDITED, NO_BACKUP;
    LOST_OBJECTS = "lost-objects/**", Open, AUDITED, NO_BACKUP;
    SHARED_DEVICE = "osd/shared-device/v1/*", Open, AUDITED, NO_BACKUP;
    S3_MASTER_KEY = "s3/master-key/*", Gateways, AUDITED, NO_BACKUP;
    S3_ROOT_SECRET = "s3/root-secret", Gateways, AUDITED, NO_BACKUP;
    S3_REMOTE = "s3/remote/**", Gateways, AUDITED, NO_BACKUP;
    S3_REPLICATION = "s3/replication-problems", Gateways, AUDITED, NO_BACKUP;
    S3_VAULT_TOKEN = "s3/vault-token/**", Gateways, AUDITED, NO_BACKUP;
    S3_INLINE_LIMIT = config_keys::S3_INLINE_LIMIT, Gateways, AUDITED, NO_BACKUP;
    S3_MISSING_DATA = config_keys::S3_MISSING_DATA, Gateways, AUDITED, NO_BACKUP;
    OTHER_S3 = "s3/**", Gateways, AUDITED, NO_BACKUP;
    AUTH = "auth/*/**", Hidden, AUDITED, NO_BACKUP;
    CONFIG_HISTORY = "config-history/*/**", Reserved("config log"), AUDITED, NO_BACKUP;
    CRASH = "crash/*/**", Reserved("crash ls"), AUDITED, NO_BACKUP;
    SHRUNKEN_OSDS = "health/shrunken-osds", Reserved("health detail"), AUDITED, NO_BACKUP;
    HEALTH = "health/*/**", Reserved("health detail"), AUDITED, NO_BACKUP;
    PROTECTION_GOAL = "monitors/protection", Reserved("protection set"), AUDITED, NO_BACKUP;
    NFS_EXPORTS = "monitors/nfs/*/**", Reserved("nfs export ls"), AUDITED, NO_BACKUP;
    MONITORS = "monitors/*/**", Reserved("mon dump"), AUDITED, NO_BACKUP;
    OTHER = "**", Open, AUDITED, NO_BACKUP;
}

/// Whether a key has the form of a pattern.
pub fn matches(pattern: &str, key: &str) -> bool {
    // Most patterns differ from the key in their first bytes, which spares splitting both.
    if pattern.bytes().take_while(|byte| *byte != b'*').zip(key.bytes()).any(|(wanted, own)| wanted != own) {
        return false;
    }
    let mut segments = key.split('/');
    let is_next = |wanted: &str| wanted == "**" || segments.next().is_some_and(|own| wanted == "*" || wanted == own);
    pattern.split('/').all(is_next) && (pattern.ends_with("**") || segments.next().is_none())
}

/// The kind that decides about a key.
pub fn kind_of(key: &str) -> Kind {
    *ALL.iter().find(|kind| matches(kind.pattern, key)).unwrap_or(&OTHER)
}

/// The key of one record. A [`Kind`] with a single record converts into its key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Key(String);

impl Kind {
    /// The pattern up to its first wildcard.
    pub const fn prefix(self) -> &'static str {
        let mut length = 0;
        while length < self.pattern.len() && self.pattern.as_bytes()[length] != b'*' {
            length += 1;
        }
        self.pattern.split_at(length).0
    }

    fn suffix(self) -> &'static str {
        self.pattern[self.prefix().len()..].trim_start_matches('*').trim_end_matches("/**")
    }

    /// The key with `name` in place of the first wildcard.
    pub fn of(self, name: impl Display) -> Key {
        Key(format!("{}{name}{}", self.prefix(), self.suffix()))
    }

    /// The inverse of [`Self::of`].
    pub fn name_in(self, key: &str) -> Option<&str> {
        key.strip_prefix(self.prefix())?.strip_suffix(self.suffix()).filter(|_| matches(self.pattern, key))
    }
}

impl Key {
    /// The key with one more segment.
    pub fn join(&self, name: impl Display) -> Self {
        Self(format!("{}/{name}", self.0))
    }
}

impl From<Kind> for Key {
    fn from(kind: Kind) -> Self {
        Self(kind.pattern.trim_end_matches("/**").to_owned())
    }
}

impl Deref for Key {
    type Target = str;

    fn deref(&self) -> &str {
        &self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_row_hides_a_later_one() {
        for kind in ALL {
            assert_eq!(kind_of(&kind.pattern.replace('*', "x")), *kind);
        }
    }

    #[test]
    fn wildcards_stand_for_whole_segments() {
        let kinds = [("remote", REMOTE), ("remote/a/b", REMOTE), ("auth/", AUTH), ("s3", OTHER_S3)];
        assert!(kinds.into_iter().all(|(key, kind)| kind_of(key) == kind));
        for key in ["remotes/a", "auth", "host/a/b/status", "host/a/status/b", "host/status", ""] {
            assert_eq!(kind_of(key), OTHER, "{key}");
        }
    }

    #[test]
    fn a_name_takes_the_place_of_the_first_wildcard() {
        for (kind, key) in [(HOST_STATUS, "host/a/status"), (NBD_KEY, "host/a/nbd-key"), (REMOTE, "remote/a")] {
            assert_eq!((&*kind.of("a"), kind.name_in(key)), (key, Some("a")));
        }
        assert_eq!(HOST_STATUS.name_in("host/a/b/status"), None);
        assert_eq!(&*DISK_KEYS.of("a").join(7), "host/a/dm-crypt/7");
        assert_eq!(&*Key::from(DASHBOARD_PASSWORD), "mgr/dashboard/password");
    }

    #[test]
    fn the_backed_up_kinds_are_fixed() {
        let saved: Vec<_> = ALL.iter().filter(|kind| kind.is_backed_up).map(|kind| kind.prefix()).collect();
        let expected = "server/root_user server/ mgr/dashboard/password/ mgr/dashboard/role/ mgr/dashboard/oidc \
                        mgr/alerts/destination/ mgr/balancer/ remote/";
        assert_eq!(saved.join(" "), expected);
    }
}
