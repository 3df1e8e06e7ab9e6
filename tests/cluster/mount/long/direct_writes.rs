//! `O_DIRECT` writes concurrent with reads through the page cache.

use ozone_tests::shell::run;
use ozone_tests::{Cluster, ClusterOptions};

/// Writes a file 300 times by libaio while two programs read it, and reads it after each write.
const SCRIPT: &str = r#"
import ctypes, mmap, os, struct, subprocess, sys
path, size, libc = sys.argv[1], 640 << 10, ctypes.CDLL(None, use_errno=True)
setup, submit, events = {"x86_64": (206, 209, 208), "aarch64": (0, 2, 4)}[os.uname().machine]
open(path, "wb").write(b"\0" * size)
loop = 'while [ ! -e "$0.stop" ]; do cat "$0" > /dev/null; done'
readers = [subprocess.Popen(["sh", "-c", loop, path]) for _ in range(2)]
file, data, context = os.open(path, os.O_RDWR | os.O_DIRECT), mmap.mmap(-1, size), ctypes.c_ulong(0)
address = ctypes.addressof(ctypes.c_char.from_buffer(data))
assert libc.syscall(setup, 16, ctypes.byref(context)) == 0
stale = 0
for cycle in range(300):
    data[:] = bytes([cycle % 250 + 1]) * size
    write = struct.pack("<QIIHhIQQqQII", 0, 0, 0, 1, 0, file, address, size, 0, 0, 0, 0)
    request = ctypes.create_string_buffer(write)
    pointer, event = ctypes.c_void_p(ctypes.addressof(request)), ctypes.create_string_buffer(32)
    assert libc.syscall(submit, context, 1, ctypes.byref(pointer)) == 1
    assert libc.syscall(events, context, ctypes.c_long(1), ctypes.c_long(1), event, None) == 1
    stale += open(path, "rb").read() != data[:]
open(path + ".stop", "w")
[reader.wait() for reader in readers]
sys.exit(f"{stale} of 300 reads returned old data" if stale else 0)
"#;

#[test]
fn readers_see_asynchronous_direct_writes() {
    let cluster = Cluster::start(ClusterOptions::default());
    let bucket = cluster.bucket("vol", "bucket");
    let path = bucket.join("image");
    run(&bucket, "python3", &["-c", SCRIPT, path.to_str().unwrap()]);
}

const APPENDS: &str = r#"
import ctypes, mmap, os, struct
size, libc, one = (4 << 20) + 4096, ctypes.CDLL(None), ctypes.c_long(1)
setup, submit, events = {"x86_64": (206, 209, 208), "aarch64": (0, 2, 4)}[os.uname().machine]
file = os.open("log", os.O_WRONLY | os.O_CREAT | os.O_APPEND | os.O_DIRECT)
data, context, event = mmap.mmap(-1, size), ctypes.c_ulong(), (ctypes.c_int64 * 4)()
data[:], address = os.urandom(size), ctypes.addressof(ctypes.c_char.from_buffer(data))
request = ctypes.create_string_buffer(struct.pack("16xHHIQQq16x", 1, 0, file, address, size, 0))
assert libc.syscall(setup, one, ctypes.byref(context)) == 0
for _ in range(10):
    assert libc.syscall(submit, context, one, ctypes.byref(ctypes.c_void_p(ctypes.addressof(request)))) == 1
    assert libc.syscall(events, context, one, one, event, None) == 1 and event[2] == size, event[2]
assert open("log", "rb").read() == data[:] * 10, "the parts are out of order"
"#;

#[test]
fn the_parts_of_an_asynchronous_append_stay_in_order() {
    let cluster = Cluster::shared();
    run(
        &cluster.bucket(&cluster.volume(), "bucket"),
        "python3",
        &["-c", APPENDS],
    );
}
