#!/usr/bin/env bash
# An asynchronous read ends at the kernel's size of the file, even with direct I/O. Linux does not ask for the size,
# although the attributes are invalid.
#
# Expected: io_submit reads what pread reads.
set -euo pipefail
cd "$(dirname "$0")"
timeout 60 python3 -B - <<'PYTHON'
import os
from minimal_fuse import Filesystem, asynchronous

with Filesystem(b"a" * 4096, direct=True) as fs:
    file = os.open(fs.path, os.O_RDONLY | os.O_DIRECT)
    fs.content += b"b" * 4096
    fs.invalidate()
    seen = {"io_submit": asynchronous(file, 4096, 4096), "pread": len(os.pread(file, 4096, 4096))}
    print("Linux", os.uname().release, "\nexpected: 4096 bytes\nseen:", seen)
    assert list(seen.values()) == [0, 4096]
PYTHON
