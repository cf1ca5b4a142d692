//! Commands about erasure code profiles.

use map::ClusterMap;
use types::{Error, Release, Result};

use super::{
    Arguments, CommandAnswer, Draft, View, answer_status, reply,
    table::{CONFIRM, FORCE},
};
use crate::{
    model::hierarchy,
    planning::erasure_profiles::{DEFAULT, FAILURE_DOMAIN, OSDS_PER_DOMAIN, Profile, all, check_gate, store, stored},
};

fn user<'m>(map: &'m ClusterMap, name: &str) -> Option<&'m str> {
    map.pools.values().find(|pool| pool.erasure_profile() == Some(name)).map(|pool| pool.name.as_str())
}

pub(crate) fn set(_: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    let (map, name) = (draft.map(), arguments.text("name"));
    check_gate(map)?;
    hierarchy::check_bucket_name(name).map_err(|_| {
        Error::invalid(format!("invalid profile name `{name}`: expected letters, digits, `-`, `_` and `.`"))
    })?;
    let existing = all(map)?.remove(name);
    let mut profile = Profile::defaults(map);
    // The default depends on the number of hosts, but repeating a command must not conflict with its first run.
    profile.0.extend(existing.iter().map(|old| (FAILURE_DOMAIN.to_owned(), old.value(FAILURE_DOMAIN).to_owned())));
    arguments.words("profile").iter().try_for_each(|setting| profile.set(setting))?;
    let (layout, grouping) = (profile.layout()?, profile.grouping()?);
    if grouping.is_some() && !map.daemons_support(Release::FOURTH) {
        return Err(Error::invalid(format!(
            "{OSDS_PER_DOMAIN} needs release 4 on all daemons; upgrade them and run `ika osd require-osd-release 4`"
        )));
    }
    if map.crush.type_by_name(profile.value(FAILURE_DOMAIN)).is_none() {
        let types: Vec<&str> = map.crush.types().values().map(String::as_str).collect();
        let value = profile.value(FAILURE_DOMAIN);
        return Err(Error::invalid(format!(
            "invalid {FAILURE_DOMAIN} `{value}`: expected one of {}",
            types.join(", ")
        )));
    }
    if existing.is_some_and(|existing| existing != profile) {
        if !arguments.is_confirmed(FORCE.name) {
            return Err(Error::exists(format!(
                "erasure code profile `{name}` exists with other settings; add --force to replace it"
            )));
        }
        if let Some(pool) = user(map, name).filter(|_| !arguments.is_confirmed(CONFIRM.name)) {
            return Err(Error::invalid(format!(
                "pool '{pool}' was created from profile `{name}` and keeps its code and rule, so the profile would no \
                 longer describe it; add --yes-i-really-mean-it"
            )));
        }
    }
    let defect = profile.defect(map, name, layout.data_shards + layout.parity_shards);
    let warning = defect.map(|defect| format!("; warning: the cluster cannot place it yet: {defect}"));
    let note = match grouping {
        Some((_, each)) if u32::from(each) == layout.parity_shards => {
            "; with the default min_size, writes stop while one failure domain is down"
        }
        _ => "",
    };
    let ignored = profile.describe_ignored().unwrap_or_default();
    store(draft, name, Some(profile))?;
    Ok(answer_status(format!("set erasure code profile {name}{note}{ignored}{}", warning.unwrap_or_default())))
}

pub(crate) fn get(view: &View<'_>, arguments: &Arguments) -> Result<CommandAnswer> {
    reply("", &Profile::by_name(view.map, arguments.text("name"))?)
}

pub(crate) fn ls(view: &View<'_>, _: &Arguments) -> Result<CommandAnswer> {
    reply("", &all(view.map)?.into_keys().collect::<Vec<_>>())
}

pub(crate) fn rm(_: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    let name = arguments.text("name");
    if let Some(pool) = user(draft.map(), name) {
        return Err(Error::coded(
            types::ErrorCode::Busy,
            format!("erasure code profile `{name}` is in use by pool '{pool}'"),
        ));
    }
    let status = match (name, stored(draft.map())?.contains_key(name)) {
        (DEFAULT, _) => format!("reset erasure code profile {name}"),
        (_, true) => format!("removed erasure code profile {name}"),
        (_, false) => format!("erasure code profile {name} does not exist"),
    };
    store(draft, name, None)?;
    Ok(answer_status(status))
}
