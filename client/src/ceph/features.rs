//! Ceph's names and flags of image features.

use crate::{Error, Result};

/// From the lowest bit.
const NAMES: [&str; 12] = [
    "layering",
    "striping",
    "exclusive-lock",
    "object-map",
    "fast-diff",
    "deep-flatten",
    "journaling",
    "data-pool",
    "operations",
    "migrating",
    "non-primary",
    "dirty-cache",
];

/// The `RBD_FEATURE_*` flags of named features.
pub fn feature_flags<'a>(names: impl IntoIterator<Item = &'a str>) -> Result<u64> {
    names.into_iter().try_fold(0, |flags, name| {
        let unknown = || Error::invalid(format!("invalid feature `{name}`: expected one of {}", NAMES.join(", ")));
        Ok(flags | 1 << NAMES.iter().position(|known| *known == name).ok_or_else(unknown)?)
    })
}

/// The names of `RBD_FEATURE_*` flags.
pub fn feature_names(flags: u64) -> Result<Vec<&'static str>> {
    if flags >> NAMES.len() != 0 {
        return Err(Error::invalid(format!("invalid features {flags}: expected less than {}", 1 << NAMES.len())));
    }
    Ok(NAMES.into_iter().enumerate().filter(|(bit, _)| flags & (1 << bit) != 0).map(|(_, name)| name).collect())
}

/// Parses a decimal number, or names separated by commas.
pub fn parse_features(text: &str) -> Result<u64> {
    match text.parse() {
        Ok(flags) => feature_names(flags).map(|_| flags),
        Err(_) => feature_flags(text.split(',').map(str::trim).filter(|name| !name.is_empty())),
    }
}
