//! The client of Vault's transit engine.
//!
//! A gateway calls Vault when it first needs the master key, and again after a rotation. It reads the token file for
//! every call, so that Vault Agent can renew the token.

mod token;

use std::time::Duration;

use client::{Error, Result};
use futures::future::BoxFuture;
use s3_http::outbound::{Client, Url, in_time};
use s3_store::{
    checksum::{base64, from_base64},
    encryption::{
        Secret,
        vault::{Transit, VaultKey},
    },
};
use serde_json::{Value, json};

pub(crate) use token::TokenWorker;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const REPLY_BYTES_MAX: usize = 64 << 10;

#[derive(Debug)]
pub struct Vault;

/// Returns one `field` of the reply's data.
async fn call(key: &VaultKey, verb: &str, body: Value, field: &str) -> Result<String> {
    let url = Url::parse(&key.url)?;
    let invalid =
        || Error::invalid(format!("invalid Vault key `{}`: expected https://HOST/v1/MOUNT/keys/NAME", key.url));
    let (mount, name) = url.path.rsplit_once("/keys/").filter(|_| url.query.is_none()).ok_or_else(invalid)?;
    let exchange = async {
        let token = client::read_text_file(&key.token_file)?;
        let request = hyper::Request::post(format!("{mount}/{verb}/{name}")).header("x-vault-token", token.trim());
        let vault = Client::new(&url, key.authorities.as_deref())?;
        let (head, reply) = vault.send(request, body.to_string().into()).await?.into_parts();
        let reply: Value = serde_json::from_slice(&vault.collect(reply, REPLY_BYTES_MAX).await?).unwrap_or_default();
        let value = reply["data"][field].as_str().filter(|_| head.status.is_success());
        value
            .map(str::to_owned)
            .ok_or_else(|| Error::denied(format!("{} replied {}: {}", url.origin(), head.status, reply["errors"])))
    };
    // With this kind, the gateway logs the cause and replies 503.
    let unavailable = |error| Error::denied(format!("{verb} the master key with Vault: {error}"));
    in_time(&url, REQUEST_TIMEOUT, exchange).await.map_err(unavailable)
}

impl Transit for Vault {
    fn encrypt<'a>(&self, key: &'a VaultKey, secret: &'a Secret) -> BoxFuture<'a, Result<String>> {
        Box::pin(call(key, "encrypt", json!({ "plaintext": base64(secret.0) }), "ciphertext"))
    }

    fn decrypt<'a>(&self, key: &'a VaultKey, ciphertext: &'a str) -> BoxFuture<'a, Result<Secret>> {
        Box::pin(async move {
            let text = call(key, "decrypt", json!({ "ciphertext": ciphertext }), "plaintext").await?;
            let secret = from_base64(&text).and_then(|bytes| bytes.try_into().ok()).map(Secret);
            secret.ok_or_else(|| Error::damaged("the master key from Vault does not have 32 bytes"))
        })
    }
}
