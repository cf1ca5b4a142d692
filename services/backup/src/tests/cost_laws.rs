//! What an insertion costs in files of different sizes, and the memory for a repository of 10 TB.

use std::{
    fmt,
    ops::Range,
    sync::{Arc, Mutex},
};

use async_trait::async_trait;
use backup_repository::{Backend, Directory, Id, LockKind, Repository, generated};
use bytes::Bytes;
use client::Result;
use filesystem::Credentials;
use mds::MdsSettings;
use nix::libc::O_WRONLY;

use super::{MIB, all::command, memory::peak_bytes, noise, packs, s3_site::S3Site, volumes::mount};
use crate::Backup;

/// Two chunks of the largest size, and the trees.
const CHANGE_BYTES_MAX: u64 = 8 * MIB + 20_000;

async fn saved_dump(site: &S3Site, backup: &Backup, directory: &[u8]) -> Result<Vec<u8>> {
    let tree = site.repository.tree(backup.manifest.tree).await?.find(directory).unwrap().subtree.unwrap();
    site.repository.read_all(site.repository.tree(tree).await?.find(b"dump").unwrap()).await
}

#[tokio::test]
async fn a_row_at_the_top_of_an_object_costs_the_same_at_any_size() -> Result<()> {
    let site = S3Site::start().await;
    site.ada.0.create_bucket("dumps").await?;
    for size in [2 * MIB, 20 * MIB] {
        let data = Bytes::from(noise(size, size));
        site.ada.put("dumps/dump", &[], data.slice(100..)).await;
        site.back_up("bucket:dumps").await;
        site.ada.put("dumps/dump", &[], data.clone()).await;
        let backup = site.back_up("bucket:dumps").await;
        assert!(backup.summary.bytes_sent < CHANGE_BYTES_MAX && backup.summary.size == size, "{:?}", backup.summary);
        assert!(saved_dump(&site, &backup, b"objects").await? == data);
    }
    Ok(())
}

#[tokio::test]
async fn a_file_costs_its_change_after_an_insertion_a_write_in_place_and_a_hole() -> Result<()> {
    let site = S3Site::start().await;
    let settings = MdsSettings::new(site.daemons.config().clone(), "a", "127.0.0.1:0".parse().unwrap());
    tokio::spawn(mds::run(settings, drop, std::future::pending()));
    command(&site.cluster, "fs volume create home").await;
    let (files, root) = (mount(&site, "/").await?, &Credentials::root());
    let (data, mut expected) = (noise(1, 17 * MIB), Vec::new());
    for (offset, bytes, read_max, sent_max) in [
        (0, &data[100..], 17 * MIB, 18 * MIB),
        (0, &data[..], 17 * MIB, CHANGE_BYTES_MAX),
        (5 << 20, b"in place", 15 * MIB, CHANGE_BYTES_MAX),
        (30 << 20, b"after a hole", 11 * MIB, CHANGE_BYTES_MAX),
        (9 << 20, b"before a hole", 15 * MIB, CHANGE_BYTES_MAX),
    ] {
        let (_, handle) = files.create(files.root(), b"dump", 0o644, 0, O_WRONLY, root).await?;
        files.write_at(handle, offset as u64, bytes).await?;
        files.close(handle).await?;
        expected.extend(vec![0; (offset + bytes.len()).saturating_sub(expected.len())]);
        expected[offset..][..bytes.len()].copy_from_slice(bytes);
        let backup = site.back_up("volume:home").await;
        let summary = &backup.summary;
        assert!(summary.bytes_read <= read_max && summary.bytes_sent < sent_max, "{offset}: {summary:?}");
        assert!(summary.size == expected.len() as u64 && summary.origin.ends_with(", variable chunks"), "{summary:?}");
        assert!(saved_dump(&site, &backup, b"files").await? == expected, "{offset}");
    }
    // The last new chunk may end where a kept one begins. The next backup must repeat that cut after its loss.
    let (earlier, patch) = (packs(site.directory.path()), noise(2, 4 * MIB));
    let (_, handle) = files.create(files.root(), b"dump", 0o644, 0, O_WRONLY, root).await?;
    files.write_at(handle, 4 * MIB, &patch).await?;
    files.close(handle).await?;
    expected[4 << 20..8 << 20].copy_from_slice(&patch);
    let hit = site.back_up("volume:home").await;
    std::fs::remove_file(packs(site.directory.path()).into_iter().rfind(|pack| !earlier.contains(pack)).unwrap())
        .unwrap();
    site.back_up("volume:home").await;
    assert!(saved_dump(&site, &hit, b"files").await? == expected);
    Ok(files.unmount().await?)
}

/// A directory whose listing also has packs that were never written.
struct Padded(Directory, Mutex<Vec<(Id, u64)>>);

impl fmt::Display for Padded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[async_trait]
impl Backend for Padded {
    async fn prepare(&self) -> Result<()> {
        self.0.prepare().await
    }

    async fn put(&self, path: &str, bytes: Bytes) -> Result<()> {
        self.0.put(path, bytes).await
    }

    async fn put_new(&self, path: &str, bytes: Bytes) -> Result<()> {
        self.0.put_new(path, bytes).await
    }

    async fn get(&self, path: &str, range: Option<Range<u64>>) -> Result<Bytes> {
        self.0.get(path, range).await
    }

    async fn list(&self, directory: &str) -> Result<Vec<(String, u64)>> {
        let mut files = self.0.list(directory).await?;
        if directory == "data" {
            files.extend(
                self.1.lock().unwrap().iter().map(|(id, size)| (format!("data/{:.2}/{id}", id.short()), *size)),
            );
        }
        Ok(files)
    }

    async fn remove(&self, path: &str) -> Result<()> {
        self.0.remove(path).await
    }
}

/// Needs a process of its own, as nextest provides. `IKA_DISK_GIB=16` gives the smallest chunks, and needs 20 GB of disk.
#[tokio::test]
#[ignore = "generates ten million chunks"]
async fn a_prune_of_10_tb_of_disks_stays_within_1_gib() -> Result<()> {
    let disk_bytes = std::env::var("IKA_DISK_GIB").map_or(256, |text| text.parse::<u64>().unwrap()) << 30;
    let chunk_bytes = u32::try_from(crate::saver::Layout::new(disk_bytes, 64 << 10)?.chunk_bytes).unwrap();
    let directory = tempfile::tempdir().unwrap();
    let backend = Arc::new(Padded(Directory::new(directory.path()), Mutex::default()));
    let repository = Repository::create(backend.clone(), "secret").await?;
    let lock = repository.lock(LockKind::Exclusive).await?;
    let mut backups = Vec::new();
    for terabytes in [1, 10] {
        while backups.len() as u64 * disk_bytes < terabytes * 1_000_000_000_000 {
            let mut packs = Vec::new();
            backups.push(generated::add_backup(&lock, disk_bytes, chunk_bytes, &mut packs).await?);
            backend.1.lock().unwrap().extend(packs);
        }
        repository.remove_manifest(backups.remove(0)).await?;
        assert_eq!(lock.prune().await?.retired_bytes / disk_bytes, 1);
        println!("{terabytes} TB took {} MiB", peak_bytes() >> 20);
        assert!(peak_bytes() <= 1 << 30);
    }
    lock.release_after(Ok(())).await
}
