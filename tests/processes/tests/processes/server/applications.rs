//! A server in MinIO's place: its variables, ports and probes, the root user's IAM calls, and keys for one bucket.

use std::{fs, path::Path, process::Command};

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tests_daemons::{Processes, program, temporary_folder};

use super::{Running, eventually, ika, in_own_network, refuses, stdout};

const S3: &str = "http://127.0.0.1:9000";
const ROOT: &str = "admin:a first secret";
const ANONYMOUS: &str = "";

/// Returns the status, and the reply with its headers. `key` is `ACCESS:SECRET`.
fn curl(key: &str, service: &str, arguments: &[&str], url: &str) -> Result<(u16, String)> {
    let mut curl = Command::new("curl");
    curl.args(["-sS", "--include", "--globoff", "--noproxy", "*", "--max-time", "60"]);
    if key != ANONYMOUS {
        curl.args(["--user", key, "--aws-sigv4", &format!("aws:amz:us-east-1:{service}")]);
    }
    let reply = String::from_utf8(stdout(curl.args(arguments).arg(url).output()?)?)?;
    Ok((reply.split(' ').nth(1).context("no status")?.parse()?, reply))
}

/// `request` is a method and a path.
fn expect(status: u16, key: &str, request: &str, arguments: &[&str]) -> Result<String> {
    let (method, path) = request.split_once(' ').context("no path")?;
    let arguments = [&["-X", method, "-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD"][..], arguments].concat();
    let (found, reply) = curl(key, "s3", &arguments, &format!("{S3}{path}"))?;
    ensure!(found == status, "{request} with the key {key:?}: expected {status}, found {reply}");
    Ok(reply)
}

fn iam(parameters: &[&str]) -> Result<String> {
    let arguments: Vec<&str> = parameters.iter().flat_map(|parameter| ["--data-urlencode", parameter]).collect();
    let (status, reply) = curl(ROOT, "iam", &arguments, &format!("{S3}/"))?;
    ensure!(status == 200, "{parameters:?}: {reply}");
    Ok(reply)
}

fn text_in<'a>(reply: &'a str, element: &str) -> Result<&'a str> {
    reply.split(&format!("<{element}>")).nth(1).and_then(|rest| rest.split('<').next()).context(reply.to_owned())
}

fn key_in(reply: &Value) -> String {
    ["access_key", "secret_key"].map(|name| reply[name].as_str().unwrap_or_default()).join(":")
}

fn minio(data: &Path, password: &str) -> Result<Command> {
    let mut command = Command::new(program()?);
    command.env("MINIO_UPDATE", "off");
    command.args(["minio", "server"]).arg(data).args([
        "--console-address",
        ":9001",
        "--bucket",
        "photos,minio",
        "--host",
        "one",
    ]);
    command.env("MINIO_ROOT_USER", "admin").env("MINIO_ROOT_PASSWORD", password).env("MINIO_DOMAIN", "s3.test");
    Ok(command)
}

fn check_probes(data: &Path) -> Result<()> {
    for name in ["live", "ready", "cluster"] {
        expect(200, ANONYMOUS, &format!("GET /minio/health/{name}"), &[])?;
    }
    expect(200, ROOT, "PUT /minio/health/live", &["-d", "private"])?;
    ensure!(expect(200, ROOT, "GET /minio/health/live", &[])?.ends_with("private"));
    ensure!(expect(200, ANONYMOUS, "GET /minio/health/live", &[])?.ends_with("ok\n"));
    expect(200, ROOT, "PUT /minio/health/live", &["-d", "public", "-H", "x-amz-acl: public-read"])?;
    ensure!(expect(200, ANONYMOUS, "GET /minio/health/live", &[])?.ends_with("public"));
    for url in ["http://[::1]:9000/-/health", "http://[::1]:9001/"] {
        ensure!(curl(ANONYMOUS, "", &[], url)?.0 == 200, "{url}");
    }
    ika(data, "health --probe").map(drop)
}

