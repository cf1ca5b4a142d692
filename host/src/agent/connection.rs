//! The agent's connection to the monitors, which all duties and the tasks of other crates in its process share.

use std::{net::TcpListener, path::Path, time::Duration};

use anyhow::{Context, Result};
use client::{
    Cluster, Config, ErrorKind,
    records::{ALLOWED_ROLES, DISK_REQUEST, FLOATING_ADDRESS, HOST_ASSIGNMENT, HOST_REQUEST, NBD_KEY, NFS_KEY},
};
use replies::auth::PendingKey;
use serde::Deserialize;
use serde_json::Value;
use tokio::time::timeout;

use super::{
    changes::FALLBACK_INTERVAL,
    duties::{Agent, SYNC_INTERVAL},
};
use crate::{
    daemons::keys::{connect_as_host, has_host_key, host_entity},
    directory::{
        folder::Folder,
        mode::{HostState, Keys, Mode},
        plan::uses_systemd,
    },
    system::monitor_commands::{REPLY_TIMEOUT, query},
};

/// How long the monitors delay the reply to a watch while nothing changes.
const WATCH_DELAY: Duration = Duration::from_secs(3);
/// One attempt of a watch, including that delay.
const WATCH_TIMEOUT: Duration = Duration::from_secs(5);
/// In a large cluster, this many watches without a change share one query. The monitors count a query for 25 s.
const QUIET_WATCHES: u32 = 5;

fn watches_per_query(cluster: &Cluster) -> u32 {
    if cluster.map().paces_reports() { QUIET_WATCHES } else { 1 }
}

/// The time after the monitors' last reply in which the agent does not ask them, because it only watches.
pub(super) fn quiet_time(cluster: &Cluster) -> Duration {
    WATCH_DELAY * (watches_per_query(cluster) - 1)
}

/// A connection with the key of a host's agent.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct AgentConnection {
    /// Its commands time out without a quorum.
    pub cluster: Cluster,
    /// The host's name.
    pub host: String,
    /// Whether the agent and the daemons are systemd units.
    pub uses_systemd: bool,
}

impl AgentConnection {
    /// Connects for the host whose cluster directory is `data`.
    pub async fn open(data: &Path) -> Result<Self> {
        let folder = Folder::snapshot(data)?;
        Ok(Self::of(&folder, connect_as_host(&folder, REPLY_TIMEOUT).await?))
    }

    /// The connection of a running agent. There is none while the monitors do not reply, and none with restarts off.
    pub fn shared_with(agent: &Agent) -> Result<Option<Self>> {
        let Some(cluster) = agent.cluster() else { return Ok(None) };
        let folder = Folder::snapshot(agent.directory())?;
        Ok(folder.managed().map(|_| Self::of(&folder, cluster)))
    }

    fn of(folder: &Folder, cluster: Cluster) -> Self {
        Self { cluster, host: folder.host_name().to_owned(), uses_systemd: uses_systemd(folder) }
    }
}

/// What the duties depend on: this host's records and pending key, the map, and the quorum.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
struct MonitorState {
    #[serde(skip)]
    digest: u64,
    leader: Option<String>,
    quorum: Value,
}

impl MonitorState {
    /// Takes a few seconds, unless the state differs from this one.
    async fn fetch_next(&self, AgentConnection { cluster, host, .. }: &AgentConnection) -> Result<Self> {
        let own =
            [HOST_REQUEST, HOST_ASSIGNMENT, ALLOWED_ROLES, DISK_REQUEST, NBD_KEY, NFS_KEY].map(|kind| kind.of(host));
        let keys: Vec<&str> = own.iter().map(|key| &**key).chain([FLOATING_ADDRESS.pattern]).collect();
        let mut digest = self.digest;
        for _ in 0..watches_per_query(cluster) {
            digest = match cluster.with_timeouts(None, Some(WATCH_TIMEOUT)).watch_records(&keys, self.digest).await {
                // A slow monitor has too little time left after the delay. The next command shows whether any replies.
                Err(error) if error.kind == ErrorKind::Retry => self.digest.wrapping_add(1),
                digest => digest?,
            };
            if digest != self.digest {
                break;
            }
        }
        // This also reports the agent's release. Monitors before release 5 do not know the command.
        let state = match query(cluster, "mon watch", &[("kind", "agent"), ("id", host)]).await {
            Err(error) if has_kind(&error, ErrorKind::Invalid) => query(cluster, "mon stat", &[]).await,
            state => state,
        };
        Ok(Self { digest, ..state? })
    }
}

