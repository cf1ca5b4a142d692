//! The cost laws of images: OSD operations at n and 10 n.

use block::Image;

use crate::rig::{OBJECT, QUIET, Rig, extents, filled};

/// The operations of a snapshot, a first and a second write, a read, a diff, a rollback, and a discard of everything.
async fn costs(image: &Image) -> Vec<u64> {
    let mut counts = vec![image.operation_count()];
    let mut count = || counts.push(image.operation_count());
    image.snapshot_create("base").await.unwrap();
    count();
    for byte in [2, 3] {
        image.write(0, filled(byte, 512)).await.unwrap();
        count();
    }
    image.read(0, 512).await.unwrap();
    count();
    assert_eq!(extents(image, Some("base"), true).await, [(0, OBJECT, true)]);
    count();
    image.snapshot_rollback("base", QUIET).await.unwrap();
    count();
    image.discard(0, image.size()).await.unwrap();
    count();
    counts.windows(2).map(|pair| pair[1] - pair[0]).collect()
}

#[tokio::test]
async fn operations_cost_the_same_at_any_size_and_with_many_snapshots() {
    let (rig, mut all) = (Rig::start().await, Vec::new());
    for (objects, snapshots) in [(100_000, 4), (1_000_000, 4), (100_000, 40)] {
        let image = rig.create(&format!("disk{}", all.len()), objects).await;
        for number in 0..snapshots {
            image.snapshot_create(&format!("s{number}")).await.unwrap();
            for offset in [0, image.size() - 512] {
                image.write(offset, filled(1, 512)).await.unwrap();
            }
        }
        all.push(costs(&image).await);
    }
    // A step may include the refresh that follows the announcement of an earlier one.
    let is_constant = |costs: &Vec<u64>| costs.iter().zip(&all[0]).all(|(cost, small)| *cost <= small * 3 / 2 + 2);
    assert!(all.iter().all(is_constant), "{all:?}");
}

#[tokio::test]
async fn only_inherited_data_costs_more_with_the_depth_of_a_clone() {
    let rig = Rig::start().await;
    let mut image = rig.create("disk0", 32).await;
    image.write(0, filled(1, 512)).await.unwrap();
    for depth in 1..=20 {
        image.snapshot_create("base").await.unwrap();
        image.close().await.unwrap();
        image = rig.clone_of(&format!("disk{}@base", depth - 1), &format!("disk{depth}")).await;
        image.write(depth * OBJECT, filled(2, 512)).await.unwrap();
        for (offset, operations_max) in [(depth * OBJECT, 1), (0, depth + 1)] {
            let before = image.operation_count();
            image.read(offset, 512).await.unwrap();
            let operations = image.operation_count() - before;
            // A read may include a refresh of the header.
            assert!(operations <= operations_max + 2, "{operations} operations at depth {depth}, offset {offset}");
        }
    }
}

#[tokio::test]
async fn after_reads_of_inherited_data_a_clone_asks_its_parent_at_once_and_still_prefers_its_own_data() {
    let rig = Rig::start().await;
    let parent = rig.create("parent", 2).await;
    for offset in [0, OBJECT] {
        parent.write(offset, filled(1, 512)).await.unwrap();
    }
    parent.snapshot_create("base").await.unwrap();
    let clone = rig.clone_of("parent@base", "clone").await;
    clone.write(OBJECT, filled(2, 512)).await.unwrap();
    let mut operations = Vec::new();
    for (offset, byte) in [(0, 1); 5].into_iter().chain([(OBJECT, 2); 20]) {
        let before = clone.operation_count();
        assert_eq!(clone.read(offset, 512).await.unwrap(), filled(byte, 512));
        operations.push(clone.operation_count() - before);
    }
    // Only the first read of the clone's own data asks the parent in vain. A read may include a refresh of the header.
    assert!(operations[5] >= 2 && operations[6..].iter().sum::<u64>() <= 19 + 4, "{operations:?}");
}
