//! A leaf: reads, batches, retry tokens, and the steps of its life other than the copy of a split.

use std::collections::BTreeMap;

use bytes::Bytes;
use types::{Error, ErrorCode, OmapPage, Result, limits};

use super::{
    attachments,
    extended::{self, GROUP_MAX},
    format::{
        ATTACHMENT, DIRTY, ENTRY, FORMAT_WITH_ATTACHMENTS, Header, KEY_BYTES_MAX, Leaf, State, TOKEN, Usage, check_key,
        check_size, decode_stored, encode, load_header, prefixed, token_record,
    },
    invariants::{check_leaf, increment},
    messages::{Advice, Batch, Condition, LeafRead, LeafWrite, Reply},
    split,
};
use crate::Call;

/// Bytes after which a page of a scan or a transfer ends.
const PAGE_BYTES: usize = 1 << 20;
/// Tokens that each batch examines for expiry. A batch adds at most one, so expired tokens do not accumulate.
const TOKENS_EXAMINED: usize = 4;
/// Catch-up rounds after which a split blocks writes to the moving range, so that a busy leaf can commit.
const ROUNDS_BEFORE_BLOCKING: u32 = 2;

/// Omap keys with their new values; `None` removes the record.
pub(super) type Records = BTreeMap<Vec<u8>, Option<Bytes>>;

/// The method by which a batch arrives.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind<'a> {
    Plain,
    Extended,
    /// An extended update that also replaces or removes the attachment of this key.
    Attaching(&'a [u8], Option<&'a Bytes>),
}

impl Kind<'_> {
    /// A group may grow to twice the leaf's limits, or to this size if that is more.
    fn group_max(self) -> Usage {
        match self {
            Self::Plain | Self::Attaching(_, Some(_)) => Usage::default(),
            Self::Extended | Self::Attaching(_, None) => GROUP_MAX,
        }
    }
}

pub(super) fn read(call: &Call<'_, '_>, request: LeafRead) -> Result<Reply> {
    let leaf = load(call)?;
    match request {
        LeafRead::Stat => Ok(Reply::Leaf(leaf)),
        LeafRead::Export(target) => split::export(call, &leaf, target),
        LeafRead::Get(key) => {
            check_key(&key)?;
            match redirect(&leaf, &key)? {
                Some(reply) => Ok(reply),
                None => Ok(Reply::Value(call.omap_value(&prefixed(ENTRY, &key))?.map(Vec::from))),
            }
        }
        LeafRead::Scan { from, prefix, limit } => {
            check_key(&prefix)?;
            check_size("bytes in a scan position", from.len(), KEY_BYTES_MAX + 1)?;
            if let Some(reply) = redirect(&leaf, &from)? {
                return Ok(reply);
            }
            let page = page_from(call, &prefixed(ENTRY, &from), &prefixed(ENTRY, &prefix), limit as usize)?;
            let entries = page.entries.into_iter().map(|(record, value)| (record[1..].to_vec(), value.into()));
            Ok(Reply::Entries { entries: entries.collect(), more: page.more, high: leaf.high })
        }
    }
}

