//! How the reads from a remote grow with the directories and with the kept backups.

use std::mem::take;

use bytes::Bytes;

use super::{back_up, chunks, create, failures::flip_a_bit, manifest_of, store, verify};
use crate::{Id, LockKind, Node, NodeKind, Routine, Tree, Writer};

#[tokio::test]
async fn small_files_and_directories_cost_three_requests_for_each_pack() {
    for count in [60, 600] {
        let (memory, repository) = create().await;
        let lock = repository.lock(LockKind::Shared).await.unwrap();
        let writer = Writer::new(&lock);
        let mut directories = Vec::new();
        for name in (0..count).map(|number| format!("{number:03}")) {
            let mut directory = Node::new(name.clone(), NodeKind::Dir, 0o755);
            directory.subtree = Some(store(&writer, &[Bytes::from(name)]).await.unwrap().tree);
            directories.push(directory);
        }
        let root = writer.save_tree(&Tree::new(directories).unwrap()).await.unwrap();
        writer.commit(&manifest_of(root)).await.unwrap();
        memory.with(|contents| contents.reads = 0);
        for outer in repository.tree(root).await.unwrap().into_nodes() {
            let mut node = outer.clone();
            while let Some(tree) = node.subtree {
                node = repository.tree(tree).await.unwrap().into_nodes().remove(0);
            }
            assert_eq!(repository.read_all(&node).await.unwrap(), outer.name.0);
        }
        let packs = memory.paths("data/");
        let (reads, bytes) = memory.with(|contents| (contents.reads, contents.pack_bytes_read));
        assert!(reads <= 3 * packs.len() && bytes < 2 * memory.data_bytes(), "{reads} reads of {bytes} bytes");
        // What was read ahead does not stand in for the remote.
        flip_a_bit(&memory, &packs[0]);
        assert_eq!(verify(&repository).await.1, 1);
    }
}

#[tokio::test]
async fn a_routine_verification_reads_the_trees_of_kept_backups_only_after_a_loss() {
    let (memory, repository) = create().await;
    let first = back_up(&repository, &chunks([0])).await.unwrap();
    let files_of_first = [memory.paths("data/"), memory.paths("index/")].concat();
    let mut routine = Routine::default();
    let mut costs = Vec::new();
    for night in 1..=tests_kit::count(30, 365) {
        routine.fresh = [back_up(&repository, &chunks([night])).await.unwrap()].into();
        let backups = repository.manifests().await.unwrap().readable;
        routine.baseline = repository.verify_routinely(&backups, &routine).await.unwrap().baseline;
        costs.push(memory.with(|contents| take(&mut contents.pack_bytes_read)));
    }
    assert!(costs[1..].iter().all(|cost| *cost > 0 && cost * 2 < costs[1] * 3), "{costs:?}");
    let backups = repository.manifests().await.unwrap().readable;
    for path in files_of_first {
        for is_lost in [true, false] {
            let memory = memory.after_restart();
            if is_lost {
                memory.change(&path, None).unwrap()
            } else {
                flip_a_bit(&memory, &path)
            }
            let id: Id = path.rsplit('/').next().unwrap().parse().unwrap();
            let share = u16::from_be_bytes([id.0[0], id.0[1]]);
            routine.shares = (!is_lost).then_some(share..=share);
            let report = memory.open().await.verify_routinely(&backups, &routine).await.unwrap();
            assert!(matches!(report.damaged_backups[..], [(id, _)] if id == first), "{path}: {report:?}");
        }
    }
}
