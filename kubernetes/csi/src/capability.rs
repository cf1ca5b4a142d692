//! Validates volume capabilities and capacity ranges.
//!
//! Capacities are rounded up to whole MiB, and for XFS to at least 300 MiB. Kubernetes' attacher refuses a volume that
//! lists both `ReadWriteOnce` and `ReadOnlyMany`.

use tonic::Code;

use crate::{
    Kind,
    fault::{Fault, Result, missing},
    messages::{AccessMode, CapacityRange, VolumeCapability},
};

/// Capacities are multiples of this.
const CAPACITY_UNIT_BYTES: u64 = 1 << 20;
pub(crate) const CAPACITY_DEFAULT_BYTES: u64 = 1 << 30;
/// The size limit of an image.
const CAPACITY_BYTES_MAX: u64 = 1 << 60;
/// `mkfs.xfs` refuses a smaller device.
const XFS_BYTES_MIN: u64 = 300 << 20;

/// How a workload uses a volume.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Access {
    /// `ext4` or `xfs` on a block volume. `None` for a raw device or a file volume.
    pub file_system: Option<&'static str>,
    pub is_raw: bool,
    pub is_read_only: bool,
    /// Only one workload may use the volume (ReadWriteOncePod).
    pub is_single_writer: bool,
    /// Several nodes may write (ReadWriteMany).
    pub is_shared: bool,
    pub mount_options: Vec<String>,
}

impl Access {
    pub fn parse(kind: Kind, capability: Option<&VolumeCapability>) -> Result<Self> {
        let capability = capability.ok_or_else(|| missing("volume_capability"))?;
        let mode = capability.access_mode.as_ref().ok_or_else(|| missing("access_mode"))?.mode;
        if !(AccessMode::SINGLE_NODE_WRITER..=AccessMode::SINGLE_NODE_MULTI_WRITER).contains(&mode) {
            return Err(Fault::invalid(format!("invalid access mode {mode}: expected 1 to 7")));
        }
        let is_shared = matches!(mode, AccessMode::MULTI_NODE_SINGLE_WRITER | AccessMode::MULTI_NODE_MULTI_WRITER);
        if kind == Kind::Block && is_shared && capability.mount.is_some() {
            return Err(Fault::invalid(
                "ext4 and XFS serve one node; ReadWriteMany needs a file volume or volumeMode: Block",
            ));
        }
        let mount = capability.mount.as_ref();
        let file_system = match (kind, mount.map(|mount| mount.fs_type.as_str())) {
            (_, None) if capability.block.is_none() => return Err(missing("access_type")),
            (Kind::File, None) => return Err(Fault::invalid("a file volume cannot be used as a raw block device")),
            (Kind::File, Some(_)) | (Kind::Block, None) => None,
            (Kind::Block, Some("" | "ext4")) => Some("ext4"),
            (Kind::Block, Some("xfs")) => Some("xfs"),
            (Kind::Block, Some(other)) => {
                return Err(Fault::invalid(format!("invalid file system type `{other}`: expected ext4 or xfs")));
            }
        };
        let mount_options = mount.map(|mount| mount.mount_flags.clone()).unwrap_or_default();
        if kind == Kind::File {
            fuse_options(&mount_options)?;
        }
        Ok(Self {
            file_system,
            is_raw: mount.is_none(),
            is_read_only: matches!(mode, AccessMode::SINGLE_NODE_READER_ONLY | AccessMode::MULTI_NODE_READER_ONLY),
            is_single_writer: mode == AccessMode::SINGLE_NODE_SINGLE_WRITER,
            is_shared,
            mount_options,
        })
    }

    /// The size of the smallest volume that can be formatted.
    pub fn bytes_min(&self) -> u64 {
        if self.file_system == Some("xfs") { XFS_BYTES_MIN } else { 0 }
    }
}

/// The options of a file volume's mount, which is open to all users.
pub(crate) fn fuse_options(flags: &[String]) -> Result<fuse::Options> {
    let mut options = fuse::Options::default();
    options.allow_other = true;
    match flags.iter().flat_map(|flag| flag.split(',')).find(|flag| !options.apply(flag.trim())) {
        Some(flag) => Err(Fault::invalid(format!("unknown mount option `{flag}` for a file volume"))),
        None => Ok(options),
    }
}

/// The capacities that a request accepts.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Capacities {
    pub required: u64,
    limit: u64,
}

impl Capacities {
    pub fn parse(range: Option<&CapacityRange>) -> Result<Self> {
        let (required, limit) = range.map_or((0, 0), |range| (range.required_bytes, range.limit_bytes));
        match (u64::try_from(required), u64::try_from(limit)) {
            (Ok(required), Ok(0)) => Ok(Self { required, limit: CAPACITY_BYTES_MAX }),
            (Ok(required), Ok(limit)) => Ok(Self { required, limit: limit.min(CAPACITY_BYTES_MAX) }),
            _ => {
                Err(Fault::invalid(format!("invalid capacity range {required} to {limit}: expected no negative size")))
            }
        }
    }

    pub fn contains(self, bytes: u64) -> bool {
        (self.required..=self.limit).contains(&bytes)
    }

    /// The smallest acceptable capacity of at least `minimum` bytes. Without any lower bound, it is the default.
    pub fn choose(self, minimum: u64) -> Result<u64> {
        let bytes = match self.required.max(minimum) {
            0 => CAPACITY_DEFAULT_BYTES.min(self.limit - self.limit % CAPACITY_UNIT_BYTES).max(CAPACITY_UNIT_BYTES),
            bytes => bytes.next_multiple_of(CAPACITY_UNIT_BYTES),
        };
        if bytes > self.limit {
            let message = format!("the volume needs {bytes} bytes (whole MiB), but the limit is {}", self.limit);
            return Err(Fault::new(Code::OutOfRange, message));
        }
        Ok(bytes)
    }
}

/// A size as CSI encodes it.
pub(crate) fn signed(bytes: u64) -> i64 {
    i64::try_from(bytes).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn capacities_are_whole_mebibytes_within_the_range() {
        let choose = |required_bytes, limit_bytes, minimum| {
            let range = CapacityRange { required_bytes, limit_bytes };
            Capacities::parse(Some(&range)).and_then(|range| range.choose(minimum)).map_err(|fault| fault.code)
        };
        assert_eq!([choose(0, 0, 0), choose(1, 0, 0)], [Ok(1 << 30), Ok(1 << 20)]);
        assert_eq!([choose(0, (5 << 20) + 1, 0), choose(1, 0, 5 << 20)], [Ok(5 << 20), Ok(5 << 20)]);
        assert_eq!([choose(1 << 60, 0, 0), choose(-1, 0, 0)], [Ok(1 << 60), Err(Code::InvalidArgument)]);
        for refused in [choose(0, 1, 0), choose(i64::MAX, 0, 0), choose(0, 1 << 20, 2 << 20)] {
            assert_eq!(refused, Err(Code::OutOfRange));
        }
    }
}
