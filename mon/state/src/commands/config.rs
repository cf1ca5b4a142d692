//! Settings of the cluster: Ceph's `config`.
//!
//! Values are part of the map (`map::Configuration`); every daemon follows them at the epoch that brings them. What was
//! changed, when and by whom is kept beside the map, in the key/value store.

use map::{ConfigSubject, ConfigTarget, Configuration, DeclaredOption, Mask, OptionScope, Takes, Who};
use replies::config::{EffectiveSetting, OptionHelp, Revision, Setting, SettingChange};
use types::{EntityKind, EntityName, Error, Result};

use super::{Arguments, CommandAnswer, Draft, View, answer_json, answer_status};
use crate::{
    model::{entry::encode_json, state::reserved::HISTORY_PREFIX, suggest::nearest},
    planning::config::{Remembered, change, newest_version},
};

/// Changes shown unless another number is asked for. Ceph's default.
const LOG_DEFAULT: u64 = 10;

pub(super) fn set(view: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    let target = canonical_target(arguments.text("who").parse()?);
    check_target(view, &target)?;
    let spec = option_by_name(arguments.text("name"))?;
    check_in_map(&spec)?;
    let target = spec.stored_target(target);
    spec.check_target(&target)?;
    if let OptionScope::Cluster(release) = spec.scope
        && !draft.map().daemons_support(release)
    {
        return Err(Error::invalid(format!(
            "{} needs require_osd_release {release} or later; upgrade all daemons and run `ika osd require-osd-release`",
            spec.name
        )));
    }
    let text = spec.canonical(arguments.text("value"))?;
    let note = match (ineffective_target(&spec, &target), spec.takes) {
        (Some(reason), _) => format!("; warning: this has no effect, because {reason}"),
        (None, Takes::AtOnce) => String::new(),
        (None, Takes::AfterRestart) => "; the change takes effect when the daemon restarts".to_owned(),
    };
    let status = format!("set {} to {text} for {target}{note}", spec.name);
    change(view, draft, None, vec![(spec.name.to_owned(), target, Some(text))])?;
    Ok(answer_status(status))
}

pub(super) fn rm(view: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    let target: ConfigTarget = arguments.text("who").parse()?;
    let name = &arguments.text("name").replace(['-', ' '], "_");
    let is_set = |target: &ConfigTarget| draft.map().configuration.get(name, target).is_some();
    // Earlier releases stored a target such as `osd.00` as it was written.
    let target = if is_set(&target) { target } else { canonical_target(target) };
    let target = match option_by_name(name) {
        Ok(option) => option.stored_target(target),
        Err(_) => target,
    };
    if !is_set(&target) {
        let note = match option_by_name(name) {
            Ok(option) => check_in_map(&option).map(|()| String::new())?,
            Err(unknown) => format!("; warning: {}", unknown.message),
        };
        return Ok(answer_status(format!("{name} was not set for {target}{note}")));
    }
    change(view, draft, None, vec![(name.to_owned(), target.clone(), None)])?;
    Ok(answer_status(format!("removed {name} for {target}")))
}

pub(super) fn reset(view: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    let wanted = arguments.integer("num");
    let newest = newest_version(view, draft);
    if wanted > newest {
        return Err(Error::invalid(format!("version {wanted} does not exist; the latest is {newest}")));
    }
    let history = history(view, Some(draft))?;
    let later: Vec<&Remembered> = history.iter().filter(|entry| entry.version > wanted).collect();
    if usize::try_from(newest - wanted) != Ok(later.len()) {
        return Err(Error::not_found(format!(
            "the history no longer reaches back to version {wanted}; `config log` shows the available versions"
        )));
    }
    let mut working = draft.map().configuration.clone();
    let before = working.clone();
    for undone in later.iter().rev().flat_map(|entry| entry.changes.iter().rev()) {
        working.set(&undone.option, &undone.target, undone.previous.clone());
    }
    let changes = differences(&before, &working);
    if changes.is_empty() {
        return Ok(answer_status(format!("the configuration already matches version {wanted}")));
    }
    let count = changes.len();
    change(view, draft, Some(wanted), changes)?;
    Ok(answer_status(format!("reverted {count} setting(s) to version {wanted}")))
}

