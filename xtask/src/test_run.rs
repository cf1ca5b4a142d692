//! Runs the tests with cargo-nextest, then the documentation tests, and prints one closing count.

use std::{
    fmt,
    fs::{self, File},
    io::{BufRead, BufReader, Write, pipe},
    path::{Path, PathBuf},
    process::Command,
    thread,
};

use anyhow::{Context, Result, ensure};

use crate::{
    operator, python,
    steps::{self, SHARED_FEATURES},
};

/// The variable that asks tests for their full counts.
const LONG_VARIABLE: &str = "IKA_LONG";

/// The variable that names the `ika` which tests start.
const PROGRAM_VARIABLE: &str = "IKA_PROGRAM";

/// The variable that names the file to which `tests_kit::skip` appends.
const SKIPS_VARIABLE: &str = "IKA_SKIPS";

/// Packages of `tests/` that start real processes, each with the name of its test binary.
const WITH_PROCESSES: [(&str, &str); 3] = [("daemons", "processes"), ("operations", "clusters"), ("compat", "clients")];

/// Prefixes of the arguments that select test binaries, and thereby exclude documentation tests.
const TARGET_SELECTORS: [&str; 9] =
    ["--lib", "--bin", "--test", "--example", "--bench", "--all-targets", "--no-run", "-E", "--filterset"];

/// Starts each test in its own mount namespace. In a shared one, a test that creates a namespace copies the mounts of
/// concurrent tests, and the copies keep those file systems in use after they are unmounted.
const MOUNT_ISOLATION: &str = "--config=target.'cfg(unix)'.runner=['unshare','--mount','--propagation=slave']";

/// The log of long runs, in the target directory.
const LONG_RUNS_FILE: &str = "long-runs.txt";

/// How much the tests do.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Tier {
    /// Every feature, with small counts. CI runs this tier.
    Default,
    /// Full counts of seeds, crash images and random inputs, and the tests marked `#[ignore]`.
    Long,
}

/// Runs the tests that start real processes, with `program` instead of the `ika` that is built beside them.
pub(crate) fn run_with_program(root: &Path, program: &Path) -> Result<()> {
    let arguments = WITH_PROCESSES.map(|(_, test)| format!("--test={test}"));
    run(root, Tier::Default, &arguments, Some(program))
}

/// Runs the tests that `arguments` select, in the syntax of `cargo test`; without arguments, all tests.
pub(crate) fn run(root: &Path, tier: Tier, arguments: &[String], program: Option<&Path>) -> Result<()> {
    let begun = steps::now();
    // Read first: the checkout may change during the hours of a long run.
    let revision = if tier == Tier::Long { Some(revision(root)?) } else { None };
    let selection = Selection::of(arguments);
    if selection.needs_programs {
        let programs = ["--package=ika", "--package=ika-tests-machines", "--package=ika-c"];
        steps::cargo(root, &[&["build", "--locked", SHARED_FEATURES], &programs[..]].concat())?;
        link_libraries(root, &steps::target_folder()?.join("debug"))?;
        python::build_wheel(root)?;
    }
    if arguments.is_empty() {
        // A separate step, so that compiling and running are timed separately.
        steps::cargo(root, &["build", "--locked", "--workspace", "--tests"])?;
    }
    let skips_path = steps::target_folder()?.join(format!("skipped-tests.{}", std::process::id()));
    File::create(&skips_path).with_context(|| format!("create {}", skips_path.display()))?;
    let (mut counts, mut is_success) = (Counts::default(), true);
    for runner in selection.runners(tier) {
        let mut command = steps::cargo_command();
        command.args(runner).args(["--locked", selection.packages]).args(arguments).current_dir(root);
        // Backtraces of returned errors would bury the message; panics keep theirs.
        command.env("RUST_LIB_BACKTRACE", "0").env(SKIPS_VARIABLE, &skips_path);
        command.envs(program.map(|program| (PROGRAM_VARIABLE, program)));
        command.envs((tier == Tier::Long).then_some((LONG_VARIABLE, "1")));
        is_success &= run_counting(command, &mut counts)?;
    }
    if arguments.is_empty() {
        is_success &= run_counting(operator::unit_tests(root)?, &mut counts)?;
    }
    let skips = fs::read_to_string(&skips_path).with_context(|| format!("read {}", skips_path.display()))?;
    fs::remove_file(&skips_path).with_context(|| format!("remove {}", skips_path.display()))?;
    for (test, reason) in counts.add_skips(&skips) {
        println!("SKIPPED {test}: {reason}");
    }
    eprintln!("dev: tests took {}, including the build", steps::seconds(begun.elapsed()));
    println!("{counts}");
    if let Some(revision) = revision {
        let verdict = if is_success { "passed" } else { "FAILED" };
        record_long_run(&format!("{revision} {verdict} {}: {counts}\n", arguments.join(" ")))?;
    }
    ensure!(is_success, if counts.failed == 0 { "some tests did not build or run" } else { "some tests failed" });
    ensure!(counts != Counts::default() || selection.is_build_only, "no test matches `{}`", arguments.join(" "));
    Ok(())
}

