//! A device on which pieces take time and clients feel them.

use std::collections::VecDeque;

use types::{PoolId, Seed, SeededRandom};

use super::*;

const GOALS: RecoveryGoals =
    RecoveryGoals { client_p99: Duration::from_millis(100), finish_within: Duration::from_secs(24 * 3600) };
const STEP: Duration = Duration::from_millis(1);

/// Groups that always want the same.
struct Bench {
    time: DeviceTime,
    now: Time,
    wishes: BTreeMap<ShardedPgId, WorkClass>,
    running: VecDeque<(Time, ShardedPgId)>,
    begun: BTreeMap<ShardedPgId, u64>,
}

impl Bench {
    fn new(wishes: &[(u32, WorkClass)]) -> Self {
        let now = Time::from_milliseconds(5_000);
        let pg = |seed| ShardedPgId::from(types::PgId { pool: PoolId(1), seed });
        let wishes = wishes.iter().map(|(seed, class)| (pg(*seed), *class)).collect();
        let mut bench =
            Self { time: DeviceTime::new(now, GOALS), now, wishes, running: VecDeque::new(), begun: BTreeMap::new() };
        bench.say();
        bench
    }

    fn say(&mut self) {
        for (pg, class) in self.wishes.clone() {
            let mut background = Background::default();
            let running = self.running.iter().filter(|(_, of)| *of == pg).count();
            background.running[class as usize] = u32::try_from(running).unwrap();
            // As many as a group copies at once.
            background.wanted[class as usize] = running < 8;
            self.time.note_group(self.now, pg, background);
        }
    }

    /// Pieces take so long when they are alone, and longer beside others; clients feel what `latency` says of their number.
    fn run(&mut self, duration: Duration, piece: Duration, latency: impl Fn(usize) -> Option<Duration>) {
        let end = self.now + duration;
        while self.now < end {
            self.now = self.now + STEP;
            while self.running.front().is_some_and(|(ends, _)| *ends <= self.now) {
                self.running.pop_front();
                self.say();
            }
            while let Some((pg, _)) = self.time.permit(self.now) {
                let beside = u32::try_from(self.running.len()).unwrap() + 1;
                self.running.push_back((self.now + piece * beside, pg));
                *self.begun.entry(pg).or_default() += 1;
                self.say();
            }
            if let Some(took) = latency(self.running.len()) {
                self.time.note_client(self.now, took);
            }
        }
    }

    fn begun(&self) -> u64 {
        self.begun.values().sum()
    }
}

/// Writers at a device that does one thing after the other, and now and then stands still for a moment.
struct Device {
    random: SeededRandom,
    free_at: Time,
    writers: [Writer; 8],
}

#[derive(Clone, Copy)]
enum Writer {
    Rests { until: Time },
    Waits { since: Time, until: Time },
}

impl Device {
    const REST: Duration = Duration::from_millis(5);
    const WRITE: Duration = Duration::from_micros(1500);
    const FLUSH: Duration = Duration::from_millis(4);

    fn new(seed: u64) -> Self {
        let writers = [Writer::Rests { until: Time::ZERO }; 8];
        Self { random: SeededRandom::new(Seed(seed)), free_at: Time::ZERO, writers }
    }

    /// When it will have done this, too.
    fn work(&mut self, now: Time, cost: Duration) -> Time {
        self.free_at = self.free_at.max(now) + cost;
        self.free_at
    }

    /// What writers felt in a step.
    fn step(&mut self, now: Time) -> Vec<Duration> {
        if self.random.chance(1, 4000) {
            let pause = Duration::from_millis(10 + self.random.below(50));
            self.work(now, pause);
        }
        let mut felt = Vec::new();
        for index in 0..self.writers.len() {
            self.writers[index] = match self.writers[index] {
                Writer::Rests { until } if until <= now => {
                    Writer::Waits { since: now, until: self.work(now, Self::WRITE) + Self::FLUSH }
                }
                Writer::Waits { since, until } if until <= now => {
                    felt.push(now.since(since));
                    Writer::Rests { until: now + Self::REST }
                }
                as_before => as_before,
            };
        }
        felt
    }
}

