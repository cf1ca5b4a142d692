//! A server's buckets, images, volumes and S3 requests, and the tables that list them, in headless Chromium.

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tests_compat::{Browser, Tool, Tools, run};
use tests_daemons::program;

use super::{
    page::{call, change, click, go, has_text, preview, refused, sign_out, status, take_pictures},
    s3_users::{Curl, sign_in},
    server::Server,
};

/// Replaces the list of buckets with 10,000 in pages of 500. Only every second bucket has been measured.
const MANY_BUCKETS: &str = "const send = window.send = window.fetch;
window.fetch = async (target, options) => {
    const url = new URL(target, location.href);
    if (!url.pathname.endsWith('/s3/buckets')) return send(target, options);
    const first = Number(url.searchParams.get('after')?.slice(2) ?? 0) + 1;
    const row = (n) => ({ name: `b-${n}`, owner: 'root', created_ms: n, objects: n, bytes: n * 1000,
        ...(n % 2 && { current_bytes: n * 900, noncurrent_bytes: n * 100, uploads: 0, upload_bytes: 0 }) });
    const result = Array.from({ length: 500 }, (_, index) => row(first + index));
    return Response.json({ message: first < 9500 ? 'cut' : '', result });
}";

#[tokio::test]
async fn a_server_shows_its_users_data_and_requests() -> Result<()> {
    let tools = Tools::new()?;
    let Some(curl) = tools.find(Tool::Curl) else { return Ok(()) };
    let server = Server::start().await?;
    let root = server.root_client(&curl);
    root.send("s3", "photos", &["-X", "PUT", "-H", "x-amz-bucket-object-lock-enabled: true"])?;
    root.send("s3", "logs", &["-X", "PUT"])?;
    // Objects this small are stored in the index, so the pools do not count them.
    root.send("s3", "photos/[1-30]", &["-X", "PUT", "-d", "ten bytes."])?;
    ensure!(root.send("s3", "photos/absent", &[]).is_err());
    server.run(&["image", "create", "disk1", "--size", "1G"])?;
    server.run(&["fs", "volume", "create", "home"])?;
    let Some(browser) = server.browser(&tools).await? else { return Ok(()) };

    go(&browser, "overview").await?;
    has_text(&browser, "#buckets", "2buckets30objects300Bstored").await?;
    has_text(&browser, "#image-totals", "disk1 1.00 GiB").await?;
    has_text(&browser, "#volume-totals", "home").await?;
    has_text(&browser, "#client-errors", "1client").await?;
    has_text(&browser, "#uploaded", "300B").await?;
    take_pictures(&browser, "server-data").await?;
    go(&browser, "cluster").await?;
    has_text(&browser, "#gateways", "s3.one").await?;
    ensure!(browser.value("document.querySelector('#capacity').textContent.includes('objects')").await? == false);
    go(&browser, "activity").await?;
    has_text(&browser, "#s3-operations tbody tr", "PutObject30").await?;
    has_text(&browser, "#s3-errors", "NoSuchKey1").await?;
    has_text(&browser, "#s3-bucket_requests tbody tr", "photos").await?;

    // Without its socket, the gateway is like one on another host.
    let sockets = client::Config::load(&server.data().join("ika.toml"))?.sockets_directory();
    std::fs::remove_file(sockets.join("s3.one.asok"))?;
    root.send("s3", "photos/1", &["-I"])?;
    has_text(&browser, "#s3-operations", "HeadObject1").await?;
    ensure!(server.json(&["tell", "s3.*", "status"])?["s3.one"]["name"] == "s3.one");

    check_tables(&browser).await?;
    check_safeguards(&browser, &server, &root).await?;
    run(std::process::Command::new(program()?).args(["down", "--only", "s3.one", "--data"]).arg(server.data()))?;
    go(&browser, "overview").await?;
    has_text(&browser, "#s3-requests", "s3.one is not counted").await?;
    go(&browser, "cluster").await?;
    has_text(&browser, "#gateways", "not running").await?;
    check_other_user(&browser, &server).await
}

async fn check_tables(browser: &Browser) -> Result<()> {
    let begins_with = async |name: &str| {
        browser.wait_until(&format!("document.querySelector('#s3-buckets td a')?.textContent === '{name}'")).await
    };
    browser.run(MANY_BUCKETS).await?;
    go(browser, "s3").await?;
    has_text(browser, ".pager", "1–50 of 10,000").await?;
    for (button, first) in [
        ("[data-page=Next]", "b-51"),
        ("[data-sort=Size]", "b-10000"),
        ("[data-sort='Old versions']", "b-9999"),
        ("[data-sort='Old versions']", "b-1"),
        ("[data-page=Next]", "b-101"),
    ] {
        click(browser, button).await?;
        begins_with(first).await?;
    }
    browser.type_into("#s3-buckets [type=search]", "B-77").await?;
    has_text(browser, ".pager", "1–50 of 111").await?;
    take_pictures(browser, "many-buckets").await?;
    browser.type_into("#s3-buckets [type=search]", "x").await?;
    has_text(browser, "#s3-buckets", "No row matches").await?;
    browser.run("window.fetch = window.send").await.map(drop)
}

