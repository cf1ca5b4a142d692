"""Compares a file with a model under random operations, in the manner of fsx: OPERATIONS MOUNT MOUNT.

A long run draws a new seed. IKA_SEED repeats a run.
"""

import mmap
import os
import random
import sys

from fs_posix import fallocate

OBJECT = 4 << 20
default_seed = random.randrange(1 << 32) if "IKA_LONG" in os.environ else 1
seed = int(os.environ.get("IKA_SEED", str(default_seed)), 0)
print(f"seed {seed}", flush=True)
draw = random.Random(seed)
paths = [os.path.join(mount, "model") for mount in sys.argv[2:]]
files = [os.open(path, os.O_RDWR | os.O_CREAT) for path in paths]
model = bytearray()


def extend(size):
    model.extend(bytes(max(0, size - len(model))))


def mapped(fd, offset, length):
    start = offset - offset % mmap.PAGESIZE
    return mmap.mmap(fd, offset + length - start, offset=start), offset - start


side = 0
for step in range(int(sys.argv[1])):
    if draw.random() < 0.15:
        side = 1 - side
    fd = files[side]
    # Most operations are near the boundaries of objects.
    offset = max(0, draw.choice([0, OBJECT, 2 * OBJECT]) + draw.randint(-100_000, 100_000))
    length = draw.choice([1, 4096, draw.randint(1, 150_000)])
    inside = max(0, min(length, len(model) - offset))
    kinds = ["read", "map read", "write", "map write", "append", "truncate", "punch", "allocate", "fsync", "reopen"]
    kind = draw.choices(kinds, [6, 2, 6, 2, 1, 1, 1, 1, 1, 1])[0]
    where = f"step {step}: {kind} of {length} at {offset} on mount {side}"
    if kind == "read":
        assert os.pread(fd, length, offset) == model[offset : offset + length], where
    elif kind == "map read" and inside:
        # The kernel learns the size in stat, but not in a page fault.
        os.fstat(fd)
        view, at = mapped(fd, offset, inside)
        with view:
            assert view[at:] == model[offset : offset + inside], where
    elif kind == "write":
        data = draw.randbytes(length)
        assert os.pwrite(fd, data, offset) == length, where
        extend(offset + length)
        model[offset : offset + length] = data
    elif kind == "map write" and inside:
        os.fstat(fd)
        view, at = mapped(fd, offset, inside)
        with view:
            view[at:] = model[offset : offset + inside] = draw.randbytes(inside)
            view.flush()
    elif kind == "append":
        data = draw.randbytes(length)
        with open(paths[side], "ab", buffering=0) as file:
            assert file.write(data) == length, where
        model += data
    elif kind == "truncate":
        os.ftruncate(fd, offset)
        extend(offset)
        del model[offset:]
    elif kind == "punch":
        os.fstat(fd)
        fallocate(fd, 3, offset, length)
        model[offset : offset + inside] = bytes(inside)
    elif kind == "allocate":
        fallocate(fd, 0, offset, length)
        extend(offset + length)
    elif kind == "fsync":
        os.fsync(fd)
    elif kind == "reopen":
        os.close(fd)
        files[side] = os.open(paths[side], os.O_RDWR)
    if draw.random() < 0.3:
        assert os.fstat(draw.choice(files)).st_size == len(model), where

for fd in files:
    assert os.pread(fd, len(model) + 1, 0) == model, "the final contents"
    os.close(fd)
