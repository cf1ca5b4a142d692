"""Hosts and directories that return from an older copy, are cloned, or are lost right after an assurance."""

import contextlib
import json
import shlex
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path

from ..checks import PATIENCE, expect, in_parallel, until
from ..client import Cause, Failure
from ..hosts import Host, frozen, kill, system
from ..server import SingleServer
from ..services import Server
from ..workload import Workload
from ..world import World
from .damage import differing_pgs

# Long enough for every workload to write, and for a clone to disturb its original.
STAY_SECONDS = 20
# Long enough for the shards to store that all of them have the last write.
COMMIT_FLOOR_SECONDS = 3


@contextlib.contextmanager
def copies(world: World, host: Host, paths: list[Path]) -> Iterator[dict[Path, Path]]:
    """Copies the paths at one instant of the running host, as a snapshot of its machine does."""
    with tempfile.TemporaryDirectory(dir=world.cluster.root) as parent:
        targets = {path: Path(parent, str(number)) for number, path in enumerate(paths)}
        with frozen(host.processes()):
            for path, target in targets.items():
                system("cp", "--archive", "--one-file-system", "--sparse=always", path, target)
        yield targets


def put_back(copied: dict[Path, Path]) -> None:
    """Keeps the directories and mount points themselves."""
    for path, copy in copied.items():
        if path.is_dir():
            mounts = [child for child in path.iterdir() if child.is_mount()]
            for child in set(path.iterdir()) - set(mounts):
                system("rm", "--recursive", child)
        system("cp", "--archive", "--sparse=always", "--no-target-directory", copy, path)


@contextlib.contextmanager
def newer_data(world: World) -> Iterator[None]:
    """Creates a pool, a volume of each service and further writes, all of which must outlast the block."""
    cluster = world.cluster
    cluster.create_pool("newer", "test")
    cluster.run(f"object -p newer put witness {__file__}")
    spares = world.create_spares(is_erasure=True)
    in_parallel("close the spare volumes", Workload.disconnect, spares)
    world.wait(STAY_SECONDS)
    yield
    expect(cluster.run("object -p newer get witness -") == Path(__file__).read_text(), "the newer pool has changed")
    in_parallel("verify the newer volumes", Workload.verify, spares)
    in_parallel("remove the newer volumes", Workload.destroy, spares)
    cluster.run("osd pool rm newer newer --yes-i-really-really-mean-it")


def expect_equal_replicas(world: World) -> None:
    world.cluster.wait_until_clean()
    with world.paused():
        until("all replicas and shards agree", lambda: not differing_pgs(world))


def older_host(world: World) -> None:
    """Nothing newer is deleted or overwritten, and the OSD recovers. The monitor catches up, or names its remedy."""
    cluster = world.cluster
    leader = cluster.leader()
    host = next(host for host in cluster.with_role("mon") if host in cluster.osd_hosts and host != leader)
    monitor = cluster.directory(host) / cluster.daemon(host, "mon")
    log = cluster.directory(host) / "log" / f"{monitor.name}.log"
    with copies(world, host, cluster.storage(host)) as copied, newer_data(world):
        world.say(f"{host} returns from its copy")
        before = cluster.boots()[cluster.osd_hosts.index(host)]
        with cluster.powered_off([host]):
            cluster.save_logs()
            put_back(copied)
        until("its OSD has booted", lambda: cluster.boots()[cluster.osd_hosts.index(host)][0] > before[0])
        # Only a leader that has received the lost acknowledgements stops the monitor.
        names_remedy = lambda: f"Move {monitor} aside" in log.read_text()
        until("the monitor has stopped or caught up", lambda: names_remedy() or not world.health.checks())
        if names_remedy():
            world.say("the monitor has stopped, and is replaced")
            shutil.rmtree(monitor)
            cluster.join(host)
        world.health.wait_until_ok()
        expect_equal_replicas(world)


def clone_host(world: World) -> None:
    """The original is not disturbed, and the clone is refused. The clone has the same paths, and another address."""
    cluster = world.cluster
    for original in cluster.hosts["west1"], cluster.hosts["west2"]:
        clone = cluster.network.add_host(f"{original}-clone")
        with copies(world, original, cluster.storage(original)) as copied:
            metadata = next(cluster.directory(original).glob("osd.*"))
            binds = [*copied.items(), (metadata, copied[cluster.storage(original)[1]])]
            script = "".join(f"mount --bind {copy} {path}; " for path, copy in binds) + 'exec "$@"'
            machine = [*clone.prefix, *shlex.split("unshare --mount --pid --fork --mount-proc --kill-child sh -ec")]
            machine += [script, "clone"]
            data = f"--data {cluster.directory(original)}"
            state = lambda: (cluster.boots(), cluster.daemons(original), cluster.json("mon dump")["mons"])
            before = state()
            reported = lambda: json.loads(cluster.run(f"config-key get host/{original}/status"))["daemons"]
            report = reported()
            world.say(f"a clone of {original} starts")
            cluster.spawn(f"{clone}-agent", [*machine, *cluster.words(f"host run {data}")])
            world.wait(STAY_SECONDS)
            expect(reported() == report, f"the clone has reported for its original: {reported()}")
            kill(clone.processes())
            move = [*machine, *cluster.words(f"host set-address {clone.address} {data}")]
            moved = subprocess.run(move, capture_output=True, text=True, timeout=PATIENCE)
            expect(moved.returncode and f"clone of host {original}" in moved.stderr, f"the clone may move: {moved}")
            expect(state() == before, f"the clone has disturbed the cluster: {before} has become {state()}")
            world.expect_progress()


