"""Lifecycle rules, on five datanodes and with very short days."""

import time
from datetime import datetime, timedelta, timezone

from common import client, refused

s3 = client()
bucket = {"Bucket": "ageing"}
LARGE = bytes(range(256)) * 600
TAG = {"Key": "kind", "Value": "scratch"}


def rule(name, **parts):
    return {"ID": name, "Status": "Enabled", "Filter": {"Prefix": name}, **parts}


def configure(rules):
    s3.put_bucket_lifecycle_configuration(**bucket, LifecycleConfiguration={"Rules": rules})


def state():
    listing = s3.list_object_versions(**bucket)
    entries = [f"{it['Key']} {it['Size']} {it['StorageClass']}" for it in listing["Versions"]]
    entries += [f"{it['Key']} marker" for it in listing.get("DeleteMarkers", [])]
    return sorted(entries + [f"{it['Key']} upload" for it in s3.list_multipart_uploads(**bucket)["Uploads"]])


def wait_for(expected):
    deadline = time.monotonic() + 120
    while (found := state()) != sorted(expected):
        assert time.monotonic() < deadline, found
        time.sleep(0.2)


s3.create_bucket(**bucket, ObjectLockEnabledForBucket=True)
refused(400, "InvalidArgument", configure, rules=[rule("idle")])
refused(400, "InvalidArgument", configure, rules=[rule("now", Expiration={"Days": 0})])
refused(400, "InvalidStorageClass", configure, rules=[rule("tape", Transitions=[{"Days": 1, "StorageClass": "GLACIER"}])])

# More versions than one page of the scan has.
for size in range(135):
    s3.put_object(**bucket, Key="many", Body=b"x" * size)
for key in ["gone", "off", "tag-none", "cold-small"]:
    s3.put_object(**bucket, Key=key, Body=b"x")
s3.put_object(**bucket, Key="tag-set", Body=b"x", Tagging="kind=scratch")
held = s3.put_object(**bucket, Key="gone-held", Body=b"x", ObjectLockLegalHoldStatus="ON")["VersionId"]
cold = [s3.put_object(**bucket, Key="cold", Body=LARGE, ObjectLockLegalHoldStatus="ON")["VersionId"] for _ in range(2)]
for key in ["gone", "off"]:
    s3.create_multipart_upload(**bucket, Key=key)

striped = {"StorageClass": "STANDARD_IA"}
rules = [
    rule("many", NoncurrentVersionExpiration={"NoncurrentDays": 1, "NewerNoncurrentVersions": 2}),
    rule("gone", Expiration={"Days": 1}, NoncurrentVersionExpiration={"NoncurrentDays": 1}, AbortIncompleteMultipartUpload={"DaysAfterInitiation": 1}),
    rule("off", Expiration={"Days": 1}, Status="Disabled"),
    rule("tag", Expiration={"Days": 1}, Filter={"And": {"Prefix": "tag", "Tags": [TAG], "ObjectSizeLessThan": 2}}),
    rule("cold", Transitions=[{"Days": 0, **striped}], NoncurrentVersionTransitions=[{"NoncurrentDays": 1, **striped}]),
    rule("later", Expiration={"Date": datetime(2100, 1, 1, tzinfo=timezone.utc)}),
    rule("slow", AbortIncompleteMultipartUpload={"DaysAfterInitiation": 50_000}),
]
configure(rules)
assert s3.get_bucket_lifecycle_configuration(**bucket)["Rules"] == rules
for reply in [
    s3.put_object(**bucket, Key="later", Body=b"x"),
    s3.copy_object(**bucket, Key="later", CopySource="ageing/off"),
    s3.head_object(**bucket, Key="later"),
]:
    assert reply["Expiration"] == 'expiry-date="Fri, 01 Jan 2100 00:00:00 GMT", rule-id="later"', reply

begun = s3.create_multipart_upload(**bucket, Key="slow")
due = s3.list_multipart_uploads(**bucket, Prefix="slow")["Uploads"][0]["Initiated"] + timedelta(days=50_000)
for reply in [begun, s3.list_parts(**bucket, Key="slow", UploadId=begun["UploadId"])]:
    assert reply["AbortRuleId"] == "slow" and due <= reply["AbortDate"] <= due + timedelta(days=1), reply
    assert reply["AbortDate"].timestamp() % 86_400 == 0, reply
assert "AbortDate" not in s3.create_multipart_upload(**bucket, Key="later")

kept = [f"many {size} STANDARD" for size in (132, 133, 134)] + [f"cold {len(LARGE)} STANDARD_IA"] * 2 + ["tag-set marker", "off upload"]
kept += ["slow upload", "later upload"]
kept += [f"{key} 1 STANDARD" for key in ("off", "tag-none", "tag-set", "cold-small", "later", "later")]
wait_for(kept + ["gone-held 1 STANDARD", "gone-held marker"])
s3.put_object_legal_hold(**bucket, Key="gone-held", VersionId=held, LegalHold={"Status": "OFF"})
wait_for(kept)
assert all(s3.get_object(**bucket, Key="cold", VersionId=it)["Body"].read() == LARGE for it in cold)
