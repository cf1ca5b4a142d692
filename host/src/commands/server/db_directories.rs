//! Keeps the journals and the metadata of a server's OSDs on faster disks: `ika server --db-dir`.
//!
//! Such an OSD has the directory `db-UUID` in a DB directory. The only record of that is the link `db` in its data
//! directory.
//!
//! An SSD, or a RAID array, takes one OSD with two data disks or the erasure code 2+1, and two OSDs with three or more
//! data disks. There is no limit with one data disk, or with a goal `host` or `room` that is met. The operator removes
//! the `db-UUID` of a purged OSD.
//!
//! Invariants
//! 1. The links lead only into the DB directories that the server was given, so a copy never uses its original's.
//! 2. No OSD is created on a DB directory whose disk could then take all copies of an object, unless the goal is `none`.

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, bail, ensure};
use client::Cluster;
use platform::{
    durable::Replacement,
    storage::{Disk, probe},
};
use protection::{FULL_SIZE, Level, configured_size};
use types::{OsdId, Release, Uuid};

use super::{
    ServerOptions,
    directories::{Directories, MainState, check_writable, resolve},
    mounts::check_mounted,
};
use crate::{
    daemons::{
        keys::{connect_as_host, monitor_config},
        launch::{Launcher, READY_TIMEOUT},
        osds::is_created,
    },
    directory::{
        added_osds::{AddedOsd, GROWING, GROWING_BYTES_MIN, Medium},
        folder::Folder,
    },
    system::{
        monitor_commands::{command, connect},
        space::{check_room, existing_ancestor},
    },
};

const LINK: &str = "db";

type Disks = BTreeSet<Disk>;

fn disks_of(path: &Path) -> Result<Disks> {
    Ok(probe(&existing_ancestor(path)?).with_context(|| format!("inspect {}", path.display()))?.disks)
}

fn given(options: &ServerOptions) -> Result<Vec<PathBuf>> {
    options.db_directories.iter().map(|path| resolve(path)).collect()
}

/// The disks of a server's OSDs.
#[derive(Default)]
struct Layout {
    /// The data and the DB of each OSD that exists.
    existing: Vec<[Disks; 2]>,
    /// The data of each new OSD.
    new: Vec<Disks>,
}

impl Layout {
    /// Whether the server survives no disk, wherever its journals are.
    fn has_one_data_disk(&self) -> bool {
        let all = || self.existing.iter().map(|[data, _]| data).chain(&self.new);
        all().flatten().any(|disk| all().all(|disks| disks.contains(disk)))
    }

    /// Gives each new OSD the DB directory whose disk the fewest other OSDs need. The pools survive the loss of
    /// `tolerated` OSDs.
    fn assign(&self, directories: &[(PathBuf, Disks)], tolerated: usize) -> Result<Vec<PathBuf>> {
        let mut needs: Vec<Disks> = self.new.clone();
        needs.extend(self.existing.iter().map(|[data, db]| data | db));
        let mut chosen = Vec::new();
        for osd in 0..self.new.len() {
            let own = std::mem::take(&mut needs[osd]);
            let users = |disks: &Disks| 1 + needs.iter().filter(|other| !other.is_disjoint(disks)).count();
            let (path, disks) = directories.iter().min_by_key(|(_, disks)| users(disks)).context("no DB directory")?;
            ensure!(
                users(disks) <= tolerated,
                "invalid --db-dir {}: {} OSDs would fail with its disk, and the data survives the loss of only \
                 {tolerated}; add a --db-dir on another disk",
                path.display(),
                users(disks)
            );
            needs[osd] = &own | disks;
            chosen.push(path.clone());
        }
        Ok(chosen)
    }

    /// [`Self::assign`] on the given directories, which must have room for their new OSDs.
    fn place(&self, options: &ServerOptions, tolerated: usize) -> Result<Vec<PathBuf>> {
        let directories = given(options)?.into_iter().map(|path| disks_of(&path).map(|disks| (path, disks)));
        let chosen = self.assign(&directories.collect::<Result<Vec<_>>>()?, tolerated)?;
        for path in &chosen {
            check_writable(path)?;
            check_mounted(path)?;
            check_room(path, chosen.iter().filter(|other| *other == path).count() as u64 * GROWING_BYTES_MIN)?;
        }
        Ok(chosen)
    }
}

/// Refuses a DB directory that overlaps a data directory, and an unsafe layout of a new server. Changes nothing.
pub(super) fn check(directories: &Directories, options: &ServerOptions) -> Result<()> {
    for path in given(options)? {
        if let Some(data) = directories.all().find(|data| path.starts_with(data) || data.starts_with(&path)) {
            bail!("{} and --db-dir {} overlap: expected separate directories", data.display(), path.display());
        }
    }
    if directories.state != MainState::New || options.db_directories.is_empty() {
        return Ok(());
    }
    let layout = Layout { new: directories.all().map(disks_of).collect::<Result<_>>()?, ..Layout::default() };
    let replicas = layout.new.len().min(FULL_SIZE as usize);
    layout.place(options, if layout.has_one_data_disk() { usize::MAX } else { replicas - 1 }).map(drop)
}

