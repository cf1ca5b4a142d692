//! Which file systems, S3 gateways and open images use a pool, and the guard that follows from it (decision 0341).
//!
//! Announcements live in the leader's memory. Only the pools of S3 are stored, because buckets outlive their gateways.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use auth::{OsdCapabilities, Permissions, Service};
use map::{ClusterMap, Pool, fs::FsMap};
use replies::pool::PoolUse;
use types::{
    EntityName, Error, ErrorCode, JOBS_POOL, PoolId, Release, Result, Time,
    config_keys::{S3_INLINE_LIMIT, S3_MISSING_DATA},
};
use wire::CommandAnswer;

use super::{
    Arguments,
    health::{Check, Severity},
    table::FORCE,
    view::{View, answer_json, answer_status, pool_by_name},
};
use crate::{
    draft::Draft,
    entry::encode_json,
    services::health::was_raised,
    state::{State, reserved::S3_POOLS_KEY},
};

pub(crate) const ANNOUNCE: &str = "mon announce";
/// Senders repeat an announcement every 10 s.
const LIFETIME: Duration = Duration::from_secs(25);
/// How long a new leader waits for the announcements of images: their interval, and the deadline of one request.
const LEARNING: Duration = Duration::from_secs(15);
/// Announcements of each kind. One takes about 300 bytes.
const ANNOUNCEMENTS_MAX: usize = 65_536;
/// Pools in one announcement: more than S3 has storage classes, or an image has ancestors.
const POOLS_MAX: usize = 256;
/// Gateways find these pools by name. The first holds the buckets and users.
const S3_POOLS: [&str; 3] = [".s3.meta", ".s3.index", ".s3.data"];

#[derive(Debug, Clone)]
struct Announced {
    at: Time,
    name: String,
    pools: BTreeSet<PoolId>,
}

/// By sender and the sender's own id. Shared, because each round copies the leader's memory.
type Table = Arc<BTreeMap<(EntityName, String), Announced>>;

/// The open images and the running gateways.
#[derive(Debug, Clone, Default)]
pub(crate) struct Announcements {
    images: Table,
    gateways: Table,
    next_expiry: Time,
    /// The pools from this ID on were created under this leader.
    first_new_pool: Option<PoolId>,
}

impl Announcements {
    /// Notes the arguments of `mon announce`. Without pools, they end an announcement.
    pub fn note(&mut self, now: Time, state: &State, sender: &EntityName, arguments: &Arguments) -> Result<()> {
        let (key, words) = ((sender.clone(), arguments.text("id").to_owned()), arguments.words("pool_ids"));
        let table = Arc::make_mut(match arguments.text("kind") {
            "image" => &mut self.images,
            _ if is_gateway(state, sender)? => &mut self.gateways,
            _ => return Err(Error::denied(format!("{sender} is not a gateway: it cannot write pool '.s3.meta'"))),
        });
        if words.len() > POOLS_MAX {
            return Err(Error::invalid(format!(
                "the announcement has {} pools; the limit is {POOLS_MAX}",
                words.len()
            )));
        }
        let parse = |word: &String| {
            word.parse()
                .map(PoolId)
                .map_err(|_| Error::invalid(format!("invalid pool ID `{word}`: expected an integer")))
        };
        let mut pools: BTreeSet<PoolId> = words.iter().map(parse).collect::<Result<_>>()?;
        if arguments.text("kind") == "image" {
            // A key cannot have an image open in a pool for which it has no grant.
            let (held, none) = (state.capabilities(sender, Service::Osd)?.parse()?, OsdCapabilities::default());
            let has_grant = |pool: &Arc<Pool>| {
                let rights = |of: &OsdCapabilities| of.in_pool(&pool.name, &pool.applications);
                rights(&held) != rights(&none)
            };
            pools.retain(|pool| state.map().and_then(|map| map.pools.get(pool)).is_some_and(has_grant));
        }
        if pools.is_empty() {
            table.remove(&key);
        } else if table.len() < ANNOUNCEMENTS_MAX || table.contains_key(&key) {
            table.insert(key, Announced { at: now, name: arguments.text("name").escape_debug().to_string(), pools });
        } else {
            return Err(Error::full(format!("the limit of {ANNOUNCEMENTS_MAX} announcements is reached")));
        }
        Ok(())
    }

