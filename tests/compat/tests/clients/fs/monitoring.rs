//! What `status`, health, `why` and the manager's metrics show of a file system.

use anyhow::{Result, ensure};
use tests_compat::{Tools, complaints_of_promtool, get_text};
use tests_daemons::{PATIENCE, TestCluster, eventually_within};

use super::fixture::{Site, wait_until};

/// Returns the metrics once they have all the lines.
async fn metrics_with(site: Site<'_>, lines: &[&str]) -> Result<String> {
    let url = format!("{}metrics", site.ika("dashboard url")?.trim_end());
    eventually_within("the metrics have all lines", PATIENCE, async || {
        let text = get_text(&url).await?;
        let has = |line: &&str| text.lines().any(|other| other.starts_with(line));
        ensure!(lines.iter().all(has), "{lines:#?}\nare not all in\n{text}");
        Ok(text)
    })
    .await
}

#[tokio::test]
async fn an_operator_sees_the_volumes_and_the_loss_of_their_mds() -> Result<()> {
    let cluster = TestCluster::start_with_s3(1, 1, 1 << 30).await?;
    let (site, mut mds) = Site::new(&cluster)?;
    wait_until("the manager serves", || Ok(site.command("dashboard url").output()?.status.success())).await?;
    site.ika("fs subvolume create home alice 1M")?;
    site.ika("fs subvolume snapshot create home alice first")?;
    let served = [
        r#"ceph_fs_metadata{data_pools=""#,
        r#"ceph_mds_metadata{ceph_daemon="mds.a",fs_id="1",hostname="127.0.0.1",public_addr="127.0.0.1",rank="0""#,
        r#"ceph_mds_request{ceph_daemon="mds.a"} "#,
        r#"ika_fs_volume_active{fs="home",path="/"} 1"#,
        r#"ika_fs_volume_quota_bytes{fs="home",path="/volumes/alice"} 1048576"#,
        r#"ika_fs_volume_snapshots{fs="home",path="/volumes/alice"} 1"#,
    ];
    let text = metrics_with(site, &served).await?;
    // Ceph's names do not follow the conventions of Prometheus.
    let own: String = text.split_inclusive('\n').filter(|line| line.contains("ika_fs_")).collect();
    let complaints = complaints_of_promtool(&Tools::new()?, &own)?.unwrap_or_default();
    ensure!(complaints.is_empty(), "promtool says {complaints:?}");
    ensure!(site.ika("status")?.contains("mds: a(active), 0 standby; 2/2 volumes active"));
    ensure!(site.json("daemon mds.a perf dump")?["home:/volumes/alice"]["snapshots"] == 1);

    mds.stop()?;
    wait_until("health shows the loss", || Ok(site.json("health")?["checks"]["MDS_ALL_DOWN"].is_object())).await?;
    let why = String::from_utf8(site.command("why").output()?.stdout)?;
    ensure!(why.contains("home:/volumes/alice has no metadata server") && why.contains("ika mds run"), "{why}");
    let lost = [
        r#"ika_fs_volume_active{fs="home",path="/"} 0"#,
        r#"ceph_health_detail{name="MDS_ALL_DOWN",severity="HEALTH_ERR"} 1"#,
    ];
    metrics_with(site, &lost).await.map(drop)
}
