//! Joining a cluster: a new host uses a join token to fetch the configuration that its daemons need.

use std::{net::SocketAddr, path::PathBuf};

use auth::JoinToken;
use types::{Error, Result};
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
    /// Fetches the configuration for a host that runs daemons, including the cluster key. Requires a join token or
    /// administrator capabilities.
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
