//! Names, snapshots, clones, metadata, the trash, namespaces, permissions and a full cluster.

use std::time::Duration;

use block::{CreateOptions, Image, Images, OpenOptions};
use client::{Cluster, CommandArguments, Config, ErrorCode, ErrorKind};
use types::{EntityKind, EntityName};

use crate::rig::{OBJECT, QUIET, Rig, assert_code, content, filled, options, small_objects};

async fn names(images: &Images) -> Vec<String> {
    images.list().await.unwrap().into_iter().map(|entry| entry.name).collect()
}

#[tokio::test]
async fn images_are_created_renamed_and_removed() {
    let rig = Rig::start().await;
    assert_eq!(names(&rig.images).await, [""; 0]);
    rig.images.init().await.unwrap();
    rig.images.init().await.unwrap();
    let (image, other) = (rig.filled("b", 2, 1).await, rig.create("a", 1).await);
    assert_eq!(rig.images.create("a", 1, &small_objects()).await.unwrap_err().kind, ErrorKind::Exists);
    assert_eq!(rig.images.rename("b", "a").await.unwrap_err().kind, ErrorKind::Exists);
    assert_eq!(rig.images.rename("b", "x/y").await.unwrap_err().kind, ErrorKind::Invalid);
    assert_eq!(rig.images.open("c", &options()).await.unwrap_err().kind, ErrorKind::NotFound);
    assert_eq!(rig.images.open("a", &OpenOptions::at_snapshot("s")).await.unwrap_err().kind, ErrorKind::NotFound);
    for object_size in [0, 2048, 5000, 64 << 20] {
        let options = CreateOptions { object_size: Some(object_size), data_pool: None };
        assert_eq!(rig.images.create("c", 1, &options).await.unwrap_err().kind, ErrorKind::Invalid);
    }
    rig.images.rename("b", "c").await.unwrap();
    assert_eq!(names(&rig.images).await, ["a", "c"]);

    image.snapshot_create("s").await.unwrap();
    assert_eq!(image.snapshot_create("s").await.unwrap_err().kind, ErrorKind::Exists);
    assert_code(rig.images.remove("c", QUIET).await, ErrorCode::NotEmpty);
    image.snapshot_remove("s").await.unwrap();
    assert_code(rig.images.remove("c", QUIET).await, ErrorCode::Busy);
    image.close().await.unwrap();
    rig.images.remove("c", QUIET).await.unwrap();
    rig.remove(other).await;
    assert_eq!((names(&rig.images).await, rig.objects("rbd").await), (vec![], vec![]));
}

#[tokio::test]
async fn a_parent_snapshot_lives_until_its_last_clone_is_gone() {
    let rig = Rig::start().await;
    let parent = rig.filled("parent", 2, 1).await;
    parent.snapshot_create("old").await.unwrap();
    parent.snapshot_rename("old", "s").await.unwrap();
    parent.snapshot_protect("s").await.unwrap();
    let (one, two) = (rig.clone_of("parent@s", "one").await, rig.clone_of("parent@s", "two").await);
    assert_code(parent.snapshot_remove("s").await, ErrorCode::Busy);
    assert_code(parent.snapshot_unprotect("s").await, ErrorCode::Busy);
    let children: Vec<_> = parent.children().await.unwrap().iter().map(|child| child.spec.to_string()).collect();
    assert_eq!(children, ["rbd/one", "rbd/two"]);
    assert_eq!(one.info().await.unwrap().parent.unwrap().spec.to_string(), "rbd/parent@s");
    rig.remove(one).await;
    two.flatten(QUIET).await.unwrap();
    parent.snapshot_unprotect("s").await.unwrap();

    let three = rig.clone_of("parent@s", "three").await;
    parent.write(0, filled(2, 2 * OBJECT)).await.unwrap();
    parent.snapshot_remove("s").await.unwrap();
    assert_eq!(parent.snapshots().await.unwrap(), []);
    parent.close().await.unwrap();
    assert_code(rig.images.remove("parent", QUIET).await, ErrorCode::NotEmpty);
    assert_eq!(content(&three).await, filled(1, 2 * OBJECT));
    rig.remove(three).await;
    rig.remove(parent).await;
    assert_eq!(content(&two).await, filled(1, 2 * OBJECT));
}

