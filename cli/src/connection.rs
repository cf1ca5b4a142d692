//! The options with which every command finds its cluster and connects to it.

pub(crate) mod ceph;

use std::{
    future::pending,
    path::{PathBuf, absolute},
    sync::OnceLock,
    time::Duration,
};

use clap::Args;
use client::{Cluster, Config, Error, Options, Result};
use types::{EntityKind, EntityName};

use crate::{
    Console, Format,
    arguments::values::{parse_entity, parse_seconds},
    unless_quorum_is_lost,
};

const HEADING: &str = "Connection options";
/// How long a server that is started together with a command may take to show that it runs.
pub(crate) const START_WAIT: Duration = Duration::from_secs(3);
/// [`START_WAIT`] for `ika status`, which is how a user asks whether the server runs.
pub(crate) const STATUS_START_WAIT: Duration = Duration::from_millis(500);

/// Says why the monitors of a configuration cannot reply, if this host knows that.
pub type StopCheck = fn(&Config) -> Option<String>;

static STOP_CHECK: OnceLock<StopCheck> = OnceLock::new();

/// Sets the check for the connections of this process. The first call counts.
pub fn set_stop_check(check: StopCheck) {
    STOP_CHECK.get_or_init(|| check);
}

/// How to reach the cluster, and how to show results.
#[derive(Debug, Clone, Default, Args)]
#[non_exhaustive]
pub struct Connection {
    /// Use this configuration file [default: $IKA_CONFIG, or ika.toml in ika-data, /etc/ika or /var/lib/ika]
    #[arg(long, global = true, help_heading = HEADING, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Authenticate as this entity [default: `name` in the configuration file, or client.admin]
    #[arg(long = "name", short = 'n', global = true, help_heading = HEADING, value_parser = parse_entity)]
    pub entity: Option<EntityName>,
    /// Authenticate as client.ID
    #[arg(long = "id", global = true, help_heading = HEADING, value_name = "ID")]
    pub entity_id: Option<String>,
    /// Use this keyring [default: NAME.keyring next to the configuration file]
    #[arg(long = "keyring", short = 'k', global = true, help_heading = HEADING, value_name = "FILE")]
    pub entity_keyring: Option<PathBuf>,
    /// Set the format of output and errors
    #[arg(long, short, global = true, help_heading = HEADING, value_enum, ignore_case = true, default_value = "plain")]
    pub format: Format,
    /// Stop waiting after a duration such as 30s or 2h
    #[arg(long, global = true, help_heading = HEADING, value_name = "DURATION", value_parser = parse_seconds)]
    pub timeout: Option<Duration>,
}

impl Connection {
    /// Prints in the format of `--format`.
    pub fn console(&self) -> Console {
        Console { format: self.format }
    }

    /// The entity of `--name` or `--id`.
    pub fn name(&self) -> Option<EntityName> {
        self.entity.clone().or_else(|| Some(EntityName::new(EntityKind::Client, self.entity_id.as_ref()?)))
    }

    /// The path of `--keyring`. It is absolute, because a relative one would start at the configuration file.
    pub fn keyring(&self) -> Result<Option<PathBuf>> {
        let path = self.entity_keyring.as_ref().map(absolute).transpose();
        path.map_err(|error| Error::invalid(format!("invalid --keyring: {error}")))
    }

    /// Fails if the command line has options that only a command takes, and not a worker.
    pub fn check_for_daemon(&self) -> Result<()> {
        if self.timeout.is_some() || self.format.is_json() {
            return Err(Error::invalid("--timeout and --format do not apply to a worker; see --log-format"));
        }
        Ok(())
    }

    /// Loads the configuration, and applies `--name`, `--id` and `--keyring`.
    pub fn load_config(&self) -> Result<Config> {
        let config = crate::load_config(self.config.as_deref())?;
        Ok(Config { name: self.name().unwrap_or(config.name), keyring: self.keyring()?.or(config.keyring), ..config })
    }

    /// Connects. Without a quorum it fails after `--timeout`, or else after a minute, or once the server is found stopped.
    pub async fn connect(&self) -> Result<Cluster> {
        self.connect_to(&self.load_config()?, START_WAIT).await
    }

    /// Fails if the server is still stopped after `start_wait`, unless `--timeout` asks to wait.
    pub(crate) async fn connect_to(&self, config: &Config, start_wait: Duration) -> Result<Cluster> {
        let stopped = async {
            platform::pause(start_wait).await;
            match STOP_CHECK.get().and_then(|check| check(config)) {
                Some(reason) if self.timeout.is_none() => return Error::retry(reason),
                Some(reason) if !self.format.is_json() => self.console().remark(&format!("ika: {reason}")),
                _ => {}
            }
            pending().await
        };
        tokio::select! {
            biased;
            connected = Box::pin(unless_quorum_is_lost(config, self.timeout, self.wait_for(config))) => connected,
            error = stopped => Err(error),
        }
    }

    /// Connects for a service, which waits for a quorum.
    pub(crate) async fn wait_for(&self, config: &Config) -> Result<Cluster> {
        let cluster = Cluster::connect_with(config, Options { timeout: self.timeout, ..Options::default() }).await?;
        self.console().report_waits(&cluster);
        Ok(cluster)
    }
}
