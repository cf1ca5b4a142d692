"""Checks that need a gateway with certain options or a cluster in a certain state. The caller names them."""

import hashlib
import os
import random
import resource
import socket
import ssl
import subprocess
import sys
import time

import harness
from harness import ADDRESS, MIB, TIMEOUT, Reply, client, connect, presign, read, refused, s3, send, sign, signed

DATA = random.Random(1).randbytes(9 * MIB)


def wait_for(what, condition):
    deadline = time.monotonic() + TIMEOUT
    while not condition():
        assert time.monotonic() < deadline, f"still waiting for {what}"
        time.sleep(0.1)


def start_upload(target, sent):
    connection = connect()
    connection.request("PUT", presign("PUT", target), DATA[:sent], {"Content-Length": str(len(DATA))})
    return connection


def start_download(target):
    connection = connect()
    connection.connect()
    connection.sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 128 << 10)
    connection.request("GET", presign("GET", target))
    return connection, connection.getresponse()


def check_stalled_clients(bucket):
    """A thousand stalled clients ask for far more than both memory budgets."""
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    s3.create_bucket(Bucket=bucket)
    s3.put_object(Bucket=bucket, Key="large", Body=DATA)
    sizes = [5 * MIB + 1] * 2 + [200_001] * 98 + [1] * 840
    uploads = [start_upload(f"/{bucket}/k{number}", size) for number, size in enumerate(sizes)]
    downloads = [start_download(f"/{bucket}/large") for _ in range(60)]
    for data in (b"small", DATA):
        s3.put_object(Bucket=bucket, Key="other", Body=data)
        assert read(bucket, "other") == data
    for number in (0, 99, 939):
        uploads[number].send(DATA[sizes[number]:])
        assert Reply(uploads[number].getresponse()).expect(200).headers["ETag"] == f'"{hashlib.md5(DATA).hexdigest()}"'
        assert read(bucket, f"k{number}") == DATA, number
    for _, download in (downloads[0], downloads[-1]):
        assert download.read() == DATA
    assert s3.list_objects_v2(Bucket=bucket)["KeyCount"] == 5


def check_idle_timeout(bucket):
    """The gateway serves one connection at a time, so each request proves that the stalled one before it was dropped."""
    signed("PUT", f"/{bucket}").expect(200)
    signed("PUT", f"/{bucket}/large", body=DATA).expect(200)
    Reply(start_upload(f"/{bucket}/k", 200_000).getresponse()).expect(400, "RequestTimeout")
    stalled = [start_download(f"/{bucket}/large"), socket.create_connection((ADDRESS.hostname, ADDRESS.port))]
    signed("GET", f"/{bucket}/k").expect(404, "NoSuchKey")
    assert stalled[1].recv(1) == b""
    # A busy client gives up the only connection too.
    assert send("GET", "/-/health").headers["connection"] == "close"


def check_before_full(_):
    for bucket in ("full", "full-empty"):
        s3.create_bucket(Bucket=bucket)
    for key in ("a", "b", "c"):
        s3.put_object(Bucket="full", Key=key, Body=DATA)
    s3.put_object(Bucket="full", Key="inline", Body=b"small")
    for bucket in ("full", "full-empty"):
        upload = s3.create_multipart_upload(Bucket=bucket, Key="parts")["UploadId"]
        s3.upload_part(Bucket=bucket, Key="parts", UploadId=upload, PartNumber=1, Body=b"part")


def check_until_full(_):
    wait_for("the cluster to refuse writes", lambda: signed("PUT", "/full/c", body=b"x").status == 507)


