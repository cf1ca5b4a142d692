//! The names, types and defaults of the options.
//!
//! An `rbd_*` option that could change a result is accepted only with the value that ika follows, such as format 2
//! without striping, or `move_to_trash_on_remove = false`. In a file, an unsupported one is skipped with a warning.

use std::time::Duration;

use crate::{Error, ErrorCode, Result};
use types::Uuid;

const TIMEOUT_MAX: Duration = Duration::from_secs(365 * 86_400);
const THREADS_MAX: u64 = 24;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Text,
    Features,
    Switch,
    Size,
    Threads,
    Timeout,
    Uuid,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Definition {
    pub kind: Kind,
    pub default: Option<&'static str>,
}

const OPTIONS: &[(&str, Kind, &str)] = &[
    ("fsid", Kind::Uuid, ""),
    ("mon_host", Kind::Text, ""),
    ("mon_host_override", Kind::Text, ""),
    ("key", Kind::Text, ""),
    ("keyfile", Kind::Text, ""),
    (
        "keyring",
        Kind::Text,
        "/etc/ceph/$cluster.$name.keyring,/etc/ceph/$cluster.keyring,/etc/ceph/keyring,/etc/ceph/keyring.bin",
    ),
    ("client_mount_timeout", Kind::Timeout, "300"),
    ("client_fs", Kind::Text, ""),
    ("client_mountpoint", Kind::Text, "/"),
    ("client_permissions", Kind::Switch, "true"),
    ("client_notify_timeout", Kind::Timeout, "10"),
    ("rados_mon_op_timeout", Kind::Timeout, "0"),
    ("rados_osd_op_timeout", Kind::Timeout, "0"),
    ("objecter_inflight_ops", Kind::Size, "1024"),
    ("objecter_inflight_op_bytes", Kind::Size, "104857600"),
    ("ms_async_op_threads", Kind::Threads, "2"),
    ("ms_client_mode", Kind::Text, "crc secure"),
    ("err_to_stderr", Kind::Switch, "true"),
    ("rbd_cache", Kind::Switch, "false"),
    ("rbd_default_data_pool", Kind::Text, ""),
    ("rbd_default_features", Kind::Features, "61"),
    ("rbd_default_format", Kind::Size, "2"),
    ("rbd_default_order", Kind::Size, "22"),
    ("rbd_default_stripe_count", Kind::Size, "0"),
    ("rbd_default_stripe_unit", Kind::Size, "0"),
    // These have no effect. They are listed for their type, or because no family covers them.
    ("admin_socket", Kind::Text, ""),
    ("config_file", Kind::Switch, "true"),
    ("crush_location", Kind::Text, ""),
    ("fuse_default_permissions", Kind::Switch, "false"),
    // Samba fails to connect unless it can read this one.
    ("log_file", Kind::Text, ""),
    ("log_flush_on_exit", Kind::Switch, "false"),
    ("log_to_stderr", Kind::Switch, "false"),
    ("mon_config", Kind::Switch, "true"),
    ("public_network", Kind::Text, ""),
    ("rbd_skip_partial_discard", Kind::Switch, "false"),
    ("run_dir", Kind::Text, "/var/run/ceph"),
];

/// Prefixes of the options that tune Ceph's client. They are stored and have no effect.
const CLIENT_FAMILIES: [&str; 9] =
    ["auth_", "cephx_", "client_", "debug_", "log_", "ms_", "objecter_", "rados_", "rbd_"];

/// Prefixes of the daemons' options. They are stored too, but `--osd-…` on a command line belongs to the program.
const DAEMON_FAMILIES: [&str; 5] = ["mds_", "mgr_", "mon_", "osd_", "rgw_"];

/// What follows `rbd_` at the start of the options that only tune Ceph's librbd.
const IMAGE_TUNING: &[&str] = &[
    "atime_",
    "balance_",
    "blkin_",
    "cache",
    "clone_copy_on_read",
    "compression_hint",
    "concurrent_management_ops",
    "default_clone_format",
    "default_map_options",
    "disable_zero_copy_writes",
    "discard_",
    "enable_alloc_hint",
    "io_scheduler",
    "journal_",
    "localize_",
    "mirror",
    "mtime_",
    "non_blocking_aio",
    "op_thread",
    "parent_cache_",
    "persistent_cache_",
    "plugins",
    "qos_schedule_tick_min",
    "read_from_replica_policy",
    "readahead_",
    "request_timed_out_seconds",
    "skip_partial_discard",
    "sparse_read_",
    "tracing",
    "validate_",
];

