//! A volume loses any of its journal, its index root and its index records while no MDS runs. The next MDS must serve
//! every file or report damage. After a repair, every file's data must have a name, and new files must not share it.

use std::{collections::BTreeSet, sync::Arc};

use filesystem::VolumeAdmin;
use types::SeededRandom;

use super::{
    actor::Verdict,
    check_volume, mount,
    world::{Host, World, pause},
};
use crate::{harness::put, salvage::contents};

pub async fn scenario(world: &Arc<World>, mut random: SeededRandom) -> Verdict<()> {
    world.start_mds();
    let mut written = BTreeSet::new();
    for round in 0..3 {
        let fs = mount(world, 0, false).await;
        for number in 0..=random.below(8) {
            let path = format!("/{round}.{number}");
            put(&fs, &path, &path).await.unwrap();
            written.insert(path);
            pause(random.below(1000)).await;
        }
        fs.unmount().await.unwrap();
        world.lock().owner.as_ref().unwrap().task.abort();
        pause(5000).await;

        world.lock().objects.lose_metadata(&mut random);
        world.start_mds();
        pause(5000).await;
        if world.lock().failure.take_if(|failure| failure.contains("the volume has lost")).is_some() {
            world.lock().objects.salvage(random.draw());
            world.start_mds();
            let admin = VolumeAdmin::open_on(Host::new(world, 0), 1).await.unwrap();
            admin.check(true).await.unwrap();
            admin.close().await;
        }
        let fs = mount(world, 1, false).await;
        let found = contents(&fs).await;
        if found != written {
            return Err(format!("the volume has the files {found:?}: expected {written:?}"));
        }
        fs.unmount().await.unwrap();
    }
    check_volume(world).await
}
