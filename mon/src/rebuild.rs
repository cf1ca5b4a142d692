//! Creates the first monitor of a new generation after the quorum is lost for good.
//!
//! The state comes from surviving monitors or a backup, and the newest map from those or from the OSDs. `mon-state`
//! combines them; `generation` keeps the old monitors out afterwards.
//!
//! A survivor's store is only read. Its directory is retired before the new one is written, so an interrupted rebuild can
//! be repeated, and the two can never run side by side.

use std::{
    collections::BTreeSet,
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use map::{MapHistory, MonitorEntry, PublishedMap};
use mon_state::{MapGap, Rebuild, State};
use net::{ClusterKey, Identity, control::ControlClient};
use platform::random_number;
use telemetry::clock::wall_clock_milliseconds;
use types::{BootNonce, ClusterId, EntityKind, EntityName, Epoch, Error, MonGroup, MonUuid, Result};

use crate::{
    Member,
    consensus::{self, Salvaged},
    data_folder::{DataFolder, Owner, Seat, is_created, random_uuid},
    osd_maps::{fetch_histories, identity_for_osds},
};

/// How long a monitor that is believed lost has to reply.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// The sources and the target of a rebuild.
#[derive(Debug)]
pub struct RebuildSettings {
    /// The cluster.
    pub cluster: ClusterId,
    /// The cluster key.
    pub key: ClusterKey,
    /// The name of the monitor to create.
    pub name: String,
    /// Its data directory, which must be new or empty.
    pub data: PathBuf,
    /// The monitors of the configuration file. They form the new generation, unless a survivor provides its own list.
    pub monitors: Vec<Member>,
    /// The maps of stopped OSDs.
    pub histories: Vec<MapHistory>,
    /// The contents of a backup file.
    pub backup: Option<Vec<u8>>,
    /// Data directories of stopped monitors. The one with the most advanced log is used instead of the backup.
    pub survivors: Vec<PathBuf>,
    /// Accept a survivor's map although no OSD confirms that it is the newest, or the OSDs' map although the backup's
    /// is newer.
    pub accept_unconfirmed_map: bool,
}

/// The result of a rebuild.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Rebuilt {
    /// The newest epoch among all sources.
    pub found: Epoch,
    /// The first epoch of the new generation.
    pub begins: Epoch,
    /// The number of OSDs whose maps were compared.
    pub osds: usize,
    /// Whether the survivor is known to lack recent changes: an OSD has a newer map or another history, or its store is damaged.
    pub survivor_was_behind: bool,
    /// The epoch of the backup's or the survivor's map, if that map is newer than those of the OSDs and was not continued.
    pub dropped: Option<Epoch>,
}