pub(super) fn get(view: &View<'_>, arguments: &Arguments) -> Result<CommandAnswer> {
    let configuration = &view.map.map().configuration;
    let target = canonical_target(arguments.text("who").parse()?);
    let subject = subject_of(view, &target)?;
    if let Some(name) = arguments.text_if("key") {
        let option = option_by_name(name)?;
        check_in_map(&option)?;
        let value_for = |subject: &ConfigSubject| {
            effective(configuration, subject).find(|(name, ..)| *name == option.name).map(|(_, value, _)| value)
        };
        let value = match &subject {
            Some(subject) => value_for(subject),
            None => {
                let own = configuration.get(option.name, &target).map(str::to_owned);
                own.or_else(|| value_for(&masked_subject(view.map.map(), &target)?))
            }
        };
        let value = value.unwrap_or_else(|| option.default_text());
        return Ok(CommandAnswer { status: value.clone(), output: encode_json(&value) });
    }
    let rows: Vec<Setting> = match &subject {
        Some(subject) => {
            effective(configuration, subject).filter_map(|(name, value, by)| Some(row(name, &by?, &value))).collect()
        }
        None => {
            let exact = configuration.iter().filter(|(_, by, _)| **by == target);
            exact.map(|(name, by, value)| row(name, by, value)).collect()
        }
    };
    Ok(answer_json(&rows))
}

pub(super) fn dump(view: &View<'_>, _: &Arguments) -> Result<CommandAnswer> {
    let rows = view.map.map().configuration.iter().map(|(name, target, value)| row(name, target, value));
    Ok(answer_json(&rows.collect::<Vec<_>>()))
}

pub(super) fn show(view: &View<'_>, arguments: &Arguments) -> Result<CommandAnswer> {
    let target: ConfigTarget = arguments.text("who").parse()?;
    let Some(subject) = subject_of(view, &target)?.filter(|_| matches!(target.who, Who::Entity(_))) else {
        return Err(Error::invalid(format!("invalid daemon `{target}`: expected a name such as osd.3 or mon.a")));
    };
    if arguments.text_if("key").is_some() {
        return get(view, arguments);
    }
    let rows = effective(&view.map.map().configuration, &subject).map(|(name, value, by)| {
        let source = by.map_or_else(|| "default".to_owned(), |by| by.to_string());
        EffectiveSetting { name: name.to_owned(), value, source }
    });
    Ok(answer_json(&rows.collect::<Vec<_>>()))
}

/// A daemon's options: the name, the value, and the target that set it. A global option appears only if it is set.
fn effective(
    configuration: &Configuration,
    subject: &ConfigSubject,
) -> impl Iterator<Item = (&'static str, String, Option<ConfigTarget>)> {
    let settings = configuration.effective(subject);
    DeclaredOption::all().filter_map(move |DeclaredOption { name, scope, .. }| match scope {
        OptionScope::Daemon(option) => {
            Some((name, option.spec().unit.text(settings.value(option)), settings.set_by(option).cloned()))
        }
        _ => Some((name, configuration.get(name, &ConfigTarget::GLOBAL)?.to_owned(), Some(ConfigTarget::GLOBAL))),
    })
}

pub(super) fn ls(_: &View<'_>, _: &Arguments) -> Result<CommandAnswer> {
    Ok(answer_json(&option_names().collect::<Vec<_>>()))
}

pub(super) fn help(_: &View<'_>, arguments: &Arguments) -> Result<CommandAnswer> {
    Ok(match arguments.text_if("key") {
        Some(name) => answer_json(&describe(option_by_name(name)?)),
        None => answer_json(&DeclaredOption::all().map(describe).collect::<Vec<_>>()),
    })
}

