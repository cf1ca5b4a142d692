"""MinIO's client, restic, OpenTofu and Vault from the conda environment TOOLS. They talk to loopback only."""

import datetime
import os
import pathlib
import shutil
import socket
import subprocess

from harness import ADDRESS, CREDENTIALS, ENDPOINT, TIMEOUT, main, read, refused, s3
from protection import IKA, account, gateway
from sharing import connect, create, iam, ika, policy, until

TOOLS = pathlib.Path(os.environ["TOOLS"])
# The gateway is also the proxy for all other hosts. `ACCOUNT.localhost` then needs no DNS, and no request can leave.
ENVIRONMENT = {"PATH": os.environ["PATH"], "HOME": os.getcwd(), "AWS_EC2_METADATA_DISABLED": "true",
               "AWS_ENDPOINT_URL": ENDPOINT, "HTTP_PROXY": ENDPOINT, "HTTPS_PROXY": ENDPOINT}


def tool(name, **environment):
    def run(*arguments):
        done = subprocess.run([TOOLS / "bin" / name, *arguments], env=ENVIRONMENT | environment, capture_output=True,
                              text=True, timeout=3 * TIMEOUT, stdin=subprocess.DEVNULL)
        assert done.returncode == 0, f"{name} {arguments}: {done.stdout}{done.stderr}"
        return done.stdout

    return run


def exports(key):
    return {"AWS_ACCESS_KEY_ID": key["AccessKeyId"], "AWS_SECRET_ACCESS_KEY": key["SecretAccessKey"]}


def check_minio_client(bucket):
    mc = tool("mc", MC_HOST_ika=f"http://{CREDENTIALS.access_key}:{CREDENTIALS.secret_key}@{ADDRESS.netloc}")
    mc("mb", "--with-versioning", f"ika/{bucket}")
    s3.put_object(Bucket=bucket, Key="a b", Body=b"first")
    then = s3.head_object(Bucket=bucket, Key="a b")["LastModified"] + datetime.timedelta(seconds=1)
    until(lambda: datetime.datetime.now(datetime.timezone.utc) > then)
    create(bucket, **{"a b": b"second", "z": b"other"})
    mc("rm", f"ika/{bucket}/a b")
    assert mc("cat", "--rewind", then.isoformat(), f"ika/{bucket}/a b") == "first"
    for expected in b"second", b"first":
        mc("undo", f"ika/{bucket}/a b")
        assert read(bucket, "a b") == expected
    mc("mirror", f"ika/{bucket}", "mirrored")
    mc("mirror", "mirrored", f"ika/{bucket}/again")
    assert [read(bucket, f"again/{key}") for key in ("a b", "z")] == [b"first", b"other"]

    s3.put_object(Bucket=bucket, Key="tagged", Body=b"pixels", Tagging="kind=a%20cat", Metadata={"taken-by": "ada", "a*b": "c"})
    for condition in ["--tags", "kind=a cat"], ["--metadata", "taken-by=ada"], ["--versions", "--tags", "kind=a cat"]:
        found = mc("find", f"ika/{bucket}", *condition).splitlines()
        assert len(found) == 1 and f"{bucket}/tagged" in found[0], (condition, found)
    mc("cp", "-a", f"ika/{bucket}/tagged", "preserved")
    assert pathlib.Path("preserved").read_bytes() == b"pixels"
    try:
        mc("rm", "--force", "--purge", f"ika/{bucket}/tagged")
    except AssertionError as refusal:
        assert "x-minio-force-delete" in str(refusal), refusal
    assert read(bucket, "tagged") == b"pixels"
    refused("NotImplemented", s3.put_object, Bucket=bucket, Key="batch.tar", Metadata={"snowball-auto-extract": "true"})


def check_restic_role(bucket):
    trust = policy({"Principal": {"AWS": iam.create_user(UserName="host")["User"]["Arn"]}, "Action": "sts:AssumeRole"})
    role = iam.create_role(RoleName="backup", AssumeRolePolicyDocument=trust)["Role"]["Arn"]
    iam.attach_role_policy(RoleName="backup", PolicyArn="arn:aws:iam::aws:policy/AmazonS3FullAccess")
    restic = tool("restic", RESTIC_REPOSITORY=f"s3:{ENDPOINT}/{bucket}", RESTIC_PASSWORD="of a test",
                  RESTIC_AWS_ASSUME_ROLE_ARN=role, RESTIC_AWS_ASSUME_ROLE_SESSION_NAME="job",
                  RESTIC_AWS_ASSUME_ROLE_STS_ENDPOINT=ENDPOINT, **exports(iam.create_access_key(UserName="host")["AccessKey"]))
    restic("init")
    restic("backup", __file__)
    assert restic("dump", "latest", __file__) == pathlib.Path(__file__).read_text()


def check_opentofu(_):
    key = account("platform")
    shutil.copy(pathlib.Path(__file__).parent.parent / "opentofu/main.tf", ".")
    tofu = tool("tofu", TF_VAR_port=str(ADDRESS.port), TF_CLI_ARGS="-no-color", **exports(key))
    tofu("init", f"-plugin-dir={TOOLS}/plugins")
    tofu("apply", "-auto-approve")
    tofu("plan", "-detailed-exitcode")
    tofu("apply", "-auto-approve", '-var=tags={new="c"}')
    assert connect("s3", key).get_bucket_tagging(Bucket="managed")["TagSet"] == [{"Key": "new", "Value": "c"}]
    tofu("destroy", "-auto-approve")
    left = [connect("s3", key).list_buckets()["Buckets"], connect("sns", key).list_topics()["Topics"],
            connect("iam", key).list_roles()["Roles"], connect("iam", key).list_policies(Scope="Local")["Policies"]]
    assert not any(left), left


def check_vault(bucket):
    create(bucket)
    s3.put_object(Bucket=bucket, Key="k", Body=b"secret", ServerSideEncryption="AES256")
    with socket.create_server(("127.0.0.1", 0)) as free:
        address = f"127.0.0.1:{free.getsockname()[1]}"
    vault, token = tool("vault", VAULT_ADDR=f"http://{address}", VAULT_TOKEN="of-a-test"), pathlib.Path("token").absolute()
    rotate = ("master-key", "rotate", "--vault", f"http://{address}/v1/transit/keys/ika", "--token-file", token)
    command = [TOOLS / "bin/vault", "server", "-dev", "-dev-root-token-id=of-a-test", f"-dev-listen-address={address}"]
    with subprocess.Popen(command, env=ENVIRONMENT, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True) as server:
        try:
            assert any("Root Token" in line for line in server.stdout), "Vault did not start"
            vault("secrets", "enable", "transit")
            vault("write", "-f", "transit/keys/ika")
            ika(*rotate, status=1)
            token.write_text("of-a-test\n")
            ika(*rotate)
            name = ika("master-key", "rotate")["config_key"]
            assert b"vault:v1:" in subprocess.check_output([IKA, "config-key", "get", name])
            with gateway("fresh") as (url, _):
                fresh = connect("s3", endpoint=url)
                token.write_text("expired")
                refused("ServiceUnavailable", fresh.get_object, Bucket=bucket, Key="k")
                token.write_text("of-a-test")
                assert fresh.get_object(Bucket=bucket, Key="k")["Body"].read() == b"secret"
            ika("master-key", "rotate", "--no-vault")
        finally:
            server.kill()
    assert read(bucket, "k") == b"secret"


main(globals())
