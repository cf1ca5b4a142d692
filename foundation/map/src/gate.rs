//! The upgrade gate, and the extensions that let the map grow without breaking older readers.
//!
//! The daemon gate does not lock out clients. One of release 1 or 2 can still use replicated pools, and the OSDs refuse
//! it on erasure-coded pools.
//!
//! Invariants
//! 1. A change applies only when `require_osd_release` is at least [`Change::release`], so every daemon can apply it.
//! 2. An extension is opaque to the encoding. A reader that does not know its name still stores it and computes the same
//!    checksum. A reader of the first release keeps all extensions as unknown records of a full map.

use bytes::Bytes;
use types::{Error, Release, Result};

use crate::{Change, ClusterMap};

/// Maximum number of extensions in a map.
pub const EXTENSIONS_MAX: usize = 256;
/// Maximum length of an extension's name.
pub const EXTENSION_NAME_BYTES_MAX: usize = 128;
/// Maximum size of an extension's value. Every change sends the whole value to every daemon and client.
pub const EXTENSION_VALUE_BYTES_MAX: usize = 64 << 10;

/// The oldest client release that is admitted, as a little-endian `u32`. Absent: every release is admitted.
const MIN_COMPAT_CLIENT: &str = "require_min_compat_client";

impl ClusterMap {
    /// Whether every monitor, manager and OSD is guaranteed to run `release` or later. Formats and behaviour that
    /// `release` introduced may be used only when this is true. Once true, it stays true.
    pub fn daemons_support(&self, release: Release) -> bool {
        self.require_osd_release >= release.0
    }

    /// Whether the operator requires clients of `release` or later, so that older clients may be refused. The operator
    /// can lower this requirement again.
    pub fn clients_support(&self, release: Release) -> bool {
        self.require_min_compat_client() >= release
    }

    /// Whether the pool's rule is a multi-step retry rule of version 2. Daemons and clients before release 7 compute
    /// other OSDs for such a pool.
    #[doc(hidden)]
    pub fn uses_ceph_msr(&self, pool: &crate::Pool) -> bool {
        self.crush.rule(pool.crush_rule).and_then(crush::Rule::msr_version) == Some(crush::MsrVersion::Ceph)
    }

    /// The oldest client release that the cluster admits.
    pub fn require_min_compat_client(&self) -> Release {
        self.extensions.get(MIN_COMPAT_CLIENT).and_then(|value| release_of(value)).unwrap_or(Release::FIRST)
    }

    /// Refuses a change that some daemon may be unable to apply.
    pub(crate) fn check_gate(&self, change: &Change) -> Result<()> {
        let needed = change.release();
        if needed == Release::FIRST || self.daemons_support(needed) {
            return Ok(());
        }
        Err(Error::invalid(format!(
            "this change needs release {needed} on all daemons, but require_osd_release is {}; upgrade them and run \
             `ika osd require-osd-release {needed}`",
            self.require_osd_release
        )))
    }
}

impl Change {
    /// Sets the oldest client release that the cluster admits.
    pub fn require_min_compat_client(release: Release) -> Self {
        let value = (release > Release::FIRST).then(|| Bytes::copy_from_slice(&release.0.to_le_bytes()));
        Self::Extension { name: MIN_COMPAT_CLIENT.to_owned(), value }
    }

    /// The oldest release that can decode and apply this change.
    pub fn release(&self) -> Release {
        // No wildcard: a new variant must state its release.
        match self {
            Self::Flags(_)
            | Self::OsdCreate { .. }
            | Self::OsdUp { .. }
            | Self::OsdDown { .. }
            | Self::OsdWeight { .. }
            | Self::OsdPrimaryAffinity { .. }
            | Self::OsdUpThru { .. }
            | Self::OsdLastClean { .. }
            | Self::OsdFlags { .. }
            | Self::OsdLost { .. }
            | Self::OsdRemove { .. }
            | Self::PoolSet(_)
            | Self::PoolRemove(_)
            | Self::Crush(_)
            | Self::CrushDifference(_)
            | Self::PgUpmap(..)
            | Self::PgUpmapItems(..)
            | Self::PgUpmapPrimary(..)
            | Self::PgTemp(..)
            | Self::PrimaryTemp(..)
            | Self::PgCreated(_)
            | Self::PgRenewed(_)
            | Self::Monitor(..)
            | Self::Managers(_)
            | Self::Blocklist(..)
            | Self::FullRatios(_)
            | Self::Configuration { .. }
            | Self::ClientNext(_)
            | Self::Gates { .. } => Release::FIRST,
            Self::Extension { .. } => Release::SECOND,
        }
    }
}

