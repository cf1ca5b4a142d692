//! Which seeds a randomised test runs, and how its failure is replayed.
//!
//! `IKA_SEED=7` runs one seed, `IKA_SEEDS=0..5000` a range, neither the test's own default. A seed that failed is
//! remembered beside the test binary and runs first the next time, until it passes.
//!
//! With `IKA_FRESH_SEEDS=NIGHT:SECONDS`, a test continues after its own seeds, for that long, with seeds of that night.

use std::{
    env,
    ops::Range,
    panic::resume_unwind,
    path::PathBuf,
    sync::{
        Mutex,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

use types::Seed;

/// The distance between the fresh seeds of one night, and so the number of nights after which they repeat. It is a
/// prime, because simulations choose their faults by remainders of the seed.
const FRESH_STRIDE: u64 = 997;
/// The distance from the end of a test's own seeds to its fresh ones.
const FRESH_OFFSET: u64 = 10_000;

/// How much a test does: the first number in an ordinary run, the second in a long one (`./dev test --long`).
#[must_use]
pub fn count(usual: u64, long: u64) -> u64 {
    if env::var_os("IKA_LONG").is_some() { long } else { usual }
}

/// Runs the test body once per seed, in order; a failing seed's panic ends the test after its replay line is printed.
///
/// `defaults` are the seeds of an ordinary run.
pub fn for_each_seed(defaults: Range<u64>, mut run: impl FnMut(Seed)) {
    let test = Test::current();
    for seed in test.seeds(defaults) {
        let failure = FailureNotice { test: &test, seed };
        run(seed);
        failure.withdraw();
    }
}

/// As [`for_each_seed`], on as many threads as the machine has cores. Each seed still runs on one thread.
pub fn for_each_seed_in_parallel(defaults: Range<u64>, run: impl Fn(Seed) + Sync) {
    let test = Test::current();
    let seeds = Mutex::new(test.seeds(defaults));
    let next = || seeds.lock().expect("choosing a seed does not panic").next();
    let failed = AtomicBool::new(false);
    let work = || {
        while !failed.load(Ordering::Relaxed) {
            let Some(seed) = next() else { return };
            let failure = FailureNotice { test: &test, seed };
            // The flag goes up before the seed runs on, so that a panic leaves it up and the others stop.
            let flag = RaiseOnPanic(&failed);
            run(seed);
            drop(flag);
            failure.withdraw();
        }
    };
    let threads = thread::available_parallelism().map_or(1, usize::from);
    let outcome = thread::scope(|scope| {
        let workers: Vec<_> = (0..threads).map(|_| scope.spawn(work)).collect();
        workers.into_iter().map(|worker| worker.join()).filter_map(Result::err).next()
    });
    if let Some(panic) = outcome {
        resume_unwind(panic);
    }
}

struct RaiseOnPanic<'a>(&'a AtomicBool);

impl Drop for RaiseOnPanic<'_> {
    fn drop(&mut self) {
        if thread::panicking() {
            self.0.store(true, Ordering::Relaxed);
        }
    }
}

/// The test that is running: cargo names the package, the harness names the thread after the test.
struct Test {
    package: String,
    name: String,
}

impl Test {
    fn current() -> Self {
        Self {
            package: env::var("CARGO_PKG_NAME").unwrap_or_else(|_| "PACKAGE".to_owned()),
            name: thread::current().name().unwrap_or("").to_owned(),
        }
    }

    fn seeds(&self, defaults: Range<u64>) -> impl Iterator<Item = Seed> + Send {
        let one = env::var("IKA_SEED").ok();
        let range = env::var("IKA_SEEDS").ok();
        let asked = chosen_range(one.as_deref(), range.as_deref()).unwrap_or_else(|sentence| panic!("{sentence}"));
        let remembered = if asked.is_none() { self.remembered() } else { Vec::new() };
        let range = asked.unwrap_or(defaults);
        println!("{} {}: seeds {}..{}, first {remembered:?}", self.package, self.name, range.start, range.end);
        let fresh = env::var("IKA_FRESH_SEEDS").ok().map(|text| fresh_seeds(&text, range.end));
        let first = remembered.clone();
        let rest = range.filter(move |seed| !remembered.contains(seed));
        first.into_iter().chain(rest).chain(fresh.into_iter().flatten()).map(Seed)
    }

    fn memory_path(&self) -> Option<PathBuf> {
        let folder = crate::profile_directory().ok()?.join("failed-seeds");
        let file: String =
            self.name.chars().map(|letter| if letter.is_ascii_alphanumeric() { letter } else { '-' }).collect();
        Some(folder.join(format!("{}-{file}", self.package)))
    }

    fn remembered(&self) -> Vec<u64> {
        let text = self.memory_path().and_then(|path| std::fs::read_to_string(path).ok()).unwrap_or_default();
        text.lines().filter_map(|line| line.parse().ok()).collect()
    }

    fn remember(&self, seed: Seed) {
        let mut seeds = self.remembered();
        if !seeds.contains(&seed.0) {
            seeds.push(seed.0);
            self.write_memory(&seeds);
        }
    }

    fn forget(&self, seed: Seed) {
        let mut seeds = self.remembered();
        if seeds.contains(&seed.0) {
            seeds.retain(|other| *other != seed.0);
            self.write_memory(&seeds);
        }
    }

