//! When sessions are renewed and evicted, and how the cache keeps to its budget.

use mds_state::{
    Config, FileKind, ROOT,
    memory::{MemoryVolume, Objects},
    protocol::{ClientMessage, Operation, ServerMessage},
};

use crate::requests::{create, done, name, open};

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
fn a_client_that_keeps_a_recalled_lease_is_evicted_whether_it_renews_or_not() {
    for (renewing, seconds) in [(&[2][..], 20), (&[1, 2], 139)] {
        let mut volume = open(Objects::default());
        volume.connect(1);
        volume.connect(2);
        let file = done(&mut volume, 1, create(ROOT, "f", FileKind::File, true));
        assert_eq!(volume.call(2, 0, Operation::GetAttr(file)), None);
        assert_eq!(seconds_until_reply(&mut volume, renewing), seconds);
        assert!(volume.sent.contains(&(1, ServerMessage::Ended)));
        assert!(volume.sent.iter().any(|sent| matches!(sent, (2, ServerMessage::Reply(reply)) if reply.barrier > 0)));
    }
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
