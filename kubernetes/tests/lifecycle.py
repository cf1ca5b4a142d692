"""Installs the chart on a real control plane, and takes a cluster through its life. Needs root.

Usage: lifecycle.py IKA IKA_OPERATOR TOOLS, where the directory TOOLS holds the Kubernetes programs, etcd and helm.
The test runs in its own network, mount and process namespaces, and keeps its directory if it fails.
"""

import base64
import json
import os
import re
import shutil
import stat
import subprocess
import sys
import tempfile
import time
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import control_plane
from control_plane import ApiError, ControlPlane
from kubelet import NAMESPACE, Kubelet
from sidecars import CLAIMS, Sidecars

CHART = Path(__file__).resolve().parent.parent / "chart"
RESOURCES = "/apis/ika.io/v1alpha1/namespaces/ika"
# node0 has no device. It gets mon.a, and is deleted later.
ZONES = {"node0": "zone-a", "node1": "zone-a", "node2": "zone-b", "node3": "zone-c"}
DEVICE = "/dev/disk/by-id/test"
CONTENT = os.urandom(300_000)


class Test:
    # The limit of each wait.
    seconds = 420

    def __init__(self, directory, ika, operator, tools):
        self.directory, self.devices = directory, []
        self.nodes = [{"name": node, "devices": [DEVICE]} for node in ["node1", "node2", "node3"]]
        self.api = ControlPlane(tools, directory)
        self.kubelet = Kubelet(self.api, directory / "nodes")
        for tag, program in [("1", ika), ("2", ika), ("broken", shutil.which("false"))]:
            self.add_image(f"ika:{tag}", program, operator)
        self.program = self.kubelet.images["ika:1"] / "ika"
        for number, (name, zone) in enumerate(ZONES.items(), 1):
            labels = {"kubernetes.io/hostname": name, "kubernetes.io/os": "linux", "topology.kubernetes.io/zone": zone}
            status = {
                "addresses": [{"type": "InternalIP", "address": f"10.0.0.{number}"}],
                "conditions": [{"type": "Ready", "status": "True"}],
                "capacity": {"cpu": "16", "memory": "64Gi", "pods": "100"},
            }
            self.api.request("POST", "/api/v1/nodes", {"metadata": {"name": name, "labels": labels}, "status": status})

    def add_image(self, name, ika, operator):
        image = self.directory / name.replace(":", "-")
        image.mkdir()
        shutil.copy(ika, image / "ika")
        shutil.copy(operator, image / "ika-operator")
        linked = re.findall(r"/\S+", subprocess.check_output(["ldd", ika], text=True))
        self.kubelet.libraries |= {os.path.dirname(path) for path in linked if not path.startswith(("/usr", "/lib"))}
        self.kubelet.images[name] = image

    def wait_for(self, what, condition):
        def checked():
            assert not self.kubelet.errors, self.kubelet.errors[0]
            return condition()

        return control_plane.wait_for(what, checked, self.seconds)

    def device(self, node, path=DEVICE):
        """Gives a node a loop device, which the kernel releases when the test ends."""
        with tempfile.NamedTemporaryFile(dir=self.directory) as file:
            file.truncate(4 << 30)
            loop = subprocess.check_output(["losetup", "--find", "--show", file.name], text=True).strip()
        self.devices.append(open(loop, "rb"))
        subprocess.run(["losetup", "--detach", loop], check=True)
        special = self.kubelet.directory / node / path.lstrip("/")
        special.parent.mkdir(parents=True, exist_ok=True)
        os.mknod(special, stat.S_IFBLK | 0o600, os.stat(loop).st_rdev)
        return special

    def create(self, kind, name, spec):
        resource = {"apiVersion": "ika.io/v1alpha1", "kind": kind, "metadata": {"name": name}, "spec": spec}
        self.api.request("POST", f"{RESOURCES}/{kind.lower()}s?fieldValidation=Strict", resource)

    def change(self, spec, resource="ikaclusters/ika"):
        self.api.request("PATCH", f"{RESOURCES}/{resource}", {"spec": spec})

    def status(self, resource="ikaclusters/ika"):
        return self.api.get(f"{RESOURCES}/{resource}").get("status", {})

    def condition(self, resource="ikaclusters/ika"):
        """The condition Ready, if it describes the current spec."""
        found = self.api.get(f"{RESOURCES}/{resource}")
        ready = found.get("status", {}).get("conditions", [{}])[0]
        return ready if ready.get("observedGeneration") == found["metadata"]["generation"] else {}

    def wait_until_ready(self, *resources):
        for resource in resources:
            self.wait_for(resource, lambda: self.condition(resource).get("status") == "True")

    def wait_until_healthy(self):
        self.wait_until_ready("ikaclusters/ika")
        self.wait_for("HEALTH_OK", lambda: self.status()["health"] == self.ika("health")["status"] == "HEALTH_OK")

    def wait_for_message(self, text, resource):
        self.wait_for(f"`{text}` in {resource}", lambda: text in self.condition(resource).get("message", ""))

    def secret(self, name):
        return {
            key: base64.b64decode(text).decode()
            for key, text in self.api.get(f"{NAMESPACE}/secrets/{name}")["data"].items()
        }

    def run_ika(self, *words, data=None):
        """Runs a command in a manager's pod, as `kubectl exec` would."""
        pod = self.wait_for("a manager", lambda: self.kubelet.running("ika-mgr"))[0]
        done = pod.execute("ika", "--timeout", "120", *words, data=data)
        assert done.returncode == 0, f"ika {words}: {done.stderr}"
        return done.stdout

    def write_node_config(self):
        """Writes the configuration and the key of the CSI nodes, and returns the configuration's path."""
        for name, text in self.secret("ika-csi").items():
            (self.directory / name).touch(0o600)
            (self.directory / name).write_text(text)
        return self.directory / "ika.toml"

    def run_as_node(self, *words):
        return subprocess.run([self.program, "--config", self.write_node_config(), *words], capture_output=True)

    def ika(self, *words):
        return json.loads(self.run_ika("--format", "json", *words))

    def s3(self, method, key, data=b""):
        secret = self.secret("photos-bucket")
        gateway = self.wait_for("a gateway", lambda: self.kubelet.running("store-s3"))[0]
        command = ["curl", "--silent", "--show-error", "--fail-with-body", "--request", method]
        command += ["--aws-sigv4", f"aws:amz:{secret['AWS_DEFAULT_REGION']}:s3"]
        command += ["--user", f"{secret['AWS_ACCESS_KEY_ID']}:{secret['AWS_SECRET_ACCESS_KEY']}"]
        command += ["--header", "x-amz-content-sha256: UNSIGNED-PAYLOAD", "--connect-to", f"::{gateway.address}:"]
        command += ["--data-binary", "@-", "--header", "content-type: application/octet-stream"] if data else []
        url = f"{secret['AWS_ENDPOINT_URL']}/{secret['BUCKET_NAME']}/{key}"
        done = subprocess.run([*command, url], input=data, capture_output=True)
        assert done.returncode == 0, f"{method} {url}: {done.stdout} {done.stderr}"
        return done.stdout

    def check_data(self):
        assert self.run_ika("object", "--pool", "blocks", "get", "kept", "-") == CONTENT
        assert self.s3("GET", "kept") == CONTENT

    def kill_operator(self):
        self.wait_for("the operator", lambda: self.kubelet.running("ika-operator"))[0].process.kill()

    def evict(self, pod):
        """Returns whether the disruption budget allowed the eviction."""
        eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod}}
        try:
            return bool(self.api.request("POST", f"{NAMESPACE}/pods/{pod}/eviction", eviction))
        except ApiError as error:
            if error.code != 429:
                raise
            return False

    def osd_pods(self, node):
        return sorted(pod.name for pod in self.kubelet.running("ika-osd") if pod.node == node)


