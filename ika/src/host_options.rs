//! `ika host options`: checks the extra options of this host's daemons with the daemons' own parser, and stores them.

use std::{collections::BTreeMap, ffi::OsString, path::Path};

use anyhow::{Result, bail};
use clap::{Arg, CommandFactory, Parser};
use cli::{Console, HostSettings};
use local::{HostMemory, Progress, hosts};
use serde_json::json;
use store::StoreOptions;
use types::Error;

use crate::{
    arguments::{Own, fleet::OptionsVerb, mds::MdsVerb, mgr::MgrVerb, nbd::NbdVerb, osd::OsdVerb, s3::S3Verb},
    local_cluster::own_program,
    with_kind,
};

/// The agent decides these, although it does not pass them to every daemon.
const RESERVED: [&str; 3] = ["--address", "--keyring", "--log"];
/// The options that the agent passes to every daemon that has them.
const STANDARD: [&str; 10] = [
    "--backup-to",
    "--config",
    "--dashboard-port",
    "--data",
    "--failover",
    "--host",
    "--id",
    "--listen",
    "--name",
    "--socket",
];
/// The roles whose options `ika config` covers.
const ROLES: [&str; 7] = ["mon", "osd", "mgr", "s3", "mds", "nbd", "nfs"];

/// The options of this host's daemons, for `ika config`.
pub struct Settings;

impl HostSettings for Settings {
    fn declarations(&self) -> Vec<(&'static str, Arg)> {
        let all = Own::command();
        let mut declarations = Vec::new();
        for role in ROLES {
            let run = all.find_subcommand(role).and_then(|family| family.find_subcommand("run"));
            let is_free = |option: &&Arg| {
                let flag = format!("--{}", option.get_long().unwrap_or_default());
                let is_agents_port = flag == "--port" && ["s3", "nbd"].contains(&role);
                !is_agents_port && !RESERVED.iter().chain(&STANDARD).any(|other| *other == flag)
            };
            let options = run.into_iter().flat_map(clap::Command::get_arguments).filter(is_free);
            declarations.extend(options.map(|option| (role, option.clone())));
        }
        declarations
    }

    fn starts_mds(&self, directory: &Path) -> bool {
        hosts::has_default_roles(directory)
    }

    fn load(&self, directory: &Path) -> types::Result<Option<BTreeMap<String, Vec<String>>>> {
        // The directory of `--config ika.toml` is the empty path.
        let directory = directory.join(".");
        let is_managed = directory.join("agent.lock").exists() && hosts::is_managed(&directory).map_err(with_kind)?;
        is_managed.then(|| hosts::daemon_options(&directory)).transpose().map_err(with_kind)
    }

    fn daemons(&self, directory: &Path) -> types::Result<Vec<String>> {
        local::daemon_names(&directory.join(".")).map_err(with_kind)
    }

    fn store(&self, directory: &Path, target: &str, options: &[String]) -> types::Result<Vec<String>> {
        hosts::set_daemon_options(&directory.join("."), target, options, check).map_err(with_kind)
    }
}

