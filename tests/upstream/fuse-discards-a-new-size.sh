#!/usr/bin/env bash
# A cached read beyond the kernel's size of a file asks for the size. Linux discards the answer if a write or an
# invalidation overtakes it, does not ask again, and reports the end of the file. A store notification raises the size,
# but not an empty one. One whose byte cannot be read raises it too, and stores nothing. A seek to the end uses the
# old size in the same way, even on a direct descriptor.
#
# Expected: the read returns the record, which existed before it began.
set -euo pipefail
cd "$(dirname "$0")"
timeout 60 python3 -B - <<'PYTHON'
import os
from minimal_fuse import GETATTR, Filesystem

def read(remedy, direct=False):
    with Filesystem(b"a" * 4096, direct) as fs:
        file = os.open(fs.path, os.O_RDWR)
        fs.content += b"b"
        fs.before[GETATTR] = lambda: (os.pwrite(file, b"header", 0), remedy(fs))
        return os.pread(file, 1, 4096)

def seek_after_truncation():
    with Filesystem(b"a" * 4096, True) as fs:
        file = os.open(fs.path, os.O_RDWR)
        fs.content = fs.content[:3]
        fs.before[GETATTR] = fs.invalidate
        return os.lseek(file, 0, os.SEEK_END)

print("Linux", os.uname().release, "\nexpected: b'b'")
seen = {
    "cached": read(lambda fs: None),
    "after an empty store": read(lambda fs: fs.store(4097, 0)),
    "after an unreadable store": read(lambda fs: fs.store(4096, 1)),
    "direct": read(lambda fs: None, direct=True),
}
print("seen:", seen)
assert list(seen.values()) == [b"", b"", b"b", b"b"]
end = seek_after_truncation()
print("the end of a file of 3 bytes:", end)
assert end == 4096
PYTHON
