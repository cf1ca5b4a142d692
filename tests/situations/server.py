"""A cluster of one `ika server` with several directories, each on a file system of its own."""

import shutil
import subprocess
from pathlib import Path

from .checks import expect, in_parallel, until
from .cluster import Cluster
from .hosts import kill, system

# The erasure code 2+2 needs four.
DIRECTORIES = 4


class SingleServer(Cluster):
    roles = {"site": "mon,mgr,s3,mds"}

    def __init__(self, program: Path, root: Path) -> None:
        super().__init__(program, root)
        others = [root / f"disk{number}" / "ika" for number in range(1, DIRECTORIES)]
        self.directories = [self.directory(self.site), *others]

    def start(self, mds_session_timeout: int) -> None:
        for directory in self.directories:
            directory.parent.mkdir()
            system("mount", "-t", "tmpfs", "-o", "size=4g", "disk", directory.parent)
        self.power_on(f"--listen {self.site.address}")
        self.set_up_recovery()
        timeout = f"--session-timeout {mds_session_timeout}s"
        self.run(f"host options set mds --data {self.directory(self.site)} -- {timeout}", self.site)
        self.join(self.site, f"--role {self.roles['site']}")
        until("the balancer is off", lambda: self.attempt("balancer off").returncode == 0)
        self.run("osd erasure-code-profile set two-and-two k=2 m=2 crush-failure-domain=osd")

    def command(self, options: str = "") -> str:
        return f"server {' '.join(map(str, self.directories))} {options}"

    def power_on(self, options: str = "", wrapper: tuple[str, ...] = ()) -> None:
        def wait_until_ready(server: subprocess.Popen[bytes]) -> None:
            assert server.stdout
            is_ready = any(b"is ready" in line for line in server.stdout)
            expect(is_ready, f"the server has ended: {(self.logs / 'server.log').read_text()[-600:]}")

        words = self.words(self.command(options), self.site)
        program = words.index(str(self.program))
        server = self.spawn("server", [*words[:program], *wrapper, *words[program:]])
        # The server's output has no other reader, and must stay open.
        self._server = server
        in_parallel("start the server", wait_until_ready, [server])

    def power_off(self) -> None:
        kill(self.site.processes())

    def empty(self, directory: Path) -> None:
        self.save_logs()
        shutil.rmtree(directory)
        directory.mkdir()
