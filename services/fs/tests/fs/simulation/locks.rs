//! Locks in the simulated cluster: owners whose numbers the kernel reuses, delegation, and deadlocks.

use std::{future::Pending, sync::Arc};

use filesystem::{Errno, FileKind, FileSystem, Handle, Lock, LockKind, Result};
use futures::{FutureExt, future::try_join_all};
use tests_kit::{count, for_each_seed_in_parallel};
use types::{Seed, SeededRandom};

use super::{
    actor::Verdict,
    faults, mount, run,
    scripted::{cut_off, script},
    world::{HOSTS, Path, World, pause},
};
use crate::harness::{create, stat};

const TWO_HOLDERS: &str = "two owners hold the lock";

fn byte(kind: LockKind, byte: u64, owner: u64) -> Lock {
    Lock { kind, start: byte, end: byte, owner, pid: 0 }
}

/// Takes a `flock` lock, or an `fcntl` lock that belongs to the open file.
async fn lock(fs: &FileSystem, file: Handle, is_flock: bool, owner: u64, wait: bool) -> Result<()> {
    match is_flock {
        true => fs.flock(file, LockKind::Write, owner, wait).await,
        false => fs.set_lock(file, byte(LockKind::Write, 0, owner), wait).await,
    }
}

/// The kernel does not wait for the close of a file, and gives the next open file the same owner number. The
/// planted bug is `unlocks_by_number`: after its flush, a close releases whatever lock has that number.
async fn reuse_owners(world: &Arc<World>, mut random: SeededRandom, unlocks_by_number: bool) -> Verdict<()> {
    world.start_mds();
    let is_flock = random.chance(1, 2);
    let mounts = futures::future::join_all((0..HOSTS).map(|host| mount(world, host, false))).await;
    tokio::spawn(faults::inject(Arc::clone(world), random.fork(), false));
    let holders = std::sync::Mutex::new(0);
    let program = async |fs: &FileSystem, owner: u64, mut random: SeededRandom| {
        let mut closed = None;
        for _ in 0..8 {
            let file = create(fs, "/f", 0).await?;
            let close = async {
                let Some(closed) = closed else { return Ok(()) };
                fs.close(closed).await?;
                match (unlocks_by_number, is_flock) {
                    (false, _) => Ok(()),
                    (true, true) => fs.flock(file, LockKind::Unlock, owner, false).await,
                    (true, false) => fs.set_lock(file, byte(LockKind::Unlock, 0, owner), false).await,
                }
            };
            futures::try_join!(close, lock(fs, file, is_flock, owner, true))?;
            *holders.lock().unwrap() += 1;
            pause(random.below(40)).await;
            if std::mem::take(&mut *holders.lock().unwrap()) != 1 {
                world.lock().failure = Some(TWO_HOLDERS.to_owned());
            }
            closed = Some(file);
        }
        fs.close(closed.unwrap()).await
    };
    let work = async {
        let programs = mounts.iter().flat_map(|fs| [(fs, 1), (fs, 2)]);
        try_join_all(programs.map(|(fs, owner)| program(fs, owner, random.fork()))).await?;
        lock(&mounts[0], create(&mounts[0], "/f", 0).await?, is_flock, 3, false).await
    };
    work.await.map_err(|errno| errno.to_string())
}

#[test]
fn a_reused_owner_number_neither_loses_nor_leaves_a_lock() {
    for_each_seed_in_parallel(0..count(24, 2000), |seed| {
        run(seed, None, async |world, random| reuse_owners(world, random, false).await).unwrap();
    });
}

#[test]
fn finds_a_close_that_releases_by_owner_number() {
    let simulate = |seed| run(Seed(seed), None, async |world, random| reuse_owners(world, random, true).await);
    assert!((0..24).any(|seed| simulate(seed).is_err_and(|violation| violation == TWO_HOLDERS)));
}

#[test]
fn a_lock_whose_caller_is_killed_ends_with_its_file() {
    script(false, async |_, one, other| {
        let _kept_open = create(&one, "/f", 0).await?;
        let file = create(&one, "/f", 0).await?;
        assert_eq!(lock(&one, file, true, 1, false).now_or_never(), None);
        one.close(file).await?;
        lock(&other, create(&other, "/f", 0).await?, true, 1, false).await
    });
}

