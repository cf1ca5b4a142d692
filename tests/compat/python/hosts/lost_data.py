"""A server whose disks have lost metadata beyond its parity, objects, or their newest writes."""

import base64
import random
import re
import shutil
import signal

from situations.checks import expect, until
from situations.hosts import frozen, is_running, send

from .single_server import SingleServer, flip
from .site import Site, say


class Content:
    """Objects with long, random names and a large omap, so that each kind of metadata has blocks of its own."""

    def __init__(self, server, is_erasure: bool = False):
        chance, self.server = random.Random(1), server
        self.names = [base64.b64encode(chance.randbytes(750), b"._").decode() for _ in range(24)]
        self.values = [chance.randbytes(9000) for _ in range(5)]
        server.start()
        # A new store flushes once before it writes parity. All that follows is then in one table.
        until("the database has parity", lambda: list(server.first.glob("osd.0/db/*.sst.parity")))
        # This omap separates the maps from the log of the next pool's PG.
        server.create_pool("filler")
        server.run("object -p filler setomapval filler key", chance.randbytes(9000))
        if is_erasure:
            server.run("osd erasure-code-profile set code k=2 m=1 crush-failure-domain=osd")
        server.create_pool("p", "erasure code" if is_erasure else "replicated")
        self.pg = server.pg_of("p")
        for name in self.names:
            server.run(f"object -p p put {name} -", name.encode())
        for key, value in enumerate(self.values):
            server.run(f"object -p p setomapval index {key}", value)
        server.stop()
        server.save()

    def salvage(self, kind):
        """Damages one kind of metadata of osd.0, and repairs the store."""
        say(f"osd.0 loses {kind}")
        server, name = self.server, self.names[7][400:424].encode()
        # In a table, a PG's log precedes the names of the objects.
        find, loss = {
            "maps": (lambda table: table.find(b"Cmap/"), "the OSD's maps"),
            "log": (lambda table: table.find(name), f"the log of PG {self.pg}"),
            "names": (lambda table: table.rfind(name), f"unknown objects of PG {self.pg}"),
            "omap": (lambda table: table.find(self.values[2][4000:4032]), "omap entries of object"),
        }[kind]
        server.restore()
        store = server.first / "osd.0"
        for parity in store.glob("db/*.parity"):
            parity.unlink()
        for table in store.glob("db/*.sst"):
            if (offset := find(table.read_bytes())) >= 0:
                flip(table, offset)
        refused = server.attempt(f"store fsck {store} --repair")
        expect(refused.returncode == 8 and b"--accept-loss" in refused.stderr, str(refused))
        done = server.attempt(f"store fsck {store} --repair --accept-loss")
        expect(f"gave up {loss}" in done.stdout.decode(), str(done))

    def check(self, lost=None):
        """Only this kind of metadata may be incomplete."""
        server = self.server
        listed = set(server.run("object -p p ls").decode().split()) - {"index"}
        expect(listed < set(self.names) if lost == "names" else listed == set(self.names), f"{len(listed)} objects")
        name = min(listed)
        expect(server.run(f"object -p p get {name} -") == name.encode(), "an object has changed")
        if lost == "names":
            expect(f"pg {self.pg} " in str(server.checks().get("PG_DATA_LOST")), "health does not name the PG")
        elif lost != "log":
            if lost == "omap":
                expect(f"pg {self.pg} " in str(server.checks().get("PG_DATA_LOST")), "health does not name the PG")
                refused = server.attempt("object -p p listomapkeys index")
                expect(b"has lost omap entries" in refused.stderr, str(refused))
                server.run("object -p p rmxattr index ika.lost_omap")
            keys = server.run("object -p p listomapkeys index").split()
            expect((len(keys) < len(self.values)) == (lost == "omap"), f"the omap has {keys}")
        server.run(f"object -p p put {name} -", name.encode())


def salvaged_disk(site):
    server = SingleServer(site, 1)
    content = Content(server)
    for kind in "maps", "log", "names", "omap":
        content.salvage(kind)
        server.start(awaited="starting osd.0")
        content.check(lost=kind)
        server.power_off()


