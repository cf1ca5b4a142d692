//! The source `objects:POOL`.

use std::collections::BTreeMap;

use bytes::Bytes;
use client::{ErrorKind, Object, ObjectName, Pool};
use futures::TryStreamExt;
use tokio::sync::Notify;

use super::{
    all::{back_up_all, command, create_image, restore, sources},
    flip_a_bit, noise, packs,
    rewritten::{cut, rewrite},
    s3_site::S3Site,
};
use crate::{Survey, check_rewritten, list_files};

/// The data, xattrs, omap header, omap and modification time.
type Described = (Bytes, client::XattrMap, Bytes, Vec<(Vec<u8>, Bytes)>, u64);

async fn describe(object: &Object) -> Described {
    let mut omap: Vec<(Vec<u8>, Bytes)> = Vec::new();
    loop {
        let after = omap.last().map(|(key, _)| key.clone()).unwrap_or_default();
        let page = object.omap_page(after, "", 1000).await.unwrap();
        omap.extend(page.entries);
        if !page.more {
            break;
        }
    }
    let data = object.read_all().await.unwrap();
    let xattrs = object.xattrs().await.unwrap();
    (data, xattrs, object.omap_header().await.unwrap(), omap, object.stat().await.unwrap().modified_ms)
}

async fn describe_all(pool: &Pool) -> BTreeMap<ObjectName, Described> {
    let mut all = BTreeMap::new();
    for name in pool.objects_of_all_namespaces().try_collect::<Vec<_>>().await.unwrap() {
        all.insert(name.clone(), describe(&pool.object_named(name)).await);
    }
    all
}

async fn new_pool(site: &S3Site, name: &str) -> Pool {
    command(&site.cluster, &format!("osd pool create {name} 2")).await;
    site.cluster.pool(name).await.unwrap()
}

/// Each of the objects `large` and `table` needs several requests.
async fn fill(pool: &Pool) {
    for number in 0..40 {
        pool.object(format!("small/{number}")).write_full(number.to_string()).await.unwrap();
    }
    pool.object("empty").update().create().run().await.unwrap();
    pool.namespace("a,b").locator_key("key").object(b"\xff").write_full("placed").await.unwrap();
    let large = pool.object("large");
    large.write(100, (0..9_000_000_u32).map(|at| at.to_le_bytes()[1]).collect::<Vec<u8>>()).await.unwrap();
    large.truncate(11 << 20).await.unwrap();
    let table = pool.object("table");
    table.omap_set((0..2500).map(|key| (format!("{key}").into(), "value".into())).collect()).await.unwrap();
    table.set_omap_header("header").await.unwrap();
    for number in 0..70 {
        table.set_xattr([b'x', number + 1], vec![number; number.into()]).await.unwrap();
    }
}

#[tokio::test]
async fn all_brings_back_the_objects_of_applications_and_no_raw_object_of_a_service() {
    let old = S3Site::start().await;
    let pool = new_pool(&old, "own").await;
    fill(&pool).await;
    command(&old.cluster, "osd pool application enable own ledger").await;
    let shared = new_pool(&old, "shared").await;
    create_image(&block::Images::new(&old.cluster, "shared", "").await.unwrap(), "disk").await;
    new_pool(&old, "cold").await;
    old.s3.set_storage_class("COLD", "cold").await.unwrap();
    old.ada.0.create_bucket("photos").await.unwrap();
    old.ada.put("photos/a", &[("x-amz-storage-class", "COLD")], vec![1; 5 << 20]).await;
    let found = Survey::take(&old.cluster).await.unwrap().complete().unwrap();
    assert_eq!(
        found.into_iter().map(String::from).collect::<Vec<_>>(),
        ["image:shared/disk", "bucket:photos", "objects:own"]
    );
    // As release 3 has left it.
    let untag = [("pool", "cold"), ("app", "rgw"), ("yes_i_really_mean_it", "true")];
    let untag = untag.map(|(name, value)| (name.to_owned(), value.to_owned()));
    old.cluster.command("osd pool application disable", untag.into(), "").await.unwrap();
    shared.object("note").write_full("beside the image").await.unwrap();
    assert_eq!(back_up_all(&old, &old, 1).await.failure, None);

    pool.object("small/0").remove().await.unwrap();
    pool.object("small/1").write_full("2").await.unwrap();
    pool.object("small/2").omap_set([(b"key".into(), "new".into())].into()).await.unwrap();
    let saved = back_up_all(&old, &old, 2).await;
    assert_eq!(sources(&saved)[2..], ["objects:own", "objects:shared", "cluster", "all"]);
    assert_eq!(saved.made[2].summary.bytes_read, "22keynew".len() as u64, "only the changed objects are read");
    assert_eq!(saved.made[3].summary.size, "beside the image".len() as u64);

    let new = S3Site::start().await;
    let copy = new_pool(&new, "own").await;
    copy.object("small/3").write_full("live").await.unwrap();
    assert!(restore(&new, &old, &|_| {}).await.unwrap_err().message.contains("already has objects:own"));
    copy.object("small/3").remove().await.unwrap();
    let reached = Notify::new();
    let say = |line: &str| {
        if line.starts_with("restoring objects:own") {
            reached.notify_one();
        }
    };
    tokio::select! {
        biased;
        () = reached.notified() => {}
        outcome = restore(&new, &old, &say) => panic!("not interrupted: {outcome:?}"),
    }
    // As if that call had begun two objects, and a client had then written one of them.
    for name in ["large", "small/3"] {
        let part = copy.object(name).update().write_full("part").set_xattr("ika.restoring", "1");
        part.modified_at(1).run().await.unwrap();
    }
    copy.object("small/3").write_full("newer").await.unwrap();
    let meanwhile = new.back_up("objects:own").await.check_complete().unwrap_err();
    assert!(meanwhile.message.ends_with("`large`: a restore has not finished it"), "{meanwhile}");
    let problems = restore(&new, &old, &|_| {}).await.unwrap().problems;
    assert!(problems.len() == 1 && problems[0].contains("small/3`, and that object stays"), "{problems:?}");
    let mut expected = describe_all(&pool).await;
    expected.insert(ObjectName::new("small/3"), describe(&copy.object("small/3")).await);
    assert!(describe_all(&copy).await == expected);
    assert_eq!(copy.object("small/3").read_all().await.unwrap(), "newer");
    assert!(new.cluster.map().pools[&copy.id()].applications.contains_key("ledger"));
    assert_eq!(new.cluster.pool("shared").await.unwrap().object("note").read_all().await.unwrap(), "beside the image");
}

