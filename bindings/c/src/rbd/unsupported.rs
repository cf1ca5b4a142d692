//! Functions for features that images lack. They exist so that programs which import them can be loaded, and our
//! header does not declare them.

use std::ffi::c_int;

stubs! { FAILING, c_int, -libc::EOPNOTSUPP;
    rbd_aio_mirror_image_create_snapshot, rbd_aio_mirror_image_demote, rbd_aio_mirror_image_get_global_status,
    rbd_aio_mirror_image_get_info, rbd_aio_mirror_image_get_mode, rbd_aio_mirror_image_get_status,
    rbd_aio_mirror_image_promote, rbd_encryption_format, rbd_encryption_load, rbd_encryption_load2,
    rbd_get_access_timestamp, rbd_migration_prepare_import, rbd_mirror_image_create_snapshot,
    rbd_mirror_image_create_snapshot2, rbd_mirror_image_demote, rbd_mirror_image_disable, rbd_mirror_image_enable,
    rbd_mirror_image_enable2, rbd_mirror_image_get_global_status, rbd_mirror_image_get_info,
    rbd_mirror_image_get_instance_id, rbd_mirror_image_get_mode, rbd_mirror_image_get_status,
    rbd_mirror_image_global_status_list, rbd_mirror_image_info_list, rbd_mirror_image_instance_id_list,
    rbd_mirror_image_promote, rbd_mirror_image_resync, rbd_mirror_image_status_list, rbd_mirror_image_status_summary,
    rbd_mirror_mode_get, rbd_mirror_mode_set, rbd_mirror_peer_add, rbd_mirror_peer_bootstrap_create,
    rbd_mirror_peer_bootstrap_import, rbd_mirror_peer_get_attributes, rbd_mirror_peer_list, rbd_mirror_peer_remove,
    rbd_mirror_peer_set_attributes, rbd_mirror_peer_set_client, rbd_mirror_peer_set_cluster, rbd_mirror_peer_site_add,
    rbd_mirror_peer_site_get_attributes, rbd_mirror_peer_site_list, rbd_mirror_peer_site_remove,
    rbd_mirror_peer_site_set_attributes, rbd_mirror_peer_site_set_client_name, rbd_mirror_peer_site_set_direction,
    rbd_mirror_peer_site_set_name, rbd_mirror_site_name_get, rbd_mirror_site_name_set, rbd_mirror_uuid_get,
    rbd_quiesce_unwatch, rbd_quiesce_watch, rbd_rebuild_object_map, rbd_snap_get_mirror_namespace,
    rbd_snap_mirror_namespace_cleanup, rbd_snap_set_limit, rbd_clone4, rbd_group_get_id, rbd_group_snap_get_info,
    rbd_group_snap_list2, rbd_mirror_remote_namespace_get, rbd_mirror_remote_namespace_set
}

// These release the results of the functions above, so there is never anything to do.
stubs! { CLEANUPS, (), ();
    rbd_mirror_image_get_info_cleanup, rbd_mirror_image_global_status_cleanup,
    rbd_mirror_image_global_status_list_cleanup, rbd_mirror_image_info_list_cleanup,
    rbd_mirror_image_instance_id_list_cleanup, rbd_mirror_image_status_list_cleanup, rbd_mirror_peer_list_cleanup,
    rbd_mirror_peer_site_list_cleanup, rbd_quiesce_complete, rbd_group_snap_get_info_cleanup,
    rbd_group_snap_list2_cleanup
}

#[test]
fn the_manual_lists_every_stub() {
    let path = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/using/librbd.md");
    let manual = std::fs::read_to_string(path).unwrap();
    let (_, section) = manual.split_once("## Unsupported functions").unwrap();
    let lists =
        |name: &str, pattern: &str| pattern.strip_suffix('*').map_or(name == pattern, |start| name.starts_with(start));
    for name in FAILING.iter().chain(CLEANUPS) {
        assert!(
            section.split('`').any(|pattern| pattern.starts_with("rbd_") && lists(name, pattern)),
            "{name} is missing"
        );
    }
}
