//! `ika disk`: lists, replaces and retires the disks of a host.
//!
//! A replacement adds a new OSD and then retires the old one. Retiring drains the OSD, waits until the monitors report
//! that it is safe to destroy, stops it, and purges it without `--force`. Only then is its store erased. Every step
//! derives from the cluster map and `ika.toml`, so repeating an interrupted command continues it.
//!
//! An OSD whose disk hangs is killed once it is safe to destroy. If its process is stuck in I/O, the command names the
//! process and the disk that it has not erased. Of an unpartitioned device, only the first MiB is zeroed.

mod list;

use std::{
    fs,
    io::ErrorKind,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, bail};
use client::{Cluster, Config, Error};
use lifecycle::retirement::Step;
use nix::sys::signal::Signal;
use protection::Reduction;
use serde::Serialize;
use types::{EntityName, OsdId, OsdUuid};

use crate::{
    cluster::{
        drain::{self, Drain},
        shrinking,
    },
    daemons::{
        launch::{Launcher, READY_TIMEOUT},
        osds::{
            Location, allocate_id, create_and_start, forget_purged, is_created, is_in_map, locate, process_of,
            release_disk,
        },
        ready::wait_for_osds,
        stop::{mark_stopped, stop_or_kill},
        systemd::begin_stopping_unit,
        volumes::{Layout, StorageOptions, erase, inherit_options, plan_layouts, remove_key},
    },
    directory::{
        added_osds::{AddedOsd, GROWING, Medium, check_new_device},
        folder::{Folder, Locked, when_unlocked},
        plan::{Daemon, simulated_host, uses_systemd},
    },
    startup::sequence::start_agent,
    system::{
        devices::{Survey, canonical, erase_label},
        monitor_commands::{REPLY_TIMEOUT, command, connect},
        space::{check_osd_size, check_room},
    },
};
pub use list::{DiskRow, DiskState, list_disks};

/// The options of `ika disk replace` and `ika disk retire`.
#[derive(Debug, Clone)]
pub struct DiskOptions {
    /// The cluster directory of this host.
    pub data: PathBuf,
    /// The executable that the OSDs run.
    pub program: PathBuf,
    /// The user that sends the monitor commands; `client.admin` by default.
    pub name: Option<EntityName>,
    /// The absolute path of that user's keyring.
    pub keyring: Option<PathBuf>,
    /// The OSD to remove.
    pub osd: OsdId,
    /// The storage of a new OSD that takes its place.
    pub replacement: Option<Replacement>,
}

/// The storage of a replacement OSD.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Replacement {
    /// An empty device at the old path, or a new backing file of the old size.
    AsBefore,
    /// This device or file size.
    On(Medium),
}

/// What a completed replacement or retirement did.
#[derive(Debug, Clone, Default, Serialize)]
pub struct DiskOutcome {
    /// The OSD that took the place of the old one.
    pub new_osd: Option<OsdId>,
    /// The old OSD's device, if its label was erased.
    pub erased_device: Option<PathBuf>,
    /// The old OSD's data directory, if it was kept: something else had purged the OSD, or the directory is outside the
    /// cluster directory.
    pub kept_directory: Option<PathBuf>,
}

/// What `ika disk replace` or `ika disk retire` is going to do.
#[derive(Debug)]
pub struct DiskPlan {
    options: DiskOptions,
    folder: Folder,
    cluster: Cluster,
    /// Whether the cluster directory has the OSD. An OSD of a lost host can be retired from any other host.
    is_local: bool,
    /// The OSD's UUID in the cluster map; `None` if the OSD has already been purged.
    uuid: Option<OsdUuid>,
    /// The record of the replacement, which may not be in `ika.toml` yet.
    new: Option<(AddedOsd, Layout)>,
    /// The lower replica count that the remaining OSDs need.
    reduction: Option<Reduction>,
}

impl DiskPlan {
    /// Checks the OSD, the new device and the remaining capacity. Changes nothing.
    pub async fn make(options: DiskOptions) -> Result<Self> {
        Self::make_with(options, &StorageOptions::default()).await
    }

