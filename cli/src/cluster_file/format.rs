//! The TOML form of a cluster file. It groups hosts and has defaults, which a [`Description`] spells out for each host.

use std::{collections::BTreeMap, path::PathBuf};

use client::{
    Error, Result,
    records::cluster_file::{Description, Host, Pool, Roles},
};
use serde::{Deserialize, Serialize};
use toml::Spanned;

#[derive(Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct File {
    goal: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    locations: Vec<String>,
    defaults: Option<Spanned<Group>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    hosts: Vec<Spanned<Group>>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pools: BTreeMap<String, Pool>,
}

/// Hosts that are alike.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Group {
    names: Vec<Spanned<String>>,
    location: Option<String>,
    roles: Option<Roles>,
    devices: Option<Vec<PathBuf>>,
    db_device: Option<PathBuf>,
    encrypt: Option<bool>,
    device_class: Option<String>,
}

impl Group {
    fn host(&self, defaults: &Self) -> Host {
        let (own, defaults, mut host) = (self.clone(), defaults.clone(), Host::default());
        host.location = own.location.or(defaults.location);
        host.entry.roles = own.roles.or(defaults.roles);
        host.entry.devices = own.devices.or(defaults.devices).unwrap_or_default();
        host.entry.db_device = own.db_device.or(defaults.db_device);
        host.entry.encrypt = own.encrypt.or(defaults.encrypt).unwrap_or_default();
        host.entry.device_class = own.device_class.or(defaults.device_class);
        host
    }

    fn without_names(Host { location, entry, .. }: Host) -> Self {
        Self {
            names: Vec::new(),
            location,
            roles: entry.roles,
            devices: Some(entry.devices).filter(|devices| !devices.is_empty()),
            db_device: entry.db_device,
            encrypt: entry.encrypt.then_some(true),
            device_class: entry.device_class,
        }
    }
}

pub(super) fn decode(text: &str) -> Result<Description> {
    let at = |offset: usize, cause: &str| {
        let line = 1 + text.bytes().take(offset).filter(|byte| *byte == b'\n').count();
        Error::invalid(format!("line {line}: {cause}"))
    };
    let file: File = toml::from_str(text).map_err(|error| match error.span() {
        Some(span) => at(span.start, error.message()),
        None => Error::invalid(error.message()),
    })?;
    let defaults = file.defaults.map(Spanned::into_inner).unwrap_or_default();
    if let Some(name) = defaults.names.first() {
        return Err(at(name.span().start, "`names` belongs in a table [[hosts]], and not in [defaults]"));
    }
    let mut description = Description::default();
    (description.goal, description.locations, description.pools) = (file.goal, file.locations, file.pools);
    for group in &file.hosts {
        if group.get_ref().names.is_empty() {
            return Err(at(group.span().start, "this table [[hosts]] has no `names`"));
        }
        let host = group.get_ref().host(&defaults);
        for name in &group.get_ref().names {
            if description.hosts.insert(name.get_ref().clone(), host.clone()).is_some() {
                return Err(at(name.span().start, &format!("host {} is listed twice", name.get_ref())));
            }
        }
    }
    if description == Description::default() {
        return Err(Error::invalid("it describes nothing: expected `goal`, `locations`, [[hosts]] or [pools.NAME]"));
    }
    Ok(description)
}

pub(super) fn encode(description: Description) -> Result<String> {
    let mut groups: Vec<(Group, Vec<Spanned<String>>)> = Vec::new();
    for (name, host) in description.hosts {
        let (group, name) = (Group::without_names(host), Spanned::new(0..0, name));
        match groups.iter_mut().find(|(other, _)| *other == group) {
            Some((_, names)) => names.push(name),
            None => groups.push((group, vec![name])),
        }
    }
    groups.sort_by(|(left, _), (right, _)| left.location.cmp(&right.location));
    let hosts = groups.into_iter().map(|(group, names)| Spanned::new(0..0, Group { names, ..group })).collect();
    let Description { goal, locations, pools, .. } = description;
    toml::to_string(&File { goal, locations, defaults: None, hosts, pools })
        .map_err(|error| Error::internal(format!("cannot write the cluster file: {error}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn example() -> &'static str {
        let page = include_str!("../../../docs/operating/machine-room.md");
        page.split("```toml\n").nth(1).unwrap().split("```").next().unwrap()
    }

    #[test]
    fn the_example_of_the_manual_survives_an_export_a_bom_and_crlf() {
        let description = decode(example()).unwrap();
        let roles = |host: &str| description.hosts[host].entry.roles.as_ref().unwrap().to_string();
        assert_eq!((description.hosts.len(), roles("a1"), roles("c4")), (12, "auto".to_owned(), "osd".to_owned()));
        assert_eq!(decode(&encode(description.clone()).unwrap()).unwrap(), description);
        let windows = format!("\u{feff}{}", example().replace('\n', "\r\n"));
        assert_eq!(decode(&types::decode_text(windows.as_bytes()).unwrap()).unwrap(), description);
    }

    #[test]
    fn a_mistake_is_named_with_its_line() {
        for (text, cause) in [
            ("\ngaol = 'rack'", "line 2: unknown field `gaol`"),
            ("[[hosts]]\nnames = ['a']\nrack = 'r1'", "line 3: unknown field `rack`"),
            ("[pools.p]\n\nreplicas = 3", "line 3: unknown field `replicas`"),
            ("[pools.p]\nsize = -1", "line 2: invalid value"),
            ("[pools.p]\nmax_bytes = []", "line 2: expected a string"),
            ("[[hosts]]\nnames = ['a']\nroles = ['monitor']", "line 3: invalid role `monitor`"),
            ("[[hosts]]\nnames = ['a']\nroles = ['auto', 's3']", "line 3: invalid role `auto`"),
            ("[[hosts]]\nnames = ['a']\n[[hosts]]\nnames = ['b', 'a']", "line 4: host a is listed twice"),
            ("\n[[hosts]]\nlocation = 'rack=r1'", "line 2: this table [[hosts]] has no `names`"),
            ("[defaults]\nnames = ['a']", "line 2: `names` belongs"),
            ("goal = 'rack'\ngoal = 'host'", "line 2: duplicate key"),
            ("# only a comment", "describes nothing"),
        ] {
            let error = decode(text).unwrap_err().message;
            assert!(error.contains(cause), "{text}: {error}");
        }
    }
}
