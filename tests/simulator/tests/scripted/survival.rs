//! Obtains each verdict of `protection` from the primary's report, causes the failure, and checks the data.

use std::{collections::BTreeMap, time::Duration};

use protection::{Copies, Topology, Verdict};
use tests_machines::Script;
use types::{OsdId, PoolId, Seed, SeededRandom};
use wire::PgStateFlags;

/// Longer than peering, the read lease and the recovery of a few objects.
const QUIET: Duration = Duration::from_secs(20);
const FAILURES_PER_SEED: usize = 4;

struct Trial {
    seed: u64,
    random: SeededRandom,
    script: Script,
    written: BTreeMap<String, String>,
}

impl Trial {
    fn new(seed: u64) -> Self {
        let mut script = match seed % 5 {
            0 => Script::replicated(2),
            1 | 2 => Script::replicated(3),
            3 => Script::erasure(2, 1),
            _ => Script::erasure(2, 2),
        };
        if seed % 5 == 2 {
            script.command("osd pool set p min_size 2");
        }
        Self { seed, random: SeededRandom::new(Seed(seed)), script, written: BTreeMap::new() }
    }

    fn index(&mut self, length: usize) -> usize {
        usize::try_from(self.random.below(length as u64)).expect("it is below a length")
    }

    fn settle(&mut self) {
        self.script.pass(QUIET);
        self.script.wait_until(|script| Copies::is_conclusive(script.state()));
    }

    /// One write leaves one object to recover; thirty outrun the log, so that a backfill follows.
    fn write(&mut self) {
        let count = [1, 2, 30][self.index(3)];
        for _ in 0..count {
            let name = format!("o{}", self.random.below(6));
            let data = self.random.draw().to_string();
            self.script.write(&name, data.clone());
            self.written.insert(name, data);
        }
    }

    fn check_data(&mut self) {
        for (name, data) in &self.written {
            assert_eq!(self.script.read(name), Ok(data.clone().into()), "seed {}: {name}", self.seed);
        }
    }

    fn set_copying(&mut self, is_allowed: bool) {
        for flag in ["norecover", "nobackfill"] {
            self.script.command(&format!("osd {} {flag}", if is_allowed { "unset" } else { "set" }));
        }
    }

    /// Fails one or two OSDs. Returns the verdict that was given before, and whether the PG was clean.
    fn fail(&mut self) -> (Verdict, bool) {
        self.settle();
        let report = self.script.primary().expect("a settled PG has a primary").statistics();
        let pool = self.script.map().pools[&PoolId(1)].clone();
        let mut victims: Vec<OsdId> = self.script.acting();
        let count = if self.random.below(3) == 0 { 2 } else { 1 };
        while victims.len() > count {
            victims.remove(self.index(victims.len()));
        }
        let verdict = Copies::reported(&pool, &report).verdict(&Topology::default(), |osd| victims.contains(&osd));
        if verdict >= Verdict::LosesNothing {
            victims.iter().for_each(|osd| self.script.kill(*osd));
            self.set_copying(true);
            if verdict == Verdict::LosesNothing && pool.erasure().is_none() {
                self.script.command("osd pool set p min_size 1");
            }
            self.settle();
            self.check_data();
        }
        if verdict == Verdict::KeepsServing {
            self.write();
            self.set_copying(false);
            self.bring_back(&victims);
        }
        (verdict, report.state.contains(PgStateFlags::CLEAN))
    }

    /// Leaves each OSD down, lets it return with old data, or replaces it by an empty one.
    fn bring_back(&mut self, victims: &[OsdId]) {
        for osd in victims {
            match self.random.below(4) {
                0 => {}
                1 => self.script.command(&format!("osd out {osd} --yes-i-really-mean-it")),
                _ => self.script.restart(*osd),
            }
        }
    }
}

#[test]
fn each_verdict_holds_when_its_failure_happens() {
    let mut seen = BTreeMap::new();
    tests_kit::for_each_seed(0..tests_kit::count(25, 2000), |Seed(seed)| {
        let mut trial = Trial::new(seed);
        trial.settle();
        trial.write();
        for _ in 0..FAILURES_PER_SEED {
            let outcome = trial.fail();
            *seen.entry(outcome).or_insert(0) += 1;
            if outcome.0 != Verdict::KeepsServing {
                break;
            }
        }
    });
    let is_replay = seen.values().sum::<usize>() <= FAILURES_PER_SEED;
    assert!(is_replay || seen.len() == 6, "three verdicts, each on clean and on other PGs: {seen:?}");
}