    fn write_memory(&self, seeds: &[u64]) {
        let Some(path) = self.memory_path() else { return };
        let text: String = seeds.iter().map(|seed| format!("{seed}\n")).collect();
        let folder = path.parent().map_or(Ok(()), std::fs::create_dir_all);
        if let Err(error) = folder.and_then(|()| std::fs::write(&path, text)) {
            eprintln!("the failed seeds could not be kept in {}: {error}", path.display());
        }
    }
}

/// Prints the replay line when it is dropped by a panic.
struct FailureNotice<'a> {
    test: &'a Test,
    seed: Seed,
}

impl FailureNotice<'_> {
    fn withdraw(self) {
        self.test.forget(self.seed);
    }
}

impl Drop for FailureNotice<'_> {
    fn drop(&mut self) {
        if thread::panicking() {
            let Test { package, name } = self.test;
            println!(
                "seed {} failed; replay: IKA_SEED={} cargo test -p {package} {name} -- --nocapture",
                self.seed, self.seed
            );
            self.test.remember(self.seed);
        }
    }
}

/// The seeds of `NIGHT:SECONDS`. The time counts from the first of them, which always runs.
#[expect(clippy::disallowed_methods, reason = "the budget is in real time, and each seed stays deterministic")]
fn fresh_seeds(text: &str, own_end: u64) -> impl Iterator<Item = u64> + use<> {
    let parsed = text.split_once(':').and_then(|(night, seconds)| night.parse::<u64>().ok().zip(seconds.parse().ok()));
    let (night, seconds) = parsed.unwrap_or_else(|| panic!("invalid IKA_FRESH_SEEDS `{text}`: expected NIGHT:SECONDS"));
    let first = own_end + FRESH_OFFSET + night % FRESH_STRIDE;
    let mut begun = None;
    (0..u64::MAX).map(move |index| first + index * FRESH_STRIDE).take_while(move |seed| {
        begun.get_or_insert_with(Instant::now).elapsed() < Duration::from_secs(seconds) || *seed == first
    })
}

/// The seeds that the environment asks for, if it does.
fn chosen_range(one: Option<&str>, range: Option<&str>) -> Result<Option<Range<u64>>, String> {
    if let Some(text) = one {
        let seed: u64 = text.parse().map_err(|_| format!("IKA_SEED is `{text}`; it would be a number like 7"))?;
        let end = seed.checked_add(1).ok_or("IKA_SEED must be below 18446744073709551615")?;
        return Ok(Some(seed..end));
    }
    let Some(text) = range else { return Ok(None) };
    let refuse = || format!("IKA_SEEDS is `{text}`; it would be a range like 0..1000 that is not empty");
    let (begin, end) = text.split_once("..").ok_or_else(refuse)?;
    let range = begin.parse().map_err(|_| refuse())?..end.parse().map_err(|_| refuse())?;
    if range.is_empty() { Err(refuse()) } else { Ok(Some(range)) }
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeSet, panic::catch_unwind};

    use super::*;

    #[test]
    fn the_environment_chooses_one_seed_or_a_range() {
        assert_eq!(chosen_range(None, None), Ok(None));
        assert_eq!(chosen_range(Some("7"), None), Ok(Some(7..8)));
        assert_eq!(chosen_range(Some("7"), Some("1..9")), Ok(Some(7..8)));
        assert_eq!(chosen_range(None, Some("1..9")), Ok(Some(1..9)));
        for wrong in ["", "5", "9..1", "3..3", "a..b"] {
            assert!(chosen_range(None, Some(wrong)).unwrap_err().contains("0..1000"), "{wrong}");
        }
        assert!(chosen_range(Some("x"), None).is_err());
        assert!(chosen_range(Some("18446744073709551615"), None).is_err());
    }

    #[test]
    fn parallel_runs_take_every_seed_once() {
        let seen = Mutex::new(Vec::new());
        for_each_seed_in_parallel(0..100, |seed| seen.lock().unwrap().push(seed.0));
        let seen = seen.into_inner().unwrap();
        assert_eq!(seen.len(), seen.iter().collect::<BTreeSet<_>>().len());
        if env::var_os("IKA_SEED").is_none() && env::var_os("IKA_SEEDS").is_none() {
            assert_eq!(seen.len(), 100);
        }
    }

    #[test]
    fn a_failed_seed_is_remembered_until_it_passes() {
        if env::var_os("IKA_SEED").is_some() || env::var_os("IKA_SEEDS").is_some() {
            return;
        }
        let failing = catch_unwind(|| for_each_seed_in_parallel(10..20, |seed| assert!(seed.0 != 17, "planted")));
        assert!(failing.is_err());
        let mut order = Vec::new();
        for_each_seed(10..20, |seed| order.push(seed.0));
        assert_eq!(order[..3], [17, 10, 11]);
        assert_eq!(order.len(), 10);
        order.clear();
        for_each_seed(10..20, |seed| order.push(seed.0));
        assert_eq!(order[0], 10);
    }

    #[test]
    fn each_night_has_its_own_seeds_until_its_time_is_up() {
        let nights = (20_000..20_000 + FRESH_STRIDE).flat_map(|night| fresh_seeds(&format!("{night}:999"), 40).take(5));
        assert!(nights.collect::<BTreeSet<_>>().into_iter().eq(10_040..10_040 + 5 * FRESH_STRIDE));
        assert_eq!(fresh_seeds("3:0", 40).collect::<Vec<_>>(), [10_043]);
    }
}
