"""System calls of file servers and containers. Usage: SCENARIO A B

A and B are the same empty directory, on one mount or on two. A scenario prints its observations, which must not depend
on the filesystem.
"""
import ctypes, errno, os, struct, subprocess, sys, tempfile, threading, time, traceback

libc = ctypes.CDLL(None, use_errno=True)
AT_FDCWD, AT_SYMLINK_FOLLOW = -100, 0x400
ACCESS, DEFAULT = "system.posix_acl_access", "system.posix_acl_default"
MIB = 1 << 20


def call(name, *args):
    result = getattr(libc, name)(*(a.encode() if isinstance(a, str) else a for a in args))
    if result < 0:
        raise OSError(ctypes.get_errno(), name)
    return result


def attempt(action, *args):
    try:
        return action(*args)
    except OSError as error:
        return errno.errorcode[error.errno]


def as_user(uid, groups, action, *args):
    """Prints the outcome of an action of another user."""
    if os.fork() == 0:
        try:
            os.setgroups(groups), os.setgid(uid), os.setuid(uid)
            print(uid, groups, attempt(action, *args))
            os._exit(0)
        except BaseException:
            traceback.print_exc()
            os._exit(1)
    assert os.wait()[1] == 0


def write(path, data=b"data", how="wb"):
    with open(path, how) as file:
        file.write(data)


def read(path):
    with open(path, "rb") as file:
        return file.read()


def summary(path):
    found = os.stat(path)
    return oct(found.st_mode), found.st_uid, found.st_gid, found.st_rdev, found.st_nlink


def statx(path, mask, layout, offset):
    reply = ctypes.create_string_buffer(256)
    call("statx", AT_FDCWD, path, 0, mask, reply)
    assert struct.unpack_from("I", reply)[0] & mask == mask
    return struct.unpack_from(layout, reply, offset)


def handle_of(path):
    handle = ctypes.create_string_buffer(struct.pack("I", 128), 136)
    call("name_to_handle_at", AT_FDCWD, path, handle, ctypes.byref(ctypes.c_int()), 0)
    return handle.raw


def by_handle(mount, handle):
    """The content of a file, or path and names of a directory."""
    fd = call("open_by_handle_at", os.open(mount, os.O_RDONLY), handle, os.O_RDONLY)
    if not os.path.isdir(fd):
        return read(fd)
    found = os.path.relpath(os.readlink(f"/proc/self/fd/{fd}"), mount), sorted(os.listdir(fd))
    os.close(fd)
    return found


def save_handles(a, b):
    os.makedirs(f"{a}/x/y/z")
    files = ["x/y/z/deep", "renamed", "linked", "removed", "replaced"]
    for name in files:
        write(f"{a}/{name}", name.encode())
    handles = [handle_of(f"{b}/{name}") for name in files + ["x/y/z"]]
    os.rename(f"{a}/renamed", f"{a}/replaced")
    os.rename(f"{a}/x/y", f"{a}/moved")
    os.link(f"{a}/linked", f"{a}/x/second")
    os.unlink(f"{a}/linked"), os.unlink(f"{a}/removed")
    handles.append(handle_of(f"{b}/replaced"))
    print([by_handle(b, handles[n]) for n in (0, 1, 2, -1)])
    write(f"{a}/handles", " ".join(handle.hex() for handle in handles).encode())
    os.fsync(os.open(f"{a}/handles", os.O_RDONLY))


def use_handles(_, b):
    for handle in read(f"{b}/handles").decode().split():
        print(attempt(by_handle, b, bytes.fromhex(handle)))


