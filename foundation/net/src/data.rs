//! The data plane: sessions of messages between clients and OSDs and among OSDs, over TCP or,
//! within one host, a local socket.
//!
//! A session is one connection after its handshake. It delivers messages in order and whole, or it is closed; there
//! is no reconnection inside: whoever wants one connects again and knows that what was not answered may be lost.
//! Each side sends something at least every second and closes when it hears nothing for five.
//!
//! There are two exceptions to the order. Heartbeats go first, and on a slow link a small message passes the large ones
//! of other PGs (`parts.rs`).

mod admission;
mod connect;
mod encryption;
mod frame;
mod handshake;
mod lending;
mod listener;
mod local;
mod offload;
mod parts;
mod payload;
mod probe;
mod receiver;
mod record;
mod sender;
mod session;
mod slow_link;
mod stream;
mod tunnel;
pub(crate) mod tunnel_fuzzing;

pub(crate) use frame::{HEADER_BYTES, Header};

pub use admission::AdmissionLimits;
pub use buffers::concatenate;
pub use connect::{ConnectError, connect};
pub use encryption::EncryptionRules;
pub use listener::{Listener, ListenerTemplate};
pub use offload::Offload;
pub use probe::probe;
pub use receiver::SessionReceiver;
pub use sender::{SendError, SessionSender};
pub use session::Session;