/// Runs `ika host options`.
pub async fn run(verb: &OptionsVerb, data: &Path, console: Console, progress: Progress<'_>) -> Result<()> {
    let (change, options) = match verb {
        OptionsVerb::Set { change, options } => (change, options.as_slice()),
        OptionsVerb::Rm(change) => (change, &[][..]),
        OptionsVerb::Ls => {
            let all = hosts::daemon_options(data)?;
            let lines: Vec<String> =
                all.iter().map(|(target, words)| format!("{target}: {}", words.join(" "))).collect();
            return Ok(console.show(|| lines.join("\n"), || json!(all))?);
        }
    };
    if let Some(name) = options.iter().filter_map(|word| word.split('=').next()).find(|name| RESERVED.contains(name)) {
        bail!(Error::invalid(format!("invalid option {name}: the host agent manages it")));
    }
    let stored = hosts::daemon_options(data)?;
    let role = change.target.split('.').next().unwrap_or_default();
    let former = stored.get(&change.target).or_else(|| stored.get(role)).filter(|_| !options.is_empty());
    let (kept, dropped) = omitted(former.map_or(&[], Vec::as_slice), options);
    let options = &[options, &kept].concat();
    let set = || hosts::set_daemon_options(data, &change.target, options, check);
    let running = hosts::when_unlocked(data, set).await?;
    if !kept.is_empty() {
        progress(&format!("kept {}; `ika host options rm` ends TLS", kept.join(" ")));
    }
    if !dropped.is_empty() {
        progress(&format!("dropped {}; `ika config set` changes a single option", dropped.join(" ")));
    }
    let note = if running.is_empty() {
        String::new()
    } else if change.restart {
        hosts::restart_daemons(data, &own_program()?, &running, progress).await?;
        format!(" Restarted {}.", running.join(", "))
    } else {
        format!(" They take effect at the next start of {}; --restart does that now.", running.join(", "))
    };
    let value = json!({ "target": change.target, "options": options, "daemons": running, "restarted": change.restart });
    Ok(console.show(|| format!("Changed the options of {}.{note}", change.target), || value)?)
}

/// Each option with its value.
pub fn split_options(words: &[String]) -> impl Iterator<Item = &[String]> {
    words.chunk_by(|_, next| !next.starts_with("--"))
}

/// The `former` options that `new` does not name: those that stay, and those that end. TLS stays unless a proxy takes it
/// over, so that an unrelated option never exposes a daemon.
fn omitted(former: &[String], new: &[String]) -> (Vec<String>, Vec<String>) {
    let has = |name: &str| new.iter().any(|word| word.split('=').next() == Some(name));
    let keeps_tls = !has("--tls-cert") && !has("--behind-proxy");
    let options = split_options(former).filter(|option| !option[0].split('=').next().is_some_and(has));
    let (kept, dropped): (Vec<_>, Vec<_>) = options.partition(|option| keeps_tls && option[0].starts_with("--tls-"));
    (kept.concat(), dropped.concat())
}

/// `https` if this host's daemon of that role has a certificate, otherwise `http`.
pub fn url_scheme(set_up: &hosts::SetUp, role: &str) -> Result<&'static str> {
    scheme_of(&set_up.directory, &set_up.host, role)
}

/// [`url_scheme`] for the host of a cluster directory.
pub fn scheme_of(directory: &Path, host: &str, role: &str) -> Result<&'static str> {
    Ok(if has_option(directory, host, role, "--tls-cert")? { "https" } else { "http" })
}

/// Whether this host's daemon of that role has the extra option `name`.
pub fn has_option(directory: &Path, host: &str, role: &str, name: &str) -> Result<bool> {
    let all = hosts::daemon_options(directory)?;
    let options = all.get(&format!("{role}.{host}")).or_else(|| all.get(role));
    Ok(options.into_iter().flatten().any(|word| word.split('=').next() == Some(name)))
}

/// Refuses options with which a gateway would not start.
pub fn check_gateway_options(options: &[String]) -> Result<()> {
    let standard = ["s3", "run", "--config", "ika.toml", "--id", "new"].map(OsString::from);
    if options.is_empty() {
        Ok(())
    } else {
        check(standard.into_iter().chain(options.iter().map(OsString::from)).collect())
    }
}

