//! The cost laws of the client and the MDS: counters at n and 10 n, with a cache or a limit between the two.

use std::sync::{Arc, atomic::Ordering};

use bytes::Bytes;
use filesystem::{
    Credentials, Errno, FileSystem, MountOptions, OBJECT_BYTES, Result, SetAttr, VolumeAdmin, kernel::Route,
};
use mds_state::{format::Key, protocol::Context};
use types::Seed;

use super::{
    mount,
    pins::{attach_kernel, attach_slow_kernel},
    run,
    world::{Host, World, pause},
};
use crate::harness::{READ_ONLY, ROOT, create, list, mkdir, put, stat, unlink};

const MIB: u64 = 1 << 20;
/// Entries in a page of a listing.
const PAGE: u64 = 256;

/// Runs a law at `n` and at `10 * n`.
fn at_both_sizes(n: u64, law: impl AsyncFn(&Arc<World>, u64) -> Result<()>) {
    for size in [n, 10 * n] {
        let scenario = async |world: &Arc<World>, _| {
            world.checks_invariants.store(false, Ordering::Relaxed);
            world.lock().cache_bytes = Some(64 * MIB);
            world.lock().page_keys = 1000;
            world.start_mds();
            law(world, size).await.map_err(|errno| errno.to_string())
        };
        run(Seed(0), None, scenario).unwrap();
    }
}

/// A mount whose cache holds 682 inodes.
async fn small_mount(world: &Arc<World>) -> FileSystem {
    let mut options = MountOptions::default();
    options.cache_bytes = Some(MIB);
    FileSystem::mount_on(Host::new(world, 1), None, options).await.unwrap()
}

/// Fills the directory `/d`, and leaves it to an MDS with an empty cache.
async fn fill(world: &Arc<World>, files: u64) -> Result<()> {
    let fs = mount(world, 0, true).await;
    let directory = mkdir(&fs, "/d").await?;
    for file in 0..files {
        fs.mknod(directory, file.to_string().as_bytes(), 0o100_644, 0, 0, ROOT).await?;
    }
    mkdir(&fs, "/.snap/s").await?;
    fs.unmount().await?;
    pause(10_000).await;
    world.lock().owner.as_ref().unwrap().task.abort();
    world.start_mds();
    Ok(())
}

/// The requests to the MDS, and its reads of the index.
async fn cost(world: &World, work: impl Future<Output = Result<()>>) -> Result<(u64, u64)> {
    let counters = || {
        let state = world.lock();
        (state.statistics.requests, state.index_reads)
    };
    let before = counters();
    work.await.map(|()| (counters().0 - before.0, counters().1 - before.1))
}

/// Acts as `ls -l`.
async fn list_long(fs: &FileSystem, path: &str) -> Result<()> {
    let (directory, mut position) = (stat(fs, path).await?.id, 2);
    loop {
        let page = fs.read_dir(directory, position, ROOT).await?;
        let Some(last) = page.last() else { return Ok(()) };
        position = last.next;
        for entry in page {
            fs.cache_attributes(&fs.lookup_for_kernel(directory, &entry.name, ROOT).await?);
        }
    }
}

#[test]
fn a_directory_of_any_size_is_listed_and_removed_by_the_page() {
    at_both_sizes(1000, async |world, files| {
        fill(world, files).await?;
        let (fs, pages) = (small_mount(world).await, files.div_ceil(PAGE));
        attach_kernel(&fs, false);
        for path in ["/d", "/.snap/s/d"] {
            let (requests, reads) = cost(world, list_long(&fs, path)).await?;
            // The inodes at the ends of the first scans take further reads.
            assert!(requests <= 2 * pages + 8 && reads <= 12 * pages, "{path} of {files}: {requests}, {reads}");
        }
        fs.unmount().await?;
        let fs = mount(world, 0, true).await;
        let remove = async {
            // The files that the first delegation does not cover come first.
            for name in list(&fs, "/d").await?.into_iter().rev() {
                unlink(&fs, &format!("/d/{name}")).await?;
            }
            fs.sync().await
        };
        let (requests, _) = cost(world, remove).await?;
        assert!(requests <= 4 * pages + 8, "removing {files} files took {requests} requests");
        Ok(())
    });
}

