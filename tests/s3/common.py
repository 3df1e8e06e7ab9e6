"""Shared helpers: a client for the gateway under test, and an assertion for error codes."""

import http.client
import os

import boto3
from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.config import Config
from botocore.credentials import Credentials
from botocore.exceptions import ClientError


def client(endpoint=None, **options):
    """Returns a client that uses Signature Version 4 and retries at most once, unless `options` differ."""
    config = Config(
        signature_version="s3v4",
        s3={"addressing_style": "path"},
        retries={"max_attempts": 1},
        max_pool_connections=32,
    ).merge(Config(**options))
    endpoint = endpoint or os.environ["S3_ENDPOINT"]
    return boto3.client("s3", endpoint_url=endpoint, region_name="us-east-1", config=config)


def refused(status, code, call, **arguments):
    """Asserts that the call fails with `status` and `code`, and returns the error."""
    try:
        answer = call(**arguments)
    except ClientError as error:
        found = (error.response["ResponseMetadata"]["HTTPStatusCode"], error.response["Error"]["Code"])
        assert found == (status, code), (found, (status, code), error)
        return error
    raise AssertionError(f"not refused with {status} {code}: {answer}")


def signed(method, target, headers=None, body=b"", region="us-east-1", **context):
    """Returns `headers` with a signature of Version 4. `context` has options of the signer."""
    request = AWSRequest(method, os.environ["S3_ENDPOINT"] + target, headers, body)
    request.context.update(context)
    key = Credentials(os.environ["AWS_ACCESS_KEY_ID"], os.environ["AWS_SECRET_ACCESS_KEY"])
    S3SigV4Auth(key, "s3", region).add_auth(request)
    return dict(request.headers)


def send(method, target, headers=None, body=b"", source=""):
    """Sends a request as it is, and a list as chunks. The response also has `text`, and `outcome`: status and error code."""
    connection = http.client.HTTPConnection(os.environ["S3_ENDPOINT"].removeprefix("http://"), source_address=(source, 0))
    connection.request(method, target, body, headers or {})
    response = connection.getresponse()
    response.text = response.read().decode()
    response.outcome = (response.status, response.text.partition("<Code>")[2].partition("<")[0])
    connection.close()
    return response