def refused(request, text):
    try:
        request()
    except ApiError as error:
        assert text in str(error), error
    else:
        raise AssertionError(f"the API server accepted what it should refuse with `{text}`")


def cluster_spec(test):
    spec = {"osds": {"memory": "256Mi", "nodes": test.nodes}, "managers": {"count": 1}}
    return spec | {"config": {"global": {"osd_pool_default_pg_num": "8"}}}


def installs_the_example(test):
    api = test.api
    api.run("kubectl", "create", "namespace", "ika")
    api.run("kubectl", "label", "namespace", "ika", "pod-security.kubernetes.io/enforce=privileged")
    install = ["install", "ika", CHART, "--namespace=ika", f"--values={CHART}/../example/values.yaml"]
    assert "schema" in api.run("helm", *install, "--set=operator.replica=2", check=False).stderr
    cluster = {
        "spec": cluster_spec(test),
        "pools": {"blocks": {"failureDomain": "zone", "compression": "aggressive"}},
        "fileSystems": {"home": {"metadataServers": {"count": 1}}},
        "objectStores": {"store": {"gateways": {"count": 1}}},
    }
    # The stand-in for the kubelet cannot run the node services.
    values = {"image": "ika:1", "cluster": cluster, "csi": {"nodeSelector": {"kubernetes.io/hostname": "absent"}}}
    for option, text in [("csi.sidecars.atacher=x", "schema"), ("cluster.pools.cold.replicas=2", "needs cluster.spec")]:
        assert text in api.run("helm", "template", CHART, f"--set={option}", check=False).stderr
    install += ["--values=-", "--wait", "--timeout=20m"]
    test.installation = ThreadPoolExecutor().submit(api.run, "helm", *install, text=json.dumps(values))
    test.wait_for(
        "the operator",
        lambda: test.installation.result() if test.installation.done() else test.kubelet.running("ika-operator"),
    )
    for request in ["delete persistentvolumeclaims", "list secrets --namespace=default", "update nodes"]:
        account = "--as=system:serviceaccount:ika:ika-operator"
        assert api.run("kubectl", "auth", "can-i", *request.split(), account, check=False).stdout == "no\n"
    refused(lambda: test.create("IkaCluster", "even", {"osds": {}, "monitors": {"count": 2}}), "monitors.count")
    refused(lambda: test.create("IkaPool", "a.b", {"cluster": "ika"}), "metadata.name")


