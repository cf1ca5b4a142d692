//! Pools: made, changed, removed.
//!
//! Owns: what a pool's settings may be, and which of them can be changed by this release. A setting without effect is
//! refused, never kept silently.
//!
//! `nopgchange` lets a change of `pg_num` that is under way end. Backups restore neither that flag nor `nosizechange`.

use std::{collections::BTreeMap, sync::Arc};

use map::{
    COMPRESSION_ALGORITHM, COMPRESSION_MODE, COMPRESSION_OPTIONS, COMPRESSION_REQUIRED_RATIO, Change, ClusterMap, Pool,
    PoolCompression, PoolFlags, PoolOptions, check_compression_option,
};
use protection::Stage;
use serde_json::{Value, json};
use types::{Error, Release, Result, limits, parse_size};

use super::{
    Arguments, CommandAnswer, Draft, View, answer_json, answer_status, answer_value, erasure_pools, pool_users,
};
use crate::{
    model::{hierarchy, suggest::nearest},
    planning::{
        autoscale::{self, Wishes},
        failure_domain::{self, Domain, Wish},
        pools::{
            DEFAULT_RULE, aim_at_pg_num, blank, check_pgs_may_change, check_pgs_per_osd, check_size_may_change, remove,
            resize,
        },
        view::pool_by_name,
    },
};

/// Applications of one pool; Ceph's `MAX_POOL_APPLICATIONS`.
const APPLICATIONS_MAX: usize = 4;
/// Settings of one application in one pool; Ceph's `MAX_POOL_APPLICATION_KEYS`.
const APPLICATION_SETTINGS_MAX: usize = 64;
/// What `osd pool get` knows, in the order in which `all` shows it.
const SETTINGS: &[&str] = &[
    "size",
    "min_size",
    "pg_num",
    "pgp_num",
    "crush_rule",
    "hashpspool",
    "nodelete",
    "nopgchange",
    "nosizechange",
    COMPRESSION_MODE,
    COMPRESSION_ALGORITHM,
    COMPRESSION_REQUIRED_RATIO,
    failure_domain::OPTION,
    autoscale::MODE,
    autoscale::BIAS,
    autoscale::TARGET_RATIO,
    autoscale::TARGET_BYTES,
    autoscale::PG_NUM_MIN,
    autoscale::PG_NUM_MAX,
];
/// Ceph: the value that makes a pool forget one of its options.
const UNSET: &str = "unset";

pub(super) fn create(view: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    let name = arguments.text("pool");
    check_name(name)?;
    if let Some(pool) = draft.map().pools.values().find(|pool| pool.name == name) {
        let kind = if pool.erasure().is_some() { "erasure" } else { "replicated" };
        if let Some(wanted) = arguments.text_if("pool_type").filter(|wanted| *wanted != kind) {
            return Err(Error::invalid(format!("pool '{name}' has the type {kind}, and cannot change to {wanted}")));
        }
        return Ok(answer_status(format!("pool '{name}' already exists")));
    }
    let settings = view.settings;
    let size = arguments.small_integer_if("size").unwrap_or(settings.pool_default_size());
    let pg_num = arguments.small_integer_if("pg_num").unwrap_or(settings.pool_default_pg_num());
    let pgp_num = arguments.small_integer_if("pgp_num").unwrap_or(pg_num);
    if pgp_num > pg_num {
        return Err(Error::invalid(format!("invalid pgp_num `{pgp_num}`: expected at most pg_num, which is {pg_num}")));
    }
    let mode = arguments.text_if("autoscale_mode").map(|mode| (autoscale::MODE.to_owned(), mode.to_owned()));
    let options: PoolOptions = mode.into_iter().collect();
    let pool = Pool { pgp_num, options, ..blank(draft.map(), name, size, pg_num) };
    let is_erasure = arguments.text_if("pool_type") == Some("erasure");
    let pool = Arc::new(match is_erasure {
        true => erasure_pools::prepare(draft, pool, arguments)?,
        false => with_replicated_rule(view, draft, pool, arguments)?,
    });
    check_pgs_per_osd(settings, draft.map(), u64::from(pg_num) * u64::from(pool.size))?;
    draft.change(Change::PoolSet(Arc::clone(&pool)))?;
    let notes = if is_erasure { erasure_pools::review(draft.map(), &pool, arguments)? } else { String::new() };
    Ok(answer_status(format!("pool '{name}' created{notes}")))
}

