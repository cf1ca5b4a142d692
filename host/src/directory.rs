//! Layer 2: the cluster directory, and the daemons and command lines that follow from it. It starts nothing.

pub(crate) mod added_osds;
pub(crate) mod ceph_conf;
pub(crate) mod contents;
pub(crate) mod folder;
pub(crate) mod labels;
pub(crate) mod mode;
pub(crate) mod ownership;
pub(crate) mod plan;
