//! Two gateways on the real monitor and OSDs, with faults from a seed: cut links, requests that time out, killed
//! gateways and OSDs, and garbage collection without a grace period. All limits are tiny.
//!
//! Time is real, so a seed fixes the limits and the choices of each client, but not their interleaving.

use std::{collections::BTreeSet, sync::Mutex};

use s3_store::{
    buckets::{VERSIONING, Versioning},
    inline::InlineOptions,
    timers::within,
};
use telemetry::clock::boot_clock_now;
use tests_kit::{RegisterHistory, count, for_each_seed};
use tokio::task::JoinSet;
use types::{Release, Seed, SeededRandom};

use super::*;
use crate::{Repairs, check_bucket};

const CLIENTS_OF_GATEWAY: u64 = 8;
const KEYS: u64 = 12;
const COLLECTION_TIME_MAX: Duration = Duration::from_millis(300);

/// What all clients share. Each write stores a text that no other write stores.
struct World {
    history: Mutex<RegisterHistory<String, String>>,
    is_versioned: bool,
    is_over: AtomicBool,
    unknown_outcomes: AtomicUsize,
}

impl World {
    fn history(&self) -> std::sync::MutexGuard<'_, RegisterHistory<String, String>> {
        self.history.lock().unwrap()
    }

    /// A deletion without a marker stores no text, so the history leaves such keys out.
    fn is_register(&self, key: &str) -> bool {
        self.is_versioned || !key.starts_with("deleted")
    }
}

/// The faults that a gateway's requests meet.
struct Faults {
    cluster: client::Cluster,
    /// Whether the link is cut at the next update of the index, so that its reply is lost.
    is_cut_due: AtomicBool,
    /// Each increase makes the running requests time out.
    timeouts: AtomicUsize,
}

struct Request {
    text: String,
    faults: Arc<Faults>,
    timeouts_before: usize,
}

impl Actor for Request {
    fn events(&self, _: &BucketInfo, _: &Event<'_>) -> Vec<Vec<u8>> {
        Vec::new()
    }

    fn check_waiting(&self) -> StoreResult<()> {
        if self.faults.timeouts.load(Ordering::Relaxed) > self.timeouts_before {
            return Err(StoreError::Busy);
        }
        if self.faults.is_cut_due.swap(false, Ordering::Relaxed) {
            self.faults.cluster.set_cut_off(true);
        }
        Ok(())
    }

    fn marker_access(&self) -> Vec<u8> {
        self.text.clone().into()
    }
}

fn body_of(text: &str) -> Body {
    Body::of_object(stream::iter([Ok(Bytes::from(text.to_owned()))]).boxed(), text.len() as u64, None)
}

async fn put_whole(store: &Store, key: &str, request: &Request) -> StoreResult<()> {
    let (storage, text) = (&store.storage, &request.text);
    let (inline_bytes_max, owner) = (store.inline_bytes_max(&Version::default()), store.data_owner(key, None));
    let written = storage.blobs.write_above(inline_bytes_max, None, &owner, &mut body_of(text)).await?;
    let (data, inline, size) = (written.data, written.inline.clone(), text.len() as u64);
    let version = Version { data, inline, size, etag: text.clone(), ..Version::default() };
    let outcome = store.put(key, version, &Precondition::default(), None, (request, "")).await;
    storage.settle(Some(written), matches!(outcome, Ok(Some(_))), outcome).await?.map(drop).ok_or(StoreError::Busy)
}

