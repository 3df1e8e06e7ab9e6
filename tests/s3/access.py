"""Policies, grants, public buckets and temporary keys. The arguments are the id and the secret of a second user.

The first user owns an object-store bucket `history`.
"""

import json
import os
import sys
import urllib.error
import urllib.request
from datetime import datetime, timedelta, timezone

import boto3
from botocore import UNSIGNED
from botocore.config import Config

from common import client, refused, send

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
        denied(user.put_object, Key="www/index", ServerSideEncryption="aws:kms", SSEKMSKeyId="guess", **bucket)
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
        ("GetBucketRequestPayment", other.get_bucket_request_payment, bucket),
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


def conditions_test_the_request_and_the_key():
    owner.create_bucket(Bucket="conditions", ObjectLockEnabledForBucket=True)
    bucket = {"Bucket": "conditions"}
    key = {"Key": "a1", **bucket}

    def allow(action, operator, name, value, resource="conditions*"):
        rule = statement("Allow", f"s3:{action}", resource, Condition={operator: {name: value}})
        owner.put_bucket_policy(Policy=policy(rule), **bucket)

    def tags(value):
        return {"Tagging": {"TagSet": [{"Key": "Team", "Value": value}]}, **key}

    def days(count):
        return {"Retention": {"Mode": "GOVERNANCE", "RetainUntilDate": datetime.now(timezone.utc) + timedelta(count)}, **key}

    owner.put_object(Tagging="Team=red", **key)
    owner.put_object(Key="a2", **bucket)
    for condition, call, good, bad in (
        (("ListBucket", "StringEquals", "s3:delimiter", "/"), other.list_objects_v2, {"Delimiter": "/"}, {}),
        (("ListBucket", "NumericLessThan", "s3:max-keys", 10), other.list_objects, {"MaxKeys": 9}, {"MaxKeys": 10}),
        (("GetObject", "StringEquals", "s3:ExistingObjectTag/Team", "red"), other.get_object, key, {"Key": "a2"}),
        (("GetObject", "DateGreaterThan", "aws:CurrentTime", "2020-01-01", "conditions/?1"), other.get_object, key, {"Key": "a2"}),
        (("PutObjectTagging", "StringEquals", "s3:RequestObjectTag/Team", "blue"), other.put_object_tagging, tags("blue"), tags("red")),
        (("PutObject*", "Null", "s3:RequestObjectTag/Team", False), other.put_object,
         {"Key": "b", "Tagging": "Team=a", "Body": bytes(100_000)}, {"Key": "c"}),
        (("PutObjectRetention", "NumericLessThan", "s3:object-lock-remaining-retention-days", 5), other.put_object_retention, days(2), days(9)),
    ):
        print(condition)
        allow(*condition)
        denied(call, **{**bucket, **bad})
        call(**{**bucket, **good})
    allow("GetObject", "NumericLessThan", "s3:signatureAge", 3_600_000)
    assert status_of(other.generate_presigned_url("get_object", key)) == 200
    allow("GetObject", "StringEquals", "s3:authType", "REST-HEADER")
    assert status_of(other.generate_presigned_url("get_object", key)) == 403
    allow("GetObject", "StringNotEquals", "s3:x-amz-content-sha256", "UNSIGNED-PAYLOAD")
    other.get_object(**key)
    assert status_of(other.generate_presigned_url("get_object", key)) == 403
    allow("ListBucket", "StringLike", "s3:prefix", "open/*")
    refused(404, "NoSuchKey", other.get_object, Key="open/missing", **bucket)
    denied(other.get_object, Key="closed/missing", **bucket)
    allow("PutObject", "StringEquals", "s3:x-amz-acl", "bucket-owner-full-control")
    upload = {"Key": "parts", **bucket}
    denied(other.create_multipart_upload, **upload)
    upload["UploadId"] = other.create_multipart_upload(ACL="bucket-owner-full-control", **upload)["UploadId"]
    part = {"PartNumber": 1, "ETag": other.upload_part(PartNumber=1, Body=bytes(100_000), **upload)["ETag"]}
    other.complete_multipart_upload(MultipartUpload={"Parts": [part]}, **upload)
    denied(other.get_object, Key="parts", **bucket)
    blue = {"StringEquals": {"s3:RequestObjectTag/Team": "blue"}, "Bool": {"s3:ObjectCreationOperation": True}}
    no_blue = statement("Deny", "s3:PutObject", "conditions/*", Condition=blue)
    owner.put_bucket_policy(Policy=policy(statement("Allow", "s3:*", "conditions/*"), no_blue), **bucket)
    denied(other.copy_object, Key="copy", CopySource="conditions/a1", **bucket)
    other.copy_object(Key="copy", CopySource="conditions/b", **bucket)
    denied(other.create_multipart_upload, Key="tagged", Tagging="Team=blue", **bucket)
    other.create_multipart_upload(Key="tagged", Tagging="Team=red", **bucket)
    strangers = statement("Deny", "s3:GetObject", "conditions/*")
    strangers["NotPrincipal"] = strangers.pop("Principal")
    owner.put_bucket_policy(Policy=policy(statement("Allow", "s3:GetObject", "conditions/*", Principal="*"), strangers), **bucket)
    other.get_object(**key)
    denied(anonymous.get_object, **key)
    denied(owner.get_object, **key)


