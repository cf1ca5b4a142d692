//! `queue`: entries that leave in the order in which they came, with a bound on their bytes.
//!
//! Whoever takes entries lists them, does what they say, and removes them then: they are lost by no crash, and may be seen
//! twice by one.
//!
//! A marker counts the bytes of all entries that ever came before: so what the queue holds is the difference of two markers,
//! and a removal looks at none of the entries it removes.
//!
//! ```text
//! omap header                JSON of `QueueInfo`
//! 00000000000000000042       an entry by its marker, 20 digits
//! ```

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use types::{Error, Result, limits};

use super::omap_page;
use crate::{Call, Method, ObjectClass, Payload, decode_json, encode_json, unknown_method};

/// Entries of one `enqueue`.
const ENTRIES_MAX: usize = 1000;
/// Bytes that every entry takes besides its own, so that empty ones have places too.
const ENTRY_BYTES_FIXED: u64 = 32;

/// The argument of `init`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct InitQueue {
    /// Bytes that the entries may have together, each with 32 more than its own.
    pub capacity: u64,
}

/// The argument of `enqueue`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Enqueue {
    /// What comes into the queue, in this order: all of it or nothing.
    pub entries: Vec<Payload>,
}

/// The argument of `list_entries`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ListQueue {
    /// The first entry's marker, or any smaller number.
    #[serde(default)]
    pub from: u64,
    /// Most entries; zero or more than 1,000 is 1,000.
    #[serde(default)]
    pub entries_max: u32,
}

/// An entry as it is listed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueEntry {
    /// Where it stands.
    pub marker: u64,
    /// What it says.
    pub data: Payload,
}

/// The answer of `list_entries`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueuePage {
    /// The entries, oldest first.
    pub entries: Vec<QueueEntry>,
    /// The marker behind them: where the next page begins, and what `remove_entries` is given when they are done.
    pub next: u64,
    /// Whether there are others behind them.
    pub more: bool,
}

/// The argument of `remove_entries`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RemoveEntries {
    /// The first entry that stays; or [`QueuePage::next`] of the last page.
    pub until: u64,
}

/// What the queue knows of itself: what is kept, and the answer of `info`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueInfo {
    /// Bytes that it holds at most.
    pub capacity: u64,
    /// The oldest entry's marker.
    pub first: u64,
    /// The marker of the entry that comes next. The difference is what the queue holds.
    pub end: u64,
}

/// The class.
#[derive(Debug)]
pub struct Queue;

impl ObjectClass for Queue {
    fn name(&self) -> &'static str {
        "queue"
    }

    fn methods(&self) -> &'static [Method] {
        const {
            &[
                Method::write("init"),
                Method::read("info"),
                Method::write("enqueue"),
                Method::read("list_entries"),
                Method::write("remove_entries"),
            ]
        }
    }

    fn call(&self, method: &str, call: &mut Call<'_, '_>, input: &[u8]) -> Result<Bytes> {
        match method {
            "init" => {
                let InitQueue { capacity } = decode_json(input)?;
                if !call.omap_header().is_empty() {
                    return Err(Error::exists("the object is already a queue, or has another omap header"));
                }
                call.set_omap_header(encode_json(&QueueInfo { capacity, first: 0, end: 0 }))?;
                Ok(Bytes::new())
            }
            "info" => Ok(encode_json(&info(call)?)),
            "enqueue" => enqueue(call, decode_json(input)?),
            "list_entries" => list(call, &decode_json(input)?),
            "remove_entries" => remove(call, &decode_json(input)?),
            _ => Err(unknown_method(self, method)),
        }
    }
}

fn info(call: &Call<'_, '_>) -> Result<QueueInfo> {
    call.require_existing()?;
    let header = call.omap_header();
    if header.is_empty() {
        return Err(Error::not_found("the object is not a queue; call `init` first"));
    }
    decode_json(&header).map_err(|error| error.context("read the queue's header"))
}

fn key(marker: u64) -> Vec<u8> {
    format!("{marker:020}").into_bytes()
}

fn enqueue(call: &mut Call<'_, '_>, Enqueue { entries }: Enqueue) -> Result<Bytes> {
    let mut info = info(call)?;
    if entries.len() > ENTRIES_MAX {
        return Err(Error::invalid(format!("{} entries are added at once; the limit is {ENTRIES_MAX}", entries.len())));
    }
    let mut placed = BTreeMap::new();
    for Payload(data) in entries {
        let end = info.end + ENTRY_BYTES_FIXED + data.len() as u64;
        placed.insert(key(info.end), data);
        info.end = end;
    }
    let (held, capacity) = (info.end - info.first, info.capacity);
    if held > capacity {
        return Err(Error::full(format!("the queue would hold {held} bytes and has room for {capacity}")));
    }
    call.omap_set(placed)?;
    call.set_omap_header(encode_json(&info))?;
    Ok(Bytes::new())
}

fn list(call: &Call<'_, '_>, ListQueue { from, entries_max }: &ListQueue) -> Result<Bytes> {
    let info = info(call)?;
    let mut entries = Vec::new();
    let mut next = (*from).max(info.first);
    let after = next.checked_sub(1).map(key).unwrap_or_default();
    let page = omap_page(call, &after, "", *entries_max)?;
    for (key, data) in page.entries {
        let marker = std::str::from_utf8(&key).ok().and_then(|text| text.parse().ok());
        let marker = marker.ok_or_else(|| Error::damaged("the queue's omap holds a key that is not a marker"))?;
        next = marker + ENTRY_BYTES_FIXED + data.len() as u64;
        entries.push(QueueEntry { marker, data: Payload(data) });
    }
    Ok(encode_json(&QueuePage { entries, next, more: page.more }))
}

fn remove(call: &mut Call<'_, '_>, RemoveEntries { until }: &RemoveEntries) -> Result<Bytes> {
    let mut info = info(call)?;
    // Gone already: a caller that does not know whether it removed them says it again.
    if *until <= info.first {
        return Ok(Bytes::new());
    }
    if *until != info.end && call.omap_value(&key(*until))?.is_none() {
        return Err(Error::invalid(format!(
            "invalid marker {until}: expected an entry's marker or the queue's end, {}",
            info.end
        )));
    }
    call.omap_remove_range(&key(info.first), &key(*until))?;
    info.first = *until;
    call.set_omap_header(encode_json(&info))?;
    Ok(Bytes::new())
}

const _: () = assert!(ENTRIES_MAX <= limits::PAGE_KEYS_MAX, "what comes at once can be listed at once");
