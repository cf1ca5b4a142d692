"""Stands in for the CSI sidecars: makes their calls to the drivers in the controllers' pods."""

import subprocess
import time

from control_plane import ApiError

STORAGE = "/apis/storage.k8s.io/v1"
CLAIMS = "/api/v1/namespaces/default/persistentvolumeclaims"
VOLUMES = "/api/v1/persistentvolumes"
ATTACHMENTS = f"{STORAGE}/volumeattachments"
MODES = {"ReadWriteOnce": 7, "ReadOnlyMany": 3, "ReadWriteMany": 5}


def varint(number):
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + varint(number >> 7)


def field(tag, value):
    """Encodes a protobuf field: a number, a string, or an encoded message."""
    if isinstance(value, int):
        return varint(tag << 3) + varint(value)
    data = value.encode() if isinstance(value, str) else value
    return varint(tag << 3 | 2) + varint(len(data)) + data


def fields(message):
    """Yields the tags and values of a protobuf message."""
    rest = iter(message)

    def number():
        byte = next(rest)
        return byte if byte < 128 else byte & 127 | number() << 7

    for key in rest:
        yield key >> 3, bytes(next(rest) for _ in range(number())) if key & 7 else number()


def capability(spec, file_system=""):
    access = field(1, b"") if spec["volumeMode"] == "Block" else field(2, field(1, file_system))
    return access + field(3, field(1, MODES[spec["accessModes"][0]]))


def requested_bytes(claim):
    return int(claim["spec"]["resources"]["requests"]["storage"].removesuffix("Gi")) << 30


def call(socket, method, request):
    command = ["curl", "--silent", "--http2-prior-knowledge", "--unix-socket", socket.name, "--data-binary", "@-"]
    command += [
        "--dump-header",
        "/dev/stderr",
        "--header",
        "content-type: application/grpc",
        f"http://csi/csi.v1.{method}",
    ]
    done = subprocess.run(
        command, cwd=socket.parent, input=len(request).to_bytes(5, "big") + request, capture_output=True
    )
    assert b"grpc-status: 0" in done.stderr, f"{method}: {done.stderr}"
    return done.stdout[5:]


