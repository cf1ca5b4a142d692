//! The records of a host's OSDs in `ika.toml`.
//!
//! After `ika osd purge`, the next start forgets the OSD if its device is gone or empty. The purge may have been
//! forced, so the data directory is moved to `removed/`, for the operator to delete when all PGs are clean. A purged
//! OSD whose disk is intact rejoins the cluster; `ika disk retire` prevents that.

use anyhow::{Context, Result};
use types::{OsdId, Uuid};

use super::{CLUSTER_FILE, Folder};
use crate::directory::{
    added_osds::{AddedOsd, Medium, Volumes},
    mode::Mode,
    plan::simulated_host,
};

impl Folder {
    /// The ids of this host's OSDs. An OSD without an id yet is omitted, and so is one that was accepted as lost.
    pub fn osds(&self) -> Vec<OsdId> {
        let recorded = self.first_osds().chain(self.file.local.osd.iter().filter_map(|osd| osd.id));
        recorded.filter(|osd| !self.lost_osds().contains(osd)).collect()
    }

    fn first_osds(&self) -> impl Iterator<Item = OsdId> {
        (0..self.file.local.topology.osds).map(OsdId).filter(|osd| !self.file.local.retired.contains(osd))
    }

    /// The number of OSDs, including those without an id. An OSD and its replacement count as one.
    pub(crate) fn osd_count(&self) -> u32 {
        let added = self.file.local.osd.iter().filter(|osd| osd.replaces.is_none());
        u32::try_from(self.first_osds().count() + added.count()).expect("a host has few OSDs")
    }

    /// The records of the OSDs that were added after the cluster was created.
    pub(crate) fn added_osds(&self) -> &[AddedOsd] {
        &self.file.local.osd
    }

    pub(crate) fn added_osd(&self, osd: OsdId) -> Option<&AddedOsd> {
        self.file.local.osd.iter().find(|record| record.id == Some(osd))
    }

    pub(crate) fn medium(&self, osd: OsdId) -> Medium {
        let first = Medium::SizeBytes(self.file.local.topology.osd_size_bytes);
        self.added_osd(osd).map_or(first, |record| record.medium.clone())
    }

    /// Records OSDs that are still to be created.
    pub(crate) fn add_osds(&mut self, osds: Vec<AddedOsd>) -> Result<()> {
        // A restart then writes nothing, so it also works on a full file system.
        if osds.is_empty() {
            return Ok(());
        }
        self.file.local.osd.extend(osds);
        self.save()
    }

    /// Adds or replaces the record of an OSD, atomically with that of its volumes.
    pub(crate) fn put_osd(&mut self, record: AddedOsd, volumes: Option<Volumes>) -> Result<()> {
        self.put_osds(vec![(record, volumes)])
    }

    /// Stores all records or none, so that a crash cannot leave a disk with only some of its OSDs.
    pub(crate) fn put_osds(&mut self, osds: Vec<(AddedOsd, Option<Volumes>)>) -> Result<()> {
        let local = &mut self.file.local;
        for (record, volumes) in osds {
            local.volumes.remove(&record.uuid);
            local.volumes.extend(volumes.map(|volumes| (record.uuid, volumes)));
            match local.osd.iter_mut().find(|known| known.uuid == record.uuid) {
                Some(known) => *known = record,
                None => local.osd.push(record),
            }
        }
        self.save()
    }

    /// The UUID under which the monitors know the disk of an OSD, if it was planned with several OSDs.
    pub(crate) fn shared_device(&self, osd: Uuid) -> Option<Uuid> {
        Some(self.volumes_by_uuid(osd)?.share?.device)
    }

    /// The other OSDs that were planned for the disk of an OSD.
    pub(crate) fn sharing_osds(&self, osd: Uuid) -> Vec<Uuid> {
        let (device, others) = (self.shared_device(osd), self.added_osds().iter().map(|other| other.uuid));
        others.filter(|other| *other != osd && device.is_some() && self.shared_device(*other) == device).collect()
    }

    /// The UUID and the volumes of a partitioned OSD.
    pub(crate) fn volumes(&self, osd: OsdId) -> Option<(Uuid, &Volumes)> {
        let uuid = self.added_osd(osd)?.uuid;
        Some((uuid, self.volumes_by_uuid(uuid)?))
    }

    pub(crate) fn volumes_by_uuid(&self, uuid: Uuid) -> Option<&Volumes> {
        self.file.local.volumes.get(&uuid)
    }

    /// Records that a partitioned OSD has its store. Other OSDs have no such record.
    pub(crate) fn set_created(&mut self, osd: OsdId) -> Result<()> {
        let Some((record, (_, volumes))) = self.added_osd(osd).zip(self.volumes(osd)) else { return Ok(()) };
        self.put_osd(record.clone(), Some(Volumes { created: true, ..volumes.clone() }))
    }

    pub(crate) fn change_osd(&mut self, uuid: Uuid, change: impl FnOnce(&mut AddedOsd)) -> Result<()> {
        let record = self.file.local.osd.iter_mut().find(|record| record.uuid == uuid);
        change(record.with_context(|| format!("{CLUSTER_FILE} has no OSD with UUID {uuid}"))?);
        self.save()
    }

    /// Removes the record of an OSD. Its data directory must have been set aside.
    pub(crate) fn remove_osd(&mut self, osd: OsdId) -> Result<()> {
        // A simulated host that is not recorded follows from the position in the list, which is about to change.
        let host = |record: &AddedOsd| record.id.map_or(record.host.clone(), |id| simulated_host(self, id));
        let hosts: Vec<Option<String>> = self.file.local.osd.iter().map(host).collect();
        let is_first = self.first_osds().any(|first| first == osd);
        let local = &mut self.file.local;
        for (record, host) in local.osd.iter_mut().zip(hosts) {
            record.host = host;
            record.replaces = record.replaces.filter(|replaced| *replaced != osd);
        }
        local.osd.retain(|record| record.id != Some(osd));
        local.volumes.retain(|uuid, _| local.osd.iter().any(|record| record.uuid == *uuid));
        local.retired.extend(is_first.then_some(osd));
        if let Mode::Managed { further, .. } = &mut local.mode {
            further.paths.retain(|uuid, _| local.osd.iter().any(|record| record.uuid == *uuid));
            further.lost.remove(&osd);
        }
        self.save()
    }
}
