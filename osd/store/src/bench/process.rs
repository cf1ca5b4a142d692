//! What the kernel says of this process.

use std::time::Duration;

use nix::time::{ClockId, clock_gettime};
use types::{Error, Result};

/// Processor time of all threads of this process, user and kernel.
pub(super) fn processor() -> Result<Duration> {
    let time = clock_gettime(ClockId::CLOCK_PROCESS_CPUTIME_ID);
    time.map(Duration::from).map_err(|error| Error::internal(format!("read the process's clock: {error}")))
}

/// Bytes of memory that this process has now, and the most it ever had.
pub(super) fn memory_bytes() -> Result<[u64; 2]> {
    let read = std::fs::read_to_string("/proc/self/status");
    let text = read.map_err(|error| Error::internal(format!("read /proc/self/status: {error}")))?;
    let bytes = |name: &str| {
        let line = text.lines().find_map(|line| line.strip_prefix(name)?.trim().strip_suffix(" kB"));
        let kib: Option<u64> = line.and_then(|number| number.trim().parse().ok());
        kib.map(|kib| kib * 1024).ok_or_else(|| Error::internal(format!("/proc/self/status does not report {name}")))
    };
    Ok([bytes("VmRSS:")?, bytes("VmHWM:")?])
}

/// Bytes that this process caused to be written to devices.
pub(super) fn written_bytes() -> Result<u64> {
    let read = std::fs::read_to_string("/proc/self/io");
    let text = read.map_err(|error| Error::internal(format!("read /proc/self/io: {error}")))?;
    let line = text.lines().find_map(|line| line.strip_prefix("write_bytes: "));
    line.and_then(|number| number.trim().parse().ok())
        .ok_or_else(|| Error::internal("/proc/self/io does not report write_bytes"))
}
