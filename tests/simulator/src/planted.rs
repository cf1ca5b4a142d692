//! How many seeds each planted bug survives: the evidence that the simulator would have found something.
//!
//! In rounds, so that what is found quickly is known soon, and in as many sittings as it takes: what was tried at a revision
//! is kept in a file. A bug counts as found when a seed fails with it and passes without it.

use std::{
    collections::{BTreeMap, VecDeque},
    fmt::{self, Write as _},
    fs,
    path::PathBuf,
    sync::Mutex,
    thread,
};

use tests_machines::{ERASURE_SEEDS_FROM, Profile, directed, run_script, run_silently};
use types::{
    Seed,
    simulation::{self, Bug as ProtocolBug, SituationBug},
};

/// Up to which seed every bug is tried before any is tried further.
const ROUNDS: [u64; 6] = [3, 12, 50, 250, 1_000, u64::MAX];

/// A bug of either registry.
#[derive(Clone, Copy)]
pub(crate) enum Bug {
    Protocol(ProtocolBug),
    Situation(SituationBug),
}

impl fmt::Debug for Bug {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Protocol(bug) => bug.fmt(f),
            Self::Situation(bug) => bug.fmt(f),
        }
    }
}

impl Bug {
    pub fn all() -> impl Iterator<Item = Self> {
        ProtocolBug::ALL
            .iter()
            .copied()
            .map(Self::Protocol)
            .chain(SituationBug::ALL.iter().copied().map(Self::Situation))
    }

