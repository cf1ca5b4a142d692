//! How the requests to a remote grow with the kept backups, the files and the index.

use std::mem::take;

use bytes::Bytes;
use futures::TryStreamExt;

use super::{Memory, back_up, chunks, create, prune};
use crate::{Id, Node, Routine};

fn take_cost(memory: &Memory) -> [usize; 2] {
    memory.with(|contents| [take(&mut contents.requests), take(&mut contents.bytes)])
}

/// Each night is a new process. The share of the old data that a schedule verifies is not part of this law.
#[tokio::test]
async fn a_night_costs_the_same_with_any_number_of_kept_backups() {
    let (memory, _) = create().await;
    let (mut routine, mut costs) = (Routine::default(), Vec::new());
    for night in 1..=tests_kit::count(40, 365) {
        let repository = memory.open().await;
        repository.enable_cache().await.unwrap();
        routine.fresh = [back_up(&repository, &chunks([0, 2 * night])).await.unwrap()].into();
        let backups = repository.manifests().await.unwrap().readable;
        routine.baseline = repository.verify_routinely(&backups, &routine).await.unwrap().baseline;
        costs.push(take_cost(&memory));
    }
    let [requests, bytes] = costs[1];
    assert!(costs[1..].iter().all(|cost| cost[0] == requests && cost[1] * 10 < bytes * 11), "{costs:?}");
}

#[tokio::test]
async fn a_restore_of_many_files_reads_each_pack_once() {
    for count in [20, 200] {
        let (memory, repository) = create().await;
        let data = chunks(0..count);
        back_up(&repository, &data).await.unwrap();
        take_cost(&memory);
        repository.expect_reads(count * 8192);
        for chunk in data {
            let mut file = Node::default();
            (file.size, file.content) = (8192, Some(vec![Id::of(&chunk)]));
            let read: Vec<_> = repository.content(&file, false).await.unwrap().try_collect().await.unwrap();
            assert!(read == [(0, chunk)]);
        }
        let [requests, bytes] = take_cost(&memory);
        assert!(requests < memory.paths("data/").len() && bytes < memory.data_bytes(), "{requests} {bytes}");
    }
}

#[tokio::test]
async fn a_prune_rewrites_only_the_index_files_that_change() {
    for count in [48, 480] {
        let (memory, repository) = create().await;
        back_up(&repository, &chunks(0..count)).await.unwrap();
        let expired = back_up(&repository, &[Bytes::from("expired")]).await.unwrap();
        repository.remove_manifest(expired).await.unwrap();
        let before = memory.paths("index/");
        assert!(prune(&repository).await.unwrap().retired_bytes > 0);
        assert!(memory.paths("index/").iter().filter(|path| !before.contains(path)).count() <= 1);
        assert_eq!(super::verify(&repository).await, (vec![], 0));
    }
}
