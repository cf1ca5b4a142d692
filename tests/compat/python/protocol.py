"""Every request is implemented as S3 defines it or refused, and a signature permits only what it covers."""

import base64
import datetime
import email.utils
import hashlib
import hmac
import os
import time
import unittest.mock
import urllib.parse
import zlib

import harness
from harness import CREDENTIALS, MIB, client, presign, read, refused, s3, send, sign, signed

sigv4 = client(signature_version="s3v4")
plain = client(request_checksum_calculation="when_required")


def create(bucket, **objects):
    s3.create_bucket(Bucket=bucket)
    for key, data in objects.items():
        s3.put_object(Bucket=bucket, Key=key, Body=data)


def keys(bucket):
    return [item["Key"] for item in s3.list_objects_v2(Bucket=bucket).get("Contents", [])]


def crc32(data):
    return base64.b64encode(zlib.crc32(data).to_bytes(4, "big")).decode()


def signed_ago(seconds):
    """Makes botocore sign with an earlier time."""
    then = datetime.datetime.now(datetime.timezone.utc).replace(tzinfo=None) - datetime.timedelta(seconds=seconds)
    return unittest.mock.patch("botocore.auth.get_current_datetime", lambda: then)


def submit(form, data, filename="file.bin", query="", cut=0, **extra):
    parts = [f'name="{name}"\r\n\r\n{value}'.encode() for name, value in {**form["fields"], **extra}.items()]
    parts.append(f'name="file"; filename="{filename}"\r\n\r\n'.encode() + data)
    body = b"".join(b"--the-boundary\r\nContent-Disposition: form-data; " + part + b"\r\n" for part in parts)
    body += b"--the-boundary--\r\n"
    headers = {"Content-Type": "multipart/form-data; boundary=the-boundary"}
    return send("POST", form["url"] + query, headers, body[: len(body) - cut])


def check_presigned_urls(bucket):
    create(bucket, secret=b"secret")
    source = f"/{bucket}/secret"
    for signer, code in ((sigv4, "AccessDenied"), (s3, "SignatureDoesNotMatch")):
        url = signer.generate_presigned_url("put_object", {"Bucket": bucket, "Key": "guest"})
        send("PUT", url, {"x-amz-copy-source": source}, b"").expect(403, code)
        send("PUT", f"{url}&x-amz-copy-source={source}", body=b"").expect(403, "SignatureDoesNotMatch")
        url = signer.generate_presigned_url("get_object", {"Bucket": bucket, "Key": "secret"}, ExpiresIn=604_800)
        send("GET", url).expect(200)
        url = signer.generate_presigned_url("get_object", {"Bucket": bucket, "Key": "secret"}, ExpiresIn=10**8)
        assert send("GET", url).code in ("AuthorizationQueryParametersError", "AccessDenied")
    send("PUT", f"/{bucket}/guest", {**sign("PUT", f"/{bucket}/guest"), "x-amz-copy-source": source}).expect(403, "AccessDenied")
    assert keys(bucket) == ["secret"]
    query = "x-amz-meta-album=%C3%A9t%C3%A9&x-amz-storage-class=GLACIER&x-amz-checksum-crc32=AAAAAA%3D%3D&x-id=PutObject"
    send("PUT", presign("PUT", f"/{bucket}/v4?{query}"), body=b"data").expect(200)
    head = s3.head_object(Bucket=bucket, Key="v4")
    assert (head["Metadata"], head["StorageClass"]) == ({"album": "=?UTF-8?B?w6l0w6k=?="}, "GLACIER"), head
    url = s3.generate_presigned_url("put_object", {"Bucket": bucket, "Key": "v2", "Metadata": {"a": "b"}, "ContentType": "x/y"})
    send("PUT", url, {"Content-Type": "x/y"}, b"data").expect(200)
    assert s3.head_object(Bucket=bucket, Key="v2")["Metadata"] == {"a": "b"}
    assert len(client(signature_version="s3").list_objects(Bucket=bucket)["Contents"]) == 3


