"""Applies every operation of S3, the shell and the background jobs to files that a mount has open.

Arguments: the program, the OM's address and HTTP port, two mounts, and the id and the secret of a second user.
ONLY=TEXT selects the operations with that text.
"""

import contextlib
import multiprocessing
import os
import re
import subprocess
import sys
import tempfile
import time
import traceback
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import boto3
from botocore import xform_name
from botocore.exceptions import ClientError

from common import client
from open_file_operations import FAILS, GRANTS, LOCKS, MOVES, OPERATIONS, PER_BUCKET, REMOVES, UNRELATED

PROGRAM, OM, HTTP_PORT, WRITING, READING, OTHER, SECRET = sys.argv[1:]
SOURCES = Path(__file__).parents[2]
LAYOUTS = {"fso": "--layout fso", "obs": "--layout obs", "versions": "--layout obs --versioning"}
# `sent`: the OM has the write, but no fsync has followed. `new`: never closed. `closed` shows that the operation works at all.
STATES = ["closed", "open", "synced", "sent", "new", "dirty"]
# Beyond the limit of inline data, and large enough for a transition.
FIRST = bytes(range(256)) * 600


class Refused(Exception):
    """A command has failed."""


def execute(line):
    done = subprocess.run([PROGRAM, "--set", f"ozone.om.address={OM}", *line.split()], capture_output=True, check=False)
    if done.returncode:
        raise Refused(done.stderr.decode())
    return done.stdout.decode(errors="replace")


# A child of this process would inherit the open files, and flush them.
SHELLS = multiprocessing.get_context("fork").Pool(12)
OWNER = client()
STRANGER = boto3.client("s3", endpoint_url=os.environ["S3_ENDPOINT"], aws_access_key_id=OTHER, aws_secret_access_key=SECRET)


class File:
    """One open file, and the means of an operation to reach it."""

    s3, other = OWNER, OTHER

    def __init__(self, bucket, state, scratch):
        self.bucket, self.state, self.key = bucket, state, f"{state}/file"
        self.name, self.local = {"Bucket": bucket, "Key": self.key}, Path(scratch, state)
        self.path = Path(WRITING, "s3v", bucket, self.key)
        self.content, self.descriptor, self.has_failed = b"", None, False
        self.local.write_text("local")

    def run(self, line):
        bucket = f"/s3v/{self.bucket}"
        paths = {"b": bucket, "k": self.key, "d": self.state, "p": f"{bucket}/{self.key}", "local": self.local, "other": OTHER}
        return [SHELLS.apply(execute, [it]) for it in line.format(**paths).split(";")][-1]

    @staticmethod
    def wait(condition):
        deadline = time.monotonic() + 180
        while not condition():
            assert time.monotonic() < deadline, "the job has not run"
            time.sleep(0.3)

    @staticmethod
    def metric(name):
        with urllib.request.urlopen(f"http://127.0.0.1:{HTTP_PORT}/prom") as page:
            return sum(map(float, re.findall(rf"^{name}\S* (\S+)", page.read().decode(), re.M)))

    def open(self):
        self.descriptor = os.open(self.path, os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o604)

    def write(self, data):
        self.content += data[: os.write(self.descriptor, data)]

    def create(self):
        self.path.parent.mkdir()
        if self.state != "new":
            self.open()
            self.write(FIRST)
            os.close(self.descriptor)

    def enter_state(self):
        self.open()
        if self.state != "open":
            self.write(b"before")
        if self.state == "synced":
            os.fsync(self.descriptor)
        elif self.state == "sent":
            assert self.elsewhere().read_bytes() == self.content
        elif self.state == "closed":
            os.close(self.descriptor)

    def finish(self):
        if self.state != "closed":
            for step in (lambda _: self.write(b"after"), os.fsync, os.close):
                try:
                    step(self.descriptor)
                except OSError:
                    self.has_failed = True

    def elsewhere(self):
        return Path(READING, "s3v", self.bucket, self.key)

    def attributes(self):
        """Returns the rights, and the metadata and tags, or None if S3 has no such object."""
        name = {"Bucket": self.bucket, "Key": self.key}
        try:
            labels = OWNER.head_object(**name)["Metadata"], OWNER.get_object_tagging(**name)["TagSet"]
            mode = self.elsewhere().stat().st_mode
        except (ClientError, FileNotFoundError):
            return None
        rights = {oct(mode & 1 << bit) for bit in range(12)}
        with contextlib.suppress(ClientError):
            STRANGER.head_object(**name)
            rights.add("stranger")
        return rights, labels


