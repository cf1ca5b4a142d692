"""Checks the content of `stored/server-2c9d0cad.tar.xz`: three directories of `ika server`, and a backup of `all`.

    IKA=PROGRAM IKA_CONFIG=DIR/sample/disk1/ika.toml stored_release_5.py

Needs the running server, root, FUSE and boto3. Prints one line per check and exits with 1 if any fails. The server's
remote is /srv/sample/repository, to which the checks add backups. `facts.json` has the keys, ids and times that the
server chose. A server in DIR/sample/restored is checked for the content of the backup.
"""

import contextlib
import json
import os
import subprocess
import sys
import tempfile
import urllib.request

from botocore.exceptions import ClientError
from stored_server import ROOT, SAMPLE, client, eventually
from stored_services import content, get

ENDPOINT, GUEST, ORIGIN = "http://127.0.0.1:7480", ("guest-key", "guest-secret"), "https://app.example.com"


def ika(line, data=b"", codes=(0,)):
    done = subprocess.run([os.environ["IKA"], *line.split()], input=data, capture_output=True, timeout=240)
    if done.returncode not in codes:
        raise RuntimeError(f"{line}: exit {done.returncode}: {done.stderr.decode()}")
    return done.stdout


def ask(line):
    return json.loads(ika(f"{line} --format json"))


def refused(call, **arguments):
    try:
        call(**arguments)
    except ClientError as error:
        return error.response["ResponseMetadata"]["HTTPStatusCode"] == 403


@contextlib.contextmanager
def mounted(option):
    point = tempfile.mkdtemp()
    subprocess.run([os.environ["IKA"], "mount", "home:/volumes/builds", point, "-o", option], check=True, timeout=120)
    os.chdir(point)
    try:
        yield
    finally:
        os.chdir("/")
        subprocess.run(["umount", point], check=True)
        os.rmdir(point)


def body(reader, bucket, key, **more):
    return reader.get_object(Bucket=bucket, Key=key, **more)["Body"].read()


def history(s3, bucket):
    listed = s3.list_object_versions(Bucket=bucket)
    return [
        [v["Key"], v["VersionId"], v["IsLatest"], v["LastModified"].isoformat(), v.get("ETag")]
        for v in listed["Versions"] + listed["DeleteMarkers"]
    ]


def run_nightly():
    before = ask("job show nightly")["last_result"]
    ika("job run nightly", codes=range(9))  # It is refused if the job is overdue, and so runs already.
    return (
        eventually(lambda: ask("job show nightly")["last_result"] != before)
        and ask("job show nightly")["last_result"]["is_success"]
    )


PATCH, IMAGE, RAW = content("patch", 5000), content("db", 6 << 20), content("raw", 70001)
PHOTOS = {
    f"{stem}/{size}": content(f"{stem}{size}", size)
    for stem in ("moved", "new")
    for size in (0, 100, 4096, 4097, 5000, 8192, 8193, 16384, 70001, 5 << 20)
}
VERSIONS, PARTS = [b"one", content("two", 70001), b"three"], [content("first part", 5 << 20), b"last part"]
FILES = {f"f{n}": content(f"f{n}", n * 113) for n in range(30)}