    /// Makes a plan with options for the new disk. The replacement of an encrypted OSD is always encrypted.
    pub async fn make_with(options: DiskOptions, storage: &StorageOptions) -> Result<Self> {
        let (folder, osd) = (when_unlocked(&options.data, || Folder::open(&options.data)).await?, options.osd);
        let stored = folder.config();
        let name = options.name.clone().unwrap_or_else(|| stored.name.clone());
        let config = Config { name, keyring: options.keyring.clone().or_else(|| stored.keyring.clone()), ..stored };
        let cluster = connect(&config, 3 * REPLY_TIMEOUT).await.context("connect to the monitors")?;
        let map = cluster.confirmed_map().await.context("get the cluster map")?;
        let is_local = folder.osds().contains(&osd);
        let state = map.osds.get(&osd).filter(|_| !is_local || is_in_map(&folder, &map, osd));
        match state {
            None if !is_local => bail!(Error::not_found(format!("osd.{osd} does not exist"))),
            Some(state) if !is_local && (state.up || options.replacement.is_some()) => bail!(Error::invalid(format!(
                "osd.{osd} is not in {}; run this command on host {}, with --data naming its cluster directory",
                folder.path().display(),
                state.host
            ))),
            _ => {}
        }
        let uuid = state.map(|state| state.uuid);
        let mut reduction = None;
        let new = match &options.replacement {
            Some(replacement) => {
                let new = plan_replacement(&folder, &cluster, &options, replacement).await?;
                let layout = plan_layout(&folder, osd, &new, storage).await?;
                Some((new, layout))
            }
            None if uuid.is_some() => {
                reduction = plan_retirement(&cluster, osd).await?;
                None
            }
            None => None,
        };
        Ok(Self { options, folder, cluster, is_local, uuid, new, reduction })
    }

    /// The steps, one per line.
    pub fn describe(&self) -> Vec<String> {
        let osd = self.options.osd;
        let mut lines = Vec::new();
        match &self.new {
            Some((AddedOsd { id: Some(new), .. }, _)) if is_created(&self.folder, *new) => {
                lines.push(format!("start the replacement osd.{new} if it is not running"));
            }
            Some((new, layout)) => lines.push(format!("create and start an OSD on {}", layout.describe(&new.medium))),
            None => {}
        }
        if self.uuid.is_none() {
            lines.push(format!("forget osd.{osd}, which has already been purged or moved, and keep its data"));
            return lines;
        }
        lines.extend(self.reduction.iter().map(|Reduction { former_size, size, .. }| {
            format!("lower the managed pools from {former_size} replicas to {size}, as the protection goal allows")
        }));
        let pgs = drain::pgs_on(&self.cluster.map(), osd);
        lines.push(format!("set the CRUSH weight of osd.{osd} to 0 and mark it out; it serves {pgs} PGs"));
        lines.push(format!("wait until other OSDs hold every replica and osd.{osd} is safe to destroy"));
        if self.is_local {
            lines.push(format!("stop osd.{osd} and purge it from the cluster"));
            if self.folder.volumes(osd).is_some() {
                lines.push(format!("delete the partitions of osd.{osd}, and its dm-crypt key if it has one"));
            } else if self.folder.medium(osd).device().is_some() {
                lines.push(format!("erase the label of osd.{osd} from its device, if the device is readable"));
            }
            let path = self.folder.osd_path(osd);
            lines.push(match linked_directory(&path) {
                Some(target) => {
                    format!("delete the link {}, and keep the data in {}", path.display(), target.display())
                }
                None => format!("delete {}", path.display()),
            });
        } else {
            lines.push(format!("purge osd.{osd} from the cluster; it belongs to another host"));
        }
        lines
    }

    /// Runs the plan. The cluster directory is unlocked while data moves. The future may be dropped at any time.
    pub async fn carry_out(self, mut progress: impl FnMut(&str) + Send) -> Result<DiskOutcome> {
        let Self { options, mut folder, cluster, is_local, uuid, new, reduction } = self;
        let mut launcher = Launcher::new(&options.program, &mut progress);
        let osd = options.osd;
        let mut outcome = DiskOutcome::default();
        if uuid.is_none() {
            stop_if_running(&mut launcher, &folder, osd).await?;
            outcome.kept_directory = forget_purged(&mut launcher, &mut folder, osd).await?;
        }
        if let Some((new, layout)) = new {
            let record = AddedOsd { replaces: uuid.map(|_| osd), ..new };
            outcome.new_osd = Some(start_replacement(&mut launcher, &mut folder, &cluster, record, layout).await?);
        }
        drop(folder);
        let Some(uuid) = uuid else { return Ok(outcome) };
        let drain = Drain { cluster: &cluster, osd, uuid };
        if let Some(new) = outcome.new_osd {
            drain.hand_over_to(new).await?;
        }
        if reduction.is_some() {
            let changed = || Error::retry("the goal or the OSDs have changed meanwhile; repeat the command");
            let size = shrinking::apply(&cluster, &[osd]).await?.ok_or_else(changed)?.size;
            launcher.say(&format!("lowering the managed pools to {size} replica(s), as the protection goal allows"));
        }
        drain.begin(&mut launcher).await?;
        let host = cluster.map().osds.get(&osd).map(|state| state.host.clone());
        let (mut folder, is_proven_safe) = purge_when_safe(&mut launcher, &options, &drain, is_local).await?;
        // An OSD that never started has no host in the map.
        let host = if is_local { folder.joined_as() } else { host.as_deref() };
        if let Some(host) = host.filter(|_| is_proven_safe && folder.managed().is_some())
            && let Err(error) = remove_key(&cluster, host, uuid.0).await
        {
            launcher.say(&format!("if osd.{osd} was encrypted, the monitors still have its key: {error:#}"));
        }
        if !is_local || !folder.osds().contains(&osd) {
            return Ok(outcome);
        }
        if is_proven_safe {
            outcome.kept_directory = linked_directory(&folder.osd_path(osd));
            outcome.erased_device = destroy_store(&mut launcher, &mut folder, osd).await?;
        } else if !is_in_map(&folder, &cluster.map(), osd) {
            stop_if_running(&mut launcher, &folder, osd).await?;
            outcome.kept_directory = forget_purged(&mut launcher, &mut folder, osd).await?;
        }
        Ok(outcome)
    }
}

