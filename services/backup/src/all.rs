//! The source `all` (decision 0570). A run backs up each source by itself, then `cluster`, and last writes a backup of
//! its own with the file `all.json`. All backups of a run have the tag `ika-run:ID`, which restic's tools keep.
//!
//! Invariants
//! 1. The inventory names only the sources that existed at the end of the run, so nothing deleted returns.
//! 2. A run that lacks anything is tagged as incomplete.
//! 3. A restore begins only in a cluster without data, and records each step in the monitors' key `backup/restore`.
//! 4. A restored cluster deletes and sends nothing by itself until the operator resumes it.
//! 5. A restore replaces no object, image or file that a client has written meanwhile.
//!
//! A crash during a run leaves backups without an inventory, which the job's next attempt takes over.

mod erasure;
mod held;
mod plan;
mod rebuild;
mod redundancy;
mod restore;
mod save;
mod setup;
mod survey;

use std::collections::BTreeMap;

use client::{Cluster, Result, records::RESTORE};
pub(crate) use held::Held;
pub use held::resume;
pub use plan::Plan;
use protection::records::RestoreStage as Stage;
pub use restore::{Restored, has_mds, is_restored, restore_all, restored_from};
pub use save::Saved;
use serde::{Deserialize, Serialize};
use setup::Setup;
pub use survey::Survey;
pub(crate) use survey::{impatient, is_internal, is_staged};

use crate::{Source, findings::Findings};

const INVENTORY: &str = "all.json";

/// The ids of the clusters that a cluster was restored from, directly or not, each with the time of that restore.
type Origins = BTreeMap<String, u64>;

/// The file [`INVENTORY`].
#[derive(Serialize, Deserialize)]
struct Inventory {
    version: u32,
    /// Without `cluster`. Includes the sources whose backup failed.
    sources: Vec<Source>,
    origins: Origins,
    setup: Setup,
}

/// The value of [`RESTORE`].
#[derive(Serialize, Deserialize)]
struct RestoreRecord {
    stage: Stage,
    backup: backup_repository::Id,
    origins: Origins,
    /// Whether the pools, users and settings are restored.
    has_setup: bool,
    /// The number of the inventory's sources that are finished.
    done: usize,
    problems: Findings,
}

impl RestoreRecord {
    async fn load(cluster: &Cluster) -> Result<Option<Self>> {
        cluster.record(RESTORE).get().await
    }

    async fn store(&self, cluster: &Cluster) -> Result<()> {
        cluster.record(RESTORE).set(self).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::saver::to_json;

    #[test]
    fn the_stored_documents_are_fixed() {
        let inventory = concat!(
            r#"{"version":1,"sources":["image:vms/db"],"origins":{"a":5},"setup":{"settings":[["global","a","b"]],"#,
            r#""keys":{"remote/a":"{}"},"pools":{"vms":{"pg_num":32,"applications":{"rbd":{}},"options":{"nodelete":"#,
            r#""true"},"quota_bytes":1,"quota_objects":2,"image_metadata":{"a":"b"},"namespaces":{"":{"g":["#,
            r#""image:vms/db"]}}}},"file_systems":{"home":{"metadata_pool":"m","data_pools":["d"],"volumes":[{"id":2,"#,
            r#""subvolume":"ada","data_pool":"d","quota_bytes":3}]}},"clients":{"client.a":{"key":"k","caps":{"mon":"#,
            r#""allow r"}}},"s3":{"storage_classes":[["COLD","c"]],"destinations":[{"purpose":"Webhook","prefix":"p","#,
            r#""authorities":null}],"disabled_keys":["k"],"bucket_defaults":"010100","index_leaf_keys":4,"#,
            r#""lifecycle_day_ms":5,"inline_object_bytes":6,"inline_pool_bytes":null},"jobs":{"j":{"definition":{"#,
            r#""kind":"backup","spec":null,"start_ms":7,"interval_ms":8,"bytes_per_second":null},"is_paused":false}}}}"#,
        );
        let exports = concat!(
            r#""is_paused":false}},"nfs_exports":[{"cluster_id":"c","pseudo_path":"/p","file_system":"home","path":"/","#,
            r#""is_read_only":true,"squash":"all_squash","clients":["*"]}]"#
        );
        let with_exports = inventory
            .replace(r#""is_paused":false}}"#, exports)
            .replace(r#""inline_pool_bytes":null"#, r#""inline_pool_bytes":null,"replication_users":[["r","u"]]"#);
        let with_code =
            inventory.replace(r#""pg_num":32"#, r#""pg_num":32,"erasure":{"k":4,"m":2,"stripe_unit":4096}"#);
        let with_goal = inventory.replace("false}}", r#"false}},"redundancy":{"goal":"disk","replicas":{"vms":2}}"#);
        for inventory in [inventory, &with_exports, &with_code, &with_goal] {
            assert_eq!(to_json(&serde_json::from_str::<Inventory>(inventory).unwrap()), inventory.as_bytes());
        }
        let record = format!(r#"{{"stage":"paused","backup":"{}","origins":{{"a":5}},"#, "ab".repeat(32))
            + r#""has_setup":true,"done":1,"problems":{"count":1,"first":["a"]}}"#;
        assert_eq!(to_json(&serde_json::from_str::<RestoreRecord>(&record).unwrap()), record.as_bytes());
    }
}
