"""Notifications of buckets. The arguments are BINARY SITE_FILE DIRECTORY MOUNTPOINT STEP."""

import http.server
import itertools
import json
import os
import socket
import ssl
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from urllib.parse import unquote_plus

import boto3
from botocore.config import Config

from common import client, refused
from sign_in_common import BINARY, DIR, SITE, become, eventually, fails, openssl, ozone

MOUNT = Path(sys.argv[4])
TOOLS = Path(os.environ.get("XDG_CACHE_HOME", Path.home() / ".cache")) / "ozone-tools/events"
ALL = ["s3:ObjectCreated:*", "s3:ObjectRemoved:*"]
PUT, DELETE = "ObjectCreated:Put", "ObjectRemoved:Delete"
SIZES = [100, 300, 500]
TOKEN = "the-token-of-the-receiver"
s3 = client(retries={"max_attempts": 10})


class Receiver:
    """Records the bodies that it accepts. `answer` returns the status for a key."""

    def __init__(self, name, options="", tls=None):
        self.name, self.tls, self.port = name, tls, 0
        self.bodies, self.attempts, self.connections = [], [], []
        self.answer = lambda key: 200
        self.start()
        self.url = f"{'https' if tls else 'http'}://localhost:{self.port}/events"
        ozone(f"webhook add {name} {self.url} {options}")

    def start(self):
        receiver = self

        class Handler(http.server.BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"

            def do_POST(self):
                body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
                receiver.attempts.append((self.path, self.headers["Authorization"]))
                status = receiver.answer(key_of(body["Records"][0]))
                if status < 300:
                    receiver.bodies.append(body)
                self.send_response(status)
                self.send_header("Location", "/elsewhere")
                self.send_header("Content-Length", "0")
                self.end_headers()

            def log_message(self, *_):
                pass

        class Server(http.server.ThreadingHTTPServer):
            request_queue_size = 64

            def process_request(self, request, address):
                receiver.connections.append(request)
                super().process_request(request, address)

            def handle_error(self, *_):
                """A killed OM breaks its connections."""

        self.server = Server(("127.0.0.1", self.port), Handler)
        if self.tls:
            self.server.socket = self.tls.wrap_socket(self.server.socket, server_side=True)
        self.port = self.server.server_address[1]
        threading.Thread(target=self.server.serve_forever, daemon=True).start()

    def stop(self):
        self.server.shutdown()
        self.server.server_close()
        for connection in self.connections:
            try:
                connection.shutdown(socket.SHUT_RDWR)
            except OSError:
                pass

    def records(self):
        return [record for body in list(self.bodies) for record in body["Records"]]

    def events(self):
        return [(it["eventName"], key_of(it)) for it in self.records()]

    def report(self):
        return next(it for it in json.loads(ozone("webhook list --json")) if it["name"] == self.name)

    def fails_with(self, reason):
        def check():
            delivery = self.report()["deliveries"][0]
            assert reason in delivery["error"] and delivery["lagMs"] > 0, delivery

        eventually(check)

    def drains(self):
        """Waits until the OM has stored cursors at the ends of the journals."""

        def check():
            deliveries = self.report()["deliveries"]
            assert deliveries and all((it["lagMs"], it["error"]) == (0, "") for it in deliveries), deliveries

        eventually(check)

    def gets(self, *expected):
        """Asserts the events since the last call, in the order of each key."""
        self.drains()
        found, self.bodies = self.events(), []
        assert sorted(found, key=lambda it: it[1]) == sorted(expected, key=lambda it: it[1]), found

    def validate(self):
        check = "import json, sys; from aws_lambda_powertools.utilities.parser.models import S3Model\n"
        check += "for body in json.load(sys.stdin): S3Model.model_validate(body)"
        assert self.bodies
        subprocess.run([sys.executable, "-B", "-c", check], input=json.dumps(self.bodies), text=True, check=True, env={"PYTHONPATH": TOOLS})


def key_of(record):
    return unquote_plus(record["s3"]["object"]["key"])


def arn(name):
    return f"arn:minio:sqs::{name}:webhook"


def queue(name, events=ALL, **ends):
    rules = [{"Name": name, "Value": value} for name, value in ends.items()]
    return {"QueueArn": arn(name), "Events": events} | ({"Filter": {"Key": {"FilterRules": rules}}} if ends else {})


def notify(*queues, bucket="photos", caller=s3, **others):
    caller.put_bucket_notification_configuration(Bucket=bucket, NotificationConfiguration={"QueueConfigurations": queues} | others)


def configured(bucket="photos"):
    found = s3.get_bucket_notification_configuration(Bucket=bucket)
    del found["ResponseMetadata"]
    return found


def put(*keys, bucket="photos"):
    for key in keys:
        s3.put_object(Bucket=bucket, Key=key, Body=b"text")


def findings():
    done = subprocess.run([BINARY, "--conf", SITE, "doctor", "--json"], capture_output=True, text=True)
    return [it["problem"] + it["cause"] for it in json.loads(done.stdout)["findings"] if it["rule"] == "webhook_behind"]


def holds(condition):
    def check():
        assert condition()

    eventually(check)


def configuration():
    ozone("sh bucket create s3v/photos --layout OBJECT_STORE")
    assert configured() == {}
    fails("webhook add a:b http://localhost", "name of a webhook")
    fails("webhook add hook ftp://localhost", "http://")
    receiver = Receiver("hook")
    for reason, queues in [
        ("ozone webhook add", [queue("unknown")]),
        ("names no webhook", [queue("hook") | {"QueueArn": "http://localhost"}]),
        ("s3:ObjectAccessed:*", [queue("hook", ALL + ["s3:ObjectAccessed:*"])]),
        ("prefix or suffix", [queue("hook", infix="a")]),
        ("only one", [queue("hook", prefix="a", Prefix="b")]),
        ("rename one", [queue("hook") | {"Id": "same"}] * 2),
        ("100 rules", [queue("hook")] * 101),
    ]:
        assert reason in str(refused(400, "InvalidArgument", lambda: notify(*queues))), reason
    refused(501, "NotImplemented", notify, EventBridgeConfiguration={})
    refused(404, "NoSuchBucket", notify, bucket="nothing")
    assert configured() == {}

    put("a b/before.jpg")
    images = queue("hook", ["s3:ObjectCreated:*"], prefix="a b/", suffix=".jpg")
    others = {
        "TopicConfigurations": [{"Id": "gone", "TopicArn": "arn:aws:sns:us-east-1:000000000000:hook", "Events": ["s3:ObjectRemoved:*"]}],
        "LambdaFunctionConfigurations": [
            {"Id": "copies", "LambdaFunctionArn": "arn:aws:lambda:us-east-1:000000000000:function:hook", "Events": ["s3:ObjectCreated:Copy"]}
        ],
    }
    notify(images, **others)
    assert configured() == {"QueueConfigurations": [images | {"Id": "rule-1"}]} | others
    put("a b/é+.jpg", "a b/c.png", "a+b/c.jpg")
    for key in "a b/copy.jpg", "copy":
        s3.copy_object(Bucket="photos", Key=key, CopySource="photos/a b/c.png")
    s3.delete_object(Bucket="photos", Key="copy")
    receiver.drains()
    rules = {(it["s3"]["object"]["key"], it["s3"]["configurationId"]) for it in receiver.records()}
    assert rules == {("a+b/%C3%A9%2B.jpg", "rule-1"), ("a+b/copy.jpg", "rule-1"), ("copy", "copies"), ("copy", "gone")}, rules
    assert {(it["s3"]["bucket"]["name"], it["awsRegion"]) for it in receiver.records()} == {("photos", "us-east-1")}
    receiver.gets((PUT, "a b/é+.jpg"), ("ObjectCreated:Copy", "a b/copy.jpg"), ("ObjectCreated:Copy", "copy"), (DELETE, "copy"))

    ozone("sh snapshot create s3v/photos now")
    ozone("sh bucket clone s3v/photos now s3v/clone")
    assert configured("clone") == {}
    ozone("sh volume create other")
    ozone("sh bucket create other/source")
    ozone("sh bucket link other/source s3v/link")
    notify(queue("hook"), bucket="link")
    notify()
    put("unheard")
    put("key", bucket="link")
    receiver.drains()
    assert [(it["s3"]["bucket"]["name"], key_of(it)) for it in receiver.records()] == [("link", "key")]
    ozone("webhook remove hook")
    assert configured("link") == configured() == {}


def client_of(user):
    ozone(f"s3 setsecret -u {user} -s secret-of-{user}")
    keys = {"aws_access_key_id": user, "aws_secret_access_key": f"secret-of-{user}"}
    return boto3.client("s3", endpoint_url=os.environ["S3_ENDPOINT"], config=Config(s3={"addressing_style": "path"}), **keys)


def rights():
    def allow(*statements):
        common = {"Effect": "Allow", "Principal": {"AWS": "games"}, "Resource": "arn:aws:s3:::photos"}
        s3.put_bucket_policy(Bucket="photos", Policy=json.dumps({"Version": "2012-10-17", "Statement": [common | it for it in statements]}))

    s3.create_bucket(Bucket="photos", ACL="private")
    receiver, games = Receiver("hook", "--user games"), client_of("games")
    assert "--user" in str(refused(403, "AccessDenied", lambda: notify(queue("hook"))))

    configure = {"Action": "s3:PutBucketNotification"}
    listing = {"Action": "s3:ListBucket", "Condition": {"StringLike": {"s3:prefix": "open/*"}}}
    subscribe = lambda prefix: notify(queue("hook", prefix=prefix), caller=games)
    allow(listing)
    refused(403, "AccessDenied", subscribe, prefix="open/")
    refused(403, "AccessDenied", games.get_bucket_notification_configuration, Bucket="photos")
    allow(configure)
    refused(403, "AccessDenied", subscribe, prefix="open/")
    allow(configure, listing)
    refused(403, "AccessDenied", subscribe, prefix="")
    subscribe("open/")
    put("open/a", "closed/a")
    receiver.gets((PUT, "open/a"))

    for number, (revoke, reason, restore) in enumerate([
        (lambda: allow(configure), "LIST", lambda: allow(configure, listing)),
        (lambda: ozone("user disable games"), "disabled", lambda: ozone("user enable games")),
        (lambda: ozone(f"webhook add hook {receiver.url} --user ann"), "may not send", lambda: ozone(f"webhook add hook {receiver.url}")),
    ]):
        revoke()
        put(f"open/{number}")
        receiver.fails_with(reason)
        assert receiver.events() == []
        restore()
        receiver.gets((PUT, f"open/{number}"))

    # The modes hide a directory from a user that may list the bucket.
    ozone("sh bucket create s3v/tree")
    ozone("fs -mkdir /s3v/tree/open /s3v/tree/closed")
    ozone("fs -chmod 755 /s3v/tree /s3v/tree/open")
    ozone("fs -chmod 700 /s3v/tree/closed")
    policy = {"Effect": "Allow", "Principal": {"AWS": "games"}, "Resource": "arn:aws:s3:::tree"} | configure
    s3.put_bucket_policy(Bucket="tree", Policy=json.dumps({"Version": "2012-10-17", "Statement": [policy]}))
    notify(queue("hook"), bucket="tree", caller=games)
    put("open/b", "closed/b", bucket="tree")
    receiver.gets((PUT, "open/b"))

    become("games")
    for line in "webhook list", "webhook remove hook", "webhook add own http://localhost":
        fails(line, "not an administrator")


def failures():
    (DIR / "token").write_text(TOKEN + "\n")
    certificate, key = DIR / "receiver.pem", DIR / "receiver.key"
    openssl(f"req -x509 -newkey ed25519 -nodes -keyout {key} -out {certificate} -subj /CN=localhost"
            " -addext subjectAltName=DNS:localhost -addext basicConstraints=CA:FALSE")
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(certificate, key)
    failing, hanging, healthy = Receiver("failing", f"--token-file {DIR}/token", tls), Receiver("hanging"), Receiver("healthy")
    released = threading.Event()
    hanging.answer = lambda key: released.wait() and 200
    s3.create_bucket(Bucket="photos")
    notify(queue("failing"), queue("hanging"), queue("healthy"))
    keys = [str(number) for number in range(40)]
    put(*keys)
    s3.delete_object(Bucket="photos", Key="0")
    expected = [(PUT, key) for key in keys] + [(DELETE, "0")]
    healthy.gets(*expected)

    failing.fails_with("certificate")
    failing.answer = lambda key: 307
    ozone(f"webhook add failing {failing.url} --token-file {DIR}/token --authority {certificate}")
    failing.fails_with("307")
    failing.answer = lambda key: 503 if key == "0" else 204
    failing.fails_with("503")
    holds(lambda: any("/s3v/photos" in it and "failing" in it and "503" in it for it in findings()))
    failing.answer = lambda key: 200
    failing.gets(*expected)
    assert set(failing.attempts) == {("/events", f"Bearer {TOKEN}")}
    assert {it[1] for it in healthy.attempts} == {None}

    hanging.fails_with("timed out")
    released.set()
    hanging.drains()
    assert set(hanging.events()) == set(expected)
    holds(lambda: findings() == [])
    assert TOKEN not in ozone("webhook list") + ozone("webhook list --json")
    found = subprocess.run(["grep", "-rlsF", "-D", "skip", TOKEN, DIR], capture_output=True, text=True)
    assert found.stdout.split() == [f"{DIR}/token"], found


def gap():
    ozone("sh bucket create s3v/photos --layout OBJECT_STORE")
    ozone("sh bucket update s3v/photos --journal-size 64KiB")
    receiver = Receiver("hook")
    receiver.answer = lambda key: 500
    notify(queue("hook", prefix="in/"))
    keys = [f"in/{number:0900}" for number in range(200)]
    put(*keys)
    receiver.fails_with("500")
    holds(lambda: keys[0] not in ozone("history s3v/photos"))
    receiver.answer = lambda key: 200
    receiver.drains()
    receiver.validate()
    events = receiver.events()
    assert events[0] == ("Journal:Gap", "in/") and (PUT, keys[-1]) in events and (PUT, keys[0]) not in events, events[0]
    assert receiver.report()["gaps"] >= 1
    receiver.bodies = []
    put("in/later")
    receiver.gets((PUT, "in/later"))


def mc(line):
    keys = f"//{os.environ['AWS_ACCESS_KEY_ID']}:{os.environ['AWS_SECRET_ACCESS_KEY']}@"
    env = os.environ | {"MC_HOST_ozone": os.environ["S3_ENDPOINT"].replace("//", keys), "MC_CONFIG_DIR": DIR / "mc"}
    return subprocess.run(["mc", *line.split()], env=env, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)


def trees():
    ozone("sh bucket create s3v/photos")
    receiver, root = Receiver("hook"), MOUNT / "s3v/photos"
    assert "--event put,delete" in mc(f"event add ozone/photos {arn('hook')}").stdout
    for suffix in ".jpg", ".png":
        mc(f"event add ozone/photos {arn('hook')} --event put,delete --suffix {suffix}").check_returncode()
    mc(f"event rm ozone/photos {arn('hook')} --event put,delete --suffix .png").check_returncode()
    listed = [json.loads(it) for it in mc("--json event ls ozone/photos").stdout.splitlines()]
    assert [(it["arn"], it["event"], it["suffix"]) for it in listed] == [(arn("hook"), ALL, ".jpg")], listed

    # More keys than one batch has.
    names = [f"{number % 3}/{number}.jpg" for number in range(600)]
    for name in names + ["0/other.png"]:
        (root / "old" / name).parent.mkdir(parents=True, exist_ok=True)
        (root / "old" / name).write_text(name)
    holds(lambda: len(receiver.bodies) >= len(names))
    receiver.gets(*((PUT, f"old/{it}") for it in names))
    receiver.stop()
    ozone("fs -mv /s3v/photos/old /s3v/photos/new")
    ozone("fs -rm -r -skipTrash /s3v/photos/new")
    receiver.start()
    receiver.drains()
    receiver.validate()
    receiver.gets(*(event for it in names for event in [(DELETE, f"old/{it}"), (PUT, f"new/{it}"), (DELETE, f"new/{it}")]))
    mc("event rm ozone/photos --force").check_returncode()
    assert configured() == {}


def faults():
    receiver, done, finished = Receiver("hook"), threading.Event(), {}
    buckets = {"tree": "FILE_SYSTEM_OPTIMIZED", "flat": "OBJECT_STORE"}
    for bucket, layout in buckets.items():
        ozone(f"sh bucket create s3v/{bucket} --layout {layout}")
        notify(queue("hook"), bucket=bucket)

    def by_mount(bucket, key, data):
        with open(MOUNT / "s3v" / bucket / key, "wb", buffering=0) as file:
            for half in data[: len(data) // 2], data[len(data) // 2 :]:
                file.write(half)
                os.fsync(file.fileno())

    def by_s3(bucket, key, data):
        s3.put_object(Bucket=bucket, Key=key, Body=data)

    def by_hadoop(bucket, key, data):
        subprocess.run([BINARY, "--conf", SITE, "fs", "-put", "-d", "-f", "-", f"/s3v/{bucket}/{key}"], input=data, check=True)

    def write(way, bucket):
        """Each key grows twice, so its sizes show the order of its events."""
        for number in itertools.count():
            key = f"{way.__name__}-{number}"
            for size in SIZES:
                way(bucket, key, b"x" * size)
            finished[bucket, key] = way
            if done.wait(0.02):
                return

    def advance():
        """Waits for further files of each writer."""
        count = lambda way, bucket: sum(it == way and key[0] == bucket for key, it in list(finished.items()))
        before = {it: count(*it) for it in writers}
        holds(lambda: any(it.done() for it in running) or all(count(*it) >= before[it] + 5 for it in writers))
        assert not any(it.done() and it.result() for it in running)

    def kill_leader():
        (DIR / "kill").touch()
        holds(lambda: not (DIR / "kill").exists())
        advance()

    writers = [(by_mount, "tree"), (by_mount, "flat"), (by_s3, "tree"), (by_s3, "flat"), (by_hadoop, "tree")]
    with ThreadPoolExecutor(len(writers)) as pool:
        running = [pool.submit(write, *it) for it in writers]
        try:
            advance()
            kill_leader()
            receiver.stop()
            end = time.monotonic() + int(os.environ.get("OUTAGE", 10))
            kill_leader()
            while time.monotonic() < end:
                advance()
            receiver.start()
            # The next kill interrupts the backlog.
            before = len(receiver.bodies)
            holds(lambda: len(receiver.bodies) > before)
            kill_leader()
        finally:
            done.set()
    for it in running:
        it.result()

    def check():
        """Ignores repetitions, by the sequencer. So an event that has overtaken an earlier one makes that one miss."""
        sizes, newest = {}, {}
        for record in receiver.records():
            key, found = (record["s3"]["bucket"]["name"], key_of(record)), record["s3"]["object"]
            assert record["eventName"] == PUT, record
            if found["sequencer"] > newest.get(key, ""):
                newest[key] = found["sequencer"]
                sizes.setdefault(key, []).append(found["size"])
        # A mount announces a file once if it is opened again right after its close.
        allowed = lambda way: [SIZES, SIZES[1:], SIZES[::2], SIZES[2:]] if way == by_mount else [SIZES]
        wrong = {key: sizes.get(key) for key, way in finished.items() if sizes.get(key) not in allowed(way)}
        assert not wrong and len(sizes) == len(finished), (len(wrong), list(wrong.items())[:10])

    eventually(check)
    receiver.drains()
    receiver.validate()
    print(len(finished), "files,", len(receiver.bodies), "events,", len(receiver.connections), "connections")
    assert len(receiver.connections) < len(receiver.bodies) / 2


# The first bucket creates the volume s3v.
s3.create_bucket(Bucket="first")
globals()[sys.argv[5]]()
