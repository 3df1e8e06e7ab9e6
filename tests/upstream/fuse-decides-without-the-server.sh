#!/usr/bin/env bash
# Linux answers some calls by itself, or omits the fact that matters from its request. A server with several hosts can
# then neither correct the result nor refuse the call. Each function below is one minimal program.
#
# Expected: the server is asked, or can tell the calls apart.
set -euo pipefail
cd "$(dirname "$0")"
timeout 60 python3 -B - <<'PYTHON'
import contextlib, ctypes, fcntl, os, select, struct, subprocess, sys, time
from minimal_fuse import GETATTR, LOOKUP, OPEN, READ, WRITE, Filesystem, libc

RENAME, SETLKW, POSIX_LOCKS, FLOCK_LOCKS = 12, 33, 1 << 1, 1 << 10
print("Linux", os.uname().release)

def case(program):
    with Filesystem(b"a" * 4096, capabilities=POSIX_LOCKS | FLOCK_LOCKS) as fs:
        assert program(fs, os.open(fs.path, os.O_RDWR)), program.__name__
        print("seen:", program.__name__.replace("_", " "))

def sent(fs, call):
    fs.requests.clear()
    with contextlib.suppress(OSError):
        call()
    return list(fs.requests)

@case
def an_unlock_precedes_the_write_back_of_a_store(fs, file):
    code = "import fcntl, mmap; pages = mmap.mmap(0, 4096); pages[0] = 1; fcntl.lockf(0, fcntl.LOCK_UN)"
    run = lambda: subprocess.run([sys.executable, "-c", code], stdin=file, stderr=subprocess.DEVNULL)
    return [it.opcode for it in sent(fs, run) if it.opcode in (SETLKW, WRITE)] == [SETLKW, WRITE]

@case
def a_cached_read_outlasts_the_validity_of_the_attributes(fs, file):
    os.pread(file, 1, 0)
    return not sent(fs, lambda: os.pread(file, 1, 0))

@case
def auto_inval_data_drops_all_pages_after_an_own_write(*_):
    with Filesystem(b"a" * 8192, capabilities=1 << 12) as fs:
        file = os.open(fs.path, os.O_RDWR)
        misses = lambda: READ in [it.opcode for it in sent(fs, lambda: os.pread(file, 1, 0))]
        was_cached = misses() and not misses()
        os.pwrite(file, b"x", 4096)
        fs.mtime += 1
        return was_cached and misses()

@case
def sendfile_splice_and_copy_file_range_stop_at_the_old_size(fs, file):
    fs.content += b"b"
    fs.invalidate()
    _, pipe = os.pipe()
    # Some builds of Python lack os.copy_file_range.
    source, target = (ctypes.byref(ctypes.c_int64(offset)) for offset in (4096, 0))
    copied = ctypes.CDLL(None).copy_file_range(file, source, file, target, ctypes.c_size_t(1), 0)
    counts = os.sendfile(pipe, file, 4096, 1), os.splice(file, pipe, 1, 4096), copied
    return counts == (0, 0, 0) and os.pread(file, 1, 4096) == b"b"

@case
def syncfs_succeeds_without_a_request(fs, file):
    # Only from Linux 7.4 on can a server of root ask for it, with FUSE_HAS_SYNCFS.
    os.pwrite(file, b"x", 0)
    return not sent(fs, lambda: libc.syncfs(file))

@case
def rwf_append_looks_like_a_write_at_an_offset(fs, file):
    # Some builds of Python lack RWF_APPEND and the flags of os.pwritev.
    vector = struct.pack("PN", ctypes.cast(b"x", ctypes.c_void_p).value, 1)
    assert ctypes.CDLL(None).pwritev2(file, vector, 1, ctypes.c_int64(0), 0x10) == 1
    os.pwrite(file, b"x", 4096)
    return fs.writes[0] == fs.writes[1]

@case
def a_lock_on_a_directory_is_not_sent(fs, file):
    directory, lock = os.open(fs.dir, os.O_RDONLY), lambda it: sent(fs, lambda: fcntl.flock(it, fcntl.LOCK_EX))
    return lock(file) and not lock(directory)

@case
def an_ofd_lock_differs_only_in_its_opaque_owner(fs, file):
    lock = struct.pack("hhqqi4x", fcntl.F_WRLCK, 0, 0, 1, 0)
    [plain], [ofd] = (sent(fs, lambda: fcntl.fcntl(file, it, lock)) for it in (fcntl.F_SETLK, fcntl.F_OFD_SETLK))
    return plain.body[16:] == ofd.body[16:]

@case
def a_validity_begins_when_a_late_reply_arrives(fs, file):
    fs.validity, fs.before[GETATTR] = 2, lambda: (fs.content.clear(), time.sleep(3))
    os.fstat(file)
    return os.fstat(file).st_size == 4096

@case
def link_fails_by_two_separate_lookups(fs, file):
    return [it.opcode for it in sent(fs, lambda: os.link(fs.path, fs.dir + "/g"))] == [LOOKUP, LOOKUP]

@case
def a_rename_between_names_of_one_node_succeeds_unasked(fs, file):
    os.rename(fs.path, fs.dir + "/g")
    return RENAME not in [it.opcode for it in fs.requests]

@case
def a_pipe_opens_unasked_and_a_second_node_is_another_pipe(fs, file):
    fs.mode, fs.node, fs.requests = 0o10644, 3, []
    first = os.open(fs.path, os.O_RDWR)
    fs.node += 1
    second = os.open(fs.path, os.O_RDWR)
    os.write(first, b"x")
    return select.select([first, second], [], [], 0)[0] == [first] and OPEN not in [it.opcode for it in fs.requests]

@case
def a_lookup_does_not_say_that_it_is_for_a_rename(fs, file):
    target = fs.dir + "/g"
    return sent(fs, lambda: os.stat(target))[0] == sent(fs, lambda: os.rename(fs.path, target))[-1]

@case
def a_watch_on_a_second_node_of_the_file_gets_no_event(fs, file):
    def has_event():
        watch = libc.inotify_init()
        assert libc.inotify_add_watch(watch, fs.path.encode(), 2) > 0  # IN_MODIFY
        os.pwrite(file, b"x", 0)
        return select.select([watch], [], [], 0)[0]
    on_first = has_event()
    fs.node += 1
    return on_first and not has_event()

@case
def a_caller_outside_the_pid_namespace_has_the_pid_0(*_):
    code = "from minimal_fuse import *\nwith Filesystem(b'') as fs: print(fs.path); input(); print(fs.requests[-1].pid)"
    server = subprocess.Popen(["unshare", "-pf", sys.executable, "-Buc", code], stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    os.stat(server.stdout.readline().strip())
    return server.communicate(b"\n")[0] == b"0\n"
PYTHON
