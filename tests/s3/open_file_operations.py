"""The operations of open_files.py. One without a trait must keep all bytes, widen no right, and cause no error at the writer."""

import json
import os
from collections import namedtuple

from common import send, signed

# A deletion or a replacement; a rename to NAME.moved; a grant; an object lock, which may fail the writer; a certain refusal.
REMOVES, MOVES, GRANTS, LOCKS, FAILS = "removes", "moves", "grants", "locks", "fails"
# It runs once, while the files of all states are open.
PER_BUCKET = "per bucket"

# These reach no live file.
UNRELATED = (
    *("sh token", "fs -help", "fs -usage", "job clock", "job saved-metrics", "job encrypt-secrets", "job open-keys"),
    *("job multipart-uploads", "job defragment-snapshots", "job write-leases", "job retained-sessions"),
    *("job identities", "job issuer-keys", "job kept-file-cleanup", "job webhooks", "job revocations"),
    "listen_bucket_notification",
    # They act only after a restore of the OM, or the loss of a datanode.
    *("job follow-moves", "job missing-copies"),
    # It acts only on a mount that reaches no datanode: see tests/cluster/mount/long/stalls.rs.
    "job stall-watch",
    # They run beside all cases.
    *("job session-watch", "job reclaim", "job drafts", "job draft-expiry", "job prefix-index", "job empty-trash"),
    "job unfinished-files",
)

Operation = namedtuple("Operation", "name action traits setup")
OPERATIONS = []
TAGS = {"TagSet": [{"Key": "colour", "Value": "red"}]}
SNAPSHOT = "sh snapshot create {b} old"


def case(name, *traits, setup=None):
    """`name` lists the operations of the function, with semicolons. The command `setup` precedes the opens."""
    return lambda action: OPERATIONS.append(Operation(name, action, traits, setup))


def shell(line, *traits, setup=None):
    """{b} is the bucket, {k} the key, {d} its directory, and {p} its path."""
    is_per_file = any(it in line for it in ("{k}", "{d}", "{p}"))
    case(line, *traits, *[PER_BUCKET][is_per_file:], setup=setup)(lambda file: file.run(line))


def on_key(calls, *traits, **arguments):
    """Only the first of the `calls` gets the arguments."""

    @case(f"{calls} {list(arguments)}", *traits)
    def _(file):
        name = {"Bucket": file.bucket} if PER_BUCKET in traits else file.name
        for at, call in enumerate(calls.split("; ")):
            given = {key: it(file) if callable(it) else it for key, it in arguments.items() if at == 0}
            getattr(file.s3, call)(**(name | given))


def on_bucket(calls, *traits, **arguments):
    on_key(calls, PER_BUCKET, *traits, **arguments)


def itself(file):
    return file.name


def keys(file):
    return {it["Key"]: it for it in file.s3.list_objects_v2(Bucket=file.bucket).get("Contents", [])}


# The background jobs come first, because they take longest.


def job(name, line, is_done, *traits):
    @case(f"{name}; {line}", PER_BUCKET, *traits)
    def _(file):
        file.run(line)
        file.wait(lambda: is_done(file))


def is_converted(file):
    return "conversion" not in file.run("sh bucket info {b}")


RULE = "sh bucket lifecycle set {b} --id rule"
job("job redundancy-assignment; job compaction", "sh bucket set-replication-config -t EC -r rs-3-2-1024k {b}", is_converted)
job("sh bucket set-storage-type", "sh bucket set-storage-type {b} SSD", is_converted)
job("job lifecycle", RULE + " --transition 1", lambda it: keys(it)["synced/file"]["StorageClass"] != "STANDARD" and is_converted(it))
job("job lifecycle", RULE + " --expire 1", lambda it: "synced/file" not in keys(it), REMOVES)
job("job lifecycle", RULE + " --expire-noncurrent 1", lambda it: all(v["IsLatest"] for v in it.s3.list_object_versions(Bucket=it.bucket)["Versions"]))
case("job recount", PER_BUCKET)(lambda file: file.run("repair om quota --buckets {b}"))


