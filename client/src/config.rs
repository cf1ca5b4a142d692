//! The configuration file `ika.toml`, which tells a client how to find its cluster and authenticate.
//!
//! ```toml
//! # The cluster ID. It distinguishes two clusters that use the same ports at different times.
//! cluster = "8f14e45f-ceea-467f-a0e6-d3b0b1a2c3d4"
//! # The cluster key: 32 bytes as 64 hexadecimal digits. Monitors need it, and daemons without a keyring.
//! key = "00112233445566778899aabbccddeeff00112233445566778899aabbccddeeff"
//! # The entity to authenticate as. Default: `client.admin`.
//! name = "client.admin"
//! # The entity's keyring. Default: NAME.keyring next to this file.
//! keyring = "client.admin.keyring"
//! # The directory of the admin sockets for `ika daemon`. Default: `sockets` next to this file.
//! sockets = "/run/ika"
//! # The monitors' addresses. One reachable monitor is enough; list all, so that any of them may be down.
//! monitors = ["127.0.0.1:41001", "127.0.0.1:41002", "127.0.0.1:41003"]
//! ```
//!
//! Unknown fields are ignored, so other tools can keep their own settings in the file.
//!
//! Commands warn of an unknown field on standard error, and daemons in their log. The libraries do not warn, and the
//! fields inside a table are not checked.

use std::{
    env, fmt,
    net::SocketAddr,
    path::{Path, PathBuf},
};

use auth::EntityKey;
use serde::{Deserialize, Serialize};
use types::{ClusterId, EntityKind, EntityName, Error, Result};

/// The environment variable that holds the path of the configuration file.
pub const CONFIG_VARIABLE: &str = "IKA_CONFIG";
/// The default path of the configuration file, in the data directory that `ika up` creates.
pub const CONFIG_PATH_DEFAULT: &str = "ika-data/ika.toml";

/// The secret that the daemons of a cluster share. `Debug` does not print it.
///
/// ```
/// let key = client::ClusterKey::try_from("07".repeat(32))?;
/// assert_eq!(key, client::ClusterKey([7; 32]));
/// assert_eq!(format!("{key:?}"), "ClusterKey(hidden)");
/// # Ok::<(), client::Error>(())
/// ```
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct ClusterKey(pub [u8; 32]);

impl fmt::Debug for ClusterKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ClusterKey(hidden)")
    }
}

impl TryFrom<String> for ClusterKey {
    type Error = Error;

    fn try_from(text: String) -> Result<Self> {
        let mut key = [0; 32];
        hex::decode_to_slice(text, &mut key)
            .map_err(|_| Error::invalid("invalid cluster key: expected 64 hexadecimal digits"))?;
        Ok(Self(key))
    }
}

impl From<ClusterKey> for String {
    fn from(key: ClusterKey) -> Self {
        hex::encode(key.0)
    }
}

/// The settings that a client needs to connect.
///
/// ```
/// let config = client::Config::parse(
///     r#"
///     cluster = "8f14e45f-ceea-467f-a0e6-d3b0b1a2c3d4"
///     key = "00112233445566778899aabbccddeeff00112233445566778899aabbccddeeff"
///     monitors = ["127.0.0.1:41001", "127.0.0.1:41002"]
///     "#,
/// )?;
/// assert_eq!(config.name.to_string(), "client.admin");
/// # Ok::<(), client::Error>(())
/// ```
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Config {
    /// The cluster ID.
    pub cluster: ClusterId,
    /// The cluster key. Only daemons and the first administrator have it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<ClusterKey>,
    /// The entity to authenticate as.
    #[serde(default = "name_default")]
    pub name: EntityName,
    /// The path of the entity's keyring, relative to `folder`. Default: `NAME.keyring`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keyring: Option<PathBuf>,
    /// The directory of this host's admin sockets, relative to `folder`. Default: `sockets`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sockets: Option<PathBuf>,
    /// The monitors' addresses.
    pub monitors: Vec<SocketAddr>,
    /// The entity's key. If it is set, no keyring is read.
    #[serde(skip)]
    pub secret: Option<EntityKey>,
    /// The directory of the file that this configuration was loaded from.
    #[serde(skip)]
    pub folder: PathBuf,
}

fn name_default() -> EntityName {
    EntityName::new(EntityKind::Client, "admin")
}

impl Config {
    /// Creates a configuration for `client.admin` that holds the cluster key.
    pub fn new(cluster: ClusterId, key: ClusterKey, monitors: Vec<SocketAddr>) -> Self {
        let (keyring, sockets, secret, folder) = (None, None, None, PathBuf::new());
        Self { cluster, key: Some(key), name: name_default(), keyring, sockets, monitors, secret, folder }
    }

