"""Runs the shell blocks of the manual's pages about installation, hosts and monitors, as the pages have them.

Only TOKEN, FILE, /dev/sdb and an OSD's id are replaced. The hosts have no systemd, so the agent runs the daemons;
`deploy/test-install` covers the units and the packages.
"""

import os
import re
import secrets
import uuid

from manual import markdown
from situations.checks import expect, until

from .failover import FLOATING, Bucket, curl, only_holder
from .site import say, wait_for_replicas

# The blocks that the scenarios below run, by page and heading.
MANAGED = {
    "install": {"Three hosts in three commands": 2},
    "hosts": dict.fromkeys(["Floating address", "Racks", "Maintenance", "Remove a host", "Lose the monitors"], 1)
    | {"Daemon options": 2},
}
BY_HAND = {
    "monitors": dict.fromkeys(
        [
            "Creating and adding monitors",
            "Changing a monitor's address",
            "Replacing a monitor",
            "A monitor from an older copy",
            "Recovering from a surviving monitor",
            "Recovering after the loss of all monitors",
        ],
        1,
    ),
}


def blocks_of(page):
    by_heading = {}
    for heading, text in markdown.blocks(f"docs/operating/{page}.md", "sh", "bash", "shell"):
        by_heading.setdefault(heading, []).append(text)
    return by_heading


def every_block_has_a_test(_site):
    for page, tested in (MANAGED | BY_HAND).items():
        found = {heading: len(blocks) for heading, blocks in blocks_of(page).items()}
        expect(found == tested, f"{page}.md has the shell blocks {found}, and hosts/manual.py runs {tested}")


class Reader:
    """Hands out each block once."""

    def __init__(self, pages):
        self._unread = {heading: blocks for page in pages for heading, blocks in blocks_of(page).items()}

    def block(self, heading):
        say(heading)
        return self._unread[heading].pop(0)

    def lines(self, heading):
        return [line for line in self.block(heading).splitlines() if line and not line.startswith("#")]

    def finish(self):
        expect(not any(self._unread.values()), f"these blocks did not run: {self._unread}")


def wait_for_quorum(host, size):
    until(f"{size} monitors have a quorum", lambda: len(host.ika("quorum_status")["quorum_names"]) == size)


def managed_hosts(site):
    manual, hosts = Reader(MANAGED), [site.add_host() for _ in range(4)]
    node1, node2, node3, node4 = hosts
    init, *joins = manual.lines("Three hosts in three commands")
    token = re.search(r"ika-join-\S+", node1.run(init.replace("/dev/sdb", site.add_disk())))[0]

    def join(host, line):
        host.run(line.replace("TOKEN", token).replace("/dev/sdb", site.add_disk()))

    for host, line in zip([node2, node3], joins, strict=True):
        join(host, line)
    printed = node1.run(manual.block("Three hosts in three commands"))
    expect(all(host.name in printed for host in hosts[:3]), printed)
    curl(re.search(r"http://\S+", printed)[0])
    wait_for_replicas(node1, 3)
    node1.wait_for_health()

    node1.run(manual.block("Floating address"))
    only_holder(hosts, FLOATING)
    Bucket(node1, FLOATING).put(0)

    subject = f"-subj /CN=node3 -addext subjectAltName=IP:{node3.address}"
    node3.run(
        f"openssl req -x509 -newkey rsa:2048 -nodes {subject} -keyout /etc/ika/tls.key -out /etc/ika/tls.crt -days 1"
    )
    node3.run(manual.block("Daemon options"))
    node3.run(manual.block("Daemon options").replace("osd.3", "osd.2"))
    node3.run(f"curl -fsS --noproxy '*' --cacert /etc/ika/tls.crt https://{node3.address}:7480/-/health")

    join(node4, joins[0])
    node1.run(manual.block("Racks"))
    expect("rack2" in str(node1.ika("osd find 3")), "osd.3 is not in the rack")
    wait_for_replicas(node1, 3)
    node1.wait_for_health()
    node1.run(manual.block("Maintenance"))
    node1.wait_for_health()
    node1.run(manual.block("Remove a host"))
    expect([host["name"] for host in node1.ika("host ls")] == ["node1", "node3", "node4"], "node2 is still listed")
    wait_for_quorum(node1, 3)
    node1.wait_for_health()

    for host in node2, node3, node4:
        host.power_off()
    node1.run(manual.block("Lose the monitors"))
    for host in node3, node4:
        host.run(f"mv /var/lib/ika/mon.{host} /var/lib/ika/mon.old; ika join")
    wait_for_quorum(node1, 3)
    node1.wait_for_health()
    expect(node1.run("ika object -p photos get greeting -") == "hello\n", "the object is lost")
    manual.finish()


