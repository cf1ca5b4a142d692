//! The log of a process: one line per event, with time, level, who speaks, where, and what.
//!
//! The level is the cluster's setting `log_level`, followed by [`set_level`]; `IKA_LOG` overrules it and chooses what is
//! logged, in the syntax of `tracing_subscriber::EnvFilter` (`info`, `debug,openraft=warn`), and what an operator tells this
//! process overrules both ([`choose`]). Without any of them everything from INFO up is (nothing from the consensus library).
//!
//! A log file is cut at a bound and its predecessor kept as `NAME.1`, so that logs take at most twice
//! [`LOG_FILE_BYTES_MAX`]. A line that cannot be written goes to the file that `IKA_SPARE_LOG` names, or is dropped: a full
//! or hung log disk must not stop a daemon.

mod format;
mod relay;
mod rotate;

use std::{
    backtrace::Backtrace,
    collections::BTreeMap,
    env, io, panic,
    path::PathBuf,
    sync::{Arc, Mutex, Once, OnceLock, PoisonError},
};

use tracing_subscriber::{EnvFilter, Registry, fmt, layer::SubscriberExt, reload, util::SubscriberInitExt};
use types::{Error, Result};

use crate::crash;
use format::LineFormat;
use relay::Relay;
use rotate::RotatingFile;

/// Bytes after which a log file becomes `NAME.1` and a new one begins: some 400,000 lines, days of a healthy daemon.
pub const LOG_FILE_BYTES_MAX: u64 = 64 << 20;

/// What is logged when nothing is chosen. The consensus library calls every peer that does not answer an ERROR; what of it
/// needs a human, the monitor says itself and health shows. The S3 protocol library calls every refusal an ERROR; the
/// gateway counts them and says itself what needs a human.
const FILTER_DEFAULT: &str = "info,openraft=off,s3s=off";

/// The part of it that holds at every level.
const FILTER_ALWAYS: &str = "openraft=off";

/// The variable that chooses what is logged.
pub const FILTER_VARIABLE: &str = "IKA_LOG";

/// The variable that names a file on another disk, for the lines that the log file refuses or delays.
pub const SPARE_VARIABLE: &str = "IKA_SPARE_LOG";

/// Where the lines go.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Destination {
    /// Appended to this file; its folder must exist.
    File(PathBuf),
    /// Standard error.
    Stderr,
}

/// How a line looks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum LineKind {
    /// For humans.
    #[default]
    Text,
    /// One JSON object per line.
    Json,
}

/// Starts the one log of this process, spoken by `role.name` (as `osd.3`), and sends panics there too.
///
/// Fails when `IKA_LOG` cannot be understood, the file cannot be opened, or the process already has a log.
pub fn start(role: &str, name: &str, destination: Destination, kind: LineKind) -> Result<()> {
    let (filter, handle) = reload::Layer::new(filter_of(env::var(FILTER_VARIABLE).ok().as_deref())?);
    let lines = LineFormat::new(format!("{role}.{name}"), kind);
    let layer = fmt::layer().event_format(lines).with_ansi(false).log_internal_errors(false);
    let registry = tracing_subscriber::registry().with(filter);
    let mut log_file = None;
    let started = match destination {
        Destination::Stderr => registry.with(layer.with_writer(io::stderr)).try_init(),
        Destination::File(path) => {
            let file = RotatingFile::open(&path, LOG_FILE_BYTES_MAX)
                .map_err(|error| Error::invalid(format!("open log file {}: {error}", path.display())))?;
            let file = Arc::clone(log_file.insert(Arc::new(file)));
            let relay = Relay::start(relay::WAIT_MAX, move |line| io::Write::write_all(&mut &*file, line))
                .and_then(|relay| Ok(relay.with_spare(start_spare()?)))
                .map_err(|error| Error::internal(format!("start the thread of the log: {error}")))?;
            registry.with(layer.with_writer(Arc::new(relay))).try_init()
        }
    };
    started.map_err(|_| Error::exists("logging has already been started"))?;
    // The process has one log, so nobody was here before.
    drop(CONTROL.set(Control { handle, file: log_file, chosen: Mutex::default() }));
    log_panics();
    Ok(())
}

/// The spare log's file is created with its first line.
fn start_spare() -> io::Result<Option<Relay>> {
    let Some(path) = env::var_os(SPARE_VARIABLE).map(PathBuf::from) else { return Ok(None) };
    let write = move |line: &[u8]| io::Write::write_all(&mut &RotatingFile::open(&path, LOG_FILE_BYTES_MAX)?, line);
    Relay::start(relay::WAIT_MAX / 10, write).map(Some)
}

