//! Runs the tests with cargo-nextest, then the documentation tests, and prints one closing count.

mod durations;

use std::{
    env, fmt,
    fs::{self, File},
    io::{BufRead, BufReader, ErrorKind, Write, pipe},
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

/// The reason with which `xtask/run-test` appends a test to that file if a resumed nightly step does not repeat it.
const PASSED_EARLIER: &str = "passed earlier";

/// The variable in which `./dev` names packages that the build optimizes although `Cargo.toml` does not.
const OPTIMIZE_VARIABLE: &str = "IKA_OPTIMIZE";

/// The test binaries of `tests/` that start real processes.
const WITH_PROCESSES: [&str; 3] = ["processes", "clusters", "clients"];

/// The only test of `ika sim`, and the only tests of the wheel.
const SIMULATOR_TEST: &str = "simulator::a_user_runs_simulated_clusters";
const WHEEL_TESTS: [&str; 2] = ["python_package::objects_and_images", "guards::every_front_end_keeps_a_needed_pool"];
/// This long test installs the whole build, with the simulator.
const SYSTEMD_TEST: &str = "backups::a_schedule_runs_under_the_packaged_systemd_units";

/// Prefixes of the arguments that select test binaries, and thereby exclude documentation tests.
const TARGET_SELECTORS: [&str; 9] =
    ["--lib", "--bin", "--test", "--example", "--bench", "--all-targets", "--no-run", "-E", "--filterset"];

/// Gives each test its own temporary directory, and keeps the logs of a failed one.
const RUNNER: &str = "--config=target.'cfg(unix)'.runner=['xtask/run-test']";

/// Also gives each test its own mount, network and PID namespaces.
const ISOLATING_RUNNER: &str = "--config=target.'cfg(unix)'.runner=['xtask/run-test','--isolate']";

/// Installs the third-party programs of `tests/compat`.
const INSTALLER: &str = "xtask/install-test-tools";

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

impl Tier {
    /// The profile in `.config/nextest.toml`.
    fn profile(self) -> &'static str {
        match self {
            Self::Default => "default",
            Self::Long => "long",
        }
    }
}

/// Runs the tests that start real processes, with `program` instead of the `ika` that is built beside them.
pub(crate) fn run_with_program(root: &Path, program: &Path) -> Result<()> {
    let arguments = WITH_PROCESSES.map(|test| format!("--test={test}"));
    run(root, Tier::Default, &arguments, Some(program))
}

