//! When sessions are renewed and evicted, and how the cache keeps to its budget.

use mds_state::{
    Config, Credentials, Errno, FileKind, Lock, LockKind, ROOT,
    memory::{MemoryVolume, Objects},
    protocol::{
        Claim, ClientMessage, Hello, Level, Operation, Release, Request, SLOTS, ServerMessage, TRY_LATER, WriteIntent,
    },
};

use crate::requests::{create, done, identify, last_result, name, open};

/// Returns the seconds until client 2 gets a reply, while the given clients keep renewing.
fn seconds_until_reply(volume: &mut MemoryVolume, renewing: &[u64]) -> u32 {
    volume.sent.clear();
    let has_replied = |_: &u32| {
        renewing.iter().for_each(|&client| volume.send(client, ClientMessage::Renew(0)));
        volume.wait(1);
        volume.sent.iter().any(|sent| matches!(sent, (2, ServerMessage::Reply(_))))
    };
    (1..1000).find(has_replied).unwrap()
}

#[test]
fn a_client_that_keeps_a_recalled_lease_is_reported_and_evicted_only_when_it_stops_renewing() {
    let mut volume = open(Objects::default());
    volume.connect(1);
    volume.connect(2);
    let file = done(&mut volume, 1, create(ROOT, "f", FileKind::File, true));
    assert_eq!((volume.call(2, 0, Operation::GetAttr(file)), volume.server.late_releases().len()), (None, 0));
    renew(&mut volume, &[1, 2], 1000);
    assert_eq!(volume.server.late_releases(), ["client 1 has not returned its lease on inode 16 (waiting: client 2)"]);
    assert_eq!(seconds_until_reply(&mut volume, &[2]), 20);
    assert!(volume.sent.contains(&(1, ServerMessage::Ended)) && volume.server.late_releases().is_empty());
    assert!(volume.sent.iter().any(|sent| matches!(sent, (2, ServerMessage::Reply(reply)) if reply.barrier > 0)));
}

#[test]
fn a_snapshot_that_waits_for_a_frozen_writer_stops_the_other_clients_for_one_second() {
    let volume = &mut open(Objects::default());
    (1..=4).for_each(|client| volume.connect(client));
    let directory = done(volume, 3, create(ROOT, "d", FileKind::Directory, false));
    volume.send(3, ClientMessage::Goodbye);
    done(volume, 1, create(directory, "f", FileKind::File, true));
    volume.sent.clear();
    assert_eq!(volume.call(2, 0, Operation::CreateSnapshot("s".into())), None);
    assert_eq!(volume.call(4, 0, create(ROOT, "waits", FileKind::File, false)), None);
    renew(volume, &[2, 4], 1);
    assert!(last_result(volume, 4).is_some_and(|result| result.is_ok()));
    done(volume, 4, create(ROOT, "goes on", FileKind::File, false));
    assert_eq!(seconds_until_reply(volume, &[2, 4]), 19);
    assert_eq!(volume.server.statistics().snapshots, 1);
}

fn renew(volume: &mut MemoryVolume, clients: &[u64], seconds: u32) {
    for _ in 0..seconds {
        volume.wait(1);
        clients.iter().for_each(|&client| volume.send(client, ClientMessage::Renew(0)));
    }
}

/// Whether a lock of the whole file is granted.
fn lock(volume: &mut MemoryVolume, client: u64, ino: u64, kind: LockKind, is_flock: bool) -> bool {
    let lock = Lock { kind, start: 0, end: u64::MAX >> 1, owner: client, pid: 0 };
    let result = volume.call(client, 0, Operation::SetLock { ino, lock, is_flock }).unwrap();
    result.inspect_err(|errno| assert_eq!(*errno, Errno::EAGAIN)).is_ok()
}

#[test]
fn only_the_successor_gets_the_locks_of_a_server_that_was_stopped_replaced_or_timed_out() {
    let endings: [fn(&mut MemoryVolume); 3] = [
        |_| {},
        |volume| volume.wait(300),
        |volume| {
            volume.send(1, ClientMessage::Retire);
            *volume = open(volume.objects.clone());
        },
    ];
    for ending in endings {
        let volume = &mut open(Objects::default());
        identify(volume, 1, "nfs");
        let [reclaimed, left] = ["a", "b"].map(|text| done(volume, 1, create(ROOT, text, FileKind::File, true)));
        assert!([reclaimed, left].iter().all(|&ino| lock(volume, 1, ino, LockKind::Write, false)));
        ending(volume);
        identify(volume, 2, "nfs");
        identify(volume, 3, "other");
        done(volume, 3, create(ROOT, "not delayed", FileKind::File, false));
        assert!(!lock(volume, 3, reclaimed, LockKind::Write, false));
        assert!([LockKind::Write, LockKind::Unlock].iter().all(|&kind| lock(volume, 2, reclaimed, kind, false)));
        renew(volume, &[2, 3], 99);
        assert!(lock(volume, 3, reclaimed, LockKind::Write, false) && !lock(volume, 3, left, LockKind::Write, false));
        volume.wait(1);
        assert!(lock(volume, 3, left, LockKind::Write, false));
    }
}

