//! What a daemon answers an operator on its own host, also when nobody else is there.

use anyhow::{Context, Result, bail, ensure};
use serde_json::Value;
use tests_daemons::{TestCluster, eventually, wait_until};

/// Asks until the answer is as wanted.
pub(crate) async fn wait_for(
    cluster: &TestCluster,
    words: &[&str],
    is_wanted: impl Fn(&Value) -> bool,
) -> Result<Value> {
    let has_ended = || match cluster.ika_json(words) {
        Ok(reply) if !is_wanted(&reply) => bail!("{reply}"),
        ended => Ok(ended),
    };
    eventually(&format!("`ika {}` prints what is expected", words.join(" ")), has_ended).await?
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn daemons_answer_while_the_monitors_are_away() -> Result<()> {
    let cluster = TestCluster::start_with_s3(1, 3, None).await?;
    let pool = cluster.connect().await?.pool("test").await?;
    pool.object("asked-for").write_full("some bytes").await?;
    let found = cluster.ika_json(&["osd", "map", "test", "asked-for"])?;
    let (primary, pg) = (found["acting_primary"].as_u64().context("it has a primary")?, &found["pgid"]);
    let primary = format!("osd.{primary}");
    let pg = pg.as_str().context("it is placed")?.to_owned();

    // An operation whose member hangs: who has not stored it is named.
    let acting = found["acting"].as_array().context("it has members")?;
    let member = acting.iter().filter_map(Value::as_u64).map(|osd| format!("osd.{osd}")).find(|osd| *osd != primary);
    let member = member.context("it has more than one")?;
    cluster.freeze(&member).await?;
    let object = pool.object("asked-for");
    let writing = tokio::spawn(async move { object.write_full("more bytes").await });
    // The others, the primary's own store among them, answer after moments.
    let last = format!("waiting for subops from {}", &member[4..]);
    let waits = |answer: &Value| answer["ops"][0]["type_data"]["flag_point"] == last.as_str();
    wait_for(&cluster, &["daemon", &primary, "ops"], waits).await?;
    cluster.thaw(&member)?;
    writing.await??;

    cluster.kill("mon.a").await?;
    let slowest = cluster.ika_json(&["daemon", &primary, "dump_historic_ops_by_duration"])?;
    let first = &slowest["ops"][0];
    let description = first["description"].as_str().unwrap_or_default();
    ensure!(description.contains("asked-for") && description.contains("writefull 0~10"), "{slowest}");
    let events = first["type_data"]["events"].as_array().context("it has a way")?;
    let names: Vec<&str> = events.iter().filter_map(|event| event["event"].as_str()).collect();
    ensure!(names == ["initiated", "reached_pg", "started", "waiting for subops", "op_commit", "done"], "{names:?}");
    let sum: f64 = events.iter().filter_map(|event| event["duration"].as_f64()).sum();
    ensure!((sum - first["duration"].as_f64().unwrap_or_default()).abs() < 1e-6, "the parts are the whole: {first}");

    let state = cluster.ika_json(&["daemon", &primary, "dump", "pg", &pg])?;
    ensure!(state["info"]["pgid"] == pg.as_str(), "{state}");
    let figures = cluster.ika_json(&["daemon", &primary, "perf", "dump"])?;
    ensure!(
        figures["osd"]["op_w"].as_u64() >= Some(2) && figures["connections"]["accepted"].as_u64() > Some(0),
        "{figures}"
    );
    for (daemon, state) in [(primary.as_str(), "active"), ("mgr.x", "active")] {
        let status = cluster.ika_json(&["daemon", daemon, "status"])?;
        ensure!(status["state"] == state, "{daemon}: {status}");
        ensure!(cluster.ika_json(&["daemon", daemon, "config", "show"])?["osd_max_backfills"] == "4", "{daemon}");
    }
    let figures = cluster.ika_json(&["daemon", "s3.a", "perf", "dump"])?;
    ensure!(figures["s3"]["ika_s3_connections"] == 0.0, "{figures}");

    let level = cluster.ika_json(&["daemon", &primary, "log", "level", "osd=debug"])?;
    ensure!(level["filter"].as_str().is_some_and(|filter| filter.ends_with(",osd=debug")), "{level}");
    let wrong = cluster.ika(&["daemon", &primary, "log", "level", "loud"])?;
    ensure!(wrong.status.code() == Some(2), "{wrong:?}");
    let dead = cluster.ika(&["daemon", "mon.a", "status"])?;
    ensure!(dead.status.code() == Some(3), "who was killed is not there: {dead:?}");

    cluster.start_daemon("mon.a")?;
    let leads = |answer: &Value| answer["state"] == "leader";
    wait_for(&cluster, &["daemon", "mon.a", "mon_status"], leads).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_crash_is_reported_at_the_next_start_and_shows_until_it_is_archived() -> Result<()> {
    let cluster = TestCluster::start(1, 3).await?;
    cluster.kill("osd.1").await?;
    // As a panic leaves it behind.
    let folder = cluster.path().join("osd.1").join("crash");
    std::fs::create_dir_all(&folder)?;
    let report = r#"{"entity_name":"osd.1","timestamp_ms":1700000000123,"assert_msg":"panic: an invariant broke"}"#;
    std::fs::write(folder.join("1700000000123.json"), report)?;
    cluster.start_daemon("osd.1")?;
    let is_known = |answer: &Value| answer.as_array().is_some_and(|crashes| crashes.len() == 1);
    let crashes = wait_for(&cluster, &["crash", "ls"], is_known).await?;
    let id = crashes[0]["crash_id"].as_str().context("it has a name")?;
    ensure!(id == "2023-11-14T22:13:20.123000+0000_osd.1", "{crashes}");
    ensure!(cluster.ika_json(&["crash", "info", id])?["assert_msg"] == "panic: an invariant broke");
    wait_until("the OSD has removed the report", || Ok(std::fs::read_dir(&folder)?.next().is_none())).await?;
    ensure!(cluster.ika(&["crash", "archive-all"])?.status.success());
    ensure!(cluster.ika_json(&["crash", "ls-new"])? == Value::Array(Vec::new()));
    Ok(())
}
