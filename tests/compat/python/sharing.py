"""Policies, ACLs, IAM, STS, limits, websites, notifications, logs and imports. Servers are started here, on loopback."""

import base64
import contextlib
import datetime
import hashlib
import http.server
import json
import os
import queue
import shlex
import socket
import subprocess
import sys
import threading
import time
import urllib.parse

import boto3
import rsa
from botocore import UNSIGNED, xform_name
from botocore.config import Config
from botocore.exceptions import ClientError

from harness import ADDRESS, CREDENTIALS, ENDPOINT, MIB, TIMEOUT, main, presign, read, refused, s3, send, signed

OTHER_KEY = {"AccessKeyId": os.environ["OTHER_ACCESS_KEY_ID"], "SecretAccessKey": os.environ["OTHER_SECRET_ACCESS_KEY"]}


def connect(service, key=None, endpoint=ENDPOINT, **config):
    key = key or {"AccessKeyId": CREDENTIALS.access_key, "SecretAccessKey": CREDENTIALS.secret_key}
    config = Config(s3={"addressing_style": "path"}, retries={"total_max_attempts": 1}, read_timeout=TIMEOUT, proxies={},
                    inject_host_prefix=False, **config)
    return boto3.client(service, endpoint_url=endpoint, region_name="us-east-1", config=config,
                        aws_access_key_id=key["AccessKeyId"], aws_secret_access_key=key["SecretAccessKey"],
                        aws_session_token=key.get("SessionToken"))


other, anonymous, iam = connect("s3", OTHER_KEY), connect("s3", signature_version=UNSIGNED), connect("iam")


def ika(*arguments, status=0, given=None):
    done = subprocess.run([os.environ["IKA"], "s3", *arguments, "-f", "json"], input=given, capture_output=True, text=True)
    assert (done.returncode == 0) == (status == 0), done.stderr
    return json.loads(done.stdout or "null")


def policy(*statements):
    return json.dumps({"Version": "2012-10-17", "Statement": [{"Effect": "Allow", **one} for one in statements]})


def create(bucket, client=s3, **objects):
    client.create_bucket(Bucket=bucket)
    for key, body in objects.items():
        client.put_object(Bucket=bucket, Key=key, Body=body)


def error_of(call, **arguments):
    try:
        call(**arguments)
    except ClientError as error:
        return error.response["Error"]["Code"]


def until(condition):
    deadline = time.monotonic() + TIMEOUT
    while not (value := condition()):
        assert time.monotonic() < deadline, "the condition did not become true"
        time.sleep(0.2)
    return value


def serve(reply):
    """Starts a server whose `reply(request, body)` returns (status, headers, body). Returns its URL."""

    class Handler(http.server.BaseHTTPRequestHandler):
        def handle_any(self):
            status, headers, body = reply(self, self.rfile.read(int(self.headers["Content-Length"] or 0)))
            self.send_response(status)
            for name, value in {"Content-Length": len(body), "Connection": "close", **headers}.items():
                self.send_header(name, value)
            self.end_headers()
            self.wfile.write(b"" if self.command == "HEAD" else body)

        do_GET = do_HEAD = do_POST = handle_any
        log_message = lambda *_: None

    server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return f"http://127.0.0.1:{server.server_port}"


def example(shape, name, known):
    """The smallest valid value of a parameter."""
    if name in known:
        return known[name]
    if shape.type_name == "structure":
        members = list(shape.members)[:1] if shape.is_tagged_union else shape.required_members
        return {member: example(shape.members[member], member, known) for member in members}
    if shape.type_name == "list":
        return [example(shape.member, "", known)]
    scalars = {"integer": 1, "long": 1, "boolean": True, "blob": b"x", "timestamp": datetime.datetime(2030, 1, 1), "map": {}}
    return scalars.get(shape.type_name) if shape.type_name in scalars else (shape.enum or ["example" * 3])[0]


