"""Random copy_file_range calls among three open files, compared with a model through two mounts."""
import mmap, os, random, sys

from system_calls import copy_file_range

here, there, seed, steps = sys.argv[1], sys.argv[2], int(sys.argv[3]), int(sys.argv[4])
MIB = 1 << 20
rng = random.Random(seed)
model = {name: bytearray() for name in "abc"}
own = {name: os.open(f"{here}/{name}", os.O_RDWR | os.O_CREAT) for name in model}


def store(name, offset, data):
    if data:
        model[name] += bytes(max(0, offset - len(model[name])))
        model[name][offset:offset + len(data)] = data


def write(files, name, offset, length):
    data = rng.randbytes(length)
    assert os.pwrite(files[name], data, offset) == length
    store(name, offset, data)


write(own, "a", 0, 3_000_000)
write(own, "b", 2 * MIB, 70_001)
mounts = [own]
for step in range(steps):
    # The first half runs under write delegations.
    if step == steps // 2:
        mounts.append({name: os.open(f"{there}/{name}", os.O_RDWR) for name in model})
    source, target = rng.choice("abc"), rng.choice("abc")
    length = rng.choice((1, 4096, 300_001, MIB, MIB + 4095, 3 * MIB // 2, 4 * MIB))
    start, at = (rng.randrange(min(len(model[name]), 2 * MIB) + 5000) for name in (source, target))
    for name, offset in (source, start), (target, at):
        if rng.random() < 0.4:
            write(rng.choice(mounts), name, offset, rng.randrange(1, 9000))
    if source == target:
        length = min(length, MIB)
        at = start + length + rng.randrange(5000)
    # The kernel cuts a copy at the size that it has cached.
    os.fstat(own[source])
    data = model[source][start:start + length]
    assert copy_file_range(own[source], own[target], length, start, at) == len(data), step
    store(target, at, data)
    for files in mounts:
        assert os.fstat(files[target]).st_size == len(model[target]), step
        assert os.pread(files[target], 8 * MIB, 0) == model[target], step
    if model[target]:
        with mmap.mmap(own[target], 0, prot=mmap.PROT_READ) as mapped:
            assert mapped[:] == model[target], step
