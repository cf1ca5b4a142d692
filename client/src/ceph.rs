//! Ceph's client configuration: options from files, the environment, command-line arguments and `rados_conf_set`.
//!
//! The C libraries and `ika rbd` share this module. It is not part of the library's stable interface.
//!
//! Each of these sources overrides the earlier ones, whatever the order of the calls: the file's sections `[global]`,
//! `[client]` and `[client.ID]`; `CEPH_KEYRING` and `CEPH_ARGS`; `rados_conf_parse_argv`; `rados_conf_set`. `--id` or
//! `--name` in `CEPH_ARGS` applies if the program names no user.
//!
//! An unknown name in a file is skipped. Unlike Ceph, the library refuses a file with an invalid value for an option
//! that it applies.

mod arguments;
mod features;
mod file;
mod monitors;
mod options;
#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, env, fs::File, io::Read, net::SocketAddr, path::Path, time::Duration};

pub use arguments::EarlyArguments;
pub use features::{feature_flags, feature_names, parse_features};
pub use options::check_ignorable_image_option;
use types::{ClusterId, EntityName, Uuid, error_text};

use crate::{Cluster, Config, EntityKey, Error, ErrorKind, Options, Result};

const FILE_BYTES_MAX: u64 = 1 << 20;
/// The limit for a value, before and after its variables are expanded.
const VALUE_BYTES_MAX: usize = 64 << 10;
/// The limit for the variables in a value, including nested ones. It also ends a circular reference.
const EXPANSIONS_MAX: usize = 64;
const SEARCH_PATH: &str = "/etc/ceph/$cluster.conf, $home/.ceph/$cluster.conf, $cluster.conf";

/// Where a value came from. A later variant overrides an earlier one, whatever the order of the calls.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[doc(hidden)]
pub enum Source {
    File,
    Environment,
    Arguments,
    Program,
}

#[derive(Clone)]
#[doc(hidden)]
pub struct Settings {
    name: EntityName,
    /// `$cluster`. If the program gives none, it comes from the name of the configuration file.
    cluster_name: Option<String>,
    values: BTreeMap<String, (Source, String)>,
    /// The `mon addr` values of `[mon.NAME]` sections, which apply if `mon_host` is empty.
    section_monitors: Vec<String>,
    warnings: Vec<String>,
}

impl Settings {
    pub fn new(cluster_name: Option<String>, name: EntityName) -> Self {
        Self { name, cluster_name, values: BTreeMap::new(), section_monitors: Vec::new(), warnings: Vec::new() }
    }

