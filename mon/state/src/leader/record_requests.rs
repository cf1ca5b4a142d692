//! Lists, swaps and watches the records of the key-value store.
//!
//! Invariants
//! 1. A reply depends only on records that the sender could read with `config-key get`.
//! 2. A swap is a `config-key set` or `rm` with a condition, so its log entry is one that every release applies.

use std::{
    collections::BTreeMap,
    hash::{DefaultHasher, Hash, Hasher},
};

use bytes::Bytes;
use types::{EntityName, Error, Result, Time};
use wire::{CommandId, ControlReply, MessageReply, RecordRequest, unknown_message};

use super::{Action, Leader, Sender, Work};
use crate::{
    commands::{check_readable, check_writable},
    model::{daemon_keys::pending_state_key, state::State},
};

/// A page ends with the record that exceeds this. It holds 1,000 hosts with 36 disks each.
const PAGE_BYTES: usize = 8 << 20;
/// Each pattern may scan the whole store.
const PATTERNS_MAX: usize = 16;

fn matching<'s>(state: &'s State, patterns: &[String]) -> Result<BTreeMap<&'s String, &'s Bytes>> {
    if patterns.len() > PATTERNS_MAX {
        return Err(Error::invalid(format!(
            "the request has {} patterns; the limit is {PATTERNS_MAX}",
            patterns.len()
        )));
    }
    let mut found = BTreeMap::new();
    for pattern in patterns {
        let prefix = pattern.split('*').next().unwrap_or_default().trim_end_matches('/');
        let below = state.keys().range(prefix.to_owned()..).take_while(|(key, _)| key.starts_with(prefix));
        found.extend(below.filter(|(key, _)| records::matches(pattern, key)));
    }
    Ok(found)
}

fn list(state: &State, sender: &EntityName, patterns: &[String], after: Option<&String>) -> Result<MessageReply> {
    check_readable(state, sender, None)?;
    let (mut records, mut bytes) = (Vec::new(), 0);
    for (key, value) in matching(state, patterns)? {
        if Some(key) > after && check_readable(state, sender, Some(key)).is_ok() {
            records.push((key.clone(), value.clone()));
            bytes += key.len() + value.len();
            if bytes > PAGE_BYTES {
                return Ok(MessageReply::Page { records, next: Some(key.clone()) });
            }
        }
    }
    Ok(MessageReply::Page { records, next: None })
}

impl Leader {
    pub(super) fn handle_record(
        &mut self,
        (now, state): (Time, &State),
        Sender { token, asker, release }: Sender,
        (id, request): (CommandId, RecordRequest),
        actions: &mut Vec<Action>,
    ) {
        let reply = match request {
            RecordRequest::List { patterns, after } => list(state, &asker, &patterns, after.as_ref()),
            RecordRequest::Swap { key, expected, value } => {
                match check_readable(state, &asker, Some(&key)).and(check_writable(&key)) {
                    Ok(()) => {
                        let prefix = if value.is_some() { "config-key set" } else { "config-key rm" };
                        let request = id.request(prefix, &[("key", &key)], value.unwrap_or_default());
                        let work = Work { token, asker, release, request, expected: Some(expected) };
                        return self.handle_request(now, state, work, actions);
                    }
                    Err(error) => Err(error),
                }
            }
            _ => Err(unknown_message()),
        };
        actions.push(Action::AnswerIfLeading { token, reply: reply.map_or_else(ControlReply::Failed, Into::into) });
    }
}

/// Computes the digests of one watch request. Every monitor serves watches from the state that it has applied.
#[doc(hidden)]
#[derive(Debug, Default)]
pub struct RecordWatch {
    /// The last hash of all matching records, and the digest for it. It saves the permission checks after most writes.
    known: Option<(u64, u64)>,
}

impl RecordWatch {
    /// Changes with the readable records, the sender's pending key, and the map, unless only PGs have moved in it.
    pub fn digest(&mut self, state: &State, sender: &EntityName, patterns: &[String]) -> Result<u64> {
        let hash = |records: &BTreeMap<&String, &Bytes>| {
            let mut hasher = DefaultHasher::new();
            (records, state.notable_epoch(), state.keys().contains_key(&pending_state_key(sender))).hash(&mut hasher);
            hasher.finish()
        };
        let mut records = matching(state, patterns)?;
        let of_all = hash(&records);
        if let Some((_, digest)) = self.known.filter(|(known, _)| *known == of_all) {
            return Ok(digest);
        }
        check_readable(state, sender, None)?;
        records.retain(|key, _| check_readable(state, sender, Some(key)).is_ok());
        Ok(self.known.insert((of_all, hash(&records))).1)
    }
}
