//! Keeps a parity file beside each of RocksDB's tables and its MANIFEST, and repairs them from it (decision 0610).
//!
//! Does not know: the content of any file.
//!
//! Invariants
//! 1. Parity covers only durable bytes of a live file. RocksDB never changes such bytes or reuses the file's name.
//! 2. A repair writes only the original bytes, so it is safe beside readers and may be interrupted.
//! 3. The MANIFEST is replaced only while the database is closed, because RocksDB appends to the file that it has opened.
//! 4. A MANIFEST that is cut at an unreadable page stays whole under another name, until RocksDB has begun a new one.
//!
//! A crash leaves files without parity and parity without files. The next opening and update correct both.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    io::{self, ErrorKind::NotFound},
    os::unix::fs::{FileExt, MetadataExt},
    path::{Path, PathBuf},
    sync::{Mutex, MutexGuard},
};

use platform::{durable::Replacement, is_bad_sector};
use types::{Error, ErrorKind, Result};

use super::{
    MetadataDamage,
    pages::{PAGE_BYTES, PageReader, drop_cache, overwrite},
    parity::{Comparison, Parity},
};

const PARITY_SUFFIX: &str = ".parity";
const TABLE_SUFFIX: &str = ".sst";
const MANIFEST_PREFIX: &str = "MANIFEST-";
const UNCUT_PREFIX: &str = "uncut-";
const TEMPORARY_NAME: &str = "parity.new";
/// Stands for the file name in an error that has none.
const UNNAMED: &str = "an unnamed file";
/// The adjacent bytes that even a small table can lose: a record of ZFS, which fails as a whole.
const TABLE_RUN_BYTES: usize = 128 << 10;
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

/// What may change the end of a file during its repair.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Growth {
    /// A table ends where its parity does.
    Never,
    /// The MANIFEST of a closed database may have records behind its parity.
    Paused,
    /// RocksDB may append to the MANIFEST at any time.
    Running,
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

fn has_bad_sector(small_file: &Path) -> bool {
    fs::read(small_file).is_err_and(|error| is_bad_sector(&error))
}

fn read_around_damage(path: &Path) -> io::Result<(Vec<u8>, Vec<usize>)> {
    PageReader::open(path)?.read_around_damage()
}

