//! Subvolume groups: a namespace for the names of subvolumes, with defaults for new ones (decision 0841).
//!
//! A group exists while it has a record or a subvolume. A restore or a mirror therefore needs to create no group.

use std::collections::BTreeSet;

use map::fs::{DEFAULT_GROUP, FileSystemEntry, FsMap, group_of, subvolume_name};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use types::{Error, ErrorCode, PoolId, Release, Result};

use super::{check_name, subvolumes};
use crate::{
    commands::{Arguments, CommandAnswer, Draft, View, answer_json, answer_status},
    model::{
        entry::{decode_versioned, encode_versioned},
        state::reserved::SUBVOLUME_GROUP_PREFIX,
    },
    planning::view::{check_room, pool_name},
};

/// The defaults for new subvolumes of a group. The order of the fields is part of the stored format.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Group {
    data_pool: Option<u64>,
    pub uid: u32,
    pub gid: u32,
}

impl Group {
    pub fn data_pool(self, entry: &FileSystemEntry) -> PoolId {
        let named = entry.data_pools.iter().find(|pool| Some(pool.0) == self.data_pool);
        *named.unwrap_or(&entry.data_pools[0])
    }
}

/// The id of a file system is never reused, unlike its name.
fn key(entry: &FileSystemEntry, group: &str) -> String {
    format!("{SUBVOLUME_GROUP_PREFIX}{}/{group}", entry.root)
}

fn recorded<'v>(view: &'v View<'_>, entry: &FileSystemEntry) -> impl Iterator<Item = &'v str> + use<'v> {
    let prefix = key(entry, "");
    view.state.keys().range(prefix.clone()..).map_while(move |(key, _)| key.strip_prefix(&prefix))
}

/// The groups of the subvolumes, with repetitions.
fn used<'m>(fs_map: &'m FsMap, entry: &FileSystemEntry) -> impl Iterator<Item = &'m str> + use<'m> {
    let volumes = fs_map.volumes_of(&entry.name).filter(|volume| !volume.is_removed);
    volumes.filter_map(|volume| group_of(volume.subvolume.as_deref()?).0)
}

/// The group that the argument `group_name` names, unless it is the default group.
pub(super) fn named(arguments: &Arguments) -> Option<&str> {
    arguments.text_if("group_name").filter(|name| !name.is_empty() && *name != DEFAULT_GROUP)
}

/// The name in the file system map of the subvolume that `sub_name` and `group_name` name.
pub(super) fn full_name(arguments: &Arguments) -> String {
    subvolume_name(named(arguments), arguments.text("sub_name"))
}

pub(super) fn check_gate(draft: &Draft) -> Result<()> {
    if draft.map().daemons_support(Release::SEVENTH) {
        return Ok(());
    }
    Err(Error::invalid(
        "subvolume groups need release 7 on all daemons; upgrade them and run `ika osd require-osd-release 7`",
    ))
}

/// The defaults of an existing group.
pub(super) fn find(view: &View<'_>, draft: Option<&Draft>, fs_map: &FsMap, arguments: &Arguments) -> Result<Group> {
    let entry = fs_map.file_system(arguments.text("vol_name"))?;
    let Some(name) = named(arguments) else { return Ok(Group::default()) };
    let key = key(entry, name);
    match draft.map_or(view.state.keys().get(&key), |draft| draft.key(view.state, &key)) {
        Some(bytes) => decode_versioned(bytes, "a subvolume group"),
        None if used(fs_map, entry).any(|group| group == name) => Ok(Group::default()),
        None => Err(Error::not_found(format!(
            "subvolume group `{name}` does not exist; create it with `ika fs subvolumegroup create {} {name}`",
            entry.name
        ))),
    }
}

/// Removes the groups of a file system that is being removed.
pub(super) fn remove_all(view: &View<'_>, draft: &mut Draft, entry: &FileSystemEntry) {
    let prefix = key(entry, "");
    let planned = Vec::from_iter(draft.planned_keys().keys().filter(|key| key.starts_with(&prefix)).cloned());
    recorded(view, entry).map(|name| key(entry, name)).chain(planned).for_each(|key| draft.set_key(key, None));
}