def check(file, traits, refusal, initial):
    has = lambda trait: trait in traits and not refusal
    if has(MOVES):
        file.key = next(it for it in (f"{file.key}.moved", f"{file.state}.moved/file") if Path(READING, "s3v", file.bucket, it).exists())
    before = file.attributes()
    file.finish()
    after = before and file.state != "closed" and file.attributes()
    if before and not has(GRANTS) and not has(REMOVES):
        assert before[0] <= initial, f"the operation has granted {before[0] - initial}"
    if before and after:
        assert after[0] <= before[0], f"the close has granted {after[0] - before[0]}"
        assert after[1] == before[1], f"the close has changed {before[1]} to {after[1]}"
    if has(REMOVES) or (has(LOCKS) and file.has_failed):
        return
    assert not file.has_failed, "the writer has got an error"
    for found in (file.elsewhere().read_bytes(), OWNER.get_object(Bucket=file.bucket, Key=file.key)["Body"].read()):
        # Other clients append `local`.
        assert found.replace(b"local", b"") == file.content, f"{len(found)} of {len(file.content)} bytes, up to {found[-12:]}"


def apply(number, layout):
    """Returns whether the operation has ever succeeded, its last refusal, and the faults."""
    operation, has_worked, last, faults = OPERATIONS[number], False, None, []
    with tempfile.TemporaryDirectory() as scratch:
        files = [File(f"{layout}-{number}", state, scratch) for state in STATES]
        lock = "--object-lock" if LOCKS in operation.traits and layout != "obs" else ""
        files[0].run(f"sh bucket create {LAYOUTS[layout]} {lock} {{b}}")
        files[0].path.parents[1].chmod(0o755)
        for file in files:
            file.create()
        initial = files[0].attributes()[0]
        assert "stranger" in initial
        if operation.setup:
            with contextlib.suppress(Refused):
                files[0].run(operation.setup)
        for group in [files] if PER_BUCKET in operation.traits else [[it] for it in files]:
            for file in group:
                file.enter_state()
            try:
                operation.action(group[0])
                has_worked, refusal = True, None
            except (Refused, ClientError) as error:
                last = refusal = error
            for file in group:
                try:
                    assert "InternalError" not in str(refusal), refusal
                    check(file, operation.traits, refusal, initial)
                except (AssertionError, OSError, ClientError) as error:
                    faults.append(f"{operation.name} (bucket {file.bucket}, {file.state}): {error!r}")
    return has_worked, last, faults


def layouts_of(operation):
    """`ozone fs` refuses object stores."""
    return ["fso"] if operation.name.startswith("fs ") else LAYOUTS


def shell_verbs(command):
    listed = execute(f"{command} -h").partition("Commands:\n")[2].partition("\n\n")[0]
    verbs = [it for it in re.findall(r"^  (\S+)", listed, re.M) if it != "help"]
    return [leaf for verb in verbs for leaf in shell_verbs(f"{command} {verb}")] or [command]


def unclassified():
    """Returns the operations of the product that have no case."""
    gateway = (SOURCES / "services/s3/src/server/operations.rs").read_text()
    workers = "".join(it.read_text() for it in (SOURCES / "om/src/workers").rglob("*.rs"))
    kinds = [
        [xform_name(it) for it in re.findall(r'[("](\w+)Input[)"]', gateway)],
        shell_verbs("sh"),
        [f"fs {it}" for it in re.findall(r"^\t\[(-\w+)", execute("fs -help"), re.M)],
        [f"job {it}" for it in re.findall(r'fn name\(&self\) -> String \{\s*"([\w-]+)"', workers)],
    ]
    assert all(len(it) > 15 for it in kinds), kinds
    known = [f"{name.strip()} " for it in OPERATIONS for name in it.name.split(";")]
    return [it for it in sum(kinds, []) if not it.startswith(UNRELATED) and not any(name.startswith(f"{it} ") for name in known)]


def main():
    os.umask(0o022)
    faults = [f"{it}: add it to open_file_operations.py" for it in unclassified()]
    execute("admin encryption create team")
    OWNER.create_bucket(Bucket="creates-the-volume")
    selected = [number for number, it in enumerate(OPERATIONS) if os.environ.get("ONLY", "") in it.name]
    with ThreadPoolExecutor(12) as threads:
        runs = [(OPERATIONS[it], [threads.submit(apply, it, layout) for layout in layouts_of(OPERATIONS[it])]) for it in selected]
    for operation, layouts in runs:
        faults += [operation.name + "".join(traceback.format_exception(it.exception())) for it in layouts if it.exception()]
        outcomes = [it.result() for it in layouts if not it.exception()]
        faults += [fault for *_, found in outcomes for fault in found]
        if any(it[0] for it in outcomes) == (FAILS in operation.traits):
            faults.append(f"{operation.name} has unexpected outcomes: {[it[1] for it in outcomes]}")
    SHELLS.terminate()
    sys.exit("\n".join(faults) or None)


main()
