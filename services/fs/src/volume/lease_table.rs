//! The table of the inodes that the client holds, with its memory budget and the releases on their way. It does no I/O.

use std::{
    cmp::Reverse,
    collections::BTreeMap,
    ops::{Index, Range},
};

use mds_state::{Ino, protocol::Release};

use super::cache::Node;
use crate::buffer::length;

/// The memory of a cached inode, with its name and the record of the kernel's caches.
const NODE_BYTES: u64 = 1536;
/// Inodes that are added between two trims, at most.
const NODES_SLACK: usize = 4096;
/// Directory entries per inode of the budget that a trim keeps. The next trim is due after one more per inode.
const ENTRIES_PER_NODE: usize = 2;
/// Running invalidations that are no backlog, whatever the budget.
const BACKLOG_MIN: usize = 256;

#[derive(Default)]
pub(super) struct LeaseTable {
    nodes: BTreeMap<Ino, Box<Node>>,
    /// The releases that are being collected for one message.
    releases: Option<Vec<Release>>,
    /// The number of nodes at which the cache is trimmed next.
    trim_at: usize,
    entries_added: usize,
    /// The running invalidations of the kernel's caches. Each keeps its node in the table.
    invalidations: usize,
    uses: u64,
}

impl Index<Ino> for LeaseTable {
    type Output = Node;

    fn index(&self, ino: Ino) -> &Node {
        &self.nodes[&ino]
    }
}

/// The nodes that fit into a budget, and by how many a trim stays below that.
fn limits(cache_bytes: u64) -> (usize, usize) {
    let most = length(cache_bytes / NODE_BYTES);
    (most, NODES_SLACK.min(most / 4))
}

impl LeaseTable {
    pub fn contains(&self, ino: Ino) -> bool {
        self.nodes.contains_key(&ino)
    }

    pub fn get(&self, ino: Ino) -> Option<&Node> {
        self.nodes.get(&ino).map(Box::as_ref)
    }

    pub fn get_mut(&mut self, ino: Ino) -> Option<&mut Node> {
        self.nodes.get_mut(&ino).map(Box::as_mut)
    }

    /// Adds a node without a lease if there is none.
    pub fn get_or_add(&mut self, ino: Ino) -> &mut Node {
        self.nodes.entry(ino).or_default()
    }

    /// Makes a node the most recently used one.
    pub fn touch(&mut self, ino: Ino) -> Option<&Node> {
        let node = self.nodes.get_mut(&ino)?;
        self.uses += 1;
        node.last_use = self.uses;
        Some(node)
    }

    pub fn remove(&mut self, ino: Ino) -> Option<Box<Node>> {
        self.nodes.remove(&ino)
    }

    pub fn retain(&mut self, mut is_kept: impl FnMut(Ino, &mut Node) -> bool) {
        self.nodes.retain(|&ino, node| is_kept(ino, node));
    }

    /// In the order of the inode numbers.
    pub fn iter(&self) -> impl Iterator<Item = (Ino, &Node)> {
        self.nodes.iter().map(|(&ino, node)| (ino, node.as_ref()))
    }

    pub fn range(&self, inos: Range<Ino>) -> impl Iterator<Item = (Ino, &Node)> {
        self.nodes.range(inos).map(|(&ino, node)| (ino, node.as_ref()))
    }

    /// The estimated memory.
    pub fn bytes(&self) -> u64 {
        self.nodes.len() as u64 * NODE_BYTES
    }

    pub fn nodes_mut(&mut self) -> impl Iterator<Item = &mut Node> {
        self.nodes.values_mut().map(Box::as_mut)
    }

    /// Counts a cached name or page of a listing against the budget.
    pub fn note_entry(&mut self) {
        self.entries_added += 1;
    }

    /// Keeps the entries of the most recently used directories that fit into `room`. A larger directory keeps the
    /// names of its cached inodes.
    fn trim_entries(&mut self, mut room: usize) {
        let cached: Vec<Ino> = self.nodes.keys().copied().collect();
        let mut directories: Vec<_> = self.nodes_mut().filter(|node| node.entry_count() > 0).collect();
        directories.sort_by_key(|node| Reverse(node.last_use));
        for node in directories {
            if node.entry_count() > room {
                node.retain_names(|ino| cached.binary_search(&ino).is_ok());
            }
            match room.checked_sub(node.entry_count()) {
                Some(left) => room = left,
                None => node.forget_entries(),
            }
        }
    }

    /// Keeps the directory entries within the budget. Returns the number of idle nodes to keep, if a trim is due.
    pub fn start_trim(&mut self, cache_bytes: u64) -> Option<usize> {
        let (most, slack) = limits(cache_bytes);
        if self.entries_added > most {
            self.entries_added = 0;
            self.trim_entries(most * ENTRIES_PER_NODE);
        }
        self.trim_at = self.trim_at.min(self.staying() + slack);
        (self.staying() >= self.trim_at.max(most)).then_some(most - slack)
    }

    pub fn finish_trim(&mut self, cache_bytes: u64) {
        self.trim_at = self.staying() + limits(cache_bytes).1;
    }

    /// The nodes without those that only wait for the kernel.
    fn staying(&self) -> usize {
        self.nodes.len().saturating_sub(self.invalidations)
    }

    pub fn start_invalidation(&mut self) {
        self.invalidations += 1;
    }

    pub fn finish_invalidation(&mut self) {
        self.invalidations -= 1;
    }

    /// Whether more nodes wait for the kernel than two trims evict.
    pub fn has_backlog(&self, cache_bytes: u64) -> bool {
        self.invalidations > BACKLOG_MIN.max(2 * limits(cache_bytes).1)
    }

    /// All idle nodes but the `kept` most recently used ones, the oldest first.
    pub fn least_used(&self, kept: usize) -> Vec<Ino> {
        let mut idle: Vec<_> =
            self.iter().filter(|(_, node)| node.is_idle()).map(|(ino, node)| (node.last_use, ino)).collect();
        idle.sort_unstable();
        idle.truncate(idle.len().saturating_sub(kept));
        idle.into_iter().map(|(_, ino)| ino).collect()
    }

    pub fn start_collecting(&mut self) {
        assert!(self.releases.replace(Vec::new()).is_none(), "releases are collected at one level");
    }

    /// Returns the release if none are being collected.
    pub fn collect(&mut self, release: Release) -> Option<Release> {
        let Some(releases) = &mut self.releases else { return Some(release) };
        releases.push(release);
        None
    }

    /// Returns the collected releases, if there are any.
    pub fn finish_collecting(&mut self) -> Option<Vec<Release>> {
        self.releases.take().filter(|releases| !releases.is_empty())
    }
}
