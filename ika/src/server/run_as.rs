//! `--run-as`: root prepares the directories, and then becomes another user. A container engine creates a missing
//! mount for root, so the image's user cannot write to it.

use std::{
    fs, io,
    os::unix::{
        fs::{MetadataExt, lchown},
        process::CommandExt,
    },
    path::Path,
    process::Command,
};

use anyhow::{Context, Result, ensure};
use nix::unistd::geteuid;

use crate::{arguments::server::Server, local_cluster::own_program};

/// Returns `Ok` only if this process already has the right user. Otherwise it runs the same command as that user.
pub(super) fn switch_user(arguments: &Server) -> Result<()> {
    let present = geteuid();
    let Some((uid, gid)) = arguments.run_as.filter(|(uid, _)| *uid != present.as_raw()) else { return Ok(()) };
    ensure!(present.is_root(), "cannot run as user {uid}: expected a start as root, not as user {present}");
    // With these options, a missing directory means a missing disk.
    let may_create = !(arguments.degraded || arguments.accept_loss || arguments.no_create);
    let paths = || arguments.directories.iter().chain(&arguments.db_dir);
    let belongs_to_root = |path: &Path| path.symlink_metadata().is_ok_and(|found| found.is_dir() && found.uid() == 0);
    for path in paths().filter(|path| belongs_to_root(path)) {
        ensure!(
            is_unused(path).with_context(|| format!("list {}", path.display()))?,
            "cannot give {} to user {uid}: expected a directory without files; if it holds this server, stop the \
             server and run `chown -R {uid}:{gid}` on it",
            path.display()
        );
    }
    for path in paths() {
        super::settings::check_directory(path)?;
        if may_create {
            local::hosts::Server::check_mounted(path)?;
            fs::create_dir_all(path).with_context(|| format!("create {}", path.display()))?;
        }
        if belongs_to_root(path) {
            lchown(path, Some(uid), Some(gid)).with_context(|| format!("give {} to user {uid}", path.display()))?;
        }
    }
    let error = Command::new(own_program()?).args(std::env::args_os().skip(1)).uid(uid).gid(gid).exec();
    Err(error).with_context(|| format!("run as user {uid}"))
}

/// Empty subdirectories may be meant as buckets.
fn is_unused(directory: &Path) -> io::Result<bool> {
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        if !entry.file_type()?.is_dir() || fs::read_dir(entry.path())?.next().is_some() {
            return Ok(false);
        }
    }
    Ok(true)
}
