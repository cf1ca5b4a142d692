"""Follows the tutorial, while an application writes with the tutorial's key and checks all that was acknowledged."""

import itertools
import random
import re
import threading

import boto3
from botocore.config import Config
from botocore.exceptions import BotoCoreError, ClientError
from hosts.site import Site, say
from situations.checks import expect, until

from .page import Command, Section, read
from .reader import QUERY, Reader

PAGE = "docs/tutorial.md"
# The most commands of ika that each step may need, without its checks.
COMMANDS_MAX = {
    "1. Start a server": 1,
    "2. Give an application its key": 1,
    "3. Back up everything, nightly": 2,
    "4. Add two disks": 1,
    "5. Lose a disk, and replace it": 1,
    "6. Add two hosts, and lose one": 3,
    "7. Use less space": 1,
    "8. Shrink to one host": 3,
    "9. Lose everything": 1,
    "10. Be told about failures": 2,
}
# These commands only spare the reader the wait for a nightly backup.
NIGHT = ("ika job run nightly", "ika backup create safe all")
# The reader must not need these terms.
JARGON = re.compile(r"\b(osd|pg|pool|crush|mon|quorum)\b(?<!--mon)")
BUCKET = "photos"
# Objects in the index, in one stripe object and in two.
SIZES = [100, 20_000] * 10 + [300_000] * 4 + [4_300_000]
WRITE_INTERVAL_SECONDS = 0.5


def content(number: int) -> bytes:
    return random.Random(number).randbytes(SIZES[number % len(SIZES)])


class Application(threading.Thread):
    """Writes numbered objects. It repeats a write while the server is away, but accepts no refusal."""

    def __init__(self, transcript: str) -> None:
        super().__init__(daemon=True)
        key = dict(re.findall(r"^(AWS_\w+)=(.*)$", transcript, re.MULTILINE))
        self._s3 = boto3.client(
            "s3",
            endpoint_url=key["AWS_ENDPOINT_URL"],
            region_name=key["AWS_DEFAULT_REGION"],
            aws_access_key_id=key["AWS_ACCESS_KEY_ID"],
            aws_secret_access_key=key["AWS_SECRET_ACCESS_KEY"],
            config=Config(retries={"total_max_attempts": 1}, connect_timeout=5, read_timeout=120, proxies={}),
        )
        self.acknowledged = 0
        self._failure: Exception | None = None
        self._is_ending = threading.Event()
        self.start()

    def run(self) -> None:
        while not self._is_ending.wait(WRITE_INTERVAL_SECONDS):
            try:
                self._s3.put_object(Bucket=BUCKET, Key=f"app/{self.acknowledged}", Body=content(self.acknowledged))
                self.acknowledged += 1
            except ClientError as error:
                if error.response["ResponseMetadata"]["HTTPStatusCode"] < 500:
                    self._failure = error
                    return
            except BotoCoreError:
                continue

    def verify(self, may_be_lost: range) -> None:
        wanted = self.acknowledged + 2
        until("the application writes", lambda: self._failure or self.acknowledged >= wanted)
        expect(not self._failure, f"a write was refused: {self._failure}")
        pages = self._s3.get_paginator("list_objects_v2").paginate(Bucket=BUCKET, Prefix="app/")
        listed = {int(entry["Key"].removeprefix("app/")) for page in pages for entry in page.get("Contents", [])}
        missing = set(range(wanted)) - set(may_be_lost) - listed
        expect(not missing, f"acknowledged objects are missing: {sorted(missing)}")
        for number in listed:
            body = self._s3.get_object(Bucket=BUCKET, Key=f"app/{number}")["Body"].read()
            expect(body == content(number), f"object {number} has other bytes")
        say(f"{len(listed)} objects are intact")

    def end(self) -> None:
        self._is_ending.set()
        self.join()


def typed(section: Section) -> list[str]:
    """The commands of ika with which a step changes something."""
    visible = (step.text for step in section.steps if isinstance(step, Command) and not step.is_hidden)
    calls = itertools.chain.from_iterable(re.findall(r"\bika [^|&;#]*", text) for text in visible)
    return [call for call in map(str.strip, calls) if not QUERY.match(call) and call not in NIGHT]


def check_brevity() -> None:
    steps = {section.heading: typed(section) for section in read(PAGE) if re.match(r"\d", section.heading)}
    expect(list(steps) == list(COMMANDS_MAX), f"{PAGE} has the steps {list(steps)}")
    for heading, calls in steps.items():
        expect(0 < len(calls) <= COMMANDS_MAX[heading], f"the step `{heading}` needs the commands {calls}")
        expect(not JARGON.search(" ".join(calls)), f"the step `{heading}` names an internal concept: {calls}")


def prepare_machines(site: Site, reader: Reader) -> None:
    """ika would trace loop devices to their one disk, so each disk is a tmpfs."""
    share = site.root / "share"
    share.mkdir()
    for name in "node1", "node2", "node3":
        reader.host(name).run(f"mkdir /srv/backup; mount --bind {share} /srv/backup")
    reader.host("node1").run("for disk in /srv/disk{1,2,3}; do mkdir $disk; mount -t tmpfs -o size=8G disk $disk; done")


def follow(site: Site) -> None:
    reader = Reader(site, PAGE)
    prepare_machines(site, reader)
    application = None
    may_be_lost = range(0)
    for section in read(PAGE):
        say(f"## {section.heading}")
        before = application.acknowledged if application else 0
        reader.follow(section)
        if not application and "AWS_ACCESS_KEY_ID=" in reader.transcript:
            application = Application(reader.transcript)
        if application and section.steps:
            # This step begins with the last backup, and what is written later goes down with the server.
            if section.heading == "9. Lose everything":
                may_be_lost = range(before, application.acknowledged)
            application.verify(may_be_lost)
    expect(application, "the tutorial has printed no key")
    application.end()