#[tokio::test]
async fn the_trash_keeps_images_until_they_expire() {
    let rig = Rig::start().await;
    let parent = rig.filled("a", 1, 1).await;
    parent.snapshot_create("s").await.unwrap();
    let clone = rig.clone_of("a@s", "clone").await;
    let id = rig.images.trash_move("a", Duration::from_secs(3600)).await.unwrap();
    assert!(clone.info().await.unwrap().parent.unwrap().in_trash);
    assert_eq!(names(&rig.images).await, ["clone"]);
    assert_code(rig.images.trash_remove(&id, false, QUIET).await, ErrorCode::Busy);
    assert_code(rig.images.trash_remove(&id, true, QUIET).await, ErrorCode::NotEmpty);
    assert!(rig.images.trash_purge(None, QUIET).await.unwrap().is_empty());
    assert_eq!(content(&rig.images.open_by_id(&id, &options()).await.unwrap()).await, filled(1, OBJECT));
    assert_eq!(rig.images.trash_restore(&id, Some("clone")).await.unwrap_err().kind, ErrorKind::Exists);
    rig.images.trash_restore(&id, None).await.unwrap();
    assert_eq!(rig.images.trash_list().await.unwrap(), []);

    parent.snapshot_remove("s").await.unwrap();
    // The handle from `open_by_id` closes in the background.
    while !parent.watchers().await.unwrap().is_empty() {}
    for image in [parent, clone] {
        image.close().await.unwrap();
        rig.images.trash_move(&image.spec().image, Duration::ZERO).await.unwrap();
    }
    let outcomes = rig.images.trash_purge(Some(u64::MAX), QUIET).await.unwrap();
    let outcomes: Vec<_> = outcomes.into_iter().map(|(entry, outcome)| (entry.name, outcome)).collect();
    assert_eq!(outcomes, [("clone".to_owned(), Ok(())), ("a".to_owned(), Ok(()))]);
    assert_eq!(rig.objects("rbd").await, [""; 0]);
}

#[tokio::test]
async fn namespaces_separate_images() {
    let rig = Rig::start().await;
    assert_eq!(Images::new(&rig.cluster, "rbd", "blue").await.unwrap_err().kind, ErrorKind::NotFound);
    rig.images.namespace_create("blue").await.unwrap();
    assert_eq!(rig.images.namespace_create("blue").await.unwrap_err().kind, ErrorKind::Exists);
    assert_eq!(rig.images.namespace_list().await.unwrap(), ["blue"]);
    rig.filled("a", 1, 1).await.snapshot_create("s").await.unwrap();
    let blue = Images::new(&rig.cluster, "rbd", "blue").await.unwrap();
    blue.create_clone(&"a@s".parse().unwrap(), "a", &CreateOptions::default()).await.unwrap();
    let image = Image::open(&rig.cluster, &"rbd/blue/a".parse().unwrap(), &options()).await.unwrap();
    assert_eq!(content(&image).await, filled(1, OBJECT));
    image.close().await.unwrap();
    assert_code(blue.namespace_remove("blue").await, ErrorCode::NotEmpty);
    blue.remove("a", QUIET).await.unwrap();
    blue.namespace_remove("blue").await.unwrap();
    assert_eq!(blue.create("a", 1, &small_objects()).await.unwrap_err().kind, ErrorKind::NotFound);
    assert_eq!(blue.namespace_remove("blue").await.unwrap_err().kind, ErrorKind::NotFound);
}

