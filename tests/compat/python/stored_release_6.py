"""Checks the content of `stored/server-release-6.tar.xz`: three directories of `ika server`, and three repositories.

    IKA=PROGRAM IKA_CONFIG=/srv/sample/disk1/ika.toml stored_release_6.py [--write]

Needs the running server, root, FUSE and boto3. Prints one line per check and exits with 1 if any fails. The checks
change the sample, so they run only once on a copy. A server in `restored` is checked for the content of the backup.
`stored/server-early-release-7.tar.xz` and `stored/server-release-7.tar.xz` have the same content.

`stored/write-server` runs `--write` on a new server, and then kills it. The last writes are only in the journals.
"""

import os
import random
import sys
from collections.abc import Callable
from pathlib import Path

from stored_release_5 import ask, ika, refused, run_nightly
from stored_server import PASSPHRASE, SAMPLE, body, client, eventually, s3
from stored_services import PATCH, content, get, mounted, report

APPLICATION = ("application-key", "application-secret")
OBJECTS = {f"app/{size}": content(size, size) for size in (0, 100, 4097, 70001)}
# Each pattern lets the chunker cut at another offset, and the whole still compresses.
ARCHIVE = b"".join(random.Random(number).randbytes(64) * 1024 for number in range(96))
IMAGE, NOISE = content("disk", 6 << 20), random.Random(0).randbytes(20_000)
# More than the first file of a store holds under the limit that `write-server` sets.
LARGE = content("large", 60 << 20)
SPARSE_OFFSETS = [number << 25 for number in range(2100)]
DISK, OTHER_DISK = SAMPLE / "usb", SAMPLE / "usb-away"


def patch_image(offset: int) -> None:
    extent = offset.to_bytes(8, "little") + len(PATCH).to_bytes(8, "little")
    ika("image import-diff --force - vms/disk", b"rbd diff v1\nw" + extent + PATCH + b"e")


def image_after(patches: int) -> bytes:
    return PATCH * patches + IMAGE[len(PATCH) * patches :]


def has_check(name: str) -> bool:
    return eventually(lambda: name in ask("status")["health"]["checks"])


def has_usage_records() -> bool:
    return bool(ika("object -p .s3.meta listomapkeys bucket-usage"))


def write_sources() -> None:
    s3.create_bucket(Bucket="photos")
    s3.put_bucket_versioning(Bucket="photos", VersioningConfiguration={"Status": "Enabled"})
    for key, data in [("archive", PATCH), ("archive", ARCHIVE), *OBJECTS.items()]:
        s3.put_object(Bucket="photos", Key=key, Body=data)
    assert eventually(lambda: ika("protection set disk --erasure") is not None)
    upload = s3.create_multipart_upload(Bucket="photos", Key="open")["UploadId"]
    s3.upload_part(Bucket="photos", Key="open", UploadId=upload, PartNumber=1, Body=PATCH)
    for line in (
        f"s3 key create --bucket photos --prefix app/ --access-key {APPLICATION[0]} --secret-key {APPLICATION[1]}",
        "s3 lifecycle upload-expiry 3650",
        "config set osd osd_scrub_begin_hour 22",
        "alert add phone http://127.0.0.1:9/topic --kind ntfy --delay 1h",
        "osd erasure-code-profile set narrow k=2 m=1 crush-failure-domain=osd",
        "osd pool create coded 1 1 erasure narrow",
        "osd pool application enable coded sample",
        "osd pool create vms 2",
        "osd pool set vms size 2",
        "image pool init vms",
        "image config pool set vms rbd_allow_cache true",
        "fs volume create home",
        "fs subvolume create home work",
    ):
        ika(line)
    ika("object -p coded put thing -", NOISE)
    ika("image import - vms/disk", IMAGE)
    for number in range(3):
        ika(f"image snap create vms/disk@{number}")
        patch_image(number * len(PATCH))
    with mounted():
        Path("volumes/work/draft").write_bytes(ARCHIVE)
        ika("fs subvolume snapshot create home work monday")
        os.rename("volumes/work/draft", "volumes/work/final")


