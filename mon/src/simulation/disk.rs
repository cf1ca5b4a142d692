//! A monitor's disk in memory: slow when it likes, and without what was not synced when the power goes.
//!
//! Invariant: after a loss of power there is what the first so many writes left, everything synced among them.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use bytes::Bytes;
use types::{Error, Result, SeededRandom};

use crate::consensus::{Change, Durability, Family, KeyValues, Look};

type Pairs = BTreeMap<(Family, Bytes), Bytes>;

/// A disk, whichever process uses it.
#[derive(Debug)]
pub(super) struct Disk(Mutex<Contents>);

#[derive(Debug)]
struct Contents {
    /// Which process may use it; the power of earlier ones is gone.
    life: u64,
    /// What is read.
    pairs: Pairs,
    /// What is safe.
    synced: Pairs,
    /// What is not safe yet, by its number.
    buffered: BTreeMap<u64, Vec<Change>>,
    writes: u64,
    random: SeededRandom,
    /// What every sync takes in addition.
    sync_delay_ms: u64,
    /// A sync takes up to so long.
    sync_ms_max: u64,
}

fn apply(pairs: &mut Pairs, changes: &[Change]) {
    for change in changes {
        match change {
            Change::Put(family, key, value) => drop(pairs.insert((*family, key.clone()), value.clone())),
            Change::DeleteRange(family, begin, end) => {
                pairs.retain(|(at, key), _| at != family || key < begin || key >= end);
            }
        }
    }
}

impl Disk {
    pub fn new(random: SeededRandom) -> Self {
        let (pairs, synced, buffered) = Default::default();
        Self(Mutex::new(Contents {
            life: 0,
            pairs,
            synced,
            buffered,
            writes: 0,
            random,
            sync_delay_ms: 0,
            sync_ms_max: 4,
        }))
    }

