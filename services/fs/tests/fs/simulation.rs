//! The seeded simulation: the real library on three hosts and the real MDS state machine, in virtual time, with
//! crashes, pauses and partitions, against a model file system.
//!
//! Even seeds inject only faults that applications must not notice. Odd seeds also kill clients and cut them off for
//! longer than the session timeout. `IKA_SEED=N` replays one seed and prints the events and actions of the MDS.

mod actor;
mod control;
mod cost_laws;
mod costs;
mod data_cache;
mod deferred;
mod faults;
mod kernel;
mod locks;
mod loss;
mod mapped;
mod model;
mod objects;
mod pins;
mod ranges;
mod scripted;
mod sizes;
mod world;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};

use filesystem::{FileSystem, MountOptions, VolumeAdmin};
use futures::future::try_join_all;
use mds_state::PlantedBug;
use tests_kit::{count, for_each_seed_in_parallel};
use tokio::{runtime, time::timeout};
use types::{Seed, SeededRandom};

use self::{
    actor::{Actor, Verdict, increment},
    kernel::Missed,
    world::{HOSTS, Host, World, pause},
};
use crate::harness::{mkdir, put, stat};

const ACTORS: usize = 4;
const STEPS: usize = 40;
const STUCK: &str = "the run makes no progress";

async fn mount(world: &Arc<World>, host: usize, defers_metadata: bool) -> FileSystem {
    let mut options = MountOptions::default();
    options.defers_metadata = defers_metadata;
    FileSystem::mount_on(Host::new(world, host), None, options).await.unwrap()
}

async fn check_volume(world: &Arc<World>) -> Verdict<()> {
    let report = VolumeAdmin::open_on(Host::new(world, 0), 1).await.unwrap().check(false).await.unwrap();
    if report.problem_count == 0 { Ok(()) } else { Err(format!("the volume is inconsistent: {:?}", report.problems)) }
}

async fn scenario(world: &Arc<World>, mut random: SeededRandom, seed: Seed) -> Verdict<()> {
    let is_harsh = seed.0 % 2 == 1;
    world.start_mds();
    let mut mounts = Vec::new();
    for host in 0..HOSTS {
        mounts.push(mount(world, host, seed.0 % 4 == 2).await);
    }
    let directories = [mkdir(&mounts[0], "/x").await.unwrap(), mkdir(&mounts[0], "/y").await.unwrap()];
    put(&mounts[0], "/counter", 0u64.to_be_bytes()).await.unwrap();
    let mut actors: Vec<_> =
        (0..ACTORS).map(|id| Actor::new(id, &mounts, directories, random.fork(), is_harsh)).collect();

    let faults = tokio::spawn(faults::inject(Arc::clone(world), random.fork(), is_harsh));
    let counting = try_join_all(mounts.iter().map(|fs| increment(fs, random.fork(), is_harsh)));
    let (_, counted) = futures::try_join!(try_join_all(actors.iter_mut().map(|actor| actor.run(STEPS))), counting)?;
    faults.abort();
    let counted = counted.concat();
    if counted.iter().collect::<BTreeSet<_>>().len() != counted.len() {
        return Err(format!("two holders of the lock incremented the same value: {counted:?}"));
    }

    // Delayed writes land, lost sessions expire, and a new MDS has only what is stored.
    pause(40_000).await;
    world.start_mds();
    for actor in &mut actors {
        actor.verify_everything().await?;
    }
    check_volume(world).await?;
    let counter = stat(&mounts[0], "/counter").await.unwrap();
    let sizes: BTreeMap<u64, u64> =
        actors.iter().flat_map(Actor::sizes).chain([(counter.id.ino, counter.size)]).collect();
    pause(1000).await;
    match world.lock().objects.data_ends().into_iter().find(|(ino, end)| sizes.get(ino).is_none_or(|size| end > size)) {
        Some((ino, end)) => Err(format!("inode {ino} has data up to {end}, but its size is {:?}", sizes.get(&ino))),
        None => Ok(()),
    }
}

fn simulate(seed: Seed, planted: Option<PlantedBug>) -> Verdict<u64> {
    run(seed, planted, async |world, random| scenario(world, random, seed).await)
}

fn simulate_kernels(seed: Seed, missed: Option<Missed>) -> Verdict<u64> {
    run(seed, None, async |world, random| kernel::scenario(world, random, missed).await)
}

/// Returns a digest of the run.
fn run(
    seed: Seed,
    planted: Option<PlantedBug>,
    scenario: impl AsyncFnOnce(&Arc<World>, SeededRandom) -> Verdict<()>,
) -> Verdict<u64> {
    let runtime = runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
    runtime.block_on(async {
        let mut random = SeededRandom::new(seed);
        let world = World::new(random.fork(), planted);
        let outcome = timeout(Duration::from_secs(3000), scenario(&world, random)).await;
        let mut state = world.lock();
        state.failure.take().map_or(Ok(()), Err)?;
        outcome.unwrap_or_else(|_| Err(STUCK.to_owned())).map(|()| state.random.draw())
    })
}

#[test]
fn clients_and_servers_agree_with_the_model() {
    for_each_seed_in_parallel(0..count(40, 20_000), |seed| {
        simulate(seed, None).unwrap_or_else(|violation| panic!("{violation}"));
    });
}

