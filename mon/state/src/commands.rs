//! Every command of the monitors: Ceph's grammar in one declared table.
//!
//! Owns: the table and who is asked. Each family of commands has its file. Does not know: who waits for the answer,
//! or how a change becomes an entry.

mod arguments;
mod auth;
mod autoscale;
mod blocklist;
mod cluster_network;
mod config;
mod config_key;
pub(crate) mod crash;
mod crush_classes;
mod crush_places;
mod crush_tree;
mod crush_tunables;
mod crush_weight_sets;
mod daemon_keys;
mod descriptions;
pub(crate) mod df;
mod dry_run;
mod enrollment;
mod erasure_pools;
mod erasure_profiles;
mod exceptions;
mod execute;
mod families;
mod fs;
mod general;
pub(crate) mod health;
pub(crate) mod health_mute;
mod health_space;
mod jobs;
mod join_token;
mod mgr;
mod mon;
mod mon_members;
mod osd_flags;
mod osd_look;
mod osd_new;
mod osd_state;
mod pg;
mod pg_lists;
pub(crate) mod pool;
mod pool_snapshots;
pub(crate) mod pool_users;
mod progress;
mod releases;
pub(crate) mod service_map;
mod snapshot_times;
mod status;
mod suggest;
mod table;
pub(crate) mod time;
pub(crate) mod view;
mod why;

pub(crate) use self::auth::remove_entity;
pub(crate) use arguments::{Arguments, parse};
pub(crate) use blocklist::PERMANENT_UNTIL_MS;
pub(crate) use config_key::required_permissions;
pub use descriptions::{ArgumentDescription, ArgumentForm, CommandDescription, command_descriptions};
pub(crate) use execute::{Executed, execute, is_routine};
pub(crate) use families::all;
pub use mgr::manager_request;
pub use mon_members::MONITORS_MAX;
pub use releases::needs_census;
pub(crate) use table::Handler;
