"""Runs file operations for the history checker, in a process that owns its descriptors and locks.

A request is one line: the name of a method of Calls, and its arguments. The reply is `ok [RESULT]` or the name of an errno.
Content is reported as runs of equal bytes: `BYTE:COUNT BYTE:COUNT`.
"""
import ctypes
import errno
import fcntl
import os
import re
import stat
import struct
import sys

LIBC = ctypes.CDLL(None, use_errno=True)
AT_FDCWD, RENAME_NOREPLACE = -100, 1
LARGEST_FILE = 2 << 20


def runs(data):
    found, at = [], 0
    while at < len(data):
        end = re.compile(re.escape(data[at:at + 1]) + b"+").match(data, at).end()
        found.append(f"{data[at]}:{end - at}")
        at = end
    return " ".join(found)


class Calls:
    """Descriptors have labels that the caller chooses."""

    link, mkdir, rename, rmdir, unlink = os.link, os.mkdir, os.rename, os.rmdir, os.unlink

    def __init__(self):
        self.files = {}

    def enter(self, path):
        for label in list(self.files):
            try:
                self.close(label)
            except OSError:
                pass  # The descriptor is closed even if its mount is dead.
        os.chdir(path)

    def open(self, label, path, *flags):
        self.close(label)
        self.files[label] = os.open(path, sum(getattr(os, "O_" + flag) for flag in flags), 0o644)

    def close(self, label):
        if label in self.files:
            os.close(self.files.pop(label))

    def fd(self, label):
        if label not in self.files:
            raise OSError(errno.EBADF, label)
        return self.files[label]

    def fsync(self, *labels):
        for label in labels:
            os.fsync(self.fd(label))

    def write(self, label, byte, count):
        if os.write(self.fd(label), bytes([int(byte)]) * int(count)) != int(count):
            raise OSError(errno.EIO, "short write")

    def write_byte(self, label, offset, byte):
        os.pwrite(self.fd(label), bytes([int(byte)]), int(offset))

    def read(self, label, offset=0, count=LARGEST_FILE):
        return runs(os.pread(self.fd(label), int(count), int(offset)))

    def truncate(self, label):
        os.ftruncate(self.fd(label), 0)

    def size(self, path):
        status = os.stat(path)
        return "0" if stat.S_ISDIR(status.st_mode) else str(status.st_size)

    def open_size(self, label):
        return str(os.fstat(self.fd(label)).st_size)

    def list(self, path):
        return " ".join(f"{path}/{name}" for name in os.listdir(path))

    def rename_new(self, source, target):
        if LIBC.renameat2(AT_FDCWD, source.encode(), AT_FDCWD, target.encode(), RENAME_NOREPLACE):
            raise OSError(ctypes.get_errno(), "renameat2")

    def store(self, path, byte, count):
        self.open("new", path, "WRONLY", "CREAT", "EXCL")
        self.write("new", byte, count)
        self.fsync("new")
        self.close("new")

    def cat(self, path, *span):
        self.open("cat", path, "RDONLY")
        try:
            return self.read("cat", *span)
        except FileNotFoundError:
            raise OSError(errno.ESTALE, "the name was found") from None
        finally:
            self.close("cat")

    def scan(self, path):
        with open(path, "rb", buffering=0) as file:
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
            file.read(LARGEST_FILE)

    def lock(self, label, kind, mode, wait, offset, count):
        wait = wait == "true"
        if kind == "Flock":
            fcntl.flock(self.fd(label), getattr(fcntl, "LOCK_" + mode) | (0 if wait else fcntl.LOCK_NB))
            return
        command = ("F_OFD_SETLK" if kind == "Ofd" else "F_SETLK") + ("W" if wait else "")
        mode = {"SH": fcntl.F_RDLCK, "EX": fcntl.F_WRLCK, "UN": fcntl.F_UNLCK}[mode]
        request = struct.pack("hhqqi4x", mode, os.SEEK_SET, int(offset), int(count), 0)
        fcntl.fcntl(self.fd(label), getattr(fcntl, command), request)


calls = Calls()
for line in sys.stdin:
    name, *arguments = line.rstrip("\n").split("\t")
    try:
        print("ok", getattr(calls, name)(*arguments) or "", flush=True)
    except OSError as error:
        print(errno.errorcode[error.errno], flush=True)
