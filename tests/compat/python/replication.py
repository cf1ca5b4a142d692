"""Bucket replication on real processes. Usage: replication.py two_clusters|outage|to_minio, in an empty directory.

The environment names the programs IKA and MINIO. All servers are started here and listen on loopback.
"""

import datetime
import hashlib
import json
import os
import pathlib
import shlex
import signal
import sys
from concurrent.futures import ThreadPoolExecutor

import boto3
import botocore.auth
import botocore.awsrequest
import botocore.config
import botocore.credentials
import botocore.httpsession
from backups import CLEANUP, IKA, MIB, run, start_minio, until

SOON, LATER = (datetime.datetime(year, 1, 1, tzinfo=datetime.timezone.utc) for year in (2100, 2101))
CUSTOMER = dict(SSECustomerAlgorithm="AES256", SSECustomerKey="k" * 32)
ODD_KEYS = ["a b+c%20&<>", "ü/日本", "folder/"]
ON, OFF = {"Status": "Enabled"}, {"Status": "Disabled"}


def client(endpoint, access, secret, region="us-east-1"):
    config = botocore.config.Config(s3={"addressing_style": "path"}, read_timeout=240, proxies={})
    return boto3.client("s3", endpoint_url=endpoint, region_name=region, config=config, aws_access_key_id=access,
                        aws_secret_access_key=secret)


class Site:
    def __init__(self, name):
        self.name, self.environment = name, dict(os.environ, IKA_CONFIG=os.path.abspath(f"{name}/ika.toml"))
        CLEANUP.callback(self.ika, f"down --data {name}")
        self.start()
        self.endpoint = self.ask("s3 env")["AWS_ENDPOINT_URL"]
        self.s3 = self.user("ada")

    def start(self):
        self.ika(f"up --data {self.name} --mons 1 --osds 1 --osd-size 1G --mds 0 --detach")

    def kill_gateway(self):
        os.kill(int(pathlib.Path(f"{self.name}/run/s3.a").read_text().split()[0]), signal.SIGKILL)

    def ika(self, line, code=0, **variables):
        return run(IKA, *shlex.split(line), code=code, env=self.environment | variables)

    def ask(self, line):
        return json.loads(self.ika(f"{line} --format json"))

    def key(self, user):
        exports = self.ask(f"s3 env --user {user}")
        return {name: exports[name] for name in ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY")}

    def user(self, name):
        return client(self.endpoint, *self.key(name).values())

    def status(self, bucket):
        return [rule for rule in self.ask("s3 replication status") if rule["bucket"] == bucket]

    def settle(self, bucket):
        until(f"{bucket} has left {self.name}", lambda: not any(rule["pending"] or rule["scanning"] for rule in self.status(bucket)))

    def warning(self):
        return self.ask("health detail")["checks"].get("S3_REPLICATION_BEHIND")


def error_of(call, **arguments):
    try:
        call(**arguments)
    except botocore.exceptions.ClientError as error:
        return error.response["Error"]["Code"]


def rule(bucket, destination=None, **changes):
    return {"Status": "Enabled", "Filter": {}, "DeleteMarkerReplication": ON, "ExistingObjectReplication": ON,
            "SourceSelectionCriteria": {"ReplicaModifications": ON},
            "Destination": {"Bucket": f"arn:aws:s3:::{bucket}", **(destination or {})}} | changes


def configure(s3, bucket, *rules, role="arn:aws:iam:::role/other"):
    s3.put_bucket_replication(Bucket=bucket, ReplicationConfiguration={"Role": role, "Rules": list(rules)})


def create(bucket, *clients, **options):
    for s3 in clients:
        s3.create_bucket(Bucket=bucket, **options)
        s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration=ON)


def upload(s3, bucket, key, **options):
    name, secret = dict(Bucket=bucket, Key=key), CUSTOMER if "SSECustomerKey" in options else {}
    name["UploadId"] = s3.create_multipart_upload(**name, **options)["UploadId"]
    parts = [dict(PartNumber=number, ETag=s3.upload_part(**name, **secret, PartNumber=number, Body=os.urandom(size))["ETag"])
             for number, size in [(1, 5 * MIB), (3, 70_000)]]
    s3.complete_multipart_upload(**name, **secret, MultipartUpload={"Parts": parts})


