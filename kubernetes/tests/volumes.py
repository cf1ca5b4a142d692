"""Follows the manual from `helm install` to pods that use volumes on a real kubelet. Needs root.

Usage: volumes.py IKA IKA_OPERATOR TOOLS RUNTIME BUSYBOX DIRECTORY EMULATOR...
RUNTIME holds Debian's packages of containerd. The command EMULATOR runs real_node.sh in DIRECTORY.

The real node runs the CSI DaemonSets, the applications, and in the end a gateway and an OSD. All other pods
run on the nodes of lifecycle.py.
"""

import hashlib
import json
import os
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import lifecycle
import real_node
from kubelet import NAMESPACE
from lifecycle import CHART
from sidecars import ATTACHMENTS, CLAIMS, STORAGE, VOLUMES, Sidecars

PODS = "/api/v1/namespaces/default/pods"
EXAMPLE = CHART / "../example"
# The directories of the pod `writer` that are volumes. It also has the device /dev/raw.
MOUNTS = ["disk", "xfs", "shared"]
FILES = "/disk/data /xfs/data /shared/data /dev/raw"
FILE_BYTES = 256 << 10


def shell(test, pod, script, namespace="default", text=None):
    command = ["exec", "--stdin", f"--namespace={namespace}", pod, "--", "bash", "-euc", script]
    return test.api.run("kubectl", *command, text=text or "").stdout


def node_pod(test, part):
    """The ready pod of a CSI DaemonSet, or None."""
    for pod in test.api.get(f"{NAMESPACE}/pods?labelSelector=app.kubernetes.io/component=csi-{part}")["items"]:
        states = pod["status"].get("containerStatuses", [])
        if states and all(state["ready"] for state in states) and "deletionTimestamp" not in pod["metadata"]:
            return pod


def on_node(test, script):
    """Runs a script in the mounter's container, which has the node's processes, devices and volumes."""
    return shell(
        test, test.wait_for("the mounter", lambda: node_pod(test, "mounter"))["metadata"]["name"], script, "ika"
    )


def create_claim(test, name, storage_class, mode, **spec):
    spec |= {"storageClassName": storage_class, "accessModes": [mode], "resources": {"requests": {"storage": "1Gi"}}}
    test.api.request("POST", CLAIMS, {"metadata": {"name": name}, "spec": spec})


def start_pod(test, name, mounts, devices=()):
    """Starts an idle pod of an ordinary user. Each mount and device names its claim."""
    container = {"name": name, "image": real_node.IKA, "command": ["sleep", "infinity"]}
    container |= {"volumeMounts": mounts, "volumeDevices": devices}
    claims = {use["name"] for use in [*mounts, *devices]}
    spec = {
        "securityContext": {"runAsUser": 1000, "runAsGroup": 1000, "fsGroup": 2000},
        "terminationGracePeriodSeconds": 1,
        "containers": [container],
        "volumes": [{"name": claim, "persistentVolumeClaim": {"claimName": claim}} for claim in claims],
    }
    test.api.request("POST", PODS, {"metadata": {"name": name}, "spec": spec})
    test.wait_for(f"the pod {name}", lambda: test.api.get(f"{PODS}/{name}")["status"]["phase"] == "Running")


def delete_pod(test, name):
    test.api.request("DELETE", f"{PODS}/{name}")
    test.wait_for(f"the deletion of {name}", lambda: not test.api.get(f"{PODS}/{name}"))


def wait_until_detached(test):
    test.wait_for("the detachments", lambda: not test.api.get(ATTACHMENTS)["items"])


def start_writer(test):
    mounts = [{"name": name, "mountPath": f"/{name}"} for name in MOUNTS]
    start_pod(test, "writer", mounts, [{"name": "raw", "devicePath": "/dev/raw"}])


