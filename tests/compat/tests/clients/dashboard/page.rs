//! What a user does on the dashboard's page.

use std::{fs, path::Path};

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tests_compat::{Browser, Scheme};

/// A name that would run as script or break a path if it were not treated as text.
pub const FILE_NAME: &str = "<img src=x onerror=window.injected=1> 100% #1?.txt";

pub async fn submit_login(browser: &Browser, user: &str, password: &str) -> Result<()> {
    browser.wait_until("document.querySelector('#password')").await?;
    browser.run("document.querySelector('.login').reset()").await?;
    browser.type_into("#name", user).await?;
    browser.type_into("#password", &format!("{password}\u{e007}")).await
}

pub async fn sign_in(browser: &Browser, user: &str, password: &str) -> Result<()> {
    submit_login(browser, user, password).await?;
    has_text(browser, "#user", user).await
}

pub async fn sign_out(browser: &Browser) -> Result<()> {
    click(browser, "#logout").await?;
    is_signed_out(browser).await
}

pub async fn is_signed_out(browser: &Browser) -> Result<()> {
    browser.wait_until("document.querySelector('.login')").await.map(drop)
}

/// Waits until the first element that the selector names contains the text.
pub async fn has_text(browser: &Browser, selector: &str, text: &str) -> Result<()> {
    let condition = format!("document.querySelector({})?.textContent.includes({})", json!(selector), json!(text));
    browser.wait_until(&condition).await.map(drop)
}

/// Calls the REST API with the page's session. Returns the status and the reply, as JSON if it is JSON.
pub async fn call(browser: &Browser, method: &str, route: &str, body: Value) -> Result<(u64, Value)> {
    let body = (!body.is_null()).then(|| body.as_str().map_or_else(|| body.to_string(), str::to_owned));
    let options = json!({ "method": method, "headers": { "X-Requested-With": "test" }, "body": body });
    let script = format!(
        "fetch({}, {options}).then(async (reply) => [reply.status, await reply.text()])",
        json!(format!("api/v1/{route}"))
    );
    let (status, text): (u64, String) = serde_json::from_value(browser.value(&script).await?)?;
    Ok((status, serde_json::from_str(&text).unwrap_or(Value::String(text))))
}

pub async fn status(browser: &Browser, method: &str, route: &str, body: Value) -> Result<u64> {
    Ok(call(browser, method, route, body).await?.0)
}

pub async fn go(browser: &Browser, section: &str) -> Result<()> {
    // The page has rendered the section when its own listener and then a task have run.
    let rendered = "new Promise((done) => addEventListener('hashchange', () => setTimeout(done), { once: true }))";
    let hash = json!(format!("#/{section}"));
    browser.value(&format!("location.hash === {hash} || ((location.hash = {hash}), {rendered})")).await?;
    let name = section.split('/').next().unwrap_or_default();
    browser
        .wait_until(&format!(
            "document.querySelector('[data-section=\"{name}\"]') && !document.querySelector('.loading')"
        ))
        .await?;
    Ok(())
}

pub async fn click(browser: &Browser, selector: &str) -> Result<()> {
    let element = format!("document.querySelector({})", json!(selector));
    browser.wait_until(&element).await?;
    browser.run(&format!("{element}.click()")).await.map(drop)
}

pub async fn shows(browser: &Browser, text: &str) -> Result<()> {
    browser
        .wait_until(&format!("document.querySelector('[data-section]').innerText.includes({})", json!(text)))
        .await
        .map(drop)
}