def creates_a_cluster_although_the_operator_is_killed(test):
    test.device("node1")
    test.device("node2")
    used = test.device("node3", "/dev/used")
    with open(used, "r+b") as device:
        device.write(b"data of a user.")
    os.renames(used, used := test.kubelet.directory / f"node3{DEVICE}")
    test.wait_for("a monitor", lambda: test.kubelet.running("ika-mon"))
    test.kill_operator()
    test.wait_for("an OSD's UUID", lambda: test.status().get("osds"))
    test.kill_operator()

    def is_refused():
        logs = [pod.log for pod in list(test.kubelet.pods.values()) if pod.role == "osd" and pod.node == "node3"]
        return any(log.exists() and "is not empty" in log.read_text() for log in logs)

    test.wait_for("the refusal of a used device", is_refused)
    with open(used, "r+b") as device:
        assert not test.installation.done(), "helm should wait for the OSD"
        assert device.read(15) == b"data of a user."
        device.seek(0)
        device.write(bytes(15))
    test.wait_until_healthy()
    for osd in test.status()["osds"]:
        location = test.ika("osd", "find", str(osd["id"]))["crush_location"]
        assert location == {"host": osd["node"], "zone": "zone_" + ZONES[osd["node"]], "root": "default"}, location
    assert sorted(ZONES[pod.node] for pod in test.kubelet.running("ika-mon")) == ["zone-a", "zone-b", "zone-c"]


def stores_data_in_a_pool_a_file_system_and_a_bucket(test):
    test.installation.result()
    test.wait_until_ready("ikapools/blocks", "ikafilesystems/home", "ikaobjectstores/store", "ikabuckets/photos")
    test.wait_until_healthy()
    test.run_ika("object", "--pool", "blocks", "put", "kept", "-", data=CONTENT)
    test.s3("PUT", "kept", CONTENT)
    test.check_data()
    settings = test.ika("osd", "pool", "get", "blocks", "all")
    assert (settings["size"], settings["crush_rule"], settings["compression_mode"]) == (3, "ika-zone", "aggressive")
    assert (
        test.api.get("/api/v1/namespaces/default/secrets/photos-bucket")["data"]
        == test.api.get(f"{NAMESPACE}/secrets/photos-bucket")["data"]
    )
    test.run_ika("fs", "check", "home")
    copy = "/api/v1/namespaces/default/secrets/photos-bucket"
    test.change({"secretNamespace": None}, "ikabuckets/photos")
    test.wait_for("the removal of the copy", lambda: not test.api.get(copy))
    test.change({"secretNamespace": "default"}, "ikabuckets/photos")
    test.wait_for("a new copy", lambda: test.api.get(copy))


