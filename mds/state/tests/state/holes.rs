//! Packed holes, beside the daemons and clients of earlier releases.

use std::ops::Range;

use mds_state::{
    FILE_BYTES_MAX, FileKind, Ino, Inode, OBJECT_BYTES, ROOT, Timestamp,
    format::{Key, decode, decode_batch, encode},
    memory::{MemoryVolume, Objects},
    protocol::{
        Claim, ClientMessage, Flush, Hello, Level, Operation, Release, Reply, ServerMessage, SetAttr, WriteIntent,
        Written,
    },
    salvage::Salvage,
};

use crate::requests::{create, done, open};

const HOLES: u64 = 2100;
const NEW: u64 = 1;
const OLD: u64 = 2;

fn reply(volume: &mut MemoryVolume, client: u64, operation: Operation) -> Reply {
    done(volume, client, operation);
    let Some((_, ServerMessage::Reply(reply))) = std::mem::take(&mut volume.sent).pop() else { panic!("no reply") };
    *reply
}

fn acquire(volume: &mut MemoryVolume, client: u64, ino: Ino, offset: u64) -> Reply {
    reply(volume, client, Operation::Acquire { ino, write: Some(WriteIntent { offset: Some(offset), length: 1 }) })
}

/// Writes one byte, and returns the inode that came with the grant.
fn write(volume: &mut MemoryVolume, client: u64, ino: Ino, offset: u64) -> Inode {
    let Reply { mut inodes, write, .. } = acquire(volume, client, ino, offset);
    let written = Some(Written { data_end: offset + 1, mtime: Timestamp { seconds: 9, nanoseconds: 0 } });
    let (flush, serial) = (Some(Flush { grant: write.unwrap().grant, written }), inodes[0].lease.unwrap());
    volume.send(client, ClientMessage::Release(vec![Release { ino, serial, level: Level::None, flush }]));
    inodes.remove(0).inode
}

/// A file with data in every tenth object.
fn sparse_file(may_pack: bool) -> (MemoryVolume, Ino) {
    let (mut volume, claims) = (open(Objects::default()), vec![Claim::PACKED_HOLES]);
    if may_pack {
        volume.server.allow_packed_holes();
    }
    volume.send(NEW, ClientMessage::Hello(Hello { volume: 1, client: NEW, session: None, attempt: 1, claims }));
    volume.connect(OLD);
    let ino = done(&mut volume, NEW, create(ROOT, "disk", FileKind::File, false));
    for number in 0..=HOLES {
        write(&mut volume, NEW, ino, 10 * number * OBJECT_BYTES);
    }
    volume.wait(3);
    (volume, ino)
}

/// The number of holes that this release finds in an inode, and the number that an earlier one finds.
fn holes_of(inode: &Inode) -> (usize, usize) {
    let earlier: Vec<Range<u64>> = decode(&encode(&inode.holes)).unwrap();
    let visible = earlier.iter().filter(|hole| hole.start < FILE_BYTES_MAX);
    (inode.holes.outside(0..inode.data_end).len() - 1, visible.count())
}

#[test]
fn holes_are_packed_only_after_the_upgrade() {
    for (may_pack, expected) in [(false, (2048, 2048)), (true, (2100, 256))] {
        let (volume, ino) = sparse_file(may_pack);
        assert_eq!(holes_of(&decode(&volume.objects.index[&Key::Inode(ino).encode()]).unwrap()), expected);
    }
}

#[test]
fn a_grant_to_an_older_client_leaves_only_the_holes_that_it_sees() {
    let (mut volume, ino) = sparse_file(true);
    assert_eq!(holes_of(&write(&mut volume, OLD, ino, 0)), (2048, 2048));
    assert_eq!(holes_of(&write(&mut volume, NEW, ino, 5 * OBJECT_BYTES)), (2049, 256));
}

#[test]
fn the_record_of_a_truncation_is_a_plain_list_with_all_data() {
    let (mut volume, ino) = sparse_file(true);
    let changes = SetAttr { size: Some(0), ..SetAttr::default() };
    done(&mut volume, NEW, Operation::SetAttr { ino, changes, is_open: false });
    let mut journaled = volume.objects.journal.values().flat_map(|batch| decode_batch(batch).unwrap().1);
    let (_, record) = journaled.find(|(key, _)| *key == Key::Trim(ino).encode()).unwrap();
    let ranges: Vec<Range<u64>> = decode(&record.unwrap()).unwrap();
    assert_eq!(ranges.len(), 2049);
    assert!((0..=HOLES).all(|number| ranges.iter().any(|range| range.contains(&(10 * number * OBJECT_BYTES)))));
}

#[test]
fn a_salvage_keeps_the_holes_around_an_unrecorded_object() {
    let (volume, ino) = sparse_file(true);
    let (stored, objects) = (&volume.objects.index[&Key::Inode(ino).encode()], (&[0, 5][..], 6 * OBJECT_BYTES));
    let change = Salvage::new(None, &[]).reconcile(ino, Some(stored), objects, Timestamp::default());
    let inode: Inode = decode(&change.unwrap().1.unwrap()).unwrap();
    assert_eq!(inode.holes.data_bytes(inode.data_end), (HOLES + 1) * OBJECT_BYTES + 1);
}
