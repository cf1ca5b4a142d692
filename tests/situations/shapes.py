"""Clusters of other shapes, which are set up with the commands of their guides."""

import shutil
from pathlib import Path

from .checks import in_parallel, until
from .cluster import DEVICE_BYTES, Cluster
from .hosts import Host


class Shape(Cluster):
    """The first host is `site`. Gateways have a load balancer, because these clusters lose whole hosts."""

    has_load_balancer = True

    def __init__(self, program: Path, root: Path) -> None:
        # An upgrade needs a program that the harness may replace.
        self._original = program
        super().__init__(root / "ika", root)
        self.install()

    def install(self) -> None:
        shutil.copy(self._original, self.root / "ika.new")
        (self.root / "ika.new").replace(self.program)

    def disk(self, host: Host, number: int = 0) -> str:
        """The option for a new disk."""
        path = self.root / f"{host}-{number}.img"
        with path.open("wb") as device:
            device.truncate(DEVICE_BYTES)
        return f"--device {path}"

    def enter(self, host: Host, options: str) -> None:
        self.run(f"join --mon {self.site.address} --token {self._token} {self.place(host)} {options}", host)

    def found(self, options: str) -> None:
        self.run(f"init {self.place(self.site)} {options}", self.site)
        self.set_up_recovery()
        self._token = self.run("auth join-token --monitor").strip()

    def finish(self, goal: str) -> None:
        def is_protected() -> bool:
            report = self.json("protection")
            return bool(report["goal_met"] and report["levels"].get(goal, {}).get("verdict") == "keeps_serving")

        until(f"the cluster survives the loss of a {goal}", is_protected, 300)
        until("the balancer is off", lambda: self.attempt("balancer off").returncode == 0)

    def osds_on(self, hosts: list[Host]) -> set[int]:
        nodes = self.json("osd tree")["nodes"]
        return {osd for node in nodes if node["name"] in map(str, hosts) for osd in node["children"]}


class TwoHosts(Shape):
    """Two storage hosts with two disks each, and a tie-breaker."""

    roles = {"site": "mon,mgr,s3,mds", "second": "mon,mgr,s3,mds", "third": "mon"}
    has_erasure = False

    def start(self, mds_session_timeout: int) -> None:
        self.osd_hosts = self.with_role("s3")
        first, second = (f"{self.disk(host, 0)} {self.disk(host, 1)}" for host in self.osd_hosts)
        self.found(first)
        self.enter(self.hosts["second"], second)
        self.enter(self.hosts["third"], "--tie-breaker")
        self.finish("host")


class Racks(Shape):
    """Four racks from a cluster file. The first letter of a host is its rack, and `site` is in rack `s`."""

    roles = {"site": "mon,mgr", "a1": "mon,s3", "a2": "mgr,mds", "b1": "mon,s3", "b2": "mds", "c1": "osd"}

    def rack(self, name: str) -> list[Host]:
        return [host for host in self.hosts.values() if host.name.startswith(name)]

    def start(self, mds_session_timeout: int) -> None:
        self.osd_hosts = list(self.hosts.values())
        self.found(f"{self.disk(self.site)} --role {self.roles['site']}")
        lines = ['goal = "rack"', f"locations = {[f'rack={rack}' for rack in 'sabc']}"]
        for name, roles in self.roles.items():
            lines += ["[[hosts]]", f"names = ['{name}']", f"location = 'rack={name[0]}'", f"roles = {roles.split(',')}"]
        (self.root / "cluster.toml").write_text("\n".join(lines))
        self.run(f"cluster apply {self.root / 'cluster.toml'}")
        in_parallel("join", lambda host: self.enter(host, self.disk(host)), self.osd_hosts[1:], 300)
        self.run("osd erasure-code-profile set two-and-two k=2 m=2 crush-failure-domain=rack")
        self.finish("rack")
