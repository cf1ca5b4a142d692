//! Reports of crashes: what a daemon that panics, or stops because its device failed, writes down for its operator.
//!
//! Owns: the report, and the folder in which it waits until the monitors have it. Does not know: how it gets there.
//! A report holds what the panic said, its place in the program and names of functions. Keys have no text, so none gets there.
//!
//! A crash during all this leaves a whole report or none: it is written beside its place and renamed.

use std::{
    backtrace::Backtrace,
    fs, io,
    path::{Path, PathBuf},
    sync::OnceLock,
};

use platform::durable::Replacement;
use serde_json::{Value, json};

use crate::clock::wall_clock_milliseconds;

/// Reports that wait in a folder. A daemon that crashes at every start says the same each time.
const WAITING_MAX: usize = 16;
/// Lines of a backtrace that are kept: deeper ones are the runtime's.
const BACKTRACE_LINES_MAX: usize = 200;
/// How a report's name ends.
const SUFFIX: &str = "json";

/// Where reports go, and whose they are.
static WATCHED: OnceLock<Watched> = OnceLock::new();

struct Watched {
    folder: PathBuf,
    entity: String,
}

/// From now on panics of this process are written down in the folder. The process has one; a second call changes nothing.
pub fn watch(folder: &Path, entity: &str) {
    WATCHED.get_or_init(|| Watched { folder: folder.to_owned(), entity: entity.to_owned() });
}

/// Writes down why this process ends. Without effect where nobody watches.
pub fn report(reason: &str, location: &str) {
    let Some(watched) = WATCHED.get() else { return };
    let report = describe(&watched.entity, reason, location, &Backtrace::force_capture());
    if let Err(error) = write(&watched.folder, &report) {
        tracing::warn!(%error, "cannot write the crash report");
    }
}

fn describe(entity: &str, reason: &str, location: &str, backtrace: &Backtrace) -> Value {
    let backtrace = backtrace.to_string();
    let backtrace: Vec<&str> = backtrace.lines().map(str::trim).take(BACKTRACE_LINES_MAX).collect();
    let host = nix::unistd::gethostname().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
    // Ceph's names.
    json!({
        "entity_name": entity,
        "timestamp_ms": wall_clock_milliseconds(),
        "ceph_version": concat!("ika version ", env!("CARGO_PKG_VERSION")),
        "utsname_hostname": host,
        "assert_msg": reason,
        "assert_file": location,
        "backtrace": backtrace,
    })
}

fn write(folder: &Path, report: &Value) -> io::Result<()> {
    if waiting(folder)?.len() >= WAITING_MAX {
        return Ok(());
    }
    match fs::create_dir(folder) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
        _ => {}
    }
    let path = folder.join(format!("{}.{SUFFIX}", report["timestamp_ms"]));
    // Failover starts when the process exits, so the process must not wait for a failing disk.
    Replacement::of(&path).private().without_sync().write(report.to_string())
}

/// Reports that the monitors do not have yet, the oldest first. Whoever has handed one over removes it.
///
/// # Errors
/// When the folder is there and cannot be listed.
pub fn waiting(folder: &Path) -> io::Result<Vec<PathBuf>> {
    let entries = match fs::read_dir(folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let paths: io::Result<Vec<PathBuf>> = entries.map(|entry| Ok(entry?.path())).collect();
    let mut reports = paths?;
    reports.retain(|path| path.extension().is_some_and(|suffix| suffix == SUFFIX));
    reports.sort();
    Ok(reports)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Keeps a frame of this module in optimized builds too.
    #[inline(never)]
    fn backtrace() -> Backtrace {
        std::hint::black_box(Backtrace::force_capture())
    }

    #[test]
    fn reports_wait_in_order_and_are_not_many() {
        let place = tempfile::tempdir().unwrap();
        let folder = place.path().join("crash");
        assert!(waiting(&folder).unwrap().is_empty());
        for number in 0..WAITING_MAX + 3 {
            let mut report = describe("osd.3", "an invariant broke", "shard.rs:7:1", &backtrace());
            report["timestamp_ms"] = json!(1_700_000_000_000_u64 + number as u64);
            write(&folder, &report).unwrap();
        }
        let reports = waiting(&folder).unwrap();
        assert_eq!(reports.len(), WAITING_MAX);
        let first: Value = serde_json::from_slice(&fs::read(&reports[0]).unwrap()).unwrap();
        assert_eq!((&first["timestamp_ms"], &first["entity_name"]), (&json!(1_700_000_000_000_u64), &json!("osd.3")));
        let calls = first["backtrace"].as_array().unwrap();
        assert!(calls.iter().any(|line| line.as_str().unwrap().contains("telemetry::crash")), "{calls:?}");
    }
}
