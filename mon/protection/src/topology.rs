//! Where the OSDs and the services are: on which disk, on which host, and in which rack or room.
//!
//! A disk includes its partitions, its logical volumes and the directories on them. Disks that one daemon needs
//! together count as one: a data disk and its DB device, or the disks of a RAID array, a btrfs file system or a ZFS
//! pool. Only managed hosts report disks, and none is found below NFS, mergerfs or a container's root. Daemons on an
//! unknown disk are assumed not to share it.
//!
//! A monitor outside managed hosts belongs to the host with its IP address. All hosts outside racks count as one
//! further rack, and likewise at each level.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use records::hosts::DiskUse;
use serde::{Deserialize, Serialize};
use types::{OsdId, Release};

/// The failure domain of the hosts that have no bucket at a level.
pub(crate) const NO_BUCKET: &str = "(none)";

/// A kind of failure domain. Each contains those before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Level {
    /// A block device, or a file system that has none.
    Disk,
    /// A machine.
    Host,
    /// A CRUSH bucket of type `chassis`.
    Chassis,
    /// A CRUSH bucket of type `rack`.
    Rack,
    /// A CRUSH bucket of type `row`.
    Row,
    /// A CRUSH bucket of type `pdu`.
    Pdu,
    /// A CRUSH bucket of type `pod`.
    Pod,
    /// A CRUSH bucket of type `room`.
    Room,
    /// A CRUSH bucket of type `datacenter`.
    Datacenter,
    /// A CRUSH bucket of type `zone`.
    Zone,
    /// A CRUSH bucket of type `region`.
    Region,
}

impl Level {
    /// The levels above the host, from the lowest up. They are Ceph's types of CRUSH buckets.
    pub const ABOVE_HOST: [Self; 9] = [
        Self::Chassis,
        Self::Rack,
        Self::Row,
        Self::Pdu,
        Self::Pod,
        Self::Room,
        Self::Datacenter,
        Self::Zone,
        Self::Region,
    ];

    /// The word for the level. From `host` up, it is also the name of the CRUSH type.
    pub fn name(self) -> &'static str {
        match self {
            Self::Disk => "disk",
            Self::Host => "host",
            Self::Chassis => "chassis",
            Self::Rack => "rack",
            Self::Row => "row",
            Self::Pdu => "pdu",
            Self::Pod => "pod",
            Self::Room => "room",
            Self::Datacenter => "datacenter",
            Self::Zone => "zone",
            Self::Region => "region",
        }
    }

    /// The inverse of [`Self::name`].
    pub fn by_name(name: &str) -> Option<Self> {
        [Self::Disk, Self::Host].into_iter().chain(Self::ABOVE_HOST).find(|level| level.name() == name)
    }

    /// The release that all daemons need before the monitors use this level. Older daemons cannot parse its name.
    pub fn release(self) -> Release {
        if matches!(self, Self::Disk | Self::Host | Self::Room) { Release::FIFTH } else { Release::SEVENTH }
    }
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// The failure domains of a daemon. Their names are unique in the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "PlaceJson", into = "PlaceJson")]
pub struct Place {
    /// `HOST:PATH`, or the daemon's name if its disk is not known. Empty for a daemon that needs no disk.
    pub disk: String,
    /// The host's name, or else its IP address.
    pub host: String,
    /// The CRUSH buckets above the host. All hosts that have none at a level count as one further domain there.
    pub buckets: BTreeMap<Level, String>,
}

/// Each bucket is a key beside `disk` and `host`. The key `room` is always present, and is `null` without a room.
#[derive(Serialize, Deserialize)]
struct PlaceJson {
    disk: String,
    host: String,
    #[serde(flatten)]
    buckets: BTreeMap<String, Option<String>>,
}

impl From<PlaceJson> for Place {
    fn from(PlaceJson { disk, host, buckets }: PlaceJson) -> Self {
        let known = buckets.into_iter().filter_map(|(level, name)| Level::by_name(&level).zip(name));
        Self { disk, host, buckets: known.collect() }
    }
}

impl From<Place> for PlaceJson {
    fn from(Place { disk, host, buckets }: Place) -> Self {
        let named = buckets.into_iter().map(|(level, name)| (level.to_string(), Some(name)));
        let mut buckets = BTreeMap::from([(Level::Room.to_string(), None)]);
        buckets.extend(named);
        Self { disk, host, buckets }
    }
}

impl Place {
    /// The name of the failure domain at a level.
    pub fn domain(&self, level: Level) -> &str {
        match level {
            Level::Disk => &self.disk,
            Level::Host => &self.host,
            _ => self.buckets.get(&level).map_or(NO_BUCKET, String::as_str),
        }
    }
}

/// Something other than PGs that clients depend on: the monitors' quorum, their keys, or a kind of gateway.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Service {
    /// What a failure leaves too few of, such as `monitors`.
    pub name: String,
    /// The instances that run, or the copies that are current.
    pub places: Vec<Place>,
    /// How many of them must remain.
    pub needed: usize,
    /// Whether the loss of the service loses data, rather than interrupting clients.
    pub holds_data: bool,
}

/// The reply to `protection topology`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Topology {
    /// An OSD that is not listed has a disk of its own.
    pub osds: BTreeMap<OsdId, Place>,
    /// The services.
    pub services: Vec<Service>,
    /// The OSDs and monitors whose disks no host agent has identified.
    pub unknown_disks: BTreeSet<String>,
}

/// Equal for the OSDs that one failed disk takes away.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Disk<'t>(Result<&'t str, OsdId>);

impl Topology {
    /// The disk of an OSD.
    pub fn disk_of(&self, osd: OsdId) -> Disk<'_> {
        Disk(self.osds.get(&osd).map(|place| place.disk.as_str()).ok_or(osd))
    }

    /// The levels at which failures are assessed. A level above the host counts once an OSD has a bucket there.
    pub fn levels(&self) -> Vec<Level> {
        let above: BTreeSet<Level> = self.osds.values().flat_map(|place| place.buckets.keys().copied()).collect();
        [Level::Disk, Level::Host].into_iter().chain(above).collect()
    }
}

/// The path of each daemon's disk. Disks that share a daemon count as one, named after the disk with most daemons.
pub fn disk_names(disks: &[DiskUse]) -> BTreeMap<&str, &str> {
    let mut by_use: Vec<&DiskUse> = disks.iter().collect();
    by_use.sort_by_key(|disk| disk.daemons.len());
    let mut names: BTreeMap<&str, &str> = BTreeMap::new();
    for disk in by_use {
        let joined: BTreeSet<&str> = disk.daemons.iter().filter_map(|name| names.get(name.as_str()).copied()).collect();
        names.values_mut().filter(|path| joined.contains(**path)).for_each(|path| *path = &disk.path);
        names.extend(disk.daemons.iter().map(|name| (name.as_str(), disk.path.as_str())));
    }
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disks_that_share_a_daemon_count_as_one() {
        let disk = |path: &str, daemons: &[&str]| DiskUse {
            path: path.to_owned(),
            daemons: daemons.iter().map(|name| (*name).to_owned()).collect(),
            ..DiskUse::default()
        };
        let disks = [
            disk("db", &["osd.0", "osd.1", "osd.4"]),
            disk("a", &["osd.0"]),
            disk("b", &["osd.1", "osd.2"]),
            disk("c", &["osd.3"]),
        ];
        let expected = [("osd.0", "db"), ("osd.1", "db"), ("osd.2", "db"), ("osd.3", "c"), ("osd.4", "db")];
        assert_eq!(disk_names(&disks), expected.into());
    }
}
