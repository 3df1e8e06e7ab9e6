"""Imports from the cluster's own gateway, through a proxy that watches and disturbs them.

The first argument of a scenario is the suffix that makes a name unique on a shared cluster."""

import datetime
import json
import os
import pathlib
import re
import subprocess
import tempfile
import urllib.parse
from concurrent.futures import ThreadPoolExecutor

from common import refused
from importing import LAST, MIB, MORE, SCENARIO, Proxy, Source, assert_equal, fails, keys, new, ozone, read, state, upload, wait_for

proxy = Proxy(os.environ["S3_ENDPOINT"])
source = Source(proxy.url)
CUSTOMER = dict(SSECustomerAlgorithm="AES256", SSECustomerKey="k" * 32)


def unique(name):
    return name + MORE[0]


def put(bucket, key, body=b"text", **options):
    return new.put_object(Bucket=bucket, Key=key, Body=body, **options).get("VersionId")


def passes():
    older, fso, bare = map(unique, ("older", "tree", "bare"))
    ozone("sh", "bucket", "create", "--layout", "fso", f"s3v/{fso}")
    for old, target in (unique("old"), unique("flat")), (older, fso):
        ozone("sh", "bucket", "create", "--layout", "obs", f"s3v/{old}")
        for key in "same", "replaced", "tagged", "gone/deep/file", "dir/file", "vanishes", "file":
            put(old, key)
        put(old, "dir/", b"")
        proxy.once("GET", f"/{old}/vanishes", lambda: new.delete_object(Bucket=old, Key="vanishes"))
        assert source.run(old, target)["postponed"] == 1
        assert keys(new, target) == keys(new, old)
        assert new.list_objects_v2(Bucket=target)["KeyCount"] == 7
        refused(403, "AccessDenied", new.put_object, Bucket=target, Key="early", Body=b"")

        for key in "gone/deep/file", "dir/", "file":
            new.delete_object(Bucket=old, Key=key)
        put(old, "replaced", b"TEXT")
        put(old, "file/now", b"a directory")
        new.put_object_tagging(Bucket=old, Key="tagged", Tagging={"TagSet": [{"Key": "team", "Value": "red"}]})
        assert source.run(old, target)["bytes"] == len(b"TEXT" + b"a directory")
        assert_equal(new, old, target)
        proxy.requests.clear()
        assert source.run(old, target)["bytes"] == 0
        assert not [it for it in proxy.requests if it[2] or it[0] not in ("GET", "HEAD")]

        proxy.once("HEAD", f"/{old}/tagged", lambda: put(old, "late"))
        source.fail(old, target, LAST, naming=['"late" is missing', "stays read-only"])
        assert source.run(old, target, LAST)["writable"]
        assert_equal(new, old, target)
        for key in keys(new, target):
            new.delete_object(Bucket=target, Key=key)
        source.fail(old, target, naming=["has had its last pass"])

    ozone("sh", "bucket", "create", "--layout", "fso", f"s3v/{bare}")
    put(older, "described/", b"", Metadata={"team": "red"})
    source.fail(older, bare, LAST, naming=["described/", "keeps no metadata"])
    assert source.run(older, bare, LAST, "--waive", "settings")["writable"]


