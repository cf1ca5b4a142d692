"""ika as a client of other S3 services. Usage: remotes.py locked|resumed|garage, in an empty directory.

The environment names the programs IKA, and MINIO with MC, or GARAGE. All servers are started here and listen on loopback.
"""

import datetime
import http.client
import http.server
import json
import os
import pathlib
import sys
import threading
import urllib.parse

from backups import CLEANUP, MIB, free_port, run, start, start_minio, until
from botocore.client import BaseClient
from replication import Site, client, complete, configure, create, error_of, put, rule, tag

OPEN = "--passphrase-file passphrase"
WITHOUT_DELETION = ["ListBucket", "GetObject", "PutObject", "GetBucketObjectLockConfiguration", "GetObjectRetention",
                    "PutObjectRetention"]


def mc(line: str) -> None:
    run(os.environ["MC"], "--config-dir", "mc", *line.split())


def set_minio_policy(name: str, actions: list[str]) -> None:
    statement = {"Effect": "Allow", "Action": [f"s3:{action}" for action in actions], "Resource": "arn:aws:s3:::*"}
    pathlib.Path("policy.json").write_text(json.dumps({"Version": "2012-10-17", "Statement": [statement]}))
    mc(f"admin policy create own {name} policy.json")


def add_minio_user(endpoint: str, name: str, actions: list[str]) -> None:
    mc(f"alias set own {endpoint} minio-user minio-secret")
    mc(f"admin user add own {name} {name}-secret")
    set_minio_policy(name, actions)
    mc(f"admin policy attach own {name} --user {name}")


def locked_days(minio: BaseClient, prefix: str) -> list[int]:
    """How long each file stays locked, from the largest file to the smallest."""
    now = datetime.datetime.now(datetime.timezone.utc)
    files = sorted(minio.list_objects_v2(Bucket="backups", Prefix=prefix)["Contents"], key=lambda file: -file["Size"])
    locks = [minio.get_object_retention(Bucket="backups", Key=file["Key"])["Retention"] for file in files]
    return [round((lock["RetainUntilDate"] - now) / datetime.timedelta(days=1)) for lock in locks]


def locked() -> None:
    def lock_for(days: int) -> None:
        retention = {"DefaultRetention": {"Mode": "COMPLIANCE", "Days": days}}
        settings = {"ObjectLockEnabled": "Enabled", "Rule": retention}
        minio.put_object_lock_configuration(Bucket="backups", ObjectLockConfiguration=settings)

    def job_has(what: str) -> dict[str, object]:
        return until(f"the job has {what}", lambda: (job := site.ask("job show nightly"))[what] and job)

    endpoint = f"http://127.0.0.1:{start_minio()}"
    location = f"s3:{endpoint}/backups"
    minio = client(endpoint, "minio-user", "minio-secret")
    minio.create_bucket(Bucket="backups", ObjectLockEnabledForBucket=True)
    lock_for(1)
    add_minio_user(endpoint, "writer", WITHOUT_DELETION)
    pathlib.Path("keys").write_text("[writer]\naws_access_key_id = writer\naws_secret_access_key = writer-secret\n")
    site = Site("a")
    site.s3.create_bucket(Bucket="photos")
    content = os.urandom(MIB)
    site.s3.put_object(Bucket="photos", Key="cat", Body=content)
    site.ika(f"remote add safe {location} {OPEN}", AWS_ACCESS_KEY_ID="", AWS_SECRET_ACCESS_KEY="",
             AWS_SHARED_CREDENTIALS_FILE="keys", AWS_PROFILE="writer")
    site.ika("backup create safe bucket:photos")
    assert locked_days(minio, "data/")[0] == 1

    # The bucket's default never applies to the files that it has, so only the backups can have extended these locks.
    lock_for(3)
    assert site.ask("backup create safe bucket:photos")[0]["bytes_read"] == 0
    assert locked_days(minio, "data/")[0] == 3
    lock_for(5)
    start(os.environ["IKA"], "job", "worker", env=site.environment)
    site.ika("backup schedule nightly safe bucket:photos")
    job_has("successes")
    assert {days for prefix in ("config", "keys/", "index/") for days in locked_days(minio, prefix)} == {5}
    assert locked_days(minio, "data/")[0] == 5
    lock_for(2)
    site.ika("backup create safe bucket:photos")
    assert locked_days(minio, "data/")[0] == 5

    # A lock that can no longer be extended fails the backup. A key that could never read it gets a warning.
    add_minio_user(endpoint, "blind", WITHOUT_DELETION[:3])
    blind = {"AWS_ACCESS_KEY_ID": "blind", "AWS_SECRET_ACCESS_KEY": "blind-secret"}
    assert "has object lock" in site.ika(f"remote add safe {location} {OPEN} --replace", code=5, **blind)
    site.ika(f"remote add blind {location} {OPEN}", **blind)
    site.ika("backup create blind cluster --background once")
    assert "do not extend" in str(until("the job has run", lambda: site.ask("job show once")["last_result"]))
    minio.put_object_lock_configuration(Bucket="backups", ObjectLockConfiguration={"ObjectLockEnabled": "Enabled"})
    assert "has lost its default retention" in site.ika("backup create safe bucket:photos", code=2)
    lock_for(2)
    set_minio_policy("writer", WITHOUT_DELETION[:3])
    assert "s3:GetBucketObjectLockConfiguration" in site.ika("backup create safe cluster", code=5)
    set_minio_policy("writer", WITHOUT_DELETION)

    # The cluster's key cannot prune, and its attempts leave no lock that would stop the next backup.
    assert "check that the key can delete" in site.ika("backup prune safe", code=5)
    site.ika("backup schedule nightly safe bucket:photos --keep 9n --replace")
    assert "prune with another" in str(job_has("failures")["last_result"])
    site.ika("job cancel nightly")
    site.ika("backup create safe bucket:photos")
    site.ika(f"backup unlock {location} {OPEN}")
    assert len(site.ask(f"backup prune {location} {OPEN} --keep 1n")["removed"]) >= 4
    site.ika(f"backup prune {location} {OPEN}")
    site.ika("backup restore safe bucket:photos --to bucket:copy")
    assert site.s3.get_object(Bucket="copy", Key="cat")["Body"].read() == content
    pack = max(minio.list_object_versions(Bucket="backups", Prefix="data/")["Versions"], key=lambda file: file["Size"])
    assert error_of(minio.delete_object, Bucket="backups", Key=pack["Key"], VersionId=pack["VersionId"])


