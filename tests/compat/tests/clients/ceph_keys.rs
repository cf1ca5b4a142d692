//! The JSON keys that tools for Ceph 20 read, with Ceph's types, and values that follow what the cluster does.

use std::fs;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tests_daemons::{TestCluster, eventually};

/// A command, the path of an object in its reply, and keys of that object. `*` in a path is the first item. A key is a
/// number, unless it ends in `$` (text), `[` (list), `{` (object) or `?` (boolean).
const KEYS: &str = "\
status | | fsid$ quorum_names[ health{
status | osdmap | num_osds num_up_osds num_in_osds num_remapped_pgs
status | pgmap | num_pgs num_objects bytes_total bytes_avail bytes_used data_bytes pgs_by_state[
status | fsmap | up in by_rank[
health detail | checks * | severity$ muted? summary{
version | | version$
versions | | overall{
time-sync-status | time_skew_status * | skew health$
quorum_status | monmap mons * | name$
mgr dump | | active_name$ standbys[
df detail | stats | total_bytes total_avail_bytes total_used_bytes total_used_raw_ratio
df detail | stats_by_class * | total_bytes total_avail_bytes total_used_raw_bytes total_used_raw_ratio
df detail | pools * stats | stored stored_raw objects bytes_used max_avail percent_used rd rd_bytes wr wr_bytes
osd dump | | fsid$ full_ratio erasure_code_profiles{ pg_upmap_items[
osd dump | osd_xinfo * | osd features laggy_probability
osd dump | osds * | osd up in weight state[ public_addr$ cluster_addr$
osd dump | pools * | pool pool_name$ crush_rule size min_size pg_num pg_num_target pg_placement_num
osd tree | nodes * | id name$ type$ children[
osd df | nodes * | id name$ kb kb_avail utilization pgs status$ crush_weight reweight
osd df | summary | min_var max_var dev
osd df tree | nodes * | id name$ children[ kb utilization
osd perf | osdstats osd_perf_infos * perf_stats | apply_latency_ms commit_latency_ms
osd metadata | * | id hostname$
osd lspools | * | poolnum poolname$
osd pool ls detail | * | pool_id pool_name$ type size pg_num pg_autoscale_mode$ erasure_code_profile$ options{
osd pool stats | * | pool_name$ client_io_rate{ recovery_rate{ recovery{
osd crush dump | rules * | rule_id rule_name$ steps[
osd crush dump | buckets * | type_name$ items[
pg dump | pg_map pg_stats * | pgid$ state$ up[ acting[ last_scrub_stamp$ last_deep_scrub_stamp$
pg dump | pg_map pg_stats * stat_sum | num_bytes num_objects num_objects_degraded num_objects_misplaced
pg dump | pg_map pool_stats * stat_sum | num_object_copies num_omap_bytes
pg dump | pg_map osd_stats * statfs | total available allocated internal_metadata omap_allocated
pg dump pgs_brief | pg_stats * | pgid$ state$ acting[ acting_primary
pg ls | pg_stats * | pgid$ state$ up[ acting[
auth get client.admin | * | key$ caps{
fs dump | filesystems * mdsmap | fs_name$ in[ up{ info{
mds stat | fsmap | standbys[ filesystems[";

fn check_keys(reply: &Value, path: &str, keys: &str) -> Result<()> {
    let object = path.split_whitespace().try_fold(reply, |value, step| match (step, value) {
        ("*", Value::Object(items)) => items.values().next(),
        ("*", _) => value.get(0),
        _ => value.get(step),
    });
    let object = object.with_context(|| format!("no {path} in {reply}"))?;
    for key in keys.split_whitespace() {
        let name = key.trim_end_matches(['$', '[', '{', '?']);
        let mark = match object[name] {
            Value::Number(_) => "",
            Value::String(_) => "$",
            Value::Array(_) => "[",
            Value::Object(_) => "{",
            Value::Bool(_) => "?",
            Value::Null => "absent",
        };
        ensure!(key == format!("{name}{mark}"), "no {key} in {object}");
    }
    Ok(())
}

#[tokio::test]
async fn replies_have_cephs_keys_and_true_values() -> Result<()> {
    let cluster = TestCluster::start(1, 3).await?;
    let ask = |line: &str| cluster.ika_json(&line.split_whitespace().collect::<Vec<_>>());
    let run = |line: &str| {
        let output = cluster.ika(&line.split(' ').collect::<Vec<_>>())?;
        ensure!(output.status.success(), "{line}: {output:?}");
        Ok(())
    };
    let expect = async |line: &str, pointer: &str, expected: u64| {
        let check = || {
            let reply = ask(line)?;
            ensure!(reply.pointer(pointer) == Some(&expected.into()), "{reply}");
            Ok(())
        };
        eventually(&format!("`{line}` has {expected} at {pointer}"), check).await
    };
    for line in ["osd set noup", "fs volume create home", "osd crush rm-device-class osd.0"] {
        run(line)?;
    }
    run("osd crush set-device-class slow osd.0")?;
    for row in KEYS.lines() {
        let [line, path, keys] = row.split('|').collect::<Vec<_>>()[..] else { panic!("invalid row {row}") };
        eventually(row, || check_keys(&ask(line)?, path, keys)).await?;
    }
    let tree = ask("osd df tree")?;
    assert_eq!(tree["nodes"][0]["kb"], tree["summary"]["total_kb"]);

    let file = cluster.scratch().join("content");
    fs::write(&file, [7; 5000])?;
    cluster.flush_pg_stats().await?;
    run(&format!("object -p test put first {}", file.display()))?;
    expect("df detail", "/pools/0/stats/wr_bytes", 5000).await?;
    expect("pg dump pools", "/pool_stats/0/stat_sum/num_object_copies", 3).await?;
    cluster.kill("osd.2").await?;
    expect("osd pool stats test", "/0/recovery/degraded_objects", 1).await?;

    // osd.2 returns alone, and lacks a write.
    run(&format!("object -p test put second {}", file.display()))?;
    cluster.kill("osd.0").await?;
    cluster.kill("osd.1").await?;
    run("osd unset noup")?;
    cluster.start_daemon("osd.2")?;
    expect("osd blocked-by", "/osd_blocked_by/osd_blocked_by_infos/1/id", 1).await?;
    let said = String::from_utf8(cluster.ika(&["--timeout", "9", "object", "-p", "test", "stat", "second"])?.stderr)?;
    assert!(said.contains("ika: waiting for PG 1.") && said.contains("of pool test on osd.2"), "{said}");
    Ok(())
}
