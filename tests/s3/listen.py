"""MinIO's listen stream, read directly and by mc. The arguments are a scenario, the program, its configuration, and then those
of the scenario."""

import contextlib
import http.client
import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
import time
from pathlib import Path
from urllib.parse import quote, urlencode

from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

from common import client

SCENARIO, PROGRAM, CONFIGURATION, *MORE = sys.argv[1:]
ENDPOINT = os.environ["S3_ENDPOINT"]
ROOT = Credentials(os.environ["AWS_ACCESS_KEY_ID"], os.environ["AWS_SECRET_ACCESS_KEY"])
ALL = ["s3:ObjectCreated:*", "s3:ObjectRemoved:*", "s3:ObjectAccessed:*"]
DEADLINE = 60
s3 = client()


def ozone(line, *more):
    command = [PROGRAM, "--conf", CONFIGURATION, *line.split(), *more]
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout


def put(bucket, *keys):
    for key in keys:
        s3.put_object(Bucket=bucket, Key=key, Body=key.encode())


def key_of(user, *options):
    lines = dict(it.split("=", 1) for it in ozone(f"s3 createkey -u {user}", *options).splitlines() if "=" in it)
    return Credentials(lines["awsAccessKey"], lines["awsSecret"], lines.get("awsSessionToken"))


def wait_for(difference):
    """Waits until the function returns nothing."""
    end = time.monotonic() + DEADLINE
    while found := difference():
        assert time.monotonic() < end, found
        time.sleep(0.1)


class Stream:
    def __init__(self, bucket, key=ROOT, events=ALL, **query):
        # As at MinIO, the signature has repeated parameters in the order of the URL. botocore sorts them.
        target = f"/{bucket}?" + urlencode({"events": sorted(events), "ping": 1, **query}, doseq=True, quote_via=quote)
        request = AWSRequest("GET", ENDPOINT + target)
        if key:
            S3SigV4Auth(key, "s3", "us-east-1").add_auth(request)
        self.connection = http.client.HTTPConnection(ENDPOINT.removeprefix("http://"), timeout=DEADLINE)
        self.connection.request("GET", target, headers=dict(request.headers))
        self.response = self.connection.getresponse()

    def refusal(self):
        assert self.response.status != 200
        return self.response.read().decode()

    def line(self):
        assert self.response.status == 200, self.refusal()
        line, end = b"", time.monotonic() + DEADLINE
        while not line.endswith(b"\n"):
            byte = self.response.read(1)
            assert byte and time.monotonic() < end, line
            line += byte
        return json.loads(line)

    def record(self):
        line = self.line()
        assert line["Records"], line
        return line["Records"][0]

    def expect(self, text):
        """Each word is a key after + for a creation, or - for a removal."""
        records = [self.record() for _ in text.split()]
        found = ["-+"["ObjectCreated" in it["eventName"]] + it["s3"]["object"]["key"] for it in records]
        assert found == text.split(), found
        return records

    def ends(self, reason):
        """The next line has the reason, and the response then breaks off."""
        line = self.line()
        assert reason in line.get("Err", ""), line
        with contextlib.suppress(http.client.IncompleteRead):
            raise AssertionError(f"a clean end after {self.response.read()}")


