//! Subvolumes: volumes with their own quota, snapshots, RADOS namespace and owner.

use map::fs::{DEFAULT_GROUP, FileSystemEntry, FsMap, NAME_BYTES_MAX, Volume, VolumeId, group_of};
use serde_json::{Value, json};
use types::{Error, ErrorCode, ErrorKind, PoolId, Release, Result, parse_size};
use wire::{VolumeReport, VolumeState};

use super::{access, add_volume, check_name, groups};
use crate::{
    commands::{Arguments, CommandAnswer, Draft, View, answer_json, answer_status},
    planning::{
        fs_overview::Overview,
        mds,
        view::{pool_by_name, pool_name},
    },
};

/// A size, or `inf` for no limit, which is stored as zero.
pub(super) fn parse_quota(text: &str) -> Result<u64> {
    if matches!(text, "inf" | "infinite") { Ok(0) } else { parse_size(text) }
}

/// Changes the setting `nowsync` of a volume to `true` or `false`.
pub(super) fn set_deferral(fs_map: &FsMap, draft: &mut Draft, volume: VolumeId, text: &str) -> Result<()> {
    let defers: bool =
        text.parse().map_err(|_| Error::invalid(format!("invalid nowsync `{text}`: expected true or false")))?;
    if defers && !draft.map().daemons_support(Release::FIFTH) {
        return Err(Error::invalid(
            "the setting nowsync needs release 5 on all daemons; upgrade them and run `ika osd require-osd-release 5`",
        ));
    }
    let change = fs_map.set_deferral(draft.map(), volume, defers)?;
    draft.change(change)
}

fn named<'m>(fs_map: &'m FsMap, arguments: &Arguments) -> Result<&'m Volume> {
    fs_map.subvolume(arguments.text("vol_name"), &groups::full_name(arguments))
}

/// The subvolumes of the group that the arguments name.
pub(super) fn of_group<'m>(fs_map: &'m FsMap, arguments: &'m Arguments) -> impl Iterator<Item = &'m Volume> {
    let is_member = |name: &String| group_of(name).0 == groups::named(arguments);
    let volumes = fs_map.volumes_of(arguments.text("vol_name"));
    volumes.filter(move |volume| !volume.is_removed && volume.subvolume.as_ref().is_some_and(is_member))
}

/// The data pool that the argument `pool_layout` names.
pub(super) fn named_pool(draft: &Draft, entry: &FileSystemEntry, arguments: &Arguments) -> Result<Option<PoolId>> {
    let Some(pool) = arguments.text_if("pool_layout") else { return Ok(None) };
    let (id, file_system) = (pool_by_name(draft.map(), pool)?.id, &entry.name);
    if !entry.data_pools.contains(&id) {
        return Err(Error::invalid(format!(
            "pool '{pool}' is not a data pool of '{file_system}'; run `ika fs add_data_pool {file_system} {pool}`"
        )));
    }
    Ok(Some(id))
}

fn check_full_name(draft: &Draft, full_name: &str) -> Result<()> {
    let (group, name) = group_of(full_name);
    check_name("subvolume", name)?;
    let Some(group) = group else { return Ok(()) };
    groups::check_gate(draft)?;
    check_name("subvolume group", group)?;
    if group.is_empty() || name.is_empty() || group == DEFAULT_GROUP || full_name.len() > NAME_BYTES_MAX {
        return Err(Error::invalid(format!(
            "invalid subvolume name `{full_name}`: expected NAME or GROUP+NAME, with up to {NAME_BYTES_MAX} characters"
        )));
    }
    Ok(())
}

pub(super) fn used_bytes(view: &View<'_>, fs_map: &FsMap, volume: &Volume) -> Option<u64> {
    active_report(view, fs_map, volume).map(|report| report.used_bytes)
}

/// The owner's report, if the statistics in it are complete.
fn active_report<'v>(view: &View<'v>, fs_map: &FsMap, volume: &Volume) -> Option<&'v VolumeReport> {
    view.memory.mds.reports(fs_map).remove(&volume.id).filter(|report| report.state == VolumeState::Active)
}

/// Whether a running MDS is about to report the volume as active. The client repeats a command until then.
fn is_starting(view: &View<'_>, volume: &Volume) -> Result<bool> {
    Ok(matches!(Overview::of(view)?.state(volume), "replay" | "reconnect" | "unknown"))
}

fn quota_json(volume: &Volume) -> Value {
    if volume.quota_bytes == 0 { json!("infinite") } else { json!(volume.quota_bytes) }
}

fn percent(volume: &Volume, used_bytes: Option<u64>) -> String {
    let hundredths = used_bytes.and_then(|used| (u128::from(used) * 10_000).checked_div(volume.quota_bytes.into()));
    hundredths.map_or_else(|| "undefined".to_owned(), |share| format!("{}.{:02}", share / 100, share % 100))
}

pub(crate) fn create(view: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    let (file_system, name) = (arguments.text("vol_name"), &groups::full_name(arguments));
    check_full_name(draft, name)?;
    let mut fs_map = FsMap::of(draft.map())?;
    let (entry, group) =
        (fs_map.file_system(file_system)?.clone(), groups::find(view, Some(draft), &fs_map, arguments)?);
    if fs_map.subvolume(file_system, name).is_ok() {
        return Ok(answer_status(format!("subvolume '{name}' already exists; its settings are unchanged")));
    }
    let volume = add_volume(&mut fs_map, file_system, draft.time.now_ms())?;
    volume.subvolume = Some(name.to_owned());
    volume.quota_bytes = arguments.text_if("size").map_or(Ok(0), parse_quota)?;
    volume.uid = arguments.small_integer_if("uid").unwrap_or(group.uid);
    volume.gid = arguments.small_integer_if("gid").unwrap_or(group.gid);
    if let Some(text) = arguments.text_if("mode") {
        volume.mode = u32::from_str_radix(text, 8)
            .ok()
            .filter(|mode| *mode <= 0o7777)
            .ok_or_else(|| Error::invalid(format!("invalid mode `{text}`: expected octal digits such as 755")))?;
    }
    volume.data_pool = named_pool(draft, &entry, arguments)?.unwrap_or(group.data_pool(&entry));
    let id = volume.id;
    if arguments.is_confirmed("nowsync") {
        set_deferral(&fs_map, draft, id, "true")?;
    }
    mds::store(fs_map, draft)?;
    Ok(answer_status(format!("subvolume '{name}' created")))
}

