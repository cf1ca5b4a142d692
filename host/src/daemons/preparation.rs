//! Prepares the device of an OSD that has no cluster directory, such as one in a pod, with the checks and formats of
//! managed hosts.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};
use client::{Config, PublishedMap};
use types::{Epoch, OsdId, Uuid};

use super::{
    osds::link_block,
    volumes::{erase_disk, prepare_encrypted},
};
use crate::{
    directory::added_osds::check_new_device,
    system::{
        devices::{Content, Survey, erase_label},
        monitor_commands::{REPLY_TIMEOUT, connect},
    },
};

/// Refuses a device that is not empty, unless it holds only what an interrupted creation of this OSD left.
pub(crate) async fn clear_device(program: &Path, device: &Path, osd: Uuid, map: &PublishedMap) -> Result<()> {
    match Survey::new(program).content(device).await {
        Content::Store(label) if label.uuid == osd && label.is_unused() => erase_label(device),
        content => check_new_device(device, &content, map.cluster, Some(map)),
    }
}

/// Explains a device that holds one of these OSDs, given with their UUIDs and whether they are up. The commands that
/// [`check_new_device`] advises need a cluster directory.
fn explain_other_osd(
    device: &Path,
    content: &Content,
    others: impl IntoIterator<Item = (OsdId, Uuid, bool)>,
) -> Option<String> {
    let ((osd, uuid, is_up), path) = (others.into_iter().find(|(_, uuid, _)| content.holds(*uuid))?, device.display());
    Some(if is_up {
        format!("{path} holds osd.{osd} of this cluster, which is running")
    } else {
        format!(
            "{path} holds osd.{osd} of this cluster; do not erase it. Start that OSD again, or retire it: on \
             Kubernetes, add {uuid} to spec.retire, and the operator purges it once other OSDs have all replicas"
        )
    })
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
        if is_new {
            let content = Survey::new(program).content(device).await;
            let others = map.osds.iter().filter(|(id, _)| *id != osd).map(|(id, state)| (*id, state.uuid.0, state.up));
            if let Some(cause) = explain_other_osd(device, &content, others) {
                bail!(cause);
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_disk_of_a_stopped_osd_is_explained_without_the_commands_of_hosts() {
        let (held, other) = (Uuid([3; 16]), Uuid([4; 16]));
        let explain = |uuid, is_up| {
            explain_other_osd(Path::new("sdb"), &Content::Partitioned(vec![held]), [(OsdId(3), uuid, is_up)])
        };
        let advice = explain(held, false).unwrap();
        assert!(advice.contains(&format!("add {held} to spec.retire")) && !advice.contains("ika "), "{advice}");
        assert_eq!(explain(held, true).unwrap(), "sdb holds osd.3 of this cluster, which is running");
        assert_eq!(explain(other, false), None);
    }
}