    /// The cluster key, which daemons need.
    pub fn cluster_key(&self) -> Result<ClusterKey> {
        self.key.ok_or_else(|| Error::invalid("the configuration file has no `key`; daemons need the cluster key"))
    }

    /// Reads and parses a configuration file.
    pub fn load(path: &Path) -> Result<Self> {
        Self::load_with_warnings(path).map(|(config, _)| config)
    }

    /// Reads and parses a configuration file, with a warning for each unknown field. Tables belong to other readers,
    /// and get no warning.
    pub fn load_with_warnings(path: &Path) -> Result<(Self, Vec<String>)> {
        let text = crate::read_text_file(path)?;
        let config = Self::parse(&text).map_err(|error| error.context(path.display()))?;
        // The parser's message may quote the cluster key.
        let given: toml::Table = text.parse().map_err(|_| Error::invalid("expected TOML").context(path.display()))?;
        // A configuration serializes every field that it has read.
        let known = toml::Table::try_from(&config).expect("the fields are text and lists of text");
        let unknown = given.iter().filter(|(field, value)| !value.is_table() && !known.contains_key(*field));
        let warn = |field: &str| format!("{}: ignoring the unknown field `{}`", path.display(), field.escape_debug());
        let warnings = unknown.map(|(field, _)| warn(field)).collect();
        Ok((Self { folder: path.parent().map(Path::to_owned).unwrap_or_default(), ..config }, warnings))
    }

    /// Parses the text of a configuration file.
    pub fn parse(text: &str) -> Result<Self> {
        // The parser's full message quotes the offending line, which may hold the cluster key.
        let config: Self = toml::from_str(text).map_err(|error: toml::de::Error| {
            let line = error.span().map_or(1, |span| text[..span.start].matches('\n').count() + 1);
            Error::invalid(format!("line {line}: {}", error.message()))
        })?;
        if config.monitors.is_empty() {
            return Err(Error::invalid("`monitors` is empty: expected at least one address, such as 127.0.0.1:41001"));
        }
        Ok(config)
    }

    /// The directory in which the daemons of this host create their admin sockets.
    pub fn sockets_directory(&self) -> PathBuf {
        self.folder.join(self.sockets.as_deref().unwrap_or(Path::new("sockets")))
    }

    /// Serializes the configuration as the text of a configuration file.
    pub fn to_toml(&self) -> String {
        toml::to_string(self).expect("the fields are text and lists of text")
    }

    /// Finds the configuration file: `named`, else [`CONFIG_VARIABLE`], else the first that exists of
    /// [`CONFIG_PATH_DEFAULT`], `/etc/ika/ika.toml` and `/var/lib/ika/ika.toml`.
    pub fn find(named: Option<&Path>) -> Result<PathBuf> {
        if let Some(path) = named {
            return Ok(path.to_owned());
        }
        if let Some(path) = env::var_os(CONFIG_VARIABLE).filter(|path| !path.is_empty()) {
            return Ok(path.into());
        }
        let usual = [CONFIG_PATH_DEFAULT, "/etc/ika/ika.toml", "/var/lib/ika/ika.toml"];
        if let Some(path) = usual.into_iter().map(PathBuf::from).find(|path| path.exists()) {
            return Ok(path);
        }
        Err(Error::not_found(format!(
            "no cluster configuration found: pass --config FILE, set {CONFIG_VARIABLE}, or run in the \
                 directory that contains {CONFIG_PATH_DEFAULT}"
        )))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = r#"
        cluster = "8f14e45f-ceea-467f-a0e6-d3b0b1a2c3d4"
        key = "00112233445566778899aabbccddeeff00112233445566778899aabbccddeeff"
        monitors = ["127.0.0.1:41001", "[::1]:41002"]
        [kept]
        by = "others"
    "#;

    #[test]
    fn reads_what_it_writes_and_hides_the_key() {
        let config = Config::parse(TEXT).unwrap();
        assert_eq!(config.name.to_string(), "client.admin");
        assert_eq!(Config::parse(&config.to_toml()).unwrap(), config);
        assert!(!format!("{config:?}").contains("0011"));
    }

    #[test]
    fn says_what_is_wrong() {
        let wrong = |from: &str, to: &str| Config::parse(&TEXT.replace(from, to)).unwrap_err().message;
        assert!(wrong("ddeeff\"", "\"").contains("64 hexadecimal digits"));
        let unterminated = wrong("ddeeff\"", "ddeeff");
        assert!(unterminated.starts_with("line 3: ") && !unterminated.contains("0011"), "{unterminated}");
        assert!(wrong("8f14", "xyzw").contains("uuid"));
        assert!(wrong("\"127.0.0.1:41001\", \"[::1]:41002\"", "").contains("at least one address"));
        assert!(wrong("monitors", "minotaurs").contains("monitors"));
    }
}
