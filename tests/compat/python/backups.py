"""Backups and jobs on real processes. Usage: backups.py drill|server|jobs|failures|versions|repair|interrupted|many,
in an empty directory.

The environment names the programs IKA, MINIO, RESTIC and NEW_RESTIC, which has `repair snapshots`. All servers are
started here and listen on loopback.
"""

import contextlib
import datetime
import errno
import hashlib
import http.client
import http.server
import itertools
import json
import os
import pathlib
import random
import shlex
import shutil
import signal
import socket
import stat
import subprocess
import sys
import threading
import time

for inherited in [name for name in os.environ if name.startswith("AWS_") or name.lower().endswith("_proxy")]:
    del os.environ[inherited]
os.environ.update(AWS_EC2_METADATA_DISABLED="true", HOME=os.getcwd(), RESTIC_PASSWORD_FILE="passphrase",
                  AWS_ACCESS_KEY_ID="minio-user", AWS_SECRET_ACCESS_KEY="minio-secret")

import boto3  # noqa: E402
import botocore.config  # noqa: E402

MIB = 1 << 20
IKA = os.environ["IKA"]
RANDOM = random.Random(1)
CLEANUP = contextlib.ExitStack()


def run(*words, code=0, timeout=600, **options):
    done = subprocess.run(words, capture_output=True, text=True, errors="replace", timeout=timeout, **options)
    assert done.returncode == code, f"{words}: {done.returncode} instead of {code}: {done.stdout} {done.stderr}"
    return done.stderr if code else done.stdout


def ika(line):
    return run(IKA, *shlex.split(line))


def ask(line):
    return json.loads(ika(f"{line} --format json"))


def refused(line, code, cause):
    message = run(IKA, *shlex.split(line), code=code)
    assert cause in message, message


def start(*words, **options):
    process = subprocess.Popen(words, stdout=subprocess.DEVNULL, **options)
    CLEANUP.callback(kill, process)
    return process


def kill(process):
    process.kill()
    process.wait()


def until(what, probe):
    deadline = time.monotonic() + 240
    while not (found := probe()):
        assert time.monotonic() < deadline, f"timed out waiting until {what}"
        time.sleep(0.1)
    return found


def free_port():
    with socket.create_server(("127.0.0.1", 0)) as probe:
        return probe.getsockname()[1]


def get(port, path):
    try:
        connection = http.client.HTTPConnection("127.0.0.1", port, timeout=60)
        connection.request("GET", path)
        reply = connection.getresponse()
        return reply.status == 200 and (reply.read().decode() or True)
    except OSError:
        return False


def start_minio():
    port = free_port()
    environment = dict(os.environ, MINIO_ROOT_USER="minio-user", MINIO_ROOT_PASSWORD="minio-secret", MINIO_UPDATE="off",
                       MINIO_BROWSER="off", MINIO_CALLHOME_ENABLE="off", MINIO_CI_CD="1")
    start(os.environ["MINIO"], "server", "--quiet", "--address", f"127.0.0.1:{port}", "minio", env=environment)
    until("MinIO serves", lambda: get(port, "/minio/health/cluster"))
    return port


@contextlib.contextmanager
def cluster(name, osd_size="2G"):
    """A cluster with the pool `demo` and the file system `home`. It is destroyed afterwards."""
    os.environ["IKA_CONFIG"] = os.path.abspath(f"{name}/ika.toml")
    try:
        ika(f"up --data {name} --mons 1 --osds 1 --osd-size {osd_size} --detach")
        ika("config set global osd_pool_default_pg_num 4")
        ika("fs volume create home")
        yield
    finally:
        ika(f"down --data {name}")
    shutil.rmtree(name)


@contextlib.contextmanager
def mounted(options="", source="home"):
    os.makedirs("mount", exist_ok=True)
    process = start(IKA, "mount", "--foreground", *options.split(), source, "mount", start_new_session=True)
    until("the mount exists", lambda: os.path.ismount("mount"))
    try:
        yield pathlib.Path("mount")
    finally:
        run("umount", "--lazy", "mount")
        # The mount namespace of another test may keep the mount alive, and with it the process and its standby.
        process.terminate()
        with contextlib.suppress(subprocess.TimeoutExpired):
            process.wait(60)
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)


def s3_client(key, service="s3"):
    config = botocore.config.Config(s3={"addressing_style": "path"}, read_timeout=240, proxies={})
    return boto3.client(service, endpoint_url=ask("s3 env --user other")["AWS_ENDPOINT_URL"], region_name="us-east-1", config=config,
                        aws_access_key_id=key["AWS_ACCESS_KEY_ID"], aws_secret_access_key=key["AWS_SECRET_ACCESS_KEY"])


def write_at(path, offset, data):
    descriptor = os.open(path, os.O_WRONLY | os.O_CREAT)
    os.pwrite(descriptor, data, offset)
    os.close(descriptor)


def digest(path):
    return hashlib.sha256(pathlib.Path(os.fsdecode(path)).read_bytes()).hexdigest()


def import_image(name, megabytes):
    pathlib.Path("image").write_bytes(RANDOM.randbytes(megabytes * MIB))
    ika(f"image import image demo/{name}")
    return digest("image")


def image_digest(spec):
    pathlib.Path("image").unlink(missing_ok=True)
    ika(f"image export {spec} image")
    return digest("image")


