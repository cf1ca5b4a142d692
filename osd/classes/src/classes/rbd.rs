//! `rbd`: the stored formats of block images and their atomic changes (docs/internals/block.md).
//!
//! The class serves three kinds of objects: an image's header, its object map, and the directory of a namespace.
//! Clients read all three with ordinary reads and decode them with the types of this module. Method inputs are JSON.

mod directory;
mod header;
mod object_map;
mod sharing;

use bytes::Bytes;
pub use directory::{DirectoryChange, Entry, ID_PREFIX, NAME_PREFIX, TRASH_PREFIX, Trashed};
pub use header::{
    CHILD_PREFIX, Change, ChildLink, HEADER_BYTES_MAX, Header, HeaderChange, ImageRef, LockHolder, METADATA_PREFIX,
    MetadataChange, ORDERS, Parent, Pending, SIZE_MAX, SNAPSHOTS_MAX, Snapshot, Stage,
};
pub use object_map::{Compaction, MapChange, Mark, OBJECTS_PER_PAGE, Page, page_key, page_number};
use serde::{Deserialize, de::DeserializeOwned};
pub use sharing::{DISABLED_FEATURES_KEY, EXCLUSIVE_LOCK, SHARER_PREFIX, SharingChange};
use types::{Error, ErrorCode, Result};

use crate::{Call, Method, ObjectClass, decode_json, unknown_method};

/// The name of the class.
pub const CLASS: &str = "rbd";
/// The version of every stored record, except the header of a shared image.
pub const FORMAT: u8 = 1;
/// Bytes in the name of an image, a snapshot or a namespace, and in a metadata key.
pub const NAME_BYTES_MAX: usize = 255;

/// Ceph's flags of layering, exclusive-lock, object-map, fast-diff, deep-flatten and data-pool.
const SUPPORTED_FEATURES: u64 = 0xbd;

/// The class.
#[derive(Debug)]
pub struct Rbd;

impl ObjectClass for Rbd {
    fn name(&self) -> &'static str {
        CLASS
    }

    fn methods(&self) -> &'static [Method] {
        const {
            &[
                Method::write("header_create"),
                Method::write("header_change"),
                Method::write("metadata_change"),
                // `profile rbd-read-only` grants these two by name, so that its clients can clone.
                Method::write("child_attach"),
                Method::write("child_detach"),
                Method::write("directory_change"),
                Method::write("map_change"),
                Method::write("map_compact"),
                Method::write("sharing_change"),
                Method::read("get_all_features"),
            ]
        }
    }

    fn call(&self, method: &str, call: &mut Call<'_, '_>, input: &[u8]) -> Result<Bytes> {
        match method {
            "header_create" => header::create(call, &decode_json(input)?)?,
            "header_change" => header::change(call, decode_json(input)?)?,
            "metadata_change" => header::change_metadata(call, decode_json(input)?)?,
            "child_attach" => header::attach_child(call, &decode_json(input)?)?,
            "child_detach" => header::detach_child(call, &decode_json(input)?)?,
            "directory_change" => directory::change(call, decode_json(input)?)?,
            "map_change" => object_map::change(call, decode_json(input)?)?,
            "sharing_change" => sharing::change(call, decode_json(input)?)?,
            "map_compact" => return object_map::compact(call, &decode_json(input)?),
            "get_all_features" => return Ok(Bytes::copy_from_slice(&SUPPORTED_FEATURES.to_le_bytes())),
            _ => return Err(unknown_method(self, method)),
        }
        Ok(Bytes::new())
    }
}

/// Checks the name of an image, a snapshot or a namespace; `what` says which, for the error.
pub fn check_name(what: &str, name: &str) -> Result<()> {
    if name.len() > NAME_BYTES_MAX {
        let message = format!("invalid {what} name of {} bytes: expected at most {NAME_BYTES_MAX}", name.len());
        return Err(Error::coded(ErrorCode::NameTooLong, message));
    }
    if name.is_empty() || name.contains(|letter: char| letter == '/' || letter == '@' || letter.is_control()) {
        return Err(Error::invalid(format!(
            "invalid {what} name `{}`: expected at least one character, and no `/`, `@` or control character",
            name.escape_debug()
        )));
    }
    Ok(())
}

fn check_format(what: &str, format: u64) -> Result<()> {
    if format == u64::from(FORMAT) {
        return Ok(());
    }
    let message = format!("the {what} has format {format}, which this release cannot read");
    Err(Error::coded(ErrorCode::Unsupported, message))
}

/// Decodes a JSON record. The version is checked first, so that a newer record is not reported as damaged.
fn decode_record<T: DeserializeOwned>(what: &str, newest: u8, bytes: &[u8]) -> Result<T> {
    #[derive(Deserialize)]
    struct Versioned {
        format: u64,
    }

    let damaged = |error| Error::damaged(format!("cannot decode the {what}: {error}"));
    let Versioned { format } = serde_json::from_slice(bytes).map_err(damaged)?;
    if format != u64::from(newest) {
        check_format(what, format)?;
    }
    serde_json::from_slice(bytes).map_err(damaged)
}
