//! The placement hierarchy: shown, and changed by the operations of the crush crate.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use crush::{CrushMap, Mode, MsrVersion, Rule, Step};
use map::{Change, ClusterMap};
use replies::{
    Decimal,
    osd::{CrushRule, RuleStep},
};
use serde_json::{Value, json};
use types::{Error, Result};

use super::{Arguments, CommandAnswer, Draft, View, answer_json, answer_status, table::CONFIRM};
use crate::{
    model::{
        availability,
        hierarchy::{self, edit, from_crush},
        suggest::nearest,
    },
    planning::{
        erasure_profiles::{self, Profile},
        pins,
    },
};

/// The device or bucket of this name.
pub(super) fn item_by_name(crush: &CrushMap, name: &str) -> Result<i32> {
    crush.item_by_name(name).ok_or_else(|| match nearest(name, crush.names().values().map(String::as_str)) {
        Some(other) => Error::not_found(format!("`{name}` is not in the CRUSH hierarchy; did you mean `{other}`?")),
        None => {
            Error::not_found(format!("`{name}` is not in the CRUSH hierarchy; `osd crush tree` shows the hierarchy"))
        }
    })
}

/// `rack=r1 root=default` as pairs.
pub(super) fn location(words: &[String]) -> Result<Vec<(&str, &str)>> {
    words
        .iter()
        .map(|word| {
            word.split_once('=').filter(|(kind, name)| !kind.is_empty() && !name.is_empty()).ok_or_else(|| {
                Error::invalid(format!("invalid CRUSH location `{word}`: expected TYPE=NAME, such as host=a"))
            })
        })
        .collect()
}

/// The weights of the items in the weight sets, by item and by the name of the set.
pub(super) fn pool_weights(map: &ClusterMap) -> BTreeMap<i32, Value> {
    let nodes = map::views::osd_tree(map).nodes.into_iter();
    nodes.filter_map(|node| Some((node.id, json!(node.pool_weights?)))).collect()
}

/// One line of the tree, as Ceph's `osd crush tree` and `osd tree` show it.
fn item_json(crush: &CrushMap, row: &crush::TreeRow, pool_weights: Option<&Value>) -> Value {
    let kind = crush.item_type(row.item).unwrap_or_default();
    let mut node = json!({
        "id": row.item,
        "name": crush.name(row.item),
        "type": crush.type_name(kind),
        "type_id": kind,
    });
    if let Some(bucket) = crush.bucket(row.item) {
        // Ceph lists the last child first.
        node["children"] = bucket.items().iter().rev().map(|item| json!(item)).collect();
    } else {
        node["crush_weight"] = json!(Decimal::fixed(row.weight));
        node["depth"] = json!(row.depth);
        node["pool_weights"] = pool_weights.cloned().unwrap_or_else(|| json!({}));
        if let Some(class) = crush.class_of(row.item) {
            node["device_class"] = json!(class);
        }
    }
    node
}

pub(super) fn tree(view: &View<'_>, arguments: &Arguments) -> Result<CommandAnswer> {
    let crush = &view.map.map().crush;
    let rows = crush.tree(arguments.is_confirmed("show_shadow"));
    let weights = pool_weights(view.map.map());
    let nodes: Vec<Value> = rows.iter().map(|row| item_json(crush, row, weights.get(&row.item))).collect();
    Ok(answer_json(&json!({ "nodes": nodes, "stray": [] })))
}

fn describe_step(crush: &CrushMap, step: Step) -> RuleStep {
    let choose = |op: &str, num: i32, type_id: i32| RuleStep::Choose {
        op: op.to_owned(),
        num,
        kind: crush.type_name(type_id).map(str::to_owned),
    };
    let set = |op: &str, num: i32| RuleStep::Set { op: op.to_owned(), num };
    match step {
        Step::Noop => RuleStep::Plain { op: "noop".to_owned() },
        Step::Take { item } => {
            RuleStep::Take { op: "take".to_owned(), item, item_name: crush.name(item).map(str::to_owned) }
        }
        Step::ChooseFirstN { count, type_id } => choose("choose_firstn", count, type_id),
        Step::ChooseIndep { count, type_id } => choose("choose_indep", count, type_id),
        Step::ChooseLeafFirstN { count, type_id } => choose("chooseleaf_firstn", count, type_id),
        Step::ChooseLeafIndep { count, type_id } => choose("chooseleaf_indep", count, type_id),
        Step::ChooseMsr { count, type_id } => choose("choosemsr", count, type_id),
        Step::Emit => RuleStep::Plain { op: "emit".to_owned() },
        Step::SetChooseTries(value) => set("set_choose_tries", value),
        Step::SetChooseLeafTries(value) => set("set_chooseleaf_tries", value),
        Step::SetChooseLocalTries(value) => set("set_choose_local_tries", value),
        Step::SetChooseLocalFallbackTries(value) => set("set_choose_local_fallback_tries", value),
        Step::SetChooseLeafVaryR(value) => set("set_chooseleaf_vary_r", value),
        Step::SetChooseLeafStable(value) => set("set_chooseleaf_stable", value),
        Step::SetMsrDescents(value) => set("set_msr_descents", value),
        Step::SetMsrCollisionTries(value) => set("set_msr_collision_tries", value),
        Step::Unknown { first, .. } if step.msr_version().is_some() => set("set_msr_version", first),
        Step::Unknown { operation, first, second } => {
            RuleStep::Unknown { op: operation.into(), arg1: first.into(), arg2: second.into() }
        }
    }
}

