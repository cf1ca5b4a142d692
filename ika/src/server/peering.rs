//! Delays the announcement of a server until its placement groups (PGs) are active.
//!
//! The OSD that boots first can become active alone. Until the others have peered with it, their replicas are not known to
//! be complete, so a server that stopped at that moment would not survive the loss of that OSD.

use std::time::Duration;

use anyhow::Result;
use cli::PgQuery;
use client::{Cluster, CommandArguments, PgId};
use local::hosts::Server;
use tokio::time::timeout;

use super::PROBE_INTERVAL;
use crate::local_cluster::say;

/// After this time, the server names the PG that waits, and serves the others.
const WAIT_MAX: Duration = Duration::from_secs(20);
/// Several report intervals of the OSDs.
const REPORTS_WAIT_MAX: Duration = Duration::from_secs(10);

/// Returns when all PGs are active, or after a warning.
pub(super) async fn wait(server: &Server, accepts_loss: bool) {
    let mut obstacle = "the monitors do not reply".to_owned();
    let mut is_down = false;
    let all_active = async {
        // A host of a larger cluster may lack the administrator's key, and may start before the others.
        if !server.runs_only_monitor()? {
            return Ok(());
        }
        let cluster = server.connect().await?;
        let pgs: Vec<PgId> = cluster.map().pgs().collect();
        for pg in pgs {
            obstacle = format!("pg {pg} has no OSD that replies");
            is_down = false;
            while let Some(query) = query_if_inactive(&cluster, pg).await? {
                obstacle = format!("pg {pg} is {}", query.state);
                is_down = query.has_state("down");
                platform::pause(PROBE_INTERVAL).await;
            }
        }
        anyhow::Ok(())
    };
    match timeout(WAIT_MAX, all_active).await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => say(&format!("warning: cannot tell whether all data is available: {error:#}")),
        Err(_) => {
            say(&format!("warning: some data is not available yet: {obstacle}; see `ika why`"));
            if accepts_loss && is_down {
                say("if `ika why` names a lost OSD that may have the newest writes, \
                     `ika osd lost ID --yes-i-really-mean-it` gives those up");
            }
        }
    }
}

/// Waits until the PGs of a new server have reported, so that the operator's first `ika status` does not call them unknown.
pub(super) async fn wait_for_reports(server: &Server) {
    let reported = async {
        let cluster = server.connect().await?;
        loop {
            let health: serde_json::Value = cluster.command_as("health", CommandArguments::new()).await?;
            if ["PG_AVAILABILITY", "MGR_DIGEST_STALE"].iter().all(|code| health["checks"][code].is_null()) {
                return anyhow::Ok(());
            }
            platform::pause(4 * PROBE_INTERVAL).await;
        }
    };
    if let Err(error) = timeout(REPORTS_WAIT_MAX, reported).await.unwrap_or_else(|late| Err(late.into())) {
        tracing::debug!("the server is announced without PG statistics: {error:#}");
    }
}

/// The state of a PG that exists and is not active.
async fn query_if_inactive(cluster: &Cluster, pg: PgId) -> Result<Option<PgQuery>> {
    match cli::query_pg(cluster, pg).await {
        Err(error) if error.kind == client::ErrorKind::NotFound => Ok(None),
        reply => Ok(Some(reply?).filter(|query| !query.has_state("active"))),
    }
}