#[tokio::test]
async fn existing_objects_are_replaced_only_by_force_and_never_by_cut_ones() {
    let site = S3Site::start().await;
    let pool = new_pool(&site, "own").await;
    fill(&pool).await;
    let expected = describe_all(&pool).await;
    let backup = site.back_up("objects:own").await;
    pool.object("table").update().write_full("later").set_xattr("later", "1").run().await.unwrap();
    assert_eq!(site.restore(&backup, "objects:own", false).await.unwrap_err().kind, ErrorKind::Exists);
    assert_eq!(site.restore(&backup, "objects:.s3.meta", true).await.unwrap_err().kind, ErrorKind::Invalid);
    assert_eq!(site.restore(&backup, "objects:own", true).await, Ok(Vec::new()));
    assert!(describe_all(&pool).await == expected);

    let mut large = String::new();
    let mut find = |path: &str, _: &backup_repository::Node| {
        if path.ends_with(",,large") {
            path.clone_into(&mut large);
        }
        Ok(())
    };
    list_files(&site.repository, &backup, "", &mut find).await.unwrap();
    let paths = [large.as_str()];
    let cut = cut(&paths, 1 << 20);
    let repaired =
        rewrite(&site.repository, &backup, &|path, node| cut(path, node) && !path.ends_with(",,empty")).await;
    let copy = new_pool(&site, "copy").await;
    let restored = site.restore(&repaired, "objects:copy", false).await.unwrap_err();
    for error in [restored, check_rewritten(&site.repository, &repaired).await.unwrap_err()] {
        assert!(error.message.contains("large`: was cut") && error.message.contains("43 of its 44 objects"), "{error}");
    }
    assert_eq!(describe_all(&copy).await.len(), 42);
}

#[tokio::test]
async fn an_object_that_changes_during_the_backup_is_saved_as_one_version() {
    const SIZE: u64 = 5 << 20;
    let site = S3Site::start().await;
    let object = new_pool(&site, "own").await.object("busy");
    let write = async |number: u64| {
        let text = format!("{number:08}");
        let ends = object.update().write_at(0, text.clone()).write_at(SIZE, text.clone());
        ends.set_xattr("number", text).run().await.unwrap();
    };
    write(0).await;
    let keep_writing = async {
        for number in 1..=u64::MAX {
            write(number).await;
        }
    };
    let backup = tokio::select! {
        () = keep_writing => unreachable!("the numbers do not end"),
        backup = site.back_up("objects:own") => backup,
    };
    let copy = new_pool(&site, "copy").await;
    site.restore(&backup, "objects:copy", false).await.unwrap();
    let (data, xattrs, ..) = describe(&copy.object("busy")).await;
    assert_eq!([&data[..8], &data[data.len() - 8..]], [&xattrs[&b"number"[..]][..]; 2]);
}

#[tokio::test]
async fn a_damaged_directory_of_the_backup_costs_only_its_own_objects() {
    let site = S3Site::start().await;
    let (pool, copy) = (new_pool(&site, "own").await, new_pool(&site, "copy").await);
    for name in ["a", "b", "c"] {
        pool.object(name).write_full(noise(1, 100_000)).await.unwrap();
    }
    let backup = site.back_up("objects:own").await;
    flip_a_bit(&packs(site.directory.path())[0], 20);
    let error = site.restore(&backup, "objects:copy", false).await.unwrap_err();
    assert!(error.kind == ErrorKind::Damaged && error.message.contains("2 of its 3 objects"), "{error}");
    assert_eq!(describe_all(&copy).await.len(), 2);
}
