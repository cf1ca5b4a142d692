//! Which snapshots or backups to keep.
//!
//! A rule counts periods that have an item, not periods on a clock. A pause or a wrong clock therefore empties nothing.

use std::{cmp::Reverse, fmt, str::FromStr};

use serde::{Deserialize, Serialize};
use time::OffsetDateTime;
use types::{Error, Result};

const UNITS: &str = "nhdwMy";

/// Rules such as `24h 7d 4w`: the newest item of each of the last 24 hours that have one, and so on. Periods are in
/// UTC. `M` is a month, `y` a year, and `10n` keeps the newest ten items.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Retention(Vec<(u16, char)>);

impl Retention {
    /// The most items that the rules can keep.
    pub fn count_max(&self) -> usize {
        self.0.iter().map(|(count, _)| usize::from(*count)).sum()
    }

    /// Whether to keep each of the items with these times. The newest one is always kept.
    pub fn keeps(&self, times_ms: &[u64]) -> Vec<bool> {
        let mut newest_first: Vec<usize> = (0..times_ms.len()).collect();
        newest_first.sort_by_key(|at| Reverse((times_ms[*at], *at)));
        let mut kept = vec![false; times_ms.len()];
        for &(count, unit) in &self.0 {
            let mut chosen = newest_first.clone();
            if unit != 'n' {
                chosen.dedup_by_key(|at| period(times_ms[*at], unit));
            }
            chosen.into_iter().take(count.into()).for_each(|at| kept[at] = true);
        }
        kept
    }
}

fn period(time_ms: u64, unit: char) -> i64 {
    let seconds = (time_ms / 1000).cast_signed();
    let date = || OffsetDateTime::from_unix_timestamp(seconds).map_or(time::Date::MAX, OffsetDateTime::date);
    match unit {
        'h' => seconds / 3600,
        'd' => seconds / 86_400,
        // Weeks begin on Monday, and 1970 began on a Thursday.
        'w' => (seconds / 86_400 + 3) / 7,
        'M' => i64::from(date().year()) * 12 + i64::from(u8::from(date().month())),
        _ => date().year().into(),
    }
}

impl FromStr for Retention {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let invalid = || {
            Error::invalid(format!(
                "invalid retention `{text}`: expected rules such as `24h 7d 4w`, each with a count from 1 to 65535 and \
                 its own unit of h, d, w, M (months), y or n (the newest)"
            ))
        };
        let mut rules = Vec::new();
        for rule in text.split_inclusive(char::is_alphabetic) {
            let mut characters =
                rule.trim_start_matches(|letter: char| letter == ',' || letter.is_whitespace()).chars();
            let Some(unit) = characters.next_back() else { continue };
            let is_new = UNITS.contains(unit) && rules.iter().all(|(_, other)| *other != unit);
            rules.push((
                characters.as_str().parse().ok().filter(|count| *count > 0 && is_new).ok_or_else(invalid)?,
                unit,
            ));
        }
        if rules.is_empty() { Err(invalid()) } else { Ok(Self(rules)) }
    }
}

impl fmt::Display for Retention {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.iter().map(|(count, unit)| format!("{count}{unit}")).collect::<Vec<_>>().join(" "))
    }
}

impl TryFrom<String> for Retention {
    type Error = Error;

    fn try_from(text: String) -> Result<Self> {
        text.parse()
    }
}

impl From<Retention> for String {
    fn from(retention: Retention) -> Self {
        retention.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR_MS: u64 = 3_600_000;

    /// The hours since 1970 that remain when the rules are applied after each new item.
    fn remaining(rules: &str, hours: impl IntoIterator<Item = u64>) -> Vec<u64> {
        let (retention, mut items) = (rules.parse::<Retention>().unwrap(), Vec::new());
        for hour in hours {
            items.push(hour * HOUR_MS);
            let mut kept = retention.keeps(&items).into_iter();
            items.retain(|_| kept.next().unwrap());
        }
        items.into_iter().map(|time_ms| time_ms / HOUR_MS).collect()
    }

    #[test]
    fn each_rule_keeps_the_newest_item_of_its_last_periods() {
        assert_eq!(remaining("3h 2d", 0..60), [47, 57, 58, 59]);
        assert_eq!(remaining("2w", 0..24 * 5), [24 * 4 - 1, 24 * 5 - 1]);
        assert_eq!(remaining("2M,2y", (0..400).map(|day| day * 24)), [364 * 24, 395 * 24, 399 * 24]);
        assert_eq!(remaining("2n", [5, 5, 5]), [5, 5]);
    }

    #[test]
    fn a_gap_or_a_jump_of_the_clock_costs_one_item() {
        assert_eq!(remaining("3h", [0, 1, 2, 100_000]), [1, 2, 100_000]);
        assert_eq!(remaining("3h", [0, 100_000, 1, 2]), [100_000, 1, 2]);
    }

    #[test]
    fn rules_are_parsed_whole() {
        assert_eq!(" 24h7d, 4w ".parse::<Retention>().unwrap().to_string(), "24h 7d 4w");
        for text in ["", "7", "0d", "d", "5m", "7d 8d", "7 d", "-1d", "70000d", "7days", "7é"] {
            assert!(text.parse::<Retention>().is_err(), "{text}");
        }
    }
}
