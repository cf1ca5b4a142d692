//! Mounts and devices. These tests need root.

use std::path::Path;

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

/// Whether this process is root and `path` exists. Otherwise the test counts as skipped.
fn can_use(path: &str) -> bool {
    let can = nix::unistd::geteuid().is_root() && Path::new(path).exists();
    if !can {
        tests_kit::skip(format!("this test needs root and {path}"));
    }
    can
}

async fn shell(harness: &Harness, script: &str) {
    let mut command = tokio::process::Command::new("bash");
    let output =
        command.args(["-eux", "-o", "pipefail", "-c", script]).current_dir(&harness.path).output().await.unwrap();
    assert!(output.status.success(), "{}{}", output.stdout.escape_ascii(), String::from_utf8_lossy(&output.stderr));
}

/// A volume on the node `a`. Its targets are relative to the harness's directory.
struct Claim<'h> {
    harness: &'h Harness,
    volume: String,
    capability: VolumeCapability,
    context: Strings,
}

impl<'h> Claim<'h> {
    async fn block(harness: &'h Harness, volume: &str, fs_type: &str) -> Self {
        let context = harness.attach(volume, "a", AccessMode::SINGLE_NODE_WRITER).await.unwrap();
        Self {
            harness,
            volume: volume.into(),
            capability: capability(fs_type, AccessMode::SINGLE_NODE_WRITER),
            context,
        }
    }

    fn file(harness: &'h Harness, volume: &str, mode: i32) -> Self {
        Self { harness, volume: volume.into(), capability: capability("", mode), context: Strings::new() }
    }

    async fn call<R: Message + Default>(&self, method: &str, request: impl Message) -> Result<R, Fault> {
        Client::new(self.harness.path.join("a/node")).call(&format!("/csi.v1.Node/{method}"), &request).await
    }

    fn at(&self, name: &str) -> VolumePathRequest {
        VolumePathRequest { volume_id: self.volume.clone(), path: self.harness.path.join(name).display().to_string() }
    }

    async fn stage(&self) -> Result<(), Fault> {
        let VolumePathRequest { volume_id, path: staging_target_path } = self.at(&self.volume);
        let (publish_context, volume_capability) = (self.context.clone(), Some(self.capability.clone()));
        let request = NodeStageVolumeRequest { volume_id, publish_context, staging_target_path, volume_capability };
        self.call("NodeStageVolume", request).await
    }

    async fn publish(&self, target: &str, readonly: bool) -> Result<(), Fault> {
        let request = NodePublishVolumeRequest {
            volume_id: self.volume.clone(),
            publish_context: self.context.clone(),
            staging_target_path: self.at(&self.volume).path,
            target_path: self.at(target).path,
            volume_capability: Some(self.capability.clone()),
            readonly,
        };
        self.call("NodePublishVolume", request).await
    }

    async fn mount(&self, target: &str) {
        for _ in 0..2 {
            self.stage().await.unwrap();
            self.publish(target, false).await.unwrap();
        }
    }

    async fn release(&self, target: &str) {
        for _ in 0..2 {
            self.call::<()>("NodeUnpublishVolume", self.at(target)).await.unwrap();
            self.call::<()>("NodeUnstageVolume", self.at(&self.volume)).await.unwrap();
        }
    }

