//! An S3 user in the dashboard, in headless Chromium.

use std::{fs, path::Path, process::Command, time::Duration};

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tests_compat::{Browser, Tool, Tools, get_text, run};
use tests_daemons::{TestCluster, eventually_within};

use super::{
    OSD_BYTES,
    page::{
        FILE_NAME, call, change, click, go, has_text, is_signed_out, preview, refused, shows, sign_out, status,
        submit_login, take_pictures,
    },
    url_of,
};

const NONE: Value = Value::Null;

/// The gateway, as an S3 client with one key sees it.
pub struct Curl<'a> {
    pub program: &'a Path,
    pub endpoint: String,
    pub access: String,
    pub secret: String,
}

impl Curl<'_> {
    pub fn send(&self, service: &str, path: &str, arguments: &[&str]) -> Result<String> {
        let mut curl = Command::new(self.program);
        curl.args(["-sS", "--fail-with-body", "--noproxy", "*", "--user", &format!("{}:{}", self.access, self.secret)]);
        curl.args(["--aws-sigv4", &format!("aws:amz:us-east-1:{service}")]);
        curl.args(["-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD"].iter().filter(|_| service == "s3"));
        Ok(String::from_utf8(run(curl.args(arguments).arg(format!("{}/{path}", self.endpoint)))?.stdout)?)
    }

    fn iam(&self, fields: &[&str]) -> Result<String> {
        self.send("iam", "", &fields.iter().flat_map(|field| ["--data-urlencode", field]).collect::<Vec<_>>())
    }
}

fn user<'a>(cluster: &TestCluster, program: &'a Path, name: &str) -> Result<Curl<'a>> {
    let variables = cluster.ika_json(&["s3", "env", "--user", name])?;
    let text = |name: &str| variables[name].as_str().map(str::to_owned).with_context(|| format!("no {name}"));
    Ok(Curl {
        program,
        endpoint: text("AWS_ENDPOINT_URL")?,
        access: text("AWS_ACCESS_KEY_ID")?,
        secret: text("AWS_SECRET_ACCESS_KEY")?,
    })
}

pub async fn sign_in(browser: &Browser, access: &str, secret: &str, name: &str) -> Result<()> {
    submit_login(browser, access, secret).await?;
    has_text(browser, "#user", &format!("{name} · S3 user")).await
}

async fn upload(browser: &Browser, file: &Path, content: &[u8], effect: &str) -> Result<()> {
    fs::write(file, content)?;
    change(browser, "[data-action=Upload]", &[("file", file.to_str().context("UTF-8")?)], effect).await.map(drop)
}

#[tokio::test]
async fn an_s3_user_manages_what_its_permissions_allow() -> Result<()> {
    let (tools, cluster) = (Tools::new()?, TestCluster::start_with_s3(1, 1, OSD_BYTES).await?);
    let url = url_of(&cluster.connect().await?).await?;
    let Some(curl) = tools.find(Tool::Curl) else { return Ok(()) };
    let Some(browser) = Browser::start(&tools, cluster.scratch()).await? else { return Ok(()) };
    let (ada, bob) = (user(&cluster, &curl, "ada")?, user(&cluster, &curl, "bob")?);
    bob.send("s3", "private", &["-X", "PUT"])?;
    bob.send("s3", "private/file", &["-X", "PUT", "-d", "of bob"])?;
    browser.open(&url).await?;
    submit_login(&browser, &ada.access, &bob.secret).await?;
    has_text(&browser, ".refusal", "incorrect password").await?;
    sign_in(&browser, &ada.access, &ada.secret, "ada").await?;
    browser.console_errors().await?;

    change(&browser, "[data-action='Create bucket']", &[("bucket", "photos")], "private").await?;
    shows(&browser, "photos").await?;
    ensure!(browser.value("document.body.innerText.includes('private')").await? == false);
    take_pictures(&browser, "user-buckets").await?;
    check_versions_and_links(&browser, &cluster, &ada).await?;
    check_settings(&browser, &ada).await?;
    let errors = browser.console_errors().await?;
    ensure!(errors.is_empty() && browser.value("window.injected").await?.is_null(), "{errors:?}");
    check_limits(&browser, &bob).await?;
    check_iam_user(&browser, &ada).await?;
    check_keys(&browser, &cluster, &ada).await
}

