//! The steps of `./dev nightly`, and the call of `./dev` that each of them is.
//!
//! Invariants
//! 1. Every test of `./dev test --long` belongs to a step.
//! 2. The seeds of a step depend only on the night.

use std::{fmt, ops::Range};

/// Days since 1970, in UTC.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Night(pub u64);

/// The seeds below this one belong to the tests and to the default of `./dev sim`.
const FRESH_SEEDS_FROM: u64 = 10_000;
/// The simulator's constant of this name. Every seed from it on has an erasure-coded pool.
const ERASURE_SEEDS_FROM: u64 = 1_000_000;
/// The seeds that each night gets. Those with pools of both kinds last for 990 nights, and then repeat.
const SEEDS_PER_NIGHT: u64 = 1_000;

/// How long each seeded test runs fresh seeds.
const SECONDS_PER_TEST: u64 = 30;

const PROCESS_PACKAGES: [&str; 3] = ["ika-tests-compat", "ika-tests-daemons", "ika-tests-operations"];
const PROCESS_BINARIES: &str = "binary(clients) | binary(processes) | binary(clusters)";
/// These CSI tests need the kernel's NBD. A test of the step `kubernetes` runs them in an emulated machine.
const GUEST_TESTS: &str = "binary(driver) & test(/^node::/)";

