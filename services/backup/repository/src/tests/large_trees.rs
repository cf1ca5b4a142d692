//! Directories that are never in memory as a whole.

use std::{env, process::Command, thread};

use types::ErrorKind;

use super::*;
use crate::TreeBuilder;

/// The names have no order.
fn entry(number: u64, content: Id) -> Node {
    let hash = Id::of(&number.to_le_bytes());
    let mut node = Node::new(format!("{}-{number}", hash.short()), NodeKind::File, 0o644);
    node.mtime = Timestamp::from_milliseconds(1_700_000_000_000 + number);
    node.inode = number;
    node.content = Some(vec![content]);
    node
}

fn builder_of(nodes: impl Iterator<Item = Node>) -> TreeBuilder {
    let mut builder = TreeBuilder::default();
    nodes.for_each(|node| builder.push(node).unwrap());
    builder
}

#[tokio::test]
async fn a_large_tree_has_the_bytes_of_an_ordinary_one_and_is_searched_verified_and_pruned() {
    let (_, repository) = create().await;
    let lock = repository.lock(LockKind::Shared).await.unwrap();
    let writer = Writer::new(&lock);
    let ids = writer.save(BlobKind::Data, chunks([1, 2])).await.unwrap();
    let mut backups = Vec::new();
    for count in [0, 2047, 2048, 5000] {
        // Only the last entry needs the second chunk.
        let nodes: Vec<Node> = (1..=count).map(|number| entry(number, ids[usize::from(number == 5000)])).collect();
        let id = writer.save_entries(builder_of(nodes.iter().cloned())).await.unwrap();
        backups.push(writer.commit(&manifest_of(id)).await.unwrap());
        let whole = Tree::new(nodes).unwrap();
        assert!(id == Id::of(&whole.encode()) && repository.tree(id).await.unwrap() == whole, "{count}");
        let paged = repository.paged_tree(id).await.unwrap();
        for node in whole.into_nodes() {
            assert_eq!(paged.find(&node.name.0).unwrap(), Some(node));
        }
        for absent in [&b""[..], b"8", b"z"] {
            assert_eq!(paged.find(absent).unwrap(), None);
        }
    }
    let repeated = builder_of((0..5000).chain([7]).map(|number| entry(number, ids[0])));
    assert_eq!(writer.save_entries(repeated).await.unwrap_err().kind, ErrorKind::Damaged);
    drop(writer);
    lock.release_after(Ok(())).await.unwrap();

    for id in &backups[..3] {
        repository.remove_manifest(*id).await.unwrap();
    }
    for _ in 0..2 {
        prune(&repository).await.unwrap();
    }
    assert_eq!(verify(&repository).await, (Vec::new(), 0));
    assert!(repository.has_all(BlobKind::Data, &ids));
}

/// The highest resident size since the last call.
fn peak_bytes() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).unwrap();
    std::fs::write("/proc/self/clear_refs", "5").unwrap();
    line.trim_end_matches("kB").trim().parse::<u64>().unwrap() << 10
}

/// Whole trees would take more than 900 bytes for each entry.
#[tokio::test]
async fn the_next_backup_of_a_large_directory_takes_300_bytes_for_each_entry() {
    // By default, glibc keeps freed buffers in each thread's arena, so the peak depends on which thread ran a task.
    // With a fixed threshold it returns them at once. It reads the variable only at the start of a process.
    const THRESHOLD: &str = "MALLOC_MMAP_THRESHOLD_";
    if env::var_os(THRESHOLD).is_none() {
        let mut again = Command::new(env::current_exe().unwrap());
        again.args(["--exact", thread::current().name().unwrap()]).env(THRESHOLD, "65536");
        let output = again.output().unwrap();
        let report = String::from_utf8_lossy(&output.stdout);
        assert!(output.status.success() && report.contains(" 1 passed"), "{report}");
        return;
    }
    let count: u64 = tests_kit::count(60_000, 1_000_000);
    let directory = tempfile::tempdir().unwrap();
    let repository = Repository::create(Arc::new(crate::Directory::new(directory.path())), PASSPHRASE).await.unwrap();
    let lock = repository.lock(LockKind::Shared).await.unwrap();
    let writer = Writer::new(&lock);
    let entries = || (0..count).map(|number| entry(number, Id::of(&number.to_be_bytes())));
    peak_bytes();
    let before = peak_bytes();
    let first = writer.save_entries(builder_of(entries())).await.unwrap();
    writer.flush().await.unwrap();
    let old = repository.paged_tree(first).await.unwrap();
    assert_ne!(writer.save_entries(builder_of(entries().skip(1))).await.unwrap(), first);
    writer.flush().await.unwrap();
    assert!(old.find(&entry(0, first).name.0).unwrap().is_some());
    let growth = peak_bytes() - before;
    assert!(growth < (16 << 20) + 300 * count, "{growth} bytes for {count} entries");
}
