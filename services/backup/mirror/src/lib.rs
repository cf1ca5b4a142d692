//! Mirrors pools of images and file volumes to a second cluster (decision 0440).
//!
//! A [`MirrorJob`] sends the local primaries of one pool, file system or volume to a remote. The other direction is
//! another job, in the other cluster. [`change_role`] and [`status`] use only the local cluster.
//!
//! Owns: which images belong together, the state of a mirrored volume, and how its files are copied. Does not know: when
//! a role may change, which `mirror_state` decides, or how images are copied.
//!
//! Invariants
//! 1. A run uses the remote only after it has fenced its interrupted predecessor there.
//! 2. The copy of a removed image moves to the trash, and only if the source's pool has a record of that copy.
//! 3. Only the holder of a volume's lock changes its mirror state. A new holder first fences the old one.
//!
//! A crash leaves an unfinished copy, which the next run continues and a forced promotion undoes.

mod attributes;
mod file_system;
mod job;
mod pairs;
mod pool;
mod resource;
mod roles;
mod status;
mod subvolumes;
#[cfg(test)]
mod tests;
mod volume;

pub use job::{FindRemote, Mirror, MirrorJob, MirrorSpec, connect};
pub use mirror_state::{Operation, Role};
pub use resource::Resource;
pub use roles::change_role;
pub use status::{Status, status};
pub use subvolumes::subvolume_warning;
