//! The methods of an extended index: range conditions, counters, an outbox, seals and filtered scans. They need OSDs of
//! release 3.
//!
//! A leaf's counters and outbox stay with the leaf when it splits. When the leaf is removed, its outbox must be empty
//! and its counters go to the root. The first byte of every value is a set of marks, which filters and seals test.

#![allow(missing_docs, reason = "the fields of a variant are described with the variant")]

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use types::{Error, Result, limits};

use super::{
    format::{
        BATCH_BYTES_MAX, BATCH_ITEMS_MAX, ENTRY, KEY_BYTES_MAX, Leaf, LeafId, State, Usage, check_key, check_size,
        decode_stored, encode, prefixed,
    },
    invariants::increment,
    leaf::{self, Budget, Kind, page_from},
    messages::{Batch, Reply},
    root,
};
use crate::Call;

/// The omap key of [`Extras`], in a leaf and in the root.
pub(super) const EXTRAS: u8 = b'x';
/// Omap prefix of a leaf's outbox.
const OUTBOX: u8 = b'o';
/// Records that one search examines before it returns its position.
const EXAMINED_MAX: usize = 20_000;
/// Records that a search reads first after a seek. The number doubles while the search skips nothing.
const RECORDS_AFTER_SEEK: usize = 16;
/// Versions, delete markers and parts of one S3 key. They share one leaf of the index, whose recovery takes longer as
/// it grows.
///
/// In any extended index, this is the size to which updates may grow one group.
pub const GROUP_MAX: Usage = Usage { keys: 1_000_000, bytes: 256 << 20 };

/// Sums that updates change together with the entries.
pub type Counters = [i64; 2];

/// What a leaf of an extended index stores besides its header and its entries. The root uses only the counters.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Extras {
    /// In a leaf, the sum of the deltas that it applied. In the root, the sum over all removed leaves.
    pub counters: Counters,
    /// A sealed leaf stores no values, does not split and is not removed.
    pub seal: Option<u64>,
    /// The number of the next message in the outbox.
    pub next_message: u64,
}

/// Requires that the first entry in `from..to` has this key and a value with this prefix, or that there is none.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Expectation {
    pub from: Vec<u8>,
    pub to: Vec<u8>,
    pub first: Option<(Vec<u8>, Vec<u8>)>,
}

/// A batch with the additions of an extended index.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Update {
    pub batch: Batch,
    /// Ranges within the group of the batch's lowest key.
    pub expectations: Vec<Expectation>,
    /// Added to the leaf's counters.
    pub deltas: Counters,
    /// Appended to the leaf's outbox.
    pub messages: Vec<Vec<u8>>,
}

/// Selects the entries that a search returns.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Filter {
    /// An entry must have one of these marks.
    pub marks: u8,
    /// Considers only the first such entry of each group, and omits the group if that entry has one of these marks.
    pub first_unless: Option<u8>,
    /// Of the keys that are equal up to the first delimiter after the prefix, returns only the first. Empty for none.
    pub delimiter: Vec<u8>,
    /// Values are cut to this length.
    pub value_bytes: u32,
}

/// The input of `extended_read`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ExtendedRead {
    /// Returns the [`Extras`] of a leaf or root.
    Extras,
    /// Returns the oldest messages of the outbox, as pairs of number and message.
    Outbox,
    /// Returns `Reply::Entries` whose `high` is the position at which the search continues.
    Search { from: Vec<u8>, prefix: Vec<u8>, limit: u32, filter: Filter },
}

/// The input of `extended_write`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ExtendedWrite {
    /// Replies as to a batch, or `Refused` if the leaf is sealed. Expectations are numbered after the conditions.
    Update(Update),
    /// Removes the messages up to and including this number.
    Trim(u64),
    /// Seals the leaf that owns `key`. Replies `ConditionFailed` if an entry has one of `marks`, and `Refused` if the
    /// leaf has a higher seal.
    Seal { key: Vec<u8>, seal: u64, marks: u8 },
    /// Removes a seal with this or a lower number.
    Unseal(u64),
    /// On the root: unlinks a frozen leaf and takes over its counters, once.
    Retire { instance: u64, leaf: LeafId, high: Vec<u8>, counters: Counters },
}