    /// Forgets the announcements that were not repeated. Scans at most once a second.
    pub fn expire(&mut self, now: Time, state: &State) {
        self.first_new_pool.get_or_insert_with(|| state.map().map_or(PoolId(0), |map| map.pool_next));
        if now >= self.next_expiry {
            self.next_expiry = now + Duration::from_secs(1);
            for table in [&mut self.images, &mut self.gateways] {
                Arc::make_mut(table).retain(|_, announced| now.since(announced.at) < LIFETIME);
            }
        }
    }

    /// Renews every announcement, after the leader itself was suspended.
    pub fn forgive_silence(&mut self, now: Time) {
        for table in [&mut self.images, &mut self.gateways] {
            Arc::make_mut(table).values_mut().for_each(|announced| announced.at = now);
        }
    }
}

/// The reply to `mon announce`, after the leader has noted it.
pub(super) fn announced(_: &View<'_>, _: &Arguments) -> Result<CommandAnswer> {
    Ok(answer_status("noted"))
}

fn s3_metadata_pool(map: &ClusterMap) -> Option<&Arc<Pool>> {
    map.pools.values().find(|pool| pool.name == S3_POOLS[0])
}

/// Whether the entity can write the buckets and users of S3, and so already controls all of S3.
pub(super) fn is_gateway(state: &State, entity: &EntityName) -> Result<bool> {
    let Some(pool) = state.map().and_then(|map| s3_metadata_pool(map)) else { return Ok(false) };
    let on_osds: OsdCapabilities = state.capabilities(entity, Service::Osd)?.parse()?;
    Ok(on_osds.in_pool(&pool.name, &pool.applications).may(b"", b"", Permissions::WRITE).is_ok())
}

/// Whether an entity is the own key of one gateway. Such a gateway polls the manager for `ika tell`.
pub(crate) fn is_gateway_daemon(state: &State, entity: &EntityName) -> Result<bool> {
    Ok(entity.id.starts_with("s3.") && is_gateway(state, entity)?)
}

/// The pools that any gateway has announced, as far as they exist.
fn s3_pools(view: &View<'_>) -> Result<BTreeSet<PoolId>> {
    let stored = view.state.keys().get(S3_POOLS_KEY).map(|stored| serde_json::from_slice(stored)).transpose();
    let mut pools: BTreeSet<PoolId> =
        stored.map_err(|error| Error::damaged(format!("cannot read the pools of S3: {error}")))?.unwrap_or_default();
    pools.extend(view.memory.announcements.gateways.values().flat_map(|gateway| &gateway.pools));
    let has_s3 = s3_metadata_pool(view.map).is_some();
    pools.retain(|pool| has_s3 && view.map.pools.contains_key(pool));
    Ok(pools)
}

/// Stores the pools of S3 for later leaders.
pub(crate) fn plan_s3_pools(view: &View<'_>, draft: &mut Draft) -> Result<()> {
    let pools = s3_pools(view)?;
    let value = (!pools.is_empty()).then(|| encode_json(&pools));
    if view.map.daemons_support(Release::FOURTH) && view.state.keys().get(S3_POOLS_KEY) != value.as_ref() {
        draft.set_key(S3_POOLS_KEY.to_owned(), value);
    }
    Ok(())
}

/// Whether gateways find this pool by its name.
pub(super) fn has_s3_name(map: &ClusterMap, pool: &Pool) -> bool {
    S3_POOLS.contains(&pool.name.as_str()) && s3_metadata_pool(map).is_some()
}

