//! The simulator program, which `ika sim`, `./dev sim` and `./dev replay` run.

mod arguments;
#[cfg(feature = "simulation")]
mod planted;

use std::{
    cell::RefCell,
    io::{BufRead, stdin},
    process::ExitCode,
    rc::Rc,
    time::{Duration, Instant},
};

use clap::Parser;
use nix::time::{ClockId, clock_gettime};
use tests_machines::{Campaign, Coverage, Crossing, Profile, Progress, Recorder, describe_at, run_until};
use tikv_jemallocator::Jemalloc;
use types::{Seed, Time};

use arguments::{Command, Planted, Replay, Run};

/// The latest simulated time that `--until` can select. Later values would overflow the clock.
const UNTIL_MAX: Duration = Duration::from_secs(1_000_000_000);

/// The product's own (docs/internals/tuning.md#allocator): a sixth of the simulator's time went into the C library's.
#[global_allocator]
static ALLOCATOR: Jemalloc = Jemalloc;

fn main() -> ExitCode {
    let outcome = match Command::parse() {
        Command::Run(options) if options.coverage => measure_coverage(options),
        Command::Run(options) => Ok(run(options)),
        Command::Planted(options) => find_planted_bugs(&options),
        Command::Replay(options) => Ok(replay(options)),
    };
    outcome.unwrap_or_else(|message| {
        eprintln!("sim: {message}");
        ExitCode::from(2)
    })
}

fn run(options: Run) -> ExitCode {
    let begun = now();
    let Run { common, seeds, minutes, .. } = options;
    let campaign = Campaign { seeds, profile: common.profile, threads: common.threads, state: common.state() };
    let progress = campaign.run(
        processor_time,
        || minutes.is_some_and(|minutes| begun.elapsed().as_secs() / 60 >= minutes),
        |progress, failure| {
            if let Some((seed, reason)) = failure {
                let profile = campaign.profile_of(seed).name;
                println!("FAILED seed {seed} ({profile}): {}", reason.lines().next().unwrap_or_default());
                println!("       ./dev replay {seed} --profile {profile}");
            } else {
                println!("{}", summary(progress));
            }
        },
    );
    println!("{}", summary(&progress));
    for (fault, count) in &progress.report.faults {
        println!("{count:>10} {fault:?}");
    }
    println!("limits crossed:");
    for crossing in Crossing::ALL {
        println!("{:>10} {crossing:?}", progress.report.crossings.get(&crossing).unwrap_or(&0));
    }
    if !progress.failed.is_empty() {
        println!("failed: {:?}", progress.failed.keys().collect::<Vec<_>>());
        return ExitCode::FAILURE;
    }
    let is_complete = campaign.seeds.clone().all(|seed| progress.passed.contains(&seed));
    println!("{}", if is_complete { "all seeds passed" } else { "stopped before all seeds had run" });
    ExitCode::SUCCESS
}