def restricts_keys_and_passes_the_liveness_probes(test):
    assert test.ika("auth", "status")["daemon_keys_required"]
    assert json.dumps(test.ika("config", "dump")).count("secure") == 2
    assert b"lacks the capability" in test.run_as_node("object", "--pool", ".s3.meta", "get", "users", "-").stderr
    for pod in test.kubelet.running(""):
        assert pod.passes(pod.container["livenessProbe"]), pod.name
        assert pod.role in (None, "mon") or "key =" not in (pod.volumes["config"] / "ika.toml").read_text()


def signs_in_to_the_active_dashboard(test):
    def addresses(service):
        path = "/apis/discovery.k8s.io/v1/namespaces/ika/endpointslices"
        path += f"?labelSelector=kubernetes.io/service-name={service}"
        return [
            endpoint["addresses"][0] for found in test.api.get(path)["items"] for endpoint in found["endpoints"] or []
        ]

    test.change({"managers": {"count": 2}})
    test.wait_for("a standby", lambda: len(addresses("ika-mgr-metrics")) == 2)
    (address,), secret = addresses("ika-mgr"), test.secret("ika-dashboard")
    login = json.dumps({"user": secret["username"], "password": secret["password"]}).encode()
    urllib.request.urlopen(
        urllib.request.Request(f"http://{address}:8080/api/login", login, {"Content-Type": "application/json"})
    ).close()
    test.change({"managers": {"count": 1}})
    test.wait_until_healthy()


def binds_the_claims_of_the_example(test):
    test.api.run("kubectl", "apply", "--namespace=default", f"--filename={CHART}/../example/app.yaml")
    sidecars = Sidecars(test.kubelet)
    for claim in test.api.get(CLAIMS)["items"]:
        sidecars.attach_and_detach(sidecars.provision(claim))
    test.wait_for("the scheduler", lambda: "nodeName" in test.api.get("/api/v1/namespaces/default/pods/app")["spec"])


def adds_an_osd_on_persistent_volumes(test):
    local = {"metadata": {"name": "local"}, "provisioner": "kubernetes.io/no-provisioner"}
    test.api.request(
        "POST", "/apis/storage.k8s.io/v1/storageclasses", local | {"volumeBindingMode": "WaitForFirstConsumer"}
    )
    (test.directory / "metadata/lost+found").mkdir(parents=True)
    for mode, path in [("Block", test.device("node1", "/dev/second")), ("Filesystem", test.directory / "metadata")]:
        term = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": ["node1"]}]}
        spec = {"capacity": {"storage": "4Gi"}, "accessModes": ["ReadWriteOnce"], "volumeMode": mode}
        spec |= {"storageClassName": "local", "local": {"path": str(path)}}
        spec |= {"nodeAffinity": {"required": {"nodeSelectorTerms": [term]}}}
        test.api.request("POST", "/api/v1/persistentvolumes", {"metadata": {"name": mode.lower()}, "spec": spec})
    claim = {"storageClassName": "local", "size": "4Gi"}
    volumes = {"name": "local", "count": 1, "data": claim, "metadata": claim}
    mark = len(test.kubelet.history)
    test.change({"osds": {"volumeSets": [volumes]}})
    test.wait_until_healthy()
    assert test.ika("osd", "stat")["num_up_osds"] == 4 and len(test.osd_pods("node1")) == 2
    assert not [pod.name for pod, event in test.kubelet.history[mark:] if event == "stopped"]
    test.check_data()


def stops_a_broken_update_at_the_first_monitor(test):
    mark = len(test.kubelet.history)
    test.change({"image": "ika:broken"})

    def failures():
        return [pod for pod, event in test.kubelet.history[mark:] if event == "stopped" and pod.image == "ika:broken"]

    test.wait_for("repeated failures", lambda: len(failures()) >= 5)
    assert {pod.name for pod, _ in test.kubelet.history[mark:]} == {"ika-mon-a-0"}
    assert test.condition()["status"] == "False" and test.status()["image"] == "ika:1"
    test.check_data()