pub(super) fn write(call: &mut Call<'_, '_>, request: LeafWrite) -> Result<Reply> {
    if let LeafWrite::Create { settings, source } = request
        && !call.exists()
    {
        settings.check()?;
        let state = source.map_or(State::Live, State::Hidden);
        let usage = Usage::default();
        return save(
            call,
            Leaf { settings, high: None, usage, version: 0, epoch: 0, expiry_cursor: Vec::new(), state },
        );
    }
    if request == LeafWrite::Remove {
        // The header is not read, so that a damaged leaf cannot block the destruction of its index.
        return call.remove().map(|()| Reply::Done);
    }
    let leaf = load(call)?;
    match (request, &leaf.state) {
        (LeafWrite::Apply(batch), _) => apply(call, leaf, &batch, Kind::Plain),
        (LeafWrite::Begin { .. } | LeafWrite::Freeze, _) if extended::is_sealed(call)? => Ok(Reply::Refused),
        (LeafWrite::Freeze, _) if extended::has_messages(call)? => Ok(Reply::Refused),
        (LeafWrite::Begin { target, epoch, hint }, _) => split::begin(call, leaf, target, epoch, hint.as_deref()),
        (LeafWrite::Fence(epoch), _) if epoch == leaf.epoch => save(call, Leaf { epoch: increment(epoch)?, ..leaf }),
        (LeafWrite::Import(transfer), State::Hidden(_)) => split::import(call, leaf, transfer),
        (LeafWrite::Acknowledge { target, version, records, cursor }, State::Copying(split))
            if split.target == target =>
        {
            let split = split.clone();
            split::acknowledge(call, leaf, split, version, &records, cursor)
        }
        (LeafWrite::Activate, State::Hidden(_)) if leaf.version > 0 => save(call, Leaf { state: State::Live, ..leaf }),
        (LeafWrite::Finish(target), State::Linked { right, .. }) if target == *right => {
            save(call, Leaf { state: State::Live, ..leaf })
        }
        (LeafWrite::Freeze, State::Live) if leaf.usage.keys == 0 && leaf.high.is_some() => freeze(call, leaf),
        (LeafWrite::Discard, State::Hidden(_)) if leaf.version == 0 => call.remove().map(|()| Reply::Done),
        _ => Ok(Reply::Refused),
    }
}

pub(super) fn load(call: &Call<'_, '_>) -> Result<Leaf> {
    match load_header(call)? {
        Header::Leaf(leaf) => check_leaf(&leaf).map(|()| leaf),
        Header::Root(_) => Err(Error::invalid("invalid object: expected a leaf of an index, found a root")),
    }
}

pub(super) fn save(call: &mut Call<'_, '_>, leaf: Leaf) -> Result<Reply> {
    check_leaf(&leaf)?;
    let mut header = Vec::from(encode(&Header::Leaf(leaf)));
    if attachments::are_used(call) {
        header[0] = FORMAT_WITH_ATTACHMENTS;
    }
    call.set_omap_header(header)?;
    Ok(Reply::Done)
}

/// The reply for a key that the leaf does not serve.
///
/// A hidden leaf serves reads: no route or link leads to it before its split has committed.
pub(super) fn redirect(leaf: &Leaf, key: &[u8]) -> Result<Option<Reply>> {
    Ok(match leaf.state {
        State::Hidden(_) if leaf.version == 0 => return Err(Error::damaged("a route leads to an unused index leaf")),
        State::Linked { right, .. } if is_above(leaf, key) => Some(Reply::Moved(Some(right))),
        _ if is_above(leaf, key) => Some(Reply::Moved(None)),
        State::Frozen => Some(Reply::Frozen),
        _ => None,
    })
}

pub(super) fn is_above(leaf: &Leaf, key: &[u8]) -> bool {
    leaf.high.as_deref().is_some_and(|high| key >= high)
}

/// Up to `limit` records that begin with `prefix`, starting at `from` inclusive, in about [`PAGE_BYTES`].
pub(super) fn page_from(call: &Call<'_, '_>, from: &[u8], prefix: &[u8], limit: usize) -> Result<OmapPage> {
    let limit = limit.clamp(1, limits::PAGE_KEYS_MAX);
    let mut page = call.omap_page(from, prefix, limit)?;
    if from.starts_with(prefix)
        && let Some(value) = call.omap_value(from)?
    {
        page.entries.insert(0, (from.to_vec(), value));
    }
    let mut budget = Budget::default();
    let fitting = page.entries.iter().take(limit).take_while(|(key, value)| budget.admits(key.len() + value.len()));
    let fitting = fitting.count();
    page.more |= fitting < page.entries.len();
    page.entries.truncate(fitting);
    Ok(page)
}

/// Counts the bytes of a page.
#[derive(Default)]
pub(super) struct Budget(usize);