/// Where an OSD's data directory is, if `path` is a link to it. A retirement deletes only the link.
fn linked_directory(path: &Path) -> Option<PathBuf> {
    fs::read_link(path).ok().map(|target| path.with_file_name("").join(target))
}

fn is_same_medium(one: &Medium, other: &Medium) -> bool {
    one == other || one.device().zip(other.device()).is_some_and(|(one, other)| canonical(one) == canonical(other))
}

/// Checks that the other OSDs can hold the data, if necessary with fewer replicas.
async fn plan_retirement(cluster: &Cluster, osd: OsdId) -> Result<Option<Reduction>> {
    let (map, subject) = (cluster.map(), format!("osd.{osd}"));
    let advice = format!(
        "add or start an OSD first, use `ika disk replace {osd}`, or accept fewer replicas with `ika protection set disk` \
         (two) or `ika protection set none` (one)"
    );
    let mut reduction = None;
    if let Err(refusal) = drain::check_placement_without(&map, &[osd], &subject, &advice) {
        let lower = reduction.insert(shrinking::preview(cluster, &[osd]).await?.ok_or(refusal)?);
        drain::check_placement(&*shrinking::reduced_map(&map, lower)?, osd)?;
    }
    let kept_permille = reduction.as_ref().map_or(1000, |lower| lower.size * 1000 / lower.former_size);
    drain::check_capacity(cluster, &[osd], &subject, kept_permille.into()).await.map(|()| reduction)
}

async fn plan_replacement(
    folder: &Folder,
    cluster: &Cluster,
    options: &DiskOptions,
    replacement: &Replacement,
) -> Result<AddedOsd> {
    let osd = options.osd;
    let earlier = folder.added_osds().iter().find(|record| record.replaces == Some(osd));
    let medium = match (replacement, earlier) {
        (Replacement::On(medium), _) => medium.clone(),
        (Replacement::AsBefore, Some(earlier)) => earlier.medium.clone(),
        (Replacement::AsBefore, None) => folder.medium(osd),
    };
    if let Some(earlier @ AddedOsd { id: Some(new), .. }) = earlier
        && is_created(folder, *new)
    {
        if !is_same_medium(&earlier.medium, &medium) {
            bail!(Error::exists(format!(
                "osd.{new} is already replacing osd.{osd}; to continue, repeat the command without --device or --osd-size"
            )));
        }
        return Ok(earlier.clone());
    }
    match &medium {
        Medium::SizeBytes(GROWING) if *replacement == Replacement::AsBefore => {
            if folder.added_osd(osd).is_some_and(|old| folder.directories().contains_key(&old.uuid)) {
                bail!(Error::invalid(format!(
                    "osd.{osd} has a directory of its own; give `ika server` a new one, then run `ika disk retire {osd}`"
                )));
            }
            check_room(folder.path(), medium.file_bytes())?;
        }
        Medium::SizeBytes(bytes) => check_osd_size(*bytes).and_then(|()| check_room(folder.path(), *bytes))?,
        Medium::Device(device) => match Survey::new(&options.program).content(device).await {
            // An interrupted attempt formatted the device.
            content if earlier.is_some_and(|earlier| content.holds(earlier.uuid)) => {}
            content if folder.added_osd(osd).is_some_and(|old| content.holds(old.uuid)) => {
                bail!(Error::invalid(format!(
                    "{} still holds osd.{osd}; insert an empty disk, or name one with --device",
                    device.display()
                )));
            }
            content => check_new_device(device, &content, folder.config().cluster, Some(&cluster.map()))?,
        },
    }
    match earlier {
        Some(earlier) => Ok(AddedOsd { medium, ..earlier.clone() }),
        None => Ok(AddedOsd { host: simulated_host(folder, osd), ..AddedOsd::new(medium)? }),
    }
}