def events(mount):
    ozone("sh bucket create --layout fso s3v/tree")
    root = Path(mount, "s3v/tree")
    stream, filtered = Stream("tree"), Stream("tree", events=ALL[:1], prefix="out/p", suffix=".csv")
    assert stream.response.read(1) == b" "
    put("tree", "job/p1.csv", "job/p2.txt", "job/q/3.csv")
    first = stream.expect("+job/p1.csv +job/p2.txt +job/q/3.csv")[0]
    assert first["s3"]["object"]["eTag"] == s3.head_object(Bucket="tree", Key="job/p1.csv")["ETag"].strip('"')
    assert (first["s3"]["object"]["size"], first["userIdentity"]["principalId"]) == (10, "root"), first

    (root / "job").rename(root / "out")
    stream.expect("-job/p1.csv +out/p1.csv -job/p2.txt +out/p2.txt -job/q/3.csv +out/q/3.csv")
    (root / "link").symlink_to("out")
    with open(root / "out/p4.csv", "w") as file:
        for text in "ab":
            file.write(text)
            file.flush()
            os.fsync(file.fileno())
    assert stream.expect("+out/p4.csv")[0]["s3"]["object"]["size"] == 2
    ozone("fs -rm -r -skipTrash /s3v/tree/out")
    stream.expect("-out/p1.csv -out/p2.txt -out/p4.csv -out/q/3.csv -out/")
    put("tree", "out/p5.csv")
    filtered.expect("+out/p1.csv +out/p4.csv +out/p5.csv")
    s3.put_object(Bucket="tree", Key="implied/folder/")
    for key in ["out/p5.csv", "implied/folder/"]:
        s3.delete_object(Bucket="tree", Key=key)
    put("tree", "last")
    stream.expect("+out/p5.csv +implied/folder/ -out/p5.csv -implied/folder/ +last")

    ozone("sh bucket create --layout obs --versioning s3v/versions")
    stream = Stream("versions")
    old, _, new = [s3.put_object(Bucket="versions", Key="key", Body=b"x" * n)["VersionId"] for n in (1, 2, 3)]
    for version in [{"VersionId": old}, {"VersionId": new}, {}]:
        s3.delete_object(Bucket="versions", Key="key", **version)
    records = stream.expect("+key +key +key +key -key")
    assert records[3]["s3"]["object"]["size"] == 2 and records[4]["eventName"].endswith("DeleteMarkerCreated"), records

    assert "NotImplemented" in Stream("").refusal()
    assert "NoSuchBucket" in Stream("missing").refusal()
    assert "AccessDenied" in Stream("tree", key=None).refusal()
    assert "SignatureDoesNotMatch" in Stream("tree", key=Credentials(ROOT.access_key, "wrong")).refusal()
    ozone("sh bucket update s3v/versions --journal off")
    stream.ends("--journal on")
    assert "--journal on" in Stream("versions").refusal()


def rights(mount):
    ozone("sh bucket create --layout fso s3v/shared")
    root = Path(mount, "s3v/shared")
    assert "AccessDenied" in Stream("shared", key_of("sam")).refusal()
    ozone("sh bucket addacl -a user:sam:rl s3v/shared")
    for path, mode in [("a", 0o755), ("a/private", 0o700), ("hidden", 0o700), ("hidden/b", 0o755)]:
        (root / path).mkdir()
        (root / path).chmod(mode)
    put("shared", "a/open", "a/private/secret", "hidden/b/file")
    deleted = key_of("sam")
    streams = [Stream("shared", deleted), Stream("shared", key_of("sam"))]
    (root / "a").rename(root / "hidden/a")
    (root / "hidden/b").rename(root / "b")
    os.sync()
    for stream in streams:
        stream.expect("-a/open -a/private/ -a/ +b/file +b/")

    ozone("s3 deletekey -u sam", deleted.access_key)
    put("shared", "second")
    streams[0].ends("revoked")
    streams[1].expect("+second")
    Stream("shared", key_of("sam", "--valid", "5s")).ends("expired")
    ozone("sh bucket removeacl -a user:sam:rl s3v/shared")
    put("shared", "third")
    streams[1].ends("sam")


def limits(mount):
    ozone("sh bucket create s3v/busy")
    ozone("sh bucket addacl -a user:sam:rl s3v/busy")
    streams = []
    while (stream := Stream("busy")).response.status == 200:
        streams.append(stream)
    assert len(streams) == 224 and "SlowDown" in stream.refusal(), len(streams)
    other = Stream("busy", key_of("sam"))
    put("busy", "key")
    for stream in [*streams, other]:
        stream.expect("+key")
        stream.connection.close()
    wait_for(lambda: Stream("busy").response.status != 200)


def faults(leader, gateway):
    ozone("sh bucket create --layout fso s3v/bucket")
    stream = Stream("bucket")
    put("bucket", "a/before")
    stream.expect("+a/before")
    os.kill(int(gateway), signal.SIGSTOP)
    ozone("fs -mv /s3v/bucket/a /s3v/bucket/b")
    ozone("fs -rm -r -skipTrash /s3v/bucket/b")
    os.kill(int(leader), signal.SIGKILL)
    os.kill(int(gateway), signal.SIGCONT)
    put("bucket", "after")
    stream.expect("-a/before +b/before -b/before +after")

    os.kill(int(gateway), signal.SIGSTOP)
    ozone("sh bucket update s3v/bucket --journal off")
    ozone("sh bucket update s3v/bucket --journal on")
    os.kill(int(gateway), signal.SIGCONT)
    stream.ends("events are lost")

    stream = Stream("bucket")
    os.kill(int(gateway), signal.SIGTERM)
    stream.ends("shutting down")


