//! The kernel's random source.

use types::{Error, Result};

/// Unpredictable bytes, fit for keys and challenges.
pub fn random_bytes<const COUNT: usize>() -> Result<[u8; COUNT]> {
    let mut bytes = [0; COUNT];
    getrandom::fill(&mut bytes)
        .map_err(|error| Error::internal(format!("cannot get random bytes from the kernel: {error}")))?;
    Ok(bytes)
}

/// An unpredictable number, which may be zero.
pub fn random_number() -> Result<u64> {
    random_bytes().map(u64::from_le_bytes)
}
