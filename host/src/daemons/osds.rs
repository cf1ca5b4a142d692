//! Brings up the OSDs of a host.
//!
//! OSDs that have a store start first, without the monitors. The others need the cluster map: only the map tells a new
//! OSD from one that lost its data directory, and a failed disk from one whose OSD has been purged.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, bail};
use client::{Cluster, PublishedMap};
use platform::{durable::Replacement, hangs::in_directory};
use replies::osd::NewOsd;
use types::{Epoch, OsdId, Release, Time, Uuid};

use super::{
    keys::{enroll, has_key, requires_daemon_keys},
    launch::{Creation, Launcher, READY_TIMEOUT},
    preparation::clear_device,
    ready::wait_for_osds,
    volumes::{deactivate, detach, find_both, provision},
};
use crate::{
    directory::{
        added_osds::{AddedOsd, GROWING, Medium},
        folder::Folder,
        labels::link_directory,
        mode::Keys,
        plan::{Daemon, Role, create_osd_arguments, host_of, simulated_host},
    },
    system::{
        devices::{Content, PROBE_TIMEOUT, Survey, kernel_candidates},
        monitor_commands::query,
        process::{POLL_INTERVAL, RunningProcess},
        space::check_room,
    },
};

/// The size of a backing file that may not grow yet.
const BELOW_GATE_BYTES: u64 = 10 << 30;

/// Where the device of a stopped OSD is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Location {
    /// `block` in the data directory leads to the device.
    InPlace,
    /// The OSD's label is on this other device.
    Moved(PathBuf),
    /// The cause, which names the device.
    Missing(String),
}

/// The locations of this host's OSDs that have a store and are not running.
pub(crate) type Locations = BTreeMap<OsdId, Location>;

pub(crate) fn is_created(folder: &Folder, osd: OsdId) -> bool {
    // The data directory of a partitioned OSD may not be mounted.
    if let Some((_, volumes)) = folder.volumes(osd) {
        return volumes.created;
    }
    let marker = folder.osd_path(osd).join("created");
    // A directory that hangs may have a store, so none is created there.
    in_directory(&folder.osd_directory(osd), move || marker.exists()).unwrap_or(true)
}

pub(crate) fn process_of(folder: &Folder, osd: OsdId) -> Result<Option<RunningProcess>> {
    RunningProcess::find(&folder.run_path(&Daemon::osd(osd).name))
}

/// Looks for the device of each stopped OSD: at its recorded path, then among this host's other devices and `given`,
/// then among the kernel's block devices. Changes nothing.
pub(crate) async fn locate_all(folder: &Folder, survey: &mut Survey, given: &[PathBuf]) -> Result<Locations> {
    let mut stopped = Vec::new();
    for osd in folder.osds() {
        if is_created(folder, osd) && process_of(folder, osd)?.is_none_or(|process| process.is_ending()) {
            stopped.push(osd);
        }
    }
    let on_device =
        stopped.iter().filter(|osd| folder.medium(**osd).device().is_some() && folder.volumes(**osd).is_none());
    survey.probe(&on_device.map(|osd| folder.block_path(*osd)).collect::<Vec<_>>()).await;
    let mut locations = Locations::new();
    for osd in stopped {
        locations.insert(osd, locate(folder, survey, given, osd).await);
    }
    Ok(locations)
}