def save_key_handles(a, b):
    """Like `save_handles`, with the calls of an object store."""
    os.makedirs(f"{b}/x/y/z"), os.mkdir(f"{b}/again")
    files = ["x/y/z/edited", "x/renamed", "replaced", "removed", "x/empty"]
    for name in files:
        write(f"{b}/{name}", b"" if "empty" in name else name.encode())
    handles = [handle_of(f"{b}/{name}") for name in files + ["x/y/z", "again"]]
    write(f"{a}/x/y/z/edited", b" twice", "ab")
    os.rename(f"{a}/x/renamed", f"{a}/replaced")
    os.unlink(f"{a}/removed"), os.rmdir(f"{a}/again"), os.mkdir(f"{a}/again")
    write(f"{a}/handles", " ".join(handle.hex() for handle in handles).encode())
    os.fsync(os.open(f"{a}/handles", os.O_RDONLY))


def drop_inodes(path):
    """Makes the kernel forget the unused inodes of one mount."""
    while not os.path.ismount(path):
        path = os.path.dirname(path)
    subprocess.run(["mount", "-i", "-o", "remount", path], check=True)


def snapshot_handles(a, b):
    """A is a bucket, and B a mount of its directory `x`. Only this filesystem can play it."""
    os.makedirs(f"{a}/x/y/z"), os.makedirs(f"{a}/x/again/sub"), os.mkdir(f"{a}/outside")
    write(f"{a}/x/y/z/file", b"old"), write(f"{a}/outside/secret")
    os.mkdir(f"{a}/.snapshot/old")
    write(f"{a}/x/y/z/file", b"new")
    os.rmdir(f"{a}/x/again/sub"), os.rmdir(f"{a}/x/again"), os.mkdir(f"{a}/x/again")
    for root, paths in (
        (a, ".snapshot .snapshot/old .snapshot/old/x/y/z .snapshot/old/x/y/z/file x/again/.snapshot/old/sub x/y/.snapshot/old"),
        (b, "y/.snapshot y/.snapshot/old/z again/.snapshot/old y/z/file .snapshot/old/y/z/file"),
    ):
        for path, handle in [(it, handle_of(f"{root}/{it}")) for it in paths.split()]:
            full = f"{root}/{path}"
            expected = (path, sorted(os.listdir(full))) if os.path.isdir(full) else read(full)
            drop_inodes(root)
            assert (found := attempt(by_handle, root, handle)) == expected, (path, found, expected)
    # The last handle with another object id, in that snapshot and then in the live tree.
    for path in "outside", "outside/secret":
        number, (high,) = os.stat(f"{a}/{path}").st_ino, struct.unpack_from("I", handle, 8)
        forged = handle[:8] + struct.pack("II", high & ~0xFFFF | number >> 32, number & 0xFFFFFFFF) + handle[16:]
        print(attempt(by_handle, b, forged), attempt(by_handle, b, handle_of(f"{a}/{path}")))


def directory_times(a, b):
    """Which directories get a new time from each call."""
    os.chdir(a)
    os.makedirs("p/q/r"), os.mkdir("p/other")
    dirs = ["p", "p/q", "p/q/r", "p/other"]
    for action, *args in [
        (write, "p/q/f"), (write, "p/q/f", b"more", "ab"), (os.chmod, "p/q/f", 0o600), (os.chmod, "p/q", 0o750),
        (os.link, "p/q/f", "p/q/g"), (os.rename, "p/q/f", "p/other/f"), (os.unlink, "p/q/g"),
        (os.makedirs, "p/q/r/s/t"), (os.rename, "p/q/r/s", "p/s"), (os.rmdir, "p/s/t"), (os.rmdir, "p/s"),
    ]:
        # A later time must not hide the change.
        old = int(time.time() + 1000) * 10**9
        for name in dirs:
            os.utime(name, ns=(old, old)), os.stat(f"{b}/{name}")
        action(*args)
        own = [os.stat(name).st_mtime_ns for name in dirs]
        os.fsync(os.open(".", os.O_RDONLY))
        print(args, [it != old for it in own], own == [os.stat(f"{b}/{name}").st_mtime_ns for name in dirs])
    os.rename("p", "moved")
    print(os.stat(f"{b}/moved/q").st_mtime_ns == old)


