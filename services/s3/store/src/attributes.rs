//! What is stored with an object, an upload or a part besides its data.
//!
//! The encoding of these records is fixed. Later fields go into an [`Extension`] that follows the record, which
//! gateways of the first release skip.

use std::collections::BTreeMap;

use client::classes::s3_index::{decode_with_rest, encode};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::checksum::{Algorithm, Checksum, Scope};

/// An object's attributes. The index class reads the fields up to `storage_class`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Attributes {
    pub content_type: Option<String>,
    pub content_encoding: Option<String>,
    pub content_language: Option<String>,
    pub content_disposition: Option<String>,
    pub cache_control: Option<String>,
    /// The `Expires` header in milliseconds since 1970, if it is a date.
    pub expires_ms: Option<i64>,
    pub website_redirect: Option<String>,
    /// `None` for STANDARD.
    pub storage_class: Option<String>,
    pub metadata: BTreeMap<String, String>,
    pub checksum: Option<Checksum>,
    /// Empty unless the object is a completed multipart upload.
    pub part_sizes: Vec<u64>,
    #[serde(skip)]
    pub extension: Extension,
}

/// Attributes added in the second release. Stored only when not empty.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Extension {
    /// The `Expires` header, if `expires_ms` does not reproduce it.
    pub expires: Option<String>,
    pub tags: Tags,
}

/// What CreateMultipartUpload specified.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct UploadAttributes {
    pub object: Attributes,
    pub checksum: Option<(Algorithm, Scope)>,
}

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct PartAttributes {
    pub checksum: Option<Checksum>,
}

fn encode_extended(record: &impl Serialize, extension: &Extension) -> Vec<u8> {
    let mut bytes = Vec::from(encode(record));
    if *extension != Extension::default() {
        bytes.extend_from_slice(&encode(extension));
    }
    bytes
}

fn decode_extended<T: DeserializeOwned>(bytes: &[u8]) -> client::Result<(T, Extension)> {
    let (record, rest) = decode_with_rest(bytes)?;
    let extension = if rest.is_empty() { Extension::default() } else { decode_with_rest(rest)?.0 };
    Ok((record, extension))
}

impl UploadAttributes {
    pub fn to_bytes(&self) -> Vec<u8> {
        encode_extended(self, &self.object.extension)
    }

    pub fn from_bytes(bytes: &[u8]) -> client::Result<Self> {
        let (mut upload, extension): (Self, _) = decode_extended(bytes)?;
        upload.object.extension = extension;
        Ok(upload)
    }
}

impl Attributes {
    pub fn to_bytes(&self) -> Vec<u8> {
        encode_extended(self, &self.extension)
    }

    pub fn from_bytes(bytes: &[u8]) -> client::Result<Self> {
        let (attributes, extension): (Self, _) = decode_extended(bytes)?;
        Ok(Self { extension, ..attributes })
    }

    /// Names and values of the [`STORED_HEADERS`] that the object has. `format_date` takes seconds since 1970.
    pub fn headers(&self, format_date: fn(i64) -> Option<String>) -> impl Iterator<Item = (&'static str, String)> {
        let values = [
            self.content_type.clone().or_else(|| Some("binary/octet-stream".to_owned())),
            self.content_encoding.clone(),
            self.content_language.clone(),
            self.content_disposition.clone(),
            self.cache_control.clone(),
            self.extension.expires.clone().or_else(|| format_date(self.expires_ms?.div_euclid(1000))),
            self.website_redirect.clone(),
        ];
        STORED_HEADERS.into_iter().zip(values).filter_map(|(name, value)| Some((name, value?)))
    }

    pub fn storage_class_name(&self) -> String {
        self.storage_class.clone().unwrap_or_else(|| STANDARD.to_owned())
    }
}

pub const STANDARD: &str = "STANDARD";
/// Headers that are stored as text and returned with the object.
pub const STORED_HEADERS: [&str; 7] = [
    "content-type",
    "content-encoding",
    "content-language",
    "content-disposition",
    "cache-control",
    "expires",
    "x-amz-website-redirect-location",
];

/// Values by key.
pub type Tags = BTreeMap<String, String>;
