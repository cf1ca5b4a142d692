"""An S3 client that keeps its connection, and signs with Signature Version 4, which every peer accepts."""

import hashlib
import hmac
import http.client
import time
from dataclasses import dataclass
from urllib.parse import quote

from ..client import Failure

REGION = "us-east-1"
UNSIGNED = "UNSIGNED-PAYLOAD"
TIMEOUT = 300


@dataclass(frozen=True)
class Endpoint:
    address: str
    access_key: str
    secret_key: str


class S3Connection:
    def __init__(self, endpoint: Endpoint) -> None:
        self._endpoint = endpoint
        self._connection = http.client.HTTPConnection(endpoint.address, timeout=TIMEOUT)
        self.etag = ""

    def _sign(self, method: str, path: str, query: str, headers: dict[str, str]) -> str:
        names = sorted(headers)
        listed = "".join(f"{name}:{headers[name]}\n" for name in names)
        canonical = "\n".join([method, path, query, listed, ";".join(names), UNSIGNED])
        scope = [headers["x-amz-date"][:8], REGION, "s3", "aws4_request"]
        key = b"AWS4" + self._endpoint.secret_key.encode()
        for part in scope:
            key = hmac.digest(key, part.encode(), "sha256")
        digest = hashlib.sha256(canonical.encode()).hexdigest()
        text = "\n".join(["AWS4-HMAC-SHA256", headers["x-amz-date"], "/".join(scope), digest])
        signature = hmac.new(key, text.encode(), "sha256").hexdigest()
        credential = "/".join([self._endpoint.access_key, *scope])
        return f"AWS4-HMAC-SHA256 Credential={credential}, SignedHeaders={';'.join(names)}, Signature={signature}"

    def request(self, method: str, path: str, body: bytes = b"", copy_of: str = "", **parameters: str) -> bytes:
        query = "&".join(f"{name}={quote(value, safe='')}" for name, value in sorted(parameters.items()))
        date = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
        headers = {"host": self._endpoint.address, "x-amz-content-sha256": UNSIGNED, "x-amz-date": date}
        if copy_of:
            headers["x-amz-copy-source"] = copy_of
        headers["authorization"] = self._sign(method, path, query, headers)
        try:
            self._connection.request(method, f"{path}?{query}".removesuffix("?"), body, headers)
            reply = self._connection.getresponse()
            content = reply.read()
        except (OSError, http.client.HTTPException) as error:
            self._connection.close()
            raise Failure(f"{method} {path}: {error!r}") from None
        if reply.status >= 300 or method != "GET" and b"<Error>" in content:
            raise Failure(f"{method} {path}: {reply.status} {content[:300]!r}")
        self.etag = reply.getheader("ETag", "")
        return content