def tag(s3, name, value):
    s3.put_object_tagging(**name, Tagging={"TagSet": [{"Key": "colour", "Value": value}]})


def versions(s3, bucket):
    """The versions by key and newest first, and then the delete markers in the same order."""
    pages = list(s3.get_paginator("list_object_versions").paginate(Bucket=bucket))
    return [entry for kind in ("Versions", "DeleteMarkers") for page in pages for entry in page.get(kind, [])]


def describe(s3, bucket, listed=("VersionId", "LastModified")):
    def one(entry):
        shown = [entry.get(field) for field in ("Key", "IsLatest", "ETag", "Size", *listed)]
        if "ETag" not in entry:
            return shown
        name = dict(Bucket=bucket, Key=entry["Key"], VersionId=entry["VersionId"])
        reply = s3.get_object(**name, **(CUSTOMER if entry["Key"].startswith("customer") else {}))
        fields = ["ContentType", "CacheControl", "ContentDisposition", "ObjectLockMode", "ObjectLockRetainUntilDate",
                  "ObjectLockLegalHoldStatus", "ServerSideEncryption", "SSEKMSKeyId"]
        metadata = {name.lower(): value for name, value in reply["Metadata"].items()}
        return [*shown, hashlib.sha256(reply["Body"].read()).hexdigest(), [reply.get(field) for field in fields], metadata,
                s3.get_object_tagging(**name)["TagSet"]]
    return [one(entry) for entry in versions(s3, bucket)]


def assert_equal(one, other, bucket, **options):
    ours, theirs = describe(one, bucket, **options), describe(other, bucket, **options)
    for own, copy in zip(ours, theirs):
        assert own == copy, f"\n{own}\n{copy}"
    assert len(ours) == len(theirs) > 0, (ours, theirs)


def status(s3, name):
    return s3.head_object(**name).get("ReplicationStatus")


def put(s3, bucket, key, body=b"data", **options):
    return dict(Bucket=bucket, Key=key, VersionId=s3.put_object(Bucket=bucket, Key=key, Body=body, **options)["VersionId"])


def complete(s3, *names):
    until("the versions are replicated", lambda: all(status(s3, name) in ("COMPLETED", "REPLICA") for name in names))


def fill(s3, bucket):
    for key in ODD_KEYS:
        put(s3, bucket, key, b"" if key.endswith("/") else key.encode(), ContentType="text/plain")
    put(s3, bucket, "described", os.urandom(2 * MIB), ContentType="a/b", CacheControl="no-cache", ContentDisposition="inline",
        Metadata={"shade": "light  blue"}, Tagging="a=1%202")
    upload(s3, bucket, "parts", ContentType="a/b")
    for number in range(3):
        put(s3, bucket, "history", str(number).encode(), ContentType="a/b")
        s3.delete_object(Bucket=bucket, Key="history")


