//! Joining a cluster: a new host uses a join token to fetch the configuration that its daemons need.

use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
};

use auth::JoinToken;
use replies::auth::Entity;
use types::{EntityName, Error, Result};
use wire::{ControlReply, ControlRequest};

use crate::{Cluster, ClusterKey, Config};

impl Config {
    /// Creates a configuration that connects to `monitors` with the cluster ID and the key in a join token.
    ///
    /// ```
    /// let wrong = "ika-join-1-abc".parse::<client::JoinToken>();
    /// assert!(wrong.is_err_and(|error| error.kind == client::ErrorKind::Invalid));
    /// ```
    pub fn from_token(token: &JoinToken, monitors: Vec<SocketAddr>) -> Self {
        Self {
            cluster: token.cluster,
            key: None,
            name: token.entity(),
            keyring: None,
            sockets: None,
            monitors,
            secret: Some(token.key.clone()),
            folder: PathBuf::new(),
        }
    }
}

impl Cluster {
    /// The configuration for a host whose daemons have their own keys.
    pub fn host_config_without_key(&self) -> Config {
        let map = self.map();
        Config { key: None, ..Config::new(map.cluster, ClusterKey([0; 32]), map.monitor_addresses().collect()) }
    }

    /// Creates or fetches the key of a daemon on `host` with `auth enroll`, and stores it in `directory/ENTITY.keyring`.
    pub async fn enroll(&self, entity: &EntityName, host: &str, directory: &Path) -> Result<()> {
        let file = net::KeyFile::open(&directory.join(format!("{entity}.keyring")), entity.clone(), None)?;
        let arguments = [("entity".to_owned(), entity.to_string()), ("host".to_owned(), host.to_owned())];
        let [enrolled]: [Entity; 1] = self.command_as("auth enroll", arguments.into()).await?;
        file.store(enrolled.key.parse()?)
    }

    /// Fetches the configuration for a host that runs daemons, including the cluster key. Requires a join token or
    /// administrator capabilities. Once daemon keys are required, the token must have been created with `--monitor`.
    ///
    /// ```
    /// # testing::run(async |pool| {
    /// let config = pool.cluster().host_config().await?;
    /// assert_eq!(config.cluster, pool.cluster().map().cluster);
    /// # Ok(())
    /// # });
    /// ```
    pub async fn host_config(&self) -> Result<Config> {
        let ControlReply::ClusterKey(key) = self.ask_monitors(ControlRequest::GetClusterKey).await? else {
            return Err(Error::internal("unexpected reply type from the monitor"));
        };
        let key = key.bytes[..]
            .try_into()
            .map_err(|_| Error::internal("invalid cluster key from the monitors: expected 32 bytes"))?;
        let map = self.map();
        Ok(Config::new(map.cluster, ClusterKey(key), map.monitor_addresses().collect()))
    }
}