#[test]
fn flock_conflicts_only_with_the_fcntl_locks_by_which_older_mounts_send_it() {
    let volume = &mut open(Objects::default());
    volume.connect(1);
    [2, 3].into_iter().for_each(|client| identify(volume, client, ""));
    let mut take = |client, ino, is_flock| lock(volume, client, ino, LockKind::Write, is_flock);
    assert!(take(1, 16, false) && !take(2, 16, true));
    assert!(take(2, 17, true) && !take(1, 17, false) && take(3, 17, false));
}

#[test]
fn requests_that_wait_for_a_frozen_client_leave_half_of_the_slots_free() {
    let volume = &mut open(Objects::default());
    [1, 2].into_iter().for_each(|client| identify(volume, client, ""));
    for slot in 0..SLOTS {
        let operation = Operation::GetAttr(done(volume, 1, create(ROOT, &slot.to_string(), FileKind::File, true)));
        let request = Request { slot, sequence: 0, snapshot: 0, caller: Credentials::root(), operation };
        volume.send(2, ClientMessage::Request(Box::new(request)));
    }
    let freed = volume
        .sent
        .iter()
        .filter(|sent| matches!(sent, (2, ServerMessage::Reply(reply)) if reply.result == Err(TRY_LATER)));
    assert_eq!(freed.count(), 32);
}

#[test]
fn a_silent_client_keeps_its_leases_for_five_minutes_if_no_other_client_needs_them() {
    let mut volume = open(Objects::default());
    volume.connect(1);
    done(&mut volume, 1, create(ROOT, "f", FileKind::File, true));
    volume.wait(299);
    assert_eq!(volume.server.statistics().sessions, 1);
    volume.wait(1);
    assert_eq!((volume.server.statistics().sessions, volume.server.statistics().leases), (0, 0));
}

#[test]
fn a_request_that_needs_more_keys_than_the_cache_holds_finishes() {
    let mut volume = MemoryVolume::open(Config { cache_bytes: 0, ..Config::default() }, Objects::default()).unwrap();
    volume.connect(1);
    let deepest = (0..5).fold(ROOT, |parent, _| done(&mut volume, 1, create(parent, "d", FileKind::Directory, false)));
    done(&mut volume, 1, create(ROOT, "moved", FileKind::Directory, false));
    volume.wait(3);
    done(&mut volume, 1, Operation::Rename { from: name(ROOT, "moved"), to: name(deepest, "moved"), flags: 0 });
    assert_eq!(volume.server.statistics().cache_bytes, 0);
}

#[test]
fn a_request_that_waits_for_reserved_quota_goes_on_when_the_quota_is_removed() {
    let volume = &mut open(Objects::default());
    volume.connect(1);
    volume.server.config.quota_bytes = 800;
    let ino = done(volume, 1, create(ROOT, "f", FileKind::File, false));
    done(volume, 1, create(ROOT, "reserving", FileKind::File, true));
    volume.wait(3);
    assert_eq!(volume.call(1, 0, Operation::Extend { ino, size: 800 }), None);
    volume.server.config.quota_bytes = 0;
    volume.wait(1);
    assert_eq!(volume.server.statistics().bytes, 800);
}

