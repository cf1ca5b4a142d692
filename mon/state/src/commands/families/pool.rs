//! Commands about pools.

use types::limits;

use crate::commands::{
    autoscale, pool, pool_activity, pool_snapshots, snapshot_times,
    table::{
        ArgumentKind::{self, Choice, Integer, Pool, Text},
        CONFIRM, CONFIRM_TWICE, CommandSpec, FORCE, TEXT, change, may, need, placement, query, read, write,
    },
};

const POOL_NAME: ArgumentKind = Text { bytes_max: limits::POOL_NAME_BYTES_MAX };
const SNAPSHOT: ArgumentKind = Integer { min: 1, max: types::SnapshotId::HEAD.0 - 1 };
const SNAPSHOT_NAME: ArgumentKind = Text { bytes_max: limits::SNAPSHOT_NAME_BYTES_MAX };
/// Ceph's `MAX_POOL_APPLICATION_LENGTH`.
const APPLICATION_TEXT: ArgumentKind = Text { bytes_max: 128 };

pub(super) const COMMANDS: &[CommandSpec] = &[
    placement(
        "osd pool create",
        &[
            need("pool", POOL_NAME),
            may("pg_num", Integer { min: 1, max: limits::POOL_PG_NUM_MAX as u64 }),
            may("pgp_num", Integer { min: 1, max: limits::POOL_PG_NUM_MAX as u64 }),
            may("pool_type", Choice(&["replicated", "erasure"])),
            may("erasure_code_profile", TEXT),
            may("rule", TEXT),
            may("expected_num_objects", Integer { min: 0, max: u64::MAX }),
            may("size", Integer { min: 1, max: limits::POOL_SIZE_MAX as u64 }),
            may("autoscale_mode", Choice(&["off", "warn", "on"])),
        ],
        write("osd"),
        "Create a pool",
        pool::create,
    )
    .creates(),
    query("osd pool ls", &[may("detail", Choice(&["detail"]))], read("osd"), "List the pools", pool::ls),
    query(
        "osd pool stats",
        &[may("pool_name", Pool)],
        read("osd"),
        "Show the statistics of one pool, or of all pools",
        pool_activity::pool_stats,
    ),
    change(
        "osd pool rm",
        &[need("pool", Pool), may("pool2", Pool), CONFIRM_TWICE, FORCE],
        write("osd"),
        "Remove a pool and all its data",
        pool::rm,
    ),
    change(
        "osd pool delete",
        &[need("pool", Pool), may("pool2", Pool), CONFIRM_TWICE, FORCE],
        write("osd"),
        "Remove a pool and all its data (alias of `osd pool rm`)",
        pool::rm,
    ),
    change(
        "osd pool rename",
        &[need("srcpool", Pool), need("destpool", POOL_NAME), FORCE],
        write("osd"),
        "Rename a pool",
        pool::rename,
    ),
    query(
        "osd pool get",
        &[need("pool", Pool), need("var", TEXT)],
        read("osd"),
        "Show one setting of a pool, or `all`",
        pool::get,
    ),
    placement(
        "osd pool set",
        &[need("pool", Pool), need("var", TEXT), need("val", TEXT)],
        write("osd"),
        "Change a setting of a pool",
        pool::set,
    ),
    change(
        "osd pool set-quota",
        &[need("pool", Pool), need("field", Choice(&["max_objects", "max_bytes"])), need("val", TEXT)],
        write("osd"),
        "Set the quota of a pool in objects, or in bytes such as 10G; 0 removes the quota",
        pool::set_quota,
    ),
    query(
        "osd pool autoscale-status",
        &[],
        read("osd"),
        "Show the current and the recommended number of PGs of each pool",
        autoscale::status,
    ),
    query("osd pool get-quota", &[need("pool", Pool)], read("osd"), "Show the quotas of a pool", pool::get_quota),
    query(
        "osd pool in-use",
        &[need("pool", Pool)],
        read("osd"),
        "Show whether a file system, S3 or an open image uses a pool",
        crate::commands::pool_users::show_use,
    ),
    change(
        "osd pool mksnap",
        &[need("pool", Pool), need("snap", SNAPSHOT_NAME), FORCE],
        write("osd"),
        "Create a named snapshot of a pool",
        pool_snapshots::make_named,
    ),
    query(
        "osd pool lssnap",
        &[need("pool", Pool)],
        read("osd"),
        "List the named snapshots of a pool",
        snapshot_times::list,
    ),
    change(
        "osd pool rmsnap",
        &[need("pool", Pool), need("snap", SNAPSHOT_NAME)],
        write("osd"),
        "Remove a named snapshot of a pool; its space is reclaimed in the background",
        pool_snapshots::remove_named,
    ),
    change(
        "osd pool self-managed-snap create",
        &[need("pool", Pool)],
        write("osd"),
        "Allocate the ID of a new self-managed snapshot",
        pool_snapshots::make_numbered,
    )
    .creates(),
    change(
        "osd pool self-managed-snap rm",
        &[need("pool", Pool), need("snapid", SNAPSHOT)],
        write("osd"),
        "Remove a self-managed snapshot; its space is reclaimed in the background",
        pool_snapshots::remove_numbered,
    ),
    query(
        "osd pool self-managed-snap pending",
        &[],
        read("osd"),
        "List the self-managed snapshots that a manager removes once no image has them",
        pool_snapshots::owners::list_pending,
    ),
    change(
        "osd pool application enable",
        &[need("pool", Pool), need("app", TEXT), CONFIRM],
        write("osd"),
        "Enable an application on a pool",
        pool::application_enable,
    ),
    change(
        "osd pool application disable",
        &[need("pool", Pool), need("app", TEXT), CONFIRM],
        write("osd"),
        "Disable an application on a pool",
        pool::application_disable,
    ),
    change(
        "osd pool application set",
        &[need("pool", Pool), need("app", TEXT), need("key", APPLICATION_TEXT), need("value", APPLICATION_TEXT)],
        write("osd"),
        "Set an application metadata key on a pool",
        pool::application_set,
    ),
    change(
        "osd pool application rm",
        &[need("pool", Pool), need("app", TEXT), need("key", APPLICATION_TEXT)],
        write("osd"),
        "Remove an application metadata key from a pool",
        pool::application_rm,
    ),
    query(
        "osd pool application get",
        &[may("pool", Pool), may("app", TEXT), may("key", APPLICATION_TEXT)],
        read("osd"),
        "Show the applications of pools and their metadata",
        pool::application_get,
    ),
];