def make_files(root):
    for number in range(200):
        (root / f"many/{number % 7}").mkdir(parents=True, exist_ok=True)
        (root / f"many/{number % 7}/{number}").write_bytes(RANDOM.randbytes(40_000))
    for name in [b"empty", b'quote " and \\', b"line\nbreak", b"not utf-8 \xff", "é😀".encode()]:
        (root / os.fsdecode(name)).write_bytes(name * (name != b"empty"))
    write_at(root / "sparse", 40 * MIB, b"island")
    os.truncate(root / "sparse", 50 * MIB + 1)
    (root / "program").write_bytes(b"#!/bin/sh\n")
    os.chown(root / "program", 1234, 5678)
    os.chmod(root / "program", 0o6751)
    os.setxattr(root / "program", "user.binary", b"\0\xff")
    os.setxattr(root / "program", "user.empty", b"")
    os.utime(root / "program", ns=(1, 1_234_567_890_123_456_789))
    os.link(root / "program", root / "many/link")
    os.symlink("../nowhere", root / "symlink")
    os.chown(root / "symlink", 7, 8, follow_symlinks=False)
    os.mkfifo(root / "fifo", 0o640)
    os.mknod(root / "device", stat.S_IFCHR | 0o600, os.makedev(240, 3))
    (root / "shared").mkdir()
    (root / "shared/older than the ACL").write_bytes(b"x")
    acl = bytes.fromhex("02000000" "01000700ffffffff" "02000500d2040000" "04000500ffffffff" "10000500ffffffff" "20000000ffffffff")
    for name in ["system.posix_acl_access", "system.posix_acl_default"]:
        os.setxattr(root / "shared", name, acl)
    os.chmod(root / "shared", 0o3750)
    os.chown(root, 11, 12)


def describe_files(root):
    found, first_names = {}, {}
    for path in sorted([root, *root.rglob("*")]):
        name, info = str(path.relative_to(root)), path.lstat()
        xattrs = {key: os.getxattr(path, key, follow_symlinks=False) for key in os.listxattr(path, follow_symlinks=False)}
        content = digest(path) if stat.S_ISREG(info.st_mode) else os.readlink(path) if path.is_symlink() else info.st_rdev
        found[name] = (oct(info.st_mode), info.st_uid, info.st_gid, info.st_mtime_ns, xattrs, content,
                       first_names.setdefault(info.st_ino, name))
    return found


def assert_same(found, expected):
    differences = {name: (found.get(name), expected.get(name)) for name in {*found, *expected} if found.get(name) != expected.get(name)}
    assert not differences, differences


def make_objects(s3):
    s3.create_bucket(Bucket="photos", ObjectLockEnabledForBucket=True, ObjectOwnership="ObjectWriter")
    for key in ["a", "a/b", "a/", "a//b", "../up", "100%", "é +&"]:
        s3.put_object(Bucket="photos", Key=key, Body=key.encode() * (key != "a/"))
    until_2040 = datetime.datetime(2040, 1, 1, tzinfo=datetime.timezone.utc)
    s3.put_object(Bucket="photos", Key="rich", Body=b"text", ContentType="text/x-test", CacheControl="no-cache",
                  Metadata={"colour": "blue"}, Tagging="a=b&c=d%20e", ServerSideEncryption="AES256", GrantRead="id=other",
                  ObjectLockMode="GOVERNANCE", ObjectLockRetainUntilDate=until_2040, ObjectLockLegalHoldStatus="ON")
    s3.put_object(Bucket="photos", Key="sealed", Body=b"secret", ServerSideEncryption="aws:kms", SSEKMSKeyId="finance")
    pathlib.Path("upload").write_bytes(RANDOM.randbytes(9 * MIB))
    s3.upload_file("upload", "photos", "parts")
    s3.put_bucket_tagging(Bucket="photos", Tagging={"TagSet": [{"Key": "team", "Value": "x"}]})
    s3.put_bucket_cors(Bucket="photos", CORSConfiguration={"CORSRules": [{"AllowedMethods": ["GET"], "AllowedOrigins": ["*"]}]})
    rule = {"ID": "old", "Status": "Enabled", "Filter": {"Prefix": "tmp/"}, "Expiration": {"Days": 9}}
    s3.put_bucket_lifecycle_configuration(Bucket="photos", LifecycleConfiguration={"Rules": [rule]})
    deny = {"Effect": "Deny", "Principal": "*", "Action": "s3:DeleteBucket", "Resource": "arn:aws:s3:::photos"}
    s3.put_bucket_policy(Bucket="photos", Policy=json.dumps({"Version": "2012-10-17", "Statement": [deny]}))


def describe_objects(s3):
    def plain(reply):
        return {name: value for name, value in reply.items() if name != "ResponseMetadata"}
    found = {}
    for key in [entry["Key"] for page in s3.get_paginator("list_objects_v2").paginate(Bucket="photos") for entry in page["Contents"]]:
        reply = plain(s3.get_object(Bucket="photos", Key=key))
        reply["Body"] = hashlib.sha256(reply["Body"].read()).hexdigest()
        if key.startswith("load/"):
            assert reply["Body"] == hashlib.sha256(key.encode()).hexdigest()
            continue
        found[key] = (reply, [plain(call(Bucket="photos", Key=key)) for call in [s3.get_object_tagging, s3.get_object_acl]])
    for call in ["bucket_tagging", "bucket_cors", "bucket_lifecycle_configuration", "bucket_policy", "bucket_versioning",
                 "object_lock_configuration", "bucket_ownership_controls"]:
        found[call] = plain(getattr(s3, f"get_{call}")(Bucket="photos"))
    return found


