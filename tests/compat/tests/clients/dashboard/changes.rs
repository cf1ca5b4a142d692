//! Working in the dashboard, in headless Chromium.

use std::fs;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tests_compat::{Browser, Tools};
use tests_daemons::TestCluster;

use super::{
    OSD_BYTES,
    page::{FILE_NAME, call, change, click, fits_a_phone, go, preview, refused, shows, sign_in, take_pictures},
    url_of,
};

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

    check_index_pool_stays(&browser, &cluster).await?;
    check_data_pool_stays(&browser, &cluster).await?;

    super::hardware::check(&browser).await?;
    go(&browser, "hosts").await?;
    change(&browser, "[data-osd='3'] [data-action='Mark out']", &[], "PGs will move").await?;
    ensure!(client.refresh_map().await?.in_osds().count() == 3);
    go(&browser, "configuration").await?;
    change(&browser, "[data-action='Set option']", &[("name", "osd_max_backfills"), ("value", "7")], "(default 4) → 7")
        .await?;
    go(&browser, "log").await?;
    shows(&browser, r#"audit: user admin from 127.0.0.1: POST /api/v1/osds/{ids}/out {"ids":"3"}"#).await?;

    check_sections(&browser).await?;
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

/// Each address, which includes all of earlier releases, opens its page below the right tab.
async fn check_sections(browser: &Browser) -> Result<()> {
    for (tab, sections) in [
        ("Home", "overview"),
        ("Buckets", "s3 s3/photos s3/photos//settings keys"),
        ("Images", "images"),
        ("Files", "files"),
        ("Backups", "backups jobs"),
        ("Hardware", "hardware hosts"),
        ("Settings", "users alerts configuration"),
        ("Advanced", "cluster pools outlook activity log"),
    ] {
        for section in sections.split(' ') {
            go(browser, section).await?;
            ensure!(
                browser.value("document.querySelector('.tabs [aria-current]').textContent").await? == tab,
                "{section}"
            );
            let refusal = browser.value("document.querySelector('.refusal')?.textContent").await?;
            ensure!(refusal.is_null(), "{section}: {refusal}");
            take_pictures(browser, &section.replace('/', "-")).await?;
            fits_a_phone(browser, &section.replace('/', "-")).await?;
        }
    }
    go(browser, "outlook").await?;
    let risks = "[...document.querySelectorAll('#durability tbody td:last-child')].map((cell) => cell.textContent)";
    let is_plain =
        format!("{risks}.length > 0 && {risks}.every((risk) => /^((less than )?1 in [^-+]+|\\d+ %)$/.test(risk))");
    ensure!(browser.value(&is_plain).await? == true, "{}", browser.value(risks).await?);
    Ok(())
}

/// The pool of S3's indexes has only omap data, which its stored size omits.
async fn check_index_pool_stays(browser: &Browser, cluster: &TestCluster) -> Result<()> {
    ensure!(cluster.ika(&["config", "set", "mon", "mon_allow_pool_delete", "true"])?.status.success());
    go(browser, "pools").await?;
    let row = "[...document.querySelectorAll('tr')].find((row) => row.cells[0].textContent === '.s3.index')";
    browser.run(&format!("{row}.id = 'index-pool'")).await?;
    let effect = preview(browser, "#index-pool [data-action=Delete]", &[("pool2", ".s3.index")]).await?;
    ensure!(effect.contains("S3 buckets, indexes or objects") && !effect.contains(" 0 B"), "{effect}");
    refused(browser, "pool '.s3.index' is in use by").await?;
    let errors = browser.console_errors().await?;
    ensure!(errors.len() == 1 && errors[0].contains("409"), "{errors:?}");
    ensure!(cluster.connect().await?.map().pool_by_name(".s3.index").is_some());
    Ok(())
}

/// The monitors do not know that a closed image needs the pool.
async fn check_data_pool_stays(browser: &Browser, cluster: &TestCluster) -> Result<()> {
    let ika = |line: &str| -> Result<()> {
        let output = cluster.ika(&line.split(' ').collect::<Vec<_>>())?;
        ensure!(output.status.success(), "{line}: {output:?}");
        Ok(())
    };
    ika("osd pool create split-data 1")?;
    ika("image create disks/split --size 1 --data-pool split-data")?;
    let route = "pools/split-data?pool2=split-data&yes_i_really_really_mean_it=true";
    let (status, reply) = call(browser, "DELETE", route, Value::Null).await?;
    ensure!(status == 409 && reply.to_string().contains("image 'disks/split', whose data is there"), "{reply}");
    let errors = browser.console_errors().await?;
    ensure!(errors.len() == 1 && errors[0].contains("409"), "{errors:?}");
    ika("image rm disks/split")?;
    let (status, reply) = call(browser, "DELETE", route, Value::Null).await?;
    ensure!(status == 200 && cluster.connect().await?.map().pool_by_name("split-data").is_none(), "{reply}");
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