def permissions(a, b):
    """The remote `other` of each site has the key of a user that may only replicate, and only where a policy says so."""
    create("guarded", a.s3, b.s3)
    for code, rules in [("MalformedXML", [rule("guarded", Status="On")]), ("MalformedXML", [rule("guarded", Prefix="a")]),
                        ("InvalidArgument", [rule("no bucket")]), ("InvalidArgument", [rule("guarded", ID="a")] * 2),
                        ("InvalidArgument", [rule("guarded", {"Metrics": ON | {"EventThreshold": {"Minutes": 0}}})])]:
        assert error_of(lambda rules=rules: configure(a.s3, "guarded", *rules)) == code, rules
    assert error_of(a.s3.get_bucket_replication, Bucket="guarded") == "ReplicationConfigurationNotFoundError"
    for site, peer in (a, b), (b, a):
        site.ika(f"remote add other s3:{peer.endpoint} --for-replication", **peer.key("replicator"))
    assert error_of(lambda: configure(a.s3, "guarded", rule("guarded"))) == "AccessDenied"
    for site in a, b:
        site.ika("s3 replication allow other --user ada")
    assert a.ask("s3 replication remotes") == [{"name": "other", "location": f"s3:{b.endpoint}", "users": ["ada"]}]
    assert "replicate" in a.ika("remote rm other", code=4)
    create("foreign", eve := a.user("eve"))
    assert error_of(lambda: configure(eve, "foreign", rule("guarded"))) == "AccessDenied"

    grant(b, "guarded", "PutObject", "DeleteObject", "PutObjectTagging")
    configure(a.s3, "guarded", rule("guarded"))
    assert error_of(a.s3.put_bucket_versioning, Bucket="guarded", VersioningConfiguration={"Status": "Suspended"}) == "InvalidBucketState"
    name = put(a.s3, "guarded", "k")
    assert "AccessDenied" in str(until("health warns", a.warning))
    assert (status(a.s3, name), versions(b.s3, "guarded")) == ("PENDING", [])
    grant(b, "guarded", "ReplicateObject")
    complete(a.s3, name)
    a.s3.delete_object(Bucket="guarded", Key="k")
    until("the marker is refused", lambda: "ReplicateDelete" in (a.status("guarded")[0]["last_error"] or ""))
    a.s3.delete_bucket_replication(Bucket="guarded")
    create("removed", a.s3)
    configure(a.s3, "removed", rule("guarded"))
    a.s3.delete_bucket(Bucket="removed")
    assert a.ask("s3 replication status") == []
    until("their records are gone", lambda: "replication." not in a.ika("object ls --pool .s3.meta"))


def bad_calls(site):
    def code(method, query, body, headers=None):
        request = botocore.awsrequest.AWSRequest(method, f"{site.endpoint}/guarded/bad{query}", headers, body)
        botocore.auth.S3SigV4Auth(key, "s3", "us-east-1").add_auth(request)
        return botocore.httpsession.URLLib3Session().send(request.prepare()).text.partition("<Code>")[2].partition("<")[0]

    def call(message, data=b"", digest=None):
        body = len(message).to_bytes(4, "big") + message + data + (digest or hashlib.md5(data).digest())
        return code("POST", f"?ika-replica={hashlib.sha256(message).hexdigest()}", body)

    def store(position):
        """The step `Store` for the version `i`, which has one byte."""
        return bytes.fromhex(f"01 0169 {position} 02 00 01 0165 04 0000 00 {'00' * 11} 00 00 00 00 0100")

    key = botocore.credentials.Credentials(*site.key("ada").values())
    assert code("PUT", "", b"x", {"x-ika-replica": "1"}) == "InvalidArgument"
    assert code("POST", "?ika-replica=0", b"\0\0\0\1x") == "BadDigest"
    assert [call(b"\1"), call(store("ff" * 9 + "01"), b"x")] == ["InvalidArgument"] * 2
    assert [call(store("01"), b"x", bytes(16)), call(store("01"), b"xy")] == ["BadDigest", "IncompleteBody"]
    assert error_of(site.s3.head_object, Bucket="guarded", Key="bad") == "404"
    assert call(store("01"), b"x") == ""
    assert site.s3.get_object(Bucket="guarded", Key="bad", VersionId="i")["Body"].read() == b"x"


def grant(site, bucket, *actions):
    actions = ["GetBucketVersioning", *(actions or ["ReplicateObject", "ReplicateDelete", "ReplicateTags"])]
    statement = {"Effect": "Allow", "Principal": {"AWS": "arn:aws:iam::replicator:root"}, "Action": [f"s3:{name}" for name in actions],
                 "Resource": [f"arn:aws:s3:::{bucket}", f"arn:aws:s3:::{bucket}/*"]}
    site.s3.put_bucket_policy(Bucket=bucket, Policy=json.dumps({"Version": "2012-10-17", "Statement": [statement]}))


