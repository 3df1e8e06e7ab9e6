#!/usr/bin/env bash
# A cached `write` that extends a file unlocks its page before the request leaves. If a mapping's write-back of that page
# starts then, it clears the bytes beyond the old size, and the server gets zeros in the place of the data. No call fails.
# Seen on Linux 6.18, where ext4 and direct FUSE handles keep the bytes. A run on Linux 7.3.0 saw no zeros. That does not
# prove the race gone, so the script asserts the loss only on 6.18, and elsewhere prints its count.
#
# Expected: each request has the byte that the program has written.
set -euo pipefail
cd "$(dirname "$0")"
timeout 120 python3 -B - <<'PYTHON'
import os, struct, subprocess, sys
from minimal_fuse import WRITE, Filesystem

# In other processes, because a page fault keeps Python's lock.
APPEND = """import ctypes, mmap, os, select, sys
file = os.open(sys.argv[1], os.O_RDWR)
pages, whole, (ended, end) = mmap.mmap(file, 1), ctypes.c_int64(0), os.pipe()
if not os.fork():
    while not select.select([ended], [], [], 0)[0]:
        pages[0] = ord("a")
        ctypes.CDLL(None).sync_file_range(file, whole, whole, 2)
    sys.exit()
for at in range(1, 3001):
    os.pwrite(file, b"x", at)
os.write(end, b".")
os.wait()"""

def zeros(direct):
    with Filesystem(b".", direct=direct) as fs:
        fs.validity = 100
        subprocess.run([sys.executable, "-c", APPEND, fs.path], check=True)
        bodies = [it.body for it in fs.requests if it.opcode == WRITE]
        # FUSE_WRITE_CACHE marks a write-back.
        written = [it[40:] for it in bodies if not struct.unpack_from("I", it, 20)[0] & 1]
        assert len(written) == 3000
        return written.count(b"\0")

cached, direct = zeros(False), zeros(True)
print("Linux", os.uname().release, "\nexpected: no zeros in 3000 writes of b'x'")
print(f"seen: {cached} through the page cache, and {direct} past it")
assert direct == 0
if os.uname().release.split(".")[:2] == ["6", "18"]:
    assert cached > 0
PYTHON
