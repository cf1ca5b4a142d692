//! Commands about file systems, subvolumes, metadata servers and NFS exports.

use crate::commands::{
    fs::{self, access, groups, nfs, status, subvolumes},
    table::{
        ArgumentKind::{self, Choice, Confirm, Entity, Integer, Pool, Words},
        ArgumentSpec, CONFIRM, CommandSpec, FORCE, TEXT, change, may, need, query, read, write, write_secrets,
    },
};

const VOLUME: ArgumentSpec = need("vol_name", TEXT);
const SUBVOLUME: ArgumentSpec = need("sub_name", TEXT);
const FILE_SYSTEM: ArgumentSpec = need("fs_name", TEXT);
const GROUP: ArgumentSpec = may("group_name", TEXT);
const OWN_GROUP: ArgumentSpec = need("group_name", TEXT);
const NFS_CLUSTER: ArgumentSpec = need("cluster_id", TEXT);
const PSEUDO_PATH: ArgumentSpec = need("pseudo_path", TEXT);
const ID: ArgumentKind = Integer { min: 0, max: u32::MAX as u64 - 1 };

pub(super) const COMMANDS: &[CommandSpec] = &[
    change(
        "fs volume create",
        &[need("name", TEXT), may("meta_pool", Pool), may("data_pool", Pool), may("uid", ID), may("gid", ID), FORCE],
        write("fs"),
        "Create a file system, with new pools unless existing ones are given; --uid and --gid own its root",
        fs::volume_create,
    )
    .creates(),
    query("fs volume ls", &[], read("fs"), "List the file systems", fs::volume_ls),
    change(
        "fs volume rm",
        &[VOLUME, CONFIRM],
        write("fs"),
        "Remove a file system with its subvolumes and its pools",
        fs::volume_rm,
    ),
    change(
        "fs new",
        &[FILE_SYSTEM, need("metadata", Pool), need("data", Pool), FORCE],
        write("fs"),
        "Create a file system on existing pools",
        fs::new,
    ),
    query("fs ls", &[], read("fs"), "List the file systems with their pools", fs::ls),
    query("fs get", &[FILE_SYSTEM], read("fs"), "Show the settings of a file system", status::get),
    change(
        "fs set",
        &[
            FILE_SYSTEM,
            need("var", Choice(&["max_mds", "standby_count_wanted", "max_bytes", "nowsync"])),
            need("val", TEXT),
        ],
        write("fs"),
        "Set the number of active or standby MDS of a file system, or the quota or nowsync of its root volume",
        fs::set,
    ),
    change(
        "fs add_data_pool",
        &[FILE_SYSTEM, need("pool", Pool), FORCE],
        write("fs"),
        "Add a pool that subvolumes can use for file data",
        fs::add_data_pool,
    ),
    query("fs status", &[may("fs", TEXT)], read("fs"), "Show the volumes, metadata servers and pools", status::status),
    change(
        "fs authorize",
        &[need("filesystem", TEXT), need("entity", Entity), need("caps", Words)],
        write_secrets("auth"),
        "Grant a client access to volumes, given as pairs of a path and r, rw or rws, and show its keyring",
        access::authorize,
    ),
    change(
        "fs subvolume create",
        &[
            VOLUME,
            SUBVOLUME,
            may("size", TEXT),
            GROUP,
            may("pool_layout", Pool),
            may("uid", ID),
            may("gid", ID),
            may("mode", TEXT),
            may("namespace_isolated", Confirm),
            may("nowsync", Confirm),
        ],
        write("fs"),
        "Create a subvolume, with an optional quota; every subvolume has its own RADOS namespace",
        subvolumes::create,
    )
    .creates(),
    query(
        "fs subvolume ls",
        &[VOLUME, GROUP],
        read("fs"),
        "List the subvolumes of a group, or those without a group",
        subvolumes::ls,
    ),
    change(
        "fs subvolume rm",
        &[VOLUME, SUBVOLUME, GROUP, FORCE, CONFIRM],
        write("fs"),
        "Remove a subvolume with all its files; with --force, a missing subvolume is not an error",
        subvolumes::rm,
    ),
    change(
        "fs subvolume resize",
        &[VOLUME, SUBVOLUME, need("new_size", TEXT), GROUP, may("no_shrink", Confirm)],
        write("fs"),
        "Set the quota of a subvolume to a size or to inf",
        subvolumes::resize,
    ),
    change(
        "fs subvolume set",
        &[VOLUME, SUBVOLUME, need("var", Choice(&["nowsync"])), need("val", TEXT), GROUP],
        write("fs"),
        "Set nowsync of a subvolume to true or false: whether its new mounts defer changes of metadata",
        subvolumes::set,
    ),
    query(
        "fs subvolume getpath",
        &[VOLUME, SUBVOLUME, GROUP],
        read("fs"),
        "Show the path by which a subvolume is mounted",
        subvolumes::getpath,
    ),
    query(
        "fs subvolume info",
        &[VOLUME, SUBVOLUME, GROUP],
        read("fs"),
        "Show the usage, quota and pool of a subvolume",
        subvolumes::info,
    ),
    change(
        "fs subvolume authorize",
        &[VOLUME, SUBVOLUME, need("auth_id", TEXT), GROUP, may("access_level", Choice(&["r", "rw"]))],
        write_secrets("auth"),
        "Grant a client access to a subvolume, and show its key",
        access::subvolume_authorize,
    ),
    change(
        "fs subvolume deauthorize",
        &[VOLUME, SUBVOLUME, need("auth_id", TEXT), GROUP],
        write_secrets("auth"),
        "Revoke a client's access to a subvolume",
        access::subvolume_deauthorize,
    ),
    change(
        "fs subvolumegroup create",
        &[
            VOLUME,
            OWN_GROUP,
            may("size", TEXT),
            may("pool_layout", Pool),
            may("uid", ID),
            may("gid", ID),
            may("mode", TEXT),
        ],
        write("fs"),
        "Create a subvolume group, with the data pool and the owner for its new subvolumes",
        groups::create,
    )
    .creates(),
    query("fs subvolumegroup ls", &[VOLUME], read("fs"), "List the subvolume groups", groups::ls),
    query(
        "fs subvolumegroup info",
        &[VOLUME, OWN_GROUP],
        read("fs"),
        "Show the usage and defaults of a subvolume group",
        groups::info,
    ),
    change(
        "fs subvolumegroup rm",
        &[VOLUME, OWN_GROUP, FORCE],
        write("fs"),
        "Remove an empty subvolume group; with --force, a missing group is not an error",
        groups::rm,
    ),
    query("fs dump", &[], read("mds"), "Show all file systems and metadata servers", status::dump),
    query("mds stat", &[], read("mds"), "Show the active and standby metadata servers", status::mds_stat),
    change(
        "mds fail",
        &[need("role_or_gid", TEXT)],
        write("mds"),
        "Blocklist an active metadata server, given by name, and reassign its volumes",
        fs::mds_fail,
    ),
    change(
        "nfs export create cephfs",
        &[
            NFS_CLUSTER,
            PSEUDO_PATH,
            need("fsname", TEXT),
            may("path", TEXT),
            may("readonly", Confirm),
            may("squash", Choice(&["root_squash", "no_root_squash", "none", "all_squash"])),
            may("client_addr", Words),
        ],
        write_secrets("nfs"),
        "Export a directory over NFS; by default to loopback clients only, and with root_squash",
        nfs::create,
    )
    .creates(),
    query("nfs export ls", &[NFS_CLUSTER, may("detailed", Confirm)], read("nfs"), "List the NFS exports", nfs::ls),
    query("nfs export info", &[NFS_CLUSTER, PSEUDO_PATH], read("nfs"), "Show the settings of an NFS export", nfs::info),
    change("nfs export rm", &[NFS_CLUSTER, PSEUDO_PATH], write_secrets("nfs"), "Remove an NFS export", nfs::rm),
    query("nfs cluster ls", &[], read("nfs"), "List the cluster ids that have NFS exports", nfs::cluster_ls),
];
