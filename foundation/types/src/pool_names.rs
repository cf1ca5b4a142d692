//! The names of pools that several components must recognize.

/// Holds the schedules and the state of backups, mirrors and migrations. The cluster's first job creates it.
pub const JOBS_POOL: &str = ".jobs";
