//! A cluster with the pool `disks` and the file system `home`, a controller, and nodes.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    sync::Arc,
};

use client::{Cluster, Config};
use csi::{
    Client, ConfigSource, Controller, Driver, Fault, Kind, Socket,
    messages::{
        AccessMode, CapacityRange, ControllerExpandVolumeRequest, ControllerExpandVolumeResponse,
        ControllerPublishVolumeRequest, ControllerPublishVolumeResponse, ControllerUnpublishVolumeRequest,
        CreateSnapshotRequest, CreateVolumeRequest, Empty, MountVolume, SnapshotResponse, SourceId, Strings, Volume,
        VolumeCapability, VolumeContentSource, VolumeResponse,
    },
};
use prost::Message;
use tonic::Code;

use crate::container::Container;

pub const MIB: i64 = 1 << 20;
/// The capabilities for `mon`, `mds` and `osd` that docs/operating/csi.md gives the drivers.
const CONTROLLER: [&str; 3] = [
    "profile rbd, allow service fs rw",
    "allow rws",
    "allow rw tag cephfs data=* namespace=fs.*, allow rw tag cephfs metadata=* namespace=csi, \
     profile rbd pool=disks namespace='', allow rw pool=disks namespace=csi",
];
const NODE: [&str; 3] = [
    "profile rbd, allow service df r",
    "allow rw path=/volumes",
    "allow r namespace=csi, allow rw tag cephfs data=* namespace=fs.*, \
     allow rw tag cephfs metadata=* namespace=csi object_prefix clients., \
     profile rbd pool=disks namespace='', allow rw pool=disks namespace=csi object_prefix clients.",
];

pub fn code<T>(result: Result<T, Fault>) -> Code {
    result.err().map_or(Code::Ok, |fault| fault.code)
}

/// `raw` stands for a block device.
pub fn capability(fs_type: &str, mode: i32) -> VolumeCapability {
    let mount = (fs_type != "raw").then(|| MountVolume { fs_type: fs_type.into(), mount_flags: Vec::new() });
    VolumeCapability { block: mount.is_none().then_some(Empty {}), mount, access_mode: Some(AccessMode { mode }) }
}

pub struct Harness {
    pub admin: Cluster,
    pub path: PathBuf,
    kind: Kind,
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
            let mut settings = mds::MdsSettings::new(memory.config().clone(), "a", "127.0.0.1:0".parse().unwrap());
            // Fencing a frozen node takes this long.
            settings.session_timeout = std::time::Duration::from_secs(8);
            tokio::spawn(async { mds::run(settings, drop, std::future::pending()).await.unwrap() });
        }
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().canonicalize().unwrap();
        for (name, [mon, mds, osd]) in [("client.csi", NODE), ("client.csi-controller", CONTROLLER)] {
            let words = ["auth", "get-or-create", name, "mon", mon, "mds", mds, "osd", osd];
            let entry: serde_json::Value =
                serde_json::from_slice(&admin.command_line(&words, "").await.unwrap().output).unwrap();
            fs::write(
                path.join(format!("{name}.keyring")),
                format!("[{name}]\nkey = {}\n", entry[0]["key"].as_str().unwrap()),
            )
            .unwrap();
            let config = Config { key: None, name: name.parse().unwrap(), ..memory.config().clone() };
            fs::write(path.join(format!("{name}.toml")), config.to_toml()).unwrap();
        }
        let file = path.join("client.csi-controller.toml");
        let config: ConfigSource = Arc::new(move || Config::load(&file));
        let socket = Socket::bind(&format!("unix://{}/controller", path.display())).unwrap();
        let controller = Controller::new(Driver::new(kind, None).unwrap(), config);
        tokio::spawn(controller.serve(socket, std::future::pending()));
        Self { admin, path, kind, _directory: directory, _memory: memory }
    }

    /// A harness whose directory propagates mounts in both directions. `None`, and the test counts as skipped, unless
    /// this process is root and the kernel supports the volumes.
    pub async fn with_nodes(kind: Kind) -> Option<Self> {
        let needed = if kind == Kind::Block { "/sys/module/nbd" } else { "/dev/fuse" };
        if !nix::unistd::geteuid().is_root() || !Path::new(needed).exists() {
            tests_kit::skip(format!("this test needs root and {needed}"));
            return None;
        }
        let harness = Self::start(kind).await;
        assert!(
            Command::new("mount")
                .args(["--bind", "--make-shared"])
                .args([&harness.path; 2])
                .status()
                .unwrap()
                .success()
        );
        Some(harness)
    }

    pub async fn mounter(&self, node: &str) -> Container {
        let state = self.path.join(node);
        let arguments =
            format!("mounter --config client.csi.toml --config-may-be-missing --state-dir {}", state.display());
        Container::start(&self.path, &arguments).await
    }

    pub async fn node(&self, node: &str) -> Container {
        let (state, driver) = (self.path.join(node), if self.kind == Kind::Block { "block" } else { "file" });
        let arguments =
            format!("node --driver {driver} --node-id {node} --endpoint {node}/node --state-dir {}", state.display());
        Container::start(&self.path, &arguments).await
    }

    /// Leaves a volume's record as a controller does that is killed during the creation.
    pub async fn interrupt(&self, volume: &str) {
        let catalog = self.catalog().await;
        let mut records = catalog.omap_values([format!("volume/{volume}")]).await.unwrap();
        for record in records.values_mut() {
            *record = String::from_utf8_lossy(record).replace("ready", "creating").into();
        }
        catalog.omap_set(records).await.unwrap();
    }

    pub async fn create_for(&self, name: &str, bytes: i64, capability: VolumeCapability) -> Result<Volume, Fault> {
        let request = CreateVolumeRequest { volume_capabilities: vec![capability], ..self.request(name, bytes, "") };
        Ok(self.call::<VolumeResponse>("CreateVolume", request).await?.volume.unwrap())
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
            parameters: [location, ("csi.storage.k8s.io/pvc/name", "claim")].map(|(k, v)| (k.into(), v.into())).into(),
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
            volume_capability: Some(capability(if self.kind == Kind::Block { "raw" } else { "" }, mode)),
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
    /// Detaches the directory, and the mounts of a failed test.
    fn drop(&mut self) {
        let table = fs::read_to_string("/proc/self/mounts").unwrap();
        for point in table.lines().rev().filter_map(|line| line.split(' ').nth(1)) {
            if Path::new(point).starts_with(&self.path) {
                Command::new("umount").args(["--lazy", "--no-canonicalize", point]).status().unwrap();
            }
        }
    }
}
