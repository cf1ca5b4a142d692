"""Checks what `stored/server-9a9e7493.tar.xz` has beyond the content that `stored_release_5.py` checks.

    IKA=PROGRAM IKA_CONFIG=DIR/sample/disk1/ika.toml stored_aged_server.py

Needs the running server, root and FUSE. Prints one line per check and exits with 1 if any fails.
"""

import os

from stored_release_5 import ask, ika
from stored_services import content, get, report

MIB, ROUNDS, REMOVED_SNAPSHOT = 1 << 20, 6, 2


def image_after(rounds: int) -> bytes:
    data = bytearray(content("base", 5 * MIB))
    for number in range(rounds):
        offset = number * 700_000 + 123
        data[offset : offset + 5000] = content(f"patch{number}", 5000)
    return bytes(data)


def has_all_snapshots(image: str) -> bool:
    versions = {f"{image}@s{number}": number for number in range(ROUNDS) if number != REMOVED_SNAPSHOT}
    return all(ika(f"image export {name} -") == image_after(rounds) for name, rounds in {image: ROUNDS, **versions}.items())


def has_islands() -> bool:
    with open("sparse", "rb", buffering=0) as file:
        islands = (os.pread(file.fileno(), 100, number * 4 * MIB) == content(number, 100) for number in range(0, 400, 4))
        return all(islands) and file.seek(62 * MIB, os.SEEK_DATA) == 64 * MIB


if __name__ == "__main__":
    report(
        {
            "replicated clones": lambda: has_all_snapshots("aged/plain"),
            "erasure-coded clones": lambda: has_all_snapshots("aged/coded"),
            "child image": lambda: ika("image export aged/child -") == image_after(4),
            "packed holes": has_islands,
            "snapshot of files": lambda: (get("note"), get(".snap/first/note")) == (b"after", b"before"),
            "alert destination": lambda: b"hook" in ika("alert ls"),
            "three monitors": lambda: len(ask("mon dump")["mons"]) == 3,
        },
        volume="aged",
    )