fn describe(spec: DeclaredOption) -> OptionHelp {
    OptionHelp {
        name: spec.name.to_owned(),
        kind: spec.kind().to_owned(),
        accepts: spec.expectation(),
        default: spec.default_text(),
        desc: spec.effect.to_owned(),
        can_update_at_runtime: spec.takes == Takes::AtOnce,
        since: spec.since.to_owned(),
    }
}

pub(super) fn log(view: &View<'_>, arguments: &Arguments) -> Result<CommandAnswer> {
    let wanted = usize::try_from(arguments.integer_if("num").unwrap_or(LOG_DEFAULT)).unwrap_or(usize::MAX);
    let history = history(view, None)?;
    let shown = history.into_iter().rev().take(wanted).map(|entry| {
        let changes = entry.changes.into_iter().map(|change| SettingChange {
            name: format!("{}/{}", change.target, change.option),
            previous_value: change.previous,
            new_value: change.new,
        });
        Revision {
            version: entry.version,
            stamp_ms: entry.time_ms,
            by: entry.by,
            name: entry.reset_to.map_or_else(String::new, |version| format!("reset to {version}")),
            changes: changes.collect(),
        }
    });
    Ok(answer_json(&shown.collect::<Vec<_>>()))
}

/// A value as `config dump` shows it, with Ceph's field names.
fn row(name: &str, target: &ConfigTarget, value: &str) -> Setting {
    let text = target.to_string();
    let (section, mask) = text.split_once('/').unwrap_or((&text, ""));
    let live = DeclaredOption::by_name(name).is_some_and(|option| option.takes == Takes::AtOnce);
    let [section, mask, name, value] = [section, mask, name, value].map(str::to_owned);
    Setting { section, mask, name, value, can_update_at_runtime: live }
}

fn option_names() -> impl Iterator<Item = &'static str> {
    DeclaredOption::all().filter(|option| check_in_map(option).is_ok()).map(|option| option.name)
}

fn check_in_map(option: &DeclaredOption) -> Result<()> {
    if option.scope == OptionScope::Gateways {
        return Err(Error::invalid(format!("the monitors do not store {}; use `ika s3 option`", option.name)));
    }
    Ok(())
}

fn option_by_name(name: &str) -> Result<DeclaredOption> {
    let name = name.replace(['-', ' '], "_");
    DeclaredOption::by_name(&name).ok_or_else(|| match nearest(&name, option_names()) {
        Some(other) => Error::invalid(format!("unknown option `{name}`; did you mean `{other}`?")),
        None => Error::invalid(format!("unknown option `{name}`; `config ls` lists the options")),
    })
}

/// Spells an OSD's name as the OSD does: `osd.00` becomes `osd.0`.
fn canonical_target(mut target: ConfigTarget) -> ConfigTarget {
    if let Who::Entity(entity) = &mut target.who
        && let Some(osd) = entity.osd_id()
    {
        *entity = EntityName::osd(osd);
    }
    target
}

/// The reason, if no daemon that `target` selects reads the option.
fn ineffective_target(spec: &DeclaredOption, target: &ConfigTarget) -> Option<String> {
    let OptionScope::Daemon(option) = spec.scope else { return None };
    let kind = match &target.who {
        Who::Global if target.mask.is_none() => return None,
        Who::Global => EntityKind::Osd,
        Who::Kind(kind) => *kind,
        Who::Entity(entity) => entity.kind,
    };
    if !option.readers().contains(&kind) {
        let readers: Vec<&str> = option.readers().iter().map(|kind| kind.name()).collect();
        return Some(format!("no {} reads the option; set it for {} or global", kind.name(), readers.join(", ")));
    }
    (target.mask.is_some() && kind != EntityKind::Osd).then(|| "a mask selects only OSDs".to_owned())
}

