//! Continues a server that has lost directories: `ika server --accept-loss` (decision 0521).
//!
//! A lost cluster directory is recreated in this order: `ika.toml` from its newest copy, the monitor from its newest
//! backup and the OSDs' maps, and the daemons' keys from the monitors. Each step runs if its result is missing, so
//! repeating an interrupted start completes it.
//!
//! Invariants
//! 1. A lost OSD is purged only when the monitors report that it is safe to destroy. It is never marked `lost`, which
//!    could drop acknowledged writes.
//! 2. A monitor whose peers may have a quorum is never rebuilt. It joins them again.

use std::{
    ffi::OsString,
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context, Result, bail};
use client::Cluster;
use lifecycle::server::directories::{self as plan, Losses, OwnOsd, Record};
use nix::unistd::{AccessFlags, access};
use types::{OsdId, Uuid};

use super::{
    directories::{Directories, record_of},
    monitor_damage::backups_of_damaged,
};
use crate::{
    agent::{cluster_key::fetch_admin_keyring, duties::Agent},
    cluster::{drain::Drain, maintenance::wait_until},
    daemons::{
        keys::{enroll_host, has_host_key, issue_key, monitor_config},
        launch::{Launcher, READY_TIMEOUT},
        osds::{forget_purged, is_created, is_in_map},
    },
    directory::{
        added_osds::{AddedOsd, GROWING, Medium},
        folder::{Folder, SavedCopy, managed},
        labels::{BACKUP_FILE, BACKUPS_DIRECTORY},
        mode::Managed,
        plan::{Daemon, Role, daemons},
    },
    startup::bootstrap::FIRST_MONITOR,
    system::monitor_commands::{REPLY_TIMEOUT, command, connect},
};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Finds the file of the lost cluster directory. Changes nothing.
pub(super) fn find_copy(directories: &Directories) -> Result<SavedCopy> {
    let copy = SavedCopy::newest(directories.labelled()?.into_iter().map(|(path, _)| path))?;
    directories.check_replacement(copy.cluster()).map(|()| copy)
}

pub(super) fn observe_copy(copy: &SavedCopy) -> Record {
    let former = copy.preview();
    let is_intact = former.path() != copy.directory()
        && Folder::snapshot(former.path()).is_ok_and(|found| found.config().cluster == copy.cluster())
        && access(former.path(), AccessFlags::W_OK).is_ok();
    Record { intact_original: is_intact.then(|| former.path().display().to_string()), ..record_of(&former) }
}

pub(super) fn observe_record(folder: &Folder) -> Record {
    let has_directory =
        |osd: &OsdId| folder.added_osd(*osd).is_some_and(|osd| folder.directories().contains_key(&osd.uuid));
    let observe = |osd: OsdId| {
        let medium = match (folder.volumes(osd), folder.medium(osd).device()) {
            (Some(_), _) => plan::Medium::Partitions,
            (None, Some(_)) => plan::Medium::Device,
            (None, None) => plan::Medium::File,
        };
        OwnOsd { id: osd.0, medium, has_store: is_created(folder, osd) }
    };
    let all = folder.osds().into_iter().chain(folder.lost_osds().iter().copied());
    Record { own: all.filter(|osd| !has_directory(osd)).map(observe).collect(), ..record_of(folder) }
}

pub(super) fn record_losses(folder: &mut Folder, losses: &Losses, launcher: &mut Launcher<'_>) -> Result<()> {
    let lost = losses.lost.iter().copied().map(OsdId).collect();
    for osd in folder.lost_osds().difference(&lost) {
        launcher.say(&format!("the lost osd.{osd} is back; it gets data again after `ika osd in {osd}`"));
    }
    for osd in lost.difference(folder.lost_osds()) {
        launcher.say(&format!("osd.{osd} is lost; it is removed once the other OSDs have all replicas"));
    }
    if lost != *folder.lost_osds() {
        let replacement = losses.needs_osd.then(|| AddedOsd::new(Medium::SizeBytes(GROWING))).transpose()?;
        folder.set_lost_osds(lost, replacement)?;
    }
    let forgotten: Vec<Uuid> =
        folder.directories().keys().copied().filter(|osd| losses.forgotten.contains(&osd.to_string())).collect();
    forgotten.into_iter().try_for_each(|osd| folder.forget_directory(osd))
}

/// [`Folder::backup_directories`] of all monitors that the server may have.
pub(super) fn backup_directories(folder: &Folder) -> Vec<(PathBuf, PathBuf)> {
    let monitors = folder.monitors().chain(folder.disk_monitor_addresses());
    monitors.flat_map(|(name, _)| folder.backup_directories(name)).collect()
}