def salvaged_services(site: Site) -> None:
    """The only disk loses a part of the omaps of an image's object map, a bucket's index and a plain object."""
    server, chance = SingleServer(site, 1), random.Random(1)
    store, image, marker = server.first / "osd.0", chance.randbytes(5 << 20), chance.randbytes(9000)
    keys = {f"/bucket/key{number:02}": chance.randbytes(3000) for number in range(40)}
    server.start()
    until("the database has parity", lambda: list(store.glob("db/*.sst.parity")))
    server.run("image create first --size 4M")
    server.run("object -p rbd setomapval filler key", chance.randbytes(9000))
    # A table has the omaps in the order of their objects' creation, so the markers share blocks with the object map.
    server.run("object -p rbd setomapval before key", marker[:2000])
    server.run("image import - disk", image)
    server.run("object -p rbd setomapval after key", marker[2000:])
    server.s3.request("PUT", "/bucket")
    for key, data in keys.items():
        server.s3.request("PUT", key, data)
    server.stop()
    for parity in store.glob("db/*.parity"):
        parity.unlink()
    for table in store.glob("db/*.sst"):
        for part in marker[1000:1032], marker[5000:5032], keys["/bucket/key20"][1000:1032]:
            if (offset := table.read_bytes().find(part)) >= 0:
                flip(table, offset)
    given_up = server.run(f"store fsck {store} --repair --accept-loss")
    expect(b"rbd_object_map" in given_up, given_up.decode())
    server.start(awaited="starting osd.0")

    until("health reports the loss", lambda: "PG_DATA_LOST" in server.checks())
    export = server.attempt("image export disk -")
    expect(export.returncode and b"ika image pool repair" in export.stderr, str(export.stderr))
    until("`ika affected` names the object", lambda: b"rbd/after: lost omap" in server.attempt("affected").stdout)
    accept = "affected --forget-lost --yes-i-really-mean-it"
    refused = server.attempt(accept).stderr
    expect(b"`ika image pool repair rbd`" in refused and b"`ika s3 repair`" in refused, str(refused))
    say(server.run("image pool repair rbd").decode() + server.run("s3 repair").decode())
    expect(server.wait_until_it_says("is ready"), server.said())
    # An entry that has lost its inline data must not look like a deleted key.
    replies = {key: server.s3.send("GET", key) for key in keys}
    lost = {key for key, reply in replies.items() if reply != (200, keys[key])}
    expect(0 < len(lost) < 10 and all(replies[key][0] == 500 for key in lost), f"{lost} are lost")
    named = server.attempt("s3 bucket check bucket").stdout.decode()
    expect(all(key.removeprefix("/bucket/") in named for key in lost), f"{lost} are not all in: {named}")
    expect(server.run("image export disk -") == image, "the repaired image differs")
    server.run(accept)
    expect("PG_DATA_LOST" not in server.checks() and not server.run("object -p rbd listomapkeys after"), "a loss stays")


def salvaged_mirror(site):
    server = SingleServer(site, 2)
    content, directories = Content(server), server.directories
    for kind in "maps", "log", "names", "omap":
        content.salvage(kind)
        server.start()
        server.wait_for_state(content.pg, "clean")
        content.check()
        until("the replicas are equal", lambda: server.run("osd verify") or True, interval=2)
        server.power_off()
    for kind in "log", "omap":
        content.salvage(kind)
        say("the other disk is lost too")
        server.directories = directories[:1]
        server.start("--degraded", awaited="waiting for the OSDs")
        server.run("osd lost 1 --yes-i-really-mean-it")
        server.wait_for_state(content.pg, "incomplete")
        server.power_off()
        server.run(f"store mark-complete {server.first}/osd.0 --pgid {content.pg} --yes-i-really-mean-it")
        server.start("--degraded", awaited="waiting for the OSDs")
        content.check(lost=kind)
        server.power_off()
        server.directories = directories


def lost_store_files(site: Site) -> None:
    """A damaged journal record costs a single disk the writes from there on, and a mirror nothing."""
    for count in 1, 2:
        server = SingleServer(site, count)
        store = server.first / "osd.0"
        server.start()
        server.create_pool("p")
        server.s3.request("PUT", "/bucket")
        server.s3.request("PUT", "/bucket/key", b"data")
        names = ["before", "damaged-record", "later"]
        for name in names:
            server.run(f"object -p p put {name} -", b"data")
        server.power_off()
        flip(store / "block", (store / "block").read_bytes().index(b"damaged-record"))
        for loss in "the newest writes", "the MANIFEST":
            say(f"one disk of {count} loses {loss}")
            expect(not server.try_start() and "`ika store fsck" in server.said(), server.said())
            refused = server.attempt(f"store fsck {store} --repair")
            expect(refused.returncode == 8 and loss in refused.stderr.decode(), str(refused))
            server.run(f"store fsck {store} --repair --accept-loss")
            server.start()
            server.wait_for_state(server.pg_of("p"), "clean")
            expect(server.s3.request("GET", "/bucket/key") == b"data", "the S3 object has changed")
            listed = sorted(server.run("object -p p ls").decode().split())
            expect(listed == (names if count > 1 else names[:1]), f"the pool has {listed}")
            expect(("PG_DATA_LOST" in server.checks()) == (count == 1), str(server.checks()))
            server.run("affected --forget-lost --yes-i-really-mean-it")
            until("the replicas are equal", lambda: server.run("osd verify") or True, interval=2)
            until("the database has parity", lambda: any(store.glob("db/*.parity")))
            server.stop()
            for path in store.glob("db/MANIFEST*"):
                path.unlink()

    say("a table's parity is lost too, so the OSD is replaced")
    next(store.glob("db/*.sst.parity")).unlink()
    refused = server.attempt(f"store fsck {store} --repair --accept-loss")
    expect(b"replace this OSD" in refused.stderr, str(refused))
    server.start("--degraded")
    until("health names the OSD", lambda: "osd.0" in str(server.checks().get("OSD_DOWN")))
    server.stop()
    shutil.rmtree(store)
    server.start("--accept-loss")
    server.wait_for_state(server.pg_of("p"), "clean")
    expect(sorted(server.run("object -p p ls").decode().split()) == names, "objects are missing")


