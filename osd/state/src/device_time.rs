//! When work in the background may go on beside clients (decision 0065).
//!
//! Such work comes in pieces: an object copied, a chunk scrubbed, a handful of clones trimmed. A piece keeps the devices of
//! several OSDs busy, and the slowest of them decides how long it takes; so the time from its begin to its end is what it
//! costs, and that time is shared out. The *share* says how much of it there is: 1000 thousandths are [`PIECES_FULL`]
//! pieces at once all the time, 62 are one piece during half of the time. Nobody but clients limits it:
//!
//! ```text
//! clients wait for longer than the aim -> twice a second the share shrinks, the more the longer they wait, by a half at most
//! they wait for less                   -> it grows, the more the less they wait, by an eighth at most
//! no client was answered for a while   -> it doubles, up to no limit at all
//! copying would not end in its time    -> the least share grows, whatever clients feel
//! ```
//! Each OSD tells its own share in its answers to pings, and who copies keeps to the least of all that take part.
//!
//! Owns: who has pieces under way and who wants to begin one. Does not know: what a piece does, which devices there are.
//!
//! Invariants
//! 1. While anybody wants to begin, a piece begins within [`BEGINS_WITHIN`], whatever clients feel: healing always goes on.
//! 2. The class that has had the least time for its weight goes first, in it the group that waits longest: nobody starves.
//! 3. Who wants something is remembered once for each group; so the queue is bounded by the groups here.

use std::{collections::BTreeMap, time::Duration};

use map::{ConfigOption, EffectiveSettings};
use osd_pg::{Background, Throttle, WorkClass};
use types::{ShardedPgId, Time};

const CLASSES: usize = WorkClass::ALL.len();
/// A whole: no limit.
pub(crate) const SHARE_FULL: u64 = 1000;
/// Pieces under way that use all of a device's time: enough to hide the latency of one.
const PIECES_FULL: u64 = 8;
/// What is left when clients wait too long: less than half a piece at a time. On a disk of 100 MB/s that is a few MB/s.
const SHARE_LEAST: u64 = 50;
/// Where work begins while clients are there: one piece at a time.
const SHARE_FIRST: u64 = SHARE_FULL / PIECES_FULL;
/// The longest time without a new piece while one is wanted.
const BEGINS_WITHIN: Duration = Duration::from_millis(500);
/// How often the share is looked at. Long enough for a hundredth of the operations to mean something.
const WINDOW: Duration = Duration::from_millis(500);
/// The latency at which the share stays as it is, in thousandths of the goal. On a slow disk one second in twenty is three times
/// as slow as the median, and the goal is for nearly all seconds.
const AIM_PERMILLE: u64 = 250;
/// The most by which the share shrinks and grows at once, in thousandths of it.
const SHRINKS_PERMILLE_MAX: u64 = 500;
const GROWS_PERMILLE_MAX: u64 = 125;
/// For so long after the last answer to a client others are taken to wait for theirs. While groups agree on a new member nobody
/// is answered, and just then copying begins.
const CLIENTS_GONE_AFTER: Duration = Duration::from_secs(2);
/// What was used beyond the share is forgotten beyond this. It is what the least share pays within [`BEGINS_WITHIN`], so whoever
/// must pay begins no later than that, and sooner when the share is greater.
const DEBT_MAX: Duration = Duration::from_millis(25);
/// The most by which a class is behind the others: while nothing was limited some had much more time than their part, and they
/// must not wait until that is made up for.
const BEHIND_MAX: Duration = Duration::from_millis(500);
/// Copying that has its time behind it shall end within this.
const OVERDUE: Duration = Duration::from_secs(600);

/// How much time a class gets when others want some, too. Copies that are missing come before everything.
fn weight(class: usize) -> u64 {
    [8, 4, 2, 2][class]
}

/// What operators want of it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RecoveryGoals {
    /// All but one of a hundred operations of clients shall be faster than this while there is work in the background.
    pub client_p99: Duration,
    /// Within this time from its begin on copying shall be done.
    pub finish_within: Duration,
}

