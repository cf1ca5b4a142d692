//! Volumes, with a metadata server in this process.

use std::collections::BTreeMap;

use bytes::Bytes;
use client::{ErrorKind, Result};
use filesystem::{Credentials, FileSystem, MountOptions, VolumeAdmin};
use futures::future::try_join_all;
use jobs::Meter;
use mds::MdsSettings;
use nix::libc::O_WRONLY;

use super::{all::command, flip_a_bit, kill_backup, noise, packs, s3_site::S3Site};
use crate::{
    Backup, RestoreOptions, Source, content_times,
    last_sync::{SECONDARY_KEY, SYNCED_KEY, VOLUME_OBJECT},
    limit_to_last_syncs, remove_base_snapshots, restore,
    volume::Volume,
};

const FILE_BYTES: u64 = 100_000;

pub(super) async fn mount(site: &S3Site, path: &str) -> Result<FileSystem> {
    let mut options = MountOptions::default();
    path.clone_into(&mut options.path);
    FileSystem::mount(&site.cluster, "home", options).await
}

#[tokio::test]
async fn hard_links_are_read_once_and_damage_costs_one_file_until_the_next_backup() -> Result<()> {
    let site = S3Site::start().await;
    let settings = MdsSettings::new(site.daemons.config().clone(), "a", "127.0.0.1:0".parse().unwrap());
    tokio::spawn(mds::run(settings, drop, std::future::pending()));
    command(&site.cluster, "fs volume create home").await;
    let (files, root) = (mount(&site, "/").await?, &Credentials::root());
    let day = files.mkdir(files.root(), b"day", 0o755, 0, root).await?.id;
    for name in *b"abc" {
        let (attr, handle) = files.create(files.root(), &[name], 0o644, 0, O_WRONLY, root).await?;
        files.write_at(handle, 0, &noise(name.into(), FILE_BYTES)).await?;
        files.close(handle).await?;
        for parent in [files.root(), day] {
            files.link(attr.id, parent, &[name; 2], root).await?;
        }
    }
    files.unmount().await?;
    let first = site.back_up("volume:home").await;
    assert_eq!((first.summary.bytes_read, first.summary.size), (3 * FILE_BYTES, 9 * FILE_BYTES));

    let [trees, data] = &packs(site.directory.path())[..] else { panic!("expected two packs") };
    flip_a_bit(data, 1000);
    let error = site.restore(&first, "volume:home/part", false).await.unwrap_err();
    assert!(error.kind == ErrorKind::Damaged && error.message.matches("is damaged").count() == 3, "{error}");
    let part = mount(&site, "/volumes/part").await?;
    assert_eq!(part.read_dir(part.root(), 2, root).await?.len(), 5);
    part.unmount().await?;

    assert_eq!(site.back_up("volume:home").await.summary.bytes_read, FILE_BYTES);
    // The backup itself meets this damage.
    flip_a_bit(trees, 20);
    site.back_up("volume:home").await;
    site.restore(&first, "volume:home/whole", false).await?;
    for (target, kind, advice) in [
        ("volume:home/part", ErrorKind::Exists, "--force --skip-unchanged"),
        ("volume:other", ErrorKind::NotFound, "`ika fs volume create other`"),
    ] {
        let error = site.restore(&first, target, false).await.unwrap_err();
        assert!(error.kind == kind && error.message.contains(advice), "{error}");
    }
    for (skips_unchanged, fetched) in [(true, 1), (true, 0), (false, 3)] {
        let (target, meter) = (Some("volume:home/part".parse()?), Meter::new(None));
        let options = RestoreOptions { target, force: true, skips_unchanged, ..RestoreOptions::default() };
        Box::pin(restore(&site.cluster, &site.repository, &first, &options, &meter)).await?;
        assert_eq!((meter.transferred(), meter.progress().done), (fetched * FILE_BYTES, 9 * FILE_BYTES));
    }

    remove_base_snapshots(&site.cluster, &[site.repository.id()].into()).await?;
    let admin = Volume::find(&site.cluster, "home", None).await?.admin(&site.cluster).await?;
    assert!(admin.snapshots().await?.is_empty());
    admin.close().await;
    Ok(())
}

