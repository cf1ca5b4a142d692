//! Holds the floating address on the host that can serve most (decision 0460).
//!
//! Each agent runs keepalived with a VRRP priority that says what its host can serve. The address follows the active NFS
//! server, which the cluster chooses; VRRP never decides who may write.

use std::{path::PathBuf, time::Duration};

use anyhow::Result;
use client::Cluster;
use telemetry::admin::ask;
use tokio::sync::watch;

use super::duties::{Agent, SYNC_INTERVAL};
use crate::{
    cluster::{floating_address::floating_address, records::FailoverStatus},
    daemons::{
        keepalived::{Keepalived, is_local},
        stop::stop_selected,
    },
    directory::{
        folder::{Folder, managed},
        mode::{HostRole, Managed},
        plan::{Role, daemons, service},
    },
    system::process::RunningProcess,
};

/// Longer than an election of the monitors.
const ISOLATED_AFTER: Duration = Duration::from_secs(15);
const ADMIN_TIMEOUT: Duration = Duration::from_secs(3);

/// Records the setting in `ika.toml`. The gateway and the dashboard listen on all addresses while there is one.
pub(crate) async fn apply_floating_address(seen: &Folder, cluster: &Cluster) -> Result<()> {
    let (before, floating_address) = (managed(seen)?.floating_address, floating_address(cluster).await?);
    if floating_address == before {
        return Ok(());
    }
    let mut folder = Folder::open(seen.path())?;
    if floating_address.is_some() != before.is_some() {
        let mut affected = daemons(&folder);
        affected.retain(|daemon| matches!(daemon.role, Role::S3 | Role::Mgr));
        stop_selected(&folder, |name| affected.iter().any(|daemon| daemon.name == name)).await?;
    }
    folder.set_managed(Managed { floating_address, ..managed(&folder)? })
}

/// What a host can serve, in the order of importance.
#[derive(Debug, Clone, Copy, Default)]
struct Fitness {
    serves_nfs: bool,
    reaches_monitors: bool,
    runs_gateway: bool,
    runs_dashboard: bool,
    /// A standby is where the address will belong next.
    runs_nfs: bool,
}

impl Fitness {
    /// Only a higher VRRP priority takes the address from a running host, so it stays where it is among equals.
    fn priority(self) -> u8 {
        let ranked = [self.serves_nfs, self.reaches_monitors, self.runs_gateway, self.runs_dashboard, self.runs_nfs];
        100 + ranked.into_iter().fold(0, |priority, holds| 2 * priority + u8::from(holds))
    }
}

/// Runs keepalived while the host has a role that clients reach. It never returns.
pub(super) async fn hold_floating_address(agent: &Agent, status: &watch::Sender<FailoverStatus>) {
    let mut duty = agent.duty("hold the floating address", SYNC_INTERVAL);
    let mut keepalived = Keepalived::new(agent.directory());
    loop {
        duty.tick().await;
        let mut found = FailoverStatus::default();
        let mut must_poll = false;
        let once = async {
            let folder = Folder::snapshot(agent.directory())?;
            let (managed, host) = (managed(&folder)?, folder.host_name());
            // Neither keepalived nor an NFS server announces a change.
            must_poll = managed.floating_address.is_some() || managed.services.contains(&HostRole::Nfs);
            let runs = |role| {
                let process = service(role, host).map(|daemon| RunningProcess::find(&folder.run_path(&daemon.name)));
                anyhow::Ok(process.transpose()?.flatten().is_some())
            };
            let socket = folder.socket_path(&format!("nfs.{host}"));
            found.serves_nfs = runs(HostRole::Nfs)? && is_active(socket).await;
            let has_clients =
                [HostRole::S3, HostRole::Mgr, HostRole::Nfs].iter().any(|role| managed.services.contains(role));
            // A lower priority would not do, because a partition also hides the other side's advertisements.
            let may_hold = has_clients && managed.state.runs_daemons() && !agent.is_cut_off();
            let Some(floating) = managed.floating_address.filter(|_| may_hold) else { return keepalived.stop().await };
            found.holds = is_local(floating.address)?.then_some(floating.address);
            let fitness = Fitness {
                serves_nfs: found.serves_nfs,
                reaches_monitors: agent.time_without_monitors() < ISOLATED_AFTER,
                runs_gateway: runs(HostRole::S3)?,
                runs_dashboard: runs(HostRole::Mgr)?,
                runs_nfs: runs(HostRole::Nfs)?,
            };
            keepalived.run(floating, fitness.priority()).await
        };
        let outcome = once.await;
        found.problem = outcome.as_ref().err().map(|error| format!("{error:#}"));
        duty.finish(outcome);
        if must_poll {
            duty.repeat_within(Duration::ZERO);
        }
        if status.send_replace(found.clone()) != found {
            agent.wake_duties();
        }
    }
}

/// Asks an NFS server. One that does not reply is not active.
async fn is_active(socket: PathBuf) -> bool {
    let reply = tokio::time::timeout(ADMIN_TIMEOUT, tokio::task::spawn_blocking(move || ask(&socket, "status"))).await;
    matches!(reply, Ok(Ok(Ok(status))) if status["active"] == true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_active_nfs_server_outranks_all_and_an_isolated_host_none() {
        let all = Fitness {
            serves_nfs: false,
            reaches_monitors: true,
            runs_gateway: true,
            runs_dashboard: true,
            runs_nfs: true,
        };
        assert!(Fitness { serves_nfs: true, ..Fitness::default() }.priority() > all.priority());
        let (isolated, bare) =
            (Fitness { reaches_monitors: false, ..all }, Fitness { reaches_monitors: true, ..Fitness::default() });
        assert!(isolated.priority() < bare.priority());
    }
}
