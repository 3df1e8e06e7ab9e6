#!/usr/bin/env python3
"""Runs a pytest command of ceph/s3-tests against a new cluster, and compares the results with expected-failures.txt.

usage: run.py OZONE PYTEST [ARGUMENT...]

The cluster has three datanodes, ACLs, and ordinary users. A failed run keeps its log and its report.
"""

import configparser
import fnmatch
import os
import secrets
import shutil
import subprocess
import sys
import tempfile
from collections import Counter
from pathlib import Path
from xml.etree import ElementTree

import boto3

sys.path.append(str(Path(__file__).resolve().parents[1]))
from cluster import Cluster

# The tests of lifecycle wait for multiples of this many seconds.
DAY = 4
PROPERTIES = {
    "ozone.lifecycle.day": f"{DAY}s",
    "ozone.lifecycle.service.interval": "500ms",
    "ozone.acl.enabled": "true",
}
SECTIONS = ["s3 main", "s3 alt", "s3 tenant", "iam", "iam root", "iam alt root"]


def configure(cluster, path):
    port = cluster.s3_port()
    config = configparser.RawConfigParser({"host": "127.0.0.1", "port": port, "is_secure": "no", "lc_debug_interval": DAY})
    for section in SECTIONS:
        user, secret = section.replace(" ", "-"), secrets.token_hex()
        cluster.ozone("s3", "setsecret", "--user", user, "--secret", secret)
        s3 = boto3.client("s3", endpoint_url=f"http://127.0.0.1:{port}", aws_access_key_id=user, aws_secret_access_key=secret)
        config[section] = {
            "access_key": user,
            "secret_key": secret,
            "user_id": s3.list_buckets()["Owner"]["ID"],
            "display_name": user,
            "email": f"{user}@example.com",
            "tenant": "tenant",
            "api_name": "us-east-1",
        }
    for option, key in [("kms_keyid", "testkey-1"), ("kms_keyid2", "testkey-2")]:
        cluster.ozone("admin", "encryption", "create", key)
        cluster.ozone("admin", "encryption", "grant", key, "*")
        config["s3 main"][option] = key
    with path.open("w") as file:
        config.write(file)


def compare(report):
    """Prints the results that differ from the list, and returns whether tests ran and none differs."""
    lines = Path(__file__).with_name("expected-failures.txt").read_text().splitlines()
    # Brackets enclose the parameters of a test.
    patterns = [line.split()[0].replace("[", "[[]") for line in lines if line.startswith("test_")]
    counts = Counter()
    # An interrupted test has no name.
    for case in ElementTree.parse(report).iterfind(".//testcase[@name]"):
        name = case.get("name", "")
        is_listed = any(fnmatch.fnmatchcase(name, pattern) for pattern in patterns)
        problems = case.findall("failure") + case.findall("error")
        is_skipped = case.find("skipped") is not None
        if problems and is_listed:
            counts["failed as listed"] += 1
        elif problems:
            counts["unexpected"] += 1
            print(f"FAILED {name}: {' '.join(problems[0].get('message', '').split())[:240]}")
        elif is_skipped and is_listed:
            counts["skipped as listed"] += 1
        elif is_skipped:
            counts["unexpected"] += 1
            print(f"SKIPPED {name}")
        elif is_listed:
            counts["unexpected"] += 1
            print(f"PASSED {name}, which is listed as a failure")
        else:
            counts["passed"] += 1
    print("s3-tests:", ", ".join(f"{count} {kind}" for kind, count in counts.most_common()))
    return counts["passed"] > 0 and counts["unexpected"] == 0


def main(binary, pytest):
    work = Path(tempfile.mkdtemp(prefix="s3-tests-"))
    config, report = work / "s3tests.conf", work / "report.xml"
    cluster = Cluster(binary, work, PROPERTIES)
    try:
        configure(cluster, config)
        # The suite does not require awscrt, whose signer fails on some of its requests.
        env = {**os.environ, "S3TEST_CONF": str(config), "BOTO_DISABLE_CRT": "true"}
        ran = subprocess.run([*pytest, f"--junit-xml={report}"], env=env)
        # pytest exits with 1 if a test has failed, and with more if it has not run them all.
        is_expected = compare(report) and ran.returncode in (0, 1)
        cluster.ozone("admin", "fsck", "--deep", "--settle", "60s")
    finally:
        cluster.stop()
    if not is_expected or " panicked at " in cluster.output.read_text():
        sys.exit(f"s3-tests: failed: see {work}")
    shutil.rmtree(work)


if __name__ == "__main__":
    if len(sys.argv) < 3:
        sys.exit(__doc__)
    main(sys.argv[1], sys.argv[2:])