/// The OSDs that have a store in a directory of this start.
fn existing_osds(folder: &Folder) -> impl Iterator<Item = OsdId> {
    folder.osds().into_iter().filter(|osd| folder.detached_directory(*osd).is_none() && is_created(folder, *osd))
}

fn new_osds(folder: &Folder) -> Vec<Uuid> {
    let is_new = |osd: &&AddedOsd| {
        osd.medium == Medium::SizeBytes(GROWING)
            && osd.id.is_none_or(|id| {
                !folder.lost_osds().contains(&id) && folder.detached_directory(id).is_none() && !is_created(folder, id)
            })
    };
    folder.added_osds().iter().filter(is_new).map(|osd| osd.uuid).collect()
}

/// Points the links of the existing OSDs at the given DB directories, and refuses a start that lacks one.
pub(super) fn attach(folder: &Folder, options: &ServerOptions, launcher: &mut Launcher<'_>) -> Result<()> {
    let given = given(options)?;
    let mut unused: BTreeSet<&PathBuf> = given.iter().collect();
    let mut missing = Vec::new();
    for osd in existing_osds(folder) {
        let Some(name) = folder.added_osd(osd).map(|record| format!("db-{}", record.uuid)) else { continue };
        let link = folder.osd_path(osd).join(LINK);
        let Some(former) = fs::read_link(&link).ok().filter(|target| target.ends_with(&name)) else { continue };
        let holders: BTreeSet<&PathBuf> = given.iter().filter(|path| path.join(&name).exists()).collect();
        unused.retain(|path| !holders.contains(path));
        let target = match Vec::from_iter(holders)[..] {
            [only] => only.join(&name),
            [one, other, ..] => {
                bail!("{} and {} hold the DB of osd.{osd}: one is a copy", one.display(), other.display())
            }
            [] if options.degraded => Path::new("not-given").join(&name),
            [] => {
                missing.push(lacks_db(folder, osd, &name));
                continue;
            }
        };
        if target != former {
            Replacement::of(&link).link(&target).with_context(|| format!("link {}", link.display()))?;
        }
    }
    ensure!(missing.is_empty(), "{}", missing.join("\n"));
    for path in unused.into_iter().filter(|_| new_osds(folder).is_empty()) {
        launcher.say(&format!("warning: no OSD uses --db-dir {}; only a new OSD can", path.display()));
    }
    Ok(())
}

/// The DBs of all OSDs. Refuses one that exists outside the given DB directories.
pub(super) fn find_all(folder: &Folder, options: &ServerOptions) -> Result<Vec<PathBuf>> {
    let (given, mut found) = (given(options)?, Vec::new());
    for osd in folder.added_osds() {
        let name = format!("db-{}", osd.uuid);
        let held: Vec<PathBuf> = given.iter().map(|path| path.join(&name)).filter(|path| path.exists()).collect();
        let linked = osd.id.and_then(|id| fs::read_link(folder.osd_path(id).join(LINK)).ok());
        if let Some(path) = linked.filter(|path| held.is_empty() && path.ends_with(&name) && path.exists()) {
            bail!("{} belongs to this server too: expected its directory as --db-dir", path.display());
        }
        found.extend(held);
    }
    Ok(found)
}

fn lacks_db(folder: &Folder, osd: OsdId, name: &str) -> String {
    format!(
        "no --db-dir holds {name}, the journal and metadata of osd.{osd}; mount its disk and name the directory. \
         If it is lost, empty {} and start with --accept-loss; --degraded starts without osd.{osd} for now",
        folder.osd_directory(osd).display()
    )
}

/// Chooses the DB directories of the OSDs that this start creates. After a refusal, their directories can be omitted.
pub(super) async fn assign_new_osds(
    folder: &mut Folder,
    options: &ServerOptions,
    launcher: &mut Launcher<'_>,
) -> Result<()> {
    let new = if options.db_directories.is_empty() { Vec::new() } else { new_osds(folder) };
    if new.is_empty() {
        return Ok(());
    }
    match choose(folder, options, &new).await {
        Ok(chosen) => {
            launcher.db_directories = new.into_iter().zip(chosen).collect();
            Ok(())
        }
        Err(refusal) => {
            let unnumbered = folder.added_osds().iter().filter(|osd| osd.id.is_none()).map(|osd| osd.uuid);
            let has_monitor = |osd: &Uuid| folder.disk_monitors().directories.values().any(|other| other == osd);
            let unused: Vec<Uuid> =
                unnumbered.filter(|osd| folder.directories().contains_key(osd) && !has_monitor(osd)).collect();
            unused.into_iter().try_for_each(|osd| folder.forget_directory(osd)).and(Err(refusal))
        }
    }
}