/// Builds the C libraries into `lib` beside the programs, and returns that directory.
pub(crate) fn build_libraries(root: &Path) -> Result<PathBuf> {
    steps::cargo(root, &["build", "--locked", SHARED_FEATURES, "--package=ika-c"])?;
    link_libraries(root, &steps::target_folder()?.join("debug"))
}

/// Links the C libraries from the static library in `programs`, and returns their directory.
pub(crate) fn link_libraries(root: &Path, programs: &Path) -> Result<PathBuf> {
    let script = "bindings/c/link";
    steps::run(script, Command::new(root.join(script)).arg(programs.join("libika_c.a")).arg(programs))?;
    Ok(programs.join("lib"))
}

/// What the arguments of `./dev test` ask for.
#[derive(Debug, PartialEq, Eq)]
struct Selection {
    /// The argument that completes the choice of packages.
    packages: &'static str,
    /// Whether a selected test starts `ika`, which cargo does not build for the tests of other packages.
    needs_programs: bool,
    has_binaries: bool,
    has_documentation: bool,
    is_build_only: bool,
}

impl Selection {
    fn of(arguments: &[String]) -> Self {
        let own = || arguments.iter().take_while(|argument| *argument != "--");
        let has = |prefixes: &[&str]| own().any(|argument| prefixes.iter().any(|prefix| argument.starts_with(prefix)));
        let names_packages = has(&["-p", "--package"]);
        let names_processes = own().any(|argument| WITH_PROCESSES.iter().any(|(name, _)| argument.contains(name)));
        Self {
            packages: if names_packages { SHARED_FEATURES } else { "--workspace" },
            needs_programs: !names_packages || names_processes || own().any(|argument| argument.ends_with("ika-csi")),
            has_binaries: !has(&["--doc"]),
            has_documentation: !has(&TARGET_SELECTORS),
            is_build_only: has(&["--no-run"]),
        }
    }

    /// The cargo subcommands to run, each with its own options.
    fn runners(&self, tier: Tier) -> Vec<Vec<String>> {
        let mut runners = Vec::new();
        if self.has_binaries {
            // More tests than cores, because many tests wait for timers and disks.
            let threads = thread::available_parallelism().map_or(1, usize::from) + 1;
            let long = if tier == Tier::Long { "--profile=long --run-ignored=all" } else { "" };
            // Cargo's default selection also compiles the examples, which `./dev check` lints.
            let targets = if self.has_documentation { "--tests" } else { "" };
            let isolation = if can_create_mount_namespaces() { MOUNT_ISOLATION } else { "" };
            runners.push(format!("nextest run --no-tests=pass --test-threads={threads} {isolation} {long} {targets}"));
        }
        if self.has_documentation {
            runners.push(format!("test --no-fail-fast {}", if self.has_binaries { "--doc" } else { "" }));
        }
        runners.iter().map(|runner| runner.split_whitespace().map(str::to_owned).collect()).collect()
    }
}

fn can_create_mount_namespaces() -> bool {
    Command::new("unshare").args(["--mount", "true"]).output().is_ok_and(|output| output.status.success())
}

/// Runs a test runner, passes its output on and adds its closing counts to `counts`. Returns whether it succeeded.
fn run_counting(command: Command, counts: &mut Counts) -> Result<bool> {
    let words: Vec<_> = command.get_args().map(|word| word.to_string_lossy()).collect();
    steps::timed(&format!("cargo {}", words.join(" ")), || count_output(command, counts))
}