fn own_name(arguments: &Arguments) -> Result<&str> {
    named(arguments)
        .ok_or_else(|| Error::invalid(format!("`{DEFAULT_GROUP}` is the default group, which cannot change")))
}

pub(crate) fn create(view: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    check_gate(draft)?;
    let name = own_name(arguments)?;
    check_name("subvolume group", name)?;
    if arguments.text_if("size").map_or(Ok(0), subvolumes::parse_quota)? > 0 || arguments.text_if("mode").is_some() {
        return Err(Error::invalid(
            "a group is not a directory, so it has no size or mode; set them on its subvolumes",
        ));
    }
    let fs_map = FsMap::of(draft.map())?;
    let entry = fs_map.file_system(arguments.text("vol_name"))?;
    let key = key(entry, name);
    let stored = draft.key(view.state, &key).map(|bytes| decode_versioned::<Group>(bytes, "a subvolume group"));
    let (was_known, before) = (stored.is_some(), stored.transpose()?.unwrap_or_default());
    // Ceph: creating a group again changes the settings that are given.
    let group = Group {
        data_pool: subvolumes::named_pool(draft, entry, arguments)?.map(|pool| pool.0).or(before.data_pool),
        uid: arguments.small_integer_if("uid").unwrap_or(before.uid),
        gid: arguments.small_integer_if("gid").unwrap_or(before.gid),
    };
    let value = encode_versioned(&group);
    check_room(view, draft, &key, value.len())?;
    draft.set_key(key, Some(value.into()));
    Ok(answer_status(format!("subvolume group '{name}' {}", if was_known { "updated" } else { "created" })))
}

pub(crate) fn rm(view: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    let (name, fs_map) = (own_name(arguments)?, FsMap::of(draft.map())?);
    let entry = fs_map.file_system(arguments.text("vol_name"))?;
    if used(&fs_map, entry).any(|group| group == name) {
        return Err(Error::coded(
            ErrorCode::NotEmpty,
            format!("subvolume group '{name}' has subvolumes; `ika fs subvolume ls {} {name}` lists them", entry.name),
        ));
    }
    match draft.key(view.state, &key(entry, name)) {
        Some(_) => draft.set_key(key(entry, name), None),
        None if arguments.is_confirmed("force") => {
            return Ok(answer_status(format!("subvolume group '{name}' does not exist")));
        }
        None => return Err(Error::not_found(format!("subvolume group `{name}` does not exist"))),
    }
    Ok(answer_status(format!("subvolume group '{name}' removed")))
}

pub(crate) fn ls(view: &View<'_>, arguments: &Arguments) -> Result<CommandAnswer> {
    let fs_map = FsMap::of(view.map.map())?;
    let entry = fs_map.file_system(arguments.text("vol_name"))?;
    let names: BTreeSet<&str> = recorded(view, entry).chain(used(&fs_map, entry)).collect();
    Ok(answer_json(&names.into_iter().map(|name| json!({ "name": name })).collect::<Value>()))
}

pub(crate) fn info(view: &View<'_>, arguments: &Arguments) -> Result<CommandAnswer> {
    let map = view.map.map();
    let fs_map = FsMap::of(map)?;
    let (group, entry) = (find(view, None, &fs_map, arguments)?, fs_map.file_system(arguments.text("vol_name"))?);
    let sizes = subvolumes::of_group(&fs_map, arguments).map(|volume| subvolumes::used_bytes(view, &fs_map, volume));
    Ok(answer_json(&json!({
        "bytes_used": sizes.sum::<Option<u64>>(),
        "bytes_quota": "infinite",
        "bytes_pcent": "undefined",
        "data_pool": pool_name(map, group.data_pool(entry)),
        "uid": group.uid,
        "gid": group.gid,
        "mon_addrs": map.monitor_addresses().collect::<Vec<_>>(),
    })))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_bytes_are_fixed() {
        assert_eq!(encode_versioned(&Group { data_pool: Some(3), uid: 4, gid: 5 }), b"\x01\x01\x01\x03\x04\x05");
    }
}
