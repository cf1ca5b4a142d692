//! Watches and notifications: an object's watchers, and their acknowledgements.
//!
//! The list of watchers is part of the object: it is written, replicated and recovered with it
//! ([`wire::ObjectInfo::watchers`]), so that a watch survives its primary. Where a watcher is reached and when it was
//! last heard is the primary's memory: a watcher says it with each ping, and so a new primary learns it. A watcher that
//! is not heard for its time-out is removed by a write of the primary's own. Silence counts only while the PG serves
//! and has answered the watcher's pings.
//!
//! A notification goes to all watchers at the time of its read. It is answered when all of them have acknowledged it or
//! have left, or when it times out; the reply names the silent watchers. After a change of the primary it is
//! sent again: a watcher may hear it twice, under two numbers.
//!
//! Invariants
//! 1. A watch that is known here stands in its object's info, or its removal is under way.
//! 2. Each known watch that is not being removed stands once in `expiries`.
//! 3. A notification waits only for watches that are known here.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use bytes::Bytes;
use types::{ClientId, ObjectId, PgRange, Time};
use wire::{ClientOp, Notification, NotifyAnswer, OpSuccess, OpTarget, StepSet, SubOp, SubOpResult, Watcher};

use crate::{
    Action, SessionId,
    fence::is_blocklisted,
    lease::ReadLease,
    outbox::{FollowUp, Outbox},
    view::View,
    write::{ObjectState, OpenOp, Writes},
};

/// A primary that misses this many lease renewals in a row has been stalled.
const STALL_RENEWALS: u32 = 3;

/// One client's watch of one object.
type WatchKey = (ClientId, u64);

/// What the primary knows of a watch.
#[derive(Debug)]
struct Watch {
    session: Option<SessionId>,
    timeout: Duration,
    /// `None` once its removal is under way.
    expires: Option<Time>,
}

/// A notification that awaits acknowledgements.
#[derive(Debug)]
struct PendingNotify {
    open: OpenOp,
    object: ObjectId,
    payload: Bytes,
    waiting: BTreeSet<WatchKey>,
    missed: BTreeSet<WatchKey>,
    answers: Vec<NotifyAnswer>,
    deadline: Time,
    success: OpSuccess,
}

/// All of one placement group.
#[derive(Debug, Default)]
pub struct Watches {
    objects: BTreeMap<ObjectId, BTreeMap<WatchKey, Watch>>,
    expiries: BTreeSet<(Time, ObjectId, WatchKey)>,
    notifies: BTreeMap<u64, PendingNotify>,
    /// Acknowledged by all or out of time; they leave under a lease.
    finished: Vec<(OpenOp, OpSuccess)>,
    notify_next: u64,
    last_tick: Option<Time>,
    /// When the PG was last found unable to answer pings.
    unavailable_at: Option<Time>,
}

impl Watches {
    /// Whether no watch and no notify exists.
    pub fn is_empty(&self) -> bool {
        self.objects.is_empty() && self.notifies.is_empty() && self.finished.is_empty()
    }

    /// Extends the watches that are due through no fault of their clients.
    pub(crate) fn extend_excused(&mut self, view: &View, writes: &Writes, now: Time) {
        let due: Vec<_> = self.expiries.iter().take_while(|(at, ..)| *at <= now).cloned().collect();
        for (_, object, key) in due {
            let timeout = self.objects[&object][&key].timeout;
            let excused_at = if writes.has_ping(&object, key) { Some(now) } else { self.unavailable_at };
            if let Some(at) = excused_at.filter(|at| *at + timeout > now && !is_blocklisted(&view.map, key.0)) {
                self.hear(&object, key, timeout, None, at);
            }
        }
    }

    /// When something is to be done.
    pub fn deadline(&self) -> Option<Time> {
        let expiry = self.expiries.first().map(|(at, ..)| *at);
        let notify = self.notifies.values().map(|notify| notify.deadline).min();
        expiry.into_iter().chain(notify).min()
    }

    /// Takes the unfinished notifications when the interval ends. The next primary restarts them.
    pub fn take_open_ops(&mut self) -> Vec<OpenOp> {
        let pending = std::mem::take(&mut self.notifies).into_values().map(|notify| notify.open);
        let finished = std::mem::take(&mut self.finished).into_iter().map(|(open, _)| open);
        pending.chain(finished).collect()
    }

