"""Two rooms with two storage hosts each, and the bytes that cross the link between them."""

import contextlib
import json
import subprocess
from collections.abc import Iterator

from ..checks import until
from ..hosts import Host, system
from .hosts import ThreeHosts


class TwoRooms(ThreeHosts):
    """Each pool has two replicas in each room. The clients and their gateway are on `site`, in the room `near`."""

    roles = {"site": "mon,mgr,s3", "second": "osd", "third": "osd", "fourth": "osd"}

    def start(self, mds_session_timeout: int = 0) -> None:
        self.osd_hosts = list(self.hosts.values())
        self.rooms: dict[str, list[Host]] = {"near": self.osd_hosts[:2], "far": self.osd_hosts[2:]}
        self.found(f"{self.disk(self.site)} --role {self.roles['site']}")
        for host in self.osd_hosts[1:]:
            self.enter(host, f"{self.disk(host)} --role osd")
        until("four OSDs are up", lambda: len(self.up_osds()) == 4)
        for room, hosts in self.rooms.items():
            self.run(f"osd crush add-bucket {room} room root=default")
            for host in hosts:
                self.run(f"osd crush move {host} room={room}")
        self.run("osd crush rule create-stretch rooms default room")
        self.create_pool("images", "rbd")
        until("the gateway has its pools", lambda: ".s3.data" in self.json("osd pool ls"))
        for pool in self.json("osd pool ls"):
            for option in "size 4", "min_size 2", "crush_rule rooms":
                self.run(f"osd pool set {pool} {option}")
        until("the balancer is off", lambda: self.attempt("balancer off").returncode == 0)
        near, far = ("{ " + ", ".join(host.address for host in hosts) + " }" for hosts in self.rooms.values())
        rules = "".join(f"ip saddr {a} ip daddr {b} counter name crossed; " for a, b in ((near, far), (far, near)))
        chain = f"chain link {{ type filter hook forward priority 0; {rules}}}"
        system("nft", f"table ip rooms {{ counter crossed {{ }}; {chain}; }}")

    def prefer(self, room: str) -> None:
        """Puts all primaries into a room."""
        self.run(f"osd set-primary-location {room}")
        osds = self.osds_on(self.rooms[room])
        is_placed = lambda pg: pg["acting_primary"] in osds and len(pg["acting"]) == 4
        until(f"all primaries are in the room {room}", lambda: all(map(is_placed, self.pgs())), 300)
        self.wait_until_clean()

    @contextlib.contextmanager
    def neighbours_cut(self) -> Iterator[None]:
        """Separates the hosts of the far room from each other, while the monitors may mark neither down."""
        self.run("osd set nodown")
        with self.network.partition(self.rooms["far"][:1], self.rooms["far"][1:]):
            yield
        self.run("osd unset nodown")

    @contextlib.contextmanager
    def relay_cut_off(self) -> Iterator[None]:
        """Separates a host of the far room, which is the relay of about half of the PGs, from all other hosts."""
        with self.network.partition(self.osd_hosts[-1:], self.osd_hosts[:-1]):
            yield
        until("four OSDs are up", lambda: len(self.up_osds()) == 4)

    def crossed_bytes(self) -> int:
        """The bytes of all IP packets between the rooms so far, in both directions."""
        reply = json.loads(subprocess.check_output(["nft", "--json", "list", "counter", "ip", "rooms", "crossed"]))
        return sum(item["counter"]["bytes"] for item in reply["nftables"] if "counter" in item)
