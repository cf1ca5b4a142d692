//! Waiting until a cluster serves: by the maps that the monitors publish, then by its health.

use std::{collections::BTreeSet, time::Duration};

use anyhow::{Context, Result, bail, ensure};
use client::{Cluster, CommandArguments};
use serde_json::Value;
use telemetry::clock::{boot_clock_now, instant_of};
use types::{OsdId, Time};

/// How often health is asked for, once the maps say that everything is there: placement groups report to the manager,
/// and no map tells of that.
const HEALTH_INTERVAL: Duration = Duration::from_millis(100);

/// Waits until these OSDs are up. Whether they are in is their operator's choice.
pub(crate) async fn wait_for_osds(cluster: &Cluster, osds: &BTreeSet<OsdId>, deadline: Time) -> Result<()> {
    let serving = cluster.wait_for(|map| osds.iter().all(|id| map.osds.get(id).is_some_and(|osd| osd.up)));
    if is_in_time(serving, deadline).await? {
        return Ok(());
    }
    let map = cluster.map();
    let serves = |id: &&OsdId| map.osds.get(id).is_some_and(|osd| osd.up);
    let up: Vec<String> = osds.iter().filter(serves).map(|id| format!("osd.{id}")).collect();
    bail!("{} of {} OSDs are up ({}); `ika health detail` may say why", up.len(), osds.len(), up.join(", "))
}

/// Waits until a manager is active.
pub(crate) async fn wait_for_manager(cluster: &Cluster, deadline: Time) -> Result<()> {
    let serving = cluster.wait_for(|map| map.managers.active.is_some());
    ensure!(is_in_time(serving, deadline).await?, "no manager is active; its log says why");
    Ok(())
}

async fn is_in_time<T>(serving: impl Future<Output = client::Result<T>>, deadline: Time) -> Result<bool> {
    match tokio::time::timeout_at(instant_of(deadline).into(), serving).await {
        Ok(result) => result.map(|_| true).context("wait for daemons"),
        Err(_) => Ok(false),
    }
}

/// Makes the pool unless it is there.
pub(crate) async fn provide_pool(cluster: &Cluster, pool: &str) -> Result<()> {
    if cluster.map().pools.values().any(|known| known.name == pool) {
        return Ok(());
    }
    let arguments = CommandArguments::from([("pool".to_owned(), pool.to_owned())]);
    cluster.command("osd pool create", arguments, Vec::new()).await.with_context(|| format!("make pool {pool}"))?;
    let for_trying = [("pool", pool), ("app", "demo")].map(|(name, value)| (name.to_owned(), value.to_owned()));
    let enable = cluster.command("osd pool application enable", CommandArguments::from(for_trying), Vec::new());
    enable.await.with_context(|| format!("say what pool {pool} is for"))?;
    Ok(())
}

/// What only an operator changes: no reason to wait.
const LASTING: [&str; 6] =
    ["OSDMAP_FLAGS", "OSD_FLAGS", "POOL_APP_NOT_ENABLED", "POOL_FAILURE_DOMAIN", "POOL_FULL", "RECENT_CRASH"];

/// Waits until nothing is wrong with the cluster that ends by itself.
pub(crate) async fn wait_for_health(cluster: &Cluster, deadline: Time) -> Result<()> {
    let mut again = tokio::time::interval(HEALTH_INTERVAL);
    loop {
        again.tick().await;
        let answer = cluster.command("health", CommandArguments::new(), Vec::new()).await.context("ask for health")?;
        let health: Value = serde_json::from_slice(&answer.output).context("understand the health that was told")?;
        let passing = |code: &String| !LASTING.contains(&code.as_str());
        if health["status"] == "HEALTH_OK"
            || health["checks"].as_object().is_some_and(|checks| !checks.keys().any(passing))
        {
            return Ok(());
        }
        if boot_clock_now() >= deadline {
            bail!("the cluster runs but is not healthy: {}; `ika health detail` says more", summary_of(&health));
        }
    }
}

fn summary_of(health: &Value) -> String {
    let checks = health["checks"].as_object().into_iter().flatten();
    let sentences =
        checks.map(|(code, check)| format!("{code}: {}", check["summary"]["message"].as_str().unwrap_or("no message")));
    sentences.collect::<Vec<_>>().join("; ")
}
