//! The simulated OSDs: objects with self-managed snapshots, and a blocklist that reaches each object late.

use std::{collections::BTreeMap, ops::Range, time::Duration};

use bytes::Bytes;
use filesystem::backend::DataOperation;
use mds_state::{
    Config, Ino, IoResult, OBJECT_BYTES, Stored, Timestamp,
    change_log::SCAN_PREFIX,
    format::{self, Change, Entries, Key, RESIDENT_PREFIX},
    protocol::Context,
    salvage::Salvage,
    startup::Found,
};
use tokio::time::Instant;
use types::{Result, SeededRandom};

/// How long an OSD that no request forces to a newer map may take to get it.
const MAP_LAG: Duration = Duration::from_secs(15);
/// The changes at which the change log starts a new generation.
const LOGGED_MAX: usize = 300;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Name {
    Journal,
    Index,
    Data(Ino, u64),
}

/// An object's head and its clones, each with the newest snapshot that it preserves.
#[derive(Default)]
struct Versions<T> {
    head: T,
    clones: BTreeMap<u64, T>,
}

impl<T: Clone> Versions<T> {
    fn at(&self, snapshot: u64) -> &T {
        self.clones.range(snapshot..).next().filter(|_| snapshot != 0).map_or(&self.head, |(_, clone)| clone)
    }

    fn change(&mut self, context: &Context) -> &mut T {
        if context.newest > self.clones.keys().next_back().copied().unwrap_or(0) {
            self.clones.insert(context.newest, self.head.clone());
        }
        &mut self.head
    }
}

#[derive(Default, Clone)]
struct Data {
    size: u64,
    bytes: BTreeMap<u64, u8>,
}

#[derive(Default)]
pub struct Objects {
    pub epoch: u32,
    blocklist: BTreeMap<u64, (u32, Instant)>,
    /// The highest epoch that a request for each object has carried.
    seen: BTreeMap<Name, u32>,
    pub journal: BTreeMap<u64, Vec<u8>>,
    pub checkpoint: u64,
    index: Versions<BTreeMap<Vec<u8>, Vec<u8>>>,
    /// The generation and the content of the change log. `index` has these changes too.
    log: Versions<(u64, Vec<Change>)>,
    data: BTreeMap<(Ino, u64), Versions<Data>>,
    pub newest_snapshot: u64,
    has_journal: bool,
    /// Whether the root exists, without which only a salvage finds the records of `index`.
    has_index: bool,
    /// The record of the monitors.
    was_formatted: bool,
}

impl Objects {
    pub fn blocklist(&mut self, client: u64) -> u32 {
        self.epoch += 1;
        self.blocklist.entry(client).or_insert((self.epoch, Instant::now()));
        self.epoch
    }

    pub fn admits(&mut self, client: u64, epoch: u32, name: Name) -> bool {
        let seen = self.seen.entry(name).or_default();
        *seen = epoch.max(*seen);
        self.blocklist.get(&client).is_none_or(|(fence, since)| fence > seen && since.elapsed() < MAP_LAG)
    }

    /// Reads the journal. Formats a new volume.
    pub fn open(&mut self, config: &Config) -> Result<Stored> {
        let Self { has_journal, has_index, was_formatted, .. } = *self;
        Found { has_journal, has_index, was_formatted }.check(config)?;
        if !has_index {
            self.index = Versions::default();
        }
        (self.has_journal, self.has_index, self.was_formatted) = (true, true, true);
        Ok(Stored {
            checkpoint: self.checkpoint,
            batches: self.journal.values().cloned().collect(),
            resident: Vec::new(),
        })
    }

    pub fn lose_metadata(&mut self, random: &mut SeededRandom) {
        if random.chance(2, 3) {
            (self.has_journal, self.checkpoint, self.journal) = Default::default();
        }
        if random.chance(2, 3) {
            self.has_index = false;
            let lost_quarters = random.below(5);
            self.index.head.retain(|_, _| random.below(4) >= lost_quarters);
        }
    }

