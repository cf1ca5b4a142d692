//! The stamps of wrong clocks.

use mds_state::{
    FileKind, Ino, Inode, ROOT, Timestamp,
    deferred::{Change, ChangeKind, LogEntry},
    memory::{MemoryVolume, Objects},
    protocol::{
        ClientMessage, Flush, Operation, Reply, Request, SLOTS, ServerMessage, SetAttr, SetTime, WriteIntent, Written,
    },
};
use types::ClusterTime;

use crate::requests::{create, done, open};

/// The time of a [`MemoryVolume`], and a month later.
const NOW: i64 = 1_700_000_000;
const FUTURE: Timestamp = Timestamp { seconds: NOW + 30 * 86_400, nanoseconds: 0 };

fn reply_to(volume: &mut MemoryVolume, operation: Operation) -> Reply {
    done(volume, 1, operation);
    match volume.sent.pop() {
        Some((1, ServerMessage::Reply(reply))) => *reply,
        other => panic!("the last message is {other:?}"),
    }
}

fn inode(volume: &mut MemoryVolume, ino: Ino) -> Inode {
    reply_to(volume, Operation::GetAttr(ino)).inodes.remove(0).inode
}

fn acquire(ino: Ino) -> Operation {
    Operation::Acquire { ino, write: Some(WriteIntent { offset: Some(0), length: 1 }) }
}

#[test]
fn a_clock_is_replaced_only_if_it_is_more_than_five_seconds_from_both_cluster_times() {
    let cluster = ClusterTime::new(100_250, 900_250);
    let corrected = |seconds| Timestamp { seconds, nanoseconds: 7 }.corrected(cluster);
    for seconds in [95, 105, 895, 905] {
        assert_eq!(corrected(seconds), Timestamp { seconds, nanoseconds: 7 });
    }
    for seconds in [-1, 94, 106, 906] {
        assert_eq!(corrected(seconds), Timestamp { seconds: 900, nanoseconds: 250_000_000 });
    }
}

#[test]
fn a_write_of_a_client_with_a_wrong_clock_gets_the_present_time() {
    let volume = &mut open(Objects::default());
    volume.connect(1);
    let ino = done(volume, 1, create(ROOT, "f", FileKind::File, false));
    let grant = reply_to(volume, acquire(ino)).write.unwrap().grant;
    let flush = Some(Flush { grant, written: Some(Written { data_end: 1, mtime: FUTURE }) });
    done(volume, 1, Operation::Sync { ino, flush });
    let Inode { mtime, ctime, .. } = inode(volume, ino);
    assert_eq!((mtime.seconds, ctime.seconds), (NOW, NOW));
}

#[test]
fn the_next_change_corrects_a_change_time_in_the_future() {
    let changes = SetAttr { mtime: Some(SetTime::Now), ..SetAttr::default() };
    for is_write in [false, true] {
        let volume = &mut open(Objects::default());
        volume.connect(1);
        let ino = done(volume, 1, create(ROOT, "f", FileKind::File, false));
        volume.call(1, 0, Operation::Delegate { inos: vec![ino], needs_numbers: false }).unwrap().unwrap();
        let caller = mds_state::Credentials::root();
        let change = Change { ino, time: FUTURE, caller: caller.clone(), kind: ChangeKind::SetAttr(changes) };
        let operation = Operation::Apply(vec![LogEntry::Change(Box::new(change))]);
        let request = Request { slot: SLOTS, sequence: 1, snapshot: 0, caller, operation };
        volume.send(1, ClientMessage::Request(Box::new(request)));
        assert_eq!(inode(volume, ino).ctime, FUTURE);
        done(volume, 1, if is_write { acquire(ino) } else { Operation::SetAttr { ino, changes, is_open: false } });
        let Inode { mtime, ctime, .. } = inode(volume, ino);
        assert_eq!((ctime.seconds, mtime == FUTURE), (NOW, is_write));
    }
}
