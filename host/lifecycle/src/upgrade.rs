//! The order in which outdated daemons restart.
//!
//! Each step waits until the quorum and all PGs stay available without its daemons, and afterwards until those serve
//! again. A daemon that fails to start therefore holds up the upgrade; `ika down --only NAME` lets
//! `upgrade start --data` continue without it. A host is skipped if its agent is silent for 20 s and its OSDs and
//! monitors are down.

use std::collections::BTreeMap;

const ROLES: [&str; 6] = ["mon", "mgr", "osd", "mds", "s3", "nbd"];

/// The position of a role such as `osd`, or of a daemon such as `osd.3`. Unknown roles come last.
pub fn rank(name: &str) -> usize {
    ROLES.iter().position(|role| name.split('.').next() == Some(role)).unwrap_or(ROLES.len())
}

/// Daemons of one role and failure domain that restart together.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Batch<T> {
    /// The failure domain.
    pub domain: String,
    /// The caller's handles, by daemon name.
    pub daemons: BTreeMap<String, T>,
}

/// Orders daemons, given as failure domain, name and handle. Only OSDs share a batch.
pub fn plan_batches<T>(outdated: impl IntoIterator<Item = (String, String, T)>) -> Vec<Batch<T>> {
    let mut batches: BTreeMap<_, BTreeMap<String, T>> = BTreeMap::new();
    for (domain, name, handle) in outdated {
        let alone = (rank(&name) != rank("osd")).then(|| name.clone());
        batches.entry((rank(&name), domain, alone)).or_default().insert(name, handle);
    }
    batches.into_iter().map(|((_, domain, _), daemons)| Batch { domain, daemons }).collect()
}
