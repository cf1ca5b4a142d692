//! Compares the directories on the command line with those that `ika.toml` records.
//!
//! If the first directory and another one are missing, the start is refused, because the other one may have the newest
//! data; `--degraded` gives up both. If a lost directory may have the only replica of some writes, the server names the
//! data that waits, and only `ika osd lost` gives those writes up. A directory that returns before its OSD is purged
//! needs `ika osd in`. A cluster key that was rotated in the last seconds before the loss has no copy yet.

use std::collections::{BTreeMap, BTreeSet};

use super::{Flags, Refusal};

/// A directory on the command line.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Directory {
    pub name: String,
    pub content: Content,
    /// Why it looks like the mount point of a missing disk.
    pub unmounted: Option<String>,
    pub device: Option<u64>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Content {
    Empty,
    /// It has `ika.toml`. `version` is the cluster and the revision of that file, and `osd` the UUID in a label that is
    /// left from the time as a further directory.
    Cluster {
        version: Option<(String, Option<u64>)>,
        osd: Option<String>,
    },
    /// It has the label of an OSD.
    Osd {
        cluster: String,
        uuid: String,
        has_data: bool,
    },
    /// The cause, such as a file system that has turned read-only after an error.
    Unusable(String),
    /// Like `Unusable`, but it has `ika.toml`.
    UnusableCluster(String),
}

impl Directory {
    pub(super) fn osd(&self) -> Option<&String> {
        match &self.content {
            Content::Cluster { osd, .. } => osd.as_ref(),
            Content::Osd { uuid, .. } => Some(uuid),
            Content::Empty | Content::Unusable(_) | Content::UnusableCluster(_) => None,
        }
    }

    fn check_mounted(&self) -> Result<(), Refusal> {
        self.unmounted.clone().map_or(Ok(()), |cause| Err(Refusal::Unmounted(cause)))
    }
}

/// What `ika.toml` says about the OSDs.
#[derive(Debug, Clone, Default)]
pub struct Record {
    pub cluster: String,
    pub is_founded: bool,
    pub further: Vec<FurtherOsd>,
    /// The OSDs without a further directory, also the lost ones.
    pub own: Vec<OwnOsd>,
    /// The OSDs whose loss the operator has accepted.
    pub lost: BTreeSet<u32>,
    /// Only in a copy: the cluster directory that the copy belongs to, if that still works.
    pub intact_original: Option<String>,
}

#[derive(Debug, Clone)]
pub struct FurtherOsd {
    pub uuid: String,
    pub id: Option<u32>,
    pub last_seen: String,
}

#[derive(Debug, Clone, Copy)]
pub struct OwnOsd {
    pub id: u32,
    pub medium: Medium,
    pub has_store: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Medium {
    File,
    Device,
    /// The OSD keeps nothing in the cluster directory.
    Partitions,
}

impl Record {
    /// The further OSDs that have not been given up, and whose directories are not among these.
    fn missing<'a>(&'a self, given: &'a [Directory]) -> impl Iterator<Item = &'a FurtherOsd> {
        self.further.iter().filter(|osd| !is_given(given, osd) && osd.id.is_none_or(|id| !self.lost.contains(&id)))
    }
}

fn is_given(directories: &[Directory], osd: &FurtherOsd) -> bool {
    directories.iter().any(|directory| directory.osd() == Some(&osd.uuid))
}

/// What the cluster directory holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MainState {
    /// Nothing yet, like all other directories.
    New,
    /// A cluster.
    Present,
    /// Nothing, or only an OSD. The directory takes the place of a lost cluster directory.
    Lost,
}

/// The cluster directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Main {
    pub index: usize,
    pub state: MainState,
}

fn first_unusable(directories: &[Directory]) -> Option<String> {
    directories.iter().find_map(|directory| match &directory.content {
        Content::Unusable(cause) => Some(cause.clone()),
        _ => None,
    })
}

/// Chooses the cluster directory among at least one.
pub fn locate(directories: &[Directory], flags: Flags) -> Result<Main, Refusal> {
    for directory in directories {
        if let Content::UnusableCluster(cause) = &directory.content {
            return Err(Refusal::Inaccessible(cause.clone()));
        }
    }
    let mut clusters = directories.iter().enumerate().filter_map(|(index, directory)| match &directory.content {
        Content::Cluster { version, .. } => Some((index, version)),
        _ => None,
    });
    if let Some((index, first)) = clusters.next() {
        let Some((other, second)) = clusters.next() else { return Ok(Main { index, state: MainState::Present }) };
        let versions = first.as_ref().zip(second.as_ref()).filter(|(a, b)| a.0 == b.0 && a.1 != b.1);
        let names = [index, other].map(|index| directories[index].name.clone());
        return Err(Refusal::TwoClusters { names, newer: versions.map(|(a, b)| usize::from(b.1 > a.1)) });
    }
    let empty = directories.iter().position(|directory| directory.content == Content::Empty);
    match (directories.iter().position(|directory| directory.osd().is_some()), first_unusable(directories)) {
        (Some(labelled), _) if flags.accept_loss => {
            Ok(Main { index: empty.unwrap_or(labelled), state: MainState::Lost })
        }
        (_, Some(cause)) => Err(Refusal::Inaccessible(cause)),
        (Some(labelled), None) => Err(Refusal::FirstMissing(directories[labelled].name.clone())),
        (None, None) => Ok(Main { index: 0, state: MainState::New }),
    }
}

