//! Single situations in the simulated cluster.

use std::{sync::Arc, time::Duration};

use filesystem::{Errno, FileSystem, LockKind, MountOptions};
use tokio::time::{Instant, timeout};
use types::Seed;

use super::{
    mount, run,
    world::{Host, Path, SESSION_TIMEOUT_MS, State, World, pause},
};
use crate::harness::{APPEND, create, get, list, mkdir, put, rename, stat, unlink};

/// Runs a script with the mounts of hosts 0 and 1. The first one may defer its changes.
pub fn script(
    defers_metadata: bool,
    steps: impl AsyncFnOnce(&Arc<World>, FileSystem, FileSystem) -> filesystem::Result<()>,
) {
    let scenario = async |world: &Arc<World>, _| {
        world.lock().cache_bytes = Some(16 << 20);
        world.start_mds();
        let (one, other) = (mount(world, 0, defers_metadata).await, mount(world, 1, false).await);
        steps(world, one, other).await.map_err(|errno| errno.to_string())
    };
    run(Seed(0), None, scenario).unwrap();
}

pub fn cut_off(world: &World, path: Path) {
    world.lock().held_until.insert(path, Instant::now() + Duration::from_millis(9 * SESSION_TIMEOUT_MS));
}

#[test]
fn an_inactive_data_pool_costs_no_lock_and_no_data() {
    script(false, async |world, one, other| {
        let file = create(&one, "/f", 0).await?;
        one.flock(file, LockKind::Write, 1, false).await?;
        cut_off(world, Path::HostToOsds(0));
        one.write(file, 0, b"written").await?;
        assert_eq!(get(&other, "/f").await?, b"written");
        assert_eq!(other.flock(create(&other, "/f", 0).await?, LockKind::Write, 1, false).await, Err(Errno::EAGAIN));
        one.fsync(file).await
    });
}

#[test]
fn a_synced_file_stays_usable_after_an_eviction() {
    script(false, async |world, one, other| {
        let file = create(&one, "/log", APPEND).await?;
        one.write(file, 0, b"one").await.and(one.fsync(file).await)?;
        cut_off(world, Path::HostToMds(0));
        put(&other, "/unrelated", "").await?;
        one.write(file, 0, b"two").await.and(one.fsync(file).await)?;
        assert_eq!(get(&other, "/log").await?, b"onetwo");
        assert_eq!(world.lock().statistics.evictions, 1);
        Ok(())
    });
}

#[test]
fn fdatasync_of_an_overwrite_asks_no_mds_and_a_crash_still_changes_the_time() {
    script(false, async |world, one, other| {
        let file = create(&one, "/database", 0).await?;
        let mut requests = Vec::new();
        for (offset, data) in [(0, "aaaa"), (0, "b"), (4, "c"), (1, "d")] {
            one.write(file, offset, data.as_bytes()).await?;
            let before = world.lock().statistics.requests;
            one.fdatasync(file).await?;
            requests.push(world.lock().statistics.requests - before);
        }
        assert_eq!(requests, [1, 0, 1, 0], "only a new size needs the MDS");
        let written = stat(&one, "/database").await?;
        cut_off(world, Path::HostToMds(0));
        assert_eq!(get(&other, "/database").await?, b"bdaac");
        assert_eq!(world.lock().statistics.evictions, 1);
        assert!(stat(&other, "/database").await?.mtime >= written.mtime);
        Ok(())
    });
}

#[test]
fn a_listing_carries_the_attributes_and_is_cached() {
    script(false, async |world, one, other| {
        for number in 0..20 {
            mkdir(&one, &format!("/{number}")).await?;
        }
        list(&other, "/").await?;
        let before = world.lock().statistics.requests;
        for name in list(&other, "/").await? {
            stat(&other, &format!("/{name}")).await?;
        }
        assert_eq!(world.lock().statistics.requests, before);
        Ok(())
    });
}

#[test]
fn a_lost_deferred_change_fails_the_sync_of_each_directory_above_it() {
    script(true, async |world, one, other| {
        let directories = [mkdir(&one, "/d").await?, mkdir(&one, "/d/e").await?, one.root()];
        put(&one, "/d/e/kept", "kept").await.and(one.sync_directory(one.root()).await)?;
        cut_off(world, Path::HostToMds(0));
        put(&one, "/d/e/lost", "lost").await?;
        assert_eq!(
            (list(&other, "/d/e").await?, get(&other, "/d/e/kept").await?),
            (vec!["kept".into()], b"kept".into())
        );
        for directory in directories {
            assert_eq!(
                (one.sync_directory(directory).await, one.sync_directory(directory).await),
                (Err(Errno::EIO), Ok(()))
            );
        }
        Ok(())
    });
}

#[test]
fn a_closed_file_whose_data_is_lost_replaces_no_other() {
    script(true, async |world, one, other| {
        put(&other, "/config", "old").await?;
        mkdir(&one, "/d").await?;
        put(&one, "/d/first", "first").await?;
        cut_off(world, Path::HostToOsds(0));
        put(&one, "/d/new", "new").await?;
        pause(500).await;
        cut_off(world, Path::HostToMds(0));
        assert_eq!(get(&other, "/d/new").await?, b"");
        assert_eq!(rename(&one, "/d/new", "/config", 0).await, Err(Errno::EIO));
        Ok(())
    });
}

