"""Usage: read_only_calls.py LIVE SNAPSHOT same|other SCRATCH

Compares the results of all read-only system calls in two trees. The third argument is about their inode numbers.
Copies go to the file SCRATCH."""

import ctypes
import errno
import fcntl
import hashlib
import mmap
import os
import stat
import struct
import sys

from system_calls import checked, copy_file_range, libc

live, snapshot, numbers, scratch = sys.argv[1:]
FS_IOC_GETFLAGS, FS_IOC_FIEMAP, FIONREAD = 0x80086601, 0xC020660B, 0x541B
AT_FDCWD, AT_SYMLINK_NOFOLLOW, STATX_ALL = -100, 0x100, 0xFFF
LENGTH = 2 << 20


def attempt(call, *args, **options):
    try:
        return call(*args, **options)
    except OSError as error:
        return errno.errorcode[error.errno]


def digest(data):
    return hashlib.md5(data).hexdigest()


def statx(path):
    """All fields up to the device, except the inode number and the access time, which reading changes."""
    result = ctypes.create_string_buffer(256)
    assert libc.statx(AT_FDCWD, os.fsencode(path), AT_SYMLINK_NOFOLLOW, STATX_ALL, result) == 0
    return struct.unpack_from("IIQIIIH2x8xQQQ16xqI4xqI4xqI4xII", result)


def copied(file, copy):
    with open(file, "w+b") as target:
        offset = 0
        while count := copy(target.fileno(), offset):
            offset += count
        return digest(os.pread(target.fileno(), LENGTH, 0))


def of_file(path):
    with open(path, "rb") as first, open(path, "rb") as second:
        fd = first.fileno()
        yield "read", digest(os.pread(fd, LENGTH, 0))
        if os.fstat(fd).st_size:
            for flags in mmap.MAP_SHARED, mmap.MAP_PRIVATE:
                yield "mmap", digest(mmap.mmap(fd, 0, flags, mmap.PROT_READ))
        for request in FS_IOC_GETFLAGS, FS_IOC_FIEMAP, FIONREAD:
            yield "ioctl", attempt(fcntl.ioctl, fd, request, bytes(32))
        for whence in os.SEEK_DATA, os.SEEK_HOLE, os.SEEK_END:
            yield "lseek", [attempt(os.lseek, fd, at, whence) for at in (0, 150_000, 300_000, LENGTH)]
        # The kernel refuses this call between mounts.
        if numbers == "other":
            yield "copy_file_range", copied(scratch, lambda to, at: copy_file_range(fd, to, LENGTH, at))
        yield "sendfile", copied(checked(libc.memfd_create(b"copy", 0)), lambda to, at: os.sendfile(to, fd, at, LENGTH))
        yield "fadvise", attempt(os.posix_fadvise, fd, 0, 0, os.POSIX_FADV_DONTNEED)
        yield "fsync", attempt(os.fsync, fd), attempt(os.fdatasync, fd)
        yield "flock", [attempt(fcntl.flock, it, fcntl.LOCK_SH | fcntl.LOCK_NB) for it in (first, second)]
        fcntl.flock(first, fcntl.LOCK_UN)
        fcntl.lockf(first, fcntl.LOCK_SH, 10)
        yield "getlk", fcntl.fcntl(second, fcntl.F_OFD_GETLK, struct.pack("hhqqi4x", fcntl.F_WRLCK, 0, 0, 0, 0))
    direct, buffer = os.open(path, os.O_RDONLY | os.O_DIRECT), mmap.mmap(-1, LENGTH)
    yield "O_DIRECT", os.preadv(direct, [buffer], 0), digest(buffer)
    os.close(direct)


def calls(path):
    yield "statx", statx(path)
    yield "readlink", attempt(os.readlink, path)
    names = os.listxattr(path, follow_symlinks=False)
    for name in names + ["user.none", "bogus.name", "system.posix_acl_access", "system.posix_acl_default"]:
        yield name, attempt(os.getxattr, path, name, follow_symlinks=False)
    yield "access", [os.access(path, mode) for mode in (os.F_OK, os.R_OK, os.X_OK)]
    space = os.statvfs(path)
    yield "statfs", space.f_bsize, space.f_blocks, space.f_namemax
    yield "long name", attempt(os.lstat, f"{path}/{'x' * 256}")
    yield "readdir", attempt(lambda: [(it.name, it.is_dir(), it.is_file(), it.is_symlink()) for it in os.scandir(path)])
    if stat.S_ISREG(os.lstat(path).st_mode):
        yield from of_file(path)


def compare(now, then):
    expected, found = list(calls(now)), list(calls(then))
    assert expected == found, (then, [pair for pair in zip(expected, found) if pair[0] != pair[1]])
    status, ino = os.lstat(now), os.lstat(then).st_ino
    assert (status.st_ino == ino) == (numbers == "same"), then
    assert links.setdefault(status.st_ino, ino) == ino, then
    if stat.S_ISDIR(status.st_mode):
        for entry in list(os.scandir(then)):
            assert entry.inode() == os.lstat(entry.path).st_ino, entry.path
            compare(f"{now}/{entry.name}", entry.path)


links = {}
compare(live, snapshot)
print(len(set(links.values())))
