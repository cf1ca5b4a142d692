//! What walks and checks of a large tree cost, and what the MDS reports while it cannot write.

use std::{sync::Arc, time::Duration};

use filesystem::{FileSystem, MountOptions};
use futures::future::try_join_all;
use tokio::time::Instant;
use types::Seed;

use super::{
    check_volume, mount, run,
    world::{Host, Path, World, pause},
};
use crate::harness::{list, mkdir, put, stat};

const FILES: u64 = 40;

/// Fills a volume, and leaves it to an MDS with an empty cache.
async fn fill(world: &Arc<World>, directories: u64) {
    world.lock().cache_bytes = Some(64 << 20);
    world.start_mds();
    let fs = mount(world, 0, false).await;
    for directory in 0..directories {
        mkdir(&fs, &format!("/{directory}")).await.unwrap();
        try_join_all((0..FILES).map(async |file| put(&fs, &format!("/{directory}/{file}"), "").await)).await.unwrap();
    }
    fs.unmount().await.unwrap();
    pause(10_000).await;
    world.lock().owner.as_ref().unwrap().task.abort();
    world.start_mds();
}

/// Returns the requests to the MDS and its reads of the index.
async fn walk(world: &World, fs: &FileSystem) -> (u64, u64) {
    let counters = || {
        let state = world.lock();
        (state.statistics.requests, state.index_reads)
    };
    let before = counters();
    for directory in list(fs, "/").await.unwrap() {
        for file in list(fs, &format!("/{directory}")).await.unwrap() {
            stat(fs, &format!("/{directory}/{file}")).await.unwrap();
        }
        // As the kernel does, which keeps the directories in use.
        list(fs, "/").await.unwrap();
    }
    (counters().0 - before.0, counters().1 - before.1)
}

#[test]
fn a_walk_costs_a_few_requests_and_reads_per_directory_with_cold_and_small_caches() {
    for directories in [3, 30] {
        let scenario = async |world: &Arc<World>, _| {
            fill(world, directories).await;
            world.lock().page_keys = 1000;
            let mut options = MountOptions::default();
            options.cache_bytes = Some(1 << 20);
            let fs = FileSystem::mount_on(Host::new(world, 1), None, options).await.unwrap();
            for pass in 0..3 {
                let (requests, reads) = walk(world, &fs).await;
                assert!(requests <= 2 * (directories + 1), "pass {pass}: {requests} requests");
                assert!(reads <= 5 * (directories + 1), "pass {pass}: {reads} reads");
            }
            Ok(())
        };
        run(Seed(0), None, scenario).unwrap();
    }
}

#[test]
fn writers_go_on_during_a_check() {
    let scenario = async |world: &Arc<World>, _| {
        fill(world, 30).await;
        let (fs, mut written) = (mount(world, 1, false).await, 0);
        let writing = async {
            loop {
                put(&fs, &format!("/{}/new{written}", written % 30), "data").await.unwrap();
                written += 1;
            }
        };
        tokio::select! {
            verdict = check_volume(world) => verdict?,
            () = writing => {}
        }
        assert!(written >= 15, "{written} files were written during 350 reads of the check");
        Ok(())
    };
    run(Seed(0), None, scenario).unwrap();
}

#[test]
fn a_volume_that_cannot_be_written_is_reported_until_it_recovers() {
    let scenario = async |world: &Arc<World>, idle_ms| {
        fill(world, 0).await;
        let fs = mount(world, 1, false).await;
        mkdir(&fs, "/before").await.unwrap();
        pause(idle_ms).await;
        let mds = world.lock().owner.as_ref().unwrap().id;
        world.lock().held_until.insert(Path::MdsToOsds(mds), Instant::now() + Duration::from_secs(40));
        let mut reports = Vec::new();
        for milliseconds in [29_000, 6000, 10_000] {
            pause(milliseconds).await;
            reports.push(world.lock().overdue.as_ref().map(|report| report.contains(" for 3")));
        }
        assert_eq!(reports, [None, Some(true), None]);
        Ok(())
    };
    for idle_ms in [0, 10_000] {
        run(Seed(0), None, async |world, _| scenario(world, idle_ms).await).unwrap();
    }
}
