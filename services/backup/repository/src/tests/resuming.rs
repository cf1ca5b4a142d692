//! Backups, prunes and restores on a remote that fails, delays and cuts requests at seeded points.

use std::{
    fmt,
    ops::Range,
    sync::{Arc, Mutex},
};

use async_trait::async_trait;
use bytes::Bytes;
use tests_kit::{count, for_each_seed};
use types::{Error, ErrorKind, Result, Seed, SeededRandom};

use super::{Memory, PASSPHRASE, chunks, create, restore, store, verify};
use crate::{Backend, BlobKind, Id, LockKind, Manifest, Pruned, Repository, Timestamp, Writer};

const DAY_MS: u64 = 86_400_000;

struct Faults {
    random: SeededRandom,
    requests: u64,
    /// The numbers of the requests that fail.
    outage: Range<u64>,
    kind: ErrorKind,
}

struct Flaky {
    memory: Arc<Memory>,
    faults: Mutex<Faults>,
}

impl Flaky {
    /// Plans one outage, which may last until the end of the attempt, as after a kill.
    fn begin_attempt(&self) {
        self.recover();
        let faults = &mut *self.faults.lock().unwrap();
        let span = 4 << faults.random.below(7);
        let start = faults.requests + faults.random.below(span);
        let mut pick = |count| usize::try_from(faults.random.below(count)).unwrap();
        faults.outage = start..start + [1, 1, 3, 1 << 32][pick(4)];
        faults.kind = [ErrorKind::Denied, ErrorKind::NotFound, ErrorKind::Invalid, ErrorKind::Retry][pick(4)];
    }

    fn recover(&self) {
        self.faults.lock().unwrap().outage = 0..0;
        self.memory.with(|contents| contents.files.retain(|path, _| !path.starts_with("locks/")));
    }

    /// A request that fails may have had its effect. With `cut`, a lone failure may be a short reply instead.
    async fn serve<T>(&self, request: impl Future<Output = Result<T>>, cut: Option<fn(T) -> T>) -> Result<T> {
        let (delay, failure, has_effect, is_lone) = {
            let Faults { random, requests, outage, kind } = &mut *self.faults.lock().unwrap();
            *requests += 1;
            let failure = outage.contains(requests).then(|| Error { kind: *kind, message: "outage".to_owned() });
            (random.below(8), failure, random.below(2) == 0, outage.end - outage.start == 1)
        };
        for _ in 0..delay {
            tokio::task::yield_now().await;
        }
        match (failure, cut) {
            (None, _) => request.await,
            (Some(_), Some(cut)) if has_effect && is_lone => request.await.map(cut),
            (Some(error), _) if has_effect => request.await.and(Err(error)),
            (Some(error), _) => Err(error),
        }
    }

    /// Repeats `attempt` until it succeeds. No failure may claim damage.
    async fn repeat<T>(&self, mut attempt: impl AsyncFnMut() -> Result<T>) -> T {
        for _ in 0..500 {
            self.begin_attempt();
            match attempt().await {
                Ok(value) => {
                    self.recover();
                    return value;
                }
                Err(error) => assert!(error.kind != ErrorKind::Damaged && error.message.contains("outage"), "{error}"),
            }
        }
        panic!("no attempt has succeeded");
    }
}

impl fmt::Display for Flaky {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("flaky")
    }
}

#[async_trait]
impl Backend for Flaky {
    async fn prepare(&self) -> Result<()> {
        self.memory.prepare().await
    }

    async fn put(&self, path: &str, bytes: Bytes) -> Result<()> {
        self.serve(self.memory.put(path, bytes), None).await
    }

    async fn put_new(&self, path: &str, bytes: Bytes) -> Result<()> {
        self.serve(self.memory.put_new(path, bytes), None).await
    }

    async fn get(&self, path: &str, range: Option<Range<u64>>) -> Result<Bytes> {
        let cut: fn(Bytes) -> Bytes = |bytes| bytes.slice(..bytes.len() / 2);
        self.serve(self.memory.get(path, range), Some(cut)).await
    }

    async fn list(&self, directory: &str) -> Result<Vec<(String, u64)>> {
        self.serve(self.memory.list(directory), None).await
    }

