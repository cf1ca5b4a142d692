//! Daemon processes: started so that they outlive their starter, found again, and stopped by id and start time.

use std::{
    fs::{self, File, OpenOptions},
    io::{BufRead, BufReader, ErrorKind, Read, Seek, SeekFrom, Write},
    os::{
        fd::AsFd,
        unix::{
            fs::MetadataExt,
            process::{CommandExt, ExitStatusExt},
        },
    },
    path::{Path, PathBuf},
    process::{Child, ChildStdout, Command, ExitStatus, Stdio},
    time::Duration,
};

use anyhow::{Context, Result, bail, ensure};
use nix::{
    errno::Errno,
    libc::{F_SETFD, FD_CLOEXEC, c_int, fcntl},
    poll::{PollFd, PollFlags, PollTimeout, poll},
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use telemetry::clock::boot_clock_now;
use types::Time;

/// How often a condition without an event is checked, such as a health check or the exit of another process's child.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How long a daemon may take to end after it was asked to; flushing a store takes seconds at worst.
pub(crate) const STOP_DEADLINE: Duration = Duration::from_secs(30);
/// What precedes a daemon's name in the file that keeps its record while it is stopped.
pub(crate) const SPARE_PREFIX: &str = ".run.";
/// How long a killed process may wait for I/O without a break before it counts as stuck.
const STUCK_AFTER: Duration = Duration::from_secs(5);
/// How often an ending process is looked at: it is not our child when it was started by an earlier `ika up`.
const LOOK_AGAIN_AFTER: Duration = Duration::from_millis(20);

/// A process that was written down when it started. The id may be another's by now; the start time tells.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RunningProcess {
    /// Its id.
    pub pid: i32,
    /// When it started, in the kernel's ticks since boot.
    start_ticks: u64,
}

impl RunningProcess {
    /// The process written down in this file, if it still runs. A record that was copied from another directory names
    /// no process.
    pub fn find(run_path: &Path) -> Result<Option<Self>> {
        Ok(Self::read(run_path)?.filter(|(_, original)| original.is_none()).map(|(process, _)| process))
    }

    /// The directory from which this record was copied, if its process still runs.
    pub(crate) fn find_original(run_path: &Path) -> Result<Option<PathBuf>> {
        Ok(Self::read(run_path)?.and_then(|(_, original)| original))
    }

    /// A record is `PID START_TICKS DEVICE:INODE PATH`. The last two identify its directory; older programs omit
    /// them. One of them suffices, since a directory can be renamed and some file systems have no stable inodes.
    fn read(run_path: &Path) -> Result<Option<(Self, Option<PathBuf>)>> {
        let text = match fs::read(run_path) {
            Ok(bytes) => String::from_utf8_lossy(&bytes).into_owned(),
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            // The record of a running process is in the page cache, or its daemon refuses a second process itself.
            Err(error) if platform::is_bad_sector(&error) && has_readable_directory(run_path) => return Ok(None),
            Err(error) => return Err(error).with_context(|| format!("read {}", run_path.display())),
        };
        let mut words = text.trim_end_matches('\n').splitn(4, ' ');
        let (Some(pid), Some(ticks)) = (words.next(), words.next()) else { return Ok(None) };
        let (Ok(pid), Ok(start_ticks)) = (pid.parse(), ticks.parse()) else { return Ok(None) };
        let found = Self { pid, start_ticks };
        if !found.is_running() {
            return Ok(None);
        }
        let Some((inode, path)) = words.next().zip(words.next()) else { return Ok(Some((found, None))) };
        let (own_inode, own_path) =
            identify_parent(run_path).with_context(|| format!("inspect {}", run_path.display()))?;
        Ok(Some((found, (inode != own_inode && path != own_path).then(|| path.into()))))
    }