def resumed() -> None:
    """MinIO stores a second copy of each version that it is sent again."""
    endpoint = f"http://127.0.0.1:{start_minio()}"
    minio = client(endpoint, "minio-user", "minio-secret")
    old = Site("a")
    create("photos", old.s3, minio)
    old.ika(f"remote add other s3:{endpoint} --for-replication")
    old.ika("s3 replication allow other --user ada")
    configure(old.s3, "photos", rule("photos"))
    complete(old.s3, put(old.s3, "photos", "saved"))
    old.ika(f"remote add safe repository {OPEN}")
    old.ika("backup create safe all")
    old.ika("down --data a")

    new = Site("b")
    new.ika(f"backup restore ./repository {OPEN} all")
    early = put(new.s3, "photos", "written", b"early")
    new.ika("backup resume")
    complete(new.s3, early, put(new.s3, "photos", "written", b"late"))
    new.settle("photos")
    assert minio.get_object(Bucket="photos", Key="written")["Body"].read() == b"late"
    sent = [(version["Key"], version["Size"]) for version in minio.list_object_versions(Bucket="photos")["Versions"]]
    assert sent.count(("saved", 4)) == 1 and ("written", len(b"early")) in sent, sent


def start_garage(access_key: str, secret_key: str) -> str:
    def garage(line: str) -> str:
        return run(os.environ["GARAGE"], "--config", "garage.toml", *line.split())

    def is_running() -> bool:
        try:
            return bool(garage("status"))
        except AssertionError:
            return False

    rpc_port, port = free_port(), free_port()
    pathlib.Path("garage.toml").write_text(f"""
        metadata_dir = "{os.path.abspath("garage/metadata")}"
        data_dir = "{os.path.abspath("garage/data")}"
        replication_factor = 1
        rpc_bind_addr = "127.0.0.1:{rpc_port}"
        rpc_public_addr = "127.0.0.1:{rpc_port}"
        rpc_secret = "{os.urandom(32).hex()}"
        [s3_api]
        s3_region = "garage"
        api_bind_addr = "127.0.0.1:{port}"
    """)
    start(os.environ["GARAGE"], "--config", "garage.toml", "server", env=dict(os.environ, RUST_LOG="error"))
    until("Garage runs", is_running)
    node = garage("node id --quiet").partition("@")[0]
    for line in [f"layout assign --zone here --capacity 1G {node}", "layout apply --version 1",
                 f"key import --yes {access_key} {secret_key}", f"key allow --create-bucket {access_key}"]:
        garage(line)
    return f"http://127.0.0.1:{port}"