impl Budget {
    /// Whether the page has room for another record. The first record always fits.
    pub fn admits(&mut self, bytes: usize) -> bool {
        let has_room = self.0 < PAGE_BYTES;
        self.0 += bytes;
        has_room
    }
}

pub(super) fn store(call: &mut Call<'_, '_>, records: Records) -> Result<()> {
    let (mut set, mut removed) = (BTreeMap::new(), Vec::new());
    for (record, value) in records {
        match value {
            Some(value) => drop(set.insert(record, value)),
            None => removed.push(record),
        }
    }
    if !removed.is_empty() {
        call.omap_remove(removed)?;
    }
    if set.keys().any(|record| record.first() == Some(&ATTACHMENT)) {
        attachments::permit(call)?;
    }
    if set.is_empty() { Ok(()) } else { call.omap_set(set) }
}

pub(super) fn apply(call: &mut Call<'_, '_>, mut leaf: Leaf, batch: &Batch, kind: Kind<'_>) -> Result<Reply> {
    let (lowest, highest) = batch.check()?;
    if let Some(reply) = redirect(&leaf, lowest)? {
        return Ok(reply);
    }
    if let State::Hidden(source) = leaf.state {
        return Ok(Reply::Blocked(Some(source)));
    }
    // The token comes first: a split may have divided the batch's keys since the batch was applied.
    let token = batch.token.map(|token| token_record(lowest, &token));
    if let Some(token) = &token
        && call.omap_value(token)?.is_some()
    {
        return Ok(Reply::Duplicate);
    }
    if is_above(&leaf, highest) {
        return Ok(Reply::SpansLeaves);
    }
    for (position, (key, condition)) in batch.conditions.iter().enumerate() {
        let value = call.omap_value(&prefixed(ENTRY, key))?;
        let holds = match condition {
            Condition::Absent => value.is_none(),
            Condition::Present => value.is_some(),
            Condition::Equals(expected) => value.as_deref() == Some(expected.as_slice()),
        };
        if !holds {
            return Ok(Reply::ConditionFailed(position));
        }
    }

    let before = leaf.usage;
    let mut records = stage(call, &mut leaf, batch, kind, token.map(|token| (lowest, token)))?;
    let grows = leaf.usage.keys > before.keys || leaf.usage.bytes > before.bytes;
    // A full cluster cannot copy, so deletions get more room and never wait for a copy to catch up.
    if grows && before.reaches(&leaf.settings, if batch.is_deletion() { 4 } else { 2 }) {
        if leaf.state == State::Live && !split::has_two_groups(call, &leaf)? {
            let first = page_from(call, &[ENTRY], &[ENTRY], 1)?.entries;
            let group = first.first().map(|(record, _)| leaf.settings.grouping.start(&record[1..]));
            let is_full = before.keys >= kind.group_max().keys || before.bytes >= kind.group_max().bytes;
            if is_full && batch.changes.iter().any(|(key, _)| Some(leaf.settings.grouping.start(key)) == group) {
                let message = format!(
                    "a group of index keys that must stay together is full: it has {} keys and {} bytes",
                    before.keys, before.bytes
                );
                return Err(Error::coded(ErrorCode::TooLarge, message));
            }
        } else {
            return Ok(Reply::Blocked(None));
        }
    }
    if let State::Copying(split) = &leaf.state
        && (split.rounds >= ROUNDS_BEFORE_BLOCKING || (grows && !batch.use_reserve && split::is_outrun(&leaf)))
        && highest >= split.at.as_slice()
        && !batch.is_deletion()
    {
        return Ok(Reply::Blocked(None));
    }
    if leaf.state == State::Live && (kind == Kind::Plain || batch.token.is_some()) {
        let page = expire_tokens(call, &leaf.expiry_cursor, TOKENS_EXAMINED, &mut records)?;
        leaf.expiry_cursor = page.entries.last().filter(|_| page.more).map(|(key, _)| key.clone()).unwrap_or_default();
    }
    store(call, records)?;

    let is_full = grows && leaf.usage.reaches(&leaf.settings, 1);
    let advice = if before.keys > 0 && leaf.usage.keys == 0 && leaf.high.is_some() {
        Advice::Remove
    } else if is_full && leaf.state == State::Live && split::has_two_groups(call, &leaf)? {
        Advice::Split
    } else {
        Advice::None
    };
    save(call, leaf)?;
    Ok(Reply::Applied(advice))
}