#[tokio::test]
async fn a_data_pool_holds_only_data_objects() {
    let rig = Rig::start().await;
    rig.images.create("a", OBJECT, &CreateOptions { data_pool: Some("data".into()), ..small_objects() }).await.unwrap();
    let image = rig.open("a").await;
    image.write(0, filled(1, 1)).await.unwrap();
    let info = image.info().await.unwrap();
    assert_eq!((info.data_pool.as_deref(), info.features.last()), (Some("data"), Some(&"data-pool")));
    assert_eq!(rig.objects("data").await, [format!("{}.0000000000000000", info.block_name_prefix)]);
    rig.remove(image).await;
    assert_eq!(rig.objects("data").await, [""; 0]);
}

#[tokio::test]
async fn an_image_whose_data_pool_was_deleted_can_be_removed() {
    let rig = Rig::start().await;
    rig.images.create("a", OBJECT, &CreateOptions { data_pool: Some("data".into()), ..small_objects() }).await.unwrap();
    let image = rig.open("a").await;
    image.write(0, filled(1, 1)).await.unwrap();
    image.snapshot_create("s").await.unwrap();
    image.close().await.unwrap();
    for command in ["config set mon mon_allow_pool_delete true", "osd pool rm data data --yes-i-really-really-mean-it"]
    {
        rig.cluster.command(command, CommandArguments::new(), "").await.unwrap();
    }
    rig.cluster.refresh_map().await.unwrap();
    assert_code(rig.images.open("a", &options()).await, ErrorCode::NoPool);
    rig.images.remove("a", QUIET).await.unwrap();
    assert_eq!(rig.objects("rbd").await, [""; 0]);
}

#[tokio::test]
async fn metadata_is_stored_within_its_limits() {
    let rig = Rig::start().await;
    let image = rig.create("a", 1).await;
    let (key, value) = ("k".repeat(255), "v".repeat(64 << 10));
    image.metadata_set(&key, &value).await.unwrap();
    image.metadata_set("color", "blau \"ü\"\n").await.unwrap();
    assert_code(image.metadata_set(&key, &format!("{value}v")).await, ErrorCode::TooLarge);
    assert_eq!(image.metadata_set(&format!("{key}k"), "").await.unwrap_err().kind, ErrorKind::Invalid);
    assert_eq!(image.metadata_get(&key).await.unwrap(), Some(value));
    image.metadata_remove(&key).await.unwrap();
    assert_eq!(image.metadata_remove(&key).await.unwrap_err().kind, ErrorKind::NotFound);
    assert_eq!(image.metadata_list().await.unwrap(), [("color".to_owned(), "blau \"ü\"\n".to_owned())].into());
}

#[tokio::test]
async fn a_clone_gets_its_own_copy_of_the_parents_metadata() {
    let rig = Rig::start().await;
    let parent = rig.create("parent", 1).await;
    parent.snapshot_create("s").await.unwrap();
    for key in 0..70 {
        parent.metadata_set(&format!("key{key}"), "parent").await.unwrap();
    }
    let expected = parent.metadata_list().await.unwrap();
    parent.metadata_set("ika_mirror_id", "1").await.unwrap();
    let clone = rig.clone_of("parent@s", "clone").await;
    assert_eq!(clone.metadata_list().await.unwrap(), expected);
    let header = clone.header_object().read_all().await.unwrap();
    assert_eq!(client::classes::rbd::Header::decode(&header).unwrap().metadata_keys, 70);
    clone.metadata_remove("key0").await.unwrap();
    assert_eq!(parent.metadata_get("key0").await.unwrap().as_deref(), Some("parent"));
}

