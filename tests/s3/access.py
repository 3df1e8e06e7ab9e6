"""Policies, grants, public buckets and temporary keys. The arguments are the id and the secret of a second user."""

import json
import os
import sys
import urllib.error
import urllib.request

import boto3
from botocore import UNSIGNED
from botocore.config import Config

from common import client, refused

ENDPOINT = {"endpoint_url": os.environ["S3_ENDPOINT"], "region_name": "us-east-1"}
OTHER = sys.argv[1]


def connect(signature="s3v4", **keys):
    return boto3.client("s3", config=Config(signature_version=signature), **ENDPOINT, **keys)


owner = client()
other = connect(aws_access_key_id=OTHER, aws_secret_access_key=sys.argv[2])
anonymous = connect(UNSIGNED)


def denied(call, **arguments):
    refused(403, "AccessDenied", call, **arguments)


def bucket_with(name, *keys):
    owner.create_bucket(Bucket=name)
    for key in keys:
        owner.put_object(Bucket=name, Key=key, Body=b"content")
    return {"Bucket": name}


def policy(*statements):
    return json.dumps({"Version": "2012-10-17", "Statement": statements})


def status_of(url):
    try:
        return urllib.request.build_opener(urllib.request.ProxyHandler({})).open(url).status
    except urllib.error.HTTPError as error:
        return error.code


def bucket_policies():
    bucket = bucket_with("site", "www/index", "www/draft-1", "secret")
    public = {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::site/www/*"}
    drafts = {**public, "Sid": "NoDrafts", "Effect": "Deny", "Resource": "arn:aws:s3:::site/www/draft-*"}
    denied(anonymous.get_object, Key="www/index", **bucket)
    denied(other.put_bucket_policy, Policy=policy(public), **bucket)
    owner.put_bucket_policy(Policy=policy(public, drafts), **bucket)
    assert owner.get_bucket_policy(**bucket)["Policy"] == policy(public, drafts)
    for user in (anonymous, other):
        assert user.get_object(Key="www/index", **bucket)["Body"].read() == b"content"
        denied(user.get_object, Key="www/draft-1", **bucket)
        denied(user.get_object, Key="secret", **bucket)
        denied(user.list_objects_v2, **bucket)
        denied(user.put_object, Key="www/index", Body=b"defaced", **bucket)
    unknown = {**public, "Condition": {"Bool": {"aws:MultiFactorAuthPresent": "true"}}}
    refused(400, "MalformedPolicy", owner.put_bucket_policy, Policy=policy(unknown), **bucket)
    elsewhere = {**public, "Condition": {"IpAddress": {"aws:SourceIp": "192.0.2.0/24"}}}
    owner.put_bucket_policy(Policy=policy(elsewhere), **bucket)
    denied(anonymous.get_object, Key="www/index", **bucket)
    owner.delete_bucket_policy(**bucket)
    refused(404, "NoSuchBucketPolicy", owner.get_bucket_policy, **bucket)


def grants_and_links():
    bucket = bucket_with("grants", "private")
    owner.put_object(Key="public", Body=b"hello", ACL="public-read", **bucket)
    assert anonymous.get_object(Key="public", **bucket)["Body"].read() == b"hello"
    owner.put_object(Key="public", Body=b"not for everyone", **bucket)
    denied(anonymous.get_object, Key="public", **bucket)
    link = other.generate_presigned_url("get_object", {"Key": "private", **bucket})
    assert status_of(link) == 403
    owner.put_bucket_acl(GrantRead=f"id={OTHER}", **bucket)
    owner.put_object_acl(Key="private", GrantRead=f"id={OTHER}", **bucket)
    grants = owner.get_object_acl(Key="private", **bucket)["Grants"]
    assert any(grant["Grantee"].get("ID") == OTHER and grant["Permission"] == "READ" for grant in grants), grants
    assert status_of(link) == 200
    owner.put_object_acl(Key="private", ACL="private", **bucket)
    assert status_of(link) == 403


def copies_and_uploads():
    bucket = bucket_with("source", "secret")
    denied(other.delete_bucket, **bucket)
    other.create_bucket(Bucket="own")
    denied(other.copy_object, Bucket="own", Key="stolen", CopySource="source/secret")
    mine = {"Bucket": "own", "Key": "stolen"}
    mine["UploadId"] = other.create_multipart_upload(**mine)["UploadId"]
    denied(other.upload_part_copy, PartNumber=1, CopySource="source/secret", **mine)
    owner.put_bucket_acl(GrantRead=f"id={OTHER}", GrantWrite=f"id={OTHER}", **bucket)
    theirs = {"Key": "large", **bucket}
    theirs["UploadId"] = owner.create_multipart_upload(**theirs)["UploadId"]
    denied(other.upload_part, PartNumber=1, Body=b"forged", **theirs)
    denied(other.abort_multipart_upload, **theirs)
    denied(other.list_parts, **theirs)


def errors_of_unsigned_requests():
    bucket = bucket_with("inbox")
    puts = {"Effect": "Allow", "Principal": "*", "Action": "s3:PutObject", "Resource": "arn:aws:s3:::inbox/*"}
    damaged = {"Key": "letter", "Body": b"damaged", "ContentMD5": "1B2M2Y8AsgTpgAmY7PhCfg==", **bucket}
    denied(anonymous.put_object, Key="letter", Body=b"intact", **bucket)
    owner.put_bucket_policy(Policy=policy(puts), **bucket)
    once = boto3.client("s3", config=Config(signature_version=UNSIGNED, retries={"max_attempts": 0}), **ENDPOINT)
    refused(400, "BadDigest", once.put_object, **damaged)
    anonymous.put_object(Key="letter", Body=b"intact", **bucket)


def temporary_keys():
    bucket = bucket_with("jobs", "in/data", "out/result")
    reads = {"Effect": "Allow", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::jobs/in/*"}
    role = {"RoleArn": "arn:aws:iam::123456789012:role/job", "RoleSessionName": "job"}
    given = boto3.client("sts", **ENDPOINT).assume_role(Policy=policy(reads), **role)["Credentials"]
    keys = {"aws_access_key_id": given["AccessKeyId"], "aws_secret_access_key": given["SecretAccessKey"]}
    job = connect(aws_session_token=given["SessionToken"], **keys)
    assert job.get_object(Key="in/data", **bucket)["Body"].read() == b"content"
    assert status_of(job.generate_presigned_url("get_object", {"Key": "in/data", **bucket})) == 200
    denied(job.get_object, Key="out/result", **bucket)
    denied(job.delete_object, Key="in/data", **bucket)
    denied(job.delete_bucket_policy, **bucket)
    denied(boto3.client("sts", aws_session_token=given["SessionToken"], **keys, **ENDPOINT).assume_role, **role)
    assert status_of(connect(**keys).generate_presigned_url("get_object", {"Key": "in/data", **bucket})) in (400, 403)


for case in (bucket_policies, grants_and_links, copies_and_uploads, errors_of_unsigned_requests, temporary_keys):
    case()
