//! Gives up PGs with the commands that an operator uses after the loss of their disks.

use std::time::Duration;

use client::{Cluster, Config, Result};
use net::{Identity, control::ControlClient};
use types::{BootNonce, EntityKind, EntityName, Epoch, LogVersion, PgId};
use wire::{ClusterDigest, ControlReply, ControlRequest, IoCounters, PgStateFlags, PgStatistics};

const MANAGER: &str = "testing";
const REPLY_TIMEOUT: Duration = Duration::from_secs(60);

/// Recreates the PGs empty. No OSD may be running.
pub(crate) async fn recreate(config: &Config, pgs: impl IntoIterator<Item = PgId>) -> Result<()> {
    let client = Cluster::connect(config).await?;
    for osd in client.map().osds.keys().map(ToString::to_string) {
        client.command_line(&["osd", "down", &osd], "").await?;
        client.command_line(&["osd", "lost", &osd, "--yes-i-really-mean-it"], "").await?;
    }
    // The monitors need a manager's report that a PG is down, and this cluster has no manager.
    let (entity, nonce) = (EntityName::new(EntityKind::Mgr, MANAGER), BootNonce(1));
    let credential = net::ClusterKey::new(config.cluster_key()?.0).into();
    let monitors =
        ControlClient::new(Identity { cluster: config.cluster, entity, nonce, credential }, config.monitors.clone());
    let send_beacon = async |digest| {
        let (name, address) = (MANAGER.to_owned(), config.monitors[0]);
        match monitors.call(ControlRequest::ManagerBeacon { name, address, nonce, digest }, REPLY_TIMEOUT).await? {
            ControlReply::Failed(error) => Err(error),
            _ => Ok(()),
        }
    };
    send_beacon(None).await?;
    client.wait_for(|map| map.managers.active.is_some()).await?;
    for pg in pgs {
        send_beacon(Some(Box::new(ClusterDigest { pgs_not_clean: vec![down(pg)], ..ClusterDigest::default() })))
            .await?;
        client.command_line(&["osd", "force-create-pg", &pg.to_string(), "--yes-i-really-mean-it"], "").await?;
    }
    Ok(())
}

fn down(pg: PgId) -> PgStatistics {
    PgStatistics {
        pg,
        state: PgStateFlags::DOWN,
        epoch: Epoch::ZERO,
        last_update: LogVersion::ZERO,
        up: Vec::new(),
        acting: Vec::new(),
        objects: 0,
        bytes: 0,
        degraded_copies: 0,
        misplaced_copies: 0,
        unfound_objects: 0,
        last_epoch_clean: Epoch::ZERO,
        io: IoCounters::default(),
        left_bytes: 0,
        scrub: None,
    }
}
