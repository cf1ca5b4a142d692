//! Dashboard users, OpenID Connect and the end of sessions, in headless Chromium.

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tests_compat::{Browser, Tools};
use tests_daemons::TestCluster;
use tokio::task::JoinSet;

use super::{
    OSD_BYTES,
    identity_provider::{CLIENT_ID, CLIENT_SECRET, Provider},
    page::{
        call, change, click, go, has_text, is_signed_out, preview, refused, shows, sign_in, sign_out, status,
        take_pictures,
    },
    url_of,
};

#[tokio::test]
async fn users_sign_in_with_passwords_or_an_identity_provider() -> Result<()> {
    let cluster = TestCluster::start_with_s3(1, 1, OSD_BYTES).await?;
    let url = url_of(&cluster.connect().await?).await?;
    let Some(browser) = Browser::start(&Tools::new()?, cluster.scratch()).await? else { return Ok(()) };
    let mut tasks = JoinSet::new();
    let provider = Provider::start(&mut tasks).await?;
    browser.open(&url).await?;
    sign_in(&browser, "admin", &cluster.dashboard_password()?).await?;
    go(&browser, "users").await?;
    set_up_provider(&browser, &provider).await?;
    check_passwords(&browser).await?;
    check_refused_tokens(&browser, &provider, &url).await?;
    check_roles_from_claims(&browser, &provider).await?;
    let log = cluster.ika_json(&["log", "last", "1000"])?.to_string();
    ensure!(
        log.contains("POST /api/v1/users ") && log.contains(r#"OIDC user \"<b>grace</b>\" from 127.0.0.1: signed in"#),
        "{log}"
    );
    ensure!(!log.contains(CLIENT_SECRET) && !log.contains("horse"), "{log}");
    Ok(())
}

/// Signs out, and puts the session's cookie back.
async fn check_sign_out_ends_the_session(browser: &Browser) -> Result<()> {
    let cookie = browser.cookie("ika_session").await?;
    sign_out(browser).await?;
    browser.set_cookie("ika_session", &cookie).await?;
    ensure!(status(browser, "GET", "status", Value::Null).await? == 401, "a copy of the cookie outlives the sign-out");
    Ok(())
}

async fn check_passwords(browser: &Browser) -> Result<()> {
    for action in ["Remove", "Make read-only"] {
        preview(browser, &format!("[data-user=admin] [data-action='{action}']"), &[]).await?;
        refused(browser, "the last administrator").await?;
    }
    let fields = [("name", "ada"), ("password", "correct horse"), ("repeated", "correct horse")];
    change(browser, "[data-action='Create user']", &fields, "not change it").await?;
    ensure!(
        status(browser, "POST", "users", json!({ "name": "ada", "role": "admin", "password": "another horse" }))
            .await?
            == 409
    );
    shows(browser, "ada").await?;
    take_pictures(browser, "users").await?;
    let admin = browser.cookie("ika_session").await?;
    browser.set_cookie("ika_session", "none").await?;

    sign_in(browser, "ada", "correct horse").await?;
    go(browser, "users").await?;
    ensure!(status(browser, "POST", "users/ada/role", json!({ "role": "admin" })).await? == 403);
    let mut fields = [("current_password", "wrong horse"), ("password", "second horse"), ("repeated", "second horse")];
    preview(browser, "[data-action='Change password']", &fields).await?;
    refused(browser, "current password is incorrect").await?;
    fields[0].1 = "correct horse";
    preview(browser, "[data-action='Change password']", &fields).await?;
    click(browser, "dialog [type=submit]:enabled").await?;
    is_signed_out(browser).await?;
    sign_in(browser, "ada", "second horse").await?;
    let ada = browser.cookie("ika_session").await?;

    let as_user = async |cookie: &str, method, route, body| {
        browser.set_cookie("ika_session", cookie).await?;
        status(browser, method, route, body).await
    };
    ensure!(as_user(&admin, "POST", "users/ada/role", json!({ "role": "admin" })).await? == 200);
    ensure!(as_user(&ada, "DELETE", "users/admin", Value::Null).await? == 200);
    ensure!(as_user(&admin, "GET", "users", Value::Null).await? == 401);
    ensure!(as_user(&ada, "POST", "users/ada/password", json!({ "password": "third horse" })).await? == 200);
    is_signed_out(browser).await?;
    sign_in(browser, "ada", "third horse").await?;
    check_sign_out_ends_the_session(browser).await
}

async fn set_up_provider(browser: &Browser, provider: &Provider) -> Result<()> {
    let mut fields = [
        ("issuer", &*format!("{}/", provider.issuer)),
        ("client_id", CLIENT_ID),
        ("client_secret", CLIENT_SECRET),
        ("admin_values", "ops, storage"),
        ("read_only_values", "dev"),
    ];
    preview(browser, "[data-action='Set up']", &fields).await?;
    refused(browser, "the provider calls itself").await?;
    fields[0].1 = &provider.issuer;
    change(browser, "[data-action='Set up']", &fields, "Admins: ops, storage").await?;
    // The secret stays when it is not entered again.
    change(browser, "#identity-provider [data-action=Edit]", &[("scopes", "openid groups")], "sign in again").await?;
    let (_, shown) = call(browser, "GET", "oidc", Value::Null).await?;
    ensure!(shown["result"]["has_client_secret"] == true && !shown.to_string().contains(CLIENT_SECRET), "{shown}");
    Ok(())
}

async fn sign_in_with(browser: &Browser, provider: &Provider, claims: Value) -> Result<()> {
    provider.state().claims = claims;
    click(browser, "#oidc").await?;
    click(browser, "#allow").await
}

async fn check_refused_tokens(browser: &Browser, provider: &Provider, url: &str) -> Result<()> {
    for (claim, value, cause) in [
        ("iss", json!("http://127.0.0.2/other"), "another issuer"),
        ("aud", json!("other"), "audience"),
        ("exp", json!(1000), "expired"),
        ("nonce", json!("other"), "another sign-in"),
        ("groups", json!(["sales"]), "has no role"),
    ] {
        let mut claims = json!({ "groups": ["ops"] });
        claims[claim] = value;
        sign_in_with(browser, provider, claims).await?;
        has_text(browser, ".login .refusal", cause).await?;
    }
    take_pictures(browser, "login").await?;
    provider.state().uses_other_key = true;
    sign_in_with(browser, provider, json!({ "groups": ["ops"] })).await?;
    has_text(browser, ".login .refusal", "not signed with a key of the provider").await?;
    provider.state().uses_other_key = false;

    // The reply to one attempt does not complete another.
    click(browser, "#oidc").await?;
    browser.wait_until("document.querySelector('#allow')").await?;
    let callback = browser.value("document.querySelector('#allow').href").await?;
    browser.open(&format!("{url}api/oidc/login")).await?;
    browser.open(callback.as_str().context("a link")?).await?;
    has_text(browser, ".login .refusal", "began in another browser").await
}

async fn check_roles_from_claims(browser: &Browser, provider: &Provider) -> Result<()> {
    sign_in_with(browser, provider, json!({ "email": "dev@example.test", "groups": ["dev"] })).await?;
    has_text(browser, "#user", "dev@example.test · read-only").await?;
    ensure!(status(browser, "POST", "flags/noout", Value::Null).await? == 403);
    check_sign_out_ends_the_session(browser).await?;

    sign_in_with(browser, provider, json!({ "preferred_username": "<b>grace</b>", "groups": ["dev", "storage"] }))
        .await?;
    has_text(browser, "#user", "<b>grace</b> · admin").await?;
    ensure!(status(browser, "DELETE", "oidc", Value::Null).await? == 200);
    is_signed_out(browser).await?;
    ensure!(browser.value("document.querySelector('#oidc')").await?.is_null());
    Ok(())
}
