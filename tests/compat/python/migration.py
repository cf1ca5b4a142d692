"""`ika s3 migrate` from a real MinIO and a real radosgw, and `ika s3 storage-class move`.

The same requests go to the source and to the gateway, with the same keys, and must have the same results.
"""

import contextlib
import datetime
import hashlib
import json
import os
import pathlib
import socket
import subprocess
import tempfile
import threading
import time
import uuid
from concurrent.futures import ThreadPoolExecutor

import boto3
from botocore import UNSIGNED
from botocore.config import Config
from botocore.exceptions import BotoCoreError, ClientError
from harness import ENDPOINT, MIB, main, read, s3

FUTURE = datetime.datetime(2100, 1, 1, tzinfo=datetime.timezone.utc)
ODD_KEYS = ["a b+c%20&<>", "ü/日本", "dir", "dir.x", "dir0/x", "dir0/", "dir0-"]


def run(*words, ok=True, **options):
    done = subprocess.run([str(word) for word in words], capture_output=True, text=True, timeout=600, **options)
    assert ok is None or (done.returncode == 0) == ok, f"{words}: {done.returncode}\n{done.stdout}\n{done.stderr}"
    return done


def ika(*words, **options):
    return run(os.environ["IKA"], *words, **options)


def client(endpoint, key=None, service="s3"):
    config = Config(s3={"addressing_style": "path"}, proxies={}, request_checksum_calculation="when_required",
                    signature_version="s3v4" if key else UNSIGNED)
    access, secret = key or (None, None)
    return boto3.client(service, endpoint_url=endpoint, region_name="us-east-1", config=config, aws_access_key_id=access,
                        aws_secret_access_key=secret)


def until(condition, seconds=120):
    end = time.monotonic() + seconds
    while True:
        with contextlib.suppress(ClientError, BotoCoreError, OSError):
            if condition():
                return
        assert time.monotonic() < end, "the condition did not come true"
        time.sleep(0.2)


def free_port():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return listener.getsockname()[1]


@contextlib.contextmanager
def daemon(*words, **options):
    process = subprocess.Popen([str(word) for word in words], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL, **options)
    try:
        yield
    finally:
        process.kill()
        process.wait()


def status(call, **arguments):
    try:
        call(**arguments)
        return "allowed"
    except ClientError as error:
        return error.response["ResponseMetadata"]["HTTPStatusCode"]


def versions(s3, bucket, page=1000):
    found = []
    for reply in s3.get_paginator("list_object_versions").paginate(Bucket=bucket, PaginationConfig={"PageSize": page}):
        found += reply.get("Versions", []) + reply.get("DeleteMarkers", [])
    fields = ["Key", "VersionId", "IsLatest", "LastModified", "ETag", "Size"]
    # A stable sort keeps the order of each key's versions.
    return sorted(([entry.get(name) for name in fields] for entry in found), key=lambda entry: (entry[0], not entry[4]))


def describe(s3, bucket, with_acls):
    """Everything that a client can see of a bucket's objects."""
    def one(entry):
        name = dict(Bucket=bucket, Key=entry[0], VersionId=entry[1])
        if entry[4] is None:
            return entry
        reply = s3.get_object(**name)
        fields = ["ETag", "ContentType", "CacheControl", "ContentEncoding", "ObjectLockMode", "ObjectLockRetainUntilDate",
                  "ObjectLockLegalHoldStatus", "ServerSideEncryption", "SSEKMSKeyId"]
        metadata = {name.lower(): value for name, value in reply["Metadata"].items()}
        tags = sorted((tag["Key"], tag["Value"]) for tag in s3.get_object_tagging(**name)["TagSet"])
        return [entry, hashlib.sha256(reply["Body"].read()).hexdigest(), [reply.get(name) for name in fields], metadata, tags,
                with_acls and grants(s3.get_object_acl(**name))]
    return [one(entry) for entry in versions(s3, bucket)]


