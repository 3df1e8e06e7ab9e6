"""Changes the files of the current directory in each way. Prints the name and the size of each one that it finishes."""

import ctypes
import mmap
import os
import subprocess
import sys

from system_calls import copy_file_range, libc

AT_FDCWD, AT_SYMLINK_FOLLOW = -100, 0x400


def change(name, action, flags=os.O_RDWR | os.O_CREAT):
    fd = os.open(name, flags)
    action(fd)
    os.close(fd)
    print(name, os.stat(name).st_size)


def sync_often(fd):
    for _ in range(3):
        os.write(fd, b"line\n")
        os.fsync(fd)


def store_after_close():
    fd = os.open("old-mapped", os.O_RDWR)
    libc.mmap.restype = ctypes.c_void_p
    address = libc.mmap(None, ctypes.c_size_t(3), mmap.PROT_WRITE, mmap.MAP_SHARED, fd, ctypes.c_long(0))
    os.close(fd)
    ctypes.memmove(address, b"new", 3)
    libc.munmap(ctypes.c_void_p(address), ctypes.c_size_t(3))
    print("old-mapped 3")


def link_unnamed(fd):
    os.write(fd, b"unnamed")
    source = f"/proc/self/fd/{fd}".encode()
    assert libc.linkat(AT_FDCWD, source, AT_FDCWD, b"linked", AT_SYMLINK_FOLLOW) == 0
    os.write(fd, b" no more")
    os.close(fd)
    print("linked 15")


def copy(source, target):
    assert copy_file_range(source, target, 3 << 20) > 0


os.close(os.open("old-unchanged", os.O_RDWR))
change("small", lambda fd: os.write(fd, b"text"))
change("large", lambda fd: os.write(fd, bytes(3 << 20)))
change("synced", sync_often)
change("empty", lambda fd: None)
change("lock", lambda fd: None, os.O_RDONLY | os.O_CREAT)
change("old-emptied", lambda fd: None, os.O_WRONLY | os.O_TRUNC)
change("old-appended", sync_often, os.O_WRONLY | os.O_APPEND)
change("allocated", lambda fd: os.posix_fallocate(fd, 0, 100))
with open("large", "rb") as source:
    change("copied", lambda fd: copy(source.fileno(), fd))
os.truncate("old-truncated", 1)
print("old-truncated 1")
os.mknod("node")
print("node 0")
store_after_close()
subprocess.run("exec 3>shell; echo one >&3; echo two >&3", shell=True, check=True)
print("shell 8")

fd = os.open("temporary", os.O_WRONLY | os.O_CREAT)
sync_often(fd)
os.rename("temporary", "renamed")
sync_often(fd)
os.close(fd)
print("renamed 30")

fd = os.open("removed", os.O_WRONLY | os.O_CREAT)
sync_often(fd)
os.unlink("removed")
os.close(fd)

if sys.argv[1] == "fso":
    link_unnamed(os.open(".", os.O_TMPFILE | os.O_WRONLY))