    async fn remove(&self, path: &str) -> Result<()> {
        self.serve(self.memory.remove(path), None).await
    }
}

/// Without `commits`, the source fails after its last chunk.
async fn back_up(repository: &Arc<Repository>, data: &[Bytes], day: u64, commits: bool) -> Result<Id> {
    let lock = repository.lock(LockKind::Shared).await?;
    let time = Timestamp::from_milliseconds(day * DAY_MS);
    let mut writer = Writer::new(&lock);
    writer.announce(String::new(), "/source".to_owned(), time);
    let work = async {
        repository.load_index().await?;
        let manifest = Manifest { time, paths: vec!["/source".to_owned()], ..store(&writer, data).await? };
        if commits { writer.commit(&manifest).await } else { Err(Error::retry("the source has failed")) }
    };
    let outcome = match work.await {
        Err(error) => writer.abandon().await.and(Err(error)),
        made => made,
    };
    lock.release_after(outcome).await
}

#[expect(deprecated, reason = "this also tests the forwarder")]
async fn prune(repository: &Arc<Repository>, day: u64) -> Result<Pruned> {
    let lock = repository.lock(LockKind::Exclusive).await?;
    let outcome = lock.prune_sparing_unfinished(day * DAY_MS).await;
    lock.release_after(outcome).await
}

async fn count_stored(repository: &Repository, data: &[Bytes]) -> usize {
    repository.load_index().await.unwrap();
    data.iter().filter(|chunk| repository.has_all(BlobKind::Data, &[Id::of(chunk)])).count()
}

async fn run(seed: Seed) {
    let (memory, observer) = create().await;
    let faults = Faults { random: SeededRandom::new(seed), requests: 0, outage: 0..0, kind: ErrorKind::Retry };
    let flaky = Arc::new(Flaky { memory: memory.clone(), faults: faults.into() });
    let repository = Repository::open(flaky.clone(), PASSPHRASE).await.unwrap();
    for day in 1..=3 {
        let data = chunks((0..90).map(|at| if at % 3 == 0 { at } else { day * 100 + at }));
        let night = async || {
            let (lacking, before) = (data.len() - count_stored(&observer, &data).await, memory.data_bytes());
            let outcome = back_up(&repository, &data, day, true).await;
            assert!(memory.data_bytes() - before <= (lacking + 1) * 8400, "stored chunks were sent again");
            let stored = count_stored(&observer, &data).await;
            flaky.repeat(async || prune(&repository, day).await).await;
            assert_eq!(count_stored(&observer, &data).await, stored, "the prune has dropped uploads");
            outcome
        };
        let id = flaky.repeat(night).await;
        assert_eq!(verify(&observer).await, (vec![], 0));
        for (old, _) in observer.manifests().await.unwrap().readable.into_iter().filter(|(old, _)| *old != id) {
            flaky.repeat(async || repository.remove_manifest(old).await).await;
        }
        for _ in 0..2 {
            flaky.repeat(async || prune(&repository, day).await).await;
            assert!(flaky.repeat(async || restore(&repository, id).await).await == data.concat());
        }
        assert!(memory.data_bytes() < 2 * data.concat().len() && memory.paths("damage/").is_empty());
    }
}

#[test]
fn every_run_ends_whole_or_names_the_outage_and_its_repetition_continues() {
    for_each_seed(0..count(30, 1000), |seed| {
        tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(run(seed));
    });
}

#[tokio::test]
async fn the_uploads_of_a_failed_backup_stay_until_it_is_finished_or_given_up() {
    let data = chunks((0..32).step_by(2));
    for (later, day, expected) in [
        (None, 35, 16),
        (None, 37, 0),
        (Some((170, false)), 180, 16),
        (Some((170, false)), 182, 0),
        (Some((1, true)), 1, 0),
    ] {
        let (_, repository) = create().await;
        back_up(&repository, &data, 0, false).await.unwrap_err();
        if let Some((day, commits)) = later {
            assert_eq!(back_up(&repository, &chunks(100..120), day, commits).await.is_ok(), commits);
        }
        prune(&repository, day).await.unwrap();
        assert_eq!(count_stored(&repository, &data).await, expected, "{later:?} {day}");
        super::prune(&repository).await.unwrap();
        assert_eq!(count_stored(&repository, &data).await, 0);
    }
}