fn has_kind(error: &anyhow::Error, kind: ErrorKind) -> bool {
    error.downcast_ref::<client::Error>().is_some_and(|error| error.kind == kind)
}

/// Closes the agent's connection when its duties end. A server starts them again after its address has changed.
struct Disconnect<'a>(&'a Agent);

impl Drop for Disconnect<'_> {
    fn drop(&mut self) {
        self.0.set_cluster(None);
    }
}

/// Keeps the agent connected, and wakes the duties after each change that concerns this host. It never returns.
pub(super) async fn follow_monitors(agent: &Agent) {
    let mut duty = agent.duty("follow the monitors", SYNC_INTERVAL);
    let mut last: Option<(AgentConnection, MonitorState)> = None;
    let _disconnect = Disconnect(agent);
    loop {
        agent.set_cluster(last.as_ref().map(|(connection, _)| connection.cluster.clone()));
        duty.tick().await;
        let was_connected = last.is_some();
        let once = async {
            let (connection, before) = match last.take() {
                Some(last) => last,
                None => {
                    let folder = Folder::snapshot(agent.directory())?;
                    if !has_identity(&folder) {
                        return Ok(None);
                    }
                    check_own_address(&folder)?;
                    let cluster = connect_as_host(&folder, REPLY_TIMEOUT).await?;
                    (AgentConnection::of(&folder, cluster), MonitorState::default())
                }
            };
            let state = before.fetch_next(&connection).await?;
            if state != before {
                agent.set_cluster(Some(connection.cluster.clone()));
                agent.wake_duties();
            }
            anyhow::Ok(Some((connection, state)))
        };
        let outcome = once.await;
        let is_denied = outcome.as_ref().is_err_and(|error| has_kind(error, ErrorKind::Denied));
        last = duty.finish(outcome).flatten();
        if last.is_some() {
            duty.repeat_within(Duration::ZERO);
        } else if is_denied && !was_connected {
            // A new keyring is an event.
            duty.repeat_within(REPLY_TIMEOUT);
        }
    }
}

/// A clone has the keys of its original, but not its address. Its reports would replace those of the original.
pub(super) fn check_own_address(folder: &Folder) -> Result<()> {
    let (host, address) = (folder.host_name(), folder.topology().listen);
    TcpListener::bind((address, 0)).map(drop).with_context(|| {
        format!("this machine lacks {address}, the address of host {host}; see `ika host set-address --help`")
    })
}

/// A host that joined with the shared key could connect only under the name of one of its OSDs.
fn has_identity(folder: &Folder) -> bool {
    match folder.mode() {
        Mode::Simulated(_) => true,
        Mode::Joined { keys, .. } => *keys == Keys::PerDaemon,
        Mode::Managed { settings, .. } => settings.state != HostState::Removed,
    }
}

/// Stores and commits the pending keys of the host. It never returns.
pub(super) async fn follow_pending_keys(agent: &Agent) {
    let mut duty = agent.duty("check for a pending key", SYNC_INTERVAL).only_after_changes();
    loop {
        duty.tick().await;
        // Returns whether a key may still be pending.
        let once = async {
            let folder = Folder::snapshot(agent.directory())?;
            let Some(cluster) = agent.cluster().filter(|_| has_host_key(&folder)) else { return Ok(false) };
            match query::<PendingKey>(&cluster, "auth own-pending-key", &[]).await {
                // Monitors of earlier releases do not know the command.
                Err(error) if has_kind(&error, ErrorKind::Invalid) => return Ok(false),
                Ok(pending) if pending.key.is_none() => return Ok(false),
                pending => drop(pending?),
            }
            let config = Config { name: host_entity(&folder), ..folder.config() };
            match timeout(FALLBACK_INTERVAL, config.follow_pending_keys()).await {
                Ok(Err(error)) => Err(anyhow::Error::new(error)),
                Err(_) => Ok(true),
            }
        };
        if duty.finish(once.await) == Some(true) {
            duty.repeat_within(Duration::ZERO);
        }
    }
}

#[cfg(test)]
mod tests;
