"""Moves from a real MinIO, as docs/guide/migration.md describes it."""

import atexit
import base64
import datetime
import json
import os
import pathlib
import random
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
import time
import urllib.request
import zipfile
from concurrent.futures import ThreadPoolExecutor

import boto3
from botocore import UNSIGNED
from botocore.config import Config
from botocore.exceptions import ClientError
from common import refused
from importing import LAST, MIB, MORE, OZONE, PORT, SCENARIO, Proxy, Source, assert_equal, fails, keys, new, ozone, read, upload, wait_for

OLD, NEW, ROOT = f"http://127.0.0.1:{PORT}", os.environ["S3_ENDPOINT"], ("minioadmin", "minio-secret")
TOOLS = pathlib.Path(os.environ.get("XDG_CACHE_HOME") or pathlib.Path.home() / ".cache") / "ozone-tools/moving-in"
GUIDE = pathlib.Path(__file__).parents[2] / "docs/guide/migration.md"
work = pathlib.Path(tempfile.mkdtemp())
atexit.register(shutil.rmtree, work)
source = Source(OLD, ROOT)


def connect(endpoint, key, **options):
    config = Config(retries={"max_attempts": 1}, max_pool_connections=32, **options)
    return boto3.client("s3", endpoint_url=endpoint, aws_access_key_id=key[0], aws_secret_access_key=key[1], config=config)


