//! Keeps a parity file beside each of RocksDB's tables and its MANIFEST, and repairs them from it (decision 0610).
//!
//! Does not know: the content of any file.
//!
//! Invariants
//! 1. Parity covers only durable bytes of a live file. RocksDB never changes such bytes or reuses the file's name.
//! 2. A repair writes only the original bytes, so it is safe beside readers and may be interrupted.
//!
//! A crash leaves files without parity and parity without files. The next opening and update correct both.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    io::{self, ErrorKind::NotFound},
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
    sync::{Mutex, MutexGuard},
};

use nix::fcntl::{PosixFadviseAdvice, posix_fadvise};
use platform::durable::Replacement;
use types::{Error, ErrorKind, Result};

use super::{MetadataDamage, parity::Parity};

const PARITY_SUFFIX: &str = ".parity";
const TABLE_SUFFIX: &str = ".sst";
const MANIFEST_PREFIX: &str = "MANIFEST-";
/// Stands for the file name in an error that has none.
const UNNAMED: &str = "an unnamed file";
/// The adjacent bytes that even a small table can lose.
const TABLE_RUN_BYTES: usize = 64 << 10;
/// No table can be used without the MANIFEST. Up to this size, its parity is a full copy.
pub(super) const MANIFEST_RUN_BYTES: usize = 1 << 20;

/// The state of a file after a repair.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Condition {
    Intact,
    Damaged,
    /// The file has no usable parity.
    Unknown,
}

/// The parity files of one database.
pub(super) struct Protection {
    files: Mutex<Files>,
}

struct Files {
    directory: PathBuf,
    /// The files that have parity. It is empty for a read-only database, which is never repaired.
    protected: BTreeSet<String>,
    damaged: BTreeSet<String>,
    repaired: BTreeSet<String>,
}

/// RocksDB's C API names the file only in the message.
fn table_in(error: &Error) -> Option<&str> {
    let end = error.message.rfind(TABLE_SUFFIX)?;
    let start = error.message[..end].trim_end_matches(|letter: char| letter.is_ascii_digit()).len();
    (start < end).then(|| &error.message[start..end + TABLE_SUFFIX.len()])
}

fn ignore_missing(outcome: io::Result<()>) -> io::Result<()> {
    outcome.or_else(|error| if error.kind() == NotFound { Ok(()) } else { Err(error) })
}

impl Protection {
    /// Changes no file.
    pub fn read_only(directory: &Path) -> Self {
        let [protected, damaged, repaired] = Default::default();
        Self { files: Mutex::new(Files { directory: directory.to_owned(), protected, damaged, repaired }) }
    }

    /// Repairs the MANIFEST before RocksDB reads it. RocksDB takes a damaged end for a torn write, and then deletes the
    /// tables that the lost records name.
    pub fn open(directory: &Path) -> Result<Self> {
        let protection = Self::read_only(directory);
        let mut files = protection.files();
        let found = if directory.is_dir() { files.discover() } else { Ok(Condition::Unknown) };
        if found.map_err(|error| files.failed(&error))? == Condition::Damaged {
            let message = format!("the MANIFEST in {} is missing, or damaged beyond its parity", directory.display());
            return Err(files.with_remedy(Error::damaged(message)));
        }
        drop(files);
        Ok(protection)
    }

    /// Repairs and returns the live tables of a database without a MANIFEST. By invariant 1, those are known if the
    /// tables and the parity files match. An obsolete table would bring back replaced entries.
    pub fn live_tables(directory: &Path) -> Result<Vec<String>> {
        let protection = Self::read_only(directory);
        let mut files = protection.files();
        let tables = files.discover().and_then(|_| files.known_tables()).map_err(|error| files.failed(&error))?;
        for name in &tables {
            if files.repair(name).map_err(|error| files.failed(&error))? != Condition::Intact {
                return Err(Error::damaged(format!(
                    "cannot rebuild the MANIFEST in {}: table {name} is damaged or has no parity; replace this OSD",
                    directory.display()
                )));
            }
        }
        Ok(tables.into_iter().collect())
    }