fn preflight(status: u16, origin: &str) -> Result<()> {
    let arguments = ["-H", &format!("Origin: {origin}"), "-H", "Access-Control-Request-Method: PUT"];
    expect(status, ANONYMOUS, "OPTIONS /photos/a", &arguments).map(drop)
}

fn check_root_manages_its_users(data: &Path) -> Result<()> {
    let statement = json!({ "Effect": "Allow", "Action": "s3:*", "Resource": "arn:aws:s3:::photos/*" });
    let document = format!("PolicyDocument={}", json!({ "Statement": statement }));
    let policy = iam(&["Action=CreatePolicy", "PolicyName=photos", &document])?;
    iam(&["Action=CreateUser", "UserName=web"])?;
    iam(&["Action=AttachUserPolicy", "UserName=web", &format!("PolicyArn={}", text_in(&policy, "Arn")?)])?;
    let created = iam(&["Action=CreateAccessKey", "UserName=web"])?;
    let access = text_in(&created, "AccessKeyId")?;
    let key = format!("{access}:{}", text_in(&created, "SecretAccessKey")?);
    expect(200, &key, "PUT /photos/web", &["-d", "text"])?;
    expect(403, &key, "PUT /minio/web", &["-d", "text"])?;
    expect(403, &key, "PUT /more", &[])?;
    ensure!(text_in(&iam(&["Action=ListUsers"])?, "UserName")? == "web");
    ika(data, &format!("s3 key rm {access}"))?;
    ensure!(!iam(&["Action=ListAccessKeys", "UserName=web"])?.contains(access));
    Ok(())
}

/// Returns the key, which may use `photos/app/`.
fn check_bucket_key(data: &Path) -> Result<String> {
    let empty = ika(data, "s3 key create --bucket photos --prefix=");
    ensure!(empty.as_ref().is_err_and(|error| format!("{error:#}").contains("it is empty")), "{empty:?}");
    let key = key_in(&ika(data, "s3 key create --bucket photos --prefix app/ --label app")?);
    expect(200, &key, "PUT /photos", &[])?;
    expect(200, &key, "PUT /photos/app/a", &["-d", "text"])?;
    expect(200, &key, "GET /photos?list-type=2&prefix=app%2F", &[])?;
    expect(403, &key, "GET /photos?list-type=2", &[])?;
    expect(403, &key, "GET /photos/web", &[])?;
    expect(200, ROOT, "GET /photos/app/a", &[])?;
    Ok(key)
}

/// Lets the account `other` upload an object to a bucket whose policy makes all objects public.
fn upload_to_public_bucket(bucket: &str, other: &str) -> Result<()> {
    let objects = format!("arn:aws:s3:::{bucket}/*");
    let statements = json!([
        { "Effect": "Allow", "Principal": { "AWS": "other" }, "Action": "s3:PutObject", "Resource": objects },
        { "Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": objects },
    ]);
    expect(204, ROOT, &format!("PUT /{bucket}?policy="), &["-d", &json!({ "Statement": statements }).to_string()])?;
    expect(200, other, &format!("PUT /{bucket}/upload"), &["-d", "text", "-H", "x-amz-acl: private"]).map(drop)
}

fn check_ownership(data: &Path, scratch: &Path) -> Result<()> {
    let other = key_in(&ika(data, "s3 user create other")?);
    expect(200, ROOT, "PUT /shared", &[])?;
    expect(200, ROOT, "PUT /explicit", &["-H", "x-amz-object-ownership: ObjectWriter"])?;
    fs::write(scratch.join("passphrase"), "a passphrase that is long enough")?;
    ika(data, &format!("remote add safe {0}/safe --passphrase-file {0}/passphrase", scratch.display()))?;
    ika(data, "backup create safe bucket:shared")?;
    ika(data, "backup restore safe bucket:shared --to bucket:restored")?;
    for (bucket, status) in [("shared", 200), ("restored", 200), ("explicit", 403)] {
        upload_to_public_bucket(bucket, &other)?;
        for key in [ROOT, ANONYMOUS] {
            expect(status, key, &format!("GET /{bucket}/upload"), &[])?;
        }
    }
    Ok(())
}