pub(super) fn read(call: &Call<'_, '_>, request: ExtendedRead) -> Result<Bytes> {
    call.require_existing()?;
    match request {
        ExtendedRead::Extras => Ok(encode(&extras(call)?)),
        ExtendedRead::Outbox => {
            let page = page_from(call, &[OUTBOX], &[OUTBOX], limits::PAGE_KEYS_MAX)?;
            let number = |record: &[u8]| record.last_chunk().copied().map(u64::from_be_bytes);
            let messages = page.entries.iter().map(|(record, message)| Some((number(record)?, message.to_vec())));
            let messages: Option<Vec<_>> = messages.collect();
            Ok(encode(&messages.ok_or_else(|| Error::damaged("the key of an outbox message is too short"))?))
        }
        ExtendedRead::Search { from, prefix, limit, filter } => {
            check_key(&prefix)?;
            check_size("bytes in a scan position", from.len(), KEY_BYTES_MAX + 1)?;
            let leaf = leaf::load(call)?;
            Ok(encode(&match leaf::redirect(&leaf, &from)? {
                Some(reply) => reply,
                None => search(call, &leaf, from, &prefix, limit as usize, &filter)?,
            }))
        }
    }
}

pub(super) fn write(call: &mut Call<'_, '_>, request: ExtendedWrite) -> Result<Reply> {
    call.require_existing()?;
    let mut extras = extras(call)?;
    match request {
        ExtendedWrite::Update(update) => return apply(call, extras, &update, Kind::Extended),
        ExtendedWrite::Trim(last) => {
            call.omap_remove_range(&[OUTBOX], &[&message_record(last)[..], &[0]].concat())?;
            return Ok(Reply::Done);
        }
        ExtendedWrite::Seal { key, seal, marks } => {
            let leaf = leaf::load(call)?;
            match (leaf::redirect(&leaf, &key)?, &leaf.state) {
                (Some(reply), _) => return Ok(reply),
                (None, State::Live) if extras.seal > Some(seal) => return Ok(Reply::Refused),
                (None, State::Live) if has_marks(call, marks)? => return Ok(Reply::ConditionFailed(0)),
                (None, State::Live) => extras.seal = Some(seal),
                (None, State::Hidden(source)) => return Ok(Reply::Blocked(Some(*source))),
                (None, _) => return Ok(Reply::Blocked(None)),
            }
        }
        ExtendedWrite::Unseal(seal) => extras.seal = extras.seal.filter(|stored| *stored > seal),
        ExtendedWrite::Retire { instance, leaf, high, counters } => {
            if root::retire(call, instance, leaf, &high)? {
                add(&mut extras.counters, counters);
            }
        }
    }
    call.omap_set_one([EXTRAS], encode(&extras))?;
    Ok(Reply::Done)
}

pub(super) fn extras(call: &Call<'_, '_>) -> Result<Extras> {
    call.omap_value(&[EXTRAS])?.map_or_else(|| Ok(Extras::default()), |bytes| decode_stored(&bytes))
}

pub(super) fn is_sealed(call: &Call<'_, '_>) -> Result<bool> {
    Ok(extras(call)?.seal.is_some())
}

pub(super) fn has_messages(call: &Call<'_, '_>) -> Result<bool> {
    Ok(!call.omap_page(&[], &[OUTBOX], 1)?.entries.is_empty())
}

fn message_record(number: u64) -> Vec<u8> {
    prefixed(OUTBOX, &number.to_be_bytes())
}

fn add(counters: &mut Counters, deltas: Counters) {
    *counters = [counters[0].wrapping_add(deltas[0]), counters[1].wrapping_add(deltas[1])];
}

fn is_marked(value: &[u8], marks: u8) -> bool {
    value.first().is_some_and(|first| first & marks != 0)
}

fn has_marks(call: &Call<'_, '_>, marks: u8) -> Result<bool> {
    let mut after = Vec::new();
    loop {
        let page = call.omap_page(&after, &[ENTRY], limits::PAGE_KEYS_MAX)?;
        if page.entries.iter().any(|(_, value)| is_marked(value, marks)) {
            return Ok(true);
        }
        match page.entries.last() {
            Some((last, _)) if page.more => after.clone_from(last),
            _ => return Ok(false),
        }
    }
}

