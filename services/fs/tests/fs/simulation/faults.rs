//! The faults of a run.

use std::{sync::Arc, time::Duration};

use tokio::time::Instant;
use types::SeededRandom;

use super::{
    actor::below,
    world::{HOSTS, Path, SESSION_TIMEOUT_MS, World, pause},
};

/// Injects one fault after the other. Unless `is_harsh`, no client stays cut off long enough to be evicted.
pub async fn inject(world: Arc<World>, mut random: SeededRandom, is_harsh: bool) {
    let hold =
        |path, milliseconds| world.lock().held_until.insert(path, Instant::now() + Duration::from_millis(milliseconds));
    loop {
        pause(300 + random.below(900)).await;
        let (host, mds) = (below(&mut random, HOSTS), world.lock().owner.as_ref().unwrap().id);
        let length = 1 + random.below(if is_harsh { 3 * SESSION_TIMEOUT_MS } else { SESSION_TIMEOUT_MS / 4 });
        match random.below(if is_harsh { 12 } else { 10 }) {
            0..=2 => {
                // A crash. The operations on their way to the OSDs arrive, arrive late, or are lost.
                let delay = [0, length, 1 << 30, 1 << 30][below(&mut random, 4)];
                hold(Path::MdsToOsds(mds), delay);
                pause(random.below(30)).await;
                world.lock().owner.as_ref().unwrap().task.abort();
                world.lock().reset(|link| link.mds == mds);
                pause(random.below(200)).await;
                world.start_mds();
            }
            3 | 4 => {
                // The MDS is replaced while it runs, and one host keeps talking to it.
                hold(Path::HostToMonitors(host), length);
                world.start_mds();
                pause(length).await;
            }
            5 => {
                hold(Path::MdsProcess(mds), length);
                pause(length).await;
                if random.chance(1, 2) {
                    world.start_mds();
                }
            }
            6 => world.lock().reset(|link| link.host == host),
            7 => drop(hold(Path::MdsToOsds(mds), length)),
            8..=10 => {
                // A partition from the MDS, or a frozen host whose writes arrive even later.
                if random.chance(1, 2) {
                    hold(Path::HostToOsds(host), 2 * length + 300);
                    pause(300).await;
                }
                hold(Path::HostToMds(host), length);
                pause(length).await;
                if random.chance(1, 3) {
                    world.lock().reset(|link| link.host == host);
                }
            }
            _ => {
                let mut state = world.lock();
                state.clients.retain(|_, of| *of != host);
                state.reset(|link| link.host == host);
            }
        }
    }
}
