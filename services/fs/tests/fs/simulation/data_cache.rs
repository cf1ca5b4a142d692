//! The pages that a mount serves from its data cache show every change of the file.

use std::sync::Arc;

use filesystem::{Errno, SetAttr, kernel::Route};
use futures::FutureExt;
use tests_kit::{count, for_each_seed_in_parallel};
use types::SeededRandom;

use super::{
    mount,
    pins::attach_kernel,
    run,
    world::{World, pause},
};
use crate::harness::{ROOT, create};

const PUNCH_HOLE: i32 = 3;

async fn scenario(world: &Arc<World>, mut random: SeededRandom) -> filesystem::Result<()> {
    world.start_mds();
    let (one, other) = (mount(world, 0, false).await, mount(world, 1, false).await);
    attach_kernel(&one, false);
    let (file, foreign) = (create(&one, "/f", 0).await?, create(&other, "/f", 0).await?);
    let id = one.lookup_for_kernel(one.root(), b"f", ROOT).await?.id;
    let mut model = vec![1; 200];
    one.write(file, 0, &model).await?;
    for value in 2..100 {
        let (fs, handle) = if random.chance(1, 8) { (&other, foreign) } else { (&one, file) };
        let [offset, length, end] = [0, 1, 90].map(|least| least + u8::try_from(random.below(100)).unwrap());
        let (range, data) = (usize::from(offset)..usize::from(offset + length), vec![value; length.into()]);
        let (kind, delay) = (random.below(14), random.below(3));
        let write_pages =
            async || one.write_for_kernel(file, (offset.into(), false), &data.clone().into(), Route::Cached).await;
        let change = async {
            pause(delay).await;
            match kind {
                0 => {
                    model[range].fill(0);
                    fs.fallocate(handle, PUNCH_HOLE, offset.into(), length.into()).await
                }
                1 => {
                    model[range.start..].fill(0);
                    let cut = SetAttr { size: Some(offset.into()), ..SetAttr::default() };
                    fs.setattr(id, &cut, Some(handle), ROOT).await?;
                    fs.fallocate(handle, 0, 0, 200).await
                }
                2 => {
                    one.fsync(file).await.and(other.fsync(foreign).await)?;
                    world.lock().is_full = true;
                    write_pages().await?;
                    assert_eq!(one.fsync(file).await, Err(Errno::ENOSPC));
                    world.lock().is_full = false;
                    Ok(())
                }
                // The next change may meet the flush, which shares its memory with the cache.
                3..7 => {
                    model[range].copy_from_slice(&data);
                    write_pages().await?;
                    one.fsync(file).now_or_never().unwrap_or(Ok(()))
                }
                _ => {
                    model[range].copy_from_slice(&data);
                    fs.write(handle, offset.into(), &data).await.map(drop)
                }
            }
        };
        // This read overlaps the change, and must not leave the old bytes in the cache.
        let read = async || one.read_for_kernel(file, 0, end.into(), Route::Cached).await.map(Vec::from);
        let (overlapping, changed) = futures::join!(read(), change);
        assert!(matches!(overlapping, Ok(_) | Err(Errno::EINTR)), "{overlapping:?}");
        changed?;
        assert_eq!(read().await?, model[..end.into()], "step {value} of kind {kind}");
    }
    Ok(())
}

#[test]
fn cached_data_follows_writes_holes_truncations_and_failed_flushes() {
    for_each_seed_in_parallel(0..count(20, 2000), |seed| {
        run(seed, None, async |world, random| scenario(world, random).await.map_err(|errno| errno.to_string()))
            .unwrap();
    });
}