async fn plan_layout(folder: &Folder, old: OsdId, new: &AddedOsd, storage: &StorageOptions) -> Result<Layout> {
    // An interrupted attempt may have written to the disks, so its layout stands.
    if let Some(id) = new.id.filter(|id| is_created(folder, *id) || folder.volumes(*id).is_some()) {
        let volumes = folder.volumes(id).map(|(_, volumes)| volumes.clone());
        let is_other_disk = folder.medium(id).device().map(canonical) != new.medium.device().map(canonical);
        if is_other_disk || (storage.encrypt && !volumes.as_ref().is_some_and(|volumes| volumes.encrypted)) {
            bail!(Error::exists(format!(
                "osd.{id} is already replacing osd.{old} with other options; `ika disk retire {id}` removes it"
            )));
        }
        return Ok(volumes.map_or(Layout::Directory, Layout::Partitioned));
    }
    if storage.shares_devices() {
        bail!(Error::invalid("a replacement is one OSD; add a shared disk with `ika join`, then retire the old OSDs"));
    }
    let storage = inherit_options(folder, old, &new.medium, storage).await?;
    Ok(plan_layouts(std::slice::from_ref(&new.medium), &storage, folder.managed().is_some()).await?.remove(0).1)
}

async fn start_replacement(
    launcher: &mut Launcher<'_>,
    folder: &mut Folder,
    cluster: &Cluster,
    record: AddedOsd,
    layout: Layout,
) -> Result<OsdId> {
    let (uuid, id) = (record.uuid, record.id);
    if id.is_none() && !matches!(layout, Layout::Directory) {
        launcher.say(&format!("using {}", layout.describe(&record.medium)));
    }
    folder.put_osd(record, layout.volumes())?;
    let new = match id {
        Some(id) => id,
        None => allocate_id(launcher, folder, cluster, uuid).await?,
    };
    create_and_start(launcher, folder, cluster, &[new]).await;
    wait_for_osds(launcher, folder, cluster).await?;
    launcher.report.check()?;
    // With restarts off, the agent has ended if the old OSD was the host's last daemon.
    if folder.managed().is_none() {
        start_agent(folder, launcher).await?;
    }
    Ok(new)
}

/// The process of an OSD may remain afterwards, stuck in I/O.
async fn stop_if_running(launcher: &mut Launcher<'_>, folder: &Folder, osd: OsdId) -> Result<()> {
    if process_of(folder, osd)?.is_none() {
        return Ok(());
    }
    launcher.say(&format!("stopping osd.{osd}"));
    prevent_restart(folder, osd).await?;
    stop_or_kill(folder, |name| name == Daemon::osd(osd).name).await.map(drop)
}

/// Keeps the agent and systemd from restarting an OSD that is killed.
async fn prevent_restart(folder: &Folder, osd: OsdId) -> Result<()> {
    let daemon = Daemon::osd(osd);
    mark_stopped(folder.path(), &daemon.name)?;
    if uses_systemd(folder) { begin_stopping_unit(&daemon).await } else { Ok(()) }
}

