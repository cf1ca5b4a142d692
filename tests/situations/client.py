"""Clients run in processes of their own, so that the harness can kill or freeze them and never blocks in their calls."""

import enum
import errno
import os
import pickle
import subprocess
import sys
from abc import ABC, abstractmethod
from collections.abc import Sequence
from typing import Any

from .checks import Violation
from .hosts import kill

# The snapshot that every volume keeps, and from which it is cloned if its service has clones.
BASE = "base"


class Cause(enum.Enum):
    FULL = "there is no space"
    RETRY = "the protocol tells the client to try again"
    OTHER = "any other error"


class Failure(Violation):
    """A call has returned an error. Its change may still take effect."""

    def __init__(self, message: str, cause: Cause = Cause.OTHER) -> None:
        super().__init__(message)
        self.cause = cause


class Client(ABC):
    """An open volume. A method that changes it returns once the service has acknowledged the change as durable."""

    @abstractmethod
    def write(self, slot: int, data: bytes) -> None: ...

    @abstractmethod
    def read(self, slot: int, snapshot: str | None) -> bytes:
        """Reads past the client's caches. A deleted slot reads as zeroes."""

    @abstractmethod
    def delete(self, slot: int) -> None:
        """Frees one of the lone slots."""

    @abstractmethod
    def create_snapshot(self, name: str) -> None: ...

    @abstractmethod
    def remove_snapshot(self, name: str) -> None:
        """Succeeds if there is no such snapshot."""

    @abstractmethod
    def destroy(self) -> None:
        """Closes and removes a volume without snapshots."""

    def clone(self) -> None:
        """Creates the snapshot `BASE`. A service with clones also replaces the volume with a clone of it."""
        self.create_snapshot(BASE)

    def begin_write(self, slot: int, data: bytes) -> None:
        """Does the part of a write that needs no OSD, such as filling a buffer."""
        self._unfinished = slot, data

    def finish_write(self) -> None:
        self.write(*self._unfinished)

    def hold(self) -> None:
        """Takes the locks and watches that an application would have."""

    def check_held(self) -> None:
        """Fails if one of those locks or watches was lost."""

    def take_over(self) -> None:
        """Fences the previous writer, if the service leaves that to the application."""

    def close(self) -> None:
        """Releases everything."""


def ika(*words: str, absent_is_ok: bool = False) -> None:
    """Runs a command for a client whose protocol has no equivalent."""
    # Like a library client, the command outlasts every outage.
    command = [os.environ["IKA_COMMAND"], *words, "--timeout", "15m"]
    result = subprocess.run(command, capture_output=True, text=True)
    if result.returncode and not (absent_is_ok and result.returncode == 3):
        raise Failure(
            f"`ika {' '.join(words)}`: {result.stderr}", Cause.FULL if result.returncode == 6 else Cause.OTHER
        )


class Connection:
    """The harness's end of a client process."""

    def __init__(
        self,
        name: str,
        environment: dict[str, str],
        kind: type,
        *arguments: object,
        python: Sequence[str] = (sys.executable,),
    ) -> None:
        self._name = name
        words = [*python, "-B", "-c", f"from {__name__} import serve; serve()"]
        self._process = subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE, env=environment)
        self.pid = self._process.pid
        try:
            self.call(kind, *arguments)
        except Failure:
            self.kill()
            raise

    def send(self, method: object, *arguments: object) -> None:
        assert self._process.stdin
        self._method = method
        pickle.dump((method, arguments), self._process.stdin)
        self._process.stdin.flush()

    def receive(self) -> Any:
        assert self._process.stdout
        try:
            result, error = pickle.load(self._process.stdout)
        except EOFError:
            raise RuntimeError(f"the client of {self._name} has exited with {self._process.wait()}") from None
        if error:
            raise Failure(f"{self._name}: {self._method} failed: {error[0]}", error[1])
        return result

    def call(self, method: object, *arguments: object) -> Any:
        self.send(method, *arguments)
        return self.receive()

    def close(self) -> None:
        try:
            self.call("close")
        finally:
            self.kill()

    def begin_to_die(self) -> None:
        """Sends SIGKILL without waiting. A process that closes a file on a mount ends only when the mount replies."""
        self._process.kill()

    def kill(self) -> None:
        kill([self.pid])
        self._process.communicate()


def serve() -> None:
    """The main function of a client process. The first request creates the client, and the others call its methods."""
    client = None
    while sys.stdin.buffer.peek(1):
        method, arguments = pickle.load(sys.stdin.buffer)
        result = failure = None
        try:
            if client:
                result = getattr(client, method)(*arguments)
            else:
                client = method(*arguments)
        except Failure as error:
            failure = str(error), error.cause
        except Exception as error:
            is_full = getattr(error, "errno", None) in (errno.ENOSPC, errno.EDQUOT)
            failure = f"{type(error).__name__}: {error}", Cause.FULL if is_full else Cause.OTHER
        pickle.dump((result, failure), sys.stdout.buffer)
        sys.stdout.buffer.flush()
    # The harness has ended. The libraries' destructors would only complain.
    os._exit(0)