    /// A former primary forgets the watchers, and the new one learns of them from their pings. The current primary
    /// restarts the removals that the end of the interval interrupted.
    pub fn begin_interval(&mut self, now: Time, leads: bool) {
        if !leads {
            self.objects.clear();
            self.expiries.clear();
            return;
        }
        for (object, watches) in &mut self.objects {
            for (key, watch) in watches.iter_mut().filter(|(_, watch)| watch.expires.is_none()) {
                watch.expires = Some(now);
                self.expiries.insert((now, object.clone(), *key));
            }
        }
    }

    /// Forgets objects outside the range. Their new primary learns of the watchers from their pings.
    pub fn narrow(&mut self, range: &PgRange) {
        self.objects.retain(|object, _| range.contains(object));
        self.expiries.retain(|(_, object, _)| range.contains(object));
    }

    /// The open operation of this request, if it is a notification here.
    pub fn find_open(&mut self, request: types::RequestId) -> Option<&mut OpenOp> {
        let pending = self.notifies.values_mut().map(|notify| &mut notify.open);
        let mut open = pending.chain(self.finished.iter_mut().map(|(open, _)| open));
        open.find(|open| open.op.request == request)
    }

    /// Notifications without an answer.
    pub fn open_notifies(&self) -> impl Iterator<Item = &OpenOp> {
        self.notifies.values().map(|notify| &notify.open).chain(self.finished.iter().map(|(open, _)| open))
    }

    /// Panics when an invariant does not hold.
    pub fn assert_invariants(&self) {
        let timed = self.objects.iter().flat_map(|(object, watches)| {
            watches.iter().filter_map(move |(key, watch)| Some((watch.expires?, object.clone(), *key)))
        });
        assert!(timed.eq(self.expiries_by_object()), "watch.expiries: each watch expires once");
        for notify in self.notifies.values() {
            let known = self.objects.get(&notify.object);
            let is_known = |key| known.is_some_and(|watches| watches.contains_key(key));
            assert!(
                notify.waiting.iter().all(is_known),
                "watch.waiting: a notification waits for watches that are known"
            );
        }
    }

    fn expiries_by_object(&self) -> impl Iterator<Item = (Time, ObjectId, WatchKey)> {
        let mut sorted: Vec<_> = self.expiries.iter().cloned().collect();
        sorted.sort_by(|one, other| (&one.1, one.2).cmp(&(&other.1, other.2)));
        sorted.into_iter()
    }

    /// Knows a watch from now on, or hears of it again.
    fn hear(&mut self, object: &ObjectId, key: WatchKey, timeout: Duration, session: Option<SessionId>, now: Time) {
        let watches = self.objects.entry(object.clone()).or_default();
        let watch = watches.entry(key).or_insert(Watch { session: None, timeout, expires: None });
        if let Some(at) = watch.expires.replace(now + timeout) {
            self.expiries.remove(&(at, object.clone(), key));
        }
        self.expiries.insert((now + timeout, object.clone(), key));
        watch.timeout = timeout;
        if session.is_some() {
            watch.session = session;
        }
    }

    fn remove(&mut self, object: &ObjectId, key: WatchKey) {
        let Some(watches) = self.objects.get_mut(object) else { return };
        let expires = watches.remove(&key).and_then(|watch| watch.expires);
        if let Some(at) = expires {
            self.expiries.remove(&(at, object.clone(), key));
        }
        if watches.is_empty() {
            self.objects.remove(object);
        }
        for notify in self.notifies.values_mut().filter(|notify| notify.object == *object) {
            // Ceph: a watcher that has left did not miss the notification. Unlike Ceph: one that has expired did, because
            // it may still believe that it watches.
            if notify.waiting.remove(&key) && expires.is_none() {
                notify.missed.insert(key);
            }
        }
    }

    /// A session is gone: its watchers are waited for until their time is over.
    pub(crate) fn lose_watchers(&mut self, session: SessionId) {
        for watch in self.objects.values_mut().flat_map(BTreeMap::values_mut) {
            if watch.session == Some(session) {
                watch.session = None;
            }
        }
    }
}

fn duration_of(watcher: &Watcher) -> Duration {
    Duration::from_millis(u64::from(watcher.timeout_ms))
}

/// The watches, with the context that they need.
pub(crate) struct WatchHandler<'a> {
    pub watches: &'a mut Watches,
    pub view: &'a View,
    pub lease: ReadLease<'a>,
    pub out: &'a mut Outbox,
}