#[test]
fn the_first_start_stores_minios_region_and_turns_the_dashboard_off() -> Result<()> {
    in_own_network("applications::the_first_start_stores_minios_region_and_turns_the_dashboard_off", async {
        let directory = temporary_folder()?;
        let data = directory.path().join("data");
        let _processes = Processes { folder: data.clone() };
        let with = |variables: &[(&str, &str)]| -> Result<Command> {
            let mut command = minio(&data, "a first secret")?;
            command.envs(variables.iter().copied());
            Ok(command)
        };
        let check = || -> Result<()> {
            for (path, status) in [("", 404), ("api/session", 404), ("api/v1/status", 404), ("metrics", 200)] {
                ensure!(curl(ANONYMOUS, "", &[], &format!("http://127.0.0.1:9001/{path}"))?.0 == status, "/{path}");
            }
            ensure!(expect(200, ROOT, "GET /photos?location=", &[])?.contains("north"));
            Ok(())
        };
        let key = ("MINIO_KMS_SECRET_KEY", "name:key");
        refuses(&mut with(&[key])?, "cannot honor MINIO_KMS_SECRET_KEY")?;
        let first = Running::start(&mut with(&[("MINIO_BROWSER", "off"), ("MINIO_SITE_REGION", "north")])?).await?;
        ensure!(first.said().matches("ignoring MINIO_").count() == 1, "{}", first.said());
        check()?;
        first.stop()?;

        let second =
            Running::start(&mut with(&[key, ("MINIO_BROWSER", "on"), ("MINIO_SITE_REGION", "south")])?).await?;
        for name in ["KMS_SECRET_KEY", "BROWSER", "SITE_REGION"] {
            ensure!(second.said().contains(&format!("ignoring MINIO_{name}")), "{}", second.said());
        }
        check()?;
        second.stop()
    })
}

#[test]
fn a_server_takes_the_place_of_minio() -> Result<()> {
    in_own_network("applications::a_server_takes_the_place_of_minio", async {
        let directory = temporary_folder()?;
        let data = directory.path().join("data");
        let _processes = Processes { folder: data.clone() };
        fs::create_dir_all(data.join("traces"))?;
        let first = Running::start(&mut minio(&data, "a first secret")?).await?;
        ensure!(first.said().contains("ignoring MINIO_UPDATE"), "{}", first.said());
        ensure!(expect(200, ROOT, "GET /", &["-H", "Host: traces.s3.test"])?.contains("<ListBucketResult"));
        expect(204, ROOT, "DELETE /traces", &[])?;
        // This needs the partitioned tables, like a migration or a restore.
        ika(&data, "s3 user assign-id root")?;
        check_probes(&data)?;
        preflight(200, "https://any.test")?;
        check_root_manages_its_users(&data)?;
        let key = check_bucket_key(&data)?;
        let metrics = || curl(ANONYMOUS, "", &[], "http://127.0.0.1:9001/metrics").map(|(_, text)| text);
        metrics()?;
        check_ownership(&data, directory.path())?;
        eventually("the metrics have the bucket, and the key's use is stored", || {
            ensure!(metrics()?.contains("ika_s3_bucket_size_bytes{bucket=\"photos\"} 8\n"));
            let keys = ika(&data, "s3 key ls")?;
            let found = keys.as_array().into_iter().flatten().find(|key| key["iam_user"] == "app");
            ensure!(
                found.is_some_and(|key| key["scope"]["prefix"] == "app/" && key["last_used_ms"].is_u64()),
                "{keys}"
            );
            Ok(())
        })
        .await?;
        ika(&data, &format!("s3 key rm {}", key.split(':').next().unwrap_or_default()))?;
        stdout(Command::new(program()?).args(["down", "--only", "s3.one", "--data"]).arg(&data).output()?)?;
        ika(&data, "health")?;
        ensure!(ika(&data, "health --probe").is_err(), "the probe succeeds without a gateway");
        first.stop()?;

        let second = Running::spawn(minio(&data, "a second secret")?.args(["--cors-origin", "https://app.test"]))?;
        eventually("the gateway is healthy", || expect(200, ANONYMOUS, "GET /-/health", &[]).map(drop)).await?;
        expect(403, ROOT, "GET /", &[])?;
        expect(200, "admin:a second secret", "GET /photos/app/a", &[])?;
        expect(403, &key, "GET /photos/app/a", &[])?;
        preflight(403, "https://any.test")?;
        preflight(200, "https://app.test")?;
        let other = ika(&data, "s3 key create --bucket photos")?;
        second.stop()?;
        let access = other["access_key"].as_str().unwrap_or_default();
        refuses(minio(&data, "a third secret")?.env("MINIO_ROOT_USER", access), "has that access key")
    })
}

