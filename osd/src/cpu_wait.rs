//! Reads for how long the worker's thread was ready to run but had no CPU.

use std::{fs::File, os::unix::fs::FileExt, time::Duration};

use types::Time;

/// The thread's time on a CPU and its time in a run queue, in nanoseconds, and its number of time slices.
const PATH: &str = "/proc/thread-self/schedstat";
/// The interval of heartbeats, so that a reading needs no wake-up of its own.
const INTERVAL: Duration = Duration::from_secs(1);

pub(crate) struct CpuWait {
    /// `None` if the kernel keeps no scheduler statistics.
    file: Option<File>,
    total: Duration,
    next: Time,
}

impl CpuWait {
    /// Watches the calling thread.
    pub fn of_this_thread() -> Self {
        let file = File::open(PATH)
            .inspect_err(|error| tracing::info!(%error, "cannot open {PATH}; busy CPUs can look like a slow device"))
            .ok();
        Self { total: file.as_ref().and_then(read_total).unwrap_or_default(), file, next: Time::ZERO }
    }

    /// The wait since the last reading, if the next one is due.
    pub fn take(&mut self, now: Time) -> Option<Duration> {
        if now < self.next {
            return None;
        }
        self.next = now.next_beat(INTERVAL);
        let total = read_total(self.file.as_ref()?)?;
        total.checked_sub(std::mem::replace(&mut self.total, total))
    }
}

fn read_total(file: &File) -> Option<Duration> {
    // Three numbers of up to 20 digits, each with a separator.
    let mut line = [0; 63];
    let length = file.read_at(&mut line, 0).ok()?;
    parse_total(str::from_utf8(&line[..length]).ok()?)
}

fn parse_total(line: &str) -> Option<Duration> {
    line.split(' ').nth(1)?.parse().ok().map(Duration::from_nanos)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_wait_is_the_second_number_and_is_read_once_a_second() {
        assert_eq!(parse_total("900 5000 7\n"), Some(Duration::from_nanos(5_000)));
        let mut wait = CpuWait::of_this_thread();
        let has_statistics = wait.file.is_some();
        let readings = [1_000, 1_999, 2_000].map(|now| wait.take(Time::from_milliseconds(now)).is_some());
        assert_eq!(readings, [has_statistics, false, has_statistics]);
    }
}
