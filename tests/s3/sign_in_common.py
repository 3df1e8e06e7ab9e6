"""Helpers of the tests of sign-in. A script begins with the arguments BINARY SITE_FILE DIRECTORY."""

import contextlib
import json
import os
import pwd
import shutil
import subprocess
import sys
import time
from pathlib import Path

BINARY, SITE, DIR = sys.argv[1], sys.argv[2], Path(sys.argv[3])
AUDIENCE = "ozone-tests"


def attempt(line):
    return subprocess.run([BINARY, "--conf", SITE, *line.split()], capture_output=True, text=True)


def become(user):
    """Continues as `user`, with a copy of the binary: the build may be in root's home."""
    global BINARY
    BINARY = shutil.copy(BINARY, DIR / "ozone")
    DIR.chmod(0o755)
    os.setuid(pwd.getpwnam(user).pw_uid)


def ozone(line):
    done = attempt(line)
    assert done.returncode == 0, (line, done.stderr)
    return done.stdout


def fails(line, reason):
    done = attempt(line)
    assert done.returncode != 0 and reason in done.stderr, (line, done)


def rule(line):
    """Adds a rule, and returns its number."""
    return ozone(f"issuer map {line}").split()[1].rstrip(":")


def eventually(check):
    """Repeats `check` until it raises nothing. The limit only ends a hung test."""
    deadline = time.monotonic() + 120
    while True:
        try:
            return check()
        except Exception:
            if time.monotonic() > deadline:
                raise
            time.sleep(0.1)


def audit(logger):
    lines = [line for file in (DIR / "audit").iterdir() for line in file.read_text().split("\n")[:-1]]
    return [it for it in map(json.loads, lines) if it["logger"] == logger]


def openssl(line, data=b""):
    return subprocess.run(["openssl", *line.split()], input=data, capture_output=True, check=True).stdout


@contextlib.contextmanager
def running(command, **options):
    with subprocess.Popen(command, text=True, **options) as process:
        try:
            yield process
        finally:
            process.kill()


@contextlib.contextmanager
def forwarder(*arguments):
    """Yields its URL, without the role."""
    with running([BINARY, "forwarder", "--listen", "127.0.0.1:0", *arguments], stdout=subprocess.PIPE) as process:
        yield process.stdout.readline().strip().partition("=")[2].removesuffix("/ROLE")
