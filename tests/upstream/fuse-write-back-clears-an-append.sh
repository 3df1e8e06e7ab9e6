#!/usr/bin/env bash
# The write-back of a mapped page clears it beyond the kernel's size of the file, although the server has sent bytes there.
# Once the kernel learns the new size, it writes these zeros over another host's append. No call fails.
#
# Expected: the appended bytes survive.
set -euo pipefail
cd "$(dirname "$0")"
timeout 60 python3 -B - <<'PYTHON'
import os, subprocess, sys
from minimal_fuse import Filesystem

# In another process, because a page fault keeps Python's lock.
STORE = """import mmap, os, sys
file = os.open(sys.argv[1], os.O_RDWR)
pages = mmap.mmap(file, 1)
print(flush=True)
sys.stdin.read()
pages[0] = ord("a")
pages.flush()
pages[0] = ord("A")
os.fstat(file)
pages.flush()"""

with Filesystem(b".") as fs:
    with subprocess.Popen([sys.executable, "-c", STORE, fs.path], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as child:
        child.stdout.readline()
        fs.content += b"xx"
        fs.invalidate()
    print("Linux", os.uname().release, "\nexpected: b'Axx'\nseen:", bytes(fs.content))
    assert fs.content == b"A\0\0"
PYTHON