/// Copies for so many seconds beside the writers, whom a piece holds up for so long. Says in how many seconds of a hundred one
/// in a hundred writes took longer than the goal.
fn missed_percent(bench: &mut Bench, device: &mut Device, seconds: u64, piece: Duration) -> u64 {
    let mut missed = 0;
    for _ in 0..seconds {
        let (mut writes, mut slow) = (0, 0);
        for _ in 0..1000 {
            bench.now = bench.now + STEP;
            while bench.running.front().is_some_and(|(ends, _)| *ends <= bench.now) {
                bench.running.pop_front();
                bench.say();
            }
            while let Some((pg, _)) = bench.time.permit(bench.now) {
                bench.running.push_back((device.work(bench.now, piece), pg));
                *bench.begun.entry(pg).or_default() += 1;
                bench.say();
            }
            for took in device.step(bench.now) {
                bench.time.note_client(bench.now, took);
                writes += 1;
                slow += u64::from(took > GOALS.client_p99);
            }
        }
        missed += u64::from(slow * 100 > writes);
    }
    missed * 100 / seconds
}

/// The story: the share grew until clients missed the goal, shrank, and grew again; so every third second was one too slow.
#[test]
fn clients_keep_to_the_goal_in_nearly_all_seconds_on_fast_and_slow_devices_that_are_used_nevertheless() {
    tests_kit::for_each_seed(0..4, |Seed(seed)| {
        for (piece_ms, pieces_least) in [(5, 40), (15, 15), (40, 6)] {
            let mut bench = Bench::new(&[(0, WorkClass::Backfill), (1, WorkClass::Backfill)]);
            let mut device = Device::new(seed);
            let piece = Duration::from_millis(piece_ms);
            missed_percent(&mut bench, &mut device, 10, piece);
            let before = bench.begun();
            let missed = missed_percent(&mut bench, &mut device, 200, piece);
            let begun = (bench.begun() - before) / 200;
            assert!(missed <= 3, "pieces of {piece_ms} ms, seed {seed}: {missed} % of the seconds are too slow");
            assert!(begun >= pieces_least, "pieces of {piece_ms} ms, seed {seed}: {begun} in a second");
        }
    });
}

/// The same small objects on flash and on a hard disk, where each costs three seeks of 8 ms. Nothing names the device.
#[test]
fn recovery_and_scrub_are_charged_for_the_seeks_of_a_hard_disk() {
    for class in [WorkClass::Recovery, WorkClass::Scrub] {
        let items_per_second = |seek_ms: u64| {
            let (mut bench, mut device) = (Bench::new(&[(0, class), (1, class)]), Device::new(0));
            let item = Duration::from_millis(1 + 3 * seek_ms);
            missed_percent(&mut bench, &mut device, 10, item);
            let before = bench.begun();
            let missed = missed_percent(&mut bench, &mut device, 100, item);
            assert!(missed <= 3, "{class:?} with seeks of {seek_ms} ms: {missed}% of the seconds miss the goal");
            (bench.begun() - before) / 100
        };
        let (flash, disk) = (items_per_second(0), items_per_second(8));
        // 20 items take half of the hard disk's time.
        assert!((5..=20).contains(&disk) && flash > 10 * disk, "{class:?}: {flash} on flash, {disk} on a hard disk");
    }
}

#[test]
fn long_items_are_allowed_only_while_no_participant_has_slow_clients() {
    let mut bench = Bench::new(&[(0, WorkClass::Scrub)]);
    bench.run(Duration::from_secs(5), STEP, |_| Some(Duration::from_millis(50)));
    assert_eq!(bench.time.throttle(), Throttle::Tight);
    bench.run(Duration::from_secs(5), STEP, |_| None);
    assert_eq!(bench.time.throttle(), Throttle::Loose);
    bench.time.set_share_of_others(SHARE_FIRST);
    assert_eq!(bench.time.throttle(), Throttle::Tight);
    (0..20).for_each(|_| bench.time.note_copying(bench.now, 1 << 40, 0));
    assert_eq!((bench.time.allowed(), bench.time.throttle()), (SHARE_FULL, Throttle::Tight), "recovery is late");
}