fn with_replicated_rule(view: &View<'_>, draft: &mut Draft, mut pool: Pool, arguments: &Arguments) -> Result<Pool> {
    // Ceph: for a replicated pool the word behind the type is the rule.
    let rule_name = arguments.text_if("rule").or_else(|| arguments.text_if("erasure_code_profile"));
    let has_size = arguments.small_integer_if("size").is_some();
    if rule_name.is_none() && crate::planning::planner::place_new_pool(view, draft, &mut pool, has_size)? {
        return Ok(pool);
    }
    pool.crush_rule = match (rule_name, failure_domain::of_new_pool(draft.map(), pool.size)) {
        (Some(rule), _) => rule_by_name(draft.map(), rule)?,
        (None, Domain::Host) => DEFAULT_RULE,
        (None, Domain::Osd) => {
            pool.options.insert(failure_domain::OPTION.to_owned(), Wish::Auto.name().to_owned());
            failure_domain::provide_rule(draft, Domain::Osd)?
        }
    };
    Ok(pool)
}

/// Stores a changed pool, and replies with `status`.
fn store(draft: &mut Draft, status: String, pool: Pool) -> Result<CommandAnswer> {
    draft.change(Change::PoolSet(Arc::new(pool))).map(|()| answer_status(status))
}

fn check_name(name: &str) -> Result<()> {
    if name.len() > limits::POOL_NAME_BYTES_MAX || name.is_empty() {
        return Err(Error::invalid(format!("invalid pool name: expected 1 to {} bytes", limits::POOL_NAME_BYTES_MAX)));
    }
    if name.chars().any(|letter| letter.is_control() || letter.is_whitespace() || letter == '/') {
        return Err(Error::invalid(format!(
            "invalid pool name `{name}`: expected a name without whitespace, slashes or control characters"
        )));
    }
    Ok(())
}

pub(super) fn rule_by_name(map: &ClusterMap, name: &str) -> Result<u32> {
    map.crush.rule_by_name(name).ok_or_else(|| {
        let names: Vec<&str> = map.crush.rules().filter_map(|(id, _)| map.crush.rule_name(id)).collect();
        Error::not_found(format!("CRUSH rule `{name}` does not exist; the rules are {}", names.join(", ")))
    })
}

pub(super) fn ls(view: &View<'_>, arguments: &Arguments) -> Result<CommandAnswer> {
    let map = view.map.map();
    if arguments.text_if("detail").is_some() {
        return answer_value(&details(map));
    }
    let names: Vec<&str> = map.pools.values().map(|pool| pool.name.as_str()).collect();
    answer_value(&names)
}

/// The pools of a map, each with the autoscale mode in force. The map does not store the mode `auto`.
pub(super) fn details(map: &ClusterMap) -> Vec<map::views::PoolView> {
    let mut details = map::views::pools(map);
    for (detail, pool) in details.iter_mut().zip(map.pools.values()) {
        Wishes::of_pool(pool).mode.name().clone_into(&mut detail.pg_autoscale_mode);
    }
    details
}

pub(super) fn rm(view: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    let name = arguments.text("pool");
    if !view.settings.is_pool_removal_allowed() {
        return Err(Error::denied("pool deletion is disabled; `config set mon mon_allow_pool_delete true` allows it"));
    }
    let Some(pool) = draft.map().pools.values().find(|pool| pool.name == name) else {
        return Ok(answer_status(format!("pool '{name}' does not exist")));
    };
    let confirmed = arguments.is_confirmed("yes_i_really_really_mean_it");
    if arguments.text_if("pool2") != Some(name) || !confirmed {
        return Err(Error::invalid(format!(
            "this permanently destroys all data in pool '{name}'; to proceed, give the pool name twice and add \
             --yes-i-really-really-mean-it"
        )));
    }
    if pool.flags.contains(PoolFlags::NO_DELETE) {
        return Err(Error::denied(format!("pool '{name}' has nodelete set; unset it first")));
    }
    super::fs::check_pool_unused(draft.map(), pool.id)?;
    pool_users::check_unused(view, draft.map(), pool, arguments, "remove")?;
    let pool = Arc::clone(pool);
    remove(view, draft, &pool)?;
    Ok(answer_status(format!("pool '{name}' removed")))
}

