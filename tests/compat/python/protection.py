"""Protection that must hold: history, principals, quotas, locks, and the operator's commands."""

import contextlib
import datetime
import os
import pathlib
import re
import subprocess
import urllib.parse

from harness import CREDENTIALS, ENDPOINT, Reply, main, presign, read, refused, s3, send, sign, signed
from harness import connect as open_connection
from sharing import connect, create, error_of, iam, ika, other, policy, receive, subscribe, until, webhook

IKA = os.environ["IKA"]
NEXT_YEAR = datetime.datetime.now(datetime.timezone.utc).replace(microsecond=0) + datetime.timedelta(days=365)
LOCK = {"ObjectLockMode": "COMPLIANCE", "ObjectLockRetainUntilDate": NEXT_YEAR}
CLOCK_AHEAD = """#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>
int clock_gettime(clockid_t clock, struct timespec *time) {
    int result = syscall(SYS_clock_gettime, clock, time);
    if (result == 0 && clock == CLOCK_REALTIME) time->tv_sec += 400 * 86400L;
    return result;
}"""


def account(name):
    key = ika("user", "create", name)
    return {"AccessKeyId": key["access_key"], "SecretAccessKey": key["secret_key"]}


@contextlib.contextmanager
def gateway(name, **environment):
    """A further gateway. Yields its URL and its process."""
    command = [IKA, "s3", "run", "--id", name, "--port", "0"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True, env=os.environ | environment) as process:
        try:
            yield "http://" + process.stdout.readline().split()[-1], process
        finally:
            process.terminate()


def check_history_order(bucket):
    s3.create_bucket(Bucket=bucket, ObjectLockEnabledForBucket=True)
    made = [signed(method, f"/{bucket}/k").headers["x-amz-version-id"] for method in ("PUT", "DELETE", "PUT")]
    assert re.findall("<VersionId>(.*?)<", signed("GET", f"/{bucket}?versions").body.decode()) == made[::-1]
    signed("DELETE", f"/{bucket}/k?versionId=").expect(400, "InvalidArgument")
    send("GET", f"/{bucket}/k", sign("GET", f"/{bucket}/k") | {"X-Amz-Cf-Id": "added-by-a-cdn"}).expect(200)


def check_renamed_users(bucket):
    create(bucket, open=b"1", closed=b"2")
    ada = {"Principal": {"AWS": "arn:aws:iam::tester:user/ada"}, "Action": "s3:GetObject"}
    text = policy({**ada, "Resource": "*"}, {**ada, "Effect": "Deny", "Resource": f"arn:aws:s3:::{bucket}/closed"})
    refused("MalformedPolicy", s3.put_bucket_policy, Bucket=bucket, Policy=text)
    iam.create_user(UserName="ada")
    refused("MalformedPolicy", s3.put_bucket_policy, Bucket=bucket, Policy=text.replace("/closed", ""))
    s3.put_bucket_policy(Bucket=bucket, Policy=text)
    iam.update_user(UserName="ada", NewUserName="renamed")
    iam.create_user(UserName="ada")
    for name, expected in ("renamed", [None, "AccessDenied"]), ("ada", ["AccessDenied"] * 2):
        client = connect("s3", iam.create_access_key(UserName=name)["AccessKey"])
        assert [error_of(client.get_object, Bucket=bucket, Key=key) for key in ("open", "closed")] == expected, name


