//! The copy of a split: choosing the split key, transfers to the hidden leaf, and the commit.
//!
//! Invariant: a moving record that the first pass has covered and that has no dirty mark is equal in both leaves. The
//! target accepts transfers only in version order, so a late transfer cannot break this.

use bytes::Bytes;
use types::{Error, Result, limits};

use super::{
    attachments::{self, PAGE_ATTACHMENTS, Sizes},
    format::{
        ATTACHMENT, DIRTY, ENTRY, Leaf, LeafId, Split, State, TOKEN, Usage, check_key, decode_stored, prefixed,
        tokens_from,
    },
    invariants::increment,
    leaf::{Budget, Records, is_above, page_from, save, store},
    messages::{Reply, Transfer},
};
use crate::Call;

/// A split is a tail split if at most this fraction of the leaf lies above the key that filled it, besides the keys
/// that concurrent writers have added since.
const TAIL_DIVISOR: u64 = 32;
/// The least number of keys by which a leaf may exceed its limits before writers wait for its split.
const EXCESS_KEYS_MIN: u64 = 128;

/// Whether the leaf has a key at which it can split.
pub(super) fn has_two_groups(call: &Call<'_, '_>, leaf: &Leaf) -> Result<bool> {
    let first = page_from(call, &[ENTRY], &[ENTRY], 1)?.entries;
    match first.first().and_then(|(record, _)| leaf.settings.grouping.end(&record[1..])) {
        Some(end) => Ok(!page_from(call, &prefixed(ENTRY, &end), &[ENTRY], 1)?.entries.is_empty()),
        None => Ok(false),
    }
}

pub(super) fn begin(
    call: &mut Call<'_, '_>,
    mut leaf: Leaf,
    target: LeafId,
    epoch: u64,
    hint: Option<&[u8]>,
) -> Result<Reply> {
    if matches!(&leaf.state, State::Copying(split) if split.target == target) {
        return Ok(Reply::Done);
    }
    if leaf.state != State::Live || leaf.epoch != epoch {
        return Ok(Reply::Refused);
    }
    leaf.epoch = increment(leaf.epoch)?;
    let point = match hint {
        _ if !leaf.usage.reaches(&leaf.settings, 1) => None,
        Some(hint) => tail(call, &leaf, hint)?.map_or_else(|| middle(call, &leaf), |point| Ok(Some(point)))?,
        None => middle(call, &leaf)?,
    };
    let Some((at, upper)) = point else { return save(call, leaf).map(|_| Reply::Refused) };
    let cursor = Some(prefixed(ENTRY, &at));
    leaf.state = State::Copying(Split { target, at, upper, cursor, rounds: 0 });
    save(call, leaf)
}

/// The keys of average size by which a leaf exceeds its limits.
fn excess_keys(Leaf { usage, settings, .. }: &Leaf) -> u64 {
    let by_bytes = usage.bytes.saturating_sub(settings.leaf_bytes).saturating_mul(usage.keys) / usage.bytes.max(1);
    usage.keys.saturating_sub(settings.leaf_keys).max(by_bytes)
}

/// Whether writers add keys so fast that the copy would chase them, and transfer each new record twice.
pub(super) fn is_outrun(leaf: &Leaf) -> bool {
    excess_keys(leaf) > (leaf.usage.keys / TAIL_DIVISOR).max(EXCESS_KEYS_MIN)
}

/// The split key just above `hint` and the size above it, if keys seem to arrive in ascending order.
fn tail(call: &Call<'_, '_>, leaf: &Leaf, hint: &[u8]) -> Result<Option<(Vec<u8>, Usage)>> {
    check_key(hint)?;
    let Some(at) = leaf.settings.grouping.end(hint).filter(|at| !is_above(leaf, at)) else { return Ok(None) };
    // Only a stored key proves that the split key is above the leaf's lower bound.
    if call.omap_value(&prefixed(ENTRY, hint))?.is_none() {
        return Ok(None);
    }
    let most = leaf.usage.keys / TAIL_DIVISOR + excess_keys(leaf);
    let page = page_from(call, &prefixed(ENTRY, &at), &[ENTRY], usize::try_from(most).unwrap_or(usize::MAX))?;
    if page.more || page.entries.len() as u64 > most {
        return Ok(None);
    }
    let (mut upper, mut sizes) = (Usage::default(), Sizes::default());
    for (record, value) in &page.entries {
        upper = upper.plus(sizes.of(call, &record[1..], value)?);
    }
    Ok(Some((at, upper)))
}