fn describe_rule(crush: &CrushMap, id: u32, rule: &Rule) -> CrushRule {
    CrushRule {
        rule_id: id,
        rule_name: crush.rule_name(id).map(str::to_owned),
        kind: rule.rule_type.0,
        steps: rule.steps.iter().map(|step| describe_step(crush, *step)).collect(),
    }
}

pub(super) fn dump(view: &View<'_>, _: &Arguments) -> Result<CommandAnswer> {
    let crush = &view.map.map().crush;
    let devices: Vec<Value> = crush
        .names()
        .iter()
        .filter(|(id, _)| **id >= 0)
        .map(|(id, name)| json!({ "id": id, "name": name, "class": crush.class_of(*id) }))
        .collect();
    let types: Vec<Value> = crush.types().iter().map(|(id, name)| json!({ "type_id": id, "name": name })).collect();
    let buckets: Vec<Value> = crush
        .buckets()
        .map(|bucket| {
            let items: Vec<Value> = bucket
                .weighted_items()
                .iter()
                .enumerate()
                .map(|(position, (id, weight))| json!({ "id": id, "weight": weight, "pos": position }))
                .collect();
            json!({
                "id": bucket.id(),
                "name": crush.name(bucket.id()),
                "type_id": bucket.type_id(),
                "type_name": crush.type_name(i32::from(bucket.type_id())),
                "weight": bucket.weight(),
                "alg": bucket.algorithm().name(),
                "hash": "rjenkins1",
                "items": items,
            })
        })
        .collect();
    let rules: Vec<CrushRule> = crush.rules().map(|(id, rule)| describe_rule(crush, id, rule)).collect();
    let mut tunables = super::crush_tunables::describe(view);
    tunables["profile"] = json!(crush.tunables().profile().map(crush::Profile::name));
    Ok(answer_json(&json!({
        "devices": devices,
        "types": types,
        "buckets": buckets,
        "rules": rules,
        "tunables": tunables,
    })))
}

pub(super) fn rule_ls(view: &View<'_>, _: &Arguments) -> Result<CommandAnswer> {
    let crush = &view.map.map().crush;
    let names: Vec<Value> = crush.rules().map(|(id, _)| json!(crush.rule_name(id))).collect();
    Ok(answer_json(&Value::Array(names)))
}

pub(super) fn rule_dump(view: &View<'_>, arguments: &Arguments) -> Result<CommandAnswer> {
    let crush = &view.map.map().crush;
    let Some(name) = arguments.text_if("name") else {
        let rules: Vec<CrushRule> = crush.rules().map(|(id, rule)| describe_rule(crush, id, rule)).collect();
        return Ok(answer_json(&rules));
    };
    let rule = crush.rule_by_name(name).and_then(|id| Some((id, crush.rule(id)?)));
    let (id, rule) = rule.ok_or_else(|| Error::not_found(format!("CRUSH rule `{name}` does not exist")))?;
    Ok(answer_json(&describe_rule(crush, id, rule)))
}

/// A rule may be created before its OSDs exist, so a rule that can place nothing is only a warning until a pool uses it.
fn rule_created(map: &ClusterMap, name: &str) -> CommandAnswer {
    let rule = map.crush.rule_by_name(name).filter(|_| !map.osds.is_empty());
    answer_status(match rule.and_then(|rule| availability::rule_defect(map, rule, 1)) {
        Some(defect) => format!("created rule {name}; warning: the rule cannot place any data yet: {defect}"),
        None => format!("created rule {name}"),
    })
}

