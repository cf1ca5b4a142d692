"""A node with a real kubelet, containerd and runc, in an emulated machine whose kernel has NBD.

The guest's only link is a tap device in the test's network namespace.
"""

import hashlib
import io
import json
import shutil
import subprocess
import tarfile
from pathlib import Path

from control_plane import wait_for

HERE = Path(__file__).resolve().parent
NAME = "real"
# The images that the chart and the example name, and two that replace upstream images.
IKA, BUSYBOX = "localhost/ika:0.1.7", "docker.io/library/busybox:1.37"
PAUSE, REGISTRAR = "localhost/pause:1", "localhost/registrar:1"
POD_SUBNET = "172.16.0.0/24"
# An empty disk, for an OSD.
DEVICE = "/dev/vdb"
CONTAINERD = f"""version = 2
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "{PAUSE}"
disable_apparmor = true
device_ownership_from_security_context = true
cni = {{ bin_dir = "/node/bin" }}
"""
NETWORK = {
    "cniVersion": "1.0.0",
    "name": "pods",
    "plugins": [
        {"type": "ptp", "ipam": {"type": "host-local", "subnet": POD_SUBNET, "routes": [{"dst": "0.0.0.0/0"}]}}
    ],
}
KUBELET = {
    "apiVersion": "kubelet.config.k8s.io/v1beta1",
    "kind": "KubeletConfiguration",
    "authentication": {"anonymous": {"enabled": True}, "webhook": {"enabled": False}},
    "authorization": {"mode": "AlwaysAllow"},
    "registerWithTaints": [{"key": "reserved", "effect": "NoSchedule"}],
    "makeIPTablesUtilChains": False,
    "localStorageCapacityIsolation": False,
    "evictionHard": {"memory.available": "1Mi"},
    "cpuCFSQuota": False,
    "resolvConf": "",
    "runtimeRequestTimeout": "10m",
}


def add_file(archive, name, content, mode=0o644):
    entry = tarfile.TarInfo(name)
    entry.size, entry.mode = len(content), mode
    archive.addfile(entry, io.BytesIO(content))


def write_image(path, tag, program, entrypoint, links=()):
    """Writes the OCI archive of an image that holds one statically linked program, and `links` to it."""
    layer = io.BytesIO()
    with tarfile.open(fileobj=layer, mode="w") as files:
        add_file(files, f"bin/{program.name}", program.read_bytes(), 0o755)
        for name in links:
            link = tarfile.TarInfo(f"bin/{name}")
            link.type, link.linkname = tarfile.SYMTYPE, program.name
            files.addfile(link)
    with tarfile.open(path, "w") as archive:

        def store(kind, content):
            content = content if isinstance(content, bytes) else json.dumps(content).encode()
            digest = hashlib.sha256(content).hexdigest()
            add_file(archive, f"blobs/sha256/{digest}", content)
            return {
                "mediaType": f"application/vnd.oci.image.{kind}",
                "digest": f"sha256:{digest}",
                "size": len(content),
            }

        files = store("layer.v1.tar", layer.getvalue())
        config = {"architecture": "amd64", "os": "linux", "config": {"Entrypoint": entrypoint, "Env": ["PATH=/bin"]}}
        config = store("config.v1+json", config | {"rootfs": {"type": "layers", "diff_ids": [files["digest"]]}})
        manifest = store("manifest.v1+json", {"schemaVersion": 2, "config": config, "layers": [files]})
        manifest["annotations"] = {"io.containerd.image.name": tag}
        add_file(archive, "index.json", json.dumps({"schemaVersion": 2, "manifests": [manifest]}).encode())
        add_file(archive, "oci-layout", b'{"imageLayoutVersion": "1.0.0"}')


def build_images(directory, ika, operator, busybox):
    """Writes all images into `directory`. ika's image downloads its packages."""
    subprocess.run([HERE / "../../deploy/image/assemble", directory / "ika.tar", IKA, ika, operator], check=True)
    registrar = directory / "registrar"
    options = ["--edition=2024", "-Ctarget-feature=+crt-static", "-Cstrip=symbols"]
    subprocess.run(["rustc", *options, "-o", registrar, "registrar.rs"], cwd=HERE, check=True)
    write_image(directory / "registrar.tar", REGISTRAR, registrar, ["registrar"])
    write_image(directory / "busybox.tar", BUSYBOX, busybox, [], ["sh", "wc"])
    write_image(directory / "pause.tar", PAUSE, busybox, ["sleep", "1000d"], ["sleep"])