    /// The options of files that were skipped although they could change a result.
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }

    /// The options with this prefix that were set, and their values.
    pub fn with_prefix(&self, prefix: &str) -> impl Iterator<Item = (&String, &String)> {
        self.values.iter().filter(move |(name, _)| name.starts_with(prefix)).map(|(name, (_, value))| (name, value))
    }

    /// Sets an option. Fails with `NotFound` if the name is unknown, and with `Invalid` if the value is.
    pub fn set(&mut self, source: Source, name: &str, value: &str) -> Result<()> {
        let name = options::normalize(name);
        if value.len() > VALUE_BYTES_MAX {
            return Err(Error::invalid(format!("invalid {name}: expected at most {VALUE_BYTES_MAX} bytes")));
        }
        let value = options::find(&name)?.kind.check(value).map_err(|error| error.context(&name))?;
        if let Err(error) = options::check_honoured(&name, &value) {
            // A file that an earlier release accepted must still load.
            if source != Source::File {
                return Err(error);
            }
            self.warnings.push(format!("ignoring a line of the configuration file: {error}"));
            return Ok(());
        }
        if self.values.get(&name).is_none_or(|(earlier, _)| *earlier <= source) {
            self.values.insert(name, (source, value));
        }
        Ok(())
    }

    /// The value of an option, with its variables expanded.
    pub fn get(&self, name: &str) -> Result<String> {
        let name = options::normalize(name);
        let value = self.unexpanded(&name).ok_or_else(|| options::unknown(&name))?;
        self.expand(value, &mut 0).map_err(|error| error.context(name))
    }

    fn unexpanded(&self, name: &str) -> Option<&str> {
        self.values.get(name).map(|(_, value)| value.as_str()).or_else(|| options::find(name).ok()?.default)
    }

    /// Replaces `$name` and `${name}`. An unknown variable stays as it is.
    fn expand(&self, mut rest: &str, expansions: &mut usize) -> Result<String> {
        let mut expanded = String::new();
        while let Some((before, after)) = rest.split_once('$') {
            let bare = after.find(|letter: char| !letter.is_ascii_lowercase() && letter != '_').unwrap_or(after.len());
            let braced = after.strip_prefix('{').and_then(|inside| inside.split_once('}'));
            let (variable, following) = braced.unwrap_or_else(|| after.split_at(bare));
            let value = self.variable(variable, expansions)?;
            expanded += before;
            expanded += value.as_deref().unwrap_or("$");
            rest = if value.is_some() { following } else { after };
        }
        expanded += rest;
        if expanded.len() > VALUE_BYTES_MAX {
            return Err(Error::invalid(format!("the expanded value exceeds {VALUE_BYTES_MAX} bytes")));
        }
        Ok(expanded)
    }

    fn variable(&self, name: &str, expansions: &mut usize) -> Result<Option<String>> {
        Ok(Some(match name {
            "cluster" => self.cluster_name.as_deref().unwrap_or("ceph").to_owned(),
            "type" => "client".to_owned(),
            "id" | "num" => self.name.id.clone(),
            "name" => self.name.to_string(),
            "pid" => std::process::id().to_string(),
            "home" => env::var("HOME").unwrap_or_default(),
            "host" => {
                let host = nix::unistd::gethostname().unwrap_or_default();
                host.to_string_lossy().split('.').next().unwrap_or_default().to_owned()
            }
            _ => {
                let Some(value) = self.unexpanded(name) else { return Ok(None) };
                *expansions += 1;
                if *expansions > EXPANSIONS_MAX {
                    return Err(Error::invalid(format!("`${name}` is circular, or the value has too many variables")));
                }
                self.expand(value, expansions)?
            }
        }))
    }

    /// Reads the first existing file of a list. The default list is `CEPH_CONF`, or else Ceph's search path.
    pub fn read_file(&mut self, paths: Option<&str>) -> Result<()> {
        let from_environment = env::var("CEPH_CONF").ok().filter(|paths| !paths.is_empty());
        let paths = paths.filter(|paths| !paths.is_empty()).or(from_environment.as_deref()).unwrap_or(SEARCH_PATH);
        let paths = self.expand(paths, &mut 0)?;
        let path =
            first_existing(&paths).ok_or_else(|| Error::not_found(format!("no configuration file in `{paths}`")))?;
        self.parse_file(&read_text(path)?).map_err(|error| error.context(path))?;
        let stem = path.rsplit('/').next().and_then(|name| name.strip_suffix(".conf"));
        self.cluster_name = self.cluster_name.take().or(stem.map(str::to_owned));
        Ok(())
    }

    /// Applies the sections for this client, from the least to the most specific. An error changes nothing.
    fn parse_file(&mut self, text: &str) -> Result<()> {
        let (entries, mut updated) = (file::parse(text)?, self.clone());
        for section in ["global", "client", &self.name.to_string()] {
            // Files are shared with daemons and other programs, so unknown names are not errors.
            for entry in entries.iter().filter(|entry| entry.section == section && options::find(&entry.name).is_ok()) {
                let line = format!("line {}", entry.line);
                updated.set(Source::File, &entry.name, &entry.value).map_err(|error| error.context(line))?;
            }
        }
        let monitors =
            entries.into_iter().filter(|entry| entry.section.starts_with("mon.") && entry.name == "mon_addr");
        updated.section_monitors.extend(monitors.map(|entry| entry.value));
        *self = updated;
        Ok(())
    }

    /// Applies `CEPH_KEYRING`, and the arguments in an environment variable.
    pub fn parse_environment(&mut self, variable: &str) -> Result<()> {
        if let Ok(keyring) = env::var("CEPH_KEYRING") {
            self.set(Source::Environment, "keyring", &keyring)?;
        }
        let text = env::var_os(variable).unwrap_or_default();
        let words: Vec<&[u8]> =
            text.as_encoded_bytes().split(u8::is_ascii_whitespace).filter(|word| !word.is_empty()).collect();
        self.parse_arguments(Source::Environment, &words).map(drop).map_err(|error| error.context(variable))
    }

    /// A duration option, where zero means no timeout.
    pub fn timeout(&self, name: &str) -> Result<Option<Duration>> {
        Ok(Some(options::parse_timeout(&self.get(name)?)?).filter(|timeout| !timeout.is_zero()))
    }

    /// A count or a size, where zero means no limit.
    pub fn count(&self, name: &str) -> Result<usize> {
        let count = types::parse_size(&self.get(name)?)?;
        Ok(usize::try_from(count).ok().filter(|count| *count > 0).unwrap_or(usize::MAX))
    }

    /// Whether explanations of errors go to standard error.
    pub fn explains_errors(&self) -> bool {
        self.unexpanded("err_to_stderr") == Some("true")
    }

    /// Resolves the monitors' names and finds the key.
    pub fn client_config(&self) -> Result<Config> {
        if !self.get("ms_client_mode")?.split([' ', ',', ';']).any(|mode| mode == "crc") {
            return Err(Error::coded(
                crate::ErrorCode::Unsupported,
                "a client cannot enforce encryption with ms_client_mode; remove the option, and run \
                 `ika config set global ms_service_mode secure`",
            ));
        }
        let fsid = self.get("fsid")?;
        let cluster = if fsid.is_empty() { UNKNOWN_CLUSTER } else { ClusterId(fsid.parse()?) };
        let (name, monitors, secret) = (self.name.clone(), self.monitors()?, self.secret()?);
        let keyring = if secret.is_some() { None } else { Some(self.keyring()?.into()) };
        Ok(Config { cluster, key: None, name, keyring, sockets: None, monitors, secret, folder: "".into() })
    }

    fn monitors(&self) -> Result<Vec<SocketAddr>> {
        let lists = [self.get("mon_host_override")?, self.get("mon_host")?, self.section_monitors.join(",")];
        let list = lists.iter().find(|list| !list.trim().is_empty());
        let list =
            list.ok_or_else(|| Error::not_found("no monitors are configured: set mon_host, or set CEPH_CONF"))?;
        monitors::resolve(&monitors::parse(list)?)
    }

    fn secret(&self) -> Result<Option<EntityKey>> {
        let (key, keyfile) = (self.get("key")?, self.get("keyfile")?);
        let text = match (key.is_empty(), keyfile.is_empty()) {
            (false, _) => key,
            (true, false) => read_text(&keyfile)?,
            (true, true) => return Ok(None),
        };
        text.trim().parse().map(Some)
    }

    fn keyring(&self) -> Result<String> {
        let paths = self.get("keyring")?;
        let missing =
            || Error::not_found(format!("no keyring for {} in `{paths}`: set keyring, keyfile or key", self.name));
        first_existing(&paths).map(str::to_owned).ok_or_else(missing)
    }
}

