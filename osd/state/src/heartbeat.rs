//! Watching other OSDs: pings, answers, and who has been silent for too long (docs/internals/invariants.md#heartbeats).
//!
//! The grace grows with what is measured: a round that this host began late is taken off the others' silence, and whose
//! answers took long lately may be silent for as much longer, up to half of the grace.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::Duration,
};

use types::{BootNonce, OsdId, Seed, SeededRandom, Time};
use wire::{FaultReport, NetworkStack, SlowLink};

use crate::{distance::Distance, symptoms::Episodes};

/// An OSD watches this many OSDs with the next higher numbers, and continues at the lowest after the highest. Each OSD
/// thus has as many watchers, even if it shares few PGs or none.
const NEIGHBOURS: usize = 3;
/// An OSD watches at least this many peers, or a third of a smaller cluster.
const PEERS_MIN: usize = 10;
/// One round in this many is padded, so that an idle cluster finds a wrong MTU too. Under load, heartbeats wait behind
/// the data of their session.
const PADDED_EVERY: u64 = 32;
/// A link is reported from this many slow heartbeats on. A restart or a pause causes one.
const SLOW_PINGS_MIN: u32 = 2;
/// A link without a slow heartbeat for this long has recovered.
const LINK_RECOVERED_AFTER: Duration = Duration::from_secs(20);

/// Selects the peers to watch among the other OSDs that are `up`. The `partners` share a PG with this OSD.
///
/// With neighbours alone, different ranges of OSD numbers would settle on different sides of a partition, and the OSDs
/// at their borders would keep going down and up. Peers from the whole cluster lead all OSDs to the same side.
pub(crate) fn select_peers<T>(
    whoami: OsdId,
    partners: BTreeSet<OsdId>,
    up: &BTreeMap<OsdId, T>,
    osd_count: usize,
) -> BTreeSet<OsdId> {
    let mut peers = partners;
    peers.extend(up.range(whoami..).chain(up.range(..whoami)).take(NEIGHBOURS).map(|(osd, _)| *osd));
    peers.retain(|osd| up.contains_key(osd));
    let lacking = PEERS_MIN.min(osd_count / 3).saturating_sub(peers.len());
    if lacking > 0 {
        // A pair has the same rank on both sides and in every map, so the choice is stable and mostly mutual.
        let pair = |osd: OsdId| Seed(u64::from(whoami.min(osd).0) << 32 | u64::from(whoami.max(osd).0));
        let mut others: Vec<OsdId> = up.keys().copied().filter(|osd| !peers.contains(osd)).collect();
        others.sort_by_cached_key(|osd| SeededRandom::new(pair(*osd)).draw());
        peers.extend(others.into_iter().take(lacking));
    }
    peers
}

#[derive(Debug)]
struct Watched {
    /// When it last answered, or when watching began.
    heard: Time,
    reported: bool,
    /// Where this life of its process said that it lives.
    network_stack: Option<(BootNonce, NetworkStack)>,
    /// How long its answers took lately: its host's load shows in it.
    delay: Duration,
    /// What it leaves to work in the background, by its last answer.
    background_share: Option<u64>,
    /// The arrival of each reply within [`FaultReport::WINDOW`]; empty for a peer in the same network stack.
    replies: VecDeque<Time>,
    slow_replies: Episodes,
    distance: Distance,
    /// Whether its last reply said that its device makes no progress.
    is_hung: bool,
}

/// Who is watched, and what was heard.
#[derive(Debug)]
pub(crate) struct Heartbeats {
    interval: Duration,
    grace: Duration,
    next: Time,
    rounds: u64,
    watched: BTreeMap<OsdId, Watched>,
}

/// What a round of pings found.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Round {
    /// Whom to ping.
    pub ping: Vec<OsdId>,
    /// Whether the pings test the MTU.
    pub is_padded: bool,
    /// How long after its deadline the round began.
    pub late: Duration,
    /// Who has been silent for longer than the grace, and for how long.
    pub silent: Vec<(OsdId, Duration)>,
}

impl Heartbeats {
    /// Watches nobody; the first round is due at once.
    pub fn new(now: Time, interval: Duration, grace: Duration) -> Self {
        Self { interval, grace, next: now, rounds: 0, watched: BTreeMap::new() }
    }

