//! Replication rules, and which of them applies to a version.

use std::{collections::BTreeSet, fmt};

use serde::{Deserialize, Serialize};

use super::short_hash;
use crate::{attributes::Tags, encryption::KeySource, objects::Version};

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Configuration {
    /// Random. Each new value starts a scan.
    pub generation: u64,
    /// Versions that were queued before this time are sent again. 0 unless an operator has requested a resync.
    pub resync_ms: u64,
    /// The enabled rules, the highest priority first.
    pub rules: Vec<Rule>,
    /// The XML that GetBucketReplication returns.
    pub document: String,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Destination {
    pub remote: String,
    pub bucket: String,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rule {
    pub id: String,
    pub prefix: String,
    pub tags: Tags,
    pub destination: Destination,
    pub sends_markers: bool,
    pub sends_existing: bool,
    pub sends_kms_objects: bool,
    /// Whether changes of a replica's tags and lock are sent.
    pub sends_replica_changes: bool,
    pub storage_class: Option<String>,
    /// Replaces the key id of SSE-KMS.
    pub kms_key: Option<String>,
    /// The expected owner of the destination.
    pub account: Option<String>,
    /// The age of a pending change at which health warns.
    pub lag_minutes: u32,
}

impl Destination {
    /// Names the destination in the records of versions.
    pub fn id(&self) -> u64 {
        short_hash(&self.to_string())
    }
}

impl fmt::Display for Destination {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.remote, self.bucket)
    }
}

impl Rule {
    fn has_tags_of(&self, version: &Version) -> bool {
        self.tags.iter().all(|(name, value)| version.attributes.extension.tags.get(name) == Some(value))
    }
}

impl Configuration {
    pub fn destinations(&self) -> BTreeSet<u64> {
        self.rules.iter().map(|rule| rule.destination.id()).collect()
    }

    pub fn rules_to(&self, destination: u64) -> impl Iterator<Item = &Rule> {
        self.rules.iter().filter(move |rule| rule.destination.id() == destination)
    }

    fn covering(&self, key: &str, destination: u64) -> impl Iterator<Item = &Rule> {
        self.rules.iter().filter(move |rule| key.starts_with(&rule.prefix) && rule.destination.id() == destination)
    }

    /// The rule that sends a new version. Only the matching rule with the highest priority decides.
    pub fn selecting(&self, key: &str, version: &Version, destination: u64) -> Option<&Rule> {
        let rule = self.covering(key, destination).find(|rule| rule.has_tags_of(version))?;
        let uses_kms = version.encryption.iter().any(|envelope| matches!(envelope.source, KeySource::Named { .. }));
        ((rule.sends_markers || !version.is_marker) && (rule.sends_kms_objects || !uses_kms)).then_some(rule)
    }

    /// The rule for a version that has been selected before. Its tags need not match any more.
    pub fn governing(&self, key: &str, version: &Version, destination: u64) -> Option<&Rule> {
        let matching = self.covering(key, destination).find(|rule| rule.has_tags_of(version));
        matching.or_else(|| self.covering(key, destination).next())
    }
}
