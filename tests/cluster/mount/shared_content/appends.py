"""Two mounts of one bucket, HERE and THERE, write the same files."""
import itertools
import os
import random
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor

HERE, THERE = os.environ["HERE"], os.environ["THERE"]
RECORDS = int(os.environ.get("RECORDS", 150))


def together(*jobs):
    with ThreadPoolExecutor(len(jobs)) as pool:
        for job in [pool.submit(*job) for job in jobs]:
            job.result()


def content(path):
    with open(path, "rb") as file:
        return file.read()


def ozone(*args, stdin=None):
    command = [os.environ["OZONE"], "--set", "ozone.om.address=" + os.environ["OM"], *args]
    return subprocess.run(command, input=stdin, stdout=subprocess.PIPE, check=True).stdout


def append(mount, flags, lines, per_open):
    for start in range(0, len(lines), per_open):
        fd = os.open(mount + "/log", flags | os.O_APPEND)
        for line in lines[start:start + per_open]:
            assert os.write(fd, line) == len(line)
        os.close(fd)


def check_log(written):
    for mount in HERE, THERE:
        found = content(mount + "/log").splitlines(keepends=True)
        assert len(found) == sum(map(len, written)), len(found)
        for lines in written:
            assert [line for line in found if line[0] == lines[0][0]] == lines, lines[0][:1]


def records():
    def lines(mark, count=RECORDS):
        return [b"%c%d" % (mark, n) + bytes([mark]) * (n * 997 % 20_000) + b"\n" for n in range(count)]

    def by_command():
        for line in e:
            ozone("fs", "-appendToFile", "-", os.environ["BUCKET"] + "/log", stdin=line)

    (a, b, c, d), e = map(lines, b"abcd"), lines(ord("e"), 5)
    open(HERE + "/log", "w").close()
    together((append, HERE, os.O_WRONLY, a, RECORDS), (append, THERE, os.O_RDWR, b, RECORDS),
             (append, HERE, os.O_RDWR, c, 7), (append, THERE, os.O_WRONLY | os.O_SYNC, d, 1), (by_command,))
    check_log([a, b, c, d, e])


def large_records():
    a, b = ([mark * (2_500_000 + n) + b"\n" for n in range(6)] for mark in (b"a", b"b"))
    open(HERE + "/log", "w").close()
    together((append, HERE, os.O_WRONLY, a, 6), (append, THERE, os.O_WRONLY, b, 2))
    check_log([a, b])


def gathered_records():
    def gather(mount, lines):
        fd = os.open(mount + "/log", os.O_WRONLY | os.O_APPEND)
        for line in lines:
            assert os.writev(fd, [line[n:n + 20_000] for n in range(0, len(line), 20_000)]) == len(line)
        os.close(fd)

    a, b = ([mark * (1_200_000 + n) + b"\n" for n in range(40)] for mark in (b"a", b"b"))
    open(HERE + "/log", "w").close()
    together((gather, HERE, a), (gather, THERE, b))
    check_log([a, b])


def one_page():
    def write(mount, first, byte):
        fd = os.open(mount + "/page", os.O_RDWR | os.O_CREAT)
        for offset in range(first, 200, 2):
            os.pwrite(fd, byte, offset)
            assert os.pread(fd, 1, offset) == byte, offset
        os.close(fd)

    together((write, HERE, 0, b"a"), (write, THERE, 1, b"b"))
    assert content(HERE + "/page") == content(THERE + "/page") == b"ab" * 100


def commits():
    return int(input("count commits\n"))


def followed_log():
    writer = os.open(HERE + "/log", os.O_RDWR | os.O_CREAT)
    reader, before = os.open(THERE + "/log", os.O_RDONLY), commits()
    for step in range(10):
        lines = [b"step %d, line %d\n" % (step, n) for n in range(200)]
        for line in lines:
            os.write(writer, line)
        # The calls of `tail -f`.
        assert os.fstat(reader).st_size == os.lseek(writer, 0, os.SEEK_CUR), step
        assert os.read(reader, 1 << 16) == b"".join(lines), step
    assert (sent := commits() - before) <= 200, f"{sent} commits for 2,000 lines"
    for byte in b"y", b"z":
        os.pwrite(writer, byte, 0)
        assert os.pread(reader, 1, 0) == byte


def ranges():
    fds = [os.open(mount + "/file", os.O_WRONLY | os.O_CREAT) for mount in (HERE, THERE)]
    model, before = bytearray(), commits()

    def write(n, offset, length):
        model[offset:offset + length] = data = bytes([n % 251]) * length
        assert os.pwrite(fds[n % 2], data, offset) == length

    for n in range(200):
        write(n, n * 1000, 1000)
    assert (sent := commits() - before) <= 50, f"{sent} commits for 200 strided writes"
    for n in range(20):
        write(n, n * 300, 1000)
    assert content(HERE + "/file") == content(THERE + "/file") == model