/// Opens a dialog and fills it in. Returns the effect that it then shows, or its refusal.
pub async fn preview(browser: &Browser, button: &str, fields: &[(&str, &str)]) -> Result<String> {
    click(browser, button).await?;
    browser.wait_until("document.querySelector('dialog[open]')").await?;
    for (name, value) in fields {
        browser
            .run(&format!(
                "document.querySelector('dialog :is([type=text], textarea)[name={name}]')?.setRangeText('', 0, 1e6)"
            ))
            .await?;
        browser.type_into(&format!("dialog [name={name}]"), value).await?;
        // The browser reads a folder in the background.
        browser.wait_until(&format!("document.querySelector('dialog [name={name}]').files?.length !== 0")).await?;
    }
    if browser.value("document.querySelector('dialog [name]') !== null").await? == true {
        click(browser, "dialog [type=submit]").await?;
    }
    text_of(browser, "[data-step=confirm] .effect, dialog .refusal").await
}

async fn text_of(browser: &Browser, selector: &str) -> Result<String> {
    let element = format!("document.querySelector({})", json!(selector));
    browser.wait_until(&element).await?;
    Ok(browser.value(&format!("{element}.textContent")).await?.as_str().context("text")?.to_owned())
}

/// Applies the change of the open dialog, and closes it. Returns the values that it offers for copying.
pub async fn apply(browser: &Browser) -> Result<Vec<String>> {
    click(browser, "dialog [type=submit]:enabled").await?;
    text_of(browser, "[data-step=done] .effect, [data-phase=ended] .effect, dialog .refusal").await?;
    let problem = browser.value("document.querySelector('dialog :is(.refusal, .failures)')?.textContent").await?;
    ensure!(problem.is_null(), "refused: {problem}");
    let values = browser.value("[...document.querySelectorAll('[data-copyable]')].map((input) => input.value)").await?;
    if values != json!([]) {
        take_pictures(browser, "dialog-result").await?;
    }
    close(browser).await?;
    Ok(serde_json::from_value(values)?)
}

/// Applies the change of the open dialog, which must be refused, and closes it.
pub async fn refused(browser: &Browser, cause: &str) -> Result<()> {
    click(browser, "dialog [type=submit]:enabled").await?;
    has_text(browser, "dialog .refusal", cause).await?;
    close(browser).await
}

pub async fn close(browser: &Browser) -> Result<()> {
    click(browser, "dialog .buttons .plain").await?;
    browser.wait_until("!document.querySelector('dialog')").await.map(drop)
}

/// Makes a change through its dialog, which must show the effect first. Returns what [`apply`] does.
pub async fn change(browser: &Browser, button: &str, fields: &[(&str, &str)], effect: &str) -> Result<Vec<String>> {
    let shown = preview(browser, button, fields).await?;
    ensure!(shown.contains(effect), "{button}: {shown}");
    take_pictures(browser, &format!("dialog-{}", button.replace(|letter: char| !letter.is_ascii_alphabetic(), "")))
        .await?;
    apply(browser).await
}

/// Saves both themes if `IKA_PICTURES` names a directory.
pub async fn take_pictures(browser: &Browser, name: &str) -> Result<()> {
    let Some(directory) = std::env::var_os("IKA_PICTURES") else { return Ok(()) };
    fs::create_dir_all(&directory)?;
    for (theme, scheme) in [("dark", Scheme::Dark), ("light", Scheme::Light)] {
        browser.show_as(1280, 860, scheme).await?;
        browser.picture(&Path::new(&directory).join(format!("{name}-{theme}.png"))).await?;
    }
    Ok(())
}

/// Neither the page nor a table scrolls sideways at the width of a phone.
pub async fn fits_a_phone(browser: &Browser, name: &str) -> Result<()> {
    browser.show_as(390, 844, Scheme::Light).await?;
    let fits = "[document.documentElement, ...document.querySelectorAll('.scroll:has(.rows)')]\
        .every((element) => element.scrollWidth <= element.clientWidth)";
    browser.wait_until(fits).await.with_context(|| format!("{name} is wider than a phone"))?;
    if let Some(directory) = std::env::var_os("IKA_PICTURES") {
        browser.picture(&Path::new(&directory).join(format!("{name}-phone.png"))).await?;
    }
    browser.show_as(1280, 860, Scheme::Light).await
}