def write(test):
    """Appends new data to a file in each volume and to the raw device, and waits until it is durable."""
    text, offset = os.urandom(FILE_BYTES // 2).hex(), len(test.written) // FILE_BYTES
    copy = f"dd if=/tmp/new of=$file bs={FILE_BYTES} seek={offset} conv=notrunc,fsync"
    shell(test, "writer", f"cat >/tmp/new; for file in {FILES}; do {copy}; done", text=text)
    test.written += text


def check(test):
    """Reads all that was written, past the page cache."""
    read = f"dd if=$file bs={FILE_BYTES} count={len(test.written) // FILE_BYTES} iflag=direct,fullblock"
    sums = shell(test, "writer", f"for file in {FILES}; do {read} | md5sum; done").split()[::2]
    assert sums == [hashlib.md5(test.written.encode()).hexdigest()] * 4, dict(zip(FILES.split(), sums))


def installs_the_example(test):
    api = test.api
    test.node.boot()
    api.run("kubectl", "create", "namespace", "ika")
    api.run("kubectl", "label", "namespace", "ika", "pod-security.kubernetes.io/enforce=privileged")
    for node in test.nodes:
        test.device(node["name"])
    cluster = {
        "spec": lifecycle.cluster_spec(test) | {"monitors": {"count": 1}},
        "fileSystems": {"home": {"metadataServers": {"count": 1}}},
        "objectStores": {"store": {"gateways": {"count": 1}}},
    }
    csi = {"nodeSelector": {"kubernetes.io/hostname": real_node.NAME}, "sidecars": {"registrar": real_node.REGISTRAR}}
    install = ["install", "ika", CHART, "--namespace=ika", f"--values={EXAMPLE}/values.yaml", "--values=-"]
    api.run("helm", *install, "--wait", "--timeout=20m", text=json.dumps({"cluster": cluster, "csi": csi}))
    test.kubelet.spawn(Sidecars(test.kubelet).follow)
    # From here on, new pods run on the real node.
    api.run("kubectl", "taint", "nodes", *lifecycle.ZONES, "reserved:NoSchedule")
    api.run("kubectl", "taint", "nodes", real_node.NAME, "reserved-")


def shows_a_successor_what_the_example_wrote(test):
    assert "nbd" not in on_node(test, "cat /proc/modules"), "the mounter should be the one to load the module"
    for lines in [1, 2]:
        test.api.run("kubectl", "--namespace=default", "apply", f"--filename={EXAMPLE}/app.yaml")
        test.wait_for("the pod", lambda: test.api.get(f"{PODS}/app")["status"]["phase"] in ("Succeeded", "Failed"))
        log = test.api.get(f"{PODS}/app/log")
        assert log == f"{lines} /disk/log\n{lines} /shared/log\n", log
        delete_pod(test, "app")
        wait_until_detached(test)


def serves_ext4_xfs_raw_and_file_volumes_to_an_ordinary_user(test):
    parameters = {"pool": "blocks", "csi.storage.k8s.io/fstype": "xfs"}
    xfs = {"metadata": {"name": "xfs"}, "provisioner": "block.csi.ika.io", "parameters": parameters}
    test.api.request("POST", f"{STORAGE}/storageclasses", xfs | {"allowVolumeExpansion": True})
    create_claim(test, "xfs", "xfs", "ReadWriteOnce")
    create_claim(test, "raw", "ika-block", "ReadWriteMany", volumeMode="Block")
    start_writer(test)
    assert shell(test, "writer", "cat /disk/log /shared/log") == "photos\n" * 4
    assert shell(test, "writer", "stat --file-system --format=%T /xfs") == "xfs\n"
    test.written = ""
    write(test)
    check(test)
    assert shell(test, "writer", "stat --format=%g /{disk,xfs,shared}/data") == "2000\n" * 3


def ends_a_lock_wait_in_another_pod_with_a_signal(test):
    mounts = [{"mountPath": "/shared", "readOnly": True}, {"mountPath": "/log", "subPath": "log"}]
    start_pod(test, "reader", [mount | {"name": "shared"} for mount in mounts])
    assert shell(test, "reader", "cat /log; touch /shared/new 2>&1 || true").endswith("Read-only file system\n")
    hold = "flock /shared/log bash -c 'touch /shared/held; until [[ -e /shared/done ]]; do sleep 1; done'"
    holder = ThreadPoolExecutor().submit(shell, test, "writer", hold)
    shell(test, "reader", "until [[ -e /shared/held ]]; do sleep 1; done")
    waits = "flock --timeout 2 /log true || echo $?; timeout --signal KILL 5 flock /log true || echo $?"
    assert shell(test, "reader", waits) == "1\n137\n"
    shell(test, "writer", "touch /shared/done")
    holder.result()
    shell(test, "reader", "flock /log true")
    delete_pod(test, "reader")


def replays_the_journals_of_read_only_clones_of_mounted_volumes(test):
    for source, storage_class in [("disk", "ika-block"), ("xfs", "xfs")]:
        origin = {"kind": "PersistentVolumeClaim", "name": source}
        create_claim(test, f"{source}-clone", storage_class, "ReadOnlyMany", dataSource=origin)
    start_pod(test, "clones", [{"name": f"{name}-clone", "mountPath": f"/{name}"} for name in ["disk", "xfs"]])
    assert shell(test, "clones", "cat /{disk,xfs}/data") == test.written * 2
    assert shell(test, "clones", "touch /{disk,xfs}/new 2>&1 || true").count("Read-only file system") == 2
    delete_pod(test, "clones")


def keeps_the_mounts_while_the_node_plugins_and_the_mounter_restart(test):
    for parts in [["block", "file"], ["mounter"]]:
        for part in parts:
            test.api.request(
                "DELETE", f"{NAMESPACE}/pods/{node_pod(test, part)['metadata']['name']}?gracePeriodSeconds=10"
            )
        for part in parts:
            test.wait_for(f"the new pod of {part}", lambda: node_pod(test, part))
        write(test)
        check(test)
    # The container's first process is the oldest of its cgroup.
    kill = "(sleep 3; kill -KILL $(sort -n /sys/fs/cgroup$(cut -d: -f3 /proc/self/cgroup)/cgroup.procs | head -1))"
    on_node(test, f"{kill} &>/dev/null &")
    test.wait_for("the restart", lambda: restarts(node_pod(test, "mounter")))
    write(test)
    check(test)
    assert restarts(test.api.get(f"{PODS}/writer")) == 0


def restarts(pod):
    return pod and pod["status"]["containerStatuses"][0]["restartCount"]


def expands_mounted_volumes(test):
    for name in [*MOUNTS, "raw"]:
        test.api.request("PATCH", f"{CLAIMS}/{name}", {"spec": {"resources": {"requests": {"storage": "2Gi"}}}})
    for name in [*MOUNTS, "raw"]:
        test.wait_for(name, lambda: test.api.get(f"{CLAIMS}/{name}")["status"]["capacity"]["storage"] == "2Gi")
    sizes = shell(test, "writer", "df -B1 --output=size /{disk,xfs,shared} | tail -3; blockdev --getsize64 /dev/raw")
    assert [round(int(size) / (1 << 30)) for size in sizes.split()] == [2] * 4, sizes
    check(test)


def keeps_synced_data_through_a_power_failure_of_the_node(test):
    write(test)
    test.node.cut_power()
    test.node.boot()

    def is_restarted():
        pod = test.api.get(f"{PODS}/writer")
        return restarts(pod) and pod["status"]["containerStatuses"][0]["ready"]

    test.wait_for("the pod's restart", is_restarted)
    check(test)
    write(test)


def fences_a_node_whose_volumes_are_detached_by_force(test):
    def attachments():
        return {attachment["metadata"]["uid"] for attachment in test.api.get(ATTACHMENTS)["items"]}

    forced = attachments()
    test.api.request("DELETE", ATTACHMENTS)
    test.wait_for("the detachments", lambda: not forced & attachments())
    erase = "dd if=/dev/zero of=$file bs=4k count=1 oflag=direct conv=notrunc,fsync || echo failed"
    assert shell(test, "writer", f"for file in {FILES}; do {erase}; done") == "failed\n" * 4
    delete_pod(test, "writer")
    wait_until_detached(test)
    start_writer(test)
    check(test)


def leaves_nothing_behind(test):
    delete_pod(test, "writer")
    test.api.request("DELETE", CLAIMS)
    test.wait_for("the deletion of the volumes", lambda: not test.api.get(VOLUMES)["items"])
    assert "kubernetes.io/csi" not in on_node(test, "cat /proc/1/mountinfo")
    assert json.loads(on_node(test, "ika image showmapped --format json")) == []
    assert test.ika("image", "ls", "blocks") == []


def runs_a_gateway_and_an_encrypted_osd(test):
    # The emulated CPU needs minutes to format and open an encrypted OSD.
    test.seconds = 1500
    test.change({"gateways": {"count": 2}}, "ikaobjectstores/store")
    test.wait_until_ready("ikaobjectstores/store")
    disk = {"name": real_node.NAME, "devices": [real_node.DEVICE], "encrypted": True}
    test.change({"osds": {"nodes": [*test.nodes, disk]}})
    test.wait_until_ready("ikaobjectstores/store", "ikaclusters/ika")
    assert on_node(test, "cat /sys/block/dm-*/dm/uuid").count("CRYPT-LUKS2") == 2
    booted = test.ika("osd", "dump")["osds"][3]["up_from"]
    test.api.request("DELETE", f"{NAMESPACE}/pods/ika-osd-3-0")
    test.wait_for("the OSD's restart", lambda: test.ika("osd", "dump")["osds"][3]["up_from"] > booted)
    for pod in test.api.get(f"{NAMESPACE}/pods?fieldSelector=spec.nodeName={real_node.NAME}")["items"]:
        path = f"{NAMESPACE}/pods/{pod['metadata']['name']}/log?container={pod['spec']['containers'][0]['name']}"
        assert "accessible to all users" not in test.api.get(path), path


STEPS = [
    installs_the_example,
    shows_a_successor_what_the_example_wrote,
    serves_ext4_xfs_raw_and_file_volumes_to_an_ordinary_user,
    ends_a_lock_wait_in_another_pod_with_a_signal,
    replays_the_journals_of_read_only_clones_of_mounted_volumes,
    keeps_the_mounts_while_the_node_plugins_and_the_mounter_restart,
    expands_mounted_volumes,
    keeps_synced_data_through_a_power_failure_of_the_node,
    fences_a_node_whose_volumes_are_detached_by_force,
    leaves_nothing_behind,
    runs_a_gateway_and_an_encrypted_osd,
]


def start():
    ika, operator, tools, runtime, busybox, directory = (Path(path).resolve() for path in sys.argv[1:7])
    # The script starts again as the first process of its namespaces, where no package can be downloaded.
    if os.getpid() != 1:
        real_node.build_images(directory, ika, operator, busybox)
    test = lifecycle.start(ika, operator, tools)
    test.kubelet.images[real_node.IKA] = test.kubelet.images["ika:1"]
    test.kubelet.real_nodes.append(real_node.NAME)
    test.node = real_node.RealNode(test.api, directory, runtime, sys.argv[7:])
    return test


if __name__ == "__main__":
    lifecycle.run(start(), STEPS)
