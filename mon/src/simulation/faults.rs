//! What goes wrong in a run, one thing at a time; most of it lasts, so that several things are wrong together.

use std::{sync::Arc, time::Duration};

use tokio::time::{Instant, sleep_until};
use types::SeededRandom;

use super::{
    clients::Client,
    lines::Weather,
    place::Place,
    world::{CLIENTS, PLACES, World},
};

/// Numbers of monitors that an operator may want.
const WANTED: [usize; 3] = [1, 3, 5];

/// Does something when so much time has passed.
fn later(delay_ms: u64, act: impl FnOnce() + Send + 'static) {
    let at = Instant::now() + Duration::from_millis(delay_ms);
    tokio::spawn(async move {
        sleep_until(at).await;
        act();
    });
}

fn crash(world: &Arc<World>, place: &Arc<Place>, down_ms: u64) {
    place.crash(world);
    let (world, place) = (Arc::clone(world), Arc::clone(place));
    later(down_ms, move || place.start(&world));
}

/// Cuts lines for a while.
fn cut(world: &Arc<World>, lines: Vec<(usize, usize)>, duration_ms: u64) {
    world.story.tell(format_args!("nothing comes from → to {lines:?} for {duration_ms} ms"));
    lines.iter().for_each(|(from, to)| world.lines.cut(*from, *to));
    let world = Arc::clone(world);
    later(duration_ms, move || lines.iter().for_each(|(from, to)| world.lines.mend(*from, *to)));
}

/// Makes something go wrong; says what.
pub(super) async fn draw(world: &Arc<World>, random: &mut SeededRandom) -> &'static str {
    let place = Arc::clone(&world.places[usize::try_from(random.below(PLACES as u64)).unwrap()]);
    match random.below(20) {
        0..3 => {
            let Some(leader) = world.places.iter().find(|place| place.leads()) else { return "none led" };
            crash(world, leader, random.below(8000));
            "leaders crashed"
        }
        3..5 => {
            crash(world, &place, random.below(15_000));
            "monitors crashed"
        }
        5 => {
            world.places.iter().filter(|place| place.is_running()).for_each(|place| {
                crash(world, place, random.below(4000));
            });
            "power losses of all"
        }
        6 | 7 => {
            let other = (place.index + 1 + usize::try_from(random.below(PLACES as u64 - 1)).unwrap()) % PLACES;
            cut(world, vec![(place.index, other)], random.below(12_000));
            "one-way losses"
        }
        8 | 9 => {
            let sides: Vec<bool> = (0..PLACES + CLIENTS).map(|_| random.chance(1, 2)).collect();
            let across = |from: usize| (0..sides.len()).map(move |to| (from, to));
            let lines = (0..sides.len()).flat_map(across).filter(|(from, to)| sides[*from] != sides[*to]).collect();
            cut(world, lines, random.below(10_000));
            "partitions"
        }
        10 | 11 => {
            let sync_ms_max = 50 + random.below(1500);
            world.story.tell(format_args!("mon.{} syncs in up to {sync_ms_max} ms", place.own.name));
            place.disk.slow_down(sync_ms_max);
            later(random.below(15_000), move || place.disk.slow_down(4));
            "slow disks"
        }
        12 | 13 => {
            let weather =
                Weather { delay_ms_max: 1 + random.below(150), lost: random.below(150), late: random.below(60) };
            world.story.tell(format_args!("the network changes: {weather:?}"));
            world.lines.set_weather(weather);
            let world = Arc::clone(world);
            later(random.below(15_000), move || world.lines.set_weather(Weather::FAIR));
            "bad networks"
        }
        14 => {
            place.host.set_wall_clock(random);
            "wall clocks set"
        }
        15 | 16 => {
            if place.seat().is_none() || !world.may_lose_disk(place.index).await {
                return "disks spared";
            }
            place.crash(world);
            world.story.tell(format_args!("mon.{} loses its disk", place.own.name));
            place.make_folder(world, &[]);
            let (world, down_ms) = (Arc::clone(world), random.below(10_000));
            later(down_ms, move || place.start(&world));
            "disks lost"
        }
        _ => {
            let wanted = WANTED[usize::try_from(random.below(3)).unwrap()];
            tokio::spawn(resize(Arc::clone(world), wanted, random.fork()));
            "changes of membership"
        }
    }
}

/// An operator wants so many monitors, and adds or removes one after the other. Monitors may refuse; then he leaves it.
async fn resize(world: Arc<World>, wanted: usize, mut random: SeededRandom) {
    world.story.tell(format_args!("an operator wants {wanted} monitors"));
    let mut operator = Client::new(&world, world.next_client(), random.fork());
    for _ in 0..PLACES {
        let listed = world.listed();
        let is_listed = |place: &&Arc<Place>| listed.values().any(|monitor| monitor.name == place.own.name);
        if listed.len() == wanted {
            return;
        }
        let grows = listed.len() < wanted;
        let candidates: Vec<_> = world.places.iter().filter(|place| is_listed(place) != grows).collect();
        let own = &candidates[usize::try_from(random.below(candidates.len() as u64)).unwrap()].own;
        let line = if grows { format!("mon add {} {}", own.name, own.address) } else { format!("mon rm {}", own.name) };
        if !matches!(operator.command(&line).await, Some(Ok(_))) {
            return;
        }
        platform::pause(Duration::from_millis(random.below(4000))).await;
    }
}
