//! Capabilities for metadata servers: which volumes of which file systems.
//!
//! ```text
//! allow rw fsname=home path=/volumes/alice
//! allow r fsname=home, allow rws fsname=scratch
//! allow *
//! ```
//!
//! Access is granted per volume: a grant applies to the volumes whose root directory is at or below its path.

use std::{fmt, str::FromStr};

use types::{Error, Result};

use super::check_length;
use crate::words::{Words, quote};

/// What a client may do in one volume.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct VolumeAccess {
    /// `r`: mount and read.
    pub read: bool,
    /// `w`: change files and directories.
    pub write: bool,
    /// `s`: create and remove snapshots.
    pub snapshots: bool,
}

impl VolumeAccess {
    /// Everything that `allow *` grants.
    pub const ALL: Self = Self { read: true, write: true, snapshots: true };
}

impl FromStr for VolumeAccess {
    type Err = Error;

    /// Ceph's `p` (layouts and quotas) is accepted and grants nothing: only the monitors set those.
    fn from_str(text: &str) -> Result<Self> {
        match text {
            "r" => Ok(Self { read: true, ..Self::default() }),
            "rw" | "rwp" => Ok(Self { snapshots: false, ..Self::ALL }),
            "rws" | "rwps" | "rwsp" | "*" | "all" => Ok(Self::ALL),
            _ => Err(Error::invalid(format!("invalid file system permissions `{text}`: expected r, rw, rws or *"))),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Grant {
    access: VolumeAccess,
    file_system: Option<String>,
    /// Absolute and without a trailing slash; empty for the whole file system.
    path: String,
}

/// An entity's capabilities for metadata servers.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MdsCapabilities {
    grants: Vec<Grant>,
}

impl MdsCapabilities {
    /// The sum of the grants for the volume whose root directory is at `path` in the file system.
    pub fn access(&self, file_system: &str, path: &str) -> VolumeAccess {
        let applies = |grant: &&Grant| {
            grant.file_system.as_ref().is_none_or(|name| name == file_system)
                && path.strip_prefix(&grant.path).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
        };
        self.grants.iter().filter(applies).fold(VolumeAccess::default(), |sum, grant| VolumeAccess {
            read: sum.read || grant.access.read,
            write: sum.write || grant.access.write,
            snapshots: sum.snapshots || grant.access.snapshots,
        })
    }

    /// Adds a grant for a path of a file system, in place of earlier grants for exactly that path.
    pub fn grant(&mut self, file_system: &str, path: &str, access: VolumeAccess) {
        self.revoke(file_system, Some(path));
        let path = path.trim_end_matches('/').to_owned();
        self.grants.push(Grant { access, file_system: Some(file_system.to_owned()), path });
    }

    /// Removes the grants that name the file system: those for exactly `path`, or all of them.
    pub fn revoke(&mut self, file_system: &str, path: Option<&str>) {
        self.grants.retain(|grant| {
            grant.file_system.as_deref() != Some(file_system)
                || path.is_some_and(|path| path.trim_end_matches('/') != grant.path)
        });
    }
}

fn parse_grant(words: &mut Words) -> Result<Grant> {
    let unexpected = |words: &Words| {
        Error::invalid(format!(
            "unexpected {}: expected a grant such as `allow rw fsname=home path=/volumes/alice`",
            words.describe_next()
        ))
    };
    if !words.accept("allow") {
        return Err(unexpected(words));
    }
    let access = words.word("the permission, such as `rw`,")?.parse()?;
    let (mut file_system, mut path) = (None, None);
    while !words.is_at_end_of_grant() {
        if file_system.is_none() && words.accept("fsname") {
            file_system = Some(words.value("the value after `fsname`")?);
        } else if path.is_none() && words.accept("path") {
            path = Some(words.value("the value after `path`")?);
        } else {
            return Err(unexpected(words));
        }
    }
    let path = path.unwrap_or_else(|| "/".to_owned());
    if !path.starts_with('/') {
        return Err(Error::invalid(format!("invalid path `{path}`: expected an absolute path")));
    }
    Ok(Grant { access, file_system, path: path.trim_end_matches('/').to_owned() })
}

impl FromStr for MdsCapabilities {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        check_length(text)?;
        let mut words = Words::of(text)?;
        let mut grants = Vec::new();
        words.skip_separators();
        while !words.is_at_end() {
            grants.push(parse_grant(&mut words)?);
            words.skip_separators();
        }
        Ok(Self { grants })
    }
}

impl fmt::Display for MdsCapabilities {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, Grant { access, file_system, path }) in self.grants.iter().enumerate() {
            let (write, snapshots) = (if access.write { "w" } else { "" }, if access.snapshots { "s" } else { "" });
            write!(f, "{}allow r{write}{snapshots}", if index == 0 { "" } else { ", " })?;
            file_system.iter().try_for_each(|name| write!(f, " fsname={}", quote(name)))?;
            if !path.is_empty() {
                write!(f, " path={}", quote(path))?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_grant_covers_the_volumes_at_or_below_its_path() {
        let text = "allow rw fsname=a path=/volumes/x, allow r fsname=b, allow rws fsname=b path=/volumes/y";
        let held: MdsCapabilities = text.parse().unwrap();
        assert_eq!(held.to_string(), text);
        assert_eq!(held.access("a", "/volumes/x"), "rw".parse().unwrap());
        assert_eq!(held.access("b", "/volumes/x"), "r".parse().unwrap());
        assert_eq!(held.access("b", "/volumes/y"), VolumeAccess::ALL);
        for (file_system, path) in [("a", "/"), ("a", "/volumes/xy"), ("c", "/volumes/x")] {
            assert_eq!(held.access(file_system, path), VolumeAccess::default(), "{file_system}:{path}");
        }
    }

    #[test]
    fn restrictions_that_are_not_enforced_are_refused() {
        for text in ["allow", "allow w", "allow rw root_squash", "allow rw uid=1", "allow r path=x", "rw"] {
            assert!(text.parse::<MdsCapabilities>().is_err(), "{text}");
        }
    }
}