def start_minio(drives):
    env = dict(os.environ, MINIO_ROOT_USER=ROOT[0], MINIO_ROOT_PASSWORD=ROOT[1], MINIO_BROWSER="off", MINIO_UPDATE="off",
               MINIO_CI_CD="on",  # It accepts drives on the root filesystem.
               MINIO_KMS_SECRET_KEY="site-key:" + base64.b64encode(os.urandom(32)).decode())
    command = ["minio", "server", "--quiet", "--address", f"127.0.0.1:{PORT}", "--certs-dir", work / "certs"]
    command += [work / f"drive{it + 1}" for it in range(drives)]
    server = subprocess.Popen(command, env=env, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    atexit.register(lambda: (server.kill(), server.wait()))

    def is_ready():
        assert server.poll() is None, "MinIO has ended"
        try:
            return urllib.request.urlopen(f"{OLD}/minio/health/cluster") and old.list_buckets()
        except (OSError, ClientError):
            return False

    wait_for(is_ready)


def mc(line, *arguments):
    env = dict(os.environ, MC_HOST_old=OLD.replace("//", f"//{ROOT[0]}:{ROOT[1]}@"), MC_CONFIG_DIR=work / "mc")
    subprocess.run(["mc", *line.split(), *arguments], env=env, cwd=work, check=True, stdout=subprocess.DEVNULL)


def admin(*lines):
    for line in lines:
        mc("admin " + line)


def add_policy(name, *statements):
    statements = [{"Effect": effect, "Action": [action], "Resource": [f"arn:aws:s3:::{it}" for it in resources], **dict(*more)}
                  for effect, action, resources, *more in statements]
    (work / name).write_text(json.dumps({"Version": "2012-10-17", "Statement": statements}))
    mc(f"admin policy create old {name} {name}")


def import_users(*options):
    (work / "old-iam-info.zip").unlink(missing_ok=True)
    mc("admin cluster iam export old")
    zipfile.ZipFile(work / "old-iam-info.zip").extractall(work)
    return subprocess.run([*OZONE, "user", "import", work / "iam-assets", *options], capture_output=True, text=True)


def hidden_keys(bucket):
    """Runs the guide's search on the drive, and returns the options of the last pass."""
    search = next(it for it in GUIDE.read_text().split("```") if "xl.meta" in it).partition("\n")[2]
    subprocess.run(["bash", "-ec", search.replace("/mnt/drive1/lake", f"{work}/drive1/{bucket}").replace("~", str(work))], check=True)
    return LAST, "--hidden-keys", work / "hidden.txt"


def application(endpoint, key, *arguments, cwd=None):
    env = dict(os.environ, PYTHONPATH=TOOLS, AWS_ENDPOINT_URL=endpoint, AWS_ALLOW_HTTP="true", AWS_REGION="us-east-1",
               AWS_ACCESS_KEY_ID=key[0], AWS_SECRET_ACCESS_KEY=key[1], DVC_NO_ANALYTICS="1", DVC_SITE_CACHE_DIR=work / "dvc-site")
    # DVC refuses the empty device as a configuration.
    env["AWS_CONFIG_FILE"] = work / "aws-config"
    env["AWS_CONFIG_FILE"].touch()
    return subprocess.run([sys.executable, *arguments], env=env, cwd=cwd, check=True, stdout=subprocess.PIPE, text=True).stdout


class Writer(threading.Thread):
    """Changes the bucket, and remembers each version that the store has confirmed."""

    def __init__(self, s3):
        super().__init__(daemon=True)
        self.s3, self.history, self.steps, self.stops, self.has_ended = s3, {}, 0, False, False

    def run(self):
        while not self.stops:
            name = dict(Bucket="lake", Key=f"busy/{random.randrange(40)}")
            history, choice = self.history.setdefault(name["Key"], []), random.random()
            if choice < 0.6 or not history:
                body = os.urandom(random.choice([1, 100, 20_000, 100_000]))
                history.append((self.s3.put_object(**name, Body=body)["VersionId"], body))
            elif choice < 0.75 and history[-1][1] is not None:
                history.append((self.s3.delete_object(**name)["VersionId"], None))
            else:
                self.s3.delete_object(**name, VersionId=history.pop(random.choice([-1, random.randrange(len(history))]))[0])
            self.steps += 1
        self.has_ended = True

    def verify(self, s3):
        for key, history in self.history.items():
            for version, body in history:
                assert body is None or read(s3, "lake", key, VersionId=version) == body, (key, version)
            if history and history[-1][1] is not None:
                assert read(s3, "lake", key) == history[-1][1], key
            else:
                refused(404, "NoSuchKey", s3.get_object, Bucket="lake", Key=key)


APPEND = """
import deltalake, pyarrow, datetime, time
for row in range(3):
    deltalake.write_deltalake("s3://lake/table", pyarrow.table({"row": [row]}), mode="append")
    time.sleep(0.01)  # Delta tells commits apart by their dates.
    print(datetime.datetime.now(datetime.timezone.utc).isoformat(), flush=True)
    time.sleep(0.01)
"""
TRAVEL = """
import deltalake, os, sys
table = deltalake.DeltaTable("s3://lake/table")
for moment in sys.argv[1:]:
    table.load_as_version(moment)
    print(table.version(), table.to_pyarrow_table().num_rows, flush=True)
os._exit(0)  # Its threads can abort the exit of the interpreter.
"""


def applications():
    key = "etl-key", "etl-secret-1"
    old.create_bucket(Bucket="lake", ObjectLockEnabledForBucket=True)
    add_policy("lake-users", ("Allow", "s3:*", ["lake", "lake/*"]))
    admin("user add old ann ann-secret-1", "group add old analysts ann", "policy attach old lake-users --group analysts",
          f"user svcacct add old ann --access-key {key[0]} --secret-key {key[1]}")
    moments = application(OLD, key, "-c", APPEND).split()
    project = work / "project"
    project.mkdir()
    dvc = lambda endpoint, line: application(endpoint, key, "-m", "dvc", *line.split(), cwd=project)
    for line in "init --no-scm", "remote add -d store s3://lake/dvc", "remote modify store version_aware true":
        dvc(OLD, line)
    pointers = {}
    for content in "first", "second":
        (project / "data.csv").write_text(content)
        dvc(OLD, "add data.csv")
        dvc(OLD, "push")
        pointers[content] = (project / "data.csv.dvc").read_text()
    until = datetime.datetime.now(datetime.timezone.utc) + datetime.timedelta(1)
    locked = {name: old.put_object(Bucket="lake", Key=name, Body=b"kept", **lock)["VersionId"] for name, lock in (
        ("retained", dict(ObjectLockMode="COMPLIANCE", ObjectLockRetainUntilDate=until)), ("held", dict(ObjectLockLegalHoldStatus="ON")))}
    upload(old, "lake", "archive", [5 * MIB] * 4)
    # More than one page of a listing.
    with ThreadPoolExecutor(8) as pool:
        list(pool.map(lambda it: old.put_object(Bucket="lake", Key=f"many/{it % 7}", Body=b"%d" % it), range(1100)))

    writer = Writer(connect(OLD, key))
    writer.start()
    wait_for(lambda: writer.steps > 100 or not writer.is_alive())
    killed = source.start("lake", "lake", "--bandwidth", "500KiB")
    wait_for(lambda: killed.poll() is not None or (any(it["Name"] == "lake" for it in new.list_buckets()["Buckets"]) and keys(new, "lake")))
    assert killed.poll() is None, killed.communicate()
    killed.kill()
    killed.wait()
    for _ in range(3):
        print(source.run("lake", "lake"))
    writer.stops = True
    writer.join()
    assert writer.has_ended
    print(source.run("lake", "lake"))
    last = source.run("lake", "lake", *hidden_keys("lake"))
    assert (last["bytes"], last["removed"]) == (0, 0), last
    users = import_users()
    assert users.returncode == 0, users.stderr
    print(last, users.stdout)

    assert_equal(old, "lake", "lake")
    moved = connect(NEW, key)
    writer.verify(moved)
    assert application(NEW, key, "-c", TRAVEL, *moments).splitlines() == ["0 1", "1 2", "2 3"]
    application(NEW, key, "-c", APPEND)
    for content, pointer in pointers.items():
        shutil.rmtree(project / ".dvc/cache")
        (project / "data.csv").unlink()
        (project / "data.csv.dvc").write_text(pointer)
        dvc(NEW, "pull")
        assert (project / "data.csv").read_text() == content
    for name, version in locked.items():
        refused(403, "AccessDenied", moved.delete_object, Bucket="lake", Key=name, VersionId=version)

    # The writer goes on with the imported ids.
    writer.s3, writer.stops, steps = moved, False, writer.steps
    threading.Thread(target=lambda: (wait_for(lambda: writer.steps > steps + 200), setattr(writer, "stops", True)), daemon=True).start()
    writer.run()
    writer.verify(moved)


def oddities():
    # MinIO lists this upload for all other buckets too.
    old.create_bucket(Bucket="busy")
    old.create_multipart_upload(Bucket="busy", Key="unfinished")
    source.fail("busy", "busy", *hidden_keys("busy"), naming=['["unfinished"]', "--waive uploads"])

    for bucket, is_versioned in ("plain", False), ("versioned", True):
        old.create_bucket(Bucket=bucket)
        put = lambda key: old.put_object(Bucket=bucket, Key=key, Body=key.encode())
        put("before versioning")
        if is_versioned:
            old.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
        put("a/seen")
        source.run(bucket, bucket)
        for key in "a", "a/unseen", "a/deep/unseen", "before versioning":
            put(key)
        assert keys(old, bucket) == ["a", "before versioning"], "MinIO no longer hides keys"
        source.run(bucket, bucket, "--waive", "hidden-keys")
        assert read(new, bucket, "a/seen") == b"a/seen"
        (work / "wrong.txt").write_text(f"{bucket}/a/unseen\n")
        source.fail(bucket, bucket, LAST, "--hidden-keys", work / "wrong.txt", naming=["but not in the store"])
        source.fail(bucket, bucket, LAST, naming=["--hidden-keys"])
        Source(Proxy(OLD).url, ROOT).fail(bucket, bucket, LAST, naming=["--hidden-keys"])
        options = hidden_keys(bucket)
        if is_versioned:
            source.fail(bucket, bucket, *options, naming=['"a/unseen" may have versions', "without them with --waive hidden-keys"])
            options += "--waive", "hidden-keys"
        source.run(bucket, bucket, *options)
        assert keys(new, bucket) == ["a", "a/deep/unseen", "a/seen", "a/unseen", "before versioning"]
        assert all(read(new, bucket, key) == key.encode() for key in keys(new, bucket))

    # Without checksums, only the ETags can verify the content.
    bare = connect(OLD, ROOT, request_checksum_calculation="when_required")
    old.create_bucket(Bucket="uploads")
    for name, options in ("plain", {}), ("s3", {"ServerSideEncryption": "AES256"}), ("kms", {"ServerSideEncryption": "aws:kms"}):
        bare.put_object(Bucket="uploads", Key=f"{name}/single", Body=b"text", **options)
        upload(bare, "uploads", f"{name}/parts", [6 * MIB, 5 * MIB, 10], numbers=None if options else [1, 3, 4], **options)
        upload(old, "uploads", f"{name}/summed", [5 * MIB, 10], ChecksumAlgorithm="CRC32", **options)
    old.put_object(Bucket="uploads", Key="marker/", Body=b"")
    mc("encrypt set sse-s3 old/uploads")
    mc("anonymous set download old/uploads/plain")
    mc("ilm rule add old/uploads --prefix tmp/ --expire-days 3")
    mc("quota set old/uploads --size 1GB")
    source.fail("uploads", "uploads", naming=["quota", "--waive settings"])
    mc("quota clear old/uploads")
    source.fail("uploads", "uploads", naming=["ozone admin encryption create site-key"])
    ozone("admin", "encryption", "create", "site-key")
    assert source.run("uploads", "uploads")["unverified"] == 2
    figures = source.run("uploads", "uploads", *hidden_keys("uploads"))
    assert (figures["bytes"], figures["unverified"]) == (0, 2), figures
    for key in keys(old, "uploads"):
        original, copy = (it.get_object(Bucket="uploads", Key=key) for it in (old, new))
        assert (original["ETag"], original["Body"].read()) == (copy["ETag"], copy["Body"].read()), key
        assert copy["ServerSideEncryption"] == original.get("ServerSideEncryption", "AES256"), key
    assert urllib.request.urlopen(f"{NEW}/uploads/plain/single").read() == b"text"
    assert new.get_bucket_lifecycle_configuration(Bucket="uploads")["Rules"][0]["Expiration"] == {"Days": 3}

    old.create_bucket(Bucket="locked", ObjectLockEnabledForBucket=True)
    until = datetime.datetime.now(datetime.timezone.utc) + datetime.timedelta(1)
    for key in "a", "y", "z":
        old.put_object(Bucket="locked", Key=key, Body=b"text", ObjectLockLegalHoldStatus="ON", ObjectLockMode="COMPLIANCE", ObjectLockRetainUntilDate=until)
    add_policy("blind", ("Allow", "s3:*", ["*"]), ("Deny", "s3:GetObjectRetention", ["locked/y"]), ("Deny", "s3:GetObjectLegalHold", ["locked/z"]))
    admin("user add old blind blind-secret-1", "policy attach old blind --user blind")
    Source(OLD, ("blind", "blind-secret-1")).fail(
        "locked", "locked", "--waive", "settings", naming=["show its retention", "show its legal-hold", "--waive locks"])
    assert keys(new, "locked") == ["a"]

    old.create_bucket(Bucket="classes")
    old.put_object(Bucket="classes", Key="cheap", Body=b"text", StorageClass="REDUCED_REDUNDANCY")
    # boto3 sends only ASCII.
    statement = {"Effect": "Allow", "Principal": "*", "Action": ["s3:PutObject", "s3:GetObject"], "Resource": "arn:aws:s3:::classes/*"}
    denial = dict(statement, Effect="Deny", Action="s3:GetObject", Resource="arn:aws:s3:::classes/cheap")
    old.put_bucket_policy(Bucket="classes", Policy=json.dumps({"Version": "2012-10-17", "Statement": [statement, denial]}))
    urllib.request.urlopen(urllib.request.Request(f"{OLD}/classes/latin", b"text", {"x-amz-meta-name": "Ren\xe9"}, method="PUT"))
    source.fail("classes", "classes", naming=["its storage class", "--waive settings"])
    source.run("classes", "classes", "--waive", "settings")
    anonymous = connect(NEW, ROOT, signature_version=UNSIGNED)
    assert read(anonymous, "classes", "latin", VersionId="null") == b"text"
    refused(403, "AccessDenied", anonymous.get_object, Bucket="classes", Key="cheap", VersionId="null")


erasure = oddities


def failover():
    old.create_bucket(Bucket="lake", ObjectLockEnabledForBucket=True)
    # Several batches, and an object of several reads.
    with ThreadPoolExecutor(8) as pool:
        list(pool.map(lambda it: old.put_object(Bucket="lake", Key=f"small/{it % 300:03}", Body=b"%d" % it), range(600)))
    upload(old, "lake", "large", [5 * MIB] * 6)
    proxy, killed = Proxy(OLD), []

    def kill_leader():
        while not killed:
            killed.extend(int(line[2]) for line in ozone("admin", "om", "roles", "-id=oms").splitlines() if "LEADER" in line)
        os.kill(int(MORE[killed[0] - 1]), signal.SIGKILL)

    proxy.once("GET", "/lake/small/100", kill_leader)
    figures = Source(proxy.url, ROOT).run("lake", "lake", *hidden_keys("lake"))
    assert killed and figures["writable"], figures
    assert_equal(old, "lake", "lake")


def upgrade():
    old.create_bucket(Bucket="lake", ObjectLockEnabledForBucket=True)
    ids = [old.put_object(Bucket="lake", Key="data", Body=b"%d" % it)["VersionId"] for it in range(2)]
    admin("user add old ann ann-secret-1")
    new.create_bucket(Bucket="own")
    new.put_object(Bucket="own", Key="data", Body=b"text")
    source.fail("lake", "lake", naming=["ozone admin upgrade finalize"])
    users = import_users()
    assert users.returncode and "ozone admin upgrade finalize" in users.stderr, users
    assert [it["Name"] for it in new.list_buckets()["Buckets"]] == ["own"] and "ann" not in ozone("user", "list")
    for call in new.get_object, new.delete_object:
        refused(400, "InvalidArgument", call, Bucket="own", Key="data", VersionId=ids[0])
    assert read(new, "own", "data") == b"text"

    # A mirror must not give the versions of another cluster's import new ids.
    subprocess.run([OZONE[0], "--conf", MORE[0], "mirror", "import", "--waive", "hidden-keys", "s3://lake", "/s3v/lake"], env=source.env, check=True)
    mirror = "mirror", "run", "--from-conf", MORE[0], "s3v/lake", "s3v/mirrored"
    fails(*mirror, naming="ozone admin upgrade finalize")

    wait_for(lambda: subprocess.run([*OZONE, "admin", "upgrade", "finalize"]).returncode == 0)
    ozone(*mirror)
    source.run("lake", "lake", *hidden_keys("lake"))
    for bucket in "lake", "mirrored":
        assert_equal(old, "lake", bucket)


def import_lake():
    old.create_bucket(Bucket="lake")
    for key in "open", "payroll":
        old.put_object(Bucket="lake", Key=key, Body=b"text")
    source.run("lake", "lake", *hidden_keys("lake"))


def as_user(name):
    return connect(NEW, (name, f"{name}-secret-1"))


def readable(name):
    found = []
    for key in "open", "payroll":
        outcomes = set()
        for version in {}, {"VersionId": "null"}:
            try:
                outcomes.add(bool(read(as_user(name), "lake", key, **version)))
            except ClientError as error:
                assert error.response["ResponseMetadata"]["HTTPStatusCode"] == 403, error
                outcomes.add(False)
        # In MinIO, the actions for objects include their versions.
        assert len(outcomes) == 1, (name, key)
        found += [key] * outcomes.pop()
    return found


def named(outcome, problem="is refused"):
    return {line.split()[1] for line in outcome.stderr.splitlines() if f" {problem}: " in line}


def account(parent, name, options=""):
    return f"user svcacct add old {parent} --access-key {name} --secret-key {name}-secret-1 {options}"


def users():
    import_lake()
    add_policy("no-payroll", ("Deny", "s3:GetObject", ["lake/payroll"]))
    add_policy("no-deletion", ("Deny", "s3:DeleteObject", ["lake/payroll"]))
    add_policy("odd", ("Deny", "s3:GetObject", ["lake/*"], {"Condition": {"StringEquals": {"ldap:user": ["x"]}}}))
    add_policy("narrow", ("Allow", "s3:GetObject", ["lake/open"]))
    add_policy("lister", ("Allow", "s3:ListBucket", ["lake"]), ("Allow", "s3:PutObject", ["lake/in/*"]))
    add_policy("homes", ("Allow", "s3:GetObject", ["lake/${aws:username}"]))
    # The hosts have the accounts `daemon`, `sys` and `bin`, and the group `root`.
    admin(*(f"user add old {name} {name}-secret-1" for name in ("ann", "bob", "eve", "gone", "daemon", "sys", "bin", "carol")),
          "group add old analysts ann eve gone daemon", "group add old root bob", "user disable old gone", "user disable old bin",
          "policy attach old readonly no-payroll lister --group analysts", "policy attach old readwrite --group root",
          "policy attach old no-deletion --user bob", "policy attach old readwrite odd --user eve", "policy attach old homes --user sys",
          "policy attach old consoleAdmin --user ann", account("bob", "narrow-key", "--policy narrow --name etl"),
          account("daemon", "home-key", "--policy homes"), account("bob", "off-key"), "user svcacct disable old off-key",
          account("minioadmin", "root-key"))
    # Here, carol only owns something.
    ozone("sh", "volume", "create", "--user", "carol", "carols")

    first = import_users()
    lost = ["policy:consoleAdmin", "policy:odd", "user:eve", "user:sys", "user:bin", "user:carol", "key:off-key", "key:root-key", "key:home-key"]
    assert first.returncode and named(first) == {*lost, "user:daemon", "group:root"}, first.stderr
    assert "secret-1" not in first.stderr + first.stdout and "policy:lister no longer allows uploads with tags" in first.stderr
    assert [readable(it) for it in ("ann", "bob", "eve", "gone", "daemon")] == [["open"], [], [], [], []]
    assert len(as_user("ann").list_object_versions(Bucket="lake")["Versions"]) == 2

    print(first.stderr, first.stdout)
    options = "--map", "group:root=operators", "--map", "user:daemon=old-daemon", "--map", "group:analysts=analysts"
    widening = import_users(*options, "--skip", "policy:odd,key:daemon", "--map", "user:sys=open", "--map", "user:bin=bin")
    assert {"user:eve", "user:sys", "user:bin", "key:home-key"} <= named(widening), widening.stderr
    assert "user:ann" in named(import_users("--skip", "group:analysts"))
    assert "key:ann differs" not in import_users().stderr

    # As if a kill had followed the disabling.
    ozone("group", "leave", "analysts", "gone")
    for _ in range(2):
        again = import_users(*options, "--extend", "--map", "user:gone=gone", "--skip", ",".join([*lost, "key:daemon"]))
        assert again.returncode == 0, again.stderr
    assert [readable(it) for it in ("bob", "narrow-key", "off-key", "root-key")] == [["open", "payroll"], ["open"], [], []]
    assert "group leave operators bob" not in import_users().stderr
    refused(403, "AccessDenied", as_user("bob").delete_object, Bucket="lake", Key="payroll", VersionId="null")
    ozone("sh", "volume", "removeacl", "-a", "world::c", "s3v")
    as_user("bob").create_bucket(Bucket="bobs")
    ozone("user", "enable", "gone")
    assert readable("gone") == ["open"]


def revocations():
    import_lake()
    new.create_bucket(Bucket="private")
    new.put_object(Bucket="private", Key="file", Body=b"text")
    for name in "all", "shared", "changed":
        add_policy(name, ("Allow", "s3:GetObject", ["lake/*"]))
    add_policy("narrow", ("Allow", "s3:GetObject", ["lake/open"]))
    people = "removed", "disabled", "left", "detached", "member", "rekeyed", "holder", "wide"
    accounts = "deleted-key", "off-key", "narrowed-key", "shortened-key", "same-key"
    end = datetime.date.today() + datetime.timedelta(30)
    admin(*(f"user add old {name} {name}-secret-1" for name in people),
          *(f"policy attach old all --user {name}" for name in ("removed", "disabled", "detached", "rekeyed")),
          "group add old team left", "policy attach old all --group team", "group add old others member", "policy attach old shared --group others",
          "policy attach old changed --user holder", "policy attach old readonly --user wide",
          *(account("detached", name) for name in accounts), account("rekeyed", "limited-key", f"--policy narrow --expiry {end}"))

    # MinIO's own policies are about all buckets.
    first = import_users()
    assert first.returncode and named(first) == {"policy:readonly"} and "such as private" in first.stderr, first.stderr
    refused(403, "AccessDenied", as_user("wide").get_object, Bucket="private", Key="file")
    options = "--map", "policy:readonly=readonly"
    for _ in range(2):
        again = import_users(*options, "--extend")
        assert again.returncode == 0, again.stderr
    assert read(as_user("wide"), "private", "file") == b"text"
    assert all(readable(it) == ["open", "payroll"] for it in people + accounts)

    ozone(*next(it for it in first.stderr.splitlines() if "may create buckets" in it).split("`")[1].split()[1:])
    refused(403, "AccessDenied", as_user("wide").create_bucket, Bucket="further")

    # What is revoked here returns only on demand.
    ozone("s3", "deletekey", "-u", "detached", "same-key")
    ozone("policy", "detach", "all", "--user", "removed")
    ozone("policy", "detach", "shared", "--group", "others")
    ozone("group", "leave", "team", "left")
    groups = "--map", "group:team=team", "--map", "group:others=others"
    again = import_users(*options, *groups)
    assert again.returncode and named(again) == {"key:same-key", "user:removed", "group:others", "user:left"}, again.stderr
    assert not any(readable(it) for it in ("same-key", "removed", "member", "left")) and "may create" not in again.stderr
    assert import_users(*options, *groups, "--extend").returncode == 0
    # The gateway may still have the deleted key, which the OM refuses.
    link = as_user("same-key").generate_presigned_url("get_object", {"Bucket": "lake", "Key": "open"})
    wait_for(lambda: subprocess.run(["curl", "-sf", link], capture_output=True).returncode == 0)
    assert not (locked := [it for it in people + accounts if not readable(it)]), locked

    add_policy("changed", ("Allow", "s3:GetObject", ["lake/open"]))
    admin("user remove old removed", "user disable old disabled", "group remove old team left", "policy detach old all --user detached",
          "policy detach old shared --group others", "user add old rekeyed another-secret-1", "user svcacct remove old deleted-key",
          "user svcacct disable old off-key", "user svcacct edit old narrowed-key --policy narrow",
          f"user svcacct edit old shortened-key --expiry {end}")
    differing = {"key:removed", "user:left", "user:detached", "group:others", "key:rekeyed", *(f"key:{it}" for it in accounts[:-1])}
    options += "--map", "user:rekeyed=rekeyed"
    later = import_users(*options)
    assert later.returncode and named(later, "differs from the export") == differing, later.stderr
    assert readable("disabled") == [] and "disabled is disabled" in later.stdout
    print(later.stderr)

    # To go without an item does not excuse its old form.
    skip = "--skip", ",".join(named(later))
    skipped = import_users(*options, *skip)
    differing.add("user:holder")
    assert skipped.returncode and named(skipped, "differs from the export") == differing, skipped.stderr
    kept = import_users(*options, *skip, "--keep", ",".join(differing))
    assert kept.returncode == 0, kept.stderr

    for line in later.stderr.splitlines():
        if "differs from the export" in line:
            ozone(*line.split("`")[1].split()[1:])
    mended = import_users(*options, "--skip", "key:off-key", "--extend", "--replace", "changed")
    assert mended.returncode == 0, mended.stderr
    assert [it for it in people + accounts if readable(it)] == ["holder", "wide"] and readable("holder") == ["open"]

    # A new member waits until its group has the new Deny.
    add_policy("no-payroll", ("Deny", "s3:GetObject", ["lake/payroll"]))
    admin("user add old late late-secret-1", "policy attach old all --user late", "group add old others late",
          "policy attach old no-payroll --group others")
    options += "--skip", "key:off-key", "--map", "group:others=others"
    partial = import_users(*options)
    assert named(partial) == {"group:others", "user:late"} and readable("late") == [], partial.stderr
    whole = import_users(*options, "--extend")
    assert whole.returncode == 0 and readable("late") == ["open"], whole.stderr

    # A changed Deny covers the versions too.
    admin("policy attach old no-payroll --user holder", account("holder", "holder-key"))
    whole = import_users(*options, "--extend")
    assert whole.returncode == 0, whole.stderr
    add_policy("no-payroll", ("Deny", "s3:GetObject", ["lake/payroll", "lake/open"]))
    outdated = import_users(*options)
    assert outdated.returncode and "add --replace no-payroll." in outdated.stderr, outdated.stderr
    # The export still has the keys and the Deny of a refused user.
    for outcome in outdated, import_users(*options, "--skip", "policy:no-payroll"):
        assert "user:holder" in named(outcome) and not named(outcome, "differs from the export"), outcome.stderr
    for remedy in ("--replace", "no-payroll"), ():
        replaced = import_users(*options, *remedy)
        assert replaced.returncode == 0, replaced.stderr
        assert not any(readable(it) for it in ("late", "holder", "holder-key"))


def last_keys():
    import_lake()
    add_policy("all", ("Allow", "s3:GetObject", ["lake/*"]))
    admin("user add old ann ann-secret-1", "group add old team ann", "policy attach old all --group team", account("minioadmin", "root-key"))
    ozone("user", "add", "keeper")
    options = "--map", "user:ann=ann", "--map", "group:team=team", "--map", "user:minioadmin=keeper"
    first = import_users(*options, "--extend")
    assert first.returncode == 0, first.stderr

    ozone("s3", "deletekey", "-u", "ann", "ann")
    ozone("s3", "deletekey", "-u", "keeper", "root-key")
    ozone("policy", "detach", "all", "--group", "team")
    again = import_users(*options)
    assert again.returncode and named(again) == {"user:ann", "group:team", "key:root-key"}, again.stderr
    assert not any("from MinIO" in ozone("s3", "listkeys", "-u", it) for it in ("ann", "keeper"))
    extended = import_users(*options, "--extend")
    assert extended.returncode == 0 and readable("ann") == ["open", "payroll"], extended.stderr


def amounts():
    """The import has 32 small or 4 large objects in transit."""
    env = dict(os.environ, RCLONE_CONFIG="/dev/null")
    own = os.environ["AWS_ACCESS_KEY_ID"], os.environ["AWS_SECRET_ACCESS_KEY"]
    for remote, endpoint, key in ("OLD", OLD, ROOT), ("NEW", NEW, own):
        settings = dict(TYPE="s3", PROVIDER="Minio", ENDPOINT=endpoint, ACCESS_KEY_ID=key[0], SECRET_ACCESS_KEY=key[1])
        env.update({f"RCLONE_CONFIG_{remote}_{name}": value for name, value in settings.items()})
    for bucket, count, size, transfers in ("small", 3000, 16 << 10, 32), ("large", 8, 32 * MIB, 4):
        old.create_bucket(Bucket=bucket)
        with ThreadPoolExecutor(8) as pool:
            list(pool.map(lambda it: old.put_object(Bucket=bucket, Key=f"{it % 30}/{it}", Body=os.urandom(size)), range(count)))
        source.run(bucket, f"{bucket}-import")
        sync = "rclone", "sync", f"--transfers={transfers}", "--checkers=16"
        subprocess.run([*sync, f"old:{bucket}", f"new:{bucket}-rclone"], env=env, check=True)
        assert len(keys(new, f"{bucket}-import")) == len(keys(new, f"{bucket}-rclone")) == count


old = connect(OLD, ROOT)
start_minio(4 if SCENARIO in ("erasure", "failover") else 1)
globals()[SCENARIO]()