def grants(acl):
    named = [(grant["Grantee"].get("ID") or grant["Grantee"]["URI"], grant["Permission"]) for grant in acl["Grants"]]
    return acl["Owner"]["ID"], sorted(named)


def assert_equal(old, new, buckets, with_acls=False):
    for bucket in buckets:
        theirs, ours = describe(old, bucket, with_acls), describe(new, bucket, with_acls)
        for one, other in zip(theirs, ours):
            assert one == other, f"{bucket}:\n{one}\n{other}"
        assert len(theirs) == len(ours) > 0, bucket
        assert versions(new, bucket, page=2) == versions(new, bucket), bucket


def upload(s3, bucket, key, parts, **options):
    name = dict(Bucket=bucket, Key=key)
    name["UploadId"] = s3.create_multipart_upload(**name, **options)["UploadId"]
    done = [dict(PartNumber=number, ETag=s3.upload_part(**name, PartNumber=number, Body=part)["ETag"])
            for number, part in enumerate(parts, 1)]
    s3.complete_multipart_upload(**name, MultipartUpload={"Parts": done})


def fill(old, prefix):
    """Makes three buckets, and returns their names."""
    plain, history, locked = names = [f"{prefix}-{name}" for name in ["plain", "history", "locked"]]
    old.create_bucket(Bucket=plain)
    old.create_bucket(Bucket=history)
    old.create_bucket(Bucket=locked, ObjectLockEnabledForBucket=True)
    for key in ODD_KEYS:
        old.put_object(Bucket=plain, Key=key, Body=b"" if key.endswith("/") else key.encode(), ContentType="text/plain")
    old.put_object(Bucket=plain, Key="described", Body=b"x", ContentType="a/b", CacheControl="no-cache", ContentEncoding="gzip",
                   Metadata={"colour": "blue"}, Tagging="a=1&b=2")
    upload(old, plain, "parts", [os.urandom(5 * MIB), b"end"], ContentType="a/b")
    old.put_bucket_tagging(Bucket=plain, Tagging={"TagSet": [{"Key": "team", "Value": "x"}]})
    rule = {"ID": "old", "Status": "Enabled", "Filter": {"Prefix": "tmp/"}, "Expiration": {"Days": 30}}
    old.put_bucket_lifecycle_configuration(Bucket=plain, LifecycleConfiguration={"Rules": [rule]})
    put = lambda bucket, key, body, **more: old.put_object(Bucket=bucket, Key=key, Body=body, ContentType="a/b", **more)
    put(history, "k", b"before versioning")
    old.put_bucket_versioning(Bucket=history, VersioningConfiguration={"Status": "Enabled"})
    for number in range(3):
        put(history, "k", b"%d" % number, Tagging=f"number={number}")
        old.delete_object(Bucket=history, Key="k")
    put(history, "k", b"newest")
    put(history, "gone", b"hidden")
    old.delete_object(Bucket=history, Key="gone")
    with_md5 = dict(ContentMD5="ndTkYSaMgDT1yFZOFVxnpg==")
    put(locked, "kept", b"x", ObjectLockMode="COMPLIANCE", ObjectLockRetainUntilDate=FUTURE, **with_md5)
    put(locked, "held", b"x", ObjectLockLegalHoldStatus="ON", **with_md5)
    put(locked, "free", b"x")
    default = {"ObjectLockEnabled": "Enabled", "Rule": {"DefaultRetention": {"Mode": "GOVERNANCE", "Days": 2}}}
    old.put_object_lock_configuration(Bucket=locked, ObjectLockConfiguration=default)
    return names


