//! Golden bytes of everything that is stored or sent, and a stored volume of format 1 that must keep opening.
//!
//! `UPDATE=1` writes a file that does not exist yet. An existing file is a released format and is never rewritten.

use std::{env, fmt::Debug, fs, path::Path};

use mds_state::{
    ACCESS_ACL, Acl, Config, Credentials, Errno, FileKind, Inode, Lock, LockKind, ROOT, Timestamp,
    format::{self, Completed, Entry, Key, Profile, Session, Snapshot, SnapshotIds, Volume, Writer},
    memory::{MemoryVolume, Objects},
    protocol::{
        CheckReport, Claim, ClientMessage, Context, Flush, Hello, Identity, InodeUpdate, Level, Operation, Outcome,
        Release, Reply, Request, ServerMessage, SessionInfo, SetAttr, SetTime, SnapshotInfo, TRY_LATER, VolumeStatus,
        WriteGrant, WriteIntent, Written,
    },
};
use serde::{Serialize, de::DeserializeOwned};
use types::ErrorKind;

use crate::requests::{check, create, done, name, open};

const TIME: Timestamp = Timestamp { seconds: -2, nanoseconds: 3 };
const LOCK: Lock = Lock { kind: LockKind::Write, start: 1, end: 2, owner: 3, pid: 4 };
const ACL: &str = "0200000001000600ffffffff020004000a00000004000400ffffffff10000400ffffffff20000000ffffffff";

fn released(file: &str, current: impl FnOnce() -> String) -> String {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/state").join(file);
    if env::var_os("UPDATE").is_some() && !path.exists() {
        fs::write(&path, current()).unwrap();
    }
    fs::read_to_string(path).unwrap()
}

/// Adding a line is no change of the format, so every released line must exist, and new lines may.
fn assert_golden(file: &str, lines: &[String]) {
    let golden = released(file, || lines.join("\n") + "\n");
    for line in golden.lines() {
        assert!(lines.iter().any(|current| current == line), "{file}: no longer encodes `{line}`");
    }
}

fn value<T: Serialize + DeserializeOwned + PartialEq + Debug>(label: &str, value: &T) -> String {
    let bytes = format::encode(value);
    assert_eq!(&format::decode::<T>(&bytes).unwrap(), value);
    assert!((0..bytes.len()).all(|length| format::decode::<T>(&bytes[..length]).is_err()), "{label}");
    format!("{label} {}", hex::encode(bytes))
}

fn inode() -> Inode {
    let (acl, at) = (Acl::parse(&hex::decode(ACL).unwrap()).unwrap(), |seconds| Timestamp { seconds, nanoseconds: 1 });
    Inode {
        nlink: 5,
        rdev: 6,
        size: 8,
        data_end: 7,
        mtime: at(9),
        ctime: at(10),
        btime: at(11),
        parent: 12,
        target: b"t".to_vec(),
        access_acl: acl,
        holes: format::decode(&[1, 1, 13, 14]).unwrap(),
        xattrs: vec![b"user.a".to_vec()],
        ..Inode::new(FileKind::Symlink, 0o4751, (3, 4), TIME)
    }
}

#[test]
fn stored_keys_and_values_keep_their_bytes() {
    let keys = [
        Key::Entry(1, 2),
        Key::Inode(1),
        Key::Session(1),
        Key::Locks(1, 2, true),
        Key::Completed(1, 2),
        Key::Snapshot(1),
        Key::Trim(1),
        Key::Volume,
        Key::Writer(1),
        Key::Orphan(1),
        Key::Xattr(1, b"a".to_vec()),
    ];
    assert!(
        keys.iter().all(|key| Key::decode(&key.encode()).as_ref() == Some(key)) && keys.is_sorted_by_key(Key::encode)
    );
    let mut lines: Vec<String> = keys.iter().map(|key| format!("{key:?} {}", hex::encode(key.encode()))).collect();
    let ids = SnapshotIds { metadata: 7, data: 8 };
    let kinds = [0o10, 0o04, 0o12, 0o01, 0o14, 0o02, 0o06].map(|bits| FileKind::from_mode(bits << 12).unwrap());
    lines.extend([
        value("inode", &inode()),
        value("kinds", &kinds),
        value("entry", &Entry { name: b"n".to_vec(), ino: 300, kind: FileKind::Directory }),
        value(
            "volume",
            &Volume { seed: 1, next_ino: 2, files: 3, bytes: 4, barrier: 5, newest_snapshot: 6, newest_ids: ids },
        ),
        value("session", &Session { number: 1, entity: "client.a".into(), timeout_ms: 2 }),
        value("completed", &Completed { sequence: 1, result: 2 }),
        value("writer", &Writer { client: 1, grant: 2, window: 3..4 }),
        value("trim", &vec![3u64..4, 5..6]),
        value("locks", &vec![LOCK, Lock { kind: LockKind::Read, ..LOCK }]),
        value("snapshot", &Snapshot { name: "s".into(), created: TIME, ids, is_removed: true }),
        value("xattr", &b"value".to_vec()),
        value("orphan", &()),
        value("checkpoint", &300u64),
        format!("batch {}", hex::encode(format::encode_batch(1, &[(vec![2], Some(vec![3])), (vec![4], None)]))),
        format!("position {:x}", format::position(7, b"name")),
        format!("objects {} {} {}", format::JOURNAL_NAME, format::INDEX_NAME, format::object_name(0xab, 0xcd)),
    ]);
    assert_golden("stored-1.txt", &lines);
}