/// The first group boundary past half of the leaf, or else the last one, and the size above it.
fn middle(call: &Call<'_, '_>, leaf: &Leaf) -> Result<Option<(Vec<u8>, Usage)>> {
    let (mut lower, mut point, mut group) = (Usage::default(), None, None::<Vec<u8>>);
    let (mut after, mut sizes) = (Vec::new(), Sizes::default());
    loop {
        let page = call.omap_page(&after, &[ENTRY], limits::PAGE_KEYS_MAX)?;
        for (record, value) in &page.entries {
            let start = leaf.settings.grouping.start(&record[1..]);
            if group.as_deref() != Some(start) && group.replace(start.to_vec()).is_some() {
                point = Some((start.to_vec(), leaf.usage.minus(lower)));
                if lower.keys >= leaf.usage.keys / 2 || lower.bytes >= leaf.usage.bytes / 2 {
                    return Ok(point);
                }
            }
            lower = lower.plus(sizes.of(call, &record[1..], value)?);
        }
        match page.entries.last() {
            Some((last, _)) if page.more => after.clone_from(last),
            _ => return Ok(point),
        }
    }
}

pub(super) fn export(call: &Call<'_, '_>, leaf: &Leaf, target: LeafId) -> Result<Reply> {
    let split = match &leaf.state {
        State::Copying(split) if split.target == target => split,
        _ => return Ok(Reply::Refused),
    };
    let mut records = Vec::new();
    let mut cursor = split.cursor.clone();
    // The first pass covers entries, tokens and attachments. It continues within one transfer while it finds nothing.
    while records.is_empty()
        && let Some(from) = cursor.take()
    {
        let (prefix, limit, next) = match from.first() {
            Some(&ENTRY) => (ENTRY, limits::PAGE_KEYS_MAX, Some(tokens_from(&split.at))),
            Some(&ATTACHMENT) => (ATTACHMENT, PAGE_ATTACHMENTS, None),
            // An attachment that is stored later has a dirty mark.
            _ => (TOKEN, limits::PAGE_KEYS_MAX, attachments::are_used(call).then(|| prefixed(ATTACHMENT, &split.at))),
        };
        let page = page_from(call, &from, &[prefix], limit)?;
        cursor = match page.entries.last() {
            Some((last, _)) if page.more => Some([last.as_slice(), &[0]].concat()),
            _ => next,
        };
        records.extend(page.entries.into_iter().map(|(record, value)| (record, Some(Vec::from(value)))));
    }
    if records.is_empty() {
        let mut budget = Budget::default();
        for (mark, _) in call.omap_page(&[], &[DIRTY], limits::PAGE_KEYS_MAX)?.entries {
            let value = call.omap_value(&mark[1..])?;
            if !budget.admits(mark.len() + value.as_ref().map_or(0, Bytes::len)) {
                break;
            }
            records.push((mark[1..].to_vec(), value.map(Vec::from)));
        }
    }
    Ok(Reply::Transfer(Transfer {
        version: leaf.version,
        high: leaf.high.clone(),
        usage: split.upper,
        records,
        cursor,
    }))
}

pub(super) fn import(call: &mut Call<'_, '_>, leaf: Leaf, transfer: Transfer) -> Result<Reply> {
    let Transfer { version, high, usage, records, .. } = transfer;
    if version < leaf.version {
        return Ok(Reply::Refused);
    }
    if !records.iter().all(|(record, _)| matches!(record.first(), Some(&(ENTRY | TOKEN | ATTACHMENT)))) {
        return Err(Error::invalid("invalid transfer: expected only entries, tokens and attachments"));
    }
    store(call, records.into_iter().map(|(record, value)| (record, value.map(Bytes::from))).collect())?;
    save(call, Leaf { version, high, usage, ..leaf })
}

pub(super) fn acknowledge(
    call: &mut Call<'_, '_>,
    mut leaf: Leaf,
    mut split: Split,
    version: u64,
    records: &[Vec<u8>],
    cursor: Option<Vec<u8>>,
) -> Result<Reply> {
    let mut clean = Records::new();
    for record in records {
        let mark = prefixed(DIRTY, record);
        if let Some(changed) = call.omap_value(&mark)?
            && decode_stored::<u64>(&changed)? <= version
        {
            clean.insert(mark, None);
        }
    }
    store(call, clean)?;
    split.rounds = split.rounds.saturating_add(u32::from(split.cursor.is_none()));
    split.cursor = split.cursor.zip(cursor).map(|(stored, acknowledged)| stored.max(acknowledged));
    if split.cursor.is_some() || !call.omap_page(&[], &[DIRTY], 1)?.entries.is_empty() {
        return save(call, Leaf { state: State::Copying(split), ..leaf });
    }
    call.omap_remove_range(&prefixed(ENTRY, &split.at), &[ENTRY + 1])?;
    call.omap_remove_range(&tokens_from(&split.at), &[TOKEN + 1])?;
    if attachments::are_used(call) {
        call.omap_remove_range(&prefixed(ATTACHMENT, &split.at), &[ATTACHMENT + 1])?;
    }
    leaf.usage = leaf.usage.minus(split.upper);
    leaf.state = State::Linked { right: split.target, right_high: leaf.high.replace(split.at) };
    save(call, leaf)
}
