//! Online key rotation and the migration from the cluster key to daemon keys.
//!
//! A daemon, a host agent or a gateway stores and commits its pending key by itself. A running client reads its
//! replaced keyring again. After a rotation of the cluster key, each monitor accepts the old key for up to half a
//! second more.
//!
//! Invariant: a new key is durable in its keyring before the monitors retire the old one, so every step can be interrupted
//! and repeated.

use std::{convert::Infallible, path::Path, time::Duration};

use auth::EntityKey;
use map::{ConfigOption, ConfigSubject};
use net::{Identity, KeyFile, control::ControlClient};
use platform::random_number;
use replies::{
    auth::{Entity, KeyStatus, PendingKey},
    config::Setting,
};
use tokio::time::Instant;
use types::{BootNonce, EntityKind, EntityName, Error, ErrorKind, Release, Result};

use crate::{Cluster, CommandArguments, Config, commands::Asker};

/// How often a daemon checks for a pending key.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// How long a migration or rotation waits for a daemon.
const DAEMON_TIMEOUT: Duration = Duration::from_secs(30);
/// The pause between two checks of their progress.
const PAUSE: Duration = Duration::from_millis(250);

impl Config {
    /// Stores and commits the pending keys of the daemon that this configuration names. Fails only at the start.
    #[doc(hidden)]
    pub async fn follow_pending_keys(&self) -> Result<Infallible> {
        let file = self.key_file()?;
        let nonce = BootNonce(random_number()?.max(1));
        let identity =
            Identity { cluster: self.cluster, entity: self.name.clone(), nonce, credential: file.credential() };
        let (monitors, asker) = (ControlClient::new(identity, self.monitors.clone()), Asker::new(random_number()?));
        let mut interval = POLL_INTERVAL;
        loop {
            platform::pause(interval).await;
            // Monitors of earlier releases do not know the command.
            match take_pending_key(&monitors, &asker, &self.name, &file).await {
                Ok(wanted) => interval = wanted.max(POLL_INTERVAL),
                Err(error) => tracing::debug!(%error, "cannot check for a pending key"),
            }
        }
    }
}

/// Returns the pause that the monitors want before the next check.
async fn take_pending_key(
    monitors: &ControlClient,
    asker: &Asker,
    name: &EntityName,
    file: &KeyFile,
) -> Result<Duration> {
    let send =
        |prefix, arguments: &[(&str, &str)]| monitors.call(asker.next().request(prefix, arguments, ""), POLL_INTERVAL);
    let reply = send("auth own-pending-key", &[]).await?.into_answer()?.output;
    let pending: PendingKey = serde_json::from_slice(&reply)
        .map_err(|error| Error::internal(format!("cannot parse the reply to `auth own-pending-key`: {error}")))?;
    let interval = Duration::from_secs(pending.poll_seconds.unwrap_or(0));
    let Some(key) = pending.key else { return Ok(interval) };
    let key: EntityKey = key.parse()?;
    // A read-only keyring is replaced by its owner.
    let stored = file.store(key.clone());
    if stored.is_err() && !(file.reload().is_ok() && file.key().as_ref() == Some(&key)) {
        stored.inspect_err(|error| tracing::warn!(%error, "cannot store the pending key"))?;
    }
    let arguments = [("entity", &*name.to_string()), ("fingerprint", &key.fingerprint())];
    send("auth commit-pending", &arguments).await?.into_answer()?;
    tracing::info!(keyring = %file.path().display(), "this daemon has a new key");
    Ok(interval)
}

impl Cluster {
    /// Gives every daemon its own key and retires the shared secrets, while the cluster serves. `report` receives a line for
    /// each step. The connection must be that of `client.admin`, whose keyring is rewritten.
    pub async fn migrate_to_daemon_keys(&self, report: impl Fn(&str)) -> Result<()> {
        let config = self.settings().0;
        if config.name != EntityName::new(EntityKind::Client, "admin") || config.secret.is_some() {
            return Err(Error::invalid("the migration replaces the key of client.admin; run it with that keyring"));
        }
        self.distribute_daemon_keys().await?;
        self.command("auth require-daemon-keys", CommandArguments::new(), "").await?;
        report("every daemon has its own key, and only monitors may use the cluster key");
        self.encrypt_data_sessions(&report).await?;
        self.rotate_cluster_key().await?;
        report("the monitors have a new cluster key; remove `key` from the configuration of hosts without a monitor");

        // The first key of client.admin is derived from the old cluster key.
        let file = config.key_file()?;
        self.replace_own_key(&file).await?;
        report(&format!("client.admin has a new key; replace your copies of {}", file.path().display()));
        Ok(())
    }