#[test]
fn the_records_of_a_mount_stay_within_its_cache() {
    at_both_sizes(300, async |world, files| {
        fill(world, files).await?;
        for can_prune in [false, true] {
            let fs = small_mount(world).await;
            attach_kernel(&fs, can_prune);
            let first = fs.read_dir(stat(&fs, "/d").await?.id, 2, ROOT).await?[0].id;
            list_long(&fs, "/d").await?;
            pause(1000).await;
            let usage = fs.cache_usage();
            assert!(usage.inodes <= 682 && usage.mirrors <= 682, "{files} files: {usage:?}");
            assert_eq!(fs.is_referenced(first), files < 682 || !can_prune);
            fs.forget(first, 1);
            assert!(!fs.is_referenced(first));
        }
        Ok(())
    });
}

#[test]
fn a_walk_cannot_outrun_the_eviction_of_its_inodes() {
    at_both_sizes(500, async |world, files| {
        fill(world, files).await?;
        let fs = small_mount(world).await;
        attach_slow_kernel(&fs, 10_000);
        list_long(&fs, "/d").await?;
        let usage = fs.cache_usage();
        assert!(usage.inodes <= 3 * 682, "{files} files: {usage:?}");
        pause(11_000).await;
        assert!(!fs.cache_attributes(&stat(&fs, "/d/0").await?).is_zero());
        Ok(())
    });
}

#[test]
fn idle_clients_leave_leases_for_a_new_one() {
    at_both_sizes(2, async |world, clients| {
        // This holds 16,384 leases.
        world.lock().cache_bytes = Some(4 * MIB);
        fill(world, 1000).await?;
        let mut idle = Vec::new();
        for client in 0..clients {
            let fs = mount(world, 1, false).await;
            attach_kernel(&fs, false);
            let (requests, _) = cost(world, list_long(&fs, "/d")).await?;
            assert!(requests <= 16, "client {client} needs {requests} requests");
            idle.push(fs);
            pause(1000).await;
        }
        Ok(())
    });
}

#[test]
fn after_a_small_write_only_what_exceeds_the_cache_is_read_again() {
    const BLOCK: u32 = 16 << 10;
    at_both_sizes(8, async |world, blocks| {
        let (fs, size) = (small_mount(world).await, blocks * u64::from(BLOCK));
        attach_kernel(&fs, false);
        let file = create(&fs, "/database", 0).await?;
        fs.write(file, size - 1, b"x").await?;
        for pass in 0..4 {
            fs.write(file, 0, &[pass]).await.and(fs.fsync(file).await)?;
            world.lock().read_bytes = 0;
            for block in 0..blocks {
                let data = fs.read_for_kernel(file, block * u64::from(BLOCK), BLOCK, Route::Cached).await?;
                assert_eq!(data[0], if block == 0 { pass } else { 0 });
            }
            let read = world.lock().read_bytes;
            assert!(pass == 0 || read <= 3 * size.saturating_sub(MIB), "pass {pass} read {read} of {size} bytes");
            assert!(fs.cache_usage().data_bytes <= MIB);
        }
        Ok(())
    });
}

#[test]
fn of_a_file_written_through_the_page_cache_only_what_exceeds_the_cache_is_read() {
    const BLOCK: u32 = 16 << 10;
    at_both_sizes(8, async |world, blocks| {
        let (fs, size) = (small_mount(world).await, blocks * u64::from(BLOCK));
        attach_kernel(&fs, false);
        let content = |block: u64| Bytes::from(block.to_le_bytes().repeat(BLOCK as usize / 8));
        for (path, route) in [("/direct", Route::Direct), ("/cached", Route::Cached)] {
            let file = create(&fs, path, 0).await?;
            for block in 0..blocks {
                fs.write_for_kernel(file, (block * u64::from(BLOCK), false), &content(block), route).await?;
                fs.fdatasync(file).await?;
            }
            let cached = fs.cache_usage().data_bytes;
            assert!(cached <= if route == Route::Cached { MIB } else { 0 }, "{path} keeps {cached} bytes");
            fs.close(file).await?;
        }
        let file = fs.open(stat(&fs, "/cached").await?.id, READ_ONLY, ROOT).await?;
        world.lock().read_bytes = 0;
        for block in 0..blocks {
            assert!(fs.read_for_kernel(file, block * u64::from(BLOCK), BLOCK, Route::Cached).await? == content(block));
        }
        let read = world.lock().read_bytes;
        assert!(read <= 3 * size.saturating_sub(MIB), "read {read} of {size} bytes");
        Ok(())
    });
}

