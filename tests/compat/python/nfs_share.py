"""`ika nfs share` on a new server, and what `ika mount` says while it waits. Needs a network namespace of its own."""

import json
import os
import socket
import subprocess
import tempfile
import time

IKA = os.environ["IKA"]
SHARE = "nfs share home --clients 127.0.0.1 --owner 1000:100"


def run(*words, **variables):
    environment = {**os.environ, "IKA_CONFIG": "data/ika.toml", **variables}
    return subprocess.run(words, env=environment, capture_output=True, text=True, timeout=400, check=False)


def ika(line):
    done = run(IKA, *line.split())
    assert done.returncode == 0, done
    return done.stdout + done.stderr


def refused(line, cause, **variables):
    done = run(IKA, *line.split(), **variables)
    assert done.returncode != 0 and cause in done.stderr, done


def wait_until(what, condition):
    deadline = time.monotonic() + 180
    while not condition():
        assert time.monotonic() < deadline, f"timed out waiting until {what}"
        time.sleep(0.5)


def listens(port):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def copy_as(uid):
    url = f"nfs://127.0.0.1/home/from{uid}?version=4"
    return run("setpriv", f"--reuid={uid}", "--regid=100", "--clear-groups", "nfs-cp", "/etc/os-release", url)


def check():
    wait_until("the server serves", lambda: run(IKA, "health", "--probe", "--timeout", "5").returncode == 0)
    created = ika("fs volume create home")
    assert created == "file system 'home' created\n", created
    refused(SHARE, "install the packages nfs-ganesha", PATH="/nonexistent")
    refused("nfs share home --owner 1000", "--clients")
    refused("nfs share home --clients 127.0.0.1 --owner root", "squashes root")
    refused("nfs share home --clients everyone --owner 7", "invalid client address")
    assert json.loads(ika("nfs export ls main --format json")) == [] and not listens(2049)

    with socket.create_server(("", 2049)):
        refused(SHARE, "systemctl disable --now nfs-ganesha")
    wait_until("the agent has restarted the NFS server", lambda: listens(2049))
    assert "mount -t nfs -o vers=4.1 one:/home" in ika(SHARE)
    copies = [copy_as(uid) for uid in (1000, 1001, 0)]
    assert [copy.returncode == 0 for copy in copies] == [True, False, False], copies
    assert json.loads(ika(f"{SHARE} --format json"))["bind"] == "/home"
    refused("nfs share home --clients 127.0.0.1 --owner 1001", "belongs to user 1000")
    ika("fs volume create own --uid 1002")
    assert "already exists" in ika("fs volume create own --uid 1002")
    refused("fs volume create own --uid 7", "was created for the owner 1002:0")
    refused("nfs share own --clients 127.0.0.1 --owner 1001", "belongs to user 1002")

    ika("join --data data --role mon,mgr,s3,mds")
    wait_until("the NFS server has stopped", lambda: "nfs.one" not in ika("host ls"))
    refused(SHARE, "no host has the role `nfs`")
    ika("join --data data --role mon,mgr,s3")
    wait_until("the MDS has stopped", lambda: "mds.one" not in ika("host ls"))
    os.mkdir("mnt")
    refused("mount home mnt --timeout 10s", "waiting for a metadata server of `home`")


with tempfile.TemporaryDirectory() as directory:
    os.chdir(directory)
    with subprocess.Popen([IKA, "server", "data", "--host", "one"]) as server:
        try:
            check()
        finally:
            server.terminate()