pub(super) fn rule_create_replicated(_: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    let name = arguments.text("name");
    if draft.map().crush.rule_by_name(name).is_some() {
        return Ok(answer_status(format!("rule {name} already exists")));
    }
    let (root, kind, class) = (arguments.text("root"), arguments.text("type"), arguments.text_if("class"));
    edit(draft, |crush| crush.create_simple_rule(name, root, kind, Mode::FirstN, class).map(drop).map_err(from_crush))?;
    Ok(rule_created(draft.map(), name))
}

pub(super) fn rule_create_stretch(_: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    let (name, kind, crush) = (arguments.text("name"), arguments.text("type"), &draft.map().crush);
    if crush.rule_by_name(name).is_some() {
        return Ok(answer_status(format!("rule {name} already exists")));
    }
    let (site, host) = (hierarchy::type_by_name(crush, kind)?, hierarchy::type_by_name(crush, "host")?);
    if site <= host {
        return Err(Error::invalid(format!("invalid type `{kind}`: expected a type above host, such as room")));
    }
    let choices = [Step::ChooseFirstN { count: 0, type_id: site }, Step::ChooseLeafFirstN { count: 2, type_id: host }];
    let devices = (arguments.text("root"), arguments.text_if("class"));
    edit(draft, |crush| hierarchy::add_rule(crush, name, devices, crush::RuleType::REPLICATED, choices).map(drop))?;
    Ok(rule_created(draft.map(), name))
}

/// Ceph: create crush rule <name> for an erasure coded pool; its two settings let a choice among few hosts succeed.
pub(super) fn rule_create_erasure(_: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    let name = arguments.text("name");
    if draft.map().crush.rule_by_name(name).is_some() {
        return Ok(answer_status(format!("rule {name} already exists")));
    }
    let profile = Profile::by_name(draft.map(), arguments.text_if("profile").unwrap_or(erasure_profiles::DEFAULT))?;
    let version = hierarchy::new_msr_version(draft.map());
    edit(draft, |crush| profile.create_rule(crush, name, version).map(drop))?;
    Ok(rule_created(draft.map(), name))
}

/// Ceph: create crush rule <name> to start from <root>, replicate across buckets of type <type>, using a choose mode of
/// <firstn|indep> (default firstn).
pub(super) fn rule_create_simple(_: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    let name = arguments.text("name");
    if draft.map().crush.rule_by_name(name).is_some() {
        return Ok(answer_status(format!("rule {name} already exists")));
    }
    let (root, kind) = (arguments.text("root"), arguments.text("type"));
    let mode = if arguments.text_if("mode") == Some("indep") { Mode::Indep } else { Mode::FirstN };
    edit(draft, |crush| crush.create_simple_rule(name, root, kind, mode, None).map(drop).map_err(from_crush))?;
    Ok(rule_created(draft.map(), name))
}

pub(super) fn rule_rm(_: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    let name = arguments.text("name");
    let Some(id) = draft.map().crush.rule_by_name(name) else {
        return Ok(answer_status(format!("rule {name} does not exist")));
    };
    if let Some(pool) = draft.map().pools.values().find(|pool| pool.crush_rule == id) {
        return Err(Error::invalid(format!("rule {name} is in use by pool '{}'", pool.name)));
    }
    edit(draft, |crush| crush.remove_rule(id).map_err(from_crush))?;
    Ok(answer_status(format!("removed rule {name}")))
}

pub(super) fn rule_rename(_: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    let (from, to) = (arguments.text("srcname"), arguments.text("dstname"));
    edit(draft, |crush| crush.rename_rule(from, to).map_err(from_crush))?;
    Ok(answer_status(format!("rule {from} renamed to {to}")))
}

fn check_msr_gate(map: &ClusterMap, version: MsrVersion) -> Result<()> {
    if version == MsrVersion::Legacy || version == hierarchy::new_msr_version(map) {
        return Ok(());
    }
    Err(Error::invalid("version 2 of multi-step retry rules needs `require_osd_release` 7; finish the upgrade first"))
}

pub(super) fn rule_set_msr_version(_: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    let (name, number, before) = (arguments.text("name"), arguments.integer("version"), draft.map().clone());
    let version = if number == 1 { MsrVersion::Legacy } else { MsrVersion::Ceph };
    check_msr_gate(&before, version)?;
    let id = super::pool::rule_by_name(&before, name)?;
    let Some(mut rule) = before.crush.rule(id).filter(|rule| rule.rule_type.is_msr()).cloned() else {
        return Err(Error::invalid(format!("invalid rule `{name}`: expected the type msr_firstn or msr_indep")));
    };
    let mut status = format!("rule {name} has version {number}");
    if rule.msr_version() == Some(version) {
        return Ok(answer_status(status));
    }
    rule.set_msr_version(version);
    edit(draft, |crush| crush.replace_rule(id, rule).map_err(from_crush))?;
    if !pins::keep_placement(draft, &before, &[].into())? {
        status += "; its data moves, because the cluster has too many PGs to keep them in place";
    }
    if version == MsrVersion::Ceph {
        status += "; its pools refuse clients before release 7";
    }
    Ok(answer_status(status))
}