/// A typing mistake in a name must not become a setting that nobody ever follows.
fn check_target(view: &View<'_>, target: &ConfigTarget) -> Result<()> {
    let map = view.map.map();
    if let Who::Entity(entity) = &target.who {
        check_entity(map, entity)?;
    }
    match &target.mask {
        Some(Mask::Place { bucket_type, name: _ }) if map.crush.type_by_name(bucket_type).is_none() => {
            let types = map.crush.types().values().map(String::as_str).filter(|name| *name != "osd");
            let types: Vec<&str> = types.collect();
            Err(Error::invalid(format!("unknown bucket type `{bucket_type}`: expected one of {}", types.join(", "))))
        }
        _ => Ok(()),
    }
}

fn check_entity(map: &map::ClusterMap, entity: &EntityName) -> Result<()> {
    let exists = match entity.kind {
        EntityKind::Osd => entity.osd_id().is_some_and(|osd| map.osds.contains_key(&osd)),
        EntityKind::Mon => map.monitors.values().any(|monitor| monitor.name == entity.id),
        // Managers and clients come and go.
        EntityKind::Mgr | EntityKind::Client => true,
        // Clients of earlier releases could not decode a map that names an MDS.
        EntityKind::Mds => {
            return Err(Error::invalid(format!("{entity} takes its settings as flags of `ika mds run`")));
        }
    };
    if exists { Ok(()) } else { Err(Error::not_found(format!("{entity} does not exist"))) }
}

/// The daemon that a target names, or any of its kind; nothing for `global` and for masks, which name nobody in particular.
fn subject_of(view: &View<'_>, target: &ConfigTarget) -> Result<Option<ConfigSubject>> {
    let map = view.map.map();
    Ok(match (&target.who, &target.mask) {
        (Who::Entity(entity), None) => {
            check_entity(map, entity)?;
            Some(entity.osd_id().map_or_else(|| ConfigSubject::new(entity.clone()), |osd| map.config_subject(osd)))
        }
        (Who::Kind(kind), None) => Some(ConfigSubject::new(EntityName::new(*kind, ""))),
        _ => None,
    })
}

/// What the daemons that a mask selects have in common. `None` for a target without a mask.
fn masked_subject(map: &map::ClusterMap, target: &ConfigTarget) -> Option<ConfigSubject> {
    let mut subject = ConfigSubject::new(match &target.who {
        Who::Global => EntityName::new(EntityKind::Osd, ""),
        Who::Kind(kind) => EntityName::new(*kind, ""),
        Who::Entity(entity) => entity.clone(),
    });
    match target.mask.as_ref()? {
        Mask::Class(class) => subject.class = Some(class.clone()),
        Mask::Place { bucket_type, name } => {
            let ancestors = map.crush.item_by_name(name).map(|item| map.crush.location_of(item)).unwrap_or_default();
            subject.places = ancestors.into_iter().rev().chain([(bucket_type.clone(), name.clone())]).collect();
        }
    }
    Some(subject)
}

/// The changes that are remembered, those of a draft included, oldest first.
fn history(view: &View<'_>, draft: Option<&Draft>) -> Result<Vec<Remembered>> {
    let mut kept = view.state.keys().clone();
    for (key, value) in draft.into_iter().flat_map(Draft::planned_keys) {
        match value {
            Some(value) => kept.insert(key.clone(), value.clone()),
            None => kept.remove(key),
        };
    }
    kept.range(HISTORY_PREFIX.to_owned()..)
        .take_while(|(key, _)| key.starts_with(HISTORY_PREFIX))
        .map(|(key, value)| {
            serde_json::from_slice(value)
                .map_err(|error| Error::damaged(format!("cannot read stored key {key}: {error}")))
        })
        .collect()
}

/// What makes the second of the first.
fn differences(from: &Configuration, to: &Configuration) -> Vec<(String, ConfigTarget, Option<String>)> {
    let gone = from.iter().filter(|(option, target, _)| to.get(option, target).is_none());
    let gone = gone.map(|(option, target, _)| (option.to_owned(), target.clone(), None));
    let new = to.iter().filter(|(option, target, value)| from.get(option, target) != Some(*value));
    let new = new.map(|(option, target, value)| (option.to_owned(), target.clone(), Some(value.to_owned())));
    gone.chain(new).collect()
}