    /// From now on silence is measured by this.
    pub fn set_grace(&mut self, grace: Duration) {
        self.grace = grace;
    }

    /// Watches these from now on; whom it watched before keeps what was heard.
    pub fn watch(&mut self, now: Time, osds: &BTreeSet<OsdId>) {
        self.watched.retain(|osd, _| osds.contains(osd));
        // The first answer of a new one says where it lives, and without that its death cannot be proven: ask at once.
        if osds.iter().any(|osd| !self.watched.contains_key(osd)) {
            self.hasten(now);
        }
        for osd in osds {
            self.watched.entry(*osd).or_insert(Watched {
                heard: now,
                reported: false,
                network_stack: None,
                delay: Duration::ZERO,
                background_share: None,
                replies: VecDeque::new(),
                slow_replies: Episodes::new(SlowLink::SLOW_PING),
                distance: Distance::default(),
                is_hung: false,
            });
        }
    }

    /// Notes an answer to what was sent at a time. Says whether a report must be taken back.
    pub fn heard(&mut self, now: Time, osd: OsdId, sent: Time) -> bool {
        let grace = self.grace;
        let Some(watched) = self.watched.get_mut(&osd) else {
            return false;
        };
        watched.heard = now;
        // What takes longer than the grace is a standstill that was reported, and no delay that one gets used to.
        let delay = now.since(sent);
        if delay <= grace {
            watched.delay = delay.max(watched.delay * 3 / 4);
        }
        std::mem::take(&mut watched.reported)
    }

    /// The peer's bytes were still moving at this time, so its replies may only be late. That excuses no hung device.
    pub fn excuse_until(&mut self, osd: OsdId, moved: Time) {
        if let Some(watched) = self.watched.get_mut(&osd).filter(|watched| !watched.is_hung) {
            watched.heard = watched.heard.max(moved);
        }
    }

    /// Updates the peer's distance with the round trip of a heartbeat.
    pub fn note_distance(&mut self, now: Time, osd: OsdId, sent: Time, has_background_work: bool) {
        if let Some(watched) = self.watched.get_mut(&osd) {
            watched.distance.note(now, now.since(sent), has_background_work);
        }
    }

    /// The round-trip time to a peer without any queue. Zero if it is unknown.
    pub fn distance(&self, osd: OsdId) -> Duration {
        self.watched.get(&osd).map_or(Duration::ZERO, |watched| watched.distance.estimate())
    }

    /// Notes where an OSD lives, by its own word.
    pub fn note_network_stack(&mut self, osd: OsdId, nonce: BootNonce, network_stack: NetworkStack) {
        if let Some(watched) = self.watched.get_mut(&osd) {
            watched.network_stack = Some((nonce, network_stack));
        }
    }

    /// Notes what an OSD leaves to work in the background.
    pub fn note_background_share(&mut self, osd: OsdId, share: u64) {
        if let Some(watched) = self.watched.get_mut(&osd) {
            watched.background_share = Some(share);
        }
    }

    /// What it said last.
    pub fn background_share(&self, osd: OsdId) -> Option<u64> {
        self.watched.get(&osd)?.background_share
    }

    /// Where this life of an OSD lives; unknown when it has not said so.
    pub fn network_stack(&self, osd: OsdId, nonce: BootNonce) -> NetworkStack {
        let said = self.watched.get(&osd).and_then(|watched| watched.network_stack);
        said.filter(|(known, _)| *known == nonce).map_or(NetworkStack::default(), |(_, stack)| stack)
    }

    /// Somebody was reported for another reason than silence; an answer takes that back, too.
    pub fn note_reported(&mut self, osd: OsdId) {
        if let Some(watched) = self.watched.get_mut(&osd) {
            watched.reported = true;
        }
    }

    /// The watched peers. All of them are up.
    pub fn peers(&self) -> impl Iterator<Item = OsdId> {
        self.watched.keys().copied()
    }

    /// Whether a peer was reported and has not replied since.
    pub fn is_reported(&self, osd: OsdId) -> bool {
        self.watched.get(&osd).is_some_and(|watched| watched.reported)
    }

    /// Whether a peer is reported, or has been silent for half of the time after which it will be.
    pub fn has_silent_peer(&self, now: Time) -> bool {
        self.watched.values().any(|watched| watched.reported || now.since(watched.heard) > self.grace / 2)
    }

