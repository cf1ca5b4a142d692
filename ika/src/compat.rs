//! `ika compat env`: the environment in which programs built for Ceph use this cluster.

use std::{collections::BTreeMap, env, path::Path};

use anyhow::{Context, Result, ensure};
use client::Config;

use crate::arguments::compat::Env;

pub fn print_environment(options: &Env) -> Result<()> {
    let config = cli::load_config(options.connection.config.as_deref())?;
    let libraries = match &options.lib_dir {
        Some(directory) => std::path::absolute(directory).context("invalid --lib-dir")?,
        None => crate::local_cluster::installed_file("lib")?,
    };
    // Otherwise programs would silently load Ceph's own library.
    ensure!(
        libraries.join("librados.so.2").exists(),
        "{} has no librados.so.2; install the package ika-libs, build it with `./dev libs`, or pass --lib-dir",
        libraries.display()
    );
    let mut variables = BTreeMap::from([
        ("CEPH_CONF", text(&local::write_ceph_conf(&config)?)?),
        ("IKA_COMMAND", text(&env::current_exe().context("find this program")?)?),
        ("PATH", prepend(&libraries.join("bin"), "PATH")?),
        ("LD_LIBRARY_PATH", prepend(&libraries, "LD_LIBRARY_PATH")?),
        ("PKG_CONFIG_PATH", prepend(&libraries.join("pkgconfig"), "PKG_CONFIG_PATH")?),
    ]);
    // Ceph's programs take their user and its keyring from these.
    variables.extend(options.connection.name().map(|name| ("CEPH_ARGS", format!("--name {name}"))));
    variables
        .extend(options.connection.keyring()?.map(|path| text(&path)).transpose()?.map(|path| ("CEPH_KEYRING", path)));
    let export = |(name, value): (&&str, &String)| format!("export {name}={}\n", cli::shell_quote(value));
    Ok(options.connection.console().show(|| variables.iter().map(export).collect(), || serde_json::json!(variables))?)
}

/// Writes `ceph.conf` for a cluster that has started. The cluster does not depend on the file.
pub fn provide_ceph_conf(config: &Config) {
    if let Err(error) = local::write_ceph_conf(config) {
        eprintln!("ika: warning: {error:#}");
    }
}

/// The search path in `variable`, with `directory` first and only once. An empty entry would mean the current directory.
fn prepend(directory: &Path, variable: &str) -> Result<String> {
    let existing = env::var_os(variable).unwrap_or_default();
    let others = env::split_paths(&existing).filter(|other| other != directory && !other.as_os_str().is_empty());
    let joined = env::join_paths([directory.to_owned()].into_iter().chain(others));
    text(joined.with_context(|| format!("cannot put {} into {variable}", directory.display()))?.as_ref())
}

fn text(path: &Path) -> Result<String> {
    path.to_str().map(str::to_owned).with_context(|| format!("invalid path {}: expected UTF-8", path.display()))
}
