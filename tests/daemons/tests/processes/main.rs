//! Real processes: what they survive, and what an operator sees of their lives.

mod compression;
mod disks;
mod encryption;
mod erasure;
mod full;
mod growth;
mod keys;
mod kill;
mod life;
mod mgr_commands;
mod monitors;
mod new_host;
mod operator;
mod quota;
mod recovery;
mod rot;
mod separation;
mod signals;
mod simulator;
mod small_clusters;
mod snapshots;
mod stopped_store;
mod storm;
mod strangers;
mod text_files;
mod witness;
