//! What a metadata server (MDS) receives from clients and reads from the cluster, and what clients receive from it.
//!
//! An input is a list of parts, each behind its length in one byte.

use mds_state::{
    Acl, Config, Credentials, Inode, WRITE,
    format::{self, Key},
    memory::{MemoryVolume, Objects},
    protocol::{ClientMessage, Operation, Outcome, ServerMessage},
};

fn parts(mut bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let (&length, rest) = bytes.split_first()?;
        let (part, rest) = rest.split_at(rest.len().min(length.into()));
        bytes = rest;
        Some(part)
    })
}

/// The messages of one client. Whatever they are, the volume stays consistent and serves the next client.
pub(crate) fn session(bytes: &[u8]) {
    let mut volume = MemoryVolume::open(Config::default(), Objects::default()).expect("a new volume opens");
    volume.connect(1);
    for part in parts(bytes).take(64) {
        match format::decode(part) {
            // The shell gives every `Hello` a connection of its own.
            Ok(ClientMessage::Hello(_)) | Err(_) => drop(format::decode::<ServerMessage>(part)),
            Ok(message) => volume.send(1, message),
        }
    }
    volume.send(1, ClientMessage::Goodbye);
    volume.wait(if volume.server.statistics().sessions > 0 { 301 } else { 0 });
    volume.connect(2);
    let report = volume.call(2, 0, Operation::Check { repair: false });
    assert!(matches!(&report, Some(Ok(Outcome::Report(report))) if report.problem_count == 0), "{report:?}");
}

/// The keys and values of an index, alternately. A volume that opens can be checked and repaired.
pub(crate) fn stored(bytes: &[u8]) {
    let (mut objects, mut parts) = (Objects { checkpoint: 1, ..Objects::default() }, parts(bytes));
    while let Some((key, value)) = parts.next().zip(parts.next()) {
        assert!(Key::decode(key).is_none_or(|decoded| decoded.encode() == key), "two keys decode alike");
        drop(format::decode_batch(&[value, &crc32fast::hash(value).to_le_bytes()].concat()));
        if let Ok(Some(acl)) = Acl::parse(value) {
            assert_eq!(Acl::parse(&acl.to_bytes()), Ok(Some(acl)));
        }
        format::decode::<Inode>(value).ok().map(|inode| inode.check_access(&Credentials::new(1, 1, Vec::new()), WRITE));
        objects.index.insert(key.to_vec(), value.to_vec());
    }
    if let Ok(mut volume) = MemoryVolume::open(Config::default(), objects) {
        volume.wait(21);
        volume.connect(u64::MAX);
        volume.call(u64::MAX, 0, Operation::Check { repair: true });
    }
}

/// One request of the kernel to a mount, without a length in front. It is parsed under every opcode.
pub(crate) fn fuse_request(bytes: &[u8]) {
    for opcode in 0..=52u32 {
        let request = [&[0; 4], &opcode.to_ne_bytes()[..], &bytes[..bytes.len().min(512)]].concat();
        let features = if bytes.len().is_multiple_of(2) { u64::MAX } else { 0 };
        drop(fuse::protocol::parse(request.into(), features));
    }
}