#[test]
fn messages_keep_their_bytes() {
    let flush = Some(Flush { grant: 1, written: Some(Written { data_end: 2, mtime: TIME }) });
    let changes = SetAttr {
        mode: Some(1),
        uid: Some(2),
        gid: Some(3),
        size: Some(4),
        atime: Some(SetTime::Now),
        mtime: Some(SetTime::At(TIME)),
    };
    let operations = [
        create(1, "d", FileKind::Directory, false),
        create(16, "f", FileKind::File, true),
        Operation::Sync { ino: 17, flush },
        Operation::Lookup(name(16, "f")),
        Operation::GetAttr(17),
        Operation::ReadDir { directory: 16, position: 2 },
        Operation::SetXattr { ino: 17, name: b"user.a".to_vec(), value: Some(vec![1]), flags: 1 },
        Operation::GetXattr { ino: 17, name: b"user.a".to_vec() },
        Operation::Link { ino: 17, name: name(1, "g") },
        Operation::Extend { ino: 17, size: 9 },
        Operation::SetLock { ino: 17, lock: LOCK, is_flock: true },
        Operation::TestLock { ino: 17, lock: LOCK },
        Operation::Rename { from: name(1, "g"), to: name(16, "h"), flags: 1 },
        Operation::Remove { name: name(16, "f"), is_directory: false },
        Operation::SetAttr { ino: 17, changes, is_open: true },
        Operation::Acquire { ino: 17, write: Some(WriteIntent { offset: Some(2), length: 3 }) },
        Operation::CreateSnapshot("s".into()),
        Operation::ListSnapshots,
        Operation::RemoveSnapshot("s".into()),
        Operation::Status,
        Operation::Check { repair: true },
        Operation::Evict(2),
    ];
    let request = |(slot, operation)| {
        let caller = Credentials::new(0, 2, vec![3]);
        ClientMessage::Request(Box::new(Request { slot, sequence: 4, snapshot: 0, caller, operation }))
    };
    let claims = vec![Claim { ino: 1, level: Level::Shared, grant: Some(2) }];
    let mut requests = vec![ClientMessage::Hello(Hello { volume: 1, client: 2, session: Some(3), attempt: 4, claims })];
    requests.extend((0..).zip(operations).map(request));
    let release = Release { ino: 17, serial: 4, level: Level::Pin, flush };
    requests.extend([ClientMessage::Renew(1), ClientMessage::Release(vec![release]), ClientMessage::Goodbye]);

    let session = SessionInfo { client: 1, entity: "e".into(), is_connected: true, leases: 2, write_grants: 3 };
    let sessions = vec![session];
    let results = [
        Err(Errno::ENOENT),
        Ok(Outcome::Done(1)),
        Ok(Outcome::Entries {
            entries: vec![(1, Entry { name: vec![2], ino: 3, kind: FileKind::File })],
            next: Some(4),
        }),
        Ok(Outcome::Value(vec![1])),
        Ok(Outcome::Lock(Some(LOCK))),
        Ok(Outcome::Snapshots(vec![SnapshotInfo { number: 1, name: "s".into(), created: TIME, data_snapshot: 2 }])),
        Ok(Outcome::Status(VolumeStatus {
            bytes: 1,
            files: 2,
            quota_bytes: 3,
            snapshots: 4,
            sessions,
            cache_bytes: 5,
            journal_bytes: 6,
            leases: 7,
        })),
        Ok(Outcome::Report(CheckReport {
            inodes: 1,
            entries: 2,
            problem_count: 3,
            problems: vec!["p".into()],
            is_repaired: true,
        })),
    ];
    let bare = Reply {
        slot: 1,
        sequence: 2,
        barrier: 3,
        result: Ok(Outcome::Done(0)),
        inodes: vec![],
        entries: vec![],
        write: None,
    };
    let full = Reply {
        inodes: vec![InodeUpdate { ino: 1, inode: inode(), lease: Some(2), is_writer: true }],
        entries: vec![(name(1, "n"), 2)],
        write: Some(WriteGrant {
            ino: 1,
            grant: 2,
            data_end: 3,
            window: 4..5,
            context: Context { newest: 7, snapshots: vec![6] },
        }),
        ..bare.clone()
    };
    let replies = results.into_iter().map(|result| Reply { result, ..bare.clone() }).chain([full]);
    let replies = replies.map(|reply| ServerMessage::Reply(Box::new(reply))).chain([
        ServerMessage::Welcome { session: 1, timeout_ms: 2, may_write: true },
        ServerMessage::Renewed(1),
        ServerMessage::Recall { ino: 1, serial: 2, keep: Level::None },
        ServerMessage::Ended,
        ServerMessage::Denied("d".into()),
    ]);
    let lines =
        requests.iter().map(|message| value("client", message)).chain(replies.map(|message| value("server", &message)));
    assert_golden("messages-1.txt", &lines.collect::<Vec<_>>());
}