#[test]
fn data_that_was_only_written_displaces_no_metadata() {
    at_both_sizes(60, async |world, files| {
        fill(world, files).await?;
        let fs = small_mount(world).await;
        attach_kernel(&fs, false);
        let (file, block) = (create(&fs, "/log", 0).await?, Bytes::from(vec![7; 16 << 10]));
        for number in 0..100 {
            fs.write_for_kernel(file, (number << 14, false), &block, Route::Cached).await?;
            fs.fdatasync(file).await?;
        }
        list_long(&fs, "/d").await?;
        assert_eq!(cost(world, list_long(&fs, "/d")).await?, (0, 0), "{:?}", fs.cache_usage());
        Ok(())
    });
}

#[test]
fn a_sparse_file_counts_and_removes_only_its_objects() {
    at_both_sizes(250, async |world, blocks| {
        let fs = mount(world, 0, false).await;
        let file = create(&fs, "/disk", 0).await?;
        // As `mkfs` does, this writes the end first.
        for block in (0..blocks).map(|number| (blocks - 1 + 7 * number) % blocks) {
            fs.write(file, block * 256 * MIB, b"x").await?;
        }
        fs.close(file).await?;
        let attr = stat(&fs, "/disk").await?;
        assert_eq!((attr.blocks * 512).div_ceil(OBJECT_BYTES), blocks);
        fs.setattr(attr.id, &SetAttr { size: Some(0), ..SetAttr::default() }, None, ROOT).await?;
        pause(20_000).await;
        let state = world.lock();
        assert_eq!((state.trimmed_objects, state.objects.data_ends()), (blocks, [].into()));
        Ok(())
    });
}

#[test]
fn a_writer_that_extends_a_file_leaves_a_hole_for_each_skipped_object() {
    at_both_sizes(5, async |world, writes| {
        let fs = mount(world, 0, false).await;
        for (name, stride) in [("/near", 8 * MIB), ("/far", 16 * MIB)] {
            let file = create(&fs, name, 0).await?;
            for number in 0..writes {
                fs.write(file, number * stride, &[7; 100]).await?;
            }
            fs.close(file).await?;
            assert_eq!((stat(&fs, name).await?.blocks * 512).div_ceil(OBJECT_BYTES), writes, "{name}");
        }
        Ok(())
    });
}

#[test]
fn fallocate_fails_if_the_holes_of_its_range_exceed_the_free_space() {
    at_both_sizes(20, async |world, free_mib| {
        let (fs, free) = (mount(world, 0, false).await, free_mib * MIB);
        world.lock().space = (0, free);
        let file = create(&fs, "/disk", 0).await?;
        fs.write(file, 0, &[7; 100]).await?;
        // Allocate, allocate beyond the size, and zero a range.
        for mode in [0, 1, 0x10] {
            assert_eq!(fs.fallocate(file, mode, 0, free + 101).await, Err(Errno::ENOSPC));
        }
        assert_eq!(stat(&fs, "/disk").await?.size, 100);
        fs.fallocate(file, 0, 0, free + 100).await?;
        // Punching a hole needs no space.
        fs.fallocate(file, 3, 0, 100 * free).await?;
        fs.close(file).await
    });
}

#[test]
fn a_sequential_write_into_a_hole_needs_few_grants() {
    at_both_sizes(50, async |world, objects| {
        let fs = mount(world, 0, false).await;
        let file = create(&fs, "/disk", 0).await?;
        fs.write(file, 1 << 40, b"x").await?;
        let write = async {
            for index in 0..objects {
                fs.write(file, index * OBJECT_BYTES, b"x").await?;
            }
            fs.close(file).await
        };
        let (requests, _) = cost(world, write).await?;
        let counted = stat(&fs, "/disk").await?.blocks * 512 / OBJECT_BYTES;
        assert!(requests <= 20 + objects / 64 && counted <= objects * 5 / 4, "{objects}: {requests}, {counted}");
        Ok(())
    });
}