#[test]
fn warm_kernel_caches_show_each_change_at_once() {
    for_each_seed_in_parallel(0..count(50, 1000), |seed| {
        simulate_kernels(seed, None).unwrap_or_else(|violation| panic!("{violation}"));
    });
}

#[test]
fn writers_of_different_ranges_lose_no_byte() {
    for_each_seed_in_parallel(0..count(24, 5000), |seed| {
        run(seed, None, async |world, random| ranges::scenario(world, random, seed.0 % 2 == 1).await).unwrap();
    });
}

#[test]
fn writers_of_different_ranges_keep_their_grants() {
    for_each_seed_in_parallel(0..count(8, 200), |seed| {
        run(seed, None, ranges::count_recalls).unwrap();
    });
}

#[test]
fn deferred_changes_are_visible_at_once_and_durable_after_a_sync() {
    for_each_seed_in_parallel(0..count(24, 5000), |seed| {
        run(seed, None, async |world, random| deferred::scenario(world, random, seed.0 % 2 == 1).await).unwrap();
    });
}

#[test]
fn a_demotion_loses_no_write_and_nothing_changes_during_a_pause() {
    let snapshots = AtomicU32::new(0);
    for_each_seed_in_parallel(0..count(40, 5000), |seed| {
        let scenario = async |world: &Arc<World>, random| {
            snapshots.fetch_add(control::scenario(world, random, seed.0 % 2 == 1).await?, Ordering::Relaxed);
            Ok(())
        };
        run(seed, None, scenario).unwrap();
    });
    assert!(snapshots.into_inner() > 0 || std::env::var_os("IKA_SEED").is_some(), "no pause ended with a snapshot");
}

#[test]
fn a_volume_that_loses_metadata_keeps_its_file_data() {
    for_each_seed_in_parallel(0..count(30, 3000), |seed| {
        run(seed, None, loss::scenario).unwrap();
    });
}

#[cfg(feature = "simulation")]
#[test]
fn finds_a_lost_volume_that_is_formatted_again() {
    let violation = |seed| run(Seed(seed), Some(PlantedBug::LostVolumeFormatted), loss::scenario).err();
    assert!((0..30).filter_map(violation).any(|violation| violation.contains("has the files {}")));
}

#[test]
fn checks_find_no_problem_while_the_volume_changes() {
    for_each_seed_in_parallel(0..count(12, 3000), |seed| {
        let checked = async |world: &Arc<World>, random| {
            let checking = async {
                let admin = VolumeAdmin::open_on(Host::new(world, 0), 1).await.unwrap();
                loop {
                    let mut problems = admin.check(false).await.unwrap().problems;
                    problems.extend(admin.check_snapshots().await.unwrap().unwrap());
                    if !problems.is_empty() {
                        return Err(format!("a check has found {problems:?}"));
                    }
                    pause(200).await;
                }
            };
            tokio::select! {
                biased;
                verdict = scenario(world, random, Seed(2 * (seed.0 % 2))) => verdict,
                verdict = checking => verdict,
            }
        };
        run(seed, None, checked).unwrap();
    });
}

#[test]
fn deferred_changes_need_few_requests() {
    run(Seed(0), None, deferred::count_requests).unwrap();
}

#[test]
fn finds_a_missed_invalidation_of_each_kind() {
    for missed in [Missed::Attributes, Missed::Names, Missed::Pages] {
        let is_found =
            |seed| simulate_kernels(Seed(seed), Some(missed)).is_err_and(|violation| violation.contains("hosts see"));
        assert!((0..20).any(is_found), "{missed:?}");
    }
}

#[test]
fn a_seed_determines_its_run() {
    assert_eq!(simulate(Seed(1), None), simulate(Seed(1), None));
}

#[cfg(feature = "simulation")]
macro_rules! planted {
    ($($name:ident: $bug:ident,)*) => {$(
        #[test]
        fn $name() {
            let violation = |seed| simulate(Seed(seed), Some(PlantedBug::$bug)).err().filter(|violation| violation != STUCK);
            let found = (1..120).step_by(2).find_map(|seed| Some((seed, violation(seed)?)));
            println!("{:?}", found.expect("no seed finds the planted bug"));
        }
    )*};
}

#[cfg(feature = "simulation")]
planted! {
    finds_a_shared_lease_that_is_not_recalled: SharedLeaseNotRecalled,
    finds_a_writer_that_is_not_recalled: WriterNotRecalled,
    finds_an_early_eviction: EvictedEarly,
    finds_a_writer_that_is_not_fenced: WriterNotFenced,
    finds_a_size_that_is_not_probed: SizeNotProbed,
    finds_a_skipped_reclaim: ReclaimSkipped,
    finds_a_renewal_by_a_replaced_mds: RenewalUnconfirmed,
    finds_a_reply_before_the_journal: ReplyBeforeJournal,
    finds_a_batch_that_is_not_replayed: LastBatchNotReplayed,
    finds_a_request_that_is_applied_twice: CompletedRequestsForgotten,
    finds_an_unfinished_truncation: TrimForgotten,
}