pub(crate) async fn locate(folder: &Folder, survey: &mut Survey, given: &[PathBuf], osd: OsdId) -> Location {
    if let Some(directory) = folder.detached_directory(osd) {
        return Location::Missing(format!("its directory {} was not given to `ika server`", directory.display()));
    }
    let block = folder.block_path(osd);
    let Some(AddedOsd { uuid, medium: Medium::Device(recorded), .. }) = folder.added_osd(osd) else {
        let missing = |error| Location::Missing(format!("cannot access device {}: {error}", block.display()));
        let file = block.clone();
        let found = in_directory(&folder.osd_directory(osd), move || fs::metadata(file));
        return found.flatten().map_or_else(missing, |_| Location::InPlace);
    };
    if folder.volumes(osd).is_some() {
        return match Box::pin(find_both(folder, *uuid, given)).await {
            Ok([data, _]) if data.disk == *recorded => Location::InPlace,
            Ok([data, _]) => Location::Moved(data.disk),
            Err(error) => Location::Missing(format!("{error:#}")),
        };
    }
    let cluster = folder.config().cluster;
    let linked = fs::read_link(&block).unwrap_or_else(|_| block.clone());
    let content = survey.content(&block).await;
    if content.label().is_some_and(|label| (label.cluster, label.uuid) == (cluster, *uuid)) {
        return Location::InPlace;
    }
    let known = folder.added_osds().iter().filter_map(|other| other.medium.device()).map(Path::to_owned);
    let candidates: Vec<PathBuf> = given.iter().cloned().chain(known).collect();
    let mut found = survey.find(&candidates, cluster, *uuid).await;
    if found.is_empty() {
        found = survey.find(&kernel_candidates(recorded), cluster, *uuid).await;
    }
    let linked = linked.display();
    Location::Missing(match (found.as_slice(), content) {
        ([only], _) => return Location::Moved(only.clone()),
        ([first, second, ..], _) => format!(
            "both {} and {} carry its label; point the link {} at the right one",
            first.display(),
            second.display(),
            block.display()
        ),
        // Recreated by hand with a new UUID. The store verifies that the device matches its database.
        ([], Content::Store(label)) if (label.cluster, label.osd) == (cluster, osd) => return Location::InPlace,
        ([], Content::Store(label)) => format!(
            "device {linked} holds osd.{} of cluster {}, and no other device carries the label of osd.{osd}",
            label.osd, label.cluster
        ),
        ([], Content::Unlabelled | Content::Partitioned(_)) => {
            format!("device {linked} has no ika label, and no other device carries its label")
        }
        ([], Content::Unreadable(_)) if !block.exists() => {
            format!("device {linked} does not exist, and no other device carries its label")
        }
        ([], Content::Unreadable(cause)) => format!("device {linked} is unreadable: {cause}"),
    })
}

/// Starts the OSDs that have a store and whose device was found.
pub(crate) async fn start_existing(launcher: &mut Launcher<'_>, folder: &mut Folder, locations: &Locations) {
    for (osd, location) in locations {
        let Location::Moved(device) = location else { continue };
        launcher.say(&format!("found the device of osd.{osd} at {}", device.display()));
        if let Err(error) = relink(folder, *osd, device) {
            launcher.fail(Daemon::osd(*osd).name, error);
        }
    }
    let is_missing = |osd: &OsdId| matches!(locations.get(osd), Some(Location::Missing(_)));
    let usable = folder.osds().into_iter().filter(|osd| is_created(folder, *osd) && !is_missing(osd));
    let usable: Vec<Daemon> = usable.map(Daemon::osd).collect();
    launcher.start(folder, READY_TIMEOUT, |daemon| usable.contains(daemon)).await;
}

pub(crate) fn relink(folder: &mut Folder, osd: OsdId, device: &Path) -> Result<()> {
    let record = folder.added_osd(osd).context("only an added OSD has a device")?.clone();
    let mut volumes = folder.volumes_by_uuid(record.uuid).cloned();
    if let Some(volumes) = &mut volumes {
        volumes.former_paths.extend(record.medium.device().map(Path::to_owned));
    }
    folder.put_osd(AddedOsd { medium: Medium::Device(device.to_owned()), ..record }, volumes)?;
    // A partitioned OSD gets its link when it is activated.
    if folder.volumes(osd).is_some() { Ok(()) } else { link_device(folder, osd, device) }
}

/// Points `block` in the OSD's data directory at the device, atomically.
pub(crate) fn link_device(folder: &Folder, osd: OsdId, device: &Path) -> Result<()> {
    link_block(&folder.osd_path(osd), device)
}

pub(crate) fn link_block(data: &Path, device: &Path) -> Result<()> {
    let block = data.join("block");
    if fs::symlink_metadata(&block).is_ok_and(|file| !file.is_symlink()) {
        bail!("{} is not a symbolic link; move it away to use {}", block.display(), device.display());
    }
    fs::create_dir_all(data)
        .and_then(|()| Replacement::of(&block).link(device))
        .with_context(|| format!("link {} to {}", block.display(), device.display()))
}