#[test]
fn the_additions_of_release_4_keep_their_bytes() {
    assert_eq!(Key::decode(&Key::Profile(1).encode()), Some(Key::Profile(1)));
    let lines = [
        format!("key {}", hex::encode(Key::Profile(1).encode())),
        format!("object {}", format::SALVAGE_NAME),
        value("profile", &Profile { name: "n".into(), retention_ms: 2, is_retired: true }),
        value(
            "identify",
            &ClientMessage::Identify(Identity { name: "n".into(), predecessor: "p".into(), retention_ms: 2 }),
        ),
        value("retire", &ClientMessage::Retire),
        value("salvage", &ClientMessage::Salvage { volume: 2, repair: true }),
        value("salvaged", &ServerMessage::Salvaged(Err("e".into()))),
        value("write-back", &Operation::WriteBack { ino: 2, write: WriteIntent { offset: Some(3), length: 4 } }),
        value("create-unnamed", &Operation::CreateUnnamed { directory: 2, mode: 3, umask: 4 }),
        value("link-unnamed", &Operation::LinkUnnamed { ino: 2, name: name(3, "n") }),
        value("try-later", &TRY_LATER),
    ];
    assert_golden("release-4.txt", &lines);
}

#[test]
fn the_protocol_extensions_keep_their_bytes() {
    use mds_state::deferred::{Change, ChangeKind, Delegation, LogEntry};

    assert_eq!(Key::decode(&Key::RangeWriter(1, 2).encode()), Some(Key::RangeWriter(1, 2)));
    let time = Timestamp { seconds: 3, nanoseconds: 4 };
    let change = |kind| LogEntry::Change(Box::new(Change { ino: 2, time, caller: Credentials::checked(5, 6), kind }));
    let inode = mds_state::protocol::NewInode { kind: FileKind::File, mode: 8, umask: 9, rdev: 10, target: vec![11] };
    let changes = SetAttr { mode: Some(7), ..SetAttr::default() };
    let log = vec![
        change(ChangeKind::Create { name: name(7, "n"), inode, write: true }),
        change(ChangeKind::Remove { name: name(7, "n"), is_directory: true }),
        change(ChangeKind::SetAttr(changes)),
        LogEntry::EndGrant(2, Flush { grant: 3, written: None }),
        LogEntry::ReturnLeases,
    ];
    let context = Context { newest: 7, snapshots: vec![7] };
    let lines = [
        format!("key {}", hex::encode(Key::RangeWriter(1, 2).encode())),
        format!("object {}", format::SNAPSHOTS_NAME),
        value("snapshots", &vec![(Key::Snapshot(1).encode(), vec![2u8])]),
        value("range-writer", &(Writer { client: 2, grant: 3, window: 4..5 }, 6u64..7)),
        value("claims", &[Claim::EXTENSIONS, Claim::exclusive(2, 3)]),
        value("extensions", &ServerMessage::Extensions),
        value("acquire-range", &Operation::AcquireRange { ino: 2, write: 4..5, lowest: 3 }),
        value("shrink", &ServerMessage::Shrink(2)),
        value("peek", &Operation::Peek(2)),
        value("resize", &Operation::Resize { ino: 2, changes, is_open: true }),
        value("delegate", &Operation::Delegate { inos: vec![2], needs_numbers: true }),
        value("delegation", &Delegation { applied: 2, inos: vec![3], numbers: 4..5, bytes: 6, context }),
        value("apply", &Operation::Apply(log)),
        value("more-changes", &Claim::MORE_CHANGES),
        value("rename", &ChangeKind::Rename { from: name(7, "n"), to: name(8, "o"), flags: 1, replaced: 9 }),
        value("set-xattr", &ChangeKind::SetXattr { name: vec![7], value: Some(vec![8]), flags: 1 }),
        value("packed-holes", &Claim::PACKED_HOLES),
    ];
    assert_golden("extensions.txt", &lines);
}

