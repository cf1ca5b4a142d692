//! Mirrors an image to a second cluster by snapshot diffs. This is the shell of `mirror_state` for images; that crate
//! states the invariants.
//!
//! The primary image is writable; the secondary image is write-protected. A sync takes a mirror snapshot of the
//! primary, copies its changes since the previous one, and creates a snapshot of the same name on the secondary. All
//! state is in the two images, so any process can continue an interrupted sync.
//!
//! A checkpoint is stored every 128 MiB. The state is in the metadata keys `ika_mirror_*` and in snapshots named
//! `.mirror.*`. Only `snap ls --all` shows those, and `snap purge` keeps them.

mod copier;
mod role;
mod state;
mod sync;
mod user_snapshots;

pub use role::{Status, demote, disable, enable, promote, request_resync, status};
pub use state::{open, replica};
pub use sync::{Divergence, Synced, Throttle, prepare_secondary, sync, sync_throttled};
