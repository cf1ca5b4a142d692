"""Stands in for the CSI sidecars: makes their calls to the drivers in the controllers' pods."""

import subprocess

STORAGE = "/apis/storage.k8s.io/v1"
CLAIMS = "/api/v1/namespaces/default/persistentvolumeclaims"
MODES = {"ReadWriteOnce": 7, "ReadWriteMany": 5}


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


def capability(spec):
    return field(1 if spec["volumeMode"] == "Block" else 2, b"") + field(3, field(1, MODES[spec["accessModes"][0]]))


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
        size = int(spec["resources"]["requests"]["storage"].removesuffix("Gi")) << 30
        request = field(1, name) + field(2, field(1, size)) + field(3, capability(spec))
        request += b"".join(
            field(4, field(1, key) + field(2, text)) for key, text in storage_class["parameters"].items()
        )
        reply = self.call(storage_class["provisioner"], "CreateVolume", request)
        created = dict(fields(dict(fields(reply))[1]))
        volume = {key: spec[key] for key in ["accessModes", "storageClassName", "volumeMode"]}
        volume["capacity"] = {"storage": str(created[1])}
        volume["claimRef"] = {key: claim["metadata"][key] for key in ["name", "namespace", "uid"]}
        volume["csi"] = {"driver": storage_class["provisioner"], "volumeHandle": created[2].decode()}
        self.api.request("POST", "/api/v1/persistentvolumes", {"metadata": {"name": name}, "spec": volume})
        return volume

    def attach_and_detach(self, volume):
        driver, request = volume["csi"]["driver"], field(1, volume["csi"]["volumeHandle"]) + field(2, "ika/node1")
        self.call(driver, "ControllerPublishVolume", request + field(3, capability(volume)))
        self.call(driver, "ControllerUnpublishVolume", request)