def updates_in_order_although_the_operator_is_killed(test):
    mark = len(test.kubelet.history)
    test.change({"image": "ika:2"})
    for role in ["mon", "osd"]:

        def is_stopping():
            stopped = [pod for pod, event in test.kubelet.history[mark:] if event == "stopped"]
            return any(pod.role == role and pod.image == "ika:1" for pod in stopped)

        test.wait_for(f"the first restart of a {role}", is_stopping)
        test.kill_operator()
        test.check_data()
    test.wait_until_healthy()
    test.wait_until_ready("ikafilesystems/home", "ikaobjectstores/store")
    test.wait_for("the new image", lambda: {pod.image for pod in test.kubelet.running("") if pod.role} == {"ika:2"})
    assert test.status()["image"] == "ika:2"
    stages, unavailable = [], {}
    for pod, event in test.kubelet.history[mark:]:
        if event == "started" and pod.image == "ika:2":
            stages.append(["mon", "mgr", "osd", "service"].index("service" if pod.role in ("mds", "s3") else pod.role))
        if event == "stopped" and pod.role in ("mon", "osd"):
            unavailable[pod.name] = (pod.role, pod.node)
        if event == "ready":
            unavailable.pop(pod.name, None)
        assert len(set(unavailable.values())) <= 1, f"down at the same time: {unavailable}"
    assert stages == [0] * 3 + [1] + [2] * 4 + [3] * 2, stages
    test.check_data()


def lets_only_one_host_be_drained(test):
    (first, second), (other,) = test.osd_pods("node1"), test.osd_pods("node2")
    assert not test.evict(first)
    test.api.run("kubectl", "cordon", "node1")
    budget = "/apis/policy/v1/namespaces/ika/poddisruptionbudgets/ika-osd"
    test.wait_for("the budget to open", lambda: test.api.get(budget)["status"]["disruptionsAllowed"])
    assert not test.evict(other)
    test.wait_for("the first eviction", lambda: test.evict(first))
    assert not test.evict(other)
    test.wait_for("the second eviction on the same host", lambda: test.evict(second))
    test.wait_for("both OSDs to be down", lambda: test.ika("osd", "stat")["num_up_osds"] == 2)
    assert not test.evict(other)
    test.check_data()
    test.wait_for("noout", lambda: sum("noout" in osd["state"] for osd in test.ika("osd", "dump")["osds"]) == 2)
    test.api.run("kubectl", "uncordon", "node1")
    test.wait_until_healthy()


def replaces_the_monitor_of_a_deleted_node(test):
    test.api.request("DELETE", "/api/v1/nodes/node0")
    # The node's processes die, and Kubernetes collects its pods.
    for pod in [pod for pod in test.kubelet.running("") if pod.node == "node0"]:
        pod.deleted.set()
        pod.process.kill()
    test.wait_for("mon.d", lambda: test.kubelet.running("ika-mon-d"))
    test.wait_until_healthy()
    assert sorted(test.ika("quorum_status")["quorum_names"]) == ["b", "c", "d"]


def replaces_an_osd_in_place_if_its_data_can_move(test):
    first, second = (osd["uuid"] for osd in test.status()["osds"][:2])
    test.change({"retire": [second]})
    test.wait_for_message("cannot move", "ikaclusters/ika")
    test.change({"retire": [first]})
    test.wait_until_healthy()
    uuids = [osd["uuid"] for osd in test.status()["osds"]]
    assert len(uuids) == 4 and first not in uuids and second in uuids, uuids
    test.check_data()


def rebuilds_a_lost_quorum(test):
    lost = sorted(set(test.ika("quorum_status")["quorum_names"]) - {"b"})
    test.api.run("kubectl", "scale", "--replicas=0", *[f"statefulset/ika-mon-{name}" for name in lost])
    test.wait_for("the loss of the quorum", lambda: test.status()["health"] == "Unknown")
    test.change({"recovery": {"survivor": "mon.b", "lost": [f"mon.{name}" for name in lost]}})
    test.wait_until_healthy()
    names = test.ika("quorum_status")["quorum_names"]
    assert len(names) == 3 and not set(names) & set(lost), names
    test.check_data()