    /// Records a process that another program started. Returns false if the process has ended.
    pub(crate) fn record(pid: i32, run_path: &Path) -> Result<bool> {
        let Some(start_ticks) = start_ticks_of(pid) else { return Ok(false) };
        // Reuses the block of the previous record, so that a daemon can be restarted on a full file system.
        let write = || {
            rename_if_exists(&spare_path(run_path), run_path)?;
            let mut file = OpenOptions::new().create(true).truncate(false).write(true).open(run_path)?;
            let (inode, path) = identify_parent(run_path)?;
            let line = format!("{pid} {start_ticks} {inode} {path}\n");
            file.write_all(line.as_bytes()).and_then(|()| file.set_len(line.len() as u64))
        };
        // The kernel cannot change a part of an unreadable block.
        let written = match write() {
            Err(error) if platform::is_bad_sector(&error) => fs::remove_file(run_path).and_then(|()| write()),
            written => written,
        };
        written.map(|()| true).with_context(|| format!("write {}", run_path.display()))
    }

    /// The processes that this process has started and that still run.
    pub(crate) fn children() -> Result<Vec<Self>> {
        let own = format!("PPid:\t{}", std::process::id());
        let child = |entry: fs::DirEntry| {
            let pid = entry.file_name().to_str()?.parse().ok()?;
            let process = Self { pid, start_ticks: start_ticks_of(pid)? };
            let status = fs::read_to_string(entry.path().join("status")).ok()?;
            status.lines().any(|line| line == own).then_some(process)
        };
        Ok(fs::read_dir("/proc").context("list the processes")?.flatten().filter_map(child).collect())
    }

    /// Removes the record of this process, which has ended or is stuck. The agent may have started its successor while
    /// the caller waited for the end; that record stays, because nothing could stop a process without one.
    pub(crate) fn forget(&self, run_path: &Path) -> Result<()> {
        if Self::find(run_path)?.is_some_and(|recorded| recorded != *self) {
            return Ok(());
        }
        rename_if_exists(run_path, &spare_path(run_path)).with_context(|| format!("remove {}", run_path.display()))
    }

    /// Whether the process runs another file than `program`, as it does after the package was upgraded.
    pub(crate) fn is_outdated(&self, program: &Path) -> bool {
        let identity = |path: &Path| fs::metadata(path).ok().map(|file| (file.dev(), file.ino()));
        let running = identity(Path::new(&format!("/proc/{}/exe", self.pid)));
        running.zip(identity(program)).is_some_and(|(running, installed)| running != installed)
    }

    /// Whether this very process still runs.
    pub fn is_running(&self) -> bool {
        start_ticks_of(self.pid) == Some(self.start_ticks)
    }

    /// Whether it was killed or has crashed. The kernel takes a while to end a process, which holds its locks and ports until then.
    pub(crate) fn is_ending(&self) -> bool {
        let Ok(status) = fs::read_to_string(format!("/proc/{}/status", self.pid)) else { return true };
        let field = |name: &str| status.lines().find_map(|line| line.strip_prefix(name)).map(str::trim);
        // Signals that wait for the whole process, a bit for each (proc_pid_status(5)).
        let pending = field("ShdPnd:").and_then(|bits| u64::from_str_radix(bits, 16).ok());
        let is_killed = pending.is_some_and(|bits| bits & (1 << (Signal::SIGKILL as u32 - 1)) != 0);
        // An exiting process releases its memory before it closes its files.
        is_killed || field("VmSize:").is_none() || field("State:").is_some_and(|state| state.starts_with(['Z', 'X']))
    }

    /// Whether a thread is in a wait that no signal interrupts.
    fn waits_for_io(&self) -> bool {
        let threads = fs::read_dir(format!("/proc/{}/task", self.pid)).into_iter().flatten().flatten();
        let mut states = threads.filter_map(|thread| fs::read_to_string(thread.path().join("status")).ok());
        states.any(|status| status.lines().any(|line| line.starts_with("State:\tD")))
    }