    fn site(self) -> &'static str {
        match self {
            Self::Protocol(bug) => bug.site(),
            Self::Situation(bug) => bug.site(),
        }
    }

    fn description(self) -> &'static str {
        match self {
            Self::Protocol(bug) => bug.description(),
            Self::Situation(bug) => bug.description(),
        }
    }

    fn set_planted(self, is_planted: bool) {
        match self {
            Self::Protocol(bug) => simulation::plant(is_planted.then_some(bug)),
            Self::Situation(bug) => SituationBug::plant(is_planted.then_some(bug)),
        }
    }

    /// The script that runs before the first seed.
    fn script(self) -> Option<fn()> {
        Some(match self {
            Self::Protocol(ProtocolBug::OldTargetAccepted) => {
                directed::a_request_of_an_earlier_interval_does_not_overtake_a_refused_one
            }
            Self::Protocol(ProtocolBug::WrongBytesTaken) => {
                directed::a_client_rejects_corrupt_bytes_that_it_has_offered_to_check
            }
            Self::Protocol(ProtocolBug::AnyVersionGiven) => directed::an_outdated_replica_is_no_source_for_a_pull,
            Self::Protocol(
                ProtocolBug::LeaseIgnored
                | ProtocolBug::LeaseCountedFromReceipt
                | ProtocolBug::LeaseForgottenAtStart
                | ProtocolBug::PriorLeaseIgnored
                | ProtocolBug::DeathAssumed,
            ) => directed::the_lease_of_a_frozen_primary_ends_before_its_successor_writes,
            Self::Protocol(
                ProtocolBug::TrimmedAnswersForgotten
                | ProtocolBug::AnswersForgottenAtStart
                | ProtocolBug::RememberedAnswersNotCopied
                | ProtocolBug::SplitForgetsAnswers
                | ProtocolBug::MergeForgetsAnswers,
            ) => directed::a_request_is_remembered_beyond_the_log,
            Self::Protocol(
                ProtocolBug::DivergentEntriesKept | ProtocolBug::UndoneObjectKept | ProtocolBug::CutEntriesStayStored,
            ) => directed::a_divergent_write_stays_undone,
            Self::Protocol(ProtocolBug::SplitForgetsMissing) => {
                directed::both_halves_of_a_split_recover_their_missing_objects
            }
            Self::Protocol(ProtocolBug::MergeGuesses) => directed::a_merge_with_an_incomplete_half_is_backfilled,
            Self::Protocol(
                ProtocolBug::OldRestCounts | ProtocolBug::MergeWithoutRest | ProtocolBug::MergingGroupWritten,
            ) => directed::a_merge_needs_both_halves_at_rest_in_one_epoch,
            Self::Protocol(ProtocolBug::MergeForgetsLeases) => directed::a_merged_pg_honours_the_leases_of_both_halves,
            Self::Protocol(ProtocolBug::ProofAskedTooEarly) => {
                directed::an_osd_requests_up_thru_only_with_all_its_new_pgs_on_disk
            }
            Self::Protocol(ProtocolBug::CommandsRepeated) => directed::a_repeated_command_gets_its_first_reply,
            Self::Protocol(
                ProtocolBug::DownMembersIgnored | ProtocolBug::PartialCopyRules | ProtocolBug::UpThruForgotten,
            ) => directed::an_outdated_or_incomplete_replica_does_not_serve_alone,
            Self::Protocol(
                ProtocolBug::MissingObjectRead
                | ProtocolBug::DeletedObjectKept
                | ProtocolBug::ScanKeepsRemoved
                | ProtocolBug::OldCursorKept,
            ) => directed::a_returning_primary_serves_and_keeps_nothing_outdated,
            Self::Protocol(
                ProtocolBug::NewestShardRules
                | ProtocolBug::WriteHoleLeftOpen
                | ProtocolBug::UndoDroppedEarly
                | ProtocolBug::RollbackSkipsData,
            ) => directed::a_write_that_reached_one_shard_is_rolled_back,
            Self::Protocol(ProtocolBug::NewerEpochNotAwaited) => directed::a_write_waits_for_the_map_of_its_client,
            Self::Protocol(ProtocolBug::ShardVersionIgnored) => directed::an_outdated_shard_is_not_read,
            Self::Situation(SituationBug::MapsOfOutOsdTrimmed) => {
                directed::the_monitors_keep_the_maps_of_osds_that_are_out
            }
            Self::Situation(SituationBug::CommitFloorIgnored) => {
                directed::a_commit_floor_overrules_the_activation_of_a_rolled_back_disk
            }
            Self::Situation(SituationBug::HeartbeatsNotPadded) => {
                directed::an_osd_stays_down_while_it_loses_large_packets
            }
            Self::Situation(SituationBug::ChangedShardRead) => {
                directed::a_shard_refuses_a_read_that_a_write_has_overtaken
            }
            _ => return None,
        })
    }

    /// The reason for which `run` fails with this bug, if it passes without it.
    fn failure_of(self, run: impl Fn() -> Result<(), String>) -> Option<String> {
        self.set_planted(true);
        let outcome = run();
        self.set_planted(false);
        let reason = outcome.err().filter(|_| run().is_ok())?;
        Some(reason.lines().next().unwrap_or_default().chars().take(100).collect::<String>().replace('|', "/"))
    }

    /// The profile in which this seed searches for the bug.
    fn profile(self, seed: u64) -> &'static Profile {
        let name = match self {
            Self::Protocol(
                ProtocolBug::RepeatedWriteAnsweredAtOnce
                | ProtocolBug::GapTaken
                | ProtocolBug::FailedWritesForgotten
                | ProtocolBug::MissingObjectWritten
                | ProtocolBug::CopiedObjectWritten
                | ProtocolBug::MissingForgottenAtStart
                | ProtocolBug::RepeatAnsweredByLog
                | ProtocolBug::MinSizeIgnored
                | ProtocolBug::OldMessagesHeard
                | ProtocolBug::RepeatAlone
                | ProtocolBug::ActivationAnsweredBeforeCommit,
            ) => "hasty",
            Self::Protocol(ProtocolBug::PastNotAdopted | ProtocolBug::SplitForgetsPast | ProtocolBug::MapsJumped) => {
                "absences"
            }
            Self::Protocol(ProtocolBug::PriorLeaseIgnored | ProtocolBug::DeathAssumed) => "partitions",
            Self::Protocol(
                ProtocolBug::BackfillTargetForgotten
                | ProtocolBug::ScanIgnoresWrites
                | ProtocolBug::FirstPartSuffices
                | ProtocolBug::LastPartMisplaced
                | ProtocolBug::PgTempDropped
                | ProtocolBug::TemporarySetsStay,
            ) => "churn",
            Self::Protocol(ProtocolBug::LaneOvertaken) => "direct-reads",
            Self::Situation(SituationBug::RecoveryFillsHoles) => "thin",
            Self::Situation(SituationBug::RecoveryIgnoresSpace) => "small-devices",
            Self::Situation(SituationBug::CutOffOsdBoots) => "two-rooms",
            Self::Situation(
                SituationBug::HungOsdBoots | SituationBug::HungReadIgnored | SituationBug::HeartbeatsNotPadded,
            ) => "gray",
            Self::Situation(
                SituationBug::SlowLinkCountsAsSilence
                | SituationBug::RepeatedInTransit
                | SituationBug::WriteResentInTransit,
            ) => "full-links",
            Self::Situation(SituationBug::StaleReplicaRead) => "near-reads",
            Self::Situation(SituationBug::RelayAcknowledgesForRoom) => "relays",
            Self::Situation(SituationBug::BlocklistIgnored) => "fencing",
            Self::Situation(SituationBug::WrongClockFollowed) => "clock-steps",
            Self::Situation(SituationBug::StaleShardRead | SituationBug::ChangedShardRead) => "direct-reads",
            Self::Situation(SituationBug::MapGapBlocksPeering) => "outages",
            Self::Situation(SituationBug::LoneActivationNotDeferred) => "older-disks",
            _ => return Profile::searched_by(seed),
        };
        Profile::named(name).expect("there is such a profile")
    }
}

