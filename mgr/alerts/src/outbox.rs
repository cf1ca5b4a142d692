//! What one manager has to send to one destination, and when it tries again. It is a pure state machine.
//!
//! Changes that are due together share one message. A failed attempt delays no other destination, and is repeated with
//! the newest state of each check. A manager that takes over may repeat the last message.

use std::{collections::BTreeMap, time::Duration};

use client::Result;
use types::{Backoff, Time};

use crate::{
    Destination, Kind,
    store::Progress,
    tracker::{Checks, Event, Tracker},
};

const RETRIES: Backoff = Backoff::new(Duration::from_secs(2), Duration::from_mins(5));
/// The failures in a row that raise the health check.
const FAILURES_REPORTED: u32 = 3;
const ERROR_CHARACTERS_MAX: usize = 300;

/// The part that only the active manager has.
struct Active {
    health: Tracker,
    progress: Progress,
    /// The request for a test, until it is served.
    test: Option<String>,
}

/// A message that has no outcome yet.
struct Attempt {
    began: Time,
    /// The request for a test that it serves.
    test: Option<String>,
}

pub(crate) struct Outbox {
    destination: Destination,
    active: Option<Active>,
    /// Every manager reports a lost quorum, because none can become active without one.
    quorum: Tracker,
    has_quorum: bool,
    failures: u32,
    /// The time of the next retry or ping.
    next: Time,
    attempt: Option<Attempt>,
}

impl Outbox {
    pub fn new(destination: Destination, now: Time) -> Self {
        let quorum = Tracker::new(destination.report_delay(), now, &BTreeMap::new());
        Self { destination, active: None, quorum, has_quorum: false, failures: 0, next: now, attempt: None }
    }

    /// The outbox of a destination that has replaced this one. The same receiver still learns that the quorum is back.
    pub fn replace(self, destination: Destination, now: Time) -> Self {
        let mut next = Self::new(destination, now);
        if next.destination.follows == Some(self.destination.id) {
            next.quorum = self.quorum.with_delay(next.destination.report_delay());
        }
        next
    }

    pub fn destination(&self) -> &Destination {
        &self.destination
    }

    /// The monitors have not replied. `checks` says so once that has lasted.
    pub fn handle_silence(&mut self, now: Time, checks: &Checks) {
        self.has_quorum = false;
        self.quorum.handle_checks(now, checks);
    }

    /// The monitors have replied. Only the active manager gets `checks`.
    pub fn handle_poll(
        &mut self,
        now: Time,
        checks: Option<&Checks>,
        stored: Option<&Progress>,
        test: Option<&String>,
    ) {
        self.has_quorum = true;
        self.quorum.handle_checks(now, &Checks::new());
        let Some(checks) = checks else {
            self.active = None;
            return;
        };
        let active = self.active.get_or_insert_with(|| {
            let id = self.destination.id;
            let mut progress = Progress { id, ..stored.filter(|stored| stored.id == id).cloned().unwrap_or_default() };
            if let Some(replaced) = stored.filter(|stored| Some(stored.id) == self.destination.follows) {
                progress.told.clone_from(&replaced.told);
            }
            Active { health: Tracker::new(self.destination.report_delay(), now, &progress.told), progress, test: None }
        });
        active.test = test.filter(|test| active.progress.tested.as_ref() != Some(test)).cloned();
        if self.destination.kind != Kind::Ping {
            active.health.handle_checks(now, checks);
        }
    }

    /// Begins the message that is due, unless one is on its way, and returns its events. A test and a ping have none.
    pub fn begin_message(&mut self, now: Time) -> Option<Vec<Event>> {
        let test = self.active.as_ref().and_then(|active| active.test.clone());
        let events = match &mut self.active {
            _ if self.attempt.is_some() => None,
            _ if test.is_some() => Some(Vec::new()),
            _ if now < self.next => None,
            active if self.destination.kind == Kind::Ping => (active.is_some() && self.has_quorum).then(Vec::new),
            active => {
                let mut events = self.quorum.begin_delivery();
                events.extend(active.iter_mut().flat_map(|active| active.health.begin_delivery()));
                Some(events).filter(|events| !events.is_empty())
            }
        }?;
        self.attempt = Some(Attempt { began: now, test });
        Some(events)
    }

