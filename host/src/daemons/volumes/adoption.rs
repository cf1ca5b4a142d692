//! Records partitioned OSDs that exist already: after a host has lost its cluster directory, and after a disk has moved
//! to another host. Writes to no disk.
//!
//! A moved OSD also moves in the CRUSH hierarchy, so PGs may be remapped. The next `ika join` on the old host forgets
//! it.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, bail};
use client::{Cluster, Config, Error, ErrorKind, PublishedMap};
use types::{Epoch, OsdId, Uuid};

use super::{encryption::move_key, search::find_both};
use crate::{
    daemons::{
        keys::enroll,
        launch::{Launcher, Progress, READY_TIMEOUT},
        osds::{is_created, process_of},
        ready::wait_for_osds,
    },
    directory::{
        added_osds::{AddedOsd, Medium, Volumes},
        folder::{Folder, when_unlocked},
        plan::Daemon,
    },
    system::{
        devices::{Content, canonical},
        monitor_commands::{REPLY_TIMEOUT, connect},
        partitions::{Partition, osds_on},
    },
};

/// The OSDs that last ran on a host.
fn osds_of(map: &PublishedMap, host: &str) -> Vec<(OsdId, Uuid)> {
    let own = map.osds.iter().filter(|(_, state)| state.host == host && state.up_from != Epoch::ZERO);
    own.map(|(osd, state)| (*osd, state.uuid.0)).collect()
}

/// Whether a device has a partition of an OSD that last ran on this host.
pub(crate) fn is_adoptable(content: &Content, map: &PublishedMap, host: &str) -> bool {
    matches!(content, Content::Partitioned(_)) && osds_of(map, host).iter().any(|(_, uuid)| content.holds(*uuid))
}

/// Records the OSDs that the cluster map has for this host and the cluster directory lacks, and reports those that it
/// cannot find.
pub(crate) async fn adopt(launcher: &mut Launcher<'_>, folder: &mut Folder, cluster: &Cluster, given: &[PathBuf]) {
    let map = cluster.map();
    for (osd, uuid) in osds_of(&map, folder.host_name()) {
        if is_created(folder, osd) || folder.added_osd(osd).is_some_and(|record| record.uuid != uuid) {
            continue;
        }
        let name = Daemon::osd(osd).name;
        match find_both(folder, uuid, given).await {
            Ok(partitions) => {
                launcher.say(&format!("found {name} on {}", partitions[0].disk.display()));
                if let Err(error) = restore(folder, cluster, osd, uuid, partitions).await {
                    launcher.fail(name, error);
                }
            }
            // It runs from another directory, or the start reports it.
            Err(_) if map.is_up(osd) || folder.added_osd(osd).is_some() => {}
            Err(error) => {
                let advice = format!("name its disks with --device and --db-device, or run `ika disk retire {osd}`");
                launcher.fail(name, format!("{error:#}; {advice}"));
            }
        }
    }
}

/// `ika disk adopt`: starts an OSD whose disk has moved to this host, and moves it in the CRUSH hierarchy. It acts as
/// `client.admin`, with `keyring` if one is given. Repeating it completes an interrupted run.
pub async fn adopt_disk(
    data: &Path,
    program: &Path,
    osd: OsdId,
    disks: &[PathBuf],
    keyring: Option<PathBuf>,
    progress: Progress<'_>,
) -> Result<()> {
    let (mut folder, daemon) = (when_unlocked(data, || Folder::open(data)).await?, Daemon::osd(osd));
    let Some(host) = folder.managed().and(folder.joined_as()).map(str::to_owned) else {
        bail!(Error::invalid("only a host of `ika init` or `ika server` can adopt a disk"));
    };
    let config = Config { keyring: keyring.or(folder.config().keyring), ..folder.config() };
    let cluster = connect(&config, 3 * REPLY_TIMEOUT).await.context("connect to the monitors")?;
    let map = cluster.refresh_map().await?;
    let state = map.osds.get(&osd).filter(|state| state.up_from != Epoch::ZERO);
    let state = state.ok_or_else(|| Error::not_found(format!("osd.{osd} does not exist, or has never started")))?;
    let uuid = state.uuid.0;
    if folder.osds().contains(&osd) && folder.volumes(osd).is_none_or(|(recorded, _)| recorded != uuid) {
        bail!(Error::exists(format!("this host has another or an unpartitioned osd.{osd}; see `ika disk ls`")));
    }
    let mut launcher = Launcher::new(program, progress);
    if process_of(&folder, osd)?.is_none() {
        if state.up {
            bail!(Error::exists(format!("osd.{osd} is up on host {}; stop it before you move its disk", state.host)));
        }
        let partitions = find_both(&folder, uuid, disks).await?;
        if osds_on(&partitions[0].disk).await?.iter().any(|other| *other != uuid) {
            bail!(Error::invalid(format!("the disk of osd.{osd} has several OSDs, so it cannot move to another host")));
        }
        if partitions[0].encrypted {
            move_key(&cluster, &state.host, &host, uuid).await?;
        }
        // The former host still has the OSD's key.
        match cluster.command_line(&["auth", "rm", &daemon.name], Vec::new()).await {
            Err(error) if error.kind == ErrorKind::NotFound => {}
            reply => drop(reply?),
        }
        // Before the OSD is recorded, so that it never serves in the failure domain of its former host.
        let mut words = ["osd", "crush", "move", &daemon.name, &format!("host={host}")].map(str::to_owned).to_vec();
        words.extend(map.crush.item_by_name(&host).is_none().then(|| "root=default".to_owned()));
        cluster.command_line(&words, Vec::new()).await.context("move the OSD in the CRUSH hierarchy")?;
        restore(&mut folder, &cluster, osd, uuid, partitions).await?;
    }
    launcher.start(&folder, READY_TIMEOUT, |other| *other == daemon).await;
    wait_for_osds(&mut launcher, &folder, &cluster).await?;
    launcher.report.check()
}

async fn restore(
    folder: &mut Folder,
    cluster: &Cluster,
    osd: OsdId,
    uuid: Uuid,
    [data, metadata]: [Partition; 2],
) -> Result<()> {
    let host = folder.host_name();
    let enrolled = enroll(folder, cluster, &Daemon::osd(osd)).await;
    enrolled
        .with_context(|| format!("if its key was revoked, run `ika auth enroll osd.{osd} {host}` and join again"))?;
    let volumes = Volumes {
        db_device: Some(metadata.disk).filter(|disk| canonical(disk) != canonical(&data.disk)),
        db_size_bytes: metadata.extent.size_bytes,
        encrypted: data.encrypted,
        created: true,
        former_paths: BTreeSet::new(),
        share: None,
    };
    let record = AddedOsd { uuid, id: Some(osd), host: None, replaces: None, medium: Medium::Device(data.disk) };
    folder.put_osd(record, Some(volumes))
}
