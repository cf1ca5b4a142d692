//! `ika server --uninstall --delete-data`: deletes the files of a server.
//!
//! Invariants
//! 1. Only the named directories lose files, and only those that `directory::contents` knows as ika's. No link is
//!    followed, and no other file system is entered.
//! 2. The cluster directory goes last, and its `ika.toml` last in it, so a repeated command completes the deletion.

use std::{
    fs,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, bail, ensure};

use super::{
    ServerOptions,
    boot_unit::remove_own_unit,
    db_directories,
    directories::{Directories, MainState, check_responding},
};
use crate::{
    agent::duties::lock_agent,
    daemons::stop::running_daemons,
    directory::{
        contents::{LOST_AND_FOUND, Owner, owner_of},
        folder::{CLUSTER_FILE, Folder},
        labels::{LABEL_FILE, holds_osd},
        mode::HostState,
        ownership::check_not_a_copy,
    },
    startup::sequence::is_only_monitor,
};

/// Refuses a deletion that would harm other hosts, or leave a part of the server behind. Returns the DB directories.
fn check(directories: &Directories, folder: &Folder, options: &ServerOptions) -> Result<Vec<PathBuf>> {
    let main = folder.path().display();
    let host = folder.managed().filter(|host| !host.systemd);
    let host = host.with_context(|| format!("{main} was not created by `ika server`"))?;
    ensure!(
        host.state == HostState::Removed || is_only_monitor(folder),
        "{main} belongs to a cluster of several hosts; run `ika host rm {} --drain` first",
        folder.host_name()
    );
    check_not_a_copy(folder)?;
    directories.check_against(folder, &ServerOptions { degraded: true, ..options.clone() })?;
    for (osd, path) in folder.attached_directories() {
        let is_omitted = directories.all().all(|given| given != path) && holds_osd(path, *osd);
        ensure!(!is_omitted, "{} belongs to this server too: expected all of its directories", path.display());
    }
    if let Some(osd) = folder.osds().into_iter().find(|osd| folder.medium(*osd).device().is_some()) {
        bail!("osd.{osd} is on a block device, which this command does not erase; run `ika disk retire {osd}` first");
    }
    db_directories::find_all(folder, options)
}

/// Deletes the entries of `directory` that `owner` gives to the server. Returns those that stay.
fn empty(directory: &Path, folder: &Folder, owner: &dyn Fn(&Path, fs::FileType) -> Owner) -> Result<Vec<PathBuf>> {
    let entries = fs::read_dir(directory).and_then(Iterator::collect::<std::io::Result<Vec<_>>>);
    let mut entries = entries.with_context(|| format!("list {}", directory.display()))?;
    // The last ones prove whose the others are.
    let last = ["block", "monitor.json", LABEL_FILE, CLUSTER_FILE];
    entries.sort_by_key(|entry| (last.iter().position(|name| entry.file_name() == *name), entry.file_name()));
    let (device, mut left) = (fs::metadata(directory)?.dev(), Vec::new());
    for entry in entries {
        let (name, path, found) = (entry.file_name().to_string_lossy().into_owned(), entry.path(), entry.metadata()?);
        let staying = match owner(&path, found.file_type()) {
            Owner::User if name == LOST_AND_FOUND => continue,
            Owner::User => vec![path.clone()],
            _ if !found.is_dir() => Vec::new(),
            _ if found.dev() != device => vec![path.clone()],
            Owner::Server => empty(&path, folder, &|_, _| Owner::Server)?,
            Owner::Shared => empty(&path, folder, &|path, kind| owner_of(folder, Some(&name), path, kind))?,
        };
        if staying.is_empty() {
            let removed = if found.is_dir() { fs::remove_dir(&path) } else { fs::remove_file(&path) };
            removed.with_context(|| format!("delete {}", path.display()))?;
        }
        left.extend(staying);
    }
    Ok(left)
}

/// Removes the server's unit, if it has one, and deletes its data. Returns the lines of a report.
#[doc(hidden)]
pub async fn delete_server(options: &ServerOptions) -> Result<Vec<String>> {
    check_responding(options)?;
    let directories = Directories::inspect(options)?;
    let main = &directories.main;
    ensure!(directories.state == MainState::Present, "{} holds no server, so nothing was deleted", main.display());
    let folder = Folder::snapshot(main)?;
    let databases = check(&directories, &folder, options)?;
    let mut lines = Vec::from_iter(remove_own_unit(main).await?);
    let _lock = lock_agent(main).await.context("stop the server before you delete its data")?;
    ensure!(
        running_daemons(main).is_empty(),
        "daemons are running; stop them with `ika down --data {}`",
        main.display()
    );
    for path in databases {
        fs::remove_dir_all(&path).with_context(|| format!("delete {}", path.display()))?;
    }
    let further = directories.labelled()?.into_iter().map(|(path, _)| path).filter(|path| path != main);
    for directory in further.chain([main.as_path()]) {
        let left = empty(directory, &folder, &|path, kind| owner_of(&folder, None, path, kind))?;
        lines.push(format!("Deleted the server's data in {}.", directory.display()));
        lines.extend(left.iter().map(|path| format!("Kept {}, which ika does not know as its own.", path.display())));
    }
    Ok(lines)
}
