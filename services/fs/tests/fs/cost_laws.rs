//! What the snapshots of a volume cost in the metadata pool.

use futures::TryStreamExt;
use index::{Index, Settings};
use mds_state::{change_log::NAMES, format::INDEX_NAME};

use crate::harness::{Harness, mkdir, put, rename};

#[tokio::test]
async fn a_snapshot_of_a_few_changes_clones_no_leaf() {
    for files in [20, 200] {
        let mut harness = Harness::without_mds(testing::Settings { osds: 1, pg_num: 1, ..Default::default() }).await;
        let metadata = harness.pools(&harness.admin, "/").await.0;
        Index::create(metadata.clone(), INDEX_NAME, Settings { leaf_keys: 64, ..Settings::default() }).await.unwrap();
        harness.start_mds("a");
        let fs = harness.mount().await;
        for file in 0..files {
            put(&fs, &format!("/{file}"), "").await.unwrap();
        }
        for number in 0..10 {
            put(&fs, "/new", "").await.unwrap();
            rename(&fs, "/new", &format!("/{}", number * files / 10), 0).await.unwrap();
            mkdir(&fs, &format!("/.snap/{number}")).await.unwrap();
        }
        for name in metadata.objects().try_collect::<Vec<_>>().await.unwrap() {
            if name.name.starts_with(INDEX_NAME.as_bytes()) && !name.name.ends_with(b"root") {
                let clones = metadata.object_named(name).clones().await.unwrap();
                assert!(clones.iter().all(|clone| clone.snapshots.is_empty()), "{files} files: {clones:?}");
            }
        }
        let logged = metadata.object(NAMES[0]).stat().await.unwrap().size;
        assert!(logged <= 10 << 10, "{files} files: {logged} bytes");
        assert_eq!(harness.volume_admin().await.check_snapshots().await, Ok(Some(Vec::new())));
    }
}