def session_policies_have_conditions():
    bucket = bucket_with("session")
    lists = {"Effect": "Allow", "Action": "s3:ListBucket", "Resource": "*", "Condition": {"StringEquals": {"s3:delimiter": "/"}}}
    kms = {"Effect": "Allow", "Action": "kms:Decrypt", "Resource": "arn:aws:kms:*:1:key/*", "Condition": {"StringLike": {"kms:ViaService": "*"}}}
    role = {"RoleArn": "arn:aws:iam::123456789012:role/job", "RoleSessionName": "job"}
    given = boto3.client("sts", **ENDPOINT).assume_role(Policy=policy(lists, kms), **role)["Credentials"]
    job = connect(aws_access_key_id=given["AccessKeyId"], aws_secret_access_key=given["SecretAccessKey"], aws_session_token=given["SessionToken"])
    job.list_objects(Delimiter="/", **bucket)
    denied(job.list_objects, **bucket)
    denied(job.delete_public_access_block, **bucket)


def only_trusted_proxies_name_the_client():
    bucket = bucket_with("proxied", "key")
    office = {"IpAddress": {"aws:SourceIp": "192.0.2.0/24"}, "Bool": {"aws:SecureTransport": True}}
    owner.put_bucket_policy(Policy=policy(statement("Allow", "s3:GetObject", "proxied/*", Principal="*", Condition=office)), **bucket)
    for peer, chain, scheme, status in (
        ("127.0.0.2", "192.0.2.7", "https", 200),
        ("127.0.0.2", "forged, 192.0.2.7:4711, 127.0.0.2", "https", 200),
        ("127.0.0.2", "192.0.2.7, 198.51.100.1", "https", 403),
        ("127.0.0.2", "192.0.2.7", "https, http", 403),
        ("127.0.0.2", "unknown", "https", 400),
        ("127.0.0.1", "192.0.2.7", "https", 403),
    ):
        response = send("GET", "/proxied/key", {"X-Forwarded-For": chain, "X-Forwarded-Proto": scheme}, source=peer)
        assert response.status == status, (peer, chain, scheme, response.text)