#[test]
fn a_change_costs_the_same_with_many_snapshots() {
    at_both_sizes(5, async |world, snapshots| {
        let fs = mount(world, 0, false).await;
        for number in 0..snapshots {
            mkdir(&fs, &format!("/.snap/{number}")).await?;
        }
        assert_eq!(cost(world, put(&fs, "/f", "data")).await?, (1, 0));
        Ok(())
    });
}

#[test]
fn a_check_reads_the_leaves_once_for_all_snapshots_that_share_them() {
    at_both_sizes(3, async |world, snapshots| {
        fill(world, 500).await?;
        let fs = mount(world, 0, false).await;
        for number in 0..snapshots {
            put(&fs, &format!("/{number}"), "").await?;
            mkdir(&fs, &format!("/.snap/{number}")).await?;
        }
        let lost = (Key::Inode(stat(&fs, "/0").await?.id.ino).encode(), None);
        let newest = world.lock().objects.newest_snapshot;
        world.lock().objects.write_back(&[lost], &Context { newest, snapshots: vec![newest] });
        mkdir(&fs, "/.snap/damaged").await?;
        world.lock().page_keys = 50;
        let admin = VolumeAdmin::open_on(Host::new(world, 0), 1).await.unwrap();
        let before = world.lock().index_reads;
        let problems = admin.check_snapshots().await.unwrap().unwrap();
        assert!(matches!(&problems[..], [only] if only.contains("`damaged`")), "{problems:?}");
        let reads = world.lock().index_reads - before;
        assert!(reads <= 25 + snapshots, "{snapshots} snapshots: {reads} reads");
        Ok(())
    });
}

#[test]
fn a_directory_beyond_the_cache_loads_inodes_only_for_a_client_that_uses_them() {
    at_both_sizes(500, async |world, files| {
        world.lock().cache_bytes = Some(4 * MIB);
        fill(world, files).await?;
        let (fs, pages) = (small_mount(world).await, files.div_ceil(PAGE));
        attach_kernel(&fs, false);
        let (_, reads) = cost(world, async { list(&fs, "/d").await.map(drop) }).await?;
        assert!(reads <= pages + 12, "{files} names took {reads} reads");
        let (requests, _) = cost(world, list_long(&fs, "/d")).await?;
        assert!(requests <= PAGE + 2 * pages + 8, "{files} attributes took {requests} requests");
        Ok(())
    });
}

#[test]
fn a_change_of_attributes_that_repeats_the_previous_one_at_once_needs_no_request() {
    let scenario = async |world: &Arc<World>, _| {
        world.start_mds();
        let fs = mount(world, 0, false).await;
        let id = fs.mknod(mkdir(&fs, "/d").await.unwrap(), b"file", 0o100_644, 0, 0, ROOT).await.unwrap().id;
        let (mode, owner) = (
            |mode| SetAttr { mode: Some(mode), ..SetAttr::default() },
            |uid| SetAttr { uid: Some(uid), ..SetAttr::default() },
        );
        let stranger = &Credentials::new(7, 7, Vec::new());
        for (delay_ms, changes, caller, expected) in [
            (0, owner(0), ROOT, Ok(false)),
            (0, mode(0o644), ROOT, Ok(false)),
            (0, mode(0o644), stranger, Err(Errno::EPERM)),
            (0, owner(5), ROOT, Ok(true)),
            (0, mode(0o4755), ROOT, Ok(true)),
            // This clears the set-user-id bit.
            (0, owner(5), ROOT, Ok(true)),
            (8, owner(5), ROOT, Ok(false)),
            (2, owner(5), ROOT, Ok(true)),
        ] {
            if delay_ms > 0 {
                pause(delay_ms).await;
            }
            let (before, requests) = (fs.getattr(id).await.unwrap(), world.lock().statistics.requests);
            let is_recorded = fs.setattr(id, &changes, None, caller).await.map(|attr| attr.ctime > before.ctime);
            let is_sent = world.lock().statistics.requests > requests;
            assert_eq!((is_recorded, is_sent), (expected, expected != Ok(false)), "{changes:?} after {delay_ms} ms");
        }
        Ok(())
    };
    run(Seed(0), None, scenario).unwrap();
}
