"""Follows a page as its reader does: types each command, and checks its exit status and its output."""

import re
import time

from hosts.site import Host, Site, say
from situations.checks import Violation, expect
from situations.hosts import kill

from .output import matches
from .page import Command, PowerOff, Section
from .terminal import HOME, Job, Terminal

# The commands that keep their terminal, with what they print when they are ready.
JOBS = {"server": "is ready", "nbd run": "serves on", "job worker": "runs the jobs"}
JOB = re.compile(rf"(?:\w+=(?:'[^']*'|\S*) )*ika ({'|'.join(JOBS)})\b(?!.*--(?:dry-run|uninstall))")
# These commands change nothing. The reader repeats them until they print what the page shows.
QUERY = re.compile(
    r"ika (status|health|progress|df|du$|why|what-if|durability|forecast|top|tell \S+ ops|affected|protection$|osd (df|dump|pool in-use)"
    r"|(\S+ ){1,3}(ls|du|show|stat|status)\b)|curl -s |df |aws (s3 ls|s3api head-object) "
)
WAIT_SECONDS = 300
# The home directory in the pages.
SHOWN_HOME = "/home/ada"


class Reader:
    """Replaces the placeholder TOKEN by the newest join token, and each disk by an empty loop device."""

    def __init__(self, site: Site, page: str) -> None:
        self._site = site
        self._page = page
        self._hosts: dict[str, Host] = {}
        self._terminals: dict[str, Terminal] = {}
        self._jobs: dict[tuple[str, str], Job] = {}
        self._devices: dict[tuple[str, str], str] = {}
        # Everything that the commands have printed.
        self.transcript = ""

    def host(self, name: str) -> Host:
        while name not in self._hosts:
            host = self._site.add_host()
            self._hosts[host.name] = host
            self._terminals[host.name] = Terminal(host)
        return self._hosts[name]

    def follow(self, section: Section) -> None:
        for step in section.steps:
            self.host(step.host)
            try:
                if isinstance(step, PowerOff):
                    self._power_off(step.host)
                else:
                    self.type(step)
            except Violation as violation:
                raise Violation(f"{self._page}:{step.line}: {violation}") from None

    def type(self, command: Command) -> None:
        say(f"{command.host}$ {command.text}")
        text = self._without_placeholders(command)
        job = JOB.match(text)
        printed = self._start(command, text, job[1]) if job else self._run(command, text)
        self.transcript += printed
        print(printed, end="")

    def _without_placeholders(self, command: Command) -> str:
        def device(name: re.Match[str]) -> str:
            if (command.host, name[0]) not in self._devices:
                self._devices[command.host, name[0]] = self._site.add_disk("8G")
            return self._devices[command.host, name[0]]

        text = re.sub(r"/dev/(sd[a-z]|nvme0n1)\b", device, command.text)
        return re.sub(r"\bTOKEN\b", lambda _: re.findall(r"ika-join-\S+", self.transcript)[-1], text)

    def _as_shown(self, printed: str) -> str:
        for (_, name), device in self._devices.items():
            printed = re.sub(rf"{device}(?!\d)", name, printed)
        return printed.replace(HOME, SHOWN_HOME)

    def _run(self, command: Command, text: str) -> str:
        deadline = time.monotonic() + (WAIT_SECONDS if QUERY.match(text) else 0)
        while True:
            status, printed = self._terminals[command.host].run(text)
            printed = self._as_shown(printed)
            if status == command.status and (command.shown is None or matches(command.shown, printed)):
                return printed
            expect(time.monotonic() < deadline, f"`{command.text}` exited with {status}{difference(command, printed)}")
            time.sleep(0.5)

    def _start(self, command: Command, text: str, kind: str) -> str:
        """First ends the same command, which still has the terminal."""
        terminal = self._terminals[command.host]
        if earlier := self._jobs.pop((command.host, kind), None):
            status = terminal.interrupt(earlier)
            expect(status == 0, f"`ika {kind}` exited with {status} after Ctrl-C:\n{earlier.printed()}")
        job = self._jobs[command.host, kind] = terminal.start(text.removesuffix("&"))
        deadline = time.monotonic() + WAIT_SECONDS
        while True:
            printed = self._as_shown(job.printed())
            # The command goes on to print its log.
            if JOBS[kind] in printed and matches([*(command.shown or []), "…"], printed):
                return printed
            expect(terminal.is_running(job), f"`{command.text}` has ended{difference(command, job.printed())}")
            expect(time.monotonic() < deadline, f"`{command.text}` is not ready{difference(command, printed)}")
            time.sleep(0.1)

    def _power_off(self, name: str) -> None:
        """Only the reader's shell survives."""
        say(f"{name} loses power")
        shell = self._terminals[name].pid()
        kill([pid for pid in self._hosts[name].processes() if pid != shell])
        self._jobs = {key: job for key, job in self._jobs.items() if key[0] != name}


def difference(command: Command, printed: str) -> str:
    shown = "" if command.shown is None else "\nThe page shows:\n" + "\n".join(command.shown)
    return f". It printed:\n{printed}{shown}"