pub(super) fn apply(call: &mut Call<'_, '_>, mut extras: Extras, update: &Update, kind: Kind<'_>) -> Result<Reply> {
    let Update { batch, expectations, deltas, messages } = update;
    let (lowest, _) = batch.check()?;
    check_size("expectations and messages", expectations.len() + messages.len(), BATCH_ITEMS_MAX)?;
    check_size("message bytes", messages.iter().map(Vec::len).sum(), BATCH_BYTES_MAX)?;
    let leaf = leaf::load(call)?;
    if let Some(reply) = leaf::redirect(&leaf, lowest)? {
        return Ok(reply);
    }
    if extras.seal.is_some() && (!messages.is_empty() || batch.changes.iter().any(|(_, value)| value.is_some())) {
        return Ok(Reply::Refused);
    }
    let grouping = leaf.settings.grouping;
    for (position, Expectation { from, to, first }) in expectations.iter().enumerate() {
        check_key(from)?;
        if grouping.start(from) != grouping.start(lowest) || grouping.end(lowest).is_some_and(|end| *to > end) {
            return Err(Error::invalid("invalid expectation: expected a range within the group of the batch"));
        }
        let holds = match (first_in(call, from, to)?, first) {
            (Some((found, value)), Some((key, prefix))) => found == *key && value.starts_with(prefix),
            (found, expected) => found.is_none() && expected.is_none(),
        };
        if !holds {
            return Ok(Reply::ConditionFailed(batch.conditions.len() + position));
        }
    }
    let reply = leaf::apply(call, leaf, batch, kind)?;
    if matches!(reply, Reply::Applied(_)) && (*deltas != Counters::default() || !messages.is_empty()) {
        let mut records = std::collections::BTreeMap::new();
        for message in messages {
            records.insert(message_record(extras.next_message), Bytes::copy_from_slice(message));
            extras.next_message = increment(extras.next_message)?;
        }
        add(&mut extras.counters, *deltas);
        records.insert(vec![EXTRAS], encode(&extras));
        call.omap_set(records)?;
    }
    Ok(reply)
}

/// The key and the value of the first entry in `from..to`.
pub(super) fn first_in(call: &Call<'_, '_>, from: &[u8], to: &[u8]) -> Result<Option<(Vec<u8>, Bytes)>> {
    // With the prefix that the range's keys share, the store does not prepare a scan of the rest of the leaf.
    let shared = from.iter().zip(to).take_while(|(low, high)| low == high).count();
    let mut page = page_from(call, &prefixed(ENTRY, from), &prefixed(ENTRY, &from[..shared]), 1)?;
    Ok(page.entries.pop().map(|(record, value)| (record[1..].to_vec(), value)).filter(|(key, _)| key.as_slice() < to))
}

/// The lowest key above all keys that begin with `prefix`, if there is one.
fn above_all(prefix: &[u8]) -> Option<Vec<u8>> {
    let last = prefix.iter().rposition(|&byte| byte != 0xff)?;
    Some([&prefix[..last], &[prefix[last] + 1]].concat())
}

/// The part of `name` up to and including the first `delimiter` after `skipped` bytes.
pub fn common_prefix<'a>(name: &'a [u8], skipped: usize, delimiter: &[u8]) -> Option<&'a [u8]> {
    let rest = name.get(skipped..).filter(|_| !delimiter.is_empty())?;
    let at = rest.windows(delimiter.len()).position(|window| window == delimiter)?;
    Some(&name[..skipped + at + delimiter.len()])
}

fn search(
    call: &Call<'_, '_>,
    leaf: &Leaf,
    mut position: Vec<u8>,
    prefix: &[u8],
    limit: usize,
    filter: &Filter,
) -> Result<Reply> {
    let limit = limit.clamp(1, limits::PAGE_KEYS_MAX);
    let grouping = leaf.settings.grouping;
    let reply = |entries, next: Option<Vec<u8>>| {
        Ok(Reply::Entries { entries, more: false, high: next.filter(|next| next.starts_with(prefix)) })
    };
    let (mut entries, mut examined, mut budget) = (Vec::new(), 0, Budget::default());
    let mut page_size = if filter.delimiter.is_empty() { limit } else { RECORDS_AFTER_SEEK };
    while examined < EXAMINED_MAX {
        let page = page_from(call, &prefixed(ENTRY, &position), &prefixed(ENTRY, prefix), page_size)?;
        examined += page.entries.len();
        let mut skipped = 0;
        for (record, value) in &page.entries {
            let key = &record[1..];
            if key < position.as_slice() {
                skipped += 1;
                continue;
            }
            let value = &value[..value.len().min(filter.value_bytes.max(1) as usize)];
            let is_candidate = is_marked(value, filter.marks);
            let mut next = match filter.first_unless {
                Some(_) if is_candidate => grouping.end(key),
                _ => Some([key, &[0]].concat()),
            };
            if is_candidate && !is_marked(value, filter.first_unless.unwrap_or(0)) {
                if !budget.admits(key.len() + value.len()) {
                    return reply(entries, Some(position));
                }
                entries.push((key.to_vec(), value.to_vec()));
                if let Some(common) = common_prefix(grouping.start(key), prefix.len(), &filter.delimiter) {
                    next = above_all(common);
                }
            }
            match next {
                Some(next) if entries.len() < limit => position = next,
                next => return reply(entries, next),
            }
        }
        if !page.more {
            return reply(entries, leaf.high.clone().map(|high| high.max(position)));
        }
        page_size = if skipped > page.entries.len() / 2 { RECORDS_AFTER_SEEK } else { page_size.saturating_mul(2) };
    }
    reply(entries, Some(position))
}