/// All pages of a missing file count as damaged.
fn compare(path: &Path, parity: Parity) -> io::Result<Comparison> {
    match PageReader::open(path) {
        Ok(reader) => Ok(parity.compare(&|page, offset| reader.read(page, offset))),
        Err(error) if error.kind() == NotFound => Ok(parity.compare(&|_, _| Err(NotFound.into()))),
        Err(error) => Err(error),
    }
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

    /// Follows a writable opening. Removes an uncut MANIFEST, and the parity of every file except the new MANIFEST and
    /// these tables.
    pub fn retain(&self, tables: &[String]) -> Result<()> {
        let mut files = self.files();
        files.remove_uncut().and_then(|()| files.retain(tables)).map_err(|error| files.failed(&error))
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

    /// Puts back the whole MANIFEST that an earlier repair has cut, because its I/O error may have been temporary.
    fn undo_cut(&self) -> io::Result<()> {
        let current = fs::read_to_string(self.directory.join("CURRENT")).unwrap_or_default();
        let name = current.trim_end();
        if name.strip_prefix(MANIFEST_PREFIX).is_none_or(|number| number.parse::<u64>().is_err()) {
            return Ok(());
        }
        ignore_missing(fs::rename(self.directory.join(format!("{UNCUT_PREFIX}{name}")), self.directory.join(name)))
    }

    fn remove_uncut(&self) -> io::Result<()> {
        for entry in fs::read_dir(&self.directory)? {
            let entry = entry?;
            if entry.file_name().to_string_lossy().starts_with(UNCUT_PREFIX) {
                fs::remove_file(entry.path())?;
            }
        }
        Ok(())
    }

    /// Finds the parity files, and repairs `IDENTITY`, `CURRENT` and the MANIFEST.
    fn discover(&mut self) -> io::Result<Condition> {
        self.undo_cut()?;
        // RocksDB fails on an unreadable one, and restores a missing one from the MANIFEST.
        let identity = self.directory.join("IDENTITY");
        if has_bad_sector(&identity) {
            fs::remove_file(identity)?;
            self.note_repaired("IDENTITY");
        }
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
            && (self.protected.contains(only) || has_bad_sector(&self.directory.join("CURRENT")))
            && self.manifest().is_none()
        {
            Replacement::of(&self.directory.join("CURRENT")).write(format!("{only}\n"))?;
            self.note_repaired("CURRENT");
        }
        let condition = self.manifest().map_or(Ok(Condition::Unknown), |name| self.repair_as(&name, Growth::Paused))?;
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
        self.repair_as(name, if name.ends_with(TABLE_SUFFIX) { Growth::Never } else { Growth::Running })
    }

    /// `None` if the parity is unusable. It is then forgotten, so that the next update writes it again.
    fn read_parity(&mut self, name: &str) -> io::Result<Option<Parity>> {
        let (stored, unreadable) = match read_around_damage(&self.parity_path(name)) {
            Err(error) if error.kind() == NotFound => Default::default(),
            read => read?,
        };
        let parity = Parity::decode(&stored);
        // I/O errors in both files may be temporary.
        let is_readable = || read_around_damage(&self.directory.join(name)).is_ok_and(|(_, bad)| bad.is_empty());
        if parity.is_none() && (unreadable.is_empty() || is_readable()) {
            tracing::warn!(name, "the parity of a database file is damaged; replacing it");
            self.forget(name)?;
        }
        Ok(parity)
    }

    fn repair_as(&mut self, name: &str, growth: Growth) -> io::Result<Condition> {
        if !self.protected.contains(name) {
            return Ok(Condition::Unknown);
        }
        let Some(parity) = self.read_parity(name)? else { return Ok(Condition::Unknown) };
        let (path, length) = (self.directory.join(name), parity.length());
        let found = compare(&path, parity.clone())?;
        if found.lost_pages > 0 {
            tracing::error!(file = %path.display(), pages = found.lost_pages, "a database file is damaged beyond repair");
            self.damaged.insert(name.to_owned());
            // Each rebuilt page makes the loss of a salvage smaller.
            let final_length = (growth == Growth::Never).then_some(length as u64);
            if let Err(error) = ignore_missing(overwrite(&path, &found.rebuilt, final_length)) {
                tracing::warn!(%error, name, "cannot write the rebuilt pages of a database file");
            }
            return Ok(Condition::Damaged);
        }
        let needs_repair = !found.rebuilt.is_empty()
            || match growth {
                // A crash has interrupted the repair of the last page.
                Growth::Never => path.metadata()?.len() > length as u64,
                Growth::Paused => !read_around_damage(&path)?.1.is_empty(),
                Growth::Running => false,
            };
        if needs_repair {
            self.restore(name, growth, parity, &found.rebuilt)?;
            self.note_repaired(name);
        }
        if found.is_parity_damaged {
            self.forget(name)?;
        }
        Ok(Condition::Intact)
    }

    /// A write in place needs no free space, and also reaches the handles that RocksDB has opened.
    fn restore(&self, name: &str, growth: Growth, parity: Parity, rebuilt: &[(u64, Vec<u8>)]) -> io::Result<()> {
        let (path, length) = (self.directory.join(name), parity.length());
        match growth {
            Growth::Running => return overwrite(&path, rebuilt, None),
            Growth::Paused => {}
            Growth::Never => {
                let written = overwrite(&path, rebuilt, Some(length as u64)).and_then(|()| compare(&path, parity));
                if written.is_ok_and(|found| found.rebuilt.is_empty() && found.lost_pages == 0) {
                    return Ok(());
                }
            }
        }
        let read = match read_around_damage(&path) {
            Err(error) if error.kind() == NotFound => Default::default(),
            read => read?,
        };
        self.replace(name, growth, length, rebuilt, read)
    }

    /// Writes a new file from the old one's content and the rebuilt pages. The parity covers `length` bytes.
    fn replace(
        &self,
        name: &str,
        growth: Growth,
        length: usize,
        rebuilt: &[(u64, Vec<u8>)],
        (mut content, unreadable): (Vec<u8>, Vec<usize>),
    ) -> io::Result<()> {
        let path = self.directory.join(name);
        // The records behind the parity end at the first unreadable one. The opening checks whether it needs the rest.
        let is_rebuilt = |offset: usize| rebuilt.iter().any(|(at, _)| *at == offset as u64);
        if unreadable.iter().any(|offset| *offset < length && !is_rebuilt(*offset)) {
            return Err(io::Error::other("further pages have become unreadable during the repair"));
        }
        let readable_end = unreadable.into_iter().find(|offset| offset + PAGE_BYTES > length).unwrap_or(content.len());
        if growth != Growth::Never && readable_end.max(length) < content.len() {
            fs::rename(&path, self.directory.join(format!("{UNCUT_PREFIX}{name}")))?;
            File::open(&self.directory)?.sync_all()?;
        }
        content.resize(if growth == Growth::Never { length } else { readable_end.max(length) }, 0);
        for (offset, page) in rebuilt {
            content[usize::try_from(*offset).map_err(io::Error::other)?..][..page.len()].copy_from_slice(page);
        }
        // `ika store fsck` may run as root.
        let model = self.parity_path(name).metadata()?;
        let replacement = Replacement::of(&path).through(self.directory.join(TEMPORARY_NAME));
        let owner = nix::unistd::geteuid().is_root().then(|| (model.uid(), model.gid()));
        replacement.owner(owner).permissions(Some(model.permissions())).write(content)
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
        match Parity::verified(
            &|page, offset| file.read_exact_at(page, offset),
            || drop_cache(&file),
            length,
            run_bytes,
        ) {
            Ok(None) => tracing::warn!(name, "two reads of a database file differ; check the memory and the disk"),
            Ok(Some(parity)) => {
                let temporary = self.directory.join(TEMPORARY_NAME);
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

#[cfg(test)]
#[test]
fn a_temporary_io_error_does_not_cost_the_end_of_the_manifest() {
    let (directory, name) = (tempfile::tempdir().unwrap(), "MANIFEST-000005");
    let (path, whole) = (directory.path().join(name), Vec::from_iter((0..=250).cycle().take(3 * PAGE_BYTES)));
    fs::write(directory.path().join("CURRENT"), format!("{name}\n")).unwrap();
    fs::write(&path, &whole[..PAGE_BYTES]).unwrap();
    let protection = Protection::open(directory.path()).unwrap();
    protection.update(&[], 0).unwrap();
    fs::write(&path, &whole).unwrap();
    let cut = || {
        protection.files().replace(name, Growth::Paused, PAGE_BYTES, &[], (whole.clone(), vec![PAGE_BYTES])).unwrap();
        assert_eq!(fs::read(&path).unwrap(), whole[..PAGE_BYTES]);
    };

    cut();
    Protection::open(directory.path()).unwrap();
    assert_eq!(fs::read(&path).unwrap(), whole);

    cut();
    protection.retain(&[]).unwrap();
    assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 3, "CURRENT, the MANIFEST and its parity");
}
