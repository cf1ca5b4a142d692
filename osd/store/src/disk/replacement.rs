//! Puts the copy of a salvage in the place of the database, with plain renames. mergerfs, NFS and older ZFS cannot
//! exchange two names.
//!
//! ```text
//! 1. DB.salvage-N         →  DB.salvage-incoming    the copy is complete
//! 2. DB                   →  DB.salvage-N           the salvage takes effect
//! 3. DB.salvage-incoming  →  DB
//! ```
//!
//! Each opening of the store calls [`settle`]. It completes a replacement that has taken step 2, and undoes any other.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use platform::durable::sync_directory;
use types::{Error, Result};

/// As many as the kernel follows.
const LINKS_MAX: usize = 40;

/// [`settle`] may remove this directory, so its name is none that an operator would give a copy.
fn waiting_copy(db: &Path) -> PathBuf {
    db.with_added_extension("salvage-incoming")
}

fn rename_durably(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)?;
    sync_directory(&to.with_file_name("."))
}

fn steps(db: &Path, copy: &Path) -> [(PathBuf, PathBuf); 3] {
    [(copy.into(), waiting_copy(db)), (db.into(), copy.into()), (waiting_copy(db), db.into())]
}

/// Exchanges two directories that have the same parent. After an error, `copy` may be either of them, or missing.
pub(super) fn exchange(db: &Path, copy: &Path) -> io::Result<()> {
    steps(db, copy).iter().try_for_each(|(from, to)| rename_durably(from, to))
}

/// Ends an interrupted replacement. The caller holds the lock of the device.
pub(super) fn settle(db: &Path) -> Result<()> {
    // A link to the database dangles after step 2, so `canonicalize` would fail.
    let follow = |path: &PathBuf| Some(path.with_file_name("").join(path.read_link().ok()?));
    let db = std::iter::successors(Some(db.to_owned()), follow).take(LINKS_MAX).last().unwrap_or_default();
    let copy = waiting_copy(&db);
    if !copy.exists() {
        return Ok(());
    }
    let settled = match db.try_exists() {
        Ok(true) => fs::remove_dir_all(&copy).and_then(|()| sync_directory(&db.with_file_name("."))),
        Ok(false) => rename_durably(&copy, &db),
        Err(error) => Err(error),
    };
    settled.map_err(|error| Error::closed(format!("end the interrupted salvage of {}: {error}", db.display())))
}

#[cfg(test)]
#[test]
fn a_crash_after_any_rename_leaves_the_damaged_database_or_its_copy_in_place() {
    for (done, expected) in [(0, "damaged"), (1, "damaged"), (2, "copy"), (3, "copy")] {
        let directory = tempfile::tempdir().unwrap();
        let [db, copy, link] = ["db", "db.salvage-1", "link"].map(|name| directory.path().join(name));
        for (path, content) in [(&db, "damaged"), (&copy, "copy")] {
            fs::create_dir(path).and_then(|()| fs::write(path.join("file"), content)).unwrap();
        }
        std::os::unix::fs::symlink("db", &link).unwrap();
        steps(&db, &copy)[..done].iter().for_each(|(from, to)| fs::rename(from, to).unwrap());
        settle(&link).unwrap();
        let content = |path: &Path| fs::read_to_string(path.join("file")).unwrap();
        assert_eq!(content(&link), expected);
        assert!(!waiting_copy(&db).exists() && (done < 2 || content(&copy) == "damaged"));
    }
}
