#!/usr/bin/env bash
# A store of one byte through a shared mapping reaches the server as a whole page, also with direct I/O. It undoes what
# another host has written to that page. An invalidation does not help: it writes the page back first.
#
# Expected: both bytes survive.
set -euo pipefail
cd "$(dirname "$0")"
timeout 60 python3 -B - <<'PYTHON'
import os, subprocess, sys
from minimal_fuse import Filesystem

# In another process, because a page fault keeps Python's lock.
STORE = """import mmap, os, sys
pages = mmap.mmap(os.open(sys.argv[1], os.O_RDWR), 4096)
pages[0] = ord("A")
print(flush=True)
sys.stdin.read()"""

with Filesystem(b"." * 4096, direct=True) as fs:
    with subprocess.Popen([sys.executable, "-c", STORE, fs.path], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as child:
        child.stdout.readline()
        fs.content[1] = ord("B")
        fs.invalidate()
    lengths = [write[2] for write in fs.writes]
    print("Linux", os.uname().release, "\nexpected: b'AB'\nseen:", bytes(fs.content[:2]), "after writes of", lengths)
    assert (fs.content[:2], lengths) == (b"A.", [4096])
PYTHON