def check_no_operation_skips_authorization(bucket):
    """Every operation that the SDK knows, by three callers without a permission."""
    create(bucket, k=b"kept")
    upload = s3.create_multipart_upload(Bucket=bucket, Key="k")["UploadId"]
    iam.create_user(UserName="powerless")
    powerless = connect("s3", iam.create_access_key(UserName="powerless")["AccessKey"])
    known = {"Bucket": bucket, "Key": "k", "UploadId": upload, "CopySource": f"{bucket}/k"}
    optional = {
        "CompleteMultipartUpload": {"MultipartUpload": {"Parts": [{"PartNumber": 1, "ETag": '"a"'}]}},
        "PutObjectLegalHold": {"LegalHold": {"Status": "ON"}},
        "PutObjectRetention": {"Retention": {}},
        "PutObjectLockConfiguration": {"ObjectLockConfiguration": {"ObjectLockEnabled": "Enabled"}},
        "PutBucketLifecycleConfiguration": {"LifecycleConfiguration": {"Rules": [{"Status": "Enabled"}]}},
    }
    # These address another service or no bucket, or cannot be refused as a whole.
    special = {"CreateSession", "ListDirectoryBuckets", "WriteGetObjectResponse", "ListBuckets", "CreateBucket", "DeleteObjects"}
    denied = 0
    for name in sorted(set(s3.meta.service_model.operation_names) - special):
        arguments = example(s3.meta.service_model.operation_model(name).input_shape, "", known) | optional.get(name, {})
        codes = {error_of(getattr(client, xform_name(name)), **arguments) for client in (other, anonymous, powerless)}
        if codes <= {"AccessDenied", "403"}:
            denied += 1
        else:
            # Not implemented, or unknown to the protocol library. The owner then fares no better.
            assert None not in codes and codes == {error_of(getattr(s3, xform_name(name)), **arguments)}, (name, codes)
            assert codes <= {"NotImplemented", "MalformedXML", "InvalidRequest"}, (name, codes)
    assert denied >= 60, denied
    for client in other, anonymous, powerless:
        outcome = client.delete_objects(Bucket=bucket, Delete={"Objects": [{"Key": "k"}, {"Key": "k", "VersionId": "null"}]})
        assert [error["Code"] for error in outcome["Errors"]] == ["AccessDenied"] * 2, outcome
        refused("AccessDenied", client.get_object, Bucket=bucket, Key="missing")
        refused("403", client.head_object, Bucket=bucket, Key="k", IfMatch='"wrong"')
    for client in anonymous, powerless:
        refused("AccessDenied", client.list_buckets)
        refused("AccessDenied", client.create_bucket, Bucket="not-allowed")
    create("loot", other)
    refused("AccessDenied", other.copy_object, Bucket="loot", Key="k", CopySource=f"{bucket}/k")
    part = {"UploadId": other.create_multipart_upload(Bucket="loot", Key="k")["UploadId"], "PartNumber": 1}
    refused("AccessDenied", other.upload_part_copy, Bucket="loot", Key="k", CopySource=f"{bucket}/k", **part)
    assert read(bucket, "k") == b"kept" and len(s3.list_multipart_uploads(Bucket=bucket)["Uploads"]) == 1


