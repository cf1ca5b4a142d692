//! The alert rules and the Grafana dashboard of `deploy/monitoring`, with a real Prometheus.

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tests_compat::{Tool, Tools, get_text, run};
use tests_daemons::{PATIENCE, TestCluster, eventually_within};

use crate::dashboard::url_of;

fn shipped(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../deploy/monitoring").join(name)
}

#[test]
fn promtool_accepts_the_alert_rules_and_their_tests() -> Result<()> {
    let Some(promtool) = Tools::new()?.find(Tool::Promtool) else { return Ok(()) };
    run(Command::new(promtool).args(["test", "rules"]).arg(shipped("alerts.test.yml"))).map(drop)
}

/// Waits until a query returns series, and returns them.
async fn series(port: u16, query: &str) -> Result<Vec<Value>> {
    let encoded: String = url::form_urlencoded::byte_serialize(query.as_bytes()).collect();
    eventually_within(&format!("`{query}` returns series"), PATIENCE, async || {
        let reply = get_text(&format!("http://127.0.0.1:{port}/api/v1/query?query={encoded}")).await?;
        let reply: Value = serde_json::from_str(&reply)?;
        reply["data"]["result"].as_array().filter(|found| !found.is_empty()).cloned().with_context(|| reply.to_string())
    })
    .await
}

#[tokio::test]
async fn prometheus_fires_alerts_when_an_osd_is_killed_and_the_quorum_is_lost() -> Result<()> {
    let Some(prometheus) = Tools::new()?.find(Tool::Prometheus) else { return Ok(()) };
    let cluster = TestCluster::start_with_s3(1, 3, None).await?;
    let url = url_of(&cluster.connect().await?).await?;
    let target = url.trim_start_matches("http://").trim_end_matches('/');
    // JSON is valid YAML.
    let configuration = json!({
        "global": { "scrape_interval": "1s", "evaluation_interval": "1s" },
        "rule_files": [shipped("alerts.yml")],
        "scrape_configs": [{ "job_name": "ika", "static_configs": [{ "targets": [target] }] }],
    });
    fs::write(cluster.scratch().join("prometheus.yml"), configuration.to_string())?;
    let port = std::net::TcpListener::bind("127.0.0.1:0")?.local_addr()?.port();
    let mut command = tokio::process::Command::new(prometheus);
    command.args([
        "--config.file=prometheus.yml",
        "--storage.tsdb.path=tsdb",
        &format!("--web.listen-address=127.0.0.1:{port}"),
    ]);
    let _prometheus = command.current_dir(cluster.scratch()).stderr(Stdio::null()).kill_on_drop(true).spawn()?;

    series(port, "ceph_osd_up{ceph_daemon='osd.1'} == 1").await?;
    cluster.kill("osd.1").await?;
    let firing = series(port, "ALERTS{alertstate='firing'}").await?;
    let labels = &firing[0]["metric"];
    ensure!(firing.len() == 1 && labels["alertname"] == "IkaOsdDown" && labels["ceph_daemon"] == "osd.1", "{firing:?}");

    // Every panel has data, except the forecast, which needs a minute of growth.
    let dashboard: Value = serde_json::from_str(&fs::read_to_string(shipped("grafana-dashboard.json"))?)?;
    let targets =
        dashboard["panels"].as_array().context("panels")?.iter().flat_map(|panel| panel["targets"].as_array());
    for query in
        targets.flatten().filter_map(|target| target["expr"].as_str()).filter(|query| !query.contains("full_in"))
    {
        series(port, &query.replace("$job", "ika").replace("$__rate_interval", "1m")).await?;
    }
    let (metrics, rules) = (get_text(&format!("{url}metrics")).await?, fs::read_to_string(shipped("alerts.yml"))?);
    let words = rules.split(|letter: char| !letter.is_ascii_lowercase() && letter != '_');
    let names: BTreeSet<&str> = words.filter(|word| word.starts_with("ceph_") || word.starts_with("ika_")).collect();
    for name in names.into_iter().filter(|name| *name != "ceph_daemon") {
        ensure!(metrics.contains(&format!("# TYPE {name} ")), "the alerts use {name}, which is not exported");
    }

    cluster.kill("mon.a").await?;
    series(port, "ALERTS{alertname='IkaQuorumLost',alertstate='firing'}").await?;
    series(port, "ceph_health_status == 2").await?;
    series(port, "ceph_mon_quorum_status == 0").await?;
    cluster.start_daemon("mon.a")?;
    series(port, "absent(ALERTS{alertname='IkaQuorumLost'})").await?;
    Ok(())
}