async fn put_in_parts(store: &Store, key: &str, request: &Request) -> StoreResult<()> {
    let (storage, text) = (&store.storage, &request.text);
    let (id, object) = (storage.unique_id().await?, Version::default());
    store.begin(key, &Upload { id, started_ms: 1, size: 0, checksum: None, object, guard: Vec::new() }).await?;
    // The third upload replaces the second part.
    for (number, text) in [(1, &text[..2]), (2, "replaced"), (2, &text[2..])] {
        let written = storage.blobs.write(None, &store.data_owner(key, Some((id, number))), &mut body_of(text)).await?;
        let part = Part { number, data: written.data, size: text.len() as u64, modified_ms: 1, ..Part::default() };
        let outcome = store.put_part(key, id, &part, request).await;
        storage.settle(Some(written), outcome.is_ok(), outcome).await?;
    }
    let upload = store.upload(key, id).await?.ok_or(StoreError::NoSuchUpload)?;
    let (data, size) = (Data::Parts { upload: id, count: 2 }, text.len() as u64);
    let version = Version { data, size, etag: text.clone(), ..Version::default() };
    let completion = Some(Completion { upload: &upload, unused: &[] });
    let seen = Some(store.version(key, None).await?);
    let stored = store.put_over(key, seen, version, &Precondition::default(), completion, (request, "")).await?;
    stored.map(drop).ok_or(StoreError::NoSuchUpload)
}

/// The text of a version or marker. `None` if its data is missing.
async fn text_of(store: &Store, key: &str, version: &Version) -> Option<String> {
    if version.is_marker {
        return Some(String::from_utf8(version.access.clone()).unwrap());
    }
    let parts = store.parts_of(key, version).await.unwrap()?;
    let bytes = store.storage.blobs.read(version.data, parts, 0..version.size, None).unwrap();
    match bytes.try_collect::<Vec<_>>().await {
        Err(error) if error.kind == ErrorKind::NotFound => None,
        bytes => {
            assert_eq!(bytes.unwrap().concat(), version.etag.as_bytes(), "{key} has the data of another write");
            Some(version.etag.clone())
        }
    }
}

async fn get(world: &World, store: &Store, client: u64, key: &str) {
    let read = world.is_register(key).then(|| world.history().begin_read(boot_clock_now(), client, key.to_owned()));
    let mut missing = None;
    let text = loop {
        let Some(version) = store.version(key, None).await.unwrap() else { break String::new() };
        assert!(missing.as_ref() != Some(&version.guard), "{key} is listed as {}, without data", version.etag);
        match text_of(store, key, &version).await {
            Some(text) => break text,
            // Garbage has no grace period here, so the data of a replaced version can vanish during the read.
            None => missing = Some(version.guard),
        }
    };
    if let Some(read) = read {
        world.history().finish_read(boot_clock_now(), read, text);
    }
}

async fn run_client(world: Arc<World>, store: Store, faults: Arc<Faults>, mut random: SeededRandom) {
    let client = random.draw();
    for number in (0..).take_while(|_| !world.is_over.load(Ordering::Relaxed)) {
        let may_delete = random.chance(1, 2);
        let key = format!("{}-{}", if may_delete { "deleted" } else { "kept" }, random.below(KEYS / 2));
        if random.chance(1, 4) {
            get(&world, &store, client, &key).await;
            continue;
        }
        // Texts of two lengths, on both sides of the limit of inline data.
        let text = format!("{client:016x}-{number:06}{}", "+".repeat(if random.chance(1, 3) { 0 } else { 20 }));
        let begin = || world.history().begin_write(boot_clock_now(), client, key.clone(), text.clone());
        let write = world.is_register(&key).then(begin);
        let request =
            Request { text, timeouts_before: faults.timeouts.load(Ordering::Relaxed), faults: faults.clone() };
        let outcome = match random.below(6) {
            0 | 1 if may_delete => store.delete(&key, &Deletion::default(), &request).await.map(drop),
            2 => put_in_parts(&store, &key, &request).await,
            _ => put_whole(&store, &key, &request).await,
        };
        match (outcome, write) {
            (Err(StoreError::Cluster(error)), _) => {
                assert!(client::is_outcome_unknown(&error), "{key}: {error}");
                world.unknown_outcomes.fetch_add(1, Ordering::Relaxed);
            }
            (Ok(()), Some(write)) => world.history().acknowledge_write(boot_clock_now(), write),
            (Err(StoreError::Busy), Some(write)) => world.history().fail(boot_clock_now(), write),
            (Ok(()) | Err(StoreError::Busy), None) => {}
            (Err(error), _) => panic!("{key}: {error}"),
        }
    }
}

struct Gateway {
    storage: Arc<Storage>,
    faults: Arc<Faults>,
    clients: JoinSet<()>,
}

