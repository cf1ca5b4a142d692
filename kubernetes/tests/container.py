"""Enters a container that the JSON argument describes: its own root directory, mounts, user and environment.

The root holds the host's system directories, the image's programs and the pod's volumes. The container shares the
test's network and process namespaces, and has no seccomp filter or cgroup.
"""

import ctypes
import json
import os
import sys
from pathlib import Path

CLONE_NEWNS = 0x20000
MS_RDONLY, MS_REMOUNT, MS_BIND, MS_REC = 1, 32, 4096, 16384
libc = ctypes.CDLL(None, use_errno=True)


def check(result, what):
    if result != 0:
        raise OSError(ctypes.get_errno(), what)


def mount(source, target, kind, flags):
    check(libc.mount(source.encode(), bytes(target), kind, ctypes.c_ulong(flags), None), f"mount {source} on {target}")


def enter(root, mounts, user, is_privileged, is_read_only, environment, command):
    root = Path(root)
    check(libc.unshare(CLONE_NEWNS), "unshare")
    mount("root", root, b"tmpfs", 0)
    root.chmod(0o755)
    for path, source, is_protected in sorted(mounts):
        # As in most images, /var/run is /run.
        target = root / path.replace("/var/run/", "/run/").lstrip("/")
        target.parent.mkdir(parents=True, exist_ok=True)
        if not target.exists():
            target.mkdir() if os.path.isdir(source) else target.touch()
        mount(source, target, None, MS_BIND | MS_REC)
        if is_protected:
            mount(source, target, None, MS_BIND | MS_REMOUNT | MS_RDONLY)
    (root / "var").mkdir(exist_ok=True)
    (root / "var/run").symlink_to("/run")
    if is_read_only:
        mount("root", root, None, MS_BIND | MS_REMOUNT | MS_RDONLY)
    os.chroot(root)
    os.chdir("/")
    limits = [] if is_privileged else ["--bounding-set=-all", "--inh-caps=-all", "--no-new-privs"]
    identity = [f"--reuid={user}", f"--regid={user}", "--clear-groups"]
    os.execve("/usr/bin/setpriv", ["setpriv", *identity, *limits, "--", *command], environment)


if __name__ == "__main__":
    enter(**json.loads(sys.argv[1]))
