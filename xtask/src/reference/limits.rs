//! The page of limits: the value of each constant that a user can meet, with the first paragraph of its comment.

use std::fmt::Write;

use anyhow::{Context, Result};

use super::{quantity, source};

const INTRODUCTION: &str = "# Limits

Most limits on this page are far above the [tested sizes](../../tests/README.md#tested-sizes).
";

/// The sections of the page. Each names source files, and the constants to show of each.
const SECTIONS: &[(&str, &[(&str, &str)])] = &[
    (
        "Cluster",
        &[
            ("foundation/types/src/limits.rs", "OSD_COUNT_MAX POOL_PG_NUM_MAX POOL_SIZE_MAX ERASURE_DATA_SHARDS"),
            ("foundation/types/src/limits.rs", "ERASURE_PARITY_SHARDS POOL_NAME_BYTES_MAX"),
            ("foundation/map/src/check.rs", "POOLS_MAX"),
            ("mon/state/src/commands/mon_members.rs", "MONITORS_MAX"),
            ("foundation/net/src/limits.rs", "CLIENTS_MAX"),
            ("mon/state/src/model/state.rs", "KEYS_MAX KEYS_SUM_BYTES_MAX LOG_LINES_MAX"),
            ("host/src/directory/added_osds.rs", "OSDS_MAX"),
            ("host/src/daemons/volumes/layout.rs", "DISK_BYTES_MIN SHARES_MAX"),
            ("mon/state/src/commands/cluster_file.rs", "HOSTS_MAX POOLS_MAX"),
            ("mon/state/src/commands/cluster_file/hosts.rs", "DEVICES_MAX"),
            ("mon/state/src/planning/movement.rs", "GROUPS_MAX"),
            ("mon/state/src/planning/flapping.rs", "HOLD_MAX"),
            ("mon/state/src/planning/separation.rs", "KEPT_DOWN_MAX"),
            ("mon/state/src/planning/cluster_network.rs", "HOLD_MAX"),
            ("mon/state/src/model/clock.rs", "DOWNTIME_MS_MAX"),
            ("mgr/alerts/src/store.rs", "DESTINATIONS_MAX"),
            ("host/src/system/smart.rs", "REALLOCATED_MAX WEAR_MAX"),
            ("foundation/types/src/limits.rs", "PG_LOG_ENTRIES_MAX PG_LOG_BYTES_MAX"),
        ],
    ),
    (
        "Metadata of an OSD",
        &[
            ("host/src/daemons/volumes/layout.rs", "DB_BYTES_MIN DB_PERCENT"),
            ("osd/store/src/key_value.rs", "RESERVE_END_BYTES"),
        ],
    ),
    (
        "Objects",
        &[
            ("foundation/types/src/limits.rs", "OBJECT_BYTES_MAX OPERATION_PAYLOAD_BYTES_MAX SUB_OPERATIONS_MAX"),
            ("foundation/types/src/limits.rs", "OBJECT_NAME_BYTES_MAX NAMESPACE_BYTES_MAX LOCATOR_KEY_BYTES_MAX"),
            ("foundation/types/src/limits.rs", "XATTR_NAME_BYTES_MAX XATTR_VALUE_BYTES_MAX XATTR_SUM_BYTES_MAX"),
            ("foundation/types/src/limits.rs", "OMAP_KEY_BYTES_MAX OMAP_VALUE_BYTES_MAX OMAP_BATCH_BYTES_MAX"),
            ("foundation/types/src/limits.rs", "OMAP_ENTRY_FRAMING_BYTES PAGE_KEYS_MAX"),
            ("foundation/types/src/limits.rs", "CALL_OUTPUTS_REMEMBERED_BYTES_MAX RESERVE_OPERATION_BYTES_MAX"),
            ("foundation/types/src/limits.rs", "SNAPSHOTS_IN_CONTEXT_MAX WATCHERS_PER_OBJECT_MAX WATCH_TIMEOUT_MS_MIN"),
            ("foundation/types/src/limits.rs", "WATCH_TIMEOUT_MS_MAX NOTIFY_TIMEOUT_MS_MAX NOTIFY_PAYLOAD_BYTES_MAX"),
            ("foundation/types/src/limits.rs", "NOTIFY_ANSWER_BYTES_MAX"),
        ],
    ),
    (
        "S3",
        &[
            ("osd/classes/src/classes/s3_index.rs", "KEY_BYTES_MAX PAGE_ITEMS_MAX"),
            ("osd/classes/src/classes/index/extended.rs", "GROUP_MAX"),
            ("services/s3/store/src/body.rs", "SINGLE_BYTES_MAX"),
            ("services/s3/src/service/uploads.rs", "PARTS_MAX PART_BYTES_MIN"),
            ("services/s3/src/attributes.rs", "METADATA_BYTES_MAX HEADER_BYTES_MAX"),
            ("services/s3/http/src/tags.rs", "TAGS_MAX BUCKET_TAGS_MAX KEY_CHARACTERS_MAX VALUE_CHARACTERS_MAX"),
            ("services/s3/src/service/deletions.rs", "DELETIONS_MAX"),
            ("services/s3/src/service/buckets.rs", "PAGE_BUCKETS_MAX"),
            ("services/s3/store/src/buckets.rs", "BUCKETS_OF_USER_MAX REMEDY_BYTES_MAX"),
            ("services/s3/src/cors.rs", "RULES_MAX DOCUMENT_BYTES_MAX"),
            ("services/s3/src/lifecycle.rs", "RULES_MAX TRANSITIONS_MAX NEWER_VERSIONS_MAX"),
            ("services/s3/src/service/lifecycle.rs", "STORED_BYTES_MAX"),
            ("services/s3/src/administration/storage.rs", "CLASSES_MAX"),
            ("services/s3/store/src/encryption/keys.rs", "NAME_BYTES_MAX VERSIONS_MAX"),
            ("services/s3/src/encryption.rs", "CONTEXT_BYTES_MAX"),
            ("services/s3/src/replication/document.rs", "RULES_MAX DESTINATIONS_MAX"),
            ("services/s3/src/server.rs", "HEADERS_MAX CONNECTION_BUFFER_BYTES_MIN"),
            ("services/s3/src/pipeline.rs", "DOCUMENT_BYTES_MAX STALL_MAX"),
            ("services/s3/http/src/xml.rs", "DEPTH_MAX ELEMENTS_MAX"),
            ("services/s3/src/form.rs", "FIELD_BYTES_MAX FIELDS_MAX"),
            ("services/s3/http/src/multipart.rs", "HEADER_BYTES_MAX"),
            ("services/s3/http/src/payload/chunked.rs", "TEXT_BYTES_MAX"),
            ("services/s3/store/src/users.rs", "NAME_BYTES_MAX KEYS_MAX GIVEN_CHARACTERS_MAX"),
            ("services/s3/http/src/signature.rs", "SKEW_SECONDS_MAX LIFETIME_SECONDS_MAX"),
            ("services/s3/src/website.rs", "RULES_MAX"),
            ("services/s3/src/notifications.rs", "RULES_MAX"),
            ("services/s3/src/access_log.rs", "PENDING_BYTES_MAX"),
            ("services/s3/store/src/admission.rs", "WAIT_MAX"),
            ("services/s3/store/src/inline.rs", "OBJECT_BYTES_MAX"),
            ("services/s3/workers/src/check.rs", "LISTED_MAX"),
            ("services/s3/workers/src/delivery.rs", "RETRY_MS_MAX"),
        ],
    ),
    (
        "IAM and policies",
        &[
            ("services/s3/policy/src/iam.rs", "ENTITIES_MAX USERS_MAX"),
            ("services/s3/store/src/accounts.rs", "ACCOUNT_BYTES_MAX"),
            ("services/s3/policy/src/iam/providers.rs", "ITEMS_MAX"),
            ("services/s3/policy/src/iam/identities.rs", "KEYS_MAX GROUPS_MAX ATTACHED_MAX INLINE_BYTES_MAX"),
            ("services/s3/policy/src/iam/managed.rs", "VERSIONS_MAX"),
            ("services/s3/policy/src/iam/call.rs", "TAGS_MAX"),
            ("services/s3/policy/src/iam/sessions.rs", "POLICY_BYTES_MAX POLICY_ARNS_MAX"),
            ("services/s3/policy/src/iam/topics.rs", "SUBSCRIPTIONS_MAX"),
            ("services/s3/src/iam/web_identity.rs", "TOKEN_BYTES_MAX"),
            ("services/s3/src/iam/tokens.rs", "TOKEN_BYTES_MAX"),
            ("services/s3/policy/src/policy.rs", "BYTES_MAX DEPTH_MAX VARIABLES_MAX"),
            ("services/s3/src/access/context.rs", "VALUE_BYTES_MAX"),
            ("services/s3/src/access/acls.rs", "GRANTS_MAX"),
        ],
    ),
    (
        "Images",
        &[
            (
                "osd/classes/src/classes/rbd/header.rs",
                "SIZE_MAX ORDERS SNAPSHOTS_MAX METADATA_KEYS_MAX METADATA_VALUE_BYTES_MAX CHILDREN_MAX",
            ),
            ("osd/classes/src/classes/rbd.rs", "NAME_BYTES_MAX"),
            ("services/block/src/view.rs", "ANCESTORS_MAX"),
            ("services/block/src/image.rs", "REQUEST_BYTES_MAX"),
            ("services/block/src/groups.rs", "IMAGES_MAX"),
            ("services/block/src/groups/snapshots.rs", "SNAPSHOTS_MAX PAUSE_MAX"),
            ("services/block/src/images/repair.rs", "OBJECTS_MAX"),
            ("services/block/src/cache_options.rs", "DIRTY_BYTES_MAX"),
            ("services/block/nbd/src/server.rs", "CONNECTIONS_MAX"),
            ("services/block/transfer/src/format/reader.rs", "NAME_BYTES_MAX METADATA_BYTES_MAX"),
        ],
    ),
    (
        "Files",
        &[
            ("mds/state/src/inode.rs", "NAME_BYTES_MAX FILE_BYTES_MAX SKEW_SECONDS_MAX"),
            ("mds/state/src/protocol.rs", "XATTR_BYTES_MAX TARGET_BYTES_MAX"),
            ("mds/state/src/server/attributes.rs", "XATTR_NAMES_BYTES_MAX"),
            ("mds/state/src/server/names.rs", "LINKS_MAX"),
            ("mds/state/src/acl.rs", "ENTRIES_MAX"),
            ("mds/state/src/server/locking.rs", "RANGES_MAX"),
            ("mds/state/src/server/snapshots.rs", "SNAPSHOTS_MAX"),
            ("mds/state/src/server/sessions.rs", "SESSIONS_MAX"),
            ("services/fs/src/volume/deferring.rs", "LISTED_MAX XATTR_BYTES_MAX"),
            ("foundation/map/src/fs.rs", "VOLUMES_MAX FILE_SYSTEMS_MAX"),
            ("mon/state/src/planning/mds.rs", "DAEMONS_MAX"),
            ("mon/state/src/commands/fs/nfs.rs", "EXPORTS_MAX"),
        ],
    ),
    (
        "Backups and jobs",
        &[
            ("services/backup/src/saver.rs", "CHUNK_BYTES_MAX CHUNKS_MAX"),
            ("services/backup/repository/src/pack.rs", "PLAIN_BYTES_MAX"),
            ("services/backup/repository/src/backend/s3.rs", "FILES_MAX"),
            ("services/backup/repository/src/repository.rs", "FILE_BYTES_MAX"),
            ("services/backup/repository/src/unfinished.rs", "IDLE_MS_MAX AGE_MS_MAX"),
            ("services/backup/src/volume/links.rs", "FILES_MAX"),
            ("services/backup/src/remote.rs", "REPOSITORIES_MAX"),
            ("services/backup/jobs/src/store.rs", "JOBS_MAX"),
            ("services/backup/src/snapshot_schedule.rs", "KEPT_MAX KEPT_OF_GROUP_MAX SOURCES_MAX"),
            ("services/backup/mirror/src/volume/tree.rs", "INODES_MAX"),
        ],
    ),
    (
        "Dashboard",
        &[
            ("mgr/src/http/server.rs", "CONNECTIONS_MAX"),
            ("mgr/src/http/routes.rs", "PAGES_MAX UPLOADS_MAX BODY_BYTES_MAX S3_AUDIT_ENTRIES_MAX"),
            ("mgr/src/http/rest.rs", "UPLOAD_BYTES_MAX LARGE_BODY_BYTES_MAX"),
            ("mgr/services/src/images.rs", "LISTED_MAX"),
            ("mgr/services/src/s3_gateway.rs", "BUCKETS_MAX"),
            ("mgr/src/http/session.rs", "SIGN_OUTS_MAX"),
            ("mgr/services/src/backups/listing.rs", "ENTRIES_MAX READ_TIME_MAX"),
        ],
    ),
];

pub(super) fn page() -> Result<String> {
    let mut page = INTRODUCTION.to_owned();
    for (title, files) in SECTIONS {
        write!(page, "\n## {title}\n\n| Subject | Limit |\n| --- | --- |\n")?;
        for (path, names) in *files {
            let text = source::read(path)?;
            let items = source::items(text.lines());
            for name in names.split(' ') {
                page += &row(&items, name).with_context(|| format!("cannot show {name} of {path}"))?;
            }
        }
    }
    Ok(page)
}

fn row(items: &[source::Item<'_>], name: &str) -> Result<String> {
    let find = |name: &str| {
        items
            .iter()
            .find_map(|item| item.constant().filter(|(found, _)| *found == name).map(|(_, value)| (item, value)))
    };
    let (item, expression) = find(name).context("the file has no such constant")?;
    let value = quantity::show(name, expression, &|other| Some(find(other)?.1))?;
    Ok(format!("| {} | {value} |\n", item.summary()?))
}
