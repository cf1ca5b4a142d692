//! `./dev nightly`: runs the checks that take hours, each as a call of `./dev`, and records their outcomes.
//!
//! `catalog` has the steps, and `record` decides which are left. This module keeps the record and one log per step in
//! `target/nightly/`. The record is replaced atomically before, during and after each step.
//!
//! `xtask/run-test` creates a file in `passed/STEP/` for each test that passes, and does not repeat such a test. A step
//! keeps these files only while it resumes an attempt of the record.

mod catalog;
mod record;

use std::{
    fs::{self, File, TryLockError},
    io::{BufRead, BufReader, ErrorKind, Write, pipe},
    path::{Path, PathBuf},
    process::{Command, ExitStatus},
    thread,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use anyhow::{Context, Result, ensure};
use clap::{Args, builder::PossibleValuesParser};
use platform::durable::Replacement;

use crate::steps;
use catalog::{Call, Night, STEPS, Step};
use record::{Outcome, Record};

/// The variable that names the directory in which `xtask/run-test` marks the tests that have passed.
const PASSED_VARIABLE: &str = "IKA_PASSED";

/// These variables would narrow a step, or make it test another program.
const NARROWING_VARIABLES: [&str; 5] = ["IKA_SEED", "IKA_SEEDS", "IKA_FRESH_SEEDS", "IKA_SITUATIONS", "IKA_PROGRAM"];

/// The exit code with which `timeout` reports that it has stopped its command.
const TIMED_OUT: i32 = 124;

#[derive(Args)]
pub(crate) struct Options {
    /// Run only these steps [default: all]
    #[arg(value_name = "STEP", value_parser = PossibleValuesParser::new(STEPS.map(|step| step.name)))]
    steps: Vec<String>,
    /// Stop after this many minutes; the next run resumes
    #[arg(long, default_value_t = 150, value_parser = clap::value_parser!(u32).range(1..))]
    minutes: u32,
    /// List the steps with their outcomes and commands, and run nothing
    #[arg(long)]
    list: bool,
    /// Discard the recorded outcomes of the steps and of their tests first
    #[arg(long, conflicts_with = "list")]
    again: bool,
}

pub(crate) fn run(root: &Path, options: &Options) -> Result<()> {
    let directory = steps::target_folder()?.join("nightly");
    let threads = thread::available_parallelism().context("count the CPUs")?.get();
    let budget = Duration::from_mins(options.minutes.into());
    Runner { root, directory, tonight: tonight()?, threads, budget }.run(options)
}

#[expect(clippy::disallowed_methods, reason = "the date selects the seeds")]
fn tonight() -> Result<Night> {
    let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH).context("the clock is before 1970")?;
    Ok(Night(since_1970.as_secs() / 86_400))
}

struct Runner<'a> {
    root: &'a Path,
    directory: PathBuf,
    tonight: Night,
    threads: usize,
    budget: Duration,
}

