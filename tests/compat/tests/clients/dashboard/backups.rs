//! Setting up, browsing and restoring backups, in headless Chromium.

use std::process::Command;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tests_compat::{Browser, Tool, Tools, run};
use tests_daemons::program;

use super::{
    page::{call, change, click, close, fits_a_phone, go, has_text, preview, refused, take_pictures},
    s3_users::Curl,
    server::Server,
};

const PASSPHRASE: &str = "a never-shown passphrase";
/// A key that a command would take for an option, and a page for markup.
const KEY: &str = "--force <b>a";

#[tokio::test]
async fn an_admin_sets_up_browses_and_restores_backups() -> Result<()> {
    let tools = Tools::new()?;
    let Some(curl) = tools.find(Tool::Curl) else { return Ok(()) };
    let server = Server::start().await?;
    let root = server.root_client(&curl);
    for bucket in ["photos", "vault"] {
        root.send("s3", bucket, &["-X", "PUT"])?;
    }
    root.send("s3", "photos/album/[1-3]", &["-X", "PUT", "-d", "first"])?;
    let Some(browser) = server.browser(&tools).await? else { return Ok(()) };
    let object = "s3/buckets/photos/object?key=--force%20%3Cb%3Ea";
    ensure!(call(&browser, "PUT", object, json!("odd")).await?.0 == 200);

    grant(&browser, &server).await?;
    set_up(&browser, &server, &root).await?;
    restore(&browser, &root).await?;
    check_refusals(&browser, &server).await?;
    let log = server.json(&["log", "last", "1000"])?.to_string();
    ensure!(log.contains("passphrase_secret") && !log.contains(PASSPHRASE) && !log.contains(&root.secret), "{log}");

    go(&browser, "backups").await?;
    preview(&browser, "#remotes tr:last-child [data-action=Remove]", &[]).await?;
    refused(&browser, "job `nightly` uses the remote").await?;
    change(&browser, "#schedules [data-action=Remove]", &[], "no further backups").await?;
    change(&browser, "#remotes tr:last-child [data-action=Remove]", &[], "backups stay").await?;
    ensure!(server.json(&["remote", "ls"])?.as_array().map(Vec::len) == Some(1));

    server.run(&["auth", "rm", "client.dashboard"])?;
    ensure!(call(&browser, "GET", "remotes", Value::Null).await?.0 == 403);
    has_text(&browser, "#grant", "needs a key").await
}

/// Nothing works until the operator has run the command that the page shows.
async fn grant(browser: &Browser, server: &Server) -> Result<()> {
    go(browser, "backups").await?;
    has_text(browser, "#grant", "full control").await?;
    take_pictures(browser, "backups-grant").await?;
    let remote = json!({ "name": "early", "location": server.scratch().join("early"), "passphrase_secret": "a" });
    let (status, reply) = call(browser, "POST", "remotes", remote).await?;
    ensure!(status == 404 && !server.scratch().join("early").exists(), "{reply}");
    let line = browser.value("document.querySelector('#grant input').value").await?;
    let script = format!("ika() {{ \"$0\" \"$@\"; }}; {}", line.as_str().context("no command")?);
    run(Command::new("sh").args(["-c", &script]).arg(program()?).env("IKA_CONFIG", server.data().join("ika.toml")))?;
    go(browser, "jobs").await?;
    go(browser, "backups").await?;
    has_text(browser, "#remotes", "No remotes").await
}

