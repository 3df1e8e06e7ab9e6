#!/usr/bin/env bash
# A file shrinks on the server. A cached read within the old size does not ask for the size. A short reply lowers it,
# unless a write or an invalidation overtakes that reply. Linux then returns the zeros with which it padded the page. No
# notification lowers the size, and the mode of an open descriptor cannot be changed.
#
# Expected: the read returns only bytes of the file.
set -euo pipefail
cd "$(dirname "$0")"
timeout 60 python3 -B - <<'PYTHON'
import os
from minimal_fuse import READ, Filesystem

def read(is_overtaken, direct=False):
    with Filesystem(b"a" * 8, direct) as fs:
        file = os.open(fs.path, os.O_RDONLY)
        del fs.content[2:]
        fs.invalidate()
        if is_overtaken:
            fs.before[READ] = lambda: fs.invalidate(pages=False)
        return os.pread(file, 8, 0)

print("Linux", os.uname().release, "\nexpected: b'aa'")
seen = {"undisturbed": read(False), "overtaken": read(True), "overtaken, direct": read(True, direct=True)}
print("seen:", seen)
assert list(seen.values()) == [b"aa", b"aa" + bytes(6), b"aa"]
PYTHON
