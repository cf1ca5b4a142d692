"""A file system on a disk whose sectors can become unreadable.

It is ext4 on a loop device on a `Disk`, so the kernel itself fails whole folios, and reads a block before it writes a part.
"""

import os
import re
import subprocess
from collections.abc import Iterable
from pathlib import Path

from .disk_server import SECTOR_BYTES, Fault
from .hosts import Disk, system


class FailingDisk:
    def __init__(self, image: Path, mount_point: Path, size: str = "4G") -> None:
        """Creates the image, and mounts its empty file system."""
        system("truncate", f"--size={size}", image)
        system("mkfs.ext4", "-q", "-m0", f"-b{SECTOR_BYTES}", "-E", "nodiscard,lazy_journal_init=1", image)
        self.mount_point, self._disk = mount_point, Disk(image)
        self._sectors: list[int] = []
        system("mount", "--mkdir", "-o", "loop,noinit_itable", image, mount_point)

    def damage(self, pages: Iterable[tuple[Path, int]]) -> list[Path]:
        """Damages the sector below each page of a file, and drops the file's cache. Returns the files that have one."""
        sectors = {(path, sector) for path, page in pages if (sector := sector_of(path, page)) is not None}
        self._sectors += [sector for _, sector in sectors]
        self._disk.set_fault(Fault(bad_sectors=self._sectors))
        for path, _ in sectors:
            drop_cache(path)
        return sorted({path for path, _ in sectors})

    def heal(self) -> None:
        self._sectors = []
        self._disk.set_fault(Fault())
        # The disk forgets its list at its next request.
        os.close(os.open(self.mount_point / ".healed", os.O_CREAT | os.O_WRONLY))
        system("sync", "--file-system", self.mount_point)
        os.unlink(self.mount_point / ".healed")


def last_page(path: Path) -> int:
    return (path.stat().st_size - 1) // SECTOR_BYTES


def sector_of(path: Path, page: int) -> int | None:
    """The offset on the disk. `None` for a hole, and for a file that has been removed meanwhile."""
    listing = subprocess.run(["filefrag", "-s", "-v", f"-b{SECTOR_BYTES}", path], capture_output=True, text=True).stdout
    for first, last, start in re.findall(r"(?m)^ *\d+: *(\d+)\.\. *(\d+): *(\d+)\.\.", listing):
        if int(first) <= page <= int(last) and int(start):
            return (int(start) + page - int(first)) * SECTOR_BYTES
    return None


def drop_cache(path: Path) -> None:
    try:
        with path.open("rb") as file:
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
    except FileNotFoundError:
        pass


def is_readable(path: Path) -> bool:
    """Whether the disk returns the whole file."""
    drop_cache(path)
    try:
        path.read_bytes()
    except FileNotFoundError:
        pass
    except OSError:
        return False
    return True
