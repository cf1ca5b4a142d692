//! The pools of a description. Each change is a single command, which validates its own arguments.

use std::collections::BTreeMap;

use crush::{Mode, Step};
use map::{ClusterMap, Pool};
use protection::{FULL_SIZE, Goal};
use records::cluster_file::{Pool as Wanted, Scalar};
use types::{Error, Result};
use wire::{CommandId, CommandRequest};

use super::{Draft, Report, View, hosts, names};
use crate::{
    commands::{Handler, parse, pool::setting, table::CONFIRM},
    model::{
        availability,
        draft::preview,
        hierarchy::{ROOT, edit, from_crush, type_by_name},
    },
    planning::{
        autoscale, choose_tries,
        erasure_profiles::FAILURE_DOMAIN,
        failure_domain::{self, is_managed, provide_named_rule},
        planner::is_default_size_reduced,
        protection::Record,
        view::pool_by_name,
    },
};

/// The settings of `osd pool set` that follow from other keys of a pool.
const OWN_KEYS: [&str; 5] = ["size", "pg_num", "pgp_num", "crush_rule", failure_domain::OPTION];
const CONFIRMED: (&str, &str) = (CONFIRM.name, "true");

/// Whether ika's services create and manage a pool.
pub(super) fn is_internal(name: &str) -> bool {
    name.starts_with('.')
}

fn run(view: &View<'_>, draft: &mut Draft, prefix: &str, arguments: &[(&str, &str)]) -> Result<()> {
    let (spec, arguments) = parse(&CommandRequest {
        id: CommandId { asker: 0, sequence: 1 },
        prefix: prefix.to_owned(),
        arguments: arguments.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect(),
        input: bytes::Bytes::new(),
    })?;
    let Handler::Change(change) = spec.handler else { return Err(Error::internal(format!("`{prefix}` is read-only"))) };
    change(view, draft, &arguments).map(drop)
}

/// The failure domain and the device class of a pool whose rule has only those.
pub(super) fn simple_rule<'m>(map: &'m ClusterMap, pool: &Pool) -> Option<(&'m str, Option<&'m str>)> {
    let steps = &map.crush.rule(pool.crush_rule)?.steps;
    let [Step::Take { item }, choice, Step::Emit] =
        steps.get(steps.iter().position(|step| matches!(step, Step::Take { .. }))?..)?
    else {
        return None;
    };
    // The part of a bucket that holds one device class is named BUCKET~CLASS.
    let mut taken = map.crush.name(*item)?.split('~');
    let (_, kind) = choice.choice().filter(|_| taken.next() == Some(ROOT))?;
    Some((map.crush.type_name(kind)?, taken.next()))
}

pub(super) fn code_of(pool: &Pool) -> Option<String> {
    pool.erasure().map(|code| format!("{}+{}", code.data_shards, code.parity_shards))
}

fn parse_code(text: &str) -> Result<[u32; 2]> {
    let code = text.split_once('+').and_then(|(k, m)| Some([k.trim().parse().ok()?, m.trim().parse().ok()?]));
    code.ok_or_else(|| Error::invalid(format!("invalid erasure `{text}`: expected K+M, such as 4+2")))
}

fn check(name: &str, wanted: &Wanted) -> Result<()> {
    let has_parts = wanted.failure_domain.is_some() || wanted.device_class.is_some();
    let autoscales = wanted.settings.get(autoscale::MODE).is_some_and(|mode| mode.to_string() != "off");
    let cause = if is_internal(name) {
        "names that begin with a dot belong to ika's services".to_owned()
    } else if wanted.erasure.is_some() && wanted.size.is_some() {
        "`size` and `erasure` exclude each other".to_owned()
    } else if wanted.crush_rule.is_some() && has_parts {
        "`crush_rule` excludes `failure_domain` and `device_class`".to_owned()
    } else if wanted.pg_num.is_some() && autoscales {
        format!("`pg_num` needs the {} `off`", autoscale::MODE)
    } else if let Some(key) = OWN_KEYS.iter().find(|key| wanted.settings.contains_key(**key)) {
        format!("`{key}` cannot be in `settings`")
    } else {
        return Ok(());
    };
    Err(Error::invalid(cause))
}

