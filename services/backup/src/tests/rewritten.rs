//! Backups that another program has rewritten, and bucket backups of release 4.

use std::sync::Arc;

use backup_repository::{BlobKind, Id, LockKind, Manifest, Node, NodeKind, Repository, Timestamp, Tree, Writer};
use block::OpenOptions;
use client::ErrorKind;
use serde_json::{Value, json};

use super::{MIB, Site, content, s3_site::S3Site};
use crate::{Backup, check_rewritten, restore_state_files};

const TAG: &str = "<Key>class</Key><Value>top secret+</Value>";

/// Changes a node, which has this path. `false` removes it.
type Edit<'a> = &'a dyn Fn(&str, &mut Node) -> bool;

async fn rewrite_tree(repository: &Repository, writer: &Writer<'_>, tree: Id, path: &str, edit: Edit<'_>) -> Id {
    let mut nodes = Vec::new();
    for mut node in repository.tree(tree).await.unwrap().into_nodes() {
        let path = format!("{path}/{}", node.name);
        if let Some(subtree) = node.subtree {
            node.subtree = Some(Box::pin(rewrite_tree(repository, writer, subtree, &path, edit)).await);
        }
        nodes.extend(edit(&path, &mut node).then_some(node));
    }
    writer.save_tree(&Tree::new(nodes).unwrap()).await.unwrap()
}

/// Stores a changed copy of a backup without its summary, as restic does.
pub(super) async fn rewrite(repository: &Arc<Repository>, backup: &Backup, edit: Edit<'_>) -> Backup {
    let lock = repository.lock(LockKind::Shared).await.unwrap();
    let writer = Writer::new(&lock);
    let tree = rewrite_tree(repository, &writer, backup.manifest.tree, "", edit).await;
    let manifest = Manifest { tree, ika: Value::Null, ..backup.manifest.clone() };
    let id = writer.commit(&manifest).await;
    drop(writer);
    Backup::of(lock.release_after(id).await.unwrap(), manifest).unwrap()
}

/// Removes the first chunk of the files with these paths, as `restic repair snapshots` does if it is lost.
pub(super) fn cut<'a>(paths: &'a [&str], chunk_bytes: u64) -> impl Fn(&str, &mut Node) -> bool + 'a {
    move |path, node| {
        if paths.contains(&path) {
            node.content.as_mut().unwrap().remove(0);
            node.size = node.size.saturating_sub(chunk_bytes);
        }
        true
    }
}

#[test]
fn an_image_that_may_have_been_cut_is_never_restored_as_whole() {
    testing::run(async |pool| {
        let mut site = Site::new(pool.cluster()).await?;
        let image = site.create("disk", MIB).await?;
        site.write(&image, 0, MIB).await?;
        let backup = site.back_up("disk").await?;
        for paths in [&["/image.raw"][..], &["/image.raw", "/contents.json"]] {
            let repaired = rewrite(&site.repository, &backup, &cut(paths, 64 << 10)).await;
            assert_eq!(check_rewritten(&site.repository, &repaired).await.unwrap_err().kind, ErrorKind::Damaged);
            let error = site.restore(&repaired, false).await.unwrap_err();
            assert!(error.kind == ErrorKind::Damaged && error.message.contains("cut"), "{error}");
        }
        let tagged = rewrite(&site.repository, &backup, &|_, _| true).await;
        check_rewritten(&site.repository, &tagged).await?;
        assert!(site.restore(&tagged, false).await? == content(&image).await?);

        let of_release_4 = rewrite(&site.repository, &backup, &|path, _| path != "/contents.json").await;
        assert!(check_rewritten(&site.repository, &of_release_4).await.unwrap_err().message.contains("release 4"));
        assert_eq!(site.restore(&of_release_4, true).await.unwrap_err().kind, ErrorKind::Exists);
        assert!(site.images.trash_list().await?.is_empty());
        site.images.rename("copy", "good").await?;
        let error = site.restore(&of_release_4, false).await.unwrap_err();
        assert!(error.kind == ErrorKind::Damaged && error.message.contains("cannot be checked"), "{error}");
        let copy = site.images.open("copy", &OpenOptions::read_only()).await?;
        assert!(content(&copy).await? == content(&image).await?);
        copy.close().await?;
        image.close().await
    });
}