def wait_for_assurance(world: World, level: str, verdict: str) -> None:
    """Returns as soon as ika gives this verdict on the loss of any one disk or host."""

    def is_given() -> bool:
        answer = world.cluster.json("protection")["levels"][level]
        expect(answer["verdict"] == verdict, json.dumps(answer))
        return True

    until(f"the cluster survives any {level}", is_given)


def use_server(world: World, workloads: list[Workload], server: Server) -> None:
    """Stands in for a load balancer."""
    with world.paused(workloads):
        for workload in workloads:
            workload.server = server
            workload.disconnect()


def use_remaining_gateway(world: World, lost: Host | None) -> list[Workload]:
    """Sends the S3 clients to a gateway on another host than `lost`, and returns them."""
    uploaders = [workload for workload in world.workloads if workload.service.name == "s3"]
    use_server(world, uploaders, Server.OTHER if lost == world.cluster.with_role("s3")[0] else Server.MAIN)
    return uploaders


def assured_host(world: World) -> None:
    """All acknowledged data remains, and all services continue. Each loss follows the previous host's return."""
    cluster = world.cluster
    for host in world.random.sample(list(cluster.hosts.values()), len(cluster.hosts)):
        uploaders = use_remaining_gateway(world, host)
        wait_for_assurance(world, "host", "keeps_serving")
        with cluster.powered_off([host]):
            world.say(f"{host} is lost")
            world.expect_progress()
            with world.paused():
                verify = lambda each: each.verify(each.server if each in uploaders else Server.OTHER)
                in_parallel("verify the data", verify, world.workloads)
            world.expect_progress()
        until(f"{host} has returned", lambda: len(cluster.up_osds()) == len(cluster.osd_hosts))
    use_remaining_gateway(world, None)


def single_server(world: World) -> SingleServer:
    assert isinstance(world.cluster, SingleServer)
    return world.cluster


@contextlib.contextmanager
def server_off(world: World) -> Iterator[None]:
    """The block must start the server again. The clients that have failed meanwhile connect again."""
    with world.tolerating(Cause.OTHER, world.workloads):
        single_server(world).power_off()
        yield
        world.expect_progress()
        with world.paused():
            for workload in world.workloads:
                with contextlib.suppress(Failure):
                    workload.disconnect()


def assured_directory(world: World) -> None:
    """All acknowledged data and keys remain, and all services continue after one command."""
    server = single_server(world)
    first, *others = server.directories
    for directory in first, world.random.choice(others):
        wait_for_assurance(world, "disk", "keeps_serving")
        # The last change before the loss.
        name = f"client.{directory.parent.name}"
        key = server.run(f"auth get-or-create-key {name} mon 'allow r'")
        with server_off(world):
            world.say(f"{directory} is lost")
            server.empty(directory)
            server.power_on("--accept-loss")
        expect(server.run(f"auth get-key {name}") == key, "the newest key has changed")
        with world.paused():
            in_parallel("verify the data", Workload.verify, world.workloads)


def check_older_first_directory(world: World, path: Path) -> None:
    server = single_server(world)
    first = server.directories[0]
    with server_off(world):
        server.power_on("--monitors 1")
    with copies(world, server.site, [path]) as copied, newer_data(world), server_off(world):
        world.say(f"{path} returns from its copy")
        server.save_logs()
        put_back(copied)
        # A monitor that counted up with each start would in the end overtake the OSDs.
        for _ in range(3):
            message = server.refusal(server.command(), server.site)
            expect("older copy" in message and "`ika mon rebuild" in message, f"no cause and remedy in: {message}")
        world.say("the server stops, and names the remedy")
        # The manual's remedy for a server, which rebuilds the monitor by itself.
        server.power_off()
        server.empty(first)
        server.power_on("--accept-loss --monitors 3")
    world.check_aftermath()


def older_monitor(world: World) -> None:
    """Nothing newer is deleted or overwritten. A server with one monitor stops, and names the cause and remedy."""
    check_older_first_directory(world, next(single_server(world).directories[0].glob("mon.*")))


def older_directory(world: World) -> None:
    """As for the monitor if the directory has the only one. ika repairs any other."""
    server = single_server(world)
    check_older_first_directory(world, server.directories[0])
    with copies(world, server.site, [world.random.choice(server.directories)]) as copied, newer_data(world):
        # A known limit: shards cannot tell a write of the last second that one of them has lost from an unfinished one.
        coded = world.of_kind(is_erasure=True)
        in_parallel("finish the requests in flight", Workload.pause, coded)
        world.wait(COMMIT_FLOOR_SECONDS)
        with server_off(world):
            world.say("a directory returns from its copy")
            for workload in coded:
                workload.resume()
            put_back(copied)
            server.power_on()
        expect_equal_replicas(world)


def clone_directory(world: World) -> None:
    """The original is not disturbed, and a server in the copies is refused."""
    server = single_server(world)
    with copies(world, server.site, server.directories) as copied:
        state = lambda: (server.boots(), server.daemons(server.site))
        before = state()
        first = copied[server.directories[0]]
        ports = "--s3-port 7481 --dashboard-port 8081 --mon-port 3301"
        for directories in " ".join(map(str, copied.values())), f"{first} --degraded", f"{first} --accept-loss":
            for options in "", ports:
                message = server.refusal(f"server {directories} {options}", server.site)
                expect("is a copy of" in message, f"`server {directories} {options}` is refused with: {message}")
        # On another machine, the copy has no record of running daemons.
        shutil.rmtree(first / "run")
        clone = server.network.add_host("clone")
        message = server.refusal(f"server {' '.join(map(str, copied.values()))} --listen {clone.address}", clone)
        expect("is a copy of" in message, f"the copy on another host is refused with: {message}")
        world.expect_progress()
        expect(state() == before, f"the copy has disturbed the server: {before} has become {state()}")
