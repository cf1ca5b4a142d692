//! Trees: the entries of one directory, as JSON.

use std::fmt::{self, Write};

use base64::{Engine, engine::general_purpose::STANDARD};
use serde::{Deserialize, Serialize};
use types::{Error, Result};

use crate::{
    Id, Timestamp,
    repository::{from_json, to_json},
};

/// The set-id and sticky bits of POSIX, each with its bit in Go's `FileMode`.
const SPECIAL_BITS: [(u32, u32); 3] = [(0o4000, 1 << 23), (0o2000, 1 << 22), (0o1000, 1 << 20)];

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Option<String>", into = "String")]
pub(crate) struct Base64(pub Vec<u8>);

impl TryFrom<Option<String>> for Base64 {
    type Error = base64::DecodeError;

    fn try_from(text: Option<String>) -> Result<Self, Self::Error> {
        STANDARD.decode(text.unwrap_or_default()).map(Self)
    }
}

impl From<Base64> for String {
    fn from(bytes: Base64) -> Self {
        STANDARD.encode(bytes.0)
    }
}

/// The name of a directory entry: any bytes. It is stored and shown with the escapes of Go's string literals.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Name(pub Vec<u8>);

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for chunk in self.0.utf8_chunks() {
            for character in chunk.valid().chars() {
                match character {
                    '"' | '\\' => write!(f, "\\{character}")?,
                    _ if character.is_control() => write!(f, "\\u{:04x}", u32::from(character))?,
                    _ => f.write_char(character)?,
                }
            }
            chunk.invalid().iter().try_for_each(|byte| write!(f, "\\x{byte:02x}"))?;
        }
        Ok(())
    }
}

impl From<Name> for String {
    fn from(name: Name) -> Self {
        name.to_string()
    }
}

impl TryFrom<String> for Name {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        unescape(&text).map(Self).ok_or("a name has an invalid escape sequence")
    }
}

fn unescape(mut text: &str) -> Option<Vec<u8>> {
    let mut name = Vec::with_capacity(text.len());
    while let Some((plain, rest)) = text.split_once('\\') {
        name.extend_from_slice(plain.as_bytes());
        let (letter, rest) = rest.split_at_checked(1)?;
        let count = match letter {
            "x" => 2,
            "u" => 4,
            "U" => 8,
            _ => 0,
        };
        let (digits, rest) = rest.split_at_checked(count)?;
        match count {
            0 => name.push(b"\x07\x08\x0c\n\r\t\x0b\\\""["abfnrtv\\\"".find(letter)?]),
            2 => name.push(u8::from_str_radix(digits, 16).ok()?),
            _ => name.extend(char::from_u32(u32::from_str_radix(digits, 16).ok()?)?.to_string().bytes()),
        }
        text = rest;
    }
    name.extend_from_slice(text.as_bytes());
    Some(name)
}

/// The type of a directory entry.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum NodeKind {
    /// A regular file.
    #[default]
    File,
    /// A directory.
    Dir,
    /// A symbolic link.
    Symlink,
    /// A block device.
    Dev,
    /// A character device.
    CharDev,
    /// A named pipe.
    Fifo,
    /// A Unix socket.
    Socket,
}

impl NodeKind {
    /// The bits of Go's `FileMode`.
    fn mode_bits(self) -> u32 {
        match self {
            Self::File => 0,
            Self::Dir => 1 << 31,
            Self::Symlink => 1 << 27,
            Self::Dev => 1 << 26,
            Self::CharDev => (1 << 26) | (1 << 21),
            Self::Fifo => 1 << 25,
            Self::Socket => 1 << 24,
        }
    }
}

/// The text of `bytes`, and the bytes themselves if they are not UTF-8.
fn text_and_raw(bytes: &[u8]) -> (String, Option<Base64>) {
    (String::from_utf8_lossy(bytes).into_owned(), str::from_utf8(bytes).is_err().then(|| Base64(bytes.to_vec())))
}

/// An extended attribute.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Xattr {
    name: String,
    /// Unlike restic, which cannot store a name that is not UTF-8.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    name_raw: Option<Base64>,
    value: Base64,
}

impl Xattr {
    /// The name and the value may be any bytes.
    pub fn new(name: &[u8], value: Vec<u8>) -> Self {
        let (name, name_raw) = text_and_raw(name);
        Self { name, name_raw, value: Base64(value) }
    }

    /// The name, with its namespace.
    pub fn name(&self) -> &[u8] {
        self.name_raw.as_ref().map_or(self.name.as_bytes(), |raw| &raw.0)
    }