def shard_without_log(site: Site) -> None:
    """The other shards rebuild it. With too few of them, health names the PG, and the operator can recreate it."""
    server = SingleServer(site, 3)
    content = Content(server, is_erasure=True)
    content.salvage("log")
    server.start()
    server.wait_for_state(content.pg, "clean")
    content.check()
    position = server.json("osd map p any")["acting"].index(0)
    server.power_off()

    content.salvage("log")
    say("another disk is lost too")
    shard = f"{server.first}/osd.0 --pgid {content.pg}s{position}"
    refused = server.attempt(f"store mark-complete {shard} --yes-i-really-mean-it")
    expect(b"force-create-pg" in refused.stderr, str(refused))
    shutil.rmtree(server.directories[2])
    server.start("--accept-loss", awaited="waiting for the OSDs")
    until("health names the PG", lambda: f"pg {content.pg} " in str(server.checks().get("PG_AVAILABILITY")))
    until("osd.2 is marked lost", lambda: server.run("osd lost 2 --yes-i-really-mean-it") or True, interval=2)
    recreate = f"osd force-create-pg {content.pg} --yes-i-really-mean-it"
    until("the PG is recreated", lambda: server.run(recreate) or True, interval=2)
    server.wait_for_state(content.pg, "clean")
    server.run("object -p p put new -", b"data")
    expect(server.run("object -p p ls").split() == [b"new"], "a part of an old object is served")
    expect(f"pg {content.pg} " in str(server.checks().get("PG_DATA_LOST")), "health does not name the loss")


def unfound_object(site):
    """An image whose object was given up fails there, and does not read as zeros."""
    server, marker = SingleServer(site, 2), b"the data of the image "
    server.start()
    server.create_pool("p")
    pg = server.pg_of("p")
    server.run(f"down --data {server.first} --only osd.1")
    server.run("image import - p/disk", marker * 10000)
    server.stop()
    device = server.first / "osd.0/block"
    flip(device, device.read_bytes().rfind(marker * 200))
    server.start()
    until("the object is unfound", lambda: server.json(f"pg query {pg}")["num_unfound"])
    expect(server.attempt(f"pg mark_unfound_lost {pg} revert").returncode, "there is no older version")
    expect("PG_DATA_LOST" not in server.checks(), "a refused command has recorded a loss")
    server.run(f"pg mark_unfound_lost {pg} delete")
    export = server.attempt("image export p/disk -")
    expect(b"was lost with pg" in export.stderr and "PG_DATA_LOST" in server.checks(), str(export.stderr))
    until("`ika affected` names the image", lambda: b"image p/disk" in server.run("affected"))
    server.run("affected --forget-lost")
    expect(not any(server.run("image export p/disk -")), "the accepted loss does not read as zeros")


def lost_root_user(site):
    """The server keeps running for `ika s3 repair`, and then gives the root user its key again."""
    server = SingleServer(site, 1)
    server.start()
    server.s3.request("PUT", "/bucket")
    server.s3.request("PUT", "/bucket/key", b"data")
    partitions = [f"users.{number}" for number in range(16)]
    keys_of = lambda name: server.run(f"object -p .s3.meta listomapkeys {name}")
    lost = [name for name in partitions if re.search(rb"uroot|coperator", keys_of(name))]
    expect(lost, "no partition has the root user")
    for name in lost:
        say(f"{name} is lost")
        server.run(f"pg record-loss {server.json(f'osd map .s3.meta {name}')['pgid']}")
        server.run(f"object -p .s3.meta rm {name}")
        server.stop()
        server.start(awaited="`ika s3 repair`")
        server.run("s3 repair")
        expect(server.wait_until_it_says("is ready"), server.said())
        expect(server.s3.request("GET", "/bucket/key") == b"data", "the object has changed")


