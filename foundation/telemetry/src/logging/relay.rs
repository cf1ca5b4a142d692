//! Writes the log on a thread of its own, so that a log disk that hangs does not stop the daemon.
//!
//! A caller waits for its line, so a process that exits loses none. Once a write has exceeded its time, lines are queued
//! without waiting until the thread has caught up. Lines beyond the queue are dropped.

use std::{
    io::{self, Write},
    sync::{
        Mutex, PoisonError,
        mpsc::{Receiver, SyncSender, sync_channel},
    },
    time::Duration,
};

/// How long a caller waits for its line. It is below the election timeout of the monitors.
pub(super) const WAIT_MAX: Duration = Duration::from_secs(1);
/// Lines that are kept while the disk does not respond: about 1 MiB.
const QUEUED_LINES_MAX: usize = 4096;

pub(super) struct Relay {
    wait_max: Duration,
    queue: Mutex<Queue>,
    /// Gets each line that has not been written in time.
    spare: Option<Box<Relay>>,
}

struct Queue {
    lines: SyncSender<Vec<u8>>,
    outcomes: Receiver<io::Result<()>>,
    /// The lines whose outcome has not been received.
    pending: usize,
}

impl Relay {
    pub fn start(
        wait_max: Duration,
        mut write: impl FnMut(&[u8]) -> io::Result<()> + Send + 'static,
    ) -> io::Result<Self> {
        let (lines, queued) = sync_channel::<Vec<u8>>(QUEUED_LINES_MAX);
        let (done, outcomes) = sync_channel(QUEUED_LINES_MAX);
        let run = move || queued.iter().try_for_each(|line| done.send(write(&line)));
        std::thread::Builder::new().name("log".to_owned()).spawn(run)?;
        Ok(Self { wait_max, queue: Mutex::new(Queue { lines, outcomes, pending: 0 }), spare: None })
    }

    pub fn with_spare(self, spare: Option<Self>) -> Self {
        Self { spare: spare.map(Box::new), ..self }
    }

    /// Returns false if the line is still queued.
    fn send(&self, line: &[u8]) -> io::Result<bool> {
        let mut queue = self.queue.lock().unwrap_or_else(PoisonError::into_inner);
        queue.pending -= queue.outcomes.try_iter().count();
        if queue.pending == QUEUED_LINES_MAX || queue.lines.try_send(line.to_vec()).is_err() {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        if queue.pending == 0
            && let Ok(outcome) = queue.outcomes.recv_timeout(self.wait_max)
        {
            return outcome.map(|()| true);
        }
        queue.pending += 1;
        Ok(false)
    }
}

impl Write for &Relay {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let sent = match (self.send(line), &self.spare) {
            (Ok(false) | Err(_), Some(spare)) => spare.send(line),
            (sent, _) => sent,
        };
        sent.map(|_| line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_spare_gets_only_the_lines_that_fail_or_wait() {
        let (other_disk, written) = sync_channel(4);
        let spare = || {
            let disk = other_disk.clone();
            Relay::start(Duration::MAX, move |line| disk.send(line.to_vec()).map_err(io::Error::other)).ok()
        };
        let fail = |line: &[u8]| if line == b"failed" { Err(io::Error::other("EIO")) } else { Ok(()) };
        let failing = Relay::start(Duration::MAX, fail).unwrap().with_spare(spare());
        (&failing).write_all(b"written").unwrap();
        (&failing).write_all(b"failed").unwrap();
        let (_release, released) = sync_channel(0);
        let hung = Relay::start(Duration::ZERO, move |_| released.recv().map_err(io::Error::other)).unwrap();
        (&hung.with_spare(spare())).write_all(b"queued").unwrap();
        assert_eq!(written.try_iter().collect::<Vec<_>>(), [b"failed", b"queued"]);
    }

    #[test]
    fn a_disk_that_hangs_blocks_no_caller_and_gets_the_queued_lines_later() {
        let (disk, written) = sync_channel(0);
        let relay =
            Relay::start(Duration::ZERO, move |line| disk.send(line.to_vec()).map_err(io::Error::other)).unwrap();
        let lines = (0..QUEUED_LINES_MAX).map(|number| number.to_string().into_bytes());
        lines.clone().for_each(|line| (&relay).write_all(&line).unwrap());
        assert!((&relay).write_all(b"dropped").is_err());
        assert!(written.iter().take(QUEUED_LINES_MAX).eq(lines));
        (&relay).write_all(b"later").unwrap();
        assert_eq!(written.recv().unwrap(), b"later");
    }
}
