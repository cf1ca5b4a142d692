//! What is being copied, how far that is, and when it will be done: a forecast only where a rate was measured.

use std::collections::BTreeMap;

use replies::{
    Decimal,
    pg::{PgProgress, Progress, ProgressEvent},
};
use types::Result;
use wire::CopyProgress;

use super::{Arguments, CommandAnswer, View, answer_json};

/// Ceph names events by random ids; there is one at most, so that a word is enough.
const COPYING: &str = "copying";

/// Ceph's `progress json`, with the figures from which it is computed, and the placement groups concerned.
pub(super) fn progress(view: &View<'_>, _: &Arguments) -> Result<CommandAnswer> {
    let rows = view.fresh_digest().into_iter().flat_map(|digest| &digest.pgs_not_clean);
    let pgs = rows.filter(|row| row.left_bytes > 0).map(|row| PgProgress {
        pgid: row.pg.to_string(),
        state: row.state.to_string(),
        left_bytes: row.left_bytes,
    });
    let event =
        event(view).map(|event| ProgressEvent { id: Some(COPYING.to_owned()), pgs: Some(pgs.collect()), ..event });
    Ok(answer_json(&Progress { events: Vec::from_iter(event), completed: Vec::new() }))
}

/// `progress_events` of Ceph's `status`.
pub(super) fn events(view: &View<'_>) -> BTreeMap<String, ProgressEvent> {
    BTreeMap::from_iter(event(view).map(|event| (COPYING.to_owned(), event)))
}

fn event(view: &View<'_>) -> Option<ProgressEvent> {
    let digest = view.fresh_digest()?;
    let CopyProgress { left_bytes, copied_bytes, seconds } = digest.copying?;
    let rate = digest.rates.recovered_bytes;
    Some(ProgressEvent {
        message: "Recovering and backfilling objects".to_owned(),
        progress: Decimal::ratio(copied_bytes, copied_bytes.saturating_add(left_bytes)),
        add_to_ceph_s: true,
        seconds,
        copied_bytes,
        left_bytes,
        bytes_per_second: rate,
        // Without a rate nobody knows.
        seconds_left: left_bytes.checked_div(rate),
        id: None,
        pgs: None,
    })
}
