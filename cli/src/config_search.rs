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
    let (config, warnings) = load_config_with_warnings(&find_config(named)?)?;
    let console = Console { format: Format::Plain };
    WARNED.call_once(|| warnings.iter().for_each(|warning| console.remark(&format!("warning: {warning}"))));
    Ok(config)
}

/// Like [`Config::load`], with a warning for each unknown field. Tables belong to other readers, and get none.
pub fn load_config_with_warnings(path: &Path) -> Result<(Config, Vec<String>)> {
    let text = client::read_text_file(path)?;
    let config = Config::parse(&text).map_err(|error| error.context(path.display()))?;
    // The parser's message may quote the cluster key.
    let parse = |text: &str| text.parse::<toml::Table>().map_err(|_| Error::invalid("expected TOML"));
    // A configuration serializes every field that it has read.
    let (given, known) = (parse(&text).map_err(|error| error.context(path.display()))?, parse(&config.to_toml())?);
    let unknown = given.iter().filter(|(field, value)| !value.is_table() && !known.contains_key(*field));
    let warn = |field: &str| format!("{}: ignoring the unknown field `{}`", path.display(), field.escape_debug());
    let warnings = unknown.map(|(field, _)| warn(field)).collect();
    Ok((Config { folder: path.parent().map(Path::to_owned).unwrap_or_default(), ..config }, warnings))
}

#[test]
fn a_file_with_a_mistyped_field_loads_with_a_warning_that_names_both() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("ika.toml");
    let known = "cluster = '8f14e45f-ceea-467f-a0e6-d3b0b1a2c3d4'\nmonitors = ['127.0.0.1:1']\n\
                 name = 'client.admin'\nkeyring = 'a'\nsockets = 'b'";
    std::fs::write(&path, format!("{known}\nkey = '{}'\nkeyrnig = 'c'\n[local]\nmons = 1", "07".repeat(32))).unwrap();
    let (config, warnings) = load_config_with_warnings(&path).unwrap();
    assert_eq!(config, Config::load(&path).unwrap());
    assert_eq!(warnings, [format!("{}: ignoring the unknown field `keyrnig`", path.display())]);
}
