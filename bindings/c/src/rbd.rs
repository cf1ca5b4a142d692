//! The functions of `librbd.so.1`, one file for each section of the header.

mod aio;
mod copies;
mod groups;
#[cfg(test)]
pub(crate) mod header;
mod images;
mod io;
mod lists;
mod locks;
mod metadata;
mod migration;
mod open;
mod options;
mod pools;
mod progress;
mod properties;
mod relatives;
mod request;
mod snapshots;
mod trash;
mod unsupported;