/// The first existing file in a list. Spaces separate paths too, unless the path with the spaces exists.
fn first_existing(paths: &str) -> Option<&str> {
    let listed = paths.split([',', ';']).flat_map(|part| [part.trim()].into_iter().chain(part.split_whitespace()));
    [paths].into_iter().chain(listed).find(|path| Path::new(path).exists())
}

fn read_text(path: &str) -> Result<String> {
    let mut bytes = Vec::new();
    File::open(path).and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)).map_err(|error| {
        let message = format!("cannot read {path}: {error}");
        match error.kind() {
            std::io::ErrorKind::NotFound => Error::not_found(message),
            std::io::ErrorKind::PermissionDenied => Error::denied(message),
            _ => Error::invalid(message),
        }
    })?;
    if bytes.len() as u64 > FILE_BYTES_MAX {
        return Err(Error::invalid(format!("{path} is too large: expected at most {FILE_BYTES_MAX} bytes")));
    }
    types::decode_text(&bytes).map_err(|error| error.context(path))
}

/// The cluster ID of a configuration without `fsid`.
const UNKNOWN_CLUSTER: ClusterId = ClusterId(Uuid([0; 16]));

/// Programs may pass only the monitors and a key. A monitor then refuses the unknown cluster ID and names its own. That
/// ID needs no trust, because the monitor must prove in the second attempt that it knows the client's key.
pub async fn connect(mut config: Config, options: Options) -> Result<Cluster> {
    match Cluster::connect_with(&config, options.clone()).await {
        Err(refusal) if config.cluster == UNKNOWN_CLUSTER && refusal.kind == ErrorKind::Denied => {
            config.cluster = error_text::other_cluster(&refusal, UNKNOWN_CLUSTER).ok_or(refusal)?;
            Cluster::connect_with(&config, options).await
        }
        outcome => outcome,
    }
}
