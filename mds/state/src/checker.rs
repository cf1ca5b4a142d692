//! Finds the inconsistencies in a volume's index, from all its keys and their later changes, and proposes repairs.
//!
//! No repair discards file data: an inode without a name goes to `/lost+found`, and a lost inode is rebuilt.

mod incremental;

use std::collections::{BTreeMap, BTreeSet, btree_map};

use crate::{
    FileKind, INO_BITS, Ino, Inode, ROOT,
    format::{self, Entry, Key, RESIDENT_PREFIX, Volume},
    protocol::CheckReport,
};

/// The fields of an inode that follow from the directory entries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Shape {
    pub nlink: u32,
    pub entries: u64,
    pub parent: Ino,
}

/// One step of a repair. The steps must be applied in order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Repair {
    Totals { files: u64, bytes: u64, next_ino: Ino },
    Delete(Vec<u8>),
    Rebuild(Ino, FileKind),
    Reshape(Ino, Shape),
    ForgetXattr(Ino, Vec<u8>),
    Orphan(Ino),
    Attach(Ino),
}

#[derive(Debug, Clone, Copy)]
struct Link {
    directory: Ino,
    position: u64,
    ino: Ino,
    kind: FileKind,
}

#[derive(Debug, Clone, Copy)]
struct Summary {
    kind: FileKind,
    /// `None` for an inode that is rebuilt.
    shape: Option<Shape>,
    /// What the inode adds to the volume's counts of files and bytes.
    usage: (u64, u64),
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Checker {
    /// The seed of the directory hash.
    seed: u64,
    /// The targets of the entries, by directory and position.
    entries: BTreeMap<(Ino, u64), (Ino, FileKind)>,
    inodes: BTreeMap<Ino, Summary>,
    unreadable: BTreeSet<Ino>,
    orphans: BTreeSet<Ino>,
    /// The xattrs that inodes list. [`Self::finish`] keeps those without a value.
    xattrs: BTreeSet<(Ino, Vec<u8>)>,
    /// Whether each stored value of an xattr is readable.
    xattr_values: BTreeMap<(Ino, Vec<u8>), bool>,
    /// The keys to delete, each with its problem.
    invalid: BTreeMap<Vec<u8>, String>,
    report: CheckReport,
    repairs: Vec<Repair>,
}

fn is_number(ino: Ino) -> bool {
    ino != 0 && ino >> INO_BITS == 0
}

impl Checker {
    pub fn new(seed: u64) -> Self {
        Self { seed, ..Self::default() }
    }

    fn found(&mut self, problem: String, repair: Repair) {
        self.report.add_problem(problem);
        self.repairs.push(repair);
    }

    /// Replaces what is known about a key. `None` says that the key was deleted.
    pub fn set(&mut self, key: &[u8], value: Option<&[u8]>) {
        self.invalid.remove(key);
        match (Key::decode(key), value) {
            _ if key.starts_with(RESIDENT_PREFIX) => {}
            (Some(Key::Entry(directory, position)), _) if is_number(directory) => {
                self.set_entry(directory, position, value)
            }
            (Some(Key::Inode(ino)), _) if is_number(ino) => self.set_inode(ino, value),
            (Some(Key::Orphan(ino)), Some(_)) => drop(self.orphans.insert(ino)),
            (Some(Key::Orphan(ino)), None) => drop(self.orphans.remove(&ino)),
            (Some(Key::Xattr(ino, name)), Some(value)) => {
                self.xattr_values.insert((ino, name), format::decode::<Vec<u8>>(value).is_ok());
            }
            (Some(Key::Xattr(ino, name)), None) => drop(self.xattr_values.remove(&(ino, name))),
            (_, Some(_)) => drop(self.invalid.insert(key.to_vec(), format!("unknown key `{}`", key.escape_ascii()))),
            (_, None) => {}
        }
    }

