//! Fences: clients that every OSD refuses although they hold a key.

use map::{BlocklistEntry, Change, ClusterMap};
use replies::osd::{Blocklisted, Fence};
use types::{Error, Result};

use super::{Arguments, CommandAnswer, Draft, View, answer_json, answer_status};
use crate::model::clock::PERMANENT_UNTIL_MS;

/// Seconds for which a client is fenced unless said otherwise. Ceph's default.
const EXPIRE_DEFAULT_SECONDS: u64 = 3600;

/// Entries in the blocklist. Each takes about 20 bytes of every full map.
const ENTRIES_MAX: usize = 100_000;

pub(super) fn add(view: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    let (client, expire) = (arguments.client("client"), arguments.integer_if("expire"));
    let entry = BlocklistEntry::Client(client);
    let wants_permanent = arguments.is_confirmed("permanent");
    if wants_permanent && expire.is_some() {
        return Err(Error::invalid("--permanent cannot be combined with an expiry time"));
    }
    if draft.map().blocklist.len() >= ENTRIES_MAX && !draft.map().blocklist.contains_key(&entry) {
        return Err(Error::full(format!(
            "the blocklist has reached its limit of {ENTRIES_MAX} entries; remove entries of clients that have exited"
        )));
    }
    // A timed entry never replaces a permanent one: the fenced client could otherwise shorten its own fence.
    let is_permanent = |map: &ClusterMap| map.blocklist.get(&entry) == Some(&PERMANENT_UNTIL_MS);
    if !wants_permanent && !is_permanent(draft.map()) {
        let seconds = expire.unwrap_or(EXPIRE_DEFAULT_SECONDS);
        let until_ms = draft.time.confirmed_ms().saturating_add(seconds.saturating_mul(1000));
        draft.change(Change::Blocklist(entry, Some(until_ms)))?;
        return Ok(answer_status(format!("blocklisting client.{client} for {seconds} s")));
    }
    // The barrier must be an epoch that exists or will exist, and a draft without changes produces no epoch.
    let epoch = if is_permanent(view.map.map()) && is_permanent(draft.map()) {
        view.map.epoch()
    } else {
        draft.change(Change::Blocklist(entry, Some(PERMANENT_UNTIL_MS)))?;
        draft.map().epoch
    };
    let status = format!("blocklisting client.{client} permanently");
    Ok(CommandAnswer { status, ..answer_json(&Fence::new(format!("client.{client}"), epoch.0)) })
}

pub(super) fn rm(_: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    let client = arguments.client("client");
    let entry = BlocklistEntry::Client(client);
    if !draft.map().blocklist.contains_key(&entry) {
        return Ok(answer_status(format!("client.{client} isn't blocklisted")));
    }
    draft.change(Change::Blocklist(entry, None))?;
    Ok(answer_status(format!("un-blocklisting client.{client}")))
}

pub(super) fn ls(view: &View<'_>, _: &Arguments) -> Result<CommandAnswer> {
    let entries: Vec<Blocklisted> = view
        .map
        .map()
        .blocklist
        .iter()
        .map(|(entry, until_ms)| {
            let BlocklistEntry::Client(client) = entry;
            Blocklisted { addr: format!("client.{client}"), until_ms: *until_ms }
        })
        .collect();
    let mut answer = answer_json(&entries);
    answer.status = format!("listed {} entries", view.map.map().blocklist.len());
    Ok(answer)
}
