"""What the rows need to know about a service. Each module here has a `Service` and a `Client`."""

from __future__ import annotations

import enum
import os
import subprocess
from abc import ABC, abstractmethod
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from ..client import Client, Connection
from ..hosts import Host, descendants, kill

if TYPE_CHECKING:
    from ..cluster import Cluster


class Server(enum.Enum):
    """Each service runs twice. Workloads use the main server, and verification the other."""

    MAIN = "main"
    OTHER = "other"


@dataclass(frozen=True)
class Volume:
    name: str
    is_erasure: bool


class Service(ABC):
    name: str
    client: type[Client]
    # What a clone may store of its own for each slot that it has inherited.
    copied_bytes = 0
    has_pool_snapshots = False
    # The application tag of the data pools.
    application: str | None = None

    def __init__(self, cluster: Cluster, environment: dict[str, str]) -> None:
        self.cluster = cluster
        self.environment = {**os.environ, **environment}
        self._servers: dict[Server, subprocess.Popen[bytes]] = {}

    def __str__(self) -> str:
        return self.name

    def pool(self, is_erasure: bool) -> str:
        return f"{self.name}-{'erasure' if is_erasure else 'replicated'}"

    def prepare(self) -> None:
        """Creates the pools, and whatever else the servers need."""
        for is_erasure in False, True:
            self.cluster.create_pool(self.pool(is_erasure), self.application, is_erasure)

    def create(self, volume: Volume) -> None:
        """Creates an empty volume."""

    @abstractmethod
    def client_arguments(self, volume: Volume, server: Server) -> tuple[object, ...]: ...

    def connect(self, volume: Volume, server: Server) -> Connection:
        return Connection(volume.name, self.environment, self.client, *self.client_arguments(volume, server))

    def server_command(self, server: Server) -> list[str] | None:
        """`None` if the clients talk to the cluster themselves."""
        return None

    def start_server(self, server: Server) -> None:
        if words := self.server_command(server):
            self._servers[server] = self.cluster.serve(f"{self}-{server.value}", words)

    def server_processes(self, server: Server) -> list[int]:
        process = self._servers.get(server)
        return [process.pid, *descendants(process.pid)] if process else []

    def crash_server(self, server: Server) -> None:
        """Kills a server and starts it again."""
        kill(self.server_processes(server))
        self.start_server(server)

    def collect_garbage(self) -> None:
        """Frees the space of deleted data now, if the service delays that."""

    @abstractmethod
    def is_affected(self, volume: Volume, report: dict[str, Any]) -> bool:
        """Whether the output of `ika affected` names slot 0 of the volume."""

    def guarded_pools(self) -> dict[str, str]:
        """The pools that the monitors must protect, each with a word by which the refusal names the user."""
        return {}

    def create_deadlines(self) -> None:
        """Stores things that expire in days or months, and credentials that expire at once."""

    def check_deadlines(self, host: Host) -> None:
        """Tries to make a host with a wrong clock end those things early, or accept those credentials."""