fn user(view: &View<'_>, map: &ClusterMap, pool: &Pool) -> Result<Option<String>> {
    if let Some(file_system) = FsMap::of(map)?.user_of(pool.id) {
        return Ok(Some(format!("file system '{}'", file_system.name)));
    }
    if has_s3_name(map, pool) || s3_pools(view)?.contains(&pool.id) {
        return Ok(Some("the buckets of S3".to_owned()));
    }
    if pool.name == JOBS_POOL {
        return Ok(Some("the cluster's jobs".to_owned()));
    }
    let image = view.memory.announcements.images.iter().find(|(_, image)| image.pools.contains(&pool.id));
    if image.is_none() && may_have_unknown_images(view, pool) {
        return Err(Error::retry(format!(
            "a new leader is still learning which images of pool '{}' are open",
            pool.name
        )));
    }
    Ok(image.map(|((sender, _), image)| format!("image '{}', which {sender} has open", image.name)))
}

/// Whether an image may have been announced only to an earlier leader.
fn may_have_unknown_images(view: &View<'_>, pool: &Pool) -> bool {
    // Images can also be created in a pool that was never initialized for them.
    (pool.applications.is_empty() || pool.applications.contains_key("rbd"))
        && view.memory.announcements.first_new_pool.is_some_and(|first| pool.id < first)
        && view.memory.begun.is_some_and(|begun| view.now.since(begun) < LEARNING)
}

/// The reply to `osd pool in-use`.
pub(super) fn show_use(view: &View<'_>, arguments: &Arguments) -> Result<CommandAnswer> {
    let map = view.map.map();
    let user = user(view, map, pool_by_name(map, arguments.text("pool"))?)?;
    Ok(answer_json(&PoolUse { in_use: user.is_some(), user }))
}

/// Refuses to `verb` a pool that is in use, unless the command has `--force`.
pub(super) fn check_unused(
    view: &View<'_>,
    map: &ClusterMap,
    pool: &Pool,
    arguments: &Arguments,
    verb: &str,
) -> Result<()> {
    if arguments.is_confirmed(FORCE.name) {
        return Ok(());
    }
    let Some(user) = user(view, map, pool)? else { return Ok(()) };
    Err(Error::coded(
        ErrorCode::Busy,
        format!("pool '{}' is in use by {user}; add --force to {verb} it anyway", pool.name),
    ))
}

pub(super) fn gateway_down(view: &View<'_>) -> Option<Check> {
    const CODE: &str = "S3_GATEWAY_DOWN";
    if !view.state.keys().contains_key(S3_POOLS_KEY) || !view.memory.announcements.gateways.is_empty() {
        return None;
    }
    let has_heard_all = view.memory.begun.is_some_and(|begun| view.now.since(begun) >= LIFETIME);
    let detail = format!("start a gateway, or run `ika health mute {CODE} --sticky` if S3 is no longer needed");
    (has_heard_all || was_raised(view, CODE))
        .then(|| Check::new(CODE, Severity::Warning, "no S3 gateway is running".to_owned(), vec![detail]))
}

/// Gateways keep the key `s3/missing-data` while their last check has found listed versions without data.
pub(super) fn missing_data(view: &View<'_>) -> Option<Check> {
    let stored = view.state.keys().get(S3_MISSING_DATA).filter(|_| s3_metadata_pool(view.map).is_some())?;
    let count = std::str::from_utf8(stored).ok().and_then(|text| text.parse::<u64>().ok());
    let count = count.map_or_else(|| "some".to_owned(), |count| count.to_string());
    let summary = format!("the data of {count} listed S3 object version(s) is missing");
    let detail = "run `ika s3 bucket check --all` to name them".to_owned();
    Some(Check::new("S3_DATA_MISSING", Severity::Error, summary, vec![detail]))
}

/// Gateways keep the key `s3/inline-limit` while they store no new object inline for lack of room (decision 0500).
pub(super) fn inline_limit(view: &View<'_>) -> Option<Check> {
    let is_reached = view.state.keys().contains_key(S3_INLINE_LIMIT) && s3_metadata_pool(view.map).is_some();
    is_reached.then(|| {
        let summary = "small S3 objects are no longer stored inline".to_owned();
        let detail = "pool '.s3.index' has reached inline_pool_bytes; see `ika s3 option ls`".to_owned();
        Check::new("S3_INLINE_LIMIT", Severity::Warning, summary, vec![detail])
    })
}
