"""Stored checksums and GetObjectAttributes. The argument is the mount of the gateway's volume."""

import base64
import hashlib
import os
import sys
import zlib

from common import client, refused

s3 = client(request_checksum_calculation="when_required")
PARTS = [os.urandom(5 << 20), b"tail"]


def at(key):
    return {"Bucket": "sums", "Key": key}


def crc(data):
    return base64.b64encode(zlib.crc32(data).to_bytes(4, "big")).decode()


def sha(data):
    return base64.b64encode(hashlib.sha256(data).digest()).decode()


def stored(key, **arguments):
    head = s3.head_object(ChecksumMode="ENABLED", **at(key), **arguments)
    return head.get("ChecksumCRC32") or head.get("ChecksumSHA256")


def begin(key, **arguments):
    return {"UploadId": s3.create_multipart_upload(**at(key), **arguments)["UploadId"], **at(key)}


def a_checksum_follows_copies_and_ends_with_its_content():
    s3.put_object(Body=b"hello", ChecksumAlgorithm="CRC32", **at("one"))
    assert stored("one") == crc(b"hello")
    assert stored("one", Range="bytes=1-2") is None
    assert "ChecksumCRC32" not in s3.head_object(**at("one"))
    s3.copy_object(CopySource="sums/one", **at("copy"))
    assert stored("copy") == crc(b"hello")
    s3.copy_object(CopySource="sums/copy", ChecksumAlgorithm="SHA256", **at("copy"))
    assert stored("copy") == sha(b"hello")
    with open(f"{sys.argv[1]}/sums/one", "r+b") as file:
        file.write(b"j")
    assert stored("one") is None
    s3.copy_object(CopySource="sums/one", MetadataDirective="REPLACE", **at("one"))
    assert stored("one") is None


def an_upload_without_a_checksum_gets_a_crc64():
    def default(key):
        return s3.head_object(ChecksumMode="ENABLED", **at(key))["ChecksumCRC64NVME"]

    put = s3.put_object(Body=b"123456789", **at("plain"))
    assert base64.b64decode(default("plain")).hex() == "ae8b14860a799888" and put["ChecksumType"] == "FULL_OBJECT"
    upload, parts = begin("parts"), []
    for n, data in enumerate(PARTS, 1):
        part = s3.upload_part(PartNumber=n, Body=data, **upload)
        assert "ChecksumCRC64NVME" not in part
        parts.append({"PartNumber": n, "ETag": part["ETag"]})
    s3.complete_multipart_upload(MultipartUpload={"Parts": parts}, **upload)
    assert default("parts") == s3.put_object(Body=b"".join(PARTS), **at("plain"))["ChecksumCRC64NVME"]


def completion_verifies_the_crc_of_the_content():
    upload = begin("full", ChecksumAlgorithm="CRC32", ChecksumType="FULL_OBJECT")
    parts = [
        {"PartNumber": n, "ETag": s3.upload_part(PartNumber=n, Body=part, **upload)["ETag"]}
        for n, part in enumerate(PARTS, 1)
    ]
    assert [part["ChecksumCRC32"] for part in s3.list_parts(**upload)["Parts"]] == list(map(crc, PARTS))
    complete, whole = s3.complete_multipart_upload, crc(b"".join(PARTS))
    refused(400, "InvalidPart", complete, MultipartUpload={"Parts": [{**parts[0], "ChecksumCRC32": whole}]}, **upload)
    upload["MultipartUpload"] = {"Parts": parts}
    refused(400, "BadDigest", complete, ChecksumCRC32=crc(b"other"), **upload)
    for _ in range(2):
        done = complete(ChecksumCRC32=whole, **upload)
        assert (done["ChecksumCRC32"], done["Location"]) == (whole, os.environ["S3_ENDPOINT"] + "/sums/full"), done
    assert (stored("full"), stored("full", PartNumber=2)) == (whole, crc(b"tail"))
    impossible = {"ChecksumAlgorithm": "SHA256", "ChecksumType": "FULL_OBJECT"}
    refused(400, "InvalidRequest", s3.create_multipart_upload, **at("none"), **impossible)


