//! Volumes, snapshots and attachments.

use block::{Image, OpenOptions};
use client::ErrorCode;
use csi::{
    Kind,
    messages::{AccessMode, ListSnapshotsRequest, ListSnapshotsResponse, ListVolumesRequest, ListVolumesResponse},
};
use tonic::Code;

use crate::harness::{Harness, MIB, capability, code};

async fn open(harness: &Harness, volume: &str) -> Image {
    Image::open(&harness.admin, &volume.parse().unwrap(), &OpenOptions::default()).await.unwrap()
}

#[tokio::test]
async fn calls_are_idempotent_and_conflicts_are_refused() {
    for kind in [Kind::Block, Kind::File] {
        let harness = Harness::start(kind).await;
        let name = "é /,".repeat(50) + "end";
        let (one, again) = tokio::join!(harness.create(&name, MIB, ""), harness.create(&name, MIB, ""));
        let (one, two) = (one.unwrap(), harness.create("two", 2 * MIB, "").await.unwrap());
        assert_eq!(again.unwrap(), one);
        assert_eq!(code(harness.create(&format!("{name}!"), MIB, "").await), Code::InvalidArgument);
        assert_eq!(code(harness.create("two", 3 * MIB, "").await), Code::AlreadyExists);
        assert_eq!(code(harness.create("two", MIB, &one).await), Code::AlreadyExists);
        assert_eq!([harness.expand(&one, 3 * MIB - 1).await, harness.expand(&one, MIB).await], [3 * MIB; 2]);

        let snapshot = harness.snapshot("s", &one).await.unwrap();
        assert_eq!(harness.snapshot("s", &one).await.unwrap(), snapshot);
        assert_eq!(code(harness.snapshot("s", &two).await), Code::AlreadyExists);
        for (source, count) in [("", 1), (one.as_str(), 1), (two.as_str(), 0), ("other", 0)] {
            let request = ListSnapshotsRequest { source_volume_id: source.into(), ..Default::default() };
            let listed: ListSnapshotsResponse = harness.call("ListSnapshots", request).await.unwrap();
            assert_eq!(listed.entries.len(), count);
        }
        let page = async |starting_token| {
            let request = ListVolumesRequest { max_entries: 1, starting_token };
            let page: ListVolumesResponse = harness.call("ListVolumes", request).await.unwrap();
            (page.entries[0].volume.clone().unwrap().volume_id, page.next_token)
        };
        let (first, token) = page(String::new()).await;
        assert_eq!((&first, page(token).await), ((&one).min(&two), ((&one).max(&two).clone(), String::new())));

        let wrong = [
            ("typo", "x"),
            ("pool", "missing"),
            if kind == Kind::Block { ("objectSize", "3K") } else { ("mode", "9") },
        ];
        for (parameter, value) in wrong {
            let mut request = harness.request("wrong", MIB, "");
            request.parameters.insert(parameter.into(), value.into());
            let fault = harness.call::<()>("CreateVolume", request).await.unwrap_err();
            assert!(matches!(fault.code, Code::InvalidArgument | Code::NotFound), "{parameter}: {fault:?}");
        }
        let shared = capability(if kind == Kind::Block { "ext4" } else { "raw" }, AccessMode::MULTI_NODE_MULTI_WRITER);
        assert_eq!(code(harness.create_for("shared", MIB, shared).await), Code::InvalidArgument);

        for id in [&one, &one, &two, &snapshot, &snapshot, "disks/foreign"] {
            harness.delete(id).await.unwrap();
        }
        assert_eq!(code(harness.create("late", MIB, &snapshot).await), Code::NotFound);
        harness.assert_empty().await;
    }
}

