//! A cluster with the pool `disks` and the file system `home`, a controller, and nodes.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    sync::Arc,
};

use client::{Cluster, Config};
use csi::{
    Client, ConfigSource, Controller, Driver, Fault, Kind, Mounter, Node, Socket,
    messages::{
        AccessMode, CapacityRange, ControllerExpandVolumeRequest, ControllerExpandVolumeResponse,
        ControllerPublishVolumeRequest, ControllerPublishVolumeResponse, ControllerUnpublishVolumeRequest,
        CreateSnapshotRequest, CreateVolumeRequest, Empty, MountVolume, SnapshotResponse, SourceId, Strings,
        VolumeCapability, VolumeContentSource, VolumeResponse,
    },
};
use prost::Message;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tonic::Code;

pub const MIB: i64 = 1 << 20;
/// The capabilities that docs/operating/csi.md gives the driver.
const CAPABILITIES: [&str; 6] =
    ["mon", "profile rbd, allow r, allow service fs rw", "osd", "profile rbd", "mds", "allow rws"];

pub fn code<T>(result: Result<T, Fault>) -> Code {
    result.err().map_or(Code::Ok, |fault| fault.code)
}

/// `raw` stands for a block device.
pub fn capability(fs_type: &str, mode: i32) -> VolumeCapability {
    let mount = (fs_type != "raw").then(|| MountVolume { fs_type: fs_type.into(), mount_flags: Vec::new() });
    VolumeCapability { block: mount.is_none().then_some(Empty {}), mount, access_mode: Some(AccessMode { mode }) }
}

pub struct Service(pub CancellationToken, pub JoinHandle<Result<(), Fault>>);

impl Service {
    pub async fn stop(self) {
        self.0.cancel();
        self.1.await.unwrap().unwrap();
    }
}

pub struct Harness {
    pub admin: Cluster,
    pub path: PathBuf,
    kind: Kind,
    config: ConfigSource,
    _directory: tempfile::TempDir,
    _memory: testing::Cluster,
}

impl Harness {
    pub async fn start(kind: Kind) -> Self {
        let memory =
            testing::Cluster::start(testing::Settings { osds: 1, pg_num: 2, ..Default::default() }).await.unwrap();
        let admin = memory.connect().await.unwrap();
        if kind == Kind::Block {
            memory.create_pool("disks").await.unwrap();
        } else {
            admin.command_line(&["fs", "volume", "create", "home"], "").await.unwrap();
            let settings = mds::MdsSettings::new(memory.config().clone(), "a", "127.0.0.1:0".parse().unwrap());
            tokio::spawn(async { mds::run(settings, drop, std::future::pending()).await.unwrap() });
        }
        admin.command_line(&[&["auth", "get-or-create", "client.csi"][..], &CAPABILITIES].concat(), "").await.unwrap();
        let entry = admin.command_line(&["auth", "get", "client.csi"], "").await.unwrap().output;
        let entry: serde_json::Value = serde_json::from_slice(&entry).unwrap();
        let secret = Some(entry[0]["key"].as_str().unwrap().parse().unwrap());
        let config = Config { key: None, name: "client.csi".parse().unwrap(), secret, ..memory.config().clone() };
        let config: ConfigSource = Arc::new(move || Ok(config.clone()));
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().canonicalize().unwrap();
        let socket = Socket::bind(&format!("unix://{}/controller", path.display())).unwrap();
        let controller = Controller::new(Driver::new(kind, None).unwrap(), config.clone());
        tokio::spawn(controller.serve(socket, std::future::pending()));
        Self { admin, path, kind, config, _directory: directory, _memory: memory }
    }

    pub fn mounter(&self, node: &str) -> Service {
        let (mounter, socket) = Mounter::open(&self.path.join(node), self.config.clone()).unwrap();
        let stop = CancellationToken::new();
        Service(stop.clone(), tokio::spawn(mounter.serve(socket, stop.cancelled_owned())))
    }

    pub fn node(&self, node: &str) -> Service {
        let (directory, stop) = (self.path.join(node), CancellationToken::new());
        let socket = Socket::bind(directory.join("node").to_str().unwrap()).unwrap();
        let service = Node::new(Driver::new(self.kind, None).unwrap(), node, &directory).unwrap();
        Service(stop.clone(), tokio::spawn(service.serve(socket, stop.cancelled_owned())))
    }

