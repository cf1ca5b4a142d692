"""What the pages assume whose examples name other machines and services, or do not begin with an empty host."""

import re
import sys
from dataclasses import dataclass, field
from pathlib import Path


@dataclass
class Scene:
    # Commands that run first, as those of `setup` comments do.
    setup: list[str]
    # Text of the page, and what the test takes in its place.
    placeholders: dict[str, str] = field(default_factory=dict)
    # The first words of a block, and the comment that precedes it.
    comments: dict[str, str] = field(default_factory=dict)

    def apply(self, text: str) -> str:
        """The page with the markup that this scene stands for."""
        for words, comment in self.comments.items():
            block = rf"(?m)^(?= *```\w+\n *(\$ )?{re.escape(words)})"
            text = re.sub(block, f"<!-- {comment} -->\n", text, count=1)
        for placeholder, value in self.placeholders.items():
            text = text.replace(placeholder, value)
        return "".join(f"<!-- setup: {command} -->\n" for command in self.setup) + text


def server(buckets: str) -> list[str]:
    start = f"ika server ~/ika --bucket {buckets}"
    return [start, "export IKA_CONFIG=~/ika/ika.toml", 'eval "$(ika s3 env --user root)"']


def c_example(file: str) -> dict[str, str]:
    """The placeholders that save a page's C program as `file`."""
    return {"```c\n": f"```sh\ncat >{file} <<'END'\n", "\n}\n```": "\n}\nEND\n```"}


FOUR_HOSTS = ["ika up --detach --mons 1 --osds 4 --mds 0", 'eval "$(ika s3 env)"']
PICTURES = "mkdir pictures; head -c 300K /dev/urandom >pictures/cat.jpg; head -c 500K /dev/urandom >pictures/squid.jpg"
THREE_HOSTS = [
    "ika init --listen 192.0.2.1 --device /dev/sdb",
    "node2$ echo TOKEN | ika join --mon 192.0.2.1 --token - --device /dev/sdb",
    "node3$ echo TOKEN | ika join --mon 192.0.2.1 --token - --device /dev/sdb",
]
HEALTHY = "until ika health | grep -q HEALTH_OK; do sleep 1; done"
# node2 is the other S3 service.
OTHER_SERVICE = "node2$ IKA_ROOT_USER=other IKA_ROOT_PASSWORD=other-secret ika server ~/ika --bucket photos"
OTHER_KEY = {"AWS_ACCESS_KEY_ID=… AWS_SECRET_ACCESS_KEY=…": "AWS_ACCESS_KEY_ID=other AWS_SECRET_ACCESS_KEY=other-secret"}
# The directory of the AWS SDK is beside that of this Python.
NODE_MODULES = f"ln -s {Path(sys.prefix).with_name('javascript')}/node_modules ."
# Only the unpacked QEMU of the test tools has the `rbd` driver.
QEMU = (
    f"usr={Path(sys.prefix).with_name('qemu')}/usr; lib=$usr/lib/x86_64-linux-gnu; "
    "export PATH=$usr/bin:$PATH LD_LIBRARY_PATH=$lib QEMU_MODULE_DIR=$lib/qemu"
)
# hosts/manual.py runs the `sh` blocks of these pages.
ONLY_CONSOLE = {"```sh": "```text"}
RECEIVER = f"{sys.executable} {Path(__file__).with_name('receiver.py')} >/dev/null 2>&1"
TO_RECEIVER = dict.fromkeys(["https://ntfy.sh", "https://hc-ping.com"], "http://127.0.0.1:8099")

