"""Versioning, object lock, lifecycle, storage classes and encryption, through two gateways.

Needs IKA and IKA_CONFIG, and SECOND_ENDPOINT for the second gateway. Indexes are expected to have small leaves.
"""

import datetime
import hashlib
import json
import os
import random
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import boto3
from harness import MIB, TIMEOUT, main, read, refused, s3, signed

second = boto3.client("s3", endpoint_url=os.environ["SECOND_ENDPOINT"], region_name="us-east-1", config=s3.meta.config)
CUSTOMER = {"SSECustomerAlgorithm": "AES256", "SSECustomerKey": b"1" * 32}
COLLECTING = threading.Lock()


def ika(*words):
    return subprocess.run([os.environ["IKA"], *words], capture_output=True, check=True, timeout=TIMEOUT).stdout


def collect():
    """A collection skips the garbage that a concurrent one has taken."""
    with COLLECTING:
        ika("s3", "gc")


def stored(pool):
    return ika("object", "-p", pool, "ls").decode().split()


def create_pool(name, *kind):
    ika("osd", "pool", "create", name, "4", *kind)
    ika("s3", "storage-class", "set", name.upper(), name)


def eventually(observe, expected):
    deadline = time.monotonic() + TIMEOUT
    while (found := observe()) != expected:
        assert time.monotonic() < deadline, f"{found} instead of {expected}"
        time.sleep(0.2)


def set_versioning(bucket, status):
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": status})


def put(bucket, key, body=b"x", through=s3, **arguments):
    return through.put_object(Bucket=bucket, Key=key, Body=body, **arguments).get("VersionId", "null")


def versions(bucket, **arguments):
    """(key, version id, is latest, is marker) in the order of the listing, read one per page."""
    found = []
    for page in s3.get_paginator("list_object_versions").paginate(Bucket=bucket, MaxKeys=1, **arguments):
        for kind in ("Versions", "DeleteMarkers"):
            found += [(one["Key"], one["VersionId"], one["IsLatest"], kind != "Versions") for one in page.get(kind, [])]
    return found


def multipart(bucket, key, parts, with_parts={}, **arguments):
    upload = {"Bucket": bucket, "Key": key}
    upload["UploadId"] = s3.create_multipart_upload(**upload, **arguments)["UploadId"]
    listed = [
        {"PartNumber": number, "ETag": s3.upload_part(**upload, **with_parts, PartNumber=number, Body=part)["ETag"]}
        for number, part in enumerate(parts, 1)
    ]
    return s3.complete_multipart_upload(**upload, **with_parts, MultipartUpload={"Parts": listed})


def check_versions_follow_a_model(bucket):
    s3.create_bucket(Bucket=bucket)
    chance, status = random.Random(1), None
    model = {key: [] for key in ("a", "b/1", "b/2")}  # (version id, body or None), the newest first
    for step in range(120):
        key, through = chance.choice(list(model)), chance.choice([s3, second])
        history, action = model[key], chance.random()
        if step % 20 == 10:
            set_versioning(bucket, status := "Suspended" if status == "Enabled" else "Enabled")
        if action < 0.25 and history:
            id, body = history.pop(chance.randrange(len(history)))
            assert through.delete_object(Bucket=bucket, Key=key, VersionId=id).get("DeleteMarker", False) == (not body)
            continue
        body = b"%d" % step if action < 0.8 else None
        id = put(bucket, key, body, through) if body else through.delete_object(Bucket=bucket, Key=key).get("VersionId")
        assert (id not in ("null", None)) == (status == "Enabled"), (id, status)
        history[:] = ([(id, body)] if id else []) + [old for old in history if old[0] != (id or "null")]
    assert versions(bucket) == [
        (key, id, at == 0, not body) for key, history in model.items() for at, (id, body) in enumerate(history)
    ]
    current = [key for key, history in model.items() if history and history[0][1]]
    assert [one["Key"] for one in s3.list_objects_v2(Bucket=bucket).get("Contents", [])] == current
    [usage] = [one["usage"] for one in json.loads(ika("-f", "json", "s3", "bucket", "ls")) if one["bucket"] == bucket]
    bodies = [body for history in model.values() for _, body in history if body]
    assert usage == {"num_objects": len(bodies), "size": sum(map(len, bodies))}, usage
    collect()
    for key, history in model.items():
        for id, body in history:
            if body:
                assert second.get_object(Bucket=bucket, Key=key, VersionId=id)["Body"].read() == body
            else:
                refused("MethodNotAllowed", s3.get_object, Bucket=bucket, Key=key, VersionId=id)


