//! Disks and maintenance of managed hosts, in headless Chromium.

use std::{fs::File, path::Path, process::Command};

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tests_compat::{Browser, Tools, run};
use tests_daemons::{Processes, program};

use super::{
    page::{call, change, close, go, has_text, preview, refused, take_pictures},
    server::Server,
};

/// An empty file that stands for a disk.
fn disk(directory: &Path, name: &str) -> Result<String> {
    File::create(directory.join(name))?.set_len(1 << 30)?;
    Ok(directory.join(name).to_str().context("UTF-8")?.to_owned())
}

async fn is_refused_at_once(browser: &Browser, button: &str, fields: &[(&str, &str)], cause: &str) -> Result<()> {
    preview(browser, button, fields).await?;
    has_text(browser, "[data-step=edit] .refusal", cause).await?;
    take_pictures(browser, "dialog-refusal").await?;
    close(browser).await
}

#[tokio::test]
#[ignore = "moves data twice: ./dev test --long"]
async fn an_admin_changes_disks_and_maintains_hosts() -> Result<()> {
    let server = Server::start().await?;
    let Some(browser) = server.browser(&Tools::new()?).await? else { return Ok(()) };
    let root = server.scratch();
    let first = server.data();
    let second = root.join("two");
    let _daemons = Processes { folder: second.clone() };
    // Otherwise a second OSD raises the replica count, and is then needed.
    server.run(&["config-key", "rm", "host-planner/reduced_pool_size"])?;
    let token = server.json(&["auth", "join-token"])?;
    let monitor = client::Config::load(&first.join("ika.toml"))?.monitors[0].to_string();
    let mut join = Command::new(program()?);
    join.args([
        "join",
        "--host",
        "two",
        "--role",
        "osd",
        "--mon",
        &monitor,
        "--token",
        token["token"].as_str().context("a token")?,
    ]);
    run(join.arg("--data").arg(&second))?;

    go(&browser, "hosts").await?;
    check_maintenance(&browser, &server).await?;

    is_refused_at_once(&browser, "[data-osd='0'] [data-action=Retire]", &[], "cannot hold 1 replicas").await?;
    let (add, used) = ("#host-two header [data-action='Add OSD']", second.join("used"));
    std::fs::write(&used, "data".repeat(1 << 18))?;
    File::options().write(true).open(&used)?.set_len(1 << 30)?;
    is_refused_at_once(&browser, add, &[("device", used.to_str().context("UTF-8")?)], "not empty").await?;
    is_refused_at_once(&browser, add, &[("device", &disk(root, "elsewhere")?)], "expected a block device").await?;

    ensure!(call(&browser, "POST", "s3/buckets", json!({ "bucket": "kept", "owner": "root" })).await?.0 == 200);
    ensure!(call(&browser, "PUT", "s3/buckets/kept/object?key=a", json!("content")).await?.0 == 200);
    let fields = [("device", &*disk(&first, "new-disk")?)];
    change(&browser, "[data-osd='0'] [data-action=Replace]", &fields, "stop osd.0 and purge it").await?;
    has_text(&browser, "#host-one .operation[data-state=done]", "Replaced osd.0 with osd.1").await?;
    ensure!(call(&browser, "GET", "s3/buckets/kept/object?key=a", Value::Null).await? == (200, json!("content")));

    change(&browser, add, &[("device", &disk(&second, "added-disk")?)], "create an OSD on the empty device").await?;
    has_text(&browser, "#host-two .operation[data-state=done]", "Host two runs").await?;
    has_text(&browser, "#host-two header", "1 of 1 OSDs up").await?;
    has_text(&browser, "#host-two table", "added-disk").await?;
    take_pictures(&browser, "managed-hosts").await?;

    // The second host has no administrator's key.
    is_refused_at_once(&browser, "#host-two [data-action=Retire]", &[], "client.admin").await?;
    change(&browser, "[data-osd='1'] [data-action=Retire]", &[], "stop osd.1 and purge it").await?;
    has_text(&browser, "#host-one .operation[data-state=done]", "Retired osd.1").await?;
    ensure!(call(&browser, "GET", "s3/buckets/kept/object?key=a", Value::Null).await? == (200, json!("content")));
    Ok(())
}

async fn check_maintenance(browser: &Browser, server: &Server) -> Result<()> {
    preview(browser, "#host-one [data-action='Enter maintenance']", &[]).await?;
    refused(browser, "host one cannot stop").await?;
    let states = || server.json(&["host", "ls"]).map(|hosts| [0, 1].map(|host| hosts[host]["status"]["state"].clone()));
    change(browser, "#host-two [data-action='Enter maintenance']", &[], "No data moves").await?;
    ensure!(states()? == ["active", "maintenance"]);
    change(browser, "#host-two [data-action='Exit maintenance']", &[], "daemons start").await?;
    ensure!(states()? == ["active", "active"]);
    Ok(())
}