pub(super) fn rename(view: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    let (from, to) = (arguments.text("srcpool"), arguments.text("destpool"));
    check_name(to)?;
    let mut pool = Pool::clone(pool_by_name(draft.map(), from)?);
    if from != to && draft.map().pools.values().any(|other| other.name == to) {
        return Err(Error::exists(format!("pool '{to}' already exists")));
    }
    if from != to && pool_users::has_s3_name(draft.map(), &pool) {
        pool_users::check_unused(view, draft.map(), &pool, arguments, "rename")?;
    }
    to.clone_into(&mut pool.name);
    store(draft, format!("pool '{from}' renamed to '{to}'"), pool)
}

pub(super) fn setting(map: &ClusterMap, pool: &Pool, name: &str) -> Option<Value> {
    Some(match name {
        "size" => json!(pool.size),
        "min_size" => json!(pool.write_min_size()),
        erasure_pools::PROFILE => json!(pool.erasure_profile()?),
        _ if erasure_pools::ALWAYS_ON.contains(&name) => json!(pool.erasure().is_some().then_some(true)?),
        "pg_num" => json!(pool.pg_num),
        "pgp_num" => json!(pool.pgp_num),
        "crush_rule" => json!(map.crush.rule_name(pool.crush_rule)),
        failure_domain::OPTION => match Wish::of(&pool.options) {
            Some(wish) => json!(wish.name()),
            None => json!(failure_domain::of_rule(map, pool)),
        },
        "hashpspool" => json!(pool.flags.contains(PoolFlags::HASHPSPOOL)),
        "nodelete" => json!(pool.flags.contains(PoolFlags::NO_DELETE)),
        "nopgchange" => json!(pool.flags.contains(PoolFlags::NO_PG_CHANGE)),
        "nosizechange" => json!(pool.flags.contains(PoolFlags::NO_SIZE_CHANGE)),
        _ => {
            let mut compression = PoolCompression::of(&pool.options).values().into_iter();
            let value = compression.find(|(option, _)| *option == name).map(|(_, value)| value);
            json!(value.or_else(|| Wishes::of_pool(pool).value(name))?)
        }
    })
}

fn set_flag(pool: &mut Pool, flag: PoolFlags, is_set: bool) {
    pool.flags = if is_set { pool.flags.with(flag) } else { pool.flags.without(flag) };
}

fn erasure_settings() -> impl Iterator<Item = &'static str> {
    [erasure_pools::PROFILE].into_iter().chain(erasure_pools::ALWAYS_ON)
}

fn unknown_setting(name: &str) -> Error {
    if erasure_settings().any(|setting| setting == name) {
        return Error::invalid(format!("{name} applies only to erasure-coded pools"));
    }
    match nearest(name, SETTINGS.iter().copied()) {
        Some(other) => Error::invalid(format!("unknown pool setting `{name}`; did you mean `{other}`?")),
        None => Error::invalid(format!("unknown pool setting `{name}`: expected one of {}", SETTINGS.join(", "))),
    }
}

pub(super) fn get(view: &View<'_>, arguments: &Arguments) -> Result<CommandAnswer> {
    let map = view.map.map();
    let pool = pool_by_name(map, arguments.text("pool"))?;
    let wanted = arguments.text("var");
    let all = SETTINGS.iter().copied().chain(erasure_settings().filter(|_| pool.erasure().is_some()));
    let names: Vec<&str> = if wanted == "all" { all.collect() } else { vec![wanted] };
    let mut answer = json!({ "pool": pool.name, "pool_id": pool.id });
    for name in names {
        answer[name] = setting(map, pool, name).ok_or_else(|| unknown_setting(name))?;
    }
    Ok(answer_json(&answer))
}

