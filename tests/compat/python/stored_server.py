"""Checks the content of `stored/server-60413d40.tar.xz`: two directories of `ika server`, and a backup repository.

    IKA=PROGRAM IKA_CONFIG=DIR/sample/disk1/ika.toml stored_server.py

Needs the running server, root, FUSE and boto3. Prints one line per check and exits with 1 if any fails. The checks
restore backups and roll back a group, so they run only once on a copy.

The server was filled in /srv/sample. Its last writes to the images, `f1` and `last` are only in the OSDs' journals.
"""

import json
import os
import subprocess
import time
import urllib.request
from collections.abc import Callable
from pathlib import Path

import boto3
from botocore.client import BaseClient
from botocore.config import Config
from botocore.exceptions import ClientError
from stored_services import PATCH, content, get, ika, patched, report

SAMPLE = Path(os.environ["IKA_CONFIG"]).absolute().parents[1]
ROOT = ("sample-root", "sample-password")
PASSPHRASE = b"sample passphrase"
USERS = [f"team{number}" for number in range(6)]
IMAGES = {"vms/db": content("db", 6 << 20), "vms/log": content("log", 1 << 20)}
SMALL = {f"dir {number % 5}/key-{number}": content(number, number * 41) for number in range(100)}
# More than a new backing file holds.
LARGE = content("large", 60 << 20)
VERSIONS = [b"three", content("two", 70001), b"one"]
FILES = {f"f{number}": content(f"f{number}", number * 113) for number in range(50)}
WAIT_SECONDS_MAX = 120


def client(access_key: str, secret_key: str) -> BaseClient:
    return boto3.client(
        "s3",
        endpoint_url="http://127.0.0.1:7480",
        region_name="us-east-1",
        aws_access_key_id=access_key,
        aws_secret_access_key=secret_key,
        config=Config(proxies={}),
    )


def client_of(user: str) -> BaseClient:
    return client(f"{user}-key", f"{user}-secret")


s3 = client(*ROOT)


def body(bucket: str, key: str, reader: BaseClient = s3, **options: str) -> bytes:
    return reader.get_object(Bucket=bucket, Key=key, **options)["Body"].read()


def error_code(request: Callable[[], object]) -> str | None:
    try:
        request()
    except ClientError as error:
        return error.response["Error"]["Code"]
    return None


def eventually(holds: Callable[[], bool]) -> bool:
    """Polls a condition. At the deadline, its last error is raised."""
    deadline = time.monotonic() + WAIT_SECONDS_MAX
    while time.monotonic() < deadline:
        try:
            if holds():
                return True
        except (RuntimeError, OSError, ClientError):
            pass
        time.sleep(0.25)
    return holds()


def inline_objects() -> bool:
    has_data = all(body("small", key) == data for key, data in {**SMALL, "last": PATCH}.items())
    return has_data and s3.head_object(Bucket="small", Key="dir 0/key-10")["Metadata"] == {"size": "410"}


def listing() -> bool:
    keys = [item["Key"] for item in s3.list_objects_v2(Bucket="small")["Contents"]]
    return keys == sorted([*SMALL, "encrypted", "last"])


def catalog() -> bool:
    def buckets(user: str) -> list[str]:
        return [bucket["Name"] for bucket in client_of(user).list_buckets()["Buckets"]]

    listed = ika("s3 user ls").decode()
    return all(buckets(user) == [f"of-{user}"] for user in USERS[:5]) and all(user in listed for user in USERS)


def has_versions(bucket: str) -> bool:
    listed = s3.list_object_versions(Bucket=bucket)
    bodies = [body(bucket, "doc", VersionId=version["VersionId"]) for version in listed["Versions"]]
    return listed["DeleteMarkers"][0]["IsLatest"] and bodies == VERSIONS


def iam_policy() -> bool:
    reader = client(*ika("config-key get sample/reader").decode().strip().split(":"))
    is_confined = error_code(lambda: body("of-team0", "large", reader)) == "AccessDenied"
    return is_confined and body("of-team0", "public/note", reader) == PATCH


def replication() -> bool:
    s3.put_object(Bucket="source", Key="second", Body=PATCH)
    return (
        s3.head_object(Bucket="replica", Key="first")["ReplicationStatus"] == "REPLICA"
        and s3.get_bucket_replication(Bucket="source")["ReplicationConfiguration"]["Rules"][0]["ID"] == "all"
        and eventually(lambda: body("replica", "second") == PATCH)
    )


