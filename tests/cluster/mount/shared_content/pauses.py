"""The mount THERE is paused with a file open for reading, while the mount HERE writes it."""
import ctypes
import os
import signal
import threading
import time

HERE, THERE = os.environ["HERE"], os.environ["THERE"]
OLD, NEW = b"old", b"newer"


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
        # Repeats the write until it is buffered.
        commits = None
        while commits != (commits := input("count commits\n")):
            os.pwrite(writer, OLD, 0)
    finally:
        os.kill(pid, signal.SIGCONT)
    os.stat(THERE + "/file")
    os.pwrite(writer, NEW[: len(OLD)], 0)
    assert os.pread(reader, len(OLD), 0) == NEW[: len(OLD)]


def cached_read_during_pause():
    """Only the server is stopped, so its guard drops the pages."""
    pid = int(os.environ["THERE_PID"])
    store(HERE + "/file", OLD)
    while os.pread(fd := os.open(THERE + "/file", os.O_RDONLY), len(OLD), 0) != OLD or not is_cached(fd):
        os.close(fd)
    pause(pid)
    try:
        with open(HERE + "/file", "r+b", buffering=0) as file:
            file.write(NEW)
            os.fsync(file.fileno())
        assert not is_cached(fd), "the kernel would serve the old content"
    finally:
        os.kill(pid, signal.SIGCONT)
    assert os.pread(fd, len(NEW), 0) == NEW


def is_cached(fd):
    """Asks `cachestat` for the number of cached pages, which needs no request to the mount."""
    whole, counts = (ctypes.c_uint64 * 2)(), (ctypes.c_uint64 * 5)()
    assert ctypes.CDLL(None).syscall(451, fd, whole, counts, 0) == 0
    return counts[0] > 0