impl Runner<'_> {
    fn run(&self, options: &Options) -> Result<()> {
        let is_chosen = |step: &&Step| options.steps.is_empty() || options.steps.iter().any(|name| name == step.name);
        let lock = if options.list { None } else { Some(self.lock()?) };
        let mut record = self.load()?;
        let mut chosen: Vec<&Step> = STEPS.iter().filter(is_chosen).collect();
        chosen.sort_by_key(|step| record.position(step));
        let revision = steps::revision(self.root)?;
        let Some(lock) = lock else {
            self.print_list(&record, &chosen, &revision);
            return Ok(());
        };
        if options.again {
            chosen.iter().for_each(|step| record.forget(step));
        }
        let plan = |step| Some((step, record.plan(step, self.tonight, &revision)?));
        let due: Vec<(&Step, Night)> = chosen.iter().copied().filter_map(plan).collect();
        let begun = steps::now();
        let mut postponed = Vec::new();
        for (index, &(step, night)) in due.iter().enumerate() {
            let left = self.budget.saturating_sub(begun.elapsed());
            let has_ended =
                postponed.is_empty() && !left.is_zero() && self.run_step(&mut record, step, night, left, &lock)?;
            // A step that had the whole budget must not keep the others from running.
            if has_ended || index == 0 {
                record.move_last(step);
                self.save(&record)?;
            }
            postponed.extend((!has_ended).then_some(step.name));
        }
        self.print_summary(&record, &chosen);
        if !postponed.is_empty() {
            println!("The time is up. Left for the next run: {}", postponed.join(", "));
        }
        let has_failed = |step: &&&Step| match record.attempt(step).map(|last| last.outcome) {
            Some(Outcome::Failed) => true,
            _ if postponed.contains(&step.name) => !options.steps.is_empty(),
            outcome => outcome != Some(Outcome::Passed),
        };
        let failed: Vec<&str> = chosen.iter().filter(has_failed).map(|step| step.name).collect();
        ensure!(failed.is_empty(), "these steps did not pass: {}", failed.join(", "));
        Ok(())
    }

    /// Returns whether the step has ended within `limit`.
    fn run_step(&self, record: &mut Record, step: &Step, night: Night, limit: Duration, lock: &File) -> Result<bool> {
        if record.unfinished(step).is_none() {
            self.forget_passed_tests(step)?;
        }
        let earlier_seconds = record.start(step, night, &steps::revision(self.root)?);
        self.save(record)?;
        let call = step.call(night, self.threads);
        eprintln!("dev: nightly step {}: {call}", step.name);
        let begun = steps::now();
        let seconds = || earlier_seconds + begun.elapsed().as_secs();
        let mut saved_seconds = earlier_seconds;
        // An interruption usually ends this process too, so the time is saved while the step runs.
        let status = self.call_with_log(step, &call, limit, lock, || {
            if seconds() < saved_seconds + 60 {
                return Ok(());
            }
            saved_seconds = seconds();
            record.update(step, Outcome::Interrupted, saved_seconds);
            self.save(record)
        })?;
        let outcome = match status.code() {
            Some(0) => Outcome::Passed,
            Some(TIMED_OUT) | None => Outcome::Interrupted,
            Some(_) => Outcome::Failed,
        };
        record.update(step, outcome, seconds());
        self.save(record)?;
        Ok(status.code() != Some(TIMED_OUT))
    }

    /// Runs `./dev`, and copies its output to the log and to standard output.
    fn call_with_log(
        &self,
        step: &Step,
        call: &Call,
        limit: Duration,
        lock: &File,
        mut after_line: impl FnMut() -> Result<()>,
    ) -> Result<ExitStatus> {
        let (path, passed) = (self.log_path(step), self.passed_path(step));
        fs::create_dir_all(&passed).with_context(|| format!("create {}", passed.display()))?;
        let mut log = File::create(&path).with_context(|| format!("create {}", path.display()))?;
        let mut write = |line: &str| writeln!(log, "{line}").with_context(|| format!("write {}", path.display()));
        write(&call.to_string())?;
        let (reader, writer) = pipe().context("create a pipe")?;
        // `timeout` starts a process group, which Ctrl-C does not reach. It gets a signal when this process ends.
        let mut command = steps::builder_command("setpriv");
        command.args(["--pdeathsig=TERM", "timeout", &limit.as_secs_f64().to_string()]).arg(self.root.join("dev"));
        set_environment(command.args(&call.arguments).current_dir(self.root).env(PASSED_VARIABLE, passed), call);
        // A step that outlives this process keeps the lock, so the next run does not start beside it.
        command.stdin(lock.try_clone().context("share the lock")?);
        command.stdout(writer.try_clone().context("share a pipe")?).stderr(writer);
        let mut child = command.spawn().context("start ./dev")?;
        // The command holds the pipe's write ends, so the reader would never see the end of the output.
        drop(command);
        for line in BufReader::new(reader).split(b'\n') {
            let line = line.context("read the output of ./dev")?;
            let line = String::from_utf8_lossy(&line);
            println!("{line}");
            write(&line)?;
            after_line()?;
        }
        child.wait().context("wait for ./dev")
    }

    fn print_list(&self, record: &Record, chosen: &[&Step], revision: &str) {
        for step in chosen {
            let night = record.plan(step, self.tonight, revision).unwrap_or(self.tonight);
            println!("{}\n    {}", self.describe(record, step), step.call(night, self.threads));
        }
    }

    fn describe(&self, record: &Record, step: &Step) -> String {
        let Some(last) = record.attempt(step) else { return format!("{:15} not run", step.name) };
        let (minutes, days) = (last.seconds.div_ceil(60), self.tonight.0.saturating_sub(last.night.0));
        format!("{:15} {:11} {minutes:4} min {days:3} days ago at {}", step.name, last.outcome.name(), last.revision)
    }

    fn print_summary(&self, record: &Record, chosen: &[&Step]) {
        println!("\nNightly steps:");
        for step in chosen {
            println!("{}", self.describe(record, step));
            if let Some(last) = record.unfinished(step) {
                println!("    command: {}", step.call(last.night, self.threads));
                println!("    log:     {}", self.log_path(step).display());
            }
        }
    }

    fn log_path(&self, step: &Step) -> PathBuf {
        self.directory.join(format!("{}.log", step.name))
    }

    fn passed_path(&self, step: &Step) -> PathBuf {
        self.directory.join("passed").join(step.name)
    }

    fn forget_passed_tests(&self, step: &Step) -> Result<()> {
        let path = self.passed_path(step);
        match fs::remove_dir_all(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            removed => removed.with_context(|| format!("remove {}", path.display())),
        }
    }

    fn lock(&self) -> Result<File> {
        fs::create_dir_all(&self.directory).with_context(|| format!("create {}", self.directory.display()))?;
        let path = self.directory.join("lock");
        let file = File::options().read(true).append(true).create(true).open(&path);
        let file = file.with_context(|| format!("open {}", path.display()))?;
        let locked = match file.try_lock() {
            Ok(()) => Ok(()),
            Err(TryLockError::Error(error)) => Err(error),
            Err(TryLockError::WouldBlock) => {
                eprintln!("dev: waiting for another nightly run, or a step of one, to release {}", path.display());
                file.lock()
            }
        };
        locked.map(|()| file).with_context(|| format!("lock {}", path.display()))
    }

    fn load(&self) -> Result<Record> {
        let path = self.directory.join("steps");
        match fs::read_to_string(&path) {
            Ok(text) => Record::decode(&text).with_context(|| format!("remove the damaged {}", path.display())),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(Record::default()),
            Err(error) => Err(error).with_context(|| format!("read {}", path.display())),
        }
    }

    fn save(&self, record: &Record) -> Result<()> {
        let path = self.directory.join("steps");
        Replacement::of(&path).write(record.encode()).with_context(|| format!("write {}", path.display()))
    }
}

