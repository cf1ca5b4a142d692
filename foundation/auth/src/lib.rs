//! Who may do what, and what proves it: keys of entities, capabilities, tickets, keyrings.
//!
//! Owns: the grammar of capabilities and the decisions by them, the layouts of tickets and service keys, the text of
//! keyrings. Does not know: sessions, maps, clocks, files, randomness (it comes in as a seed); who asks for a decision.
//!
//! A client proves its key to a monitor and gets from it a [`Ticket`] for each service, sealed under that service's
//! [`ServiceKeys`]. The service opens it without asking anybody, and finds the client's capabilities and a secret that
//! only the client knows besides.
//!
//! Invariants
//! 1. No `Debug`, no `Display` and no error shows a key; keys are wiped from memory when they are dropped.
//! 2. A capability's text, written out again, means the same.
//! 3. What no capability allows is refused, with the capability that would allow it.

mod capabilities;
mod encoding;
mod join_token;
mod key;
mod keyring;
mod seal;
mod secret_source;
mod service_keys;
mod ticket;
mod words;

pub use capabilities::{
    CAPABILITY_BYTES_MAX, Capabilities, CommandAccess, CommandCapabilities, MdsCapabilities, OsdCapabilities,
    Permissions, PoolRights, Refusal, Service, VolumeAccess,
};
pub use join_token::JoinToken;
pub use key::EntityKey;
pub use keyring::{Keyring, KeyringEntry};
pub use seal::{NONCE_BYTES, SEAL_BYTES, open_in_place, seal_in_place};
pub use secret_source::SecretSource;
pub use service_keys::{Generation, ServiceKeys};
pub use ticket::{TICKET_BYTES_MAX, Ticket, TicketError};
