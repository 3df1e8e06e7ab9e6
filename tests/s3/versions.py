"""Versions through boto3. The arguments are the id and the secret of a second user."""

import json
import os
import re
import sys
import urllib.request

import boto3

from common import client, refused

s3 = client()
OTHER = sys.argv[1]
ENDPOINT = os.environ["S3_ENDPOINT"]
other = boto3.client("s3", endpoint_url=ENDPOINT, region_name="us-east-1", aws_access_key_id=OTHER, aws_secret_access_key=sys.argv[2])
bucket = {"Bucket": "versions"}
key = {"Key": "dir/key", **bucket}


def set_versioning(status):
    s3.put_bucket_versioning(VersioningConfiguration={"Status": status}, **bucket)
    assert s3.get_bucket_versioning(**bucket)["Status"] == status


def read(user=s3, **version):
    return user.get_object(**key, **version)["Body"].read()


def allow(*actions):
    resources = ["arn:aws:s3:::versions", "arn:aws:s3:::versions/*"]
    statement = {"Effect": "Allow", "Principal": "*", "Action": [f"s3:{it}" for it in actions], "Resource": resources}
    s3.put_bucket_policy(Policy=json.dumps({"Version": "2012-10-17", "Statement": [statement]}), **bucket)


def denied(call, **arguments):
    refused(403, "AccessDenied", call, **arguments)


s3.create_bucket(**bucket)
assert "VersionId" not in s3.put_object(Body=b"zero", **key)
assert [(it["VersionId"], it["IsLatest"]) for it in s3.list_object_versions(**bucket)["Versions"]] == [("null", True)]
set_versioning("Enabled")
assert s3.head_object(**key)["VersionId"] == "null"
LARGE = os.urandom(6 << 20)
first = s3.put_object(Body=LARGE, **key)["VersionId"]
marker = s3.delete_object(**key)["VersionId"]

# A marker hides the key and its prefix.
headers = refused(404, "NoSuchKey", s3.get_object, **key).response["ResponseMetadata"]["HTTPHeaders"]
assert (headers["x-amz-delete-marker"], headers["x-amz-version-id"]) == ("true", marker)
assert "CommonPrefixes" not in s3.list_objects_v2(Delimiter="/", **bucket)
refused(412, "PreconditionFailed", s3.delete_object, IfMatch="*", **key)
refused(404, "NoSuchKey", s3.put_object, IfMatch="*", **key)
refused(405, "MethodNotAllowed", read, VersionId=marker)
refused(400, "InvalidRequest", s3.copy_object, CopySource={"VersionId": marker, **key}, **key)
refused(404, "NoSuchVersion", s3.get_object, Key="another", VersionId=first, **bucket)
refused(400, "InvalidArgument", read, VersionId="1")
for call in s3.get_object, s3.put_object, s3.delete_object:
    refused(400, "InvalidArgument", call, Key="dir/key\0null", **bucket)
refused(409, "BucketNotEmpty", s3.delete_bucket, **bucket)

# Each version has its own tags, and a copy onto the key restores one.
s3.put_object_tagging(VersionId=first, Tagging={"TagSet": [{"Key": "a", "Value": "b"}]}, **key)
copy = s3.copy_object(CopySource={"VersionId": "null", **key}, **key)
assert (copy["CopySourceVersionId"], read(), read(VersionId=first)) == ("null", b"zero", LARGE)
assert [len(s3.get_object_tagging(VersionId=it, **key)["TagSet"]) for it in (first, copy["VersionId"])] == [1, 0]
refused(404, "404", s3.head_object, Key="dir", **bucket)

# Rights on the current key reach no other version.
allow("GetObject", "DeleteObject", "ListBucket")
assert read(other) == b"zero"
denied(read, user=other, VersionId=first)
denied(other.delete_object, VersionId=first, **key)
denied(other.list_object_versions, **bucket)
allow("GetObjectVersion", "ListBucketVersions")
assert read(other, VersionId=first) == LARGE

# boto3 hides the order of the XML, and does not page by token.
token, entries = "", []
while token is not None:
    page = urllib.request.urlopen(f"{ENDPOINT}/versions?versions&max-keys=3&continuation-token={token}").read().decode()
    entries += re.findall("<(Version|DeleteMarker)><Key>dir/key</Key><VersionId>(.*?)<", page)
    token = next(iter(re.findall("<NextContinuationToken>(.*?)<", page)), None)
assert entries == [("Version", copy["VersionId"]), ("DeleteMarker", marker), ("Version", first), ("Version", "null")], entries

s3.delete_bucket_policy(**bucket)
s3.put_bucket_acl(GrantRead=f"id={OTHER}", **bucket)
denied(other.delete_object, Key="missing", **bucket)
s3.put_object_acl(VersionId="null", GrantRead=f"id={OTHER}", **key)
assert read(other, VersionId="null") == b"zero"
denied(read, user=other, VersionId=first)
s3.put_bucket_acl(GrantWrite=f"id={OTHER}", **bucket)
denied(other.delete_object, VersionId=first, **key)

# A suspended bucket replaces only the null version.
set_versioning("Suspended")
assert other.delete_object(**key)["VersionId"] == "null"
newer = [{"Key": key["Key"], "VersionId": it} for it in ("null", copy["VersionId"], marker)]
deleted = s3.delete_objects(Delete={"Objects": newer}, **bucket)["Deleted"]
assert [it.get("DeleteMarkerVersionId") for it in deleted] == ["null", None, marker]
assert read() == LARGE
s3.delete_object(VersionId=first, **key)
s3.delete_bucket(**bucket)