def change(old, plain, history, locked):
    """What clients do between two passes."""
    old.put_object(Bucket=plain, Key="dir", Body=b"replaced", ContentType="a/b")
    old.delete_object(Bucket=plain, Key="dir.x")
    old.put_object_tagging(Bucket=plain, Key="described", Tagging={"TagSet": [{"Key": "c", "Value": "3"}]})
    middle = [entry for entry in versions(old, history) if entry[0] == "k" and entry[4]][2]
    old.delete_object(Bucket=history, Key="k", VersionId=middle[1])
    old.put_object(Bucket=history, Key="k", Body=b"later", ContentType="a/b")
    old.put_object_legal_hold(Bucket=locked, Key="free", LegalHold={"Status": "ON"})


def migrator(kind, endpoint, key):
    def migrate(*options, ok=True):
        done = ika("s3", "migrate", kind, endpoint, "--access-key", key[0], "--secret-key-file", "-", "-f", "json", *options,
                   input=key[1] + "\r\n", ok=ok)
        return json.loads(done.stdout) if ok else done.stderr
    return migrate


def subjects(report):
    return sorted(finding["subject"] for finding in report["findings"])


def cut_over(migrate, old, new, buckets, with_acls=False):
    plain, history, locked = buckets
    change(old, *buckets)
    # An object that a client stores here is neither removed nor taken for a copy.
    new.put_object(Bucket=plain, Key="ours", Body=b"ours")
    refusal = migrate("--cut-over", ok=False)
    assert "--accept-omissions" in refusal, refusal
    assert status(new.get_bucket_lifecycle_configuration, Bucket=plain) == 404
    last = migrate("--cut-over", "--accept-omissions", "--verify")
    assert last["copied"] == 0 and last["verified"] > 10, last
    assert new.get_object(Bucket=plain, Key="ours")["Body"].read() == b"ours"
    new.delete_object(Bucket=plain, Key="ours")
    assert_equal(old, new, buckets, with_acls)
    assert new.get_bucket_lifecycle_configuration(Bucket=plain)["Rules"][0]["Expiration"] == {"Days": 30}
    assert new.get_bucket_tagging(Bucket=plain)["TagSet"] == [{"Key": "team", "Value": "x"}]
    assert new.get_object_lock_configuration(Bucket=locked)["ObjectLockConfiguration"]["Rule"]["DefaultRetention"]["Days"] == 2
    for key, id, *_ in versions(new, locked):
        assert status(new.delete_object, Bucket=locked, Key=key, VersionId=id) == 403, key
    # The foreign ids work in every kind of request.
    key, id, *_ = [entry for entry in versions(new, history) if entry[4]][1]
    copy = new.copy_object(Bucket=history, Key="copy", CopySource=dict(Bucket=history, Key=key, VersionId=id))
    assert copy["CopySourceVersionId"] == id != copy["VersionId"]
    new.put_object_tagging(Bucket=history, Key=key, VersionId=id, Tagging={"TagSet": []})
    assert new.head_object(Bucket=history, Key=key, VersionId=id)["VersionId"] == id
    assert "cut over" in migrate(ok=False)
    for page in new.get_paginator("list_object_versions").paginate(Bucket=history, PaginationConfig={"PageSize": 2}):
        for entry in 2 * (page.get("Versions", []) + page.get("DeleteMarkers", [])):
            new.delete_object(Bucket=history, Key=entry["Key"], VersionId=entry["VersionId"])
    new.delete_bucket(Bucket=history)
    ika("s3", "bucket", "check", plain)


@contextlib.contextmanager
def following(migrate, old, new, bucket, secret):
    """A job follows the source. Its first worker is killed in the middle of an object."""
    worker = lambda: daemon(os.environ["IKA"], "job", "worker", "--lease", "6s")
    job = lambda: json.loads(ika("job", "show", "move", "-f", "json").stdout)
    old.put_object(Bucket=bucket, Key="slow", Body=os.urandom(2 * MIB), ContentType="a/b")
    migrate("--background", "move", "--limit", "8K")
    assert "already migrates" in migrate("--background", "second", ok=False)
    with worker():
        until(lambda: (job()["progress"] or {}).get("done"))
    assert status(new.head_object, Bucket=bucket, Key="slow") == 404
    migrate("--background", "move", "--every", "1s", "--replace")
    with worker():
        for key in ["slow", "later"]:
            until(lambda: new.head_object(Bucket=bucket, Key=key))
            old.put_object(Bucket=bucket, Key="later", Body=b"later", ContentType="a/b")
        until(lambda: "1 not carried over, 0 failed; not carried over: service" in job()["last_result"]["message"])
        for words in [("job", "show", "move"), ("job", "ls", "-f", "json"), ("remote", "ls", "-f", "json")]:
            assert secret not in ika(*words).stdout
        yield


