//! Released forms of entry points. Each forwards to the form that takes a settings type.

use std::collections::HashMap;

use types::Result;

use crate::{Id, Lock, Manifest, ManifestSettings, Manifests, PruneSettings, Pruned, Repository};

impl Lock {
    /// Prunes, but keeps the recent uploads of backups that have failed.
    #[deprecated(note = "use `prune_with` and `PruneSettings::sparing_unfinished`")]
    pub async fn prune_sparing_unfinished(&self, now_ms: u64) -> Result<Pruned> {
        self.prune_with(&PruneSettings::default().sparing_unfinished(Some(now_ms))).await
    }
}

impl Repository {
    /// Lists all manifests, and reads those that are not `known`.
    #[deprecated(note = "use `manifests_with` and `ManifestSettings::reusing`")]
    pub async fn manifests_reusing(&self, known: HashMap<Id, Manifest>) -> Result<Manifests> {
        self.manifests_with(ManifestSettings::default().reusing(known)).await
    }
}