    /// The size, or `None` if the volume's condition is abnormal.
    async fn size(&self, target: &str) -> Option<i64> {
        let reply: NodeGetVolumeStatsResponse = self.call("NodeGetVolumeStats", self.at(target)).await.unwrap();
        (!reply.volume_condition.unwrap().abnormal).then(|| reply.usage[0].total)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn file_mounts_survive_the_node_service_and_return_after_the_mounter() {
    if !can_use("/dev/fuse") {
        return;
    }
    let harness = Harness::start(Kind::File).await;
    let (mounter, node) = (harness.mounter("a"), harness.node("a"));
    let volume = harness.create("v", MIB, "").await.unwrap();
    let claim = Claim::file(&harness, &volume, AccessMode::MULTI_NODE_MULTI_WRITER);
    assert_eq!(code(claim.publish("pod", false).await), Code::FailedPrecondition);
    claim.mount("pod").await;
    claim.publish("reader", true).await.unwrap();
    assert_eq!(code(claim.publish("reader", false).await), Code::AlreadyExists);
    assert_eq!(code(claim.call::<()>("NodeUnstageVolume", claim.at(&volume)).await), Code::FailedPrecondition);
    assert_eq!(code(harness.delete(&volume).await), Code::FailedPrecondition);

    node.stop().await;
    let script = "echo kept >pod/f; grep kept reader/f; if touch reader/g; then false; fi
        grep -F \"$PWD/reader\" /proc/mounts | grep nosuid
        if head -c 2M /dev/zero >pod/large; then false; fi; rm pod/large";
    shell(&harness, script).await;
    let _node = harness.node("a");
    assert_eq!(claim.size("pod").await, Some(MIB));
    harness.expand(&volume, 4 * MIB).await;
    shell(&harness, "timeout 60 sh -c 'until head -c 2M /dev/zero >pod/large; do sleep 0.1; done'").await;
    claim.call::<()>("NodeUnpublishVolume", claim.at("reader")).await.unwrap();

    mounter.stop().await;
    let _mounter = harness.mounter("a");
    claim.stage().await.unwrap();
    assert_eq!(claim.size("pod").await, None);
    claim.mount("pod").await;
    shell(&harness, "grep kept pod/f; test ! -e reader").await;
    claim.release("pod").await;
    harness.delete(&volume).await.unwrap();
    harness.assert_empty().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_file_volume_equals_its_snapshot() {
    if !can_use("/dev/fuse") {
        return;
    }
    let harness = Harness::start(Kind::File).await;
    let _services = (harness.mounter("a"), harness.node("a"));
    let volume = harness.create("v", 64 * MIB, "").await.unwrap();
    let claim = Claim::file(&harness, &volume, AccessMode::SINGLE_NODE_SINGLE_WRITER);
    claim.mount("pod").await;
    assert_eq!(code(claim.publish("second", false).await), Code::FailedPrecondition);
    let archive =
        "tar -C pod -c --sort=name --xattrs --numeric-owner --pax-option=delete=atime,delete=ctime,exthdr.name=x .";
    let fill = "cd pod; mkdir -p d/e empty; head -c 100k /dev/urandom >d/f; ln d/f d/e/hard; ln -s ../f d/e/soft
        mkfifo pipe; echo x | dd of=sparse bs=1M seek=5; truncate -s 9M sparse; touch d/{1..12} $'\\xff name'
        python3 -c 'import os; os.setxattr(\"d/f\", \"user.a\", b\"b\")'
        chown -h 7:8 . d/f d/e/soft; chmod 4750 d/f; chmod 2775 d; cd ..";
    shell(&harness, &format!("{fill}; {archive} >before")).await;
    let snapshot = harness.snapshot("s", &volume).await.unwrap();
    shell(&harness, "rm -r pod/d; echo later >pod/sparse").await;
    claim.release("pod").await;
    harness.delete(&volume).await.unwrap();

    let restored = harness.create("restored", 0, &snapshot).await.unwrap();
    let clone = harness.create("clone", 0, &restored).await.unwrap();
    harness.delete(&snapshot).await.unwrap();
    harness.delete(&restored).await.unwrap();
    let claim = Claim::file(&harness, &clone, AccessMode::SINGLE_NODE_WRITER);
    claim.mount("pod").await;
    shell(&harness, &format!("{archive} | cmp before -")).await;
    assert_eq!(claim.size("pod").await, Some(64 * MIB));
    claim.release("pod").await;
    harness.delete(&clone).await.unwrap();
    harness.assert_empty().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the nbd module, e2fsprogs and xfsprogs"]
async fn block_volumes_keep_their_data_through_restarts_growth_and_fencing() {
    if !can_use("/sys/module/nbd") {
        return;
    }
    let harness = Harness::start(Kind::Block).await;
    let (mut mounter, _node) = (harness.mounter("a"), harness.node("a"));
    shell(&harness, "head -c 64k /dev/urandom >data").await;
    for (fs_type, file) in [("ext4", "pod/f"), ("xfs", "pod/f"), ("raw", "pod")] {
        let write = format!("dd if=data of={file} bs=64k conv=fsync,notrunc");
        let compare = format!("cmp -n 65536 data {file}");
        let volume = harness.create(fs_type, 320 * MIB, "").await.unwrap();
        let claim = Claim::block(&harness, &volume, fs_type).await;
        claim.mount("pod").await;
        mounter.stop().await;
        mounter = harness.mounter("a");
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
            mounter.0.cancel();
            drop(mounter.1.await.unwrap());
            mounter = harness.mounter("a");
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
