//! Generations, and the names of mirror snapshots.
//!
//! ```text
//! .mirror.GENERATION-TIME-RANDOM[.demoted]    16 hexadecimal digits, cluster time in milliseconds, 8 hexadecimal digits
//! .mirror.GENERATION-TIME-RANDOM-SEQUENCE     a sync since release 7; the number counts what the peer has received
//! .mirror.RANDOM[.demoted]                    release 3
//! ```

use serde::{Deserialize, Serialize};
use types::{Error, Result};

use crate::key;

/// Begins the name of a mirror snapshot.
pub const SNAPSHOT_PREFIX: &str = ".mirror.";
/// Ends the name of the snapshot that holds the last content of a demoted primary.
pub(crate) const DEMOTED_SUFFIX: &str = ".demoted";
const VERSION: u32 = 1;
/// A replica that is further behind counts as diverged, unless the source still has its snapshot.
const GENERATIONS_MAX: usize = 16;

fn name_part(snapshot: &str, index: usize) -> Option<&str> {
    snapshot.strip_prefix(SNAPSHOT_PREFIX).filter(|rest| rest.contains('-'))?.split('-').nth(index)
}

/// When the primary took a mirror snapshot, in its cluster's time. `None` for a snapshot of release 3.
pub fn snapshot_time_ms(snapshot: &str) -> Option<u64> {
    name_part(snapshot, 1)?.parse().ok()
}

/// The generation's id and the sequence number, if a sync of release 7 or later has taken the snapshot.
pub(crate) fn sequence(snapshot: &str) -> Option<(&str, u64)> {
    name_part(snapshot, 0).zip(name_part(snapshot, 3)?.parse().ok())
}

/// The time from one promotion to the next.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Generation {
    /// Counts from one. Diverged replicas may use the same number.
    pub number: u64,
    pub id: String,
    /// The id of the primary.
    pub owner: String,
    /// The snapshot from which the generation starts.
    pub base: Option<String>,
}

impl Generation {
    pub fn has(&self, snapshot: &str) -> bool {
        name_part(snapshot, 0) == Some(&self.id)
    }

    pub fn snapshot_name(&self, now_ms: u64, random: u64, suffix: &str) -> String {
        format!("{SNAPSHOT_PREFIX}{}-{now_ms}-{:08x}{suffix}", self.id, random >> 32)
    }
}

/// Generations, oldest first.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct History {
    version: u32,
    generations: Vec<Generation>,
}

impl History {
    pub fn decode(text: Option<&str>) -> Result<Self> {
        let Some(text) = text else { return Ok(Self { version: VERSION, generations: Vec::new() }) };
        let history = serde_json::from_str::<Self>(text).ok().filter(|history| history.version == VERSION);
        history.ok_or_else(|| Error::damaged(format!("the key {} is invalid, or of a later release", key::HISTORY)))
    }

    pub fn encode(&self) -> String {
        serde_json::to_string(self).expect("a history has only text as keys")
    }

    pub fn last(&self) -> Option<&Generation> {
        self.generations.last()
    }

    /// Keeps what leads to the replica's newest snapshot. A crash or an older release may have left another history.
    pub fn leading_to(mut self, newest: Option<&str>) -> Self {
        if let Some(newest) = newest {
            let leads = |generation: &Generation| generation.has(newest) || generation.base.as_deref() == Some(newest);
            self.generations.truncate(self.generations.iter().rposition(leads).map_or(0, |last| last + 1));
        }
        self
    }

    /// Whether a generation starts from the snapshot.
    pub fn has_base(&self, snapshot: &str) -> bool {
        self.generations.iter().any(|generation| generation.base.as_deref() == Some(snapshot))
    }

    /// Whether `owner` took the snapshot in the last generations, which are all its own. Another owner's generation may
    /// have gone on after the next one began.
    pub fn ends_with_generation_of(&self, owner: &str, snapshot: &str) -> bool {
        let mut own = self.generations.iter().rev().take_while(|generation| generation.owner == owner);
        own.any(|generation| generation.has(snapshot))
    }

    pub fn begin(&mut self, owner: &str, base: Option<&str>, random: u64) -> Generation {
        let (number, id) = (self.last().map_or(1, |last| last.number.saturating_add(1)), format!("{random:016x}"));
        let generation = Generation { number, id, owner: owner.to_owned(), base: base.map(str::to_owned) };
        self.generations.drain(..self.generations.len().saturating_sub(GENERATIONS_MAX - 1));
        self.generations.push(generation.clone());
        generation
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_forms_are_fixed() {
        let mut history = History::decode(None).unwrap();
        let name = history.begin("a", Some(".mirror.1f"), 7).snapshot_name(1234, 9 << 32, DEMOTED_SUFFIX);
        assert_eq!(name, ".mirror.0000000000000007-1234-00000009.demoted");
        assert_eq!([&name, ".mirror.1f"].map(snapshot_time_ms), [Some(1234), None]);
        let text =
            r#"{"version":1,"generations":[{"number":1,"id":"0000000000000007","owner":"a","base":".mirror.1f"}]}"#;
        assert_eq!((history.encode(), History::decode(Some(text))), (text.to_owned(), Ok(history.clone())));
        History::decode(Some(&text.replace(":1,\"gen", ":2,\"gen"))).unwrap_err();
        let last = (0..20).map(|random| history.begin("b", None, random)).last().unwrap();
        assert_eq!((last.number, history.generations.len()), (21, GENERATIONS_MAX));
    }
}
