//! Runs a metadata server.

use std::{net::SocketAddr, time::Duration};

use anyhow::{Result, ensure};
use client::Config;
use mds::MdsSettings;
use types::EntityName;

use super::{Admin, announce_ready, load_config, multi_thread, shutdown_signal, start_log, this_host};
use crate::arguments::mds::MdsVerb;

const CACHE_BYTES_MIN: u64 = 1 << 20;
const SESSION_TIMEOUTS: std::ops::RangeInclusive<Duration> = Duration::from_secs(2)..=Duration::from_secs(3600);

/// Runs a metadata server.
pub fn execute(MdsVerb::Run(options): &MdsVerb) -> Result<()> {
    let id = options.id.clone().map_or_else(this_host, Ok)?;
    let name: EntityName = format!("mds.{id}").parse()?;
    ensure!(!id.contains('/'), "invalid --id `{id}`: expected a name without `/`");
    ensure!(
        !options.listen.is_unspecified(),
        "invalid --listen {}: expected the address that clients use",
        options.listen
    );
    ensure!(
        options.cache_size.is_none_or(|size| size >= CACHE_BYTES_MIN),
        "invalid --cache-size: expected at least 1M"
    );
    let is_valid = options.session_timeout.is_none_or(|timeout| SESSION_TIMEOUTS.contains(&timeout));
    ensure!(is_valid, "invalid --session-timeout: expected 2s to 1h");
    start_log("mds", &id, options.logging.log.as_deref(), options.logging.log_format)?;
    let config = load_config(&Config::find(options.config.as_deref())?)?;
    let config =
        super::current_thread()?.block_on(super::with_keyring(config, "mds", &id, options.keyring.as_deref()))?;
    let admin = Admin::begin(&config, &name.to_string());
    let mut settings = MdsSettings::new(config, id, (options.listen, options.port).into());
    settings.ports = options.ports.candidates()?;
    let budget = super::memory_limit::adopt();
    settings.cache_bytes = options.cache_size.unwrap_or(budget.mds_bytes().min(settings.cache_bytes));
    settings.session_timeout = options.session_timeout.unwrap_or(settings.session_timeout);
    settings.admin = admin.desk.clone();
    let serving = |address: SocketAddr| announce_ready(&format!("{name} serves on {address}"));
    multi_thread()?.block_on(async { Ok(mds::run(settings, serving, shutdown_signal()?).await?) })
}
