"""Helpers for the tests of imports. A script takes a scenario, the program, its configuration and a free port,
and then the arguments of that scenario."""

import http.client
import http.server
import json
import os
import subprocess
import sys
import threading
import time

from common import client

SCENARIO, PROGRAM, CONFIGURATION, PORT, *MORE = sys.argv[1:]
OZONE = [PROGRAM, "--conf", CONFIGURATION]
MIB = 1 << 20
# Among the options of a pass, it takes the place of --interim.
LAST = object()
new = client()


def ozone(*arguments):
    return subprocess.run([*OZONE, *arguments], check=True, stdout=subprocess.PIPE, text=True).stdout


def fails(*arguments, naming):
    done = subprocess.run([*OZONE, *arguments], capture_output=True, text=True)
    assert done.returncode and naming in done.stderr, done


def wait_for(condition):
    while not condition():
        time.sleep(0.05)


def keys(s3, bucket):
    pages = s3.get_paginator("list_objects_v2").paginate(Bucket=bucket)
    return [it["Key"] for page in pages for it in page.get("Contents", [])]


def read(s3, bucket, key, **version):
    return s3.get_object(Bucket=bucket, Key=key, ChecksumMode="ENABLED", **version)["Body"].read()


def upload(s3, bucket, key, sizes, numbers=None, **options):
    """Uploads random parts, and returns the content."""
    name = dict(Bucket=bucket, Key=key, UploadId=s3.create_multipart_upload(Bucket=bucket, Key=key, **options)["UploadId"])
    algorithm = {it: options[it] for it in options if it == "ChecksumAlgorithm"}
    bodies, parts = [os.urandom(size) for size in sizes], []
    for number, body in zip(numbers or range(1, len(sizes) + 1), bodies):
        answer = s3.upload_part(**name, PartNumber=number, Body=body, **algorithm)
        kept = ["ETag", *("Checksum" + it for it in algorithm.values())]
        parts.append({"PartNumber": number, **{it: answer[it] for it in kept}})
    s3.complete_multipart_upload(**name, MultipartUpload={"Parts": parts})
    return b"".join(bodies)


def state(s3, bucket):
    """Returns all that a client can see of the versions and delete markers."""
    found = {}
    for page in s3.get_paginator("list_object_versions").paginate(Bucket=bucket, PaginationConfig={"PageSize": 100}):
        for it in page.get("DeleteMarkers", []):
            found[it["Key"], it["VersionId"]] = {"IsLatest": it["IsLatest"]}
        for it in page.get("Versions", []):
            name = dict(Bucket=bucket, Key=it["Key"], VersionId=it["VersionId"])
            got = s3.get_object(**name)
            fields = ("LastModified", "ETag", "ContentType", "Metadata", "ServerSideEncryption", "ObjectLockMode",
                      "ObjectLockRetainUntilDate", "ObjectLockLegalHoldStatus")
            tags = sorted((tag["Key"], tag["Value"]) for tag in s3.get_object_tagging(**name)["TagSet"])
            found[it["Key"], it["VersionId"]] = {
                "IsLatest": it["IsLatest"], "Body": hash(got["Body"].read()), "Tags": tags, **{field: got.get(field) for field in fields}}
    return found


def assert_equal(old, bucket, target):
    source, copy = state(old, bucket), state(new, target)
    differences = [(name, source.get(name), copy.get(name)) for name in {*source, *copy} if source.get(name) != copy.get(name)]
    assert source and not differences, differences[:5]


class Source:
    """A store, as `ozone mirror import` reaches it."""

    def __init__(self, endpoint, key=None):
        self.env = dict(os.environ, AWS_ENDPOINT_URL=endpoint, NO_PROXY="127.0.0.1")
        if key:
            self.env.update(AWS_ACCESS_KEY_ID=key[0], AWS_SECRET_ACCESS_KEY=key[1])

    def start(self, bucket, target, *options):
        options = [it for it in options if it != LAST] if LAST in options else ["--interim", *options]
        command = [*OZONE, "mirror", "import", f"s3://{bucket}", f"/s3v/{target}", *options]
        return subprocess.Popen(command, env=self.env, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)

    def run(self, *arguments):
        """Returns the figures of a pass that must succeed."""
        process = self.start(*arguments)
        figures, errors = process.communicate()
        assert process.returncode == 0, errors
        return json.loads(figures)

    def fail(self, *arguments, naming):
        process = self.start(*arguments)
        errors = process.communicate()[1]
        assert process.returncode and all(it in errors for it in naming), (process.returncode, errors)


class Proxy(http.server.ThreadingHTTPServer):
    """Stands before a store. It records the requests, calls `before` for each, and damages the objects in `damaged`.

    `rewrite` gets the method, the target, the status and the body of each answer, and returns a status and a body."""

    request_queue_size = 128

    def __init__(self, endpoint):
        super().__init__(("127.0.0.1", 0), Forwarder)
        self.store, self.url = endpoint.removeprefix("http://"), f"http://127.0.0.1:{self.server_port}"
        self.requests, self.damaged, self.before = [], set(), lambda method, target: None
        self.rewrite = lambda method, target, status, body: (status, body)
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def once(self, method, path, action):
        """Runs `action` just before the store gets the next such request."""
        pending = [action]

        def before(*request):
            if request[0] == method and request[1].startswith(path) and pending:
                pending.pop()()
        self.before = before


class Forwarder(http.server.BaseHTTPRequestHandler):
    def forward(self):
        self.server.requests.append((self.command, self.path, self.headers["Range"]))
        self.server.before(self.command, self.path)
        connection = http.client.HTTPConnection(self.server.store)
        connection.request(self.command, self.path, headers=dict(self.headers))
        answer = connection.getresponse()
        body = answer.read()
        if self.headers["Range"] and body and self.path.partition("?")[0] in self.server.damaged:
            body = bytes([body[0] ^ 1]) + body[1:]
        status, sent = self.server.rewrite(self.command, self.path, answer.status, body)
        self.send_response_only(status)
        dropped = ["transfer-encoding", "connection", "server", *(["content-length"] if sent != body else [])]
        for name, value in answer.getheaders():
            if name.lower() not in dropped:
                self.send_header(name, value)
        self.end_headers()
        self.wfile.write(sent)
        connection.close()

    do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = forward