impl WatchHandler<'_> {
    /// Notes the watchers that an operation has just read or written: the time-out of a new one starts now,
    /// those that are no more are forgotten.
    pub(crate) fn note_watchers(&mut self, object: &ObjectId, state: &ObjectState) {
        let watchers = state.existing.as_ref().map_or(&[][..], |existing| &existing.info.watchers);
        if watchers.is_empty() && !self.watches.objects.contains_key(object) {
            return;
        }
        // Each acknowledgement of a notification comes here: with many watchers, comparing each with each would be felt.
        let present: BTreeMap<WatchKey, &Watcher> =
            watchers.iter().map(|watcher| ((watcher.client, watcher.cookie), watcher)).collect();
        let known: BTreeSet<WatchKey> =
            self.watches.objects.get(object).map(|watches| watches.keys().copied().collect()).unwrap_or_default();
        for key in known.iter().filter(|key| !present.contains_key(key)) {
            self.watches.remove(object, *key);
        }
        for (key, watcher) in present.iter().filter(|(key, _)| !known.contains(key)) {
            let timeout =
                if is_blocklisted(&self.view.map, watcher.client) { Duration::ZERO } else { duration_of(watcher) };
            self.watches.hear(object, *key, timeout, None, self.out.now);
        }
        self.finish_notifies();
    }

    /// Expires the known watches of blocklisted clients now. The next tick removes them from their objects.
    pub(crate) fn expire_fenced_watches(&mut self) {
        let now = self.out.now;
        if self.view.map.blocklist.is_empty() {
            return;
        }
        let Watches { objects, expiries, .. } = &mut *self.watches;
        for (object, watches) in objects {
            for (key, watch) in watches.iter_mut().filter(|(key, _)| is_blocklisted(&self.view.map, key.0)) {
                watch.session = None;
                if let Some(at) = &mut watch.expires {
                    expiries.remove(&(std::mem::replace(at, now), object.clone(), *key));
                    expiries.insert((now, object.clone(), *key));
                }
            }
        }
    }

    /// A watcher registered or said that it is there: it is reached by this session, also with what it has not
    /// acknowledged.
    pub(crate) fn handle_watcher(&mut self, open: &OpenOp, object: &ObjectId, state: &ObjectState) {
        let watchers = state.existing.as_ref().map_or(&[][..], |existing| &existing.info.watchers);
        for step in &open.op.ops {
            let (SubOp::Watch { cookie, .. } | SubOp::WatchPing { cookie }) = step else { continue };
            let key = (open.op.request.client, *cookie);
            if is_blocklisted(&self.view.map, key.0) {
                return;
            }
            let Some(watcher) = watchers.iter().find(|watcher| (watcher.client, watcher.cookie) == key) else {
                continue;
            };
            let watch = self.watches.objects.get(object).and_then(|watches| watches.get(&key));
            let moved = watch.is_none_or(|watch| watch.session != Some(open.session));
            self.watches.hear(object, key, duration_of(watcher), Some(open.session), self.out.now);
            if moved {
                self.send_notifies_to(object, key);
            }
        }
    }

    fn send_notifies_to(&mut self, object: &ObjectId, key: WatchKey) {
        let waits = |notify: &PendingNotify| notify.object == *object && notify.waiting.contains(&key);
        let waiting = self.watches.notifies.iter().filter(|(_, notify)| waits(notify));
        for number in waiting.map(|(number, _)| *number).collect::<Vec<_>>() {
            self.send_notify(number, key);
        }
    }

    fn send_notify(&mut self, number: u64, key: WatchKey) {
        let notify = &self.watches.notifies[&number];
        let watch = self.watches.objects.get(&notify.object).and_then(|watches| watches.get(&key));
        let Some(session) = watch.and_then(|watch| watch.session) else { return };
        let notification = Notification {
            pg: self.view.pg,
            epoch: self.view.map.epoch(),
            object: (*notify.object.name).clone(),
            cookie: key.1,
            notify: number,
            notifier: notify.open.op.request.client,
            payload: notify.payload.clone(),
        };
        self.out.act(Action::Notify { session, notification: Box::new(notification) });
    }

    /// A notification has been read: its object exists, and `success` is what it answers but for its result.
    pub(crate) fn begin_notify(
        &mut self,
        open: OpenOp,
        object: &ObjectId,
        (timeout, payload): (Duration, Bytes),
        success: OpSuccess,
    ) {
        // Unique among all primaries of the group: no two lead in one epoch.
        self.watches.notify_next += 1;
        let number = u64::from(self.view.interval.since.0) << 32 | self.watches.notify_next;
        let mut keys: BTreeSet<WatchKey> = self
            .watches
            .objects
            .get(object)
            .map(|watches| watches.iter().filter(|(_, watch)| watch.expires.is_some()).map(|(key, _)| *key).collect())
            .unwrap_or_default();
        keys.retain(|(client, _)| !is_blocklisted(&self.view.map, *client));
        let notify = PendingNotify {
            open,
            object: object.clone(),
            payload,
            waiting: keys.clone(),
            missed: BTreeSet::new(),
            answers: Vec::new(),
            deadline: self.out.now + timeout,
            success,
        };
        self.watches.notifies.insert(number, notify);
        for key in keys {
            self.send_notify(number, key);
        }
        self.finish_notifies();
    }

    /// A watcher has heard a notification. Late and repeated words change nothing.
    pub(crate) fn handle_acknowledgement(&mut self, open: OpenOp) {
        for step in &open.op.ops {
            let SubOp::NotifyAcknowledge { notify, cookie, payload } = step else { continue };
            let client = open.op.request.client;
            if let Some(pending) = self.watches.notifies.get_mut(notify)
                && pending.waiting.remove(&(client, *cookie))
            {
                pending.answers.push(NotifyAnswer { client, cookie: *cookie, payload: payload.clone() });
            }
        }
        let results = vec![SubOpResult::Done; open.op.ops.len()];
        let success = OpSuccess { version: types::LogVersion::ZERO, user_version: 0, results };
        self.out.reply(self.view, open, Ok(success));
        self.finish_notifies();
    }

    pub(crate) fn finish_notifies(&mut self) {
        let is_over = |notify: &PendingNotify| notify.waiting.is_empty() || notify.deadline <= self.out.now;
        let over: Vec<u64> =
            self.watches.notifies.iter().filter(|(_, notify)| is_over(notify)).map(|(number, _)| *number).collect();
        for number in over {
            let Some(notify) = self.watches.notifies.remove(&number) else { continue };
            let mut answers = notify.answers;
            answers.sort_by_key(|answer| (answer.client, answer.cookie));
            let missed = notify.missed.into_iter().chain(notify.waiting).collect::<BTreeSet<_>>();
            let missed = missed.into_iter().collect();
            let results = vec![SubOpResult::Notified { answers, missed }];
            self.watches.finished.push((notify.open, OpSuccess { results, ..notify.success }));
        }
        self.release_notifies();
    }

    /// Called when a lease allows reads. A notify has read the list of watchers, so its reply needs the lease too.
    pub(crate) fn release_notifies(&mut self) {
        if self.watches.finished.is_empty() || !self.lease.is_valid(self.out.now) {
            return;
        }
        for (open, success) in std::mem::take(&mut self.watches.finished) {
            // Watchers took their time, not this OSD.
            self.out.reply(self.view, OpenOp { since: self.out.now, ..open }, Ok(success));
        }
    }

    /// An internal write without a reply. If it is lost, the next primary finds the watch again.
    fn remove_watch(&mut self, object: &ObjectId, (client, cookie): WatchKey) {
        let op = ClientOp {
            request: types::RequestId { client, sequence: 0 },
            lowest_open: 0,
            epoch: self.view.map.epoch(),
            pg: self.view.pg,
            target: OpTarget::Object { name: object.name.clone(), hash: object.hash },
            snapshot: types::SnapshotId::HEAD,
            snapshot_context: wire::SnapshotContext::default(),
            flags: wire::OpFlags::default(),
            may_fail: StepSet::default(),
            modified_ms: 0,
            ops: vec![SubOp::Unwatch { cookie }],
        };
        self.out.follow_up(FollowUp::Submit(object.clone(), Box::new(op)));
    }

    /// Notes on each tick whether watchers could reach the PG since the previous one.
    pub(crate) fn note_availability(&mut self) {
        let (now, stall) = (self.out.now, self.view.config.lease_renewal * STALL_RENEWALS);
        let was_stalled = self.watches.last_tick.replace(now).is_some_and(|last| now.since(last) > stall);
        if was_stalled || !self.lease.is_valid(now) || self.view.map.flags.contains(map::ClusterFlags::PAUSE) {
            self.watches.unavailable_at = Some(now);
        }
    }

    /// Starts to remove one watch that has timed out. Returns whether there was one.
    pub(crate) fn expire_next(&mut self) -> bool {
        let expired = self.watches.expiries.first().filter(|(at, ..)| *at <= self.out.now);
        let Some((_, object, key)) = expired.cloned() else { return false };
        self.watches.expiries.pop_first();
        if let Some(watch) = self.watches.objects.get_mut(&object).and_then(|watches| watches.get_mut(&key)) {
            watch.expires = None;
        }
        self.remove_watch(&object, key);
        true
    }
}
