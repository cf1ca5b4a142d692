//! Volume, snapshot and node ids. Kubernetes stores them, so their forms never change.
//!
//! A volume id is `LOCATION/csi-vol-HEX` and a snapshot id is `VOLUME@csi-snap-HEX`. The location is the pool of an
//! image or the file system of a subvolume, so a block volume's id is also its name for `ika image`.
//! A static volume, which the driver did not create, has the id `LOCATION/NAME`.
//!
//! The name of a pool, a file system or a static volume has at most 60 bytes.

use std::fmt;

use crate::fault::{Fault, Result};

const VOLUME_PREFIX: &str = "csi-vol-";
const SNAPSHOT_PREFIX: &str = "csi-snap-";
pub(crate) const NODE_PREFIX: &str = "ika/";
const RANDOM_BYTES: usize = 12;
/// Keeps a snapshot id within the 128 bytes that CSI allows.
const LOCATION_BYTES_MAX: usize = 60;
/// Keeps the name of the state file within 255 bytes.
const STATIC_NAME_BYTES_MAX: usize = 60;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct VolumeId {
    pub location: String,
    /// The name of the image or subvolume.
    pub name: String,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SnapshotId {
    pub volume: VolumeId,
    pub name: String,
}

pub(crate) fn random_hex() -> Result<String> {
    Ok(hex::encode(platform::random_bytes::<RANDOM_BYTES>()?))
}

fn is_generated(name: &str, prefix: &str) -> bool {
    let digits = name.strip_prefix(prefix).unwrap_or_default();
    digits.len() == 2 * RANDOM_BYTES && digits.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// Whether the driver took this snapshot, for a user or for a clone.
pub(crate) fn is_own_snapshot(name: &str) -> bool {
    is_generated(name, SNAPSHOT_PREFIX) || is_generated(name, VOLUME_PREFIX)
}

impl VolumeId {
    pub fn generate(location: &str) -> Result<Self> {
        if location.len() > LOCATION_BYTES_MAX {
            return Err(Fault::invalid(format!(
                "`{location}` is too long: expected {LOCATION_BYTES_MAX} bytes at most"
            )));
        }
        Ok(Self { location: location.to_owned(), name: format!("{VOLUME_PREFIX}{}", random_hex()?) })
    }

    /// Fails with `NotFound`, because no volume has a malformed id.
    pub fn parse(text: &str) -> Result<Self> {
        let is_name = |name: &str| {
            name.len() <= STATIC_NAME_BYTES_MAX
                && name.starts_with(|first: char| first.is_ascii_alphanumeric())
                && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
        };
        match text.rsplit_once('/') {
            Some((location, name)) if (1..=LOCATION_BYTES_MAX).contains(&location.len()) && is_name(name) => {
                Ok(Self { location: location.to_owned(), name: name.to_owned() })
            }
            _ => Err(Fault::not_found(format!(
                "volume `{text:.128}` does not exist: expected POOL/IMAGE or FILE_SYSTEM/SUBVOLUME, with a name of up \
                 to {STATIC_NAME_BYTES_MAX} letters, digits, `-`, `_` and `.`"
            ))),
        }
    }

    /// Refuses a static volume, which the driver only attaches and mounts.
    pub fn parse_provisioned(text: &str) -> Result<Self> {
        Some(Self::parse(text)?).filter(|volume| !volume.is_static()).ok_or_else(|| {
            Fault::not_found(format!("volume `{text}` was not created by this driver; use `ika image` or `ika fs`"))
        })
    }

    pub fn is_static(&self) -> bool {
        !is_generated(&self.name, VOLUME_PREFIX)
    }
}

impl SnapshotId {
    pub fn generate(volume: VolumeId) -> Result<Self> {
        Ok(Self { volume, name: format!("{SNAPSHOT_PREFIX}{}", random_hex()?) })
    }

    /// Fails with `NotFound`, because no snapshot has a malformed id.
    pub fn parse(text: &str) -> Result<Self> {
        let parts = text.rsplit_once('@').filter(|(_, name)| is_generated(name, SNAPSHOT_PREFIX));
        parts
            .and_then(|(volume, name)| {
                Some(Self { volume: VolumeId::parse_provisioned(volume).ok()?, name: name.to_owned() })
            })
            .ok_or_else(|| {
                Fault::not_found(format!("snapshot `{text:.128}` does not exist: expected an id of this driver"))
            })
    }
}

impl fmt::Display for VolumeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.location, self.name)
    }
}

impl fmt::Display for SnapshotId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.volume, self.name)
    }
}

#[cfg(test)]
mod tests {
    use tonic::Code;

    use super::*;

    #[test]
    fn ids_are_stable_and_fit_the_limit_of_csi() {
        let text = "a/b@c/csi-vol-0123456789abcdef01234567@csi-snap-76543210fedcba9876543210";
        let snapshot = SnapshotId::parse(text).unwrap();
        assert_eq!((snapshot.to_string().as_str(), snapshot.volume.location.as_str()), (text, "a/b@c"));
        let longest = SnapshotId::generate(VolumeId::generate(&"p".repeat(60)).unwrap()).unwrap();
        assert!(longest.to_string().len() <= 128 && VolumeId::generate(&"p".repeat(61)).is_err());
        assert!(VolumeId::parse(&format!("p/{}", "n".repeat(60))).unwrap().is_static());
        for foreign in [
            "",
            "pool/..",
            &format!("p/{}", "n".repeat(61)),
            "/csi-vol-0123456789abcdef01234567",
            "p/csi-vol-../../../../../../../../",
            text,
        ] {
            assert_eq!(VolumeId::parse(foreign).unwrap_err().code, Code::NotFound);
        }
    }
}