def policy(*statements):
    def statement(effect, actions, resource, condition=None):
        fields = {"Effect": effect, "Action": actions, "Resource": [f"arn:aws:s3:::{resource}"]}
        return fields | ({"Condition": condition} if condition else {})

    return json.dumps({"Version": "2012-10-17", "Statement": [statement(*one) for one in statements]})


def decisions(s3, bucket, version):
    missing = str(uuid.uuid4())
    return dict(
        list=status(s3.list_objects_v2, Bucket=bucket),
        list_versions=status(s3.list_object_versions, Bucket=bucket),
        get=status(s3.get_object, Bucket=bucket, Key="k"),
        get_version=status(s3.get_object, Bucket=bucket, Key="k", VersionId=version),
        tags=status(s3.get_object_tagging, Bucket=bucket, Key="k", VersionId=version),
        delete_version=status(s3.delete_object, Bucket=bucket, Key="none", VersionId=missing),
        home=status(s3.delete_object, Bucket=bucket, Key="home/carol/none", VersionId=missing),
    )


def check_minio(_):
    tools, root, endpoint = pathlib.Path(os.environ["TOOLS"]) / "bin", ("minioroot", "root secret"), f"http://127.0.0.1:{free_port()}"
    with tempfile.TemporaryDirectory() as work, daemon(
        tools / "minio", "server", "--address", endpoint.removeprefix("http://"), f"{work}/data",
        env=dict(HOME=work, MINIO_UPDATE="off", MINIO_BROWSER="off", MINIO_CALLHOME_ENABLE="off", MINIO_CI_CD="1",
                 MINIO_ROOT_USER=root[0], MINIO_ROOT_PASSWORD=root[1], MINIO_KMS_SECRET_KEY="my-key:" + "A" * 43 + "="),
    ):
        old, new = client(endpoint, root), client(ENDPOINT, root)
        until(old.list_buckets)
        mc = lambda *words, **options: run(tools / "mc", "--config-dir", work, *words, **options)
        mc("alias", "set", "m", endpoint, *root)
        buckets = plain, history, _ = fill(old, "minio")
        old.put_object(Bucket=plain, Key="sse", Body=b"secret", ContentType="a/b", ServerSideEncryption="AES256")
        upload(old, plain, "kms", [os.urandom(5 * MIB), b"end"], ContentType="a/b", ServerSideEncryption="aws:kms", SSEKMSKeyId="my-key")
        old.put_object(Bucket=plain, Key="summed", Body=b"summed", ContentType="a/b", ChecksumAlgorithm="SHA256")
        mc("quota", "set", f"m/{plain}", "--size", "1GiB")
        mc("anonymous", "set", "download", f"m/{plain}")
        policies = {
            "objects": policy(("Allow", ["s3:GetObject", "s3:ListBucket", "s3:GetObjectTagging"], f"{history}/*")),
            "keeper": policy(("Allow", ["s3:*"], "*"), ("Deny", ["s3:DeleteObject"], f"{history}/*")),
            "home": policy(("Allow", ["s3:DeleteObject"], history + "/home/${aws:username}/*")),
            "by-id": policy(
                ("Allow", ["s3:Get*", "s3:List*"], "*"),
                ("Allow", ["s3:DeleteObject"], history + "/home/carol/*", {"StringNotEquals": {"aws:userid": "fay"}}),
                ("Allow", ["s3:DeleteObjectVersion"], "*"),
                ("Deny", ["s3:ListBucket", "s3:ListBucketVersions"], history, {"StringEquals": {"aws:userid": "fay"}}),
                ("Deny", ["s3:GetObject"], f"{history}/*", {"StringNotEquals": {"s3:versionid": ""}}),
            ),
            "narrow": policy(("Allow", ["s3:GetObject"], f"{history}/*")),
        }
        for name, text in policies.items():
            pathlib.Path(work, name).write_text(text)
            mc("admin", "policy", "create", "m", name, f"{work}/{name}")
        users = {"alice": "objects", "bob": "keeper", "carol": "home", "dave": "readwrite", "erin": None, "fay": "by-id", "gus": "by-id"}
        for name, attached in users.items():
            mc("admin", "user", "add", "m", name, f"{name}-secret")
            attached and mc("admin", "policy", "attach", "m", attached, "--user", name)
        mc("admin", "group", "add", "m", "team", "erin")
        mc("admin", "policy", "attach", "m", "readonly", "--group", "team")
        narrow = ["--policy", f"{work}/narrow"]
        accounts = {"bob-narrow": ["bob", *narrow], "carol-plain": ["carol"], "dave-plain": ["dave"], "root-plain": [root[0]],
                    "root-narrow": [root[0], *narrow], "expiring": ["bob", "--expiry", datetime.date.today() + datetime.timedelta(100)]}
        for name, (parent, *options) in accounts.items():
            mc("admin", "user", "svcacct", "add", "m", parent, "--access-key", name, "--secret-key", f"{name}-secret", *options)
        mc("admin", "user", "disable", "m", "dave")

        migrate = migrator("minio", endpoint, root)
        assert "root user" in migrator("minio", endpoint, ("root-plain", "root-plain-secret"))(ok=False)
        planned = migrate("--dry-run")
        assert subjects(planned) == ["service account expiring"] and status(new.list_buckets) == 403, planned
        assert plain not in ika("s3", "bucket", "ls").stdout
        first = migrate()
        assert first == planned, first
        until(new.list_buckets)
        assert_equal(old, new, buckets)
        assert migrate()["copied"] == 0
        assert new.head_object(Bucket=plain, Key="parts", PartNumber=2)["ContentLength"] == 3
        sums = [s3.head_object(Bucket=plain, Key="summed", ChecksumMode="ENABLED")["ChecksumSHA256"] for s3 in (old, new)]
        assert sums[0] == sums[1]
        assert json.loads(ika("s3", "quota", "get", "--bucket", plain, "-f", "json").stdout)["max_size"] == 1 << 30
        assert client(ENDPOINT).get_object(Bucket=plain, Key="dir")["Body"].read() == b"dir"
        assert "*" in new.get_bucket_cors(Bucket=plain)["CORSRules"][0]["AllowedOrigins"]
        version = [entry[1] for entry in versions(old, history) if entry[0] == "k" and entry[4]][1]
        for name in [*users, *accounts.keys() - {"expiring"}]:
            theirs, ours = (decisions(client(url, (name, f"{name}-secret")), history, version) for url in (endpoint, ENDPOINT))
            assert theirs == ours, f"{name}:\n{theirs}\n{ours}"
        assert status(client(ENDPOINT, ("expiring", "expiring-secret")).list_buckets) == 403
        assert "alice" in [user["UserName"] for user in client(ENDPOINT, root, "iam").list_users()["Users"]]
        mc("admin", "user", "rm", "m", "alice")
        assert "root user" in migrator("minio", endpoint, ("root-plain", "root-plain-secret"))("--background", "move", ok=False)
        with following(migrate, old, new, plain, root[1]):
            cut_over(migrate, old, new, buckets)
        assert json.loads(ika("job", "ls", "-f", "json").stdout) == json.loads(ika("remote", "ls", "-f", "json").stdout) == []
        until(lambda: status(client(ENDPOINT, ("alice", "alice-secret")).list_objects_v2, Bucket=plain) == 403)


