//! The contents of `librbd.h`.

use crate::header::Header;

pub(crate) const HEADER: Header = Header {
    path: "rbd/librbd.h",
    sections: &[
        ("Pools and namespaces", super::pools::FUNCTIONS),
        ("Options and features", super::options::FUNCTIONS),
        ("Images", super::images::FUNCTIONS),
        ("The trash", super::trash::FUNCTIONS),
        ("Opening and closing", super::open::FUNCTIONS),
        ("Properties", super::properties::FUNCTIONS),
        ("Blocking I/O", super::io::FUNCTIONS),
        ("Asynchronous I/O", super::aio::FUNCTIONS),
        ("Snapshots", super::snapshots::FUNCTIONS),
        ("Parents and clones", super::relatives::FUNCTIONS),
        ("Copies", super::copies::FUNCTIONS),
        ("Locks and watchers", super::locks::FUNCTIONS),
        ("Metadata", super::metadata::FUNCTIONS),
    ],
    types: &[
        ("Rbd", "rbd_image_t"),
        ("RbdAio", "rbd_completion_t"),
        ("Options", "rbd_image_options_t"),
        ("PoolStats", "rbd_pool_stats_t"),
        ("RbdCallback", "rbd_callback_t"),
        ("ProgressCallback", "librbd_progress_fn_t"),
        ("UpdateCallback", "rbd_update_callback_t"),
        ("ReadCallback", "rbd_read_callback_t"),
        ("DiffCallback", "rbd_diff_callback_t"),
        ("LockMode", "rbd_lock_mode_t"),
        ("SnapshotNamespace", "rbd_snap_namespace_type_t"),
        ("ImageStat", "rbd_image_info_t"),
        ("ListedImage", "rbd_image_spec_t"),
        ("LinkedImage", "rbd_linked_image_spec_t"),
        ("ListedSnapshot", "rbd_snap_info_t"),
        ("SnapshotSpec", "rbd_snap_spec_t"),
        ("Child", "rbd_child_info_t"),
        ("TrashInfo", "rbd_trash_image_info_t"),
        ("GroupInfo", "rbd_group_info_t"),
        ("ImageWatcher", "rbd_image_watcher_t"),
    ],
};