@contextlib.contextmanager
def mc(work, *arguments):
    """Runs mc in the background, and yields the file with its output."""
    address = ENDPOINT.replace("//", f"//{ROOT.access_key}:{ROOT.secret_key}@")
    env = dict(os.environ, MC_HOST_ozone=address, MC_CONFIG_DIR=tempfile.mkdtemp(dir=work))
    with tempfile.NamedTemporaryFile(dir=work) as log:
        process = subprocess.Popen(["mc", "--json", *arguments], env=env, stdout=log, stderr=log)
        try:
            yield Path(log.name)
        finally:
            process.kill()
            process.wait()


def in_bucket(bucket):
    pages = s3.get_paginator("list_objects_v2").paginate(Bucket=bucket)
    keys = [it["Key"] for page in pages for it in page.get("Contents", []) if not it["Key"].endswith("/")]
    found = {}
    for key in keys:
        with contextlib.suppress(s3.exceptions.NoSuchKey):
            found[key] = s3.get_object(Bucket=bucket, Key=key)["Body"].read()
    return found


def in_directory(root):
    found = {}
    for directory, _, names in os.walk(root):
        for path in (Path(directory, it) for it in names):
            with contextlib.suppress(FileNotFoundError):
                found[str(path.relative_to(root))] = path.read_bytes()
    return found


def watch(mount):
    ozone("sh bucket create s3v/watched")
    with tempfile.TemporaryDirectory() as work, mc(work, "watch", "ozone/watched") as log:
        lines = lambda: [json.loads(it) for it in log.read_text().split("\n")[:-1]]
        wait_for(lambda: put("watched", "probe") or not lines())
        keys = ["a b+c%20/ü", "d/e%2Ff g", "h%2Fi"]
        put("watched", *keys)
        Path(mount, "s3v/watched", keys[0]).unlink()
        expected = [("s3:ObjectCreated:Put", it) for it in keys] + [("s3:ObjectRemoved:Delete", keys[0])]

        def difference():
            found = [(it["events"]["type"], it["events"]["path"].partition("/watched/")[2]) for it in lines()]
            found = [it for it in found if it[1] != "probe"]
            return found != expected and (found, expected)

        wait_for(difference)
        ozone("sh bucket update s3v/watched --journal off")
        wait_for(lambda: "Unable to watch" not in log.read_text())


def mirror(mount, layout):
    """Without --remove, only an event can delete a file of the copy."""
    for bucket in ["source", "copy"]:
        ozone(f"sh bucket create --layout {layout} s3v/{bucket}")
    root = Path(mount, "s3v/source")
    put("source", "first")
    with tempfile.TemporaryDirectory() as work, contextlib.ExitStack() as stack:
        local = Path(work, "copy")
        targets = [local, "ozone/copy"]
        logs = [stack.enter_context(mc(work, "mirror", "--watch", "--overwrite", "ozone/source", it)) for it in targets]

        def become_equal(count):
            def difference():
                source, copies = in_bucket("source"), [in_directory(local), in_bucket("copy")]
                wrong = [sorted({key for key, _ in source.items() ^ it.items()}) for it in copies]
                return (len(source) != count or any(wrong)) and (len(source), wrong, [it.read_text()[-2000:] for it in logs])

            wait_for(difference)

        def write_files(top):
            for n in range(30):
                path = root / top / f"d{n % 3}" / f"file {n}"
                path.parent.mkdir(parents=True, exist_ok=True)
                path.write_bytes(os.urandom(n * 1000))

        become_equal(1)
        writer = threading.Thread(target=put, args=["source", *(f"uploads/d{n % 3}/{n}" for n in range(30))])
        writer.start()
        write_files("a")
        writer.join()
        become_equal(61)
        (root / "a").rename(root / "b")
        become_equal(61)
        (root / "b").rename(root / "c")
        (root / "c").rename(root / "d")
        (root / "d/d0").rename(root / "moved")
        (root / "d/d1/file 1").unlink()
        become_equal(60)
        shutil.rmtree(root / "d")
        become_equal(41)
        if layout == "fso":
            ozone("fs -rm -r -skipTrash /s3v/source/uploads")
        else:
            uploads = [{"Key": it} for it in in_bucket("source") if it.startswith("uploads/")]
            s3.delete_objects(Bucket="source", Delete={"Objects": uploads})
        become_equal(11)
        for log in logs:
            assert '"error"' not in log.read_text(), log.read_text()


# The first bucket makes the volume, with the rights for all users.
s3.create_bucket(Bucket="first")
globals()[SCENARIO](*MORE)