#[tokio::test]
async fn the_rbd_profiles_suffice_to_clone_from_a_read_only_pool() {
    let rig = Rig::start().await;
    let golden = rig.filled("golden", 2, 1).await;
    golden.snapshot_create("s").await.unwrap();
    let caps = r#"mon "profile rbd" osd "profile rbd-read-only pool=rbd, profile rbd pool=data""#;
    let arguments = CommandArguments::from([("caps".to_owned(), caps.to_owned())]);
    let reply = rig.cluster.command("auth get-or-create client.vm", arguments, "").await.unwrap();
    let reply: serde_json::Value = serde_json::from_slice(&reply.output).unwrap();
    let secret = Some(reply[0]["key"].as_str().unwrap().parse().unwrap());
    let name = EntityName::new(EntityKind::Client, "vm");
    let cluster = Cluster::connect(&Config { key: None, name, secret, ..rig.memory.config().clone() }).await.unwrap();

    let spec = "rbd/golden".parse().unwrap();
    let reader = Image::open(&cluster, &spec, &options()).await.unwrap();
    assert_eq!(reader.write(0, filled(2, 1)).await.unwrap_err().kind, ErrorKind::Denied);
    assert_eq!(reader.resize(0, true, QUIET).await.unwrap_err().kind, ErrorKind::Denied);
    // The lock owner must not lend its own permissions to a client that only sends the notification.
    let job = r#"{"task":{"resize":{"size":0,"allow_shrink":true}},"token":1,"overrides_protection":false}"#;
    let request = format!(r#"{{"run":{{"owner":{},"job":{job}}}}}"#, golden.client_id());
    let header = cluster.pool("rbd").await.unwrap().object(format!("rbd_header.{}", golden.id()));
    let refusal = loop {
        let replies = header.notify(request.clone(), Duration::from_secs(60)).await.unwrap().answers;
        let reply = replies.into_iter().find(|reply| reply.client == golden.client_id()).unwrap().payload;
        if !reply.starts_with(br#"{"running""#) {
            break String::from_utf8(reply.to_vec()).unwrap();
        }
    };
    assert!(refusal.contains("denied"), "{refusal}");
    assert_eq!(content(&reader).await, filled(1, 2 * OBJECT));
    reader.close().await.unwrap();
    let own = Images::new(&cluster, "data", "").await.unwrap();
    own.create_clone(&"rbd/golden@s".parse().unwrap(), "vm", &CreateOptions::default()).await.unwrap();
    let (vm, second) = (own.open("vm", &options()).await.unwrap(), own.open("vm", &options()).await.unwrap());
    vm.write(0, filled(2, 1)).await.unwrap();
    second.lock_break(vm.client_id()).await.unwrap();
    second.snapshot_create("t").await.unwrap();
    second.snapshot_remove("t").await.unwrap();
    golden.snapshot_remove("s").await.unwrap();
    second.flatten(QUIET).await.unwrap();
    rig.remove(golden).await;
    assert_eq!(second.read(0, 2).await.unwrap(), [2, 1][..]);
}

#[tokio::test]
async fn a_freed_snapshot_is_an_error_and_never_reads_as_zeroes() {
    let rig = Rig::start().await;
    let image = rig.filled("a", 1, 1).await;
    image.snapshot_create("s").await.unwrap();
    image.write(0, filled(2, OBJECT)).await.unwrap();
    let view = image.at_snapshot("s").await.unwrap();
    // Frees the snapshot behind the header's back, as it appears to a reader whose header is out of date.
    let id = client::SnapshotId(image.snapshots().await.unwrap()[0].id);
    rig.cluster.pool("rbd").await.unwrap().self_managed_snapshots().remove(id).await.unwrap();
    let error = loop {
        match view.read(0, 1).await {
            Ok(data) => assert_eq!(data, filled(1, 1)),
            Err(error) => break error,
        }
    };
    assert_eq!(error.kind, ErrorKind::NotFound, "{error}");
}

#[tokio::test]
async fn a_full_cluster_can_discard_and_remove_snapshots_and_images() {
    let rig = Rig::with(testing::Settings { osds: 1, pg_num: 4, osd_bytes: 64 << 20 }).await;
    let image = rig.filled("a", 8, 1).await;
    image.snapshot_create("s").await.unwrap();
    let clone = rig.clone_of("a@s", "clone").await;
    clone.close().await.unwrap();
    image.close().await.unwrap();
    let pool = rig.cluster.pool("data").await.unwrap();
    let fill = async |number: u32| {
        pool.object(number.to_string()).update().write_full(filled(1, 256 << 10)).full_try().run().await
    };
    for number in 0.. {
        if let Err(failure) = fill(number).await {
            assert_eq!(failure.error.kind, ErrorKind::Full);
            break;
        }
    }
    let image = rig.open("a").await;
    image.snapshot_remove("s").await.unwrap();
    rig.remove(clone).await;
    image.discard(4096, 2 * OBJECT).await.unwrap();
    rig.remove(image).await;
    assert_eq!(rig.objects("rbd").await, [""; 0]);
}

#[tokio::test]
async fn a_refused_removal_keeps_every_snapshot() {
    let rig = Rig::start().await;
    let image = rig.filled("a", 1, 1).await;
    let taken = ["plain", "protected", "ika-backup-0123abcd-17", "cloned"];
    for name in taken {
        image.snapshot_create(name).await.unwrap();
    }
    image.snapshot_protect("protected").await.unwrap();
    let id = image.id().to_owned();
    let group = rig.images.group("g").unwrap();
    assert_code(rig.images.remove_with_snapshots("a", QUIET).await, ErrorCode::Busy);
    image.close().await.unwrap();
    assert_code(rig.images.remove("a", QUIET).await, ErrorCode::NotEmpty);

    let clone = rig.clone_of("a@cloned", "clone").await;
    assert_code(rig.images.remove_with_snapshots("a", QUIET).await, ErrorCode::NotEmpty);
    rig.remove(clone).await;
    group.create().await.unwrap();
    group.add_image(&rig.images, &id).await.unwrap();
    assert_code(rig.images.remove_with_snapshots("a", QUIET).await, ErrorCode::Busy);
    group.remove().await.unwrap();

    let image = rig.open("a").await;
    let left: Vec<String> = image.snapshots().await.unwrap().into_iter().map(|snapshot| snapshot.name).collect();
    assert_eq!(left, taken);
    image.close().await.unwrap();
    rig.images.remove_with_snapshots("a", QUIET).await.unwrap();
    assert_eq!(names(&rig.images).await, [""; 0]);
}

#[tokio::test]
async fn only_the_snapshot_of_a_backup_goes_with_its_image() {
    let rig = Rig::start().await;
    for (name, is_removed) in [("ika-backup-0123abcd-17", true), ("ika-backup-by-hand", false)] {
        let image = rig.create(name, 1).await;
        image.snapshot_create(name).await.unwrap();
        image.close().await.unwrap();
        assert_eq!(rig.images.remove(name, QUIET).await.is_ok(), is_removed);
    }
}

#[tokio::test]
async fn an_image_that_a_client_holds_stays_out_of_the_trash() {
    let rig = Rig::start().await;
    let image = rig.create("a", 1).await;
    image.lock_acquire().await.unwrap();
    assert_code(rig.images.trash_move("a", Duration::ZERO).await, ErrorCode::Busy);
    assert!(image.is_lock_owner());
    image.lock_release().await.unwrap();
    image.write(0, filled(1, 1)).await.unwrap();
    rig.images.trash_move("a", Duration::ZERO).await.unwrap();
    image.write(0, filled(2, 1)).await.unwrap();
}

#[tokio::test]
async fn an_advisory_lock_belongs_to_the_client_and_its_fence_covers_the_handles() {
    let rig = Rig::start().await;
    let first = rig.create("a", 1).await;
    first.advisory_lock("mine", None).await.unwrap();
    first.close().await.unwrap();
    let second = rig.open("a").await;
    second.advisory_unlock("mine").await.unwrap();

    let other = Images::new(&rig.cluster.connect_again().await.unwrap(), "rbd", "").await.unwrap();
    let theirs = other.open("a", &options()).await.unwrap();
    theirs.advisory_lock("theirs", None).await.unwrap();
    assert_eq!(second.advisory_unlock("theirs").await.unwrap_err().kind, ErrorKind::NotFound);
    second.remove_locker(other.pool().cluster().client_id(), "theirs").await.unwrap();
    assert_code(theirs.write(0, filled(1, 1)).await, ErrorCode::Blocklisted);
}