#[test]
fn the_locks_of_a_sole_client_cost_no_request_and_hold_for_others() {
    for fails_over in [false, true] {
        script(false, async |world, one, other| {
            let file = create(&one, "/f", 0).await?;
            one.set_lock(file, byte(LockKind::Read, 0, 1), false).await?;
            let before = world.lock().statistics.requests;
            for kind in [LockKind::Read, LockKind::Unlock, LockKind::Write] {
                one.set_lock(file, byte(kind, 5, 1), false).await?;
                one.flock(file, kind, 1, false).await?;
            }
            assert_eq!(one.set_lock(file, byte(LockKind::Read, 5, 2), false).await, Err(Errno::EAGAIN));
            assert_eq!(one.get_lock(file, byte(LockKind::Read, 5, 2)).await?, Some(byte(LockKind::Write, 5, 1)));
            assert_eq!(world.lock().statistics.requests, before);
            if fails_over {
                world.start_mds();
            }
            let theirs = create(&other, "/f", 0).await?;
            assert_eq!(other.get_lock(theirs, byte(LockKind::Read, 5, 1)).await?, Some(byte(LockKind::Write, 5, 0)));
            assert_eq!(other.flock(theirs, LockKind::Read, 1, false).await, Err(Errno::EAGAIN));
            other.set_lock(theirs, byte(LockKind::Read, 0, 1), false).await
        });
    }
}

#[test]
fn a_file_with_many_locks_is_no_longer_delegated() {
    script(false, async |world, one, other| {
        let file = create(&one, "/f", 0).await?;
        let mut requests = Vec::new();
        for number in 0..65 {
            one.set_lock(file, byte(LockKind::Write, 2 * number, 1), false).await?;
            requests.push(world.lock().statistics.requests);
        }
        assert_eq!((requests[63] - requests[0], requests[64] - requests[63]), (0, 66));
        let theirs = create(&other, "/f", 0).await?;
        assert_eq!(other.set_lock(theirs, byte(LockKind::Read, 64, 1), false).await, Err(Errno::EAGAIN));
        Ok(())
    });
}

#[test]
fn a_program_can_use_the_owner_number_of_the_delegation() {
    script(false, async |_, one, other| {
        let (mine, theirs) = (create(&one, "/f", 0).await?, create(&other, "/f", 0).await?);
        one.flock(mine, LockKind::Read, 1, false).await?;
        lock(&one, mine, false, u64::MAX, false).await?;
        assert_eq!(lock(&other, theirs, false, 1, false).await, Err(Errno::EAGAIN));
        Ok(())
    });
}

#[test]
fn a_client_that_is_cut_off_grants_no_lock_after_another_has_it() {
    script(false, async |world, one, other| {
        let (mine, theirs) = (create(&one, "/f", 0).await?, create(&other, "/f", 0).await?);
        for kind in [LockKind::Write, LockKind::Unlock] {
            one.flock(mine, kind, 1, false).await?;
        }
        cut_off(world, Path::HostToMds(0));
        other.flock(theirs, LockKind::Write, 1, false).await?;
        assert!(matches!(one.flock(mine, LockKind::Write, 1, false).await, Err(Errno::EAGAIN | Errno::EIO)));
        Ok(())
    });
}

#[test]
fn the_wait_that_would_close_a_cycle_fails() {
    script(false, async |_, fs, _| {
        let files = [create(&fs, "/0", 0).await?, create(&fs, "/1", 0).await?, create(&fs, "/2", 0).await?];
        for (owner, file) in (0..).zip(files) {
            lock(&fs, file, false, owner, false).await?;
        }
        let last = async {
            pause(500).await;
            assert_eq!(lock(&fs, files[0], false, 2, true).await, Err(Errno::EDEADLK));
            fs.flush(files[2], Some(2)).await
        };
        let second = async { lock(&fs, files[2], false, 1, true).await.and(fs.flush(files[1], Some(1)).await) };
        futures::try_join!(lock(&fs, files[1], false, 0, true), second, last).map(drop)
    });
}

#[test]
fn only_one_mount_at_a_time_uses_a_wal_index() {
    script(false, async |_, one, other| {
        let open = async |fs: &FileSystem, name: &str| {
            let file = create(fs, &format!("/{name}"), 0).await?;
            let id = stat(fs, &format!("/{name}")).await?.id;
            fs.remember(id, FileKind::File);
            fs.note_name(id, name.as_bytes());
            let lock = byte(LockKind::Read, 128, file.0);
            fs.lock_for_kernel(file, lock, false, None::<Pending<()>>).await.map(|()| file)
        };
        futures::try_join!(open(&one, "other"), open(&other, "other"))?;
        for file in [open(&one, "db-shm").await?, open(&one, "db-shm").await?] {
            assert_eq!(open(&other, "db-shm").await, Err(Errno::EAGAIN));
            one.close(file).await?;
        }
        pause(500).await;
        open(&other, "db-shm").await.map(drop)
    });
}
