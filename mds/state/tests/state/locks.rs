//! The delegation of locks, and the recalls by which a lock passes on mapped stores.

use mds_state::{
    Credentials, Errno, FileKind, Ino, Lock, LockKind, ROOT,
    control::{Control, LOCKS_RECALL},
    format,
    memory::{MemoryVolume, Objects},
    protocol::{ClientMessage, Level, Operation, Outcome, Release, Request, ServerMessage, SetAttr, WriteIntent},
};

use crate::requests::{create, done, identify, last_result, open};

/// Clients 1 and 2, and a file.
fn start() -> (MemoryVolume, Ino) {
    let mut volume = open(Objects::default());
    [1, 2].into_iter().for_each(|client| identify(&mut volume, client, ""));
    let ino = done(&mut volume, 1, create(ROOT, "f", FileKind::File, false));
    (volume, ino)
}

fn set_lock(ino: Ino, kind: LockKind, byte: u64) -> Operation {
    Operation::SetLock { ino, lock: Lock { kind, start: byte, end: byte, owner: 1, pid: 0 }, is_flock: false }
}

fn write_back(ino: Ino) -> Operation {
    Operation::WriteBack { ino, write: WriteIntent { offset: Some(0), length: 1 } }
}

fn delegate(ino: Ino) -> Operation {
    (&Control::DelegateLocks(ino)).into()
}

/// Lowers the client's lease as its newest recall demands.
fn obey_recall(volume: &mut MemoryVolume, client: u64) {
    let release = volume.sent.iter().rev().find_map(|sent| match *sent {
        (to, ServerMessage::Recall { ino, serial, keep }) if to == client => {
            Some(Release { ino, serial, level: keep, flush: None })
        }
        _ => None,
    });
    volume.send(client, ClientMessage::Release(vec![release.expect("the client has a recall")]));
}

#[test]
fn the_stored_delegation_is_fixed() {
    assert_eq!(
        hex::encode(format::encode(&Lock::DELEGATION)),
        "010100ffffffffffffffffff01ffffffffffffffffff01ffffffff0f"
    );
}

#[test]
fn a_lock_waits_for_the_return_of_a_delegation_and_then_meets_the_delegated_locks() {
    for (byte, expected) in [(5, Err(Errno::EAGAIN)), (6, Ok(()))] {
        let (mut volume, ino) = start();
        done(&mut volume, 1, delegate(ino));
        assert_eq!(volume.call(2, 0, delegate(ino)), Some(Err(Errno::EAGAIN)));
        volume.sent.clear();
        assert_eq!(volume.call(2, 0, set_lock(ino, LockKind::Write, byte)), None);
        volume.wait(2);
        assert_eq!(volume.sent, [(1, ServerMessage::Recall { ino, serial: LOCKS_RECALL, keep: Level::Shared })]);
        done(&mut volume, 1, set_lock(ino, LockKind::Read, 5));
        let lock = Lock { kind: LockKind::Unlock, ..Lock::DELEGATION };
        done(&mut volume, 1, Operation::SetLock { ino, lock, is_flock: false });
        if expected.is_ok() {
            obey_recall(&mut volume, 1);
        }
        assert_eq!(last_result(&volume, 2), Some(expected.map(|()| Outcome::Done(ino))));
    }
}

#[test]
fn a_delegation_ends_with_the_session_of_a_silent_client() {
    let (mut volume, ino) = start();
    done(&mut volume, 1, delegate(ino));
    volume.sent.clear();
    assert_eq!(volume.call(2, 0, set_lock(ino, LockKind::Write, 0)), None);
    for _ in 0..20 {
        assert_eq!(last_result(&volume, 2), None);
        volume.send(2, ClientMessage::Renew(0));
        volume.wait(1);
    }
    assert_eq!(last_result(&volume, 2), Some(Ok(Outcome::Done(ino))));
}

#[test]
fn an_unlock_does_not_overtake_a_lock_that_waits() {
    let (mut volume, ino) = start();
    done(&mut volume, 1, delegate(ino));
    let operation = set_lock(ino, LockKind::Write, 0);
    let request = Request { slot: 1, sequence: 0, snapshot: 0, caller: Credentials::root(), operation };
    volume.send(2, ClientMessage::Request(Box::new(request)));
    assert_eq!(volume.call(2, 0, set_lock(ino, LockKind::Unlock, 0)), None);
    volume.send(1, ClientMessage::Goodbye);
    identify(&mut volume, 3, "");
    done(&mut volume, 3, set_lock(ino, LockKind::Write, 0));
}

#[test]
fn a_server_whose_locks_outlive_it_gets_no_delegation() {
    let (mut volume, ino) = start();
    identify(&mut volume, 3, "nfs");
    assert_eq!(volume.call(3, 0, delegate(ino)), Some(Err(Errno::EAGAIN)));
}

#[test]
fn only_a_write_lock_makes_the_next_holder_wait_for_dirty_pages() {
    let (mut volume, ino) = start();
    done(&mut volume, 2, Operation::Acquire { ino, write: None });
    for (client, kind) in [(1, LockKind::Read), (2, LockKind::Read), (1, LockKind::Write), (1, LockKind::Write)] {
        done(&mut volume, client, set_lock(ino, kind, 0));
        done(&mut volume, client, set_lock(ino, LockKind::Unlock, 0));
    }
    assert_eq!(volume.server.statistics().recalls, 0);

    volume.sent.clear();
    assert_eq!(volume.call(2, 0, set_lock(ino, LockKind::Read, 0)), None);
    assert_eq!(volume.call(1, 0, write_back(ino)), None, "the requester may have dirty pages too");
    obey_recall(&mut volume, 2);
    assert_eq!(last_result(&volume, 1), Some(Ok(Outcome::Done(ino))));
    assert_eq!(last_result(&volume, 2), None, "the previous holder has not finished its write-back");
    volume.send(1, ClientMessage::Goodbye);
    assert_eq!(last_result(&volume, 2), Some(Ok(Outcome::Done(ino))));
}

#[test]
fn a_resize_goes_ahead_of_a_write_back_that_waits_for_its_requester() {
    let (mut volume, ino) = start();
    done(&mut volume, 2, Operation::Acquire { ino, write: None });
    volume.sent.clear();
    assert_eq!(volume.call(1, 0, write_back(ino)), None);
    let changes = SetAttr { size: Some(9), ..SetAttr::default() };
    assert_eq!(volume.call(2, 0, Operation::Resize { ino, changes, is_open: true }), None);
    volume.wait(1);
    assert_eq!((last_result(&volume, 1), last_result(&volume, 2)), (None, Some(Ok(Outcome::Done(ino)))));
    done(&mut volume, 2, write_back(ino));
}
