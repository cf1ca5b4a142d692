//! What the MDS announces and checks for deferred changes.

use mds_state::{
    Credentials, Errno, FileKind, ROOT, Timestamp,
    deferred::{ALL_EXCLUSIVE, Change, ChangeKind, LogEntry},
    memory::Objects,
    protocol::{
        Claim, ClientMessage, Hello, Operation, RENAME_EXCHANGE, RENAME_NO_REPLACE, Request, SLOTS, ServerMessage,
    },
};

use crate::requests::{create, done, last_result, name, open};

#[test]
fn each_claim_of_an_extension_gets_one_announcement() {
    for claims in [vec![], vec![Claim::EXTENSIONS], vec![Claim::EXTENSIONS, Claim::MORE_CHANGES]] {
        let mut volume = open(Objects::default());
        let expected = claims.len();
        volume.send(1, ClientMessage::Hello(Hello { volume: 1, client: 1, session: None, attempt: 1, claims }));
        assert_eq!(volume.sent.iter().filter(|(_, message)| *message == ServerMessage::Extensions).count(), expected);
    }
}

#[test]
fn a_deferred_rename_must_agree_with_the_stored_entries() {
    let volume = &mut open(Objects::default());
    volume.connect(1);
    let kinds = [("new", FileKind::File), ("old", FileKind::File), ("d", FileKind::Directory)];
    let [new, old, directory] = kinds.map(|(text, kind)| done(volume, 1, create(ROOT, text, kind, false)));
    let inos = vec![ROOT, new, old, directory];
    volume.call(1, 0, Operation::Delegate { inos, needs_numbers: false }).unwrap().unwrap();
    let mut rename = |ino, [from, to]: [&str; 2], flags, replaced| {
        let kind = ChangeKind::Rename { from: name(ROOT, from), to: name(ROOT, to), flags, replaced };
        let time = Timestamp { seconds: 1_700_000_001, nanoseconds: 0 };
        let change = Change { ino, time, caller: Credentials::root(), kind };
        let operation = Operation::Apply(vec![LogEntry::Change(Box::new(change))]);
        let request = Request { slot: SLOTS, sequence: 1, snapshot: 0, caller: Credentials::root(), operation };
        volume.send(1, ClientMessage::Request(Box::new(request)));
        last_result(volume, 1).unwrap().map(drop)
    };
    assert_eq!(rename(new, ["new", "old"], 0, 0), Err(Errno::EEXIST));
    assert_eq!(rename(old, ["new", "other"], 0, 0), Err(Errno::ENOENT));
    assert_eq!(rename(new, ["new", "other"], 0, old), Err(Errno::ENOENT));
    assert_eq!(rename(new, ["new", "new"], 0, new), Err(Errno::EINVAL));
    assert_eq!(rename(new, ["new", "old"], RENAME_NO_REPLACE, old), Err(Errno::EINVAL));
    assert_eq!(rename(new, ["new", "old"], RENAME_EXCHANGE, old), Err(Errno::EINVAL));
    assert_eq!(rename(new, ["new", "d"], 0, directory), Err(Errno::EISDIR));
    assert_eq!(rename(directory, ["d", "other"], 0, 0), Err(Errno::EISDIR));
    assert_eq!(rename(new, ["new", "old"], 0, old), Ok(()));
    assert_eq!(["new", "old"].map(|text| done(volume, 1, Operation::Lookup(name(ROOT, text)))), [0, new]);
}

#[test]
fn a_full_pool_recalls_the_exclusive_leases() {
    let volume = &mut open(Objects::default());
    volume.connect(1);
    let ino = done(volume, 1, create(ROOT, "f", FileKind::File, false));
    volume.call(1, 0, Operation::Delegate { inos: vec![ino], needs_numbers: false }).unwrap().unwrap();
    for is_full in [false, true] {
        volume.server.config.is_full = is_full;
        volume.wait(1);
        let mut messages = volume.sent.iter().map(|(_, message)| message);
        assert_eq!(
            messages.any(|message| matches!(message, ServerMessage::Recall { ino: ALL_EXCLUSIVE, .. })),
            is_full
        );
    }
}
