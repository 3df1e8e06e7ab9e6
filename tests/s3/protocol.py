"""Details of requests and responses on which single clients depend."""

import hashlib
import os
import socket

import boto3
from common import client, refused, send, signed

s3 = client()
BUCKET = {"Bucket": "details"}
NAMED = 'attachment; filename="grün"'
PORT = int(os.environ["S3_ENDPOINT"].rpartition(":")[2])


def call(method, target, headers=None, body=b""):
    return send(method, target, signed(method, target, headers, body), body)


def listings_ignore_vendor_options_and_escape_keys():
    s3.put_object(Key="a b\r\x08", **BUCKET)
    listed = call("GET", "/details?delimiter=&list-type=2&metadata=true").text
    assert "<Key>a b&#xd;&#x8;</Key>" in listed.replace("&#13;", "&#xd;") and "Delimiter" not in listed, listed
    assert "<Key>a%20b%0D%08</Key>" in call("GET", "/details?encoding-type=url").text
    assert call("GET", "/details?lifecycle=&withUpdatedAt=true").outcome == (404, "NoSuchLifecycleConfiguration")
    s3.put_object(Key="xml", Body=b"<a>\r\n</a>", ContentType="application/xml", **BUCKET)
    assert call("GET", "/details/xml").text == "<a>\r\n</a>"


def errors_have_their_details():
    s3.put_object(Key="empty", ACL="public-read", **BUCKET)
    error = call("GET", "/details/empty", {"Range": "bytes=0-9"})
    assert error.status == 416 and "<ActualObjectSize>0<" in error.text, error.text
    assert f"<RequestId>{error.headers['x-amz-request-id']}<" in error.text
    assert call("PUT", "/details/empty", {"Content-MD5": ""}).outcome == (400, "InvalidDigest")
    keys = b"<Delete><Object><Key>empty</Key></Object></Delete>"
    assert call("POST", "/details?delete", body=keys).outcome == (400, "InvalidRequest")
    assert send("GET", "/no-such-bucket/key").outcome == (404, "NoSuchBucket")
    assert send("GET", "/details/empty?response-content-type=text/html").outcome == (400, "InvalidRequest")
    with socket.create_connection(("127.0.0.1", PORT)) as stream:
        stream.sendall(b"PUT /details/k HTTP/1.1\r\nHost: h\r\nContent-Length: 1\r\nExpect: 100-continue\r\n\r\n")
        assert stream.makefile().readline().split()[1] == "403"


def a_request_needs_neither_a_length_nor_amazons_date():
    headers = signed("PUT", "/details/chunks", {"Date": "now"}, b"onetwo")
    assert "X-Amz-Date" not in headers
    assert send("PUT", "/details/chunks", headers, [b"one", b"two"]).outcome == (200, "")
    assert send("PUT", "/details/chunks", headers, [b"one"]).outcome == (400, "XAmzContentSHA256Mismatch")
    assert call("GET", "/details/chunks").text == "onetwo"


def tags_are_sorted_and_encodings_kept():
    tags = [{"Key": f"{n:02}", "Value": "v"} for n in range(51)]
    refused(400, "InvalidTag", s3.put_bucket_tagging, Tagging={"TagSet": tags}, **BUCKET)
    s3.put_bucket_tagging(Tagging={"TagSet": tags[:50]}, **BUCKET)
    assert s3.get_bucket_tagging(**BUCKET)["TagSet"] == tags[:50]
    s3.delete_bucket_tagging(**BUCKET)
    refused(404, "NoSuchTagSet", s3.get_bucket_tagging, **BUCKET)
    s3.put_object(Key="k", Tagging="01=v&00=v", ContentEncoding="deflate, gzip", **BUCKET)
    assert s3.get_object_tagging(Key="k", **BUCKET)["TagSet"] == tags[:2]
    assert s3.head_object(Key="k", **BUCKET)["ContentEncoding"] == "deflate, gzip"


def newer_elements_of_documents_are_not_skipped():
    tags = "<Tags><Tag><Key>a</Key><Value>b</Value></Tag></Tags>"
    document = f"<CreateBucketConfiguration><LocationConstraint/>{tags}</CreateBucketConfiguration>"
    assert call("PUT", "/tagged", body=document.replace(">a<", ">aws:a<").encode()).outcome == (400, "InvalidTag")
    assert call("PUT", "/tagged", body=document.encode()).outcome == (200, "")
    assert s3.get_bucket_tagging(Bucket="tagged")["TagSet"] == [{"Key": "a", "Value": "b"}]
    hold = b"<Retention><EventHold>ON</EventHold></Retention>"
    assert call("PUT", "/details/k?retention", body=hold).outcome == (501, "NotImplemented")


