"""The mount THERE is paused with buffered changes, while the mount HERE continues."""
import contextlib
import errno
import os
import signal
import threading
import time

HERE, THERE = os.environ["HERE"], os.environ["THERE"]
OLD, LATE, NEW = b"old", b"late" * 25_000, b"newer"


def content(path):
    with open(path, "rb") as file:
        return file.read()


def store(path, data):
    with open(path, "wb", buffering=0) as file:
        file.write(data)
        os.fsync(file.fileno())


def pause(pid):
    """The other threads keep running until one has taken the signal."""
    os.kill(pid, signal.SIGSTOP)
    while b") T " not in content(f"/proc/{pid}/stat"):
        time.sleep(0.0002)


def fails(call, *args):
    try:
        call(*args)
    except OSError as error:
        return error.errno == errno.EIO
    return False


@contextlib.contextmanager
def paused_with_late_writes(names, also=lambda attempt: None):
    """Yields the descriptors of the files. Starts over if a slow machine let the mount commit before the pause."""
    pid = int(os.environ["THERE_PID"])
    for attempt in range(20):
        for name in names:
            store(f"{THERE}/{name}", OLD)
        input("await the delegation\n")
        fds = [os.open(f"{THERE}/{name}", os.O_RDWR) for name in names]
        also(attempt)
        for fd in fds:
            os.write(fd, LATE)
        pause(pid)
        try:
            if all(os.stat(f"{HERE}/{name}").st_size == len(OLD) for name in names):
                yield fds
                return
        finally:
            os.kill(pid, signal.SIGCONT)
        for fd in fds:
            os.close(fd)
    raise AssertionError("the mount never buffered the writes")


def long_pause():
    large, created = os.urandom(700_000), []
    for name in "unlinked", "unlinked later", "mode":
        store(f"{HERE}/{name}", large)
    orphans = [os.open(f"{THERE}/{name}", os.O_RDONLY) for name in ("unlinked", "unlinked later")]
    os.unlink(THERE + "/unlinked")

    def change_names(attempt):
        os.chmod(THERE + "/mode", 0o666)
        os.mkdir(f"{THERE}/dir{attempt}")
        for n in range(30):
            created.append(f"/dir{attempt}/{n}")
            with open(THERE + created[-1], "w") as file:
                file.write(created[-1])

    names = ["replaced", "read", "read later", "untouched", "renamed"]
    with paused_with_late_writes(names, change_names) as fds:
        store(HERE + "/replaced", NEW)
        assert content(HERE + "/read") == OLD
        os.chmod(HERE + "/mode", 0o600)
        input("await the expiry\n")
        assert content(HERE + "/read later") == OLD
        os.unlink(HERE + "/unlinked later")
        os.rename(HERE + "/renamed", HERE + "/moved")
    replaced, read, read_later, untouched, renamed = fds
    assert fails(os.close, os.dup(replaced)) and not fails(os.close, os.dup(replaced))
    assert fails(os.write, replaced, b"more") and fails(os.fsync, replaced)
    assert fails(os.fsync, read) and fails(os.close, read_later)
    os.fsync(renamed)
    os.write(untouched, b"more")
    os.fsync(untouched)
    for mount in THERE, HERE:
        found = [content(f"{mount}/{name}") for name in names[:-1] + ["moved"]]
        assert found == [NEW, OLD, OLD, LATE + b"more", LATE], [len(data) for data in found]
        assert all(content(mount + name) == name.encode() for name in created)
        assert os.stat(mount + "/mode").st_mode & 0o777 == 0o600
    assert all(os.pread(fd, 1 << 20, 0) == large for fd in orphans)


def restart():
    with paused_with_late_writes(["replaced", "untouched"]) as (replaced, untouched):
        input("restart the servers\n")
        store(HERE + "/replaced", NEW)
    assert fails(os.fsync, replaced)
    os.fsync(untouched)
    for mount in THERE, HERE:
        assert content(mount + "/replaced") == NEW and content(mount + "/untouched") == LATE


def read_after_pause():
    pid = int(os.environ["THERE_PID"])
    for attempt in range(5):
        name = f"/file{attempt}"
        store(HERE + name, OLD)
        fd = os.open(THERE + name, os.O_RDONLY)
        pause(pid)
        found = []
        reader = threading.Thread(target=lambda: found.append(os.pread(fd, len(OLD), 0)))
        try:
            # This waits until the lease of the paused mount has expired.
            store(HERE + name, NEW)
            reader.start()
        finally:
            os.kill(pid, signal.SIGCONT)
        reader.join()
        assert found == [NEW[: len(OLD)]], found
        os.close(fd)


def opener_resumes():
    pid = int(os.environ["THERE_PID"])
    store(HERE + "/file", OLD)
    reader = os.open(THERE + "/file", os.O_RDONLY)
    pause(pid)
    try:
        writer = os.open(HERE + "/file", os.O_RDWR)
        # Each write is a commit until the OM takes the reader for dead.
        commits = None
        while commits != (commits := input("count commits\n")):
            os.pwrite(writer, OLD, 0)
    finally:
        os.kill(pid, signal.SIGCONT)
    os.stat(THERE + "/file")
    os.pwrite(writer, NEW[: len(OLD)], 0)
    assert os.pread(reader, len(OLD), 0) == NEW[: len(OLD)]


def late_write_after_a_recall():
    pid = int(os.environ["THERE_PID"])
    store(THERE + "/file", OLD)
    fd = os.open(THERE + "/file", os.O_RDWR)
    assert content(HERE + "/file") == OLD
    input("await the delegation\n")
    os.pwrite(fd, OLD, 0)
    os.pwrite(fd, NEW, 0)
    pause(pid)
    try:
        seen = content(HERE + "/file")
    finally:
        os.kill(pid, signal.SIGCONT)
    assert seen == NEW or fails(os.fsync, fd)
