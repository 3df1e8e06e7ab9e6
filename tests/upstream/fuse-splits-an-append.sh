#!/usr/bin/env bash
# Linux splits an append that exceeds the largest request. No request says that another follows: one append of 2 MiB
# looks exactly like two of 1 MiB. A server cannot know for how long it must keep the appends of other hosts out.
# Each buffer of a writev takes at least one of a request's 256 pages, so even 3,000 bytes can arrive in two parts.
# The parts of an asynchronous append do not wait for each other, so a server with several threads must order them.
#
# Expected: the requests differ.
set -euo pipefail
cd "$(dirname "$0")"
timeout 60 python3 -B - <<'PYTHON'
import mmap, os, time
from minimal_fuse import MAX_WRITE, WRITE, Filesystem, asynchronous

with Filesystem(b"", direct=True) as fs:
    def requests(*lengths):
        fs.content, fs.writes = bytearray(), []
        file = os.open(fs.path, os.O_WRONLY | os.O_APPEND)
        for length in lengths:
            assert os.write(file, mmap.mmap(-1, length)) == length
        return fs.writes

    one, two = requests(2 * MAX_WRITE), requests(MAX_WRITE, MAX_WRITE)
    print("Linux", os.uname().release, "\nexpected: a difference in (handle, offset, size, write flags, owner, flags)")
    print("seen for one append: ", one, "\nseen for two appends:", two)
    assert one == two and len(one) == 2

    def gathered(count):
        fs.content, fs.writes = bytearray(), []
        file = os.open(fs.path, os.O_WRONLY | os.O_APPEND)
        assert os.writev(file, [mmap.mmap(-1, 10)] * count) == 10 * count
        return fs.writes

    one, two = gathered(300), requests(2560, 440)
    print("seen for one writev of 300 buffers:", one, "\nseen for two small appends:        ", two)
    assert one == two and len(one) == 2

with Filesystem(b"", direct=True, capabilities=1 << 15) as fs:  # ASYNC_DIO
    def await_second_part():
        while len(fs.writes) < 2:
            time.sleep(0.01)
    fs.before[WRITE] = await_second_part
    file = os.open(fs.path, os.O_WRONLY | os.O_APPEND | os.O_DIRECT)
    assert asynchronous(file, 2 * MAX_WRITE, writes=True) == 2 * MAX_WRITE
    print("seen for an asynchronous append: a second part before the reply to the first")
PYTHON