async fn set_up(browser: &Browser, server: &Server, root: &Curl<'_>) -> Result<()> {
    let (add, directory) = ("[data-action='Add directory']", server.scratch().join("usb").display().to_string());
    let mut fields =
        [("name", "usb"), ("location", &*directory), ("passphrase_secret", PASSPHRASE), ("again", "other")];
    ensure!(preview(browser, add, &fields).await?.contains("passphrases differ"));
    close(browser).await?;
    fields[3].1 = PASSPHRASE;
    change(browser, add, &fields, "no backup can be restored without it").await?;
    has_text(browser, "#remotes", &directory).await?;

    preview(browser, "[data-action='Add schedule']", &[("every", "often")]).await?;
    refused(browser, "invalid duration `often`").await?;
    change(browser, "[data-action='Add schedule']", &[], "Everything will be backed up to usb").await?;
    has_text(browser, "#backup", "3 of 3 sources").await?;

    let url = format!("{}/vault", root.endpoint);
    let keys = [("name", "offsite"), ("location", &*url), ("access_key", &*root.access), ("secret", &*root.secret)];
    change(browser, "[data-action='Add S3 bucket']", &[&keys[..], &fields[2..]].concat(), &url).await?;
    has_text(browser, "#remotes", &format!("s3:{url}")).await?;
    ensure!(root.send("s3", "vault?list-type=2", &[])?.contains("<Key>config</Key>"));
    take_pictures(browser, "backups-set-up").await?;
    fits_a_phone(browser, "backups-set-up").await
}

/// Restores through the dialog, and waits until the list has that many restores and the newest has the state.
async fn restore_as(browser: &Browser, row: &str, fields: &[(&str, &str)], count: u32, state: &str) -> Result<()> {
    change(browser, &format!("{row} [data-action=Restore]"), fields, "will be written to").await?;
    let states = "document.querySelectorAll('#restores [data-state]')";
    browser
        .wait_until(&format!("{states}.length === {count} && {states}[0].dataset.state === '{state}'"))
        .await
        .map(drop)
}

async fn restore(browser: &Browser, root: &Curl<'_>) -> Result<()> {
    root.send("s3", "photos/album/2", &["-X", "PUT", "-d", "second"])?;
    click(browser, "[href='#/backups/usb']").await?;
    restore_as(browser, "[data-source='bucket:photos']", &[], 1, "done").await?;
    ensure!(root.send("s3", "photos-restored/album/2", &[])? == "first");
    take_pictures(browser, "backups-list").await?;
    fits_a_phone(browser, "backups-list").await?;

    click(browser, "[data-source='bucket:photos'] a").await?;
    has_text(browser, "#backup-files", "album/15 B").await?;
    restore_as(browser, &format!("[data-entry='{KEY}']"), &[], 2, "failed").await?;
    has_text(browser, "#restores", &format!("`{KEY}` exists")).await?;
    click(browser, "#backup-files a").await?;
    restore_as(browser, "[data-entry='2']", &[], 3, "failed").await?;
    ensure!(root.send("s3", "photos/album/2", &[])? == "second");
    restore_as(browser, "[data-entry='2']", &[("existing", "\u{e015}")], 4, "done").await?;
    ensure!(root.send("s3", "photos/album/2", &[])? == "first");
    has_text(browser, "#restores [data-restored]", "5 B").await?;
    take_pictures(browser, "backups-files").await?;
    fits_a_phone(browser, "backups-files").await
}

/// No call names a file of the host in place of a remote or a target.
async fn check_refusals(browser: &Browser, server: &Server) -> Result<()> {
    let listed = server.json(&["backup", "ls", "usb"])?;
    let route = |source: &str| {
        let backup = listed.as_array().into_iter().flatten().find(|backup| backup["source"] == source);
        let id = backup.and_then(|backup| backup["id"].as_str()).context("no backup");
        id.map(|id| format!("remotes/usb/backups/{id}/restore"))
    };
    let remote = |location| json!({ "name": "a", "location": location, "passphrase_secret": "a" });
    for (method, route, body, cause) in [
        ("POST", route("cluster")?, json!({ "to": "bucket:keys" }), "cannot restore cluster"),
        ("POST", route("bucket:photos")?, json!({ "to": server.scratch().join("out") }), "invalid source"),
        ("POST", route("bucket:photos")?, json!({ "to": "image:a/b" }), "expected bucket:NAME"),
        ("GET", "remotes/.%2Fusb/backups".to_owned(), Value::Null, "invalid remote name"),
        ("POST", "remotes".to_owned(), remote("relative"), "expected an absolute path"),
        ("POST", "remotes".to_owned(), remote("s3:http://127.0.0.1/a"), "needs an access key"),
    ] {
        let (status, reply) = call(browser, method, &route, body).await?;
        ensure!(status == 400 && reply.to_string().contains(cause), "{route}: {status} {reply}");
    }
    Ok(())
}
