//! The model file system of one actor: six names in two shared directories, and files that have data in three zones.

use std::{collections::BTreeMap, ops::Range};

use filesystem::{Errno, OBJECT_BYTES, Result};

pub const NAMES: usize = 6;
/// The start of a file, an object boundary, and a range beyond the first write window.
pub const ZONES: [Range<u64>; 3] = [0..12, OBJECT_BYTES - 6..OBJECT_BYTES + 6, 4 * OBJECT_BYTES..4 * OBJECT_BYTES + 12];

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct File {
    pub is_directory: bool,
    pub mode: u32,
    pub size: u64,
    /// The bytes that are not zero.
    pub bytes: BTreeMap<u64, u8>,
    pub xattr: Option<u8>,
}

impl File {
    pub fn write(&mut self, range: Range<u64>, value: u8) {
        self.size = self.size.max(range.end);
        self.bytes.extend(range.map(|at| (at, value)));
    }
}

/// What is seen under a name: the inode number, the link count and the file.
pub type Seen = Option<(u64, u32, File)>;

#[derive(Debug, Clone)]
pub enum Change {
    Create { name: usize, is_directory: bool },
    Remove { name: usize, is_directory: bool },
    Rename { from: usize, to: usize, flags: u32 },
    Link { ino: u64, to: usize },
    Truncate { ino: u64, size: u64 },
    Chmod { ino: u64, mode: u32 },
    SetXattr { ino: u64, value: Option<u8> },
}

#[derive(Debug, Clone, Default)]
pub struct Model {
    pub names: [Option<u64>; NAMES],
    pub files: BTreeMap<u64, File>,
}

impl Model {
    pub fn nlink(&self, ino: u64) -> u32 {
        self.names
            .iter()
            .filter(|&&named| named == Some(ino))
            .map(|_| 1 + u32::from(self.files[&ino].is_directory))
            .sum()
    }

    pub fn seen(&self, name: usize) -> Seen {
        self.names[name].map(|ino| (ino, self.nlink(ino), self.files[&ino].clone()))
    }

    fn check_type(&self, ino: u64, is_directory: bool) -> Result<()> {
        match (is_directory, self.files[&ino].is_directory) {
            (true, false) => Err(Errno::ENOTDIR),
            (false, true) => Err(Errno::EISDIR),
            _ => Ok(()),
        }
    }

    /// Applies a change. `created` is the number that a new inode gets.
    pub fn apply(&mut self, change: &Change, created: u64) -> Result<()> {
        match *change {
            Change::Create { name: to, .. } | Change::Link { to, .. } if self.names[to].is_some() => {
                return Err(Errno::EEXIST);
            }
            Change::Create { name, is_directory } => {
                self.names[name] = Some(created);
                self.files.insert(created, File { is_directory, mode: 0o644, ..File::default() });
            }
            Change::Remove { name, is_directory } => {
                self.check_type(self.names[name].ok_or(Errno::ENOENT)?, is_directory)?;
                self.names[name] = None;
            }
            Change::Rename { from, to, flags } => match (self.names[from].ok_or(Errno::ENOENT)?, self.names[to], flags)
            {
                (_, Some(_), 1) => return Err(Errno::EEXIST),
                (_, None, 2) => return Err(Errno::ENOENT),
                (ino, Some(other), _) if ino == other => {}
                (_, None, _) | (_, _, 2) => self.names.swap(from, to),
                (ino, Some(other), _) => {
                    self.check_type(other, self.files[&ino].is_directory)?;
                    self.names[to] = self.names[from].take();
                }
            },
            Change::Link { ino, to } => self.names[to] = Some(ino),
            Change::Truncate { ino, size } => {
                let file = self.files.get_mut(&ino).unwrap();
                file.size = size;
                file.bytes.retain(|&at, _| at < size);
            }
            Change::Chmod { ino, mode } => self.files.get_mut(&ino).unwrap().mode = mode,
            Change::SetXattr { ino, value } => {
                let old = std::mem::replace(&mut self.files.get_mut(&ino).unwrap().xattr, value);
                old.or(value).ok_or(Errno::ENODATA)?;
            }
        }
        Ok(())
    }
}
