//! POSIX access control lists (ACLs), and the binary form that Linux uses in xattrs.

use serde::{Deserialize, Serialize};

use crate::{Credentials, Errno};

/// The xattr that holds the access ACL.
pub const ACCESS_ACL: &[u8] = b"system.posix_acl_access";
/// The xattr that holds the default ACL of a directory.
pub const DEFAULT_ACL: &[u8] = b"system.posix_acl_default";

const VERSION: u32 = 2;
/// Entries of an ACL.
const ENTRIES_MAX: usize = 256;
const NO_ID: u32 = u32::MAX;

const OWNER: u16 = 0x01;
const USER: u16 = 0x02;
const OWNING_GROUP: u16 = 0x04;
const GROUP: u16 = 0x08;
const MASK: u16 = 0x10;
const OTHER: u16 = 0x20;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Entry {
    tag: u16,
    permissions: u16,
    id: u32,
}

/// A valid ACL of at most 256 entries.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Acl(Vec<Entry>);

impl Acl {
    /// Parses the value of an ACL xattr. A value without entries means "no ACL".
    pub fn parse(bytes: &[u8]) -> Result<Option<Self>, Errno> {
        let Some((version, rest)) = bytes.split_first_chunk() else {
            return if bytes.is_empty() { Ok(None) } else { Err(Errno::EINVAL) };
        };
        let (entries, rest) = rest.as_chunks::<8>();
        if u32::from_le_bytes(*version) != VERSION || !rest.is_empty() {
            return Err(Errno::EINVAL);
        }
        if entries.len() > ENTRIES_MAX {
            return Err(Errno::E2BIG);
        }
        let parse = |&[t0, t1, p0, p1, i0, i1, i2, i3]: &[u8; 8]| {
            let tag = u16::from_le_bytes([t0, t1]);
            let id = if matches!(tag, USER | GROUP) { u32::from_le_bytes([i0, i1, i2, i3]) } else { NO_ID };
            Entry { tag, permissions: u16::from_le_bytes([p0, p1]), id }
        };
        let mut acl = Self(entries.iter().map(parse).collect());
        if acl.0.is_empty() {
            return Ok(None);
        }
        acl.0.sort_by_key(|entry| (entry.tag, entry.id));
        let is_valid = acl.0.iter().all(|entry| entry.tag.is_power_of_two() && entry.tag <= OTHER)
            && acl.0.iter().all(|entry| entry.permissions <= 7)
            && acl.0.windows(2).all(|pair| (pair[0].tag, pair[0].id) != (pair[1].tag, pair[1].id))
            && [OWNER, OWNING_GROUP, OTHER].iter().all(|&tag| acl.bits(tag).is_some())
            && (acl.is_minimal() || acl.bits(MASK).is_some());
        if is_valid { Ok(Some(acl)) } else { Err(Errno::EINVAL) }
    }

    /// The value of the ACL's xattr.
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = VERSION.to_le_bytes().to_vec();
        for entry in &self.0 {
            bytes.extend(entry.tag.to_le_bytes());
            bytes.extend(entry.permissions.to_le_bytes());
            bytes.extend(entry.id.to_le_bytes());
        }
        bytes
    }

    /// Whether the mode bits say everything that the ACL says.
    pub(crate) fn is_minimal(&self) -> bool {
        self.0.len() == 3
    }

    /// The nine permission bits that correspond to the ACL.
    pub(crate) fn mode(&self) -> u32 {
        self.classes().into_iter().map(|(tag, shift)| self.bits(tag).unwrap_or(0) << shift).sum()
    }

    /// Applies a `chmod`.
    pub(crate) fn set_mode(&mut self, mode: u32) {
        for (tag, shift) in self.classes() {
            for entry in self.0.iter_mut().filter(|entry| entry.tag == tag) {
                entry.permissions = ((mode >> shift) & 7) as u16;
            }
        }
    }

    /// The access check for a caller that is not the owner.
    pub(crate) fn permits(&self, caller: &Credentials, owning_group: u32, wanted: u32) -> bool {
        let mask = self.bits(MASK).unwrap_or(7);
        let grants = |entry: &Entry| u32::from(entry.permissions) & mask & wanted == wanted;
        if let Some(entry) = self.0.iter().find(|entry| entry.tag == USER && entry.id == caller.uid) {
            return grants(entry);
        }
        let matches = |entry: &&Entry| match entry.tag {
            OWNING_GROUP => caller.is_in_group(owning_group),
            GROUP => caller.is_in_group(entry.id),
            _ => false,
        };
        let mut groups = self.0.iter().filter(matches).peekable();
        match groups.peek() {
            Some(_) => groups.any(grants),
            None => self.bits(OTHER).unwrap_or(0) & wanted == wanted,
        }
    }

    /// The entries that mirror the owner, group and other bits of the mode, with the position of those bits.
    fn classes(&self) -> [(u16, u32); 3] {
        [(OWNER, 6), (if self.bits(MASK).is_some() { MASK } else { OWNING_GROUP }, 3), (OTHER, 0)]
    }

    fn bits(&self, tag: u16) -> Option<u32> {
        self.0.iter().find(|entry| entry.tag == tag).map(|entry| entry.permissions.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(entries: &[(u16, u16, u32)]) -> Result<Option<Acl>, Errno> {
        let entries = entries.iter().map(|&(tag, permissions, id)| Entry { tag, permissions, id });
        Acl::parse(&Acl(entries.collect()).to_bytes())
    }

    #[test]
    fn named_entries_are_limited_by_the_mask_and_never_fall_through_to_other() {
        let entries = [(OWNER, 7, 0), (USER, 6, 10), (OWNING_GROUP, 0, 0), (GROUP, 2, 30), (MASK, 6, 0), (OTHER, 4, 0)];
        let mut acl = parse(&entries).unwrap().unwrap();
        let permits = |acl: &Acl, uid, gid, wanted| acl.permits(&Credentials::new(uid, gid, vec![]), 20, wanted);
        assert_eq!(acl.mode(), 0o764);
        assert!(permits(&acl, 10, 1, 6) && permits(&acl, 11, 30, 2) && permits(&acl, 11, 1, 4));
        assert!(!permits(&acl, 11, 20, 4) && !permits(&acl, 11, 30, 4));
        acl.set_mode(0o744);
        assert!(permits(&acl, 10, 1, 4) && !permits(&acl, 10, 1, 2));
    }

    #[test]
    fn malformed_lists_are_refused() {
        let minimal = [(OWNER, 7, 0), (OWNING_GROUP, 5, 0), (OTHER, 5, 0)];
        assert!(parse(&minimal).unwrap().unwrap().is_minimal());
        assert_eq!(parse(&[]), Ok(None));
        assert_eq!(parse(&minimal[1..]), Err(Errno::EINVAL));
        for extra in [(USER, 7, 1), (OWNER, 7, 1), (MASK, 8, 0), (3, 7, 0)] {
            assert_eq!(parse(&[&minimal[..], &[extra]].concat()), Err(Errno::EINVAL), "{extra:?}");
        }
    }
}