def check_delete_markers_hide_keys(bucket):
    s3.create_bucket(Bucket=bucket)
    set_versioning(bucket, "Enabled")
    old = put(bucket, "dir/k", b"old")
    marker = s3.delete_object(Bucket=bucket, Key="dir/k")["VersionId"]
    headers = signed("GET", f"/{bucket}/dir/k").expect(404, "NoSuchKey").headers
    assert (headers["x-amz-delete-marker"], headers["x-amz-version-id"]) == ("true", marker)
    assert "CommonPrefixes" not in s3.list_objects_v2(Bucket=bucket, Delimiter="/")
    refused("BucketNotEmpty", s3.delete_bucket, Bucket=bucket)
    put(bucket, "dir/k", b"new", IfNoneMatch="*")
    source = {"Bucket": bucket, "Key": "dir/k", "VersionId": old}
    assert s3.copy_object(Bucket=bucket, Key="dir/k", CopySource=source)["CopySourceVersionId"] == old
    # Each version owns its data, also after a copy onto itself.
    s3.copy_object(Bucket=bucket, Key="dir/k", CopySource=f"{bucket}/dir/k", MetadataDirective="REPLACE")
    for _, id, _, _ in versions(bucket)[1:]:
        s3.delete_object(Bucket=bucket, Key="dir/k", VersionId=id)
    collect()
    assert read(bucket, "dir/k") == b"old"


def check_concurrent_writers_lose_no_version(bucket):
    s3.create_bucket(Bucket=bucket)
    set_versioning(bucket, "Enabled")
    with ThreadPoolExecutor(6) as pool:
        ids = list(pool.map(lambda number: put(bucket, "k", through=[s3, second][number % 2]), range(36)))
    assert sorted(id for _, id, _, _ in versions(bucket)) == sorted(set(ids)) and len(set(ids)) == 36


def check_object_lock(bucket):
    s3.create_bucket(Bucket=bucket, ObjectLockEnabledForBucket=True)
    refused("InvalidBucketState", set_versioning, bucket=bucket, status="Suspended")
    rule = {"DefaultRetention": {"Mode": "GOVERNANCE", "Days": 1}}
    s3.put_object_lock_configuration(Bucket=bucket, ObjectLockConfiguration={"ObjectLockEnabled": "Enabled", "Rule": rule})
    until = datetime.datetime.now(datetime.timezone.utc).replace(microsecond=0) + datetime.timedelta(days=2)
    governed, complying, held = ({"Bucket": bucket, "Key": "k", "VersionId": id} for id in (
        multipart(bucket, "k", [b"part"])["VersionId"],
        put(bucket, "k", through=second, ObjectLockMode="COMPLIANCE", ObjectLockRetainUntilDate=until),
        put(bucket, "k", ObjectLockLegalHoldStatus="ON"),
    ))
    assert s3.head_object(**complying)["ObjectLockRetainUntilDate"] == until
    refused("AccessDenied", s3.delete_object, **governed)
    for version in (complying, held):
        refused("AccessDenied", s3.delete_object, **version, BypassGovernanceRetention=True)
    shorter = {"Mode": "COMPLIANCE", "RetainUntilDate": until - datetime.timedelta(days=1)}
    refused("AccessDenied", s3.put_object_retention, **complying, Retention=shorter, BypassGovernanceRetention=True)
    s3.put_object_legal_hold(**held, LegalHold={"Status": "OFF"})
    for version in (governed, held):
        s3.delete_object(**version, BypassGovernanceRetention=True)
    assert [id for _, id, _, _ in versions(bucket)] == [complying["VersionId"]]