def filters(a, b):
    create("some", a.s3, b.s3)
    grant(b, "some")
    existing = put(a.s3, "some", "logs/existing")
    quiet = dict(DeleteMarkerReplication=OFF, ExistingObjectReplication=OFF)
    rules = [rule("some", ID="logs", Priority=1, Filter={"Prefix": "logs/"}, ExistingObjectReplication=OFF),
             rule("some", {"StorageClass": "STANDARD_IA"}, ID="kept", Priority=2, Filter={"Prefix": "logs/kept"}, **quiet),
             rule("some", ID="red", Priority=3, Filter={"And": {"Prefix": "t", "Tags": [{"Key": "colour", "Value": "red"}]}}, **quiet),
             rule("some", ID="off", Status="Disabled")]
    assert error_of(lambda: configure(a.s3, "some", rules[0], rules[1] | {"Priority": 1})) == "InvalidRequest"
    assert error_of(lambda: configure(a.s3, "some", rules[2] | {"DeleteMarkerReplication": ON})) == "InvalidRequest"
    configure(a.s3, "some", *rules)
    assert a.s3.get_bucket_replication(Bucket="some")["ReplicationConfiguration"]["Rules"] == rules
    skipped = [existing, put(a.s3, "some", "other"), put(a.s3, "some", "t-blue", Tagging="colour=blue")]
    sent = [put(a.s3, "some", key, Tagging="colour=red") for key in ("logs/1", "logs/kept", "t-red")]
    for name in sent:
        a.s3.delete_object(Bucket="some", Key=name["Key"])
    complete(a.s3, *sent)
    until("the marker arrives", lambda: len(versions(b.s3, "some")) > 3)
    a.settle("some")
    assert [status(a.s3, name) for name in skipped] == [None] * 3
    found = [(entry["Key"], entry.get("StorageClass")) for entry in versions(b.s3, "some")]
    assert found == [("logs/1", "STANDARD"), ("logs/kept", "STANDARD_IA"), ("t-red", "STANDARD"), ("logs/1", None)], found


def converge(a, b):
    def ids(site):
        return [entry["VersionId"] for entry in versions(site.s3, "both")]

    until("the listings agree", lambda: ids(a) == ids(b))
    for site in a, b:
        site.settle("both")
    assert_equal(a.s3, b.s3, "both")


def both_ways(a, b):
    for site in a, b:
        site.ika("s3 kms create vault")
        site.s3.create_bucket(Bucket="both")
        site.s3.put_object(Bucket="both", Key="null", Body=site.name)
        site.s3.put_bucket_versioning(Bucket="both", VersioningConfiguration=ON)
        site.s3.put_object_lock_configuration(Bucket="both", ObjectLockConfiguration={"ObjectLockEnabled": "Enabled"})
        put(site.s3, "both", "existing", site.name.encode())
        grant(site, "both")
    for site in a, b:
        configure(site.s3, "both", rule("both"))
    fill(a.s3, "both")
    for key, options in ("customer", CUSTOMER), ("server", {"ServerSideEncryption": "AES256"}), (
            "named", {"ServerSideEncryption": "aws:kms", "SSEKMSKeyId": "vault"}):
        put(b.s3, "both", key, os.urandom(100_000), **options)
        upload(b.s3, "both", f"{key}-parts", **options)
    locked = put(a.s3, "both", "locked", ObjectLockMode="GOVERNANCE", ObjectLockRetainUntilDate=SOON)
    with ThreadPoolExecutor(4) as pool:
        list(pool.map(lambda number: put((a, b)[number % 2].s3, "both", "contended", str(number).encode()), range(40)))
    converge(a, b)
    assert (status(a.s3, locked), status(b.s3, locked)) == ("COMPLETED", "REPLICA")
    assert a.s3.get_object(Bucket="both", Key="null")["Body"].read() == b"b"
    assert len([entry for entry in versions(b.s3, "both") if entry["Key"] == "contended"]) == 40
    assert b.s3.head_object(Bucket="both", Key="parts", PartNumber=2)["ContentLength"] == 70_000

    tag(a.s3, locked, "red")
    tag(b.s3, locked, "blue")
    b.s3.put_object_legal_hold(**locked, LegalHold={"Status": "ON"})
    b.s3.put_object_retention(**locked, Retention={"Mode": "GOVERNANCE", "RetainUntilDate": LATER})
    complete(a.s3, locked)
    complete(b.s3, locked)
    converge(a, b)
    assert a.s3.get_object_tagging(**locked)["TagSet"][0]["Value"] == "blue"
    a.s3.put_object_retention(**locked, Retention={"Mode": "GOVERNANCE", "RetainUntilDate": SOON}, BypassGovernanceRetention=True)
    complete(a.s3, locked)
    assert b.s3.get_object_retention(**locked)["Retention"]["RetainUntilDate"] == LATER
    a.s3.put_object_retention(**locked, Retention={"Mode": "GOVERNANCE", "RetainUntilDate": LATER})
    complete(a.s3, locked)

    # A deletion by id stays at its site, and not even a resync undoes it. The resync fills a new, empty bucket.
    last = [put(a.s3, "both", f"last/{number}") for number in range(2)]
    complete(a.s3, *last)
    b.s3.delete_object(**last[0])
    a.s3.delete_object(**last[1])
    create("again", b.s3, ObjectLockEnabledForBucket=True)
    grant(b, "again")
    configure(a.s3, "both", rule("both"), rule("again", ID="new", ExistingObjectReplication=OFF))
    for site in a, b:
        site.ika("s3 replication resync both")
    for site in a, b:
        site.settle("both")
    assert [[error_of(site.s3.head_object, **name) for site in (a, b)] for name in last] == [[None, "404"], ["404", None]]
    assert describe(b.s3, "again") == describe(a.s3, "both")
    assert not any(site.s3.list_multipart_uploads(Bucket="both").get("Uploads") for site in (a, b))


