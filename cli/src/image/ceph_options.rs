//! The options with which programs call Ceph's `rbd`: its connection options, and flags in place of arguments.

use block::Defaults;
use clap::{Arg, Args, Command};
use client::{
    Cluster, Config, ErrorKind, Options, Result,
    ceph::{self, Settings, Source},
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
}

impl CephOptions {
    /// Ceph's configuration, if an option asks for it or if it is the only one.
    pub fn settings(&self, global: &GlobalOptions) -> Result<Option<Settings>> {
        let is_asked_for =
            [&self.conf, &self.cluster, &self.mon_host, &self.keyfile].iter().any(|option| option.is_some());
        if is_asked_for && global.config.is_some() {
            return Err(client::Error::invalid(
                "--config cannot be combined with --conf, --cluster, --mon-host or --keyfile",
            ));
        }
        if !is_asked_for && Config::find(global.config.as_deref()).is_ok() {
            return Ok(None);
        }
        let by_id = || EntityName::new(EntityKind::Client, global.entity_id.as_deref().unwrap_or("admin"));
        let mut settings = Settings::new(self.cluster.clone(), global.entity.clone().unwrap_or_else(by_id));
        match settings.read_file(self.conf.as_deref()) {
            Err(error) if error.kind == ErrorKind::NotFound && !is_asked_for => return Ok(None),
            Err(error) if error.kind == ErrorKind::NotFound && self.conf.is_none() && self.mon_host.is_some() => {}
            outcome => outcome?,
        }
        settings.parse_environment("CEPH_ARGS")?;
        let keyring = global.entity_keyring.as_ref().map(|path| path.display().to_string());
        for (name, value) in [("mon_host", &self.mon_host), ("keyfile", &self.keyfile), ("keyring", &keyring)] {
            value.iter().try_for_each(|value| settings.set(Source::Arguments, name, value))?;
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
