//! Working in the dashboard, in headless Chromium.

use std::{fs, path::Path};

use anyhow::{Context, Result, ensure};
use serde_json::json;
use tests_compat::{Browser, Scheme, Tools};
use tests_daemons::TestCluster;

use super::{OSD_BYTES, url_of};

/// A name that would run as script or break a path if it were not treated as text.
const FILE_NAME: &str = "<img src=x onerror=window.injected=1> 100% #1?.txt";

async fn sign_in(browser: &Browser, user: &str, password: &str) -> Result<()> {
    browser.wait_until("document.querySelector('#password')").await?;
    browser.type_into("#name", user).await?;
    browser.type_into("#password", &format!("{password}\u{e007}")).await?;
    browser.wait_until(&format!("document.querySelector('#user')?.textContent.startsWith('{user}')")).await.map(drop)
}

async fn go(browser: &Browser, section: &str) -> Result<()> {
    browser.run(&format!("location.hash = '#/{section}'")).await?;
    let name = section.split('/').next().unwrap_or_default();
    browser
        .wait_until(&format!(
            "document.querySelector('[data-section=\"{name}\"]') && !document.querySelector('.loading')"
        ))
        .await?;
    Ok(())
}

async fn click(browser: &Browser, selector: &str) -> Result<()> {
    let element = format!("document.querySelector({})", json!(selector));
    browser.wait_until(&element).await?;
    browser.run(&format!("{element}.click()")).await.map(drop)
}

async fn shows(browser: &Browser, text: &str) -> Result<()> {
    browser
        .wait_until(&format!("document.querySelector('[data-section]').innerText.includes({})", json!(text)))
        .await
        .map(drop)
}

/// Opens a dialog, fills it in, checks that it shows the effect first, and applies the change.
async fn change(browser: &Browser, button: &str, fields: &[(&str, &str)], effect: &str) -> Result<()> {
    click(browser, button).await?;
    browser.wait_until("document.querySelector('dialog[open]')").await?;
    for (name, value) in fields {
        browser.type_into(&format!("dialog [name={name}]"), value).await?;
    }
    if !fields.is_empty() {
        click(browser, "dialog [type=submit]").await?;
    }
    browser
        .wait_until(&format!(
            "document.querySelector('[data-step=confirm] .effect')?.textContent.includes({})",
            json!(effect)
        ))
        .await?;
    take_pictures(browser, "dialog").await?;
    click(browser, "dialog [type=submit]:enabled").await?;
    click(browser, "[data-step=done] button").await
}

/// Saves both themes if `IKA_PICTURES` names a directory.
async fn take_pictures(browser: &Browser, name: &str) -> Result<()> {
    let Some(directory) = std::env::var_os("IKA_PICTURES") else { return Ok(()) };
    fs::create_dir_all(&directory)?;
    for (theme, scheme) in [("dark", Scheme::Dark), ("light", Scheme::Light)] {
        browser.show_as(1280, 860, scheme).await?;
        browser.picture(&Path::new(&directory).join(format!("{name}-{theme}.png"))).await?;
    }
    Ok(())
}

