//! Keeps root from leaving files in another user's cluster directory, which that user's daemons could not open.

use std::{fs, os::unix::fs::MetadataExt};

use anyhow::{Context, Result, ensure};
use nix::unistd::Uid;

use crate::{Folder, folder::random_bytes, hosts::uses_systemd};

/// Refuses root in a directory that another user has set up. Under systemd, root hands each file over instead.
pub(crate) fn check_owner(folder: &Folder) -> Result<()> {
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