@contextlib.contextmanager
def repeating(step):
    """Calls `step` with 0, 1, … in a thread."""
    stop, begun, failures = threading.Event(), threading.Event(), []

    def repeat():
        try:
            for number in itertools.takewhile(lambda _: not stop.wait(0.05), itertools.count()):
                step(number)
                begun.set()
        except Exception as error:
            failures.append(error)
            begun.set()
    thread = threading.Thread(target=repeat)
    thread.start()
    try:
        begun.wait()
        yield
    finally:
        stop.set()
        thread.join()
    assert not failures, failures


def drill():
    location = f"s3:http://127.0.0.1:{start_minio()}/backups/site"
    with cluster("a"), mounted() as mount:
        key = ask("s3 env --user ada")
        s3 = s3_client(key)
        ika("s3 kms create finance")
        make_objects(s3)
        iam = s3_client(key, "iam")
        iam.create_user(UserName="reader")
        may_read = {"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Action": "s3:GetObject", "Resource": "*"}]}
        iam.put_user_policy(UserName="reader", PolicyName="read", PolicyDocument=json.dumps(may_read))
        reader = iam.create_access_key(UserName="reader")["AccessKey"]
        reader = {"AWS_ACCESS_KEY_ID": reader["AccessKeyId"], "AWS_SECRET_ACCESS_KEY": reader["SecretAccessKey"]}
        ika("fs subvolume create home ada 1G")
        volume = mount / "volumes/ada"
        make_files(volume)
        (mount / "large").write_bytes(RANDOM.randbytes(14 * MIB))
        write_at("disk", 20 * MIB + 8192, RANDOM.randbytes(2 * MIB))
        os.truncate("disk", 33 * MIB + 512)
        ika("image import disk demo/disk")
        ika("image image-meta set demo/disk colour blue")
        extents = ask("image diff demo/disk")
        import_image("busy", 4)
        assert ask(f"remote add site {location} --passphrase-file passphrase")["created"]
        assert "horse" not in ika("remote ls --format json")
        ika("auth get-or-create client.reader mon 'allow rw' -o reader.keyring")
        run(IKA, "config-key", "get", "remote/site", "--name", "client.reader", "--keyring", "reader.keyring", code=5)

        ika("backup create site volume:home/ada volume:home bucket:photos")
        for number in [3, 100]:
            (volume / f"many/{number % 7}/{number}").write_bytes(RANDOM.randbytes(40_000))
        write_at(mount / "large", 5 * MIB, b"changed")
        s3.put_object_tagging(Bucket="photos", Key="parts", Tagging={"TagSet": [{"Key": "later", "Value": "yes"}]})
        files, large, objects = ask("backup create site volume:home/ada volume:home bucket:photos")
        assert files["bytes_read"] == 80_000 and files["bytes_sent"] <= 200 * 40_000 * 0.03, files
        assert large["bytes_read"] == 6 * MIB and large["bytes_sent"] < 1.1 * MIB, large
        assert objects["bytes_read"] == 0, objects

        def load(number):
            write_at(volume / "load", number * 5000, RANDOM.randbytes(6000))
            s3.put_object(Bucket="photos", Key=f"load/{number}", Body=f"load/{number}".encode())
        writer = start(IKA, *"image bench demo/busy --io-type write --io-pattern rand --io-threads 1 --io-total 1T".split())
        with repeating(load):
            until("the image is written", lambda: ask("image lock ls demo/busy"))
            ika("backup create site volume:home/ada bucket:photos image:demo/busy image:demo/disk cluster")
        assert writer.poll() is None
        kill(writer)
        [snapshot] = (volume / ".snap").iterdir()
        files, large, objects = describe_files(snapshot), digest(mount / "large"), describe_objects(s3)
        assert len(files) > 220 and "load" in files
        [snapshot] = ask("image snap ls demo/busy")
        busy = image_digest(f"demo/busy@{snapshot['name']}")

    offline = f"{location} --passphrase-file passphrase"
    assert len(ask(f"backup ls {offline}")) == 11
    assert ask(f"backup verify {offline}")["bytes_read"] > 30 * MIB
    refused(f"backup ls {location} --passphrase-file wrong", 5, "wrong passphrase")
    ika(f"backup restore {offline} cluster --to state")
    assert pathlib.Path("state/monitors.backup").read_bytes().startswith(b"IKAMONBK")
    restic = [os.environ["RESTIC"], "--no-cache", "--repo", location]
    assert "no errors were found" in run(*restic, "check", "--read-data")
    for source in ["volume:home/ada", "image:demo/disk", "bucket:photos"]:
        run(*restic, "restore", "latest", "--tag", f"ika:{source}", "--target", "by-restic")
    assert digest("by-restic/image.raw") == digest("disk") and digest("by-restic/objects/parts") == digest("upload")
    assert_same(describe_files(pathlib.Path("by-restic/files")), files)

    with cluster("b"):
        assert not ask(f"remote add site {offline}")["created"]
        refused("backup restore site bucket:photos", 3, "restore the source `cluster` first")
        # As the root user of a new server, this one exists with a key of its own.
        assert ask("s3 env --user ada") != key
        for source in ["cluster", "bucket:photos", "volume:home/ada", "volume:home", "image:demo/disk", "image:demo/busy"]:
            notes = ask(f"backup restore site {source}")["notes"]
            assert source == "cluster" or not notes, notes
        for source in ["bucket:photos", "volume:home/ada", "image:demo/disk"]:
            refused(f"backup restore site {source}", 4, "already exists")
        assert_same(describe_objects(s3_client(key)), objects)
        assert s3_client(reader).get_object(Bucket="photos", Key="a")["Body"].read() == b"a"
        assert (image_digest("demo/disk"), image_digest("demo/busy")) == (digest("disk"), busy)
        assert ask("image diff demo/disk") == extents and ika("image image-meta get demo/disk colour").strip() == "blue"
        assert ask("fs subvolume info home ada")["bytes_quota"] == 1 << 30
        with mounted() as mount:
            volume = mount / "volumes/ada"
            assert_same(describe_files(volume), files)
            assert digest(mount / "large") == large and (volume / "program").stat().st_atime_ns == 1
            with open(volume / "sparse") as sparse:
                assert os.lseek(sparse.fileno(), 0, os.SEEK_DATA) == 40 * MIB
                assert os.lseek(sparse.fileno(), 40 * MIB, os.SEEK_HOLE) <= 40 * MIB + 4096
            (volume / "program").write_bytes(b"overwritten")
            (volume / "shared/older than the ACL").unlink()
            (volume / "empty").unlink()
            (volume / "empty").mkdir()
            ika("backup restore site volume:home/ada --force")
            assert_same(describe_files(volume), files)
        ika("fs check home")


