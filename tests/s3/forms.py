"""A form can store only the objects that its policy and its signer's rights allow."""

import base64
import hmac
import json
import os

import boto3
from common import client, refused, send

s3 = client()
DENIED = (403, "AccessDenied")


def post(fields, content="hello", bucket="forms", headers=None, end="--edge--\r\n"):
    parts = [(f'name="{name}"', value) for name, value in fields.items()] + [('name="file"; filename="a b"', content)]
    body = "".join(f"--edge\r\nContent-Disposition: form-data; {name}\r\n\r\n{value}\r\n" for name, value in parts)
    headers = {"Content-Type": "multipart/form-data; boundary=edge", **(headers or {})}
    return send("POST", f"/{bucket}", headers, (body + end).encode())


def form(signer=s3, seconds=3600, **fields):
    conditions = [["content-length-range", 2, 5], ["starts-with", "$Content-Type", "image/"]]
    conditions += [{name: value} for name, value in fields.items()]
    fields["Content-Type"] = "image/png"
    return signer.generate_presigned_post("forms", "in/${filename}", fields, conditions, seconds)["fields"]


def refusals_store_nothing():
    good = form()
    for change in {"key": "out"}, {"acl": "public-read"}, {"Content-Type": "image/png,text/html"}:
        assert post(good | change).outcome == DENIED, change
    assert post(good | {"bucket": "forms"}, bucket="other").outcome == DENIED
    assert post(form(seconds=-1)).outcome == DENIED
    assert post({"key": "unsigned"}).outcome == DENIED
    spaced = base64.b64encode(b'{"expiration": "2100-01-01 00:00:00Z", "conditions": []}')
    signature = base64.b64encode(hmac.digest(os.environ["AWS_SECRET_ACCESS_KEY"].encode(), spaced, "sha1"))
    fields = form(client(signature_version="s3")) | {"policy": spaced.decode(), "signature": signature.decode()}
    assert post(fields).outcome == (400, "InvalidPolicyDocument")
    for signer in s3, client(signature_version="s3"):
        assert post(form(signer) | {"policy": form(seconds=9999)["policy"]}).outcome == (403, "SignatureDoesNotMatch")
    assert post(good, "x").outcome == (400, "EntityTooSmall")
    assert post(good, "longer").outcome == (400, "EntityTooLarge")
    assert post(good, end="").outcome == (400, "MalformedPOSTRequest")
    assert post(good, headers={"x-amz-acl": "public-read"}).outcome == (400, "InvalidArgument")
    assert post(good | {"x-amz-checksum-crc32": "AAAAAA=="}).outcome == (400, "BadDigest")
    assert post(good | {"x-ignore-a": "x" * 30_000}).outcome == (400, "MaxPostPreDataLengthExceededError")
    assert s3.list_objects_v2(Bucket="forms")["KeyCount"] == 0


def fields_describe_the_object_and_choose_the_response():
    assert post(form(client(signature_version="s3"))).status == 204
    moved = post(form(success_action_redirect="http://site.test/?a#b")).headers["Location"]
    assert moved == "http://site.test/?a&bucket=forms&key=in/a%20b&etag=%225d41402abc4b2a76b9719d911017c592%22#b", moved
    tags = "<Tagging><TagSet><Tag><Key>a</Key><Value>b+c</Value></Tag></TagSet></Tagging>"
    created = post(form(success_action_status="201", tagging=tags), headers={"Cache-Control": "max-age=0"})
    assert created.status == 201 and "<Key>in/a b</Key>" in created.text, created.text
    found = s3.get_object(Bucket="forms", Key="in/a b")
    assert (found["Body"].read(), found["ContentType"], found.get("CacheControl")) == (b"hello", "image/png", None)
    assert s3.get_object_tagging(Bucket="forms", Key="in/a b")["TagSet"] == [{"Key": "a", "Value": "b+c"}]


def a_session_policy_binds_a_form():
    endpoint = {"endpoint_url": os.environ["S3_ENDPOINT"]}
    role = {"RoleArn": "arn:aws:iam::0:role/" + os.environ["AWS_ACCESS_KEY_ID"], "RoleSessionName": "form"}
    policy = {"Statement": {"Effect": "Allow", "Action": "s3:PutObject", "Resource": "arn:aws:s3:::forms/in/a*"}}
    key = boto3.client("sts", **endpoint).assume_role(Policy=json.dumps(policy), **role)["Credentials"]
    session = boto3.Session(key["AccessKeyId"], key["SecretAccessKey"], key["SessionToken"])
    fields = form(session.client("s3", **endpoint))
    assert post(fields).outcome == (204, "")
    assert post(fields | {"key": "in/b"}).outcome == DENIED


def invalid_cors_rules_are_refused():
    for change in {"AllowedMethods": ["PATCH"]}, {"AllowedOrigins": ["*.*"]}, {"ExposeHeaders": ["*"]}:
        rules = [{"AllowedMethods": ["GET"], "AllowedOrigins": ["*"]} | change]
        refused(400, "InvalidRequest", s3.put_bucket_cors, Bucket="forms", CORSConfiguration={"CORSRules": rules})
    assert send("OPTIONS", "/forms").outcome == (400, "BadRequest")


s3.create_bucket(Bucket="forms")
s3.create_bucket(Bucket="other")
refusals_store_nothing()
fields_describe_the_object_and_choose_the_response()
a_session_policy_binds_a_form()
invalid_cors_rules_are_refused()
