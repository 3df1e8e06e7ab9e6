#!/usr/bin/env python3
"""Compares creates and lookups under ACLs and a quota with those of a baseline build that has neither.

Usage: bench-rights.py BASELINE_OZONE OZONE [ROUNDS [WORKLOAD...]]

Runs as root. Both clusters run at once, and take turns under the same load from the user `games`. Prints the median of
the rounds' ratios, and their quartiles.
"""

import contextlib
import multiprocessing
import os
import pwd
import re
import statistics
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path

USER = pwd.getpwnam("games")
KEYS, CLIENTS = 2000, 64
FILES, PROCESSES = 100, 8


class Cluster:
    def __init__(self, ozone, directory, stack, *options):
        self.ozone, self.mount = ozone, directory / "mnt"
        self.mount.mkdir(parents=True)
        up = [ozone, "up", "--auto-ports", "--datanodes", "1", "--dir", directory / "data", "--mount", self.mount]
        process = subprocess.Popen(up + list(options), stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True)
        stack.callback(process.wait)
        stack.callback(process.terminate)
        for line in process.stdout:
            if line.split()[:1] == ["OM"]:
                self.address = ["--set", f"ozone.om.address={line.split()[1]}"]
            if "Ctrl" in line:
                break
        self.sh("volume create vol1")
        self.sh("bucket create vol1/bucket1")

    def sh(self, line):
        subprocess.run([self.ozone, *self.address, "sh", *line.split()], check=True, stdout=subprocess.DEVNULL)

    def freon(self, client, line, name):
        """Returns operations per second."""
        command = [client, *self.address, "freon", *line.split(), f"-t{CLIENTS}", f"-n{KEYS}", "-p", name]
        done = subprocess.run(command, env=os.environ | {"HADOOP_USER_NAME": USER.pw_name}, check=True, text=True,
                              stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
        return float(re.search(r"mean.rate[ =]*([\d.]+)", done.stdout, re.IGNORECASE)[1])

    def fsynced_files(self, name):
        """Returns files per second."""
        directories = [self.mount / "vol1/bucket1" / f"{name}-{n}" for n in range(PROCESSES)]
        for directory in directories:
            directory.mkdir()
            os.chown(directory, USER.pw_uid, USER.pw_gid)
        # A worker of the default start method would import modules while the clock runs.
        fork = multiprocessing.get_context("fork")
        with ProcessPoolExecutor(PROCESSES, fork, initializer=os.setuid, initargs=(USER.pw_uid,)) as pool:
            start = time.monotonic()
            list(pool.map(write_files, directories))
            return FILES * PROCESSES / (time.monotonic() - start)


def write_files(directory):
    for number in range(FILES):
        with open(directory / str(number), "wb", buffering=0) as file:
            file.write(bytes(1024))
            os.fsync(file.fileno())


def main():
    if len(sys.argv) < 3:
        sys.exit(__doc__)
    baseline, ozone, rounds = sys.argv[1], sys.argv[2], int((sys.argv[3:] or [60])[0])
    workloads = {
        "ockg": lambda cluster, name: cluster.freon(cluster.ozone, "ockg -s 1024", name),
        "ockg-same-client": lambda cluster, name: cluster.freon(ozone, "ockg -s 1024", name),
        "omkg": lambda cluster, name: cluster.freon(ozone, "omkg", name),
        # Looks up the keys of the workload `ockg`.
        "lookup": lambda cluster, name: cluster.freon(ozone, "ommg -o LOOKUP_KEY", name.replace("lookup", "ockg")),
        "mount": Cluster.fsynced_files,
    }
    with tempfile.TemporaryDirectory() as scratch, contextlib.ExitStack() as stack:
        os.chmod(scratch, 0o755)
        old = Cluster(baseline, Path(scratch, "old"), stack, "--set", "ozone.acl.enabled=false")
        new = Cluster(ozone, Path(scratch, "new"), stack, "--no-recon", "--set", "ozone.acl.enabled=true")
        new.sh("bucket setquota --space-quota 100GB --namespace-quota 10000000 vol1/bucket1")
        new.sh(f"volume addacl -a user:{USER.pw_name}:rl vol1")
        new.sh(f"bucket addacl -a user:{USER.pw_name}:rwl vol1/bucket1")
        for workload in sys.argv[4:] or workloads:
            rates = {old: [], new: []}
            for number in range(rounds):
                for cluster in (old, new) if number % 2 else (new, old):
                    rates[cluster].append(workloads[workload](cluster, f"{workload}{number}"))
            low, median, high = statistics.quantiles([a / b for a, b in zip(rates[new], rates[old])])
            print(f"{workload:17} {median:.2f} ({low:.2f} to {high:.2f})"
                  f"  {statistics.median(rates[new]):.0f}/s against {statistics.median(rates[old]):.0f}/s", flush=True)


if __name__ == "__main__":
    main()