def size_after_own_write():
    fds = [os.open(mount + "/file", os.O_RDWR | os.O_CREAT) for mount in (HERE, THERE)]
    size = os.pwrite(fds[0], b"x" * 100, 0)
    for n in range(RECORDS):
        fd = fds[n % 2]
        os.pwrite(fd, b"w", 0)
        found = len(os.pread(fd, 100_000, 0)) if n % 3 else os.lseek(fd, 0, os.SEEK_END)
        assert found == size, (n, found, size)
        if n % 5 == 4:
            size -= 15
            os.ftruncate(fd, size)
        else:
            size += os.pwrite(fd, b"x" * 10, size)


def exerciser():
    """Random calls, one at a time, each on a random mount. Every result must be that of a local file."""
    seed = int(os.environ.get("SEED", "1"))
    print(f"SEED={seed} reproduces this run", file=sys.stderr)
    rng, model = random.Random(seed), bytearray()
    paths = [mount + "/file" for mount in (HERE, THERE)]
    fds = [os.open(path, os.O_RDWR | os.O_CREAT) for path in paths]
    for n in range(4 * RECORDS):
        side, call = rng.randrange(2), rng.choice(["write"] * 4 + ["read"] * 4 + ["truncate", "reopen"])
        offset, length = rng.randrange(60_000), rng.randrange(1, 20_000)
        if call == "write":
            data = rng.randbytes(length)
            assert os.pwrite(fds[side], data, offset) == length
            model[offset:offset + length] = bytes(max(0, offset - len(model))) + data
        elif call == "read":
            found = os.pread(fds[side], length, offset)
            assert found == model[offset:offset + length], (n, offset, length, len(found), len(model))
        elif call == "truncate":
            os.ftruncate(fds[side], offset)
            model = model[:offset].ljust(offset, b"\0")
        else:
            os.close(fds[side])
            fds[side] = os.open(paths[side], os.O_RDWR)
            assert os.fstat(fds[side]).st_size == len(model), n


def truncation():
    with open(HERE + "/file", "wb") as file:
        file.write(b"x" * 9000)
    early, done = os.open(THERE + "/file", os.O_RDONLY), threading.Event()

    def write():
        fd = os.open(HERE + "/file", os.O_WRONLY | os.O_APPEND)
        try:
            for size in itertools.islice(itertools.cycle([0, 100, 5000]), RECORDS // 5):
                os.ftruncate(fd, size)
                os.write(fd, b"x" * 9000)
        finally:
            done.set()

    def read(once):
        while not done.wait(0.0002):
            found = once()
            assert 0 not in found, f"zeros from {found.index(0)} of {len(found)} bytes"

    together((write,), (read, lambda: os.pread(early, 20_000, 0)), (read, lambda: content(THERE + "/file")))


def local_truncation():
    path = os.environ["HERE"] + "/truncated"
    writer = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_APPEND)
    (started, start), (finished, finish) = os.pipe(), os.pipe()
    if not os.fork():
        os.close(start)
        reader = os.open(path, os.O_RDONLY)
        while os.read(started, 1):
            os.write(finish, b"0" if 0 in os.pread(reader, 1 << 16, 0) else b"+")
        os._exit(0)
    os.close(finish)
    for n in range(300):
        os.write(writer, b"a" * 9000)
        if n % 3 == 0:
            os.fsync(writer)
        os.write(start, b"+")
        began = time.monotonic()
        os.ftruncate(writer, 0)
        # The mount assumes that this thread takes its reply within 50 ms (docs/reference/limits.md).
        allowed = [b"+"] if time.monotonic() - began < 0.05 else [b"+", b"0"]
        assert os.read(finished, 1) in allowed, f"zeros in round {n}"
    os.close(start)
    os.wait()


def batches_of_lines():
    """A recall lets a short burst of writes end, so both mounts write for longer than that."""
    start = threading.Barrier(2, timeout=300)

    def gather(mount, batch, count):
        fd, buffers = os.open(mount + "/log", os.O_WRONLY | os.O_APPEND), [bytes([byte]) for byte in batch]
        start.wait()
        for _ in range(count):
            assert os.writev(fd, buffers) == len(batch)
        os.close(fd)

    a, b = (mark * 999 + b"\n" for mark in (b"a", b"b"))
    open(HERE + "/log", "w").close()
    together((gather, HERE, a, 2000), (gather, THERE, b, 2000))
    check_log([[a] * 2000, [b] * 2000])


def sendfile_after_append():
    with open(HERE + "/log", "wb") as file:
        file.write(b"first\n")
    reader, (output, pipe), size = os.open(THERE + "/log", os.O_RDONLY), os.pipe(), 6
    for n in range(10):
        line = b"%d" % n * 1500
        with open(HERE + "/log", "ab", buffering=0) as file:
            file.write(line)
            os.fsync(file.fileno())
        assert os.sendfile(pipe, reader, size, 1 << 15) == len(line), n
        assert os.read(output, 1 << 15) == line, n
        size += len(line)
