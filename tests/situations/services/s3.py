"""Versioned buckets, through the gateways. A snapshot is a list of version ids, and a clone a set of copies."""

import base64
import contextlib
import hashlib
import hmac
import http.client
import itertools
import json
import time
from dataclasses import dataclass, replace
from typing import Any
from urllib.parse import quote
from xml.etree import ElementTree

from ..checks import expect, until
from ..client import BASE, Cause, Client, Failure
from ..hosts import Host, kill
from ..model import LONE_SLOTS, SLOT_BYTES, SLOTS
from . import Server, Service, Volume

PORT = 7480
ENCRYPTED_SLOT = 1
DAY = 86400


@dataclass(frozen=True)
class Gateway:
    address: str
    access_key: str
    secret_key: str
    # The gateways that a load balancer tries if this one refuses the connection.
    others: tuple[str, ...] = ()

    def _connect(self) -> http.client.HTTPConnection:
        for address in self.address, *self.others:
            connection = http.client.HTTPConnection(address, PORT)
            with contextlib.suppress(ConnectionRefusedError):
                connection.connect()
                break
        return connection

    def _signature(self, method: str, expires: str, headers: dict[str, str], resource: str) -> str:
        """Signature Version 2. The resource includes the query, which must name only subresources."""
        amz = [f"{name}:{value}" for name, value in sorted(headers.items()) if name.startswith("x-amz-")]
        text = "\n".join([method, headers.get("content-md5", ""), "", expires, *amz, resource])
        return base64.b64encode(hmac.digest(self.secret_key.encode(), text.encode(), "sha1")).decode()

    def send(
        self, method: str, resource: str, body: bytes = b"", *, query: str = "", lifetime: int = 3600, **amz: str
    ) -> tuple[int, bytes]:
        """Sends a presigned request. Each further argument is a header, without the prefix `x-amz-`."""
        headers = {f"x-amz-{name.replace('_', '-')}": value for name, value in amz.items()}
        if body:
            headers["content-md5"] = base64.b64encode(hashlib.md5(body).digest()).decode()
        expires = str(int(time.time()) + lifetime)
        signature = quote(self._signature(method, expires, headers, resource), safe="")
        parameters = [query, f"AWSAccessKeyId={self.access_key}", f"Expires={expires}", f"Signature={signature}"]
        target = resource + ("&" if "?" in resource else "?") + "&".join(filter(None, parameters))
        connection = self._connect() if self.others else http.client.HTTPConnection(self.address, PORT)
        try:
            connection.request(method, target, body, headers)
            reply = connection.getresponse()
            return reply.status, reply.read()
        except (ConnectionError, http.client.IncompleteRead) as error:
            raise Failure(f"{method} {resource}: {error!r}", Cause.RETRY) from None
        finally:
            connection.close()

    def request(self, method: str, resource: str, body: bytes = b"", **options: Any) -> bytes:
        status, reply = self.send(method, resource, body, **options)
        if status >= 300 or reply.lstrip().startswith(b"<Error>"):
            cause = {503: Cause.RETRY, 507: Cause.FULL}.get(status, Cause.OTHER)
            raise Failure(f"{method} {resource}: {status} {reply[:300]!r}", cause)
        return reply


class S3Client(Client):
    def __init__(self, gateway: Gateway, bucket: str, storage_class: str) -> None:
        self._gateway, self._bucket, self._class = gateway, f"/{bucket}", storage_class
        self._snapshots: dict[str, dict[str, str]] | None = None

    def _versions(self, prefix: str) -> list[tuple[str, str, bool]]:
        """The key and id of each version or delete marker, and whether it is a current version."""
        listing = self._gateway.request("GET", f"{self._bucket}?versions", query=f"prefix={prefix}")
        found = []
        for entry in ElementTree.fromstring(listing):
            if version := entry.findtext("{*}VersionId"):
                is_current = entry.findtext("{*}IsLatest") == "true" and entry.tag.endswith("}Version")
                found.append((entry.findtext("{*}Key", ""), version, is_current))
        return found

    def _remove(self, key: str, version: str) -> None:
        self._gateway.request("DELETE", f"{self._bucket}/{key}?versionId={version}")

    def _manifests(self) -> dict[str, dict[str, str]]:
        """The version id of each key, by snapshot."""
        if self._snapshots is None:
            keys = [key for key, _, is_current in self._versions("snapshot-") if is_current]
            load = lambda key: json.loads(self._gateway.request("GET", f"{self._bucket}/{key}"))
            self._snapshots = {key.removeprefix("snapshot-"): load(key) for key in keys}
        return self._snapshots

    def _prune(self, prefix: str) -> None:
        """Removes the noncurrent versions that no snapshot has. A key's newest entry stays, also if it is a marker."""
        kept = {pair for manifest in self._manifests().values() for pair in manifest.items()}
        versions = self._versions(prefix)
        for (previous, _, _), (key, version, _) in zip(versions, versions[1:]):
            if key == previous and (key, version) not in kept:
                self._remove(key, version)

    def write(self, slot: int, data: bytes) -> None:
        encryption = {"server_side_encryption": "AES256"} if slot == ENCRYPTED_SLOT else {}
        self._gateway.request("PUT", f"{self._bucket}/slot-{slot:02}", data, storage_class=self._class, **encryption)
        self._prune(f"slot-{slot:02}")

    def read(self, slot: int, snapshot: str | None) -> bytes:
        key = f"slot-{slot:02}"
        absent = bytes(SLOT_BYTES if slot in LONE_SLOTS else 0)
        if snapshot == BASE:
            key = f"copy-{key}"
        elif snapshot:
            if not (version := self._manifests()[snapshot].get(key)):
                return absent
            key += f"?versionId={version}"
        try:
            return self._gateway.request("GET", f"{self._bucket}/{key}")
        except Failure as failure:
            if "<Code>NoSuchKey<" in str(failure):
                return absent
            raise

    def delete(self, slot: int) -> None:
        self._gateway.request("DELETE", f"{self._bucket}/slot-{slot:02}")
        self._prune(f"slot-{slot:02}")

    def create_snapshot(self, name: str) -> None:
        manifest = {key: version for key, version, is_current in self._versions("slot-") if is_current}
        self._gateway.request("PUT", f"{self._bucket}/snapshot-{name}", json.dumps(manifest).encode())
        self._manifests()[name] = manifest

    def remove_snapshot(self, name: str) -> None:
        for key, version, _ in self._versions("snapshot-"):
            if key == f"snapshot-{name}":
                self._remove(key, version)
        self._manifests().pop(name, None)
        self._prune("slot-")

    def clone(self) -> None:
        for slot in SLOTS:
            source = f"{self._bucket}/slot-{slot:02}"
            target = f"{self._bucket}/copy-slot-{slot:02}"
            self._gateway.request("PUT", target, copy_source=source, storage_class=self._class)

    def destroy(self) -> None:
        for key, version, _ in self._versions(""):
            self._remove(key, version)
        self._gateway.request("DELETE", self._bucket)