/// What shall be tried.
pub(crate) struct Plan {
    /// These alone, or all.
    pub bugs: Vec<Bug>,
    /// Seeds of each.
    pub seeds_max: u64,
    /// One profile for all seeds; otherwise each has the one of its number.
    pub profile: Option<&'static Profile>,
    pub threads: usize,
    /// Where progress is kept, and of which revision.
    pub state: Option<(PathBuf, String)>,
}

/// How far one bug is.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Trial {
    seeds: u64,
    /// The profile and the judge's sentence, of the last seed tried.
    found: Option<(String, String)>,
}

type Trials = BTreeMap<String, Trial>;

/// The bug of this name.
pub(crate) fn named(name: &str) -> Option<Bug> {
    Bug::all().find(|bug| format!("{bug:?}") == name)
}

/// A bug in erasure coding cannot show on a replicated pool, so its search skips those seeds.
fn first_seed(bug: Bug) -> u64 {
    let is_erasure = bug.site().contains("/erasure/") || bug.site().ends_with("/shards.rs");
    if is_erasure { ERASURE_SEEDS_FROM } else { 0 }
}

impl Plan {
    /// Tries what is left; prints each find as it comes and the whole table in the end. Says whether all were found.
    pub fn carry_out(&self) -> bool {
        let trials = Mutex::new(self.load());
        for round in ROUNDS {
            let until = round.min(self.seeds_max);
            let queue: Mutex<VecDeque<Bug>> = Mutex::new(self.bugs.iter().copied().collect());
            let work = || {
                loop {
                    let Some(bug) = queue.lock().expect("no holder of this lock panics").pop_front() else { return };
                    let name = format!("{bug:?}");
                    let before = trials.lock().expect("no holder of this lock panics").get(&name).cloned();
                    let before = before.unwrap_or_default();
                    if before.found.is_some() || before.seeds >= until {
                        continue;
                    }
                    let trial = self.try_seeds(bug, before.seeds..until);
                    if let Some((profile, reason)) = &trial.found {
                        println!("{name}: seed {} of {profile}: {reason}", first_seed(bug) + trial.seeds - 1);
                    }
                    let mut trials = trials.lock().expect("no holder of this lock panics");
                    trials.insert(name, trial);
                    self.save(&trials);
                }
            };
            thread::scope(|scope| (0..self.threads.max(1)).for_each(|_| drop(scope.spawn(work))));
        }
        let trials = trials.into_inner().expect("no holder of this lock panics");
        print!("{}", self.table(&trials));
        let found = self.found(&trials);
        println!("\n{found} of {} found within {} seeds each", self.bugs.len(), self.seeds_max);
        found == self.bugs.len()
    }