async fn choose(folder: &Folder, options: &ServerOptions, new: &[Uuid]) -> Result<Vec<PathBuf>> {
    // A cluster directory that has been recreated has no key of its host yet.
    let monitor = folder.monitors().next().map(|(name, _)| monitor_config(folder, name));
    let cluster = match monitor {
        Some(config) => connect(&config, READY_TIMEOUT).await,
        None => connect_as_host(folder, READY_TIMEOUT).await,
    };
    let cluster = cluster.context("connect to the monitors")?;
    ensure!(
        cluster.map().daemons_support(Release::SIXTH),
        "--db-dir needs require_osd_release 6; finish the upgrade without the new directories first"
    );
    let mut layout = Layout::default();
    for osd in existing_osds(folder) {
        layout.existing.push([disks_of(&folder.block_path(osd))?, disks_of(&folder.osd_path(osd).join(LINK))?]);
    }
    for osd in new {
        layout.new.push(disks_of(folder.directories().get(osd).map_or(folder.path(), PathBuf::as_path))?);
    }
    layout.place(options, tolerated_osds(folder, &cluster, &layout).await?)
}

/// How many OSDs of this host may fail together without breaking the protection goal.
async fn tolerated_osds(folder: &Folder, cluster: &Cluster, layout: &Layout) -> Result<usize> {
    let (protection, map) = (command(cluster, "protection", &[]).await?, cluster.map());
    let is_free = match protection["goal"].as_str() {
        Some("none") => protection["goal_stated"] == true || layout.has_one_data_disk(),
        // The loss of the whole host is covered.
        Some(goal) if Level::by_name(goal) >= Some(Level::Host) => protection["goal_met"] == true,
        _ => false,
    };
    if is_free {
        return Ok(usize::MAX);
    }
    let elsewhere = map.osds.values().filter(|osd| osd.up && osd.host != folder.host_name()).count();
    let osds = u32::try_from(layout.existing.len() + layout.new.len() + elsewhere)?;
    let present = configured_size(&map).unwrap_or(FULL_SIZE);
    let planned = counted_replicas(present, cluster.record(client::records::REDUCED_POOL_SIZE).exists().await?);
    let spare_copies = map.pools.values().map(|pool| {
        let size = if pool.size == present && pool.erasure().is_none() { planned } else { pool.size };
        size.min(osds).saturating_sub(pool.data_shards())
    });
    Ok(spare_copies.min().unwrap_or(planned.min(osds) - 1).max(1) as usize)
}

/// A further replica may not fit, so it counts only for data that has no protection to lose.
fn counted_replicas(present: u32, will_grow: bool) -> u32 {
    if will_grow && present == 1 { FULL_SIZE } else { present }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn disk(name: char) -> Disks {
        [Disk::Named(name.into())].into()
    }

    /// Each letter is a disk. Returns the DB disks of the new OSDs, if the layout is accepted.
    fn assign(existing: &[[char; 2]], new: &str, fast: &str, tolerated: usize) -> Option<String> {
        let existing = existing.iter().map(|disks| disks.map(disk)).collect();
        let directories: Vec<_> = fast.chars().map(|name| (PathBuf::from(name.to_string()), disk(name))).collect();
        let chosen = Layout { existing, new: new.chars().map(disk).collect() }.assign(&directories, tolerated).ok()?;
        Some(chosen.iter().map(|path| path.display().to_string()).collect())
    }

    #[test]
    fn two_replicas_do_not_rely_on_a_third_that_is_still_to_come() {
        assert_eq!([counted_replicas(1, true), counted_replicas(2, true), counted_replicas(1, false)], [3, 2, 1]);
    }

    #[test]
    fn no_disk_gets_more_osds_than_the_pools_can_lose() {
        assert_eq!(assign(&[], "abcd", "XY", 2).as_deref(), Some("XYXY"));
        assert_eq!(assign(&[], "abcde", "XY", 2), None);
        assert_eq!(assign(&[], "abc", "XX", 2), None, "two directories on one SSD");
        assert_eq!(assign(&[], "ab", "b", 1), None, "the other replica has its data there");
        assert_eq!(assign(&[['a', 'X']], "b", "X", 1), None);
        assert_eq!(assign(&[['a', 'X'], ['b', 'X']], "c", "Xc", 2).as_deref(), Some("c"));
        assert_eq!(assign(&[['a', 'a']], "bc", "X", 2).as_deref(), Some("XX"));
    }
}
