//! A large write crosses between two rooms once, and a fault of its relay costs neither order nor data (decision 0824).

use std::{mem, time::Duration};

use bytes::Bytes;
use map::ROOM_DETOUR_BYTES_MIN;
use tests_machines::Script;
use types::{Extent, OsdId};
use wire::{OpFlags, SubOp, SubOpResult};

const SECOND: Duration = Duration::from_secs(1);

/// The acting OSDs by their roles. `near` is in the primary's room.
#[derive(Clone, Copy)]
struct Roles {
    primary: OsdId,
    near: OsdId,
    relay: OsdId,
    neighbour: OsdId,
}

fn two_rooms() -> (Script, Roles) {
    let script = Script::two_rooms();
    let acting = script.acting();
    let (near, far): (Vec<OsdId>, Vec<OsdId>) = acting.iter().partition(|osd| osd.0 % 2 == acting[0].0 % 2);
    (script, Roles { primary: near[0], near: near[1], relay: far[0], neighbour: far[1] })
}

fn large(byte: u8) -> Bytes {
    vec![byte; usize::try_from(ROOM_DETOUR_BYTES_MIN).expect("a small size")].into()
}

fn send(script: &mut Script, data: impl Into<Bytes>) -> u64 {
    script.send("object", vec![SubOp::Append(data.into())])
}

/// The senders of the writes that an OSD was sent since the last call.
fn senders_to(script: &mut Script, osd: OsdId) -> Vec<OsdId> {
    mem::take(&mut script.writes).into_iter().filter(|(_, to, _)| *to == osd).map(|(from, ..)| from).collect()
}

/// How long it takes until a write is acknowledged.
fn wait(script: &mut Script, request: u64) -> Duration {
    let began = script.now();
    assert_eq!(script.reply(request), Ok(SubOpResult::Done));
    script.now().since(began)
}

fn write_large(script: &mut Script) -> Duration {
    let request = send(script, large(9));
    wait(script, request)
}

fn release(script: &mut Script) {
    script.withholds = None;
    mem::take(&mut script.withheld).into_iter().for_each(|sent| script.deliver(sent));
}

#[test]
fn a_large_write_crosses_once_and_a_smaller_one_takes_no_detour() {
    let (mut script, Roles { primary, near, relay, neighbour }) = two_rooms();
    for (data, sender) in [(large(1), relay), (large(2).slice(1..), primary)] {
        script.write("object", data);
        let mut links: Vec<_> = script.writes.drain(..).map(|(from, to, _)| (from, to)).collect();
        let mut expected = [(primary, near), (primary, relay), (sender, neighbour)];
        links.sort();
        expected.sort();
        assert_eq!(links, expected);
    }
    script.wait_until_healed();
}

#[test]
fn writes_that_overtake_each_other_commit_in_order_and_none_is_repeated() {
    let (mut script, Roles { primary, relay, neighbour, .. }) = two_rooms();
    let parts = [Bytes::from("first"), large(1), "third".into(), "fourth".into(), large(2), "last".into()];
    for late in [primary, relay] {
        script.write("object", "");
        script.writes.clear();
        script.withholds = Some((late, neighbour));
        let requests = parts.clone().map(|part| send(&mut script, part));
        script.pass(3 * SECOND);
        assert!(!script.has_reply(requests[1]), "the relay's commit does not count for its neighbour");
        release(&mut script);
        assert!(wait(&mut script, requests[5]) < SECOND);
        assert_eq!(senders_to(&mut script, neighbour).len(), parts.len());
        assert_eq!(script.read("object"), Ok(parts.concat().into()));
        script.wait_until_healed();
    }
}

#[test]
fn a_cut_link_between_neighbours_delays_one_write_and_no_later_one() {
    let (mut script, Roles { primary, relay, neighbour, .. }) = two_rooms();
    script.command("osd set nodown");
    script.cut(relay, neighbour, 150 * SECOND);
    assert!(write_large(&mut script) < 7 * SECOND);
    // Longer than the pause, which the reports of the silence renew.
    for _ in 0..14 {
        script.writes.clear();
        assert!(write_large(&mut script) < SECOND);
        assert_eq!(senders_to(&mut script, neighbour), [primary]);
        script.pass(10 * SECOND);
    }
    script.pass(90 * SECOND);
    write_large(&mut script);
    assert_eq!(senders_to(&mut script, neighbour), [relay]);
    script.wait_until_healed();
}

