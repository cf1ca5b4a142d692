//! Layer 5: the steps by which every kind of host creates or joins a cluster (decision 0411).

pub(crate) mod bootstrap;
pub(crate) mod join;
pub(crate) mod monitors;
pub(crate) mod sequence;