    /// Takes the outcome of the message that is on its way. A success may name refused recipients. That raises the
    /// health check, but the others do not get the message again.
    pub fn handle_outcome(&mut self, outcome: &Result<Option<String>>) {
        let Some(Attempt { began, test }) = self.attempt.take() else { return };
        let interval = (self.destination.kind == Kind::Ping).then(|| self.destination.ping_interval());
        let retry = outcome.is_err().then(|| RETRIES.pause(self.failures));
        self.next = began + interval.into_iter().chain(retry).min().unwrap_or_default();
        self.failures = if outcome.is_ok() { 0 } else { self.failures.saturating_add(1) };
        if outcome.is_ok() && test.is_none() {
            self.quorum.handle_delivery();
            self.active.iter_mut().for_each(|active| active.health.handle_delivery());
        }
        let Some(Active { health, progress, test: requested }) = &mut self.active else { return };
        if *requested == test {
            *requested = None;
        }
        if outcome.is_ok() || test.is_some() || self.failures >= FAILURES_REPORTED {
            let cause: Option<String> = outcome.clone().unwrap_or_else(|error| Some(error.message));
            progress.delivery.error =
                cause.map(|cause| format!("{:.ERROR_CHARACTERS_MAX$}", cause.replace(char::is_control, " ")));
        }
        progress.has_delivered |= outcome.is_ok();
        progress.tested = test.or(progress.tested.take());
        progress.told = health.told();
    }

    /// What the monitors should have. `None` in a standby.
    pub fn progress(&self) -> Option<&Progress> {
        self.active.as_ref().map(|active| &active.progress)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tracker::{Change, Check};

    fn outbox(kind: Kind) -> Outbox {
        Outbox::new(Destination::new("http://a.test", Some(kind)), Time::ZERO)
    }

    /// The seconds of an hour in which the outbox sends.
    fn attempts(
        outbox: &mut Outbox,
        outcome: &Result<Option<String>>,
        observe: impl Fn(&mut Outbox, Time, &Checks),
    ) -> Vec<u64> {
        let checks = Checks::from([("A".to_owned(), Check::default())]);
        let sends = |second: &u64| {
            let now = Time::from_milliseconds(second * 1000);
            observe(outbox, now, &checks);
            outbox.begin_message(now).inspect(|_| outbox.handle_outcome(outcome)).is_some()
        };
        (0..3600).filter(sends).collect()
    }

    #[test]
    fn a_standby_reports_only_a_lost_quorum_and_pings_need_an_active_manager_with_one() {
        for (kind, expected) in [(Kind::Webhook, [1, 0, 1]), (Kind::Ping, [60, 0, 0])] {
            let sent = [
                attempts(&mut outbox(kind), &Ok(None), |it, now, checks| it.handle_poll(now, Some(checks), None, None)),
                attempts(&mut outbox(kind), &Ok(None), |it, now, _| it.handle_poll(now, None, None, None)),
                attempts(&mut outbox(kind), &Ok(None), Outbox::handle_silence),
            ];
            assert_eq!(sent.map(|seconds| seconds.len()), expected);
        }
    }

    #[test]
    fn a_change_and_a_test_during_a_slow_delivery_get_their_own_messages() {
        let (mut outbox, test) = (outbox(Kind::Webhook), "1".to_owned());
        let step = |outbox: &mut Outbox, minute: u64, codes: &str, test| {
            let now = Time::from_milliseconds(minute * 60_000);
            let checks = codes.chars().map(|code| (code.to_string(), Check::default())).collect();
            outbox.handle_poll(now, Some(&checks), None, test);
            outbox.begin_message(now).map(|events| events.into_iter().map(|event| event.code).collect::<String>())
        };
        assert_eq!(step(&mut outbox, 0, "A", None), None);
        assert_eq!(step(&mut outbox, 1, "AB", None).as_deref(), Some("A"));
        assert_eq!(step(&mut outbox, 2, "AB", Some(&test)), None);
        for (minute, expected) in [(3, Some("")), (4, Some("B")), (5, None)] {
            outbox.handle_outcome(&Ok(None));
            assert_eq!(step(&mut outbox, minute, "AB", Some(&test)).as_deref(), expected);
        }
    }

    #[test]
    fn the_return_of_the_quorum_is_reported_to_a_replacement_with_the_same_receiver() {
        for (is_same, expected) in [(true, Some(Change::Cleared)), (false, None)] {
            let mut old = outbox(Kind::Webhook);
            assert_eq!(attempts(&mut old, &Ok(None), Outbox::handle_silence).len(), 1);
            let mut destination = old.destination().clone();
            destination.follows = is_same.then_some(destination.id);
            let [back, later] = [60, 61].map(|minute| Time::from_milliseconds(minute * 60_000));
            let mut new = old.replace(destination, back);
            new.handle_poll(back, None, None, None);
            new.handle_poll(later, None, None, None);
            assert_eq!(new.begin_message(later).map(|events| events[0].change), expected);
        }
    }

    #[test]
    fn retries_back_off_and_never_end() {
        let (mut outbox, refusal) = (outbox(Kind::Webhook), Err(client::Error::retry("refused")));
        let seconds = attempts(&mut outbox, &refusal, |it, now, checks| it.handle_poll(now, Some(checks), None, None));
        assert!(seconds.starts_with(&[30, 32, 36, 44]) && seconds.ends_with(&[3240, 3540]), "{seconds:?}");
        assert_eq!(outbox.progress().unwrap().delivery.error.as_deref(), Some("refused"));
    }
}
