//! Orders the boots of a server's OSDs, so that a disk from an older copy cannot overrule the others (decision 0623).

use std::collections::{BTreeMap, BTreeSet};

/// A position in a PG's log: the epoch and the number.
pub type Version = (u32, u64);

/// A PG's replica or shard on an OSD that has opened its store.
#[derive(Debug, Clone)]
pub struct Replica {
    pub osd: u32,
    pub pg: String,
    pub is_shard: bool,
    /// A replica that is being backfilled has the newest log, but may have none of the objects.
    pub is_complete: bool,
    pub last_epoch_started: u32,
    pub log_head: Version,
    pub commit_floor: Version,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Order {
    pub late: BTreeSet<u32>,
    /// The PGs whose shards would undo writes that a late OSD lacks, each with its last activation.
    pub at_risk: BTreeMap<String, u32>,
}

impl Order {
    /// `None` if all OSDs boot together.
    pub(super) fn plan(replicas: &[Replica]) -> Option<Self> {
        let mut pgs = BTreeMap::<_, Vec<_>>::new();
        for replica in replicas {
            pgs.entry(&replica.pg).or_default().push(replica);
        }
        let (mut outdated, mut lagging, mut newest_osds) = (BTreeSet::new(), BTreeSet::new(), BTreeSet::new());
        let mut undoing = Vec::new();
        for members in pgs.values() {
            let complete = || members.iter().filter(|replica| replica.is_complete);
            let floor = members.iter().map(|replica| replica.commit_floor).max();
            let newest = complete().map(|replica| (replica.last_epoch_started, replica.log_head)).max();
            let Some((floor, (started, head))) = floor.zip(newest) else { continue };
            for replica in complete().filter(|replica| replica.log_head < head) {
                lagging.insert(replica.osd);
                newest_osds.extend(complete().filter(|other| other.log_head >= head).map(|other| other.osd));
                if replica.log_head < floor {
                    outdated.insert(replica.osd);
                } else if replica.is_shard && replica.last_epoch_started == started {
                    undoing.push((replica.osd, replica.pg.clone(), started));
                }
            }
        }
        // A crash leaves any OSD behind in the writes that were in flight, but never behind a commit floor.
        let late = if lagging.len() == 1 { lagging } else { outdated };
        let at_risk = undoing.into_iter().filter(|(osd, ..)| late.contains(osd));
        let at_risk = at_risk.map(|(_, pg, started)| (pg, started)).collect();
        // An OSD without any of the newer writes, such as a new one, gains nothing by booting first.
        (!late.is_empty() && !newest_osds.is_subset(&late)).then_some(Self { late, at_risk })
    }
}
