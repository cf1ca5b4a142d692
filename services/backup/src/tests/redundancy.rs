//! The operator's protection goal and replica counts in a restore.

use std::cell::RefCell;

use super::{
    all::{back_up_all, command, restore},
    s3_site::S3Site,
};

#[tokio::test]
async fn the_goal_and_the_replica_counts_come_back_where_the_hardware_allows_them() {
    let old = S3Site::with_osds(3).await;
    for line in ["osd pool create thin 1", "osd pool create usual 1", "protection set disk"] {
        command(&old.cluster, line).await;
    }
    for pool in ["thin", ".s3.data"] {
        command(&old.cluster, &format!("osd pool set {pool} size 2")).await;
    }
    assert_eq!(back_up_all(&old, &old, 1).await.failure, None);
    for (osds, sizes, note) in [(3, [2, 2, 3], "applies again"), (1, [1, 1, 1], "too few disks")] {
        let new = S3Site::with_osds(osds).await;
        let lines = RefCell::new(String::new());
        assert_eq!(restore(&new, &old, &|line| lines.borrow_mut().push_str(line)).await.unwrap().problems, [""; 0]);
        let (map, lines) = (new.cluster.refresh_map().await.unwrap(), lines.take());
        let size_of = |name| map.pools.values().find(|pool| pool.name == name).unwrap().size;
        assert_eq!(["thin", ".s3.data", "usual"].map(size_of), sizes, "{lines}");
        assert_eq!(command(&new.cluster, "protection").await["goal_stated"], osds == 3);
        assert!(lines.contains(note) && lines.contains("the protection goal was `disk`"), "{lines}");
    }
}
