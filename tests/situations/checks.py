"""Violations of a rule, and waiting for conditions."""

import threading
import time
from collections.abc import Callable, Iterable
from typing import TypeVar

T = TypeVar("T")
R = TypeVar("R")

# How long anything may take that has no deadline in a rule. It is generous, because tests share their machine.
PATIENCE = 150.0


class Violation(Exception):
    """The product has broken a rule."""


def expect(holds: object, message: str) -> None:
    if not holds:
        raise Violation(message)


def until(what: str, condition: Callable[[], T], seconds: float = PATIENCE, interval: float = 0.4) -> T:
    """Returns the first true result of `condition`. A violation in it counts as false, and is shown at the deadline."""
    deadline = time.monotonic() + seconds
    while True:
        cause = ""
        try:
            if result := condition():
                return result
        except Violation as violation:
            cause = f": {violation}"
        expect(time.monotonic() < deadline, f"waited {seconds:.0f} s until {what}{cause}")
        time.sleep(interval)


def in_parallel(what: str, action: Callable[[T], R], items: Iterable[T], seconds: float = PATIENCE) -> list[R]:
    """Runs `action` on all items at once. A thread that misses the deadline is abandoned."""
    results: dict[int, R] = {}
    errors: list[Exception] = []

    def run(index: int, item: T) -> None:
        try:
            results[index] = action(item)
        except Exception as error:
            errors.append(error)

    threads = [threading.Thread(target=run, args=pair, name=str(pair[1]), daemon=True) for pair in enumerate(items)]
    deadline = time.monotonic() + seconds
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(max(0.0, deadline - time.monotonic()))
    if others := [error for error in errors if not isinstance(error, Violation)]:
        raise others[0]
    late = [f"{thread.name}: no result after {seconds:.0f} s" for thread in threads if thread.is_alive()]
    expect(not errors and not late, f"cannot {what}: {'; '.join([*map(str, errors), *late])}")
    return [results[index] for index in range(len(threads))]


def percentile(percent: int, values: list[float]) -> float:
    return sorted(values)[len(values) * percent // 100]
