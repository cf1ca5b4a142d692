//! A key that may use the pool `rbd`, and not the data pool `data`.

use block::{BACKUP_SNAPSHOT_PREFIX, CreateOptions, Images};
use block_transfer::{StagedImage, migration};
use client::{Cluster, CommandArguments, Config, ErrorKind};

use crate::rig::{OBJECT, QUIET, Rig, content, filled, options, small_objects};

async fn start() -> (Rig, Images, CreateOptions) {
    let rig = Rig::start().await;
    let arguments =
        CommandArguments::from([("caps".to_owned(), r#"mon "profile rbd" osd "profile rbd pool=rbd""#.into())]);
    let created: serde_json::Value = rig.cluster.command_as("auth get-or-create client.red", arguments).await.unwrap();
    let (secret, name) = (created[0]["key"].as_str().unwrap().parse().ok(), "client.red".parse().unwrap());
    let cluster = Cluster::connect(&Config { key: None, name, secret, ..rig.memory.config().clone() }).await.unwrap();
    let forbidden = CreateOptions { data_pool: Some("data".to_owned()), ..small_objects() };
    (rig, Images::new(&cluster, "rbd", "").await.unwrap(), forbidden)
}

#[tokio::test]
async fn no_image_is_created_with_a_forbidden_data_pool() {
    let (rig, red, forbidden) = start().await;
    let source = rig.filled("source", 1, 1).await;
    source.snapshot_create("s").await.unwrap();
    source.close().await.unwrap();
    for refusal in [
        red.create("new", OBJECT, &forbidden).await.unwrap_err(),
        red.create_clone(&"rbd/source@s".parse().unwrap(), "new", &forbidden).await.unwrap_err(),
        StagedImage::create(&red, "new", OBJECT, &forbidden).await.unwrap_err(),
        Box::pin(migration::prepare((&red, "source"), (&red, "new"), &forbidden, QUIET)).await.unwrap_err(),
    ] {
        assert!(refusal.kind == ErrorKind::Denied && refusal.message.contains("data pool `data`"), "{refusal}");
    }
    assert_eq!((red.list().await.unwrap().len(), red.trash_list().await.unwrap().len()), (1, 0));
    let source = red.open("source", &options()).await.unwrap();
    assert!(!source.is_write_protected() && content(&source).await == filled(1, OBJECT));
}

#[tokio::test]
async fn the_owner_removes_an_image_with_a_forbidden_data_pool() {
    let (rig, red, forbidden) = start().await;
    // What a refused import of release 6 has left.
    rig.images.create_incomplete("a.incomplete", "a", OBJECT, &forbidden).await.unwrap();
    let leftover = red.open("a.incomplete", &options()).await.unwrap();
    assert_eq!(leftover.write(0, filled(1, OBJECT)).await.unwrap_err().kind, ErrorKind::Denied);
    leftover.close().await.unwrap();
    red.remove("a.incomplete", QUIET).await.unwrap();
    assert_eq!(rig.objects("rbd").await, [""; 0]);

    // Data that another key has written is not lost track of.
    for has_backup in [false, true] {
        rig.images.create("b", OBJECT, &forbidden).await.unwrap();
        let written = rig.open("b").await;
        written.write(0, filled(1, OBJECT)).await.unwrap();
        if has_backup {
            written.snapshot_create(&format!("{BACKUP_SNAPSHOT_PREFIX}0123abcd-1")).await.unwrap();
        }
        written.close().await.unwrap();
        red.remove("b", QUIET).await.unwrap();
        assert!(red.list().await.unwrap().is_empty());
        assert!(red.trash_remove(written.id(), true, QUIET).await.unwrap_err().message.contains("trash purge"));
        rig.images.trash_purge(None, QUIET).await.unwrap().pop().unwrap().1.unwrap();
        assert_eq!([rig.objects("rbd").await, rig.objects("data").await].concat(), [""; 0]);
    }
}
