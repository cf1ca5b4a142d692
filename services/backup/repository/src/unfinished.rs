//! Tells the uploads of a backup that will be repeated from data that no backup needs (decision 0640).
//!
//! Such uploads are also removed once their source has a backup. The data of a removed backup counts as such uploads if
//! its source has no later backup. Their age is measured in cluster time. With a location instead of a remote's name,
//! it counts only up to the newest backup of the repository, so a wrong local clock removes nothing early.

use std::collections::HashMap;

use serde::{Deserialize, Serialize};

use crate::{Id, Manifest};

const DAY_MS: u64 = 86_400_000;
/// How long a schedule keeps the uploads of a failed backup whose source uploads nothing more. A provider's cap may
/// last for a month.
const IDLE_MS_MAX: u64 = 35 * DAY_MS;
/// How long a schedule keeps such uploads of a source that keeps changing and failing.
const AGE_MS_MAX: u64 = 180 * DAY_MS;

/// Names the backup that has written an index file. The times are the cluster's.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Label {
    /// The host name, the path and the time that the manifest will have.
    pub hostname: String,
    pub path: String,
    pub began_ms: u64,
    pub written_ms: u64,
}

/// An index file with a label.
pub(crate) struct Upload {
    pub file: Id,
    pub label: Label,
    pub packs: Vec<Id>,
}

/// The recent uploads whose source has had no backup since.
pub(crate) fn unfinished<'a>(uploads: &'a [Upload], manifests: &[(Id, Manifest)], now_ms: u64) -> Vec<&'a Upload> {
    let mut finished_ms = HashMap::new();
    // The oldest manifest comes first.
    for (_, Manifest { hostname, paths, time, .. }) in manifests {
        finished_ms.extend(paths.iter().map(|path| ((hostname, path), time.milliseconds())));
    }
    let mut active_ms = HashMap::new();
    for Upload { label, .. } in uploads {
        let newest = active_ms.entry((&label.hostname, &label.path)).or_default();
        *newest = label.written_ms.max(*newest);
    }
    let is_unfinished = |upload: &&Upload| {
        let Label { hostname, path, began_ms, written_ms } = &upload.label;
        finished_ms.get(&(hostname, path)).is_none_or(|time_ms| time_ms < began_ms)
            && now_ms.saturating_sub(active_ms[&(hostname, path)]) <= IDLE_MS_MAX
            && now_ms.saturating_sub(*written_ms) <= AGE_MS_MAX
    };
    uploads.iter().filter(is_unfinished).collect()
}
