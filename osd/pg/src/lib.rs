//! One placement group, as one of its members sees it: a pure machine.
//!
//! Owns: interval history, the log, missing sets, remembered requests, operations in flight, leases, recovery.
//! Does not know: sockets, disks, threads, clocks, other placement groups, how many of them there are.
//!
//! The invariants that the machine asserts are named in `pg.rs`. After a crash everything is rebuilt from what the
//! store holds; nothing in flight survives.

mod backend;
mod background;
mod blocks;
mod boundary;
mod config;
mod copy;
mod erasure;
mod event;
mod fence;
mod interval;
mod lease;
mod log;
mod lost_omap;
mod merge;
mod metadata;
mod missing;
pub mod offline;
mod outbox;
mod patience;
mod peer;
mod peering;
mod pg;
mod ranges;
mod recovery;
mod requests;
mod rescan;
mod scrub;
mod snapshots;
mod space;
mod split;
mod stored;
mod stray;
mod tickets;
mod view;
mod watch;
mod write;

pub use backend::Digester;
pub use background::{Background, Throttle, WorkClass};
pub use boundary::{plain_results, store_reads};
pub use config::{Checks, PgConfig, ScrubConfig, ScrubGoals};
pub use copy::{CopiedObject, CopySource};
pub use erasure::ShardCounters;
pub use event::{Action, AfterCommit, Event, RecoverySide, ScrubPlace, SessionId, Ticket};
pub use fence::check_blocklist;
pub use osd_erasure::ShardMemory;
use peer::PeerId;
pub use pg::Pg;
pub use recovery::TEMPORARY_GENERATION;
pub use scrub::{Digesting, Progress};
pub use space::Fullness;
pub use split::Born;
pub use stored::{GONE as GONE_KEY, StoredPg};
pub use tickets::TicketMap;
pub use write::{CallOutcomes, ClassCalls, DONE, OBJECT_INFO_XATTR, OpenOp, OperationView, Stamps, version_mismatch};