    /// Kills the process, unless it ends before the deadline. Returns false if it is stuck in the kernel. Such a process
    /// runs no further instruction, but keeps its open files and their locks.
    pub(crate) async fn end_by(&self, deadline: Time) -> Result<bool> {
        self.wait_while(deadline, || !self.is_ending()).await;
        self.signal(Signal::SIGKILL)?;
        let mut last_active = boot_clock_now();
        let deadline = last_active + STOP_DEADLINE;
        let is_active = || {
            if !self.waits_for_io() {
                last_active = boot_clock_now();
            }
            boot_clock_now().since(last_active) < STUCK_AFTER
        };
        Ok(self.wait_while(deadline, is_active).await)
    }

    /// Waits for the end of the process, until the deadline and while the condition holds. Returns whether it has ended.
    async fn wait_while(&self, deadline: Time, mut condition: impl FnMut() -> bool) -> bool {
        while self.is_running() && boot_clock_now() < deadline && condition() {
            platform::pause(LOOK_AGAIN_AFTER).await;
        }
        !self.is_running()
    }

    /// The cause and the remedy for a process that SIGKILL does not end.
    pub(crate) fn describe_stuck(&self, name: &str) -> String {
        format!(
            "{name} (process {}) is stuck in I/O, and ends only when its disk responds, is detached, or the host restarts",
            self.pid
        )
    }

    /// Sends a signal, unless the process has ended.
    pub fn signal(&self, signal: Signal) -> Result<()> {
        if !self.is_running() {
            return Ok(());
        }
        match kill(Pid::from_raw(self.pid), signal) {
            Ok(()) | Err(Errno::ESRCH) => Ok(()),
            Err(error) => bail!("cannot send {signal} to process {}: {error}", self.pid),
        }
    }
}

/// The device and inode, and the canonical path, of the directory that holds a record.
fn identify_parent(run_path: &Path) -> std::io::Result<(String, String)> {
    let directory = run_path.with_file_name(".").canonicalize()?;
    let metadata = fs::metadata(&directory)?;
    Ok((format!("{}:{}", metadata.dev(), metadata.ino()), directory.display().to_string()))
}

/// Where the record `DIR/run/NAME` is kept while its daemon is stopped: `DIR/.run.NAME`.
fn spare_path(run_path: &Path) -> PathBuf {
    let name = run_path.file_name().unwrap_or_default().to_string_lossy();
    run_path.parent().unwrap_or(run_path).with_file_name(format!("{SPARE_PREFIX}{name}"))
}

/// False on a disk that has failed as a whole.
fn has_readable_directory(path: &Path) -> bool {
    File::open(path.with_file_name(".")).and_then(|directory| directory.sync_all()).is_ok()
}

fn rename_if_exists(from: &Path, to: &Path) -> std::io::Result<()> {
    fs::rename(from, to).or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(()) } else { Err(error) })
}

/// The start time of a process that runs; a zombie has ended when none of its threads is left.
fn start_ticks_of(pid: i32) -> Option<u64> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    // The second field is the program's name in parentheses and may hold anything; fields are counted behind it.
    let mut fields = stat.rsplit_once(')')?.1.split_whitespace();
    let state = fields.next()?;
    if matches!(state, "Z" | "X") && !has_other_threads(pid) {
        return None;
    }
    fields.nth(18)?.parse().ok()
}

/// The first thread of a killed process may be a zombie while others still hold its files, locks and ports.
fn has_other_threads(pid: i32) -> bool {
    fs::read_dir(format!("/proc/{pid}/task")).is_ok_and(|threads| threads.count() > 1)
}

/// A daemon that was spawned and has not reported readiness yet.
#[derive(Debug)]
pub(crate) struct Starting {
    child: Child,
    stdout: ChildStdout,
    log_path: PathBuf,
    /// The length of the log before this start.
    log_start: u64,
}

