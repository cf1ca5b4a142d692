//! Finds the inconsistencies in a volume's index, from one pass over all keys in order, and proposes repairs.
//!
//! No repair discards file data: an inode without a name goes to `/lost+found`, and a lost inode is rebuilt.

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

#[derive(Debug, Default)]
pub(crate) struct Checker {
    volume: Volume,
    links: Vec<Link>,
    /// The shape is `None` for an inode that is rebuilt.
    inodes: BTreeMap<Ino, (FileKind, Option<Shape>)>,
    unreadable: BTreeSet<Ino>,
    orphans: BTreeSet<Ino>,
    /// The xattrs that inodes list and whose values have not been seen.
    xattrs: BTreeSet<(Ino, Vec<u8>)>,
    files: u64,
    bytes: u64,
    report: CheckReport,
    repairs: Vec<Repair>,
}

impl Checker {
    pub fn new(volume: Volume) -> Self {
        Self { volume, ..Self::default() }
    }

    fn found(&mut self, problem: String, repair: Repair) {
        self.report.add_problem(problem);
        self.repairs.push(repair);
    }

    pub fn visit(&mut self, key: &[u8], value: &[u8]) {
        let is_number = |ino: Ino| ino != 0 && ino >> INO_BITS == 0;
        let problem = match Key::decode(key) {
            _ if key.starts_with(RESIDENT_PREFIX) => return,
            Some(Key::Entry(directory, position)) if is_number(directory) => match format::decode::<Entry>(value) {
                Ok(Entry { name, ino, kind })
                    if format::position(self.volume.seed, &name) == position && is_number(ino) =>
                {
                    self.report.entries += 1;
                    return self.links.push(Link { directory, position, ino, kind });
                }
                _ => format!("directory {directory} has a damaged entry"),
            },
            Some(Key::Inode(ino)) if is_number(ino) => return self.visit_inode(ino, value),
            Some(Key::Orphan(ino)) => {
                self.orphans.insert(ino);
                return;
            }
            Some(Key::Xattr(ino, name)) => {
                if format::decode::<Vec<u8>>(value).is_ok() && self.xattrs.remove(&(ino, name.clone())) {
                    return;
                }
                format!("inode {ino} has a stray or damaged xattr `{}`", name.escape_ascii())
            }
            _ => format!("unknown key `{}`", key.escape_ascii()),
        };
        self.found(problem, Repair::Delete(key.to_vec()));
    }

    fn visit_inode(&mut self, ino: Ino, value: &[u8]) {
        self.report.inodes += 1;
        let Ok(inode) = format::decode::<Inode>(value) else {
            self.unreadable.insert(ino);
            return;
        };
        let (files, bytes) = inode.usage();
        (self.files, self.bytes) = (self.files + files, self.bytes.saturating_add(bytes));
        let entries = if inode.is_directory() { inode.size } else { 0 };
        self.inodes.insert(ino, (inode.kind, Some(Shape { nlink: inode.nlink, entries, parent: inode.parent })));
        self.xattrs.extend(inode.xattrs.into_iter().map(|name| (ino, name)));
    }

    pub fn finish(mut self) -> (CheckReport, Vec<Repair>) {
        let links = std::mem::take(&mut self.links);
        let named = links.iter().flat_map(|link| [link.ino, link.directory]);
        let highest = named.chain(self.inodes.keys().copied()).chain(self.unreadable.iter().copied()).max();
        let (files, bytes) = (self.files, self.bytes);
        let next_ino = self.volume.next_ino.max(highest.unwrap_or(0) + 1);
        let Volume { files: stored_files, bytes: stored_bytes, next_ino: stored_next, .. } = self.volume;
        if (files, bytes, next_ino) != (stored_files, stored_bytes, stored_next) {
            let problem = format!(
                "the volume counts {stored_files} inodes, {stored_bytes} bytes and next inode {stored_next}: \
                 expected {files}, {bytes} and {next_ino}"
            );
            self.found(problem, Repair::Totals { files, bytes, next_ino });
        }
        self.rebuild_inodes(&links);
        let links = self.sound_links(links);
        self.compare_shapes(&links);
        (self.report, self.repairs)
    }

    fn rebuild_inodes(&mut self, links: &[Link]) {
        let directories = links.iter().map(|link| link.directory).chain([ROOT]).map(|ino| (ino, FileKind::Directory));
        let targets = links.iter().map(|link| (link.ino, link.kind));
        let nameless = std::mem::take(&mut self.unreadable).into_iter().map(|ino| (ino, FileKind::File));
        for (ino, kind) in directories.chain(targets).chain(nameless) {
            if let btree_map::Entry::Vacant(vacant) = self.inodes.entry(ino) {
                // The target of a symbolic link and the number of a device are lost with the inode.
                let kind = if kind == FileKind::Directory { kind } else { FileKind::File };
                vacant.insert((kind, None));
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
                _ if self.inodes[&directory].0 != FileKind::Directory => "is in an inode that is not a directory",
                _ if self.inodes[&ino].0 != kind => "has the wrong file type",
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
        for (ino, (kind, stored)) in std::mem::take(&mut self.inodes) {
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
