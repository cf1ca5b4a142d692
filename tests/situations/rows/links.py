"""Links that are full, reads that avoid them, and a host that loses its address."""

import random
import time

from ..checks import expect, in_parallel, until
from ..client import Cause
from ..hosts import system
from ..services.s3 import S3
from ..world import World

MIB = 1 << 20
UPLOADS, UPLOAD_BYTES = 3, 4 * MIB
# The headers of TCP, TLS and ika add about 7 %, and the daemons of the sender's host also talk.
OVERHEAD_MAX = 1.25


def full_links(world: World) -> None:
    """Transfers finish. No OSD goes down, no client is fenced, and no byte is sent twice."""
    cluster, host = world.cluster, world.cluster.hosts["west1"]
    gateway = next(service for service in world.services if isinstance(service, S3)).gateway(host)
    body, keys = random.randbytes(UPLOAD_BYTES), [f"/full-links/key{number}" for number in range(UPLOADS)]
    gateway.request("PUT", "/full-links")
    cluster.create_pool("distant", "test")
    cluster.wait_until_clean()
    boots, source = cluster.boots(), cluster.root / "upload"
    source.write_bytes(body * UPLOADS)
    world.say("all links have 10 Mbit/s")
    with cluster.network.limited(list(cluster.hosts.values()), "10mbit"):
        in_parallel("upload", lambda key: gateway.request("PUT", key, body), keys, 300)
        world.expect_progress()
        # The tie-breaker has no OSD, so nearly all that it sends is this object.
        before = cluster.site.sent_bytes()
        cluster.run(f"object -p distant put large {source} --striper", cluster.site)
        times = (cluster.site.sent_bytes() - before) / (UPLOADS * UPLOAD_BYTES)
        world.say(f"the client has sent {times:.2f} times its data")
        expect(times < OVERHEAD_MAX, f"the client has sent {times:.2f} times its data")
    expect(cluster.boots() == boots, f"OSDs went down: their epochs {boots} have become {cluster.boots()}")
    for key in keys:
        expect(gateway.request("GET", key) == body, f"{key} has other data")
        gateway.request("DELETE", key)
    gateway.request("DELETE", "/full-links")
    cluster.run("osd pool rm distant distant --yes-i-really-really-mean-it")


def near_reads(world: World) -> None:
    """A large read takes its data from the replica on the reader's host."""
    cluster, body = world.cluster, random.randbytes(16 * MIB)
    source, target = cluster.root / "upload", cluster.root / "download"
    source.write_bytes(body)
    cluster.create_pool("everywhere", "test")
    cluster.run(f"osd pool set everywhere size {len(cluster.osd_hosts)}")
    cluster.wait_until_clean()
    cluster.run(f"object -p everywhere put large {source}")
    with world.paused():
        for host in cluster.osd_hosts:
            before = host.received_bytes()
            # Only the first host has the administrator's key.
            system(*host.prefix, *cluster.words(f"object -p everywhere get large {target}"))
            share = (host.received_bytes() - before) / len(body)
            expect(target.read_bytes() == body, f"{host} has read other data")
            expect(share < 0.15, f"{host} has received {share:.0%} of the object over the network")
            target.unlink()
    cluster.run("osd pool rm everywhere everywhere --yes-i-really-really-mean-it")


def changed_address(world: World) -> None:
    """The host's OSD stays down, and health names the address and the remedy."""
    cluster, host, lease = world.cluster, world.cluster.hosts["west2"], "192.0.2.200"
    with world.tolerating(Cause.RETRY, world.workloads):
        world.say(f"{host} gets the address {lease} instead of {host.address}")
        system("ip", "route", "add", lease, "dev", host.name)
        system(*host.prefix, "ip", "address", "add", lease, "dev", "eth0")
        system(*host.prefix, "ip", "address", "del", f"{host.address}/32", "dev", "eth0")
        began = time.monotonic()
        world.health.wait_for("HOST_ADDRESS_LOST", host.name, host.address, "ika host set-address", seconds=90)
        world.say(f"health has named the address after {time.monotonic() - began:.0f} s")
        world.expect_settled_map(20)
        system(*host.prefix, "ip", "address", "add", host.address, "dev", "eth0")
        system(*host.prefix, "ip", "address", "del", f"{lease}/32", "dev", "eth0")
        system("ip", "route", "del", lease, "dev", host.name)
        until("the OSD is up again", lambda: len(cluster.up_osds()) == len(cluster.osd_hosts))