/// Returns the records that a batch writes, with their dirty marks, and accounts for them in `leaf`.
fn stage(
    call: &Call<'_, '_>,
    leaf: &mut Leaf,
    batch: &Batch,
    kind: Kind<'_>,
    token: Option<(&[u8], Vec<u8>)>,
) -> Result<Records> {
    leaf.version = increment(leaf.version)?;
    let mut records = Records::new();
    let changes: BTreeMap<_, _> = batch.changes.iter().map(|(key, value)| (key.as_slice(), value.as_deref())).collect();
    let mut written = Vec::new();
    for (key, value) in changes {
        assert!(!is_above(leaf, key), "a leaf stores only keys of its range");
        let record = prefixed(ENTRY, key);
        let (mut old, mut new) = (Usage::of(key, call.omap_value(&record)?.as_deref()), Usage::of(key, value));
        let replacement = match kind {
            Kind::Attaching(attached, attachment) if attached == key => Some(attachment),
            _ => value.is_none().then_some(None),
        };
        if let Some(attachment) = replacement {
            let stored = if old.keys > 0 { attachments::load(call, key)? } else { None };
            old = old.plus(attachments::usage(key, stored.as_deref()));
            new = new.plus(attachments::usage(key, attachment.map(|bytes| &bytes[..])));
            if stored.is_some() || attachment.is_some() {
                written.push((key, prefixed(ATTACHMENT, key), attachment.cloned()));
            }
        }
        leaf.usage = leaf.usage.plus(new).minus(old);
        if let State::Copying(split) = &mut leaf.state
            && key >= split.at.as_slice()
        {
            split.upper = split.upper.plus(new).minus(old);
        }
        written.push((key, record, value.map(Bytes::copy_from_slice)));
    }
    if let Some((key, record)) = token {
        let expiry = call.circumstances().now_ms.saturating_add(leaf.settings.token_lifetime_ms);
        written.push((key, record, Some(encode(&expiry))));
    }
    for (key, record, value) in written {
        if matches!(&leaf.state, State::Copying(split) if key >= split.at.as_slice()) {
            records.insert(prefixed(DIRTY, &record), Some(encode(&leaf.version)));
        }
        records.insert(record, value);
    }
    Ok(records)
}

/// Examines a page of tokens, adds the removal of the expired ones to `records`, and returns the page.
fn expire_tokens(call: &Call<'_, '_>, after: &[u8], limit: usize, records: &mut Records) -> Result<OmapPage> {
    let page = call.omap_page(after, &[TOKEN], limit)?;
    for (record, expiry) in &page.entries {
        if decode_stored::<u64>(expiry)? < call.circumstances().now_ms {
            records.insert(record.clone(), None);
        }
    }
    Ok(page)
}

fn freeze(call: &mut Call<'_, '_>, leaf: Leaf) -> Result<Reply> {
    if !page_from(call, &[ENTRY], &[ENTRY], 1)?.entries.is_empty() {
        return Err(Error::damaged("an index leaf has entries, but its header counts none"));
    }
    let mut expired = Records::new();
    let page = expire_tokens(call, &[], limits::PAGE_KEYS_MAX, &mut expired)?;
    let all_expired = expired.len() == page.entries.len();
    store(call, expired)?;
    match (all_expired, page.more) {
        (false, _) => Ok(Reply::Refused),
        (true, true) => Ok(Reply::Again),
        (true, false) => save(call, Leaf { state: State::Frozen, ..leaf }),
    }
}
