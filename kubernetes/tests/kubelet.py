"""Stands in for the kubelets of nodes: runs scheduled pods as local processes, and reports their status.

A process gets exactly the command, arguments, environment, user, volumes and secrets of its container. Only the first
container of a pod runs, and sidecars.py replaces the others.
"""

import base64
import itertools
import json
import re
import socket
import subprocess
import sys
import threading
import time
import traceback
import urllib.request
from pathlib import Path

from control_plane import HOST, PORT, ApiError

NAMESPACE = "/api/v1/namespaces/ika"
SYSTEM = ["/usr", "/bin", "/lib", "/lib64", "/dev", "/proc", "/sys"]


class Kubelet:
    def __init__(self, api, directory):
        self.api, self.directory = api, directory
        # Directories of programs, by name, and those of their libraries. A pod with any other image stays pending.
        self.images, self.libraries = {}, set()
        self.pods, self.errors = {}, []
        # The nodes that have a kubelet of their own.
        self.real_nodes = []
        # (pod, "started" | "ready" | "stopped"), in order.
        self.history = []
        self.addresses = (f"10.244.{number // 250}.{number % 250 + 1}" for number in itertools.count())
        (directory / "root").mkdir(parents=True)
        self.spawn(self.follow)

    def spawn(self, work):
        def guarded():
            try:
                work()
            except Exception:
                self.errors.append(traceback.format_exc())

        threading.Thread(target=guarded, daemon=True).start()

    def follow(self):
        while True:
            listed = {pod["metadata"]["uid"]: pod for pod in self.api.get(f"{NAMESPACE}/pods")["items"]}
            for uid, pod in listed.items():
                containers = pod["spec"]["containers"]
                can_run = containers[0]["image"] in self.images and pod["spec"].get("nodeName") not in self.real_nodes
                if uid not in self.pods and "nodeName" in pod["spec"] and can_run:
                    self.pods[uid] = Pod(self, pod)
                    self.spawn(self.pods[uid].run)
            for uid, pod in list(self.pods.items()):
                if uid not in listed or "deletionTimestamp" in listed[uid]["metadata"]:
                    pod.deleted.set()
            time.sleep(2)

    def running(self, prefix):
        pods = list(self.pods.values())
        return [pod for pod in pods if pod.name.startswith(prefix) and pod.is_ready and not pod.deleted.is_set()]