    /// The steps of the daemon's salvage, for files of one object.
    pub fn salvage(&mut self, seed: u64) {
        let batches: Vec<_> = std::mem::take(&mut self.journal).into_values().collect();
        let mut salvage = Salvage::new(self.has_journal.then_some(self.checkpoint), &batches);
        let (records, files) = (Entries::from_iter(std::mem::take(&mut self.index.head)), self.data_ends());
        salvage.visit(records.clone());
        for client in salvage.plan(seed) {
            self.blocklist(client);
        }
        let context = salvage.context();
        self.write_back(&salvage.first_records(files.keys().copied().max().unwrap_or(0), self.epoch), &context);
        self.write_back(&salvage.copy(records), &context);
        for (ino, end) in files {
            let stored = self.index.head.get(&Key::Inode(ino).encode()).map(Vec::as_slice);
            let change = salvage.reconcile(ino, stored, (&[0], end), Timestamp::default());
            self.write_back(change.as_slice(), &context);
        }
        (self.has_journal, self.has_index, self.checkpoint) = (true, true, salvage.checkpoint());
    }

    pub fn resident(&self) -> Vec<(Vec<u8>, Vec<u8>)> {
        let entries = self.index.head.iter().filter(|(key, _)| key.starts_with(RESIDENT_PREFIX));
        entries.map(|(key, value)| (key.clone(), value.clone())).collect()
    }

    pub fn get(&self, snapshot: u64, key: &[u8]) -> IoResult {
        IoResult::Value(self.index.at(snapshot).get(key).cloned())
    }

    pub fn scan(&self, snapshot: u64, prefix: &[u8], from: &[u8], limit: usize) -> IoResult {
        if prefix == SCAN_PREFIX {
            return IoResult::Page {
                entries: vec![(prefix.to_vec(), format::encode(self.log.at(snapshot)))],
                next: None,
            };
        }
        let following = self.index.at(snapshot).range(from.max(prefix).to_vec()..);
        let mut found = following.take_while(|(key, _)| key.starts_with(prefix));
        let entries: Vec<_> = found.by_ref().take(limit).map(|(key, value)| (key.clone(), value.clone())).collect();
        let next = found.next().and(entries.last()).map(|(key, _)| [&key[..], &[0]].concat());
        IoResult::Page { entries, next }
    }

    pub fn write_back(&mut self, changes: &[Change], context: &Context) {
        let (generation, log) = self.log.change(context);
        log.extend_from_slice(changes);
        if context.snapshots.is_empty() || log.len() > LOGGED_MAX {
            *generation += 1;
            log.clear();
        }
        let index = self.index.change(context);
        for (key, value) in changes.iter().cloned() {
            match value {
                Some(value) => index.insert(key, value),
                None => index.remove(&key),
            };
        }
    }

    pub fn data(&mut self, ino: Ino, index: u64, operation: DataOperation) -> Bytes {
        let object = self.data.entry((ino, index)).or_default();
        match operation {
            DataOperation::Read(range, snapshot) => {
                let data = object.at(snapshot);
                return (range.start..range.end.min(data.size))
                    .map(|at| data.bytes.get(&at).copied().unwrap_or(0))
                    .collect();
            }
            DataOperation::Write(parts, context) => {
                let data = object.change(&context);
                for (offset, bytes) in parts {
                    data.size = data.size.max(offset + bytes.len() as u64);
                    data.bytes.extend((offset..).zip(bytes));
                }
            }
            DataOperation::Zero(range, context) => object.change(&context).bytes.retain(|at, _| !range.contains(at)),
        }
        Bytes::new()
    }

    pub fn data_end(&self, ino: Ino, index: u64) -> u64 {
        let size = self.data.get(&(ino, index)).map_or(0, |object| object.head.size);
        if size == 0 { 0 } else { index * OBJECT_BYTES + size }
    }

    pub fn trim(&mut self, ino: Ino, (index, part): (u64, Range<u64>), context: &Context) {
        if let Some(object) = self.data.get_mut(&(ino, index)).filter(|object| object.head.size > 0) {
            let data = object.change(context);
            data.size = part.start;
            data.bytes.retain(|&at, _| at < part.start);
        }
    }

    /// The end of the highest object of each file that has data.
    pub fn data_ends(&self) -> BTreeMap<Ino, u64> {
        self.data.keys().map(|&(ino, index)| (ino, self.data_end(ino, index))).filter(|&(_, end)| end > 0).collect()
    }
}