def signs_in(user: str, password: str) -> bool:
    request = urllib.request.Request(
        "http://127.0.0.1:8080/api/login",
        json.dumps({"user": user, "password": password}).encode(),
        {"Content-Type": "application/json", "X-Requested-With": "check"},
    )
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    return eventually(lambda: opener.open(request, timeout=20).status == 200)


def group_snapshot() -> bool:
    def images() -> dict[str, bytes]:
        return {image: ika(f"image export {image} -") for image in IMAGES}

    before = images()
    ika("image group snap rollback vms/pair@monday")
    return before == {image: patched(data, 100) for image, data in IMAGES.items()} and images() == IMAGES


def has_files(directory: str, **changed: bytes) -> bool:
    return all(get(f"{directory}/{name}") == data for name, data in {**FILES, **changed}.items())


def snapshot_schedule() -> bool:
    before = sorted(name for name in os.listdir("volumes/work/.snap") if name.startswith("daily-"))
    # The stored job may be overdue, and the command fails while the worker runs it.
    eventually(lambda: ika("job run daily") is not None)
    return has_files(f"volumes/work/.snap/{before[0]}") and eventually(
        lambda: ika("fs subvolume snapshot ls home work").count(b"daily-") > len(before)
    )


def remote() -> bool:
    # The command gets the repository at its stored path. The mount may hide the program, so that is opened first.
    script = 'exec 3<"$IKA"; mount --bind "$0" /srv; exec /dev/fd/3 backup ls safe'
    backups = subprocess.check_output(["unshare", "--mount", "sh", "-ec", script, SAMPLE.parent], timeout=120)
    return b"/srv/sample/repository" in ika("remote ls") and b"image:vms/log" in backups


def backups() -> bool:
    repository = f"{SAMPLE}/repository --passphrase-file -"
    ika(f"backup verify {repository}", PASSPHRASE)
    targets = {
        "image:vms/log": "image:vms/back",
        "bucket:versions": "bucket:back",
        "volume:home/work": "volume:home/back",
    }
    for source, target in targets.items():
        ika(f"backup restore {repository} {source} --to {target}", PASSPHRASE)
    return (
        ika("image export vms/back -") == IMAGES["vms/log"]
        and has_versions("back")
        and eventually(lambda: has_files("volumes/back"))
    )


def continued_backups() -> bool:
    """New backups build on the stored ones, and stay whole when those are pruned."""
    repository = f"{SAMPLE}/repository --passphrase-file -"
    sources = "bucket:versions volume:home/work image:vms/log"
    made = json.loads(ika(f"backup create {repository} {sources} --format json", PASSPHRASE))
    for line in "prune {} --keep 1n", "prune {}", "verify {}", "restore {} bucket:versions --to bucket:next":
        ika("backup " + line.format(repository), PASSPHRASE)
    ika(f"backup restore {repository} volume:home/work --to volume:home/next", PASSPHRASE)
    return (
        made[0]["bytes_read"] == 0
        and all(backup["bytes_sent"] < 1 << 16 and backup["bytes_corrected"] == 0 for backup in made[1:])
        and has_versions("next")
        and eventually(lambda: has_files("volumes/next", f1=PATCH))
    )


def growth() -> bool:
    s3.put_object(Bucket="small", Key="larger", Body=2 * LARGE)
    return body("small", "larger") == 2 * LARGE


CHECKS: dict[str, Callable[[], object]] = {
    "inline objects": inline_objects,
    "listing": listing,
    "encrypted inline object": lambda: body("small", "encrypted") == b"secret",
    "large object": lambda: body("of-team0", "large", client_of("team0")) == LARGE,
    "partitioned catalog": catalog,
    "suspended user and option": lambda: (
        error_code(client_of("team5").list_buckets) == "UserSuspended" and b"8192" in ika("s3 option ls")
    ),
    "versions": lambda: has_versions("versions"),
    "IAM user and policy": iam_policy,
    "replication": replication,
    "dashboard users": lambda: signs_in("viewer", "viewer-password") and signs_in(*ROOT),
    "group snapshot": group_snapshot,
    "file volume": lambda: has_files("volumes/work", f1=PATCH) and ika("fs check home") is not None,
    "snapshot schedule": snapshot_schedule,
    "paused job": lambda: all(word in ika("job show nightly") for word in (b"paused", b"bucket:versions")),
    "remote": remote,
    "backups": backups,
    "continued backups": continued_backups,
    "the backing files grow": growth,
    "replicas agree": lambda: eventually(lambda: ika("osd verify") is not None),
}

if __name__ == "__main__":
    report(CHECKS)
