"""Runs rows, and prints the table of their results."""

import re
import time
import traceback

from .hosts import cpu_seconds
from .rows import ROWS
from .world import World

# The cells of each row, by column.
Results = dict[str, dict[str, str]]
FAILED = "FAILED"


def run_rows(world: World, names: list[str]) -> Results:
    """Stops at the first row that fails, because it leaves the cluster in its situation."""
    results: Results = {}
    for name in names:
        world.say(f"=== {name}")
        began = time.monotonic()
        for workload in world.workloads:
            workload.writes, workload.longest_wait = 0, 0.0
        try:
            ROWS[name](world)
            world.say("the situation is over")
            world.check_aftermath()
            cells = {service.name: cell(world, service.name) for service in world.services}
        except Exception as error:
            traceback.print_exc()
            report_state(world)
            cells = blame(world, error)
        results[name] = {"seconds": f"{time.monotonic() - began:.0f}", **cells}
        if FAILED in cells.values():
            break
    world.say(f"done, in {cpu_seconds():.0f} s of CPU time")
    return results


def blame(world: World, error: Exception) -> dict[str, str]:
    """The services that the messages name have failed, or else all have."""
    causes = " ".join(map(str, [error, *(violation for each in world.workloads for violation in each.violations)]))
    named = [service.name for service in world.services if re.search(rf"\b{service}[-:]", causes)]
    return {service.name: FAILED if service.name in named or not named else "unknown" for service in world.services}


def print_table(names: list[str], results: Results) -> None:
    columns = list(next(iter(results.values()), {}))
    table = [["row", *columns]]
    table += [[name, *(results.get(name, {}).get(column, "not run") for column in columns)] for name in names]
    widths = [max(map(len, column)) for column in zip(*table)]
    print("\nA service that has passed shows its acknowledged writes, and the longest wait for one.")
    for line in table:
        print("| " + " | ".join(text.ljust(width) for text, width in zip(line, widths)) + " |")


def cell(world: World, service: str) -> str:
    workloads = [workload for workload in world.workloads if workload.service.name == service]
    return f"{sum(each.writes for each in workloads)}, {max(each.longest_wait for each in workloads):.0f} s"


def report_state(world: World) -> None:
    for workload in world.workloads:
        if workload.violations or workload.stalled_for() > 5:
            print(f"{workload}: no write for {workload.stalled_for():.0f} s; violations: {workload.violations}")
    for code, message in world.health.checks().items():
        print(f"{code}: {message[:600]}")