@contextlib.contextmanager
def radosgw(work):
    """One monitor, one OSD in memory and the gateway. Yields its URL and a function that runs radosgw-admin."""
    fsid, monitor, port = uuid.uuid4(), f"127.0.0.1:{free_port()}", free_port()
    settings = dict(
        fsid=fsid, mon_host=f"[v2:{monitor}]", public_addr="127.0.0.1", run_dir=work, crash_dir=work, log_file="", admin_socket="",
        auth_cluster_required="none", auth_service_required="none", auth_client_required="none", mon_cluster_log_file="/dev/null",
        mon_data=f"{work}/mon", mon_data_avail_crit=0, osd_data=f"{work}/osd", osd_objectstore="memstore", osd_pool_default_size=1,
        osd_pool_default_pg_num=4, osd_crush_chooseleaf_type=0, rgw_data=work, rgw_frontends=f"beast endpoint=127.0.0.1:{port}",
        rgw_thread_pool_size=16, ms_mon_client_mode="crc", rgw_cache_enabled="false",
    )
    pathlib.Path(work, "ceph.conf").write_text("[global]\n" + "".join(f"{name} = {value}\n" for name, value in settings.items()))
    env = dict(env={"PATH": os.environ["PATH"], "CEPH_CONF": f"{work}/ceph.conf"})
    os.mkdir(f"{work}/osd")
    run("monmaptool", "--create", "--fsid", fsid, "--addv", "a", f"[v2:{monitor}]", f"{work}/monmap", **env)
    run("ceph-mon", "-i", "a", "--mkfs", "--monmap", f"{work}/monmap", **env)
    with daemon("ceph-mon", "-f", "-i", "a", **env):
        run("ceph", "osd", "new", fsid, **env)
        run("ceph-osd", "-i", "0", "--mkfs", "--osd-uuid", fsid, **env)
        with daemon("ceph-osd", "-f", "-i", "0", **env), daemon("radosgw", "-f", **env):
            until(client(f"http://127.0.0.1:{port}").list_buckets, 300)
            yield f"http://127.0.0.1:{port}", lambda *words: run("radosgw-admin", *words, **env)