def check_replays(bucket):
    create(bucket, k=b"x")
    for age, status, code in ((0, 200, ""), (1800, 403, "RequestTimeTooSkewed")):
        date = email.utils.formatdate(time.time() - age, usegmt=True)
        digest = hmac.digest(CREDENTIALS.secret_key.encode(), f"GET\n\n\n{date}\n/{bucket}/k".encode(), "sha1")
        authorization = f"AWS {CREDENTIALS.access_key}:{base64.b64encode(digest).decode()}"
        send("GET", f"/{bucket}/k", {"Date": date, "Authorization": authorization}).expect(status, code)
        with signed_ago(age):
            signed("GET", f"/{bucket}/k").expect(status, code)


def check_nothing_is_ignored(bucket):
    create(bucket, k=b"kept")
    for method, query in (("DELETE", "acl"), ("DELETE", "retention"), ("PUT", "uploadId=1-1"), ("PUT", "renameObject")):
        signed(method, f"/{bucket}/k?{query}").expect(501, "NotImplemented")
    for method, name, value in (
        ("DELETE", "If-None-Match", "*"), ("PUT", "Content-Range", "bytes 0-0/9"),
        ("PUT", "x-amz-checksum-sha512", "AAAA"), ("DELETE", "x-amz-mfa", "serial 123456"),
    ):
        signed(method, f"/{bucket}/k", {name: value}).expect(501, "NotImplemented")
    for method, name in (("PUT", "aws-kms-key-id"), ("GET", "customer-algorithm")):
        signed(method, f"/{bucket}/k", {f"x-amz-server-side-encryption-{name}": "AES256"}).expect(400, "InvalidArgument")
    for condition in ({"If-Match": '""'}, {"x-amz-if-match-size": "1"}):
        signed("DELETE", f"/{bucket}/k", condition).expect(412, "PreconditionFailed")
    refused("AccessDenied", s3.delete_object, Bucket=bucket, Key="k", ExpectedBucketOwner="other")
    result = s3.delete_objects(Bucket=bucket, Delete={"Objects": [{"Key": "k", "Size": 1}]})
    assert result["Errors"][0]["Code"] == "PreconditionFailed", result
    document = b"<Delete><Object><Key>k</Key></Object></Delete>"
    for name, value in (("Content-MD5", "A" * 22 + "=="), ("x-amz-checksum-crc32", crc32(b"other"))):
        signed("POST", f"/{bucket}?delete", {name: value}, document).expect(400, "BadDigest")
    signed("POST", f"/{bucket}?delete", body=b" " * (8 * MIB + 1)).expect(400, "MaxMessageLengthExceeded")
    signed("PUT", f"/{bucket}/k", {"x-amz-trailer": "x-amz-checksum-crc32"}, b"x").expect(400, "InvalidRequest")
    assert read(bucket, "k") == b"kept"


def check_conditional_copies(bucket):
    create(bucket, new=b"new", old=b"old")
    etag = s3.head_object(Bucket=bucket, Key="old")["ETag"]
    for source in ("new", "old"):
        copy = {"x-amz-copy-source": f"/{bucket}/{source}", "x-amz-metadata-directive": "REPLACE"}
        for condition in ({"If-None-Match": "*"}, {"If-Match": '"0123"'}):
            signed("PUT", f"/{bucket}/old", {**copy, **condition}).expect(412, "PreconditionFailed")
    assert read(bucket, "old") == b"old"
    copy = {"x-amz-copy-source": f"/{bucket}/new"}
    signed("PUT", f"/{bucket}/old", {**copy, "If-Match": etag}).expect(200)
    signed("PUT", f"/{bucket}/third", {**copy, "If-None-Match": "*"}).expect(200)
    assert read(bucket, "old") == read(bucket, "third") == b"new"
    result = s3.copy_object(Bucket=bucket, Key="new", CopySource=f"{bucket}/new", ChecksumAlgorithm="SHA256")
    assert result["CopyObjectResult"]["ChecksumSHA256"] == base64.b64encode(hashlib.sha256(b"new").digest()).decode()


