//! Health checks of the S3 gateways.

use types::config_keys::{S3_INLINE_LIMIT, S3_MISSING_DATA};

use super::{Problem, changes::was_raised};
use crate::{
    model::{gateways::s3_metadata_pool, state::reserved::S3_POOLS_KEY},
    planning::view::View,
    reports::announcements::LIFETIME,
};

pub(super) fn gateway_down(view: &View<'_>) -> Option<Problem> {
    const CODE: &str = "S3_GATEWAY_DOWN";
    if !view.state.keys().contains_key(S3_POOLS_KEY) || !view.memory.announcements.gateways.is_empty() {
        return None;
    }
    let has_heard_all = view.memory.begun.is_some_and(|begun| view.now.since(begun) >= LIFETIME);
    let detail = format!("start a gateway, or run `ika health mute {CODE} --sticky` if S3 is no longer needed");
    (has_heard_all || was_raised(view, CODE)).then(|| Problem::new("no S3 gateway is running".to_owned(), vec![detail]))
}

/// Gateways keep the key `s3/missing-data` while their last check has found listed versions without data.
pub(super) fn missing_data(view: &View<'_>) -> Option<Problem> {
    let stored = view.state.keys().get(S3_MISSING_DATA).filter(|_| s3_metadata_pool(view.map).is_some())?;
    let count = std::str::from_utf8(stored).ok().and_then(|text| text.parse::<u64>().ok());
    let count = count.map_or_else(|| "some".to_owned(), |count| count.to_string());
    let summary = format!("the data of {count} listed S3 object version(s) is missing");
    let detail = "run `ika s3 bucket check --all` to name them".to_owned();
    Some(Problem::new(summary, vec![detail]))
}

/// Gateways keep the key `s3/inline-limit` while they store no new object inline for lack of room (decision 0500).
pub(super) fn inline_limit(view: &View<'_>) -> Option<Problem> {
    let is_reached = view.state.keys().contains_key(S3_INLINE_LIMIT) && s3_metadata_pool(view.map).is_some();
    is_reached.then(|| {
        let summary = "small S3 objects are no longer stored inline".to_owned();
        let detail = "pool '.s3.index' has reached inline_pool_bytes; see `ika s3 option ls`".to_owned();
        Problem::new(summary, vec![detail])
    })
}
