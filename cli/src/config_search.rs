//! Finds the configuration file of a command.

use std::{
    path::{Path, PathBuf},
    sync::OnceLock,
};

use client::{Config, Error, Result};

/// Looks further when none of the usual places has a configuration. It receives the error of that search.
pub type ConfigFallback = fn(Error) -> Result<PathBuf>;

static FALLBACK: OnceLock<ConfigFallback> = OnceLock::new();

/// Sets the fallback of [`find_config`] for this process. The first call counts.
pub fn set_config_fallback(fallback: ConfigFallback) {
    FALLBACK.get_or_init(|| fallback);
}

/// Calls [`Config::find`], and then the fallback. The fallback runs once, so a command never changes its cluster.
pub fn find_config(named: Option<&Path>) -> Result<PathBuf> {
    static FOUND: OnceLock<Result<PathBuf>> = OnceLock::new();
    Config::find(named).or_else(|missing| match FALLBACK.get() {
        Some(fallback) => FOUND.get_or_init(|| fallback(missing)).clone(),
        None => Err(missing),
    })
}
