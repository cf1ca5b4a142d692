//! Partitioned OSDs, which keep nothing irreplaceable in the cluster directory (decision 0280).
//!
//! Such an OSD has two volumes, each a GPT partition with or without LUKS2: its store's device, and an ext4 file system
//! that is mounted as its data directory.
//!
//! Invariants
//! 1. A partition is created only on an empty disk, on a DB device that has nothing but metadata partitions, or in
//!    the free share of a disk that has nothing but the partitions of the OSDs that were planned with it.
//! 2. A partition is formatted only if it carries the UUID of an OSD that has never started.
//! 3. The monitors have an OSD's dm-crypt key before anything is encrypted with it.
//! 4. An OSD starts only while its own metadata volume is mounted.
//!
//! A crash during the creation leaves a record that is not `created`, and the next attempt formats both volumes again.

mod activation;
mod adoption;
mod encryption;
mod layout;
mod provisioning;
mod search;
mod standalone;

pub(crate) use activation::{activate, check_key, deactivate, detach};
pub use adoption::adopt_disk;
pub(crate) use adoption::{adopt, is_adoptable};
pub(crate) use encryption::remove_key;
pub use layout::StorageOptions;
pub(crate) use layout::{Layout, inherit_options, plan_layouts};
pub(crate) use provisioning::{erase, provision};
pub(crate) use search::find_both;
pub(crate) use standalone::{erase_disk, prepare_encrypted};
