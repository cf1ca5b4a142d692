//! Files that hold secrets or the names of users' data, and that are written in place. All functions block.

use std::{
    fs::{self, File, OpenOptions, Permissions},
    io,
    os::unix::fs::{OpenOptionsExt, PermissionsExt},
    path::Path,
};

/// Opens a log for appending. A new file has mode 0600, and an existing one is [restricted](restrict).
pub fn open_log(path: &Path) -> io::Result<File> {
    let file = OpenOptions::new().create(true).append(true).mode(0o600).open(path)?;
    restrict(path);
    Ok(file)
}

/// Leaves a file or directory that is open to all users only to its owner. A grant to the group alone is deliberate,
/// and stays. So does the mode of a device or a pipe.
///
/// A failure is only logged: a daemon must also run with a file of another owner, or on a file system without modes.
pub fn restrict(path: &Path) {
    let Ok(metadata) = fs::metadata(path) else { return };
    let mode = metadata.permissions().mode();
    if mode & 0o007 != 0
        && (metadata.is_file() || metadata.is_dir())
        && let Err(error) = fs::set_permissions(path, Permissions::from_mode(mode & 0o7700))
    {
        // The caller may hold the lock of the log.
        let line = format!("cannot make {} private: {error}\n", path.display());
        drop(io::Write::write_all(&mut io::stderr(), line.as_bytes()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_is_private_also_if_it_existed() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("log");
        let mode = || open_log(&path).unwrap().metadata().unwrap().permissions().mode() & 0o777;
        assert_eq!(mode(), 0o600);
        for (before, after) in [(0o644, 0o600), (0o640, 0o640)] {
            fs::set_permissions(&path, Permissions::from_mode(before)).unwrap();
            assert_eq!(mode(), after);
        }
    }
}
