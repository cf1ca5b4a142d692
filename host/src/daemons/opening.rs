//! Waits for OSDs that are opening their stores, for as long as they keep reading. After a power loss, a large store on
//! a slow disk can need more than any fixed time.

use std::{collections::BTreeMap, fs, time::Duration};

use telemetry::clock::boot_clock_now;
use types::{ErrorKind, Time};

use super::{
    launch::{Launcher, READY_TIMEOUT},
    ready::is_osd_active,
};
use crate::{
    directory::{
        folder::Folder,
        plan::{Role, daemons},
    },
    system::process::RunningProcess,
};

/// The time between two samples, and so between two lines of progress.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(10);
/// Fewer bytes between two samples may be unrelated to the store.
const PROGRESS_BYTES_MIN: u64 = 16 << 10;

/// The deadline of a wait for daemons. It moves while an OSD of this host makes progress in opening its store.
pub(super) struct Deadline {
    at: Time,
    sample_at: Time,
    /// The most bytes that each OSD has read. An OSD that keeps restarting does not pass its mark.
    read: BTreeMap<String, u64>,
}

impl Deadline {
    pub fn after(now: Time, timeout: Duration) -> Self {
        Self { at: now + timeout, sample_at: now + SAMPLE_INTERVAL, read: BTreeMap::new() }
    }

    /// Reports the progress of the OSDs, and returns whether the wait is over.
    pub fn has_passed(&mut self, launcher: &mut Launcher<'_>, folder: &Folder) -> bool {
        let now = boot_clock_now();
        if now >= self.sample_at {
            let osds = daemons(folder).into_iter().filter(|daemon| daemon.role == Role::Osd);
            let read = osds.filter_map(|osd| read_while_opening(folder, &osd.name).map(|bytes| (osd.name, bytes)));
            self.note_sample(now, read.collect()).iter().for_each(|line| launcher.say(line));
        }
        now >= self.at
    }

    /// Returns a line for each OSD that has made progress.
    fn note_sample(&mut self, now: Time, read: Vec<(String, u64)>) -> Vec<String> {
        let mut lines = Vec::new();
        for (name, bytes) in read {
            let most = self.read.entry(name.clone()).or_default();
            if bytes >= *most + PROGRESS_BYTES_MIN {
                lines.push(format!("{name} is opening its store: {} MiB read", bytes >> 20));
                self.at = self.at.max(now + READY_TIMEOUT);
            }
            *most = bytes.max(*most);
        }
        self.sample_at = now + SAMPLE_INTERVAL;
        lines
    }
}

/// The bytes that an OSD has read, unless it serves already: its admin socket refuses `status` until then.
fn read_while_opening(folder: &Folder, name: &str) -> Option<u64> {
    let process = RunningProcess::find(&folder.run_path(name)).ok()??;
    is_osd_active(&folder.socket_path(name)).err().filter(|error| error.kind == ErrorKind::Invalid)?;
    let counters = fs::read_to_string(format!("/proc/{}/io", process.pid)).ok()?;
    counters.lines().find_map(|line| line.strip_prefix("rchar: "))?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_deadline_moves_while_an_osd_reads_but_not_while_it_hangs_or_restarts() {
        let at = |samples| Time::ZERO + SAMPLE_INTERVAL * samples;
        let mut deadline = Deadline::after(at(0), READY_TIMEOUT);
        let mut sample =
            |number, mib: u32| deadline.note_sample(at(number), vec![("osd.0".into(), u64::from(mib) << 20)]);
        for number in 1..=100 {
            assert_eq!(sample(number, number), [format!("osd.0 is opening its store: {number} MiB read")]);
        }
        assert!([sample(101, 100), sample(102, 1), sample(103, 50)].iter().all(Vec::is_empty));
        assert_eq!(deadline.at, at(100) + READY_TIMEOUT);
    }
}
