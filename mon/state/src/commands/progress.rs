//! What is being copied, how far that is, and when it will be done: a forecast only where a rate was measured.

use serde_json::{Value, json};
use types::Result;
use wire::{CommandAnswer, CopyProgress};

use super::{
    Arguments,
    view::{View, answer_json, decimal_of},
};

/// Ceph names events by random ids; there is one at most, so that a word is enough.
const COPYING: &str = "copying";

/// Ceph's `progress json`, with the figures from which it is computed, and the placement groups concerned.
pub(super) fn progress(view: &View<'_>, _: &Arguments) -> Result<CommandAnswer> {
    let event = event(view).map(|mut event| {
        event["id"] = json!(COPYING);
        let rows = view.fresh_digest().into_iter().flat_map(|digest| &digest.pgs_not_clean);
        let rows = rows.filter(|row| row.left_bytes > 0).map(
            |row| json!({ "pgid": row.pg.to_string(), "state": row.state.to_string(), "left_bytes": row.left_bytes }),
        );
        event["pgs"] = rows.collect();
        event
    });
    let events: Vec<Value> = event.into_iter().collect();
    Ok(answer_json(&json!({ "events": events, "completed": [] })))
}

/// `progress_events` of Ceph's `status`.
pub(super) fn events(view: &View<'_>) -> Value {
    event(view).map_or_else(|| json!({}), |event| json!({ COPYING: event }))
}

fn event(view: &View<'_>) -> Option<Value> {
    let digest = view.fresh_digest()?;
    let CopyProgress { left_bytes, copied_bytes, seconds } = digest.copying?;
    let rate = digest.rates.recovered_bytes;
    Some(json!({
        "message": "Recovering and backfilling objects",
        "progress": decimal_of(copied_bytes, copied_bytes.saturating_add(left_bytes)),
        "add_to_ceph_s": true,
        "seconds": seconds,
        "copied_bytes": copied_bytes,
        "left_bytes": left_bytes,
        "bytes_per_second": rate,
        // Without a rate nobody knows.
        "seconds_left": left_bytes.checked_div(rate),
    }))
}
