//! What processes have caused to be written to devices, by the kernel's count, and the wait until they write no more.

use std::{fs, thread, time::Duration};

use anyhow::{Context, Result, ensure};

/// What is written in the background after a write is part of its cost, so it is waited for: until nothing was written for
/// a second, at most so long.
pub(crate) const SETTLING_MAX: Duration = Duration::from_secs(15);

/// Bytes that an idle OSD may write in a second: heartbeats of its database and journal.
const SETTLED_BYTES: u64 = 256 << 10;

/// Of all these processes together.
pub(crate) fn written_bytes(processes: &[u32]) -> Result<u64> {
    let mut sum = 0;
    for id in processes {
        let path = format!("/proc/{id}/io");
        let text = fs::read_to_string(&path).with_context(|| format!("read {path}"))?;
        let line = text.lines().find_map(|line| line.strip_prefix("write_bytes: "));
        let bytes: u64 = line.and_then(|number| number.trim().parse().ok()).context("find write_bytes")?;
        sum += bytes;
    }
    ensure!(!processes.is_empty(), "no process to measure");
    Ok(sum)
}

/// Waits until they have written what they had put off, at most so long.
#[expect(clippy::disallowed_methods, reason = "the kernel's counters tell nobody when they rest")]
pub(crate) fn settle(processes: &[u32], most: Duration) -> Result<()> {
    let mut last = written_bytes(processes)?;
    for _ in 0..most.as_secs() {
        thread::sleep(Duration::from_secs(1));
        let now = written_bytes(processes)?;
        if now - last < SETTLED_BYTES {
            break;
        }
        last = now;
    }
    Ok(())
}
