//! Access control, IAM, websites, notifications, logs and imports. The checks are in `python/sharing.py`.

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tests_compat::{Browser, Tool, Tools, run};

use crate::{gateway::Gateway, protocol::script};

/// Returns the gateway and the script's output. `None` if boto3 is not available.
async fn check(arguments: &str) -> Result<Option<(Gateway, Vec<u8>)>> {
    let Some(python) = Tools::new()?.find(Tool::Boto3) else { return Ok(None) };
    let gateway = Gateway::start_unreplicated().await?;
    let mut command = script(&gateway, &python, "sharing.py");
    command.env("IKA", gateway.cluster.program()).env("IKA_CONFIG", gateway.cluster.path().join("ika.toml"));
    let output = run(command.args(arguments.split(' ')))?;
    gateway.assert_no_errors()?;
    Ok(Some((gateway, output.stdout)))
}

#[tokio::test]
async fn no_operation_skips_authorization() -> Result<()> {
    check("no_operation_skips_authorization").await.map(drop)
}

#[tokio::test]
async fn policies_acls_and_limits_decide_access() -> Result<()> {
    check("bucket_policy conditions_see_copied_tags acls_and_ownership quotas_and_rate_limits website").await.map(drop)
}

#[tokio::test]
async fn users_and_sessions_get_their_permissions_and_lose_them() -> Result<()> {
    check("users_and_roles a_new_user_inherits_nothing web_identity").await.map(drop)
}

#[tokio::test]
async fn events_logs_and_imports_arrive() -> Result<()> {
    check("notifications a_running_upload_gets_its_event access_logs import import_verifies").await.map(drop)
}

#[tokio::test]
#[ignore = "waits a minute for the dead gateway's leases"]
async fn events_survive_a_killed_gateway() -> Result<()> {
    check("--slow").await.map(drop)
}

#[tokio::test]
async fn a_browser_uploads_across_origins() -> Result<()> {
    let Some((gateway, output)) = check("--prepare-browser").await? else { return Ok(()) };
    let given: Value = serde_json::from_slice(&output)?;
    let Some(browser) = Browser::start(&Tools::new()?, gateway.cluster.scratch()).await? else { return Ok(()) };
    browser.open(given["page"].as_str().context("the script names a page")?).await?;
    let upload = r#"async (given) => {
        const put = await fetch(given.put, { method: "PUT", body: "by link", headers: { "Content-Type": "text/x" } });
        const body = new FormData();
        Object.entries(given.form.fields).forEach(([name, value]) => body.append(name, value));
        body.append("file", new File(["by form"], "form.txt"));
        const post = await fetch(given.form.url, { method: "POST", body });
        const texts = await Promise.all([given.getPut, given.getForm].map(async (url) => (await fetch(url)).text()));
        const foreign = await fetch(given.foreign, { method: "PUT", body: "x" }).then(() => "sent", () => "blocked");
        return [document.title, put.headers.get("ETag").length, post.status, ...texts, foreign];
    }"#;
    let outcome = browser.value(&format!("({upload})({given})")).await?;
    ensure!(outcome == json!(["Upload", 34, 204, "by link", "by form", "blocked"]), "{outcome}");
    Ok(())
}
