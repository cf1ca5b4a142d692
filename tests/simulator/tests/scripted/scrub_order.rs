//! What a deep scrub of small objects costs on a hard disk, and how long it delays a write.

use std::{collections::VecDeque, time::Duration};

use osd_pg::{Action, Checks, Event, ScrubPlace, Throttle, WorkClass};
use store::ObjectStore;
use types::{Error, ObjectName, StoreRead, StoreReadResult};
use wire::{OpTarget, ScrubOrder, SubOp};

use super::single::Single;

const OBJECTS: usize = 2048;

/// A PG on a hard disk. Object `n` is at position `n`, and the store sorts the reads of one request.
struct HardDisk {
    single: Single,
    throttle: Throttle,
    events: VecDeque<Event>,
    /// The positions of each request for data, in disk order.
    sweeps: Vec<Vec<usize>>,
    replies: usize,
    releases: usize,
}

fn position(read: &StoreRead) -> Option<usize> {
    let StoreRead::Stored { object, .. } = read else { return None };
    String::from_utf8_lossy(&object.name.name).parse().ok()
}

impl HardDisk {
    fn scrubbing(throttle: Throttle) -> Self {
        let single = Single::with(Checks::Never);
        let mut disk = Self { single, throttle, events: VecDeque::new(), sweeps: Vec::new(), replies: 0, releases: 0 };
        for position in 0..OBJECTS {
            disk.write(position);
            while disk.step() {}
        }
        let order = disk.single.request(1, OpTarget::Pg, vec![SubOp::ScrubPg(ScrubOrder::DeepScrub)]);
        disk.events.push_back(order);
        disk
    }

    /// The write is the next event.
    fn write(&mut self, position: usize) {
        let target = self.single.target(ObjectName::new(position.to_string()));
        let request = self.single.request(1, target, vec![SubOp::WriteFull(vec![7; 5000].into())]);
        self.events.push_front(request);
    }

    /// Handles one event. Returns whether there was one.
    fn step(&mut self) -> bool {
        let Single { pg, store, now, .. } = &mut self.single;
        let wants_permit = pg.background().wanted[WorkClass::Scrub as usize];
        let permit = wants_permit.then_some(Event::MayBegin(WorkClass::Scrub, self.throttle));
        let Some(event) = self.events.pop_front().or(permit) else { return false };
        let mut actions = Vec::new();
        pg.handle(*now, event, &mut actions);
        for action in actions {
            match action {
                Action::Commit { ticket, transaction, .. } => {
                    store.apply(&transaction).expect("the store has room");
                    self.events.push_back(Event::Committed(ticket));
                }
                Action::Read { ticket, reads } => {
                    let mut sweep: Vec<usize> = reads.iter().filter_map(position).collect();
                    sweep.sort_unstable();
                    self.sweeps.extend((!sweep.is_empty()).then_some(sweep));
                    self.events.push_back(Event::ReadDone { ticket, results: store.read_in_disk_order(&reads) });
                }
                Action::RequestScrubPlace => self.events.push_back(Event::ScrubPlace(ScrubPlace::Granted)),
                Action::ReleaseScrubPlace => self.releases += 1,
                Action::Reply { .. } => self.replies += 1,
                _ => {}
            }
        }
        true
    }

    /// Runs until the scrub waits for the data of its next chunk.
    fn next_sweep(&mut self) -> Vec<usize> {
        self.sweeps.clear();
        let deadline = self.single.now + Duration::from_secs(1);
        while self.sweeps.is_empty() {
            if !self.step() {
                self.single.now = self.single.now + Duration::from_millis(100);
                assert!(self.single.now < deadline, "the scrub has stopped");
                self.events.push_back(Event::Tick);
            }
        }
        self.sweeps.remove(0)
    }
}

/// The backward seeks of a whole scrub, and how often the head's travel would cross the disk.
fn seeks(throttle: Throttle) -> (usize, usize) {
    let mut disk = HardDisk::scrubbing(throttle);
    while disk.step() {}
    let mut reads = disk.sweeps.concat();
    let backward = reads.windows(2).filter(|pair| pair[1] < pair[0]).count();
    let travel: usize = reads.windows(2).map(|pair| pair[0].abs_diff(pair[1])).sum();
    reads.sort_unstable();
    assert!(reads.into_iter().eq(0..OBJECTS), "each object is read once");
    (backward, travel / OBJECTS)
}

#[test]
fn a_deep_scrub_seeks_backward_once_for_256_objects_unless_it_is_throttled() {
    let [loose, tight] = [Throttle::Loose, Throttle::Tight].map(seeks);
    println!("backward seeks and crossings: {loose:?}, and {tight:?} when throttled");
    // Six chunks precede the first one of full size.
    assert!(loose.0 <= OBJECTS / 256 + 6 && loose.1 <= 2 * (OBJECTS / 256 + 6), "{loose:?}");
    assert!(tight.0 >= OBJECTS / 25, "{tight:?}");
}

#[test]
fn a_write_never_waits_for_a_long_chunk() {
    let mut disk = HardDisk::scrubbing(Throttle::Loose);
    while disk.next_sweep().len() < 128 {}
    let mut chunks = Vec::new();
    loop {
        let sweep = disk.next_sweep();
        chunks.push(sweep.len());
        // The disk withholds the data, so only a preemption lets the write finish.
        let withheld = std::mem::take(&mut disk.events);
        let replies = disk.replies;
        disk.write(sweep[0]);
        while disk.step() {}
        if disk.replies == replies {
            break;
        }
        disk.events.extend(withheld);
    }
    assert_eq!(chunks, [256, 12, 6, 3, 1, 1]);
}

#[test]
fn a_scrub_that_cannot_list_its_objects_releases_its_reservation_and_its_chunk() {
    // The first listing finds the end of the chunk, and the second its objects.
    for intact in [0, 1] {
        let (mut disk, mut listings) = (HardDisk::scrubbing(Throttle::Tight), 0);
        while disk.step() {
            if let Some(Event::ReadDone { results, .. }) = disk.events.front_mut()
                && matches!(results[..], [Ok(StoreReadResult::List { .. })])
            {
                if listings >= intact {
                    results[0] = Err(Error::damaged("a bad block"));
                }
                listings += 1;
            }
        }
        assert_eq!((listings, disk.releases), (intact + 1, 1));
        let replies = disk.replies;
        disk.write(0);
        while disk.step() {}
        assert_eq!(disk.replies, replies + 1);
    }
}