def check_reused_account_names(bucket):
    create(bucket, policy=b"1")
    trust = lambda name: policy({"Principal": {"AWS": name}, "Action": "sts:AssumeRole"})
    refused("MalformedPolicyDocument", iam.create_role, RoleName="r", AssumeRolePolicyDocument=trust("guest"))
    role = iam.create_role(RoleName="r", AssumeRolePolicyDocument=trust("other"))["Role"]["Arn"]

    def errors(key):
        found = {error_of(connect("s3", key).get_object, Bucket=bucket, Key=name) for name in ("policy", "acl", "own")}
        return found | {error_of(connect("sts", key).assume_role, RoleArn=role, RoleSessionName="job")}

    for _ in range(2):
        key = account("guest")
        assert errors(key) == {"AccessDenied"}
        grant = {"Principal": {"AWS": "guest"}, "Action": "s3:GetObject", "Resource": f"arn:aws:s3:::{bucket}/policy"}
        s3.put_bucket_policy(Bucket=bucket, Policy=policy(grant))
        s3.put_bucket_acl(Bucket=bucket, GrantWrite="id=guest")
        s3.put_object(Bucket=bucket, Key="acl", GrantRead="id=guest")
        connect("s3", key).put_object(Bucket=bucket, Key="own")
        iam.update_assume_role_policy(RoleName="r", PolicyDocument=trust("guest"))
        assert errors(key) == {None}
        ika("user", "rm", "guest")


def check_account_ids(bucket):
    """The id and the name of an account mean the same, in an Allow and in a Deny."""
    create(bucket, k=b"1")
    key = account("numbered")
    own, theirs = (connect("sts", one).get_caller_identity()["Account"] for one in (None, key))
    assert re.fullmatch(r"\d{12}", own) and ika("user", "assign-id", "numbered")["account_id"] == theirs != own
    ika("user", "create", theirs, status=1)
    s3.head_bucket(Bucket=bucket, ExpectedBucketOwner=own)
    refused("403", s3.head_bucket, Bucket=bucket, ExpectedBucketOwner=theirs)
    guest, read_all = connect("s3", key), {"Action": "s3:GetObject", "Resource": "*"}
    for owner, caller in (own, theirs), ("tester", "numbered"):
        arn = f"arn:aws:iam::{caller}:root"
        keys = {"aws:PrincipalAccount": caller, "aws:PrincipalArn": arn, "s3:ResourceAccount": owner}
        allow = {**read_all, "Principal": {"AWS": arn}}
        for operator, expected in ("StringEquals", "AccessDenied"), ("StringNotEquals", None):
            for name, value in keys.items():
                deny = {**allow, "Effect": "Deny", "Condition": {operator: {name: value}}}
                s3.put_bucket_policy(Bucket=bucket, Policy=policy(allow, deny))
                assert error_of(guest.get_object, Bucket=bucket, Key="k") == expected, deny
    trust = policy({"Principal": {"AWS": theirs}, "Action": "sts:AssumeRole"})
    role = iam.create_role(RoleName="shared", AssumeRolePolicyDocument=trust)["Role"]["Arn"]
    assert role == f"arn:aws:iam::{own}:role/shared"
    their_iam = connect("iam", key)
    their_iam.create_user(UserName="u")
    managed = their_iam.create_policy(PolicyName="p", PolicyDocument=policy({"Action": "sts:AssumeRole", "Resource": role}))
    their_iam.attach_user_policy(UserName="u", PolicyArn=managed["Policy"]["Arn"])
    sts = connect("sts", their_iam.create_access_key(UserName="u")["AccessKey"])
    for arn in role, role.replace(own, "tester"):
        session = sts.assume_role(RoleArn=arn, RoleSessionName="job")["AssumedRoleUser"]["Arn"]
        assert session == f"arn:aws:sts::{own}:assumed-role/shared/job"


def check_running_writes_count(bucket):
    create(bucket)
    ika("quota", "set", "--bucket", bucket, "--max-size", "10")
    with contextlib.closing(open_connection()) as running:
        running.request("PUT", presign("PUT", f"/{bucket}/a"), None, {"Content-Length": "6", "Expect": "100-continue"})
        assert running.sock.recv(100).startswith(b"HTTP/1.1 100")
        refused("QuotaExceeded", s3.put_object, Bucket=bucket, Key="b", Body=b"12345")
        s3.put_object(Bucket=bucket, Key="b", Body=b"1234")
        running.send(b"123456")
        Reply(running.getresponse()).expect(200)
    create("copies")
    ika("ratelimit", "set", "--bucket", "copies", "--max-write-bytes", "1")
    assert [error_of(s3.copy_object, Bucket="copies", Key=key, CopySource=f"{bucket}/a") for key in "ab"] == [None, "SlowDown"]


