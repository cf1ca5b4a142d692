//! The location of a host: the CRUSH buckets above it, written as `room=a,rack=r1` (decision 0811).
//!
//! Invariants
//! 1. The monitors put a host only where every rule that reaches it finds the types that it chooses. A rule by racks
//!    gives up on a PG whose draw ends at a host without a rack.
//! 2. A new host without such a location waits below the root [`UNLOCATED`], which no rule of ika takes.
//! 3. A bucket above a host is created only on request, so a misspelled name creates nothing.

use crush::{CrushMap, Step};
use map::ClusterMap;
use types::{Error, Result};

use super::{
    hierarchy::{self, ROOT, check_bucket_name, from_crush},
    suggest::nearest,
};

/// The root of the hosts that get no data until they have a location.
pub(crate) const UNLOCATED: &str = "unlocated";

fn type_name(crush: &CrushMap, item: i32) -> &str {
    crush.item_type(item).and_then(|id| crush.type_name(id)).unwrap_or_default()
}

/// A bucket as `TYPE=NAME`.
pub(crate) fn describe(crush: &CrushMap, bucket: i32) -> String {
    format!("{}={}", type_name(crush, bucket), crush.name(bucket).unwrap_or_default())
}

/// The bucket and those above it, the nearest first.
pub(crate) fn path(crush: &CrushMap, bucket: i32) -> Vec<i32> {
    std::iter::successors(Some(bucket), |item| crush.parent_of(*item)).take(crush::DEPTH_MAX).collect()
}

/// The pairs of type and name, from the top down.
pub(crate) fn parse<'t>(crush: &CrushMap, text: &'t str) -> Result<Vec<(&'t str, &'t str)>> {
    let host = hierarchy::type_by_name(crush, "host")?;
    let invalid = |expected: &str| Error::invalid(format!("invalid location `{text}`: expected {expected}"));
    let mut pairs = Vec::new();
    for word in text.split(',').map(str::trim) {
        let (kind, name) = word.split_once('=').ok_or_else(|| invalid("TYPE=NAME pairs, such as room=a,rack=r1"))?;
        if crush.type_by_name(kind).is_none_or(|id| id <= host) {
            let types: Vec<&str> = crush.types().range(host + 1..).map(|(_, name)| name.as_str()).collect();
            return Err(invalid(&format!("one of {} instead of `{kind}`", types.join(", "))));
        }
        check_bucket_name(name)?;
        if pairs.iter().any(|(other, _)| *other == kind) {
            return Err(invalid(&format!("only one {kind}")));
        }
        pairs.push((kind, name));
    }
    pairs.sort_by_key(|(kind, _)| std::cmp::Reverse(crush.type_by_name(kind)));
    Ok(pairs)
}

/// The lowest bucket of a location. With `may_create`, missing buckets are added, by default below the root `default`.
pub(crate) fn resolve(crush: &mut CrushMap, text: &str, may_create: bool) -> Result<i32> {
    let mut above: Option<i32> = None;
    for (kind, name) in parse(crush, text)? {
        let bucket = match crush.item_by_name(name) {
            Some(item) if type_name(crush, item) != kind => {
                let actual = type_name(crush, item);
                return Err(Error::invalid(format!("invalid location `{text}`: `{name}` has the type {actual}")));
            }
            Some(item) => item,
            None if may_create => {
                let parent = above.or_else(|| crush.item_by_name(ROOT)).filter(|_| kind != "root");
                let bucket = crush.create_bucket(name, kind).map_err(from_crush)?;
                parent.map_or(Ok(()), |parent| attach(crush, bucket, parent))?;
                bucket
            }
            None => return Err(missing(crush, kind, name)),
        };
        if let Some(above) = above.filter(|above| !crush.subtree_contains(*above, bucket)) {
            let above = describe(crush, above);
            return Err(Error::invalid(format!("invalid location `{text}`: {kind} `{name}` is not in {above}")));
        }
        above = Some(bucket);
    }
    above.ok_or_else(|| Error::internal("a location has at least one pair"))
}

