"""boto3 with default settings, and the responses that clients expect from any S3 store."""

import os
import urllib.error
import urllib.request

import boto3
from botocore.exceptions import ClientError

from common import refused

s3 = boto3.client("s3", endpoint_url=os.environ["S3_ENDPOINT"])
s3.create_bucket(Bucket="defaults")


def fetch(url, **request):
    with urllib.request.urlopen(urllib.request.Request(url, **request)) as answer:
        return answer.read()


def denied(url, **request):
    try:
        fetch(url, **request)
    except urllib.error.HTTPError as error:
        assert error.code == 403, (error.code, error.read())
    else:
        raise AssertionError(f"served: {url}")


def link(operation, **params):
    return s3.generate_presigned_url(operation, Params={"Bucket": "defaults", **params}, ExpiresIn=60)


def presigned_urls():
    put = link("put_object", Key="ü +/k")
    assert "AWSAccessKeyId" in put, "boto3 signs with Signature Version 2"
    # urllib sends its own Content-Type, which is signed.
    headers = {"Content-Type": ""}
    fetch(put, data=b"by link", method="PUT", headers=headers)
    get = link("get_object", Key="ü +/k", ResponseContentType="text/x")
    assert fetch(get) == b"by link"
    denied(get, method="DELETE")
    denied(get.replace("/k?", "/other?"))
    denied(get.replace("text%2Fx", "text%2Fhtml"))
    denied(get + "&tagging")
    denied(get + "&tagging&tagging")
    denied(put, data=b"x", method="PUT", headers={**headers, "x-amz-copy-source": "/defaults/secret"})
    denied(link("list_objects_v2"))
    typed = link("put_object", Key="typed", ContentType="text/plain", Metadata={"colour": "green"})
    fetch(typed, data=b"x", method="PUT", headers={"Content-Type": "text/plain"})
    head = s3.head_object(Bucket="defaults", Key="typed")
    assert (head["ContentType"], head["Metadata"]) == ("text/plain", {"colour": "green"})
    denied(typed.replace("green", "red"), data=b"x", method="PUT", headers={"Content-Type": "text/plain"})


def object_store():
    for key in ("a", "a/x", "a/x/"):
        s3.put_object(Bucket="defaults", Key=key, Body=key.encode())
    for key in ("a", "a/x", "a/x/"):
        assert s3.get_object(Bucket="defaults", Key=key)["Body"].read() == key.encode()


def unconfigured():
    bucket = {"Bucket": "defaults"}
    refused(404, "NoSuchCORSConfiguration", s3.get_bucket_cors, **bucket)
    refused(404, "NoSuchLifecycleConfiguration", s3.get_bucket_lifecycle_configuration, **bucket)
    refused(404, "NoSuchTagSet", s3.get_bucket_tagging, **bucket)
    refused(404, "NoSuchPublicAccessBlockConfiguration", s3.get_public_access_block, **bucket)
    refused(404, "ObjectLockConfigurationNotFoundError", s3.get_object_lock_configuration, **bucket)
    refused(404, "NoSuchBucket", s3.get_bucket_cors, Bucket="nothing")
    for call in s3.get_bucket_logging, s3.get_bucket_website, s3.delete_bucket_website:
        refused(501, "NotImplemented", call, **bucket)
    assert list(s3.get_bucket_notification_configuration(**bucket)) == ["ResponseMetadata"]
    assert s3.get_bucket_request_payment(**bucket)["Payer"] == "BucketOwner"
    assert "InventoryConfigurationList" not in s3.list_bucket_inventory_configurations(**bucket)
    assert s3.get_bucket_acl(**bucket)["Grants"][0]["Permission"] == "FULL_CONTROL"
    assert s3.get_object_acl(Key="a", **bucket)["Grants"][0]["Permission"] == "FULL_CONTROL"
    refused(404, "NoSuchKey", s3.get_object_acl, Key="nothing", **bucket)
    s3.delete_bucket_cors(**bucket)
    s3.delete_bucket_policy(**bucket)
    s3.head_bucket(**bucket)


def conditions():
    for arguments, status, code, condition in (
        ({"IfNoneMatch": "*"}, 412, "PreconditionFailed", "If-None-Match"),
        ({"IfMatch": '"0"'}, 412, "PreconditionFailed", "If-Match"),
        ({"IfMatch": '"0"', "Key": "nothing"}, 404, "NoSuchKey", None),
    ):
        put = {"Bucket": "defaults", "Key": "a", "Body": b"x", **arguments}
        error = refused(status, code, s3.put_object, **put)
        assert error.response["Error"].get("Condition") == condition, error.response
    error = refused(412, "PreconditionFailed", s3.get_object, Bucket="defaults", Key="a", IfMatch='"0"')
    assert error.response["Error"]["Condition"] == "If-Match"


def unfinished_uploads():
    for key in ("x/1", "x/2", "y", "x"):
        s3.create_multipart_upload(Bucket="defaults", Key=key)
    keys, groups, page = [], [], {}
    while True:
        page = s3.list_multipart_uploads(Bucket="defaults", Delimiter="/", MaxUploads=1, **page)
        keys += [upload["Key"] for upload in page.get("Uploads", [])]
        groups += [group["Prefix"] for group in page.get("CommonPrefixes", [])]
        if not page["IsTruncated"]:
            break
        page = {"KeyMarker": page["NextKeyMarker"], "UploadIdMarker": page.get("NextUploadIdMarker", "")}
    assert (keys, groups) == (["x", "y"], ["x/"]), (keys, groups)
    page = s3.list_multipart_uploads(Bucket="defaults", Delimiter="/", Prefix="x/", EncodingType="url")
    assert [upload["Key"] for upload in page["Uploads"]] == ["x/1", "x/2"]
    refused(409, "BucketNotEmpty", s3.delete_bucket, Bucket="defaults")
    assert len(s3.list_multipart_uploads(Bucket="defaults")["Uploads"]) == 4, "uploads remain while their bucket exists"
    for found in s3.list_objects_v2(Bucket="defaults")["Contents"]:
        s3.delete_object(Bucket="defaults", Key=found["Key"])
    s3.delete_bucket(Bucket="defaults")
    try:
        s3.head_bucket(Bucket="defaults")
    except ClientError as error:
        assert error.response["ResponseMetadata"]["HTTPStatusCode"] == 404
    else:
        raise AssertionError("the bucket is still there")


for step in (presigned_urls, object_store, unconfigured, conditions, unfinished_uploads):
    step()