def start_server(name, options, awaited="is ready"):
    os.environ["IKA_CONFIG"] = os.path.abspath(f"{name}/ika.toml")
    log = pathlib.Path(f"{name}.log")
    with log.open("w") as output:
        process = subprocess.Popen([IKA, "server", name, *shlex.split(options)], stdout=output, stderr=output)
    CLEANUP.callback(stop_server, process)

    def has_printed():
        assert process.poll() is None, log.read_text()
        return awaited in log.read_text()
    until(f"the server prints {awaited!r}", has_printed)
    return process


def stop_server(process):
    process.terminate()
    process.wait(240)


def server():
    port = free_port()
    options = f"--listen 127.0.0.1 --s3-port {port} --dashboard-port {free_port()} --mon-port {free_port()}"
    restore = f"{options} --restore ./repository --passphrase-file passphrase"
    first = start_server("a", f"{options} --bucket photos")
    refused(f"server b {restore}", 1, "has no backup repository")
    ika("join --data a --role mon,mgr,s3,mds")
    for line in ["config set global osd_pool_default_pg_num 4", "osd pool create demo", "image pool init demo",
                 "fs volume create home", "fs subvolume create home deleted", "fs subvolume create home ada 1G",
                 "fs subvolume rm home deleted", "fs authorize home client.ada /volumes/ada rw -o ada.keyring",
                 "nfs export create cephfs nas /ada home /volumes/ada --readonly --client_addr 192.0.2.0/24,::1"]:
        ika(line)
    root = ask("s3 env --user root")
    key = ask("s3 key create --bucket photos")
    config = botocore.config.Config(s3={"addressing_style": "path"}, read_timeout=240, proxies={})
    application = boto3.client("s3", endpoint_url=f"http://127.0.0.1:{port}", region_name="us-east-1", config=config,
                               aws_access_key_id=key["access_key"], aws_secret_access_key=key["secret_key"])
    application.put_object(Bucket="photos", Key="2026/cat", Body=b"cat")
    disk = import_image("disk", 4)
    with mounted() as mount:
        (mount / "volumes/ada/notes/old").mkdir(parents=True, mode=0o750)
        for name in ["notes/old/first", "notes/second", "third"]:
            (mount / "volumes/ada" / name).write_text(name)
        files = describe_files(mount / "volumes/ada")
    ika("remote add safe repository --passphrase-file passphrase")
    refused("backup create safe all cluster", 2, "must be the only one")
    assert "backup" not in ask("status")
    assert "`ika backup ls REMOTE` lists" in ika("backup status")
    export = ask("nfs export info nas /ada")
    assert "worker" not in ika("backup schedule nightly safe all --verify-within 1d")
    job_until("nightly", "has run", lambda job: job["successes"])
    status = ask("backup status")
    assert len(status["sources"]) == 5 and not status["missing"] and status["schedules"][0]["verified_ms"], status
    assert "was restored" not in ika("backup status")
    os.rename("repository", "away")
    refused("backup status", 3, "LAST SUCCESS")
    os.rename("away", "repository")
    until("status shows the run", lambda: ask("status")["backup"]["verified_ms"])
    assert "backup: 5 of 5 sources, " in ika("status") and ask("status")["backup"]["is_whole"]
    ika("fs subvolume snapshot create home ada mine")
    refused("fs subvolume rm home ada", 4, "has snapshots")
    assert len(ask("fs subvolume snapshot ls home ada")) == 2
    ika("fs subvolume snapshot rm home ada mine")
    ika("fs subvolume rm --sub_name ada home")
    stop_server(first)
    refused(f"server a {restore}", 1, "never overwrites")
    shutil.rmtree("a")

    kill(start_server("b", restore, "restoring pools"))
    second = start_server("b", restore)
    assert "warning" not in pathlib.Path("b.log").read_text(), pathlib.Path("b.log").read_text()
    assert application.get_object(Bucket="photos", Key="2026/cat")["Body"].read() == b"cat"
    assert ask("s3 env --user root") == root and image_digest("demo/disk") == disk
    assert ask("fs subvolume info home ada")["bytes_quota"] == 1 << 30
    assert ask("nfs export info nas /ada") == export
    assert ask("job show nightly")["state"] == "paused" and "RESTORE_PENDING" in ask("health detail")["checks"]
    text = ika("backup status")
    assert "; only from before the restore: " in text and "ago, before the restore" in text, text
    assert "run `ika job run nightly` after `ika backup resume`." in text, text
    with mounted("--name client.ada --keyring ada.keyring", "home:/volumes/ada") as volume:
        assert_same(describe_files(volume), files)
        listed = ask("backup files safe volume:home/ada notes")
        assert [entry["path"] for entry in listed] == ["/notes", "/notes/old", "/notes/old/first", "/notes/second"]
        shutil.rmtree(volume / "notes")
        (volume / "third").write_text("changed")
        ika("backup restore safe volume:home/ada --path /notes/old/first")
        assert [path.name for path in (volume / "notes").iterdir()] == ["old"]
        assert stat.S_IMODE((volume / "notes/old").stat().st_mode) == 0o750
        refused("backup restore safe volume:home/ada --path notes", 4, "exists; add --force")
        ika("backup restore safe volume:home/ada --path notes --force")
        assert [(volume / name).read_text() for name in ["notes/second", "third"]] == ["notes/second", "changed"]
    ika("backup resume")
    job_until("nightly", "has run", lambda job: job["successes"])
    assert "was restored" not in ika("backup status")
    application.delete_object(Bucket="photos", Key="2026/cat")
    stop_server(second)

    os.rename("repository", "unreachable")
    # An empty variable, as a Compose file leaves it, must not keep the gateway from starting.
    os.environ["IKA_S3_CACHE_SIZE"] = ""
    start_server("b", restore)
    assert application.list_objects_v2(Bucket="photos")["KeyCount"] == 0


