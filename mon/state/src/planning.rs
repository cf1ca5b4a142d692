//! What the leader decides by itself, each part in one file: who is up, who is down, who is out, who serves.
//!
//! Owns: the decisions. Does not know: commands, entries, who waits for what. Each service reads the leader's memory
//! and the working map of a draft, and adds changes to that draft.

pub(crate) mod autoscale;
pub(crate) mod boot;
pub(crate) mod choose_tries;
pub(crate) mod clients;
pub(crate) mod cluster_network;
pub(crate) mod config;
pub(crate) mod credentials;
pub(crate) mod drain;
pub(crate) mod erasure_profiles;
pub(crate) mod failure;
pub(crate) mod failure_domain;
pub(crate) mod flapping;
pub(crate) mod former_weights;
pub(crate) mod fs_overview;
pub(crate) mod history;
pub(crate) mod managers;
pub(crate) mod mds;
pub(crate) mod memory;
pub(crate) mod movement;
pub(crate) mod out;
pub(crate) mod pg_count;
pub(crate) mod pins;
pub(crate) mod placement_requests;
pub(crate) mod planner;
pub(crate) mod pools;
pub(crate) mod primary_location;
pub(crate) mod protection;
pub(crate) mod quotas;
pub(crate) mod resizing;
pub(crate) mod s3_pools;
pub(crate) mod separation;
pub(crate) mod shared_devices;
pub(crate) mod slow;
pub(crate) mod snapshot_records;
pub(crate) mod symptoms;
pub(crate) mod time;
pub(crate) mod topology;
pub(crate) mod usage;
pub(crate) mod view;
