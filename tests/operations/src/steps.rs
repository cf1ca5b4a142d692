//! The names of all steps, in one list that the compiler holds complete.

use client::SubOp;

macro_rules! steps {
    ($($step:ident: $word:literal),* $(,)?) => {
        /// Every step that an operation may have, with its word in docs/reference/operations.md; none where it is for
        /// no client.
        pub const STEPS: &[(&str, &str)] = &[$((stringify!($step), $word)),*];

        /// The name of a step. A step that is missing here does not compile: add it, a case for it, and its row.
        pub fn step_name(step: &SubOp) -> &'static str {
            match step {
                $(SubOp::$step { .. } => stringify!($step),)*
            }
        }
    };
}

steps!(
    Read: "read",
    Stat: "stat",
    GetXattr: "get_xattr",
    GetXattrs: "get_xattrs",
    OmapGet: "omap_get",
    OmapGetKeys: "omap_get_keys",
    OmapGetHeader: "omap_get_header",
    OmapGetRange: "omap_get_range",
    OmapGetNames: "omap_get_names",
    SparseRead: "sparse_read",
    MapExtents: "map_extents",
    Checksum: "checksum",
    Call: "call",
    AssertExists: "assert_exists",
    AssertVersion: "assert_version",
    CompareExtent: "compare_extent",
    CompareXattr: "compare_xattr",
    CompareXattrNumber: "compare_xattr_number",
    CompareOmap: "compare_omap",
    Create: "create",
    Write: "write_at",
    WriteSame: "write_same",
    WriteFull: "write_full",
    Append: "append",
    Zero: "zero",
    Truncate: "truncate",
    Remove: "remove",
    SetXattr: "set_xattr",
    RemoveXattr: "remove_xattr",
    ClearXattrs: "clear_xattrs",
    SetAllocationHint: "set_allocation_hint",
    OmapSet: "omap_set",
    OmapRemoveKeys: "omap_remove",
    OmapRemoveRange: "omap_remove_range",
    OmapClear: "omap_clear",
    OmapSetHeader: "set_omap_header",
    Watch: "watch",
    Unwatch: "unwatch",
    WatchPing: "watch_ping",
    ListWatchers: "list_watchers",
    Notify: "notify",
    NotifyAcknowledge: "notify_acknowledge",
    Rollback: "rollback",
    CopyFrom: "copy_from",
    ListSnapshots: "list_snapshots",
    // Sent by placement groups to themselves.
    TrimClone: "",
    ListObjects: "list_objects",
    ScrubPg: "scrub",
    ListInconsistent: "list_inconsistent",
    QueryPg: "query",
    MarkUnfoundLost: "mark_unfound_lost",
    OrderRecovery: "order_recovery",
);
