"""Two storage hosts and a tie-breaker, set up in the ways of docs/operating/two-hosts.md, lose the link between them."""

from pathlib import Path

from situations.checks import expect, until

from .failover import FLOATING, Bucket, Repeater, only_holder
from .site import Host, Site, say, wait_for_replicas

CLUSTER_FILE = """
goal = "host"
hosts = [
    { names = ["node1", "node2"], devices = ["/srv/disk"] },
    { names = ["node3"], roles = ["mon"] },
]
"""
MACHINE_ROOM = Path(__file__).parents[4] / "docs/operating/machine-room.md"
# With this data source, cloud-init asks no metadata service.
CLOUD_SETTINGS = """
datasource_list: ["None"]
system_info: { distro: debian, paths: { cloud_dir: /srv/cloud, run_dir: /srv/run } }
"""


def join_with_cloud_init(first: Host, host: Host) -> None:
    """Runs the modules that the manual's user data needs."""
    user_data = MACHINE_ROOM.read_text().partition("```yaml\n")[2].partition("```")[0]
    (host.srv / "user-data").write_text(user_data.replace("TOKEN", first.ika("auth join-token --monitor")["token"]))
    (host.srv / "settings").write_text(CLOUD_SETTINGS)
    host.run("cloud-init schema --config-file /srv/user-data")
    for module in "write_files", "runcmd":
        host.run(f"CLOUD_CFG=/srv/settings cloud-init --file /srv/user-data single --name {module}")
    host.run("sh /srv/cloud/instances/*/scripts/runcmd")


def join(first: Host, host: Host, options: str) -> None:
    token = first.ika("auth join-token --monitor")["token"]
    host.run(f"ika join --mon {first.address} --token {token} {options}")


def from_a_server(site: Site) -> None:
    first, second, third = (site.add_host() for _ in range(3))
    first.run(f"ika server /var/lib/ika --listen {first.address} >/srv/summary 2>/srv/log &")
    until("the server is ready", lambda: first.run("cat /srv/summary"), 300)
    join(first, second, "--osds 1")
    join(first, third, "--tie-breaker")
    lose_the_link(first, second, "drop")


def from_a_file(site: Site) -> None:
    first, second, third = (site.add_host() for _ in range(3))
    for host in first, second:
        host.run("truncate --size=2G /srv/disk")
    (first.srv / "cluster.toml").write_text(CLUSTER_FILE)
    first.run(f"ika init --listen {first.address} --device /srv/disk && ika cluster apply /srv/cluster.toml")
    join_with_cloud_init(first, third)
    join_with_cloud_init(first, second)
    lose_the_link(first, second, "reject with tcp reset")


def lose_the_link(first: Host, second: Host, verdict: str) -> None:
    """A firewall on each host gives the TCP packets of the other this verdict of nftables, and drops all others."""
    wait_for_replicas(first, 2)
    say(first.run(f"ika host floating-address set {FLOATING}").strip())
    first.wait_for_health()
    until("a host may fail", lambda: first.ika("protection")["survives"] == "any 1 disk or host")
    bucket = Bucket(first, FLOATING)
    uploader = Repeater("the S3 client", bucket.put)
    uploader.continues()

    say(f"cutting the link: {verdict}")
    for host, other in (first, second), (second, first):
        # The resets of the other firewall must arrive.
        steps = "tcp flags rst accept", f"ip protocol tcp {verdict}", "drop"
        rules = "".join(f"ip saddr {other.address} {step}; " for step in steps)
        host.run(f"nft 'table ip cut {{ chain link {{ type filter hook input priority 0; {rules}}}; }}'")
    report = until("a host is cut off", lambda: first.checks().get("HOST_CUT_OFF"), 120, 1)
    (serving,) = [node["name"] for node in first.ika("osd tree up")["nodes"] if node["type"] == "host"]
    loser = second if serving == first.name else first
    expect(f"host {loser} cannot reach" in str(report), f"{serving} serves, and health says {report}")
    until("only the serving host has the address", lambda: only_holder([first, second], FLOATING).name == serving)
    uploader.continues()

    say("the link is back")
    for host in first, second:
        host.run("nft delete table ip cut")
    first.wait_for_health()
    only_holder([first, second], FLOATING)
    uploader.continues()
    uploader.end()
    bucket.check(uploader.count)
