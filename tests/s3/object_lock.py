"""Object lock and its rights. The arguments are the id and the secret of a second user."""

import json
import os
import sys
from datetime import datetime, timedelta, timezone

import boto3

from common import client, refused

s3 = client()
other = boto3.client("s3", "us-east-1", endpoint_url=os.environ["S3_ENDPOINT"], aws_access_key_id=sys.argv[1], aws_secret_access_key=sys.argv[2])
bucket = {"Bucket": "locked"}
key = {**bucket, "Key": "key"}
BYPASS = {"BypassGovernanceRetention": True}
START = datetime.now(timezone.utc).replace(microsecond=0)


def denied(call, **arguments):
    refused(403, "AccessDenied", call, **arguments)


def retention(mode, days):
    return {"Mode": mode, "RetainUntilDate": START + timedelta(days)}


def version(reply):
    return {**key, "VersionId": reply["VersionId"]}


def allow(*actions):
    statement = {"Effect": "Allow", "Principal": {"AWS": sys.argv[1]}, "Action": actions, "Resource": "arn:aws:s3:::locked/*"}
    s3.put_bucket_policy(**bucket, Policy=json.dumps({"Version": "2012-10-17", "Statement": [statement]}))


# Object lock needs versioning, for good.
config = {"ObjectLockEnabled": "Enabled", "Rule": {"DefaultRetention": {"Mode": "GOVERNANCE", "Days": 2}}}
s3.create_bucket(**bucket)
refused(409, "InvalidBucketState", s3.put_object_lock_configuration, **bucket, ObjectLockConfiguration=config)
s3.delete_bucket(**bucket)
s3.create_bucket(**bucket, ObjectLockEnabledForBucket=True)
refused(409, "InvalidBucketState", s3.put_bucket_versioning, **bucket, VersioningConfiguration={"Status": "Suspended"})

# Each way to write takes the headers, and a copy does not inherit them.
headers = {"ObjectLockMode": "COMPLIANCE", "ObjectLockRetainUntilDate": START + timedelta(5), "ObjectLockLegalHoldStatus": "OFF"}
upload = {**key, "UploadId": s3.create_multipart_upload(**key, **headers)["UploadId"]}
parts = [{"PartNumber": 1, "ETag": s3.upload_part(**upload, PartNumber=1, Body=b"kept")["ETag"]}]
strict = version(s3.put_object(**key, Body=b"kept", **headers))
for made in [
    strict,
    version(s3.copy_object(**key, CopySource=dict(strict), **headers)),
    version(s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": parts})),
]:
    assert headers.items() <= s3.head_object(**made).items()
    denied(s3.delete_object, **made, **BYPASS)
refused(404, "NoSuchObjectLockConfiguration", s3.get_object_retention, **version(s3.copy_object(**key, CopySource=dict(strict))))

# Compliance allows markers, tags and a longer retention.
assert s3.delete_object(**key)["DeleteMarker"]
s3.put_object_tagging(**strict, Tagging={"TagSet": [{"Key": "a", "Value": "b"}]})
s3.put_object_retention(**strict, Retention=retention("COMPLIANCE", 6))
for weaker in [retention("COMPLIANCE", 5), retention("GOVERNANCE", 9), {}]:
    denied(s3.put_object_retention, **strict, Retention=weaker, **BYPASS)
assert s3.get_object_retention(**strict)["Retention"] == retention("COMPLIANCE", 6)
assert s3.get_object(**strict)["Body"].read() == b"kept"

# The default needs no right. Every other lock, and the bypass, has its own.
s3.put_object_lock_configuration(**bucket, ObjectLockConfiguration=config)
assert s3.get_object_lock_configuration(**bucket)["ObjectLockConfiguration"] == config
allow("s3:PutObject", "s3:DeleteObjectVersion")
governed = version(other.put_object(**key, Body=b"x"))
assert (s3.get_object_retention(**governed)["Retention"]["RetainUntilDate"] - START).days == 2
denied(other.put_object, **key, **headers)
denied(other.put_object_retention, **governed, Retention=retention("GOVERNANCE", 9))
denied(other.put_object_legal_hold, **governed, LegalHold={"Status": "ON"})
denied(other.delete_object, **governed, **BYPASS)
allow("s3:DeleteObjectVersion", "s3:BypassGovernanceRetention", "s3:PutObjectLegalHold")
other.put_object_legal_hold(**governed, LegalHold={"Status": "ON"})
denied(s3.delete_object, **governed, **BYPASS)
other.put_object_legal_hold(**governed, LegalHold={"Status": "OFF"})
denied(other.delete_object, **governed)
listed = [{"Key": "key", "VersionId": it["VersionId"]} for it in (strict, governed)]
reply = other.delete_objects(**bucket, Delete={"Objects": listed}, **BYPASS)
assert [it["VersionId"] for it in reply["Errors"]] == [strict["VersionId"]], reply
assert reply["Deleted"] == listed[1:], reply