    pub fn note_hung(&mut self, osd: OsdId, is_hung: bool) {
        if let Some(watched) = self.watched.get_mut(&osd) {
            watched.is_hung = is_hung;
        }
    }

    /// Whether a peer with a lower id says that its device hangs.
    pub fn has_hung_peer_before(&self, osd: OsdId) -> bool {
        self.watched.range(..osd).any(|(_, watched)| watched.is_hung)
    }

    /// Records the round trip of a heartbeat that crossed a network.
    pub fn note_round_trip(&mut self, now: Time, osd: OsdId, sent: Time) {
        let Some(watched) = self.watched.get_mut(&osd) else { return };
        while watched.replies.pop_front_if(|at| now.since(*at) >= FaultReport::WINDOW).is_some() {}
        watched.replies.push_back(now);
        watched.slow_replies.note_wait(now, sent);
    }

    /// The links whose heartbeats are often slow, worst first.
    pub fn slow_links(&self, now: Time) -> Vec<SlowLink> {
        let describe = |(osd, watched): (&OsdId, &Watched)| {
            let slow = watched.slow_replies.summary(now)?;
            let mut link = SlowLink::new(*osd);
            link.pings = u32::try_from(watched.replies.len()).unwrap_or(u32::MAX);
            link.slow_pings = slow.count;
            link.longest = slow.longest;
            (slow.count >= SLOW_PINGS_MIN && slow.since_last < LINK_RECOVERED_AFTER).then_some(link)
        };
        let mut links: Vec<SlowLink> = self.watched.iter().filter_map(describe).collect();
        links.sort_by_key(|link| std::cmp::Reverse(link.slow_pings));
        links.truncate(FaultReport::PEERS_MAX);
        links
    }

    /// The next round is due at once.
    pub fn hasten(&mut self, now: Time) {
        self.next = self.next.min(now);
    }

    /// When the next round is due.
    pub fn deadline(&self) -> Time {
        self.next
    }

