//! Layer 4: what the monitors store about hosts, and the changes that concern the whole cluster.

pub(crate) mod allowed_roles;
pub(crate) mod disruption;
pub(crate) mod drain;
pub(crate) mod floating_address;
pub(crate) mod maintenance;
pub(crate) mod placement;
pub(crate) mod quorum;
pub(crate) mod records;
pub(crate) mod redundancy;
pub(crate) mod shrinking;
pub(crate) mod summary;