async fn check_versions_and_links(browser: &Browser, cluster: &TestCluster, ada: &Curl<'_>) -> Result<()> {
    go(browser, "s3/photos//settings").await?;
    change(browser, "[data-action=Enable]", &[], "stay as old versions").await?;
    go(browser, "s3/photos").await?;
    let file = cluster.scratch().join(FILE_NAME);
    upload(browser, &file, b"first", "5 B will be stored").await?;
    upload(browser, &file, b"second", "replacing an object of 5 B").await?;
    shows(browser, "6 B").await?;
    let share = async |lifetime| -> Result<String> {
        let fields = [("lifetime", lifetime), ("endpoint", ada.endpoint.as_str())];
        change(browser, "[data-action=Share]", &fields, "Anyone with the link").await?.pop().context("no link")
    };
    let (brief, link) = (share("1s").await?, share("2h").await?);
    ensure!(get_text(&link).await? == "second" && link.contains("X-Amz-Expires=7200&"), "{link}");
    preview(browser, "[data-action=Share]", &[("lifetime", "8d"), ("endpoint", &ada.endpoint)]).await?;
    refused(browser, "expected 1s to 7d").await?;
    ensure!(browser.console_errors().await?.len() == 1);
    let kinds = "fetch(document.querySelector('a[download]').href).then(({ headers }) => [...headers].flat().join())";
    let headers = browser.value(kinds).await?.to_string();
    ensure!(
        ["attachment", "application/octet-stream", "nosniff"].iter().all(|value| headers.contains(value)),
        "{headers}"
    );

    change(browser, "[data-action=Delete]", &[], "6 B will be deleted").await?;
    shows(browser, "No objects").await?;
    go(browser, "s3/photos//versions").await?;
    shows(browser, "deleted").await?;
    take_pictures(browser, "user-versions").await?;
    change(browser, "tbody tr:nth-child(3) [data-action=Restore]", &[], "becomes current").await?;
    ensure!(get_text(&link).await? == "first");
    browser.wait_until("document.querySelectorAll('[data-version]').length === 4").await?;
    change(browser, "tbody tr:nth-child(3) [data-action=Delete]", &[], "6 B will be destroyed").await?;
    let versions = ada.send("s3", "photos?versions=", &[])?;
    ensure!(versions.matches("<Size>5<").count() == 2 && !versions.contains("<Size>6<"), "{versions}");

    // More than one part.
    go(browser, "s3/photos").await?;
    let content: String = (0..4_400_000).map(|number| format!("{number:07} ")).collect();
    upload(browser, &cluster.scratch().join("large.txt"), content.as_bytes(), "will be stored as large.txt").await?;
    ensure!(ada.send("s3", "photos/large.txt", &[])? == content);
    let head = ada.send("s3", "photos/large.txt", &["-I"])?;
    ensure!(head.contains("text/plain") && head.contains("-2\""), "{head}");
    shows(browser, "large.txt").await?;
    take_pictures(browser, "user-objects").await?;
    eventually_within("the brief link has expired", Duration::from_secs(20), async || {
        let reply = get_text(&brief).await;
        ensure!(reply.as_ref().is_err_and(|error| error.to_string().contains("403")), "{reply:?}");
        Ok(())
    })
    .await
}

