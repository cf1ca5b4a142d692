//! A master key that is encrypted by a key of Vault's transit engine. The monitors then store only its ciphertext.

use std::path::PathBuf;

use client::Result;
use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};

use super::Secret;

/// A key of Vault's transit engine, and how gateways reach it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct VaultKey {
    /// Such as `https://vault.example.com:8200/v1/transit/keys/ika`.
    pub url: String,
    /// The absolute path of a file with a token, on each host that uses the key. It is read for every call.
    pub token_file: PathBuf,
    /// PEM certificates that replace the operating system's certificate authorities.
    pub authorities: Option<String>,
}

/// The monitors' value for such a master key, in JSON. Since release 4.
#[derive(Serialize, Deserialize)]
pub(crate) struct Sealed {
    pub vault: VaultKey,
    pub ciphertext: String,
}

/// The calls to Vault.
pub trait Transit: std::fmt::Debug + Sync {
    fn encrypt<'a>(&self, key: &'a VaultKey, secret: &'a Secret) -> BoxFuture<'a, Result<String>>;
    fn decrypt<'a>(&self, key: &'a VaultKey, ciphertext: &'a str) -> BoxFuture<'a, Result<Secret>>;
}

#[cfg(test)]
#[test]
fn the_stored_value_is_fixed() {
    let stored = r#"{"vault":{"url":"u","token_file":"/t","authorities":null},"ciphertext":"c"}"#;
    assert_eq!(serde_json::to_string(&serde_json::from_str::<Sealed>(stored).unwrap()).unwrap(), stored);
}