impl Starting {
    /// Spawns a daemon and records its process. It gets its own process group, so that Ctrl-C does not reach it.
    pub fn spawn(command: &mut Command, run_path: &Path, log_path: &Path) -> Result<Self> {
        keep_files_from_children();
        set_aside_if_unreadable(log_path).with_context(|| format!("replace {}", log_path.display()))?;
        let log = platform::private_file::open_log(log_path);
        let log = log.with_context(|| format!("open {}", log_path.display()))?;
        let log_start = log.metadata().map_or(0, |file| file.len());
        let mut child = command
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(log)
            .process_group(0)
            .spawn()
            .with_context(|| format!("run {}", command.get_program().display()))?;
        let pid = i32::try_from(child.id()).context("a process id fits 31 bits")?;
        if let Err(error) = RunningProcess::record(pid, run_path) {
            // `ika down` could never stop a process without a record.
            child.kill().and_then(|()| child.wait()).context("stop a daemon whose process could not be recorded")?;
            return Err(error);
        }
        let stdout = child.stdout.take().context("the daemon's standard output is piped")?;
        Ok(Self { child, stdout, log_path: log_path.to_owned(), log_start })
    }

    /// Waits for the readiness line on the daemon's standard output. A daemon that misses the deadline keeps running.
    pub async fn ready(&mut self, deadline: Time) -> Result<()> {
        let mut poll = tokio::time::interval(Duration::from_millis(5));
        while boot_clock_now() < deadline && self.is_silent() {
            poll.tick().await;
        }
        self.ready_blocking(deadline)
    }

    /// Whether the daemon has neither reported readiness nor exited.
    pub fn is_silent(&self) -> bool {
        wait_until_readable(&self.stdout, Time::ZERO) == Ok(false)
    }

    /// Does not wait for readiness. A thread collects the exit status, so that no zombie remains.
    pub fn detach(mut self, name: String) -> Result<()> {
        let wait = move || match self.child.wait() {
            Ok(status) if status.success() => {}
            Ok(status) => tracing::warn!("{name} exited ({status}): {}", self.cause(status)),
            Err(error) => tracing::warn!(%error, "cannot wait for {name}"),
        };
        std::thread::Builder::new().spawn(wait).map(drop).context("start a thread")
    }

    /// [`Self::ready`] for callers without a runtime.
    pub fn ready_blocking(&mut self, deadline: Time) -> Result<()> {
        if !wait_until_readable(&self.stdout, deadline).context("wait for the daemon")? {
            bail!("is running, but is not ready yet; see {}", self.log_path.display());
        }
        let mut line = String::new();
        BufReader::new(&mut self.stdout).read_line(&mut line).context("read the daemon's readiness line")?;
        if line.trim().is_empty() {
            let status = self.child.wait().context("wait for the daemon to exit")?;
            bail!("failed to start ({status}): {}", self.cause(status));
        }
        Ok(())
    }

    /// A daemon logs nothing when it is killed, so its last line would mislead.
    fn cause(&self, status: ExitStatus) -> String {
        if status.signal() == Some(Signal::SIGKILL as i32) {
            return "it was killed; unless an operator or the agent did that, look for the out-of-memory killer in `dmesg`".to_owned();
        }
        exit_cause(&self.log_path, self.log_start)
    }
}

/// A log whose last block is unreadable would refuse every further line.
fn set_aside_if_unreadable(log_path: &Path) -> std::io::Result<()> {
    let read_end = || {
        let mut log = File::open(log_path)?;
        log.seek(SeekFrom::End(-1)).and_then(|_| log.read(&mut [0]))
    };
    match read_end() {
        Err(error) if platform::is_bad_sector(&error) => fs::rename(log_path, log_path.with_added_extension("damaged")),
        _ => Ok(()),
    }
}

/// Whoever started this program may have given it a lock, or a pipe at whose end somebody waits. Daemons that outlive it must
/// not hold them.
///
/// `close_range` would do this in one call, but needs glibc 2.34 and Linux 5.11.
fn keep_files_from_children() {
    const FIRST: c_int = 3;
    let files = match fs::read_dir("/proc/self/fd") {
        Ok(files) => files,
        Err(error) => return tracing::debug!(%error, "daemons keep the files that were given to this program"),
    };
    let numbers = files.flatten().filter_map(|file| file.file_name().to_str()?.parse::<c_int>().ok());
    for number in numbers.filter(|number| *number >= FIRST) {
        // SAFETY: the call changes nothing but which files children get; those of this program were opened so that they get
        // none. It fails only for a file that has been closed meanwhile.
        unsafe { fcntl(number, F_SETFD, FD_CLOEXEC) };
    }
}