#[test]
fn a_sync_repeats_the_recall_of_a_write_back_that_a_reconnect_has_lost() {
    let volume = &mut open(Objects::default());
    volume.connect(1);
    let [(_, ServerMessage::Welcome { session, .. })] = volume.sent[..] else { panic!("{:?}", volume.sent) };
    volume.connect(2);
    let ino = done(volume, 1, create(ROOT, "f", FileKind::File, false));
    for client in [1, 2] {
        done(volume, client, Operation::Acquire { ino, write: None });
    }
    let write_back = Operation::WriteBack { ino, write: WriteIntent { offset: Some(0), length: 1 } };
    assert_eq!(volume.call(1, 0, write_back.clone()), None);
    done(volume, 2, write_back);
    let claims = vec![Claim { ino, level: Level::Shared, grant: None }];
    volume.send(1, ClientMessage::Hello(Hello { volume: 1, client: 1, session: Some(session), attempt: 2, claims }));
    volume.sent.clear();
    assert_eq!(volume.call(2, 0, Operation::Sync { ino, flush: None }), None);
    assert_eq!(volume.sent, [(1, ServerMessage::Recall { ino, serial: 0, keep: Level::Pin })]);
    volume.send(1, ClientMessage::Release(vec![Release { ino, serial: 0, level: Level::Pin, flush: None }]));
    assert!(matches!(volume.sent.last(), Some((2, ServerMessage::Reply(reply))) if reply.result.is_ok()));
}

/// A volume without sessions that has issued at least this many inode numbers.
fn with_issued_numbers(count: u64) -> MemoryVolume {
    let mut volume = open(Objects::default());
    for name in ["before the gap", "after it"] {
        volume = open(volume.objects);
        volume.server.skip_inode_numbers_by(count);
        volume.connect(9);
        done(&mut volume, 9, create(ROOT, name, FileKind::File, false));
        volume.send(9, ClientMessage::Goodbye);
    }
    volume.sent.clear();
    volume
}

#[test]
fn only_a_client_that_has_requested_the_extensions_is_asked_to_return_leases() {
    for marker in [None, Some(Claim::EXTENSIONS)] {
        let volume = &mut with_issued_numbers(9000);
        volume.connect(1);
        let [(_, ServerMessage::Welcome { session, .. })] = volume.sent[..] else { panic!("{:?}", volume.sent) };
        let claims = (1..9000).map(|ino| Claim { ino, level: Level::Shared, grant: None }).chain(marker).collect();
        volume
            .send(1, ClientMessage::Hello(Hello { volume: 1, client: 1, session: Some(session), attempt: 2, claims }));
        volume.server.config.cache_bytes = 1 << 20;
        renew(volume, &[1], 1);
        for message in [ServerMessage::Extensions, ServerMessage::Shrink(3072)] {
            assert_eq!(volume.sent.contains(&(1, message)), marker.is_some());
        }
    }
}

#[test]
fn a_volume_that_has_returned_to_an_earlier_state_issues_no_inode_number_again() {
    let mut volume = open(Objects::default());
    volume.connect(1);
    let session = volume.sent.iter().find_map(|(_, message)| match message {
        ServerMessage::Welcome { session, .. } => Some(*session),
        _ => None,
    });
    let earlier = volume.objects.clone();
    let lost = done(&mut volume, 1, create(ROOT, "lost", FileKind::File, false));

    for (claimed, is_welcome) in [(ROOT, true), (lost, false)] {
        let mut volume = open(earlier.clone());
        volume.server.skip_inode_numbers_by(1000);
        let claims = vec![Claim { ino: claimed, level: Level::Pin, grant: None }];
        volume.send(1, ClientMessage::Hello(Hello { volume: 1, client: 1, session, attempt: 2, claims }));
        assert_eq!(!volume.sent.contains(&(1, ServerMessage::Ended)), is_welcome);
        volume.connect(2);
        let numbers = ["one", "two"].map(|name| done(&mut volume, 2, create(ROOT, name, FileKind::File, false)));
        assert_eq!(numbers, [lost + 1000, lost + 1001]);
    }
}

#[test]
fn a_handle_in_a_lost_snapshot_names_no_later_snapshot() {
    // Each history starts from the same objects and the same random number, as after a return with the memory.
    let history = |seconds| {
        let mut volume = open(Objects::default());
        volume.server.skip_inode_numbers_by(1000);
        volume.wait(seconds);
        volume.connect(1);
        assert_eq!(done(&mut volume, 1, Operation::CreateSnapshot("without NFS".into())), 1);
        identify(&mut volume, 2, "nfs");
        let numbers = ["one", "two"].map(|name| done(&mut volume, 1, Operation::CreateSnapshot(name.into())));
        (volume, numbers)
    };
    let ((_, lost), (mut volume, numbers)) = (history(1), history(2));
    assert!(numbers[0] < numbers[1] && lost.iter().all(|number| !numbers.contains(number)), "{lost:?} {numbers:?}");
    assert_eq!(volume.call(1, lost[0], Operation::GetAttr(ROOT)), Some(Err(Errno::ESTALE)));
    assert!(matches!(volume.call(1, numbers[0], Operation::GetAttr(ROOT)), Some(Ok(_))));
}
