"""The bucket, the directory and the environment of one client. botocore checks its results independently."""

import hashlib
import os
import subprocess
import time
from dataclasses import dataclass
from datetime import UTC, datetime

import botocore.session

MIB = 1 << 20
HANG_SECONDS = 600


@dataclass
class Gateway:
    scheme: str
    host: str
    port: str
    certificate: str
    user: str
    access_key: str
    secret: str

    @property
    def url(self):
        return f"{self.scheme}://{self.host}:{self.port}"

    @property
    def client_options(self):
        return {
            "endpoint_url": self.url,
            "region_name": "us-east-1",
            "aws_access_key_id": self.access_key,
            "aws_secret_access_key": self.secret,
            "verify": self.certificate,
        }


class Scenario:
    def __init__(self, cluster, gateway, bucket, directory):
        self.cluster, self.gateway, self.bucket, self.dir = cluster, gateway, bucket, directory
        directory.mkdir()
        self.env = {
            "PATH": os.environ["PATH"],
            "HOME": str(directory),
            "TZ": "UTC",
            "AWS_ACCESS_KEY_ID": gateway.access_key,
            "AWS_SECRET_ACCESS_KEY": gateway.secret,
            "AWS_ENDPOINT_URL": gateway.url,
            "AWS_REGION": "us-east-1",
            "SSL_CERT_FILE": gateway.certificate,
        }
        self.s3 = botocore.session.get_session().create_client("s3", **gateway.client_options)
        self.s3.create_bucket(Bucket=bucket)

    def start(self, *command, **options):
        return subprocess.Popen(command, cwd=self.dir, env=self.env, **options)

    def attempt(self, *command, **options):
        return subprocess.run(command, cwd=self.dir, env=self.env, capture_output=True, timeout=HANG_SECONDS, **options)

    def run(self, *command, **options):
        """Returns the stdout of a command that must succeed."""
        done = self.attempt(*command, **options)
        assert done.returncode == 0, f"{command}:\n{done.stdout.decode()}{done.stderr.decode()}"
        return done.stdout.decode()

    def enable_versioning(self):
        self.s3.put_bucket_versioning(Bucket=self.bucket, VersioningConfiguration={"Status": "Enabled"})

    def encrypt_by_default(self):
        rule = {"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}}
        self.s3.put_bucket_encryption(Bucket=self.bucket, ServerSideEncryptionConfiguration={"Rules": [rule]})

    def put(self, key, content):
        return self.s3.put_object(Bucket=self.bucket, Key=key, Body=content)

    def head(self, key):
        return self.s3.head_object(Bucket=self.bucket, Key=key)

    def objects(self, prefix=""):
        """Returns the content of the current objects, by the rest of their keys."""
        keys = [entry["Key"] for entry in self._list("list_objects_v2", "Contents", prefix)]
        return {key.removeprefix(prefix): self.s3.get_object(Bucket=self.bucket, Key=key)["Body"].read() for key in keys}

    def versions(self, prefix=""):
        return self._list("list_object_versions", "Versions", prefix)

    def markers(self, prefix=""):
        return self._list("list_object_versions", "DeleteMarkers", prefix)

    def _list(self, operation, field, prefix):
        pages = self.s3.get_paginator(operation).paginate(Bucket=self.bucket, Prefix=prefix)
        return [entry for page in pages for entry in page.get(field, [])]

    def files(self, name):
        root = self.dir / name
        return {str(path.relative_to(root)): path.read_bytes() for path in root.rglob("*") if path.is_file()}

    def set_files(self, name, files):
        """Makes a local directory hold exactly these files. Unchanged ones keep their times."""
        root, present = self.dir / name, self.files(name)
        for path in present.keys() - files.keys():
            (root / path).unlink()
        for path, content in files.items() - present.items():
            (root / path).parent.mkdir(parents=True, exist_ok=True)
            (root / path).write_bytes(content)


def two_generations():
    """Returns a tree before and after a replacement, a deletion and a creation. Some names are prefixes of others."""
    kept = {"data.zip": os.urandom(MIB + 1), "empty": b"", "sub/a b+ü&.txt": b"awkward name"}
    return kept | {"data": b"first", "data.csv": b"deleted"}, kept | {"data": b"the second", "sub/new": b"created"}


def equal(seen, expected):
    assert seen == expected, f"\nseen:     {_brief(seen)}\nexpected: {_brief(expected)}"


def _brief(value):
    if isinstance(value, dict):
        return {key: _brief(value[key]) for key in sorted(value)}
    if isinstance(value, bytes) and len(value) > 40:
        return f"{len(value)} bytes, MD5 {hashlib.md5(value).hexdigest()}"
    return value


def wait_until(condition):
    deadline = time.monotonic() + HANG_SECONDS
    while not condition():
        assert time.monotonic() < deadline, "the condition has not become true"
        time.sleep(0.1)


def moment():
    """Returns a whole second between all earlier and all later writes, also for a client that drops milliseconds."""
    second = int(time.time()) + 1
    wait_until(lambda: time.time() > second + 1)
    return datetime.fromtimestamp(second, UTC)
