"""SSE-S3, SSE-KMS with the key `team`, SSE-C and bucket defaults. With `read`, checks the objects of an earlier run."""

import hashlib
import itertools
import socket
import sys
from urllib.parse import urlsplit

from common import client, refused, send, signed

s3 = client()
B = {"Bucket": "sse"}
CUSTOMER = {"SSECustomerAlgorithm": "AES256", "SSECustomerKey": "a key that only the customer has"}
WRONG = {**CUSTOMER, "SSECustomerKey": "x" * 32}
MODES = {
    "s3": {"ServerSideEncryption": "AES256"},
    "kms": {"ServerSideEncryption": "aws:kms", "SSEKMSKeyId": "team"},
    "customer": CUSTOMER,
}
SIZES = [0, 700, 70_000]


def text(size):
    return b"".join(b"personal data %d\n" % n for n in range(size // 16 + 1))[:size]


def keys(mode, prefix=""):
    return {prefix + name: value for name, value in CUSTOMER.items() if mode == "customer"}


def shows(reply, mode):
    for name in ["ServerSideEncryption", "SSEKMSKeyId", "SSECustomerAlgorithm"]:
        assert reply.get(name) == MODES.get(mode, {}).get(name), (mode, reply)
    return reply


def holds(key, mode, content, **more):
    assert shows(s3.get_object(**B, Key=key, **keys(mode), **more), mode)["Body"].read() == content, key


def objects():
    for mode, size in itertools.product(MODES, SIZES):
        put = shows(s3.put_object(**B, Key=f"{mode}-{size}", Body=text(size), **MODES[mode]), mode)
        assert (hashlib.md5(text(size)).hexdigest() in put["ETag"]) == (mode == "s3")
        for target in MODES:
            source = {"CopySource": f"sse/{mode}-{size}", **keys(mode, "CopySource")}
            shows(s3.copy_object(**B, Key=f"{mode}-{size}-{target}", **source, **MODES[target]), target)


def uploads():
    for mode, is_copy in itertools.product(MODES, [False, True]):
        upload = {**B, "Key": f"{mode}-parts"}
        upload["UploadId"] = shows(s3.create_multipart_upload(**upload, **MODES[mode]), mode)["UploadId"]
        refused(400, "InvalidRequest", s3.upload_part, **upload, PartNumber=1, **WRONG)
        if is_copy:
            source = {"CopySource": "sse/kms-70000", "CopySourceRange": "bytes=7-69999"}
            part = shows(s3.upload_part_copy(**upload, PartNumber=1, **source, **keys(mode)), mode)["CopyPartResult"]
        else:
            part = shows(s3.upload_part(**upload, PartNumber=1, Body=text(70_000), **keys(mode)), mode)
        parts = [{"PartNumber": 1, "ETag": part["ETag"]}]
        done = s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": parts})
        shows(done, "none" if mode == "customer" else mode)
        holds(upload["Key"], mode, text(70_000)[-100:], Range="bytes=-100")


def late_part():
    """The caller searches the OM's log for this text."""
    upload = {**B, "Key": "aborted"}
    upload["UploadId"] = s3.create_multipart_upload(**upload, **MODES["s3"])["UploadId"]
    url = urlsplit(s3.generate_presigned_url("upload_part", {**upload, "PartNumber": 1}))
    head = f"PUT {url.path}?{url.query} HTTP/1.1\r\nHost: {url.netloc}\r\n"
    with socket.create_connection((url.hostname, url.port)) as peer, peer.makefile("rb") as reply:
        peer.sendall(f"{head}Content-Length: 700\r\nExpect: 100-continue\r\n\r\n".encode())
        assert b" 100 " in reply.readline() + reply.readline()
        s3.abort_multipart_upload(**upload)
        peer.sendall(text(700))
        assert b" 404 " in reply.readline()


def refusals():
    for key, sent in [("customer-700", {}), ("customer-70000", WRONG), ("customer-0", {}), ("s3-700", CUSTOMER)]:
        refused(400, "InvalidRequest", s3.get_object, **B, Key=key, **sent)
        refused(400, "400", s3.head_object, **B, Key=key, **sent)
    refused(400, "InvalidRequest", s3.copy_object, **B, Key="no", CopySource="sse/customer-700", **CUSTOMER)
    refused(400, "KMS.NotFoundException", s3.put_object, **B, Key="no", ServerSideEncryption="aws:kms", SSEKMSKeyId="typo")
    for sent in [{**CUSTOMER, **MODES["s3"]}, {"SSEKMSKeyId": "team"}, {**CUSTOMER, "SSECustomerKey": "short"}]:
        refused(400, "InvalidArgument", s3.put_object, **B, Key="no", **sent)
    remote = {"x-forwarded-for": "192.0.2.1", "x-amz-server-side-encryption-customer-key": "a2V5"}
    assert "needs HTTPS" in send("PUT", "/sse/no", signed("PUT", "/sse/no", remote)).text
    refused(404, "NoSuchKey", s3.get_object, **B, Key="no")


def defaults():
    s3.put_object(**B, Key="public", Body=b"public")
    default = {"SSEAlgorithm": "aws:kms", "KMSMasterKeyID": "team"}
    rules = {"Rules": [{"ApplyServerSideEncryptionByDefault": default, "BucketKeyEnabled": True}]}
    s3.put_bucket_encryption(**B, ServerSideEncryptionConfiguration=rules)
    assert s3.get_bucket_encryption(**B)["ServerSideEncryptionConfiguration"] == rules
    holds("public", "none", b"public")
    s3.copy_object(**B, Key="public", CopySource="sse/public", **MODES["s3"])
    holds("public", "s3", b"public")
    s3.put_bucket_versioning(**B, VersioningConfiguration={"Status": "Enabled"})
    versions = [shows(s3.put_object(**B, Key="default", Body=text(size)), "kms")["VersionId"] for size in SIZES]
    s3.delete_bucket_encryption(**B)
    refused(404, "ServerSideEncryptionConfigurationNotFoundError", s3.get_bucket_encryption, **B)
    s3.copy_object(**B, Key="default", CopySource="sse/public")
    holds("default", "none", b"public")
    for size, version in zip(SIZES, versions):
        holds("default", "kms", text(size), VersionId=version)


if sys.argv[1] == "write":
    s3.create_bucket(**B)
    objects()
    uploads()
    late_part()
    refusals()
    defaults()
for mode in MODES:
    for source, size in itertools.product(MODES, SIZES):
        holds(f"{source}-{size}-{mode}", mode, text(size))