class S3(Service):
    name = "s3"
    client = S3Client
    copied_bytes = SLOT_BYTES

    def pool(self, is_erasure: bool) -> str:
        return "s3-erasure" if is_erasure else ".s3.data"

    def prepare(self) -> None:
        self._hosts = dict(zip(Server, itertools.cycle(self.cluster.with_role("s3"))))
        self._keys = until("a gateway has started", lambda: self.cluster.json("s3 env"))
        self.cluster.create_pool(self.pool(True), "rgw", is_erasure=True)
        self.cluster.run(f"s3 storage-class set ERASURE {self.pool(True)}")

    def gateway(self, host: Host) -> Gateway:
        return Gateway(host.address, self._keys["AWS_ACCESS_KEY_ID"], self._keys["AWS_SECRET_ACCESS_KEY"])

    def start_server(self, server: Server) -> None:
        """The host's agent starts the gateway."""
        until("the gateway serves", lambda: self.gateway(self._hosts[server]).request("GET", "/"))

    def server_processes(self, server: Server) -> list[int]:
        return [self.cluster.pid(self._hosts[server], "s3")]

    def crash_server(self, server: Server) -> None:
        kill(self.server_processes(server))
        self.start_server(server)

    def create(self, volume: Volume) -> None:
        gateway = self.gateway(self._hosts[Server.MAIN])
        gateway.request("PUT", f"/{volume.name}")
        enable = b"<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"
        gateway.request("PUT", f"/{volume.name}?versioning", enable)

    def client_arguments(self, volume: Volume, server: Server) -> tuple[object, ...]:
        others = [host.address for host in self.cluster.with_role("s3") if self.cluster.has_load_balancer]
        gateway = replace(self.gateway(self._hosts[server]), others=tuple(others))
        return gateway, volume.name, "ERASURE" if volume.is_erasure else "STANDARD"

    def collect_garbage(self) -> None:
        self.cluster.run("s3 gc")

    def is_affected(self, volume: Volume, report: dict[str, Any]) -> bool:
        return any((key["bucket"], key["key"]) == (volume.name, "slot-00") for key in report["keys"])

    def guarded_pools(self) -> dict[str, str]:
        return dict.fromkeys([".s3.meta", ".s3.index", self.pool(False), self.pool(True)], "S3")

    def create_deadlines(self) -> None:
        gateway = self.gateway(self._hosts[Server.MAIN])
        gateway.request("PUT", "/retained", bucket_object_lock_enabled="true")
        date = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(time.time() + 30 * DAY))
        gateway.request(
            "PUT", "/retained/record", b"kept", object_lock_mode="COMPLIANCE", object_lock_retain_until_date=date
        )
        gateway.request("PUT", "/expiring")
        gateway.request("PUT", "/expiring/young", b"kept")

    def check_deadlines(self, host: Host) -> None:
        for gateway in map(self.gateway, self._hosts.values()):
            status, _ = gateway.send("GET", "/expiring/young", lifetime=-3600)
            expect(status == 403, f"s3: a URL that expired an hour ago got the status {status}")
            version = ElementTree.fromstring(gateway.request("GET", "/retained?versions")).findtext(".//{*}VersionId")
            status, _ = gateway.send("DELETE", f"/retained/record?versionId={version}")
            expect(status == 403, f"s3: the deletion of a version with 30 days of retention got the status {status}")
        # A pass removes `zero`, which is due by its date, after it has examined the other keys.
        gateway = self.gateway(host if host in self._hosts.values() else self._hosts[Server.MAIN])
        for key in "written-meanwhile", "zero":
            gateway.request("PUT", f"/expiring/{key}", b"kept")
        due = {"young": "<Days>90</Days>", "written": "<Days>90</Days>", "zero": "<Date>2020-01-01T00:00:00Z</Date>"}
        rule = "<Rule><Filter><Prefix>{}</Prefix></Filter><Status>Enabled</Status><Expiration>{}</Expiration></Rule>"
        rules = "".join(rule.format(*pair) for pair in due.items())
        gateway.request(
            "PUT", "/expiring?lifecycle", f"<LifecycleConfiguration>{rules}</LifecycleConfiguration>".encode()
        )
        until("the lifecycle rules have run", lambda: gateway.send("GET", "/expiring/zero")[0] == 404)
        for key in "young", "written-meanwhile":
            expect(gateway.send("GET", f"/expiring/{key}") == (200, b"kept"), f"s3: {key} has expired 90 days early")