    /// The value.
    pub fn value(&self) -> &[u8] {
        &self.value.0
    }
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// A directory entry with its attributes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Node {
    /// Unique within its tree.
    pub name: Name,
    #[serde(rename = "type")]
    kind: NodeKind,
    mode: u32,
    /// The modification time.
    pub mtime: Timestamp,
    /// The access time.
    pub atime: Timestamp,
    /// The change time.
    pub ctime: Timestamp,
    /// The owner.
    pub uid: u32,
    /// The group.
    pub gid: u32,
    /// The inode number. Hard links have the same one.
    #[serde(skip_serializing_if = "is_default")]
    pub inode: u64,
    /// The bytes of a regular file.
    #[serde(skip_serializing_if = "is_default")]
    pub size: u64,
    /// The link count.
    #[serde(skip_serializing_if = "is_default")]
    pub links: u64,
    #[serde(skip_serializing_if = "is_default")]
    linktarget: String,
    #[serde(skip_serializing_if = "is_default")]
    linktarget_raw: Option<Base64>,
    /// Includes the ACLs.
    #[serde(skip_serializing_if = "is_default")]
    pub extended_attributes: Vec<Xattr>,
    /// The device number of a device file.
    #[serde(skip_serializing_if = "is_default")]
    pub device: u64,
    /// The data blobs of a regular file, in order.
    pub content: Option<Vec<Id>>,
    /// The tree of a directory.
    #[serde(skip_serializing_if = "is_default")]
    pub subtree: Option<Id>,
    /// What ika records beyond the attributes of a file. restic ignores it.
    #[serde(skip_serializing_if = "is_default")]
    pub ika: serde_json::Value,
}

impl Node {
    /// `permissions` includes the set-id and sticky bits.
    pub fn new(name: impl Into<Vec<u8>>, kind: NodeKind, permissions: u32) -> Self {
        let special = SPECIAL_BITS.iter().filter(|(posix, _)| permissions & posix != 0).map(|(_, go)| go).sum::<u32>();
        let (mode, content) =
            (kind.mode_bits() | special | (permissions & 0o777), (kind == NodeKind::File).then(Vec::new));
        Self { name: Name(name.into()), kind, mode, content, ..Self::default() }
    }

    /// The file type.
    pub fn kind(&self) -> NodeKind {
        self.kind
    }

    /// The permission, set-id and sticky bits.
    pub fn permissions(&self) -> u32 {
        let special = SPECIAL_BITS.iter().filter(|(_, go)| self.mode & go != 0).map(|(posix, _)| posix);
        special.sum::<u32>() | (self.mode & 0o777)
    }

    /// The target of a symbolic link.
    pub fn link_target(&self) -> &[u8] {
        self.linktarget_raw.as_ref().map_or(self.linktarget.as_bytes(), |raw| &raw.0)
    }

    /// Sets the target of a symbolic link.
    pub fn set_link_target(&mut self, target: &[u8]) {
        (self.linktarget, self.linktarget_raw) = text_and_raw(target);
    }

    /// The data blobs. Empty unless the node is a regular file.
    pub fn blobs(&self) -> &[Id] {
        self.content.as_deref().unwrap_or_default()
    }
}

/// Checks an entry that follows the name `previous` in a tree.
pub(crate) fn check_entry(previous: Option<&Name>, node: &Node) -> Result<()> {
    let is_invalid = matches!(&node.name.0[..], b"" | b"." | b"..")
        || node.name.0.iter().any(|byte| matches!(byte, b'/' | 0))
        || node.subtree.is_some() != (node.kind == NodeKind::Dir);
    if is_invalid || previous == Some(&node.name) {
        return Err(Error::damaged(format!("a tree has the invalid or repeated entry `{}`", node.name)));
    }
    Ok(())
}

/// The entries of a directory, sorted by name.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tree {
    nodes: Vec<Node>,
}

impl Tree {
    /// Fails if a name occurs twice or could leave the directory, or if a directory has no tree.
    pub fn new(mut nodes: Vec<Node>) -> Result<Self> {
        nodes.sort_unstable_by(|one, other| one.name.cmp(&other.name));
        let previous = [None].into_iter().chain(nodes.iter().map(|node| Some(&node.name)));
        previous.zip(&nodes).try_for_each(|(previous, node)| check_entry(previous, node))?;
        Ok(Self { nodes })
    }

    pub(crate) fn decode(json: &[u8]) -> Result<Self> {
        Self::new(from_json::<Self>(json)?.nodes)
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut json = to_json(self);
        json.push(b'\n');
        json
    }

    /// The entry with this name.
    pub fn find(&self, name: &[u8]) -> Option<&Node> {
        self.nodes.binary_search_by(|node| node.name.0[..].cmp(name)).ok().map(|at| &self.nodes[at])
    }

    /// All entries.
    pub fn into_nodes(self) -> Vec<Node> {
        self.nodes
    }
}