    pub async fn call<R: Message + Default>(&self, method: &str, request: impl Message) -> Result<R, Fault> {
        Client::new(self.path.join("controller")).call(&format!("/csi.v1.Controller/{method}"), &request).await
    }

    /// `source` is a volume id, a snapshot id or empty.
    pub fn request(&self, name: &str, required_bytes: i64, source: &str) -> CreateVolumeRequest {
        let location = if self.kind == Kind::Block { ("pool", "disks") } else { ("fsName", "home") };
        let id = Some(SourceId { id: source.into() });
        let (snapshot, volume) = if source.contains('@') { (id, None) } else { (None, id) };
        CreateVolumeRequest {
            name: name.into(),
            capacity_range: Some(CapacityRange { required_bytes, limit_bytes: 0 }),
            volume_capabilities: vec![capability("", AccessMode::SINGLE_NODE_WRITER)],
            parameters: [location, ("csi.storage.k8s.io/pvc/name", "ignored")]
                .map(|(k, v)| (k.into(), v.into()))
                .into(),
            volume_content_source: (!source.is_empty()).then_some(VolumeContentSource { snapshot, volume }),
            ..CreateVolumeRequest::default()
        }
    }

    pub async fn create(&self, name: &str, bytes: i64, source: &str) -> Result<String, Fault> {
        let reply: VolumeResponse = self.call("CreateVolume", self.request(name, bytes, source)).await?;
        Ok(reply.volume.unwrap().volume_id)
    }

    pub async fn snapshot(&self, name: &str, volume: &str) -> Result<String, Fault> {
        let request =
            CreateSnapshotRequest { source_volume_id: volume.into(), name: name.into(), ..Default::default() };
        Ok(self.call::<SnapshotResponse>("CreateSnapshot", request).await?.snapshot.unwrap().snapshot_id)
    }

    /// Deletes a volume or a snapshot. Both requests are encoded like a string.
    pub async fn delete(&self, id: &str) -> Result<(), Fault> {
        self.call(if id.contains('@') { "DeleteSnapshot" } else { "DeleteVolume" }, id.to_owned()).await
    }

    pub async fn expand(&self, volume: &str, required_bytes: i64) -> i64 {
        let capacity_range = Some(CapacityRange { required_bytes, limit_bytes: 0 });
        let request = ControllerExpandVolumeRequest { volume_id: volume.into(), capacity_range };
        self.call::<ControllerExpandVolumeResponse>("ControllerExpandVolume", request).await.unwrap().capacity_bytes
    }

    pub async fn attach(&self, volume: &str, node: &str, mode: i32) -> Result<Strings, Fault> {
        let request = ControllerPublishVolumeRequest {
            volume_id: volume.into(),
            node_id: format!("ika/{node}"),
            volume_capability: Some(capability("", mode)),
            readonly: false,
        };
        Ok(self.call::<ControllerPublishVolumeResponse>("ControllerPublishVolume", request).await?.publish_context)
    }

    pub async fn detach(&self, volume: &str, node: &str) {
        let request = ControllerUnpublishVolumeRequest { volume_id: volume.into(), node_id: format!("ika/{node}") };
        self.call::<()>("ControllerUnpublishVolume", request).await.unwrap();
    }

    pub async fn catalog(&self) -> client::Object {
        let (pool, name) = if self.kind == Kind::Block { ("disks", "block") } else { ("cephfs.home.meta", "file") };
        self.admin.pool(pool).await.unwrap().namespace("csi").object(name)
    }

    /// Checks that no image, subvolume or record is left.
    pub async fn assert_empty(&self) {
        if self.kind == Kind::Block {
            assert_eq!(block::Images::new(&self.admin, "disks", "").await.unwrap().list().await.unwrap(), []);
        } else {
            let listed = self.admin.command_line(&["fs", "subvolume", "ls", "home"], "").await.unwrap().output;
            assert_eq!(serde_json::from_slice::<serde_json::Value>(&listed).unwrap(), serde_json::json!([]));
        }
        assert_eq!(self.catalog().await.omap_page("", "", 100).await.unwrap().entries, []);
    }
}

impl Drop for Harness {
    /// Detaches the mounts of a failed test.
    fn drop(&mut self) {
        let table = fs::read_to_string("/proc/self/mounts").unwrap();
        for point in table.lines().rev().filter_map(|line| line.split(' ').nth(1)) {
            if Path::new(point).starts_with(&self.path) {
                Command::new("umount").args(["--lazy", "--no-canonicalize", point]).status().unwrap();
            }
        }
    }
}