def stored_headers_are_kept_as_sent():
    def stored(key, name):
        return call("HEAD", f"/details/{key}").headers[name].encode("latin-1").decode()

    expired = {"Expires": "0"}
    headers = signed("PUT", "/details/raw", expired, b"data")
    assert send("PUT", "/details/raw", {**headers, "Expires": "1"}, b"data").outcome == (403, "SignatureDoesNotMatch")
    assert send("PUT", "/details/raw", headers, b"else").outcome == (400, "XAmzContentSHA256Mismatch")
    assert send("PUT", "/details/raw", expired).outcome == (403, "AccessDenied")
    assert call("PUT", "/details/raw?append", expired).outcome == (501, "NotImplemented")
    assert send("PUT", "/details/raw", headers, b"data").outcome == (200, "")
    assert (call("GET", "/details/raw").text, stored("raw", "Expires")) == ("data", "0")
    assert call("POST", "/details/raw?uploads", {"Content-Type": "multipart/related", **expired}).outcome == (200, "")
    s3.copy_object(Key="named", CopySource="details/raw", MetadataDirective="REPLACE", ContentDisposition=NAMED, **BUCKET)
    assert stored("named", "Content-Disposition") == NAMED
    trailer = {"x-amz-trailer": "x-amz-checksum-crc32", "x-amz-decoded-content-length": "5", **expired}
    headers = signed("PUT", "/details/raw", trailer, checksum={"request_algorithm": {"in": "trailer"}})
    for crc, outcome in (b"AAAAAA==", (400, "BadDigest")), (b"NhCmhg==", (200, "")):
        body = b"5\r\nhello\r\n0\r\nx-amz-checksum-crc32:%s\r\n\r\n" % crc
        assert send("PUT", "/details/raw", headers, body).outcome == outcome
    for version in "s3", "s3v4":
        url = client(signature_version=version).generate_presigned_url("put_object", {"Key": version, **BUCKET})
        two_lines = {"Content-Encoding": "deflate", "content-encoding": "gzip"}
        assert send("PUT", url.removeprefix(os.environ["S3_ENDPOINT"]), two_lines).outcome == (200, "")
        assert stored(version, "Content-Encoding") == "deflate, gzip"


def both_signatures_work_with_both_addresses():
    resolve = socket.getaddrinfo
    socket.getaddrinfo = lambda _, *rest: resolve("127.0.0.1", *rest)
    for version, style in ("s3v4", "virtual"), ("s3", "virtual"), ("s3", "path"):
        other = client(f"http://localhost:{PORT}", signature_version=version, s3={"addressing_style": style})
        bucket = {"Bucket": f"{version}-{style}"}
        other.create_bucket(**bucket)
        for key in "details/k", "k":
            other.put_object(Key=key, Body=b"here", ContentDisposition=NAMED if key == "k" else "inline", **bucket)
            assert other.get_object(Key=key, **bucket)["Body"].read() == b"here"
        assert [it["Key"] for it in other.list_objects(**bucket)["Contents"]] == ["details/k", "k"]
        deleted = other.delete_objects(Delete={"Objects": [{"Key": "k"}]}, **bucket)
        assert deleted["Deleted"] == [{"Key": "k"}]


def version_2_allows_no_unsigned_subresource():
    url = client(signature_version="s3").generate_presigned_url("put_object", {"Key": "k", **BUCKET})
    target = url.removeprefix(os.environ["S3_ENDPOINT"])
    assert send("PUT", target).status == 200
    assert send("PUT", target + "&legal-hold").outcome == (403, "AccessDenied")


def a_signature_may_name_no_region():
    assert send("PUT", "/details/k", signed("PUT", "/details/k", region="")).status == 200


def a_session_may_have_tags():
    sts = boto3.client("sts", endpoint_url=os.environ["S3_ENDPOINT"], region_name="us-east-1")
    role = {"RoleArn": "arn:aws:iam::1:role/" + os.environ["AWS_ACCESS_KEY_ID"], "RoleSessionName": "catalog"}
    assert sts.assume_role(Tags=[{"Key": "table", "Value": "t"}], TransitiveTagKeys=["table"], **role)["Credentials"]


def an_object_lists_no_annotations():
    assert "<AnnotationCount>0<" in call("GET", "/details/k?annotation").text
    assert call("GET", "/details/missing?annotation").outcome == (404, "NoSuchKey")


def repeated_metadata_is_joined():
    headers = signed("PUT", "/details/k", {"x-amz-meta-a": "1,2"}) | {"x-amz-meta-a": "1", "X-Amz-Meta-A": "2"}
    assert send("PUT", "/details/k", headers).status == 200
    assert s3.head_object(Key="k", **BUCKET)["Metadata"] == {"a": "1,2"}
    assert send("PUT", "/details/k", headers | {"X-AMZ-META-A": "3"}).outcome == (403, "SignatureDoesNotMatch")


def a_wrong_payload_hash_is_the_clients_error():
    mismatch = (400, "XAmzContentSHA256Mismatch")
    for target in ["/details/k", "/details/k?tagging", "/details?encryption", "/another"]:
        for body in [b"", b"sent"]:
            outcome = send("PUT", target, signed("PUT", target, body=b"signed"), body).outcome
            assert outcome == mismatch, (target, body, outcome)
    public = '{"Statement":{"Effect":"Allow","Principal":"*","Action":"s3:PutObject","Resource":"arn:aws:s3:::details/*"}}'
    s3.put_bucket_policy(Policy=public, **BUCKET)
    declared = {"x-amz-content-sha256": hashlib.sha256(b"right").hexdigest()}
    assert send("PUT", "/details/k", declared, b"right").status == 200
    assert send("PUT", "/details/k", declared, b"wrong").outcome == mismatch
    assert s3.get_object(Key="k", **BUCKET)["Body"].read() == b"right"


s3.create_bucket(**BUCKET)
listings_ignore_vendor_options_and_escape_keys()
errors_have_their_details()
a_request_needs_neither_a_length_nor_amazons_date()
tags_are_sorted_and_encodings_kept()
newer_elements_of_documents_are_not_skipped()
stored_headers_are_kept_as_sent()
both_signatures_work_with_both_addresses()
version_2_allows_no_unsigned_subresource()
a_signature_may_name_no_region()
a_session_may_have_tags()
an_object_lists_no_annotations()
repeated_metadata_is_joined()
a_wrong_payload_hash_is_the_clients_error()