def lost_keys(site: Site) -> None:
    """The data of the keys in a lost leaf can be saved. It is freed only after the loss is accepted."""
    server, data = SingleServer(site, 1), random.Random(1).randbytes(5 << 20)
    objects_of = lambda pool: set(server.run(f"object -p {pool} ls").decode().split())
    server.start()
    server.s3.request("PUT", "/lost")
    server.s3.request("PUT", "/lost/key", data)
    (leaf,) = [name for name in objects_of(".s3.index") if not name.endswith(".root")]
    stripes = objects_of(".s3.data")
    server.s3.request("PUT", "/kept")
    server.s3.request("PUT", "/kept/key", data[1:])
    kept = objects_of(".s3.data") - stripes
    server.stop()
    server.start()
    server.run(f"pg record-loss {server.json(f'osd map .s3.index {leaf}')['pgid']}")
    server.run(f"object -p .s3.index rm {leaf}")
    unchecked = server.attempt("s3 repair --unreferenced")
    expect(unchecked.returncode and b"`ika s3 repair`" in unchecked.stderr, str(unchecked))
    server.run("s3 repair")
    saved = server.first.with_name("saved")
    remove = f"s3 repair --unreferenced --save {saved} --remove --yes-i-really-mean-it"
    refused = server.attempt(remove)
    expect(refused.returncode and b"--forget-lost" in refused.stderr, str(refused))
    server.run("affected --forget-lost --yes-i-really-mean-it")
    (found,) = server.json(remove)["unreferenced"]
    expect((found["bucket"], found["key"]) == ("lost", "key"), str(found))
    expect((saved / found["id"]).read_bytes() == data, "the saved file differs")
    server.run("s3 gc")
    expect(objects_of(".s3.data") == kept, f"the pool has {objects_of('.s3.data')}")
    expect(server.s3.request("GET", "/kept/key") == data[1:], "the object of the other bucket has changed")


def older_disk(site):
    """The power fails right after the only write since the copy of a disk, so no commit floor need cover it."""
    server = SingleServer(site, 3)
    server.start()
    server.run("osd erasure-code-profile set code k=2 m=1 crush-failure-domain=osd")
    server.create_pool("p", "erasure code")
    for directory in server.directories[1:]:
        server.run("object -p p put object -", b"old")
        server.wait_for_state(server.pg_of("p"), "clean")
        with frozen(server.processes()):
            server.save([directory])
        server.run("object -p p put object -", b"new")
        server.power_off()
        server.restore([directory])
        server.start()
        expect("boot first" in server.said(), server.said())
        expect(server.run("object -p p get object -") == b"new", f"the last write is lost: {server.said()}")

    say("no OSD boots while another has failed")
    # The addresses tell the processes apart.
    boots = lambda: re.findall(rb"osd\.0 (\S+) on .* boot", server.run("log last 1000"))
    before = len(boots())
    server.power_off()
    (server.first / "osd.2/block").write_bytes(b"")
    expect(not server.try_start() and "--degraded" in server.said(), server.said())
    server.start("--degraded")
    expect(len(set(boots()[before:])) == 1, server.run("log last 12").decode() + server.said())


def older_disk_after_stop(site: Site) -> None:
    """All OSDs stop in order right after the only write since the copy of a disk. Nothing orders their next boots."""
    cluster = SingleServer(site, 1)
    up = f"up --data {cluster.first} --mons 1 --mds 0 --erasure 2+1 --detach"
    cluster.run(up)
    cluster.run("osd erasure-code-profile set code k=2 m=1 crush-failure-domain=osd")
    cluster.create_pool("p", "erasure code")
    acting = cluster.json("osd map p any")["acting"]
    for osd in acting[0], acting[-1]:
        store = cluster.first / f"osd.{osd}"
        pids = [int((cluster.first / f"run/osd.{each}").read_text().split()[0]) for each in acting]
        cluster.run("object -p p put object -", b"old")
        cluster.wait_for_state(cluster.pg_of("p"), "clean")
        with frozen(pids):
            cluster.save([store])
        cluster.run("object -p p put object -", b"new")
        send(signal.SIGTERM, pids)
        until("the OSDs have stopped", lambda: not any(map(is_running, pids)))
        cluster.restore([store])
        cluster.run(up)
        expect(cluster.run("object -p p get object -") == b"new", f"the last write is lost with osd.{osd}")