/// Refuses a command line with which the daemon would not start.
fn check(arguments: Vec<OsString>) -> Result<()> {
    match Own::try_parse_from(std::iter::once("ika".into()).chain(arguments)) {
        Ok(Own::S3(S3Verb::Run(run))) => check_certificate(run.tls_cert.as_deref(), run.tls_key.as_deref()),
        Ok(Own::Mgr(MgrVerb::Run(run))) => check_certificate(run.tls_cert.as_deref(), run.tls_key.as_deref()),
        Ok(Own::Nbd(NbdVerb::Run(run))) => {
            let (chain, key, authorities) =
                (run.tls_cert.as_deref(), run.tls_key.as_deref(), run.tls_client_ca.as_deref());
            // A relative path depends on the daemon's working directory.
            let is_absolute = [chain, key, authorities].into_iter().flatten().all(Path::is_absolute);
            let files = chain.zip(key).filter(|_| is_absolute);
            files.map_or(Ok(()), |(chain, key)| load_certificate(chain, key, authorities))
        }
        Ok(Own::Mds(MdsVerb::Run(run))) => run.ports.candidates().map(drop),
        Ok(Own::Osd(OsdVerb::Run(run))) => {
            run.ports.candidates()?;
            let memory_bytes = usize::try_from(run.memory.unwrap_or(HostMemory::OSD_BYTES_MAX))?;
            Ok(StoreOptions { memory_bytes, ..StoreOptions::default() }.checked().map(drop)?)
        }
        Ok(_) => Ok(()),
        Err(error) => {
            let text = error.to_string();
            let cause = text.split("\n\n").next().and_then(|first| first.strip_prefix("error: "));
            bail!(Error::invalid(format!(
                "invalid options: {}",
                cause.unwrap_or("the daemon would only print its help")
            )))
        }
    }
}

fn check_certificate(chain: Option<&Path>, key: Option<&Path>) -> Result<()> {
    let Some(chain) = chain else { return Ok(()) };
    let key = key.unwrap_or(chain);
    if let Some(path) = [chain, key].into_iter().find(|path| path.is_relative()) {
        bail!(Error::invalid(format!("invalid path `{}`: expected an absolute path", path.display())));
    }
    load_certificate(chain, key, None)
}

/// Loads TLS files with the loader that the gateway, the manager and the NBD server share.
pub fn load_certificate(chain: &Path, key: &Path, client_authorities: Option<&Path>) -> Result<()> {
    let client_authorities = client_authorities.map(Path::to_path_buf);
    let files = nbd::TlsFiles { certificate: chain.to_owned(), key: key.to_owned(), client_authorities };
    Ok(nbd::Tls::load(&files).map(drop)?)
}

#[cfg(test)]
#[test]
fn config_covers_the_options_that_the_agent_leaves_to_the_operator() {
    let name = |(role, option): (&str, Arg)| Some(format!("{role}_{}", option.get_long()?.replace('-', "_")));
    let names: Vec<String> = Settings.declarations().into_iter().filter_map(name).collect();
    let has = |name: &str| names.iter().any(|other| other == name);
    assert!(
        ["mon_log_format", "osd_memory", "mgr_tls_cert", "s3_domain", "mds_cache_size", "nbd_read_only", "nfs_port"]
            .into_iter()
            .all(has)
    );
    assert!(!["osd_listen", "s3_port", "mon_address", "mgr_dashboard_port"].into_iter().any(has));
    assert!(names.iter().all(|name| map::DeclaredOption::by_name(name).is_none()));
}

#[cfg(test)]
#[test]
fn only_another_certificate_or_a_proxy_replaces_the_tls_options() {
    let words = |line: &str| line.split_whitespace().map(str::to_owned).collect::<Vec<_>>();
    let former = words("--tls-cert /a --memory 1G --tls-key=/b");
    for (new, kept, dropped) in [
        ("--memory=2G", "--tls-cert /a --tls-key=/b", ""),
        ("--domain d --tls-key /c", "--tls-cert /a", "--memory 1G"),
        ("--tls-cert /c", "", "--memory 1G --tls-key=/b"),
        ("--behind-proxy --memory 1G", "", "--tls-cert /a --tls-key=/b"),
    ] {
        assert_eq!(omitted(&former, &words(new)), (words(kept), words(dropped)), "{new}");
    }
}