#[tokio::test]
async fn snapshots_and_clones_outlive_their_sources() {
    let harness = Harness::start(Kind::Block).await;
    let first = harness.create("first", MIB, "").await.unwrap();
    let image = open(&harness, &first).await;
    image.write(0, "old".into()).await.unwrap();
    let snapshot = harness.snapshot("s", &first).await.unwrap();
    image.write(0, "new".into()).await.unwrap();
    image.snapshot_create("by-hand").await.unwrap();
    assert!(harness.delete(&first).await.unwrap_err().message.contains("in use"));
    image.close().await.unwrap();
    assert!(harness.delete(&first).await.unwrap_err().message.contains("by-hand"));
    let image = open(&harness, &first).await;
    image.snapshot_remove("by-hand").await.unwrap();
    image.close().await.unwrap();
    harness.delete(&first).await.unwrap();
    let namesake = harness.create("first", MIB, "").await.unwrap();
    assert_ne!(namesake, first);

    let mut source = snapshot;
    for generation in 1..=6 {
        let clone = harness.create(&generation.to_string(), generation * MIB, &source).await.unwrap();
        harness.delete(&source).await.unwrap();
        let image = open(&harness, &clone).await;
        assert_eq!((image.read(0, 3).await.unwrap(), image.size().cast_signed()), ("old".into(), generation * MIB));
        assert_eq!(image.info().await.unwrap().parent.is_none(), generation == 5, "the fifth clone is flattened");
        image.close().await.unwrap();
        source = clone;
    }
    harness.delete(&source).await.unwrap();
    harness.delete(&namesake).await.unwrap();
    harness.assert_empty().await;
}

#[tokio::test]
async fn an_interrupted_creation_begins_again() {
    let harness = Harness::start(Kind::Block).await;
    let first = harness.create("v", MIB, "").await.unwrap();
    harness.interrupt(&first).await;
    assert_eq!(code(harness.snapshot("s", &first).await), Code::NotFound);
    let second = harness.create("v", MIB, "").await.unwrap();
    assert_ne!(second, first);
    harness.delete(&second).await.unwrap();
    harness.assert_empty().await;
}

#[tokio::test]
async fn a_volume_moves_only_after_its_writer_is_fenced() {
    let harness = Harness::start(Kind::Block).await;
    let (writer, reader) = (AccessMode::SINGLE_NODE_WRITER, AccessMode::MULTI_NODE_READER_ONLY);
    let volume = harness.create("v", MIB, "").await.unwrap();
    let context = harness.attach(&volume, "a", writer).await.unwrap();
    assert_eq!(harness.attach(&volume, "a", writer).await.unwrap(), context);
    assert_eq!(code(harness.attach(&volume, "a", reader).await), Code::AlreadyExists);
    assert_eq!(code(harness.delete(&volume).await), Code::FailedPrecondition);
    let stale = open(&harness, &volume).await;
    stale.lock_acquire().await.unwrap();
    harness.detach(&volume, "b").await;
    stale.write(0, "a".into()).await.unwrap();
    for mode in [writer, reader] {
        assert_eq!(code(harness.attach(&volume, "b", mode).await), Code::FailedPrecondition);
    }

    harness.detach(&volume, "a").await;
    harness.attach(&volume, "b", writer).await.unwrap();
    let current = open(&harness, &volume).await;
    current.write(1, "b".into()).await.unwrap();
    harness.detach(&volume, "a").await;
    assert_eq!(stale.write(0, "!!".into()).await.unwrap_err().code(), Some(ErrorCode::Blocklisted));
    assert_eq!(current.read(0, 2).await.unwrap(), "ab");
    current.close().await.unwrap();

    harness.detach(&volume, "b").await;
    assert_ne!(harness.attach(&volume, "a", reader).await.unwrap(), context);
    harness.attach(&volume, "b", reader).await.unwrap();
    assert_eq!(code(harness.attach(&volume, "c", writer).await), Code::FailedPrecondition);
}

#[tokio::test]
async fn an_image_fits_its_file_system_and_names_its_claim() {
    let harness = Harness::start(Kind::Block).await;
    let volume = harness.create_for("v", 100 * MIB, capability("xfs", AccessMode::SINGLE_NODE_WRITER)).await.unwrap();
    let image = open(&harness, &volume.volume_id).await;
    assert_eq!([volume.capacity_bytes, image.size().cast_signed()], [300 * MIB; 2]);
    assert_eq!(image.metadata_get("csi.storage.k8s.io/pvc/name").await.unwrap().unwrap(), "claim");
}