    /// A round, when it is due.
    pub fn round(&mut self, now: Time) -> Option<Round> {
        if now < self.next {
            return None;
        }
        // A round that comes late was delayed by this host, not by its peers: their silence does not count.
        let late = now.since(self.next);
        self.next = now.next_beat(self.interval);
        self.rounds += 1;
        let mut round = Round { is_padded: self.rounds.is_multiple_of(PADDED_EVERY), late, ..Round::default() };
        for (osd, watched) in &mut self.watched {
            watched.heard = (watched.heard + late).min(now);
            round.ping.push(*osd);
            let silence = now.since(watched.heard);
            let allowed = self.grace + watched.delay.min(self.grace / 2);
            if silence > allowed {
                watched.reported = true;
                round.silent.push((*osd, silence));
            }
        }
        Some(round)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn osds_without_pgs_watch_a_stable_sample_of_the_whole_cluster() {
        let select = |whoami: u32, down: u32| {
            let up = (0..100).filter(|osd| ![whoami, down].contains(osd)).map(|osd| (OsdId(osd), ())).collect();
            select_peers(OsdId(whoami), BTreeSet::new(), &up, 100)
        };
        let mut watchers = [0; 100];
        for whoami in 0..100 {
            let peers = select(whoami, whoami);
            assert_eq!(peers.len(), PEERS_MIN);
            assert!(peers.iter().any(|peer| peer.0.abs_diff(whoami) > 20), "{whoami}: {peers:?}");
            for peer in &peers {
                assert_eq!(Vec::from_iter(peers.difference(&select(whoami, peer.0))), [peer]);
                watchers[peer.0 as usize] += 1;
            }
        }
        assert!(watchers.iter().all(|count| (NEIGHBOURS..=2 * PEERS_MIN).contains(count)), "{watchers:?}");
    }

    #[test]
    fn an_osd_without_pgs_is_watched_whatever_its_number() {
        for (idle, expected) in [(0, [5, 6, 7]), (1, [0, 6, 7]), (7, [4, 5, 6])] {
            let watches_idle = |whoami: &u32| {
                let up: BTreeMap<_, _> = (0..8).filter(|osd| osd != whoami).map(|osd| (OsdId(osd), ())).collect();
                let partners = up.keys().copied().filter(|osd| osd.0 != idle).collect();
                select_peers(OsdId(*whoami), partners, &up, 8).contains(&OsdId(idle))
            };
            assert_eq!(Vec::from_iter((0..8).filter(watches_idle)), expected, "osd.{idle}");
        }
    }

    #[test]
    fn silence_beyond_the_grace_is_reported_and_taken_back() {
        let mut now = Time::ZERO;
        let mut heartbeats = Heartbeats::new(now, SECOND, 4 * SECOND);
        heartbeats.watch(now, &BTreeSet::from([OsdId(1), OsdId(2)]));
        for second in 0..=4 {
            let round = heartbeats.round(now).expect("a round is due every second");
            assert_eq!(round.silent, [], "second {second}");
            heartbeats.heard(now, OsdId(2), now);
            now = now + SECOND;
        }
        let round = heartbeats.round(now).expect("due");
        assert_eq!(round.silent, [(OsdId(1), 5 * SECOND)]);
        assert!(heartbeats.heard(now, OsdId(1), now));
        assert!(!heartbeats.heard(now, OsdId(1), now));
    }

    #[test]
    fn who_answers_slowly_may_be_silent_for_longer_until_he_answers_fast_again() {
        let mut now = Time::ZERO;
        let mut heartbeats = Heartbeats::new(now, SECOND, 4 * SECOND);
        heartbeats.watch(now, &BTreeSet::from([OsdId(1)]));
        heartbeats.round(now).expect("due");
        now = now + 3 * SECOND;
        heartbeats.heard(now, OsdId(1), Time::ZERO);
        let mut silence_reported = |heartbeats: &mut Heartbeats| {
            loop {
                now = heartbeats.deadline().max(now);
                if let Some((_, silence)) = heartbeats.round(now).expect("due").silent.pop() {
                    assert!(heartbeats.heard(now, OsdId(1), now));
                    (0..10).for_each(|_| assert!(!heartbeats.heard(now, OsdId(1), now)));
                    return silence;
                }
            }
        };
        let after_delay = silence_reported(&mut heartbeats);
        assert!(after_delay > 5 * SECOND && after_delay <= 7 * SECOND, "{after_delay:?}");
        assert_eq!(silence_reported(&mut heartbeats), 5 * SECOND);
    }

    #[test]
    fn a_lossy_link_is_reported_until_it_recovers_and_a_pause_is_not() {
        let at = |second: u32| Time::ZERO + second * SECOND;
        let mut heartbeats = Heartbeats::new(at(0), SECOND, 4 * SECOND);
        heartbeats.watch(at(0), &BTreeSet::from([OsdId(1), OsdId(2)]));
        for second in 0..100 {
            let delay = if second % 5 == 0 { SlowLink::SLOW_PING } else { SlowLink::SLOW_PING / 2 };
            heartbeats.note_round_trip(at(second) + delay, OsdId(1), at(second));
            heartbeats.note_round_trip(at(if second < 90 { second } else { 99 }), OsdId(2), at(second));
        }
        let links = heartbeats.slow_links(at(100));
        let counts: Vec<_> = links.iter().map(|link| (link.peer, link.slow_pings, link.pings)).collect();
        assert_eq!(counts, [(OsdId(1), 12, 60)]);
        assert_eq!(heartbeats.slow_links(at(116)), []);
    }

    #[test]
    fn a_silence_shows_two_rounds_before_it_is_reported() {
        let at = |second: u32| Time::ZERO + second * SECOND;
        let mut heartbeats = Heartbeats::new(at(0), SECOND, 4 * SECOND);
        heartbeats.watch(at(0), &BTreeSet::from([OsdId(1)]));
        for second in 0..=5 {
            let is_reported = !heartbeats.round(at(second)).expect("due").silent.is_empty();
            assert_eq!((heartbeats.has_silent_peer(at(second)), is_reported), (second >= 3, second >= 5));
        }
        heartbeats.heard(at(5), OsdId(1), at(5));
        assert!(!heartbeats.has_silent_peer(at(5)));
    }

    #[test]
    fn a_host_that_stood_still_accuses_nobody() {
        let mut now = Time::ZERO;
        let mut heartbeats = Heartbeats::new(now, SECOND, 4 * SECOND);
        heartbeats.watch(now, &BTreeSet::from([OsdId(1)]));
        heartbeats.round(now).expect("due");
        now = now + 60 * SECOND;
        assert_eq!(heartbeats.round(now).expect("due").silent, []);
    }
}