def check_encoded_event_filter(bucket):
    url, events = webhook(lambda _: True)
    rule = subscribe(bucket, url) | {"Filter": {"Key": {"FilterRules": [{"Name": "prefix", "Value": "y%3D1+"}]}}}
    s3.put_bucket_notification_configuration(Bucket=bucket, NotificationConfiguration={"TopicConfigurations": [rule]})
    s3.put_object(Bucket=bucket, Key="y=1 a.jpg")
    receive(events, {("/hooks/a", True, "ObjectCreated:Put", urllib.parse.quote_plus("y=1 a.jpg"))})


def check_blocked_customer_keys(bucket):
    create(bucket)
    rule = b"<Rule><BlockedEncryptionTypes><EncryptionType>SSE-C</EncryptionType></BlockedEncryptionTypes></Rule>"
    document = b"<ServerSideEncryptionConfiguration>%s</ServerSideEncryptionConfiguration>" % rule
    signed("PUT", f"/{bucket}?encryption", body=document).expect(200)
    upload = {"Bucket": bucket, "Key": "k", "SSECustomerAlgorithm": "AES256", "SSECustomerKey": "k" * 32}
    refused("AccessDenied", s3.put_object, **upload)
    s3.delete_bucket_encryption(Bucket=bucket)
    s3.put_object(**upload)


def check_import_keeps_locks(bucket):
    s3.create_bucket(Bucket=bucket, ObjectLockEnabledForBucket=True)
    protection = {**LOCK, "ObjectLockLegalHoldStatus": "ON", "ServerSideEncryption": "AES256"}
    s3.put_object(Bucket=bucket, Key="k", Body=b"1", **protection)
    create("without-lock")
    command = [IKA, "s3", "import", ENDPOINT, bucket, "--user", "tester", "--access-key", CREDENTIALS.access_key]
    for target, warns in ("with-lock", False), ("without-lock", True):
        done = subprocess.run([*command, "--secret-key-file", "-", "--to", target], input=CREDENTIALS.secret_key,
                              capture_output=True, text=True)
        assert done.returncode == 0 and ("has object lock" in done.stderr) == warns, done.stderr
    assert protection.items() <= s3.head_object(Bucket="with-lock", Key="k").items()


def check_bucket_create_and_rm(bucket):
    def fails(verb, name, code, *causes):
        done = subprocess.run([IKA, "s3", "bucket", verb, name, "tester"], capture_output=True, text=True)
        assert done.returncode == code and all(cause in done.stderr for cause in causes), done

    for name, rule in {"a..b": "`..`", "1.2.3.4": "IP address", "abc-": "each end", "xn--abc": "`xn--`"}.items():
        fails("create", name, 2, f"`{name}`", rule)
    fails("rm", "a..b", 2, "invalid bucket name")
    ika("bucket", "rm", "--if-exists", "a..b", "tester")
    for _ in range(2):
        ika("bucket", "create", bucket, "tester")
    ika("bucket", "create", bucket, "other", status=1)
    s3.put_object(Bucket=bucket, Key="k", Body=b"1")
    fails("rm", bucket, 4, "BucketNotEmpty")
    s3.delete_object(Bucket=bucket, Key="k")
    for user in ("other", "nobody"):
        ika("bucket", "rm", "--if-exists", bucket, user, status=1)
    ika("bucket", "rm", bucket, "tester")
    ika("bucket", "rm", bucket, "tester", status=1)
    ika("bucket", "rm", "--if-exists", bucket, "tester")


