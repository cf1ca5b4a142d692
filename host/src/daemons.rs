//! Layer 3: gives daemons their keys, files and volumes, and starts and stops them.

pub(crate) mod confinement;
pub(crate) mod history;
pub(crate) mod keepalived;
pub(crate) mod keys;
pub(crate) mod launch;
mod opening;
pub(crate) mod osds;
pub(crate) mod preparation;
pub(crate) mod ready;
pub(crate) mod stop;
pub(crate) mod systemd;
pub(crate) mod volumes;
