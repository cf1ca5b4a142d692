//! Refuses a cluster directory that is not the caller's to run: another user's, or a copy of one that is running.

use std::{fs, os::unix::fs::MetadataExt};

use anyhow::{Context, Result, bail, ensure};
use nix::unistd::Uid;

use crate::{Folder, RunningProcess, folder::random_bytes, hosts::uses_systemd};

/// Refuses a copy of a directory whose daemons still run. The copy's daemons would have the same identities and know the
/// same monitor addresses, so they would displace the original's.
pub(crate) fn check_not_a_copy(folder: &Folder) -> Result<()> {
    for record in fs::read_dir(folder.path().join("run")).into_iter().flatten().flatten() {
        if let Some(run) = RunningProcess::find_original(&record.path())? {
            bail!(
                "{} is a copy of {}, whose daemons are running; stop those before you use the copy",
                folder.path().display(),
                run.parent().unwrap_or(&run).display()
            );
        }
    }
    Ok(())
}

/// Refuses a copy of a running directory. Also refuses root in a directory that another user has set up, whose daemons could
/// not open root's files. Under systemd, root hands each file over instead.
pub(crate) fn check_owner(folder: &Folder) -> Result<()> {
    check_not_a_copy(folder)?;
    // `run` shows who starts the daemons. `ika.toml` may have been given to a user who only connects.
    let run = folder.path().join("run");
    if !Uid::effective().is_root() || uses_systemd(folder) || !run.exists() {
        return Ok(());
    }
    let owner = fs::metadata(&run).with_context(|| format!("get the owner of {}", run.display()))?.uid();
    if owner == 0 {
        return Ok(());
    }
    // Some file systems, such as NFS with `root_squash`, give root's files to another user.
    let probe = folder.path().join(format!("probe.{:x}", u64::from_le_bytes(random_bytes()?)));
    let created = fs::File::create_new(&probe).and_then(|file| file.metadata());
    let creator = created.with_context(|| format!("create {}", probe.display()))?.uid();
    fs::remove_file(&probe).with_context(|| format!("remove {}", probe.display()))?;
    ensure!(
        creator == owner,
        "{} belongs to user {owner}, who could not open root's files; run the command as that user, or stop the \
         daemons and change the owner with `chown -R`",
        folder.path().display()
    );
    Ok(())
}