def protections():
    old, target, mirrored, plain, unchecked = map(unique, ("old", "new", "mirrored", "plain", "unchecked"))
    new.create_bucket(Bucket=old, ObjectLockEnabledForBucket=True)
    later = lambda days: datetime.datetime.now(datetime.timezone.utc).replace(microsecond=0) + datetime.timedelta(days)
    ids = [put(old, "report", b"%d" % it, Metadata={"mtime": "7"}) for it in range(3)]
    put(old, "deleted")
    marker = new.delete_object(Bucket=old, Key="deleted")["VersionId"]
    retained = put(old, "retained", ObjectLockMode="COMPLIANCE", ObjectLockRetainUntilDate=later(1))
    governed = put(old, "governed", ObjectLockMode="GOVERNANCE", ObjectLockRetainUntilDate=later(1))
    held = put(old, "held", ObjectLockLegalHoldStatus="ON")
    put(old, "encrypted", ServerSideEncryption="AES256")
    put(old, "named", ServerSideEncryption="aws:kms")
    upload(new, old, "parts", [5 * MIB, 6 * MIB, 1], ChecksumAlgorithm="SHA256")
    rule = {"ID": "old", "Status": "Enabled", "Filter": {"And": {"Prefix": "tmp/", "Tags": [{"Key": "a", "Value": "b"}]}},
            "Expiration": {"Days": 3}, "NoncurrentVersionExpiration": {"NoncurrentDays": 2, "NewerNoncurrentVersions": 1}}
    moving = dict(rule, Transitions=[{"Days": 1, "StorageClass": "DISK"}])
    new.put_bucket_lifecycle_configuration(Bucket=old, LifecycleConfiguration={"Rules": [moving]})
    new.put_bucket_cors(Bucket=old, CORSConfiguration={"CORSRules": [{"AllowedOrigins": ["*"], "AllowedMethods": ["GET"]}]})
    new.put_bucket_tagging(Bucket=old, Tagging={"TagSet": [{"Key": "team", "Value": "red"}]})

    def set_policy(principal):
        statement = {"Effect": "Allow", "Principal": principal, "Action": "s3:GetObject", "Resource": f"arn:aws:s3:::{old}/public/*"}
        new.put_bucket_policy(Bucket=old, Policy=json.dumps({"Version": "2012-10-17", "Statement": [statement]}))

    set_policy({"AWS": "arn:aws:iam:::user/daemon"})
    source.fail(old, target, naming=["Transition", "names users", "--waive lifecycle,policy"])
    refused(404, "404", new.head_bucket, Bucket=target)
    set_policy("*")
    new.put_bucket_lifecycle_configuration(Bucket=old, LifecycleConfiguration={"Rules": [rule]})
    source.fail(old, target, "--waive", "versions", naming=["--waive locks"])
    assert source.run(old, target)["unverified"] == 0
    assert_equal(new, old, target)

    # None of the first three changes shows in a listing.
    new.put_object_retention(Bucket=old, Key="retained", Retention={"Mode": "COMPLIANCE", "RetainUntilDate": later(2)})
    new.put_object_legal_hold(Bucket=old, Key="report", VersionId=ids[0], LegalHold={"Status": "ON"})
    new.put_object_legal_hold(Bucket=old, Key="held", LegalHold={"Status": "OFF"})
    new.delete_object(Bucket=old, Key="governed", VersionId=governed, BypassGovernanceRetention=True)
    for key, version in ("held", held), ("deleted", marker), ("report", ids[2]):
        new.delete_object(Bucket=old, Key=key, VersionId=version)
    figures = source.run(old, target, LAST)
    assert (figures["bytes"], figures["removed"]) == (0, 4), figures
    assert_equal(new, old, target)

    for get in ("lifecycle_configuration", "cors", "tagging", "versioning"):
        original, copy = ({**getattr(new, f"get_bucket_{get}")(Bucket=it), "ResponseMetadata": None} for it in (old, target))
        assert original == copy, (original, copy)
    assert f"arn:aws:s3:::{target}/public/*" in new.get_bucket_policy(Bucket=target)["Policy"]
    assert len(read(new, target, "parts", PartNumber=2)) == 6 * MIB
    original, copy = (new.head_object(Bucket=it, Key="parts", ChecksumMode="ENABLED")["ChecksumSHA256"] for it in (old, target))
    assert original == copy
    refused(403, "AccessDenied", new.delete_object, Bucket=target, Key="retained", VersionId=retained)

    # The ids outlast a mirror of the bucket.
    ozone("mirror", "run", f"s3v/{target}", f"s3v/{mirrored}")
    assert state(new, mirrored) == state(new, target)

    source.run(old, plain, "--waive", "versions,locks,encryption")
    source.fail(old, plain, LAST, "--waive", "versions,locks", naming=["a pass with --waive encryption"])
    source.run(old, plain, LAST, "--waive", "versions,locks,encryption")
    assert keys(new, plain) == keys(new, old)
    head = new.head_object(Bucket=plain, Key="named")
    assert "ServerSideEncryption" not in head and "-" in head["ETag"], head

    files = sum("Body" in it for it in state(new, old).values())
    assert source.run(old, unchecked, "--waive", "digests")["unverified"] == files
    source.fail(old, unchecked, LAST, naming=["a pass with --waive digests"])
    figures = source.run(old, unchecked, LAST, "--waive", "digests")
    assert (figures["bytes"], figures["unverified"]) == (0, files), figures