def check_radosgw(_):
    with tempfile.TemporaryDirectory() as work, radosgw(work) as (endpoint, admin):
        keys = {name: (f"{name}-key", f"{name}-secret") for name in ["mover", "ada", "ben", "idle"]}
        for name, (access, secret) in keys.items():
            admin("user", "create", "--uid", name, "--display-name", name.title(), "--access-key", access, "--secret", secret)
        admin("caps", "add", "--uid", "mover", "--caps", "metadata=read;buckets=read")
        admin("subuser", "create", "--uid", "ada", "--subuser", "reader", "--access", "read", "--key-type", "s3",
              "--access-key", "reader-key", "--secret", "reader-secret")
        admin("user", "suspend", "--uid", "idle")
        admin("quota", "set", "--quota-scope", "user", "--uid", "ben", "--max-objects", "5000")
        admin("quota", "enable", "--quota-scope", "user", "--uid", "ben")
        old, new, ben = client(endpoint, keys["ada"]), client(ENDPOINT, keys["ada"]), client(endpoint, keys["ben"])
        buckets = plain, history, _ = fill(old, "rgw")
        old.put_object_acl(Bucket=plain, Key="described", ACL="public-read")
        old.put_bucket_acl(Bucket=history, GrantRead="id=ben", GrantFullControl="id=ada")
        old.put_bucket_cors(Bucket=plain, CORSConfiguration={"CORSRules": [{"AllowedOrigins": ["*"], "AllowedMethods": ["GET"]}]})
        statement = {"Effect": "Allow", "Principal": {"AWS": "arn:aws:iam:::user/ben"}, "Action": "s3:GetObject",
                     "Resource": f"arn:aws:s3:::{plain}/parts"}
        old.put_bucket_policy(Bucket=plain, Policy=json.dumps({"Version": "2012-10-17", "Statement": [statement]}))
        ben.create_bucket(Bucket="rgw-many")
        ben.put_bucket_versioning(Bucket="rgw-many", VersioningConfiguration={"Status": "Enabled"})
        # More than a page, which ends at a key that radosgw does not encode in NextKeyMarker.
        many = [(f"a +%{number // 340}", ben.put_object(Bucket="rgw-many", Key=f"a +%{number // 340}")["VersionId"])
                for number in range(1020)]

        migrate = migrator("radosgw", endpoint, keys["mover"])
        assert "metadata=read" in migrator("radosgw", endpoint, keys["ben"])(ok=False)
        planned = migrate("--dry-run")
        assert subjects(planned) == ["access key reader-key of ada"], planned
        assert migrate() == planned
        assert_equal(old, new, buckets, with_acls=True)
        ben = client(ENDPOINT, keys["ben"])
        assert [(key, id) for key, id, *_ in versions(ben, "rgw-many")] == sorted(reversed(many), key=lambda entry: entry[0])
        assert grants(old.get_bucket_acl(Bucket=history)) == grants(new.get_bucket_acl(Bucket=history))
        assert new.get_bucket_cors(Bucket=plain)["CORSRules"] == old.get_bucket_cors(Bucket=plain)["CORSRules"]
        assert [status(ben.get_object, Bucket=plain, Key=key) for key in ["parts", "dir"]] == ["allowed", 403]
        assert status(ben.list_objects_v2, Bucket=history) == "allowed"
        assert status(client(ENDPOINT).get_object, Bucket=plain, Key="described") == "allowed"
        assert status(client(ENDPOINT, keys["idle"]).list_buckets) == 403
        assert json.loads(ika("s3", "quota", "get", "--user", "ben", "-f", "json").stdout)["max_objects"] == 5000
        cut_over(migrate, old, new, buckets, with_acls=True)


