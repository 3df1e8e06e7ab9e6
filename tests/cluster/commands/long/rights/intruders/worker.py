"""Runs system calls as the user in the argument. Each input line is a JSON list of an expression and its variables, and
each output line the name of the errno, or `OK` and the result."""

import errno
import json
import os
import pwd
import sys
from fcntl import LOCK_EX, LOCK_NB, flock, lockf
from struct import pack

account = pwd.getpwnam(sys.argv[1])
os.setgroups([])
os.setgid(account.pw_gid)
os.setuid(account.pw_uid)

# A POSIX ACL that grants everything to the owner, this user, the group, the mask and the others.
ENTRIES = [(1, -1), (2, account.pw_uid), (4, -1), (16, -1), (32, -1)]
OPEN_ACL = pack("<I", 2) + b"".join(pack("<HHi", tag, 7, uid) for tag, uid in ENTRIES)


def opened(path, flags, action=lambda fd: None):
    fd = os.open(path, flags)
    try:
        return action(fd)
    finally:
        os.close(fd)


def reopened(path, flags):
    return opened(path, os.O_PATH, lambda fd: opened(f"/proc/self/fd/{fd}", flags))


def linked(path, link, action):
    os.symlink(path, link)
    try:
        return action(link)
    finally:
        os.unlink(link)


for line in sys.stdin:
    expression, variables = json.loads(line)
    try:
        print("OK", repr(eval(expression, {**globals(), **variables})), flush=True)
    except OSError as error:
        print(errno.errorcode[error.errno], flush=True)