def check_host_names(bucket):
    create(bucket)
    signed("PUT", "/dir/key", {"Host": f"{bucket}.localhost:80"}, b"x").expect(200)
    assert b"<Key>dir/key</Key>" in signed("GET", "/?list-type=2", {"Host": f"{bucket}.localhost"}).expect(200).body
    unknown = {"Host": f"{bucket}.unknown.test"}
    assert b"--domain unknown.test" in signed("PUT", "/stray", unknown).expect(400, "InvalidRequest").body
    signed("GET", "/?list-type=2", unknown).expect(501, "NotImplemented")
    signed("GET", f"/{bucket}/dir/key", {"Host": "any-name.test"}).expect(200)
    proxied = {**sign("GET", f"/{bucket}", {"Host": "a.test"}), "Host": "b.test", "X-Forwarded-Host": "a.test"}
    send("GET", f"/{bucket}", proxied).expect(403, "SignatureDoesNotMatch")


def check_forms(bucket):
    create(bucket)
    for signer in (s3, sigv4):
        form = signer.generate_presigned_post(bucket, "in/${filename}", Conditions=[["content-length-range", 2, 4]])
        submit(form, b"abc", "C:\\files\\\u00fc.txt").expect(204)
        submit(form, b"a").expect(400, "EntityTooSmall")
        submit(form, b"abcde").expect(400, "EntityTooLarge")
        submit(form, b"abc", cut=8).expect(400, "MalformedPOSTRequest")
        submit(form, b"abc", key="elsewhere").expect(403, "AccessDenied")
        submit(form, b"abc", **{"x-amz-meta-a": "b"}).expect(403, "AccessDenied")
        submit(form, b"abc", query="?tagging").expect(400, "InvalidArgument")
        submit(form, b"abc", policy=base64.b64encode(b'{"expiration": "2999-01-01T00:00:00Z", "conditions": []}').decode()).expect(403, "SignatureDoesNotMatch")
        submit(signer.generate_presigned_post(bucket, "late", ExpiresIn=-5), b"abc").expect(403, "AccessDenied")
    assert keys(bucket) == ["in/\u00fc.txt"] and read(bucket, "in/\u00fc.txt") == b"abc"
    for age, status, code in ((3600, 204, ""), (8 * 86_400, 403, "AccessDenied")):
        with signed_ago(age):
            submit(sigv4.generate_presigned_post(bucket, "aged"), b"x").expect(status, code)
    fields = {"Content-Type": "a/b", "x-amz-meta-name": "${filename}", "success_action_status": "201",
              "tagging": "<Tagging><TagSet><Tag><Key>a</Key><Value>b</Value></Tag></TagSet></Tagging>"}
    form = sigv4.generate_presigned_post(bucket, "large", fields, [{name: value} for name, value in fields.items()])
    data = os.urandom(17 * MIB)
    assert b"<Key>large</Key>" in submit(form, data).expect(201).body
    found = s3.get_object(Bucket=bucket, Key="large")
    assert (found["ContentType"], found["Metadata"], found["TagCount"]) == ("a/b", {"name": "file.bin"}, 1)
    assert found["Body"].read() == data
    redirect = {"success_action_redirect": "https://app.test/done?a=1"}
    location = submit(sigv4.generate_presigned_post(bucket, "a b", redirect, [redirect]), b"").expect(303).headers["Location"]
    assert location.startswith(f"https://app.test/done?a=1&bucket={bucket}&key=a%20b&etag=%22d41d"), location