pub(crate) fn set(view: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    let mut pool = Pool::clone(pool_by_name(draft.map(), arguments.text("pool"))?);
    let (name, value) = (arguments.text("var"), arguments.text("val"));
    let (is_erasure, mut note) = (pool.erasure().is_some(), "");
    match name {
        "size" | failure_domain::OPTION | erasure_pools::PROFILE if is_erasure => {
            return Err(erasure_pools::fixed(&pool, name));
        }
        _ if is_erasure && erasure_pools::ALWAYS_ON.contains(&name) => {
            if !switch(name, value)? {
                return Err(erasure_pools::fixed(&pool, name));
            }
        }
        "size" => return set_size(view, draft, pool, arguments),
        "min_size" => {
            check_size_may_change(&pool)?;
            pool.set_write_min_size(number(name, value, pool.data_shards(), pool.size)?);
            if is_erasure && pool.write_min_size() == pool.data_shards() {
                note = "; writes are now accepted without redundancy, so one more failure can lose them";
            }
        }
        "crush_rule" if is_erasure => {
            pool.crush_rule = erasure_pools::positional_rule(draft.map(), value)?;
            end_management(&mut pool);
        }
        "crush_rule" => {
            pool.crush_rule = rule_by_name(draft.map(), value)?;
            // Who chooses a rule leaves nothing to the monitors.
            pool.options.remove(failure_domain::OPTION);
        }
        failure_domain::OPTION => {
            let wish = Wish::parse(value)?;
            if let Wish::Always(domain) = wish {
                pool.crush_rule = failure_domain::provide_rule(draft, domain)?;
            }
            pool.options.insert(name.to_owned(), wish.name().to_owned());
        }
        "nodelete" => set_flag(&mut pool, PoolFlags::NO_DELETE, switch(name, value)?),
        // An older leader would ignore these.
        "nopgchange" | "nosizechange" if !draft.map().daemons_support(Release::SEVENTH) => {
            return Err(Error::invalid(format!(
                "{name} needs require_osd_release 7; upgrade all daemons and run `ika osd require-osd-release`"
            )));
        }
        "nopgchange" => set_flag(&mut pool, PoolFlags::NO_PG_CHANGE, switch(name, value)?),
        "nosizechange" => set_flag(&mut pool, PoolFlags::NO_SIZE_CHANGE, switch(name, value)?),
        "pg_num" => return set_pg_num(view, draft, pool, arguments),
        "pgp_num" => {
            check_pgs_may_change(&pool)?;
            let (wanted, most) = (number(name, value, 1, limits::POOL_PG_NUM_MAX)?, pool.pg_num_target());
            if wanted > most {
                return Err(Error::invalid(format!(
                    "invalid pgp_num `{wanted}`: expected at most the target pg_num, which is {most}"
                )));
            }
            pool.resizing.pgp_num_target = Some(wanted);
        }
        option if COMPRESSION_OPTIONS.contains(&option) => {
            if value == UNSET {
                pool.options.remove(option);
            } else {
                check_compression_option(option, value)?;
                pool.options.insert(option.to_owned(), value.to_owned());
            }
        }
        // Stored as a plain number of bytes, which every release reads.
        autoscale::TARGET_BYTES if value != UNSET => {
            pool.options.insert(name.to_owned(), parse_size(value)?.to_string());
        }
        option if autoscale::OPTIONS.contains(&option) => {
            if value == UNSET {
                pool.options.remove(option);
            } else {
                pool.options.insert(option.to_owned(), value.to_owned());
                autoscale::check_option(&pool.options, option, value)?;
            }
        }
        "hashpspool" => {
            return Err(Error::invalid(
                "hashpspool cannot be changed: without it, the PGs of different pools would map to the same OSDs",
            ));
        }
        other => return Err(unknown_setting(other)),
    }
    store(draft, format!("set pool {} {name} to {value}{note}", pool.id), pool)
}