fn release_of(value: &[u8]) -> Option<Release> {
    value.try_into().ok().map(|bytes| Release(u32::from_le_bytes(bytes)))
}

/// Whether an extension is within the limits and, if this release knows its name, well-formed.
pub(crate) fn is_valid_extension(name: &str, value: &[u8]) -> bool {
    (1..=EXTENSION_NAME_BYTES_MAX).contains(&name.len())
        && value.len() <= EXTENSION_VALUE_BYTES_MAX
        && (name != MIN_COMPAT_CLIENT || release_of(value).is_some())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        Increment, check, decode_increment, decode_map, encode_increment, encode_map, increment_release, sample,
    };

    const RAISE: Change = Change::Gates { protocol_min: 1, require_osd_release: 2 };

    fn extension(name: &str, value: &[u8]) -> Change {
        Change::Extension { name: name.to_owned(), value: Some(Bytes::copy_from_slice(value)) }
    }

    #[test]
    fn an_extension_is_refused_below_the_gate() {
        let map = sample::empty();
        assert!(!map.daemons_support(Release::SECOND));
        let refusal = Increment::new(&map, 0, vec![extension("mds", b"x")]).unwrap_err();
        assert!(refusal.message.contains("ika osd require-osd-release 2"), "{refusal}");
        let raise = Increment::new(&map, 0, vec![RAISE]).unwrap();
        assert_eq!(increment_release(&encode_increment(&raise)), Release::FIRST);
    }

    #[test]
    fn the_client_minimum_rises_and_falls() {
        let open = sample::changed(&sample::empty(), vec![RAISE]);
        assert!(open.daemons_support(Release::SECOND) && !open.clients_support(Release::SECOND));
        let closed = sample::changed(&open, vec![Change::require_min_compat_client(Release::SECOND)]);
        assert!(closed.clients_support(Release::SECOND));
        let reopened = sample::changed(&closed, vec![Change::require_min_compat_client(Release::FIRST)]);
        assert!(!reopened.clients_support(Release::SECOND) && reopened.extensions.is_empty());
    }

    #[test]
    fn an_extension_of_unknown_meaning_is_applied_and_kept() {
        let base = sample::changed(&sample::full(), vec![RAISE]);
        let increment = Increment::new(&base, 0, vec![extension("b", b""), extension("a", b"later")]).unwrap();
        assert_eq!(increment_release(&encode_increment(&increment)), Release::SECOND);
        let next = base.apply(&decode_increment(&encode_increment(&increment)).unwrap()).unwrap();
        assert_eq!(next.extensions["a"], "later");
        assert_eq!(decode_map(&encode_map(&next)).unwrap(), next);
    }

    #[test]
    fn extensions_are_bounded_and_well_formed() {
        let accepts = |change| {
            let mut map = sample::changed(&sample::empty(), vec![RAISE]);
            map.apply_change(&change).unwrap();
            check(&map).is_ok()
        };
        assert!(accepts(extension(&"n".repeat(EXTENSION_NAME_BYTES_MAX), &vec![0; EXTENSION_VALUE_BYTES_MAX])));
        assert!(!accepts(extension(&"n".repeat(EXTENSION_NAME_BYTES_MAX + 1), b"")));
        assert!(!accepts(extension("", b"")));
        assert!(!accepts(extension("n", &vec![0; EXTENSION_VALUE_BYTES_MAX + 1])));
        assert!(!accepts(extension(MIN_COMPAT_CLIENT, b"2")));
    }
}