#[tokio::test]
async fn a_static_image_is_attached_and_never_deleted() {
    let (harness, id) = (Harness::start(Kind::Block).await, "disks/imported.raw");
    assert_eq!(code(harness.attach(id, "a", AccessMode::SINGLE_NODE_WRITER).await), Code::NotFound);
    let images = block::Images::new(&harness.admin, "disks", "").await.unwrap();
    images.create("imported.raw", 1 << 20, &Default::default()).await.unwrap();
    let refusal = harness.attach(id, "a", AccessMode::MULTI_NODE_MULTI_WRITER).await.unwrap_err();
    assert!(refusal.message.contains("feature disable"));
    for (node, other) in [("a", "b"), ("b", "a")] {
        harness.attach(id, node, AccessMode::SINGLE_NODE_WRITER).await.unwrap();
        assert_eq!(code(harness.attach(id, other, AccessMode::SINGLE_NODE_WRITER).await), Code::FailedPrecondition);
        harness.detach(id, node).await;
    }
    harness.delete(id).await.unwrap();
    images.remove("imported.raw", &|_, _| {}).await.unwrap();
    harness.assert_empty().await;
}

#[tokio::test]
async fn detaching_a_shared_disk_fences_only_that_node() {
    let (harness, mode) = (Harness::start(Kind::Block).await, AccessMode::MULTI_NODE_MULTI_WRITER);
    let volume = harness.create_for("v", MIB, capability("raw", mode)).await.unwrap().volume_id;
    let mut images = Vec::new();
    for (offset, node) in [(0, "a"), (1, "b")] {
        let (context, image) = (harness.attach(&volume, node, mode).await.unwrap(), open(&harness, &volume).await);
        let clients = harness.catalog().await.pool().object(format!("clients.{}", context["attachment"]));
        let client = image.header_object().pool().cluster().client_id().0.to_string();
        clients.omap_set([(client.into_bytes(), bytes::Bytes::new())].into()).await.unwrap();
        image.write(offset, node.into()).await.unwrap();
        images.push(image);
    }
    assert_eq!(code(harness.attach(&volume, "c", AccessMode::SINGLE_NODE_WRITER).await), Code::FailedPrecondition);
    harness.detach(&volume, "a").await;
    images[1].write(2, "c".into()).await.unwrap();
    assert_eq!(images[0].write(0, "!".into()).await.unwrap_err().code(), Some(ErrorCode::Blocklisted));
    assert_eq!(images[1].read(0, 3).await.unwrap(), "abc");
}

#[tokio::test]
async fn the_keys_reach_only_the_volumes() {
    let harness = Harness::start(Kind::File).await;
    harness.admin.command_line(&["osd", "pool", "create", "other"], "").await.unwrap();
    for name in ["csi", "csi-controller"] {
        let config = client::Config::load(&harness.path.join(format!("client.{name}.toml"))).unwrap();
        let cluster = client::Cluster::connect(&config).await.unwrap();
        for (pool, namespace) in [("other", ""), ("cephfs.home.meta", "fs.1")] {
            let object = cluster.pool(pool).await.unwrap().namespace(namespace).object("users");
            assert_eq!(object.read(0..1).await.unwrap_err().kind, client::ErrorKind::Denied);
            assert_eq!(object.write_full("x").await.unwrap_err().kind, client::ErrorKind::Denied);
        }
        let catalog = cluster.pool("cephfs.home.meta").await.unwrap().namespace("csi").object("file");
        assert_eq!(catalog.write_full("").await.is_ok(), name != "csi");
    }
}

#[tokio::test]
async fn a_pool_outside_the_keys_is_refused_with_the_remedy() {
    let harness = Harness::start(Kind::Block).await;
    harness.admin.command_line(&["osd", "pool", "create", "other"], "").await.unwrap();
    for parameter in ["pool", "dataPool"] {
        let mut request = harness.request("v", MIB, "");
        request.parameters.insert(parameter.into(), "other".into());
        let refusal = harness.call::<()>("CreateVolume", request).await.unwrap_err();
        assert!(refusal.message.contains("application enable other rbd"), "{refusal}");
    }
    assert_eq!(block::Images::new(&harness.admin, "disks", "").await.unwrap().list().await.unwrap(), []);
}