fn set_environment(command: &mut Command, call: &Call) {
    for variable in NARROWING_VARIABLES {
        command.env_remove(variable);
    }
    command.envs(call.seeds.clone());
    // A test that cannot run on this machine then fails, so its step does not pass.
    command.env("CI", "true");
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use tempfile::TempDir;

    use super::*;

    /// Notes its last argument, and then runs the script of that name if there is one.
    const DEV: &str = r#"#!/usr/bin/env bash
echo "${!#} CI=$CI" >>target/calls
[[ ! -f target/${!#} ]] || . "target/${!#}"
"#;

    /// A step with the tests `a` and `b`. A test notes its name, and fails if `target/NAME-fails` exists.
    const TWO_TESTS: &str = r#"
export IKA_SKIPS=target/skips
status=0
for name in a b; do
    bash target/run-test sh -c 'printf "$1 " >>target/tests; test ! -f "target/$1-fails"' --exact $name || status=1
done
exit $status
"#;

    /// A repository with that `./dev`.
    struct Checkout(TempDir);

    impl Checkout {
        fn new() -> Self {
            let checkout = Self(tempfile::tempdir().unwrap());
            fs::create_dir(checkout.0.path().join("target")).unwrap();
            checkout.write(".gitignore", "/target\n");
            checkout.write("dev", DEV);
            fs::set_permissions(checkout.0.path().join("dev"), fs::Permissions::from_mode(0o755)).unwrap();
            let commit = "export GIT_CONFIG_GLOBAL=/dev/null; git init -q && git add . &&
                git -c user.name=test -c user.email=test@example.org commit -qm first";
            steps::output_of(checkout.0.path(), "sh", &["-c", commit]).unwrap();
            checkout
        }

        fn write(&self, path: &str, text: &str) {
            fs::write(self.0.path().join(path), text).unwrap();
        }

        fn read(&self, path: &str) -> String {
            fs::read_to_string(self.0.path().join(path)).unwrap()
        }

        fn runner(&self, night: u64) -> Runner<'_> {
            let root = self.0.path();
            Runner {
                root,
                directory: root.join("target/nightly"),
                tonight: Night(night),
                threads: 1,
                budget: Duration::from_hours(1),
            }
        }

        /// Runs a step with seeds as `prelude` and [`TWO_TESTS`]. Returns the tests that ran, and the outcome.
        fn run_tests(&self, prelude: &str, night: u64, again: bool) -> String {
            self.write("target/run-test", include_str!("../run-test"));
            self.write("target/--test=simulation", &format!("{prelude}{TWO_TESTS}"));
            self.write("target/tests", "");
            let options = Options { steps: vec!["seeds-profiles".to_owned()], minutes: 60, list: false, again };
            let outcome = if self.runner(night).run(&options).is_ok() { "passed" } else { "failed" };
            self.read("target/tests") + outcome
        }

        /// Runs three steps. Returns the error, if any, and the services of the steps that ran.
        fn run(&self) -> (String, String) {
            self.write("target/calls", "");
            let steps = ["planted-block", "planted-index", "planted-fs"].map(str::to_owned).to_vec();
            let error = self.runner(7).run(&Options { steps, minutes: 60, list: false, again: false }).err();
            let calls = self.read("target/calls").replace(" CI=true\n", " ");
            (error.map(|error| error.to_string()).unwrap_or_default(), calls.trim_end().to_owned())
        }
    }

    #[test]
    fn a_run_continues_after_a_failure_and_the_next_repeats_only_what_did_not_pass() {
        let checkout = Checkout::new();
        checkout.write("target/block", "echo seed 5 fails >&2; exit 1");
        checkout.write("target/index", "kill -KILL $$");
        checkout.write("target/fs", "cp target/nightly/steps target/record-during-fs");
        let error = "these steps did not pass: planted-block, planted-index";
        assert_eq!(checkout.run(), (error.into(), "block index fs".into()));
        let log = checkout.read("target/nightly/planted-block.log");
        assert_eq!(log, "./dev sim --planted --world block\nseed 5 fails\n");
        let record = checkout.read("target/record-during-fs");
        for line in ["planted-block failed", "planted-index interrupted", "planted-fs interrupted"] {
            assert!(record.contains(line), "{record}");
        }

        checkout.write("target/block", "");
        checkout.write("target/index", "");
        assert_eq!(checkout.run(), (String::new(), "block index".into()));
        assert_eq!(checkout.run(), (String::new(), String::new()));
    }

    #[test]
    fn a_step_repeats_only_the_tests_that_have_not_passed_in_its_attempt() {
        let checkout = Checkout::new();
        assert_eq!(checkout.run_tests("touch target/b-fails", 7, false), "a b failed");
        assert_eq!(checkout.run_tests("", 7, false), "b failed");
        assert_eq!(checkout.read("target/skips"), "sh a\tpassed earlier\n");
        assert_eq!(checkout.run_tests("", 7, true), "a b failed");
        checkout.write("new", "");
        assert_eq!(checkout.run_tests("", 7, false), "b failed");
        assert_eq!(checkout.run_tests("rm target/b-fails", 7, false), "b passed");
        assert_eq!(checkout.run_tests("", 8, false), "a b passed");
    }

    #[test]
    fn a_test_is_repeated_if_it_may_have_been_skipped() {
        let checkout = Checkout::new();
        assert_eq!(checkout.run_tests("touch target/b-fails; unset CI", 7, false), "a b failed");
        assert_eq!(checkout.run_tests("", 7, false), "a b failed");
    }

    #[test]
    fn every_edit_is_another_revision() {
        let checkout = Checkout::new();
        checkout.run();
        for (path, text) in [("new", "1"), ("new", "2"), (".gitignore", "target\n"), (".gitignore", "target/\n")] {
            checkout.write(path, text);
            assert_eq!(checkout.run(), (String::new(), "block index fs".into()), "{path}: {text}");
        }
    }

    #[test]
    fn an_edit_discards_no_result() {
        let checkout = Checkout::new();
        let first = steps::revision(checkout.0.path()).unwrap();
        checkout.write("target/index", "touch new");
        assert_eq!(checkout.run(), (String::new(), "block index fs".into()));
        let record = checkout.read("target/nightly/steps");
        let passes: Vec<_> = record.lines().map(|line| (line.contains(" passed "), line.ends_with(&first))).collect();
        assert_eq!(passes, [(true, true), (true, true), (true, false)]);
        assert_eq!(checkout.run(), (String::new(), "block index".into()));
        checkout.write("new", "edited");
        assert_eq!(checkout.run(), (String::new(), "fs block index".into()), "the stalest step is first");
    }

    #[test]
    fn the_budget_stops_a_step_and_the_others_run_first_next_time() {
        let checkout = Checkout::new();
        checkout.write("target/block", "sleep 600");
        let steps = ["planted-block", "planted-fs"].map(str::to_owned).to_vec();
        let runner = Runner { budget: Duration::from_secs(1), ..checkout.runner(7) };
        let error = runner.run(&Options { steps, minutes: 60, list: false, again: false }).unwrap_err();
        assert_eq!(error.to_string(), "these steps did not pass: planted-block, planted-fs");
        assert!(checkout.read("target/nightly/steps").starts_with("planted-block interrupted"));
        checkout.write("target/block", "");
        assert_eq!(checkout.run(), (String::new(), "index fs block".into()));
    }
}
