"""Counts the requests and bytes of ika and of restic on MinIO behind 50 ms of delay, and prints a table.

Usage: backup_costs.py, in an empty directory, with the environment of backups.py. Both programs have their caches. ika
reads a volume, and restic a local copy of its files. The bytes include the HTTP headers.
"""

import http.client
import http.server
import os
import pathlib
import threading
import time

from backups import CLEANUP, MIB, RANDOM, ask, cluster, digest, ika, job_until, kill, mounted, run, start_minio, worker

DELAY_SECONDS = 0.05
# The start, the end, the bytes and the text of each request.
CALLS = []


class Link(http.server.BaseHTTPRequestHandler):
    protocol_version, disable_nagle_algorithm = "HTTP/1.1", True

    def forward(self):
        began, body = time.monotonic(), self.rfile.read(int(self.headers.get("Content-Length", 0)))
        time.sleep(DELAY_SECONDS)
        connection = http.client.HTTPConnection("127.0.0.1", self.server.minio_port, timeout=240)
        connection.request(self.command, self.path, body or None, dict(self.headers))
        reply = connection.getresponse()
        data = reply.read()
        connection.close()
        CALLS.append((began, time.monotonic(), len(body) + len(data) + len(f"{self.headers}{reply.headers}"), self.requestline))
        self.send_response_only(reply.status)
        for name, value in ({"Content-Length": len(data)} | dict(reply.getheaders())).items():
            if name != "Transfer-Encoding":
                self.send_header(name, value)
        self.end_headers()
        self.wfile.write(data)

    do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = forward


def measure(work, *arguments):
    """The requests, the KiB, the round trips in series, and the seconds."""
    CALLS.clear()
    start = time.monotonic()
    work(*arguments)
    rounds = free = 0
    for began, ended, _, text in sorted(CALLS, key=lambda call: call[1]):
        rounds, free = (rounds + 1, ended) if began >= free else (rounds, free)
        if "SHOW_REQUESTS" in os.environ:
            print(f"{rounds} {text[:90]}")
    return len(CALLS), sum(call[2] for call in CALLS) >> 10, rounds, round(time.monotonic() - start, 1)


def write(roots, files):
    for root in roots:
        for name, data in files.items():
            (root / name).parent.mkdir(parents=True, exist_ok=True)
            (root / name).write_bytes(data)


def compare(location, mount):
    restic = [os.environ["NEW_RESTIC"], "--repo", f"{location}/restic"]
    run(*restic, "init")
    small = {f"{number % 16}/{number // 2}/{number}": RANDOM.randbytes(600) for number in range(600)}
    photos = {f"photos/{number}": RANDOM.randbytes(400_000) for number in range(100)}
    dump = RANDOM.randbytes(24 * MIB)
    steps = {
        "First backup": small | photos | {"dump": dump},
        "Nothing changed": {},
        "1 % of the files changed": {name: data[::-1] for name, data in list((small | photos).items())[::100]},
        "A row at the top of the dump": {"dump": b"a new row\n" + dump},
    }
    rows = {}
    for step, files in steps.items():
        write([mount, pathlib.Path("source")], files)
        rows[step] = measure(ika, "backup create far volume:home"), measure(run, *restic, "backup", "source")
    rows["Restore on a new machine"] = (measure(ika, "backup restore far volume:home --to volume:home/copy"),
                                        measure(run, *restic, "--cache-dir", "new", "restore", "latest", "--target", "copy"))
    run(os.environ["NEW_RESTIC"], "--repo", f"{location}/ika", "restore", "latest", "--target", "by-restic")
    for name in steps["First backup"]:
        assert digest(mount / "volumes/copy" / name) == digest(f"by-restic/files/{name}") == digest(f"source/{name}"), name
    print("| ika / restic | Requests | KiB | Round trips in series | Seconds |\n" + "| --- " * 5 + "|")
    for step, (own, other) in rows.items():
        print(f"| {step} |", *(f"{a:,} / {b:,} |" for a, b in zip(own, other, strict=True)), flush=True)
    assert all(own[0] <= 2 * other[0] for own, other in rows.values())
    assert sum(own[1] for own, _ in rows.values()) <= 2 * sum(other[1] for _, other in rows.values())


def check_nights():
    """The runs of a schedule use the cache."""
    def night(count):
        ika("job run nightly")
        job_until("nightly", "has run", lambda job: job["successes"] == count)
    ika("image create demo/disk --size 1M")
    ika(f"backup schedule nightly far image:demo/disk --verify-within 0 --at {time.strftime('%H:%M', time.gmtime(time.time() - 3600))}")
    process = worker("only")
    requests = [measure(night, count)[0] for count in range(1, 7)]
    kill(process)
    print(f"The runs of a schedule made {requests} requests.")
    assert len(ask("backup ls far image:demo/disk")) == 6 and requests[-1] <= requests[1]


if __name__ == "__main__":
    pathlib.Path("passphrase").write_text("correct horse\n")
    os.environ["XDG_CACHE_HOME"] = os.path.abspath("cache")
    with CLEANUP, cluster("a"), mounted() as mount:
        http.server.ThreadingHTTPServer.request_queue_size = 64
        link = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Link)
        link.minio_port = start_minio()
        threading.Thread(target=link.serve_forever, daemon=True).start()
        location = f"s3:http://127.0.0.1:{link.server_port}/backups"
        ika(f"remote add far {location}/ika --passphrase-file passphrase")
        compare(location, mount)
        check_nights()