def write_backups() -> None:
    (SAMPLE / "passphrase").write_bytes(PASSPHRASE)
    ika(f"remote add safe {SAMPLE}/repository --passphrase-file -", PASSPHRASE)
    ika("backup schedule nightly safe all --at 12:00 --keep 5n")
    assert run_nightly()
    ika("job pause nightly")

    # The data of a removed backup counts as unfinished uploads.
    ika(f"remote add usb {DISK} --passphrase-file -", PASSPHRASE)
    ika(f"backup rm usb {ask('backup create usb objects:coded')[0]['id']}")
    DISK.rename(OTHER_DISK)
    ika(f"remote add usb {DISK} --replace --passphrase-file -", PASSPHRASE)
    ika("backup create usb objects:coded")
    with max(DISK.glob("data/*/*"), key=lambda pack: pack.stat().st_size).open("r+b") as pack:
        os.pwrite(pack.fileno(), bytes(16), len(NOISE) // 2)
    ika("backup verify usb", codes=[8])


def write_mirror() -> None:
    peer = SAMPLE.parent / "peer"
    ika(f"up --detach --osds 1 --data {peer}")
    ika(f"fs volume create home --config {peer}/ika.toml")
    ika(f"remote add west --peer-config {peer}/ika.toml")
    ika("mirror enable fs:home west --job west")
    assert eventually(lambda: bool((ask("job show west")["last_result"] or {}).get("is_success")))
    ika("job pause west")
    ika(f"down --data {peer}")


def write() -> None:
    write_sources()
    write_backups()
    write_mirror()
    ika("fs subvolume create home scratch")
    with mounted(), open("volumes/scratch/sparse", "wb") as file:
        for offset in SPARSE_OFFSETS:
            os.pwrite(file.fileno(), b"x", offset)
    assert eventually(lambda: b"changes.0" in ika("object -p cephfs.home.meta ls --all"))
    ika("osd pool create large 1")
    ika("osd pool application enable large sample")
    ika("object -p large put large -", LARGE)
    ika(f"pg record-loss {ask('osd map large large')['pgid']}")
    assert eventually(has_usage_records)
    for osd in range(3):
        ika(f"daemon osd.{osd} flush journal")
    for pattern in ("disk*/osd*/db/*.parity", "disk*/osd*/block.*", "disk[23]/mon.c", "usb/damage/*"):
        assert any(SAMPLE.glob(pattern)), pattern
    ika("image snap create vms/disk@3")
    patch_image(3 * len(PATCH))
    s3.put_object(Bucket="photos", Key="last", Body=NOISE)


def limited_key() -> bool:
    application = client(*APPLICATION)
    is_confined = refused(application.get_object, Bucket="photos", Key="archive")
    return is_confined and body("photos", "app/100", application) == OBJECTS["app/100"]


def open_upload() -> bool:
    upload = {"Bucket": "photos", "Key": "open"}
    upload["UploadId"] = s3.list_multipart_uploads(Bucket="photos")["Uploads"][0]["UploadId"]
    part = {"PartNumber": 1, "ETag": s3.list_parts(**upload)["Parts"][0]["ETag"]}
    s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [part]})
    return body("photos", "open") == PATCH and b"3650" in ika("s3 lifecycle upload-expiry")


def clones() -> bool:
    ika("image snap rm vms/disk@1")
    states = {"@0": 0, "@2": 2, "@3": 3, "": 4}
    return all(ika(f"image export vms/disk{name} -") == image_after(patches) for name, patches in states.items())


def holes() -> bool:
    with open("volumes/scratch/sparse", "rb") as file:
        found = [os.lseek(file.fileno(), offset - (8 << 20), os.SEEK_DATA) for offset in SPARSE_OFFSETS[1:]]
        return found == SPARSE_OFFSETS[1:] and all(os.pread(file.fileno(), 1, at) == b"x" for at in found[::50])


def continued_backup() -> bool:
    """The same bytes under another key are cut into the stored chunks."""
    s3.create_bucket(Bucket="copy")
    s3.put_object(Bucket="copy", Key="archive", Body=ARCHIVE)
    sent = ask("backup create safe bucket:copy")[0]["bytes_sent"]
    return sent < 6000 and bool(ika("backup verify safe"))


def healing() -> bool:
    return has_check("BACKUP_DAMAGED") and bool(ika("backup create usb objects:coded") and ika("backup verify usb"))


def other_disk() -> bool:
    DISK.rename(SAMPLE / "usb-healed")
    OTHER_DISK.rename(DISK)
    return bool(ask("backup create usb objects:coded")[0]["bytes_sent"] < len(NOISE))


Checks = dict[str, Callable[[], object]]
BACKED_UP: Checks = {
    "objects": lambda: all(body("photos", key) == data for key, data in {**OBJECTS, "archive": ARCHIVE}.items()),
    "key for a prefix": limited_key,
    "erasure-coded object": lambda: ika("object -p coded get thing -") == NOISE,
    "renamed file": lambda: os.listdir("volumes/work") == ["final"] and get("volumes/work/final") == ARCHIVE,
    "alerts": lambda: b"ntfy" in ika("alert ls"),
    "scrub hours": lambda: ask("config get osd osd_scrub_begin_hour") == "22",
    "write cache": lambda: b"true" in ika("image config pool get vms rbd_allow_cache"),
}
RESTORED: Checks = {"image": lambda: ika("image export vms/disk -") == image_after(3)}
STORED: Checks = {
    "three monitors": lambda: eventually(lambda: len(ask("quorum_status")["quorum"]) == 3),
    "write in the journal": lambda: body("photos", "last") == NOISE,
    "further file of a store": lambda: ika("object -p large get large -") == LARGE,
    "conversion": lambda: b"s3-move-" in ika("job ls") and b".s3.data.k2m1" in ika("s3 storage-class ls"),
    "usage records": lambda: ask("s3 bucket ls")[0]["breakdown"]["noncurrent_bytes"] == len(PATCH),
    "open upload": open_upload,
    "clones": clones,
    "change log": lambda: get("volumes/work/.snap/monday/draft") == ARCHIVE and ika("fs check home") is not None,
    "packed holes": holes,
    "recorded loss": lambda: has_check("PG_DATA_LOST"),
    "mirror": lambda: b"fs:home" in ika("job show west"),
    "content-defined chunks": continued_backup,
    "record of damage": healing,
    "unfinished uploads on another disk": other_disk,
    "replicas agree": lambda: eventually(lambda: ika("osd verify") is not None),
}

if sys.argv[1:] == ["--write"]:
    write()
else:
    report(BACKED_UP | (RESTORED if os.environ["IKA_CONFIG"].endswith("/restored/ika.toml") else STORED))