def check_ordinary_requests(bucket):
    create(bucket)
    s3.create_bucket(Bucket=bucket)
    send("GET", f"/{bucket}", sign("GET", f"/{bucket}", region="US")).expect(200)
    headers = {"Expires": "0", "Content-Disposition": 'attachment; filename="r\u00e9sum\u00e9.pdf"', "x-amz-meta-a": "\u00e9"}
    for encoding in ("utf-8", "latin-1"):
        send("PUT", f"/{bucket}/k", sign("PUT", f"/{bucket}/k", headers), b"x", encoding).expect(200)
        found = signed("HEAD", f"/{bucket}/k").expect(200).headers
        assert found["Expires"] == "0" and found["x-amz-meta-a"] == "=?UTF-8?B?w6k=?="
        assert found["Content-Disposition"].encode("latin-1").decode() == headers["Content-Disposition"]
    pieces = [os.urandom(size) for size in (5 * MIB, 1, 70_000)]
    signed("PUT", f"/{bucket}/chunked", body=iter(pieces)).expect(200)
    assert read(bucket, "chunked") == b"".join(pieces)
    signed("PUT", f"/{bucket}-missing/k", body=bytes(16 * MIB)).expect(404, "NoSuchBucket")
    send("PUT", f"/{bucket}/k", body=bytes(16 * MIB)).expect(403, "AccessDenied")
    assert signed("PUT", f"/{bucket}/empty", {"Expect": "100-continue"}, b"").expect(200).headers["Connection"] == "close"
    assert signed("PUT", f"/{bucket}/k", body=b"x").expect(200).headers["Connection"] is None
    assert send("GET", "/-/health").expect(200).body == b"ok\n"


def check_regions(bucket):
    make = lambda: s3.create_bucket(Bucket=bucket, CreateBucketConfiguration={"LocationConstraint": "eu-west-1"})
    make()
    refused("BucketAlreadyOwnedByYou", make)
    assert s3.get_bucket_location(Bucket=bucket)["LocationConstraint"] == "eu-west-1"
    assert [item["Name"] for item in s3.list_buckets(BucketRegion="eu-west-1")["Buckets"]] == [bucket]


def check_reply_headers(bucket):
    create(bucket)
    etag = s3.put_object(Bucket=bucket, Key="k", Body=b"0123", CacheControl="max-age=5", ContentType="a/b")["ETag"]
    target = f"/{bucket}/k"
    unchanged = signed("GET", target, {"If-None-Match": f'"other", {etag}'}).expect(304).headers
    assert (unchanged["ETag"], unchanged["Cache-Control"], unchanged["Content-Type"]) == (etag, "max-age=5", None)
    assert unchanged["Last-Modified"]
    assert signed("GET", target, {"Range": "bytes=9-"}).expect(416, "InvalidRange").headers["Content-Range"] == "bytes */4"
    assert signed("GET", target, {"Range": "bytes=2-", "If-Range": etag}).expect(206).body == b"23"
    assert signed("GET", target, {"Range": "bytes=2-", "If-Range": '"other"'}).expect(200).body == b"0123"
    for method in ("GET", "HEAD"):
        found = signed(method, f"{target}?response-content-type=c%2Fd&response-expires=0").expect(200).headers
        assert (found.get_all("Content-Type"), found["Expires"]) == (["c/d"], "0")
        enabled = {"x-amz-checksum-mode": "ENABLED"}
        assert signed(method, target, enabled).headers["x-amz-checksum-crc32"] == crc32(b"0123")
        assert signed(method, target, {**enabled, "Range": "bytes=1-"}).headers["x-amz-checksum-crc32"] is None
    replies = [signed("GET", f"/{bucket}/missing"), send("GET", target), signed("GET", f"/{bucket}?policy")]
    assert len({reply.headers["x-amz-request-id"] for reply in replies}) == 3
    for reply in replies:
        assert f"<RequestId>{reply.headers['x-amz-request-id']}</RequestId>".encode() in reply.body, reply.body