class Sidecars:
    def __init__(self, kubelet):
        self.kubelet, self.api = kubelet, kubelet.api

    def call(self, driver, method, request):
        pod = self.kubelet.running(f"ika-csi-{driver.split('.')[0]}-controller")[0]
        return call(pod.volumes["socket"] / "csi.sock", f"Controller/{method}", request)

    def provision(self, claim):
        name, spec = f"pvc-{claim['metadata']['uid']}", claim["spec"]
        storage_class = self.api.get(f"{STORAGE}/storageclasses/{spec['storageClassName']}")
        parameters = storage_class["parameters"]
        file_system = parameters.pop("csi.storage.k8s.io/fstype", "")
        # The chart passes --extra-create-metadata.
        parameters |= {f"csi.storage.k8s.io/pvc/{key}": claim["metadata"][key] for key in ["name", "namespace"]}
        parameters["csi.storage.k8s.io/pv/name"] = name
        request = field(1, name) + field(2, field(1, requested_bytes(claim))) + field(3, capability(spec, file_system))
        request += b"".join(field(4, field(1, key) + field(2, text)) for key, text in parameters.items())
        if "dataSource" in spec:
            source = self.api.get(f"{CLAIMS}/{spec['dataSource']['name']}")["spec"]["volumeName"]
            request += field(6, field(2, field(1, self.api.get(f"{VOLUMES}/{source}")["spec"]["csi"]["volumeHandle"])))
        reply = self.call(storage_class["provisioner"], "CreateVolume", request)
        created = dict(fields(dict(fields(reply))[1]))
        volume = {key: spec[key] for key in ["accessModes", "storageClassName", "volumeMode"]}
        volume["capacity"] = {"storage": f"{created[1] >> 30}Gi"}
        volume["claimRef"] = {key: claim["metadata"][key] for key in ["name", "namespace", "uid"]}
        volume["csi"] = {"driver": storage_class["provisioner"], "volumeHandle": created[2].decode()}
        volume["csi"]["fsType"] = file_system
        self.api.request("POST", VOLUMES, {"metadata": {"name": name}, "spec": volume})
        return volume

    def call_for(self, volume, method, request=b""):
        return self.call(volume["csi"]["driver"], method, field(1, volume["csi"]["volumeHandle"]) + request)

    def attach(self, volume, node):
        """Returns the publish context."""
        access = capability(volume, volume["csi"].get("fsType", ""))
        reply = self.call_for(volume, "ControllerPublishVolume", field(2, node) + field(3, access))
        return dict([text.decode() for _, text in fields(entry)] for _, entry in fields(reply))

    def attach_and_detach(self, volume):
        self.attach(volume, "ika/node1")
        self.call_for(volume, "ControllerUnpublishVolume", field(2, "ika/node1"))

    def follow(self):
        """Acts as the provisioner, the attacher and the resizer. Unlike them, it does not repeat a failed call."""
        while True:
            volumes = {volume["metadata"]["name"]: volume for volume in self.api.get(VOLUMES)["items"]}
            try:
                for claim in self.api.get(CLAIMS)["items"]:
                    volume = volumes.get(f"pvc-{claim['metadata']['uid']}")
                    if not volume:
                        self.provision(claim)
                    elif volume["spec"]["capacity"] != claim["spec"]["resources"]["requests"]:
                        self.expand(claim, volume["spec"])
                attached = []
                for attachment in self.api.get(ATTACHMENTS)["items"]:
                    attached.append(attachment["spec"]["source"]["persistentVolumeName"])
                    self.follow_attachment(attachment, self.api.get(f"{VOLUMES}/{attached[-1]}")["spec"])
                for name, volume in volumes.items():
                    is_released = volume["status"]["phase"] == "Released" and name not in attached
                    if is_released and "deletionTimestamp" not in volume["metadata"]:
                        self.call_for(volume["spec"], "DeleteVolume")
                        self.api.request("DELETE", f"{VOLUMES}/{name}")
            except ApiError as error:
                # The object has changed since it was listed.
                if error.code not in (404, 409):
                    raise
            time.sleep(2)

    def follow_attachment(self, attachment, volume):
        path, spec = f"{ATTACHMENTS}/{attachment['metadata']['name']}", attachment["spec"]
        is_deleted = "deletionTimestamp" in attachment["metadata"]
        if attachment["status"]["attached"] and not is_deleted:
            return
        drivers = self.api.get(f"{STORAGE}/csinodes/{spec['nodeName']}")["spec"]["drivers"] or []
        for node in [driver["nodeID"] for driver in drivers if driver["name"] == spec["attacher"]]:
            if is_deleted:
                self.call_for(volume, "ControllerUnpublishVolume", field(2, node))
                self.api.request("PATCH", path, {"metadata": {"finalizers": None}})
            else:
                self.api.request("PATCH", path, {"metadata": {"finalizers": ["ika.io/attacher"]}})
                status = {"attached": True, "attachmentMetadata": self.attach(volume, node)}
                self.api.request("PATCH", f"{path}/status", {"status": status})

    def expand(self, claim, volume):
        size = claim["spec"]["resources"]["requests"]
        reply = dict(
            fields(self.call_for(volume, "ControllerExpandVolume", field(2, field(1, requested_bytes(claim)))))
        )
        self.api.request("PATCH", f"{VOLUMES}/{claim['spec']['volumeName']}", {"spec": {"capacity": size}})
        for_node = {"allocatedResources": size, "allocatedResourceStatuses": {"storage": "NodeResizePending"}}
        status = for_node if reply.get(2) else {"capacity": size}
        self.api.request("PATCH", f"{CLAIMS}/{claim['metadata']['name']}/status", {"status": status})
