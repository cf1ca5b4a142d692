//! Loads the inodes of a listing with a few scans. Files that were created together have neighbouring inode numbers.

use std::collections::BTreeMap;

use super::{Purpose, Server, requests::PAGE_ENTRIES};
use crate::{
    Ino, Io, IoResult,
    format::{INODE_PREFIX, Key, POSITION_MIN},
    store::CacheKey,
};

/// The largest distance between two wanted inodes in one scan. Reading this many keys costs about as much as a request.
const GAP_MAX: Ino = 32;
/// A scan stays within one aligned range of this many inode numbers.
const SCAN_INODES_MAX: u32 = 1000;

/// The keys that the scans for a directory of many pages may load for each of its entries.
const KEYS_PER_ENTRY: u64 = 4;
/// The cache that such a directory needs for each entry, so that an inode stays until its page is listed.
const CACHE_BYTES_PER_ENTRY: u64 = 1024;

/// The requests for single attributes after which a listing that exceeds the cache carries them.
const ATTRIBUTE_REQUESTS_MIN: u64 = 16;

fn cache_key(snapshot: u64, ino: Ino) -> CacheKey {
    (snapshot, Key::Inode(ino).encode())
}

impl Server {
    fn fits_cache(&self, entries: u64) -> bool {
        entries <= self.config.cache_bytes / CACHE_BYTES_PER_ENTRY
    }

    /// Whether a page of a directory with this many `entries` carries attributes. Beyond the cache each costs a read, so
    /// only a client that uses them gets them.
    pub(super) fn lists_attributes(&mut self, client: u64, entries: u64, position: u64) -> bool {
        if entries <= u64::from(PAGE_ENTRIES) || self.fits_cache(entries) {
            return true;
        }
        let requests = &mut self.session(client).attribute_requests;
        if position <= POSITION_MIN {
            *requests = 0;
        }
        *requests >= ATTRIBUTE_REQUESTS_MIN
    }

    /// Starts to load the inodes that are neither cached nor being loaded. [`Self::get`] waits for these loads.
    /// They are one page of a directory with this many `entries`.
    pub(super) fn prefetch(&mut self, snapshot: u64, inos: impl Iterator<Item = Ino>, entries: u64) {
        // Each page is a random sample of the directory, so the inodes in between belong to its other pages.
        let fits = self.fits_cache(entries);
        let gap = GAP_MAX.max(if fits { KEYS_PER_ENTRY * entries / u64::from(PAGE_ENTRIES) } else { 0 });
        let is_missing = |&ino: &Ino| {
            let key = cache_key(snapshot, ino);
            self.store.get(&key).is_none() && self.jobs.begin_load(key)
        };
        let mut missing: Vec<Ino> = inos.filter(is_missing).collect();
        missing.sort_unstable();
        self.counts.cache_misses += missing.len() as u64;
        let range_of = |ino: Ino| ino / Ino::from(SCAN_INODES_MAX);
        for run in missing.chunk_by(|&ino, &next| next - ino <= gap && range_of(ino) == range_of(next)) {
            self.load_run(snapshot, run.to_vec());
        }
    }

    fn load_run(&mut self, snapshot: u64, inos: Vec<Ino>) {
        match inos[..] {
            [] => {}
            [only] => self.start_load(cache_key(snapshot, only)),
            [first, .., last] => {
                let limit = u32::try_from(last - first + 1).unwrap_or(SCAN_INODES_MAX);
                let io = Io::Scan { snapshot, prefix: INODE_PREFIX.to_vec(), from: Key::Inode(first).encode(), limit };
                self.start_now(Purpose::Prefetch { snapshot, inos }, io);
            }
        }
    }

    pub(super) fn finish_prefetch(&mut self, snapshot: u64, mut inos: Vec<Ino>, result: IoResult) {
        let IoResult::Page { entries, next } = result else {
            // The damage may be in a key that no job needs.
            return inos.into_iter().for_each(|ino| self.start_load(cache_key(snapshot, ino)));
        };
        let is_covered = |&ino: &Ino| next.as_ref().is_none_or(|next| Key::Inode(ino).encode() < *next);
        let rest = inos.split_off(inos.partition_point(is_covered));
        self.load_run(snapshot, rest);
        let mut values = BTreeMap::from_iter(entries);
        for key in inos.into_iter().map(|ino| cache_key(snapshot, ino)) {
            let value = values.remove(&key.1);
            self.finish_load(key, IoResult::Value(value));
        }
        // The other pages of the directory usually need the inodes in between.
        values.into_iter().for_each(|(key, value)| self.store.loaded((snapshot, key), Some(value)));
    }
}
