"""Bucket settings that Terraform writes and reads back. The argument names a new bucket."""

import sys

from common import client, refused, send, signed

s3 = client()
NAME = sys.argv[1]
BUCKET = {"Bucket": NAME}
KEY = {"Key": "k", "SSECustomerAlgorithm": "AES256", "SSECustomerKey": "k" * 32, **BUCKET}
TARGET = f"/{NAME}?encryption"


def block(kind):
    """Sends the document itself, because boto3 1.36 lacks the element."""
    element = f"<BlockedEncryptionTypes><EncryptionType>{kind}</EncryptionType></BlockedEncryptionTypes>"
    body = f"<ServerSideEncryptionConfiguration>\n<Rule>{element}</Rule>\n</ServerSideEncryptionConfiguration>".encode()
    assert send("PUT", TARGET, body=body).outcome == (403, "AccessDenied")
    status = send("PUT", TARGET, signed("PUT", TARGET, body=body), body).status
    assert (element in send("GET", TARGET, signed("GET", TARGET)).text) == (status == 200)
    return status


def blocked_customer_keys_only_read():
    assert block("NONE") == 200
    s3.put_object(Body=b"old", **KEY)
    upload = {"UploadId": s3.create_multipart_upload(**KEY)["UploadId"], **KEY}
    parts = [{"PartNumber": 1, "ETag": s3.upload_part(PartNumber=1, Body=b"new", **upload)["ETag"]}]
    assert (block("SSE-C"), block("SSE-S3")) == (200, 400)
    refused(403, "AccessDenied", s3.put_object, **KEY)
    refused(403, "AccessDenied", s3.create_multipart_upload, **KEY)
    refused(403, "AccessDenied", s3.complete_multipart_upload, MultipartUpload={"Parts": parts}, **upload)
    source = {"CopySource": f"{NAME}/k", "CopySourceSSECustomerAlgorithm": "AES256", "CopySourceSSECustomerKey": "k" * 32}
    for key in ["k", "copy"]:
        refused(403, "AccessDenied", s3.copy_object, MetadataDirective="REPLACE", **source, **KEY | {"Key": key})
    s3.copy_object(Key="copy", **source, **BUCKET)
    assert s3.get_object(**KEY)["Body"].read() == b"old"


def mfa_delete_reads_back_as_disabled():
    s3.put_bucket_versioning(VersioningConfiguration={"Status": "Enabled", "MFADelete": "Disabled"}, **BUCKET)
    assert s3.get_bucket_versioning(**BUCKET)["MFADelete"] == "Disabled"


s3.create_bucket(**BUCKET)
blocked_customer_keys_only_read()
mfa_delete_reads_back_as_disabled()