impl Gateway {
    async fn start(rig: &Rig, name: &str, world: &Arc<World>, random: &mut SeededRandom) -> Self {
        let (storage, mut clients) = (rig.gateway(name).await, JoinSet::new());
        let faults =
            Arc::new(Faults { cluster: storage.cluster.clone(), is_cut_due: false.into(), timeouts: 0.into() });
        storage.review_inlining().await.unwrap();
        let bucket = storage.buckets.look("bucket").await.unwrap().unwrap();
        for _ in 0..CLIENTS_OF_GATEWAY {
            let store = storage.store(&bucket).await.unwrap();
            clients.spawn(run_client(Arc::clone(world), store, Arc::clone(&faults), random.fork()));
        }
        Self { storage, faults, clients }
    }

    /// Passes on the panic of a client.
    async fn join(&mut self) {
        while let Some(ended) = self.clients.join_next().await {
            if let Some(panic) = ended.err().and_then(|error| error.try_into_panic().ok()) {
                std::panic::resume_unwind(panic);
            }
        }
    }
}

async fn wait(random: &mut SeededRandom, milliseconds_max: u64) {
    pause(Duration::from_millis(1 + random.below(milliseconds_max))).await;
}

async fn inject_fault(rig: &Rig, world: &Arc<World>, gateways: &mut [Gateway; 2], random: &mut SeededRandom) {
    let (victim, other) = if random.chance(1, 2) { (0, 1) } else { (1, 0) };
    let faults = Arc::clone(&gateways[victim].faults);
    faults.is_cut_due.store(true, Ordering::Relaxed);
    // A client ends early only by a panic.
    while faults.is_cut_due.load(Ordering::Relaxed) {
        gateways[victim].clients.try_join_next().transpose().unwrap();
        wait(random, 1).await;
    }
    wait(random, 60).await;
    if random.chance(1, 2) {
        // The clients can make garbage in shards faster than a collection removes it.
        within(COLLECTION_TIME_MAX, Box::pin(collect(&gateways[other].storage))).await;
    }
    match random.below(40) {
        0 => {
            gateways[victim].clients.abort_all();
            gateways[victim].join().await;
            gateways[victim] = Gateway::start(rig, ["a", "b"][victim], world, random).await;
            OrphanScan::new(Arc::clone(&gateways[victim].storage)).round().await.unwrap();
        }
        1 => {
            let osd = u32::try_from(random.below(2)).unwrap();
            rig.0.kill_osd(osd).await.unwrap();
            rig.0.start_osd(osd).await.unwrap();
        }
        2..20 => drop(faults.timeouts.fetch_add(1, Ordering::Relaxed)),
        _ => {}
    }
    gateways[victim].storage.cluster.set_cut_off(false);
    // A client opens new sessions after a pause of 50 ms.
    pause(Duration::from_millis(60)).await;
    wait(random, 40).await;
}

/// Every listed version must be readable and of a write of its own. No other data and no wrong counter may be left.
async fn check_the_end(rig: &Rig, world: &World) {
    let storages = [rig.gateway("a").await, rig.gateway("b").await];
    for storage in &storages {
        OrphanScan::new(Arc::clone(storage)).round().await.unwrap();
    }
    let storage = &storages[0];
    let store = storage.store(&storage.buckets.look("bucket").await.unwrap().unwrap()).await.unwrap();
    loop {
        let uploads = store.uploads(&Query { items_max: 100, ..Query::default() }, None).await.unwrap();
        for item in &uploads.items {
            let Item::Entry { key, value, .. } = item else { continue };
            store.abort(key, value.id, &Silent).await.unwrap();
        }
        if !uploads.more {
            break;
        }
    }
    // The messages of a gateway's own updates are found through its announcement.
    collect(storage).await;

    let (mut texts, mut blobs, mut page) = (BTreeSet::new(), 0, store.versions_after(None).await.unwrap());
    while !page.is_empty() {
        for (key, version) in &page {
            // The listing of shards does not name the data.
            let version = &store.version(key, Some(version.id)).await.unwrap().unwrap();
            let text = text_of(&store, key, version).await;
            let text = text.unwrap_or_else(|| panic!("{key} is listed as {}, without data", version.etag));
            assert!(texts.insert(text), "a write of {key} has taken effect twice");
            blobs += match version.data {
                Data::Parts { count, .. } => usize::from(count),
                Data::Blob(_) => usize::from(!version.is_inline()),
                Data::Nothing => 0,
            };
        }
        page = store.versions_after(page.last()).await.unwrap();
    }
    assert_eq!(object_count(&storage.pools.data).await, blobs, "unreferenced data is left");
    if store.bucket.index_name().is_some() {
        assert_eq!(check_bucket(&store, &Silent, Repairs::default()).await.unwrap().counter_excess, Some([0, 0]));
    }
    let keys: Vec<String> = world.history().registers().cloned().collect();
    for key in keys {
        get(world, &store, 0, &key).await;
    }
    world.history().assert_linearizable();
}