    fn files(&self) -> MutexGuard<'_, Files> {
        self.files.lock().expect("no holder of this lock panics")
    }

    /// The tables that exist or have parity.
    pub fn known_tables(&self) -> Result<BTreeSet<String>> {
        let files = self.files();
        files.known_tables().map_err(|error| files.failed(&error))
    }

    pub fn has_parity(&self, name: &str) -> bool {
        self.files().parity_path(name).exists()
    }

    /// Adds the command that salvages the database.
    pub fn with_remedy(&self, error: Error) -> Error {
        self.files().with_remedy(error)
    }

    /// Whether any file has parity.
    pub fn is_in_use(&self) -> bool {
        !self.files().protected.is_empty()
    }

    /// Runs `attempt`, and again after each file that its error names has been repaired.
    pub fn with_repair<T>(&self, mut attempt: impl FnMut() -> Result<T>) -> Result<T> {
        let mut tried = BTreeSet::new();
        loop {
            let error = match attempt() {
                Err(error) if error.kind == ErrorKind::Damaged => error,
                outcome => return outcome,
            };
            let name = table_in(&error).unwrap_or(UNNAMED);
            let mut files = self.files();
            if !tried.insert(name.to_owned()) || !files.try_repair(name) {
                files.damaged.insert(name.to_owned());
                return Err(files.with_remedy(error));
            }
        }
    }

    /// Handles the error of a write or flush. After a compaction has met damage, RocksDB fails both until it is reopened.
    pub fn repair_for_restart(&self, error: Error) -> Error {
        if error.kind != ErrorKind::Damaged {
            return error;
        }
        let (mut files, name) = (self.files(), table_in(&error).unwrap_or(UNNAMED));
        if files.try_repair(name) && files.repaired.contains(name) {
            return Error { message: format!("{}; the file is repaired, so restart the OSD", error.message), ..error };
        }
        files.with_remedy(error)
    }

    /// Checks and repairs these files.
    pub fn repair(&self, names: &[String]) {
        names.iter().for_each(|name| _ = self.files().try_repair(name));
    }

    /// Checks and repairs the first file whose name follows `after`, and returns its name.
    pub fn scrub_next(&self, after: &str) -> Option<String> {
        self.files().scrub_next(after)
    }

    /// Removes the parity of every file except the MANIFEST and these tables.
    pub fn retain(&self, tables: &[String]) -> Result<()> {
        let mut files = self.files();
        files.retain(tables).map_err(|error| files.failed(&error))
    }

    /// Whether each of these tables has parity or is known to be damaged.
    pub fn covers(&self, tables: &[String]) -> bool {
        let files = self.files();
        tables.iter().all(|name| files.is_settled(name))
    }

    /// Writes the parity of the MANIFEST, and of about `bytes_max` of the tables that have none.
    pub fn update(&self, tables: &[String], bytes_max: usize) -> Result<()> {
        let mut files = self.files();
        files.update(tables, bytes_max).map_err(|error| files.failed(&error))
    }

    pub fn take_damage(&self) -> MetadataDamage {
        let mut files = self.files();
        let repaired = std::mem::take(&mut files.repaired).into_iter().collect();
        MetadataDamage { repaired, unrepaired: files.damaged.iter().cloned().collect() }
    }
}

impl Files {
    fn failed(&self, error: &io::Error) -> Error {
        Error::closed(format!("maintain the parity files in {}: {error}", self.directory.display()))
    }

    fn with_remedy(&self, error: Error) -> Error {
        let osd = self.directory.parent().unwrap_or(&self.directory).display();
        let remedy = format!(
            "stop the OSD and run `ika store fsck {osd} --repair`, with --accept-loss to give up unreadable data"
        );
        Error { message: format!("{}; {remedy}", error.message), ..error }
    }

    fn parity_path(&self, name: &str) -> PathBuf {
        self.directory.join(format!("{name}{PARITY_SUFFIX}"))
    }

    fn is_settled(&self, name: &str) -> bool {
        self.protected.contains(name) || self.damaged.contains(name)
    }

    /// The MANIFEST that the file `CURRENT` names, if that file is intact.
    fn manifest(&self) -> Option<String> {
        let current = fs::read_to_string(self.directory.join("CURRENT")).ok()?;
        let name = current.strip_suffix('\n').filter(|name| name.starts_with(MANIFEST_PREFIX))?;
        (self.protected.contains(name) || self.directory.join(name).exists()).then(|| name.to_owned())
    }

    /// Finds the parity files, and repairs `CURRENT` and the MANIFEST.
    fn discover(&mut self) -> io::Result<Condition> {
        let mut manifests = Vec::new();
        for entry in fs::read_dir(&self.directory)? {
            let name = entry?.file_name().to_string_lossy().into_owned();
            if let Some(covered) = name.strip_suffix(PARITY_SUFFIX) {
                self.protected.insert(covered.to_owned());
            } else if name.starts_with(MANIFEST_PREFIX) {
                manifests.push(name);
            }
        }
        if let [only] = &manifests[..]
            && self.protected.contains(only)
            && self.manifest().is_none()
        {
            Replacement::of(&self.directory.join("CURRENT")).write(format!("{only}\n"))?;
            self.note_repaired("CURRENT");
        }
        let condition = self.manifest().map_or(Ok(Condition::Unknown), |name| self.repair(&name))?;
        let is_gone = condition == Condition::Unknown && manifests.is_empty() && !self.protected.is_empty();
        Ok(if is_gone { Condition::Damaged } else { condition })
    }

    fn known_tables(&self) -> io::Result<BTreeSet<String>> {
        let mut names = BTreeSet::new();
        for entry in fs::read_dir(&self.directory)? {
            names.insert(entry?.file_name().to_string_lossy().trim_end_matches(PARITY_SUFFIX).to_owned());
        }
        names.retain(|name| name.ends_with(TABLE_SUFFIX));
        Ok(names)
    }