def check_when_full(_):
    def is_up():
        try:
            return send("GET", "/-/health").status == 200
        except ConnectionError:
            return False

    wait_for("the gateway", is_up)
    for body in (b"", b"x", DATA):
        signed("PUT", "/full/new", body=body).expect(507, "InsufficientStorage")
    refused("InsufficientStorage", s3.create_bucket, Bucket="full-new")
    refused("InsufficientStorage", s3.create_multipart_upload, Bucket="full", Key="k")
    refused("InsufficientStorage", s3.copy_object, Bucket="full", Key="k", CopySource="full/a")
    assert read("full", "a") == DATA and s3.list_objects_v2(Bucket="full")["KeyCount"] == 4
    rule = {"Status": "Enabled", "Filter": {}, "Expiration": {"Days": 1}}
    s3.put_bucket_lifecycle_configuration(Bucket="full", LifecycleConfiguration={"Rules": [rule]})
    for key in ("a", "inline"):
        s3.put_object_tagging(Bucket="full", Key=key, Tagging={"TagSet": [{"Key": "expire", "Value": "yes"}]})
    assert read("full", "inline") == b"small"
    deny = '{"Statement": {"Effect": "Deny", "Principal": "*", "Action": "s3:PutObject", "Resource": "*"}}'
    s3.put_bucket_policy(Bucket="full", Policy=deny)
    s3.delete_object(Bucket="full", Key="a")
    keys = ["b", "c", "inline"] + [f"{number:01024}" for number in range(997)]
    assert len(s3.delete_objects(Bucket="full", Delete={"Objects": [{"Key": key} for key in keys]})["Deleted"]) == 1000
    upload = s3.list_multipart_uploads(Bucket="full")["Uploads"][0]
    s3.abort_multipart_upload(Bucket="full", Key="parts", UploadId=upload["UploadId"])
    s3.delete_bucket(Bucket="full-empty")
    assert [bucket["Name"] for bucket in s3.list_buckets()["Buckets"]] == ["full"]
    assert s3.list_objects_v2(Bucket="full")["KeyCount"] == 0


def check_overwrites(bucket):
    """The cluster is full at a tenth of its size. The usual grace period is longer than this check waits."""
    s3.create_bucket(Bucket=bucket)
    wait_for("the cluster to fill", lambda: signed("PUT", f"/{bucket}/k", body=DATA).status == 507)
    wait_for("space", lambda: all(signed("PUT", f"/{bucket}/k", body=DATA).status == 200 for _ in range(3)))


def check_deleted_backup(bucket):
    """The cluster is full at a tenth of its size. Once it has been emptied, uploads may have to retry, but never fail."""
    s3.create_bucket(Bucket=bucket)
    count = 0
    while signed("PUT", f"/{bucket}/{count}", body=DATA).status == 200:
        count += 1
    for number in range(count):
        s3.delete_object(Bucket=bucket, Key=str(number))

    def is_stored():
        status = signed("PUT", f"/{bucket}/new", body=DATA).status
        assert status in (200, 503), f"status {status} after {count} deletions"
        return status == 200

    wait_for("space", is_stored)


def check_outage(bucket):
    signed("GET", f"/{bucket}/k").expect(503, "ServiceUnavailable")


def check_proxy(bucket):
    """The gateway has `--behind-proxy --domain s3.test`."""
    s3.create_bucket(Bucket=bucket)
    public = f"{bucket}.s3.test"
    forwarded = {"Host": "backend", "X-Forwarded-Host": f"{public}, inner.test"}
    send("PUT", "/k", {**sign("PUT", "/k", {"Host": public}), **forwarded}, b"x").expect(200)
    assert read(bucket, "k") == b"x"


def check_tls(bucket):
    """The gateway serves the files `first.crt` and `first.key` of the working directory. `second.*` replace them."""
    secure = client(verify="first.crt")
    secure.create_bucket(Bucket=bucket)
    # Over HTTPS, boto3 sends aws-chunked bodies with a checksum in a trailer.
    secure.put_object(Bucket=bucket, Key="k", Body=DATA)
    assert secure.get_object(Bucket=bucket, Key="k")["Body"].read() == DATA
    refused("NoSuchBucket", secure.put_object, Bucket="missing", Key="k", Body=DATA)
    aws = os.path.join(os.path.dirname(sys.executable), "aws")
    assert subprocess.check_output([aws, "--ca-bundle", "first.crt", "s3", "cp", f"s3://{bucket}/k", "-"]) == DATA
    first, second = (open(name).read().strip() for name in ("first.crt", "second.crt"))
    served = lambda: ssl.get_server_certificate((ADDRESS.hostname, ADDRESS.port)).strip()
    os.replace("second.crt", "first.crt")
    wait_for("a warning about the key", lambda: "was not reloaded" in open(os.environ["GATEWAY_LOG"]).read())
    assert served() == first
    os.replace("second.key", "first.key")
    wait_for("the new certificate", lambda: served() == second)
    assert client(verify="first.crt").head_object(Bucket=bucket, Key="k")["ContentLength"] == len(DATA)


harness.main(globals())