    fn try_seeds(&self, bug: Bug, seeds: std::ops::Range<u64>) -> Trial {
        let end = seeds.end;
        let script = bug.script().filter(|_| self.profile.is_none() && seeds.start == 0);
        if let Some(reason) = script.and_then(|script| bug.failure_of(|| run_script(script))) {
            return Trial { seeds: 1, found: Some(("a script".to_owned(), reason)) };
        }
        for number in seeds {
            let seed = first_seed(bug) + number;
            let profile = self.profile.unwrap_or_else(|| bug.profile(seed));
            if let Some(reason) = bug.failure_of(|| run_silently(Seed(seed), profile).map(drop)) {
                return Trial { seeds: number + 1, found: Some((profile.name.to_owned(), reason)) };
            }
        }
        Trial { seeds: end, found: None }
    }

    fn found(&self, trials: &Trials) -> usize {
        let is_found = |bug: &&Bug| trials.get(&format!("{bug:?}")).is_some_and(|trial| trial.found.is_some());
        self.bugs.iter().filter(is_found).count()
    }

    fn table(&self, trials: &Trials) -> String {
        let mut text =
            "| bug | where | what is wrong | seeds | detected by |\n| --- | --- | --- | --- | --- |\n".to_owned();
        for bug in &self.bugs {
            let trial = trials.get(&format!("{bug:?}")).cloned().unwrap_or_default();
            let (seeds, judge) = match &trial.found {
                Some((profile, reason)) => (trial.seeds.to_string(), format!("{profile}: {reason}")),
                None => (format!("**not in {}**", trial.seeds), String::new()),
            };
            writeln!(text, "| {bug:?} | `{}` | {} | {seeds} | {judge} |", bug.site(), bug.description())
                .expect("a string takes everything");
        }
        text
    }

    fn load(&self) -> Trials {
        let Some((path, revision)) = &self.state else { return Trials::new() };
        parse(&fs::read_to_string(path).unwrap_or_default(), revision)
    }

    fn save(&self, trials: &Trials) {
        let Some((path, revision)) = &self.state else { return };
        let beside = path.with_extension("part");
        let saved = path.parent().map_or(Ok(()), fs::create_dir_all);
        let saved = saved.and_then(|()| fs::write(&beside, render(trials, revision)));
        if let Err(error) = saved.and_then(|()| fs::rename(&beside, path)) {
            eprintln!("cannot save progress in {}: {error}", path.display());
        }
    }
}

/// One line for the revision, then one for each bug: its name, the seeds tried, and of what found it profile and reason.
fn render(trials: &Trials, revision: &str) -> String {
    let mut text = format!("revision {revision}\n");
    for (bug, trial) in trials {
        let (profile, reason) = trial.found.clone().unwrap_or_default();
        writeln!(text, "{bug}\t{}\t{profile}\t{reason}", trial.seeds).expect("a string takes everything");
    }
    text
}

/// What was tried at another revision says nothing.
fn parse(text: &str, revision: &str) -> Trials {
    let mut lines = text.lines();
    if lines.next() != Some(&format!("revision {revision}")) {
        return Trials::new();
    }
    let trial = |line: &str| {
        let mut words = line.splitn(4, '\t');
        let (bug, seeds) = (words.next()?.to_owned(), words.next()?.parse().ok()?);
        let (profile, reason) = (words.next()?.to_owned(), words.next()?.to_owned());
        Some((bug, Trial { seeds, found: (!profile.is_empty()).then_some((profile, reason)) }))
    };
    lines.filter_map(trial).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_tried_survives_a_sitting_and_no_revision() {
        let found = Some(("crashes".to_owned(), "1.0 differs".to_owned()));
        let trials = Trials::from([
            ("LeaseIgnored".to_owned(), Trial { seeds: 250, found: None }),
            ("GapTaken".to_owned(), Trial { seeds: 3, found }),
        ]);
        let text = render(&trials, "abc");
        assert_eq!(parse(&text, "abc"), trials);
        assert!(parse(&text, "abd").is_empty());
    }
}