    fn set_entry(&mut self, directory: Ino, position: u64, value: Option<&[u8]>) {
        self.entries.remove(&(directory, position));
        match value.map(format::decode::<Entry>) {
            Some(Ok(Entry { name, ino, kind })) if format::position(self.seed, &name) == position && is_number(ino) => {
                self.entries.insert((directory, position), (ino, kind));
            }
            Some(_) => {
                let problem = format!("directory {directory} has a damaged entry");
                self.invalid.insert(Key::Entry(directory, position).encode(), problem);
            }
            None => {}
        }
    }

    fn set_inode(&mut self, ino: Ino, value: Option<&[u8]>) {
        self.inodes.remove(&ino);
        self.unreadable.remove(&ino);
        self.xattrs.extract_if((ino, Vec::new())..(ino + 1, Vec::new()), |_| true).for_each(drop);
        match value.map(format::decode::<Inode>) {
            Some(Ok(inode)) => {
                let entries = if inode.is_directory() { inode.size } else { 0 };
                let shape = Some(Shape { nlink: inode.nlink, entries, parent: inode.parent });
                self.inodes.insert(ino, Summary { kind: inode.kind, shape, usage: inode.usage() });
                self.xattrs.extend(inode.xattrs.into_iter().map(|name| (ino, name)));
            }
            Some(Err(_)) => drop(self.unreadable.insert(ino)),
            None => {}
        }
    }

    /// `volume` has the totals to verify. Those of a snapshot are never used.
    pub fn finish(mut self, volume: Option<&Volume>) -> (CheckReport, Vec<Repair>) {
        self.report.inodes = (self.inodes.len() + self.unreadable.len()) as u64;
        self.report.entries = self.entries.len() as u64;
        for ((ino, name), is_readable) in std::mem::take(&mut self.xattr_values) {
            if !(is_readable && self.xattrs.remove(&(ino, name.clone()))) {
                let problem = format!("inode {ino} has a stray or damaged xattr `{}`", name.escape_ascii());
                self.invalid.insert(Key::Xattr(ino, name).encode(), problem);
            }
        }
        for (key, problem) in std::mem::take(&mut self.invalid) {
            self.found(problem, Repair::Delete(key));
        }
        let link = |((directory, position), (ino, kind))| Link { directory, position, ino, kind };
        let links: Vec<Link> = std::mem::take(&mut self.entries).into_iter().map(link).collect();
        if let Some(volume) = volume {
            self.compare_totals(volume, &links);
        }
        self.rebuild_inodes(&links);
        let links = self.sound_links(links);
        self.compare_shapes(&links);
        (self.report, self.repairs)
    }

    fn compare_totals(&mut self, volume: &Volume, links: &[Link]) {
        let named = links.iter().flat_map(|link| [link.ino, link.directory]);
        let highest = named.chain(self.inodes.keys().copied()).chain(self.unreadable.iter().copied()).max();
        let files = self.inodes.values().map(|inode| inode.usage.0).sum();
        let bytes = self.inodes.values().map(|inode| inode.usage.1).fold(0, u64::saturating_add);
        let next_ino = volume.next_ino.max(highest.unwrap_or(0) + 1);
        let Volume { files: stored_files, bytes: stored_bytes, next_ino: stored_next, .. } = *volume;
        if (files, bytes, next_ino) != (stored_files, stored_bytes, stored_next) {
            let problem = format!(
                "the volume counts {stored_files} inodes, {stored_bytes} bytes and next inode {stored_next}: \
                 expected {files}, {bytes} and {next_ino}"
            );
            self.found(problem, Repair::Totals { files, bytes, next_ino });
        }
    }

    fn rebuild_inodes(&mut self, links: &[Link]) {
        let directories = links.iter().map(|link| link.directory).chain([ROOT]).map(|ino| (ino, FileKind::Directory));
        let targets = links.iter().map(|link| (link.ino, link.kind));
        let nameless = std::mem::take(&mut self.unreadable).into_iter().map(|ino| (ino, FileKind::File));
        for (ino, kind) in directories.chain(targets).chain(nameless) {
            if let btree_map::Entry::Vacant(vacant) = self.inodes.entry(ino) {
                // The target of a symbolic link and the number of a device are lost with the inode.
                let kind = if kind == FileKind::Directory { kind } else { FileKind::File };
                vacant.insert(Summary { kind, shape: None, usage: (0, 0) });
                let problem = format!("inode {ino} is missing or damaged; its owner, mode and times are lost");
                self.found(problem, Repair::Rebuild(ino, kind));
            }
        }
    }