/// Creates the first monitor of a new generation.
///
/// # Errors
/// `Exists` if a monitor of the cluster is running, `NotFound` if no source has a map, `Invalid` for a directory that
/// cannot be used or a survivor's map that no OSD confirms.
pub async fn rebuild(settings: RebuildSettings) -> Result<Rebuilt> {
    if is_created(&settings.data) {
        return Err(Error::exists(format!(
            "{0} already contains a monitor; stop it, rename the directory to {0}.old, and pass --from-monitor {0}.old",
            settings.data.display()
        )));
    }
    let identity = Identity {
        cluster: settings.cluster,
        entity: EntityName::new(EntityKind::Mon, settings.name.clone()),
        nonce: BootNonce(random_number()?.max(1)),
        credential: settings.key.clone().into(),
    };
    let lock = |path: &PathBuf| DataFolder::open_stopped(path, settings.cluster);
    let mut folders = settings.survivors.iter().map(lock).collect::<Result<Vec<_>>>()?;
    let survivor = most_advanced(&folders)?;
    let survivor_map = survivor.as_ref().and_then(|survivor| survivor.state.map()).cloned();

    let member = |entry: &MonitorEntry| Member { name: entry.name.clone(), address: entry.address };
    let members: Vec<Member> =
        survivor_map.as_ref().map_or(settings.monitors.clone(), |map| map.monitors.values().map(member).collect());
    let own = members.iter().find(|member| member.name == settings.name).ok_or_else(|| {
        let names: Vec<&str> = members.iter().map(|member| member.name.as_str()).collect();
        Error::invalid(format!("invalid monitor ID `{}`: expected one of {}", settings.name, names.join(", ")))
    })?;
    check_stopped(&identity, members.iter().chain(&settings.monitors).map(|member| member.address).collect()).await?;

    let mut histories = settings.histories;
    if let Some((survivor, map)) = survivor.as_ref().zip(survivor_map.as_ref()) {
        // A damaged survivor may lack the ticket keys. Stopped OSDs can still confirm its map.
        match identity_for_osds(&identity, &survivor.state) {
            Ok(identity) => histories.extend(fetch_histories(&identity, map).await),
            Err(error) => tracing::warn!(%error, "cannot ask the running OSDs for their maps"),
        }
        if histories.is_empty() && !map.osds.is_empty() && !settings.accept_unconfirmed_map {
            return Err(unconfirmed(map.epoch()));
        }
    }
    let (osds, newest) = (histories.len(), histories.iter().map(|history| history.newest.epoch()).max());
    let has_forked =
        |map: &PublishedMap| histories.iter().any(|history| map.check_descends_from(&history.newest).is_err());
    let survivor_was_behind = survivor.as_ref().is_some_and(|survivor| survivor.is_damaged)
        || survivor_map.as_deref().is_some_and(has_forked);
    let gap = match survivor {
        Some(_) => MapGap::Allow,
        None if settings.accept_unconfirmed_map => MapGap::DropNewerMap,
        None => MapGap::Refuse,
    };
    let backup = match survivor {
        Some(survivor) => Some(survivor.state),
        None => settings.backup.as_deref().map(State::from_backup).transpose()?,
    };
    let found = newest.max(backup.as_ref().map(State::epoch)).unwrap_or(Epoch::ZERO);

    let backup_map = backup.as_ref().and_then(State::map).filter(|map| Some(map.epoch()) > newest).cloned();

    let entry = |member: &Member| MonitorEntry { name: member.name.clone(), address: member.address };
    let others = members.iter().filter(|member| *member != own);
    let (folder, group) = (MonUuid(random_uuid()?), MonGroup(random_uuid()?));
    let (state, id) = mon_state::rebuild(Rebuild {
        cluster: settings.cluster,
        histories,
        backup,
        group,
        monitors: std::iter::once(own).chain(others).map(entry).collect(),
        folder,
        wall_ms: wall_clock_milliseconds(),
        gap,
    })?;
    let owner = Owner::new(settings.cluster, own, folder, Some(Seat { id, group }));
    DataFolder::create(&settings.data, owner, |store: &Path| {
        for survivor in &mut folders {
            survivor.retire(format!("the monitors were rebuilt from it into {}", settings.data.display()))?;
        }
        consensus::plant(store, &state, id, own.address)
    })?;
    let is_dropped = |map: &Arc<PublishedMap>| state.checksum_at(map.epoch()).is_some_and(|sum| sum != map.checksum());
    let dropped = backup_map.filter(is_dropped).map(|map| map.epoch());
    Ok(Rebuilt { found, begins: state.epoch(), osds, survivor_was_behind, dropped })
}

fn most_advanced(folders: &[DataFolder]) -> Result<Option<Salvaged>> {
    let salvage = |folder: &DataFolder| {
        let salvaged = consensus::salvage(&folder.store())?;
        if salvaged.state.map().is_none() {
            return Err(Error::not_found(format!("the monitor store {} has no cluster map", folder.store().display())));
        }
        Ok(salvaged)
    };
    let survivors = folders.iter().map(salvage).collect::<Result<Vec<_>>>()?;
    if survivors.windows(2).any(|pair| pair[0].state.monitor_group() != pair[1].state.monitor_group()) {
        return Err(Error::invalid("these monitors belong to different generations; pass only those that ran last"));
    }
    Ok(survivors.into_iter().max_by_key(|survivor| survivor.last))
}

fn unconfirmed(epoch: Epoch) -> Error {
    Error::invalid(format!(
        "no OSD replied, so the monitor's map (epoch {epoch}) may be out of date, and OSDs refuse a map that lacks their \
         pools; pass stopped OSDs with --from-osds, or accept the map with --yes-i-really-mean-it"
    ))
}

/// A running monitor could still be part of a quorum, or hold newer data.
async fn check_stopped(identity: &Identity, addresses: BTreeSet<SocketAddr>) -> Result<()> {
    let client = ControlClient::new(identity.clone(), Vec::new());
    for address in addresses {
        // The key may be from before a rotation.
        if client.probe(address, PROBE_TIMEOUT).await? {
            return Err(Error::exists(format!(
                "a monitor of this cluster is running at {address}; if it has a quorum, add monitors with \
                 `ika mon create --join`; otherwise stop it and pass its directory with --from-monitor"
            )));
        }
    }
    Ok(())
}