async fn check_settings(browser: &Browser, ada: &Curl<'_>) -> Result<()> {
    // A rule that the dashboard cannot create must survive its changes.
    let rule = "<ID>tagged</ID><Status>Disabled</Status><Filter><And><Prefix>a&amp;b</Prefix><Tag><Key>k</Key><Value>v</Value>\
        </Tag></And></Filter><Expiration><Days>9</Days></Expiration>";
    let document = format!("<LifecycleConfiguration><Rule>{rule}</Rule></LifecycleConfiguration>");
    ada.send("s3", "photos?lifecycle=", &["-X", "PUT", "--data-binary", &document])?;
    let before = ada.send("s3", "photos?lifecycle=", &[])?;
    go(browser, "s3/photos//settings").await?;
    shows(browser, "prefix a&b, tag k=v").await?;
    let fields = [("id", "<old>"), ("prefix", "logs/"), ("expire_days", "30"), ("noncurrent_days", "7")];
    change(browser, "[data-action='Add rule']", &fields, "Delete objects after 30 days").await?;
    shows(browser, "Destroy old versions after 7 days").await?;
    let stored = ada.send("s3", "photos?lifecycle=", &[])?;
    ensure!(["<Days>30<", "<NoncurrentDays>7<", "<Prefix>logs/<"].iter().all(|part| stored.contains(part)), "{stored}");

    let anonymous = format!("{}/photos/large.txt", ada.endpoint);
    ensure!(get_text(&anonymous).await.is_err());
    change(browser, "[data-action='Make public']", &[("prefix", "large")], "without a key").await?;
    shows(browser, "arn:aws:s3:::photos/large*").await?;
    get_text(&anonymous).await?;
    take_pictures(browser, "user-settings").await?;
    change(browser, "#s3-lifecycle tr:nth-child(2) [data-action=Remove]", &[], "other rules stay").await?;
    ensure!(ada.send("s3", "photos?lifecycle=", &[])? == before);

    preview(browser, "#s3-policy [data-action=Edit]", &[("policy", "{}")]).await?;
    refused(browser, "MalformedPolicy").await?;
    // Conditions see the browser's address and its lack of TLS.
    let condition = json!({ "IpAddress": { "aws:SourceIp": "127.0.0.1" }, "Bool": { "aws:SecureTransport": "false" } });
    let deny = json!({ "Effect": "Deny", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::photos/*", "Condition": condition });
    let policy = json!({ "Version": "2012-10-17", "Statement": [deny] }).to_string();
    change(browser, "#s3-policy [data-action=Edit]", &[("policy", &policy)], "replaces the current one").await?;
    ensure!(status(browser, "GET", "s3/buckets/photos/object?key=large.txt", NONE).await? == 403);
    change(browser, "#s3-policy [data-action=Remove]", &[], "stop applying").await?;
    shows(browser, "No bucket policy").await?;
    ensure!(browser.console_errors().await?.len() == 2, "the two refusals are the only errors");
    Ok(())
}

/// An S3 user reaches neither the cluster nor the buckets and keys of others.
async fn check_limits(browser: &Browser, bob: &Curl<'_>) -> Result<()> {
    let (_, description) = call(browser, "GET", "openapi.json", NONE).await?;
    let mut refused = 0;
    for (path, methods) in description["paths"].as_object().context("paths")? {
        let is_own = ["/s3/buckets", "/s3/bucket-keys", "/s3/keys", "/s3/endpoint", "/s3/public"]
            .iter()
            .any(|own| path.starts_with(own));
        for method in methods.as_object().context("methods")?.keys().filter(|_| !is_own) {
            let route = path[1..].replace(['{', '}'], "");
            ensure!(status(browser, &method.to_uppercase(), &route, NONE).await? == 403, "{method} {path}");
            refused += 1;
        }
    }
    ensure!(refused > 50 && browser.value("fetch('api/events').then((reply) => reply.status)").await? == 403);
    let link = json!({ "key": "file", "lifetime": "1h", "endpoint": bob.endpoint });
    for (method, route, body) in [
        ("GET", "buckets/private/objects", NONE),
        ("GET", "buckets/private/versions", NONE),
        ("GET", "buckets/private/object?key=file", NONE),
        ("PUT", "buckets/private/object?key=file", json!("of ada")),
        ("DELETE", "buckets/private/object?key=file", NONE),
        ("POST", "buckets/private/link", link),
        ("POST", "buckets/private/uploads", json!({ "key": "file" })),
        ("POST", "buckets/private/versioning", json!({ "status": "Enabled" })),
        ("GET", "buckets/private/policy", NONE),
        ("GET", "buckets/private/lifecycle", NONE),
        ("DELETE", "buckets/private", NONE),
        ("POST", "buckets", json!({ "bucket": "planted", "owner": "bob" })),
        ("POST", "keys", json!({ "user": "bob" })),
    ] {
        let (status, reply) = call(browser, method, &format!("s3/{route}"), body).await?;
        ensure!(status == 403, "{method} {route}: {status} {reply}");
    }
    ensure!(status(browser, "DELETE", &format!("s3/keys/{}", bob.access), NONE).await? == 404);
    ensure!(status(browser, "DELETE", "s3/buckets/photos/object?key=", NONE).await? == 400);
    ensure!(bob.send("s3", "private/file", &[])? == "of bob");
    Ok(())
}

/// An IAM user has its own permissions, not those of its account.
async fn check_iam_user(browser: &Browser, ada: &Curl<'_>) -> Result<()> {
    let allow = json!({ "Effect": "Allow", "Action": ["s3:ListBucket", "iam:ListAccessKeys"], "Resource": "*" });
    let policy = format!("PolicyDocument={}", json!({ "Version": "2012-10-17", "Statement": [allow] }));
    ada.iam(&["Action=CreateUser", "UserName=lister"])?;
    ada.iam(&["Action=PutUserPolicy", "UserName=lister", "PolicyName=list", &policy])?;
    let key = ada.iam(&["Action=CreateAccessKey", "UserName=lister"])?;
    let field = |name: &str| key.split(&format!("<{name}>")).nth(1)?.split('<').next();
    let (access, secret) = field("AccessKeyId").zip(field("SecretAccessKey")).context("no key")?;
    sign_out(browser).await?;
    sign_in(browser, access, secret, "ada/lister").await?;
    has_text(browser, "#s3-buckets .refusal", "AccessDenied").await?;
    browser.type_into("[name=place]", "photos\u{e007}").await?;
    shows(browser, "large.txt").await?;
    ensure!(status(browser, "GET", "s3/buckets/photos/object?key=large.txt", NONE).await? == 403);
    let (_, keys) = call(browser, "GET", "s3/keys", NONE).await?;
    ensure!(keys["result"][0]["access_key"] == access && keys["result"][1].is_null(), "{keys}");
    ensure!(status(browser, "POST", "s3/keys", NONE).await? == 403);
    sign_out(browser).await
}

async fn check_keys(browser: &Browser, cluster: &TestCluster, ada: &Curl<'_>) -> Result<()> {
    sign_in(browser, &ada.access, &ada.secret, "ada").await?;
    click(browser, ".tabs [href='#/keys']").await?;
    let created = change(browser, "[data-action='Create key']", &[], "all permissions").await?;
    let [access, secret] = &created[..] else { anyhow::bail!("{created:?}") };
    shows(browser, access).await?;
    take_pictures(browser, "user-keys").await?;
    sign_out(browser).await?;
    sign_in(browser, access, secret, "ada").await?;
    go(browser, "keys").await?;
    change(browser, "[data-action=Remove]", &[], "stop working").await?;
    let log = cluster.ika_json(&["log", "last", "1000"])?.to_string();
    ensure!(
        log.contains(&format!("audit: S3 user ada (key {access}) from 127.0.0.1: DELETE /api/v1/s3/keys/")),
        "{log}"
    );
    ensure!(!log.contains(secret) && !log.contains(&ada.secret));
    ensure!(cluster.ika(&["s3", "user", "suspend", "ada"])?.status.success());
    is_signed_out(browser).await?;

    // An administrator sees the keys of a user, and acts as a bucket's owner.
    super::page::sign_in(browser, "admin", &cluster.dashboard_password()?).await?;
    go(browser, "keys/ada").await?;
    shows(browser, access).await?;
    ensure!(browser.value(&format!("document.body.innerText.includes('{}')", ada.access)).await? == false);
    let link = json!({ "key": "file", "lifetime": "1h", "endpoint": ada.endpoint });
    let (_, reply) = call(browser, "POST", "s3/buckets/private/link", link).await?;
    ensure!(get_text(reply["result"]["url"].as_str().with_context(|| reply.to_string())?).await? == "of bob");
    go(browser, "s3/private//settings").await?;
    change(browser, "[data-action='Add rule']", &[("id", "parts"), ("abort_days", "1")], "after 1 day").await?;
    shows(browser, "Abort incomplete uploads").await
}