def monitors_by_hand(site):
    manual, host, running = Reader(BY_HAND), site.add_host(), {}
    for last_byte in 2, 4, 22:
        host.run(f"ip address add 192.0.2.{last_byte}/24 dev eth0")
    monitors = ["192.0.2.1:3300", "192.0.2.2:3300"]
    (host.srv / "ika.toml").write_text(
        f"cluster = '{uuid.uuid4()}'\nkey = '{secrets.token_hex(32)}'\nmonitors = {monitors}\n"
    )
    os.environ["IKA_CONFIG"] = "/srv/ika.toml"

    def run(*lines):
        """Each `run` command gets a terminal of its own."""
        for line in lines:
            if daemon := re.match(r"ika (\w+) run --id (\w+)", line):
                running[f"{daemon[1]}.{daemon[2]}"] = host.start(line)
            else:
                host.run(line.replace("FILE", "/srv/backup"))

    def stop(*names):
        for name in names:
            running[name].terminate()
            running[name].wait()

    def start_osds():
        run(*(f"ika osd run --id {osd} --data /srv/osd.{osd} --listen {host.address} --host h{osd}" for osd in (0, 1)))

    def check_data():
        expect(host.run("ika object -p photos get greeting - --timeout 120") == "hello\n", "the object is lost")
        expect(host.run("ika config-key get kept").strip() == "value", "the key is lost")

    run(*manual.lines("Creating and adding monitors"))
    wait_for_quorum(host, 3)
    run(*(f"ika osd create --id {osd} --data /srv/osd.{osd} --growing" for osd in (0, 1)))
    start_osds()
    run("ika config set global osd_pool_default_size 2", "ika osd pool create photos", "ika config-key set kept value")
    run("echo hello | ika object -p photos put greeting -", "ika mon backup FILE")

    stop("mon.b")
    run(*manual.lines("Changing a monitor's address"))
    until("the map has the new address", lambda: "192.0.2.22:3300" in host.run("ika mon dump"))
    wait_for_quorum(host, 3)
    (host.srv / "ika.toml").write_text((host.srv / "ika.toml").read_text().replace("192.0.2.2:", "192.0.2.22:"))

    stop("mon.b")
    run(*manual.lines("Replacing a monitor"))
    wait_for_quorum(host, 3)

    stop("mon.b", "mon.d", "mon.a")
    run(*manual.lines("Recovering from a surviving monitor"))
    wait_for_quorum(host, 1)
    check_data()

    stop("osd.0", "osd.1", "mon.a")
    run("rm -r /srv/mon.*", *manual.lines("Recovering after the loss of all monitors"))
    run("ika mon run --id a --data /srv/mon.a")
    start_osds()
    check_data()

    stop("mon.a")
    run("cp -a /srv/mon.a /srv/snapshot", "ika mon run --id a --data /srv/mon.a")
    run("ika osd pool create newer 4", "echo later | ika object -p newer put note - --timeout 120")
    stop("osd.0", "osd.1", "mon.a")
    run("rm -r /srv/mon.a", "mv /srv/snapshot /srv/mon.a", *manual.lines("A monitor from an older copy"))
    run("ika mon run --id a --data /srv/mon.a")
    start_osds()
    check_data()
    expect(host.run("ika object -p newer get note - --timeout 120") == "later\n", "the newer pool is lost")
    manual.finish()
