//! Several hosts write one file at once. Each actor owns a few bytes and moves from host to host.

use std::sync::Arc;

use filesystem::{Errno, FileSystem, InodeId, OBJECT_BYTES, Result};
use futures::future::try_join_all;
use types::SeededRandom;

use super::{
    ACTORS, STEPS,
    actor::{Verdict, below, expect, is_loss},
    check_volume, faults, mount,
    world::{HOSTS, World, pause},
};
use crate::harness::{READ_ONLY, READ_WRITE, ROOT, put, stat, unlink};

/// Two zones share an object, and the others follow holes.
const STARTS: [u64; ACTORS] = [OBJECT_BYTES - 20, OBJECT_BYTES + 20, 7 * OBJECT_BYTES, 13 * OBJECT_BYTES - 9];

async fn prepare(world: &Arc<World>) -> (Vec<FileSystem>, InodeId) {
    world.start_mds();
    let mounts = futures::future::join_all((0..HOSTS).map(|host| mount(world, host, false))).await;
    put(&mounts[0], "/file", "").await.unwrap();
    let id = stat(&mounts[0], "/file").await.unwrap().id;
    (mounts, id)
}

async fn read(fs: &FileSystem, id: InodeId, start: u64, length: usize) -> Result<Vec<u8>> {
    let handle = fs.open(id, READ_ONLY, ROOT).await?;
    let data = fs.read(handle, start, length).await;
    fs.close(handle).await.and(data.map(Vec::from))
}

/// Each step overwrites the zone and extends it by one byte. Returns what the zone holds at the end.
async fn act(
    mounts: &[FileSystem],
    id: InodeId,
    start: u64,
    mut random: SeededRandom,
    is_harsh: bool,
) -> Verdict<Vec<u8>> {
    let (mut stored, mut value) = (Vec::new(), 0u8);
    while stored.len() < STEPS {
        let ([writer, reader], mut data) = ([(); 2].map(|()| &mounts[below(&mut random, HOSTS)]), stored.clone());
        let mut seen = Ok(());
        let result = async {
            let handle = writer.open(id, READ_WRITE, ROOT).await?;
            let mut written = Ok(());
            for _ in 0..4 {
                value = value % 255 + 1;
                data = vec![value; data.len() + 1];
                written = written.and(writer.write(handle, start, &data).await.map(drop));
                pause(random.below(200)).await;
                match random.below(12) {
                    0 => written = written.and(writer.fsync(handle).await),
                    1 => {
                        let found = read(reader, id, start, data.len()).await;
                        if seen.is_ok() && !is_loss(&found, is_harsh) {
                            seen = expect(("zone", start), &found, &Ok(data.clone()));
                        }
                    }
                    _ => {}
                }
            }
            writer.close(handle).await.and(written)
        };
        let result = result.await;
        if !is_loss(&result, is_harsh) {
            expect(("writing zone", start), &result, &Ok(())).and(seen)?;
            stored = data;
        }
    }
    Ok(stored)
}

pub async fn scenario(world: &Arc<World>, mut random: SeededRandom, is_harsh: bool) -> Verdict<()> {
    let (mounts, id) = prepare(world).await;
    let faults = tokio::spawn(faults::inject(Arc::clone(world), random.fork(), is_harsh));
    let zones = try_join_all(STARTS.map(|start| act(&mounts, id, start, random.fork(), is_harsh))).await?;
    faults.abort();
    pause(40_000).await;
    world.start_mds();
    let fs = mount(world, 0, false).await;
    for (start, zone) in STARTS.into_iter().zip(zones) {
        expect(("final zone", start), &read(&fs, id, start, STEPS).await, &Ok(zone))?;
    }
    expect("size", &fs.getattr(id).await.map(|attr| attr.size), &Ok(STARTS[ACTORS - 1] + STEPS as u64))?;
    check_volume(world).await?;
    // The purge skips the holes, so data that remains was in one.
    unlink(&fs, "/file").await.unwrap();
    pause(5000).await;
    expect("data after the purge", &world.lock().objects.data_ends().len(), &0)
}

/// Each host makes 300 writes, in order or at random within its range, with the xattr lookup that the kernel adds.
pub async fn count_recalls(world: &Arc<World>, mut random: SeededRandom) -> Verdict<()> {
    let ((mounts, id), is_sequential) = (prepare(world).await, random.chance(1, 2));
    let write = async |fs: &FileSystem, start: u64, mut random: SeededRandom| {
        let handle = fs.open(id, READ_WRITE, ROOT).await?;
        for step in 0..300 {
            assert_eq!(fs.get_xattr(id, b"security.capability", ROOT).await, Err(Errno::ENODATA));
            fs.write(handle, start + if is_sequential { step } else { random.below(300) }, &[1]).await?;
            pause(20).await;
        }
        fs.close(handle).await
    };
    try_join_all(mounts.iter().zip(0..).map(|(fs, number)| write(fs, number * 300, random.fork()))).await.unwrap();
    match world.lock().statistics.recalls {
        recalls if recalls > if is_sequential { 15 } else { 90 } => Err(format!("900 writes caused {recalls} recalls")),
        _ => Ok(()),
    }
}
