//! Keyrings: entities with their keys and capabilities as text, in Ceph's form.
//!
//! ```text
//! [client.admin]
//!     key = paWlpaWlpaWlpaWlpaWlpaWlpaWlpaWlpaWlpaWlpaU=
//!     caps mon = "allow *"
//! ```

use std::{collections::BTreeMap, fmt::Write};

use types::{EntityName, Error, Result};
use zeroize::Zeroizing;

use crate::{Capabilities, EntityKey, Service};

/// One entity of a keyring.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyringEntry {
    /// Its secret.
    pub key: EntityKey,
    /// What it may do, where the keyring says it.
    pub capabilities: Capabilities,
}

/// The content of a keyring file.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Keyring {
    /// By name.
    pub entities: BTreeMap<EntityName, KeyringEntry>,
}

impl Keyring {
    /// Understands a keyring's text. No error shows a key.
    pub fn parse(text: &str) -> Result<Self> {
        let mut entities = BTreeMap::new();
        let mut current: Option<(EntityName, Option<EntityKey>, Capabilities)> = None;
        let mut finish = |section: Option<(EntityName, Option<EntityKey>, Capabilities)>| {
            let Some((name, key, capabilities)) = section else { return Ok(()) };
            let key = key.ok_or_else(|| Error::invalid(format!("the keyring has no key for {name}")))?;
            match entities.insert(name.clone(), KeyringEntry { key, capabilities }) {
                None => Ok(()),
                Some(_) => Err(Error::invalid(format!("the keyring has {name} twice"))),
            }
        };
        for (index, line) in text.lines().enumerate() {
            let line = line.trim();
            let refuse = |what: String| Error::invalid(format!("line {} of the keyring: {what}", index + 1));
            if line.is_empty() || line.starts_with(['#', ';']) {
                continue;
            }
            if let Some(name) = line.strip_prefix('[').and_then(|line| line.strip_suffix(']')) {
                finish(current.take())?;
                let name = name.trim().parse().map_err(|error: Error| refuse(error.message))?;
                current = Some((name, None, Capabilities::default()));
                continue;
            }
            let Some((_, key, capabilities)) = &mut current else {
                return Err(refuse("expected an entity first, such as [client.admin]".to_owned()));
            };
            let Some((field, value)) = line.split_once('=') else {
                return Err(refuse("expected a field such as `key = …` or `caps osd = \"allow r\"`".to_owned()));
            };
            let value = value.trim();
            let mut words = field.split_whitespace();
            match (words.next(), words.next(), words.next()) {
                (Some("key"), None, _) => *key = Some(value.parse().map_err(|error: Error| refuse(error.message))?),
                (Some("caps"), Some(service), None) => {
                    let service: Service = service.parse().map_err(|error: Error| refuse(error.message))?;
                    let value = value.strip_prefix('"').and_then(|value| value.strip_suffix('"')).unwrap_or(value);
                    // Quotes inside are written behind a backslash.
                    let value = value.replace("\\\"", "\"");
                    capabilities.set(service, &value).map_err(|error| refuse(error.message))?;
                }
                _ => {
                    return Err(refuse(
                        "unknown field: expected `key`, `caps mon`, `caps osd` or `caps mgr`".to_owned(),
                    ));
                }
            }
        }
        finish(current)?;
        Ok(Self { entities })
    }

    /// The keyring's text, with all keys.
    pub fn to_text(&self) -> Zeroizing<String> {
        let mut text = Zeroizing::new(String::new());
        for (name, entry) in &self.entities {
            let written = writeln!(text, "[{name}]\n\tkey = {}", *entry.key.to_base64());
            written.expect("a string takes every text");
            for (service, capabilities) in entry.capabilities.iter() {
                let capabilities = capabilities.replace('"', "\\\"");
                let written = writeln!(text, "\tcaps {service} = \"{capabilities}\"");
                written.expect("a string takes every text");
            }
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "[client.admin]
\tkey = paWlpaWlpaWlpaWlpaWlpaWlpaWlpaWlpaWlpaWlpaU=
\tcaps mon = \"allow *\"
\tcaps osd = \"allow *\"
[client.reader]
\tkey = AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA=
\tcaps mon = \"allow command \\\"osd tree\\\"\"
\tcaps osd = \"allow r pool=data\"
";

    #[test]
    fn a_keyring_reads_what_it_writes() {
        let keyring = Keyring::parse(TEXT).expect("well-formed");
        assert_eq!(*keyring.to_text(), TEXT);
        assert!(!format!("{keyring:?}").contains("paWl"));
        let loose = "# by hand\n\n[client.a]\nkey=AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA=\ncaps  osd=allow r\n";
        let keyring = Keyring::parse(loose).expect("Ceph takes it as well");
        assert_eq!(keyring.entities.values().next().expect("one").capabilities.text(Service::Osd), "allow r");
        assert_eq!(Keyring::parse(""), Ok(Keyring::default()));
    }

    #[test]
    fn what_is_wrong_is_said_without_the_key() {
        let cases = [
            ("key = x", "line 1 of the keyring: expected an entity first"),
            ("[admin]", "invalid entity `admin`"),
            ("[client.a]\nkey = c2VjcmV0", "line 2 of the keyring: invalid key: expected 32 bytes"),
            ("[client.a]\n[client.b]", "no key for client.a"),
            ("[client.a]\ncaps rgw = \"allow\"", "mon, osd, mgr or mds"),
            ("[client.a]\ncaps osd = \"allow pool=x\"", "needs permissions"),
            ("[client.a]\nauid = 3", "unknown field"),
            ("[client.a]\nkey", "expected a field"),
        ];
        for (text, expected) in cases {
            let message = Keyring::parse(text).expect_err(text).message;
            assert!(message.contains(expected) && !message.contains("c2Vj"), "{text}: {message}");
        }
        let twice = format!("{TEXT}{TEXT}");
        assert!(Keyring::parse(&twice).expect_err("twice").message.contains("client.admin twice"));
    }
}