def two_clusters():
    a, b = Site("a"), Site("b")
    permissions(a, b)
    bad_calls(b)
    filters(a, b)
    both_ways(a, b)
    until("health recovers", lambda: not a.warning() and not b.warning())
    a.ika("s3 replication revoke other --user ada")
    put(a.s3, "some", "logs/late")
    until("the revocation stops the rule", lambda: "may not replicate" in (a.status("some")[0]["last_error"] or ""))


def outage():
    """The destination is down while lifecycle rules are due at the source. Then the source's gateway is killed."""
    a, b = Site("a"), Site("b")
    create("plain", a.s3)
    for site, peer in (a, b), (b, a):
        site.ika(f"remote add other s3:{peer.endpoint} --for-replication", **peer.key("ada"))
        site.ika("s3 replication allow other --user ada")
        create("both", site.s3)
        configure(site.s3, "both", rule("both"))
    b.kill_gateway()
    a.ika("s3 option set lifecycle_day 1s --yes-i-really-mean-it")
    waiting = [put(a.s3, "both", f"down/{number % 10}", os.urandom(1000)) for number in range(30)]
    upload(a.s3, "both", "down-parts")
    lifecycle = {"ID": "x", "Status": "Enabled", "Filter": {"Prefix": "down/"}, "NoncurrentVersionExpiration": {"NoncurrentDays": 1}}
    a.s3.put_bucket_lifecycle_configuration(Bucket="both", LifecycleConfiguration={"Rules": [lifecycle]})
    witness = [put(a.s3, "plain", "down/witness") for _ in range(2)]
    a.s3.put_bucket_lifecycle_configuration(Bucket="plain", LifecycleConfiguration={"Rules": [lifecycle]})
    until("a version without replication expires", lambda: error_of(a.s3.head_object, **witness[0]))
    until("the lag shows", lambda: (rule := a.status("both")[0])["pending"] == 31 and rule["last_error"] and rule["lag_seconds"] > 3)
    until("the metrics show it", lambda: '"ika_s3_replication_pending": 31' in json.dumps(a.ask("daemon s3.a perf dump")))
    assert {status(a.s3, name) for name in waiting} == {"PENDING"}
    a.s3.delete_bucket_lifecycle(Bucket="both")
    b.start()
    until("some have arrived", lambda: error_of(b.s3.head_object, **waiting[0]) is None)
    last = [put(a.s3, "both", f"last/{number}") for number in range(5)]
    a.kill_gateway()
    put(b.s3, "both", "down/0", b"written at the other site")
    a.start()
    complete(a.s3, *waiting, *last)
    converge(a, b)


