"""Checks the erasure-coded objects, images, S3 features and files of `stored/cluster-f6ee2f9c.tar.xz`.

    IKA=PROGRAM IKA_CONFIG=DIR/ika.toml stored_services.py

Needs the running cluster, FUSE and boto3. Prints one line per check and exits with 1 if any fails. It changes nothing.
"""

import contextlib
import os
import random
import subprocess
import sys
import tempfile
from collections.abc import Callable

import boto3
import botocore.exceptions

os.environ["AWS_EC2_METADATA_DISABLED"] = "true"


def ika(line: str, data: bytes | None = None) -> bytes:
    done = subprocess.run([os.environ["IKA"], *line.split()], input=data, capture_output=True, timeout=120)
    if done.returncode:
        raise RuntimeError(f"{line}: {done.stderr.decode()}")
    return done.stdout


def content(name, size):
    return (random.Random(name).randbytes(251) * (size // 251 + 1))[:size]


def aws(service):
    exports = dict(word.split("=", 1) for word in ika("s3 env").decode().replace("'", "").split() if "=" in word)
    return boto3.client(
        service,
        endpoint_url=exports["AWS_ENDPOINT_URL"],
        region_name="us-east-1",
        aws_access_key_id=exports["AWS_ACCESS_KEY_ID"],
        aws_secret_access_key=exports["AWS_SECRET_ACCESS_KEY"],
    )


@contextlib.contextmanager
def mounted(volume="home"):
    point = tempfile.mkdtemp()
    subprocess.run([os.environ["IKA"], "mount", volume, point], check=True, timeout=90)
    os.chdir(point)
    try:
        yield
    finally:
        os.chdir("/")
        subprocess.run(["umount", point], check=True)
        os.rmdir(point)


def get(path):
    with open(path, "rb") as file:
        return file.read()


def patched(data, at):
    return data[:at] + PATCH + data[at + len(PATCH) :]


PATCH, DISK, SECRET = content("patch", 5000), content("disk", 12 << 20), content("secret", 70001)
CUSTOMER = dict(SSECustomerAlgorithm="AES256", SSECustomerKey="k" * 32)


def check():
    s3 = aws("s3")

    def body(key, **more):
        return s3.get_object(Bucket="vault", Key=key, **more)["Body"].read()

    def versions():
        listed = s3.list_object_versions(Bucket="vault", Prefix="versions")
        return listed["DeleteMarkers"][0]["IsLatest"] and [
            body("versions", VersionId=v["VersionId"]) for v in listed["Versions"]
        ] == [b"two", b"one"]

    def held():
        try:
            s3.delete_object(
                Bucket="vault", Key="held", VersionId=s3.head_object(Bucket="vault", Key="held")["VersionId"]
            )
        except botocore.exceptions.ClientError:
            return body("held") == b"held"

    def attributes():
        s = os.stat("hard")
        return (
            s.st_nlink,
            s.st_uid,
            s.st_gid,
            s.st_mode & 0o777,
            s.st_mtime_ns,
            os.getxattr("hard", "user.colour"),
        ) == (2, 12, 34, 0o640, 1234567890123456789, b"blue")

    def sparse():
        with open("sparse", "rb") as file:
            file.seek((5 << 30) - 9)
            return file.read() == bytes(9) + PATCH

    checks = {
        "erasure object": lambda: (
            ika("object -p ec get odd -") == patched(content("odd", 1000003), 16000)
            and b"key" in ika("object -p ec listomapkeys odd")
        ),
        "erasure snapshot": lambda: ika("object -p ec --snap one get odd -") == content("odd", 1000003),
        "image and snapshot": lambda: (
            (ika("image export demo/disk -"), ika("image export demo/disk@golden -")) == (patched(DISK, 100), DISK)
        ),
        "clone": lambda: ika("image export demo/clone -") == patched(DISK, (4 << 20) - 100),
        "image metadata and trash": lambda: (
            b"test" in ika("image image-meta get demo/disk owner") and b"old" in ika("image trash ls demo")
        ),
        "S3 versions": versions,
        "S3 legal hold": held,
        "S3 encryption": lambda: body("sse-s3") == body("sse-kms") == body("sse-c", **CUSTOMER) == SECRET,
        "S3 settings": lambda: (
            "vault/public" in s3.get_bucket_policy(Bucket="vault")["Policy"]
            and s3.get_bucket_lifecycle_configuration(Bucket="vault")["Rules"][0]["ID"] == "old"
            and s3.get_object_tagging(Bucket="vault", Key="held")["TagSet"] == [{"Key": "colour", "Value": "blue"}]
        ),
        "IAM": lambda: aws("iam").list_user_policies(UserName="reader")["PolicyNames"] == ["read"],
        "files": lambda: (
            len(os.listdir("many")) == 300
            and all(get(f"many/f{n}") == content(n, n * 13) for n in range(300))
            and (get("große Datei"), get("soft"), get("last")) == (DISK, content(7, 91), PATCH)
        ),
        "file attributes": attributes,
        "sparse file": sparse,
        "subvolume and snapshot": lambda: (
            (get("volumes/work/doc"), get("volumes/work/.snap/first/doc")) == (PATCH, SECRET)
        ),
        "file system check": lambda: ika("fs check home") is not None,
        "NFS export and dashboard user": lambda: (
            b"/home" in ika("nfs export ls office") and b"viewer" in ika("dashboard user ls")
        ),
    }
    report(checks)


def report(checks: dict[str, Callable[[], object]], volume: str = "home") -> None:
    """Runs the checks in a mount of the volume, and exits."""
    failed = 0
    with mounted(volume):
        for name, holds in checks.items():
            try:
                reason = "" if holds() else "differs"
            except Exception as error:
                reason = repr(error)
            failed += bool(reason)
            print("FAIL" if reason else "PASS", name, reason)
    sys.exit(bool(failed))


if __name__ == "__main__":
    check()