/// Returns the name of a rule with this failure domain and class.
fn provide_rule(draft: &mut Draft, is_erasure: bool, domain: &str, class: Option<&str>) -> Result<String> {
    type_by_name(&draft.map().crush, domain)?;
    if let Some(class) = class.filter(|class| draft.map().crush.class_by_name(class).is_none()) {
        edit(draft, |crush| crush.create_class(class).map_err(from_crush))?;
    }
    let (kind, mode) = if is_erasure { ("erasure", Mode::Indep) } else { ("replicated", Mode::FirstN) };
    let name = [kind, domain].into_iter().chain(class).collect::<Vec<_>>().join("_");
    provide_named_rule(draft, &name, |crush, name| {
        crush.create_simple_rule(name, ROOT, domain, mode, class).map_err(from_crush)
    })?;
    Ok(name)
}

/// The failure domain for a rule that the description leaves to the goal.
fn domain_of_goal(view: &View<'_>, draft: &Draft) -> Result<&'static str> {
    Ok(match Record::planned(view.state, draft)?.goal {
        Goal::Above(level) => level.name(),
        _ if failure_domain::is_single_host(draft.map()) => "osd",
        _ => "host",
    })
}

/// Whether the description leaves the placement of a pool to the planner, which adapts it as the cluster grows.
fn is_plain(wanted: &Wanted) -> bool {
    let own = [&wanted.erasure, &wanted.failure_domain, &wanted.device_class, &wanted.crush_rule];
    wanted.size.is_none() && own.iter().all(|key| key.is_none()) && !wanted.settings.contains_key("min_size")
}

/// Creates a pool with all its settings, whether or not the cluster can place it.
fn create(view: &View<'_>, draft: &mut Draft, name: &str, wanted: &Wanted) -> Result<()> {
    let domain = wanted.failure_domain.as_deref().map_or_else(|| domain_of_goal(view, draft), Ok)?;
    let code = wanted.erasure.as_deref().map(parse_code).transpose()?;
    let mut given: Vec<(&str, String)> = vec![("pool", name.to_owned())];
    given.extend(wanted.size.map(|size| ("size", size.to_string())));
    given.extend(wanted.pg_num.map(|count| ("pg_num", count.to_string())));
    if let Some(rule) = &wanted.crush_rule {
        given.push(("rule", rule.clone()));
    } else if code.is_some() || wanted.failure_domain.is_some() || wanted.device_class.is_some() {
        given.push(("rule", provide_rule(draft, code.is_some(), domain, wanted.device_class.as_deref())?));
    }
    if let Some([k, m]) = code {
        let (profile, settings) = (format!("k{k}m{m}-{domain}"), format!("k={k} m={m} {FAILURE_DOMAIN}={domain}"));
        run(view, draft, "osd erasure-code-profile set", &[("name", &profile), ("profile", &settings)])?;
        given.extend([("pool_type", "erasure".to_owned()), ("erasure_code_profile", profile)]);
    }
    let given: Vec<(&str, &str)> = given.iter().map(|(key, value)| (*key, value.as_str())).chain([CONFIRMED]).collect();
    run(view, draft, "osd pool create", &given)?;
    update(view, draft, name, wanted).map(drop)
}

/// Creates a pool if the cluster can place it. After an error, the caller must roll the draft back.
pub(super) fn create_placed(view: &View<'_>, draft: &mut Draft, name: &str, wanted: &Wanted) -> Result<()> {
    create(view, draft, name, wanted)?;
    choose_tries::plan(draft)?;
    let map = preview(draft.map())?;
    let pool = pool_by_name(&map, name)?;
    let shortage = availability::shortage(&map, pool, pool.size, pool.pgs()).filter(|_| !is_plain(wanted));
    shortage.map_or(Ok(()), |cause| Err(Error::invalid(cause)))
}

/// Whether the planner is about to change sizes or rules, which would also change a new pool with its own placement.
pub(super) fn must_wait(view: &View<'_>, draft: &Draft, wanted: &Wanted, has_pending: bool) -> Result<bool> {
    let (record, map) = (Record::planned(view.state, draft)?, draft.map());
    let osds = map.osds.values().filter(|osd| osd.is_in()).count();
    let grows = is_default_size_reduced(view) && (has_pending || osds > view.settings.pool_default_size() as usize);
    Ok(!is_plain(wanted) && (grows || (record.awaits_move && has_pending)))
}

/// Gives an existing pool the stated values. Returns one phrase for each value that it has changed.
fn update(view: &View<'_>, draft: &mut Draft, name: &str, wanted: &Wanted) -> Result<Vec<String>> {
    let mut steps: Vec<(&str, [(&str, String); 2])> = Vec::new();
    let set = |key: &str, value: String| ("osd pool set", [("var", key.to_owned()), ("val", value)]);
    // A flag that forbids changes is cleared before them, and set after them.
    let (cleared, others): (Vec<_>, Vec<_>) =
        wanted.settings.iter().partition(|(_, value)| **value == Scalar::Switch(false));
    steps.extend(cleared.into_iter().map(|(key, value)| set(key, value.to_string())));
    steps.extend(wanted.size.map(|size| set("size", size.to_string())));
    steps.extend(rule_setting(view, draft, name, wanted)?.map(|(key, value)| set(key, value)));
    if let Some(count) = wanted.pg_num {
        steps.extend([set(autoscale::MODE, "off".to_owned()), set("pg_num", count.to_string())]);
    }
    steps.extend(others.into_iter().map(|(key, value)| set(key, value.to_string())));
    for (field, quota) in [("max_bytes", &wanted.max_bytes), ("max_objects", &wanted.max_objects)] {
        let quota = quota.as_ref().map(|quota| [("field", field.to_owned()), ("val", quota.to_string())]);
        steps.extend(quota.map(|quota| ("osd pool set-quota", quota)));
    }

    let mut phrases = Vec::new();
    let present = |draft: &Draft| pool_by_name(draft.map(), name).map(|pool| Pool::clone(pool));
    for (prefix, [(key_name, key), (value_name, value)]) in steps {
        let (checkpoint, before) = (draft.checkpoint(), present(draft)?);
        let has_value = match key.as_str() {
            "pg_num" => before.pg_num_target().to_string() == value,
            "size" | "min_size" => {
                setting(draft.map(), &before, &key).is_some_and(|own| own.as_u64() == value.parse().ok())
            }
            _ => false,
        };
        if has_value {
            continue;
        }
        let mut given = vec![("pool", name), (key_name, key.as_str()), (value_name, value.as_str())];
        given.extend((prefix == "osd pool set").then_some(CONFIRMED));
        run(view, draft, prefix, &given)?;
        if (Pool { changed: before.changed, ..present(draft)? }) == before {
            draft.roll_back(checkpoint);
        } else {
            phrases.push(format!("{key} {value}"));
        }
    }
    if let Some(app) = &wanted.application
        && !present(draft)?.applications.contains_key(app)
    {
        run(view, draft, "osd pool application enable", &[("pool", name), ("app", app)])?;
        phrases.push(format!("application {app}"));
    }
    Ok(phrases)
}

/// The setting that gives a pool the stated rule, if it needs one. A stated part takes the pool out of the planner's care.
fn rule_setting(
    view: &View<'_>,
    draft: &mut Draft,
    name: &str,
    wanted: &Wanted,
) -> Result<Option<(&'static str, String)>> {
    if wanted.failure_domain.is_none() && wanted.device_class.is_none() {
        return Ok(wanted.crush_rule.clone().map(|rule| ("crush_rule", rule)));
    }
    let map = preview(draft.map())?;
    let pool = pool_by_name(&map, name)?;
    let present = simple_rule(&map, pool);
    let domain = wanted.failure_domain.as_deref().or(present.map(|(domain, _)| domain));
    let domain = domain.map_or_else(|| domain_of_goal(view, draft), Ok)?;
    let class = wanted.device_class.as_deref().or(present.and_then(|(_, class)| class));
    if present == Some((domain, class)) && !is_managed(&View { map: &map, ..*view }, pool) {
        return Ok(None);
    }
    Ok(Some(match (pool.erasure(), class) {
        (None, None) if matches!(domain, "osd" | "host") => (failure_domain::OPTION, domain.to_owned()),
        (code, _) => ("crush_rule", provide_rule(draft, code.is_some(), domain, class)?),
    }))
}

fn plan_existing(
    view: &View<'_>,
    draft: &mut Draft,
    before: &Pool,
    wanted: &Wanted,
    report: &mut Report,
) -> Result<()> {
    let name = &before.name;
    if let Some([k, m]) = wanted.erasure.as_deref().map(parse_code).transpose()?
        && code_of(before) != Some(format!("{k}+{m}"))
    {
        let has = code_of(before).map_or_else(|| "is replicated".to_owned(), |code| format!("has the code {code}"));
        return Err(Error::invalid(format!("it {has}, and {k}+{m} would need a new pool without its data")));
    }
    let size = pool_by_name(draft.map(), name)?.size;
    if size != before.size && wanted.size.is_some_and(|wanted| wanted != size) {
        return Err(Error::invalid(format!("the goal gives it {size} replicas; omit `size`")));
    }
    let phrases = update(view, draft, name, wanted)?;
    if let Some(lower) = wanted.size.filter(|wanted| *wanted < size) {
        report.warn(&format!("pool '{name}' would keep only {lower} of its {size} replicas"));
    }
    report.changes.extend(names(phrases).map(|phrases| format!("give pool '{name}' {phrases}")));
    Ok(())
}

/// Returns whether the pool must wait for more hosts.
fn plan_new(view: &View<'_>, draft: &mut Draft, name: &str, wanted: &Wanted, has_pending: bool) -> Result<bool> {
    let (checkpoint, waits) = (draft.checkpoint(), must_wait(view, draft, wanted, has_pending)?);
    if !waits {
        let created = create_placed(view, draft, name, wanted);
        if created.is_ok() || !has_pending {
            return created.map(|()| false);
        }
        draft.roll_back(checkpoint);
    }
    // A trial without the limits of the present OSDs finds the mistakes that no host will remedy.
    let (checkpoint, mut trial) = (draft.checkpoint(), wanted.clone());
    trial.pg_num = wanted.pg_num.map(|count| if count > types::limits::POOL_PG_NUM_MAX { count } else { count.min(1) });
    trial.size = wanted.size.or(wanted.erasure.is_none().then_some(FULL_SIZE));
    create(view, draft, name, &trial)?;
    draft.roll_back(checkpoint);
    Ok(true)
}

/// Adds the pools' changes to the draft. Returns the pools that the monitors are to create later.
pub(super) fn plan(
    view: &View<'_>,
    draft: &mut Draft,
    pools: &BTreeMap<String, Wanted>,
    report: &mut Report,
) -> Result<BTreeMap<String, Wanted>> {
    let (has_pending, mut later) = (!hosts::pending(view, draft).is_empty(), BTreeMap::new());
    for (name, wanted) in pools {
        let checkpoint = draft.checkpoint();
        let outcome = check(name, wanted).and_then(|()| {
            if let Ok(pool) = pool_by_name(view.map, name).or_else(|_| pool_by_name(draft.map(), name)).cloned() {
                return plan_existing(view, draft, &pool, wanted, report);
            }
            if plan_new(view, draft, name, wanted, has_pending)? {
                later.insert(name.clone(), wanted.clone());
                report.waiting.push(format!("pool '{name}', which the monitors create once the hosts can place it"));
            } else {
                report.changes.push(format!("create pool '{name}'"));
            }
            Ok(())
        });
        if let Err(error) = outcome {
            draft.roll_back(checkpoint);
            report.refused.push(format!("pool '{name}': {}", error.message));
        }
    }
    let omitted = view.map.pools.values().map(|pool| &pool.name);
    let omitted = names(omitted.filter(|name| !pools.is_empty() && !is_internal(name) && !pools.contains_key(*name)));
    report.kept.extend(omitted.map(|pools| format!("pools {pools}; `ika osd pool rm` destroys a pool and its data")));
    Ok(later)
}