class RealNode:
    def __init__(self, api, directory, runtime, emulator):
        """`directory` holds the images, and is the working directory of the guest that the command `emulator` boots."""
        self.api, self.directory, self.emulator = api, directory, emulator
        self.write_disk(runtime)
        with open(directory / "empty", "w") as empty:
            empty.truncate(8 << 30)
        shutil.copy(api.kubeconfig, directory)
        (directory / "containerd.toml").write_text(CONTAINERD)
        (directory / "network.conflist").write_text(json.dumps(NETWORK))
        (directory / "kubelet.json").write_text(json.dumps(KUBELET))
        for command in [
            "tuntap add guest mode tap",
            "address add 10.0.2.2/24 dev guest",
            "link set guest up",
            "route add 10.0.2.0/24 dev guest table local",
            f"route add {POD_SUBNET} via 10.0.2.15",
        ]:
            subprocess.run(["ip", *command.split()], check=True)

    def write_disk(self, runtime):
        """Imports the images outside the guest, where unpacking them would take minutes."""
        disk, socket = self.directory / "files", self.directory / "containerd.sock"
        for name in ["bin", "kubelet"]:
            (disk / name).mkdir(parents=True)
        programs = ["bin/containerd", "bin/containerd-shim-runc-v2", "sbin/runc"]
        programs += [f"lib/cni/{plugin}" for plugin in ["loopback", "ptp", "host-local"]]
        for program in [self.api.tools / "kubelet", *(runtime / "usr" / program for program in programs)]:
            shutil.copy(program, disk / "bin")
        unused = ["grpc.v1.cri", "internal.v1.opt", "snapshotter.v1.aufs", "snapshotter.v1.zfs"]
        config = self.directory / "import.toml"
        config.write_text(f"version = 2\ndisabled_plugins = {[f'io.containerd.{plugin}' for plugin in unused]}")
        options = ["--config", config, "--root", disk / "containerd", "--state", self.directory / "state"]
        with open(self.directory / "import.log", "w") as log:
            server = subprocess.Popen([disk / "bin/containerd", *options, "--address", socket], stderr=log)
            wait_for("containerd", socket.exists)
            for image in self.directory.glob("*.tar"):
                command = [
                    runtime / "usr/bin/ctr",
                    "--address",
                    socket,
                    "--namespace=k8s.io",
                    "images",
                    "import",
                    image,
                ]
                subprocess.run(command, stdout=log, check=True)
                image.unlink()
        server.terminate()
        server.wait()
        subprocess.run(
            ["mkfs.ext4", "-q", "-d", disk, self.directory / "disk", "4G"], stdout=subprocess.DEVNULL, check=True
        )
        shutil.rmtree(disk)

    def status(self):
        return (self.api.get(f"/api/v1/nodes/{NAME}") or {}).get("status", {})

    def boot(self):
        earlier = self.status().get("nodeInfo", {}).get("bootID")
        options = ["-m", "3072", "-netdev", "tap,id=net,ifname=guest,script=no,downscript=no"]
        for disk in ["disk", "empty"]:
            options += ["-drive", f"file={self.directory / disk},format=raw,if=virtio,cache=unsafe"]
        # Linux may share the CPU by session.
        self.process = subprocess.Popen([*self.emulator, *options], stdin=subprocess.DEVNULL, start_new_session=True)

        def is_ready():
            assert self.process.poll() is None, f"the guest has ended; see {self.directory}"
            status = self.status()
            ready = [found["status"] for found in status.get("conditions", []) if found["type"] == "Ready"]
            return ready == ["True"] and status["nodeInfo"]["bootID"] != earlier

        wait_for("the kubelet", is_ready)

    def cut_power(self):
        self.process.kill()
        self.process.wait()
