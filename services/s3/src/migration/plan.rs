//! Decides what makes the stored versions of one key equal to the source's. A pure function.

use std::collections::{BTreeMap, BTreeSet};

use s3_store::objects::{Version, VersionId};

use super::listing::{Listed, NULL};

const OLDER_THAN_COPY: &str = "the source's object is older than its copy, so the source may have returned to an earlier \
                               state; to take the source's object, delete the copy";

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step<'a> {
    Keep(&'a Listed, &'a Version),
    Copy { listed: &'a Listed, position: u64, replaces: Option<&'a Version> },
    Refuse(&'a Listed, &'static str),
    Remove(&'a Version),
}

/// A null version can be overwritten, so its id does not identify its content.
fn is_same(listed: &Listed, stored: &Version) -> bool {
    (listed.is_marker, listed.size, &listed.etag) == (stored.is_marker, stored.size, &stored.etag)
        && (listed.id != NULL || listed.modified_ms == stored.modified_ms)
}

/// Whether a pass has stored the version. A replica may have a foreign id too.
pub(super) fn is_copy(version: &Version) -> bool {
    version.foreign_id.is_some() && !version.replication.is_replica()
}

/// `history` is oldest first. Versions that clients have stored in the cluster are never replaced or removed.
pub(super) fn plan<'a>(history: &'a [Listed], stored: &'a [Version]) -> Vec<Step<'a>> {
    let own = stored.iter().filter(|version| is_copy(version));
    let mut by_id: BTreeMap<&str, &Version> =
        own.filter_map(|version| Some((version.foreign_id.as_deref()?, version))).collect();
    let found: Vec<_> = history.iter().map(|listed| by_id.remove(listed.id.as_str())).collect();
    // From the newest version down, the highest position that leaves room for the newer ones.
    let (mut ceilings, mut ceiling) = (vec![0; history.len()], u64::MAX);
    for (at, listed) in history.iter().enumerate().rev() {
        let kept = found[at].filter(|version| is_same(listed, version));
        ceiling = kept.map_or(ceiling.saturating_sub(1), |version| version.position);
        ceilings[at] = ceiling;
    }
    let taken: BTreeSet<u64> = stored.iter().map(|version| version.position).collect();
    let has_own_null = stored.iter().any(|version| version.id == VersionId::Null && version.foreign_id.is_none());
    let (mut steps, mut below) = (Vec::new(), None);
    for ((listed, found), ceiling) in history.iter().zip(found).zip(ceilings) {
        steps.push(match found {
            Some(version) if is_same(listed, version) => match below.replace(version.position) {
                Some(older) if older >= version.position => {
                    Step::Refuse(listed, "the versions have another order here")
                }
                _ => Step::Keep(listed, version),
            },
            Some(_) if listed.id != NULL => Step::Refuse(listed, "the version with this id has other content here"),
            // A source whose servers have different clocks looks the same, but the copy may be the only one.
            Some(version) if listed.modified_ms < version.modified_ms && listed.etag != version.etag => {
                Step::Refuse(listed, OLDER_THAN_COPY)
            }
            None if listed.id == NULL && has_own_null => Step::Refuse(listed, "a client has written the key here"),
            replaces => {
                // As for a client's write: the time, or 0 for a null version that has no older one.
                let wanted = if listed.id == NULL && below.is_none() { 0 } else { (listed.modified_ms << 10).max(1) };
                let lowest = below.map_or(u64::from(listed.id != NULL), |below| below + 1);
                let start = wanted.min(ceiling).max(lowest);
                let is_free = |at: &u64| !taken.contains(at) || replaces.is_some_and(|old| old.position == *at);
                match (start..=ceiling).chain((lowest..start).rev()).find(is_free) {
                    Some(position) => {
                        below = Some(position);
                        Step::Copy { listed, position, replaces }
                    }
                    None => Step::Refuse(listed, "no position is free between the neighbouring versions"),
                }
            }
        });
    }
    steps.extend(by_id.into_values().map(Step::Remove));
    steps
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stored_as(listed: &Listed, position: u64) -> Version {
        let id = if listed.id == NULL { VersionId::Null } else { VersionId::Unique { position, nonce: 1 } };
        let (foreign_id, etag) = (Some(listed.id.clone()), listed.etag.clone());
        Version { id, foreign_id, etag, position, modified_ms: listed.modified_ms, ..Version::default() }
    }

    /// Applies the steps for which `succeeds` holds.
    fn pass(history: &[Listed], stored: &[Version], mut succeeds: impl FnMut() -> bool) -> Vec<Version> {
        let mut result = stored.to_vec();
        for step in plan(history, stored).into_iter().filter(|_| succeeds()) {
            match step {
                Step::Keep(..) => {}
                Step::Refuse(listed, reason) => panic!("{listed:?}: {reason}"),
                Step::Remove(old) => result.retain(|version| version != old),
                Step::Copy { listed, position, replaces } => {
                    result.retain(|version| Some(version) != replaces);
                    assert!(result.iter().all(|version| version.position != position));
                    result.push(stored_as(listed, position));
                }
            }
        }
        result.sort_by_key(|version| version.position);
        result
    }

    #[test]
    fn interrupted_passes_converge_while_the_source_changes() {
        tests_kit::for_each_seed(0..tests_kit::count(300_u64, 100_000), |seed| {
            let mut state = seed.0;
            let mut below = |limit: u64| {
                state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
                (state >> 33) % limit
            };
            let own = Version { id: VersionId::Unique { position: 5 << 10, nonce: 1 }, ..Version::default() };
            let own = Version { position: 5 << 10, ..own };
            let (mut history, mut stored) = (Vec::<Listed>::new(), vec![own.clone()]);
            for number in 0..30 {
                // Many versions share a millisecond, and the source's clock sometimes steps back.
                let id = if below(4) == 0 { NULL.to_owned() } else { number.to_string() };
                let gone = usize::try_from(below(40)).unwrap();
                history = history.into_iter().enumerate().filter(|(at, _)| *at != gone).map(|(_, kept)| kept).collect();
                history.retain(|listed| listed.id != id);
                // An older null version is refused.
                let modified_ms = 1 + number / 4 + if id == NULL { 1 } else { below(3) };
                history.push(Listed { id, etag: number.to_string(), modified_ms, ..Listed::default() });
                if below(3) == 0 {
                    stored = pass(&history, &stored, || below(3) > 0);
                }
            }
            stored = pass(&history, &stored, || true);
            assert!(stored.contains(&own), "seed {seed}");
            assert!(plan(&history, &stored).iter().all(|step| matches!(step, Step::Keep(..))), "seed {seed}");
            let migrated = stored.iter().filter(|version| **version != own).map(|version| &version.etag);
            assert!(migrated.eq(history.iter().map(|listed| &listed.etag)), "seed {seed}");
        });
    }

    #[test]
    fn the_older_object_of_a_reverted_source_does_not_replace_its_copy() {
        let listed =
            |etag: &str, modified_ms| Listed { id: NULL.into(), etag: etag.into(), modified_ms, ..Listed::default() };
        let stored = [stored_as(&listed("newer", 100_000), 0)];
        assert!(matches!(plan(&[listed("older", 99_999)], &stored)[..], [Step::Refuse(_, OLDER_THAN_COPY)]));
        for harmless in [listed("newer", 99_999), listed("in the same second", 100_000)] {
            assert!(matches!(plan(&[harmless], &stored)[..], [Step::Copy { .. }]));
        }
    }

    #[test]
    fn an_object_that_a_client_stored_here_is_kept() {
        let history = [Listed { id: NULL.into(), etag: "theirs".into(), ..Listed::default() }];
        let stored = [Version { etag: "ours".into(), ..Version::default() }];
        assert!(matches!(plan(&history, &stored)[..], [Step::Refuse(..)]));
        assert_eq!(plan(&[], &stored), []);
    }
}
