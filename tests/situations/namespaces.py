"""Runs a module again in namespaces of its own."""

import os
import subprocess
import sys
import tempfile
from pathlib import Path

from .__main__ import FIRST_PROCESS, NAMESPACES
from .hosts import system


def run_isolated(module: str, *words: str) -> int:
    """Repeats the command line with `--inside DIRECTORY`. All its processes and mounts end with it."""
    environment = {**os.environ, "PYTHONPATH": str(Path(__file__).resolve().parents[1])}
    with tempfile.TemporaryDirectory(prefix="ika-") as root:
        again = [sys.executable, "-B", "-m", module, *sys.argv[1:], *words, f"--inside={root}"]
        return subprocess.call([*NAMESPACES, *FIRST_PROCESS, *again], env=environment, start_new_session=True)


def prepare_inside() -> None:
    if os.getppid() != 1:
        sys.exit("--inside is only for the harness's own namespaces")
    system("mount", "-t", "tmpfs", "run", "/run")
