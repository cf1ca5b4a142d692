//! Proves from the changed keys alone that a consistent index has stayed consistent.
//!
//! Each key adds to some sums: an entry counts a name of its inode, and the inode subtracts its link count. The index
//! stays consistent if the changes leave all sums as they were, and close no cycle of directories.

use std::{collections::BTreeMap, iter::successors};

use super::{Checker, Shape, Summary};
use crate::{
    FileKind, Ino, ROOT,
    format::{Change, Key},
    protocol::CheckReport,
};

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Sum {
    Entries(Ino),
    Subdirectories(Ino),
    /// A directory and its parent.
    Parent(Ino, Ino),
    /// The names of another inode, with its file type.
    Names(Ino, u8),
    Xattr(Ino, Vec<u8>),
    /// The keys that are wrong by themselves.
    Faults,
}

impl Checker {
    /// Applies changes. If the index had no problem before and has none now, returns the report of a snapshot's check.
    /// The result means nothing for an index that had problems.
    pub fn update(&mut self, changes: &[Change]) -> Option<CheckReport> {
        let mut sums = BTreeMap::<Sum, i128>::new();
        for (key, value) in changes {
            let before = self.terms(key);
            self.set(key, value.as_deref());
            let after = self.terms(key);
            if before != after {
                before.into_iter().for_each(|(sum, term)| *sums.entry(sum).or_default() -= term);
                after.into_iter().for_each(|(sum, term)| *sums.entry(sum).or_default() += term);
            }
        }
        let is_consistent = self.invalid.is_empty()
            && self.unreadable.is_empty()
            && sums.values().all(|sum| *sum == 0)
            && !sums.keys().any(|sum| matches!(sum, Sum::Parent(ino, _) if self.is_in_cycle(*ino)));
        let (inodes, entries) = (self.inodes.len() as u64, self.entries.len() as u64);
        is_consistent.then(|| CheckReport { inodes, entries, ..CheckReport::default() })
    }

    fn is_in_cycle(&self, directory: Ino) -> bool {
        let parent = |ino: &Ino| Some(self.inodes.get(ino).filter(|_| *ino != ROOT)?.shape?.parent);
        successors(parent(&directory), parent).nth(self.inodes.len()).is_some()
    }

    /// What the current value of a key adds to the sums.
    fn terms(&self, key: &[u8]) -> Vec<(Sum, i128)> {
        match Key::decode(key) {
            Some(Key::Entry(directory, position)) => match self.entries.get(&(directory, position)) {
                Some(&(ino, FileKind::Directory)) => {
                    vec![
                        (Sum::Entries(directory), 1),
                        (Sum::Subdirectories(directory), 1),
                        (Sum::Parent(ino, directory), 1),
                    ]
                }
                Some(&(ino, kind)) => vec![(Sum::Entries(directory), 1), (Sum::Names(ino, kind as u8), 1)],
                None => Vec::new(),
            },
            Some(Key::Inode(ino) | Key::Orphan(ino)) => self.inode_terms(ino),
            Some(Key::Xattr(ino, name)) => match self.xattr_values.get(&(ino, name.clone())) {
                Some(true) => vec![(Sum::Xattr(ino, name), 1)],
                Some(false) => vec![(Sum::Faults, 1)],
                None => Vec::new(),
            },
            _ => Vec::new(),
        }
    }

    fn inode_terms(&self, ino: Ino) -> Vec<(Sum, i128)> {
        let Some(&Summary { kind, shape: Some(Shape { nlink, entries, parent }), .. }) = self.inodes.get(&ino) else {
            return Vec::new();
        };
        let mut terms = match kind {
            _ if nlink == 0 => vec![(Sum::Faults, i128::from(entries > 0 || !self.orphans.contains(&ino)))],
            FileKind::Directory => vec![
                (Sum::Entries(ino), -i128::from(entries)),
                (Sum::Subdirectories(ino), 2 - i128::from(nlink)),
                (Sum::Parent(ino, parent), -1),
            ],
            _ => vec![(Sum::Names(ino, kind as u8), -i128::from(nlink)), (Sum::Faults, i128::from(parent != 0))],
        };
        let xattrs = self.xattrs.range((ino, Vec::new())..(ino + 1, Vec::new()));
        terms.extend(xattrs.map(|(_, name)| (Sum::Xattr(ino, name.clone()), -1)));
        terms
    }
}

#[cfg(test)]
mod tests {
    use types::{Seed, SeededRandom};

    use super::*;
    use crate::{
        Inode, Timestamp,
        format::{self, Entry},
    };

    /// A small index whose counts are right. Its directories may form a cycle.
    fn index(random: &mut SeededRandom) -> BTreeMap<Vec<u8>, Vec<u8>> {
        let new = |kind| Inode::rebuilt(kind, 0, Timestamp::default());
        let directories = [ROOT, 16, 17];
        let mut inodes =
            BTreeMap::from(directories.map(|ino| (ino, Inode { parent: ROOT, ..new(FileKind::Directory) })));
        let (mut keys, links) = (BTreeMap::new(), random.below(3));
        let kind = if random.chance(1, 2) { FileKind::File } else { FileKind::Fifo };
        let mut file = Inode { nlink: links.try_into().unwrap(), ..new(kind) };
        if random.chance(1, 2) {
            file.xattrs.push(b"x".to_vec());
            keys.insert(Key::Xattr(18, b"x".to_vec()).encode(), format::encode(&vec![1_u8]));
        }
        keys.extend((links == 0).then(|| (Key::Orphan(18).encode(), format::encode(&()))));
        inodes.insert(18, file);
        for (name, ino) in (b'a'..).zip([16, 17].into_iter().chain((0..links).map(|_| 18))) {
            let (directory, kind) = (directories[usize::try_from(random.below(3)).unwrap()], inodes[&ino].kind);
            let key = Key::Entry(directory, format::position(0, &[name]));
            keys.insert(key.encode(), format::encode(&Entry { name: vec![name], ino, kind }));
            inodes.get_mut(&directory).unwrap().size += 1;
            if kind == FileKind::Directory {
                inodes.get_mut(&directory).unwrap().nlink += 1;
                inodes.get_mut(&ino).unwrap().parent = directory;
            }
        }
        keys.extend(inodes.iter().map(|(ino, inode)| (Key::Inode(*ino).encode(), format::encode(inode))));
        keys
    }

    #[test]
    fn an_update_has_the_verdict_of_a_full_check() {
        let mut verdicts = [0, 0];
        tests_kit::for_each_seed(0..10_000, |Seed(seed)| {
            let (mut random, mut checker) = (SeededRandom::new(Seed(seed)), Checker::new(0));
            let (old, new) = (index(&mut random), index(&mut random));
            old.iter().for_each(|(key, value)| checker.set(key, Some(value)));
            if checker.clone().finish(None).0.problem_count > 0 {
                return;
            }
            let change = |key: &Vec<u8>| match random.below(40) {
                0 => (key.clone(), None),
                1 => (key.clone(), Some(Vec::new())),
                2 | 3 => (key.clone(), old.get(key).cloned()),
                _ => (key.clone(), new.get(key).cloned()),
            };
            let report = checker.update(&old.keys().chain(new.keys()).map(change).collect::<Vec<_>>());
            verdicts[usize::from(report.is_some())] += 1;
            assert_eq!(report, Some(checker.finish(None).0).filter(|full| full.problem_count == 0), "seed {seed}");
        });
        assert!(verdicts.iter().all(|count| *count > 100), "{verdicts:?}");
    }
}