#[tokio::test]
async fn the_whole_objects_of_a_cut_backup_are_restored_and_the_others_named() {
    let site = S3Site::start().await;
    site.ada.0.create_bucket("data").await.unwrap();
    site.ada.put("data/cut", &[], vec![1; (1 << 20) + 1]).await;
    site.ada.put("data/directory/lost", &[], "x").await;
    site.ada.put("data/whole", &[("x-amz-meta-by", "ada")], "whole").await;
    let backup = site.back_up("bucket:data").await;
    let shorten = cut(&["/objects/cut"], MIB);
    let edit = |path: &str, node: &mut Node| shorten(path, node) && path != "/objects/directory/lost";
    let repaired = rewrite(&site.repository, &backup, &edit).await;
    let checked = check_rewritten(&site.repository, &repaired).await.unwrap_err();
    for error in [checked, site.restore(&repaired, "bucket:copy", false).await.unwrap_err()] {
        assert!(error.message.contains("`cut`") && error.message.contains("`directory/lost`"), "{error}");
    }
    assert_eq!(site.ada.keys("copy").await, ["whole"]);
    assert_eq!(site.ada.get_with("copy/whole", &[], &[]).await.unwrap().0["x-amz-meta-by"], "ada");

    let repaired = rewrite(&site.repository, &backup, &cut(&["/records.jsonl"], 0)).await;
    assert_eq!(check_rewritten(&site.repository, &repaired).await.unwrap_err().kind, ErrorKind::Damaged);
    let without_records = rewrite(&site.repository, &backup, &|path, _| path != "/records.jsonl").await;
    assert_eq!(site.restore(&without_records, "bucket:none", false).await.unwrap_err().kind, ErrorKind::Damaged);
    assert!(site.ada.keys("none").await.is_empty());
}

#[tokio::test]
async fn a_cut_file_of_the_clusters_state_is_not_written() {
    let site = S3Site::start().await;
    let backup = site.back_up("cluster").await;
    let repaired = rewrite(&site.repository, &backup, &cut(&["/monitors.backup"], MIB)).await;
    let scratch = tempfile::tempdir().unwrap();
    let state = scratch.path().join("state");
    let error = restore_state_files(&site.repository, &repaired, &state).await.unwrap_err();
    assert!(error.message.contains("`monitors.backup` was cut"), "{error}");
    assert!(state.join("auth.json").exists() && !state.join("monitors.backup").exists());

    let of_release_4 = rewrite(&site.repository, &backup, &|path, _| path != "/contents.json").await;
    let unchecked = scratch.path().join("unchecked");
    let outcome: client::Result<()> = restore_state_files(&site.repository, &of_release_4, &unchecked).await;
    assert_eq!(outcome.unwrap_err().kind, ErrorKind::Damaged);
    assert!(unchecked.join("monitors.backup").exists());
}