#[test]
fn a_server_in_a_mount_of_root_runs_as_another_user() -> Result<()> {
    use std::os::unix::fs::{MetadataExt, PermissionsExt};

    if !nix::unistd::geteuid().is_root() {
        tests_kit::skip("only root can change its user");
        return Ok(());
    }
    in_own_network("applications::a_server_in_a_mount_of_root_runs_as_another_user", async {
        let directory = temporary_folder()?;
        let data = directory.path().join("data");
        let _processes = Processes { folder: data.clone() };
        fs::create_dir_all(data.join("photos"))?;
        fs::set_permissions(&data, fs::Permissions::from_mode(0o755))?;
        let server_of = |user: &str| {
            // The program and its libraries may be in root's home.
            let mut command = Command::new("setpriv");
            command.args(["--inh-caps=+dac_read_search", "--ambient-caps=+dac_read_search"]);
            command.args(["--securebits=+no_setuid_fixup", "--reuid", user]).arg(program()?).arg("server").arg(&data);
            command.env("MINIO_ROOT_USER", "admin").env("MINIO_ROOT_PASSWORD", "a first secret");
            anyhow::Ok(command)
        };
        refuses(&mut server_of("65532")?, "`user: \"0:0\"` and the variable `IKA_RUN_AS=65532`")?;
        refuses(server_of("1000")?.env("IKA_RUN_AS", "65532"), "expected a start as root")?;
        fs::write(data.join("photos/old"), "")?;
        refuses(server_of("0")?.env("IKA_RUN_AS", "65532"), "expected a directory without files")?;
        ensure!(data.metadata()?.uid() == 0);
        fs::remove_file(data.join("photos/old"))?;

        let [disk, fstab] = ["disk", "fstab"].map(|name| directory.path().join(name));
        fs::write(&fstab, format!("UUID=1 {} xfs nofail\n", disk.display()))?;
        stdout(Command::new("mount").arg("--bind").arg(&fstab).arg("/etc/fstab").output()?)?;
        refuses(super::server(&[&disk.join("ika")])?.env("IKA_RUN_AS", "65532"), "is not mounted")?;
        ensure!(!disk.exists());

        for request in ["PUT /photos/new", "GET /photos/new"] {
            let running = Running::start(server_of("0")?.env("IKA_RUN_AS", "65532")).await?;
            expect(200, ROOT, request, &["-d", ""])?;
            running.stop()?;
        }
        let others = stdout(Command::new("find").arg(&data).args(["!", "-uid", "65532"]).output()?)?;
        ensure!(others.is_empty(), "{}", String::from_utf8_lossy(&others));
        Ok(())
    })
}