/// Creates the only monitor from the backups and the stopped OSDs.
pub(super) async fn rebuild_monitor(folder: &mut Folder, launcher: &mut Launcher<'_>) -> Result<()> {
    let directories = backup_directories(folder).into_iter().map(|(_, backups)| backups);
    let directories = directories.chain([folder.path().join(BACKUPS_DIRECTORY)]);
    let backups = directories.map(|path| path.join(BACKUP_FILE)).filter(|file| file.exists());
    let backups: Vec<OsString> = backups.chain(backups_of_damaged(folder)?).map(OsString::from).collect();
    let written = backups.iter().filter_map(|file| fs::metadata(file).and_then(|file| file.modified()).ok()).max();
    let written = written.context("no directory has a backup of the monitor; see `ika help mon rebuild`")?;
    let minutes = written.elapsed().unwrap_or_default().as_secs() / 60;
    launcher.say(&format!("rebuilding the monitor; its newest backup is {minutes} min old"));
    // `ika mon rebuild` names the monitors after their order in `ika.toml`.
    let address = folder.monitors().next().context("this host has no monitor")?.1;
    folder.set_monitor(Some((FIRST_MONITOR, address)))?;
    let monitor = Daemon::new(Role::Mon, FIRST_MONITOR);
    let mut arguments: Vec<OsString> = ["mon", "rebuild", "--id", FIRST_MONITOR, "--config"].map(OsString::from).into();
    arguments.extend([folder.config_path().into(), "--data".into(), folder.data_path(&monitor.name).into()]);
    arguments.push("--from-backup".into());
    arguments.extend(backups);
    let given = folder.osds().into_iter().filter(|osd| folder.detached_directory(*osd).is_none());
    for osd in given.filter(|osd| folder.volumes(*osd).is_none() && is_created(folder, *osd)) {
        arguments.extend(["--from-osds".into(), folder.osd_path(osd).into()]);
    }
    // A refusal may advise an option of that command.
    let command = arguments.join(" ".as_ref());
    let created = launcher.create(&monitor, arguments).await;
    created.with_context(|| format!("rebuild the monitor with `ika {}`", command.display()))
}

/// Fetches the keys if the cluster directory was recreated. The host's own key comes last, and marks the end.
pub(super) async fn restore_keys(folder: &mut Folder, launcher: &mut Launcher<'_>) -> Result<()> {
    if has_host_key(folder) {
        return Ok(());
    }
    if folder.config().key.is_none() {
        bail!("{} lacks the key of its host; repeat `ika join` with a token", folder.path().display());
    }
    launcher.say("fetching the keys of the daemons");
    let monitor = monitor_config(folder, folder.monitors().next().map_or("joining", |(name, _)| name));
    // The monitors on other hosts may lack a quorum for a while.
    let obstacle = async || Ok(fetch_admin_keyring(folder, &monitor).await.err().map(|error| format!("{error:#}")));
    let mut say = |line: &str| launcher.say(line);
    let fetched = tokio::time::timeout(READY_TIMEOUT, wait_until(&mut say, obstacle)).await;
    fetched.context("get the key of client.admin from the monitors")??;
    let admin = connect(&folder.config(), READY_TIMEOUT).await.context("connect to the monitors")?;
    // The agent fetches the worker's key when it starts the worker.
    folder.set_managed(Managed { job_worker: false, ..managed(folder)? })?;
    // A lost OSD needs its key if it returns.
    let map = admin.map();
    let lost = folder.lost_osds().iter().filter(|osd| is_in_map(folder, &map, **osd)).map(|osd| Daemon::osd(*osd));
    for daemon in daemons(folder).into_iter().chain(lost) {
        issue_key(folder, &admin, &daemon).await?;
    }
    enroll_host(folder, &admin).await
}

/// Says so if the replicas of the lost OSDs have nowhere to go.
pub(super) fn warn_of_too_few_osds(folder: &Folder, cluster: &Cluster, launcher: &mut Launcher<'_>) {
    let map = cluster.map();
    let left = map.osds.keys().filter(|osd| !folder.lost_osds().contains(osd)).count();
    let needed = map.pools.values().map(|pool| pool.size as usize).max().unwrap_or(0);
    if !folder.lost_osds().is_empty() && left < needed {
        launcher.say(&format!(
            "warning: the pools need {needed} OSDs and have {left}; they stay degraded until you add an empty directory"
        ));
    }
}

/// Moves the replicas of the lost OSDs to the others, and then purges the lost ones. It never returns.
pub(super) async fn retire_lost_osds(agent: &Agent) {
    let mut duty = agent.duty("remove the lost OSDs", CHECK_INTERVAL);
    let mut connection = None;
    loop {
        duty.tick().await;
        let once = async {
            let folder = Folder::snapshot(agent.directory())?;
            if folder.lost_osds().is_empty() {
                return Ok(None);
            }
            let cluster = match connection.take() {
                Some(cluster) => cluster,
                None => connect(&folder.config(), REPLY_TIMEOUT).await?,
            };
            for osd in folder.lost_osds() {
                retire_step(&folder, agent.program(), &cluster, *osd).await?;
            }
            anyhow::Ok(Some(cluster))
        };
        let outcome = once.await;
        connection = duty.finish(outcome).flatten();
        if connection.is_some() {
            duty.repeat_within(CHECK_INTERVAL);
        }
    }
}

async fn retire_step(seen: &Folder, program: &Path, cluster: &Cluster, osd: OsdId) -> Result<()> {
    let map = cluster.refresh_map().await.context("get the cluster map")?;
    let Some(state) = map.osds.get(&osd).filter(|_| is_in_map(seen, &map, osd)) else {
        let mut folder = Folder::open(seen.path())?;
        if folder.lost_osds().contains(&osd) {
            forget_purged(&mut Launcher::new(program, &mut |_| {}), &mut folder, osd).await?;
            tracing::info!("the lost osd.{osd} has been purged");
        }
        return Ok(());
    };
    let drain = Drain { cluster, osd, uuid: state.uuid };
    let id = osd.to_string();
    if state.up {
        // The map from before the loss would list the OSD as up until its beacons time out.
        command(cluster, "osd down", &[("ids", &id)]).await?;
    } else if state.is_in() || state.weight_before_out.is_some() {
        // The CRUSH weight stays, for a disk that returns.
        command(cluster, "osd out", &[("ids", &id)]).await?;
        tracing::info!("recreating the replicas of the lost osd.{osd}; `ika status` shows the progress");
    } else if drain.is_safe().await? {
        command(cluster, "osd purge", &[("id", &id), ("yes_i_really_mean_it", "true")]).await?;
    }
    Ok(())
}
