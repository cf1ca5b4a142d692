//! A restore of an image continues where it stopped, and health follows the damage that a verification has found.

use backup_repository::Repository;
use block::OpenOptions;
use client::{ErrorKind, Result};
use futures::StreamExt;
use jobs::Meter;
use serde_json::Value;

use super::{MIB, Site, all::health, content, flip_a_bit, noise, packs, remotes::Service, s3_site::S3Site};
use crate::{
    Backup, DamageReport, RestoreOptions, Session, Source, contents::Contents, lines::LineWriter, restore,
    saver::Labels,
};

/// Returns the bytes that the restore has written.
async fn restore_copy(site: &Site, backup: &Backup) -> Result<u64> {
    let options = RestoreOptions { target: Some("image:demo/copy".parse()?), ..RestoreOptions::default() };
    let meter = Meter::new(None);
    Box::pin(restore(&site.cluster, &site.repository, backup, &options, &meter)).await.map(|_| meter.transferred())
}

#[test]
fn the_next_restore_of_an_image_keeps_exactly_the_chunks_that_are_right() {
    testing::run(async |pool| {
        let mut site = Site::new(pool.cluster()).await?;
        let image = site.create("disk", 12 * MIB + 5).await?;
        site.write(&image, MIB, 4 * MIB).await?;
        site.back_up("disk").await?;
        let earlier = packs(site.directory.path());
        site.write(&image, 6 * MIB, MIB).await?;
        let backup = site.back_up("disk").await?;
        let last = packs(site.directory.path()).into_iter().rfind(|pack| !earlier.contains(pack)).unwrap();
        let service = Service::new(&site.directory, None);
        site.repository = Repository::open(service.clone(), "secret").await?;
        for (scribble, expected) in [(9 * MIB, MIB..2 * MIB + 6), (2 * MIB, 4 * MIB..4 * MIB + 6)] {
            site.repository.load_index().await?;
            *service.refused_pack.lock().unwrap() = Some(last.clone());
            assert_eq!(restore_copy(&site, &backup).await.unwrap_err().kind, ErrorKind::Retry);
            let staged = site.images.open("copy.incomplete", &OpenOptions::default()).await?;
            staged.write(scribble, "a client's bytes".into()).await?;
            staged.close().await?;
            *service.refused_pack.lock().unwrap() = None;
            let written = restore_copy(&site, &backup).await?;
            assert!(expected.contains(&written), "{written}");
            let copy = site.images.open("copy", &OpenOptions::read_only()).await?;
            assert!(content(&copy).await? == content(&image).await?);
            copy.close().await?;
            site.images.remove("copy", &|_, _| {}).await?;
        }
        image.close().await
    });
}

#[tokio::test]
async fn health_names_a_damaged_backup_until_it_is_healed_or_removed() -> Result<()> {
    let site = S3Site::start().await;
    site.ada.0.create_bucket("photos").await?;
    let report = DamageReport(&site.cluster);
    for (size, is_in_source) in [(100_000, true), (200_000, false)] {
        site.ada.put("photos/a", &[], noise(size, size)).await;
        let backup = site.back_up("bucket:photos").await;
        flip_a_bit(packs(site.directory.path()).last().unwrap(), 50_000);
        let verified = site.repository.verify(&[(backup.id, backup.manifest)], true, &|_, _| {}).await?;
        report.note(&site.repository, &verified, false).await?;
        let stored = site.cluster.key_value(&format!("backup/damaged/{}", site.repository.id())).await?.unwrap();
        assert!(
            stored.starts_with(r#"{"backups":{"count":1,"first":[""#)
                && stored.ends_with(r#"]},"is_unrecorded":false}"#)
        );
        report.review(&site.repository).await?;
        assert!(health(&site.cluster, "BACKUP_DAMAGED").await.to_string().contains(&backup.id.short()));
        match is_in_source {
            true => drop(site.back_up("bucket:photos").await),
            false => site.repository.remove_manifest(backup.id).await?,
        }
        report.review(&site.repository).await?;
        assert_eq!(health(&site.cluster, "BACKUP_DAMAGED").await, Value::Null);
    }
    Ok(())
}

#[tokio::test]
async fn no_cache_hides_a_damaged_index_file_that_another_host_has_found() -> Result<()> {
    let site = S3Site::start().await;
    site.ada.0.create_bucket("photos").await?;
    site.ada.put("photos/a", &[], noise(1, 100_000)).await;
    let report = DamageReport(&site.cluster);
    report.choose_cache(&site.repository).await?;
    let first = site.back_up("bucket:photos").await;
    site.repository.load_index().await?;
    for file in std::fs::read_dir(site.directory.path().join("index")).unwrap() {
        flip_a_bit(&file.unwrap().path(), 40);
    }
    let other = Repository::open(Service::new(&site.directory, None), "secret").await?;
    let verified = other.verify(&[(first.id, first.manifest)], false, &|_, _| {}).await?;
    report.note(&other, &verified, false).await?;
    report.choose_cache(&site.repository).await?;
    let second = site.back_up("bucket:photos").await;
    assert!(other.verify(&[(second.id, second.manifest)], true, &|_, _| {}).await?.damaged_backups.is_empty());
    Ok(())
}

#[test]
fn a_damaged_or_lost_chunk_of_records_costs_only_its_own_lines() {
    testing::run(async |pool| {
        let (site, meter) = (Site::new(pool.cluster()).await?, Meter::new(None));
        let (session, source) = (Session::begin(&site.repository).await?, Source::Cluster);
        let saver = session.saver(&site.cluster, &source, Labels { job: None, run: None }, &meter).await?;
        // Each line fills a chunk, and the first two share the largest pack.
        let (mut file, lines) = (LineWriter::new(&saver, "lines"), [1, 2, 3].map(|seed| noise(seed, 24_000)));
        for pack in lines.chunks(2) {
            for line in pack {
                file.add(line).await?;
            }
            saver.writer.flush().await?;
        }
        let backup = saver.commit(vec![file.finish().await?], String::new(), None).await?;
        let pack = packs(site.directory.path()).pop().unwrap();
        for lost in [1, 2] {
            if lost == 1 {
                flip_a_bit(&pack, 20)
            } else {
                std::fs::remove_file(&pack).unwrap()
            }
            site.repository.load_index().await?;
            let chunks = Contents::open(&site.repository, &backup).await?.lines::<Vec<u8>>("lines").await?;
            let read: Vec<_> = chunks.map(|chunk| chunk.map(|it| it.concat()).map_err(|it| it.kind)).collect().await;
            let mut expected = lines.clone().map(Ok);
            expected[..lost].fill(Err(ErrorKind::Damaged));
            assert!(read == expected, "{lost}");
        }
        Ok(())
    });
}

#[tokio::test]
async fn the_restore_of_a_bucket_names_the_keys_whose_records_are_damaged() -> Result<()> {
    let site = S3Site::start().await;
    site.ada.0.create_bucket("photos").await?;
    site.ada.put("photos/empty", &[], "").await;
    let backup = site.back_up("bucket:photos").await;
    let root = site.repository.tree(backup.manifest.tree).await?;
    // The records are the first chunk in the pack of data.
    for pack in packs(site.directory.path()) {
        flip_a_bit(&pack, 20);
        site.repository.load_index().await?;
        if site.repository.read_all(root.find(b"records.jsonl").unwrap()).await.is_err() {
            break;
        }
        flip_a_bit(&pack, 20);
    }
    let error = site.restore(&backup, "bucket:copy", false).await.unwrap_err();
    assert!(error.kind == ErrorKind::Damaged && error.message.contains("keys from the first to the last"), "{error}");
    Ok(())
}