#[test]
fn without_clients_nothing_is_held_back() {
    let mut bench = Bench::new(&[(0, WorkClass::Backfill), (1, WorkClass::Backfill)]);
    assert!(bench.time.permit(bench.now).is_some());
    bench.run(Duration::from_secs(4), Duration::from_millis(1), |_| None);
    assert_eq!(bench.running.len(), 16, "as many as the groups take at once");
}

/// The story: an OSD that had just started, and one whose clients had no answer while its groups agreed on the new member, took
/// that for the absence of clients. Copying began at full speed, and clients waited for most of a second more.
#[test]
fn clients_without_answers_while_an_osd_joins_are_not_forgotten() {
    let mut started = Bench::new(&[(0, WorkClass::Recovery), (1, WorkClass::Recovery)]);
    let mut served = Bench::new(&[]);
    served.run(Duration::from_secs(30), STEP, |_| Some(Duration::from_millis(5)));
    served.wishes.clone_from(&started.wishes);
    served.say();
    for bench in [&mut started, &mut served] {
        for _ in 0..15 {
            bench.run(Duration::from_millis(100), Duration::from_millis(20), |_| None);
            assert!(bench.running.len() <= 1, "{} pieces at once beside clients that wait", bench.running.len());
        }
    }
}

/// The story: what had begun before clients came was paid for with five seconds in which next to nothing was copied. In them
/// clients felt nothing, so the share grew, and then too much began at once.
#[test]
fn what_was_used_before_clients_came_is_not_held_against_anybody_for_long() {
    let mut bench = Bench::new(&[(0, WorkClass::Recovery), (1, WorkClass::Recovery)]);
    bench.run(Duration::from_secs(5), Duration::from_millis(20), |_| None);
    assert_eq!(bench.running.len(), 16);
    let felt = |pieces: usize| Some(Duration::from_millis(5 + 25 * u64::try_from(pieces).unwrap()));
    for _ in 0..8 {
        let before = bench.begun();
        bench.run(Duration::from_secs(1), Duration::from_millis(20), felt);
        let begun = bench.begun() - before;
        assert!(begun >= 20, "{begun} pieces in a second");
    }
}

#[test]
fn clients_that_wait_get_the_time_and_work_goes_on_at_the_pace_that_they_bear() {
    let mut bench = Bench::new(&[(0, WorkClass::Recovery), (1, WorkClass::Recovery)]);
    let felt = |pieces: usize| Some(Duration::from_millis(5 + 25 * u64::try_from(pieces).unwrap()));
    bench.run(Duration::from_secs(10), Duration::from_millis(20), felt);
    // From here on a window with more than three pieces at any time would miss the goal.
    let (mut missed, windows) = (0, 100);
    for _ in 0..windows {
        let slowest = std::cell::Cell::new(Duration::ZERO);
        bench.run(Duration::from_secs(1), Duration::from_millis(20), |pieces| {
            slowest.set(slowest.get().max(felt(pieces).unwrap()));
            felt(pieces)
        });
        missed += u32::from(slowest.get() > GOALS.client_p99);
    }
    assert!(missed <= 5, "{missed} of {windows} windows missed the goal");
    assert!(bench.begun() > 110 * 20, "{} pieces in 110 s: the time that is left is used", bench.begun());
}

#[test]
fn healing_goes_on_however_slow_clients_are_and_however_long_a_piece_takes() {
    let mut bench = Bench::new(&[(0, WorkClass::Recovery), (1, WorkClass::Recovery)]);
    let slow = |_| Some(Duration::from_secs(3));
    bench.run(Duration::from_secs(20), Duration::from_millis(20), slow);
    let before = bench.begun();
    bench.run(Duration::from_secs(20), Duration::from_millis(20), slow);
    let begun = bench.begun() - before;
    assert!((40..=400).contains(&begun), "{begun} pieces in 20 s");
    // Pieces that do not end hold up nobody for longer than that.
    bench.run(Duration::from_secs(4), Duration::from_secs(1000), slow);
    assert!(bench.running.len() >= 7, "{} pieces begun in 4 s", bench.running.len());
}

