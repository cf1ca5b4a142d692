"""Runs one scenario in namespaces of its own. Needs root."""

import argparse
import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from . import disks, failover, manual
from .site import Site

SCENARIOS = {
    "floating-address": failover.floating_address,
    "ipv6": failover.ipv6,
    "nfs-restart": failover.nfs_restart,
    "lost-host": failover.lost_host,
    "smart": disks.smart,
    "manual-blocks": manual.every_block_has_a_test,
    "manual-hosts": manual.managed_hosts,
    "manual-monitors": manual.monitors_by_hand,
}
# When the scenario ends, the kernel ends all processes in these namespaces and removes their mounts and networks. The
# shell is their first process, and collects the orphans.
NAMESPACES = "setpriv --pdeathsig KILL unshare --net --mount --pid --mount-proc --kill-child".split()
FIRST_PROCESS = ["bash", "-c", '"$@"; exit', "harness"]


def main() -> int:
    parser = argparse.ArgumentParser("hosts", description=__doc__)
    parser.add_argument("scenario", choices=SCENARIOS)
    parser.add_argument("--program", type=Path, required=True, help="Test this `ika`")
    parser.add_argument("--packages", type=Path, action="append", default=[], help="Show these packages as installed")
    parser.add_argument("--inside", type=Path, help=argparse.SUPPRESS)
    arguments = parser.parse_args()
    if arguments.inside:
        if os.getppid() != 1:
            sys.exit("--inside is only for the harness's own namespaces")
        SCENARIOS[arguments.scenario](Site(arguments.inside, arguments.program.resolve(), arguments.packages))
        return 0
    with tempfile.TemporaryDirectory(prefix="ika-") as root:
        again = [*NAMESPACES, *FIRST_PROCESS, sys.executable, "-B", "-u", "-m", __package__, *sys.argv[1:]]
        status = subprocess.run([*again, f"--inside={root}"], check=False).returncode
        if status:
            for log in Path(root).glob("*/data/log"):
                shutil.copytree(log, f"{root}-log/{log.parts[-3]}")
            print(f"the logs are in {root}-log")
    return status


sys.exit(main())
