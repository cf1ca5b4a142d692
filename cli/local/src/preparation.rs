//! Prepares the device of an OSD that has no cluster directory, such as one in a pod, with the checks and formats of
//! managed hosts.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use client::{Config, PublishedMap};
use types::{Epoch, OsdId, Uuid};

use crate::{
    added_osds::check_new_device,
    devices::{Content, Survey, erase_label},
    monitor_commands::{REPLY_TIMEOUT, connect},
    osds::link_block,
    volumes::{erase_disk, prepare_encrypted},
};

/// Refuses a device that is not empty, unless it holds only what an interrupted creation of this OSD left.
pub(crate) async fn clear_device(program: &Path, device: &Path, osd: Uuid, map: &PublishedMap) -> Result<()> {
    match Survey::new(program).content(device).await {
        Content::Store(label) if label.uuid == osd && label.is_unused() => erase_label(device),
        content => check_new_device(device, &content, map.cluster, Some(map)),
    }
}

/// An OSD that `osd new` has registered, and its device.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Preparation {
    pub(crate) osd: OsdId,
    pub(crate) uuid: Uuid,
    pub(crate) device: PathBuf,
    pub(crate) data: PathBuf,
    /// Partitions and encrypts the disk. The monitors keep the key under this host name.
    pub encrypt_for: Option<String>,
    /// An OSD whose store may be erased from the device, because it was safe to destroy and has been purged.
    pub replaces: Option<Uuid>,
}

impl Preparation {
    /// `data` is the OSD's data directory.
    pub fn new(osd: OsdId, uuid: Uuid, device: PathBuf, data: PathBuf) -> Self {
        Self { osd, uuid, device, data, encrypt_for: None, replaces: None }
    }

    /// Leaves the data directory with the OSD's store, or ready for `ika osd create`. `program` is `ika`.
    pub async fn run(&self, program: &Path, config: &Config) -> Result<()> {
        let Self { osd, uuid, device, data, .. } = self;
        let is_created = || data.join("created").exists();
        if is_created() {
            return Ok(());
        }
        let cluster = connect(config, REPLY_TIMEOUT).await.context("connect to the monitors")?;
        let map = cluster.refresh_map().await.context("get the cluster map")?;
        let state = map.osds.get(osd).filter(|state| state.uuid.0 == *uuid);
        let state = state.with_context(|| format!("the cluster map has no osd.{osd} with UUID {uuid}"))?;
        let is_new = state.up_from == Epoch::ZERO;
        if let Some(old) = self.replaces.filter(|old| is_new && map.osds.values().all(|state| state.uuid.0 != *old)) {
            match Survey::new(program).content(device).await {
                Content::Store(label) if (label.cluster, label.uuid) == (map.cluster, old) => erase_label(device)?,
                Content::Partitioned(osds) if osds == [old] => erase_disk(device, old).await?,
                _ => {}
            }
        }
        if let Some(host) = &self.encrypt_for {
            prepare_encrypted(program, &cluster, self, host, is_new).await?;
        } else if is_new {
            clear_device(program, device, *uuid, &map).await?;
            link_block(data, device)?;
        }
        // An empty store under the same identity would hide the loss from peering.
        ensure!(
            is_new || is_created(),
            "osd.{osd} has run before, but its metadata volume is empty; restore the volume, or retire OSD {uuid}"
        );
        Ok(())
    }
}