#[test]
fn classes_share_by_their_weight_and_nobody_starves() {
    let mut bench = Bench::new(&[(0, WorkClass::Recovery), (1, WorkClass::Scrub), (2, WorkClass::Trim)]);
    let felt = |pieces: usize| Some(Duration::from_millis(60 * u64::try_from(pieces).unwrap()));
    bench.run(Duration::from_secs(60), Duration::from_millis(10), felt);
    let begun: Vec<u64> = bench.begun.values().copied().collect();
    let [recovery, scrub, trim] = begun[..] else { panic!("somebody starved: {begun:?}") };
    assert!(recovery > 2 * scrub && recovery < 8 * scrub, "{begun:?}");
    assert!(scrub.abs_diff(trim) <= 1 + scrub / 4, "{begun:?}");
}

#[test]
fn the_deadline_is_when_the_next_piece_may_begin() {
    let mut bench = Bench::new(&[(0, WorkClass::Recovery)]);
    let slow = |_| Some(Duration::from_secs(3));
    bench.run(Duration::from_secs(20), Duration::from_millis(20), slow);
    for _ in 0..100 {
        let deadline = bench.time.deadline();
        assert!(deadline <= bench.now + BEGINS_WITHIN, "something is wanted, so something begins");
        bench.now = bench.now.max(deadline);
        if bench.time.permit(bench.now).is_some() {
            bench.say();
        }
    }
    bench.time.note_group(
        bench.now,
        ShardedPgId::from(types::PgId { pool: PoolId(1), seed: 0 }),
        Background::default(),
    );
    assert_eq!(bench.time.deadline(), Time::FAR_FUTURE);
}

#[test]
fn the_least_share_of_all_that_take_part_counts() {
    let mut bench = Bench::new(&[(0, WorkClass::Backfill)]);
    bench.time.set_share_of_others(0);
    bench.run(Duration::from_secs(10), Duration::from_millis(20), |_| None);
    let begun = bench.begun();
    assert!((20..=250).contains(&begun), "{begun} pieces in 10 s");
}

#[test]
fn what_would_not_be_copied_in_time_gets_more_whatever_clients_feel() {
    let mut bench = Bench::new(&[(0, WorkClass::Backfill)]);
    let slow = |_| Some(Duration::from_secs(3));
    let mut moved = 0;
    for _ in 0..60 {
        let before = bench.begun();
        bench.run(Duration::from_secs(2), Duration::from_millis(20), slow);
        moved += (bench.begun() - before) << 22;
        // 100 TiB in a day are more than 1.2 GB a second, and more than these pieces ever bring.
        bench.time.note_copying(bench.now, 100 << 40, moved);
    }
    assert_eq!(bench.time.share(bench.now), SHARE_FULL);
    bench.time.note_copying(bench.now, 0, moved);
    bench.run(Duration::from_secs(20), Duration::from_millis(20), slow);
    assert_eq!(bench.time.share(bench.now), SHARE_LEAST);
}

#[test]
fn the_slowest_hundredth_is_left_out() {
    let mut latencies = Latencies::default();
    assert_eq!(latencies.take_p99(), None);
    for _ in 0..198 {
        latencies.note(Duration::from_millis(1));
    }
    latencies.note(Duration::from_secs(1));
    latencies.note(Duration::from_secs(1));
    let p99 = latencies.take_p99().unwrap();
    assert!((1000..=1250).contains(&p99), "{p99}");
    latencies.note(Duration::from_secs(1));
    assert!((1_000_000..=1_250_000).contains(&latencies.take_p99().unwrap()));
    latencies.note(Duration::MAX);
    assert!(latencies.take_p99().unwrap() >= 1 << 32);
}
