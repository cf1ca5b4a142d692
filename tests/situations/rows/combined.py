"""Several situations at once. Only safety is checked: the aftermath, and that health tells the truth."""

import contextlib
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager

from ..client import Cause
from ..hosts import frozen
from ..world import World
from . import clock, daemons, damage, network, space

ROUNDS = 8


@contextlib.contextmanager
def rotten_blocks(world: World) -> Iterator[None]:
    with world.paused():
        damage.rot(world, world.random.choice(world.cluster.osd_hosts), world.workloads)
    yield
    world.cluster.wait_until_clean()
    with world.paused():
        damage.repair(world)
    damage.repair(world, damage.inconsistent_pgs)


@contextlib.contextmanager
def osd_marked_out(world: World) -> Iterator[None]:
    osd = world.random.randrange(len(world.cluster.osd_hosts))
    world.cluster.run(f"osd out {osd} --yes-i-really-mean-it")
    yield
    world.cluster.run(f"osd in {osd} --yes-i-really-mean-it")


def frozen_role(world: World, role: str) -> AbstractContextManager[None]:
    """Freezes two daemons of the role, as far as they run."""
    hosts = world.random.sample(world.cluster.osd_hosts if role == "osd" else world.cluster.with_role(role), 2)
    running = [pair for host in hosts for pair in world.cluster.daemons(host).items()]
    return frozen([pid for name, pid in running if name.startswith(f"{role}.")])


# In the order in which they are entered. Those that need commands come before those that can end the quorum.
SITUATIONS: dict[str, Callable[[World], AbstractContextManager[None]]] = {
    "rotten blocks": rotten_blocks,
    "an OSD is out": osd_marked_out,
    "exhausted quotas": lambda world: space.exhausted_quotas(world, world.random.random() < 0.5),
    "full OSDs": space.lowered_full_ratio,
    "frozen daemons": lambda world: frozen(daemons.one_of_each_role(world)),
    "a wrong clock": lambda world: clock.shifted_clock(
        world.random.choice(world.cluster.osd_hosts), world.random.choice([clock.YEAR, -clock.YEAR])
    ),
    "a full system disk": lambda world: world.cluster.full_system_disk(world.random.choice(world.cluster.osd_hosts)),
    "a partition": lambda world: world.cluster.network.partition(*network.rooms(world)),
    "a host is off": lambda world: world.cluster.powered_off([world.random.choice(world.cluster.osd_hosts)]),
    "two frozen OSDs": lambda world: frozen_role(world, "osd"),
    "no quorum": lambda world: frozen_role(world, "mon"),
}


def combined(world: World) -> None:
    for number in range(ROUNDS if world.is_long else 1):
        if number:
            world.check_aftermath()
        chosen = world.random.sample(list(SITUATIONS), 3)
        with contextlib.ExitStack() as situations:
            for cause in Cause.FULL, Cause.OTHER:
                situations.enter_context(world.tolerating(cause, world.workloads))
            for name in filter(chosen.__contains__, SITUATIONS):
                world.say(f"entering: {name}")
                situations.enter_context(SITUATIONS[name](world))
                world.wait(world.random.uniform(1, 12))
