"""Runs one scenario in namespaces of its own. Needs root."""

import argparse
import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Callable, Mapping
from pathlib import Path

from .site import Site

# When the scenario ends, the kernel ends all processes in these namespaces and removes their mounts and networks. The
# shell is their first process, and collects the orphans.
NAMESPACES = "setpriv --pdeathsig KILL unshare --net --mount --pid --mount-proc --kill-child".split()
FIRST_PROCESS = ["bash", "-c", '"$@"; exit', "harness"]


def launch(package: str, scenarios: Mapping[str, Callable[[Site], None]]) -> int:
    """The main function of `package`. Returns its exit status."""
    parser = argparse.ArgumentParser(package, description=__doc__)
    parser.add_argument("scenario", choices=scenarios)
    parser.add_argument("--program", type=Path, required=True, help="Test this `ika`")
    parser.add_argument("--packages", type=Path, action="append", default=[], help="Show these packages as installed")
    parser.add_argument("--inside", type=Path, help=argparse.SUPPRESS)
    arguments = parser.parse_args()
    if arguments.inside:
        if os.getppid() != 1:
            sys.exit("--inside is only for the harness's own namespaces")
        scenarios[arguments.scenario](Site(arguments.inside, arguments.program.resolve(), arguments.packages))
        return 0
    with tempfile.TemporaryDirectory(prefix="ika-") as root:
        again = [*NAMESPACES, *FIRST_PROCESS, sys.executable, "-B", "-u", "-m", package, *sys.argv[1:]]
        status = subprocess.run([*again, f"--inside={root}"], check=False).returncode
        if status:
            for log in Path(root).glob("*/data/log"):
                shutil.copytree(log, f"{root}-log/{log.parts[-3]}")
            print(f"the logs are in {root}-log")
    return status