impl RecoveryGoals {
    /// As operators chose them.
    pub fn chosen(settings: &EffectiveSettings) -> Self {
        Self {
            client_p99: Duration::from_millis(settings.value(ConfigOption::RecoveryClientP99)),
            finish_within: Duration::from_secs(3600 * settings.value(ConfigOption::RecoveryFinishWithin)),
        }
    }
}

#[derive(Debug, Clone, Copy, Default)]
struct Group {
    background: Background,
    /// Counts permissions: the group that got one least recently is next.
    served: u64,
}

#[derive(Debug, Clone, Copy)]
struct Copying {
    since: Time,
    looked_at: Time,
    moved: u64,
}

/// Time for work in the background.
#[derive(Debug)]
pub(crate) struct DeviceTime {
    goals: RecoveryGoals,
    groups: BTreeMap<ShardedPgId, Group>,
    permissions: u64,
    permitted_at: Time,
    running: [u64; CLASSES],
    /// Time that each class has used, divided by its weight, in nanoseconds.
    used: [u64; CLASSES],
    /// Until when `used` and `debt` are counted.
    counted_to: Time,
    /// Nanoseconds used beyond the share.
    debt: u64,
    share: u64,
    share_least: u64,
    /// What the others that take part allow.
    share_of_others: u64,
    latencies: Latencies,
    window_end: Time,
    /// When a client was answered last.
    clients_seen: Time,
    copying: Option<Copying>,
}

impl DeviceTime {
    /// Nobody has used anything. Who has just started knows of no clients, and there may be many.
    pub fn new(now: Time, goals: RecoveryGoals) -> Self {
        Self {
            goals,
            groups: BTreeMap::new(),
            permissions: 0,
            permitted_at: now,
            running: [0; CLASSES],
            used: [0; CLASSES],
            counted_to: now,
            debt: 0,
            share: SHARE_FULL,
            share_least: SHARE_LEAST,
            share_of_others: SHARE_FULL,
            latencies: Latencies::default(),
            window_end: now + WINDOW,
            clients_seen: now,
            copying: None,
        }
    }

    /// From now on these count.
    pub fn set_goals(&mut self, goals: RecoveryGoals) {
        self.goals = goals;
    }

    /// What this OSD leaves to work in the background, in thousandths; the others are told.
    pub fn share(&mut self, now: Time) -> u64 {
        self.pass(now);
        self.share
    }

    /// The least of what the others leave that take part in the work here.
    pub fn set_share_of_others(&mut self, share: u64) {
        self.share_of_others = share.clamp(SHARE_LEAST, SHARE_FULL);
    }