def retires_an_osd_and_keeps_its_claims(test):
    (retired,) = [osd for osd in test.status()["osds"] if osd["id"] == 3]
    test.change({"osds": {"volumeSets": []}, "retire": [retired["uuid"]]})
    test.wait_until_healthy()
    ids = test.ika("osd", "ls")
    assert len(ids) == 3 and 3 not in ids and len(test.osd_pods("node1")) == 1
    assert len(test.api.get(f"{NAMESPACE}/persistentvolumeclaims")["items"]) == 2
    test.check_data()


def deletes_data_only_when_the_resource_says_so(test):
    test.change({"config": {"mon": {"mon_allow_pool_delete": "false"}}})
    test.wait_until_ready("ikaclusters/ika")
    delete = {"cluster": "ika", "deletionPolicy": "Delete"}
    test.create("IkaPool", "scratch", delete | {"erasureCode": {"k": 2, "m": 1}})
    test.create("IkaPool", "images", delete)
    test.create("IkaFileSystem", "temporary", delete | {"metadataServers": {"count": 1}})
    test.create("IkaBucket", "empty", delete)
    used = {"ikabuckets/photos": "BucketNotEmpty", "ikapools/blocks": "csi-vol-", "ikafilesystems/home": "csi-vol-"}
    for resource in used:
        test.change({"deletionPolicy": "Delete"}, resource)
    doomed = ["ikapools/scratch", "ikapools/images", "ikafilesystems/temporary", "ikabuckets/empty", *used]
    test.wait_until_ready(*doomed)
    refused(lambda: test.change({"erasureCode": None}, "ikapools/scratch"), "cannot be changed")
    test.run_ika("image", "namespace", "create", "blocks/tenant")
    test.run_ika("image", "create", "blocks/tenant/wide", "--size=1M", "--data-pool=scratch")
    test.run_ika("fs", "subvolume", "create", "temporary", "static")
    test.run_ika("image", "create", "images/static", "--size=1M")
    for resource in doomed:
        test.api.request("DELETE", f"{RESOURCES}/{resource}")
    test.wait_for_message("image blocks/tenant/wide, whose data is in pool scratch", "ikapools/scratch")
    test.run_ika("image", "rm", "blocks/tenant/wide")
    test.wait_for_message("subvolume static still exists", "ikafilesystems/temporary")
    test.run_ika("fs", "subvolume", "rm", "temporary", "static")
    test.wait_for_message("image images/static still exists", "ikapools/images")
    test.run_ika("image", "trash", "mv", "images/static")
    test.wait_for_message("in the trash of images", "ikapools/images")
    test.run_ika("image", "trash", "purge", "images")
    test.wait_for_message("mon_allow_pool_delete", "ikapools/scratch")
    for resource, cause in used.items():
        test.wait_for_message(cause, resource)
        test.change({"deletionPolicy": "Retain"}, resource)
    test.change({"config": {"mon": {"mon_allow_pool_delete": "true"}}})
    test.wait_for("the deletions", lambda: not any(test.api.get(f"{RESOURCES}/{resource}") for resource in doomed))
    pools = {"blocks", "cephfs.home.meta", "cephfs.home.data", ".s3.meta", ".s3.index", ".s3.data"}
    assert set(test.ika("osd", "pool", "ls")) == pools
    assert [user["name"] for user in test.ika("s3", "user", "ls")] == ["k8s.photos"]
    test.wait_for("the removal of the Secret", lambda: not test.api.get(f"{NAMESPACE}/secrets/photos-bucket"))
    test.create("IkaBucket", "photos", {"cluster": "ika"})
    test.create("IkaFileSystem", "home", {"cluster": "ika", "metadataServers": {"count": 1}})
    test.wait_until_ready("ikabuckets/photos", "ikafilesystems/home")
    test.check_data()


