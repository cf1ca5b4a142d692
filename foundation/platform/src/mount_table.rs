//! The kernel's table of mounts. Reading it never waits for a file system, unlike `stat` on a mount point.

use std::{
    ffi::OsString,
    fs, io,
    os::unix::ffi::OsStringExt,
    path::{Path, PathBuf},
};

/// One line of `/proc/self/mountinfo`.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct MountEntry {
    /// `MAJOR:MINOR` of the mounted file system.
    pub device: String,
    /// The directory or file of that file system that is mounted.
    pub root: PathBuf,
    /// The mount point.
    pub point: PathBuf,
    /// The flags of this mount, beginning with `ro` or `rw`.
    pub options: String,
    /// The type, such as `ext4` or `fuse.ika`.
    pub file_system: String,
    /// For an ika volume on a loop device, [`read`] gives the volume instead of the device.
    pub source: PathBuf,
}

impl MountEntry {
    fn parse(line: &[u8]) -> Option<Self> {
        let fields: Vec<&[u8]> = line.split(|byte| *byte == b' ').collect();
        let separator = 6 + fields.get(6..)?.iter().position(|field| *field == b"-")?;
        let text = |at: usize| Some(String::from_utf8_lossy(fields.get(at)?).into_owned());
        let path = |at: usize| fields.get(at).map(|field| unescape(field));
        Some(Self {
            device: text(2)?,
            root: path(3)?,
            point: path(4)?,
            options: text(5)?,
            file_system: text(separator + 1)?,
            source: path(separator + 2)?,
        })
    }

    /// Whether this is an ika volume whose `umount` waits for its FUSE process.
    pub fn is_on_loop_device(&self) -> bool {
        self.file_system == "fuseblk.ika"
    }

    fn with_volume_source(mut self) -> Self {
        if self.is_on_loop_device()
            && let Some(source) = source_on_loop_device(&self.device)
        {
            self.source = source.into();
        }
        self
    }

    /// Whether this mount refuses writes. Other mounts of its file system may accept them.
    pub fn is_read_only(&self) -> bool {
        self.options.split(',').next() == Some("ro")
    }

    /// Whether this is a bind mount of the file `/dev/NAME`, as opposed to a file system on that device.
    pub fn is_device_file(&self, device: &str) -> bool {
        matches!(self.file_system.as_str(), "devtmpfs" | "tmpfs")
            && self.root.file_name() == Path::new(device).file_name()
    }
}

/// The kernel writes blanks, line ends and backslashes as three octal digits after a backslash.
fn unescape(mut field: &[u8]) -> PathBuf {
    let mut bytes = Vec::new();
    while let Some((&first, rest)) = field.split_first() {
        let digits = rest.get(..3).filter(|_| first == b'\\');
        let escaped = digits.and_then(|digits| u8::from_str_radix(str::from_utf8(digits).ok()?, 8).ok());
        bytes.push(escaped.unwrap_or(first));
        field = if escaped.is_some() { &rest[3..] } else { rest };
    }
    OsString::from_vec(bytes).into()
}

/// The source of the ika mount on the loop device `MAJOR:MINOR`, which the name of that device's file records.
pub fn source_on_loop_device(device: &str) -> Option<String> {
    let backing = fs::read_to_string(format!("/sys/dev/block/{device}/loop/backing_file")).ok()?;
    Some(backing.trim_end().strip_prefix("/memfd:ika:")?.strip_suffix(" (deleted)")?.to_owned())
}

/// The entries of a table. Of several mounts on one directory, the last one is visible.
pub fn parse(table: &[u8]) -> Vec<MountEntry> {
    table.split(|byte| *byte == b'\n').filter_map(MountEntry::parse).collect()
}

/// The mounts of this process.
pub fn read() -> io::Result<Vec<MountEntry>> {
    Ok(parse(&fs::read("/proc/self/mountinfo")?).into_iter().map(MountEntry::with_volume_source).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_with_optional_fields_and_escapes_are_parsed() {
        let line = br"36 35 0:6 /nbd1 /a\040b\134 ro,nosuid shared:1 master:2 - devtmpfs udev rw";
        let entry = MountEntry::parse(line).unwrap();
        assert_eq!((entry.point.to_str(), entry.source.to_str()), (Some(r"/a b\"), Some("udev")));
        assert!(entry.is_read_only() && entry.is_device_file("/dev/nbd1") && !entry.is_device_file("/dev/nbd11"));
        for length in 0..line.len() - "udev rw".len() {
            assert_eq!(MountEntry::parse(&line[..length]), None);
        }
    }
}
