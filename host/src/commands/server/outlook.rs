//! Tells what the new directories of a server do to its usable space and its safety, before they get OSDs.
//!
//! The figures are estimates from the file systems, for the default replica count. The monitors' planner decides about
//! the replicas, and `ika df` has the figure afterwards (decision 0830).

use std::{
    fs,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result};
use platform::storage::{Disk, probe};
use protection::{FULL_SIZE, halves_usable_space};
use types::format_size;

use super::directories::{Directories, MainState, device_of};
use crate::{
    directory::folder::Folder,
    startup::sequence::is_only_monitor,
    system::space::{by_file_system, existing_ancestor},
};

/// The free space that a growing store leaves to the other users of its file system.
const KEPT_BYTES: u64 = 640 << 20;
/// The default full ratio.
const FULL_PERCENT: u64 = 95;

/// What each of some directories can hold in all, the largest first.
struct Layout {
    capacities: Vec<u64>,
    /// Whether each directory is known to have disks of its own.
    has_separate_disks: bool,
}

impl Layout {
    /// `stores` are the data directories of the existing OSDs, as paths without links.
    fn measure(directories: &[&Path], stores: &[PathBuf]) -> Result<Self> {
        let mut capacities = Vec::new();
        for (free, sharers) in by_file_system(directories.iter().copied())? {
            let held = stores.iter().filter(|store| sharers.iter().any(|directory| store.starts_with(directory)));
            let bytes = held.map(|store| allocated_bytes(store)).sum::<u64>() + free.bytes().saturating_sub(KEPT_BYTES);
            capacities.extend(sharers.iter().map(|_| bytes / 100 * FULL_PERCENT / sharers.len() as u64));
        }
        capacities.sort_by(|left, right| right.cmp(left));
        let mut disks = Vec::new();
        for directory in directories {
            let found = probe(&existing_ancestor(directory)?);
            disks.extend(found.with_context(|| format!("inspect {}", directory.display()))?.disks);
        }
        disks.sort();
        let has_separate_disks = disks.windows(2).all(|pair| pair[0] != pair[1])
            && !disks.iter().any(|disk| matches!(disk, Disk::Unidentified(_)));
        Ok(Self { capacities, has_separate_disks })
    }

    fn replicas(&self) -> usize {
        self.capacities.len().min(FULL_SIZE as usize)
    }

    /// No directory holds two replicas of an object, so the largest ones may not fill up.
    fn usable_bytes(&self, replicas: usize) -> u64 {
        let without_largest = |count: usize| self.capacities[count..].iter().sum::<u64>() / (replicas - count) as u64;
        (0..replicas).map(without_largest).min().unwrap_or(0)
    }

    /// Whether the planner withholds the replica that follows this many, because it would halve the usable space.
    fn withholds_replica_after(&self, replicas: usize) -> bool {
        halves_usable_space(self.capacities[replicas - 1], self.usable_bytes(replicas + 1))
    }

    fn describe(&self, replicas: usize) -> String {
        let (count, safety) = match (replicas, self.has_separate_disks) {
            (1, _) => ("1 replica".to_owned(), "the loss of any one disk loses data"),
            (_, false) => (format!("{replicas} replicas"), "directories may share a disk, whose loss can lose data"),
            (2, true) => ("2 replicas".to_owned(), "the data survives the loss of one disk"),
            (_, true) => (format!("{replicas} replicas"), "the data survives the loss of two disks"),
        };
        format!("about {} usable with {count}; {safety}", format_size(self.usable_bytes(replicas)))
    }
}

/// The space of the files in an OSD's data directory. The files of a failed disk count as empty.
fn allocated_bytes(store: &Path) -> u64 {
    let files = fs::read_dir(store).into_iter().flatten().flatten().filter_map(|entry| entry.metadata().ok());
    files.map(|file| file.blocks() * 512).sum()
}

/// A new server has no `before`, and starts with all its replicas.
fn compare(before: Option<&Layout>, after: &Layout) -> Vec<String> {
    let wanted = after.replicas();
    let mut steps = before.map_or(1, Layout::replicas)..wanted;
    let withheld = steps.find(|replicas| after.withholds_replica_after(*replicas));
    let mut lines = Vec::from_iter(before.map(|before| format!("  before: {}", before.describe(before.replicas()))));
    match withheld.filter(|_| before.is_some()) {
        None => {
            lines.push(format!("  after:  {}", after.describe(wanted)));
            lines.extend(withheld.map(|_| "  warning: the smallest disk limits the usable space".to_owned()));
        }
        Some(replicas) => lines.extend([
            format!("  after:  {}", after.describe(replicas)),
            "  warning: a further replica would more than halve the usable space, so it needs the protection goal \
             `ika protection set disk`"
                .to_owned(),
            format!("  with that goal: {}", after.describe(wanted)),
        ]),
    }
    lines
}