/// Makes an erasure-coded pool of `protection set` the operator's, so that ika neither changes nor removes it.
fn end_management(pool: &mut Pool) {
    if Stage::of(pool).is_some()
        && let Some(settings) = pool.applications.get_mut(Stage::APPLICATION)
    {
        settings.remove(Stage::KEY);
    }
}

/// The number is reached step by step (`services/resizing.rs`).
fn set_pg_num(view: &View<'_>, draft: &mut Draft, mut pool: Pool, arguments: &Arguments) -> Result<CommandAnswer> {
    let wanted = number("pg_num", arguments.text("val"), 1, limits::POOL_PG_NUM_MAX)?;
    let ends_growth = wanted < pool.pg_num_target() && Wishes::of_pool(&pool).mode == autoscale::Mode::Auto;
    aim_at_pg_num(view.settings, draft.map(), &mut pool, wanted)?;
    let mut sentence = format!("set pool {} pg_num to {wanted}", pool.id);
    if ends_growth {
        // Otherwise the autoscaler could undo the change, and the data would move twice.
        pool.options.insert(autoscale::MODE.to_owned(), autoscale::Mode::Off.name().to_owned());
        sentence += ", and pg_autoscale_mode to off";
    }
    if !wanted.is_power_of_two() {
        sentence += "; this is not a power of two, so some PGs will be twice as large as others";
    }
    store(draft, sentence, pool)
}

fn set_size(view: &View<'_>, draft: &mut Draft, pool: Pool, arguments: &Arguments) -> Result<CommandAnswer> {
    let value = arguments.text("val");
    let size = number("size", value, 1, limits::POOL_SIZE_MAX)?;
    if size == 1 && pool.size != 1 && !arguments.is_confirmed("yes_i_really_mean_it") {
        return Err(Error::invalid(format!(
            "with size 1, the failure of a single device loses data of pool '{}'; add --yes-i-really-mean-it",
            pool.name
        )));
    }
    let id = pool.id;
    resize(view, draft, pool, size)?;
    Ok(answer_status(format!("set pool {id} size to {value}")))
}

fn number(name: &str, text: &str, min: u32, max: u32) -> Result<u32> {
    text.parse()
        .ok()
        .filter(|number| (min..=max).contains(number))
        .ok_or_else(|| Error::invalid(format!("invalid {name} `{text}`: expected an integer from {min} to {max}")))
}

fn switch(name: &str, text: &str) -> Result<bool> {
    match text {
        "1" | "true" | "yes" | "on" => Ok(true),
        "0" | "false" | "no" | "off" => Ok(false),
        _ => Err(Error::invalid(format!("invalid {name} `{text}`: expected true or false"))),
    }
}

pub(super) fn set_quota(_: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    let mut pool = Pool::clone(pool_by_name(draft.map(), arguments.text("pool"))?);
    let (field, text) = (arguments.text("field"), arguments.text("val"));
    let invalid_count = |_| Error::invalid(format!("invalid max_objects `{text}`: expected an integer of 0 or more"));
    let value = if field == "max_objects" { text.parse().map_err(invalid_count)? } else { parse_size(text)? };
    match field {
        "max_objects" => pool.quota_objects = value,
        _ => pool.quota_bytes = value,
    }
    store(draft, format!("set-quota {field} = {value} for pool {}", pool.name), pool)
}

pub(super) fn get_quota(view: &View<'_>, arguments: &Arguments) -> Result<CommandAnswer> {
    let pool = pool_by_name(view.map.map(), arguments.text("pool"))?;
    Ok(answer_json(&json!({
        "pool_name": pool.name,
        "pool_id": pool.id,
        "quota_max_objects": pool.quota_objects,
        "quota_max_bytes": pool.quota_bytes,
    })))
}