pub(super) fn add_bucket(_: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    let (name, kind) = (arguments.text("name"), arguments.text("type"));
    if draft.map().crush.item_by_name(name).is_some() {
        return Ok(answer_status(format!("bucket '{name}' already exists")));
    }
    let place = location(arguments.words("args"))?;
    edit(draft, |crush| {
        let id = crush.create_bucket(name, kind).map_err(from_crush)?;
        if !place.is_empty() {
            crush.move_bucket(id, &place).map_err(from_crush)?;
        }
        check_location(crush, id, name, &place)
    })?;
    Ok(answer_status(format!("added bucket {name} type {kind} to crush map")))
}

/// Refuses a location at which the item has not arrived. Ceph ignores the location above the first bucket that exists.
fn check_location(crush: &CrushMap, item: i32, name: &str, place: &[(&str, &str)]) -> Result<()> {
    let is_above = |other: &str| crush.item_by_name(other).is_some_and(|other| contains(crush, other, item));
    let Some((kind, other)) = place.iter().find(|(_, other)| !is_above(other)) else { return Ok(()) };
    let actual: Vec<String> = crush.location_of(item).iter().map(|(kind, name)| format!("{kind}={name}")).collect();
    Err(Error::invalid(format!(
        "invalid CRUSH location `{kind}={other}`: the existing buckets would place {name} at {}",
        actual.join(" ")
    )))
}

fn contains(crush: &CrushMap, top: i32, item: i32) -> bool {
    top == item
        || crush.bucket(top).is_some_and(|bucket| bucket.items().iter().any(|child| contains(crush, *child, item)))
}

/// Refuses a move out of the item's root, into a new bucket that is below no root. A misspelled name does that.
fn check_stays_in_root(before: &CrushMap, after: &CrushMap, item: i32, name: &str) -> Result<()> {
    let ((was, root), (kind, top)) = match (before.location_of(item).pop(), after.location_of(item).pop()) {
        (Some(old), Some(new)) => (old, new),
        _ => return Ok(()),
    };
    if was != "root" || kind == "root" || before.item_by_name(&top).is_some() {
        return Ok(());
    }
    let others = before.buckets().filter(|bucket| before.type_name(bucket.type_id().into()) == Some(&kind));
    let hint = nearest(&top, others.filter_map(|bucket| before.name(bucket.id())));
    Err(Error::invalid(format!(
        "{kind} `{top}` does not exist{}, and {name} would leave the root `{root}`; add root={root} to create the \
         {kind} there, or --yes-i-really-mean-it",
        hint.map(|other| format!(" (did you mean `{other}`?)")).unwrap_or_default()
    )))
}

pub(super) fn move_item(_: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    let name = arguments.text("name");
    let place = location(arguments.words("args"))?;
    let before = Arc::clone(&draft.map().crush);
    edit(draft, |crush| {
        let item = item_by_name(crush, name)?;
        if item >= 0 {
            let weight = crush.tree(false).iter().find(|row| row.item == item).map_or(0, |row| row.weight);
            crush.create_or_move(item, weight, &place).map_err(from_crush)?;
        } else {
            crush.move_bucket(item, &place).map_err(from_crush)?;
        }
        if !arguments.is_confirmed(CONFIRM.name) {
            check_stays_in_root(&before, crush, item, name)?;
        }
        check_location(crush, item, name, &place)
    })?;
    Ok(answer_status(format!("moved item {name} to location {}", arguments.words("args").join(" "))))
}

pub(super) fn set_item(_: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    let osd = arguments.osd("id");
    let place = location(arguments.words("args"))?;
    if !draft.map().osds.contains_key(&osd) {
        return Err(Error::not_found(format!("osd.{osd} does not exist")));
    }
    let weight = arguments.decimal("weight");
    edit(draft, |crush| {
        crush
            .update_item(hierarchy::device_of(osd), weight, &format!("osd.{osd}"), &place)
            .map(drop)
            .map_err(from_crush)
    })?;
    Ok(answer_status(format!("set item osd.{osd} at {}", arguments.words("args").join(" "))))
}

