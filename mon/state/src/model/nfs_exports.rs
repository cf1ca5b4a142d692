//! The stored NFS exports.

use std::collections::BTreeSet;

use replies::fs::{NfsClients, NfsExport};
use serde::{Deserialize, Serialize};
use types::{EntityKind, EntityName, Result};

use super::{draft::Draft, entry::decode_versioned, state::State, state::reserved::NFS_EXPORT_PREFIX};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Export {
    /// Part of every file handle, so an id is reused only after all 65,535 have been used.
    pub id: u16,
    pub cluster_id: String,
    pub pseudo: String,
    pub file_system: String,
    pub path: String,
    pub is_read_only: bool,
    pub squash: String,
    pub clients: Vec<String>,
}

impl Export {
    pub fn key(&self) -> String {
        format!("{NFS_EXPORT_PREFIX}{:05}", self.id)
    }

    pub fn entity(&self) -> EntityName {
        EntityName::new(EntityKind::Client, format!("nfs-export.{}", self.id))
    }

    pub fn mode(&self) -> &'static str {
        if self.is_read_only { "RO" } else { "RW" }
    }

    /// The form of Ceph's `nfs export info`.
    pub fn describe(&self) -> NfsExport {
        let Self { id, cluster_id, pseudo, file_system, path, squash, clients, .. } = self.clone();
        let (mut export, mut allowed) = (NfsExport::default(), NfsClients::default());
        (allowed.addresses, allowed.access_type, allowed.squash) = (clients, self.mode().into(), squash.clone());
        (export.export_id, export.cluster_id, export.pseudo, export.path) = (id, cluster_id, pseudo, path);
        (export.access_type, export.squash, export.clients) = ("none".into(), squash, vec![allowed]);
        (export.protocols, export.transports) = (vec![3, 4], vec!["TCP".into()]);
        (export.fsal.name, export.fsal.user_id, export.fsal.fs_name) = ("CEPH".into(), self.entity().id, file_system);
        export
    }
}

/// All exports, including those that the draft adds and without those that it removes.
pub(crate) fn exports(state: &State, draft: Option<&Draft>) -> Result<Vec<Export>> {
    let stored = state.keys().range(NFS_EXPORT_PREFIX.to_owned()..).map(|(key, _)| key);
    let stored = stored.take_while(|key| key.starts_with(NFS_EXPORT_PREFIX));
    let planned = draft.into_iter().flat_map(|draft| draft.planned_keys().keys());
    let keys: BTreeSet<&String> = stored.chain(planned.filter(|key| key.starts_with(NFS_EXPORT_PREFIX))).collect();
    let value = |key: &String| draft.map_or(state.keys().get(key), |draft| draft.key(state, key));
    keys.into_iter().filter_map(value).map(|bytes| decode_versioned(bytes, "an NFS export")).collect()
}
