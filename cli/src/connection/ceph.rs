//! The connection options of Ceph's `rbd` and `rados`.

use std::{env, path::Path};

use block::Defaults;
use clap::Args;
use client::{
    Cluster, Config, ErrorKind, Options, Result,
    ceph::{self, EarlyArguments, Settings, Source},
};
use types::{EntityKind, EntityName};

use super::{Connection, HEADING};

/// Any of these selects Ceph's configuration instead of `ika.toml`.
#[derive(Debug, Args)]
pub(crate) struct CephOptions {
    /// Read this ceph.conf instead of ika.toml
    #[arg(long, short, global = true, help_heading = HEADING, value_name = "FILE")]
    conf: Option<String>,
    /// Read /etc/ceph/NAME.conf instead of ika.toml
    #[arg(long, global = true, help_heading = HEADING, value_name = "NAME")]
    cluster: Option<String>,
    /// Connect to these monitors
    #[arg(long, short, global = true, help_heading = HEADING, alias = "mon_host", value_name = "ADDRESSES")]
    mon_host: Option<String>,
    /// Read the key from this file
    #[arg(long, short = 'K', global = true, help_heading = HEADING, value_name = "FILE")]
    keyfile: Option<String>,
    /// Accepted for Ceph's scripts; clients always authenticate
    #[arg(long, global = true, hide = true, alias = "auth_supported", value_parser = ["cephx"])]
    auth_supported: Option<String>,
    /// The command was called `rbd` or `rados`, so Ceph's variables select the cluster and the user.
    #[arg(skip)]
    pub follows_environment: bool,
}

fn is_set(variable: &str) -> bool {
    env::var_os(variable).is_some_and(|value| !value.is_empty())
}

/// Reads the `ceph.conf` beside `ika.toml`, for variables that name no cluster.
fn read_own_file(settings: &mut Settings, config: &Path) -> Result<()> {
    settings.read_file(Some(&config.with_file_name("ceph.conf").to_string_lossy())).map_err(|error| {
        error.context("CEPH_ARGS and CEPH_KEYRING need a ceph.conf; set CEPH_CONF, or run `ika compat env`")
    })
}

impl CephOptions {
    fn is_asked_for(&self) -> bool {
        [&self.conf, &self.cluster, &self.mon_host, &self.keyfile].iter().any(|option| option.is_some())
    }

    /// Connects with Ceph's configuration, if that applies. `--timeout` overrides its timeouts.
    pub async fn connect(&self, connection: &Connection) -> Result<Option<(Cluster, Defaults)>> {
        let Some(settings) = self.settings(connection)? else { return Ok(None) };
        settings.warnings().iter().for_each(|warning| tracing::warn!("{warning}"));
        let timeout = |name| settings.timeout(name).map(|configured| connection.timeout.or(configured));
        let options = Options { timeout: timeout("client_mount_timeout")?, ..Options::default() };
        let cluster = ceph::connect(settings.client_config()?, options).await?;
        let cluster = cluster.with_timeouts(timeout("rados_osd_op_timeout")?, timeout("rados_mon_op_timeout")?);
        connection.console().report_waits(&cluster);
        Ok(Some((cluster, Defaults::from_settings(&settings)?)))
    }

    /// Unlike `ika rados`, `ika object` reads a `ceph.conf` only if an option asks for it.
    pub async fn connect_for_objects(&self, connection: &Connection) -> Result<Cluster> {
        let may_apply = self.follows_environment || self.is_asked_for();
        if may_apply && let Some((cluster, _)) = self.connect(connection).await? {
            return Ok(cluster);
        }
        connection.connect().await
    }

    /// Ceph's configuration, if an option or a variable asks for it or if it is the only one.
    fn settings(&self, global: &Connection) -> Result<Option<Settings>> {
        let is_asked_for = self.is_asked_for();
        if is_asked_for && global.config.is_some() {
            return Err(client::Error::invalid(
                "--config cannot be combined with --conf, --cluster, --mon-host or --keyfile",
            ));
        }
        let own_config = Config::find(global.config.as_deref()).ok();
        let is_in_environment = self.follows_environment
            && global.config.is_none()
            && ["CEPH_CONF", "CEPH_ARGS", "CEPH_KEYRING"].into_iter().any(is_set);
        if !is_asked_for && !is_in_environment && own_config.is_some() {
            return Ok(None);
        }
        let early = EarlyArguments::from_environment()?;
        let name = global.name().or(early.name);
        let (conf, cluster) = (self.conf.clone().or(early.conf), self.cluster.clone().or(early.cluster));
        let is_named = conf.is_some() || cluster.is_some() || (is_in_environment && is_set("CEPH_CONF"));
        let mut settings = Settings::new(cluster, name.unwrap_or_else(|| EntityName::new(EntityKind::Client, "admin")));
        settings.parse_environment("CEPH_ARGS")?;
        let keyring = global.entity_keyring.as_ref().map(|path| path.display().to_string());
        for (name, value) in [("mon_host", &self.mon_host), ("keyfile", &self.keyfile), ("keyring", &keyring)] {
            value.iter().try_for_each(|value| settings.set(Source::Arguments, name, value))?;
        }
        let has_monitors = !settings.get("mon_host")?.is_empty();
        match (settings.read_file(conf.as_deref()), own_config) {
            (Err(error), _) if error.kind != ErrorKind::NotFound => return Err(error),
            (Ok(()), _) => {}
            (Err(_), _) if has_monitors && conf.is_none() => {}
            (Err(error), _) if is_asked_for || is_named => return Err(error),
            (Err(_), Some(config)) => read_own_file(&mut settings, &config)?,
            (Err(_), None) => return Ok(None),
        }
        Ok(Some(settings))
    }
}
