//! The records of a server's further directories in `ika.toml`.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
};

use anyhow::Result;
use types::{OsdId, Uuid};

use super::Folder;
use crate::directory::{added_osds::AddedOsd, mode::Attached};

impl Folder {
    /// The further directories of a server, by the UUID of their OSD.
    pub(crate) fn directories(&self) -> &BTreeMap<Uuid, PathBuf> {
        &self.mode().further().paths
    }

    /// Those of [`Self::directories`] that this cluster directory may read and write.
    pub(crate) fn attached_directories(&self) -> impl Iterator<Item = (&Uuid, &PathBuf)> {
        let attached = self.mode().further().attached.as_ref();
        let is_attached =
            move |osd: &Uuid| attached.is_none_or(|attached| attached.to == self.path && attached.osds.contains(osd));
        self.directories().iter().filter(move |(osd, _)| is_attached(osd))
    }

    /// The directory of an OSD, if it has one that must not be used.
    pub(crate) fn detached_directory(&self, osd: OsdId) -> Option<&PathBuf> {
        let uuid = &self.added_osd(osd)?.uuid;
        self.directories().get(uuid).filter(|_| !self.attached_directories().any(|(attached, _)| attached == uuid))
    }

    /// Allows the directories of exactly these OSDs to be used.
    pub(crate) fn attach_directories(&mut self, osds: BTreeSet<Uuid>) -> Result<()> {
        let attached = Some(Attached { to: self.path.clone(), osds });
        if self.directories().is_empty() || self.mode().further().attached == attached {
            return Ok(());
        }
        self.file.local.mode.further_mut()?.attached = attached;
        self.save()
    }

    /// Records the directory of an OSD, and the OSD itself if it is new.
    pub(crate) fn put_directory(&mut self, osd: AddedOsd, directory: &Path) -> Result<()> {
        let local = &mut self.file.local;
        match local.mode.further_mut()?.paths.insert(osd.uuid, directory.to_owned()) {
            Some(before) if before == directory => return Ok(()),
            Some(_) => {}
            None => local.osd.push(osd),
        }
        self.save()
    }

    /// Drops the record of a further directory, and that of its OSD unless the OSD has an id.
    pub(crate) fn forget_directory(&mut self, osd: Uuid) -> Result<()> {
        let local = &mut self.file.local;
        local.mode.further_mut()?.paths.remove(&osd);
        local.osd.retain(|record| record.uuid != osd || record.id.is_some());
        self.save()
    }

    /// Grows with each change of the file of a server with several directories.
    pub(crate) fn revision(&self) -> Option<u64> {
        self.mode().further().revision
    }

    /// The OSDs whose loss the operator has accepted. They are never started.
    pub(crate) fn lost_osds(&self) -> &BTreeSet<OsdId> {
        &self.mode().further().lost
    }

    /// Replaces [`Self::lost_osds`], atomically with the record of a new OSD.
    pub(crate) fn set_lost_osds(&mut self, lost: BTreeSet<OsdId>, replacement: Option<AddedOsd>) -> Result<()> {
        self.file.local.mode.further_mut()?.lost = lost;
        self.file.local.osd.extend(replacement);
        self.save()
    }
}
