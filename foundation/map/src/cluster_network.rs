//! The cluster network in the map: the option `cluster_network`, and each OSD's address on it (decision 0270).
//!
//! The extension `cluster_addresses.1.N` has the records of the OSDs from 1024 × N on, sorted by OSD. Numbers are
//! little-endian, and an IPv4 address is mapped into IPv6.
//!
//! ```text
//! 0     4            12           28     30       31
//! | OSD | boot nonce | IP address | port | active |
//! ```
//!
//! Invariant: a record counts only while the map shows its OSD up with the same boot nonce.

use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
};

use bytes::Bytes;
use types::{BootNonce, OsdId};

use crate::{Change, ClusterMap, ConfigTarget, Subnets};

/// The name of the option.
pub const CLUSTER_NETWORK: &str = "cluster_network";

const EXTENSION_PREFIX: &str = "cluster_addresses.1.";
const OSDS_PER_EXTENSION: u32 = 1024;
const RECORD_BYTES: usize = 31;

/// An OSD's listener on the cluster network.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClusterAddress {
    /// The process that listens.
    pub nonce: BootNonce,
    /// The listening address.
    pub address: SocketAddr,
    /// Whether the OSD uses the cluster network. An inactive address only receives probes.
    pub is_active: bool,
}

fn decode_record(record: &[u8]) -> Option<(OsdId, ClusterAddress)> {
    let (osd, record) = record.split_first_chunk()?;
    let (nonce, record) = record.split_first_chunk()?;
    let (ip, record) = record.split_first_chunk::<16>()?;
    let (port, record) = record.split_first_chunk()?;
    let entry = ClusterAddress {
        nonce: BootNonce(u64::from_le_bytes(*nonce)),
        address: SocketAddr::new(IpAddr::from(*ip).to_canonical(), u16::from_le_bytes(*port)),
        is_active: *record.first()? == 1,
    };
    Some((OsdId(u32::from_le_bytes(*osd)), entry))
}

fn encode_record(osd: OsdId, entry: &ClusterAddress, out: &mut Vec<u8>) {
    out.extend(osd.0.to_le_bytes());
    out.extend(entry.nonce.0.to_le_bytes());
    out.extend(match entry.address.ip() {
        IpAddr::V4(ip) => ip.to_ipv6_mapped().octets(),
        IpAddr::V6(ip) => ip.octets(),
    });
    out.extend(entry.address.port().to_le_bytes());
    out.push(entry.is_active.into());
}

fn extension_of(osd: OsdId) -> String {
    format!("{EXTENSION_PREFIX}{}", osd.0 / OSDS_PER_EXTENSION)
}

impl ClusterMap {
    /// The subnets of the cluster network, if one is configured.
    pub fn cluster_network(&self) -> Option<Subnets> {
        self.configuration.get(CLUSTER_NETWORK, &ConfigTarget::GLOBAL)?.parse().ok()
    }

    /// The cluster address of an OSD that is up.
    pub fn cluster_address(&self, osd: OsdId) -> Option<ClusterAddress> {
        let (records, _) = self.extensions.get(&extension_of(osd))?.as_chunks::<RECORD_BYTES>();
        let index =
            records.binary_search_by_key(&Some(osd), |record| decode_record(record).map(|(osd, _)| osd)).ok()?;
        self.current_record(&records[index]).map(|(_, entry)| entry)
    }

    /// The cluster addresses of all OSDs that are up.
    pub fn cluster_addresses(&self) -> BTreeMap<OsdId, ClusterAddress> {
        let records = self.address_extensions().flat_map(|(_, value)| value.chunks(RECORD_BYTES));
        records.filter_map(|record| self.current_record(record)).collect()
    }

    /// The changes that replace all cluster addresses with `wanted`.
    pub fn cluster_address_changes(&self, wanted: &BTreeMap<OsdId, ClusterAddress>) -> Vec<Change> {
        let mut values: BTreeMap<String, Vec<u8>> =
            self.address_extensions().map(|(name, _)| (name.clone(), Vec::new())).collect();
        for (osd, entry) in wanted {
            encode_record(*osd, entry, values.entry(extension_of(*osd)).or_default());
        }
        let values = values.into_iter().map(|(name, value)| (name, (!value.is_empty()).then(|| Bytes::from(value))));
        let changed = values.filter(|(name, value)| self.extensions.get(name) != value.as_ref());
        changed.map(|(name, value)| Change::Extension { name, value }).collect()
    }

    fn address_extensions(&self) -> impl Iterator<Item = (&String, &Bytes)> {
        self.extensions.iter().filter(|(name, _)| name.starts_with(EXTENSION_PREFIX))
    }

    fn current_record(&self, record: &[u8]) -> Option<(OsdId, ClusterAddress)> {
        decode_record(record)
            .filter(|(osd, entry)| self.osds.get(osd).is_some_and(|state| state.up && state.nonce == entry.nonce))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sample;

    #[test]
    fn version_1_keeps_its_bytes_and_a_record_ends_with_its_process() {
        let mut map = sample::with_osds(2);
        map.require_osd_release = 2;
        let state = crate::OsdState { up: true, nonce: BootNonce(7), ..map.osds[&OsdId(1)].clone() };
        map.osds.extend([(OsdId(1), state.clone()), (OsdId(1024), state)]);
        let entry =
            |text: &str, is_active| ClusterAddress { nonce: BootNonce(7), address: text.parse().unwrap(), is_active };
        let wanted = [(OsdId(1), entry("10.1.0.2:258", true)), (OsdId(1024), entry("[fd00::3]:4", false))].into();
        map.cluster_address_changes(&wanted).iter().for_each(|change| map.apply_change(change).unwrap());
        assert_eq!(
            map.extensions["cluster_addresses.1.0"][..],
            *b"\x01\0\0\0\x07\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\xff\xff\x0a\x01\0\x02\x02\x01\x01"
        );
        assert_eq!(
            map.extensions["cluster_addresses.1.1"][..],
            *b"\0\x04\0\0\x07\0\0\0\0\0\0\0\xfd\0\0\0\0\0\0\0\0\0\0\0\0\0\0\x03\x04\0\0"
        );
        assert_eq!(map.cluster_addresses(), wanted);
        assert_eq!(map.cluster_address(OsdId(1024)), Some(wanted[&OsdId(1024)]));
        assert!(map.cluster_address_changes(&wanted).is_empty());
        map.osds.get_mut(&OsdId(1)).unwrap().nonce = BootNonce(8);
        assert_eq!(map.cluster_address(OsdId(1)), None);
    }
}
