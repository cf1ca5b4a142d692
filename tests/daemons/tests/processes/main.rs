//! Real processes: what they survive, and what an operator sees of their lives.

mod compression;
mod encryption;
mod full;
mod growth;
mod kill;
mod life;
mod monitors;
mod operator;
mod quota;
mod recovery;
mod rot;
mod separation;
mod simulator;
mod snapshots;
mod stopped_store;
mod storm;
mod strangers;
mod witness;
