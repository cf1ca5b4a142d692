//! The replicated state, the entries that change it, and the rules that follow from the state alone.
//!
//! Does not know: the leader's memory, health or commands.

pub(crate) mod answers;
pub(crate) mod availability;
pub(crate) mod backup;
pub(crate) mod clock;
pub(crate) mod crashes;
pub(crate) mod credentials;
pub(crate) mod daemon_keys;
pub(crate) mod draft;
pub(crate) mod entry;
pub(crate) mod gateways;
pub(crate) mod hierarchy;
pub(crate) mod host_entries;
pub(crate) mod location;
pub(crate) mod mutes;
pub(crate) mod nfs_exports;
pub(crate) mod ownership;
pub(crate) mod roster;
pub(crate) mod settings;
pub(crate) mod spread;
pub(crate) mod state;
pub(crate) mod suggest;