#[tokio::test]
async fn restored_directories_share_the_commits_of_the_journal() -> Result<()> {
    const PARENTS: u8 = 20;
    const CHILDREN: u8 = 20;
    let site = S3Site::start().await;
    let settings = MdsSettings::new(site.daemons.config().clone(), "a", "127.0.0.1:0".parse().unwrap());
    tokio::spawn(mds::run(settings, drop, std::future::pending()));
    command(&site.cluster, "fs volume create home").await;
    command(&site.cluster, "fs subvolume create home copy").await;
    let (files, root) = (mount(&site, "/").await?, &Credentials::root());
    let mut saved = Vec::new();
    for outer in (0..PARENTS).map(|number| format!("/{number}")) {
        let parent = files.mkdir(files.root(), &outer.as_bytes()[1..], 0o750, 0, root).await?.id;
        let names = Vec::from_iter((0..CHILDREN).map(|number| number.to_string()));
        let children =
            try_join_all(names.iter().map(|name| files.mkdir(parent, name.as_bytes(), 0o755, 0, root))).await?;
        let (_, handle) = files.create(children[0].id, b"file", 0o644, 0, O_WRONLY, root).await?;
        files.write_at(handle, 0, outer.as_bytes()).await?;
        files.close(handle).await?;
        saved.extend(names.iter().map(String::as_str).chain(["0/file"]).map(|name| format!("{outer}/{name}")));
        saved.push(outer);
    }
    let (backup, copy) = (site.back_up("volume:home").await, mount(&site, "/volumes/copy").await?);
    copy.unmount().await?;

    let pool = Volume::find(&site.cluster, "home", Some("copy")).await?.metadata_pool(&site.cluster).await?;
    let before = pool.object("journal").stat().await?.user_version;
    site.restore(&backup, "volume:home/copy", false).await?;
    let commits = pool.object("journal").stat().await?.user_version - before;
    // Each directory has two changes.
    assert!(commits < u64::from(PARENTS) * u64::from(CHILDREN), "{commits} commits");

    let describe = async |path: String| {
        let found = files.walk(files.root(), path.as_bytes(), false, root).await;
        found.map(|attr| (attr.kind, attr.mode, attr.size, attr.mtime))
    };
    for path in saved {
        assert_eq!(describe(format!("/volumes/copy{path}")).await?, describe(path).await?);
    }
    Ok(files.unmount().await?)
}

#[tokio::test]
async fn killed_backups_of_a_volume_do_not_pile_up_snapshots() -> Result<()> {
    let site = S3Site::start().await;
    let settings = MdsSettings::new(site.daemons.config().clone(), "a", "127.0.0.1:0".parse().unwrap());
    tokio::spawn(mds::run(settings, drop, std::future::pending()));
    command(&site.cluster, "fs volume create home").await;
    let files = mount(&site, "/").await?;
    let (_, handle) = files.create(files.root(), b"a", 0o644, 0, O_WRONLY, &Credentials::root()).await?;
    files.write_at(handle, 0, &noise(1, FILE_BYTES)).await?;
    files.close(handle).await?;
    files.unmount().await?;
    for _ in 0..7 {
        kill_backup(&site.cluster, &site.repository, "volume:home").await?;
    }
    let admin = Volume::find(&site.cluster, "home", None).await?.admin(&site.cluster).await?;
    assert_eq!(admin.snapshots().await?.len(), 5);
    admin.close().await;
    Ok(())
}

#[tokio::test]
async fn another_backup_of_the_same_sync_does_not_make_a_secondary_younger() -> Result<()> {
    let site = S3Site::start().await;
    let settings = MdsSettings::new(site.daemons.config().clone(), "a", "127.0.0.1:0".parse().unwrap());
    tokio::spawn(mds::run(settings, drop, std::future::pending()));
    command(&site.cluster, "fs volume create home").await;
    let mirror = VolumeAdmin::open_for_mirror(&site.cluster, "home", None).await?;
    mirror.set_read_only(true).await?;
    let mut backups: Vec<Backup> = Vec::new();
    for sync in [".mirror.1", ".mirror.2"] {
        mirror.create_snapshot(sync).await?;
        let first = site.back_up("volume:home").await;
        let (second, first_ms) = (site.back_up("volume:home").await, first.manifest.time.milliseconds());
        assert!(second.manifest.time > first.manifest.time);
        backups.extend([first, second]);
        assert_eq!(Vec::from_iter(content_times(&backups).into_values()), [first_ms]);
        mirror.remove_snapshot(sync).await?;
        let [base] = &mirror.snapshots().await?[..] else { panic!("expected only the base of the next backup") };
        assert_eq!(Some(base.number), backups.last().map(|backup| backup.summary.snapshot));
    }
    mirror.close().await;
    Ok(())
}

#[tokio::test]
async fn no_backup_of_a_secondary_volume_is_younger_than_its_last_sync() -> Result<()> {
    let site = S3Site::start().await;
    command(&site.cluster, "fs volume create home").await;
    let pool = Volume::find(&site.cluster, "home", None).await?.metadata_pool(&site.cluster).await?;
    let source: Source = "volume:home".parse()?;
    let content_ms = async |backup_ms: u64| {
        let mut times = BTreeMap::from([(source.clone(), backup_ms)]);
        Box::pin(limit_to_last_syncs(&site.cluster, &mut times)).await;
        times[&source]
    };
    assert_eq!(content_ms(5000).await, 5000);
    let sync = ".mirror.0000000000000007-1234-00000009";
    for (key, value, expected_ms) in [(SYNCED_KEY, sync, 5000), (SECONDARY_KEY, "", 1234)] {
        let entries = BTreeMap::from([(key.as_bytes().to_vec(), Bytes::from(value))]);
        pool.object(VOLUME_OBJECT).omap_set(entries).await?;
        assert_eq!(content_ms(5000).await, expected_ms);
    }
    assert_eq!(content_ms(1000).await, 1000);
    Ok(())
}