def adopts_the_data_of_a_deleted_cluster(test):
    fsid, ids = test.status()["fsid"], test.ika("osd", "ls")
    test.api.request("DELETE", f"{RESOURCES}/ikaclusters/ika")

    def daemons():
        return test.api.get(f"{NAMESPACE}/pods?labelSelector=ika.io/role%20in%20(mon,mgr,osd)")["items"]

    test.wait_for("the daemons to stop", lambda: not daemons())
    test.create("IkaCluster", "ika", cluster_spec(test) | {"image": "ika:2"})
    test.wait_until_healthy()
    assert test.status()["fsid"] == fsid and test.ika("osd", "ls") == ids
    assert "mon_allow_pool_delete" not in json.dumps(test.ika("config", "dump"))
    test.check_data()


def refuses_to_format_an_osd_that_lost_its_metadata(test):
    (pod,) = [pod for pod in test.kubelet.running("ika-osd") if pod.node == "node2"]
    (pod.volumes["data"] / "created").unlink()
    test.api.request("DELETE", f"{NAMESPACE}/pods/{pod.name}")

    def is_refused():
        logs = [other.log for other in list(test.kubelet.pods.values()) if other.name == pod.name]
        return any(log.exists() and "has run before" in log.read_text() for log in logs)

    test.wait_for("the refusal", is_refused)
    (pod.volumes["data"] / "created").touch()
    test.wait_until_healthy()
    test.check_data()


def reports_events_and_is_never_forbidden(test):
    reasons = {
        event["reason"] for event in test.api.get(f"{NAMESPACE}/events?fieldSelector=source=ika-operator")["items"]
    }
    assert {"OsdAdded", "Restarted", "MonitorRemoved", "OsdRetired", "DataDeleted", "Failed"} <= reasons, reasons
    for pod in test.kubelet.pods.values():
        assert not pod.name.startswith("ika-operator") or "forbidden" not in pod.log.read_text(), pod.log


STEPS = [
    installs_the_example,
    creates_a_cluster_although_the_operator_is_killed,
    stores_data_in_a_pool_a_file_system_and_a_bucket,
    restricts_keys_and_passes_the_liveness_probes,
    signs_in_to_the_active_dashboard,
    binds_the_claims_of_the_example,
    adds_an_osd_on_persistent_volumes,
    stops_a_broken_update_at_the_first_monitor,
    updates_in_order_although_the_operator_is_killed,
    lets_only_one_host_be_drained,
    replaces_the_monitor_of_a_deleted_node,
    replaces_an_osd_in_place_if_its_data_can_move,
    rebuilds_a_lost_quorum,
    retires_an_osd_and_keeps_its_claims,
    deletes_data_only_when_the_resource_says_so,
    adopts_the_data_of_a_deleted_cluster,
    refuses_to_format_an_osd_that_lost_its_metadata,
    reports_events_and_is_never_forbidden,
]


def start(ika, operator, tools):
    """Enters the namespaces, and starts the control plane."""
    if os.getpid() != 1:
        # When this process ends, the kernel kills every process of the test.
        namespaces = ["--net", "--mount", "--pid", "--fork", "--mount-proc", "--kill-child"]
        os.execvp("unshare", ["unshare", *namespaces, sys.executable, "-B", *sys.argv])
    for name in [name for name in os.environ if name.lower().endswith("_proxy")]:
        del os.environ[name]
    os.umask(0o022)
    for command in ["link set lo up", "route add local 10.0.0.0/8 dev lo"]:
        subprocess.run(["ip", *command.split()], check=True)
    directory = Path(tempfile.mkdtemp(prefix="ika-kubernetes-"))
    print(f"logs are in {directory}", flush=True)
    return Test(directory, ika, operator, tools)


def run(test, steps):
    for step in steps:
        begun = time.monotonic()
        try:
            step(test)
        except Exception:
            print(test.api.run("kubectl", "get", "ika", "--output=jsonpath={.items[*].status}", check=False).stdout)
            raise
        print(f"ok: {step.__name__} ({time.monotonic() - begun:.0f} s)", flush=True)
    # The daemons still run, so a file may appear meanwhile.
    shutil.rmtree(test.directory, ignore_errors=True)


if __name__ == "__main__":
    run(start(*(Path(path).resolve() for path in sys.argv[1:])), STEPS)