/// Whether the map's entry for this id is this host's OSD. After a purge, the id may belong to an OSD elsewhere.
pub(crate) fn is_in_map(folder: &Folder, map: &PublishedMap, osd: OsdId) -> bool {
    let Some(state) = map.osds.get(&osd) else { return false };
    // Another host has adopted the disk.
    if folder.volumes(osd).is_some() && state.up_from != Epoch::ZERO && state.host != host_of(folder, osd) {
        return false;
    }
    // The first OSDs have no recorded UUID, and the map has the host name of their last boot. That name may be stale.
    let is_simulated = |host: &str| host.strip_prefix("host").is_some_and(|number| number.parse::<u32>().is_ok());
    folder.added_osd(osd).is_some_and(|record| record.uuid == state.uuid.0)
        || state.host == host_of(folder, osd)
        || (simulated_host(folder, osd).is_some() && is_simulated(&state.host))
        || (state.up && process_of(folder, osd).is_ok_and(|process| process.is_some()))
}

/// Reports the OSDs whose device is missing. With a connection, those that have been purged are forgotten instead.
pub(crate) async fn report_missing(
    launcher: &mut Launcher<'_>,
    folder: &mut Folder,
    locations: &Locations,
    cluster: Option<&Cluster>,
) -> Result<()> {
    for (osd, location) in locations {
        let Location::Missing(cause) = location else { continue };
        let is_known = |map: &PublishedMap| is_in_map(folder, map, *osd);
        // Without a reply from the leader, nothing counts as purged.
        let is_purged = match cluster {
            Some(cluster) => cluster.map_with(is_known).await.is_ok_and(|map| !is_known(&map)),
            None => false,
        };
        if is_purged {
            forget_purged(launcher, folder, *osd).await?;
        } else {
            let advice = format!("if the disk has failed, run `ika disk replace {osd}` or `ika disk retire {osd}`");
            launcher.fail(Daemon::osd(*osd).name, format!("{cause}; {advice}"));
        }
    }
    Ok(())
}

/// Unmounts the volumes of a stopped OSD that has been purged. Returns false, and says why, if its disk hangs.
pub(crate) async fn release_disk(launcher: &mut Launcher<'_>, folder: &Folder, osd: OsdId) -> Result<bool> {
    let name = Daemon::osd(osd).name;
    match process_of(folder, osd)?.filter(RunningProcess::is_ending) {
        Some(process) if !process.end_by(Time::ZERO).await? => {
            launcher.say(&process.describe_stuck(&name));
            // The monitors reuse the id. The process keeps the lock on its device, so no other OSD can open that.
            process.forget(&folder.run_path(&name))?;
        }
        _ => match tokio::time::timeout(PROBE_TIMEOUT, Box::pin(deactivate(folder, osd))).await {
            Ok(deactivated) => return deactivated.map(|()| true),
            Err(_) => launcher.say(&format!("the disk of {name} does not respond")),
        },
    }
    Box::pin(detach(folder, osd)).await.map(|()| false)
}

/// Drops the record of an OSD that is no longer in the cluster map. The purge may have been forced, so the device is
/// left alone and the data directory is kept. Returns the directory's new path, if there was one.
pub(crate) async fn forget_purged(
    launcher: &mut Launcher<'_>,
    folder: &mut Folder,
    osd: OsdId,
) -> Result<Option<PathBuf>> {
    release_disk(launcher, folder, osd).await?;
    let kept = folder.set_aside(osd)?;
    folder.remove_osd(osd)?;
    let suffix = kept.as_ref().map(|path| format!("; its data directory is kept as {}", path.display()));
    launcher.say(&format!(
        "osd.{osd} has been purged from the cluster or moved to another host{}",
        suffix.unwrap_or_default()
    ));
    Ok(kept)
}

