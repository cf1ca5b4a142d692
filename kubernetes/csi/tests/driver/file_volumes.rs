//! File volumes on nodes. These tests need root.

use std::process::Stdio;

use csi::{
    Kind,
    messages::{AccessMode, VolumeResponse},
};
use nix::sys::signal::{Signal, kill};
use prost::Message;
use tokio::{io::AsyncReadExt, process::Command};
use tonic::Code;

use crate::{
    harness::{Harness, MIB, code},
    node::{Claim, shell},
};

#[tokio::test(flavor = "multi_thread")]
async fn file_mounts_survive_the_node_service_and_return_after_both_services_have_stopped() {
    let Some(harness) = Harness::with_nodes(Kind::File).await else { return };
    let (mounter, node) = (harness.mounter("a").await, harness.node("a").await);
    let volume = harness.create("v", MIB, "").await.unwrap();
    let claim = Claim::file(&harness, &volume, AccessMode::MULTI_NODE_MULTI_WRITER);
    assert_eq!(code(claim.publish("pod", false).await), Code::FailedPrecondition);
    claim.mount("pod").await;
    claim.publish("reader", true).await.unwrap();
    assert_eq!(code(claim.publish("reader", false).await), Code::AlreadyExists);
    assert_eq!(code(claim.call::<()>("NodeUnstageVolume", claim.staging()).await), Code::FailedPrecondition);
    assert_eq!(code(harness.delete(&volume).await), Code::FailedPrecondition);

    node.stop().await;
    let script = "echo kept >pod/f; grep kept reader/f; if touch reader/g; then false; fi
        grep -F \"$PWD/reader\" /proc/mounts | grep nosuid
        if head -c 2M /dev/zero >pod/large; then false; fi; rm pod/large";
    shell(&harness, script).await;
    let node = harness.node("a").await;
    assert_eq!(claim.size("pod").await, Some(MIB));
    harness.expand(&volume, 4 * MIB).await;
    shell(&harness, "timeout 60 sh -c 'until head -c 2M /dev/zero >pod/large; do sleep 0.1; done'").await;
    claim.call::<()>("NodeUnpublishVolume", claim.at("reader")).await.unwrap();

    // The driver now requires attachments.
    Claim::attached(&harness, &volume, "a", "", AccessMode::MULTI_NODE_MULTI_WRITER).await.mount("pod").await;
    harness.detach(&volume, "a").await;

    node.stop().await;
    // Without the socket, the mounter does not wait for the next node service.
    shell(&harness, "rm a/keeper.sock").await;
    mounter.stop().await;
    let _services = (harness.mounter("a").await, harness.node("a").await);
    claim.stage().await.unwrap();
    assert_eq!(claim.size("pod").await, None);
    assert!(claim.condition("pod").await.contains("recreate the pod"));
    claim.mount("pod").await;
    shell(&harness, "grep kept pod/f; test ! -e reader").await;
    claim.release("pod").await;
    harness.delete(&volume).await.unwrap();
    harness.assert_empty().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_file_volume_equals_its_snapshot() {
    let Some(harness) = Harness::with_nodes(Kind::File).await else { return };
    let _services = (harness.mounter("a").await, harness.node("a").await);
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

fn is_older_than_linux(version: [u32; 2]) -> bool {
    let release = std::fs::read_to_string("/proc/sys/kernel/osrelease").unwrap();
    release.split('.').map_while(|part| part.parse::<u32>().ok()).lt(version)
}

/// `None`, and the test counts as skipped, unless the kernel lets a process continue the mount of another.
async fn harness_for_takeovers() -> Option<Harness> {
    if is_older_than_linux([6, 9]) {
        tests_kit::skip("this test needs Linux 6.9");
        return None;
    }
    Harness::with_nodes(Kind::File).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mount_survives_overlapping_restarts_of_the_node_service_and_the_mounter() {
    let Some(harness) = harness_for_takeovers().await else { return };
    let (mounter_socket, node_socket) = (harness.path.join("a/mounter.sock"), harness.path.join("a/node"));
    let (mounter, node) = (harness.mounter("a").await, harness.node("a").await);
    let volume = harness.create("v", MIB, "").await.unwrap();
    let claim = Claim::attached(&harness, &volume, "a", "", AccessMode::SINGLE_NODE_WRITER).await;
    claim.mount("pod").await;

    // Both stop at once. The mounter serves until the next node service runs.
    node.begin_to_stop(&node_socket).await;
    mounter.begin_to_stop(&mounter_socket).await;
    node.await_exit().await;
    shell(&harness, "echo kept >pod/f").await;
    let node = harness.node("a").await;
    mounter.await_exit().await;

    // The only holder stops, and the next mounter cannot reach the cluster.
    node.begin_to_stop(&node_socket).await;
    shell(&harness, "mv client.csi.toml absent.toml").await;
    let _mounter = harness.mounter("a").await;
    node.await_exit().await;
    let _node = harness.node("a").await;
    assert!(claim.stage().await.unwrap_err().message.contains("cannot connect to the cluster"));
    assert_eq!(claim.size("pod").await, None);
    shell(&harness, "mv absent.toml client.csi.toml; echo more >>pod/f; xargs <pod/f | grep -x 'kept more'").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn mounts_survive_the_crash_of_a_worker_and_of_the_mounters_container() {
    let Some(harness) = harness_for_takeovers().await else { return };
    let (mounter, _node) = (harness.mounter("a").await, harness.node("a").await);
    let mut workers = Vec::new();
    for name in ["one", "two"] {
        let volume = harness.create(name, MIB, "").await.unwrap();
        Claim::attached(&harness, &volume, "a", "", AccessMode::SINGLE_NODE_WRITER).await.mount(name).await;
        workers.push(mounter.workers());
    }
    shell(&harness, "echo kept >one/f").await;
    // Another process holds the file: each child of this one would close it, and wait for the mount.
    let mut reader = Command::new("sh");
    reader.args(["-c", "exec 3<one/f; echo; read line; cat <&3"]).current_dir(&harness.path);
    let mut reader = reader.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    reader.stdout.as_mut().unwrap().read_u8().await.unwrap();
    let crash =
        format!("exec 3>two/f; echo dirty >&3; kill -9 {}; echo more >one/g; echo end >&3; sync two/f", workers[0][0]);
    shell(&harness, &crash).await;
    assert!(workers[1].iter().all(|worker| *worker == workers[0][0] || mounter.workers().contains(worker)));
    // A worker may see the end of a killed mounter's socket before it is killed itself. 438 is pidfd_getfd.
    let worker = *workers[1].iter().find(|worker| **worker != workers[0][0]).unwrap();
    let hang_up = format!(
        "python3 -c 'import ctypes, os, select, socket; worker = os.pidfd_open({worker})
socket.socket(fileno=ctypes.CDLL(None).syscall(438, worker, 0, 0)).shutdown(socket.SHUT_RD)
assert select.select([worker], [], [], 120)[0]'"
    );
    shell(&harness, &hang_up).await;
    shell(&harness, "grep end two/f").await;
    mounter.kill().await;
    let mounter = harness.mounter("a").await;
    shell(&harness, "grep more one/g; grep dirty two/f").await;
    mounter.stop().await;
    let _mounter = harness.mounter("a").await;
    shell(&harness, "grep more one/g; echo last >>two/f").await;
    assert_eq!(reader.wait_with_output().await.unwrap().stdout, b"kept\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mount_that_defers_metadata_ends_with_a_crash_and_survives_an_orderly_restart() {
    if is_older_than_linux([6, 18]) || !std::path::Path::new("/dev/loop-control").exists() {
        return tests_kit::skip("this test needs loop devices, and Linux 6.18, which passes `syncfs` on");
    }
    let Some(harness) = Harness::with_nodes(Kind::File).await else { return };
    let mounter = harness.mounter("a").await;
    let _node = harness.node("a").await;
    let create = async |name: &str, value: &str| {
        let mut request = harness.request(name, MIB, "");
        request.parameters.insert("nowsync".into(), value.into());
        harness.call::<VolumeResponse>("CreateVolume", request).await
    };
    assert_eq!(code(create("invalid", "often").await), Code::InvalidArgument);
    let volume = create("v", "true").await.unwrap().volume.unwrap().volume_id;
    let claim = Claim::attached(&harness, &volume, "a", "", AccessMode::SINGLE_NODE_WRITER).await;
    claim.mount("pod").await;
    // A successor would not know which changes were lost. The mounter replaces the staging mount.
    let crash = format!(
        "mkdir pod/d; sync -f pod; kill -9 {}
        timeout 60 sh -c 'while mkdir pod/e && rmdir pod/e; do :; done; until ls {}/d; do sleep 0.1; done'
        if ls pod/d; then false; fi",
        mounter.workers()[0],
        claim.staging().path
    );
    shell(&harness, &crash).await;
    claim.mount("pod").await;
    shell(&harness, "echo kept >pod/d/new; mv pod/d/new pod/d/f").await;
    mounter.stop().await;
    let second = harness.mounter("a").await;
    shell(&harness, "grep kept pod/d/f").await;

    // The unstage must not wait for a worker that cannot reach the cluster.
    shell(&harness, "mv client.csi.toml absent.toml").await;
    second.stop().await;
    let _third = harness.mounter("a").await;
    assert!(claim.stage().await.unwrap_err().message.contains("cannot connect to the cluster"));
    claim.release("pod").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_node_volume_moves_only_after_its_node_is_fenced() {
    let Some(harness) = Harness::with_nodes(Kind::File).await else { return };
    let (mounter, mode) = (harness.mounter("a").await, AccessMode::SINGLE_NODE_WRITER);
    let _others = (harness.node("a").await, harness.mounter("b").await, harness.node("b").await);
    harness.admin.command_line(&["fs", "subvolume", "create", "home", "static"], "").await.unwrap();
    let volume = "home/static";
    let old = Claim::attached(&harness, volume, "a", "", mode).await;
    old.mount("old").await;
    shell(&harness, "echo a >old/f").await;
    assert_eq!(code(harness.attach(volume, "b", mode).await), Code::FailedPrecondition);

    let worker = mounter.workers()[0];
    kill(worker, Signal::SIGSTOP).unwrap();
    harness.detach(volume, "a").await;
    let new = Claim::attached(&harness, volume, "b", "", mode).await;
    new.mount("new").await;
    kill(worker, Signal::SIGCONT).unwrap();
    let script = "printf b >>new/f; for _ in 1 2; do if echo late >>old/f || mkdir old/d; then false; fi; done
        printf 'a\\nb' | cmp - new/f";
    shell(&harness, script).await;
    assert_eq!(old.size("old").await, None);
    // Both nodes see one mount table, so each would take the other's mounts for publications.
    shell(&harness, "umount new b/home/static").await;
    old.release("old").await;
    assert_eq!(code(old.stage().await), Code::NotFound);
    new.release("new").await;
}

#[derive(Message)]
struct Publication {
    #[prost(string, tag = "1")]
    volume: String,
    #[prost(string, tag = "4")]
    target: String,
    #[prost(bytes, tag = "5")]
    capability: Vec<u8>,
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pod_gets_its_group_once_and_a_signal_ends_its_wait_for_a_lock() {
    let Some(harness) = Harness::with_nodes(Kind::File).await else { return };
    let _services = (harness.mounter("a").await, harness.node("a").await);
    let volume = harness.create("v", MIB, "").await.unwrap();
    let claim = Claim::attached(&harness, &volume, "a", "", AccessMode::MULTI_NODE_MULTI_WRITER).await;
    claim.mount("pod").await;
    shell(&harness, "exec 3>pod/lock; flock 3; timeout 20 flock -E 7 -w 0.2 pod/lock true || test $? = 7").await;
    shell(&harness, "umask 077; mkdir pod/d; touch pod/d/f outside; ln -s $PWD/outside pod/link").await;
    for (target, expected) in [("first", "42:2770 42:660 0:600"), ("second", "42:2770 7:660 0:600")] {
        // ReadWriteMany, with the `volume_mount_group` 42.
        let capability = b"\x12\x04\x1a\x0242\x1a\x02\x08\x05".to_vec();
        let request = Publication { volume: volume.clone(), target: claim.at(target).path, capability };
        claim.call::<()>("NodePublishVolume", request).await.unwrap();
        shell(
            &harness,
            &format!("stat -c %g:%a pod/d pod/d/f outside | xargs | grep -x '{expected}'; chgrp 7 pod/d/f"),
        )
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_skips_holes_and_continues_after_an_interruption() {
    let Some(harness) = Harness::with_nodes(Kind::File).await else { return };
    let _services = (harness.mounter("a").await, harness.node("a").await);
    let run = async |volume: &str, script: &str| {
        let claim = Claim::file(&harness, volume, AccessMode::SINGLE_NODE_WRITER);
        claim.mount("pod").await;
        shell(&harness, &format!("cd pod; {script}")).await;
        claim.release("pod").await;
    };
    let volume = harness.create("v", MIB << 20, "").await.unwrap();
    run(
        &volume,
        "mkdir d; echo abcd | tee d/{done,half,none} sparse; ln d/done link; echo z | dd of=sparse bs=1M seek=500k",
    )
    .await;
    let snapshot = harness.snapshot("s", &volume).await.unwrap();
    let copy = harness.create("copy", 0, &snapshot).await.unwrap();
    // Capital letters show what the second attempt does not copy again.
    let undo = r#"touch -r d/done ../times; echo ABCD >d/done; touch -r ../times d/done; rm d/none; printf ABC >d/half
        python3 -c 'import os; os.setxattr("d/half", "user.ika.csi.copied", b"2")'"#;
    run(&copy, undo).await;
    harness.interrupt(&copy).await;
    assert_eq!(harness.create("copy", 0, &snapshot).await.unwrap(), copy);
    run(&copy, "tail -qc2 sparse | cat link d/{half,none} - | xargs | grep -x 'ABCD ABcd abcd z'").await;
}
