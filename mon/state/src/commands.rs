//! Every command of the monitors: Ceph's grammar in one declared table.
//!
//! Owns: the table and who is asked. Each family of commands has its file. Does not know: who waits for the answer,
//! or how a change becomes an entry.

mod arguments;
mod auth;
mod autoscale;
mod blocklist;
pub(crate) mod cluster_file;
mod cluster_log;
pub(crate) mod config;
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
pub(crate) mod dry_run;
mod enrollment;
mod erasure_pools;
pub(crate) mod erasure_profiles;
mod exceptions;
mod execute;
mod families;
mod fs;
mod general;
pub(crate) mod health_mute;
pub(crate) mod history;
pub(crate) mod host_roles;
mod join_token;
mod location;
mod lost_pgs;
mod mgr;
pub(crate) mod mon;
mod mon_members;
mod osd_df;
mod osd_flags;
mod osd_look;
mod osd_new;
mod osd_state;
pub(crate) mod output;
pub(crate) mod pg;
mod pg_dump;
mod pg_lists;
pub(crate) mod pool;
mod pool_activity;
mod pool_snapshots;
pub(crate) mod pool_users;
mod primary_location;
mod progress;
mod protection;
mod releases;
pub(crate) mod rollbacks;
pub(crate) mod service_map;
pub(crate) mod shared_devices;
mod snapshot_times;
mod status;
mod table;
pub(crate) mod time;
mod why;

// The types of a handler's signature and the forms of its reply, which every file of handlers imports from here.
use wire::CommandAnswer;

use self::output::{answer_json, answer_status, answer_value, reply};
use crate::{model::draft::Draft, planning::view::View};

pub use arguments::check_arguments;
pub(crate) use arguments::{Arguments, parse};
pub(crate) use config_key::{check_host_access, check_readable, check_writable, required_permissions};
pub use descriptions::{
    ArgumentDescription, ArgumentForm, CommandDescription, OVERRIDES, command_descriptions, commands_with_effects,
};
pub(crate) use execute::{Executed, execute, is_routine};
pub(crate) use families::all;
pub use mgr::manager_request;
pub use mon::awaited_sequence;
pub use mon_members::MONITORS_MAX;
pub use releases::needs_census;
pub(crate) use table::Handler;
#[cfg(test)]
pub(crate) use table::{ArgumentKind, Need};
