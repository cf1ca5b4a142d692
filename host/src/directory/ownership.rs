//! Refuses a cluster directory that is not the caller's to run: another user's, or a copy of one that is running.

use std::{fs, net::SocketAddr, os::unix::fs::MetadataExt, time::Duration};

use anyhow::{Context, Result, bail, ensure};
use client::Config;
use nix::unistd::Uid;
use platform::random_number;

use super::{folder::Folder, plan::uses_systemd};
use crate::system::{monitor_commands::connect, port::check_free, process::RunningProcess};

/// How long a monitor at a directory's recorded address has to reply.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// Refuses a directory without running daemons whose cluster replies at the address of the directory's own monitor. Its OSDs
/// have that address in their maps, and would displace the OSDs that run there.
pub(crate) async fn check_address_unserved(folder: &Folder, address: SocketAddr) -> Result<()> {
    let config = Config { monitors: vec![address], ..folder.config() };
    if check_free(address).is_ok() || connect(&config, PROBE_TIMEOUT).await.is_err() {
        return Ok(());
    }
    let path = folder.path().display();
    bail!("{path} is a copy of the cluster that is running at {address}; stop that before you use the copy")
}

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
    let probe = folder.path().join(format!("probe.{:x}", random_number()?));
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
