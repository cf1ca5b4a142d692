//! The kernel's table of mounts. Reading it never waits for a file system, unlike `stat` on a mount point.

use std::{
    ffi::OsString,
    fs,
    io::ErrorKind,
    os::unix::ffi::OsStringExt,
    path::{Path, PathBuf},
};

use crate::fault::{Fault, Result};

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct MountEntry {
    /// `MAJOR:MINOR` of the mounted file system.
    pub device: String,
    /// The directory or file of that file system that is mounted.
    pub root: PathBuf,
    pub point: PathBuf,
    /// The flags of this mount, beginning with `ro` or `rw`.
    pub options: String,
    pub file_system: String,
    /// For a file volume on a loop device, this names the volume.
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

    /// Whether this is a file volume whose `umount` waits for its worker.
    pub fn is_on_loop_device(&self) -> bool {
        self.file_system == "fuseblk.ika"
    }

    fn with_volume_source(mut self) -> Self {
        if self.is_on_loop_device()
            && let Some(source) = fuse::Mount::source_on_loop_device(&self.device)
        {
            self.source = source.into();
        }
        self
    }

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

pub(crate) fn read() -> Result<Vec<MountEntry>> {
    let table = fs::read("/proc/self/mountinfo").map_err(Fault::io("read /proc/self/mountinfo"))?;
    Ok(table.split(|byte| *byte == b'\n').filter_map(MountEntry::parse).map(MountEntry::with_volume_source).collect())
}

/// The topmost mount on a path that [`resolve`] returned.
pub(crate) fn find(point: &Path) -> Result<Option<MountEntry>> {
    Ok(read()?.into_iter().rfind(|entry| entry.point == point))
}

/// The path as the table lists it. The last component is not accessed, because it may be a dead mount.
pub(crate) fn resolve(text: &str) -> Result<PathBuf> {
    let path = Path::new(text);
    let Some((parent, name)) = path.parent().zip(path.file_name()).filter(|_| path.is_absolute()) else {
        return Err(Fault::invalid(format!("invalid path `{text}`: expected an absolute path")));
    };
    match parent.canonicalize() {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(parent.join(name)),
        parent => Ok(parent.map_err(Fault::io(format!("resolve {text}")))?.join(name)),
    }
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