def team(a, b):
    """A default ACL of the root replaces the umask, also further down."""
    subprocess.run(["setfacl", "-m", "g:4000:rwx,d:g:4000:rwx,d:o::-", a], check=True)
    as_user(3001, [4000], os.mkdir, f"{a}/folder")
    for mode in 0o666, 0o777, 0o600:
        as_user(3002, [4000], lambda: os.close(os.open(f"{a}/folder/{mode}", os.O_CREAT | os.O_WRONLY, mode)))
        for groups in [4000], []:
            as_user(3003, groups, write, f"{b}/folder/{mode}", b"more", "ab")
        print(summary(f"{b}/folder/{mode}"), os.getxattr(f"{b}/folder/{mode}", ACCESS))
    print(summary(f"{b}/folder")[:3], [os.getxattr(f"{b}/folder", name) for name in (ACCESS, DEFAULT)])


def entries(fd, position):
    """Each name from a position on, with the position after it."""
    os.lseek(fd, position, os.SEEK_SET)
    buffer, found = ctypes.create_string_buffer(3000), []
    while length := call("getdents64", fd, buffer, ctypes.c_size_t(3000)):
        at, raw = 0, buffer.raw
        while at < length:
            after, size = struct.unpack_from("qH", raw, at + 8)
            found.append((raw[at + 19 : raw.index(0, at + 19)].decode(), after))
            at += size
    return [entry for entry in found if entry[0].startswith("old")]


def positions(a, b):
    for n in range(150):
        os.mknod(f"{a}/old{n}")
    fd = os.open(b, os.O_RDONLY)
    before = entries(fd, 0)
    removed = before[5:15] + [before[70], before[100]]
    for name, _ in removed:
        os.unlink(f"{a}/{name}")
    for name in ["a", "b", "z"]:
        os.mknod(f"{a}/{name}")
    for at in (70, 0, 120, 10, 148):
        expected = [entry[0] for entry in before[at + 1 :] if entry not in removed]
        for reader in (fd, os.open(b, os.O_RDONLY)):
            assert [name for name, _ in entries(reader, before[at][1])] == expected, at
    print(len(entries(os.open(a, os.O_RDONLY), before[120][1])))


def whiteouts(a, b):
    write(f"{a}/f"), write(f"{a}/taken"), os.mkdir(f"{a}/d")
    for old, new, flags in [("f", "taken", 5), ("f", "taken", 4), ("d", "e", 5)]:
        print(attempt(call, "renameat2", AT_FDCWD, f"{a}/{old}", AT_FDCWD, f"{a}/{new}", flags))
        print([summary(f"{top}/{name}") for top in (a, b) for name in (old, new, ".")])


OVERLAY = """
mkdir -p lower/dir/sub lower/moved merged "$1/upper" "$1/work"
for name in changed removed renamed linked dir/sub/f moved/f; do echo $name >lower/$name; done
show() { (cd merged; find . -printf '%p %y %m\\n' | sort; grep -r . . | sort); }
mount -t overlay overlay -o "lowerdir=lower,upperdir=$1/upper,workdir=$1/work,redirect_dir=on" merged
(cd merged; echo more >>changed; rm removed; mv renamed new; ln linked link; chmod 600 link; rm -r dir; mkdir dir; mv moved to)
show; umount merged
mount -t overlay overlay -o "lowerdir=lower,upperdir=$2/upper,workdir=$2/work,redirect_dir=on" merged
echo again >merged/removed
show; umount merged
cd "$2/upper"; find . -printf '%p %y\\n' | sort
"""

# A and B are a volume. Removing a cached name from a shared bucket is the usual cause of a new epoch.
CONTENDED_OVERLAY = """
mkdir -p lower merged "$1/layers/upper" "$1/layers/work" "$2/jobs"
mount -t overlay overlay -o "lowerdir=lower,upperdir=$1/layers/upper,workdir=$1/layers/work" merged
echo data >merged/f; ln merged/f merged/link
touch "$2/jobs/1"; test -e "$1/jobs/1"; rm "$1/jobs/1"
ls -l "$2/layers/upper" >/dev/null; touch merged/other merged/link "$2/layers/upper/f"
cat merged/f merged/link
"""


