//! What the pages show when the monitors or the manager are gone, in headless Chromium.

use anyhow::{Result, ensure};
use tests_compat::{Browser, Tools};
use tests_daemons::TestCluster;

use super::{
    OSD_BYTES,
    page::{go, has_text, shows, sign_in, sign_out, submit_login, take_pictures},
    url_of,
};

/// Waits for the notice with an age of at least the nine seconds that the page waits.
async fn is_stale(browser: &Browser, cause: &str) -> Result<()> {
    has_text(browser, "#stale", cause).await?;
    let text = browser.value("document.querySelector('#stale').textContent").await?.to_string();
    let age = text.split("last updated ").nth(1).unwrap_or_default();
    ensure!(
        age.contains(" min ago") || age.split(' ').next().and_then(|age| age.parse::<u32>().ok()) >= Some(9),
        "{text}"
    );
    ensure!(browser.value("/HEALTH_OK|checks pass/.test(document.body.innerText)").await? == false, "{text}");
    Ok(())
}

async fn is_current(browser: &Browser) -> Result<()> {
    browser.wait_until("!document.querySelector('.stale-note')").await.map(drop)
}

#[tokio::test]
async fn pages_mark_their_data_as_stale_without_a_quorum_or_a_manager() -> Result<()> {
    let cluster = TestCluster::start_with_s3(1, 3, OSD_BYTES).await?;
    let url = url_of(&cluster.connect().await?).await?;
    let Some(browser) = Browser::start(&Tools::new()?, cluster.scratch()).await? else { return Ok(()) };
    browser.open(&url).await?;
    sign_in(&browser, "admin", &cluster.dashboard_password()?).await?;
    has_text(&browser, "#status", "HEALTH_OK").await?;
    go(&browser, "users").await?;

    cluster.kill("mon.a").await?;
    is_stale(&browser, "no quorum").await?;
    has_text(&browser, "#status", "HEALTH_ERR").await?;
    // A card keeps its last data, and has an age of its own.
    has_text(&browser, "#users .stale-note", "Stale: last updated").await?;
    shows(&browser, "Set password").await?;
    take_pictures(&browser, "stale-card").await?;
    browser.run("location.hash = '#/'").await?;
    has_text(&browser, "#health", "MON_NO_QUORUM").await?;
    take_pictures(&browser, "stale-overview").await?;
    cluster.start_daemon("mon.a")?;
    is_current(&browser).await?;
    has_text(&browser, "#status", "HEALTH_OK").await?;

    cluster.kill("mgr.x").await?;
    is_stale(&browser, "cannot reach the manager").await?;
    cluster.start_daemon("mgr.x")?;
    is_current(&browser).await
}

#[tokio::test]
#[ignore = "waits for time-outs: ./dev test --long"]
async fn the_pages_of_an_s3_user_are_marked_as_stale() -> Result<()> {
    let cluster = TestCluster::start_with_s3(1, 1, OSD_BYTES).await?;
    let (url, key) = (url_of(&cluster.connect().await?).await?, cluster.ika_json(&["s3", "env"])?);
    let Some(browser) = Browser::start(&Tools::new()?, cluster.scratch()).await? else { return Ok(()) };
    browser.open(&url).await?;
    let text = |name: &str| key[name].as_str().unwrap_or_default();
    submit_login(&browser, text("AWS_ACCESS_KEY_ID"), text("AWS_SECRET_ACCESS_KEY")).await?;
    has_text(&browser, "#s3-buckets", "No buckets").await?;
    cluster.kill("mon.a").await?;
    is_stale(&browser, "cannot reach the cluster").await?;
    cluster.start_daemon("mon.a")?;
    is_current(&browser).await?;
    cluster.freeze("mgr.x").await?;
    is_stale(&browser, "cannot reach the manager").await?;
    cluster.thaw("mgr.x")?;
    is_current(&browser).await?;
    sign_out(&browser).await
}
