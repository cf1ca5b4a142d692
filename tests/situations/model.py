"""What a volume must contain, given the writes that were acknowledged and those whose outcome is unknown.

A volume is a set of slots. A slot has a version, which determines its bytes; version 0 is all zeroes.
"""

import functools
import random
from collections.abc import Iterator
from contextlib import contextmanager

from .checks import Violation

PAGE_BYTES = 4096
# Not a multiple of the erasure code's stripe, so a write has whole and partial stripes.
SLOT_BYTES = 10 * PAGE_BYTES
# With 2+2 and a stripe unit of four pages, a slot's partial stripes need up to seven pages in each parity shard.
ERASURE_SLOT_BYTES = SLOT_BYTES + 2 * 7 * PAGE_BYTES
EXTENT_BYTES = 4 << 20
# These slots lie far apart in three shared extents, which are objects or files. They are overwritten in place.
SHARED_SLOTS = range(12)
# These slots have an extent each. They are replaced or deleted as a whole.
LONE_SLOTS = range(12, 16)
SLOTS = range(16)
MARKER = b"ika-page "


def locate(slot: int) -> tuple[int, int]:
    """The extent of a slot, and the offset in it."""
    if slot in LONE_SLOTS:
        return slot, EXTENT_BYTES - SLOT_BYTES
    return slot // 4, (slot % 4) * (1 << 20) + 9 * PAGE_BYTES


def label(volume: str, slot: int) -> bytes:
    """The bytes with which every page of a slot begins."""
    return MARKER + f"{volume} slot {slot} ".encode()


@functools.lru_cache(maxsize=2048)
def content(volume: str, slot: int, version: int) -> bytes:
    if version == 0:
        return bytes(SLOT_BYTES)
    header = label(volume, slot) + f"version {version}\n".encode()
    noise = random.Random(header)
    return b"".join(header + noise.randbytes(PAGE_BYTES - len(header)) for _ in range(SLOT_BYTES // PAGE_BYTES))


class Model:
    def __init__(self, volume: str) -> None:
        self.volume = volume
        self._newest = 0
        self._history: Model | None = None
        # The versions that each slot may have, by snapshot. `None` is the live volume.
        self._views: dict[str | None, list[frozenset[int]]] = {None: [frozenset([0])] * len(SLOTS)}

    @property
    def snapshots(self) -> list[str]:
        """Oldest first."""
        return [name for name in self._views if name]

    def begin(self, slot: int, is_deletion: bool = False) -> int:
        """Records a change that may take effect until a later one is acknowledged, and returns its version."""
        self._newest += 1
        version = 0 if is_deletion else self._newest
        self._views[None][slot] |= {version}
        if self._history:
            self._history._views[None][slot] |= {version}
        return version

    def begin_history(self) -> None:
        self._history = Model(self.volume)
        self._history._views[None] = list(self._views[None])

    def end_history(self) -> "Model":
        """A model whose live volume may have each version that a slot had since `begin_history`."""
        history, self._history = self._history, None
        assert history
        return history

    @contextmanager
    def change(self, slot: int, is_deletion: bool = False) -> Iterator[bytes]:
        """Yields the new bytes. The change counts as acknowledged unless the block raises."""
        version = self.begin(slot, is_deletion)
        yield content(self.volume, slot, version)
        self._views[None][slot] = frozenset([version])

    def add_snapshot(self, name: str) -> None:
        self._views[name] = list(self._views[None])

    def remove_snapshot(self, name: str) -> None:
        del self._views[name]

    def check(self, slot: int, snapshot: str | None, data: bytes) -> None:
        """A write that was not acknowledged may have taken effect in only some of its pages."""
        versions = self._views[snapshot][slot]
        where = f"{self.volume}, slot {slot} of {snapshot or 'the live volume'}"
        if len(data) != SLOT_BYTES:
            raise Violation(f"{where}: read {len(data)} bytes, expected {SLOT_BYTES}")
        allowed = [content(self.volume, slot, version) for version in versions]
        for start in range(0, SLOT_BYTES, PAGE_BYTES):
            page = data[start : start + PAGE_BYTES]
            if not any(candidate.startswith(page, start) for candidate in allowed):
                found = page.partition(b"\n")[0][:60] if any(page) else "zeroes"
                raise Violation(f"{where}: wrong data at byte {start}: {found!r}, expected version {sorted(versions)}")

    def stored_slots(self) -> int:
        """How many slots the volume and its snapshots need if they share what they have in common."""
        stored = {(slot, version) for view in self._views.values() for slot in SLOTS for version in view[slot]}
        return sum(version != 0 for _, version in stored)
