//! Extra command-line options for the daemons of a managed host: the table `[local.options]` of `ika.toml`.
//!
//! The options stay on the host, because they name its files and must be known without a quorum.
//!
//! `set` keeps the `--tls-*` options of its target, so that HTTPS does not end by accident. Only `--tls-cert`,
//! `--behind-proxy` and `rm` replace them.

use std::{collections::BTreeMap, ffi::OsString, path::Path};

use anyhow::{Result, bail};
use client::Error;

use crate::{
    daemons::{
        confinement::prepare_daemon,
        launch::{Launcher, Progress, READY_TIMEOUT},
        stop::{running_daemons, stop_selected},
    },
    directory::{
        folder::{Folder, block_until_unlocked, managed, when_unlocked},
        plan::{Daemon, Role, daemons, standard_arguments},
    },
};

const ROLES: [Role; 8] = [Role::Mon, Role::Osd, Role::Mgr, Role::S3, Role::Mds, Role::Nbd, Role::Nfs, Role::Job];

/// The extra options of this host, by role or daemon name.
pub fn daemon_options(data: &Path) -> Result<BTreeMap<String, Vec<String>>> {
    let folder = Folder::snapshot(data)?;
    managed(&folder).map(|_| folder.options().clone())
}

/// Replaces the options of `target`, which is a role or a daemon; an empty list removes them. `check` receives the whole
/// command line before anything changes. Returns the running daemons that the target covers.
pub fn set_daemon_options(
    data: &Path,
    target: &str,
    options: &[String],
    check: impl FnOnce(Vec<OsString>) -> Result<()>,
) -> Result<Vec<String>> {
    let mut folder = block_until_unlocked(data, || Folder::open(data))?;
    managed(&folder)?;
    // The options of a daemon that has left the host can still be removed.
    if !options.is_empty() || !folder.options().contains_key(target) {
        let mut arguments = standard_arguments(&folder, &example_of(&folder, target)?);
        arguments.extend(options.iter().map(OsString::from));
        check(arguments)?;
    }
    folder.set_options([(target.to_owned(), options.to_vec())].into())?;
    let mut covered = daemons(&folder);
    covered.retain(|daemon| {
        daemon.name == target || (daemon.role.name() == target && !folder.options().contains_key(&daemon.name))
    });
    covered.iter().try_for_each(|daemon| prepare_daemon(&folder, daemon))?;
    let running = running_daemons(folder.path());
    Ok(covered.into_iter().map(|daemon| daemon.name).filter(|name| running.contains_key(name)).collect())
}

/// A daemon that the target covers. A role may get options before the host has that role.
fn example_of(folder: &Folder, target: &str) -> Result<Daemon> {
    let named = daemons(folder).into_iter().find(|daemon| daemon.name == target && ROLES.contains(&daemon.role));
    let of_role = ROLES.into_iter().find(|role| role.name() == target).map(|role| Daemon::new(role, "0"));
    let Some(daemon) = named.or(of_role) else {
        bail!(Error::invalid(format!(
            "invalid target `{target}`: expected mon, osd, mgr, s3, mds, nbd, nfs, job, or a daemon such as osd.3"
        )));
    };
    Ok(daemon)
}

/// Restarts these daemons of this host one by one, and stops at the first that fails to start.
pub async fn restart_daemons(data: &Path, program: &Path, names: &[String], progress: Progress<'_>) -> Result<()> {
    let mut launcher = Launcher::new(program, progress);
    for name in names {
        let folder = when_unlocked(data, || Folder::open(data)).await?;
        stop_selected(&folder, |other| other == name).await?;
        launcher.start(&folder, READY_TIMEOUT, |daemon| daemon.name == *name).await;
        launcher.report.check()?;
    }
    Ok(())
}