/// Stores the bucket `data` as release 4 did. Its object `a` has the bytes `new`, and an earlier version.
async fn back_up_as_release_4(site: &S3Site, modified_ms: u64) -> Backup {
    let lock = site.repository.lock(LockKind::Shared).await.unwrap();
    let writer = Writer::new(&lock);
    let file = async |name: &str, data: String, ika: Value| {
        let mut node = Node::new(name, NodeKind::File, 0o600);
        node.mtime = Timestamp::from_milliseconds(modified_ms);
        node.size = data.len() as u64;
        node.content = Some(writer.save(BlobKind::Data, vec![data.into()]).await.unwrap());
        node.ika = ika;
        node
    };
    let directory = async |name: &str, entry: Node| {
        let mut node = Node::new(name, NodeKind::Dir, 0o700);
        node.subtree = Some(writer.save_tree(&Tree::new(vec![entry]).unwrap()).await.unwrap());
        node
    };
    let settings = json!({ "tagging": format!("<Tagging><TagSet><Tag>{TAG}</Tag></TagSet></Tagging>") });
    let headers = json!({ "etag": "\"22af645d1859cb5ca6da0c484f1f37ea\"", "x-amz-meta-by": "ada" });
    let current = json!({ "headers": headers, "settings": settings });
    let earlier = json!({ "headers": {}, "settings": settings, "standing": { "newer": 1, "is_marker": false } });
    let versioning = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    let properties = json!({ "version": 1, "owner": "ada", "quota": {}, "rate_limit": {}, "settings": { "versioning": versioning } });
    let root = vec![
        directory("objects", file("a", "new".into(), current).await).await,
        directory("versions", file("a@1", "old".into(), earlier).await).await,
        file("bucket.json", properties.to_string(), Value::Null).await,
    ];
    let manifest = Manifest {
        time: Timestamp::from_milliseconds(modified_ms),
        tree: writer.save_tree(&Tree::new(root).unwrap()).await.unwrap(),
        paths: vec!["/bucket/data".into()],
        hostname: site.cluster.map().cluster.to_string(),
        tags: vec!["ika:bucket:data".into()],
        ika: json!({ "origin": "bucket data" }),
    };
    let id = writer.commit(&manifest).await.unwrap();
    Backup::of(id, manifest).unwrap()
}

#[tokio::test]
async fn an_object_of_release_4_never_appears_without_its_tags() {
    let site = S3Site::start().await;
    let backup = back_up_as_release_4(&site, 1).await;
    let restore = async { site.restore(&backup, "bucket:data", false).await.unwrap() };
    let first_read = async {
        loop {
            match site.ada.get_with("data/a", &[], &[]).await {
                Ok((headers, _)) => break headers,
                Err(_) => tokio::task::yield_now().await,
            }
        }
    };
    let (_, headers) = futures::join!(restore, Box::pin(first_read));
    assert!(headers.contains_key("x-amz-tagging-count"), "{headers:?}");
    assert!(site.ada.setting("data/a", "tagging").await.contains(TAG));
}

#[tokio::test]
async fn a_bucket_backup_of_release_4_is_restored_and_continued() {
    let site = S3Site::start().await;
    site.ada.0.create_bucket("data").await.unwrap();
    site.ada.put("data/a", &[], "new").await;
    let modified_ms = site.ada.0.raw_list("data", None).await.unwrap().objects[0].modified_ms;
    let backup = back_up_as_release_4(&site, modified_ms).await;
    assert_eq!(site.back_up("bucket:data").await.summary.bytes_read, 0);
    let tagged = rewrite(&site.repository, &backup, &|_, _| true).await;
    check_rewritten(&site.repository, &tagged).await.unwrap();
    for (backup, bucket) in [(&backup, "copy"), (&tagged, "tagged")] {
        assert_eq!(site.restore(backup, &format!("bucket:{bucket}"), false).await, Ok(Vec::new()));
        let (headers, data) = site.ada.get_with(&format!("{bucket}/a"), &[], &[]).await.unwrap();
        assert_eq!((headers["x-amz-meta-by"].as_str(), &data[..]), ("ada", &b"new"[..]));
        assert_eq!(site.ada.0.raw_history(bucket, "a").await.unwrap().len(), 2);
    }

    let drop_attributes = |_: &str, node: &mut Node| {
        node.ika = Value::Null;
        true
    };
    let repaired = rewrite(&site.repository, &backup, &drop_attributes).await;
    assert_eq!(check_rewritten(&site.repository, &repaired).await.unwrap_err().kind, ErrorKind::Damaged);
    assert_eq!(site.restore(&repaired, "bucket:copy", true).await.unwrap_err().kind, ErrorKind::Exists);
    let error = site.restore(&repaired, "bucket:bare", false).await.unwrap_err();
    assert!(error.message.contains("only the bytes of the current objects"), "{error}");
    assert_eq!(site.ada.get("bare/a").await.unwrap(), "new");
}