    /// Drops the entries that have the wrong type, give a directory a second name, or close a cycle.
    fn sound_links(&mut self, links: Vec<Link>) -> Vec<Link> {
        let mut parents = BTreeMap::from([(ROOT, ROOT)]);
        let mut sound = Vec::with_capacity(links.len());
        for link in links {
            let Link { directory, position, ino, kind } = link;
            let mut ancestors =
                std::iter::successors(Some(directory), |ino| parents.get(ino).copied().filter(|_| *ino != ROOT));
            let cause = match kind {
                _ if self.inodes[&directory].kind != FileKind::Directory => "is in an inode that is not a directory",
                _ if self.inodes[&ino].kind != kind => "has the wrong file type",
                FileKind::Directory if parents.contains_key(&ino) => "is a second name of a directory",
                FileKind::Directory if ancestors.any(|ancestor| ancestor == ino) => "closes a cycle of directories",
                _ => {
                    parents.extend((kind == FileKind::Directory).then_some((ino, directory)));
                    sound.push(link);
                    continue;
                }
            };
            let problem = format!("the entry for inode {ino} in directory {directory} {cause}");
            self.found(problem, Repair::Delete(Key::Entry(directory, position).encode()));
        }
        sound
    }

    fn compare_shapes(&mut self, links: &[Link]) {
        // The names of each inode with the directory of the last one, and each directory's entries and subdirectories.
        let mut names = BTreeMap::from([(ROOT, (1u32, ROOT))]);
        let mut contents = BTreeMap::<Ino, (u64, u32)>::new();
        for link in links {
            let (count, parent) = names.entry(link.ino).or_default();
            (*count, *parent) = (count.saturating_add(1), link.directory);
            let (entries, subdirectories) = contents.entry(link.directory).or_default();
            *entries += 1;
            *subdirectories = subdirectories.saturating_add((link.kind == FileKind::Directory).into());
        }
        let mut nameless = Vec::new();
        for (ino, Summary { kind, shape: stored, .. }) in std::mem::take(&mut self.inodes) {
            let (entries, subdirectories) = contents.get(&ino).copied().unwrap_or_default();
            let name = names.get(&ino).copied();
            if name.is_none() && entries == 0 && stored.is_some_and(|shape| shape.nlink == 0) {
                if !self.orphans.contains(&ino) {
                    self.found(format!("deleted inode {ino} is not on the orphan list"), Repair::Orphan(ino));
                }
                continue;
            }
            nameless.extend(name.is_none().then_some(ino));
            let (count, parent) = name.unwrap_or((1, stored.map_or(0, |shape| shape.parent)));
            let expected = match kind {
                FileKind::Directory => Shape { nlink: subdirectories.saturating_add(2), entries, parent },
                _ => Shape { nlink: count, entries: 0, parent: 0 },
            };
            match stored {
                None => self.repairs.push(Repair::Reshape(ino, expected)),
                Some(Shape { nlink, entries, parent }) if stored != Some(expected) => {
                    let problem = format!(
                        "inode {ino} has {nlink} links, {entries} entries and parent {parent}: expected {}, {} and {}",
                        expected.nlink, expected.entries, expected.parent
                    );
                    self.found(problem, Repair::Reshape(ino, expected));
                }
                Some(_) => {}
            }
        }
        for (ino, name) in std::mem::take(&mut self.xattrs) {
            let problem = format!("inode {ino} has lost the value of xattr `{}`", name.escape_ascii());
            self.found(problem, Repair::ForgetXattr(ino, name));
        }
        for ino in nameless {
            self.found(format!("inode {ino} has no name; a repair moves it to /lost+found"), Repair::Attach(ino));
        }
    }
}
