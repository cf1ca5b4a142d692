//! File systems: creation, removal, settings and pools. Ceph's `fs volume` commands act on a whole file system.

pub(super) mod access;
pub(super) mod groups;
pub(super) mod nfs;
pub(super) mod status;
pub(super) mod subvolumes;

use std::sync::Arc;

use bytes::Bytes;
use map::{
    Change, ClusterMap, Pool, PoolKind,
    fs::{FILE_SYSTEMS_MAX, FileSystemEntry, FsMap, NAME_BYTES_MAX, VOLUMES_MAX, Volume, VolumeId},
};
use replies::fs::FileSystem;
use serde_json::{Value, json};
use types::{Epoch, Error, PoolId, Release, Result};
use wire::{CommandId, CommandRequest};

use super::{Arguments, CommandAnswer, Draft, View, answer_json, answer_status, parse, pool};
use crate::planning::{
    mds::{self, DAEMONS_MAX},
    view::{pool_by_name, pool_name},
};

/// The application tag of a file system's pools. OSD capabilities select the data pools by it.
const APPLICATION: &str = "cephfs";
/// Maximum number of data pools of one file system.
const DATA_POOLS_MAX: usize = 16;
/// PGs of a new metadata pool. The autoscaler adds more when they are needed.
const METADATA_PG_NUM: u32 = 8;

fn check_name(what: &str, name: &str) -> Result<()> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    if name.len() <= NAME_BYTES_MAX && name.bytes().all(is_allowed) && !name.starts_with(['.', '-']) {
        return Ok(());
    }
    Err(Error::invalid(format!(
        "invalid {what} name `{name}`: expected up to {NAME_BYTES_MAX} letters, digits, `-`, `_` and `.`, not beginning \
         with `.` or `-`"
    )))
}

/// Refuses what a daemon of an earlier release cannot handle.
pub(super) fn check_gate(map: &ClusterMap) -> Result<()> {
    if map.daemons_support(Release::THIRD) {
        return Ok(());
    }
    Err(Error::invalid(format!(
        "file systems need release 3 on all daemons, but require_osd_release is {}; upgrade them and run \
         `ika osd require-osd-release 3`",
        map.require_osd_release
    )))
}

/// Refuses a pool that a file system uses.
pub(super) fn check_pool_unused(map: &ClusterMap, pool: PoolId) -> Result<()> {
    match FsMap::of(map)?.user_of(pool) {
        Some(user) => {
            Err(Error::invalid(format!("pool '{}' is in use by file system '{}'", pool_name(map, pool), user.name)))
        }
        None => Ok(()),
    }
}

/// Tags a pool as the `metadata` or `data` pool of a file system.
fn claim_pool(draft: &mut Draft, name: &str, role: &str, file_system: &str, arguments: &Arguments) -> Result<PoolId> {
    let mut pool = Pool::clone(pool_by_name(draft.map(), name)?);
    check_pool_unused(draft.map(), pool.id)?;
    if role == "metadata" && pool.kind != PoolKind::Replicated {
        return Err(Error::invalid(format!("invalid metadata pool `{name}`: expected a replicated pool")));
    }
    if pool.flags.contains(map::PoolFlags::POOL_SNAPSHOTS) {
        return Err(Error::invalid(format!(
            "pool '{name}' has had pool snapshots, which exclude file system snapshots"
        )));
    }
    if let Some(other) = pool.applications.keys().find(|application| *application != APPLICATION)
        && !arguments.is_confirmed("force")
    {
        return Err(Error::invalid(format!(
            "pool '{name}' is used by the application {other}; add --force to share it"
        )));
    }
    pool.applications.insert(APPLICATION.to_owned(), [(role.to_owned(), file_system.to_owned())].into());
    let id = pool.id;
    draft.change(Change::PoolSet(Arc::new(pool))).map(|()| id)
}

/// Adds a volume with default settings, and returns it for the caller to adjust.
fn add_volume<'m>(fs_map: &'m mut FsMap, file_system: &str, created_ms: u64) -> Result<&'m mut Volume> {
    if fs_map.volumes.len() >= VOLUMES_MAX {
        return Err(Error::full(format!("the limit of {VOLUMES_MAX} volumes is reached")));
    }
    let (id, entry) = (fs_map.volume_next, fs_map.file_system(file_system)?);
    let volume = Volume {
        id,
        file_system: file_system.to_owned(),
        subvolume: None,
        metadata_pool: entry.metadata_pool,
        data_pool: entry.data_pools[0],
        quota_bytes: 0,
        uid: 0,
        gid: 0,
        mode: 0o755,
        created_ms,
        is_removed: false,
        owner: None,
        barrier: Epoch::ZERO,
    };
    fs_map.volume_next = VolumeId(id.0 + 1);
    Ok(fs_map.volumes.entry(id).or_insert(volume))
}