    /// Groups that do or want something.
    pub fn groups(&self) -> impl Iterator<Item = ShardedPgId> + '_ {
        self.groups.keys().copied()
    }

    /// A client's operation, or a member's part of one, took so long.
    pub fn note_client(&mut self, now: Time, took: Duration) {
        self.pass(now);
        self.clients_seen = now;
        self.latencies.note(took);
    }

    /// What a group does and wants now.
    pub fn note_group(&mut self, now: Time, pg: ShardedPgId, background: Background) {
        let before = self.groups.get(&pg).copied().unwrap_or_default();
        if before.background == background {
            return;
        }
        self.pass(now);
        if self.groups.is_empty() && self.has_clients(now) {
            self.share = self.share.min(SHARE_FIRST.max(self.share_least));
        }
        for class in 0..CLASSES {
            let was_idle = self.running[class] == 0 && !self.is_wanted(class);
            if was_idle && (background.running[class] > 0 || background.wanted[class]) {
                self.used[class] = self.used[class].max(self.least_used());
            }
            self.running[class] += u64::from(background.running[class]);
            self.running[class] -= u64::from(before.background.running[class]);
        }
        if background.is_none() {
            self.groups.remove(&pg);
        } else {
            self.groups.insert(pg, Group { background, ..before });
        }
    }

    /// How much is left to copy, and how much was copied since the process started: whether the end will come in time.
    pub fn note_copying(&mut self, now: Time, left_bytes: u64, moved_bytes: u64) {
        if left_bytes == 0 {
            self.copying = None;
            self.share_least = SHARE_LEAST;
            return;
        }
        let Some(copying) = &mut self.copying else {
            self.copying = Some(Copying { since: now, looked_at: now, moved: moved_bytes });
            return;
        };
        let milliseconds = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX).max(1);
        let passed = milliseconds(now.since(copying.looked_at));
        let rate = moved_bytes.saturating_sub(copying.moved).saturating_mul(1000) / passed;
        let end = copying.since + self.goals.finish_within;
        let needed = left_bytes.saturating_mul(1000) / milliseconds(end.since(now).max(OVERDUE));
        (copying.looked_at, copying.moved) = (now, moved_bytes);
        self.share_least = if rate < needed {
            (self.share_least * 5 / 4).min(SHARE_FULL)
        } else {
            (self.share_least * 7 / 8).max(SHARE_LEAST)
        };
        self.share = self.share.max(self.share_least);
    }

    /// Who may begin a piece now. Asked again and again until nobody may.
    pub fn permit(&mut self, now: Time) -> Option<(ShardedPgId, WorkClass)> {
        // The usual case, after every event of the OSD.
        if self.groups.is_empty() {
            return None;
        }
        let classes = (0..CLASSES).filter(|class| self.is_wanted(*class));
        let class = classes.min_by_key(|class| self.used[*class])?;
        self.pass(now);
        if !self.may_begin() {
            return None;
        }
        let wanting = self.groups.iter_mut().filter(|(_, group)| group.background.wanted[class]);
        let (pg, group) = wanting.min_by_key(|(_, group)| group.served)?;
        // Counted from here on, so that its class is not taken for idle; then the group says what it does and wants.
        group.background.wanted[class] = false;
        group.background.running[class] += 1;
        self.running[class] += 1;
        self.permissions += 1;
        group.served = self.permissions;
        self.permitted_at = now;
        Some((*pg, WorkClass::ALL[class]))
    }

    /// Items start every [`BEGINS_WITHIN`] even under the least share, so items of two seconds run four at a time. They
    /// are allowed only while the share covers that, and not because recovery is late.
    pub fn throttle(&self) -> Throttle {
        let is_forced = self.share_least > SHARE_LEAST;
        if !is_forced && self.allowed() >= SHARE_FULL * 4 / PIECES_FULL { Throttle::Loose } else { Throttle::Tight }
    }

    /// When `permit` may say something else.
    pub fn deadline(&self) -> Time {
        if !(0..CLASSES).any(|class| self.is_wanted(class)) {
            return Time::FAR_FUTURE;
        }
        if self.may_begin() {
            return self.counted_to;
        }
        let mut deadline = self.window_end.min(self.permitted_at + BEGINS_WITHIN);
        if self.debt > 0 && self.running.iter().all(|running| *running == 0) {
            let paid_in = self.debt.saturating_mul(SHARE_FULL).div_ceil(self.allowed());
            deadline = deadline.min(self.counted_to + Duration::from_nanos(paid_in));
        }
        deadline
    }

    fn has_clients(&self, now: Time) -> bool {
        now < self.clients_seen + CLIENTS_GONE_AFTER
    }

    fn allowed(&self) -> u64 {
        self.share.min(self.share_of_others).max(self.share_least)
    }

    fn may_begin(&self) -> bool {
        let (share, running) = (self.allowed(), self.running.iter().sum::<u64>());
        let at_once = (PIECES_FULL * share / SHARE_FULL).max(1);
        share >= SHARE_FULL
            || self.debt == 0 && running < at_once
            || self.counted_to >= self.permitted_at + BEGINS_WITHIN
    }

    fn is_wanted(&self, class: usize) -> bool {
        self.groups.values().any(|group| group.background.wanted[class])
    }

    fn least_used(&self) -> u64 {
        let active = (0..CLASSES).filter(|class| self.running[*class] > 0 || self.is_wanted(*class));
        active.map(|class| self.used[class]).min().unwrap_or(0)
    }

    /// Counts what was used until now, and looks at every window that has ended.
    fn pass(&mut self, now: Time) {
        let passed = u64::try_from(now.since(self.counted_to).as_nanos()).unwrap_or(u64::MAX);
        self.counted_to = self.counted_to.max(now);
        for class in 0..CLASSES {
            self.used[class] =
                self.used[class].saturating_add(passed.saturating_mul(self.running[class]) / weight(class));
        }
        let behind_max = u64::try_from(BEHIND_MAX.as_nanos()).unwrap_or(u64::MAX);
        let least = self.used.iter().max().map_or(0, |most| most.saturating_sub(behind_max));
        self.used.iter_mut().for_each(|used| *used = (*used).max(least));
        let used = passed.saturating_mul(self.running.iter().sum()) / PIECES_FULL;
        // Rounded up: however short the steps are in which time passes, each pays something.
        let due = passed.saturating_mul(self.allowed()).div_ceil(SHARE_FULL);
        let debt_max = u64::try_from(DEBT_MAX.as_nanos()).unwrap_or(u64::MAX);
        self.debt = self.debt.saturating_add(used).saturating_sub(due).min(debt_max);
        if now < self.window_end {
            return;
        }
        self.end_window();
        // In the windows after it nobody was answered.
        while self.share < SHARE_FULL && self.window_end + WINDOW <= now {
            self.window_end = self.window_end + WINDOW;
            self.end_window();
        }
        self.window_end = now + WINDOW;
    }

    fn end_window(&mut self) {
        let slowest = self.latencies.take_p99();
        let goal = u64::try_from(self.goals.client_p99.as_micros()).unwrap_or(u64::MAX);
        let aim = (goal.saturating_mul(AIM_PERMILLE) / 1000).max(1);
        let share = match slowest {
            None if self.has_clients(self.window_end) => self.share,
            None => (self.share * 2).min(SHARE_FULL),
            Some(p99) if p99 > aim => {
                let beyond = (p99 - aim).saturating_mul(1000) / aim;
                self.share - self.share * (beyond / 2).min(SHRINKS_PERMILLE_MAX) / 1000
            }
            Some(p99) => {
                let room = (aim - p99).saturating_mul(1000) / aim;
                let grown = self.share + (self.share * (room / 4).min(GROWS_PERMILLE_MAX)).div_ceil(1000);
                // Less than a whole, which would be no limit.
                grown.min(SHARE_FULL - 1)
            }
        };
        self.share = share.max(self.share_least);
    }
}

