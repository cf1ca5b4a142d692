//! What `./dev nightly` has done, and what it does next. It does no I/O.
//!
//! Invariants
//! 1. A step counts as interrupted from its start until its end is recorded, so a crash never leaves a pass behind.
//! 2. A step that has not passed keeps its night, and so its seeds. Its next run adds to its seconds.
//! 3. The revision of an attempt is the one at which it began: no part of its result is older.
//!
//! The stored text has the name, outcome, night, seconds and revision of each step that has started, stalest first:
//!
//! ```text
//! seeds failed 20818 312 0123456789ab
//! ```

use anyhow::{Context, Result};

use super::catalog::{Night, Step};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    Interrupted,
    Failed,
    Passed,
}

impl Outcome {
    pub fn name(self) -> &'static str {
        match self {
            Self::Interrupted => "interrupted",
            Self::Failed => "failed",
            Self::Passed => "passed",
        }
    }

    fn named(name: &str) -> Option<Self> {
        [Self::Interrupted, Self::Failed, Self::Passed].into_iter().find(|outcome| outcome.name() == name)
    }
}

/// The last run of a step, with the earlier runs that it resumed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Attempt {
    step: String,
    pub outcome: Outcome,
    pub night: Night,
    pub seconds: u64,
    pub revision: String,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Record {
    /// Stalest first.
    attempts: Vec<Attempt>,
}

impl Record {
    /// Reads the result of [`Self::encode`].
    pub fn decode(text: &str) -> Result<Self> {
        let decode = |line| {
            decode_line(line)
                .with_context(|| format!("invalid line `{line}`: expected STEP OUTCOME NIGHT SECONDS REVISION"))
        };
        Ok(Self { attempts: text.lines().map(decode).collect::<Result<_>>()? })
    }

    pub fn encode(&self) -> String {
        let mut text = String::new();
        for Attempt { step, outcome, night, seconds, revision } in &self.attempts {
            text += &format!("{step} {} {} {seconds} {revision}\n", outcome.name(), night.0);
        }
        text
    }

    /// Sorts steps by staleness. A step that has never started has none, and sorts first.
    pub fn position(&self, step: &Step) -> Option<usize> {
        self.attempts.iter().position(|attempt| attempt.step == step.name)
    }

    pub fn attempt(&self, step: &Step) -> Option<&Attempt> {
        self.position(step).map(|index| &self.attempts[index])
    }

    /// The attempt that the next run of a step resumes.
    pub fn unfinished(&self, step: &Step) -> Option<&Attempt> {
        self.attempt(step).filter(|last| last.outcome != Outcome::Passed)
    }

    /// The night with which a step must run, or `None` if a run would only repeat its pass.
    pub fn plan(&self, step: &Step, tonight: Night, revision: &str) -> Option<Night> {
        match self.attempt(step) {
            None => Some(tonight),
            Some(last) if last.outcome != Outcome::Passed => Some(last.night),
            Some(last) => {
                (last.revision != revision || (step.has_fresh_seeds() && last.night != tonight)).then_some(tonight)
            }
        }
    }

    pub fn forget(&mut self, step: &Step) {
        self.attempts.retain(|attempt| attempt.step != step.name);
    }

    /// Returns the seconds of the earlier runs that this one resumes.
    pub fn start(&mut self, step: &Step, night: Night, revision: &str) -> u64 {
        let (seconds, revision) = self.unfinished(step).map_or((0, revision), |last| (last.seconds, &last.revision));
        let revision = revision.to_owned();
        self.forget(step);
        let attempt = Attempt { step: step.name.to_owned(), outcome: Outcome::Interrupted, night, seconds, revision };
        self.attempts.insert(0, attempt);
        seconds
    }

    pub fn update(&mut self, step: &Step, outcome: Outcome, seconds: u64) {
        let index = self.position(step).expect("the step has started");
        (self.attempts[index].outcome, self.attempts[index].seconds) = (outcome, seconds);
    }

    /// Lets all other steps run before this one.
    pub fn move_last(&mut self, step: &Step) {
        self.attempts.sort_by_key(|attempt| attempt.step == step.name);
    }
}

fn decode_line(line: &str) -> Option<Attempt> {
    let [step, outcome, night, seconds, revision] = line.split(' ').collect::<Vec<_>>()[..] else { return None };
    let (outcome, night, seconds) = (Outcome::named(outcome)?, Night(night.parse().ok()?), seconds.parse().ok()?);
    Some(Attempt { step: step.to_owned(), outcome, night, seconds, revision: revision.to_owned() })
}

#[cfg(test)]
mod tests {
    use super::{super::catalog::STEPS, *};

    fn step(name: &str) -> &'static Step {
        STEPS.iter().find(|step| step.name == name).unwrap()
    }

    /// The record that the next run reads after a step of night 7.
    fn stored_after(name: &str, outcome: Option<Outcome>) -> Record {
        let mut record = Record::default();
        record.start(step(name), Night(7), "abc");
        if let Some(outcome) = outcome {
            record.update(step(name), outcome, 60);
        }
        let stored = Record::decode(&record.encode()).unwrap();
        assert_eq!(stored, record);
        stored
    }

    #[test]
    fn a_step_that_passed_is_done_for_its_revision_only() {
        let mut record = stored_after("api", Some(Outcome::Passed));
        assert_eq!(record.encode(), "api passed 7 60 abc\n");
        assert_eq!(record.plan(step("api"), Night(8), "abc"), None);
        assert_eq!(record.plan(step("hosts"), Night(8), "abc"), Some(Night(8)));
        assert_eq!(record.plan(step("api"), Night(8), "ab"), Some(Night(8)));
        record.forget(step("api"));
        assert_eq!(record.plan(step("api"), Night(8), "abc"), Some(Night(8)));
    }

    #[test]
    fn seeds_are_renewed_each_night_unless_they_failed_or_were_interrupted() {
        let passed = stored_after("seeds", Some(Outcome::Passed));
        assert_eq!(passed.plan(step("seeds"), Night(7), "abc"), None);
        assert_eq!(passed.plan(step("seeds"), Night(8), "abc"), Some(Night(8)));
        for outcome in [None, Some(Outcome::Interrupted), Some(Outcome::Failed)] {
            assert_eq!(stored_after("seeds", outcome).plan(step("seeds"), Night(8), "abc"), Some(Night(7)));
        }
    }

    #[test]
    fn starting_a_step_withdraws_its_earlier_pass() {
        let mut record = stored_after("seeds", Some(Outcome::Passed));
        record.start(step("seeds"), Night(8), "abc");
        assert_eq!(record.encode(), "seeds interrupted 8 0 abc\n");
    }

    #[test]
    fn a_resumed_step_keeps_its_seconds_and_its_revision() {
        for outcome in [Outcome::Interrupted, Outcome::Failed] {
            let mut record = stored_after("hosts", Some(outcome));
            assert_eq!(record.start(step("hosts"), Night(7), "later"), 60);
            assert_eq!(record.encode(), "hosts interrupted 7 60 abc\n");
        }
    }

    #[test]
    fn a_damaged_line_is_refused() {
        for line in ["api passed 7 60", "api fine 7 60 a", "api passed x 60 a", "api passed 7 60 a 1"] {
            let error = Record::decode(line).unwrap_err();
            assert!(error.to_string().contains(line), "{error}");
        }
    }
}