def to_minio():
    a, endpoint = Site("a"), f"http://127.0.0.1:{start_minio()}"
    minio = client(endpoint, "minio-user", "minio-secret")
    create("copy", a.s3, minio, ObjectLockEnabledForBucket=True)
    a.ika(f"remote add other s3:{endpoint}/copy --for-replication")
    a.ika("s3 replication allow other --user ada")
    assert error_of(lambda: configure(a.s3, "copy", rule("another-bucket"))) == "AccessDenied"
    for number in range(5):
        put(a.s3, "copy", "ordered", b"existing %d" % number, ContentType="a/b")
    configure(a.s3, "copy", rule("copy"), role="other")
    for number in range(15):
        put(a.s3, "copy", "ordered", b"new %d" % number, ContentType="a/b")
    fill(a.s3, "copy")
    locked = put(a.s3, "copy", "locked", ContentType="a/b", ObjectLockMode="GOVERNANCE", ObjectLockRetainUntilDate=SOON)
    complete(a.s3, locked)
    tag(a.s3, locked, "red")
    a.s3.put_object_legal_hold(**locked, LegalHold={"Status": "ON"})
    a.s3.put_object_retention(**locked, Retention={"Mode": "GOVERNANCE", "RetainUntilDate": LATER})
    complete(a.s3, locked)
    a.settle("copy")
    assert_equal(a.s3, minio, "copy", listed=())
    a.s3.put_object_retention(**locked, Retention={"Mode": "GOVERNANCE", "RetainUntilDate": SOON}, BypassGovernanceRetention=True)
    complete(a.s3, locked)
    assert minio.get_object_retention(Bucket="copy", Key="locked")["Retention"]["RetainUntilDate"] == LATER

    # A version that only a later rule selects must not become the current one.
    configure(a.s3, "copy", rule("copy", Filter={"Tag": {"Key": "a", "Value": "1"}}, DeleteMarkerReplication=OFF))
    old, new = put(a.s3, "copy", "late", b"old"), put(a.s3, "copy", "late", b"new", Tagging="a=1")
    complete(a.s3, new)
    configure(a.s3, "copy", rule("copy"))
    complete(a.s3, old, new)
    assert minio.get_object(Bucket="copy", Key="late")["Body"].read() == b"new"

    secret = put(a.s3, "copy", "customer", **CUSTOMER) | CUSTOMER
    until("an SSE-C object fails", lambda: status(a.s3, secret) == "FAILED")
    assert "cannot be replicated" in str(until("health warns", a.warning))
    odd = put(a.s3, "copy", "a//b")
    until("a key that MinIO refuses fails", lambda: status(a.s3, odd) == "FAILED")
    # This MinIO has no KMS.
    for number in range(300):
        put(a.s3, "copy", f"refused/{number}", ServerSideEncryption="AES256")
    complete(a.s3, put(a.s3, "copy", "unhindered"))

    create("flat", a.s3)
    minio.create_bucket(Bucket="flat")
    minio.put_object(Bucket="flat", Key="theirs", Body=b"theirs")
    put(a.s3, "flat", "theirs", b"ours")
    a.ika(f"remote add flat s3:{endpoint}/flat --for-replication")
    a.ika("s3 replication allow flat --user ada")
    configure(a.s3, "flat", rule("flat"), role="flat")
    until("the rule fails", lambda: "does not have versioning enabled" in str(a.ika("s3 replication status")))
    assert minio.get_object(Bucket="flat", Key="theirs")["Body"].read() == b"theirs"


if __name__ == "__main__":
    with CLEANUP:
        {"two_clusters": two_clusters, "outage": outage, "to_minio": to_minio}[sys.argv[1]]()