def the_public_access_block_refuses_and_suspends_grants():
    bucket = bucket_with("blocked", "by-policy")
    public = {"Policy": policy(statement("Allow", "s3:GetObject", "blocked/by-policy", Principal="*"))}
    owner.put_bucket_policy(**public, **bucket)
    calls = (
        ("BlockPublicAcls", owner.put_object, {"Key": "dir/by-acl", "ACL": "public-read"}),
        ("BlockPublicAcls", owner.put_bucket_acl, {"ACL": "authenticated-read"}),
        ("BlockPublicPolicy", owner.put_bucket_policy, public),
        ("IgnorePublicAcls", anonymous.get_object, {"Key": "dir/by-acl"}),
        ("IgnorePublicAcls", other.list_objects, {}),
        ("RestrictPublicBuckets", anonymous.get_object, {"Key": "by-policy"}),
    )
    for setting, call, arguments in calls:
        owner.put_public_access_block(PublicAccessBlockConfiguration={setting: True}, **bucket)
        denied(call, **arguments, **bucket)
        rest = {name: name != setting for name, *_ in calls}
        owner.put_public_access_block(PublicAccessBlockConfiguration=rest, **bucket)
        call(**arguments, **bucket)
    denied(other.delete_public_access_block, **bucket)
    assert owner.get_public_access_block(**bucket)["PublicAccessBlockConfiguration"] == rest
    owner.delete_public_access_block(**bucket)
    refused(404, "NoSuchPublicAccessBlockConfiguration", owner.get_public_access_block, **bucket)


def the_ownership_takes_keys_and_disables_acls():
    bucket = {"Bucket": "owned"}
    refused(400, "InvalidBucketAclWithObjectOwnership", owner.create_bucket, ACL="public-read", ObjectOwnership="BucketOwnerEnforced", **bucket)
    owner.create_bucket(ObjectOwnership="BucketOwnerPreferred", **bucket)
    owner.put_bucket_policy(Policy=policy(statement("Allow", "s3:PutObject*", "owned/*")), **bucket)
    other.put_object(Key="kept", ACL="public-read", **bucket)
    other.put_object(Key="offered", ACL="bucket-owner-full-control", **bucket)
    owner.put_bucket_ownership_controls(OwnershipControls={"Rules": [{"ObjectOwnership": "BucketOwnerEnforced"}]}, **bucket)
    other.put_object(Key="taken", **bucket)
    owner.put_object(Key="usual", ACL="private", **bucket)
    for call in (owner.put_object, owner.put_object_acl, owner.create_multipart_upload):
        refused(400, "AccessControlListNotSupported", call, Key="taken", ACL="public-read", **bucket)
    for user in (other, anonymous):
        denied(user.get_object, Key="kept", **bucket)
    owner.delete_bucket_ownership_controls(**bucket)
    anonymous.get_object(Key="kept", **bucket)
    assert [it["Key"] for it in owner.list_objects(**bucket)["Contents"] if it["Owner"]["ID"] == OTHER] == ["kept"]


def writers_control_their_keys_only_by_choice_of_the_owner():
    bucket = bucket_with("dropbox", "own")
    me = f"id={owner.list_buckets()['Owner']['ID']}"
    plain = {"Key": "plain", **bucket}

    def choose(ownership):
        owner.put_bucket_ownership_controls(OwnershipControls={"Rules": [{"ObjectOwnership": ownership}]}, **bucket)

    owner.put_bucket_policy(Policy=policy(statement("Allow", "s3:PutObject", "dropbox/*")), **bucket)
    for name, grant in (("plain", {}), ("readable", {"ACL": "bucket-owner-read"}), ("granted", {"GrantFullControl": me})):
        other.put_object(Key=name, ACL="private", **bucket)
        other.put_object(Key=name, **grant, **bucket)
        denied(other.get_object, Key=name, **bucket)
        owner.get_object(Key=name, **bucket)
    for call in (other.put_object, other.create_multipart_upload):
        denied(call, GrantFullControl=me, GrantRead=f"id={OTHER}", **plain)
    for ownership in ("ObjectWriter", "BucketOwnerPreferred"):
        choose(ownership)
        other.get_object(**plain)
        denied(other.get_object, Key="own", **bucket)
        denied(owner.get_object, **plain)
        denied(owner.put_object_acl, GrantRead=me, **plain)
        denied(owner.copy_object, Key="copy", CopySource=plain, **bucket)
        owner.get_object_tagging(**plain)
        owner.get_object(Key="readable", **bucket)
        denied(owner.get_object_acl, Key="readable", **bucket)
        owner.get_object_acl(Key="granted", **bucket)
    owner.delete_object(Key="readable", **bucket)
    choose("BucketOwnerEnforced")
    owner.get_object(**plain)
    choose("BucketOwnerPreferred")
    owner.put_bucket_policy(Policy=policy(statement("Allow", "s3:PutObject*", "dropbox/*")), **bucket)
    other.put_object_acl(ACL="bucket-owner-full-control", **plain)
    assert owner.get_object_acl(**plain)["Owner"]["ID"] == OTHER
    other.copy_object(CopySource=plain, MetadataDirective="REPLACE", ACL="bucket-owner-full-control", **plain)
    assert owner.get_object_acl(**plain)["Owner"]["ID"] != OTHER


