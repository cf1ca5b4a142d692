//! Server-side encryption: the keys, and the envelope that stores an object's key.
//!
//! ```text
//! master key (monitors) ─ wraps ─ named key (meta pool) ─┐
//!                               customer key (request) ──┴ wraps ─ object key (index) ─ derives ─ key of one blob
//! ```

mod cipher;
mod keys;
pub mod vault;

use serde::{Deserialize, Serialize};

use crate::StoreResult;
use cipher::{unwrap_key, wrap_key};

pub use cipher::{Encryptor, ObjectKey, Salt, Secret, decrypt, stored_size};
pub use keys::EncryptionKey;
#[cfg(test)]
pub(crate) use keys::{Keyring, NamedKey};
pub use keys::{Keys, name_in as key_name};

/// The name of the setting that holds a bucket's [`BucketDefault`].
pub const SETTING: &str = "encryption";
/// The name of the setting, since release 4, that holds a bucket's [`BlocksCustomerKeys`].
pub const BLOCKS_CUSTOMER_KEYS: &str = "blocks-sse-c";
/// The named key of SSE-S3, and of SSE-KMS without a key id. It is created on first use.
pub const DEFAULT_KEY: &str = "aws/s3";

/// Whether a bucket refuses new SSE-C objects.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct BlocksCustomerKeys(pub bool);

/// What wraps an object's key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeySource {
    /// SSE-C. Nothing about the customer's key is stored.
    Customer,
    /// SSE-S3: this version of the default key.
    Server { version: u32 },
    /// SSE-KMS. `key_id` is as the client wrote it. The context is authenticated with the object's key.
    Named { key_id: String, version: u32, context: Option<String> },
}

/// The wrapped key of one object version or upload.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Envelope {
    pub source: KeySource,
    pub wrapped: Vec<u8>,
}

/// How a bucket encrypts objects whose requests do not say.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketDefault {
    pub uses_kms: bool,
    pub key_id: Option<String>,
    /// Only stored and shown.
    pub bucket_key: Option<bool>,
}

/// How a new object is to be encrypted.
pub enum Choice {
    Customer(Secret),
    Server,
    Named { key_id: String, context: Option<String> },
}

impl Choice {
    /// Generates an object's key and wraps it.
    pub async fn seal(self, keys: &Keys) -> StoreResult<(Envelope, ObjectKey)> {
        let (source, wrapping) = match self {
            Self::Customer(key) => (KeySource::Customer, key),
            Self::Server => {
                let (version, key) = keys.key(DEFAULT_KEY, None).await?;
                (KeySource::Server { version }, key)
            }
            Self::Named { key_id, context } => {
                let (version, key) = keys.key(&key_id, None).await?;
                (KeySource::Named { key_id, version, context }, key)
            }
        };
        let key = Secret::generate()?;
        let wrapped = wrap_key(&wrapping, &key, source.context())?;
        Ok((Envelope { source, wrapped }, ObjectKey(key)))
    }
}

impl KeySource {
    fn context(&self) -> &[u8] {
        match self {
            Self::Named { context: Some(context), .. } => context.as_bytes(),
            _ => &[],
        }
    }
}

impl Envelope {
    /// `None` if `wrapping` is not the key that wraps the object's key.
    pub fn unwrap_with(&self, wrapping: &Secret) -> Option<ObjectKey> {
        unwrap_key(wrapping, &self.wrapped, self.source.context()).map(ObjectKey)
    }

    /// The object's key. `None` if only the customer can unwrap it.
    pub async fn open(&self, keys: &Keys) -> StoreResult<Option<ObjectKey>> {
        let (_, wrapping) = match &self.source {
            KeySource::Customer => return Ok(None),
            KeySource::Server { version } => keys.key(DEFAULT_KEY, Some(*version)).await?,
            KeySource::Named { key_id, version, .. } => keys.key(key_id, Some(*version)).await?,
        };
        Ok(Some(self.unwrap_with(&wrapping).ok_or_else(|| client::Error::damaged("cannot unwrap an object's key"))?))
    }

    /// As on AWS, the ETag is the MD5 digest of the data only with SSE-S3.
    pub fn hides_digest(&self) -> bool {
        !matches!(self.source, KeySource::Server { .. })
    }
}
