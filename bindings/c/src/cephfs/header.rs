//! The contents of `libcephfs.h`.

use crate::header::Header;

pub(crate) const HEADER: Header = Header {
    path: "cephfs/libcephfs.h",
    sections: &[
        ("Mounts and configuration", super::mount::FUNCTIONS),
        ("Names and snapshots", super::names::FUNCTIONS),
        ("Directories", super::directories::FUNCTIONS),
        ("Files", super::files::FUNCTIONS),
        ("Attributes", super::attributes::FUNCTIONS),
        ("Extended attributes", super::xattrs::FUNCTIONS),
        ("Layouts and pools", super::layout::FUNCTIONS),
        ("The inode interface", super::low_level::FUNCTIONS),
        ("Unsupported features", super::unsupported::FUNCTIONS),
    ],
    types: &[
        ("CephMount", "struct ceph_mount_info *"),
        ("DirHandle", "struct ceph_dir_result *"),
        ("UserPerm", "UserPerm *"),
        ("InodeHandle", "Inode *"),
        ("Fh", "Fh *"),
        ("Vino", "vinodeno_t"),
        ("InodeNumber", "inodeno_t"),
        ("Statx", "struct ceph_statx"),
        ("FsSnapInfo", "struct snap_info"),
        ("SnapMetadata", "const struct snap_metadata *"),
        ("ClientCallbacks", "struct ceph_client_callback_args"),
        ("DelegationCallback", "ceph_deleg_cb_t"),
        ("DirentPointer", "struct dirent *"),
        ("dirent", "struct dirent"),
        ("flock", "struct flock"),
        ("statvfs", "struct statvfs"),
        ("utimbuf", "struct utimbuf"),
    ],
};
