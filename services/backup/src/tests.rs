//! Backups on a cluster in memory. The tests with mounts and with restic are in `tests/compat`.

mod accounts;
mod all;
mod buckets;
mod continuing;
mod cost_laws;
mod memory;
mod migration;
mod objects;
mod parts;
mod redundancy;
mod remotes;
mod replication;
mod reverts;
mod rewritten;
mod s3_site;
mod schedules;
mod volumes;

use std::{
    fs,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use backup_repository::{Directory, Id, Node, Repository};
use block::{CreateOptions, Image, Images, OpenOptions};
use block_transfer::StagedImage;
use bytes::Bytes;
use client::{Cluster, Error, ErrorKind, Result};
use jobs::Meter;
use types::{Seed, SeededRandom};

use crate::{Backup, Catalog, Remote, RestoreOptions, Session, Source, restore, saver::Layout};

const MIB: u64 = 1 << 20;

struct Site {
    cluster: Cluster,
    images: Images,
    repository: Arc<Repository>,
    random: SeededRandom,
    directory: tempfile::TempDir,
}

impl Site {
    async fn new(cluster: &Cluster) -> Result<Self> {
        let directory = tempfile::tempdir().unwrap();
        let repository = Repository::create(Arc::new(Directory::new(directory.path())), "secret").await?;
        let (images, random) = (Images::new(cluster, "demo", "").await?, SeededRandom::new(Seed(1)));
        Ok(Self { cluster: cluster.clone(), images, repository, random, directory })
    }

    async fn create(&self, name: &str, size: u64) -> Result<Image> {
        self.images.create(name, size, &CreateOptions { object_size: Some(MIB), data_pool: None }).await?;
        self.images.open(name, &OpenOptions::default()).await
    }

    async fn write(&mut self, image: &Image, offset: u64, length: u64) -> Result<()> {
        let mut data = vec![0; usize::try_from(length).unwrap()];
        data.chunks_mut(8).for_each(|word| word.copy_from_slice(&self.random.draw().to_le_bytes()[..word.len()]));
        image.write(offset, data.into()).await
    }

    async fn back_up(&self, name: &str) -> Result<Backup> {
        let session = Session::begin(&self.repository).await?;
        let source = format!("image:demo/{name}").parse()?;
        let outcome = Box::pin(session.back_up(&self.cluster, &source, None, &Meter::new(None))).await;
        session.end(outcome).await
    }

    async fn restore(&self, backup: &Backup, force: bool) -> Result<Bytes> {
        let options = RestoreOptions { target: Some("image:demo/copy".parse()?), force, ..RestoreOptions::default() };
        Box::pin(restore(&self.cluster, &self.repository, backup, &options, &Meter::new(None))).await?;
        let copy = self.images.open("copy", &OpenOptions::read_only()).await?;
        let bytes = content(&copy).await;
        copy.close().await.and(bytes)
    }
}

async fn content(image: &Image) -> Result<Bytes> {
    image.read(0, usize::try_from(image.size()).unwrap()).await
}

/// Drops a backup at its first read of data.
async fn kill_backup(cluster: &Cluster, repository: &Arc<Repository>, source: &str) -> Result<()> {
    let (session, source, meter) = (Session::begin(repository).await?, source.parse()?, Meter::new(Some(1)));
    let reading = async {
        while meter.transferred() == 0 {
            tokio::task::yield_now().await;
        }
    };
    tokio::select! {
        outcome = Box::pin(session.back_up(cluster, &source, None, &meter)) => panic!("it has ended: {outcome:?}"),
        () = reading => {}
    }
    session.end(Ok(())).await
}

fn noise(seed: u64, bytes: u64) -> Vec<u8> {
    let mut random = SeededRandom::new(Seed(seed));
    (0..bytes / 8).flat_map(|_| random.draw().to_le_bytes()).collect()
}

/// The packs of a repository, smallest first.
fn packs(repository: &Path) -> Vec<PathBuf> {
    let entries = |path: &Path| fs::read_dir(path).unwrap().map(|entry| entry.unwrap().path());
    let mut packs: Vec<_> = entries(&repository.join("data")).flat_map(|directory| entries(&directory)).collect();
    packs.sort_by_key(|pack| pack.metadata().unwrap().len());
    packs
}

fn flip_a_bit(pack: &Path, offset: usize) {
    let mut bytes = fs::read(pack).unwrap();
    bytes[offset] ^= 1;
    fs::remove_file(pack).and_then(|()| fs::write(pack, bytes)).unwrap();
}

#[test]
fn an_image_keeps_its_chunks_when_it_is_enlarged_and_when_it_is_restored() {
    testing::run(async |pool| {
        let mut site = Site::new(pool.cluster()).await?;
        site.images.create("disk", 2 * MIB, &CreateOptions { object_size: Some(32 * MIB), data_pool: None }).await?;
        let image = site.images.open("disk", &OpenOptions::default()).await?;
        site.write(&image, 0, 2 * MIB).await?;
        let original = content(&image).await?;
        site.back_up("disk").await?;
        image.resize(17 << 30, false, &|_, _| {}).await?;
        image.close().await?;
        let enlarged = site.back_up("disk").await?;
        assert!(enlarged.summary.bytes_read == 0 && enlarged.summary.bytes_sent < MIB / 10, "{:?}", enlarged.summary);
        let options = RestoreOptions { force: true, ..RestoreOptions::default() };
        Box::pin(restore(&site.cluster, &site.repository, &enlarged, &options, &Meter::new(None))).await?;
        assert!(site.back_up("disk").await?.summary.bytes_sent < MIB / 10);
        let restored = site.images.open("disk", &OpenOptions::read_only()).await?;
        assert!(restored.read(0, original.len()).await? == original);
        restored.close().await
    });
    let mut old = Node::default();
    (old.size, old.content) = ((128 << 10) + 1, Some(vec![Id::of(b""); 2]));
    let chunk_kib = |size| Layout::following(Some(&old), size, 64 << 10).unwrap().chunk_bytes >> 10;
    assert_eq!([MIB, 256 << 30, (256 << 30) + 1].map(chunk_kib), [128, 128, 2048]);
}

#[test]
fn a_change_of_one_percent_costs_at_most_three() {
    testing::run(async |pool| {
        let (mut site, size) = (Site::new(pool.cluster()).await?, 50 * MIB);
        let image = site.create("disk", size).await?;
        site.write(&image, 0, size).await?;
        let (first, original) = (site.back_up("disk").await?, content(&image).await?);
        assert_eq!((first.summary.size, first.summary.bytes_read), (size, size));
        // Eight unaligned writes of 64 KiB.
        for at in 0..8 {
            site.write(&image, at * 6 * MIB + 12_345, 64 << 10).await?;
        }
        let second = site.back_up("disk").await?;
        let cost = second.summary.bytes_read.max(second.summary.bytes_sent);
        assert!(cost <= size * 3 / 100, "{:?}", second.summary);
        assert_eq!(site.back_up("disk").await?.summary.bytes_read, 0);
        assert_eq!(image.snapshots().await?.len(), 1);

        assert!(site.restore(&second, false).await? == content(&image).await?);
        assert_eq!(site.restore(&first, false).await.unwrap_err().kind, ErrorKind::Exists);
        assert!(site.restore(&first, true).await? == original);
        assert_eq!(site.images.trash_list().await?.len(), 1);
        image.close().await
    });
}

#[test]
fn exactly_one_share_of_a_verification_finds_a_damaged_pack() {
    testing::run(async |pool| {
        let mut site = Site::new(pool.cluster()).await?;
        let image = site.create("disk", MIB).await?;
        site.write(&image, 0, MIB).await?;
        let backup = site.back_up("disk").await?;
        flip_a_bit(packs(site.directory.path()).last().unwrap(), 500_000);
        let mut damaged = 0;
        for shares in [0..=0x7fff, 0x8000..=0xffff] {
            let report = site.repository.verify_shares(&[(backup.id, backup.manifest.clone())], shares).await?;
            damaged += report.damaged_backups.len();
        }
        assert_eq!(damaged, 1);
        image.close().await
    });
}

#[test]
fn each_backup_of_a_clone_restores_after_discards_resizes_rollbacks_and_lost_snapshots() {
    tests_kit::for_each_seed(1..2, back_up_a_changing_clone);
}

fn back_up_a_changing_clone(seed: Seed) {
    testing::run(async |pool| {
        let mut site = Site::new(pool.cluster()).await?;
        site.random = SeededRandom::new(seed);
        let parent = site.create("parent", 3 * MIB).await?;
        site.write(&parent, 0, 3 * MIB).await?;
        parent.snapshot_create("base").await?;
        site.images.create_clone(&"demo/parent@base".parse()?, "disk", &CreateOptions::default()).await?;
        let image = site.images.open("disk", &OpenOptions::default()).await?;
        image.snapshot_create("start").await?;
        for round in 0..40 {
            for _ in 0..2 {
                let offset = site.random.below(image.size());
                let length = 1 + site.random.below(image.size() - offset);
                match site.random.below(12) {
                    0..4 => site.write(&image, offset, length.min(200_000)).await?,
                    4..7 => image.discard(offset, length).await?,
                    7..10 => image.resize(1 + site.random.below(4 * MIB), true, &|_, _| {}).await?,
                    10 => image.snapshot_rollback("start", &|_, _| {}).await?,
                    _ => {
                        for snapshot in image.snapshots().await?.iter().skip(1) {
                            image.snapshot_remove(&snapshot.name).await?;
                        }
                    }
                }
            }
            if round == 30 {
                image.flatten(&|_, _| {}).await?;
            }
            let backup = site.back_up("disk").await?;
            assert!(site.restore(&backup, false).await? == content(&image).await?, "round {round}");
            site.images.remove("copy", &|_, _| {}).await?;
        }
        image.close().await.and(parent.close().await)
    });
}

#[test]
fn the_backup_of_a_secondary_has_its_last_complete_sync() {
    testing::run(async |pool| {
        let mut site = Site::new(pool.cluster()).await?;
        let image = site.create("disk", MIB).await?;
        image.set_write_protected(true).await?;
        assert!(site.back_up("disk").await.unwrap_err().message.contains("no complete sync"));
        image.set_write_protected(false).await?;
        site.write(&image, 0, MIB).await?;
        image.snapshot_create_any(".mirror.1", None).await?;
        let complete = content(&image).await?;
        site.write(&image, 0, 4096).await?;
        image.set_write_protected(true).await?;
        let (first, second) = (site.back_up("disk").await?, site.back_up("disk").await?);
        assert_eq!((first.summary.bytes_read, second.summary.bytes_read), (MIB, 0));
        assert!(site.restore(&second, false).await? == complete);
        image.close().await
    });
}

#[test]
fn a_source_never_selects_among_the_backups_of_other_clusters() {
    testing::run(async |pool| {
        let site = Site::new(pool.cluster()).await?;
        site.create("disk", MIB).await?.close().await?;
        let mut backups = vec![site.back_up("disk").await?, site.back_up("disk").await?];
        (backups[0].manifest.hostname, backups[1].manifest.hostname) = ("east".to_owned(), "west".to_owned());
        let ([east, west], mut catalog) = ([backups[0].id, backups[1].id], Catalog::read(&site.repository).await?);
        catalog.backups = backups;
        let (own, others) = catalog.select_for("image:demo/disk", Some("east"))?;
        assert_eq!((own.id, others.len(), others[0].id), (east, 1, west));
        assert!(catalog.select_for("image:demo/disk", Some("new")).unwrap_err().message.contains(&west.short()));
        assert_eq!(catalog.select_for(&west.short(), Some("east"))?.0.id, west);
        Ok(())
    });
}

#[test]
fn no_image_of_a_group_changes_while_another_snapshot_is_taken_with_it() {
    testing::run(async |pool| {
        let site = Site::new(pool.cluster()).await?;
        let (image, group) = (site.create("disk", MIB).await?, site.images.group("machine")?);
        group.create().await?;
        group.add_image(&site.images, image.id()).await?;
        image.write(0, "before".into()).await?;
        let writer = image.clone();
        let try_to_write = async move {
            let write = tokio::time::timeout(Duration::from_millis(500), writer.write(0, "during".into()));
            assert!(write.await.is_err());
            Ok(())
        };
        group.snapshot_create_with("first", Box::pin(try_to_write)).await?;
        let failed = group.snapshot_create_with("second", Box::pin(async { Err(Error::full("no space")) })).await;
        assert_eq!(failed.unwrap_err().kind, ErrorKind::Full);
        let [snapshot] = &group.snapshots().await?[..] else { panic!("the failed snapshot remains") };
        assert_eq!(image.at_snapshot(&snapshot.image_snapshot()).await?.read(0, 6).await?, "before");
        image.close().await
    });
}

#[test]
fn a_restored_image_replaces_the_old_one_in_its_group() {
    testing::run(async |pool| {
        let mut site = Site::new(pool.cluster()).await?;
        let (image, group) = (site.create("copy", MIB).await?, site.images.group("machine")?);
        site.write(&image, 0, 4096).await?;
        image.close().await?;
        group.create().await?;
        group.add_image(&site.images, image.id()).await?;
        let saved = site.restore(&site.back_up("copy").await?, true).await?;
        group.snapshot_create("first").await?;
        let part = group.snapshots().await?[0].image_snapshot();
        let restored = site.images.open("copy", &OpenOptions::read_only()).await?;
        assert!(content(&restored.at_snapshot(&part).await?).await? == saved);
        site.images.trash_remove(image.id(), true, &|_, _| {}).await?;
        restored.close().await
    });
}

#[test]
fn a_repeated_restore_finishes_a_replacement_from_each_step() {
    testing::run(async |pool| {
        let mut site = Site::new(pool.cluster()).await?;
        let (image, group) = (site.create("copy", MIB).await?, site.images.group("machine")?);
        site.write(&image, 0, 4096).await?;
        let saved = content(&image).await?;
        image.close().await?;
        group.create().await?;
        group.add_image(&site.images, image.id()).await?;
        let backup = site.back_up("copy").await?;
        // The next restore continues an image with the backup's object size, and removes any other.
        for (steps, object_size) in [(0, MIB), (1, MIB), (1, 2 * MIB), (2, MIB), (2, 2 * MIB), (3, MIB)] {
            let old_id = site.images.id_of("copy").await?;
            let options = CreateOptions { object_size: Some(object_size), data_pool: None };
            let staged = Box::pin(StagedImage::create(&site.images, "copy.restored", MIB, &options)).await?;
            staged.image().close().await?;
            if steps >= 1 {
                group.add_image(&site.images, staged.image().id()).await?;
            }
            if steps >= 2 {
                site.images.trash_move("copy", Duration::ZERO).await?;
            }
            if steps >= 3 {
                site.images.rename("copy.restored.incomplete", "copy").await?;
            }
            assert!(site.restore(&backup, true).await? == saved, "step {steps}");
            let listed: Vec<String> = site.images.list().await?.into_iter().map(|entry| entry.name).collect();
            let members: Vec<String> = group.images().await?.into_iter().map(|spec| spec.image).collect();
            assert!(listed == ["copy"] && members == ["copy"], "step {steps}: {listed:?} {members:?}");
            site.images.trash_remove(&old_id, true, &|_, _| {}).await?;
        }
        Ok(())
    });
}

#[test]
fn a_restore_names_the_way_past_the_complete_image_of_an_interrupted_one() {
    testing::run(async |pool| {
        let site = Site::new(pool.cluster()).await?;
        for name in ["copy", "copy.restored"] {
            site.create(name, MIB).await?.close().await?;
        }
        let refused = site.restore(&site.back_up("copy").await?, true).await.unwrap_err();
        assert!(refused.message.contains("ika image rm"), "{refused}");
        Ok(())
    });
}

#[test]
fn a_restore_does_not_hide_a_migration_in_the_trash() {
    testing::run(async |pool| {
        let site = Site::new(pool.cluster()).await?;
        site.create("disk", MIB).await?.close().await?;
        let backup = site.back_up("disk").await?;
        let (from, to) = ((&site.images, "disk"), (&site.images, "copy"));
        Box::pin(block_transfer::migration::prepare(from, to, &CreateOptions::default(), &|_, _| {})).await?;
        let refusal = site.restore(&backup, true).await.err();
        assert!(block_transfer::migration::status(&site.images, "copy").await?.is_some());
        assert!(refusal.unwrap().message.contains("is being migrated"));
        Ok(())
    });
}

#[test]
fn killed_backups_do_not_pile_up_snapshots() {
    testing::run(async |pool| {
        let mut site = Site::new(pool.cluster()).await?;
        let image = site.create("disk", MIB).await?;
        site.write(&image, 0, MIB).await?;
        site.back_up("disk").await?;
        site.write(&image, 0, 64 << 10).await?;
        for _ in 0..8 {
            kill_backup(&site.cluster, &site.repository, "image:demo/disk").await?;
        }
        assert_eq!(image.snapshots().await?.len(), 5);
        assert_eq!(site.back_up("disk").await?.summary.bytes_read, 64 << 10);
        image.close().await
    });
}

#[test]
fn the_names_and_layouts_of_stored_backups_are_fixed() {
    for text in ["image:a/b", "image:a/b/c", "group:a/b", "volume:a", "volume:a/b", "bucket:a", "cluster", "all"] {
        assert_eq!(text.parse::<Source>().unwrap().to_string(), text);
    }
    for text in ["", "a/b", "image:", "image:a/b@c", "volume:a/", "volume:a/b/c", "bucket:a/b", "cluster:a", "pool:a"] {
        assert_eq!(text.parse::<Source>().unwrap_err().kind, ErrorKind::Invalid, "{text}");
    }
    let chunk_bytes = |size| Layout::new(size, 64 << 10).ok().map(|layout| layout.chunk_bytes >> 10);
    let sizes = [0, 16 << 30, (16 << 30) + 1, 1 << 40, 32 << 40, (32 << 40) + 1];
    assert_eq!(sizes.map(chunk_bytes), [Some(64), Some(64), Some(128), Some(4096), Some(8192), None]);
    assert_eq!(
        serde_json::to_string(&Remote::new("/a", "b")).unwrap(),
        r#"{"version":1,"location":"/a","passphrase":"b","repository":null,"access_key":null,"secret_key":null,"#
            .to_owned()
            + r#""session_token":null,"region":null,"authorities":null}"#
    );
    let stored = r#"{"version":1,"location":"ika:a","passphrase":"","repository":null,"access_key":null,"#.to_owned()
        + r#""secret_key":null,"session_token":null,"region":null,"authorities":null,"cluster":{"config":{"#
        + r#""cluster":"8f14e45f-ceea-467f-a0e6-d3b0b1a2c3d4","name":"client.a","monitors":["127.0.0.1:1"]},"#
        + r#""key":"uTkTjKXrrE7TuJ68qlu9NZheoKQPAYhBBt5R6sbUvEc="}}"#;
    let remote: Remote = serde_json::from_str(&stored).unwrap();
    assert_eq!(serde_json::to_string(&remote).unwrap(), stored);
    assert!(remote.cluster_config().unwrap().secret.is_some() && remote.check_holds_backups().is_err());
}
