"""Clients for the gateway tests. Requests are signed by botocore and go to AWS_ENDPOINT_URL only."""

import contextlib
import http.client
import os
import sys
import traceback
import urllib.parse
from concurrent.futures import ThreadPoolExecutor

os.environ["AWS_EC2_METADATA_DISABLED"] = "true"

import boto3
from botocore.auth import S3SigV4Auth, S3SigV4QueryAuth
from botocore.awsrequest import AWSRequest
from botocore.config import Config
from botocore.credentials import Credentials
from botocore.exceptions import ClientError

MIB = 1 << 20
TIMEOUT = 120
ENDPOINT = os.environ["AWS_ENDPOINT_URL"]
ADDRESS = urllib.parse.urlsplit(ENDPOINT)
CREDENTIALS = Credentials(os.environ["AWS_ACCESS_KEY_ID"], os.environ["AWS_SECRET_ACCESS_KEY"])


def client(region="us-east-1", verify=None, **config):
    config = Config(s3={"addressing_style": "path"}, retries={"total_max_attempts": 1}, read_timeout=TIMEOUT,
                    proxies={}, **config)
    return boto3.client("s3", endpoint_url=ENDPOINT, region_name=region, verify=verify, config=config)


s3 = client()


def refused(code, call, **arguments):
    try:
        call(**arguments)
    except ClientError as error:
        assert error.response["Error"]["Code"] == code, f"{error} instead of {code}"
        return
    raise AssertionError(f"{arguments} was not refused with {code}")


def read(bucket, key):
    return s3.get_object(Bucket=bucket, Key=key)["Body"].read()


def connect():
    return http.client.HTTPConnection(ADDRESS.hostname, ADDRESS.port, timeout=TIMEOUT)


class Reply:
    def __init__(self, response):
        self.status, self.headers, self.body = response.status, response.headers, response.read()
        self.code = self.body.partition(b"<Code>")[2].partition(b"</Code>")[0].decode()

    def expect(self, status, code=""):
        assert (self.status, self.code) == (status, code), f"{self.status} {self.body[:400]} instead of {status} {code}"
        return self


def send(method, target, headers=None, body=None, encoding="utf-8"):
    """Sends a request exactly as given, on a connection of its own."""
    headers = {name: value.encode(encoding) for name, value in (headers or {}).items()}
    with contextlib.closing(connect()) as connection:
        connection.request(method, target.removeprefix(ENDPOINT), body, headers)
        return Reply(connection.getresponse())


def sign(method, target, headers=None, region="us-east-1"):
    """The headers of a request with an unsigned payload."""
    request = AWSRequest(method, ENDPOINT + target, headers or {})
    signer = S3SigV4Auth(CREDENTIALS, "s3", region)
    signer.payload = lambda _: "UNSIGNED-PAYLOAD"
    signer.add_auth(request)
    return dict(request.headers)


def signed(method, target, headers=None, body=None):
    return send(method, target, sign(method, target, headers), body)


def presign(method, target, seconds=3600):
    request = AWSRequest(method, ENDPOINT + target)
    S3SigV4QueryAuth(CREDENTIALS, "s3", "us-east-1", seconds).add_auth(request)
    return request.url.removeprefix(ENDPOINT)


def main(namespace, at_once=1):
    """Runs the `check_` functions that the arguments name, or all. Each gets a bucket named after it."""
    names = sys.argv[1:] or [name.removeprefix("check_") for name in namespace if name.startswith("check_")]
    failed = []

    def run(name):
        try:
            namespace[f"check_{name}"](name.replace("_", "-"))
            print(f"ok {name}")
        except Exception:  # one failure must not hide the others
            failed.append(name)
            traceback.print_exc()

    with ThreadPoolExecutor(at_once) as pool:
        list((pool.map if at_once > 1 else map)(run, names))
    sys.exit(f"failed: {failed}" if failed else 0)
