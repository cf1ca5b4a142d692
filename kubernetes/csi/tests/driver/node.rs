//! The calls of a kubelet, and block volumes on a node. These tests need root.

use csi::{
    Client, Fault, Kind,
    messages::{
        AccessMode, CapacityRange, NodeExpandVolumeRequest, NodeGetVolumeStatsResponse, NodePublishVolumeRequest,
        NodeStageVolumeRequest, Strings, VolumeCapability, VolumePathRequest,
    },
};
use prost::Message;
use tonic::Code;

use crate::harness::{Harness, MIB, capability, code};

pub async fn shell(harness: &Harness, script: &str) {
    let mut command = tokio::process::Command::new("bash");
    let output =
        command.args(["-eux", "-o", "pipefail", "-c", script]).current_dir(&harness.path).output().await.unwrap();
    assert!(output.status.success(), "{}{}", output.stdout.escape_ascii(), String::from_utf8_lossy(&output.stderr));
}

/// A volume on a node. Its targets are relative to the harness's directory.
pub struct Claim<'h> {
    harness: &'h Harness,
    volume: String,
    node: &'static str,
    capability: VolumeCapability,
    context: Strings,
}

impl<'h> Claim<'h> {
    pub async fn block(harness: &'h Harness, volume: &str, fs_type: &str) -> Self {
        Self::attached(harness, volume, "a", fs_type, AccessMode::SINGLE_NODE_WRITER).await
    }

    pub async fn attached(harness: &'h Harness, volume: &str, node: &'static str, fs_type: &str, mode: i32) -> Self {
        let context = harness.attach(volume, node, mode).await.unwrap();
        Self { harness, volume: volume.into(), node, capability: capability(fs_type, mode), context }
    }

    /// A file volume under `attachRequired: false`.
    pub fn file(harness: &'h Harness, volume: &str, mode: i32) -> Self {
        Self { harness, volume: volume.into(), node: "a", capability: capability("", mode), context: Strings::new() }
    }

    pub fn staging(&self) -> VolumePathRequest {
        self.at(&format!("{}/{}", self.node, self.volume))
    }

    pub async fn call<R: Message + Default>(&self, method: &str, request: impl Message) -> Result<R, Fault> {
        Client::new(self.harness.path.join(self.node).join("node"))
            .call(&format!("/csi.v1.Node/{method}"), &request)
            .await
    }

    pub fn at(&self, name: &str) -> VolumePathRequest {
        VolumePathRequest { volume_id: self.volume.clone(), path: self.harness.path.join(name).display().to_string() }
    }

    pub async fn stage(&self) -> Result<(), Fault> {
        let VolumePathRequest { volume_id, path: staging_target_path } = self.staging();
        let (publish_context, volume_capability) = (self.context.clone(), Some(self.capability.clone()));
        let request = NodeStageVolumeRequest { volume_id, publish_context, staging_target_path, volume_capability };
        self.call("NodeStageVolume", request).await
    }

    pub async fn publish(&self, target: &str, readonly: bool) -> Result<(), Fault> {
        let request = NodePublishVolumeRequest {
            volume_id: self.volume.clone(),
            publish_context: self.context.clone(),
            staging_target_path: self.staging().path,
            target_path: self.at(target).path,
            volume_capability: Some(self.capability.clone()),
            readonly,
        };
        self.call("NodePublishVolume", request).await
    }

    pub async fn mount(&self, target: &str) {
        for _ in 0..2 {
            self.stage().await.unwrap();
            self.publish(target, false).await.unwrap();
        }
    }

    pub async fn release(&self, target: &str) {
        for _ in 0..2 {
            self.call::<()>("NodeUnpublishVolume", self.at(target)).await.unwrap();
            self.call::<()>("NodeUnstageVolume", self.staging()).await.unwrap();
        }
    }

    /// The message of the volume's condition.
    pub async fn condition(&self, target: &str) -> String {
        let reply: NodeGetVolumeStatsResponse = self.call("NodeGetVolumeStats", self.at(target)).await.unwrap();
        reply.volume_condition.unwrap().message
    }

