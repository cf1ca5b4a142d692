//! The input of the reconciler: Kubernetes objects, and the JSON output of `ika` commands.

use std::collections::BTreeMap;

pub(crate) use replies::osd::{Osd, Pool};
use replies::{
    auth::{Entities, Entity},
    fs::FileSystem,
    osd::{CrushRule, OsdDf, OsdDump, OsdMetadata, OsdTree, TreeNode},
    status::{StateCount, Status},
};
use serde::Deserialize;

use crate::{Kind, Object};

/// How long a restarted daemon must have been ready before the next one stops. By then the map shows the new process.
pub const SETTLE_SECONDS: i64 = 10;
/// How long a node must have been unready before its monitor is replaced. OSDs are marked out after the same time.
pub const LOST_SECONDS: i64 = 600;

/// Everything that one pass knows about one cluster.
#[derive(Debug, Clone)]
pub struct Observed {
    /// The name of the `IkaCluster`, which may not exist.
    pub cluster: String,
    /// The operator's namespace.
    pub namespace: String,
    /// The image of a cluster that names none.
    pub default_image: String,
    /// [`SETTLE_SECONDS`] ago, in the format of Kubernetes timestamps, which sort as text.
    pub settled_before: String,
    /// [`LOST_SECONDS`] ago.
    pub lost_before: String,
    /// Fresh random bytes. The first value is for secrets, and the number of the others limits the OSDs that one pass adds.
    pub random: Vec<[u8; 16]>,
    /// The cluster's custom resources and labelled objects, and all nodes, by name.
    pub objects: BTreeMap<Kind, BTreeMap<String, Object>>,
    /// The storage cluster's state, or why it is unknown.
    pub storage: Result<Storage, String>,
}

impl Observed {
    /// An object by its name.
    pub fn get(&self, kind: Kind, name: &str) -> Option<&Object> {
        self.objects.get(&kind)?.get(name)
    }

    pub(crate) fn all(&self, kind: Kind) -> impl Iterator<Item = &Object> {
        self.objects.get(&kind).into_iter().flat_map(BTreeMap::values)
    }
}

/// The state of the storage cluster. It is deserialized from an object with the outputs of [`Self::COMMANDS`].
#[derive(Debug, Clone, Deserialize)]
pub struct Storage {
    pub(crate) status: Status,
    pub(crate) map: OsdDump,
    pub(crate) tree: OsdTree,
    pub(crate) usage: OsdDf,
    pub(crate) metadata: Vec<OsdMetadata>,
    pub(crate) rules: Vec<CrushRule>,
    pub(crate) file_systems: Vec<FileSystem>,
    pub(crate) auth: Entities,
    pub(crate) dashboard_users: Vec<serde::de::IgnoredAny>,
}

impl Storage {
    /// Each field with its `ika` command.
    pub const COMMANDS: [(&str, &str); 9] = [
        ("status", "status"),
        ("map", "osd dump"),
        ("tree", "osd tree"),
        ("usage", "osd df"),
        ("metadata", "osd metadata"),
        ("rules", "osd crush rule dump"),
        ("file_systems", "fs ls"),
        ("auth", "auth ls"),
        ("dashboard_users", "dashboard user ls"),
    ];

    pub(crate) fn entity(&self, name: &str) -> Option<&Entity> {
        self.auth.auth_dump.iter().find(|known| known.entity == name)
    }

    pub(crate) fn is_in_quorum(&self, monitor: &str) -> bool {
        self.status.quorum_names.iter().any(|name| name == monitor)
    }

    /// Whether every placement group is active and clean.
    pub(crate) fn is_clean(&self) -> bool {
        let is_clean = |states: &&StateCount| {
            let has = |wanted| states.state_name.split('+').any(|state| state == wanted);
            has("active") && has("clean") && !has("stale")
        };
        let pgs = &self.status.pgmap;
        pgs.pgs_by_state.iter().filter(is_clean).map(|states| states.count).sum::<u64>() == pgs.num_pgs
    }

    pub(crate) fn osd(&self, uuid: &str) -> Option<&Osd> {
        self.map.osds.iter().find(|osd| osd.uuid == uuid)
    }

    /// The host on which the OSD last booted.
    pub(crate) fn host_of(&self, osd: u32) -> Option<&str> {
        let found = self.metadata.iter().find(|metadata| metadata.id == osd)?;
        Some(found.hostname.as_str()).filter(|host| !host.is_empty())
    }

    pub(crate) fn pool(&self, name: &str) -> Option<&Pool> {
        self.map.pools.iter().find(|pool| pool.pool_name == name)
    }

    /// The CRUSH buckets above an item, the nearest first.
    pub(crate) fn ancestors(&self, item: i32) -> impl Iterator<Item = &TreeNode> {
        let parent =
            |item: i32| self.tree.nodes.iter().find(|node| node.children.iter().flatten().any(|child| *child == item));
        std::iter::successors(parent(item), move |node| parent(node.id))
    }

    /// The OSD's CRUSH bucket of this type, or else its host, or else the OSD itself.
    pub(crate) fn failure_domain(&self, osd: u32, kind: &str) -> String {
        let bucket = |kind: &str| self.ancestors(osd.cast_signed()).find(|node| node.kind == kind);
        let found = bucket(kind).or_else(|| bucket("host"));
        found.map_or_else(|| format!("osd.{osd}"), |node| format!("{} {}", node.kind, node.name))
    }
}