#[test]
fn a_link_that_was_cut_while_the_pg_was_idle_delays_no_write() {
    let (mut script, Roles { relay, neighbour, .. }) = two_rooms();
    script.command("osd set nodown");
    script.cut(relay, neighbour, 100 * SECOND);
    script.pass(7 * SECOND);
    assert!(write_large(&mut script) < SECOND);
}

#[test]
fn a_write_that_a_broken_session_has_lost_is_repeated_directly_at_once() {
    for is_before_relay in [true, false] {
        let (mut script, Roles { primary, relay, neighbour, .. }) = two_rooms();
        let (from, to) = if is_before_relay { (primary, relay) } else { (relay, neighbour) };
        script.withholds = Some((from, to));
        let requests = [send(&mut script, large(1)), send(&mut script, "small")];
        script.pass(SECOND);
        script.withholds = None;
        script.reset_session(from, to);
        assert!(wait(&mut script, requests[1]) < SECOND);
        // The lost copies may still arrive.
        release(&mut script);
        script.wait_until_healed();
        assert_eq!(script.read("object"), Ok([large(1), "small".into()].concat().into()));
    }
}

#[test]
fn a_relay_that_drops_writes_unnoticed_costs_one_timeout() {
    let (mut script, Roles { relay, neighbour, .. }) = two_rooms();
    script.withholds = Some((relay, neighbour));
    let requests = [1, 2, 3].map(|byte| send(&mut script, large(byte)));
    assert!(wait(&mut script, requests[2]) < 12 * SECOND);
    assert!(write_large(&mut script) < SECOND);
    assert_eq!(script.withheld.len(), 3);
}

#[test]
fn a_write_survives_the_death_of_its_relay_and_runs_once() {
    let (mut script, Roles { relay, neighbour, .. }) = two_rooms();
    script.withholds = Some((relay, neighbour));
    let request = send(&mut script, large(1));
    script.wait_until(|script| !script.withheld.is_empty());
    script.kill(relay);
    wait(&mut script, request);
    script.restart(relay);
    script.wait_until_healed();
    assert_eq!(script.read("object"), Ok(large(1)));
}

/// A relay whose machine returns with its memory could send this.
#[test]
fn a_forwarded_write_of_an_ended_interval_is_ignored() {
    let (mut script, Roles { primary, near, relay, neighbour }) = two_rooms();
    script.write("object", "old");
    script.withholds = Some((relay, neighbour));
    send(&mut script, large(1));
    script.wait_until(|script| !script.withheld.is_empty());
    // No OSD that has the write remains, so the next interval continues the log without it.
    script.command("osd pool set p min_size 1");
    script.kill_all();
    script.restart(neighbour);
    // A lone replica makes its log final only when a client needs it.
    assert_eq!(script.read("object").map(|data| data.len()), Ok(3));
    [primary, near, relay].into_iter().for_each(|osd| script.restart(osd));
    script.wait_until_healed();
    let before = script.stored_info(neighbour).unwrap().last_update;
    release(&mut script);
    script.wait_until_healed();
    assert_eq!(script.stored_info(neighbour).unwrap().last_update, before);
    assert_eq!(script.read("object").map(|data| data.len()), Ok(3));
}

#[test]
fn only_a_neighbour_may_forward_a_write() {
    let (mut script, Roles { near, relay, neighbour, .. }) = two_rooms();
    script.withholds = Some((relay, neighbour));
    let request = send(&mut script, large(1));
    script.wait_until(|script| !script.withheld.is_empty());
    let (.., message) = script.withheld[0].clone();
    let mut unmarked = message.clone();
    unmarked.from_shard = types::ShardId::WHOLE;
    script.deliver((near, neighbour, message));
    script.deliver((relay, neighbour, unmarked));
    script.pass(3 * SECOND);
    assert!(!script.has_reply(request));
    release(&mut script);
    assert!(wait(&mut script, request) < SECOND);
}

#[test]
fn a_primary_refers_a_medium_read_only_in_a_cluster_with_rooms() {
    let read = |script: Script, length: u64| {
        let mut script = script.referring_from(wire::DIRECT_READ_BYTES_MIN);
        script.write("object", large(1));
        let request = script.send_with("object", vec![SubOp::Read(Extent { offset: 0, length })], OpFlags::MAY_REFER);
        script.reply(request).unwrap()
    };
    assert!(matches!(read(Script::two_rooms(), ROOM_DETOUR_BYTES_MIN), SubOpResult::Stat { .. }));
    assert!(matches!(read(Script::two_rooms(), ROOM_DETOUR_BYTES_MIN - 1), SubOpResult::Data(_)));
    assert!(matches!(read(Script::replicated(4), ROOM_DETOUR_BYTES_MIN), SubOpResult::Data(_)));
}