fn add_file_system(
    draft: &mut Draft,
    name: &str,
    [metadata, data]: [&str; 2],
    owner: (u32, u32),
    arguments: &Arguments,
) -> Result<()> {
    let mut fs_map = FsMap::of(draft.map())?;
    if fs_map.file_systems.len() >= FILE_SYSTEMS_MAX {
        return Err(Error::full(format!("the limit of {FILE_SYSTEMS_MAX} file systems is reached")));
    }
    if metadata == data {
        return Err(Error::invalid(
            "the metadata pool and the data pool must differ, because clients write the data pool",
        ));
    }
    let entry = FileSystemEntry {
        name: name.to_owned(),
        root: fs_map.volume_next,
        metadata_pool: claim_pool(draft, metadata, "metadata", name, arguments)?,
        data_pools: vec![claim_pool(draft, data, "data", name, arguments)?],
        max_mds: 1,
        standby_count_wanted: 0,
        created_ms: draft.time.now_ms(),
    };
    fs_map.file_systems.insert(name.to_owned(), entry);
    let root = add_volume(&mut fs_map, name, draft.time.now_ms())?;
    (root.uid, root.gid) = owner;
    mds::store(fs_map, draft)
}

/// The arguments of another command, for a command that consists of several.
fn arguments_of(line: String) -> Result<Arguments> {
    let id = CommandId { asker: 0, sequence: 0 };
    parse(&CommandRequest { id, prefix: line, arguments: [].into(), input: Bytes::new() }).map(|(_, parsed)| parsed)
}

pub(super) fn volume_create(view: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    let name = arguments.text("name");
    check_gate(draft.map())?;
    check_name("file system", name)?;
    let [uid, gid]: [Option<u32>; 2] = ["uid", "gid"].map(|name| arguments.small_integer_if(name));
    let fs_map = FsMap::of(draft.map())?;
    if fs_map.file_systems.contains_key(name) {
        let root = fs_map.resolve(name, "/")?.0;
        if uid.is_some_and(|uid| uid != root.uid) || gid.is_some_and(|gid| gid != root.gid) {
            return Err(Error::exists(format!(
                "file system '{name}' was created for the owner {}:{}; change the owner with chown on a mount",
                root.uid, root.gid
            )));
        }
        return Ok(answer_status(format!("file system '{name}' already exists")));
    }
    let mut pool_for = |argument: &str, suffix: &str, pg_num: u32| -> Result<String> {
        if let Some(given) = arguments.text_if(argument) {
            return Ok(given.to_owned());
        }
        let pool = format!("{APPLICATION}.{name}.{suffix}");
        pool::create(view, draft, &arguments_of(format!("osd pool create {pool} {pg_num}"))?).map(|_| pool)
    };
    let default = view.settings.pool_default_pg_num();
    let metadata = pool_for("meta_pool", "meta", METADATA_PG_NUM.min(default))?;
    let data = pool_for("data_pool", "data", default)?;
    add_file_system(draft, name, [&metadata, &data], (uid.unwrap_or(0), gid.unwrap_or(0)), arguments)?;
    let has_server = view.memory.mds.alive(view.now, view.map.map()).next().is_some();
    let advice = if has_server {
        ""
    } else {
        "; no metadata server runs yet: a managed host with the role `mds` starts one, or run `ika mds run`"
    };
    Ok(answer_status(format!("file system '{name}' created{advice}")))
}

pub(super) fn new(_: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    let (name, metadata, data) = (arguments.text("fs_name"), arguments.text("metadata"), arguments.text("data"));
    check_gate(draft.map())?;
    check_name("file system", name)?;
    let pools = (pool_by_name(draft.map(), metadata)?.id, pool_by_name(draft.map(), data)?.id);
    match FsMap::of(draft.map())?.file_systems.get(name) {
        Some(entry) if (entry.metadata_pool, entry.data_pools[0]) == pools => {
            Ok(answer_status(format!("file system '{name}' already exists")))
        }
        Some(_) => Err(Error::exists(format!("file system '{name}' already exists with other pools"))),
        None => {
            add_file_system(draft, name, [metadata, data], (0, 0), arguments)?;
            Ok(answer_status(format!("new fs with metadata pool {} and data pool {}", pools.0, pools.1)))
        }
    }
}