def check(is_restored):
    s3, facts = client(*ROOT), json.loads(get(f"{SAMPLE}/facts.json"))
    writer, gallery, revoked, member = (client(*facts[label]) for label in ("writer", "gallery", "revoked", "member"))

    def versions(bucket):
        ids = [row[1] for row in facts["history"] if row[0] == "doc" and row[4]]
        return (
            history(s3, bucket) == facts["history"]
            and [body(s3, bucket, "doc", VersionId=id) for id in ids] == VERSIONS[::-1]
            and s3.get_object_tagging(Bucket=bucket, Key="doc", VersionId=ids[1])["TagSet"]
            == [{"Key": "size", "Value": "70001"}]
            and body(s3, bucket, "parts") == b"".join(PARTS)
        )

    def origin():
        request = urllib.request.Request(
            f"{ENDPOINT}/photos/x", method="OPTIONS", headers={"Origin": ORIGIN, "Access-Control-Request-Method": "GET"}
        )
        return (
            urllib.request.build_opener(urllib.request.ProxyHandler({}))
            .open(request, timeout=30)
            .headers["Access-Control-Allow-Origin"]
            == ORIGIN
        )

    def files(*stems):
        with mounted("wsync"):
            return sorted(os.listdir()) == sorted(stem + name for stem in stems for name in FILES) and all(
                (get(stem + name), os.getxattr(stem + name, "user.name")) == (data, name.encode())
                for stem in stems
                for name, data in FILES.items()
            )

    def incomplete():
        ika(f"backup restore safe {facts['incomplete']} --to bucket:partly", codes=[8])
        return ask("backup ls safe")[0]["incomplete"] and [
            o["Key"] for o in s3.list_objects_v2(Bucket="partly")["Contents"]
        ] == ["plain"]

    def continues():
        ika("job resume nightly")
        return (
            run_nightly() and ask("backup ls safe bucket:versions")[-1]["bytes_read"] == 0 and ika("backup verify safe")
        )

    first = {
        "last use of a key": lambda: (
            next(line.split()[-1] for line in ika("s3 key ls").decode().splitlines() if facts["gallery"][0] in line)
            != "-"
        ),
        "backup status": lambda: facts["status"].items() <= ask("status")["backup"].items(),
    }
    common = {
        "objects": lambda: all(body(s3, "photos", key) == data for key, data in PHOTOS.items()),
        "key for a bucket": lambda: (
            writer.put_object(Bucket="photos", Key="more", Body=RAW)
            and body(writer, "photos", "more") == RAW
            and refused(writer.get_object, Bucket="drop", Key="gift")
            and refused(revoked.get_object, Bucket="photos", Key="more")
        ),
        "read-only key for a prefix": lambda: (
            body(gallery, "photos", "new/100")
            and refused(gallery.get_object, Bucket="photos", Key="moved/100")
            and refused(gallery.put_object, Bucket="photos", Key="new/x", Body=b"")
            and b"photos/new/*" in ika("s3 key ls")
        ),
        "cluster-wide group": lambda: (
            body(member, "photos", "moved/100") and refused(member.get_object, Bucket="photos", Key="new/100")
        ),
        "the bucket owns uploads": lambda: (
            body(s3, "drop", "gift") == PATCH
            and client(*GUEST).put_object(Bucket="drop", Key="again", Body=PATCH)
            and all(refused(client(*GUEST).get_object, Bucket="drop", Key=key) for key in ("gift", "again"))
        ),
        "default origin": origin,
        "versions": lambda: versions("versions"),
        "encrypted object": lambda: body(s3, "sealed", "secret") == RAW[:9000],
        "object of librados": lambda: (
            ika("object -p raw -N space get thing -") == RAW
            and b"red" in ika("object -p raw -N space getxattr thing colour")
            and ika("object -p raw -N space getomapval thing key -") == b"value"
        ),
        "image": lambda: (
            ika("image export vms/db -") == (IMAGE if is_restored else PATCH + IMAGE[len(PATCH) :])
            and b"database" in ika("image image-meta get vms/db role")
        ),
        "deferred renames and xattrs": lambda: (
            files("saved-", *["late-"] * (not is_restored)) and ika("fs check home") is not None
        ),
        "paused schedule": lambda: ask("job show nightly")["state"] == "paused",
    }
    last = {
        "erasure-coded write in the journal": lambda: body(s3, "drop", "late") == RAW,
        "protection goal": lambda: (
            b"disk (set by the operator)" in ika("protection") and b".s3.data.k2m1" in ika("s3 storage-class ls")
        ),
        "advisory lock": lambda: b"sample-lock" in ika("image lock ls vms/db"),
        "setting nowsync": lambda: ask("fs subvolume info home builds")["nowsync"] is True,
        "backup of a bucket": lambda: ika("backup restore safe bucket:versions --to bucket:back") and versions("back"),
        "incomplete backup": incomplete,
        "the schedule continues": continues,
        "replicas agree": lambda: eventually(lambda: ika("osd verify") is not None),
    }
    checks, failed = common if is_restored else {**first, **common, **last}, 0
    for name, holds in checks.items():
        try:
            reason = "" if holds() else "differs"
        except Exception as error:
            reason = repr(error)[:200]
        failed += bool(reason)
        print("FAIL" if reason else "PASS", "restored: " * is_restored + name, reason, flush=True)
    print(f"{len(checks) - failed} passed, {failed} failed")
    sys.exit(bool(failed))


if __name__ == "__main__":
    check(os.environ["IKA_CONFIG"].endswith("/restored/ika.toml"))