#[derive(Debug, Clone, Copy)]
enum Work {
    /// `./dev` with these arguments.
    Plain(&'static [&'static str]),
    /// The process tests of these modules, separated by `|`.
    Modules(&'static str),
    /// The process tests of all modules that have no step of their own.
    OtherModules,
    /// The tests that start no cluster.
    OtherTests,
    /// Every seeded test, with its usual seeds and then with fresh ones.
    TestSeeds,
    PlantedBugs,
    /// Clusters with the default fault profiles, from the night's seeds plus this offset.
    ClusterSeeds(u64),
    /// The simulator's tests, which also cover the other fault profiles, from this many of the night's seeds.
    ProfileSeeds(u64),
    /// The simulation of this service.
    ServiceSeeds(&'static str),
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Step {
    pub name: &'static str,
    work: Work,
}

/// The steps, in the order of their first run. `.github/workflows/nightly.yml` has a job for each.
pub(super) const STEPS: [Step; 18] = [
    Step { name: "situations", work: Work::Modules("situations") },
    Step { name: "upgrades", work: Work::Modules("rolling_upgrade|upgrade") },
    Step { name: "hosts", work: Work::Modules("hosts|managed_hosts|separation") },
    Step { name: "kubernetes", work: Work::Modules("kubernetes") },
    Step { name: "processes", work: Work::OtherModules },
    Step { name: "seeds", work: Work::ClusterSeeds(0) },
    Step { name: "seeds-tests", work: Work::TestSeeds },
    Step { name: "seeds-erasure", work: Work::ClusterSeeds(ERASURE_SEEDS_FROM) },
    Step { name: "seeds-block", work: Work::ServiceSeeds("block") },
    Step { name: "seeds-index", work: Work::ServiceSeeds("index") },
    Step { name: "seeds-fs", work: Work::ServiceSeeds("fs") },
    Step { name: "planted-block", work: Work::Plain(&["sim", "--planted", "--world", "block"]) },
    Step { name: "planted-index", work: Work::Plain(&["sim", "--planted", "--world", "index"]) },
    Step { name: "planted-fs", work: Work::Plain(&["sim", "--planted", "--world", "fs"]) },
    Step { name: "planted", work: Work::PlantedBugs },
    Step { name: "api", work: Work::Plain(&["check", "--api"]) },
    Step { name: "seeds-profiles", work: Work::ProfileSeeds(200) },
    Step { name: "full-counts", work: Work::OtherTests },
];

/// One call of `./dev`. It is displayed as a shell command.
#[derive(Debug)]
pub(super) struct Call {
    /// The variable that chooses the seeds, and its value.
    pub seeds: Option<(&'static str, String)>,
    pub arguments: Vec<String>,
}

impl Step {
    /// Whether the step does something else each night.
    pub fn has_fresh_seeds(&self) -> bool {
        matches!(self.work, Work::ClusterSeeds(_) | Work::ProfileSeeds(_) | Work::ServiceSeeds(_) | Work::TestSeeds)
    }

    pub fn call(&self, night: Night, threads: usize) -> Call {
        let threads = format!("--threads={threads}");
        let seeds = fresh_seeds(night);
        match self.work {
            Work::Plain(arguments) => Call::new(arguments),
            Work::Modules(modules) => process_tests(&format!("test(/^({modules})::/)")),
            Work::OtherModules => process_tests(&format!("not test(/^({})::/)", modules_with_steps().join("|"))),
            Work::OtherTests => {
                Call::new(&["test", "--long", "-E", &format!("not ({PROCESS_BINARIES} | ({GUEST_TESTS}))")])
            }
            // The tests of the module `seeds` count the seeds that they get.
            Work::TestSeeds => Call {
                seeds: Some(("IKA_FRESH_SEEDS", format!("{}:{SECONDS_PER_TEST}", night.0))),
                ..Call::new(&["test", "-E", &format!("not ({PROCESS_BINARIES} | test(/^seeds::/))")])
            },
            Work::PlantedBugs => Call::new(&["sim", "--planted", &threads]),
            Work::ClusterSeeds(offset) => {
                let seeds = format!("--seeds={}..{}", offset + seeds.start, offset + seeds.end);
                // With a file of its own, the simulator resumes within the step and tries earlier failures first.
                Call::new(&["sim", &seeds, &threads, &format!("--state=target/simulator/nightly-{}.state", self.name)])
            }
            Work::ProfileSeeds(count) => Call {
                seeds: Some(("IKA_SEEDS", format!("{}..{}", seeds.start, seeds.start + count))),
                ..Call::new(&["test", "--long", "--package=ika-tests-machines", "--test=simulation"])
            },
            Work::ServiceSeeds(world) => Call::new(&["sim", "--world", world, &format!("--seeds={seeds:?}")]),
        }
    }
}

fn fresh_seeds(night: Night) -> Range<u64> {
    let nights = (ERASURE_SEEDS_FROM - FRESH_SEEDS_FROM) / SEEDS_PER_NIGHT;
    let start = FRESH_SEEDS_FROM + night.0 % nights * SEEDS_PER_NIGHT;
    start..start + SEEDS_PER_NIGHT
}

fn modules_with_steps() -> Vec<&'static str> {
    STEPS.iter().filter_map(|step| if let Work::Modules(modules) = step.work { Some(modules) } else { None }).collect()
}

fn process_tests(filter: &str) -> Call {
    let mut call = Call::new(&["test", "--long", "-E", filter]);
    call.arguments.extend(PROCESS_PACKAGES.map(|package| format!("--package={package}")));
    call
}

impl Call {
    fn new(arguments: &[&str]) -> Self {
        Self { seeds: None, arguments: arguments.iter().map(|argument| (*argument).to_owned()).collect() }
    }
}

impl fmt::Display for Call {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some((variable, seeds)) = &self.seeds {
            write!(f, "{variable}={seeds} ")?;
        }
        f.write_str("./dev")?;
        for argument in &self.arguments {
            let quote = if argument.contains('(') { "'" } else { "" };
            write!(f, " {quote}{argument}{quote}")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    fn command(name: &str, night: u64) -> String {
        STEPS.iter().find(|step| step.name == name).unwrap().call(Night(night), 2).to_string()
    }

    #[test]
    fn every_step_is_a_valid_call_and_only_seeds_depend_on_the_night() {
        for step in STEPS {
            let arguments = ["./dev".to_owned()].into_iter().chain(step.call(Night(1), 2).arguments);
            assert!(crate::Arguments::try_parse_from(arguments).is_ok(), "{step:?}");
            assert_eq!(command(step.name, 1) != command(step.name, 2), step.has_fresh_seeds(), "{step:?}");
        }
    }

    #[test]
    fn nights_have_disjoint_seeds_that_allow_replicated_pools() {
        let mut ranges: Vec<_> = (20_000..20_990).map(|night| fresh_seeds(Night(night))).collect();
        ranges.sort_by_key(|range| range.start);
        assert!(ranges.windows(2).all(|pair| pair[0].end == pair[1].start));
        assert_eq!(ranges[0].start..ranges[989].end, FRESH_SEEDS_FROM..ERASURE_SEEDS_FROM);
        assert!(command("seeds-erasure", 1).starts_with("./dev sim --seeds=1011000..1012000 "));
        assert!(command("seeds-profiles", 1).starts_with("IKA_SEEDS=11000..11200 ./dev test --long "));
    }

    #[test]
    fn one_step_runs_the_process_tests_that_the_others_leave() {
        assert!(command("upgrades", 0).contains(" -E 'test(/^(rolling_upgrade|upgrade)::/)' "));
        let others = "situations|rolling_upgrade|upgrade|hosts|managed_hosts|separation|kubernetes";
        assert!(command("processes", 0).contains(&format!(" -E 'not test(/^({others})::/)' ")));
    }

    #[test]
    fn the_workflow_has_a_job_for_each_step() {
        let workflow = include_str!("../../../.github/workflows/nightly.yml");
        let matrix = workflow.lines().map(str::trim).skip_while(|line| *line != "step:").skip(1);
        assert_eq!(matrix.map_while(|line| line.strip_prefix("- ")).collect::<Vec<_>>(), STEPS.map(|step| step.name));
    }
}