/// Switches of Ceph's librbd that have one possible value here.
const IMAGE_CONSTANTS: &[(&str, &str)] = &[
    ("rbd_auto_exclusive_lock_until_manual_request", "true"),
    ("rbd_blacklist_on_break_lock", "true"),
    ("rbd_blocklist_on_break_lock", "true"),
    ("rbd_move_parent_to_trash_on_remove", "false"),
    ("rbd_move_to_trash_on_remove", "false"),
];

/// Fails with the code `Unsupported` if ignoring this option of librbd could change a result.
pub fn check_ignorable_image_option(name: &str, value: &str) -> Result<()> {
    let is_tuning =
        name.strip_prefix("rbd_").is_some_and(|rest| IMAGE_TUNING.iter().any(|start| rest.starts_with(start)));
    if is_tuning || Kind::Switch.check(value).is_ok_and(|value| IMAGE_CONSTANTS.contains(&(name, &value))) {
        return Ok(());
    }
    Err(Error::coded(ErrorCode::Unsupported, format!("the option `{name} = {value}` is not supported")))
}

/// Refuses an option of librbd that is neither applied nor ignorable.
pub(super) fn check_honoured(name: &str, value: &str) -> Result<()> {
    let limit =
        name.strip_prefix("rbd_qos_").and_then(|rest| rest.strip_suffix("_limit").or(rest.strip_suffix("_burst")));
    match limit {
        Some("bps" | "read_bps" | "write_bps") => types::parse_size(value).map(drop),
        Some("iops" | "read_iops" | "write_iops") if value.parse::<u64>().is_ok() => Ok(()),
        _ if !name.starts_with("rbd_") || OPTIONS.iter().any(|(known, ..)| *known == name) => Ok(()),
        _ => check_ignorable_image_option(name, value),
    }
}

/// Spaces, dashes and underscores are interchangeable in names.
pub(super) fn normalize(name: &str) -> String {
    name.split_whitespace().collect::<Vec<_>>().join("_").replace('-', "_")
}

pub(super) fn find(name: &str) -> Result<Definition> {
    find_for_client(name).or_else(|| in_family(name, &DAEMON_FAMILIES)).ok_or_else(|| unknown(name))
}

pub(super) fn find_for_client(name: &str) -> Option<Definition> {
    let listed = OPTIONS.iter().find(|(known, ..)| *known == name);
    listed
        .map(|&(_, kind, default)| Definition { kind, default: Some(default) })
        .or_else(|| in_family(name, &CLIENT_FAMILIES))
}

fn in_family(name: &str, families: &[&str]) -> Option<Definition> {
    families.iter().any(|family| name.starts_with(family)).then_some(Definition { kind: Kind::Text, default: None })
}

pub(super) fn unknown(name: &str) -> Error {
    Error::not_found(format!("unknown option `{name}`"))
}

pub(super) fn parse_timeout(text: &str) -> Result<Duration> {
    // C++ and Python programs print small numbers of seconds with an exponent.
    let seconds = text.parse().ok().and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
    Ok(seconds.map_or_else(|| types::parse_duration(text), Ok)?.min(TIMEOUT_MAX))
}

impl Kind {
    /// Validates a value, and returns the form in which it is stored.
    pub fn check(self, value: &str) -> Result<String> {
        let invalid = |expected: &str| Error::invalid(format!("invalid value `{value}`: expected {expected}"));
        match self {
            Self::Text => Ok(value.to_owned()),
            Self::Switch => match value.to_ascii_lowercase().as_str() {
                "true" | "yes" | "on" | "1" => Ok("true".to_owned()),
                "false" | "no" | "off" | "0" => Ok("false".to_owned()),
                _ => Err(invalid("true or false")),
            },
            Self::Features => super::parse_features(value).map(|flags| flags.to_string()),
            Self::Size => types::parse_size(value).map(|size| size.to_string()),
            Self::Threads => match value.parse() {
                Ok(1..=THREADS_MAX) => Ok(value.to_owned()),
                _ => Err(invalid(&format!("a number from 1 to {THREADS_MAX}"))),
            },
            Self::Timeout => parse_timeout(value).map(|_| value.to_owned()),
            Self::Uuid if value.is_empty() => Ok(String::new()),
            Self::Uuid => value.to_ascii_lowercase().parse::<Uuid>().map(|id| id.to_string()),
        }
    }
}