/// A mistyped path or a missing mount would give a server on other disks an OSD on the system disk.
fn warn_of_system_disk(main: &Path, new: &[&Path]) -> Vec<String> {
    let is_on_root = |path: &Path| device_of(path) == device_of(Path::new("/"));
    let suspects = new.iter().filter(|path| is_on_root(path) && !is_on_root(main)).map(|path| path.display());
    suspects.map(|path| format!("  warning: {path} is on the root file system; check its name and its mount")).collect()
}

/// The lines of a note. It is empty if no further directory is new, or if a new one only replaces a missing one.
pub(super) fn of_new_directories(directories: &Directories, folder: Option<&Folder>) -> Result<Vec<String>> {
    let (all, empty): (Vec<&Path>, Vec<&Path>) = (directories.all().collect(), directories.empty().collect());
    let labelled = directories.labelled()?.len();
    let is_incomplete = folder.is_some_and(|folder| folder.directories().len() > labelled);
    if empty.is_empty() || is_incomplete || directories.state == MainState::Lost {
        return Ok(Vec::new());
    }
    let names: Vec<String> = empty.iter().map(|path| path.display().to_string()).collect();
    let heading = format!("NOTE: adding {}", names.join(", "));
    let folder = folder.filter(|folder| folder.is_founded());
    if folder.is_some_and(|folder| !is_only_monitor(folder)) {
        return Ok(vec![format!("{heading} to a cluster of several hosts; `ika df` then shows the usable space")]);
    }
    let stores =
        folder.into_iter().flat_map(|folder| folder.osds().into_iter().map(|osd| folder.shown_block_path(osd)));
    let stores: Vec<PathBuf> = stores.map(|block| block.with_file_name("")).collect();
    let present: Vec<&Path> = all.iter().copied().filter(|path| !empty.contains(path)).collect();
    let before = folder.map(|_| Layout::measure(&present, &stores)).transpose()?;
    let mut lines = compare(before.as_ref(), &Layout::measure(&all, &stores)?);
    lines.extend(warn_of_system_disk(&directories.main, &empty));
    Ok([format!("{heading}; with the default replicas on this host alone:")].into_iter().chain(lines).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn disks(gibibytes: &[u64]) -> Layout {
        Layout { capacities: gibibytes.iter().map(|size| size << 30).collect(), has_separate_disks: true }
    }

    #[test]
    fn no_disk_counts_for_more_than_one_replica() {
        let usable = |sizes: &[u64], replicas| disks(sizes).usable_bytes(replicas) >> 30;
        assert_eq!([1, 2].map(|replicas| usable(&[50, 2], replicas)), [52, 2]);
        assert_eq!([2, 3].map(|replicas| usable(&[100, 30, 30, 30], replicas)), [90, 45]);
        assert_eq!(usable(&[30; 4], 3), 40);
    }

    #[test]
    fn a_new_directory_on_the_system_disk_is_named_unless_the_server_is_there() {
        let (other, missing) = (Path::new("/proc"), Path::new("/mistyped-mount/ika"));
        assert!(warn_of_system_disk(other, &[other, missing]).concat().contains("/mistyped-mount/ika is on the root"));
        assert!(warn_of_system_disk(Path::new("/"), &[missing]).is_empty());
    }

    #[test]
    fn the_note_has_the_space_and_the_safety_before_and_after() {
        assert_eq!(
            compare(Some(&disks(&[50])), &disks(&[50, 25])),
            [
                "  before: about 50 GiB usable with 1 replica; the loss of any one disk loses data",
                "  after:  about 25 GiB usable with 2 replicas; the data survives the loss of one disk",
            ]
        );
        let small = compare(Some(&disks(&[50])), &disks(&[50, 24]));
        assert!(small[1].contains("74 GiB usable with 1 replica") && small[2].contains("warning"), "{small:?}");
        assert!(small[3].contains("24 GiB usable with 2 replicas"), "{small:?}");
        let new = compare(None, &Layout { has_separate_disks: false, ..disks(&[50, 2]) });
        assert!(new[0].contains("2 GiB usable with 2 replicas; directories may share") && new[1].contains("warning"));
    }
}