def check_listings(bucket):
    create(bucket, a=b"", c=b"")
    s3.put_object(Bucket=bucket, Key="b", Body=b"x", StorageClass="STANDARD_IA")
    for listed in (s3.list_objects(Bucket=bucket)["Contents"], s3.list_objects_v2(Bucket=bucket)["Contents"]):
        assert [item["StorageClass"] for item in listed] == ["STANDARD", "STANDARD_IA", "STANDARD"], listed
    assert "Delimiter" not in s3.list_objects(Bucket=bucket, Delimiter="")
    pages = s3.get_paginator("list_object_versions").paginate(Bucket=bucket, PaginationConfig={"PageSize": 2})
    versions = [(item["Key"], item["VersionId"], item["IsLatest"]) for page in pages for item in page["Versions"]]
    assert versions == [(key, "null", True) for key in "abc"], versions
    for key in ("dir/", "dir/a", "e"):
        s3.create_multipart_upload(Bucket=bucket, Key=key)
    after = lambda **more: [item["Key"] for item in s3.list_multipart_uploads(Bucket=bucket, KeyMarker="dir/", **more)["Uploads"]]
    assert (after(), after(Delimiter="/")) == (["dir/a", "e"], ["e"])


def check_tags(bucket):
    create(bucket, untagged=b"x")
    tags = lambda key: {tag["Key"]: tag["Value"] for tag in s3.get_object_tagging(Bucket=bucket, Key=key)["TagSet"]}
    assert tags("untagged") == {}
    refused("NoSuchKey", lambda: tags("missing"))
    s3.put_object(Bucket=bucket, Key="k", Body=b"data", Tagging=urllib.parse.urlencode({"a b": "\u00fc&"}), Metadata={"m": "1"})
    s3.copy_object(Bucket=bucket, Key="copy", CopySource=f"{bucket}/k", MetadataDirective="REPLACE")
    s3.copy_object(Bucket=bucket, Key="retagged", CopySource=f"{bucket}/k", TaggingDirective="REPLACE", Tagging="c=d")
    assert (tags("k"), tags("copy"), tags("retagged")) == ({"a b": "\u00fc&"}, {"a b": "\u00fc&"}, {"c": "d"})
    state = lambda: [s3.head_object(Bucket=bucket, Key="k")[name] for name in ("ETag", "LastModified", "Metadata")]
    before = state()
    many = lambda count: {"TagSet": [{"Key": str(number), "Value": ""} for number in range(count)]}
    s3.put_object_tagging(Bucket=bucket, Key="k", Tagging=many(10))
    refused("InvalidTag", s3.put_object_tagging, Bucket=bucket, Key="k", Tagging=many(11))
    assert len(tags("k")) == 10 and state() == before
    s3.delete_object_tagging(Bucket=bucket, Key="k")
    assert tags("k") == {} and read(bucket, "k") == b"data"


def check_parts(bucket):
    create(bucket)
    begun = s3.create_multipart_upload(Bucket=bucket, Key="k", ChecksumAlgorithm="CRC32", Tagging="a=b")
    upload = {"Bucket": bucket, "Key": "k", "UploadId": begun["UploadId"]}
    refused("InvalidRequest", s3.upload_part, **upload, PartNumber=1, Body=b"x", ChecksumAlgorithm="SHA1")
    data = [bytes(5 * MIB), b"end"]
    parts = [{"PartNumber": at + 1, "ETag": plain.upload_part(**upload, PartNumber=at + 1, Body=body)["ETag"]}
             for at, body in enumerate(data)]
    complete = lambda listed=parts, **more: s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": listed}, **more)
    refused("BadDigest", complete, ChecksumCRC32=crc32(b"other"))
    refused("InvalidRequest", complete, ChecksumSHA1="AAAA")
    refused("InvalidRequest", complete, ChecksumType="FULL_OBJECT")
    refused("PreconditionFailed", s3.abort_multipart_upload, **upload, IfMatchInitiatedTime=datetime.datetime(2000, 1, 1))
    composite = crc32(b"".join(base64.b64decode(crc32(body)) for body in data))
    etag = complete(ChecksumCRC32=composite)["ETag"]
    refused("NoSuchUpload", complete, listed=parts[:1])
    assert s3.get_object_tagging(Bucket=bucket, Key="k")["TagSet"] == [{"Key": "a", "Value": "b"}]
    names = ["ETag", "Checksum", "ObjectParts", "StorageClass", "ObjectSize"]
    found = s3.get_object_attributes(Bucket=bucket, Key="k", ObjectAttributes=names, PartNumberMarker=1)
    assert (found["ETag"], found["ObjectSize"], found["StorageClass"]) == (etag.strip('"'), 5 * MIB + 3, "STANDARD")
    assert found["Checksum"] == {"ChecksumCRC32": composite, "ChecksumType": "COMPOSITE"}, found
    assert found["ObjectParts"]["Parts"] == [{"PartNumber": 2, "Size": 3, "ChecksumCRC32": crc32(b"end")}], found
    assert (found["ObjectParts"]["TotalPartsCount"], found["ObjectParts"]["IsTruncated"]) == (2, False)
    for call in (s3.head_object, s3.get_object):
        part = call(Bucket=bucket, Key="k", PartNumber=2, ChecksumMode="ENABLED")
        assert (part["ChecksumCRC32"], part["ChecksumType"]) == (crc32(b"end"), "COMPOSITE"), part
    assert "ETag" not in s3.get_object_attributes(Bucket=bucket, Key="k", ObjectAttributes=["ObjectSize"])