#[test]
fn the_spare_copy_with_the_read_only_state_keeps_its_bytes() {
    let read_only = format::encode(&format::ReadOnly::default());
    let copy: format::Entries = vec![(format::READ_ONLY_KEY.to_vec(), read_only), (Key::Snapshot(1).encode(), vec![2])];
    assert_eq!(value("snapshots", &copy), "snapshots 0102026d6f0201000a6d7300000000000000010102");
}

/// A volume with a snapshot, whose MDS crashed while client 1 had a lock, a write grant and an unlinked open file.
fn write_sample() -> String {
    let mut volume = open(Objects::default());
    volume.connect(1);
    let directory = done(&mut volume, 1, create(ROOT, "d", FileKind::Directory, false));
    let file = done(&mut volume, 1, create(directory, "f", FileKind::File, false));
    let set = |name: &[u8], value| Operation::SetXattr { ino: file, name: name.to_vec(), value: Some(value), flags: 0 };
    for operation in [
        create(directory, "link", FileKind::Symlink, false),
        set(b"user.a", b"old".to_vec()),
        set(ACCESS_ACL, hex::decode(ACL).unwrap()),
        Operation::CreateSnapshot("s".into()),
        set(b"user.a", b"new".to_vec()),
        Operation::Link { ino: file, name: name(ROOT, "second") },
        Operation::SetLock { ino: file, lock: LOCK, is_flock: false },
        create(ROOT, "open", FileKind::File, true),
        Operation::Remove { name: name(ROOT, "open"), is_directory: false },
    ] {
        done(&mut volume, 1, operation);
    }
    let Objects { checkpoint, journal, index, snapshots } = volume.objects;
    assert!(!journal.is_empty());
    let mut text = format!("checkpoint {checkpoint} 00 00\n");
    text.extend(journal.iter().map(|(sequence, batch)| format!("journal {sequence} 00 {}\n", hex::encode(batch))));
    for (snapshot, index) in [(0, index)].into_iter().chain(snapshots) {
        text.extend(
            index.iter().map(|(key, value)| format!("index {snapshot} {} {}\n", hex::encode(key), hex::encode(value))),
        );
    }
    text
}

fn sample() -> Objects {
    let mut objects = Objects::default();
    for line in released("volume-1.txt", write_sample).lines() {
        let [kind, number, key, value] = line.split(' ').collect::<Vec<_>>()[..] else { panic!("{line}") };
        let (key, value) = (hex::decode(key).unwrap(), hex::decode(value).unwrap());
        match (kind, number.parse().unwrap()) {
            ("checkpoint", checkpoint) => objects.checkpoint = checkpoint,
            ("journal", sequence) => drop(objects.journal.insert(sequence, value)),
            (_, 0) => drop(objects.index.insert(key, value)),
            (_, snapshot) => drop(objects.snapshots.entry(snapshot).or_default().insert(key, value)),
        }
    }
    objects
}

#[test]
fn a_stored_volume_of_format_1_opens_whole_and_a_damaged_one_is_refused() {
    let mut volume = MemoryVolume::open(Config::default(), sample()).unwrap();
    volume.connect(2);
    assert!(volume.server.statistics().is_reclaiming);
    volume.wait(20);
    volume.connect(3);
    let file = done(&mut volume, 3, Operation::Lookup(name(ROOT, "second")));
    for (snapshot, expected) in [(0, b"new"), (1, b"old")] {
        assert_eq!(volume.call(3, snapshot, Operation::Lookup(name(16, "f"))), Some(Ok(Outcome::Done(file))));
        let found = volume.call(3, snapshot, Operation::GetXattr { ino: file, name: b"user.a".to_vec() });
        assert_eq!(found, Some(Ok(Outcome::Value(expected.to_vec()))));
    }
    done(&mut volume, 3, Operation::SetLock { ino: file, lock: LOCK, is_flock: false });
    // The orphan is purged at the next tick.
    volume.wait(1);
    assert_eq!(check(&mut volume, 3, false), CheckReport { inodes: 4, entries: 4, ..CheckReport::default() });

    let damages: [fn(&mut Objects); 4] = [
        |objects| drop(objects.journal.pop_first()),
        |objects| objects.journal.values_mut().next_back().unwrap()[5] ^= 1,
        |objects| (objects.checkpoint, objects.journal) = Default::default(),
        |objects| (objects.index, objects.journal) = Default::default(),
    ];
    for damage in damages {
        let mut objects = sample();
        damage(&mut objects);
        assert_eq!(MemoryVolume::open(Config::default(), objects).unwrap_err().kind, ErrorKind::Damaged);
    }
}
