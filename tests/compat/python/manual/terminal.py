"""A reader's shell on one host. It keeps its variables, aliases and directory between commands."""

import os
import select
import sys
from pathlib import Path

from hosts.site import COMMAND_SECONDS, Host
from situations.checks import expect

# /srv belongs to the host.
HOME = "/srv/home"
# The program is built and on the PATH, so only this is left of ./dev.
DEV = '#!/bin/sh\n[ "$1" = install ] || exec ika "$@"\n'


class Job:
    """A command that keeps running, as in a terminal of its own."""

    def __init__(self, group: int, output: Path) -> None:
        self.group = group
        self._output = output

    def printed(self) -> str:
        return self._output.read_bytes().decode(errors="replace")


class Terminal:
    def __init__(self, host: Host) -> None:
        self._count = 0
        self._host = host
        home = host.srv / Path(HOME).name
        home.mkdir()
        (home / "dev").write_text(DEV)
        (home / "dev").chmod(0o755)
        # On a terminal, curl would show no progress either.
        (home / ".curlrc").write_text("no-progress-meter\n")
        self._outputs = host.srv.with_name("output")
        self._outputs.mkdir()
        # The AWS CLI is beside this Python, and MinIO's client in another group of the test tools.
        path = f"{Path(sys.executable).parent}:{Path(sys.prefix).with_name('conda-s3')}/bin:{os.environ['PATH']}"
        environment = {"PATH": path, "HOME": HOME, "LANG": "C.UTF-8", "AWS_EC2_METADATA_DISABLED": "true"}
        self._shell = host.open_shell(environment)
        self._ask("cd; shopt -s expand_aliases; set -o pipefail; echo 0")

    def _ask(self, script: str) -> int:
        """Runs a script that prints one number."""
        print(script, file=self._shell.stdin, flush=True)
        readable, _, _ = select.select([self._shell.stdout], [], [], COMMAND_SECONDS)
        expect(readable, f"waited {COMMAND_SECONDS} s on {self._host} for `{script}`")
        reply = self._shell.stdout.readline()
        expect(reply, f"the shell on {self._host} has ended at `{script}`")
        return int(reply)

    def _new_output(self) -> Path:
        # A pipe would stay open in the daemons that a command leaves behind.
        self._count += 1
        output = self._outputs / f"{self._count}.log"
        output.touch()
        return output

    def run(self, command: str) -> tuple[int, str]:
        """The exit status, and standard output mixed with standard error."""
        output = self._new_output()
        status = self._ask(f"{{ {command}\n}} </dev/null >>{output} 2>&1; echo $?")
        return status, output.read_bytes().decode(errors="replace")

    def start(self, command: str) -> Job:
        output = self._new_output()
        # With job control, the command gets a process group, and does not ignore SIGINT.
        return Job(self._ask(f"set -m; ( {command}\n) </dev/null >>{output} 2>&1 & set +m; echo $!"), output)

    def is_running(self, job: Job) -> bool:
        return self._ask(f"kill -0 {job.group} 2>/dev/null; echo $?") == 0

    def interrupt(self, job: Job) -> int:
        """Presses Ctrl-C, and returns the exit status."""
        return self._ask(f"kill -INT -- -{job.group}; wait {job.group}; echo $?")

    def pid(self) -> int:
        return self._ask("echo $$")