/// Returns the locked cluster directory, and whether this call purged the OSD, rather than another command.
async fn purge_when_safe(
    launcher: &mut Launcher<'_>,
    options: &DiskOptions,
    drain: &Drain<'_>,
    is_local: bool,
) -> Result<(Folder, bool)> {
    let osd = options.osd;
    loop {
        let exists = drain.wait_until_safe(launcher).await?;
        // The lock keeps `ika up` from starting the OSD between the purge and the removal of its store.
        let folder = match Folder::open(&options.data) {
            Err(error) if error.is::<Locked>() => continue,
            opened => opened?,
        };
        if !exists {
            return Ok((folder, false));
        }
        let process = if is_local { process_of(&folder, osd)? } else { None };
        // A killed process serves nothing, even if a disk that hangs keeps it from ending.
        let state = drain.state(process.is_some_and(|process| !process.is_ending()));
        let step = state.next_step();
        match step {
            Step::MarkOut => bail!(Error::exists(format!("osd.{osd} has been marked in again, so it is not retired"))),
            Step::Stop => {
                // An OSD that is down has no shutdown notice to send, and its store is no longer needed.
                if let Some(process) = process.filter(|_| !state.is_up) {
                    prevent_restart(&folder, osd).await?;
                    process.signal(Signal::SIGKILL)?;
                }
                stop_if_running(launcher, &folder, osd).await?;
            }
            Step::AwaitDown | Step::Purge if process.is_some() => prevent_restart(&folder, osd).await?,
            Step::AwaitDown | Step::Purge => {}
        }
        if step != Step::Purge {
            drop(folder);
            let down = tokio::time::timeout(READY_TIMEOUT, drain.cluster.wait_for(|map| !map.is_up(osd))).await;
            down.with_context(|| format!("osd.{osd} is still up; stop its process and repeat the command"))??;
            continue;
        }
        let arguments = [("id", &*osd.to_string()), ("yes_i_really_mean_it", "true")];
        match command(drain.cluster, "osd purge", &arguments).await {
            Ok(_) => return Ok((folder, true)),
            Err(error) if drain.is_safe().await? => return Err(error),
            // The cluster changed after the last check.
            Err(_) => {}
        }
    }
}

/// Erases the store of an OSD that was purged safely. Returns the device, if there is one and it was erased.
async fn destroy_store(launcher: &mut Launcher<'_>, folder: &mut Folder, osd: OsdId) -> Result<Option<PathBuf>> {
    launcher.say(&format!("purged osd.{osd}"));
    let mut erased = None;
    if !release_disk(launcher, folder, osd).await? {
        let disk = folder.medium(osd).device().map_or_else(|| folder.osd_directory(osd), Path::to_owned);
        launcher.say(&format!("{} was not erased, and still has the data of osd.{osd}", disk.display()));
        if let Some((uuid, volumes)) = folder.volumes(osd) {
            if let Some(device) = &volumes.db_device {
                launcher.say(&format!("the metadata partition of OSD {uuid} remains on {}", device.display()));
            }
            if volumes.encrypted {
                launcher.say(&format!("the dm-crypt mappings of OSD {uuid} stay open until the host restarts"));
            }
        }
    } else if let Some((uuid, _)) = folder.volumes(osd) {
        erased = erase(launcher, folder, uuid).await;
    } else if folder.medium(osd).device().is_some() {
        // `locate` returns only a device that carries this OSD's label. The path may belong to the replacement by now.
        let block = folder.block_path(osd);
        let device = match locate(folder, &mut Survey::new(launcher.program), &[], osd).await {
            Location::InPlace => Ok(fs::read_link(&block).map_or(block, |target| folder.osd_path(osd).join(target))),
            Location::Moved(device) => Ok(device),
            Location::Missing(_) => Err(anyhow::anyhow!("no readable device carries its label")),
        };
        match device.and_then(|device| erase_label(&device).map(|()| device)) {
            Ok(device) => erased = Some(device),
            Err(error) => launcher.say(&format!("the disk of osd.{osd} was not erased: {error:#}")),
        }
    }
    // Renamed first, so that a crash cannot leave part of a store under an id that the monitors will reuse.
    let aside = folder.set_aside(osd)?;
    folder.remove_osd(osd)?;
    match aside.as_ref().map(|path| (path, fs::remove_dir_all(path))) {
        Some((path, Err(error))) if error.kind() != ErrorKind::NotFound => {
            Err(error).with_context(|| format!("delete {}", path.display()))
        }
        _ => Ok(erased),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn a_repeated_replacement_needs_the_same_device_or_size() {
        let directory = tempfile::tempdir().unwrap();
        let [device, link] = ["device", "by-id"].map(|name| directory.path().join(name));
        fs::write(&device, "").unwrap();
        symlink(&device, &link).unwrap();
        assert!(is_same_medium(&Medium::Device(device), &Medium::Device(link)));
        let is_same = |bytes| is_same_medium(&Medium::SizeBytes(1 << 30), &Medium::SizeBytes(bytes));
        assert_eq!([is_same(1 << 30), is_same(2 << 30)], [true, false]);
    }

    #[test]
    fn only_a_linked_data_directory_is_reported_as_kept() {
        let directory = tempfile::tempdir().unwrap();
        let [data, link] = ["osd-uuid", "osd.1"].map(|name| directory.path().join(name));
        fs::create_dir(&data).unwrap();
        symlink(&data, &link).unwrap();
        assert_eq!([linked_directory(&data), linked_directory(&link)], [None, Some(data)]);
    }
}