pub(super) fn reweight(_: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    let (name, weight) = (arguments.text("name"), arguments.decimal("weight"));
    edit(draft, |crush| {
        let item = item_by_name(crush, name)?;
        if item < 0 {
            return Err(Error::invalid(format!(
                "`{name}` is a bucket; `osd crush reweight-subtree` sets the weight of every OSD below it"
            )));
        }
        crush.reweight(item, weight).map_err(from_crush)
    })?;
    Ok(answer_status(format!("reweighted item {name} to {} in crush map", Decimal::fixed(weight))))
}

pub(super) fn reweight_subtree(_: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    let (name, weight) = (arguments.text("name"), arguments.decimal("weight"));
    edit(draft, |crush| {
        let item = item_by_name(crush, name)?;
        crush.reweight_subtree(item, weight).map(drop).map_err(from_crush)
    })?;
    Ok(answer_status(format!("reweighted subtree {name} to {} in crush map", Decimal::fixed(weight))))
}

pub(super) fn rm(_: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    let name = arguments.text("name");
    if draft.map().crush.item_by_name(name).is_none() {
        return Ok(answer_status(format!("item {name} does not appear in the crush map")));
    }
    edit(draft, |crush| {
        let item = item_by_name(crush, name)?;
        crush.remove(item).map_err(from_crush)
    })?;
    Ok(answer_status(format!("removed item {name} from crush map")))
}

pub(super) fn rename_bucket(_: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    let (from, to) = (arguments.text("srcname"), arguments.text("dstname"));
    edit(draft, |crush| crush.rename_bucket(from, to).map_err(from_crush))?;
    Ok(answer_status(format!("renamed bucket {from} to {to}")))
}

pub(super) fn set_device_class(_: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    let (class, osds) = (arguments.text("class"), arguments.osds("ids"));
    edit(draft, |crush| {
        osds.iter()
            .try_for_each(|osd| crush.set_device_class(hierarchy::device_of(*osd), Some(class)).map_err(from_crush))
    })?;
    Ok(answer_status(format!("set {} osds to class '{class}'", osds.len())))
}

pub(super) fn rm_device_class(_: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    let osds = arguments.osds("ids");
    edit(draft, |crush| {
        osds.iter().try_for_each(|osd| crush.set_device_class(hierarchy::device_of(*osd), None).map_err(from_crush))
    })?;
    Ok(answer_status(format!("removed the class of {} osds", osds.len())))
}

pub(super) fn class_ls(view: &View<'_>, _: &Arguments) -> Result<CommandAnswer> {
    let names: Vec<Value> = view.map.map().crush.classes().values().map(|name| json!(name)).collect();
    Ok(answer_json(&Value::Array(names)))
}

pub(super) fn getcrushmap(view: &View<'_>, _: &Arguments) -> Result<CommandAnswer> {
    Ok(CommandAnswer {
        status: format!("crush map of epoch {}", view.map.epoch()),
        output: Bytes::from(CrushMap::clone(&view.map.crush).exported().encode()),
    })
}

/// Reads a CRUSH map in Ceph's binary or text format. Only the binary format starts with a zero byte.
fn read_hierarchy(input: &[u8]) -> Result<CrushMap> {
    if input.starts_with(&[0]) {
        return CrushMap::decode(input).map_err(from_crush);
    }
    let text = types::decode_text(input).map_err(|error| error.context("invalid CRUSH text"))?;
    crush::text::compile(&text).map_err(|error| Error::invalid(error.to_string()))
}

pub(super) fn setcrushmap(_: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    if arguments.input.is_empty() {
        return Err(Error::invalid("missing input: give a CRUSH map in Ceph's binary or text format with -i FILE"));
    }
    let (present, new) = (&draft.map().crush, hierarchy::new_msr_version(draft.map()));
    let crush =
        read_hierarchy(&arguments.input)?.imported(|id, rule| present.msr_version_of_replacement(id, rule, new));
    crush
        .rules()
        .filter_map(|(_, rule)| rule.msr_version())
        .try_for_each(|version| check_msr_gate(draft.map(), version))?;
    for pool in draft.map().pools.values() {
        if crush.rule(pool.crush_rule).is_none() {
            return Err(Error::invalid(format!(
                "the new CRUSH map lacks rule {}, which pool '{}' uses",
                pool.crush_rule, pool.name
            )));
        }
    }
    draft.change(Change::Crush(Arc::new(crush)))?;
    Ok(answer_status(format!("set crush map in epoch {}", draft.map().epoch)))
}