/// Creates and starts the OSDs that have no store yet, then waits until every running OSD of this host is up.
pub(crate) async fn start_new(launcher: &mut Launcher<'_>, folder: &mut Folder, cluster: &Cluster) -> Result<()> {
    let has_all_stores = folder.osds().into_iter().all(|osd| is_created(folder, osd));
    // In an older map, an OSD without a store could look purged or new.
    let map = if has_all_stores { cluster.refresh_map().await } else { cluster.confirmed_map().await };
    let map = map.context("get the cluster map")?;
    let mut new = Vec::new();
    for osd in folder.osds() {
        if is_created(folder, osd) {
            // The child of an interrupted start may have completed the store since the existing OSDs were started.
            new.extend((!launcher.report.has_outcome(&Daemon::osd(osd).name)).then_some(osd));
            continue;
        }
        let state = map.osds.get(&osd);
        // One of the first OSDs enters the map only when it boots.
        let is_expected_in_map = state.is_some() || folder.added_osd(osd).is_some();
        if is_expected_in_map && !is_in_map(folder, &map, osd) {
            forget_purged(launcher, folder, osd).await?;
        } else if state.is_some_and(|state| state.up_from != Epoch::ZERO) {
            // An empty store under the same identity would hide the loss from peering.
            let path = folder.osd_path(osd);
            let advice = format!("restore or mount the directory, or run `ika disk replace {osd}`");
            launcher.fail(Daemon::osd(osd).name, format!("{} has no store; {advice}", path.display()));
        } else {
            new.push(osd);
        }
    }
    create_and_start(launcher, folder, cluster, &new).await;
    launcher.say("waiting for the OSDs to come up");
    // Before any id is allocated: the monitors must know that the ids of the first OSDs are taken.
    wait_for_osds(launcher, folder, cluster).await?;
    let pending: Vec<Uuid> = folder.added_osds().iter().filter(|osd| osd.id.is_none()).map(|osd| osd.uuid).collect();
    let mut new = Vec::new();
    for uuid in pending {
        match allocate_id(launcher, folder, cluster, uuid).await {
            Ok(osd) => new.push(osd),
            Err(error) => launcher.fail("new OSD", error),
        }
    }
    create_and_start(launcher, folder, cluster, &new).await;
    wait_for_osds(launcher, folder, cluster).await
}

pub(crate) async fn allocate_id(
    launcher: &mut Launcher<'_>,
    folder: &mut Folder,
    cluster: &Cluster,
    uuid: Uuid,
) -> Result<OsdId> {
    let (own, device) = (uuid.to_string(), folder.shared_device(uuid).map(|device| device.to_string()));
    let mut arguments = vec![("uuid", own.as_str())];
    if let Some(device) = &device {
        arguments.extend([("device", device.as_str()), ("host", folder.host_name())]);
    }
    let osd = OsdId(query::<NewOsd>(cluster, "osd new", &arguments).await?.osdid);
    if folder.osds().contains(&osd) || folder.lost_osds().contains(&osd) {
        // The monitors reuse only ids that are not in the map.
        if process_of(folder, osd)?.is_some_and(|process| !process.is_ending()) {
            bail!("the monitors allocated id {osd}, but an osd.{osd} is still running here; stop that process first");
        }
        forget_purged(launcher, folder, osd).await?;
        launcher.report.failed.retain(|failure| failure.subject != Daemon::osd(osd).name);
    }
    folder.change_osd(uuid, |record| record.id = Some(osd))?;
    Ok(osd)
}

pub(crate) async fn create_and_start(
    launcher: &mut Launcher<'_>,
    folder: &mut Folder,
    cluster: &Cluster,
    osds: &[OsdId],
) {
    // The stores are created at the same time, because each creation mostly waits for its device.
    let mut creations = Vec::new();
    for osd in osds {
        creations.push((osd, begin_creation(launcher, folder, cluster, *osd).await));
    }
    for (osd, creation) in creations {
        let created = match creation {
            Ok(Some(creation)) => creation.finish().await,
            other => other.map(drop),
        };
        // The child of an interrupted start may have completed the store in the meantime.
        if let Some(error) = created.err().filter(|_| !is_created(folder, *osd)) {
            launcher.fail(Daemon::osd(*osd).name, error);
        } else if let Err(error) = folder.set_created(*osd) {
            launcher.fail(Daemon::osd(*osd).name, error);
        }
    }
    let selected: Vec<Daemon> = osds.iter().copied().map(Daemon::osd).collect();
    launcher.start(folder, READY_TIMEOUT, |daemon| daemon.role == Role::Osd && selected.contains(daemon)).await;
}