async fn check_safeguards(browser: &Browser, server: &Server, root: &Curl<'_>) -> Result<()> {
    go(browser, "s3/logs//settings").await?;
    for (card, text) in [("quota", "no limit"), ("encryption", "off"), ("lock", "off"), ("replication", "No rules")] {
        has_text(browser, &format!("#s3-{card}"), text).await?;
    }
    let mut add = server.command()?;
    add.env("AWS_ACCESS_KEY_ID", &root.access).env("AWS_SECRET_ACCESS_KEY", &root.secret);
    run(add.args(["remote", "add", "west", &format!("s3:{}", root.endpoint), "--for-replication"]))?;
    server.run(&["s3", "replication", "allow", "west", "--user", "root"])?;
    let encryption = "<Rule><ApplyServerSideEncryptionByDefault><SSEAlgorithm>AES256</SSEAlgorithm>\
        </ApplyServerSideEncryptionByDefault></Rule>";
    let lock = "<ObjectLockEnabled>Enabled</ObjectLockEnabled>\
        <Rule><DefaultRetention><Mode>GOVERNANCE</Mode><Days>30</Days></DefaultRetention></Rule>";
    let replication = "<Role>arn:aws:iam:::role/west</Role><Rule><Status>Enabled</Status>\
        <DeleteMarkerReplication><Status>Disabled</Status></DeleteMarkerReplication>\
        <Filter><Prefix>raw/</Prefix></Filter><Destination><Bucket>arn:aws:s3:::logs</Bucket></Destination></Rule>";
    for (path, name, content) in [
        ("logs?versioning=", "Versioning", "<Status>Enabled</Status>"),
        ("photos?encryption=", "ServerSideEncryption", encryption),
        ("photos?object-lock=", "ObjectLock", lock),
        ("photos?replication=", "Replication", replication),
    ] {
        root.send("s3", path, &["-X", "PUT", "-d", &format!("<{name}Configuration>{content}</{name}Configuration>")])?;
    }
    go(browser, "s3/photos//settings").await?;
    has_text(browser, "#s3-encryption", "SSE-S3").await?;
    has_text(browser, "#s3-lock", "locked for 30 days").await?;
    has_text(browser, "#s3-replication", "prefix raw/west/logsup to date").await?;
    let set = "[data-action='Set quota']";
    change(browser, set, &[("max_size", "1M"), ("max_objects", "40")], "QuotaExceeded").await?;
    has_text(browser, "#s3-quota", "300 B of 1.00 MiB").await?;
    change(browser, set, &[("max_size", "none")], "QuotaExceeded").await?;
    has_text(browser, "#s3-quota", "no limitObjects30 of 40").await?;
    ensure!(server.json(&["s3", "quota", "get", "--bucket", "photos"])?["max_objects"] == 40);
    let errors = browser.console_errors().await?;
    ensure!(errors.is_empty(), "{errors:?}");
    take_pictures(browser, "bucket-safeguards").await?;
    preview(browser, set, &[("max_objects", "many")]).await?;
    refused(browser, "invalid max_objects").await
}

/// An S3 user sees the quota of its own bucket, cannot change it, and learns nothing about other buckets.
async fn check_other_user(browser: &Browser, server: &Server) -> Result<()> {
    let ada = server.json(&["s3", "user", "create", "ada"])?;
    sign_out(browser).await?;
    let text = |name: &str| ada[name].as_str().context("no key");
    sign_in(browser, text("access_key")?, text("secret_key")?, "ada").await?;
    ensure!(status(browser, "POST", "s3/buckets", json!({ "bucket": "notes" })).await? == 200);
    let (_, quota) = call(browser, "GET", "s3/buckets/notes/quota", Value::Null).await?;
    ensure!(quota["result"]["bucket"]["size"] == 0, "{quota}");
    ensure!(status(browser, "POST", "s3/buckets/notes/quota", json!({ "max_size": "none" })).await? == 403);
    ensure!(status(browser, "GET", "s3/gateways", Value::Null).await? == 403);
    for name in ["quota", "encryption", "lock", "replication"] {
        ensure!(status(browser, "GET", &format!("s3/buckets/photos/{name}"), Value::Null).await? == 403, "{name}");
    }
    Ok(())
}