def damage():
    for old, status in (unique("old"), None), (unique("versioned"), "Enabled"):
        target = old + "-copy"
        ozone("sh", "bucket", "create", "--layout", "obs", f"s3v/{old}")
        if status:
            new.put_bucket_versioning(Bucket=old, VersioningConfiguration={"Status": status})
        put(old, "secret", b"outdated")
        source.run(old, target)
        put(old, "small")
        upload(new, old, "parts", [5 * MIB, 1])
        proxy.damaged = {f"/{old}/small", f"/{old}/parts"}
        source.fail(old, target, naming=['"small', '"parts', "does not match"])
        assert keys(new, target) == ["secret"]
        proxy.damaged = set()

        put(old, "small", ACL="public-read")
        source.fail(old, target, naming=["cannot carry its ACL"])
        new.put_object_acl(Bucket=old, Key="small", ACL="private")
        unfinished = new.create_multipart_upload(Bucket=old, Key="unfinished")["UploadId"]
        source.fail(old, target, LAST, naming=['["unfinished"]', "--waive uploads"])
        new.abort_multipart_upload(Bucket=old, Key="unfinished", UploadId=unfinished)
        put(old, "secret", **CUSTOMER)
        source.fail(old, target, LAST, naming=['"secret', "--waive objects"])
        assert source.run(old, target, LAST, "--waive", "objects")["skipped"] == 1
        assert keys(new, target) == ["parts", "small"]
        assert read(new, target, "parts") == read(new, old, "parts")


def versioned_bucket(name, all_keys):
    bucket = unique(name)
    new.create_bucket(Bucket=bucket)
    new.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    with ThreadPoolExecutor(8) as pool:
        list(pool.map(lambda key: put(bucket, key), all_keys))
    return bucket, bucket + "-copy"


def raw_markers():
    """As Ceph's gateway does, the store encodes the keys of a listing, but not its marker."""
    partitions = [f"t/ts=10%3A{number:04}" for number in range(1005)]
    old, copy = versioned_bucket("partitions", partitions)
    marker = re.compile(rb"(?<=<NextKeyMarker>)[^<]+")
    proxy.rewrite = lambda method, target, status, body: (status, marker.sub(lambda it: urllib.parse.unquote_to_bytes(it[0]), body))
    source.run(old, copy, LAST)
    assert keys(new, copy) == partitions


def short_listing():
    old, copy = versioned_bucket("short", ["deleted", "first", "replaced"])
    skipped = [put(old, "lost"), put(old, "replaced", b"newer"), new.delete_object(Bucket=old, Key="deleted")["VersionId"]]

    def skip(method, target, status, body):
        def shown(entry):
            is_skipped = any(it.encode() in entry[0] for it in skipped)
            return b"" if is_skipped else entry[0].replace(b"<IsLatest>false", b"<IsLatest>true")
        return status, re.sub(rb"<(Version|DeleteMarker)>.*?</\1>", shown, body)

    proxy.rewrite = skip
    source.fail(old, copy, LAST, naming=['"lost"', '"replaced"', '"deleted"', "stays read-only"])
    proxy.rewrite = lambda method, target, status, body: (status, body)
    source.run(old, copy, LAST)
    assert_equal(new, old, copy)


def transient_refusals():
    def refuse(bucket, refused_method, code, times):
        left = [times]

        def rewrite(method, target, status, body):
            if refused_method not in (method, "any") or not re.match(f"/{bucket}/key\\?versionId=", target) or left[0] == 0:
                return status, body
            left[0] -= 1
            return 400, b"" if method == "HEAD" else f"<Error><Code>{code}</Code></Error>".encode()
        proxy.rewrite = rewrite
        return left

    for number, refusal in enumerate([("GET", "RequestTimeout", 2), ("GET", "Unheard", 2), ("GET", "AccessDenied", 1), ("HEAD", "", 2)]):
        old, copy = versioned_bucket(f"busy{number}", ["key"])
        left = refuse(old, *refusal)
        assert source.run(old, copy, LAST, "--waive", "objects")["skipped"] == 0, refusal
        assert left == [0] and read(new, copy, "key") == b"text", refusal
    old, copy = versioned_bucket("expired", ["key"])
    refuse(old, "any", "ExpiredToken", -1)
    source.fail(old, copy, LAST, "--waive", "objects", naming=["ExpiredToken"])


