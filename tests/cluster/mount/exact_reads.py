"""The programs of exact_reads.rs. Arguments: the program, and the same directory on several mounts."""

import contextlib, fcntl, mmap, os, sys, threading, traceback

PAGE = 4096


def open_alone(path, flags=os.O_RDWR):
    """Opens a file with content that no other mount writes, which gives a cached descriptor."""
    with open(path, "xb") as file:
        file.write(b"x" * 100)
        file.flush()
        os.fsync(file)
        return os.open(path, flags)


@contextlib.contextmanager
def repeating(step):
    done, errors = threading.Event(), []

    def repeat():
        try:
            while not done.is_set():
                step()
        except OSError as error:
            errors.append(error)

    thread = threading.Thread(target=repeat)
    thread.start()
    try:
        yield
    finally:
        done.set()
        thread.join()
    assert not errors, errors


def fork(work):
    if child := os.fork():
        return child
    try:
        work()
    except BaseException:
        traceback.print_exc()
        os._exit(1)
    os._exit(0)


def update_records(*dirs):
    """Two processes on each mount add 1 to each record. Each mount has cached descriptors of one file."""
    records, length = 12, 1500

    def update(file):
        for record in range(1, records + 1):
            fcntl.lockf(file, fcntl.LOCK_EX, length, record * length)
            count = (os.pread(file, length, record * length) or b"\0")[-1]
            os.pwrite(file, bytes([count + 1]) * length, record * length)
            fcntl.lockf(file, fcntl.LOCK_UN, length, record * length)
            os.pwrite(file, b"header", 0)

    for number, first in enumerate(dirs):
        files = [open_alone(f"{first}/{number}")]
        files += [os.open(f"{dir}/{number}", os.O_RDWR) for dir in dirs if dir != first]
        children = [fork(lambda: update(file)) for file in files * 2]
        assert [os.waitpid(child, 0)[1] for child in children] == [0] * len(children)
        for file in files:
            content = os.pread(file, 2 * records * length, length)
            assert content == bytes([len(children)]) * records * length, list(content[::length])


def follow_growth(here, there):
    """The writes of the header make the kernel discard the size in replies."""
    reader = open_alone(f"{here}/f")
    writer = os.open(f"{there}/f", os.O_WRONLY)
    with repeating(lambda: os.pwrite(reader, b"header", 0)):
        for number in range(1, 41):
            record = bytes([number]) * 3000
            os.pwrite(writer, record, number * len(record))
            os.fsync(writer)
            found = os.pread(reader, len(record), number * len(record))
            assert found == record, (number, len(found), set(found))


def read_during_truncations(truncating, plain, direct):
    """The descriptors are older than the other mounts' writers, so only the flag or the option makes them direct."""
    for name, dir, flags in ("flag", plain, os.O_DIRECT), ("option", direct, 0):
        reader, buffer = open_alone(f"{dir}/{name}", os.O_RDWR | flags), mmap.mmap(-1, 16 * PAGE)
        appender = os.open(f"{dir}/{name}", os.O_WRONLY | os.O_APPEND)
        truncator = os.open(f"{truncating}/{name}", os.O_WRONLY)
        seen = set()
        with repeating(lambda: os.write(appender, b"x" * 100)):
            with repeating(lambda: seen.update(buffer[:os.preadv(reader, [buffer], 0)])):
                for _ in range(30):
                    os.write(appender, b"x" * 100)
                    os.ftruncate(truncator, 0)
                os.write(appender, b"x")
        seen.update(buffer[:os.preadv(reader, [buffer], 0)])
        assert seen == set(b"x"), (name, seen)


def seek_after_truncations(here, *others):
    """The seek itself recalls the write. A lapsed lease can still make the kernel discard a size."""
    for number, there in enumerate(others):
        seeker = open_alone(f"{there}/{number}")
        writer = os.open(f"{here}/{number}", os.O_WRONLY)
        ends = []
        for _ in range(10):
            os.pwrite(writer, b"x" * 9000, 0)
            assert len(os.pread(seeker, 10_000, 0)) == 9000
            os.ftruncate(writer, 0)
            os.pwrite(writer, b"new", 0)
            ends.append(os.lseek(seeker, 0, os.SEEK_END))
        assert ends.count(3) > len(ends) / 2, ends


def map_shared_file(here, there):
    """The kernel writes a mapping back through the direct descriptor, and cannot drop that page before the reply."""
    other = open_alone(f"{there}/f")
    file = os.open(f"{here}/f", os.O_RDWR)
    pages = mmap.mmap(file, 100)
    pages[0:1] = b"a"
    pages.flush()
    pages[1:2] = b"b"
    os.pwrite(file, b"c", 2)
    os.close(os.dup(file))
    assert pages[:4] == os.pread(file, 4, 0) == b"abcx", pages[:4]
    os.fsync(file)
    assert os.pread(other, 4, 0) == b"abcx"


globals()[sys.argv[1]](*sys.argv[2:])