def contended_overlay(a, b):
    overlay(a, b, CONTENDED_OVERLAY)


def overlay(a, b, script=OVERLAY):
    with tempfile.TemporaryDirectory() as scratch:
        try:
            subprocess.run(["sh", "-ec", script, "sh", a, b], cwd=scratch, check=True)
        finally:
            libc.umount2(f"{scratch}/merged".encode(), 2)


def acl(text):
    """Encodes entries such as `u:7:6`: class, id, permission bits."""
    value = struct.pack("<I", 2)
    for kind, who, bits in (entry.split(":") for entry in text.split()):
        tag = {"u": 1, "g": 4, "m": 16, "o": 32}[kind] << bool(who)
        value += struct.pack("<HHi", tag, int(bits), int(who or -1))
    return value


def set_group_id(a, b):
    changes = {
        "append": lambda path: write(path, how="ab"),
        "write": lambda path: write(path, how="r+b"),
        "truncate": lambda path: os.truncate(path, 1),
        "allocate": lambda path: os.posix_fallocate(os.open(path, os.O_RDWR), 0, 9),
        "chgrp": lambda path: os.chown(path, -1, 1000),
        "chown": lambda path: os.chown(path, -1, -1),
        "acl": lambda path: os.setxattr(path, ACCESS, acl("u::6 g::6 o::6")),
    }
    write(f"{a}/f")
    for name, change in changes.items():
        strangers = [] if name == "chown" else [(1001, [])]
        for uid, groups in [(0, []), (1000, []), (1000, [50])] + strangers:
            for mode in (0o2666, 0o6777):
                os.chown(f"{a}/f", 1000, 50), os.chmod(f"{a}/f", mode)
                as_user(uid, groups, change, f"{a}/f")
                print(name, oct(mode), [oct(statx(f"{top}/f", 2, "H", 28)[0]) for top in (a, b)])


def acls(a, b):
    def show(name):
        for path in (f"{a}/{name}", f"{b}/{name}"):
            print(name, summary(path), [attempt(os.getxattr, path, which) for which in (ACCESS, DEFAULT)])

    def check(name):
        show(name)
        for uid, groups in [(1000, []), (1001, [50]), (1002, [])]:
            as_user(uid, groups, lambda: [os.access(f"{b}/{name}", how) for how in (os.R_OK, os.W_OK)])

    full = acl("u::7 u:1000:7 g::0 g:50:5 m::7 o::1")
    os.mkdir(f"{a}/d"), os.setxattr(f"{a}/d", DEFAULT, full)
    os.umask(0o077)
    for top in (".", "d"):
        write(f"{a}/{top}/f"), os.mkdir(f"{a}/{top}/sub"), os.mkfifo(f"{a}/{top}/sub/p", 0o640)
        name_file(os.open(f"{a}/{top}", os.O_TMPFILE | os.O_RDWR, 0o666), f"{a}/{top}/t")
        for name in ("f", "sub", "sub/p", "t"):
            check(f"{top}/{name}")
    for change, *args in [
        (os.setxattr, ACCESS, full),
        (os.chmod, 0o640),
        (os.setxattr, ACCESS, acl("u::6 u:1002:4 g::0 m::4 o::0")),
        (os.removexattr, ACCESS),
        (os.removexattr, ACCESS),
        (os.setxattr, ACCESS, full),
        (os.setxattr, ACCESS, acl("u::6 g::0 o::4")),
        (os.setxattr, DEFAULT, full),
    ]:
        print(attempt(change, f"{a}/f", *args), os.listxattr(f"{b}/f"))
        check("f")
    as_user(1000, [], os.setxattr, f"{b}/d/f", ACCESS, full)
    os.removexattr(f"{b}/d", DEFAULT), write(f"{a}/d/plain"), show("d/plain")