def a_copied_part_counts_in_a_composite_checksum():
    upload = begin("composite", ChecksumAlgorithm="SHA256")
    part = s3.upload_part_copy(PartNumber=1, CopySource="sums/copy", CopySourceRange="bytes=1-3", **upload)
    parts = [{"PartNumber": 1, "ETag": part["CopyPartResult"]["ETag"], "ChecksumSHA256": sha(b"ell")}]
    composite = sha(hashlib.sha256(b"ell").digest())
    # mc omits the number of parts.
    s3.complete_multipart_upload(MultipartUpload={"Parts": parts}, ChecksumSHA256=composite, **upload)
    assert stored("composite") == composite + "-1"


def a_part_that_copies_a_whole_object_has_its_md5():
    upload, digest = begin("joined"), hashlib.md5(b"hello")
    etag = s3.upload_part_copy(PartNumber=1, CopySource="sums/copy", **upload)["CopyPartResult"]["ETag"]
    done = s3.complete_multipart_upload(MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": etag}]}, **upload)
    assert done["ETag"] == f'"{hashlib.md5(digest.digest()).hexdigest()}-1"'


def a_part_has_one_valid_checksum_of_its_uploads_algorithm():
    upload = begin("strict", ChecksumAlgorithm="CRC32")
    part, right, other = {"PartNumber": 1, "Body": b"a", **upload}, {"ChecksumCRC32": crc(b"a")}, {"ChecksumSHA256": sha(b"a")}
    for sums in [other, right | other, right | {"ChecksumSHA1": ""}, {"ChecksumCRC32": ""}, {"ChecksumCRC32": sha(b"a")}]:
        refused(400, "InvalidRequest", s3.upload_part, **part, **sums)
    listed = {"PartNumber": 1, "ETag": s3.upload_part(**part, **right)["ETag"]}
    refused(400, "InvalidPart", s3.complete_multipart_upload, MultipartUpload={"Parts": [listed | other]}, **upload)


def listings_name_the_kind_of_each_checksum():
    for entries in [s3.list_object_versions(Bucket="sums")["Versions"], s3.list_objects_v2(Bucket="sums")["Contents"]]:
        kinds = {it["Key"]: (it.get("ChecksumAlgorithm"), it.get("ChecksumType")) for it in entries}
        assert (kinds["full"], kinds["composite"]) == ((["CRC32"], "FULL_OBJECT"), (["SHA256"], "COMPOSITE")), kinds
        assert kinds["one"] == (None, None)


def attributes_list_the_parts_in_pages():
    found = s3.get_object_attributes(ObjectAttributes=["ETag", "ObjectParts"], MaxParts=1, **at("full"))
    assert found["ETag"] == s3.head_object(**at("full"))["ETag"].strip('"') and "ObjectSize" not in found
    assert found["ObjectParts"]["IsTruncated"] and found["ObjectParts"]["TotalPartsCount"] == 2
    found = s3.get_object_attributes(ObjectAttributes=["ObjectParts"], PartNumberMarker=1, **at("full"))
    assert found["ObjectParts"]["Parts"] == [{"PartNumber": 2, "Size": 4, "ChecksumCRC32": crc(b"tail")}]


def encrypting_an_object_keeps_its_parts():
    names = ["ETag", "Checksum", "ObjectParts"]
    before = s3.get_object_attributes(ObjectAttributes=names, **at("composite"))
    s3.copy_object(CopySource="sums/composite", ServerSideEncryption="AES256", **at("composite"))
    after = s3.get_object_attributes(ObjectAttributes=names, **at("composite"))
    assert all(after.get(name) == before[name] for name in names), after


s3.create_bucket(Bucket="sums")
a_checksum_follows_copies_and_ends_with_its_content()
an_upload_without_a_checksum_gets_a_crc64()
completion_verifies_the_crc_of_the_content()
a_copied_part_counts_in_a_composite_checksum()
a_part_that_copies_a_whole_object_has_its_md5()
a_part_has_one_valid_checksum_of_its_uploads_algorithm()
listings_name_the_kind_of_each_checksum()
attributes_list_the_parts_in_pages()
encrypting_an_object_keeps_its_parts()