fn missing(crush: &CrushMap, kind: &str, name: &str) -> Error {
    let others = crush.buckets().map(crush::Bucket::id).filter(|id| type_name(crush, *id) == kind);
    let hint = nearest(name, others.filter_map(|id| crush.name(id))).map(|other| format!(" (did you mean `{other}`?)"));
    Error::not_found(format!(
        "{kind} `{name}` does not exist{}; --create-location creates it",
        hint.unwrap_or_default()
    ))
}

pub(crate) fn attach(crush: &mut CrushMap, bucket: i32, parent: i32) -> Result<()> {
    let (kind, name) = (type_name(crush, parent).to_owned(), crush.name(parent).unwrap_or_default().to_owned());
    crush.move_bucket(bucket, &[(&kind, &name)]).map_err(from_crush)
}

/// A pool whose rule would reach a host directly below `parent` without passing a type that it chooses, and that type.
pub(crate) fn lacking_level<'m>(map: &'m ClusterMap, crush: &'m CrushMap, parent: i32) -> Option<(&'m str, &'m str)> {
    let (path, host) = (path(crush, parent), crush.type_by_name("host")?);
    map.pools.values().find_map(|pool| {
        let mut passed: &[i32] = &[];
        crush.rule(pool.crush_rule)?.steps.iter().find_map(|step| {
            if let Step::Take { item } = step {
                // The part of a bucket that holds one device class is named BUCKET~CLASS.
                let taken = crush.name(*item).and_then(|name| name.split('~').next());
                passed = path.iter().position(|bucket| crush.name(*bucket) == taken).map_or(&[], |top| &path[..=top]);
            }
            let (_, kind) = step.choice().filter(|(_, kind)| *kind > host && !passed.is_empty())?;
            let is_passed = passed.iter().any(|bucket| crush.item_type(*bucket) == Some(kind));
            Some((pool.name.as_str(), crush.type_name(kind).filter(|_| !is_passed)?))
        })
    })
}

/// The root for a new host that has no location.
pub(crate) fn default_root(map: &ClusterMap) -> &'static str {
    let lacking = map.crush.item_by_name(ROOT).and_then(|root| lacking_level(map, &map.crush, root));
    if lacking.is_some() { UNLOCATED } else { ROOT }
}

/// The hosts that wait for a location.
pub(crate) fn unlocated(crush: &CrushMap) -> &[i32] {
    crush.item_by_name(UNLOCATED).and_then(|root| crush.bucket(root)).map_or(&[], crush::Bucket::items)
}

/// The bucket of a host, if there is one. Refuses the name of any other item.
pub(crate) fn host_bucket(crush: &CrushMap, host: &str) -> Result<Option<i32>> {
    match crush.item_by_name(host) {
        Some(item) if type_name(crush, item) != "host" => {
            Err(Error::invalid(format!("`{host}` already exists in the CRUSH hierarchy and is not a host")))
        }
        found => Ok(found),
    }
}

/// Refuses a bucket whose hosts no rule would reach, or would break a rule.
pub(crate) fn check_parent(map: &ClusterMap, crush: &CrushMap, parent: i32) -> Result<()> {
    let top = path(crush, parent).pop().unwrap_or(parent);
    let is_taken = crush.rules().any(|(_, rule)| rule.steps.contains(&Step::Take { item: top }));
    if type_name(crush, top) != "root" && !is_taken {
        let name = crush.name(top).unwrap_or_default();
        return Err(Error::invalid(format!(
            "{} `{name}` is below no root, so its hosts would get no data; run `ika osd crush move {name} root={ROOT}`",
            type_name(crush, top)
        )));
    }
    let Some((pool, kind)) = lacking_level(map, crush, parent) else { return Ok(()) };
    Err(Error::invalid(format!(
        "the location {} is in no {kind}, but pool '{pool}' is placed by {kind}; add {kind}=NAME",
        describe(crush, parent)
    )))
}

/// Puts a host directly below `parent`, and creates its bucket if it has none.
pub(crate) fn place_host(crush: &mut CrushMap, host: &str, parent: i32) -> Result<()> {
    check_bucket_name(host)?;
    let bucket = match host_bucket(crush, host)? {
        Some(bucket) => bucket,
        None => crush.create_bucket(host, "host").map_err(from_crush)?,
    };
    if crush.parent_of(bucket) == Some(parent) { Ok(()) } else { attach(crush, bucket, parent) }
}
