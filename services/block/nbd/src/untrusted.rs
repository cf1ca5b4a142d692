//! The decoders of clients' bytes, exported for fuzzing.

pub use crate::{
    negotiation::{Negotiation, OPTION_HEADER_BYTES, Opening, Step, TlsState},
    request::{Agreement, Command, Failure, REQUEST_HEADER_BYTES, Request},
};
