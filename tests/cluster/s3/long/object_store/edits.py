"""Edits a file at random and compares it with a byte array. Arguments: the file, its path on another mount, steps,
and a command that prints its object."""
import os
import random
import subprocess
import sys

path, elsewhere, steps = sys.argv[1], sys.argv[2], int(sys.argv[3])
rng = random.Random(steps)
model = bytearray()
writer, reader = os.open(path, os.O_RDWR | os.O_CREAT | os.O_TRUNC), os.open(path, os.O_RDONLY)


def check_published(expected):
    with open(elsewhere, "rb") as other:
        assert other.read() == model, f"step {step}: the other mount differs"
    assert subprocess.check_output(sys.argv[4:]) == expected, f"step {step}: the published content differs"


published = None
for step in range(steps):
    at, length = rng.randrange(min(len(model), 1 << 20) + 5000), rng.choice([1, 300, 20_000, 1_100_000])
    action = rng.choice(["write", "write", "write", "resize", "read", "read"])
    if action == "write":
        data = rng.randbytes(length)
        assert os.pwrite(writer, data, at) == length
        model = model.ljust(at, b"\0")
        model[at : at + length] = data
    elif action == "resize":
        size = rng.choice([length, at, at + length])
        os.ftruncate(writer, size)
        model = model[:size].ljust(size, b"\0")
    else:
        assert os.pread(rng.choice([reader, writer]), length, at) == model[at : at + length], f"step {step}"
    assert os.stat(path).st_size == len(model), f"step {step}"
    if step % 15 == 14:
        if published is not None:
            check_published(published)
        os.fsync(writer)
        published = bytes(model)
os.close(writer)
check_published(model)
