"""Programs that meet an outage. Usage: programs.py FUNCTION ARGUMENT..."""

import ctypes
import errno
import mmap
import os
import signal
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

DATA = Path("data").read_bytes()


def pause():
    print(flush=True)
    sys.stdin.read()


def mapped(path):
    pages = mmap.mmap(os.open(path, os.O_RDONLY), 0, prot=mmap.PROT_READ)
    pages.madvise(mmap.MADV_RANDOM)
    assert pages[0] == DATA[0]
    pages.madvise(mmap.MADV_NORMAL)
    pause()
    assert pages[:] == DATA


def handles_signals(source, target):
    """Calls libc, because Python repeats a call after EINTR."""
    libc = ctypes.CDLL(None, use_errno=True)
    reader, writer = os.open(source, os.O_RDONLY), os.open(target, os.O_WRONLY | os.O_CREAT)
    # Without read-ahead, the thread itself waits for the reply.
    pages = mmap.mmap(reader, 0, prot=mmap.PROT_READ)
    pages.madvise(mmap.MADV_RANDOM)
    pause()
    child = os.fork()
    signal.signal(signal.SIGALRM, lambda *_: None)
    signal.setitimer(signal.ITIMER_REAL, 0.1, 0.1)
    if child:
        assert libc.write(writer, DATA, 100_000) == 100_000, ctypes.get_errno()
        assert libc.fsync(writer) == 0, ctypes.get_errno()
        assert os.wait()[1] == 0
    else:
        assert pages[-1] == DATA[-1]
    signal.setitimer(signal.ITIMER_REAL, 0)


def reads_many_pages(path, copy):
    """Requests more pages than the mount's 1,024 slots, and waits for some of them."""
    file, content = os.open(path, os.O_RDONLY), Path(copy).read_bytes()
    offsets = range(0, len(content), 8192)
    with ThreadPoolExecutor(100) as pool:
        reads = {at: pool.submit(os.pread, file, 4096, at + 4096) for at in offsets[::16]}
        # A thread of its own, because the kernel blocks it while all slots are taken.
        advice = pool.submit(lambda: [os.posix_fadvise(file, at, 4096, os.POSIX_FADV_WILLNEED) for at in offsets])
        try:
            advice.result(100)
        except TimeoutError:
            os._exit(1)
        print(flush=True)
        for at, read in reads.items():
            assert read.result() == content[at + 4096 : at + 8192]
    assert Path(path).read_bytes() == content


def syncs_with_many_handles(path):
    """Has more handles than the mount has slots."""
    files = [os.open(path, os.O_RDWR | os.O_CREAT) for _ in range(1100)]
    os.write(files[0], DATA)
    print(flush=True)
    os.fsync(files[0])


def reads_directly(path):
    """Has more direct reads than the mount has slots."""
    file, page = os.open(path, os.O_RDONLY | os.O_DIRECT), mmap.mmap(-1, 4096)
    with ThreadPoolExecutor(1100) as pool:
        for _ in range(1100):
            pool.submit(os.preadv, file, [page], 0)
        print(flush=True)


def reads_with_a_slot(path):
    """Without the advice, a congested kernel reads a small file without a slot."""
    file = os.open(path, os.O_RDONLY)
    os.posix_fadvise(file, 0, 0, os.POSIX_FADV_RANDOM)
    assert os.read(file, 100) == b"healthy\n"


def keeps_a_draft(path, expression):
    """Evaluates an expression on an unpublished object, which a seek has sent to the datanodes."""
    file = os.open(path, os.O_RDWR | os.O_CREAT | os.O_TRUNC)
    os.write(file, DATA)
    assert os.lseek(file, 0, os.SEEK_HOLE) == len(DATA)
    pause()
    assert eval(expression, globals(), {"file": file})


def spawns_beside_a_stuck_read(file):
    with ThreadPoolExecutor(1) as pool:
        read = pool.submit(os.pread, file, len(DATA), 0)
        # The test opens this pipe once the read waits.
        Path("go").read_bytes()
        subprocess.run(["touch", "spawned"], check=True)
        return read.result() == DATA


def fails(call, *arguments):
    try:
        call(*arguments)
    except OSError as error:
        return error.errno == errno.EIO
    return False


def calls(path, expression):
    """Evaluates an expression on the open `file`, with a handler for SIGUSR1."""
    import fcntl

    signal.signal(signal.SIGUSR1, lambda *_: None)
    file = os.open(path, os.O_RDWR | os.O_CREAT)
    pause()
    eval(expression, globals(), {"file": file, "fcntl": fcntl})


globals()[sys.argv[1]](*sys.argv[2:])