/// Returns the number of writes that ended with an unknown outcome.
async fn run(seed: Seed, gate: Release, is_sharded: bool) -> usize {
    let mut random = SeededRandom::new(seed);
    let settings = testing::Settings { osds: 2, pg_num: 1, ..Default::default() };
    let results_max = usize::try_from(seed.0 % 3).unwrap();
    let rig = Rig(testing::Cluster::start_forgetful_at_gate(settings, results_max, gate).await.unwrap());
    let storage = rig.gateway("a").await;
    assert!(is_sharded || storage.partition().await.unwrap());
    let inline = InlineOptions { object_bytes: 30, ..InlineOptions::default() };
    storage.inlining.options.change(|options| Ok(std::mem::replace(options, inline))).await.unwrap();
    let (bucket, is_versioned) = (create(&storage, "bucket", is_sharded).await, random.chance(1, 2) && !is_sharded);
    if is_versioned {
        storage.set_setting(&bucket, VERSIONING, Some(encode(&Versioning::Enabled)), &Silent).await.unwrap();
    }
    storage.intents.close().await.unwrap();
    let history = Mutex::new(RegisterHistory::new(String::new()));
    let world = Arc::new(World { history, is_versioned, is_over: false.into(), unknown_outcomes: 0.into() });

    let mut gateways =
        [Gateway::start(&rig, "a", &world, &mut random).await, Gateway::start(&rig, "b", &world, &mut random).await];
    for _ in 0..count(20, 60) {
        inject_fault(&rig, &world, &mut gateways, &mut random).await;
    }
    world.is_over.store(true, Ordering::Relaxed);
    for gateway in &mut gateways {
        gateway.join().await;
    }
    let guesses = gateways.iter().map(|gateway| gateway.storage.indexes.calls().with("guessed_write").value());
    assert_eq!(guesses.sum::<u64>() > 0, gate >= Release::SEVENTH, "leaves correct guesses from gate 7 on");
    check_the_end(&rig, &world).await;
    let (acknowledged, unknown) =
        (world.history().acknowledged_writes(), world.unknown_outcomes.load(Ordering::Relaxed));
    println!("seed {}: {acknowledged} acknowledged writes, {unknown} unknown outcomes", seed.0);
    assert!(acknowledged > 0, "no write has succeeded");
    unknown
}

fn run_seeds(gate: Release, is_sharded: bool) -> usize {
    let mut unknown_outcomes = 0;
    for_each_seed(0..count(2, 100), |seed| {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        unknown_outcomes += runtime.block_on(run(seed, gate, is_sharded));
    });
    unknown_outcomes
}

#[test]
fn keys_stay_linearizable_and_readable_when_results_are_forgotten() {
    assert!(run_seeds(Release::CURRENT, false) > 0, "no PG has forgotten a result");
}

/// The OSDs then behave as those of release 6, and run such a retry again.
#[test]
fn keys_stay_linearizable_and_readable_below_gate_7() {
    assert_eq!(run_seeds(Release::SIXTH, false), 0);
}

#[test]
fn keys_in_shards_stay_linearizable_and_readable_below_gate_7() {
    assert!(run_seeds(Release::SIXTH, true) > 0, "no PG has run a retry again");
}