pub(crate) fn set(_: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    let fs_map = FsMap::of(draft.map())?;
    let text = arguments.text("val");
    set_deferral(&fs_map, draft, named(&fs_map, arguments)?.id, text)?;
    Ok(answer_status(format!("set subvolume '{}' nowsync to {text}", arguments.text("sub_name"))))
}

pub(crate) fn rm(view: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    let name = arguments.text("sub_name");
    let mut fs_map = FsMap::of(draft.map())?;
    let volume = match named(&fs_map, arguments) {
        Err(error) if error.kind == ErrorKind::NotFound && arguments.is_confirmed("force") => {
            return Ok(answer_status(format!("subvolume '{name}' does not exist")));
        }
        found => found?.clone(),
    };
    let was_ever_served = volume.barrier.0 > 0;
    if was_ever_served && !arguments.is_confirmed("yes_i_really_mean_it") {
        let advice = "add --yes-i-really-mean-it to remove it with all its snapshots";
        match active_report(view, &fs_map, &volume).map(|report| report.snapshots) {
            Some(0) => {}
            Some(_) => {
                return Err(Error::coded(ErrorCode::NotEmpty, format!("subvolume '{name}' has snapshots; {advice}")));
            }
            None if is_starting(view, &volume)? => {
                return Err(Error::retry(format!("subvolume '{name}' is not active yet; wait, or {advice}")));
            }
            None => {
                return Err(Error::invalid(format!(
                    "subvolume '{name}' is not active, so it is unknown whether it has snapshots; try again, or {advice}"
                )));
            }
        }
    }
    access::revoke_from_all(view, draft, &volume.file_system, Some(&volume))?;
    if was_ever_served {
        fs_map.volumes.insert(volume.id, Volume { is_removed: true, ..volume });
    } else {
        fs_map.volumes.remove(&volume.id);
    }
    mds::store(fs_map, draft)?;
    Ok(answer_status(format!("subvolume '{name}' removed; its objects are deleted in the background")))
}

pub(crate) fn resize(view: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    let mut fs_map = FsMap::of(draft.map())?;
    let volume = Volume { quota_bytes: parse_quota(arguments.text("new_size"))?, ..named(&fs_map, arguments)?.clone() };
    let used = used_bytes(view, &fs_map, &volume);
    let was_ever_served = volume.barrier.0 > 0;
    if arguments.is_confirmed("no_shrink") && volume.quota_bytes > 0 && was_ever_served {
        let used = match used {
            Some(used) => used,
            None if is_starting(view, &volume)? => {
                return Err(Error::retry("the subvolume is not active yet, so its usage is unknown"));
            }
            None => return Err(Error::invalid("the subvolume is not active, so its usage is unknown")),
        };
        if volume.quota_bytes < used {
            let size = volume.quota_bytes;
            return Err(Error::invalid(format!("the new size of {size} bytes is less than the {used} bytes in use")));
        }
    }
    let reply = json!([
        { "bytes_used": used },
        { "bytes_quota": volume.quota_bytes },
        { "bytes_pcent": percent(&volume, used) },
    ]);
    fs_map.volumes.insert(volume.id, volume);
    mds::store(fs_map, draft)?;
    Ok(answer_json(&reply))
}

pub(crate) fn ls(view: &View<'_>, arguments: &Arguments) -> Result<CommandAnswer> {
    let fs_map = FsMap::of(view.map.map())?;
    groups::find(view, None, &fs_map, arguments)?;
    let mut names: Vec<&str> =
        of_group(&fs_map, arguments).filter_map(|volume| Some(group_of(volume.subvolume.as_ref()?).1)).collect();
    names.sort_unstable();
    Ok(answer_json(&names.into_iter().map(|name| json!({ "name": name })).collect::<Value>()))
}

pub(crate) fn getpath(view: &View<'_>, arguments: &Arguments) -> Result<CommandAnswer> {
    Ok(answer_json(&json!(named(&FsMap::of(view.map.map())?, arguments)?.path())))
}

pub(crate) fn info(view: &View<'_>, arguments: &Arguments) -> Result<CommandAnswer> {
    let map = view.map.map();
    let fs_map = FsMap::of(map)?;
    let volume = named(&fs_map, arguments)?;
    let used = used_bytes(view, &fs_map, volume);
    Ok(answer_json(&json!({
        "type": "subvolume",
        "state": "complete",
        "path": volume.path(),
        "created_at": map::views::timestamp(volume.created_ms),
        "bytes_used": used,
        "bytes_quota": quota_json(volume),
        "bytes_pcent": percent(volume, used),
        "data_pool": pool_name(map, volume.data_pool),
        "pool_namespace": volume.namespace(),
        "mon_addrs": map.monitor_addresses().collect::<Vec<_>>(),
        "mds": volume.owner,
        "nowsync": volume.defers_metadata(map)?,
    })))
}
