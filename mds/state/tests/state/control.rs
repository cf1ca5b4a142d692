//! The read-only state, the snapshots of a mirror, and pauses.

use mds_state::{
    Errno, FileKind, ROOT,
    control::{Control, MIRROR_SESSION},
    format::{self, READ_ONLY_KEY, ReadOnly},
    memory::{MemoryVolume, Objects},
    protocol::{ClientMessage, Operation, Outcome},
    salvage::Salvage,
};

use crate::requests::{create, done, identify, name, open};

const MIRROR: u64 = 1;
const USER: u64 = 2;

fn start() -> MemoryVolume {
    let mut volume = open(Objects::default());
    identify(&mut volume, MIRROR, MIRROR_SESSION);
    volume
}

fn refusal(volume: &mut MemoryVolume, client: u64, operation: Operation) -> Option<Errno> {
    volume.call(client, 0, operation).expect("the request does not wait").err()
}

fn mkdir(name: &str) -> Operation {
    create(ROOT, name, FileKind::Directory, false)
}

#[test]
fn the_formats_are_fixed() {
    let (text, key) = (|| "a".to_owned(), || vec![7]);
    let all = [
        Control::CheckWritable,
        Control::SetReadOnly(true),
        Control::Pause,
        Control::SnapshotPaused(text()),
        Control::Resume,
        Control::ScanInodes(key()),
        Control::ScanEntries(key()),
        Control::DelegateLocks(16),
    ];
    let encoded = all.each_ref().map(|control| hex::encode(format::encode(control)));
    assert_eq!(encoded, ["0100", "010101", "0102", "01030161", "0104", "01050107", "01060107", "010710"]);
    assert_eq!(Operation::from(&all[0]), Operation::GetXattr { ino: 0, name: vec![1, 0] });
    assert_eq!((READ_ONLY_KEY, format::decode::<ReadOnly>(&[1, 9]).unwrap().after_snapshot), (&b"mo"[..], 9));
}

#[test]
fn a_read_only_volume_stays_so_after_a_restart_and_a_salvage() {
    let mut volume = start();
    volume.connect(USER);
    assert_eq!(refusal(&mut volume, USER, (&Control::SetReadOnly(true)).into()), Some(Errno::EPERM));
    volume.send(USER, ClientMessage::Goodbye);
    done(&mut volume, MIRROR, (&Control::SetReadOnly(true)).into());
    done(&mut volume, MIRROR, mkdir("copied"));
    volume.send(MIRROR, ClientMessage::Goodbye);
    volume.wait(3);
    let mut salvage = Salvage::new(Some(volume.objects.checkpoint), &[]);
    salvage.visit(volume.objects.index.clone().into_iter().collect());
    salvage.plan(0);
    assert_eq!(salvage.report.problems, [""; 0]);

    let mut volume = open(volume.objects);
    volume.connect(USER);
    for operation in [mkdir("own"), (&Control::CheckWritable).into(), (&Control::Pause).into()] {
        assert_eq!(refusal(&mut volume, USER, operation), Some(Errno::EROFS));
    }
    assert_ne!(done(&mut volume, USER, Operation::Lookup(name(ROOT, "copied"))), 0);
}

#[test]
fn a_snapshot_of_a_secondary_shows_and_outlives_the_last_complete_sync() {
    let mut volume = start();
    let take = |name: &str| Operation::CreateSnapshot(name.into());
    let remove = |name: &str| Operation::RemoveSnapshot(name.into());
    done(&mut volume, MIRROR, take(".mirror.as-primary"));
    done(&mut volume, MIRROR, (&Control::SetReadOnly(true)).into());
    volume.connect(USER);
    assert_eq!(refusal(&mut volume, USER, take("own")), Some(Errno::EBUSY));
    done(&mut volume, MIRROR, remove(".mirror.as-primary"));
    done(&mut volume, MIRROR, mkdir("complete"));
    done(&mut volume, MIRROR, take(".mirror.1"));
    done(&mut volume, MIRROR, mkdir("partial"));
    for operation in [take(".mirror.2"), remove(".mirror.1")] {
        assert_eq!(refusal(&mut volume, USER, operation), Some(Errno::EPERM));
    }
    let own = done(&mut volume, USER, take("own"));
    done(&mut volume, MIRROR, remove(".mirror.1"));
    let mut has = |text| volume.call(USER, own, Operation::Lookup(name(ROOT, text))) != Some(Ok(Outcome::Done(0)));
    assert_eq!((has("complete"), has("partial"), volume.objects.snapshots.len()), (true, false, 1));
    done(&mut volume, USER, remove("own"));
    assert!(volume.objects.snapshots.is_empty());
}

#[test]
fn a_pause_ends_by_itself_or_with_its_session() {
    let mut volume = start();
    volume.connect(USER);
    let snapshot = || Operation::from(&Control::SnapshotPaused("s".into()));
    let files = |volume: &MemoryVolume| volume.server.statistics().files;
    done(&mut volume, MIRROR, (&Control::Pause).into());
    assert_eq!(refusal(&mut volume, USER, snapshot()), Some(Errno::ETIMEDOUT));
    assert_eq!(volume.call(USER, 0, mkdir("a")), None);
    volume.wait(9);
    assert_eq!(files(&volume), 1);
    volume.wait(1);
    assert_eq!((files(&volume), refusal(&mut volume, MIRROR, snapshot())), (2, Some(Errno::ETIMEDOUT)));

    done(&mut volume, MIRROR, (&Control::Pause).into());
    assert_eq!(volume.call(USER, 0, mkdir("b")), None);
    volume.deliver(mds_state::Event::Closed(MIRROR));
    assert_eq!(files(&volume), 3);
}
