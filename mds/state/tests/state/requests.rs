//! Shorthands for requests.

use mds_state::{
    Config, Errno, FileKind, Ino,
    memory::{MemoryVolume, Objects},
    protocol::{CheckReport, ClientMessage, Identity, Name, NewInode, Operation, Outcome, ServerMessage},
};

pub fn name(directory: Ino, name: &str) -> Name {
    Name { directory, name: name.into() }
}

pub fn create(directory: Ino, text: &str, kind: FileKind, write: bool) -> Operation {
    let inode = NewInode { kind, mode: 0o750, umask: 0o022, rdev: 0x0103, target: b"target".to_vec() };
    Operation::Create { name: name(directory, text), inode, open: write, write }
}

pub fn open(objects: Objects) -> MemoryVolume {
    MemoryVolume::open(Config { seed: 7, ..Config::default() }, objects).unwrap()
}

/// Runs a request that must succeed at once, and returns the number in its reply.
pub fn done(volume: &mut MemoryVolume, client: u64, operation: Operation) -> u64 {
    match volume.call(client, 0, operation.clone()) {
        Some(Ok(Outcome::Done(number))) => number,
        other => panic!("{operation:?} gave {other:?}"),
    }
}

pub fn check(volume: &mut MemoryVolume, client: u64, repair: bool) -> CheckReport {
    match volume.call(client, 0, Operation::Check { repair }) {
        Some(Ok(Outcome::Report(report))) => report,
        other => panic!("the check gave {other:?}"),
    }
}

/// Opens a session of release 4 that succeeds the sessions of its name.
pub fn identify(volume: &mut MemoryVolume, client: u64, name: &str) {
    volume.connect(client);
    volume.send(
        client,
        ClientMessage::Identify(Identity { name: name.into(), predecessor: name.into(), retention_ms: 1 }),
    );
}

/// The result of the newest reply to a client, if it has one since `sent` was cleared.
pub fn last_result(volume: &MemoryVolume, client: u64) -> Option<Result<Outcome, Errno>> {
    volume.sent.iter().rev().find_map(|sent| match sent {
        (to, ServerMessage::Reply(reply)) if *to == client => Some(reply.result.clone()),
        _ => None,
    })
}
