//! Lifecycle rules, and which action they prescribe for a version. Nothing here does I/O or reads a clock.
//!
//! The age of a noncurrent version counts from the creation of its successor. If several actions are due, a deletion
//! wins over a transition, and the later transition over the earlier.

use serde::{Deserialize, Serialize};

use crate::{attributes::Tags, objects::Version, options::DAY_MS, storage_classes::may_follow};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Configuration {
    /// Identifies this configuration to the task that applies it.
    pub generation: u64,
    pub rules: Vec<Rule>,
    /// Objects below 128 KiB are not transitioned, unless a rule filters by size.
    pub skips_small_objects: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rule {
    pub id: String,
    pub is_enabled: bool,
    pub filter: Filter,
    pub expiration: Option<When>,
    /// `ExpiredObjectDeleteMarker`.
    pub removes_markers: Option<bool>,
    pub transitions: Vec<(When, String)>,
    pub noncurrent_expiration: Option<Noncurrent>,
    pub noncurrent_transitions: Vec<(Noncurrent, String)>,
    pub abort_after_days: Option<u32>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Filter {
    pub form: Form,
    pub prefix: Option<String>,
    pub tags: Tags,
    pub larger_than: Option<u64>,
    pub smaller_than: Option<u64>,
}

/// How the client wrote a filter. It is returned in the same way.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Form {
    #[default]
    Filter,
    And,
    /// `Prefix` directly in the rule.
    Prefix,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum When {
    /// After the version's creation.
    Days(u32),
    /// Milliseconds since 1970.
    Date(u64),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Noncurrent {
    /// After the creation of the version's successor.
    pub days: Option<u32>,
    /// So many noncurrent versions are exempt, the newest first.
    pub newer_versions: Option<u32>,
}

/// A version's place among those of its key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Standing {
    Current { is_sole: bool },
    Noncurrent { since_ms: u64, newer_versions: u32 },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action<'a> {
    /// Deletes the key as DeleteObject does.
    Expire,
    /// Deletes the version for good.
    Remove,
    Transition(&'a str),
}

/// The time at which rules are evaluated.
#[derive(Debug, Clone, Copy)]
pub struct Clock {
    pub now_ms: u64,
    pub day_ms: u64,
}

impl Clock {
    /// As on AWS, the time is rounded up to midnight UTC. Shortened days are not rounded.
    pub fn after_days(self, since_ms: u64, days: u32) -> u64 {
        let time = since_ms.saturating_add(u64::from(days) * self.day_ms);
        if self.day_ms == DAY_MS { time.div_ceil(DAY_MS).saturating_mul(DAY_MS) } else { time }
    }

    fn time_of(self, when: When, version: &Version) -> u64 {
        match when {
            When::Days(days) => self.after_days(version.modified_ms, days),
            When::Date(time) => time,
        }
    }
}

impl Filter {
    pub fn covers(&self, key: &str) -> bool {
        self.prefix.as_deref().is_none_or(|prefix| key.starts_with(prefix))
    }

    fn matches(&self, key: &str, version: &Version) -> bool {
        self.covers(key)
            && self.tags.iter().all(|(name, value)| version.attributes.extension.tags.get(name) == Some(value))
            && self.larger_than.is_none_or(|size| version.size > size)
            && self.smaller_than.is_none_or(|size| version.size < size)
    }
}

impl Configuration {
    pub fn enabled(&self) -> impl Iterator<Item = &Rule> {
        self.rules.iter().filter(|rule| rule.is_enabled)
    }

    /// When a current version expires, and by which rule.
    pub fn expiry(&self, key: &str, version: &Version, clock: Clock) -> Option<(u64, &str)> {
        let rules = self.enabled().filter(|rule| rule.filter.matches(key, version));
        rules.filter_map(|rule| Some((clock.time_of(rule.expiration?, version), rule.id.as_str()))).min()
    }

    /// When an upload is aborted, and by which rule.
    pub fn abortion(&self, key: &str, started_ms: u64, clock: Clock) -> Option<(u64, &str)> {
        let rules = self.enabled().filter(|rule| rule.filter.covers(key));
        rules.filter_map(|rule| Some((clock.after_days(started_ms, rule.abort_after_days?), rule.id.as_str()))).min()
    }

    /// The action that is due. A deletion takes precedence over a transition, and a later transition over an earlier.
    pub fn action(&self, key: &str, version: &Version, standing: Standing, clock: Clock) -> Option<Action<'_>> {
        let rules = || self.enabled().filter(|rule| rule.filter.matches(key, version));
        let is_due = |time: &u64| *time <= clock.now_ms;
        let has_expired = || self.expiry(key, version, clock).is_some_and(|(time, _)| is_due(&time));
        let is_large_enough = |rule: &&Rule| {
            let filters_size = rule.filter.larger_than.or(rule.filter.smaller_than).is_some();
            !self.skips_small_objects || filters_size || version.size >= 128 << 10
        };
        let transitions: Vec<(u64, &String)> = match standing {
            Standing::Current { is_sole } if version.is_marker => {
                let is_obsolete = has_expired() || rules().any(|rule| rule.removes_markers == Some(true));
                return (is_sole && is_obsolete).then_some(Action::Remove);
            }
            Standing::Current { .. } if has_expired() => return Some(Action::Expire),
            Standing::Current { .. } => {
                let transitions = rules().filter(is_large_enough).flat_map(|rule| &rule.transitions);
                transitions.map(|(when, class)| (clock.time_of(*when, version), class)).collect()
            }
            Standing::Noncurrent { since_ms, newer_versions } => {
                let time_of = |after: &Noncurrent| {
                    let is_exempt = newer_versions < after.newer_versions.unwrap_or(0);
                    (!is_exempt).then(|| clock.after_days(since_ms, after.days.unwrap_or(0)))
                };
                if rules().filter_map(|rule| time_of(&rule.noncurrent_expiration?)).any(|time| is_due(&time)) {
                    return Some(Action::Remove);
                }
                let transitions = rules().filter(is_large_enough).flat_map(|rule| &rule.noncurrent_transitions);
                transitions.filter_map(|(after, class)| Some((time_of(after)?, class))).collect()
            }
        };
        let (_, class) = transitions.into_iter().filter(|(time, _)| is_due(time)).max_by_key(|(time, _)| *time)?;
        let may_move = !version.is_marker && may_follow(&version.attributes.storage_class_name(), class);
        may_move.then_some(Action::Transition(class))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CURRENT: Standing = Standing::Current { is_sole: true };

    fn configuration(rule: Rule) -> Configuration {
        Configuration { generation: 1, rules: vec![Rule { is_enabled: true, ..rule }], skips_small_objects: false }
    }

    fn day(number: u64) -> Clock {
        Clock { now_ms: number * DAY_MS, day_ms: DAY_MS }
    }

    fn object() -> Version {
        Version { modified_ms: DAY_MS / 2, size: 10, ..Version::default() }
    }

    #[test]
    fn actions_begin_at_the_midnight_after_their_age() {
        let transitions = vec![(When::Days(3), "GLACIER".to_owned()), (When::Days(1), "STANDARD_IA".to_owned())];
        let rules = configuration(Rule { expiration: Some(When::Days(5)), transitions, ..Rule::default() });
        let actions = [1, 2, 3, 4, 5, 6].map(|number| rules.action("k", &object(), CURRENT, day(number)));
        let [warm, cold] = ["STANDARD_IA", "GLACIER"].map(|class| Some(Action::Transition(class)));
        assert_eq!(actions, [None, warm, warm, cold, cold, Some(Action::Expire)]);
        let mut archived = object();
        archived.attributes.storage_class = Some("GLACIER".to_owned());
        assert_eq!([2, 4].map(|number| rules.action("k", &archived, CURRENT, day(number))), [None, None]);
    }

    #[test]
    fn every_part_of_a_filter_must_match() {
        let tags = Tags::from([("a".to_owned(), "1".to_owned())]);
        let filter = Filter {
            form: Form::And,
            prefix: Some("k".into()),
            tags: tags.clone(),
            larger_than: Some(9),
            smaller_than: Some(11),
        };
        let mut rules = configuration(Rule { filter, expiration: Some(When::Date(0)), ..Rule::default() });
        let mut tagged = object();
        tagged.attributes.extension.tags = tags;
        let expires =
            |rules: &Configuration, key, version: &Version| rules.action(key, version, CURRENT, day(9)).is_some();
        assert!(expires(&rules, "k1", &tagged) && !expires(&rules, "j", &tagged) && !expires(&rules, "k", &object()));
        assert!([9, 11].iter().all(|size| !expires(&rules, "k", &Version { size: *size, ..tagged.clone() })));
        rules.rules[0].is_enabled = false;
        assert!(!expires(&rules, "k", &tagged));
    }

    #[test]
    fn noncurrent_versions_age_from_their_replacement_and_markers_go_last() {
        let noncurrent_expiration = Some(Noncurrent { days: Some(2), newer_versions: Some(1) });
        let rules = configuration(Rule { noncurrent_expiration, removes_markers: Some(true), ..Rule::default() });
        let action = |newer_versions, now| {
            rules.action("k", &object(), Standing::Noncurrent { since_ms: 5 * DAY_MS, newer_versions }, day(now))
        };
        assert_eq!([action(1, 6), action(0, 7), action(1, 7)], [None, None, Some(Action::Remove)]);
        assert_eq!(rules.action("k", &object(), CURRENT, day(99)), None);
        let marker = Version { is_marker: true, ..object() };
        let removals = [false, true].map(|is_sole| rules.action("k", &marker, Standing::Current { is_sole }, day(1)));
        assert_eq!(removals, [None, Some(Action::Remove)]);
    }
}