/// Whether there is something to read, or an end, before the deadline.
fn wait_until_readable(pipe: &ChildStdout, deadline: Time) -> nix::Result<bool> {
    loop {
        let remaining = deadline.since(boot_clock_now());
        let timeout = PollTimeout::try_from(remaining).unwrap_or(PollTimeout::MAX);
        match poll(&mut [PollFd::new(pipe.as_fd(), PollFlags::POLLIN)], timeout) {
            Err(Errno::EINTR) => {}
            ready => return ready.map(|count| count > 0),
        }
    }
}

/// Why a daemon exited, from the part of its log after `start`: its fatal error, or else its last line.
pub(crate) fn exit_cause(log_path: &Path, start: u64) -> String {
    const TAIL_BYTES: u64 = 64 << 10;
    let read_tail = || -> std::io::Result<Vec<u8>> {
        let mut log = File::open(log_path)?;
        let length = log.metadata()?.len();
        // A log that is shorter than before has been rotated.
        let start = if start > length { 0 } else { start };
        log.seek(SeekFrom::Start(start.max(length.saturating_sub(TAIL_BYTES))))?;
        let mut tail = Vec::new();
        log.take(TAIL_BYTES).read_to_end(&mut tail).map(|_| tail)
    };
    let tail = read_tail().unwrap_or_default();
    let tail = String::from_utf8_lossy(&tail);
    let mut lines = tail.lines().rev().filter(|line| !line.trim().is_empty());
    // clap reports an invalid option or variable with the second prefix.
    let fatal = lines.clone().find_map(|line| line.strip_prefix("ika: ").or_else(|| line.strip_prefix("error: ")));
    let fatal = fatal.map(str::to_owned);
    let cause = fatal.or_else(|| lines.next().map(|line| format!("its last log line is `{line}`")));
    format!("{} (see {})", cause.as_deref().unwrap_or("nothing was logged"), log_path.display())
}

pub(crate) async fn wait_until_ended(name: &str, process: RunningProcess) -> Result<()> {
    if process.wait_while(boot_clock_now() + STOP_DEADLINE, || true).await {
        return Ok(());
    }
    ensure!(!process.is_ending(), "{}", process.describe_stuck(name));
    bail!("{name} (process {}) has not exited; check its log, or end it with `kill -9 {0}`", process.pid)
}

#[cfg(test)]
mod tests {
    use nix::fcntl::{FcntlArg, FdFlag, fcntl};

    use super::*;

    #[test]
    fn children_get_no_files_that_were_given_to_their_starter() {
        let (given, _other) = std::io::pipe().expect("a pipe");
        let has_flag = |flags| FdFlag::from_bits_retain(flags).contains(FdFlag::FD_CLOEXEC);
        fcntl(&given, FcntlArg::F_SETFD(FdFlag::empty())).expect("as a shell gives it");
        assert!(!has_flag(fcntl(&given, FcntlArg::F_GETFD).expect("its flags")));
        keep_files_from_children();
        assert!(has_flag(fcntl(&given, FcntlArg::F_GETFD).expect("its flags")));
    }

    #[test]
    fn the_cause_of_an_exit_is_the_fatal_error_of_this_start() {
        let directory = tempfile::tempdir().unwrap();
        let log = directory.path().join("log");
        let earlier = "ika: an earlier failure\n";
        fs::write(&log, format!("{earlier}INFO starting\nika: open block: I/O error\nWARN the watcher\n")).unwrap();
        assert!(exit_cause(&log, 0).starts_with("open block: I/O error (see "));
        fs::write(&log, "error: invalid value 'lots'\n\nFor more information, try '--help'.\n").unwrap();
        assert!(exit_cause(&log, 0).starts_with("invalid value 'lots' (see "));
        fs::write(&log, format!("{earlier}ERROR panic\n\n")).unwrap();
        assert!(exit_cause(&log, earlier.len() as u64).starts_with("its last log line is `ERROR panic` (see "));
    }

