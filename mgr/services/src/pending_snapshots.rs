//! The task beside a manager that frees the pending snapshots of images (decision 0750).

use std::{convert::Infallible, time::Duration};

use block::PendingSnapshots;
use client::{Cluster, Config};
use futures::future::LocalBoxFuture;
use platform::Repeating;
use types::{EntityKind, EntityName};

/// Far longer than an image takes to record a snapshot whose ID it has allocated.
const ROUND_INTERVAL: Duration = Duration::from_secs(300);

/// Runs [`PendingSnapshots`] as the manager `name`.
pub fn free_pending_snapshots(config: &Config, name: &str) -> LocalBoxFuture<'static, Infallible> {
    let config = Config { name: EntityName::new(EntityKind::Mgr, name), ..config.clone() };
    Box::pin(async move {
        let (mut rounds, mut pending) =
            (Repeating::new("free removed snapshots of images", ROUND_INTERVAL), PendingSnapshots::default());
        loop {
            rounds.reschedule(ROUND_INTERVAL);
            rounds.tick().await;
            // A connection for each round uses a rotated key, and costs nothing between the rounds.
            let round = async { pending.run_round(&Cluster::connect(&config).await?).await };
            rounds.finish(round.await);
        }
    })
}
