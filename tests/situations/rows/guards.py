"""An operator's commands that would destroy what a service uses."""

from ..checks import expect
from ..world import World


def removal(pool: str) -> str:
    return f"osd pool rm {pool} {pool} --yes-i-really-really-mean-it"


def guards(world: World) -> None:
    """The command names the user and is refused, unless forced by a further flag. An application tag is no use."""
    cluster = world.cluster
    for service in world.services:
        for pool, user in service.guarded_pools().items():
            purge = f"object purge {pool} --yes-i-really-really-mean-it"
            for line in (
                f"osd pool mksnap {pool} accident",
                removal(pool),
                purge,
                f"object -p {pool} cleanup --prefix r",
            ):
                message = cluster.refusal(line)
                # No flag can add a pool snapshot to a pool that has the snapshots of images or files.
                is_impossible = "mksnap" in line and "self-managed snapshots" in message
                expect(user in message or is_impossible, f"{service}: `{line}` does not name {user}: {message}")

    key = cluster.run("s3 master-key show").strip()
    for line in f"config-key rm {key}", f"config-key set {key} other":
        message = cluster.refusal(line)
        expect("S3" in message, f"s3: the refusal of `{line}` does not name S3: {message}")
    saved = cluster.root / "master.key"
    cluster.run(f"config-key get {key} -o {saved}")
    with world.paused():
        cluster.run(f"config-key rm {key} --force")
        cluster.refusal(f"config-key exists {key}")
        cluster.run(f"config-key set {key} -i {saved}")

    for application in "rbd", "rgw", "cephfs":
        cluster.create_pool("tagged", application)
        cluster.run("osd pool mksnap tagged harmless")
        cluster.run(removal("tagged"))