@case("job snapshot-schedules; sh snapshot schedule set; sh snapshot schedule get; sh snapshot schedule remove", PER_BUCKET)
def _(file):
    file.run("sh snapshot schedule set {b} --every 1s --keep 1; sh snapshot schedule get {b}")
    file.wait(lambda: json.loads(file.run("sh snapshot list {b}")))
    file.run("sh snapshot schedule remove {b}")


@case("job inline-packing", PER_BUCKET)
def _(file):
    packed = file.metric("om_inline_packed_extents_total")
    file.wait(lambda: file.metric("om_inline_packed_extents_total") > packed)


@case("job restore; sh snapshot restore", PER_BUCKET, REMOVES, setup=SNAPSHOT)
def _(file):
    file.run("sh snapshot restore {b} old --no-undo")


# Copies onto themselves.

on_key("copy_object", CopySource=itself, ServerSideEncryption="AES256")
on_key("copy_object", CopySource=itself, StorageClass="STANDARD_IA")
on_key("copy_object", CopySource=itself, ChecksumAlgorithm="SHA256")
on_key("copy_object", CopySource=itself, MetadataDirective="REPLACE", Metadata={"colour": "red"}, ContentType="text/html")
on_key("copy_object", CopySource=itself, ACL="private", TaggingDirective="REPLACE", Tagging="colour=red")
on_key("copy_object", LOCKS, CopySource=itself, MetadataDirective="REPLACE", ObjectLockLegalHoldStatus="OFF")
shell("sh key rewrite -t RATIS -r ONE {p}")
shell("sh key cp {b} {k} {k}")


def multipart(file, add_part, **arguments):
    upload = file.name | {"UploadId": file.s3.create_multipart_upload(**file.name, **arguments)["UploadId"]}
    parts = [{"PartNumber": 1, "ETag": add_part(upload | {"PartNumber": 1})}]
    file.s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": parts})


def copy_part(file, part):
    return file.s3.upload_part_copy(**part, CopySource=file.name)["CopyPartResult"]["ETag"]


for sse in ({}, {"ServerSideEncryption": "AES256"}):

    @case(f"create_multipart_upload; upload_part_copy; complete_multipart_upload {sse}")
    def _(file, sse=sse):
        multipart(file, lambda part: copy_part(file, part), **sse)

    @case(f"upload_part_copy before an append and a close {sse}", PER_BUCKET, FAILS)
    def _(file, sse=sse):
        multipart(file, lambda part: (copy_part(file, part), file.enter_state())[0], **sse)


def restore_version(file, at):
    versions = file.s3.list_object_versions(Bucket=file.bucket, Prefix=file.key).get("Versions", [{"VersionId": "null"}])
    file.run("sh key restore {p} --version-id " + versions[at]["VersionId"])


case("sh key restore of the current version")(lambda file: restore_version(file, 0))
case("sh key restore of the first version", REMOVES)(lambda file: restore_version(file, -1))

# Other calls of S3.

case("upload_part", REMOVES)(lambda file: multipart(file, lambda part: file.s3.upload_part(**part, Body=b"new")["ETag"]))


@case("list_parts; abort_multipart_upload")
def _(file):
    upload = file.name | {"UploadId": file.s3.create_multipart_upload(**file.name)["UploadId"]}
    file.s3.list_parts(**upload)
    file.s3.abort_multipart_upload(**upload)


for call in ("put_object", "delete_object"):

    @case(f"{call} if it is unchanged", REMOVES)
    def _(file, call=call):
        seen = file.s3.head_object(**file.name)
        getattr(file.s3, call)(**file.name, IfMatch=seen["ETag"])
        assert seen["ContentLength"] == len(file.content), "the condition has missed a write"


@case("delete_objects", REMOVES)
def _(file):
    file.s3.delete_objects(Bucket=file.bucket, Delete={"Objects": [{"Key": file.key}]})


@case("list_object_annotations; list_buckets", PER_BUCKET)
def _(file):
    target = f"/{file.bucket}/dirty/file?annotation="
    assert send("GET", target, signed("GET", target)).status == 200
    file.s3.list_buckets(Prefix=file.bucket)


