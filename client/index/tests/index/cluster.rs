//! The index on OSDs, through the client library.

use index::{Batch, Expectation, ExtendedIndex, Grouping, Index, Outcome, Settings, Update, Updated};

#[test]
fn two_clients_split_read_and_destroy_an_index_in_a_pool() {
    testing::run(async |pool| {
        let settings = Settings { leaf_keys: 16, ..Settings::default() };
        let first = Index::create(pool.clone(), "names", settings).await?;
        let second = Index::open(pool.cluster().connect_again().await?.pool(pool.name()).await?, "names").await?;
        let key = |number: usize| format!("{number:04}").into_bytes();
        // 37 and 200 have no common factor, so every key is written once, out of order.
        for (turn, number) in (0..200).map(|turn| (turn, turn * 37 % 200)) {
            let batch = Batch::default().put(key(number), key(number + 1));
            assert_eq!([&first, &second][turn % 2].apply(&batch).await?, Outcome::Applied);
        }
        for number in 50..150 {
            assert_eq!(second.apply(&Batch::default().delete(key(number))).await?, Outcome::Applied);
        }

        let (mut entries, mut from) = (Vec::new(), Some(Vec::new()));
        while let Some(start) = from {
            let page = first.scan(b"", &start, 30).await?;
            entries.extend(page.entries);
            from = page.next;
        }
        assert!(entries.into_iter().eq((0..50).chain(150..200).map(|number| (key(number), key(number + 1)))));
        assert_eq!(first.get(&key(100)).await?, None);

        first.destroy().await?;
        assert_eq!(Index::open(pool, "names").await.err().map(|error| error.kind), Some(types::ErrorKind::NotFound));
        Ok(())
    });
}

#[test]
fn a_wrong_guess_is_not_committed() {
    testing::run(async |pool| {
        let settings = Settings { grouping: Grouping::Prefix(1), ..Settings::default() };
        let index = ExtendedIndex::new(Index::create(pool.clone(), "names", settings).await?);
        let expectations = vec![Expectation { from: b"k".into(), to: b"kz".into(), first: None }];
        let update = Update { batch: Batch::default().put("k", "v"), expectations, ..Update::default() };
        let Updated::Applied(leaf) = index.submit_guess(update.clone(), None).await?.updated else {
            panic!("no entry")
        };
        let leaf = pool.object(index.leaf_object(leaf));
        let before = leaf.stat().await?.user_version;
        let correction = index.submit_guess(update.clone(), None).await?.correction;
        assert_eq!((correction, leaf.stat().await?.user_version), (Some(Some((b"k".into(), b"v".into()))), before));
        assert_eq!(index.update(update).await?, Updated::Conflict);
        assert_ne!(leaf.stat().await?.user_version, before);
        Ok(())
    });
}