def target():
    for bucket in "old", "witness0", "witness1", "witness2":
        new.create_bucket(Bucket=bucket)
        put(bucket, "due")
    ozone("sh", "bucket", "create", "--layout", "obs", "--user", "daemon", "s3v/new")
    source.fail("old", "new", naming=["belongs to daemon", "--waive volume"])
    assert keys(new, "new") == []
    source.run("old", "new", "--waive", "volume")
    fails("sh", "snapshot", "create", "s3v/new", "early", naming="after its last pass")

    # At the source, this rule would delete the object.
    rule = {"ID": "all", "Status": "Enabled", "Filter": {}, "Expiration": {"Date": "2020-01-01T00:00:00Z"}}
    # A whole run of the job lies between the first deletion and the third.
    for bucket in "new", "witness0", "witness1", "witness2":
        new.put_bucket_lifecycle_configuration(Bucket=bucket, LifecycleConfiguration={"Rules": [rule]})
        wait_for(lambda: bucket == "new" or not keys(new, bucket))
    assert keys(new, "new") == ["due"]
    assert source.run("old", "new", LAST, "--waive", "lifecycle")["bytes"] == 0
    wait_for(lambda: not keys(new, "new"))


def readers():
    old, policy, prefix, listed, link, foreign = map(unique, ("old", "policy", "prefix", "listed", "link", "foreign"))
    new.create_bucket(Bucket=old)
    put(old, "payroll")
    for bucket in policy, prefix, listed:
        ozone("sh", "bucket", "create", "--layout", "obs", f"s3v/{bucket}")
    statement = {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": f"arn:aws:s3:::{policy}/*"}
    new.put_bucket_policy(Bucket=policy, Policy=json.dumps({"Version": "2012-10-17", "Statement": [statement]}))
    ozone("sh", "prefix", "addacl", "-a", "user:daemon:r", f"s3v/{prefix}/pay/")
    ozone("sh", "bucket", "addacl", "-a", "user:daemon:rl", f"s3v/{listed}")
    ozone("sh", "volume", "create", "--user", "daemon", foreign)
    ozone("sh", "bucket", "create", "--layout", "obs", "--user", "root", f"{foreign}/bucket")
    ozone("sh", "bucket", "link", f"{foreign}/bucket", f"s3v/{link}")
    for bucket, reason in (policy, "has a policy"), (prefix, "prefix ACLs"), (listed, "has an ACL"), (link, "volume of daemon"):
        source.fail(old, bucket, "--waive", "policy", naming=[reason, "--waive volume"])
        assert keys(new, bucket) == []
        source.run(old, bucket, "--waive", "policy,volume")
        assert keys(new, bucket) == ["payroll"]


def tree():
    guide = (pathlib.Path(__file__).parents[2] / "docs/guide/migration.md").read_text()
    copy, compare = (line.strip() for line in guide.splitlines() if line.strip().startswith("rsync "))
    projects = unique("projects")
    ozone("sh", "bucket", "create", "--layout", "fso", f"s3v/{projects}")
    with tempfile.TemporaryDirectory() as old:
        def shell(line):
            line = line.replace("/srv/projects", old).replace("/mnt/ozone/vol/projects", f"{MORE[1]}/s3v/{projects}")
            return subprocess.run(["bash", "-ec", line], cwd=old, check=True, stdout=subprocess.PIPE, text=True).stdout

        shell("mkdir -m 2750 team; echo text >team/file; ln team/file link; ln -s team/file symlink; truncate -s 9M holes; touch gone")
        shell(copy)
        shell("rm gone; chmod 600 holes; echo more >>link")
        assert shell(compare)
        shell(copy)
        assert shell(compare) == ""
    assert read(new, projects, "team/file") == b"text\nmore\n"


# The first bucket creates the volume.
new.create_bucket(Bucket=unique("first"))
globals()[SCENARIO]()