    fn with<T>(&self, look: impl FnOnce(&mut Contents) -> T) -> T {
        look(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// From now on a sync takes up to so long.
    pub fn slow_down(&self, sync_ms_max: u64) {
        self.with(|contents| contents.sync_ms_max = sync_ms_max.max(1));
    }

    /// From now on every sync takes this much longer.
    pub fn delay(&self, sync_ms: u64) {
        self.with(|contents| contents.sync_delay_ms = sync_ms);
    }

    /// The process that uses the disk loses its power.
    pub fn cut_power(&self) {
        self.with(|contents| {
            contents.life += 1;
            let kept = contents.random.below(contents.buffered.len() as u64 + 1);
            for changes in std::mem::take(&mut contents.buffered).values().take(usize::try_from(kept).unwrap()) {
                apply(&mut contents.synced, changes);
            }
            contents.pairs = contents.synced.clone();
        });
    }

    /// An empty disk takes its place.
    pub fn wipe(&self) {
        self.cut_power();
        self.with(|contents| (contents.pairs, contents.synced) = Default::default());
    }

    /// The disk for a process that begins now.
    pub fn mount(self: &Arc<Self>) -> Mounted {
        Mounted { disk: Arc::clone(self), life: self.with(|contents| contents.life) }
    }
}

/// A disk as one process has it.
#[derive(Debug, Clone)]
pub(super) struct Mounted {
    disk: Arc<Disk>,
    life: u64,
}

impl Mounted {
    fn with<T>(&self, look: impl FnOnce(&mut Contents) -> T) -> Result<T> {
        self.disk.with(|contents| {
            if contents.life == self.life { Ok(look(contents)) } else { Err(Error::damaged("the power is gone")) }
        })
    }

    async fn wait(&self, draw: impl FnOnce(&mut Contents) -> u64) -> Result<()> {
        let duration = Duration::from_millis(self.with(draw)?);
        if !duration.is_zero() {
            platform::pause(duration).await;
        }
        Ok(())
    }
}

#[async_trait::async_trait]
impl KeyValues for Mounted {
    async fn write(&self, changes: Vec<Change>, durability: Durability) -> Result<()> {
        let number = self.with(|contents| {
            apply(&mut contents.pairs, &changes);
            contents.writes += 1;
            contents.buffered.insert(contents.writes, changes);
            contents.writes
        })?;
        if durability == Durability::Buffered {
            return Ok(());
        }
        self.wait(|contents| contents.sync_delay_ms + contents.random.below(contents.sync_ms_max + 1)).await?;
        self.with(|contents| {
            let later = contents.buffered.split_off(&(number + 1));
            for changes in std::mem::replace(&mut contents.buffered, later).values() {
                apply(&mut contents.synced, changes);
            }
        })
    }

    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Vec<u8>>> {
        self.with(|contents| contents.pairs.get(&(family, Bytes::copy_from_slice(key))).map(|value| value.to_vec()))
    }

    fn last(&self, family: Family) -> Result<Option<Vec<u8>>> {
        self.with(|contents| {
            let last = contents.pairs.iter().rev().find(|((at, _), _)| *at == family);
            last.map(|(_, value)| value.to_vec())
        })
    }

    fn scan(&self, family: Family, from: &[u8], look: &mut Look<'_>) -> Result<()> {
        self.with(|contents| {
            for ((_, key), value) in
                contents.pairs.range((family, Bytes::copy_from_slice(from))..).take_while(|((at, _), _)| *at == family)
            {
                if look(key, value)?.is_break() {
                    break;
                }
            }
            Ok(())
        })?
    }
}

/// The library's own suite passes here as it does on the database, and a loss of power takes the right things.
mod tests {
    use futures::{StreamExt, stream};
    use openraft::{
        RaftSnapshotBuilder, StorageError,
        storage::{RaftLogStorage, RaftStateMachine},
        testing::{
            blank_ent,
            log::{StoreBuilder, Suite},
        },
    };
    use tokio::time::timeout;
    use types::Seed;

    use super::*;
    use crate::consensus::{LogStore, StateMachine, Types};

    struct Disks;

    impl StoreBuilder<Types, LogStore, StateMachine, ()> for Disks {
        async fn build(&self) -> std::result::Result<((), LogStore, StateMachine), StorageError<Types>> {
            let disk = Arc::new(Disk::new(SeededRandom::new(Seed(1))));
            disk.slow_down(0);
            let store = LogStore::new(Arc::new(disk.mount()));
            let machine = StateMachine::load(store.clone()).unwrap();
            // The suite purges without ever having made a snapshot.
            store.cover(Ok(Some(u64::MAX)));
            Ok(((), store, machine))
        }
    }

    #[tokio::test]
    async fn the_librarys_suite_passes_on_a_simulated_disk() {
        Suite::<Types, LogStore, StateMachine, Disks, ()>::test_all(Disks).await.unwrap();
    }

    #[test]
    fn what_is_not_synced_may_be_lost_but_never_what_is() {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build().unwrap();
        let put = |key: u8| vec![Change::Put(Family::Meta, vec![key].into(), vec![key].into())];
        let mut survived = std::collections::BTreeSet::new();
        tests_kit::for_each_seed(0..40, |Seed(seed)| {
            runtime.block_on(async {
                let disk = Arc::new(Disk::new(SeededRandom::new(Seed(seed))));
                let mounted = disk.mount();
                mounted.write(put(1), Durability::Buffered).await.unwrap();
                mounted.write(put(2), Durability::Synced).await.unwrap();
                mounted.write(put(3), Durability::Buffered).await.unwrap();
                mounted.write(put(4), Durability::Buffered).await.unwrap();
                disk.cut_power();
                assert!(mounted.write(put(5), Durability::Synced).await.is_err(), "a dead process writes nothing");
                let after = disk.mount();
                survived.insert((1..=5).filter(|key| after.get(Family::Meta, &[*key]).unwrap().is_some()).collect());
            });
        });
        assert_eq!(survived, [vec![1, 2], vec![1, 2, 3], vec![1, 2, 3, 4]].into());
    }

    /// A monitor that lost its power after a purge, and before the leader's snapshot was saved, would have neither and
    /// would never start again (found by seed 96).
    #[tokio::test(start_paused = true)]
    async fn the_log_stays_until_the_snapshot_that_replaces_it_is_saved() {
        let store = || LogStore::new(Arc::new(Arc::new(Disk::new(SeededRandom::new(Seed(1)))).mount()));
        let mut leader = StateMachine::load(store()).unwrap();
        leader.apply(stream::iter(0..6).map(|index| Ok((blank_ent::<Types>(1, 1, index), None)))).await.unwrap();
        let snapshot = leader.get_snapshot_builder().await.build_snapshot().await.unwrap();
        let mut log = store();
        let mut follower = StateMachine::load(log.clone()).unwrap();
        let last = snapshot.meta.last_log_id.unwrap();
        let purged = timeout(Duration::from_secs(60), log.purge(last)).await;
        assert!(purged.is_err(), "nothing is purged while nothing covers it");
        follower.install_snapshot(&snapshot.meta, snapshot.snapshot).await.unwrap();
        log.purge(last).await.unwrap();
        assert_eq!(log.get_log_state().await.unwrap().last_purged_log_id, Some(last));
    }
}
