//! Release numbers, which the upgrade gate compares.

use std::{fmt, str::FromStr};

use serde::{Deserialize, Serialize};

use crate::{Error, Result};

/// A generation of stored formats and protocol behaviour. The number increases when a program can write or require
/// something that its predecessor does not understand. See `docs/operating/upgrading.md`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Release(pub u32);

impl Release {
    /// The first release. Its programs do not report a release number.
    pub const FIRST: Self = Self(1);
    /// Adds release reporting, map extensions and client ids that are bound to the session.
    pub const SECOND: Self = Self(2);
    /// Adds erasure-coded pools and the file system.
    pub const THIRD: Self = Self(3);
    /// Adds cluster time, child client ids and recovery that omits holes.
    pub const FOURTH: Self = Self(4);
    /// Adds protection goals, reports of gray failures, backups of everything and delegated file locks.
    pub const FIFTH: Self = Self(5);
    /// Adds the records by which lost, damaged and rolled-back data is recognized.
    pub const SIXTH: Self = Self(6);
    /// Adds the records that tell a forgotten request from a new one, and a reverted machine from its original.
    pub const SEVENTH: Self = Self(7);
    /// The release of this program.
    pub const CURRENT: Self = Self::SEVENTH;
}

impl fmt::Display for Release {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl FromStr for Release {
    type Err = Error;

    /// Accepts only the releases that this program knows.
    fn from_str(text: &str) -> Result<Self> {
        let known = text.parse().map(Self).ok().filter(|release| (Self::FIRST..=Self::CURRENT).contains(release));
        known.ok_or_else(|| {
            Error::invalid(format!(
                "invalid release `{text}`: expected a number from {} to {}",
                Self::FIRST,
                Self::CURRENT
            ))
        })
    }
}
