//! `ika-bench idle`: the wake-ups, the CPU time and the writes of a server without requests.

use std::{collections::BTreeMap, fs, path::Path, thread, time::Duration};

use anyhow::{Context, Result};
use telemetry::clock::boot_clock_now;

use crate::{device::written_bytes, options::Options, setups};

/// A new server creates its pools and scans them first.
const SETTLING_TIME: Duration = Duration::from_secs(15);

/// What a thread has used since it started.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Usage {
    /// Voluntary context switches: each wait ends with one wake-up.
    wake_ups: u64,
    cpu_time: Duration,
}

impl Usage {
    /// Parses two files of a thread in /proc.
    fn parse(status: &str, schedstat: &str) -> Option<Self> {
        let switches = status.lines().find_map(|line| line.strip_prefix("voluntary_ctxt_switches:"))?;
        let nanoseconds = schedstat.split_whitespace().next()?.parse().ok()?;
        Some(Self { wake_ups: switches.trim().parse().ok()?, cpu_time: Duration::from_nanos(nanoseconds) })
    }
}

/// The usage of each thread of a process, by thread ID.
fn sample(process: u32) -> Result<BTreeMap<String, Usage>> {
    let tasks = format!("/proc/{process}/task");
    let mut threads = BTreeMap::new();
    for entry in fs::read_dir(&tasks).with_context(|| format!("read {tasks}"))? {
        let id = entry?.file_name().to_string_lossy().into_owned();
        let read = |file: &str| fs::read_to_string(Path::new(&tasks).join(&id).join(file));
        let schedstat = read("schedstat");
        // The thread may have ended.
        let Ok(status) = read("status") else { continue };
        let schedstat = schedstat.with_context(|| format!("read {tasks}/{id}/schedstat"))?;
        let usage =
            Usage::parse(&status, &schedstat).with_context(|| format!("parse the statistics in {tasks}/{id}"))?;
        threads.insert(id, usage);
    }
    Ok(threads)
}

/// Starts a measurement. The result returns the most CPU time that one thread of the processes has used since.
pub(crate) fn busiest_thread(processes: &[u32]) -> Result<impl FnOnce() -> Result<Duration>> {
    let sample_all = move || -> Result<BTreeMap<String, Usage>> {
        Ok(processes
            .iter()
            .map(|process| sample(*process))
            .collect::<Result<Vec<_>>>()?
            .into_iter()
            .flatten()
            .collect())
    };
    let before = sample_all()?;
    Ok(move || {
        let used = |(id, last): (String, Usage)| {
            last.cpu_time.saturating_sub(before.get(&id).copied().unwrap_or_default().cpu_time)
        };
        Ok(sample_all()?.into_iter().map(used).max().unwrap_or_default())
    })
}

/// The subcommand that a process runs, such as `mon`.
fn role(process: u32) -> Result<String> {
    let path = format!("/proc/{process}/cmdline");
    let words = fs::read_to_string(&path).with_context(|| format!("read {path}"))?;
    Ok(words.split('\0').nth(1).unwrap_or_default().to_owned())
}

#[expect(clippy::disallowed_methods, reason = "the subject is a period without events")]
pub(crate) fn run(options: &Options) -> Result<()> {
    let systems = setups::server(options, None)?;
    thread::sleep(SETTLING_TIME);
    println!("| System | Process | Wake-ups per s | % of a core | KiB written |\n| --- | --- | --- | --- | --- |");
    for system in &systems {
        let processes = system.processes("")?;
        let sample_all = || processes.iter().map(|process| sample(*process)).collect::<Result<Vec<_>>>();
        let written_by_each = || processes.iter().map(|process| written_bytes(&[*process])).collect::<Result<Vec<_>>>();
        let (before, written) = (sample_all()?, written_by_each()?);
        let begun = boot_clock_now();
        thread::sleep(options.time());
        let after = sample_all()?;
        let written: Vec<u64> = written_by_each()?.iter().zip(written).map(|(last, first)| last - first).collect();
        let seconds = boot_clock_now().since(begun).as_secs_f64();
        let print = |name: &str, used: Usage, written: u64| {
            let wake_ups = used.wake_ups as f64 / seconds;
            let percent = used.cpu_time.as_secs_f64() / seconds * 100.0;
            println!("| {} | {name} | {wake_ups:.1} | {percent:.2} | {} |", system.name, written >> 10);
        };
        for (index, process) in processes.iter().enumerate() {
            print(&role(*process)?, used_between(&before[index], &after[index]), written[index]);
        }
        let merged = |samples: Vec<BTreeMap<String, Usage>>| samples.into_iter().flatten().collect();
        print("all", used_between(&merged(before), &merged(after)), written.iter().sum());
    }
    Ok(())
}

/// Threads that have ended before the second sample do not count.
fn used_between(before: &BTreeMap<String, Usage>, after: &BTreeMap<String, Usage>) -> Usage {
    let mut used = Usage::default();
    for (id, last) in after {
        let first = before.get(id).copied().unwrap_or_default();
        used.wake_ups += last.wake_ups.saturating_sub(first.wake_ups);
        used.cpu_time += last.cpu_time.saturating_sub(first.cpu_time);
    }
    used
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_voluntary_switches_are_wake_ups() {
        let status = "Name:\tika\nnonvoluntary_ctxt_switches:\t9\nvoluntary_ctxt_switches:\t4\n";
        let expected = Usage { wake_ups: 4, cpu_time: Duration::from_micros(2) };
        assert_eq!(Usage::parse(status, "2000 70 13\n"), Some(expected));
        assert_eq!(Usage::parse("Name:\tika\n", "2000 70 13\n"), None);
    }
}
