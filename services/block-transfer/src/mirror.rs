//! Mirrors an image to a second cluster by snapshot diffs.
//!
//! The primary image is writable; the secondary image is write-protected. A sync takes a mirror snapshot of the
//! primary, copies its changes since the previous one, and creates a snapshot of the same name on the secondary. All
//! state is in the two images, so any process can continue an interrupted sync. The stored keys and names are in
//! docs/using/block.md#mirroring.
//!
//! Invariants
//! 1. A mirror snapshot of the secondary has the content of the primary's snapshot of that name.
//! 2. A sync writes only to a write-protected image with the source's mirror id.
//! 3. The secondary equals its newest mirror snapshot, unless the progress key names a copy under way.
//! 4. Writes that the other side never received are discarded only on the operator's request.
//! 5. The secondary keeps its newest mirror snapshot until a newer one is complete, also during a resync.
//! 6. Of the images that have a demotion's snapshot, at most one can be promoted without force.

mod copier;
mod role;
mod state;
mod sync;
mod user_snapshots;

pub use role::{Status, demote, disable, promote, status};
pub use state::open;
pub use sync::{Divergence, Synced, prepare_secondary, sync};