def check_move(bucket):
    s3.create_bucket(Bucket=bucket)
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    for number in range(20):
        s3.put_object(Bucket=bucket, Key=f"k{number % 5}", Body=os.urandom(number * 9000), Tagging="a=b")
    s3.put_object(Bucket=bucket, Key="sse", Body=b"secret", ServerSideEncryption="AES256")
    upload(s3, bucket, "parts", [os.urandom(5 * MIB), b"end"])
    unfinished = s3.create_multipart_upload(Bucket=bucket, Key="unfinished")["UploadId"]
    s3.create_bucket(Bucket="move-load")
    before, stop, acknowledged = describe(s3, bucket, True), threading.Event(), {}

    def write():
        while not stop.wait(0.02):
            key, body = f"k{os.urandom(1)[0] % 9}", os.urandom(5000)
            assert key not in acknowledged or read("move-load", key) == acknowledged[key]
            s3.put_object(Bucket="move-load", Key=key, Body=body)
            acknowledged[key] = body

    ika("osd", "erasure-code-profile", "set", "small", "k=2", "m=1", "crush-failure-domain=osd")
    ika("osd", "pool", "create", "wide", "8", "8", "erasure", "small")
    with ThreadPoolExecutor(1) as pool:
        writer = pool.submit(write)
        try:
            assert "1 multipart uploads" in ika("s3", "storage-class", "move", "STANDARD", "wide", ok=False).stderr
        finally:
            stop.set()
        writer.result()
    s3.abort_multipart_upload(Bucket=bucket, Key="unfinished", UploadId=unfinished)
    ika("s3", "storage-class", "move", "STANDARD", "wide")
    until(lambda: ika("s3", "gc") and not ika("object", "-p", ".s3.data", "ls").stdout)
    assert describe(s3, bucket, True) == before
    assert all(read("move-load", key) == body for key, body in acknowledged.items())


main(globals())