    /// If `entity` is this connection's, replaces its key and stores the new one in `keyring` before the old one ends.
    /// Returns false, and changes nothing, for another entity and where the cluster has no pending keys yet.
    #[doc(hidden)]
    pub async fn rotate_own_key(&self, entity: &str, keyring: &Path) -> Result<bool> {
        let name = self.settings().0.name.clone();
        if entity != name.to_string() || !self.map().daemons_support(Release::THIRD) {
            return Ok(false);
        }
        let file = KeyFile::open(keyring, name, None)?;
        self.replace_own_key(&file).await.map(|()| true)
    }

    async fn replace_own_key(&self, file: &KeyFile) -> Result<()> {
        let name = self.settings().0.name.clone();
        let entity = [("entity".to_owned(), name.to_string())];
        let [pending]: [Entity; 1] = self.command_as("auth get-or-create-pending", entity.into()).await?;
        let key: EntityKey = pending.key.parse()?;
        file.store(key.clone())?;
        let arguments = [("entity", &*name.to_string()), ("fingerprint", &key.fingerprint())];
        self.run_command("auth commit-pending", &arguments).await.map(drop)
    }

    async fn distribute_daemon_keys(&self) -> Result<()> {
        let mut deadline = Instant::now() + DAEMON_TIMEOUT;
        loop {
            let status: KeyStatus = self.command_as("auth status", CommandArguments::new()).await?;
            if status.daemon_keys_required || status.without_key.is_empty() {
                return Ok(());
            }
            for name in status.without_key.iter().filter(|name| !status.pending.contains(name)) {
                self.run_command("auth get-or-create-pending", &[("entity", name)]).await?;
                deadline = Instant::now() + DAEMON_TIMEOUT;
            }
            if Instant::now() >= deadline {
                return Err(Error::retry(format!(
                    "these daemons have not stored their keys: {}; start them or check their logs, then repeat the command",
                    status.without_key.join(", ")
                )));
            }
            platform::pause(PAUSE).await;
        }
    }

    /// S3 keys are stored in objects, so they travel on data sessions.
    async fn encrypt_data_sessions(&self, report: &impl Fn(&str)) -> Result<()> {
        let set: Vec<Setting> = self.command_as("config dump", CommandArguments::new()).await?;
        let subject = ConfigSubject::new(EntityName::new(EntityKind::Osd, "0"));
        for (name, option) in
            [("ms_service_mode", ConfigOption::ServiceMode), ("ms_cluster_mode", ConfigOption::ClusterMode)]
        {
            if !set.iter().any(|entry| entry.name == name) {
                self.command_line(&["config", "set", "global", name, "secure"], "").await?;
                report(&format!("set {name} to secure, because objects hold secrets such as S3 keys"));
            } else if self.map().configuration.effective(&subject).word(option) != "secure" {
                report(&format!("warning: {name} is not secure, so S3 keys cross the network in the clear"));
            }
        }
        Ok(())
    }

    /// Replaces the key that the monitors share. Every monitor must be running.
    pub async fn rotate_cluster_key(&self) -> Result<()> {
        self.command("auth stage-cluster-key", CommandArguments::new(), "").await?;
        let deadline = Instant::now() + DAEMON_TIMEOUT;
        loop {
            platform::pause(PAUSE).await;
            match self.command("auth commit-cluster-key", CommandArguments::new(), "").await {
                Err(error) if error.kind == ErrorKind::Exists && Instant::now() < deadline => {}
                Err(error) if error.kind == ErrorKind::Exists => {
                    return Err(Error::retry(format!(
                        "{}; start or remove it, then repeat the command",
                        error.message
                    )));
                }
                outcome => return outcome.map(drop),
            }
        }
    }
}
