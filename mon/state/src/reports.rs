//! What daemons tell the leader, in bounded stores that expire (docs/internals/invariants.md#volatile-reports).
//!
//! Does not know: how a report arrives, or what follows from it.

pub(crate) mod announcements;
pub(crate) mod conditions;
pub(crate) mod lineage;
pub(crate) mod releases;
pub(crate) mod rollbacks;
pub(crate) mod service_map;
pub(crate) mod symptoms;
pub(crate) mod very_slow;