    #[test]
    fn the_log_of_a_killed_daemon_is_not_quoted() {
        let directory = tempfile::tempdir().unwrap();
        let [run, log] = ["run", "log"].map(|name| directory.path().join(name));
        let arguments = ["-c", "echo unrelated >&2; kill -9 $$"];
        let mut daemon = Starting::spawn(Command::new("sh").args(arguments), &run, &log).unwrap();
        let error = daemon.ready_blocking(boot_clock_now() + STOP_DEADLINE).unwrap_err().to_string();
        assert!(error.contains("it was killed") && !error.contains("unrelated"), "{error}");
    }

    #[test]
    fn a_record_moves_with_its_directory_but_a_copy_names_no_process() {
        let place = tempfile::tempdir().unwrap();
        let [original, copy, moved] = ["an original", "copy", "moved"].map(|name| place.path().join(name));
        [&original, &copy].into_iter().try_for_each(fs::create_dir).unwrap();
        assert!(RunningProcess::record(std::process::id().cast_signed(), &original.join("osd.0")).unwrap());
        fs::copy(original.join("osd.0"), copy.join("osd.0")).unwrap();
        assert_eq!(RunningProcess::find(&copy.join("osd.0")).unwrap(), None);
        assert_eq!(RunningProcess::find_original(&copy.join("osd.0")).unwrap(), original.canonicalize().ok());
        fs::rename(&original, &moved).unwrap();
        assert!(RunningProcess::find(&moved.join("osd.0")).unwrap().is_some());
    }

    #[tokio::test]
    async fn a_process_that_does_not_stop_is_killed_at_the_deadline() {
        let mut child = Command::new("cat").stdin(Stdio::piped()).spawn().unwrap();
        let pid = child.id().cast_signed();
        let process = RunningProcess { pid, start_ticks: start_ticks_of(pid).unwrap() };
        assert!(!process.is_ending());
        assert!(process.end_by(boot_clock_now() + Duration::from_millis(50)).await.unwrap());
        assert_eq!(child.wait().unwrap().signal(), Some(9));
    }

    #[test]
    fn an_ended_process_does_not_remove_the_record_of_its_successor() {
        let place = tempfile::tempdir().unwrap();
        let run = place.path().join("run/s3.a");
        fs::create_dir(place.path().join("run")).unwrap();
        assert!(RunningProcess::record(std::process::id().cast_signed(), &run).unwrap());
        let successor = RunningProcess::find(&run).unwrap().unwrap();
        RunningProcess { start_ticks: successor.start_ticks - 1, ..successor }.forget(&run).unwrap();
        assert_eq!(RunningProcess::find(&run).unwrap(), Some(successor));
        successor.forget(&run).unwrap();
        assert!(!run.exists());
    }

    #[test]
    fn only_the_very_process_is_found_again() {
        let place = tempfile::tempdir().expect("a temporary folder");
        let run = place.path().join("osd.0");
        assert_eq!(RunningProcess::find(&run).expect("no file is no process"), None);
        let me = i32::try_from(std::process::id()).expect("fits");
        let ticks = start_ticks_of(me).expect("this process runs");
        fs::write(&run, format!("{me} {ticks}\n")).expect("write");
        assert!(RunningProcess::find(&run).expect("read").is_some());
        fs::write(&run, format!("{me} {}\n", ticks + 1)).expect("write");
        assert_eq!(RunningProcess::find(&run).expect("read"), None);
        fs::write(&run, "half a li").expect("write");
        assert_eq!(RunningProcess::find(&run).expect("read"), None);
    }
}