def worker(name, *more):
    return start(IKA, "job", "worker", "--id", name, "--lease", "6s", *more)


def job_until(name, what, condition):
    return until(f"the job {name} {what}", lambda: (job := ask(f"job show {name}")) and condition(job) and job)


def jobs():
    with cluster("a"):
        content = import_image("disk", 8)
        ika("fs subvolume create home ada")
        ika("image group create demo/machine")
        ika("image create demo/member --size 1M")
        ika("image create demo/single --size 1M")
        ika("image group image add demo/machine demo/member")
        ika("remote add local repository --passphrase-file passphrase")
        refused("backup schedule nightly local image:demo/none --every 1d", 3, "image:demo/none")
        refused("schedule snapshot x cluster volume:home/ada --every 1h --keep 1d", 2, "expected an image, a group or a volume")

        first = worker("first")
        ika("image snap create demo/disk@often-20200101T000000Z")
        ika("schedule snapshot often image:demo/disk --every 1s --keep 2n")
        ika("schedule snapshot both group:demo/machine image:demo/single volume:home volume:home/ada --every 1s --keep 2n")
        ika("backup schedule twice local cluster volume:home/ada --every 2s --keep 2n")
        ika("backup create local image:demo/member image:demo/disk --limit 1K --background slow")
        refused("remote rm local", 4, "uses the remote")
        for name in ["often", "both", "twice"]:
            job_until(name, "has run three times", lambda job: job["successes"] >= 3)
        job_until("slow", "reads its second source", lambda job: job["progress"] and job["progress"]["total"] == 9 * MIB)
        kill(first)
        until("health reports the loss", lambda: "JOB_OVERDUE" in ask("health detail")["checks"])
        assert len(ask("backup ls local image:demo/member")) == 1 and not ask("backup ls local image:demo/disk")

        # The successor has the same limit, which its backup of a new and empty image does not reach.
        ika("image rename demo/disk demo/full")
        ika("image create demo/disk --size 1M")
        ika("job cancel often")
        port = free_port()
        second = worker("second", "--metrics", f"127.0.0.1:{port}")
        job_until("slow", "is done", lambda job: job["state"] == "done")
        assert [len(ask(f"backup ls local image:demo/{name}")) for name in ["member", "disk"]] == [1, 1]
        assert 'ika_job_takeovers_total{name="slow"} 1' in get(port, "/metrics")
        for name in ["both", "twice"]:
            successes = ask(f"job show {name}")["successes"]
            job_until(name, "runs again", lambda job: job["successes"] > successes)
            ika(f"job pause {name}")
        until("health is clear", lambda: "JOB_OVERDUE" not in ask("health detail")["checks"])
        second.terminate()
        assert second.wait(120) == 0

        # A run that was stopped may have taken one more than it has expired.
        names = lambda line: [snapshot.get("name") or snapshot["snapshot"] for snapshot in ask(line)]
        own = [name for name in names("image snap ls demo/full") if name.startswith("often-")]
        assert own[0] == "often-20200101T000000Z" and len(own) in [3, 4], own
        group = names("image group snap ls demo/machine")
        volume = [name for name in names("fs subvolume snapshot ls home ada") if name.startswith("both-")]
        assert len(group) in [2, 3] and len(set(group) & set(volume) & set(names("image snap ls demo/single"))) >= 2, (group, volume)
        assert len(ask("backup ls local cluster")) in [2, 3]
        assert image_digest(f"demo/full@{own[-1]}") == content
        ika("backup verify local")
        assert [job["state"] for job in ask("job ls")] == ["paused", "done", "paused"]


def throttling_proxy(port):
    """Forwards to MinIO, but refuses every third request and drops the reply to every seventh."""
    numbers = itertools.count(1)

    class Handler(http.server.BaseHTTPRequestHandler):
        def forward(self):
            number, body = next(numbers), self.rfile.read(int(self.headers.get("content-length", 0)))
            status, reply = 503, b"<Error><Code>SlowDown</Code></Error>"
            if number % 3:
                connection = http.client.HTTPConnection("127.0.0.1", port, timeout=240)
                connection.request(self.command, self.path, body, dict(self.headers))
                response = connection.getresponse()
                status, reply = response.status, response.read()
            if number % 7:
                self.send_response_only(status)
                self.send_header("content-length", len(reply))
                self.end_headers()
                self.wfile.write(reply)
        do_GET = do_PUT = do_DELETE = forward

    server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return server.server_port


