//! The directory of a namespace: image names and the trash, in the omap of one object.
//!
//! A listed image has the same record under `name/NAME` and `id/ID`. An image in the trash has only `trash/ID`.

use serde::{Deserialize, Serialize};
use types::{Error, ErrorCode, Result};

use super::{FORMAT, check_name, decode_record};
use crate::{Call, encode_json};

/// Prefix of the keys that find a listed image by name.
pub const NAME_PREFIX: &str = "name/";
/// Prefix of the keys that find a listed image by id.
pub const ID_PREFIX: &str = "id/";
/// Prefix of the keys that find an image in the trash by id.
pub const TRASH_PREFIX: &str = "trash/";

/// The directory's record of an image.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Entry {
    /// The version of this record.
    pub format: u8,
    /// Part of the names of the image's objects.
    pub id: String,
    /// In the trash, the last name.
    pub name: String,
    /// Present if the image is in the trash.
    pub trash: Option<Trashed>,
}

/// The state of an image in the trash. Times are in milliseconds since 1970.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Trashed {
    /// When the image was moved to the trash.
    pub deleted_ms: u64,
    /// Until then only a forced removal removes the image.
    pub expires_ms: u64,
    /// A removal has started, so the image cannot be restored.
    pub removing: bool,
}

/// The input of `directory_change`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum DirectoryChange {
    /// Adds an image to an existing directory.
    Add {
        /// An unused name.
        name: String,
        /// An unused id.
        id: String,
    },
    /// Drops the image of this id, whether it is listed, in the trash or already gone.
    Remove(String),
    /// Renames a listed image.
    Rename {
        /// The current name.
        from: String,
        /// An unused name.
        to: String,
    },
    /// Moves a listed image to the trash.
    Trash {
        /// The image id.
        id: String,
        /// See [`Trashed::deleted_ms`].
        deleted_ms: u64,
        /// See [`Trashed::expires_ms`].
        expires_ms: u64,
    },
    /// Lists an image from the trash again.
    Restore {
        /// The image id.
        id: String,
        /// `None` keeps the last name.
        name: Option<String>,
    },
    /// Sets [`Trashed::removing`].
    SetRemoving {
        /// The image id.
        id: String,
        /// The new value.
        removing: bool,
    },
    /// Removes the directory if it is empty.
    Destroy,
}

impl Entry {
    /// Decodes a stored record.
    pub fn decode(bytes: &[u8]) -> Result<Self> {
        decode_record("directory entry", FORMAT, bytes)
    }

    fn keys(&self) -> Vec<Vec<u8>> {
        match self.trash {
            Some(_) => vec![key(TRASH_PREFIX, &self.id)],
            None => vec![key(NAME_PREFIX, &self.name), key(ID_PREFIX, &self.id)],
        }
    }
}

fn key(prefix: &str, rest: &str) -> Vec<u8> {
    format!("{prefix}{rest}").into_bytes()
}

fn find(call: &Call<'_, '_>, prefix: &str, rest: &str) -> Result<Option<Entry>> {
    call.omap_value(&key(prefix, rest))?.map(|bytes| Entry::decode(&bytes)).transpose()
}

/// Removes an entry that must exist, and returns it.
fn take(call: &mut Call<'_, '_>, prefix: &str, rest: &str) -> Result<Entry> {
    let entry = find(call, prefix, rest)?.ok_or_else(|| match prefix {
        NAME_PREFIX => Error::not_found(format!("image `{rest}` does not exist")),
        TRASH_PREFIX => Error::not_found(format!("the trash has no image with id `{rest}`")),
        _ => Error::not_found(format!("no image has id `{rest}`")),
    })?;
    call.omap_remove(entry.keys())?;
    Ok(entry)
}

fn insert(call: &mut Call<'_, '_>, entry: &Entry) -> Result<()> {
    check_name("image", &entry.name)?;
    if entry.trash.is_none() && find(call, NAME_PREFIX, &entry.name)?.is_some() {
        return Err(Error::exists(format!("image `{}` already exists", entry.name)));
    }
    let record = encode_json(entry);
    call.omap_set(entry.keys().into_iter().map(|key| (key, record.clone())).collect())
}

pub(super) fn change(call: &mut Call<'_, '_>, change: DirectoryChange) -> Result<()> {
    call.require_existing()?;
    let entry = match change {
        DirectoryChange::Add { name, id } => {
            if find(call, ID_PREFIX, &id)?.is_some() || find(call, TRASH_PREFIX, &id)?.is_some() {
                return Err(Error::exists(format!("image id `{id}` is already in use")));
            }
            Entry { format: FORMAT, id, name, trash: None }
        }
        DirectoryChange::Remove(id) => {
            let entry = find(call, ID_PREFIX, &id)?.or(find(call, TRASH_PREFIX, &id)?);
            return entry.map_or(Ok(()), |entry| call.omap_remove(entry.keys()));
        }
        DirectoryChange::Rename { from, to } => Entry { name: to, ..take(call, NAME_PREFIX, &from)? },
        DirectoryChange::Trash { id, deleted_ms, expires_ms } => {
            Entry { trash: Some(Trashed { deleted_ms, expires_ms, removing: false }), ..take(call, ID_PREFIX, &id)? }
        }
        DirectoryChange::Restore { id, name } => {
            let entry = take(call, TRASH_PREFIX, &id)?;
            if entry.trash.is_some_and(|trash| trash.removing) {
                return Err(Error::coded(ErrorCode::Busy, format!("the removal of image `{id}` has already started")));
            }
            Entry { format: FORMAT, id, name: name.unwrap_or(entry.name), trash: None }
        }
        DirectoryChange::SetRemoving { id, removing } => {
            let entry = take(call, TRASH_PREFIX, &id)?;
            Entry { trash: entry.trash.map(|trash| Trashed { removing, ..trash }), ..entry }
        }
        DirectoryChange::Destroy if call.omap_page(b"", b"", 1)?.entries.is_empty() => return call.remove(),
        DirectoryChange::Destroy => {
            return Err(Error::coded(ErrorCode::NotEmpty, "the namespace has images, possibly in its trash"));
        }
    };
    insert(call, &entry)
}
