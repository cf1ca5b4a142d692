//! The options that decide whether an image caches writes, and how many bytes (decision 0680).

use std::collections::BTreeMap;

use client::{Error, Result, ceph::Settings};

use crate::options::PREFIX;

/// The operator's permission. Only a pool has it, because any writer can change the options of an image.
pub(crate) const ALLOW: &str = "rbd_allow_cache";
/// The client's request, and the prefix of the other options.
pub(crate) const CACHE: &str = "rbd_cache";
/// Bytes in the write cache of one open image. Ceph: the default of `rbd_cache_max_dirty`.
const DIRTY_BYTES_MAX: u64 = 24 << 20;

pub(crate) fn parse_switch(name: &str, value: &str) -> Result<bool> {
    match value.to_ascii_lowercase().as_str() {
        "true" | "yes" | "on" | "1" => Ok(true),
        "false" | "no" | "off" | "0" => Ok(false),
        _ => Err(Error::invalid(format!("invalid {name} `{value}`: expected true or false"))),
    }
}

/// The bytes that all these options permit. Earlier releases stored any value, so an invalid one permits none.
fn permitted<'a>(options: impl IntoIterator<Item = (&'a str, &'a str)>) -> u64 {
    let limits = options.into_iter().map(|(name, value)| match name {
        CACHE if parse_switch(name, value) != Ok(true) => 0,
        "rbd_cache_policy" if !matches!(value, "writeback" | "writearound") => 0,
        "rbd_cache_max_dirty" | "rbd_cache_size" => types::parse_size(value).unwrap_or(0),
        _ => DIRTY_BYTES_MAX,
    });
    limits.fold(DIRTY_BYTES_MAX, u64::min)
}

/// The bytes that a client with Ceph's configuration requests.
pub(crate) fn requested(settings: &Settings) -> Result<u64> {
    let options = settings.with_prefix(CACHE).map(|(name, value)| (name.as_str(), value.as_str()));
    Ok(if parse_switch(CACHE, &settings.get(CACHE)?)? { permitted(options) } else { 0 })
}

/// The limit of an image's cache. A client without a request of its own follows the stored `rbd_cache`.
pub(crate) fn limit(requested: Option<u64>, pool: &[(String, String)], image: &[(String, String)]) -> u64 {
    fn option((key, value): &(String, String)) -> Option<(&str, &str)> {
        Some((key.strip_prefix(PREFIX)?, value))
    }
    let mut stored: BTreeMap<_, _> = pool.iter().filter_map(option).collect();
    if stored.get(ALLOW).is_none_or(|value| parse_switch(ALLOW, value) != Ok(true)) {
        return 0;
    }
    stored.extend(image.iter().filter_map(option));
    requested.unwrap_or(if stored.contains_key(CACHE) { DIRTY_BYTES_MAX } else { 0 }).min(permitted(stored))
}

#[cfg(test)]
#[test]
fn a_cache_needs_the_pools_permission_and_a_request() {
    let entries = |text: &str| -> Vec<_> {
        let pairs = text.split(' ').filter_map(|pair| pair.split_once('='));
        pairs.map(|(name, value)| (format!("conf_rbd_{name}"), value.to_owned())).collect()
    };
    for (requested, pool, image, expected) in [
        (Some(9), "cache=true", "allow_cache=true", 0),
        (Some(9), "allow_cache=false", "", 0),
        (Some(9), "allow_cache=true", "", 9),
        (Some(0), "allow_cache=true", "cache=true", 0),
        (Some(9), "allow_cache=true", "cache=false", 0),
        (Some(9), "allow_cache=true", "cache=maybe", 0),
        (Some(9), "allow_cache=true cache_policy=writethrough", "", 0),
        (Some(9), "allow_cache=true", "cache_max_dirty=5", 5),
        (None, "allow_cache=true", "", 0),
        (None, "allow_cache=true cache=false", "cache=true cache_max_dirty=1G", DIRTY_BYTES_MAX),
    ] {
        assert_eq!(limit(requested, &entries(pool), &entries(image)), expected, "{requested:?}, {pool}, {image}");
    }
}