    fn note_repaired(&mut self, name: &str) {
        tracing::warn!(file = %self.directory.join(name).display(), "repaired a damaged file of the database");
        self.repaired.insert(name.to_owned());
    }

    fn scrub_next(&mut self, after: &str) -> Option<String> {
        let is_next = |name: &&String| name.as_str() > after && self.directory.join(name).exists();
        let name = self.protected.iter().find(is_next)?.clone();
        self.try_repair(&name);
        Some(name)
    }

    /// Returns whether the file is worth reading again.
    fn try_repair(&mut self, name: &str) -> bool {
        if self.damaged.contains(name) {
            return false;
        }
        if name == UNNAMED {
            return std::iter::successors(Some(String::new()), |after| self.scrub_next(after)).count() > 1;
        }
        let repaired = self.repair(name).inspect_err(|error| tracing::error!(%error, name, "cannot repair a file"));
        matches!(repaired, Ok(Condition::Intact))
    }

    fn repair(&mut self, name: &str) -> io::Result<Condition> {
        if !self.protected.contains(name) {
            return Ok(Condition::Unknown);
        }
        let stored = match fs::read(self.parity_path(name)) {
            Ok(stored) => stored,
            Err(error) if error.kind() == NotFound => Vec::new(),
            Err(error) => {
                // The error may be temporary, so the parity stays.
                tracing::warn!(%error, name, "cannot read the parity of a database file");
                return Ok(Condition::Unknown);
            }
        };
        let Some(parity) = Parity::decode(&stored) else {
            tracing::warn!(name, "the parity of a database file is damaged; replacing it");
            return self.forget(name).map(|()| Condition::Unknown);
        };
        let path = self.directory.join(name);
        let found = match File::open(&path) {
            Ok(file) => parity.compare(&|page, offset| file.read_exact_at(page, offset)),
            Err(error) if error.kind() == NotFound => parity.compare(&|_, _| Err(NotFound.into())),
            Err(error) => return Err(error),
        };
        if !found.rebuilt.is_empty() {
            let file = File::options().write(true).create(true).truncate(false).open(&path)?;
            found.rebuilt.iter().try_for_each(|(offset, page)| file.write_all_at(page, *offset))?;
            file.sync_all()?;
        }
        if found.lost_pages > 0 {
            tracing::error!(file = %path.display(), pages = found.lost_pages, "a database file is damaged beyond repair");
            self.damaged.insert(name.to_owned());
            return Ok(Condition::Damaged);
        }
        if !found.rebuilt.is_empty() {
            self.note_repaired(name);
        }
        if found.is_parity_damaged {
            self.forget(name)?;
        }
        Ok(Condition::Intact)
    }

    fn forget(&mut self, name: &str) -> io::Result<()> {
        ignore_missing(fs::remove_file(self.parity_path(name))).map(|()| _ = self.protected.remove(name))
    }

    fn retain(&mut self, tables: &[String]) -> io::Result<()> {
        let live: BTreeSet<String> = tables.iter().cloned().chain(self.manifest()).collect();
        self.damaged.retain(|name| name == UNNAMED || live.contains(name));
        (&self.protected - &live).iter().try_for_each(|name| self.forget(name))
    }

    fn update(&mut self, tables: &[String], bytes_max: usize) -> io::Result<()> {
        self.retain(tables)?;
        // The MANIFEST has grown. Its new parity must not adopt damage in the older part.
        if let Some(name) = self.manifest()
            && self.repair(&name)? != Condition::Damaged
        {
            self.protect(&name, MANIFEST_RUN_BYTES)?;
        }
        let mut bytes = 0;
        for name in tables {
            if bytes < bytes_max && !self.is_settled(name) {
                bytes += self.protect(name, TABLE_RUN_BYTES)?;
            }
        }
        Ok(())
    }

    /// Returns the length of the file. RocksDB may have deleted it since it was listed.
    fn protect(&mut self, name: &str, run_bytes: usize) -> io::Result<usize> {
        let file = match File::open(self.directory.join(name)) {
            Err(error) if error.kind() == NotFound => return Ok(0),
            opened => opened?,
        };
        let length = usize::try_from(file.metadata()?.len()).map_err(io::Error::other)?;
        file.sync_data()?;
        let drop_cache = || Ok(posix_fadvise(&file, 0, 0, PosixFadviseAdvice::POSIX_FADV_DONTNEED)?);
        match Parity::verified(&|page, offset| file.read_exact_at(page, offset), drop_cache, length, run_bytes) {
            Ok(None) => tracing::warn!(name, "two reads of a database file differ; check the memory and the disk"),
            Ok(Some(parity)) => {
                let temporary = self.directory.join("parity.new");
                Replacement::of(&self.parity_path(name)).through(temporary).write(parity.encode())?;
                self.protected.insert(name.to_owned());
            }
            Err(error) => {
                tracing::error!(%error, name, "cannot read a file of the database");
                self.damaged.insert(name.to_owned());
            }
        }
        Ok(length)
    }
}