class Pod:
    def __init__(self, kubelet, pod):
        self.kubelet, self.api, self.spec = kubelet, kubelet.api, pod["spec"]
        self.name, self.uid, self.node = pod["metadata"]["name"], pod["metadata"]["uid"], self.spec["nodeName"]
        self.role = pod["metadata"]["labels"].get("ika.io/role")
        self.container = self.spec["containers"][0]
        self.image = self.container["image"]
        self.directory = kubelet.directory / "pods" / f"{self.name}.{self.uid[:8]}"
        self.directory.mkdir(parents=True)
        self.log = self.directory / "log"
        self.deleted, self.process, self.is_ready = threading.Event(), None, False

    def write_files(self, name, files):
        directory = self.directory / name
        directory.mkdir(exist_ok=True)
        for file, content in files.items():
            if not (directory / file).exists() or (directory / file).read_bytes() != content:
                (self.directory / "new").write_bytes(content)
                (self.directory / "new").rename(directory / file)
        for file in directory.iterdir():
            if file.name not in files:
                file.unlink()
        return directory

    def volume(self, volume):
        """Prepares a volume and returns its path, or None while it is unavailable."""
        name = volume["name"]
        if "emptyDir" in volume:
            (self.directory / name).mkdir(exist_ok=True)
            (self.directory / name).chmod(0o777)
            return self.directory / name
        if "secret" in volume:
            secret = self.api.get(f"{NAMESPACE}/secrets/{volume['secret']['secretName']}")
            if not secret:
                return volume["secret"].get("optional") and self.write_files(name, {})
            keys = [item["key"] for item in volume["secret"].get("items", [])] or secret["data"]
            return self.write_files(name, {key: base64.b64decode(secret["data"][key]) for key in keys})
        if "projected" in volume:
            account = f"{NAMESPACE}/serviceaccounts/{self.spec['serviceAccountName']}/token"
            token = self.api.request("POST", account, {"spec": {"expirationSeconds": 86400}})["status"]["token"]
            authority = self.api.get(f"{NAMESPACE}/configmaps/kube-root-ca.crt")
            files = authority and {"token": token, "ca.crt": authority["data"]["ca.crt"], "namespace": "ika"}
            return files and self.write_files(name, {key: text.encode() for key, text in files.items()})
        if "persistentVolumeClaim" in volume:
            claim = self.api.get(f"{NAMESPACE}/persistentvolumeclaims/{volume['persistentVolumeClaim']['claimName']}")
            return Path(
                self.api.get(f"/api/v1/persistentvolumes/{claim['spec']['volumeName']}")["spec"]["local"]["path"]
            )
        path = self.kubelet.directory / self.node / volume["hostPath"]["path"].lstrip("/")
        if volume["hostPath"]["type"] == "DirectoryOrCreate":
            path.mkdir(parents=True, exist_ok=True)
            return path
        return path if volume["hostPath"]["type"] == "BlockDevice" and path.is_block_device() else None

    def command(self, container, words=None):
        """The command line that runs the container, or `words` inside it."""
        fields = {"metadata.name": self.name, "status.podIP": self.address, "spec.nodeName": self.node}
        environment = {"PATH": "/image", "KUBERNETES_SERVICE_HOST": HOST, "KUBERNETES_SERVICE_PORT": str(PORT)}
        for variable in container.get("env", []):
            environment[variable["name"]] = (
                variable.get("value") or fields[variable["valueFrom"]["fieldRef"]["fieldPath"]]
            )
        own = container["command"] + container.get("args", [])
        own = [re.sub(r"\$\((\w+)\)", lambda match: environment[match[1]], word) for word in own]
        # All pods share one network namespace, so none may listen on every address.
        own = [self.address if word == "0.0.0.0" else word for word in own]
        if "IKA_DASHBOARD_LISTEN" in environment:
            environment["IKA_DASHBOARD_LISTEN"] = self.address
        mounts = [(path, path, False) for path in [*SYSTEM, *self.kubelet.libraries] if Path(path).exists()]
        mounts.append(("/image", self.kubelet.images[container["image"]], True))
        for mount in container.get("volumeMounts", []):
            mounts.append((mount["mountPath"], self.volumes[mount["name"]], mount.get("readOnly", False)))
        mounts += [
            (device["devicePath"], self.volumes[device["name"]], False) for device in container.get("volumeDevices", [])
        ]
        security = container["securityContext"]
        description = {
            "root": self.kubelet.directory / "root",
            "mounts": mounts,
            "user": self.spec["securityContext"]["runAsUser"],
            "is_privileged": security.get("privileged", False),
            "is_read_only": security.get("readOnlyRootFilesystem", False),
            "environment": environment,
            "command": words or own,
        }
        return [sys.executable, "-S", Path(__file__).with_name("container.py"), json.dumps(description, default=str)]

    def execute(self, *words, data=None):
        return subprocess.run(self.command(self.container, words), input=data, capture_output=True)

    def passes(self, probe):
        try:
            if "exec" in probe:
                return self.execute(*probe["exec"]["command"]).returncode == 0
            if "tcpSocket" in probe:
                socket.create_connection(
                    (probe["tcpSocket"].get("host", self.address), probe["tcpSocket"]["port"]), 5
                ).close()
            else:
                urllib.request.urlopen(
                    f"http://{self.address}:{probe['httpGet']['port']}{probe['httpGet']['path']}", timeout=5
                ).close()
            return True
        except OSError:
            return False

    def report(self, is_ready):
        self.is_ready = is_ready
        now = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
        ready = {"type": "Ready", "status": str(is_ready), "lastTransitionTime": now}
        status = {"phase": "Running", "podIP": self.address, "podIPs": [{"ip": self.address}], "conditions": [ready]}
        self.request_own("PATCH", "/status", {"metadata": {"uid": self.uid}, "status": status})

    def request_own(self, method, suffix, body):
        try:
            self.api.request(method, f"{NAMESPACE}/pods/{self.name}{suffix}", body)
        except ApiError as error:
            # The pod is gone, or another one has its name.
            if error.code not in (404, 409) and "metadata.uid" not in str(error):
                raise

    def run_container(self, container):
        """Runs the container until it exits or the pod is deleted. Returns whether it succeeded."""
        is_main = container is self.container
        with open(self.log, "a") as log:
            self.process = subprocess.Popen(self.command(container), stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        if is_main:
            self.kubelet.history.append((self, "started"))
        probe = container.get("startupProbe") or container.get("readinessProbe")
        for turn in itertools.count():
            if self.deleted.wait(1) or self.process.poll() is not None:
                break
            if is_main and not self.is_ready and (not probe or self.passes(probe)):
                self.kubelet.history.append((self, "ready"))
                self.report(True)
            for volume in self.spec["volumes"] if turn % 10 == 0 else []:
                if "secret" in volume:
                    self.volume(volume)
        if is_main:
            self.kubelet.history.append((self, "stopped"))
        self.process.terminate()
        code = self.process.wait(self.spec["terminationGracePeriodSeconds"])
        self.report(False)
        return code == 0

    def run(self):
        node = self.api.get(f"/api/v1/nodes/{self.node}")
        is_on_host = self.spec.get("hostNetwork") and node
        self.address = node["status"]["addresses"][0]["address"] if is_on_host else next(self.kubelet.addresses)
        pending = list(self.spec.get("initContainers", []))
        while not self.deleted.is_set():
            self.volumes = {volume["name"]: self.volume(volume) for volume in self.spec["volumes"]}
            if all(self.volumes.values()):
                if pending and self.run_container(pending[0]):
                    pending.pop(0)
                    continue
                if not pending:
                    self.run_container(self.container)
            self.deleted.wait(3)
        self.request_own("DELETE", "", {"gracePeriodSeconds": 0, "preconditions": {"uid": self.uid}})
