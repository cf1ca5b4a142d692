//! The options with which programs call Ceph's `rbd`: its connection options, and flags in place of arguments.

use std::{env, path::Path};

use block::Defaults;
use clap::{Arg, Args, Command};
use client::{
    Cluster, Config, ErrorKind, Options, Result,
    ceph::{self, EarlyArguments, Settings, Source},
};
use types::{EntityKind, EntityName};

use crate::arguments::GlobalOptions;

/// Any of these selects Ceph's configuration instead of `ika.toml`.
#[derive(Debug, Args)]
pub(super) struct CephOptions {
    /// Read this ceph.conf instead of ika.toml
    #[arg(long, short, global = true, value_name = "FILE")]
    conf: Option<String>,
    /// Read /etc/ceph/NAME.conf instead of ika.toml
    #[arg(long, global = true, value_name = "NAME")]
    cluster: Option<String>,
    /// Connect to these monitors
    #[arg(long, short, global = true, alias = "mon_host", value_name = "ADDRESSES")]
    mon_host: Option<String>,
    /// Read the key from this file
    #[arg(long, short = 'K', global = true, value_name = "FILE")]
    keyfile: Option<String>,
    /// Accepted for Ceph's scripts; clients always authenticate
    #[arg(long, global = true, hide = true, alias = "auth_supported", value_parser = ["cephx"])]
    auth_supported: Option<String>,
    /// The command was called `rbd`, so Ceph's variables select the cluster and the user, as they do for librbd.
    #[arg(skip)]
    follows_environment: bool,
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
    pub fn follow_environment(&mut self) {
        self.follows_environment = true;
    }

    /// Ceph's configuration, if an option or a variable asks for it or if it is the only one.
    pub fn settings(&self, global: &GlobalOptions) -> Result<Option<Settings>> {
        let is_asked_for =
            [&self.conf, &self.cluster, &self.mon_host, &self.keyfile].iter().any(|option| option.is_some());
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
        let by_id = global.entity_id.as_deref().map(|id| EntityName::new(EntityKind::Client, id));
        let name = global.entity.clone().or(by_id).or(early.name);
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

/// Connects with Ceph's configuration. `--timeout` overrides its timeouts.
pub(super) async fn connect(settings: &Settings, global: &GlobalOptions) -> Result<(Cluster, Defaults)> {
    settings.warnings().iter().for_each(|warning| tracing::warn!("{warning}"));
    let timeout = |name| settings.timeout(name).map(|configured| global.timeout.or(configured));
    let options = Options { timeout: timeout("client_mount_timeout")?, ..Options::default() };
    let cluster = ceph::connect(settings.client_config()?, options).await?;
    Ok((
        cluster.with_timeouts(timeout("rados_osd_op_timeout")?, timeout("rados_mon_op_timeout")?),
        Defaults::from_settings(settings)?,
    ))
}

/// Turns the positional arguments into the flags `--image`, `--dest`, `--path` and `--group`, where `words` use those.
pub(crate) fn with_named_arguments(command: Command, words: &[String]) -> Command {
    let is_used = |flag: &str| {
        words.iter().any(|word| word.strip_prefix("--").and_then(|rest| rest.split('=').next()) == Some(flag))
    };
    let is_image = |argument: &Arg| ["image", "snapshot", "source", "new_image"].contains(&argument.get_id().as_str());
    let has_only_a_destination = command.get_name() == "import" && is_used("dest");
    let mut image_flags = ["image", "dest"].into_iter().skip(has_only_a_destination.into());
    let command = command.mut_args(|argument| {
        let flag = match argument.get_id().as_str() {
            _ if !argument.is_positional() => None,
            "path" => Some("path"),
            "group" => Some("group"),
            _ if is_image(&argument) => image_flags.next(),
            _ => None,
        };
        match flag.filter(|flag| is_used(flag)) {
            Some(flag) => argument.long(flag),
            None => argument,
        }
    });
    command.mut_subcommands(|subcommand| with_named_arguments(subcommand, words))
}