def failures():
    def assert_restores(remote, content):
        ika(f"backup restore {remote} image:demo/small --to image:demo/copy")
        assert image_digest("demo/copy") == content
        ika("image rm demo/copy")

    packs = lambda directory: sorted(pathlib.Path(directory).glob("data/*/*"), key=lambda path: path.stat().st_size)
    with cluster("a"):
        content = import_image("small", 2)
        import_image("large", 48)
        ika(f"remote add throttled s3:http://127.0.0.1:{throttling_proxy(start_minio())}/backups --passphrase-file passphrase")
        ika("backup create throttled image:demo/small")
        assert_restores("throttled", content)
        refused(f"remote add none s3:http://127.0.0.1:{free_port()}/backups --passphrase-file passphrase", 7, "gave up")

        os.mkdir("tiny")
        run("mount", "-t", "tmpfs", "-o", "size=8M", "tmpfs", "tiny")
        CLEANUP.callback(run, "umount", "--lazy", "tiny")
        ika("remote add tiny tiny/repository --passphrase-file passphrase")
        ika("backup create tiny image:demo/small")
        refused("backup create tiny image:demo/large", 6, "No space left")
        assert not ask("image snap ls demo/large")
        with contextlib.suppress(OSError):
            pathlib.Path("tiny/filler").write_bytes(bytes(8 * MIB))
        assert_restores("tiny", content)

        ika("remote add local repository --passphrase-file passphrase")
        refused("remote add again repository --passphrase-file wrong", 5, "wrong passphrase")
        ika("backup create local image:demo/small")
        [*_, pack] = before = packs("repository")
        backup = start(IKA, *"backup create local image:demo/large --limit 4M".split())
        until("a pack is stored", lambda: len(packs("repository")) > len(before))
        backup.send_signal(signal.SIGSTOP)
        refused("backup prune local", 4, f"locked by process {backup.pid}")
        kill(backup)
        assert len(ask("backup ls local")) == 1
        assert_restores("local", content)
        for delay in [0, 0.005, 0.02, 0.1]:
            [large] = ask("backup create local image:demo/large")
            assert len(ask("image snap ls demo/large")) == 1
            ika(f"backup rm local {large['id'][:8]}")
            prune = start(IKA, "backup", "prune", "local")
            until("the prune has begun", lambda: prune.poll() is not None or os.listdir("repository/locks"))
            time.sleep(delay)
            kill(prune)
            ika("backup verify local")
        ika("backup create local image:demo/small")
        assert len(ask("backup prune local --keep 1n --dry-run")) == len(ask("backup prune local --keep 1n")["removed"]) == 1
        # Without its manifest, a backup has left what a failed one leaves.
        ika(f"backup rm local {ask('backup create local cluster')[0]['id']}")
        assert [ask(f"backup prune local {flag}")["retired_bytes"] > 0 for flag in ["--keep-unfinished", ""]] == [False, True]
        assert sum(path.stat().st_size for path in packs("repository")) < 3 * MIB
        assert "no errors" in run(os.environ["RESTIC"], "--no-cache", "--repo", "repository", "check", "--read-data")

        # A forced restore that meets damage leaves the old file.
        ika("remote add files files --passphrase-file passphrase")
        with mounted() as mount:
            (mount / "file").write_bytes(RANDOM.randbytes(MIB))
            ika("backup create files volume:home")
            (mount / "file").write_bytes(b"newer")
            trees, data = packs("files")
            write_at(data, 1000, b"rot")
            refused("backup restore files volume:home --force", 8, data.name)
            assert [(path.name, path.read_bytes()) for path in mount.iterdir()] == [("file", b"newer")]
        write_at(trees, 20, b"rot")
        ika("backup create files volume:home")
        assert len(os.listdir("files/damage")) == 2
        with mounted() as mount:
            (mount / "file").unlink()
            (mount / "file/inner").mkdir(parents=True)
            ika("backup restore files volume:home --force")
            inode = (mount / "file").stat().st_ino
            ika("backup restore files volume:home --force --skip-unchanged")
            assert (mount / "file").stat().st_ino == inode
            assert (mount / "file").read_bytes() == b"newer"
            assert [path.name for path in mount.glob("before-restore-*/*")] == ["inner"]

        write_at(pack, 1000, b"rot")
        refused("backup verify local", 8, pack.name)
        refused("backup restore local image:demo/small --to image:demo/copy", 8, pack.name)
        assert not [name for name in ask("image ls demo") if name.startswith("copy")]
        assert pack.name in json.dumps(ask("health detail")["checks"]["BACKUP_DAMAGED"])
        ika("backup create local image:demo/small")
        assert "BACKUP_DAMAGED" not in ask("health detail")["checks"]
        # restic does not know which copy is damaged.
        shutil.copytree("repository", "pruned-by-restic")
        run(os.environ["RESTIC"], "--no-cache", "--repo", "pruned-by-restic", "prune")
        assert_restores("./pruned-by-restic --passphrase-file passphrase", content)
        ika("backup prune local")
        assert "no errors" in run(os.environ["RESTIC"], "--no-cache", "--repo", "repository", "check", "--read-data")
        ika("backup verify local")
        assert_restores("local", content)

        # A repository that restic has created, and into which it also backs up.
        restic = [os.environ["RESTIC"], "--no-cache", "--repo", "foreign"]
        run(*restic, "init", "--repository-version", "2")
        run(*restic, "backup", "image")
        ika("remote add foreign foreign --passphrase-file passphrase")
        ika("backup create foreign image:demo/large image:demo/small")
        ika("backup prune foreign --keep 1n")
        ika("backup prune foreign")
        run(*restic, "prune")
        assert "no errors" in run(*restic, "check", "--read-data") and len(json.loads(run(*restic, "snapshots", "--json"))) == 3
        assert_restores("foreign", content)