def start_strict_proxy(endpoint: str, refused: list[str]) -> str:
    """Forwards to the endpoint, but refuses an upload with tags as Backblaze B2 does, and unequal parts as R2 does."""
    part_sizes: dict[str, list[int]] = {}

    class Handler(http.server.BaseHTTPRequestHandler):
        def forward(self) -> None:
            body = self.rfile.read(int(self.headers.get("content-length", 0)))
            upload = urllib.parse.parse_qs(urllib.parse.urlsplit(self.path).query).get("uploadId", [""])[0]
            if upload and self.command == "PUT":
                part_sizes.setdefault(upload, []).append(len(body))
            status, etag = 400, None
            if self.command == "POST" and len(set(part_sizes.get(upload, [])[:-1])) > 1:
                refused.append("parts")
                reply = b"<Error><Code>InvalidPart</Code><Message>The parts differ in length.</Message></Error>"
            elif "x-amz-tagging" in self.headers:
                refused.append("tags")
                reply = b"<Error><Code>InvalidArgument</Code><Message>Unsupported header 'x-amz-tagging'</Message></Error>"
            else:
                connection = http.client.HTTPConnection(endpoint.removeprefix("http://"), timeout=240)
                connection.request(self.command, self.path, body, dict(self.headers))
                response = connection.getresponse()
                status, etag, reply = response.status, response.getheader("etag"), response.read()
            self.send_response_only(status)
            if etag:
                self.send_header("etag", etag)
            self.send_header("content-length", str(len(reply)))
            self.end_headers()
            self.wfile.write(reply)

        do_GET = do_PUT = do_POST = do_DELETE = forward

    server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return f"http://127.0.0.1:{server.server_port}"


def garage() -> None:
    """ika is never told Garage's region."""
    key = {"AWS_ACCESS_KEY_ID": "GK" + os.urandom(12).hex(), "AWS_SECRET_ACCESS_KEY": os.urandom(32).hex()}
    endpoint = start_garage(*key.values())
    theirs = client(endpoint, *key.values(), region="garage")
    site = Site("a")

    objects = {"a b+c/é": b"odd", "large": os.urandom(9 * MIB)}
    theirs.create_bucket(Bucket="photos")
    for name, content in objects.items():
        pathlib.Path("upload").write_bytes(content)
        theirs.upload_file("upload", "photos", name, ExtraArgs={"Metadata": {"by": "ada"}})
    customer = {"SSECustomerAlgorithm": "AES256", "SSECustomerKey": "k" * 32}
    theirs.put_object(Bucket="photos", Key="sealed", Body=b"secret", **customer)
    pathlib.Path("secret").write_text(key["AWS_SECRET_ACCESS_KEY"])
    migrate = f"s3 migrate s3 {endpoint} --access-key {key['AWS_ACCESS_KEY_ID']} --secret-key-file secret --user ada"
    report = site.ask(f"{migrate} --cut-over --accept-omissions")
    assert (report["copied"], report["omitted"], report["failed"]) == (2, 1, 0), report
    assert "SSE-C" in report["findings"][0]["reason"], report

    site.ika(f"remote add safe s3:{endpoint}/backups/site {OPEN}", **key)
    for _ in range(2):
        site.ika("backup create safe bucket:photos")
        site.ika("backup prune safe --keep 1n")
    site.ika("backup verify safe")
    site.ika("backup restore safe bucket:photos --to bucket:restored")
    for name, content in objects.items():
        found = site.s3.get_object(Bucket="restored", Key=name)
        assert (found["Body"].read(), found["Metadata"]) == (content, {"by": "ada"})

    create("copy", site.s3)
    theirs.create_bucket(Bucket="copy")
    refused: list[str] = []
    site.ika(f"remote add other s3:{start_strict_proxy(endpoint, refused)}/copy --for-replication", **key)
    site.ika("s3 replication allow other --user ada")
    configure(site.s3, "copy", rule("copy"), role="other")
    version = put(site.s3, "copy", "tagged", b"data", Tagging="a=1")
    complete(site.s3, version)
    tag(site.s3, version, "red")
    complete(site.s3, version)
    assert theirs.get_object(Bucket="copy", Key="tagged")["Body"].read() == b"data"
    assert "tags" in refused, "the first upload had no tags"

    for key_name, sizes in [("unequal", [5 * MIB, 6 * MIB, 1]), ("equal", [5 * MIB, 5 * MIB, 1])]:
        name, chunks = {"Bucket": "copy", "Key": key_name}, [os.urandom(size) for size in sizes]
        upload = {**name, "UploadId": site.s3.create_multipart_upload(**name)["UploadId"]}
        parts = [{"PartNumber": number, "ETag": site.s3.upload_part(**upload, PartNumber=number, Body=chunk)["ETag"]}
                 for number, chunk in enumerate(chunks, 1)]
        stored = site.s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": parts})
        complete(site.s3, {**name, "VersionId": stored["VersionId"]})
        replica = theirs.get_object(**name)
        assert replica["Body"].read() == b"".join(chunks)
        assert (replica["ETag"] == stored["ETag"]) == (key_name == "equal"), key_name
    assert refused.count("parts") == 1, refused


if __name__ == "__main__":
    pathlib.Path("passphrase").write_text("correct horse\n")
    with CLEANUP:
        {"locked": locked, "resumed": resumed, "garage": garage}[sys.argv[1]]()