def check_cors(bucket):
    create(bucket)
    origin = {"Origin": "https://app.test"}
    preflight = lambda method: send("OPTIONS", f"/{bucket}/k", {
        **origin, "Access-Control-Request-Method": method, "Access-Control-Request-Headers": "content-type"})
    refused("NoSuchCORSConfiguration", s3.get_bucket_cors, Bucket=bucket)
    preflight("PUT").expect(403, "AccessForbidden")
    rules = [{"AllowedOrigins": ["https://*.test"], "AllowedMethods": ["PUT", "POST"], "AllowedHeaders": ["*"],
              "ExposeHeaders": ["ETag"], "MaxAgeSeconds": 60}]
    s3.put_bucket_cors(Bucket=bucket, CORSConfiguration={"CORSRules": rules})
    refused("InvalidRequest", s3.put_bucket_cors, Bucket=bucket, CORSConfiguration={"CORSRules": [{**rules[0], "AllowedMethods": ["PATCH"]}]})
    assert s3.get_bucket_cors(Bucket=bucket)["CORSRules"] == rules and keys(bucket) == []
    assert preflight("PUT").expect(200).headers["Access-Control-Allow-Headers"] == "content-type"
    preflight("DELETE").expect(403, "AccessForbidden")
    send("OPTIONS", f"/{bucket}/k").expect(400, "BadRequest")
    for reply in (send("PUT", presign("PUT", f"/{bucket}/k"), origin).expect(200), send("PUT", f"/{bucket}/k", origin).expect(403, "AccessDenied")):
        assert (reply.headers["Access-Control-Allow-Origin"], reply.headers["Access-Control-Expose-Headers"]) == (origin["Origin"], "ETag")
    assert send("GET", presign("GET", f"/{bucket}/k"), origin).expect(200).headers["Access-Control-Allow-Origin"] is None
    named = send("GET", presign("GET", f"/{bucket}/k"), {**origin, "Access-Control-Request-Method": "PUT"})
    assert named.expect(200).headers["Access-Control-Allow-Origin"] == origin["Origin"]
    send("GET", presign("GET", f"/{bucket}/k", seconds=0)).expect(403, "AccessDenied")
    s3.delete_bucket_cors(Bucket=bucket)
    preflight("PUT").expect(403, "AccessForbidden")
    s3.put_bucket_cors(Bucket=bucket, CORSConfiguration={"CORSRules": rules})
    s3.delete_object(Bucket=bucket, Key="k")
    s3.delete_bucket(Bucket=bucket)
    create(bucket)
    preflight("PUT").expect(403, "AccessForbidden")


harness.main(globals())