pub(super) fn check_new(directories: &[Directory], main: Main, flags: Flags) -> Result<(), Refusal> {
    if flags.no_create {
        return Err(Refusal::NoCreate(directories[main.index].name.clone()));
    }
    if flags.accept_loss {
        return Err(Refusal::NothingToContinue);
    }
    directories.iter().try_for_each(Directory::check_mounted)
}

/// Refuses to replace a cluster directory that is not lost, or with a `copy` that may be outdated.
pub(super) fn check_replacement(
    directories: &[Directory],
    main: Main,
    copy: &Record,
    flags: Flags,
) -> Result<(), Refusal> {
    directories[main.index].check_mounted()?;
    if let Some(original) = &copy.intact_original {
        return Err(Refusal::FirstNotLost(original.clone()));
    }
    // A directory that was left out of the last starts has old keys and maps, and cannot tell.
    match copy.missing(directories).find(|osd| osd.id.is_some() && !flags.degraded) {
        Some(osd) => Err(Refusal::MoreMissing(osd.last_seen.clone())),
        None => Ok(()),
    }
}

/// Refuses directories of other clusters and of removed OSDs, and a start that lacks a directory.
pub fn check_members(directories: &[Directory], main: Main, record: &Record, flags: Flags) -> Result<(), Refusal> {
    let tolerates_missing = flags.degraded || flags.accept_loss;
    if let Some(cause) = first_unusable(directories).filter(|_| !tolerates_missing) {
        return Err(Refusal::Unusable(cause));
    }
    let others = || directories.iter().enumerate().filter(|(index, _)| *index != main.index).map(|(_, other)| other);
    // The mount point of a dead disk may stand in for it in a degraded start.
    others()
        .filter(|other| other.content == Content::Empty && !flags.degraded)
        .try_for_each(Directory::check_mounted)?;
    let mut seen = BTreeMap::new();
    for Directory { name, content, .. } in others() {
        let Content::Osd { cluster, uuid, has_data } = content else { continue };
        if *cluster != record.cluster {
            return Err(Refusal::OtherCluster { name: name.clone(), cluster: cluster.clone() });
        }
        if let Some(other) = seen.insert(uuid, name) {
            return Err(Refusal::SameOsd([name.clone(), other.clone()]));
        }
        if *has_data && record.further.iter().all(|osd| osd.uuid != *uuid) {
            return Err(Refusal::UnknownOsd { name: name.clone(), main: directories[main.index].name.clone() });
        }
    }
    match record.missing(directories).next().filter(|_| !tolerates_missing) {
        Some(osd) => Err(Refusal::OsdMissing { id: osd.id, last_seen: osd.last_seen.clone() }),
        None => Ok(()),
    }
}

/// Keeps a degraded start from creating an OSD on the mount point of a missing disk. That OSD would fill the file system
/// below, and disappear when the disk is mounted again.
pub(super) fn plan_omissions(
    directories: &[Directory],
    main: Main,
    record: &Record,
    root_device: Option<u64>,
    flags: Flags,
) -> Vec<(usize, String)> {
    let omission = |(index, directory): (usize, &Directory)| {
        let Directory { name, content: Content::Empty, unmounted, device } = directory else { return None };
        let is_awaited = !flags.accept_loss && record.missing(directories).any(|osd| osd.last_seen == *name);
        let is_shared = [None, root_device, directories[main.index].device].contains(device);
        let shared =
            || format!("{name} is empty and has no disk of its own, so it gets an OSD only with --accept-loss");
        Some((index, unmounted.clone().or_else(|| (is_awaited && is_shared).then(shared))?))
    };
    directories.iter().enumerate().filter(|_| flags.degraded).filter_map(omission).collect()
}

/// What `ika.toml` must say about the lost OSDs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Losses {
    /// Replaces [`Record::lost`].
    pub lost: BTreeSet<u32>,
    /// The UUIDs of the missing directories whose OSDs have no id yet, and are given up.
    pub forgotten: Vec<String>,
    /// Whether the cluster directory has lost its last OSD, and gets a new one.
    pub needs_osd: bool,
}

impl Losses {
    pub(super) fn plan(directories: &[Directory], record: &Record, flags: Flags) -> Self {
        let (mut lost, mut forgotten) = (record.lost.clone(), Vec::new());
        for osd in &record.further {
            match (osd.id, is_given(directories, osd)) {
                (Some(id), true) => lost.retain(|other| *other != id),
                (Some(id), false) if flags.accept_loss => lost.extend([id]),
                (None, false) if flags.accept_loss => forgotten.push(osd.uuid.clone()),
                _ => {}
            }
        }
        lost.retain(|id| !record.own.iter().any(|osd| osd.id == *id && osd.has_store));
        let in_main =
            record.own.iter().filter(|osd| osd.medium != Medium::Partitions && !record.lost.contains(&osd.id));
        let (gone, intact): (Vec<&OwnOsd>, Vec<_>) =
            in_main.partition(|osd| flags.accept_loss && record.is_founded && !osd.has_store);
        let has_file = |osds: &[&OwnOsd]| osds.iter().any(|osd| osd.medium == Medium::File);
        lost.extend(gone.iter().map(|osd| osd.id));
        Self { lost, forgotten, needs_osd: has_file(&gone) && !has_file(&intact) }
    }
}
