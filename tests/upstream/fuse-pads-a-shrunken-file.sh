#!/usr/bin/env bash
# A file shrinks on the server. A cached read within the old size does not ask for the size. A short reply lowers it,
# unless a write or an invalidation overtakes that reply. Linux then returns the zeros with which it padded the page. No
# notification lowers the size, and the mode of an open descriptor cannot be changed.
# A local truncation has the same effect even after its reply, until the truncating thread runs. No request marks that moment.
#
# Expected: the read returns only bytes of the file.
set -euo pipefail
cd "$(dirname "$0")"
timeout 60 python3 -B - <<'PYTHON'
import os, queue, subprocess
from minimal_fuse import READ, SETATTR, Filesystem

def read(is_overtaken, direct=False):
    with Filesystem(b"a" * 8, direct) as fs:
        file = os.open(fs.path, os.O_RDONLY)
        del fs.content[2:]
        fs.invalidate()
        if is_overtaken:
            fs.before[READ] = lambda: fs.invalidate(pages=False)
        return os.pread(file, 8, 0)

def read_after_local_truncation():
    # On one core, the server and the reader go before the truncating process.
    os.sched_setaffinity(0, [min(os.sched_getaffinity(0))])
    os.sched_setscheduler(0, os.SCHED_FIFO, os.sched_param(1))
    with Filesystem(b"a" * 8) as fs:
        file, result = os.open(fs.path, os.O_RDONLY), queue.Queue()
        fs.after[SETATTR] = lambda: result.put(os.pread(file, 8, 0))
        os.close(os.dup(file))  # The kernel learns that a close needs no request, before a child closes the file.
        subprocess.run(["chrt", "--other", "0", "truncate", "--size=2", fs.path], check=True)
        return result.get()

print("Linux", os.uname().release, "\nexpected: b'aa'")
seen = {"undisturbed": read(False), "overtaken": read(True), "overtaken, direct": read(True, direct=True)}
seen["after the reply to a local truncation"] = read_after_local_truncation()
print("seen:", seen)
assert list(seen.values()) == [b"aa", b"aa" + bytes(6), b"aa", b"aa" + bytes(6)]
PYTHON
