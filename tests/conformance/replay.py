#!/usr/bin/env python3
"""Runs commands.txt against an empty cluster, and prints one JSON line per compared command.

Usage: replay.py OM_ADDRESS OZONE_COMMAND... > RECORDING

Exits with 1 if a set-up command has failed.
"""

import hashlib
import json
import shlex
import subprocess
import sys
import tempfile
import time
from pathlib import Path

COMMANDS = Path(__file__).with_name("commands.txt")
TIMEOUT_SECONDS = 180
RAND1K = b"".join(hashlib.sha256(bytes([n])).digest() for n in range(32))
FILES = {"empty": b"", "hello": b"hello", "rand1k": RAND1K,
         "tree/hello": b"hello", "tree/rand1k": RAND1K, "tree/sub/four": b"four"}


class Shell:
    """An `ozone` command, and the values of the placeholders."""

    def __init__(self, ozone, om, scratch):
        self.ozone = ozone
        self.work = scratch / "work"
        self.work.mkdir()
        self.values = {"@OM": om, "@F": str(scratch / "files"), "@W": str(self.work)}
        for name, content in FILES.items():
            path = scratch / "files" / name
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_bytes(content)

    def run(self, words):
        """Returns the exit code, stdout and stderr."""
        stdin = ""
        if words[0].startswith("<"):
            stdin, words = words[0][1:] + "\n", words[1:]
        for name, value in self.values.items():
            words = [word.replace(name, value) for word in words]
        done = subprocess.run(self.ozone + words, input=stdin, cwd=self.work, capture_output=True,
                              encoding="utf-8", errors="replace", timeout=TIMEOUT_SECONDS)
        return done.returncode, self.with_placeholders(done.stdout), self.with_placeholders(done.stderr)

    def with_placeholders(self, text):
        for name, value in self.values.items():
            text = text.replace(value, name)
        return text

    def prints(self, text, words, wanted):
        """Repeats a command until the presence of `text` is as `wanted`, or it fails or times out."""
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while True:
            code, stdout, _ = self.run(words)
            if (text in stdout) == wanted or code != 0 or time.monotonic() > deadline:
                return (text in stdout) == wanted


def replay(shell):
    """Returns whether all set-up commands have succeeded."""
    complete = True
    for line in COMMANDS.read_text("utf-8").splitlines():
        if not line or line.startswith("#"):
            continue
        label, *words = shlex.split(line)
        if label in ("until", "while"):
            failure = not shell.prints(words[0], words[1:], label == "until") and "the text did not change"
        else:
            code, stdout, stderr = shell.run(words)
            failure = label == "setup" and code != 0 and f"exit {code}: {stderr}"
        if failure:
            print(f"{line}: {failure}", file=sys.stderr)
            complete = False
        if label[0].isdigit():
            row = {"row": label, "exit": code, "stdout": stdout, "stderr": stderr.partition("\n")[0]}
            print(json.dumps(row, ensure_ascii=False), flush=True)
    return complete


def main():
    if len(sys.argv) < 3:
        sys.exit(__doc__)
    with tempfile.TemporaryDirectory() as scratch:
        sys.exit(0 if replay(Shell(sys.argv[2:], sys.argv[1], Path(scratch))) else 1)


if __name__ == "__main__":
    main()
