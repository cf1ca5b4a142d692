"""Clients and servers that die or freeze with a write queued."""

import contextlib
import time
from collections.abc import Iterator

from ..checks import in_parallel, until
from ..client import Connection, Failure
from ..hosts import frozen, is_idle
from ..model import content
from ..services import Server
from ..workload import Workload
from ..world import World

SLOT = 0
# Every server detects a freeze of this length.
FREEZE_SECONDS = 21


def server_processes(world: World, server: Server) -> list[int]:
    return [pid for service in world.services for pid in service.server_processes(server)]


@contextlib.contextmanager
def queued_writes(world: World, victims: dict[Workload, Connection], server: Server) -> Iterator[None]:
    """Each victim has begun a write, which cannot leave its librados client before the block ends."""

    def begin(workload: Workload) -> None:
        workload.write(SLOT)
        victims[workload].call("begin_write", SLOT, content(workload.volume.name, SLOT, workload.model.begin(SLOT)))

    in_parallel("begin a write", begin, victims)
    world.cluster.run("osd pause")
    # No client shows that it has received the map. A write that overtakes the map only makes the check weaker.
    time.sleep(0.5)
    for victim in victims.values():
        victim.send("finish_write")
    # A request has gone as far as it can when its client, and then its server, have nothing to do.
    path = [*(victim.pid for victim in victims.values()), *server_processes(world, server)]
    for _ in range(3):
        time.sleep(0.2)
        for pid in path:
            until("the writes are queued", lambda: is_idle(pid), interval=0.05)
    yield
    world.cluster.run("osd unpause")


def succeed(workload: Workload) -> None:
    workload.connect(Server.MAIN)
    workload.write(SLOT)


def check_successors_write_stands(workload: Workload) -> None:
    workload.model.check(SLOT, None, workload.connection.call("read", SLOT, None))


def move(workload: Workload) -> Connection:
    workload.disconnect()
    return workload.connect(Server.OTHER)


def finish(victim: Connection) -> None:
    # The write is concurrent with the successor's, so it may also succeed, if it took effect before that.
    with contextlib.suppress(Failure):
        victim.receive()
    with contextlib.suppress(Failure):
        victim.close()


def await_other_server(workload: Workload) -> None:
    """An NFS server restarts after a freeze."""

    def serves() -> bool:
        workload.service.connect(workload.volume, Server.OTHER).close()
        return True

    until(f"the other server of {workload} serves", serves)


def frozen_server(world: World) -> None:
    """A request that a frozen server has not read takes no effect after a write through another server."""
    workloads = [workload for workload in world.workloads if workload.service.name in ("s3", "nbd", "nfs")]
    with world.paused(workloads):
        victims = dict(zip(workloads, in_parallel("move to the other server", move, workloads)))
        # The NFS clients open their file. The NBD server must stay without the image's lock.
        in_parallel("write", lambda each: each.write(SLOT), [each for each in workloads if each.service.name == "nfs"])
        with frozen(list({pid for workload in workloads for pid in workload.service.server_processes(Server.OTHER)})):
            for workload, victim in victims.items():
                victim.send("write", SLOT, content(workload.volume.name, SLOT, workload.model.begin(SLOT)))
            world.wait(FREEZE_SECONDS)
            in_parallel("take over", succeed, workloads)
        world.say("the servers have resumed")
        in_parallel("end the old writes", finish, victims.values())
        in_parallel("keep the successor's write", check_successors_write_stands, workloads)
        in_parallel("serve again", await_other_server, workloads)


def client(world: World) -> None:
    """None takes effect after its successor's. Only users of the files, directories and images that it held wait."""
    for is_erasure in (True, False) if world.is_long else (world.random.random() < 0.5,):
        freeze(world, world.of_kind(is_erasure), world.of_kind(not is_erasure))
        die(world, world.of_kind(not is_erasure))


def freeze(world: World, workloads: list[Workload], bystanders: list[Workload]) -> None:
    """The victims freeze together with their servers, as on a host that hangs. Their successors use other servers."""
    # The other servers have read the bystanders' files. From now on, the bystanders write only files that they hold.
    with world.keeping_size(bystanders), world.paused(workloads):
        victims = dict(zip(workloads, in_parallel("move to the other server", move, workloads)))
        servers = server_processes(world, Server.OTHER)
        with contextlib.ExitStack() as freezing:
            with queued_writes(world, victims, Server.OTHER):
                freezing.enter_context(frozen([*servers, *(victim.pid for victim in victims.values())]))
            world.say("clients are frozen")
            world.expect_progress(bystanders, world.deadline(9))
            in_parallel("take over", succeed, workloads)
            world.say("their successors have written")
        in_parallel("end the old writes", finish, victims.values())
        in_parallel("keep the successor's write", check_successors_write_stands, workloads)
        in_parallel("serve again", await_other_server, workloads)


def die(world: World, workloads: list[Workload]) -> None:
    """The victims die, and their servers live on."""
    with world.paused(workloads):
        victims = {workload: workload.connection for workload in workloads}
        with queued_writes(world, victims, Server.MAIN):
            for victim in victims.values():
                victim.begin_to_die()
        world.say("clients are dead")
        in_parallel("take over", succeed, workloads)
        world.say("their successors have written")
        in_parallel("end the old clients", Connection.kill, victims.values())
        in_parallel("keep the successor's write", check_successors_write_stands, workloads)