    /// The size, or `None` if the volume's condition is abnormal.
    pub async fn size(&self, target: &str) -> Option<i64> {
        let reply: NodeGetVolumeStatsResponse = self.call("NodeGetVolumeStats", self.at(target)).await.unwrap();
        (!reply.volume_condition.unwrap().abnormal).then(|| reply.usage[0].total)
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the nbd module, e2fsprogs and xfsprogs"]
async fn block_volumes_keep_their_data_through_restarts_growth_and_fencing() {
    let Some(harness) = Harness::with_nodes(Kind::Block).await else { return };
    let (mut mounter, _node) = (harness.mounter("a").await, harness.node("a").await);
    shell(&harness, "head -c 64k /dev/urandom >data").await;
    for (fs_type, file) in [("ext4", "pod/f"), ("xfs", "pod/f"), ("raw", "pod")] {
        let write = format!("dd if=data of={file} bs=64k conv=fsync,notrunc");
        let compare = format!("cmp -n 65536 data {file}");
        let volume = harness.create(fs_type, 320 * MIB, "").await.unwrap();
        let claim = Claim::block(&harness, &volume, fs_type).await;
        claim.mount("pod").await;
        mounter.stop().await;
        mounter = harness.mounter("a").await;
        shell(&harness, &write).await;

        let required_bytes = harness.expand(&volume, 512 * MIB).await;
        let VolumePathRequest { volume_id, path: volume_path } = claim.at("pod");
        let capacity_range = Some(CapacityRange { required_bytes, limit_bytes: 0 });
        claim
            .call::<()>("NodeExpandVolume", NodeExpandVolumeRequest { volume_id, volume_path, capacity_range })
            .await
            .unwrap();
        assert!(claim.size("pod").await.unwrap() > 400 * MIB);

        let clone = harness.create("clone", 700 * MIB, &volume).await.unwrap();
        let copy = Claim::block(&harness, &clone, fs_type).await;
        copy.mount("copy").await;
        shell(&harness, &compare.replace("pod", "copy")).await;
        assert!(copy.size("copy").await.unwrap() > 600 * MIB);
        copy.release("copy").await;
        harness.detach(&clone, "a").await;
        harness.delete(&clone).await.unwrap();

        // A forced detachment: the stale mount can neither write nor be resumed or reused.
        harness.detach(&volume, "a").await;
        let fails =
            format!("if dd if=/dev/zero of={file} bs=64k count=1 oflag=direct conv=fsync,notrunc; then false; fi");
        shell(&harness, &fails).await;
        if fs_type == "ext4" {
            mounter.kill().await;
            mounter = harness.mounter("a").await;
            shell(&harness, &fails).await;
        }
        assert_eq!(claim.size("pod").await, None);
        let next = Claim::block(&harness, &volume, fs_type).await;
        assert_eq!(code(next.stage().await), Code::FailedPrecondition);
        claim.release("pod").await;
        next.mount("pod").await;
        shell(&harness, &compare).await;
        next.release("pod").await;
        harness.detach(&volume, "a").await;
        harness.delete(&volume).await.unwrap();
    }
    harness.assert_empty().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the nbd module, e2fsprogs and xfsprogs"]
async fn readers_of_an_unclean_snapshot_see_its_journal_and_a_shared_disk_is_fenced() {
    let Some(harness) = Harness::with_nodes(Kind::Block).await else { return };
    let _services = (harness.mounter("a").await, harness.node("a").await);
    for fs_type in ["ext4", "xfs"] {
        let created = harness.create_for(fs_type, 16 * MIB, capability(fs_type, AccessMode::SINGLE_NODE_WRITER)).await;
        let claim = Claim::block(&harness, &created.unwrap().volume_id, fs_type).await;
        claim.mount("pod").await;
        shell(&harness, "echo synced | dd of=pod/f conv=fsync").await;
        let copy = harness.create(&format!("{fs_type} copy"), 0, &claim.volume).await.unwrap();
        claim.release("pod").await;
        let reader = Claim::attached(&harness, &copy, "a", fs_type, AccessMode::MULTI_NODE_READER_ONLY).await;
        reader.mount("pod").await;
        shell(&harness, "grep synced pod/f; test $(blockdev --getro $(findmnt -no SOURCE $PWD/pod)) = 1").await;
        reader.release("pod").await;
    }
    let mode = AccessMode::MULTI_NODE_MULTI_WRITER;
    let volume = harness.create_for("shared", MIB, capability("raw", mode)).await.unwrap().volume_id;
    let claim = Claim::attached(&harness, &volume, "a", "raw", mode).await;
    claim.mount("pod").await;
    let write = "echo a | dd of=pod bs=4k oflag=direct conv=sync,notrunc";
    shell(&harness, write).await;
    let other = block::Image::open(&harness.admin, &volume.parse().unwrap(), &Default::default()).await.unwrap();
    other.write(1, "b".into()).await.unwrap();
    shell(&harness, "dd if=pod bs=4k count=1 iflag=direct | grep -a ab").await;
    harness.detach(&volume, "a").await;
    shell(&harness, &format!("if {write}; then false; fi")).await;
    claim.release("pod").await;
}
