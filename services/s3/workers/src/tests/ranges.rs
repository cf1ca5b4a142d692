//! The parts that a ranged read loads.

use client::classes::s3_index::Data;
use s3_store::objects::{Completion, Precondition, Version};

use super::{Rig, Silent, create, upload, write_data};

#[tokio::test]
async fn a_range_loads_only_its_parts_unless_their_numbers_have_gaps() {
    let rig = Rig::start().await;
    let storage = rig.gateway("a").await;
    let store = storage.store(&create(&storage, "bucket", false).await).await.unwrap();
    for (key, first, count) in [("few", 1, 20), ("many", 1, 200), ("gap", 2, 20)] {
        let id = upload(&store, key, 0).await.id;
        for number in first..first + count {
            let (written, part) = write_data(&store, key, Some((id, number))).await;
            store.put_part(key, id, &part, &Silent).await.unwrap();
            written.committed();
        }
        let (data, size) = (Data::Parts { upload: id, count }, u64::from(count) * 4);
        let mut version = Version { data, size, ..Version::default() };
        version.attributes.part_sizes = vec![4; count.into()];
        let upload = store.upload(key, id).await.unwrap().unwrap();
        let completion = Some(Completion { upload: &upload, unused: &[] });
        store.put(key, version.clone(), &Precondition::default(), completion, (&Silent, "")).await.unwrap().unwrap();

        for (range, numbers, within) in
            [(0..1, 1..=1, 0..1), (4..8, 2..=2, 0..4), (7..13, 2..=4, 3..9), (size - 1..size, count..=count, 3..4)]
        {
            let (parts, found) = store.parts_for(key, &version, range.clone()).await.unwrap().unwrap();
            let (numbers, within) = if first == 1 { (numbers, within) } else { (first..=count + 1, range) };
            assert!(parts.iter().map(|part| part.number).eq(numbers) && found == within, "{key}: {found:?} {parts:?}");
        }
    }
}
