//! The memory that the repository takes in the backup of a large volume.

use std::sync::Arc;

use backup_repository::{
    BlobKind, Directory, Id, LockKind, Node, NodeKind, PagedTree, Repository, TreeBuilder, Writer,
};
use bytes::Bytes;

const FILES: u64 = 1_000_000;
/// Of 512 MiB, a mount may take 192 for the preloaded metadata and 32 for its cache, and the reads in flight 48.
const BYTES_MAX: u64 = (512 - 192 - 32 - 48) << 20;

pub(super) fn peak_bytes() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).unwrap();
    line.trim_end_matches("kB").trim().parse::<u64>().unwrap() << 10
}

/// Saves directories of 1,000 files, each with a content of its own. The generation changes one file in a hundred.
async fn back_up(repository: &Arc<Repository>, old: Option<Id>, generation: u64) -> Id {
    let lock = repository.lock(LockKind::Shared).await.unwrap();
    repository.load_index().await.unwrap();
    let writer = Writer::new(&lock);
    let mut root = TreeBuilder::default();
    let old = match old {
        Some(id) => repository.paged_tree(id).await.unwrap(),
        None => PagedTree::default(),
    };
    for first in (0..FILES).step_by(1000) {
        let mut directory = Node::new(first.to_string(), NodeKind::Dir, 0o755);
        if let Some(old) = old.find(&directory.name.0).unwrap().and_then(|old| old.subtree) {
            let file = repository.paged_tree(old).await.unwrap().find(format!("file-{first}").as_bytes()).unwrap();
            assert!(repository.has_all(BlobKind::Data, file.unwrap().blobs()));
        }
        let numbers = first..first + 1000;
        let content =
            |number: u64| Bytes::from(format!("{number} {}", if number.is_multiple_of(100) { generation } else { 0 }));
        let ids = writer.save(BlobKind::Data, numbers.clone().map(content).collect()).await.unwrap();
        let mut files = TreeBuilder::default();
        for (number, id) in numbers.zip(ids) {
            let mut file = Node::new(format!("file-{number}"), NodeKind::File, 0o644);
            file.inode = number;
            file.content = Some(vec![id]);
            files.push(file).unwrap();
        }
        directory.subtree = Some(writer.save_entries(files).await.unwrap());
        root.push(directory).unwrap();
    }
    let id = writer.save_entries(root).await.unwrap();
    writer.flush().await.unwrap();
    drop(writer);
    lock.release_after(Ok(id)).await.unwrap()
}

/// Needs a process of its own, as nextest provides.
#[tokio::test]
#[ignore = "stores a million chunks"]
async fn the_repository_keeps_its_share_of_512_mib_for_a_million_files() {
    let directory = tempfile::tempdir().unwrap();
    let repository = Repository::create(Arc::new(Directory::new(directory.path())), "secret").await.unwrap();
    let first = back_up(&repository, None, 0).await;
    assert_ne!(back_up(&repository, Some(first), 1).await, first);
    let peak = peak_bytes();
    println!("the process took {} MiB", peak >> 20);
    assert!(peak <= BYTES_MAX, "{} MiB", peak >> 20);
}