/// How long operations took, four steps to each doubling: what is said of them is at most a quarter too much.
#[derive(Debug)]
struct Latencies {
    counts: [u32; Self::STEPS],
    count: u32,
}

impl Default for Latencies {
    fn default() -> Self {
        Self { counts: [0; Self::STEPS], count: 0 }
    }
}

impl Latencies {
    /// Up to 2^32 microseconds, more than an hour.
    const STEPS: usize = 4 * 31;

    fn note(&mut self, took: Duration) {
        let microseconds = u64::try_from(took.as_micros()).unwrap_or(u64::MAX).max(4);
        let doublings = microseconds.ilog2() - 2;
        let quarter = (microseconds >> doublings) & 3;
        let step = usize::try_from(u64::from(doublings) * 4 + quarter).unwrap_or(usize::MAX);
        self.counts[step.min(Self::STEPS - 1)] += 1;
        self.count += 1;
    }

    /// Microseconds within which 99 of 100 operations ended since the last question; nothing when there were none.
    fn take_p99(&mut self) -> Option<u64> {
        let all = std::mem::take(self);
        let mut beyond = all.count / 100;
        let last = all.counts.iter().enumerate().rev().find(|(_, count)| {
            let is_it = **count > beyond;
            beyond = beyond.saturating_sub(**count);
            is_it
        });
        let (step, _) = last?;
        let step = u64::try_from(step).unwrap_or(u64::MAX);
        Some((5 + step % 4) << (step / 4))
    }
}

#[cfg(test)]
mod tests;
