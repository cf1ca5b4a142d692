//! Scripted cases. Those with one OSD drive a PG directly (`single`); the others use [`tests_machines::Script`].

mod copy_from;
mod cost_laws;
mod damage;
mod direct_reads;
mod directed;
mod fencing;
mod forgotten;
mod gray;
mod leases;
mod map_gap;
mod monitor;
mod older_monitor;
mod older_osd;
mod pacing;
mod peering;
mod recovery;
mod recovery_space;
mod regressions;
mod relay;
mod scrub_order;
mod scrub_schedule;
mod single;
mod snapshots;
mod space;
mod survival;
mod two_hosts;
