//! A member that was activated, and whose primary died before anybody heard of that.

use std::time::Duration;

use bytes::Bytes;
use types::Extent;
use wire::{SubOp, SubOpResult};

use super::World;
use crate::monitor::PG;

/// It waited for the only member of the interval before, although it had that one's log: for ever, where that was a stray that had been
/// let go since.
#[test]
fn a_copy_that_was_activated_serves_without_those_who_served_before() {
    let mut world = World::with_two_copies();
    let write = |world: &mut World, sequence, name: &'static str| {
        let write = world.on_named(name, sequence, vec![SubOp::WriteFull(Bytes::from_static(name.as_bytes()))]);
        world.answered(write).expect("is written");
    };
    write(&mut world, 0, "old");
    let leader = world.leader();
    let other = world.monitor.newest().place(PG).acting_osds().find(|osd| *osd != leader).expect("two copies");
    world.leave_one_without(other);
    write(&mut world, 1, "new");
    let alone = world.monitor.newest().epoch();
    world.restart(other);
    world.step_until("activated", |world| {
        world.members[&other].stored().info().is_some_and(|info| info.last_epoch_started > alone)
    });
    world.die(leader);
    world.step_until("it leads", |world| world.leader() == other && world.primary().is_some());
    let read = SubOp::Read(Extent { offset: 0, length: 100 });
    let [old, new] =
        [(2, "old"), (3, "new")].map(|(sequence, name)| world.on_named(name, sequence, vec![read.clone()]));
    assert_eq!(world.answered(old).expect("is read").results, [SubOpResult::Data("old".into())]);
    world.pass(Duration::from_secs(20));
    assert!(world.answer(new).is_none(), "it knows what it lacks");
    world.restart(leader);
    world.step_until("it leads again", |world| world.leader() == leader && world.primary().is_some());
    let new = world.on_named("new", 4, vec![read]);
    assert_eq!(world.answered(new).expect("is read").results, [SubOpResult::Data("new".into())]);
    world.step_until("healed", World::is_healed);
    world.judge_copies();
}
