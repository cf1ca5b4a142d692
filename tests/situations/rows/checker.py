"""Shows that the harness can fail."""

from ..checks import Violation, expect, in_parallel
from ..model import content
from ..workload import Workload
from ..world import World


def check_detects_lost_write(workload: Workload) -> None:
    """Brings back the previous bytes of a slot without telling the model."""
    previous = workload.connection.call("read", 0, None)
    workload.write(0)
    current = workload.connection.call("read", 0, None)
    for data in previous, current[:-1] + bytes([current[-1] ^ 1]), content(workload.volume.name, 0, 0):
        workload.connection.call("write", 0, data)
        try:
            workload.model.check(0, None, workload.connection.call("read", 0, None))
        except Violation:
            continue
        raise Violation(f"{workload}: the model has accepted wrong data")
    try:
        workload.verify()
    except Violation as violation:
        expect("wrong data" in str(violation), f"{workload}: the verification failed for another reason: {violation}")
    else:
        raise Violation(f"{workload}: the verification has accepted wrong data")
    workload.write(0)


def checker(world: World) -> None:
    """A lost write, a flipped bit and a hole are each detected in every service."""
    with world.paused():
        in_parallel("detect wrong data", check_detects_lost_write, world.of_kind(is_erasure=True))