/// Reopens the log file by its path, for external log rotation. Does nothing if the process does not log to a file.
///
/// # Errors
/// When the file cannot be opened. Lines then continue to go to the old file.
pub fn reopen() -> io::Result<()> {
    CONTROL.get().and_then(|control| control.file.as_ref()).map_or(Ok(()), |file| file.reopen())
}

/// What changes the log while it runs; set when the log starts.
static CONTROL: OnceLock<Control> = OnceLock::new();

/// Modules that an operator may treat apart at once: as many as one looks at.
const MODULES_CHOSEN_MAX: usize = 32;

struct Control {
    handle: reload::Handle<EnvFilter, Registry>,
    file: Option<Arc<RotatingFile>>,
    chosen: Mutex<Chosen>,
}

/// What says how much is logged, the strongest last.
#[derive(Debug, Clone, Default)]
struct Chosen {
    /// The cluster's setting, where it is not the usual one.
    level: Option<String>,
    /// The operator's word for everything.
    by_operator: Option<String>,
    /// And for single modules.
    modules: BTreeMap<String, String>,
}

impl Chosen {
    /// In the syntax of `EnvFilter`; `environment` is what `IKA_LOG` says.
    fn filter(&self, environment: Option<&str>) -> String {
        let base = match (&self.by_operator, environment, &self.level) {
            (None, Some(environment), _) => environment.to_owned(),
            (None, None, None) => FILTER_DEFAULT.to_owned(),
            (Some(level), ..) | (None, None, Some(level)) => format!("{level},{FILTER_ALWAYS}"),
        };
        self.modules.iter().fold(base, |text, (module, level)| format!("{text},{module}={level}"))
    }

    /// Hears an operator: `debug`, `net=trace`, or `default` for an end of all that.
    fn hear(&mut self, wanted: &str) -> Result<()> {
        let (module, level) = wanted.split_once('=').map_or((None, wanted), |(module, level)| (Some(module), level));
        let is_name = |name: &str| name.chars().all(|letter| letter.is_ascii_alphanumeric() || "_:".contains(letter));
        if wanted == "default" {
            (self.by_operator, self.modules) = (None, BTreeMap::new());
            return Ok(());
        }
        if !LEVELS.contains(&level) || module.is_some_and(|module| module.is_empty() || !is_name(module)) {
            let levels = LEVELS.join(", ");
            return Err(Error::invalid(format!(
                "invalid log filter `{wanted}`: expected a level ({levels}), MODULE=LEVEL such as net=debug, or default"
            )));
        }
        match module {
            None => self.by_operator = Some(level.to_owned()),
            Some(module) if self.modules.len() < MODULES_CHOSEN_MAX || self.modules.contains_key(module) => {
                self.modules.insert(module.to_owned(), level.to_owned());
            }
            Some(_) => {
                return Err(Error::invalid(format!(
                    "at most {MODULES_CHOSEN_MAX} modules can have their own log level; `default` resets them"
                )));
            }
        }
        Ok(())
    }
}

const LEVELS: [&str; 6] = ["off", "error", "warn", "info", "debug", "trace"];

fn environment() -> Option<String> {
    env::var(FILTER_VARIABLE).ok()
}

/// Changes what is chosen, and the log by it.
fn change(change: impl FnOnce(&mut Chosen) -> Result<()>) -> Result<()> {
    let Some(control) = CONTROL.get() else { return Ok(()) };
    let mut known = control.chosen.lock().unwrap_or_else(PoisonError::into_inner);
    let environment = environment();
    let mut chosen = known.clone();
    change(&mut chosen)?;
    let text = chosen.filter(environment.as_deref());
    if text != known.filter(environment.as_deref()) {
        let filter = filter_of(Some(&text))?;
        control.handle.reload(filter).map_err(|error| Error::internal(format!("change the log level: {error}")))?;
    }
    *known = chosen;
    Ok(())
}

/// From now on lines of this level and above are logged: `error`, `warn`, `info`, `debug` or `trace`. Without effect in a
/// process that has no log, where `IKA_LOG` says what is logged, and until its end where an operator has chosen otherwise.
///
/// # Errors
/// When the word is none of these.
pub fn set_level(level: &str) -> Result<()> {
    change(|chosen| {
        if !LEVELS.contains(&level) {
            return Err(Error::invalid(format!("invalid log level `{level}`: expected one of {}", LEVELS.join(", "))));
        }
        // What is logged when nothing is chosen is of this level, and leaves more out.
        chosen.level = (level != "info").then(|| level.to_owned());
        Ok(())
    })
}

/// An operator's word to this very process: a level, `MODULE=LEVEL`, or `default`.
///
/// # Errors
/// When it is none of these.
pub fn choose(wanted: &str) -> Result<()> {
    change(|chosen| chosen.hear(wanted))
}