/// Prepares the device and the key of an OSD, and starts the command that creates its store, unless the store exists.
async fn begin_creation(
    launcher: &mut Launcher<'_>,
    folder: &Folder,
    cluster: &Cluster,
    osd: OsdId,
) -> Result<Option<Creation>> {
    if !is_created(folder, osd) {
        wait_for_earlier_creation(folder, osd).await?;
    }
    if is_created(folder, osd) {
        return Ok(None);
    }
    // Until the gate is raised, the operator may go back to a program that cannot open a growing store.
    let medium = match folder.medium(osd) {
        Medium::SizeBytes(GROWING) if !cluster.map().daemons_support(Release::FOURTH) => {
            Medium::SizeBytes(BELOW_GATE_BYTES)
        }
        medium => medium,
    };
    if folder.volumes(osd).is_some() {
        launcher.say(&format!("preparing the partitions of osd.{osd}"));
        Box::pin(provision(launcher.program, folder, cluster, osd)).await?;
    } else if let Some(AddedOsd { uuid, medium: Medium::Device(device), .. }) = folder.added_osd(osd) {
        // Checked again just before formatting: since the device was recorded, a reboot may have renamed the disks.
        clear_device(launcher.program, device, *uuid, &cluster.map()).await?;
        link_device(folder, osd, device)?;
    } else {
        link_directory(folder, osd)?;
        let fixed = if medium == folder.medium(osd) { 0 } else { medium.file_bytes() };
        check_room(&folder.osd_path(osd), unallocated_bytes(folder, osd).max(fixed))?;
    }
    let daemon = Daemon::osd(osd);
    if needs_key(folder, cluster, osd).await? {
        enroll(folder, cluster, &daemon).await?;
    }
    let mut arguments = create_osd_arguments(folder, osd, &medium);
    if let Some(directory) = folder.added_osd(osd).and_then(|record| launcher.db_directories.get(&record.uuid)) {
        arguments.extend(["--db-dir".into(), directory.into()]);
    }
    launcher.begin_creation(&daemon, arguments).map(Some)
}

async fn needs_key(folder: &Folder, cluster: &Cluster, osd: OsdId) -> Result<bool> {
    let has_keyring = |osd: &OsdId| folder.path().join(format!("osd.{osd}.keyring")).exists();
    Ok(match folder.keys() {
        // The bootstrap has enrolled the first OSDs. The keyring of any other id may be that of a purged OSD.
        Keys::PerDaemon => folder.added_osd(osd).is_some() || !has_key(folder, &Daemon::osd(osd))?,
        Keys::Shared => {
            folder.config().key.is_none()
                || folder.osds().iter().any(has_keyring)
                || requires_daemon_keys(cluster).await?
        }
    })
}

/// `ika osd create` locks the data directory, and outlives an interrupted start.
async fn wait_for_earlier_creation(folder: &Folder, osd: OsdId) -> Result<()> {
    let path = folder.osd_path(osd);
    let Ok(directory) = fs::File::open(&path) else { return Ok(()) };
    let mut retry = tokio::time::interval(POLL_INTERVAL);
    let unlocked = async {
        while matches!(directory.try_lock(), Err(fs::TryLockError::WouldBlock)) {
            retry.tick().await;
        }
    };
    let waited = tokio::time::timeout(READY_TIMEOUT, unlocked).await;
    waited.with_context(|| format!("another process is creating {}", path.display()))
}

/// Bytes that the backing file of an OSD without a store still needs.
pub(crate) fn unallocated_bytes(folder: &Folder, osd: OsdId) -> u64 {
    let allocated = fs::metadata(folder.block_path(osd)).map_or(0, |file| file.len());
    folder.medium(osd).file_bytes().saturating_sub(allocated)
}
