//! A log file that stays within its bound: when it is full it becomes `NAME.1` and a new one begins.

use std::{
    fs::{self, File},
    io::{self, Write},
    path::{Path, PathBuf},
    sync::{Mutex, PoisonError},
};

use nix::sys::stat::{FileStat, fstat};
use platform::private_file;

/// The file and how full it is. Each event's line arrives in one `write`.
pub(super) struct RotatingFile {
    path: PathBuf,
    bytes_max: u64,
    current: Mutex<Current>,
}

struct Current {
    file: File,
    bytes: u64,
}

fn predecessor(path: &Path) -> PathBuf {
    path.with_added_extension("1")
}

impl RotatingFile {
    pub(super) fn open(path: &Path, bytes_max: u64) -> io::Result<Self> {
        private_file::restrict(&predecessor(path));
        Ok(Self { path: path.to_owned(), bytes_max, current: Mutex::new(Current::open(path)?) })
    }

    fn rotate(&self, current: &mut Current) -> io::Result<()> {
        match fs::rename(&self.path, predecessor(&self.path)) {
            // Another program has already moved the file.
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => self.switch(current),
        }
    }

    /// Opens the path again, after another program has renamed or removed the file. On failure the old file stays open.
    pub(super) fn reopen(&self) -> io::Result<()> {
        self.switch(&mut self.current.lock().unwrap_or_else(PoisonError::into_inner))
    }

    fn switch(&self, current: &mut Current) -> io::Result<()> {
        let previous = std::mem::replace(current, Current::open(&self.path)?);
        // `ika up` also directs standard error to the log. It must follow, or fatal errors would go to the old file.
        let identity = |stat: FileStat| (stat.st_dev, stat.st_ino);
        if fstat(io::stderr()).is_ok_and(|stderr| fstat(&previous.file).map(identity) == Ok(identity(stderr))) {
            nix::unistd::dup2_stderr(&current.file)?;
        }
        Ok(())
    }
}

impl Current {
    fn open(path: &Path) -> io::Result<Self> {
        let file = private_file::open_log(path)?;
        let bytes = file.metadata()?.len();
        Ok(Self { file, bytes })
    }
}

impl Write for &RotatingFile {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        // A thread that panicked while it wrote left the file as good as any other partial write would.
        let mut current = self.current.lock().unwrap_or_else(PoisonError::into_inner);
        let length = line.len() as u64;
        if current.bytes > 0 && current.bytes + length > self.bytes_max {
            self.rotate(&mut current)?;
        }
        current.file.write_all(line)?;
        current.bytes += length;
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_renamed_file_is_reopened_and_a_failed_reopen_loses_no_line() {
        let directory = tempfile::tempdir().unwrap();
        let (path, old) = (directory.path().join("log"), directory.path().join("old"));
        let file = RotatingFile::open(&path, 1000).unwrap();
        fs::rename(&path, &old).unwrap();
        fs::create_dir(&path).unwrap();
        file.reopen().unwrap_err();
        (&file).write_all(b"before").unwrap();
        fs::remove_dir(&path).unwrap();
        file.reopen().unwrap();
        (&file).write_all(b"after").unwrap();
        assert_eq!([old, path].map(|path| fs::read_to_string(path).unwrap()), ["before", "after"]);
    }

    #[test]
    fn a_full_file_becomes_the_predecessor_and_the_bound_holds() {
        let folder = std::env::temp_dir().join(format!("ika-telemetry-rotate-{}", std::process::id()));
        fs::create_dir_all(&folder).unwrap();
        let path = folder.join("log");
        fs::write(&path, "old line\n").unwrap();
        let file = RotatingFile::open(&path, 30).unwrap();
        for number in 0..4 {
            (&file).write_all(format!("line {number}..\n").as_bytes()).unwrap();
        }
        assert_eq!(fs::read_to_string(&path).unwrap(), "line 2..\nline 3..\n");
        assert_eq!(fs::read_to_string(folder.join("log.1")).unwrap(), "old line\nline 0..\nline 1..\n");
        // Just inside the bound stays, just outside goes on in a new file.
        (&file).write_all(&[b'x'; 12]).unwrap();
        assert_eq!(fs::metadata(&path).unwrap().len(), 30);
        (&file).write_all(b"y").unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), "y");
        fs::remove_dir_all(&folder).unwrap();
    }
}
