//! A gateway's cache of stripe data that clients download repeatedly.
//!
//! Data is cached once the same range has been downloaded twice within five minutes.
//!
//! Invariants
//! 1. An entry is the result of one verified read. The bytes under a tag never change, so no entry becomes wrong.
//! 2. A request reaches the cache only through the index, so a deleted or replaced version is never served.
//! 3. Entries are stored bytes: encrypted data stays encrypted.
//! 4. The entries never exceed the capacity, and none is served after [`AGE_MAX`].

use std::{
    collections::{HashMap, VecDeque},
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use bytes::Bytes;
use telemetry::{Counter, Gauge, MetricRegistry};
use tokio::time::Instant;

use super::download::{Span, length_of};
use crate::{garbage::GRACE_MS, timers::pause};

/// Deleted data stays in memory about as long as it stays in its pool.
const AGE_MAX: Duration = Duration::from_millis(GRACE_MS);
/// How often a gateway without downloads frees expired entries.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(30);
/// A smaller entry counts as this many bytes, which keeps the bookkeeping near 3 % of the capacity.
const ENTRY_BYTES_MIN: usize = 16 << 10;

/// The pool, and the range that was read.
pub(super) type Key = (Option<u64>, Span);

fn weight(key: &Key) -> usize {
    key.1.len().max(ENTRY_BYTES_MIN)
}

/// Values that leave in the order of their insertion.
#[derive(Debug, Default)]
struct Fifo<V> {
    values: HashMap<Key, V>,
    order: VecDeque<(Key, Instant)>,
    /// The sum of the keys' weights.
    bytes: usize,
}

impl<V> Fifo<V> {
    /// Keeps the value and the position of a key that is present. Returns whether the key is new.
    fn insert(&mut self, key: &Key, value: V, now: Instant) -> bool {
        let is_new = !self.values.contains_key(key);
        if is_new {
            self.values.insert(key.clone(), value);
            self.order.push_back((key.clone(), now));
            self.bytes += weight(key);
        }
        is_new
    }

    fn trim(&mut self, capacity: usize, now: Instant) {
        while let Some((key, since)) = self.order.front()
            && (self.bytes > capacity || now.duration_since(*since) >= AGE_MAX)
        {
            self.bytes -= weight(key);
            self.values.remove(key);
            self.order.pop_front();
        }
        assert!(self.bytes <= capacity && self.values.len() == self.order.len(), "the cache accounts for each entry");
    }
}

#[derive(Debug, Default)]
struct State {
    capacity: usize,
    entries: Fifo<Bytes>,
    /// Recent misses, of at most `capacity` bytes. A loop over more data than the cache holds is thus never admitted.
    missed: Fifo<()>,
}

/// Its capacity is zero until it is set.
#[derive(Debug)]
pub(super) struct Cache {
    state: Mutex<State>,
    hits: Counter,
    misses: Counter,
    size: Gauge,
}

impl Cache {
    pub fn new(registry: &MetricRegistry) -> Self {
        Self {
            state: Mutex::default(),
            hits: registry.counter("cache_hit", "bytes", "Bytes of downloads that came from the read cache."),
            misses: registry.counter("cache_miss", "bytes", "Bytes of downloads that came from the data pools."),
            size: registry.gauge("cache_size", "bytes", "Bytes in the read cache."),
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn trim(&self, state: &mut State) {
        let now = Instant::now();
        state.entries.trim(state.capacity, now);
        state.missed.trim(state.capacity, now);
        self.size.set(state.entries.bytes as f64);
    }

    pub fn set_capacity(&self, bytes: usize) {
        let mut state = self.state();
        state.capacity = bytes;
        self.trim(&mut state);
    }

    pub fn get(&self, key: &Key) -> Option<Bytes> {
        let mut state = self.state();
        self.trim(&mut state);
        let found = state.entries.values.get(key).cloned();
        let counter = if found.is_some() { &self.hits } else { &self.misses };
        counter.add(key.1.len() as u64);
        found
    }

    /// Records a read from the pool, and keeps its bytes if the same range was read recently.
    pub fn offer(&self, key: &Key, chunks: &[Bytes]) {
        assert_eq!(length_of(chunks), key.1.len(), "only a complete read is cached");
        let is_admitted = {
            let mut state = self.state();
            let is_repeated = weight(key) <= state.capacity && !state.missed.insert(key, (), Instant::now());
            self.trim(&mut state);
            is_repeated && !state.entries.values.contains_key(key)
        };
        if is_admitted {
            // A reference would keep the whole receive buffer, which may be larger.
            let bytes = Bytes::from(chunks.concat());
            let mut state = self.state();
            state.entries.insert(key, bytes, Instant::now());
            self.trim(&mut state);
        }
    }

    /// Never returns.
    pub async fn expire(&self) {
        loop {
            pause(EXPIRY_INTERVAL).await;
            self.trim(&mut self.state());
        }
    }
}

#[cfg(test)]
mod tests {
    use client::classes::s3_index::Tag;

    use super::*;
    use crate::timers::within;

    const ENTRY: usize = 64 << 10;

    fn cache(entries: usize) -> Cache {
        let cache = Cache::new(&MetricRegistry::new("test"));
        cache.set_capacity(entries * ENTRY);
        cache
    }

    /// Returns whether the read was a hit.
    fn read(cache: &Cache, number: u8) -> bool {
        let key = (None, Span { tag: Tag { writer: 1, sequence: number.into() }, piece: 0, range: 0..ENTRY as u64 });
        let stored = vec![number; ENTRY];
        let found = cache.get(&key);
        match &found {
            Some(bytes) => assert!(*bytes == stored),
            None => cache.offer(&key, &[Bytes::copy_from_slice(&stored)]),
        }
        found.is_some()
    }

    #[tokio::test(start_paused = true)]
    async fn the_second_read_is_admitted_and_a_scan_evicts_nothing() {
        let cache = cache(4);
        assert_eq!([0, 0, 0].map(|number| read(&cache, number)), [false, false, true]);
        for _ in 0..3 {
            assert!((1..=5).all(|number| !read(&cache, number)));
        }
        assert!(read(&cache, 0));
        assert_eq!((cache.hits.value(), cache.misses.value()), (2 * ENTRY as u64, 17 * ENTRY as u64));
    }

    #[tokio::test(start_paused = true)]
    async fn the_capacity_is_never_exceeded() {
        for entries in [0, 1, 4] {
            let cache = cache(entries);
            for number in 0..10 {
                assert_eq!([number; 3].map(|number| read(&cache, number)), [false, false, entries > 0]);
            }
            assert_eq!(cache.state().entries.values.values().map(Bytes::len).sum::<usize>(), entries * ENTRY);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn entries_leave_an_idle_cache() {
        let cache = cache(4);
        assert_eq!([0, 0, 0].map(|number| read(&cache, number)), [false, false, true]);
        within(AGE_MAX + EXPIRY_INTERVAL, cache.expire()).await;
        assert!(cache.state().entries.values.is_empty() && cache.state().missed.values.is_empty());
    }
}
