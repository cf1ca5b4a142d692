//! Finds and loads the configuration file of a command.

use std::{
    path::{Path, PathBuf},
    sync::{Once, OnceLock},
};

use client::{Config, Error, Result};

use crate::{Console, Format};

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

/// Loads the file of [`find_config`]. Warns of its unknown fields on standard error, once in a process.
pub fn load_config(named: Option<&Path>) -> Result<Config> {
    static WARNED: Once = Once::new();
    let (config, warnings) = Config::load_with_warnings(&find_config(named)?)?;
    WARNED.call_once(|| warn(&warnings));
    Ok(config)
}

/// Loads the configuration of another cluster, and warns of its unknown fields on standard error.
pub(crate) fn load_peer_config(path: &Path) -> Result<Config> {
    let (config, warnings) = Config::load_with_warnings(path)?;
    warn(&warnings);
    Ok(config)
}

fn warn(warnings: &[String]) {
    for warning in warnings {
        Console { format: Format::Plain }.remark(&format!("warning: {warning}"));
    }
}

/// Forwards to [`Config::load_with_warnings`].
#[deprecated(note = "use `Config::load_with_warnings`")]
pub fn load_config_with_warnings(path: &Path) -> Result<(Config, Vec<String>)> {
    Config::load_with_warnings(path)
}

#[test]
fn a_file_with_a_mistyped_field_loads_with_a_warning_that_names_both() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("ika.toml");
    let known = "cluster = '8f14e45f-ceea-467f-a0e6-d3b0b1a2c3d4'\nmonitors = ['127.0.0.1:1']\n\
                 name = 'client.admin'\nkeyring = 'a'\nsockets = 'b'";
    std::fs::write(&path, format!("{known}\nkey = '{}'\nkeyrnig = 'c'\n[local]\nmons = 1", "07".repeat(32))).unwrap();
    let (config, warnings) = Config::load_with_warnings(&path).unwrap();
    assert_eq!(config, Config::load(&path).unwrap());
    assert_eq!(warnings, [format!("{}: ignoring the unknown field `keyrnig`", path.display())]);
}