def check_bucket_policy(bucket):
    create(bucket, closed=b"1")
    s3.put_object(Bucket=bucket, Key="open", Body=b"2", Tagging="class=public")
    arn, guest = f"arn:aws:s3:::{bucket}", {"AWS": "other"}
    text = policy(
        {"Principal": "*", "Action": "s3:GetObject", "Resource": f"{arn}/*", "Condition": {
            "StringEquals": {"s3:ExistingObjectTag/class": "public"}, "IpAddress": {"aws:SourceIp": "127.0.0.0/8"}}},
        {"Principal": guest, "Action": ["s3:PutObject", "s3:DeleteObject"], "Resource": f"{arn}/in/*"},
        {"Principal": guest, "Action": "s3:ListBucket", "Resource": arn, "Condition": {"StringLike": {"s3:prefix": "in/*"}}},
        {"Effect": "Deny", "Principal": "*", "Action": "s3:PutObject", "Resource": f"{arn}/*",
         "Condition": {"Null": {"s3:x-amz-acl": True}}},
    )
    refused("MalformedPolicy", s3.put_bucket_policy, Bucket=bucket, Policy=text.replace("ListBucket", "ListObjects"))
    without_keys = policy({"Principal": "*", "Action": "s3:GetObject", "Resource": arn})
    refused("MalformedPolicy", s3.put_bucket_policy, Bucket=bucket, Policy=without_keys)
    s3.put_bucket_policy(Bucket=bucket, Policy=text)
    assert s3.get_bucket_policy(Bucket=bucket)["Policy"] == text
    reply = send("GET", f"/{bucket}/open").expect(200)
    assert reply.body == b"2" and "x-amz-tagging-count" not in reply.headers
    send("GET", f"/{bucket}/closed", {"X-Forwarded-For": "127.0.0.1"}).expect(403, "AccessDenied")
    send("GET", f"/{bucket}/open?versionId=null").expect(403, "AccessDenied")
    refused("NoSuchKey", other.get_object, Bucket=bucket, Key="in/missing")
    refused("AccessDenied", other.list_objects_v2, Bucket=bucket)
    refused("AccessDenied", s3.put_object, Bucket=bucket, Key="in/a")
    refused("AccessDenied", other.put_object, Bucket=bucket, Key="in/a", ACL="public-read")
    refused("AccessDenied", other.put_object, Bucket=bucket, Key="in/a", ACL="private", Tagging="class=public")
    refused("AccessDenied", other.copy_object, Bucket=bucket, Key="in/a", ACL="private", CopySource=f"{bucket}/open")
    # Parts do not repeat the header that the policy requires.
    target = {"Bucket": bucket, "Key": "in/a"}
    target["UploadId"] = other.create_multipart_upload(ACL="bucket-owner-full-control", **target)["UploadId"]
    etag = other.upload_part(PartNumber=1, Body=b"3", **target)["ETag"]
    other.complete_multipart_upload(MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": etag}]}, **target)
    assert read(bucket, "in/a") == b"3"
    keys = [{"Key": "open"}, {"Key": "in/a", "VersionId": "null"}, {"Key": "in/a"}]
    outcome = other.delete_objects(Bucket=bucket, Delete={"Objects": keys})
    assert len(outcome["Errors"]) == 2 and outcome["Deleted"] == [{"Key": "in/a"}], outcome
    lock = policy({"Effect": "Deny", "Principal": "*", "Action": "s3:*", "Resource": "*"})
    s3.put_bucket_policy(Bucket=bucket, Policy=lock, ConfirmRemoveSelfBucketAccess=True)
    refused("AccessDenied", s3.delete_bucket_policy, Bucket=bucket)
    ika("bucket", "rm-policy", bucket)
    assert read(bucket, "closed") == b"1"


def check_conditions_see_copied_tags(bucket):
    create(bucket)
    s3.put_object(Bucket=bucket, Key="secret", Tagging="class=secret")
    s3.put_object(Bucket=bucket, Key="plain")
    deny = {"Effect": "Deny", "Principal": "*", "Resource": "*"}
    tag_is = lambda operator: {operator: {"s3:RequestObjectTag/class": "secret"}}
    target = {"Bucket": bucket, "Key": "copy"}
    s3.put_bucket_policy(Bucket=bucket, Policy=policy({**deny, "Action": "s3:PutObject", "Condition": tag_is("StringEquals")}))
    refused("AccessDenied", s3.copy_object, CopySource=f"{bucket}/secret", **target)
    s3.copy_object(CopySource=f"{bucket}/secret", TaggingDirective="REPLACE", **target)
    s3.put_bucket_policy(Bucket=bucket, Policy=policy({**deny, "Action": "s3:PutObject", "Condition": tag_is("StringNotEquals")},
                                                      {**deny, "Action": "s3:GetObjectAttributes"}))
    # Without the directive REPLACE, the copy would not get these tags.
    refused("AccessDenied", s3.copy_object, CopySource=f"{bucket}/plain", Tagging="class=secret", **target)
    s3.copy_object(CopySource=f"{bucket}/plain", Tagging="class=secret", TaggingDirective="REPLACE", **target)
    refused("AccessDenied", s3.get_object_attributes, ObjectAttributes=["ETag"], **target)


def check_acls_and_ownership(bucket):
    s3.create_bucket(Bucket=bucket, GrantWrite="id=other")
    other.put_object(Bucket=bucket, Key="theirs", Body=b"1")
    s3.put_object(Bucket=bucket, Key="ours", Body=b"2", ACL="public-read")
    assert [item["Owner"]["ID"] for item in s3.list_objects(Bucket=bucket)["Contents"]] == ["tester", "other"]
    refused("AccessDenied", s3.get_object, Bucket=bucket, Key="theirs")
    send("GET", f"/{bucket}/ours").expect(200)
    s3.copy_object(Bucket=bucket, Key="copy", CopySource=f"{bucket}/ours")
    send("GET", f"/{bucket}/copy").expect(403, "AccessDenied")
    refused("AccessDenied", other.put_object_acl, Bucket=bucket, Key="copy", ACL="public-read")
    refused("InvalidArgument", s3.put_object_acl, Bucket=bucket, Key="copy", GrantRead="id=nobody")
    s3.put_object_acl(Bucket=bucket, Key="copy", GrantRead="id=other", GrantReadACP="uri=http://acs.amazonaws.com/groups/global/AllUsers")
    assert [grant["Grantee"]["Type"] for grant in s3.get_object_acl(Bucket=bucket, Key="copy")["Grants"]] == ["Group", "CanonicalUser"]
    block = {"BlockPublicAcls": True, "IgnorePublicAcls": True, "BlockPublicPolicy": True}
    s3.put_public_access_block(Bucket=bucket, PublicAccessBlockConfiguration=block)
    send("GET", f"/{bucket}/ours").expect(403, "AccessDenied")
    refused("AccessDenied", s3.put_bucket_acl, Bucket=bucket, ACL="public-read")
    refused("AccessDenied", s3.put_bucket_policy, Bucket=bucket, Policy=policy({"Principal": "*", "Action": "*", "Resource": "*"}))
    enforced = {"Bucket": bucket, "OwnershipControls": {"Rules": [{"ObjectOwnership": "BucketOwnerEnforced"}]}}
    refused("InvalidBucketAclWithObjectOwnership", s3.put_bucket_ownership_controls, **enforced)
    s3.put_bucket_acl(Bucket=bucket, ACL="private")
    s3.put_bucket_ownership_controls(**enforced)
    assert read(bucket, "theirs") == b"1"
    refused("AccessDenied", other.get_object, Bucket=bucket, Key="theirs")
    refused("AccessControlListNotSupported", s3.put_object, Bucket=bucket, Key="k", GrantRead="id=other")


def check_users_and_roles(bucket):
    create(bucket, **{"ada/a": b"1", "bob/b": b"2"})
    iam.create_user(UserName="ada")
    key = iam.create_access_key(UserName="ada")["AccessKey"]
    iam.create_group(GroupName="staff")
    iam.add_user_to_group(GroupName="staff", UserName="ada")
    home = policy({"Action": "s3:GetObject", "Resource": f"arn:aws:s3:::{bucket}/${{aws:username}}/*"})
    iam.put_group_policy(GroupName="staff", PolicyName="home", PolicyDocument=home)
    assert iam.get_group_policy(GroupName="staff", PolicyName="home")["PolicyDocument"] == json.loads(home)
    ada, sts = connect("s3", key), connect("sts", key)
    for client in ada, connect("s3", sts.get_session_token()["Credentials"]):
        client.get_object(Bucket=bucket, Key="ada/a")
        refused("AccessDenied", client.get_object, Bucket=bucket, Key="bob/b")
    refused("AccessDenied", connect("iam", key).create_access_key)
    refused("NoSuchEntity", connect("iam", OTHER_KEY).create_access_key, UserName="ada")
    refused("AccessDenied", iam.put_user_policy, UserName="tester", PolicyName="all", PolicyDocument=home)
    trust = policy({"Principal": {"AWS": sts.get_caller_identity()["Arn"]}, "Action": "sts:AssumeRole"})
    role = {"RoleArn": iam.create_role(RoleName="reader", AssumeRolePolicyDocument=trust)["Role"]["Arn"], "RoleSessionName": "job"}
    attachment = {"RoleName": "reader", "PolicyArn": "arn:aws:iam::aws:policy/AmazonS3ReadOnlyAccess"}
    iam.attach_role_policy(**attachment)
    refused("AccessDenied", connect("sts", OTHER_KEY).assume_role, **role)
    temporary = sts.assume_role(Policy=policy({"Action": "s3:*Object", "Resource": "*"}), **role)["Credentials"]
    for version in "s3v4", "s3":
        session = connect("s3", temporary, signature_version=version)
        send("GET", session.generate_presigned_url("get_object", {"Bucket": bucket, "Key": "bob/b"})).expect(200)
    upload = s3.generate_presigned_url("put_object", {"Bucket": bucket, "Key": "bob/b"})
    send("PUT", f"{upload}&legal-hold", body=b"<LegalHold><Status>ON</Status></LegalHold>").expect(403, "AccessDenied")
    refused("AccessDenied", session.list_objects, Bucket=bucket)
    refused("AccessDenied", session.put_object, Bucket=bucket, Key="k")
    refused("InvalidAccessKeyId", connect("s3", temporary | {"SessionToken": None}).list_buckets)
    refused("InvalidToken", connect("s3", key | {"SessionToken": temporary["SessionToken"]}).list_buckets)
    iam.detach_role_policy(**attachment)
    iam.delete_role(RoleName="reader")
    refused("InvalidToken", session.get_object, Bucket=bucket, Key="bob/b")
    iam.update_access_key(UserName="ada", AccessKeyId=key["AccessKeyId"], Status="Inactive")
    refused("InvalidAccessKeyId", ada.list_buckets)
    # The signature of a call covers its form.
    forged = {"Content-Type": "application/x-www-form-urlencoded"}
    assert signed("POST", "/", forged, b"Action=CreateUser&UserName=forged").status == 403
    assert send("POST", presign("POST", "/"), forged, b"Action=CreateUser&UserName=forged").status == 403


def check_a_new_user_inherits_nothing(_):
    first = ika("user", "create", "brief")
    root = {"AccessKeyId": first["access_key"], "SecretAccessKey": first["secret_key"]}
    connect("iam", root).create_user(UserName="u")
    keys = [connect("iam", root).create_access_key(UserName="u")["AccessKey"], connect("sts", root).get_session_token()["Credentials"]]
    ika("user", "rm", "brief")
    ika("user", "create", "brief")
    assert [error_of(connect("s3", key).list_buckets) for key in keys] == ["InvalidAccessKeyId", "InvalidToken"]


def check_web_identity(bucket):
    create(bucket, k=b"1")
    # Finding primes takes Python many seconds.
    p, q, requests = 2**1024 - 105, 2**1024 - 179, []
    private = rsa.PrivateKey(p * q, 65537, pow(65537, -1, (p - 1) * (q - 1)), p, q)
    encode = lambda data: base64.urlsafe_b64encode(data).rstrip(b"=").decode()

    def reply(request, _):
        requests.append(request.path)
        key = {"kty": "RSA", "kid": "a", "n": encode(private.n.to_bytes(256, "big")), "e": "AQAB"}
        return 200, {}, json.dumps({"issuer": issuer, "jwks_uri": f"{issuer}/keys", "keys": [key]}).encode()

    def token(**claims):
        claims = {"iss": issuer, "sub": "job", "aud": "app", "exp": int(time.time()) + 600} | claims
        text = ".".join(encode(json.dumps(part).encode()) for part in ({"alg": "RS256", "kid": "a"}, claims))
        return f"{text}.{encode(rsa.sign(text.encode(), private, 'SHA-256'))}"

    issuer = serve(reply)
    provider = iam.create_open_id_connect_provider(Url=issuer, ClientIDList=["app"])["OpenIDConnectProviderArn"]
    trust = policy({"Principal": {"Federated": provider}, "Action": "sts:AssumeRoleWithWebIdentity",
                    "Condition": {"StringEquals": {issuer.removeprefix("http://") + ":sub": "job"}}})
    role = {"RoleArn": iam.create_role(RoleName="web", AssumeRolePolicyDocument=trust)["Role"]["Arn"], "RoleSessionName": "job"}
    iam.attach_role_policy(RoleName="web", PolicyArn="arn:aws:iam::aws:policy/AmazonS3ReadOnlyAccess")
    assume = connect("sts").assume_role_with_web_identity
    refused("IDPCommunicationError", assume, WebIdentityToken=token(), **role)
    assert requests == []
    ika("destination", "allow", "identity-provider", issuer)
    connect("s3", assume(WebIdentityToken=token(), **role)["Credentials"]).get_object(Bucket=bucket, Key="k")
    forged = token(sub="x").rpartition(".")[0] + "." + token().rpartition(".")[2]
    for code, text in (("AccessDenied", token(sub="x")), ("ExpiredTokenException", token(exp=1)),
                       ("InvalidIdentityToken", token(aud="x")), ("InvalidIdentityToken", forged)):
        refused(code, assume, WebIdentityToken=text, **role)


def check_quotas_and_rate_limits(bucket):
    create(bucket, a=b"123456")
    assert ika("quota", "set", "--bucket", bucket, "--max-size", "10", "--max-objects", "2")["size"] == 6
    refused("QuotaExceeded", s3.put_object, Bucket=bucket, Key="b", Body=b"12345")
    refused("QuotaExceeded", s3.copy_object, Bucket=bucket, Key="b", CopySource=f"{bucket}/a")
    signed("PUT", f"/{bucket}/b", body=iter([b"123", b"45"])).expect(403, "QuotaExceeded")
    s3.put_object(Bucket=bucket, Key="b", Body=b"1234")
    refused("QuotaExceeded", s3.create_multipart_upload, Bucket=bucket, Key="c")
    s3.delete_object(Bucket=bucket, Key="a")
    s3.put_object(Bucket=bucket, Key="c", Body=b"123456")
    ika("ratelimit", "set", "--bucket", bucket, "--max-read-ops", "1")
    for _ in range(3):
        send("GET", f"/{bucket}").expect(403, "AccessDenied")
    assert read(bucket, "b") == b"1234"
    until(lambda: error_of(s3.get_object, Bucket=bucket, Key="b") == "SlowDown")
    s3.delete_object(Bucket=bucket, Key="b")
    key = ika("user", "create", "small")
    ika("quota", "set", "--user", "small", "--max-size", "3")
    small = connect("s3", {"AccessKeyId": key["access_key"], "SecretAccessKey": key["secret_key"]})
    create("small-one", small, k=b"12")
    refused("QuotaExceeded", lambda: create("small-two", small, k=b"12"))


def check_website(bucket):
    create(bucket, **{"index.html": b"home", "docs/index.html": b"docs", "404.html": b"lost", "private": b"no"})
    s3.put_object(Bucket=bucket, Key="moved", WebsiteRedirectLocation="/docs/")
    host = f"{bucket}.s3-website.localhost:{ADDRESS.port}"
    visit = lambda path, method="GET", **headers: send(method, path, {"Host": host, **headers})
    assert b"NoSuchWebsiteConfiguration" in visit("/").expect(404).body
    rules = [{"Condition": {"KeyPrefixEquals": "old/"}, "Redirect": {"ReplaceKeyPrefixWith": "docs/", "HttpRedirectCode": "307"}}]
    site = {"IndexDocument": {"Suffix": "index.html"}, "ErrorDocument": {"Key": "404.html"}, "RoutingRules": rules}
    s3.put_bucket_website(Bucket=bucket, WebsiteConfiguration=site)
    assert b"lost" not in visit("/").expect(403).body
    arn = f"arn:aws:s3:::{bucket}"
    s3.put_bucket_policy(Bucket=bucket, Policy=policy({"Principal": "*", "Action": ["s3:GetObject", "s3:ListBucket"], "NotResource": f"{arn}/private"}))
    for path, status, body in ("/?acl", 200, b"home"), ("/docs/", 200, b"docs"), ("/x", 404, b"lost"), ("/private", 403, b"lost"):
        assert visit(path).expect(status).body == body, path
    for path, status, location in ("/docs", 302, "/docs/"), ("/moved", 301, "/docs/"), ("/old/a%20b", 307, f"http://{host}/docs/a%20b"):
        assert visit(path).expect(status).headers["Location"] == location, path
    assert visit("/", Range="bytes=1-2").expect(206).body == b"om"
    visit("/", **{"If-None-Match": visit("/", "HEAD").headers["ETag"]}).expect(304)
    visit("/index.html", "DELETE").expect(405)


def subscribe(bucket, url):
    sns = connect("sns")
    topic = sns.create_topic(Name=bucket)["TopicArn"]
    refused("ValidationError", sns.subscribe, TopicArn=topic, Protocol="http", Endpoint=f"{url}/hooks/a")
    ika("destination", "allow", "webhook", f"{url}/hooks")
    refused("ValidationError", sns.subscribe, TopicArn=topic, Protocol="http", Endpoint=f"{url}/admin")
    for name in "a", "b":
        sns.subscribe(TopicArn=topic, Protocol="http", Endpoint=f"{url}/hooks/{name}")
    rule = {"TopicArn": topic, "Events": ["s3:ObjectCreated:*", "s3:ObjectRemoved:*"],
            "Filter": {"Key": {"FilterRules": [{"Name": "suffix", "Value": ".jpg"}]}}}
    create(bucket)
    s3.put_bucket_notification_configuration(Bucket=bucket, NotificationConfiguration={"TopicConfigurations": [rule]})
    return rule


def webhook(accepts):
    """A server that refuses the paths for which `accepts` is false, and a queue of (path, accepted, event, key)."""
    events = queue.Queue()

    def reply(request, body):
        record, is_accepted = json.loads(body)["Records"][0], accepts(request.path)
        events.put((request.path, is_accepted, record["eventName"], record["s3"]["object"]["key"]))
        return 200 if is_accepted else 500, {}, b""

    return serve(reply), events


def receive(events, expected):
    while expected:
        event = events.get(timeout=2 * TIMEOUT)
        assert event[3].endswith(".jpg"), event
        expected.discard(event)


def check_notifications(bucket):
    accepted = {"/hooks/a"}
    url, events = webhook(accepted.__contains__)
    rule = subscribe(bucket, url)
    create("eavesdropper", other)
    configuration = {"TopicConfigurations": [rule]}
    refused("AccessDenied", other.put_bucket_notification_configuration, Bucket="eavesdropper", NotificationConfiguration=configuration)
    for key in "a.txt", "a b.jpg":
        s3.put_object(Bucket=bucket, Key=key, Body=b"1")
        s3.delete_object(Bucket=bucket, Key=key)
    names = ("ObjectCreated:Put", "ObjectRemoved:Delete")
    receive(events, {(path, path in accepted, name, "a+b.jpg") for path in ("/hooks/a", "/hooks/b") for name in names})
    accepted.add("/hooks/b")
    receive(events, {("/hooks/b", True, name, "a+b.jpg") for name in names})


def check_a_running_upload_gets_its_event(bucket):
    url, events = webhook(lambda _: True)
    create(bucket)
    with contextlib.closing(socket.create_connection((ADDRESS.hostname, ADDRESS.port), TIMEOUT)) as upload:
        head = f"PUT {presign('PUT', f'/{bucket}/late.jpg')} HTTP/1.1\r\nHost: {ADDRESS.netloc}\r\n"
        upload.sendall(f"{head}Content-Length: 1\r\nExpect: 100-continue\r\n\r\n".encode())
        # The gateway asks for the body after it has authorized the upload.
        assert upload.recv(100).startswith(b"HTTP/1.1 100")
        subscribe(bucket, url)
        upload.sendall(b"1")
        receive(events, {("/hooks/a", True, "ObjectCreated:Put", "late.jpg")})


def slow_events_survive_a_killed_gateway(bucket):
    is_up = threading.Event()
    url, events = webhook(lambda _: is_up.is_set())
    subscribe(bucket, url)
    gateway = subprocess.Popen([os.environ["IKA"], "s3", "run", "--id", "doomed", "--port", "0"], stdout=subprocess.PIPE, text=True)
    try:
        create(bucket, connect("s3", endpoint="http://" + gateway.stdout.readline().split()[-1]), **{f"{n}.jpg": b"1" for n in range(20)})
    finally:
        gateway.kill()
        gateway.wait()
    is_up.set()
    receive(events, {(f"/hooks/{name}", True, "ObjectCreated:Put", f"{n}.jpg") for name in "ab" for n in range(20)})


def check_access_logs(bucket):
    create(bucket, k=b"123")
    create("logs")
    grants = [{"Grantee": {"Type": "CanonicalUser", "ID": "other"}, "Permission": "READ"}]
    target = {"TargetBucket": "logs", "TargetPrefix": "in/", "TargetGrants": grants}
    status = {"Bucket": bucket, "BucketLoggingStatus": {"LoggingEnabled": target}}
    refused("AccessDenied", s3.put_bucket_logging, **status)
    service = {"Service": "logging.s3.amazonaws.com"}
    s3.put_bucket_policy(Bucket="logs", Policy=policy({"Principal": service, "Action": "s3:PutObject", "Resource": "arn:aws:s3:::logs/in/*"}))
    s3.put_bucket_logging(**status)
    url = presign("GET", f"/{bucket}/k")
    ids = [send("GET", target, {"User-Agent": 'a "b'}).headers["x-amz-request-id"] for target in (url, f"/{bucket}/k")]

    def records():
        text = "".join(read("logs", item["Key"]).decode() for item in s3.list_objects_v2(Bucket="logs").get("Contents", []))
        assert url.rpartition("=")[2] not in text
        lines = {line[5]: line for line in map(shlex.split, text.replace("[", '"').replace("]", '"').splitlines())}
        return all(id in lines for id in ids) and [lines[id] for id in ids]

    allowed, denied = until(records)
    assert s3.get_bucket_logging(Bucket=bucket)["LoggingEnabled"]["TargetGrants"] == grants
    other.get_object(Bucket="logs", Key=s3.list_objects_v2(Bucket="logs")["Contents"][0]["Key"])
    assert len(allowed) == 26 and allowed[3:5] + allowed[6:8] == ["127.0.0.1", "tester", "REST.GET.OBJECT", "k"], allowed
    assert allowed[9:13] == ["200", "-", "3", "3"] and (denied[4], denied[9], denied[10]) == ("-", "403", "AccessDenied")


def check_import(bucket):
    create("origin", other, **{"empty": b"", "a b+ü/%2F": b"odd"})
    other.put_object(Bucket="origin", Key="rich", Body=b"1", ContentType="text/x", Metadata={"a": "b"}, Tagging="t=1 2")
    target = {"Bucket": "origin", "Key": "parts"}
    target["UploadId"] = other.create_multipart_upload(**target)["UploadId"]
    parts = [{"PartNumber": n, "ETag": other.upload_part(PartNumber=n, Body=os.urandom(size), **target)["ETag"]}
             for n, size in ((1, 5 * MIB + 1), (2, 7))]
    other.complete_multipart_upload(MultipartUpload={"Parts": parts}, **target)
    command = ("import", ENDPOINT, "origin", "--user", "tester", "--to", bucket, "--access-key", OTHER_KEY["AccessKeyId"], "--secret-key-file", "-")
    run = lambda *more, **options: ika(*command, *more, given=OTHER_KEY["SecretAccessKey"], **options)
    assert run("--prefix", "r")["copied"] == 1
    assert run() == {"copied": 3, "bytes": 5 * MIB + 11, "skipped": 1, "failed": 0, "failures": []}
    for item in other.list_objects_v2(Bucket="origin")["Contents"]:
        theirs, ours = other.get_object(Bucket="origin", Key=item["Key"]), s3.get_object(Bucket=bucket, Key=item["Key"])
        assert all(theirs[name] == ours[name] for name in ("ETag", "ContentType", "Metadata")) and theirs["Body"].read() == ours["Body"].read()
    assert s3.get_object_tagging(Bucket=bucket, Key="rich")["TagSet"] == [{"Key": "t", "Value": "1 2"}]
    s3.put_object(Bucket=bucket, Key="rich", Body=b"newer")
    assert run(status=1)["failures"][0]["key"] == "rich" and read(bucket, "rich") == b"newer"
    assert run("--overwrite")["copied"] == 1


def check_import_verifies(bucket):
    md5 = lambda data: hashlib.md5(data).hexdigest()
    etags = {"corrupt": md5(b"good"), "corrupt-parts": md5(b"good") + "-1", "opaque": "v1", "unstable": "v2"}

    def reply(request, _):
        key = urllib.parse.urlsplit(request.path).path.removeprefix("/old").strip("/")
        if key and "tagging" in urllib.parse.urlsplit(request.path).query:
            return 200, {}, b"<Tagging><TagSet><Tag><Key>a</Key><Value>1</Value></Tag></TagSet></Tagging>"
        if key:
            return 200, {"ETag": f'"{etags[key]}"'}, os.urandom(4) if key == "unstable" else b"data"
        entry = "<Contents><Key>{}</Key><ETag>&quot;{}&quot;</ETag><Size>4</Size><LastModified>2020-01-01T00:00:00.000Z</LastModified></Contents>"
        return 200, {}, f"<ListBucketResult>{''.join(entry.format(*pair) for pair in etags.items())}</ListBucketResult>".encode()

    command = ("import", serve(reply), "old", "--user", "tester", "--to", bucket)
    for copied in 1, 0:
        outcome = ika(*command, status=1)
        assert (outcome["copied"], outcome["skipped"], outcome["failed"]) == (copied, 1 - copied, 3), outcome
    assert [item["Key"] for item in s3.list_objects_v2(Bucket=bucket)["Contents"]] == ["opaque"]
    assert s3.get_object_tagging(Bucket=bucket, Key="opaque")["TagSet"] == [{"Key": "a", "Value": "1"}]
    assert "Uploads" not in s3.list_multipart_uploads(Bucket=bucket)


def prepare_browser():
    """Publishes a page, and prints what the page needs for its uploads to another origin."""
    origin = f"http://pages.s3-website.localhost:{ADDRESS.port}"
    for bucket in "pages", "uploads", "no-cors":
        create(bucket)
    s3.put_object(Bucket="pages", Key="index.html", Body=b"<title>Upload</title>", ContentType="text/html", ACL="public-read")
    s3.put_bucket_website(Bucket="pages", WebsiteConfiguration={"IndexDocument": {"Suffix": "index.html"}})
    rule = {"AllowedOrigins": [origin], "AllowedMethods": ["GET", "PUT", "POST"], "AllowedHeaders": ["*"], "ExposeHeaders": ["ETag"]}
    s3.put_bucket_cors(Bucket="uploads", CORSConfiguration={"CORSRules": [rule]})
    urls = {"put": ("PUT", "/uploads/put"), "getPut": ("GET", "/uploads/put"), "getForm": ("GET", "/uploads/form.txt"), "foreign": ("PUT", "/no-cors/put")}
    form = connect("s3", signature_version="s3v4").generate_presigned_post("uploads", "${filename}")
    print(json.dumps({"page": origin, "form": form, **{name: ENDPOINT + presign(*request) for name, request in urls.items()}}))


if sys.argv[1:] == ["--prepare-browser"]:
    prepare_browser()
elif sys.argv[1:] == ["--slow"]:
    slow_events_survive_a_killed_gateway("killed")
elif __name__ == "__main__":
    main(globals())
