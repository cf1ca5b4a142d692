"""Checks the content of `stored/server-release-5.tar.xz`: three directories of `ika server`, and a backup of `all`.

    IKA=PROGRAM IKA_CONFIG=DIR/sample/disk1/ika.toml stored_protected_server.py

Needs the running server, root, FUSE and boto3. Prints one line per check and exits with 1 if any fails. The checks
restore backups, so they run only once on a copy.

The server was filled in /srv/sample, with each directory on its own file system. It was killed while a mount held a
delegated lock, and its last writes are only in the OSDs' journals.
"""

import fcntl
import json
import urllib.request
from collections.abc import Callable
from typing import Any

from stored_server import PASSPHRASE, SAMPLE, body, client, error_code, eventually, s3
from stored_services import PATCH, content, get, ika, report

ORIGIN = "https://app.example.com"
OBJECTS = {f"app/{size}": content(size, size) for size in (0, 100, 4097, 16 << 10, 70001, 5 << 20)}
IMAGE = content("disk", 2 << 20)
REPOSITORY = f"{SAMPLE}/repository --passphrase-file -"


def query(line: str) -> Any:
    return json.loads(ika(f"{line} --format json"))


def has_objects(bucket: str) -> bool:
    return all(body(bucket, key) == data for key, data in OBJECTS.items())


def erasure_coding() -> bool:
    s3.put_object(Bucket="photos", Key="new", Body=IMAGE)
    return b".s3.data.k2m1" in ika("s3 storage-class ls") and body("photos", "new") == IMAGE


def limited_key() -> bool:
    application = client(*ika("config-key get sample/application").decode().strip().split(":"))
    is_confined = error_code(lambda: body("photos", "last", application)) == "AccessDenied"
    return is_confined and body("photos", "app/100", application) == OBJECTS["app/100"]


def default_origin() -> bool:
    headers = {"Origin": ORIGIN, "Access-Control-Request-Method": "GET"}
    request = urllib.request.Request("http://127.0.0.1:7480/photos/last", headers=headers, method="OPTIONS")
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=20) as reply:
        return bool(reply.headers["Access-Control-Allow-Origin"] == ORIGIN)


def locked_file() -> bool:
    with open("locked", "rb") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        return file.read() == PATCH


def backup_of_all() -> bool:
    ika(f"backup verify {REPOSITORY}", PASSPHRASE)
    ika(f"backup restore {REPOSITORY} bucket:photos --to bucket:back", PASSPHRASE)
    ika(f"backup restore {REPOSITORY} image:vms/disk --to image:vms/back", PASSPHRASE)
    ika(f"backup restore {REPOSITORY} volume:home/work --to volume:home/back", PASSPHRASE)
    original, restored = (s3.head_object(Bucket=bucket, Key="app/100") for bucket in ("photos", "back"))
    return (
        has_objects("back")
        and all(original[field] == restored[field] for field in ("VersionId", "LastModified", "ETag"))
        and ika("image export vms/back -") == IMAGE
        and eventually(lambda: get("volumes/back/file") == PATCH)
    )


CHECKS: dict[str, Callable[[], object]] = {
    "objects": lambda: has_objects("photos") and body("photos", "last") == PATCH,
    "encrypted object": lambda: body("photos", "encrypted") == PATCH,
    "protection goal": lambda: query("protection")["goal"] == "disk",
    "erasure coding": erasure_coding,
    "key for a prefix": limited_key,
    "default origin": default_origin,
    "image": lambda: ika("image export vms/disk -") == IMAGE,
    "file with a delegated lock": locked_file,
    "schedule of all": lambda: all(word in ika("job show nightly") for word in (b"paused", b"all")),
    "backup of all": backup_of_all,
    "replicas agree": lambda: eventually(lambda: ika("osd verify") is not None),
}

if __name__ == "__main__":
    report(CHECKS)