def keys_and_versions_have_separate_actions():
    bucket = {"Bucket": "history"}
    owner.put_bucket_versioning(VersioningConfiguration={"Status": "Enabled"}, **bucket)
    key = {"Key": "key", **bucket}
    everything = statement("Allow", "s3:*", "history*", Principal="*")

    def deny(action):
        owner.put_bucket_policy(Policy=policy(everything, statement("Deny", f"s3:{action}", "history/*")), **bucket)

    for action, call in (
        ("DeleteObject{}", other.delete_object),
        ("GetObject{}", other.get_object),
        ("GetObject{}", lambda **source: other.copy_object(Key="copy", CopySource=source, **bucket)),
        ("GetObject{}Tagging", other.get_object_tagging),
    ):
        for infix in ("", "Version"):
            version = {"VersionId": owner.put_object(Tagging="a=b", **key)["VersionId"], **key}
            deny(action.format(infix))
            denied(call, **(version if infix else key))
            call(**(key if infix else version))
    deny("PutObjectTagging")
    denied(other.copy_object, Key="copy", CopySource=version, **bucket)
    assert anonymous.list_object_versions(**bucket)["Versions"]
    anonymous.get_object_attributes(ObjectAttributes=["ETag"], **key)
    owner.delete_bucket_policy(**bucket)
    denied(anonymous.list_object_versions, **bucket)
    denied(anonymous.get_object_attributes, ObjectAttributes=["ETag"], **key)


def grants_have_amazons_meaning():
    bucket = bucket_with("meaning")
    key, you = {"Key": "key", **bucket}, f"id={OTHER}"

    def shown():
        return [grant["Permission"] for grant in owner.get_object_acl(**key)["Grants"]]

    owner.put_bucket_acl(GrantWrite=you, **bucket)
    denied(other.delete_bucket, **bucket)
    refused(403, "403", other.head_bucket, **bucket)
    assert "meaning" not in [it["Name"] for it in other.list_buckets()["Buckets"]]
    owner.put_bucket_acl(ACL="private", **bucket)
    refused(400, "InvalidArgument", owner.put_bucket_acl, GrantRead="id=misspelt", **bucket)
    owner.put_object(GrantRead=you, GrantReadACP=you, GrantFullControl=you, Body=bytes(100_000), **key)
    assert shown() == ["READ", "READ_ACP", "FULL_CONTROL"]
    assert other.get_object(**key)["Body"].read() == bytes(100_000)
    owner.put_object(**key)
    denied(other.get_object, **key)
    assert shown() == ["FULL_CONTROL"]
    owner.put_object_acl(ACL="public-read-write", **key)
    assert shown() == ["READ", "WRITE", "FULL_CONTROL"]
    denied(anonymous.put_object, **key)
    owner.put_object_acl(AccessControlPolicy={"Grants": []}, **key)
    assert shown() == []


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
    conditions_test_the_request_and_the_key,
    session_policies_have_conditions,
    only_trusted_proxies_name_the_client,
    the_public_access_block_refuses_and_suspends_grants,
    the_ownership_takes_keys_and_disables_acls,
    writers_control_their_keys_only_by_choice_of_the_owner,
    keys_and_versions_have_separate_actions,
    grants_have_amazons_meaning,
):
    case()
