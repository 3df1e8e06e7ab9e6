#!/usr/bin/env bash
# An asynchronous read ends at the kernel's size of the file, even with direct I/O. Linux does not ask for the size,
# although the attributes are invalid.
#
# Expected: io_submit reads what pread reads.
set -euo pipefail
cd "$(dirname "$0")"
timeout 60 python3 -B - <<'PYTHON'
import ctypes, os, struct
from minimal_fuse import Filesystem, libc

SETUP, SUBMIT, GET_EVENTS = {"x86_64": (206, 209, 208), "aarch64": (0, 2, 4)}[os.uname().machine]
with Filesystem(b"a" * 4096, direct=True) as fs:
    file = os.open(fs.path, os.O_RDONLY | os.O_DIRECT)
    fs.content += b"b" * 4096
    fs.invalidate()
    context, data, event = ctypes.c_ulong(), ctypes.create_string_buffer(4096), (ctypes.c_int64 * 4)()
    request = ctypes.create_string_buffer(struct.pack("16xHHIQQq16x", 0, 0, file, ctypes.addressof(data), 4096, 4096))
    one = ctypes.c_long(1)
    assert libc.syscall(SETUP, one, ctypes.byref(context)) == 0
    assert libc.syscall(SUBMIT, context, one, ctypes.byref(ctypes.c_void_p(ctypes.addressof(request)))) == 1
    assert libc.syscall(GET_EVENTS, context, one, one, event, None) == 1
    seen = {"io_submit": event[2], "pread": len(os.pread(file, 4096, 4096))}
    print("Linux", os.uname().release, "\nexpected: 4096 bytes\nseen:", seen)
    assert list(seen.values()) == [0, 4096]
PYTHON