pub(super) fn application_enable(_: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    let mut pool = Pool::clone(pool_by_name(draft.map(), arguments.text("pool"))?);
    let app = arguments.text("app");
    hierarchy::check_bucket_name(app).map_err(|_| {
        Error::invalid(format!(
            "invalid application `{app}`: expected rbd, rgw, cephfs or a name of letters, digits, `-`, `_` and `.`"
        ))
    })?;
    let others = pool.applications.keys().any(|other| other != app);
    if others && !arguments.is_confirmed("yes_i_really_mean_it") {
        return Err(Error::invalid(format!(
            "pool '{}' already has another application enabled; add --yes-i-really-mean-it to enable {app} too",
            pool.name
        )));
    }
    pool.applications.entry(app.to_owned()).or_default();
    if pool.applications.len() > APPLICATIONS_MAX {
        return Err(Error::invalid(format!("a pool can have at most {APPLICATIONS_MAX} applications")));
    }
    store(draft, format!("enabled application '{app}' on pool '{}'", pool.name), pool)
}

pub(super) fn application_disable(_: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    let mut pool = Pool::clone(pool_by_name(draft.map(), arguments.text("pool"))?);
    let app = arguments.text("app");
    if !arguments.is_confirmed("yes_i_really_mean_it") {
        return Err(Error::invalid(format!(
            "clients of {app} may lose access to pool '{}'; add --yes-i-really-mean-it",
            pool.name
        )));
    }
    if pool.applications.remove(app).is_none() {
        return Ok(answer_status(format!("application '{app}' is not enabled on pool '{}'", pool.name)));
    }
    store(draft, format!("disabled application '{app}' on pool '{}'", pool.name), pool)
}

/// The settings of an application of the pool.
fn application<'p>(pool: &'p mut Pool, app: &str) -> Result<&'p mut BTreeMap<String, String>> {
    let absent = format!("application '{app}' is not enabled on pool '{}'", pool.name);
    pool.applications.get_mut(app).ok_or_else(|| Error::not_found(absent))
}

pub(super) fn application_set(_: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    let mut pool = Pool::clone(pool_by_name(draft.map(), arguments.text("pool"))?);
    let (app, key, value) = (arguments.text("app"), arguments.text("key"), arguments.text("value"));
    // The operator has given the pool to a storage class again.
    if key != Stage::KEY && Stage::of(&pool) == Some(Stage::Retired) {
        end_management(&mut pool);
    }
    let settings = application(&mut pool, app)?;
    settings.insert(key.to_owned(), value.to_owned());
    if settings.len() > APPLICATION_SETTINGS_MAX {
        return Err(Error::invalid(format!(
            "an application can have at most {APPLICATION_SETTINGS_MAX} metadata keys per pool"
        )));
    }
    store(draft, format!("set application '{app}' key '{key}' to '{value}' on pool '{}'", pool.name), pool)
}

pub(super) fn application_rm(_: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    let mut pool = Pool::clone(pool_by_name(draft.map(), arguments.text("pool"))?);
    let (app, key) = (arguments.text("app"), arguments.text("key"));
    if application(&mut pool, app)?.remove(key).is_none() {
        return Ok(answer_status(format!("application '{app}' on pool '{}' does not have key '{key}'", pool.name)));
    }
    store(draft, format!("removed application '{app}' key '{key}' on pool '{}'", pool.name), pool)
}

pub(super) fn application_get(view: &View<'_>, arguments: &Arguments) -> Result<CommandAnswer> {
    let map = view.map.map();
    let answer = match arguments.text_if("pool") {
        Some(name) => {
            let mut pool = Pool::clone(pool_by_name(map, name)?);
            match (arguments.text_if("app"), arguments.text_if("key")) {
                (None, _) => json!(pool.applications),
                (Some(app), None) => json!(application(&mut pool, app)?),
                (Some(app), Some(key)) => {
                    let absent =
                        || Error::not_found(format!("application '{app}' on pool '{name}' has no key '{key}'"));
                    json!(application(&mut pool, app)?.get(key).ok_or_else(absent)?)
                }
            }
        }
        None => super::output::object(map.pools.values().map(|pool| (pool.name.clone(), json!(pool.applications)))),
    };
    Ok(answer_json(&answer))
}
