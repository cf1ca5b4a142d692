//! Session tokens. A token holds its whole session, sealed with a key of the cluster, so nothing is stored per session.

use std::collections::BTreeMap;

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use bytes::Bytes;
use client::{Comparison, Error, Object, OpBuilder, Result};
use ring::{aead, hmac};
use s3_policy::Session;
use s3_store::users::random_bytes;
use serde::{Deserialize, Serialize};
use tokio::sync::OnceCell;

const VERSION: u8 = 1;
/// The omap key of the cluster's secret.
const SECRET_KEY: &[u8] = b"s";
/// Random bytes from which a token's own key is derived.
const SALT_BYTES: usize = 24;
/// Bytes of a session token. It must fit into the headers that proxies accept.
const TOKEN_BYTES_MAX: usize = 12 << 10;

/// The content of a token.
#[derive(Serialize, Deserialize)]
pub(crate) struct Ticket {
    pub secret: String,
    /// Of the session's account, so that the token is not valid for a later account with the same name.
    pub account_created_ms: u64,
    pub session: Session,
}

pub(crate) struct Tokens {
    object: Object,
    secret: OnceCell<hmac::Key>,
}

impl Tokens {
    pub fn new(object: Object) -> Self {
        Self { object, secret: OnceCell::new() }
    }

    /// `NotFound` until the first token is issued.
    async fn secret(&self) -> Result<&hmac::Key> {
        let read = || async {
            let stored = self.object.omap_values([SECRET_KEY]).await?.into_values().next();
            let stored = stored.ok_or_else(|| Error::not_found("no session token has been issued"))?;
            Ok(hmac::Key::new(hmac::HMAC_SHA256, &stored))
        };
        self.secret.get_or_try_init(read).await
    }

    /// A token that is valid together with the access key `access`.
    pub async fn issue(&self, access: &str, ticket: &Ticket) -> Result<String> {
        if self.secret().await.is_err_and(|error| error.kind == client::ErrorKind::NotFound) {
            let record = BTreeMap::from([(SECRET_KEY.to_vec(), Bytes::copy_from_slice(&random_bytes::<32>()?))]);
            let operation = OpBuilder::new().compare_omap(SECRET_KEY, Comparison::Equal, Bytes::new()).omap_set(record);
            match self.object.operate(operation.use_reserve().full_try()).await {
                // If the comparison failed, another gateway was first.
                Err(failure) if failure.step != Some(0) => return Err(failure.error),
                _ => {}
            }
        }
        let token = seal(self.secret().await?, random_bytes()?, access, ticket);
        let token = token.ok_or_else(|| Error::internal("seal a session token"))?;
        if token.len() > TOKEN_BYTES_MAX {
            return Err(Error::invalid("the session's policies, tags and claims do not fit into a token of 12 KiB"));
        }
        Ok(token)
    }

    /// `None` unless this cluster issued the token for `access`. The caller checks its lifetime.
    pub async fn open(&self, access: &str, token: &str) -> Result<Option<Ticket>> {
        match self.secret().await {
            Err(error) if error.kind == client::ErrorKind::NotFound => Ok(None),
            secret => Ok(unseal(secret?, access, token)),
        }
    }
}

/// Each key seals one token, so the nonce can be constant.
fn cipher(secret: &hmac::Key, header: &[u8]) -> Option<(aead::LessSafeKey, aead::Nonce)> {
    let key = aead::UnboundKey::new(&aead::AES_256_GCM, hmac::sign(secret, header).as_ref()).ok()?;
    Some((aead::LessSafeKey::new(key), aead::Nonce::assume_unique_for_key([0; aead::NONCE_LEN])))
}

fn seal(secret: &hmac::Key, salt: [u8; SALT_BYTES], access: &str, ticket: &Ticket) -> Option<String> {
    let (header, mut body) = ([&[VERSION], salt.as_slice()].concat(), serde_json::to_vec(ticket).ok()?);
    let (key, nonce) = cipher(secret, &header)?;
    key.seal_in_place_append_tag(nonce, aead::Aad::from(access), &mut body).ok()?;
    Some(URL_SAFE_NO_PAD.encode([header, body].concat()))
}

fn unseal(secret: &hmac::Key, access: &str, token: &str) -> Option<Ticket> {
    let mut bytes = URL_SAFE_NO_PAD.decode(token).ok().filter(|bytes| bytes.first() == Some(&VERSION))?;
    let (header, body) = bytes.split_at_mut_checked(1 + SALT_BYTES)?;
    let (key, nonce) = cipher(secret, header)?;
    serde_json::from_slice(key.open_in_place(nonce, aead::Aad::from(access), body).ok()?).ok()
}

#[cfg(test)]
mod tests {
    use s3_policy::Subject;

    use super::*;
    use tests_kit::{for_each_seed, mutations};

    #[test]
    fn a_token_opens_only_unchanged_with_its_access_key_in_its_cluster() {
        let [ours, theirs] = [[1; 32], [2; 32]].map(|bytes| hmac::Key::new(hmac::HMAC_SHA256, &bytes));
        let session = Session::permanent("ada", Subject::Root);
        let ticket = Ticket { secret: "hidden".to_owned(), account_created_ms: 7, session };
        let token = seal(&ours, [3; SALT_BYTES], "ASIA1", &ticket).unwrap();
        assert_eq!(unseal(&ours, "ASIA1", &token).unwrap().session, ticket.session);
        assert!(unseal(&ours, "ASIA2", &token).is_none() && unseal(&theirs, "ASIA1", &token).is_none());
        for_each_seed(1..2, |seed| {
            for changed in mutations(token.as_bytes(), seed).filter(|changed| changed != token.as_bytes()) {
                assert!(unseal(&ours, "ASIA1", &String::from_utf8_lossy(&changed)).is_none());
            }
        });
    }
}