def versions():
    def history(bucket):
        """The ids, times, bytes and tags of each key's versions, and its delete markers, newest first."""
        found = {}
        for page in s3.get_paginator("list_object_versions").paginate(Bucket=bucket, PaginationConfig={"PageSize": 1}):
            for entry in page.get("Versions", []) + page.get("DeleteMarkers", []):
                name = dict(Bucket=bucket, Key=entry["Key"], VersionId=entry["VersionId"])
                version = "ETag" in entry and (s3.get_object(**name)["Body"].read(), s3.get_object_tagging(**name)["TagSet"])
                found.setdefault(entry["Key"], []).append((entry["VersionId"], entry["LastModified"], version))
        return found

    with cluster("a"):
        s3 = s3_client(ask("s3 env --user ada"))
        s3.create_bucket(Bucket="history")
        s3.put_object(Bucket="history", Key="a", Body=b"null")
        s3.put_bucket_versioning(Bucket="history", VersioningConfiguration={"Status": "Enabled"})
        for number, key in enumerate(["a", "a/", "a/b@c", "deleted"] * 3):
            s3.put_object(Bucket="history", Key=key, Body=RANDOM.randbytes(1000), Tagging=f"n={number}")
            if number % 5 == 1:
                s3.delete_object(Bucket="history", Key=key)
        s3.put_bucket_versioning(Bucket="history", VersioningConfiguration={"Status": "Suspended"})
        ika("remote add site ./repository --passphrase-file passphrase")
        ika("backup create site bucket:history")
        assert ask("backup create site bucket:history")[0]["bytes_read"] == 0
        ika("backup restore site bucket:history --to bucket:copy")
        assert history("copy") == history("history") and sum(map(len, history("copy").values())) == 16
        ika("backup restore site bucket:history --to bucket:copy --force")
        assert history("copy") == history("history")
        assert s3.get_bucket_versioning(Bucket="copy")["Status"] == "Suspended"

        # A repository behind the cluster's own gateway is no backup, and its remote leaves no snapshot behind.
        own = ask("s3 env --user ada")
        words = f"remote add own s3:{own['AWS_ENDPOINT_URL']}/backups --passphrase-file passphrase".split()
        added = subprocess.run([IKA, *words], capture_output=True, text=True, check=True, env=os.environ | own)
        assert "is a bucket of this cluster" in added.stderr, added
        import_image("disk", 1)
        assert "needs `ika job worker`" in ika("backup schedule nightly own image:demo/disk")
        process = worker("only")
        assert "do not count" in job_until("nightly", "has run", lambda job: job["successes"])["last_result"]["message"]
        until("status shows the run", lambda: "image:demo/disk" in ask("status")["backup"]["missing"])
        assert "image:demo/disk" in ask("backup status")["missing"] and ask("image snap ls demo/disk")
        kill(process)
        ika("job cancel nightly")
        ika("remote rm own")
        assert not ask("image snap ls demo/disk")


def overwrite(path, mark):
    """Damages every copy of `mark`, which begins a block, in a sparse file. Returns whether there was one."""
    found, offset = False, 0
    with open(path, "r+b", buffering=0) as file:
        while True:
            try:
                offset = file.seek(offset, os.SEEK_DATA)
            except OSError as error:
                assert error.errno == errno.ENXIO
                os.fsync(file.fileno())
                return found
            data = file.read(MIB)
            for at in range(0, len(data), 4096):
                if data.startswith(mark, at):
                    found = os.pwrite(file.fileno(), b"rot", offset + at) > 0
            offset += len(data)