/// `mv` from another file system removes its source if `close` succeeds.
#[test]
fn a_close_reports_a_full_pool_although_metadata_is_deferred() {
    // Each warning with the milliseconds by which it precedes the last successful write.
    type Warn = fn(&mut State);
    let warnings: [(Warn, u64); 3] = [
        (|state| state.has_quota = true, 0),
        (|state| state.space = (0, 255 << 20), 1100),
        (|state| state.space = (91 << 30, 9 << 30), 1100),
    ];
    for (warn, lead) in warnings {
        script(true, async |world, one, _| {
            put(&one, "/first", "first").await?;
            warn(&mut world.lock());
            pause(lead).await;
            put(&one, "/last", "last").await.and(one.sync().await)?;
            world.lock().is_full = true;
            assert_eq!(put(&one, "/moved", "moved").await, Err(Errno::ENOSPC));
            Ok(())
        });
    }
}

#[test]
fn a_close_reports_a_full_pool_that_the_statistics_do_not_show_yet() {
    script(true, async |world, one, _| {
        put(&one, "/first", "first").await?;
        world.lock().is_full = true;
        pause(1000).await;
        for path in ["/moved", "/next"] {
            assert_eq!(put(&one, path, "moved").await, Err(Errno::ENOSPC));
        }
        Ok(())
    });
}

#[test]
fn a_closed_file_that_a_full_pool_refuses_is_stored_when_there_is_space() {
    script(true, async |world, one, other| {
        mkdir(&one, "/d").await?;
        put(&one, "/d/first", "first").await?;
        world.lock().is_full = true;
        for path in ["/d/moved", "/d/removed"] {
            put(&one, path, "moved").await?;
        }
        assert_eq!(one.sync_for_kernel().await, Err(Errno::ENOSPC));
        assert_eq!(put(&one, "/d/next", "next").await, Err(Errno::ENOSPC));
        assert_eq!(rename(&one, "/d/moved", "/d/first", 0).await, Err(Errno::ENOSPC));
        unlink(&one, "/d/removed").await?;
        assert!(timeout(Duration::from_secs(5), one.sync_for_unmount()).await.is_err(), "an unmount waits for space");
        world.lock().is_full = false;
        assert_eq!(get(&other, "/d/moved").await?, b"moved");
        assert_eq!(world.lock().objects.data_ends().len(), 2, "the data of the removed file is not stored");
        Ok(())
    });
}

#[test]
fn a_syncfs_makes_deferred_files_durable_and_leaves_a_loss_to_fsync_too() {
    script(true, async |world, one, other| {
        mkdir(&one, "/d").await?;
        put(&one, "/d/first", "first").await?;
        put(&one, "/d/closed", "closed").await?;
        one.write(create(&one, "/d/open", 0).await?, 0, b"open").await?;
        one.sync_for_kernel().await?;
        cut_off(world, Path::HostToOsds(0));
        cut_off(world, Path::HostToMds(0));
        put(&one, "/d/lost", "lost").await?;
        assert_eq!(
            (get(&other, "/d/closed").await?, get(&other, "/d/open").await?),
            (b"closed".into(), b"open".into())
        );
        assert_eq!((one.sync_for_kernel().await, one.sync_for_kernel().await), (Err(Errno::EIO), Ok(())));
        assert_eq!(one.sync_directory(one.root()).await, Err(Errno::EIO));
        Ok(())
    });
}

/// Most kernels do not pass `sync` on to a FUSE mount.
#[test]
fn the_data_of_an_open_file_is_durable_after_two_seconds() {
    script(false, async |world, one, other| {
        let file = create(&one, "/log", 0).await?;
        one.write(file, 0, b"written").await?;
        assert!(!one.is_stored(file));
        pause(2200).await;
        assert!(one.is_stored(file));
        cut_off(world, Path::HostToOsds(0));
        cut_off(world, Path::HostToMds(0));
        assert_eq!(get(&other, "/log").await?, b"written");
        assert_eq!(world.lock().statistics.evictions, 1);
        Ok(())
    });
}

#[test]
fn the_cache_size_bounds_the_leases_of_a_mount() {
    script(false, async |world, _, _| {
        let mut options = MountOptions::default();
        (options.defers_metadata, options.cache_bytes) = (true, Some((1 << 20) - 1));
        FileSystem::mount_on(Host::new(world, 2), None, options.clone()).await.unwrap_err();
        options.cache_bytes = Some(1 << 20);
        let fs = FileSystem::mount_on(Host::new(world, 2), None, options).await.unwrap();
        for number in 0..1500 {
            mkdir(&fs, &format!("/{number}")).await?;
            pause(2).await;
        }
        fs.sync().await?;
        let statistics = world.lock().statistics;
        assert!(statistics.files == 1501 && statistics.leases < 1000, "{statistics:?}");
        Ok(())
    });
}