def check_suspend_and_chown(bucket):
    key = account("leaver")
    leaver = connect("s3", key)
    leaver.create_bucket(Bucket=bucket, GrantWrite="id=other")
    leaver.put_object(Bucket=bucket, Key="private", Body=b"1")
    leaver.put_object(Bucket=bucket, Key="shared", Body=b"2", GrantRead="id=other")
    session = connect("s3", connect("sts", key).get_session_token()["Credentials"])
    ika("user", "suspend", "leaver")
    refused("UserSuspended", session.list_buckets)
    # The gateway has cached the permanent key, and learns of each change within a few seconds.
    until(lambda: error_of(leaver.list_buckets) == "UserSuspended")
    ika("user", "enable", "leaver")
    until(lambda: error_of(leaver.list_buckets) is None)
    ika("bucket", "chown", bucket, "nobody", status=1)
    ika("bucket", "chown", bucket, "tester")
    assert read(bucket, "private") + read(bucket, "shared") == b"12"
    assert bucket in [listed["Name"] for listed in s3.list_buckets()["Buckets"]] and not leaver.list_buckets()["Buckets"]
    refused("AccessDenied", leaver.get_object, Bucket=bucket, Key="shared")
    other.copy_object(Bucket=bucket, Key="copy", CopySource=f"{bucket}/shared")
    report = ika("bucket", "check", bucket, "--remove-damaged")
    assert report == {"versions": 3, "damaged": [], "damaged_left": 0, "counters": "right"}, report
    reports = ika("bucket", "check", "--all")
    assert {**report, "bucket": bucket} in reports, reports


def check_gateway_key_reaches_class_pools(bucket):
    """The key has the OSD capabilities with which earlier versions enrolled gateways."""
    config, pools = pathlib.Path(os.environ["IKA_CONFIG"]), (f"allow rwx pool=.s3.{name}" for name in ("meta", "index", "data"))
    keyring = subprocess.check_output([IKA, "auth", "get-or-create", "client.s3.own", "mon", "allow r", "osd", ", ".join(pools)])
    config.with_name("client.s3.own.keyring").write_bytes(keyring)
    own = config.with_name("own.toml")
    own.write_text('name = "client.s3.own"\n' + "".join(re.findall(r"(?m)^(?:cluster|monitors) = .*\n", config.read_text())))
    create(bucket)
    subprocess.run([IKA, "osd", "pool", "create", "cold", "1"], check=True)
    with gateway("own", IKA_CONFIG=str(own)) as (url, _):
        ika("storage-class", "set", "COLD", "cold")
        connect("s3", endpoint=url).put_object(Bucket=bucket, Key="k", Body=b"1", StorageClass="COLD")
    assert read(bucket, "k") == b"1"


def check_wrong_clock(bucket):
    """It leaves the record of a dead gateway behind, so it runs last."""
    s3.create_bucket(Bucket=bucket, ObjectLockEnabledForBucket=True)
    locked = s3.put_object(Bucket=bucket, Key="locked", **LOCK)["VersionId"]
    subprocess.run(["cc", "-shared", "-fPIC", "-xc", "-", "-o", "clock.so"], input=CLOCK_AHEAD, text=True, check=True)
    with gateway("ahead", LD_PRELOAD=os.path.abspath("clock.so")) as (url, process):
        ahead = connect("s3", endpoint=url)
        refused("AccessDenied", ahead.delete_object, Bucket=bucket, Key="locked", VersionId=locked)
        ahead.put_object(Bucket=bucket, Key="tmp")
        assert s3.head_object(Bucket=bucket, Key="tmp")["LastModified"] < NEXT_YEAR
        rules = [{"Status": "Enabled", "Filter": {"Prefix": prefix}, "Expiration": when}
                 for prefix, when in (("locked", {"Days": 90}), ("tmp", {"Date": "2020-01-01"}))]
        ahead.put_bucket_lifecycle_configuration(Bucket=bucket, LifecycleConfiguration={"Rules": rules})
        until(lambda: error_of(s3.head_object, Bucket=bucket, Key="tmp"))
        s3.head_object(Bucket=bucket, Key="locked")
        assert ika("env")["AWS_ENDPOINT_URL"] == url
        process.kill()
    assert ika("env")["AWS_ENDPOINT_URL"] == ENDPOINT


if __name__ == "__main__":
    main(globals())
