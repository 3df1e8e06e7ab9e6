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
    job.get_bucket_location(**bucket)
    denied(job.get_object, Key="out/result", **bucket)
    denied(job.delete_object, Key="in/data", **bucket)
    denied(job.delete_bucket_policy, **bucket)
    denied(boto3.client("sts", aws_session_token=given["SessionToken"], **keys, **ENDPOINT).assume_role, **role)
    assert status_of(connect(**keys).generate_presigned_url("get_object", {"Key": "in/data", **bucket})) in (400, 403)


def statement(effect, action, resource, **more):
    return {"Effect": effect, "Principal": {"AWS": OTHER}, "Action": action, "Resource": f"arn:aws:s3:::{resource}", **more}


def every_denied_action_is_refused():
    bucket = bucket_with("actions")
    key = {"Key": "key", **bucket}
    version = {"VersionId": "null", **key}
    copy = {"Key": "copy", **bucket}
    owner.put_object(Body=b"content", Tagging="a=b", **key)
    everything = statement("Allow", "s3:*", "actions*")
    for action, call, arguments in (
        ("*Tagging", other.get_object_tagging, key),
        ("GetObject", other.get_object_tagging, key),
        ("GetObjectTagging", other.copy_object, {"CopySource": key, **copy}),
        ("PutObjectTagging", other.copy_object, {"CopySource": key, **copy}),
        ("PutObjectTagging", other.put_object, {"Tagging": "a=b", **copy}),
        ("PutObjectTagging", other.create_multipart_upload, {"Tagging": "a=b", **copy}),
        ("PutObjectTagging", other.put_object_tagging, {"Tagging": {"TagSet": []}, **copy}),
        ("GetObject", other.get_object, version),
        ("GetObjectVersion", other.get_object, version),
        ("GetObjectVersion", other.copy_object, {"CopySource": version, **copy}),
        ("GetObjectVersionAcl", other.get_object_acl, version),
        ("DeleteObjectVersionTagging", other.delete_object_tagging, version),
        ("GetBucketLocation", other.get_bucket_location, bucket),
        ("GetBucketVersioning", other.get_bucket_versioning, bucket),
        ("GetBucketLogging", other.get_bucket_logging, bucket),
        ("PutBucketCORS", other.delete_bucket_cors, bucket),
        ("DeleteObjectVersion", other.delete_object, {"VersionId": "null", **copy}),
    ):
        print(action, call.__name__)
        owner.put_bucket_policy(Policy=policy(everything), **bucket)
        call(**arguments)
        owner.put_bucket_policy(Policy=policy(everything, statement("Deny", f"s3:{action}", "actions*")), **bucket)
        denied(call, **arguments)
    reply = other.delete_objects(Delete={"Objects": [{"Key": "key", "VersionId": "null"}, {"Key": "copy"}]}, **bucket)
    assert [(error["Key"], error["Code"]) for error in reply["Errors"]] == [("key", "AccessDenied")], reply
    owner.put_bucket_policy(Policy=policy(statement("Allow", "s3:GetObjectTagging", "actions/*")), **bucket)
    other.get_object_tagging(**key)
    other.get_bucket_location(**bucket)
    denied(other.get_object, **key)


def ineffective_restrictions_are_refused():
    bucket = bucket_with("ineffective")
    for wrong in (
        statement("Deny", "s3:DeleteObjects", "ineffective/*"),
        statement("Deny", "s3:GetObject", "ineffective"),
        statement("Deny", "s3:GetObject", "ineffective/*", Principal={"AWS": "root"}),
    ):
        refused(400, "MalformedPolicy", owner.put_bucket_policy, Policy=policy(wrong), **bucket)
    refused(501, "NotImplemented", owner.create_bucket, Bucket="enforced", ObjectOwnership="BucketOwnerEnforced")
    owner.create_bucket(Bucket="enforced", ObjectOwnership="ObjectWriter")
    for networks, public in (("0.0.0.0/0", True), (["10.0.0.0/8", "::/0"], True), ("128.0.0.0/1", True), ("10.0.0.0/8", False)):
        reads = statement("Allow", "s3:GetObject", "ineffective/*", Principal="*", Condition={"IpAddress": {"aws:SourceIp": networks}})
        owner.put_bucket_policy(Policy=policy(reads), **bucket)
        assert owner.get_bucket_policy_status(**bucket)["PolicyStatus"]["IsPublic"] == public, networks


def an_explicit_acl_replaces_the_old_one():
    bucket = bucket_with("replaced", "source")
    key, content = {"Key": "key", **bucket}, os.urandom(100_000)
    owner.put_bucket_acl(GrantRead=f"id={OTHER}", **bucket)

    def in_parts(**acl):
        upload = {"UploadId": owner.create_multipart_upload(**acl)["UploadId"], **key}
        part = {"PartNumber": 1, "ETag": owner.upload_part(PartNumber=1, Body=b"new", **upload)["ETag"]}
        owner.complete_multipart_upload(MultipartUpload={"Parts": [part]}, **upload)

    for call, arguments in (
        (owner.put_object, {}),
        (in_parts, {}),
        (owner.copy_object, {"CopySource": "replaced/source"}),
        (owner.copy_object, {"CopySource": key, "MetadataDirective": "REPLACE"}),
    ):
        for grant in ({"GrantRead": f"id={OTHER}"}, {"ACL": "authenticated-read"}):
            owner.put_object(Body=content, **grant, **key)
            other.head_object(**key)
            call(ACL="private", **arguments, **key)
            denied(other.get_object, **key)
    assert owner.get_object(**key)["Body"].read() == content
    owner.put_object_acl(GrantWrite=f"id={OTHER}", **key)
    other.put_object(**key)
    denied(other.put_object, ACL="private", **key)


def each_user_has_one_canonical_id():
    bucket = bucket_with("ids", "key")
    me, you = (user.list_buckets()["Owner"]["ID"] for user in (owner, other))
    assert me != you
    owner.create_multipart_upload(Key="parts", ExpectedBucketOwner=me, **bucket)
    denied(owner.list_objects, ExpectedBucketOwner=you, **bucket)
    upload = owner.list_multipart_uploads(**bucket)["Uploads"][0]
    acl = owner.get_bucket_acl(**bucket)
    grants = acl["Grants"] + [{"Grantee": {"Type": "CanonicalUser", "ID": you}, "Permission": "READ"}]
    denied(owner.put_bucket_acl, AccessControlPolicy={"Owner": {"ID": you}, "Grants": grants}, **bucket)
    owner.put_bucket_acl(AccessControlPolicy={"Owner": acl["Owner"], "Grants": grants}, **bucket)
    listed = other.list_objects(**bucket)["Contents"][0]
    shown = (upload["Owner"], upload["Initiator"], acl["Owner"], grants[0]["Grantee"], listed["Owner"])
    assert {user["ID"] for user in shown} == {me}, shown


for case in (
    bucket_policies,
    grants_and_links,
    copies_and_uploads,
    errors_of_unsigned_requests,
    temporary_keys,
    every_denied_action_is_refused,
    ineffective_restrictions_are_refused,
    an_explicit_acl_replaces_the_old_one,
    each_user_has_one_canonical_id,
):
    case()