def check_encryption(bucket):
    s3.create_bucket(Bucket=bucket)
    create_pool("secret")
    ika("s3", "kms", "create", "books")
    kms = {"ServerSideEncryption": "aws:kms", "SSEKMSKeyId": "books"}
    text = b"plain text " * 20_000
    parts = [random.Random(1).randbytes(5 * MIB + 1), text]
    for key, how, needed in (("c", CUSTOMER, CUSTOMER), ("s3", {"ServerSideEncryption": "AES256"}, {}), ("kms", kms, {})):
        put(bucket, key, text, StorageClass="SECRET", **how)
        etag = second.head_object(Bucket=bucket, Key=key, **needed)["ETag"]
        assert (etag == f'"{hashlib.md5(text).hexdigest()}"') == (key == "s3")
        assert second.get_object(Bucket=bucket, Key=key, **needed)["Body"].read() == text
    assert [b"plain" in ika("object", "-p", "secret", "get", name, "-") for name in stored("secret")] == [False] * 3
    multipart(bucket, "parts", parts, CUSTOMER, **CUSTOMER)
    for first, last in ((0, 0), (4 * MIB - 70_000, 4 * MIB), (5 * MIB - 1, 5 * MIB + 70_000)):
        found = s3.get_object(Bucket=bucket, Key="parts", Range=f"bytes={first}-{last}", **CUSTOMER)["Body"].read()
        assert found == b"".join(parts)[first:last + 1]
    for wrong in ({}, {**CUSTOMER, "SSECustomerKey": b"2" * 32}):
        refused("InvalidRequest", s3.get_object, Bucket=bucket, Key="c", **wrong)
    refused("KMS.NotFoundException", put, bucket=bucket, key="none", **{**kms, "SSEKMSKeyId": "none"})

    rule = {"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "aws:kms", "KMSMasterKeyID": "books"}}
    s3.put_bucket_encryption(Bucket=bucket, ServerSideEncryptionConfiguration={"Rules": [rule]})
    ika("s3", "kms", "rotate", "books")
    old_master = ika("s3", "master-key", "show").strip()
    ika("s3", "master-key", "rotate")
    assert old_master not in ika("config-key", "ls")
    of_source = {f"CopySource{name}": value for name, value in CUSTOMER.items()}
    assert second.copy_object(Bucket=bucket, Key="c", CopySource=f"{bucket}/c", **of_source)["SSEKMSKeyId"] == "books"
    put(bucket, "empty", b"")
    assert [read(bucket, key) for key in ("c", "s3", "kms", "empty")] == [text, text, text, b""]
    ika("s3", "kms", "disable", "books")
    eventually(lambda: signed("GET", f"/{bucket}/kms").code, "KMS.DisabledException")
    ika("s3", "kms", "enable", "books")
    assert read(bucket, "kms") == text


def create_erasure_coded_pool(name):
    ika("osd", "erasure-code-profile", "set", name, "k=2", "m=1", "crush-failure-domain=osd")
    create_pool(name, "erasure", name)


def check_an_erasure_coded_class(bucket):
    s3.create_bucket(Bucket=bucket)
    create_erasure_coded_pool("coded")
    data = random.Random(2).randbytes(9 * MIB + 1)
    sizes = {"inline": 5461, "small": 5462, "odd": 70_001, "striped": len(data)}
    for key, size in sizes.items():
        put(bucket, key, data[:size], StorageClass="CODED")
    multipart(bucket, "parts", [data[:5 * MIB], data[5 * MIB:]], StorageClass="CODED", ServerSideEncryption="AES256")
    second.copy_object(Bucket=bucket, Key="replicated", CopySource=f"{bucket}/striped")
    for key, size in (sizes | {"parts": len(data), "replicated": len(data)}).items():
        assert read(bucket, key) == data[:size], key
        assert second.get_object(Bucket=bucket, Key=key, Range=f"bytes={size // 2}-")["Body"].read() == data[size // 2:size]
    assert len(stored("coded")) == 9
    for key in (*sizes, "parts"):
        s3.delete_object(Bucket=bucket, Key=key)
    collect()
    assert stored("coded") == [] and read(bucket, "replicated") == data


def check_lifecycle(bucket):
    s3.create_bucket(Bucket=bucket, ObjectLockEnabledForBucket=True)
    create_erasure_coded_pool("chilled")
    ika("s3", "option", "set", "lifecycle_day", "1s", "--yes-i-really-mean-it")
    for key in ("expire/a", "expire/a", "expire/b", "other", "other"):
        put(bucket, key)
    held = put(bucket, "expire/held", ObjectLockLegalHoldStatus="ON")
    newest = [put(bucket, "trim/k") for _ in range(5)][::-1][:3]
    put(bucket, "tagged/1", Tagging="temporary=yes")
    put(bucket, "tagged/2", Tagging="temporary=no")
    parts = [b"1" * 5 * MIB, b"2"]
    etag = multipart(bucket, "move/parts", parts, ServerSideEncryption="AES256")["ETag"]
    put(bucket, "move/plain", b"moved")
    put(bucket, "warm", b"back", StorageClass="CHILLED")
    for key in ("expire/upload", "other"):
        s3.create_multipart_upload(Bucket=bucket, Key=key)
    rules = [{"ID": str(number), "Status": "Enabled", **rule} for number, rule in enumerate([
        {"Filter": {"Prefix": "expire/"}, "Expiration": {"Days": 1}, "NoncurrentVersionExpiration": {"NoncurrentDays": 1},
         "AbortIncompleteMultipartUpload": {"DaysAfterInitiation": 1}},
        {"Filter": {"Prefix": "trim/"}, "NoncurrentVersionExpiration": {"NoncurrentDays": 1, "NewerNoncurrentVersions": 2}},
        {"Filter": {"Tag": {"Key": "temporary", "Value": "yes"}}, "Expiration": {"Days": 1}},
        {"Filter": {"Prefix": "move/"}, "Transitions": [{"Days": 1, "StorageClass": "CHILLED"}]},
        {"Filter": {"Prefix": "warm"}, "Transitions": [{"Days": 1, "StorageClass": "STANDARD"}]},
    ])]
    s3.put_bucket_lifecycle_configuration(Bucket=bucket, LifecycleConfiguration={"Rules": rules})
    assert second.get_bucket_lifecycle_configuration(Bucket=bucket)["Rules"] == rules
    current = lambda: [(one["Key"], one["StorageClass"]) for one in s3.list_objects_v2(Bucket=bucket)["Contents"]]
    moved, kept = ["move/parts", "move/plain"], ["other", "tagged/2", "trim/k", "warm"]
    eventually(current, [(key, "CHILLED") for key in moved] + [(key, "STANDARD") for key in kept])
    eventually(lambda: [(key, id == held) for key, id, _, _ in versions(bucket, Prefix="expire/")],
               [("expire/held", False), ("expire/held", True)])
    eventually(lambda: [id for _, id, _, _ in versions(bucket, Prefix="trim/")], newest)
    eventually(lambda: [one["Key"] for one in s3.list_multipart_uploads(Bucket=bucket)["Uploads"]], ["other"])
    s3.delete_bucket_lifecycle(Bucket=bucket)
    collect()
    assert len(versions(bucket, Prefix="other")) == 2 and len(stored("chilled")) == 4
    assert [read(bucket, key) for key in (*moved, "warm")] == [b"".join(parts), b"moved", b"back"]
    assert s3.head_object(Bucket=bucket, Key="move/parts")["ETag"] == etag


if __name__ == "__main__":
    # The checks spend most of their time waiting for caches, new pools and lifecycle days.
    main(globals(), at_once=7)
