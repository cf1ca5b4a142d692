//! The journal writes and index reads that requests cost.

use mds_state::{
    FileKind, Ino, Lock, LockKind, ROOT, Timestamp,
    memory::{MemoryVolume, Objects},
    protocol::{ClientMessage, Flush, Level, Operation, Release, ServerMessage, Written},
};

use crate::requests::{check, create, done, identify, name, open};

fn connected() -> MemoryVolume {
    let mut volume = open(Objects::default());
    volume.connect(1);
    volume.connect(2);
    volume
}

fn journal_writes(volume: &MemoryVolume) -> u64 {
    volume.objects.checkpoint + volume.objects.journal.len() as u64
}

/// Client 1 creates a file, writes it, and returns its lease.
fn write_file(volume: &mut MemoryVolume, text: &str) -> Ino {
    let ino = done(volume, 1, create(ROOT, text, FileKind::File, true));
    let Some((_, ServerMessage::Reply(reply))) = volume.sent.pop() else { panic!("expected a reply") };
    let serial = reply.inodes.iter().find(|update| update.ino == ino).unwrap().lease.unwrap();
    let written = Some(Written { data_end: 5, mtime: Timestamp { seconds: 9, nanoseconds: 0 } });
    let flush = Some(Flush { grant: reply.write.unwrap().grant, written });
    volume.send(1, ClientMessage::Release(vec![Release { ino, serial, level: Level::None, flush }]));
    ino
}

#[test]
fn writing_or_removing_a_file_costs_one_journal_write_and_no_index_read() {
    let mut volume = connected();
    let before = journal_writes(&volume);
    for text in ["a", "b", "c"] {
        assert_eq!(done(&mut volume, 1, Operation::Lookup(name(ROOT, text))), 0);
        write_file(&mut volume, text);
    }
    for text in ["a", "b", "c"] {
        done(&mut volume, 1, Operation::Remove { name: name(ROOT, text), is_directory: false });
    }
    assert_eq!((journal_writes(&volume) - before, volume.server.statistics().cache_misses), (6, 0));
    assert_eq!(check(&mut volume, 1, false).problem_count, 0);
}

#[test]
fn the_size_of_a_closed_file_is_durable_before_it_is_shown_or_synced_and_after_a_tick() {
    let triggers: [fn(Ino) -> Option<Operation>; 5] = [
        |_| Some(Operation::Lookup(name(ROOT, "f"))),
        |ino| Some(Operation::GetAttr(ino)),
        |ino| Some(Operation::Acquire { ino, write: None }),
        |ino| Some(Operation::Sync { ino, flush: None }),
        |_| None,
    ];
    let durable_bytes = |volume: &MemoryVolume| open(volume.objects.clone()).server.statistics().bytes;
    for trigger in triggers {
        let mut volume = connected();
        let ino = write_file(&mut volume, "f");
        assert_eq!(durable_bytes(&volume), 0);
        match trigger(ino) {
            Some(operation) => drop(done(&mut volume, 2, operation)),
            None => volume.wait(1),
        }
        assert_eq!(durable_bytes(&volume), 5, "{:?}", trigger(ino));
    }
}

#[test]
fn names_are_found_whichever_part_of_a_new_directory_is_evicted() {
    for cache_bytes in (0..4000).step_by(100) {
        let mut volume = connected();
        let files = ["a", "b", "c", "d"].map(|text| (text, write_file(&mut volume, text)));
        volume.wait(3);
        // This makes the directory's mark the most recently used key.
        assert_eq!(done(&mut volume, 1, Operation::Lookup(name(ROOT, "absent"))), 0);
        volume.server.config.cache_bytes = cache_bytes;
        volume.wait(1);
        for (text, ino) in files {
            assert_eq!(done(&mut volume, 1, Operation::Lookup(name(ROOT, text))), ino, "{cache_bytes}");
        }
    }
}

#[test]
fn a_listing_leases_its_inodes_even_if_they_are_not_cached() {
    let mut volume = connected();
    let files = ["a", "b", "c"].map(|text| write_file(&mut volume, text));
    [1, 2].into_iter().for_each(|client| volume.send(client, ClientMessage::Goodbye));
    volume.wait(3);
    let mut volume = open(volume.objects);
    identify(&mut volume, 3, "");
    volume.call(3, 0, Operation::ReadDir { directory: ROOT, position: 0 }).unwrap().unwrap();
    assert_eq!(volume.server.statistics().leases, 1 + files.len() as u64);
}

#[test]
fn a_lock_costs_the_same_beside_any_number_of_locked_files() {
    let [few, many] = [100, 1000].map(|files| {
        let (mut volume, mut bytes) = (connected(), 0);
        for number in 0..files {
            let ino = done(&mut volume, 1, create(ROOT, &number.to_string(), FileKind::File, false));
            let lock = Lock { kind: LockKind::Write, start: 0, end: 0, owner: 1, pid: 0 };
            let before = (journal_writes(&volume), volume.server.statistics().journal_bytes);
            done(&mut volume, 1, Operation::SetLock { ino, lock, is_flock: false });
            assert_eq!(journal_writes(&volume), before.0 + 1);
            bytes = bytes.max(volume.server.statistics().journal_bytes.saturating_sub(before.1));
        }
        bytes
    });
    assert!(few > 0 && many <= few * 3 / 2, "{few} bytes became {many}");
}
