//! Bytes from the kernel's random source.

use types::{Error, Result};

pub(crate) fn random_bytes<const COUNT: usize>() -> Result<[u8; COUNT]> {
    let mut bytes = [0; COUNT];
    getrandom::fill(&mut bytes)
        .map_err(|error| Error::internal(format!("cannot get random bytes from the kernel: {error}")))?;
    Ok(bytes)
}