on_key("put_object", REMOVES, Body=b"new")
on_key("put_object", FAILS, IfNoneMatch="*")
on_key("delete_object", REMOVES)
on_key("copy_object", CopySource=itself, Key="copy")
on_key("copy_object", REMOVES, CopySource=lambda it: f"{it.bucket}/closed/file")
on_key("get_object_attributes; get_object; head_object; get_object_acl; get_object_tagging", ObjectAttributes=["ETag"])
on_key("put_object_acl", ACL="private")
on_key("put_object_acl", GRANTS, GrantRead=lambda it: f"id={it.other}")
on_key("put_object_tagging", Tagging=TAGS)
on_key("put_object_tagging; delete_object_tagging", Tagging=TAGS)
on_key("put_object_retention; get_object_retention", LOCKS, Retention={"Mode": "GOVERNANCE", "RetainUntilDate": "2099-01-01"})
on_key("put_object_legal_hold; get_object_legal_hold", LOCKS, LegalHold={"Status": "ON"})


def policy(file):
    denial = {"Effect": "Deny", "Principal": {"AWS": file.other}, "Action": "s3:GetObject", "Resource": f"arn:aws:s3:::{file.bucket}/*"}
    return json.dumps({"Version": "2012-10-17", "Statement": [denial]})


SETTINGS = {
    "bucket_policy": {"Policy": policy},
    "bucket_tagging": {"Tagging": TAGS},
    "bucket_cors": {"CORSConfiguration": {"CORSRules": [{"AllowedMethods": ["GET"], "AllowedOrigins": ["*"]}]}},
    "bucket_encryption": {"ServerSideEncryptionConfiguration": {"Rules": [{"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}}]}},
    "bucket_ownership_controls": {"OwnershipControls": {"Rules": [{"ObjectOwnership": "BucketOwnerPreferred"}]}},
    "public_access_block": {"PublicAccessBlockConfiguration": {"IgnorePublicAcls": True}},
}
for setting, value in SETTINGS.items():
    on_bucket(f"put_{setting}; get_{setting}; delete_{setting}", **value)
on_bucket("put_bucket_encryption", **SETTINGS["bucket_encryption"])
on_bucket("put_bucket_policy; get_bucket_policy_status", Policy=policy)
on_bucket("put_bucket_notification_configuration; get_bucket_notification_configuration", NotificationConfiguration={})
on_bucket("put_bucket_acl; get_bucket_acl", ACL="private")
on_bucket("put_bucket_versioning; get_bucket_versioning", VersioningConfiguration={"Status": "Enabled"})
on_bucket("put_object_lock_configuration; get_object_lock_configuration", LOCKS, ObjectLockConfiguration={"ObjectLockEnabled": "Enabled"})
on_bucket(
    "put_bucket_lifecycle_configuration; get_bucket_lifecycle_configuration; delete_bucket_lifecycle",
    LifecycleConfiguration={"Rules": [{"Status": "Enabled", "Filter": {"Prefix": "none"}, "Expiration": {"Days": 1}}]},
)
on_bucket("head_bucket; get_bucket_location; list_objects; list_objects_v2; list_object_versions; list_multipart_uploads")
on_bucket("create_bucket")
on_bucket("delete_bucket", FAILS)

# Other commands.


@case("fs -touchz of an empty file")
def _(file):
    os.truncate(file.path, 0)
    file.content = b""
    file.run("fs -touchz {p}")


@case("sh bucket delete -r", PER_BUCKET, REMOVES)
def _(file):
    file.run("sh bucket delete -r -y {b}")


for kind, uri in {"volume": "/s3v", "bucket": "{b}", "prefix": "{b}/dirty/", "key": "{p}"}.items():
    shell(f"sh {kind} addacl -a user:daemon:r {uri}; sh {kind} getacl {uri}; sh {kind} removeacl -a user:daemon:r {uri}")
    if kind != "volume":
        shell(f"sh {kind} setacl -a user:root:a {uri}")
for kind, uri in {"volume": "/s3v", "bucket": "{b}", "key": "{b}/{d}"}.items():
    shell(f"sh {kind} setquota --namespace-quota 100000 {uri}; sh {kind} clrquota --namespace-quota {uri}")
for line in [
    "sh volume info /s3v; sh volume list; sh volume update --user root /s3v; sh volume setacl -a user:root:a,world::rl /s3v",
    "sh bucket info {b}; sh bucket list /s3v; sh key list {b}; sh key versions {b}; sh draft list {b}; sh bucket link {b} {b}-link",
    "sh bucket update --user daemon {b}",
    "sh bucket set-versioning {b} suspended",
    "sh bucket set-encryption-key -k team {b}",
    RULE + " --abort-uploads 1; sh bucket lifecycle list {b}; sh bucket lifecycle delete {b} --id rule",
    SNAPSHOT + "; sh snapshot hold {b} old; sh snapshot release {b} old; sh snapshot info {b} old; sh snapshot list {b}"
    "; sh bucket clone {b} old {b}-clone; sh snapshot rename {b} old older; sh snapshot delete {b} older",
    "fs -createSnapshot {b} one; fs -renameSnapshot {b} one two; fs -deleteSnapshot {b} two",
    "sh key info {p}; sh key cat {p}; sh key checksum {p}; sh key get {p} {local}.1; sh key cp {b} {k} copy",
    "fs -cat {p}; fs -checksum {p}; fs -head {p}; fs -tail {p}; fs -text {p}; fs -stat {p}; fs -test -f {p}; fs -getfacl {p}",
    "fs -get {p} {local}.1; fs -copyToLocal {p} {local}.2; fs -getmerge {p} {local}.3; fs -cp {p} {p}.copy",
    "fs -ls -R {b}; fs -du {b}; fs -df {b}; fs -count {b}; fs -find {b}; fs -mkdir -p {b}/new; fs -expunge",
    "fs -chmod 600 {p}",
    "fs -setfacl -m other::--- {p}",
    "fs -setfattr -n user.colour -v red {p}; fs -getfattr -d {p}",
    # A stripe of RS 3-2 counts as five copies.
    "fs -setrep 5 {p}" if "ERASURE_CODED" in os.environ else "fs -setrep 3 {p}",
    "fs -touch {p}",
    "fs -appendToFile {local} {p}",
    "fs -cp -f {p} {p}",
]:
    shell(line)
shell("sh snapshot create {b} new; sh snapshot diff {b} old new; sh snapshot listDiff {b}; sh snapshot versions {b}/dirty/file", setup=SNAPSHOT)
shell("sh snapshot create {b} now; sh snapshot restore {b} now synced --no-undo")
shell("sh bucket set-object-lock {b} --mode governance --days 1", LOCKS)
shell("sh key lock --legal-hold on {p}", LOCKS)
shell("fs -chown daemon {p}; fs -chgrp daemon {p}", GRANTS)
for line in ["sh key rename {b} {k} {k}.moved", "fs -mv {p} {p}.moved", "fs -mv {b}/{d} {b}/{d}.moved"]:
    shell(line, MOVES)
for verb in ["sh key put {p} {local}", "sh key delete {p}", "fs -rm {p}", "fs -rm -r -skipTrash {b}/{d}"]:
    shell(verb, REMOVES)
for verb in ["put", "copyFromLocal", "moveFromLocal"]:
    shell(f"fs -{verb} -f {{local}} {{p}}", REMOVES)
for line in [
    *("sh volume create /s3v", "sh volume delete /s3v", "sh bucket create {b}", "sh bucket delete {b}", "fs -rmdir {b}/{d}"),
    *("fs -touchz {p}", "fs -put {local} {p}", "fs -concat {p} {b}/open/file {b}/sent/file", "fs -moveToLocal {p} {local}.1"),
    *("sh draft recover {p}", "sh draft delete {p}"),
    "fs -put {local} {p}.other; fs -mv {p}.other {p}",
    "sh key put {p}.other {local}; sh key rename {b} {k}.other {k}",
]:
    shell(line, FAILS)
