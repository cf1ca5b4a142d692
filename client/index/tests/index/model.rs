//! The model: an ordinary map with its history. A batch takes effect when a leaf reports that it applied it.

use std::collections::{BTreeMap, BTreeSet};

use client::classes::index::Reply;
use index::{Attached, Batch, Condition};

type Map = BTreeMap<Vec<u8>, Vec<u8>>;

pub struct Model {
    history: Vec<Map>,
    /// The attachments at each moment of the history.
    attachments: Vec<Map>,
    pub tokens: BTreeSet<[u8; 16]>,
}

impl Model {
    pub fn new() -> Self {
        Self { history: vec![Map::new()], attachments: vec![Map::new()], tokens: BTreeSet::new() }
    }

    pub fn current(&self) -> &Map {
        self.history.last().unwrap()
    }

    /// The position in the history that a read which starts now may see at the earliest.
    pub fn moment(&self) -> usize {
        self.history.len() - 1
    }

    /// Checks a leaf's reply to a batch, and applies the batch if the leaf did.
    pub fn observe(&mut self, batch: &Batch, attachment: Option<(&[u8], &[u8])>, reply: &Reply) -> Result<(), String> {
        let map = self.current();
        let failed = batch.conditions.iter().position(|(key, condition)| match condition {
            Condition::Absent => map.contains_key(key),
            Condition::Present => !map.contains_key(key),
            Condition::Equals(value) => map.get(key) != Some(value),
        });
        let is_retry = batch.token.is_some_and(|token| self.tokens.contains(&token));
        let is_right = match reply {
            Reply::Applied(_) => !is_retry && failed.is_none(),
            Reply::ConditionFailed(position) => !is_retry && failed == Some(*position),
            Reply::SpansLeaves => !is_retry,
            Reply::Duplicate => is_retry,
            _ => true,
        };
        if !is_right {
            return Err(format!("{reply:?} for {batch:?}; applied before: {is_retry}; failing condition: {failed:?}"));
        }
        if let Reply::Applied(_) = reply {
            let (mut map, mut attachments) = (map.clone(), self.attachments[self.moment()].clone());
            for (key, value) in &batch.changes {
                match value {
                    Some(value) => map.insert(key.clone(), value.clone()),
                    None => map.remove(key),
                };
            }
            attachments.extend(attachment.map(|(key, bytes)| (key.to_vec(), bytes.to_vec())));
            attachments.retain(|key, _| map.contains_key(key));
            self.history.push(map);
            self.attachments.push(attachments);
            self.tokens.extend(batch.token);
        }
        Ok(())
    }

    /// The result of a get must have been true at some moment during the get.
    pub fn check_get(&self, since: usize, key: &[u8], found: Option<&Vec<u8>>) -> Result<(), String> {
        if self.history[since..].iter().any(|map| map.get(key) == found) {
            return Ok(());
        }
        Err(format!("read {found:?} for {key:?}, which has {:?}", self.current().get(key)))
    }

    /// The first entry with a prefix and its attachment must have been there together, at some moment during the read.
    pub fn check_first(&self, since: usize, prefix: &[u8], found: Option<&Attached>) -> Result<(), String> {
        let first_at = |moment: usize| {
            let (key, value) = self.history[moment].iter().find(|(key, _)| key.starts_with(prefix))?;
            Some((key, value, self.attachments[moment].get(key).map_or(&[][..], Vec::as_slice)))
        };
        let found = found.map(|found| (&found.key, &found.value, &found.attachment[..]));
        if (since..=self.moment()).any(|moment| first_at(moment) == found) {
            return Ok(());
        }
        Err(format!("read {found:?} for {prefix:?}, which has {:?}", first_at(self.moment())))
    }

    /// A scan must be strictly ascending, and be a valid get of every key that it returned or passed over.
    pub fn check_scan(&self, since: usize, prefix: &[u8], entries: &[(Vec<u8>, Vec<u8>)]) -> Result<(), String> {
        if !entries.is_sorted_by(|a, b| a.0 < b.0) || entries.iter().any(|(key, _)| !key.starts_with(prefix)) {
            return Err(format!("the scan of {prefix:?} is unordered or leaves its prefix: {entries:?}"));
        }
        let found: Map = entries.iter().cloned().collect();
        let mut keys = self.history[since].keys().filter(|key| key.starts_with(prefix)).chain(found.keys());
        keys.try_for_each(|key| self.check_get(since, key, found.get(key))).map_err(|error| format!("scan: {error}"))
    }
}
