"""Checks everything that `stored/cluster-b48996e.tar.xz` contains.

    IKA=PROGRAM IKA_CONFIG=DIR/ika.toml stored_cluster.py [--finish-upload]

Needs the running cluster and boto3. Prints one line per check and exits with 1 if any fails. Without --finish-upload it
changes nothing, so it can run again.
"""

import hashlib
import json
import os
import random
import subprocess
import sys

os.environ["AWS_EC2_METADATA_DISABLED"] = "true"
import boto3


def ika(*words):
    return subprocess.run([os.environ["IKA"], *words], capture_output=True, check=True, timeout=300).stdout


def content(name, size):
    return (random.Random(name).randbytes(251) * (size // 251 + 1))[:size]


OBJECTS = {"empty": 0, "tiny": 7, "block": 4096, "odd": 70001, "große Datei": 3 << 20, "striped": 140 << 20}
KEYS = {f"dir {n % 7}/key-{n}": n * 37 for n in range(200)} | {"pieces": 9 << 20}
PARTS = [content("part1", 5 << 20), content("part2", 1234)]
DEMO, PACKED, SNAPS = (("object", "-p", pool) for pool in ("demo", "packed", "snaps"))

exports = json.loads(ika("--format", "json", "s3", "env"))
s3 = boto3.client(
    "s3",
    endpoint_url=exports["AWS_ENDPOINT_URL"],
    region_name="us-east-1",
    aws_access_key_id=exports["AWS_ACCESS_KEY_ID"],
    aws_secret_access_key=exports["AWS_SECRET_ACCESS_KEY"],
)


def body(key):
    return s3.get_object(Bucket="kept", Key=key)["Body"].read()


def unfinished_upload():
    [listed] = s3.list_multipart_uploads(Bucket="kept")["Uploads"]
    upload = {"Bucket": "kept", "Key": "unfinished", "UploadId": listed["UploadId"]}
    parts = s3.list_parts(**upload)["Parts"]
    if [(part["Size"], part["ETag"]) for part in parts] != [(len(p), f'"{hashlib.md5(p).hexdigest()}"') for p in PARTS]:
        return False
    if "--finish-upload" not in sys.argv:
        return True
    numbered = [{"PartNumber": part["PartNumber"], "ETag": part["ETag"]} for part in parts]
    s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": numbered})
    return body("unfinished") == b"".join(PARTS)


CHECKS = {
    "objects": lambda: all(ika(*DEMO, "get", name, "-") == content(name, size) for name, size in OBJECTS.items()),
    "compressed object": lambda: ika(*PACKED, "get", "packed", "-") == content("packed", 1 << 20),
    "xattr": lambda: ika(*DEMO, "getxattr", "tiny", "colour").strip() == b"blue",
    "omap": lambda: ika(*DEMO, "listomapkeys", "tiny").split() == [b"k%02d" % n for n in range(20)],
    "snapshot": lambda: ika(*SNAPS, "--snap", "one", "get", "doc", "-") == b"first",
    "head after the snapshot": lambda: ika(*SNAPS, "get", "doc", "-") == b"second",
    "capabilities": lambda: b"allow rw pool=demo" in ika("auth", "get", "client.app"),
    "config": lambda: b"kept" in ika("config-key", "get", "note") and b"widens_after" in ika("config", "dump"),
    "S3 listing": lambda: [o["Key"] for o in s3.list_objects_v2(Bucket="kept")["Contents"]] == sorted([*KEYS, "parts"]),
    "S3 objects": lambda: all(body(key) == content(key, size) for key, size in KEYS.items()),
    "S3 multipart object": lambda: body("parts") == b"".join(PARTS),
    "S3 metadata": lambda: s3.head_object(Bucket="kept", Key="pieces")["Metadata"] == {"size": str(9 << 20)},
    "S3 unfinished upload": unfinished_upload,
    "replicas agree": lambda: ika("osd", "verify") is not None,
}

failed = False
for name, holds in CHECKS.items():
    try:
        reason = "" if holds() else "differs"
    except Exception as error:
        reason = f"{error!r} {getattr(error, 'stderr', '')}"
    failed |= bool(reason)
    print("FAIL" if reason else "PASS", name, reason)
sys.exit(failed)