/// Runs the tests that `arguments` select, in the syntax of `cargo test`; without arguments, all tests.
pub(crate) fn run(root: &Path, tier: Tier, arguments: &[String], program: Option<&Path>) -> Result<()> {
    let begun = steps::now();
    // Read first: the checkout may change during the hours of a long run.
    let revision = if tier == Tier::Long { Some(revision(root)?) } else { None };
    let mut selection = Selection::of(arguments);
    if tier == Tier::Long && selection.needs.contains(&Part::Libraries) && may_match(arguments, SYSTEMD_TEST) {
        selection.needs.push(Part::Simulator);
    }
    prepare(root, tier, &selection)?;
    if arguments.is_empty() {
        // A separate step, so that compiling and running are timed separately.
        build(root, &["--workspace", "--tests"])?;
    }
    let skips_path = steps::target_folder()?.join(format!("skipped-tests.{}", std::process::id()));
    File::create(&skips_path).with_context(|| format!("create {}", skips_path.display()))?;
    // nextest ignores CARGO_TARGET_DIR for this file.
    let junit = root.join("target/nextest").join(tier.profile()).join("junit.xml");
    if junit.exists() {
        fs::remove_file(&junit).with_context(|| format!("remove {}", junit.display()))?;
    }
    let (mut counts, mut is_success) = (Counts::default(), true);
    for runner in selection.runners(tier) {
        let mut command = steps::cargo_command();
        command.args(runner).args(["--locked", selection.packages]).args(optimizations());
        command.args(arguments).current_dir(root);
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
    match fs::read_to_string(&junit) {
        Ok(report) => print!("{}", durations::slowest(&report)),
        Err(error) if error.kind() == ErrorKind::NotFound => {}
        Err(error) => return Err(error).with_context(|| format!("read {}", junit.display())),
    }
    for (test, reason) in counts.add_skips(&skips) {
        if reason == PASSED_EARLIER {
            println!("PASSED EARLIER {test}");
        } else {
            println!("SKIPPED {test}: {reason}");
        }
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

/// Installs and builds what the selected tests start. Cargo builds only the tests themselves.
fn prepare(root: &Path, tier: Tier, selection: &Selection) -> Result<()> {
    let needs = |part| selection.needs.contains(&part);
    if needs(Part::Tools) {
        let mut installer = Command::new(root.join(INSTALLER));
        if let Err(error) = steps::run(INSTALLER, installer.args((tier == Tier::Long).then_some("--long"))) {
            eprintln!("dev: {error:#}; the tests that need a missing program are skipped, or fail with CI=true");
        }
    }
    let packages = [
        (Part::Program, "--package=ika"),
        (Part::Simulator, "--package=ika-tests-machines"),
        (Part::Libraries, "--package=ika-c"),
    ];
    let packages: Vec<_> = packages.into_iter().filter(|(part, _)| needs(*part)).map(|(_, package)| package).collect();
    if !packages.is_empty() {
        build(root, &[&[SHARED_FEATURES], &packages[..]].concat())?;
    }
    if needs(Part::Libraries) {
        link_libraries(root, &steps::target_folder()?.join("debug"))?;
    }
    if needs(Part::Wheel) {
        python::build_wheel(root)?;
    }
    Ok(())
}

/// Runs `cargo build` with the profile of the tests, so that both share their libraries.
fn build(root: &Path, selection: &[&str]) -> Result<()> {
    let options = optimizations();
    let mut arguments = vec!["build", "--locked"];
    arguments.extend(selection.iter().copied().chain(options.iter().map(String::as_str)));
    steps::cargo(root, &arguments)
}

/// Cargo's options for [`OPTIMIZE_VARIABLE`]. Cargo's own variables cannot set the profile of a single package.
fn optimizations() -> Vec<String> {
    let packages = env::var(OPTIMIZE_VARIABLE).unwrap_or_default();
    packages.split_whitespace().map(|package| format!("--config=profile.dev.package.{package}.opt-level='s'")).collect()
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

/// Something that tests start or load.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Part {
    Program,
    Simulator,
    Libraries,
    Wheel,
    /// Third-party programs.
    Tools,
}

/// What the arguments of `./dev test` ask for.
#[derive(Debug, PartialEq, Eq)]
struct Selection {
    /// The argument that completes the choice of packages.
    packages: &'static str,
    needs: Vec<Part>,
    has_binaries: bool,
    has_documentation: bool,
    is_build_only: bool,
}

impl Selection {
    fn of(arguments: &[String]) -> Self {
        let own = || arguments.iter().take_while(|argument| *argument != "--");
        let has = |prefixes: &[&str]| own().any(|argument| prefixes.iter().any(|prefix| argument.starts_with(prefix)));
        let names_packages = has(&["-p", "--package"]);
        let names_targets = has(&["--lib", "--bin", "--doc", "--test"]) && !has(&["--tests", "--test-"]);
        let selects = |package: &str, binary: &str| {
            (!names_packages || own().any(|argument| argument.ends_with(package)))
                && (!names_targets || own().any(|argument| argument.ends_with(binary)))
        };
        let selects_processes = selects("ika-tests-daemons", "processes");
        let selects_clients = selects("ika-tests-compat", "clients");
        let selects_others = selects("ika-tests-operations", "clusters") || selects("ika-csi", "driver");
        let needs = [
            (Part::Program, selects_processes || selects_clients || selects_others),
            (Part::Simulator, selects_processes && may_match(arguments, SIMULATOR_TEST)),
            (Part::Libraries, selects_clients),
            (Part::Wheel, selects_clients && WHEEL_TESTS.iter().any(|test| may_match(arguments, test))),
            (Part::Tools, selects_clients && !has(&["--no-run"])),
        ];
        Self {
            packages: if names_packages { SHARED_FEATURES } else { "--workspace" },
            needs: needs.into_iter().filter_map(|(part, is_needed)| is_needed.then_some(part)).collect(),
            has_binaries: !has(&["--doc"]),
            has_documentation: !has(&TARGET_SELECTORS),
            is_build_only: has(&["--no-run"]),
        }
    }

    /// The cargo subcommands to run, each with its own options.
    fn runners(&self, tier: Tier) -> Vec<Vec<String>> {
        let mut runners = Vec::new();
        if self.has_binaries {
            // More tests than cores, because a test waits for timers and disks for half of its time on average. A test
            // takes three of these slots, and the last two are for tests that only wait: see `.config/nextest.toml`.
            let threads = 3 * (thread::available_parallelism().map_or(1, usize::from) + 3) + 2;
            let long = if tier == Tier::Long { "--profile=long --run-ignored=all" } else { "" };
            // Cargo's default selection also compiles the examples, which `./dev check` lints.
            let targets = if self.has_documentation { "--tests" } else { "" };
            let runner = if can_create_namespaces() { ISOLATING_RUNNER } else { RUNNER };
            runners.push(format!("nextest run --no-tests=pass --test-threads={threads} {runner} {long} {targets}"));
        }
        if self.has_documentation {
            runners.push(format!("test --no-fail-fast {}", if self.has_binaries { "--doc" } else { "" }));
        }
        runners.iter().map(|runner| runner.split_whitespace().map(str::to_owned).collect()).collect()
    }
}

/// False only if the arguments have name filters, and none matches `test`.
fn may_match(arguments: &[String], test: &str) -> bool {
    // The word after an option may be its value.
    let is_filter = |(index, word): (usize, &String)| {
        let previous = index.checked_sub(1).map_or("", |previous| arguments[previous].as_str());
        !word.starts_with('-') && (!previous.starts_with('-') || previous.contains('='))
    };
    !arguments.iter().enumerate().any(is_filter) || arguments.iter().any(|word| test.contains(word.as_str()))
}

fn can_create_namespaces() -> bool {
    let probe = "--mount --net --pid --mount-proc --fork ip link set lo up";
    Command::new("unshare").args(probe.split(' ')).output().is_ok_and(|output| output.status.success())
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
    /// Tests that did not run, because they passed in an earlier run of their nightly step.
    passed_earlier: usize,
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

    /// Moves the tests that did not run from passed to their own counts. Returns each with its reason.
    fn add_skips<'a>(&mut self, skips: &'a str) -> Vec<(&'a str, &'a str)> {
        let mut tests: Vec<_> = skips.lines().filter_map(|line| line.split_once('\t')).collect();
        tests.sort_unstable();
        tests.dedup_by_key(|(test, _)| *test);
        self.passed = self.passed.saturating_sub(tests.len());
        let passed_earlier = tests.iter().filter(|(_, reason)| *reason == PASSED_EARLIER).count();
        self.passed_earlier += passed_earlier;
        self.skipped += tests.len() - passed_earlier;
        tests
    }
}

impl fmt::Display for Counts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} passed, {} failed, {} skipped", self.passed, self.failed, self.skipped)?;
        if self.passed_earlier > 0 {
            write!(f, ", {} passed earlier", self.passed_earlier)?;
        }
        Ok(())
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
    use super::{Part::*, *};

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
        counts.add_skips("one-1f c\tpassed earlier\ntwo-2e c\tpassed earlier\n");
        assert_eq!(counts.to_string(), "13 passed, 3 failed, 2 skipped, 2 passed earlier");
    }

    #[test]
    fn arguments_select_runners_and_programs() {
        let select = |line: &str| {
            let selection = Selection::of(&line.split_whitespace().map(str::to_owned).collect::<Vec<_>>());
            (selection.has_binaries, selection.has_documentation, selection.needs)
        };
        assert_eq!(select(""), (true, true, vec![Program, Simulator, Libraries, Wheel, Tools]));
        assert_eq!(select("-p ika-crush name -- --test-threads=1"), (true, true, vec![]));
        assert_eq!(select("-p ika-client --doc"), (false, true, vec![]));
        assert_eq!(select("--lib"), (true, false, vec![]));
        assert_eq!(select("--test=clusters"), (true, false, vec![Program]));
        assert_eq!(select("-p ika-tests-daemons --test processes"), (true, false, vec![Program, Simulator]));
        assert_eq!(select("-p ika-tests-daemons recovery::").2, [Program]);
        assert_eq!(select("-p ika-tests-daemons recovery:: simulated").2, [Program, Simulator]);
        assert_eq!(select("-p ika-tests-daemons -E all()").2, [Program, Simulator]);
        assert_eq!(select("--package=ika-tests-compat dashboard").2, [Program, Libraries, Tools]);
        assert_eq!(select("-p ika-tests-compat python_package").2, [Program, Libraries, Wheel, Tools]);
    }
}