def repair():
    """Loses a pack each of a volume, a bucket and an image, and repairs the repository as `restic check` advises."""
    def largest_new_pack(source):
        before = set(pathlib.Path("repository").glob("data/*/*"))
        ika(f"backup create site {source}")
        return max(set(pathlib.Path("repository").glob("data/*/*")) - before, key=lambda path: path.stat().st_size)

    with cluster("a"), mounted() as mount:
        ika("remote add site ./repository --passphrase-file passphrase")
        s3 = s3_client(ask("s3 env --user ada"))
        for bucket in ["cut", "whole"]:
            s3.create_bucket(Bucket=bucket)
            s3.put_object(Bucket=bucket, Key="<line\tbreak>", Body=bucket.encode(), Metadata={"by": "ada"})
        ika("fs subvolume create home ada")
        (mount / "volumes/ada/odd\nname").write_bytes(b"odd")
        warned = subprocess.run([IKA, *"backup create site volume:home".split()], capture_output=True, text=True, check=True)
        assert "also back up volume:home/ada" in warned.stderr, warned
        ika("backup create site volume:home/ada bucket:whole bucket:cut")
        (mount / "volumes/ada/large").write_bytes(RANDOM.randbytes(18 * MIB))
        s3.put_object(Bucket="cut", Key="large", Body=RANDOM.randbytes(18 * MIB))
        import_image("disk", 18)
        restic = [os.environ["NEW_RESTIC"], "--no-cache", "--repo", "repository"]
        # restic sends SIGHUP to the holder of a lock, to see whether it is alive.
        import_image("slow", 2)
        slow = start(IKA, *"backup create site image:demo/slow --limit 512K".split())
        until("the backup has its lock", lambda: any(pathlib.Path("repository").glob("locks/*")))
        run(*restic, "unlock")
        assert slow.wait() == 0
        ika("image rm demo/slow")
        for pack in [largest_new_pack(source) for source in ["volume:home/ada", "bucket:cut", "image:demo/disk"]]:
            pack.unlink()
        run(*restic, "repair", "index")
        run(*restic, "repair", "snapshots", "--forget")
        assert "no errors" in run(*restic, "check")

        verified = subprocess.run([IKA, *"backup verify site --format json".split()], capture_output=True, text=True)
        assert verified.returncode == 8 and len(json.loads(verified.stdout)["damaged"]) == 3, verified
        ika("backup verify site bucket:whole")
        assert not ask("backup restore site bucket:whole --to bucket:whole-copy")["notes"]
        refused("backup restore site bucket:cut --to bucket:cut-copy", 8, "`large`")
        for bucket in ["cut", "whole"]:
            [entry] = s3.list_objects_v2(Bucket=f"{bucket}-copy")["Contents"]
            found = s3.get_object(Bucket=f"{bucket}-copy", Key=entry["Key"])
            assert (found["Body"].read(), found["Metadata"]) == (bucket.encode(), {"by": "ada"})
        refused("backup restore site image:demo/disk --to image:demo/copy", 8, "was cut")
        assert ask("image ls demo") == ["disk"]
        large = digest(mount / "volumes/ada/large")
        (mount / "volumes/ada/odd\nname").unlink()
        refused("backup restore site volume:home/ada --force", 8, "`/large` was cut")
        assert digest(mount / "volumes/ada/large") == large and (mount / "volumes/ada/odd\nname").read_bytes() == b"odd"

        ika("backup create site volume:home/ada bucket:cut image:demo/disk")
        ika("backup verify site volume:home/ada bucket:cut image:demo/disk")

        # A file whose only replica is damaged does not cost the others their backup.
        mark = RANDOM.randbytes(32)
        (mount / "good").write_bytes(b"good")
        (mount / "bad").write_bytes(RANDOM.randbytes(MIB) + mark + RANDOM.randbytes(5 * MIB))
        until("the OSD's device has the data", lambda: overwrite("a/osd.0/block", mark))
        refused("backup create site volume:home", 8, "is incomplete: cannot read `/bad`")
        refused("backup restore site volume:home --to volume:home/copy", 8, "not in the backup: `/bad`")
        assert [(path.name, path.read_bytes()) for path in (mount / "volumes/copy").iterdir()] == [("good", b"good")]
        ika("backup schedule nightly site volume:home --at 02:00")
        assert "; incomplete: volume:home" in (status := ika("backup status")), status


def interrupted() -> None:
    """A client changes a volume whose restore was killed."""
    restore = "backup restore ./repository --passphrase-file passphrase all"
    with cluster("a"), mounted() as mount:
        for name in ["changed", "kept"]:
            (mount / name).write_text("saved")
        # The restore fills sibling directories together, and creates large files before subdirectories.
        for name in ["last", "narrowed"]:
            (mount / name).mkdir(mode=0o750)
        (mount / "narrowed/link").symlink_to("target")
        (mount / "last/inner/private").mkdir(parents=True, mode=0o700)
        (mount / "last/inner/private/secret").write_text("saved")
        (mount / "last/inner/large").write_bytes(RANDOM.randbytes(6 * MIB))
        large = digest(mount / "last/inner/large")
        ika("remote add safe repository --passphrase-file passphrase")
        ika("backup create safe all")
    with cluster("b"), mounted() as mount:
        first = start(IKA, *restore.split(), "--limit", "256K")
        until("the last file is begun", (mount / "last/inner/large").exists)
        kill(first)
        (mount / "changed").write_text("newer")
        (mount / "narrowed").chmod(0o700)
        (mount / "last/inner/private").mkdir(mode=0o755)
        message = run(IKA, *restore.split(), code=8)
        for text in ["entry `changed` was in the way", "`/narrowed` keeps a client's", "`/last/inner/private` has got"]:
            assert text in message, message
        modes = [stat.S_IMODE((mount / name).stat().st_mode) for name in ["narrowed", "last", "last/inner/private"]]
        assert modes == [0o700, 0o750, 0o700], modes
        [aside] = mount.rglob("before-restore-*")
        assert [path.read_text() for path in [aside, mount / "changed", mount / "kept"]] == ["newer", "saved", "saved"]
        assert digest(mount / "last/inner/large") == large


def many() -> None:
    """The memory of a first and of a second backup of FILES files with different contents."""
    count, hour = int(os.environ["FILES"]), 3600
    # Each file takes a block of 4 KiB, so a million take 3.8 GiB.
    with cluster("a", osd_size="8G"):
        with mounted("-o nowsync") as mount:
            for number in range(count):
                if number % 1000 == 0:
                    directory = mount / str(number)
                    directory.mkdir()
                (directory / f"file-{number}").write_text(str(number))
            run("sync", str(directory), timeout=hour)
        ika("remote add safe repository --passphrase-file passphrase")
        for _ in range(2):
            _, status, usage = os.wait4(start(IKA, *"backup create safe volume:home".split()).pid, 0)
            print(f"the backup took {usage.ru_maxrss >> 10} MiB")
            assert status == 0 and usage.ru_maxrss << 10 <= 512 * MIB, (status, usage)
        assert run(IKA, *"backup files safe volume:home".split(), timeout=hour).count("/file-") == count


if __name__ == "__main__":
    pathlib.Path("passphrase").write_bytes(b"\xef\xbb\xbfcorrect horse\r\n")
    pathlib.Path("wrong").write_text("wrong\n")
    with CLEANUP:
        {"drill": drill, "server": server, "jobs": jobs, "failures": failures, "versions": versions,
         "repair": repair, "interrupted": interrupted, "many": many}[sys.argv[1]]()
