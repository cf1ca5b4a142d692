//! System calls of the OSDs and round trips of an operation, as the kernel counts them.

use std::{
    fs,
    io::{Read, Write},
    process::{Command, Stdio},
    sync::LazyLock,
};

use anyhow::{Context, Result};

use crate::{
    figures::{Figure, Figures},
    program::output_of,
};

const EVENT: &str = "raw_syscalls:sys_enter";
/// Of a segment on the loopback, about. Larger messages are many segments, which say nothing of round trips.
const SEGMENT_BYTES: u64 = 64 << 10;

fn perf() -> Command {
    let mut command = Command::new("perf");
    command.args(["stat", "--field-separator=,", "--event", EVENT]);
    command
}

/// False without Debian's `linux-perf`, or the right to use it.
pub(crate) static IS_COUNTABLE: LazyLock<bool> = LazyLock::new(|| {
    let probe = output_of(perf().arg("true"));
    probe.inspect_err(|error| eprintln!("bench: system calls and round trips are not counted: {error:#}")).is_ok()
});

/// For each operation of the work. A round trip is two TCP segments with data, of any process; operations that travel together
/// share it.
pub(crate) fn count(osds: &[u32], bytes: u64, work: impl FnOnce() -> Result<Figures>) -> Result<Figures> {
    let osds: Vec<String> = osds.iter().map(u32::to_string).collect();
    // perf counts while its command runs: `cat` shows by an echo that it does, and ends with its input.
    let mut command = perf();
    command.args(["--pid", &osds.join(","), "cat"]).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut perf = command.spawn().context("start perf")?;
    let (input, echo) = perf.stdin.as_mut().zip(perf.stdout.as_mut()).expect("both are pipes");
    input.write_all(b"\n").and_then(|()| echo.read_exact(&mut [0])).context("wait for perf to start counting")?;
    let before = segments_sent()?;
    let operations = work()?.operations;
    let segments = segments_sent()? - before;
    let said = perf.wait_with_output().context("wait for perf")?.stderr;
    let said = String::from_utf8_lossy(&said);
    let calls = calls_in(&said).with_context(|| format!("perf reported no count: {said}"))?;
    let round_trips = if bytes < SEGMENT_BYTES { segments / 2.0 / operations } else { f64::NAN };
    Ok(Figures::default().with(Figure::SYSTEM_CALLS, calls / operations).with(Figure::ROUND_TRIPS, round_trips))
}

fn calls_in(said: &str) -> Option<f64> {
    said.lines().find(|line| line.contains(EVENT))?.split(',').next()?.parse().ok()
}

fn segments_sent() -> Result<f64> {
    let text = fs::read_to_string("/proc/net/netstat").context("read /proc/net/netstat")?;
    segments_in(&text).context("/proc/net/netstat has no count of segments")
}

/// A line of names, then one of values.
fn segments_in(text: &str) -> Option<f64> {
    let mut lines = text.lines().filter(|line| line.starts_with("TcpExt:")).map(str::split_whitespace);
    lines.next()?.zip(lines.next()?).find(|(name, _)| *name == "TCPOrigDataSent")?.1.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_counts_of_perf_and_of_the_kernel_are_read() {
        assert_eq!(calls_in("\n2904,,raw_syscalls:sys_enter,51,100.00,,\n"), Some(2904.0));
        assert_eq!(calls_in("<not counted>,,raw_syscalls:sys_enter,0,100.00,,\n"), None);
        assert_eq!(segments_in("TcpExt: A TCPOrigDataSent B\nTcpExt: 1 22 3\nIpExt: C\nIpExt: 4\n"), Some(22.0));
    }
}
