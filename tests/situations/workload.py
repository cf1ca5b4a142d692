"""A paced loop of writes, deletions, snapshots and reads on one volume, which compares every read with the model."""

import contextlib
import os
import random
import threading
import time
from dataclasses import dataclass
from typing import Any

from .checks import Violation
from .client import BASE, Cause, Connection, Failure
from .model import ERASURE_SLOT_BYTES, LONE_SLOTS, SLOT_BYTES, SLOTS, Model
from .services import Server, Service, Volume

PAUSE_SECONDS = 0.5
STEPS_PER_SNAPSHOT = 20
SNAPSHOTS_KEPT = 2


@dataclass(frozen=True)
class Request:
    """A call that has succeeded. Its time includes the calls that failed right before it."""

    method: str
    began: float
    ended: float

    @property
    def seconds(self) -> float:
        return self.ended - self.began


class Workload:
    def __init__(self, service: Service, volume: Volume, seed: int) -> None:
        self.service, self.volume = service, volume
        self.model = Model(volume.name)
        self._is_paused = True
        self._in_step = threading.Lock()
        self.tolerated = {Cause.RETRY}
        # If set, the workload only overwrites these slots, and so keeps the space that it takes.
        self._steady_slots: list[int] = []
        self.takes_snapshots = True
        self.violations: list[Exception] = []
        self.writes = 0
        # When the newest acknowledged write began and ended, and the longest time between two acknowledgements.
        self.write_began = self.write_ended = time.monotonic()
        self.longest_wait = 0.0
        self.requests: list[Request] = []
        self._waiting_since: float | None = None
        self.server = Server.MAIN
        self._random = random.Random(f"{seed} {volume.name}")
        self._steps = 0
        self._doomed_snapshots: list[str] = []
        self._connection: Connection | None = None

    def __str__(self) -> str:
        return self.volume.name

    @property
    def connection(self) -> Connection:
        return self._connection or self.connect(self.server)

    def connect(self, server: Server, takes_over: bool = True) -> Connection:
        """Replaces the connection without closing it."""
        self._connection = None
        connection = self.service.connect(self.volume, server)
        try:
            if takes_over:
                connection.call("take_over")
            connection.call("hold")
        except Failure:
            connection.kill()
            raise
        self._connection = connection
        return connection

    def disconnect(self) -> None:
        connection, self._connection = self._connection, None
        if connection:
            connection.close()

    def create(self) -> None:
        self.service.create(self.volume)
        for slot in SLOTS:
            self.write(slot)

    def add_history(self) -> None:
        """Leaves a clone and snapshots that share most of their data."""
        self.connection.call("clone")
        self.model.add_snapshot(BASE)
        for number in range(SNAPSHOTS_KEPT):
            for slot in SLOTS[number::4]:
                self.write(slot)
            self._snapshot(f"first{number}")

    def destroy(self) -> None:
        self.connection.call("destroy")
        self.connection.kill()
        self._connection = None

    def _request(self, method: str, *arguments: object) -> Any:
        began = self._waiting_since = self._waiting_since or time.monotonic()
        result = self.connection.call(method, *arguments)
        self.requests.append(Request(method, began, time.monotonic()))
        self._waiting_since = None
        return result

    def write(self, slot: int) -> None:
        began = time.monotonic()
        with self.model.change(slot) as data:
            self._request("write", slot, data)
        self.writes += 1
        self.longest_wait = max(self.longest_wait, self.stalled_for(), time.monotonic() - began)
        self.write_began, self.write_ended = began, time.monotonic()

    def verify(self, server: Server = Server.OTHER) -> None:
        """Reads everything as a new client, usually of the other server, which has seen none of the writes."""
        reader = self.service.connect(self.volume, server)
        with contextlib.closing(reader):
            for snapshot in None, *self.model.snapshots:
                for slot in SLOTS:
                    self.model.check(slot, snapshot, reader.call("read", slot, snapshot))

    def stored_bytes(self) -> int:
        """An upper bound, including replicas or parity."""
        slots, copied = self.model.stored_slots(), self.service.copied_bytes * len(SLOTS)
        if self.volume.is_erasure:
            return slots * ERASURE_SLOT_BYTES + 2 * copied
        return 3 * (slots * SLOT_BYTES + copied)

    def start(self) -> None:
        threading.Thread(target=self._run, name=str(self), daemon=True).start()
        self.resume()

    def pause(self) -> None:
        """Waits for the step in progress. The caller may then use the connection and the model."""
        with self._in_step:
            self._is_paused = True

    def resume(self) -> None:
        self.write_ended, self._waiting_since = time.monotonic(), None
        self._is_paused = False

    def keep_size(self, keeps: bool) -> None:
        """Call this while the workload is paused. The first write to a slot ends its sharing with the snapshots."""
        self._steady_slots = [0, 5, 10, 12] if keeps else []
        for slot in self._steady_slots:
            self.write(slot)

    def stalled_for(self) -> float:
        return 0 if self._is_paused else time.monotonic() - self.write_ended

    def fail(self, message: str) -> None:
        self.violations.append(Violation(f"{self}: {message}"))

    def _run(self) -> None:
        while not self.violations:
            # On an overloaded machine, the workloads leave the CPU to the daemons and the rows.
            overload = min(max(os.getloadavg()[0] / (os.cpu_count() or 1) / 3, 1), 3)
            time.sleep(overload * PAUSE_SECONDS * self._random.uniform(0.5, 1.5))
            with self._in_step:
                try:
                    if not self._is_paused:
                        self._step_or_recover()
                except Exception as error:
                    self.violations.append(error)

    def _step_or_recover(self) -> None:
        try:
            self._step()
        except Failure as failure:
            if failure.cause not in self.tolerated:
                raise Violation(f"a healthy client got an error: {failure}") from None
            if failure.cause is Cause.OTHER:
                with contextlib.suppress(Failure):
                    self.disconnect()

    def _step(self) -> None:
        self.write(self._random.choice(self._steady_slots or SLOTS))
        slot, snapshot = self._random.choice(SLOTS), self._random.choice([None, None, *self.model.snapshots])
        self._check(slot, snapshot)
        if self._steady_slots:
            return
        self._steps += 1
        if self._random.random() < 0.1:
            slot = self._random.choice(LONE_SLOTS)
            with self.model.change(slot, is_deletion=True):
                self._request("delete", slot)
        if self.takes_snapshots and self._steps % STEPS_PER_SNAPSHOT == 0:
            self._snapshot(f"step{self._steps}")
        while self._doomed_snapshots:
            self._request("remove_snapshot", self._doomed_snapshots[-1])
            self._doomed_snapshots.pop()

    def _check(self, slot: int, snapshot: str | None) -> None:
        """After a wrong reply, further reads show whether the data is lost or only this client is wrong."""
        data = self._request("read", slot, snapshot)
        try:
            self.model.check(slot, snapshot, data)
        except Violation as violation:
            again = "; ".join(f"{server.value}: {self._read_again(slot, snapshot, server)}" for server in Server)
            raise Violation(f"{violation}; new clients of each server got {again}") from None

    def _read_again(self, slot: int, snapshot: str | None, server: Server) -> str:
        try:
            with contextlib.closing(self.service.connect(self.volume, server)) as reader:
                self.model.check(slot, snapshot, reader.call("read", slot, snapshot))
        except Violation as violation:
            return str(violation)
        return "the right data"

    def _snapshot(self, name: str) -> None:
        # A snapshot whose creation fails may exist nevertheless.
        self._doomed_snapshots.append(name)
        self._request("create_snapshot", name)
        self._doomed_snapshots.pop()
        self.model.add_snapshot(name)
        for old in self.model.snapshots[1:-SNAPSHOTS_KEPT]:
            self.model.remove_snapshot(old)
            self._doomed_snapshots.append(old)