/// What is logged now, in the syntax of `IKA_LOG`; empty in a process that has no log.
pub fn filter() -> String {
    let known = |control: &Control| control.chosen.lock().unwrap_or_else(PoisonError::into_inner).clone();
    CONTROL.get().map(known).map(|chosen| chosen.filter(environment().as_deref())).unwrap_or_default()
}

/// [`set_level`] for daemons that follow a setting; a word that is no level leaves the log as it is, which is said there.
pub fn follow_level(level: &str) {
    if let Err(error) = set_level(level) {
        tracing::warn!(%error, "the log level is unchanged");
    }
}

fn filter_of(text: Option<&str>) -> Result<EnvFilter> {
    let text = text.unwrap_or(FILTER_DEFAULT);
    EnvFilter::try_new(text).map_err(|error| {
        Error::invalid(format!(
            "invalid {FILTER_VARIABLE} `{text}`: {error}; expected a filter such as `info` or `debug,net=warn`"
        ))
    })
}

/// A panic becomes an ERROR line before the usual message goes to standard error.
fn log_panics() {
    static HOOKED: Once = Once::new();
    HOOKED.call_once(|| {
        let usual = panic::take_hook();
        panic::set_hook(Box::new(move |panic| {
            let message = panic.payload_as_str().unwrap_or("(no message)");
            let location = panic.location().map(ToString::to_string).unwrap_or_default();
            let backtrace = Backtrace::capture();
            tracing::error!(location, %backtrace, "panic: {message}");
            crash::report(&format!("panic: {message}"), &location);
            usual(panic);
        }));
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_filter_that_cannot_be_understood_is_refused_with_an_example() {
        assert!(filter_of(None).is_ok());
        assert!(filter_of(Some("debug,openraft=warn")).is_ok());
        let error = filter_of(Some("net=loudly")).unwrap_err();
        assert!(
            error.message.contains("invalid IKA_LOG `net=loudly`") && error.message.contains("net=warn"),
            "{error}"
        );
    }

    #[test]
    fn an_operator_s_word_counts_more_than_the_setting_until_it_is_taken_back() {
        let mut chosen = Chosen::default();
        assert_eq!(chosen.filter(None), FILTER_DEFAULT);
        chosen.level = Some("warn".to_owned());
        chosen.hear("net=trace").unwrap();
        assert_eq!(chosen.filter(None), "warn,openraft=off,net=trace");
        assert_eq!(chosen.filter(Some("osd=info")), "osd=info,net=trace");
        chosen.hear("debug").unwrap();
        assert_eq!(chosen.filter(Some("osd=info")), "debug,openraft=off,net=trace");
        assert!(filter_of(Some(&chosen.filter(None))).is_ok());
        for wrong in ["loud", "net=loud", "=debug", "net,osd=debug", "net=debug=trace"] {
            assert!(chosen.hear(wrong).unwrap_err().message.contains("net=debug"), "{wrong}");
        }
        for number in 1..MODULES_CHOSEN_MAX {
            chosen.hear(&format!("module{number}=off")).unwrap();
        }
        assert!(chosen.hear("more=off").is_err() && chosen.hear("net=off").is_ok());
        chosen.hear("default").unwrap();
        assert_eq!(chosen.filter(None), "warn,openraft=off");
    }

    #[test]
    fn the_process_has_one_log_and_its_lines_name_the_speaker() {
        let folder = env::temp_dir().join(format!("ika-telemetry-{}", std::process::id()));
        std::fs::create_dir_all(&folder).unwrap();
        let path = folder.join("osd.3.log");
        start("osd", "3", Destination::File(path.clone()), LineKind::Text).unwrap();
        // An error, so that the test does not depend on the filter in the environment.
        tracing::error!(epoch = 7, "map\narrived");
        let text = std::fs::read_to_string(&path).unwrap();
        let lines: Vec<&str> = text.lines().filter(|line| line.contains("arrived")).collect();
        assert_eq!(lines.len(), 1, "{text}");
        assert!(lines[0].contains(" ERROR osd.3 telemetry::logging::tests: map\\narrived epoch=7"), "{text}");
        // A panic is a line of the log, and waits for the monitors.
        crash::watch(&folder.join("crash"), "osd.3");
        std::thread::spawn(|| panic!("on purpose")).join().unwrap_err();
        assert!(std::fs::read_to_string(&path).unwrap().contains("panic: on purpose"));
        let reports = crash::waiting(&folder.join("crash")).unwrap();
        assert!(std::fs::read_to_string(&reports[0]).unwrap().contains("panic: on purpose"), "{reports:?}");
        let again = start("osd", "3", Destination::Stderr, LineKind::Text).unwrap_err();
        assert_eq!(again.kind, types::ErrorKind::Exists);
        let nowhere = folder.join("none").join("log");
        assert!(start("osd", "3", Destination::File(nowhere), LineKind::Text).is_err());
        std::fs::remove_dir_all(&folder).unwrap();
    }
}
