//! What `./dev nightly` has done at one revision, and what is left. It does no I/O.
//!
//! Invariants
//! 1. A step counts as interrupted from its start until its end is recorded, so a crash never leaves a pass behind.
//! 2. A step that has not passed keeps its night, and so its seeds. Its next run adds to its seconds.
//!
//! The stored text has the revision, and then the name, outcome, night and seconds of each step that has started:
//!
//! ```text
//! revision 0123456789ab
//! seeds failed 20818 312
//! ```

use std::collections::BTreeMap;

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
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Attempt {
    pub outcome: Outcome,
    pub night: Night,
    pub seconds: u64,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Record {
    revision: String,
    attempts: BTreeMap<String, Attempt>,
}

impl Record {
    pub fn new(revision: &str) -> Self {
        Self { revision: revision.to_owned(), attempts: BTreeMap::new() }
    }

    /// Reads the result of [`Self::encode`]. The text of another revision gives an empty record.
    pub fn decode(text: &str, revision: &str) -> Result<Self> {
        let mut record = Self::new(revision);
        let mut lines = text.lines();
        if lines.next().and_then(|line| line.strip_prefix("revision ")) != Some(revision) {
            return Ok(record);
        }
        for line in lines {
            let (name, attempt) = decode_line(line)
                .with_context(|| format!("invalid line `{line}`: expected STEP OUTCOME NIGHT SECONDS"))?;
            record.attempts.insert(name.to_owned(), attempt);
        }
        Ok(record)
    }

    pub fn encode(&self) -> String {
        let mut text = format!("revision {}\n", self.revision);
        for (name, Attempt { outcome, night, seconds }) in &self.attempts {
            text += &format!("{name} {} {} {seconds}\n", outcome.name(), night.0);
        }
        text
    }

    pub fn revision(&self) -> &str {
        &self.revision
    }

    pub fn attempt(&self, step: &Step) -> Option<Attempt> {
        self.attempts.get(step.name).copied()
    }

    /// The attempt that the next run of a step resumes. It has the same revision and night as that run.
    pub fn unfinished(&self, step: &Step) -> Option<Attempt> {
        self.attempt(step).filter(|last| last.outcome != Outcome::Passed)
    }

    /// The night with which a step must run, or `None` if it is done.
    pub fn plan(&self, step: &Step, tonight: Night) -> Option<Night> {
        match self.attempt(step) {
            None => Some(tonight),
            Some(last) if last.outcome != Outcome::Passed => Some(last.night),
            Some(last) => (step.has_fresh_seeds() && last.night != tonight).then_some(tonight),
        }
    }

    pub fn forget(&mut self, step: &Step) {
        self.attempts.remove(step.name);
    }

    /// Returns the seconds of the earlier runs that this one resumes.
    pub fn start(&mut self, step: &Step, night: Night) -> u64 {
        let seconds = self.unfinished(step).map_or(0, |last| last.seconds);
        self.attempts.insert(step.name.to_owned(), Attempt { outcome: Outcome::Interrupted, night, seconds });
        seconds
    }

    pub fn update(&mut self, step: &Step, outcome: Outcome, seconds: u64) {
        let attempt = self.attempts.get_mut(step.name).expect("the step has started");
        *attempt = Attempt { outcome, seconds, ..*attempt };
    }
}

fn decode_line(line: &str) -> Option<(&str, Attempt)> {
    let [name, outcome, night, seconds] = line.split(' ').collect::<Vec<_>>()[..] else { return None };
    let night = Night(night.parse().ok()?);
    Some((name, Attempt { outcome: Outcome::named(outcome)?, night, seconds: seconds.parse().ok()? }))
}

#[cfg(test)]
mod tests {
    use super::{super::catalog::STEPS, *};

    fn step(name: &str) -> &'static Step {
        STEPS.iter().find(|step| step.name == name).unwrap()
    }

    /// The record that the next run reads after a step of night 7.
    fn stored_after(name: &str, outcome: Option<Outcome>) -> Record {
        let mut record = Record::new("abc");
        record.start(step(name), Night(7));
        if let Some(outcome) = outcome {
            record.update(step(name), outcome, 60);
        }
        let stored = Record::decode(&record.encode(), "abc").unwrap();
        assert_eq!(stored, record);
        stored
    }

    #[test]
    fn a_step_that_passed_is_done_for_its_revision_only() {
        let mut record = stored_after("api", Some(Outcome::Passed));
        assert_eq!(record.encode(), "revision abc\napi passed 7 60\n");
        assert_eq!(record.plan(step("api"), Night(8)), None);
        assert_eq!(record.plan(step("hosts"), Night(8)), Some(Night(8)));
        assert_eq!(Record::decode(&record.encode(), "ab").unwrap().plan(step("api"), Night(8)), Some(Night(8)));
        record.forget(step("api"));
        assert_eq!(record.plan(step("api"), Night(8)), Some(Night(8)));
    }

    #[test]
    fn seeds_are_renewed_each_night_unless_they_failed_or_were_interrupted() {
        let passed = stored_after("seeds", Some(Outcome::Passed));
        assert_eq!(passed.plan(step("seeds"), Night(7)), None);
        assert_eq!(passed.plan(step("seeds"), Night(8)), Some(Night(8)));
        for outcome in [None, Some(Outcome::Interrupted), Some(Outcome::Failed)] {
            assert_eq!(stored_after("seeds", outcome).plan(step("seeds"), Night(8)), Some(Night(7)));
        }
    }

    #[test]
    fn starting_a_step_withdraws_its_earlier_pass() {
        let mut record = stored_after("seeds", Some(Outcome::Passed));
        record.start(step("seeds"), Night(8));
        assert_eq!(record.encode(), "revision abc\nseeds interrupted 8 0\n");
    }

    #[test]
    fn a_resumed_step_keeps_its_seconds() {
        for outcome in [Outcome::Interrupted, Outcome::Failed] {
            let mut record = stored_after("hosts", Some(outcome));
            assert_eq!(record.start(step("hosts"), Night(7)), 60);
            assert_eq!(record.encode(), "revision abc\nhosts interrupted 7 60\n");
        }
    }

    #[test]
    fn a_damaged_line_is_refused() {
        for line in ["api passed 7", "api fine 7 60", "api passed x 60", "api passed 7 60 1"] {
            let error = Record::decode(&format!("revision abc\n{line}\n"), "abc").unwrap_err();
            assert!(error.to_string().contains(line), "{error}");
        }
    }
}