/// Removes the file system with its pools. A pool that another application shares cannot be removed this way.
pub(super) fn volume_rm(view: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    let name = arguments.text("vol_name");
    let mut fs_map = FsMap::of(draft.map())?;
    let Some(entry) = fs_map.file_systems.remove(name) else {
        return Ok(answer_status(format!("file system '{name}' does not exist")));
    };
    let ids = std::iter::once(&entry.metadata_pool).chain(&entry.data_pools);
    let pools: Vec<Arc<Pool>> = ids.filter_map(|id| draft.map().pools.get(id).cloned()).collect();
    let names = pools.iter().map(|pool| pool.name.as_str()).collect::<Vec<_>>().join(", ");
    if !arguments.is_confirmed("yes_i_really_mean_it") {
        return Err(Error::invalid(format!(
            "this permanently destroys all files of '{name}' and removes the pools {names}; add --yes-i-really-mean-it"
        )));
    }
    for pool in &pools {
        if let Some(other) = pool.applications.keys().find(|application| *application != APPLICATION) {
            return Err(Error::invalid(format!(
                "pool '{0}' is shared with the application {other}; if its data may be destroyed too, run \
                 `ika osd pool application disable {0} {other}` first",
                pool.name
            )));
        }
    }
    fs_map.volumes.retain(|_, volume| volume.file_system != name);
    mds::store(fs_map, draft)?;
    access::revoke_from_all(view, draft, name, None)?;
    groups::remove_all(view, draft, &entry);
    for pool in &pools {
        let line = format!("osd pool rm --pool={0} --pool2={0} --yes-i-really-really-mean-it", pool.name);
        pool::rm(view, draft, &arguments_of(line)?)?;
    }
    Ok(answer_status(format!("file system '{name}' and its pools {names} removed")))
}

pub(super) fn add_data_pool(_: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    let (name, pool) = (arguments.text("fs_name"), arguments.text("pool"));
    let mut fs_map = FsMap::of(draft.map())?;
    let mut entry = fs_map.file_system(name)?.clone();
    if entry.data_pools.contains(&pool_by_name(draft.map(), pool)?.id) {
        return Ok(answer_status(format!("pool '{pool}' is already a data pool of '{name}'")));
    }
    if entry.data_pools.len() >= DATA_POOLS_MAX {
        return Err(Error::full(format!("a file system can have at most {DATA_POOLS_MAX} data pools")));
    }
    entry.data_pools.push(claim_pool(draft, pool, "data", name, arguments)?);
    fs_map.file_systems.insert(name.to_owned(), entry);
    mds::store(fs_map, draft)?;
    Ok(answer_status(format!("added data pool '{pool}' to '{name}'")))
}

pub(super) fn set(_: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    let (name, setting, text) = (arguments.text("fs_name"), arguments.text("var"), arguments.text("val"));
    let mut fs_map = FsMap::of(draft.map())?;
    let mut entry = fs_map.file_system(name)?.clone();
    let count = |min: u32| {
        text.parse().ok().filter(|count: &u32| *count >= min && *count as usize <= DAEMONS_MAX).ok_or_else(|| {
            Error::invalid(format!("invalid {setting} `{text}`: expected an integer from {min} to {DAEMONS_MAX}"))
        })
    };
    match setting {
        "max_mds" => entry.max_mds = count(1)?,
        "standby_count_wanted" => entry.standby_count_wanted = count(0)?,
        "nowsync" => subvolumes::set_deferral(&fs_map, draft, entry.root, text)?,
        _ => {
            let quota_bytes = subvolumes::parse_quota(text)?;
            fs_map.volumes.entry(entry.root).and_modify(|root| root.quota_bytes = quota_bytes);
        }
    }
    fs_map.file_systems.insert(name.to_owned(), entry);
    mds::store(fs_map, draft)?;
    Ok(answer_status(format!("set file system '{name}' {setting} to {text}")))
}

pub(super) fn mds_fail(_: &View<'_>, draft: &mut Draft, arguments: &Arguments) -> Result<CommandAnswer> {
    let given = arguments.text("role_or_gid");
    let name = given.strip_prefix("mds.").unwrap_or(given);
    let mut fs_map = FsMap::of(draft.map())?;
    if !fs_map.daemons.contains_key(name) {
        return Err(Error::not_found(format!("mds.{name} owns no volume; `ika fs status` lists the active MDS")));
    }
    mds::fence(&mut fs_map, draft, name)?;
    mds::store(fs_map, draft)?;
    Ok(answer_status(format!("failed mds.{name}")))
}

pub(super) fn volume_ls(view: &View<'_>, _: &Arguments) -> Result<CommandAnswer> {
    Ok(answer_json(
        &FsMap::of(view.map.map())?.file_systems.keys().map(|name| json!({ "name": name })).collect::<Value>(),
    ))
}

pub(super) fn ls(view: &View<'_>, _: &Arguments) -> Result<CommandAnswer> {
    let map = view.map.map();
    let describe = |entry: &FileSystemEntry| FileSystem {
        name: entry.name.clone(),
        metadata_pool: pool_name(map, entry.metadata_pool),
        metadata_pool_id: entry.metadata_pool.0,
        data_pools: entry.data_pools.iter().map(|pool| pool_name(map, *pool)).collect(),
        data_pool_ids: entry.data_pools.iter().map(|pool| pool.0).collect(),
    };
    Ok(answer_json(&FsMap::of(map)?.file_systems.values().map(describe).collect::<Vec<_>>()))
}