#[tokio::test]
async fn an_admin_changes_the_cluster_and_others_cannot() -> Result<()> {
    let cluster = TestCluster::start_with_s3(1, 4, OSD_BYTES).await?;
    let client = cluster.connect().await?;
    let url = url_of(&client).await?;
    let Some(browser) = Browser::start(&Tools::new()?, cluster.scratch()).await? else { return Ok(()) };
    browser.open(&url).await?;
    sign_in(&browser, "admin", &cluster.dashboard_password()?).await?;

    go(&browser, "pools").await?;
    change(&browser, "[data-action='Create pool']", &[("pool", "disks")], "can place pool disks").await?;
    shows(&browser, "disks").await?;
    go(&browser, "images").await?;
    change(
        &browser,
        "[data-action='Create image']",
        &[("name", "vm1"), ("size", "10G"), ("pool", "disks")],
        "disks/vm1",
    )
    .await?;
    shows(&browser, "disks/vm1").await?;
    ensure!(cluster.ika_json(&["image", "info", "disks/vm1"])?["size"] == 10u64 << 30);

    go(&browser, "s3").await?;
    change(&browser, "[data-action='Create user']", &[("name", "web")], "User web").await?;
    shows(&browser, "web").await?;
    change(&browser, "[data-action='Create bucket']", &[("bucket", "photos"), ("owner", "web")], "private to web")
        .await?;
    go(&browser, "s3/photos").await?;
    let file = cluster.scratch().join(FILE_NAME);
    fs::write(&file, "twelve bytes")?;
    change(&browser, "[data-action=Upload]", &[("file", file.to_str().context("UTF-8")?)], "12 B will be stored")
        .await?;
    shows(&browser, FILE_NAME).await?;
    let downloaded =
        browser.value("fetch(document.querySelector('a[download]').href).then((reply) => reply.text())").await?;
    ensure!(downloaded == "twelve bytes" && browser.value("window.injected").await?.is_null(), "{downloaded}");

    go(&browser, "hosts").await?;
    change(&browser, "[data-osd='3'] [data-action='Mark out']", &[], "PGs will move").await?;
    ensure!(client.refresh_map().await?.in_osds().count() == 3);
    go(&browser, "configuration").await?;
    change(&browser, "[data-action='Set option']", &[("name", "osd_max_backfills"), ("value", "7")], "(default 4) → 7")
        .await?;
    go(&browser, "log").await?;
    shows(&browser, r#"audit: user admin from 127.0.0.1: POST /api/v1/osds/{ids}/out {"ids":"3"}"#).await?;

    for section in
        ["outlook", "activity", "hosts", "pools", "images", "files", "s3", "s3/photos", "jobs", "log", "configuration"]
    {
        go(&browser, section).await?;
        let refusal = browser.value("document.querySelector('.refusal')?.textContent").await?;
        ensure!(refusal.is_null(), "{section}: {refusal}");
        take_pictures(&browser, &section.replace('/', "-")).await?;
    }
    let errors = browser.console_errors().await?;
    ensure!(errors.is_empty(), "{errors:?}");

    check_cross_site(&browser, &url).await?;
    browser.open(&url).await?;
    click(&browser, "#logout").await?;
    let password = cluster.ika_json(&["dashboard", "user", "create", "viewer"])?;
    sign_in(&browser, "viewer", password["password"].as_str().context("password")?).await?;
    go(&browser, "hosts").await?;
    ensure!(browser.value("document.querySelectorAll('[data-action]').length").await? == 0);
    for (method, route) in [("POST", "flags/noout"), ("GET", "s3/buckets/photos/objects")] {
        let call =
            format!("fetch('api/v1/{route}', {{ method: '{method}', headers: {{ 'X-Requested-With': 'test' }} }})");
        ensure!(browser.value(&format!("{call}.then((reply) => reply.status)")).await? == 403, "{route}");
    }
    ensure!(client.refresh_map().await?.flags.names().next().is_none(), "a refused request set a flag");
    Ok(())
}

/// A page on another port of the same host gets the admin's cookie sent along, but must not be able to use it.
async fn check_cross_site(browser: &Browser, url: &str) -> Result<()> {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
    let other = format!("http://{}/", listener.local_addr()?);
    let server = tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            tokio::spawn(async move {
                let page =
                    b"HTTP/1.1 200 OK\r\ncontent-type: text/html\r\ncontent-length: 2\r\nconnection: close\r\n\r\nhi";
                let _ = stream.read(&mut [0; 8192]).await?;
                stream.write_all(page).await
            });
        }
    });
    browser.open(&other).await?;
    let attempt = |options: &str| {
        format!(
            "fetch('{url}api/v1/flags/noscrub', {{ method: 'POST', credentials: 'include', {options} }}).then(() => 'sent', () => 'blocked')"
        )
    };
    ensure!(browser.value(&attempt("mode: 'no-cors'")).await? == "sent");
    ensure!(browser.value(&attempt("headers: { 'X-Requested-With': 'x' }")).await? == "blocked");
    server.abort();
    Ok(())
}
