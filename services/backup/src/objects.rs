//! The objects that applications have written into a pool with librados. Each object is one file:
//!
//! ```text
//! objects/XX/NAMESPACE,LOCATOR,NAME   the data, and then one line of JSON for each xattr, omap header and omap entry
//! pool.json                           the number of objects
//! ```
//!
//! `XX` is the first byte of the object's position in a listing. The file's inode number is the object's version, and
//! its xattr `user.ika.sizes` has the bytes of the data and of the whole file. restic's tools keep that xattr when they
//! cut the file.
//!
//! Invariants
//! 1. The data, xattrs and omap in a file come from one version of the object.
//! 2. An object that a restore has not finished has the xattr `ika.restoring` and the modification time 1 ms.
//!    A client's write keeps the xattr, but changes the time.

mod marks;
mod restore;
mod save;
mod selection;

use backup_repository::{Node, Xattr};
use base64::{Engine, engine::general_purpose::STANDARD};
use client::{Error, ObjectName, Result, XattrMap};
pub(crate) use marks::remove_marks;
use percent_encoding::{AsciiSet, CONTROLS, percent_decode, percent_encode};
pub(crate) use restore::{find_losses, restore};
pub(crate) use save::save;
pub(crate) use selection::{Selection, is_reserved};
use serde::{Deserialize, Serialize};

const DIRECTORY: &str = "objects";
const PROPERTIES: &str = "pool.json";
const SIZES_XATTR: &[u8] = b"user.ika.sizes";
const ESCAPED: &AsciiSet = &CONTROLS.add(b'%').add(b',').add(b'/');
const OBJECTS_AT_ONCE: usize = 8;
const UNFINISHED_XATTR: &str = "ika.restoring";
const UNFINISHED_MS: u64 = 1;

#[derive(Serialize, Deserialize)]
struct Properties {
    version: u32,
    objects: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
struct Base64(Vec<u8>);

impl TryFrom<String> for Base64 {
    type Error = base64::DecodeError;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        STANDARD.decode(text).map(Self)
    }
}

impl From<Base64> for String {
    fn from(bytes: Base64) -> Self {
        STANDARD.encode(bytes.0)
    }
}

/// A line after the data of an object.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Attribute {
    Xattr(Base64, Base64),
    OmapHeader(Base64),
    Omap(Base64, Base64),
}

fn file_name(ObjectName { namespace, key, name }: &ObjectName) -> String {
    [namespace, key, name].map(|part| percent_encode(part, ESCAPED).to_string()).join(",")
}

fn object_name(file: &Node) -> Result<ObjectName> {
    let parts: Vec<Vec<u8>> = file.name.0.split(|byte| *byte == b',').map(|it| percent_decode(it).collect()).collect();
    let invalid = |_| Error::damaged(format!("the backup's file `{}` names no object", file.name));
    let [namespace, key, name] = <[Vec<u8>; 3]>::try_from(parts).map_err(invalid)?;
    Ok(ObjectName { namespace, key, name })
}

fn is_unfinished(xattrs: &XattrMap, modified_ms: u64) -> bool {
    modified_ms == UNFINISHED_MS && xattrs.contains_key(UNFINISHED_XATTR.as_bytes())
}

fn record_sizes(file: &mut Node, data_bytes: u64) {
    file.extended_attributes = vec![Xattr::new(SIZES_XATTR, format!("{data_bytes} {}", file.size).into())];
}

/// The size of the object in a file. Fails if another program has cut the file.
fn data_bytes(file: &Node) -> Result<u64> {
    let read = || {
        let xattr = file.extended_attributes.iter().find(|xattr| xattr.name() == SIZES_XATTR)?;
        let (data, all) = str::from_utf8(xattr.value()).ok()?.split_once(' ')?;
        Some((data.parse::<u64>().ok()?, all.parse::<u64>().ok()?))
    };
    match read() {
        Some((data, all)) if all == file.size => Ok(data),
        Some((_, all)) => Err(Error::damaged(crate::contents::was_cut(file.size, all))),
        None => Err(Error::damaged("may have been cut: the backup has lost its size")),
    }
}

#[cfg(test)]
mod tests {
    use backup_repository::NodeKind;

    use super::*;
    use crate::saver::to_json;

    #[test]
    fn the_stored_form_is_fixed() {
        let name = ObjectName { namespace: b"a,b".into(), key: Vec::new(), name: b"../%\0\xff".into() };
        assert_eq!(file_name(&name), "a%2Cb,,..%2F%25%00%FF");
        let mut file = Node::new(file_name(&name), NodeKind::File, 0o600);
        assert_eq!(object_name(&file), Ok(name));
        file.size = 9;
        record_sizes(&mut file, 4);
        assert_eq!(file.extended_attributes, [Xattr::new(b"user.ika.sizes", b"4 9".into())]);
        let text = |text: &str| Base64(text.into());
        let lines = [
            Attribute::Xattr(text("a"), text("")),
            Attribute::OmapHeader(text("b")),
            Attribute::Omap(text("c"), text("d")),
        ];
        assert_eq!(to_json(&lines), br#"[{"xattr":["YQ==",""]},{"omap_header":"Yg=="},{"omap":["Yw==","ZA=="]}]"#);
        assert_eq!(to_json(&Properties { version: 1, objects: 2 }), br#"{"version":1,"objects":2}"#);
    }
}