#[cfg(feature = "simulation")]
fn find_planted_bugs(options: &Planted) -> Result<ExitCode, String> {
    let bugs = if options.bug.is_empty() {
        planted::Bug::all().collect()
    } else {
        let named = |name: &String| planted::named(name).ok_or_else(|| format!("unknown planted bug `{name}`"));
        options.bug.iter().map(named).collect::<Result<_, _>>()?
    };
    let Planted { common, seeds_max, .. } = options;
    let plan = planted::Plan {
        bugs,
        seeds_max: *seeds_max,
        profile: common.profile,
        threads: common.threads,
        state: common.state(),
    };
    Ok(if plan.carry_out() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

#[cfg(not(feature = "simulation"))]
fn find_planted_bugs(_: &Planted) -> Result<ExitCode, String> {
    Err("this build has no planted bugs; use ./dev sim --planted".to_owned())
}

/// Counts which PG state handled which event.
fn measure_coverage(options: Run) -> Result<ExitCode, String> {
    if !cfg!(feature = "simulation") {
        return Err("this build does not record coverage; use ./dev sim --coverage".to_owned());
    }
    let table = Rc::new(RefCell::new(Coverage::new()));
    for seed in options.seeds {
        let profile = options.common.profile.unwrap_or_else(|| Profile::of_seed(seed));
        let recorder = Recorder::coverage(Rc::clone(&table));
        if let Err(reason) = run_until(Seed(seed), profile, recorder, Time::FAR_FUTURE) {
            println!("FAILED seed {seed} ({}): {}", profile.name, reason.lines().next().unwrap_or_default());
        }
    }
    print!("{}", render_coverage(&table.borrow()));
    Ok(ExitCode::SUCCESS)
}

fn replay(options: Replay) -> ExitCode {
    let Replay { seed, profile, until, pg, object, pause_at, mut step } = options;
    let profile = profile.unwrap_or_else(|| Profile::of_seed(seed));
    let seed = Seed(seed);
    let until = until.map_or(Time::FAR_FUTURE, |until| Time::ZERO + until.min(UNTIL_MAX));
    // Every message about an object contains its name, so a pool prefix is not needed.
    let object = object.map(|text| text.rsplit('/').next().unwrap_or(&text).to_owned());
    let wanted: Vec<String> = pg.map(|pg| format!("{pg} ")).into_iter().chain(object).collect();
    let reader = move |at: Time, line: &str| {
        let is_breakpoint = pause_at.as_ref().is_some_and(|text| line.contains(text.as_str()));
        let is_wanted = wanted.is_empty() || wanted.iter().any(|text| line.contains(text.as_str()));
        if is_wanted || is_breakpoint {
            println!("{at} {line}");
        }
        if is_breakpoint || step && is_wanted {
            eprint!("[Enter: next, c: continue] ");
            let mut input = String::new();
            let read = stdin().lock().read_line(&mut input);
            step = matches!(read, Ok(bytes) if bytes > 0) && !input.trim().starts_with('c');
        }
    };
    let outcome = run_until(seed, profile, Recorder::reader(reader), until);
    if let Some(pg) = pg {
        for line in describe_at(seed, profile, until, pg) {
            println!("{line}");
        }
    }
    match outcome {
        Ok(report) => {
            let seconds = report.virtual_time.as_secs_f64();
            println!("seed {seed} of profile {} at {seconds:.3} s: {report:?}", profile.name);
            ExitCode::SUCCESS
        }
        Err(reason) => {
            println!("seed {seed} of profile {} fails: {reason}", profile.name);
            ExitCode::FAILURE
        }
    }
}

fn summary(progress: &Progress) -> String {
    let report = &progress.report;
    let (spent, virtual_time) = (progress.spent.as_secs_f64().max(1e-9), report.virtual_time.as_secs_f64());
    format!(
        "{} seeds passed, {} failed: {:.1} simulated hours, {} operations, {} direct reads, {} fallbacks, \
         {} faults, {} events; {:.0} events per CPU second, {:.0} times faster than real time",
        progress.passed.len(),
        progress.failed.len(),
        virtual_time / 3600.0,
        report.operations,
        report.direct_reads,
        report.direct_read_fallbacks,
        report.faults.values().sum::<u64>(),
        report.events,
        report.events as f64 / spent,
        virtual_time / spent,
    )
}

fn render_coverage(table: &Coverage) -> String {
    let mut states: Vec<&str> = table.keys().map(|(state, _)| *state).collect();
    let mut events: Vec<&str> = table.keys().map(|(_, event)| event.as_str()).collect();
    states.sort_unstable();
    states.dedup();
    events.sort_unstable();
    events.dedup();
    let mut text = format!("{:24}", "");
    for state in &states {
        text += &format!("{state:>11}");
    }
    let mut never = Vec::new();
    for event in &events {
        text += &format!("\n{event:24}");
        for state in &states {
            match table.get(&(*state, (*event).to_owned())) {
                Some(count) => text += &format!("{count:>11}"),
                None => {
                    text += &format!("{:>11}", ".");
                    never.push(format!("{state} x {event}"));
                }
            }
        }
    }
    let cells = states.len() * events.len();
    text += &format!("\n{} of {cells} cells visited; not visited: {}\n", cells - never.len(), never.join(", "));
    text
}

#[expect(clippy::disallowed_methods, reason = "a tool that says how fast it is")]
fn now() -> Instant {
    Instant::now()
}

/// What this thread has used of a processor: others on the machine do not make the simulator slower in this figure.
fn processor_time() -> Duration {
    clock_gettime(ClockId::CLOCK_THREAD_CPUTIME_ID).map_or(Duration::ZERO, Duration::from)
}