fn count_output(mut command: Command, counts: &mut Counts) -> Result<bool> {
    let (reader, writer) = pipe().context("create a pipe")?;
    command.env("CARGO_TERM_COLOR", "never").stdout(writer.try_clone().context("share a pipe")?).stderr(writer);
    let mut child = command.spawn().context("start the test runner")?;
    // The command holds the pipe's write ends, so the reader would never see the end of the output.
    drop(command);
    for line in BufReader::new(reader).split(b'\n') {
        let line = line.context("read the output of the test runner")?;
        let line = String::from_utf8_lossy(&line);
        println!("{line}");
        counts.add_line(&line);
    }
    Ok(child.wait().context("wait for the test runner")?.success())
}

#[derive(Debug, Default, PartialEq, Eq)]
struct Counts {
    passed: usize,
    failed: usize,
    /// Tests that cannot run on this machine. Tests of the other tier are not counted at all.
    skipped: usize,
}

impl Counts {
    /// Adds the counts of a closing line of nextest or of the documentation tests; ignores any other line.
    ///
    /// nextest runs first. Its summary replaces the `test result` lines that `--no-capture` lets through.
    fn add_line(&mut self, line: &str) {
        let of_nextest = line.trim_start().strip_prefix("Summary [").and_then(|rest| rest.split_once(" run: "));
        let of_libtest = line.strip_prefix("test result: ").and_then(|rest| rest.split_once(". "));
        if of_nextest.is_some() {
            *self = Self::default();
        }
        let Some((_, list)) = of_nextest.or(of_libtest) else { return };
        for (count, outcome) in list.split([',', ';']).filter_map(|part| part.trim().split_once(' ')) {
            let Ok(count) = count.parse::<usize>() else { continue };
            match outcome {
                "failed" | "exec failed" | "timed out" => self.failed += count,
                _ if outcome.starts_with("passed") => self.passed += count,
                _ => {}
            }
        }
    }

    /// Moves the tests that called `tests_kit::skip` from passed to skipped. Returns each with its reason.
    fn add_skips<'a>(&mut self, skips: &'a str) -> Vec<(&'a str, &'a str)> {
        let mut tests: Vec<_> = skips.lines().filter_map(|line| line.split_once('\t')).collect();
        tests.sort_unstable();
        tests.dedup_by_key(|(test, _)| *test);
        self.passed = self.passed.saturating_sub(tests.len());
        self.skipped += tests.len();
        tests
    }
}

impl fmt::Display for Counts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} passed, {} failed, {} skipped", self.passed, self.failed, self.skipped)
    }
}

/// The commit of the checkout, with a mark when files differ from it.
fn revision(root: &Path) -> Result<String> {
    let words = ["describe", "--always", "--dirty", "--abbrev=12", "--exclude=*"];
    Ok(steps::output_of(root, "git", &words)?.trim().to_owned())
}

fn record_long_run(text: &str) -> Result<()> {
    let path = steps::target_folder()?.join(LONG_RUNS_FILE);
    let file = File::options().create(true).append(true).open(&path);
    file.and_then(|mut file| file.write_all(text.as_bytes())).with_context(|| format!("write {}", path.display()))?;
    eprintln!("dev: recorded in {}", path.display());
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_add_both_runners_and_a_skip_is_not_a_pass() {
        let mut counts = Counts::default();
        for line in [
            "    test result: FAILED. 0 passed; 1 failed; 0 ignored; 0 measured; 9 filtered out; finished in 0.07s",
            "test result: ok. 1 passed; 0 failed; 0 ignored; 0 measured; 9 filtered out; finished in 0.07s",
            "     Summary [  61.204s] 16 tests run: 13 passed (2 slow, 1 leaky), 2 failed, 1 timed out, 5 skipped",
            "test result: ok. 4 passed; 0 failed; 0 ignored; 0 measured; 0 filtered out; finished in 0.00s",
        ] {
            counts.add_line(line);
        }
        let skipped = counts.add_skips("b\tno browser\na\tno root\nb\tno driver\n");
        assert_eq!(skipped, [("a", "no root"), ("b", "no browser")]);
        assert_eq!(counts.to_string(), "15 passed, 3 failed, 2 skipped");
    }

    #[test]
    fn arguments_select_runners_and_programs() {
        let select = |line: &str| {
            let selection = Selection::of(&line.split_whitespace().map(str::to_owned).collect::<Vec<_>>());
            (selection.has_binaries, selection.has_documentation, selection.needs_programs)
        };
        assert_eq!(select(""), (true, true, true));
        assert_eq!(select("-p ika-crush name -- --test-threads=1"), (true, true, false));
        assert_eq!(select("-p ika-tests-daemons --test processes"), (true, false, true));
        assert_eq!(select("-p ika-client --doc"), (false, true, false));
    }
}
