//! The REST API over TLS, with curl.

use std::{
    fs,
    process::{Command, Stdio},
};

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tests_compat::{Tool, Tools, run};
use tests_daemons::TestCluster;

use super::url_of;

#[tokio::test]
async fn curl_uses_the_api_over_tls() -> Result<()> {
    let tools = Tools::new()?;
    let (Some(curl), Some(openssl)) = (tools.find(Tool::Curl), tools.find(Tool::Openssl)) else { return Ok(()) };
    let cluster = TestCluster::start(1, 3).await?;
    let request = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=ika -addext subjectAltName=IP:127.0.0.1";
    run(Command::new(openssl)
        .args(request.split(' '))
        .args(["-keyout", "key.pem", "-out", "cert.pem"])
        .current_dir(cluster.scratch()))?;
    let mut manager = tokio::process::Command::new(cluster.program());
    manager.args(
        "mgr run --id y --data mgr.y --dashboard-port 0 --tls-cert cert.pem --tls-key key.pem --config".split(' '),
    );
    manager.arg(cluster.path().join("ika.toml")).current_dir(cluster.scratch());
    let _manager = manager.stdout(Stdio::null()).stderr(Stdio::null()).kill_on_drop(true).spawn()?;
    let client = cluster.connect().await?;
    client.wait_for(|map| map.managers.standbys.contains_key("y")).await?;
    client.command_line(&["mgr", "fail"], "").await?;
    let url = url_of(&client).await?;
    ensure!(url.starts_with("https://127.0.0.1:"), "{url}");

    let call = |method: &str, path: &str, body: Option<Value>| -> Result<(u16, Value)> {
        let mut command = Command::new(&curl);
        command.args(
            "--silent --show-error --noproxy * --cacert cert.pem -b jar -c jar -w %{stderr}%{http_code} -X".split(' '),
        );
        command.args([method, "-H", "X-Requested-With: curl", &format!("{url}api/{path}")]);
        command.args(body.iter().flat_map(|body| ["--json".to_owned(), body.to_string()]));
        let output = run(command.current_dir(cluster.scratch()))?;
        Ok((String::from_utf8(output.stderr)?.parse()?, serde_json::from_slice(&output.stdout)?))
    };
    let status = |method: &str, path: &str, body| call(method, path, body).map(|(status, _)| status);

    // No endpoint of the description works without a session, and none but GET for a read-only user.
    let (_, description) = call("GET", "v1/openapi.json", None)?;
    let paths = description["paths"].as_object().context("paths")?;
    let methods = paths
        .iter()
        .flat_map(|(path, methods)| methods.as_object().into_iter().flatten().map(move |(method, _)| (method, path)));
    let endpoints: Vec<_> =
        methods.map(|(method, path)| (method.to_uppercase(), format!("v1{}", path.replace(['{', '}'], "")))).collect();
    ensure!(endpoints.len() > 40, "{endpoints:?}");
    for (method, path) in &endpoints {
        ensure!(status(method, path, None)? == 401, "{method} {path}");
    }
    let password = cluster.ika_json(&["dashboard", "user", "create", "ada"])?["password"].take();
    ensure!(status("POST", "login", Some(json!({ "user": "eve", "password": password })))? == 401);
    ensure!(status("POST", "login", Some(json!({ "user": "ada", "password": password })))? == 200);
    ensure!(fs::read_to_string(cluster.scratch().join("jar"))?.contains("\t/\tTRUE\t"), "the cookie is not Secure");
    for (method, path) in &endpoints {
        let (status, reply) = call(method, path, None)?;
        // A GET may lack parameters, but must not name a command or an argument that the monitors do not know.
        let is_declared = !reply["message"].as_str().context("message")?.contains("usage:")
            && !reply.to_string().contains("unknown command");
        // Every user may change its own password, which needs parameters.
        let refusal = if path == "v1/account/password" { 400 } else { 403 };
        ensure!(
            if method == "GET" { status < 500 && is_declared } else { status == refusal },
            "{method} {path}: {status} {reply}"
        );
    }

    ensure!(cluster.ika(&["dashboard", "user", "set-role", "ada", "admin"])?.status.success());
    ensure!(status("POST", "v1/pools", Some(json!({ "pool": "made", "pg_num": 8 })))? == 200);
    ensure!(client.refresh_map().await?.pool_by_name("made").is_some_and(|pool| pool.pg_num == 8));
    ensure!(status("POST", "v1/pools", Some(json!({ "pool": "other", "argv": "[]" })))? == 400);
    ensure!(status("POST", "v1/pools", Some(json!({ "pool": "x".repeat(5000) })))? == 413);
    ensure!(status("POST", "v1/osds/9/out", None)? == 404);
    let (_, log) = call("GET", "v1/log", None)?;
    ensure!(
        log.to_string().contains("user ada from 127.0.0.1: POST /api/v1/pools")
            && log.to_string().contains("failed (not_found)"),
        "{log}"
    );

    let cookies = fs::read(cluster.scratch().join("jar"))?;
    ensure!(status("POST", "logout", Some(json!({})))? == 200);
    fs::write(cluster.scratch().join("jar"), cookies)?;
    ensure!(status("GET", "v1/log", None)? == 401, "a copy of the cookie outlives the sign-out");
    ensure!(status("POST", "login", Some(json!({ "user": "ada", "password": password })))? == 200);
    ensure!(status("GET", "v1/log", None)? == 200);
    ensure!(cluster.ika(&["dashboard", "user", "rm", "ada"])?.status.success());
    ensure!(status("POST", "v1/flags/noout", None)? == 401);
    Ok(())
}
