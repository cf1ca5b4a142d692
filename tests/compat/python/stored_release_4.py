"""Checks, or writes, the content of `stored/cluster-release-4.tar.xz`.

    IKA=PROGRAM IKA_CONFIG=DIR/ika.toml stored_release_4.py [--write]

Needs the running cluster, FUSE and boto3. Prints one line per check and exits with 1 if any fails. The checks restore
backups and roll back a group, so they run only once on a copy.

The archive is the directory of `ika up --mons 1` at commit d79808ae, without logs. Its OSDs have growing files. All
daemons were killed right after --write. The backup repository is a bucket of the same cluster.
"""

import json
import os
import sys
from pathlib import Path

from stored_services import PATCH, aws, content, get, ika, mounted, patched, report

DISK, LOG, ODD = content("disk", 1 << 20), content("log", 1 << 16), content("odd", 100_003)
# Objects of up to 4096 bytes are inline.
KEYS = {f"size-{size}": content(size, size) for size in (0, 1, 4096, 4097)}
SOURCES = "image:demo/disk volume:home/work bucket:small"
s3 = aws("s3")


def write_image(image: str, at: int, data: bytes) -> None:
    extent = at.to_bytes(8, "little") + len(data).to_bytes(8, "little")
    ika(f"image import-diff --force - {image}", b"rbd diff v1\nw" + extent + data + b"e")


def write() -> None:
    ika("osd erasure-code-profile set two k=2 m=1")
    ika("osd pool create ec 2 2 erasure two")
    ika("osd pool application enable ec rbd")
    ika("object -p ec put odd -", ODD)

    ika("image import - demo/disk --data-pool ec", DISK)
    ika("image import - demo/log", LOG)
    ika("image group create demo/db")
    for image in "demo/disk", "demo/log":
        ika(f"image group image add demo/db {image}")
    ika("image group snap create demo/db@monday")
    for image in "demo/disk", "demo/log":
        write_image(image, 100, PATCH)
    ika("image create demo/shared --size 64K --image-shared")
    write_image("demo/shared", 0, LOG)

    ika("s3 user create ada")
    s3.create_bucket(Bucket="small")
    for key, data in KEYS.items():
        s3.put_object(Bucket="small", Key=key, Body=data, Metadata={"key": key})
    s3.create_bucket(Bucket="versions")
    s3.put_bucket_versioning(Bucket="versions", VersioningConfiguration={"Status": "Enabled"})
    for data in b"one", b"two":
        s3.put_object(Bucket="versions", Key="doc", Body=data, ServerSideEncryption="AES256")

    ika("fs volume create home")
    ika("fs subvolume create home work 1G")
    with mounted():
        Path("volumes/work/doc").write_bytes(PATCH)
        ika("fs subvolume snapshot create home work first")
        Path("volumes/work/doc").write_bytes(ODD)

    os.environ.update(json.loads(ika("s3 env --format json")))
    ika(f"remote add vault s3:{s3.meta.endpoint_url}/backups --passphrase-file -", b"a stored sample")
    ika(f"backup create vault cluster {SOURCES}")
    ika(f"backup schedule nightly vault {SOURCES} --every 1d --at 02:00 --keep 7d")
    ika("schedule snapshot hourly group:demo/db volume:home/work --every 1h --keep 24h")
    for job in "nightly", "hourly":
        ika(f"job pause {job}")
    ika("object -p ec put odd - --offset 16000", PATCH)


def has_keys(bucket: str) -> bool:
    keys = [item["Key"] for item in s3.list_objects_v2(Bucket=bucket)["Contents"]]
    replies = [s3.get_object(Bucket=bucket, Key=key) for key in keys]
    return keys == list(KEYS) and {reply["Metadata"]["key"]: reply["Body"].read() for reply in replies} == KEYS


def versions() -> bool:
    ids = [version["VersionId"] for version in s3.list_object_versions(Bucket="versions")["Versions"]]
    return [s3.get_object(Bucket="versions", Key="doc", VersionId=v)["Body"].read() for v in ids] == [b"two", b"one"]


def tables() -> bool:
    return (
        ika("object -p .s3.meta getomapval users ~state").strip() == b"partitioned"
        and b"ada" in ika("s3 user ls").split()
        and [bucket["Name"] for bucket in s3.list_buckets()["Buckets"]] == ["backups", "small", "versions"]
    )


def shared_image() -> bool:
    features = json.loads(ika("image info demo/shared --format json"))["features"]
    return "exclusive-lock" not in features and ika("image export demo/shared -") == LOG


def group() -> bool:
    def images() -> list[bytes]:
        return [ika(f"image export demo/{image} -") for image in ("disk", "log")]

    before = images()
    ika("image group snap rollback demo/db@monday")
    return before == [patched(DISK, 100), patched(LOG, 100)] and images() == [DISK, LOG]


def volumes() -> bool:
    ika("fs check home")
    return (get("volumes/work/doc"), get("volumes/work/.snap/first/doc")) == (ODD, PATCH)


def jobs() -> bool:
    expected = {"nightly": f"paused vault 7d {SOURCES}", "hourly": "paused 24h group:demo/db volume:home/work"}
    shown = {job: ika(f"job show {job}").decode() for job in expected}
    return all(word in shown[job] for job, words in expected.items() for word in words.split())


def backups() -> bool:
    ika("backup verify vault")
    for source in SOURCES.split():
        ika(f"backup restore vault {source} --to {source}-restored")
    return (
        ika("image export demo/disk-restored -") == patched(DISK, 100)
        and get("volumes/work-restored/doc") == ODD
        and has_keys("small-restored")
    )


CHECKS = {
    "replicas and shards agree": lambda: ika("osd verify") is not None,
    "erasure object": lambda: ika("object -p ec get odd -") == patched(ODD, 16000),
    "inline S3 objects": lambda: has_keys("small"),
    "encrypted S3 versions": versions,
    "partitioned tables": tables,
    "shared image": shared_image,
    "group snapshot": group,
    "volumes": volumes,
    "jobs": jobs,
    "backups": backups,
}

if sys.argv[1:] == ["--write"]:
    write()
else:
    report(CHECKS)
