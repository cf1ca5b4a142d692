"""Upgrades an installation of an earlier chart, with its resources and volumes, on a real control plane. Needs root.

Usage: upgrade.py IKA IKA_OPERATOR TOOLS EARLIER_IKA EARLIER_OPERATOR EARLIER_CHART
"""

import json
import os
import subprocess
import sys
from pathlib import Path

import lifecycle
from lifecycle import CHART, CONTENT
from sidecars import CLAIMS, STORAGE, Sidecars, call, capability, field

RESOURCES = ["ikaclusters/ika", "ikapools/blocks", "ikafilesystems/home", "ikaobjectstores/store", "ikabuckets/photos"]
CLASSES = {"block": {"pool": "blocks"}, "file": {"fsName": "home"}}


def volumes(test):
    specs = [volume["spec"] for volume in test.api.get("/api/v1/persistentvolumes")["items"]]
    return {spec["storageClassName"]: spec for spec in specs}


class Node:
    """Runs the node service and the mounter of node1, and makes a kubelet's calls for the file volume."""

    def __init__(self, test):
        self.test, self.processes = test, {}
        self.state, self.staging, self.target = (test.directory / name for name in ["state", "staging", "target"])
        self.staging.mkdir()

    def start(self, image, *parts):
        """Starts or replaces these processes."""
        options = {
            "mounter": ["--config", self.test.write_node_config()],
            "node": ["--driver=file", "--node-id=node1", "--endpoint", self.state / "csi.sock"],
        }
        for part in parts:
            if part in self.processes:
                self.processes[part].terminate()
                assert self.processes[part].wait() == 0, part
            command = [self.test.kubelet.images[image] / "ika", "csi", part, "--state-dir", self.state, *options[part]]
            with open(self.test.directory / f"csi-{part}.log", "a") as log:
                self.processes[part] = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=log)
            assert self.processes[part].stdout.readline(), f"the {part} of {image} did not start"

    def call(self, method, request):
        volume = field(1, volumes(self.test)["file"]["csi"]["volumeHandle"])
        return call(self.state / "csi.sock", f"Node/Node{method}", volume + request)

    def mount(self, context):
        request = b"".join(field(2, field(1, key) + field(2, text)) for key, text in context.items())
        request += field(3, str(self.staging))
        access = capability(volumes(self.test)["file"])
        self.call("StageVolume", request + field(4, access))
        self.call("PublishVolume", request + field(4, str(self.target)) + field(5, access))
        assert os.path.ismount(self.target)

    def unmount(self):
        self.call("UnpublishVolume", field(2, str(self.target)))
        self.call("UnstageVolume", field(2, str(self.staging)))
        assert not self.target.exists() and not os.path.ismount(self.staging)


def installs_the_earlier_chart(test):
    classes = {name: {"driver": name, "parameters": parameters} for name, parameters in CLASSES.items()}
    values = {"image": "ika:0", "csi": {"enabled": True, "nodeSelector": {"absent": "true"}, "storageClasses": classes}}
    test.api.run("helm", "install", "ika", test.chart, "--create-namespace", "--values=-", text=json.dumps(values))
    for node in test.nodes:
        test.device(node["name"])
    test.create("IkaCluster", "ika", lifecycle.cluster_spec(test) | {"monitors": {"count": 1}})
    test.create("IkaPool", "blocks", {"cluster": "ika"})
    test.create("IkaFileSystem", "home", {"cluster": "ika", "metadataServers": {"count": 1}})
    test.create("IkaObjectStore", "store", {"cluster": "ika", "gateways": {"count": 1}})
    test.create("IkaBucket", "photos", {"cluster": "ika"})
    test.wait_until_ready(*RESOURCES)
    test.run_ika("object", "--pool", "blocks", "put", "kept", "-", data=CONTENT)
    test.s3("PUT", "kept", CONTENT)
    test.sidecars = Sidecars(test.kubelet)
    for name in CLASSES:
        spec = {
            "storageClassName": name,
            "accessModes": ["ReadWriteOnce"],
            "resources": {"requests": {"storage": "1Gi"}},
        }
        test.sidecars.provision(test.api.request("POST", CLAIMS, {"metadata": {"name": name}, "spec": spec}))
    test.node = Node(test)
    test.node.start("ika:0", "mounter", "node")
    test.node.mount({})
    (test.node.target / "before").write_bytes(CONTENT)


def upgrades_the_chart_and_the_daemons(test):
    test.api.run("kubectl", "apply", "--server-side", "--force-conflicts", "--filename", CHART / "crds")
    upgrade = ["helm", "upgrade", "ika", CHART, "--set=image=ika:1"]
    assert "not fenced" in test.api.run(*upgrade, "--reuse-values").stdout
    test.api.run("kubectl", "delete", "csidriver", "file.csi.ika.io")
    test.api.run(*upgrade, "--reset-then-reuse-values")
    test.wait_for("the narrower key", lambda: b"namespace=csi" in test.run_ika("auth", "get", "client.csi"))
    test.run_as_node("df").check_returncode()
    assert test.api.get(f"{STORAGE}/csidrivers/file.csi.ika.io")["spec"]["attachRequired"]
    test.wait_for("the new daemons", lambda: test.status()["image"] == "ika:1")
    test.wait_for("the new services", lambda: {pod.image for pod in test.kubelet.running("")} == {"ika:1"})
    test.wait_until_ready(*RESOURCES)


def keeps_the_file_volume_with_the_earlier_mounter_and_then_with_the_new_one(test):
    node = test.node
    node.start("ika:1", "node")
    assert (node.target / "before").read_bytes() == CONTENT
    (node.target / "after").write_bytes(CONTENT[::-1])
    assert b"the volume is healthy" in node.call("GetVolumeStats", field(2, str(node.target)))
    node.unmount()
    node.start("ika:1", "mounter")
    node.mount(test.sidecars.attach(volumes(test)["file"], "ika/node1"))
    assert [(node.target / name).read_bytes() for name in ["before", "after"]] == [CONTENT, CONTENT[::-1]]
    node.unmount()


def keeps_the_data_and_the_volumes(test):
    test.check_data()
    test.wait_for("the keys of all daemons", lambda: not test.ika("auth", "status")["without_key"])
    test.run_ika("auth", "require-daemon-keys")
    test.check_data()
    for spec in volumes(test).values():
        test.sidecars.attach_and_detach(spec)
    test.run_as_node("image", "info", volumes(test)["block"]["csi"]["volumeHandle"]).check_returncode()
    assert b"lacks the capability" in test.run_as_node("object", "--pool", ".s3.meta", "get", "users", "-").stderr


STEPS = [
    installs_the_earlier_chart,
    upgrades_the_chart_and_the_daemons,
    keeps_the_file_volume_with_the_earlier_mounter_and_then_with_the_new_one,
    keeps_the_data_and_the_volumes,
]

if __name__ == "__main__":
    *current, ika, operator, chart = (Path(path).resolve() for path in sys.argv[1:])
    test = lifecycle.start(*current)
    test.chart = chart
    test.add_image("ika:0", ika, operator)
    lifecycle.run(test, STEPS)