SCENES = {
    "docs/tutorial.md": Scene([], TO_RECEIVER, {"ika alert add": f"setup: {RECEIVER}"}),
    "docs/operating/alerts.md": Scene([RECEIVER, *server("photos")], TO_RECEIVER),
    "docs/operating/backups.md": Scene(
        [
            OTHER_SERVICE,
            "ika up --detach --mons 1 && ika osd pool create vms && ika image create vms/disk --size 10G",
            'eval "$(ika s3 env)"; aws s3 mb s3://photos && aws s3 mb s3://logs && head -c 9M /dev/urandom >cat.jpg',
            "for name in cat octopus squid; do aws s3 cp cat.jpg s3://photos/$name.jpg; done",
            "ika fs volume create home && ika fs subvolume create home ada",
            "ika job worker",
        ],
        OTHER_KEY | {"https://s3.example.com": "http://192.0.2.2:7480"},
        {
            "ika backup verify": "setup: ika backup create offsite cluster image:vms/disk bucket:photos",
            "ika backup schedule": "setup: aws s3 rb --force s3://photos-copy",
        },
    ),
    "docs/operating/dashboard.md": Scene(FOUR_HOSTS, {"127.0.0.1:8080/": "127.0.0.1:…/"}),
    "docs/operating/disaster-recovery.md": Scene(
        [
            *(f"ika up --detach --mons 1 --osds 1 --data {data}" for data in ("west", "ika-data")),
            "for data in west ika-data; do export IKA_CONFIG=~/$data/ika.toml; "
            "ika osd pool create vms 8 && ika fs volume create home; done",
            "ika image create vms/disk --size 1G && ika fs subvolume create home ada",
            "ika job worker",
        ],
        {"west.toml": "west/ika.toml", "s3:https://s3.example.com/backups/site1": "~/backups"},
        {
            "export AWS_ACCESS_KEY_ID": "setup: head -c 24 /dev/urandom | base64 >passphrase; "
            "ika remote add safe ~/backups --passphrase-file passphrase && ika backup create safe all",
            "ika server /srv/ika --restore": "not run: step 9 of the tutorial runs it",
            "ika backup restore $location --passphrase-file passphrase all": "not run: needs a new cluster",
            "ika backup resume": "not run: the tutorial runs it",
            "ika remote add offsite": "not run: needs a new cluster",
            "export RESTIC_REPOSITORY": "not run: needs restic; backups.py restores with it",
        },
    ),
    "docs/operating/erasure-coding.md": Scene([FOUR_HOSTS[0], "head -c 40M /dev/urandom >large"]),
    "docs/operating/growing.md": Scene(
        ["ika up --detach --listen 192.0.2.1 --mons 1 --mds 0"],
        {"--mon 192.0.2.1:3300": "--data joined --host other --mon $(grep -om1 '192.0.2.1:[0-9]*' ika-data/ika.toml)"},
        {"ika join --device /dev/nvme0n1": "setup: ika down && rm -r ika-data && ika init --listen 192.0.2.1 --role mon,mgr"},
    ),
    "docs/operating/hosts.md": Scene([*THREE_HOSTS, HEALTHY], ONLY_CONSOLE),
    "docs/operating/install.md": Scene(THREE_HOSTS, ONLY_CONSOLE),
    "docs/operating/migration.md": Scene(
        [
            OTHER_SERVICE.replace("USER=other", "USER=admin"),
            f"{PICTURES}; echo other-secret >secret.txt",
            "AWS_ACCESS_KEY_ID=admin AWS_SECRET_ACCESS_KEY=other-secret "
            "aws --endpoint-url http://192.0.2.2:7480 s3 sync pictures s3://photos",
            *server("first"),
        ],
        {"https://old.example.com": "http://192.0.2.2:7480"},
        {"rbd snap create": "not run: needs Ceph", "rsync": "not run: needs Ceph"},
    ),
    "docs/operating/monitors.md": Scene(["ika up --detach --mds 0"], ONLY_CONSOLE),
    "docs/operating/protection.md": Scene(
        [
            THREE_HOSTS[0] + " && ika config set global mon_failure_domain_widens_after 5",
            *THREE_HOSTS[1:],
        ]
    ),
    "docs/operating/replace-a-disk.md": Scene(
        [
            *THREE_HOSTS,
            "ika join --device /dev/sdc",
            "node2$ ika join --device /dev/sdc",
            HEALTHY,
            "node2$ ika down --only osd.4 && umount /var/lib/ika/osd.4 && sfdisk --delete /dev/sdc",
        ],
        {"$ ika disk": "node2$ ika disk"},
        {"ika disk replace 4 --device /dev/sdd\n": "not compared: shows moments of the recovery"},
    ),
    "docs/operating/server.md": Scene(
        [],
        {
            "ika server /srv/ika\n": "ika server /srv/ika --bucket photos\n",
            "key rm IO27GIHITGOZHXDQI3RA": "key rm $(ika s3 key ls | awk '/photos/ {print $1}')",
        },
    ),
    "docs/using/c-libraries.md": Scene(
        # Only Debian's own interpreter finds Debian's modules.
        ["ika up --detach --mons 1 --mds 0", "alias python3=/usr/bin/python3"],
        {
            **c_example("hello.c"),
            "```python\n": "```sh\ncat >hello.py <<'END'\n",
            ".decode())\n": ".decode())\nEND\n",
            # The page shows the directory of the package, not that of a build.
            "…/lib/ika/lib/": "…/lib/",
        },
    ),
    "docs/using/libcephfs.md": Scene(["ika up --detach --mons 1"], c_example("hello.c")),
    "docs/using/librbd.md": Scene(
        [
            "ika up --detach --mons 1 --mds 0",
            QEMU,
            "head -c 9M /dev/urandom >debian.raw && qemu-img convert -O qcow2 debian.raw debian.qcow2",
        ],
        c_example("disk.c"),
    ),
    "docs/using/s3.md": Scene(
        ["ika up --detach --mons 1 --mds 0", PICTURES, "echo an-old-secret-key >secret.txt"],
        {},
        {
            'eval "$(ika s3 env)"': "not compared: the uploads end in any order",
            "ika s3 run": "not run: needs a certificate for s3.example.com",
        },
    ),
    "docs/using/s3-access.md": Scene([*server("photos"), "ika s3 user create ada && ika s3 user create bob"]),
    "docs/using/s3-clients.md": Scene(
        [*server("first")[:2], PICTURES, "echo horse >passphrase; mkdir -p .aws .config/rclone", NODE_MODULES],
        {
            "https://s3.example.com": "http://192.0.2.1:7480",
            # The reader saves the configurations, and runs the programs.
            "```ini\n[profile": '```sh\neval "$(ika s3 env --user ada)"\ncat >.aws/config <<END\n[profile',
            "```ini\n[ika]": "```sh\ncat >.config/rclone/rclone.conf <<END\n[ika]",
            "= ACCESS_KEY\n": "= $AWS_ACCESS_KEY_ID\n",
            "= SECRET_KEY\n": "= $AWS_SECRET_ACCESS_KEY\nEND\n",
            "```python\n": "```console\n$ python <<'END'\n",
            ".decode())\n": ".decode())\nEND\nhello from Python\n",
            "```js\n": "```console\n$ node --input-type=module <<'END'\n",
            "transformToString());\n": "transformToString());\nEND\n…\nhello from JavaScript\n…\n",
        },
    ),
    "docs/using/s3-encryption.md": Scene(
        [*server("first"), "echo text >report.pdf"], {}, {"vault secrets": "not run: needs vault.example.com"}
    ),
    "docs/using/s3-iam.md": Scene(server("photos")),
    "docs/using/s3-integration.md": Scene(
        [*server("docs,photos,logs"), "mkdir site; echo hello >site/index.html"],
        {},
        {"ika s3 import": "not run: needs old.example.com"},
    ),
    "docs/using/s3-lifecycle.md": Scene(
        [*FOUR_HOSTS, PICTURES, "aws s3 mb s3://first && aws s3 sync pictures s3://first"]
    ),
    "docs/using/s3-replication.md": Scene(
        [
            OTHER_SERVICE,
            "ika up --detach --mons 1 --mds 0",
            'eval "$(ika s3 env --user ada)"; aws s3 mb s3://photos',
            "aws s3api put-bucket-versioning --bucket photos --versioning-configuration Status=Enabled",
            "AWS_ACCESS_KEY_ID=other AWS_SECRET_ACCESS_KEY=other-secret aws --endpoint-url http://192.0.2.2:7480 "
            "s3api put-bucket-versioning --bucket photos --versioning-configuration Status=Enabled",
            "head -c 300K /dev/urandom >cat.jpg",
        ],
        OTHER_KEY | {"https://s3.west.example": "http://192.0.2.2:7480"},
    ),
    "docs/using/s3-versioning.md": Scene(
        [*server("first"), "echo 'Hello, ika' >hello.txt; aws s3 cp hello.txt s3://first/"]
    ),
}