def attributes_during_commits(a, mountpoint):
    """An fsync of the mount point commits buffered writes without locking the file, as the background flush does."""
    fd, root = os.open(f"{a}/f", os.O_CREAT | os.O_WRONLY), os.open(mountpoint, os.O_RDONLY)
    for n in range(100):
        os.write(fd, b"data")
        commit = threading.Thread(target=os.fsync, args=[root])
        change = lambda: (os.setxattr(fd, "user.n", b"%d" % n), print(attempt(os.getxattr, fd, "user.n") == b"%d" % n))
        changer = threading.Thread(target=change)
        changer.start(), commit.start(), changer.join(), commit.join()


def birth_time(a, b):
    os.mknod(f"{a}/f")
    born = statx(f"{a}/f", 0x800, "qI", 80)
    print(born == divmod(os.stat(f"{a}/f").st_mtime_ns, 10**9))
    write(f"{a}/f"), os.utime(f"{a}/f", (1, 1)), os.rename(f"{a}/f", f"{a}/g")
    print(born == statx(f"{b}/g", 0x800, "qI", 80))


def name_file(fd, path):
    call("linkat", AT_FDCWD, f"/proc/self/fd/{fd}", AT_FDCWD, path, AT_SYMLINK_FOLLOW)


def unnamed_files(a, b):
    write(f"{a}/taken")
    for size, flags in [(10, 0), (2 * MIB, 0), (10, os.O_EXCL)]:
        fd, data = os.open(a, os.O_TMPFILE | os.O_RDWR | flags, 0o666), os.urandom(size)
        os.write(fd, data)
        print(summary(fd), os.listdir(b), os.pread(fd, size, 0) == data)
        print(attempt(name_file, fd, f"{a}/taken"), attempt(name_file, fd, f"{a}/f"), summary(fd))
        print(attempt(read, f"{b}/f") == data)
        os.write(fd, b"more"), os.close(fd)
        print(attempt(read, f"{b}/f") == data + b"more", attempt(os.unlink, f"{b}/f"))


def preallocation(a, b):
    keep_size, punch_hole, zero_range = 1, 3, 16
    fd = os.open(f"{a}/f", os.O_CREAT | os.O_RDWR)

    def allocate(mode, offset, length):
        call("fallocate", fd, mode, ctypes.c_int64(offset * MIB), ctypes.c_int64(length * MIB))

    for change, *args in [
        (allocate, keep_size, 0, 2),
        (os.write, fd, b"x" * MIB),
        (allocate, 0, 0, 3),
        (allocate, 0, 0, 3),
        (allocate, keep_size, 3, 2),
        (os.ftruncate, fd, 3 * MIB),
        (allocate, punch_hole, 1, 1),
        (allocate, zero_range, 3, 1),
        (os.ftruncate, fd, 0),
    ]:
        change(*args), os.fsync(fd)
        print([(s.st_size, s.st_blocks * 512 // MIB) for s in (os.stat(fd), os.stat(f"{b}/f"))])
        print(read(f"{b}/f").count(0))


def access_times(a, b):
    write(f"{a}/f"), os.mkdir(f"{a}/d")
    os.fsync(os.open(f"{a}/f", os.O_WRONLY))
    quietly = lambda path: read(os.open(path, os.O_RDONLY | os.O_NOATIME))
    for name, access in [("f", read), ("f", quietly), ("d", os.listdir)]:
        # Before the last change, and after it.
        for atime in (1, 4_000_000_000):
            os.utime(f"{a}/{name}", (atime, 2))
            before = os.stat(f"{a}/{name}")
            access(f"{a}/{name}")
            for after in (os.stat(f"{a}/{name}"), os.stat(f"{b}/{name}")):
                print(name, after.st_atime > atime, after.st_ctime_ns == before.st_ctime_ns)


sys.stdout.reconfigure(line_buffering=True)
os.umask(0o022)
globals()[sys.argv[1]](*sys.argv[2:])
